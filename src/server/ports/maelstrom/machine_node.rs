//! A node that runs a machine, as a member that serves Maelstrom's clients.

use std::collections::BTreeMap;
use std::time::Duration;

use super::message::{Code, Failure, Message, Reply, Requester};
use super::socket::{MaelstromSocket, NodeNames};
use super::{InitializedNode, Output};
use crate::member::inline_disk::{Disk, Inline, NoDisk};
use crate::member::requests::{self, CALL_TIMEOUT, Request};
use crate::member::{Hosted, Member, Seeds};
use crate::random;
use crate::served::{Answer, Command, Factory, Served};
use crate::settings::advice::ForOperators;
use quorate_machine::{Durable, NodeId};
use quorate_runtime::Identity;
use quorate_runtime::journal::{Journal, JournalError, Recovered};
use quorate_runtime::net::Transport;
use quorate_runtime::{Io, Stop};
use std::path::Path;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

/// A workload that a machine executes.
pub(super) trait MachineWorkload {
    /// The member that executes the commands. A workload that never reads the machine's state has
    /// `dyn Hosted`, so that its node is compiled once for all machines.
    type Member: Hosted + ?Sized;
    /// The information about a request that is needed later to build its reply.
    type RequestKind;

    /// Translates a Maelstrom request into a command for the machine, or answers it directly from
    /// the state of `member`.
    ///
    /// # Errors
    ///
    /// If the request is not valid. Nothing was executed.
    fn begin(
        &self,
        request: &Message,
        member: &Self::Member,
    ) -> Result<Started<Self::RequestKind>, Failure>;

    /// Translates the machine's answer into a reply.
    ///
    /// # Errors
    ///
    /// If the command was not executed, or the outcome is unknown.
    fn reply(
        &self,
        request_kind: &Self::RequestKind,
        answer: Answer,
        member: &Self::Member,
    ) -> Result<Reply, Failure>;
}

/// A translated request.
pub(super) enum Started<A> {
    /// A reply from the node's own state.
    Done(Reply),
    /// A command for the machine.
    Command(Command, A),
}

/// The maximum number of requests in progress. Further ones are refused.
const WAITING_MAX: usize = 1024;

/// The node's storage.
enum NodeDisk {
    /// No storage, for a node that is never restarted.
    Nothing,
    Journal(Box<Journal>),
}

impl<D: Durable> Disk<D> for NodeDisk {
    fn commit(&mut self, changes: &[D::Change]) -> Result<(), JournalError> {
        match self {
            Self::Nothing => Disk::<D>::commit(&mut NoDisk, changes),
            Self::Journal(journal) => Disk::<D>::commit(journal.as_mut(), changes),
        }
    }

    fn tidy(&mut self, durable: &D) -> Result<(), JournalError> {
        match self {
            Self::Nothing => NoDisk.tidy(durable),
            Self::Journal(journal) => journal.tidy(durable),
        }
    }
}

/// Opens or creates the journal in a directory, and returns its state.
fn open<D: Durable>(directory: &Path, identity: &Identity) -> Result<(NodeDisk, D), JournalError> {
    if directory.exists() {
        let Recovered {
            journal, durable, ..
        } = Journal::open(directory, identity)?;
        Ok((NodeDisk::Journal(Box::new(journal)), durable))
    } else {
        let journal = Journal::create(directory, identity)?;
        Ok((NodeDisk::Journal(Box::new(journal)), D::default()))
    }
}

