//! The clients of a simulated cluster.
//!
//! While faults are injected, clients send random commands. In the *recovery*, after faults have
//! ended, each client works through a *script*, a list of commands that must all succeed. A
//! *registered* protocol is a user's own, whose `Workload` supplies the calls of its clients.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use quorate_protocols::values::kv::{Operation, Reply};
use quorate_server::member::requests::{self, CALL_TIMEOUT, Request, RequestKind};
use quorate_server::served::{Answer, BuiltIn, Command, Served};

use super::faults::random_duration;
use super::{
    ANTI_ENTROPY, Bug, CLIENT_TIMEOUT, COUNTER, Connection, Event, FAILOVER_MAX, FAULT_PHASE,
    Guarantee, KEYS, PendingCall, Phase, RECOVERY_MAX, SERVICE, Simulation, Subject, Violation,
    guarantee,
};
use crate::history::{Effect, effect, operation};

const LOG: &str = "log";
/// The number of items that a client reads from a log at a time.
const PAGE: u32 = 40;

impl<M: Served> Simulation<M> {
    /// Gives each client its script for the recovery: some writes, then reads of everything.
    pub(super) fn write_scripts(&mut self) {
        if let Some(workload) = &self.workload {
            // Each client makes each of its calls once, starting at its current position, unless
            // all the members that it may contact are down permanently.
            for (number, client) in self.clients.iter_mut().enumerate() {
                let has_member = workload
                    .contacts(number)
                    .iter()
                    .any(|node| !self.nodes[*node].excluded);
                let turns = (client.replies..)
                    .take(workload.script(number).len())
                    .filter(|_| has_member);
                client.script = turns
                    .map(|turn| Command::Call(workload.call(number, turn).into()))
                    .collect();
                // A call in progress counts as the first call of the script.
                if let Some(pending) = &mut client.pending {
                    pending.is_scripted = true;
                }
            }
            return;
        }
        match guarantee(&self.plan.protocol) {
            Guarantee::Linearizable | Guarantee::Convergent => {
                let counter = can_add(&self.plan.protocol).then_some(COUNTER);
                for client in 0..self.clients.len() {
                    let writes = KEYS[..2].iter().map(|key| self.set(key));
                    let mut script: VecDeque<Command> = writes.collect();
                    let reads = KEYS.into_iter().chain(counter);
                    script.extend(reads.map(|key| Command::Get { key: key.into() }));
                    self.clients[client].script = script;
                }
            }
            Guarantee::SingleService => {
                for client in 0..self.clients.len() {
                    self.clients[client].script = [self.set(SERVICE), self.set(SERVICE)].into();
                }
            }
            Guarantee::ExactlyOnce => {
                for client in 1..self.clients.len() {
                    self.clients[client].script = [self.set(LOG), self.set(LOG)].into();
                }
                // The first client reads the whole log once the others are done.
                let pages = (0..=self.values).step_by(PAGE as usize);
                let pages = pages.map(|first| Command::Page {
                    key: LOG.into(),
                    first,
                    count: PAGE,
                });
                self.clients[0].script = pages.collect();
            }
        }
    }

    /// Requires that every client writes and reads within [`FAILOVER_MAX`], at whichever member
    /// serves it. The clients of a registered protocol make all their calls instead, and have
    /// [`RECOVERY_MAX`] to do so.
    pub(super) fn serves(&mut self) -> Result<(), Violation> {
        for client in 0..self.clients.len() {
            let key = KEYS[0].to_owned();
            self.clients[client].script = match guarantee(&self.plan.protocol) {
                Guarantee::Linearizable | Guarantee::Convergent => {
                    [self.set(&key), Command::Get { key }].into()
                }
                Guarantee::SingleService => [self.set(SERVICE)].into(),
                Guarantee::ExactlyOnce => [self.set(LOG)].into(),
            };
            self.schedule(Duration::ZERO, Event::ClientCall { client });
        }
        if self.workload.is_some() {
            self.write_scripts();
            return self.finish_scripts(RECOVERY_MAX);
        }
        self.finish_scripts(FAILOVER_MAX)
    }

    /// Requires that every client finishes its script in time.
    pub(super) fn finish_scripts(&mut self, limit: Duration) -> Result<(), Violation> {
        if self.run_until(limit, &mut Self::is_served)? {
            return Ok(());
        }
        let left: Vec<usize> = self.clients.iter().map(|it| it.script.len()).collect();
        Err(Violation::Unavailable(format!(
            "commands left of each client after {limit:?}: {left:?}"
        )))
    }

