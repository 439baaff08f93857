//! The calls of clients and their replies, which are checked without using the keyspace's own code.

use std::collections::BTreeSet;
use std::fmt;

use quorate_checker::ghost::Ghost;
use quorate_checker::histories::{self, Limits, OperationId, check_function};
use quorate_checker::property::Promise;
use quorate_checker::property::Violations;
use quorate_checker::variant::Variant;
use quorate_consensus::pbft::{self, Pbft};
use quorate_consensus::raft::server::{Call, Event, Server};
use quorate_machine::{CallId, NodeId};
use quorate_values::keyspace;
use quorate_values::kv::{Operation, Reply};
use quorate_values::transaction::{Action, Outcome};

use super::specification::Keys;
use crate::pbft::Symbolic;

pub(super) const LINEARIZABLE: Promise = Promise {
    name: "linearizable",
    meaning: "Each transaction takes effect at one instant between its call and its reply.",
    // The exceptions are a transaction that is refused, and one whose watched key was written
    // before that instant.
};
pub(super) const NOT_EARLY: Promise = Promise {
    name: "no key expires early",
    meaning: "A key lasts for its whole time to live, minus the allowed difference of the \
        clocks.",
    // Every read finds the key until that time has passed since the write was sent.
};
pub(super) const NOT_LATE: Promise = Promise {
    name: "no key outlives its deadline",
    meaning: "No read finds a key after its time to live, plus the allowed difference of the \
        clocks.",
    // The time counts from the write's reply to the read's call.
};
pub(super) const STAYS_EXPIRED: Promise = Promise {
    name: "expired keys stay expired",
    meaning: "Once a read has missed the key, no read that is sent afterwards finds the key.",
};

pub(super) const TIME_TO_LIVE: u64 = 10;
/// The largest difference of two clocks.
pub(super) const DRIFT: u64 = 2;
/// A call id is the real time of the call multiplied by this constant, plus a number that
/// identifies the client and its call.
pub(super) const TICK: CallId = 100;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    calls: histories::History<Operation, Option<Reply>>,
    /// True if the world checks the expiry of one key, which was written at time 0 with a deadline.
    /// Otherwise the world checks linearizability.
    is_timed: bool,
    /// The real time, which is taken from the latest call.
    time: u64,
    /// The reads that were sent after another read had missed the key. These reads must miss it
    /// too.
    after_expiry: BTreeSet<CallId>,
    pub(super) has_expired: bool,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_timed {
            write!(f, "the real time is {}{}", self.time, self.violations)
        } else {
            write!(f, "clients saw {:?}{}", self.calls, self.violations)
        }
    }
}

fn id(call_id: CallId) -> OperationId {
    OperationId(call_id.try_into().expect("a small id"))
}

impl History {
    pub(super) fn timed() -> Self {
        Self {
            is_timed: true,
            ..Self::default()
        }
    }

    /// True if a transaction with a watch has committed (if `commits`) or aborted (otherwise).
    pub(super) fn has_watched(&self, commits: bool) -> bool {
        self.calls.operations().iter().any(|one| {
            let (Operation::Batch(batch), Some(Some(Reply::Batch(verdicts)))) =
                (one.call, one.reply)
            else {
                return false;
            };
            matches!(batch.transactions[0][0], (_, Action::Unchanged(_)))
                && verdicts.iter().any(|verdict| verdict.is_ok() == commits)
        })
    }

    /// The number of calls that were told that they have set the key `lock`.
    pub(super) fn locks_granted(&self) -> usize {
        let granted = Some(Reply::Batch([Ok(vec![Outcome::Flag(true)])].into()));
        let calls = self.calls.operations();
        let locks = calls.iter().filter(
            |one| matches!(one.call, Operation::Batch(it) if *it.transactions[0][0].0 == *b"lock"),
        );
        locks.filter(|one| one.reply == Some(&granted)).count()
    }

    fn called(&mut self, call_id: CallId, operation: &Operation) {
        self.time = self.time.max(call_id / TICK);
        self.after_expiry
            .extend(self.has_expired.then_some(call_id));
        if !self.is_timed {
            self.calls
                .called(id(call_id), operation.clone())
                .expect("a new id");
        }
    }

    /// Records the reply to a call, or a refusal if `reply` is `None`.
    fn returned(&mut self, call_id: CallId, reply: Option<&Reply>) {
        if !self.is_timed {
            let is_repeated = self.calls.returned(id(call_id), reply.cloned()).is_err();
            let mut calls = self.calls.operations();
            // A refused call must have no effect, so the history must be linearizable without it.
            calls.retain(|call| call.reply != Some(&None));
            let report = check_function(
                Keys::default(),
                |keys, operation| Some(keys.execute(operation, &keyspace::Limits::DEPLOYED)),
                |_| (),
                &calls,
                Limits::default(),
            );
            return self.violations.note(
                is_repeated || report.verdict() != histories::Verdict::Valid,
                LINEARIZABLE,
            );
        }
        let is_after_expiry = self.after_expiry.remove(&call_id);
        let verdict = if let Some(Reply::Batch(verdicts)) = reply {
            verdicts.first().cloned()
        } else {
            None
        };
        match verdict.and_then(Result::ok).as_deref() {
            Some([Outcome::Nil]) => {
                self.has_expired = true;
                self.violations
                    .note(self.time <= TIME_TO_LIVE - DRIFT, NOT_EARLY);
            }
            Some([Outcome::Value(_)]) => {
                self.violations
                    .note(TIME_TO_LIVE + DRIFT < call_id / TICK, NOT_LATE);
                self.violations.note(is_after_expiry, STAYS_EXPIRED);
            }
            _ => {}
        }
    }
}

impl Ghost<Variant<Server>> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        if let Call::Command {
            call_id, operation, ..
        }
        | Call::Read {
            call_id,
            key: operation,
        } = call
        {
            self.called(*call_id, operation);
        }
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        if let Event::Replied { call_id, reply } = event {
            self.returned(*call_id, Some(reply));
        } else if let Event::Refused { call_id, .. } = event {
            self.returned(*call_id, None);
        }
    }
}

impl Ghost<Variant<Pbft<Symbolic>>> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &pbft::Call) {
        self.called(call.call_id, &call.operation);
    }

    fn on_event(&mut self, _: NodeId, event: &pbft::Event) {
        if let pbft::Event::Replied { call_id, reply } = event {
            self.returned(*call_id, Some(reply));
        }
    }
}
