//! The model of the causal store, [`quorate_protocols::storage::causal`].
//!
//! There are two kinds of models. In the first, clients only put, and the broadcast among the nodes
//! is checked. In the second, clients carry their tokens from node to node, and the guarantees of
//! their sessions are checked.
//!
//! A put creates an *update*, whose *stamp* is a vector clock. A node holds an update back until it
//! has delivered the update's causes, and keeps it in a log until all members have it. A client's
//! *token* is the vector clock of the updates that the client has seen.

use quorate_checker::model::Draw;
use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::causal::{Call, Causal, Timer};
use quorate_protocols::values::clock::Vector;

mod abstraction;
mod bugs;
pub mod consistency;
mod deployed;
mod history;
mod member;
mod obsolete;
mod properties;
mod script;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::SPECIFICATION;
pub use simulation::SimulatedCausal;

use abstraction::refinement;
use bugs::Bug;
use history::History;
pub use member::Member;
use obsolete::{obsolete_at_receiver, obsolete_at_sender};
use properties::{
    with_answers, with_broadcast_properties, with_conflicts, with_crashed_origin, with_premise,
    with_series, with_session_properties, with_survivors,
};

use crate::common::prelude::*;
use script::Op::{Get, Put};
use script::{Op, Script};

pub const NO_DUPLICATION: Property = Property {
    name: "no duplication",
    meaning: "No node delivers an update twice.",
};
pub const NO_CREATION: Property = Property {
    name: "no creation",
    meaning: "Every delivered update was sent, and no two updates have the same dot (origin and \
        counter).",
};
pub const CAUSAL_DELIVERY: Property = Property {
    name: "causal delivery",
    meaning: "No node delivers an update before its causes.",
};
pub const BOUNDED: Property = Property {
    name: "bounded hold-back queue",
    meaning: "The hold-back queue is bounded, and holds no update that was already delivered.",
};
pub const NO_NEEDLESS_DELAY: Property = Property {
    name: "no needless delay",
    meaning: "No node holds back an update whose causes it has delivered.",
};
pub const FORGOTTEN: Property = Property {
    name: "only stable updates are truncated",
    meaning: "A log forgets only updates that all members have delivered.",
};
pub const DELIVERY: Property = Property {
    name: "everything is delivered everywhere",
    meaning: "Once faults end, all nodes deliver all updates, and then all logs are empty.",
};
pub const SURVIVORS: Property = Property {
    name: "survivors deliver the same updates",
    meaning: "Once faults end, the nodes that are up deliver the same updates, even if another \
        stays down.",
};
pub const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, no call waits.",
};
pub const READ_YOUR_WRITES: Property = Property {
    name: "read your writes",
    meaning: "A get sees all earlier puts of its session.",
};
pub const MONOTONIC_READS: Property = Property {
    name: "monotonic reads",
    meaning: "A get sees all puts that earlier gets of its session saw.",
};
pub const MONOTONIC_WRITES: Property = Property {
    name: "monotonic writes",
    meaning: "A node delivers a put after the earlier puts of its session.",
};
pub const WRITES_FOLLOW_READS: Property = Property {
    name: "writes follow reads",
    meaning: "A node delivers a put after the puts that its session had read.",
};
pub const CONVERGENT: Property = Property {
    name: "causal convergence",
    meaning: "The histories of clients are causally consistent, with one order of concurrent \
        puts.",
};
const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, members that a path still connects deliver the same \
        updates, and a new one.",
};
const FREED: Property = Property {
    name: "logs are freed",
    meaning: "While a partition lasts, all logs still become empty.",
    // This requires that a path of working links joins any two members.
};

const LYING_DISK: &str = "a disk loses acknowledged writes";

type Model = ClusterModel<Member, History>;

#[derive(Clone, Copy)]
struct Cluster {
    nodes: usize,
    /// The limit of the hold-back queues.
    held_max: usize,
    has_tokens: bool,
}

