//! Computes the happened-before relation from the causes of events, without any clock, and checks
//! the events' timestamps against it. No client makes a request, so no history of calls applies.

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

impl<S: fmt::Debug> fmt::Display for Stamped<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ({:?})", self.event, self.stamp)
    }
}

impl<R: Rules> fmt::Debug for History<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, one) in self.events.iter().enumerate() {
            let separator = if place == 0 { "" } else { "; " };
            write!(f, "{separator}{one}")?;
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
        let stamp = stamp.clone();
        let new = Stamped {
            event,
            before,
            stamp,
        };
        self.check(COUNTED, &new, Self::counted);
        self.check(CLOCK_CONDITION, &new, Self::after_its_causes);
        self.check(UNIQUE, &new, Self::unique);
        self.check(STRONG_CLOCK_CONDITION, &new, Self::ordered_as_events);
        let place = self.events.partition_point(|other| *other < new);
        self.events.insert(place, new);
    }

    /// Skips a property that is violated already. Most clocks lack some of the properties, and
    /// would otherwise put together evidence at nearly every event.
    fn check(
        &mut self,
        property: Property,
        new: &Stamped<R::Stamp>,
        condition: fn(&Self, &Stamped<R::Stamp>) -> Result<(), Evidence>,
    ) {
        if !self.violations.of(property) {
            self.violations.check(property, condition(self, new));
        }
    }

    fn causes(&self, of: &Stamped<R::Stamp>) -> impl Iterator<Item = &Stamped<R::Stamp>> {
        self.events
            .iter()
            .filter(|one| of.before.contains(&one.event))
    }

    fn counted(&self, new: &Stamped<R::Stamp>) -> Result<(), Evidence> {
        let mut causes = self.causes(new).map(|cause| &cause.stamp);
        R::check_counter(new.event, &new.stamp, &mut causes)
    }

    fn after_its_causes(&self, new: &Stamped<R::Stamp>) -> Result<(), Evidence> {
        self.causes(new).try_for_each(|cause| {
            require!(
                self.rules.compare(&cause.stamp, &new.stamp) == Relation::Before,
                "{cause} happened before {new}, but its timestamp is not smaller."
            )
        })
    }

    fn unique(&self, new: &Stamped<R::Stamp>) -> Result<(), Evidence> {
        self.events.iter().try_for_each(|old| {
            require!(
                old.stamp != new.stamp,
                "{old} and {new} have the same timestamp."
            )
        })
    }

    fn ordered_as_events(&self, new: &Stamped<R::Stamp>) -> Result<(), Evidence> {
        let expect = |one: &Stamped<R::Stamp>, relation, other: &Stamped<R::Stamp>| {
            let found = self.rules.compare(&one.stamp, &other.stamp);
            require!(
                found == relation,
                "The events {one} and {other} are {}, but their timestamps say that they are {}.",
                in_words(relation),
                in_words(found)
            )
        };
        expect(new, Relation::Equal, new)?;
        self.events.iter().try_for_each(|old| {
            let (forward, backward) = if new.before.contains(&old.event) {
                (Relation::Before, Relation::After)
            } else {
                (Relation::Concurrent, Relation::Concurrent)
            };
            expect(old, forward, new)?;
            expect(new, backward, old)
        })
    }
}

fn in_words(relation: Relation) -> &'static str {
    match relation {
        Relation::Equal => "the same",
        Relation::Before => "cause and effect",
        Relation::After => "effect and cause",
        Relation::Concurrent => "concurrent",
    }
}

impl<R: Rules> Ghost<Variant<Process<R>>> for History<R> {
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
