//! Clients of a cluster over TCP, with retries, a retry budget, a circuit breaker and a bulkhead.
//!
//! A [`Caller`] serves a whole process, and gives each thread a [`Client`]:
//!
//! ```no_run
//! use std::path::Path;
//! use std::time::Duration;
//!
//! use quorate_protocols::clients::service::Tenant;
//! use quorate_server::caller::{CallError, Caller, Policy};
//! use quorate_server::member::Value;
//! use quorate_server::served::BuiltIn;
//! use quorate_server::settings::Settings;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Settings::read(Path::new("quorate.toml"))?.cluster(&BuiltIn::profiles())?;
//! let timeout = Duration::from_secs(5);
//! let caller = Caller::start(&cluster, Policy::of(cluster.protocol, timeout))?;
//! let mut client = caller.client(Tenant(0))?;
//!
//! // Keys and values are bytes.
//! let picture: &[u8] = b"\x89PNG";
//! client.call(&[b"SET".as_slice(), b"logo", picture], timeout)?;
//! let stored = client.call(&["GET", "logo"], timeout)?.bytes();
//! assert_eq!(stored.as_deref(), Some(picture));
//!
//! // An error reply is an `Err`.
//! let sum = client.call(&["INCR", "logo"], timeout);
//! assert!(matches!(sum, Err(CallError::Server(_))));
//!
//! // A transaction takes effect once, even if it has to be sent again.
//! let transfer = [["DECRBY", "alice", "5"], ["INCRBY", "bob", "5"]];
//! let replies = client.transaction(&transfer, timeout)?;
//! assert_eq!(replies, [Ok(Value::Number(-5)), Ok(Value::Number(5))]);
//! # Ok(())
//! # }
//! ```
//!
//! The retries and limits are implemented by the state machine in
//! [`quorate_protocols::clients::service`], the same one that is model-checked. This module gives
//! that machine threads and a clock. The machine treats the cluster as one server, and each attempt
//! finds the member that can execute the command. The clients of one [`Caller`] share its circuit
//! breaker, its retry budget and its idle connections. The bulkhead limits the calls in progress of
//! each tenant, so that one tenant cannot crowd out the others. [`Caller::start_observed`] reports
//! the machine's events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::member::Value;
use crate::ports::redis::remote::display;
use crate::ports::redis::resp::reply;
use crate::random;
use crate::settings::Cluster;
use crate::settings::credentials::Credentials;
use crate::settings::profile::{Deduplication, Profile};
use quorate_machine::{CallId, Input, NodeId};
use quorate_protocols::clients::service::{
    BreakerLimits, Call, Durable, Event, Message, Outcome, Refusal, Request, RequestId,
    RetryLimits, Service, Tenant, Timeouts, Work,
};
use quorate_protocols::values::bytes::Bytes;
use quorate_runtime::{Effect, Runner};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::{io, thread};

mod attempt;
mod command;
mod pool;

use attempt::{AttemptOutcome, Router};
pub use command::{Commands, Unsupported};

/// The node id by which the retry machine addresses the whole cluster.
const SERVER: NodeId = NodeId(0);
/// The node id of the retry machine itself.
const ME: NodeId = NodeId(1);
/// The maximum number of inputs in a batch.
const INPUTS_PER_TURN_MAX: usize = 256;
/// The pause between attempts of a client.
const PAUSE: Duration = Duration::from_millis(10);
/// The maximum wait when no timer is set.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// A command for a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterRequest {
    /// The id of the `Client` that sends the request.
    pub client: u64,
    /// The request id, as `REQUESTID` returned it, by which the cluster recognises a retry. This is
    /// `None` if retries need not be recognised.
    pub request_id: Option<String>,
    /// The member to which the request must go, because no other member can execute a command with
    /// this request id. With `None`, any member will do.
    pub at: Option<NodeId>,
    /// True if the command must not be sent twice.
    pub once: bool,
    /// The command or transaction.
    pub commands: Commands,
}

/// A member's reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterReply {
    /// The reply in RESP.
    pub reply: Vec<u8>,
    /// The member that replied.
    pub by: NodeId,
}

/// The service type for the retry machine. It executes nothing locally, because the cluster
/// executes the commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct RemoteWork;

impl Work for RemoteWork {
    type Operation = ClusterRequest;
    type Result = ClusterReply;
    type State = ();

