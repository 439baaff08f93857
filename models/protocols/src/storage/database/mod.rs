//! Model of [`quorate_protocols::storage::database`].
//!
//! This file has the models of reads and writes at consistency levels. Further models are in the
//! modules `levels`, `repair`, `transactions` and `request_ids`.
//!
//! A *cell* is a replica's value or tombstone for one key, and a *stamp* is a timestamp. A *hint*
//! is a write that its coordinator keeps for replicas that missed it. A *collection* is one round
//! of garbage collection of tombstones.

use quorate_checker::bounds::Bound;
use quorate_checker::model::Draw;
use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::database::{
    Call, Conflicts, Database, Durable, Event, Hints, Level, Limits, Placement, Promises,
    QuorumMode, ReadRepair, Timeouts, Timer, Tombstones, Turns,
};
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::kv;
use quorate_protocols::values::merkle::keyed::Shape;

pub(crate) mod abstraction;
mod bugs;
mod history;
mod levels;
pub(crate) mod obsolete;
pub(crate) mod properties;
mod repair;
mod request_ids;
pub(crate) mod script;
pub(crate) mod state_view;
pub(crate) mod transactions;

use abstraction::quorums;
pub use abstraction::quorums::QUORUMS;
pub use abstraction::{HasDatabase, KeyAbstraction, SPECIFICATION, refinement};
use bugs::{Bug, CoordinatorNotRepaired};
pub(crate) use history::History;
use obsolete::{obsolete_at_receiver, obsolete_at_sender};
use properties::{
    CALLS_RETURN, MONOTONIC, NEWER_WINS, ONE_VERSION, PLACEMENT, REGULAR, RETURN_ON_FAIR_RUNS,
    RETURN_ONCE, SERVED, SERVES_UNDER_PARTITIONS, VISIBLE, has_crashed_holder, has_orphaned_write,
    is_visible, only_replicas_have_it, stamps_kept, stamps_sent,
};

use crate::common::prelude::*;
use script::Op::{Delete, Read, SetClockBack, SuspectFirst, Write, WriteBothKeys};
use script::Script;

/// The key of most models.
pub(crate) const KEY: &str = "x";

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property: a few for each pair of nodes.
const ROUNDS: u32 = 30;

/// A cluster, and the consistency levels of its clients.
#[derive(Clone, Copy)]
struct Cluster {
    /// The number of nodes that replicate all keys.
    replicas: usize,
    /// The number of nodes that replicate nothing. If there are any, clients call only these nodes.
    coordinators: usize,
    contacts: Contacts,
    read: Level,
    write: Level,
    read_repair: ReadRepair,
    hints: Hints,
    quorum_mode: QuorumMode,
    anti_entropy: bool,
    tombstones: Tombstones,
    /// The maximum number of attempts that a replica begins to collect one tombstone.
    collections_max: u32,
    conflicts: Conflicts,
    retries_max: Option<u32>,
    clients_max: u32,
}

/// The nodes that a client may call.
#[derive(Clone, Copy)]
enum Contacts {
    Any,
    /// The first client calls only n0, the second only n1, and so on.
    Own,
}

const QUORUM: Cluster = Cluster {
    replicas: 3,
    coordinators: 2,
    contacts: Contacts::Any,
    read: Level::Quorum,
    write: Level::Quorum,
    read_repair: ReadRepair::Blocking,
    hints: Hints::Off,
    quorum_mode: QuorumMode::Strict,
    anti_entropy: false,
    tombstones: Tombstones::Kept,
    collections_max: 2,
    conflicts: Conflicts::LastWriterWins,
    retries_max: None,
    clients_max: 0,
};

const NO_READ_REPAIR: Cluster = Cluster {
    read_repair: ReadRepair::Off,
    ..QUORUM
};

const ONE_COORDINATOR: Cluster = Cluster {
    coordinators: 1,
    ..QUORUM
};

/// Each client calls a replica of its own.
const OWN_REPLICAS: Cluster = Cluster {
    coordinators: 0,
    contacts: Contacts::Own,
    ..QUORUM
};

