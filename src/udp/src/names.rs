//! Looks up the host names of peers again and again, since an address may change or disappear.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::task::Waker;
use std::thread;
use std::time::Duration;

use quorate_machine::NodeId;

/// The time between two lookups of a name.
const INTERVAL: Duration = Duration::from_secs(2);

/// Resolves `HOST:PORT`. IPv4 is preferred, so that hosts with different resolvers agree.
///
/// # Errors
///
/// If the text has another form, or the host has no address.
pub fn resolve(name: &str) -> io::Result<SocketAddr> {
    let first = name.to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6);
    first.ok_or(ErrorKind::NotFound.into())
}

/// The names of a transport's peers. A lookup can block for seconds, so each name has a thread.
#[derive(Debug)]
pub struct Names {
    /// A thread ends when its sender is dropped.
    lookups: BTreeMap<NodeId, (String, Sender<()>)>,
    sender: Sender<Found>,
    found: Receiver<Found>,
    waker: Waker,
}

type Found = (NodeId, String, SocketAddr);

impl Names {
    /// No names yet. `waker` is woken when a lookup has found a new address.
    pub fn new(waker: Waker) -> Self {
        let (sender, found) = mpsc::channel();
        Self {
            lookups: BTreeMap::new(),
            sender,
            found,
            waker,
        }
    }

    /// Begins to look up a peer's `HOST:PORT`, in place of its earlier name.
    pub fn insert(&mut self, peer: NodeId, name: &str) {
        let (stop, stopped) = mpsc::channel();
        self.lookups.insert(peer, (name.into(), stop));
        let (name, sender, waker) = (name.to_owned(), self.sender.clone(), self.waker.clone());
        let look_up = move || {
            let mut last = None;
            loop {
                let address = resolve(&name);
                let outcome = Some(address.as_ref().ok().copied());
                match address {
                    _ if outcome == last => {}
                    Ok(address) => {
                        let _ = sender.send((peer, name.clone(), address));
                        waker.wake_by_ref();
                    }
                    // The transport keeps the last address, since the resolver may be what failed.
                    Err(error) => tracing::warn!(%peer, "cannot resolve `{name}`: {error}"),
                }
                last = outcome;
                if stopped.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        };
        let thread = thread::Builder::new().name(format!("name of {peer}"));
        if let Err(error) = thread.spawn(look_up) {
            tracing::error!(%peer, "cannot look up the peer's name: {error}");
        }
    }

    /// True if the peer has a name.
    pub fn contains(&self, peer: NodeId) -> bool {
        self.lookups.contains_key(&peer)
    }

    /// Ends the lookups for a peer.
    pub fn remove(&mut self, peer: NodeId) {
        self.lookups.remove(&peer);
    }

    /// The addresses that have changed since the last call.
    pub fn changes(&self) -> impl Iterator<Item = (NodeId, SocketAddr)> {
        self.found.try_iter().filter_map(|(peer, name, address)| {
            let (present, _) = self.lookups.get(&peer)?;
            (*present == name).then_some((peer, address))
        })
    }
}
