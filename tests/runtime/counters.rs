//! The counters of the deployed machines at the ends of their ranges: see
//! `models/book/internals/counters.md`.

use quorate_checker::simulation::Manual;
use quorate_machine::{Input, Machine, NodeId, NodeSet, Outbox, Quorums};
use quorate_protocols::clients::{
    batch::Batch,
    cache::{self, Cache},
};
use quorate_protocols::commit::{
    paxos_commit::{self, PaxosCommit},
    two_phase_commit::{self, Commit},
};
use quorate_protocols::consensus::{
    pbft,
    raft::{self, server::Server},
};
use quorate_protocols::membership::Membership;
use quorate_protocols::storage::{gossip::Gossip, rebalance::Rebalance, register::Register};
use quorate_protocols::values::clock::HybridTime;
use quorate_server::served::{Answer, BuiltIn, Command, FromSettings};
use quorate_server::settings::{Member, Settings};

use crate::members::{AGREED, profile};

const LAST: u64 = u64::MAX;

/// Three members on a perfect network.
struct Cluster<M: FromSettings>(Manual<M>);

impl<M: FromSettings> Cluster<M> {
    /// Boots from prepared disks. The timers that `node` sets at its boot fire once.
    fn boot(protocol: &str, node: u64, prepare: impl Fn(&mut M::Durable)) -> Self {
        let member = |id| Member {
            id,
            address: format!("127.0.0.1:700{id}"),
            clients: None,
        };
        let settings = Settings {
            cluster: Some(7),
            protocol: Some(profile(protocol).name.into()),
            writes: profile(protocol).writes,
            members: Some((0..3).map(member).collect()),
            ..Settings::default()
        };
        let settings = settings.cluster(&BuiltIn::profiles()).unwrap();
        let machine = |id| M::machine(&settings, NodeId(id));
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
        Self(members)
    }

    fn ask(&mut self, command: Command) -> Option<Answer> {
        let Self(members) = self;
        let mut session = M::session(fastrand::u64(..));
        let call = members
            .machine(1)
            .call(0, &mut session, members.state(1), command.clone());
        members.events.clear();
        members.give(1, Input::Call(call.unwrap()));
        members.deliver(|_, _, _| true);
        let event = members
            .events
            .iter()
            .rfind(|it| M::answered(it).is_some())?;
        let answer = members
            .machine(1)
            .answer(event.clone(), &mut session, members.state(1));
        Some(answer.to(&command))
    }

    fn writes(&mut self) -> bool {
        let key = "k".into();
        let value = "v".into();
        self.ask(Command::Set { key, value }) == Some(Answer::Done)
    }
}

/// Requires that a counter on the disk reaches its last value, and then does not wrap. Returns true
/// if a write is acknowledged even then.
fn ends<M: FromSettings>(protocol: &str, counter: fn(&mut M::Durable) -> &mut u64) -> bool {
    let [_, writes] = [LAST - 1, LAST].map(|start| {
        let mut cluster = Cluster::<M>::boot(protocol, 1, |durable| *counter(durable) = start);
        let writes = cluster.writes();
        let counts = cluster
            .0
            .states_mut()
            .map(|state| *counter(&mut state.durable));
        let counts: Vec<u64> = counts.collect();
        assert!(
            counts.contains(&LAST) && counts.iter().all(|count| start <= *count),
            "{protocol}: {counts:?}"
        );
        writes
    });
    writes
}

#[test]
fn no_leader_follows_the_last_term() {
    assert!(!ends::<Server>("raft", |durable| &mut durable.term.0));
}

#[test]
fn positions_and_versions_saturate() {
    assert_eq!(raft::Index(LAST).next().0, LAST);
    assert_eq!(pbft::View(LAST).next().0, LAST);
    assert_eq!(pbft::Sequence(LAST).next().0, LAST);
    assert!(ends::<Register>("register", |durable| &mut durable
        .versions
        .entry_or_insert_with("k".into(), Default::default)
        .tag
        .number));
    assert!(ends::<Cache>("cache", |durable| {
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
    assert!(ends::<Register>("register", |durable| &mut durable.incarnation));
    assert!(ends::<Cache>("cache", |durable| &mut durable.incarnation));
    assert!(ends::<Rebalance>("database", |durable| &mut durable
        .database
        .incarnation));
    boots(
        Cluster::<Batch>::boot("log", 1, |_| {}).0.machine(1),
        |durable| &mut durable.incarnation,
    );
    let worker = &Cluster::<Membership>::boot("membership", 0, |_| {})
        .0
        .machine(0)
        .clone();
    boots(worker, |durable| &mut durable.lease.incarnation);
    boots(worker, |durable| &mut durable.swim.next);
    let me = NodeId(0);
    let members = NodeSet::first(3);
    boots(
        &Commit {
            me,
            members,
            timeouts: two_phase_commit::Timeouts::DEFAULT,
        },
        |durable| &mut durable.incarnation,
    );
    let acceptors = Quorums::majority(members).unwrap();
    boots(
        &PaxosCommit {
            me,
            members,
            acceptors,
            timeouts: paxos_commit::Timeouts::DEFAULT,
        },
        |durable| &mut durable.incarnation,
    );
}

#[test]
fn no_lease_follows_the_last_token() {
    for (epoch, is_granted) in [(LAST - 1, true), (LAST, false)] {
        let cluster = Cluster::<Membership>::boot("membership", 0, |durable| {
            durable.lease.authority.epoch.0 = epoch;
        });
        assert_eq!(
            cluster.0.state(1).durable.lease.authority.grant.is_some(),
            is_granted
        );
    }
}

#[test]
fn gossip_refuses_writes_after_the_last_time() {
    let mut cluster = Cluster::<Gossip>::boot("gossip", 1, |durable| {
        durable.seen = [(NodeId(1), LAST - 1)].into_iter().collect();
    });
    assert_eq!([cluster.writes(), cluster.writes()], [true, false]);
}

#[test]
fn the_counter_of_a_stamp_carries_until_its_48_bits_of_time_end() {
    let at = |protocol, physical, counter| {
        Cluster::<Rebalance>::boot(protocol, 1, |durable| {
            durable.database.time = HybridTime { physical, counter }
        })
    };
    let end = (1 << 48) - 1;
    // No member issues a counter beyond 16 bits, but a request id may bring one.
    for counter in [65_533, 66_000, u32::MAX] {
        let mut cluster = at(AGREED, end - 1, counter);
        for count in 1..5 {
            let key = "n".into();
            let by = 1;
            assert_eq!(
                cluster.ask(Command::Add { key, by }),
                Some(Answer::Number(count))
            );
        }
    }
    let mut cluster = at("database", end, 65_534);
    assert_eq!([cluster.writes(), cluster.writes()], [true, false]);
}