const SLOPPY: Cluster = Cluster {
    hints: Hints::Kept { max: 2 },
    quorum_mode: QuorumMode::Sloppy,
    ..NO_READ_REPAIR
};

/// Level ONE, and no repair.
const LEVEL_ONE: Cluster = Cluster {
    read: Level::One,
    write: Level::One,
    ..NO_READ_REPAIR
};

/// The shape of the Merkle trees that replicas compare in anti-entropy.
const TREE: Shape = Shape {
    fan_bits: 1,
    bucket_max: 1,
};

impl Cluster {
    fn replicas(self) -> NodeSet {
        NodeSet::first(self.replicas)
    }

    fn nodes(self) -> NodeSet {
        NodeSet::first(self.replicas + self.coordinators)
    }

    fn contacts(self) -> NodeSet {
        match self.coordinators {
            0 => self.replicas(),
            _ => self.nodes().difference(self.replicas()),
        }
    }

    fn machines<M>(self, make: impl Fn(Database) -> M) -> Vec<M> {
        let machine = |me| {
            make(Database {
                me,
                placement: Placement::Full(self.replicas()),
                conflicts: self.conflicts,
                read_repair: self.read_repair,
                hints: self.hints,
                quorum_mode: self.quorum_mode,
                anti_entropy: self.anti_entropy.then_some(TREE),
                tombstones: self.tombstones,
                promises: Promises::Kept,
                // Turn-taking among coordinators only delays messages, so models without it include
                // every order of events that it allows.
                turns: Turns::Off,
                retries_max: self.retries_max,
                clients_max: self.clients_max,
                limits: Limits::default(),
                timeouts: Timeouts::DEFAULT,
            })
        };
        self.nodes().iter().map(machine).collect()
    }

    /// The machines of a model, with a bound on their collections if they collect tombstones.
    fn variants(self, make: Make<'_, Database>) -> Vec<Variant<Database>> {
        self.machines(|database| match self.tombstones {
            Tombstones::Collected => make(database).within(Attempts(self.collections_max)),
            Tombstones::Kept => make(database),
        })
    }
}

/// The number of successive collections of its latest garbage in which a replica has taken part.
/// Each attempt takes a new stamp, whose counter is one higher, so a search must limit them.
fn collections(durable: &Durable) -> u32 {
    let counters = durable.fences.values().map(|fence| fence.upto.time.counter);
    counters.max().unwrap_or(0)
}

/// A limit on the [`collections`] of a replica.
#[derive(Debug)]
struct Attempts(u32);

impl Bound<Database> for Attempts {
    fn describe(&self) -> String {
        format!(
            "a replica begins no collection once it has taken part in {}",
            self.0
        )
    }

    fn is_beyond(&self, state: &State<Database>, timer: &Timer) -> bool {
        *timer == Timer::Collect && collections(&state.durable) >= self.0
    }
}

/// Describes, for the verdict, a limit on retries that is below the server's default.
pub(crate) fn retries_bound(retries: u32) -> String {
    match retries {
        0 => "a call fails instead of being retried".to_owned(),
        1 => "a call fails after one retry".to_owned(),
        _ => format!("a call fails after {retries} retries"),
    }
}

/// Translates scripts into the requests of each client. A client's clock shows 10 at its first
/// request, 20 at its second, and so on.
fn scripts(clients: &[Script], cluster: Cluster) -> Vec<Vec<Call>> {
    let mut call_ids = 0;
    let scripts = clients.iter().map(|ops| {
        let mut now = 10;
        let mut calls = Vec::new();
        for &op in *ops {
            let write = |writes| write_call(writes, cluster, call_ids, now);
            let cell = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
            let call = match op {
                SetClockBack => {
                    now = 1;
                    continue;
                }
                SuspectFirst(count) => {
                    let nodes = NodeSet::first(count);
                    calls.push(Call::Suspect { nodes });
                    continue;
                }
                Read => Call::Read {
                    call_id: call_ids,
                    key: KEY.to_owned(),
                    level: cluster.read,
                },
                Write(value) => write(vec![cell(KEY, value)]),
                WriteBothKeys(value) => write(vec![cell(KEY, value), cell("y", value)]),
                Delete => write(vec![(KEY.to_owned(), None)]),
            };
            calls.push(call);
            call_ids += 1;
            now += 10;
        }
        calls
    });
    scripts.collect()
}

