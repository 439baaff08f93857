//! The commands `member add` and `member remove`. [`quorate_roster`] explains why they are safe.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_journal::{JournalError, Problem};
use quorate_roster::Step;
use quorate_udp::StartError;

use super::init::{self, MOVE_ADVICE};
use super::{Cluster, ConfigFile, RETRY_PAUSE, configure, node_id, print, program, seconds};
use crate::config::{self, Config, Peer, resolve};
use crate::failure::Failure;
use crate::raft_error::NO_LEADER;
use crate::roster_file;
use crate::service::{Service, Startable};

pub(super) const HELP: &str = "\
To replace a node that has lost its disk, remove it, and then add a new one, which may have the \
same address. An id is never used again, and ids end at 63. If a command is interrupted or times \
out, repeat it. It must be able to reach the client port of some member.";

/// The time for which a leader may take over one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Subcommand)]
pub(super) enum Member {
    /// Creates the files of a new node beside the config file, and adds it as a learner. Then waits
    /// until that node is started and has caught up, and makes it a voter
    Add {
        /// The UDP address at which the others reach the new node
        #[arg(long, value_name = "HOST:PORT")]
        host: String,
        /// The TCP address of its client port [default: 127.0.0.1, and port 6379 + id]
        #[arg(long, value_name = "HOST[:PORT]")]
        clients: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Removes a node for ever. The others no longer accept its key
    Remove {
        /// The node, such as n1
        #[arg(value_parser = node_id)]
        node: u64,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Args)]
pub(super) struct Common {
    #[command(flatten)]
    config: ConfigFile,
    /// The time after which the command gives up
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "60")]
    timeout: Duration,
}

impl Member {
    pub(super) fn run(self, services: &[Service]) -> Result<(), Failure> {
        let (Self::Add { common, .. } | Self::Remove { common, .. }) = &self;
        let cluster = Cluster::open(&common.config)?;
        let service = configure(services, &cluster.config)?;
        if !service.has_membership() {
            let protocol = &cluster.config.protocol;
            return Err(Failure::invalid(format!(
                "{protocol} has no members to add or remove"
            )));
        }
        let mut change = Change {
            cluster,
            directory: common.config.path.parent().unwrap_or(Path::new("")).into(),
            deadline: Instant::now() + common.timeout,
        };
        match self {
            Self::Add { host, clients, .. } => change.add(&host, clients.as_ref(), &*service),
            Self::Remove { node, .. } => {
                change.take(&Step::Remove(node))?;
                // If the leader has removed itself, this waits until the next one knows.
                change.take(&Step::Remove(node))?;
                print(&format!(
                    "n{node} is removed. Stop it, and delete its files."
                ));
                Ok(())
            }
        }
    }
}

struct Change {
    cluster: Cluster,
    directory: PathBuf,
    deadline: Instant,
}

