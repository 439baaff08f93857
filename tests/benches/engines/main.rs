//! Engines compared on the same states: `cargo bench -p quorate-tests --bench engines`.
//!
//! Each engine has one thread and is measured in CPU time, which a busy machine disturbs less. Only the last
//! section, one worker against two, is in wall-clock time and needs an idle machine. Runs of the engines
//! alternate, the median counts, and every run must find the expected number of states. The times
//! of 56b6ce3 were recorded on one idle core of another machine, so a ratio to them compares the machines, too.
//!
//! - `-- --quick`: small state spaces, once: a test, not a measurement.
//! - `-- --large`: two-phase commit with nine resource managers as well.

mod abd;
mod spin;
mod two_phase;

use std::fmt::Debug;
use std::hash::Hash;

use std::time::{Duration, Instant};

use cpu_time::ProcessTime;
use quorate_checker::check::Expected;
use quorate_checker::engine::{Options, Verdict, Workers, ignore_progress, search_with};
use quorate_checker::reference::Reference;
use quorate_checker::world::AnyWorld;
use quorate_models::{reference_models, registry};
use stateright::{Checker, Model};

use abd::Size;
use spin::Pan;
use two_phase::TwoPhase;

/// The result of one run.
struct Run {
    unique: usize,
    time: Duration,
}

struct Engine {
    name: &'static str,
    run: Box<dyn Fn() -> Run>,
}

/// A state space and the engines that explore it. The first engine is the baseline, unless one is recorded.
struct Space {
    name: String,
    /// The seconds of 56b6ce3.
    recorded: Option<f64>,
    unique: usize,
    engines: Vec<Engine>,
}

/// stateright on a model written for it.
const BY_HAND: [&str; 2] = ["stateright BFS", "stateright DFS"];

/// As in `cargo model`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    arguments.retain(|argument| *argument != "--bench"); // Cargo adds it.
    let (is_quick, is_large) = match arguments[..] {
        [] => (false, false),
        ["--quick"] => (true, false),
        ["--large"] => (false, true),
        _ => {
            eprintln!("usage: engines [--quick | --large]");
            std::process::exit(2);
        }
    };
    if is_quick {
        compare(&two_phase_commit(6), 1);
        compare(&register(abd::SMALL), 1);
        compare(&workers("register", "regular", None), 1);
        return;
    }
    compare(&two_phase_commit(8), 3);
    compare(&register(abd::MEDIUM), 3);
    if is_large {
        compare(&two_phase_commit(9), 3);
    }
    for (protocol, world, recorded) in [
        ("register", "two-writers-two-readers", Some(6.4)),
        ("raft", "three-terms", Some(21.9)),
        ("pbft", "three-views", Some(9.9)),
        ("database", "two-writers", None),
    ] {
        compare(&workers(protocol, world, recorded), 3);
    }
}

fn two_phase_commit(resources: usize) -> Space {
    let mut engines = Vec::from(stateright(BY_HAND, move || TwoPhase { resources }));
    engines.extend(quorate(move || {
        reference_models::two_phase(resources).into()
    }));
    match Pan::compile(resources) {
        Ok(pan) => engines.push(Engine {
            name: "Spin DFS",
            run: Box::new(move || pan.run().expect("pan searches everything")),
        }),
        Err(error) => println!("without Spin: {error}"),
    }
    Space {
        name: format!("two-phase commit, {resources} resource managers; CPU time"),
        recorded: None,
        unique: two_phase::states(resources),
        engines,
    }
}

fn register(size: Size) -> Space {
    let Size { servers, puts, .. } = size;
    let mut engines = Vec::from(stateright(BY_HAND, move || abd::model(size)));
    engines.extend(quorate(move || abd::world(size)));
    Space {
        name: format!("ABD register, {servers} servers, clients that put {puts:?} times; CPU time"),
        recorded: None,
        unique: size.states,
        engines,
    }
}

