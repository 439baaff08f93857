//! A running node of any protocol, and the commands by which an operator inspects and changes it.

mod members;

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_journal::Problem;
use quorate_machine::{NodeId, NodeSet};
use quorate_quic::Quic;
use quorate_udp::{Options, StartError, Statistics, Transport as _};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::config::Config;
use crate::failure::Failure;
use crate::network::{Network, Probe};
use crate::quota::Quota;
use crate::roster::Roster;
use crate::roster::gossip::Gossip;
use crate::service::{Fields, Json, Running, Startable};
pub(crate) use members::MemberStep;

/// The time for which `CHECK` waits for the peers and for an obstacle to go, as after a start.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) running: Box<dyn Running>,
    gossip: Option<Gossip>,
    probe: Arc<Probe>,
}

/// A command of the client port that serves the program's own commands. It may block.
pub(crate) enum OperatorCommand {
    Node,
    Status,
    /// The reply lists the peers that this node does not hear.
    Check,
    Member(MemberStep),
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
        let roster = Roster::load(&config.data)?;
        let mut present = config.clone();
        present
            .peers
            .retain(|peer| peer.id == config.node || !roster.retired.contains(&peer.id));
        let has_membership = service.has_membership();
        let quota = Quota::new(&Config {
            peers: roster.peers(&config).into_values().collect(),
            ..config.clone()
        });
        let mut shared = None;
        let mut bind = |options: &Options, fingerprint| {
            let quic = Quic::bind(options, fingerprint)?;
            let gossip = has_membership
                .then(|| Gossip::new(&config, roster.clone(), quic.peers(), &present.peers));
            let probe = Arc::new(Probe::new(quic.waker()));
            shared = Some((gossip.clone(), Arc::clone(&probe)));
            Ok(Network {
                quic,
                gossip,
                probe,
                quota: Arc::clone(&quota),
            })
        };
        let running = service
            .start(&present.options()?, &mut bind, &quota)
            .map_err(explain_start)?;
        let (gossip, probe) = shared.expect("a running node has a transport");
        let node = Self {
            config,
            running,
            gossip,
            probe,
        };
        if let Some(gossip) = &node.gossip {
            gossip.store()?;
            // If this fails, the node has stopped, and `serve` reports why.
            let id = node.config.node;
            if node.follow_log().is_ok() && gossip.roster().retired.contains(&id) {
                return Err(Failure::invalid(format!(
                    "n{id} was removed from the cluster"
                )));
            }
        }
        Ok(node)
    }

    pub(crate) fn execute(&self, command: OperatorCommand) -> Result<Json, Failure> {
        Ok(match command {
            OperatorCommand::Node => Json::of(&self.introduction()),
            OperatorCommand::Status => Json::of(&self.status()?),
            OperatorCommand::Check => Json::of(&self.check()),
            OperatorCommand::Member(step) => Json::of(&self.take_step(step)?),
        })
    }

    fn introduction(&self) -> Introduction {
        Introduction {
            cluster: self.config.cluster,
            node: self.config.node,
            roster: self.gossip.as_ref().map_or_default(Gossip::roster),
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
        let peers = self.introduction().roster.peers(&self.config);
        let others = peers.into_keys().filter(|id| *id != self.config.node);
        let mut unheard: NodeSet = others.map(NodeId).collect();
        let deadline = Instant::now() + CHECK_TIMEOUT;
        while Instant::now() < deadline
            && !(unheard.is_empty() && self.running.obstacle() == Ok(None))
        {
            unheard = self.probe.ask(unheard, CHECK_INTERVAL);
        }
        unheard.iter().map(|peer| peer.0).collect()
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