    fn execute(&self, (): &mut (), _: &ClusterRequest) -> Option<ClusterReply> {
        None
    }
}

type CallerMachine = Service<RemoteWork>;

/// An event of a caller: an attempt, the end of a call, or a change of the circuit breaker.
pub type CallerEvent = Event<ClusterRequest, ClusterReply>;

/// The limits on a caller's retries and concurrent calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The number of attempts, their timeouts, and the retry budget.
    pub retry: RetryLimits,
    /// The limits of the circuit breaker.
    pub breaker: BreakerLimits,
    /// The maximum number of calls in progress per tenant.
    pub share: u32,
    /// The extent to which the cluster recognises retries. It determines which commands are safe to
    /// send again.
    pub deduplication: Deduplication,
    /// True if the cluster has transactions on several keys.
    pub has_transactions: bool,
}

impl Deduplication {
    /// Returns how `commands` may be retried after an attempt with an unknown outcome.
    fn retry(self, commands: &Commands) -> Retry {
        match self {
            _ if commands.is_read() => Retry::Safe,
            _ if commands.is_of_operators() => Retry::Never,
            Self::None => Retry::Never,
            Self::AtAnyMember => Retry::ByRequestId,
            Self::AtIssuer => Retry::ByRequestIdAtMember,
        }
    }
}

impl Policy {
    /// The policy for a protocol, and for calls with this timeout.
    pub fn of(protocol: Profile, timeout: Duration) -> Self {
        let deduplication = protocol.deduplication;
        let half_ms = u64::try_from(timeout.as_millis() / 2).unwrap_or(u64::MAX);
        // If the cluster recognises no retries, there is only one attempt, so that attempt gets a
        // long timeout.
        let (attempts_max, wait_ms) = match deduplication {
            Deduplication::AtAnyMember => (4, half_ms.min(150)),
            // Here a retry only shows whether the first member is still waiting for other members.
            // A command that must not be sent twice gets a single attempt, and waits for it as long
            // as all four attempts would take.
            Deduplication::AtIssuer => (4, half_ms.min(500)),
            Deduplication::None => (1, half_ms),
        };
        Self {
            retry: RetryLimits {
                attempts_max,
                earned_percent: 20,
                saved_percent_max: 1_000,
                granted_percent: 1_000,
                wait_ms,
                wait_ms_max: wait_ms.saturating_mul(4),
            },
            breaker: BreakerLimits {
                failures_max: 5,
                probes_max: 1,
                cool_ms: 200,
            },
            share: 64,
            deduplication,
            has_transactions: protocol.has_keyspace(),
        }
    }
}

/// An error reply of a member, such as `ERR value is not an integer or out of range`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ServerError {
    /// The meaning of the code with which the text begins.
    pub kind: ServerErrorKind,
    /// The whole reply.
    pub text: String,
}

/// The kind of an error reply. The caller itself handles `NOTLEADER`, `BUSY` and `UNANSWERED`, so
/// those codes have no variant here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerErrorKind {
    /// `ERR`: usually the command, an argument or the key's value is invalid.
    Invalid,
    /// `REFUSED`: the protocol cannot do this, or not in its present state.
    Refused,
    /// `NOAUTH`, `WRONGPASS` or `NOPERM`: the caller lacks the password for this command.
    Unauthorized,
    /// `UNKNOWN`, for a `CALL` at a machine [without glue](crate::served::own). The call may have
    /// taken effect. Any other unknown outcome is [`CallError::Unknown`].
    UnknownOutcome,
    /// Any other code.
    Other,
}

/// Turns an error reply into an `Err`.
fn into_result(value: Value) -> Result<Value, ServerError> {
    let Value::Error(text) = value else {
        return Ok(value);
    };
    let kind = match text.split(' ').next() {
        Some("ERR") => ServerErrorKind::Invalid,
        Some("REFUSED") => ServerErrorKind::Refused,
        Some("UNKNOWN") => ServerErrorKind::UnknownOutcome,
        Some("NOAUTH" | "WRONGPASS" | "NOPERM") => ServerErrorKind::Unauthorized,
        Some(_) | None => ServerErrorKind::Other,
    };
    Err(ServerError { kind, text })
}

