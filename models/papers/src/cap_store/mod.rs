//! The models and seeded bugs of the chapter's CAP store, `src/papers/src/cap_store.rs`.
//!
//! The models whose names begin with `cp` run the consistent mode, and their clients call any node.
//! Those with `ap` run the available mode, and each of their clients stays at one node.
//! `write-all` has different levels for gets and for writes.

mod abstraction;
pub(crate) mod availability;
mod bugs;
mod obsolete;
pub(crate) mod properties;
pub(crate) mod state_view;

use quorate_checker::action::Partition;
use quorate_checker::calls::{
    Calls, LINEARIZABLE, ModelOf, RETURNS, RETURNS_ONCE, SERVES_WHILE_PARTITION, TOLERATES,
};
use quorate_checker::check::{Check, SoundnessCheck, Suite};
use quorate_checker::model::{ClusterModel, DiskModel, kind};
use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::property::Property;
use quorate_checker::refinement::REFINES;
use quorate_checker::scope::observed;
use quorate_checker::tooling::DynModel;
use quorate_machine::{NodeId, NodeSet};
use quorate_papers::cap_store::{Call, Cap, Level, Phase, Timer};

use crate::bug_helpers::violates;
use crate::faults::{crashed, sometimes_cut_off};
pub use abstraction::SPECIFICATION;
use availability::all_answer;
use bugs::Bug;
use properties::{
    CONVERGE, ENDS_WHILE_PARTITION, LOCALLY, MONOTONIC_READS, ON_A_MAJORITY, ONE_VALUE,
    READ_YOUR_WRITES, SPREADS_WHILE_PARTITION, STAYS, WRITES_ARE_NEWER, is_linearizable,
    linearizable, of_sessions,
};

pub(crate) type Store = ModelOf<Cap>;

const AVAILABLE: Property = Property {
    name: "available",
    meaning: "Every live node answers, though a partition lasts.",
    // The consistent mode does not guarantee this.
};
const BOTH: Property = Property {
    name: "linearizable and available",
    meaning: "The replies are linearizable, and every live node answers though a partition lasts.",
    // No mode guarantees this.
};

/// The key of all client requests, except in the models of two keys.
const KEY: &str = "x";

pub(crate) fn put(value: &str) -> Call {
    Call::Put(KEY.into(), value.into())
}

pub(crate) fn get() -> Call {
    Call::Get(KEY.into())
}

fn delete() -> Call {
    Call::Delete(KEY.into())
}

/// A model without faults, in which each client makes the requests of its script at any nodes.
pub(crate) fn model(name: &str, count: usize, mode: Cap, scripts: &[&[Call]]) -> Store {
    let mut model =
        ClusterModel::of(name, count, mode).state_view(move |node| state_view::draw(mode, node));
    for script in scripts {
        model = model.client(script.to_vec());
    }
    properties::one_value(model)
        .with_ghost(Calls::<Cap>::record_clients)
        .drop_obsolete(obsolete::for_sender, obsolete::for_receiver)
        .random_calls(|draw| {
            let keys = &[KEY, "y", "z"][..=draw.shape.any_index(3)];
            let key = String::from(draw.rng.any_of(keys));
            match draw.rng.below(5) {
                0 => Call::Delete(key),
                1 | 2 => Call::Get(key),
                _ => Call::Put(key, draw.id.to_string()),
            }
        })
}

/// Disables the timeouts of operations, to keep the search small. They still fire in the fair,
/// fault-free runs that check liveness.
pub(crate) fn without_timeouts(model: Store) -> Store {
    model.timers_fire_if("no operation is given up", |_, timer| {
        !matches!(timer, Timer::GiveUp(_))
    })
}

pub(crate) fn isolations() -> Vec<Partition> {
    NodeSet::first(3).iter().map(Partition::Isolate).collect()
}

// ---- The consistent mode ----

