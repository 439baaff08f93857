//! Wrong clocks at members of `raft`, `pbft` and `database`, with real processes.

use std::thread;
use std::time::{Duration, Instant};

use quorate_protocols::values::wall_clock::ROUND_TRIP_MS_MAX;
use quorate_server::ports::redis::remote::display;

use crate::members::{AGREED, LONG_DEADLINE, Members, eventually};

const THIRTY_DAYS_MS: i64 = 30 * 86_400_000;

/// A cluster whose members have compared their clocks, with a key and a lock that live for 14 days.
fn with_expiring_keys(protocol: &str, count: usize, settings: &str) -> Members {
    let members = Members::prepare(protocol, count, "--chaos")
        .with_settings(settings)
        .bootstrapped();
    for id in 0..count {
        await_ready(&members, id);
    }
    members.check_replies(
        "n0: SET session alice EX 1209600 -> OK
         n0: SET lock first NX EX 1209600 -> OK",
    );
    members
}

/// Waits until a member serves, and has compared its clock.
fn await_ready(members: &Members, id: usize) {
    eventually("readiness", || members.ask(id, "SET ready 1 PX 1") == "OK");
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
    assert_eq!(members.info(id, "clock"), "far_off");
    eventually("a write", || members.ask(id, "SET plain 1") == "OK");
}

fn assert_nothing_expired(members: &Members, id: usize) {
    // A member may have to wait for an election, or for a new reading of a corrected clock. Only a
    // command that depends on time waits for both.
    eventually("a reply", || {
        members.ask(id, "SET other 1 EX 86400") == "OK"
    });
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
        log.contains("n0 refuses what depends on time: this member's clock"),
        "{log}"
    );
    assert!(log.contains("agrees with the others again"), "{log}");
}

#[test]
fn no_single_clock_of_raft_makes_keys_expire() {
    each_member_in_turn_has_a_wrong_clock("raft", 3);
}

/// The second clock steps at once, while its member's last reading of the first one is still wrong.
#[test]
fn two_clocks_that_are_wrong_in_turn_make_no_key_expire() {
    let members = with_expiring_keys("raft", 3, "");
    for (first, second) in [(0, 1), (1, 2), (2, 0)] {
        set_clock(&members, first, THIRTY_DAYS_MS);
        // This sets a time to live, and so makes the second member read the wrong clock.
        assert_nothing_expired(&members, second);
        set_clock(&members, first, 0);
        set_clock(&members, second, THIRTY_DAYS_MS);
        assert_refuses(&members, second, "ahead of");
        set_clock(&members, second, 0);
        assert_nothing_expired(&members, second);
    }
}

#[test]
fn two_wrong_clocks_of_five_make_no_key_expire() {
    let members = with_expiring_keys("raft", 5, "");
    for id in [0, 1] {
        set_clock(&members, id, THIRTY_DAYS_MS);
    }
    for id in [0, 1] {
        assert_refuses(&members, id, "ahead of");
    }
    assert_nothing_expired(&members, 2);
}

#[test]
fn a_clock_that_is_ahead_within_the_tolerance_ends_no_lock() {
    const TIME_TO_LIVE: Duration = Duration::from_millis(800);
    let members = with_expiring_keys("raft", 3, "");
    set_clock(&members, 1, 900);
    let mut attempt = 0;
    // On a busy machine, the first lock may have expired in good order. Half of its time is left
    // for the error that the round trips of the readings allow.
    eventually("two commands in time", || {
        attempt += 1;
        let lock = format!("SET lock{attempt} 1 NX PX {}", TIME_TO_LIVE.as_millis());
        (0..3).for_each(|id| await_ready(&members, id));
        let sent = Instant::now();
        let replies = [0, 1].map(|id| members.ask(id, &lock));
        let is_in_time = sent.elapsed() < TIME_TO_LIVE / 2;
        assert!(!is_in_time || replies != ["OK", "OK"], "both hold the lock");
        is_in_time && replies == ["OK", "(nothing)"]
    });
}

#[test]
fn no_single_clock_of_pbft_makes_keys_expire() {
    each_member_in_turn_has_a_wrong_clock("pbft", 4);
}

fn only_what_depends_on_time_is_refused(protocol: &str, count: usize) {
    let mut members = with_expiring_keys(protocol, count, "");
    members.kill(count - 1);
    // No two of the remaining clocks agree.
    for (id, error_ms) in (0..count - 1).zip([0, 60_000, 120_000]) {
        set_clock(&members, id, error_ms);
    }
    for id in 0..count - 1 {
        eventually("a write", || members.ask(id, "SET plain 1") == "OK");
        eventually("a doubt", || {
            members.ask(id, "GET lock").starts_with("BUSY")
        });
        eventually("a write", || members.ask(id, "SET plain 2") == "OK");
        eventually("a read", || members.ask(id, "GET plain") == "2");
        eventually("readiness", || members.info(id, "ready") == "yes");
        // These two commands share a batch.
        let commands = [["GET", "lock"].as_slice(), &["GET", "plain"]];
        eventually("one refusal", || {
            let replies = members.connect(id).ask_all(&commands).unwrap();
            display(&replies[0]).starts_with("BUSY this member's clock")
                && display(&replies[1]) == "2"
        });
    }
}

