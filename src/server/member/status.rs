//! A member's status: one value, on which the operator's commands decide. `INFO`, the metrics and
//! `quorate status` are ways to print it.

use std::collections::BTreeSet;

use quorate_machine::{NodeId, NodeSet};
use serde::{Deserialize, Serialize};

use super::value::Value;
use crate::served::{Line, MachineStatus};

/// A member's view of itself and of its cluster.
///
/// It crosses the wire as JSON, which has the names of the fields. So a release can add a field,
/// and still work with the commands of the release before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// The name of the protocol.
    pub protocol: String,
    /// The member's ability to serve commands.
    pub readiness: Readiness,
    /// The facts that the machine reports.
    pub machine: MachineStatus,
    /// The leader, if this member knows one.
    pub leader: Option<NodeId>,
    /// The term or the view, if the protocol has leaders.
    pub term: Option<u64>,
    /// The members that have applied other data than this one, if members compare their data.
    pub differing: Option<NodeSet>,
    /// True unless a change of the voters or learners is in progress. `None` if there are none.
    pub is_membership_committed: Option<bool>,
    /// The memory that counts against the quota, if the protocol has one.
    pub memory: Option<Memory>,
    /// This member, and those to which its links work in both directions. `None` in a cluster of
    /// more than 64, where a member does not know this.
    pub reachable: Option<NodeSet>,
    /// The members that have ever reported a journal to this one.
    pub known: BTreeSet<NodeId>,
    /// The members whose journals this one rejects.
    pub rejected: BTreeSet<NodeId>,
    /// True if the others can serve without this member. `None` if the server cannot tell.
    pub may_stop: Option<bool>,
    /// The number of stored items that the protocol has yet to free.
    pub uncollected: usize,
    /// Further figures of the member's state, for people. No decision may rest on them.
    pub details: Vec<Line>,
    /// Counts of messages, commits, stored items and connections, for people. The metrics have
    /// them under names of their own.
    pub counts: Vec<Line>,
}

/// A member's ability to serve commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    /// The member would serve a command.
    Ready,
    /// Nothing is known against the member, but the server cannot tell
    /// [which members its machine needs](crate::served::Health::KNOWS_ITS_QUORUMS).
    #[default]
    Unknown,
    /// The member reaches no quorum.
    NoQuorum {
        /// The members that it reaches, including itself.
        reachable: NodeSet,
        /// An explanation for people.
        reason: String,
    },
    /// The member cannot serve for another reason, such as an election.
    NotReady {
        /// An explanation for people.
        reason: String,
    },
}

/// The memory of a keyspace, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// The size of the data and of the remembered replies.
    pub used: u64,
    /// The size beyond which a write gets the error `OOM`.
    pub quota: u64,
}

/// The reason why a member's reply gives no [`Status`].
#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    /// The member has replied with this error.
    #[error("{0}")]
    Refused(String),
    /// The reply is of another kind than a status is.
    #[error("its reply is no status")]
    OtherReply,
    /// The reply is not the JSON of a status, as happens with a member of an earlier build.
    #[error("its status cannot be read ({0}): use its version of quorate")]
    Unreadable(serde_json::Error),
}

impl Readiness {
    /// The reason why clients should use another member now, if there is one.
    pub fn obstacle(&self) -> Option<&str> {
        match self {
            Self::Ready | Self::Unknown => None,
            Self::NoQuorum { reason, .. } | Self::NotReady { reason } => Some(reason),
        }
    }
}

impl Status {
    /// The command by which a program asks a member for its status.
    pub const COMMAND: [&'static str; 2] = ["INFO", "json"];

    /// Decodes the reply to [`Status::COMMAND`].
    ///
    /// # Errors
    ///
    /// If the reply is an error, or is no status that this program can read.
    pub fn from_reply(reply: Value) -> Result<Self, StatusError> {
        if let Value::Error(why) = reply {
            return Err(StatusError::Refused(why));
        }
        let Value::Bulk(json) = reply else {
            return Err(StatusError::OtherReply);
        };
        serde_json::from_str(&json).map_err(StatusError::Unreadable)
    }

    /// Encodes the reply to [`Status::COMMAND`].
    pub(crate) fn to_reply(&self) -> Value {
        Value::Bulk(serde_json::to_string(self).expect("plain data has an encoding"))
    }

    /// The reply to Redis's `INFO`, with one `name:value` on each line.
    pub fn to_info(&self) -> String {
        let mut text = format!("# {}\r\n", self.protocol);
        for Line { name, figure } in [self.ready_line()].into_iter().chain(self.lines()) {
            text += &format!("{name}:{figure}\r\n");
        }
        text
    }

    /// All lines that people see, except for the readiness.
    pub fn lines(&self) -> Vec<Line> {
        let mut lines = self.state_lines();
        lines.extend_from_slice(&self.counts);
        lines.push(Line::count("uncollected", self.uncollected));
        lines
    }

    pub(super) fn ready_line(&self) -> Line {
        let word = match &self.readiness {
            Readiness::Ready => "yes",
            Readiness::Unknown => "unknown",
            Readiness::NoQuorum { reason, .. } | Readiness::NotReady { reason } => reason,
        };
        Line::text("ready", word)
    }

    /// The lines that have no metric of their own.
    pub(super) fn state_lines(&self) -> Vec<Line> {
        let mut lines = self.machine.lines();
        if let Some(Memory { used, quota }) = self.memory {
            // These are the names that Redis gives the two numbers.
            lines.push(Line::number("used_memory", used));
            lines.push(Line::number("maxmemory", quota));
        }
        lines.extend_from_slice(&self.details);
        if let Some(differing) = self.differing {
            let leader = self.leader.map_or("none".into(), |it| it.to_string());
            lines.push(Line::text("leader", leader));
            lines.push(Line::text("differing", differing));
        }
        if let Some(is_committed) = self.is_membership_committed {
            let stage = if is_committed {
                "committed"
            } else {
                "changing"
            };
            lines.push(Line::text("membership", stage));
        }
        if let Some(reachable) = self.reachable {
            lines.push(Line::text("reachable", reachable));
            lines.push(Line::text("known", format!("{:?}", self.known)));
        }
        if let Some(may_stop) = self.may_stop {
            lines.push(Line::text("may_stop", if may_stop { "yes" } else { "no" }));
        }
        lines.push(Line::text("rejected", format!("{:?}", self.rejected)));
        lines
    }
}
