//! The transport of a deployed node: QUIC, with the server's own messages beside the protocol's.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_quic::Quic;
use quorate_udp::{Received, Transport, Unsendable};

use crate::quota::Quota;
use crate::roster::gossip::{Gossip, Message};

/// No message of a protocol is encoded like these.
const PING: &[u8] = b"\xff\xffquorate ping\xff\xff";
const PONG: &[u8] = b"\xff\xffquorate pong\xff\xff";

pub(crate) struct Network {
    pub(crate) quic: Quic,
    /// There is none if the members cannot change.
    pub(crate) gossip: Option<Gossip>,
    pub(crate) probe: Arc<Probe>,
    pub(crate) quota: Arc<Quota>,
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
    pub(crate) fn new(waker: Waker) -> Self {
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
        if let Some(gossip) = &self.gossip {
            gossip.spread(send);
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
            } else if let Some(gossip) = &self.gossip
                && let Some(message) = Message::parse(bytes)
            {
                rosters.push((gossip, from, message));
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
        for (gossip, from, message) in rosters {
            if let Some(reply) = gossip.receive(from, message) {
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