const TWO: Cluster = Cluster {
    nodes: 2,
    held_max: 4,
    has_tokens: false,
};
const THREE: Cluster = Cluster { nodes: 3, ..TWO };
/// Clusters whose clients carry tokens.
const TWO_TOKENS: Cluster = Cluster {
    has_tokens: true,
    ..TWO
};
const THREE_TOKENS: Cluster = Cluster {
    has_tokens: true,
    ..THREE
};

impl Cluster {
    fn all(self) -> NodeSet {
        NodeSet::first(self.nodes)
    }
}

/// The requests of each client. Tokens are added when the requests are made.
fn scripts(clients: &[Script]) -> Vec<Vec<Call>> {
    let mut call_ids = 0..;
    let mut call = |op: &Op| {
        let token = Vector::new();
        let call_id = call_ids.next().unwrap_or_default();
        match *op {
            Get(key) => Call::Get {
                call_id,
                token,
                key: key.to_owned(),
            },
            Put(key, value) => Call::Put {
                call_id,
                token,
                key: key.to_owned(),
                value: value.to_owned(),
            },
        }
    };
    let script = |ops: &Script| ops.iter().map(&mut call).collect();
    clients.iter().map(script).collect()
}

/// A random client request without a token, on one of up to two keys.
fn any_call(draw: &mut Draw) -> Call {
    let call_id = draw.id;
    let token = Vector::new();
    let keys = &["x", "y"][..=draw.shape.any_index(2)];
    let key = draw.rng.any_of(keys).to_owned();
    if draw.rng.one_in(3) {
        return Call::Get {
            call_id,
            token,
            key,
        };
    }
    Call::Put {
        call_id,
        token,
        key,
        value: call_id.to_string(),
    }
}

/// A model with two properties: refinement, and [`SURVIVORS`].
fn model(name: &str, cluster: Cluster, clients: &[Script], make: Make<'_, Causal>) -> Model {
    let scripts = scripts(clients);
    let sessions: Vec<Vec<u64>> = scripts
        .iter()
        .filter(|_| cluster.has_tokens)
        .map(|script| script.iter().map(Call::call_id).collect())
        .collect();
    let members = cluster.all();
    let member = |me| Member {
        store: make(Causal {
            held_max: cluster.held_max,
            has_inquiries: false,
            ..Causal::new(me, members)
        }),
        sessions: sessions.clone(),
    };
    let machines = members.iter().map(member).collect();
    let model = ClusterModel::new(name, machines, History::default()).state_view(state_view::draw);
    with_survivors(scripts.into_iter().fold(model, Model::client)).refines(refinement::<Member>())
}

fn broadcasts(name: &str, cluster: Cluster, clients: &[Script], make: Make<'_, Causal>) -> Model {
    with_broadcast_properties(model(name, cluster, clients, make), cluster.held_max)
        .random_calls(any_call)
}

fn sessions(name: &str, cluster: Cluster, clients: &[Script], make: Make<'_, Causal>) -> Model {
    with_session_properties(model(name, cluster, clients, make))
}

