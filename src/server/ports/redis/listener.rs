//! Serves clients over TCP in RESP, for redis-cli and the Redis libraries that the book names.
//!
//! With `raft` and `pbft`, which have a full *keyspace*, the commands on strings and keys are those
//! of Redis: see "Redis commands" in the book. The other protocols take text, one key at a time:
//!
//! | command | |
//! |---|---|
//! | `GET key` | the value, or nil; several values if concurrent writes conflict |
//! | `SET key value [NX] [XX] [GET]` | `NX`: only if the key has no value; `XX`: only if it has one; otherwise nil. `GET`: return the previous value |
//! | `GETSET`, `STRLEN`, `TYPE`; `MGET` and `EXISTS` with one key | as in Redis |
//! | `CAS key old new` | 1 if the key had the old value and now has the new one, else 0 |
//! | `DEL key`, `UNLINK key` | 1, whether or not the key had a value |
//! | `INCR key`, `INCRBY key n`, `DECR key`, `DECRBY key n` | the new number |
//! | `MEMBERS ADD id`, `MEMBERS PROMOTE id`, `MEMBERS REMOVE id` | changes the membership: an added member first receives all data, and votes once promoted |
//! | `MEMBERS FORGET id` | admits that member's next journal here; a step of `quorate replace` |
//! | `EXPORT [key]` | a page of this member's keys, after that key; a step of `quorate export` |
//! | `FENCE id journal`, `FETCH DISK id journal`, `FETCH REQUESTS`, `FETCH NEXT` | further steps of those two, for operators |
//! | `TRANSFER id` | transfers leadership to that member |
//! | `CONSISTENCY level` | sets this connection's default consistency; for `database` and `cache` |
//! | `REQUESTID key` | returns a request id for one command on this key |
//! | `ONCE id command ...` | executes the command, unless it was executed under this id before: then returns the first reply |
//! | `SESSION [token]` | returns the versions that the connection has seen; with a token, continues from those. For `causal` |
//! | `RPUSH log item`, `LRANGE log first last` | appends to and reads the log of `log` |
//! | `CALL Put a`, `CALL {"Put":"a"}` | makes a call of a protocol without Redis commands, and returns the reply as JSON |
//! | `INFO` | the node's status, its version, and the version of Redis that it follows; `INFO replication` says `role:master` at every member, for libraries |
//! | `INFO json` | the same [`Status`], encoded for quorate's own commands |
//! | `AUTH password` | required first, if clients have a password. `MEMBERS`, `TRANSFER`, `EXPORT` and `CHAOS` require the operators' password |
//! | `MULTI` | refused, and so is everything until `EXEC` or `DISCARD` |
//! | `CHAOS CUT id ...`, `CHAOS LOSE percent`, `CHAOS DELAY ms`, `CHAOS HEAL` | drops all datagrams between this node and those, drops or delays some of those it sends, or ends this; only with `--chaos` |
//! | `CHAOS DEAF id ...` | drops the datagrams from those nodes, and none to them |
//! | `CHAOS CLOCK ms [FORCE]` | adds an error to this node's clock. `FORCE`: the node also stamps commands with that clock unchecked, as a Byzantine one could |
//! | `PING ECHO HELLO CLIENT COMMAND CONFIG SELECT QUIT` | as far as libraries need them |
//!
//! Any member of `raft` and `pbft` takes any command on keys.
//! Commands that a protocol does not support are refused. An error says what is known of the
//! outcome. After `-UNKNOWN` the command may or may not have taken effect. After `-NOTLEADER`,
//! `-BUSY`, `-REFUSED` and `-UNANSWERED` it did not. Under `ONCE`, every reply but `-UNKNOWN` is
//! final: it holds for all attempts with that request id. Every command is answered within
//! `command_ms` of its arrival: see [`crate::settings::timeouts`].
//!
//! Each connection is a task on the node's own thread, and runs between its batches. The number of
//! connections, the length of requests, the buffers and the waiting times are bounded. With the
//! table [`[tls]`](crate::settings::tls) in the settings, the port speaks only TLS.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use socket2::SockRef;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::timeout_at;

use crate::member::metrics::CommandMetrics;
use crate::member::requests::{Reply, Request, RequestKind};
use crate::member::{Chaos, Hosted, Status, Value};
use crate::ports::connections::{self, Connections, Role, Slot};
use crate::ports::redis::resp::Version;
use crate::served::{Answer, Command, Line, MemberChange};
use crate::settings::Cluster;
use crate::settings::connections::OWN_BYTES;
use crate::settings::credentials::Admission;
use crate::settings::keys::Password;
use crate::{clock, locked};
use buffers::Buffers;
use chores::Chores;
use commands::{Cursors, NAMES, Plan, Scripts, done, error};
use link::Link;
use patience::Patience;
use pipeline::Pending;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::values::bytes::Bytes;
pub use single_keys::command_of;
use single_keys::{TEXT_NAMES, texts};

mod buffers;
mod channel;
mod chores;
mod commands;
mod link;
mod once;
mod patience;
mod pipeline;
mod queue;
mod single_keys;

/// The commands that concern the connection or the member.
const OTHER_NAMES: &str = "AUTH HELLO CLIENT COMMAND CONFIG SELECT QUIT INFO REQUESTID ONCE \
    SESSION CONSISTENCY MEMBERS TRANSFER";
