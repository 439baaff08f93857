//! The verdict of a ready world names exactly the faults that the world makes.
//!
//! A *toy* is correct except for one weakness, which only one fault brings out. For each world of
//! a table, the toy without a weakness must hold, and its verdict is read. Each other toy must then
//! be refuted if that verdict names its fault, and must hold if it does not.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use quorate_hosting::Plain;
use quorate_hosting::channel::{Order, Payload};
use quorate_hosting::checker::check::Report;
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Delivery::{self, AnyOrder, Causal, PerAuthor, StatesOnly};
use quorate_hosting::replicas::{Replica, Replicas};

const PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Loss,
    Repetition,
    /// A message arrives after one that was sent later, or without knowledge of it.
    Delay,
    Crash,
    /// An operation arrives before one that its author had.
    BeforeCause,
    /// An operation arrives before an earlier one of its own author.
    BeforeOwnCause,
    Merge,
}

use Fault::{BeforeCause, BeforeOwnCause, Crash, Delay, Loss, Merge, Repetition};

impl Fault {
    fn is_named_in(self, verdict: &str) -> bool {
        // A network that delivers "at most once" may lose and reorder messages.
        let phrases: &[&str] = match self {
            Loss => &["lost", "at most once", "budget of 1 reset"],
            Repetition => &["may be repeated", "lost, repeated"],
            Delay => &["be late", "or late", "later time", "at most once"],
            Crash => &["at most 1 crash"],
            BeforeCause => &["overtake their causes", "in any order"],
            BeforeOwnCause => &["in any order"],
            Merge => &["merged"],
        };
        phrases.iter().any(|phrase| verdict.contains(phrase))
    }
}

/// `check` searches one world with the toy that has the given weakness. Returns the verdict.
fn assert_names_its_faults(faults: &[Fault], check: impl Fn(Option<Fault>) -> Report) -> String {
    let report = check(None);
    let verdict = [report.bounds, report.premises].concat().join("; ");
    assert_eq!(report.mismatch, None, "{verdict}");
    for fault in faults {
        let report = check(Some(*fault));
        let trace = report.trace.unwrap_or_default();
        assert_eq!(
            !report.violated.is_empty(),
            fault.is_named_in(&verdict),
            "{fault:?} in {}: {verdict}\n{trace}",
            report.world
        );
    }
    verdict
}

/// The faults that a replica can be weak against. It has no disk, and resends nothing.
const OF_REPLICAS: [Fault; 5] = [Repetition, Delay, BeforeCause, BeforeOwnCause, Merge];

/// A counter of edits, which counts too many whenever it meets the fault
/// `OF_REPLICAS[WEAKNESS]`. A larger index gives a correct counter.
struct Counter<const WEAKNESS: usize> {
    edits: BTreeSet<u64>,
    applied: BTreeSet<u64>,
    merged: BTreeSet<(NodeId, BTreeSet<u64>)>,
    id: NodeId,
    excess: u64,
}

impl<const WEAKNESS: usize> Counter<WEAKNESS> {
    fn meet(&mut self, fault: Fault, occurs: bool) {
        if occurs && OF_REPLICAS.get(WEAKNESS) == Some(&fault) {
            // Replicas that all made the same mistake would still agree.
            self.excess += self.id.0 + 1;
        }
    }
}

impl<const WEAKNESS: usize> Replica for Counter<WEAKNESS> {
    type Edit = ();
    /// The number of an edit, and the edits that its author had.
    type Operation = (u64, BTreeSet<u64>);
    type State = (NodeId, BTreeSet<u64>);
    type Content = u64;

    fn new(id: NodeId) -> Fallible<Self> {
        Ok(Self {
            edits: BTreeSet::new(),
            applied: BTreeSet::new(),
            merged: BTreeSet::new(),
            id,
            excess: 0,
        })
    }

    fn edit(&mut self, (): &(), number: u64) -> Fallible<Option<Self::Operation>> {
        let causes = self.edits.clone();
        self.edits.insert(number);
        Ok(Some((number, causes)))
    }

    fn apply(&mut self, (number, causes): Self::Operation) -> Fallible {
        let is_new = self.applied.insert(number);
        let missing = &causes - &self.edits;
        let lacks_own_cause = missing.iter().any(|cause| cause / 100 == number / 100);
        self.meet(Repetition, !is_new);
        self.meet(Delay, is_new && !self.edits.is_subset(&causes));
        self.meet(BeforeCause, !missing.is_empty());
        self.meet(BeforeOwnCause, lacks_own_cause);
        self.edits.insert(number);
        Ok(())
    }

    fn save(&self) -> Fallible<Self::State> {
        Ok((self.id, self.edits.clone()))
    }