fn write_call(
    writes: Vec<(String, Option<String>)>,
    cluster: Cluster,
    call_id: CallId,
    now: u64,
) -> Call {
    Call::Write {
        call_id,
        now,
        writes,
        level: cluster.write,
        context: Vector::new(),
    }
}

/// A random read or write of [`KEY`], at these levels. The id is also the value and the time.
pub(crate) fn any_call(draw: &mut Draw, read: Level, write: Level) -> Call {
    let call_id = draw.id;
    let key = KEY.to_owned();
    if draw.rng.one_in(2) {
        return Call::Read {
            call_id,
            key,
            level: read,
        };
    }
    Call::Write {
        call_id,
        now: call_id,
        writes: vec![(key, Some(call_id.to_string()))],
        level: write,
        context: Vector::new(),
    }
}

fn answered_call(event: &Event) -> CallId {
    let (call_id, _) = Database::answered(event).expect("each event answers a call");
    call_id
}

type Model<G = History> = ClusterModel<Variant<Database>, G>;

/// The id and the clock reading of the client request that is made once faults end, to check that
/// the cluster serves again. The value is larger than any that a script uses.
const NEW_CALL: u64 = 2_000;

/// The write that is made once faults end, to check that the cluster serves again.
pub(crate) fn new_write() -> Call {
    let writes = vec![(KEY.to_owned(), Some("Z".to_owned()))];
    write_call(writes, QUORUM, NEW_CALL, NEW_CALL)
}

/// True if the event is a successful answer to the client request that is made once faults end
/// (`NEW_CALL`).
pub(crate) fn is_served(event: &Event) -> bool {
    answered_call(event) == NEW_CALL
        && matches!(
            event,
            Event::Wrote { .. }
                | Event::Replied {
                    reply: kv::Reply::Done | kv::Reply::Value(_),
                    ..
                }
        )
}

/// Adds *new calls are served*: once faults end, the client requests in progress return, and then
/// `call` succeeds.
fn serving<G: Ghost<Variant<Database>>>(model: Model<G>, cluster: Cluster, call: Call) -> Model<G> {
    // A client request at ALL may wait for a node that stays down.
    let may_wait = cluster.write == Level::All || cluster.read == Level::All;
    let model = match cluster.retries_max {
        Some(retries) => model.bounded_by(&retries_bound(retries)),
        None => model,
    };
    model.recovers_with(
        SERVED,
        ROUNDS,
        move |snapshot| {
            snapshot
                .running()
                .all(|(_, state)| state.volatile.pending.is_empty())
                || (may_wait && snapshot.nodes().any(|node| node.up().is_none()))
        },
        |suffix| {
            suffix
                .without_history()
                .without_calls()
                .without_messages()
                .despite_if_any((cluster.replicas - 1) / 2, cluster.nodes())
                .then_serves(cluster.nodes(), call, is_served)
        },
    )
}

/// A model with a client for each script in `ops`. Its only property is that a new write succeeds
/// once faults end.
fn clients<G: Ghost<Variant<Database>>>(
    name: &str,
    cluster: Cluster,
    ops: &[Script],
    ghost: G,
    make: Make<'_, Database>,
) -> Model<G> {
    let model = ClusterModel::new(name, cluster.variants(make), ghost).state_view(state_view::draw);
    let model = match (cluster.conflicts, cluster.quorum_mode) {
        (Conflicts::Agreement, _) => model.refines(refinement::<Database>()),
        (Conflicts::LastWriterWins, QuorumMode::Strict) => {
            model.refines(quorums::refinement::<Database>())
        }
        (Conflicts::LastWriterWins, QuorumMode::Sloppy) => {
            model.outside_specification("a hint counts towards the quorum of a write")
        }
        (Conflicts::Siblings, _) => {
            model.outside_specification("concurrent writes stay as siblings, and have no stamps")
        }
    };
    let scripts = (0..).map(NodeId).zip(scripts(ops, cluster));
    let model = scripts.fold(model, |model, (own, script)| match cluster.contacts {
        Contacts::Any => model.client(script),
        Contacts::Own => model.client_at(own, script),
    });
    serving(model.contacts(cluster.contacts()), cluster, new_write())
}

