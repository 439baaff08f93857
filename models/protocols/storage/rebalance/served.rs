//! Worlds of the machine that `quorate serve` runs: [`Rebalance::new`], with smaller sizes.
//!
//! With hints, anti-entropy and the collection of tombstones all on, a cluster has too many states
//! to search from empty disks. So each world explores only the messages and timers of one
//! mechanism, which its description names. The other mechanisms run in the *recovery*: the fair,
//! fault-free run that the checker makes from every reachable state. In the recovery the clients
//! continue their scripts, each answer is checked, and the cluster must become quiescent with the
//! right data.
//!
//! A *spare* is a node that may join the ring later. A *hint* is a write that its coordinator keeps
//! for the replicas that missed it. A *fence* is a stamp up to which a replica rejects writes, so
//! that tombstones can be collected.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;

use quorate_checker::prefix::{N0, N1, N2, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::refinement::REFINES;
use quorate_storage::database::{
    self, Database, Failure, Hints, KEY_BYTES_MAX, Level, Limits, Phase, Seen, Task, Token,
    VALUE_BYTES_MAX, WRITE_KEYS_MAX,
};
use quorate_storage::rebalance::{
    Call, Durable, Event, Message, Proposal, Rebalance, Step, Stream, Timer,
};
use quorate_values::kv::Operation;
use quorate_values::merkle::keyed::Shape;
use quorate_values::ring::Rack;

use super::abstraction::refinement_after_first_boot;
use super::history::History;
use super::log::{AGREE, TRUE, agree};
use super::{IN_ORDER, Model, RING_CHANGES, State, is_quiet, stage_on};
use crate::database::properties::{
    CONVERGE, LINEARIZABLE, MONOTONIC, REGULAR, RETURN_ONCE, SERVED, SERVES_UNDER_CUTS, SETTLED,
    VISIBLE,
};
use crate::database::{is_served, new_write, transactions};
use crate::prelude::*;

mod bugs;
mod calls;
mod cleanup;
mod collection;
mod contention;
mod cuts;
mod deployment;
mod ledger;
mod members_down;
mod placement;
mod probes;
mod properties;
mod regressions;
mod steps;

use bugs::Bug;
use calls::{
    at_time, batch_of, change, command, compare_and_set, delete, numbered, read, read_in_session,
    serial_read, write,
};
use deployment::{Deployment, Stored, join, nodes, stamp, stored};
use ledger::Ledger;
use placement::{PLACED, is_placed};
use probes::{IGNORED, LIMITED, Probed, REFUSED};
use properties::{AS_ONE_MAP, KEPT, PROMPT, RESTS, TIMED};
use regressions::Described;
pub use regressions::Regression;

/// The time limit of a recovery: enough for three collections of tombstones, and for the repair
/// that precedes them.
const RECOVERY: Duration = Duration::from_secs(20);

const COLLECT: Timer = Timer::Database(database::Timer::Collect);
const FINISH: Timer = Timer::Database(database::Timer::Finish);
const EXPIRE: Timer = Timer::Database(database::Timer::Expire);

/// A Merkle tree that branches as soon as it has two keys.
const NARROW: Shape = Shape {
    fan_bits: 1,
    bucket_max: 1,
};

/// A client, which may call any of the nodes in `contacts`.
struct Client {
    contacts: &'static [u64],
    calls: Vec<Call>,
}

fn client(contacts: &'static [u64], calls: impl IntoIterator<Item = Call>) -> Client {
    let calls = calls.into_iter().collect();
    Client { contacts, calls }
}

/// The settings of node 0. The settings of the other nodes differ only in `me`.
fn settings<G: Ghost<Variant<Database>>>(world: &Model<G>) -> Rebalance {
    let first = world.machines().next().expect("there is a member");
    first.machine().clone()
}

/// Returns a predicate that is true once all clients have finished their scripts.
fn scripts_ended<G: Ghost<Variant<Database>>>(
    world: &Model<G>,
) -> impl Fn(&State<'_, G>) -> bool + use<G> {
    let lengths: Vec<usize> = world.clients().map(|(_, calls)| calls.len()).collect();
    move |snapshot| {
        let mut clients = snapshot.clients.iter().zip(&lengths);
        nobody_waits(snapshot.clients) && clients.all(|(at, length)| at.next as usize == *length)
    }
}

/// A world with the properties that apply whatever the history variable `ghost` is. `is_right`
/// checks that history and the disks once the cluster has become quiescent.
fn world<G: Ghost<Variant<Database>>>(
    name: &str,
    deployment: &Deployment,
    clients: Vec<Client>,
    ghost: G,
    is_right: fn(&Rebalance, &properties::Nodes<'_>, &G) -> bool,
    make: Make<'_, Rebalance>,
) -> Model<G> {
    let all = deployment.nodes();
    let history = History::new(all.len(), true, ghost);
    let mut world = World::new(name, deployment.machines(make), history);
    world = match deployment.spares {
        0 => world.refines(refinement_after_first_boot()),
        _ => world.outside_specification(RING_CHANGES),
    };
    let mut call_ids = 1..;
    for Client { contacts, calls } in clients {
        let calls = calls.into_iter().zip(&mut call_ids);
        world = world.client_at(nodes(contacts), calls.map(|(call, id)| numbered(id, call)));
    }
    let fires = deployment.fires;
    let tolerated = (deployment.members.min(3) - 1) / 2;
    let timed = settings(&world);
    let resting = settings(&world);
    let has_ended = scripts_ended(&world);
    world
        .fires_only_in_recovery("TODO", move |timer| !fires(timer))
        .always(of_nodes(TIMED), move |nodes| {
            properties::are_timed(&timed, nodes)
        })
        .recovers_with(
            RESTS,
            RECOVERY,
            move |snapshot| {
                let nodes: Vec<_> = snapshot.nodes().collect();
                has_ended(snapshot)
                    && properties::is_at_rest(&resting, &nodes)
                    && is_right(&resting, &nodes, &snapshot.ghost.calls)
            },
            quorate_checker::property::Recovery::without_messages,
        )
        .recovers_with(SERVED, RECOVERY, is_quiet, |recovery| {
            recovery
                .without_history()
                .without_calls()
                .without_messages()
                .despite(tolerated, all)
                .then_serves(
                    all,
                    Call::Database(new_write()),
                    |event| matches!(event, Event::Database(event) if is_served(event)),
                )
        })
}

/// A world whose answers and disks are compared with a [`Ledger`].
fn ledgered(
    name: &str,
    deployment: &Deployment,
    clients: Vec<Client>,
    make: Make<'_, Rebalance>,
) -> Model<Ledger> {
    // No retry timer fires before the recovery, and in the recovery a call has all the time that it
    // needs. So a call may fail only because a fence rejects it, unless the world permits timeouts.
    let is_right = |machine: &Rebalance, nodes: &properties::Nodes<'_>, ledger: &Ledger| {
        !ledger.has_false_answer
            && (ledger.may_time_out || ledger.failures.iter().all(|it| *it == Failure::TooOld))
            && properties::is_kept(machine, nodes, ledger)
    };
    let ledger = Ledger::new(&deployment.stored);
    let world = world(name, deployment, clients, ledger, is_right, make);
    let keeping = settings(&world);
    let reading = settings(&world);
    let stored = deployment.stored.clone();
    world
        .always(observed(AS_ONE_MAP), |seen| {
            !seen.ghost.calls.has_false_answer
        })
        .always(KEPT, move |state| {
            let nodes: Vec<_> = state.nodes().collect();
            properties::is_kept(&keeping, &nodes, &state.ghost.calls)
        })
        .always(VISIBLE, move |state| {
            let nodes: Vec<_> = state.nodes().collect();
            properties::is_visible(&reading, &nodes, &state.ghost.calls, &stored)
        })
}

/// Adds [`PROMPT`]: from an idle cluster in which no call has failed, the remaining calls succeed
/// before any timer fires.
fn prompt(world: Model<Ledger>) -> Model<Ledger> {
    let is_healthy = |snapshot: &State<'_, Ledger>| {
        let ledger = &snapshot.ghost.calls;
        !ledger.has_refusal
            && ledger.failures.is_empty()
            && snapshot
                .ghost
                .answers
                .values()
                .all(|answer| answer.is_chosen)
            && properties::is_idle(&snapshot.nodes().collect::<Vec<_>>())
    };
    let has_ended = scripts_ended(&world);
    world.recovers_with(
        PROMPT,
        0,
        move |snapshot| has_ended(snapshot) && is_healthy(snapshot),
        |recovery| recovery.when(is_healthy).without_messages(),
    )
}

