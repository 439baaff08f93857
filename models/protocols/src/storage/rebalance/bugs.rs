//! Seeded bugs of ring changes.
//!
//! A change has three *steps*: announced, switched (reads move to the new ring) and settled. A
//! node's *stage* is the ring's epoch together with the last step that the node has learned. A
//! *pending* replica is a node that gains keys in the change, and streams them from the old
//! replicas. A *cell* is the stored value of a key, and a *hint* is a write that is kept for
//! replicas that missed it.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_protocols::storage::database::{
    self, Cleanup, OperationId, Pending, Phase, Repair, Task, Write,
};
use quorate_protocols::storage::rebalance::{
    Call, Event, Log, Message, Rebalance, Refusal, Stage, Step, Stream, Timer, View,
};

use crate::common::prelude::*;

/// A rule of ring changes that can be left out by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// A replica ignores writes of an earlier stage.
    FencedWrites,
    /// A replica ignores reads of an earlier stage.
    FencedReads,
    /// A write needs acknowledgements from the new replicas, too.
    CountedPending,
    /// A pending replica streams its keys from a quorum.
    StreamedFromQuorum,
    /// A read repairs the new replicas, too.
    RepairedPending,
    /// The old ring is given up only once a quorum of its replicas knows that reads have switched.
    Barrier,
}

impl Rule {
    pub const ALL: [Self; 6] = [
        Self::FencedWrites,
        Self::FencedReads,
        Self::CountedPending,
        Self::StreamedFromQuorum,
        Self::RepairedPending,
        Self::Barrier,
    ];
}

/// A set of rules that are left out, with one bit for each rule.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Ablation(pub(super) u8);

impl Ablation {
    /// Leaves out every rule.
    pub const EVERYTHING: Self = Self((1 << Rule::ALL.len()) - 1);

    /// Leaves out one rule.
    pub fn of(rule: Rule) -> Self {
        Self(1 << rule as u8)
    }

    /// True if the rule is left out.
    pub fn contains(self, rule: Rule) -> bool {
        self.0 & Self::of(rule).0 != 0
    }
}

impl fmt::Debug for Ablation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = Rule::ALL.into_iter();
        let missing = all.filter(|rule| self.contains(*rule));
        f.debug_set().entries(missing).finish()
    }
}

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// These rules are left out.
    Without(Ablation),
    /// An announced change cannot be aborted.
    NoAbort,
    /// A change is acknowledged when it is proposed.
    AnsweredAtOnce,
    /// A proposer ignores the steps that others have accepted.
    AcceptedIgnored,
    /// A pending replica gets no keys, and reports that it is ready.
    NothingStreamed,
    /// A pending replica gets the cell of each key, and no acceptor state.
    PromisesNotStreamed,
    /// A replica takes part in ballots of an earlier stage.
    UnfencedBallots,
    /// A transaction needs only a majority of the replicas that serve reads, ignoring the pending
    /// replicas.
    OldMajorityAlone,
    /// A hint stays addressed to the nodes that were replicas when it was created.
    HintsNotRedirected,
    /// A node keeps the cells that it no longer replicates.
    NotHandedOver,
    /// A node drops the cells that it no longer replicates, without handing them over.
    DropsOnlyCopy,
    /// A node goes back to an earlier step when the message of that step arrives again.
    OlderStep,
    /// Nodes do not poll for lost steps.
    NoPolls,
    /// Lost messages of the database are not sent again.
    NoRetries,
}

