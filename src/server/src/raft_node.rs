//! A node of Raft with a state machine of your own, inside your program.

mod commands;
mod status;
mod watchdog;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, thread};

use quorate_machine::{NodeId, State};
use quorate_protocols::consensus::raft::{Applied, Encoded, Guard as _, StateMachine, Term};
use quorate_roster::{Limits, Patience, Step};
use quorate_udp::{CallError, Handle, Options, PublicKey, StartError, Stop};
use tokio::sync::{oneshot, watch};

use crate::config::{Config, ConfigError, embedded_peer};
use crate::members::{self, JoinError, Members};
use crate::raft::{self, Settings};
use crate::raft_error::RaftError;
use crate::sequenced::{Done, Sequenced, Task};
use crate::service::BadSettings;
use crate::state_machine::{self, Catching, Order, Replicated};
pub use commands::{Commands, Position, Replies};
pub use status::{Followers, Role, Status};
use watchdog::Watchdog;

/// A running node of a cluster that replicates `S`. Any node takes any request, and forwards it to
/// the leader. The book's page "Embedding a node" shows a whole program.
///
/// The futures run on any executor. Clones share the node, which stops when the last is dropped.
pub struct RaftNode<S: StateMachine>(Arc<Shared<S>>);

struct Shared<S: StateMachine> {
    handle: Handle<Replicated<S>>,
    sequenced: Sequenced<Replicated<S>>,
    watchdog: Watchdog,
    members: Arc<Members>,
    status: watch::Receiver<Status>,
    /// True once this node's own call has removed it. Its log may never show that.
    has_removed_itself: AtomicBool,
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
            sequenced: Sequenced::attach(&handle, None),
            watchdog: Watchdog::start(handle.call_timeout()).map_err(StartError::from)?,
            handle,
            members,
            status,
            has_removed_itself: AtomicBool::new(false),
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
    /// takes effect at most once, however often the leader changes meanwhile. Calls that arrive
    /// together share a log entry.
    ///
    /// # Errors
    ///
    /// After [`RaftError::Unknown`], read the state, since a second call is a new command.
    pub async fn call(&self, command: &S::Command) -> Result<S::Reply, RaftError> {
        Ok(self.call_with_position(command).await?.1)
    }

    /// Like [`RaftNode::call`], and also returns the command's position in the log. For a command
    /// that [`StateMachine::read`] answers, it is that of the last entry which it has seen.
    ///
    /// # Errors
    ///
    /// As for [`RaftNode::call`].
    pub async fn call_with_position(
        &self,
        command: &S::Command,
    ) -> Result<(Position, S::Reply), RaftError> {
        self.order(command, Order::Command).await
    }

    /// Like [`RaftNode::call_with_position`], but the command takes effect only if the leader that
    /// logs it has this [term](Status::term). So a leader can act on its own clock, for example to
    /// end a lease, and the command does no harm if it arrives after another leader took over.
    ///
    /// # Errors
    ///
    /// [`RaftError::OtherTerm`], or as for [`RaftNode::call`].
    pub async fn call_in_term(
        &self,
        term: u64,
        command: &S::Command,
    ) -> Result<(Position, S::Reply), RaftError> {
        let in_term = |command| Order::InTerm(command, Term(term));
        self.order(command, in_term).await
    }

    async fn order(
        &self,
        command: &S::Command,
        order: impl FnOnce(Encoded<S::Command>) -> Order<S>,
    ) -> Result<(Position, S::Reply), RaftError> {
        let order = order(Encoded::command::<S>(command)?);
        self.submit(order, state_machine::reply).await
    }