/// A model of reads and writes.
fn model(name: &str, cluster: Cluster, ops: &[Script], make: Make<'_, Database>) -> Model {
    let model = clients(name, cluster, ops, History::default(), make)
        .random_calls(move |draw| any_call(draw, cluster.read, cluster.write));
    let names = [REGULAR, MONOTONIC, RETURN_ONCE].into_iter();
    names
        .fold(model, |model, property| {
            // `observed`: the property reads only the history variable, the clients and the
            // remaining faults.
            model.always(observed(property), move |seen| {
                !seen.ghost.violations.of(property)
            })
        })
        .always(VISIBLE, move |snapshot| is_visible(snapshot, cluster))
        .always_one_value(ONE_VERSION, stamps_kept, stamps_sent)
        // `of_nodes`: the property reads only the nodes.
        .always(of_nodes(PLACEMENT), move |nodes| {
            only_replicas_have_it(nodes, cluster)
        })
        // Each client request in progress needs its own retry timer, once.
        .recovers(
            // `of_clients`: the property reads only the clients.
            of_clients(CALLS_RETURN),
            ops.len().try_into().unwrap_or(u32::MAX),
            nobody_waits,
        )
        .sometimes(observed("a read finds a write"), |seen| seen.ghost.is_found)
        .sometimes(
            observed("a read finds a write that has not returned"),
            |seen| seen.ghost.is_found_early,
        )
}

