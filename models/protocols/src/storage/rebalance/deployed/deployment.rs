//! A cluster as `quorate serve` builds it, the disks that it begins with, and a model's bounds.
//!
//! A *fair suffix* is the fair, fault-free run that the checker makes from every reachable state,
//! to check liveness. The bounds on messages and timers apply only before it.

use std::sync::Arc;

use quorate_checker::bounds::Bound;
use quorate_protocols::storage::database::{
    self, Cell, Conflicts, Database, Durable, Hint, Key, Lineage, OperationId, Stamp, Value,
    Version, Volatile,
};
use quorate_protocols::storage::rebalance::{self, FACTOR, Message, Rebalance, Timer};
use quorate_protocols::values::clock::HybridTime;

use crate::common::prelude::*;

/// The first stamp (timestamp) that node 0 gives at this clock reading.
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

/// A write or delete from before the model's start, and what it has left on the disks.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) key: Key,
    /// The written value, or `None` for a delete.
    pub(super) value: Value,
    pub(super) stamp: Stamp,
    /// The replicas that have stored the write.
    pub(super) holders: NodeSet,
    /// The coordinator, if it still has its hint (the write, kept for a replica that missed it),
    /// and the replica that the hint is for.
    pub(super) hint: Option<(NodeId, NodeId)>,
}

/// The operation whose hint is on a disk when a model begins. No boot has the number 0.
pub(super) const HINTED_EARLIER: OperationId = OperationId {
    incarnation: 0,
    number: 0,
};

impl Stored {
    /// The cell that the write has left in a cluster with this way of resolving conflicts.
    pub(super) fn cell(&self, conflicts: Conflicts) -> Cell {
        let lineage = Lineage {
            made: Map::from_iter([(self.stamp.writer, self.stamp.time)]),
            ..Lineage::default()
        };
        Cell::Last(Version {
            stamp: self.stamp,
            value: self.value.clone(),
            lineage: (conflicts == Conflicts::Agreement).then(|| Box::new(lineage)),
        })
    }

    fn put_on(&self, node: NodeId, conflicts: Conflicts, durable: &mut Durable) {
        if self.holders.contains(node) {
            durable.time = durable.time.max(self.stamp.time);
            durable.table.merge(&self.key, &self.cell(conflicts));
        }
        if let Some((coordinator, replica)) = self.hint
            && coordinator == node
        {
            let hint = Hint {
                writes: vec![(self.key.clone(), self.cell(conflicts))],
                missing: replica.into(),
                lasts: false,
            };
            durable.time = durable.time.max(self.stamp.time);
            durable.hints.insert(HINTED_EARLIER, hint);
        }
    }
}

/// A write at time 1 that reached the `holders`, and whose hint has expired.
pub(super) fn written(key: &str, value: &str, holders: NodeSet) -> Stored {
    Stored {
        key: key.into(),
        value: Some(value.into()),
        stamp: stamp(1),
        holders,
        hint: None,
    }
}

