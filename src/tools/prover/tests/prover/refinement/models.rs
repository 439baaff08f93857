//! Refinement as a property of a model.

use quorate_checker::brute_force;
use quorate_checker::check::{Engine, Report, Sampling, Settings};
use quorate_checker::engine::{Choice, Reason, ignore_progress};
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;
use quorate_prover::{Specification, Verdict};

use super::election::{AbstractionBug, Election, Message, PROOF, SPECIFICATION, TEXT, refinement};
use super::{assert_says, leaked};

const BUGS: [Election; 5] = [
    Election::VotesTwice,
    Election::WinsOneVoteEarly,
    Election::CountsRequests,
    Election::KeepsVoteInMemory,
    Election::HasLowThreshold,
];

/// Two of three nodes stand for election. No property says that only one may win.
fn without_refinement(election: Election) -> ModelOf<Election> {
    ClusterModel::of("election", 3, election)
        .client_at(NodeId(0), [()])
        .client_at(NodeId(1), [()])
        .except(RETURNS)
}

fn model(election: Election) -> ModelOf<Election> {
    without_refinement(election).refines(refinement(&SPECIFICATION, None))
}

/// Only n1 stands for election.
fn alone(election: Election) -> ModelOf<Election> {
    let model = ClusterModel::of("election", 3, election).client_at(NodeId(1), [()]);
    model
        .except(RETURNS)
        .refines(refinement(&SPECIFICATION, None))
}

fn holds(model: impl Into<DynModel>) -> Check {
    let model: DynModel = model.into();
    Check::holds(move || model.clone())
}

fn search(model: impl Into<DynModel>) -> Report {
    let report = holds(model).run("election", &Settings::default(), &mut ignore_progress);
    report.unwrap_or_else(|error| panic!("{error}"))
}

/// The trace to the first step that does not refine.
#[track_caller]
fn violation(model: impl Into<DynModel>) -> String {
    let report = search(model);
    assert_eq!(report.refuted, Some(REFINES.name), "{:?}", report.trace);
    report.trace.expect("a violation has a trace")
}

/// The reason why the first boot of a node does not refine.
#[track_caller]
fn violation_at_boot(model: impl Into<DynModel>) -> String {
    let trace = violation(model);
    assert_says(&trace, "is violated; 0 steps");
    trace
}

#[test]
fn the_election_is_proved_and_its_code_refines_it_with_unchanged_counts() {
    assert_eq!(SPECIFICATION.prove().unwrap().verdict(), Verdict::Proved);
    let without = search(without_refinement(Election::Correct).crashes(0..3, 1));
    let with = search(model(Election::Correct).crashes(0..3, 1));
    assert_eq!(with.mismatch, None, "{:?}", with.trace);
    assert_eq!(with.properties, without.properties + 1);
    assert_eq!(with.unique, without.unique);
    assert_eq!(with.generated, without.generated);
}

#[test]
fn a_bug_fails_at_its_own_step_with_the_nearest_action_and_its_guard() {
    assert_says(
        &violation(alone(Election::WinsOneVoteEarly)),
        "n1 leaves the specification: no actions of election.spec claim elected(n1).
         The nearest action is win(n = n1),
         but its guard `majority M. vote(M, n)` (election.spec:19) is false.",
    );
    assert_says(
        &violation(model(Election::VotesTwice)),
        "but its guard `(voted(n, M) -> M = c)` (election.spec:14) is false.",
    );
    assert_says(&violation(model(Election::CountsRequests)), "claim vote(");
}

#[test]
fn state_that_is_not_durable_fails_even_in_a_model_without_crashes() {
    assert_says(
        &violation(alone(Election::KeepsVoteInMemory)),
        "if it crashes now, no actions of election.spec drop voted(n1, n1).",
    );
}

#[test]
fn a_wrong_threshold_fails_by_the_axiom() {
    assert_says(
        &violation_at_boot(model(Election::HasLowThreshold)),
        "the axiom `majorities_meet` (election.spec:3) is false here:
         `any majority meets any majority`",
    );
}

