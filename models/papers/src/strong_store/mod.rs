//! The models and seeded bugs of the chapter's strong store, `src/papers/src/strong_store.rs`.
//!
//! Every model checks the properties in `properties.rs`, that each step refines
//! `strong-store.spec`, and that requests return once faults end, even if a minority stays down.
//! The models differ in their [`Bounds`], their faults, and the requests of their clients.

mod abstraction;
mod bugs;
mod fault_effects;
mod obsolete;
mod properties;
mod state_view;

use quorate_checker::calls::{SERVES_WHILE_PARTITION, TOLERATES};
use quorate_checker::check::{SoundnessCheck, Suite};
use quorate_checker::model::DiskModel;
use quorate_checker::prefix::{N0, N1, N2, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;
use quorate_papers::strong_store::{Call, Message, Store, Term, Timer};

use crate::bug_helpers::violates;
pub use abstraction::SPECIFICATION;
use bugs::Bug;
use fault_effects::{
    blocking_a_cut_off_leader, crashing_a_majority, replacing_a_crashed_leader, restarting_a_leader,
};
use properties::{ONE_LEADER, ONE_VALUE, SURVIVES};

/// The key of all client requests, except in the model of two keys.
const KEY: &str = "x";

fn get() -> Call {
    Call::Get(KEY.into())
}

fn put(value: &str) -> Call {
    Call::Put(KEY.into(), value.into())
}

fn swap(expected: Option<&str>, new: &str) -> Call {
    Call::CompareAndSwap {
        key: KEY.into(),
        expected: expected.map(String::from),
        new: new.into(),
    }
}

/// The size of a model. The fair, fault-free runs that check liveness are not limited by it.
#[derive(Clone, Copy)]
struct Bounds {
    nodes: usize,
    /// The last term.
    terms: Term,
    /// Whether a leader's operation may time out at any moment.
    timeouts: bool,
}

const ONE_TERM: Bounds = Bounds {
    nodes: 3,
    terms: 1,
    timeouts: false,
};

const TWO_TERMS: Bounds = Bounds {
    terms: 2,
    ..ONE_TERM
};

const THREE_TERMS: Bounds = Bounds {
    terms: 3,
    ..ONE_TERM
};

const TIMEOUTS: Bounds = Bounds {
    timeouts: true,
    ..ONE_TERM
};

const ELECTION_OF_N0: &[PrefixStep<Message, Timer>] = &[
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N0, N2, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
];

impl Bounds {
    fn with_nodes(self, nodes: usize) -> Self {
        Self { nodes, ..self }
    }

    /// A model without crashes or partitions, in which each client makes its requests at any nodes.
    fn model(self, name: &str, scripts: &[&[Call]]) -> ModelOf<Store> {
        let all = NodeSet::first(self.nodes);
        let mut timers = format!("terms end at {}; no heartbeat is repeated", self.terms);
        let mut model = properties::safety(ClusterModel::of(name, self.nodes, Store));
        if !self.timeouts {
            timers += "; no call times out";
            model = model.never(kind!(fire Timer::GiveUp));
        }
        for script in scripts {
            model = model.client(script.to_vec());
        }
        if self.nodes > 2 {
            model = model.tolerates(all, self.nodes - all.majority());
        }
        if self.nodes == 2 {
            // The only follower has voted for the leader, so a heartbeat tells it nothing.
            model = model.never(kind!(deliver Message::Heartbeat));
        }
        model
            .refines(abstraction::refinement())
            .state_view(state_view::draw)
            .timers_fire_if(&timers, move |state, timer| match timer {
                Timer::Election => state.durable.term < self.terms,
                // The network repeats messages anyway.
                Timer::Heartbeat => false,
                Timer::GiveUp(_) => self.timeouts,
            })
            .never(kind!(fire Timer::Heartbeat))
            .drop_obsolete(obsolete::for_sender, obsolete::for_receiver)
            .random_calls(|draw| {
                let keys = &[KEY, "y", "z"][..=draw.shape.any_index(3)];
                let key = String::from(draw.rng.any_of(keys));
                let new = draw.id.to_string();
                // A swap can succeed only if it expects no value, or that of a recent request.
                let recent = draw.id.saturating_sub(1 + draw.rng.below(3));
                let expected = draw.rng.any_of(&[None, Some(recent)]);
                match draw.rng.below(7) {
                    0 => Call::Delete(key),
                    1 | 2 => Call::Get(key),
                    3 | 4 => Call::Put(key, new),
                    _ => Call::CompareAndSwap {
                        key,
                        expected: expected.map(|id| id.to_string()),
                        new,
                    },
                }
            })
    }

    /// A model that begins without a leader, so that all nodes are alike.
    fn leaderless(self, name: &str, scripts: &[&[Call]]) -> ModelOf<Store> {
        self.model(name, scripts)
            .symmetric(NodeSet::first(self.nodes))
    }

    /// A model of three nodes that begins when n0 leads term 1.
    fn led_by_n0(self, name: &str, scripts: &[&[Call]]) -> ModelOf<Store> {
        self.model(name, scripts)
            .begins_after("n0 is elected", ELECTION_OF_N0)
    }
}

/// Two clients make a request each. The `first` has reached the leader n0, which may be replaced.
fn during_a_call(name: &str, first: Call, second: Call) -> ModelOf<Store> {
    let steps = [ELECTION_OF_N0, &[client_calls(0, N0)]].concat();
    TWO_TERMS
        .model(name, &[&[first], &[second]])
        .begins_after("n0 is elected, and gets the first call", &steps)
}

fn new_leader() -> ModelOf<Store> {
    during_a_call("new-leader", put("A"), get())
        .describe("three nodes, whose leader may be replaced; one client puts, another gets")
        .sometimes(
            "a deposed leader is called",
            properties::deposed_leader_is_called,
        )
        .sometimes(
            "a new leader lacks a committed write",
            properties::leader_lacks_a_commit,
        )
        .sometimes(
            "a new leader finishes a prepared write",
            properties::leader_finishes_a_write,
        )
}

fn two_swaps() -> ModelOf<Store> {
    during_a_call("two-swaps", swap(None, "A"), swap(None, "B"))
        .describe("three nodes, whose leader may be replaced; two clients compete to create a key")
}

fn put_then_get() -> ModelOf<Store> {
    TWO_TERMS
        .leaderless("put-then-get", &[&[put("A"), get()]])
        .describe("three nodes, two terms; a put and then a get, each at any node")
}

fn crash() -> ModelOf<Store> {
    let model = ONE_TERM
        .leaderless("crash", &[&[put("A"), put("B")]])
        .describe("three nodes, one term and a crash; a client puts twice")
        .crashes(0..3, 1);
    restarting_a_leader(model)
}

fn crash_and_new_leader() -> ModelOf<Store> {
    let model = TWO_TERMS
        .leaderless("crash-and-new-leader", &[&[put("A")], &[get()]])
        .describe("three nodes, two terms and a crash; one client puts, another gets")
        .crashes(0..3, 1);
    replacing_a_crashed_leader(model)
}

fn crash_and_partition() -> ModelOf<Store> {
    let model = TWO_TERMS
        .with_nodes(2)
        .leaderless("crash-and-partition", &[&[put("A"), get()]])
        .describe("two nodes, two terms, a crash and a partition; a put and then a get")
        .crashes(0..2, 1)
        .partitions(Partition::all(2), 1);
    blocking_a_cut_off_leader(restarting_a_leader(model))
}

fn overlap() -> ModelOf<Store> {
    ONE_TERM
        .leaderless("overlap", &[&[put("A")], &[swap(Some("A"), "B")]])
        .describe("three nodes, one term; one client puts a value, and another swaps it")
        .sometimes(
            "a call builds on an uncommitted record",
            properties::prepares_overlap,
        )
        // This is less than the timeout of a client request, so a lost message must not cost the
        // reply.
        .returns_within(Duration::from_millis(900))
}

fn timeouts() -> ModelOf<Store> {
    TIMEOUTS
        .leaderless("timeouts", &[&[put("A"), put("B")]])
        .describe("three nodes, one term; two puts in a row, either of which may time out")
}

fn two_keys() -> ModelOf<Store> {
    let other = Call::Put("y".into(), "B".into());
    TWO_TERMS
        .with_nodes(2)
        .leaderless("two-keys", &[&[put("A")], &[other, get()]])
        .describe("two nodes, two terms; puts of two keys, and a get")
}

fn alone() -> ModelOf<Store> {
    let delete = Call::Delete(KEY.into());
    let calls = [
        put("A"),
        swap(None, "B"),
        swap(Some("A"), "C"),
        delete,
        get(),
    ];
    TWO_TERMS
        .with_nodes(1)
        .model("alone", &[&calls])
        .describe("one node and a crash; a client makes every kind of call")
        .crashes(0..1, 1)
}

/// The leader n0 gets the request of client 0, and makes a record that no other node has yet.
const FIRST_RECORD: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N1, pattern!(Message::Query { .. })),
    deliver(N1, N0, pattern!(Message::Answer { .. })),
];

