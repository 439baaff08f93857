//! Seeded bugs of a deployed cluster.

use quorate_storage::database::{self, Level, Limits, Promises, Task};
use quorate_storage::rebalance::{Call, Message, Proposal, Rebalance, Timer};

use crate::prelude::*;

/// A seeded bug. [`Bug::description`] describes each bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    ConditionIgnored,
    DroppedUnfenced,
    CollectedChangeRepeated,
    SweepNotRepeated,
    NoDescent,
    FirstChunkOnly,
    SentOnRetry,
    TimersNotCancelled,
    NoBackpressure,
    HintsAllAtOnce,
    StrangerBelieved,
    OneToken,
    OrphanLeft,
    OnlyOwnOrphans,
    PromisesKept,
    DisplacedForgotten,
    DisplacedLeft,
    RejectedCommitCounted,
    CollectedValueRead,
    LateAnswerIgnored,
    SilenceIgnored,
    WritesWaitForAll,
    FirstReplicaCollects,
    FirstMemberAnswersPolls,
}

impl Bug {
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::ConditionIgnored => "a compare-and-set expects whatever its coordinator has",
            Self::DroppedUnfenced => "a replica drops its tombstones without asking the others",
            Self::CollectedChangeRepeated => {
                "a change whose effect was deleted and collected counts as not proposed"
            }
            Self::SweepNotRepeated => {
                "a replica that missed the end of a collection and begins a later one is not told"
            }
            Self::NoDescent => "a comparison ends where a tree branches",
            Self::FirstChunkOnly => "a stream ends with its first chunk",
            Self::SentOnRetry => "requests are first sent when their timer fires",
            Self::TimersNotCancelled => "timers outlive their calls and hints",
            Self::NoBackpressure => "batches are accepted however many hints wait",
            Self::HintsAllAtOnce => "a replica that was away gets all its hints at once",
            Self::StrangerBelieved => "any node may tell a replica to drop its tombstones",
            Self::OneToken => "a node joins with one token",
            Self::OrphanLeft => "no replica finishes a proposal whose coordinator has died",
            Self::OnlyOwnOrphans => "a replica finishes only the proposals that it made itself",
            Self::PromisesKept => "a collection leaves the promises that its fence has passed",
            Self::DisplacedForgotten => "a fence passes a version that a later proposal displaced",
            Self::DisplacedLeft => "a replica begins no ballot for a version that was displaced",
            Self::RejectedCommitCounted => "a replica counts as having what its collection rejects",
            Self::CollectedValueRead => "a read keeps a value whose tombstone was collected",
            Self::LateAnswerIgnored => "an acknowledgement after the call's end frees no hint",
            Self::SilenceIgnored => "a change is proposed whichever nodes are unreachable",
            Self::WritesWaitForAll => "a write at QUORUM waits for all replicas",
            Self::FirstReplicaCollects => "only the first node begins collections",
            Self::FirstMemberAnswersPolls => "only the first member tells others of missed steps",
        }
    }

    /// True if a node with this bug does nothing with the input.
    fn ignores(self, me: NodeId, state: &State<Rebalance>, input: &Input<Rebalance>) -> bool {
        let is_first = me == NodeId(0);
        match input {
            Input::Timer(Timer::Database(database::Timer::Finish)) => self == Self::OrphanLeft,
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
            Input::Call(_) | Input::Message { .. } | Input::Timer(_) => false,
        }
    }

    fn modify_message(self, from: &mut NodeId, message: &mut Message) {
        match (self, message) {
            (Self::FirstChunkOnly, Message::Chunk { next, .. }) => *next = None,
            (Self::CollectedValueRead, Message::Database { message, .. }) => {
                if let database::Message::Data { swept, .. } = message {
                    *swept = None;
                }
            }
            (Self::NoDescent, Message::Database { message, .. }) => {
                if let database::Message::Children { digests, .. } = message {
                    digests.clear();
                }
            }
            (Self::StrangerBelieved, Message::Database { message, .. }) => {
                if let database::Message::Swept { group, .. } = message {
                    *from = group.iter().next().unwrap_or(*from);
                }
            }
            _ => {}
        }
    }
}

