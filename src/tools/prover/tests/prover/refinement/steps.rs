//! Verdicts on single steps, and the messages about mistakes in an abstraction.

use super::literal_machine::{Literal, Row};
use super::{assert_says, leaked};

const TEXT: &str = "\
sort node
sort coin
ordered sort term
local function now(node): term
local relation holds(node, coin)
fact reached(node, ..term)
fact paid(node)
safety [nothing] true
action tick(n: node, t: term) { require next(now(n), t)  now(n) := t }
action tell(n: node) { emit reached(n, now(n)) }
action earn(n: node, c: coin) { require reached(M, now(n))  holds(n, c) := true }
action pay(n: node, c: coin) { require holds(n, c)  holds(n, c) := false  emit paid(n) }
";

/// Reads rows such as `now 1, fact reached 0 1`.
fn rows(text: &str) -> Vec<Row> {
    let rows = text.split_terminator(',').map(|row| {
        let mut words = row.split_whitespace().peekable();
        Row {
            is_fact: words.next_if_eq(&"fact").is_some(),
            name: words.next().unwrap().into(),
            arguments: words.map(|word| word.parse().unwrap()).collect(),
        }
    });
    rows.collect()
}

fn check_against(text: &str, [before, after]: [&str; 2], suggested: &str) -> Result<(), String> {
    let literal = Literal {
        suggested: rows(suggested),
        ..Literal::default()
    };
    literal.check(leaked(text), [&rows(before), &rows(after)], &[])
}

fn check(before: &str, after: &str) -> Result<(), String> {
    check_against(TEXT, [before, after], "")
}

#[track_caller]
fn assert_fails(verdict: Result<(), String>, expected: &str) {
    assert_says(&verdict.expect_err("the step is wrong"), expected);
}

#[test]
fn a_step_may_be_any_number_of_actions() {
    assert_eq!(check("now 3", "now 3"), Ok(()));
    assert_eq!(check("now 3", "now 9, fact reached 0 9"), Ok(()));
    // `pay` also emits a fact, which the node need not tell anyone.
    assert_eq!(check("now 3, holds 7", "now 4"), Ok(()));
}

#[test]
fn a_fact_may_be_forgotten_or_weakened_but_not_invented() {
    assert_eq!(check("fact reached 1 5", ""), Ok(()));
    assert_eq!(check("fact reached 1 5", "fact reached 1 4"), Ok(()));
    let text = TEXT.replace("require next(now(n), t)", "require false");
    let verdict = check_against(&text, ["fact reached 1 5", "fact reached 1 6"], "");
    assert_fails(verdict, "no actions of small.spec claim reached(n1, 6).");
}

#[test]
fn an_action_that_counts_upward_does_not_make_the_search_endless() {
    assert_fails(
        check("now 3", "now 2"),
        "no actions of small.spec set now(n0) = 2.",
    );
    let verdict = check("now 3, fact reached 1 1000000", "now 2");
    assert_fails(
        verdict,
        "cut short. If the step is right, `suggest` its actions",
    );
}

/// The coin is earned and paid in one step, so neither state mentions it.
#[test]
fn a_suggestion_explains_a_step_but_cannot_hide_a_bug() {
    let text = TEXT.replace("require next(now(n), t)", "require false");
    let right = ["fact reached 1 0", "fact paid 0"];
    assert_fails(check_against(&text, right, ""), "claim paid(n0)");
    assert_eq!(check_against(&text, right, "earn 7, pay 7"), Ok(()));
    assert_fails(check_against(&text, right, "pay 7"), "claim paid(n0)");
    // Without the fact about n1, the guard of `earn` is false.
    let wrong = ["", "fact paid 0"];
    assert_fails(
        check_against(&text, wrong, "earn 7, pay 7"),
        "claim paid(n0)",
    );
}

#[test]
fn a_suggestion_that_leads_astray_is_dropped() {
    let step = ["holds 7", "holds 7, now 1"];
    assert_eq!(check_against(TEXT, step, "pay 7, tick 5"), Ok(()));
}

