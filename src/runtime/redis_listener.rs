//! Serves clients over TCP in RESP, so that redis-cli and Redis libraries work.
//!
//! | command | |
//! |---|---|
//! | `GET key` | the value, or nil; several values if concurrent writes conflict |
//! | `MGET key ...` | the values of several keys, read one after the other and not atomically |
//! | `SET key value [NX] [XX] [GET]` | `NX`: only if the key has no value; `XX`: only if it has one; otherwise nil. `GET`: return the previous value |
//! | `EXISTS key ...` | the number of these keys that have a value |
//! | `CAS key old new` | 1 if the key had the old value and now has the new one, else 0 |
//! | `DEL key` | 1, whether or not the key had a value |
//! | `INCR key`, `INCRBY key n`, `DECR key`, `DECRBY key n` | the new number |
//! | `MEMBERS ADD id`, `MEMBERS PROMOTE id`, `MEMBERS REMOVE id` | changes the membership: an added member first receives all data, and votes once promoted |
//! | `MEMBERS FORGET id` | admits that member's next journal here; a step of `quorate replace` |
//! | `EXPORT [key]` | a page of this member's keys, after that key; a step of `quorate export` |
//! | `FENCE id journal`, `FETCH DISK id journal`, `FETCH REQUESTS`, `FETCH NEXT` | further steps of those two, for operators |
//! | `TRANSFER id` | transfers leadership to that member |
//! | `CONSISTENCY level` | sets this connection's default consistency; for `database` and `cache` |
//! | `SESSION [text]` | returns the client's session, to continue it at another member; with a text, continues that session |
//! | `SESSION KEY key` | the same where request ids are per key: assigns one to the next command on this key |
//! | `RPUSH log item`, `LRANGE log first last` | appends to and reads the log of `log` |
//! | `CALL Put a`, `CALL {"Put":"a"}` | makes a call of a registered protocol, and returns the reply as JSON |
//! | `INFO` | the node's status |
//! | `AUTH password` | required first, if clients have a password. `MEMBERS`, `TRANSFER`, `EXPORT` and `CHAOS` require the operators' password |
//! | `MULTI` | refused, and so is everything until `EXEC` or `DISCARD` |
//! | `CHAOS CUT id ...`, `CHAOS LOSE percent`, `CHAOS DELAY ms`, `CHAOS HEAL` | drops all datagrams between this node and those, drops or delays some of those it sends, or ends this; only with `--chaos` |
//! | `CHAOS CLOCK ms` | adds an error to this node's clock |
//! | `PING ECHO HELLO CLIENT COMMAND CONFIG SELECT QUIT` | as far as libraries need them |
//!
//! Commands that a protocol does not support are refused. An error says what is known of the outcome. After
//! `-UNKNOWN` the command may or may not have taken effect. After `-NOTLEADER`, `-BUSY`, `-REFUSED` and
//! `-UNANSWERED` it did not. After `-UNKNOWN forgotten` this attempt did not, but an earlier one with the
//! same request id may have.
//!
//! Each connection is one client, with a thread of its own and one command at a time. The number of
//! connections, the length of requests and the waiting times are bounded.

use std::cell::{Cell, RefCell};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::configuration::Cluster;
use super::connections::{Connections, Place, Role};
use super::imported::{self, ForeignRequest};
use super::keys::Password;
use super::requests::{CALL_TIMEOUT, Reply, Request, RequestKind};
use super::resp::{REQUEST_BYTES_MAX, Value, Version, request};
use super::served::{Answer, Command};
use super::transport::Chaos;
use super::{locked, random};
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::MemberChange;
use std::io::{self, Read, Write};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::thread;

/// The start of the error for a request id that the store no longer remembers.
pub const FORGOTTEN: &str = "UNKNOWN forgotten";
/// The maximum number of read and compare-and-swap rounds for a `SET` with options.
const SWAP_ATTEMPTS_MAX: usize = 64;
/// The maximum number of clients, if there are enough file descriptors. Further ones get an error and are closed.
pub const CONNECTIONS_MAX: usize = 512;
/// The maximum number of requests that wait for the node. Further ones are answered `-BUSY`.
pub const REQUESTS_MAX: usize = 1024;
/// The delay of the answer to a wrong password, which slows down guessing.
const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(200);
/// The number of wrong passwords at which a connection is closed.
const WRONG_PASSWORDS_MAX: u32 = 3;
/// The time that a client has to send the password.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(5);
const FULL: &str = "ERR max number of clients reached";