/// Adds a property that must hold at each running node. `holds` is slow, so its result is cached by
/// the hash of `relevant`, which must return every value that `holds` depends on.
fn of_each_node<T: Hash>(
    world: Model<Ledger>,
    name: &'static str,
    relevant: impl Fn(Probed<'_>) -> T + Send + Sync + 'static,
    holds: fn(Probed<'_>) -> bool,
) -> Model<Ledger> {
    let unbounded = |it: &Variant<Rebalance>| it.seeded_in(it.machine().clone());
    let machines: Vec<Variant<Rebalance>> = world.machines().map(unbounded).collect();
    let known = Mutex::new(BTreeMap::new());
    world.always(of_nodes(name), move |nodes| {
        let running = machines.iter().zip(nodes);
        let mut running = running.filter_map(|(machine, node)| Some((machine, node.up()?)));
        running.all(|(machine, state)| {
            // Test the node as if it had heard from all other nodes. The worlds in `members_down`
            // cover nodes that have gone silent.
            let mut state = state.clone();
            state.volatile.missed_polls = Map::new();
            let state = &state;
            let node = Probed { machine, state };
            let mut hasher = DefaultHasher::new();
            relevant(node).hash(&mut hasher);
            let mut known = known
                .lock()
                .unwrap_or_else(std::sync::PoisonError::into_inner);
            *known.entry(hasher.finish()).or_insert_with(|| holds(node))
        })
    })
}

/// Adds the properties that are too slow to check in every world: those of [`probes`], and
/// [`PLACED`].
fn probed(world: Model<Ledger>) -> Model<Ledger> {
    let state = |node: Probed<'_>| (node.machine.machine().database.me, node.state.clone());
    let world = of_each_node(world, REFUSED, state, probes::refuses_rightly);
    let world = of_each_node(world, IGNORED, state, probes::ignores_strays);
    let world = of_each_node(world, LIMITED, state, probes::keeps_limits);
    let view = |node: Probed<'_>| node.state.durable.view.clone();
    of_each_node(world, PLACED, view, |node| {
        is_placed(&node.machine.machine().view(&node.state.durable))
    })
}

/// Adds the properties of the log that orders the steps of ring changes.
fn logged(world: Model<Ledger>) -> Model<Ledger> {
    let calls = world.clients().flat_map(|(_, calls)| calls);
    let proposals = calls.filter_map(|call| match call {
        Call::Change { call_id, proposal } => Some((*call_id, *proposal)),
        Call::Database(_) => None,
    });
    let proposals: BTreeMap<CallId, Proposal> = proposals.collect();
    world
        .always(observed(IN_ORDER), |seen| {
            !seen.ghost.violations.of(IN_ORDER)
        })
        .always(of_nodes(AGREE), agree)
        .always(TRUE, move |state| {
            let mut answers = state.ghost.answers.iter();
            answers.all(|(call_id, answer)| {
                let durable = state.node(answer.node).and_then(NodeState::durable);
                let chosen = durable.and_then(|durable| durable.changes.get(&answer.stage));
                answer.is_chosen == (chosen == proposals.get(call_id))
            })
        })
}

/// Adds [`CONVERGE`] to a world of two members. The time limit allows just one comparison of trees,
/// by node 0.
fn compared_once(world: Model<Ledger>) -> Model<Ledger> {
    let machine = settings(&world);
    world.recovers_with(
        CONVERGE,
        Duration::from_millis(1_500),
        move |snapshot| properties::have_converged(&machine, &snapshot.nodes().collect::<Vec<_>>()),
        |recovery| {
            recovery
                .without_history()
                .without_calls()
                .without_messages()
        },
    )
}

/// Adds a `sometimes` property: the disk of some node satisfies `is_so`.
fn some_disk<G: Ghost<Variant<Database>>>(
    world: Model<G>,
    name: &'static str,
    is_so: fn(&Durable) -> bool,
) -> Model<G> {
    world.sometimes(name, move |state| {
        state.durable_states().any(|(_, it)| is_so(it))
    })
}

fn collecting<G: Ghost<Variant<Database>>>(world: Model<G>) -> Model<G> {
    some_disk(world, "a tombstone is gone", |durable| {
        durable
            .database
            .fences
            .values()
            .any(|it| it.swept.is_some())
    })
}

fn is_comparison(timer: &Timer) -> bool {
    matches!(timer, Timer::Database(database::Timer::Compare(_)))
}

fn is_turn(timer: &Timer) -> bool {
    matches!(timer, Timer::Database(database::Timer::Turn(_)))
}

/// True if some ballot waits for another at this replica.
fn is_waited_for(state: &quorate_machine::State<Rebalance>) -> bool {
    let mut queues = state.volatile.database.queues.values();
    queues.any(|queue| queue.len() > 1)
}

fn commands(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        stored: vec![stored("here", 1, &[0]), stored("there", 1, &[1])],
        arrives: |route| match route.of_database() {
            Some(database::Message::Prepare { operation, .. }) => operation.number <= 4,
            _ => true,
        },
        ..Deployment::new(2, 0)
    };
    let long_key = "k".repeat(KEY_BYTES_MAX);
    let long_value = "v".repeat(VALUE_BYTES_MAX);
    let key = || "n".to_owned();
    let calls = [
        read("here"),
        read("there"),
        serial_read("x"),
        compare_and_set("x", Some("A"), Some("B")),
        compare_and_set("x", None, Some("A")),
        compare_and_set("x", None, Some("C")),
        command(Operation::Put {
            key: key(),
            value: "1".into(),
        }),
        command(Operation::CompareAndSwap {
            key: key(),
            expected: Some("1".into()),
            new: "5".into(),
        }),
        command(Operation::Increment { key: key(), by: 2 }),
        command(Operation::Get { key: key() }),
        command(Operation::Delete { key: key() }),
        write(&long_key, &long_value, Level::Quorum),
        compare_and_set(
            &long_key,
            Some(&long_value),
            Some(&long_value.to_uppercase()),
        ),
        read(&long_key),
        write("", "E", Level::Two),
        batch_of(WRITE_KEYS_MAX, Level::All),
        read("b7"),
    ];
    prompt(ledgered(name, &deployment, vec![client(&[0], calls)], make))
        .with_ghost(|history| history.calls.session = Some(Token::default()))
        .describe(
            "two members; each kind of call, with the largest sizes; most are made in the recovery",
        )
}

fn quorum() -> Model<crate::database::History> {
    let deployment = Deployment::new(3, 0);
    let clients = vec![
        client(&[0], [write("x", "A", Level::Quorum)]),
        client(&[1], [read("x"), read("x")]),
    ];
    let ghost = crate::database::History::default();
    let is_right = |_: &Rebalance, _: &properties::Nodes<'_>, it: &crate::database::History| {
        it.violations == Violations::default()
    };
    let world = world(
        "served-quorum",
        &deployment,
        clients,
        ghost,
        is_right,
        &Variant::correct,
    );
    [REGULAR, MONOTONIC, RETURN_ONCE]
        .into_iter()
        .fold(world, |world, property| {
            world.always(observed(property), move |it| {
                !it.ghost.calls.violations.of(property)
            })
        })
        .crashes(deployment.nodes(), 1)
        .sometimes(
            observed("a read finds a write that has not returned"),
            |seen| seen.ghost.calls.is_found_early,
        )
        .describe("three members; one takes a write, another two reads; any one crashes")
}

