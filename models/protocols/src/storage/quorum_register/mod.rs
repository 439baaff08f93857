//! Models, properties and seeded bugs of [`quorate_protocols::storage::quorum_register`].
//!
//! A model is a small cluster, clients with fixed scripts, a budget of faults, and properties. The
//! checker searches all of its states. Read `model` first, which declares the properties, and then
//! `models` and `bugs`, which list the checks.
//!
//! The register is ABD (Attiya, Bar-Noy and Dolev). A *coordinator* runs a put or a get in two
//! phases: it queries a quorum for the newest version, and then stores a version at a quorum.
//! Versions are ordered by their *tags* (timestamps). A *call* is a client request.

use quorate_checker::model::Draw;
use quorate_checker::refinement::REFINES;
use quorate_checker::{obsolete_messages as reduction, symmetry};
use quorate_machine::Quorums;
use quorate_protocols::storage::quorum_register::{
    Call, Event, Message, Reads, Register, Tag, Timer, Version,
};

pub(crate) mod abstraction;
mod bugs;
mod deployed;
mod history;
mod obsolete;
mod script;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::{SPECIFICATION, refinement};
use bugs::Bug;
pub use history::History;
use obsolete::{obsolete_at_receiver, obsolete_at_receiver_except_stores, obsolete_at_sender};
pub use simulation::SimulatedRegister;

use crate::common::prelude::*;
use script::Op::{Get, Put};
use script::Script;

pub const LINEARIZABLE: Property = Property {
    name: "linearizable",
    meaning: "Each put and get takes effect at one moment between call and return.",
};
pub const REGULAR: Property = Property {
    name: "regular",
    meaning: "A get returns the value of the last finished put, or of a put that overlaps it.",
    // The last finished put is the last that finished before the get began.
};
pub const ONE_VALUE: Property = Property {
    name: "a tag names one value",
    meaning: "Versions with equal tags have equal values, on every disk and in every message.",
};
pub const RETURN_ONCE: Property = Property {
    name: "calls return at most once",
    meaning: "No call returns twice.",
};
pub const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call returns and a new put succeeds, even with only a \
        quorum left.",
};
pub const FAIR_RUNS: Property = Property {
    name: "calls return on every fair run",
    meaning: "The calls in progress return, in whatever order messages arrive and timers fire.",
};

/// A [`Variant`] is a machine that may have a seeded bug. [`History`] is the history variable
/// (`ghost`), which records requests and replies for the properties.
type Model = ClusterModel<Variant<Register>, History>;

/// The replicas, the quorum sizes and the consistency of gets.
#[derive(Clone, Copy)]
struct Cluster {
    replicas: usize,
    /// The number of coordinators that are not replicas, like `quorate client`. If there are any,
    /// clients call only these coordinators.
    coordinators: usize,
    read: usize,
    write: usize,
    reads: Reads,
}

const THREE: Cluster = Cluster {
    replicas: 3,
    coordinators: 0,
    read: 2,
    write: 2,
    reads: Reads::Atomic,
};

const TWO: Cluster = Cluster {
    replicas: 2,
    ..THREE
};

/// Five replicas and two separate coordinators. A tag names the coordinator that wrote it, so nodes
/// that coordinate are not interchangeable. Here no replica coordinates, so the search can treat
/// the replicas as symmetric.
const FIVE: Cluster = Cluster {
    replicas: 5,
    coordinators: 2,
    read: 3,
    write: 3,
    reads: Reads::Atomic,
};

impl Cluster {
    /// One machine for each node. `make` leaves a machine correct, or seeds a bug into it.
    fn machines(self, make: Make<'_, Register>) -> Vec<Variant<Register>> {
        let members = NodeSet::first(self.replicas);
        let quorums = Quorums::unchecked(members, self.read, self.write);
        let reads = self.reads;
        NodeSet::first(self.replicas + self.coordinators)
            .iter()
            .map(|me| {
                make(Register {
                    reads,
                    ..Register::new(me, quorums)
                })
            })
            .collect()
    }

    /// The nodes to which clients send their requests.
    fn contacts(self) -> NodeSet {
        let replicas = NodeSet::first(self.replicas);
        match self.coordinators {
            0 => replicas,
            coordinators => NodeSet::first(self.replicas + coordinators).difference(replicas),
        }
    }
}

const REGULAR_READS: Cluster = Cluster {
    reads: Reads::Regular,
    ..THREE
};

