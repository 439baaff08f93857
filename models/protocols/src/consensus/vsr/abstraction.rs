//! The meaning of a replica's state and messages in the terms of `vsr.spec`.
//!
//! The code numbers a replica's boots from 1, and increments the number at the restart. The
//! specification numbers them from 0, and increments it at the crash. So a replica that is down is
//! already recovering. But one with a log on its disk is only paused, in the state that it stored.
//!
//! A [`View`] is called `out` here, since the protocol has views of its own.

use std::collections::BTreeMap;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::vsr::{
    CrashVector, Durable, Log, Message, Request, RequestNumber, Status, Volatile, Vsr,
};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Trusted, Value, View, encoded, hashed, pair,
};
pub use quorate_specs::VSR as SPECIFICATION;

use crate::consensus::sequential::{self, Call, Rules, Session, Trail, trusting_a_trail};

/// The bits of a request's value that stand for its operation. The other bits are its *ticket*, the
/// specification's name for a client with one of its request numbers, so `ticket_of` needs no
/// table. Few bits suffice, since they only tell apart the requests of a client that has used one
/// number twice.
const OPERATION_BITS: Value = (1 << 20) - 1;

/// No session expires, so all have one moment, and each client has chosen its ids before that.
const MOMENT: u64 = 1;

type Replica = Member<Vsr>;

/// Returns the check that each step of a replica refines the specification.
pub(super) fn refinement() -> Refinement<VsrAbstraction> {
    Refinement::new(&SPECIFICATION, |step| [VsrAbstraction::new(step)]).allow_untaken_actions()
}

/// The abstraction of one replica, in one step.
#[derive(Debug, Hash)]
pub(super) struct VsrAbstraction {
    me: NodeId,
    members: NodeSet,
    /// The crash vectors of the step. A vector is too large for a [`Value`], so its hash stands for
    /// it, and `boot_in` looks it up here.
    vectors: BTreeMap<Value, CrashVector>,
    trail: Trail,
}

fn boot_value(boots: u64) -> Value {
    encoded("boot", boots.saturating_sub(1).into(), &boots.max(1))
}

/// The specification begins with the vector 0, which knows of no restart.
fn vector_value(crashes: &CrashVector) -> Value {
    if crashes.is_empty() {
        0
    } else {
        hashed(crashes)
    }
}

/// The crash vector with which a replica that is down will restart.
fn next_vector(node: NodeId, durable: &Durable) -> CrashVector {
    let has_booted = durable.boots > 0;
    CrashVector::from_iter(has_booted.then_some((node, durable.boots + 1)))
}

fn ticket_value(client: NodeId, number: RequestNumber) -> Value {
    let ticket = (client, number);
    encoded("ticket", hashed(&ticket) & !OPERATION_BITS, &ticket)
}

fn request_value(request: &Request) -> Value {
    let operation = hashed(&request.operation) & OPERATION_BITS;
    let value = ticket_value(request.client, request.number) | operation;
    encoded("command", value, request)
}

/// The request of a call that has `ahead` others before it in its client's queue.
fn queued(state: &StateRef<'_, Replica>, me: NodeId, ahead: usize, operation: &Operation) -> Value {
    let answered = state.volatile.map_or(0, |client| client.answered);
    request_value(&Request {
        client: me,
        number: (state.durable.boots, answered + ahead as u64),
        operation: operation.clone(),
    })
}

fn replica(volatile: &Volatile) -> sequential::Replica {
    let session = |(client, (number, reply)): (&NodeId, &(RequestNumber, Reply))| Session {
        client: client.0.into(),
        serial: pair(number.0, number.1),
        digest: 0,
        result: Some(hashed(reply)),
        moment: MOMENT,
    };
    sequential::Replica {
        index: volatile.log.commit as u64,
        values: volatile.store.clone(),
        sessions: volatile.client_table.iter().map(session).collect(),
        forgotten: 0,
    }
}

/// The states of a correct replica that executes the committed requests of a log.
fn trail_of(log: &Log) -> Trail {
    let rules = Rules {
        sessions_max: u32::MAX,
        records_early_ids: false,
    };
    let mut trail = Trail::default();
    trail.start_at(sequential::Replica::default());
    for (request, op) in log.requests.iter().zip(1..=log.commit as u64) {
        let call = Call {
            request: sequential::Request {
                command: request_value(request),
                client: request.client.0.into(),
                serial: pair(request.number.0, request.number.1),
                since: 0,
                digest: 0,
            },
            operation: &request.operation,
            moment: MOMENT,
        };
        trail.apply(op, &call, rules);
    }
    trail
}