const ELECTION_OF_N1: &[PrefixStep<Message, Timer>] = &[
    fire(N1, pattern!(Timer::Election)),
    deliver(N1, N0, pattern!(Message::RequestVote { .. })),
    deliver(N1, N2, pattern!(Message::RequestVote { .. })),
    deliver(N2, N1, pattern!(Message::Vote { .. })),
];

/// A model that begins after two compare-and-swaps have timed out: one that creates the key, and
/// the first of the `calls`.
fn after_two_swaps(bounds: Bounds, name: &str, calls: &[Call]) -> ModelOf<Store> {
    let first = swap(None, "A");
    let replies = [
        format!("{first:?} [call 1] gets a reply"),
        format!("{:?} [call 2] gets a reply", calls[0]),
    ];
    bounds
        .model(name, &[&[first], calls])
        .never(kind!(call Call::CompareAndSwap))
        .except(&replies[0])
        .except(&replies[1])
}

/// A deposed leader holds a higher version than the one that its successor commits.
fn lost_versions() -> ModelOf<Store> {
    const SECOND_RECORD: &[PrefixStep<Message, Timer>] = &[
        client_calls(1, N0),
        deliver(N0, N1, pattern!(Message::Query { round: 2, .. })),
        deliver(N1, N0, pattern!(Message::Answer { round: 2, .. })),
    ];
    after_two_swaps(
        TWO_TERMS,
        "lost-versions",
        &[swap(Some("A"), "B"), put("C"), get()],
    )
    .describe("three nodes; the first leader alone holds two swaps; then a put and a get")
    .begins_after(
        "n0 is elected, prepares two swaps that reach nobody, and is replaced by n1",
        &[ELECTION_OF_N0, FIRST_RECORD, SECOND_RECORD, ELECTION_OF_N1].concat(),
    )
    .never(kind!(fire Timer::Election))
    .sometimes(
        "a version is lost to a lower one that a later term commits",
        properties::term_beats_version,
    )
}

