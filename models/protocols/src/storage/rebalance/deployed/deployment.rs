//! A cluster as `quorate serve` builds it, the disks that it begins with, and a model's bounds.
//!
//! A *fair suffix* is the fair, fault-free run that the checker makes from every reachable state,
//! to check liveness. The bounds on messages and timers apply only before it.

use std::sync::Arc;

use quorate_checker::bounds::Bound;
use quorate_protocols::storage::database::{
    self, Cell, Conflicts, Durable, Hint, Key, Lineage, OperationId, Stamp, Value, Version,
    Volatile,
};
use quorate_protocols::storage::rebalance::{self, FACTOR, Message, Rebalance, Timer};
use quorate_protocols::values::clock::HybridTime;

use super::DeployedBounds;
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
pub(super) fn written(key: &str, value: &str, holders: impl Into<NodeSet>) -> Stored {
    Stored {
        key: key.into(),
        value: Some(value.into()),
        stamp: stamp(1),
        holders: holders.into(),
        hint: None,
    }
}

/// A delete at time 2 that reached the `holders`, and whose hint has expired.
pub(super) fn deleted(key: &str, holders: impl Into<NodeSet>) -> Stored {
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

/// The spares of a model, its initial disks, and its bounds on messages and timers. By default the
/// disks are empty, every message may arrive, and no timer fires before a fair suffix.
#[derive(Clone, Default)]
pub(super) struct Limits {
    /// The number of nodes that may join later. They come after the members.
    pub(super) spares: usize,
    /// The setting `replication_factor`, unless it is the default for the number of members.
    factor: Option<usize>,
    /// The description of the settings that the row scales down.
    scaled: Option<&'static str>,
    /// The earlier writes, oldest first.
    pub(super) stored: Vec<Stored>,
    /// The description of `stored`.
    beginning: Vec<String>,
    /// The timers that fire before a fair suffix.
    pub(super) timers: Vec<Timers>,
    filters: Vec<(String, Filter)>,
}

/// The verdict states the other limits, in their own words.
#[expect(
    clippy::missing_fields_in_debug,
    reason = "this text describes a model"
)]
impl fmt::Debug for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Limits")
            .field("spares", &self.spares)
            .field("factor", &self.factor)
            .field("timers", &self.timers)
            .finish()
    }
}

impl Limits {
    /// The timers that fire only in a fair suffix, in words.
    pub(super) fn late_timers(&self) -> String {
        let nouns: Vec<&str> = self.timers.iter().map(|timers| timers.noun()).collect();
        match &nouns[..] {
            [] => "all".to_owned(),
            [one] => format!("all but those for {one}"),
            [others @ .., last] => format!("all but those for {} and {last}", others.join(", ")),
        }
    }
}

pub(super) fn one_spare(limits: &mut Limits) {
    limits.spares = 1;
}

pub(super) fn factor(factor: usize) -> impl FnOnce(&mut Limits) {
    move |limits| limits.factor = Some(factor)
}

/// Declares that the row scales sizes down. Here and below, `words` states the bound as a clause
/// for the verdict.
pub(super) fn scaled(words: &'static str) -> impl FnOnce(&mut Limits) {
    move |limits| limits.scaled = Some(words)
}

/// Puts earlier writes on the disks, after those that are there.
pub(super) fn storing(
    words: impl Into<String>,
    stored: impl IntoIterator<Item = Stored>,
) -> impl FnOnce(&mut Limits) {
    move |limits| {
        limits.beginning.push(words.into());
        limits.stored.extend(stored);
    }
}

/// Loses the messages for which `arrives` is false.
pub(super) fn delivering(
    words: impl Into<String>,
    arrives: impl Fn(Route<'_>) -> bool + Send + Sync + 'static,
) -> impl FnOnce(&mut Limits) {
    let filter = Filter::Messages(Arc::new(arrives));
    move |limits| limits.filters.push((words.into(), filter))
}

/// Loses all messages from and to `node`.
pub(super) fn without(node: u64) -> impl FnOnce(&mut Limits) {
    let words = format!("n{node} exchanges no message");
    delivering(words, move |route| !route.involves(node))
}

/// Loses the reports that a node is ready.
pub(super) fn unsettled() -> impl FnOnce(&mut Limits) {
    delivering("the new ring is not settled", |route| {
        !matches!(route.message, Message::Ready { .. })
    })
}

/// Lets these timers fire at any time.
pub(super) fn firing(timers: Timers) -> impl FnOnce(&mut Limits) {
    move |limits| {
        if !limits.timers.contains(&timers) {
            limits.timers.push(timers);
        }
    }
}

/// Lets these timers fire whenever `may_fire` is true for a node's id and its state.
pub(super) fn firing_if(
    timers: Timers,
    words: impl Into<String>,
    may_fire: impl Fn(u64, &Durable, &Volatile) -> bool + Send + Sync + 'static,
) -> impl FnOnce(&mut Limits) {
    let filter = Filter::Timers(timers, Arc::new(may_fire));
    move |limits| {
        limits.filters.push((words.into(), filter));
        firing(timers)(limits);
    }
}

/// The replicas agree on every command.
pub(super) fn agreed(machine: &mut Rebalance) {
    *machine = machine.clone().with_agreement();
}

/// A node with the default settings.
pub(super) fn machine(bounds: &DeployedBounds, me: NodeId) -> Rebalance {
    let members = NodeSet::first(bounds.nodes - bounds.limits.spares);
    let spares = bounds.all().difference(members);
    let factor = bounds
        .limits
        .factor
        .unwrap_or(members.len().min(FACTOR as usize));
    let factor = u32::try_from(factor).expect("a small factor");
    Rebalance::in_racks(me, members, spares, factor, vec![bounds.all()]).expect("enough members")
}

/// The machine of a node, within the limits.
pub(super) fn variant(bounds: &DeployedBounds, me: NodeId) -> Variant<Rebalance> {
    let (variant, limits) = (bounds.variant(machine(bounds, me)), &bounds.limits);
    let conflicts = variant.machine().database.conflicts;
    let intervals = "replicas clean up five times as often as by default";
    let words = Vec::from_iter(limits.scaled.into_iter().chain([intervals])).join(", and ");
    let mut variant = variant.bounded(&words, FasterCleanup);
    if !limits.stored.is_empty() {
        let words = format!("at the start, {}", limits.beginning.join(", and "));
        let stored = limits.stored.clone();
        variant = variant.bounded(
            &words,
            Disk {
                me,
                conflicts,
                stored,
            },
        );
    }
    for (words, filter) in limits.filters.clone() {
        variant = variant.within(Filtered { me, words, filter });
    }
    variant
}

/// The machines with as many retries as the deployed settings allow, if the model gives them fewer.
/// A client request needs those retries to outlast the time for which replicas wait for a dead
/// coordinator's ballot.
pub(super) fn patient_variants(bounds: &DeployedBounds) -> Option<Vec<Variant<Rebalance>>> {
    let deployed = machine(bounds, NodeId(0));
    let retries_max = deployed.database.retries_max;
    let is_scaled = bounds.configured(deployed).database.retries_max != retries_max;
    is_scaled.then(|| {
        let patient = bounds
            .clone()
            .set(move |machine| machine.database.retries_max = retries_max);
        bounds
            .all()
            .iter()
            .map(|me| variant(&patient, me))
            .collect()
    })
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
