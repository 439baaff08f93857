//! The meaning of the immutable symbols of `linearizable.spec`: one replica without faults.
//!
//! An abstraction copies the state of a real replica into a [`Replica`], and lets a [`Trail`] apply
//! the commands that the step has applied. The step refines the specification only if the real
//! replica ends in the same state. Nothing here calls the stores or the sessions under test:
//! operations get their meaning from [`OneStore`].

use std::fmt;
use std::ops::RangeBounds;

use quorate_checker::histories::Specification as _;
use quorate_machine::Map;
use quorate_protocols::values::kv::{Operation, Record, Reply, RequestId};
use quorate_prover::{Value, View, encoded, hashed, pair};

use crate::common::kv::OneStore;

type Values = Map<String, String>;

/// The value of the sort `result`, or `None` for a reply that only declines a request id.
pub(super) fn result_of(reply: &Reply) -> Option<Value> {
    (!matches!(reply, Reply::Conflict | Reply::Forgotten)).then(|| hashed(reply))
}

/// The parts of a command by which a session recognises it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Request {
    /// The value of the sort `command`.
    pub command: Value,
    pub client: Value,
    pub serial: Value,
    /// The moment at which the client chose the request id.
    pub since: u64,
    /// A hash of the operation.
    pub digest: u64,
}

impl Request {
    pub(super) fn new(command: Value, client: Value, id: RequestId, digest: u64) -> Self {
        Self {
            command,
            client,
            serial: id.serial.into(),
            since: id.since,
            digest,
        }
    }
}

/// The last command of a client.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Session {
    pub client: Value,
    pub serial: Value,
    pub digest: u64,
    pub result: Option<Value>,
    pub moment: u64,
}

impl Session {
    pub(super) fn new(client: Value, record: &Record) -> Self {
        Self {
            client,
            serial: record.serial.into(),
            digest: record.digest.0,
            result: result_of(&record.reply),
            moment: record.moment,
        }
    }
}

/// The choices in which the sessions of the protocols differ.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub sessions_max: u32,
    /// Whether a request id from the future is recorded, although its command has no effect.
    pub records_early_ids: bool,
}

/// A member of the sort `state`.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    /// The index of the last command that it has applied.
    pub index: u64,
    pub values: Values,
    /// In the order of their clients.
    pub sessions: Vec<Session>,
    /// The moment up to which sessions have expired.
    pub forgotten: u64,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (values, sessions) = (&self.values, self.sessions.len());
        write!(f, "({values:?}, {sessions} sessions")?;
        if self.forgotten > 0 {
            write!(f, ", expired up to {}", self.forgotten)?;
        }
        write!(f, ")")
    }
}

/// Applies an operation, or each operation of a batch, to the value of its key.
fn execute(values: &mut Values, operation: &Operation) -> Reply {
    if let Operation::Batch(operations) | Operation::Group(operations) = operation {
        let replies = operations.iter().map(|part| execute(values, part));
        return Reply::Batch(replies.collect::<Vec<_>>().into());
    }
    let key = operation.key();
    let (value, reply) = OneStore::apply(&values.get(key).cloned(), operation);
    match value {
        Some(value) => values.set(key.clone(), value),
        None => _ = values.remove(key),
    }
    reply
}

impl Replica {
    /// The index and a hash. So `cursor` needs no table, and later states are greater.
    pub(super) fn value(&self) -> Value {
        if *self == Self::default() {
            return 0;
        }
        let hash = hashed(self) & Value::from(u64::MAX);
        encoded("state", pair(self.index, 0) | hash, self)
    }

    /// Adds that the node is in this state.
    pub(super) fn add_as_own(&self, view: &mut View<'_>) {
        let state = self.value();
        view.local("state", state);
        view.fact("image", state);
    }

    fn session(&self, request: &Request) -> Option<&Session> {
        let mut sessions = self.sessions.iter();
        sessions.find(|session| session.client == request.client)
    }

    /// True if the request can never be new again. If its session expires, so does its id.
    fn bars(&self, request: &Request) -> bool {
        let is_past = |last: &Session| request.serial <= last.serial && request.since < last.moment;
        request.since < self.forgotten || self.session(request).is_some_and(is_past)
    }

    fn kept(&self, request: &Request) -> Option<Value> {
        let is_same =
            |last: &&Session| (last.serial, last.digest) == (request.serial, request.digest);
        self.session(request).filter(is_same)?.result
    }

    /// Thesis §6.3. Returns the result if the operation is executed.
    fn apply(&mut self, call: &Call<'_>, rules: Rules) -> Option<Value> {
        let Call {
            request,
            operation,
            moment,
        } = *call;
        let is_used = |last: &Session| request.serial <= last.serial;
        let is_early = moment <= request.since;
        if request.since < self.forgotten
            || self.session(&request).is_some_and(is_used)
            || is_early && !rules.records_early_ids
        {
            return None;
        }
        let result = (!is_early).then(|| hashed(&execute(&mut self.values, operation)));
        let sessions = &mut self.sessions;
        sessions.retain(|session| session.client != request.client);
        sessions.push(Session {
            client: request.client,
            serial: request.serial,
            digest: request.digest,
            result,
            moment,
        });
        sessions.sort_by_key(|session| session.client);
        loop {
            sessions.retain(|session| self.forgotten < session.moment);
            let oldest = sessions.iter().map(|session| session.moment).min();
            match oldest.filter(|_| sessions.len() > rules.sessions_max as usize) {
                Some(oldest) => self.forgotten = oldest,
                None => return result,
            }
        }
    }
}

/// A command of a client, with the logical time at which it is applied.
pub(super) struct Call<'a> {
    pub request: Request,
    pub operation: &'a Operation,
    pub moment: u64,
}

