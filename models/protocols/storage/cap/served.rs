//! The CAP store as `quorate serve` runs it: [`Setting::CP`] as `cap-cp`, and [`Setting::AP`] as
//! `cap-ap`. No limit is scaled down.

use quorate_checker::prefix::{N0, N1, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_storage::cap::{
    Call, Cap, Event, KEY_BYTES_MAX, Message, Role, Setting, Timer, VALUE_BYTES_MAX,
};
use quorate_values::kv::{Operation, RequestId};

use super::history::Detail;
use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::{of_ap, of_cp};
use super::request_ids;
use super::script::Op::{Get, Put};
use super::{KEY, Model, Scripts, call, machines, world};
use crate::kv::{RETRIED, RETRY};
use crate::prelude::*;
use crate::trials::{self, PROMPT};

type Of<G> = World<Variant<Cap>, G>;

/// Adds [`PROMPT`]: in an idle cluster, n0 serves `call` before any timer fires. A leader that does
/// not know that it is deposed rightly makes a write wait for its timeout. So if `call` is a write,
/// it is made only while n0 does not believe that it leads.
fn prompt<G: Ghost<Variant<Cap>>>(world: Of<G>, call: Call) -> Of<G> {
    let is_get = matches!(call, Call::Get { .. });
    let is_asked = move |state: &Snapshot<'_, Variant<Cap>, G>| {
        let mut running = state.running();
        let leads = running.any(|(id, it)| id == NodeId(0) && it.volatile.role == Role::Leader);
        nobody_waits(state.clients) && (is_get || !leads)
    };
    world.recovers_with(
        PROMPT,
        0,
        |_| true,
        |recovery| {
            recovery
                .when(is_asked)
                .without_history()
                .without_calls()
                .without_messages()
                .then_serves(NodeSet::first(1), call, |event| {
                    matches!(event, Event::Got { .. } | Event::Replied { .. })
                })
        },
    )
}

fn cp(nodes: usize, scripts: Scripts, make: Make<'_, Cap>) -> Model {
    let world = of_cp(world(nodes, Setting::CP, scripts, Detail::Calls, make));
    prompt(world, call(Get, 998, KEY))
}

fn ap(nodes: usize, scripts: Scripts, make: Make<'_, Cap>) -> Model {
    of_ap(world(nodes, Setting::AP, scripts, Detail::Order, make))
}

/// A CP world for commands with request ids, whose history is checked against a key-value store.
/// The caller adds the clients.
fn commands(nodes: usize) -> Of<request_ids::History> {
    let machines = machines(nodes, Setting::CP, &Variant::correct);
    prompt(request_ids::without_clients(machines), increment(998))
        .sometimes(observed(RETRIED), |seen| seen.ghost.0.has_retried())
}

/// One attempt at an increment. All attempts have the same request id.
fn increment(call_id: CallId) -> Call {
    Call::Command {
        call_id,
        request_id: RequestId::new(0, 1),
        operation: Operation::Increment {
            key: KEY.into(),
            by: 1,
        },
    }
}

/// Commands that cover every kind of operation and every outcome, followed by a retry of the last
/// one.
fn every_command() -> Vec<Call> {
    trials::every_command(|call_id, request_id, operation| Call::Command {
        call_id,
        request_id,
        operation,
    })
}

/// Puts that take three batches of anti-entropy. The first is larger than a batch by itself.
fn long_puts() -> Vec<Call> {
    let put = |call_id, key: &str, bytes| Call::Put {
        call_id,
        key: key.into(),
        value: "v".repeat(bytes),
    };
    vec![
        put(10, &"k".repeat(KEY_BYTES_MAX), VALUE_BYTES_MAX),
        put(11, "y", 420),
        put(12, "z", 420),
    ]
}

/// Both nodes are called. Twice over, each learns that it is deposed, passes its call to the other
/// in vain, and takes over.
fn duel() -> Vec<PrefixStep<Message, Timer>> {
    let first = (
        pattern!(Message::Query { operation, .. } if operation.number == 0),
        pattern!(Message::Behind { operation, .. } if operation.number == 0),
        pattern!(Timer::GiveUp(1)),
    );
    let second = (
        pattern!(Message::Query { operation, .. } if operation.number == 2),
        pattern!(Message::Behind { operation, .. } if operation.number == 2),
        pattern!(Timer::GiveUp(3)),
    );
    let mut steps = vec![client_calls(0, N0), client_calls(1, N1)];
    for (query, behind, give_up) in [first, second] {
        for (node, rival) in [(N0, N1), (N1, N0)] {
            steps.extend([
                deliver(node, rival, query),
                deliver(rival, node, behind),
                fire(node, give_up),
            ]);
        }
    }
    steps
}

pub(super) fn worlds() -> Vec<Check> {
    [cp_worlds(), ap_worlds()].into_iter().flatten().collect()
}

fn cp_worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            cp(2, &[], &Variant::correct)
                .client_at(NodeId(0), [call(Put("A"), 0, KEY)])
                .client_at(NodeId(1), [call(Get, 1, KEY)])
                .begins_after("each node has used half of its claims", &duel())
                .never(kind!(call Call::Put))
                .never(kind!(call Call::Get))
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
                .sometimes(
                    observed("the nodes depose each other again and again"),
                    |seen| seen.ghost.epochs.iter().any(|epoch| epoch.number > 8),
                )
                .named("served-cp-duel")
                .describe("CP as served: two nodes compete to lead, for a put and for a get")
        }),
        Check::holds(|| {
            commands(3)
                .client([increment(0), increment(RETRY)])
                .crashes(0..1, 1)
                .named("served-cp-retry")
                .describe(
                    "CP as served: three nodes, n0 may crash; a client increments, and retries",
                )
        }),
        Check::holds(|| {
            commands(1)
                .client(every_command())
                .crashes(0..1, 1)
                .named("served-cp-alone")
                .describe("CP as served: one node, one crash; a client sends every kind of command")
        }),
        Check::holds(|| {
            let calls = [
                call(Put("B"), 1, "y"),
                call(Put("A"), 2, KEY),
                increment(RETRY),
            ];
            commands(3)
                .client_at(NodeId(0), [increment(0)])
                .client_at(NodeId(2), calls)
                .begins_after(super::AFTER_FIRST_WRITE, super::FIRST_WRITE_DONE)
                .named("served-cp-two-keys")
                .describe(
                    "CP as served: three nodes, after an increment that n2 has missed; n2 puts \
                     another key, then that key, and gets a retry of the increment",
                )
        }),
    ]
}

fn ap_worlds() -> Vec<Check> {
    vec![Check::holds(|| {
        ap(2, &[], &Variant::correct)
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
            .crashes(0..1, 1)
            .client_at(NodeId(0), long_puts())
            .client_at(NodeId(1), [call(Put("A"), 0, KEY)])
            .except("two writes have one time")
            .sometimes("anti-entropy stops between two batches", |state| {
                state
                    .running()
                    .any(|(_, node)| !node.volatile.spread.is_empty())
            })
            .named("served-ap-batches")
            .describe("AP as served: two nodes, n0 may crash; four keys fill three batches")
    })]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![Check::violates(PROMPT, || {
        let bug = trials::Bug::SentOnlyByTimers;
        bug.label(cp(2, &[&[Put("A")]], &with(bug)))
    })]
}
