//! The duties that `openraft` leaves to every application: the log store, the state machine and the
//! network. The worlds never compact the log, so all that concerns snapshots fails.

use std::io::{Error, Result as IoResult};
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::{Stream, TryStreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::storage::{EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf};
use openraft::type_config::alias::{StoredMembershipOf, VoteOf};
use openraft::{BasicNode, EntryPayload, Membership, RaftNetworkFactory, RaftNetworkV2};
use quorate_hosting::asynchronous::Peers;
use quorate_hosting::prelude::{NodeId, NodeSet};

openraft::declare_raft_types!(pub Types: D = u8, R = ());

#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Vote(VoteRequest<Types>),
    Append(Append),
}

/// The fields of an `AppendEntriesRequest`, which has no `PartialEq`.
#[derive(Clone, Debug, PartialEq)]
pub struct Append {
    vote: VoteOf<Types>,
    previous: Option<LogIdOf<Types>>,
    entries: Vec<EntryOf<Types>>,
    commit: Option<LogIdOf<Types>>,
}

impl Append {
    pub fn into_request(self) -> AppendEntriesRequest<Types> {
        AppendEntriesRequest {
            vote: self.vote,
            prev_log_id: self.previous,
            entries: self.entries,
            leader_commit: self.commit,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Voted(VoteResponse<Types>),
    Appended(AppendResult<Types>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Disk {
    pub vote: Option<VoteOf<Types>>,
    pub log: Vec<EntryOf<Types>>,
}

impl Disk {
    /// The disk of a new cluster: its only entry names the voters.
    pub fn new(voters: NodeSet) -> Self {
        let voters = voters.iter().map(|id| id.0).collect();
        let first = EntryOf::<Types> {
            log_id: LogIdOf::<Types>::new(*VoteOf::<Types>::new(0, 0).leader_id(), 0),
            payload: EntryPayload::Membership(Membership::new_with_defaults(vec![voters], [])),
        };
        Self {
            vote: None,
            log: vec![first],
        }
    }
}

pub struct Stored {
    pub disk: Disk,
    /// The state machine, as the list of its entries. A crash erases it.
    pub applied: Vec<EntryOf<Types>>,
    /// The ids of the reads that the library has granted.
    pub reads: Vec<u8>,
}

/// The log store and the state machine. Each write is durable at once.
#[derive(Clone)]
pub struct Store(Arc<Mutex<Stored>>);

impl Store {
    pub fn new(disk: Disk) -> Self {
        Self(Arc::new(Mutex::new(Stored {
            disk,
            applied: Vec::new(),
            reads: Vec::new(),
        })))
    }

    pub fn lock(&self) -> MutexGuard<'_, Stored> {
        self.0.lock().expect("no holder of the lock has panicked")
    }
}

fn no_snapshots() -> Error {
    Error::other("this application has no snapshots")
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<R: RangeBounds<u64>>(
        &mut self,
        range: R,
    ) -> IoResult<Vec<EntryOf<Types>>> {
        let log = &self.lock().disk.log;
        let entries = log.iter().filter(|it| range.contains(&it.log_id.index()));
        Ok(entries.cloned().collect())
    }

    async fn read_vote(&mut self) -> IoResult<Option<VoteOf<Types>>> {
        Ok(self.lock().disk.vote)
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> IoResult<LogState<Types>> {
        Ok(LogState {
            last_purged_log_id: None,
            last_log_id: self.lock().disk.log.last().map(|it| it.log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> IoResult<()> {
        self.lock().disk.vote = Some(*vote);
        Ok(())
    }

    async fn append<I: IntoIterator<Item = EntryOf<Types>>>(
        &mut self,
        entries: I,
        flushed: IOFlushed<Types>,
    ) -> IoResult<()> {
        self.lock().disk.log.extend(entries);
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> IoResult<()> {
        let last = last.map(|it| it.index());
        let log = &mut self.lock().disk.log;
        log.retain(|it| Some(it.log_id.index()) <= last);
        Ok(())
    }

    async fn purge(&mut self, _: LogIdOf<Types>) -> IoResult<()> {
        Err(no_snapshots())
    }
}

impl RaftSnapshotBuilder<Types> for Store {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> IoResult<SnapshotOf<Types, ()>> {
        Err(no_snapshots())
    }
}

impl RaftStateMachine<Types> for Store {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    /// The library asks only at its start, when the state machine is empty.
    async fn applied_state(
        &mut self,
    ) -> IoResult<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok(Default::default())
    }

    async fn apply<S>(&mut self, mut entries: S) -> IoResult<()>
    where
        S: Stream<Item = IoResult<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.lock().applied.push(entry);
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, _: ()) -> IoResult<()> {
        Err(no_snapshots())
    }

    async fn get_current_snapshot(&mut self) -> IoResult<Option<SnapshotOf<Types, ()>>> {
        Ok(None)
    }
}

pub struct Connector(pub Peers<Request, Reply>);

impl RaftNetworkFactory<Types> for Connector {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Connection {
        Connection(self.0.clone(), NodeId(target))
    }
}

pub struct Connection(Peers<Request, Reply>, NodeId);

impl Connection {
    async fn ask(&self, request: Request) -> Result<Reply, RPCError<Types>> {
        let reply = self.0.request(self.1, request).await;
        reply.map_err(|error| Unreachable::new(&error).into())
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let append = Append {
            vote: request.vote,
            previous: request.prev_log_id,
            entries: request.entries,
            commit: request.leader_commit,
        };
        match self.ask(Request::Append(append)).await? {
            Reply::Appended(result) => Ok(result),
            Reply::Voted(_) => unreachable!("a reply has the kind of its request"),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.ask(Request::Vote(request)).await? {
            Reply::Voted(response) => Ok(response),
            Reply::Appended(_) => unreachable!("a reply has the kind of its request"),
        }
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(Unreachable::new(&no_snapshots()).into())
    }
}
