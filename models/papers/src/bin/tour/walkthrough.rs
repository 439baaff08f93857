//! A proof, a check and a counterexample, all about Raft and on one screen. Each verdict, number
//! and step that is printed is computed in that run.

use std::process::ExitCode;

use quorate_checker::action::Action;
use quorate_checker::check::{Check, Suite};
use quorate_checker::engine::{self, Choice, Options, example, ignore_progress, search};
use quorate_checker::refinement::REFINES;
use quorate_checker::state::FailureKind;
use quorate_checker::tooling::thousands;
use quorate_checker::trace::{replay, with_mistakes_early};
use quorate_papers_models::raft_paper::properties::STATE_MACHINE_SAFETY;
use quorate_papers_models::raft_paper::{self, SPECIFICATION, figure_8};
use quorate_prover::Verdict;
use quorate_text::outln;
use quorate_text::output::notify;

use crate::{Outcome, figure};

/// The models that stateright searches.
const MODELS: [&str; 3] = ["two-terms", "crash", "figure-8"];
/// The seeded bug that removes a rule in the last of those models.
const BUG: &str = "figure-8-counted";

pub(crate) fn run() -> ExitCode {
    match tour() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            notify(format_args!("\nerror: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn tour() -> Outcome {
    let suite = raft_paper::protocol();
    outln!("In Raft, servers elect a leader for each *term*, and copy its log of commands.");
    prove()?;
    check(&suite)?;
    remove_a_rule(&suite)?;
    outln!();
    outln!("Try next:");
    let stored = format!("tests/traces/{}/{BUG}.txt", suite.name);
    outln!("   cargo tour explore {stored}");
    for (command, purpose) in [
        ("cargo tour explore raft_paper", "play with Raft"),
        ("cargo tour trace paxos_paper own-value", "break Paxos"),
        ("cargo exercise", "find a missing rule"),
    ] {
        outln!("   {command:<44}# {purpose}");
    }
    Ok(())
}

fn heading(title: &str, source: &str) {
    outln!("\n{title:<39}{source:>41}");
}

fn prove() -> Outcome {
    heading("1. Prove the specification", "models/specs/raft.spec");
    outln!("   Safety: no two servers ever apply different commands at the same log position.");
    let report = SPECIFICATION.prove_once()?;
    if report.verdict() != Verdict::Proved {
        return Err(report.to_string().into());
    }
    outln!(
        "   {} for any number of servers, elections and commands, in {} parts.",
        report.verdict(),
        report.obligations
    );
    Ok(())
}

fn check(suite: &Suite) -> Outcome {
    heading("2. Check the code", "src/papers/src/raft.rs");
    outln!("   Try every order of events in small clusters, with lost and repeated messages.");
    outln!("   Safety must hold, and the specification must allow each step of the code.\n");
    print_row("", "states", "stateright");
    for name in MODELS {
        let model = find(suite, name)?.model().without_liveness();
        let options = Options {
            engine: Choice::Stateright,
            ..Options::default()
        };
        let outcome = search(&model, options, &mut ignore_progress);
        if outcome.verdict != engine::Verdict::Pass {
            let advice = format!("`cargo tour check raft_paper {name}` shows why");
            return Err(format!("the model {name} is {}: {advice}", outcome.verdict).into());
        }
        let verdict = outcome.verdict.to_string();
        let cluster = format!("{name}: {}", model.size_in_words());
        print_row(&cluster, &thousands(outcome.unique), &verdict);
    }
    Ok(())
}

fn print_row(cluster: &str, states: &str, verdict: &str) {
    outln!("   {cluster:<44}{states:>7}   {verdict}");
}

fn remove_a_rule(suite: &Suite) -> Outcome {
    heading("3. Remove one rule", "Figure 8 of the Raft paper");
    outln!("   The rule: a leader counts the copies only of entries from its own term.");
    let bug = find(suite, BUG)?;
    let model = bug.model();
    let path = example(&model, STATE_MACHINE_SAFETY.name).ok_or("the bug does no harm")?;
    let path = with_mistakes_early(&model, path);
    let fixed = figure_8::PREFIX.len();
    outln!(
        "   Without it, the last cluster fails after {fixed} fixed steps (p) and {} found ones:\n",
        path.len()
    );
    figure::print(&model, &path)?;
    let (step, reason) = first_refused(bug, &path).ok_or("the specification allows the bug")?;
    outln!("   The specification forbids step {step}: {reason}");
    Ok(())
}

/// The number of the first step of `path` that does not refine the specification, and the reason.
fn first_refused(bug: &Check, path: &[Action]) -> Option<(usize, String)> {
    let states = replay(&bug.model_with_only(REFINES.name)?, path);
    states.iter().enumerate().find_map(|(step, (state, _))| {
        let FailureKind::Refinement(words) = &state.environment.failure.as_ref()?.kind else {
            return None;
        };
        // The explanation ends with the condition that keeps the nearest action from being taken.
        let (_, reason) = words.rsplit_once("its guard ")?;
        Some((step, reason.trim().to_owned()))
    })
}

fn find<'a>(suite: &'a Suite, name: &str) -> Outcome<&'a Check> {
    let missing = || format!("{} has no check {name}", suite.name);
    Ok(suite.check(name).ok_or_else(missing)?)
}
