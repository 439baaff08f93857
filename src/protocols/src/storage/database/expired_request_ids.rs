//! Recognizing a retry after its *completion record* (a client's last command and its reply) has
//! expired from the key.
//!
//! A version keeps only a few records, so each replica also remembers those that it has seen
//! [expire](crate::storage::expired_records). A new command is thus told from a retry, however many
//! other commands have written the key since the request id was issued.
//!
//! The coordinator may lack those records: it is no replica of the key, has restarted, or has
//! missed versions. Before it refuses a command as forgotten, it therefore asks the replicas for
//! them (a *recall*), between the two phases of its ballot:
//!
//! ```text
//! coordinator  -- Recall -->    replicas    Names the clients.
//! coordinator  <-- Recalled --  a replica   Each client's latest record, and the moments covered.
//! ```
//!
//! The first answer that covers the age of all request ids decides. If a majority has answered
//! without one, the answer that reaches back furthest decides, and the commands that are older
//! still are refused. So a recall needs no more replicas than the ballot does.

use super::commands::Next;
use super::transaction::find_ballot;
use super::{Bid, Cell, Database, Message, OperationId, Phase, Stamp, Task, Transaction, Version};
use crate::storage::expired_records::{Excerpt, Expired};
use crate::values::kv::Reply;
use quorate_machine::{NodeId, Outbox, State};

impl Database {
    /// Keeps the completion records that this replica's version of a key has, and that the `chosen`
    /// version has expired.
    pub(super) fn keep_expired(
        &self,
        state: &mut State<Self>,
        key: &str,
        chosen: Option<&Version>,
    ) {
        if let Some(after) = chosen.and_then(Version::completions)
            && let Some(own) = state.durable.table.cells.get(key).and_then(Cell::version)
            && let Some(before) = own.completions()
            // Otherwise a command that this replica has missed may be among the expired ones.
            && after.forgotten() <= own.stamp.moment()
        {
            let expired = &mut state.volatile.expired;
            expired.note(key, before, after, self.limits.expired_min);
        }
    }

    /// At a replica: reports what it remembers of these clients' commands on the key.
    pub(super) fn on_recall(
        &self,
        state: &mut State<Self>,
        key: &str,
        bid: Bid,
        clients: &[u64],
        out: &mut Outbox<Self>,
    ) {
        if !self.is_valid_key(key) || clients.len() > self.request_ids_max() {
            return; // No correct coordinator sends this.
        }
        let own = state.durable.table.cells.get(key).and_then(Cell::version);
        let excerpt = own.and_then(|own| {
            let expired = &state.volatile.expired;
            Some(expired.excerpt(key, clients, own.completions()?, own.stamp.moment()))
        });
        let answer = Message::Recalled {
            operation: bid.operation,
            ballot: bid.ballot,
            excerpt: excerpt.unwrap_or_default(),
        };
        self.send(state, [bid.coordinator], answer, out);
    }

    /// At the coordinator: evaluates the commands again, with what a replica remembers.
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
        let Phase::Recall {
            version,
            answered,
            best,
            ..
        } = &mut transaction.phase
        else {
            return; // The ballot is in a later phase.
        };
        if !replicas.contains(from) || !answered.insert(from) {
            return; // Only replicas count, each once.
        }
        // A replica's answer helps only if it leaves no gap before the version's own records.
        let kept = version.as_ref().and_then(Version::completions);
        let has_no_gap = kept.is_some_and(|kept| kept.forgotten() <= excerpt.upto);
        if has_no_gap && best.as_ref().is_none_or(|best| excerpt.after < best.after) {
            *best = Some(excerpt);
        }
        let is_last = self.placement.is_agreed(&transaction.key, *answered);
        let expired = Expired::from_excerpt(&transaction.key, best.clone().unwrap_or_default());
        let current = version.clone();
        let next = transaction.next(self.clients_max, &expired, current.as_ref(), None);
        if is_last || !transaction.needs_recall(current.as_ref(), &next) {
            self.propose_result(state, operation, transaction, current, next, out);
        } else {
            operation.keep(state, Task::Transact(transaction));
        }
    }
}

impl Transaction {
    /// True if `next` takes a command for forgotten, although a replica may remember it. No replica
    /// remembers the records that went with a collected tombstone.
    pub(super) fn needs_recall(&self, current: Option<&Version>, next: &Next) -> bool {
        let (Next::Propose(_, replies) | Next::Keep(replies)) = next else {
            return false;
        };
        let Some(lineage) = current.and_then(|version| version.lineage.as_deref()) else {
            return false;
        };
        // The replies of a chosen proposal are final.
        if self.proposed.iter().any(|own| lineage.names(own.stamp)) {
            return false;
        }
        let forgotten = lineage.completions.forgotten();
        let has_expired_any = lineage.swept.map_or(0, Stamp::moment) < forgotten;
        self.commands.iter().zip(replies).any(|(command, reply)| {
            let is_old = command.request_id.is_some_and(|id| id.since < forgotten);
            has_expired_any && is_old && *reply == Reply::Forgotten
        })
    }
}
