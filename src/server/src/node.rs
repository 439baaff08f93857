//! A running node of any protocol, and the commands by which an operator inspects and changes it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_journal::Problem;
use quorate_roster::{Patience, Roster, Step};
use quorate_udp::{StartError, Statistics};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::config::Config;
use crate::failure::Failure;
use crate::members::JoinError;
use crate::raft_error::RaftError;
use crate::service::{Fields, Json, Running, Startable};

/// The time for which `CHECK` waits for the peers and for an obstacle to go, as after a start.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) running: Box<dyn Running>,
}

/// A command of the client port that serves the program's own commands. It may block.
pub(crate) enum OperatorCommand {
    Node,
    Status,
    /// The reply lists the peers that this node does not hear.
    Check,
    Member(Step),
}

/// The reply to `NODE`, by which a client makes sure that it has reached the node that it means.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Introduction {
    pub(crate) cluster: u64,
    pub(crate) node: u64,
    pub(crate) roster: Roster,
}

/// The reply to `STATUS`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The protocol's own fields, in the order in which they are shown.
    pub(crate) protocol: Vec<(String, serde_json::Value)>,
    pub(crate) adapter: Vec<(String, serde_json::Value)>,
    /// The reason why the node cannot serve.
    pub(crate) obstacle: Option<String>,
}

impl Node {
    pub(crate) fn start(config: Config, service: Arc<dyn Startable>) -> Result<Self, Failure> {
        let running = service.start(&config, config.options()?);
        let running = running.map_err(|error| match error {
            JoinError::Removed(_) | JoinError::Roster(_) => Failure::invalid(error),
            JoinError::Start(error) => explain_start(error),
        })?;
        Ok(Self { config, running })
    }

    /// Makes one attempt, since the command `member` reports each obstacle and tries again.
    fn take_step(&self, step: Step) -> Result<bool, RaftError> {
        let members = self.running.members();
        let outcome = members.take(members.prepare(step)?, Patience::None);
        outcome.blocking_recv().unwrap_or(Err(RaftError::Unknown))
    }

    pub(crate) fn execute(&self, command: OperatorCommand) -> Result<Json, Failure> {
        Ok(match command {
            OperatorCommand::Node => Json::of(&self.introduction()),
            OperatorCommand::Status => Json::of(&self.status()?),
            OperatorCommand::Check => Json::of(&self.check()),
            OperatorCommand::Member(_) if !self.running.members().can_change() => {
                let mistake = "this protocol has no members to add or remove";
                return Err(Failure::invalid(mistake));
            }
            OperatorCommand::Member(step) => Json::of(&self.take_step(step)?),
        })
    }

    fn introduction(&self) -> Introduction {
        Introduction {
            cluster: self.config.cluster,
            node: self.config.node,
            roster: self.running.members().roster(),
        }
    }

    pub(crate) fn status(&self) -> Result<Status, Failure> {
        let silent = |_| {
            Failure::Refused("the node is overloaded, waits for its disk, or has stopped".into())
        };
        let (fields, statistics) = self.running.status().map_err(silent)?;
        let owned = |fields: Fields| {
            let fields = fields.into_iter();
            fields.map(|(name, value)| (name.into(), value)).collect()
        };
        Ok(Status {
            protocol: owned(fields),
            adapter: owned(adapter_fields(&statistics, &self.introduction().roster)),
            obstacle: self.running.obstacle().map_err(silent)?,
        })
    }

    /// Waits until the node has heard each peer and has no obstacle, and returns the peers that it
    /// has not heard in time.
    fn check(&self) -> Vec<u64> {
        let members = self.running.members();
        let deadline = Instant::now() + CHECK_TIMEOUT;
        while Instant::now() < deadline
            && !(members.unheard().is_empty() && self.running.obstacle() == Ok(None))
        {
            std::thread::sleep(CHECK_INTERVAL);
        }
        members.unheard().iter().map(|peer| peer.0).collect()
    }
}

/// The adapter's errors name no command or config file, since they are also meant for users of the
/// library.
fn explain_start(error: StartError) -> Failure {
    let is_lost = matches!(&error, StartError::Journal(journal) if matches!(
        journal.problem,
        Problem::Missing | Problem::MissingFile | Problem::Damaged { .. } | Problem::OlderFormat(_)
    ));
    let advice = if is_lost {
        "\n`init` bootstraps a new cluster. In a cluster of Raft, `member remove` and then \
         `member add` replace a node that has lost its journal."
    } else if matches!(error, StartError::Bind(..)) {
        "\nFree that address, or change this node's `address` in the config files. If the host \
         cannot bind the address at which others reach it, set `listen`."
    } else {
        ""
    };
    Failure::Failed(format!("{error}{advice}"))
}

fn adapter_fields(statistics: &Statistics, roster: &Roster) -> Fields {
    let silent = statistics
        .silent_peers
        .iter()
        .map(|peer| peer.0)
        .filter(|id| !roster.retired.contains(id))
        .collect();
    vec![
        ("silent_peers", silent),
        ("messages_sent_total", json!(statistics.messages_sent)),
        (
            "messages_received_total",
            json!(statistics.messages_received),
        ),
        (
            "messages_unsendable_total",
            json!(statistics.messages_unsendable),
        ),
        (
            "messages_undecodable_total",
            json!(statistics.messages_undecodable),
        ),
        (
            "datagrams_dropped_total",
            json!(statistics.datagrams_dropped),
        ),
        ("datagrams_unsent_total", json!(statistics.datagrams_unsent)),
        ("journal_bytes", json!(statistics.journal.bytes)),
        ("journal_commits_total", json!(statistics.journal.commits)),
        (
            "journal_snapshots_total",
            json!(statistics.journal.snapshots),
        ),
        (
            "journal_failed_snapshots_total",
            json!(statistics.journal.failed_snapshots),
        ),
    ]
}
