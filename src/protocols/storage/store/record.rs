//! The record of a key: value, version, term and status.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_values::kv::Records;

/// A term, with at most one leader. Terms of a member only increase.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term(pub u64);

/// Prints a compact form, which keeps traces readable.
impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

/// The last write of a key, as a member stores it.
///
/// Records are ordered by term, then by version. A leader builds on everything that was decided in
/// older terms, so its records supersede all records of those terms, even an undecided one with a
/// larger version. Two records with the same term and version have the same value, and the
/// committed one counts as newer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The term in which the record was prepared.
    pub term: Term,
    /// Number of writes of this key. A later leader that prepares the record again keeps the
    /// version.
    pub version: u64,
    /// Whether the write is known to be decided.
    pub status: Status,
    /// The value; `None` if the key is absent.
    pub value: Option<String>,
    /// The completion records of the commands on this key. The `moment` of each is a version
    /// number.
    pub sessions: Records<u64>,
}

/// The content of a write: the value, together with the completion records.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Write {
    /// The key's version number after this write.
    pub version: u64,
    /// The value; `None` deletes the key.
    pub value: Option<String>,
    /// Completion records of the commands on this key.
    pub sessions: Records<u64>,
}

impl Write {
    /// A write without completion records.
    pub fn new(version: u64, value: String) -> Self {
        Self {
            version,
            value: Some(value),
            sessions: Records::default(),
        }
    }
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_value(self.value.as_ref(), f)?;
        write!(f, " v{}", self.version)?;
        write_sessions(&self.sessions, f)
    }
}

fn write_value(value: Option<&String>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match value {
        Some(value) => write!(f, "{value:?}"),
        None => write!(f, "nothing"),
    }
}

fn write_sessions(sessions: &Records<u64>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    for (client, last) in sessions.range(..) {
        write!(f, ", c{client}{last:?}")?;
    }
    match sessions.forgotten() {
        0 => Ok(()),
        forgotten => write!(f, ", forgotten up to v{forgotten}"),
    }
}

/// Status of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Status {
    /// The write may or may not have been decided.
    Prepared,
    /// The write is known to be decided.
    Committed,
}

impl Record {
    /// A record in the prepare phase.
    pub fn prepared(term: Term, write: Write) -> Self {
        let Write {
            version,
            value,
            sessions,
        } = write;
        Self {
            term,
            version,
            status: Status::Prepared,
            value,
            sessions,
        }
    }

    /// Copies the version, the value and the completion records, without the term and the status.
    pub fn write(&self) -> Write {
        Write {
            version: self.version,
            value: self.value.clone(),
            sessions: self.sessions.clone(),
        }
    }

    /// This record as committed.
    #[must_use]
    pub fn committed(self) -> Self {
        Self {
            status: Status::Committed,
            ..self
        }
    }
}

/// Prints as `"A" v1@t2, prepared`.
impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            term,
            version,
            status,
            value,
            sessions,
        } = self;
        let status = match status {
            Status::Prepared => "prepared",
            Status::Committed => "committed",
        };
        write_value(value.as_ref(), f)?;
        write!(f, " v{version}@{term:?}, {status}")?;
        write_sessions(sessions, f)
    }
}

/// True if the record exceeds a limit, which a correct member's record never does.
pub(super) fn is_forged(key: &str, record: &Record, clients_max: u32) -> bool {
    let value = record.value.as_deref().unwrap_or_default();
    too_long(key, value) || (clients_max as usize) < record.sessions.len()
}

/// True if key or value exceeds its limit.
pub(super) fn too_long(key: &str, value: &str) -> bool {
    key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX
}