/// Starts the member that `names` describes, at time zero, from its journal in `data` if there
/// is one.
///
/// # Errors
///
/// If the protocol does not support the cluster, the journal cannot be used, or the member
/// fails to boot.
pub(super) fn boot<M: Served>(
    factory: &Factory<M>,
    names: &NodeNames,
    data: Option<&Path>,
) -> Result<Box<Member<M>>, Failure> {
    let cluster = names.cluster(factory.profile())?;
    let me = names.me();
    let identity = factory.identity(&cluster, me);
    let failed = |why: &dyn ToString| Failure::new(Code::Crash, &why.to_string());
    let (disk, durable) = match data {
        Some(data) => {
            let directory = data.join(me.0.to_string());
            open(&directory, &identity).map_err(|error| failed(&ForOperators(&error)))?
        }
        None => (NodeDisk::Nothing, M::Durable::default()),
    };
    let io = Io {
        transport: Transport::with_socket(
            Box::new(MaelstromSocket::of(&cluster)),
            &identity,
            cluster.members.clone(),
            random().map_err(|error| failed(&error))?,
        ),
        flush: Box::new(Inline::new(disk)),
        recorder: None,
    };
    let number = || random().map_err(|error| failed(&error));
    let seeds = Seeds {
        timer_delays: number()?,
        client_ids: number()?,
    };
    let member = Member::with_machine(factory.machine(&cluster, me), me, durable, io, seeds);
    member.map(Box::new).map_err(|stop| failed(&stop))
}

/// A member, and the requests that it has not answered.
pub(super) struct MachineNode<W: MachineWorkload> {
    workload: W,
    member: Box<W::Member>,
    /// The requests in progress, by the number of their simulated connection. As with TCP clients,
    /// each connection has one request at a time.
    waiting: BTreeMap<u64, Waiting<W::RequestKind>>,
    /// The connections that have no request in progress, and can be reused.
    idle: Vec<u64>,
    /// The number of connections so far.
    connections: u64,
    output: Vec<Output>,
}

struct Waiting<A> {
    requester: Requester,
    request_kind: A,
    until: Duration,
    reply: Receiver<requests::Reply>,
}

impl<W: MachineWorkload> MachineNode<W> {
    pub(super) fn new(workload: W, member: Box<W::Member>) -> Self {
        Self {
            workload,
            member,
            waiting: BTreeMap::new(),
            idle: Vec::new(),
            connections: 0,
            output: Vec::new(),
        }
    }

    fn command(
        &mut self,
        now: Duration,
        requester: Requester,
        (command, request_kind): (Command, W::RequestKind),
    ) -> Result<(), Stop> {
        let connection = self.idle.pop().unwrap_or_else(|| {
            self.connections += 1;
            self.connections
        });
        let (answer, reply) = sync_channel(1);
        let waiting = Waiting {
            requester,
            request_kind,
            until: now.saturating_add(CALL_TIMEOUT),
            reply,
        };
        self.waiting.insert(connection, waiting);
        let request = Request {
            connection,
            kind: requests::RequestKind::Command(command),
            reply_to: answer,
        };
        // Run a batch at once, so that the next request sees the effect of this one.
        self.member
            .run_batch(now, &mut std::iter::once(request), &|| now)?;
        self.settle(now)
    }

    /// Answers the requests that are finished or have timed out.
    fn settle(&mut self, now: Duration) -> Result<(), Stop> {
        let mut late = Vec::new();
        let mut over = Vec::new();
        for (connection, waiting) in &mut self.waiting {
            let outcome = match waiting.reply.try_recv() {
                Ok(requests::Reply::Answer(answer)) => {
                    self.idle.push(*connection);
                    self.workload
                        .reply(&waiting.request_kind, answer, &self.member)
                }
                Ok(requests::Reply::Value(_) | requests::Reply::Status(_)) => {
                    late.push(*connection);
                    Err(unexpected())
                }
                Err(TryRecvError::Empty) if now < waiting.until => continue,
                Err(TryRecvError::Empty | TryRecvError::Disconnected) => {
                    late.push(*connection);
                    Err(Failure::new(Code::Timeout, "no answer in time"))
                }
            };
            over.push((*connection, outcome));
        }
        for (connection, outcome) in over {
            if let Some(waiting) = self.waiting.remove(&connection) {
                self.output.push(Output::Reply(waiting.requester, outcome));
            }
        }
        for connection in late {
            self.disconnect(now, connection)?;
        }
        Ok(())
    }

    /// Closes a connection whose answer is overdue. That answer could otherwise be mistaken for the
    /// answer to a later request on the connection.
    fn disconnect(&mut self, now: Duration, connection: u64) -> Result<(), Stop> {
        let (answer, _) = sync_channel(1);
        let request = Request {
            connection,
            kind: requests::RequestKind::Disconnected,
            reply_to: answer,
        };
        self.member
            .run_batch(now, &mut std::iter::once(request), &|| now)
            .map(drop)
    }
}

