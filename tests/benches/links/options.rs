//! The command line.

use std::fmt;
use std::time::Duration;

use crate::cluster::{Kind, System};
use crate::scenarios::Settings;
use crate::table::{ROWS, Row};

const USAGE: &str = "\
Usage: cargo bench --bench links -- [ROW...] [SYSTEM...] [OPTION...]

Rows, all by default:
  lag  catch-up  slow-flush  long-trip  fairness  loopback-64  loopback-1
Systems, by default all that have a program:
  baseline  etcd  quorate
Options:
  --program PATH    the quorate to judge [default: the build of this tree]
  --baseline PATH   another quorate to compare with, such as a build of commit 19c1b0e
  --limit SECONDS   the longest wait for a leader, a write or a member [default: 25]
  --queue MS        the queue before the link of 10 Mbit/s [default: 40, two round trips]
  --tcp NAME        the congestion control of all TCP on that link [default: cubic]";

pub(crate) struct Options {
    pub(crate) rows: Vec<&'static Row>,
    pub(crate) systems: Vec<System>,
    pub(crate) settings: Settings,
}

/// A reason to show the usage instead of running.
pub(crate) enum UsageError {
    Help,
    Unknown { argument: String },
    BadValue { option: String },
    NoProgram { kind: Kind },
}

impl fmt::Display for UsageError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Help => {}
            Self::Unknown { argument } => writeln!(out, "Unknown argument: {argument}")?,
            Self::BadValue { option } => writeln!(out, "{option} needs a valid value.")?,
            Self::NoProgram { kind } => writeln!(out, "Name the program of {}.", kind.name())?,
        }
        out.write_str(USAGE)
    }
}

impl Options {
    pub(crate) fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, UsageError> {
        let mut program = option_env!("CARGO_BIN_EXE_quorate").map(String::from);
        let mut baseline = None;
        let mut rows = Vec::new();
        let mut kinds = Vec::new();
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
                "--program" => program = Some(value()?),
                "--baseline" => baseline = Some(value()?),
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
                    if let Some(row) = ROWS.iter().find(|row| row.name == name) {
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
            rows.extend(&ROWS);
        }
        if kinds.is_empty() {
            kinds.extend(baseline.is_some().then_some(Kind::Baseline));
            kinds.extend([Kind::Etcd, Kind::Quorate]);
        }
        let system = |kind| {
            let program = match kind {
                Kind::Baseline => baseline.clone(),
                Kind::Etcd => Some("etcd".to_owned()),
                Kind::Quorate => program.clone(),
            };
            let program = program.ok_or(UsageError::NoProgram { kind })?;
            Ok(System { kind, program })
        };
        let systems = kinds.into_iter().map(system).collect::<Result<_, _>>()?;
        Ok(Self {
            rows,
            systems,
            settings,
        })
    }
}