/// A model of the correct machine.
fn correct(name: &str, cluster: Cluster, ops: &[Script]) -> Model {
    let model = model(name, cluster, ops, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        // A retry only repeats messages that are already in the network, so retries matter only to
        // *calls return*.
        // `never`: this kind of step is expected never to change the state.
        .never(kind!(fire Timer::Retry));
    match cluster.read_repair {
        ReadRepair::Blocking => model,
        // `except` removes a property from the model.
        ReadRepair::Off => model.except(MONOTONIC),
    }
}

/// The time in which a cluster must serve again after a partition has begun.
pub(crate) const UNDER_A_PARTITION: Duration = Duration::from_secs(5);

/// Returns one node that reaches a majority despite the partition. A node at an end of the broken
/// link is preferred, because the partition affects it most.
pub(crate) fn worst_placed(partition: &Partition, nodes: NodeSet) -> NodeSet {
    let able = partition.with_majority(nodes);
    let affected = able.difference(partition.well_connected(nodes));
    affected.iter().chain(able).take(1).collect()
}

/// A model of three replicas, in which clients make a write and a read at the first two. A
/// partition may begin at any point, and a new write must succeed while the partition lasts.
fn under_partitions(name: &str, make: Make<'_, Database>) -> Model {
    let cluster = Cluster {
        coordinators: 0,
        ..QUORUM
    };
    let replicas = cluster.replicas();
    model(name, cluster, &[&[Write("A")], &[Read]], make)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        .contacts(NodeSet::first(2))
        .tolerates_partitions(
            SERVES_UNDER_PARTITIONS,
            UNDER_A_PARTITION,
            Partition::partial(replicas),
            move |snapshot, partition| {
                let able = partition.with_majority(replicas);
                let mut running = snapshot.running().filter(|(node, _)| able.contains(*node));
                running.all(|(_, state)| state.volatile.pending.is_empty())
            },
            move |suffix, partition| {
                let call = new_write();
                let contact = worst_placed(partition, replicas);
                suffix
                    .without_history()
                    .then_serves(contact, call, is_served)
            },
        )
}

/// A model with a seeded bug. The model keeps obsolete messages, since they may matter to the buggy
/// machine.
fn buggy(cluster: Cluster, ops: &[Script], bug: Bug) -> Model {
    model(&name_of(bug), cluster, ops, &with(bug))
}

/// The database, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let models = [
        models(),
        levels::models(),
        repair::models(),
        transactions::models(),
        request_ids::models(),
    ];
    let bugs = [
        bugs(),
        weakened(),
        levels::bugs(),
        repair::bugs(),
        transactions::bugs(),
        request_ids::bugs(),
    ];
    let soundness_checks = [
        soundness_checks(),
        repair::soundness_checks(),
        transactions::soundness_checks(),
        request_ids::soundness_checks(),
    ];
    Suite {
        models: models.into_iter().flatten().collect(),
        bugs: bugs.into_iter().flatten().collect(),
        soundness_checks: soundness_checks.into_iter().flatten().collect(),
        ..Suite::named(
            "database",
            "Dynamo and Cassandra: quorums, repair, hints, tombstones, transactions",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            correct(
                "two-writers",
                QUORUM,
                &[&[Write("A")], &[Write("B")], &[Read]],
            )
            .describe("two clients write, a third reads, all at QUORUM")
            .symmetric(QUORUM.replicas())
        }),
        Check::holds(|| {
            let ops: &[Script] = &[&[Write("A")], &[Write("B")], &[Read]];
            correct("two-replicas-write", OWN_REPLICAS, ops)
                .describe("two replicas each get a write, and the third a read, all at QUORUM")
        }),
        Check::holds(|| {
            let replicas = Cluster {
                coordinators: 0,
                ..QUORUM
            };
            correct("replicas-coordinate", replicas, &[&[Write("A")], &[Read]])
                .describe("one client writes, another reads, both called at replicas")
                .eventually(of_clients(RETURN_ON_FAIR_RUNS), nobody_waits)
        }),
        Check::holds(|| {
            under_partitions("permanent-partitions", &Variant::correct)
                .never(kind!(fire Timer::Retry))
                .describe("a partition begins during a write and a read, and a write follows")
        }),
        Check::holds_by_subsumption(|| {
            correct("crash", QUORUM, &[&[Write("A")], &[Read, Read]])
                .describe("one client writes, another reads twice; any one node crashes")
                .symmetric(QUORUM.replicas())
                .crashes(QUORUM.nodes(), 1)
                .sometimes(
                    "a coordinator crashes with its write at one replica",
                    has_orphaned_write,
                )
                .sometimes(
                    "a crash leaves an acknowledged write at one replica",
                    has_crashed_holder,
                )
        }),
        Check::holds(|| {
            let levels = Cluster {
                read: Level::One,
                write: Level::All,
                ..QUORUM
            };
            correct("one-and-all", levels, &[&[Write("A")], &[Read, Read]])
                .describe("one client writes at ALL, another reads twice at ONE")
                // The second read may ask another replica.
                .except(MONOTONIC)
                .symmetric(QUORUM.replicas())
        }),
        Check::holds(|| {
            let levels = Cluster {
                read: Level::All,
                write: Level::One,
                ..QUORUM
            };
            correct("all-and-one", levels, &[&[Write("A")], &[Read, Read]])
                .describe("one client writes at ONE, another reads twice at ALL")
                .symmetric(QUORUM.replicas())
        }),
        Check::holds(|| {
            correct(
                "suspicions",
                ONE_COORDINATOR,
                &[&[Write("A")], &[Read], &[SuspectFirst(1), SuspectFirst(3)]],
            )
            .describe("a failure detector suspects one replica, then all three, and is wrong")
            .sometimes(observed("a call is refused"), |seen| seen.ghost.is_refused)
        }),
        Check::holds(|| {
            let impatient = Cluster {
                retries_max: Some(1),
                ..ONE_COORDINATOR
            };
            model(
                "timeout",
                impatient,
                &[&[Write("A")], &[Read]],
                &Variant::correct,
            )
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
            .describe("a call fails after one retry")
            .symmetric(QUORUM.replicas())
            .sometimes(observed("a call is given up"), |seen| seen.ghost.is_failed)
        }),
    ]
}

