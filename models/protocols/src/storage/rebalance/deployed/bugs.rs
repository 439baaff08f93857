//! Seeded bugs of a cluster with the settings of `quorate serve`.
//!
//! A *stamp* is a timestamp. A *collection* is one round of garbage collection of tombstones.

use quorate_protocols::storage::database::{self, Cell, Fence, Level, Promises, Stamp, Task};
use quorate_protocols::storage::rebalance::{Call, Message, Rebalance, Timer};

use super::deployment::stamp;
use super::properties::has_open_proposal;
use super::regressions::{Described, fence_ignoring, retain_proposals};
use crate::common::prelude::*;

/// A stamp that is later than any collection in a model.
const LATER: Stamp = stamp(900);

/// A seeded bug. [`Described::description`] describes each bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    DroppedUnfenced,
    CollectedChangeRepeated,
    NoDescent,
    FirstChunkOnly,
    SentOnRetry,
    CollectedInSilence,
    OrphanLeft,
    OnlyOwnOrphans,
    PromisesKept,
    OpenProposalCollected,
    OldEntriesStored,
    TurnNeverEnds,
    RejectedCommitCounted,
    CollectedValueRead,
    LateAnswerIgnored,
    SilenceIgnored,
    WritesWaitForAll,
    FirstReplicaCollects,
    FirstMemberAnswersPolls,
}

impl Described for Bug {
    fn description(self) -> &'static str {
        match self {
            Self::DroppedUnfenced => "a replica drops its tombstones without asking the others",
            Self::CollectedChangeRepeated => {
                "a change whose effect was deleted and collected counts as not proposed"
            }
            Self::NoDescent => "a comparison ends where a tree branches",
            Self::FirstChunkOnly => "a stream ends with its first chunk",
            Self::SentOnRetry => "requests are first sent when their timer fires",
            Self::CollectedInSilence => "a collector does not tell the others to remove tombstones",
            Self::OrphanLeft => "no replica finishes a proposal whose coordinator has died",
            Self::OnlyOwnOrphans => "a replica finishes only the proposals that it made itself",
            Self::PromisesKept => "a collection leaves the promises that its fence has passed",
            Self::OpenProposalCollected => "a collection frees a key that has an open proposal",
            Self::OldEntriesStored => {
                "anti-entropy stores a cell that was sent before a collection"
            }
            Self::TurnNeverEnds => "a replica waits for a dead coordinator's ballot for ever",
            Self::RejectedCommitCounted => "a replica counts as having what its collection rejects",
            Self::CollectedValueRead => "a read keeps a value whose tombstone was collected",
            Self::LateAnswerIgnored => "an acknowledgement after the call's end frees no hint",
            Self::SilenceIgnored => "a change is proposed whichever nodes are unreachable",
            Self::WritesWaitForAll => "a write at QUORUM waits for all replicas",
            Self::FirstReplicaCollects => "only the first node begins collections",
            Self::FirstMemberAnswersPolls => "only the first member tells others of missed steps",
        }
    }
}

impl Bug {
    /// True if a node with this bug does nothing with the input.
    fn ignores(self, me: NodeId, state: &State<Rebalance>, input: &Input<Rebalance>) -> bool {
        let is_first = me == NodeId(0);
        match input {
            Input::Timer(Timer::Database(database::Timer::Finish)) => self == Self::OrphanLeft,
            Input::Timer(Timer::Database(database::Timer::Turn(_))) => self == Self::TurnNeverEnds,
            Input::Timer(Timer::Database(database::Timer::Collect)) => {
                self == Self::FirstReplicaCollects && !is_first
            }
            Input::Message {
                message: Message::Poll { .. },
                ..
            } => self == Self::FirstMemberAnswersPolls && !is_first,
            Input::Message {
                message:
                    Message::Database {
                        message: database::Message::Written { operation },
                        ..
                    },
                ..
            } => {
                let pending = &state.volatile.database.pending;
                self == Self::LateAnswerIgnored && !pending.contains_key(&operation.number)
            }
            Input::Message {
                message:
                    Message::Database {
                        message: database::Message::Swept { .. },
                        ..
                    },
                ..
            } => {
                self == Self::CollectedInSilence
                    || (self == Self::OpenProposalCollected && has_open_proposal(&state.durable))
            }
            Input::Call(_) | Input::Message { .. } | Input::Timer(_) => false,
        }
    }

