//! Steps that an implementation of Raft may get wrong, each with the nearest correct one.

use serde_json::{Value, json};

use crate::{INCONCLUSIVE, PASS, VIOLATION, conform};

/// A log in which `a` leads term 1. `a` and `b` have committed and applied the entries up to
/// `committed`, and both have two more. `c` has voted for `a`, and has no entries.
pub(crate) fn cluster(committed: u64) -> Vec<Value> {
    let (asks, vote) = (json!(["asks", "a", 1, 0, 0]), json!(["vote", "b", 1, "a"]));
    let mut log = vec![
        json!({"nodes": ["a", "b", "c"]}),
        json!({"node": "a", "state": {"term": 1, "voted": "a", "candidate": true}, "says": [asks]}),
        json!({"node": "b", "hears": [asks], "state": {"term": 1, "voted": "a"}, "says": [vote]}),
        json!({"node": "c", "hears": [asks], "state": {"term": 1, "voted": "a"}}),
        json!({"node": "a", "hears": [vote], "state": {"candidate": false, "leader": true}}),
    ];
    for index in 1..=committed + 2 {
        let append = append(index, index);
        let stored = json!([["stored", "b", 1, index]]);
        let mut state = json!({"log": {"add": [[index, 1]]}, "last": index, "last_term": 1});
        let follower = json!({"node": "b", "hears": append, "state": state, "says": stored});
        state["end"] = index.into();
        log.extend([
            json!({"node": "a", "state": state, "says": append}),
            follower,
        ]);
        if index <= committed {
            let state = json!({"commit": index, "done": index});
            let says = json!([["applied", index, command(index)], ["decided", 1, index]]);
            log.push(json!({"node": "a", "hears": stored, "state": state, "says": says}));
            log.push(json!({"node": "b", "hears": [says[1]], "state": state, "says": [says[0]]}));
        }
    }
    log
}

fn command(index: u64) -> String {
    format!("set x {index}")
}

/// The facts of a node that applies some entries.
pub(crate) fn applied(indices: impl IntoIterator<Item = u64>) -> Vec<Value> {
    indices
        .into_iter()
        .map(|index| json!(["applied", index, command(index)]))
        .collect()
}

/// The facts of a message with some entries of term 1.
pub(crate) fn append(first: u64, last: u64) -> Vec<Value> {
    let entries = (first..=last).flat_map(|index| {
        [
            json!(["entry", 1, index, 1]),
            json!(["holds", index, 1, command(index)]),
        ]
    });
    let previous = json!(["entry", 1, first - 1, u64::from(first > 1)]);
    [previous].into_iter().chain(entries).collect()
}

pub(crate) fn rows(first: u64, last: u64) -> Vec<Value> {
    (first..=last)
        .map(|index| json!([index, u64::from(index > 0)]))
        .collect()
}

pub(crate) fn text(lines: &[&[Value]]) -> String {
    lines
        .iter()
        .copied()
        .flatten()
        .map(|line| format!("{line}\n"))
        .collect()
}

struct Case {
    /// Correct steps that come first.
    before: Vec<Value>,
    wrong: Value,
    right: Value,
    /// A phrase of the refusal.
    phrase: &'static str,
}

/// `b` wins term 2 with the vote of `c`. Its log ends at `last`.
fn second_election(last: u64) -> Vec<Value> {
    let (asks, vote) = (
        json!(["asks", "b", 2, last, 1]),
        json!(["vote", "c", 2, "b"]),
    );
    let leader = json!({"candidate": false, "leader": true, "end": last});
    vec![
        json!({"node": "b", "state": {"term": 2, "voted": "b", "candidate": true}, "says": [asks]}),
        json!({"node": "c", "hears": [asks], "state": {"term": 2, "voted": "b"}, "says": [vote]}),
        json!({"node": "b", "hears": [vote], "state": leader}),
    ]
}