    async fn submit<T: Send + 'static>(
        &self,
        order: Order<S>,
        convert: fn(Applied<S>) -> Result<T, RaftError>,
    ) -> Result<(Position, T), RaftError> {
        self.require_membership()?;
        let deadline = self.0.watchdog.deadline();
        let outcome = state_machine::call_until(&self.0.sequenced, deadline, order, convert);
        outcome.await.map_err(|error| self.explained(error))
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
        Ok(self.read_with_position(read).await?.1)
    }

    /// Like [`RaftNode::read`], and also returns the position up to which the state has all
    /// commands. [`RaftNode::follow_replies`] goes on from there.
    ///
    /// # Errors
    ///
    /// As for [`RaftNode::read`].
    pub async fn read_with_position<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<(Position, T), RaftError> {
        self.require_membership()?;
        let end = |done: Done<'_, _>| match done {
            Done::Ready(state, _) => read_with_index(state, read),
            Done::Executed { .. } => unreachable!("a read is not logged"),
        };
        let deadline = self.0.watchdog.deadline();
        let (index, value) = match self.0.sequenced.run_until(deadline, Task::Read, end).await {
            Err(RaftError::Unknown) => Err(self.explained(CallError::Refused.into())),
            outcome => outcome.map_err(|error| self.explained(error)),
        }??;
        Ok((Position::end_of(index), value))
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
        Ok(self.inspect(read).await?.1)
    }

    /// A clone of this node's own state, with the index of the last entry that it includes.
    ///
    /// # Errors
    ///
    /// As for [`RaftNode::read_local`].
    pub async fn state(&self) -> Result<(u64, S), RaftError> {
        self.inspect(S::clone).await
    }

    async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<(u64, T), RaftError> {
        let look = self
            .0
            .handle
            .inspect(|state, _| read_with_index(state, read));
        look.await.map_err(RaftError::of_inspection)?
    }

    /// The commands that take effect from the entry at `index` on. The first entry has index 1.
    pub fn follow(&self, index: u64) -> Commands<S> {
        Commands::new(self.clone(), index)
    }

    /// The commands that take effect after `position`, each with its own position and its reply.
    /// The log holds no replies, so a node keeps only the latest 16 MiB of them.
    pub fn follow_replies(&self, position: Position) -> Replies<S> {
        Replies::new(self.clone(), position)
    }

    /// Converts the cluster's state to `version`, unless it has that or a later one. Every node
    /// must run a program that has this version. An upgrade can safely be repeated.
    ///
    /// # Errors
    ///
    /// If this program lacks the version, or as for [`RaftNode::call`].
    pub async fn upgrade(&self, version: u32) -> Result<(), RaftError> {
        state_machine::require_version::<S>(version)?;
        let upgrade = self.submit(Order::Upgrade(version), state_machine::upgraded);
        upgrade.await.map(drop)
    }

    fn require_membership(&self) -> Result<(), RaftError> {
        if self.0.has_removed_itself.load(Ordering::Relaxed) || self.0.status.borrow().is_removed {
            return Err(RaftError::Removed);
        }
        Ok(())
    }

    /// Adds to a refusal what only the node's status tells.
    fn explained(&self, error: RaftError) -> RaftError {
        if let RaftError::NotLeader { .. } = error {
            let leader = self.status().leader;
            let removed = self.require_membership().err();
            return removed.unwrap_or(RaftError::NotLeader { leader });
        }
        error
    }
}

/// Runs `read` on a node's state, and returns the index of the last entry that the state includes.
fn read_with_index<S: StateMachine, T>(
    state: &State<Replicated<S>>,
    read: impl FnOnce(&S) -> T,
) -> Result<(u64, T), RaftError> {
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

    /// Removes a member for ever, and revokes its key. Shut the member down afterwards. Its calls
    /// fail with [`RaftError::Removed`] if it was the leader or has made this call, and otherwise
    /// time out, since it is not told.
    ///
    /// # Errors
    ///
    /// If the cluster would be left without a live majority, or no majority answers in time.
    pub async fn remove(&self, id: NodeId) -> Result<(), RaftError> {
        let is_me = id == self.id();
        if !(is_me && self.require_membership().is_err()) {
            self.take(Step::Remove(id.0)).await?;
        }
        self.0.has_removed_itself.fetch_or(is_me, Ordering::Relaxed);
        Ok(())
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
        self.require_membership()?;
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
