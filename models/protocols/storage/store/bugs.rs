//! Seeded bugs of the strong store. The checks in `mod.rs` describe them.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Modification;
use quorate_machine::{Input, Machine as _, NodeId, NodeSet, Outbox, Output, State};
use quorate_storage::store::{
    Call, Durable, Event, Leader, Message, Phase, Purpose, Record, Refusal, Role, Status, Store,
    Term, Timer, Volatile, Work, Write,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    LeadsWithoutVotes,
    FixedLeader,
    ForgetsVote,
    ForgetsTerm,
    LeadsAfterRestart,
    ReadsLocally,
    AbortUndoesNothing,
    UnknownReportedAsFailed,
    AbortsByKey,
    VersionsFromClock,
    NoRetries,
    NewLeaderSkipsQuery,
    PresumesAbort,
    PresumesCommit,
    DecidesAlone,
    CountsOnlyReachable,
    NoFencing,
    PrepareStoresNothing,
    LastArrivalWins,
    NoDecisionLog,
}

/// A seeded bug of one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberBug {
    pub(super) me: NodeId,
    pub(super) bug: Bug,
}

impl Modification<Store> for MemberBug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Store>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Store>,
    ) -> Volatile {
        // A member that voted for itself may have led its term.
        let may_have_led = durable.vote == Some(self.me);
        match self.bug {
            Bug::ForgetsVote => durable.vote = None,
            Bug::ForgetsTerm => {
                durable.term = Term(0);
                durable.vote = None;
            }
            Bug::NoDecisionLog if may_have_led => {
                let term = durable.term;
                durable.records.retain(|_, record| record.term != term);
            }
            _ => {}
        }
        let mut volatile = correct(durable, out);
        if self.bug == Bug::LeadsAfterRestart && may_have_led {
            volatile.role = lead(Leader::default(), out);
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Store,
        state: &mut State<Store>,
        input: Input<Store>,
        out: &mut Outbox<Store>,
    ) -> Option<Input<Store>> {
        match input {
            Input::Call(call) => self.bug.modify_call(state, call, out),
            Input::Message { from, message } => {
                self.bug
                    .modify_message(correct, state, (from, message), out)
            }
            Input::Timer(timer) => self.bug.modify_timer(correct, state, timer, out),
        }
    }

    fn modify_output(
        &self,
        correct: &Store,
        _: &State<Store>,
        state: &mut State<Store>,
        mut outputs: Vec<Output<Store>>,
    ) -> Vec<Output<Store>> {
        let mut out = Outbox::default();
        self.bug.complete_skipped(correct, state, &mut out);
        outputs.extend(out.drain());
        if self.bug == Bug::VersionsFromClock {
            set_first_version(state);
        }
        for output in &mut outputs {
            match (self.bug, &mut *output) {
                (
                    Bug::VersionsFromClock,
                    Output::Send {
                        message: Message::Prepare { write, .. },
                        ..
                    },
                ) => write.version = 1,
                (Bug::UnknownReportedAsFailed, Output::Event(Event::Unknown { call_id })) => {
                    *output = Output::Event(refused(*call_id));
                }
                _ => {}
            }
        }
        outputs
    }
}

fn lead(leader: Leader, out: &mut Outbox<Store>) -> Role {
    out.cancel_timer(Timer::Election);
    out.set_timer(Timer::Heartbeat);
    Role::Leader(leader)
}

fn refused(call_id: u64) -> Event {
    let refusal = Refusal::NotLeader { leader: None };
    Event::Refused { call_id, refusal }
}

impl Bug {
    fn modify_call(
        self,
        state: &State<Store>,
        call: Call,
        out: &mut Outbox<Store>,
    ) -> Option<Input<Store>> {
        if let (Call::Get { call_id, key }, Role::Leader(_)) = (&call, &state.volatile.role)
            && self == Self::ReadsLocally
        {
            let record = state.durable.records.get(key);
            out.emit(Event::Got {
                call_id: *call_id,
                value: record.and_then(|record| record.value.clone()),
            });
            return None;
        }
        Some(Input::Call(call))
    }