/// A model of the consistent mode, in which an operation may time out at any moment.
fn impatient(name: &str, count: usize, scripts: &[&[Call]]) -> Store {
    // The network repeats messages anyway, so retries matter only in the runs that check liveness.
    properties::of_consistent(model(name, count, Cap::CONSISTENT, scripts))
        .never(kind!(fire Timer::Retry))
}

/// A model of the consistent mode without timeouts.
fn consistent(name: &str, count: usize, scripts: &[&[Call]]) -> Store {
    without_timeouts(impatient(name, count, scripts)).never(kind!(fire Timer::GiveUp))
}

/// True if some reply has a value, although the only put, which is request 1, has had no reply.
fn reads_unanswered_put(calls: &Calls<Cap>) -> bool {
    let operations = calls.operations();
    let mut records = operations.iter().filter_map(|one| one.reply);
    !calls.has_reply(1) && records.any(|record| record.value.is_some())
}

fn cp() -> Store {
    consistent("cp", 3, &[&[put("A")], &[get()]])
        .describe("consistent: three nodes, one of which may be isolated; a put and a get")
        .partitions(isolations(), 1)
        .sometimes(observed("a get sees a put that has not returned"), |seen| {
            reads_unanswered_put(seen.ghost)
        })
}

fn cp_two_gets() -> Store {
    consistent("cp-two-gets", 3, &[&[put("A")], &[get(), get()]])
        .describe("consistent: three nodes; one client puts, another gets twice")
        .sometimes("a get writes its record back", |model| {
            let mut pending = model.running().flat_map(|(_, node)| &node.volatile.pending);
            pending.any(|(_, request)| !request.call.is_write() && request.phase == Phase::Store)
        })
}

fn cp_two_writers() -> Store {
    consistent("cp-two-writers", 3, &[&[put("A")], &[put("B"), get()]])
        .describe("consistent: three nodes; two clients put, and one of them then gets")
        .sometimes("one node has two puts under way", |model| {
            model.running().any(|(_, node)| {
                let pending = node.volatile.pending.values();
                pending.filter(|request| request.call.is_write()).count() == 2
            })
        })
}

fn cp_puts_and_gets() -> Store {
    consistent("cp-puts-and-gets", 3, &[])
        .describe("consistent: three nodes; two clients put and then get, each at its own node")
        .client_at(N0, [put("A"), get()])
        .client_at(N2, [put("B"), get()])
}

fn cp_in_a_row() -> Store {
    consistent("cp-in-a-row", 3, &[&[put("A"), delete(), get()]])
        .describe("consistent: three nodes and a crash; a put, a delete and a get")
        .crashes(0..3, 1)
}

fn cp_crash_and_partition() -> Store {
    let model = consistent("cp-crash-and-partition", 3, &[&[put("A")], &[get()]])
        .describe("consistent: three nodes, a crash and a partition; a put and a get")
        .crashes(0..3, 1)
        .partitions(Partition::all(3), 1)
        .sometimes(
            "a crash leaves a put unanswered, and a get sees it",
            |model| {
                // A client gives up its request if the node at which it waits crashes.
                reads_unanswered_put(model.ghost)
                    && model.clients[0].waiting.is_none()
                    && crashed(model).any(|(node, disk)| disk.record(KEY).version() == (1, node))
            },
        );
    let name = "a node is cut off, and the others serve a put and a get without it";
    sometimes_cut_off(model, name, |model, cut_off| {
        let mut disks = model.durable_states();
        model.ghost.has_reply(1)
            && model.ghost.has_reply(2)
            && disks.all(|(node, disk)| disk.records.is_empty() == (node == cut_off))
    })
}

fn cp_timeouts() -> Store {
    impatient("cp-timeouts", 3, &[&[put("A"), get()]])
        .describe("consistent: three nodes; a put and then a get, either of which may be given up")
        .sometimes(observed("a put is given up, and takes effect"), |seen| {
            reads_unanswered_put(seen.ghost)
        })
}

