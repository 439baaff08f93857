//! The checks of specifications: each is proved, the models of its protocols refine it, each of
//! its actions is taken, and seeded bugs leave it.
//!
//! `.ci/run proofs` also removes each guard, and `.ci/run oracles` has z3 confirm each obligation.

use std::collections::BTreeSet;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::calls::LINEARIZABLE;
use quorate_checker::check::{Check, Depth, Expected, Suite};
use quorate_checker::engine::{Choice, Options, Reason, ignore_progress, search};
use quorate_checker::refinement::REFINES;
use quorate_checker::simulation;
use quorate_machine::{NodeId, NodeSet};
use quorate_models::consensus::raft::abstraction::{CHANGING_VOTERS, RaftAbstraction, Voters};
use quorate_models::{simulations, specifications};
use quorate_protocols::consensus::raft::Raft;
use quorate_prover::cli::BuiltIn;
use quorate_prover::{Verdict, pair};
use quorate_workspace_tests::registry::{is_refused, specified};

use super::progress::trial;
use super::{compare, root};

/// The most states of one model in which an action is looked for.
const STATES_MAX: usize = 100_000;
/// The most runs of a simulation in which an action is looked for.
const SEEDS_MAX: u64 = 100;
/// The actions that a specification has only for other people's implementations. The suite
/// `conform` has a log that takes them.
const FOREIGN_ACTIONS: [(&str, &str); 4] = [
    ("raft", "truncate"),
    ("raft", "rewind"),
    ("raft", "announce"),
    ("raft", "overhear"),
];

/// The log of VSR has no request twice and no no-ops, so its replicas pass over no command.
const UNUSED_ACTION: (&str, &str) = ("vsr", "pass");
/// The specifications whose actions are looked for in another one, which includes them.
const INCLUDED: [&str; 2] = ["raft-members", "pbft"];
/// The protocols whose specifications include `linearizable.spec`.
const LINEARIZABLE_PROTOCOLS: [&str; 3] = ["raft", "vsr", "pbft"];
/// Their seeded bugs of linearizability that refinement alone passes, each with the reason.
const OUTSIDE_THE_THEOREM: [(&str, &str); 5] = [
    (
        "raft/removed-leader-confirms-read",
        "a read while the members change",
    ),
    ("raft/lease-drift-past-the-bound", "a read by lease"),
    (
        "raft/server-unknown-reported-as-refused",
        "a refusal, which claims nothing",
    ),
    (
        "pbft/retry-signed-by-another",
        "a retry with another request id, which is a second command",
    ),
    (
        "vsr/request-number-reused",
        "a reused request number, which the theorem assumes away",
    ),
];

pub(super) fn tests(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let mut tests = Vec::new();
    for built_in in specifications() {
        let name = built_in.specification.name();
        tests.push(trial(format!("proofs::{name} is proved"), move || {
            let report = built_in.specification.prove_once()?;
            if report.verdict() == Verdict::Proved {
                Ok(())
            } else {
                Err(report.to_string().into())
            }
        }));
        if built_in.protocols.is_empty() || INCLUDED.contains(&name) {
            continue;
        }
        let shared = Arc::clone(registry);
        tests.push(trial(
            format!("proofs::each action of {name} is taken"),
            move || each_action_is_taken(&shared, built_in),
        ));
    }
    let shared = Arc::clone(registry);
    tests.push(trial(
        "proofs::every model refines, or says why not",
        move || every_model_refines(&shared),
    ));
    let shared = Arc::clone(registry);
    tests.push(trial(
        "proofs::refinement alone refuses the bugs of linearizability",
        move || bugs_of_linearizability_are_refused(&shared),
    ));
    tests.push(trial(
        "proofs::the quorums of neighbouring members of raft meet",
        quorums_of_raft_meet,
    ));
    tests
}

fn every_model_refines(registry: &[Suite]) -> Result<(), Failed> {
    let mut silent = Vec::new();
    for protocol in specified(registry) {
        for model in protocol.models.iter().map(Check::model) {
            if model
                .refined_specification()
                .or(model.broken_assumption())
                .is_none()
            {
                silent.push(format!("{}/{}", protocol.name, model.name()));
            }
        }
    }
    if silent.is_empty() {
        return Ok(());
    }
    Err(format!(
        "add `refines` or `outside_specification` to {}",
        silent.join(", ")
    )
    .into())
}

