//! The choice between stateright's search and quorate's own, and the ends of stateright's search.

use std::ops::ControlFlow;

use quorate_checker::brute_force::{self, Counts};
use quorate_checker::check::{Engine, Report, Settings};
use quorate_checker::engine::{
    Choice, Options, Outcome, Progress, Reason, STATERIGHT_DEPTH_MAX, Stop, Subsumption, Verdict,
    ignore_progress, search,
};
use quorate_checker::error::CheckError;
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;

const OWN_SEARCH: Choice = Choice::Quorate(Reason::Requested);

/// The settings that select quorate's own search, on one thread.
pub(crate) fn own_search() -> Settings {
    let mut settings = Settings::default();
    settings.options.engine = OWN_SEARCH;
    settings
}

/// Checks a model with stateright. quorate's own search must give the same result, and the plain
/// definitions of a step and of a fair suffix must agree with the compiled ones.
#[track_caller]
pub(crate) fn check_and_compare(
    protocol: &str,
    model: impl Into<DynModel>,
) -> Result<Report, CheckError> {
    let model: DynModel = model.into();
    let check = Check::holds(move || model.clone());
    let report = check.run(protocol, &Settings::default(), &mut ignore_progress)?;
    assert_eq!(report.engine, Engine::Stateright);
    let own = check.run(protocol, &own_search(), &mut ignore_progress);
    let own = own.expect("only quorate's own search has no verdict");
    assert_eq!(own.verdict, report.verdict);
    assert_eq!(own.mismatch, report.mismatch);
    assert_eq!(own.trace, report.trace);
    assert_eq!(
        (own.unique, own.generated),
        (report.unique, report.generated)
    );
    // A wrong protocol may have no end. The plain definition has replayed its counterexample.
    let states_max = if report.trace.is_some() {
        2_000
    } else {
        usize::MAX
    };
    brute_force::compare(check.model().without_symmetry(), states_max).unwrap();
    Ok(report)
}

state! {
    /// Each node counts its own ticks, up to the limit.
    struct Counter { limit: usize }
}

impl Protocol for Counter {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type Volatile = usize;

    fn on_start(&self, node: &mut Node<Self>) {
        node.set_timer(());
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        node.volatile += 1;
        if node.volatile < self.limit {
            node.set_timer(());
        }
    }
}

const AVOIDS: &str = "the forbidden counts are never reached";

/// A model with `(limit + 1).pow(nodes)` states.
fn counters(nodes: usize, limit: usize) -> ModelOf<Counter> {
    ClusterModel::of("counters", nodes, Counter { limit }).only(&[])
}

/// Counters that violate [`AVOIDS`] in the one state with these `counts`.
fn avoiding<const NODES: usize>(counts: [usize; NODES], limit: usize) -> ModelOf<Counter> {
    counters(NODES, limit).always(AVOIDS, move |state| {
        !state.running().map(|(_, node)| node.volatile).eq(counts)
    })
}

/// The number of states, or with subsumption of maximal ones. Counters send no messages, so all
/// their states are maximal.
fn states(outcome: &Outcome) -> usize {
    outcome
        .subsumed
        .map_or(outcome.unique, |subsumed| subsumed.maximal)
}

/// The options of stateright's breadth-first search, and of its depth-first search.
fn both_orders() -> [Options; 2] {
    [Subsumption::Never, Subsumption::Always].map(|subsumption| Options {
        subsumption,
        ..Options::default()
    })
}

/// The outcome of a search, and the handovers that it has announced.
fn search_and_watch(model: &DynModel, options: Options) -> (Outcome, Vec<Reason>) {
    let mut handovers = Vec::new();
    let outcome = search(model, options, &mut |progress: &Progress| {
        handovers.extend(progress.handover);
        ControlFlow::Continue(())
    });
    (outcome, handovers)
}

#[test]
fn stateright_leaves_only_counterexamples_and_eventually_to_the_own_search() {
    let ends = counters(2, 3).eventually("all count to three", |state| {
        state.running().all(|(_, node)| node.volatile == 3)
    });
    for (model, verdict, reasons) in [
        (avoiding([4, 4], 3), Verdict::Pass, vec![]),
        (
            avoiding([2, 1], 3),
            Verdict::Violation { property: AVOIDS },
            vec![Reason::Counterexample],
        ),
        (ends, Verdict::Pass, vec![Reason::Eventually]),
    ] {
        let report = check_and_compare("counters", model).unwrap();
        assert_eq!((report.verdict, report.own_search), (verdict, reasons));
    }
}

#[test]
fn a_report_says_why_the_own_search_has_replaced_stateright() {
    let folder = tempfile::tempdir().unwrap();
    let with = |change: &dyn Fn(&mut Settings)| {
        let mut settings = Settings::default();
        change(&mut settings);
        settings
    };
    let threads = with(&|settings| settings.workers.threads = 2);
    let exact = with(&|settings| settings.options.exact = true);
    let memory = with(&|settings| settings.options.memory = Some(10_000));
    let checkpoint = with(&|settings| settings.workers.checkpoint = Some(folder.path().into()));
    let check = || Check::holds(|| counters(2, 3));
    for (check, settings, reason) in [
        (check(), own_search(), Reason::Requested),
        (check(), threads, Reason::Threads),
        (check(), exact, Reason::Exact),
        (check(), memory, Reason::Memory),
        (check(), checkpoint, Reason::Checkpoint),
        (check().deep(), Settings::default(), Reason::Large),
    ] {
        let report = check.run("counters", &settings, &mut ignore_progress);
        let report = report.unwrap();
        assert_eq!(report.own_search, [reason]);
        assert_eq!(report.engine, Engine::Quorate, "{reason:?}");
        assert_eq!((report.verdict, report.unique), (Verdict::Pass, 16));
    }
}