impl Mutation<Rebalance> for Bug {
    fn modify_input(
        &self,
        correct: &Rebalance,
        state: &mut State<Rebalance>,
        input: Input<Rebalance>,
        out: &mut Outbox<Rebalance>,
    ) -> Option<Input<Rebalance>> {
        let (from, message) = match input {
            Input::Message { from, message } => (from, message),
            Input::Call(Call::Change { call_id, .. })
                if *self == Self::NoAbort
                    && correct.view(&state.durable).stage().step != Step::Settled =>
            {
                let refusal = Refusal::Busy;
                out.emit(Event::Refused { call_id, refusal });
                return None;
            }
            Input::Call(Call::Change { call_id, .. }) if *self == Self::AnsweredAtOnce => {
                let is_chosen = true;
                out.emit(Event::Decided { call_id, is_chosen });
                return Some(input);
            }
            Input::Timer(Timer::Poll) if *self == Self::NoPolls => return None,
            Input::Timer(Timer::Database(database::Timer::Retry(_)))
                if *self == Self::NoRetries =>
            {
                return None;
            }
            input @ (Input::Call(_) | Input::Timer(_)) => return Some(input),
        };
        let view = correct.view(&state.durable);
        let known = view.stage();
        match message {
            Message::Learn { stage, .. } if *self == Self::OlderStep && stage < known => {
                state.durable.view = Some(earlier_view(correct, view, stage.step));
                out.emit(Event::Learned { stage });
                None
            }
            Message::Database { stage, message } if stage < known && self.admits(&message) => {
                let message = Message::Database {
                    stage: known,
                    message,
                };
                for output in self.handle(correct, state, from, message) {
                    out.push(at_stage(output, stage));
                }
                None
            }
            mut message => {
                if let (Self::AcceptedIgnored, Message::Voted { vote, .. }) = (self, &mut message) {
                    vote.accepted
                        .take_if(|(ballot, _)| Some(*ballot) < vote.promised);
                }
                if let (Self::PromisesNotStreamed, Message::Chunk { items, .. }) =
                    (self, &mut message)
                {
                    for item in items {
                        item.promise = None;
                    }
                }
                Some(Input::Message { from, message })
            }
        }
    }

    fn modify_output(
        &self,
        correct: &Rebalance,
        before: &State<Rebalance>,
        state: &mut State<Rebalance>,
        mut outputs: Vec<Output<Rebalance>>,
    ) -> Vec<Output<Rebalance>> {
        if state.durable.view != before.durable.view {
            self.modify_cleanup(correct, before, state);
        }
        if self.is_without(Rule::RepairedPending) {
            outputs.retain(|output| !is_repair_of_pending(correct, state, output));
        }
        while let Some((from, message)) = self.imagine(correct, state) {
            let mut out = Outbox::default();
            correct.on_message(state, from, message, &mut out);
            outputs.extend(out.drain());
        }
        outputs
    }
}

impl Bug {
    fn is_without(self, rule: Rule) -> bool {
        matches!(self, Self::Without(ablation) if ablation.contains(rule))
    }

    /// True if a node with this bug handles this message although it comes from an earlier stage.
    fn admits(self, message: &database::Message) -> bool {
        match message {
            database::Message::Write { .. } => self.is_without(Rule::FencedWrites),
            database::Message::Read { .. } => self.is_without(Rule::FencedReads),
            database::Message::Prepare { .. }
            | database::Message::Propose { .. }
            | database::Message::Commit { .. } => self == Self::UnfencedBallots,
            _ => false,
        }
    }

    fn handle(
        self,
        correct: &Rebalance,
        state: &mut State<Rebalance>,
        from: NodeId,
        message: Message,
    ) -> Vec<Output<Rebalance>> {
        let before = state.clone();
        let mut out = Outbox::default();
        correct.on_message(state, from, message, &mut out);
        self.modify_output(correct, &before, state, out.drain().collect())
    }

    /// Changes how a node treats its hints, and the cells that it no longer replicates, when it
    /// learns a step.
    fn modify_cleanup(
        self,
        correct: &Rebalance,
        before: &State<Rebalance>,
        state: &mut State<Rebalance>,
    ) {
        if self == Self::HintsNotRedirected {
            state.durable.database.hints = before.durable.database.hints.clone();
        } else if self == Self::NotHandedOver {
            state.volatile.cleanup = Cleanup::Done;
        } else if self == Self::DropsOnlyCopy {
            let me = correct.database.me;
            let view = correct.view(&state.durable);
            let cells = &mut state.durable.database.table.cells;
            cells.retain(|key, _| view.writers(key).all().contains(me));
        }
    }

    /// Implements the bugs that skip a wait. Returns a forged copy of the message that the correct
    /// machine waits for, with its sender, so that the machine proceeds without the real one.
    /// Returns `None` if there is no wait to skip.
    fn imagine(self, correct: &Rebalance, state: &State<Rebalance>) -> Option<(NodeId, Message)> {
        let view = correct.view(&state.durable);
        let me = correct.database.me;
        let stage = view.stage();
        let skips_barrier = self.is_without(Rule::Barrier) && correct.log == Log::Node(me);
        if skips_barrier && stage.step == Step::Switched {
            let missing = view.old().members().difference(state.volatile.ready);
            if let Some(other) = missing.iter().next() {
                return Some((other, Message::Ready { stage }));
            }
        }
        if let Stream::Pulling { complete, .. } = &state.volatile.stream {
            let is_enough = self == Self::NothingStreamed
                || (self.is_without(Rule::StreamedFromQuorum) && !complete.is_empty());
            let missing = view.sources(me).difference(*complete);
            if let (true, Some(other)) = (is_enough, missing.iter().next()) {
                let chunk = Message::Chunk {
                    stage,
                    after: None,
                    items: Vec::new(),
                    next: None,
                };
                return Some((other, chunk));
            }
        }
        let mut pending = state.volatile.database.pending.iter();
        pending.find_map(|(number, pending)| {
            let operation = OperationId {
                incarnation: state.durable.database.incarnation,
                number: *number,
            };
            let (from, message) = self.imagine_answer(&view, operation, pending)?;
            Some((from, Message::Database { stage, message }))
        })
    }

