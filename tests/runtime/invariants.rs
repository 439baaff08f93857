//! The share of a deployed node's time that its invariant gets, measured by a simulated CPU clock.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use quorate_machine::{Input, Machine, Never, NodeId, Outbox, State};
use quorate_runtime::{InvariantBudget, Runner};

thread_local! {
    static CPU_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Counts its calls. Its invariant takes `cost`, and is false from the call `BROKEN_AT` on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Counter {
    cost: Duration,
    has_remedy: bool,
}

const BROKEN_AT: u32 = 100_123;
/// The time between two batches.
const INTERVAL: Duration = Duration::from_micros(100);

impl Machine for Counter {
    type Call = ();
    type Message = Never;
    type Timer = Never;
    type Event = Never;
    type Durable = u32;
    type Volatile = ();

    fn boot(&self, _: &mut u32, _: &mut Outbox<Self>) {}

    fn on_call(&self, state: &mut State<Self>, (): (), _: &mut Outbox<Self>) {
        state.durable += 1;
    }

    fn on_message(&self, _: &mut State<Self>, _: NodeId, _: Never, _: &mut Outbox<Self>) {}

    fn on_timer(&self, _: &mut State<Self>, _: Never, _: &mut Outbox<Self>) {}

    fn delay(&self, timer: &Never) -> Range<Duration> {
        match *timer {}
    }

    fn holds(&self, state: &State<Self>) -> bool {
        CPU_TIME.set(CPU_TIME.get() + self.cost);
        state.durable < BROKEN_AT
    }

    fn remedy(&self, state: &State<Self>) -> Option<String> {
        (self.has_remedy && state.durable >= BROKEN_AT).then(|| "count less".into())
    }
}

/// The call at which a busy node stops.
fn stops_at(cost: Duration, has_remedy: bool) -> u32 {
    let (mut node, _) = Runner::boot(Counter { cost, has_remedy }, NodeId(0), 0, 1).unwrap();
    node.set_invariant_budget(InvariantBudget::with_clock(|| CPU_TIME.get()));
    CPU_TIME.set(Duration::ZERO);
    (1..2 * BROKEN_AT)
        .find(|call| node.run_batch(INTERVAL * *call, [Input::Call(())]).is_err())
        .expect("the violation is found")
}

#[test]
fn a_cheap_invariant_is_checked_after_every_batch() {
    let cost = Duration::from_micros(20);
    assert_eq!(stops_at(cost, false), BROKEN_AT);
    assert_eq!(CPU_TIME.get(), cost * BROKEN_AT);
}

#[test]
fn a_costly_invariant_gets_a_hundredth_of_the_time_and_still_stops_the_node() {
    for cost in [1, 5, 50].map(Duration::from_millis) {
        let call = stops_at(cost, false);
        assert!(
            INTERVAL * (call - BROKEN_AT) <= cost * 100,
            "{cost:?}: {call}"
        );
        // A node may be one second and one check in debt, and 20 µs of each check are free.
        let allowed = (INTERVAL * call + Duration::from_secs(1)) / 98 + cost;
        assert!(CPU_TIME.get() <= allowed, "{cost:?}: {:?}", CPU_TIME.get());
    }
}

#[test]
fn a_state_with_a_remedy_stops_the_node_at_once_whatever_the_check_costs() {
    assert_eq!(stops_at(Duration::from_millis(50), true), BROKEN_AT);
}

#[test]
fn a_node_that_falls_idle_makes_up_for_the_check_that_it_has_skipped() {
    let counter = Counter {
        cost: Duration::from_millis(50),
        has_remedy: false,
    };
    let (mut node, _) = Runner::boot(counter, NodeId(0), BROKEN_AT - 2, 1).unwrap();
    node.set_invariant_budget(InvariantBudget::with_clock(|| CPU_TIME.get()));
    node.run_batch(Duration::ZERO, [Input::Call(())]).unwrap();
    assert_eq!(node.wakes_at(), None);
    node.run_batch(INTERVAL, [Input::Call(())]).unwrap();
    let due = node.wakes_at().expect("a check is postponed");
    assert!(node.run_batch(due, []).is_err());
}
