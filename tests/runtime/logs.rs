//! The default log of real processes: elections, lost quorums and changes of the members.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::thread;

use quorate_server::command::local_cluster::Process;
use quorate_server::command::loopback::free_addresses;
use serde_json::Value;

use crate::members::{Members, ask, eventually, http, quorate};

/// The text of a member's log up to its last complete line.
fn complete_lines(members: &Members, id: usize) -> String {
    let mut log = members.log(id);
    log.truncate(log.rfind('\n').map_or(0, |end| end + 1));
    log
}

/// Waits until a member's log has `text` after its first `skipped` bytes.
fn await_text(members: &Members, id: usize, skipped: usize, text: &str) {
    eventually(text, || members.log(id)[skipped..].contains(text));
}

#[test]
fn elections_and_lost_quorums_are_logged_without_keys_or_values() {
    let mut members = Members::start("raft", 3, "");
    eventually("a write", || {
        members.ask(members.leader(), "SET private-key private-value") == "OK"
    });
    let first = members.leader();
    let survivor = (first + 1) % 3;
    let other = (first + 2) % 3;
    let line = |event: &str| format!(" node=n{survivor} event={event} ");
    let elected = |id: usize| format!("{}leader=n{id} ", line("leader_elected"));
    await_text(&members, survivor, 0, &elected(first));
    let log = members.log(survivor);
    assert!(!log.contains("event=quorum_lost"), "{log}");

    members.kill(first);
    eventually("the line about a new leader", || {
        let added = &members.log(survivor)[log.len()..];
        added.contains(&elected(survivor)) || added.contains(&elected(other))
    });

    let skipped = members.log(survivor).len();
    members.kill(other);
    await_text(&members, survivor, skipped, &line("quorum_lost"));

    let skipped = members.log(survivor).len();
    let before_restart = members.log(first).len();
    members.serve(first, "");
    await_text(&members, first, before_restart, "event=leader_elected");
    await_text(&members, survivor, skipped, &line("ready"));

    for id in 0..3 {
        let log = complete_lines(&members, id);
        assert!(!log.contains("private"), "{log}");
        assert!(log.lines().all(|it| it.starts_with("time=2")), "{log}");
    }
}

#[test]
fn a_change_of_the_members_is_logged() {
    let members = Members::start("raft", 3, "");
    let leader = members.leader();
    assert!(!members.log(leader).contains("event=members_changed"));
    let removal = format!("MEMBERS REMOVE {}", (leader + 1) % 3);
    eventually("the removal", || {
        members.ask(leader, &removal);
        members.log(leader).contains("event=members_changed")
    });
}

#[test]
fn each_line_of_a_json_log_is_an_object() {
    let mut members = Members::start("raft", 1, "--log-format=json");
    await_text(&members, 0, 0, "leader_elected");
    drop(members.process(0).0.stdin.take());
    members.await_stop(0);
    let log = members.log(0);
    let parse = |line| serde_json::from_str(line).expect(line);
    let lines: Vec<Value> = log.lines().map(parse).collect();
    let elected = lines.iter().find(|it| it["event"] == "leader_elected");
    let elected = elected.unwrap();
    assert_eq!(elected["level"], "INFO");
    assert_eq!(elected["node"], "n0");
    assert_eq!(elected["leader"], "n0");
    assert!(elected["term"].is_u64(), "{elected}");
    assert!(elected["timestamp"].as_str().unwrap().ends_with('Z'));
}

#[test]
fn a_higher_level_leaves_out_elections() {
    let members = Members::start("raft", 1, "--log=warn");
    members.leader();
    assert!(!members.log(0).contains("level=info"), "{}", members.log(0));
}

/// A member whose log goes to a pipe that nobody has read, and which has dropped lines.
fn flooded(members: &Members) -> Process {
    let admin = free_addresses(1).unwrap()[0].1;
    let mut command = quorate(&format!("serve --log=events --admin={admin} --config"));
    command.arg(&members.settings[0]).arg("--until-input-ends");
    let mut process = Process::spawn(command.stderr(Stdio::piped())).unwrap();
    let mut output = BufReader::new(process.0.stdout.as_mut().unwrap());
    output.read_line(&mut String::new()).unwrap();
    let mut client = members.connect(0);
    eventually("dropped lines", || {
        (0..500).for_each(|_| assert_eq!(ask(&mut client, "GET colour"), "(nothing)"));
        let page = http(admin, "GET /metrics");
        let mut lines = page.lines();
        let count = lines.find_map(|it| it.strip_prefix("quorate_log_lines_dropped_total "));
        count.unwrap() != "0"
    });
    process
}

#[test]
fn a_full_pipe_costs_lines_of_the_log_and_nothing_else() {
    let members = Members::prepare("register", 1, "");
    let mut process = flooded(&members);
    process.signal("TERM").unwrap();
    eventually("its end", || process.0.try_wait().unwrap().is_some());
    assert!(process.0.wait().unwrap().success());

    let mut process = flooded(&members);
    let log = BufReader::new(process.0.stderr.take().unwrap());
    let mut lines = log.lines().map(Result::unwrap);
    let reader = thread::spawn(move || lines.any(|it| it.contains("event=log_dropped lines=")));
    eventually("the line about the loss", || reader.is_finished());
    assert!(reader.join().unwrap());
}