    fn merge(&mut self, state: Self::State) -> Fallible {
        self.meet(Delay, !self.edits.is_subset(&state.1));
        self.edits.extend(&state.1);
        let is_new = self.merged.insert(state);
        self.meet(Repetition, !is_new);
        self.meet(Merge, true);
        Ok(())
    }

    fn read(&self) -> u64 {
        self.edits.len() as u64 + self.excess
    }
}

/// The settings of a world of replicas.
#[derive(Clone, Copy)]
struct Settings {
    delivery: Delivery,
    merges: u8,
    repeats: u8,
}

impl Settings {
    fn check<const WEAKNESS: usize>(self) -> Report {
        // With two replicas, the order of each author would be causal.
        let count = if self.delivery == PerAuthor { 3 } else { 2 };
        let replicas = Replicas::<Counter<WEAKNESS>>::new(count, self.delivery)
            .authors(0..2)
            .edits(2, [()])
            .merges(self.merges)
            .repeats(self.repeats);
        replicas.world("counters").report().unwrap()
    }
}

#[test]
fn a_world_of_replicas_makes_the_faults_that_it_names() {
    // `Replica::new` takes no settings, so each weakness is a type of its own.
    let weak = [
        Settings::check::<0>,
        Settings::check::<1>,
        Settings::check::<2>,
        Settings::check::<3>,
        Settings::check::<4>,
    ];
    let table = [
        (AnyOrder, 0, 0),
        (AnyOrder, 0, 1),
        (PerAuthor, 0, 0),
        (Causal, 0, 0),
        (Causal, 0, 1),
        (Causal, 1, 0),
        (StatesOnly, 2, 1),
    ];
    for (delivery, merges, repeats) in table {
        let settings = Settings {
            delivery,
            merges,
            repeats,
        };
        let verdict = assert_names_its_faults(&OF_REPLICAS, |weakness| {
            match OF_REPLICAS.iter().position(|it| Some(*it) == weakness) {
                Some(index) => weak[index](settings),
                None => settings.check::<{ OF_REPLICAS.len() }>(),
            }
        });
        // No replica can be weak against a loss or a crash, so the verdict must name neither.
        assert!(!Loss.is_named_in(&verdict), "{verdict}");
        assert!(!Crash.is_named_in(&verdict), "{verdict}");
    }
}

/// The value that a weak [`Stream`] puts in the place of the right one.
const DAMAGED: u8 = 99;

/// The calls and views with which a [`Stream`] appears in one kind of world.
trait Kind: Send + Sync + 'static {
    type Call: Plain;
    type View: Plain + Default;

    fn value(call: Self::Call) -> Option<u8>;
    fn view(end: &End) -> Self::View;
}

/// Copies a list of values from n0 to n1, with a weakness or without.
struct Stream<K>(Option<Fault>, PhantomData<K>);

/// One end of a [`Stream`]. All of it is on the disk.
#[derive(Clone, Debug, Default, PartialEq)]
struct End {
    is_sender: bool,
    sent: Vec<u8>,
    acknowledged: usize,
    slots: BTreeMap<usize, u8>,
    /// The indices whose first transmission has arrived. Only these tell of the network's faults,
    /// since a resent value may be a late repetition on any network.
    originals: BTreeSet<usize>,
}

