//! Enumerations have exactly their values, three quorums meet only if an axiom says so, and the
//! book's examples of vectors and of shared state are proved.

use quorate_prover::{Cause, Failure, Specification};

use crate::edited;

const PHASES: &str = "\
sort node
sort phase = {idle, trying, holding}
local function phase(node): phase
fact tried(node)
safety [tried_first] phase(N) != idle -> tried(N)
invariant [no_other] phase(N) = idle | phase(N) = trying | phase(N) = holding
invariant [in_order] idle < trying & next(trying, holding)
action try(n: node) { phase(n) := trying;  emit tried(n) }
action hold(n: node) { require phase(n) = trying;  phase(n) := holding }";

/// Two fast quorums may choose, and a slow one must still see a node that took part in both.
const FAST: &str = "\
sort node
sort value
quorum slow
quorum fast
axiom [three_meet] any slow meets any fast meets any fast
fact vote(node, value)
fact asked(node)
fact chosen(value)
fact recovered
safety [seen] recovered & chosen(V) & chosen(W) -> exists N. asked(N) & vote(N, V) & vote(N, W)
invariant [chosen] chosen(V) -> fast M. vote(M, V)
invariant [recovered] recovered -> slow M. asked(M)
action vote(n: node, v: value) { emit vote(n, v) }
action answer(n: node) { emit asked(n) }
action choose(n: node, v: value) { require fast M. vote(M, v);  emit chosen(v) }
action recover(n: node) { require slow M. asked(M);  emit recovered }";

#[track_caller]
fn failures(text: &str) -> Vec<Failure> {
    let report = Specification::from_text("small", text, "").prove();
    report.unwrap_or_else(|error| panic!("{error}")).failures
}

#[test]
fn an_enumeration_has_exactly_its_values_and_begins_with_the_first() {
    assert!(failures(PHASES).is_empty());
    let fewer = failures(&edited(PHASES, " | phase(N) = holding", ""));
    assert_eq!(fewer[0].headline(), "a run of 2 steps breaks `no_other`");
    let reordered = failures(&edited(PHASES, "{idle, trying,", "{trying, idle,"));
    assert_eq!(
        reordered[0].headline(),
        "the initial state breaks `tried_first`"
    );
}

#[test]
fn no_line_end_lets_a_comment_hide_a_property() {
    let text = |end| format!("{PHASES}\n# a remark{end}safety [never_holds] phase(N) != holding");
    for end in ["\n", "\r\n", "\r"] {
        for text in [text(end), text("\n").replace('\n', end)] {
            assert!(failures(&text)[0].headline().contains("never_holds"));
        }
    }
    for end in ["\u{b}", "\u{c}", "\u{85}", "\u{2028}", "\u{2029}"] {
        let specification = Specification::from_text("small", &text(end), "");
        assert!(specification.prove_briefly().is_err(), "{end:?}");
    }
}

#[test]
fn a_counterexample_names_the_values_of_an_enumeration() {
    let text = edited(PHASES, "require phase(n) = trying;", "");
    let run = failures(&text)[0].to_string();
    let step = |node| format!("hold(n = n{node}): phase(n{node}) := holding");
    assert!((0..3).any(|node| run.contains(&step(node))), "{run}");
    let induction = Specification::from_text("small", &text, "").prove_briefly();
    let shown = induction.unwrap().to_string();
    let words = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("phase = {idle,trying,holding}"), "{shown}");
    assert!(words.contains("phase idle holding"), "{shown}");
}

#[test]
fn else_if_takes_the_first_branch_whose_condition_holds() {
    let cycle = "
        action cycle(n: node) {
            if phase(n) = holding { phase(n) := idle }
            else if phase(n) != idle { phase(n) := holding }
            else { phase(n) := trying;  emit tried(n) }
        }";
    assert!(failures(&format!("{PHASES}{cycle}")).is_empty());
    let wrong = edited(cycle, "!= idle", "!= trying");
    assert!(!failures(&format!("{PHASES}{wrong}")).is_empty());
}

#[test]
fn three_quorums_meet_only_if_an_axiom_says_so() {
    assert!(failures(FAST).is_empty());
    let pairs = "any slow meets any fast & any fast meets any fast";
    let weaker = edited(FAST, "any slow meets any fast meets any fast", pairs);
    assert!(matches!(failures(&weaker)[0].cause, Cause::Violation(_)));
}

/// The block of text that follows a heading in the book's page on the language.
fn example(heading: &str) -> &'static str {
    let page = include_str!("../../../../book/proofs/language.md");
    let (_, section) = page.split_once(heading).unwrap();
    let (_, block) = section.split_once("```text\n").unwrap();
    block.split_once("```").unwrap().0
}

#[test]
fn one_emit_sends_a_whole_vector() {
    let text = example("## Sets and vectors");
    assert!(failures(text).is_empty(), "{:?}", failures(text));
    // The vector claims that the update depends on nothing.
    let empty = edited(text, "Q, seen(n, Q)) where", "Q, 0) where");
    assert!(matches!(failures(&empty)[0].cause, Cause::Violation(_)));
}

#[test]
fn a_copy_of_the_whole_system_can_consume_a_message() {
    let text = example("## Shared state");
    assert!(failures(text).is_empty(), "{:?}", failures(text));
    let kept = edited(text, "in_flight(w, p) := false;", "");
    assert!(matches!(failures(&kept)[0].cause, Cause::Violation(_)));
}