fn hints(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        sizes: |database| Database {
            hints: Hints::Kept { max: 3 },
            limits: Limits {
                pending_max: 2,
                delivered_max: 1,
                ..database.limits
            },
            ..database
        },
        // Comparisons come only after the time limit of a recovery, so hints alone must repair the
        // replicas.
        comparisons: 2 * RECOVERY..4 * RECOVERY,
        arrives: |route| match route.of_database() {
            Some(
                database::Message::Write { operation, .. }
                | database::Message::Written { operation },
            ) => !route.involves(2) && operation.number == 0,
            _ => false,
        },
        ..Deployment::new(3, 0)
    };
    let calls = [
        write("x", "A", Level::One),
        batch_of(2, Level::One),
        write("x", "B", Level::One),
        batch_of(3, Level::One),
    ];
    probed(ledgered(name, &deployment, vec![client(&[0], calls)], make))
        .crashes(nodes(&[0]), 1)
        .sometimes(observed("a batch is refused"), |seen| {
            seen.ghost.calls.has_refusal
        })
        .describe("three members; writes and batches, nearly all lost; a crash; hints alone repair")
}

fn anti_entropy(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        sizes: |database| Database {
            hints: Hints::Kept { max: 1 },
            anti_entropy: Some(NARROW),
            ..database
        },
        stored: ["a", "b", "c"].map(|key| stored(key, 1, &[0, 1])).into(),
        arrives: |_| false,
        fires: |timer| *timer == EXPIRE,
        ..Deployment::new(2, 0)
    };
    let clients = vec![
        // At node 0, this write's stamp differs from the stored stamp only in its counter.
        client(&[0, 1], [at_time(1, write("a", "A", Level::One))]),
        client(&[0], [write("b", "B", Level::One)]),
        client(&[1], [delete("c", Level::One), write("d", "D", Level::One)]),
    ];
    let world = compared_once(ledgered(name, &deployment, clients, make));
    some_disk(world, "a write has no hint", |durable| {
        durable.database.hints.is_empty() && durable.database.table.cells.contains_key("d")
    })
    .always(of_nodes(LIMITED), |nodes| {
        let mut disks = nodes.iter().filter_map(|node| node.durable());
        disks.all(|durable| durable.database.hints.len() <= 1)
    })
    .describe("two members, cut off, write four keys; hints expire; one comparison must repair all")
}

