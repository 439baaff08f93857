//! Readiness while a link works in one direction only, or some links are down.

use std::thread;
use std::time::Duration;

use quorate_server::member::pace::Pace;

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
        "raft" => (members.leader() + 1) % members.settings.len(),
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
        for protocol in "register raft database cache log".split(' ') {
            scope.spawn(move || check(protocol, 3, false));
        }
        for protocol in ["gossip", "causal"] {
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
    let members = acquainted("raft --chaos", 5);
    // On a busy machine the leader may change, and the links then have to follow it.
    eventually("a follower that serves", || {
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

/// Every reply is compared with the data, so no assertion depends on how long catching up takes.
#[test]
fn a_returning_member_counts_only_once_it_has_caught_up() {
    for (protocol, count) in [("raft", 3), ("pbft", 4), ("gossip", 3), ("causal", 3)] {
        let mut members = acquainted(&format!("{protocol} --chaos"), count);
        // The last member is not the primary of PBFT.
        let late = match protocol {
            "raft" => follower(&members),
            _ => count - 1,
        };
        members.kill(late);
        let others = members.running();
        for key in 0..40 {
            let write = format!("SET {key} green");
            eventually("a write", || members.ask(others[0], &write) == "OK");
        }
        for other in &others {
            members.ask(*other, "CHAOS DELAY 40");
        }
        // The others believe the last report of a killed member for up to two seconds. The writes
        // may take less than that.
        thread::sleep(Duration::from_millis(2_500));
        members.serve(late, "");
        let needs_all = !matches!(protocol, "gossip" | "causal");
        eventually(protocol, || {
            let mut claims = vec![is_ready(&members, late)];
            for other in others.iter().filter(|_| needs_all) {
                claims.push(members.info(*other, "may_stop") == "yes");
            }
            if claims.contains(&true) {
                // A replica that has left its view alone needs only the checkpoint after 32 writes.
                let is_alone = protocol == "pbft" && members.info(late, "stance") == "changing";
                let keys: usize = members.info(late, "keys").parse().unwrap();
                let least = if is_alone { 32 } else { 40 };
                assert!(keys >= least, "{protocol}: {keys} keys, {claims:?}");
            }
            !claims.contains(&false)
        });
    }
}

/// Observes a pace ten times a second, with the positions reached and the goals that `at` gives for
/// each tick. Returns the ticks at which the verdict changes.
fn changes_of_pace(at: impl Fn(u64) -> (u64, Option<u64>)) -> Vec<u64> {
    let mut pace = Pace::default();
    let changes = |tick: &u64| {
        let before = pace.is_current();
        let (reached, goal) = at(*tick);
        pace.observe(Duration::from_millis(100 * tick), reached, goal);
        pace.is_current() != before
    };
    (0..200).filter(changes).collect()
}

#[test]
fn the_verdict_on_a_pace_follows_the_lag_in_time_and_does_not_flap() {
    // In all cases, the cluster advances by a thousand entries in each tick.
    let lagging = |ticks: fn(u64) -> u64| {
        changes_of_pace(|tick| (1000 * (100 + tick - ticks(tick)), Some(1000 * (100 + tick))))
    };
    assert_eq!(lagging(|_| 2), [2], "always 2,000 entries behind");
    assert_eq!(lagging(|tick| tick % 14), [0], "pauses of 1.4 seconds");
    assert_eq!(lagging(|_| 5), [0; 0], "never caught up");
    assert_eq!(
        lagging(|tick| 50_u64.saturating_sub(tick)),
        [47],
        "catching up"
    );
    assert_eq!(lagging(|tick| tick / 2), [0, 32], "at half the speed");
    let cut_off = |tick| (0, (tick < 10).then_some(0));
    assert_eq!(changes_of_pace(cut_off), [0, 25]);
}

#[test]
fn a_member_that_has_never_reached_the_others_tells_its_clients() {
    let check = |protocol: &str, count, command| {
        let mut members = Members::prepare(protocol, count, "--timeout=command_ms=1000");
        members.serve(1, "");
        let reply = members.ask(1, command);
        assert!(
            reply.contains("n1 has never reached {n0, n2"),
            "{protocol}: {reply}"
        );
    };
    thread::scope(|scope| {
        for protocol in "register raft database cache".split(' ') {
            scope.spawn(move || check(protocol, 3, "SET colour green"));
        }
        scope.spawn(move || check("log", 3, "RPUSH log item"));
        scope.spawn(move || check("raft", 3, "SET lock held EX 10"));
        check("pbft", 4, "GET colour");
    });
}