fn correct(name: &str, cluster: Cluster, clients: &[Script]) -> Model {
    broadcasts(name, cluster, clients, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// A model of the correct machine with the session properties. Obsolete messages are dropped.
fn correct_sessions(name: &str, cluster: Cluster, clients: &[Script]) -> Model {
    sessions(name, cluster, clients, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// The causal store, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let models = [broadcast_models(), session_models(), deployed::models()];
    let bugs = [
        broadcast_bugs(),
        session_bugs(),
        weakened(),
        deployed::bugs(),
    ];
    Suite {
        models: models.into_iter().flatten().collect(),
        bugs: bugs.into_iter().flatten().collect(),
        soundness_checks: soundness_checks(),
        ..Suite::named(
            "causal",
            "the causal store: no node applies a write before its causes, or blocks another",
        )
    }
    .narrated(include_str!("narrations.md"))
}

/// The step that resends updates. With two nodes it changes nothing: each node resends only its own
/// updates, and those messages are already in the network.
const RESENT: TransitionKind = kind!(fire Timer::Push);

fn broadcast_models() -> Vec<Check> {
    let mut all = plain_broadcasts();
    all.extend(broadcasts_with_faults_or_limits());
    all
}

fn plain_broadcasts() -> Vec<Check> {
    vec![
        Check::holds(|| {
            with_conflicts(correct(
                "two-nodes",
                TWO,
                &[&[Put("x", "A"), Put("x", "B")], &[Put("x", "C")]],
            ))
            .describe("two nodes, one partition; one client puts twice to a key, another once")
            .partitions(Partition::all(2), 1)
            // `never`: this kind of step is expected never to change the state.
            .never(RESENT)
        }),
        Check::holds(|| {
            let mut model = correct("dependent-puts", THREE, &[]);
            let puts = scripts(&[&[Put("x", "A")], &[Put("y", "B")]]);
            for (node, calls) in THREE.all().iter().zip(puts) {
                model = model.client_at(node, calls);
            }
            with_answers(model)
                .describe("three nodes; n0 and n1 each get a put, which may depend on the other")
        }),
        Check::holds_by_subsumption(|| {
            with_answers(correct(
                "answers",
                THREE,
                &[&[Put("x", "A")], &[Put("y", "B")], &[Put("z", "C")]],
            ))
            .describe("three nodes; three clients put, each to a key of its own")
            .symmetric(THREE.all())
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            let model = correct(
                "series-and-answers",
                THREE,
                &[&[Put("x", "A"), Put("y", "B")], &[Put("z", "C")]],
            );
            with_series(with_answers(model))
                .describe("three nodes; one client puts twice, another once")
                .symmetric(THREE.all())
        })
        .deep(),
    ]
}

fn broadcasts_with_faults_or_limits() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let model = with_answers(correct(
                "crash",
                THREE,
                &[&[Put("x", "A")], &[Put("y", "B")]],
            ))
            .describe("three nodes, one crash of any; two clients put")
            .crashes(THREE.all(), 1)
            .symmetric(THREE.all());
            with_crashed_origin(model)
        }),
        Check::holds(|| {
            let cluster = Cluster { held_max: 1, ..TWO };
            with_series(correct(
                "one-held",
                cluster,
                &[&[Put("x", "A"), Put("x", "B"), Put("x", "C")]],
            ))
            .describe("two nodes that hold back at most one update; one client puts three times")
            .never(RESENT)
        }),
    ]
}

fn session_models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let model = correct_sessions(
                "put-and-get",
                THREE_TOKENS,
                &[&[Put("x", "A"), Get("x")], &[Put("x", "B")]],
            );
            with_premise(model, READ_YOUR_WRITES)
                .describe("three nodes; a client puts and gets, another puts to the same key")
        }),
        Check::holds(|| {
            let model = correct_sessions(
                "get-and-get",
                THREE_TOKENS,
                &[&[Put("x", "A")], &[Get("x"), Get("x")]],
            );
            with_premise(model, MONOTONIC_READS)
                .describe("three nodes; a client puts, another gets twice")
                .symmetric(THREE.all())
        }),
        Check::holds(|| {
            let model = correct_sessions(
                "get-and-put",
                THREE_TOKENS,
                &[&[Put("x", "A")], &[Get("x"), Put("y", "B")]],
            );
            with_premise(model, WRITES_FOLLOW_READS)
                .describe("three nodes; a client puts, another gets the value and puts")
                .symmetric(THREE.all())
        }),
    ]
}

/// A model with a seeded bug. It keeps obsolete messages, since the reduction is justified only for
/// the correct machine.
fn buggy(bug: Bug, cluster: Cluster, clients: &[Script]) -> Model {
    broadcasts(&name_of(bug), cluster, clients, &with(bug))
}