/// The commands on transactions.
const TRANSACTION_NAMES: &str = "MULTI EXEC DISCARD WATCH UNWATCH";
/// The commands that `COMMAND LIST` leaves out, because they are for quorate's own tools.
const UNLISTED_NAMES: &str = "EXPORT FENCE FETCH CHAOS";
/// The name in the metrics of anything that is not a known command.
const UNKNOWN_LABEL: &str = "unknown";
/// The version of Redis that `HELLO` and `INFO` state. Libraries choose their commands by it, or
/// refuse those that are newer. It is the oldest version that has all of our commands on keys, such
/// as `EXPIRETIME`. A later one would only invite commands that we lack.
const REDIS_VERSION: &str = "7.0.0";
const QUORATE_VERSION: &str = env!("CARGO_PKG_VERSION");
/// The number of unanswered commands at which a connection stops reading ahead.
const PLANS_MAX: usize = 512;

/// The longest time between two iterations of the event loop. It bounds the delay with which the
/// loop notices commands that have timed out, a stop flag that a signal has set, and new settings.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(100);
/// The error for a request id that the store no longer remembers, if this attempt has not run.
pub const FORGOTTEN: &str = "UNKNOWN forgotten: this attempt had no effect; an earlier one with \
    the same request id may have had one";
/// The code of the error for [`Answer::RefusedHere`]. To a client that reads only the first word,
/// it is a refusal like any other.
pub(crate) const REFUSED_HERE: &str = "REFUSED here:";
/// The start of the error for an attempt with a request id that a member has declined. The member's
/// reason follows, such as `BUSY`.
pub const NOT_THIS_ATTEMPT: &str =
    "UNKNOWN this attempt had no effect, but another with the same request id may have had one: ";
/// The number of connections that may wait to be accepted, as when all clients of a failed member
/// come at once. The system may grant fewer.
const BACKLOG: i32 = 4096;
/// The delay of the answer to a wrong password, which slows down guessing.
const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(200);
/// The number of wrong passwords at which a connection is closed.
const WRONG_PASSWORDS_MAX: u32 = 3;
/// The time that a client has to send the password.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of commands after which a connection without the password is closed. Their replies
/// fit into [`OWN_BYTES`], so such a connection never borrows from the pool of replies.
const ANONYMOUS_COMMANDS_MAX: usize = 64;
/// The reply to a command before the password.
const NO_PASSWORD: &str = "NOAUTH Authentication required.";
/// The reply to a connection for which there is no room. Its command is not executed.
pub(crate) const FULL: &str = "ERR max number of clients reached";

/// The node's settings that its connections use.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionSettings {
    /// The protocol's name.
    pub protocol: &'static str,
    /// The cluster, whose members and addresses can change.
    pub cluster: Arc<Mutex<Cluster>>,
    /// True if clients may inject faults.
    pub faults_allowed: bool,
    /// The passwords and certificates, which can be reloaded.
    pub admission: Arc<Mutex<Admission>>,
    /// The longest time from a command's arrival to its answer.
    pub command_timeout: Duration,
}

/// A request of a client in this process.
#[derive(Debug)]
pub(crate) struct LocalCall {
    pub(crate) kind: RequestKind,
    pub(crate) reply_to: oneshot::Sender<Reply>,
}

/// The channel that registers clients in this process. A new client sends the receiving end of the
/// channel that will carry its calls.
pub(crate) type LocalClients = mpsc::UnboundedSender<mpsc::Receiver<LocalCall>>;

/// The source of the numbers from which the ids of clients are made.
pub(crate) type Random = Rc<dyn Fn() -> io::Result<u64>>;

/// The state that all connections share.
struct Shared {
    random: Random,
    settings: ConnectionSettings,
    /// True if the protocol has a full Redis keyspace, as `raft` and `pbft` do. Commands then reach
    /// the node as batches of transactions, and otherwise as commands on single keys.
    has_keyspace: Cell<bool>,
    /// The reason why the member is not ready, if there is one.
    obstacle: RefCell<Option<String>>,
    queue: RefCell<queue::Queue>,
    cursors: Cursors,
    scripts: Scripts,
    metrics: CommandMetrics,
    buffers: Rc<Buffers>,
    /// The turns of the handshakes of TLS.
    handshakes: Semaphore,
    /// A semaphore without permits, which is closed when the member stops taking commands.
    open: Semaphore,
}

/// The event loop's side of the clients' tasks.
pub(crate) struct Listener {
    shared: Rc<Shared>,
    chores: Chores,
}

impl Listener {
    /// A listener without clients, which notifies `wake` of each new request.
    pub(crate) fn new(
        settings: ConnectionSettings,
        metrics: CommandMetrics,
        wake: &Arc<Notify>,
        random: Random,
    ) -> Self {
        let timeout = settings.command_timeout;
        let queue = queue::Queue::new(Arc::clone(wake), timeout, Rc::clone(&random));
        let limits = locked(&settings.cluster).connection_limits;
        let shared = Rc::new(Shared {
            random,
            settings,
            has_keyspace: Cell::new(false),
            obstacle: RefCell::default(),
            queue: RefCell::new(queue),
            cursors: Rc::default(),
            scripts: Scripts::default(),
            metrics,
            buffers: Rc::new(Buffers::new(limits.shared_bytes)),
            handshakes: Semaphore::new(channel::HANDSHAKES_MAX),
            open: Semaphore::new(0),
        });
        Self {
            shared,
            chores: Chores::PausedUntil(clock::instant()),
        }
    }