impl Change {
    /// The address identifies the new node when the command is repeated.
    fn add(
        &mut self,
        host: &str,
        clients: Option<&String>,
        service: &dyn Startable,
    ) -> Result<(), Failure> {
        let address = resolve(host)?;
        let has_address = |peer: &Peer| resolve(&peer.address).ok() == Some(address);
        let clients_of_nodes = self.cluster.connect_all();
        if let Some((_, Err(failure))) = clients_of_nodes.first()
            && clients_of_nodes.iter().all(|(_, client)| client.is_err())
        {
            return Err(failure.clone());
        }
        // Two commands at once could each create a journal for the same draft.
        let lock = File::open(self.directory.join(".")).map_err(Failure::invalid)?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            let mistake = "another `member add` is running in this directory";
            return Err(Failure::Refused(mistake.into()));
        }
        let drafted = (0..64).find_map(|id| {
            let draft = Config::read(&self.draft_path(id)).ok()?;
            draft.peer(id).filter(|peer| has_address(peer)).cloned()
        });
        let listed = self.cluster.peers().into_iter().find(has_address);
        if let Some(peer) = drafted.as_ref().or(listed.as_ref())
            && clients.is_some()
            && init::client_address(peer.id, clients) != peer.clients
        {
            let Peer { id, clients, .. } = peer;
            return Err(Failure::Invalid(format!(
                "n{id} has the address {address}, with the client port {clients}: give that port, \
                 or remove n{id} first"
            )));
        }
        let id = match (drafted, listed) {
            (Some(peer), _) => self.admit(peer, service)?,
            (None, Some(Peer { id, .. })) if id < self.cluster.config.founders as u64 => {
                let mistake = format!("n{id} has the address {address}: remove n{id} first");
                return Err(Failure::Invalid(mistake));
            }
            (None, Some(peer)) => peer.id,
            (None, None) => {
                let peer = self.draft(&host.into(), clients)?;
                self.admit(peer, service)?
            }
        };
        if self.take(&Step::Promote(id))? {
            print(&format!(
                "n{id} is a voter already. If it has lost its disk, remove it first."
            ));
        } else {
            print(&format!("n{id} is a voter."));
        }
        Ok(())
    }

    /// A config file has this name until its node has a journal. So a journal is created only for a
    /// node that has never run.
    fn draft_path(&self, id: u64) -> PathBuf {
        self.directory.join(format!("n{id}.draft"))
    }

    /// Chooses an id and a key, and stores them, so that a repeated command uses the same.
    fn draft(&self, host: &String, clients: Option<&String>) -> Result<Peer, Failure> {
        let Cluster { config, roster } = &self.cluster;
        let peers = roster.peers(&config.peers);
        let is_free = |id: &u64| {
            let has_file = |ending| self.directory.join(format!("n{id}{ending}")).exists();
            !peers.contains_key(id)
                && !roster.retired.contains(id)
                && !["", ".key", ".toml"].into_iter().any(has_file)
        };
        let id = (config.founders as u64..64)
            .find(is_free)
            .ok_or(Failure::invalid("all 64 ids are used up"))?;
        let secret = init::secret()?;
        let peer = init::peer(id, Some(host), clients, &secret);
        init::check_addresses(&peer, &peers.into_values().collect::<Vec<_>>())?;
        if config.password_file.is_none() && !resolve(&peer.clients)?.ip().is_loopback() {
            let advice = "give all nodes a `password_file` first";
            return Err(Failure::invalid(format!(
                "{} is not on loopback: {advice}",
                peer.clients
            )));
        }
        let draft = self.config_for(&peer);
        config::create(&self.directory.join(&draft.key_file), &secret.to_hex())?;
        draft.write(&self.draft_path(id))?;
        Ok(peer)
    }

    fn config_for(&self, new: &Peer) -> Config {
        let Cluster { config, roster } = &self.cluster;
        let mut peers = roster.peers(&config.peers);
        peers.insert(new.id, new.clone());
        let directory = std::path::absolute(self.directory.join(".")).unwrap_or_default();
        let relative = |path: &PathBuf| path.strip_prefix(&directory).unwrap_or(path).into();
        Config {
            peers: peers.into_values().collect(),
            password_file: config.password_file.as_ref().map(relative),
            ..init::config_of(new.id, config)
        }
    }

    /// Makes a drafted node a learner, and only then gives it a journal and a config file.
    fn admit(&mut self, peer: Peer, service: &dyn Startable) -> Result<u64, Failure> {
        let id = peer.id;
        let draft = self.draft_path(id);
        match self.take(&Step::Add(peer.clone())) {
            Ok(_) => {}
            Err(failure @ (Failure::Failed(_) | Failure::Invalid(_))) => {
                // The key file stays, so that the next attempt chooses another id.
                let _ = fs::remove_file(&draft);
                return Err(failure);
            }
            Err(failure) => return Err(failure),
        }
        self.cluster.connect_all();
        self.config_for(&peer).write(&draft)?;
        let config = Config::read(&draft)?;
        match service.bootstrap(&config.options()?) {
            Ok(())
            | Err(StartError::Journal(JournalError {
                problem: Problem::Exists,
                ..
            })) => {}
            Err(error) => return Err(Failure::Failed(error.to_string())),
        }
        roster_file::store(&self.cluster.roster, &config.data)?;
        let path = draft.with_extension("toml");
        config::rename(&draft, &path)?;
        print(&format!(
            "n{id} is a learner. Start it:\n\n  {} serve --config {}\n\n{MOVE_ADVICE}",
            program().display(),
            path.display()
        ));
        Ok(id)
    }

    /// Offers a step to all nodes, again and again, until one has it taken. Returns true if the
    /// step had been taken before.
    fn take(&mut self, step: &Step) -> Result<bool, Failure> {
        let json = serde_json::to_string(step).expect("a step has an encoding");
        let mut obstacle = None;
        let mut is_uncertain = false;
        loop {
            let mut unreachable = String::new();
            let mut reason = None;
            for peer in self.cluster.peers() {
                let mut client = match self.cluster.connect(&peer) {
                    Ok(client) => client,
                    Err(failure) => {
                        unreachable += &format!("; {}", failure.reason());
                        continue;
                    }
                };
                match client.request_json(&["MEMBER", "@json", &json], STEP_TIMEOUT) {
                    Err(Failure::Refused(text)) if text == NO_LEADER => {}
                    Err(Failure::Refused(text)) => reason = Some(text),
                    Err(Failure::Unknown(text)) => {
                        is_uncertain = true;
                        reason = Some(text);
                    }
                    outcome => return outcome.map(|was_done: bool| was_done && !is_uncertain),
                }
            }
            let reason = reason.unwrap_or(format!("no leader answers{unreachable}"));
            if self.deadline <= Instant::now() {
                let text = format!("{reason}. Repeat the command to finish the change");
                return Err(if is_uncertain {
                    Failure::Unknown(text)
                } else {
                    Failure::Refused(text)
                });
            }
            if obstacle.as_ref() != Some(&reason) {
                print(&format!("Waiting: {reason}."));
                obstacle = Some(reason);
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}