#[test]
fn raft_refuses_only_what_depends_on_time() {
    only_what_depends_on_time_is_refused("raft", 3);
}

#[test]
fn pbft_refuses_only_what_depends_on_time() {
    only_what_depends_on_time_is_refused("pbft", 4);
}

#[test]
fn a_member_of_the_database_that_is_cut_off_ignores_a_step_of_its_clock() {
    let members = Members::start("database", 3, "--chaos --timeout=command_ms=900");
    eventually("a comparison", || members.info(2, "clock") == "agrees");
    members.check_replies("n2: CHAOS CUT 0 1 -> OK");
    set_clock(&members, 2, THIRTY_DAYS_MS);
    // The last readings object to the new time for five seconds.
    eventually("a write", || members.ask(2, "SET colour@ONE red") == "OK");
    set_clock(&members, 2, 0);
    members.check_replies(
        "n0: SET colour green -> OK
         n2: CHAOS HEAL -> OK",
    );
    eventually("the later write", || {
        members.ask(2, "GET colour@ALL") == "green"
    });
}

/// No reading ever arrives. So a write with a wait of its own would always use all of it.
#[test]
fn the_writes_at_a_member_that_is_alone_share_one_wait_for_the_other_clocks() {
    let mut members = Members::prepare("database", 3, LONG_DEADLINE);
    members.serve(0, "");
    let wait = Duration::from_millis(ROUND_TRIP_MS_MAX);
    eventually("a write that does not wait", || {
        let sent = Instant::now();
        members.ask(0, "SET colour@ONE red") == "OK" && sent.elapsed() < wait / 2
    });
    assert_eq!(members.info(0, "clock"), "uncompared");
}

#[test]
fn the_database_serves_with_one_member_down_and_one_clock_wrong() {
    let mut members = Members::start(AGREED, 3, &format!("--chaos {LONG_DEADLINE}"));
    eventually("comparisons", || {
        (1..3).all(|id| members.info(id, "clock") == "agrees")
    });
    members.kill(0);
    set_clock(&members, 2, THIRTY_DAYS_MS);
    eventually("a tie", || members.info(1, "clock") == "far_off");
    eventually("a write", || members.ask(1, "SET colour green") == "OK");
    eventually("a read", || members.ask(1, "GET colour") == "green");
}

/// Members that can be frozen together with their clocks.
#[cfg(target_os = "linux")]
mod frozen {
    use std::fs::{self, File};
    use std::io::Write as _;
    use std::path::PathBuf;
    use std::process::Command;
    use std::thread;
    use std::time::{Duration, Instant};

    use super::await_ready;
    use crate::members::{Members, ask, eventually};

    const TIME_TO_LIVE: Duration = Duration::from_secs(2);
    const TOLERANCE: Duration = Duration::from_secs(1);

    /// The file with the time for which a member has been frozen: see `frozen_clocks.c`.
    fn lag_file(members: &Members, id: usize) -> PathBuf {
        members.directory.path().join(format!("frozen-{id}"))
    }

    /// Starts a member whose wall clock is `ahead_s` seconds ahead.
    fn serve(members: &mut Members, id: usize, ahead_s: u32) {
        let source = members.directory.path().join("frozen_clocks.c");
        let library = source.with_extension("so");
        if !library.exists() {
            fs::write(&source, include_str!("frozen_clocks.c")).unwrap();
            let mut cc = Command::new("cc");
            cc.args(["-shared", "-fPIC", "-o"])
                .args([&library, &source]);
            assert!(cc.status().unwrap().success());
        }
        let lag = lag_file(members, id);
        fs::write(&lag, 0_i64.to_ne_bytes()).unwrap();
        members.wrapper = vec![
            "env".into(),
            format!("LD_PRELOAD={}", library.display()),
            format!("FROZEN_NS={}", lag.display()),
            format!("AHEAD_S={ahead_s}"),
        ];
        members.serve(id, "");
    }

    /// Writes a key at each member and then at the next one. After a stamp from the future, the
    /// clocks no longer order such writes.
    fn assert_later_writes_win(members: &Members) {
        let count = members.settings.len();
        for round in 0..4 * count {
            let key = format!("key{round}");
            for (id, value) in [(round % count, 1), ((round + 1) % count, 2)] {
                let write = format!("SET {key} {value}");
                eventually("a write", || members.ask(id, &write) == "OK");
                thread::sleep(Duration::from_millis(5));
            }
            assert_eq!(members.ask(0, &format!("GET {key}")), "2");
        }
    }