fn many_keys() -> Model<Ledger> {
    let longest = stored(&"k".repeat(KEY_BYTES_MAX), 1, &[0]);
    let small = (0..19).map(|number| stored(&format!("k{number}"), 1, &[0]));
    let large = (0..3).map(|number| stored(&format!("l{number}"), 400, &[1]));
    let deployment = Deployment {
        stored: small.chain(large).chain([longest]).collect(),
        arrives: |route| match route.of_database() {
            Some(database::Message::Compare { place, .. }) => place.depth == 0,
            _ => true,
        },
        fires: is_comparison,
        fires_at: |me, state, _| me == 1 && state.durable.database.table.cells.len() == 3,
        ..Deployment::new(2, 0)
    };
    let world = ledgered(
        "served-many-keys",
        &deployment,
        Vec::new(),
        &Variant::correct,
    );
    some_disk(compared_once(world), "a replica has all keys", |durable| {
        durable.database.table.cells.len() == 23
    })
    .describe("two members have 23 different keys, which take several messages in each direction")
}

fn tombstones(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        sizes: |database| Database {
            anti_entropy: Some(NARROW),
            ..database
        },
        stored: vec![stored("y", 1, &[0, 1])],
        fires: |timer| *timer == COLLECT || is_comparison(timer),
        fires_at: |me, _, timer| (me == 0) == (*timer == COLLECT),
        ..Deployment::new(2, 0)
    };
    let mut token = Token::default();
    let seen = Seen {
        stamp: Some(stamp(20)),
        holders: nodes(&[0]),
        ..Seen::default()
    };
    token.seen.insert("x".into(), seen);
    let calls = [
        write("x", "A", Level::One),
        delete("x", Level::One),
        read_in_session("x", token),
    ];
    collecting(ledgered(name, &deployment, vec![client(&[0], calls)], make))
        .describe("two members; a session writes, deletes and reads; one collects, one compares")
}

fn two_tombstones(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        stored: vec![stored("x", 1, &[0, 1]), stored("y", 1, &[0, 1])],
        fires: |timer| *timer == COLLECT,
        fires_at: |me, _, _| me == 0,
        ..Deployment::new(2, 0)
    };
    let calls = [delete("y", Level::One), delete("x", Level::Quorum)];
    collecting(ledgered(name, &deployment, vec![client(&[0], calls)], make))
        .crashes(nodes(&[1]), 1)
        .sometimes(observed("a fence rejects a delete"), |seen| {
            seen.ghost.calls.failures.contains(&Failure::TooOld)
        })
        .describe("two members; two deletes, and one member collects in turns; the other crashes")
}

fn repaired_meanwhile() -> Model<Ledger> {
    let deployment = Deployment {
        stored: vec![stored("x", 1, &[0, 1, 2]), stored("y", 1, &[2])],
        arrives: |route| !matches!(route.of_database(), Some(database::Message::Written { .. })),
        fires: |timer| *timer == COLLECT || is_comparison(timer),
        fires_at: |me, state, timer| {
            let is_first = *timer != COLLECT || state.durable.database.fences.is_empty();
            me == 0 && is_first && *timer != Timer::Database(database::Timer::Compare(NodeId(1)))
        },
        ..Deployment::new(3, 0)
    };
    let clients = vec![client(&[0], [delete("x", Level::One)])];
    let world = ledgered(
        "served-repaired-meanwhile",
        &deployment,
        clients,
        &Variant::correct,
    );
    some_disk(world, "a fenced replica gets an older cell", |durable| {
        let database = &durable.database;
        !database.hints.is_empty()
            && !database.fences.is_empty()
            && database.table.cells.contains_key("y")
    })
    .describe("three members; one collects a tombstone, and meanwhile gets an older key by repair")
}