    /// Queues a command for the next batch of a node, on a connection of its own and outside the
    /// history.
    pub(super) fn submit(&mut self, node: usize, command: Command) -> Receiver<requests::Reply> {
        let (reply_to, reply) = sync_channel(1);
        if let Some(running) = &mut self.nodes[node].running {
            running.connections += 1;
            running.requests.push_back(Request {
                connection: running.connections,
                kind: RequestKind::Command(command),
                reply_to,
            });
        }
        reply
    }

    /// True once every client has finished its script.
    fn is_served(&self) -> bool {
        let views_settle = self.phase == Phase::Recovery
            && guarantee(&self.plan.protocol) == Guarantee::SingleService;
        (!views_settle || self.now >= FAULT_PHASE + ANTI_ENTROPY)
            && (0..self.clients.len()).all(|client| self.is_done(client))
    }

    fn is_done(&self, client: usize) -> bool {
        self.clients[client].script.is_empty() && self.clients[client].pending.is_none()
    }

    /// A write of a new value. One value in three is longer than a sector of the disk, if the
    /// protocol allows such a length.
    pub(super) fn set(&mut self, key: &str) -> Command {
        self.values += 1;
        let is_short = matches!(
            self.plan.protocol.built_in(),
            Some(BuiltIn::Causal | BuiltIn::Gossip)
        );
        let long = if is_short { 200 } else { 600 };
        let padding = "-".repeat([0, 0, long][self.rng.usize(..3)]);
        let key = key.to_owned();
        let value = format!("v{}{padding}", self.values);
        if self.plan.protocol == BuiltIn::Log {
            Command::Append { key, value }
        } else {
            Command::Set { key, value }
        }
    }

    /// Draws a command for the fault phase.
    fn draw(&mut self, client: usize) -> Command {
        let key = KEYS[self.rng.usize(..KEYS.len())].to_owned();
        let draw = self.rng.u32(..10);
        let add = Command::Add {
            key: COUNTER.into(),
            by: 1,
        };
        let Some(protocol) = self.plan.protocol.built_in() else {
            let workload = self
                .workload
                .as_ref()
                .expect("a protocol of your own has one");
            return Command::Call(workload.call(client, self.clients[client].replies).into());
        };
        match protocol {
            BuiltIn::Register
            | BuiltIn::CapAp
            | BuiltIn::Gossip
            | BuiltIn::Causal
            | BuiltIn::Cache => match draw {
                0..5 => self.set(&key),
                _ => Command::Get { key },
            },
            BuiltIn::Log => self.set(LOG),
            BuiltIn::Membership => self.set(SERVICE),
            // Increments have a key of their own: they are not ordered with plain writes.
            BuiltIn::Database => match draw {
                0..3 => self.set(&key),
                3..6 => add,
                _ => Command::Get { key },
            },
            BuiltIn::CapCp => match draw {
                0..4 => self.set(&key),
                4 => Command::Delete { key },
                _ => Command::Get { key },
            },
            BuiltIn::Store => match draw {
                0..4 => self.set(&key),
                4..6 => self.compare_and_swap(client, key),
                _ => Command::Get { key },
            },
            BuiltIn::Raft | BuiltIn::Pbft => match draw {
                0..3 => self.set(&key),
                3 => self.compare_and_swap(client, key),
                4 => Command::Delete { key },
                5..8 => add,
                _ => Command::Get { key },
            },
        }
    }

    /// A compare-and-swap that expects a recent value, so that some succeed.
    fn compare_and_swap(&mut self, client: usize, key: String) -> Command {
        let back = self.rng.u64(..4) + client as u64 % 2;
        let expected = format!("v{}", self.values.saturating_sub(back));
        self.values += 1;
        Command::CompareAndSwap {
            key,
            expected: Some(expected),
            new: format!("v{}", self.values),
        }
    }

