//! Request ids: a command such as INCR takes effect at most once, however often it is sent.
//!
//! A version carries the completion records of the commands that led to it (as in RIFL: see
//! [`Records`]). A command that finds its own record returns the recorded reply and is not executed
//! again; thus a preempted coordinator learns whether another one finished its proposal. Plain
//! writes and collected tombstones lose the records. From then on a command whose request id was
//! issued earlier is refused as forgotten, since it may have been executed. The exception is a
//! fresh request id ([`Attempt::First`]): no other call carries it, so its command is new as long
//! as this coordinator has not proposed it.
//!
//! A version keeps only a few records, so each replica also remembers those that it has seen
//! [expire](crate::expired). A coordinator that is a replica of the key thus tells a new command
//! from a retry, however many other commands have written the key since the request id was issued.

use alloc::boxed::Box;

use super::table::forgotten_until;
use super::transaction::Next;
use super::{Attempt, Cell, Database, Decision, Request, Stamp, Transaction, Version};
use crate::expired::{EXPIRED_MIN, Expired};
use quorate_machine::State;
use quorate_values::kv::{self, Record, Records, Reply, RequestId, Seen};

impl Database {
    /// Keeps the completion records that this replica's version of a key has, and that the `chosen`
    /// version has expired.
    pub(super) fn keep_expired(state: &mut State<Self>, key: &str, chosen: Option<&Version>) {
        if let Some(after) = chosen.and_then(|it| it.completions.as_deref())
            && let Some(own) = state.durable.table.cells.get(key).and_then(Cell::version)
            && let Some(before) = own.completions.as_deref()
            // Otherwise a command that this replica has missed may be among the expired ones.
            && after.forgotten() <= own.stamp.moment()
        {
            state.volatile.expired.note(key, before, after, EXPIRED_MIN);
        }
    }
}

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
        expired: &Expired,
        (mut request_id, attempt): (RequestId, Attempt),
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
        let reply = match expired.look(&completions, request_id, operation, moment) {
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
