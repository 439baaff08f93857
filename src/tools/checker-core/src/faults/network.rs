//! The kinds of network that a model can have.

use std::fmt;

use serde::Serialize;

use crate::states::state::DynEnvelope;

/// The faults that a model's messages may suffer. Every network may delay them for any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, schemars::JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Network {
    /// Messages are lost, repeated and reordered. This is what quorate's adapter provides.
    #[default]
    Repeating,
    /// Messages are lost and reordered, but never repeated. A message that is sent twice may
    /// arrive twice.
    AtMostOnce,
    /// The messages from one node to another arrive once and in order, as over TCP. They are lost
    /// only if their receiver crashes or their link is reset.
    Ordered {
        /// The most resets of working links in one run. A reset loses the newest messages in one
        /// direction, or all of them. A link that is cut, or that has a crashed node at either
        /// end, can be reset regardless of this budget.
        resets: u8,
    },
}

impl Network {
    /// True if a message leaves the network when it arrives.
    pub fn has_queues(self) -> bool {
        self != Self::Repeating
    }

    pub(crate) fn is_ordered(self) -> bool {
        matches!(self, Self::Ordered { .. })
    }

    pub(crate) fn resets(self) -> u8 {
        match self {
            Self::Repeating | Self::AtMostOnce => 0,
            Self::Ordered { resets } => resets,
        }
    }

    pub(crate) fn is_one_queue(self, one: &DynEnvelope, other: &DynEnvelope) -> bool {
        if self.is_ordered() {
            // A disconnect notification that a later message has overtaken is alone in a queue of
            // its own.
            one == other || one.is_queued_on(other.link()) && other.is_queued_on(one.link())
        } else {
            one.link() == other.link() && one.message == other.message
        }
    }

    /// Describes a queue of this length.
    pub fn describe_queue(self, length: u32) -> String {
        match (self.is_ordered(), length) {
            (true, 1) => "1 message".to_owned(),
            (true, _) => format!("{length} messages"),
            (false, 1) => "1 copy of a message".to_owned(),
            (false, _) => format!("{length} copies of a message"),
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Repeating => f.write_str("a network that loses, repeats and reorders messages"),
            Self::AtMostOnce => f.write_str("a network that delivers each message at most once"),
            Self::Ordered { resets: 1 } => f.write_str("ordered links with a budget of 1 reset"),
            Self::Ordered { resets } => write!(f, "ordered links with a budget of {resets} resets"),
        }
    }
}
