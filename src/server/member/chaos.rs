//! The faults that the command `CHAOS` asks for.

use std::fmt;

use quorate_machine::NodeSet;

/// Faults to inject into a node's datagrams, for tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chaos {
    /// Drops all traffic between the node and the given nodes, in both directions.
    Cut(NodeSet),
    /// Drops the traffic from the given nodes. The node can still send to them.
    Deaf(NodeSet),
    /// Drops this percentage of the datagrams that the node sends, at random.
    Lose(u8),
    /// Delays each datagram that the node sends by up to this many milliseconds.
    Delay(u16),
    /// Ends all injected faults.
    Heal,
}

impl fmt::Display for Chaos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cut(others) => write!(f, "cut {others}"),
            Self::Deaf(others) => write!(f, "drop what arrives from {others}"),
            Self::Lose(percent) => write!(f, "lose {percent} % of what is sent"),
            Self::Delay(ms) => write!(f, "hold back what is sent for up to {ms} ms"),
            Self::Heal => f.write_str("heal what was broken"),
        }
    }
}