    /// Serves the connections of a port, as tasks of the current `LocalSet`.
    pub(crate) fn accept(&self, port: TcpListener, slots: Arc<Connections>) -> io::Result<()> {
        let shared = Rc::clone(&self.shared);
        SockRef::from(&port).listen(BACKLOG)?;
        let port = connections::register(port)?;
        spawn_local(async move {
            let take =
                |slot| drop(Connection::new(&shared, slot).map(|it| spawn_local(it.serve())));
            tokio::select! {
                () = slots.accept(port, take) => {}
                _ = shared.open.acquire() => {}
            }
        });
        Ok(())
    }

    /// Closes the port. Each connection ends once the commands that it has read are answered.
    pub(crate) fn close(&self) {
        self.shared.open.close();
    }

    /// Returns the task that serves one connection. Fails if there are no random numbers.
    pub(super) fn serve(&self, slot: Slot) -> io::Result<impl Future<Output = ()> + use<>> {
        Connection::new(&self.shared, slot).map(Connection::serve)
    }

    /// Serves clients in this process, as tasks of the current `LocalSet`.
    pub(crate) fn accept_local(&self) -> LocalClients {
        let (clients, mut arrivals) = mpsc::unbounded_channel();
        let shared = Rc::clone(&self.shared);
        spawn_local(async move {
            while let Some(calls) = arrivals.recv().await {
                spawn_local(serve_local(Rc::clone(&shared), calls));
            }
        });
        clients
    }

    /// Acts on the batch that the member has run at the uptime `now`: delivers its replies, and
    /// submits the chores of a leader.
    pub(crate) fn follow(&mut self, member: &dyn Hosted, now: Duration) {
        self.shared.has_keyspace.set(member.keyspace().is_some());
        self.deliver_replies();
        self.chores.advance();
        if member.leader() == Some(member.node_id())
            && let Some(keyspace) = member.keyspace()
        {
            let is_clock_trusted = member.clock_doubt().is_none();
            self.submit_chore(keyspace, is_clock_trusted, member.needs_a_write(now));
        }
    }

    /// The reason why clients would reject the member's certificate, if there is one.
    pub(crate) fn certificate_fault(&self) -> Option<String> {
        let admission = locked(&self.shared.settings.admission);
        admission.rejection().map(|why| why.to_string())
    }

    /// Sets the reason why the member is not ready. The errors of commands then name it.
    pub(crate) fn set_obstacle(&self, obstacle: Option<String>) {
        self.shared.obstacle.replace(obstacle);
    }

    /// Wakes the tasks whose requests the node has answered, or has not answered in time.
    pub(crate) fn deliver_replies(&self) {
        self.shared.queue.borrow_mut().collect();
    }

    /// True if requests wait for the node.
    pub(crate) fn has_requests(&self) -> bool {
        self.shared.queue.borrow().has_requests()
    }

    /// Refuses the requests that have waited too long, and returns an iterator from which the node
    /// takes the others. Call this in every iteration of the event loop, even if the node takes no
    /// requests. A request that is not taken from the iterator keeps waiting, and is certain not to
    /// have been executed.
    pub(crate) fn requests(&self) -> impl Iterator<Item = Request> {
        self.shared.queue.borrow_mut().refuse_late();
        std::iter::from_fn(|| self.shared.queue.borrow_mut().next_request())
    }
}

/// Executes the calls of a client in this process, one after the other and in one session.
async fn serve_local(shared: Rc<Shared>, mut calls: mpsc::Receiver<LocalCall>) {
    let Ok(session) = (shared.random)() else {
        return;
    };
    while let Some(LocalCall { kind, reply_to }) = calls.recv().await {
        let reply = if shared.open.is_closed() {
            Reply::Answer(Answer::Declined("the member is stopping".into()))
        } else {
            let reply = shared
                .queue
                .borrow_mut()
                .ask(session, kind, Patience::from_now());
            reply.await
        };
        // The caller may be gone.
        let _ = reply_to.send(reply);
    }
    shared.queue.borrow_mut().end_session(session);
}

/// The name of a command in the metrics. Names come from a fixed list, so that no client can add
/// time series.
fn label(name: &str) -> &'static str {
    static LABELS: LazyLock<BTreeMap<&str, String>> = LazyLock::new(|| {
        let lists = [
            NAMES,
            TEXT_NAMES,
            TRANSACTION_NAMES,
            OTHER_NAMES,
            UNLISTED_NAMES,
        ];
        let names = lists.into_iter().flat_map(str::split_whitespace);
        names.map(|name| (name, name.to_lowercase())).collect()
    });
    LABELS.get(name).map_or(UNKNOWN_LABEL, String::as_str)
}