    fn modify_message(
        self,
        correct: &Store,
        state: &mut State<Store>,
        (from, mut message): (NodeId, Message),
        out: &mut Outbox<Store>,
    ) -> Option<Input<Store>> {
        let term = state.durable.term;
        match (self, &mut message) {
            (
                Self::LastArrivalWins,
                Message::Prepare {
                    term: sent, key, ..
                }
                | Message::Commit {
                    term: sent, key, ..
                },
            ) if *sent == term => {
                state.durable.records.remove(key);
            }
            (Self::PresumesAbort | Self::PresumesCommit, Message::Report { record, .. }) => {
                self.presume(record);
                self.presume_of_newest(&mut state.volatile);
            }
            (Self::AbortsByKey, Message::Prepare { write, .. }) if write.version == 0 => {
                abort(state, &message);
                return None;
            }
            (Self::PrepareStoresNothing, Message::Prepare { .. }) => {
                let records = state.durable.records.clone();
                correct.on_message(state, from, message, out);
                state.durable.records = records;
                return None;
            }
            (
                Self::NoFencing,
                Message::Inquire { term: sent, .. } | Message::Prepare { term: sent, .. },
            ) if *sent < term => {
                obey_deposed(state, from, message, out);
                return None;
            }
            _ => {}
        }
        Some(Input::Message { from, message })
    }

    fn modify_timer(
        self,
        correct: &Store,
        state: &mut State<Store>,
        timer: Timer,
        out: &mut Outbox<Store>,
    ) -> Option<Input<Store>> {
        match (self, &timer) {
            (Self::FixedLeader, Timer::Election) => {
                let is_first = correct.me == NodeId(0) && state.durable.term == Term(0);
                if is_first {
                    return Some(Input::Timer(timer));
                }
                out.set_timer(timer);
            }
            (Self::LeadsWithoutVotes, Timer::Election) => {
                correct.on_timer(state, timer, out);
                let term = state.durable.term;
                for other in others(correct) {
                    correct.on_message(state, other, Message::Vote { term }, out);
                }
            }
            (Self::CountsOnlyReachable, Timer::Heartbeat) => {
                correct.on_timer(state, timer, out);
                // Each heartbeat completes one phase of each key, as if all other members had
                // answered.
                if let Role::Leader(leader) = state.volatile.role.clone() {
                    for (key, work) in &leader.work {
                        assume_agreement(correct, state, (key, work), out);
                    }
                }
            }
            (Self::AbortUndoesNothing | Self::AbortsByKey, Timer::Heartbeat) => {
                correct.on_timer(state, timer, out);
                self.give_up(correct, state, out);
            }
            (Self::NoRetries, Timer::Heartbeat) => {
                let mut all = Outbox::default();
                correct.on_timer(state, timer, &mut all);
                let is_retry = |output: &Output<Store>| match output {
                    Output::Send { message, .. } => !matches!(message, Message::Heartbeat { .. }),
                    _ => false,
                };
                for output in all.drain().filter(|output| !is_retry(output)) {
                    out.push(output);
                }
            }
            _ => return Some(Input::Timer(timer)),
        }
        None
    }

    /// True if this bug treats an incomplete phase as complete.
    fn skips(self, phase: &Phase) -> bool {
        matches!(
            (self, phase),
            (Self::DecidesAlone, Phase::Preparing { .. })
                | (Self::NewLeaderSkipsQuery, Phase::Inquiring { .. })
        )
    }

    /// Completes the phases that the seeded bug skips.
    fn complete_skipped(self, correct: &Store, state: &mut State<Store>, out: &mut Outbox<Store>) {
        while let Role::Leader(leader) = &state.volatile.role {
            let mut pending = leader.work.iter();
            let skipped = pending.find(|(_, work)| self.skips(&work.phase));
            let Some((key, work)) = skipped else {
                return;
            };
            let key = key.clone();
            let work = work.clone();
            assume_agreement(correct, state, (&key, &work), out);
        }
    }

    /// Misinterprets a record that is only prepared: `PresumesCommit` takes it for committed, and
    /// `PresumesAbort` discards it.
    fn presume(self, record: &mut Option<Record>) {
        *record = record.take().and_then(|record| match self {
            Self::PresumesCommit => Some(record.committed()),
            _ => (record.status == Status::Committed).then_some(record),
        });
    }

