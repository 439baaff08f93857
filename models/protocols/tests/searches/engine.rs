//! Both searches against brute force on random models, and quorate's own with several workers.

use std::fs;
use std::path::Path;

use proptest::prelude::*;
use quorate_checker::brute_force::{Counts, compare, count};
use quorate_checker::check::{Count, Engine, Settings};
use quorate_checker::engine::{
    Options, Outcome, Stop, Verdict, Workers, example, ignore_progress, search, search_with,
};
use quorate_checker::error::CheckError;
use quorate_checker::plain_model::PlainModel;
use quorate_checker::property::Kind;
use quorate_checker::tooling::DynModel;
use quorate_checker::tooling::network::Hosts;
use quorate_checker::trace::replay;
use quorate_models::published::{Stage, two_phase};
use quorate_models::storage::quorum_register;
use quorate_papers_models::counts::Table;
use stateright::{Checker, Model as _};

use crate::random_models::{
    ENGINES, OWN_SEARCH, Plan, RETURNS, RETURNS_BY_SNAPSHOT, as_brute_force, comparing,
    each_search, plan,
};

proptest! {
    #![proptest_config(comparing(750))]

    #[test]
    fn each_search_counts_what_brute_force_counts(plan in plan()) {
        prop_assume!(plan.is_small());
        let expected = count(plan.model());
        let model = plan.model();
        for options in each_search() {
            let outcome = search(&model, options, &mut ignore_progress);
            prop_assert_eq!(&Counts::from(&outcome), &expected, "{:?}", options);
            // The two ways to follow a fair suffix agree.
            let steps = |name| {
                let mut findings = outcome.findings.iter();
                findings.find(|finding| finding.property == name).map(|finding| finding.steps)
            };
            prop_assert_eq!(steps(RETURNS), steps(RETURNS_BY_SNAPSHOT));
        }
    }

    #[test]
    fn a_trace_is_a_shortest_one_and_only_its_end_decides_the_property(plan in plan()) {
        prop_assume!(plan.is_small());
        let model = plan.model();
        let outcome = search(&model, as_brute_force(plan.engine()), &mut ignore_progress);
        for finding in outcome.findings {
            let path = example(&model, finding.property);
            prop_assert_eq!(path.as_ref().map(Vec::len), finding.steps);
            let Some(path) = path else {
                continue;
            };
            let property = model
                .properties()
                .iter()
                .find(|property| property.name == finding.property)
                .expect("findings are of the properties of the model");
            let decides = property.kind == Kind::Sometimes;
            let steps = replay(&model, &path);
            for (at, (state, _)) in steps.iter().enumerate() {
                let is_last = at + 1 == steps.len();
                prop_assert_eq!(model.satisfies(property, state) == decides, is_last);
            }
        }
    }
}

proptest! {
    #![proptest_config(comparing(150))]

    #[test]
    fn several_workers_find_what_one_finds(plan in plan(), threads in 2..5_usize) {
        prop_assume!(plan.is_small());
        let model = DynModel::from(plan.model());
        for (exact, stop) in [
            (false, Stop::Never),
            (true, Stop::Never),
            (false, Stop::AtViolation),
        ] {
            let options = Options { engine: OWN_SEARCH, exact, stop, ..Options::default() };
            let workers = Workers { threads, ..Workers::default() };
            let alone = search(&model, options, &mut ignore_progress);
            let together =
                search_with(&model, options, &workers, &mut ignore_progress).expect("workers");
            prop_assert_eq!(facts(&together), facts(&alone));
        }
    }

    #[test]
    fn stateright_finds_what_the_own_search_finds(plan in plan()) {
        prop_assume!(plan.is_small());
        let model = DynModel::from(plan.model());
        let both = |stop| ENGINES.map(|engine| {
            search(&model, Options { engine, stop, ..Options::default() }, &mut ignore_progress)
        });
        let [theirs, own] = both(Stop::Never);
        prop_assert_eq!(facts(&theirs), facts(&own));
        // stateright expands a part of the level of a violation, which adds to the coverage.
        let [theirs, own] = both(Stop::AtViolation).map(|outcome| {
            let counts = (Counts::from(&outcome), outcome.depth, outcome.waiting);
            (counts, outcome.verdict, outcome.trace)
        });
        prop_assert_eq!(theirs, own);
    }
}