fn elections(committed: u64) -> Vec<Case> {
    let last = committed + 2;
    let asks = json!([["asks", "c", 2, 0, 0]]);
    let candidate = json!({"term": 2, "voted": "c", "candidate": true});
    let campaign = json!({"node": "c", "state": candidate, "says": asks});
    let restart = |term, voted| {
        let state = json!({"term": term, "voted": voted, "log": rows(0, last), "last": last,
                           "last_term": 1});
        json!({"node": "b", "restart": true, "state": state})
    };
    vec![
        Case {
            before: vec![campaign.clone()],
            wrong: json!({"node": "b", "hears": asks, "state": {"term": 2, "voted": "c"}}),
            right: json!({"node": "b", "hears": asks, "state": {"term": 2, "voted": null}}),
            phrase: "for a log as new as its own",
        },
        Case {
            before: vec![campaign.clone()],
            wrong: json!({"node": "c", "state": {"candidate": false, "leader": true}}),
            right: json!({"node": "c", "state": {"candidate": false}}),
            phrase: "the node knows that only of {c}",
        },
        Case {
            before: [vec![campaign], second_election(last)[..1].to_vec()].concat(),
            wrong: json!({"node": "c", "hears": [["asks", "b", 2, last, 1]],
                          "state": {"candidate": false, "voted": "b"}}),
            right: json!({"node": "c", "hears": [["asks", "b", 2, last, 1]]}),
            phrase: "is false for M = c",
        },
        Case {
            before: Vec::new(),
            wrong: restart(1, json!(null)),
            right: restart(1, json!("a")),
            phrase: "a vote is forgotten only for a higher term",
        },
        Case {
            before: Vec::new(),
            wrong: restart(0, json!("a")),
            right: restart(2, json!(null)),
            phrase: "term(b) = 1 → 0",
        },
    ]
}

fn replication(committed: u64) -> Vec<Case> {
    let last = committed + 2;
    let lost_tail = json!({"log": {"remove": [[last, 1]]}, "last": last - 1});
    let stored = json!([["stored", "c", 1, last]]);
    let decided = [append(1, 1), vec![json!(["decided", 1, committed])]].concat();
    let first_entry = |commit| {
        let state = json!({"log": rows(0, 1), "last": 1, "last_term": 1, "commit": commit});
        json!({"node": "c", "hears": decided, "state": state})
    };
    // `a` appends an entry that nobody else gets, and the next leader has another in its place.
    let own = json!({"log": {"add": [[last + 1, 1]]}, "last": last + 1, "end": last + 1});
    let other = json!([["entry", 2, last + 1, 2], ["holds", last + 1, 2, "other"]]);
    let mut conflict = vec![json!({"node": "a", "state": own, "says": append(last + 1, last + 1)})];
    conflict.extend(second_election(last));
    conflict.push(json!({"node": "b", "state": {"end": last + 1}, "says": other}));
    let truncate = |to: u64| {
        let state = json!({"term": 2, "voted": null, "leader": false, "end": 0, "last": to,
                           "log": {"remove": rows(to + 1, last + 1)}});
        json!({"node": "a", "hears": other, "state": state})
    };
    vec![
        Case {
            before: Vec::new(),
            wrong: json!({"node": "b", "hears": append(last - 1, last - 1), "state": lost_tail}),
            right: json!({"node": "b", "hears": append(last - 1, last - 1)}),
            phrase: "a conflicting entry and all after it",
        },
        Case {
            before: Vec::new(),
            wrong: json!({"node": "c", "hears": append(1, last), "says": stored}),
            right: json!({"node": "c", "hears": append(1, last), "says": stored,
                          "state": {"log": rows(0, last), "last": last, "last_term": 1}}),
            phrase: "claim stored(c, 1,",
        },
        Case {
            before: Vec::new(),
            wrong: first_entry(committed),
            right: first_entry(1),
            phrase: "only as far as its log matches",
        },
        Case {
            before: conflict,
            wrong: truncate(last - 1),
            right: truncate(last),
            phrase: "drop log(a,",
        },
    ]
}

