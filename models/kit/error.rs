//! The errors that end a script without a verdict.

use std::error::Error;

use crate::interface::Id;

/// A bound on log indices, far above those of any run.
pub(crate) const INDEX_MAX: usize = 10_000;

/// A driver has failed, or its output was malformed.
#[derive(Debug, thiserror::Error)]
#[error("{bug}, step {step}: {fault}")]
pub struct DriverError {
    /// The bug whose script was being played.
    pub bug: String,
    /// The number of the input at which the driver failed, counted from 1 over the whole run.
    pub step: usize,
    /// The driver's own error, or the mistake in its output.
    pub fault: DriverFault,
}

/// The way in which a driver failed to take a step.
#[derive(Debug, thiserror::Error)]
pub enum DriverFault {
    /// [`Driver::step`](crate::Driver::step) returned this error.
    #[error("{0}")]
    Failed(Box<dyn Error + Send + Sync>),
    /// The output names a node that the cluster does not have, as a member or as the receiver of a
    /// message.
    #[error("there is no node {id}: number the {nodes} nodes from 0")]
    UnknownNode {
        /// The id in the output.
        id: Id,
        /// The number of nodes in the cluster.
        nodes: usize,
    },
    /// A leader's [`State::matched`](crate::State::matched) has the wrong length.
    #[error("a leader must give `matched` for each of the {nodes} nodes")]
    MatchIndices {
        /// The number of nodes in the cluster.
        nodes: usize,
    },
    /// The index in [`State::compacted`](crate::State::compacted) is implausibly high.
    #[error("`compacted` must begin with an index up to {max}", max = INDEX_MAX)]
    CompactedIndex {
        /// The index in the output.
        index: usize,
    },
    /// The [`Message::span`](crate::Message::span) of an append or a snapshot is missing, reversed
    /// or implausibly high.
    #[error("an append or snapshot needs a `span`: the previous index, then the last")]
    Span,
}
