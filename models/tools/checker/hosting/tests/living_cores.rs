//! Cores that stay alive between steps.

use std::cell::Cell;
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

/// Counts calls in a core that is not `Send`.
#[derive(Default)]
struct Counter {
    /// A mistake: the count is in a thread-local variable, which each start resets.
    shares_count: bool,
    starts: Arc<AtomicUsize>,
}

impl Library for Counter {
    type Core = Rc<u8>;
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

    fn step(&self, core: &mut Rc<u8>, _: Input<Self>, _: &mut Io<Self>) -> Fallible {
        let before = if self.shares_count {
            SHARED.get()
        } else {
            **core
        };
        SHARED.set(before + 1);
        *core = Rc::new(before + 1);
        Ok(())
    }

    fn view(&self, core: &Rc<u8>) -> u8 {
        **core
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

/// If each run of a step began with a new core, the audits would need over 1,600 starts.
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
fn cores_that_share_state_are_not_deterministic() {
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
    /// Each core of [`Large`] holds a copy of this pointer, which thus counts them.
    static TOKEN: Rc<()> = Rc::default();
}

/// A library for which a thread has room for only one core.
struct Large;

impl Library for Large {
    type Core = Rc<()>;
    type Call = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type View = ();

    const KEEPS_CORES_ALIVE: bool = false;

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<Self::Core> {
        let core = TOKEN.with(Clone::clone);
        assert_eq!(Rc::strong_count(&core), 2, "another core is alive");
        Ok(core)
    }

    fn step(&self, _: &mut Self::Core, _: Input<Self>, _: &mut Io<Self>) -> Fallible {
        Ok(())
    }
}

#[test]
fn no_core_stays_alive_if_the_glue_says_so() {
    let world = Cluster::new(2, Large).client([(), ()]).world("large");
    world.assert_holds();
}

/// Adds a drawn number at each tick, and counts its steps.
struct Ticking(Arc<AtomicUsize>);

impl Library for Ticking {
    type Core = usize;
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
        assert_eq!(*sum, 0, "only a new core is asked for its digest");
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
    type Core = usize;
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
