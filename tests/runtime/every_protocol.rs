//! Every protocol runs over UDP, by `serve` and `call` or by Redis's commands.

use std::collections::BTreeSet;

use quorate_server::command::Registry;

use crate::members::{Members, eventually, quorate, run};

/// Each protocol, the member to ask, a command, and a part of its reply.
const CALLS: [(&str, usize, &str, &str); 26] = [
    ("register", 0, "SET x a", "OK"),
    ("raft", 0, "SET x a", "OK"),
    ("pbft", 0, "SET x a", "OK"),
    ("store", 0, "SET x a", "OK"),
    ("gossip", 0, "SET x a", "OK"),
    ("causal", 0, "SET x a", "OK"),
    ("membership", 0, "SET x a", "OK"),
    ("database", 0, "SET x a", "OK"),
    ("cache", 1, "GET x", "(nothing)"),
    ("log", 1, "RPUSH log a", "1"),
    ("paxos_paper", 0, "Propose a", r#""a""#),
    ("raft_paper", ANY, "Set x 1", ""),
    ("vsr", ANY, "Increment x 1", r#"{"Value":"1"}"#),
    ("pbft_paper", ANY, "Add 2", "2"),
    ("cap", 0, "Put x a", r#""value":"a""#),
    ("cap_available", 0, "Put x a", r#""value":"a""#),
    ("epidemics_paper", 0, "Update x a", r#""a""#),
    ("commit", 0, BEGIN, "Commit"),
    ("paxos_commit", 0, BEGIN, "Commit"),
    ("sync", 0, "Put x a", "Done"),
    ("detector", 0, "Suspects", r#""suspects":[]"#),
    ("swim", 0, "Members", "Alive"),
    ("split_brain", 0, "MayServe", "Answered"),
    ("lease", 0, "Acquire", "Done"),
    ("service", 1, ADD, "Returned"),
    ("backoff", 1, "null", "Returned"),
];
/// In place of a member's id: `call` gets no `--at`, and tries the members in turn.
const ANY: usize = usize::MAX;
const BEGIN: &str = r#"Begin {"1":{"x":"a"},"2":{"y":"b"}}"#;
const ADD: &str = r#"{"tenant":0,"again":false,"request":
    {"request_id":{"client":1,"serial":1},"acknowledged":0,"operation":{"by":2}}}"#;

/// Runs `quorate call` at a member, and returns its output and its errors.
fn call(members: &Members, at: usize, call: &str) -> String {
    let mut command = quorate("call --config");
    command.arg(&members.settings[0]).arg(call);
    if at != ANY {
        command.arg(format!("--at={at}"));
    }
    let finished = run(&mut command);
    if finished.status == 0 {
        finished.output
    } else {
        format!("failed: {}", finished.errors)
    }
}

#[test]
fn each_protocol_starts_and_answers_a_call() {
    let profiles = Registry::built_in().profiles();
    let served: BTreeSet<_> = profiles.iter().map(|it| it.name).collect();
    assert_eq!(served, CALLS.iter().map(|it| it.0).collect());
    for ((protocol, at, command, expected), profile) in CALLS.into_iter().zip(profiles) {
        let members = Members::start(protocol, profile.usual_size, "");
        let has_commands = command
            .split(' ')
            .next()
            .unwrap()
            .bytes()
            .all(|it| it.is_ascii_uppercase());
        eventually(protocol, || {
            let reply = if has_commands {
                members.ask(at, command)
            } else {
                call(&members, at, command)
            };
            println!("{protocol}: {command} -> {reply}");
            !reply.starts_with("failed") && reply.contains(expected)
        });
    }
}

#[test]
fn a_participant_tells_what_has_committed_and_its_application_can_vote_no() {
    for protocol in ["commit", "paxos_commit"] {
        let mut members = Members::start(protocol, 3, "");
        eventually("a commit", || call(&members, 0, BEGIN).contains("Commit"));
        let value = "{\"Value\":{\"value\":\"b\"}}\n";
        assert_eq!(call(&members, 2, "Veto y"), value);
        members.kill(2);
        members.serve(2, "");
        let other = r#"Begin {"1":{"x":"c"},"2":{"y":"d"}}"#;
        assert!(call(&members, 0, other).contains("Abort"));
        assert_eq!(call(&members, 2, "Get y"), value);
        assert!(call(&members, 1, "Get x").contains("\"a\""));
        call(&members, 2, "Allow y");
        eventually("a commit", || call(&members, 0, other).contains("Commit"));
        assert!(call(&members, 0, "Get").contains("missing field `key`"));
    }
}
