//! Both searches against brute force and other oracles, on random protocols with random faults.

use fastrand::Rng;
use quorate_checker::action::Action;
use quorate_checker::brute_force::{self, Counts};
use quorate_checker::check::Settings;
use quorate_checker::engine::{
    Choice, Options, Reason, Subsumption, Workers, ignore_progress, search, search_with,
};
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;
use quorate_checker::value::fingerprint;
use quorate_checker::{fusion, subsumption, symmetry, trace};

use crate::{RELIABLE, RESETTING, exhaust, oracle};

state! {
    /// A protocol whose handlers are drawn from a seed. It treats all nodes alike. With `tosses`,
    /// some steps choose between two such handlers.
    pub(crate) struct Dice { seed: u64, tosses: bool }
}

#[derive(Clone, Copy)]
pub(crate) enum Stimulus {
    Start,
    Timer,
    Message { from: NodeId, message: u8 },
}

pub(crate) struct Reaction {
    pub(crate) disk: u8,
    pub(crate) sent: Vec<(NodeId, u8)>,
    pub(crate) sets_timer: bool,
}

impl Dice {
    pub(crate) fn react(&self, me: NodeId, all: NodeSet, disk: u8, stimulus: Stimulus) -> Reaction {
        let (code, sender) = match stimulus {
            Stimulus::Start => (10, me),
            Stimulus::Timer => (11, me),
            Stimulus::Message { from, message } => (message, from),
        };
        let mut rng = Rng::with_seed(fingerprint(&(self.seed, disk, code)));
        let mut sent = Vec::new();
        for _ in 0..[0, 0, 0, 1, 1, 2][rng.usize(..6)] {
            let message = rng.u8(..3);
            if rng.u8(..3) == 0 {
                sent.push((sender, message));
            } else {
                sent.extend(all.iter().filter(|to| *to != me).map(|to| (to, message)));
            }
        }
        Reaction {
            disk: if rng.bool() { disk } else { rng.u8(..3) },
            sent,
            sets_timer: rng.u8(..4) == 0,
        }
    }

    fn run(&self, node: &mut Node<Self>, stimulus: Stimulus) {
        let tosses = self.tosses && fingerprint(&(self.seed, node.durable)).is_multiple_of(2);
        let dice = Self {
            seed: self.seed + 5_000 * node.choose(if tosses { 2 } else { 1 }) as u64,
            tosses,
        };
        let reaction = dice.react(node.id, node.members, node.durable, stimulus);
        node.durable = reaction.disk;
        for (to, message) in reaction.sent {
            node.send(to, message);
        }
        if reaction.sets_timer {
            node.set_timer(());
        }
    }
}

impl Protocol for Dice {
    type Call = ();
    type Reply = u8;
    type Message = u8;
    type Timer = ();
    type Durable = u8;
    type Volatile = ();

    fn on_start(&self, node: &mut Node<Self>) {
        self.run(node, Stimulus::Start);
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        self.run(node, Stimulus::Timer);
        node.reply(id, node.durable);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: u8) {
        self.run(node, Stimulus::Message { from, message });
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        self.run(node, Stimulus::Timer);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) dice: Dice,
    pub(crate) nodes: NodeSet,
    pub(crate) network: Network,
    pub(crate) capacity: Option<u8>,
    pub(crate) crashes: u32,
    pub(crate) partitions: u32,
    /// True if nodes are told of broken connections.
    notices: bool,
}

impl Case {
    fn new(seed: u64, network: Network) -> Self {
        let mut rng = Rng::with_seed(seed);
        Self {
            dice: Dice {
                seed,
                tosses: false,
            },
            nodes: NodeSet::first(rng.usize(2..=3)),
            network,
            capacity: Some(rng.u8(..3)).filter(|capacity| *capacity > 0),
            crashes: rng.u32(..2),
            partitions: rng.u32(..2),
            notices: false,
        }
    }

    /// True if the network has queues, and yet more messages in flight disable no step.
    fn is_monotone(&self) -> bool {
        self.network == Network::AtMostOnce && self.capacity.is_some()
    }

    fn mutings(&self) -> Vec<Partition> {
        let mute = |node| Partition::Mute(NodeSet::from_iter([node]));
        self.nodes.iter().map(mute).collect()
    }

    /// The model without clients and properties.
    pub(crate) fn model(&self) -> ModelOf<Dice> {
        let model = ClusterModel::of("dice", self.nodes.len(), self.dice.clone())
            .except(RETURNS)
            .network(self.network)
            .crashes(self.nodes, self.crashes)
            .partitions(self.mutings(), self.partitions);
        let model = if self.notices {
            // The nodes also send this message themselves.
            model.notices_broken_connections(2)
        } else {
            model
        };
        match self.capacity {
            Some(capacity) => model.link_capacity(capacity),
            None => model,
        }
    }

