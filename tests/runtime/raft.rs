//! A cluster of Raft: partitions, membership changes and snapshots.

use quorate_server_simulation::recordings::Protocols;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::members::{Finished, Members, TIMEOUT, ask, eventually, quorate, run};

#[test]
fn a_partitioned_leader_resigns() {
    let members = Members::start("raft", 3, "--chaos");
    let leader = members.leader();
    let [one, two] = [1, 2].map(|offset| (leader + offset) % 3);
    let reply = members.ask(one, "GET n");
    assert_eq!(reply, "(nothing)");
    let cut = format!("CHAOS CUT {one} {two}");
    assert_eq!(members.ask(leader, &cut), "OK");
    eventually("its resignation", || {
        let reply = members.ask(leader, "GET n");
        reply.starts_with("NOTLEADER this node knows no leader")
    });
    assert_eq!(members.ask(leader, "CHAOS HEAL"), "OK");
    members.leader();
}

#[test]
fn the_status_command_reports_each_member() {
    // The first leader must stay in office, even if a busy machine stalls its only follower.
    let timeouts = "--timeout=election_ms=1500 --timeout=quorum_check_ms=3000";
    let mut members = Members::start("raft", 3, timeouts);
    let leader = members.leader();
    let down = (leader + 1) % 3;
    let follower = (leader + 2) % 3;
    members.kill(down);
    // A new leader is ready only once it knows that a quorum has caught up.
    eventually("readiness", || members.info(leader, "ready") == "yes");
    let mut command = quorate("status --config");
    let Finished { status, output, .. } = run(command.arg(&members.settings[0]));
    assert_eq!(status, 3, "one is down");
    // The fields of a member follow its first line on indented lines.
    let joined = output.replace("\n    ", ", ");
    let lines: Vec<&str> = joined.lines().collect();
    let begins = |id: usize, text: &str| lines[id].starts_with(&format!("n{id}: {text}"));
    assert!(begins(leader, "ready, role leader, "), "{output}");
    assert!(lines[leader].contains("commit 1"), "{output}");
    assert!(lines[follower].contains(", role follower, "), "{output}");
    let address = members.addresses()[down];
    assert!(
        begins(down, &format!("cannot reach {address}: ")),
        "{output}"
    );
}

/// Repeats a client command until it succeeds: a leader may have to be elected first, or a learner
/// to receive the log.
fn succeeds(members: &Members, command: &str) {
    let arguments = format!("--timeout=1 {command}");
    eventually(command, || members.client(&arguments).status == 0);
}

#[test]
fn the_membership_changes_while_members_serve() {
    let mut members = Members::prepare("raft", 4, "")
        .with_settings("spares = [3]")
        .bootstrapped();
    let first = members.leader();
    assert_eq!(members.ask(first, "SET colour green"), "OK");
    let refusal = members.ask(first, "MEMBERS PROMOTE 3");
    let expected = "REFUSED that change does not fit";
    assert!(refusal.starts_with(expected), "{refusal}");
    members.kill(3);
    succeeds(&members, "members add 3");
    let Finished {
        status,
        errors: early,
        ..
    } = members.client("members promote 3");
    assert!(status == 2 && early.contains("n3 has 0 of "), "{early}");
    members.serve(3, "");
    succeeds(&members, "members promote 3");
    assert_eq!(members.info(first, "voters"), "{n0, n1, n2, n3}");
    // Without the first leader there are three voters, of which one may be down.
    succeeds(&members, &format!("members remove {first}"));
    members.kill(first);
    let second = members.leader();
    assert_eq!(members.ask(second, "GET colour"), "green");
    let down = (0..3).find(|id| *id != first && *id != second).unwrap();
    members.kill(down);
    let third = members.leader();
    assert_eq!(members.ask(third, "SET colour blue"), "OK");
    // It recovers the membership from its journal.
    members.serve(down, "");
    succeeds(&members, &format!("transfer {down}"));
    eventually("its leadership", || members.leader() == down);
    assert_eq!(members.ask(down, "GET colour"), "blue");
}

