//! The clients of a simulated cluster: their connections, sessions and retries.
//!
//! In the fault phase, the schedule says when a client calls. Afterwards each client works through
//! a *script*, a list of commands that must all succeed, or takes part in a steady load.

use std::collections::{BTreeSet, VecDeque};
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use quorate_server::member::Value;
use quorate_server::member::requests::{self, CALL_TIMEOUT, Request, RequestKind};
use quorate_server::served::{Answer, Command};
use quorate_server::settings::profile::Deduplication;

use super::calls::{Outcome, Record, Reply};
use super::chance::{pick, up_to};
use super::commands::{Form, Key, Operation, Verb};
use super::schedule::Call;
use super::{Bug, Event, Phase, Simulation};

/// The time for which a client with a script waits for an answer.
const SCRIPT_PATIENCE: Duration = Duration::from_millis(800);
/// The most attempts of one call.
const ATTEMPTS_MAX: u32 = 3;
/// The longest time for which a client of a steady load holds a token before it sends the command.
const TOKEN_AGE_MAX: Duration = Duration::from_millis(100);
/// The number of keys after which a client begins a new session. A session's token has room for
/// only a few more, and promises nothing for the keys that it drops.
const SESSION_KEYS_MAX: usize = 12;

#[derive(Default)]
pub(super) struct Client {
    /// The member that the client turns to next, unless a step or its script names one.
    pub(super) node: usize,
    connection: Option<Connection>,
    /// The number of the session in the history.
    session: u64,
    /// The keys that the session has used.
    keys: BTreeSet<Key>,
    pending: Option<Pending>,
    /// The number of calls that have taken effect.
    replies: usize,
    pub(super) script: VecDeque<Task>,
}

/// A command of a script.
#[derive(Clone, Copy)]
pub(super) struct Task {
    pub(super) form: Form,
    pub(super) key: Key,
    /// The member that must answer, for a read that shows whether the members have converged.
    pub(super) final_at: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Connection {
    node: usize,
    boot: u64,
    number: u64,
}

/// A call that has not ended.
struct Pending {
    /// The position of the call in the history.
    record: usize,
    command: Command,
    is_scripted: bool,
    attempts: u32,
    /// True if an earlier attempt may have taken effect.
    is_in_doubt: bool,
    /// The session with the call's request id, if the call has one.
    token: Token,
    /// The reply to the present attempt. There is none between two attempts.
    reply: Option<Receiver<requests::Reply>>,
}

enum Token {
    None,
    Asked(Receiver<requests::Reply>),
    Known(String),
}

impl Token {
    fn text(&mut self) -> Option<String> {
        if let Self::Asked(reply) = self
            && let Ok(requests::Reply::Value(Value::Bulk(text))) = reply.try_recv()
        {
            *self = Self::Known(text);
        }
        match self {
            Self::Known(text) => Some(text.clone()),
            Self::None | Self::Asked(_) => None,
        }
    }
}

impl Client {
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_none()
    }
}

impl Simulation {
    /// Makes the call of a step, if the client is free and the member runs.
    pub(super) fn call_as_scheduled(&mut self, mut call: Call) {
        call.node = self.permitted_node(call.client, call.node);
        if self.clients[call.client].is_idle() && self.nodes[call.node].running.is_some() {
            self.begin_call(call, false);
        }
    }

    /// `node`, unless a protocol of your own does not let the client turn to it.
    fn permitted_node(&self, client: usize, node: usize) -> usize {
        let contacts = self.plan.protocol.workload().map(|it| it.contacts(client));
        match contacts {
            Some(contacts) if !contacts.contains(&node) => contacts[node % contacts.len()],
            Some(_) | None => node,
        }
    }

    /// Makes the next call of a client's script or of the steady load, unless one is pending.
    pub(super) fn next_call(&mut self, client: usize) {
        if !self.clients[client].is_idle() {
            return;
        }
        let Some(task) = self.clients[client].script.front().copied() else {
            return self.call_for_load(client);
        };
        let node = self.permitted_node(client, self.clients[client].node);
        let node = task.final_at.unwrap_or(node);
        if self.nodes[node].running.is_none() {
            return self.change_node(client);
        }
        let call = Call {
            client,
            node,
            operation: self.new_operation(task.form, task.key),
            carries_session: false,
        };
        let record = self.history.len();
        self.begin_call(call, true);
        self.history[record].is_final = task.final_at.is_some();
    }