#[test]
fn both_searches_brute_force_and_the_simulation_give_the_same_verdicts() {
    let mut own_search = Settings::default();
    own_search.options.engine = Choice::Quorate(Reason::Requested);
    for election in BUGS.into_iter().chain([Election::Correct]) {
        let expected = (election != Election::Correct).then_some(REFINES.name);
        let check = holds(model(election));
        let theirs = search(model(election));
        assert_eq!(theirs.engine, Engine::Stateright);
        assert_eq!(theirs.refuted, expected, "{election:?}");
        let own = check.run("election", &own_search, &mut ignore_progress);
        assert_eq!(own.unwrap().mismatch, theirs.mismatch, "{election:?}");
        let compared = brute_force::compare(check.model().for_check().unwrap(), usize::MAX);
        assert_eq!(compared, Ok(true), "{election:?}");

        let sampled = check.simulate("election", &Sampling::of(0..200)).unwrap();
        assert_eq!(sampled.refuted, expected, "{election:?}");
        assert_eq!(sampled.refines, theirs.refines, "{election:?}");
    }
}

#[test]
fn a_mistake_in_the_abstraction_fails_a_step() {
    let with_bug =
        |model: ModelOf<Election>, bug| model.refines(refinement(&SPECIFICATION, Some(bug)));
    assert_says(
        &violation(with_bug(
            without_refinement(Election::Correct),
            AbstractionBug::Panics,
        )),
        "its abstraction panics: a message is unexpected",
    );
    assert_says(
        &violation_at_boot(with_bug(
            without_refinement(Election::Correct),
            AbstractionBug::StartsWrong,
        )),
        "with an empty disk, it must be in the initial state of election.spec, but `init` does not
         set voted(n0, n0)",
    );
    // Among five nodes, the winning step needs a vote that an earlier step has received.
    let five = ClusterModel::of("five", 5, Election::Correct).client_at(NodeId(0), [()]);
    assert_says(
        &violation(with_bug(
            five.except(RETURNS),
            AbstractionBug::ForgetsVoters,
        )),
        "its guard `majority M. vote(M, n)` (election.spec:19) is false",
    );
}

#[test]
fn a_model_with_a_byzantine_node_must_say_that_it_is_outside_the_specification() {
    let lying = || model(Election::Correct).byzantine_any_of(NodeId(2), [Message::Vote]);
    assert_says(
        &violation_at_boot(lying()),
        "election.spec assumes that no node lies, but {n2} may; if that is on purpose, say so with
         `outside_specification`",
    );
    let report = search(lying().outside_specification("a voter lies"));
    assert_eq!(report.mismatch, None);
    let premise = "no proved specification, since a voter lies".to_owned();
    assert!(report.premises.contains(&premise), "{:?}", report.premises);
}

#[test]
fn an_action_is_taken_only_if_some_step_needs_it() {
    // `gossip` is possible in most steps, but emits nothing that a step claims.
    let text = format!(
        "{TEXT}
         fact heard(node)
         local relation tired(node)
         action gossip(n, c: node) {{ require asks(c)  emit heard(c) }}
         action tire(n, c: node) {{ require heard(c)  tired(n) := true }}"
    );
    let specification = &*Box::leak(Box::new(Specification::from_text("idle", &text, PROOF)));
    let all = specification.actions().unwrap();
    assert_eq!(specification.untaken_actions().unwrap(), all);
    let model = without_refinement(Election::Correct).refines(refinement(specification, None));
    let report = search(model.never_reaches(&["gossip", "tire"]));
    assert_eq!(report.mismatch, None);
    assert_eq!(specification.untaken_actions().unwrap(), ["gossip", "tire"]);
}

#[test]
fn a_step_must_refine_both_of_two_specifications() {
    let stricter = || refinement(leaked(&TEXT.replace("asks(c) &", "c = n &")), None);
    let usual = || refinement(&SPECIFICATION, None);
    for model in [
        without_refinement(Election::Correct).refines(usual().and(stricter())),
        without_refinement(Election::Correct).refines(stricter().and(usual())),
    ] {
        // The stricter specification has no proof, which only an expected violation can do without.
        let model = DynModel::from(model);
        let check = Check::violates(REFINES, move || model.clone());
        let report = check.run("election", &Settings::default(), &mut ignore_progress);
        let trace = report.unwrap().trace.expect("a violation has a trace");
        assert_says(&trace, "`c = n` (small.spec:14) is false");
    }
}