fn cp_two_keys() -> Store {
    let other = Call::Put("y".into(), "B".into());
    consistent("cp-two-keys", 3, &[&[put("A")], &[other, get()]])
        .describe(
            "consistent: three nodes, of which n0 gets all calls; puts of two keys, and a get",
        )
        .contacts(N0.into())
}

fn cp_five_nodes() -> Store {
    consistent("cp-five-nodes", 5, &[])
        .describe("consistent: five nodes; a put at n0, and then a get at n0 or n1")
        .client_at(0..2, [put("A"), get()])
}

fn cp_alone() -> Store {
    impatient("cp-alone", 1, &[&[put("A"), get(), delete(), get()]])
        .describe("consistent: one node, which crashes twice")
        .crashes(0..1, 2)
}

fn cp_permanent_partitions() -> Store {
    properties::consistent_under_partitions(consistent(
        "cp-permanent-partitions",
        3,
        &[&[put("A")], &[get()]],
    ))
    .describe("consistent: three nodes; a put and a get; then any partition lasts")
}

// ---- The available mode ----

/// A model of the available mode, with at most one client at each node.
fn available(name: &str, count: usize, clients: &[(NodeId, &[Call])]) -> Store {
    let mut model = model(name, count, Cap::AVAILABLE, &[]);
    for (node, script) in clients {
        model = model.client_at(*node, script.to_vec());
    }
    if count == 2 {
        // The network repeats the first `Spread` of a write anyway, and no third node needs it
        // passed on. So anti-entropy matters only in the runs that check liveness.
        model = model.never(kind!(fire Timer::AntiEntropy));
    }
    properties::of_available(model).sometimes("a write reaches another node", |model| {
        let mut disks = model.durable_states();
        disks.any(|(node, disk)| disk.records.values().any(|record| record.writer != node))
    })
}

/// Requires that a node that is cut off and another node each have a write of their own.
fn diverging(model: Store) -> Store {
    let name = "both sides of a partition have accepted a write";
    sometimes_cut_off(model, name, |model, cut_off| {
        let writers: NodeSet = model
            .durable_states()
            .filter(|(node, disk)| disk.record(KEY).version() == (1, *node))
            .map(|(node, _)| node)
            .collect();
        writers.contains(cut_off) && writers.len() > 1
    })
}

fn ap() -> Store {
    let model = available("ap", 2, &[(N0, &[put("A")]), (N1, &[put("B")])])
        .describe("available: two nodes and a partition; each node gets a put")
        .partitions(Partition::all(2), 1);
    diverging(model)
}

fn ap_two_nodes() -> Store {
    let first = [put("A"), delete(), get()];
    let second = [get(), put("B"), get()];
    available("ap-two-nodes", 2, &[(N0, &first), (N1, &second)])
        .describe("available: two nodes and a crash; two clients put and get, and one deletes")
        .crashes(0..2, 1)
}

fn ap_crash_and_partition() -> Store {
    let second = [get(), put("B"), get()];
    let model = available(
        "ap-crash-and-partition",
        3,
        &[(N0, &[put("A")]), (N2, &second)],
    )
    .describe("available: three nodes, a crash and a partition; two clients put, and one gets")
    .crashes(0..3, 1)
    .partitions(Partition::all(3), 1);
    let name = "a node crashes with the only copy of an acknowledged write";
    diverging(model).sometimes(name, |model| {
        // A write is acknowledged in the step that stores it.
        crashed(model).any(|(_, disk)| !disk.records.is_empty())
            && model
                .running()
                .all(|(_, node)| node.durable.records.is_empty())
    })
}

fn ap_two_keys() -> Store {
    let second = [Call::Put("y".into(), "B".into()), get()];
    available("ap-two-keys", 2, &[(N0, &[put("A")]), (N1, &second)])
        .describe("available: each of two nodes is ahead of the other in one key")
}