/// Adds that the log of `view` has these requests after its first `after` entries. Returns the
/// op-number of the last one.
fn add_entries<'a>(
    view: u64,
    after: usize,
    requests: impl Iterator<Item = &'a Request>,
    out: &mut View<'_>,
) -> u64 {
    let mut op = after as u64;
    for request in requests {
        op += 1;
        let command = request_value(request);
        out.fact("entry", (view, op, command));
        out.fact("invoked", command);
    }
    op
}

/// Adds what a log of `view` says. Returns its length.
fn add_log(view: u64, log: &Log, out: &mut View<'_>) -> u64 {
    out.fact("decided", (view, log.commit as u64));
    add_entries(view, 0, log.requests.iter(), out)
}

impl VsrAbstraction {
    fn new(step: &Step<'_, Replica>) -> Self {
        let mut vectors = vec![CrashVector::new()];
        for state in [&step.before, &step.after] {
            vectors.extend(state.volatile.map(|volatile| volatile.crashes.clone()));
            vectors.push(next_vector(step.node, state.durable));
            let promises = state.durable.promises.as_ref();
            vectors.extend(promises.map(|promises| promises.crashes.clone()));
        }
        for (_, message) in step.received.iter().chain(&step.sent) {
            if let Message::StartViewChange { crashes, .. }
            | Message::RecoveryResponse { crashes, .. } = message
            {
                vectors.push(crashes.clone());
            }
        }
        let stored = &step.after.durable.log;
        let mut trail = match step.after.volatile {
            Some(volatile) => trail_of(&volatile.log),
            None if step.after.durable.promises.is_some() => trail_of(stored),
            None => Trail::default(),
        };
        let ahead = step.before.volatile.map_or(0, |client| client.calls.len());
        trail.called = step
            .call
            .map(|Numbered(_, operation)| queued(&step.before, step.node, ahead, operation));
        Self {
            trail,
            me: step.node,
            members: step.machine.members,
            vectors: vectors
                .into_iter()
                .map(|vector| (vector_value(&vector), vector))
                .collect(),
        }
    }

    fn primary(&self, view: Value) -> Value {
        view % self.members.len() as Value
    }

    /// Adds the log of a running replica, and what it has executed and seen acknowledged.
    fn add_replica(&self, volatile: &Volatile, out: &mut View<'_>) {
        let Volatile {
            last_normal,
            ref log,
            ..
        } = *volatile;
        let length = add_log(last_normal, log, out);
        out.local("view", volatile.view);
        out.local("normal", last_normal);
        out.local("length", length);
        out.local("done", log.commit as u64);
        for (request, op) in log.requests.iter().zip(1..=log.commit as u64) {
            out.fact("executed", (op, request_value(request)));
        }
        replica(volatile).add_as_own(out);
        trail_of(log).add_images(.., out);
        for (client, (number, _)) in &volatile.client_table {
            out.fact("replied", ticket_value(*client, *number));
        }
        for (backup, op) in &volatile.prepared {
            out.fact("stored", (*backup, last_normal, *op as u64));
        }
        // The code looks for a duplicate in its table of executed requests, and in the rest of its
        // log. With this table, a step violates refinement if those two miss any request of the
        // log.
        let is_primary = self.primary(volatile.view.into()) == self.me.0.into();
        if is_primary && volatile.status == Status::Normal {
            out.local("noted", length);
            for request in &log.requests {
                out.local("table", ticket_value(request.client, request.number));
            }
        }
    }

    /// Adds the messages that a replica has collected. It claims that each of them still counts for
    /// its own crash vector, so it must have discarded the others.
    fn add_collected(&self, boots: u64, volatile: &Volatile, out: &mut View<'_>) {
        match &volatile.status {
            Status::Normal => {}
            Status::ViewChange { started, logs } => {
                let vector = vector_value(&volatile.crashes);
                for voter in *started {
                    out.fact("vote", (voter, volatile.view, vector));
                }
                for (sender, (last_normal, log)) in logs {
                    let length = add_log(*last_normal, log, out);
                    out.fact("offer", (*sender, volatile.view, *last_normal, length));
                }
            }
            Status::Recovering { responses } => {
                out.local("recovering", ());
                for (sender, (view, log)) in responses {
                    let response = Message::RecoveryResponse {
                        view: *view,
                        nonce: boots,
                        crashes: volatile.crashes.clone(),
                        log: log.clone(),
                    };
                    self.message(*sender, self.me, &response, out);
                }
            }
        }
    }
}