struct Connection {
    /// The number by which the member knows the connection. It is random, because the member makes
    /// request ids of its own from it, which a client must not be able to guess.
    id: u64,
    link: Link,
    shared: Rc<Shared>,
    pipeline: pipeline::Pipeline,
    /// The number of bytes that had been read when all commands were last answered.
    settled: usize,
    version: Version,
    name: Option<String>,
    role: Role,
    wrong_passwords: u32,
    /// True if the connection ends after the current answer.
    is_closing: bool,
    /// The time from which the current command's timeout counts. All steps of the command share it.
    waits_since: Instant,
}

impl Connection {
    fn new(shared: &Rc<Shared>, slot: Slot) -> io::Result<Self> {
        Ok(Self {
            id: (shared.random)()?,
            link: Link::new(slot, &shared.buffers),
            shared: Rc::clone(shared),
            pipeline: pipeline::Pipeline::default(),
            settled: 0,
            version: Version::Two,
            name: None,
            role: Role::Anonymous,
            wrong_passwords: 0,
            is_closing: false,
            waits_since: clock::instant(),
        })
    }

    async fn serve(mut self) {
        let tls = locked(&self.shared.settings.admission).tls.clone();
        if let Some(config) = tls
            && !self.link.accept_tls(config, &self.shared.handshakes).await
        {
            return;
        }
        let deadline = self
            .needs_password()
            .then(|| Instant::now() + AUTHENTICATION_TIMEOUT);
        let mut anonymous_commands = 0;
        while !self.is_closing {
            let request = self.link.request();
            let since = self.link.arrived;
            let (label, plan) = match request {
                Ok(Some(Some(words))) if words.is_empty() => continue,
                Ok(Some(Some(words))) => {
                    let name = commands::upper(&words[0]);
                    let plan = self.take(&name, &words[1..]).await;
                    let bytes: usize = words.iter().map(|word| word.len() + 8).sum();
                    self.pipeline.plan_bytes += bytes;
                    (label(&name), plan)
                }
                Ok(Some(None)) => {
                    let skipped = &self.link.parser.skipped;
                    let name = String::from_utf8_lossy(skipped).to_ascii_uppercase();
                    (label(&name), self.pipeline.skip(skipped))
                }
                Err(malformed) => {
                    let refusal = error(&format!("ERR Protocol error: {malformed}"));
                    (UNKNOWN_LABEL, self.close(refusal).into())
                }
                Ok(None) => {
                    let deadline = deadline.filter(|_| self.role == Role::Anonymous);
                    self.read_more(deadline).await;
                    continue;
                }
            };
            self.pipeline
                .plans
                .push_back(Pending { plan, label, since });
            if self.role == Role::Anonymous {
                anonymous_commands += 1;
                self.is_closing |= ANONYMOUS_COMMANDS_MAX <= anonymous_commands;
            }
        }
        self.settle().await;
        match deadline.filter(|_| self.role == Role::Anonymous) {
            // The replies that the client has not taken by then are dropped.
            Some(deadline) => timeout_at(deadline.into(), self.link.finish())
                .await
                .unwrap_or(()),
            None => self.link.finish().await,
        }
        if self.role != Role::Anonymous {
            self.end_session();
        }
    }

    /// Answers the commands so far unless more are about to follow, and then reads on. `deadline`
    /// is that of a client which has yet to send its password.
    async fn read_more(&mut self, deadline: Option<Instant>) {
        if !self.link.hold_requests(self.pipeline.bytes())
            || self.link.is_drained()
            || PLANS_MAX <= self.pipeline.plans.len()
            || queue::BATCH_BYTES_MAX <= self.link.received - self.settled
        {
            self.settle().await;
            self.settled = self.link.received;
        }
        // A client without the password must not fill the shared buffers.
        if self.is_closing
            || self.shared.open.is_closed()
            || deadline.is_some() && OWN_BYTES < self.link.received
        {
            self.is_closing = true;
        } else if !self.link.hold_requests(self.pipeline.bytes())
            && OWN_BYTES < self.link.incomplete_bytes()
        {
            self.refuse_incomplete_request().await;
        } else {
            self.is_closing = tokio::select! {
                biased;
                has_more = self.link.read(deadline) => !has_more,
                _ = self.shared.open.acquire() => true,
            };
            self.pipeline.lacks_room = !self.link.hold_requests(self.pipeline.bytes());
        }
    }

    /// Drops a long request for which there is no room. Its refusal follows once the rest of it has
    /// been skipped.
    async fn refuse_incomplete_request(&mut self) {
        let what = "has no room for long commands, and refuses some: raise `buffer_bytes`";
        self.link.slot.connections.log("buffers_full", what);
        if self.link.parser.skip_request() {
            self.pipeline.skips_for_room = true;
        } else {
            self.settle().await;
            let refusal = self.close(error(pipeline::NO_ROOM));
            self.link.write(refusal, self.version).await;
        }
    }

    fn needs_password(&self) -> bool {
        !locked(&self.shared.settings.admission).passwords.is_empty()
    }

    fn end_session(&self) {
        self.shared.queue.borrow_mut().end_session(self.id);
    }

    /// Marks the connection to be closed after `answer`, and returns that answer.
    fn close(&mut self, answer: Value) -> Value {
        self.is_closing = true;
        answer
    }

    /// Admits the connection as client or operator. Returns false if that role's connection limit
    /// is reached.
    fn admit(&mut self, role: Role) -> bool {
        let is_admitted = self.link.slot.admit(role);
        if is_admitted {
            self.role = role;
        }
        is_admitted
    }

