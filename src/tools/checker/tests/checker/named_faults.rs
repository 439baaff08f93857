//! A verdict names the faults under which it holds. For each of them, a toy protocol with only
//! that weakness must be refuted, in every model whose verdict names the fault.

use quorate_checker::action::Action;
use quorate_checker::calls::Calls;
use quorate_checker::check::Report;
use quorate_checker::engine::Verdict;
use quorate_checker::model::DiskModel;
use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::prelude::*;
use quorate_checker::state::Snapshot;

/// The node that is Byzantine in some models, and idle in the others.
const N3: NodeId = NodeId(3);

state! {
    /// n0 copies the numbers 1 and 2 to the log of n1. It sends them once, and then repeats them on
    /// a timer, both directly and through n2. Each variant but the first has one weakness.
    #[derive(Copy)]
    enum Toy {
        Sound,
        /// n0 repeats nothing.
        NeverResends,
        /// n1 appends a number a second time.
        CountsRepeats,
        /// n1 appends a 0 to its log when a number comes after a higher one.
        AssumesOrder,
        /// n1 appends a 0 to its log when it restarts.
        SpoilsRestart,
        /// n0 stops once n1 has acknowledged the whole log.
        TrustsDisk,
        /// n1 takes numbers from anybody.
        TrustsAnybody,
        /// n0 takes a broken connection for the end of n1, and stops.
        GivesUpAtNotice,
        /// n0 sends only through n2.
        NeedsRelay,
        /// n0 never sends through n2.
        NeedsDirectLink,
    }

    /// The weaknesses of n1 apply only to `First`, since every network repeats `Again`.
    enum Message { First(u8), Again(u8), Done, Broken }

    #[derive(Default)]
    struct Disk { has_started: bool, log: Vec<u8> }
}

/// The words by which a verdict names a fault, each with a toy that this fault refutes.
const FAULTS: [(&str, Toy); 16] = [
    ("may be lost", Toy::NeverResends),
    ("repeated", Toy::CountsRepeats),
    ("or late", Toy::AssumesOrder),
    ("delivers each message at most once", Toy::NeverResends),
    ("delivers each message at most once", Toy::AssumesOrder),
    (RESET, Toy::NeverResends),
    (NOTICES, Toy::GivesUpAtNotice),
    (CRASH, Toy::SpoilsRestart),
    (CRASH, Toy::NeverResends),
    ("with lost writes", Toy::TrustsDisk),
    (PARTITION, Toy::NeverResends),
    ("with 1 listed message", Toy::TrustsAnybody),
    (
        "with the forged messages that the model's author has chosen",
        Toy::TrustsAnybody,
    ),
    (
        "liveness is also checked with up to 1 node down",
        Toy::NeedsRelay,
    ),
    (
        "liveness is also checked under some permanent partitions",
        Toy::NeedsDirectLink,
    ),
    (
        "liveness is also checked under some permanent partitions",
        Toy::NeverResends,
    ),
];

const RESET: &str = "a budget of 1 reset";
const NOTICES: &str = "whose ends notice a broken connection";
const CRASH: &str = "at most 1 crash of {n1}";
const PARTITION: &str = "at most 1 partition, out of 1 shape";
const BYZANTINE: &str = "Byzantine {n3}";

/// The rest of the verdicts, which names no fault of its own.
const HARMLESS: [&str; 10] = [
    "4 nodes and no client",
    "no crash",
    "any message",
    "a network that",
    "ordered links with",
    "a budget of 0 resets",
    BYZANTINE,
    NO_TIMERS,
    "liveness is checked on one fair schedule from each state",
    "not checked along that schedule: the messages in flight",
];

const NO_TIMERS: &str = "nothing is resent until faults end";

impl Toy {
    fn receive(self, node: &mut Node<Self>, number: u8, is_first: bool) {
        let log = &mut node.durable.log;
        if is_first && self == Self::AssumesOrder {
            let last = std::mem::replace(&mut node.volatile, number);
            log.extend((number < last).then_some(0));
        }
        let is_repeat = is_first && log.contains(&number);
        if usize::from(number) == log.len() + 1 || is_repeat && self == Self::CountsRepeats {
            log.push(number);
        }
        if self == Self::TrustsDisk && node.durable.log.len() == 2 {
            node.send(N0, Message::Done);
        }
    }
}

impl Protocol for Toy {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = Disk;
    /// The last number that n1 has received in a `First`.
    type Volatile = u8;

    fn on_start(&self, node: &mut Node<Self>) {
        if *self == Self::SpoilsRestart && std::mem::replace(&mut node.durable.has_started, true) {
            node.durable.log.push(0);
        }
        if node.id == N0 && *self != Self::NeedsRelay {
            node.send(N1, Message::First(1));
            node.send(N1, Message::First(2));
        }
        if node.id == N0 && *self != Self::NeverResends {
            node.set_timer(());
        }
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            _ if from == N3 && *self != Self::TrustsAnybody => {}
            Message::Again(_) if node.id == N2 && from == N0 => node.send(N1, message),
            Message::First(number) if node.id == N1 => self.receive(node, number, true),
            Message::Again(number) if node.id == N1 => self.receive(node, number, false),
            Message::Done => node.cancel_timer(()),
            Message::Broken if *self == Self::GivesUpAtNotice => node.cancel_timer(()),
            Message::First(_) | Message::Again(_) | Message::Broken => {}
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        for number in [1, 2] {
            if *self != Self::NeedsRelay {
                node.send(N1, Message::Again(number));
            }
            if *self != Self::NeedsDirectLink {
                node.send(N2, Message::Again(number));
            }
        }
        node.set_timer(());
    }
}

