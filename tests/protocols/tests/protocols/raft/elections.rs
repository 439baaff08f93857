//! A majority that can communicate elects a leader, and nothing deposes that leader without need.

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::MemberChange::{AddLearner, Promote};
use quorate_protocols::consensus::raft::server::Message;
use quorate_protocols::consensus::raft::{Elections, Leadership, Reads, Term};
use quorate_simulation::ms;

use super::LEASE;
use super::members::{Cluster, Members as _, SPARE, is_heartbeat, start};

/// Restarts a member as if it had taken part in elections of which the others know nothing.
fn raise_term(cluster: &mut Cluster, node: NodeId) {
    let member = &cluster.simulation.members[&node];
    let machine = member.machine.clone();
    let mut disk = member.state.durable.clone();
    disk.term = Term(disk.term.0 + 5);
    cluster.simulation.start(node, machine, disk);
}

/// Returns a cluster whose leader was elected after failures that lengthened all timeouts.
fn after_failed_elections() -> Cluster {
    let mut cluster = start(3, 0, |_| {});
    let [first, _, _] = cluster.roles();
    cluster
        .simulation
        .lose(|_, _, message| matches!(message, Message::Vote { .. }));
    cluster.simulation.restart(first);
    cluster.run(ms(3000));
    cluster.simulation.interceptor = None;
    cluster.await_leader(ms(10_000));
    cluster
}

#[test]
fn a_follower_that_misses_all_heartbeats_does_not_depose_the_leader() {
    for reads in [Reads::ReadIndex, LEASE] {
        let mut cluster = start(3, 0, |server| server.raft.reads = reads);
        let [leader, _, deprived] = cluster.roles();
        cluster
            .simulation
            .lose(move |_, to, message| to == deprived && is_heartbeat(message));
        cluster.run(ms(2000));
        assert!(cluster.leads(leader) && cluster.elections() == 1);
    }
}

/// With leases, such a campaign would break the promise on which the leader's reads rely.
#[test]
fn no_timer_or_message_of_an_earlier_term_makes_a_follower_campaign() {
    let mut cluster = after_failed_elections();
    let [former, leader, follower] = cluster.roles();
    let term = cluster.state(former).durable.term;
    cluster.transfer(former, leader);
    cluster.within(ms(100), |cluster| cluster.leads(leader));
    cluster.simulation.lose(|_, _, message| {
        assert!(!matches!(message, Message::RequestPreVote { .. }));
        false
    });
    let late = Message::TimeoutNow { term };
    cluster.simulation.inject(former, follower, late);
    cluster.run(ms(5000));
    assert!(cluster.leads(leader));
}

#[test]
fn a_member_with_a_higher_term_and_a_shorter_log_follows_again() {
    let settings = [
        (
            Elections::PreVote,
            Leadership::CheckQuorum,
            Reads::ReadIndex,
        ),
        (
            Elections::PreVote,
            Leadership::UntilDeposed,
            Reads::ReadIndex,
        ),
        (
            Elections::Direct,
            Leadership::UntilDeposed,
            Reads::ReadIndex,
        ),
        (Elections::Direct, Leadership::UntilDeposed, LEASE),
    ];
    for (elections, leadership, reads) in settings {
        let mut cluster = start(3, 0, |server| {
            server.raft.elections = elections;
            server.raft.leadership = leadership;
            server.raft.reads = reads;
        });
        cluster.make(AddLearner(SPARE));
        let [_, voter, _] = cluster.roles();
        for node in [voter, SPARE] {
            let leader = cluster.await_leader(ms(10));
            raise_term(&mut cluster, node);
            cluster.increment(leader);
            cluster.run(ms(2000));
            assert!(cluster.is_level(node), "{elections:?}, {leadership:?}");
        }
    }
}

#[test]
fn the_only_member_that_reaches_a_majority_is_elected_whatever_its_id() {
    for center in NodeSet::first(3) {
        let mut cluster = start(5, 0, |_| {});
        // After failed elections, members with lower ids take precedence for a while.
        for node in NodeSet::first(5) {
            raise_term(&mut cluster, node);
        }
        cluster
            .simulation
            .lose(move |from, to, _| from.0.max(to.0) >= 3 || from != center && to != center);
        // By then the others are asking for pre-votes themselves.
        cluster.simulation.crash(center);
        cluster.run(ms(500));
        cluster.simulation.restart(center);
        assert_eq!(cluster.await_leader(ms(10_000)), center);
    }
}

/// The longest election timeout is 4.8 s, and the pre-votes must not use it up.
#[test]
fn a_leader_is_elected_and_serves_although_a_round_trip_takes_three_seconds() {
    let mut cluster = start(3, 0, |server| server.timeouts.give_up_ms = 10_000);
    let [first, _, _] = cluster.roles();
    cluster.simulation.crash(first);
    cluster.simulation.speed.round_trip = ms(3000);
    let leader = cluster.await_leader(ms(100_000));
    let write = cluster.increment(leader);
    cluster.await_reply(ms(10_000), write);
}

fn has_entries(message: &Message) -> bool {
    matches!(message, Message::AppendEntries { entries, .. } if !entries.is_empty())
}

/// The first leader needs the learner's vote, and the third voter needs the first leader's. Neither
/// has a log that is recent enough to get that vote.
#[test]
fn the_cluster_recovers_if_only_a_learner_has_the_latest_entry() {
    let mut cluster = start(3, 0, |_| {});
    let [first, _, _] = cluster.roles();
    cluster.make(AddLearner(SPARE));
    cluster.run(ms(100));
    cluster
        .simulation
        .lose(move |from, to, message| has_entries(message) && (from == first || to != SPARE));
    cluster.change(first, Promote(SPARE));
    cluster.run(ms(10));
    cluster.simulation.crash(first);
    let second = cluster.await_leader(ms(2000));
    cluster.run(ms(10));
    cluster.simulation.crash(second);
    cluster.simulation.restart(first);
    cluster.simulation.interceptor = None;
    let write = cluster.increment(first);
    cluster.await_reply(ms(2500), write);
}

#[test]
fn a_former_leader_with_uncommitted_entries_follows_a_leader_two_terms_later() {
    let mut cluster = start(3, 0, |_| {});
    let [first, _, _] = cluster.roles();
    cluster.simulation.isolate(first);
    cluster.increment(first);
    cluster.run(ms(1000));
    let second = cluster.await_leader(ms(1000));
    cluster.increment(second);
    cluster.run(ms(10));
    cluster.simulation.restart(second);
    cluster.await_leader(ms(2000));
    cluster.simulation.heal();
    cluster.run(ms(200));
    assert!(cluster.is_level(first));
}