/// Searches the models of a specification, the smallest first, until each action has been needed.
/// The simulation has to supply an action that takes too long to reach for any model. This is the
/// test that `Refinement::allow_untaken_actions` asks for.
fn each_action_is_taken(registry: &[Suite], built_in: BuiltIn) -> Result<(), Failed> {
    let specification = built_in.specification;
    let protocols = registry
        .iter()
        .filter(|suite| built_in.protocols.contains(&suite.name));
    let mut checks: Vec<&Check> = protocols
        .flat_map(|suite| &suite.models)
        .filter(|check| check.depth == Depth::Default)
        .collect();
    checks.sort_by_key(|check| match check.expected {
        Expected::Holds(size) => size.states(),
        Expected::Unpinned | Expected::Violates { .. } => usize::MAX,
    });
    let mut models = checks
        .iter()
        .filter_map(|check| check.model_with_only(REFINES.name))
        .filter(|model| {
            let mut names = model
                .refined_specification()
                .unwrap_or_default()
                .split(" and ");
            names.any(|name| name == specification.name())
        });
    let subjects = simulations()
        .into_iter()
        .filter(|subject| built_in.protocols.contains(&subject.name()));
    let plans: Vec<_> = subjects
        .map(|subject| subject.plan(simulation::Options::default()))
        .collect();
    let mut runs = (0..SEEDS_MAX).flat_map(|seed| plans.iter().map(move |plan| (plan, seed)));
    loop {
        let mut untaken = specification.untaken_actions()?;
        untaken.retain(|action| !FOREIGN_ACTIONS.contains(&(specification.name(), action)));
        untaken.retain(|action| (specification.name(), *action) != UNUSED_ACTION);
        if untaken.is_empty() {
            return Ok(());
        }
        let Some(model) = models.next() else {
            let (plan, seed) = runs
                .next()
                .ok_or_else(|| format!("no model and no run needs {untaken:?}"))?;
            plan.run(seed).map_err(|failure| failure.to_string())?;
            continue;
        };
        let options = Options {
            // This search gives no verdict, and ours is the faster one.
            engine: Choice::Quorate(Reason::Requested),
            states_max: Some(STATES_MAX),
            samples: 0,
            ..Options::default()
        };
        search(&model, options, &mut ignore_progress);
    }
}

/// Tests the axiom of `raft-members.spec` on all pairs of configurations of four nodes, joint or
/// not. The simulator's tests do the same for one configuration of each size up to 64.
fn quorums_of_raft_meet() -> Result<(), Failed> {
    let nodes = NodeSet::first(4);
    let abstraction = RaftAbstraction::new(&Raft::new(NodeId(0), nodes, 0), Voters::Changing);
    let joint = |outgoing| (1..16).map(move |voters| pair(outgoing, voters));
    let samples: Vec<_> = (0..16).flat_map(joint).collect();
    Ok(CHANGING_VOTERS.check_axioms(&abstraction, nodes, &samples)?)
}

/// Refinement passes exactly the bugs that are [`OUTSIDE_THE_THEOREM`].
fn bugs_of_linearizability_are_refused(registry: &[Suite]) -> Result<(), Failed> {
    let mut wrong = Vec::new();
    for protocol in registry {
        if !LINEARIZABLE_PROTOCOLS.contains(&protocol.name) {
            continue;
        }
        for bug in &protocol.bugs {
            let Expected::Violates { property, .. } = bug.expected else {
                continue;
            };
            if property != LINEARIZABLE.name {
                continue;
            }
            let name = format!("{}/{}", protocol.name, bug.name());
            let outside = OUTSIDE_THE_THEOREM.iter().find(|row| row.0 == name);
            match (is_refused(protocol, bug)?, outside) {
                (false, None) => wrong.push(format!("refinement passes {name}")),
                (true, Some((_, reason))) => {
                    wrong.push(format!("{name} is refused, but listed as {reason}"));
                }
                (false, Some(_)) | (true, None) => {}
            }
        }
    }
    if wrong.is_empty() {
        return Ok(());
    }
    Err(wrong.join("\n").into())
}

/// Compares the seeded bugs whose traces refinement alone refuses with their stored list. So a
/// change of an abstraction or a specification cannot let one of them through unnoticed.
pub(super) fn refused_bugs_are_listed(registry: &[Suite]) -> Result<(), Failed> {
    let mut names = BTreeSet::new();
    for protocol in specified(registry) {
        for bug in &protocol.bugs {
            if is_refused(protocol, bug)? {
                names.insert(format!("{}/{}\n", protocol.name, bug.name()));
            }
        }
    }
    let list: String = names.into_iter().collect();
    compare(&root().join("tests/tests/verify/refused_bugs.txt"), &list)
}