/// The reason why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A member replied with an error.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The call was rejected before anything was sent, so it has no effect, and repeating it fails
    /// again. Either the command is empty, or it needs a connection of its own, or the call is a
    /// transaction and the protocol has none. A command that a member does not support is a
    /// [`CallError::Server`] instead.
    #[error("not sent: {0}")]
    Unsupported(#[from] Unsupported),
    /// The outcome is unknown: the command may have taken effect, or may do so later.
    #[error("unknown outcome: no reply in time; it may or may not take effect, now or later")]
    Unknown,
    /// The command did not take effect: the store discarded its request id because of many other
    /// commands.
    #[error("not done: too many other clients changed the same key; try again")]
    Forgotten,
    /// The call was not attempted, because its tenant already has the maximum number of calls in
    /// progress.
    #[error("not tried: too many calls of this tenant are in progress")]
    Shed,
    /// The call was not attempted, because recent failures have opened the circuit breaker.
    #[error("not tried: the last calls failed, and the breaker is open; try again in a moment")]
    BreakerOpen,
    /// An attempt failed, and the retry budget is empty.
    #[error(
        "not retried: too many calls fail, and the retry budget is empty; try again in a moment"
    )]
    NoRetryBudget,
    /// The command did not take effect, because no member could execute it in time. The text is the
    /// last error that a member or a connection gave.
    #[error("no member executed it in time; the last error: {0}")]
    NotDone(String),
    /// The caller has stopped. Calls in progress may have taken effect.
    #[error("the caller has stopped")]
    Stopped,
}

/// An input of the caller's event loop.
enum Command {
    /// A client's call.
    Call {
        tenant: Tenant,
        request: Request<ClusterRequest>,
        again: bool,
        until: Option<Instant>,
        answer: SyncSender<Result<Answered, CallError>>,
    },
    /// The end of an attempt.
    Over {
        call_id: CallId,
        attempt: u32,
        outcome: AttemptOutcome,
    },
    /// The request to stop, which is sent when the `Caller` is dropped.
    Stop,
}

/// A gateway to one cluster, which any number of clients share. Its thread runs until this value is
/// dropped.
#[derive(Debug)]
pub struct Caller {
    commands: Sender<Command>,
    policy: Policy,
    router: Arc<Router>,
}

impl Caller {
    /// Starts the thread of a caller for `cluster`. No connection is opened until the first call.
    /// The files of the password and of TLS are read again for each new connection.
    ///
    /// # Errors
    ///
    /// If the operating system provides no thread or no random numbers, or those files cannot be
    /// read.
    pub fn start(cluster: &Cluster, policy: Policy) -> io::Result<Self> {
        Self::start_observed(cluster, policy, |_| {})
    }

    /// Starts a caller that passes each event to `observer`, before a client learns of the event.
    /// The observer runs in the caller's own thread, so a slow observer delays all calls.
    ///
    /// # Errors
    ///
    /// The same as for [`Caller::start`].
    pub fn start_observed(
        cluster: &Cluster,
        policy: Policy,
        observer: impl FnMut(&CallerEvent) + Send + 'static,
    ) -> io::Result<Self> {
        let credentials =
            Credentials::read(cluster).map_err(|error| io::Error::other(error.to_string()))?;
        let machine = Service {
            work: RemoteWork,
            me: ME,
            server: SERVER,
            retry: policy.retry,
            breaker: policy.breaker,
            share: policy.share,
            timeouts: Timeouts::DEFAULT,
        };
        let (runner, _) = Runner::boot(machine, ME, Durable::default(), random()?)
            .map_err(|broken| io::Error::other(broken.to_string()))?;
        let (sender, receiver) = channel();
        let router = Arc::new(Router::new(cluster, credentials, policy));
        let calls = CallLoop {
            runner,
            started: Instant::now(),
            next_call_id: 0,
            waiting: BTreeMap::new(),
            commands: sender.clone(),
            router: Arc::clone(&router),
            observer: Box::new(observer),
        };
        thread::Builder::new()
            .name("caller".into())
            .spawn(move || calls.run(&receiver))?;
        Ok(Self {
            commands: sender,
            policy,
            router,
        })
    }

    /// Creates a client of this tenant.
    ///
    /// # Errors
    ///
    /// If the operating system provides no random numbers.
    pub fn client(&self, tenant: Tenant) -> io::Result<Client<'_>> {
        Ok(Client {
            caller: self,
            tenant,
            id: random()?,
            serial: 0,
        })
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        // An error means that the loop has already stopped.
        let _ = self.commands.send(Command::Stop);
    }
}

