//! A node of Raft with a state machine of your own, inside your program.

mod commands;
mod status;

use std::path::Path;
use std::sync::Arc;
use std::{fmt, thread};

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::server::Request;
use quorate_protocols::consensus::raft::{Guard as _, StateMachine};
use quorate_roster::{Limits, Patience, Step};
use quorate_udp::{Handle, Options, PublicKey, StartError, Stop};
use tokio::sync::{oneshot, watch};

use crate::config::{Config, ConfigError, embedded_peer};
use crate::members::{self, JoinError, Members};
use crate::raft::{self, Settings};
use crate::raft_error::RaftError;
use crate::service::BadSettings;
use crate::state_machine::{self, Catching, Replicated};
pub use commands::Commands;
pub use status::{Role, Status};

/// A running node of a cluster that replicates `S`. Any node takes any request, and forwards it to
/// the leader. The book's page "Embedding a node" shows a whole program.
///
/// The futures run on any executor. Clones share the node, which stops when the last is dropped.
pub struct RaftNode<S: StateMachine>(Arc<Shared<S>>);

struct Shared<S: StateMachine> {
    handle: Handle<Replicated<S>>,
    members: Arc<Members>,
    status: watch::Receiver<Status>,
}

/// The reason why a [`RaftNode`] did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The config file, or the list of members beside the journal, cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The settings are invalid.
    #[error(transparent)]
    Settings(#[from] BadSettings),
    /// The options, the journal or the address cannot be used.
    #[error(transparent)]
    Start(#[from] StartError),
    /// This node's own log shows that it was removed.
    #[error("{0} was removed from the cluster")]
    Removed(NodeId),
}

impl From<JoinError> for OpenError {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::Removed(node) => Self::Removed(node),
            JoinError::Roster(error) => error.into(),
            JoinError::Start(error) => error.into(),
        }
    }
}

/// # Starting and stopping
impl<S: StateMachine> RaftNode<S> {
    /// Creates the empty journal of a node that has never run. All nodes of a cluster have the same
    /// `name`. Never call this because a journal is missing: a node that has lost its disk must be
    /// removed, and added with a new id.
    ///
    /// # Errors
    ///
    /// If the options or the settings are invalid, or if a journal exists already.
    pub fn bootstrap(name: &str, options: &Options, settings: Settings) -> Result<(), OpenError> {
        Ok(state_machine::deployment::<S>(name, settings)?.bootstrap(options)?)
    }

    /// Recovers a node from its journal, and runs it on a thread of its own. `options` must have
    /// [keys](Options::keys). The node also knows the members that were added while it ran before.
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    pub fn start(name: &str, options: &Options, settings: Settings) -> Result<Self, OpenError> {
        let deployment = state_machine::deployment::<S>(name, settings)?;
        let peer = |(id, key): (&NodeId, &_)| {
            let by_address = options.peers.get(id).map(ToString::to_string);
            let address = by_address.or_else(|| options.names.get(id).cloned())?;
            Some(embedded_peer(*id, &address, *key))
        };
        let keys = options.keys.iter().flat_map(|keys| &keys.public);
        let peers = keys.filter_map(peer).collect();
        // An embedded node has no limit on its data.
        let (options, probes) = (options.clone(), raft::probes());
        let (handle, members) =
            members::start(&deployment, options, peers, &probes, Limits::default)?;
        let status = status::watch(&handle)?;
        let members = Arc::new(members);
        Ok(Self(Arc::new(Shared {
            handle,
            members,
            status,
        })))
    }

    /// Like [`RaftNode::start`], with a config file that the command `init` has written.
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    pub fn open(config_file: impl AsRef<Path>) -> Result<Self, OpenError> {
        let config = Config::read(config_file.as_ref())?;
        let settings = crate::call_parser::parse_table(&config.settings).map_err(BadSettings)?;
        Self::start(&config.protocol, &config.options()?, settings)
    }