/// Two deposed leaders hold conflicting records, and a query of the third leader may find either.
fn rival_records() -> ModelOf<Store> {
    const RIVAL_AND_THIRD_TERM: &[PrefixStep<Message, Timer>] = &[
        client_calls(1, N1),
        deliver(N1, N2, pattern!(Message::Query { .. })),
        deliver(N2, N1, pattern!(Message::Answer { .. })),
        fire(N2, pattern!(Timer::Election)),
        deliver(N2, N1, pattern!(Message::RequestVote { .. })),
    ];
    after_two_swaps(
        THREE_TERMS,
        "rival-records",
        &[swap(None, "B"), get(), get()],
    )
    .describe("three nodes; two leaders have each prepared a swap; then two gets at a third")
    .begins_after(
        "n0 and n1 lead in turn, each prepares a swap on its own disk, and n2 campaigns",
        &[
            ELECTION_OF_N0,
            FIRST_RECORD,
            ELECTION_OF_N1,
            RIVAL_AND_THIRD_TERM,
        ]
        .concat(),
    )
}

/// A model in which a new client request must be served while `partition` affects any one node.
fn under_partitions(name: &str, partition: fn(NodeId) -> Partition) -> ModelOf<Store> {
    let partitions = NodeSet::first(3).iter().map(partition).collect();
    let to_elect = Duration::from_secs(2);
    TWO_TERMS
        .leaderless(name, &[&[put("A")]])
        .describe("three nodes, two terms and a put; then any node stays isolated")
        .serves_despite(partitions, to_elect, get())
}