/// The node's settings that its connections use.
#[derive(Clone, Debug)]
pub struct ConnectionSettings {
    /// The protocol's name.
    pub protocol: &'static str,
    /// The cluster, whose members and addresses can change.
    pub cluster: Arc<Mutex<Cluster>>,
    /// True if clients may inject faults.
    pub faults_allowed: bool,
    /// The password, if clients need one.
    pub password: Option<Password>,
    /// The operators' password. Without one, nobody is an operator.
    pub operator_password: Option<Password>,
}

/// Wakes the node's event loop, so that it handles new requests.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// Accepts connections on a new thread, and passes their requests to the node.
///
/// # Errors
///
/// If the thread cannot be started.
pub fn listen(
    listener: TcpListener,
    connections: Arc<Connections>,
    settings: ConnectionSettings,
    requests: SyncSender<Request>,
    wake: Wake,
) -> io::Result<()> {
    connections.listen(listener, move |place| {
        let connection = Connection {
            id: Cell::new(random()?),
            place,
            version: Version::Two,
            role: Role::Anonymous,
            wrong_passwords: 0,
            is_in_transaction: false,
            is_closing: false,
            foreign: RefCell::new(None),
            settings: &settings,
            requests: &requests,
            wake: &wake,
        };
        connection.serve()
    })
}

struct Connection<'a> {
    /// A random number, from which the session's id is made. A client that could guess another's id could
    /// use up its request ids.
    id: Cell<u64>,
    place: &'a Place,
    version: Version,
    role: Role,
    wrong_passwords: u32,
    /// True between `MULTI` and `EXEC`.
    is_in_transaction: bool,
    /// True if the connection ends after the current answer.
    is_closing: bool,
    /// The request id of the next write, if another cluster assigned it.
    foreign: RefCell<Option<ForeignRequest>>,
    settings: &'a ConnectionSettings,
    requests: &'a SyncSender<Request>,
    wake: &'a Wake,
}