fn commitment(committed: u64) -> Vec<Case> {
    let (next, last) = (committed + 1, committed + 2);
    let stored = |node, term, index| json!([["stored", node, term, index]]);
    // The new leader appends an entry of its own, and sends `c` all the old ones before it.
    let old: Vec<Value> = rows(0, last)
        .into_iter()
        .map(|row| json!(["entry", 2, row[0], row[1]]))
        .collect();
    let mut figure_8 = second_election(last);
    figure_8.push(json!({"node": "b", "says": old}));
    figure_8.push(
        json!({"node": "c", "hears": old, "says": stored("c", 2, last),
                         "state": {"log": rows(0, last), "last": last, "last_term": 1}}),
    );
    let apply = |command: String| {
        json!({"node": "a", "hears": stored("b", 1, next), "state": {"commit": next, "done": next},
               "says": [["applied", next, command]]})
    };
    let restart = |commit| {
        let state = json!({"term": 2, "log": rows(0, last), "last": last, "last_term": 1,
                           "commit": commit});
        json!({"node": "b", "restart": true, "state": state})
    };
    vec![
        Case {
            before: figure_8,
            wrong: json!({"node": "b", "hears": stored("c", 2, last), "state": {"commit": last}}),
            right: json!({"node": "b", "hears": stored("c", 2, last)}),
            phrase: "see Figure 8",
        },
        Case {
            before: Vec::new(),
            wrong: json!({"node": "a", "state": {"commit": next}}),
            right: json!({"node": "a", "hears": stored("b", 1, next), "state": {"commit": next}}),
            phrase: "if the node had heard all that the others have said",
        },
        Case {
            before: Vec::new(),
            wrong: apply(command(last)),
            right: apply(command(next)),
            phrase: "claim applied(",
        },
        Case {
            before: Vec::new(),
            wrong: restart(next),
            right: restart(committed),
            phrase: "set commit(b)",
        },
    ]
}

/// As in raft-rs, a request for votes names the candidate's last committed entry.
fn commitment_by_votes(committed: u64) -> Vec<Case> {
    let (next, last) = (committed + 1, committed + 2);
    let commit =
        json!({"node": "a", "hears": [["stored", "b", 1, next]], "state": {"commit": next}});
    let names = |index| json!([["committed", 2, index, 1]]);
    let announce = |index| json!({"node": "a", "says": names(index)});
    let overhear =
        |node, index| json!({"node": node, "hears": names(next), "state": {"commit": index}});
    let mut catch_up = overhear("c", next);
    catch_up["hears"] = [append(1, next), vec![names(next)[0].clone()]]
        .concat()
        .into();
    catch_up["state"] = json!({"log": rows(0, next), "last": next, "last_term": 1, "commit": next});
    vec![
        Case {
            before: vec![commit.clone()],
            wrong: announce(last),
            right: announce(next),
            phrase: "any node may tell what it has committed",
        },
        Case {
            before: vec![commit.clone(), announce(next)],
            wrong: overhear("b", last),
            right: overhear("b", next),
            phrase: "set commit(b)",
        },
        Case {
            before: vec![commit, announce(next)],
            wrong: overhear("c", next),
            right: catch_up,
            phrase: "commit(N) <= last(N)",
        },
    ]
}

fn judge(cases: fn(u64) -> Vec<Case>) {
    for committed in [3, 300] {
        let start = cluster(committed);
        for case in cases(committed) {
            let line = format!("VIOLATION: line {},", start.len() + case.before.len() + 1);
            let log = |step: Value| text(&[&start, &case.before, &[step]]);
            conform(&["raft", "-"], log(case.wrong)).is(VIOLATION, &[&line, case.phrase]);
            conform(&["raft", "-"], log(case.right)).is(PASS, &[]);
        }
    }
}

#[test]
fn wrong_elections_are_refused_and_their_twins_pass() {
    judge(elections);
}

#[test]
fn wrong_replication_is_refused_and_its_twins_pass() {
    judge(replication);
}

#[test]
fn wrong_commitment_is_refused_and_its_twins_pass() {
    judge(commitment);
}

#[test]
fn wrong_commitment_by_votes_is_refused_and_its_twins_pass() {
    judge(commitment_by_votes);
}

#[test]
fn a_state_of_an_impossible_shape_is_refused_by_an_invariant() {
    let start = cluster(100);
    let judge = |state| {
        conform(
            &["raft", "-"],
            text(&[&start, &[json!({"node": "b", "state": state})]]),
        )
    };
    let cases = [
        (json!({"log": {"remove": rows(0, 100)}}), "`commit_is_kept`"),
        (json!({"log": {"remove": rows(50, 50)}}), "`contiguous`"),
        (json!({"last": 101}), "`log`"),
        (json!({"commit": 99}), "done(N) <= commit(N)"),
    ];
    for (state, phrase) in cases {
        judge(state).is(VIOLATION, &["No node can have this state", phrase]);
    }
    judge(json!({"log": {"remove": rows(0, 99)}})).is(PASS, &[]);
}

