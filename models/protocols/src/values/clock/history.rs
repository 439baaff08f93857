//! Computes the happened-before relation from the causes of events, without any clock, and checks
//! the events' timestamps against it.

use quorate_protocols::values::clock::Relation;

use super::timestamping::{Event, EventId, Process, Rules};
use super::{CLOCK_CONDITION, COUNTED, STRONG_CLOCK_CONDITION, UNIQUE};
use crate::common::prelude::*;

/// The history variable (ghost): all events so far, each with its timestamp and its causes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History<R: Rules> {
    rules: R,
    /// The events, sorted so that the history does not depend on the interleaving.
    events: Vec<Stamped<R::Stamp>>,
    pub(super) has_refused: bool,
    /// The violated properties. They are checked once, when an event is added, instead of in every
    /// state.
    pub(super) violations: Violations,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Stamped<S> {
    event: EventId,
    /// All events that happened before this event, sorted.
    before: Vec<EventId>,
    stamp: S,
}

impl<R: Rules> fmt::Debug for History<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, one) in self.events.iter().enumerate() {
            let separator = if place == 0 { "" } else { "; " };
            write!(f, "{separator}{:?} ({:?})", one.event, one.stamp)?;
            if !one.before.is_empty() {
                write!(f, " after {:?}", one.before)?;
            }
        }
        Ok(())
    }
}

impl<R: Rules> History<R> {
    pub(super) fn new(rules: R) -> Self {
        Self {
            rules,
            events: Vec::new(),
            has_refused: false,
            violations: Violations::default(),
        }
    }

    fn stamped(&self, event: EventId) -> Option<&Stamped<R::Stamp>> {
        self.events.iter().find(|one| one.event == event)
    }

    /// True if two events are concurrent.
    pub(super) fn has_concurrent_events(&self) -> bool {
        self.events.iter().any(|one| {
            self.events.iter().any(|other| {
                one.event != other.event
                    && !one.before.contains(&other.event)
                    && !other.before.contains(&one.event)
            })
        })
    }

    /// True if some event and its causes together span at least `nodes` nodes.
    pub(super) fn has_chain_through(&self, nodes: usize) -> bool {
        self.events.iter().any(|one| {
            let chain = one.before.iter().chain([&one.event]);
            let through: NodeSet = chain.map(|event| event.node).collect();
            through.len() >= nodes
        })
    }

    pub(super) fn stamps(&self) -> impl Iterator<Item = &R::Stamp> {
        self.events.iter().map(|one| &one.stamp)
    }

    fn add(&mut self, event: EventId, cause: Option<EventId>, stamp: &R::Stamp) {
        let previous = (event.number > 1).then(|| EventId {
            number: event.number - 1,
            ..event
        });
        let mut before = Vec::new();
        for direct in previous.into_iter().chain(cause) {
            before.push(direct);
            if let Some(direct) = self.stamped(direct) {
                before.extend(&direct.before);
            }
        }
        before.sort_unstable();
        before.dedup();
        let causes = before.iter().filter_map(|cause| self.stamped(*cause));
        let is_counted = R::is_counted(stamp, &mut causes.map(|cause| &cause.stamp));
        self.violations.note(!is_counted, COUNTED);
        let compare = |one, other| self.rules.compare(one, other);
        let mut is_strong = compare(stamp, stamp) == Relation::Equal;
        for other in &self.events {
            let is_cause = before.contains(&other.event);
            let relations = (compare(&other.stamp, stamp), compare(stamp, &other.stamp));
            is_strong &= relations
                == if is_cause {
                    (Relation::Before, Relation::After)
                } else {
                    (Relation::Concurrent, Relation::Concurrent)
                };
            let violations = &mut self.violations;
            violations.note(is_cause && relations.0 != Relation::Before, CLOCK_CONDITION);
            violations.note(other.stamp == *stamp, UNIQUE);
        }
        self.violations.note(!is_strong, STRONG_CLOCK_CONDITION);
        let stamped = Stamped {
            event,
            before,
            stamp: stamp.clone(),
        };
        let place = self.events.partition_point(|other| *other < stamped);
        self.events.insert(place, stamped);
    }
}

impl<R: Rules> Ghost<Process<R>> for History<R> {
    fn on_event(&mut self, _: NodeId, event: &Event<R::Stamp>) {
        match event {
            Event::Stamped {
                event,
                cause,
                stamp,
            } => self.add(*event, *cause, stamp),
            Event::Refused(_) => self.has_refused = true,
        }
    }
}