/// A delete at time 2 that reached the `holders`, and whose hint has expired.
pub(super) fn deleted(key: &str, holders: NodeSet) -> Stored {
    Stored {
        value: None,
        stamp: stamp(2),
        ..written(key, "", holders)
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

/// The kinds of timers that a model may let fire before its fair suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timers {
    Retries,
    Turns,
    Hints,
    Comparisons,
    Collections,
    /// The timer at which a replica finishes the proposals of dead coordinators.
    Orphans,
}

impl Timers {
    pub(super) fn of(timer: &Timer) -> Option<Self> {
        let Timer::Database(timer) = timer else {
            return None;
        };
        match timer {
            database::Timer::Retry(_) => Some(Self::Retries),
            database::Timer::Turn(_) => Some(Self::Turns),
            database::Timer::Deliver => Some(Self::Hints),
            database::Timer::Compare(_) => Some(Self::Comparisons),
            database::Timer::Collect | database::Timer::Resume(_) => Some(Self::Collections),
            database::Timer::Finish => Some(Self::Orphans),
            database::Timer::Expire | database::Timer::Pardon => None,
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Retries => "retries",
            Self::Turns => "the ends of turns",
            Self::Hints => "the delivery of hints",
            Self::Comparisons => "anti-entropy",
            Self::Collections => "collections",
            Self::Orphans => "the finishing of orphaned proposals",
        }
    }
}

type MayArrive = dyn Fn(Route<'_>) -> bool + Send + Sync;
type MayFire = dyn Fn(u64, &Durable, &Volatile) -> bool + Send + Sync;

/// A test that messages, or timers of one kind, must pass before a fair suffix.
#[derive(Clone)]
enum Filter {
    Messages(Arc<MayArrive>),
    Timers(Timers, Arc<MayFire>),
}

/// The nodes of a model, their initial disks, and the bounds on messages and timers. Members come
/// first, and the spares, which may join later, after them.
#[derive(Clone)]
pub(super) struct Deployment {
    pub(super) members: usize,
    pub(super) spares: usize,
    /// The setting `replication_factor`.
    pub(super) factor: usize,
    /// The setting `writes`.
    pub(super) conflicts: Conflicts,
    /// Scales down the sizes in the settings. The function must change nothing else.
    sizes: Option<(&'static str, fn(&mut Database))>,
    /// The earlier writes, oldest first.
    pub(super) stored: Vec<Stored>,
    /// The description of `stored`.
    beginning: String,
    /// The timers that fire before a fair suffix.
    pub(super) timers: Vec<Timers>,
    filters: Vec<(String, Filter)>,
}

impl Deployment {
    /// A deployment with empty disks and the default settings. Every message may arrive, and no
    /// timer fires before a fair suffix.
    pub(super) fn new(members: usize, spares: usize) -> Self {
        Self {
            members,
            spares,
            factor: members.min(FACTOR as usize),
            conflicts: Conflicts::LastWriterWins,
            sizes: None,
            stored: Vec::new(),
            beginning: String::new(),
            timers: Vec::new(),
            filters: Vec::new(),
        }
    }

    /// Like [`Self::new`], for a cluster whose replicas agree on every command.
    pub(super) fn agreed(members: usize, spares: usize) -> Self {
        Self {
            conflicts: Conflicts::Agreement,
            ..Self::new(members, spares)
        }
    }

    /// Scales sizes down. Here and below, `words` states the bound as a clause for the verdict.
    pub(super) fn scaling(mut self, words: &'static str, sizes: fn(&mut Database)) -> Self {
        self.sizes = Some((words, sizes));
        self
    }

    /// Puts earlier writes on the disks, after those that are there.
    pub(super) fn storing(mut self, words: &str, stored: impl IntoIterator<Item = Stored>) -> Self {
        if !self.beginning.is_empty() {
            self.beginning += ", and ";
        }
        self.beginning += words;
        self.stored.extend(stored);
        self
    }

    /// Loses the messages for which `arrives` is false.
    pub(super) fn delivering(
        mut self,
        words: &str,
        arrives: impl Fn(Route<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let filter = Filter::Messages(Arc::new(arrives));
        self.filters.push((words.to_owned(), filter));
        self
    }

    /// Loses all messages from and to `node`.
    pub(super) fn without(self, node: u64) -> Self {
        let words = format!("n{node} exchanges no message");
        self.delivering(&words, move |route| !route.involves(node))
    }

    /// Lets these timers fire at any time.
    pub(super) fn firing(mut self, timers: Timers) -> Self {
        if !self.timers.contains(&timers) {
            self.timers.push(timers);
        }
        self
    }

    /// Lets these timers fire whenever `may_fire` is true for a node's id and its state.
    pub(super) fn firing_if(
        mut self,
        timers: Timers,
        words: &str,
        may_fire: impl Fn(u64, &Durable, &Volatile) -> bool + Send + Sync + 'static,
    ) -> Self {
        let filter = Filter::Timers(timers, Arc::new(may_fire));
        self.filters.push((words.to_owned(), filter));
        self.firing(timers)
    }

    /// The timers that fire only in a fair suffix, in words.
    pub(super) fn late_timers(&self) -> String {
        let nouns: Vec<&str> = self.timers.iter().map(|timers| timers.noun()).collect();
        match &nouns[..] {
            [] => "all".to_owned(),
            [one] => format!("all but those for {one}"),
            [others @ .., last] => format!("all but those for {} and {last}", others.join(", ")),
        }
    }

    pub(super) fn nodes(&self) -> NodeSet {
        NodeSet::first(self.members + self.spares)
    }

    /// The settings of a node.
    pub(super) fn machine(&self, me: NodeId) -> Rebalance {
        let members = NodeSet::first(self.members);
        let spares = self.nodes().difference(members);
        let racks = vec![self.nodes()];
        let factor = u32::try_from(self.factor).expect("a small factor");
        let mut machine =
            Rebalance::in_racks(me, members, spares, factor, racks).expect("enough members");
        if self.conflicts == Conflicts::Agreement {
            machine = machine.with_agreement();
        }
        if let Some((_, sizes)) = self.sizes {
            sizes(&mut machine.database);
        }
        machine
    }

    pub(super) fn machines(&self, make: Make<'_, Rebalance>) -> Vec<Variant<Rebalance>> {
        self.variants(|me| make(self.machine(me)))
    }

    /// The machines with as many retries as the deployed settings allow, if the model gives them
    /// fewer. A client request needs those retries to outlast the time for which replicas wait for
    /// a dead coordinator's ballot.
    pub(super) fn patient_machines(
        &self,
        make: Make<'_, Rebalance>,
    ) -> Option<Vec<Variant<Rebalance>>> {
        let deployed = Self::new(self.members, self.spares).machine(NodeId(0));
        let retries_max = deployed.database.retries_max;
        let patient = |me| {
            let mut machine = self.machine(me);
            machine.database.retries_max = retries_max;
            make(machine)
        };
        let is_scaled = self.machine(NodeId(0)).database.retries_max != retries_max;
        is_scaled.then(|| self.variants(patient))
    }

    /// Puts the model's bounds on the machine of each node.
    fn variants(&self, make: impl Fn(NodeId) -> Variant<Rebalance>) -> Vec<Variant<Rebalance>> {
        let machine = |me| {
            let mut variant = make(me).bounded(&self.scaled(), FasterCleanup);
            if !self.stored.is_empty() {
                let words = format!("at the start, {}", self.beginning);
                let disk = Disk {
                    me,
                    conflicts: self.conflicts,
                    stored: self.stored.clone(),
                };
                variant = variant.bounded(&words, disk);
            }
            for (words, filter) in self.filters.clone() {
                variant = variant.within(Filtered { me, words, filter });
            }
            variant
        };
        self.nodes().iter().map(machine).collect()
    }

    /// The differences from the deployed sizes and intervals, in words.
    fn scaled(&self) -> String {
        let intervals = "replicas clean up five times as often as by default";
        match self.sizes {
            Some((sizes, _)) => format!("{sizes}, and {intervals}"),
            None => intervals.to_owned(),
        }
    }
}

/// A filter at one node.
struct Filtered {
    me: NodeId,
    words: String,
    filter: Filter,
}

impl fmt::Debug for Filtered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words)
    }
}

impl Bound<Rebalance> for Filtered {
    fn describe(&self) -> String {
        self.words.clone()
    }

    fn is_beyond(&self, state: &State<Rebalance>, timer: &Timer) -> bool {
        let Filter::Timers(timers, may_fire) = &self.filter else {
            return false;
        };
        Timers::of(timer) == Some(*timers)
            && !may_fire(self.me.0, &state.durable.database, &state.volatile.database)
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        let Filter::Messages(arrives) = &self.filter else {
            return false;
        };
        !arrives(Route {
            from: from.0,
            to: self.me.0,
            message,
        })
    }
}

/// Fills the disk of a node before its first boot.
#[derive(Debug)]
struct Disk {
    me: NodeId,
    conflicts: Conflicts,
    stored: Vec<Stored>,
}

impl Mutation<Rebalance> for Disk {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn boot(
        &self,
        correct: &dyn Fn(&mut rebalance::Durable, &mut Outbox<Rebalance>) -> rebalance::Volatile,
        durable: &mut rebalance::Durable,
        out: &mut Outbox<Rebalance>,
    ) -> rebalance::Volatile {
        if durable.database.incarnation == 0 {
            for stored in &self.stored {
                stored.put_on(self.me, self.conflicts, &mut durable.database);
            }
        }
        correct(durable, out)
    }
}

/// Shortens the intervals of the two slowest timers, so that a fair suffix takes fewer steps.
#[derive(Debug)]
struct FasterCleanup;

impl Mutation<Rebalance> for FasterCleanup {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn delay(&self, correct: &Rebalance, timer: &Timer) -> Range<Duration> {
        let deployed = correct.delay(timer);
        if let Timer::Database(database::Timer::Collect | database::Timer::Finish) = timer {
            deployed.start / 5..deployed.end / 5
        } else {
            deployed
        }
    }
}