/// Adds a client for each script.
fn scripts(mut model: Model, scripts: &[Script]) -> Model {
    let mut call_ids = 0..;
    for script in scripts {
        let calls = script
            .iter()
            .copied()
            .zip(call_ids.by_ref())
            .map(|(op, call_id)| {
                let key = "x".to_owned();
                match op {
                    Get => Call::Get { call_id, key },
                    Put(value) => Call::Put {
                        call_id,
                        key,
                        value: value.to_string(),
                    },
                }
            });
        model = model.client(calls.collect::<Vec<_>>());
    }
    model
}

/// A random client request. `draw` supplies the random choices and the id. The history is that of
/// one register, so there is one key.
fn any_call(draw: &mut Draw) -> Call {
    let call_id = draw.id;
    let key = "x".to_owned();
    if draw.rng.one_in(2) {
        return Call::Get { call_id, key };
    }
    Call::Put {
        call_id,
        key,
        value: call_id.to_string(),
    }
}

/// A model with all properties, and without faults except those of the network.
fn model(name: &str, cluster: Cluster, clients: &[Script], make: Make<'_, Register>) -> Model {
    let model = ClusterModel::new(name, cluster.machines(make), History::default())
        // How a node is drawn in diagrams and in the playground.
        .state_view(state_view::draw);
    scripts(model.contacts(cluster.contacts()), clients)
        // Random runs may use these requests in place of the scripts.
        .random_calls(any_call)
        // Each step of each node must be allowed by `quorum-register.spec`.
        .refines(refinement())
        // `always` adds an invariant. `observed` declares that it reads only the history variable,
        // the clients and the remaining faults, and no node or message.
        .always(observed(LINEARIZABLE), |seen| seen.ghost.linearizable)
        .always(observed(REGULAR), |seen| seen.ghost.regular)
        // An invariant: no tag has two values. The closures list the pairs of tag and value on a
        // disk and in a message.
        .always_one_value(
            ONE_VALUE,
            |durable| durable.versions.values().map(tagged).collect(),
            |message| match message {
                Message::Answer { version, .. } | Message::Store { version, .. } => {
                    vec![tagged(version)]
                }
                Message::Query { .. } | Message::Stored { .. } => Vec::new(),
            },
        )
        .always(observed(RETURN_ONCE), |seen| seen.ghost.once)
        // Liveness: from every reachable state, a fair run without further faults (the *fair
        // suffix*) must reach the goal, here that no client waits. The second argument limits the
        // timers that may fire on the way: one retry for each client's request.
        .recovers_with(
            CALLS_RETURN,
            clients.len().try_into().unwrap_or(u32::MAX),
            |state| nobody_waits(state.clients),
            |suffix| {
                let call_id = 99;
                let key = "x".into();
                let value = "new".into();
                suffix
                    // The goal does not read the history variable, so the run need not update it.
                    .without_history()
                    // This many replicas may stay down during the run.
                    .despite_if_any(
                        cluster.replicas - cluster.read.max(cluster.write),
                        everyone(cluster),
                    )
                    // Once the goal is reached, a new put must succeed.
                    .then_serves(
                        cluster.contacts(),
                        Call::Put {
                            call_id,
                            key,
                            value,
                        },
                        |event| matches!(event, Event::Done { .. }),
                    )
            },
        )
        // `sometimes` requires that some reachable state satisfies the condition. This shows that
        // the invariants do not hold vacuously.
        .sometimes(observed("operations overlap"), |seen| {
            seen.ghost.has_overlap()
        })
        .sometimes(observed("a get sees a put"), |seen| {
            seen.ghost.has_seen_put()
        })
        .sometimes(observed("a get sees a put that has not returned"), |seen| {
            seen.ghost.has_seen_unfinished_put()
        })
}

fn tagged(version: &Version) -> (Tag, Option<String>) {
    (version.tag, version.value.clone())
}

/// A model of the correct machine.
fn correct(name: &str, cluster: Cluster, clients: &[Script]) -> Model {
    let model = model(name, cluster, clients, &Variant::correct);
    // The modelled network can deliver a sent message at any time, so a retry adds nothing. Retries
    // matter only to the liveness properties, which may lose the messages in flight.
    let model = model
        // A reduction: forget each message that can no longer affect its sender or receiver.
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        // A check fails if some kind of step never changes the state, since the model may then test
        // less than intended. `never` declares that this is expected of the retry timer.
        .never(kind!(fire Timer::Retry));
    match cluster.reads {
        Reads::Atomic => model,
        Reads::Regular => model
            // `except` removes a property, and `outside_specification` removes the refinement
            // check.
            .except(LINEARIZABLE)
            .outside_specification("gets do not write back"),
    }
}

