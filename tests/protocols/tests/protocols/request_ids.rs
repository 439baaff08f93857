//! Without faults, a request id stays good while other clients use its key, at any member.
//!
//! No model can require this across members, because a timer may fire at any moment there. These
//! tests have the deployed settings and realistic timers.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::{CallId, Machine, NodeId, NodeSet};
use quorate_protocols::storage::database;
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::kv::{Operation, Reply, RequestId};
use quorate_simulation::{FAST, Simulation};

/// Two of these members are no replicas of the database's key.
const MEMBERS: usize = 5;
const KEY: &str = "n";
const CLIENTS: u64 = 50;
/// The number of increments of each client. Each takes two client requests.
const COMMANDS: u64 = 3;

/// A client request.
#[derive(Clone, Copy)]
enum Request {
    Read,
    /// An increment without a request id.
    Increment,
    /// An attempt at the increment with this request id.
    Once(RequestId),
}

impl Request {
    /// Request `n` is of client `n % CLIENTS`. Most clients send each request id twice. Every
    /// seventh has no request ids, and reads and increments by turns.
    fn of(call_id: CallId) -> Self {
        let (client, calls) = (call_id % CLIENTS, call_id / CLIENTS);
        match (client % 7, calls % 2) {
            (0, 0) => Self::Read,
            (0, _) => Self::Increment,
            _ => Self::Once(RequestId::new(client, calls / 2 + 1)),
        }
    }
}

/// Lets all clients increment one key at once. Every request id dates from before the first write.
/// Each command is retried at the next member, and must get the same sum there.
///
/// `command` builds a client request from its id and the time in milliseconds. `replied` returns
/// the id and the reply of the client request that an event answers, and panics at a failure.
fn assert_all_ids_are_good<M: Machine>(
    machine: impl Fn(NodeId, NodeSet) -> M,
    seed: u64,
    command: impl Fn(CallId, u64) -> M::Call,
    replied: impl Fn(M::Event) -> Option<(CallId, Reply)>,
) {
    let members = NodeSet::first(MEMBERS);
    let machines = members.iter().map(|me| machine(me, members));
    let mut simulation = Simulation::new(machines, FAST, seed);
    let send = |simulation: &mut Simulation<M>, call_id: CallId| {
        let member = NodeId((call_id % CLIENTS + call_id / CLIENTS) % MEMBERS as u64);
        let now = u64::try_from(simulation.now.as_millis()).unwrap() + 1;
        simulation.submit(member, |_| command(call_id, now));
    };
    (0..CLIENTS).for_each(|call_id| send(&mut simulation, call_id));
    let calls = 2 * COMMANDS * CLIENTS;
    let mut sums = BTreeMap::new();
    let mut answered = 0;
    let mut tick = 0;
    while answered < calls {
        tick += 1;
        assert!(tick < 20_000, "seed {seed}: only {answered} answers");
        // The delay of the links changes every millisecond, so messages overtake each other.
        simulation.speed.round_trip = Duration::from_millis(1 + (tick * tick + seed * tick) % 11);
        simulation.run_until(Duration::from_millis(tick), |simulation, _, event| {
            let Some((call_id, reply)) = replied(event) else {
                return;
            };
            let Reply::Value(sum) = reply else {
                panic!("seed {seed}: call {call_id} got {reply:?}");
            };
            if !matches!(Request::of(call_id), Request::Read) {
                let sum: u64 = sum.unwrap().parse().unwrap();
                let increment = (call_id % CLIENTS, call_id / CLIENTS / 2);
                assert_eq!(*sums.entry(increment).or_insert(sum), sum);
            }
            answered += 1;
            if call_id + CLIENTS < calls {
                send(simulation, call_id + CLIENTS);
            }
        });
    }
    let mut sums: Vec<u64> = sums.into_values().collect();
    sums.sort_unstable();
    assert_eq!(sums, (1..=COMMANDS * CLIENTS).collect::<Vec<_>>());
}

fn increment() -> Operation {
    Operation::Increment {
        key: KEY.into(),
        by: 1,
    }
}

#[test]
fn the_database_honours_old_request_ids_at_all_members() {
    let machine = |me, members| {
        Rebalance::new(me, members, NodeSet::EMPTY)
            .unwrap()
            .with_agreement()
            .database
    };
    let command = |call_id, now| {
        let (request_id, operation) = match Request::of(call_id) {
            Request::Read => (None, Operation::Get { key: KEY.into() }),
            Request::Increment => (None, increment()),
            Request::Once(request_id) => (Some(request_id), increment()),
        };
        database::Call::Transact {
            call_id,
            now,
            request_id,
            operation,
        }
    };
    let replied = |event| {
        let database::Event::Replied { call_id, reply } = event else {
            panic!("{event:?}");
        };
        Some((call_id, reply))
    };
    for seed in 0..5 {
        assert_all_ids_are_good(machine, seed, command, replied);
    }
}