/// A client of the cluster, which makes one call at a time.
#[derive(Debug)]
pub struct Client<'a> {
    caller: &'a Caller,
    tenant: Tenant,
    /// The client's id in the retry machine.
    id: u64,
    serial: u64,
}

impl ClusterReply {
    /// True if this reply is an error that may be due to the state of one member or one connection.
    /// Such an error does not tell whether another attempt of the call took effect.
    ///
    /// `ERR` is not such an error. It is either the recorded result for the request id, or a fault
    /// in the command for which every attempt is rejected.
    fn is_refusal(&self) -> bool {
        let Err(CallError::Server(error)) = self.value() else {
            return false;
        };
        error.kind != ServerErrorKind::Invalid
    }

    fn value(&self) -> Result<Value, CallError> {
        match reply(&self.reply) {
            Ok(Some((value, _))) => Ok(into_result(value)?),
            Ok(None) | Err(_) => Err(CallError::Unknown),
        }
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        self.caller.router.pool.close_client(self.id);
    }
}

impl Client<'_> {
    /// Sends a command to the cluster and returns the reply, which is never a [`Value::Error`].
    /// [`Value::bytes`] gives the bytes of a string, whether or not they are UTF-8.
    ///
    /// If an attempt has an unknown outcome, the command is retried until `timeout`, provided that
    /// the cluster recognises the retry or the command is a read. If a member then refuses the
    /// retry of a write, or has forgotten its request id, the error is [`CallError::Unknown`]: the
    /// first attempt may have taken effect. `database` can forget an id within seconds if members
    /// restart in quick succession.
    ///
    /// # Errors
    ///
    /// [`CallError::Server`] for an error reply. [`CallError::Unsupported`], at once, for a command
    /// that depends on the state of a connection, such as `MULTI`, `WATCH` or `SELECT`. The other
    /// errors mean that there was no reply, and say whether the command may have taken effect.
    pub fn call(
        &mut self,
        words: &[impl AsRef<[u8]>],
        timeout: Duration,
    ) -> Result<Value, CallError> {
        self.execute(&Commands::Single(command::checked(words)?), timeout)
    }

    /// Executes commands atomically, as between `MULTI` and `EXEC`, and returns the result of each.
    /// The transaction has one request id, so it is retried like a command and takes effect once.
    /// As in Redis, a command that fails while it is executed does not undo the others. Nor does a
    /// `CAS` that finds another value stop them, so it cannot guard a transaction.
    ///
    /// # Errors
    ///
    /// The same as for [`Client::call`], for the whole transaction. If the member rejects one of
    /// the commands before execution starts, no command is executed and that error is returned.
    /// Protocols other than `raft` and `pbft` give [`Unsupported::NoTransactions`] at once.
    pub fn transaction<Word: AsRef<[u8]>>(
        &mut self,
        commands: &[impl AsRef<[Word]>],
        timeout: Duration,
    ) -> Result<Vec<Result<Value, ServerError>>, CallError> {
        if !self.caller.policy.has_transactions {
            return Err(Unsupported::NoTransactions.into());
        }
        let checked = commands.iter().map(|it| command::checked(it.as_ref()));
        let transaction = Commands::Transaction(checked.collect::<Result<_, _>>()?);
        // `EXEC` replies with nil only after `WATCH`, which a caller never sends.
        let Value::Array(replies) = self.execute(&transaction, timeout)? else {
            return Err(CallError::Unknown);
        };
        Ok(replies.into_iter().map(into_result).collect())
    }

    fn execute(&mut self, commands: &Commands, timeout: Duration) -> Result<Value, CallError> {
        // The deadline is `None` if the timeout is too long for an `Instant`, and then the call
        // never times out.
        let until = Instant::now().checked_add(timeout);
        let retry = self.caller.policy.deduplication.retry(commands);
        loop {
            let response = match retry {
                Retry::Safe | Retry::Never => {
                    let request = ClusterRequest {
                        once: retry == Retry::Never,
                        ..self.request(commands.clone())
                    };
                    self.call_until(request, until, retry)
                }
                Retry::ByRequestId | Retry::ByRequestIdAtMember => {
                    self.by_request_id(commands, until, retry)
                }
            };
            match response {
                // The command was not executed under this request id, and never will be. So it is
                // safe to retry with a new id, which may reach another member.
                Err(CallError::NotDone(_) | CallError::Forgotten)
                    if matches!(retry, Retry::ByRequestId | Retry::ByRequestIdAtMember)
                        && until.is_none_or(|until| Instant::now() < until) => {}
                response => return response?.value(),
            }
        }
    }

    /// A request without a request id.
    fn request(&self, commands: Commands) -> ClusterRequest {
        ClusterRequest {
            client: self.id,
            request_id: None,
            at: None,
            once: false,
            commands,
        }
    }

    /// Gets a request id for a command, and sends the command with it.
    fn by_request_id(
        &mut self,
        commands: &Commands,
        until: Option<Instant>,
        retry: Retry,
    ) -> Result<ClusterReply, CallError> {
        let mut words = vec![Bytes::from("REQUESTID")];
        if !self.caller.policy.has_transactions {
            words.push(commands.key().cloned().unwrap_or_default());
        }
        let issued = self.call_until(self.request(Commands::Single(words)), until, Retry::Safe)?;
        let value = issued.value()?;
        let Value::Bulk(request_id) = value else {
            return Err(CallError::Server(ServerError {
                kind: ServerErrorKind::Other,
                text: format!("the reply to REQUESTID is no id: {}", display(&value)),
            }));
        };
        let at = (retry == Retry::ByRequestIdAtMember).then_some(issued.by);
        let request = ClusterRequest {
            at,
            request_id: Some(request_id),
            ..self.request(commands.clone())
        };
        let response = self.call_until(request, until, retry);
        if let (Err(CallError::NotDone(_)), Some(at)) = (&response, at) {
            self.caller.router.suspect(at);
        }
        response
    }

    fn call_until(
        &mut self,
        request: ClusterRequest,
        until: Option<Instant>,
        retry: Retry,
    ) -> Result<ClusterReply, CallError> {
        self.serial += 1;
        let mut may_be_done = false;
        // `attempted` is the error of the last attempt, if there was one. Any later attempt is a
        // retry, and draws on the retry budget.
        let mut attempted = None;
        loop {
            let error = match self.once(request.clone(), attempted.is_some(), until) {
                Ok(answered) => {
                    let is_in_doubt = may_be_done || answered.has_other_attempt;
                    if is_in_doubt && retry != Retry::Safe && answered.response.is_refusal() {
                        return Err(CallError::Unknown);
                    }
                    return Ok(answered.response);
                }
                Err(CallError::Unknown) if retry == Retry::Never => {
                    return Err(CallError::Unknown);
                }
                // The cluster has forgotten the request id, so asking again would reveal no more.
                Err(CallError::Forgotten) if may_be_done => return Err(CallError::Unknown),
                Err(error @ (CallError::Forgotten | CallError::Stopped)) => return Err(error),
                Err(error @ CallError::NotDone(_))
                    if retry == Retry::ByRequestIdAtMember && !may_be_done =>
                {
                    return Err(error);
                }
                Err(error) => error,
            };
            may_be_done |= error == CallError::Unknown;
            if matches!(error, CallError::Unknown | CallError::NotDone(_)) {
                attempted = Some(error.clone());
            }
            if until.is_some_and(|until| Instant::now() >= until) {
                return Err(match attempted {
                    _ if may_be_done => CallError::Unknown,
                    Some(attempted) if error == CallError::NoRetryBudget => attempted,
                    Some(_) | None => error,
                });
            }
            // Pause, so that a call that is refused at once does not spin.
            thread::sleep(PAUSE);
        }
    }

    fn once(
        &self,
        request: ClusterRequest,
        again: bool,
        until: Option<Instant>,
    ) -> Result<Answered, CallError> {
        let (answer, response) = sync_channel(1);
        let call = Command::Call {
            tenant: self.tenant,
            request: Request {
                request_id: RequestId {
                    client: self.id,
                    serial: self.serial,
                },
                acknowledged: self.serial,
                operation: request,
            },
            again,
            until,
            answer,
        };
        self.caller
            .commands
            .send(call)
            .map_err(|_| CallError::Stopped)?;
        response.recv().unwrap_or(Err(CallError::Stopped))
    }
}

