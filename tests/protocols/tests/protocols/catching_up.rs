//! A member that was cut off catches up while the writes go on.
//!
//! A store that resends a fixed amount at each tick of a timer passes every test in which the
//! clients pause, and falls ever further behind if they do not. So here clients write 1,000 new
//! keys a second throughout. One member is cut off for 3 s, and its lag must be gone 5 s later.
//! The stores have their deployed settings, on a local network.
//!
//! These stores give no such guarantee:
//!
//! - `quorum_register`, `cap_store` and `strong_store` read from a majority, so they need no member
//!   to be up to date. Only a later client request on the same key repairs a copy.
//! - `two_phase_commit` and `paxos_commit` commit nothing at a participant that is cut off.
//! - `cache` and `batch` keep their data on one member.
//! - `raft_paper` is too slow by design. The member that returns forces an election, and the
//!   new leader steps back through the log by one entry in each round trip, as in Figure 2.
//! - `vsr` with its log on disk waits for several flushes in each request, and cannot carry this
//!   load. It is tested in memory, where it catches up in the same way.
//! - `pbft_paper` has no state transfer.
//! - `cap_available` and `epidemics_paper` converge, but send their whole state to do so, and
//!   cannot carry this load.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_machine::protocol::{Member, Numbered};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};
use quorate_models::consensus::pbft::Symbolic;
use quorate_protocols::consensus::pbft::{self, Pbft, Sizes, Watermarks};
use quorate_protocols::consensus::raft::{Role, server};
use quorate_protocols::consensus::vsr::{Storage, Vsr};
use quorate_protocols::storage::causal::Causal;
use quorate_protocols::storage::database::{CallContext, Level};
use quorate_protocols::storage::gossip::{Gossip, Overwrites};
use quorate_protocols::storage::merkle_sync;
use quorate_protocols::storage::rebalance::{self, Rebalance};
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::group::Group;
use quorate_protocols::values::kv::{FromOperation, Operation, RequestId};
use quorate_protocols::values::merkle::Sha256;
use quorate_simulation::{Simulation, Speed, ms};

/// The number of writes during the partition. There is one write in each millisecond.
const PARTITION_WRITES: u64 = 3_000;
/// The number of writes by the end of which the lag must be gone.
const ALL_WRITES: u64 = PARTITION_WRITES + 5_000;

/// A member of `vsr` makes one client request in each round trip, so that must be below a
/// millisecond.
const LOCAL: Speed = Speed {
    round_trip: Duration::from_micros(500),
    flush: ms(1),
};

/// A cluster of one store, with the means to write to it and to measure its lag.
struct Store<M: Machine> {
    cluster: Simulation<M>,
    /// Makes the write with this id.
    write: fn(CallId) -> M::Call,
    /// The number of writes that a member has applied.
    applied: fn(&State<M>) -> u64,
    /// True if clients should write at this member.
    takes_writes: fn(&State<M>) -> bool,
    /// The number of writes that even a healthy member may lack, because they are on their way.
    in_flight_max: u64,
}

impl<M: Machine> Store<M> {
    fn new(
        member_count: usize,
        machine: impl Fn(NodeId, NodeSet) -> M,
        write: fn(CallId) -> M::Call,
        applied: fn(&State<M>) -> u64,
    ) -> Self {
        let all = NodeSet::first(member_count);
        Self {
            cluster: Simulation::new(all.iter().map(|me| machine(me, all)), LOCAL, 0),
            write,
            applied,
            takes_writes: |_| true,
            // No store needs more than ten messages and flushes in a row for one write.
            in_flight_max: 15,
        }
    }

    fn state(&self, node: NodeId) -> &State<M> {
        &self.cluster.members[&node].state
    }

    fn writer(&self) -> NodeId {
        let all = self.cluster.live();
        all.iter()
            .find(|node| (self.takes_writes)(self.state(*node)))
            .expect("a member takes writes")
    }

    fn assert_catches_up(mut self) {
        // A store with a leader elects it first.
        self.cluster.run_for(ms(1_000));
        let all = self.cluster.live();
        let writer = self.writer();
        let laggard = all.iter().find(|node| *node != writer).unwrap();

        self.cluster.isolate(laggard);
        self.write_all(1..=PARTITION_WRITES);
        assert_eq!((self.applied)(self.state(laggard)), 0);
        self.cluster.heal();
        self.write_all(PARTITION_WRITES + 1..=ALL_WRITES);

        // Comparing the members with each other would pass a store that has stopped serving.
        for node in all {
            let lag = ALL_WRITES - (self.applied)(self.state(node));
            assert!(lag <= self.in_flight_max, "{node} lacks {lag} writes");
        }
    }