    /// Returns the plan of a command: its steps on the keyspace, and how to make its reply. Only
    /// commands that can be pipelined have steps. Any other command is executed here, after all
    /// earlier ones, and its plan only holds the reply.
    async fn take(&mut self, name: &str, words: &[Bytes]) -> Plan {
        let is_new_client =
            self.role == Role::Anonymous && !self.needs_password() && name != "AUTH";
        if is_new_client && !self.admit(Role::Client) {
            return self.close(error(FULL)).into();
        }
        let is_admitted = self.role != Role::Anonymous;
        if is_admitted && name == "ONCE" {
            return self.once(words).await;
        } else if is_admitted && let Some(plan) = self.plan(name, words).await {
            return plan;
        }
        self.settle().await;
        Plan::from(match (name, texts(words)) {
            ("EXPORT", _) if self.role == Role::Operator => {
                self.request(RequestKind::Export(words.first().cloned()))
                    .await
            }
            ("REQUESTID", _) if is_admitted => self.issue_request_id(words).await,
            (_, Some(texts)) => self.handle(name, &texts).await,
            (_, None) if !is_admitted && name != "AUTH" => error(NO_PASSWORD),
            (_, None) => self.no_text(name),
        })
    }

    /// The reply to a command with an argument that is too long, or is no text.
    fn no_text(&self, name: &str) -> Value {
        if !self.names().any(|it| it == name) {
            return self.unknown(name);
        }
        error(&format!(
            "REFUSED {name} takes short UTF-8 text here: only raft and pbft store any bytes"
        ))
    }

    async fn handle(&mut self, name: &str, rest: &[&str]) -> Value {
        match (name, rest) {
            ("QUIT", _) => self.close(done()),
            ("AUTH", [password] | [_, password]) => self.authenticate(password).await,
            ("HELLO", options) => self.hello(options).await,
            _ if self.role == Role::Anonymous => error(NO_PASSWORD),
            ("MEMBERS" | "TRANSFER" | "EXPORT" | "FENCE" | "FETCH" | "CHAOS", _)
                if self.role != Role::Operator =>
            {
                error(&format!(
                    "NOPERM {name} is for operators: send AUTH with the password in the file that \
                     the setting `operator_password` names"
                ))
            }
            ("CLIENT", [what, rest @ ..]) => self.client(what, rest),
            ("COMMAND" | "CONFIG", _) => self.describe(name, rest),
            ("SELECT", ["0"]) => done(),
            ("SELECT", [_]) => error("ERR the only database is number 0"),
            // Libraries ask for this section to find the server that accepts writes. Every member
            // does.
            ("INFO", [section]) if section.eq_ignore_ascii_case("replication") => {
                Value::Bulk("# Replication\r\nrole:master\r\nconnected_slaves:0\r\n".into())
            }
            ("INFO", ["json"]) => self.status(Status::to_reply).await,
            ("INFO", _) => self.info().await,
            ("SESSION", []) => self.token().await,
            ("SESSION", [text]) => self.resume(text).await,
            ("CONSISTENCY", [chosen]) => {
                self.request(RequestKind::Consistency(chosen.to_ascii_uppercase()))
                    .await
            }
            ("MEMBERS", [what, id]) => self
                .change_members(what, id)
                .await
                .unwrap_or_else(Value::Error),
            ("TRANSFER", [id]) => match self.member(id) {
                Ok(to) => self.command(Command::TransferLeadership(to)).await,
                Err(why) => Value::Error(why),
            },
            ("FENCE" | "FETCH", rest) => self.step(name, rest).await.unwrap_or_else(Value::Error),
            ("CHAOS", what) => self.inject_fault(what).await,
            (name, rest) => self.on_key(None, name, rest).await,
        }
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        let names = if self.shared.has_keyspace.get() {
            [NAMES, TRANSACTION_NAMES, OTHER_NAMES]
        } else {
            [TEXT_NAMES, "PING ECHO", OTHER_NAMES]
        };
        names.into_iter().flat_map(|names| names.split(' '))
    }

    fn unknown(&self, name: &str) -> Value {
        let names: Vec<_> = self.names().collect();
        Value::Error(if names.contains(&name) {
            format!(
                "ERR wrong number of arguments for '{name}' with {}",
                self.shared.settings.protocol
            )
        } else {
            format!("ERR unknown command '{name}': use {}", names.join(" "))
        })
    }

    fn client(&mut self, what: &str, rest: &[&str]) -> Value {
        match (what.to_ascii_uppercase().as_str(), rest) {
            ("ID", []) => Value::Number(self.link.slot.number.cast_signed()),
            ("GETNAME", []) => self.name.clone().map_or(Value::Nil, Value::Bulk),
            ("SETNAME", [name]) => self.set_name(name),
            ("SETINFO", [_, _]) | ("NO-EVICT" | "NO-TOUCH", [_]) => done(),
            _ => error(
                "ERR unknown subcommand or wrong number of arguments: use CLIENT ID, GETNAME, \
                 SETNAME name or SETINFO attribute value",
            ),
        }
    }