/// The permitted retries of a call with an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// The command is a read, so it can always be sent again.
    Safe,
    /// The command can be sent again with its request id, to any member.
    ByRequestId,
    /// The command can be sent again with its request id, but only to the member that issued the
    /// id.
    ByRequestIdAtMember,
    /// The command must not be sent again.
    Never,
}

/// The reply to one attempt of a call.
struct Answered {
    response: ClusterReply,
    /// True if another attempt of the call may have taken effect, or may do so later.
    has_other_attempt: bool,
}

/// A client that waits for a reply.
struct Waiting {
    answer: SyncSender<Result<Answered, CallError>>,
    /// The call's deadline.
    until: Option<Instant>,
    /// The number of attempts so far.
    attempts: u32,
    /// The number of attempts that may have taken effect.
    open: u32,
    /// The first member that the last attempt contacted.
    first: NodeId,
}

impl Waiting {
    /// Returns the time at which to give up. There is none during the first attempt, which gets the
    /// full time that the policy allows.
    fn ends(&self) -> Option<Instant> {
        self.until.filter(|_| self.attempts > 1)
    }

    fn is_over(&self) -> bool {
        self.ends().is_some_and(|until| until <= Instant::now())
    }
}

/// The caller's event loop, which runs the retry machine and answers the waiting clients.
struct CallLoop {
    runner: Runner<CallerMachine>,
    started: Instant,
    next_call_id: u64,
    waiting: BTreeMap<u64, Waiting>,
    commands: Sender<Command>,
    router: Arc<Router>,
    observer: Box<dyn FnMut(&CallerEvent) + Send>,
}

