//! History of reads and writes: the order of the stamps that clients saw.

use quorate_protocols::storage::database::{Call, Database, Event, Stamp, Value};

use super::properties::{DELETED_STAYS, MONOTONIC, NEWER_WINS, REGULAR, RETURN_ONCE};
use super::{KEY, answered_call};
use crate::common::prelude::*;

/// The history variable for the key `x`: the stamps (timestamps) that client requests have
/// returned, and the properties that those requests have violated.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each records that something has happened"
)]
pub(crate) struct History {
    newest: Newest,
    /// Stamps of the writes that returned, by value.
    stamps: Map<String, Stamp>,
    open: Map<CallId, OpenCall>,
    pub(crate) violations: Violations,
    /// True once a read has returned a value.
    pub(super) is_found: bool,
    /// True once a read has returned the value of a write that had not returned yet.
    pub(crate) is_found_early: bool,
    pub(super) is_refused: bool,
    pub(super) is_failed: bool,
    /// True once a delete has failed. Such a delete may have taken effect, and its tombstone may
    /// have been collected.
    may_be_deleted: bool,
}

/// The newest stamps that clients have seen.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Newest {
    /// The newest stamp of the writes that returned.
    written: Option<Stamp>,
    /// The newest stamp of the deletes that returned.
    deleted: Option<Stamp>,
    /// The newest stamp that a read returned.
    read: Option<Stamp>,
}

/// A client request that has not returned.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct OpenCall {
    /// The newest stamps when the client request began.
    newest: Newest,
    /// The value that the client request writes to the key, if any.
    write: Option<Value>,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.newest.written {
            Some(stamp) => write!(f, "the newest write that returned is {stamp:?}")?,
            None => write!(f, "no write has returned")?,
        }
        if let Some(stamp) = self.newest.deleted {
            write!(f, "; the newest delete is {stamp:?}")?;
        }
        if let Some(stamp) = self.newest.read {
            write!(f, "; the newest that was read is {stamp:?}")?;
        }
        write!(f, "{}", self.violations)
    }
}

impl Ghost<Variant<Database>> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        let Some(call_id) = Database::call_id(call) else {
            return;
        };
        let write = match call {
            Call::Write { writes, .. } => {
                let write = writes.iter().find(|(key, _)| key == KEY);
                write.map(|(_, value)| value.clone())
            }
            Call::Read { .. } | Call::Transact { .. } | Call::Suspect { .. } => None,
        };
        let newest = self.newest;
        self.open.insert(call_id, OpenCall { newest, write });
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        let Some(call) = self.open.remove(&answered_call(event)) else {
            self.violations.note(true, RETURN_ONCE);
            return;
        };
        match event {
            Event::Wrote { stamp, .. } => self.on_written(call, *stamp),
            Event::Read { values, stamp, .. } => self.on_read(call.newest, values, *stamp),
            Event::Replied { .. } => {}
            Event::Refused { .. } => self.is_refused = true,
            Event::Failed { .. } => {
                self.is_failed = true;
                self.may_be_deleted |= call.write == Some(None);
            }
        }
    }
}

impl History {
    /// The newest stamp of any write that has returned.
    pub(super) fn acknowledged(&self) -> Option<Stamp> {
        self.newest.written
    }

    fn on_written(&mut self, call: OpenCall, stamp: Option<Stamp>) {
        self.violations
            .note(stamp < call.newest.written, NEWER_WINS);
        self.newest.written = self.newest.written.max(stamp);
        match (call.write, stamp) {
            (Some(Some(value)), Some(stamp)) => {
                self.stamps.insert(value, stamp);
            }
            (Some(None), _) => self.newest.deleted = self.newest.deleted.max(stamp),
            (Some(Some(_)), None) | (None, _) => {}
        }
    }

    fn on_read(&mut self, began: Newest, values: &[String], reported: Option<Stamp>) {
        // For a write that has returned, use the stamp that its coordinator reported. A buggy
        // replica may have given the write another stamp.
        let known = values.first().and_then(|value| self.stamps.get(value));
        let stamp = known.copied().or(reported);
        self.is_found |= !values.is_empty();
        self.is_found_early |= self.newest.written < stamp;
        // An empty result is correct if the newest write is a delete whose tombstone was collected.
        let is_older = |newest: Option<Stamp>| {
            let is_deleted = self.may_be_deleted || newest <= began.deleted;
            stamp < newest && !(stamp.is_none() && is_deleted)
        };
        let stale = is_older(began.written);
        let backwards = is_older(began.read);
        self.violations.note(stale, REGULAR);
        self.violations.note(backwards, MONOTONIC);
        let is_back = !values.is_empty() && stamp < began.deleted;
        self.violations.note(is_back, DELETED_STAYS);
        self.newest.read = self.newest.read.max(stamp);
    }
}
