//! The participant's state: votes, decisions, locks and values. Two-phase commit and Paxos Commit
//! share it, because they differ only in how a transaction is decided. A *branch* is the part of a
//! transaction at one participant.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use quorate_machine::{CallId, Map, NodeId, NodeSet};

use super::{Event, Refusal};

/// The maximum total size of the keys and values in one branch, in bytes. The limit lets the
/// prepare request fit in one datagram.
pub const BRANCH_BYTES_MAX: usize = 896;
/// The maximum number of keys that one branch writes. The limit lets the prepare request fit in one
/// datagram.
pub const BRANCH_KEYS_MAX: usize = 16;

/// A branch: the new values, by key, that a transaction writes at one participant.
pub type Writes = Map<String, String>;

/// The unique id of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transaction {
    /// The node where the transaction began.
    pub coordinator: NodeId,
    /// The number of times the coordinator had booted when the transaction began.
    pub incarnation: u64,
    /// The transaction's sequence number within that incarnation, from 0.
    pub number: u64,
}

/// Prints a compact form without spaces, which keeps traces readable.
impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            coordinator,
            incarnation,
            number,
        } = self;
        write!(f, "{coordinator}:{incarnation}#{number}")
    }
}

/// A participant's vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Vote {
    /// The participant promises that it can commit, even after a crash, and will not abort on its
    /// own.
    Yes,
    /// The participant cannot commit, and has aborted.
    No,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// Every write takes effect.
    Commit,
    /// No write takes effect.
    Abort,
}

/// A participant's state of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Branch {
    /// The participant voted yes and does not know the outcome. The keys of the branch are locked.
    Prepared {
        /// All participants of the transaction, whom this one can ask for the outcome.
        participants: NodeSet,
        /// The writes that wait for a commit.
        writes: Writes,
    },
    /// The transaction committed, and its writes have been applied.
    Committed,
    /// The transaction aborted, possibly before its prepare request arrived.
    Aborted,
}

quorate_machine::state! {
    /// A participant's durable state.
    ///
    /// There is no separate lock table. A key is locked if a prepared branch writes it, so a lock
    /// is exactly as durable as the vote that needs it.
    #[derive(Default)]
    pub struct Branches {
        /// The branches, by transaction.
        pub known: Map<Transaction, Branch>,
        /// The values that committed transactions wrote, by key.
        pub values: Map<String, String>,
        /// The keys on which the application has put a [veto](super::Call::Veto).
        pub vetoed: Map<String, ()>,
        /// An index of the prepared branches in `known`. Without it, each vote would search all
        /// past transactions for locks.
        pub undecided: Map<Transaction, ()>,
    }
}

impl Branches {
    /// The transaction's outcome, if this participant knows it.
    pub fn outcome(&self, transaction: Transaction) -> Option<Outcome> {
        match self.known.get(&transaction)? {
            Branch::Prepared { .. } => None,
            Branch::Committed => Some(Outcome::Commit),
            Branch::Aborted => Some(Outcome::Abort),
        }
    }

    /// Returns the transaction's participants if the transaction is in doubt here, and otherwise
    /// `None`.
    pub fn prepared(&self, transaction: Transaction) -> Option<NodeSet> {
        match self.known.get(&transaction)? {
            Branch::Prepared { participants, .. } => Some(*participants),
            Branch::Committed | Branch::Aborted => None,
        }
    }

    /// The transactions in doubt: those for which this participant voted yes and knows no outcome.
    pub fn in_doubt(&self) -> impl Iterator<Item = Transaction> {
        let prepared = |branch: &Branch| matches!(branch, Branch::Prepared { .. });
        self.known
            .iter()
            .filter_map(move |(name, branch)| prepared(branch).then_some(*name))
    }

    /// Votes on a transaction. Returns the vote, and true if it was cast now and not earlier.
    ///
    /// The vote is no if another transaction in doubt has locked one of the keys, or the
    /// application has vetoed one. No transaction waits for a lock, so there can be no deadlock. A
    /// repeated request changes nothing: it gets a no if the branch has aborted, and otherwise a
    /// yes.
    pub fn vote(
        &mut self,
        transaction: Transaction,
        participants: NodeSet,
        writes: &Writes,
    ) -> (Vote, bool) {
        match self.known.get(&transaction) {
            Some(Branch::Prepared { .. } | Branch::Committed) => (Vote::Yes, false),
            Some(Branch::Aborted) => (Vote::No, false),
            None if writes
                .keys()
                .any(|key| self.is_locked(key) || self.vetoed.contains_key(key)) =>
            {
                self.record(transaction, Branch::Aborted);
                (Vote::No, true)
            }
            None => {
                let writes = writes.clone();
                let prepared = Branch::Prepared {
                    participants,
                    writes,
                };
                self.record(transaction, prepared);
                (Vote::Yes, true)
            }
        }
    }

