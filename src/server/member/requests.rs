//! The request table: which call belongs to which connection, and the session of each connection.
//!
//! Like [`quorate_runtime::Runner`], the table does no I/O: requests become calls, and events
//! become replies.

use std::collections::BTreeMap;
use std::time::Duration;

use super::chaos::Chaos;
use super::status::Status;
use crate::ParseError;
use crate::member::Value;
use crate::served::{Answer, Command, IssuedId, Served};
use quorate_machine::protocol;
use quorate_machine::{CallId, NodeId, State};
use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::wall_clock::Doubt;
use std::sync::mpsc::SyncSender;

/// The time after which a member without a client port, as in the simulator, gives a call up.
/// `quorate serve` uses `command_ms` instead.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of requests that the node takes in one batch.
pub(crate) const REQUESTS_MAX: usize = 1024;
/// The maximum number of calls that wait for their replies, and of requests that wait for the node.
/// Further ones are refused before they start.
pub const WAITING_MAX: usize = 4096;

/// The reason why a protocol refuses to issue or to take a request id.
const NO_REQUEST_IDS: &str = "this cluster has no request ids: only raft, pbft and \
    store have them, and database with agreed writes";

/// A request of a connection.
#[derive(Debug)]
pub struct Request {
    /// The connection's number.
    pub connection: u64,
    /// The request itself.
    pub kind: RequestKind,
    /// The destination of the reply.
    pub reply_to: SyncSender<Reply>,
}

/// A request from a connection to the member: a client's command, a query or change of its
/// session, or an operator's query or procedure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A client's command.
    Command(Command),
    /// A client's command with a request id.
    Once(IssuedId, Command),
    /// Returns a request id for a command on this key, as text. The member fills in the fields
    /// `since` and `issuer`. It refuses unless it is ready, and may first
    /// [read the key](crate::served::RequestIds::reads_first).
    RequestId(IssuedId, String),
    /// Returns the versions that the connection's session has seen, as a token.
    Session,
    /// Continues the session of a token.
    Resume(String),
    /// Sets the consistency of the client's commands.
    Consistency(String),
    /// Returns the member's [`Status`].
    Status,
    /// Returns the metrics page.
    Metrics,
    /// Replies with an error unless a command would be served.
    Ready,
    /// Forgets the given member's journal, so that the member can return with a new, empty one.
    /// This is refused unless the protocol tolerates an empty journal.
    Forget(NodeId),
    /// Fences the given member, so that only its journal with the given number is admitted, and
    /// restarts the machine.
    Fence(NodeId, u64),
    /// Begins to fetch this member's durable state, for rebuilding the disk of the given member.
    /// The member and the journal number must be those of the last `Fence` for it.
    FetchDisk(NodeId, u64),
    /// Begins to fetch the request ids of the state that is being exported.
    FetchRequests,
    /// Fetches the next page, or nothing after the last.
    FetchNext,
    /// Lists a page of keys. Without a key, it begins an export of the current state. With a key,
    /// it returns the next page of that export, after the key.
    Export(Option<Bytes>),
    /// Injects faults into this node's datagrams.
    Chaos(Chaos),
    /// Abandons the connection's calls, because its client has already been answered without their
    /// outcome.
    GaveUp,
    /// Ends the connection's session.
    Disconnected,
}

/// A reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The outcome of a command.
    Answer(Answer),
    /// The reply to [`RequestKind::Status`].
    Status(Box<Status>),
    /// The reply to any other request.
    Value(Value),
}

/// A command on its way from a connection to the machine.
#[derive(Debug)]
pub struct Order {
    pub(super) connection: u64,
    pub(super) command: Command,
    pub(super) request_id: Option<IssuedId>,
    /// The time by which the command is stamped, if the member has chosen one.
    pub(super) time: Option<u64>,
    /// The request id that the client gets in place of the answer, if the command succeeds.
    pub(super) issue: Option<IssuedId>,
    pub(super) reply_to: SyncSender<Reply>,
}