    /// An operation with a number that no step has.
    pub(super) fn new_operation(&mut self, form: Form, key: Key) -> Operation {
        self.operations += 1;
        Operation::new(form, key, self.operations)
    }

    pub(super) fn begin_call(&mut self, call: Call, is_scripted: bool) {
        let Call { client, node, .. } = call;
        let mut operation = call.operation;
        if operation.form.verb == Verb::Swap {
            operation.expected = self.last_seen.get(&operation.key).copied();
        }
        let workload = self.plan.protocol.workload();
        let text = workload.map(|it| it.call(client, self.clients[client].replies).to_owned());
        let command = text
            .clone()
            .map_or_else(|| operation.command(), Command::Call);
        if !self.clients[client].keys.contains(&operation.key)
            && self.clients[client].keys.len() >= SESSION_KEYS_MAX
        {
            self.disconnect(client);
        }
        self.connect(client, node, call.carries_session);
        self.clients[client].keys.insert(operation.key);
        self.history.push(Record {
            client,
            node,
            session: self.clients[client].session,
            operation,
            text: text.unwrap_or_default(),
            is_final: false,
            called: self.now,
            ended: self.now,
            outcome: Outcome::Unknown,
        });
        let token = if operation.form.has_id {
            let key = operation.key.to_string();
            Token::Asked(self.request(client, RequestKind::Session(Some(key))))
        } else {
            Token::None
        };
        self.clients[client].pending = Some(Pending {
            record: self.history.len() - 1,
            command,
            is_scripted,
            attempts: 0,
            is_in_doubt: false,
            token,
            reply: None,
        });
        let keeps_tokens_good = self.plan.protocol.promises().keeps_tokens_good;
        if operation.form.has_id && keeps_tokens_good && self.loading.is_some() {
            // Other clients write the key before this one uses its token, on a new connection.
            self.run_batch(node);
            let age = up_to(&mut self.rng(("token", operation.number)), TOKEN_AGE_MAX);
            return self.schedule(age, Event::Retry { client, node });
        }
        self.send_attempt(client);
    }

    /// Connects a client to `node`, unless it is connected there. A new connection begins a new
    /// session, unless the client carries its session over, and its old member gives it a token.
    fn connect(&mut self, client: usize, node: usize, carries_session: bool) {
        let boot = self.nodes[node].boots;
        let old = self.clients[client].connection;
        self.clients[client].node = node;
        if old.is_some_and(|it| (it.node, it.boot) == (node, boot)) {
            return;
        }
        let token = old.filter(|_| carries_session).and_then(|old| {
            let mut token = Token::Asked(self.request(client, RequestKind::Session(None)));
            self.run_batch(old.node);
            token.text()
        });
        self.reconnect(client, node, token);
    }

    /// Opens a new connection, which resumes the session in `token` or begins a new one.
    fn reconnect(&mut self, client: usize, node: usize, token: Option<String>) {
        self.disconnect(client);
        self.connections += 1;
        let caller = &mut self.clients[client];
        caller.node = node;
        caller.connection = Some(Connection {
            node,
            boot: self.nodes[node].boots,
            number: self.connections,
        });
        if let Some(token) = token {
            self.tally.count("sessions resumed");
            self.request(client, RequestKind::Resume(token));
        } else {
            caller.session = self.connections;
            caller.keys.clear();
        }
    }

    pub(super) fn disconnect(&mut self, client: usize) {
        self.request(client, RequestKind::Disconnected);
        self.clients[client].connection = None;
    }

    /// Queues a request on a client's connection. If that is broken, so is the returned channel.
    fn request(&mut self, client: usize, kind: RequestKind) -> Receiver<requests::Reply> {
        let (reply_to, reply) = sync_channel(1);
        if let Some(Connection { node, boot, number }) = self.clients[client].connection
            && let Some(running) = self.running(node, boot)
        {
            running.requests.push_back(Request {
                connection: number,
                kind,
                reply_to,
            });
        }
        reply
    }

