//! The search by subsumption against the search of every state. `models/protocols/tests/oracles`
//! also compares the two on the small models of the registry.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use quorate_checker::check::{Check, Counts, Report, Settings};
use quorate_checker::engine::{
    Choice, Obstacle, Options, Outcome, Progress, Stop, Subsumption, SubsumptionBug, Verdict,
    Workers, ignore_progress, search, search_with,
};
use quorate_checker::property::Kind;
use quorate_checker::subsumption::compare;
use quorate_checker::tooling::DynModel;
use quorate_checker::trace::replay;
use quorate_machine::NodeSet;
use quorate_models::consensus::raft;
use quorate_models::published::paxos::{AGREEMENT, Proposers, paxos};
use quorate_models::published::{Stage, two_phase};
use quorate_models::storage::quorum_register;
use quorate_papers_models::counts::Table;

use crate::random_models::{ENGINES, OWN_SEARCH, Plan, comparing, is_within, plan};

fn subsuming(engine: Choice) -> Options {
    Options {
        engine,
        subsumption: Subsumption::Always,
        ..Options::default()
    }
}

fn subsume(model: &DynModel, engine: Choice) -> Outcome {
    search(model, subsuming(engine), &mut ignore_progress)
}

/// The model of a plan, unless it has too many states for the oracle.
fn small(plan: &Plan) -> Option<DynModel> {
    let model = DynModel::from(plan.monotone());
    is_within(&model, 1_500).then_some(model)
}

/// The same plans in every run.
fn plans() -> impl Iterator<Item = Plan> {
    let mut runner = TestRunner::deterministic();
    std::iter::repeat_with(move || plan().new_tree(&mut runner).unwrap().current())
}

proptest! {
    #![proptest_config(comparing(400))]

    #[test]
    fn subsumption_finds_the_same_cores_and_verdicts(plan in plan(), threads in 1..4_usize) {
        prop_assume!(small(&plan).is_some());
        let model = DynModel::from(plan.monotone());
        // With one thread, this compares stateright's search.
        let counts = compare(&model, Subsumption::Always, threads)?;
        prop_assert!(counts.is_some());
        let [theirs, own] = ENGINES.map(|engine| {
            let options =
                Options { without_trace: true, blames_fair_suffixes: true, ..subsuming(engine) };
            search(&model, options, &mut ignore_progress)
        });
        prop_assert_eq!((theirs.subsumed, own.subsumed), (counts, counts));
        for (property, (theirs, own)) in
            model.properties().iter().zip(theirs.findings.iter().zip(&own.findings))
        {
            // The order of a search decides from which subsumed states it tries a fair suffix.
            if !matches!(property.kind, Kind::Recovers { .. }) {
                prop_assert_eq!(theirs.steps.is_some(), own.steps.is_some(), "{}", property.name);
            }
        }
    }

    #[test]
    fn a_violation_has_the_trace_of_the_search_of_every_state(plan in plan()) {
        prop_assume!(small(&plan).is_some());
        let model = DynModel::from(plan.monotone()).without_liveness();
        for stop in [Stop::AtViolation, Stop::Never] {
            let all = search(&model, Options { stop, ..Options::default() }, &mut ignore_progress);
            let options = Options { stop, ..subsuming(plan.engine()) };
            let subsumed = search(&model, options, &mut ignore_progress);
            prop_assert_eq!(subsumed.trace, all.trace);
        }
    }
}

/// The comparison above would prove little if random models seldom had a state to skip.
#[test]
fn random_models_with_each_kind_of_fault_have_subsumed_states() {
    let mut reduced = [0; 6];
    for plan in plans().take(400) {
        let Some(model) = small(&plan).map(|model| model.only(&[])) else {
            continue;
        };
        let all = search(&model, Options::default(), &mut ignore_progress).unique;
        let subsumed = subsume(&model, plan.engine()).subsumed;
        let subsumed = subsumed.expect("there is no obstacle");
        let kinds = [
            plan.crashes > 0,
            plan.crashes > 0 && plan.has_lying_disks,
            plan.partitions > 0,
            plan.has_byzantine_node,
            plan.drops_obsolete,
            subsumed.cores < subsumed.maximal,
        ];
        for (count, has_it) in reduced.iter_mut().zip(kinds) {
            *count += usize::from(has_it && subsumed.maximal < all);
        }
    }
    assert!(reduced.iter().all(|count| *count >= 5), "{reduced:?}");
}