/// The typical effect of a crash, which each model that is named after one must reach.
const UNFINISHED_PUT: &str = "a coordinator crashes before its put has reached another replica";

fn has_unfinished_put(snapshot: &Snapshot<'_, Variant<Register>, History>) -> bool {
    crashed(snapshot)
        .flat_map(|(_, durable)| durable.versions.values())
        .any(|version| holders(snapshot, version).len() == 1)
}

/// The replicas that have `version` on their disks.
fn holders(snapshot: &Snapshot<'_, Variant<Register>, History>, version: &Version) -> NodeSet {
    snapshot
        .durable_states()
        .filter(|(_, durable)| durable.versions.values().any(|stored| stored == version))
        .map(|(id, _)| id)
        .collect()
}

/// True if a call waits at a node that `partition` cuts off from a majority, and all other nodes
/// have a version which that node lacks.
fn waits_in_minority(
    snapshot: &Snapshot<'_, Variant<Register>, History>,
    partition: &Partition,
) -> bool {
    let majority = partition.with_majority(everyone(THREE));
    let is_waiting = snapshot
        .running()
        .any(|(id, state)| !majority.contains(id) && !state.volatile.pending.is_empty());
    is_waiting
        && snapshot
            .durable_states()
            .flat_map(|(_, durable)| durable.versions.values())
            .any(|version| holders(snapshot, version) == majority)
}

/// A model with a seeded bug. The model keeps every message, because the conditions for obsolete
/// messages assume the correct machine.
fn buggy(bug: Bug, cluster: Cluster, clients: &[Script]) -> Model {
    model(&name_of(bug), cluster, clients, &with(bug))
}

fn everyone(cluster: Cluster) -> NodeSet {
    NodeSet::first(cluster.replicas)
}

/// The quorum register, with its models and seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        name: "quorum_register",
        summary: "a quorum register: linearizable reads and writes while a majority is up",
        models: [models(), deployed::models()]
            .into_iter()
            .flatten()
            .collect(),
        bugs: [bugs(), weakened(), deployed::bugs()]
            .into_iter()
            .flatten()
            .collect(),
        soundness_checks: soundness_checks(),
    }
    // Commentary on the counterexamples of the seeded bugs.
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    vec![
        // `holds` expects every property to hold. `describe` gives the line that reports print.
        Check::holds(|| {
            correct("two-gets", THREE, &[&[Put("A")], &[Get, Get]])
                .describe("3 replicas; one client puts, another gets twice")
        }),
        // The same, with a reduction for large models: skip a state if another one subsumes it.
        Check::holds_by_subsumption(|| {
            correct("two-writers", THREE, &[&[Put("A")], &[Put("B")], &[Get]])
                .describe("3 replicas; two clients put, a third gets")
        }),
        Check::holds(|| {
            correct("two-replicas", TWO, &[&[Put("A"), Get], &[Put("B"), Get]])
                .describe("2 replicas, both needed; two clients put and get")
        }),
        Check::holds(|| {
            correct("two-crashes", THREE, &[&[Put("A")], &[Get]])
                // Liveness on every weakly fair run. `of_clients`: the goal reads only the clients.
                .eventually(of_clients(FAIR_RUNS), nobody_waits)
                .describe("3 replicas, 2 crashes; one client puts, another gets")
                // Any replica may crash and restart, at most twice in total.
                .crashes(everyone(THREE), 2)
                .sometimes(UNFINISHED_PUT, has_unfinished_put)
                .sometimes("a call waits while a majority has crashed", |snapshot| {
                    crashed(snapshot).count() == 2 && !nobody_waits(snapshot.clients)
                })
        }),
        Check::holds(|| {
            let model = correct("partition", THREE, &[&[Put("A")], &[Get]])
                .eventually(of_clients(FAIR_RUNS), nobody_waits)
                .describe("3 replicas, 1 partition; one client puts, another gets")
                // At most one partition, of any shape, which may heal.
                .partitions(Partition::all(3), 1);
            sometimes_partitioned(
                model,
                "a call waits at a stale node that is cut off from the majority",
                waits_in_minority,
            )
        }),
        Check::holds(|| {
            correct(
                "clients-apart",
                Cluster {
                    coordinators: 2,
                    ..THREE
                },
                &[&[Put("A")], &[Get, Get]],
            )
            .describe("3 replicas, 2 other coordinators; one client puts, another gets twice")
            // Symmetry reduction: the replicas are interchangeable.
            .symmetric(everyone(THREE))
        }),
        Check::holds_by_subsumption(|| {
            correct("five", FIVE, &[&[Put("A")], &[Get, Get]])
                .describe("5 replicas, 2 other coordinators; one client puts, another gets twice")
                .symmetric(everyone(FIVE))
        }),
        Check::holds(|| {
            correct(
                "read-one",
                Cluster {
                    read: 1,
                    write: 3,
                    ..THREE
                },
                &[&[Put("A")], &[Get, Get]],
            )
            .describe("3 replicas, R = 1 and W = 3; one client puts, another gets twice")
        }),
        Check::holds(|| {
            correct(
                "write-one",
                Cluster {
                    read: 3,
                    write: 1,
                    ..THREE
                },
                &[&[Put("A")], &[Get, Get]],
            )
            .describe("3 replicas, R = 3 and W = 1; one client puts, another gets twice")
            // With W = 1 a put returns in the step in which it starts to store.
            .except("a get sees a put that has not returned")
        }),
        Check::holds(|| {
            correct("regular", REGULAR_READS, &[&[Put("A")], &[Get, Get]])
                .describe("3 replicas, gets without write-back, which are only regular")
        }),
        Check::holds_by_subsumption(|| {
            correct(
                "two-writers-two-readers",
                THREE,
                &[&[Put("A"), Get], &[Put("B"), Get]],
            )
            .describe("3 replicas; two clients put and then get")
        }),
        Check::holds_by_subsumption(|| {
            correct("two-writers-crash", THREE, &[&[Put("A")], &[Put("B"), Get]])
                .describe("3 replicas, 1 crash; two clients put, one of them gets")
                .crashes(everyone(THREE), 1)
                .sometimes(UNFINISHED_PUT, has_unfinished_put)
        }),
    ]
}

