//! Seeded bugs of transactions, forwarding and expiry.

use quorate_checker::variant::Modification;
use quorate_consensus::raft::Refusal;
use quorate_consensus::raft::server::{Call, Event, Server, Timer};
use quorate_machine::{Input, Machine as _, Outbox, Output, State};
use quorate_values::keyspace::Keyspace;
use quorate_values::kv::{Operation, Records, Reply};
use quorate_values::transaction::{Action, Outcome};

use super::replica;
use crate::kv::without_expiry;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    HalfApplied,
    AppliedTwice,
    WatchOutlivesWrite,
    NeverResent,
    CountsUnwrittenEntry,
    UnknownReportedAsRefused,
    ReadsIgnoreDeadlines,
    ExpiresWithoutLog,
    ExpiresOnlyNamedKeys,
}

/// Restores the rows that a step has removed.
fn keep_rows(before: &Keyspace, after: &mut Keyspace) {
    let mut rows = after.rows().clone();
    rows.merge_left(before.rows());
    *after = rows.into();
}

impl Modification<Server> for Bug {
    fn modify_input(
        &self,
        _: &Server,
        state: &mut State<Server>,
        mut input: Input<Server>,
        _: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        let store = &mut state.volatile.raft.store;
        match (self, &mut input) {
            (Self::AppliedTwice, _) => store.sessions = Records::default(),
            (Self::NeverResent, Input::Timer(Timer::Resend(_))) => return None,
            (
                Self::ReadsIgnoreDeadlines,
                Input::Call(Call::Read {
                    key: Operation::Batch(batch),
                    ..
                }),
            ) => batch.now = 0,
            // Marking the read as logged lets it remove the expired key. But a read works on a copy
            // of the keyspace, so the key is removed from that copy only.
            (
                Self::ExpiresWithoutLog,
                Input::Call(Call::Read {
                    key: Operation::Batch(batch),
                    ..
                }),
            ) => batch.is_logged = true,
            (
                Self::ExpiresOnlyNamedKeys,
                Input::Call(Call::Command {
                    operation: Operation::Batch(batch),
                    ..
                }),
            ) if batch.transactions[0][0].0 != "x".into() => batch.now = 0,
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Server,
        before: &State<Server>,
        state: &mut State<Server>,
        mut outputs: Vec<Output<Server>>,
    ) -> Vec<Output<Server>> {
        let keyspace = &mut state.volatile.raft.store.values;
        if *self == Self::HalfApplied {
            keyspace.restore_row(&"y".into(), None);
        } else if *self == Self::WatchOutlivesWrite {
            keep_rows(&before.volatile.raft.store.values, keyspace);
        }
        if *self == Self::CountsUnwrittenEntry
            && before.volatile.raft.commit < state.volatile.raft.commit
            && before.volatile.unwritten.is_some()
        {
            let log = std::mem::replace(&mut state.durable.log, before.durable.log.clone());
            state.volatile.unwritten = Some(log);
        }
        for output in &mut outputs {
            if *self == Self::UnknownReportedAsRefused
                && let Output::Event(Event::Abandoned { call_id }) = *output
            {
                let refusal = Refusal::NotLeader;
                *output = Output::Event(Event::Refused { call_id, refusal });
            }
        }
        outputs
    }
}

/// A seeded bug: the time of every batch counts, whether or not other clocks have confirmed it. A
/// member that was frozen together with its clocks then grants a lock that has already expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TrustsEveryStamp;

impl Modification<Server> for TrustsEveryStamp {
    fn modify_input(
        &self,
        _: &Server,
        _: &mut State<Server>,
        mut input: Input<Server>,
        _: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        if let Input::Call(Call::Command { operation, .. } | Call::Read { key: operation, .. }) =
            &mut input
            && let Operation::Batch(batch) = operation
        {
            batch.is_time_trusted = true;
        }
        Some(input)
    }
}

/// A seeded bug of one replica without consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaBug {
    FailedConditionHolds,
    ExpiredSessionAccepted,
    RowsNeverRemoved,
    RepliesCountAsEmpty,
    WatchNotRenewed,
    StampsNeverDropped,
}

/// True if the command begins with a watch of a key that is already watched, and so has a stamp
/// (the number that a watch returns).
fn renews_watch(command: &replica::Command, before: &State<replica::Replica>) -> bool {
    let replica::Command::Transactions { transactions, .. } = command else {
        return false;
    };
    let (key, action) = &transactions[0][0];
    *action == Action::Watch && before.volatile.store.values.stamp(key).is_some()
}

impl Modification<replica::Replica> for ReplicaBug {
    fn modify_input(
        &self,
        correct: &replica::Replica,
        state: &mut State<replica::Replica>,
        input: Input<replica::Replica>,
        out: &mut Outbox<replica::Replica>,
    ) -> Option<Input<replica::Replica>> {
        if let (Self::StampsNeverDropped, Input::Message { from, message }) = (self, &input) {
            let mut unlimited = *correct;
            unlimited.limits.watches_max = u64::MAX;
            unlimited.on_message(state, *from, message.clone(), out);
            return None;
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &replica::Replica,
        before: &State<replica::Replica>,
        state: &mut State<replica::Replica>,
        mut outputs: Vec<Output<replica::Replica>>,
    ) -> Vec<Output<replica::Replica>> {
        let Some(Output::Event(executed)) = outputs.first_mut() else {
            return outputs;
        };
        let store = &mut state.volatile.store;
        let flag = |holds| Reply::Batch([Ok(vec![Outcome::Flag(holds)])].into());
        match self {
            Self::FailedConditionHolds if executed.reply == flag(false) => {
                executed.reply = flag(true);
            }
            // The reply is the key's stamp either way, so only the renewal has to be undone.
            Self::WatchNotRenewed if renews_watch(&executed.command, before) => {
                store.values = before.volatile.store.values.clone();
            }
            Self::FailedConditionHolds | Self::WatchNotRenewed | Self::StampsNeverDropped => {}
            Self::ExpiredSessionAccepted => store.sessions = without_expiry(&store.sessions),
            Self::RowsNeverRemoved => {
                let old = &before.volatile.store.values;
                keep_rows(old, &mut store.values);
            }
            Self::RepliesCountAsEmpty => executed.reply_bytes = 0,
        }
        outputs
    }
}
