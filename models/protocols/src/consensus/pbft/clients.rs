//! Models with correct clients, which wait for their replies.

use quorate_checker::model::{Byzantine, Draw};
use quorate_checker::state::NodeStates as _;
use quorate_protocols::consensus::pbft::{
    Batch, Call, Message, Operation, Reads, Request, RequestId, Sequence, Signature, Signed, Stage,
    Timer, View, ViewStatus,
};

use super::bounds::Scope;
use super::byzantine::Adversary;
use super::cluster::{self, basic_replica, deployed_replica};
use super::history::Clients;
use super::limits::{Behaviour, ISOLATED, Limits, PbftBounds, RequestIds};
use super::properties::{EXECUTED, EXECUTED_ON_FAIR_RUNS, LINEARIZABLE_STORE, OUTVOTED};
use super::{Replica, Symbolic, reads, refinement, state_view};
use crate::common::kv::{RETRY, any_operation, drawn_id};
use crate::common::prelude::*;

type Model = ClusterModel<Variant<Replica>, Clients>;

/// Once faults end, every call must return before more than this many timers have fired.
const TIMER_FIRINGS_MAX: u32 = 60;

/// A model in which each client adds a node after the replicas. A client may call any of these
/// nodes, unless its row names one.
pub(super) fn model(bounds: &PbftBounds) -> Model {
    with_clients(bounds, basic_replica, NodeId(bounds.nodes as u64))
        .fires_only_in_fair_suffix("retransmissions", |timer| *timer == Timer::Resend)
        .never(kind!(deliver Message::Status))
}

/// A model with the settings of a deployment. No input is withheld, except the suspicion of the
/// last primary. The client calls the second primary, so that the other two backups remain
/// interchangeable.
pub(super) fn deployed(bounds: &PbftBounds) -> Model {
    with_clients(bounds, deployed_replica, NodeId(1)).sometimes("the call returns", |now| {
        !now.ghost.0.is_empty() && nobody_waits(now.clients)
    })
}

/// Requires that a view change keeps a request which was executed before it.
pub(super) fn replacing_the_primary(model: Model) -> Model {
    let name = "a request is executed in the first view, and committed again in the next";
    model.sometimes(of_nodes(name), |nodes| {
        let disks = || nodes.durable_states().map(|(_, disk)| disk);
        // A replica that still waits for the second view can have executed only in the first.
        disks()
            .any(|disk| disk.status == ViewStatus::Changing && disk.service.executed > Sequence(0))
            && disks().any(|disk| {
                let mut slots = disk.slots.values();
                (disk.view, disk.status) == (View(1), ViewStatus::Active)
                    && slots.any(|slot| slot.stage == Stage::Committed)
            })
    })
}

/// The clients call the nodes from `first_contact` on.
///
/// Optimistic reads get no sequence numbers. So such a read cannot fall back to being ordered like
/// a write, except in the fault-free runs that check liveness.
fn with_clients(
    bounds: &PbftBounds,
    settings: fn(usize, u64) -> Replica,
    first_contact: NodeId,
) -> Model {
    let reads = bounds.configured(settings(bounds.nodes, 1)).reads;
    let is_ordered = |operation: &Operation| reads == Reads::Ordered || !operation.is_read();
    // Allow one sequence number for each request, even if the correct protocol needs fewer, because
    // seeded bugs may use the others.
    let count = bounds.requests().filter(|one| is_ordered(one)).count() as u64;
    let first = bounds.variant(settings(bounds.nodes, count));
    let replica = first.machine();
    let contact = |client: usize| NodeId(first_contact.0 + client as u64);
    let contacts: NodeSet = (0..bounds.scripts.len()).map(contact).collect();
    let mut all = bounds.clone();
    all.nodes = bounds.all().union(contacts).len();
    all.limits.last_sequence = count;
    let limits = &all.limits;

    let mut adversary = limits.adversary(replica, Vec::new());
    let mut model = cluster::model(&all, &first, Scope::Whole, |client, script| {
        let calls = calls(limits.request_ids, client as u64, script);
        for call in &calls {
            let is_ordered = is_ordered(&call.operation);
            reveal(&mut adversary, contact(client), call, is_ordered);
        }
        calls
    });
    model = with_byzantine_replicas(model, limits, adversary)
        .state_view(state_view::draw_with_request_ids)
        .contacts(contacts);
    if limits.last_view == 0 {
        model = model.never(kind!(fire Timer::Suspect));
    }
    model = limits.serving(model, &first, Scope::Whole, contacts);
    model = executing(model, final_view(limits, replica))
        .always(observed(LINEARIZABLE_STORE), |seen| {
            seen.ghost.0.is_linearizable()
        })
        .refines(refinement::<Symbolic>().and(reads::refinement()));
    if !bounds.requests().all(is_ordered) {
        model = model.sometimes(observed("a read returns that was not ordered"), |seen| {
            seen.ghost.0.has_read()
        });
    }
    let obsolete = cluster::obsolete(&all, replica, Scope::Whole);
    let symmetric = limits.symmetric(replica).difference(contacts);
    cluster::reduced(model, obsolete, symmetric)
}