fn bugs() -> Vec<Check> {
    vec![
        // `violates` expects the search to find a counterexample to this property.
        Check::violates(LINEARIZABLE, || {
            buggy(
                Bug::StoreUnconditionally,
                THREE,
                &[&[Put("A"), Put("B"), Get]],
            )
            // Without this, the model is named after its bug.
            .named("unconditional-store")
            .describe("a replica stores the version that arrives last, whatever its tag")
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver_except_stores)
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(Bug::NoQueryPhase, THREE, &[&[Put("A"), Put("B"), Get]])
                .describe("a put chooses its tag without a query")
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        }),
        Check::violates(ONE_VALUE, || {
            buggy(
                Bug::CoordinatorSkipsStore,
                THREE,
                &[&[Put("A")], &[Put("B")]],
            )
            .describe("a coordinator does not store the version that it writes")
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        }),
        Check::violates(RETURN_ONCE, || {
            buggy(Bug::AnswerTwice, TWO, &[&[Get]])
                .named("answered-twice")
                .describe("a call is answered again by every late reply")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(
                Bug::IncarnationForgotten,
                THREE,
                &[&[Put("A"), Get], &[Get]],
            )
            .describe("operation ids repeat after a restart")
            .crashes(everyone(THREE), 1)
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(Bug::MajorityOfTheReachable, THREE, &[&[Put("A"), Get]])
                .describe("a majority of the replicas that answer in time is enough")
        }),
        Check::violates(FAIR_RUNS, || {
            buggy(Bug::IgnoresEmptyReplies, THREE, &[&[Get]])
                .named("get-of-no-value-starves")
                .eventually(of_clients(FAIR_RUNS), nobody_waits)
                .describe(
                    "a get of a key without a value waits forever, though every message arrives",
                )
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(Bug::IgnoresEmptyReplies, THREE, &[&[Get]])
                .describe("an answer without a value does not count")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(Bug::NoRetries, THREE, &[&[Put("A")]])
                .describe("lost messages are not sent again")
        }),
    ]
}