    fn with_client(&self) -> ModelOf<Dice> {
        self.model().client([()])
    }

    fn with_safety(&self) -> ModelOf<Dice> {
        self.with_client().always("some disk is below 2", |state| {
            state.durable_states().any(|(_, durable)| *durable < 2)
        })
    }
}

const NETWORKS: [Network; 4] = [Network::Repeating, Network::AtMostOnce, RELIABLE, RESETTING];

const OWN_SEARCH: Choice = Choice::Quorate(Reason::Requested);

fn up_to(states_max: usize) -> Options {
    Options {
        states_max: Some(states_max),
        without_trace: true,
        ..Options::default()
    }
}

/// True if the model is small, and has messages that matter. Brute force decides this, so that the
/// engine cannot escape a comparison by counting too many states or too few.
fn is_suitable(model: &DynModel) -> bool {
    if brute_force::states_up_to(model, 1_000).is_none_or(|states| states < 20) {
        return false;
    }
    let stop_at_delivery = |_: &_, steps: &[(Action, _)]| {
        let delivers = steps
            .iter()
            .any(|(action, _)| matches!(action.plain(), Action::Deliver(_)));
        if delivers { Err(()) } else { Ok(()) }
    };
    brute_force::visit(model, stop_at_delivery).is_err()
}

/// The first `count` suitable cases on each network, half as many whose steps make choices, and, on
/// ordered links, half as many whose nodes notice broken connections.
fn cases(networks: &[Network], count: usize, make: fn(&Case) -> ModelOf<Dice>) -> Vec<Case> {
    let ordered: Vec<Network> = networks
        .iter()
        .filter(|network| matches!(network, Network::Ordered { .. }))
        .copied()
        .collect();
    [
        varied_cases(networks, count, make, |_| {}),
        varied_cases(networks, count / 2, make, |case| case.dice.tosses = true),
        varied_cases(&ordered, count / 2, make, |case| case.notices = true),
    ]
    .concat()
}

/// The first `count` cases on each network that are suitable after `vary` has changed them.
fn varied_cases(
    networks: &[Network],
    count: usize,
    make: fn(&Case) -> ModelOf<Dice>,
    vary: fn(&mut Case),
) -> Vec<Case> {
    let of_network = |&network| {
        let all = (0..2_000).map(move |seed| {
            let mut case = Case::new(seed, network);
            vary(&mut case);
            case
        });
        all.filter(|case| is_suitable(&make(case))).take(count)
    };
    let cases: Vec<Case> = networks.iter().flat_map(of_network).collect();
    assert_eq!(cases.len(), networks.len() * count, "too few are suitable");
    cases
}

#[track_caller]
fn assert_equals_brute_force(case: &Case, model: ModelOf<Dice>) -> Counts {
    model.validate().unwrap();
    let expected = brute_force::count(model.clone());
    for engine in [Choice::Stateright, OWN_SEARCH] {
        let options = Options {
            engine,
            blames_fair_suffixes: true,
            ..Options::default()
        };
        let found = Counts::from(&search(&model, options, &mut ignore_progress));
        assert_eq!(found, expected, "{engine:?}: {case:?}");
    }
    expected
}

/// Compares stateright's search by subsumption with the search of every state, and requires the
/// same counts from quorate's own. Returns false if subsumption does not apply.
#[track_caller]
fn compare_subsumption(case: &Case, model: &DynModel) -> bool {
    let counts = subsumption::compare(model, Subsumption::Always, 1).unwrap();
    let options = Options {
        engine: OWN_SEARCH,
        subsumption: Subsumption::Always,
        without_trace: true,
        blames_fair_suffixes: true,
        ..Options::default()
    };
    let own = search(model, options, &mut ignore_progress);
    assert_eq!(own.subsumed, counts, "{case:?}");
    counts.is_some()
}

#[test]
fn an_independent_model_has_as_many_states() {
    for case in varied_cases(&NETWORKS, 40, Case::model, |_| {}) {
        assert_eq!(
            exhaust(&case.model()).unique,
            oracle::count(&case),
            "{case:?}"
        );
    }
}

#[test]
fn both_searches_and_a_check_agree_with_brute_force() {
    for case in cases(&NETWORKS, 25, Case::with_safety) {
        let counts = assert_equals_brute_force(&case, case.with_safety());
        let check = Check::holds(move || case.with_client());
        let report = check
            .run("dice", &Settings::default(), &mut ignore_progress)
            .unwrap();
        assert_eq!(
            (report.unique, report.generated),
            (counts.unique, counts.generated)
        );
        assert_eq!(brute_force::compare(check.model(), usize::MAX), Ok(true));
    }
}