/// Handles the input as the correct machine would, but with other limits.
fn handle_with(
    limits: Limits,
    correct: &Rebalance,
    state: &mut State<Rebalance>,
    input: Input<Rebalance>,
    out: &mut Outbox<Rebalance>,
) {
    let mut machine = correct.clone();
    machine.database.limits = limits;
    quorate_machine::handle(&machine, state, input, out);
}

/// Makes each transaction forget that it has proposed its change, if the node has collected
/// tombstones up to that proposal's stamp or beyond.
fn forget_collected_proposals(state: &mut State<Rebalance>) {
    let fences = state.durable.database.fences.values();
    let swept = fences.filter_map(|fence| fence.swept).max();
    let all = &mut state.volatile.database.pending;
    for (number, pending) in &all.clone() {
        let mut pending = pending.clone();
        if let Task::Transact(transaction) = &mut pending.task {
            transaction.proposed.take_if(|it| Some(*it) <= swept);
        }
        all.insert(*number, pending);
    }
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

impl Modification<Rebalance> for Bug {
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
                return None;
            }
            (Self::OnlyOwnOrphans, _) => {
                let undecided = &mut state.volatile.database.undecided;
                undecided.retain(|_, ballot| ballot.writer == me);
            }
            (Self::DisplacedLeft, _) => {
                let displaced = &state.durable.database.displaced;
                let undecided = &mut state.volatile.database.undecided;
                undecided.retain(|key, _| !displaced.contains_key(key));
            }
            (Self::SilenceIgnored, _) => state.volatile.missed_polls = Map::new(),
            (Self::WritesWaitForAll, Input::Call(Call::Database(call))) => {
                if let database::Call::Write { level, .. } = call {
                    *level = Level::All;
                }
            }
            (Self::NoBackpressure | Self::HintsAllAtOnce, _) => {
                let mut limits = correct.database.limits;
                if *self == Self::NoBackpressure {
                    limits.pending_max = usize::MAX;
                } else {
                    limits.delivered_max = usize::MAX;
                }
                handle_with(limits, correct, state, input, out);
                return None;
            }
            (Self::CollectedChangeRepeated, _) => forget_collected_proposals(state),
            (Self::DroppedUnfenced, Input::Timer(Timer::Database(database::Timer::Collect))) => {
                table.cells.retain(|_, cell| !cell.is_tombstone());
                state.volatile.database.trees = rebuilt(correct, state).trees;
            }
            (Self::ConditionIgnored, Input::Call(Call::Database(call))) => {
                if let database::Call::Transact {
                    key,
                    change: Some(change),
                    ..
                } = call
                {
                    change.expected = table.cell(key).values().pop();
                }
            }
            (Self::OneToken, Input::Call(Call::Change { proposal, .. })) => {
                if let Proposal::Join { virtual_nodes, .. } = proposal {
                    *virtual_nodes = 1;
                }
            }
            (Self::RejectedCommitCounted, Input::Message { message, .. }) => {
                count_rejected_commit(state, message);
            }
            (_, Input::Message { from, message }) => self.modify_message(from, message),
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
        if *self == Self::SweepNotRepeated {
            let is_swept = |it: &database::Message| matches!(it, database::Message::Swept { .. });
            let is_fenced = |it: &database::Message| matches!(it, database::Message::Fenced { .. });
            if outputs.iter().filter_map(sent).any(is_fenced) {
                outputs.retain(|output| !sent(output).is_some_and(is_swept));
            }
        }
        if *self == Self::DisplacedForgotten {
            state.durable.database.displaced = Map::new();
        }
        if *self == Self::TimersNotCancelled {
            outputs.retain(|output| !matches!(output, Output::CancelTimer(_)));
        }
        outputs
    }
}

/// The volatile state of the database after a restart.
fn rebuilt(correct: &Rebalance, state: &State<Rebalance>) -> database::Volatile {
    let mut durable = state.durable.clone();
    correct.boot(&mut durable, &mut Outbox::default()).database
}

/// The database message that this output sends, if any.
fn sent(output: &Output<Rebalance>) -> Option<&database::Message> {
    let Output::Send {
        message: Message::Database { message, .. },
        ..
    } = output
    else {
        return None;
    };
    Some(message)
}
