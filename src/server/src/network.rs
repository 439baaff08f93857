//! The transport of a deployed node: QUIC, with the server's own messages beside the protocol's.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_quic::Quic;
use quorate_udp::{Options, Received, Transport, Unsendable};

use crate::config::{Config, ConfigError, Peer};
use crate::members::Links;
use crate::members::relay::{Endpoint, Relay};
use crate::quota::Quota;
use crate::roster::gossip::{Gossip, Message};
use crate::roster::{Configured, Roster};

/// No message of a protocol is encoded like these.
const PING: &[u8] = b"\xff\xffquorate ping\xff\xff";
const PONG: &[u8] = b"\xff\xffquorate pong\xff\xff";

pub(crate) struct Network {
    quic: Quic,
    /// There are none if the members cannot change.
    members: Option<(Gossip, Endpoint)>,
    probe: Arc<Probe>,
    quota: Arc<Quota>,
}

/// All that a node needs to make its [`Network`], and then what other threads have of that.
pub(crate) struct Site {
    configured: Configured,
    roster: Roster,
    has_membership: bool,
    pub(crate) quota: Arc<Quota>,
    bound: Option<(Arc<Probe>, Option<Links>)>,
}

impl Site {
    /// The site of a server.
    pub(crate) fn of_config(config: &Config, has_membership: bool) -> Result<Self, ConfigError> {
        let configured = Configured {
            node: config.node,
            founders: config.founders as u64,
            data: config.data.clone(),
            peers: config.peers.clone(),
        };
        Self::load(configured, has_membership, config.stored_bytes_max)
    }

    /// The site of an embedded node of Raft, which has no limit on its data.
    pub(crate) fn of_options(options: &Options) -> Result<Self, ConfigError> {
        let peer = |(id, key): (&NodeId, &_)| {
            let by_address = options.peers.get(id).map(ToString::to_string);
            let address = by_address.or_else(|| options.names.get(id).cloned())?;
            Some(Peer::without_clients(*id, &address, *key))
        };
        let keys = options.keys.iter().flat_map(|keys| &keys.public);
        let configured = Configured {
            node: options.node.0,
            founders: options.founders as u64,
            data: options.data.clone(),
            peers: keys.filter_map(peer).collect(),
        };
        Self::load(configured, true, u64::MAX)
    }

    fn load(
        configured: Configured,
        has_membership: bool,
        bytes_max: u64,
    ) -> Result<Self, ConfigError> {
        let roster = Roster::load(&configured.data)?;
        let nodes = roster.peers(&configured.peers).into_keys().map(NodeId);
        Ok(Self {
            quota: Quota::new(NodeId(configured.node), nodes, bytes_max),
            configured,
            roster,
            has_membership,
            bound: None,
        })
    }

    /// Leaves out the peers that were removed, whose addresses later members may have.
    pub(crate) fn without_retired(&self, mut options: Options) -> Options {
        let retired = self.roster.retired.iter().map(|id| NodeId(*id));
        for id in retired.filter(|id| id.0 != self.configured.node) {
            options.peers.remove(&id);
            options.names.remove(&id);
            if let Some(keys) = &mut options.keys {
                keys.public.remove(&id);
            }
        }
        options
    }

    pub(crate) fn bind(&mut self, options: &Options, fingerprint: u32) -> io::Result<Network> {
        let quic = Quic::bind(options, fingerprint)?;
        let probe = Arc::new(Probe::new(quic.waker()));
        let both_ends = self.has_membership.then(|| {
            let gossip = Gossip::new(self.configured.clone(), self.roster.clone(), quic.peers());
            let (relay, endpoint, asked) = Relay::new(quic.waker());
            (
                (gossip.clone(), endpoint),
                Links {
                    gossip,
                    relay,
                    asked,
                },
            )
        });
        let (members, links) = both_ends.unzip();
        self.bound = Some((Arc::clone(&probe), links));
        Ok(Network {
            quic,
            members,
            probe,
            quota: Arc::clone(&self.quota),
        })
    }

    /// Panics unless the node has started.
    pub(crate) fn into_links(self) -> (Arc<Probe>, Option<Links>) {
        self.bound.expect("a running node has a transport")
    }
}

/// Finds out which peers a node reaches. The messages of its protocol would not show that, since
/// many protocols are silent while no client calls.
pub(crate) struct Probe {
    /// The peers that have sent nothing since they were last asked.
    awaited: Mutex<NodeSet>,
    wants_pings: AtomicBool,
    waker: Waker,
}

impl Probe {
    fn new(waker: Waker) -> Self {
        Self {
            awaited: Mutex::default(),
            wants_pings: AtomicBool::new(false),
            waker,
        }
    }

    /// Asks `peers` for an answer, and returns those that have not given one after `time`.
    pub(crate) fn ask(&self, peers: NodeSet, time: Duration) -> NodeSet {
        {
            let mut awaited = self.awaited();
            *awaited = awaited.union(peers);
        }
        self.wants_pings.store(true, Ordering::SeqCst);
        self.waker.wake_by_ref();
        std::thread::sleep(time);
        self.awaited().intersection(peers)
    }

    fn awaited(&self) -> MutexGuard<'_, NodeSet> {
        self.awaited.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Transport for Network {
    fn send(&mut self, to: NodeId, message: &[u8]) -> Result<(), Unsendable> {
        self.quic.send(to, message)
    }

    /// Raft's timers cause a turn often enough, so the gossip needs none of its own.
    fn flush(&mut self) {
        let mut send = |to, message: &[u8]| _ = self.quic.send(to, message);
        if self.probe.wants_pings.swap(false, Ordering::SeqCst) {
            let awaited = *self.probe.awaited();
            awaited.iter().for_each(|peer| send(peer, PING));
        }
        if let Some((gossip, relay)) = &self.members {
            gossip.spread(&mut send);
            relay.flush(send);
        }
        self.quota.send_notices(&mut self.quic);
        self.quic.flush();
    }

    fn receive(&mut self, deliver: &mut dyn FnMut(Received<'_>)) -> io::Result<()> {
        let mut heard = NodeSet::EMPTY;
        let mut pinged = NodeSet::EMPTY;
        let mut rosters = Vec::new();
        self.quic.receive(&mut |received| {
            let Received::Message(from, bytes) = received else {
                return deliver(received);
            };
            heard = heard.union(from.into());
            if bytes == PING {
                pinged = pinged.union(from.into());
            } else if let Some(message) = self.members.as_ref().and(Message::parse(bytes)) {
                rosters.push((from, message));
            } else if let Some((_, relay)) = &mut self.members
                && relay.receive(from, bytes)
            {
                // The relay has taken it.
            } else if bytes != PONG {
                self.quota.filter(received, deliver);
            }
        })?;
        {
            let mut awaited = self.probe.awaited();
            *awaited = awaited.difference(heard);
        }
        for peer in pinged {
            let _ = self.quic.send(peer, PONG);
        }
        for (from, message) in rosters {
            if let Some((gossip, _)) = &self.members
                && let Some(reply) = gossip.receive(from, message)
            {
                let _ = self.quic.send(from, &reply);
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
