//! The verdicts, and the words that go with them.

use quorate_prover::{Cause, Failure, GuardReport, Report, Specification, Verdict};

use crate::{ELECTION, ELECTION_PROOF, ENDLESS, edited};

#[track_caller]
fn prove(text: &str, proof: &str) -> Report {
    let report = Specification::from_text("small", text, proof).prove();
    report.unwrap_or_else(|error| panic!("{error}"))
}

/// The report of the induction, before any run is sought.
#[track_caller]
fn induction(text: &str, proof: &str) -> Report {
    let report = Specification::from_text("small", text, proof).prove_briefly();
    report.unwrap_or_else(|error| panic!("{error}"))
}

fn headlines(report: &Report) -> Vec<String> {
    report.failures.iter().map(Failure::headline).collect()
}

#[test]
fn a_proof_names_its_safety_properties() {
    let report = prove(ELECTION, ELECTION_PROOF);
    assert_eq!(report.verdict(), Verdict::Proved);
    assert_eq!(report.to_string(), "PROVED for any size: one_leader");
    let specification = Specification::new("small", ELECTION, ELECTION_PROOF);
    assert_eq!(specification.properties().unwrap(), ["one_leader"]);
}

#[test]
fn each_invariant_and_the_axiom_are_needed() {
    for line in ELECTION_PROOF.lines() {
        let report = prove(ELECTION, &edited(ELECTION_PROOF, line, ""));
        assert_eq!(report.verdict(), Verdict::NotProved, "{line}");
    }
    let text = edited(ELECTION, "any majority meets any majority", "true");
    assert_eq!(prove(&text, ELECTION_PROOF).verdict(), Verdict::Violation);
}

#[test]
fn a_counterexample_is_a_small_table_for_each_node() {
    let text = "\
sort node
ordered sort term
local function now(node): term
local relation leader(node)
fact led(node, term)
safety [own_term] leader(N) -> led(N, now(N))
invariant [only_now] led(N, T) -> T = now(N) using only only_now
action advance(n: node, t: term) {
    require now(n) < t & leader(n)
    now(n) := t
}";
    let expected = "\
NOT PROVED: not inductive, and no run was found
  - `advance` breaks `own_term`
  - `advance` breaks `only_now`

After advance(n = n0, t = 1),
`own_term` (small.spec:6) is false for N = n0:
    leader(N) -> led(N, now(N))

The sorts are node = {n0}, term = {0,1}.
A relation is false except where a table lists it.

n0         before                                  after, if changed
  now      0                                       1
  leader   true

facts
  led      (n0,0)

The state before the step satisfies all invariants that this proof may use. If the
protocol can reach it, the action or the formula is wrong. Otherwise, add an
invariant that rules it out.";
    assert_eq!(prove(text, "").to_string(), expected);
}

#[test]
fn a_counterexample_shows_the_quorums_that_do_not_meet() {
    let text = edited(ELECTION, "any majority meets any majority", "true");
    let report = induction(&text, ELECTION_PROOF);
    let Cause::Counterexample(shown) = &report.failures[0].cause else {
        panic!("{report}");
    };
    let sizes = [("node".to_owned(), 2), ("majority".to_owned(), 1)];
    assert_eq!(shown.sizes, sizes, "{shown}");
    assert!(shown.to_string().contains("majority  {}"), "{shown}");
}

#[test]
fn a_counterexample_says_whether_it_is_before_or_after_a_step() {
    let shown = |proof| induction(ELECTION, &format!("{ELECTION_PROOF}{proof}")).to_string();
    let initial = shown("invariant [all] voted(N)");
    assert!(initial.contains("In the initial state,\n`all` (small.proof:4) is false for N = n0"));
    assert!(initial.ends_with("Correct `init`, or weaken the invariant."));
    let lemma = shown("before win { lemma [new] !elected(n) }");
    assert!(lemma.contains("Before win(n = n0),\n`new` (small.proof:4) is false:"));
}