#[test]
fn the_oracle_catches_each_seeded_bug() {
    let is_caught = |model: &DynModel, bug| {
        let is_wrong = compare(model, Subsumption::WithBug(bug), 1).is_err();
        is_wrong && compare(model, Subsumption::Always, 1).is_ok()
    };
    for bug in [
        SubsumptionBug::IgnoresMessages,
        SubsumptionBug::IgnoresEnvironment,
        SubsumptionBug::TrustsAdversaries,
    ] {
        let mut models = plans().take(1_000).filter_map(|plan| small(&plan));
        assert!(models.any(|model| is_caught(&model, bug)), "{bug:?}");
    }

    // This property fails only in states that others subsume.
    let not_monotone = |plan: Plan| {
        let model = plan.monotone().only(&[]);
        model.always("not one message", |state| state.messages().count() != 1)
    };
    let small_plans = plans().take(1_000).filter(|plan| small(plan).is_some());
    let mut models = small_plans.map(not_monotone);
    assert!(models.any(|model| is_caught(&model, SubsumptionBug::TrustsProperties)));

    let acceptors = NodeSet::first(5).difference(NodeSet::first(2));
    let symmetric = paxos(2, 3, Proposers::Correct).symmetric(acceptors);
    let raft = raft::protocol().check("crash").expect("a model").model();
    let models = [symmetric.into(), raft.only(&[])];
    let bug = SubsumptionBug::TriesOnePermutation;
    assert!(models.iter().any(|model| is_caught(model, bug)));
}

#[test]
fn whatever_may_not_be_monotone_is_named_and_every_state_is_visited() {
    ENGINES.into_iter().for_each(assert_names_obstacles);
}

fn assert_names_obstacles(engine: Choice) {
    let model = || two_phase(3).only(&[]);
    let states = search(&model(), Options::default(), &mut ignore_progress).unique;
    let never = model().sometimes("never", |state| state.messages().count() > 100);
    let conditional = model().recovers_with(
        "conditional",
        1,
        |_| true,
        |suffix| suffix.when(|state| state.messages().count() == 0),
    );
    // The initial state is not asked for its messages.
    let late = model().always("late", |state| {
        let mut stages = state.running().map(|(_, node)| &node.volatile);
        stages.all(|stage| *stage != Stage::Committed) || state.messages().count() < 100
    });
    for (model, obstacle) in [
        (late, Obstacle::Property("late")),
        (never, Obstacle::Property("never")),
        (conditional, Obstacle::Property("conditional")),
        (
            model().within("few messages are in flight", |state| {
                state.messages().count() < 100
            }),
            Obstacle::Boundary,
        ),
        (
            model().eventually("ends", |_| true),
            Obstacle::Eventually("ends"),
        ),
    ] {
        let outcome = subsume(&model, engine);
        assert_eq!(outcome.obstacle, Some(obstacle));
        assert_eq!((outcome.subsumed, outcome.unique), (None, states));
    }
    let fused = subsume(&model().fuse_invisible_steps(), engine);
    assert_eq!(
        (fused.subsumed, fused.obstacle),
        (None, Some(Obstacle::Fused))
    );

    let reached = model().sometimes("reached", |state| state.messages().count() > 2);
    let bounded = reached.within("a node runs", |state| state.running().count() > 0);
    let outcome = subsume(&bounded, engine);
    assert!(outcome.subsumed.is_some() && outcome.verdict == Verdict::Pass);
}

