//! Jepsen's workloads that are not about linearizability get no verdict, but an error that says
//! what checks them.

use quorate_check_history::MODELS;

use crate::command::{expect, log};

#[test]
fn a_transaction_is_refused_in_every_model() {
    // The example in Elle's README has no functions.
    let elle = "[{:process 0, :type :ok, :value [[:append :x 1] [:r :y [1]]]}]";
    let json = r#"{"process": 0, "f": "txn", "value": [["r", 1, null]], "start": 1, "end": 2}"#;
    let list_append = log("0 txn [[:append 1 1]]; 1 txn [[:r 1 nil]]>[[:r 1 [1]]]");
    let bank = log("0 read nil>{0 5, 1 5}; 0 transfer {:from 0, :to 1, :amount 2}");
    let long_fork_write = log("0 write [[:w 0 1]]");
    let long_fork_read = log("0 read [[:r 0 nil] [:r 1 nil]]");
    let models = MODELS.iter().map(|(name, _)| format!("--model {name}"));
    for options in models.chain([String::new()]) {
        for history in [
            elle,
            json,
            &list_append,
            &bank,
            &long_fork_write,
            &long_fork_read,
        ] {
            expect(
                history,
                &options,
                2,
                "Transactions are not checked: use Elle",
            );
        }
    }
}

#[test]
fn a_log_may_hold_entries_that_look_like_steps() {
    let history = log("0 append [:w 1 1]; 0 read nil>[[:w 1 1]]");
    expect(&history, "", 0, "model log");
}

#[test]
fn a_broadcast_is_refused() {
    let history = log("0 read nil>[]; 0 broadcast 1; 1 read nil>[1]");
    expect(&history, "", 2, "Broadcasts are not checked");
}

#[test]
fn the_options_of_other_workloads_are_refused() {
    for options in [
        "--isolation serializable",
        "--isolation=serializable",
        "--negative-balances",
        "--linearizable",
        "--model list-append",
        "--model rw-register",
        "--model bank",
        "--model long-fork",
        "--model set-full",
    ] {
        let history = log("0 add 1; 0 read nil>[1]");
        expect(&history, options, 2, "only linearizability is checked");
    }
}
