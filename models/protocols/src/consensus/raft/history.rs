//! The history variables of Raft: what the checker remembers of a run, computed from the events
//! that nodes emit. They are needed because Figure 3 of the paper states properties of a whole run,
//! not of one state. The shared history of calls does not suffice: it has neither the leaders of
//! terms nor the committed entries, and takes a retry for a second operation.

use std::fmt;

use quorate_checker::ghost::Ghost;
use quorate_checker::histories::OperationId;
use quorate_checker::property::{Property, Violations};
use quorate_checker::require;
use quorate_checker::symmetry::Permutation;
use quorate_machine::{CallId, Machine, NodeId};
use quorate_papers_models::raft_paper::properties::{ELECTION_SAFETY, STATE_MACHINE_SAFETY};
use quorate_protocols::consensus::raft::{
    Call, Command, Entry, Event, Index, Membership, Operation, Outcome, Position, Store, Term,
};

use crate::common::kv;

pub(super) const OWN_TERM: Property = Property {
    name: "only entries of its own term are counted",
    meaning: "A leader decides to commit only by counting the copies of an entry of its own \
        term.",
};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TermLeader {
    pub(super) term: Term,
    pub(super) node: NodeId,
    /// The last entry of the leader's log when it was elected.
    pub(super) last: Position,
    /// The last index of the leader's log, including the entries that it has proposed.
    pub(super) end: Index,
}

/// The history of a cluster.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The leaders so far, ordered by term.
    pub(super) leaders: Vec<TermLeader>,
    /// The committed entries, starting at index 1. Each entry is paired with the lowest term in
    /// which a node knew it to be committed.
    pub(super) committed: Vec<(Entry, Term)>,
    pub(super) violated: Violations,
    /// True once a node has installed a snapshot.
    pub(super) has_installed: bool,
    /// True once a leader has transferred its leadership and stepped down.
    pub(super) has_transferred: bool,
}

impl History {
    /// The store that results from applying the entries up to `commit`. The store keeps the
    /// sessions of at least `clients_max` clients. Returns `None` if any entry up to `commit` is
    /// not committed.
    pub(super) fn store(&self, commit: Index, clients_max: u32) -> Option<Store> {
        let entries = usize::try_from(commit.0).ok()?;
        let mut store = Store::default();
        for (index, (entry, _)) in (1..).map(Index).zip(self.committed.get(..entries)?) {
            store.apply(index, entry, clients_max);
        }
        Some(store)
    }

    /// The position of each committed entry, with the lowest term in which it was known as such.
    pub(super) fn commits(&self) -> impl Iterator<Item = (Position, Term)> {
        let entries = (1..).map(Index).zip(&self.committed);
        entries
            .map(|(index, (Entry { term, .. }, since))| (Position { term: *term, index }, *since))
    }

    /// The committed memberships.
    pub(super) fn memberships(&self) -> impl Iterator<Item = Membership> {
        let commands = self.committed.iter().map(|(entry, _)| &entry.command);
        commands.filter_map(|command| match command {
            Command::Members(membership) => Some(*membership),
            Command::NoOp | Command::Apply { .. } => None,
        })
    }

    fn commit(&mut self, node: NodeId, term: Term, index: Index, entry: &Entry) {
        let place = usize::try_from(index.0).unwrap_or(usize::MAX) - 1;
        match self.committed.get_mut(place) {
            Some((known, since)) => {
                *since = term.min(*since);
                let is_same = require!(
                    known == entry,
                    "{node} applies {entry:?} at index {index:?}, where {known:?} was applied \
                     before."
                );
                self.violated.check(STATE_MACHINE_SAFETY, is_same);
            }
            None => self.committed.push((entry.clone(), term)),
        }
    }

    /// True if an entry of another term was committed in place of one that a leader had proposed.
    pub(super) fn has_overwritten(&self) -> bool {
        self.leaders.iter().any(|leader| {
            let mut committed = (1..).map(Index).zip(&self.committed);
            committed.any(|(index, (entry, _))| {
                leader.last.index < index && index <= leader.end && entry.term != leader.term
            })
        })
    }

