//! Short logs of real programs. `logs/README.md` has the commands that wrote them.

use std::io::{BufRead, BufReader, Write};

use crate::{PASS, VIOLATION, command, conform};

const LOST_VOTE: &str = include_str!("../logs/etcd-vote-not-stored.jsonl");

#[test]
fn correct_programs_pass() {
    let outcome = conform(&["raft", "-"], include_str!("../logs/etcd-snapshots.jsonl"));
    outcome.is(PASS, &["Other runs may still break it"]);
    assert!(!outcome.text.contains("install"), "{}", outcome.text);
    conform(&["paxos", "-"], include_str!("../logs/paxos-fixed.jsonl")).is(PASS, &[]);
    let log = include_str!("../logs/two-phase-commit.jsonl");
    conform(&["two-phase-commit", "-"], log).is(PASS, &[]);
}

#[test]
fn a_refusal_names_the_line_the_node_the_change_and_the_rule() {
    let phrases = [
        "VIOLATION: line 26, node n1, in run 1 (seed 1)",
        "changes loses voted(n1, n2)",
        "# a vote is forgotten only for a higher term",
        "term(n1) < 1 is false; term(n1) = 1",
    ];
    conform(&["raft", "-"], LOST_VOTE).is(VIOLATION, &phrases);
    let log = include_str!("../logs/syncobj-large-commands.jsonl");
    conform(&["raft", "-"], log).is(VIOLATION, &["last(n2) = 10 → 5", "!log(n2, 5, 1) is false"]);
    let log = include_str!("../logs/two-phase-commit-on-timeout.jsonl");
    let phrases = ["only after a yes from each participant", "is false for P ="];
    conform(&["two-phase-commit", "-"], log).is(VIOLATION, &phrases);
}

#[test]
fn the_last_steps_are_drawn() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("steps.html");
    let arguments = [
        "raft",
        "-",
        "--steps",
        "12",
        "--html",
        page.to_str().unwrap(),
    ];
    let phrases = ["n3→n2 MsgAppResp from 3", "voted loses n2", "^ BUG."];
    conform(&arguments, LOST_VOTE).is(VIOLATION, &phrases);
    assert!(std::fs::read_to_string(page).unwrap().contains("The rule:"));
}

#[test]
fn a_refusal_comes_while_the_pipe_is_open() {
    let mut child = command(&["raft", "-"]).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(LOST_VOTE.as_bytes()).unwrap();
    let mut first = String::new();
    BufReader::new(child.stdout.take().unwrap())
        .read_line(&mut first)
        .unwrap();
    assert!(first.starts_with("VIOLATION: line 26"), "{first}");
    // Now nobody reads the rest of the report.
    drop(input);
    assert_eq!(child.wait().unwrap().code(), Some(VIOLATION));
}
