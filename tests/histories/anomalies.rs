//! The findings of `check-history` on transactions: their names, counts and wording.

use quorate_check_history::{ISOLATION_LEVELS, Options, check, parse, parse_value};
use serde_json::{Value, json};

use crate::command::log;

/// The report as text and as JSON.
struct Output {
    text: String,
    json: Value,
}

impl Output {
    fn names(&self) -> Vec<&str> {
        let findings = self.json["findings"].as_array().unwrap().iter();
        findings
            .map(|finding| finding["name"].as_str().unwrap())
            .collect()
    }

    #[track_caller]
    fn says(&self, parts: &[&str]) {
        for part in parts {
            assert!(self.text.contains(part), "no {part:?} in:\n{}", self.text);
        }
    }
}

fn run(text: &str, level: &str, initial: &str) -> Output {
    let level = ISOLATION_LEVELS.iter().find(|(name, _)| *name == level);
    let options = Options {
        isolation: Some(level.unwrap().1),
        initial: parse_value(initial).unwrap(),
        ..Options::default()
    };
    let history = parse(text.as_bytes()).unwrap();
    let report = check(&history, &options).unwrap();
    Output {
        text: report.to_string(),
        json: report.json(),
    }
}

/// The events of transactions that run one after the other, each written as `client: steps`.
fn serial(transactions: &str) -> String {
    let operation = |one: &str| format!("{}]", one.replacen(": ", " txn [", 1));
    log(&transactions
        .split("; ")
        .map(operation)
        .collect::<Vec<_>>()
        .join("; "))
}

fn at(level: &str, transactions: &str) -> Output {
    run(&serial(transactions), level, "nil")
}

#[test]
fn an_unknown_order_of_writes_is_one_finding_named_by_the_milder_cycle() {
    let output = at(
        "strict-serializable",
        "0: [:w 1 1]; 0: [:w 1 2]; 1: [:r 1 1]",
    );
    assert_eq!(output.names(), ["G-single-realtime"]);
    output.says(&[
        "strongest level that holds: strong-session-serializable\n",
        "either 1 (lines 1 and 2) was written before 2 (lines 3 and 4), and then:",
        "rw: read 1 from key 1, before the next wrote 2",
        "or 2 (lines 3 and 4) was written before 1 (lines 1 and 2), and then:",
    ]);
}

#[test]
fn a_case_has_the_same_name_at_all_levels_that_forbid_it() {
    let history =
        "0: [:w 1 1] [:w 2 1]; 1: [:r 1 1] [:w 1 2] [:w 2 2] [:w 3 2]; 2: [:r 2 1] [:r 3 2]";
    for (level, _) in ISOLATION_LEVELS {
        let expected: &[&str] = if level.ends_with("committed") {
            &[]
        } else {
            &["fractured-read"]
        };
        assert_eq!(at(level, history).names(), expected, "{level}");
    }
}

#[test]
fn one_run_has_every_kind_with_its_count_and_the_gravest_first() {
    let history =
        "0: [:r 1 nil] [:w 1 1]; 1: [:r 1 nil] [:w 1 2]; 2: [:w 2 1]; 3: [:r 2 nil] [:r 2 1]";
    let output = at("snapshot-isolation", history);
    assert_eq!(output.names(), ["non-repeatable-read", "lost-update"]);
    output.says(&[
        "read nil, and then 1",
        "both transactions read nil",
        "holds: strong-session-read-committed\n",
    ]);

    let skew = "4: [:r 3 nil] [:w 4 1]; 5: [:r 4 nil] [:w 3 1]";
    let more =
        format!("{history}; {skew}; 6: [:r 5 nil] [:w 5 1]; 7: [:r 5 nil] [:w 5 2]; 8: [:r 5 9]");
    let output = at("serializable", &more);
    assert_eq!(
        output.names(),
        [
            "garbage-read",
            "non-repeatable-read",
            "lost-update",
            "G2-item"
        ]
    );
    assert_eq!(output.json["findings"][2]["count"], 2);
    output.says(&["no level holds", "write skew"]);
}

#[test]
fn a_client_that_misses_its_own_write_fails_the_levels_with_sessions() {
    for (level, _) in ISOLATION_LEVELS {
        let output = at(level, "0: [:append 1 1]; 0: [:r 1 nil]");
        let has_sessions = level.starts_with("str") || *level == "causal";
        if has_sessions && *level != "strong-session-read-committed" {
            assert_eq!(output.names(), ["stale-session-read"], "{level}");
            output.says(&["so: process 0 ran this one before the next"]);
        } else {
            assert_eq!(output.json["verdict"], "valid", "{level}");
        }
        assert_eq!(
            output.json["strongest"],
            json!(["serializable", "strong-session-read-committed"])
        );
    }
}

