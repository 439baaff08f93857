//! The full database in a [simulation](quorate_simulation), with changes of its ring. There is
//! one system for each way to write a key.

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_protocols::storage::database::{
    self, Accepted, CallContext, Hints, Limits, Phase, Stamp, Task, Tombstones, Turns, moment,
};
use quorate_protocols::storage::rebalance::client::Rejection;
use quorate_protocols::storage::rebalance::{
    Call, Event, Message, Proposal, Rebalance, Stage, View,
};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_protocols::values::merkle::keyed::Shape;
use quorate_simulation::{
    Attempt, Bug, Collection, Guarantees, Member, Observer, Retries, Rng, Simulation,
    SystemUnderTest, Tolerance, ms,
};

use super::{refinement, ring_change};
use crate::common::prelude::*;
use crate::common::workload::ordered::{Access, Level, Observed, Order, Rule};
use crate::common::workload::{self, KeyValues, WeakStore};
use crate::storage::database::abstraction::quorums;

const RETRIES_MAX: u32 = 12;

/// The full database in which all writes go through Paxos, as a system under test.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedDatabase;

/// The full database in which the last write wins, as a system under test.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedLastWriteWins;

impl SystemUnderTest for SimulatedDatabase {
    type Machine = Rebalance;
    type Workload = KeyValues;
    type Observer = Steps;