    /// Applies `presume` to the newest record that each of the leader's inquiries has found so far.
    fn presume_of_newest(self, volatile: &mut Volatile) {
        let Role::Leader(leader) = &mut volatile.role else {
            return;
        };
        for key in leader.work.keys().cloned().collect::<Vec<_>>() {
            if let Some(work) = leader.work.get_mut(&key)
                && let Phase::Inquiring { newest, .. } = &mut work.phase
            {
                self.presume(newest);
            }
        }
    }

    /// Reports every write that waits for its prepare phase as failed.
    fn give_up(self, correct: &Store, state: &mut State<Store>, out: &mut Outbox<Store>) {
        let term = state.durable.term;
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let mut given_up = Vec::new();
        let records = &state.durable.records;
        leader.work.retain(|key, work| {
            // `AbortsByKey` gives up only the first write of a key, for which the abort need not
            // restore an earlier record.
            let is_first = records.get(key).is_some_and(|record| record.version == 1);
            let gives_up = writes(&work.phase) && (self != Self::AbortsByKey || is_first);
            if gives_up {
                given_up.push((key.clone(), work.clone()));
            }
            !gives_up
        });
        for (key, work) in given_up {
            for request in &work.requests {
                out.emit(refused(request.call_id));
            }
            if self == Self::AbortsByKey {
                let message = Message::Prepare {
                    term,
                    number: 0,
                    key,
                    write: Write::new(0, String::new()),
                };
                abort(state, &message);
                out.broadcast(others(correct), &message);
            }
        }
    }
}

fn others(correct: &Store) -> NodeSet {
    correct.members.difference(NodeSet::from_iter([correct.me]))
}

/// Acts as if every other member had answered the current phase of `work`, and had no record of the
/// key.
fn assume_agreement(
    correct: &Store,
    state: &mut State<Store>,
    (key, work): (&String, &Work),
    out: &mut Outbox<Store>,
) {
    let term = state.durable.term;
    let number = work.number;
    let key = key.clone();
    let answer = match work.phase {
        Phase::Inquiring { .. } => Message::Report {
            term,
            number,
            key,
            record: None,
        },
        Phase::Preparing { .. } => Message::Prepared { term, number, key },
    };
    for other in others(correct) {
        correct.on_message(state, other, answer.clone(), out);
    }
}

/// True if the phase prepares a client's write, rather than finishing a write that an earlier
/// leader began.
fn writes(phase: &Phase) -> bool {
    let own = Purpose::Request;
    matches!(phase, Phase::Preparing { purpose, .. } if *purpose == own)
}

/// Sets the version of each record that the leader prepares to 1, so that versions never advance.
fn set_first_version(state: &mut State<Store>) {
    let Role::Leader(leader) = &state.volatile.role else {
        return;
    };
    for (key, _) in leader.work.iter().filter(|(_, work)| writes(&work.phase)) {
        if let Some(mut record) = state.durable.records.remove(key) {
            record.version = 1;
            state.durable.records.insert(key.clone(), record);
        }
    }
}

/// Removes the prepared record of the key. The correct machine has no abort message, so the bug
/// encodes one as a prepare of version 0.
fn abort(state: &mut State<Store>, message: &Message) {
    if let Message::Prepare { term, key, .. } = message
        && *term == state.durable.term
    {
        let records = &mut state.durable.records;
        if records
            .get(key)
            .is_some_and(|record| record.status == Status::Prepared)
        {
            records.remove(key);
        }
    }
}

/// Handles an inquiry or a prepare from the leader of an earlier term, as if that leader were not
/// deposed.
fn obey_deposed(state: &mut State<Store>, from: NodeId, message: Message, out: &mut Outbox<Store>) {
    match message {
        Message::Inquire { term, number, key } => {
            let record = state.durable.records.get(&key).cloned();
            let report = Message::Report {
                term,
                number,
                key,
                record,
            };
            out.send(from, report);
        }
        Message::Prepare {
            term,
            number,
            key,
            write,
        } => {
            let record = Record::prepared(term, write);
            if state.durable.records.get(&key) < Some(&record) {
                state.durable.records.insert(key.clone(), record);
            }
            out.send(from, Message::Prepared { term, number, key });
        }
        _ => {}
    }
}
