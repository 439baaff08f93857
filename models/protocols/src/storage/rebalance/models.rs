//! Models of reads and writes during ring changes.

use quorate_protocols::storage::database::{self, Level};
use quorate_protocols::storage::rebalance::{Durable, Rebalance, Step, Timer, WriteQuorum};
use quorate_protocols::values::clock::Vector;

use super::bugs::{Ablation, Bug, Rule};
use super::script::Op::{Read, Write};
use super::script::Script;
use super::{
    CALLS_RETURN, CONVERGE, Change, ENDS, FIRST, HINTED, IN_ORDER, MONOTONIC, Model, REGULAR,
    ROUNDS, Scenario, State, changing, scenario, stage_on, stages,
};
use crate::common::prelude::*;
use crate::storage::database::{History, KEY};

const NOTHING: &[Script] = &[&[]];
const WRITE: &[Script] = &[&[Write]];
const WRITE_AND_READ: &[Script] = &[&[Write, Read]];
pub(super) const WRITE_AND_READ_TWICE: &[Script] = &[&[Write, Read, Read]];

const fn two_replicas(clients: &'static [Script]) -> Scenario {
    Scenario {
        factor: 2,
        ..scenario(Change::Join, clients)
    }
}

fn node(id: u64) -> NodeSet {
    NodeSet::from_iter([NodeId(id)])
}

/// A scenario with a write at level ONE at the node `contact`, while another node joins.
fn level_one(contact: u64) -> Scenario {
    let join = scenario(Change::Join, WRITE).with_retries().at(contact);
    Scenario {
        level: Level::One,
        ..join
    }
}

/// The reads and writes of each client. Each write has a different value.
fn scripts(scenario: Scenario) -> Vec<Vec<database::Call>> {
    let call = |call_id: u64, op| {
        let key = KEY.into();
        let level = scenario.level;
        match op {
            Write => database::Call::Write {
                call_id,
                now: 0,
                writes: vec![(key, Some(call_id.to_string()))],
                level,
                context: Vector::new(),
            },
            Read => database::Call::Read {
                call_id,
                key,
                level,
            },
        }
    };
    (0..)
        .step_by(10)
        .zip(scenario.clients)
        .map(|(first, ops)| {
            let calls = (first..).zip(ops.iter().copied());
            calls.map(|(id, op)| call(id, op)).collect()
        })
        .collect()
}

pub(super) fn model(name: &str, scenario: Scenario, make: Make<'_, Rebalance>) -> Model<History> {
    let scripts = scripts(scenario);
    changing(name, scenario, scripts, History::default(), make)
        .always(observed(REGULAR), |seen| {
            !seen.ghost.calls.violations.of(REGULAR)
        })
        .always(observed(MONOTONIC), |seen| {
            !seen.ghost.calls.violations.of(MONOTONIC)
        })
        .sometimes(
            observed("the ring has changed, and a read returns a write"),
            |seen| seen.ghost.is_crossed,
        )
        .sometimes(
            observed("a read finds a write that has not returned"),
            |seen| seen.ghost.calls.is_found_early,
        )
}

/// A model in which a write at level ONE reaches all new replicas once faults end, by hints alone
/// or by anti-entropy alone.
fn repairing(
    name: &str,
    property: Property,
    scenario: Scenario,
    make: Make<'_, Rebalance>,
) -> Model<History> {
    let last = scenario.last();
    let scripts = scripts(scenario);
    changing(name, scenario, scripts, History::default(), make)
        .recovers(property, ROUNDS, move |snapshot| {
            let is_over = stages(snapshot).all(|stage| stage == last);
            !is_over || have_newest(snapshot, scenario)
        })
        // Hints do not expire until faults end.
        .fires_only_in_fair_suffix("polls and the expiry of hints", |timer| {
            matches!(
                timer,
                Timer::Poll | Timer::Database(database::Timer::Expire)
            )
        })
        .sometimes("the write is at one replica alone", move |snapshot| {
            let has_it =
                |(_, durable): &(NodeId, &Durable)| !durable.database.table.cells.is_empty();
            snapshot.durable_states().filter(has_it).count() == 1
        })
}

/// True if all replicas in the last ring have the newest write that was ever given a stamp.
fn have_newest(snapshot: &State<'_, History>, scenario: Scenario) -> bool {
    let newest = snapshot
        .durable_states()
        .map(|(_, durable)| durable.database.time)
        .max();
    let replicas = scenario.replicas(scenario.last());
    let mut disks = snapshot.durable_states();
    disks.all(|(node, durable)| {
        let stamp = durable.database.table.cell(KEY).stamp();
        let time = stamp.map_or_default(|stamp| stamp.time);
        !replicas.contains(node) || Some(time) == newest
    })
}