    const NAME: &'static str = "database";
    const RARE_EVENTS: &'static [&'static str] = &[
        "event Streamed",
        "message Database Preempted",
        "message Database Recalled",
        "message Database Swept",
    ];

    fn workload(&self, rng: &mut Rng, _: &Rebalance) -> KeyValues {
        KeyValues::any_mix(rng)
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Rebalance> {
        any_machines(rng, members, Rebalance::with_agreement)
    }

    fn guarantees(&self, machine: &Rebalance) -> Guarantees {
        Guarantees {
            retries: Retries::AtAnyNode,
            ..guarantees(machine)
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Rebalance>>> {
        Some(Arc::new(
            refinement().and(ring_change::refinement(workload::keys())),
        ))
    }

    fn position(&self, member: &Member<Rebalance>, _: &Operation) -> u64 {
        moment(member.state.durable.database.time)
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        let request_id = attempt
            .may_be_retried
            .then(|| workload::request_id(&attempt));
        let Attempt { call_id, now, .. } = attempt;
        let context = CallContext::Agreed { now, request_id };
        Call::Database(workload::call(call_id, attempt.operation, context))
    }

    fn reply(reply: Result<Reply, Rejection>, _: &Event) -> Option<Reply> {
        workload::reply(reply.ok()?)
    }

    fn operate(&self, rng: &mut Rng, member: &Member<Rebalance>, id: CallId) -> Option<Call> {
        any_change(rng, member, id)
    }

    fn tolerance(&self, cluster: &Simulation<Rebalance>) -> Tolerance {
        tolerance(cluster)
    }

    fn unfinished(&self, cluster: &Simulation<Rebalance>) -> Option<String> {
        unfinished(cluster)
    }

    fn bugs(&self) -> Vec<Bug<Rebalance>> {
        let suite = super::protocol();
        let ranked = quorate_checker::check::Bug::new(
            "ranked-by-stamp",
            "a coordinator ranks accepted proposals by their stamp, and not by their ballot",
        )
        .on_message(rank_by_stamp);
        vec![
            Bug::new(
                "promises-not-streamed",
                "a pending replica gets the cell of each key, and no acceptor state",
                suite.seeded::<Rebalance>("promises-not-streamed"),
            ),
            Bug::new(
                "old-majority-alone",
                "during a change, a ballot needs only a majority of the ring that serves reads",
                suite.seeded::<Rebalance>("old-majority-alone"),
            ),
            Bug::new(ranked.name(), ranked.about(), ranked),
            Bug::new(
                "promise-across-collection",
                "a tombstone is collected between two promises of a ballot",
                suite.seeded::<Rebalance>("promise-across-collection"),
            ),
            Bug::new(
                "own-proposal-forgotten",
                "a transaction remembers only its latest proposal",
                suite.seeded::<Rebalance>("own-proposal-forgotten"),
            ),
        ]
    }
}

impl SystemUnderTest for SimulatedLastWriteWins {
    type Machine = Rebalance;
    type Workload = WeakStore;
    type Observer = Steps;

    const NAME: &'static str = "last-write-wins";
    const RARE_EVENTS: &'static [&'static str] = &["event Streamed", "message Database Swept"];

    fn workload(&self, rng: &mut Rng, machine: &Rebalance) -> WeakStore {
        let rule = Rule {
            order: Order::STAMPS,
            replicas: Some(machine.first.factor()),
            has_moving_replicas: !machine.nodes.is_empty(),
        };
        let mut workload = WeakStore::any_mix(rng, rule, true);
        workload.levels = vec![Level::Quorum];
        let others = [Level::One, Level::Two, Level::All].into_iter();
        // Only anti-entropy makes a write at one replica reach every quorum in the end.
        let converges = machine.database.anti_entropy.is_some();
        workload
            .levels
            .extend(others.filter(|_| converges && rng.one_in(2)));
        workload
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Rebalance> {
        any_machines(rng, members, |machine| machine)
    }

    fn guarantees(&self, machine: &Rebalance) -> Guarantees {
        guarantees(machine)
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Rebalance>>> {
        Some(Arc::new(
            quorums::refinement().and(ring_change::refinement(workload::keys())),
        ))
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        let Attempt { call_id, now, .. } = attempt;
        let Access { operation, level } = attempt.operation;
        let level = match level {
            Level::One => database::Level::One,
            Level::Two => database::Level::Two,
            Level::Quorum => database::Level::Quorum,
            Level::All => database::Level::All,
        };
        let context = CallContext::LastWriteWins { now, level };
        let mut call = workload::call(call_id, operation, context);
        if let database::Call::Write { writes, .. } = &mut call {
            add_twin(writes, call_id);
        }
        Call::Database(call)
    }

    fn reply(reply: Result<Reply, Rejection>, event: &Event) -> Option<Observed> {
        let Event::Database(event) = event else {
            return None;
        };
        // The reply would hide any further value.
        if let database::Event::Read { values, .. } = event {
            assert!(values.len() <= 1, "one write wins: {event:?}");
        }
        let rank = event.stamp().map(|stamp| {
            [
                stamp.time.physical,
                stamp.time.counter.into(),
                stamp.writer.0,
            ]
        });
        let value = if let Reply::Value(value) = reply.ok()? {
            value
        } else {
            None
        };
        Some(Observed {
            rank,
            ..Observed::of(value)
        })
    }

    fn operate(&self, rng: &mut Rng, member: &Member<Rebalance>, id: CallId) -> Option<Call> {
        any_change(rng, member, id)
    }

    fn tolerance(&self, cluster: &Simulation<Rebalance>) -> Tolerance {
        tolerance(cluster)
    }

    fn unfinished(&self, cluster: &Simulation<Rebalance>) -> Option<String> {
        unfinished(cluster)
    }
}

/// Makes half of the random writes batches, by adding a key that nobody reads, before or after the
/// one that the oracle judges. The two keys may have different replicas.
fn add_twin(writes: &mut Vec<(String, Option<String>)>, call_id: CallId) {
    let (key, value) = writes[0].clone();
    if call_id % 4 < 2 && workload::keys().contains(&key) {
        writes.insert(
            usize::from(call_id % 4 == 1),
            (format!("{key}-twin"), value),
        );
    }
}

/// The rings of each stage, which must be the same at all nodes.
#[derive(Debug, Default)]
pub struct Steps(BTreeMap<Stage, View>);

impl Observer<Rebalance> for Steps {
    fn on_event(&mut self, cluster: &Simulation<Rebalance>, node: NodeId, event: &Event) {
        if let Event::Learned { .. } = event {
            let view = view(&cluster.members[&node]);
            let first = self.0.entry(view.stage()).or_insert_with(|| view.clone());
            assert!(
                *first == view,
                "all nodes learn the same steps: {node} differs at {view:?}"
            );
        }
    }
}

fn view(member: &Member<Rebalance>) -> View {
    member.machine.view(&member.state.durable)
}

/// The machines of a cluster. `choose_writes` sets their way to write a key.
fn any_machines(
    rng: &mut Rng,
    members: Option<usize>,
    choose_writes: fn(Rebalance) -> Rebalance,
) -> Vec<Rebalance> {
    let drawn = rng.any_of(&[
        (1, 1),
        (2, 2),
        (3, 2),
        (3, 3),
        (3, 3),
        (3, 3),
        (4, 3),
        (5, 3),
        (5, 5),
    ]);
    let (size, factor) = members.map_or(drawn, |size| (size, size.min(3)));
    let factor = u32::try_from(factor).expect("a small factor");
    let members = NodeSet::first(size);
    let all = NodeSet::first(size + rng.any_of(&[0, 0, 0, 0, 0, 0, 1, 2]));
    let mut limits = Limits {
        pending_max: rng.any_of(&[4, 8, 8]),
        commands_max: rng.any_of(&[1, 2, 8]),
        delivered_max: rng.any_of(&[1, 8]),
        handover_keys_max: rng.any_of(&[1, 2, 8]),
        chunk_keys_max: rng.any_of(&[2, 8]),
        collected_keys_max: rng.any_of(&[1, 2, 8]),
        ..Limits::default()
    };
    let hints_max = rng.any_of(&[0, 2, 100]);
    let clients_max = rng.any_of(&[1, 2, 16]);
    let collect_ms = rng.any_of(&[20, 60, 300]);
    // Without hints and anti-entropy, only the streams of a change move data, so nothing hides a
    // bug in them.
    let has_repairs = all == members || rng.one_in(2);
    // If coordinators take turns on a key, ballots rarely preempt each other, which leaves much of
    // Paxos untested.
    let turns = rng.any_of(&[Turns::Taken, Turns::Off]);
    let do_hints_expire = rng.one_in(2);
    let missed_polls_max = rng.any_of(&[1, 4]);
    limits.expired_min = rng.any_of(&[1, 3, limits.expired_min]);
    let member = |me| {
        let deployed = Rebalance::in_racks(me, members, all.difference(members), factor, vec![all]);
        let mut machine = choose_writes(deployed.expect("there are enough members"));
        machine.missed_polls_max = Some(missed_polls_max);
        let database = &mut machine.database;
        database.limits = limits;
        database.turns = turns;
        database.hints = if has_repairs {
            Hints::Kept { max: hints_max }
        } else {
            Hints::Off
        };
        database.clients_max = clients_max;
        database.anti_entropy = has_repairs.then_some(Shape {
            fan_bits: 1,
            bucket_max: 1,
        });
        database.retries_max = Some(RETRIES_MAX);
        database.timeouts.retry_ms = 25;
        database.timeouts.collect_ms = collect_ms;
        database.timeouts.finish_ms = 2 * 25 * (RETRIES_MAX + 1);
        if do_hints_expire {
            database.timeouts.deliver_hints_ms = 50;
            database.timeouts.expire_hints_ms = 150;
        }
        machine
    };
    all.iter().map(member).collect()
}

fn guarantees(machine: &Rebalance) -> Guarantees {
    let timeouts = &machine.database.timeouts;
    let retry = ms(timeouts.retry_ms.into());
    // A timeout is up to twice its setting.
    let all_retries = 2 * retry * (RETRIES_MAX + 1);
    let poll = ms(machine.timeouts.poll_ms.into());
    let compare = ms(timeouts.compare_ms.into());
    Guarantees {
        // With tiny limits, replicas converge by a few keys in each comparison.
        recovery: 20 * 2 * compare,
        // Without turns, a coordinator whose clock is behind waits for its timer once.
        latency: if machine.database.turns == Turns::Off {
            3 * retry
        } else {
            retry
        },
        // A transaction gets half of its retries back when it first proposes.
        deadline: Some(2 * all_retries),
        idle_interval: Some(poll.min(compare) / 4),
        retries: Retries::Never,
        repair: None,
        collection: Some(Collection {
            // A tombstone waits for one or two of these timers, and for the collections before it.
            within: 8 * ms(timeouts.collect_ms.into()).max(2 * retry),
            frees_deleted_keys: machine.database.tombstones == Tombstones::Collected,
            survives_a_broken_link: false,
        }),
    }
}

/// Adds a node to the ring, or removes one. If that node is just joining or leaving, this aborts
/// the change.
fn any_change(rng: &mut Rng, member: &Member<Rebalance>, call_id: CallId) -> Option<Call> {
    let node = rng.any_node(member.machine.nodes)?;
    let proposal = if view(member).next().members().contains(node) {
        Proposal::Leave { node }
    } else {
        member.machine.join(node)
    };
    Some(Call::Change { call_id, proposal })
}

fn tolerance(cluster: &Simulation<Rebalance>) -> Tolerance {
    match cluster.members.values().next().map(view) {
        Some(view) if view.next().factor() >= 3 => Tolerance::Partition(cluster.live()),
        Some(_) | None => Tolerance::Nothing,
    }
}

fn unfinished(cluster: &Simulation<Rebalance>) -> Option<String> {
    let first = cluster.members.values().next()?;
    let ring = view(first);
    let converges = first.machine.database.anti_entropy.is_some();
    let keeps_tombstones = first.machine.database.tombstones == Tombstones::Kept;
    cluster.members.iter().find_map(|(node, member)| {
        let disk = &member.state.durable.database;
        let memory = &member.state.volatile.database;
        let may_keep = |key: &String| {
            ring.readers(key).contains(*node) && (keeps_tombstones || disk.table.has_value(key))
        };
        let is_everywhere = |key: &String| {
            ring.readers(key).iter().all(|replica| {
                let theirs = &cluster.members[&replica].state.durable.database;
                theirs.table.cell(key) == disk.table.cell(key)
            })
        };
        let is_at_rest = matches!(ring, View::Settled(_))
            && view(member) == ring
            && member.state.durable.vote.accepted.is_none()
            && disk
                .table
                .cells
                .keys()
                .all(|key| may_keep(key) && (!converges || is_everywhere(key)))
            && disk.promises.keys().all(may_keep)
            && disk
                .promises
                .values()
                .all(|promise| promise.open_version().is_none())
            && disk.hints.is_empty()
            && memory.pending.is_empty()
            && memory.queues.is_empty()
            && memory.collections.is_empty();
        (!is_at_rest).then(|| format!("{node} has {:?}", member.state))
    })
}

/// The two orders differ only once a ballot has finished the proposal of an earlier one, while a
/// proposal in between is still open at another replica.
fn rank_by_stamp(node: &mut Before<'_, Rebalance>, from: NodeId, message: &mut Message) {
    let rank = |accepted: &Accepted| -> Stamp {
        accepted
            .version
            .as_ref()
            .map_or(accepted.ballot, |version| version.stamp)
    };
    if let Message::Database { message, .. } = message
        && let database::Message::Promised {
            operation,
            ballot,
            accepted: Some(theirs),
            ..
        } = message
        && let Some(pending) = node
            .state
            .volatile
            .database
            .pending
            .get_mut(&operation.number)
        && let Task::Transact(transaction) = &mut pending.task
        && transaction.ballot == *ballot
        && let Phase::Prepare {
            promised,
            accepted: Some(own),
            ..
        } = &mut transaction.phase
        && !promised.contains(from)
    {
        // The correct machine then has only one proposal to choose from.
        if rank(theirs) > rank(own) {
            own.clone_from(theirs);
        } else if rank(theirs) < rank(own) {
            theirs.clone_from(own);
        }
    }
}
