//! Instances that stay alive between steps.

use std::cell::Cell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_checker::error::Rule;
use quorate_checker::simulation::{Enlarged, Plan as _};
use quorate_checker::tooling::Enlargement;
use quorate_hosting::prelude::*;

thread_local! {
    static SHARED: Cell<u8> = const { Cell::new(0) };
}

/// Counts calls in an instance that is not `Send`.
#[derive(Default)]
struct Counter {
    /// A mistake: the count is in a thread-local variable, which each start resets.
    shares_count: bool,
    starts: Arc<AtomicUsize>,
}

impl Library for Counter {
    type Instance = Rc<u8>;
    type Call = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type View = u8;

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<Rc<u8>> {
        self.starts.fetch_add(1, Ordering::Relaxed);
        SHARED.set(0);
        Ok(Rc::new(0))
    }

    fn step(&self, instance: &mut Rc<u8>, _: Input<Self>, _: &mut Io<Self>) -> Fallible {
        let before = if self.shares_count {
            SHARED.get()
        } else {
            **instance
        };
        SHARED.set(before + 1);
        *instance = Rc::new(before + 1);
        Ok(())
    }

    fn view(&self, instance: &Rc<u8>) -> u8 {
        **instance
    }
}

fn world(glue: Counter) -> LibraryWorld<Counter> {
    Cluster::new(1, glue)
        .client([(); 200])
        .world("test")
        .sometimes("all are counted", |state| {
            views(state).all(|(_, it)| *it == 200)
        })
}

/// If each run of a step began with a new instance, the audits would need over 1,600 starts.
#[test]
fn a_chain_of_steps_needs_fewer_starts_than_steps() {
    let starts = Arc::new(AtomicUsize::new(0));
    let glue = Counter {
        starts: Arc::clone(&starts),
        ..Counter::default()
    };
    world(glue).assert_holds();
    let starts = starts.load(Ordering::Relaxed);
    assert!(starts < 200, "{starts} starts");
}

#[test]
fn instances_that_share_state_are_not_deterministic() {
    let glue = Counter {
        shares_count: true,
        ..Counter::default()
    };
    match world(glue).report() {
        Err(CheckError::Broken { rule, evidence }) => {
            assert_eq!(rule, Rule::Deterministic);
            assert!(evidence.contains("thread-local"), "{evidence}");
        }
        other => panic!("expected a broken rule, got {other:?}"),
    }
}

thread_local! {
    /// Each instance of [`Large`] holds a copy of this pointer, which thus counts them.
    static TOKEN: Rc<()> = Rc::default();
}

/// A library for which a thread has room for only one instance.
struct Large;

impl Library for Large {
    type Instance = Rc<()>;
    type Call = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type View = ();

    const KEEPS_INSTANCES_ALIVE: bool = false;

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<Self::Instance> {
        let instance = TOKEN.with(Clone::clone);
        assert_eq!(Rc::strong_count(&instance), 2, "another instance is alive");
        Ok(instance)
    }

    fn step(&self, _: &mut Self::Instance, _: Input<Self>, _: &mut Io<Self>) -> Fallible {
        Ok(())
    }
}

#[test]
fn no_instance_stays_alive_if_the_glue_says_so() {
    let world = Cluster::new(2, Large).client([(), ()]).world("large");
    world.assert_holds();
}

/// Adds a drawn number at each tick, and counts its steps.
struct Ticking(Arc<AtomicUsize>);

impl Library for Ticking {
    type Instance = usize;
    type Call = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type View = usize;

    fn start(&self, _: Option<()>, io: &mut Io<Self>) -> Fallible<usize> {
        io.set_timer((), Duration::from_millis(20));
        Ok(0)
    }

    fn step(&self, sum: &mut usize, _: Input<Self>, io: &mut Io<Self>) -> Fallible {
        self.0.fetch_add(1, Ordering::Relaxed);
        *sum += 1 + choose(100);
        io.set_timer((), Duration::from_millis(20));
        Ok(())
    }

    fn view(&self, sum: &usize) -> usize {
        *sum
    }

    fn digest(&self, sum: &usize) -> Option<String> {
        assert_eq!(*sum, 0, "only a new instance is asked for its digest");
        None
    }
}