/// A node that has dropped an entry which its state machine lacks can never apply another.
#[test]
fn a_node_keeps_each_entry_that_it_has_yet_to_apply() {
    let start = cluster(3);
    let judge = |steps: &[Value]| conform(&["raft", "-"], text(&[&start, steps]));
    let compact = |first| json!({"node": "b", "state": {"log": rows(first, 5)}});
    let restart = |first, commit, done| {
        let state = json!({"term": 1, "voted": "a", "log": rows(first, 5), "last": 5,
                           "last_term": 1, "commit": commit, "done": done});
        json!({"node": "b", "restart": true, "state": state})
    };
    let line = format!("VIOLATION: line {},", start.len() + 2);
    for wrong in [
        [compact(1), restart(1, 1, 0)],
        [compact(3), restart(3, 3, 2)],
        [restart(0, 3, 0), compact(1)],
    ] {
        judge(&wrong).is(VIOLATION, &[&line, "`done_is_kept`"]);
    }
    for right in [
        [compact(1), restart(1, 1, 1)],
        [compact(2), restart(2, 3, 2)],
        [restart(0, 3, 1), compact(1)],
    ] {
        judge(&right).is(PASS, &[]);
    }
}

#[test]
fn the_runs_are_counted_by_their_causes() {
    let start = cluster(3);
    let [vote, lead] = [3, 1].map(|case| elections(3).swap_remove(case));
    let [vote, lead] = [vote, lead].map(|case| text(&[&start, &case.before, &[case.wrong]]));
    let phrases = [
        "VIOLATION: 3 of 4 runs",
        "2 runs, first in line 22: `advance` requires `term(n) < t`",
        "1 run, first in line 45: `win` requires",
    ];
    conform(
        &["raft", "-"],
        [vote.clone(), lead, text(&[&start]), vote].concat(),
    )
    .is(VIOLATION, &phrases);
}

/// `cargo test` excuses our own Rafts from `truncate`, `rewind`, `announce` and `overhear`.
#[test]
fn some_log_takes_the_actions_of_other_implementations() {
    let by_vote = commitment_by_votes(3).swap_remove(1);
    let [truncation, restart] = [replication(3).pop(), commitment(3).pop()].map(Option::unwrap);
    let start = cluster(3);
    let log = text(&[
        &start,
        &truncation.before,
        &[truncation.right],
        &start,
        &[restart.right],
        &start,
        &by_vote.before,
        &[by_vote.right],
    ]);
    let outcome = conform(&["raft", "-"], log);
    outcome.is(PASS, &["no step has taken: compact, install and forget."]);
}

#[test]
fn a_log_of_5000_entries_is_judged() {
    let start = cluster(5000);
    let restart = json!({"node": "b", "restart": true, "state": {
        "term": 1, "voted": "a", "log": rows(0, 5002), "last": 5002, "last_term": 1}});
    let replay = json!({"node": "b", "state": {"commit": 5000, "done": 5000},
                        "says": applied(1..=5000)});
    let outcome = conform(&["raft", "-"], text(&[&start, &[restart, replay]]));
    outcome.is(PASS, &["20010 steps of 1 run"]);
}

#[test]
fn a_first_state_is_not_trusted() {
    let first = json!({"node": "c", "state": {"term": 1, "voted": "c", "leader": true}});
    let log = text(&[&cluster(1)[..1], &[first]]);
    conform(&["raft", "-"], log).is(VIOLATION, &["line 2, node c"]);
}

#[test]
fn a_log_in_which_nothing_is_applied_is_inconclusive() {
    let outcome = conform(&["raft", "-"], text(&[&cluster(0)]));
    outcome.is(INCONCLUSIVE, &["no run tests a property", "applied"]);
}

#[test]
fn a_log_without_hears_is_judged_on_request() {
    let mut log = cluster(3);
    for line in &mut log {
        line.as_object_mut().unwrap().remove("hears");
    }
    conform(&["raft", "-"], text(&[&log])).is(VIOLATION, &["`hears` leaves out a message"]);
    conform(&["raft", "-", "--hear-everything"], text(&[&log])).is(PASS, &[]);
}