fn groups() -> Model<Ledger> {
    let deployment = Deployment {
        // One replica set has an undecided proposal and no tombstones, while the other replica sets
        // collect theirs.
        stored: vec![Stored {
            lagging: nodes(&[1]),
            ..stored("f", 1, &[])
        }],
        arrives: |route| route.involves(1),
        ..Deployment::new(4, 0)
    };
    let keys = ["a", "b", "c", "d", "e", "x"];
    let writes = keys.map(|key| write(key, "A", Level::All));
    let deletes = keys.map(|key| delete(key, Level::Quorum));
    let calls = writes
        .into_iter()
        .chain(deletes)
        .take(10)
        .chain([batch_of(4, Level::Quorum)])
        .chain(keys.map(serial_read))
        .chain(keys.map(read));
    let clients = vec![client(&[0], calls)];
    prompt(probed(ledgered(
        "served-groups",
        &deployment,
        clients,
        &Variant::correct,
    )))
    .crashes(nodes(&[0]), 1)
    .describe("four members, so keys have different replicas; most calls are made in the recovery")
}

fn slow_clock() -> Model<Ledger> {
    // Node 0 is not a replica of the key, so only a rejection tells it of the fence.
    let deployment = Deployment {
        collected: Some(("a", stamp(500))),
        arrives: |route| !route.involves(3),
        ..Deployment::new(4, 0)
    };
    let calls = [
        write("a", "A", Level::Quorum),
        write("a", "B", Level::Quorum),
    ];
    let clients = vec![client(&[0], calls)];
    ledgered("served-slow-clock", &deployment, clients, &Variant::correct)
        .sometimes(
            observed("a fence rejects one write, and the next succeeds"),
            |seen| {
                let ledger = &seen.ghost.calls;
                ledger.failures.contains(&Failure::TooOld)
                    && ledger.values.get("a") == Some(&[Some("B".into())].into())
            },
        )
        .describe("four members, one cut off; a client writes twice by a clock behind a fence")
}

fn fast_clock() -> Model<Ledger> {
    let deployment = Deployment {
        arrives: |route| route.involves(2),
        ..Deployment::new(3, 0)
    };
    let calls = [
        at_time(500, write("x", "A", Level::Quorum)),
        compare_and_set("x", Some("A"), Some("B")),
    ];
    let clients = vec![client(&[0, 1], calls)];
    ledgered("served-fast-clock", &deployment, clients, &Variant::correct)
        .sometimes(observed("the change is applied"), |seen| {
            seen.ghost.calls.values.get("x") == Some(&[Some("B".into())].into())
        })
        .describe("three members; a write by a fast clock, and a change at one that missed it")
}

fn undecided() -> Model<Ledger> {
    let deployment = Deployment {
        fires: |timer| *timer == COLLECT,
        fires_at: |me, _, _| me == 1,
        ..Deployment::new(2, 0)
    };
    let clients = vec![
        client(&[0], [compare_and_set("x", None, Some("A"))]),
        client(&[1], [delete("y", Level::One)]),
    ];
    collecting(ledgered(
        "served-undecided",
        &deployment,
        clients,
        &Variant::correct,
    ))
    .with_ghost(|history| history.calls.may_time_out = true)
    .describe("two members; one runs a transaction while the other collects a later tombstone")
}

/// The run after which `collected_change` begins. Node 1 has accepted the compare-and-set of node
/// 0, but node 0 never learns of that. Node 1 then begins to delete the value, and ends the turn
/// of node 0.
const CHOSEN_UNHEARD: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N1, database!(Prepare { .. })),
    deliver(N1, N0, database!(Promised { .. })),
    deliver(N0, N1, database!(Propose { .. })),
    client_calls(1, N1),
    fire(N1, pattern!(Timer::Database(database::Timer::Turn(_)))),
];

/// The run from [`CHOSEN_UNHEARD`] until the nodes 1 and 2 have finished the compare-and-set, and
/// have chosen the delete.
const DELETE_CHOSEN: &[PrefixStep<Message, Timer>] = &[
    deliver(N1, N2, database!(Prepare { .. })),
    deliver(N2, N1, database!(Promised { .. })),
    deliver(N1, N2, database!(Propose { .. })),
    deliver(N2, N1, database!(Accepted { .. })),
    deliver(N1, N2, database!(Commit { .. })),
    deliver(N2, N1, database!(Committed { .. })),
    deliver(
        N1,
        N2,
        database!(Prepare { ballot, .. } if ballot.time.counter > 0),
    ),
    deliver(
        N2,
        N1,
        database!(Promised { ballot, .. } if ballot.time.counter > 0),
    ),
    deliver(
        N1,
        N2,
        database!(Propose { ballot, .. } if ballot.time.counter > 0),
    ),
    deliver(
        N2,
        N1,
        database!(Accepted { ballot, .. } if ballot.time.counter > 0),
    ),
];

fn collected_change(name: &str, make: Make<'_, Rebalance>) -> Model<transactions::History> {
    use database::Message::{Accepted, Commit, Prepare, Propose};
    // Node 0 learns only the outcome of the other transaction, and retries only afterwards.
    let deployment = Deployment {
        sizes: |database| Database {
            retries_max: Some(2),
            ..database
        },
        arrives: |route| match (route.from, route.to, route.of_database()) {
            (0, 2, _) | (1, 0, Some(Prepare { .. } | Propose { .. })) => false,
            (1, 0, Some(Commit { version, .. })) => version.value.is_none(),
            (1, 0, Some(Accepted { ballot, .. })) => *ballot != stamp(10),
            _ => true,
        },
        fires: |timer| {
            matches!(timer, Timer::Database(database::Timer::Retry(_)))
                || is_turn(timer)
                || *timer == COLLECT
        },
        fires_at: |me, state, timer| {
            let durable = &state.durable.database;
            let mut pending = state.volatile.database.pending.values();
            let is_preempted =
                pending.any(|it| matches!(&it.task, Task::Transact(it) if it.is_preempted));
            let knows_of_delete =
                durable.table.cell("x").is_tombstone() || !durable.fences.is_empty();
            if *timer == COLLECT {
                me == 1
                    && state.volatile.database.pending.is_empty()
                    && durable.table.cell("x").is_tombstone()
                    && durable.fences.is_empty()
            } else if is_turn(timer) {
                me == 1 && state.volatile.database.slow.is_empty() && is_waited_for(state)
            } else {
                me == 0 && is_preempted && knows_of_delete
            }
        },
        ..Deployment::new(3, 0)
    };
    let clients = vec![
        client(&[0], [compare_and_set("x", None, Some("A")), read("x")]),
        client(&[1], [compare_and_set("x", Some("A"), None)]),
    ];
    let is_right = |_: &Rebalance, _: &properties::Nodes<'_>, it: &transactions::History| {
        it.is_linearizable && it.is_settled
    };
    let ghost = transactions::History::default();
    collecting(world(name, &deployment, clients, ghost, is_right, make))
        .begins_after("TODO", CHOSEN_UNHEARD)
        .always(observed(LINEARIZABLE), |seen| {
            seen.ghost.calls.is_linearizable
        })
        .always(observed(SETTLED), |seen| seen.ghost.calls.is_settled)
        .describe("three members; a change is chosen, deleted and collected before it is retried")
}

