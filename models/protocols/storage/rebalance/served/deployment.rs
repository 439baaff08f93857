//! A cluster as `quorate serve` builds it, the disks that it begins with, and a world's bounds.
//!
//! A *recovery* is the fair, fault-free run that the checker makes from every reachable state, to
//! check progress. The bounds on messages and timers apply only before it.

use quorate_checker::bounded::Bound;
use quorate_storage::database::{
    self, Accepted, Cell, Database, Fence, Key, Promise, Stamp, Version,
};
use quorate_storage::rebalance::{
    Durable, Message, Proposal, Rebalance, Timer, VIRTUAL_NODES, View, Volatile,
};
use quorate_values::clock::HybridTime;
use quorate_values::ring::Rack;

use super::steps;
use crate::database::collections;
use crate::prelude::*;

/// The stamp of the values and ballots that are on the disks when a world begins.
pub(super) const EARLIER: Stamp = stamp(1);

/// The number of collections of the same garbage after which a replica begins no further one.
const COLLECTIONS_MAX: u32 = 2;

/// The first stamp that node 0 gives at this clock reading.
pub(super) const fn stamp(physical: u64) -> Stamp {
    Stamp {
        time: HybridTime {
            physical,
            counter: 0,
        },
        writer: NodeId(0),
    }
}

pub(super) fn nodes(ids: &[u64]) -> NodeSet {
    ids.iter().copied().map(NodeId).collect()
}

/// The proposal that `quorate serve` makes to add a node.
pub(super) fn join(node: NodeId) -> Proposal {
    Proposal::Join {
        node,
        rack: Rack(0),
        virtual_nodes: VIRTUAL_NODES,
    }
}

/// The data that a call from before the world's start has left on the disks. The coordinator's hint
/// for that call has expired, so no hint repairs the replicas that missed it.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) key: Key,
    /// The written value. `None` stands for a transaction that found no value, and left only its
    /// ballot.
    pub(super) value: Option<String>,
    /// The nodes that took part in the call.
    pub(super) holders: NodeSet,
    /// The nodes that have accepted the value in Paxos, but have not stored it. If `value` is
    /// `None`, the nodes that took part only in an earlier ballot.
    pub(super) lagging: NodeSet,
    /// The nodes that have a tombstone from a later delete, which has returned.
    pub(super) deleted: NodeSet,
}

impl Stored {
    fn put_on(&self, node: NodeId, durable: &mut database::Durable) {
        if self.deleted.contains(node) {
            let tombstone = Version {
                stamp: stamp(2),
                value: None,
                completions: None,
            };
            durable.time = durable.time.max(tombstone.stamp.time);
            durable.table.merge(&self.key, &Cell::Last(tombstone));
            return;
        }
        let is_holder = self.holders.contains(node);
        if !is_holder && !self.lagging.contains(node) {
            return;
        }
        durable.time = durable.time.max(EARLIER.time);
        let version = self.value.is_some().then(|| Version {
            stamp: EARLIER,
            value: self.value.clone(),
            completions: None,
        });
        let ballot = match (&version, is_holder) {
            (Some(version), true) => {
                durable.table.merge(&self.key, &Cell::Last(version.clone()));
                return;
            }
            (Some(_), false) | (None, true) => EARLIER,
            (None, false) => stamp(0),
        };
        let promise = Promise {
            promised: ballot,
            accepted: Some(Accepted { ballot, version }),
        };
        durable.promises.insert(self.key.clone(), promise);
    }
}

/// A write of a value of length `bytes` that reached the `holders`.
pub(super) fn stored(key: &str, bytes: usize, holders: &[u64]) -> Stored {
    Stored {
        key: key.into(),
        value: Some("o".repeat(bytes)),
        holders: nodes(holders),
        lagging: NodeSet::EMPTY,
        deleted: NodeSet::EMPTY,
    }
}

/// A key whose tombstone is at the `holders`.
pub(super) fn deleted(key: &str, holders: &[u64]) -> Stored {
    Stored {
        deleted: nodes(holders),
        ..stored(key, 1, holders)
    }
}

/// A message in flight, with the ids of its sender and its receiver.
#[derive(Clone, Copy)]
pub(super) struct Route<'a> {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) message: &'a Message,
}

impl<'a> Route<'a> {
    pub(super) fn involves(self, node: u64) -> bool {
        self.from == node || self.to == node
    }

    /// The message, if it is one between databases.
    pub(super) fn of_database(self) -> Option<&'a database::Message> {
        let Message::Database { message, .. } = self.message else {
            return None;
        };
        Some(message)
    }
}