fn broadcast_bugs() -> Vec<Check> {
    vec![
        Check::violates(NO_NEEDLESS_DELAY, || {
            buggy(Bug::MergedFirst, TWO, &[&[Put("x", "A")]]).describe(
                "the stamp of an update is merged before the check whether it is the next",
            )
        }),
        Check::violates(NO_NEEDLESS_DELAY, || {
            buggy(
                Bug::ReceiptTicks,
                TWO,
                &[&[Put("x", "A")], &[Put("x", "B")]],
            )
            .describe("a receipt counts in the clock that numbers the node's own updates")
        }),
        Check::violates(NO_DUPLICATION, || {
            buggy(
                Bug::BatchByOneClock,
                TWO,
                &[&[Put("x", "A"), Put("x", "B")]],
            )
            .describe("all held updates are checked against one clock and then delivered together")
        }),
        Check::violates(BOUNDED, || {
            buggy(Bug::DuplicatesHeld, TWO, &[&[Put("x", "A")]])
                .describe("an update that was delivered and arrives again is held back forever")
        }),
        Check::violates(REFINES, || {
            let clients: &[Script] = &[&[Put("x", "A")], &[Put("y", "B")]];
            buggy(Bug::LaterMembersDropped, THREE, clients)
                .describe("stamps leave out the counts of n2, which joined later")
        }),
        Check::violates(REFINES, || {
            buggy(Bug::ArrivalWins, TWO, &[&[Put("x", "A")], &[Put("x", "B")]])
                .describe("the last update of a key to arrive wins")
        }),
        Check::violates(DELIVERY, || {
            buggy(Bug::SentOnce, TWO, &[&[Put("x", "A")]]).describe("updates are sent once")
        }),
        Check::violates(CAUSAL_DELIVERY, || {
            buggy(
                Bug::StampNotSent,
                THREE,
                &[&[Put("x", "A")], &[Put("y", "B")]],
            )
            .describe("a receiver reads only the number of an update, and not its causes")
        }),
        Check::violates(CAUSAL_DELIVERY, || {
            buggy(
                Bug::DeliversPastGaps,
                TWO,
                &[&[Put("x", "A"), Put("x", "B")]],
            )
            .describe("any later update of a node is delivered, not only the next")
        }),
        Check::violates(NO_DUPLICATION, || {
            buggy(Bug::SelfDelivery, TWO, &[&[Put("x", "A")]]).describe(
                "a node sends its updates to itself too, as first written by Raynal et al., 1991",
            )
        }),
        Check::violates(FORGOTTEN, || {
            buggy(Bug::TruncatesAtTwoAcks, THREE, &[&[Put("x", "A")]])
                .describe("a log forgets an update that two nodes have delivered")
        }),
        Check::violates(SURVIVORS, || {
            buggy(Bug::ResendsOnlyOwnUpdates, THREE, &[&[Put("x", "A")]])
                .describe("a node resends only its own updates, and never those of a crashed node")
        }),
    ]
}

fn session_bugs() -> Vec<Check> {
    let buggy =
        |bug: Bug, clients: &[Script]| sessions(&name_of(bug), TWO_TOKENS, clients, &with(bug));
    vec![
        Check::violates(CALLS_RETURN, move || {
            buggy(Bug::WaitForever, &[&[Put("x", "A"), Get("x")]])
                .named("waits-for-ever")
                .describe("a call waits without a timeout for an update that a disk has lost")
                .crashes(TWO.all(), 1)
                .disk(DiskModel::Lying)
                .outside_specification(LYING_DISK)
        }),
        Check::violates(CALLS_RETURN, move || {
            buggy(Bug::EqualIsConcurrent, &[&[Put("x", "A"), Get("x")]])
                .describe("a call waits at a node whose clock equals its token")
        }),
        Check::violates(CONVERGENT, move || {
            buggy(
                Bug::RankByOwnCount,
                &[&[Put("x", "A"), Put("x", "B"), Get("x")]],
            )
            .describe("of two versions the one with the larger count of its own node wins")
        }),
    ]
}