#[test]
fn stateright_keeps_a_deep_check_and_several_threads_if_it_is_asked_for() {
    let mut settings = Settings::default();
    settings.options.engine = Choice::Stateright;
    settings.workers.threads = 2;
    let check = Check::holds(|| counters(2, 3)).deep();
    let report = check.run("counters", &settings, &mut ignore_progress);
    let report = report.unwrap();
    assert_eq!(
        (report.engine, report.own_search),
        (Engine::Stateright, vec![])
    );
}

const LONG: usize = STATERIGHT_DEPTH_MAX + 10;

#[test]
fn a_long_path_is_handed_over_unless_stateright_is_asked_for() {
    let model = counters(1, LONG);
    for options in both_orders() {
        for (engine, reasons) in [
            (Choice::Automatic, vec![Reason::LongPaths]),
            (Choice::Stateright, vec![]),
        ] {
            let (outcome, handovers) = search_and_watch(&model, Options { engine, ..options });
            assert_eq!(handovers, reasons);
            assert_eq!(states(&outcome), LONG + 1);
            assert_eq!(outcome.generated, LONG + 1);
            assert_eq!(outcome.verdict, Verdict::Pass);
            assert_eq!(Vec::from_iter(outcome.own_search), reasons);
        }
    }
}

#[test]
fn a_violation_at_the_end_of_a_long_path_is_found_after_the_handover() {
    let model = avoiding([LONG], usize::MAX);
    let options = Options {
        stop: Stop::AtViolation,
        ..Options::default()
    };
    let (outcome, handovers) = search_and_watch(&model, options);
    assert_eq!(handovers, [Reason::LongPaths]);
    assert_eq!(outcome.verdict, Verdict::Violation { property: AVOIDS });
    assert_eq!(outcome.trace.as_ref().map(Vec::len), Some(LONG));

    let by_stateright = Options {
        engine: Choice::Stateright,
        without_trace: true,
        ..options
    };
    let (theirs, handovers) = search_and_watch(&model, by_stateright);
    assert_eq!(handovers, []);
    assert_eq!(Counts::from(&theirs), Counts::from(&outcome));
}

/// A depth-first search follows one endless path, and never comes back to the violation.
#[test]
fn subsumption_finds_a_shallow_violation_of_an_endless_model() {
    let options = Options {
        subsumption: Subsumption::Always,
        stop: Stop::AtViolation,
        // Without this limit, the test would hang instead of failing.
        states_max: Some(10_000),
        ..Options::default()
    };
    let (outcome, handovers) = search_and_watch(&avoiding([3, 1], usize::MAX), options);
    assert_eq!(outcome.verdict, Verdict::Violation { property: AVOIDS });
    assert_eq!(outcome.trace.map(|trace| trace.len()), Some(4));
    assert_eq!(handovers, [Reason::LongPaths]);
}

/// By itself, stateright stops as soon as every property is decided.
#[test]
fn a_model_without_an_undecided_property_is_searched_completely() {
    const RUNS: &str = "a node runs";
    let model = counters(2, 3).sometimes(RUNS, |state| state.running().count() > 0);
    for names in [&[RUNS][..], &[]] {
        let model = model.clone().only(names);
        assert_eq!(model.properties().len(), names.len());
        for options in both_orders() {
            let outcome = search(&model, options, &mut ignore_progress);
            assert!(outcome.own_search.is_empty());
            assert_eq!((states(&outcome), outcome.verdict), (16, Verdict::Pass));
        }
    }
}

/// stateright calls a search done whatever has ended it.
#[test]
fn a_search_that_is_stopped_at_any_report_of_progress_is_inconclusive() {
    let model = counters(3, 10);
    for options in both_orders() {
        let stop_at = |last: usize| {
            let mut reports = 0;
            let outcome = search(&model, options, &mut |_: &Progress| {
                reports += 1;
                if reports < last {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
            (outcome.verdict, reports)
        };
        let (verdict, reports) = stop_at(usize::MAX);
        assert_eq!(verdict, Verdict::Pass);
        assert!(reports > 1, "{reports}");
        for last in 1..=reports {
            let (verdict, _) = stop_at(last);
            assert!(
                matches!(verdict, Verdict::Inconclusive { waiting: 1.., .. }),
                "{verdict:?} at report {last}"
            );
        }
    }
}

#[test]
fn an_initial_state_outside_the_boundary_is_inconclusive() {
    let model = counters(2, 3).within("no node runs", |state| state.running().count() == 0);
    for options in both_orders() {
        for engine in [Choice::Stateright, OWN_SEARCH] {
            let outcome = search(&model, Options { engine, ..options }, &mut ignore_progress);
            let verdict = Verdict::Inconclusive {
                cut_off: 1,
                waiting: 0,
            };
            assert_eq!((outcome.unique, outcome.verdict), (0, verdict));
        }
    }
    assert_eq!(brute_force::compare(model.into(), 100), Ok(true));
}