fn streams(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    // The spare takes over all keys except `f` from node 0, so no majority of the new replicas has
    // these keys unless they are streamed.
    let committed = |key| Stored {
        lagging: nodes(&[1]),
        ..stored(key, 500, &[0, 2])
    };
    let ballot = |key| Stored {
        value: None,
        lagging: nodes(&[1]),
        ..stored(key, 0, &[0, 2])
    };
    let deployment = Deployment {
        sizes: |database| Database {
            limits: Limits {
                chunk_keys_max: 3,
                handover_keys_max: 2,
                ..database.limits
            },
            ..database
        },
        stored: vec![
            committed("a"),
            committed("b"),
            stored("c", 500, &[0, 2]),
            stored("f", 1, &[1, 2]),
            stored("h", 1, &[0, 2]),
            stored("j", 1, &[0, 2]),
            stored("l", 1, &[0, 2]),
            ballot("s"),
            ballot("u"),
            ballot("y"),
            ballot("z"),
        ],
        arrives: |route| !route.involves(2) && !matches!(route.message, Message::Ready { .. }),
        ..Deployment::new(3, 1)
    };
    let leave = Proposal::Leave { node: NodeId(0) };
    let clients = vec![client(&[1], [change(join(NodeId(3))), change(leave)])];
    logged(prompt(ledgered(name, &deployment, clients, make)))
        .sometimes("the spare has its keys", |state| {
            state
                .running()
                .any(|(_, it)| it.volatile.stream == Stream::Done)
        })
        .describe("a spare streams in chunks from two of three members; then a member leaves")
}

fn streams_of_four() -> Model<Ledger> {
    // Nodes 2 and 3 are replicas of each of these keys, and so is one of the other members.
    let keys = ["a", "b", "d", "e", "h", "j", "n", "s"];
    let deployment = Deployment {
        stored: keys.map(|key| stored(key, 1, &[2, 3])).into(),
        arrives: |route| {
            !route.involves(3) && (route.to != 2 || !matches!(route.message, Message::Learn { .. }))
        },
        ..Deployment::new(4, 1)
    };
    let clients = vec![client(&[0], [change(join(NodeId(4)))])];
    let world = ledgered(
        "served-streams-of-four",
        &deployment,
        clients,
        &Variant::correct,
    );
    logged(prompt(world))
        .sometimes("two sources are a quorum of some ranges only", |state| {
            state.running().any(|(_, it)| {
                let stream = &it.volatile.stream;
                matches!(stream, Stream::Pulling { complete, .. } if complete.len() == 2)
            })
        })
        .describe("a spare streams from two of four members, while the other two have the keys")
}

fn two_changes() -> Model<Ledger> {
    let deployment = Deployment {
        arrives: |route| route.involves(2) && !matches!(route.message, Message::Learn { .. }),
        ..Deployment::new(3, 2)
    };
    let clients = vec![
        client(&[0], [change(join(NodeId(3)))]),
        client(&[1], [change(join(NodeId(4)))]),
    ];
    let world = ledgered(
        "served-two-changes",
        &deployment,
        clients,
        &Variant::correct,
    );
    logged(world)
        .sometimes(observed("a change loses"), |seen| {
            seen.ghost.answers.values().any(|answer| !answer.is_chosen)
        })
        .describe("two members propose different joins, and each reaches only the third")
}

fn redirected() -> Model<Ledger> {
    // Node 0 misses the write. The spare keeps a hint for node 0, and then joins and takes over the
    // key from it.
    let deployment = Deployment {
        arrives: |route| !route.involves(0) && route.of_database().is_some(),
        ..Deployment::new(3, 1)
    };
    let key = "b".into();
    let calls = [
        write("a", "A", Level::Quorum),
        command(Operation::Increment { key, by: 1 }),
        // Together with its completion record, this item exceeds the size limit of a chunk.
        command(Operation::Put {
            key: "k".repeat(KEY_BYTES_MAX),
            value: "v".repeat(VALUE_BYTES_MAX),
        }),
        change(join(NodeId(3))),
    ];
    let clients = vec![client(&[3], calls)];
    let world = ledgered("served-redirected", &deployment, clients, &Variant::correct);
    logged(prompt(world))
        .describe("a spare keeps a hint for a member that is cut off, and joins in the recovery")
}