impl Abstraction for VsrAbstraction {
    type Machine = Replica;

    const TRUSTED: &'static [Trusted] = trusting_a_trail![];

    fn state(&self, state: &StateRef<'_, Replica>, out: &mut View<'_>) {
        let boots = state.durable.boots;
        let is_down = state.volatile.is_none();
        let resumed = is_down
            .then(|| state.durable.resumed(self.me, None))
            .flatten();
        if let Some(volatile) = state.volatile.or(resumed.as_ref()) {
            out.local("boot", boot_value(boots));
            out.local("crashes", vector_value(&volatile.crashes));
            self.add_replica(volatile, out);
            self.add_collected(boots, volatile, out);
            for (ahead, (_, operation)) in volatile.calls.iter().enumerate() {
                out.fact("invoked", queued(state, self.me, ahead, operation));
            }
        } else if boots > 0 {
            out.local("boot", boot_value(boots + 1));
            out.local(
                "crashes",
                vector_value(&next_vector(self.me, state.durable)),
            );
            out.local("recovering", ());
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, out: &mut View<'_>) {
        match *message {
            Message::Request(ref request) => out.fact("invoked", request_value(request)),
            Message::Reply { number, ref reply } => {
                out.fact("replied", ticket_value(to, number));
                out.fact("answer", (ticket_value(to, number), hashed(reply)));
            }
            Message::Prepare {
                view,
                op,
                commit,
                ref request,
            } => {
                out.fact("entry", (view, op as u64, request_value(request)));
                out.fact("invoked", request_value(request));
                out.fact("decided", (view, commit as u64));
            }
            Message::PrepareOk { view, op } => {
                out.fact("stored", (from, view, op as u64));
            }
            Message::Commit { view, commit } => {
                out.fact("decided", (view, commit as u64));
            }
            Message::NewState {
                view,
                after,
                commit,
                ref requests,
            } => {
                let length = add_entries(view, after, requests.iter(), out);
                out.fact("whole", (view, length));
                out.fact("decided", (view, commit as u64));
            }
            Message::StartViewChange { view, ref crashes } => {
                out.fact("vote", (from, view, vector_value(crashes)));
            }
            Message::DoViewChange {
                view,
                last_normal,
                ref log,
            } => {
                let length = add_log(last_normal, log, out);
                out.fact("offer", (from, view, last_normal, length));
            }
            Message::StartView { view, ref log } => {
                let length = add_log(view, log, out);
                out.fact("whole", (view, length));
            }
            Message::Recovery { nonce } => out.fact("asks", (from, boot_value(nonce))),
            Message::RecoveryResponse {
                view,
                nonce,
                ref crashes,
                ref log,
            } => {
                let boot = boot_value(nonce);
                out.fact("response", (from, to, boot, view, vector_value(crashes)));
                if let Some(log) = log {
                    let length = add_log(view, log, out);
                    out.fact("restores", (to, boot, view, length));
                }
            }
            // It is safe to send a log, and to leave a view, at any time.
            Message::GetState { .. } | Message::Suspect { .. } | Message::Following { .. } => {}
        }
    }

    /// Calls are numbered in their order, so a call's request number follows from its place in the
    /// queue. A call that was not waiting has arrived in this step, behind all others.
    fn event(&self, event: &Numbered<Answer<Reply>>, step: &Step<'_, Replica>, out: &mut View<'_>) {
        if let Numbered(call_id, Answer::Reply(reply)) = event
            && let Some(client) = step.before.volatile
        {
            let ahead = client.calls.iter().take_while(|(id, _)| id != call_id);
            let ahead = ahead.count();
            let number = (step.before.durable.boots, client.answered + ahead as u64);
            out.fact("replied", ticket_value(self.me, number));
            let waiting = client.calls.get(ahead);
            let command = waiting.map(|(_, call)| queued(&step.before, self.me, ahead, call));
            let command = command.or(self.trail.called).unwrap_or(0);
            out.fact("returned", (command, hashed(reply)));
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        self.trail.relation(name, arguments)
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        (name == "majority").then(|| Quorum::at_least(self.members.majority(), self.members))
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("primary", &[view]) => Some(self.primary(view)),
            ("ticket_of", &[request]) => Some(request & !OPERATION_BITS),
            ("boot_in", &[vector, node]) => {
                let node = NodeId(node.try_into().ok()?);
                let boots = self.vectors.get(&vector)?.get(&node);
                Some(boots.map_or(0, |boots| boot_value(*boots)))
            }
            _ => self.trail.function(name, arguments),
        }
    }
}
