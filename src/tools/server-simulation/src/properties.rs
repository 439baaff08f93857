//! The safety properties that a run must keep, beside linearizability.

use std::any::Any;

use quorate_machine::protocol::Answer;
use quorate_machine::{Machine, NodeId};

use crate::violation::Violation;

/// A node of a simulation, between two turns.
pub struct SeenNode<M: Machine> {
    /// The state on its disk.
    pub durable: M::Durable,
    /// Its volatile state and its timers, if it runs.
    pub running: Option<(M::Volatile, Vec<M::Timer>)>,
}

/// A request of a run.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// The number of earlier requests in the run.
    pub number: usize,
    /// The index of its client.
    pub client: usize,
    /// The node at which it is made.
    pub node: NodeId,
}

/// Follows one run, whose requests have the type `C`, and judges it.
pub trait Watch<C>: Send + Sync {
    /// A request is made.
    fn on_call(&mut self, attempt: Attempt, request: C);

    /// A request has ended. A reply is a [`reply_text`](crate::reply_text).
    fn on_answer(&mut self, attempt: Attempt, answer: &Answer<String>);

    /// Judges the run so far. A simulation gives a [`SeenNode`] for each node, and the nemesis
    /// gives none.
    ///
    /// # Errors
    ///
    /// [`Violation::Property`].
    fn check(&mut self, nodes: Option<Vec<Box<dyn Any>>>) -> Result<(), Violation>;
}

/// The safety properties of a [`Workload`](crate::Workload).
pub trait Properties<C>: Send + Sync {
    /// Begins to follow a run. Returns `None` if there is nothing to judge.
    fn watch(&self) -> Option<Box<dyn Watch<C>>>;

    /// The properties that the runs so far could judge, and the others.
    fn coverage(&self) -> Coverage;
}

/// The names of the properties, by whether the runs could judge them.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// Those that were true whenever they were evaluated.
    pub checked: Vec<&'static str>,
    /// Those that need something that the runs do not show.
    pub unchecked: Vec<&'static str>,
}
