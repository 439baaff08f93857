//! The ways in which a line can be written, or be broken.

use quorate_conform::Verdict;

use crate::cluster::{Cluster, busy};
use crate::{ERROR, INCONCLUSIVE, Outcome, PASS, VIOLATION, conform};

const STEPS: &str = include_str!("../logs/two-phase-commit.jsonl");
const WRONG_STEPS: &str = include_str!("../logs/two-phase-commit-on-timeout.jsonl");

fn raft(log: impl AsRef<[u8]>) -> Outcome {
    conform(&["raft", "-"], log)
}

/// A log in which the leader sends one command, and applies another. Both are JSON.
fn commands(sent: &str, applied: &str) -> String {
    let text = Cluster::with_one_commit().text();
    let line = |line: &str| {
        let command = if line.contains("Apply") {
            applied
        } else {
            sent
        };
        line.replace("\"a\"", command) + "\n"
    };
    text.lines().map(line).collect()
}

#[test]
fn another_spelling_is_the_same_field_or_type() {
    for (proper, other) in [
        ("command", "Command"),
        ("entries", "ENTRIES"),
        ("term", "Term"),
        ("prevLogIndex", "prev_log_index"),
        ("matchIndex", "match-index"),
        ("type", "Type"),
        ("AppendEntries", "append_entries"),
        ("Apply", "APPLY"),
    ] {
        for (applied, status) in [("1", PASS), ("2", VIOLATION)] {
            let [proper, other] = [proper, other].map(|name| format!("\"{name}\""));
            raft(commands("1", applied).replace(&proper, &other)).is(status, &[]);
        }
    }
    raft(commands("1", r#"1, "Command": 1.0"#)).is(PASS, &[]);
    raft(commands("1", r#"1, "_type": 2, "To": 1, "to": 2"#)).is(PASS, &[]);
    for twice in [r#"1, "Command": 2"#, r#"2, "command": 1"#] {
        raft(commands("1", twice)).is(ERROR, &["`command`, with different values"]);
        raft(commands(twice, "1")).is(ERROR, &["`command`, with different values"]);
    }
    conform(
        &["two-phase-commit", "-"],
        STEPS.replace("\"says\"", "\"Says\""),
    )
    .is(PASS, &[]);
}

#[test]
fn an_event_in_another_form_is_never_taken_for_plain_text() {
    let with = |line: &str| raft(commands("1", "1") + line + "\n");
    for line in [
        r#"12:00 INFO {"type": "Apply", "index": 1, "command": 2}"#,
        r#"12:00 INFO {"node": "a", "event": "apply", "index": 1, "command": 2}"#,
        r#"12:00 {"log": "{\"node\": \"a\", \"type\": \"Apply\"}"}"#,
    ] {
        with(line).is(INCONCLUSIVE, &["outermost object"]);
    }
    with(r#"12:00 INFO {"msg": "start", "term": 1}"#).is(PASS, &[]);
    raft(commands("1", "1").replace("\"entries\"", "\"ents\"")).is(ERROR, &["another name"]);
}

#[test]
fn a_pass_lists_what_the_log_leaves_out() {
    for (written, instead, phrase) in [
        (
            "[{\"command\"",
            "[{\"data\"",
            "entries without `command` (first at stdin:",
        ),
        (
            ",\"term\":1}]",
            "}]",
            "entries without a term (first at stdin:",
        ),
        (
            "\"Start\"",
            "\"Start\",\"currentTerm\":0",
            "the vote on disk where `Start` has none",
        ),
    ] {
        raft(busy().text().replace(written, instead)).is(PASS, &["Not judged", phrase]);
    }
    raft(commands("1", "1")).is(PASS, &["without `Apply` lines applies (such as node 2)"]);
}

#[test]
fn commands_are_compared_exactly() {
    let huge = "7".repeat(500);
    for (sent, same, other) in [
        (
            "1180591620717411303424",
            "1.180591620717411303424e21",
            "1180591620717411303425",
        ),
        ("[0.1]", "[ 10e-2 ]", "[0.10000000000000001]"),
        ("-100", "-1.0E+2", "100"),
        ("0", "-0.0", "1e-400"),
        ("1e400", "10e399", "1e401"),
        (&huge, &format!("{huge}.0"), &format!("{huge}0")),
        (
            r#"{"k":1,"j":2}"#,
            r#"{"j":2,"k":1}"#,
            r#"{"k":0,"k":1,"j":2}"#,
        ),
        (r#"{"term":"é"}"#, r#"{"term":"\u00e9"}"#, r#"{"Term":"é"}"#),
        ("null", "null", "\"null\""),
    ] {
        let equal = if sent == "null" { INCONCLUSIVE } else { PASS };
        raft(commands(sent, same)).is(equal, &[]);
        raft(commands(sent, other)).is(VIOLATION, &["State Machine Safety"]);
    }
    for (value, phrase) in [
        ("0.10000000000000001", "write it as a string"),
        (r#"{"k": 1, "k": 2}"#, "the key `k` twice"),
    ] {
        let step = format!(r#"{{"node": "a", "says": [["applied", 1, {value}]]}}"#);
        raft(format!("{{\"nodes\": [\"a\"]}}\n{step}")).is(ERROR, &["line 2", phrase]);
    }
}

#[test]
fn what_a_logger_adds_is_ignored() {
    for (prefix, suffix) in [
        ("2027-01-05T10:00:00Z INFO raft ", ""),
        ("\x1b[32mINFO\x1b[0m \x1b[2m", "\x1b[0m"),
        ("n1-1  | node{id=1}: {} {\"main\"} ", " caller=tap.go:12"),
        ("{\"level\": \"info\", \"node\": 1} ", " {\"ms\": 3}"),
    ] {
        let framed = |log: &str| -> String {
            log.lines()
                .map(|line| format!("{prefix}{line}{suffix}\n"))
                .collect()
        };
        raft(framed(&commands("1", "1"))).is(PASS, &[]);
        raft(framed(&commands("1", "2"))).is(VIOLATION, &["stdin:8"]);
        if !prefix.contains("\"node\"") {
            conform(&["two-phase-commit", "-"], framed(STEPS)).is(PASS, &[]);
            conform(&["two-phase-commit", "-"], framed(WRONG_STEPS)).is(VIOLATION, &[]);
        }
    }
    raft(commands("1", "2").replace('\n', "")).is(VIOLATION, &[]);
}

#[test]
fn plain_text_is_skipped_and_excuses_nothing() {
    for text in [
        "starting",
        "peers {\"a\", \"b\"}",
        "Config {",
        "leader {\"node\": 1, \"term\": 2}",
    ] {
        let mut cluster = Cluster::with_one_commit();
        cluster.lines(1).insert(2, text.to_owned());
        cluster.is(Verdict::Pass, &["Skipped as plain text: n1.log:3"]);
        cluster
            .apply(1, 2, "b")
            .is(Verdict::Violation, &["lacks results"]);
    }
}

#[test]
fn a_malformed_line_allows_no_pass() {
    let whole = commands("1", "1");
    for line in [
        r#"{"node": 2, "type": "Apply", "index": 1, "command": "{",}"#,
        r#"{"node": 2, "type": "Apply", "index": 1, "command": NaN}"#,
        r#"{"node": 2, "type": "Apply", "index": 1, "command": "x}"#,
        r#"{"node": 2, "type": "Apply", "index": 1, "command": "x""#,
        "INFO {'node': 2, 'type': 'Apply', 'index': 1, 'command': 'x'}",
        r#"INFO {node: 2, type: "Apply", index: 1, command: "x"}"#,
        r#"ply", "index": 1, "command": "x"}"#,
    ] {
        raft(format!("{whole}{line}\n")).is(INCONCLUSIVE, &["without a verdict: - stdin:"]);
        let inside = whole.replacen('\n', &format!("\n{line}\n"), 1);
        raft(inside).is(INCONCLUSIVE, &["without a verdict: - stdin:2"]);
        raft(commands("1", "2") + line).is(VIOLATION, &[]);
    }
}

#[test]
fn a_line_may_be_torn_anywhere_but_only_at_the_end_or_before_a_start() {
    let whole = commands("1", "1");
    let line = r#"{"node":2,"type":"Apply","command":["é\n",{"k":-1.5e3},true],"index":1}"#;
    let judge = |length: usize, sequel: &str| {
        let log = [
            whole.as_bytes(),
            &line.as_bytes()[..length],
            sequel.as_bytes(),
        ]
        .concat();
        let log = quorate_conform::Log::new("all", log.as_slice());
        quorate_conform::messages::judge(vec![log])
            .unwrap()
            .verdict()
    };
    for length in 2..line.len() {
        for (sequel, verdict) in [
            ("", Verdict::Pass),
            (r#"{"node":2,"type":"Start"}"#, Verdict::Pass),
            (
                "\nbooting\n12:00 {\"node\":2,\"type\":\"Start\"}",
                Verdict::Pass,
            ),
            (
                r#"12:00 {"node":2,"type":"Start","currentTerm":0}"#,
                Verdict::Violation,
            ),
            (
                r#"{"node":2,"type":"Other","from":2,"to":1,"term":1}"#,
                Verdict::Inconclusive,
            ),
        ] {
            // With its line break, such a fragment looks like a whole line that is malformed.
            let may_be_whole = sequel.starts_with('\n')
                && (length == line.len() - 1 || line.as_bytes()[length - 1] == b'}');
            let verdict = if may_be_whole {
                Verdict::Inconclusive
            } else {
                verdict
            };
            assert_eq!(
                judge(length, sequel),
                verdict,
                "{length} bytes, then {sequel}"
            );
        }
    }
}

#[test]
fn a_file_that_is_not_utf_8_is_called_so() {
    let units = commands("1", "1").encode_utf16().collect::<Vec<_>>();
    let utf_16: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
    let marked = [&[0xff, 0xfe], utf_16.as_slice()].concat();
    for bytes in [utf_16, marked, b"\x1f\x8b\x08\x00\xcb\x48\xcd".to_vec()] {
        for specification in ["raft", "paxos"] {
            conform(&[specification, "-"], &bytes).is(ERROR, &["is not UTF-8 text"]);
        }
    }
}

#[test]
fn a_line_full_of_braces_is_read_to_its_end() {
    for junk in ["{", "{\"k\":", "{} ", "\"{"] {
        let start = r#"{"node":2,"type":"Start","currentTerm":0}"#;
        let log = format!("{}{} {start}", commands("1", "1"), junk.repeat(10_000));
        raft(log).is(VIOLATION, &["starts in term 0"]);
    }
}
