//! The search goes on from a partial proof, and claims only what is proved when it gives up.

use quorate_prover::{Cause, Effort, Finding, Verdict};

use crate::{ELECTION, ELECTION_PROOF, NO_HURRY, edited, search, text_of};

const TUTORIAL: &str = include_str!("../../../../book/tutorial/proof.md");

#[track_caller]
fn assert_completed(text: &str, proof: &str) -> Finding {
    let (finding, extended) = search(text, proof, NO_HURRY);
    assert_eq!(
        finding.report.verdict(),
        Verdict::Proved,
        "{}\n{finding}",
        finding.report
    );
    assert_eq!(extended.prove().unwrap().verdict(), Verdict::Proved);
    finding
}

#[test]
fn only_the_missing_invariant_is_added() {
    assert_eq!(assert_completed(ELECTION, ELECTION_PROOF).addition, "");
    for line in ELECTION_PROOF.lines() {
        let finding = assert_completed(ELECTION, &edited(ELECTION_PROOF, line, ""));
        assert_eq!(finding.invariants, 1, "{finding}");
    }
}

#[test]
fn the_authors_using_and_hidden_do_not_keep_a_needed_invariant_out() {
    let one_vote = "invariant [one_vote] vote(N, C) & vote(N, D) -> C = D";
    for proof in [
        format!("{one_vote} using only one_vote"),
        format!("hidden {one_vote}"),
        format!("{one_vote}  safety [one_leader] using only one_vote"),
    ] {
        assert_completed(ELECTION, &proof);
    }
}

/// The prover accepts most invariants of such a proof as they are, and those are left alone.
#[test]
fn one_missing_line_of_raft_is_found() {
    let text = include_str!("../../../../../models/specs/raft.spec");
    let proof = include_str!("../../../../../models/specs/raft.proof");
    for (name, formula) in [
        ("vote_is_kept", "vote(N, term(N), M) -> voted(N, M)"),
        ("leader", "leader(N) -> elected(term(N), N)"),
    ] {
        let head = format!("invariant [{name}]");
        let (finding, _) = search(text, &edited(proof, &head, "#"), 8);
        assert_eq!(finding.report.verdict(), Verdict::Proved, "{finding}");
        assert_eq!(finding.invariants, 1, "{finding}");
        assert!(finding.addition.contains(formula), "{finding}");
        assert!(!finding.addition.contains("using"), "{finding}");
    }
}

/// Each of these searches reaches its limit when it has nearly all of a proof, or all of it.
#[test]
fn guesses_that_suffice_are_a_proof() {
    for name in ["ticket-lock", "multi-paxos"] {
        let (finding, mut pasted) = search(text_of(name), "", 1);
        let Some(unfinished) = &finding.unfinished else {
            assert_eq!(finding.report.verdict(), Verdict::Proved, "{finding}");
            continue;
        };
        for (number, guess) in unfinished.guesses.iter().enumerate() {
            pasted = pasted.extended(&format!("invariant [guess_{number}] {guess}"));
        }
        let report = pasted.prove_with(Effort::default().limit(1)).unwrap();
        assert_ne!(report.verdict(), Verdict::Proved, "{finding}");
    }
}

#[test]
fn a_false_hint_gets_a_run() {
    let (finding, _) = search(ELECTION, "invariant [modest] !vote(N, N)", NO_HURRY);
    assert_eq!(finding.report.verdict(), Verdict::FalseInvariant);
    assert_eq!(finding.addition, "");
}

/// Every ballot is good, since each inherits that from an earlier one. In a finite cluster nothing
/// has to be said about it. For any size it needs a lemma with `least`, which the search does not
/// invent.
const CHAIN: &str = "
    sort node
    sort value
    ordered sort ballot
    immutable relation follows(ballot, ballot)
    immutable relation good(ballot)
    axiom [first] good(0)
    axiom [previous] 0 < B -> exists A. A < B & follows(B, A)
    axiom [inherited] follows(B, A) & good(A) -> good(B)
    local relation voted(node)
    fact vote(node, value)
    fact used(ballot)
    safety [one_vote] vote(N, V) & vote(N, W) -> V = W
    safety [all_good] used(B) -> good(B) by construction
    action cast(n: node, v: value) { require !voted(n);  voted(n) := true;  emit vote(n, v) }
    action pick(n: node, b: ballot) { emit used(b) }";

