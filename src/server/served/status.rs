//! A machine's part of a member's status.

use std::fmt;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::rebalance::{Stage, Step};
use serde::{Deserialize, Serialize};

/// A node's state, as its machine reports it. A fact on which a program decides has a field of its
/// own, which stays empty if the protocol has no such fact.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineStatus {
    /// Figures for people. No decision may rest on them.
    pub details: Vec<Line>,
    /// The number of keys that this node stores.
    pub keys: Option<usize>,
    /// The members that vote, if they can change. The set is empty otherwise.
    pub voters: NodeSet,
    /// The members that receive the log, but do not vote.
    pub learners: NodeSet,
    /// The hash ring, once it has changed.
    pub ring: Option<RingStatus>,
    /// The members that this node's failure detector suspects, or has declared dead.
    pub suspected: Vec<NodeId>,
    /// The latest write that a singleton service has made to this node, which is its resource.
    pub written: Option<String>,
}

/// A node's view of the hash ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingStatus {
    /// The last settled ring, and how far the change to the next one has come.
    pub stage: Stage,
    /// The members of the ring that serves reads.
    pub members: NodeSet,
}

/// A name and its value, which make one line of `INFO`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The name, in snake case.
    pub name: String,
    /// The value.
    pub figure: Figure,
}

/// The value of a [`Line`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Figure {
    /// A number, which the metrics show as the value of a gauge.
    Number(u64),
    /// Any other value, which the metrics show as a label.
    Text(String),
}

impl MachineStatus {
    /// The status with these details, and no other facts.
    pub fn new(details: impl IntoIterator<Item = Line>) -> Self {
        Self {
            details: details.into_iter().collect(),
            ..Self::default()
        }
    }

    /// This status, for a node that stores so many keys.
    #[must_use]
    pub fn with_keys(mut self, count: usize) -> Self {
        self.keys = Some(count);
        self
    }

    /// The lines that people see.
    pub fn lines(&self) -> Vec<Line> {
        let mut lines = self.details.clone();
        lines.extend(self.keys.map(|count| Line::count("keys", count)));
        if !self.voters.is_empty() {
            lines.push(Line::text("voters", self.voters));
            lines.push(Line::text("learners", self.learners));
        }
        if let Some(RingStatus { stage, members }) = self.ring {
            lines.push(Line::text("ring", format!("{stage:?}")));
            lines.push(Line::text("members", members));
        }
        lines.extend(self.written.iter().map(|it| Line::text("written", it)));
        lines
    }
}

impl RingStatus {
    /// True if no change of the ring is in progress.
    pub fn is_settled(&self) -> bool {
        self.stage.step == Step::Settled
    }
}

impl Line {
    /// A line with a number.
    pub fn number(name: &str, number: u64) -> Self {
        Self {
            name: name.into(),
            figure: Figure::Number(number),
        }
    }

    /// A line with the size of a collection.
    pub fn count(name: &str, count: usize) -> Self {
        Self::number(name, count as u64)
    }

    /// A line with any other value.
    pub fn text(name: &str, text: impl fmt::Display) -> Self {
        Self {
            name: name.into(),
            figure: Figure::Text(text.to_string()),
        }
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Text(text) => text.fmt(f),
        }
    }
}
