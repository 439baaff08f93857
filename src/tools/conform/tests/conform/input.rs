//! The format of a log, the mistakes in it, and specifications of a user's own.

use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::{ERROR, INCONCLUSIVE, Outcome, PASS, VIOLATION, conform};

const RUN: &str = r#"{"nodes": ["a", "b", 7]}"#;

/// Judges a log by a specification that is given as a file.
pub(crate) fn own(specification: &str, log: &str) -> Outcome {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("own.spec");
    std::fs::write(&path, specification).unwrap();
    conform(&[path.to_str().unwrap(), "-"], log)
}

#[test]
fn each_mistake_names_its_line() {
    let cases = [
        ("starting up", "must be a JSON object"),
        ("{\"node\": \"a\", \"state\": {\n", "on one line"),
        ("{}", "either `nodes`"),
        (r#"{"node": "a", "sayz": []}"#, "unknown field `sayz`"),
        (r#"{"node": "7"}"#, r#"which are "a", "b" and 7"#),
        (r#"{"nodes": []}"#, "from 1 to 64"),
        (r#"{"nodes": ["a", "a"]}"#, "twice"),
        (r#"{"nodes": ["a"], "state": {}}"#, "has only `nodes`"),
        (
            r#"{"node": "a", "state": {"trem": 1}}"#,
            "cannot have `trem`, but only term, voted",
        ),
        (r#"{"node": "a", "state": {"top": 1}}"#, "cannot have `top`"),
        (
            r#"{"node": "a", "state": {"term": -1}}"#,
            "whole number from 0 on",
        ),
        (r#"{"node": "a", "state": {"leader": 1}}"#, "true or false"),
        (
            r#"{"node": "a", "state": {"log": [0, 0]}}"#,
            "each of which is a list",
        ),
        (
            r#"{"node": "a", "state": {"log": {"del": []}}}"#,
            "only `add` and `remove`",
        ),
        (
            r#"{"node": "a", "state": {"log": {"remove": [[1, 1]]}}}"#,
            "removes log(a, 1, 1)",
        ),
        (
            r#"{"node": "a", "says": ["vote", "a", 1, "a"]}"#,
            "a list of rows",
        ),
        (
            r#"{"node": "a", "says": [["term", 1]]}"#,
            "`says` cannot have `term`",
        ),
        (
            r#"{"node": "a", "says": [["vote", "a", 1]]}"#,
            "needs the values (node, term, node)",
        ),
        (
            r#"{"node": "a", "says": [["applied", 1, 1e30]]}"#,
            "write it as a string",
        ),
        (
            r#"{"node": "a", "hears": [["vote", 7, 1, "a"]]}"#,
            "vote(n7, 1, a), which no earlier",
        ),
        (
            r#"{"node": "a", "given": [["majority", 1]]}"#,
            "the axiom `majorities_meet`",
        ),
        (
            r#"{"node": "a", "given": [["majority"]]}"#,
            "must end with the number",
        ),
    ];
    for (line, phrase) in cases {
        let outcome = conform(&["raft", "-"], format!("{RUN}\n\n{line}\n"));
        outcome.is(ERROR, &["error: line 3: ", phrase]);
    }
    conform(&["raft", "-"], r#"{"node": "a", "state": {}}"#).is(ERROR, &["line 1: begin each run"]);
    conform(&["paxos", "-"], b"{\"note\": \"\xff\"}").is(ERROR, &["line 1: "]);
    conform(&["paxos", "-"], "").is(INCONCLUSIVE, &["no steps"]);
    conform(&["raft", "absent.jsonl"], "").is(ERROR, &["cannot read absent.jsonl"]);
}

#[test]
fn a_value_that_the_log_leaves_out_is_asked_for() {
    let leader = r#"{"nodes": ["a"]}
        {"node": "a", "state": {"term": 1, "voted": "a", "leader": true}}
        {"node": "a", "state": {"end": 1}}"#;
    conform(&["raft", "-"], leader).is(ERROR, &["line 3", "does not tell its `x`", "say `holds`"]);
    let prepare = r#"{"node": "a", "state": {"promised": [1, "a"], "preparing": [[1, "a"]]}}"#;
    let outcome = conform(&["paxos", "-"], format!("{RUN}\n{prepare}"));
    outcome.is(
        ERROR,
        &["line 2", "`proposer((1, a))`, which the log has not given"],
    );
    let shared = r#"{"node": "b", "given": [["proposer", 1, "a"], ["proposer", 1, "b"]]}"#;
    conform(&["paxos", "-"], format!("{RUN}\n{shared}")).is(ERROR, &["another result"]);
}

#[test]
fn a_specification_that_cannot_judge_says_so() {
    conform(&["raft-members", "-"], RUN).is(ERROR, &["`raft-members` cannot judge a log"]);
    own("sort node\nfact", RUN).is(ERROR, &["own.spec:2"]);
    let endless = "
        sort node
        ordered sort time
        axiom [later] exists U: time. T < U
        fact rung
        safety [silent] !rung
        action ring(n: node) { emit rung }";
    own(endless, RUN).is(ERROR, &["cannot judge a log: its axiom `later`"]);
}

#[test]
fn the_command_lists_what_it_expects() {
    let phrases = [
        r#""log": [[INDEX, TERM], ...] the entries on disk"#,
        r#"["vote", NODE, TERM, NODE] a voter, a term"#,
        "log(N, 0, 0) := true",
    ];
    conform(&["raft"], "").is(PASS, &phrases);
    conform(&["two-phase-commit"], "").is(PASS, &[r#"["coordinator", NODE]"#]);
    let schema: Value = serde_json::from_str(&conform(&["--schema"], "").text).unwrap();
    assert_eq!(schema["additionalProperties"], false);
    assert!(schema["properties"]["hears"]["description"].is_string());
}

const STOCK: &str = "
    sort node
    sort item
    sort mode = { closed, open }
    ordered sort count
    quorum watchers(item)
    immutable relation banned(item)
    local function mode(node): mode
    local function sold(node, item): count
    local relation stock(node, item)
    fact seen(node, item)
    fact sale(item)
    safety [legal] sale(X) -> !banned(X)
    action unlock(n: node) { mode(n) := open }
    action add(n: node, x: item) { require !banned(x);  stock(n, x) := true;  emit seen(n, x) }
    action sell(n: node, x: item, c: count) {
        require mode(n) = open & stock(n, x) & next(sold(n, x), c)
        require watchers(x) M. seen(M, x)
        stock(n, x) := false;  sold(n, x) := c;  emit sale(x)
    }";

/// The items come and go out of order, and are many, so the tables split and join their pages.
#[test]
fn a_specification_of_the_user_judges_named_values() {
    let mut log = format!("{RUN}\n{}\n", json!({"node": 7, "state": {"mode": "open"}}));
    let item = |number: u64| json!({"sku": number});
    for number in 0..500 {
        let given = json!([["watchers", item(number), {"count": 1, "of": [7]}]]);
        let state = json!({"stock": {"add": [item(number)]}});
        writeln!(
            log,
            "{}",
            json!({"node": 7, "given": given, "state": state})
        )
        .unwrap();
    }
    let sale = |number, count| {
        let state =
            json!({"stock": {"remove": [item(number)]}, "sold": {"add": [[item(number), count]]}});
        format!(
            "{}\n",
            json!({"node": 7, "state": state, "says": [["sale", item(number)]]})
        )
    };
    log.extend((1..500).map(|turn| sale(turn * 211 % 500, 1)));
    own(STOCK, &(log.clone() + &sale(0, 1))).is(PASS, &["1001 steps"]);
    let twice = json!({"node": 7, "state": {"stock": [], "sold": {"add": [[item(5), 0]]}}});
    own(STOCK, &format!("{log}{twice}")).is(VIOLATION, &[r#"sold(n7, {"sku":5}) = 1 → 0"#]);
    let late = json!({"node": 7, "given": [["banned", item(3)]]});
    own(STOCK, &format!("{log}{late}")).is(ERROR, &["give it sooner"]);
    let mode = format!("{RUN}\n{}", json!({"node": 7, "state": {"mode": "ajar"}}));
    own(STOCK, &mode).is(ERROR, &["which has closed and open"]);
}

/// The step is right, but it takes countless calls that lead away from its goal.
#[test]
fn a_search_that_gives_up_is_no_refusal() {
    let specification = "
        sort node
        ordered sort count
        immutable constant limit: count
        local function counter(node): count
        fact rung
        safety [early] rung -> 0 <= limit
        action count(n: node, c: count) { require next(counter(n), c);  counter(n) := c }
        action reset(n: node) { require counter(n) = limit;  counter(n) := 0;  emit rung }";
    let log = |limit: u64| {
        let run = json!({"nodes": ["a"], "given": [["limit", limit]]});
        format!("{run}\n{}", json!({"node": "a", "says": [["rung"]]}))
    };
    own(specification, &log(3)).is(PASS, &[]);
    own(specification, &log(1 << 40)).is(INCONCLUSIVE, &["INCONCLUSIVE: line 2", "may be right"]);
}

/// The estimates know only that these values lie somewhere between 0 and 10.
#[test]
fn a_step_that_needs_unmentioned_values_is_not_refused() {
    let guards = [
        "exists A, B: time. 0 < A & A < B & B < limit(n)",
        "exists A: time. free(A) & 0 < A & A < limit(n)",
    ];
    for guard in guards {
        let specification = format!(
            "sort node
            ordered sort time
            local function limit(node): time
            fact free(time)
            fact rung
            init {{ emit free(T) where true }}
            safety [silent] !rung
            action raise(n: node, t: time) {{ require limit(n) < t;  limit(n) := t }}
            action ring(n: node) {{ require {guard};  emit rung }}"
        );
        let steps = [
            json!({"node": 7, "state": {"limit": 10}}),
            json!({"node": 7, "says": [["rung"]]}),
        ];
        let outcome = own(
            &specification,
            &format!("{RUN}\n{}\n{}", steps[0], steps[1]),
        );
        assert!(
            [Some(PASS), Some(INCONCLUSIVE)].contains(&outcome.status),
            "{}",
            outcome.text
        );
    }
}

/// The first ballot of node 0 is not "none", and its proposer may crash instead of proposing.
#[test]
fn a_proposer_with_a_quorum_may_give_up() {
    let state = json!({"preparing": [[0, 0]], "promised": [0, 0]});
    let prepare = json!({"node": 0, "given": [["proposer", [0, 0], 0]], "state": state});
    let restart = json!({"node": 0, "restart": true, "state": {"promised": [0, 0]}});
    let outcome = conform(
        &["paxos", "-"],
        format!("{{\"nodes\": [0]}}\n{prepare}\n{restart}"),
    );
    outcome.is(INCONCLUSIVE, &["allows the 2 steps"]);
}
