//! The requests of an operator: those that would harm the cluster are refused, and the others
//! succeed.

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::MemberChange::{AddLearner, Promote, Remove, Replace};
use quorate_protocols::consensus::raft::MemberChanges::{Joint, OneByOne};
use quorate_protocols::consensus::raft::server::{Event, Message};
use quorate_protocols::consensus::raft::{
    Durable, Index, Leadership, MemberChange, Membership, Outcome, Refusal,
};
use quorate_simulation::ms;

use super::members::{Cluster, Members as _, SPARE, is_heartbeat, start};

const STRANGER: NodeId = NodeId(9);

#[track_caller]
fn refusal_of(cluster: &mut Cluster, change: MemberChange) -> Refusal {
    let leader = cluster.await_leader(ms(1000));
    let call = cluster.change(leader, change);
    cluster.await_refusal(ms(400), call)
}

#[test]
fn a_change_that_does_not_fit_the_members_is_refused() {
    // The only voter is n0. n1 is a spare, or has become a learner.
    let [voter, other] = [0, 1].map(NodeId);
    let both = NodeSet::first(2);
    let invalid = [
        (OneByOne, false, AddLearner(voter)),
        (OneByOne, false, AddLearner(STRANGER)),
        (OneByOne, true, AddLearner(other)),
        (OneByOne, false, Promote(other)),
        (OneByOne, false, Promote(voter)),
        (OneByOne, false, Remove(voter)),
        (OneByOne, false, Remove(other)),
        (OneByOne, true, Replace(both)),
        (Joint, true, Promote(other)),
        (Joint, false, Replace(NodeSet::EMPTY)),
        (Joint, false, Replace(voter.into())),
        (Joint, true, Replace(both.union(STRANGER.into()))),
    ];
    for (changes, is_learner, change) in invalid {
        let mut cluster = start(1, 0, |server| server.raft.changes = changes);
        if is_learner {
            cluster.make(AddLearner(other));
        }
        assert_eq!(refusal_of(&mut cluster, change), Refusal::Invalid);
    }
    for (changes, node) in [(Joint, voter), (OneByOne, SPARE)] {
        let mut cluster = start(3, 0, |server| server.raft.changes = changes);
        assert_eq!(refusal_of(&mut cluster, Remove(node)), Refusal::Invalid);
    }
}

#[test]
fn a_spare_can_replace_the_leader() {
    let settings = [
        (OneByOne, Leadership::CheckQuorum),
        (OneByOne, Leadership::UntilDeposed),
        (Joint, Leadership::CheckQuorum),
    ];
    for (changes, leadership) in settings {
        let mut cluster = start(3, 0, |server| {
            server.raft.changes = changes;
            server.raft.leadership = leadership;
        });
        let [leader, second, third] = cluster.roles();
        cluster.make(AddLearner(SPARE));
        cluster.run(ms(100));
        let voters = NodeSet::from_iter([second, third, SPARE]);
        if changes == Joint {
            cluster.make(Replace(voters));
        } else {
            cluster.make(Promote(SPARE));
            cluster.make(Remove(leader));
        }
        let members = cluster.state(second).volatile.raft.members;
        assert_eq!(members.membership, Membership::of(voters));
        // The former leader stays away, and the new voters tolerate a failure.
        cluster.simulation.crash(third);
        let call = cluster.increment(SPARE);
        cluster.await_reply(ms(1500), call);
        assert!(!cluster.leads(leader));
    }
}

/// Two overlapping changes could let two disjoint majorities decide.
#[test]
fn a_change_is_complete_only_once_its_own_entry_is_committed() {
    let mut cluster = start(3, 0, |_| {});
    let [leader, second, _] = cluster.roles();
    cluster.simulation.speed.round_trip = ms(20);
    // The removal is appended after 20 ms, and the write before it is committed 10 ms later.
    let removal = cluster.change(leader, Remove(leader));
    cluster.run(ms(10));
    let write = cluster.increment(leader);
    cluster.await_reply(ms(30), write);
    let overlapping = cluster.change(leader, Remove(second));
    let refusal = cluster.await_refusal(ms(4), overlapping);
    assert_eq!(refusal, Refusal::ChangeUnderWay);
    cluster.await_reply(ms(30), removal);
}

/// No reply of a follower can complete these requests.
#[test]
fn a_leader_that_becomes_the_only_voter_answers_the_calls_that_wait() {
    for changes in [OneByOne, Joint] {
        let mut cluster = start(2, 0, |server| server.raft.changes = changes);
        let [leader, other] = cluster.roles();
        if changes == Joint {
            cluster.make(Replace(leader.into()));
        } else {
            cluster.simulation.crash(other);
            let read = cluster.read(leader);
            let removal = cluster.change(leader, Remove(other));
            cluster.await_reply(ms(4), removal);
            cluster.await_reply(ms(100), read);
        }
    }
}