fn alone() -> Model<Ledger> {
    let deployment = Deployment {
        fires: |timer| *timer == COLLECT,
        ..Deployment::new(1, 0)
    };
    let calls = [
        batch_of(2, Level::All),
        compare_and_set("b0", Some("v"), None),
        delete("b1", Level::Quorum),
        compare_and_set("b0", None, Some("A")),
        read("b1"),
    ];
    let world = ledgered(
        "served-alone",
        &deployment,
        vec![client(&[0], calls)],
        &Variant::correct,
    );
    collecting(prompt(probed(world)))
        .crashes(deployment.nodes(), 1)
        .describe("one member writes, deletes and collects, and crashes")
}

fn restarts() -> Model<Ledger> {
    let deployment = Deployment {
        sizes: |database| Database {
            limits: Limits {
                pending_max: 4,
                ..database.limits
            },
            ..database
        },
        stored: vec![stored("x", 1, &[1, 2])],
        arrives: |route| {
            if let Message::Database { stage, message } = route.message {
                let is_read = matches!(
                    message,
                    database::Message::Read { .. } | database::Message::Data { .. }
                );
                return is_read && route.involves(0) && *stage == super::FIRST;
            }
            !route.involves(2) && !route.involves(3)
        },
        ..Deployment::new(3, 1)
    };
    let calls = [
        write("y", "A", Level::Quorum),
        read("x"),
        compare_and_set("z", None, Some("B")),
        serial_read("z"),
        change(join(NodeId(3))),
    ];
    let clients = calls.map(|call| client(&[1], [call])).into();
    let world = ledgered("served-restarts", &deployment, clients, &Variant::correct);
    logged(probed(world))
        .begins_after(
            "TODO",
            &[
                client_calls(0, N1),
                client_calls(1, N1),
                client_calls(2, N1),
                client_calls(3, N1),
            ],
        )
        .sometimes("a transaction is queued during the change", |state| {
            state.running().any(|(_, state)| {
                let mut pending = state.volatile.database.pending.values();
                stage_on(&state.durable).step == Step::Announced
                    && pending
                        .any(|it| matches!(&it.task, Task::Transact(it) if it.phase == Phase::Wait))
            })
        })
        .describe("a join is announced while a write, a read and two transactions wait for answers")
}

fn missed_join() -> Model<Ledger> {
    let keys = ["d", "e", "g", "h", "j", "n", "o"];
    let deployment = Deployment {
        sizes: |database| Database {
            limits: Limits {
                pending_max: 2,
                handover_keys_max: 3,
                ..database.limits
            },
            ..database
        },
        stored: keys.map(|key| stored(key, 1, &[1])).into(),
        joined: nodes(&[0, 2, 3]),
        missed_polls_max: Some(2),
        arrives: |route| route.involves(0),
        fires: |timer| *timer == Timer::Poll,
        fires_at: |me, _, _| me == 1,
        ..Deployment::new(3, 1)
    };
    // `TRUE` tells proposals apart by their content, so this one has to differ from the join that
    // the other nodes chose.
    let late = Proposal::Join {
        node: NodeId(3),
        rack: Rack(0),
        virtual_nodes: 1,
    };
    let clients = vec![client(&[1], [change(late)])];
    let world = ledgered(
        "served-missed-join",
        &deployment,
        clients,
        &Variant::correct,
    );
    some_disk(logged(probed(world)), "a cell is handed over", |durable| {
        !durable.database.hints.is_empty()
    })
    .sometimes(observed("a change comes too late"), |it| {
        !it.ghost.answers.is_empty()
    })
    .describe("a member that missed a join learns its steps, and hands over its only copies")
}

fn one_member(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        stored: ["a", "b", "c"].map(|key| stored(key, 1, &[0])).into(),
        ..Deployment::new(1, 1)
    };
    let leave = Proposal::Leave { node: NodeId(0) };
    let calls = [change(join(NodeId(1))), change(leave)];
    let world = ledgered(name, &deployment, vec![client(&[0], calls)], make);
    some_disk(
        logged(prompt(probed(world))),
        "the first member has left",
        |durable| {
            let view = durable.view.as_ref();
            view.is_some_and(|view| !view.old().members().contains(NodeId(0)))
        },
    )
    .crashes(deployment.nodes(), 1)
    .describe("a spare joins the only member, which then leaves; either crashes")
}

fn calls_during_join() -> Model<Ledger> {
    let deployment = Deployment {
        stored: vec![stored("x", 1, &[0, 2])],
        arrives: |route| !route.involves(2),
        ..Deployment::new(3, 1)
    };
    let calls = [
        change(join(NodeId(3))),
        write("x", "A", Level::Quorum),
        read("x"),
    ];
    let clients = vec![client(&[1], calls)];
    let world = ledgered("served-join", &deployment, clients, &Variant::correct);
    some_disk(logged(prompt(world)), "the spare is a member", |durable| {
        stage_on(durable).epoch > super::FIRST.epoch
    })
    .describe("a spare joins three members, one of them cut off; a client writes and reads")
}

