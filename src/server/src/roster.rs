//! The addresses and keys of the members that joined after `init`, and the ids that are retired.
//!
//! Raft's log says which ids are members, but not how to reach them. Nor could it: a node that was
//! down may have to accept a new leader's key before it can get that log. So the nodes gossip a
//! [`Roster`] beside Raft's messages, and each stores its copy next to its journal.
//!
//! An id only ever moves from unknown to listed to retired. Two different listings of one id merge
//! to retired, so a node never vouches for two keys. The leader adds a learner only after a
//! majority of the voters has reported its listing, and `member add` creates the new node's journal
//! only after that, once. So at most one key for an id ever gets a journal.
//!
//! The limit: a node learns only from peers that it knows. If all of them were removed while it was
//! down, add a present member to the `[[peers]]` of its config file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::{Duration, Instant};

use quorate_machine::{NodeId, NodeSet};
use quorate_quic::{Peers, Quic};
use quorate_udp::{Received, Transport, Unsendable};
use serde::{Deserialize, Serialize};

use crate::config::{self, Config, ConfigError, Peer};

/// The name of the roster's file in the data directory.
const FILE: &str = "members.json";
/// The start of a gossip message. A message of Raft begins with the encoding of its variant.
const GOSSIP: &[u8] = b"\xff\xffquorate roster\xff\xff";
/// The time between two messages to a peer that has not reported this node's roster.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);

/// The changes to the founders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    /// The later members, whose [`Peer::address`] needs no resolving.
    pub(crate) added: BTreeMap<u64, Peer>,
    /// The ids that are never used again.
    pub(crate) retired: BTreeSet<u64>,
}

impl Roster {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.retired.extend(&other.retired);
        for (&id, peer) in &other.added {
            if self.added.entry(id).or_insert_with(|| peer.clone()) != peer {
                self.retired.insert(id);
            }
        }
        self.added.retain(|id, _| !self.retired.contains(id));
    }

    /// The present nodes, by id. An entry in the config file overrides that in the roster.
    pub(crate) fn peers(&self, config: &Config) -> BTreeMap<u64, Peer> {
        let mut peers = self.added.clone();
        peers.extend(config.peers.iter().map(|peer| (peer.id, peer.clone())));
        peers.retain(|id, _| !self.retired.contains(id));
        peers
    }

    pub(crate) fn load(data: &Path) -> Result<Self, ConfigError> {
        let path = data.join(FILE);
        if path.try_exists().is_ok_and(|exists| !exists) {
            return Ok(Self::default());
        }
        serde_json::from_str(&config::read(&path)?)
            .map_err(|error| ConfigError::Content(path, error.to_string()))
    }

    pub(crate) fn store(&self, data: &Path) -> Result<(), ConfigError> {
        let text = serde_json::to_string_pretty(self).expect("a roster has an encoding");
        config::replace(&data.join(FILE), &text)
    }
}

/// A running node's roster, which its transport shares with the threads of its clients.
#[derive(Clone)]
pub(crate) struct Gossip(Arc<Mutex<Shared>>);

struct Shared {
    me: u64,
    data: PathBuf,
    /// The peers in the config file.
    configured: BTreeSet<u64>,
    /// This node's roster, which is on its disk.
    roster: Roster,
    /// The latest roster that each peer has reported.
    reported: BTreeMap<u64, Roster>,
    next_round: Instant,
    peers: Peers,
}

#[derive(Serialize, Deserialize)]
struct Message {
    roster: Roster,
    is_reply: bool,
}

impl Gossip {
    pub(crate) fn new(config: &Config, roster: Roster, peers: Peers) -> Self {
        Self(Arc::new(Mutex::new(Shared {
            me: config.node,
            data: config.data.clone(),
            configured: config.peers.iter().map(|peer| peer.id).collect(),
            roster,
            reported: BTreeMap::new(),
            next_round: Instant::now(),
            peers,
        })))
    }

    pub(crate) fn roster(&self) -> Roster {
        self.lock().roster.clone()
    }

