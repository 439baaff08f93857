//! Reloads the addresses and keys of the other members, and this member's passwords and
//! certificates, while it runs.
//!
//! The settings are read again on request (SIGHUP for `quorate serve`), and host names are resolved
//! again every few seconds. Both happen on a thread of their own, as a name service may be slow.
//!
//! A new key ends the connections with a member that still runs with the old one. If that
//! would leave no quorum, the new settings wait until that member stops or others return.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_machine::{NodeId, NodeSet};
use quorate_runtime::Identity;

use crate::locked;
use crate::settings::credentials::Admission;
use crate::settings::profile::Profile;
use crate::settings::{Cluster, ConfigurationError, LocalMember, Settings, UNRESOLVED};

const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

/// Reads a member's settings.
pub(crate) type Source = Arc<dyn Fn() -> Result<Settings, ConfigurationError> + Send + Sync>;

/// The state of the thread that keeps a running member's settings current.
pub(crate) struct Reloader {
    pub(crate) me: NodeId,
    /// The addresses on which this member listens until it stops.
    pub(crate) local: LocalMember,
    pub(crate) source: Source,
    pub(crate) settings: Settings,
    pub(crate) cluster: Arc<Mutex<Cluster>>,
    pub(crate) admission: Arc<Mutex<Admission>>,
    /// The protocols that the settings may name.
    pub(crate) protocols: Vec<Profile>,
    /// Computes the labels of this member, which new settings must not change.
    pub(crate) identity: Box<dyn Fn(&Cluster) -> Identity + Send>,
}

/// The event loop's side of reloading: it receives new settings, and decides when to apply them.
pub(crate) struct Reloads {
    me: NodeId,
    receiver: Receiver<Cluster>,
    applied: Cluster,
    deferred: Option<Cluster>,
    /// Dropping this ends the thread.
    _running: Sender<()>,
}

impl Reloads {
    /// The settings to apply now, if any. `depends_on` says whether this member would lose its
    /// quorum without the given members, and `is_reachable` says whether the given member answers.
    pub(crate) fn due(
        &mut self,
        depends_on: impl Fn(NodeSet) -> bool,
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Option<&Cluster> {
        let received = self.receiver.try_iter().last();
        let is_new = received.is_some();
        let new = received.or(self.deferred.take())?;
        let old = &self.applied;
        let is_changed = |node: &NodeId| {
            !new.members.contains_key(node)
                || old.public_keys.get(node) != new.public_keys.get(node)
        };
        let others = old.members.keys().copied().filter(|it| *it != self.me);
        let changed: NodeSet = others.filter(is_changed).collect();
        if depends_on(changed) {
            if is_new {
                tracing::warn!(
                    node = %self.me,
                    event = "reload_deferred",
                    "the new settings would end the sessions with {changed}, and leave no quorum: \
                     they take effect when those have restarted, or other members return"
                );
            }
            // Part of the change is applied now: only the members that still answer keep their old
            // key. A member that does not answer may have restarted with its new key, and
            // could otherwise never restore the quorum.
            let mut partial = new.clone();
            for node in changed.iter().filter(|node| is_reachable(*node)) {
                let address = old.members.get(&node).map(|it| (node, *it));
                let key = old.public_keys.get(&node).map(|it| (node, *it));
                partial
                    .members
                    .extend(address.filter(|_| !new.members.contains_key(&node)));
                partial.public_keys.extend(key);
            }
            self.deferred = Some(new);
            if partial == self.applied {
                return None;
            }
            self.applied = partial;
        } else {
            self.applied = new;
        }
        Some(&self.applied)
    }
}

impl Reloader {
    /// Keeps `cluster` current on a new thread, which reads the settings whenever `is_requested` is
    /// set. The [`Reloads`] get each new value, and the thread ends when they are dropped.
    pub(crate) fn start(
        mut self,
        is_requested: Arc<AtomicBool>,
    ) -> io::Result<(Reloads, JoinHandle<()>)> {
        let (running, stopped) = channel();
        let (sender, receiver) = channel();
        let reloads = Reloads {
            me: self.me,
            receiver,
            applied: locked(&self.cluster).clone(),
            deferred: None,
            _running: running,
        };
        self.log_unusable_addresses();
        let run = move || {
            let mut resolved_at = Instant::now();
            // The interval grows with the cluster, so that a member resolves no more names per
            // second than in a cluster of 64.
            let blocks = locked(&self.cluster).members.len().div_ceil(64);
            let interval = RESOLVE_INTERVAL * u32::try_from(blocks).unwrap_or(1);
            while stopped.recv_timeout(SIGNAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if is_requested.swap(false, Ordering::Relaxed) {
                    self.reload();
                } else if resolved_at.elapsed() < interval || !self.has_names() {
                    continue;
                }
                resolved_at = Instant::now();
                if let Ok(cluster) = self.resolve(&self.settings)
                    && std::mem::replace(&mut *locked(&self.cluster), cluster.clone()) != cluster
                {
                    self.log_unusable_addresses();
                    // An error means that the member has stopped.
                    let _ = sender.send(cluster);
                }
            }
        };
        let thread = thread::Builder::new().name("reload".into()).spawn(run)?;
        Ok((reloads, thread))
    }