/// Searches by subsumption, and stops the breadth-first search for a shortest trace at once.
fn without_shortest_trace(model: &DynModel, engine: Choice) -> Outcome {
    let mut has_trace = false;
    search(model, subsuming(engine), &mut |progress: &Progress| {
        has_trace |= progress
            .violation
            .is_some_and(|violation| violation.has_trace);
        if has_trace {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })
}

#[test]
fn a_violation_that_is_too_deep_for_a_shortest_trace_has_a_longer_one() {
    let mut long = 0;
    // One property at a time, because most random models violate some property from the start.
    let each_alone = |model: DynModel| {
        let names = model.properties().iter().map(|property| property.name);
        names
            .map(|name| model.clone().only(&[name]))
            .collect::<Vec<_>>()
    };
    let models = plans().take(150).filter_map(|plan| small(&plan));
    for (model, engine) in models.flat_map(each_alone).zip(ENGINES.into_iter().cycle()) {
        let outcome = without_shortest_trace(&model, engine);
        let (Verdict::Violation { property }, Some(trace)) = (outcome.verdict, outcome.trace)
        else {
            continue;
        };
        let states = replay(&model, &trace);
        assert_eq!(states.len(), trace.len() + 1);
        let property = model
            .properties()
            .iter()
            .find(|candidate| candidate.name == property);
        assert!(!model.satisfies(property.unwrap(), &states.last().unwrap().0));
        long += usize::from(!outcome.is_trace_shortest);
    }
    assert!(long > 100, "{long}");
}

#[test]
fn a_violation_is_reported_even_if_the_search_for_its_trace_is_stopped() {
    let check = Check::holds(|| paxos(2, 3, Proposers::Bug));
    for engine in ENGINES {
        let settings = Settings {
            options: subsuming(engine),
            ..Settings::default()
        };
        let mut is_stopped = false;
        let mut watch = |progress: &Progress| {
            is_stopped |= progress.violation.is_some();
            if is_stopped {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        let report = check.run("paxos", &settings, &mut watch).unwrap();
        assert_eq!((report.refuted, report.trace), (Some(AGREEMENT), None));
        assert!(report.mismatch.unwrap().contains("is violated, but"));
    }
}

#[test]
fn a_violation_is_announced_and_keeps_a_trace_if_the_search_for_a_shortest_one_is_stopped() {
    let check = Check::holds(|| paxos(2, 3, Proposers::Bug));
    let settings = Settings {
        options: subsuming(Choice::Automatic),
        ..Settings::default()
    };
    let mut announced = Vec::new();
    let mut watch = |progress: &Progress| {
        announced.extend(progress.violation.map(|violation| violation.has_trace));
        if announced.len() < 2 {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    let report = check.run("paxos", &settings, &mut watch).unwrap();
    assert_eq!(announced, [false, true]);
    assert_eq!(report.refuted, Some(AGREEMENT));
    assert!(report.trace.unwrap().contains("others may be shorter"));
}

#[test]
fn keeping_going_in_a_large_model_loses_no_violation_of_its_first_states() {
    let model = || {
        let model = two_phase(7).only(&[]).always("nobody commits", |state| {
            state
                .running()
                .all(|(_, node)| node.volatile != Stage::Committed)
        });
        model.always("nobody aborts", |state| {
            state
                .running()
                .all(|(_, node)| node.volatile != Stage::Aborted)
        })
    };
    let settings = Settings {
        keeps_going: true,
        ..Settings::default()
    };
    let report = Check::holds(model)
        .run("two_phase_commit", &settings, &mut ignore_progress)
        .unwrap();
    assert!(report.cores.is_some());
    assert_eq!(report.violated, ["nobody aborts", "nobody commits"]);
    assert!(report.trace.unwrap().contains("the fewest possible"));
}

fn run(check: &Check, options: Options) -> Report {
    let settings = Settings {
        options,
        ..Settings::default()
    };
    check.run("test", &settings, &mut ignore_progress).unwrap()
}

#[test]
fn a_longer_trace_has_no_needless_step_and_says_that_it_may_not_be_shortest() {
    let acceptors = NodeSet::first(5).difference(NodeSet::first(2));
    let model = move || paxos(2, 3, Proposers::Bug).symmetric(acceptors);
    let check = Check::violates(AGREEMENT, model);
    let stop = Stop::AtViolation;
    // The budget must suffice for the search by subsumption, and not for a breadth-first one. That
    // depends on the order of the search.
    let quickly = Options {
        stop,
        without_trace: true,
        ..subsuming(OWN_SEARCH)
    };
    let enough = search(&check.model(), quickly, &mut ignore_progress).unique + 1;
    let report = run(
        &check,
        Options {
            states_max: Some(enough),
            ..subsuming(OWN_SEARCH)
        },
    );
    let trace = report.trace.expect("the bug is found");
    assert!(trace.contains("others may be shorter"), "{trace}");
    assert_eq!(
        report
            .counterexample
            .map(|counterexample| counterexample.steps.len()),
        Some(16)
    );
}

#[test]
fn a_check_subsumes_unless_its_model_is_small_or_it_is_told_not_to() {
    let unpinned = |name| {
        let model = raft::protocol().check(name).expect("a model").model();
        Check::holds(move || model.clone())
    };
    let default = Options {
        samples: 0,
        ..Settings::default().options
    };
    let never = Options {
        subsumption: Subsumption::Never,
        ..default
    };
    let small = run(&unpinned("crash"), default);
    assert_eq!((small.cores, small.unique), (None, 8_419));
    let large = run(&unpinned("leases"), default);
    assert_eq!((large.cores, large.unique), (Some(2_256), 2_356));

    let pinned = Table::stored().pin(raft::protocol());
    let all = run(pinned.check("leases").expect("a model"), never);
    assert_eq!((all.unique, all.generated), (1_549_088, 12_555_909));
    assert_eq!(
        (all.cores, all.mismatch, all.no_subsumption),
        (None, None, None)
    );

    let model = pinned.check("leases").expect("a model").model();
    let wrong = Check::holds_by_subsumption(move || model.clone()).pinned(Counts::Subsumed {
        cores: 2_256,
        maximal: 2_355,
    });
    assert_eq!(
        run(&wrong, default).mismatch.as_deref(),
        Some(
            "expected 2256 cores and 2355 maximal states, found 2256 cores and 2356 maximal states"
        )
    );
}

fn resume(
    model: &DynModel,
    folder: &Path,
    threads: usize,
    states: usize,
) -> Result<Outcome, String> {
    let workers = Workers {
        threads,
        processes: None,
        checkpoint: Some(folder.into()),
    };
    let options = Options {
        states_max: Some(states),
        memory: Some(10_000),
        ..subsuming(OWN_SEARCH)
    };
    Ok(search_with(model, options, &workers, &mut ignore_progress)?)
}

fn symmetric_model() -> DynModel {
    let protocol = quorum_register::protocol();
    protocol.check("two-writers").expect("a model").model()
}

#[test]
fn a_search_by_subsumption_resumes_with_any_number_of_workers() {
    let model = symmetric_model().without_liveness();
    let whole = subsume(&model, OWN_SEARCH);
    let folder = tempfile::tempdir().unwrap();
    let resume = |threads, states| resume(&model, folder.path(), threads, states).unwrap();
    for (threads, states) in [
        (2, 0),
        (1, 300),
        (3, whole.unique / 8),
        (2, whole.unique / 2),
    ] {
        assert!(resume(threads, states).waiting > 0);
    }
    assert!(
        resume(1, 0).unique >= whole.unique / 2,
        "it does not start again"
    );
    for (threads, states) in [(3, usize::MAX), (1, 0)] {
        let outcome = resume(threads, states);
        assert_eq!(outcome.subsumed, whole.subsumed);
        assert_eq!(outcome.verdict, Verdict::Pass);
    }
    let files = fs::read_dir(folder.path().join("subsumption")).unwrap();
    assert_eq!(files.count(), 2, "the manifest and the lock");
}

#[test]
fn a_damaged_checkpoint_of_a_search_by_subsumption_is_refused() {
    let model = symmetric_model().only(&[]);
    let folder = tempfile::tempdir().unwrap();
    resume(&model, folder.path(), 1, 500).unwrap();
    for file in fs::read_dir(folder.path().join("subsumption")).unwrap() {
        let path = file.unwrap().path();
        let sound = fs::read(&path).unwrap();
        let Some((last, rest)) = sound.split_last() else {
            continue;
        };
        for damaged in [&[], rest, &[rest, &[last ^ 1]].concat()] {
            fs::write(&path, damaged).unwrap();
            let refusal = resume(&model, folder.path(), 2, 0).unwrap_err();
            assert!(refusal.contains("remove that folder"), "{refusal}");
        }
        fs::write(&path, sound).unwrap();
    }
}