/// The typical effect of a crash, which each model that is named after one must reach.
const INTERRUPTED_JOIN: &str = "the joining node crashes with a key, before reads switch to it";

fn has_interrupted_join(snapshot: &State<'_, History>, joiner: NodeId) -> bool {
    crashed(snapshot).any(|(node, durable)| {
        node == joiner
            && stage_on(durable).step == Step::Announced
            && durable.database.table.has_value(KEY)
    })
}

/// True if a write is pending at a node that has learned a step, and has reached a replica that has
/// learned none. Nodes ignore the messages of other stages, so the write began before that step.
fn has_restarted_write(snapshot: &State<'_, History>) -> bool {
    let is_pending_later = snapshot
        .running()
        .filter(|(_, state)| stage_on(&state.durable) > FIRST)
        .flat_map(|(_, state)| state.volatile.database.pending.values())
        .any(|pending| matches!(pending.task, database::Task::Write(_)));
    is_pending_later
        && snapshot
            .durable_states()
            .any(|(_, durable)| stage_on(durable) == FIRST && durable.database.table.has_value(KEY))
}

fn correct(name: &str, scenario: Scenario) -> Model<History> {
    let model = model(name, scenario, &Variant::correct);
    // The timer that delivers hints would only resend handed-over values that are already in the
    // network.
    scenario
        .reduce(model)
        .never(kind!(fire Timer::Database, database::Timer::Deliver))
}

pub(super) fn buggy(name: &str, scenario: Scenario, bug: Bug) -> Model<History> {
    scenario.reduce_bug(model(name, scenario, &with(bug)), bug)
}

/// A join with one rule left out.
fn without(rule: Rule, name: &str, clients: &'static [Script]) -> Model<History> {
    let bug = Bug::Without(Ablation::of(rule));
    buggy(name, scenario(Change::Join, clients), bug)
}

