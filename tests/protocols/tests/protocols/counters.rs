//! The counters of the deployed machines at the ends of their ranges: see
//! `src/book/internals/counters.md`.

use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{Input, Machine, NodeId, NodeSet, Outbox, Quorums};
use quorate_protocols::clients::batch::Batch;
use quorate_protocols::clients::cache::{self, Cache};
use quorate_protocols::commit::paxos_commit::{self, PaxosCommit};
use quorate_protocols::commit::two_phase_commit::Commit;
use quorate_protocols::consensus::pbft;
use quorate_protocols::consensus::raft::{self, server::Server};
use quorate_protocols::membership::Membership;
use quorate_protocols::storage::gossip::{self, Gossip};
use quorate_protocols::storage::quorum_register::{self, Register};
use quorate_protocols::storage::rebalance::{self, Rebalance, client::Timed};
use quorate_protocols::values::clock::HybridTime;
use quorate_protocols::values::kv::Reply;
use quorate_simulation::Manual;

const LAST: u64 = u64::MAX;

/// Three members on a perfect network.
struct Cluster<M: Machine> {
    members: Manual<M>,
    calls: u64,
}

impl<M: Calls> Cluster<M> {
    /// Boots from prepared disks. The timers that `node` sets at its boot fire once.
    fn boot(build: fn(NodeId, NodeSet) -> M, node: u64, prepare: impl Fn(&mut M::Durable)) -> Self {
        let machine = |id| build(NodeId(id), NodeSet::first(3));
        let mut members = Manual::new(0, machine);
        members.skip_checks();
        let mut durable = M::Durable::default();
        prepare(&mut durable);
        (0..3).for_each(|id| members.start(id, machine(id), durable.clone()));
        members.in_flight.clear();
        for timer in members.timers(node) {
            members.give(node, Input::Timer(timer));
            members.deliver(|_, _, _| true);
        }
        Self { members, calls: 0 }
    }

    /// Makes a request at n1, and returns its reply if it gets one.
    fn ask(&mut self, request: M::Request) -> Option<M::Reply> {
        self.calls += 1;
        let ids = CallIds {
            call: self.calls,
            client: 7,
            serial: self.calls,
        };
        let members = &mut self.members;
        let call = members.machine(1).call(members.state(1), ids, request);
        members.events.clear();
        members.give(1, Input::Call(call));
        members.deliver(|_, _, _| true);
        let mut events = members.events.iter();
        match M::answer(events.rfind(|event| M::answered(event).is_some())?.clone()) {
            Answer::Reply(reply) => Some(reply),
            Answer::Refused | Answer::Unknown => None,
        }
    }
}

/// A store that these tests can build and write to.
trait Store: Calls {
    fn build(me: NodeId, members: NodeSet) -> Self;
    /// Returns true if a write is acknowledged.
    fn writes(cluster: &mut Cluster<Self>) -> bool;
}

impl Store for Server {
    fn build(me: NodeId, members: NodeSet) -> Self {
        Self::new(me, members)
    }

    fn writes(cluster: &mut Cluster<Self>) -> bool {
        cluster.ask(raft::server::Request::put("k", "v")).is_some()
    }
}

impl Store for Register {
    fn build(me: NodeId, members: NodeSet) -> Self {
        Self::new(me, Quorums::majority(members).unwrap())
    }

    fn writes(cluster: &mut Cluster<Self>) -> bool {
        let put = quorum_register::client::Request::Put {
            key: "k".into(),
            value: "v".into(),
        };
        matches!(cluster.ask(put), Some(Ok(_)))
    }
}

impl Store for Cache {
    fn build(me: NodeId, members: NodeSet) -> Self {
        Self::new(me, members)
    }

    fn writes(cluster: &mut Cluster<Self>) -> bool {
        let put = cache::client::Request::Put {
            key: "k".into(),
            value: "v".into(),
        };
        cluster.ask(put).is_some()
    }
}

impl Store for Gossip {
    fn build(me: NodeId, members: NodeSet) -> Self {
        Self::new(me, members.into())
    }

    fn writes(cluster: &mut Cluster<Self>) -> bool {
        let put = gossip::client::Request::Put {
            key: "k".into(),
            value: "v".into(),
            context: None,
        };
        matches!(cluster.ask(put), Some(Ok(_)))
    }
}

impl Store for Rebalance {
    fn build(me: NodeId, members: NodeSet) -> Self {
        Self::in_racks(me, members, NodeSet::first(0), 3, vec![members]).unwrap()
    }

    fn writes(cluster: &mut Cluster<Self>) -> bool {
        let request = rebalance::client::Request::Put {
            key: "k".into(),
            value: "v".into(),
        };
        cluster.ask(Timed { now: 0, request }) == Some(Ok(Reply::Done))
    }
}

