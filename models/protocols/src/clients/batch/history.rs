//! The history variable of batching, and the properties that it judges. Besides requests and
//! replies, it records the batches and the server's log, which no client sees.

use quorate_protocols::clients::batch::{Batch, Call, Event, Outcome, Refusal};

use crate::common::prelude::*;
use crate::common::properties::EXECUTED_ONCE;

pub(super) const ORDER: Property = Property {
    name: "order is kept",
    meaning: "The items of one batcher are appended in the order of its calls.",
};
pub(super) const ANSWERED_ONCE: Property = Property {
    name: "answered once",
    meaning: "No call returns twice.",
};
pub(super) const ITS_OWN: Property = Property {
    name: "each item gets its own outcome",
    meaning: "The index in a reply is the index of the call's own item.",
    // An item is refused as too long only if it exceeds the limit.
};
pub(super) const BOUNDS: Property = Property {
    name: "bounds are kept",
    meaning: "No batch or page exceeds its limits of items and bytes.",
    // As an exception, a page always has room for one item.
};
pub(super) const READ: Property = Property {
    name: "reads return appended items",
    meaning: "A page is a contiguous part of the log that starts at the requested index.",
};

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The settings, as the server has them.
    pub(super) settings: Batch,
    items: Map<u64, String>,
    /// The client requests of each batcher, in the order in which it queued them.
    queued: Map<NodeId, Vec<u64>>,
    log: Vec<String>,
    pub(super) returned: BTreeSet<u64>,
    pub(super) violations: Violations,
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
            violations,
            ..
        } = self;
        write!(
            f,
            "the log is {log:?}; calls {returned:?} returned{violations}"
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
                let Batch {
                    items_max,
                    bytes_max,
                    ..
                } = self.settings;
                let is_within = require!(
                    *items <= items_max && *bytes <= bytes_max,
                    "{node} sends {items} items of {bytes} bytes, and a batch may have \
                     {items_max} items of {bytes_max} bytes."
                );
                self.violations.check(BOUNDS, is_within);
                self.reach(*items == self.settings.items_max, Reached::FullBatch);
            }
            Event::Appended { from, value, .. } => self.on_appended(*from, value),
            Event::Returned { call_id, outcome } => self.on_returned(*call_id, *outcome),
            Event::Read {
                call_id,
                first,
                values,
            } => self.on_read(*call_id, *first, values),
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
            violations: Violations::default(),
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
        let is_new = self.log.iter().all(|other| other != value);
        let once = require!(
            is_new,
            "The server appends {value:?} of {from} a second time."
        );
        self.violations.check(EXECUTED_ONCE, once);
        if is_new {
            self.violations
                .check(ORDER, self.require_order(from, value));
        }
        self.log.push(value.to_owned());
    }

    fn require_order(&self, from: NodeId, value: &str) -> Result<(), Evidence> {
        let place = self.place(from, value);
        require!(
            place.is_some(),
            "The server appends {value:?}, which {from} has never queued."
        )?;
        self.log.iter().try_for_each(|other| {
            require!(
                self.place(from, other) <= place,
                "{from} has queued {value:?} before {other:?}, but the server appends it later."
            )
        })
    }

    fn on_read(&mut self, call_id: CallId, first: u64, values: &[String]) {
        let rest = self.log.get(usize::try_from(first).unwrap_or(usize::MAX)..);
        let rest = rest.unwrap_or_default();
        let is_appended = require!(
            rest.starts_with(values),
            "Call {call_id} reads {values:?} from index {first}, where the server has appended \
             {rest:?}."
        );
        self.violations.check(READ, is_appended);
        let Batch {
            page_items_max,
            page_bytes_max,
            ..
        } = self.settings;
        let is_within = match values.len() {
            0 => require!(
                rest.is_empty(),
                "Call {call_id} reads nothing from index {first}, where the log has {rest:?}."
            ),
            1 => Ok(()),
            items => require!(
                items <= page_items_max && values.concat().len() <= page_bytes_max,
                "Call {call_id} reads {values:?}, and a page may have {page_items_max} items of \
                 {page_bytes_max} bytes."
            ),
        };
        self.violations.check(BOUNDS, is_within);
        self.reach(!values.is_empty(), Reached::Page);
    }

    fn on_returned(&mut self, call_id: CallId, outcome: Outcome) {
        let is_first = require!(
            self.returned.insert(call_id),
            "Call {call_id} returns a second time."
        );
        self.violations.check(ANSWERED_ONCE, is_first);
        let Some(value) = self.items.get(&call_id) else {
            return;
        };
        let item_bytes_max = self.settings.item_bytes_max;
        let is_long = value.len() > item_bytes_max as usize;
        let is_own = match outcome {
            Outcome::Appended(place) if !is_long => require!(
                self.log.get(usize::try_from(place).unwrap_or(usize::MAX)) == Some(value),
                "Call {call_id} is told that its item {value:?} has the index {place}, but the \
                 log is {:?}.",
                self.log
            ),
            Outcome::Appended(_) | Outcome::TooLong => require!(
                is_long && outcome == Outcome::TooLong,
                "Call {call_id} gets {outcome:?} for {value:?}, and an item may have \
                 {item_bytes_max} bytes."
            ),
        };
        self.violations.check(ITS_OWN, is_own);
        self.reach(is_long, Reached::TooLong);
        self.reach(self.items.len() > self.returned.len(), Reached::Partial);
    }
}
