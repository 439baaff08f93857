//! The ways in which a change of the members fails.

use quorate_machine::{NodeId, NodeSet, state};
use serde::{Deserialize, Serialize};

state! {
    pub enum Failure {
        /// No leader has taken the step.
        NotLeader,
        /// The step may have been taken, or may yet be.
        Unknown,
        Refused(MemberError),
    }
}

impl From<MemberError> for Failure {
    fn from(error: MemberError) -> Self {
        Self::Refused(error)
    }
}

/// The reason why a leader has refused a change of the members or of the leadership.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, thiserror::Error,
)]
#[non_exhaustive]
pub enum MemberError {
    /// The id is 64 or more.
    #[error("ids end at 63, and are never used again")]
    IdTooLarge,
    /// The id belongs to a node with another key, or to one that was removed.
    #[error("the id {} was given to another node, or is retired", .0.0)]
    IdTaken(NodeId),
    /// This member has the address or the key of the new node.
    #[error("{0} has that address or key: remove {0} first")]
    AddressTaken(NodeId),
    /// No node could be reached with the new node's address or key, for this reason.
    #[error("{0}")]
    Unreachable(String),
    /// The node to be promoted is no member.
    #[error("{0} is no member: add it, with a new id if it was removed")]
    NotAMember(NodeId),
    /// The node to be removed was never added.
    #[error("{0} has never been a member")]
    NeverAMember(NodeId),
    /// The node to be removed is the only voter.
    #[error("{0} is the last voter")]
    LastVoter(NodeId),
    /// The node that is to lead has no vote.
    #[error("{0} is no voter: promote it first")]
    NotAVoter(NodeId),
    /// The learner to be promoted lacks too much of the log.
    #[error("{0} has not caught up: see that it runs and can reach the leader")]
    LearnerBehind(NodeId),
    /// The cluster would have no live majority after the change.
    #[error(
        "the voters would be {voters}, of which {silent} did not answer, so the cluster would \
         stop: start those nodes, or remove them first"
    )]
    NoQuorum {
        /// The voters after the change.
        voters: NodeSet,
        /// The voters after the change that did not answer the leader.
        silent: NodeSet,
    },
    /// The node that is to lead did not take over in time.
    #[error("{0} did not take over: see that it runs and can reach the other voters")]
    NotTakenOver(NodeId),
    /// The leader is still occupied with another change, or has only just been elected.
    #[error("another change of the members or of the leader is under way")]
    ChangeUnderWay,
}