    #[test]
    fn a_member_of_the_database_that_starts_a_day_ahead_issues_no_stamp() {
        let mut members = Members::prepare("database", 5, "");
        serve(&mut members, 4, 86_400);
        members.check_replies("n4: SET colour red -> BUSY");
        (0..4).for_each(|id| serve(&mut members, id, 0));
        members.check_replies(
            "n4: SET colour red -> BUSY this member's clock is
             n4: DEL colour@ONE -> BUSY this member's clock is
             n4: GET colour -> (nothing)",
        );
        // It remembers the objections when they have aged.
        (0..4).for_each(|id| members.kill(id));
        eventually("aged readings", || members.info(4, "clock") == "uncompared");
        members.check_replies("n4: SET colour@ONE red -> BUSY");
        members.kill(4);
        (0..5).for_each(|id| serve(&mut members, id, 0));
        assert_later_writes_win(&members);
    }

    fn start(protocol: &str, count: usize) -> Members {
        let mut members = Members::prepare(protocol, count, "--chaos");
        (0..count).for_each(|id| serve(&mut members, id, 0));
        (0..count).for_each(|id| await_ready(&members, id));
        members
    }

    /// Freezes a member for longer than the time to live, and lets it take a lock as it wakes.
    /// Then the member's clock is set right, and another client asks `other` for the same lock.
    fn assert_one_holder(members: &mut Members, frozen: usize, other: usize) {
        let mut first = members.connect(frozen);
        members.signal(frozen, "STOP");
        let stopped = Instant::now();
        thread::sleep(TIME_TO_LIVE + TOLERANCE);
        let lag = stopped.elapsed();
        let mut file = File::options()
            .write(true)
            .open(lag_file(members, frozen))
            .unwrap();
        file.write_all(&i64::try_from(lag.as_nanos()).unwrap().to_ne_bytes())
            .unwrap();
        members.signal(frozen, "CONT");

        let sent = Instant::now();
        let lock = |holder| format!("SET lock {holder} NX PX {}", TIME_TO_LIVE.as_millis());
        let is_first_granted = ask(&mut first, &lock("first")) == "OK";
        let correction = format!("CHAOS CLOCK {}", lag.as_millis());
        assert_eq!(members.ask(frozen, &correction), "OK");
        let mut reply = String::new();
        eventually("an answer", || {
            reply = members.ask(other, &lock("second"));
            reply == "OK" || reply == "(nothing)"
        });
        // On a busy machine, the first lock may have expired in good order.
        let is_in_time = sent.elapsed() + TOLERANCE < TIME_TO_LIVE;
        assert!(
            !(is_first_granted && reply == "OK" && is_in_time),
            "both hold the lock"
        );
    }

    #[test]
    fn a_follower_of_raft_grants_no_expired_lock() {
        let mut members = start("raft", 3);
        let leader = members.leader();
        assert_one_holder(&mut members, (leader + 1) % 3, leader);
    }

    /// With one member down, nobody can replace the frozen leader.
    #[test]
    fn a_leader_of_raft_grants_no_expired_lock() {
        let mut members = start("raft", 3);
        let leader = members.leader();
        members.kill((leader + 1) % 3);
        assert_one_holder(&mut members, leader, (leader + 2) % 3);
    }

    #[test]
    fn a_replica_of_pbft_grants_no_expired_lock() {
        assert_one_holder(&mut start("pbft", 4), 1, 0);
    }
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
    let members = with_expiring_keys("raft", 3, "clock_tolerance_ms = 60000");
    set_clock(&members, 1, 30_000);
    assert_eq!(members.ask(1, "GET session"), "alice");
    set_clock(&members, 1, 90_000);
    assert_refuses(&members, 1, "ahead of");
}

/// A member with a boundless tolerance and a forced clock checks nothing, like a Byzantine member.
#[test]
fn replicas_of_pbft_ignore_a_member_that_signs_times_from_the_future() {
    // n0 is the first primary.
    for faulty in [3, 0] {
        let mut members = with_expiring_keys("pbft", 4, "");
        members.kill(faulty);
        members.add_settings(faulty, "clock_tolerance_ms = 4000000000");
        members.serve(faulty, "");
        await_ready(&members, faulty);
        let force = format!("CHAOS CLOCK {THIRTY_DAYS_MS} FORCE");
        assert_eq!(members.ask(faulty, &force), "OK");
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
    members.serve(0, "");
    set_clock(&members, 0, THIRTY_DAYS_MS);
    for id in 1..4 {
        members.serve(id, "");
    }
    eventually("the quota", || members.info(1, "maxmemory") == "2000000");
}