impl Connection<'_> {
    fn serve(mut self) -> io::Result<()> {
        let served = self.serve_requests();
        if self.role != Role::Anonymous {
            self.end_session();
        }
        served
    }

    fn end_session(&self) {
        let left = Request {
            connection: self.id.get(),
            kind: RequestKind::Disconnected,
            reply_to: sync_channel(1).0,
        };
        // This may wait: nothing else removes the session.
        let _ = self.requests.send(left);
        (self.wake)();
    }

    fn serve_requests(&mut self) -> io::Result<()> {
        let mut stream = &*self.place.stream;
        let mut input = Vec::new();
        let mut buffer = [0; 4096];
        loop {
            let mut output = Vec::new();
            let mut taken = 0;
            while !self.is_closing && output.len() < REQUEST_BYTES_MAX {
                let answer = match request(&input[taken..]) {
                    Ok(None) => break,
                    Ok(Some((words, length))) => {
                        taken += length;
                        self.handle(&words)
                    }
                    Err(malformed) => {
                        Some(self.close(error(&format!("ERR Protocol error: {malformed}"))))
                    }
                };
                if let Some(answer) = answer {
                    answer.write(self.version, &mut output);
                }
            }
            input.drain(..taken);
            stream.write_all(&output)?;
            if self.is_closing {
                return Ok(());
            }
            if taken > 0 && output.len() >= REQUEST_BYTES_MAX {
                continue;
            }
            let count = if self.role == Role::Anonymous && self.settings.password.is_some() {
                self.place
                    .read_within(AUTHENTICATION_TIMEOUT, &mut buffer)?
            } else {
                stream.read(&mut buffer)?
            };
            if count == 0 {
                return Ok(());
            }
            input.extend(&buffer[..count]);
        }
    }

    /// Makes `answer` the last one.
    fn close(&mut self, answer: Value) -> Value {
        self.is_closing = true;
        answer
    }

    /// Takes a role, if there is a place for it.
    fn admit(&mut self, role: Role) -> bool {
        let is_admitted = self.place.admit(role);
        if is_admitted {
            self.role = role;
        }
        is_admitted
    }

    /// Refuses a transaction as a whole. Libraries send all of it before they read the answer to `MULTI`.
    fn refuse_transaction(&mut self, name: &str) -> Value {
        self.is_in_transaction = !matches!(name, "EXEC" | "DISCARD");
        match name {
            "EXEC" => {
                error("EXECABORT there are no transactions: nothing since MULTI was executed")
            }
            "DISCARD" => done(),
            _ => error(
                "ERR there are no transactions, and nothing is executed until EXEC or DISCARD: send the commands without MULTI",
            ),
        }
    }

    /// Handles a request. An empty one has no answer.
    fn handle(&mut self, words: &[String]) -> Option<Value> {
        let (name, rest) = words.split_first()?;
        let name = name.to_ascii_uppercase();
        let rest: Vec<&str> = rest.iter().map(String::as_str).collect();
        let is_new_client =
            self.role == Role::Anonymous && self.settings.password.is_none() && name != "AUTH";
        if is_new_client && !self.admit(Role::Client) {
            return Some(self.close(error(FULL)));
        }
        let value = match (name.as_str(), rest.as_slice()) {
            ("QUIT", _) => self.close(done()),
            (name, _) if self.is_in_transaction => self.refuse_transaction(name),
            ("AUTH", [password] | [_, password]) => self.authenticate(password),
            ("HELLO", options) => self.hello(options),
            _ if self.role == Role::Anonymous => error("NOAUTH Authentication required."),
            ("MEMBERS" | "TRANSFER" | "EXPORT" | "FENCE" | "FETCH" | "CHAOS", _)
                if self.role != Role::Operator =>
            {
                error(&format!(
                    "NOPERM {name} is for operators: send AUTH with the password in the file that the setting `operator_password` names"
                ))
            }
            ("MULTI", _) => self.refuse_transaction(&name),
            ("EXEC" | "DISCARD", _) => error(&format!("ERR {name} without MULTI")),
            ("PING", []) => Value::Simple("PONG".into()),
            ("PING" | "ECHO", [text]) => Value::Bulk((*text).into()),
            ("CLIENT", [what, ..]) => client(what, self.place.number),
            ("COMMAND" | "CONFIG", _) => Value::Array(Vec::new()),
            ("SELECT", ["0"]) => done(),
            ("SELECT", [_]) => error("ERR the only database is number 0"),
            ("INFO", _) => self.info(),
            ("SESSION", []) => self.token(None),
            ("SESSION", [what, key]) if what.eq_ignore_ascii_case("KEY") => self.token(Some(key)),
            ("SESSION", [text]) => self.resume(text),
            ("CONSISTENCY", [chosen]) => {
                self.request(RequestKind::Consistency(chosen.to_ascii_uppercase()))
            }
            ("MEMBERS", [what, id]) => self.change_members(what, id).unwrap_or_else(Value::Error),
            ("TRANSFER", [id]) => self.member(id).map_or_else(Value::Error, |to| {
                self.command(Command::TransferLeadership(to))
            }),
            ("EXPORT", [] | [_]) => self.request(RequestKind::Export(words.get(1).cloned())),
            ("FENCE" | "FETCH", rest) => self.step(&name, rest).unwrap_or_else(Value::Error),
            ("CHAOS", what) => self.inject_fault(what),
            ("MGET", [_, ..]) => {
                let get = |key: &&str| self.command(Command::Get { key: (*key).into() });
                Value::Array(rest.iter().map(get).collect())
            }
            ("EXISTS", [_, ..]) => self.exists(rest.as_slice()),
            ("SET", [key, value, options @ ..]) if !options.is_empty() => {
                self.set(key, value, options)
            }
            (name, rest) => match command(name, rest) {
                Ok(command) => redis_value(name, self.command(command)),
                Err(wrong) => error(&wrong),
            },
        };
        Some(value)
    }

    /// The node with this number, if the settings list it.
    fn member(&self, id: &str) -> Result<NodeId, String> {
        let node = NodeId(
            id.parse()
                .map_err(|_| "ERR give the number of a member, such as 3")?,
        );
        let is_listed = locked(&self.settings.cluster).members.contains_key(&node);
        is_listed.then_some(node).ok_or_else(|| format!(
            "ERR this member's settings do not list {node}: list it (`quorate extend`), and send the members SIGHUP"
        ))
    }

    fn change_members(&self, what: &str, id: &str) -> Result<Value, String> {
        let node = self.member(id)?;
        let change = match what.to_ascii_uppercase().as_str() {
            "ADD" => MemberChange::AddLearner(node),
            "PROMOTE" => MemberChange::Promote(node),
            "REMOVE" => MemberChange::Remove(node),
            "FORGET" => return Ok(self.request(RequestKind::Forget(node))),
            _ => return Err("ERR use MEMBERS ADD, MEMBERS PROMOTE or MEMBERS REMOVE".into()),
        };
        Ok(self.command(Command::Members(change)))
    }

    /// A step of `quorate replace` or `quorate export`.
    fn step(&self, name: &str, rest: &[&str]) -> Result<Value, String> {
        let journal = rest.last().and_then(|number| number.parse().ok());
        Ok(self.request(match (name, rest, journal) {
            ("FENCE", [id, _], Some(journal)) => RequestKind::Fence(self.member(id)?, journal),
            ("FETCH", ["DISK", id, _], Some(journal)) => {
                RequestKind::FetchDisk(self.member(id)?, journal)
            }
            ("FETCH", ["REQUESTS"], _) => RequestKind::FetchRequests,
            ("FETCH", ["NEXT"], _) => RequestKind::FetchNext,
            _ => return Err("ERR use `quorate replace` or `quorate export`".into()),
        }))
    }

    /// The end of this cluster's tokens.
    fn origin(&self) -> String {
        let name = format!(
            "{} {}",
            self.settings.protocol,
            locked(&self.settings.cluster).id
        );
        format!("{:08x}", crc32fast::hash(name.as_bytes()))
    }

    fn token(&self, key: Option<&str>) -> Value {
        self.foreign
            .borrow_mut()
            .take_if(|it| key.is_some() || it.entry.is_none());
        if let Some(foreign) = &*self.foreign.borrow() {
            return Value::Bulk(foreign.token.clone());
        }
        let mut token = self.request(RequestKind::Session(key.map(String::from)));
        if let Value::Bulk(text) = &mut token {
            *text += &format!(".{}", self.origin());
        } else if let Value::Simple(text) = token {
            return Value::Bulk(text);
        }
        token
    }

    fn resume(&self, token: &str) -> Value {
        let own = self.origin();
        // Tokens of earlier versions name no origin.
        let (session, origin) = token.split_once('.').unwrap_or((token, &own));
        let foreign = ForeignRequest::parse(token).filter(|_| origin != own);
        let reply = match foreign {
            // The session so far may be that of another client, who used this connection before.
            Some(_) => random().map_or_else(
                |why| error(&format!("ERR {why}")),
                |id| {
                    self.end_session();
                    self.id.set(id);
                    done()
                },
            ),
            None if origin == own => self.request(RequestKind::Resume(session.into())),
            None => error("ERR that is no session of this cluster: go on without it"),
        };
        if reply == done() {
            self.foreign.replace(foreign);
        }
        reply
    }

    fn info(&self) -> Value {
        let mut info = self.request(RequestKind::Status);
        if let Value::Bulk(text) = &mut info {
            for (what, count) in self.place.connections.status() {
                text.push_str(&format!("{what}:{count}\r\n"));
            }
        }
        info
    }

    /// The number of keys that have a value, or the first error.
    fn exists(&self, keys: &[&str]) -> Value {
        let mut count = 0;
        for key in keys {
            match self.command(Command::Get { key: (*key).into() }) {
                Value::Nil => {}
                Value::Error(error) => return Value::Error(error),
                Value::Simple(_)
                | Value::Bulk(_)
                | Value::Number(_)
                | Value::Array(_)
                | Value::Map(_) => count += 1,
            }
        }
        Value::Number(count)
    }

    /// `SET` with options: repeats read and compare-and-swap until no other write interferes.
    fn set(&self, key: &str, value: &str, options: &[&str]) -> Value {
        let has = |name: &str| (options.iter()).any(|option| option.eq_ignore_ascii_case(name));
        let (absent, present, get) = (has("NX"), has("XX"), has("GET"));
        let known = [absent, present, get].into_iter().filter(|it| *it).count();
        if known != options.len() || absent && present {
            return error("ERR SET supports the options NX, XX and GET, and not NX with XX");
        }
        if absent && !get {
            return redis_value("SET", self.command(swap(key, None, value)));
        }
        for _ in 0..SWAP_ATTEMPTS_MAX {
            let before = match self.command(Command::Get { key: key.into() }) {
                Value::Nil => None,
                Value::Bulk(text) => Some(text),
                other @ Value::Error(_) => return other,
                Value::Simple(_) | Value::Number(_) | Value::Array(_) | Value::Map(_) => {
                    return error(
                        "REFUSED the key has several conflicting values: overwrite them with a SET without options",
                    );
                }
            };
            let reply = || match (get, &before) {
                (true, Some(text)) => Value::Bulk(text.clone()),
                (true, None) => Value::Nil,
                (false, _) => done(),
            };
            if absent && before.is_some() || present && before.is_none() {
                return if get { reply() } else { Value::Nil };
            }
            let swapped = self.command(swap(key, before.as_deref(), value));
            match &swapped {
                // Another client changed the key in between.
                Value::Number(0) => {}
                Value::Number(_) => return reply(),
                Value::Simple(_)
                | Value::Error(_)
                | Value::Bulk(_)
                | Value::Nil
                | Value::Array(_)
                | Value::Map(_) => return swapped,
            }
        }
        error("BUSY other clients keep changing this key; it was not written")
    }

    fn authenticate(&mut self, given: &str) -> Value {
        let is = |password: &Option<Password>| password.as_ref().is_some_and(|it| it.is(given));
        let role = if is(&self.settings.operator_password) {
            Role::Operator
        } else if is(&self.settings.password) {
            Role::Client
        } else {
            thread::sleep(WRONG_PASSWORD_DELAY);
            self.wrong_passwords += 1;
            self.is_closing = self.wrong_passwords >= WRONG_PASSWORDS_MAX;
            return error(match self.settings.password {
                Some(_) => "WRONGPASS invalid username-password pair or user is disabled.",
                None => "WRONGPASS clients need no password, and this is not that of the operators",
            });
        };
        if self.admit(role) {
            done()
        } else {
            self.close(error(FULL))
        }
    }

    fn hello(&mut self, rest: &[&str]) -> Value {
        let (version, mut options) = match rest.split_first() {
            None => (self.version, rest),
            Some((&"2", options)) => (Version::Two, options),
            Some((&"3", options)) => (Version::Three, options),
            Some(_) => return error("NOPROTO unsupported protocol version"),
        };
        while let [option, more @ ..] = options {
            options = match more {
                [_, password, more @ ..] if option.eq_ignore_ascii_case("AUTH") => {
                    let authenticated = self.authenticate(password);
                    if matches!(authenticated, Value::Error(_)) {
                        return authenticated;
                    }
                    more
                }
                [_, more @ ..] if option.eq_ignore_ascii_case("SETNAME") => more,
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
            entry("version", Value::Bulk(env!("CARGO_PKG_VERSION").into())),
            entry("proto", Value::Number(proto)),
            entry(
                "id",
                Value::Number(i64::try_from(self.place.number).unwrap_or(i64::MAX))
            ),
            entry("mode", Value::Bulk(self.settings.protocol.into())),
            entry("role", Value::Bulk("member".into())),
            entry("modules", Value::Array(Vec::new())),
        ])
    }

    fn inject_fault(&self, rest: &[&str]) -> Value {
        if !self.settings.faults_allowed {
            return error("ERR fault injection is disabled: start the node with --chaos");
        }
        match rest {
            [what] if what.eq_ignore_ascii_case("HEAL") => {
                self.request(RequestKind::Chaos(Chaos::Heal))
            }
            [what, percent] if what.eq_ignore_ascii_case("LOSE") => match percent.parse() {
                Ok(percent @ 0..=100) => self.request(RequestKind::Chaos(Chaos::Lose(percent))),
                Ok(_) | Err(_) => error("ERR give a percentage from 0 to 100"),
            },
            [what, ms] if what.eq_ignore_ascii_case("DELAY") => match ms.parse() {
                Ok(ms) => self.request(RequestKind::Chaos(Chaos::Delay(ms))),
                Err(_) => error("ERR give milliseconds, up to 65535"),
            },
            [what, ms] if what.eq_ignore_ascii_case("CLOCK") => match ms.parse() {
                Ok(ms) => {
                    crate::clock::set_error(ms);
                    done()
                }
                Err(_) => error("ERR give milliseconds, such as -5000"),
            },
            [what, names @ ..] if what.eq_ignore_ascii_case("CUT") && !names.is_empty() => {
                let others: Option<Vec<NodeId>> =
                    names.iter().map(|name| self.member(name).ok()).collect();
                match others {
                    Some(others) => {
                        self.request(RequestKind::Chaos(Chaos::Cut(others.into_iter().collect())))
                    }
                    None => error("ERR give the numbers of members, such as CHAOS CUT 1 2"),
                }
            }
            _ => error(
                "ERR use CHAOS CUT with the numbers of members, LOSE, DELAY or CLOCK with a number, or HEAL",
            ),
        }
    }

    fn command(&self, command: Command) -> Value {
        let mut foreign = self.foreign.borrow_mut();
        let Some(retry) = foreign.as_mut().filter(|it| it.is_for(&command)) else {
            return self.request(RequestKind::Command(command));
        };
        let Some(key) = retry.entry.clone() else {
            return self.value(Answer::Forgotten);
        };
        let entry = self.request(RequestKind::Command(Command::Get { key }));
        if let Value::Error(_) = entry {
            return entry;
        }
        retry.entry = None;
        let entry = if let Value::Bulk(text) = &entry {
            text.as_str()
        } else {
            ""
        };
        self.value(imported::answer(command, entry))
    }

    fn request(&self, ask: RequestKind) -> Value {
        let without_answer = match &ask {
            RequestKind::Command(command) if command.is_read() => Answer::Unanswered,
            RequestKind::Command(_) => Answer::Unknown,
            RequestKind::Session(_)
            | RequestKind::Resume(_)
            | RequestKind::Consistency(_)
            | RequestKind::Status
            | RequestKind::Metrics
            | RequestKind::Ready
            | RequestKind::Forget(_)
            | RequestKind::Fence(..)
            | RequestKind::FetchDisk(..)
            | RequestKind::FetchRequests
            | RequestKind::FetchNext
            | RequestKind::Export(_)
            | RequestKind::Chaos(_)
            | RequestKind::Disconnected => Answer::Busy,
        };
        let (answer, reply) = sync_channel(1);
        let request = Request {
            connection: self.id.get(),
            kind: ask,
            reply_to: answer,
        };
        match self.requests.try_send(request) {
            Ok(()) => (self.wake)(),
            Err(TrySendError::Full(_)) => return self.value(Answer::Busy),
            Err(TrySendError::Disconnected(_)) => return error("ERR the node has stopped"),
        }
        match reply.recv_timeout(CALL_TIMEOUT) {
            Ok(Reply::Answer(answer)) => self.value(answer),
            Ok(Reply::Value(value)) => value,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                self.value(without_answer)
            }
        }
    }

    fn value(&self, answer: Answer) -> Value {
        match answer {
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
                let place = leader.and_then(|leader| {
                    locked(&self.settings.cluster).clients.get(&leader).copied()
                });
                error(&match (leader, place) {
                    (Some(leader), Some(place)) => format!("NOTLEADER {leader} {place}"),
                    (Some(leader), None) => format!("NOTLEADER {leader}"),
                    (None, _) => "NOTLEADER this node knows no leader; try again".into(),
                })
            }
            Answer::Busy => error("BUSY too many requests are in progress; it was not done"),
            Answer::Refused(why) => error(&format!("REFUSED {why}")),
            Answer::Unanswered => error("UNANSWERED no answer in time; nothing was changed"),
            Answer::Unknown => error(
                "UNKNOWN outcome: no acknowledgement in time; it may or may not take effect, now or \
                 later",
            ),
            Answer::Forgotten => error(&format!(
                "{FORGOTTEN}: this attempt had no effect; an earlier one with the same request id may have had one"
            )),
        }
    }
}

