//! Pairwise combinations of features: each pair of the full database's features occurs together in
//! some model.
//!
//! A [`Row`] of the table in `rows.rs` stands for one model, and only names its features. Its
//! nodes, disks, clients, timers and faults follow from them, and all its clients use one key, so
//! that the features interact. For each pair of its features, a `sometimes` property requires a
//! state in which both are active while a client request is in flight. Where a row would have too
//! many states, it names the [`Narrowing`]s (restrictions) that make an exhaustive search feasible.
//!
//! A cluster either decides every command by Paxos or has plain quorum reads and writes, so a row
//! has features of only one of the two kinds, besides those that both have.
//!
//! The replicas of the key are the first nodes. Each model begins after a write of the key that the
//! last replica has missed, so that reads, hints and anti-entropy all have something to repair.

use quorate_checker::prefix::client_calls;
use quorate_protocols::storage::database::{self, Conflicts, Key, Level, Pending, Phase, Task};
use quorate_protocols::storage::rebalance::{Durable, Message};
use quorate_protocols::values::kv::Operation;

use super::calls::{compare_and_set, delete, join, read, retried, serial_read, write};
use super::deployment::{
    self, HINTED_EARLIER, Stored, Timers, agreed, deleted, delivering, firing, firing_if,
    one_spare, stamp, storing, unsettled, written,
};
use super::properties::{FINISHED, has_open_proposal};
use super::{DeployedBounds, FAIR_SUFFIX_MAX, Model, State, has_collected};
use crate::common::prelude::*;
use crate::storage::rebalance::{FIRST, stage_on};

pub(super) mod rows;

pub(super) use rows::add;

/// A mechanism, fault or setting of the full database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    /// One client reads the key at QUORUM. Another writes it.
    ReadRepair,
    /// A client changes the key by a compare-and-set, or deletes it.
    Transaction,
    /// Two further clients read the key at one coordinator, so that commands wait there together.
    SharedBallot,
    /// A client increments the key, and then repeats the command under the same request id.
    RequestId,
    /// A tombstone is collected.
    Collection(Tombstone),
    /// The coordinator of the earlier write still has its hint, and may deliver it at any time.
    Hint,
    /// Replicas compare their trees at any time. They also differ in a key that no client uses.
    AntiEntropy,
    /// A spare node joins the ring, and takes over the key from n0.
    RingChange,
    /// The client requests go to a node that is no replica: a further member, or else the spare.
    Outsider,
    /// A node crashes, and restarts.
    Crash,
    /// The setting `replication_factor` is this, and not the default for the number of members.
    Factor(usize),
}

/// The origin of the tombstone that is collected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tombstone {
    /// The key was deleted before the model begins, and the last replica has missed that.
    Earlier,
    /// The plain write or the transaction deletes the key.
    Called,
    /// Another key was deleted, at one replica and by a clock that is ahead of the clients' clocks.
    OfAnotherKey,
}

/// A restriction that makes a row small enough for an exhaustive search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Narrowing {
    /// Each client calls one node, and one replica collects. Otherwise any replica may do either.
    FixedRoles,
    /// This node takes no part in the ballots of transactions.
    NoBallots(u64),
    /// Only this node may crash.
    Crashing(u64),
    /// Only this node begins anti-entropy.
    Comparing(u64),
    /// The commands that share a ballot have all arrived when the model begins.
    Gathered,
    /// No client makes a plain write of the key.
    NoWrite,
    /// A ring change ends with the switch of reads.
    Unsettled,
    /// A ring change ends with the stream.
    Unswitched,
}

/// The features of one model, and its restrictions.
#[derive(Clone, Copy)]
pub(super) struct Row {
    features: &'static [Feature],
    narrowings: &'static [Narrowing],
}

/// Keys whose replicas are the first nodes.
#[derive(Clone)]
struct Keys {
    /// The key that all clients use.
    shared: Key,
    /// The key of [`Tombstone::OfAnotherKey`].
    deleted: Key,
    /// A key that only anti-entropy can bring to the last replica.
    unused: Key,
}

