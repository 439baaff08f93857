//! Every protocol runs over UDP, by `serve` and `call` or by Redis's commands.

use std::collections::BTreeSet;

use quorate_server::command::Registry;
use quorate_server::command::loopback::free_addresses;

use crate::members::{Members, eventually, http, quorate, run};

/// Each protocol, the member to ask, a command, and a part of its reply.
const CALLS: [(&str, usize, &str, &str); 26] = [
    ("register", 0, "SET x a", "OK"),
    ("raft", 0, "SET x a", "OK"),
    ("pbft", 0, "SET x a", "OK"),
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
    ("store", ANY, "Put x a", ""),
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
        format!("failed with {}: {}", finished.status, finished.errors)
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
        if !has_commands {
            let info = members.ask(0, "INFO");
            assert!(
                info.contains("ready:unknown") && info.contains("reachable:"),
                "{info}"
            );
            assert!(
                !info.contains("may_stop") && !info.contains("caught_up"),
                "{info}"
            );
        }
    }
}

#[test]
fn the_strong_store_keeps_a_value_when_all_its_members_restart() {
    let mut members = Members::start("store", 3, "");
    // Every member refuses calls until there is a leader.
    eventually("a put", || {
        !call(&members, ANY, "Put x a").starts_with("failed")
    });
    (0..3).for_each(|id| members.kill(id));
    members.serve(1, "");
    members.serve(2, "");
    eventually("the value", || call(&members, ANY, "Get x") == "\"a\"\n");
}

#[test]
fn the_paxos_of_the_paper_keeps_its_first_value() {
    let members = Members::start("paxos_paper", 3, "");
    for (at, proposal) in [(0, "Propose a"), (1, "Propose b")] {
        let mut reply = String::new();
        eventually("a chosen value", || {
            reply = call(&members, at, proposal);
            !reply.starts_with("failed")
        });
        assert!(reply.contains(r#""a""#), "{proposal}: {reply}");
    }
}

#[test]
fn the_epidemics_of_the_paper_carry_an_update_to_another_member() {
    let members = Members::start("epidemics_paper", 3, "");
    for (at, command) in [(0, "Update x a"), (2, "Read x")] {
        eventually(command, || {
            call(&members, at, command).starts_with(r#""a""#)
        });
    }
}

#[test]
fn a_participant_tells_what_has_committed_and_its_application_can_vote_no() {
    for protocol in ["commit", "paxos_commit"] {
        let mut members = Members::start(protocol, 3, "");
        eventually("a commit", || call(&members, 0, BEGIN).contains("Commit"));
        let value = "{\"Value\":{\"value\":\"b\"}}\n";
        // The key is locked, and the call refused, until n2 has learned the decision.
        eventually("a veto", || call(&members, 2, "Veto y") == value);
        members.kill(2);
        members.serve(2, "");
        let other = r#"Begin {"1":{"x":"c"},"2":{"y":"d"}}"#;
        assert!(call(&members, 0, other).contains("Abort"));
        eventually("the old y", || call(&members, 2, "Get y") == value);
        eventually("the old x", || call(&members, 1, "Get x").contains("\"a\""));
        call(&members, 2, "Allow y");
        eventually("a commit", || call(&members, 0, other).contains("Commit"));
        assert!(call(&members, 0, "Get").contains("missing field `key`"));
    }
}

#[test]
fn a_call_that_names_a_node_outside_the_cluster_is_refused() {
    let members = Members::start("split_brain", 3, "");
    let serves = |id| call(&members, id, "MayServe").contains(r#""Serve""#);
    eventually("a whole cluster", || (0..3).all(serves));
    let reply = call(&members, 0, "Admit 3");
    assert!(
        reply.starts_with("failed with 2: quorate: REFUSED"),
        "{reply}"
    );
    assert!(reply.contains("NotAdmissible"), "{reply}");
    // No change begins while a join is unfinished, so this shows that the refusal has left none.
    eventually("a change of the members", || {
        call(&members, 0, "Retire 2").contains("Begun")
    });

    for protocol in ["commit", "paxos_commit"] {
        let members = Members::start(protocol, 3, "");
        let reply = call(&members, 0, r#"Begin {"1":{"x":"a"},"3":{"y":"b"}}"#);
        assert!(reply.contains("NotAMember"), "{reply}");
    }
}

#[test]
fn call_prints_what_the_machine_said_and_does_not_repeat_a_refused_call() {
    // n0 and n1 may hold the lease.
    let members = Members::start("lease", 4, "");
    eventually("a holder", || {
        call(&members, 0, "Acquire").contains("Acquired")
    });
    let expect = |at, words, status, outcome: &str| {
        let reply = call(&members, at, words);
        let event = format!("{{\"Done\":{{\"outcome\":\"{outcome}\"}}}}\n");
        assert!(
            reply.starts_with(status) && reply.ends_with(&event),
            "{reply}"
        );
    };
    let refused = "failed with 2: quorate: REFUSED ";
    // A repetition would get a new token at n0, or make n1 a rival.
    expect(ANY, "Acquire", refused, "Busy");
    expect(1, "Acquire", "failed with 3: quorate: UNKNOWN ", "GaveUp");
    expect(1, "Write a", refused, "NotHolding");
    expect(3, "Acquire", refused, "NoHolder");
}

#[test]
fn a_lone_member_without_glue_refuses_once_and_guesses_no_readiness() {
    let admin = free_addresses(1).unwrap()[0].1;
    let mut members = Members::prepare("raft_paper", 3, &format!("--admin={admin}"));
    members.serve(0, "");
    let reply = call(&members, ANY, "Set x 1");
    assert!(
        reply.starts_with("failed with 2: quorate: REFUSED here:"),
        "{reply}"
    );
    assert!(http(admin, "GET /readyz").starts_with("HTTP/1.1 501 "));
    let status = run(quorate("status --config").arg(&members.settings[0])).output;
    assert!(
        status.starts_with("n0: runs; ") && status.contains("reachable {n0}"),
        "{status}"
    );
}
