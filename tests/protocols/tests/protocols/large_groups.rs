//! Gossip and SWIM as they are deployed, in groups of up to 1,000 members. Above 64, each member
//! talks to only some of the others, which no model is large enough to show.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_machine::{Machine, NodeId};
use quorate_protocols::membership::swim::{Event, Swim};
use quorate_protocols::storage::gossip::{Call, Gossip, Overwrites};
use quorate_protocols::values::group::Group;
use quorate_simulation::{Simulation, Speed, ms};

const SECOND: Duration = Duration::from_secs(1);
/// The limit on the number of peers that a member talks to.
const SESSIONS_MAX: usize = 128;

fn start<M: Machine>(
    machine: fn(NodeId, Group) -> M,
    members: usize,
    round_trip: Duration,
    seed: u64,
) -> Simulation<M> {
    let group = Group::first(members);
    let machines = group.ids().iter().map(|me| machine(*me, group.clone()));
    let flush = Duration::ZERO;
    Simulation::new(machines, Speed { round_trip, flush }, seed)
}

fn any_member<M: Machine>(group: &mut Simulation<M>) -> NodeId {
    let members: Vec<NodeId> = group.members.keys().copied().collect();
    group.rng.any_of(&members)
}

/// Lets so many random members die, and returns them.
fn kill<M: Machine>(group: &mut Simulation<M>, count: usize) -> Vec<NodeId> {
    let kill_one = |_| {
        let node = any_member(group);
        group.crash(node);
        node
    };
    (0..count).map(kill_one).collect()
}

/// Partitions the group into the members below `half`, and the others.
fn split<M: Machine>(group: &mut Simulation<M>, half: u64) {
    group.lose(move |from, to, _| (from.0 < half) != (to.0 < half));
}

/// Returns a function that gives the most peers that any member has had since this call.
fn count_peers<M: Machine>(group: &mut Simulation<M>) -> impl Fn() -> usize + use<M> {
    let links = Rc::new(RefCell::new(BTreeSet::new()));
    let shared = Rc::clone(&links);
    group.lose(move |from, to, _| {
        shared.borrow_mut().extend([(from, to), (to, from)]);
        false
    });
    move || {
        let links: Vec<_> = links.borrow().iter().copied().collect();
        let by_member = links.chunk_by(|one, other| one.0 == other.0);
        by_member.map(<[_]>::len).max().unwrap_or(0)
    }
}

/// A group in which a hop takes 100 ms, as in Fly.io's *Gossip Glomers*.
fn gossip(members: usize, seed: u64) -> Simulation<Gossip> {
    start(Gossip::new, members, ms(200), seed)
}

/// Writes `count` new keys at random members, `per_second` of them in each second.
fn write(group: &mut Simulation<Gossip>, count: usize, per_second: u32) {
    for _ in 0..count {
        let node = any_member(group);
        group.submit(node, |call_id| Call::Put {
            call_id,
            key: call_id.to_string(),
            value: "16 bytes of data".into(),
            overwrites: Overwrites::Local,
        });
        group.run_for(SECOND / per_second);
    }
}

#[track_caller]
fn assert_spread_within(group: &mut Simulation<Gossip>, limit: Duration, keys: usize) {
    group.within(limit, |group| {
        let mut members = group.members.values();
        members.all(|member| member.state.durable.cells.len() == keys)
    });
}

/// The limits are those of *Gossip Glomers*. Half of its operations are reads, which cause no
/// messages.
#[test]
fn an_operation_among_25_takes_few_messages_and_little_time() {
    for (operations_per_second, messages_max) in [(100, 20), (10, 30)] {
        let mut group = gossip(25, 0);
        let writes = 5 * operations_per_second as usize;
        write(&mut group, writes, operations_per_second / 2);
        assert_spread_within(&mut group, ms(400), writes);
        assert!(group.traffic.messages <= messages_max * 2 * writes);
    }
}

#[test]
fn idle_members_send_two_messages_a_second() {
    let mut group = gossip(25, 0);
    group.run_for(60 * SECOND);
    assert!(group.traffic.messages <= 2 * 25 * 60);
}

#[test]
fn writes_are_everywhere_two_seconds_after_a_partition() {
    for seed in 0..3 {
        let mut group = gossip(25, seed);
        split(&mut group, 12);
        write(&mut group, 50, 5);
        group.interceptor = None;
        assert_spread_within(&mut group, 2 * SECOND, 50);
    }
}

#[test]
#[ignore = "slow"]
fn writes_reach_1000_members_despite_loss() {
    let mut group = gossip(1_000, 0);
    group.faults.lost_percent = 20;
    write(&mut group, 10, 10);
    assert_spread_within(&mut group, 10 * SECOND, 10);
}

#[test]
#[ignore = "slow"]
fn the_survivors_of_1000_members_learn_every_write_from_few_peers_when_half_are_dead() {
    let mut group = gossip(1_000, 0);
    group.faults.lost_percent = 5;
    kill(&mut group, 500);
    let peers = count_peers(&mut group);
    write(&mut group, 20, 10);
    assert_spread_within(&mut group, 30 * SECOND, 20);
    assert!(peers() <= SESSIONS_MAX, "{} peers", peers());
}

/// A group that loses one message in twenty.
fn swim(members: usize, seed: u64) -> Simulation<Swim> {
    let mut group = start(Swim::new, members, ms(10), seed);
    group.faults.lost_percent = 5;
    group
}

/// True if every member knows of these deaths.
fn knows_of(group: &Simulation<Swim>, dead: &[NodeId]) -> bool {
    group.members.values().all(|member| {
        let view = &member.state.volatile.view;
        dead.iter().all(|node| !view[node].is_live())
    })
}

/// True if one of the events declares a member dead that is not.
fn has_false_death(events: &[(NodeId, Event)], dead: &[NodeId]) -> bool {
    events.iter().any(|(_, event)| {
        matches!(event, Event::Changed { node, member_state }
            if !member_state.is_live() && !dead.contains(node))
    })
}

#[test]
#[ignore = "slow"]
fn all_of_1000_members_learn_of_a_death_from_few_peers() {
    let mut group = swim(1_000, 0);
    let dead = kill(&mut group, 1);
    let peers = count_peers(&mut group);
    let events = group.within(15 * SECOND, |group| knows_of(group, &dead));
    assert!(!has_false_death(&events, &dead));
    assert!(peers() <= SESSIONS_MAX, "{} peers", peers());
}

#[test]
#[ignore = "slow"]
fn partial_views_recover_from_a_partition_and_the_death_of_half() {
    let mut group = swim(100, 0);
    split(&mut group, 50);
    assert!(has_false_death(&group.run_for(30 * SECOND), &[]));
    group.interceptor = None;
    group.within(60 * SECOND, |group| {
        let mut views = group
            .members
            .values()
            .map(|member| &member.state.volatile.view);
        views.all(|view| view.values().all(|member| member.is_live()))
    });
    let dead = kill(&mut group, 50);
    group.within(60 * SECOND, |group| knows_of(group, &dead));
}

/// The two survivors have no helper, so a tenth of their probes fail.
#[test]
#[ignore = "slow"]
fn of_three_members_no_survivor_is_held_dead() {
    for seed in 0..2_000 {
        let mut group = swim(3, seed);
        let mut events = group.run_for(SECOND);
        let dead = kill(&mut group, 1);
        events.extend(group.within(60 * SECOND, |group| knows_of(group, &dead)));
        assert!(!has_false_death(&events, &dead), "seed {seed}");
    }
}
