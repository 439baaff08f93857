//! History of reads and writes: the order of the stamps that clients saw.
//!
//! The guarantees of quorums are stated by stamps, which a history of requests and replies lacks.

use quorate_protocols::storage::database::{Call, Database, Event, Stamp, Value};

use super::properties::{DELETED_STAYS, MONOTONIC, NEWER_WINS};
use super::{KEY, answered_call};
use crate::common::prelude::*;
use crate::common::properties::{REGULAR, RETURN_ONCE};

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

    fn on_event(&mut self, node: NodeId, event: &Event) {
        let id = answered_call(event);
        let call = self.open.remove(&id);
        let is_open = require!(
            call.is_some(),
            "{node} answers call {id}, which has its answer already."
        );
        self.violations.check(RETURN_ONCE, is_open);
        let Some(call) = call else { return };
        match event {
            Event::Wrote { stamp, .. } => self.on_written(node, id, call, *stamp),
            Event::Read { values, stamp, .. } => {
                self.on_read(node, id, call.newest, values, *stamp);
            }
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

    fn on_written(&mut self, node: NodeId, id: CallId, call: OpenCall, stamp: Option<Stamp>) {
        let is_newer = require!(
            stamp >= call.newest.written,
            "{node} acknowledges a write with {}, which loses to an earlier write with {}.",
            in_words(stamp),
            in_words(call.newest.written)
        );
        self.violations
            .check(NEWER_WINS, is_newer.map_err(|why| why.with_calls([id])));
        self.newest.written = self.newest.written.max(stamp);
        match (call.write, stamp) {
            (Some(Some(value)), Some(stamp)) => {
                self.stamps.insert(value, stamp);
            }
            (Some(None), _) => self.newest.deleted = self.newest.deleted.max(stamp),
            (Some(Some(_)), None) | (None, _) => {}
        }
    }

    fn on_read(
        &mut self,
        node: NodeId,
        id: CallId,
        began: Newest,
        values: &[String],
        reported: Option<Stamp>,
    ) {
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
        let is_back = !values.is_empty() && stamp < began.deleted;
        for (property, is_wrong, earlier, newest) in [
            (REGULAR, is_older(began.written), "write", began.written),
            (MONOTONIC, is_older(began.read), "read", began.read),
            (DELETED_STAYS, is_back, "delete", began.deleted),
        ] {
            let result = require!(
                !is_wrong,
                "A read at {node} returns {values:?} with {}, but a {earlier} with {} had returned \
                 before it began.",
                in_words(stamp),
                in_words(newest)
            );
            self.violations
                .check(property, result.map_err(|why| why.with_calls([id])));
        }
        self.newest.read = self.newest.read.max(stamp);
    }
}

pub(super) fn in_words(stamp: Option<Stamp>) -> String {
    stamp.map_or_else(
        || "no stamp".to_owned(),
        |stamp| format!("the stamp {stamp:?}"),
    )
}
