//! Models in which all replicas are correct, and a client chooses every field of its requests.
//!
//! A Byzantine node of the checker has no state, so it could send each replica a different request,
//! and the model would grow exponentially in the number of replicas. Here the Byzantine node only
//! picks requests, and the [`ByzantineClient`] sends the picked ones to all replicas. The network
//! then delivers them to any subset of the replicas, in any order and any number of times.
//!
//! A request id has a field `since`: the last sequence number that the client claims to have seen
//! executed. An id is *from the future* if no replica has reached that number.

use quorate_checker::value::fingerprint;
use quorate_protocols::consensus::pbft::{
    Call, Message, OPERATION_BYTES_MAX, Request, Signed, Timer, View, Watermarks, client,
};

use super::prefix::{Fate, Past, index};
use super::properties::with_deployed_safety;
use super::{
    DeployedBounds, FUTURE, Model, N0, N3, call, get, increment, put, request, scaled, since,
};
use crate::common::prelude::*;
use crate::consensus::pbft::forgeries::{Forgeries, OUTSIDER};
use crate::consensus::pbft::properties::Nodes;
use crate::consensus::pbft::symbolic::forged;
use crate::consensus::pbft::{Replica, state_view};

const NOT_DEPOSED: Property = Property {
    name: "no client deposes a correct primary",
    meaning: "Whatever a client sends, correct replicas keep their view, and no request stays \
        pending.",
};

/// The Byzantine node that picks the requests of the client.
const ADVERSARY: NodeId = NodeId(5);

/// The last sequence number that was executed before a model begins.
const NOW: u64 = 3;

/// A client that sends the requests that the adversary picks. Any call makes the client send these
/// requests again.
#[derive(Debug)]
struct ByzantineClient {
    /// The number of different requests that the adversary may pick.
    requests_max: usize,
}

