//! The history variable (ghost) of the batching model. It records the client requests, the server's
//! log, and the replies.

use quorate_protocols::clients::batch::{Batch, Call, Event, Outcome, Refusal};

use super::{ANSWERED_ONCE, BOUNDS, DONE_ONCE, ITS_OWN, ORDER, READ};
use crate::common::prelude::*;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The settings, as the server has them.
    pub(super) settings: Batch,
    items: Map<u64, String>,
    /// The client requests of each batcher, in the order in which it queued them.
    queued: Map<NodeId, Vec<u64>>,
    log: Vec<String>,
    pub(super) returned: BTreeSet<u64>,
    pub(super) violated: Violations,
    pub(super) reached: BTreeSet<Reached>,
}

/// Situations that a model must reach, or its properties are vacuous.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Reached {
    FullBatch,
    /// A client request returned while another one waits.
    Partial,
    TooLong,
    Page,
    Refused(Refusal),
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            log,
            returned,
            violated,
            ..
        } = self;
        write!(
            f,
            "the log is {log:?}; calls {returned:?} returned{violated}"
        )
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        if let Call::Append { call_id, value } = call {
            self.items.insert(*call_id, value.clone());
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Queued { call_id } => {
                let queued = self.queued.entry_or_insert_with(node, Vec::new);
                queued.push(*call_id);
            }
            Event::Sent { items, bytes, .. } => {
                let is_beyond =
                    *items > self.settings.items_max || *bytes > self.settings.bytes_max;
                self.violated.note(is_beyond, BOUNDS);
                self.reach(*items == self.settings.items_max, Reached::FullBatch);
            }
            Event::Appended { from, value, .. } => self.on_appended(*from, value),
            Event::Returned { call_id, outcome } => self.on_returned(*call_id, *outcome),
            Event::Read { first, values, .. } => {
                let first = usize::try_from(*first).unwrap_or(usize::MAX);
                let page = self.log.get(first..).unwrap_or_default();
                self.violated.note(!page.starts_with(values), READ);
                let is_within = match values.len() {
                    0 => page.is_empty(),
                    1 => true,
                    items => {
                        items <= self.settings.page_items_max
                            && values.concat().len() <= self.settings.page_bytes_max
                    }
                };
                self.violated.note(!is_within, BOUNDS);
                self.reach(!values.is_empty(), Reached::Page);
            }
            Event::Refused { call_id, refusal } => {
                self.items.remove(call_id);
                self.reached.insert(Reached::Refused(*refusal));
            }
        }
    }
}

impl History {
    pub(super) fn new(settings: Batch) -> Self {
        Self {
            settings,
            items: Map::new(),
            queued: Map::new(),
            log: Vec::new(),
            returned: BTreeSet::new(),
            violated: Violations::default(),
            reached: BTreeSet::new(),
        }
    }

    fn reach(&mut self, is_reached: bool, what: Reached) {
        if is_reached {
            self.reached.insert(what);
        }
    }

    /// The index of an item among the items that its batcher queued.
    fn place(&self, from: NodeId, value: &str) -> Option<usize> {
        let is_it = |call_id: &u64| self.items.get(call_id).is_some_and(|item| item == value);
        self.queued.get(&from)?.iter().position(is_it)
    }

    fn on_appended(&mut self, from: NodeId, value: &str) {
        let again = self.log.iter().any(|other| other == value);
        self.violated.note(again, DONE_ONCE);
        let place = self.place(from, value);
        let is_late = self.log.iter().any(|other| {
            let other = self.place(from, other);
            other.is_some() && other > place
        });
        // An item that its batcher never queued has no place in the order at all.
        self.violated
            .note(!again && (is_late || place.is_none()), ORDER);
        self.log.push(value.to_owned());
    }

    fn on_returned(&mut self, call_id: CallId, outcome: Outcome) {
        let again = !self.returned.insert(call_id);
        self.violated.note(again, ANSWERED_ONCE);
        let Some(value) = self.items.get(&call_id) else {
            return;
        };
        let is_long = value.len() > self.settings.item_bytes_max as usize;
        let is_own = match outcome {
            Outcome::Appended(place) => {
                let place = usize::try_from(place).unwrap_or(usize::MAX);
                !is_long && self.log.get(place) == Some(value)
            }
            Outcome::TooLong => is_long,
        };
        self.violated.note(!is_own, ITS_OWN);
        self.reach(is_long, Reached::TooLong);
        self.reach(self.items.len() > self.returned.len(), Reached::Partial);
    }
}
