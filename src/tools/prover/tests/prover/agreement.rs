//! The prover agrees with a brute-force search, on each obligation of random specifications.
//!
//! Where the prover has a proof, the search must find no counterexample of any small size. Where
//! the prover has a counterexample that is small enough, the search must find one of exactly that
//! size. The prover runs with low limits here, and must give up only rarely.
//!
//! Each run that the prover tells must be possible by the search's own reading of the text.

use std::ops::Range;

use quorate_prover::{Cause, Failure, Report, Run, Specification, Verdict};

use crate::brute_force::{Goal, Sizes, Space};
use crate::generator::{generate, generate_with_enumeration};
use crate::syntax_tree::Tree;

/// The most states of one size that are tried against a proof.
const STATES_MAX: usize = 1_100;
/// The most states that are tried to confirm a counterexample. That search usually ends early.
const CONFIRMING_MAX: usize = 100_000;

/// The rules of the language that the generator may break.
const REFUSALS: [&str; 3] = [
    "after a statement that changes it",
    "has been assigned already",
    "nothing shows the sort",
];

#[derive(Debug, Default)]
struct Tally {
    specifications: usize,
    /// Obligations that the prover has proved. Those of an action that cannot change the invariant
    /// are compared too, but not counted.
    proved: usize,
    /// Counterexamples that the search has confirmed.
    confirmed: usize,
    /// Counterexamples that are too large for the search, and obligations that were left undecided.
    open: usize,
    /// Obligations that were left undecided, although they have a small counterexample.
    missed: usize,
}

/// Every goal, with the names of its step and of its formula.
fn goals(tree: &Tree) -> Vec<(Goal, String, String)> {
    let mut goals = vec![(Goal::Contradiction, "axioms".into(), "satisfiable".into())];
    for invariant in 0..tree.invariants.len() {
        let name = format!("i{invariant}");
        goals.push((Goal::Initially { invariant }, "init".into(), name.clone()));
        for action in 0..tree.actions.len() {
            let goal = Goal::Kept { action, invariant };
            goals.push((goal, format!("a{action}"), name.clone()));
        }
    }
    for (action, declared) in tree.actions.iter().enumerate() {
        for lemma in 0..declared.lemmas.len() {
            let goal = Goal::Lemma { action, lemma };
            goals.push((goal, format!("a{action}"), format!("l{lemma}")));
        }
    }
    goals
}

/// Returns the first disagreement.
fn compare(tree: &Tree, report: &Report, tally: &mut Tally) -> Result<(), String> {
    let sizes = (1..=3).flat_map(|nodes| (1..=3).map(move |terms| Sizes { nodes, terms }));
    let spaces: Vec<_> = sizes
        .filter_map(|size| Some((size, Space::new(tree, size, STATES_MAX)?)))
        .collect();
    for (goal, step, formula) in goals(tree) {
        let mut failures = report.failures.iter();
        let failure = failures.find(|failure| failure.step == step && failure.formula == formula);
        match (failure.map(|failure| &failure.cause), goal) {
            // The report does not say how large the model of the axioms is.
            (None, Goal::Contradiction) => {}
            (Some(Cause::Counterexample(shown)), _) => {
                let (_, nodes) = shown.sizes[0];
                let (_, terms) = shown.sizes[1];
                match Space::new(tree, Sizes { nodes, terms }, CONFIRMING_MAX) {
                    Some(space) if space.refutes(goal) => tally.confirmed += 1,
                    Some(_) => return Err(format!("there is no such counterexample:\n{shown}")),
                    None => tally.open += 1,
                }
            }
            (Some(Cause::GaveUp(_)), _) if spaces.iter().any(|(_, space)| space.refutes(goal)) => {
                tally.missed += 1;
            }
            (Some(Cause::GaveUp(_)), _) => tally.open += 1,
            (
                Some(
                    Cause::Violation(_)
                    | Cause::FalseInvariant(_)
                    | Cause::Vacuous { .. }
                    | Cause::RunsGaveUp { .. },
                ),
                _,
            ) => {
                return Err("the induction alone has no runs".into());
            }
            (None | Some(Cause::Contradiction), _) => {
                if let Some((sizes, _)) = spaces.iter().find(|(_, space)| space.refutes(goal)) {
                    return Err(format!("{step} and {formula} have a model with {sizes:?}"));
                }
            }
        }
    }
    let failed = report
        .failures
        .iter()
        .filter(|failure| failure.step != "axioms");
    tally.proved += report.obligations - failed.count();
    tally.specifications += 1;
    Ok(())
}