    fn modify_message(self, message: &mut Message) {
        match (self, message) {
            (Self::FirstChunkOnly, Message::Chunk { next, .. }) => *next = None,
            (Self::CollectedValueRead, Message::Database { message, .. }) => {
                // The result seems to have outlasted any collection, unless it is empty.
                if let database::Message::Data {
                    cell: Cell::Last(_),
                    fence,
                    ..
                } = message
                {
                    *fence = Some(Fence {
                        upto: LATER,
                        swept: None,
                    });
                }
            }
            (Self::OldEntriesStored, Message::Database { message, .. }) => {
                if let database::Message::Entries { as_of, .. } = message {
                    as_of.insert(NodeSet::first(3), LATER);
                }
            }
            (Self::NoDescent, Message::Database { message, .. }) => {
                if let database::Message::Children { digests, .. } = message {
                    digests.clear();
                }
            }
            _ => {}
        }
    }
}

/// Makes each transaction forget that it has proposed its change, if the node has collected
/// tombstones up to that proposal's stamp or beyond.
fn forget_collected_proposals(state: &mut State<Rebalance>) {
    let fences = state.durable.database.fences.values();
    let swept = fences.filter_map(|fence| fence.swept).max();
    retain_proposals(state, |own, _| Some(own) > swept);
}

/// Turns the rejection of a transaction's commit into its acknowledgement.
fn count_rejected_commit(state: &State<Rebalance>, message: &mut Message) {
    if let Message::Database { message, .. } = message
        && let database::Message::TooOld { operation, .. } = *message
        && let Some(pending) = state.volatile.database.pending.get(&operation.number)
        && let Task::Transact(transaction) = &pending.task
    {
        let ballot = transaction.ballot;
        *message = database::Message::Committed { operation, ballot };
    }
}

impl Mutation<Rebalance> for Bug {
    fn modify_input(
        &self,
        correct: &Rebalance,
        state: &mut State<Rebalance>,
        mut input: Input<Rebalance>,
        out: &mut Outbox<Rebalance>,
    ) -> Option<Input<Rebalance>> {
        let me = correct.database.me;
        if self.ignores(me, state, &input) {
            return None;
        }
        let table = &mut state.durable.database.table;
        match (self, &mut input) {
            (Self::PromisesKept, _) => {
                let mut machine = correct.clone();
                machine.database.promises = Promises::Kept;
                quorate_machine::handle(&machine, state, input, out);
                state.volatile.database.leftovers = rebuilt(correct, state).leftovers;
                return None;
            }
            (Self::OnlyOwnOrphans, _) => {
                let undecided = &mut state.volatile.database.undecided;
                undecided.retain(|_, ballot| ballot.writer == me);
            }
            (Self::OpenProposalCollected, _) => {
                return fence_ignoring(correct, state, input, out, |promise, upto| {
                    promise.promised < upto
                });
            }
            (Self::SilenceIgnored, _) => state.volatile.missed_polls = Map::new(),
            (Self::WritesWaitForAll, Input::Call(Call::Database(call))) => {
                if let database::Call::Write { level, .. } = call {
                    *level = Level::All;
                }
            }
            (Self::CollectedChangeRepeated, _) => forget_collected_proposals(state),
            (Self::DroppedUnfenced, Input::Timer(Timer::Database(database::Timer::Collect))) => {
                table.cells.retain(|_, cell| !cell.is_tombstone());
                let indexes = rebuilt(correct, state);
                state.volatile.database.trees = indexes.trees;
                state.volatile.database.leftovers = indexes.leftovers;
            }
            (Self::RejectedCommitCounted, Input::Message { message, .. }) => {
                count_rejected_commit(state, message);
            }
            (_, Input::Message { message, .. }) => self.modify_message(message),
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Rebalance,
        before: &State<Rebalance>,
        state: &mut State<Rebalance>,
        mut outputs: Vec<Output<Rebalance>>,
    ) -> Vec<Output<Rebalance>> {
        let has_begun = before.volatile.database.next < state.volatile.database.next;
        if *self == Self::SentOnRetry && has_begun {
            outputs.retain(|output| !matches!(output, Output::Send { .. }));
        }
        outputs
    }
}

/// The volatile state of the database after a restart.
fn rebuilt(correct: &Rebalance, state: &State<Rebalance>) -> database::Volatile {
    let mut durable = state.durable.clone();
    correct.boot(&mut durable, &mut Outbox::default()).database
}