/// Offers n1 a number that n0 never sends.
struct Inventor;

impl Byzantine<MachineOf<Toy>> for Inventor {
    fn forge(
        &self,
        _: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        vec![(N1, Message::Again(3))]
    }
}

type Setting = fn(ModelOf<Toy>) -> ModelOf<Toy>;

const NETWORKS: [Setting; 5] = [
    |model| model.network(Network::Repeating),
    |model| model.network(Network::AtMostOnce),
    |model| model.network(Network::Ordered { resets: 0 }),
    |model| model.network(Network::Ordered { resets: 1 }),
    |model| {
        let model = model.network(Network::Ordered { resets: 1 });
        model.notices_broken_connections(Message::Broken)
    },
];

const ATTACKERS: [Setting; 8] = [
    |model| model,
    |model| model.crashes(N1, 1),
    |model| model.crashes(N1, 1).disk(DiskModel::Lying),
    |model| model.partitions(vec![Partition::Isolate(N1)], 1),
    |model| model.byzantine_any_of(N3, [Message::Again(3)]),
    |model| model.byzantine(N3.into(), Inventor),
    |model| {
        model.recovers_with("without n2", 5, is_copied, |suffix| {
            suffix.despite(1, N2.into())
        })
    },
    |model| {
        let partitions = vec![Partition::Link(N0, N1)];
        model.tolerates_partitions(
            "around the partition",
            5,
            partitions,
            |state, _| is_copied(state),
            |suffix, _| suffix,
        )
    },
];

type View<'a> = Snapshot<'a, MachineOf<Toy>, Calls<Toy>>;

fn is_copied(state: &View<'_>) -> bool {
    state.durable_states().any(|(_, disk)| disk.log == [1, 2])
}

fn base(toy: Toy) -> ModelOf<Toy> {
    ClusterModel::of("toy", 4, toy)
        .timers_fire_if(NO_TIMERS, |_, ()| false)
        .always("the log has nothing wrong", |state| {
            let mut disks = state.durable_states();
            disks.all(|(_, disk)| [1, 2].starts_with(&disk.log))
        })
        .recovers("the log is copied", 5, is_copied)
}

/// The words that must name an action in the verdict, if it is a fault. These matches have no
/// wildcard, so a new kind of action, network or disk does not compile until it is entered here,
/// and among the settings above.
fn words_for(model: &ModelOf<Toy>, action: &Action) -> Option<&'static str> {
    let (Network::Repeating | Network::AtMostOnce | Network::Ordered { resets: _ }) =
        model.chosen_network();
    let (DiskModel::Honest | DiskModel::Lying) = model.faults.disk;
    match action {
        Action::Crash(_) | Action::Restart { .. } => Some(CRASH),
        Action::Partition(_) | Action::Heal => Some(PARTITION),
        Action::Forge(_) => Some(BYZANTINE),
        Action::Reset { .. } => Some(RESET),
        Action::Disconnect(..) => Some(NOTICES),
        Action::Call { .. }
        | Action::Retry { .. }
        | Action::NewCall { .. }
        | Action::LiftBounds
        | Action::Deliver(_)
        | Action::Fire { .. }
        | Action::Choosing { .. } => None,
    }
}

/// All that a verdict says about its model.
fn sentence(report: &Report) -> String {
    [&report.bounds[..], &report.premises].concat().join("; ")
}

#[test]
fn each_fault_that_a_verdict_names_refutes_a_toy_with_only_that_weakness() {
    let toys: BTreeSet<Toy> = FAULTS.iter().map(|(_, toy)| *toy).collect();
    let mut never_named: BTreeSet<&str> = FAULTS.iter().map(|(words, _)| *words).collect();
    for network in NETWORKS {
        for attacker in ATTACKERS {
            let model = |toy| attacker(network(base(toy)));
            let sound = model(Toy::Sound);
            let report = sound.report().unwrap();
            let sentence = sentence(&report);
            assert_eq!(report.verdict, Verdict::Pass, "{sentence}");
            never_named.retain(|words| !sentence.contains(words));

            let known = FAULTS.iter().map(|(words, _)| *words).chain(HARMLESS);
            let rest = known.fold(sentence.clone(), |rest, words| rest.replace(words, ""));
            assert!(!rest.contains(char::is_alphanumeric), "no toy for: {rest}");

            for action in sound.actions(&sound.initial()) {
                let words = words_for(&sound, &action).unwrap_or_default();
                assert!(sentence.contains(words), "{action:?} in: {sentence}");
            }

            for &toy in &toys {
                let is_named =
                    |(words, weak): &(&str, Toy)| *weak == toy && sentence.contains(words);
                let report = model(toy).report().unwrap();
                let expected = if FAULTS.iter().any(is_named) {
                    "VIOLATION"
                } else {
                    "PASS"
                };
                let trace = report.trace.unwrap_or_default();
                assert_eq!(
                    report.verdict.to_string(),
                    expected,
                    "{toy:?} in: {sentence}\n{trace}"
                );
            }
        }
    }
    assert!(never_named.is_empty(), "{never_named:?}");
}