    /// Stops the node, for all clones. A leader first hands over.
    ///
    /// # Errors
    ///
    /// If the node had stopped by itself.
    pub async fn shutdown(&self) -> Result<(), Stop> {
        self.0.handle.shutdown_async().await
    }

    /// Waits until the node has stopped.
    ///
    /// # Errors
    ///
    /// If it stopped by itself, for example on a full disk.
    pub async fn stopped(&self) -> Result<(), Stop> {
        self.0.handle.join_async().await
    }

    /// The id of the node.
    pub fn id(&self) -> NodeId {
        self.0.handle.id()
    }

    /// The adapter's handle, for its counters and for [blocking calls](state_machine::call).
    pub fn handle(&self) -> &Handle<Replicated<S>> {
        &self.0.handle
    }
}

/// # Commands and reads
impl<S: StateMachine> RaftNode<S> {
    /// Executes a command. It waits for room and for a leader within [`Options::call_timeout`], and
    /// takes effect at most once, however often the leader changes meanwhile.
    ///
    /// # Errors
    ///
    /// After [`RaftError::Unknown`], read the state, since a second call is a new command.
    pub async fn call(&self, command: &S::Command) -> Result<S::Reply, RaftError> {
        let outcome = state_machine::execute(&self.0.handle, command).await;
        outcome.map_err(|error| self.naming_leader(error))
    }

    /// Runs `read` on a state with every command that was complete when this was called. It runs on
    /// the node's thread, so it must be quick.
    ///
    /// # Errors
    ///
    /// If no leader confirms the state in time, or as for [`RaftNode::read_local`].
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<T, RaftError> {
        let confirmed = self.0.handle.call(Request::ReadIndex).await;
        confirmed.map_err(|error| self.naming_leader(RaftError::of_read(error)))?;
        self.read_local(read).await
    }

    /// Like [`RaftNode::read`], on this node's own state, which may lag. It needs no other node.
    ///
    /// # Errors
    ///
    /// If `read` panics, if the state has yet to be upgraded to `S`, or if the node has stopped.
    pub async fn read_local<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<T, RaftError> {
        Ok(self.read_with_index(read).await?.1)
    }

    /// A clone of this node's own state, with the index of the last entry that it includes.
    ///
    /// # Errors
    ///
    /// As for [`RaftNode::read_local`].
    pub async fn state(&self) -> Result<(u64, S), RaftError> {
        self.read_with_index(S::clone).await
    }

    async fn read_with_index<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<(u64, T), RaftError> {
        let look = self.0.handle.inspect(|state, _| {
            let raft = &state.volatile.raft;
            let application = &raft.store.values;
            let outcome = Catching::run(|| match application.get() {
                Some(state) => Ok(read(state)),
                None if application.is_initial() => Ok(read(&S::default())),
                None => Err(RaftError::OtherVersion {
                    version: application.current_version(),
                }),
            });
            let panicked = |panic| RaftError::ReadFailed(format!("the read panicked: {panic}"));
            Ok((raft.commit.0, outcome.map_err(panicked)??))
        });
        look.await.map_err(RaftError::of_inspection)?
    }

    /// The commands that take effect from the entry at `index` on. The first entry has index 1.
    pub fn follow(&self, index: u64) -> Commands<S> {
        Commands::new(self.clone(), index)
    }

    /// Converts the cluster's state to `version`, unless it has that or a later one. Every node
    /// must run a program that has this version. An upgrade can safely be repeated.
    ///
    /// # Errors
    ///
    /// If this program lacks the version, or as for [`RaftNode::call`].
    pub async fn upgrade(&self, version: u32) -> Result<(), RaftError> {
        let request = state_machine::upgrade_request(version)?;
        let applied = self.0.handle.call(request).await;
        state_machine::upgraded(applied.map_err(|error| self.naming_leader(error.into()))?)
    }

