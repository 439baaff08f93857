//! The history variable of atomic commit, and the properties that it judges. They are about votes,
//! decisions and the order of commits at each node, which no reply shows.

use quorate_protocols::commit::two_phase_commit::{
    Call, Event, Outcome, Transaction, Vote, Writes,
};

use crate::common::prelude::*;

pub(crate) const AC1: Property = Property {
    name: "AC1 agreement",
    meaning: "No two nodes decide differently.",
};
pub(crate) const AC2: Property = Property {
    name: "AC2 unanimity",
    meaning: "A commit is decided only if every participant voted yes.",
};
pub(crate) const AC3: Property = Property {
    name: "AC3 no abort without a cause",
    meaning: "An abort is decided only after a vote of no, a timeout or a crash of the \
        transaction's coordinator.",
};
pub(crate) const AC4: Property = Property {
    name: "AC4 decisions are stable",
    meaning: "A node that has decided neither changes its decision nor votes again.",
};
pub(crate) const ONE_ORDER: Property = Property {
    name: "one order",
    meaning: "Two transactions that conflict at two nodes take effect in the same order at both.",
};
pub(super) const VETO: Property = Property {
    name: "a veto makes a participant vote no",
    meaning: "No participant votes yes on a key while its application's veto holds.",
};
pub(super) const READS: Property = Property {
    name: "a read sees what has committed",
    meaning: "A read at a participant finds a value exactly if some node has decided to commit \
        one.",
};

/// The fate of a transaction whose coordinator crashes after it has begun the transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Orphans {
    /// The crash is cause enough for an abort.
    MayAbort,
    /// An abort still needs a no vote or a timeout.
    Survive,
}

/// The votes and decisions of one transaction.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Record {
    branches: Map<NodeId, Writes>,
    yes: NodeSet,
    no: NodeSet,
    committed: NodeSet,
    aborted: NodeSet,
    timed_out: bool,
    /// True if the coordinator has crashed since it began the transaction.
    is_orphaned: bool,
}

impl Record {
    fn new(branches: Map<NodeId, Writes>) -> Self {
        Self {
            branches,
            yes: NodeSet::EMPTY,
            no: NodeSet::EMPTY,
            committed: NodeSet::EMPTY,
            aborted: NodeSet::EMPTY,
            timed_out: false,
            is_orphaned: false,
        }
    }

    fn participants(&self) -> NodeSet {
        self.branches.keys().copied().collect()
    }

    /// The participants that have voted yes, and have not decided.
    fn in_doubt(&self) -> NodeSet {
        self.yes.difference(self.committed.union(self.aborted))
    }

    /// Records a decision, and returns the nodes that have decided the opposite.
    fn decide(&mut self, node: NodeId, outcome: Outcome) -> NodeSet {
        let (same, opposite) = match outcome {
            Outcome::Commit => (&mut self.committed, self.aborted),
            Outcome::Abort => (&mut self.aborted, self.committed),
        };
        same.insert(node);
        opposite
    }

    /// The value that the transaction writes under this key of this node, if it writes any.
    fn value(&self, node: NodeId, key: &String) -> Option<&String> {
        self.branches.get(&node)?.get(key)
    }

    /// True if both transactions write a common key at this node.
    fn conflicts(&self, other: &Self, node: NodeId) -> bool {
        let ours = self.branches.get(&node);
        let theirs = other.branches.get(&node);
        let (Some(ours), Some(theirs)) = (ours, theirs) else {
            return false;
        };
        ours.keys().any(|key| theirs.contains_key(key))
    }
}