impl<W: MachineWorkload> InitializedNode for MachineNode<W> {
    fn receive(&mut self, from: NodeId, datagram: Vec<u8>) {
        let transport = self.member.transport_mut();
        transport
            .socket_mut::<MaelstromSocket>()
            .deliver(from, datagram);
    }

    fn handle_request(
        &mut self,
        now: Duration,
        requester: Requester,
        request: Message,
    ) -> Result<(), Stop> {
        let begun = if self.waiting.len() < WAITING_MAX {
            self.workload.begin(&request, &self.member)
        } else {
            Err(failure(Answer::Busy))
        };
        let outcome = match begun {
            Ok(Started::Command(command, request_kind)) => {
                return self.command(now, requester, (command, request_kind));
            }
            Ok(Started::Done(reply)) => Ok(reply),
            Err(failure) => Err(failure),
        };
        self.output.push(Output::Reply(requester, outcome));
        Ok(())
    }

    fn run_batch(&mut self, now: Duration) -> Result<(), Stop> {
        self.member
            .run_batch(now, &mut std::iter::empty(), &|| now)?;
        self.settle(now)?;
        let drops = self.member.transport_mut().first_drops();
        for (refusal, _) in drops {
            let what = format!("dropped a datagram: {refusal}; further ones are only counted");
            self.output.push(Output::Log(what));
        }
        Ok(())
    }

    fn wakes_at(&self) -> Option<Duration> {
        let late = self.waiting.values().map(|waiting| waiting.until).min();
        let due = self.member.wakes_at();
        due.into_iter().chain(late).min()
    }

    fn take_output(&mut self) -> Vec<Output> {
        let transport = self.member.transport_mut();
        let datagrams = transport
            .socket_mut::<MaelstromSocket>()
            .take_output()
            .into_iter();
        let datagrams = datagrams.map(|(to, datagram)| Output::Datagram(to, datagram));
        let mut output = std::mem::take(&mut self.output);
        output.extend(datagrams);
        output
    }
}

/// Converts an answer that is not the expected success into a Maelstrom error.
pub(super) fn failure(answer: Answer) -> Failure {
    let (code, text) = match answer {
        Answer::NotLeader(Some(_)) => (Code::TemporarilyUnavailable, "another node is the leader"),
        Answer::NotLeader(None) => (Code::TemporarilyUnavailable, "this node knows no leader"),
        Answer::Busy | Answer::Declined(_) => (
            Code::TemporarilyUnavailable,
            "too many requests are in progress",
        ),
        Answer::Unanswered => (Code::TemporarilyUnavailable, "no quorum answered"),
        Answer::RefusedHere => (Code::NotSupported, "this node has refused the call"),
        Answer::Refused(why) => return Failure::new(Code::NotSupported, &why),
        Answer::Unknown
        | Answer::UnknownForGood
        | Answer::Forgotten
        | Answer::GivenUp(_)
        | Answer::ReplyLost => (
            Code::Crash,
            "unknown outcome: the request may have taken effect, or may do so later",
        ),
        Answer::Done
        | Answer::Stored
        | Answer::Value(_)
        | Answer::Aged { .. }
        | Answer::Siblings(_)
        | Answer::Number(_)
        | Answer::Items(_)
        | Answer::Batch(_)
        | Answer::Encoded(_)
        | Answer::Swapped(_) => return unexpected(),
    };
    Failure::new(code, text)
}

/// The error for an answer of the wrong kind, which is a bug. The outcome of the request is
/// unknown.
pub(super) fn unexpected() -> Failure {
    Failure::new(
        Code::Crash,
        "internal error: unexpected answer of the machine",
    )
}

/// Converts the answer to a write into a reply of type `kind`, or into an error if the write did
/// not succeed.
pub(super) fn done(answer: Answer, kind: &'static str) -> Result<Reply, Failure> {
    if answer == Answer::Done {
        Ok(Reply::of(kind))
    } else {
        Err(failure(answer))
    }
}
