//! The ways in which a cluster can fail a test.

use std::time::Duration;

use quorate_linearizability::Limit;
use quorate_machine::NodeId;

/// The reason why a run did not pass.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// The replies do not fit the sequential model.
    #[error("not linearizable: no order explains these requests\n    {}", conflict.join("\n    "))]
    NotLinearizable {
        /// Requests that contradict each other, each with its times and its reply.
        conflict: Vec<String>,
    },
    /// The first reply to a pipeline is a refusal, so client libraries send all of it again, but a
    /// later request has taken effect.
    #[error("a pipeline has gone on after its first request was refused: {0}")]
    RanAfterRefusal(String),
    /// One of the workload's [properties](crate::Properties) is false.
    #[error("{name:?} is violated{}", panic.as_ref().map_or_default(|text| format!(": {text}")))]
    Property {
        /// The property's name.
        name: &'static str,
        /// The message, if the property has panicked.
        panic: Option<String>,
    },
    /// The search for an order gave up, so the history may be right or wrong.
    #[error("the search for a linearization reached {0}")]
    Undecided(Limit),
    /// A node came back with a state that it never had, or with one that is older than a message or
    /// a reply that it had sent.
    #[error("{node} lost durable state in a crash\n  before: {had}\n  after:  {recovered}")]
    LostState {
        /// The node.
        node: NodeId,
        /// The durable state before the crash, or the part of it that differs.
        had: String,
        /// The durable state after it.
        recovered: String,
    },
    /// A node did not start, or stopped, though its disk had reported no error.
    #[error("{node} stopped by itself: {reason}")]
    Stopped {
        /// The node.
        node: NodeId,
        /// The error.
        reason: String,
    },
    /// The cluster does not serve, though it has no faults.
    #[error("client {client} did not complete its requests in {within:?} without faults")]
    NoReplies {
        /// The first client that still waits.
        client: usize,
        /// The time that it was given.
        within: Duration,
    },
    /// The simulation gave up, because messages or timers multiply without end.
    #[error("the nodes never come to rest: there were {0} turns and deliveries")]
    Restless(u64),
}