/// The history of a run of any atomic commit protocol.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct History {
    /// The client requests that have not become a transaction yet.
    calls: Map<u64, Map<NodeId, Writes>>,
    records: Map<Transaction, Record>,
    /// The transactions whose id a restarted coordinator has given to a later one. The correct code
    /// has none.
    replaced: Vec<(Transaction, Record)>,
    /// For each pair `(first, second)` of conflicting transactions, the nodes at which `first`
    /// committed before `second`.
    order: Map<(Transaction, Transaction), NodeSet>,
    /// The request of an application that is being answered. A node answers in the step of the
    /// request.
    local_call: Option<Call>,
    /// The vetoes that a node has acknowledged to its application, as node and key. A veto obliges
    /// the node to vote no on that key.
    vetoes: BTreeSet<(NodeId, String)>,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.records.is_empty() {
            write!(f, "no transaction has begun")?;
        }
        for (place, (transaction, record)) in self.records.iter().enumerate() {
            let separator = if place == 0 { "" } else { "; " };
            write!(f, "{separator}{transaction:?} of {}", record.participants())?;
            let sets = [
                ("yes", record.yes),
                ("no", record.no),
                ("committed", record.committed),
                ("aborted", record.aborted),
            ];
            for (word, nodes) in sets.iter().filter(|(_, nodes)| !nodes.is_empty()) {
                write!(f, ", {word} {nodes}")?;
            }
            if record.timed_out {
                write!(f, ", timed out")?;
            }
        }
        for ((first, second), nodes) in &self.order {
            write!(f, "; {first:?} before {second:?} at {nodes}")?;
        }
        let vetoing: NodeSet = self.vetoes.iter().map(|(node, _)| *node).collect();
        if !vetoing.is_empty() {
            write!(f, "; a veto at {vetoing}")?;
        }
        write!(f, "{}", self.violations)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        match call {
            Call::Begin { call_id, branches } => {
                self.calls.insert(*call_id, branches.clone());
            }
            Call::Veto { .. } | Call::Allow { .. } | Call::Get { .. } => {
                self.local_call = Some(call.clone());
            }
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Begun {
                call_id,
                transaction,
            } => {
                let branches = self.calls.remove(call_id).unwrap_or_default();
                if let Some(earlier) = self.records.insert(*transaction, Record::new(branches)) {
                    self.replaced.push((*transaction, earlier));
                }
            }
            Event::Refused { call_id, .. } => {
                self.calls.remove(call_id);
                self.local_call = None;
            }
            Event::Value { call_id, value } => self.on_value(node, *call_id, value.as_ref()),
            Event::Voted { transaction, vote } => self.on_vote(node, *transaction, *vote),
            Event::TimedOut { transaction } => {
                if let Some(record) = self.records.get_mut(transaction) {
                    record.timed_out = true;
                }
            }
            Event::Decided {
                transaction,
                outcome,
            } => {
                if *outcome == Outcome::Commit {
                    self.on_commit(node, *transaction);
                }
                self.on_decision(node, *transaction, *outcome);
            }
            Event::Done {
                transaction,
                outcome,
                ..
            } => self.on_decision(node, *transaction, *outcome),
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        let own = self.records.keys().filter(|id| id.coordinator == node);
        for id in own.copied().collect::<Vec<_>>() {
            if let Some(record) = self.records.get_mut(&id) {
                record.is_orphaned = true;
            }
        }
    }
}

impl History {
    fn on_value(&mut self, node: NodeId, call_id: CallId, value: Option<&String>) {
        match self.local_call.take() {
            Some(Call::Veto { key, .. }) => drop(self.vetoes.insert((node, key))),
            Some(Call::Allow { key, .. }) => drop(self.vetoes.remove(&(node, key))),
            Some(Call::Get { key, .. }) => {
                let committed = self.committed_value(node, &key);
                let is_committed = require!(
                    value == committed,
                    "{node} reads {value:?} under {key:?}, but the committed value is \
                     {committed:?}."
                );
                self.violations.check(READS, is_committed);
            }
            Some(Call::Begin { .. }) | None => {
                let stray =
                    format!("{node} returns {value:?} to call {call_id}, which is no read.");
                self.violations.check(READS, Err(stray.into()));
            }
        }
    }

    fn on_vote(&mut self, node: NodeId, transaction: Transaction, vote: Vote) {
        let Some(record) = self.records.get_mut(&transaction) else {
            return;
        };
        for (_, key) in self.vetoes.iter().filter(|(at, _)| *at == node) {
            let is_obeyed = require!(
                vote == Vote::No || record.value(node, key).is_none(),
                "{node} votes yes on {transaction:?}, which writes {key:?} in spite of a veto."
            );
            self.violations.check(VETO, is_obeyed);
        }
        let is_undecided = require!(
            !record.committed.union(record.aborted).contains(node),
            "{node} votes {vote:?} on {transaction:?} after it has decided that transaction."
        );
        self.violations.check(AC4, is_undecided);
        match vote {
            Vote::Yes => record.yes.insert(node),
            Vote::No => record.no.insert(node),
        };
    }

    /// The value of a node's key after all transactions that any node has committed. One that has
    /// yet to commit at this node comes last, since it still holds the lock.
    fn committed_value(&self, node: NodeId, key: &String) -> Option<&String> {
        let records = self.records.iter();
        let writers = records.filter(|(_, record)| {
            !record.committed.is_empty() && record.value(node, key).is_some()
        });
        let rank = |(id, record): &(&Transaction, &Record)| {
            let pairs = self.order.iter();
            let earlier = pairs.filter(|((first, second), nodes)| {
                let first = self.records.get(first);
                second == *id
                    && nodes.contains(node)
                    && first.is_some_and(|writer| writer.value(node, key).is_some())
            });
            (!record.committed.contains(node), earlier.count())
        };
        let (_, last) = writers.max_by_key(rank)?;
        last.value(node, key)
    }

