//! The history variable (ghost) of the batching model. It records the calls, the server's log, and
//! the replies.

use quorate_clients::batch::{Batch, Call, Event, Outcome, Refusal};

use super::{ANSWERED_ONCE, BOUNDS, DONE_ONCE, FULL_PAGES, ITS_OWN, ORDER, READ, REFUSALS};
use crate::prelude::*;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The settings, as the server has them.
    pub(super) settings: Batch,
    /// The calls without an answer, at nodes that have not crashed since.
    open: Map<CallId, Open>,
    items: Map<u64, String>,
    /// The calls of each batcher, in the order in which it queued them.
    queued: Map<NodeId, Vec<u64>>,
    log: Vec<String>,
    pub(super) returned: BTreeSet<u64>,
    pub(super) violated: Violations,
    pub(super) reached: BTreeSet<Reached>,
}

/// A call without an answer.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Open {
    node: NodeId,
    /// The reason for which the call must be refused, or `None` if it must be accepted.
    refusal: Option<Refusal>,
    /// The number of items that a read must return.
    page_items: usize,
}

/// Situations that a world must reach, or its properties are vacuous.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Reached {
    FullBatch,
    /// A call returned while another one waits.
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
    fn call_id(call: &Call) -> Option<u64> {
        match call {
            Call::Append { call_id, .. } | Call::Read { call_id, .. } => Some(*call_id),
        }
    }

    fn finished(event: &Event) -> Option<u64> {
        match event {
            Event::Returned { call_id, .. }
            | Event::Refused { call_id, .. }
            | Event::Read { call_id, .. } => Some(*call_id),
            Event::Queued { .. } | Event::Sent { .. } | Event::Appended { .. } => None,
        }
    }

    fn on_call(&mut self, _: usize, node: NodeId, call: &Call) {
        let refusal = self.refusal(node, call);
        let (call_id, page_items) = match call {
            Call::Append { call_id, value } => {
                self.items
                    .extend(refusal.is_none().then(|| (*call_id, value.clone())));
                (*call_id, 0)
            }
            Call::Read {
                call_id,
                first,
                count,
            } => (*call_id, self.page_items(*first, *count)),
        };
        let open = Open {
            node,
            refusal,
            page_items,
        };
        self.open.insert(call_id, open);
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Queued { call_id } => {
                let open = self.open.get(call_id);
                let must_be_refused = open.is_some_and(|open| open.refusal.is_some());
                self.violated.note(must_be_refused, REFUSALS);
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
            Event::Read {
                call_id,
                first,
                values,
            } => {
                if let Some(open) = self.open.remove(call_id) {
                    self.violated.note(open.refusal.is_some(), REFUSALS);
                    self.violated
                        .note(open.page_items != values.len(), FULL_PAGES);
                }
                let first = usize::try_from(*first).unwrap_or(usize::MAX);
                let page = self.log.get(first..).unwrap_or_default();
                self.violated.note(!page.starts_with(values), READ);
                self.reach(!values.is_empty(), Reached::Page);
            }
            Event::Refused { call_id, refusal } => {
                let expected = self.open.remove(call_id).and_then(|open| open.refusal);
                self.violated.note(expected != Some(*refusal), REFUSALS);
                self.reached.insert(Reached::Refused(*refusal));
            }
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.open.retain(|_, open| open.node != node);
    }
}

impl History {
    pub(super) fn new(settings: Batch) -> Self {
        Self {
            settings,
            open: Map::new(),
            items: Map::new(),
            queued: Map::new(),
            log: Vec::new(),
            returned: BTreeSet::new(),
            violated: Violations::default(),
            reached: BTreeSet::new(),
        }
    }

    /// The reason for which a call at this node must be refused now, or `None` if it must be
    /// accepted.
    fn refusal(&self, node: NodeId, call: &Call) -> Option<Refusal> {
        let is_server = node == self.settings.server;
        let waiting = self.open.values().filter(|open| open.node == node).count();
        match call {
            Call::Read { .. } => (!is_server).then_some(Refusal::NotHere),
            Call::Append { .. } if is_server => Some(Refusal::NoBatcher),
            Call::Append { value, .. } if value.len() > self.settings.bytes_max as usize => {
                Some(Refusal::TooLong)
            }
            Call::Append { .. } => (waiting >= self.settings.queue_max).then_some(Refusal::Full),
        }
    }

    /// The number of items on the longest page that the log, the call and the limits allow.
    fn page_items(&self, first: u64, count: u32) -> usize {
        let first = usize::try_from(first).unwrap_or(usize::MAX);
        let rest = self.log.get(first..).unwrap_or_default();
        let mut items = rest
            .len()
            .min(count as usize)
            .min(self.settings.page_items_max);
        while items > 1 && rest[..items].concat().len() > self.settings.page_bytes_max {
            items -= 1;
        }
        items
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
        self.open.remove(&call_id);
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