pub(super) fn models() -> Vec<Check> {
    let join = scenario(Change::Join, WRITE_AND_READ_TWICE);
    let two = two_replicas(WRITE_AND_READ);
    vec![
        Check::holds_by_subsumption(move || {
            correct("join", join).describe(
                "a node joins three; a client writes and reads twice, at any of two nodes",
            )
        })
        .deep(),
        Check::holds_by_subsumption(move || {
            let write_quorum = WriteQuorum::PlusPending;
            let join = Scenario {
                write_quorum,
                ..join.at(1)
            };
            correct("quorum-plus-pending", join)
                .describe("a write needs a quorum of all replicas and one more for the pending one")
        }),
        Check::holds_by_subsumption(move || {
            let change = Change::Leave;
            correct("leave", Scenario { change, ..two })
                .describe("one of three nodes leaves, with two replicas; a client writes and reads")
        }),
        Check::holds(|| {
            let join = scenario(Change::Join, WRITE_AND_READ).with_retries().at(1);
            correct("restarted-operations", join)
                .describe("a client writes and reads at one node, which restarts its operations")
                // A write has returned before the read begins.
                .except("a read finds a write that has not returned")
                .sometimes("a step of the change restarts a write", has_restarted_write)
        }),
        Check::holds_by_subsumption(move || {
            let change = Change::JoinAndLeave;
            correct("join-and-leave", Scenario { change, ..two })
                .describe("a node joins two and leaves again; a client writes and reads")
        }),
        Check::holds_by_subsumption(|| {
            let join = scenario(Change::Join, WRITE_AND_READ).at(1);
            correct("crash", join.with_crash(node(3)))
                .describe(
                    "a node joins three, and crashes once; a client writes and reads at one node",
                )
                .sometimes(INTERRUPTED_JOIN, move |snapshot| {
                    has_interrupted_join(snapshot, join.joiner())
                })
        }),
        Check::holds_by_subsumption(move || {
            correct("any-crash", two.with_crash(NodeSet::first(3)))
                .describe("a node joins two; any member crashes once; a client writes and reads")
                .sometimes(INTERRUPTED_JOIN, move |snapshot| {
                    has_interrupted_join(snapshot, two.joiner())
                })
        }),
        Check::holds(|| {
            let hints = Scenario {
                hints: true,
                ..level_one(0)
            };
            hints
                .reduce(repairing("hinted", HINTED, hints, &Variant::correct))
                .describe("a client writes at ONE, and the hint reaches the joining node, too")
        }),
        Check::holds(|| {
            let compared = Scenario {
                anti_entropy: true,
                ..level_one(1)
            };
            compared
                .reduce(repairing(
                    "anti-entropy",
                    CONVERGE,
                    compared,
                    &Variant::correct,
                ))
                .fires_only_in_fair_suffix("all", |_| true)
                .describe("a client writes at ONE, and replicas compare what they share")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    [ablations(), steps(), cleanup()]
        .into_iter()
        .flatten()
        .collect()
}

/// Seeded bugs that each leave out one rule of ring changes, and a bug that streams no keys at all.
fn ablations() -> Vec<Check> {
    vec![
        Check::violates(REGULAR, || {
            without(Rule::FencedWrites, "unfenced-writes", WRITE_AND_READ)
                .describe("a replica that knows of the change stores a write of an earlier stage")
        }),
        Check::violates(REGULAR, || {
            without(Rule::FencedReads, "unfenced-reads", WRITE_AND_READ)
                .describe("a replica that knows of the switch answers reads by the old ring")
        }),
        Check::violates(REGULAR, || {
            let rule = Rule::CountedPending;
            without(rule, "pending-not-counted", WRITE_AND_READ).describe(
                "a quorum of the old replicas acknowledges a write, without the pending one",
            )
        }),
        Check::violates(REGULAR, || {
            let rule = Rule::StreamedFromQuorum;
            without(rule, "streamed-from-one", WRITE_AND_READ)
                .describe("a pending replica streams its keys from one old replica")
        }),
        Check::violates(MONOTONIC, || {
            let rule = Rule::RepairedPending;
            without(rule, "pending-not-repaired", WRITE_AND_READ_TWICE)
                .describe("a read repairs a quorum of the old replicas, and not the pending one")
        }),
        Check::violates(REGULAR, || {
            without(Rule::Barrier, "no-barrier", WRITE_AND_READ)
                .describe("the old ring is given up as soon as reads have switched")
        }),
        Check::violates(REGULAR, || {
            let join = scenario(Change::Join, WRITE_AND_READ);
            buggy("nothing-streamed", join, Bug::NothingStreamed)
                .describe("the ring has one more node, and no keys are streamed to it")
        }),
    ]
}

/// Seeded bugs that forget steps or lose messages.
fn steps() -> Vec<Check> {
    let crash = scenario(Change::Join, WRITE_AND_READ).with_crash(node(0));
    vec![
        Check::violates(IN_ORDER, || {
            let join = scenario(Change::Join, NOTHING);
            buggy("older-step", join, Bug::OlderStep)
                .describe("a node goes back to an earlier step that arrives again")
        }),
        Check::violates(REGULAR, move || {
            model("lying-disk", crash.at(0), &Variant::correct)
                .disk(DiskModel::Lying)
                .describe("a disk loses what it acknowledged")
        }),
        Check::violates(ENDS, || {
            let join = scenario(Change::Join, NOTHING);
            buggy("no-polls", join, Bug::NoPolls).describe("nodes do not poll for lost steps")
        }),
        Check::violates(CALLS_RETURN, || {
            let join = scenario(Change::Join, WRITE).with_retries();
            buggy("no-retries", join, Bug::NoRetries)
                .describe("lost messages of the database are not sent again")
        }),
    ]
}

/// Seeded bugs that keep or lose cells and hints.
fn cleanup() -> Vec<Check> {
    vec![
        Check::violates(HINTED, || {
            let hints = true;
            let bug = Bug::HintsNotRedirected;
            let hints = Scenario {
                hints,
                ..level_one(0)
            };
            let model = repairing("hints-not-redirected", HINTED, hints, &with(bug));
            hints
                .reduce_bug(model, bug)
                .describe("a hint stays addressed to the replicas of its time")
        }),
        Check::violates(ENDS, || {
            buggy("not-handed-over", two_replicas(WRITE), Bug::NotHandedOver)
                .describe("a node keeps the cells that it no longer replicates")
        }),
        Check::violates(CONVERGE, || {
            let anti_entropy = true;
            let bug = Bug::DropsOnlyCopy;
            let compared = Scenario {
                anti_entropy,
                ..level_one(1)
            };
            let model = repairing("drops-only-copy", CONVERGE, compared, &with(bug));
            compared
                .reduce_bug(model, bug)
                .fires_only_in_fair_suffix("all", |_| true)
                .describe(
                    "a node drops a write that no other node has, since it no longer replicates it",
                )
        }),
    ]
}

pub(super) fn soundness_check() -> SoundnessCheck {
    SoundnessCheck::obsolete("obsolete reads and writes", || {
        correct("", two_replicas(WRITE_AND_READ).at(0))
    })
}