/// The reason why a member issues no request id. Its text is the error that the client gets.
#[derive(Debug, thiserror::Error)]
pub(super) enum IssueError {
    #[error("REFUSED {NO_REQUEST_IDS}")]
    NoRequestIds,
    #[error("BUSY this member issues no request id now: {reason}")]
    NotReady { reason: String },
    #[error("BUSY this member issues no request id now: {0}")]
    WrongClock(Doubt),
}

impl Order {
    /// A command without a request id.
    pub fn new(connection: u64, command: Command, reply_to: SyncSender<Reply>) -> Self {
        Self {
            connection,
            command,
            request_id: None,
            time: None,
            issue: None,
            reply_to,
        }
    }

    /// The read that comes before a request id is issued.
    pub(super) fn to_issue(
        connection: u64,
        draft: IssuedId,
        key: String,
        reply_to: SyncSender<Reply>,
    ) -> Self {
        let read = Command::Get { key };
        Self {
            issue: Some(draft),
            ..Self::new(connection, read, reply_to)
        }
    }
}

/// The calls without a reply yet, and the sessions.
#[derive(Debug)]
pub struct RequestTable<M: Served> {
    unique: u64,
    next: u64,
    sessions: BTreeMap<u64, M::Session>,
    waiting: BTreeMap<u64, Waiting>,
    /// The time after which a call without a reply is forgotten.
    pub(crate) timeout: Duration,
}

/// An answer that is ready to be sent.
#[derive(Debug)]
pub(crate) struct PendingReply {
    pub call_id: CallId,
    pub answer: Answer,
    pub(crate) command: Command,
    pub(super) issue: Option<IssuedId>,
    to: SyncSender<Reply>,
}

impl PendingReply {
    /// Sends the answer to its client. The receiver may be gone.
    pub(crate) fn send(self) {
        send(&self.to, self.answer);
    }

    /// True if the command was a read that has succeeded. A state of a user's has no keys, and
    /// answers `Done`.
    pub(super) fn has_value(&self) -> bool {
        matches!(self.answer, Answer::Value(_) | Answer::Done)
    }

    /// Sends another reply than the answer.
    pub(super) fn send_instead(&self, reply: Value) {
        let _ = self.to.try_send(Reply::Value(reply));
    }
}

#[derive(Debug)]
struct Waiting {
    order: Order,
    until: Duration,
}

impl<M: Served> RequestTable<M> {
    /// Creates an empty table. Client ids begin at `unique`, which must differ for every process.
    pub fn new(unique: u64) -> Self {
        Self {
            unique,
            next: if M::UNIQUE_CALL_IDS { unique >> 1 } else { 0 },
            sessions: BTreeMap::new(),
            waiting: BTreeMap::new(),
            timeout: CALL_TIMEOUT,
        }
    }

    /// Turns a client's command into a call of this machine in this state. Returns `None` if the
    /// command was answered at once.
    pub fn begin(
        &mut self,
        machine: &M,
        state: &State<M>,
        now: Duration,
        order: Order,
    ) -> Option<M::Call> {
        self.expire(now);
        if self.waiting.len() >= WAITING_MAX {
            send(&order.reply_to, Answer::Busy);
            return None;
        }
        self.next += 1;
        match self.translate(machine, state, &order) {
            Ok(call) => {
                let until = now.saturating_add(self.timeout);
                self.waiting.insert(self.next, Waiting { order, until });
                Some(call)
            }
            Err(answer) => {
                send(&order.reply_to, M::fit(answer, &order.command));
                None
            }
        }
    }

    /// Translates a command into the call with the latest id.
    fn translate(
        &mut self,
        machine: &M,
        state: &State<M>,
        order: &Order,
    ) -> Result<M::Call, Answer> {
        let call_id = self.next;
        let session = self.session(order.connection);
        let command = order.command.clone();
        let ids = machine.as_request_ids();
        if order.request_id.is_some() && ids.is_none() {
            return Err(Answer::Refused(NO_REQUEST_IDS.into()));
        }
        if let Some((time, timestamps)) = order.time.zip(machine.as_timestamps()) {
            timestamps.call_at(time, call_id, order.request_id, session, state, command)
        } else if let Some((id, ids)) = order.request_id.zip(ids) {
            ids.call_once(call_id, id, state, command)
        } else {
            machine.call(call_id, session, state, command)
        }
    }