    /// True if an entry was committed in a later term than its own.
    pub(super) fn has_committed_indirectly(&self) -> bool {
        let mut committed = self.committed.iter();
        committed.any(|(entry, since)| entry.term < *since)
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for leader in &self.leaders {
            write!(f, "{} led {:?}; ", leader.node, leader.term)?;
        }
        write!(f, "committed:")?;
        for (entry, _) in &self.committed {
            write!(f, " {entry:?}")?;
        }
        if self.has_installed {
            write!(f, "; a snapshot was installed")?;
        }
        if self.has_transferred {
            write!(f, "; a leadership was transferred")?;
        }
        write!(f, "{}", self.violated)
    }
}

impl AsRef<Self> for History {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    /// Returns `None`, so that clients make their next request without waiting for a reply. The
    /// model then has fewer states.
    fn call_id(_: &Call) -> Option<CallId> {
        None
    }

    fn finished(_: &Event) -> Option<CallId> {
        None
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Elected { term, last } => {
                for earlier in &self.leaders {
                    let is_first = require!(
                        earlier.term != *term,
                        "{node} is elected for {term:?}, for which {} was elected before.",
                        earlier.node
                    );
                    self.violated.check(ELECTION_SAFETY, is_first);
                }
                self.leaders.push(TermLeader {
                    term: *term,
                    node,
                    last: *last,
                    end: last.index,
                });
                self.leaders.sort_unstable();
            }
            Event::Proposed { position } => {
                let mut leaders = self.leaders.iter_mut();
                let own = leaders.find(|one| (one.term, one.node) == (position.term, node));
                if let Some(leader) = own {
                    leader.end = leader.end.next();
                }
            }
            Event::Decided { term, position } => {
                let is_own = require!(
                    position.term == *term,
                    "{node} leads {term:?}, and commits {position:?} by counting its copies."
                );
                self.violated.check(OWN_TERM, is_own);
            }
            Event::Committed { term, index, entry } => self.commit(node, *term, *index, entry),
            Event::Installed { .. } => self.has_installed = true,
            Event::Transferred { outcome, .. } => {
                self.has_transferred |= *outcome == Outcome::Yielded;
            }
            Event::Leased { .. }
            | Event::LeaseEnded { .. }
            | Event::Replied { .. }
            | Event::ReadIndex { .. }
            | Event::Abandoned { .. }
            | Event::Refused { .. } => {}
        }
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        let mut permuted = self.clone();
        for leader in &mut permuted.leaders {
            leader.node = permutation.node(leader.node);
        }
        permuted.leaders.sort_unstable();
        permuted
    }
}

/// The history of a cluster and of its clients, which wait for replies.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct ClientHistory {
    pub(super) cluster: History,
    pub(super) calls: kv::ClientHistory,
}

impl fmt::Debug for ClientHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}; {:?}", self.cluster, self.calls)
    }
}

impl AsRef<History> for ClientHistory {
    fn as_ref(&self) -> &History {
        &self.cluster
    }
}

/// The client id of the operator, whose requests change the members and transfer the leadership.
pub(super) const OPERATOR: u64 = 7;

const CALLS_MAX: u64 = 16;
const ATTEMPTS_MAX: u64 = 8;

/// The call id of one attempt at a client's `number`th command.
pub(super) fn call_id(client: u64, number: u64, attempt: u64) -> CallId {
    (client * CALLS_MAX + number) * ATTEMPTS_MAX + attempt
}

/// The operation that a client request belongs to. All attempts of a command share one operation.
pub(super) fn operation_id(call_id: CallId) -> OperationId {
    OperationId(u32::try_from(call_id / ATTEMPTS_MAX).unwrap_or(u32::MAX))
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for ClientHistory {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        let (call_id, operation) = match call {
            Call::Command {
                call_id, operation, ..
            } => (call_id, operation.clone()),
            Call::Read { call_id, key } => (call_id, Operation::Get { key: key.clone() }),
            // These client requests neither read nor write the store.
            Call::Members { .. } | Call::Transfer { .. } | Call::ReadIndex { .. } => return,
        };
        self.calls.asked(operation_id(*call_id), operation);
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        Ghost::<M>::on_event(&mut self.cluster, node, event);
        if let Event::Replied { call_id, reply } = event
            && call_id / ATTEMPTS_MAX / CALLS_MAX != OPERATOR
        {
            self.calls.replied(operation_id(*call_id), reply);
        }
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        Self {
            cluster: Ghost::<M>::permuted(&self.cluster, permutation),
            calls: self.calls.clone(),
        }
    }
}
