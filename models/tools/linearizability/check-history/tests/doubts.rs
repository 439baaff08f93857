//! The cases in which `check-history` answers "unknown" without reaching a limit: no reply could
//! have shown a violation, or a violation may be due to a wrong guess of the model or initial
//! value.

use quorate_check_history::MODELS;
use serde_json::{Value, json};

use crate::command::{expect, log, run};

#[test]
fn a_history_without_operations_is_unknown_in_every_model() {
    let nemesis = "{:process :nemesis :type :info :f :start}";
    let models = MODELS.iter().map(|(name, _)| format!("--model {name}"));
    for options in models.chain([String::new()]) {
        expect("", &options, 3, "the history has no operation");
        expect("[]", &options, 3, "the history has no operation");
        expect(nemesis, &options, 3, "only faults of the nemesis");
    }
}

#[test]
fn a_pass_needs_a_reply_that_constrains_in_every_model() {
    for (model, write, read, result) in [
        ("register", "write 1", "read nil", "1"),
        ("register", "write 1", "cas [1 2]", "[1 2]"),
        ("register", "write 1", "cas [2 3]", "false"),
        ("kv", "append 1", "get nil", "1"),
        ("kv", "add 1", "increment 1", "2"),
        ("kv", "delete nil", "get nil", "nil"),
        ("set", "add false", "read nil", "[false]"),
        ("set", "remove 1", "read nil", "[]"),
        ("counter", "add 1", "read nil", "1"),
        ("counter", "increment nil", "increment nil", "2"),
        ("queue", "enqueue 1", "dequeue nil", "1"),
        ("queue", "enqueue 1", "drain nil", "[1]"),
        ("log", "append :a", "read nil", "[:a]"),
    ] {
        let options = &format!("--model {model}");
        let dead = log(&format!("0 {write}>fail; 1 {read}>info"));
        expect(
            &dead,
            options,
            3,
            "every operation failed or has an unknown outcome",
        );
        let unread = log(&format!("0 {write}; 1 {read}>fail; 2 {read}>info"));
        expect(&unread, options, 3, "1 write completed, but no read did");
        expect(
            &log(&format!("0 {write}; 1 {read}>{result}")),
            options,
            0,
            "",
        );
    }
    for (history, options, status) in [
        ("0 acquire nil>fail; 1 acquire nil>info", "", 3),
        ("0 acquire nil>fail; 1 release nil>info", "--model mutex", 3),
        ("0 acquire nil; 0 release nil; 1 acquire nil", "", 0),
        ("0 append :a>0", "--model log", 0),
        ("0 read nil", "", 0),
    ] {
        expect(&log(history), options, status, "");
    }
}

#[test]
fn the_unchecked_parts_of_a_pass_are_noted() {
    let unread = "of the 2 keys, so nothing was checked there: key :y";
    let keys = "0 write [:x 1]; 0 write [:y 1]; 0 read [:x nil]>[:x 1]";
    expect(&log(keys), "", 0, unread);
    let read_only = "0 write 1>fail; 0 write 2>info; 1 read nil";
    expect(
        &log(read_only),
        "",
        0,
        "no write is known to have succeeded, in 2 calls",
    );
}

#[test]
fn a_doubtful_guess_is_a_question_whose_answers_are_true() {
    for (history, model, flags) in [
        (
            "0 read nil>0; 0 write 1; 0 read nil>1",
            "register",
            "--initial 0",
        ),
        ("0 cas [0 1]; 0 read nil>1", "register", "--initial 0"),
        (
            "0 read [:x nil]>[:x :a]; 0 write [:y 1]; 0 read [:z nil]>[:z :a]",
            "register",
            "--initial :a",
        ),
        ("0 get nil>0; 0 put 1", "kv", "--model register --initial 0"),
        (
            "0 read nil>10; 0 add 1; 0 read nil>11",
            "counter",
            "--initial 10",
        ),
        (
            "0 increment 1>11; 0 increment 1>12",
            "counter",
            "--initial 10",
        ),
        ("0 get nil>0; 0 add 1; 0 get nil>1", "kv", "--model counter"),
        ("0 read nil>\"\"; 0 write \"a\"", "register", "--model kv"),
        ("0 read nil>[]", "register", "--model set"),
        ("0 acquire nil; 1 release nil", "lock", "--model mutex"),
        (
            "0 write [:x 1]; 0 cas [:x [1 2]]",
            "register",
            "--independent",
        ),
    ] {
        let history = &log(history);
        expect(
            history,
            "",
            3,
            &format!("with {flags} the history is linearizable"),
        );
        expect(
            history,
            "",
            3,
            &format!("with --model {model} alone it is not"),
        );
        expect(history, flags, 0, "");
        expect(
            history,
            &format!("--model {model}"),
            1,
            &format!("model {model}\n"),
        );
    }
}

#[test]
fn a_violation_under_every_reading_is_no_question() {
    for (history, options, part) in [
        ("0 write 1; 0 read nil>0", "", "no operation wrote 0"),
        ("0 read nil; 0 read nil>0; 0 write 1", "", ""),
        ("0 read nil>0; 0 read nil>2; 0 write 1", "", ""),
        (
            "0 add 1; 0 add 1; 0 read nil>1",
            "",
            "model counter (guessed)",
        ),
        ("0 acquire nil; 1 acquire nil", "", ""),
        ("0 read nil>0; 0 write 1", "--initial nil", ""),
        (
            "0 read nil>0; 0 write 1",
            "--model register",
            "note: with --initial 0",
        ),
        (
            "0 write 1; 0 write 2>fail; 0 read nil>2",
            "",
            "the write of 2 failed",
        ),
        (
            "0 read nil>0; 0 write 1; 0 read nil>0",
            "",
            "--initial 0 explains lines 1 and 2",
        ),
    ] {
        expect(&log(history), options, 1, part);
    }
}

/// The read returns 1 before 1 is written. This is a violation unless 1 was the initial value.
#[test]
fn json_tells_a_question_from_a_refutation() {
    let history = log("0 read nil>1; 0 write 1");
    let report: Value = serde_json::from_str(&run(history, "--format json").output).unwrap();
    let finding = &report["findings"][0];
    assert_eq!(
        json!([report["verdict"], report["guessed"], finding["name"]]),
        json!(["unknown", true, "question"])
    );
    let remark = "the write of 1 was called only later (lines 3 and 4)";
    assert_eq!(finding["operations"][0]["remark"], remark);
}