    /// Queues a command for the next batch of a node, on a connection of its own and outside the
    /// history.
    pub(super) fn submit(&mut self, node: usize, command: Command) -> Receiver<requests::Reply> {
        let (reply_to, reply) = sync_channel(1);
        self.connections += 1;
        if let Some(running) = &mut self.nodes[node].running {
            running.requests.push_back(Request {
                connection: self.connections,
                kind: RequestKind::Command(command),
                reply_to,
            });
        }
        reply
    }

    fn send_attempt(&mut self, client: usize) {
        let Some(mut pending) = self.clients[client].pending.take() else {
            return;
        };
        let node = self.clients[client].node;
        self.history[pending.record].node = node;
        self.history[pending.record].session = self.clients[client].session;
        pending.attempts += 1;
        // This is the job of the Redis port. A member that compares clocks sets the time anew.
        if let Command::Batch(batch) = &mut pending.command {
            batch.now = self.nodes[node].wall_clock_ms(self.now);
        }
        pending.reply = Some(self.request(client, RequestKind::Command(pending.command.clone())));
        let patience = match self.phase {
            Phase::Faults => self.setup.patience,
            _ if pending.is_scripted && self.plan.protocol.workload().is_none() => SCRIPT_PATIENCE,
            Phase::Apart | Phase::Scripted => CALL_TIMEOUT,
        };
        let attempt = (pending.record, pending.attempts);
        self.schedule(patience, Event::ClientTimeout { client, attempt });
        self.clients[client].pending = Some(pending);
        self.run_batch(node);
        self.take_reply(client);
    }

    /// Takes the replies that a node has for its clients.
    pub(super) fn take_replies(&mut self, node: usize) {
        for client in 0..self.clients.len() {
            if self.clients[client].node == node {
                self.take_reply(client);
            }
        }
    }

    fn take_reply(&mut self, client: usize) {
        let Some(pending) = &mut self.clients[client].pending else {
            return;
        };
        let answer = match pending.reply.as_ref().map(Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => return,
            Some(Err(TryRecvError::Disconnected)) => Answer::Unknown,
            Some(Ok(requests::Reply::Answer(answer))) => answer,
            // The member itself has refused the command, for example because it doubts its clock.
            Some(Ok(requests::Reply::Value(error))) => Answer::Refused(format!("{error:?}")),
        };
        self.end_attempt(client, answer);
    }

    /// Gives up an attempt, if the client still waits for it.
    pub(super) fn time_out(&mut self, client: usize, attempt: (usize, u32)) {
        let pending = self.clients[client].pending.as_ref();
        if pending.is_some_and(|it| (it.record, it.attempts) == attempt && it.reply.is_some()) {
            self.end_attempt(client, Answer::Unknown);
        }
    }

    fn end_attempt(&mut self, client: usize, answer: Answer) {
        let next = self.next_member(client, &answer);
        let Some(pending) = &mut self.clients[client].pending else {
            return;
        };
        pending.reply = None;
        pending.is_in_doubt |= answer == Answer::Unknown;
        if let Some(node) = next.filter(|_| pending.attempts < ATTEMPTS_MAX) {
            if let (Command::Batch(batch), Answer::Batch(_)) = (&mut pending.command, &answer) {
                batch.is_logged = true;
            }
            return self.schedule(Duration::from_micros(100), Event::Retry { client, node });
        }
        let outcome = match Outcome::of(&self.history[pending.record].operation, answer) {
            Outcome::NotExecuted(_) if pending.is_in_doubt => Outcome::Unknown,
            outcome @ (Outcome::Applied(_) | Outcome::NotExecuted(_) | Outcome::Unknown) => outcome,
        };
        self.end_call(client, outcome);
    }