/// Everything in an outcome that does not depend on the number of workers.
pub(crate) fn facts(outcome: &Outcome) -> String {
    let Outcome {
        own_search: _,
        subsumed: _,
        obstacle: _,
        is_trace_shortest: _,
        unique,
        generated,
        depth,
        cut_off,
        waiting,
        unknown_receivers,
        elapsed: _,
        sizes: _,
        coverage,
        without_effect,
        always_met,
        collision: _,
        findings,
        verdict,
        trace,
    } = outcome;
    // Kinds of actions that changed nothing may or may not be known at a verdict.
    let fired = coverage.iter().filter(|fired| 0 < fired.times);
    let coverage: Vec<_> = fired.collect();
    let counts = (unique, generated, depth, cut_off, waiting);
    let results = (coverage, unknown_receivers, findings, verdict, trace);
    // A search that stops early has seen other states with each number of workers.
    let idle = (*verdict == Verdict::Pass).then_some((without_effect, always_met));
    format!("{counts:?} {results:?} {idle:?}")
}

fn violated_model() -> DynModel {
    let model = two_phase(6).always("few messages", |state| state.messages().count() < 9);
    model.into()
}

#[test]
fn both_searches_and_the_plain_definition_agree_on_a_real_protocol() {
    let mut own_search = Settings::default();
    own_search.options.engine = OWN_SEARCH;
    let protocol = Table::stored().pin(quorum_register::protocol());
    for name in [
        "two-replicas",
        "clients-apart",
        "disjoint-quorums",
        "no-retries",
    ] {
        let check = protocol.check(name).expect("a check of the register");
        let theirs = check
            .run(protocol.name, &Settings::default(), &mut ignore_progress)
            .expect("the model is valid");
        assert_eq!(theirs.engine, Engine::Stateright);
        let ours = check
            .run(protocol.name, &own_search, &mut ignore_progress)
            .expect("no other process is needed");
        assert_eq!(theirs.mismatch, None, "{name}");
        assert_eq!(theirs.verdict, ours.verdict, "{name}");
        assert_eq!(theirs.trace, ours.trace, "{name}");
        assert_eq!(ours.mismatch, None, "{name}");
        // The plain definition has replayed the counterexample of a seeded bug.
        let states_max = if ours.trace.is_some() {
            20_000
        } else {
            usize::MAX
        };
        compare(check.model().without_symmetry(), states_max).expect(name);
    }
}

#[test]
fn the_gain_of_reductions_is_counted_up_to_a_budget() {
    let protocol = quorum_register::protocol();
    let check = protocol.check("clients-apart");
    let reductions = check.expect("a model of the register").reductions(130_000);
    assert_eq!(reductions.reduced, Count::Exactly(24_870));
    assert_eq!(reductions.without_symmetry, Some(Count::Exactly(122_202)));
    let Some(Count::MoreThan(with_obsolete)) = reductions.with_obsolete else {
        panic!("{reductions:?}");
    };
    assert!(with_obsolete >= 130_000, "{with_obsolete}");
}

#[test]
fn a_malformed_list_of_hosts_is_refused_with_a_reason() {
    let refusal = |list, process| Hosts::new(list, process).unwrap_err().to_string();
    assert!(refusal("127.0.0.1:1", 0).contains("at least two"));
    assert!(refusal("127.0.0.1:1\nhere\n", 0).contains("\"here\" is no host:port"));
    assert!(refusal("a:1 # here\n\na:1", 0).contains("listed twice"));
    assert!(refusal("a:1\nb:2", 2).contains("there is no process 2"));
}

