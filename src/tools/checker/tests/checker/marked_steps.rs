//! The steps that a counterexample marks, if its model is compared with a correct one.

use quorate_checker::check::Sampling;
use quorate_checker::counterexample::{Counterexample, NO_EVIDENCE};
use quorate_checker::drawing::text::counterexample;
use quorate_checker::prelude::*;
use quorate_checker::saved_trace;
use quorate_checker::tooling::Scaling;

const SMALL: &str = "the count is small";

state! {
    /// Counts the ticks of a timer, and stops at `limit`.
    struct Ticker { limit: u8 }
}

impl Protocol for Ticker {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = ();
    type Durable = u8;
    type Volatile = ();

    fn on_start(&self, node: &mut Node<Self>) {
        node.set_timer(());
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        node.durable = self.limit.min(node.durable + 1);
        node.set_timer(());
    }
}

fn model(limit: u8) -> ModelOf<Ticker> {
    ClusterModel::of("ticker", 1, Ticker { limit }).always(SMALL, |state| {
        state.durable_states().all(|(_, count)| *count < 3)
    })
}

fn run_compared_with(original: fn() -> ModelOf<Ticker>) -> Counterexample {
    let check = Check::violates(SMALL, move || model(5).compared_with(original()));
    check.trace_to("ticker", SMALL).unwrap().unwrap().data
}

fn marks(run: &Counterexample) -> Vec<bool> {
    run.all_steps().map(|step| step.correct.is_some()).collect()
}

#[test]
fn a_wrong_setting_is_marked_and_a_wider_bound_is_not() {
    let run =
        run_compared_with(|| model(2).timers_fire_if("one tick", |node, ()| node.durable < 1));
    assert_eq!(marks(&run), [false, false, true]);
    assert_eq!(run.findings, [NO_EVIDENCE]);
}

#[test]
fn a_setting_that_changes_no_step_is_named() {
    let run = run_compared_with(|| model(4));
    assert_eq!(marks(&run), [false; 3]);
    let findings = run.findings.concat();
    assert!(findings.ends_with(": limit: 4 -> 5."), "{findings}");
}

#[test]
fn a_random_run_is_marked_at_any_size_and_again_when_it_is_replayed() {
    let check = Check::violates(SMALL, || model(5).compared_with(model(2)));
    for nodes in [None, Some(3)] {
        let size = Scaling {
            nodes,
            ..Scaling::default()
        };
        let sampling = Sampling {
            size,
            ..Sampling::of(0..20)
        };
        let report = check.simulate("ticker", &sampling).unwrap();
        assert_eq!(marks(&report.counterexample.unwrap()), [false, false, true]);
        let replayed = saved_trace::replay("ticker", &check.model(), &report.trace.unwrap());
        assert_eq!(marks(&replayed.unwrap().run), [false, false, true]);
    }
}

#[test]
fn a_violation_in_the_first_state_shows_that_state() {
    const COUNTED: &str = "something is counted";
    let check = Check::violates(COUNTED, || {
        model(5).always(COUNTED, |state| {
            state.durable_states().all(|(_, count)| *count > 0)
        })
    });
    let counterexample = counterexample(&check.trace("ticker").unwrap().unwrap().data);
    assert!(
        counterexample.contains("n0: durable = 0"),
        "{counterexample}"
    );
    assert!(
        counterexample.contains("The evidence:\n  n0 has durable = 0"),
        "{counterexample}"
    );
}
