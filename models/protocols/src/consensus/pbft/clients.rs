//! Models with correct clients, which wait for their replies.

use quorate_checker::model::{Byzantine, ClusterModel, Draw, TransitionKind, kind};
use quorate_checker::scope::observed;
use quorate_checker::state::{Envelope, nobody_waits};
use quorate_checker::variant::Variant;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::pbft::{
    Batch, Call, Message, Reads, Request, Sequence, Signature, Signed, Timer, View,
};
use quorate_protocols::values::kv::{Operation, Reply, RequestId};

use super::bounds::Scope;
use super::byzantine::Adversary;
use super::history::Clients;
use super::script::Op::{Get, Increment, Put};
use super::script::{Op, Script};
use super::state_view;
use super::{
    Cluster, DEPLOYED_CONTACT, EXECUTED, LINEARIZABLE, OUTVOTED, Replica, RequestIds, Symbolic,
    refinement,
};
use crate::common::kv::{RETRY, any_operation, drawn_id};

type Model = ClusterModel<Variant<Replica>, Clients>;

/// Once faults end, every call must return before more than this many timers have fired.
const TIMER_FIRINGS_MAX: u32 = 60;

/// The messages that Byzantine replicas send to correct ones, in a model with correct clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behaviour {
    /// No messages, as if the replica had crashed permanently.
    Silent,
    /// Replies to clients.
    Replies,
    /// Pre-prepares, prepares and commits, in addition to replies.
    Votes,
    /// Everything that Byzantine replicas can sign.
    All,
}

struct Silent;

impl Byzantine<Variant<Replica>> for Silent {
    fn forge(
        &self,
        _: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        Vec::new()
    }
}

/// A model with one client for each script. All operations are on the key `x`.
pub(super) fn clients(name: &str, cluster: &Cluster, scripts: &[Script]) -> Model {
    let first = if cluster.is_deployed {
        DEPLOYED_CONTACT.0
    } else {
        cluster.sizes.replicas.len() as u64
    };
    let nodes = || (first..).map(NodeId).zip(scripts);
    let ordered = scripts.iter().flat_map(|script| script.iter().copied());
    // Allow one sequence number for each request, even if the correct protocol needs fewer, because
    // seeded bugs may use the others.
    let count = ordered.filter(|op| cluster.orders(*op)).count() as u64;
    let mut cluster = Cluster {
        last_sequence: Sequence(count),
        ..cluster.clone()
    };
    cluster.watermarks.window = count;
    if !cluster.is_deployed {
        // Only a model with the deployed settings lets a Byzantine primary order requests of its
        // own.
        cluster.requests.clear();
    }
    let mut adversary = cluster.adversary();
    let contacts: NodeSet = nodes().map(|(node, _)| node).collect();
    let machines = cluster.machines(Scope::Whole, contacts);
    let mut model = ClusterModel::new(name, machines, Clients::default())
        .state_view(state_view::draw_with_request_ids)
        .contacts(contacts);
    for (node, script) in nodes() {
        let calls = calls(&cluster, node, node.0 - first, script, &mut adversary);
        model = if cluster.changes_contact {
            model.client(calls)
        } else {
            model.client_at(node, calls)
        };
    }
    model = with_byzantine_replicas(model, &cluster, adversary);
    if 1 < cluster.symmetric().len() {
        model = model.symmetric(cluster.symmetric());
    }
    if cluster.last_view.0 == 0 {
        model = model.never(kind!(fire Timer::Suspect));
    }
    if !cluster.is_deployed {
        model = model
            .fires_only_in_fair_suffix("retransmissions", |timer| *timer == Timer::Resend)
            .never(kind!(deliver Message::Status));
    }
    let final_view = final_view(&cluster);
    let obsolete = cluster.obsolete(Scope::Whole);
    cluster
        .recovering(model, Scope::Whole)
        // The primary of the final view is correct, so a further view change must not be needed.
        // Allowing one would hide a bug.
        .recovers_with(
            EXECUTED,
            TIMER_FIRINGS_MAX,
            move |state| {
                nobody_waits(state.clients)
                    && state
                        .durable_states()
                        .all(|(_, durable)| durable.view <= final_view)
            },
            // A random run has no bound on the views, so it may be past that view already. The
            // property then does not apply.
            |suffix| {
                suffix.without_history().when(move |state| {
                    state
                        .durable_states()
                        .all(|(_, durable)| durable.view <= final_view)
                })
            },
        )
        .drop_obsolete(
            |_, _| true,
            move |envelope, to| obsolete.holds(envelope, to),
        )
        .always(observed(LINEARIZABLE), |seen| {
            seen.ghost.0.is_linearizable()
        })
        .refines(
            refinement::<Symbolic>()
                .and(super::reads::refinement().and(super::replies::refinement())),
        )
}