impl Mutation<Replica> for ByzantineClient {
    fn modify_input(
        &self,
        node: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        let picked = &mut state.volatile.pending;
        match input {
            Input::Message {
                message: Message::Request(request),
                ..
            } if picked.len() < self.requests_max => {
                picked.insert((node.me, fingerprint(&request)), request);
            }
            Input::Call(_) => {}
            Input::Message { .. } | Input::Timer(_) => return None,
        }
        for request in picked.values() {
            out.broadcast(node.sizes.replicas, &Message::Request(request.clone()));
            out.broadcast(node.sizes.replicas, &Message::Read(request.clone()));
        }
        None
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

/// Drops all messages that a replica sends during the search. The fault-free run that checks
/// liveness then has to retransmit them.
#[derive(Debug)]
struct MessagesLost;

impl Mutation<Replica> for MessagesLost {
    fn modify_output(
        &self,
        _: &Replica,
        _: &State<Replica>,
        _: &mut State<Replica>,
        mut outputs: Vec<Output<Replica>>,
    ) -> Vec<Output<Replica>> {
        outputs.retain(|output| !matches!(output, Output::Send { .. }));
        outputs
    }
}

/// True if the running replicas are still in the first view, and store no request.
fn is_undisturbed(nodes: &Nodes<'_>) -> bool {
    let mut replicas = nodes[..4].iter().filter_map(|node| node.up());
    replicas.all(|State { durable, volatile }| {
        durable.view == View(0) && volatile.pending.is_empty() && volatile.reads.is_empty()
    })
}

/// Four replicas that have room for two sessions and one pending request.
fn replicas() -> Vec<Replica> {
    let replica = |me| Replica {
        clients_max: 2,
        pending_max: 1,
        // No checkpoint is reached. It would discard the log, and so hide the bug in which a
        // primary refuses to order a request again because its log already has it.
        watermarks: Watermarks {
            interval: 8,
            window: 16,
        },
        ..scaled(me, 4)
    };
    NodeSet::first(4).iter().map(replica).collect()
}

/// The request of client 1 claimed a future sequence number. Its session has expired, but its batch
/// is still in the log. Client 3 has a session, with serial number 2.
fn after_three_clients(replicas: &[Replica]) -> Past {
    let calls = [
        since(FUTURE, call(1, 2, put("x", "1"))),
        since(1, call(2, 1, put("y", "2"))),
        since(2, call(3, 2, put("x", "1"))),
    ];
    let mut past = Past::new(replicas);
    for call in &calls {
        past.call(N0, call, |_, _| Fate::Arrives);
    }
    past
}

/// A model in which the client sends up to `requests_max` of these requests.
fn sending(bounds: &DeployedBounds, requests: Vec<Signed<Request>>, requests_max: usize) -> Model {
    let replicas = replicas();
    let past = after_three_clients(&replicas);
    let picks = format!(
        "a faulty client sends at most {requests_max} of {} listed requests",
        requests.len()
    );
    let whole = |me| match me {
        OUTSIDER => {
            Variant::correct(scaled(me, 4)).bounded(&picks, ByzantineClient { requests_max })
        }
        ADVERSARY => Variant::correct(scaled(me, 4)),
        _ => bounds.variant(replicas[index(me)].clone()),
    };
    let bounded = |me| match me {
        OUTSIDER | ADVERSARY => whole(me),
        _ => past
            .resumed(
                "the disks begin with 3 puts and 1 expired session",
                whole(me),
            )
            .bounded(
                "every message that is sent until faults end is lost",
                MessagesLost,
            ),
    };
    let to_client = |request| (OUTSIDER, Message::Request(request));
    let adversary = Forgeries {
        by: ADVERSARY,
        messages: requests.into_iter().map(to_client).collect(),
    };
    let model = past
        .model(bounds, bounded)
        .state_view(state_view::draw_with_request_ids)
        .byzantine(ADVERSARY.into(), adversary)
        .fair_suffix_machines(bounds.all().iter().map(whole).collect())
        .fires_only_in_fair_suffix("all timers", |_| true)
        .never(kind!(fire Timer::Suspect))
        .never(kind!(deliver Message::Read));
    with_deployed_safety(model, &replicas[0]).recovers_with(
        NOT_DEPOSED,
        Duration::from_secs(1),
        |now| is_undisturbed(&now.nodes().collect::<Vec<_>>()),
        |suffix| {
            suffix
                .without_messages()
                .without_history()
                .despite(1, N3.into())
                // The goal includes the view, so there is no further value to watch.
                .then_keeps(Duration::from_secs(5), |_| ())
                // The client sends its requests again, after their execution.
                .then_reaches(OUTSIDER.into(), call(0, 1, get("x")), is_undisturbed)
        },
    )
}

/// A request in which the client has chosen all fields except the signature.
///
/// `proxy` is the node that signs the request. A replica signs whatever request id a client's
/// session token contains, so the proxy may be a correct replica.
fn chosen(proxy: NodeId, serial: u64, call: &Call) -> Signed<Request> {
    let mut call = call.clone();
    call.request_id.serial = serial;
    request(proxy, &call)
}

/// A request for each combination of the field values that replicas treat differently.
fn all_requests() -> Vec<Signed<Request>> {
    // The three senders have a session that has expired, a session that exists, and no session.
    let senders = [(N0, 1), (N0, 3), (OUTSIDER, 3)];
    let operations = [
        // The operation of the earlier requests.
        put("x", "1"),
        // The first of these is too long to share a batch, and the second is too long for any
        // batch.
        get("longer"),
        put("x", &"v".repeat(OPERATION_BYTES_MAX)),
    ];
    let mut requests = Vec::new();
    for (proxy, client) in senders {
        for serial in [1, 2, u64::MAX] {
            for sequence in [0, NOW, NOW + 1, FUTURE, u64::MAX] {
                for operation in &operations {
                    let call = since(sequence, call(client, 0, operation.clone()));
                    let genuine = chosen(proxy, serial, &call);
                    requests.push(Signed {
                        signature: forged(),
                        ..genuine.clone()
                    });
                    requests.push(genuine);
                }
            }
        }
    }
    requests
}

fn any_request(bounds: &DeployedBounds) -> Model {
    sending(bounds, all_requests(), 1).sometimes(
        "one backup alone has a request from the future",
        |now| {
            let replicas = now.running().filter(|(node, _)| *node != OUTSIDER);
            let with_future = replicas.filter(|(_, state)| {
                let mut pending = state.volatile.pending.values();
                pending.any(|request| NOW < request.value.request_id.since)
            });
            with_future.map(|(node, _)| node).eq([N3])
        },
    )
}

fn conflicting_requests(bounds: &DeployedBounds) -> Model {
    let first = since(NOW, call(3, 3, increment("x")));
    let calls = [
        Call {
            operation: put("x", "2"),
            ..first.clone()
        },
        since(FUTURE, first.clone()),
        since(FUTURE, call(3, 4, increment("x"))),
        since(NOW, call(4, 3, increment("x"))),
        first,
    ];
    let requests = calls.iter().map(|call| request(N0, call)).collect();
    sending(bounds, requests, 2).sometimes(
        "two replicas have different requests with one id",
        |now| {
            let pending = || {
                let replicas = now.running().filter(|(node, _)| *node != OUTSIDER);
                replicas.flat_map(|(_, state)| state.volatile.pending.values())
            };
            pending().any(|one| {
                pending()
                    .any(|other| one != other && one.value.request_id == other.value.request_id)
            })
        },
    )
}

pub(super) fn add(suite: &mut Suite) {
    let about = "deployed settings; the replicas are correct, and order only in the fair suffix";
    let mut table = suite.table(any_request).about(about);
    table.holds("deployed-any-request", nodes(6)).about(
        "a client sends any replicas a request with any proxy, id, operation, size and signature",
    );
    table
        .bug(
            "future-id-stays-pending",
            "a request from the future that is sent again stays pending",
        )
        .changes("service::execute")
        // The execution has not marked the request as done, and the primary does not order it a
        // second time.
        .on_message(|node, _, message| {
            let State { durable, volatile } = node.state;
            let mut batches = durable.batches.values();
            if let Message::Request(request) = message
                && durable.service.executed.0 <= request.value.request_id.since
                && batches.any(|(_, batch)| batch.0.contains(request))
            {
                if volatile.pending.is_empty() {
                    volatile.pending.insert(client(request), request.clone());
                    let failed_views = volatile.failed_views;
                    node.out.set_timer(Timer::Suspect { failed_views });
                    node.out.set_timer(Timer::Resend);
                }
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(NOT_DEPOSED, nodes(6))
        .long();
    suite
        .table(conflicting_requests)
        .about(about)
        .holds("deployed-conflicting-requests", nodes(6))
        .about("a client sends any replicas two requests that conflict, or compete for their room");
}