/// Models in which the correct machine fails, because one of its assumptions does not hold.
fn weakened() -> Vec<Check> {
    vec![
        Check::violates(LINEARIZABLE, || {
            model(
                "no-write-back",
                REGULAR_READS,
                &[&[Put("A")], &[Get, Get]],
                &Variant::correct,
            )
            // The trace marks each step in which a node of this correct model would act otherwise.
            .compared_with(model("", THREE, &[], &Variant::correct))
            .describe("gets do not write back the value that they return")
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        }),
        Check::violates(REGULAR, || {
            model(
                "disjoint-quorums",
                Cluster { read: 1, ..THREE },
                &[&[Put("A"), Get]],
                &Variant::correct,
            )
            .compared_with(model("", THREE, &[], &Variant::correct))
            .describe("quorums need not intersect: R = 1, W = 2, N = 3")
        }),
        Check::violates(LINEARIZABLE, || {
            model(
                "lying-disk",
                THREE,
                &[&[Put("A")], &[Get]],
                &Variant::correct,
            )
            .describe("a disk loses writes that it acknowledged")
            .crashes(everyone(THREE), 1)
            // A crash may lose writes that the disk has acknowledged.
            .disk(DiskModel::Lying)
            .outside_specification("a disk loses writes that it acknowledged")
        }),
    ]
}

/// A model with a put and a get on three replicas, and up to `partitions` partitions. Tests use it
/// to compare the reachable states for different numbers of partitions.
pub fn with_partitions(partitions: u32) -> ClusterModel<Variant<Register>, History> {
    correct("partitions", THREE, &[&[Put("A")], &[Get]]).partitions(Partition::all(3), partitions)
}

/// Checks that the reductions used above (dropping obsolete messages, and symmetry) are sound.
/// Nodes that write are not symmetric, because the writer's id breaks ties between tags.
fn soundness_checks() -> Vec<SoundnessCheck> {
    let mut all = checks_of_obsolescence();
    all.extend(checks_of_symmetry());
    all
}

/// A model with a seeded bug, whose runs go on after a step that the specification does not allow.
fn without_refinement(bug: Bug, cluster: Cluster, clients: &[Script]) -> Model {
    buggy(bug, cluster, clients).except(REFINES)
}

fn checks_of_obsolescence() -> Vec<SoundnessCheck> {
    let obsolete = |name, bug, clients: &'static [Script]| {
        SoundnessCheck::obsolete(name, move || {
            without_refinement(bug, TWO, clients)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        })
    };
    vec![
        SoundnessCheck::obsolete("obsolete put", || correct("", THREE, &[&[Put("A")]])),
        SoundnessCheck::obsolete("obsolete with a crash", || {
            correct("", TWO, &[&[Put("A")], &[Get]]).crashes(everyone(TWO), 1)
        }),
        SoundnessCheck::obsolete("obsolete regular get", || {
            correct("", REGULAR_READS, &[&[Get]])
        }),
        obsolete(
            "obsolete without a query",
            Bug::NoQueryPhase,
            &[&[Put("A")], &[Get]],
        ),
        obsolete(
            "obsolete forgotten version",
            Bug::CoordinatorSkipsStore,
            &[&[Put("A")], &[Put("B")]],
        ),
        SoundnessCheck::obsolete("obsolete unconditional store", || {
            without_refinement(Bug::StoreUnconditionally, TWO, &[&[Put("A")], &[Put("B")]])
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver_except_stores)
        }),
        // If a replica stores every version that it receives, no store message is obsolete.
        SoundnessCheck::new("unconditional stores are obsolete", || {
            let model = || {
                without_refinement(Bug::StoreUnconditionally, TWO, &[&[Put("A")], &[Put("B")]])
                    .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
            };
            reduction::check_soundness(model)?;
            Ok(())
        })
        // The reduction is wrong on purpose, so this check passes only if it finds that out.
        .refuted(),
    ]
}

fn checks_of_symmetry() -> Vec<SoundnessCheck> {
    vec![
        SoundnessCheck::symmetric("symmetric replicas", || {
            let cluster = Cluster {
                coordinators: 1,
                ..THREE
            };
            correct("", cluster, &[&[Put("A")], &[Get]]).symmetric(everyone(THREE))
        }),
        SoundnessCheck::new("symmetric writers", || {
            let model = || correct("", TWO, &[&[Put("A")], &[Put("B")]]).symmetric(everyone(TWO));
            symmetry::check_soundness(model)?;
            Ok(())
        })
        .refuted(),
    ]
}