    /// Returns the client's answer for an event of the machine, if the event answers a call that is
    /// still waiting. `state` is the machine's current state.
    pub(crate) fn on_event(
        &mut self,
        machine: &M,
        event: M::Event,
        state: &State<M>,
    ) -> Option<PendingReply> {
        let (call_id, outcome) = M::answered(&event)?;
        let waiting = self.waiting.remove(&call_id)?.order;
        // A closed connection has no session, and needs no answer.
        let session = self.sessions.get_mut(&waiting.connection)?;
        let answer = if outcome == protocol::Answer::Unknown && !M::TRANSLATES_UNKNOWN {
            Answer::Unknown
        } else {
            M::fit(machine.answer(event, session, state), &waiting.command)
        };
        Some(PendingReply {
            call_id,
            answer,
            command: waiting.command,
            issue: waiting.issue,
            to: waiting.reply_to,
        })
    }

    /// Gives up all calls: their clients learn at once that the outcome is unknown.
    pub(crate) fn abandon(&mut self) {
        self.waiting.clear();
    }

    /// Gives up the calls of a connection, so that a late reply, which its client never sees,
    /// does not change its session.
    pub(crate) fn give_up(&mut self, connection: u64) {
        self.waiting
            .retain(|_, call| call.order.connection != connection);
    }

    /// The number of calls that have no answer yet.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The id of the latest call.
    pub(crate) fn last_call_id(&self) -> u64 {
        self.next
    }

    /// Returns the versions that a connection's session has seen, as a token in hexadecimal.
    ///
    /// # Errors
    ///
    /// If the protocol has no such sessions.
    pub fn session_token(&mut self, machine: &M, connection: u64) -> Result<String, ParseError> {
        let sessions = machine.as_sessions().ok_or(ParseError::NoSessions)?;
        Ok(hex::encode(sessions.token(self.session(connection))))
    }

    /// Lets a connection continue the session of a token.
    ///
    /// # Errors
    ///
    /// If the protocol has no such sessions, or the text is no token. Nothing is changed.
    pub fn resume(&mut self, machine: &M, connection: u64, token: &str) -> Result<(), ParseError> {
        let sessions = machine.as_sessions().ok_or(ParseError::NoSessions)?;
        match hex::decode(token) {
            Ok(token) if sessions.resume(self.session(connection), &token) => Ok(()),
            Ok(_) | Err(_) => Err(ParseError::Session {
                protocol: machine.name(),
            }),
        }
    }

    /// Sets the consistency of a client's commands.
    ///
    /// # Errors
    ///
    /// If the protocol has no such consistency. Nothing is changed.
    pub(crate) fn set_consistency(
        &mut self,
        machine: &M,
        connection: u64,
        consistency: &str,
    ) -> Result<(), ParseError> {
        machine.set_consistency(self.session(connection), consistency)
    }

    /// Drops a connection's session.
    pub fn disconnect(&mut self, connection: u64) {
        self.sessions.remove(&connection);
    }

    pub(super) fn session(&mut self, connection: u64) -> &mut M::Session {
        let unique = self.unique;
        let session = self.sessions.entry(connection);
        session.or_insert_with(|| M::session(unique.wrapping_add(connection)))
    }

    /// Drops calls older than the timeout.
    fn expire(&mut self, now: Duration) {
        while let Some(oldest) = self.waiting.first_entry() {
            if oldest.get().until > now {
                break;
            }
            oldest.remove();
        }
    }
}

/// Sends an answer. The receiver may be gone.
fn send(to: &SyncSender<Reply>, answer: Answer) {
    let _ = to.try_send(Reply::Answer(answer));
}
