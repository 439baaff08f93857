//! The ways in which a line can break a rule of Raft, each with the lines that it contradicts.

use std::fmt;

use quorate_machine::NodeId;

use super::claims::{Commit, Election};
use super::run::{Command, Mark, Place, Position, Source, Term};

/// A rule of Raft. It prints as a sentence, with the section of the paper.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// At most one node leads a term.
    ElectionSafety,
    /// A leader has the votes of a majority.
    MajorityOfVotes,
    /// A node votes for at most one candidate in a term.
    OneVote,
    /// A node votes only for a candidate whose log is as up to date as its own.
    UpToDate,
    /// A node keeps its term, its vote and the entries that it has acknowledged.
    Persistence,
    /// A log has only entries that leaders have created, in their order.
    LogMatching,
    /// A follower acknowledges only what the leader has sent.
    Acknowledgement,
    /// An entry is committed once a majority has stored an entry of the leader's own term.
    Commitment,
    /// A leader has every committed entry.
    LeaderCompleteness,
    /// All nodes apply the same command at an index.
    StateMachineSafety,
    /// A node applies each command once, in the order of the log.
    ApplyInOrder,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ElectionSafety => "a term has at most one leader (Election Safety, §5.2)",
            Self::MajorityOfVotes => "a leader needs the votes of a majority in its term (§5.2)",
            Self::OneVote => "a node votes for at most one candidate in a term (§5.2)",
            Self::UpToDate => {
                "a node votes only for a candidate that asks, with a log at least as up to date as \
                 its own (§5.4.1)"
            }
            Self::Persistence => {
                "a node keeps its term, its vote and the entries that it has acknowledged \
                 (Figure 2)"
            }
            Self::LogMatching => {
                "a leader only appends, and logs that share an entry are equal up to it (Log \
                 Matching, §5.3)"
            }
            Self::Acknowledgement => "a follower confirms only what the leader has sent (§5.3)",
            Self::Commitment => {
                "an index is committed only once a majority has stored an entry of the leader's \
                 own term at or above it (§5.3, §5.4.2)"
            }
            Self::LeaderCompleteness => {
                "a leader has every committed entry (Leader Completeness, §5.4)"
            }
            Self::StateMachineSafety => {
                "all nodes apply the same command at an index (State Machine Safety, §5.4.3)"
            }
            Self::ApplyInOrder => "a node applies each command once, in the log's order (§5.3)",
        })
    }
}

/// The newest entry that a node has acknowledged and must still have, with the line that has
/// acknowledged it or a later one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kept {
    pub(super) entry: Position,
    pub(super) place: Place,
}

/// A line's conflict with a rule. `term` is always that of the line.
#[derive(Clone, Debug)]
pub(super) enum Breach {
    SecondLeader {
        term: Term,
        first: Source,
    },
    TooFewVotes {
        term: Term,
        election: Election,
    },
    SecondVote {
        term: Term,
        candidate: NodeId,
        first: (NodeId, Place),
    },
    UnaskedVote {
        term: Term,
        candidate: NodeId,
    },
    VoteForOlderLog {
        term: Term,
        request: Source,
        last: Position,
        kept: Kept,
    },
    RequestWithOlderLog {
        term: Term,
        last: Position,
        kept: Kept,
    },
    StartWithOlderLog {
        last: Position,
        kept: Kept,
    },
    StartWithOlderTerm {
        found: Term,
        spoken: (Term, Place),
    },
    StartWithoutVote {
        term: Term,
        vote: (NodeId, Place),
    },
    /// The line names an entry that no leader has created before.
    UnknownEntry {
        term: Term,
        entry: Position,
    },
    /// The leader's log has `actual` in place of the entry that the line names.
    OtherEntry {
        term: Term,
        entry: Position,
        actual: Term,
        base: (Position, Place),
        /// A line that shows `actual` at that index.
        shown: Option<Source>,
    },
    SecondCommand {
        entry: Position,
        command: Command,
        first: (Command, Source),
    },
    UnsentAcknowledgement {
        term: Term,
        index: u64,
        offered: Mark,
    },
    /// The node has no reason to take the index for committed. An `Apply` has no term.
    Uncommitted {
        term: Option<Term>,
        commit: Commit,
    },
    /// The index is committed, but only by a later leader.
    CommittedLater {
        term: Term,
        commit: Commit,
        committed: u64,
    },
    IncompleteLeader {
        term: Term,
        base: (Position, Place),
        committed: (Position, Source),
    },
    OtherCommand {
        index: u64,
        command: Command,
        first: (Command, Source),
    },
    SkippedCommand {
        index: u64,
        previous: Mark,
        skipped: (u64, Source),
    },
    RepeatedApply {
        index: u64,
        previous: Mark,
    },
}

impl Breach {
    /// True if a line that the log has lost could explain this one. False for a contradiction.
    pub(super) fn rests_on_absence(&self) -> bool {
        !matches!(
            self,
            Self::SecondLeader { .. }
                | Self::SecondVote { .. }
                | Self::StartWithOlderTerm { .. }
                | Self::StartWithoutVote { .. }
                | Self::OtherEntry { .. }
                | Self::SecondCommand { .. }
                | Self::OtherCommand { .. }
        )
    }

    pub(super) fn rule(&self) -> Rule {
        match self {
            Self::SecondLeader { .. } => Rule::ElectionSafety,
            Self::TooFewVotes { .. } => Rule::MajorityOfVotes,
            Self::SecondVote { .. } => Rule::OneVote,
            Self::UnaskedVote { .. } | Self::VoteForOlderLog { .. } => Rule::UpToDate,
            Self::RequestWithOlderLog { .. }
            | Self::StartWithOlderLog { .. }
            | Self::StartWithOlderTerm { .. }
            | Self::StartWithoutVote { .. } => Rule::Persistence,
            Self::UnknownEntry { .. } | Self::OtherEntry { .. } | Self::SecondCommand { .. } => {
                Rule::LogMatching
            }
            Self::UnsentAcknowledgement { .. } => Rule::Acknowledgement,
            Self::Uncommitted { .. } | Self::CommittedLater { .. } => Rule::Commitment,
            Self::IncompleteLeader { .. } => Rule::LeaderCompleteness,
            Self::OtherCommand { .. } => Rule::StateMachineSafety,
            Self::SkippedCommand { .. } | Self::RepeatedApply { .. } => Rule::ApplyInOrder,
        }
    }
}
