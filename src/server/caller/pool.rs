//! The idle connections to each member.
//!
//! In some protocols a member keeps, for each connection, the versions that it has seen. [`Usage`]
//! says which clients may use a connection next. A connection enters the pool only after all its
//! replies have been read, so a late reply cannot be mistaken for the reply to another command.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::locked;
use crate::ports::redis::remote::Remote;
use quorate_machine::NodeId;

/// The maximum number of idle connections per member.
const IDLE_MAX: usize = 64;
/// The idle time after which a connection is not used again: a firewall may have forgotten it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);

/// The requests that a connection may serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    /// The requests of any client.
    Shared,
    /// The requests of the client with this id.
    Private(u64),
}

#[derive(Debug)]
struct Idle {
    remote: Remote,
    usage: Usage,
    since: Instant,
}

/// The idle connections of each member, from the oldest to the newest.
#[derive(Debug, Default)]
pub(super) struct Pool {
    idle: Mutex<BTreeMap<NodeId, VecDeque<Idle>>>,
}

impl Pool {
    /// Takes the newest connection for this usage, and drops those that the member has closed.
    pub(super) fn take(&self, node: NodeId, usage: Usage) -> Option<Remote> {
        let mut all = locked(&self.idle);
        let idle = all.get_mut(&node)?;
        idle.retain(|it| it.since.elapsed() < IDLE_TIME_MAX);
        loop {
            let index = idle.iter().rposition(|it| it.usage == usage)?;
            let remote = idle.remove(index)?.remote;
            if remote.is_usable() {
                return Some(remote);
            }
        }
    }

    /// Returns a connection to the pool. If the pool for that member is full, the oldest connection
    /// is closed.
    pub(super) fn put(&self, node: NodeId, usage: Usage, remote: Remote) {
        let mut all = locked(&self.idle);
        let idle = all.entry(node).or_default();
        if idle.len() >= IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back(Idle {
            remote,
            usage,
            since: Instant::now(),
        });
    }

    /// Closes all idle connections to a member, after one connection has failed. If the member's
    /// host has restarted, they all still look open, and each would waste an attempt.
    pub(super) fn close_member(&self, node: NodeId) {
        locked(&self.idle).remove(&node);
    }

    /// Closes the connections that only this client may use.
    pub(super) fn close_client(&self, client: u64) {
        for idle in locked(&self.idle).values_mut() {
            idle.retain(|it| it.usage != Usage::Private(client));
        }
    }
}