    /// Makes one write in each millisecond.
    fn write_all(&mut self, ids: RangeInclusive<CallId>) {
        for id in ids {
            let writer = self.writer();
            self.cluster.submit(writer, |_| (self.write)(id));
            self.cluster.run_for(ms(1));
        }
    }
}

fn value() -> String {
    "v".repeat(100)
}

fn put(id: CallId) -> Operation {
    Operation::Put {
        key: id.to_string(),
        value: value(),
    }
}

fn put_with<C: FromOperation>(id: CallId, context: C::Context) -> C {
    C::from_operation(id, put(id), context).expect("every store has a put")
}

/// A hundred clients take turns.
fn request_id(id: CallId) -> RequestId {
    RequestId::new(id % 100, id)
}

#[test]
fn raft() {
    let mut store = Store::new(
        3,
        server::Server::new,
        |id| server::Call::Command {
            call_id: id,
            request_id: request_id(id),
            operation: put(id),
        },
        |state| state.volatile.raft.store.values.len() as u64,
    );
    store.takes_writes = |state| matches!(state.volatile.raft.role, Role::Leader(_));
    store.assert_catches_up();
}

#[test]
fn pbft() {
    let watermarks = Watermarks {
        interval: 32,
        window: 64,
    };
    let store = Store::new(
        4,
        |me, all| Pbft::new(me, Sizes::of(all.len()), watermarks, Symbolic::Of(me)),
        |id| pbft::Call {
            call_id: id,
            request_id: request_id(id),
            operation: put(id),
        },
        |state| state.durable.service.values.len() as u64,
    );
    store.assert_catches_up();
}

#[test]
fn vsr() {
    let in_memory = Vsr {
        storage: Storage::Memory,
        ..Vsr::default()
    };
    let store = Store::new(
        3,
        |me, all| Member::new(in_memory.clone(), me, all),
        |id| Numbered(id, put(id)),
        |state| state.volatile.store.len() as u64,
    );
    store.assert_catches_up();
}

#[test]
fn causal() {
    let store = Store::new(
        3,
        Causal::new,
        |id| put_with(id, Vector::new()),
        |state| state.durable.store.len() as u64,
    );
    store.assert_catches_up();
}

#[test]
fn gossip() {
    let store = Store::new(
        3,
        |me, all| Gossip::new(me, Group::from(all)),
        |id| put_with(id, Overwrites::Local),
        |state| state.durable.cells.len() as u64,
    );
    store.assert_catches_up();
}

#[test]
#[ignore = "slow"]
fn sync() {
    let mut store = Store::new(
        3,
        |me, all| merkle_sync::Sync::new(me, all, Sha256),
        |id| merkle_sync::Call::Put {
            call_id: id,
            key: id.to_string(),
            value: Some(value()),
        },
        |state| state.durable.entries.len() as u64,
    );
    // A write waits for the next comparison, whose timer takes up to twice its setting.
    store.in_flight_max += 2 * u64::from(merkle_sync::Timeouts::DEFAULT.compare_ms);
    store.assert_catches_up();
}

fn database(me: NodeId, all: NodeSet) -> Rebalance {
    Rebalance::new(me, all, NodeSet::EMPTY).unwrap()
}

fn cell_count(state: &State<Rebalance>) -> u64 {
    state.durable.database.table.cells.len() as u64
}

#[test]
#[ignore = "slow"]
fn database_with_last_write_wins() {
    let write = |id| {
        let context = CallContext::LastWriteWins {
            now: id,
            level: Level::Quorum,
        };
        rebalance::Call::Database(put_with(id, context))
    };
    Store::new(3, database, write, cell_count).assert_catches_up();
}

#[test]
#[ignore = "slow"]
fn database_with_agreement() {
    let write = |id| {
        let context = CallContext::Agreed {
            now: id,
            request_id: None,
        };
        rebalance::Call::Database(put_with(id, context))
    };
    let machine = |me, all| database(me, all).with_agreement();
    Store::new(3, machine, write, cell_count).assert_catches_up();
}
