//! Ids by which a node matches replies to its own requests.

use core::fmt;

use serde::{Deserialize, Serialize};

/// Identifies one operation of a node. Later operations have larger ids, even after a restart, so
/// the node can recognize a late reply to an earlier operation.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OperationId {
    /// The number of times the node had booted when the operation began.
    pub incarnation: u64,
    /// Sequence number within the incarnation.
    pub number: u64,
}

/// Prints a compact form without spaces, which keeps traces readable.
impl fmt::Debug for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.incarnation, self.number)
    }
}
