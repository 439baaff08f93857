//! The ways in which a client request fails.

/// The reason why a client request has no reply. Except after [`CallError::Unknown`], it has no
/// effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The protocol refused the request, as a node may do that is not the leader.
    #[error("the node refused the call: try again, or try another node")]
    Refused,
    /// The protocol gave up, the request timed out, or the node stopped meanwhile.
    #[error("the outcome is unknown: the call may have taken effect, or may do so later")]
    Unknown,
    /// The node had no room for the request in three quarters of its timeout. It works on at most
    /// 4,096 at a time.
    #[error("the node has too many calls: try again later")]
    Busy,
    /// The node no longer runs. [`Handle::join`](crate::Handle::join) returns the reason.
    #[error("the node has stopped")]
    Stopped,
}