#[test]
fn a_search_that_gives_up_shows_a_step_and_keeps_what_is_proved() {
    let text = text_of("ben-or");
    let (finding, extended) = search(text, "", 1);
    assert!(finding.unfinished.is_some());
    assert!(matches!(
        finding.report.failures[0].cause,
        Cause::Counterexample(_)
    ));
    // Every failure of the proof that it leaves is one of the property.
    let report = extended.prove_with(Effort::default().limit(1)).unwrap();
    assert!(
        report
            .failures
            .iter()
            .all(|failure| failure.formula == "agreement"),
        "{report}"
    );
}

#[test]
fn what_needs_a_lemma_is_proved_only_with_one() {
    let (finding, _) = search(CHAIN, "", 1);
    assert_ne!(finding.report.verdict(), Verdict::Proved);
    assert!(finding.unfinished.is_some());
    assert_completed(
        CHAIN,
        "before pick { lemma [good] good(b) least B: ballot. !good(B) }",
    );
}

#[test]
fn the_hint_of_the_tutorial_completes_the_proof_of_ben_or() {
    let (_, hint) = TUTORIAL.split_once("```text\nghost relation").unwrap();
    let (hint, _) = hint.split_once("```").unwrap();
    assert_completed(text_of("ben-or"), &format!("ghost relation{hint}"));
}

#[test]
fn the_tutorial_quotes_the_proof_that_is_found() {
    let finding = assert_completed(
        include_str!("../../../../examples/src/bin/election.spec"),
        "",
    );
    for line in finding.to_string().lines() {
        assert!(TUTORIAL.contains(line), "{finding}");
    }
}

/// The limit counts steps, so even a search that is cut short prints the same on every machine.
#[test]
fn the_tutorial_quotes_a_search_that_gives_up() {
    let (_, quoted) = TUTORIAL.split_once("```text\nThe search found no").unwrap();
    let (quoted, _) = quoted.split_once("```").unwrap();
    let (finding, _) = search(text_of("ben-or"), "", 1);
    assert!(finding.to_string().contains(quoted), "{finding}");
}

/// `never_first` is false, but only with more members than any run has. The author's `using` must
/// not let the prover take it for granted.
#[test]
fn nothing_is_called_proved_that_rests_on_an_unproved_hint() {
    let things: Vec<String> = (0..8).map(|number| format!("T{number}")).collect();
    let pairs = things
        .iter()
        .flat_map(|one| things.iter().map(move |other| (one, other)));
    let differences = pairs
        .filter(|(one, other)| one < other)
        .map(|(one, other)| format!("{one} != {other}"));
    let are_many = format!(
        "exists {}: thing. {}",
        things.join(", "),
        differences.collect::<Vec<_>>().join(" & ")
    );
    let text = format!(
        "sort node  sort thing
        fact first(node)  fact second(node)  fact third(node)  fact last(node)
        safety [never_last] !last(N)
        action begin(n: node) {{ require {are_many};  emit first(n) }}
        action go_on(n: node) {{ require first(n);  emit second(n) }}
        action go_further(n: node) {{ require second(n);  emit third(n) }}
        action end(n: node) {{ require third(n);  emit last(n) }}"
    );
    let proof =
        "invariant [never_first] !first(N)  invariant [no_second] !second(N) using never_first";
    assert_eq!(search(&text, proof, 1).0.invariants, 0);
}

#[test]
fn a_lemma_that_fails_is_named_as_the_reason() {
    let (finding, _) = search(ELECTION, "before win { lemma [vain] !voted(n) }", NO_HURRY);
    assert_eq!(finding.report.verdict(), Verdict::NotProved);
    assert!(finding.unfinished.unwrap().reason.contains("lemma"));
}