    /// Records an outcome and, for a commit, applies the writes. Returns false, and changes
    /// nothing, if the branch is already decided or if a commit arrives for a branch that never
    /// prepared.
    pub fn decide(&mut self, transaction: Transaction, outcome: Outcome) -> bool {
        let writes = match (self.known.get(&transaction), outcome) {
            // A commit without a vote of this participant is not possible among correct nodes.
            (Some(Branch::Committed | Branch::Aborted), _) | (None, Outcome::Commit) => {
                return false;
            }
            (None | Some(Branch::Prepared { .. }), Outcome::Abort) => {
                // Record the abort even without a vote, so that a delayed prepare request gets a
                // no.
                self.record(transaction, Branch::Aborted);
                return true;
            }
            (Some(Branch::Prepared { writes, .. }), Outcome::Commit) => writes.clone(),
        };
        self.record(transaction, Branch::Committed);
        for (key, value) in &writes {
            self.values.insert(key.clone(), value.clone());
        }
        true
    }

    /// Sets the state of a branch, and keeps the index up to date.
    fn record(&mut self, transaction: Transaction, branch: Branch) {
        match branch {
            Branch::Prepared { .. } => self.undecided.insert(transaction, ()),
            Branch::Committed | Branch::Aborted => self.undecided.remove(&transaction),
        };
        self.known.insert(transaction, branch);
    }

    /// Answers with the committed value of a key, unless the key is locked.
    pub(crate) fn on_get(&self, call_id: CallId, key: &str) -> Event {
        if self.is_locked(key) {
            let refusal = Refusal::Locked;
            return Event::Refused { call_id, refusal };
        }
        self.answer_with_value(call_id, key)
    }

    /// Vetoes a key unless it is locked, and answers like [`Self::on_get`].
    pub(crate) fn on_veto(&mut self, call_id: CallId, key: &str) -> Event {
        if !self.is_locked(key) {
            self.vetoed.insert(key.into(), ());
        }
        self.on_get(call_id, key)
    }

    /// Lifts the veto of a key, and answers with its committed value.
    pub(crate) fn on_allow(&mut self, call_id: CallId, key: &str) -> Event {
        self.vetoed.remove(&key.into());
        self.answer_with_value(call_id, key)
    }

    fn answer_with_value(&self, call_id: CallId, key: &str) -> Event {
        let value = self.values.get(key).cloned();
        Event::Value { call_id, value }
    }

    /// True if a transaction in doubt has locked the key.
    pub(crate) fn is_locked(&self, key: &str) -> bool {
        self.undecided.keys().any(|transaction| {
            let branch = self.known.get(transaction);
            matches!(branch, Some(Branch::Prepared { writes, .. }) if writes.contains_key(key))
        })
    }

    /// True if the index lists exactly the transactions in doubt, and their locks are exclusive.
    pub(crate) fn is_sound(&self) -> bool {
        self.in_doubt().eq(self.undecided.keys().copied()) && self.locks_are_exclusive()
    }

    /// True if no key is locked by two transactions at once.
    pub fn locks_are_exclusive(&self) -> bool {
        let mut locks: Vec<&str> = self.locks().collect();
        locks.sort_unstable();
        locks.windows(2).all(|pair| pair[0] != pair[1])
    }

    /// The locked keys, each once for every transaction that locks it.
    fn locks(&self) -> impl Iterator<Item = &str> {
        let held = self.known.values().filter_map(|branch| match branch {
            Branch::Prepared { writes, .. } => Some(writes.keys()),
            Branch::Committed | Branch::Aborted => None,
        });
        held.flatten().map(String::as_str)
    }
}

/// True if the branch fits one datagram.
pub(crate) fn fits(writes: &Writes) -> bool {
    let bytes = |(key, value): (&String, &String)| key.len().saturating_add(value.len());
    writes.len() <= BRANCH_KEYS_MAX && writes.iter().map(bytes).sum::<usize>() <= BRANCH_BYTES_MAX
}