/// PostgreSQL produces such fractured reads at read committed, although none of its clients misses
/// a write of its own.
#[test]
fn a_fractured_read_that_only_a_session_shows_is_no_stale_session_read() {
    let history = "0: [:w 1 1]; 0: [:w 1 2] [:w 2 2]; 1: [:r 1 1] [:r 2 2]";
    assert_eq!(at("read-atomic", history).json["verdict"], "valid");
    assert_eq!(at("causal", history).names(), ["fractured-read-process"]);
    // Client 0 writes 1 to key 1 and later reads 2 from it, which orders the two writes of the key.
    let history = "0: [:w 1 1] [:w 2 1]; 1: [:w 1 2] [:w 3 2]; 0: [:r 1 2]; 2: [:r 1 1] [:r 3 2]";
    assert_eq!(at("causal", history).names(), ["fractured-read-process"]);
}

#[test]
fn a_cycle_leaves_out_the_appends_in_between_and_names_the_read_that_orders_them() {
    // The read of key 3 shows that lists begin empty. Otherwise they might all begin as [1].
    let history = "0: [:append 1 1] [:r 2 [1]]; 1: [:append 1 2]; \
                   2: [:append 1 3] [:append 2 1]; 3: [:r 1 [1 2 3]] [:r 3 []]";
    let output = at("read-committed", history);
    assert_eq!(output.names(), ["G1c"]);
    output.says(&[
        "G1c: a circular flow of information",
        "ww: appended 1 to key 1, before the next appended 3, \
         as the read [1 2 3] shows (lines 7 and 8)",
        "wr: appended 1 to key 2, and the next read [1]",
    ]);
}

#[test]
fn a_value_that_was_written_twice_may_come_from_either_writer() {
    for (history, names) in [
        (
            "0: [:w 1 1]; 0: [:w 1 2]; 0: [:w 1 1]; 1: [:r 1 1]",
            &[][..],
        ),
        ("0: [:w 1 1]; 0: [:w 1 nil]; 1: [:r 1 nil]", &[]),
        ("0: [:append 1 1]; 1: [:append 1 1]; 2: [:r 1 [1 1]]", &[]),
        (
            "0: [:w 1 1]; 0: [:w 1 1]; 0: [:w 1 2]; 1: [:r 1 1]",
            &["no-possible-writer"],
        ),
        (
            "0: [:append 1 1]; 1: [:append 1 1]; 2: [:r 1 [1 1 1]]",
            &["duplicate-elements"],
        ),
    ] {
        assert_eq!(
            at("strict-serializable", history).names(),
            names,
            "{history}"
        );
    }
}

#[test]
fn keys_may_have_an_initial_value() {
    for (history, initial, names) in [
        ("0: [:r 1 0] [:w 1 1]; 1: [:r 1 1] [:r 2 0]", "0", &[][..]),
        (
            "0: [:r 1 0] [:w 1 1]; 1: [:r 1 0] [:w 1 2]",
            "0",
            &["lost-update"],
        ),
        ("0: [:w 1 1]; 0: [:w 1 0]; 1: [:r 1 0]", "0", &[]),
        ("0: [:w 1 1]; 1: [:r 2 nil]", "0", &["garbage-read"]),
        ("0: [:append 1 1]; 1: [:r 1 [7 1]]", "[7]", &[]),
        ("0: [:append 1 1]; 1: [:r 1 [1]]", "[7]", &["garbage-read"]),
    ] {
        let output = run(&serial(history), "strict-serializable", initial);
        assert_eq!(output.names(), names, "{history}");
    }
}

#[test]
fn a_dirty_read_names_the_lines_of_its_writer() {
    let history = "0: [:w 1 1] [:w 1 2]; 1: [:r 1 1]";
    at("read-committed", history)
        .says(&["a read saw 1, an intermediate write of a transaction (lines 1 and 2)"]);
    let history = log("0 txn [[:w 1 1]]>fail; 1 txn [[:r 1 1]]");
    run(&history, "read-committed", "nil")
        .says(&["returned 1, the write of a transaction that failed (lines 1 and 2)"]);
}

#[test]
fn only_a_call_may_have_a_read_without_a_value() {
    let text = log("0 txn [[:append 1 1]]; 1 txn [[:r 1]]>[[:r 1 [1]]]; 2 txn [[:r 1]]>info");
    assert_eq!(
        run(&text, "strict-serializable", "nil").json["verdict"],
        "valid"
    );
    let history = parse(log("0 txn [[:r 1]]").as_bytes()).unwrap();
    let error = check(&history, &Options::default())
        .unwrap_err()
        .to_string();
    assert!(error.contains("expected a read with its result"), "{error}");
}
