//! Readiness while a link works in one direction only, or some links are down.

use std::thread;
use std::time::Duration;

use crate::members::{Members, eventually};
use crate::operations::acquainted;

/// A time that is longer than a member keeps counting a silent peer as reachable.
const SILENCE: Duration = Duration::from_secs(4);

fn is_ready(members: &Members, id: usize) -> bool {
    members.info(id, "ready") == "yes"
}

/// A write at this member succeeds.
fn serves(members: &Members, id: usize) -> bool {
    match members.cluster.protocol.name {
        "log" => members.ask(id, "RPUSH log item").parse::<u64>().is_ok(),
        _ => ["OK", "STORED"].contains(&members.ask(id, "SET colour green").as_str()),
    }
}

/// A member that does not lead, if any does, and that takes writes or names the one that does.
fn follower(members: &Members) -> usize {
    match members.cluster.protocol.name {
        "raft" | "store" => (members.leader() + 1) % members.settings.len(),
        _ => 1,
    }
}

/// The numbers of all members but these, for `CHAOS`.
fn all_but(members: &Members, kept: &[usize]) -> String {
    let others = (0..members.settings.len()).filter(|id| !kept.contains(id));
    others
        .map(|id| id.to_string())
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn a_mute_or_deaf_member_is_ready_only_if_it_serves_alone() {
    let check = |protocol: &str, count, serves_alone| {
        let members = acquainted(&format!("{protocol} --chaos"), count);
        for is_mute in [true, false] {
            eventually(protocol, || (0..count).all(|id| is_ready(&members, id)));
            let id = follower(&members);
            let fault = if is_mute {
                "CHAOS LOSE 100".into()
            } else {
                format!("CHAOS DEAF {}", all_but(&members, &[id]))
            };
            assert_eq!(members.ask(id, &fault), "OK");
            // Both ends of each link have to notice, whichever of them still receives.
            let other = (id + 1) % count;
            eventually(&format!("{protocol}: noticing {fault}"), || {
                members.info(id, "reachable") == format!("{{n{id}}}")
                    && !members.info(other, "reachable").contains(&format!("n{id}"))
            });
            assert_eq!(is_ready(&members, id), serves_alone, "{protocol}: {fault}");
            if serves_alone {
                assert!(serves(&members, id), "{protocol}: {fault}");
            }
            eventually(protocol, || is_ready(&members, other));
            members.ask(id, "CHAOS HEAL");
            eventually("all reports", || {
                members.info(id, "reachable").matches('n').count() == count
            });
        }
    };
    thread::scope(|scope| {
        for protocol in "register raft store cap-cp database cache log".split(' ') {
            scope.spawn(move || check(protocol, 3, false));
        }
        for protocol in ["cap-ap", "gossip", "causal"] {
            scope.spawn(move || check(protocol, 3, true));
        }
        scope.spawn(move || check("pbft", 4, false));
        check("membership", 5, false);
    });
}

/// The member hears a quorum, and a part of that quorum does not hear it.
#[test]
fn a_member_is_not_ready_by_a_quorum_that_includes_a_deaf_member() {
    let mut members = acquainted("register --chaos", 3);
    members.kill(2);
    members.check_replies("n1: CHAOS DEAF 0 -> OK");
    eventually("its unreadiness", || !is_ready(&members, 0));
    members.ask(1, "CHAOS HEAL");
    eventually("its return", || {
        is_ready(&members, 0) && serves(&members, 0)
    });
}

#[test]
fn a_follower_that_reaches_only_its_leader_is_ready() {
    let check = |protocol: &str| {
        let members = acquainted(&format!("{protocol} --chaos"), 5);
        // On a busy machine the leader may change, and the links then have to follow it.
        eventually(protocol, || {
            let leader = members.leader();
            let id = (leader + 1) % 5;
            members.ask(
                id,
                &format!("CHAOS CUT {}", all_but(&members, &[id, leader])),
            );
            thread::sleep(SILENCE);
            let is_usable = members.info(id, "reachable").matches('n').count() == 2
                && is_ready(&members, id)
                && serves(&members, id);
            members.ask(id, "CHAOS HEAL");
            is_usable
        });
    };
    thread::scope(|scope| {
        scope.spawn(|| check("raft"));
        check("store");
    });
}

/// Of seven replicas, five are a quorum and three have to reply.
#[test]
fn a_replica_of_pbft_that_reaches_enough_others_for_their_replies_is_ready() {
    let members = acquainted("pbft --chaos", 7);
    // n0 is the primary.
    members.check_replies("n6: CHAOS CUT 0 4 5 -> OK");
    eventually("the cut", || {
        members.info(6, "reachable") == "{n1, n2, n3, n6}"
    });
    eventually("a write", || is_ready(&members, 6) && serves(&members, 6));
    members.check_replies("n6: CHAOS CUT 0 2 3 4 5 -> OK");
    eventually("its unreadiness", || !is_ready(&members, 6));
}