#[test]
fn a_hidden_invariant_helps_only_where_it_is_named() {
    let hidden = edited(
        ELECTION_PROOF,
        "invariant [remem",
        "hidden invariant [remem",
    );
    let report = prove(ELECTION, &hidden);
    assert_eq!(headlines(&report), ["`grant` breaks `one_vote`"]);
    let named = edited(&hidden, "C = D", "C = D using remembered");
    assert_eq!(prove(ELECTION, &named).verdict(), Verdict::Proved);
}

#[test]
fn a_proof_chooses_the_invariants_for_a_property() {
    let using = |names| format!("{ELECTION_PROOF}safety [one_leader] using only {names}");
    let report = prove(ELECTION, &using("counted"));
    assert_eq!(headlines(&report), ["`win` breaks `one_leader`"]);
    let report = prove(ELECTION, &using("counted, one_vote"));
    assert_eq!(report.verdict(), Verdict::Proved);
}

/// Without `least`, the lemma has only an infinite counterexample: an order that descends forever.
#[test]
fn least_proves_what_needs_induction() {
    let text = "
        sort node
        ordered sort term
        fact marked(term)
        safety [none] !marked(T)
        action idle(n: node) { }";
    let lemma = "
        invariant [descends] marked(T) -> exists U. U < T & marked(U)
        before idle { lemma [empty] !marked(T) least U. marked(U) using only descends }";
    assert_eq!(induction(text, lemma).verdict(), Verdict::Proved);
    let without = edited(lemma, "least U. marked(U)", "");
    let report = prove(text, &without);
    assert_eq!(headlines(&report), ["undecided: `empty` for `idle`"]);
}

#[test]
fn giving_up_is_a_verdict_of_its_own_and_says_why() {
    let report = prove(ENDLESS, "");
    assert_eq!(report.verdict(), Verdict::GaveUp);
    let expected = [
        "undecided: whether the axioms can hold",
        "undecided: `never_done` for `finish`",
        "undecided: whether a run breaks a property",
    ];
    assert_eq!(headlines(&report), expected);
    assert!(
        report
            .to_string()
            .contains("those that need an infinite sort")
    );
    let advice = report.failures[1].to_string();
    assert!(advice.contains("because each `term` asks for some `term`"));
}

#[test]
fn contradictory_axioms_prove_nothing() {
    // The second axiom has a model, but only one without any majority.
    for axiom in ["false", "any majority meets any majority in N. false"] {
        let report = prove(&format!("{ELECTION}axiom [absurd] {axiom}"), "");
        assert_eq!(report.verdict(), Verdict::Vacuous);
        assert_eq!(headlines(&report), ["the axioms contradict each other"]);
    }
}

#[test]
fn a_guard_is_needed_or_excused_and_not_both() {
    let text = edited(ELECTION, "require majority", "require voted(n) & majority");
    let guards = |excuse: &str| {
        let proof = format!("{ELECTION_PROOF}{excuse}");
        let specification = Specification::from_text("small", &text, &proof);
        specification.guards().unwrap()
    };
    let unaccounted = |guards: Vec<GuardReport>| {
        let guards = guards.into_iter().filter(|guard| !guard.is_accounted_for());
        guards
            .map(|guard| format!("{}: {}", guard.action, guard.guard))
            .collect::<Vec<_>>()
    };
    assert_eq!(guards("").len(), 3);
    assert_eq!(unaccounted(guards("")), ["win: voted(n)"]);
    let excuse = r#"before win { unneeded "voted(n)" because "it is polite" }"#;
    assert!(unaccounted(guards(excuse)).is_empty());
    let wrong = format!(r#"{excuse} before grant {{ unneeded "!voted(n)" because "oh" }}"#);
    assert_eq!(unaccounted(guards(&wrong)), ["grant: !voted(n)"]);
}

#[test]
fn the_export_has_one_query_for_each_obligation() {
    let specification = Specification::new("small", ELECTION, ELECTION_PROOF);
    let script = specification.smtlib().unwrap();
    let obligations = specification.prove().unwrap().obligations;
    assert_eq!(script.matches("(check-sat)").count(), obligations);
    assert!(script.contains("(echo \"win one_leader\")"));
}
