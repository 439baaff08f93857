//! The handling of a leader's requests at the other members.

use alloc::string::String;

use super::record::{is_forged, too_long};
use super::{Durable, Message, Record, Role, Status, Store, Term};
use crate::expired::{EXPIRED_MIN, Expired};
use quorate_machine::{NodeId, Outbox, State};

impl Durable {
    /// Stores `record` unless the present one is at least as new: messages may arrive late or
    /// twice.
    pub(crate) fn keep(&mut self, key: String, record: Record) {
        if self.records.get(&key) < Some(&record) {
            self.records.insert(key, record);
        }
    }

    /// Notes the completion records that this member's record of `key` has, and that the `later`
    /// record has expired.
    pub(super) fn note_expired(&self, key: &str, later: &Record, expired: &mut Expired) {
        let Some(own) = self.records.get(key) else {
            return;
        };
        // A leader prepares a version only once it knows the previous one to be decided.
        let is_decided = own.status == Status::Committed
            || (own.term == later.term && own.version < later.version);
        // Otherwise a command that this member has missed may be among the expired ones.
        let has_seen_all = later.sessions.forgotten() <= own.version;
        if is_decided && has_seen_all {
            expired.note(key, &own.sessions, &later.sessions, EXPIRED_MIN);
        }
    }
}

impl Store {
    /// Stores a record that another member has sent, as [`Durable::keep`] does.
    pub(super) fn receive(state: &mut State<Self>, key: String, record: Record) {
        state
            .durable
            .note_expired(&key, &record, &mut state.volatile.expired);
        state.durable.keep(key, record);
    }

    /// Answers an inquiry with this member's record of the key. The members that report also reject
    /// older terms, so an older record that none of a majority has reported can no longer be
    /// decided in its own term. The report also confirms that this member has promised no later
    /// term.
    pub(super) fn on_inquire(
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        number: u64,
        key: String,
        out: &mut Outbox<Self>,
    ) {
        if !Self::admits(state, term, out) || leads(state) {
            return;
        }
        if too_long(&key, "") {
            return; // No correct leader sends this, and it would not fit in an answer.
        }
        let record = state.durable.records.get(&key).cloned();
        let report = Message::Report {
            term,
            number,
            key,
            record,
        };
        out.send(from, report);
    }

    /// First phase: persists the record and acknowledges it.
    pub(super) fn on_prepare(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        key: String,
        record: Record,
        out: &mut Outbox<Self>,
    ) {
        let term = record.term;
        if !Self::admits(state, term, out) || leads(state) {
            return;
        }
        if is_forged(&key, &record, self.clients_max) {
            return; // No correct leader sends this, and it would not fit in a report.
        }
        Self::receive(state, key.clone(), record);
        // `Sealed` releases the acknowledgement once the record is on disk.
        out.send(from, Message::Prepared { term, number, key });
    }

    /// Second phase: marks the record as committed, or stores it if the first phase was missed.
    pub(super) fn on_commit(
        &self,
        state: &mut State<Self>,
        key: String,
        record: Record,
        out: &mut Outbox<Self>,
    ) {
        if !Self::admits(state, record.term, out) || leads(state) {
            return;
        }
        if is_forged(&key, &record, self.clients_max) {
            return; // No correct leader sends this, and it would not fit in a report.
        }
        Self::receive(state, key, record);
    }
}

/// True if this member leads the term. A request of another leader is then invalid.
fn leads(state: &State<Store>) -> bool {
    match state.volatile.role {
        Role::Leader(_) => true,
        Role::Follower { .. } | Role::Candidate { .. } => false,
    }
}