    /// Names the connection. An empty name removes the present one.
    fn set_name(&mut self, name: &str) -> Value {
        if !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return error(
                "ERR Client names cannot contain spaces, newlines or special characters.",
            );
        }
        self.name = (!name.is_empty()).then(|| name.into());
        done()
    }

    /// Answers `COMMAND` and `CONFIG`. Only the names of the commands are reported, and no
    /// configuration parameters.
    fn describe(&self, name: &str, words: &[&str]) -> Value {
        let what = words.first().unwrap_or(&"").to_ascii_uppercase();
        match (name, what.as_str()) {
            ("COMMAND", "COUNT") if 1 < words.len() => error("ERR COMMAND COUNT takes no argument"),
            ("CONFIG", "GET") if words.len() < 2 => error("ERR CONFIG GET needs a parameter"),
            ("COMMAND", "" | "INFO") => Value::Array(Vec::new()),
            ("COMMAND", "DOCS") | ("CONFIG", "GET") => Value::Map(Vec::new()),
            ("COMMAND", "COUNT") => Value::Number(self.names().map(|_| 1).sum()),
            ("COMMAND", "LIST") => Value::Array(
                self.names()
                    .map(str::to_lowercase)
                    .map(Value::Bulk)
                    .collect(),
            ),
            _ => error(
                "ERR unknown subcommand: use COMMAND COUNT, LIST, INFO or DOCS, or CONFIG GET",
            ),
        }
    }

    /// The node with this number, if the settings list it.
    fn member(&self, id: &str) -> Result<NodeId, String> {
        let node = NodeId(
            id.parse()
                .map_err(|_| "ERR give the number of a member, such as 3")?,
        );
        let is_listed = locked(&self.shared.settings.cluster)
            .members
            .contains_key(&node);
        is_listed.then_some(node).ok_or_else(|| {
            format!(
                "ERR this member's settings do not list {node}: list it (`quorate extend`), and \
                 send the members SIGHUP"
            )
        })
    }

    async fn change_members(&mut self, what: &str, id: &str) -> Result<Value, String> {
        let node = self.member(id)?;
        let change = match what.to_ascii_uppercase().as_str() {
            "ADD" => MemberChange::AddLearner(node),
            "PROMOTE" => MemberChange::Promote(node),
            "REMOVE" => MemberChange::Remove(node),
            "FORGET" => return Ok(self.request(RequestKind::Forget(node)).await),
            _ => return Err("ERR use MEMBERS ADD, MEMBERS PROMOTE or MEMBERS REMOVE".into()),
        };
        Ok(self.command(Command::Members(change)).await)
    }

    /// Executes `FENCE` or `FETCH`, which are steps of `quorate replace` and `quorate export`.
    async fn step(&mut self, name: &str, rest: &[&str]) -> Result<Value, String> {
        let journal = rest.last().and_then(|number| number.parse().ok());
        Ok(self
            .request(match (name, rest, journal) {
                ("FENCE", [id, _], Some(journal)) => RequestKind::Fence(self.member(id)?, journal),
                ("FETCH", ["DISK", id, _], Some(journal)) => {
                    RequestKind::FetchDisk(self.member(id)?, journal)
                }
                ("FETCH", ["REQUESTS"], _) => RequestKind::FetchRequests,
                ("FETCH", ["NEXT"], _) => RequestKind::FetchNext,
                _ => return Err("ERR use `quorate replace` or `quorate export`".into()),
            })
            .await)
    }

    fn cluster_checksum(&self) -> u32 {
        locked(&self.shared.settings.cluster).checksum()
    }

    /// The end of each session token of this cluster.
    fn token_suffix(&self) -> String {
        format!(".{:08x}", self.cluster_checksum())
    }

    async fn token(&mut self) -> Value {
        let mut token = self.request(RequestKind::Session).await;
        if let Value::Bulk(text) = &mut token {
            *text += &self.token_suffix();
        }
        token
    }

    async fn resume(&mut self, token: &str) -> Value {
        // The member refuses any other text, and knows best why: it may have no sessions at all.
        let seen = token.strip_suffix(&self.token_suffix()).unwrap_or("?");
        self.request(RequestKind::Resume(seen.into())).await
    }

    async fn info(&mut self) -> Value {
        let print = |status: &Status| {
            // Some libraries look for the version only under this heading.
            Value::Bulk(format!(
                "{}\r\n# Server\r\nredis_version:{REDIS_VERSION}\r\n\
                 quorate_version:{QUORATE_VERSION}\r\n",
                status.to_info()
            ))
        };
        self.status(print).await
    }

    /// Asks the member for its status, adds the counts of this port, and replies with `encode`.
    async fn status(&mut self, encode: fn(&Status) -> Value) -> Value {
        let reply = self.ask(RequestKind::Status).await;
        let Reply::Status(mut status) = reply else {
            return self.value(reply);
        };
        let connections = &self.link.slot.connections;
        let buffers = &self.shared.buffers;
        status.counts.extend([
            Line::count("client_connections", connections.count()),
            Line::count("client_connections_max", connections.clients_max()),
            Line::count("shared_request_bytes", buffers.requests.used.get()),
            Line::count("shared_reply_bytes", buffers.replies.used.get()),
        ]);
        encode(&status)
    }

    /// The role to which a password admits, if any.
    fn role_of(&self, given: &str) -> Option<Role> {
        let admission = locked(&self.shared.settings.admission);
        let is_among = |passwords: &[Password]| passwords.iter().any(|it| it.is(given));
        if is_among(&admission.operator_passwords) {
            Some(Role::Operator)
        } else {
            is_among(&admission.passwords).then_some(Role::Client)
        }
    }

    async fn authenticate(&mut self, given: &str) -> Value {
        let Some(role) = self.role_of(given) else {
            self.link
                .wait(tokio::time::sleep(WRONG_PASSWORD_DELAY))
                .await;
            self.wrong_passwords += 1;
            self.is_closing = self.wrong_passwords >= WRONG_PASSWORDS_MAX;
            return error(if self.needs_password() {
                "WRONGPASS invalid username-password pair or user is disabled."
            } else {
                "WRONGPASS clients need no password, and this is not that of the operators"
            });
        };
        if self.admit(role) {
            done()
        } else {
            self.close(error(FULL))
        }
    }

    async fn hello(&mut self, rest: &[&str]) -> Value {
        let (version, mut options) = match rest.split_first() {
            None => (self.version, rest),
            Some((&"2", options)) => (Version::Two, options),
            Some((&"3", options)) => (Version::Three, options),
            Some((version, _)) if version.parse::<i64>().is_err() => {
                return error("ERR Protocol version is not an integer or out of range");
            }
            Some(_) => return error("NOPROTO unsupported protocol version"),
        };
        while let [option, more @ ..] = options {
            options = match more {
                [_, password, more @ ..] if option.eq_ignore_ascii_case("AUTH") => {
                    let authenticated = self.authenticate(password).await;
                    if matches!(authenticated, Value::Error(_)) {
                        return authenticated;
                    }
                    more
                }
                [name, more @ ..] if option.eq_ignore_ascii_case("SETNAME") => {
                    let named = self.set_name(name);
                    if matches!(named, Value::Error(_)) {
                        return named;
                    }
                    more
                }
                _ => return error("ERR HELLO supports the options AUTH and SETNAME"),
            };
        }
        if self.role == Role::Anonymous {
            return error(
                "NOAUTH HELLO must be called with the client already authenticated, or with AUTH",
            );
        }
        self.version = version;
        let entry = |key: &str, value: Value| (Value::Bulk(key.into()), value);
        let proto = match self.version {
            Version::Two => 2,
            Version::Three => 3,
        };
        Value::Map(std::vec![
            entry("server", Value::Bulk("quorate".into())),
            entry("version", Value::Bulk(REDIS_VERSION.into())),
            entry("proto", Value::Number(proto)),
            entry(
                "id",
                Value::Number(i64::try_from(self.link.slot.number).unwrap_or(i64::MAX))
            ),
            entry("mode", Value::Bulk("standalone".into())),
            entry("role", Value::Bulk("master".into())),
            entry("modules", Value::Array(Vec::new())),
            entry("quorate_version", Value::Bulk(QUORATE_VERSION.into())),
        ])
    }

    async fn inject_fault(&mut self, rest: &[&str]) -> Value {
        if !self.shared.settings.faults_allowed {
            return error("ERR fault injection is disabled: start the node with --chaos");
        }
        match rest {
            [what] if what.eq_ignore_ascii_case("HEAL") => {
                self.request(RequestKind::Chaos(Chaos::Heal)).await
            }
            [what, percent] if what.eq_ignore_ascii_case("LOSE") => match percent.parse() {
                Ok(percent @ 0..=100) => {
                    self.request(RequestKind::Chaos(Chaos::Lose(percent))).await
                }
                Ok(_) | Err(_) => error("ERR give a percentage from 0 to 100"),
            },
            [what, ms] if what.eq_ignore_ascii_case("DELAY") => match ms.parse() {
                Ok(ms) => self.request(RequestKind::Chaos(Chaos::Delay(ms))).await,
                Err(_) => error("ERR give milliseconds, up to 65535"),
            },
            [what, ms] | [what, ms, "FORCE"] if what.eq_ignore_ascii_case("CLOCK") => {
                match ms.parse() {
                    Ok(ms) => {
                        clock::set_error(ms, rest.len() == 3);
                        done()
                    }
                    Err(_) => error("ERR give milliseconds, such as -5000"),
                }
            }
            [what, names @ ..] if what.eq_ignore_ascii_case("CUT") && !names.is_empty() => {
                self.cut_links(names, Chaos::Cut).await
            }
            [what, names @ ..] if what.eq_ignore_ascii_case("DEAF") && !names.is_empty() => {
                self.cut_links(names, Chaos::Deaf).await
            }
            _ => error(
                "ERR use CHAOS CUT or DEAF with the numbers of members, LOSE, DELAY or CLOCK with \
                 a number, or HEAL",
            ),
        }
    }

    async fn cut_links(&mut self, names: &[&str], fault: fn(NodeSet) -> Chaos) -> Value {
        let others: Option<NodeSet> = names
            .iter()
            .map(|name| self.member(name).ok().filter(|it| it.0 < 64))
            .collect();
        match others {
            Some(others) => self.request(RequestKind::Chaos(fault(others))).await,
            None => error("ERR give the numbers of members up to 63, such as CHAOS CUT 1 2"),
        }
    }

    async fn command(&mut self, command: Command) -> Value {
        self.request(RequestKind::Command(command)).await
    }

    async fn request(&mut self, kind: RequestKind) -> Value {
        let reply = self.ask(kind).await;
        self.value(reply)
    }

    async fn ask(&mut self, kind: RequestKind) -> Reply {
        // Only a command shares the deadline of the client's current wait. The other requests get a
        // fresh one, because they concern only this member, and work even while it has no quorum.
        let patience = if let RequestKind::Command(_) | RequestKind::Once(..) = kind {
            self.patience()
        } else {
            Patience::from_now()
        };
        let reply = self.shared.queue.borrow_mut().ask(self.id, kind, patience);
        let reply = self.link.wait(reply).await;
        if let Reply::Answer(answer) = &reply
            && !matches!(
                answer,
                Answer::Busy | Answer::NotLeader(_) | Answer::Unanswered | Answer::Unknown
            )
        {
            self.link.note_progress();
        }
        reply
    }

    /// The limits on the wait of the current command.
    fn patience(&self) -> Patience {
        Patience {
            since: self.waits_since,
            peer: Some(Rc::clone(&self.link.peer)),
        }
    }

    fn value(&self, reply: Reply) -> Value {
        let answer = match reply {
            Reply::Answer(answer) => answer,
            Reply::Status(status) => return status.to_reply(),
            Reply::Value(value) => return value,
        };
        if let Some(obstacle) = &*self.shared.obstacle.borrow()
            && let Some(failure) = failure_for(obstacle, &answer)
        {
            return failure;
        }
        match answer {
            // A batch is the answer here only if it is a reply that was imported from another
            // cluster, for a command on one key.
            Answer::Batch(verdicts) => verdicts
                .iter()
                .flatten()
                .flatten()
                .next()
                .map_or_else(|| error(FORGOTTEN), commands::plain),
            Answer::Done => done(),
            Answer::Stored => Value::Simple("STORED".into()),
            Answer::Aged { value, age_ms } => {
                let age = i64::try_from(age_ms).unwrap_or(i64::MAX);
                Value::Array(std::vec![
                    value.map_or(Value::Nil, Value::Bulk),
                    Value::Number(age)
                ])
            }
            Answer::Value(None) => Value::Nil,
            Answer::Value(Some(text)) => Value::Bulk(text),
            Answer::Siblings(mut texts) if texts.len() < 2 => {
                texts.pop().map_or(Value::Nil, Value::Bulk)
            }
            Answer::Siblings(texts) | Answer::Items(texts) => {
                Value::Array(texts.into_iter().map(Value::Bulk).collect())
            }
            Answer::Number(number) => Value::Number(number),
            Answer::Swapped(swapped) => Value::Number(i64::from(swapped)),
            Answer::NotLeader(leader) => {
                let cluster = locked(&self.shared.settings.cluster);
                let address = leader.and_then(|leader| cluster.address_for_clients(leader));
                error(&match (leader, address) {
                    (Some(leader), Some(address)) => format!("NOTLEADER {leader} {address}"),
                    (Some(leader), None) => format!("NOTLEADER {leader}"),
                    (None, _) => "NOTLEADER this node knows no leader; try again".into(),
                })
            }
            Answer::Busy => {
                error("BUSY other requests are still in progress; this one was not executed")
            }
            Answer::Refused(why) => error(&format!("REFUSED {why}")),
            Answer::RefusedHere => error(&format!(
                "{REFUSED_HERE} the call had no effect; try again, or at another member"
            )),
            Answer::Unanswered => error("UNANSWERED no answer in time; nothing was changed"),
            Answer::Unknown => error(
                "UNKNOWN outcome: no acknowledgement in time; it may or may not take effect, now \
                 or later",
            ),
            // This is no error, since an error other than `UNKNOWN` means "not executed".
            Answer::ReplyLost => Value::Simple("EXECUTED but its reply cannot be encoded".into()),
            Answer::GivenUp(event) => error(&format!(
                "UNKNOWN outcome: it may or may not take effect; the protocol said: {event}"
            )),
            Answer::Forgotten => error(FORGOTTEN),
            Answer::UnknownForGood => error(
                "UNKNOWN forgotten: the command may have taken effect, but no later attempt will",
            ),
            Answer::Declined(why) => error(&format!("BUSY {why}")),
            Answer::Encoded(bytes) => Value::Bytes(bytes),
        }
    }
}

/// The error of a command that has failed at a member that is not ready, with the reason. Returns
/// `None` if the answer is no such failure.
fn failure_for(obstacle: &str, answer: &Answer) -> Option<Value> {
    let outcomes = [
        (Answer::Busy, "BUSY the command was not executed"),
        (
            Answer::NotLeader(None),
            "NOTLEADER this node knows no leader",
        ),
        (
            Answer::Unanswered,
            "UNANSWERED no answer in time; nothing was changed",
        ),
        (
            Answer::Unknown,
            "UNKNOWN outcome: it may or may not take effect, now or later",
        ),
    ];
    let (_, outcome) = outcomes.iter().find(|(failure, _)| failure == answer)?;
    Some(error(&format!(
        "{outcome}; this member is not ready: {obstacle}"
    )))
}

/// The reply to an attempt with a request id that has failed with this error, and had no effect.
fn not_this_attempt(why: &str) -> Value {
    error(&format!("{NOT_THIS_ATTEMPT}{why}"))
}
