//! Logs that leave out what a property speaks of, each with its complete twin.

use serde_json::{Value, json};

use crate::input::own;
use crate::raft::{append, applied, cluster, rows, text};
use crate::{INCONCLUSIVE, Outcome, PASS, VIOLATION, conform};

fn raft(lines: &[&[Value]]) -> Outcome {
    conform(&["raft", "-"], text(lines))
}

#[test]
fn a_log_that_never_says_applied_is_refused() {
    let mut log = cluster(3);
    for says in log
        .iter_mut()
        .filter_map(|line| line.get_mut("says")?.as_array_mut())
    {
        says.retain(|fact| fact[0] != "applied");
    }
    let phrases = [
        r#"without saying applied(1, "set x 1")"#,
        "put each such fact into `says`",
        "a step that takes `apply` must say `applied`",
    ];
    raft(&[&log]).is(VIOLATION, &phrases);
}

#[test]
fn a_follower_that_skips_a_command_is_refused_even_if_it_has_heard_of_it() {
    let hears = [append(1, 3), applied(1..=3), vec![json!(["decided", 1, 3])]].concat();
    let state = json!({"log": rows(0, 3), "last": 3, "last_term": 1, "commit": 3, "done": 3});
    let judge = |says: Vec<Value>| {
        let step = json!({"node": "c", "hears": hears, "state": state, "says": says});
        raft(&[&cluster(3), &[step]])
    };
    judge(applied([1, 3])).is(VIOLATION, &["without saying applied(2,"]);
    judge(applied([1, 2])).is(VIOLATION, &["without saying applied(3,"]);
    judge(applied(1..=3)).is(PASS, &[]);
}

#[test]
fn a_node_that_applies_its_log_again_says_so_again() {
    let state = json!({"term": 1, "voted": "a", "log": rows(0, 5), "last": 5, "last_term": 1,
                       "commit": 3});
    let restart = json!({"node": "b", "restart": true, "state": state});
    let judge = |says: Vec<Value>| {
        let replay = json!({"node": "b", "state": {"done": 3}, "says": says});
        raft(&[&cluster(3), &[restart.clone(), replay]])
    };
    judge(applied(2..=3)).is(VIOLATION, &["without saying applied(1,"]);
    judge(applied(1..=3)).is(PASS, &[]);
}

/// The node knows the entries, so it could also have stored, applied and compacted them.
#[test]
fn a_snapshot_needs_no_applied() {
    let snapshot = vec![json!(["decided", 1, 3]), json!(["reached", 3])];
    let send = json!({"node": "a", "says": snapshot});
    let state = json!({"log": rows(3, 3), "last": 3, "last_term": 1, "commit": 3, "done": 3});
    let hears = [append(1, 3), snapshot].concat();
    let install = json!({"node": "c", "hears": hears, "state": state});
    raft(&[&cluster(3), &[send, install]]).is(PASS, &[]);
}

/// Both outcomes leave the participant `finished`. The coordinator's state shows its decision.
#[test]
fn a_participant_says_whether_it_has_committed() {
    let judge = |says: Value| {
        let log = [
            json!({"nodes": ["tm", "x"], "given": [["coordinator", "tm"]]}),
            json!({"node": "tm", "state": {"begun": true, "counting": true, "asked": "x"},
                   "says": [["participant", "x"]]}),
            json!({"node": "x", "hears": [["participant", "x"]], "state": {"in_doubt": true},
                   "says": [["voted_yes", "x"]]}),
            json!({"node": "tm", "hears": [["voted_yes", "x"]],
                   "state": {"counting": false, "has_record": true}}),
            json!({"node": "tm", "says": [["outcome_commit"]]}),
            json!({"node": "x", "hears": [["outcome_commit"]],
                   "state": {"in_doubt": false, "finished": true}, "says": says}),
        ];
        conform(&["two-phase-commit", "-"], text(&[&log]))
    };
    judge(json!([])).is(VIOLATION, &["line 6", "without saying committed(x)"]);
    judge(json!([["committed", "x"]])).is(PASS, &[]);
}

#[test]
fn a_specification_of_the_user_has_outputs_too() {
    let specification = "
        sort node
        sort value
        local relation has_answered(node)
        fact offered(value)
        fact answer(value)
        safety [valid] answer(V) -> offered(V)
        action offer(n: node, v: value) { emit offered(v) }
        action reply(n: node, v: value) {
            require offered(v) & !has_answered(n)
            has_answered(n) := true;  emit answer(v)
        }";
    let judge = |says: Value| {
        let log = [
            json!({"nodes": ["a"]}),
            json!({"node": "a", "says": [["offered", "tea"], ["offered", "milk"]]}),
            json!({"node": "a", "state": {"has_answered": true}, "says": says}),
        ];
        own(specification, &text(&[&log]))
    };
    judge(json!([])).is(VIOLATION, &["`reply` must say `answer`"]);
    judge(json!([["answer", "tea"]])).is(PASS, &[]);
    judge(json!([["answer", "milk"]])).is(PASS, &[]);
}

#[test]
fn a_pass_counts_only_the_runs_that_test_a_property() {
    let (decides, elects, empty) = (cluster(3), cluster(0), [json!({"nodes": ["a"]})]);
    let phrases = [
        "PASS: raft.spec allows the 20 steps of 1 run.",
        "Runs that test a property: 1 of 4. Not counted, although no step is wrong: 3 runs.",
    ];
    raft(&[&elects, &decides, &empty, &elects]).is(PASS, &phrases);
    raft(&[&empty, &elects, &elects, &decides]).is(PASS, &phrases);
    raft(&[&elects, &empty]).is(INCONCLUSIVE, &["no run tests a property"]);
    let outcome = raft(&[&decides, &decides]);
    outcome.is(PASS, &["40 steps of 2 runs"]);
    assert!(!outcome.text.contains("Not counted"), "{}", outcome.text);
}

/// `learn` changes no state, so a node need not say `chosen`. But the run then tests nothing.
#[test]
fn paxos_is_tested_only_if_a_node_says_chosen() {
    let judge = |says: Value| {
        let log = [
            json!({"nodes": ["a"], "given": [["proposer", 1, "a"]]}),
            json!({"node": "a", "state": {"promised": 1, "preparing": [1]},
                   "says": [["wanted", 7]]}),
            json!({"node": "a", "state": {"preparing": []}, "says": [["proposal", 1, 7]]}),
            json!({"node": "a", "state": {"accepted": 1}, "says": says}),
        ];
        conform(&["paxos", "-"], text(&[&log]))
    };
    judge(json!([])).is(INCONCLUSIVE, &["no run tests a property"]);
    judge(json!([["chosen", 7]])).is(PASS, &[]);
}

#[test]
fn a_property_of_the_state_is_tested_only_if_that_state_changes() {
    let specification = "
        sort node
        ordered sort time
        local function sent(node): time
        local function clock(node): time
        local relation awake(node)
        safety [not_early] sent(N) <= clock(N)
        action wake(n: node) { awake(n) := true }
        action tick(n: node, t: time) { require clock(n) < t;  clock(n) := t;  sent(n) := t }";
    let judge = |state: Value| {
        let log = [
            json!({"nodes": ["a"]}),
            json!({"node": "a", "state": state}),
        ];
        own(specification, &text(&[&log]))
    };
    judge(json!({"awake": true})).is(INCONCLUSIVE, &["does not test: not_early"]);
    judge(json!({"clock": 1, "sent": 1})).is(PASS, &[]);
}