/// The lone voter commits each write at once, and the learner's answers are delayed.
#[test]
fn a_learner_that_always_lacks_the_latest_writes_is_promoted() {
    // The long timeouts keep a busy machine from making the learner slow.
    let timeouts = "--timeout=quorum_check_ms=3000 --timeout=poll_ms=2000";
    let members = Members::prepare("raft", 2, &format!("--chaos {timeouts}"))
        .with_settings("spares = [1]")
        .bootstrapped();
    let leader = members.leader();
    assert_eq!(members.ask(leader, "MEMBERS ADD 1"), "OK");
    eventually("a learner", || members.info(1, "learners") == "{n1}");
    eventually("its answer", || members.info(leader, "lag_n1") == "0");
    assert_eq!(members.ask(1, "CHAOS DELAY 200"), "OK");
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..4 {
            let mut writer = members.connect(leader);
            let is_done = &is_done;
            scope.spawn(move || {
                let started = Instant::now();
                while !is_done.load(Ordering::Relaxed) && started.elapsed() < 3 * TIMEOUT {
                    ask(&mut writer, "INCR n");
                }
            });
        }
        thread::sleep(Duration::from_millis(500));
        let lag = members.info(leader, "lag_n1");
        let reply = members.ask(leader, "MEMBERS PROMOTE 1");
        is_done.store(true, Ordering::Relaxed);
        assert!(
            !reply.starts_with("REFUSED"),
            "with a lag of {lag}: {reply}"
        );
    });
    eventually("its vote", || members.info(1, "voters") == "{n0, n1}");
}

#[test]
fn a_member_that_lags_behind_the_log_recovers_from_a_snapshot() {
    let mut members = Members::prepare("raft", 3, "")
        .with_settings("snapshot_entries = 8")
        .bootstrapped();
    let leader = members.leader();
    let late = (leader + 1) % 3;
    members.kill(late);
    for number in 1..=40 {
        let sum = members.ask(leader, &format!("INCR key{}", number % 7));
        assert!(sum.parse::<u64>().is_ok(), "{sum}");
    }
    members.serve(late, "");
    let snapshot = |members: &Members| members.info(late, "snapshot").parse::<u64>().unwrap();
    eventually("a snapshot", || 30 <= snapshot(&members));
    // The status is that of the memory, which can be ahead of the disk.
    let in_flight = |members: &Members| members.info(late, "batches_in_flight");
    eventually("a flush", || in_flight(&members) == "0");
    members.kill(late);
    members.serve(late, "");
    assert!(30 <= snapshot(&members), "it is on disk");
    eventually("its leadership", || {
        let leader = members.leader();
        if leader != late {
            members.ask(leader, &format!("TRANSFER {late}"));
            thread::sleep(Duration::from_millis(5));
        }
        leader == late
    });
    assert_eq!(members.ask(late, "GET key1"), "6");
}

#[test]
fn recordings_have_bytes_deadlines_and_transactions() {
    let mut members = Members::prepare("raft", 2, "").recorded().bootstrapped();
    let mut client = members.connect(1 - members.leader());
    client
        .ask(&[b"SET".as_slice(), b"a", &[0xff; 70_000]])
        .unwrap();
    for command in
        "WATCH a,APPEND a x,MULTI,DEL a,EXEC,MULTI,INCR n,GET a,EXEC,PEXPIRE a 1".split(',')
    {
        ask(&mut client, command);
    }
    eventually("its expiry", || {
        ask(&mut client, "MGET a n") == "(nothing)\n1"
    });
    let report = quorate_server_simulation::recordings::check_history(
        &members.stop_recording(),
        0,
        &Protocols::built_in(),
    )
    .unwrap();
    assert!(
        report.ends_with("are linearizable") && !report.contains("which 0 "),
        "{report}"
    );
}