fn done() -> Value {
    Value::Simple("OK".into())
}

fn error(what: &str) -> Value {
    Value::Error(what.into())
}

fn client(what: &str, connection: u64) -> Value {
    match what.to_ascii_uppercase().as_str() {
        "ID" => Value::Number(i64::try_from(connection).unwrap_or(i64::MAX)),
        "SETNAME" | "SETINFO" | "NO-EVICT" | "NO-TOUCH" => done(),
        "GETNAME" => Value::Nil,
        _ => error("ERR CLIENT supports ID, SETNAME, GETNAME and SETINFO"),
    }
}

fn command(name: &str, rest: &[&str]) -> Result<Command, String> {
    let number = |text: &str| {
        let number: Option<i64> = text.parse().ok();
        number.ok_or_else(|| "ERR value is not an integer or out of range".to_string())
    };
    let add = |key: &str, by: i64| Command::Add {
        key: key.into(),
        by,
    };
    Ok(match (name, rest) {
        ("CALL", words) => Command::Call(words.join(" ")),
        ("GET", [key]) => Command::Get { key: (*key).into() },
        ("SET", [key, value]) => Command::Set {
            key: (*key).into(),
            value: (*value).into(),
        },
        ("SETNX", [key, value]) => swap(key, None, value),
        ("CAS", [key, old, new]) => swap(key, Some(old), new),
        ("DEL", [key]) => Command::Delete { key: (*key).into() },
        ("INCR", [key]) => add(key, 1),
        ("DECR", [key]) => add(key, -1),
        ("INCRBY", [key, by]) => add(key, number(by)?),
        ("DECRBY", [key, by]) => {
            let by = number(by)?.checked_neg();
            add(
                key,
                by.ok_or("ERR value is not an integer or out of range")?,
            )
        }
        ("RPUSH", [key, value]) => Command::Append {
            key: (*key).into(),
            value: (*value).into(),
        },
        ("LRANGE", [key, first, last]) => page(key, number(first)?, number(last)?)?,
        (
            "GET" | "SET" | "SETNX" | "CAS" | "DEL" | "INCR" | "DECR" | "INCRBY" | "DECRBY"
            | "MEMBERS" | "TRANSFER" | "RPUSH" | "LRANGE" | "EXISTS" | "MGET",
            _,
        ) => {
            return Err(format!(
                "ERR wrong number of arguments for '{name}', or unsupported options"
            ));
        }
        _ => {
            return Err(format!(
                "ERR unknown command '{}': use GET, SET, DEL, CAS, EXISTS, INCR, INCRBY, MGET, RPUSH, LRANGE, CALL, MEMBERS, TRANSFER, CONSISTENCY, SESSION, INFO",
                name.chars().take(40).collect::<String>()
            ));
        }
    })
}