    /// True if an address of a member is a host name.
    fn has_names(&self) -> bool {
        let members = self.settings.members.iter().flatten();
        let mut addresses = members.flat_map(|it| it.clients.iter().chain([&it.address]));
        addresses.any(|it| it.parse::<SocketAddr>().is_err())
    }

    fn reload(&mut self) {
        let settings = (self.source)().map_err(|error| error.to_string());
        match settings.and_then(|settings| Ok((self.resolve(&settings)?, settings))) {
            Ok((cluster, settings)) => {
                self.settings = settings;
                // A bad certificate must not hold up a change of the members.
                match self.reload_admission(&cluster) {
                    Ok(()) => tracing::info!(
                        node = %self.me,
                        event = "reloaded",
                        "the addresses and keys of the other members, the passwords and the \
                         certificates were read; other changes need a restart, except for \
                         `quota_bytes`"
                    ),
                    Err(why) => tracing::warn!(
                        node = %self.me,
                        event = "reload_failed",
                        "the old passwords and certificates stay in use, and only the addresses \
                         and keys of the other members were read: {why}"
                    ),
                }
            }
            Err(why) => tracing::warn!(
                node = %self.me,
                event = "reload_failed",
                "nothing was changed: {why}"
            ),
        }
    }

    /// Replaces all passwords and certificates for new connections, or none of them.
    fn reload_admission(&self, cluster: &Cluster) -> Result<(), String> {
        let new = Admission::checked(cluster, self.me).map_err(|error| error.to_string())?;
        let mut current = locked(&self.admission);
        // A settings file that is cut short must not open the port. And open connections would
        // escape a new demand.
        if !new.demands_the_same(&current) {
            return Err("to add or remove `password`, [tls] or `client_ca`, restart".into());
        }
        *current = new;
        Ok(())
    }

    fn resolve(&self, settings: &Settings) -> Result<Cluster, String> {
        let mut new = settings
            .cluster(&self.protocols)
            .map_err(|error| error.to_string())?;
        let old = locked(&self.cluster);
        // Both identities are those of the running protocol, so they do not show a change of it.
        if new.protocol != old.protocol || (self.identity)(&new) != (self.identity)(&old) {
            let why = "the cluster, its protocol, its first members, its way to write, its \
                       replication factor or its racks differ";
            return Err(why.into());
        }
        let has_no_key =
            |node: &&NodeId| !old.public_keys.is_empty() && !new.public_keys.contains_key(node);
        if let Some(node) = new.members.keys().find(has_no_key) {
            return Err(ConfigurationError::MissingPublicKey(*node).to_string());
        }
        // A name that fails to resolve keeps its previous address.
        for (new, old) in [
            (&mut new.members, &old.members),
            (&mut new.clients, &old.clients),
        ] {
            for (node, address) in new.iter_mut().filter(|(_, at)| **at == UNRESOLVED) {
                *address = old.get(node).copied().unwrap_or(UNRESOLVED);
            }
        }
        Ok(new)
    }

    fn log_unusable_addresses(&self) {
        let cluster = locked(&self.cluster).clone();
        // The first member on another host may appear only now, by a reload or by its name.
        if let Err(why) = self.settings.check_loopback(&cluster, &self.local) {
            tracing::error!(node = %self.me, event = "loopback", "{why}; then restart");
        }
        for (node, address) in &cluster.members {
            if *address == UNRESOLVED {
                let why = ConfigurationError::Unresolved(*node);
                tracing::warn!(node = %self.me, event = "unresolved", "{why}");
            }
        }
    }
}
