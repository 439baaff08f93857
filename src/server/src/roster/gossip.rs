//! Spreads a running node's roster, and keeps its transport's peers in line with it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_machine::{NodeId, NodeSet};
use quorate_quic::Peers;
use serde::{Deserialize, Serialize};

use super::{Configured, Logged, Roster};
use crate::config::{ConfigError, Peer};

/// The start of a gossip message. A message of Raft begins with the encoding of its variant.
const PREFIX: &[u8] = b"\xff\xffquorate roster\xff\xff";
/// The time between two messages to a peer that has not reported this node's hints.
const INTERVAL: Duration = Duration::from_millis(500);

/// A running node's roster, which its transport shares with the threads of its clients.
#[derive(Clone)]
pub(crate) struct Gossip(Arc<Mutex<Shared>>);

struct Shared {
    config: Configured,
    /// This node's roster, which is on its disk.
    roster: Roster,
    /// The latest roster that each peer has reported.
    reported: BTreeMap<u64, Roster>,
    next_round: Instant,
    transport: Peers,
    /// The nodes that the transport knows.
    present: BTreeMap<u64, Peer>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Message {
    roster: Roster,
    /// The listings whose keys the sender has seen in use.
    proved: Vec<u64>,
    is_reply: bool,
}

impl Message {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes.strip_prefix(PREFIX)?).ok()
    }
}

impl Gossip {
    /// `transport` knows the configured nodes so far, except for the retired ones.
    pub(crate) fn new(config: Configured, roster: Roster, transport: Peers) -> Self {
        let known = config
            .peers
            .iter()
            .filter(|peer| !roster.retired.contains(&peer.id));
        let mut shared = Shared {
            present: known.map(|peer| (peer.id, peer.clone())).collect(),
            config,
            roster,
            reported: BTreeMap::new(),
            next_round: Instant::now(),
            transport,
        };
        shared.update_transport();
        Self(Arc::new(Mutex::new(shared)))
    }

    pub(crate) fn roster(&self) -> Roster {
        self.lock().roster.clone()
    }

    /// The present nodes, by id.
    pub(crate) fn peers(&self) -> BTreeMap<u64, Peer> {
        self.lock().present.clone()
    }

    pub(crate) fn founders(&self) -> u64 {
        self.lock().config.founders
    }

    /// Stores the roster in the present format.
    pub(crate) fn store(&self) -> Result<(), ConfigError> {
        let shared = self.lock();
        shared.roster.store(&shared.config.data)
    }

    /// Merges the hints in `news` into the roster.
    pub(crate) fn learn(&self, news: &Roster) -> Result<(), ConfigError> {
        let mut shared = self.lock();
        let mut roster = shared.roster.clone();
        roster.merge(news);
        shared.adopt(roster)
    }

    /// Retires whom the log has removed.
    pub(crate) fn follow(&self, logged: Logged) -> Result<(), ConfigError> {
        let mut shared = self.lock();
        let mut roster = shared.roster.clone();
        roster.follow(shared.config.founders, logged);
        shared.adopt(roster)
    }

    /// The nodes that are known to have stored a roster for which `is_true` holds.
    pub(crate) fn nodes_where(&self, is_true: impl Fn(&Roster) -> bool) -> NodeSet {
        let shared = self.lock();
        let all = shared.reported.iter();
        all.chain([(&shared.config.node, &shared.roster)])
            .filter(|(_, roster)| is_true(roster))
            .map(|(id, _)| NodeId(*id))
            .collect()
    }

    /// Passes the messages that are due to `send`.
    pub(crate) fn spread(&self, mut send: impl FnMut(NodeId, &[u8])) {
        let mut shared = self.lock();
        if Instant::now() < shared.next_round {
            return;
        }
        shared.next_round = Instant::now() + INTERVAL;
        for id in shared.present.keys() {
            // Even an empty roster is news, since the peer cannot know that this node has lost one.
            let reported = shared.reported.get(id);
            let agrees = reported.is_some_and(|reported| reported.has_same_hints(&shared.roster));
            if *id != shared.config.node && !agrees {
                send(NodeId(*id), &shared.message(false));
            }
        }
    }

    /// Handles a peer's message, and returns the reply if it needs one.
    pub(crate) fn receive(&self, from: NodeId, message: Message) -> Option<Vec<u8>> {
        let mut shared = self.lock();
        let mut roster = shared.roster.clone();
        roster.merge(&message.roster);
        for (&id, peer) in &message.roster.added {
            if message.proved.contains(&id) && !shared.is_proved(id) {
                roster.added.insert(id, peer.clone());
            }
        }
        if let Err(error) = shared.adopt(roster) {
            tracing::error!("cannot store the members: {error}");
        }
        shared.reported.insert(from.0, message.roster);
        (!message.is_reply).then(|| shared.message(true))
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// True if the node `id` has proved to this one that it has the key in its listing.
    fn is_proved(&self, id: u64) -> bool {
        let [listed, used] = [&self.roster.added, &self.present].map(|peers| peers.get(&id));
        (id == self.config.node || self.reported.contains_key(&id))
            && listed
                .zip(used)
                .is_some_and(|(one, other)| one.key == other.key)
    }

    /// Stores a new roster, and only then acts on it.
    fn adopt(&mut self, roster: Roster) -> Result<(), ConfigError> {
        if roster != self.roster {
            roster.store(&self.config.data)?;
            self.roster = roster;
            self.next_round = Instant::now();
            self.update_transport();
        }
        Ok(())
    }

    fn update_transport(&mut self) {
        let wanted = self.roster.peers(&self.config.peers);
        for id in self.present.keys().filter(|id| !wanted.contains_key(id)) {
            tracing::info!("n{id} is retired");
            self.transport.remove(NodeId(*id));
        }
        for (id, peer) in &wanted {
            if self.present.get(id) != Some(peer)
                && let Ok(key) = peer.key.parse()
            {
                tracing::info!("n{id} is at {}", peer.address);
                match peer.address.parse() {
                    Ok(address) => self.transport.insert(NodeId(*id), address, key),
                    Err(_) => self.transport.insert_name(NodeId(*id), &peer.address, key),
                }
            }
        }
        self.present = wanted;
    }

    fn message(&self, is_reply: bool) -> Vec<u8> {
        let roster = self.roster.clone();
        let listed = roster.added.keys().copied();
        let proved = listed.filter(|id| self.is_proved(*id)).collect();
        let json = serde_json::to_vec(&Message {
            roster,
            proved,
            is_reply,
        });
        [PREFIX, &json.expect("a roster has an encoding")].concat()
    }
}