fn ap_permanent_partitions() -> Store {
    let clients: [(_, &[_]); 2] = [(N0, &[put("A")]), (N2, &[delete()])];
    properties::available_under_partitions(available("ap-permanent-partitions", 3, &clients))
        .describe("available: three nodes; a put and a delete; then any partition lasts")
}

// ---- Other levels ----

/// A get may be local if every write reaches all nodes, even for a client that moves.
fn write_all() -> Store {
    let mode = Cap::new(Level::Local, Level::All);
    without_timeouts(model("write-all", 3, mode, &[&[put("A"), delete(), get()]]))
        .describe("local gets, and writes to all three nodes; a put, a delete and a get")
        .always(observed(READ_YOUR_WRITES), |seen| {
            properties::clients_read_their_writes(seen.ghost)
        })
        .outside_specification("a local get does not write its record back")
        .never(kind!(fire Timer::Retry))
        .never(kind!(fire Timer::GiveUp))
}

/// The models and seeded bugs of the CAP store.
pub fn protocol() -> Suite {
    let bugs = [
        unsafe_consistent_stores(),
        careless_consistent_stores(),
        stuck_consistent_stores(),
        broken_available_stores(),
        trade_offs(),
        lying_disks(),
    ];
    Suite {
        models: vec![
            Check::holds(cp),
            Check::holds(cp_two_gets),
            Check::holds_by_subsumption(cp_two_writers),
            Check::holds(cp_puts_and_gets),
            Check::holds(cp_in_a_row),
            Check::holds(cp_crash_and_partition),
            Check::holds(cp_timeouts),
            Check::holds(cp_two_keys),
            Check::holds_by_subsumption(cp_five_nodes),
            Check::holds(cp_alone),
            Check::holds(cp_permanent_partitions),
            Check::holds(ap),
            Check::holds(ap_two_nodes),
            Check::holds(ap_crash_and_partition),
            Check::holds(ap_two_keys),
            Check::holds(ap_permanent_partitions),
            Check::holds(write_all),
        ],
        bugs: bugs.into_iter().flatten().collect(),
        // These check that the reductions of the search are sound.
        soundness_checks: vec![
            SoundnessCheck::obsolete("obsolete in the consistent mode", || {
                impatient("", 2, &[&[put("A"), get()]]).crashes(0..1, 1)
            }),
            SoundnessCheck::obsolete("obsolete among three nodes", || {
                consistent("", 3, &[&[put("A")]])
            }),
            SoundnessCheck::obsolete("obsolete in the available mode", ap_two_nodes),
        ],
        ..Suite::named(
            "cap_store",
            "the CAP store: consistent or available, and never both during a partition",
        )
    }
    .narrated(include_str!("narrations.md"))
}

// ---- Seeded bugs ----

fn one_put() -> Store {
    consistent("", 3, &[&[put("A")]])
}

fn unsafe_consistent_stores() -> Vec<Check> {
    vec![
        violates(
            ON_A_MAJORITY,
            "majority-of-the-reachable",
            Bug::CountsOnlyReachable,
            one_put,
            "nodes that do not answer in time are not counted as members",
        ),
        violates(
            READ_YOUR_WRITES,
            "all-of-the-reachable",
            Bug::CountsOnlyReachable,
            || {
                let mode = Cap::new(Level::Local, Level::All);
                of_sessions(model("", 3, mode, &[&[put("A"), get()]]))
            },
            "gets are local, and a put needs all nodes but those that do not answer in time",
        ),
        violates(
            LINEARIZABLE,
            "reads-locally",
            Bug::ReadsLocally,
            cp,
            "a get does not count the answers, so the node's own copy is enough",
        ),
        violates(
            LINEARIZABLE,
            "no-write-back",
            Bug::NoWriteBack,
            cp_two_gets,
            "a get returns a value without writing it back to a majority",
        ),
        violates(
            LINEARIZABLE,
            "discarded-is-acknowledged",
            Bug::PutsWithoutQuery,
            || consistent("", 3, &[&[put("A"), put("B"), get()]]),
            "a put takes its time from its own node; the others discard it, and acknowledge it",
        ),
        violates(
            LINEARIZABLE,
            "unknown-reported-as-failed",
            Bug::UnknownReportedAsFailed,
            cp_timeouts,
            "a put whose record is already stored is refused as if it had no effect",
        ),
    ]
}

