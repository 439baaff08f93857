//! The file `counts.json`: the size of each world, and the length of each seeded bug's trace.
//!
//! `BLESS=1 cargo test --test claims` writes the file, with one line for each check. Nobody edits
//! it by hand, but whoever commits a changed line should be able to say why it changed.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use quorate_checker::check::{Check, Counts, Suite};
use quorate_checker::tooling::export::json;

/// The path of the file, from the root of the repository.
pub const FILE: &str = "models/protocols/counts.json";

/// The counts of checks, by their [names](name).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(pub BTreeMap<String, Counts>);

/// The error of a text that is no table of counts.
#[derive(Debug, thiserror::Error)]
#[error("{FILE} is damaged ({0}): restore it from git, and let `BLESS=1 cargo test` update it")]
pub struct Damaged(#[from] serde_json::Error);

/// The name of a check in the table, such as `raft/crash`.
pub fn name(protocol: &str, check: &Check) -> String {
    format!("{protocol}/{}", check.name())
}

impl Table {
    /// The table as it was when this crate was compiled. If the file was damaged, for example by a
    /// merge, this prints a warning and returns an empty table, so that worlds can still be
    /// checked.
    pub fn built_in() -> &'static Self {
        static TABLE: LazyLock<Table> = LazyLock::new(|| {
            include_str!("counts.json").parse().unwrap_or_else(|error| {
                eprintln!("warning: no counts are compared, because {error}");
                Table::default()
            })
        });
        &TABLE
    }

    /// Pins each check of the suite that has a line in this table.
    pub fn pin(&self, suite: Suite) -> Suite {
        let pin = |check: Check| match self.0.get(&name(suite.name, &check)) {
            Some(counts) => check.pinned(*counts),
            None => check,
        };
        Suite {
            worlds: suite.worlds.into_iter().map(pin).collect(),
            bugs: suite.bugs.into_iter().map(pin).collect(),
            ..suite
        }
    }
}

impl FromStr for Table {
    type Err = Damaged;

    fn from_str(text: &str) -> Result<Self, Damaged> {
        Ok(Self(serde_json::from_str(text)?))
    }
}

/// Prints JSON with one line for each check, so that a difference names the checks that changed.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |(name, counts)| format!("  {}: {}", json(name), json(counts));
        let lines: Vec<String> = self.0.iter().map(line).collect();
        writeln!(f, "{{\n{}\n}}", lines.join(",\n"))
    }
}