fn agrees_on(seeds: Range<u64>, generate: fn(u64) -> Tree) {
    let mut tally = Tally::default();
    for seed in seeds {
        let tree = generate(seed);
        let terms = tree.values.unwrap_or(2);
        if Space::new(&tree, Sizes { nodes: 2, terms }, STATES_MAX).is_none() {
            continue;
        }
        let [text, proof] = tree.texts();
        let verdict = match Specification::from_text("random", &text, &proof).prove_briefly() {
            Ok(report) => compare(&tree, &report, &mut tally),
            Err(error)
                if REFUSALS
                    .iter()
                    .any(|refusal| error.message.contains(refusal)) =>
            {
                Ok(())
            }
            Err(error) => Err(error.to_string()),
        };
        if let Err(words) = verdict {
            panic!("seed {seed}:\n{text}\n{proof}\n\nThe prover is wrong: {words}");
        }
    }
    println!("{tally:?}");
    assert!(tally.specifications > 500, "{tally:?}");
    assert!(tally.proved > 2 * tally.specifications, "{tally:?}");
    assert!(tally.confirmed > tally.specifications, "{tally:?}");
    assert!(tally.open * 20 < tally.confirmed, "{tally:?}");
    assert!(tally.missed * 100 < tally.confirmed, "{tally:?}");
}

#[test]
fn the_prover_agrees_with_brute_force() {
    agrees_on(1_000..2_500, generate);
}

#[test]
fn the_prover_agrees_with_brute_force_on_enumerations() {
    agrees_on(0..1_200, generate_with_enumeration);
}

#[test]
#[ignore = "takes about a minute"]
fn the_prover_agrees_with_brute_force_on_many_more() {
    agrees_on(2_500..8_000, generate);
    agrees_on(2_500..5_000, generate_with_enumeration);
}

/// Whether brute force can follow a run, or `None` if the run's cluster is too large for that.
fn follows(tree: &Tree, run: &Run, broken: Option<&str>) -> Option<bool> {
    let number = |name: &str| name[1..].parse::<usize>().unwrap();
    let (_, nodes) = run.sizes[0];
    let (_, terms) = run.sizes[1];
    let space = Space::new(tree, Sizes { nodes, terms }, usize::MAX)?;
    let steps: Vec<_> = run
        .steps
        .iter()
        .map(|(action, arguments)| (number(action), arguments.as_slice()))
        .collect();
    (space.blank_states() <= CONFIRMING_MAX).then(|| space.has_run(&steps, broken.map(number)))
}

#[test]
fn brute_force_can_follow_each_run() {
    let mut refutations = 0;
    let mut steps = 0;
    let trees = (0..200).flat_map(|seed| [generate(seed), generate_with_enumeration(seed)]);
    for tree in trees {
        let [text, proof] = tree.texts();
        let specification = Specification::from_text("random", &text, &proof);
        let Ok(induction) = specification.prove_briefly() else {
            continue;
        };
        let is_undecided = |failure: &Failure| matches!(failure.cause, Cause::GaveUp(_));
        if induction.failures.iter().any(is_undecided) {
            continue;
        }
        let report = specification.prove().unwrap();
        let mut runs = Vec::new();
        for failure in report.failures {
            if let Cause::Violation(run) | Cause::FalseInvariant(run) = failure.cause {
                assert_ne!(
                    induction.verdict(),
                    Verdict::Proved,
                    "{text}\n{proof}\n{run}"
                );
                runs.push((run, Some(failure.formula)));
            }
        }
        if induction.verdict() == Verdict::Proved {
            runs.extend(
                specification
                    .runs()
                    .unwrap()
                    .into_iter()
                    .map(|run| (run, None)),
            );
        }
        for (run, broken) in runs {
            if let Some(is_possible) = follows(&tree, &run, broken.as_deref()) {
                assert!(is_possible, "{text}\n{proof}\n{run}");
                refutations += usize::from(broken.is_some());
                steps += run.steps.len();
            }
        }
    }
    println!("{refutations} refutations, {steps} steps");
    assert!(refutations > 50 && steps > 50, "{refutations}, {steps}");
}