    fn on_decision(&mut self, node: NodeId, transaction: Transaction, outcome: Outcome) {
        // A participant applies the outcome to the writes that it has prepared under this id.
        for (id, earlier) in &mut self.replaced {
            if *id == transaction && earlier.in_doubt().contains(node) {
                earlier.decide(node, outcome);
            }
        }
        let Some(record) = self.records.get_mut(&transaction) else {
            return;
        };
        let opposite = record.decide(node, outcome);
        let is_stable = require!(
            !opposite.contains(node),
            "{node} decides {outcome:?} for {transaction:?} after it has decided the opposite."
        );
        self.violations.check(AC4, is_stable);
    }

    /// Records that, at this node, the transaction commits after all conflicting transactions that
    /// have already committed there.
    fn on_commit(&mut self, node: NodeId, transaction: Transaction) {
        let Some(record) = self.records.get(&transaction) else {
            return;
        };
        let earlier: Vec<Transaction> = self
            .records
            .iter()
            .filter(|(id, other)| {
                **id != transaction
                    && other.committed.contains(node)
                    && record.conflicts(other, node)
            })
            .map(|(id, _)| *id)
            .collect();
        for id in earlier {
            let pair = (id, transaction);
            self.order
                .entry_or_insert_with(pair, NodeSet::default)
                .insert(node);
        }
    }

    /// All transactions that have ever begun.
    fn begun(&self) -> impl Iterator<Item = (&Transaction, &Record)> {
        let replaced = self.replaced.iter().map(|(id, record)| (id, record));
        self.records.iter().chain(replaced)
    }

    pub(super) fn require_agreement(&self) -> Result<(), Evidence> {
        self.begun().try_for_each(|(id, record)| {
            let Record {
                committed, aborted, ..
            } = record;
            require!(
                committed.is_empty() || aborted.is_empty(),
                "The transaction {id:?} is committed at {committed}, and aborted at {aborted}."
            )
        })
    }

    pub(super) fn require_unanimity(&self) -> Result<(), Evidence> {
        self.begun().try_for_each(|(id, record)| {
            require!(
                record.committed.is_empty() || record.participants().is_subset(record.yes),
                "The transaction {id:?} is committed at {}, without a yes vote from {}.",
                record.committed,
                record.participants().difference(record.yes)
            )
        })
    }

    /// A no vote or a timeout must precede every abort, or else a crash that `orphans` excuses.
    pub(crate) fn require_causes_of_aborts(&self, orphans: Orphans) -> Result<(), Evidence> {
        self.records.iter().try_for_each(|(id, record)| {
            let is_excused = record.is_orphaned && orphans == Orphans::MayAbort;
            require!(
                record.aborted.is_empty()
                    || record.timed_out
                    || !record.no.is_empty()
                    || is_excused,
                "The transaction {id:?} is aborted at {}, although nobody has voted no on it, and \
                 it has not timed out.",
                record.aborted
            )
        })
    }

    /// A yes vote locks its keys until the node decides, even if the node forgets the vote.
    pub(super) fn require_exclusive_votes(&self) -> Result<(), Evidence> {
        let open = || {
            let records = self.records.iter();
            records.filter(|(_, record)| !record.in_doubt().is_empty())
        };
        for (first, one) in open() {
            for (second, other) in open().filter(|(second, _)| first < *second) {
                for node in one.in_doubt().intersection(other.in_doubt()) {
                    require!(
                        !one.conflicts(other, node),
                        "{node} has voted yes on {first:?} and on {second:?}, which write the same \
                         key, and has decided neither."
                    )?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn require_one_order(&self) -> Result<(), Evidence> {
        self.order.iter().try_for_each(|((first, second), nodes)| {
            let others = self
                .order
                .get(&(*second, *first))
                .copied()
                .unwrap_or_default();
            require!(
                others.is_empty(),
                "The transaction {first:?} commits before {second:?} at {nodes}, but after it at \
                 {others}."
            )
        })
    }

    /// True if some transaction has committed at all of its participants.
    pub(super) fn has_commit(&self) -> bool {
        !self.all(|record| !record.participants().is_subset(record.committed))
    }

    /// True if some transaction aborts although all participants voted yes.
    pub(super) fn has_needless_abort(&self) -> bool {
        !self.all(|record| record.participants() != record.yes || record.aborted.is_empty())
    }

    pub(crate) fn has_no_vote(&self) -> bool {
        !self.all(|record| record.no.is_empty())
    }

    /// True if two conflicting transactions have committed.
    pub(super) fn has_conflicting_commits(&self) -> bool {
        !self.order.is_empty()
    }

    /// All yes votes.
    pub(crate) fn yes_votes(&self) -> impl Iterator<Item = (Transaction, NodeId)> {
        let records = self.records.iter();
        records.flat_map(|(id, record)| record.yes.iter().map(|node| (*id, node)))
    }

    fn all(&self, is: impl Fn(&Record) -> bool) -> bool {
        self.records.values().all(is)
    }
}
