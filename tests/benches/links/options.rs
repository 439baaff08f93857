//! The command line.

use std::fmt;
use std::time::Duration;

use crate::ports::Kind;
use crate::scenarios::Settings;
use crate::table::{DEPLOYING, Row, TRANSPORT, WRITES, all_rows};

const USAGE: &str = "\
Usage: cargo bench --bench links -- [ROW...] [SYSTEM...] [OPTION...]

Rows, all by default. The word before a colon selects the rows after it:
  transport:  lag  catch-up  slow-flush  long-trip  fairness  loopback-64  loopback-1
  writes:     cpu-64  cpu-pipelined
  deploying:  behind  no-name  old-name  moved  moved-stale  sigterm  rolling  tls-64
Systems, both by default:
  etcd  quorate
Options:
  --quorate PATH    the program to measure [default: the one that cargo has built]
                    Repeat it to measure several. The targets apply to the last.
  --etcd PATH       the program to compare it with [default: etcd]
  --limit SECONDS   the longest wait for a leader, a write or a member [default: 25]
  --queue MS        the queue before the link of 10 Mbit/s [default: 40, two round trips]
  --tcp NAME        the congestion control of all TCP on that link [default: cubic]";

pub(crate) struct Options {
    pub(crate) rows: Vec<&'static Row>,
    pub(crate) kinds: Vec<Kind>,
    /// The programs of quorate. If there is none, the one that cargo has built is measured.
    pub(crate) quorate: Vec<String>,
    pub(crate) etcd: String,
    pub(crate) settings: Settings,
}

/// A reason to show the usage instead of running.
pub(crate) enum UsageError {
    Help,
    Unknown { argument: String },
    BadValue { option: String },
}

impl fmt::Display for UsageError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Help => {}
            Self::Unknown { argument } => writeln!(out, "Unknown argument: {argument}")?,
            Self::BadValue { option } => writeln!(out, "{option} needs a valid value.")?,
        }
        out.write_str(USAGE)
    }
}

impl Options {
    pub(crate) fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, UsageError> {
        let mut rows = Vec::new();
        let mut kinds = Vec::new();
        let mut quorate = Vec::new();
        let mut etcd = "etcd".to_owned();
        let mut settings = Settings {
            limit: Duration::from_secs(25),
            // Linux's default algorithm. Using the machine's own setting would make runs on
            // different machines incomparable.
            congestion_control: "cubic".to_owned(),
            queue: Duration::from_millis(40),
        };
        while let Some(argument) = arguments.next() {
            let bad_value = || UsageError::BadValue {
                option: argument.clone(),
            };
            let mut value = || arguments.next().ok_or_else(bad_value);
            match argument.as_str() {
                // Cargo adds this argument.
                "--bench" => {}
                "--help" => return Err(UsageError::Help),
                "transport" => rows.extend(&TRANSPORT),
                "writes" => rows.extend(&WRITES),
                "deploying" => rows.extend(&DEPLOYING),
                "--quorate" => quorate.push(value()?),
                "--etcd" => etcd = value()?,
                "--tcp" => settings.congestion_control = value()?,
                "--queue" => {
                    let milliseconds = value()?.parse().map_err(|_| bad_value())?;
                    settings.queue = Duration::from_millis(milliseconds);
                }
                "--limit" => {
                    let seconds = value()?.parse().ok().filter(|seconds| *seconds > 0);
                    settings.limit = Duration::from_secs(seconds.ok_or_else(bad_value)?);
                }
                name => {
                    if let Some(row) = all_rows().find(|row| row.name == name) {
                        rows.push(row);
                    } else if let Some(kind) = Kind::ALL.into_iter().find(|it| it.name() == name) {
                        kinds.push(kind);
                    } else {
                        return Err(UsageError::Unknown { argument });
                    }
                }
            }
        }
        if rows.is_empty() {
            rows.extend(all_rows());
        }
        if kinds.is_empty() {
            kinds.extend(Kind::ALL);
        }
        Ok(Self {
            rows,
            kinds,
            quorate,
            etcd,
            settings,
        })
    }
}
