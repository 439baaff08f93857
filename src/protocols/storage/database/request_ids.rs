//! Request ids: a command such as INCR takes effect at most once, however often it is sent.
//!
//! A version carries the completion records of the commands that led to it (as in RIFL: see
//! [`Records`]). A command that finds its own record returns the recorded reply and is not executed
//! again; thus a preempted coordinator learns whether another one finished its proposal. Plain
//! writes and collected tombstones lose the records. From then on a command whose request id was
//! issued earlier is refused as forgotten, since it may have been executed. The exception is a
//! fresh request id ([`Attempt::First`]): no other call carries it, so its command is new as long
//! as this coordinator has not proposed it.

use alloc::boxed::Box;

use super::table::forgotten_until;
use super::transaction::Next;
use super::{Attempt, Decision, Request, Stamp, Transaction, Version};
use quorate_values::kv::{self, Record, Records, Reply, RequestId, Seen};

impl Request {
    /// The request that executes a command. A get changes nothing, so it needs no request id.
    pub(super) fn of_command(
        request_id: RequestId,
        attempt: Attempt,
        operation: kv::Operation,
    ) -> Self {
        match operation {
            kv::Operation::Get { .. } => Self::Read,
            kv::Operation::Put { .. }
            | kv::Operation::Delete { .. }
            | kv::Operation::CompareAndSwap { .. }
            | kv::Operation::Increment { .. }
            | kv::Operation::Batch(_) => Self::Command {
                request_id,
                attempt,
                operation,
            },
        }
    }
}

impl Transaction {
    /// Executes a command with a request id, unless it was executed before.
    pub(super) fn execute_once(
        &self,
        clients_max: u32,
        mut request_id: RequestId,
        attempt: Attempt,
        operation: &kv::Operation,
        version: Option<&Version>,
        swept: Option<Stamp>,
    ) -> Next {
        let mut completions = Self::known_completions(version, swept);
        let is_kept = |own: &Stamp| own.moment() > completions.forgotten();
        if attempt == Attempt::First && self.proposed.iter().all(is_kept) {
            // No other call carries the request id, so its command is not among the forgotten ones.
            request_id.since = request_id.since.max(completions.forgotten());
        }
        let moment = self.ballot.moment();
        let reply = match completions.look(&request_id.client, request_id, operation, moment) {
            Seen::Done(reply) => reply.clone(),
            Seen::Conflict => Reply::Conflict,
            // The command may have been chosen, and its record forgotten since.
            Seen::Forgotten if !self.proposed.is_empty() => return Next::Unknown,
            Seen::Forgotten => Reply::Forgotten,
            Seen::Fresh => {
                let value = version.and_then(|it| it.value.as_ref());
                let (value, reply) = operation.apply(value);
                let record = Record {
                    serial: request_id.serial,
                    digest: operation.digest(),
                    reply: reply.clone(),
                    moment,
                };
                completions.record(request_id.client, record, clients_max as usize);
                let changed = Version {
                    stamp: self.ballot,
                    value,
                    completions: Some(Box::new(completions)),
                };
                return Next::Propose(changed, Decision::Reply(reply));
            }
        };
        Next::Keep(Decision::Reply(reply))
    }

    /// The completion records of a key. Those of an absent key may have gone with its tombstone, in
    /// a collection up to `swept`.
    pub(super) fn known_completions(
        version: Option<&Version>,
        swept: Option<Stamp>,
    ) -> Records<u64> {
        match (version, swept) {
            (Some(version), _) => version.known_completions(),
            (None, Some(swept)) => forgotten_until(swept),
            (None, None) => Records::default(),
        }
    }
}
