//! The ways in which a request to a node of Raft fails.

use quorate_machine::NodeId;
use quorate_machine::encoding::Unencodable;
use quorate_roster::MemberError;
use quorate_udp::CallError;

use crate::failure::Failure;

/// The text of a [`RaftError::NotLeader`] that names no leader.
pub(crate) const NO_LEADER: &str = "this node is not the leader, and knows none";

/// The reason why a request to a [`RaftNode`](crate::RaftNode) has no reply. Except after
/// [`Unknown`](Self::Unknown) and [`ReplyLost`](Self::ReplyLost), it has had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RaftError {
    /// The node had no room for the request within its timeout. Slow down, and try again.
    #[error("the node is overloaded: try again later")]
    Busy,
    /// No leader took the request within its timeout. Try again, here or at another node.
    #[error("{}", not_leader(*.leader))]
    NotLeader {
        /// The leader that this node knows of now. There is none while it reaches no majority.
        leader: Option<NodeId>,
    },
    /// The node no longer runs. [`RaftNode::stopped`](crate::RaftNode::stopped) gives the reason.
    #[error("the node has stopped")]
    Stopped,
    /// This node knows that it is no longer a member. Shut it down, and use another.
    #[error("the node was removed from the cluster")]
    Removed,
    /// The command of [`RaftNode::call_in_term`](crate::RaftNode::call_in_term) has reached the
    /// leader of another term.
    #[error("the leader's term is {term}, not the one that the command requires")]
    OtherTerm {
        /// The term of that leader.
        term: u64,
    },
    /// The request may have taken effect, may do so later, or never.
    #[error("the outcome is unknown: the call may have taken effect, or may do so later")]
    Unknown,
    /// The command has taken effect, but its reply does not survive its encoding.
    #[error("the command was executed, but its reply cannot be read")]
    ReplyLost,
    /// The command does not survive its encoding.
    #[error(transparent)]
    Unencodable(#[from] Unencodable),
    /// The encoded command is too long.
    #[error("a command has at most {bytes_max} bytes")]
    TooLong {
        /// The limit.
        bytes_max: u32,
    },
    /// A read has panicked, or its reply does not survive its encoding.
    #[error("{0}")]
    ReadFailed(String),
    /// The command is a read in this node's state, but not in the leader's. Try again.
    #[error("this node lags behind the leader")]
    NotARead,
    /// The state has a version that lacks the command, or that is not of the type to be read.
    #[error(
        "the state has version {version}, which lacks this command: run the new program at all \
         nodes, and upgrade the state"
    )]
    OtherVersion {
        /// The version of the state.
        version: u32,
    },
    /// An upgrade names a version that this program does not have.
    #[error("this node's program has the versions {oldest}..={latest}, not {version}")]
    NoSuchVersion {
        /// The version that was asked for.
        version: u32,
        /// The earliest version of this program.
        oldest: u32,
        /// Its latest version.
        latest: u32,
    },
    /// The commands that were to be followed are no longer available. Go on from
    /// [`RaftNode::state`](crate::RaftNode::state).
    #[error("this node keeps the commands, or their replies, only from index {first} on")]
    Compacted {
        /// The first index from which this node can be followed.
        first: u64,
    },
    /// A command that was to be followed is of another version, and does not fit this one's type,
    /// or its reply cannot be read. Go on from [`RaftNode::state`](crate::RaftNode::state).
    #[error("the command at index {index} or its reply does not fit this program")]
    Undecodable {
        /// The index of its entry.
        index: u64,
    },
    /// The leader has refused a change of the members or of the leadership.
    #[error(transparent)]
    Member(#[from] MemberError),
}

fn not_leader(leader: Option<NodeId>) -> String {
    leader.map_or(NO_LEADER.into(), |leader| {
        format!("the leader, {leader}, has not taken the request")
    })
}

/// A refusal names no leader, since only the node's state knows that.
impl From<CallError> for RaftError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused => Self::NotLeader { leader: None },
            CallError::Unknown => Self::Unknown,
            CallError::Busy => Self::Busy,
            CallError::Stopped => Self::Stopped,
        }
    }
}

impl RaftError {
    /// The error of a request that changes nothing, and so has no unknown outcome.
    pub(crate) fn of_read(error: CallError) -> Self {
        match error {
            CallError::Unknown => CallError::Refused.into(),
            CallError::Refused | CallError::Busy | CallError::Stopped => error.into(),
        }
    }

    /// The error of a look at the node's own state, which is lost only if the node stops.
    pub(crate) fn of_inspection(error: CallError) -> Self {
        match error {
            CallError::Busy => Self::Busy,
            CallError::Refused | CallError::Unknown | CallError::Stopped => Self::Stopped,
        }
    }
}

impl From<RaftError> for Failure {
    fn from(error: RaftError) -> Self {
        use MemberError as Member;

        let kind = match error {
            RaftError::Unknown | RaftError::ReplyLost => Self::Unknown,
            RaftError::Compacted { .. }
            | RaftError::Undecodable { .. }
            | RaftError::OtherTerm { .. }
            | RaftError::Member(Member::IdTaken(_)) => Self::Failed,
            RaftError::Busy
            | RaftError::NotLeader { .. }
            | RaftError::Stopped
            | RaftError::Removed
            | RaftError::NotARead
            | RaftError::OtherVersion { .. }
            | RaftError::Member(
                Member::LearnerBehind(_)
                | Member::NoQuorum { .. }
                | Member::NotTakenOver(_)
                | Member::ChangeUnderWay,
            ) => Self::Refused,
            RaftError::Unencodable(_)
            | RaftError::TooLong { .. }
            | RaftError::ReadFailed(_)
            | RaftError::NoSuchVersion { .. }
            | RaftError::Member(_) => Self::Invalid,
        };
        kind(error.to_string())
    }
}