#[test]
fn a_budget_is_no_verdict() {
    for engine in ENGINES {
        let options = Options {
            engine,
            states_max: Some(100),
            ..Options::default()
        };
        let outcome = search(&two_phase(4), options, &mut ignore_progress);
        assert_eq!(outcome.verdict.to_string(), "INCONCLUSIVE");
        assert!(outcome.unique < 1_568 && 0 < outcome.waiting);
        let options = Options {
            engine,
            stop: Stop::AtViolation,
            ..Options::default()
        };
        let outcome = search(&two_phase(4), options, &mut ignore_progress);
        assert_eq!(outcome.verdict.to_string(), "PASS");
        assert_eq!((outcome.unique, outcome.waiting), (1_568, 0));
    }
}

#[test]
fn a_violation_is_found_without_its_trace() {
    let model = two_phase(4).always("nobody commits", |state| {
        let mut stages = state.running().map(|(_, node)| &node.volatile);
        !stages.any(|stage| *stage == Stage::Committed)
    });
    let found = |engine, without_trace| {
        let options = Options {
            engine,
            stop: Stop::AtViolation,
            without_trace,
            ..Options::default()
        };
        let outcome = search(&model, options, &mut ignore_progress);
        assert_eq!(outcome.verdict.to_string(), "VIOLATION");
        (outcome.findings, outcome.trace.map(|trace| trace.len()))
    };
    for engine in ENGINES {
        let (findings, steps) = found(engine, false);
        assert_eq!(found(engine, true), (findings, None));
        assert!(steps.is_some());
    }
}

#[test]
fn states_that_wait_on_disk_are_expanded() {
    let on_disk = Options {
        memory: Some(0),
        ..Options::default()
    };
    let model = DynModel::from(two_phase(6));
    let outcome = search(&model, on_disk, &mut ignore_progress);
    let in_memory = search(&model, Options::default(), &mut ignore_progress);
    assert_eq!(facts(&outcome), facts(&in_memory));
    let workers = Workers {
        threads: 3,
        ..Workers::default()
    };
    let together = search_with(&model, on_disk, &workers, &mut ignore_progress)
        .expect("there is room on the disk");
    assert_eq!(facts(&together), facts(&in_memory));
    let few = Options {
        states_max: Some(20_000),
        ..on_disk
    };
    let outcome = search(&model, few, &mut ignore_progress);
    assert_eq!(outcome.verdict.to_string(), "INCONCLUSIVE");
    assert!(20_000 <= outcome.unique && 0 < outcome.waiting && outcome.waiting < outcome.unique);
}

/// Searches with checkpoints, and stops after about `states` states.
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
        ..Options::default()
    };
    search_with(model, options, &workers, &mut ignore_progress).map_err(String::from)
}

#[test]
fn a_search_resumes_with_any_number_of_workers() {
    let symmetric = quorum_register::protocol()
        .check("clients-apart")
        .expect("a model")
        .model();
    for model in [&violated_model(), &symmetric] {
        let folder = tempfile::tempdir().expect("a folder");
        let resume =
            |threads, states| resume(model, folder.path(), threads, states).expect("it resumes");
        for (threads, states) in [(2, 0), (1, 300), (3, 6_000), (2, 15_000)] {
            assert!(resume(threads, states).waiting > 0);
        }
        assert!(resume(1, 0).unique > 6_000, "it does not start again");
        let whole = facts(&search(model, Options::default(), &mut ignore_progress));
        assert_eq!(facts(&resume(3, usize::MAX)), whole);
        assert_eq!(facts(&resume(1, 0)), whole, "the result is kept");
        assert_eq!(
            fs::read_dir(&folder).expect("a folder").count(),
            2,
            "the manifest and the lock"
        );
    }
}