/// Lets the Byzantine replicas behave as the cluster says.
fn with_byzantine_replicas(model: Model, cluster: &Cluster, mut adversary: Adversary) -> Model {
    let model = model.bounded_by(&cluster.describe_lies());
    if cluster.byzantine.is_empty() {
        return model;
    }
    match cluster.behaviour {
        Behaviour::Silent => {
            return model
                .byzantine(cluster.byzantine, Silent)
                .never(TransitionKind::FORGE);
        }
        Behaviour::Replies => adversary.batches = Vec::new(),
        Behaviour::Votes => adversary.changes_views = false,
        Behaviour::All => {}
    }
    model.byzantine(cluster.byzantine, adversary)
}

/// A model with one client that uses optimistic reads. The model has sequence numbers only for the
/// client's writes. So a read cannot fall back to being ordered like a write, except in the
/// fault-free runs that check liveness.
pub(super) fn optimistic_reader(name: &str, cluster: &Cluster, script: Script) -> Model {
    let cluster = Cluster {
        reads: Reads::Optimistic,
        readings: vec![Reply::Value(None)],
        orders_reads: false,
        ..cluster.clone()
    };
    clients(name, &cluster, &[script])
        .sometimes(observed("a read returns that was not ordered"), |seen| {
            seen.ghost.0.has_read()
        })
}

/// A model with one request, in which only the cluster's isolated replica times out. The others
/// cannot tell that replica from a Byzantine one that demands one view change after another.
pub(super) fn outvoting(name: &str, cluster: &Cluster) -> Model {
    let isolated = cluster.isolated;
    clients(name, cluster, &[&[Increment]])
        .always(OUTVOTED, move |now| {
            now.durable_states()
                .all(|(node, durable)| durable.view == View(0) || Some(node) == isolated)
        })
        .only_within_bounds(OUTVOTED)
}

/// Translates a script into the calls of a client, and tells the `adversary` of its requests.
fn calls(
    cluster: &Cluster,
    node: NodeId,
    client: u64,
    script: Script,
    adversary: &mut Adversary,
) -> Vec<Call> {
    let mut calls = Vec::new();
    for (count, op) in (1..).zip(script.iter().copied()) {
        let (serial, call_id) = match cluster.request_ids {
            RequestIds::Distinct => (count, client * 8 + count),
            RequestIds::Shared => (1, client * 8 + count),
            RequestIds::Retried => (1, client * 8 + 1 + (count - 1) * RETRY),
        };
        let request = Request {
            request_id: RequestId::new(client, serial),
            operation: operation(op),
        };
        calls.push(Call {
            call_id,
            request_id: request.request_id,
            operation: request.operation.clone(),
        });
        if op == Get {
            adversary.reads.push((node, request.clone()));
        }
        if cluster.orders(op) {
            adversary.batches.push(Batch(vec![Signed {
                by: node,
                value: request.clone(),
                signature: Signature::default(),
            }]));
            adversary.ordered.push((node, request));
        }
    }
    calls
}

/// A random call, which is the first one of a session of its own. A model in which Byzantine
/// replicas send false replies cannot use it, since its adversary knows only the scripted requests.
pub(super) fn any_call(draw: &mut Draw) -> Call {
    let call_id = drawn_id(draw);
    Call {
        call_id,
        request_id: RequestId::new(call_id, 1),
        operation: any_operation(draw),
    }
}

fn operation(op: Op) -> Operation {
    let key = "x".to_owned();
    match op {
        Increment => Operation::Increment { key, by: 1 },
        Get => Operation::Get { key },
        Put(value) => Operation::Put {
            key,
            value: value.to_owned(),
        },
    }
}

/// The view in which the cluster must stabilize once faults end: the first one, from the model's
/// last view on, whose primary is correct.
fn final_view(cluster: &Cluster) -> View {
    let mut views = (cluster.last_view.0..).map(View);
    let is_correct = |view: &View| !cluster.byzantine.contains(cluster.sizes.primary(*view));
    views.find(is_correct).expect("a correct replica")
}