    /// Forges the answer of a replica that has not answered, once enough of the replicas that serve
    /// reads have. The operation then completes without waiting for the pending replicas.
    fn imagine_answer(
        self,
        view: &View,
        operation: OperationId,
        pending: &Pending,
    ) -> Option<(NodeId, database::Message)> {
        let written = database::Message::Written { operation };
        let wait = match &pending.task {
            Task::Write(Write { writes, stored }) => Wait {
                key: &writes.first()?.0,
                done: *stored,
                answer: written,
                is_skipped: self.is_without(Rule::CountedPending),
            },
            Task::Repair(Repair { key, holders, .. }) => Wait {
                key,
                done: *holders,
                answer: written,
                is_skipped: self.is_without(Rule::RepairedPending),
            },
            Task::Transact(transaction) => {
                let ballot = transaction.ballot;
                let (done, answer) = match &transaction.phase {
                    Phase::Wait | Phase::Recall { .. } => return None,
                    Phase::Prepare { promised, .. } => {
                        let answer = database::Message::Promised {
                            operation,
                            ballot,
                            accepted: None,
                            version: None,
                            swept: None,
                        };
                        (*promised, answer)
                    }
                    Phase::Propose { accepted, .. } => {
                        (*accepted, database::Message::Accepted { operation, ballot })
                    }
                    Phase::Commit { stored, .. } => {
                        (*stored, database::Message::Committed { operation, ballot })
                    }
                };
                Wait {
                    key: &transaction.key,
                    done,
                    answer,
                    is_skipped: self == Self::OldMajorityAlone,
                }
            }
            Task::Read(_) => return None,
        };
        let is_enough = pending.level.is_met(wait.done, view.readers(wait.key));
        let missing = view.writers(wait.key).all().difference(wait.done);
        let other = missing.iter().next()?;
        (wait.is_skipped && is_enough).then_some((other, wait.answer))
    }
}

/// The answers that a pending operation has received, and the answer that it still lacks.
struct Wait<'a> {
    key: &'a database::Key,
    /// The replicas that have answered.
    done: NodeSet,
    /// The answer that a missing replica would send.
    answer: database::Message,
    /// True if the seeded bug does not wait for the pending replicas.
    is_skipped: bool,
}

/// Relabels the database message in an output with the stage `theirs`, so that a node at that stage
/// accepts it as an answer.
fn at_stage(mut output: Output<Rebalance>, theirs: Stage) -> Output<Rebalance> {
    if let Output::Send {
        message: Message::Database { stage, .. },
        ..
    } = &mut output
    {
        *stage = theirs;
    }
    output
}

/// True if the output repairs a replica that does not serve reads yet.
fn is_repair_of_pending(
    correct: &Rebalance,
    state: &State<Rebalance>,
    output: &Output<Rebalance>,
) -> bool {
    let Output::Send {
        to,
        message:
            Message::Database {
                message: database::Message::Write { operation, .. },
                ..
            },
    } = output
    else {
        return false;
    };
    let pending = state.volatile.database.pending.get(&operation.number);
    match pending.map(|pending| &pending.task) {
        Some(Task::Repair(Repair { key, .. })) => {
            !correct.view(&state.durable).readers(key).contains(*to)
        }
        Some(Task::Write(_) | Task::Read(_) | Task::Transact(_)) | None => false,
    }
}

/// The view at an earlier step.
fn earlier_view(correct: &Rebalance, view: View, step: Step) -> View {
    let (old, new) = match view {
        View::Settled(ring) => (correct.first.clone(), ring),
        View::Announced { old, new } | View::Switched { old, new } => (old, new),
    };
    match step {
        Step::Settled => View::Settled(old),
        Step::Announced => View::Announced { old, new },
        Step::Switched => View::Switched { old, new },
    }
}
