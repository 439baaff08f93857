//! Consistency levels: how many replicas have to answer.

use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use quorate_machine::NodeSet;

/// Number of replicas that have to answer before a client request returns. It is counted from the
/// replication factor, never from the nodes that are up.
#[doc(alias = "ConsistencyLevel")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Level {
    /// One replica.
    One,
    /// Two replicas.
    Two,
    /// A majority.
    Quorum,
    /// All replicas.
    All,
}

const NAMES: [(&str, Level); 4] = [
    ("ONE", Level::One),
    ("TWO", Level::Two),
    ("QUORUM", Level::Quorum),
    ("ALL", Level::All),
];

/// The error for a string that names no consistency level. The field is that string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownLevel(pub String);

impl fmt::Display for UnknownLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "there is no consistency level {:?}: name one of", self.0)?;
        NAMES.iter().try_for_each(|(name, _)| write!(f, " {name}"))
    }
}

impl core::error::Error for UnknownLevel {}

impl FromStr for Level {
    type Err = UnknownLevel;

    fn from_str(text: &str) -> Result<Self, UnknownLevel> {
        let known = NAMES.iter().find(|(name, _)| *name == text);
        known
            .map(|(_, level)| *level)
            .ok_or_else(|| UnknownLevel(text.into()))
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = NAMES.iter().find(|(_, level)| level == self);
        f.write_str(named.map_or("", |(name, _)| name))
    }
}

impl Level {
    /// Returns the number of answers that this level requires of `factor` replicas. The result may
    /// exceed `factor`, in which case the level can never be met.
    pub fn needed(self, factor: usize) -> usize {
        match self {
            Self::One => 1,
            Self::Two => 2,
            Self::Quorum => factor / 2 + 1,
            Self::All => factor,
        }
    }

    /// True if enough of a key's `replicas` have `answered`.
    pub fn is_met(self, answered: NodeSet, replicas: NodeSet) -> bool {
        answered.intersection(replicas).len() >= self.needed(replicas.len())
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn an_unknown_level_is_an_error() {
        let error = "QOURUM".parse::<Level>().expect_err("no level");
        let text = error.to_string();
        assert!(
            text.contains("QOURUM") && text.contains("ONE TWO QUORUM ALL"),
            "{text}"
        );
        for level in [Level::One, Level::Two, Level::Quorum, Level::All] {
            assert_eq!(level.to_string().parse(), Ok(level));
        }
    }

    #[test]
    fn levels_count_from_the_replication_factor() {
        let needed = |factor| {
            [Level::One, Level::Two, Level::Quorum, Level::All]
                .map(|level: Level| level.needed(factor))
        };
        assert_eq!(needed(1), [1, 2, 1, 1]);
        assert_eq!(needed(3), [1, 2, 2, 3]);
        assert_eq!(needed(5), [1, 2, 3, 5]);
    }
}
