//! Seeded bugs of Viewstamped Replication, including the mistakes in the paper as it was published.

use quorate_checker::variant::Mutation;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{Input, Outbox, Output, State};
use quorate_protocols::consensus::vsr::{Durable, Message, Status, Timer, Volatile, Vsr};

type Replica = Member<Vsr>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    NoCrashVectors,
    TruncatesBeforeTransfer,
    KeepsStaleVotes,
    DiskLost,
    NonceReused,
    KeepsOwnLog,
    LongestLogWins,
    StartsViewAgain,
    PreparesInViewChange,
    NoClientTable,
    AnswersTwice,
    NoViewChange,
    NoStateTransfer,
    DeafPrimaryStays,
    LoneBackupChangesView,
    KeepsSavedLog,
    IgnoresSavedLog,
    OverfillsLog,
    RefusesTooEarly,
}

impl Mutation<Replica> for Bug {
    fn reads_obsolete_messages(&self) -> bool {
        matches!(
            self,
            Self::NonceReused | Self::StartsViewAgain | Self::PreparesInViewChange
        )
    }

    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile {
        if *self == Self::DiskLost {
            durable.boots = 0;
        } else if *self == Self::NonceReused {
            durable.boots = durable.boots.min(1);
        } else if *self == Self::IgnoresSavedLog {
            durable.saved = None;
        }
        let saved = durable.saved.clone();
        let mut volatile = correct(durable, out);
        if *self == Self::KeepsSavedLog {
            durable.saved = saved;
        }
        if *self == Self::NoCrashVectors {
            volatile.crashes.clear();
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Replica,
        state: &mut State<Replica>,
        mut input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        if let (Self::KeepsOwnLog, Input::Message { from, message }) = (self, &mut input)
            && let Message::DoViewChange { log, .. } = message
            && *from != correct.id
        {
            *log = state.volatile.log.clone();
        }
        if let (Self::DeafPrimaryStays, Input::Timer(Timer::Resend))
        | (Self::LoneBackupChangesView, Input::Timer(Timer::Timeout)) = (self, &input)
        {
            let paper = Member::new(Vsr::ON_TIMEOUT, correct.id, correct.members);
            quorate_machine::handle(&paper, state, input, out);
            return None;
        }
        let volatile = &mut state.volatile;
        if let (Self::RefusesTooEarly, Input::Timer(Timer::Timeout)) = (self, &input)
            && !volatile.log.requests.is_empty()
            && let Some((id, _)) = volatile.calls.pop_front()
        {
            volatile.answered += 1;
            out.emit(Numbered(id, Answer::Refused));
        }
        let Input::Message { from, message } = &input else {
            let is_ignored = *self == Self::NoViewChange && input == Input::Timer(Timer::Timeout);
            return (!is_ignored).then_some(input);
        };
        match (self, message) {
            // In the paper, `GetState` carries the sender's view and is answered only in that view.
            // So the sender must have entered the new view already.
            (
                Self::TruncatesBeforeTransfer,
                &(Message::Prepare { view, .. } | Message::Commit { view, .. }),
            ) if view > volatile.view && volatile.status == Status::Normal => {
                let after = volatile.log.commit;
                volatile.log.requests.truncate(after);
                volatile.view = view;
                volatile.last_normal = view;
                out.send(*from, Message::GetState { view, after });
                out.set_timer(Timer::Timeout);
                return None;
            }
            (Self::StartsViewAgain, Message::StartView { view, log })
                if volatile.is_normal_in(*view) =>
            {
                volatile.log.requests = log.requests.clone();
            }
            (
                Self::PreparesInViewChange,
                &Message::Prepare {
                    view,
                    op,
                    ref request,
                    ..
                },
            ) if view == volatile.last_normal
                && view < volatile.view
                && op == volatile.log.requests.len() + 1 =>
            {
                volatile.log.requests.push(request.clone());
                out.send(*from, Message::PrepareOk { view, op });
            }
            (Self::KeepsStaleVotes, Message::StartViewChange { crashes, .. }) => {
                for (replica, boot) in crashes {
                    let known = volatile.crashes.entry(*replica).or_default();
                    *known = *boot.max(known);
                }
            }
            (Self::LongestLogWins, Message::StartViewChange { .. }) => volatile.last_normal = 0,
            (Self::NoClientTable, Message::Request(_)) => volatile.client_table.clear(),
            (Self::OverfillsLog, Message::Request(_)) => volatile.space = None,
            (Self::NoStateTransfer, Message::GetState { .. }) => return None,
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Replica,
        before: &State<Replica>,
        state: &mut State<Replica>,
        mut outputs: Vec<Output<Replica>>,
    ) -> Vec<Output<Replica>> {
        if *self == Self::NoCrashVectors {
            state.volatile.crashes.clear();
            for output in &mut outputs {
                if let Output::Send { message, .. } = output
                    && let Message::RecoveryResponse { crashes, .. } = message
                {
                    crashes.clear();
                }
            }
        } else if *self == Self::AnswersTwice && state.volatile.answered > before.volatile.answered
        {
            state.volatile.calls.clone_from(&before.volatile.calls);
            state.volatile.answered = before.volatile.answered;
        } else if *self == Self::KeepsSavedLog && state.durable.saved.is_none() {
            state.durable.saved.clone_from(&before.durable.saved);
        } else if *self == Self::OverfillsLog && state.volatile.space.is_none() {
            state.volatile.space = before.volatile.space;
        }
        outputs
    }
}