/// Converts an answer to the one that Redis gives to the same command.
fn redis_value(name: &str, value: Value) -> Value {
    match (name, value) {
        ("SET", Value::Number(0)) => Value::Nil,
        ("SET", Value::Number(_)) => done(),
        // Not every protocol knows whether the key existed.
        ("DEL", Value::Simple(_)) => Value::Number(1),
        (_, value) => value,
    }
}

/// A page of the log from `first` to `last`, or to the end if `last` is -1. The machine limits the page's
/// size.
fn page(key: &str, first: i64, last: i64) -> Result<Command, String> {
    let first_place = u64::try_from(first);
    let count = if last == -1 {
        u32::MAX
    } else {
        let count = last.saturating_sub(first).saturating_add(1);
        u32::try_from(count.clamp(0, i64::from(u32::MAX))).unwrap_or(u32::MAX)
    };
    match first_place {
        Ok(first) if last >= -1 => Ok(Command::Page {
            key: key.into(),
            first,
            count,
        }),
        Ok(_) | Err(_) => Err("ERR positions start at 0; -1 as the last one means the end".into()),
    }
}

fn swap(key: &str, expected: Option<&str>, new: &str) -> Command {
    Command::CompareAndSwap {
        key: key.into(),
        expected: expected.map(Into::into),
        new: new.into(),
    }
}