    /// The member at which the client sends its command again after this answer, if it does.
    fn next_member(&mut self, client: usize, answer: &Answer) -> Option<usize> {
        let here = self.clients[client].node;
        let pending = self.clients[client].pending.as_mut()?;
        let may_repeat = pending.token.text().is_some() || self.plan.bug == Some(Bug::BlindRetry);
        let attempt = (
            self.history[pending.record].operation.number,
            pending.attempts,
        );
        if let Answer::NotLeader(Some(leader)) = answer {
            let leader = usize::try_from(leader.0).ok()?;
            return (leader < self.nodes.len()).then_some(leader);
        }
        // A read that finds an expired key has to go through the log.
        if matches!(answer, Answer::Batch(verdicts) if verdicts.is_empty()) {
            return Some(here);
        }
        if *answer != Answer::Unknown || !may_repeat || self.phase != Phase::Faults {
            return None;
        }
        if self.cluster.protocol.deduplication == Deduplication::PerMember {
            return Some(here);
        }
        let node = self.rng(("retry", attempt)).usize(..self.nodes.len());
        Some(self.permitted_node(client, node))
    }

    /// Sends a client's command again, with its request id if it has one.
    pub(super) fn retry(&mut self, client: usize, node: usize) {
        let Some(pending) = &mut self.clients[client].pending else {
            return;
        };
        if self.nodes[node].running.is_none() {
            pending.attempts = ATTEMPTS_MAX;
            return self.end_attempt(client, Answer::NotLeader(None));
        }
        let token = pending.token.text();
        if token.is_some() || pending.is_in_doubt || node != self.clients[client].node {
            self.reconnect(client, node, token);
        }
        self.send_attempt(client);
    }

    fn end_call(&mut self, client: usize, mut outcome: Outcome) {
        let Some(pending) = self.clients[client].pending.take() else {
            return;
        };
        if outcome == Outcome::Unknown {
            // A request id whose command may still take effect must not be used for another one.
            self.disconnect(client);
            if self.plan.bug == Some(Bug::UnknownReportedAsFailed) {
                outcome = Outcome::NotExecuted("a seeded bug".into());
            }
        }
        let record = &mut self.history[pending.record];
        record.ended = self.now;
        record.outcome = outcome;
        let record = record.clone();
        self.log(|| record.to_string());
        self.note_outcome(&record, pending.is_in_doubt);
        if record.reply().is_some() {
            self.clients[client].replies += 1;
            if pending.is_scripted {
                self.clients[client].script.pop_front();
            }
        } else if pending.is_scripted {
            return self.change_node(client);
        } else if let Some(loading) = &self.loading {
            // The client may have been referred to the member that is in trouble.
            self.clients[client].node = loading.home(client);
        }
        if self.phase != Phase::Faults {
            self.schedule(self.time_to_next_call(), Event::ClientCall { client });
        }
    }

    fn note_outcome(&mut self, record: &Record, was_in_doubt: bool) {
        let Operation { form, key, .. } = record.operation;
        self.tally.count("calls");
        let reply = match &record.outcome {
            Outcome::Applied(reply) => reply,
            Outcome::NotExecuted(_) => return self.tally.count("calls not executed"),
            Outcome::Unknown => return self.tally.count("calls of unknown outcome"),
        };
        if was_in_doubt {
            self.tally.count("retries answered");
        }
        let seen = match reply {
            Reply::Mismatched => return self.tally.count("conditions that were false"),
            Reply::Done | Reply::Stored | Reply::Text(_) => record.operation.written(),
            Reply::Values(values) | Reply::Current(values) => values.first().copied(),
            Reply::Number(number) => Some(*number),
        };
        self.tally.count(&format!("command {form}"));
        match seen {
            Some(value) => self.last_seen.insert(key, value),
            None => self.last_seen.remove(&key),
        };
    }

    /// Lets a client continue its script after a moment, at a random member.
    pub(super) fn change_node(&mut self, client: usize) {
        let mut rng = self.rng(("change", client, self.now));
        if self.clients[client].is_idle() {
            self.disconnect(client);
            self.clients[client].node = pick(&mut rng, &self.contacts);
        }
        let delay = up_to(&mut rng, Duration::from_millis(20));
        self.schedule(delay, Event::ClientCall { client });
    }

    /// True if some client has waited for an answer since this time, or for longer.
    pub(super) fn has_call_since(&self, time: Duration) -> bool {
        let mut pending = self.clients.iter().filter_map(|it| it.pending.as_ref());
        pending.any(|it| self.history[it.record].called <= time)
    }
}