/// Numbers the requests of a client.
fn calls(ids: RequestIds, client: u64, script: &[Operation]) -> Vec<Call> {
    let call = |(count, operation): (u64, &Operation)| {
        let (serial, call_id) = match ids {
            RequestIds::Distinct => (count, client * 8 + count),
            RequestIds::Shared => (1, client * 8 + count),
            RequestIds::Retried => (1, client * 8 + 1 + (count - 1) * RETRY),
        };
        Call {
            call_id,
            request_id: RequestId::new(client, serial),
            operation: operation.clone(),
        }
    };
    (1..).zip(script).map(call).collect()
}

/// Tells the adversary of the request that the node `by` signs for a call.
fn reveal(adversary: &mut Adversary, by: NodeId, call: &Call, is_ordered: bool) {
    let request = Request {
        request_id: call.request_id,
        operation: call.operation.clone(),
    };
    if !is_ordered {
        return adversary.reads.push((by, request));
    }
    adversary.batches.push(Batch(vec![Signed {
        by,
        value: request.clone(),
        signature: Signature::default(),
    }]));
    adversary.ordered.push((by, request));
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

fn with_byzantine_replicas(model: Model, limits: &Limits, mut adversary: Adversary) -> Model {
    let byzantine = limits.byzantine_replicas;
    match limits.behaviour {
        _ if byzantine.is_empty() => return model,
        Behaviour::Silent => {
            return model
                .byzantine(byzantine, Silent)
                .never(TransitionKind::FORGE);
        }
        Behaviour::Replies => adversary.batches.clear(),
        Behaviour::Votes | Behaviour::All | Behaviour::Forgeries => {}
    }
    model.byzantine(byzantine, adversary)
}

/// The view in which the cluster must stabilize once faults end: the first one, from the model's
/// last view on, whose primary is correct.
fn final_view(limits: &Limits, replica: &Replica) -> View {
    let byzantine = limits.byzantine_replicas;
    let mut views = (limits.last_view..).map(View);
    let is_correct = |view: &View| !byzantine.contains(replica.sizes.primary(*view));
    views.find(is_correct).expect("a correct replica")
}

/// Adds [`EXECUTED`]. The primary of the final view is correct, so a further view change must not
/// be needed. Allowing one would hide a bug.
fn executing(model: Model, final_view: View) -> Model {
    let is_in_time = move |state: &Snapshot<'_, Variant<Replica>, Clients>| {
        let mut disks = state.durable_states();
        disks.all(|(_, durable)| durable.view <= final_view)
    };
    model.recovers_with(
        EXECUTED,
        TIMER_FIRINGS_MAX,
        move |state| nobody_waits(state.clients) && is_in_time(state),
        // A random run has no bound on the views, so it may be past that view already. The property
        // then does not apply.
        |suffix| suffix.without_history().when(is_in_time),
    )
}

pub(super) fn on_fair_runs(model: Model) -> Model {
    model.eventually(of_clients(EXECUTED_ON_FAIR_RUNS), nobody_waits)
}

/// Adds [`OUTVOTED`] to a model in which only [`ISOLATED`] times out. The others cannot tell that
/// replica from a Byzantine one that demands one view change after another.
pub(super) fn outvoting(model: Model) -> Model {
    model
        .always(OUTVOTED, |now| {
            now.durable_states().try_for_each(|(node, durable)| {
                require!(
                    durable.view == View(0) || node == ISOLATED,
                    "{node} has gone on to {:?}, although only {ISOLATED} suspects the primary.",
                    durable.view
                )
            })
        })
        .only_within_bounds(OUTVOTED)
}

/// Requires the typical effect of the timeouts of [`ISOLATED`].
pub(super) fn leaving_alone(model: Model) -> Model {
    let name = "a replica leaves the view as if cut off, and the others serve without it";
    model.sometimes(name, |now| {
        let mut replicas = now.durable_states().take(4);
        nobody_waits(now.clients)
            && replicas.all(|(node, durable)| {
                (durable.view > View(0)) == (node == ISOLATED)
                    && (durable.service.executed == Sequence(0)) == (node == ISOLATED)
            })
    })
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