#[test]
fn a_late_reply_from_a_replaced_disk_does_not_keep_entries_from_the_new_one() {
    let mut cluster = start(3, 0, |_| {});
    let [leader, _, _] = cluster.roles();
    cluster.make(AddLearner(SPARE));
    let (sender, replies) = std::sync::mpsc::channel();
    cluster.simulation.lose(move |from, _, message| {
        if from == SPARE {
            sender.send(message.clone()).unwrap();
        }
        false
    });
    cluster.run(ms(100));
    cluster.make(Remove(SPARE));
    let machine = cluster.simulation.members[&SPARE].machine.clone();
    cluster.simulation.start(SPARE, machine, Durable::default());
    cluster.simulation.lose(|_, to, _| to == SPARE);
    cluster.make(AddLearner(SPARE));
    for late in replies.try_iter() {
        cluster.simulation.inject(SPARE, leader, late);
    }
    cluster.simulation.interceptor = None;
    cluster.within(ms(200), |cluster| cluster.is_level(SPARE));
}

#[test]
fn a_change_that_would_leave_no_running_majority_is_refused() {
    let mut cluster = start(3, 0, |_| {});
    let [running, leader, dead] = cluster.roles();
    // A reply of an earlier term does not show that its sender is still running.
    let late = Message::Appended {
        term: cluster.state(dead).durable.term,
        matching: Index(1),
        round: 100,
    };
    cluster.transfer(running, leader);
    cluster.run(ms(100));
    cluster.simulation.crash(dead);
    let removal = cluster.change(leader, Remove(running));
    cluster.simulation.inject(dead, leader, late);
    let refusal = cluster.await_refusal(ms(400), removal);
    assert!(matches!(refusal, Refusal::NoQuorumAfterChange { .. }));
    cluster.make(Remove(dead));
}

/// Commits would wait for a voter that is far behind.
#[test]
fn a_learner_that_gets_no_entries_is_not_promoted() {
    for leadership in [Leadership::CheckQuorum, Leadership::UntilDeposed] {
        for has_once_caught_up in [false, true] {
            let mut cluster = start(3, 0, |server| server.raft.leadership = leadership);
            let [leader, ..] = cluster.roles::<3>();
            let withhold = |_, to, message: &Message| to == SPARE && !is_heartbeat(message);
            if has_once_caught_up {
                cluster.make(AddLearner(SPARE));
                cluster.run(ms(700));
                cluster.simulation.lose(withhold);
                cluster.increment(leader);
                cluster.run(ms(1000));
            } else {
                cluster.simulation.lose(withhold);
                cluster.make(AddLearner(SPARE));
            }
            let refusal = refusal_of(&mut cluster, Promote(SPARE));
            assert!(matches!(refusal, Refusal::LearnerBehind { .. }));
        }
    }
}

#[test]
fn a_learner_that_always_lags_a_little_is_promoted() {
    for has_new_leader in [false, true] {
        let mut cluster = start(3, 0, |_| {});
        let [leader, second, _] = cluster.roles();
        cluster.make(AddLearner(SPARE));
        if has_new_leader {
            cluster.transfer(leader, second);
            cluster.within(ms(100), |cluster| cluster.leads(second));
        }
        let [leader, ..] = cluster.roles::<3>();
        cluster.run(ms(700));
        // The learner misses the latest write.
        cluster.simulation.isolate(SPARE);
        let write = cluster.increment(leader);
        cluster.await_reply(ms(100), write);
        cluster.make(Promote(SPARE));
    }
}

#[test]
fn a_transfer_to_a_dead_voter_ends_and_the_leader_serves_again() {
    let mut cluster = start(3, 0, |_| {});
    let [leader, _, dead] = cluster.roles();
    for to in [leader, SPARE] {
        let call = cluster.transfer(leader, to);
        assert_eq!(cluster.await_refusal(ms(10), call), Refusal::Invalid);
    }
    cluster.simulation.crash(dead);
    let call_id = cluster.transfer(leader, dead);
    let write = cluster.increment(leader);
    let second = cluster.transfer(leader, dead);
    let change = cluster.change(leader, AddLearner(SPARE));
    for call in [second, change] {
        let refusal = cluster.await_refusal(ms(10), call);
        assert_eq!(refusal, Refusal::TransferUnderWay);
    }
    let outcome = Outcome::TimedOut;
    let answer = cluster.await_answer(ms(400), call_id);
    assert_eq!(answer, Event::Transferred { call_id, outcome });
    cluster.await_reply(ms(200), write);
}

#[test]
fn a_transferee_takes_over_as_soon_as_it_has_the_last_entry() {
    let mut cluster = start(3, 0, |_| {});
    let [leader, successor, _] = cluster.roles();
    cluster.increment(leader);
    cluster.transfer(leader, successor);
    cluster.within(ms(8), |cluster| cluster.leads(successor));
}

#[test]
fn a_transfer_succeeds_although_entries_or_the_request_to_campaign_are_lost_at_first() {
    let losses: [fn(&Message) -> bool; 2] = [
        |message| matches!(message, Message::AppendEntries { .. }),
        |message| matches!(message, Message::TimeoutNow { .. }),
    ];
    for is_lost in losses {
        let mut cluster = start(3, 0, |_| {});
        let [leader, successor, _] = cluster.roles();
        cluster
            .simulation
            .lose(move |_, to, message| to == successor && is_lost(message));
        cluster.increment(leader);
        cluster.transfer(leader, successor);
        cluster.run(ms(10));
        cluster.simulation.interceptor = None;
        cluster.within(ms(100), |cluster| cluster.leads(successor));
    }
}