/// The models and seeded bugs of the strong store.
pub fn protocol() -> Suite {
    let bugs = [
        election_bugs(),
        query_bugs(),
        write_bugs(),
        timeout_bugs(),
        limits(),
    ];
    Suite {
        models: models().into_iter().chain(deep_models()).collect(),
        bugs: bugs.into_iter().flatten().collect(),
        // These check that the reductions of the search are sound.
        soundness_checks: vec![
            SoundnessCheck::obsolete("obsolete among three nodes", || {
                TIMEOUTS.model("", &[&[put("A")]])
            }),
            SoundnessCheck::obsolete("obsolete after a crash and in a later term", || {
                let model = TWO_TERMS.with_nodes(2).model("", &[&[put("A"), get()]]);
                model.crashes(0..2, 1)
            }),
            SoundnessCheck::symmetric("nodes are symmetric", || {
                TWO_TERMS.leaderless("", &[&[put("A")]])
            }),
        ],
        ..Suite::named(
            "strong_store",
            "the strong store: two phases, a majority, and terms that fence off old leaders",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    vec![
        Check::holds(new_leader),
        Check::holds(put_then_get),
        Check::holds(two_swaps),
        Check::holds(crash),
        Check::holds(crash_and_partition),
        Check::holds(overlap),
        Check::holds(timeouts),
        Check::holds(two_keys),
        Check::holds(alone),
        Check::holds(lost_versions),
        Check::holds(rival_records),
        Check::holds(|| under_partitions("permanent-partitions", Partition::Isolate)),
        Check::holds_by_subsumption(crash_and_new_leader),
    ]
}

fn deep_models() -> [Check; 7] {
    let models: [fn() -> ModelOf<Store>; _] = [
        || {
            THREE_TERMS
                .leaderless("three-terms", &[&[put("A")], &[put("B")]])
                .describe("three nodes, three terms; two clients put")
        },
        || {
            let model = THREE_TERMS
                .leaderless("three-terms-and-a-crash", &[&[put("A")], &[get()]])
                .describe("three nodes, three terms and a crash; one client puts, another gets")
                .crashes(0..3, 1);
            replacing_a_crashed_leader(model)
        },
        || {
            let model = TWO_TERMS
                .leaderless("two-crashes", &[&[put("A")], &[get()]])
                .describe("three nodes, two terms and two crashes; one client puts, another gets")
                .crashes(0..3, 2);
            crashing_a_majority(model)
        },
        || {
            TWO_TERMS
                .leaderless("two-gets", &[&[put("A")], &[get(), get()]])
                .describe("three nodes, two terms; one client puts, another gets twice")
        },
        || {
            TWO_TERMS
                .leaderless(
                    "swaps",
                    &[&[swap(None, "A")], &[swap(Some("A"), "B"), get()]],
                )
                .describe("three nodes, two terms; two clients swap, and one of them then gets")
        },
        || {
            TWO_TERMS
                .with_nodes(4)
                .leaderless("four-nodes", &[&[put("A")], &[get()]])
                .describe("four nodes, two terms; one client puts, another gets")
        },
        || {
            TWO_TERMS
                .with_nodes(5)
                .leaderless("five-nodes", &[&[put("A")]])
                .describe("five nodes, two terms; a client puts")
        },
    ];
    models.map(|model| Check::holds_by_subsumption(model).deep())
}

// ---- Seeded bugs ----

fn one_put() -> ModelOf<Store> {
    ONE_TERM.model("", &[&[put("A")]])
}

fn two_puts() -> ModelOf<Store> {
    ONE_TERM.led_by_n0("", &[&[put("A"), put("B")]])
}

fn election_bugs() -> Vec<Check> {
    vec![
        violates(
            ONE_LEADER,
            "leads-without-votes",
            Bug::LeadsWithoutVotes,
            one_put,
            "a node without a leader leads at once, without votes",
        ),
        violates(
            TOLERATES,
            "fixed-leader",
            Bug::FixedLeader,
            one_put,
            "n0 is the leader, and no other node ever takes its place",
        ),
        violates(
            ONE_LEADER,
            "vote-forgotten",
            Bug::VoteForgotten,
            crash,
            "the vote is not on disk, so a node votes again after a restart",
        ),
        violates(
            ONE_LEADER,
            "term-forgotten",
            Bug::TermForgotten,
            crash,
            "neither the vote nor the term is on disk",
        ),
        violates(
            SURVIVES,
            "leads-after-restart",
            Bug::LeadsAfterRestart,
            || two_puts().crashes(0..1, 1),
            "a leader goes on after a restart, and counts old answers for a new round",
        ),
        violates(
            LINEARIZABLE,
            "no-fencing",
            Bug::NoFencing,
            || {
                TWO_TERMS
                    .led_by_n0("", &[])
                    .client_at(N0, [swap(None, "A")])
                    .client_at(N1, [swap(None, "B")])
            },
            "nodes obey leaders of earlier terms, so that two write at once",
        ),
    ]
}

fn query_bugs() -> Vec<Check> {
    vec![
        violates(
            LINEARIZABLE,
            "gets-unconfirmed",
            Bug::GetsUnconfirmed,
            put_then_get,
            "a leader answers gets from its own disk, without a query",
        ),
        violates(
            LINEARIZABLE,
            "new-leader-skips-query",
            Bug::NewLeaderSkipsQuery,
            two_swaps,
            "a new leader goes by its own disk, and overwrites what was committed",
        ),
        violates(
            LINEARIZABLE,
            "ignores-prepared",
            Bug::IgnoresPrepared,
            new_leader,
            "a new leader takes the prepared records of other nodes for aborted ones",
        ),
        violates(
            LINEARIZABLE,
            "presumes-commit",
            Bug::PresumesCommit,
            rival_records,
            "a new leader takes the prepared records of other nodes for committed ones",
        ),
        violates(
            LINEARIZABLE,
            "highest-version-wins",
            Bug::HighestVersionWins,
            lost_versions,
            "a query takes the record with the highest version, whatever its term",
        ),
    ]
}

fn write_bugs() -> Vec<Check> {
    vec![
        violates(
            SURVIVES,
            "ignores-replies",
            Bug::IgnoresReplies,
            one_put,
            "a leader commits without waiting for acknowledgements",
        ),
        violates(
            SURVIVES,
            "prepare-stores-nothing",
            Bug::PrepareStoresNothing,
            one_put,
            "a node acknowledges a prepare, and stores nothing",
        ),
        violates(
            SURVIVES,
            "arrival-wins",
            Bug::ArrivalWins,
            two_puts,
            "a node keeps whichever record arrives last",
        ),
        violates(
            SURVIVES,
            "no-decision-log",
            Bug::NoDecisionLog,
            || two_puts().crashes(0..1, 1),
            "a leader keeps its own writes only in memory",
        ),
        violates(
            ONE_VALUE,
            "versions-from-clock",
            Bug::VersionsFromClock,
            two_puts,
            "versions are milliseconds, and two writes may share one",
        ),
    ]
}

fn timeout_bugs() -> Vec<Check> {
    vec![
        violates(
            RETURNS,
            "no-retries",
            Bug::NoRetries,
            overlap,
            "a lost request is not sent again, so its call waits until it times out",
        ),
        violates(
            SURVIVES,
            "counts-only-reachable",
            Bug::CountsOnlyReachable,
            timeouts,
            "nodes that do not answer in time are not counted as members",
        ),
        violates(
            LINEARIZABLE,
            "abort-undoes-nothing",
            Bug::UnknownReportedAsFailed,
            || TIMEOUTS.leaderless("", &[&[put("A"), get()]]),
            "after a timeout a leader reports a write as failed, and does not undo it",
        ),
        violates(
            LINEARIZABLE,
            "unknown-reported-as-failed",
            Bug::UnknownReportedAsFailed,
            new_leader,
            "a deposed leader reports a write of unknown outcome as failed",
        ),
        violates(
            SURVIVES,
            "abort-by-key",
            Bug::AbortByKey,
            || TIMEOUTS.led_by_n0("", &[&[put("A"), put("B")]]),
            "an abort, sent as a prepare of version 0, removes whatever is prepared of its key",
        ),
    ]
}

/// The correct code, under faults that it is not designed to tolerate.
fn limits() -> Vec<Check> {
    vec![
        Check::violates(SURVIVES, || {
            let model = one_put()
                .named("lying-disk")
                .describe("a disk loses acknowledged writes")
                .crashes(0..3, 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses acknowledged writes");
            DynModel::from(model).with_obsolete()
        }),
        Check::violates(SERVES_WHILE_PARTITION, || {
            under_partitions("deaf-node", Partition::Deaf)
                .describe("no bug: a node that hears nothing begins one election after another")
        }),
    ]
}