    /// Merges `news` into the roster, durably, and then lets the transport know.
    pub(crate) fn learn(&self, news: &Roster) -> Result<(), ConfigError> {
        let mut shared = self.lock();
        let mut merged = shared.roster.clone();
        merged.merge(news);
        if merged == shared.roster {
            return Ok(());
        }
        merged.store(&shared.data)?;
        // Removals go first, because a new member may have the address of the one it replaces.
        for &id in merged.retired.difference(&shared.roster.retired) {
            tracing::info!("n{id} is retired");
            if id != shared.me {
                shared.peers.remove(NodeId(id));
            }
        }
        for (id, peer) in &merged.added {
            let is_known = shared.roster.added.contains_key(id) || shared.configured.contains(id);
            if let (false, Ok(address), Ok(key)) =
                (is_known, peer.address.parse(), peer.key.parse())
            {
                tracing::info!("n{id} is at {address}");
                shared.peers.insert(NodeId(*id), address, key);
            }
        }
        shared.roster = merged;
        shared.next_round = Instant::now();
        Ok(())
    }

    /// Returns the roster, and the nodes that are known to have stored exactly that.
    pub(crate) fn agreement(&self) -> (Roster, NodeSet) {
        let shared = self.lock();
        let others = shared.reported.keys().filter(|id| shared.agrees(**id));
        let nodes = others.chain([&shared.me]).map(|&id| NodeId(id)).collect();
        (shared.roster.clone(), nodes)
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    fn agrees(&self, peer: u64) -> bool {
        *self.reported.get(&peer).unwrap_or(&Roster::default()) == self.roster
    }

    fn message(&self, is_reply: bool) -> Vec<u8> {
        let roster = self.roster.clone();
        let json = serde_json::to_vec(&Message { roster, is_reply });
        [GOSSIP, &json.expect("a roster has an encoding")].concat()
    }
}

/// The transport of a deployed node: QUIC, with the gossip beside it if the members can change.
pub(crate) struct Network {
    pub(crate) quic: Quic,
    pub(crate) gossip: Option<Gossip>,
}

impl Transport for Network {
    fn send(&mut self, to: NodeId, message: &[u8]) -> Result<(), Unsendable> {
        self.quic.send(to, message)
    }

    /// Raft's timers cause a turn often enough, so the gossip needs none of its own.
    fn flush(&mut self) {
        if let Some(mut shared) = self.gossip.as_ref().map(Gossip::lock)
            && shared.next_round <= Instant::now()
        {
            shared.next_round = Instant::now() + GOSSIP_INTERVAL;
            let mut peers = shared.configured.clone();
            peers.extend(shared.roster.added.keys());
            for &id in peers.difference(&shared.roster.retired) {
                if id != shared.me && !shared.agrees(id) {
                    let _ = self.quic.send(NodeId(id), &shared.message(false));
                }
            }
        }
        self.quic.flush();
    }

    fn receive(&mut self, deliver: &mut dyn FnMut(Received<'_>)) -> io::Result<()> {
        let Some(gossip) = &self.gossip else {
            return self.quic.receive(deliver);
        };
        let mut messages: Vec<(NodeId, Message)> = Vec::new();
        self.quic.receive(&mut |received| {
            if let Received::Message(from, bytes) = received
                && let Some(json) = bytes.strip_prefix(GOSSIP)
                && let Ok(message) = serde_json::from_slice(json)
            {
                messages.push((from, message));
            } else {
                deliver(received);
            }
        })?;
        for (from, message) in messages {
            if let Err(error) = gossip.learn(&message.roster) {
                tracing::error!("cannot store the members: {error}");
            }
            let mut shared = gossip.lock();
            shared.reported.insert(from.0, message.roster);
            if !message.is_reply {
                let _ = self.quic.send(from, &shared.message(true));
            }
        }
        Ok(())
    }

    fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.quic.wait(timeout)
    }

    fn waker(&self) -> Waker {
        self.quic.waker()
    }

    fn message_bytes_max(&self) -> usize {
        self.quic.message_bytes_max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_keys_for_one_id_retire_it_for_ever() {
        let listing = |key: &str| {
            let peer = Peer {
                id: 3,
                address: "127.0.0.1:7003".into(),
                clients: "127.0.0.1:6382".into(),
                key: key.into(),
            };
            Roster {
                added: [(3, peer)].into(),
                ..Roster::default()
            }
        };
        let mut roster = Roster::default();
        for key in ["a", "a"] {
            roster.merge(&listing(key));
            assert_eq!(roster, listing("a"));
        }
        for key in ["b", "b", "a"] {
            roster.merge(&listing(key));
            assert!(roster.added.is_empty() && roster.retired.contains(&3));
        }
    }
}