impl CallLoop {
    fn run(mut self, commands: &Receiver<Command>) {
        loop {
            let due = self.runner.wakes_at();
            let due = due.map(|due| due.saturating_sub(self.started.elapsed()));
            let ends = self.waiting.values().filter_map(Waiting::ends);
            let ends = ends.map(|until| until.saturating_duration_since(Instant::now()));
            let wait = ends.chain(due).min().unwrap_or(WAIT_MAX);
            let mut inputs = Vec::new();
            match commands.recv_timeout(wait) {
                Ok(Command::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(one) => inputs.push(self.input(one)),
                Err(RecvTimeoutError::Timeout) => {}
            }
            for one in commands.try_iter().take(INPUTS_PER_TURN_MAX) {
                if matches!(one, Command::Stop) {
                    return;
                }
                inputs.push(self.input(one));
            }
            let now = self.started.elapsed();
            self.expire();
            // A violated invariant is a bug. Returning tells all waiting clients that the caller
            // has stopped.
            let Ok(turn) = self.runner.run_batch(now, inputs.into_iter().flatten()) else {
                return;
            };
            let Some(sealed) = turn else {
                continue;
            };
            // A caller has no durable state.
            let Ok(outputs) = sealed.persist(|_| Ok::<(), ()>(())) else {
                return;
            };
            for effect in self.runner.release(outputs) {
                match effect {
                    Effect::Send { message, .. } => self.send(message),
                    Effect::Event(event) => self.on_event(event),
                }
            }
        }
    }

    fn input(&mut self, one: Command) -> Option<Input<CallerMachine>> {
        match one {
            Command::Call {
                tenant,
                request,
                again,
                until,
                answer,
            } => {
                self.next_call_id += 1;
                let call_id = self.next_call_id;
                let waiting = Waiting {
                    answer,
                    until,
                    attempts: 0,
                    open: 0,
                    first: self.router.first(),
                };
                self.waiting.insert(call_id, waiting);
                Some(Input::Call(Call {
                    call_id,
                    tenant,
                    request,
                    again,
                }))
            }
            Command::Over {
                call_id,
                attempt,
                outcome,
            } => {
                let waiting = self.waiting.get_mut(&call_id);
                let result = match outcome {
                    AttemptOutcome::Replied(response) => Outcome::Done(response),
                    // The machine's timer ends the attempt.
                    AttemptOutcome::Unknown => return None,
                    AttemptOutcome::Forgotten => Outcome::Collected,
                    AttemptOutcome::NotExecuted => {
                        if let Some(waiting) = waiting {
                            waiting.open -= 1;
                        }
                        return None;
                    }
                };
                let message = Message::Tried {
                    call_id,
                    attempt,
                    result,
                };
                Some(Input::Message {
                    from: SERVER,
                    message,
                })
            }
            Command::Stop => None,
        }
    }

    /// Starts an attempt on a new thread.
    fn send(&mut self, message: Message<ClusterRequest, ClusterReply>) {
        let Message::Try {
            call_id,
            attempt,
            request,
        } = message
        else {
            return; // A caller sends nothing else.
        };
        let Some(waiting) = self.waiting.get_mut(&call_id) else {
            return; // The call has ended.
        };
        waiting.attempts += 1;
        if waiting.is_over() || request.operation.once && waiting.open > 0 {
            return; // Only wait for the earlier attempt.
        }
        let router = Arc::clone(&self.router);
        let commands = self.commands.clone();
        let run = move || {
            let outcome = router.run(&request.operation);
            let over = Command::Over {
                call_id,
                attempt,
                outcome,
            };
            let _ = commands.send(over); // An error means that the caller has stopped.
        };
        // If the thread cannot be started, the attempt has no effect.
        let spawned = thread::Builder::new().name("attempt".into()).spawn(run);
        if let (Ok(_), Some(waiting)) = (spawned, self.waiting.get_mut(&call_id)) {
            waiting.open += 1;
            waiting.first = self.router.first();
        }
    }

    /// Makes the next attempt start at another member, if an attempt of this call is still
    /// unanswered.
    fn suspect(&self, call_id: CallId) {
        let waiting = self.waiting.get(&call_id);
        if let Some(waiting) = waiting.filter(|waiting| waiting.open > 0) {
            self.router.suspect(waiting.first);
        }
    }

    /// The number of attempts of this call that may have taken effect.
    fn open(&self, call_id: CallId) -> u32 {
        self.waiting.get(&call_id).map_or(0, |waiting| waiting.open)
    }

    /// Returns the error for a call that got no reply in time. If an attempt is still unanswered,
    /// later attempts start at another member.
    fn timeout_error(&self, call_id: CallId) -> CallError {
        self.suspect(call_id);
        if self.open(call_id) == 0 {
            CallError::NotDone(self.router.last_refusal())
        } else {
            CallError::Unknown
        }
    }

    /// Ends the calls whose deadline has passed. They are not sent again.
    fn expire(&mut self) {
        let over = self.waiting.iter().filter(|(_, waiting)| waiting.is_over());
        let over: Vec<u64> = over.map(|(call_id, _)| *call_id).collect();
        for call_id in over {
            let error = self.timeout_error(call_id);
            self.reply(call_id, Err(error));
        }
    }

    fn reply(&mut self, call_id: CallId, result: Result<Answered, CallError>) {
        if let Some(waiting) = self.waiting.remove(&call_id) {
            let _ = waiting.answer.try_send(result); // The client may have given up.
        }
    }

    fn on_event(&mut self, event: CallerEvent) {
        (self.observer)(&event);
        let (call_id, result) = match event {
            Event::Returned { call_id, outcome } => {
                let result = match outcome {
                    Outcome::Done(response) => Ok(Answered {
                        response,
                        has_other_attempt: self.open(call_id) > 1,
                    }),
                    // The attempt that got this reply is itself counted as open, although it had no
                    // effect. So a count of 1 means that no attempt had an effect.
                    Outcome::Collected if self.open(call_id) <= 1 => Err(CallError::Forgotten),
                    Outcome::Conflict | Outcome::Collected | Outcome::Declined | Outcome::Full => {
                        Err(CallError::Unknown)
                    }
                };
                (call_id, result)
            }
            Event::Unknown { call_id } => (call_id, Err(self.timeout_error(call_id))),
            Event::Refused { call_id, refusal } => {
                let error = match refusal {
                    Refusal::Shed => CallError::Shed,
                    Refusal::Open => CallError::BreakerOpen,
                    Refusal::NoRetryBudget => CallError::NoRetryBudget,
                    Refusal::NoCaller => CallError::Stopped,
                };
                (call_id, Err(error))
            }
            Event::Attempted {
                call_id, attempt, ..
            } => {
                if attempt > 1 {
                    self.suspect(call_id);
                }
                return;
            }
            Event::Closed { .. }
            | Event::Opened { .. }
            | Event::Cooled { .. }
            | Event::Granted
            | Event::Executed { .. } => return,
        };
        self.reply(call_id, result);
    }
}
