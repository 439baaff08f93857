//! Text as people write it is proved with little work, and a slow obligation is named and limited.

use std::cell::RefCell;

use quorate_prover::{Effort, Report, Specification, Verdict};

use crate::edited;

const PAXOS: &str = include_str!("../../../inference/tests/specifications/paxos.spec");
const PAXOS_JOINED: &str = include_str!("natural/paxos-joined.proof");
const PAXOS_WITHOUT_GHOSTS: &str = include_str!("natural/paxos-without-ghosts.proof");
const NUMBERS: &str = include_str!("../../../inference/tests/specifications/unique-numbers.spec");
const NUMBERS_JOINED: &str = include_str!("natural/numbers-joined.proof");

/// Proves a text within a limit. Returns the report, and the notices of slow obligations.
fn prove_within(limit: u32, text: &str, proof: &str) -> (Report, Vec<String>) {
    thread_local! {
        static NOTICES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    }
    let on_slow = |notice: &str| NOTICES.with_borrow_mut(|all| all.push(notice.into()));
    let effort = Effort::default().limit(limit).on_slow(on_slow);
    let report = Specification::from_text("natural", text, proof).prove_with(effort);
    (report.unwrap(), NOTICES.take())
}

#[track_caller]
fn assert_quick(text: &str, proof: &str) -> Report {
    let (report, notices) = prove_within(1, text, proof);
    assert_eq!(report.verdict(), Verdict::Proved, "{report}");
    assert!(notices.is_empty(), "{notices:?}");
    report
}

#[test]
fn natural_texts_are_proved_within_the_lowest_limit() {
    assert_quick(PAXOS, PAXOS_JOINED);
    assert_quick(PAXOS, PAXOS_WITHOUT_GHOSTS);
    assert_quick(NUMBERS, NUMBERS_JOINED);
}

#[test]
fn invariants_that_are_joined_have_the_same_obligations_as_apart() {
    // The other parts use `B` without a quantifier, which then reaches over the whole formula.
    let proof = edited(
        PAXOS_WITHOUT_GHOSTS,
        "B. majority M. vote(M, B,",
        "D. majority M. vote(M, D,",
    );
    let parts = proof.lines().map(|line| {
        let (_, formula) = line.split_once(']').expect("each line is an invariant");
        format!("({formula})")
    });
    let joined = format!("invariant [all] {}", parts.collect::<Vec<_>>().join(" & "));
    let apart = assert_quick(PAXOS, PAXOS_WITHOUT_GHOSTS);
    assert_eq!(assert_quick(PAXOS, &joined).obligations, apart.obligations);
}

#[test]
fn a_part_of_a_conclusion_is_assumed_only_with_its_premise() {
    let text = "sort node  ordered sort term
                local function now(node): term  fact led(node)  fact won(node)  fact odd
                safety [never_odd] !odd
                invariant [leads] led(N) -> won(N) & 0 < now(N)
                action slip(n: node) { require now(n) = 0;  emit odd }";
    let failures = prove_within(1, text, "").0.failures;
    assert_eq!(failures[0].formula, "never_odd");
}

#[test]
fn an_invariant_with_two_false_parts_fails_once() {
    let text = "sort node  fact one  fact two  safety [neither] !one & !two
                action both(n: node) { emit one;  emit two }";
    assert_eq!(prove_within(1, text, "").0.failures.len(), 1);
}

/// A specification whose property is that `holes + 1` pigeons do not fit into `holes` holes. That
/// is true, and takes a SAT solver exponential work.
fn pigeons(holes: usize) -> String {
    let names = |letter: char, count: usize| {
        let names = (0..count).map(|number| format!("{letter}{number}"));
        names.collect::<Vec<_>>().join(", ")
    };
    format!(
        "sort node
         sort pigeon = {{{}}}
         sort hole = {{{}}}
         immutable relation sits(pigeon, hole)
         safety [crowded] (forall P. exists H. sits(P, H))
             -> exists Q, R, G. Q != R & sits(Q, G) & sits(R, G)",
        names('p', holes + 1),
        names('h', holes)
    )
}

#[test]
fn a_slow_obligation_is_named_and_given_up_at_the_limit() {
    let (report, notices) = prove_within(2, &pigeons(15), "");
    assert_eq!(notices, ["slow: `crowded` (natural.spec:5) for `init`"]);
    assert_eq!(report.verdict(), Verdict::GaveUp);
    let advice = report.to_string();
    assert!(advice.contains("using only"), "{advice}");
    assert!(advice.contains("more work than `--limit 2`"), "{advice}");
}
