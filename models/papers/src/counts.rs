//! The file `counts.json`: the size of each model, and the length of each seeded bug's trace.
//!
//! `BLESS=1 cargo test --test verify` writes the file, with one line for each check. Nobody edits
//! it by hand, but whoever commits a changed line should be able to say why it changed.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;
use std::sync::LazyLock;
use std::{fmt, fs, io};

use quorate_checker::check::{Check, Counts, Suite};
use quorate_checker::tooling::export::json;

use crate::ROOT;

/// The path of the file, from the root of the repository.
pub const FILE: &str = "models/counts.json";

/// The counts of checks, by their [names](name).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(pub BTreeMap<String, Counts>);

/// The reason why there is no table of counts.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    #[error("{FILE} cannot be read ({0})")]
    Io(#[from] io::Error),
    #[error("{FILE} is damaged ({0}): restore it from git, and let `BLESS=1 cargo test` update it")]
    Damaged(#[from] serde_json::Error),
}

/// The name of a check in the table, such as `raft/crash`.
pub fn name(protocol: &str, check: &Check) -> String {
    format!("{protocol}/{}", check.name())
}

impl Table {
    /// Reads the table from the checkout in which this crate was built.
    ///
    /// # Errors
    ///
    /// If the file is missing, or is damaged, for example by a merge.
    pub fn read() -> Result<Self, Unreadable> {
        fs::read_to_string(Path::new(ROOT).join(FILE))?.parse()
    }

    /// The table as it was on the first call. If it cannot be read, this prints a warning and
    /// returns an empty table, so that models can still be checked.
    pub fn stored() -> &'static Self {
        static TABLE: LazyLock<Table> = LazyLock::new(|| {
            Table::read().unwrap_or_else(|error| {
                eprintln!("warning: no counts are compared, because {error}");
                Table::default()
            })
        });
        &TABLE
    }

    /// Makes each check of the suite expect the counts that this table has for it, if any.
    pub fn pin(&self, suite: Suite) -> Suite {
        let pin = |check: Check| match self.0.get(&name(suite.name, &check)) {
            Some(counts) => check.pinned(*counts),
            None => check,
        };
        Suite {
            models: suite.models.into_iter().map(pin).collect(),
            bugs: suite.bugs.into_iter().map(pin).collect(),
            ..suite
        }
    }
}

impl FromStr for Table {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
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
