//! PBFT in a [simulation](quorate_simulation), with Byzantine replicas and a faulty client.

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_protocols::consensus::pbft::{
    self, Assignment, Batch, Call, Checkpoint, Commit, Digest, Event, Keys as _, Message, Node,
    Part, Pbft, PrePrepare, Prepare, Reading, Reads, Request, Sequence, Signed, Sizes, Timeouts,
    View, Watermarks, WhenIdle,
};
use quorate_protocols::values::kv::{CLIENTS_MAX, Operation, Reply, RequestId};
use quorate_simulation::{
    Adversary, Attempt, Bug, Collection, Guarantees, Member, Retries, Rng, Simulation,
    SystemUnderTest, Tolerance, encoded_bytes, ms,
};

use super::{Symbolic, empty_view_change, reads, refinement, signed};
use crate::common::prelude::*;
use crate::common::workload::{self, KeyValues};

type Replica = Pbft<Symbolic>;

/// A faulty client, whose key the Byzantine replicas have.
const OUTSIDER: NodeId = NodeId(63);

/// PBFT, as a system under test. Its last node is only a client.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedPbft;

impl SystemUnderTest for SimulatedPbft {
    type Machine = Replica;
    type Workload = KeyValues;
    type Observer = ();

    const NAME: &'static str = "pbft";
    const RARE_EVENTS: &'static [&'static str] = &[
        "event Entered",
        "event Stabilised",
        "event Transferred",
        "message Parts",
    ];

    fn workload(&self, rng: &mut Rng, _: &Replica) -> KeyValues {
        KeyValues::any_mix(rng)
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Replica> {
        let count = members.unwrap_or_else(|| rng.any_of(&[4, 4, 4, 4, 4, 4, 4, 4, 5, 7]));
        let sizes = Sizes::of(count.max(4));
        let interval = rng.any_of(&[1, 2, 3]);
        let window = 2 * interval;
        let mut replica = Pbft {
            batch_requests_max: 3,
            batch_bytes_max: 250,
            flight_bytes_max: 300,
            orders_max: rng.any_of(&[1, 2, 4]),
            short_bytes_max: rng.any_of(&[90, 1_000]),
            transfer_bytes: rng.any_of(&[150, 400, 1_000]),
            reads: rng.any_of(&[Reads::Optimistic, Reads::Optimistic, Reads::Ordered]),
            // The status of an idle replica could hide a failure of the faster retransmission.
            when_idle: rng.any_of(&[WhenIdle::SendsStatus, WhenIdle::Silent]),
            clients_max: rng.any_of(&[3, CLIENTS_MAX]),
            pending_max: rng.any_of(&[3, 100]),
            waiting_max: rng.any_of(&[2, 100]),
            timeouts: Timeouts {
                suspect_ms: 200,
                resend_ms: 50,
                resend_long_ms: 100,
                fetch_ms: 100,
                retry_ms: 100,
                idle_ms: 200,
            },
            ..Pbft::new(
                NodeId(0),
                sizes,
                Watermarks { interval, window },
                Symbolic::Checked,
            )
        };
        // A page has room for one, two or about five entries.
        replica.page_bytes_max = replica.transfer_bytes * 2 / 5;
        replica.wanted_max = rng.any_of(&[2, replica.wanted_max]);
        replica.rounds_max = rng.any_of(&[1, 2, replica.rounds_max]);
        replica.forwarded_max = rng.any_of(&[1, 2, replica.forwarded_max]);
        // A silent replica may never learn of the batches that an answer has left out.
        if replica.when_idle == WhenIdle::SendsStatus {
            replica.resent_slots_max = rng.any_of(&[1, 2, replica.resent_slots_max]);
        }
        let node = |me| Pbft {
            me,
            keys: Symbolic::Of(me),
            ..replica.clone()
        };
        NodeSet::first(sizes.replicas.len() + 1)
            .iter()
            .map(node)
            .collect()
    }

    fn guarantees(&self, replica: &Replica) -> Guarantees {
        let timeouts = &replica.timeouts;
        Guarantees {
            // The timeout doubles with each view that fails, during the faults too.
            recovery: 64 * 2 * ms(timeouts.suspect_ms.into()),
            latency: ms(timeouts.resend_ms.into()),
            deadline: None,
            // Each status is answered with a vote for the last checkpoint.
            idle_interval: (replica.when_idle == WhenIdle::SendsStatus)
                .then_some(ms(timeouts.idle_ms.into()) / 3),
            retries: Retries::AtSameNode,
            repair: None,
            // With the server's default limit, the records of clients would still be filling up.
            collection: (replica.clients_max < CLIENTS_MAX).then_some(Collection {
                within: 4 * ms(timeouts.resend_ms.into()),
                frees_deleted_keys: true,
                survives_a_broken_link: false,
            }),
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Replica>>> {
        Some(Arc::new(refinement::<Symbolic>().and(reads::refinement())))
    }

    fn position(&self, member: &Member<Replica>, _: &Operation) -> u64 {
        member.state.durable.service.executed.0
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        Call {
            call_id: attempt.call_id,
            request_id: workload::request_id(&attempt),
            operation: attempt.operation,
        }
    }

    fn reply(reply: Reply, _: &Event) -> Option<Reply> {
        workload::reply(reply)
    }

    /// The node that is only a client knows no position for its request ids. They expire once
    /// others have displaced any record, so it need not be served.
    fn serving(&self, cluster: &Simulation<Replica>) -> NodeSet {
        let any = cluster.members.values().next();
        any.map_or(NodeSet::EMPTY, |member| member.machine.sizes.replicas)
    }

    /// As many replicas as may fail have already crashed.
    fn tolerance(&self, _: &Simulation<Replica>) -> Tolerance {
        Tolerance::Nothing
    }

    fn unfinished(&self, cluster: &Simulation<Replica>) -> Option<String> {
        let replicas = self.serving(cluster).intersection(cluster.live());
        let state = |node| &cluster.members[&node].state;
        let first = &state(replicas.iter().next()?).durable;
        replicas.iter().find_map(|node| {
            let State { durable, volatile } = state(node);
            let is_at_rest = (durable.view, &durable.service) == (first.view, &first.service)
                && volatile.pending.is_empty()
                && volatile.reads.is_empty()
                && volatile.votes.is_empty()
                && volatile.fetching.is_none();
            let executed = durable.service.executed;
            (!is_at_rest).then(|| format!("{node} has executed {executed:?}, and has {volatile:?}"))
        })
    }

    fn fits(replica: &Replica, message: &Message) -> bool {
        if let Message::PrePrepare { batch, .. } = message {
            batch.0.len() <= replica.batch_requests_max as usize
                && (batch.0.len() == 1 || batch.bytes() <= replica.batch_bytes_max)
        } else if let Message::State { root, parts, .. } = message {
            node_fits(replica, &root.node) && parts_fit(replica, parts)
        } else if let Message::Parts { parts, .. } = message {
            parts_fit(replica, parts)
        } else {
            true
        }
    }

    /// The limits are those of the book's table of what a replica stores.
    fn violated_property(
        replica: &Replica,
        before: &pbft::Durable,
        State { durable, volatile }: &State<Replica>,
    ) -> Option<&'static str> {
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let window = size(replica.watermarks.window);
        let checkpoints = window / size(replica.watermarks.interval) + 1;
        let sizes = replica.sizes;
        let mut stable = durable.stable.iter();
        let mut certificates = durable.certificates.values();
        let invariants = [
            (
                "a replica never goes back",
                durable.view >= before.view
                    && durable.low() >= before.low()
                    && durable.service.executed >= before.service.executed,
            ),
            // Others would refuse the view changes of a replica whose proofs have another size.
            (
                "a proof has exactly a quorum",
                stable.all(|stable| stable.proof.0.len() == sizes.checkpoints)
                    && certificates
                        .all(|certificate| certificate.prepares.0.len() == sizes.prepares),
            ),
            (
                "the disk is bounded",
                durable.batches.len() <= window.saturating_mul(size(durable.view.next().0))
                    && durable.snapshots.len() <= checkpoints
                    && durable.service.sessions.len() <= size(replica.clients_max.into()),
            ),
            ("few trees are kept", volatile.trees.len() <= checkpoints),
            (
                "the stable snapshot has the digest that a quorum signed",
                durable
                    .stable
                    .iter()
                    .zip(durable.snapshots.get(&durable.low()))
                    .all(|(stable, snapshot)| stable.checkpoint == snapshot.checkpoint()),
            ),
            (
                "few requests wait",
                volatile.pending.len().max(volatile.arrivals.len()) <= replica.pending_max
                    && volatile.reads.len() <= replica.pending_max,
            ),
            (
                "few votes are kept",
                volatile.votes.len() <= window
                    && volatile.checkpoints.len() < checkpoints + sizes.replicas.len()
                    && volatile.view_changes.len().max(volatile.loans.len())
                        <= sizes.replicas.len(),
            ),
        ];
        let broken = invariants.into_iter().find(|(_, holds)| !holds);
        broken.map(|(name, _)| name)
    }

    fn adversary(&self, replica: &Replica) -> Option<Adversary<Replica>> {
        Some(Adversary {
            candidates: replica.sizes.replicas,
            count: replica.sizes.honest - 1,
            lie,
            invent,
        })
    }

    fn bugs(&self) -> Vec<Bug<Replica>> {
        let name = "read-waits-for-slots";
        let about = "a read waits for the slots that are filled, and not for the certificates";
        let bug = quorate_checker::check::Bug::new(name, about).on_message(read_by_slots);
        vec![Bug::new(name, about, bug)]
    }
}

fn node_fits(replica: &Replica, node: &Node) -> bool {
    match node {
        Node::Page(entries) => {
            entries.len() == 1 || encoded_bytes(entries) <= replica.page_bytes_max
        }
        Node::Digests(_) => true,
    }
}

/// True if no page is too large, and the message was not yet full before its last part.
fn parts_fit(replica: &Replica, parts: &[Part]) -> bool {
    let bytes: usize = parts.iter().rev().skip(1).map(encoded_bytes).sum();
    bytes < replica.transfer_bytes && parts.iter().all(|part| node_fits(replica, &part.node))
}

/// The correct machine handles a read, but sees no certificate without a slot. There are such
/// certificates only during a view change, which empties the slots.
fn read_by_slots(node: &mut Before<'_, Replica>, from: NodeId, message: &mut Message) -> Handling {
    if !matches!(message, Message::Read(_)) {
        return Handling::Pass;
    }
    let durable = &mut node.state.durable;
    let certificates = durable.certificates.clone();
    let slots = &durable.slots;
    durable
        .certificates
        .retain(|sequence, _| slots.contains_key(sequence));
    node.machine
        .on_message(node.state, from, message.clone(), node.out);
    node.state.durable.certificates = certificates;
    Handling::Ignore
}

/// A write of a key that no correct client uses.
fn forged_write() -> Operation {
    let key = "forged".into();
    Operation::Increment { key, by: 1 }
}

/// A request of the faulty client.
fn request(client: u64, serial: u64, since: u64) -> Signed<Request> {
    let request = Request {
        request_id: RequestId {
            client,
            serial,
            since,
        },
        operation: forged_write(),
    };
    signed(OUTSIDER, request)
}

/// A request with any id, or a claim to be far ahead.
fn invent(rng: &mut Rng, me: NodeId) -> Message {
    match rng.below(3) {
        0 => Message::Request(request(
            rng.below(3),
            rng.below(4),
            rng.any_of(&[0, 5, u64::MAX]),
        )),
        1 => Message::ViewChange(empty_view_change(me, View(rng.below(9)))),
        _ => {
            let sequence = Sequence(6 * rng.below(9));
            let digest = Digest([7; 32]);
            Message::Checkpoint(signed(me, Checkpoint { sequence, digest }))
        }
    }
}

/// Another message that the Byzantine sender of `message` can sign. Its lies fit together: it votes
/// for the batch that it has made up as a primary.
fn lie(me: NodeId, mut message: Message) -> Message {
    let made_up = |assignment: Assignment| Batch(vec![request(0, assignment.sequence.0, 0)]);
    let other = |assignment: Assignment| Assignment {
        digest: Symbolic::Checked.digest(&made_up(assignment)),
        ..assignment
    };
    let wrong = |answer: &pbft::Answer| pbft::Answer {
        view: answer.view.next(),
        reply: Reply::Value(None),
        ..answer.clone()
    };
    match &mut message {
        Message::PrePrepare { order, batch } => {
            *batch = made_up(order.value.0);
            *order = signed(me, PrePrepare(other(order.value.0)));
        }
        Message::Prepare(vote) => *vote = signed(me, Prepare(other(vote.value.0))),
        Message::Commit(vote) => *vote = signed(me, Commit(other(vote.value.0))),
        Message::Answer(answer) => *answer = signed(me, wrong(&answer.value)),
        Message::Reading(reading) => *reading = signed(me, Reading(wrong(&reading.value.0))),
        Message::Checkpoint(vote) => {
            let digest = Digest([7; 32]);
            let sequence = vote.value.sequence;
            *vote = signed(me, Checkpoint { sequence, digest });
        }
        Message::ViewChange(change) => *change = empty_view_change(me, change.value.view),
        Message::NewView(start) => {
            start.value.pre_prepares.pop();
            *start = signed(me, start.value.clone());
        }
        Message::Status { executed, .. } => *executed = Sequence(0),
        Message::Fetch { wanted, .. } => drop(wanted.pop()),
        Message::State { root, parts, .. } if parts.is_empty() => root.forgotten += 1,
        Message::State { parts, .. } | Message::Parts { parts, .. } => {
            if let Some(last) = parts.last_mut() {
                last.node = Node::Page(Vec::new());
            }
        }
        Message::Request(request) | Message::Read(request) => {
            request.value.operation = forged_write();
        }
    }
    message
}