    /// Makes the next call of a client, unless one is pending.
    pub(super) fn next_call(&mut self, client: usize) {
        if self.clients[client].pending.is_some() {
            return;
        }
        let is_scripted = !self.has_faults();
        if self.phase == Phase::Recovery && guarantee(&self.plan.protocol) == Guarantee::Convergent
        {
            // Each node is read by a client that stays there, after anti-entropy. In a cache
            // cluster the first member is the backing store, which clients reach through the other
            // members.
            let first = usize::from(self.plan.protocol == BuiltIn::Cache);
            self.clients[client].node = first + client % (self.nodes.len() - first);
            let next = self.clients[client].script.front();
            let wait = (FAULT_PHASE + ANTI_ENTROPY).saturating_sub(self.now);
            if next.is_some_and(Command::is_read) && !wait.is_zero() {
                return self.schedule(wait, Event::ClientCall { client });
            }
        }
        if let Some(contacts) = self.workload.as_ref().map(|it| it.contacts(client))
            && !contacts.contains(&self.clients[client].node)
        {
            self.clients[client].node = contacts[self.rng.usize(..contacts.len())];
        }
        let node = self.clients[client].node;
        if self.nodes[node].running.is_none() {
            return self.change_node(client, None);
        }
        let command = if is_scripted {
            match self.clients[client].script.front() {
                Some(command) => command.clone(),
                None => return,
            }
        } else {
            self.draw(client)
        };
        let mut others = (0..self.clients.len()).filter(|other| *other != client);
        if matches!(command, Command::Page { .. }) && !others.all(|other| self.is_done(other)) {
            return self.schedule(Duration::from_millis(100), Event::ClientCall { client });
        }
        self.tally.count("operations");
        // Only operator commands cannot be translated into an operation, and no client here sends
        // one.
        let Some(operation) = operation(&command).or_else(|| log_operation(&command)) else {
            return;
        };
        let call = self.history.call(node, operation);
        self.send_request(client, call, command, is_scripted);
    }

    fn send_request(&mut self, client: usize, call: usize, command: Command, is_scripted: bool) {
        let node = self.clients[client].node;
        let boot = self.nodes[node].boots;
        let Some(running) = &mut self.nodes[node].running else {
            return self.end_call(client, Effect::Unknown, None);
        };
        let connection = match self.clients[client].connection {
            Some(connection) if (connection.node, connection.boot) == (node, boot) => connection,
            Some(_) | None => {
                running.connections += 1;
                let number = running.connections;
                Connection { node, boot, number }
            }
        };
        let (reply_to, reply) = sync_channel(1);
        running.requests.push_back(Request {
            connection: connection.number,
            kind: RequestKind::Command(command.clone()),
            reply_to,
        });
        let caller = &mut self.clients[client];
        caller.connection = Some(connection);
        caller.calls += 1;
        caller.pending = Some(PendingCall {
            call,
            command,
            is_scripted,
            reply,
        });
        let call = caller.calls;
        let timeout = self
            .workload
            .as_ref()
            .map_or(CLIENT_TIMEOUT, |_| CALL_TIMEOUT);
        self.schedule(timeout, Event::ClientTimeout { client, call });
        self.run_batch(node);
    }

    /// Takes the replies that a node has for its clients.
    pub(super) fn take_replies(&mut self, node: usize) {
        for client in 0..self.clients.len() {
            if self.clients[client].node != node {
                continue;
            }
            let Some(pending) = &self.clients[client].pending else {
                continue;
            };
            match pending.reply.try_recv() {
                Ok(requests::Reply::Answer(answer)) => {
                    let leader = if let Answer::NotLeader(Some(leader)) = &answer {
                        let leader = usize::try_from(leader.0).ok();
                        leader.filter(|leader| *leader < self.nodes.len())
                    } else {
                        None
                    };
                    let effect = self.interpret(client, answer);
                    self.end_call(client, effect, leader);
                }
                Ok(requests::Reply::Value(_)) | Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => {
                    self.clients[client].connection = None;
                    self.end_call(client, Effect::Unknown, None);
                }
            }
        }
    }

