//! Engines compared: `cargo bench -p quorate-tests --bench engines`.
//!
//! On the reference models each engine has one thread and is measured in CPU time, which a busy
//! machine disturbs less. Runs of the engines alternate, the median counts, and every run must find
//! the expected number of states. Then one worker is compared with two, in wall-clock time, and the
//! search by subsumption with an earlier commit (`baseline.rs`).
//!
//! - `-- --quick`: small state spaces, once: a test, not a measurement.
//! - `-- --large`: two-phase commit with nine resource managers as well.
//! - `-- --subsumption`: only the comparison with the earlier commit, which takes half an hour.
//! - `-- --subsumption --quick`: the same without the whole of `cargo model check`, in three
//!   minutes.

mod abd;
mod baseline;
mod spin;
mod two_phase;

use std::fmt::Debug;
use std::hash::Hash;
use std::rc::Rc;
use std::time::Duration;

use cpu_time::ProcessTime;
use quorate_checker::check::{Expected, Settings};
use quorate_checker::engine::{Options, Verdict, ignore_progress, search};
use quorate_checker::reference::Reference;
use quorate_checker::world::AnyWorld;
use quorate_models::registry;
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

/// A state space and the engines that explore it. The first engine is the baseline.
struct Space {
    name: String,
    /// The number of states that each engine must find.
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
        ["--subsumption"] => return baseline::compare(true),
        ["--subsumption", "--quick"] => return baseline::compare(false),
        _ => {
            eprintln!("usage: engines [--quick | --large | --subsumption [--quick]]");
            std::process::exit(2);
        }
    };
    if is_quick {
        compare(&two_phase_commit(6), 1);
        compare(&register(abd::SMALL), 1);
        compare(&workers("register", "regular"), 1);
        return;
    }
    compare(&two_phase_commit(8), 3);
    compare(&register(abd::MEDIUM), 3);
    if is_large {
        compare(&two_phase_commit(9), 3);
    }
    for (protocol, world) in [
        ("register", "two-writers-two-readers"),
        ("raft", "three-terms"),
        ("pbft", "three-views"),
        ("database", "two-writers"),
    ] {
        compare(&workers(protocol, world), 3);
    }
    baseline::compare(true);
}

fn two_phase_commit(resources: usize) -> Space {
    let mut engines = Vec::from(stateright(BY_HAND, move || TwoPhase { resources }));
    engines.extend(quorate(move || {
        quorate_reference_models::two_phase(resources).into()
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
        unique: size.states,
        engines,
    }
}

/// One worker and two on a world of the registry, in the search whose counts are pinned.
fn workers(protocol: &'static str, name: &'static str) -> Space {
    let found = registry().into_iter().find(|known| known.name == protocol);
    let found = Rc::new(found.expect("a protocol"));
    let Some(Expected::Holds(size)) = found.check(name).map(|check| check.expected) else {
        panic!("the states of {name} are not counted");
    };
    let engine = |label, threads| {
        let found = Rc::clone(&found);
        let mut settings = Settings::one_of(usize::MAX);
        settings.workers.threads = threads;
        let run = Box::new(move || {
            let check = found.check(name).expect("a world");
            let report = check.run(protocol, &settings, &mut ignore_progress);
            let report = report.expect("the world has a verdict");
            Run {
                unique: report.unique,
                time: Duration::from_secs_f64(report.seconds),
            }
        });
        Engine { name: label, run }
    };
    Space {
        name: format!("{protocol}, {name}; wall-clock time"),
        unique: size.states(),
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
        Engine::new("quorate", move || explore(&world(), false)),
        Engine::new("quorate, exact", move || explore(&world(), true)),
    ];
    reference.into_iter().chain(ours)
}

/// Our engine, which keeps fingerprints as stateright does, or whole states if `exact`.
fn explore(world: &AnyWorld, exact: bool) -> usize {
    let options = Options {
        exact,
        ..Options::default()
    };
    let outcome = search(world, options, &mut ignore_progress);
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
    let mut runs: Vec<_> = space.engines.iter().map(|_| Vec::new()).collect();
    for _ in 0..repeats {
        for (engine, runs) in space.engines.iter().zip(&mut runs) {
            let run = (engine.run)();
            assert_eq!(run.unique, space.unique, "{}, {}", space.name, engine.name);
            runs.push(run);
        }
    }
    println!("{}", space.name);
    println!(
        "{:24} {:>10} {:>9} {:>10} {:>6} {:>7}",
        "", "states", "s", "states/s", "time", "speed"
    );
    let mut baseline = None;
    for (Engine { name, .. }, mut runs) in space.engines.iter().zip(runs) {
        runs.sort_by_key(|run| run.time);
        let Run { unique, time } = runs[repeats / 2];
        let median = time.max(Duration::from_millis(1));
        let seconds = median.as_secs_f64();
        let rate = unique as u128 * 1_000 / median.as_millis();
        let share = median.div_duration_f64(*baseline.get_or_insert(median));
        let speed = share.recip();
        println!("  {name:22} {unique:>10} {seconds:>9.3} {rate:>10} {share:>6.2} {speed:>6.1}x");
    }
    println!();
}