fn bugs() -> Vec<Check> {
    vec![
        Check::violates(ONE_VERSION, || {
            buggy(QUORUM, &[&[Write("A")]], Bug::StampPerReplica)
                .describe("each replica gives a write its own stamp")
        }),
        Check::violates(REGULAR, || {
            buggy(
                ONE_COORDINATOR,
                &[&[Write("A"), Write("B"), Read]],
                Bug::StampPerReplica,
            )
            .named("stamp-per-replica-loses-write")
            .describe("each replica gives a write its own stamp, and a later write is lost")
        }),
        Check::violates(VISIBLE, || {
            let ops: &[Script] = &[&[Write("A")], &[Write("B")]];
            buggy(OWN_REPLICAS, ops, Bug::NoTieBreak)
                .describe("of two writes with one time, a replica keeps the first to arrive")
        }),
        Check::violates(PLACEMENT, || {
            let two = Cluster {
                replicas: 2,
                ..ONE_COORDINATOR
            };
            buggy(two, &[&[Write("A")]], Bug::ForwardsToAllNodes)
                .describe("each replica forwards a write to all nodes, and they store it")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(ONE_COORDINATOR, &[&[Read]], Bug::IgnoresEmptyReplies)
                .describe("an answer without a value does not count")
        }),
        Check::violates(REGULAR, || {
            buggy(
                QUORUM,
                &[&[SuspectFirst(2), Write("A"), Read]],
                Bug::QuorumOfTheUnsuspected,
            )
            .describe("quorums are counted from the nodes that are not suspected")
        }),
        Check::violates(MONOTONIC, || {
            buggy(
                QUORUM,
                &[&[Write("A")], &[Read, Read]],
                Bug::RepairAfterTheAnswer,
            )
            .describe("a read returns first and repairs afterwards")
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        }),
        Check::violates(REGULAR, || {
            buggy(
                ONE_COORDINATOR,
                &[&[Write("A"), Write("B"), Read]],
                Bug::StoreUnconditionally,
            )
            .named("unconditional-store")
            .describe("a replica stores the cell that arrives last, whatever its stamp")
        }),
        Check::violates(REGULAR, || {
            buggy(
                ONE_COORDINATOR,
                &[&[Write("A"), Write("B"), Read]],
                Bug::IncarnationForgotten,
            )
            .describe("after a restart, operation numbers begin anew")
            .crashes(ONE_COORDINATOR.nodes(), 1)
        }),
        Check::violates(SERVED, || {
            let replicas = Cluster {
                coordinators: 0,
                ..QUORUM
            };
            model(
                "coordinator-not-repaired",
                replicas,
                &[&[Write("A")], &[Read]],
                &with(CoordinatorNotRepaired),
            )
            .describe("a read repairs every stale replica but the one that coordinates it")
        }),
        Check::violates(RETURN_ON_FAIR_RUNS, || {
            buggy(ONE_COORDINATOR, &[&[Read]], Bug::IgnoresEmptyReplies)
                .named("read-never-returns")
                .describe(
                    "an answer without a value does not count, so a fair run ends with a \
                     read waiting",
                )
                .eventually(of_clients(RETURN_ON_FAIR_RUNS), nobody_waits)
        }),
        Check::violates(SERVES_UNDER_PARTITIONS, || {
            under_partitions("writes-wait-for-all", &with(Bug::WritesWaitForAll))
                .only(&[SERVES_UNDER_PARTITIONS.name, REFINES.name])
                .describe("a write at QUORUM waits for all replicas")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(ONE_COORDINATOR, &[&[Write("A")]], Bug::NoRetries)
                .describe("lost messages are not sent again")
        }),
    ]
}

