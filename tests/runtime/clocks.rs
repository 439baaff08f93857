//! Wrong clocks at members of `raft` and `pbft`, with real processes.

use std::thread;
use std::time::Duration;

use crate::members::{Members, eventually};

const THIRTY_DAYS_MS: i64 = 30 * 86_400_000;

/// A cluster whose members have compared their clocks, with a key and a lock that live for 14 days.
fn with_expiring_keys(protocol: &str, count: usize, options: &str) -> Members {
    let members = Members::start(protocol, count, &format!("--chaos {options}"));
    for id in 0..count {
        await_ready(&members, id);
    }
    members.check_replies(
        "n0: SET session alice EX 1209600 -> OK
         n0: SET lock first NX EX 1209600 -> OK",
    );
    members
}

fn await_ready(members: &Members, id: usize) {
    eventually("readiness", || members.info(id, "ready") == "yes");
}

fn set_clock(members: &Members, id: usize, error_ms: i64) {
    assert_eq!(members.ask(id, &format!("CHAOS CLOCK {error_ms}")), "OK");
}

fn assert_refuses(members: &Members, id: usize, side: &str) {
    for command in ["GET session", "SET lock second NX EX 60"] {
        let reply = members.ask(id, command);
        assert!(reply.starts_with("BUSY this member's clock is"), "{reply}");
        assert!(reply.contains(side), "{reply}");
    }
    assert_ne!(members.info(id, "ready"), "yes");
}

fn assert_nothing_expired(members: &Members, id: usize) {
    // A member may have to wait for an election, or for a new reading of a corrected clock.
    eventually("a reply", || members.ask(id, "SET other 1") == "OK");
    assert_eq!(members.ask(id, "GET session"), "alice");
    assert_eq!(members.ask(id, "GET lock"), "first");
}

fn each_member_in_turn_has_a_wrong_clock(protocol: &str, count: usize) {
    let members = with_expiring_keys(protocol, count, "");
    for id in 0..count {
        for (error_ms, side) in [(THIRTY_DAYS_MS, "ahead of"), (-THIRTY_DAYS_MS, "behind")] {
            set_clock(&members, id, error_ms);
            assert_refuses(&members, id, side);
            assert_nothing_expired(&members, (id + 1) % count);
        }
        set_clock(&members, id, 0);
        assert_nothing_expired(&members, id);
    }
    let log = members.log(0);
    assert!(
        log.contains("n0 refuses commands: this member's clock"),
        "{log}"
    );
    assert!(log.contains("agrees with the others again"), "{log}");
}

#[test]
fn no_single_clock_of_raft_makes_keys_expire() {
    each_member_in_turn_has_a_wrong_clock("raft", 3);
}

#[test]
fn no_single_clock_of_pbft_makes_keys_expire() {
    each_member_in_turn_has_a_wrong_clock("pbft", 4);
}

#[test]
fn keys_expire_when_all_clocks_have_moved() {
    let members = with_expiring_keys("raft", 3, "");
    for id in 0..3 {
        set_clock(&members, id, THIRTY_DAYS_MS);
    }
    eventually("the expiry", || {
        members.ask(0, "EXISTS session lock") == "0"
    });
}

#[test]
fn the_tolerance_is_a_setting() {
    let members = with_expiring_keys("raft", 3, "--clock-tolerance-ms 60000");
    set_clock(&members, 1, 30_000);
    assert_eq!(members.ask(1, "GET session"), "alice");
    set_clock(&members, 1, 90_000);
    assert_refuses(&members, 1, "ahead of");
}

/// A member with a boundless tolerance checks nothing, as a Byzantine member would not.
#[test]
fn replicas_of_pbft_ignore_a_member_that_signs_times_from_the_future() {
    // n0 is the first primary.
    for faulty in [3, 0] {
        let mut members = with_expiring_keys("pbft", 4, "");
        members.kill(faulty);
        members.serve(faulty, "--clock-tolerance-ms 4000000000");
        await_ready(&members, faulty);
        set_clock(&members, faulty, THIRTY_DAYS_MS);
        let reply = members.ask(faulty, "SET lock second NX EX 60");
        assert!(reply.starts_with("UNKNOWN"), "{reply}");
        assert_nothing_expired(&members, 1);
    }
}

#[test]
fn pbft_drops_a_request_from_before_the_clocks_were_set_back() {
    let mut members = with_expiring_keys("pbft", 4, "");
    (0..4).for_each(|id| set_clock(&members, id, 3_600_000));
    assert_nothing_expired(&members, 2);
    // Without a quorum the request stays pending. The two return with right clocks.
    (0..2).for_each(|id| members.kill(id));
    eventually("a pending request", || {
        members.ask(2, "SET stranded 1").starts_with("UNKNOWN")
    });
    (2..4).for_each(|id| set_clock(&members, id, 0));
    for id in 0..2 {
        members.serve(id, "");
    }
    eventually("the drop", || {
        members.log(2).contains("the clocks were set back")
    });
    assert_nothing_expired(&members, 2);
    // A replica that still waited for the request would suspect each primary within this time.
    eventually("a lasting view", || {
        let view = members.info(2, "view");
        thread::sleep(Duration::from_secs(5));
        members.ask(2, "EXISTS stranded") == "0" && members.info(2, "view") == view
    });
}

#[test]
fn a_leader_with_a_wrong_clock_sets_its_quota() {
    let mut members = Members::prepare("pbft", 4, "--chaos --quota-bytes=2000000");
    members.serve(0, "--bootstrap");
    set_clock(&members, 0, THIRTY_DAYS_MS);
    for id in 1..4 {
        members.serve(id, "--bootstrap");
    }
    eventually("the quota", || members.info(1, "maxmemory") == "2000000");
}