impl Feature {
    /// Each feature, with one of its parameters.
    const ALL: [Self; 11] = [
        Self::ReadRepair,
        Self::Transaction,
        Self::SharedBallot,
        Self::RequestId,
        Self::Collection(Tombstone::Earlier),
        Self::Hint,
        Self::AntiEntropy,
        Self::RingChange,
        Self::Outsider,
        Self::Crash,
        Self::Factor(2),
    ];

    /// The write mode (Paxos or plain) that the feature needs, unless it works in both.
    fn conflicts(self) -> Option<Conflicts> {
        match self {
            Self::ReadRepair | Self::Hint => Some(Conflicts::LastWriterWins),
            Self::Transaction | Self::SharedBallot | Self::RequestId => Some(Conflicts::Agreement),
            Self::Collection(_)
            | Self::AntiEntropy
            | Self::RingChange
            | Self::Outsider
            | Self::Crash
            | Self::Factor(_) => None,
        }
    }

    /// The feature in words, whatever its parameter.
    fn noun(self) -> &'static str {
        match self {
            Self::ReadRepair => "read repair",
            Self::Transaction => "a transaction",
            Self::SharedBallot => "a shared ballot",
            Self::RequestId => "a repeated request id",
            Self::Collection(_) => "a collection",
            Self::Hint => "a hint",
            Self::AntiEntropy => "anti-entropy",
            Self::RingChange => "a join",
            Self::Outsider => "a coordinator that is no replica",
            Self::Crash => "a crash",
            Self::Factor(_) => "another replication factor",
        }
    }

    /// True if the feature is at work in this state, or has just done its work.
    fn is_triggered(self, row: Row, keys: &Keys, state: &State<'_>) -> bool {
        let some_disk =
            |is_so: &dyn Fn(&Durable) -> bool| state.durable_states().any(|disk| is_so(disk.1));
        let disk = |node| state.node(NodeId(node)).and_then(NodeState::durable);
        let some_call = |is_so: &dyn Fn(&Pending) -> bool| {
            let mut running = state.running();
            running.any(|(_, node)| node.volatile.database.pending.values().any(is_so))
        };
        let some_transaction = |is_so: &dyn Fn(&database::Transaction) -> bool| {
            some_call(
                &|call| matches!(&call.task, Task::Transact(transaction) if is_so(transaction)),
            )
        };
        match self {
            Self::ReadRepair => some_call(&|call| matches!(call.task, Task::Repair(_))),
            Self::Transaction => some_transaction(&|transaction| {
                let is_change = |command: &database::Command| {
                    command.request_id.is_none() && !command.operation.is_read()
                };
                transaction.commands.iter().any(is_change) && transaction.phase != Phase::Wait
            }),
            Self::SharedBallot => some_transaction(&|transaction| {
                transaction.commands.len() > 1 && transaction.phase != Phase::Wait
            }),
            // The serial number is the id of the first attempt.
            Self::RequestId => some_transaction(&|transaction| {
                let mut commands = transaction.commands.iter();
                commands.any(|command| {
                    command
                        .request_id
                        .is_some_and(|id| id.serial != command.call_id)
                })
            }),
            Self::Collection(_) => some_disk(&has_collected),
            Self::Hint => disk(row.coordinator()).is_some_and(|durable| {
                let hint = durable.database.hints.get(&HINTED_EARLIER);
                hint.is_none_or(|hint| !hint.missing.contains(NodeId(row.stale())))
            }),
            Self::AntiEntropy => disk(row.stale())
                .is_some_and(|durable| durable.database.table.has_value(&keys.unused)),
            Self::RingChange => state.running().any(|(_, member)| {
                stage_on(&member.durable) > FIRST && !member.volatile.database.pending.is_empty()
            }),
            Self::Outsider => state.running().any(|(node, member)| {
                node.0 == row.coordinator() && !member.volatile.database.pending.is_empty()
            }),
            Self::Crash => some_disk(&|durable| durable.database.incarnation > 1),
            Self::Factor(_) => true,
        }
    }
}