/// One worker and two on a world of the registry.
fn workers(protocol: &str, name: &str, recorded: Option<f64>) -> Space {
    let registry = registry();
    let found = registry.iter().find(|known| known.name == protocol);
    let check = found.and_then(|protocol| protocol.check(name));
    let check = check.expect("the registry has this world");
    let Expected::Holds { unique, .. } = check.expected else {
        panic!("the states of {name} are not counted");
    };
    let world = check.world();
    let engine = |name, threads| {
        let world = world.clone();
        let run = Box::new(move || {
            let start = Instant::now();
            let unique = explore(world.clone(), false, threads);
            let time = start.elapsed();
            Run { unique, time }
        });
        Engine { name, run }
    };
    Space {
        name: format!("{protocol}, {name}; wall-clock time"),
        recorded,
        unique,
        engines: vec![engine("one worker", 1), engine("two workers", 2)],
    }
}

/// stateright's breadth-first and depth-first search, on one thread.
fn stateright<M>(names: [&'static str; 2], model: impl Fn() -> M + Copy + 'static) -> [Engine; 2]
where
    M: Model<State: Clone + Debug + Hash + PartialEq + Send + Sync> + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq,
{
    fn count<M>(checker: impl Checker<M>) -> usize
    where
        M: Model<State: Clone + Debug + Hash + PartialEq, Action: Clone + Debug + PartialEq>,
    {
        checker.assert_properties();
        checker.unique_state_count()
    }
    let checker = move || model().checker().threads(1);
    [
        Engine::new(names[0], move || count(checker().spawn_bfs().join())),
        Engine::new(names[1], move || count(checker().spawn_dfs().join())),
    ]
}

/// A world in stateright and in our engine.
fn quorate(world: impl Fn() -> AnyWorld + Copy + 'static) -> impl Iterator<Item = Engine> {
    let names = ["stateright BFS, World", "stateright DFS, World"];
    let reference = stateright(names, move || Reference::new(world()));
    let ours = [
        Engine::new("quorate", move || explore(world(), false, 1)),
        Engine::new("quorate, exact", move || explore(world(), true, 1)),
    ];
    reference.into_iter().chain(ours)
}

/// Our engine, which keeps fingerprints as stateright does, or whole states if `exact`.
fn explore(world: AnyWorld, exact: bool, threads: usize) -> usize {
    let options = Options {
        exact,
        ..Options::default()
    };
    let workers = Workers {
        threads,
        ..Workers::default()
    };
    let outcome = search_with(&world, options, &workers, &mut ignore_progress);
    let outcome = outcome.expect("threads can be started");
    assert_eq!(outcome.verdict, Verdict::Exhausted);
    outcome.unique
}

impl Engine {
    /// An engine in this process, measured in CPU time.
    fn new(name: &'static str, explore: impl Fn() -> usize + 'static) -> Self {
        let run = Box::new(move || {
            let start = ProcessTime::now();
            let unique = explore();
            let time = start.elapsed();
            Run { unique, time }
        });
        Self { name, run }
    }
}

/// Runs the engines in turns, `repeats` times, and prints the median of each.
fn compare(space: &Space, repeats: usize) {
    let mut times = vec![Vec::new(); space.engines.len()];
    for _ in 0..repeats {
        for (engine, times) in space.engines.iter().zip(&mut times) {
            let Run { unique, time } = (engine.run)();
            assert_eq!(unique, space.unique, "{}, {}", space.name, engine.name);
            times.push(time);
        }
    }
    println!("{}, {} states", space.name, space.unique);
    println!("  {:22} {:>9} {:>10} {:>7}", "", "s", "states/s", "speed");
    let mut baseline = space.recorded.map(Duration::from_secs_f64);
    if let Some(seconds) = space.recorded {
        println!("  {:22} {seconds:>9.3}", "56b6ce3, recorded");
    }
    for (engine, mut times) in space.engines.iter().zip(times) {
        times.sort();
        let median = times[repeats / 2].max(Duration::from_millis(1));
        let seconds = median.as_secs_f64();
        let rate = space.unique as u128 * 1_000 / median.as_millis();
        let speed = baseline.get_or_insert(median).div_duration_f64(median);
        println!(
            "  {:22} {seconds:>9.3} {rate:>10} {speed:>6.1}x",
            engine.name
        );
    }
    println!();
}
