//! Causal broadcast, in an abstraction whose state counts are published.
//!
//! There are 5,131 states for three nodes and three broadcasts, and 155,505 for four nodes and
//! three broadcasts. If messages may be duplicated, there are 4,900 states for three nodes and two
//! broadcasts, and 732,262 for three nodes and three broadcasts.
//!
//! Any node may broadcast, and broadcasts are numbered in the order in which they are made. Each
//! other node is sent its own *copy* of a broadcast. A node has a vector clock, a hold-back queue
//! and the list of the broadcasts that it has delivered, including its own. On receiving a copy, it
//! delivers every held broadcast whose causes it has delivered. Nothing is lost, and no node
//! crashes.
//!
//! Duplication is modelled by letting a copy stay in flight after its first receipt. A node ignores
//! a copy of a broadcast that it has delivered. A second copy of a broadcast that is still held
//! back stays in the queue forever.
//!
//! The checker's network never removes a message, whereas the published abstraction does. So a node
//! remembers the copies that it has received, and ignores them from then on. That record determines
//! which copies are still in flight, so the states match those of the published abstraction.

use quorate_machine::Never;
use quorate_protocols::storage::causal::Version;
use quorate_protocols::values::clock::Vector;

use quorate_checker::ghost::NoGhost;

use crate::common::prelude::*;

/// The fate of a copy that is received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Fate {
    /// The copy stays in flight, and can be received once more.
    Stays,
    /// The copy leaves the network.
    Goes,
}

/// A copy of a broadcast.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Copy {
    /// The broadcast, whose value is the number of the broadcast.
    broadcast: Version,
    fate: Fate,
}

/// A node that broadcasts updates, and delivers them in causal order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Broadcaster {
    me: NodeId,
    nodes: NodeSet,
    /// The possible fates of a copy.
    fates: BTreeSet<Fate>,
}

/// The state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The number of delivered broadcasts of each node.
    clock: Vector,
    /// The hold-back queue, sorted.
    held: Vec<Version>,
    /// The deliveries, in order.
    delivered: Vec<Version>,
    /// The received copies, each given by the number of its broadcast and its fate.
    received: BTreeSet<(String, Fate)>,
}

impl Machine for Broadcaster {
    /// The number of the broadcast.
    type Call = String;
    type Message = Copy;
    type Timer = Never;
    type Event = ();
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), _: &mut Outbox<Self>) -> Volatile {
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, number: String, out: &mut Outbox<Self>) {
        let volatile = &mut state.volatile;
        if volatile.clock.tick(self.me).is_err() {
            return;
        }
        let broadcast = Version {
            origin: self.me,
            stamp: volatile.clock.clone(),
            value: number,
        };
        for fate in self.fates.iter().copied() {
            let broadcast = broadcast.clone();
            let others = self.nodes.iter().filter(|node| *node != self.me);
            out.broadcast(others, &Copy { broadcast, fate });
        }
        volatile.delivered.push(broadcast);
    }

    fn on_message(&self, state: &mut State<Self>, _: NodeId, copy: Copy, _: &mut Outbox<Self>) {
        let Copy { broadcast, fate } = copy;
        let volatile = &mut state.volatile;
        let number = &broadcast.value;
        let is_gone = volatile.received.contains(&(number.clone(), Fate::Goes));
        if is_gone || !volatile.received.insert((number.clone(), fate)) {
            return;
        }
        if volatile.clock.covers(broadcast.dot()) {
            return;
        }
        volatile.held.push(broadcast);
        volatile.held.sort();
        while let Some(place) = volatile.next() {
            let next = volatile.held.remove(place);
            volatile.clock.merge(&next.stamp);
            volatile.delivered.push(next);
        }
    }

    fn on_timer(&self, _: &mut State<Self>, timer: Never, _: &mut Outbox<Self>) {
        match timer {}
    }

    fn delay(&self, timer: &Never) -> Range<Duration> {
        match *timer {}
    }
}

impl Volatile {
    fn next(&self) -> Option<usize> {
        let mut held = self.held.iter();
        held.position(|version| version.is_next(&self.clock))
    }

    /// True if each broadcast was delivered once, after its causes.
    fn is_causal(&self) -> bool {
        let mut clock = Vector::new();
        self.delivered.iter().all(|version| {
            let next = version.is_next(&clock);
            clock.merge(&version.stamp);
            next
        })
    }
}

/// Nodes deliver each broadcast once, after its causes.
pub const CAUSAL: &str = "causal delivery";

/// A model of `nodes` nodes that make `broadcasts` broadcasts in total.
pub fn causal_broadcast(nodes: usize, broadcasts: usize) -> ClusterModel<Broadcaster, NoGhost> {
    model(nodes, broadcasts, &[Fate::Goes])
}

/// A model of causal broadcast in which each copy may be duplicated once.
pub fn repeated_broadcast(nodes: usize, broadcasts: usize) -> ClusterModel<Broadcaster, NoGhost> {
    model(nodes, broadcasts, &[Fate::Stays, Fate::Goes])
}

fn model(nodes: usize, broadcasts: usize, fates: &[Fate]) -> ClusterModel<Broadcaster, NoGhost> {
    let nodes = NodeSet::first(nodes);
    let machines = nodes.iter().map(|me| Broadcaster {
        me,
        nodes,
        fates: fates.iter().copied().collect(),
    });
    ClusterModel::new("causal-broadcast", machines.collect(), NoGhost)
        .client((0..broadcasts).map(|number| number.to_string()))
        .always(of_nodes(CAUSAL), |nodes| {
            let mut running = nodes.iter().filter_map(|node| node.up());
            running.all(|state| state.volatile.is_causal())
        })
}