impl Row {
    fn has(self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn is(self, narrowing: Narrowing) -> bool {
        self.narrowings.contains(&narrowing)
    }

    fn tombstone(self) -> Option<Tombstone> {
        let all = [
            Tombstone::Earlier,
            Tombstone::Called,
            Tombstone::OfAnotherKey,
        ];
        all.into_iter()
            .find(|collection| self.has(Feature::Collection(*collection)))
    }

    fn factor(self) -> usize {
        (2..=5)
            .find(|factor| self.has(Feature::Factor(*factor)))
            .unwrap_or(3)
    }

    /// The last replica, which has missed the earlier write.
    fn stale(self) -> u64 {
        self.factor() as u64 - 1
    }

    /// The replica before the last one. With fixed roles it reads, collects and proposes the join.
    fn second(self) -> u64 {
        self.stale() - 1
    }

    /// The node that coordinated the earlier write. With fixed roles it also changes the key.
    fn coordinator(self) -> u64 {
        if self.has(Feature::Outsider) {
            self.stale() + 1
        } else {
            0
        }
    }

    fn has_transactions(self) -> bool {
        let mut features = self.features.iter();
        features.any(|feature| feature.conflicts() == Some(Conflicts::Agreement))
    }

    /// The nodes that a client may call, if `role` is its node with fixed roles.
    fn contacts(self, role: u64) -> NodeSet {
        if self.has(Feature::Outsider) {
            NodeId(self.coordinator()).into()
        } else if self.is(Narrowing::FixedRoles) {
            NodeId(role).into()
        } else {
            NodeSet::first(self.factor())
        }
    }

    /// The nodes and their settings.
    fn cluster(self) -> DeployedBounds {
        let has_spare = self.has(Feature::RingChange);
        // With fewer than three members, a smaller factor would be the default.
        let mut count = self.factor().max(3) + usize::from(has_spare);
        if self.has(Feature::Outsider) && count == self.factor() {
            count += 1;
        }
        let mut bounds = nodes(count);
        if has_spare {
            bounds = bounds.limit(one_spare);
        }
        if self.has(Feature::Factor(self.factor())) {
            bounds = bounds.limit(deployment::factor(self.factor()));
        }
        if self.has_transactions() {
            bounds = bounds.set(agreed);
        }
        if self.has(Feature::Crash) {
            let all = bounds.all();
            let only = all.iter().find(|node| self.is(Narrowing::Crashing(node.0)));
            bounds = bounds.crashes_of(only.map_or(all, NodeSet::from), 1);
        }
        bounds
    }

    fn keys(self) -> Keys {
        let cluster = self.cluster();
        let machine = deployment::machine(&cluster, NodeId(0));
        let replicas = NodeSet::first(self.factor());
        let before = machine.view(&Durable::default());
        let join = machine.join(NodeId(spare_of(&cluster)));
        let joined = before.advanced(Some(join)).expect("the node is no member");
        let fits = |key: &Key| {
            let loses = !joined.writers(key).new.contains(NodeId(0));
            before.readers(key) == replicas && (loses || cluster.limits.spares == 0)
        };
        let mut keys = (0..1_000).map(|number| format!("k{number}")).filter(fits);
        let mut next = || keys.next().expect("the ring places some keys so");
        Keys {
            shared: next(),
            deleted: next(),
            unused: next(),
        }
    }

    /// Adds the earlier writes.
    fn with_disks(self, mut bounds: DeployedBounds, keys: &Keys) -> DeployedBounds {
        let all = NodeSet::first(self.factor());
        let stale = NodeId(self.stale());
        let others = all.difference(stale.into());
        let coordinator = NodeId(self.coordinator());
        let is_deleted = self.tombstone() == Some(Tombstone::Earlier);
        let mut first = written(&keys.shared, "1", others);
        let mut words = format!("{stale} has missed a write of {}", keys.shared);
        if self.has(Feature::Hint) {
            first.hint = Some((coordinator, stale));
            words += &format!(", for which {coordinator} has a hint");
        } else if is_deleted {
            first.holders = all;
            words = format!("{} was written", keys.shared);
        }
        bounds = bounds.limit(storing(words, [first]));
        if is_deleted {
            let words = format!("{stale} has missed its delete");
            bounds = bounds.limit(storing(words, [deleted(&keys.shared, others)]));
        }
        if self.tombstone() == Some(Tombstone::OfAnotherKey) {
            let holder = NodeId(self.second());
            let tombstone = Stored {
                stamp: stamp(500),
                ..deleted(&keys.deleted, holder)
            };
            let words = format!("{holder} has deleted {} by a fast clock", keys.deleted);
            bounds = bounds.limit(storing(words, [tombstone]));
        }
        if self.has(Feature::AntiEntropy) {
            let words = format!("{stale} lacks {}", keys.unused);
            bounds = bounds.limit(storing(words, [written(&keys.unused, "1", others)]));
        }
        bounds
    }

    /// Lets the timers of the features fire.
    fn with_timers(self, mut bounds: DeployedBounds) -> DeployedBounds {
        if self.has(Feature::Hint) {
            bounds = bounds.limit(firing(Timers::Hints));
        }
        if self.has(Feature::AntiEntropy) {
            bounds = bounds.limit(firing(Timers::Comparisons));
        }
        if self.tombstone().is_some() {
            let collector = self.is(Narrowing::FixedRoles).then_some(self.second());
            let words = match collector {
                Some(collector) => format!("only n{collector} collects, once"),
                None => "a replica begins a collection only before it takes part in one".to_owned(),
            };
            bounds = bounds.limit(firing_if(
                Timers::Collections,
                words,
                move |me, durable, _| {
                    collector.is_none_or(|collector| collector == me) && durable.fences.is_empty()
                },
            ));
        }
        // After a tombstone collection, a replica may reject a ballot or a commit. Any other retry
        // only repeats messages.
        if self.tombstone().is_some() && self.has_transactions() {
            let words = "a transaction is retried only once, and only if a replica has rejected it";
            bounds = bounds.limit(firing_if(Timers::Retries, words, |_, _, volatile| {
                let mut pending = volatile.pending.values();
                !volatile.pending.is_empty()
                    && pending.all(|call| {
                        call.retries == 0
                            && matches!(&call.task, Task::Transact(task) if task.is_preempted)
                    })
            }));
        }
        bounds
    }

    /// Withholds the messages and timers that the narrowings name.
    fn narrowed(self, mut bounds: DeployedBounds) -> DeployedBounds {
        use database::Message::{Commit, Prepare, Propose};
        if self.has(Feature::RingChange) {
            // `rebalance/replicated` and `rebalance/race` explore the log itself.
            bounds = bounds.limit(delivering("only n0 and n1 vote on the steps", |route| {
                route.to < 2
                    || !matches!(
                        route.message,
                        Message::Prepare { .. } | Message::Accept { .. }
                    )
            }));
        }
        let spare = spare_of(&bounds);
        for narrowing in self.narrowings {
            bounds = match *narrowing {
                Narrowing::NoBallots(node) => bounds.limit(delivering(
                    format!("no ballot of a transaction reaches n{node}"),
                    move |route| {
                        let message = route.of_database();
                        route.to != node
                            || !matches!(
                                message,
                                Some(Prepare { .. } | Propose { .. } | Commit { .. })
                            )
                    },
                )),
                Narrowing::Comparing(node) => bounds.limit(firing_if(
                    Timers::Comparisons,
                    format!("only n{node} begins comparisons"),
                    move |me, _, _| me == node,
                )),
                Narrowing::Unsettled => bounds.limit(unsettled()),
                Narrowing::Unswitched => bounds.limit(delivering(
                    "reads do not switch to the new ring",
                    move |route| {
                        route.from != spare || !matches!(route.message, Message::Prepare { .. })
                    },
                )),
                Narrowing::FixedRoles
                | Narrowing::Crashing(_)
                | Narrowing::Gathered
                | Narrowing::NoWrite => bounds,
            };
        }
        bounds
    }

    fn with_clients(self, mut bounds: DeployedBounds, key: &str) -> DeployedBounds {
        let earlier = bounds
            .limits
            .stored
            .iter()
            .rfind(|stored| stored.key == key);
        let earlier = earlier.expect("the key was written").value.clone();
        let new = (self.tombstone() != Some(Tombstone::Called)).then_some("5");
        let (first, second) = (self.contacts(0), self.contacts(self.second()));
        if self.has(Feature::Transaction) {
            let change = |new| compare_and_set(key, earlier.as_deref(), new);
            bounds = bounds.client_at(first, [new.map_or_else(|| delete(key), change)]);
        }
        if self.has(Feature::SharedBallot) {
            bounds = bounds.client_at(first, [serial_read(key)]);
            bounds = bounds.client_at(first, [serial_read(key)]);
        }
        if self.has(Feature::RequestId) {
            let contacts = if self.has(Feature::Transaction) {
                second
            } else {
                first
            };
            let key = key.into();
            bounds = bounds.client_at(contacts, retried(Operation::Increment { key, by: 1 }));
        }
        if self.has(Feature::ReadRepair) {
            if !self.is(Narrowing::NoWrite) {
                bounds = bounds.client_at(first, [write(key, new, Level::Quorum)]);
            }
            bounds = bounds.client_at(second, [read(key, Level::Quorum)]);
        }
        if self.has(Feature::RingChange) {
            let spare = spare_of(&bounds);
            bounds = bounds.client_at(NodeId(1), [join(spare)]);
        }
        bounds
    }

    /// Each pair of the row's features.
    fn pairs(self) -> impl Iterator<Item = [Feature; 2]> {
        let features = self.features;
        let later = move |(at, one): (usize, &'static Feature)| {
            features[at + 1..].iter().map(|other| [*one, *other])
        };
        features.iter().enumerate().flat_map(later)
    }

    pub(super) fn bounds(self) -> DeployedBounds {
        let keys = self.keys();
        let bounds = self.narrowed(self.with_timers(self.with_disks(self.cluster(), &keys)));
        self.with_clients(bounds, &keys.shared)
    }

    /// Adds the prefix and the properties of the row to the model of its [bounds](Self::bounds).
    pub(super) fn complete(self, mut model: Model) -> Model {
        let (all, keys) = (NodeSet::first(model.len()), self.keys());
        if self.is(Narrowing::Gathered) {
            let node = self
                .contacts(0)
                .iter()
                .next()
                .expect("a client has a contact");
            model = model.begins_after(
                "a read has begun, and a change and another read wait behind it",
                &[1, 0, 2].map(|client| client_calls(client, node)),
            );
        }
        if self.has_transactions() && self.has(Feature::Outsider) && self.factor() > 2 {
            model = finishing(model, all);
        }
        for pair @ [one, other] in self.pairs() {
            let name: &str = format!("{} meets {}", one.noun(), other.noun()).leak();
            let keys = keys.clone();
            model = model.sometimes(name, move |state| {
                let mut running = state.running();
                running.any(|(_, node)| !node.volatile.database.pending.is_empty())
                    && pair
                        .iter()
                        .all(|feature| feature.is_triggered(self, &keys, state))
            });
        }
        model
    }
}

/// The first node that is no member.
fn spare_of(bounds: &DeployedBounds) -> u64 {
    (bounds.nodes - bounds.limits.spares) as u64
}

/// Adds [`FINISHED`].
fn finishing(model: Model, all: NodeSet) -> Model {
    let has_no_proposal = |snapshot: &State<'_>| {
        let mut running = snapshot.running();
        running.all(|(_, state)| !has_open_proposal(&state.durable))
    };
    model.recovers_with(FINISHED, FAIR_SUFFIX_MAX, has_no_proposal, |suffix| {
        let suffix = suffix.without_history().without_calls();
        suffix.without_messages().despite(1, all)
    })
}