impl End {
    fn received(&self) -> Vec<u8> {
        let values = (0..).map_while(|index| self.slots.get(&index));
        values.copied().collect()
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Packet {
    Original(usize, u8),
    Resent(usize, u8),
    Ack(usize),
}

impl<K: Kind> Library for Stream<K> {
    type Instance = End;
    type Call = K::Call;
    type Message = Packet;
    type Timer = ();
    type Durable = End;
    type View = K::View;

    fn start(&self, durable: Option<End>, io: &mut Io<Self>) -> Fallible<End> {
        let mut end = durable.unwrap_or_default();
        end.is_sender = io.id() == NodeId(0);
        if end.is_sender {
            io.set_timer((), PERIOD);
        }
        if self.0 == Some(Crash) {
            end.slots.values_mut().for_each(|value| *value = DAMAGED);
        }
        Ok(end)
    }

    fn step(&self, end: &mut End, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        match input {
            Input::Call(call) => {
                if let Some(value) = K::value(call).filter(|_| end.is_sender) {
                    io.send(NodeId(1), Packet::Original(end.sent.len(), value));
                    end.sent.push(value);
                }
            }
            Input::Timer(()) if self.0 == Some(Loss) => {}
            Input::Timer(()) => {
                for (index, value) in end.sent.iter().enumerate().skip(end.acknowledged) {
                    io.send(NodeId(1), Packet::Resent(index, *value));
                }
                io.set_timer((), PERIOD);
            }
            Input::Message(from, Packet::Original(index, value)) => {
                let is_new = end.originals.insert(index);
                let is_late = is_new && end.originals.last() != Some(&index);
                let slot = end.slots.entry(index).or_insert(value);
                if (self.0 == Some(Repetition) && !is_new) || (self.0 == Some(Delay) && is_late) {
                    *slot = DAMAGED;
                }
                io.send(from, Packet::Ack(end.received().len()));
            }
            Input::Message(from, Packet::Resent(index, value)) => {
                end.slots.entry(index).or_insert(value);
                io.send(from, Packet::Ack(end.received().len()));
            }
            Input::Message(_, Packet::Ack(count)) => end.acknowledged = end.acknowledged.max(count),
        }
        Ok(())
    }

    fn durable(&self, end: &End) -> Option<End> {
        Some(end.clone())
    }

    fn view(&self, end: &End) -> K::View {
        K::view(end)
    }

    /// The disk is the whole state.
    fn digest(&self, _: &End) -> Option<String> {
        Some(String::new())
    }
}

struct Channel;

impl Kind for Channel {
    type Call = channel::Call;
    type View = channel::View;

    fn value(call: channel::Call) -> Option<u8> {
        match call {
            channel::Call::Send(payload) => Some(payload.bytes()[0]),
            channel::Call::Close => None,
        }
    }

    fn view(end: &End) -> channel::View {
        channel::View {
            sent: end.sent.iter().map(|id| Payload::new(*id, 1)).collect(),
            received: end.received().chunks(1).map(Payload::of).collect(),
            held: end.sent.len() - end.acknowledged,
            ..channel::View::default()
        }
    }
}

struct Log;

impl Kind for Log {
    type Call = log::Call;
    type View = log::View;

    fn value(call: log::Call) -> Option<u8> {
        let log::Call::Write(value) = call else {
            return None;
        };
        Some(value)
    }

    fn view(end: &End) -> log::View {
        log::View {
            leads: end.is_sender.then_some(1),
            committed: end.received().into_iter().map(log::Entry::Write).collect(),
            ..log::View::default()
        }
    }
}

/// A cluster whose properties are the user's own.
struct General;

impl Kind for General {
    type Call = u8;
    type View = Vec<u8>;

    fn value(call: u8) -> Option<u8> {
        Some(call)
    }

    fn view(end: &End) -> Vec<u8> {
        end.received()
    }
}

fn streams<K: Kind>(weakness: Option<Fault>, calls: [K::Call; 2]) -> Cluster<Stream<K>> {
    Cluster::new(2, Stream(weakness, PhantomData))
        .client_at(NodeId(0), calls)
        .timer_budget(pattern!(()), 0)
}

fn check<L: Library, H: History<L>>(
    world: LibraryWorld<L, H>,
    network: Network,
    has_crash: bool,
) -> Report {
    let world = world.network(network).link_capacity(8);
    let world = if has_crash {
        world.crashes(NodeId(1), 1)
    } else {
        world
    };
    world.report().unwrap()
}

#[test]
fn a_channel_a_log_and_a_cluster_make_the_faults_that_they_name() {
    let worlds: [fn(Option<Fault>, Network, bool) -> Report; 3] = [
        |weakness, network, has_crash| {
            let calls = [1, 2].map(|id| channel::Call::send(id, 1));
            let cluster = streams::<Channel>(weakness, calls);
            let world = cluster.channel_world("channel", Order::AsSent, PERIOD * 5);
            check(world, network, has_crash)
        },
        |weakness, network, has_crash| {
            let cluster = streams::<Log>(weakness, [1, 2].map(log::Call::Write));
            // This property restarts all nodes, whatever the faults of the world are.
            let world = cluster.log_world("log", PERIOD).except(log::SURVIVAL);
            check(world, network, has_crash)
        },
        |weakness, network, has_crash| {
            let world = streams::<General>(weakness, [1, 2])
                .world("cluster")
                .always("values are intact", |state| {
                    views(state).all(|(_, values)| [1, 2].starts_with(values))
                })
                .recovers("both values arrive", PERIOD * 5, |state| {
                    views(state).any(|(_, values)| values.len() == 2)
                });
            check(world, network, has_crash)
        },
    ];
    let table = [
        (Network::Repeating, false),
        (Network::Repeating, true),
        (Network::AtMostOnce, false),
        (Network::Ordered { resets: 0 }, false),
        (Network::Ordered { resets: 1 }, false),
    ];
    for world in worlds {
        for (network, has_crash) in table {
            assert_names_its_faults(&[Loss, Repetition, Delay, Crash], |weakness| {
                world(weakness, network, has_crash)
            });
        }
    }
}