/// One state of a [`Trail`].
#[derive(Debug)]
struct Stop {
    state: Value,
    data: Value,
    replica: Replica,
    /// The command that has led here from the stop before, and its result if it was executed.
    cause: Option<(Value, Option<Value>)>,
}

/// The states through which a correct replica goes in one step.
///
/// A trail knows the immutable symbols only for these states and for its requests. Elsewhere a
/// relation counts as false and a function as 0, which can only disable an action.
#[derive(Debug, Default)]
pub(super) struct Trail {
    stops: Vec<Stop>,
    requests: Vec<Request>,
    unanswered: Vec<Value>,
    /// The command that a client calls in this step.
    pub called: Option<Value>,
}

impl std::hash::Hash for Trail {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        for stop in &self.stops {
            (stop.state, stop.cause).hash(hasher);
        }
        (&self.requests, &self.unanswered, self.called).hash(hasher);
    }
}

impl Trail {
    fn push(&mut self, replica: Replica, cause: Option<(Value, Option<Value>)>) {
        let values = &replica.values;
        self.stops.push(Stop {
            state: replica.value(),
            data: if values.is_empty() { 0 } else { hashed(values) },
            replica,
            cause,
        });
    }

    /// Goes on from this state, which a real replica has or installs.
    pub(super) fn start_at(&mut self, replica: Replica) {
        self.push(replica, None);
    }

    /// Lets sessions be asked about this request.
    pub(super) fn know(&mut self, request: Request) {
        if !self.requests.contains(&request) {
            self.requests.push(request);
        }
    }

    /// Lets no session have a result for this request, which may share its id with another.
    pub(super) fn keep_no_result(&mut self, command: Value) {
        self.unanswered.push(command);
    }

    fn advanced(&self, index: u64) -> Replica {
        let last = self
            .stops
            .last()
            .map_or_default(|stop| stop.replica.clone());
        Replica { index, ..last }
    }

    /// Applies a command that is no call of a client, such as a no-op.
    pub(super) fn skip(&mut self, index: u64, command: Value) {
        self.push(self.advanced(index), Some((command, None)));
    }

    /// Applies the command of a client.
    pub(super) fn apply(&mut self, index: u64, call: &Call<'_>, rules: Rules) {
        let mut replica = self.advanced(index);
        let result = replica.apply(call, rules);
        self.know(call.request);
        self.push(replica, Some((call.request.command, result)));
    }

    /// Claims the states after the commands at these indexes. That also shows the search for
    /// actions which states to try.
    pub(super) fn add_images(&self, indexes: impl RangeBounds<u64>, view: &mut View<'_>) {
        for stop in &self.stops {
            if stop.cause.is_some() && indexes.contains(&stop.replica.index) {
                view.fact("image", stop.state);
            }
        }
    }

    /// The replies to a read of this key, each with the data from which it comes.
    pub(super) fn readings(&self, key: &String) -> impl Iterator<Item = (Value, Value)> {
        self.stops.iter().map(|stop| {
            let get = Operation::Get { key: key.clone() };
            let (_, reply) = OneStore::apply(&stop.replica.values.get(key).cloned(), &get);
            (stop.data, hashed(&reply))
        })
    }

    fn stop(&self, state: Value) -> Option<&Stop> {
        self.stops.iter().find(|stop| stop.state == state)
    }

    fn look_up(&self, state: Value, command: Value) -> Option<(&Replica, &Request)> {
        let mut requests = self.requests.iter();
        let request = requests.find(|request| request.command == command)?;
        Some((&self.stop(state)?.replica, request))
    }

    /// The stops before and after each application of a command, with its result.
    fn moves(&self, command: Value) -> impl Iterator<Item = (&Stop, &Stop, Option<Value>)> {
        self.stops.array_windows().filter_map(move |[from, to]| {
            let (_, result) = to.cause.filter(|(cause, _)| *cause == command)?;
            Some((from, to, result))
        })
    }

    /// Answers [`Abstraction::relation`](quorate_prover::Abstraction::relation).
    pub(super) fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        Some(match (name, arguments) {
            ("becomes", &[before, command, after]) => self
                .moves(command)
                .any(|(from, to, _)| (from.state, to.state) == (before, after)),
            ("does", &[before, command, after]) => self.moves(command).any(|(from, to, result)| {
                result.is_some() && (from.data, to.data) == (before, after)
            }),
            ("bars", &[state, command]) => self
                .look_up(state, command)
                .is_some_and(|(replica, request)| replica.bars(request)),
            ("is_called", &[command]) => self.called == Some(command),
            _ => return None,
        })
    }

    /// Answers [`Abstraction::function`](quorate_prover::Abstraction::function).
    pub(super) fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        let known = match (name, arguments) {
            ("cursor", &[state]) => Some((state >> 64) + 1),
            ("content", &[state]) => self.stop(state).map(|stop| stop.data),
            ("kept", &[state, command]) => self
                .look_up(state, command)
                .filter(|_| !self.unanswered.contains(&command))
                .and_then(|(replica, request)| replica.kept(request)),
            ("outcome", &[data, command]) => self
                .moves(command)
                .find_map(|(from, _, result)| result.filter(|_| from.data == data)),
            _ => return None,
        };
        Some(known.unwrap_or(0))
    }
}

/// A list for `Abstraction::TRUSTED`: the symbols that a [`Trail`] knows only in part, and then
/// these.
macro_rules! trusting_a_trail {
    ($($further:expr),* $(,)?) => {
        &[
            Trusted::Name("is_called"),
            Trusted::Name("does"),
            Trusted::Name("outcome"),
            Trusted::Name("content"),
            Trusted::Name("kept"),
            Trusted::Name("bars"),
            Trusted::Name("becomes"),
            $($further),*
        ]
    };
}
pub(super) use trusting_a_trail;