#[test]
fn a_simulation_has_no_budgets_and_takes_each_step_once() {
    let taken = Arc::new(AtomicUsize::new(0));
    let cluster = Cluster::new(1, Ticking(Arc::clone(&taken))).timer_budget(pattern!(()), 1);
    let plan = Enlarged::new(&cluster.world("ticking"), Enlargement::default()).unwrap();
    let steps = plan.run(0).unwrap().of("steps");
    assert!(steps > 1, "{steps} steps");
    // The first step that draws is taken twice, since the run learns only then that it needs coins.
    assert_eq!(taken.load(Ordering::Relaxed) as u64, steps + 1);
}

/// Shows the number of nodes that its cluster has.
struct Census;

impl Library for Census {
    type Instance = usize;
    type Call = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type View = usize;

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<usize> {
        Ok(0)
    }

    fn step(&self, count: &mut usize, _: Input<Self>, io: &mut Io<Self>) -> Fallible {
        *count = io.nodes().len();
        Ok(())
    }

    fn view(&self, count: &usize) -> usize {
        *count
    }
}

#[test]
#[should_panic(expected = "\"no fifth node counts five\" is violated")]
fn a_simulation_adds_nodes_that_know_the_larger_cluster_and_are_called() {
    let world = Cluster::new(2, Census).client([()]).world("census");
    let world = world.always("no fifth node counts five", |state| {
        views(state).all(|(id, count)| id != NodeId(4) || *count != 5)
    });
    world.assert_holds_in_simulation(4, 1);
    world.assert_holds_in_simulation(5, 1);
}

/// The way in which a [`Moody`] library is not deterministic.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Leak {
    None,
    /// The order of a hash set shows in a message.
    Message,
    /// The order shows in the view alone.
    View,
    /// The order shows on the disk alone.
    Disk,
    /// The nodes count their calls in one thread-local variable, which each start resets.
    SharedCount,
}

struct Moody(Leak);

impl Moody {
    fn any_element_if(&self, leak: Leak) -> u8 {
        let any = HashSet::from([0, 1]).into_iter().next();
        any.filter(|_| self.0 == leak).unwrap_or(0)
    }
}

impl Library for Moody {
    type Instance = u8;
    type Call = ();
    type Message = u8;
    type Timer = ();
    type Durable = u8;
    type View = u8;

    fn start(&self, _: Option<u8>, _: &mut Io<Self>) -> Fallible<u8> {
        SHARED.set(0);
        Ok(0)
    }

    fn step(&self, calls: &mut u8, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        if let Input::Call(()) = input {
            SHARED.set(SHARED.get() + 1);
            *calls = if self.0 == Leak::SharedCount {
                SHARED.get()
            } else {
                *calls + 1
            };
            // Draws are no leak, since a run records their outcomes.
            let to = NodeId(choose(2) as u64);
            io.send(to, self.any_element_if(Leak::Message));
        }
        Ok(())
    }

    // The leaks begin after the start, which is tested on its own.

    fn durable(&self, calls: &u8) -> Option<u8> {
        Some(calls * self.any_element_if(Leak::Disk))
    }

    fn view(&self, calls: &u8) -> u8 {
        calls * (1 - self.any_element_if(Leak::View))
    }
}

#[test]
fn a_simulation_reports_a_library_that_is_not_deterministic() {
    let simulate = |leak| {
        let cluster = Cluster::new(2, Moody(leak)).random_calls(|_| ());
        crate::try_to_simulate(&cluster.world("moody").crashes(0..2, 1), 0..5)
    };
    assert_eq!(simulate(Leak::None).unwrap().mismatch, None);
    for leak in [Leak::Message, Leak::View, Leak::Disk, Leak::SharedCount] {
        match simulate(leak) {
            Err(CheckError::Broken { rule, evidence }) => {
                assert_eq!(rule, Rule::Deterministic);
                assert!(evidence.contains("another time"), "{evidence}");
            }
            other => panic!("{leak:?}: expected a broken rule, got {other:?}"),
        }
    }
}

/// Each step is taken in its run, once more with the outcomes that its draws had there, and then in
/// the second run. To repeat single steps would take a number that grows with the square.
#[test]
fn the_test_of_determinism_replays_no_inputs() {
    let taken = Arc::new(AtomicUsize::new(0));
    let world = Cluster::new(1, Ticking(Arc::clone(&taken))).world("ticking");
    let steps = crate::simulate(&world, 0..1).generated;
    assert!(steps > 10, "{steps} steps");
    let taken = taken.load(Ordering::Relaxed);
    assert!(taken <= 3 * steps + 1, "{taken} inputs for {steps} steps");
}