/// Mistakes about disks and about late messages.
fn careless_consistent_stores() -> Vec<Check> {
    vec![
        violates(
            ON_A_MAJORITY,
            "nothing-persisted",
            Bug::RecordsInMemory,
            || one_put().crashes(0..3, 1),
            "a restart forgets all records",
        ),
        violates(
            ON_A_MAJORITY,
            "numbers-reused",
            Bug::NumbersInMemory,
            || {
                let model = consistent("", 3, &[&[put("A"), put("B")]]);
                model.contacts(N0.into()).crashes(0..1, 1)
            },
            "operations are numbered anew after a restart, so an old acknowledgement counts again",
        ),
        violates(
            REFINES,
            "acknowledged-before-stored",
            Bug::AcknowledgesWithoutStoring,
            one_put,
            "a node acknowledges a record that is not on its disk",
        ),
        violates(
            RETURNS_ONCE,
            "answered-twice",
            Bug::AnswersTwice,
            one_put,
            "a call is answered again by every late acknowledgement",
        ),
    ]
}

fn stuck_consistent_stores() -> Vec<Check> {
    vec![
        violates(
            TOLERATES,
            "fixed-leader",
            Bug::FixedLeader,
            one_put,
            "only the leader n0 executes calls, and no other node ever takes its place",
        ),
        violates(
            RETURNS,
            "ignores-empty-replies",
            Bug::IgnoresEmptyReplies,
            one_put,
            "an answer without a value does not count",
        ),
        violates(
            ENDS_WHILE_PARTITION,
            "never-gives-up",
            Bug::NeverGivesUp,
            cp_permanent_partitions,
            "a node in a minority keeps its clients waiting for as long as the partition lasts",
        ),
        violates(
            SERVES_WHILE_PARTITION,
            "fixed-majority",
            Bug::AsksOnlyNextNode,
            cp_permanent_partitions,
            "a node always asks the same majority, instead of all nodes",
        ),
    ]
}

/// n1 puts twice. The client of n0 may read either value, and then puts one of its own.
fn overwrite() -> Store {
    let clients: [(_, &[_]); 2] = [(N0, &[get(), put("C")]), (N1, &[put("A"), put("B")])];
    available("", 2, &clients)
}

fn broken_available_stores() -> Vec<Check> {
    vec![
        violates(
            WRITES_ARE_NEWER,
            "local-counter",
            Bug::LocalCounter,
            overwrite,
            "the time of a record is the number of its writer's own writes",
        ),
        violates(
            STAYS,
            "puts-do-not-compare",
            Bug::StoresUnconditionally,
            overwrite,
            "times as in local-counter, and a put replaces even a newer record",
        ),
        violates(
            WRITES_ARE_NEWER,
            "wall-clock",
            Bug::WallClock,
            overwrite,
            "times are physical, and the clock of n1 is ahead",
        ),
        violates(
            CONVERGE,
            "no-tie-break",
            Bug::NoTieBreak,
            ap,
            "of two records with the same time, each node keeps the one that it has",
        ),
        violates(
            CONVERGE,
            "spreads-once",
            Bug::SpreadsOnce,
            ap,
            "a write is sent to the others once, and there is no anti-entropy",
        ),
        violates(
            CONVERGE,
            "stops-spreading",
            Bug::StopsSpreading,
            ap,
            "a node that hears from another empties its list of reachable nodes",
        ),
        violates(
            SPREADS_WHILE_PARTITION,
            "spreads-only-own-writes",
            Bug::SpreadsOnlyOwnWrites,
            ap_permanent_partitions,
            "anti-entropy does not pass on the records of other writers",
        ),
        violates(
            READ_YOUR_WRITES,
            "no-tombstones",
            Bug::NoTombstones,
            || available("", 2, &[(N0, &[put("A"), delete(), get()])]),
            "a delete removes the key and leaves no tombstone",
        ),
        violates(
            STAYS,
            "nothing-persisted-in-ap",
            Bug::RecordsInMemory,
            ap_two_nodes,
            "a restart forgets all records",
        ),
    ]
}

