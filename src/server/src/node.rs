//! A running node of any protocol, and the commands by which an operator inspects and changes it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_journal::Problem;
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{MemberChange, Membership};
use quorate_quic::Quic;
use quorate_udp::{Options, PublicKey, StartError, Statistics};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::config::{Config, Peer};
use crate::failure::Failure;
use crate::roster::{Gossip, Network, Roster};
use crate::service::{Fields, Json, Running, Startable};

/// The time for which a membership change waits for a majority to store the roster.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) running: Box<dyn Running>,
    gossip: Option<Gossip>,
}

/// A command of the client port that serves the program's own commands. It may block.
pub(crate) enum OperatorCommand {
    Node,
    Status,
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

/// The steps of `member add` and `member remove`. Only the leader takes them, and each can be
/// repeated. The reply is true if the step had been taken before.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MemberStep {
    /// Lists a new node in the roster, and makes it a learner.
    Add(Peer),
    Promote(u64),
    Remove(u64),
    /// Retires the id of a node that is no member.
    Retire(u64),
}

impl Node {
    pub(crate) fn start(config: Config, service: Arc<dyn Startable>) -> Result<Self, Failure> {
        let roster = Roster::load(&config.data)?;
        if roster.retired.contains(&config.node) {
            let id = config.node;
            return Err(Failure::invalid(format!(
                "n{id} was removed from the cluster"
            )));
        }
        let present = Config {
            peers: roster.peers(&config).into_values().collect(),
            ..config.clone()
        };
        let has_membership = service.has_membership();
        let mut gossip = None;
        let mut bind = |options: &Options, fingerprint| {
            let quic = Quic::bind(options, fingerprint)?;
            gossip = has_membership.then(|| Gossip::new(&config, roster.clone(), quic.peers()));
            let gossip = gossip.clone();
            Ok(Network { quic, gossip })
        };
        let running = service
            .start(&present.options()?, &mut bind)
            .map_err(explain_start)?;
        Ok(Self {
            config,
            running,
            gossip,
        })
    }

    pub(crate) fn execute(&self, command: OperatorCommand) -> Result<Json, Failure> {
        Ok(match command {
            OperatorCommand::Node => Json::of(&self.introduction()),
            OperatorCommand::Status => Json::of(&self.status()?),
            OperatorCommand::Member(step) => Json::of(&self.take_step(step)?),
        })
    }

    fn introduction(&self) -> Introduction {
        Introduction {
            cluster: self.config.cluster,
            node: self.config.node,
            roster: self.gossip.as_ref().map(Gossip::roster).unwrap_or_default(),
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

    fn take_step(&self, step: MemberStep) -> Result<bool, Failure> {
        let Some(gossip) = &self.gossip else {
            return Err(Failure::invalid(
                "this protocol has no members to add or remove",
            ));
        };
        let (MemberStep::Add(Peer { id, .. })
        | MemberStep::Promote(id)
        | MemberStep::Remove(id)
        | MemberStep::Retire(id)) = step;
        if id >= 64 {
            return Err(Failure::invalid("ids end at 63, and are never used again"));
        }
        let node = NodeId(id);
        let members = self.running.members()?;
        let is_member = members.everyone().contains(node);
        let roster = gossip.roster();
        let is_known = roster.retired.contains(&id) || roster.peers(&self.config).contains_key(&id);
        let change = match step {
            MemberStep::Add(peer) => {
                self.check_listing(&peer, &roster)?;
                let added = [(id, peer)].into();
                let agreed = announce(gossip, &Roster { added, ..roster }, members)?;
                if agreed.retired.contains(&id) {
                    return Err(taken(id));
                }
                (!is_member).then_some(MemberChange::AddLearner(node))
            }
            MemberStep::Promote(_) if !is_member => {
                let advice = "run `member remove` for it, and add a new node";
                return Err(Failure::invalid(format!("{node} is no member: {advice}")));
            }
            MemberStep::Promote(_) => {
                (!members.has_voter(node)).then_some(MemberChange::Promote(node))
            }
            MemberStep::Remove(_) | MemberStep::Retire(_) if !is_member && !is_known => {
                return Err(Failure::invalid(format!("{node} has never been a member")));
            }
            MemberStep::Remove(_) if members.voters == node.into() => {
                return Err(Failure::invalid(format!("{node} is the last voter")));
            }
            MemberStep::Remove(_) => is_member.then_some(MemberChange::Remove(node)),
            MemberStep::Retire(_) if is_member => {
                return Err(Failure::invalid(format!("{node} is still a member")));
            }
            MemberStep::Retire(_) => {
                let retired = [id].into();
                announce(gossip, &Roster { retired, ..roster }, members)?;
                None
            }
        };
        match change {
            Some(change) => self.running.change_members(change).map(|()| false),
            None => Ok(true),
        }
    }

    /// Refuses a listing that would keep a node from starting, or clashes with another.
    fn check_listing(&self, new: &Peer, roster: &Roster) -> Result<(), Failure> {
        let address: std::net::SocketAddr = new.address.parse().map_err(Failure::invalid)?;
        new.key.parse::<PublicKey>().map_err(Failure::invalid)?;
        if address.port() == 0 || address.ip().is_unspecified() {
            return Err(Failure::invalid(format!(
                "no node can be reached at {address}"
            )));
        }
        if roster.retired.contains(&new.id) || new.id < self.config.founders as u64 {
            return Err(taken(new.id));
        }
        for (id, peer) in roster.peers(&self.config) {
            let has_address = crate::config::resolve(&peer.address).ok() == Some(address);
            if id == new.id && peer.key != new.key {
                return Err(taken(id));
            } else if id != new.id && (has_address || peer.key == new.key) {
                let mistake = format!("n{id} has that address or key: remove n{id} first");
                return Err(Failure::Invalid(mistake));
            }
        }
        Ok(())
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

fn taken(id: u64) -> Failure {
    Failure::Failed(format!(
        "the id {id} was given to another node, or is retired"
    ))
}

/// Adds `news` to the roster, and returns the roster once a majority of the voters has stored it.
fn announce(gossip: &Gossip, news: &Roster, members: Membership) -> Result<Roster, Failure> {
    gossip
        .learn(news)
        .map_err(|error| Failure::Refused(error.to_string()))?;
    let deadline = Instant::now() + AGREEMENT_TIMEOUT;
    while Instant::now() < deadline {
        let (roster, nodes) = gossip.agreement();
        if members.is_quorum(nodes) {
            return Ok(roster);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Err(Failure::Unknown(
        "no majority of the voters has stored the new list of nodes yet".into(),
    ))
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
