//! The clients of a simulated cluster: their calls, sessions and retries.
//!
//! In the fault phase, the schedule says when a client calls. Afterwards each client works through
//! a *script*, a list of commands that must all succeed, or takes part in a steady load.
//!
//! A client speaks Redis's protocol to the member's port, and retries as the book's page on errors
//! says. An *attempt* goes through the [stages](Stage) that its call needs, on one connection:
//!
//! ```text
//! first attempt   REQUESTID k2 -> ID     ONCE ID INCR k2 -> UNKNOWN
//! second attempt                         ONCE ID INCR k2 -> 1
//! ```
//!
//! A connection goes back into its pool whatever its replies were. Only one on which a reply is
//! still missing is closed.

use std::collections::VecDeque;
use std::mem::replace;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use quorate_server::member::Value;
use quorate_server::member::requests::{self, CALL_TIMEOUT, Request, RequestKind};
use quorate_server::served::Command;

use super::calls::{AttemptId, Outcome, Record, Reply, WATCH_ENDED, is_refusal, values_in};
use super::chance::{pick, up_to};
use super::commands::{Class, Form, Key, Operation, Verb, Words, words};
use super::schedule::{Call, Sharing};
use super::{Bug, Event, Phase, Simulation};

/// The time for which a client with a script waits for an answer.
const SCRIPT_PATIENCE: Duration = Duration::from_millis(800);
/// The most attempts of one call.
const ATTEMPTS_MAX: u32 = 3;
/// The longest time for which a client of a steady load holds a request id before it uses it.
const ID_AGE_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Client {
    /// The member that the client turns to next, unless a step or its script names one.
    pub(super) node: usize,
    /// The number of the connection that the client has to itself, if it has one.
    pub(super) connection: Option<u64>,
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

/// A call that has not ended.
struct Pending {
    /// The position of the call in the history.
    record: usize,
    is_scripted: bool,
    attempts: u32,
    /// True if an earlier attempt may have taken effect.
    is_in_doubt: bool,
    /// The call's request id, once a member has issued one.
    request_id: Option<String>,
    stage: Stage,
}

/// A session as a member has printed it.
struct Token {
    text: String,
    session: u64,
}

/// The reply that a call waits for. An attempt takes these stages in order, and skips most.
enum Stage {
    /// No reply: the call is between two attempts.
    Paused,
    /// The token with which the client takes its session from one member to the next.
    Leaving,
    /// The `OK` with which a new connection continues this session.
    Resuming(u64),
    /// A request id.
    AskingForId,
    /// The value of the key, after `WATCH`.
    Watching,
    /// The reply to the command itself. Only now can the attempt have an effect.
    Commanding,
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
        self.history.push(Record {
            client,
            node,
            session: 0,
            operation,
            text: text.unwrap_or_default(),
            is_final: false,
            called: self.now,
            ended: self.now,
            outcome: Outcome::Unknown,
        });
        self.clients[client].node = node;
        self.clients[client].pending = Some(Pending {
            record: self.history.len() - 1,
            is_scripted,
            attempts: 0,
            is_in_doubt: false,
            request_id: None,
            stage: Stage::Paused,
        });
        self.begin_attempt(client);
        let own = self.own_connection(client);
        let moves = own.is_some_and(|it| it.node != node);
        if call.carries_session && moves {
            self.begin_stage(client, Stage::Leaving, &[words(["SESSION"])]);
        } else {
            self.connect(client, None);
        }
    }

    fn pending(&mut self, client: usize) -> &mut Pending {
        let pending = self.clients[client].pending.as_mut();
        pending.expect("only a call that has not ended has events")
    }

    fn attempt(&mut self, client: usize) -> AttemptId {
        let pending = self.pending(client);
        (pending.record, pending.attempts)
    }

    fn record(&mut self, client: usize) -> &mut Record {
        let record = self.pending(client).record;
        &mut self.history[record]
    }

    /// Counts a new attempt, and sets the time at which the client gives it up.
    fn begin_attempt(&mut self, client: usize) {
        self.pending(client).attempts += 1;
        let is_scripted = self.pending(client).is_scripted;
        let patience = match self.phase {
            Phase::Faults => self.setup.patience,
            _ if is_scripted && self.plan.protocol.workload().is_none() => SCRIPT_PATIENCE,
            Phase::Apart | Phase::Scripted => CALL_TIMEOUT,
        };
        let attempt = self.attempt(client);
        self.schedule(patience, Event::ClientTimeout { client, attempt });
    }

    /// Finds a connection to the client's member, and goes on there, in the session of `token` if
    /// there is one.
    fn connect(&mut self, client: usize, token: Option<Token>) {
        let operation = self.record(client).operation;
        let is_stateless = token.is_none() && !operation.watches();
        if is_stateless && self.sharing() == Sharing::Pipelines {
            self.disconnect(client);
        } else if !self.take_connection(client) {
            return self.end_attempt(client, not_executed("the member is down"));
        }
        match token {
            Some(Token { text, session }) => {
                let resume = words(["SESSION", &text]);
                self.begin_stage(client, Stage::Resuming(session), &[resume]);
            }
            None => self.go_on(client),
        }
    }

    /// Sends the next requests of an attempt that has its connection and its session.
    fn go_on(&mut self, client: usize) {
        let Record {
            operation, text, ..
        } = self.record(client).clone();
        let request_id = self.pending(client).request_id.clone();
        if operation.form.has_id && request_id.is_none() {
            let request = words(["REQUESTID", &operation.key_with_level()]);
            self.begin_stage(client, Stage::AskingForId, &[request]);
        } else if operation.watches() {
            self.begin_stage(client, Stage::Watching, &operation.watch());
        } else {
            let mut requests = operation.requests(request_id.as_deref());
            if operation.form.verb == Verb::Own {
                requests[0].push(text);
            }
            self.begin_stage(client, Stage::Commanding, &requests);
        }
    }

    /// Sends requests on the client's own connection, or else pipelines them on the shared one.
    fn begin_stage(&mut self, client: usize, stage: Stage, requests: &[Words]) {
        let attempt = self.attempt(client);
        let Some((node, session)) = self.send_requests(client, attempt, requests) else {
            return self.end_attempt(client, not_executed("the member is down"));
        };
        if let Stage::Commanding = stage {
            self.record(client).node = node;
            self.record(client).session = session;
        }
        self.pending(client).stage = stage;
    }

    /// True if the client still waits for a reply in this attempt.
    fn waits_in(&self, client: usize, attempt: AttemptId) -> bool {
        self.clients[client].pending.as_ref().is_some_and(|it| {
            (it.record, it.attempts) == attempt && !matches!(it.stage, Stage::Paused)
        })
    }

    /// Takes the replies to the requests of one stage.
    pub(super) fn on_replies(&mut self, client: usize, attempt: AttemptId, replies: &[Value]) {
        if !self.waits_in(client, attempt) {
            return;
        }
        let operation = self.record(client).operation;
        let error = replies.iter().find(|it| matches!(it, Value::Error(_)));
        let Some(reply) = error.or(replies.last()) else {
            return;
        };
        let stage = replace(&mut self.pending(client).stage, Stage::Paused);
        match (stage, reply) {
            (Stage::Commanding, _) => {
                // With a request id, an error other than `UNKNOWN` speaks for all attempts. The
                // client takes the port at its word, so the history shows if that is wrong.
                let is_final = operation.form.has_id
                    && matches!(reply, Value::Error(why) if !why.starts_with("UNKNOWN"));
                let outcome = Outcome::of(&operation, reply);
                if is_final {
                    self.return_connection(client);
                    self.end_call(client, outcome);
                } else {
                    self.end_attempt(client, outcome);
                }
            }
            (Stage::Leaving, _) => {
                let token = self.token_in(client, reply);
                self.disconnect(client);
                self.connect(client, token);
            }
            (stage, Value::Error(why)) => {
                if matches!((stage, &replies[0]), (Stage::Watching, Value::Simple(_))) {
                    self.send_and_forget(client, words(["UNWATCH"]));
                }
                // A `WATCH` goes through the log, so even its outcome may be unknown. But the
                // command itself was not sent.
                let outcome = if is_refusal(why) || why.starts_with("UNKNOWN") {
                    not_executed(why)
                } else {
                    Outcome::of(&operation, reply)
                };
                self.end_attempt(client, outcome);
            }
            (Stage::Resuming(session), _) => {
                self.tally.count("sessions resumed");
                self.continue_session(client, session);
                self.go_on(client);
            }
            (Stage::AskingForId, _) => self.on_request_id(client, reply),
            (Stage::Watching, _) => {
                if values_in(operation.key, reply) == operation.expected.as_slice() {
                    self.begin_stage(client, Stage::Commanding, &operation.requests(None));
                } else {
                    self.send_and_forget(client, words(["UNWATCH"]));
                    self.end_attempt(client, Outcome::Applied(Reply::Mismatched));
                }
            }
            (Stage::Paused, _) => {}
        }
    }

    fn token_in(&self, client: usize, reply: &Value) -> Option<Token> {
        let Value::Bulk(text) = reply else {
            return None;
        };
        Some(Token {
            text: text.clone(),
            session: self.own_connection(client)?.session,
        })
    }

    fn on_request_id(&mut self, client: usize, reply: &Value) {
        let Value::Bulk(request_id) = reply else {
            return self.end_attempt(client, not_executed("the member gave no request id"));
        };
        self.pending(client).request_id = Some(request_id.clone());
        if self.loading.is_some() {
            // Other clients write the key before this one uses its id, on a new connection.
            self.disconnect(client);
            let number = self.record(client).operation.number;
            let age = up_to(&mut self.rng(("request id", number)), ID_AGE_MAX);
            let node = self.clients[client].node;
            self.schedule(age, Event::Retry { client, node });
        } else {
            self.go_on(client);
        }
    }

    /// Queues a command for the next batch of a node, past its port and outside the history.
    pub(super) fn submit(&mut self, node: usize, command: Command) -> Receiver<requests::Reply> {
        let (reply_to, reply) = sync_channel(1);
        self.last_connection += 1;
        if let Some(running) = &mut self.nodes[node].running {
            running.requests.push_back(Request {
                connection: self.last_connection,
                kind: RequestKind::Command(command),
                reply_to,
            });
        }
        reply
    }

    /// Gives up an attempt, because its time is over or its connection is closed. Does nothing if
    /// the client no longer waits in that attempt.
    pub(super) fn give_up(&mut self, client: usize, attempt: AttemptId) {
        if !self.waits_in(client, attempt) {
            return;
        }
        self.disconnect(client);
        let outcome = if let Stage::Commanding = self.pending(client).stage {
            Outcome::Unknown
        } else {
            not_executed("the command was never sent")
        };
        self.end_attempt(client, outcome);
    }

    fn end_attempt(&mut self, client: usize, outcome: Outcome) {
        self.return_connection(client);
        let next = self.next_member(client, &outcome);
        let pending = self.pending(client);
        pending.stage = Stage::Paused;
        pending.is_in_doubt |= outcome == Outcome::Unknown;
        if let Some(node) = next.filter(|_| pending.attempts < ATTEMPTS_MAX) {
            return self.schedule(Duration::from_micros(100), Event::Retry { client, node });
        }
        let outcome = match outcome {
            Outcome::NotExecuted(_) if pending.is_in_doubt => Outcome::Unknown,
            Outcome::Applied(_) | Outcome::NotExecuted(_) | Outcome::Unknown => outcome,
        };
        self.end_call(client, outcome);
    }

    /// The member at which the client sends its command again after this outcome, if it does.
    fn next_member(&mut self, client: usize, outcome: &Outcome) -> Option<usize> {
        if let Outcome::NotExecuted(why) = outcome
            && let Some(leader) = why.strip_prefix("NOTLEADER n")
        {
            return leader.parse().ok().filter(|it| *it < self.nodes.len());
        }
        let has_id = self.pending(client).request_id.is_some();
        let may_repeat = match outcome {
            Outcome::Applied(_) => false,
            Outcome::NotExecuted(_) => has_id,
            Outcome::Unknown => has_id || self.plan.bug == Some(Bug::BlindRetry),
        };
        if !may_repeat || self.phase != Phase::Faults {
            return None;
        }
        let operation = self.record(client).operation;
        let attempt = (operation.number, self.pending(client).attempts);
        let node = self.rng(("retry", attempt)).usize(..self.nodes.len());
        Some(self.permitted_node(client, node))
    }

    /// Sends a client's command again, with its request id if it has one.
    pub(super) fn retry(&mut self, client: usize, node: usize) {
        self.clients[client].node = node;
        self.begin_attempt(client);
        self.connect(client, None);
    }

    fn end_call(&mut self, client: usize, mut outcome: Outcome) {
        let Some(pending) = self.clients[client].pending.take() else {
            return;
        };
        if outcome == Outcome::Unknown && self.plan.bug == Some(Bug::UnknownReportedAsFailed) {
            outcome = not_executed("a seeded bug");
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
            Outcome::NotExecuted(why) if why == WATCH_ENDED => {
                return self.tally.count("transactions whose watch had ended");
            }
            Outcome::NotExecuted(_) => return self.tally.count("calls not executed"),
            Outcome::Unknown => return self.tally.count("calls of unknown outcome"),
        };
        if was_in_doubt {
            self.tally.count("retries answered");
        }
        let seen = match reply {
            Reply::Mismatched => return self.tally.count("conditions that were false"),
            Reply::Done | Reply::Stored | Reply::Text(_) => record.operation.written(),
            Reply::Values(values) | Reply::Current(values) => {
                record.operation.written().or(values.first().copied())
            }
            Reply::Number(number) => Some(*number),
        };
        self.tally.count(&format!("command {form}"));
        if key.class == Class::Paired {
            self.tally.count("transactions executed");
        }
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

fn not_executed(why: &str) -> Outcome {
    Outcome::NotExecuted(why.into())
}