/// Models in which the correct machine fails, because an assumption or a feature is removed.
fn weakened() -> Vec<Check> {
    let weak = |name, cluster, ops: &[Script]| model(name, cluster, ops, &Variant::correct);
    vec![
        Check::violates(MONOTONIC, move || {
            weak(
                "unrepaired",
                NO_READ_REPAIR,
                &[&[Write("A")], &[Read, Read]],
            )
            .compared_with(weak("", QUORUM, &[]))
            .describe("reads repair nothing")
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        }),
        Check::violates(REGULAR, move || {
            let levels = Cluster {
                read: Level::One,
                ..ONE_COORDINATOR
            };
            weak("quorum-and-one", levels, &[&[Write("A"), Read]])
                .describe("writes at QUORUM and reads at ONE need not intersect")
        }),
        Check::violates(VISIBLE, move || {
            let sloppy = Cluster {
                coordinators: 1,
                ..SLOPPY
            };
            weak("sloppy", sloppy, &[&[Write("A")]])
                .describe("in a sloppy quorum, a hint counts as an acknowledgement")
        }),
        Check::violates(REGULAR, move || {
            weak("sloppy-and-read", SLOPPY, &[&[Write("A")], &[Read]])
                .describe("a read at QUORUM misses a write with a sloppy quorum")
        }),
        Check::violates(VISIBLE, move || {
            weak("lying-disk", ONE_COORDINATOR, &[&[Write("A")]])
                .describe("a disk loses what it acknowledged")
                .crashes(ONE_COORDINATOR.nodes(), 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses what it acknowledged")
        }),
        Check::violates(NEWER_WINS, move || {
            weak(
                "slow-clock",
                QUORUM,
                &[&[Write("A")], &[SetClockBack, Write("B")]],
            )
            .describe("the second of two writers has a slow clock and has read nothing")
            .always(observed(NEWER_WINS), |seen| {
                !seen.ghost.violations.of(NEWER_WINS)
            })
        }),
    ]
}

/// Checks, in small models, that the reductions used above (dropping obsolete messages, and
/// symmetry) are sound. A stamp names its writer and breaks ties by node id, so nodes that clients
/// call are not symmetric.
fn soundness_checks() -> Vec<SoundnessCheck> {
    let two = |cluster: Cluster| Cluster {
        replicas: 2,
        coordinators: 1,
        ..cluster
    };
    let symmetric = |name, cluster: Cluster, ops: &'static [Script]| {
        SoundnessCheck::symmetric(name, move || {
            correct("", cluster, ops).symmetric(cluster.replicas())
        })
    };
    let obsolete = |name, ops: &'static [Script], bug| {
        SoundnessCheck::obsolete(name, move || {
            buggy(two(QUORUM), ops, bug)
                .except(REFINES)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        })
    };
    vec![
        SoundnessCheck::obsolete("obsolete reads and writes", move || {
            correct("", two(QUORUM), &[&[Write("A")], &[Read]])
        }),
        SoundnessCheck::obsolete("obsolete without read repair", move || {
            correct("", two(NO_READ_REPAIR), &[&[Write("A")], &[Read]])
        }),
        SoundnessCheck::obsolete("obsolete with a crash", move || {
            correct("", two(LEVEL_ONE), &[&[Write("A")], &[Read]]).crashes(NodeSet::first(3), 1)
        }),
        obsolete(
            "obsolete repair",
            &[&[Write("A")], &[Read]],
            Bug::RepairAfterTheAnswer,
        ),
        obsolete(
            "unconditional stores are obsolete",
            &[&[Write("A")], &[Write("B")]],
            Bug::StoreUnconditionally,
        )
        .refuted(),
        symmetric(
            "symmetric replicas",
            ONE_COORDINATOR,
            &[&[Write("A")], &[Read]],
        ),
        symmetric(
            "symmetric coordinators",
            Cluster {
                replicas: 2,
                coordinators: 0,
                ..QUORUM
            },
            &[&[Write("A")], &[Write("B")]],
        )
        .refuted(),
    ]
}
