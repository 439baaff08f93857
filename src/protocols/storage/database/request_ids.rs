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
//! [expire](crate::expired). A new command is thus told from a retry, however many other commands
//! have written the key since the request id was issued.
//!
//! The coordinator may lack those records: it is no replica of the key, has restarted, or has
//! missed versions. Before it refuses a command as forgotten, it therefore *recalls* them, between
//! the two phases of its ballot:
//!
//! ```text
//! coordinator  -- Recall -->    replicas    Names the client.
//! coordinator  <-- Recalled --  a replica   The client's latest record, and the moments covered.
//! ```
//!
//! The first answer that covers the age of the request id decides. If a majority has answered
//! without one, the command is refused. So a recall needs no more replicas than the ballot does.

use alloc::boxed::Box;

use super::table::forgotten_until;
use super::transaction::{Next, find_ballot};
use super::{
    Attempt, Bid, Cell, Database, Decision, Message, OperationId, Phase, Request, Stamp, Task,
    Transaction, Version,
};
use crate::expired::{EXPIRED_MIN, Excerpt, Expired};
use quorate_machine::{NodeId, Outbox, State};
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

    /// At a replica: reports what it remembers of a client's commands on the key.
    pub(super) fn on_recall(
        &self,
        state: &mut State<Self>,
        key: &str,
        bid: Bid,
        client: u64,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_valid_key(key) {
            return;
        }
        let own = state.durable.table.cells.get(key).and_then(Cell::version);
        let excerpt = own.and_then(|own| {
            let kept = own.completions.as_deref()?;
            let expired = &state.volatile.expired;
            Some(expired.excerpt(key, client, kept, own.stamp.moment()))
        });
        let answer = Message::Recalled {
            operation: bid.operation,
            ballot: bid.ballot,
            excerpt: excerpt.unwrap_or_default(),
        };
        self.send(state, [bid.coordinator], answer, out);
    }

    /// At the coordinator: evaluates the command again, with what a replica remembers.
    pub(super) fn on_recalled(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        id: OperationId,
        ballot: Stamp,
        excerpt: Excerpt,
        out: &mut Outbox<Self>,
    ) {
        let Some((operation, mut transaction)) = find_ballot(state, id, ballot) else {
            return; // An earlier ballot, or the transaction has ended.
        };
        let replicas = self.placement.replicas(&transaction.key);
        let (
            Some(request_id),
            Phase::Recall {
                version,
                swept,
                answered,
                ..
            },
        ) = (transaction.request.id(), &mut transaction.phase)
        else {
            return; // The ballot is in a later phase.
        };
        if !replicas.contains(from) || !answered.insert(from) {
            return; // Only replicas count, each once.
        }
        let is_last = self.placement.is_agreed(&transaction.key, *answered);
        let (current, swept) = (version.clone(), *swept);
        let expired = Expired::from_excerpt(&transaction.key, request_id.client, excerpt);
        let next = transaction.next(self.clients_max, &expired, current.as_ref(), swept);
        if is_last || !transaction.needs_recall(self.clients_max, current.as_ref(), &next) {
            self.propose_result(state, operation, transaction, current, next, out);
        } else {
            operation.keep(state, Task::Transact(transaction));
        }
    }
}

impl Request {
    /// The request id, if this is a command.
    pub(super) fn id(&self) -> Option<RequestId> {
        match self {
            Self::Command { request_id, .. } => Some(*request_id),
            Self::Read | Self::CompareAndSet(_) | Self::Finish => None,
        }
    }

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

    /// True if `next` takes the command for forgotten, although a replica may remember. That needs
    /// a version that is full of records. Any other has lost records only to a plain write or a
    /// collection, and no replica keeps those.
    pub(super) fn needs_recall(
        &self,
        clients_max: u32,
        current: Option<&Version>,
        next: &Next,
    ) -> bool {
        let is_forgotten = matches!(
            next,
            Next::Unknown | Next::Keep(Decision::Reply(Reply::Forgotten))
        );
        let kept = current.and_then(|it| it.completions.as_deref());
        let may_have_expired = kept.zip(self.request.id()).is_some_and(|(kept, id)| {
            kept.len() >= clients_max as usize && id.since < kept.forgotten()
        });
        is_forgotten && may_have_expired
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