#[test]
fn a_damaged_or_foreign_checkpoint_is_refused() {
    let model = two_phase(4);
    let folder = tempfile::tempdir().expect("a folder");
    resume(&model, folder.path(), 1, 200).expect("it starts");
    let refusal = |model| resume(model, folder.path(), 2, 0).expect_err("no verdict");
    let other = two_phase(5);
    assert!(refusal(&other).contains("another model"));
    for file in fs::read_dir(&folder).expect("a folder") {
        let path = file.expect("a file").path();
        let sound = fs::read(&path).expect("a file");
        let Some((last, rest)) = sound.split_last() else {
            continue;
        };
        for damaged in [&[], rest, &[rest, &[last ^ 1]].concat()] {
            fs::write(&path, damaged).expect("a file");
            assert!(
                refusal(&model).contains("remove that folder"),
                "{}",
                path.display()
            );
        }
        fs::write(&path, sound).expect("a file");
    }
    assert_eq!(
        resume(&model, folder.path(), 2, usize::MAX).map(|found| found.unique),
        Ok(1_568)
    );
}

#[test]
fn a_property_that_panics_ends_all_workers() {
    let model = two_phase(6).always("panics", |state| {
        assert!(state.messages().count() < 12);
        true
    });
    // With one thread, the search is stateright's.
    for threads in [1, 3] {
        let workers = Workers {
            threads,
            ..Workers::default()
        };
        let outcome = search_with(&model, Options::default(), &workers, &mut ignore_progress);
        assert!(matches!(outcome, Err(CheckError::Panicked { .. })));
    }
}

#[test]
fn both_searches_have_the_counts_of_the_plain_model_and_examples_are_shortest() {
    let model = || {
        two_phase(3).sometimes("all commit", |state| {
            let stages = state.running().map(|(_, node)| &node.volatile);
            stages.take(3).all(|stage| *stage == Stage::Committed)
        })
    };
    let plain = PlainModel::new(model()).checker().spawn_bfs().join();
    for engine in ENGINES {
        let compiled = search(&model(), as_brute_force(engine), &mut ignore_progress);
        assert_eq!(compiled.verdict, Verdict::Pass);
        assert_eq!(compiled.unique, plain.unique_state_count());
        assert_eq!(compiled.generated, plain.state_count());
        assert_eq!(compiled.depth, plain.max_depth());
    }
    let path = example(&model(), "all commit").expect("all may commit");
    // Three prepare, the manager receives three messages and decides, three receive the decision.
    assert_eq!(path.len(), 10);
    let plain_path = plain.discovery("all commit").expect("all may commit");
    assert!(path.len() <= plain_path.into_actions().len());
}

#[track_caller]
pub(crate) fn assert_equals_brute_force(model: &DynModel) {
    let expected = count(model.clone());
    for engine in ENGINES {
        let outcome = search(model, as_brute_force(engine), &mut ignore_progress);
        assert_eq!(Counts::from(&outcome), expected, "{engine:?}");
    }
}

/// The new client request of a fair suffix causes messages without end, which a request at the next
/// contact may or may not stop.
#[test]
fn endless_deliveries_after_a_new_call_are_a_violation_in_both() {
    let plan = Plan {
        seed: 2_995_124_503_428_611_332,
        nodes: 3,
        messages_max: 2,
        ..Plan::default()
    };
    assert_equals_brute_force(&plan.model());
}

/// Two restarts send different messages, and the arrivals after them leave the same node. Few
/// random models have that.
#[test]
fn fair_suffixes_differ_by_what_a_restart_sends() {
    let plan = Plan {
        seed: 4_378_057_694_035_759_591,
        nodes: 1,
        crashes: 1,
        messages_max: 4,
        ..Plan::default()
    };
    assert_equals_brute_force(&plan.model());
}

/// With one node, the key of a safe history once equalled that of a safe node with another history.
#[test]
fn a_fair_suffix_of_one_node_is_checked_by_its_history() {
    let plan = Plan {
        seed: 4_808_130_858_430_179_153,
        nodes: 1,
        clients: vec![vec![1, 2]],
        crashes: 1,
        messages_max: 2,
        ..Plan::default()
    };
    assert_equals_brute_force(&plan.model());
}
