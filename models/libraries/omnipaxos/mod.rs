//! The worlds (finite models) that check `omnipaxos`. Messages arrive in order, as over TCP.
//!
//! To check progress, the checker runs the cluster without faults from every reachable state. The
//! library's state is private, so the checker can rarely tell that two such runs have met, and they
//! are slow. The larger worlds therefore check only safety.

mod glue;
mod storage;

use omnipaxos::messages::Message;
use omnipaxos::messages::sequence_paxos::PaxosMsg;
use omnipaxos::storage::Storage as _;
use quorate_hosting::checker::check::Suite;
use quorate_hosting::checker::prefix::{PrefixStep, deliver, fire};
use quorate_hosting::log::Call::{Compact, Remove, Write};
use quorate_hosting::log::{AGREEMENT, Call, LogWorld, PROGRESS, SURVIVAL};
use quorate_hosting::prelude::*;

use crate::common::*;
use glue::{Glue, Timer};
use storage::{Durable, Value, Values};

/// Builds the pattern of the messages of one variant of `PaxosMsg`.
macro_rules! paxos {
    ($variant:ident) => {
        pattern!(ByDebug(Message::SequencePaxos(it)) if matches!(it.msg, PaxosMsg::$variant(_)))
    };
}

/// The steps by which n0 becomes leader without faults, after which no message is in flight.
const SETTLED_LEADER: &[PrefixStep<ByDebug<Message<Value>>, Timer>] = &[
    fire(N0, pattern!(Timer::Takeover)),
    deliver(N0, N1, paxos!(Prepare)),
    deliver(N0, N2, paxos!(Prepare)),
    deliver(N1, N0, paxos!(Promise)),
    deliver(N2, N0, paxos!(Promise)),
    deliver(N0, N1, paxos!(AcceptSync)),
    deliver(N0, N2, paxos!(AcceptSync)),
    deliver(N1, N0, paxos!(Accepted)),
    deliver(N2, N0, paxos!(Accepted)),
];

fn ballots(count: u32) -> Cluster<Glue> {
    Cluster::new(3, Glue)
        .timer_budget(pattern!(Timer::Takeover), count)
        .timer_budget(pattern!(Timer::Tick), 0)
}

fn calls_at_n0(calls: &[Call]) -> Cluster<Glue> {
    ballots(1)
        .timers_fire_if("only n0 times out", |id, _, _| id == N0)
        .client_at(N0, calls.iter().copied())
}

fn one_write() -> Cluster<Glue> {
    ballots(1).client([Write(1)])
}

fn safety(name: &str, cluster: Cluster<Glue>, resets: u8) -> LogWorld<Glue> {
    cluster
        .log_world(name, TIMEOUT)
        .ordered(resets)
        .except(PROGRESS)
        .except(SURVIVAL)
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            one_write()
                .log_world("write", TIMEOUT)
                .ordered(0)
                .describe("One ballot and a write, each at any node.")
        }),
        Check::holds(|| {
            safety("crash", calls_at_n0(&[Write(1)]), 0)
                .with_crash()
                .describe("n0 leads and writes. Any node crashes.")
        }),
        Check::holds(|| {
            safety(
                "two-ballots",
                ballots(2)
                    .client([Write(1)])
                    .begins_after("n0 leads", SETTLED_LEADER),
                0,
            )
            .with_two_leaders()
            .describe("A second ballot and a write, each at any node.")
        }),
        Check::holds(|| {
            let world = safety("snapshot", calls_at_n0(&[Write(1), Compact]), 1);
            with_snapshot_at_n2(world, |ByDebug(Durable(store))| {
                store.get_snapshot().is_ok_and(|it| it.is_some())
            })
            .describe("n0 leads, writes and compacts.")
        }),
        Check::holds(|| {
            safety("stop-sign", calls_at_n0(&[Write(1), Remove(N1)]), 0)
                .with_changes(1)
                .describe("n0 leads, writes and ends the configuration. The next is not started.")
        }),
    ];
    let violations = vec![
        Check::violates(SURVIVAL, || {
            one_write()
                .bug_at_restart(|durable| durable.0 = Durable::default())
                .log_world("forgets-disk", TIMEOUT)
                .ordered(0)
                .describe("Seeded into `write`: a node restarts with new storage.")
        }),
        Check::violates(SURVIVAL, || {
            let cluster = one_write().bug_at_restart(|ByDebug(Durable(store))| {
                if store.get_snapshot().is_ok_and(|it| it.is_some()) {
                    store
                        .set_snapshot(Some(Values(Vec::new())))
                        .expect("it is in memory");
                }
            });
            cluster
                .log_world("empty-snapshot", TIMEOUT)
                .ordered(0)
                .describe("Seeded into `write`: a snapshot is stored without its values.")
        }),
        Check::violates(AGREEMENT, || {
            let cluster = one_write().bug_before_step(|_, input| {
                if let Input::Message(_, ByDebug(Message::SequencePaxos(message))) = input
                    && let PaxosMsg::AcceptSync(sync) = &mut message.msg
                {
                    sync.log_sync.suffix.fill(Value(0));
                }
            });
            safety("sync-loses-values", cluster, 0)
                .describe("Seeded into `write`: a follower catches up with blank entries.")
        }),
        Check::violates(AGREEMENT, || {
            safety(
                "two-writes",
                calls_at_n0(&[Write(1), Write(2)]).begins_after("n0 leads", SETTLED_LEADER),
                1,
            )
            .describe("Found: n0 leads and writes twice.")
        }),
    ];
    protocol(
        "omnipaxos",
        "The crate omnipaxos 0.2.4.",
        worlds,
        violations,
    )
}