fn membership(me: NodeId, members: NodeSet) -> Membership {
    Membership::new(me, &members.into())
}

/// Requires that a counter on the disk reaches its last value, and then does not wrap. Returns true
/// if a write is acknowledged even then.
fn ends<M: Store>(counter: fn(&mut M::Durable) -> &mut u64) -> bool {
    let [_, writes] = [LAST - 1, LAST].map(|start| {
        let mut cluster = Cluster::boot(M::build, 1, |durable| *counter(durable) = start);
        let writes = M::writes(&mut cluster);
        let states = cluster.members.states_mut();
        let counts: Vec<u64> = states.map(|state| *counter(&mut state.durable)).collect();
        assert!(
            counts.contains(&LAST) && counts.iter().all(|count| start <= *count),
            "{counts:?}"
        );
        writes
    });
    writes
}

#[test]
fn no_leader_follows_the_last_term() {
    assert!(!ends::<Server>(|durable| &mut durable.term.0));
}

#[test]
fn positions_and_versions_saturate() {
    assert_eq!(raft::Index(LAST).next().0, LAST);
    assert_eq!(pbft::View(LAST).next().0, LAST);
    assert_eq!(pbft::Sequence(LAST).next().0, LAST);
    assert!(ends::<Register>(|durable| {
        let versions = &mut durable.versions;
        let version = versions.entry_or_insert_with("k".into(), Default::default);
        &mut version.tag.number
    }));
    assert!(ends::<Cache>(|durable| {
        let first = || (cache::Version(0), String::new());
        &mut durable.values.entry_or_insert_with("k".into(), first).0.0
    }));
}

#[test]
fn counts_of_boots_saturate() {
    fn boots<M: Machine>(machine: &M, count: fn(&mut M::Durable) -> &mut u64) {
        for start in [LAST - 1, LAST] {
            let mut durable = M::Durable::default();
            *count(&mut durable) = start;
            machine.boot(&mut durable, &mut Outbox::default());
            assert_eq!(*count(&mut durable), LAST);
        }
    }
    assert!(ends::<Register>(|durable| &mut durable.incarnation));
    assert!(ends::<Cache>(|durable| &mut durable.incarnation));
    assert!(ends::<Rebalance>(|disk| &mut disk.database.incarnation));

    let me = NodeId(0);
    let members = NodeSet::first(3);
    let batcher = Batch::new(NodeId(1), members);
    boots(&batcher, |durable| &mut durable.incarnation);
    let worker = membership(me, members);
    boots(&worker, |durable| &mut durable.lease.incarnation);
    boots(&worker, |durable| &mut durable.swim.next);
    let coordinator = Commit::new(me, members);
    boots(&coordinator, |durable| &mut durable.incarnation);
    let acceptor = PaxosCommit {
        me,
        members,
        acceptors: Quorums::majority(members).unwrap(),
        voting_max: 1,
        timeouts: paxos_commit::Timeouts::DEFAULT,
    };
    boots(&acceptor, |durable| &mut durable.incarnation);
}

#[test]
fn no_lease_follows_the_last_token() {
    for (epoch, is_granted) in [(LAST - 1, true), (LAST, false)] {
        let cluster = Cluster::boot(membership, 0, |durable| {
            durable.lease.authority.epoch.0 = epoch;
        });
        let authority = &cluster.members.state(1).durable.lease.authority;
        assert_eq!(authority.grant.is_some(), is_granted);
    }
}

#[test]
fn gossip_refuses_writes_after_the_last_time() {
    let mut cluster = Cluster::boot(Gossip::build, 1, |durable| {
        durable.seen = [(NodeId(1), LAST - 1)].into_iter().collect();
    });
    assert!(Gossip::writes(&mut cluster));
    assert!(!Gossip::writes(&mut cluster));
}

#[test]
fn the_counter_of_a_stamp_carries_until_its_48_bits_of_time_end() {
    let at = |build, physical, counter| {
        Cluster::<Rebalance>::boot(build, 1, |durable| {
            durable.database.time = HybridTime { physical, counter };
        })
    };
    let agreed: fn(_, _) -> _ = |me, members| Rebalance::build(me, members).with_agreement();
    let end = (1 << 48) - 1;
    // No member issues a counter beyond 16 bits, but a request id may bring one.
    for counter in [65_533, 66_000, u32::MAX] {
        let mut cluster = at(agreed, end - 1, counter);
        for count in 1..5 {
            let request = rebalance::client::Request::Increment {
                key: "n".into(),
                by: 1,
            };
            let sum = Reply::Value(Some(count.to_string()));
            assert_eq!(cluster.ask(Timed { now: 0, request }), Some(Ok(sum)));
        }
    }
    let mut cluster = at(Rebalance::build, end, 65_534);
    assert!(Rebalance::writes(&mut cluster));
    assert!(!Rebalance::writes(&mut cluster));
}