pub(super) fn worlds() -> Vec<Check> {
    let mut worlds = vec![
        Check::holds_by_subsumption(|| {
            commands("served-commands", &Variant::correct)
                .never(kind!(call Call::Database, database::Call::Command))
                .never(kind!(call Call::Database, database::Call::Write))
        }),
        Check::holds(alone),
        Check::holds_by_subsumption(quorum),
        Check::holds(|| hints("served-hints", &Variant::correct)),
        Check::holds(|| {
            anti_entropy("served-anti-entropy", &Variant::correct)
                .never(kind!(deliver Message::Database))
        }),
        Check::holds_by_subsumption(many_keys),
        Check::holds_by_subsumption(|| tombstones("served-tombstones", &Variant::correct)),
        Check::holds_by_subsumption(|| two_tombstones("served-two-tombstones", &Variant::correct)),
        Check::holds(repaired_meanwhile),
        Check::holds(|| {
            groups()
                .never(kind!(call Call::Database, database::Call::Read))
                .never(kind!(call Call::Database, database::Call::Transact))
        }),
        Check::holds(slow_clock),
        Check::holds(fast_clock),
        Check::holds_by_subsumption(undecided),
        Check::holds_by_subsumption(|| {
            collected_change("served-collected-change", &Variant::correct)
                .never(kind!(fire Timer::Database, database::Timer::Turn))
                .never(kind!(call Call::Database, database::Call::Transact))
        }),
        Check::holds(|| {
            streams("served-streams", &Variant::correct).never(kind!(deliver Message::Ready))
        }),
        Check::holds(|| {
            streams("served-streams-crash", &Variant::correct)
                .crashes(nodes(&[3]), 1)
                .never(kind!(deliver Message::Ready))
                .describe("a spare streams in chunks from two of three members, and crashes")
        })
        .deep(),
        Check::holds(streams_of_four),
        Check::holds(|| two_changes().never(kind!(deliver Message::Learn))),
        Check::holds(|| {
            restarts()
                .never(kind!(call Call::Database, database::Call::Read))
                .never(kind!(call Call::Database, database::Call::Transact))
                .never(kind!(call Call::Database, database::Call::Write))
        }),
        Check::holds(|| redirected().never(kind!(deliver Message::Prepare))),
        Check::holds(|| {
            // Node 1 sends only messages about steps that the other nodes have already taken.
            missed_join()
                .never(kind!(deliver Message::Prepare))
                .never(kind!(deliver Message::Ready))
        }),
        Check::holds(|| one_member("served-one-member", &Variant::correct)),
        Check::holds_by_subsumption(calls_during_join).deep(),
    ];
    worlds.extend(cleanup::worlds());
    worlds.extend(collection::worlds());
    worlds.extend(contention::worlds());
    worlds.extend(cuts::worlds());
    worlds.extend(members_down::worlds());
    worlds
}

/// A check that `bug` violates `property`. The world checks no other property, since most of
/// these bugs violate several.
fn seeded<G: Ghost<Variant<Database>>>(
    bug: impl Described,
    property: &'static str,
    world: fn(&str, Make<'_, Rebalance>) -> Model<G>,
) -> Check {
    Check::violates(property, move || {
        let world = world(&name_of(bug), &with(bug));
        let refines = world.refined_specification().map(|_| REFINES);
        let kept: Vec<&str> = refines.into_iter().chain([property]).collect();
        world.only(&kept).describe(bug.description())
    })
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub(super) fn bugs() -> Vec<Check> {
    vec![
        seeded(
            Regression::PromiseAcrossCollection,
            AS_ONE_MAP,
            collection::increment,
        ),
        seeded(
            Regression::OwnProposalForgotten,
            LINEARIZABLE,
            contention::proposed_twice,
        ),
        seeded(
            Regression::AbsentTakenForDeleted,
            AS_ONE_MAP,
            collection::other_key,
        ),
        seeded(Bug::ConditionIgnored, AS_ONE_MAP, commands),
        seeded(Bug::DroppedUnfenced, KEPT, two_tombstones),
        seeded(Bug::CollectedChangeRepeated, LINEARIZABLE, |name, make| {
            collected_change(name, make)
                .begins_after("TODO", &[CHOSEN_UNHEARD, DELETE_CHOSEN].concat())
        }),
        seeded(Bug::NoDescent, CONVERGE, anti_entropy),
        seeded(Bug::FirstChunkOnly, VISIBLE, streams),
        seeded(Bug::SentOnRetry, PROMPT, commands),
        seeded(Bug::TimersNotCancelled, TIMED, hints),
        seeded(Bug::NoBackpressure, REFUSED, hints),
        seeded(Bug::HintsAllAtOnce, LIMITED, hints),
        seeded(Bug::StrangerBelieved, IGNORED, hints),
        seeded(Bug::OneToken, PLACED, one_member),
        seeded(
            Bug::CollectedInSilence,
            cleanup::TOMBSTONES_FREED,
            cleanup::orphan,
        ),
        seeded(Bug::OrphanLeft, cleanup::FINISHED, cleanup::orphan),
        seeded(
            Bug::OnlyOwnOrphans,
            cleanup::FINISHED,
            cleanup::orphan_of_outsider,
        ),
        seeded(
            Bug::PromisesKept,
            cleanup::PROMISES_FREED,
            cleanup::superseded,
        ),
        seeded(Bug::OpenProposalCollected, RESTS, cleanup::superseded),
        seeded(Bug::TurnNeverEnds, RESTS, cleanup::orphan),
        seeded(Bug::OldEntriesStored, KEPT, tombstones),
        seeded(Bug::CollectedValueRead, KEPT, collection::read_of_deleted),
        seeded(
            Bug::SessionTakesAbsentForDeleted,
            AS_ONE_MAP,
            collection::session,
        ),
        seeded(Bug::RejectedCommitCounted, VISIBLE, collection::late_commit),
        seeded(
            Bug::LateAnswerIgnored,
            members_down::HINTS_FREED,
            members_down::leave,
        ),
        seeded(
            Bug::SilenceIgnored,
            members_down::LACKING,
            members_down::join,
        ),
        seeded(Bug::WritesWaitForAll, SERVES_UNDER_CUTS, cuts::writes),
        seeded(
            Bug::FirstReplicaCollects,
            cuts::CLEANS_UP,
            cuts::transactions,
        ),
        seeded(Bug::FirstMemberAnswersPolls, cuts::CHANGE_ENDS, cuts::join),
    ]
}