#[test]
fn byzantine_nodes_and_assumptions_agree_with_brute_force() {
    let make = |case: &Case| {
        let model = case.with_safety().byzantine_any_of(0..1, [1]);
        model.assuming("no call returns 2", |calls| {
            calls
                .operations()
                .iter()
                .all(|operation| operation.reply != Some(&2))
        })
    };
    for case in cases(&NETWORKS[1..], 20, make) {
        assert_equals_brute_force(&case, make(&case));
        let applies = compare_subsumption(&case, &make(&case));
        assert_eq!(applies, case.is_monotone(), "{case:?}");
    }
}

#[test]
fn symmetry_passes_its_soundness_check() {
    for case in cases(&NETWORKS[1..], 15, Case::with_safety) {
        let make = || case.with_safety().symmetric(case.nodes);
        let done = symmetry::check_soundness(make).unwrap();
        assert!(done.reduced < done.states);
        let options = Options {
            exact: true,
            blames_fair_suffixes: true,
            ..Options::default()
        };
        let exact = Counts::from(&search(&make(), options, &mut ignore_progress));
        assert_eq!(exact, assert_equals_brute_force(&case, make()));
    }
}

#[test]
fn subsumption_is_used_only_where_more_messages_allow_more() {
    for case in cases(&NETWORKS[1..], 30, Case::with_safety) {
        for model in [case.with_safety(), case.with_safety().symmetric(case.nodes)] {
            let applies = compare_subsumption(&case, &model);
            assert_eq!(applies, case.is_monotone(), "{case:?}");
        }
    }
}

#[test]
fn fair_suffixes_fail_where_their_definition_does() {
    let mut depths = BTreeSet::new();
    for case in cases(&NETWORKS[1..], 20, Case::with_client) {
        let mut model = case.with_client();
        for value in 0..3 {
            let name = |kind| &*format!("no disk is {value} {kind}").leak();
            let goal = move |state: &quorate_checker::state::Snapshot<'_, _, _>| {
                state
                    .durable_states()
                    .all(|(_, durable): (_, &u8)| *durable != value)
            };
            model = model
                .recovers(name("in the end"), 3, goal)
                .recovers_with(name("after a failure"), 3, goal, |suffix| {
                    suffix.despite(1, case.nodes)
                })
                .recovers_with(name("after restarts"), 3, goal, |suffix| {
                    suffix.from_durable_states().without_calls()
                })
                .tolerates_partitions(
                    name("in a partition"),
                    3,
                    case.mutings(),
                    move |state, _| goal(state),
                    |suffix, _| suffix,
                );
        }
        depths.extend(assert_equals_brute_force(&case, model).decided.split_off(4));
    }
    assert!(depths.contains(&None) && depths.len() > 5, "{depths:?}");
}

#[test]
fn lassos_are_runs_that_miss_their_goal() {
    let mut lassos = 0;
    for case in cases(&NETWORKS[1..], 20, Case::model) {
        let model = case
            .model()
            .eventually("silence", |state| state.messages().next().is_none());
        if let Some(path) = exhaust(&model).trace {
            let (end, _) = trace::replay(&model, &path).pop().unwrap();
            assert!(!end.network.is_empty());
            lassos += 1;
        }
    }
    assert!((10..100).contains(&lassos), "{lassos}");
}

#[test]
fn several_workers_resume_from_a_checkpoint() {
    for case in cases(&NETWORKS[1..], 6, Case::with_safety) {
        let model = case.with_safety();
        let whole = exhaust(&model);
        let folder = tempfile::tempdir().unwrap();
        let workers = Workers {
            threads: 2,
            checkpoint: Some(folder.path().into()),
            ..Workers::default()
        };
        let run = |model, options| search_with(model, options, &workers, &mut ignore_progress);
        run(&model, up_to(whole.unique / 2)).unwrap();
        let other = case.with_safety().link_capacity(9);
        let refusal = run(&other, Options::default()).unwrap_err();
        assert!(refusal.to_string().contains("another model"));
        let resumed = run(&model, Options::default()).unwrap();
        assert_eq!(Counts::from(&resumed), Counts::from(&whole), "{case:?}");
        assert_eq!(resumed.trace, whole.trace);
    }
}

#[test]
fn subsumption_and_fused_steps_keep_every_outcome() {
    let tosses = |case: &mut Case| case.dice.tosses = true;
    for case in varied_cases(&NETWORKS[..1], 20, Case::with_safety, tosses) {
        assert!(compare_subsumption(&case, &case.with_safety()), "{case:?}");
        fusion::check_soundness(|| case.with_client().fuse_invisible_steps()).unwrap();
    }
}