/// Models in which the correct machine fails, because one of its assumptions does not hold.
fn weakened() -> Vec<Check> {
    let no_token = |name: &str, clients: &[Script]| sessions(name, TWO, clients, &Variant::correct);
    vec![
        Check::violates(READ_YOUR_WRITES, move || {
            no_token("no-token-put-and-get", &[&[Put("x", "A"), Get("x")]])
                .describe("a client puts, and gets at another node without its token")
        }),
        Check::violates(MONOTONIC_READS, move || {
            no_token(
                "no-token-get-and-get",
                &[&[Put("x", "A")], &[Get("x"), Get("x")]],
            )
            .describe("a client gets, and gets at another node without its token")
        }),
        Check::violates(MONOTONIC_WRITES, move || {
            no_token("no-token-put-and-put", &[&[Put("x", "A"), Put("y", "B")]])
                .describe("a client puts, and puts at another node without its token")
        }),
        Check::violates(WRITES_FOLLOW_READS, move || {
            no_token(
                "no-token-get-and-put",
                &[&[Put("x", "A")], &[Get("x"), Put("y", "B")]],
            )
            .describe("a client gets, and puts at another node without its token")
        }),
        Check::violates(NO_CREATION, || {
            broadcasts(
                "lying-disk",
                TWO,
                &[&[Put("x", "A"), Put("x", "B")]],
                &Variant::correct,
            )
            .describe("a disk forgets an update that was sent, and its name is used again")
            .crashes(TWO.all(), 1)
            .disk(DiskModel::Lying)
            .outside_specification(LYING_DISK)
        }),
    ]
}

fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![
        SoundnessCheck::obsolete("obsolete put", || correct("", THREE, &[&[Put("x", "A")]])),
        SoundnessCheck::obsolete("obsolete series", || {
            correct(
                "",
                TWO,
                &[&[Put("x", "A"), Put("x", "B")], &[Put("x", "C")]],
            )
        }),
        SoundnessCheck::obsolete("obsolete with a crash", || {
            correct("", TWO, &[&[Put("x", "A")], &[Put("y", "B")]]).crashes(TWO.all(), 1)
        }),
        SoundnessCheck::obsolete("obsolete with a partition", || {
            correct("", TWO, &[&[Put("x", "A")], &[Put("y", "B")]]).partitions(Partition::all(2), 1)
        }),
        SoundnessCheck::obsolete("obsolete with tokens", || {
            correct_sessions(
                "",
                TWO_TOKENS,
                &[&[Put("x", "A")], &[Get("x"), Put("y", "B")]],
            )
        }),
        SoundnessCheck::obsolete("obsolete with a lying disk", || {
            let model = correct("", TWO, &[&[Put("x", "A")]]).crashes(TWO.all(), 1);
            model
                .disk(DiskModel::Lying)
                .outside_specification(LYING_DISK)
        })
        .refuted(),
        SoundnessCheck::symmetric("symmetric nodes", || {
            correct("", THREE, &[&[Put("x", "A")]]).symmetric(THREE.all())
        }),
        SoundnessCheck::symmetric("symmetric nodes with a crash", || {
            let model =
                correct("", TWO, &[&[Put("x", "A")], &[Put("y", "B")]]).crashes(TWO.all(), 1);
            model.symmetric(TWO.all())
        }),
        SoundnessCheck::symmetric("symmetric nodes with tokens", || {
            correct_sessions(
                "",
                TWO_TOKENS,
                &[&[Put("x", "A")], &[Get("x"), Put("y", "B")]],
            )
            .symmetric(TWO.all())
        }),
        // Node ids order concurrent puts to one key.
        SoundnessCheck::symmetric("symmetric writers of one key", || {
            correct("", TWO, &[&[Put("x", "A")], &[Put("x", "B")]]).symmetric(TWO.all())
        })
        .refuted(),
    ]
}