    fn naming_leader(&self, error: RaftError) -> RaftError {
        if let RaftError::NotLeader { .. } = error {
            return RaftError::NotLeader {
                leader: self.status().leader,
            };
        }
        error
    }
}

/// # Status
impl<S: StateMachine> RaftNode<S> {
    /// The node's latest status.
    pub fn status(&self) -> Status {
        *self.0.status.borrow()
    }

    /// Waits, without a timeout, for a status of which `condition` is true. One that lasts only a
    /// moment may be missed. To await any change of `old`, ask for `|status| *status != old`.
    ///
    /// # Errors
    ///
    /// [`RaftError::Stopped`].
    pub async fn wait_for(
        &self,
        mut condition: impl FnMut(&Status) -> bool,
    ) -> Result<Status, RaftError> {
        let mut statuses = self.0.status.clone();
        loop {
            // The node's thread waits while a status is borrowed, so the condition gets a copy.
            let status = *statuses.borrow_and_update();
            if condition(&status) {
                return Ok(status);
            }
            statuses.changed().await.map_err(|_| RaftError::Stopped)?;
        }
    }
}

/// # Members
///
/// Each of these changes can safely be repeated, and succeeds if it was made before. Once it has
/// returned, this node's status shows it.
impl<S: StateMachine> RaftNode<S> {
    /// Adds a node that gets the log but has no vote. `address` is its `HOST:PORT`. All members
    /// store the address and the key. Only then [bootstrap](RaftNode::bootstrap) the new node, so
    /// that no two nodes ever run with one id.
    ///
    /// # Errors
    ///
    /// If the id, the address or the key is taken, or no majority answers in time.
    pub async fn add_learner(
        &self,
        id: NodeId,
        address: impl fmt::Display,
        key: PublicKey,
    ) -> Result<(), RaftError> {
        self.take(Step::Add(embedded_peer(id, &address, key))).await
    }

    /// Makes a learner a voter. Waits up to a minute for it to catch up.
    ///
    /// # Errors
    ///
    /// If it is no member, stays behind, or no majority answers in time.
    pub async fn promote(&self, id: NodeId) -> Result<(), RaftError> {
        self.take(Step::Promote(id.0)).await
    }

    /// Removes a member for ever, and revokes its key. The member itself is not told, so shut it
    /// down.
    ///
    /// # Errors
    ///
    /// If the cluster would be left without a live majority, or no majority answers in time.
    pub async fn remove(&self, id: NodeId) -> Result<(), RaftError> {
        self.take(Step::Remove(id.0)).await
    }

    /// Makes a voter the leader.
    ///
    /// # Errors
    ///
    /// If it is no voter, does not take over, or no majority answers in time.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), RaftError> {
        self.take(Step::Transfer(to.0)).await
    }

    /// The address and the key of each member, this one included, for the options of a new node.
    pub fn peers(&self) -> Vec<(NodeId, String, PublicKey)> {
        let peers = self.0.members.peers().into_iter();
        peers
            .filter_map(|peer| Some((NodeId(peer.id), peer.address, peer.key.parse().ok()?)))
            .collect()
    }

    /// To look up a name blocks, and is rare, so it gets a thread.
    async fn take(&self, step: Step) -> Result<(), RaftError> {
        let members = Arc::clone(&self.0.members);
        let (sender, prepared) = oneshot::channel();
        thread::Builder::new()
            .spawn(move || sender.send(members.prepare(step)))
            .map_err(|_| RaftError::Busy)?;
        let change = prepared.await.map_err(|_| RaftError::Busy)??;
        let outcome = self.0.members.take(change, Patience::Full).await;
        outcome.unwrap_or(Err(RaftError::Unknown)).map(drop)
    }
}

impl<S: StateMachine> Clone for RaftNode<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: StateMachine> fmt::Debug for RaftNode<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RaftNode").field(&self.status()).finish()
    }
}