const SETS: &str = "\
sort node
sort coin
ordered sort count
local relation holds(node, coin)
local function seen(node, node): count
local function saved(node, node): count
local function price(node, coin): count
fact offers(coin)
fact has_seen(node, ..count)
fact costs(coin, count)
safety [nothing] true
action offer(n: node) { emit offers(C) where holds(n, C) }
action tell(n: node) { emit has_seen(Q, seen(n, Q));  emit costs(C, price(n, C)) }
action save(n: node) { saved(n, Q) := seen(n, Q) }
";

#[test]
fn one_action_sends_a_set_or_a_vector_but_no_further_row() {
    let state = "holds 7, holds 8, seen 0 2, seen 1 5, price 7 3";
    let check = |added: &str| check_against(SETS, [state, &format!("{state}, {added}")], "");
    assert_eq!(check("fact offers 7, fact offers 8"), Ok(()));
    assert_fails(check("fact offers 7, fact offers 9"), "claim offers(");
    assert_eq!(check("fact has_seen 0 2, fact has_seen 1 4"), Ok(()));
    assert_fails(check("fact has_seen 0 5"), "claim has_seen(n0, 5)");
    // There are infinitely many coins, and all but one cost nothing.
    assert_eq!(check("fact costs 7 3, fact costs 99 0"), Ok(()));
    assert_fails(check("fact costs 99 3"), "claim costs(");
    assert_eq!(check("saved 0 2, saved 1 5"), Ok(()));
    assert_fails(check("saved 0 2"), "saved(n0, ");
}

#[test]
fn a_wrong_name_or_number_of_arguments_is_explained() {
    for (after, expected) in [
        (
            "nwo 1",
            "adds `nwo`, which the specification does not declare as `local`",
        ),
        (
            "fact now 1",
            "adds `now`, which the specification does not declare as `fact`",
        ),
        (
            "now 0 1",
            "gives `now` 2 arguments, but must give it (term)",
        ),
        ("fact reached 1", "but must give it (node, term)"),
        ("now 1, now 2", "gives the function `now` two results"),
    ] {
        assert_fails(check("", after), expected);
    }
    let verdict = check_against(TEXT, ["", "now 1"], "tick 0 1");
    assert_fails(verdict, "suggests `tick` with 2 arguments after the node");
    let verdict = Literal::default().check(leaked(TEXT), [&rows(""); 2], &rows("now 1"));
    assert_fails(verdict, "adds the local `now` for a message or an event");
}

#[test]
fn an_immutable_symbol_that_the_abstraction_lacks_is_named() {
    for (declaration, guard, method) in [
        ("quorum some", "some M. true", "quorum"),
        ("immutable relation some(node)", "!some(n)", "relation"),
        ("immutable constant some: term", "some = 0", "function"),
    ] {
        let action = format!("action gift(n: node) {{ require {guard}  emit paid(n) }}");
        let verdict = check_against(
            &format!("{TEXT}{declaration} {action}"),
            ["", "fact paid 0"],
            "",
        );
        assert_fails(
            verdict,
            &format!("does not know `some`: add it to `{method}`"),
        );
    }
}

#[test]
fn a_statement_about_infinitely_many_values_is_refused_with_its_line() {
    for statement in [
        "require T <= now(n) -> reached(n, T)",
        "require !exists T. now(n) < T & T < t",
        "if exists T. now(n) < T & T < t { emit paid(n) }",
        "holds(n, T) := true",
    ] {
        let line = format!("action all(n: node, t: term) {{ {statement} }}");
        let words = check_against(&format!("{TEXT}{line}"), ["", ""], "").unwrap_err();
        assert_says(
            &words,
            "would have to try infinitely many values of `T` here",
        );
        assert_says(&words, &format!("13 | {line}"));
    }
}

#[test]
fn a_mistake_in_the_specification_fails_every_step() {
    let verdict = check_against(&format!("{TEXT}sort Coin"), ["", ""], "");
    assert_fails(verdict, "--> small.spec:13:6");
}