/// A model in which all client requests are made while one node is isolated, and every live node
/// must answer. If `property` is [`BOTH`], the replies must also be linearizable.
fn during_a_partition(property: Property, mode: Cap, scripts: &[&[Call]]) -> Store {
    let make = || {
        without_timeouts(model("", 3, mode, scripts))
            .partitions(isolations(), 1)
            .within("a node is isolated, or no client has called yet", |model| {
                model.adversary.partition.is_some() || model.ghost.operations().is_empty()
            })
    };
    let same = make();
    make().always(property, move |model| {
        (property != BOTH || is_linearizable(model.ghost)) && all_answer(&same, model)
    })
}

/// Checks in which the correct code violates a property that its mode does not guarantee.
fn trade_offs() -> Vec<Check> {
    let moving = |scripts: &[&[Call]]| model("", 2, Cap::AVAILABLE, scripts);
    vec![
        Check::violates(AVAILABLE, || {
            during_a_partition(AVAILABLE, Cap::CONSISTENT, &[&[put("A")]])
                .named("cp-in-a-minority")
                .describe("consistent: an isolated node cannot serve")
        }),
        Check::violates(BOTH, || {
            during_a_partition(BOTH, Cap::CONSISTENT, &[&[put("A")], &[get()]])
                .named("cp-is-not-both")
                .describe(
                    "the consistent mode is linearizable during a partition, and not available",
                )
        }),
        Check::violates(BOTH, || {
            during_a_partition(BOTH, Cap::AVAILABLE, &[&[put("A")], &[get()]])
                .named("ap-is-not-both")
                .describe(
                    "the available mode is available during a partition, and not linearizable",
                )
        }),
        Check::violates(LOCALLY, || {
            properties::local(one_put())
                .named("put-needs-a-majority")
                .describe("consistent: even without faults, a put waits for other nodes")
        }),
        Check::violates(LINEARIZABLE, move || {
            linearizable(moving(&[&[put("A")], &[get()]]))
                .named("ap-is-not-linearizable")
                .describe("available: a put has returned, and another node does not have it yet")
        }),
        Check::violates(READ_YOUR_WRITES, move || {
            of_sessions(moving(&[&[put("A"), get()]]))
                .named("ap-moving-writer")
                .describe("available: a client writes at one node and reads at another")
        }),
        Check::violates(MONOTONIC_READS, move || {
            of_sessions(moving(&[&[put("A")], &[get(), get()]]))
                .named("ap-moving-reader")
                .describe("available: a client reads at one node, and an older record at another")
        }),
    ]
}

/// Checks in which the correct code fails, because a disk loses acknowledged writes.
fn lying_disks() -> Vec<Check> {
    let lying = |model: Store| {
        let all = NodeSet::first(model.len());
        let model = model.crashes(all, 1).disk(DiskModel::Lying);
        DynModel::from(model).with_obsolete()
    };
    vec![
        Check::violates(LINEARIZABLE, move || {
            let model = consistent("lying-disk", 3, &[&[put("A"), get()]])
                .outside_specification("a disk loses acknowledged writes")
                .describe("consistent: a disk loses acknowledged writes");
            lying(model)
        }),
        Check::violates(ONE_VALUE, move || {
            let model = available("lying-disk-in-ap", 2, &[(N0, &[put("A"), put("B")])])
                .describe("available: a disk loses a write, so that its version is used twice");
            lying(model)
        }),
    ]
}