/// The nodes of a world, their initial disks, and the bounds on messages and timers. Members come
/// first, and the spares, which may join later, after them.
#[derive(Clone, Debug)]
pub(super) struct Deployment {
    pub(super) members: usize,
    pub(super) spares: usize,
    /// Scales down the sizes in the settings. The function must change nothing else.
    pub(super) sizes: fn(Database) -> Database,
    /// Scales down the number of polls after which a silent node counts as unreachable.
    pub(super) missed_polls_max: Option<u32>,
    /// The interval at which replicas compare their trees.
    pub(super) comparisons: Range<Duration>,
    pub(super) stored: Vec<Stored>,
    /// A key, and the stamp up to which its replicas have collected their tombstones.
    pub(super) collected: Option<(&'static str, Stamp)>,
    /// The nodes whose disks show that the first spare has joined. The other nodes have missed
    /// every step of that join.
    pub(super) joined: NodeSet,
    /// True for the messages that may arrive before a recovery. The others are lost.
    pub(super) arrives: fn(Route<'_>) -> bool,
    /// True for the timers that may fire before a recovery.
    pub(super) fires: fn(&Timer) -> bool,
    /// Further restricts `fires`: true if the node with this id may fire this timer in this state.
    pub(super) fires_at: fn(u64, &State<Rebalance>, &Timer) -> bool,
}

impl Deployment {
    /// A deployment with empty disks and the real size limits. Every message may arrive, and no
    /// timer fires before a recovery.
    pub(super) fn new(members: usize, spares: usize) -> Self {
        Self {
            members,
            spares,
            sizes: |database| database,
            missed_polls_max: None,
            comparisons: Duration::from_secs(1)..Duration::from_secs(2),
            stored: Vec::new(),
            collected: None,
            joined: NodeSet::EMPTY,
            arrives: |_| true,
            fires: |_| false,
            fires_at: |_, _, _| true,
        }
    }

    pub(super) fn nodes(&self) -> NodeSet {
        NodeSet::first(self.members + self.spares)
    }

    pub(super) fn machines(&self, make: Make<'_, Rebalance>) -> Vec<Variant<Rebalance>> {
        let members = NodeSet::first(self.members);
        let spares = self.nodes().difference(members);
        let machine = |me| {
            let served = Rebalance::new(me, members, spares).expect("there is a member");
            let scaled = Rebalance {
                database: (self.sizes)(served.database),
                missed_polls_max: self.missed_polls_max.or(served.missed_polls_max),
                ..served
            };
            let host = Host {
                me,
                deployment: self.clone(),
            };
            make(scaled).within(host.clone()).bounded("TODO", host)
        };
        self.nodes().iter().map(machine).collect()
    }
}

/// The environment of one node: its initial disk, its timers and its network. The host also
/// [watches](steps::watch) every step.
#[derive(Clone, Debug)]
struct Host {
    me: NodeId,
    deployment: Deployment,
}

impl Bound<Rebalance> for Host {
    fn describe(&self) -> String {
        "TODO".to_owned()
    }

    fn is_beyond(&self, state: &State<Rebalance>, timer: &Timer) -> bool {
        let is_collection = *timer == Timer::Database(database::Timer::Collect);
        (is_collection && collections(&state.durable.database) >= COLLECTIONS_MAX)
            || !(self.deployment.fires_at)(self.me.0, state, timer)
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        !(self.deployment.arrives)(Route {
            from: from.0,
            to: self.me.0,
            message,
        })
    }
}

impl Host {
    fn fill(&self, durable: &mut Durable) {
        let deployment = &self.deployment;
        let members = NodeSet::first(deployment.members);
        let served = Rebalance::new(self.me, members, NodeSet::EMPTY).expect("there is a member");
        for stored in &deployment.stored {
            stored.put_on(self.me, &mut durable.database);
        }
        if let Some((key, upto)) = deployment.collected {
            let group = served.database.placement.replicas(key);
            if group.contains(self.me) {
                let swept = Some(upto);
                durable.database.fences.insert(group, Fence { upto, swept });
                durable.database.time = upto.time;
            }
        }
        if deployment.joined.contains(self.me) {
            let proposal = join(NodeId(members.len() as u64));
            let stage = View::Settled(served.first.clone()).stage();
            durable.changes.insert(stage, proposal);
            let ring = proposal.after(&served.first);
            durable.view = Some(View::Settled(ring.expect("the spare is no member")));
        }
    }
}

impl Modification<Rebalance> for Host {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Rebalance>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Rebalance>,
    ) -> Volatile {
        if durable.database.incarnation == 0 {
            self.fill(durable);
        }
        correct(durable, out)
    }

    fn modify_output(
        &self,
        correct: &Rebalance,
        before: &State<Rebalance>,
        state: &mut State<Rebalance>,
        outputs: Vec<Output<Rebalance>>,
    ) -> Vec<Output<Rebalance>> {
        steps::watch(correct, before, state, &outputs);
        outputs
    }

    fn delay(&self, correct: &Rebalance, timer: &Timer) -> Range<Duration> {
        if matches!(timer, Timer::Database(database::Timer::Compare(_))) {
            self.deployment.comparisons.clone()
        } else if let Timer::Database(database::Timer::Collect | database::Timer::Finish) = timer {
            // A fifth of the deployed interval, so that fewer polls pass until a cluster is
            // quiescent.
            let deployed = correct.delay(timer);
            deployed.start / 5..deployed.end / 5
        } else {
            correct.delay(timer)
        }
    }
}
