//! Shows a history to the workload's properties.
//!
//! A property may read the whole history, so evaluating it after each step of a long run would take
//! quadratic time, or more. The longer the history is, the more steps are therefore left out.

use std::any::Any;

use super::{Event, History};
use crate::properties::{Attempt, Watch};
use crate::violation::Violation;
use crate::workload::RequestKey;

/// No step is left out while there are fewer requests.
const SHORT_HISTORY: usize = 256;

pub(super) struct Watching {
    watch: Box<dyn Watch<RequestKey>>,
    /// The number of events that the watch has been told of.
    events: usize,
    /// The number of steps since the last evaluation.
    left_out: usize,
}

impl Watching {
    pub(super) fn new(watch: Box<dyn Watch<RequestKey>>) -> Self {
        Self {
            watch,
            events: 0,
            left_out: 0,
        }
    }
}

impl History {
    /// Notes a step of the run, and returns true if the properties are to be evaluated after it.
    pub(crate) fn is_watch_due(&mut self) -> bool {
        self.is_due_with(self.requests.len())
    }

    fn is_due_with(&mut self, requests: usize) -> bool {
        self.watching.as_mut().is_some_and(|watching| {
            watching.left_out += 1;
            watching.left_out > (requests / SHORT_HISTORY).pow(2)
        })
    }

    /// Evaluates the properties now.
    pub(crate) fn watch(&mut self, nodes: Vec<Box<dyn Any>>) -> Result<(), Violation> {
        self.watch_after(self.events.len(), Some(nodes))
    }

    /// Evaluates the properties, without any nodes, along the events that they have not seen.
    pub(super) fn watch_the_rest(&mut self) -> Result<(), Violation> {
        let seen = self
            .watching
            .as_ref()
            .map_or(usize::MAX, |watching| watching.events);
        let count = self.events.len();
        for at in seen..count {
            // Each request has two events.
            if self.is_due_with(at / 2) || at + 1 == count {
                self.watch_after(at + 1, None)?;
            }
        }
        Ok(())
    }

    fn watch_after(
        &mut self,
        events: usize,
        nodes: Option<Vec<Box<dyn Any>>>,
    ) -> Result<(), Violation> {
        let Some(watching) = &mut self.watching else {
            return Ok(());
        };
        for (_, event) in &self.events[watching.events..events] {
            let (Event::Called(number) | Event::Ended(number)) = *event else {
                continue;
            };
            let request = &self.requests[number];
            let attempt = Attempt {
                number,
                client: request.key.client,
                node: request.node,
            };
            match (event, &request.ended) {
                (Event::Ended(_), Some((_, answer))) => watching.watch.on_answer(attempt, answer),
                _ => watching.watch.on_call(attempt, request.key),
            }
        }
        watching.events = events;
        watching.left_out = 0;
        let outcome = watching.watch.check(nodes);
        outcome.inspect_err(|_| self.violated_after = Some(events))
    }
}
