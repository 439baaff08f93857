//! The built-in protocols, each as a cluster of processes.

use std::collections::BTreeSet;

use quorate::server::Failure;

use crate::cluster::{Cluster, eventually};

/// A command for the client port of one node.
type Command = (u64, &'static str);

/// The flags of `init`, the number of nodes, the commands that write, the node that is then killed
/// and restarted, a command that reads, and a part of its reply.
type Case = (
    &'static str,
    u64,
    &'static [Command],
    u64,
    Command,
    &'static str,
);

const LAST_WRITE_WINS: &str = "database --set writes=last-write-wins";
const BEGIN: &str = r#"CALL Begin {"0":{"k":"red"},"1":{"k":"blue"}}"#;

/// A write is repeated after an unknown outcome, so the counters are checked only for their zeros.
#[rustfmt::skip]
const CASES: &[Case] = &[
    ("raft", 3, &[(0, "SET k blue")], 1, (1, "GET k"), "blue"),
    ("pbft", 4, &[(0, "SET k blue")], 1, (1, "GET k"), "blue"),
    ("vsr", 3, &[(0, "CALL Put k blue")], 1, (1, "CALL Get k"), "blue"),
    ("quorum_register", 3, &[(0, "SET k blue")], 1, (1, "GET k"), "blue"),
    (LAST_WRITE_WINS, 3, &[(0, "SET k blue")], 1, (1, "CALL Read k One"), "blue"),
    ("database", 3, &[(0, "SET k blue")], 1, (1, "GET k"), "blue"),
    ("gossip", 2, &[(0, "SET k blue")], 0, (1, "GET k"), "blue"),
    ("causal", 2, &[(0, "CALL Put k blue")], 0, (1, "CALL Get k"), "blue"),
    ("merkle_sync", 2, &[(0, "CALL Put k blue")], 0, (1, "CALL Get k"), "blue"),
    ("two_phase_commit", 2, &[(0, BEGIN)], 1, (1, "CALL Get k"), "blue"),
    ("paxos_commit", 3, &[(0, BEGIN)], 1, (1, "CALL Get k"), "blue"),
    ("failure_detector", 2, &[(0, "CALL Suspects")], 1, (0, "CALL Suspects"), "[]"),
    ("swim", 2, &[(1, "CALL Leave")], 1, (1, "CALL Members"), r#"{"0":{"#),
    ("split_brain", 3, &[(0, "CALL Retire 2")], 2, (2, "CALL MayServe"), "stepped aside"),
    ("lease", 3, &[(0, "CALL Acquire"), (0, "CALL Write blue")], 2, (2, "STATUS"), "blue"),
    ("membership", 3, &[(0, "CALL Write blue")], 2, (2, "STATUS"), "blue"),
    ("cache", 3, &[(1, "CALL Put k blue")], 0, (2, "CALL GetCurrent k"), "blue"),
    ("batch", 2, &[(1, "CALL Append blue")], 0, (0, "CALL Read 0 10"), "blue"),
    ("retries", 2, &[(1, "CALL Add 100000")], 0, (1, "CALL Add 0"), "00000"),
    ("backoff", 2, &[(1, "CALL Send")], 0, (1, "CALL Send"), "null"),
    ("paxos_paper", 3, &[(0, "CALL Propose a")], 1, (1, "CALL Propose b"), r#"FAILED "a""#),
    ("raft_paper", 3, &[(ANY, "CALL Set x 7")], 1, (ANY, "CALL Get x"), "7"),
    ("pbft_paper", 4, &[(0, "CALL Add 100000")], 1, (1, "CALL Read"), "00000"),
    ("cap_store", 3, &[(0, "CALL Put k blue")], 1, (1, "CALL Get k"), "blue"),
    ("cap_available", 2, &[(0, "CALL Put k blue")], 0, (1, "CALL Get k"), "blue"),
    ("epidemics_paper", 2, &[(0, "CALL Update k blue")], 0, (1, "CALL Read k"), "blue"),
    ("strong_store", 3, &[(ANY, "CALL Put k blue")], 1, (ANY, "CALL Get k"), "blue"),
];

/// Stands for the first node that does not refuse a command.
const ANY: u64 = u64::MAX;

/// The reply or the error, as text.
fn ask(cluster: &Cluster, id: u64, line: &str) -> String {
    match send(cluster, id, line) {
        Ok(reply) => reply.unwrap_or("nil".into()),
        Err(failure) => failure.to_string(),
    }
}

fn send(cluster: &Cluster, id: u64, line: &str) -> Result<Option<String>, Failure> {
    if id != ANY {
        return cluster.request(id, line);
    }
    let mut outcomes = cluster.nodes.keys().map(|&id| cluster.request(id, line));
    let outcome = outcomes.find(|outcome| !matches!(outcome, Err(Failure::Refused(_))));
    outcome.unwrap_or(Err(Failure::Refused("at all nodes".into())))
}

/// Repeats a command until its reply contains `part`.
#[track_caller]
fn await_reply(cluster: &Cluster, id: u64, line: &str, part: &str) {
    let protocol = cluster.config(0).protocol;
    eventually(
        &format!("{protocol} answers `{line}` with `{part}`"),
        || ask(cluster, id, line).contains(part).then_some(()),
    );
}

/// Sends each command once to the first node, and compares the start of its reply.
#[track_caller]
fn dialogue(cluster: &Cluster, steps: &[(&str, &str)]) {
    for (line, start) in steps {
        let reply = ask(cluster, 0, line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
}

#[test]
fn every_protocol_takes_a_write_and_survives_a_restart() {
    for &(flags, count, writes, restarted, (reader, read), part) in CASES {
        let mut cluster = Cluster::start(count, &format!("--protocol {flags}"));
        eventually(&format!("{flags} takes a write"), || {
            let outcomes = writes.iter().map(|&(id, line)| send(&cluster, id, line));
            outcomes.collect::<Vec<_>>().pop()?.ok()
        });
        cluster.kill(restarted);
        cluster.serve(restarted);
        await_reply(&cluster, reader, read, part);
    }
}

#[test]
fn every_protocol_has_a_case() {
    let services = quorate::server::built_in::services();
    let served: BTreeSet<_> = services
        .iter()
        .map(|service| Some(service.name()))
        .collect();
    let tested = CASES.iter().map(|(flags, ..)| flags.split(' ').next());
    assert_eq!(served, tested.collect());
}

#[test]
fn a_killed_node_is_detected() {
    for (protocol, line, part) in [
        ("failure_detector", "CALL Suspects", "[1]"),
        ("swim", "CALL Members", "Dead"),
    ] {
        let mut cluster = Cluster::start(2, &format!("--protocol {protocol}"));
        cluster.kill(1);
        await_reply(&cluster, 0, line, part);
    }
}

/// Another participant would answer about its own keys.
#[test]
fn a_call_about_one_node_goes_to_no_other() {
    let mut cluster = Cluster::start(2, "--protocol two_phase_commit");
    cluster.kill(0);
    cluster.call("Get k", 1, "cannot reach n0");
}

#[test]
fn a_reply_that_reports_a_failure_has_a_failure_status() {
    let begin = r#"Begin {"0":{"k":"v"}}"#;
    for protocol in ["two_phase_commit", "paxos_commit"] {
        let cluster = Cluster::start(1, &format!("--protocol {protocol}"));
        cluster.call("Veto k", 0, "");
        cluster.call(begin, 1, "aborted");
        cluster.call("Get k", 0, "null");
    }
    for flags in ["strong_store", "database"] {
        let cluster = Cluster::start(1, &format!("--protocol {flags}"));
        cluster.call("CompareAndSwap n null 0", 0, "");
        cluster.call("CompareAndSwap n null 1", 1, "failed");
        cluster.call("Get n", 0, r#""0""#);
    }
    let cluster = Cluster::start(3, "--protocol vsr");
    await_reply(
        &cluster,
        0,
        "CALL CompareAndSwap n 0 1",
        r#"FAILED "Mismatched""#,
    );
}

#[test]
fn redis_commands_claim_only_what_the_store_knows() {
    let long = format!("SET k {}", "v".repeat(769));
    for flags in ["quorum_register", "gossip", "database", LAST_WRITE_WINS] {
        let cluster = Cluster::start(1, &format!("--protocol {flags}"));
        dialogue(
            &cluster,
            &[
                ("SET k blue", "OK"),
                (&long, "ERR a key has at most"),
                ("INCR n", "ERR"),
                ("GET k", "blue"),
                ("DEL k", "1"),
                ("DEL k", "0"),
                ("GET k", "nil"),
            ],
        );
        if flags == "quorum_register" {
            dialogue(&cluster, &[("SET k ", "ERR the register cannot hold")]);
        } else {
            assert_eq!(ask(&cluster, 0, "SET k "), "OK");
            assert_eq!(ask(&cluster, 0, "GET k"), "");
        }
    }
}

#[test]
fn get_does_not_choose_among_the_siblings_of_gossip() {
    let cluster = Cluster::start(1, "--protocol gossip");
    dialogue(
        &cluster,
        &[
            ("SET k red", "OK"),
            // The empty context is that of a client that has not seen the first value.
            ("CALL Put k blue {}", "null"),
            ("GET k", "FAILED concurrent writes have left 2 values"),
            ("CALL Get k", r#"{"values":["red","blue"]"#),
            ("SET k green", "OK"),
            ("GET k", "green"),
        ],
    );
}

#[test]
fn a_causal_node_does_not_answer_from_before_a_token() {
    let mut cluster = Cluster::init(2, "--protocol causal --set timeouts.give_up_ms=1000");
    cluster.serve(0);
    dialogue(
        &cluster,
        &[("CALL Put k blue", r#"{"value":null,"token":{"0":1}}"#)],
    );
    cluster.kill(0);
    cluster.serve(1);
    let get = r#"CALL Get k {"0":1}"#;
    assert!(matches!(cluster.request(1, get), Err(Failure::Refused(_))));
    cluster.serve(0);
    await_reply(&cluster, 1, get, "blue");
}

#[test]
fn a_write_without_a_quorum_has_an_unknown_outcome() {
    for protocol in [
        "quorum_register",
        &format!("{LAST_WRITE_WINS} --set timeouts.retry_ms=10"),
    ] {
        let mut cluster = Cluster::init(3, &format!("--protocol {protocol}"));
        cluster.edit(0, |config| config.call_timeout_ms = 1_000);
        cluster.serve(0);
        dialogue(&cluster, &[("SET k blue", "UNKNOWN")]);
    }
}

#[test]
fn the_database_stamps_writes_with_the_clock_and_keeps_to_its_mode() {
    let mut cluster = Cluster::init(2, &format!("--protocol {LAST_WRITE_WINS}"));
    // Without the clock, n1 would win the tie between two first writes.
    cluster.serve(1);
    assert_eq!(
        ask(&cluster, 1, r#"CALL Write [["k","old"]] One"#),
        r#""Done""#
    );
    cluster.kill(1);
    cluster.serve(0);
    dialogue(
        &cluster,
        &[
            (r#"CALL Write [["k","new"]] One"#, r#""Done""#),
            (
                "CALL Increment n 1",
                "FAILED CompareAndSwap and Increment need",
            ),
            ("CALL Leave 1", "FAILED the change does not fit the ring"),
        ],
    );
    cluster.serve(1);
    await_reply(&cluster, 1, "CALL Read k All", "new");
}

#[test]
fn the_keys_of_the_database_move_with_its_ring() {
    for writes in ["last-write-wins", "agreed"] {
        let mut cluster = Cluster::start(
            2,
            &format!("--protocol database --set spares=1 --set writes={writes}"),
        );
        let keys = ["a", "b", "c", "d"];
        for key in keys {
            await_reply(&cluster, 0, &format!("SET {key} blue"), "OK");
        }
        for (change, ring) in [("CALL Join n1", "[0,1]"), ("CALL Leave n0", "[1]")] {
            await_reply(&cluster, 0, change, "Done");
            eventually(&format!("the ring is {ring}"), || {
                let row = &cluster.status()[1];
                let shown = row["ring"].to_string();
                (shown == ring && row["ring_step"] == "Settled").then_some(())
            });
        }
        cluster.kill(0);
        for key in keys {
            await_reply(&cluster, 1, &format!("GET {key}"), "blue");
        }
    }
}

#[test]
fn bad_settings_are_explained() {
    let cluster = Cluster::empty();
    for (flags, words) in [
        ("quorum_register --set read_quorum=1", "need not meet"),
        ("quorum_register --set write_quorum=4", "at most 3"),
        ("database --set replication_factor=0", "from 1 to 3"),
        (
            "database --set replication_factor=3 --set spares=1",
            "from 1 to 2",
        ),
        ("database --set spares=3", "less than the 3 nodes"),
        (r#"database --set racks=["a","b"]"#, "each of the 3 nodes"),
        ("database --set writes=latest", "last-write-wins"),
        (
            "database --set timeouts.retry_ms=1000",
            "finish_ms must cover",
        ),
        ("cache --set timeouts.tick_ms=1", "at least 100"),
    ] {
        cluster.expect(&format!("init c --protocol {flags}"), 2, words);
    }
}

#[test]
fn a_journal_is_refused_under_other_parameters() {
    for (protocol, setting) in [("quorum_register", "read_quorum"), ("database", "spares")] {
        let cluster = Cluster::init(2, &format!("--protocol {protocol}"));
        cluster.edit(0, |config| {
            config.settings.insert(setting.into(), 1.into());
        });
        cluster.expect("serve --config c/n0.toml", 1, "other members or parameters");
    }
}

#[test]
fn pbft_counts_with_one_replica_down() {
    let mut cluster = Cluster::init(4, "--protocol pbft");
    (0..3).for_each(|id| cluster.serve(id));
    let long = format!("SET n {}", "v".repeat(5_000));
    dialogue(
        &cluster,
        &[
            ("INCR n", "1"),
            (&long, "ERR a key and its values have at most"),
            ("INCR n", "2"),
            ("DEL n", "1"),
            ("DEL n", "0"),
        ],
    );
}