    /// The effect of a client's command that got this answer. Keeps the reads of the recovery for
    /// the final checks.
    fn interpret(&mut self, client: usize, answer: Answer) -> Effect {
        let node = self.clients[client].node;
        let Some(pending) = &self.clients[client].pending else {
            return Effect::Unknown;
        };
        let (values, effect) = match (&pending.command, answer) {
            (Command::Page { first, .. }, Answer::Items(items)) => {
                self.last.pages.insert(*first, items);
                return Effect::Applied(Reply::Done);
            }
            (command, Answer::Siblings(values)) if command.is_read() => {
                // The next write of this client supersedes all of these siblings.
                let one = values.first().cloned();
                (values, Effect::Applied(Reply::Value(one)))
            }
            (command, answer) => {
                let effect = effect(command, answer);
                let value = match &effect {
                    Effect::Applied(Reply::Value(value)) => value.clone(),
                    Effect::Applied(_) | Effect::Nothing | Effect::Unknown => None,
                };
                (value.into_iter().collect(), effect)
            }
        };
        if let (Command::Get { key }, true, Effect::Applied(_)) =
            (&pending.command, pending.is_scripted, &effect)
        {
            let values = values.into_iter().collect();
            self.last.values.insert((node, key.clone()), values);
        }
        effect
    }

    /// Ends a client's call. `leader` is the node that the answer referred the client to.
    pub(super) fn end_call(&mut self, client: usize, effect: Effect, leader: Option<usize>) {
        let Some(pending) = self.clients[client].pending.take() else {
            return;
        };
        let node = self.clients[client].node;
        self.log(|| format!("c{client} at n{node}: {:?} -> {effect:?}", pending.command));
        let effect = match (effect, self.plan.bug) {
            (Effect::Unknown, _) if pending.command.is_read() => Effect::Nothing,
            (Effect::Unknown, Some(Bug::UnknownReportedAsFailed)) => Effect::Nothing,
            (Effect::Unknown, Some(Bug::BlindRetry)) if self.has_faults() => {
                self.disconnect(client);
                self.clients[client].node = self.rng.usize(..self.nodes.len());
                return self.retry(client, pending);
            }
            (effect, _) => effect,
        };
        self.tally.count(match &effect {
            Effect::Applied(_) => "acknowledged",
            Effect::Nothing => "without effect",
            Effect::Unknown => "unknown",
        });
        let is_applied = matches!(effect, Effect::Applied(_));
        self.history.end(pending.call, effect);
        if is_applied {
            self.clients[client].replies += 1;
            if pending.is_scripted {
                self.clients[client].script.pop_front();
            }
            let max = if self.has_faults() { 40 } else { 2 };
            let delay = random_duration(&mut self.rng, Duration::from_millis(max));
            self.schedule(delay, Event::ClientCall { client });
        } else {
            self.change_node(client, leader);
        }
    }

    fn retry(&mut self, client: usize, PendingCall { call, command, .. }: PendingCall) {
        let node = self.clients[client].node;
        if self.nodes[node].running.is_some() {
            self.send_request(client, call, command, false);
        } else {
            self.history.end(call, Effect::Unknown);
            self.change_node(client, None);
        }
    }

    /// Lets the client continue after a moment, at the given node or at a random one.
    pub(super) fn change_node(&mut self, client: usize, to: Option<usize>) {
        self.disconnect(client);
        let random = self.contacts[self.rng.usize(..self.contacts.len())];
        self.clients[client].node = to.unwrap_or(random);
        let delay = random_duration(&mut self.rng, Duration::from_millis(20));
        self.schedule(delay, Event::ClientCall { client });
    }

    pub(super) fn disconnect(&mut self, client: usize) {
        let connection = self.clients[client].connection.take();
        if let Some(Connection { node, boot, number }) = connection
            && let Some(running) = self.running(node, boot)
        {
            running.requests.push_back(Request {
                connection: number,
                kind: RequestKind::Disconnected,
                reply_to: sync_channel(1).0,
            });
        }
    }
}

/// Translates a log command into a key-value operation: an append is a write, and a page is a read.
fn log_operation(command: &Command) -> Option<Operation> {
    match command.clone() {
        Command::Append { key, value } => Some(Operation::Put { key, value }),
        Command::Page { key, .. } => Some(Operation::Get { key }),
        Command::Get { .. }
        | Command::Set { .. }
        | Command::CompareAndSwap { .. }
        | Command::Delete { .. }
        | Command::Add { .. }
        | Command::Members(_)
        | Command::Call(_)
        | Command::Batch(_)
        | Command::TransferLeadership(_) => None,
    }
}

fn can_add(protocol: &Subject) -> bool {
    matches!(
        protocol.built_in(),
        Some(BuiltIn::Raft | BuiltIn::Pbft | BuiltIn::Database)
    )
}
