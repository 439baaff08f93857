//! Engines compared on the same states: `cargo bench -p quorate-tests --bench engines`.
//!
//! On the reference models each engine has one thread and is measured in CPU time, which a busy machine disturbs less.
//! The worlds of the registry and the whole of `cargo model check` are in wall-clock time, and need two idle cores. Runs of the
//! engines alternate, the median counts, and every run must find the expected number of states.
//!
//! The registry is compared with commit 56b6ce3. To run that side by side, build it with `cargo build --release -p quorate-models`
//! and set `BASELINE` to its `model` program. Otherwise its times are those recorded on an AMD EPYC, and a ratio compares the
//! machines, too.
//!
//! - `-- --quick`: small state spaces, once: a test, not a measurement.
//! - `-- --large`: two-phase commit with nine resource managers as well.

mod abd;
mod spin;
mod two_phase;

use std::fmt::Debug;
use std::hash::Hash;
use std::process::{Command, Stdio};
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

/// A state space and the engines that explore it. The first engine is the baseline.
struct Space {
    name: String,
    /// The number of states, unless each engine has worlds of its own and checks their counts itself.
    unique: Option<usize>,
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
        compare(&workers("register", "regular", 0.02), 1);
        return;
    }
    compare(&two_phase_commit(8), 3);
    compare(&register(abd::MEDIUM), 3);
    if is_large {
        compare(&two_phase_commit(9), 3);
    }
    for (protocol, world, recorded) in [
        ("register", "two-writers-two-readers", 3.6),
        ("raft", "three-terms", 12.8),
        ("pbft", "three-views", 5.9),
        ("database", "two-writers", 4.7),
    ] {
        compare(&workers(protocol, world, recorded), 3);
    }
    compare(&whole_check(), 3);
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
        unique: Some(two_phase::states(resources)),
        engines,
    }
}

fn register(size: Size) -> Space {
    let Size { servers, puts, .. } = size;
    let mut engines = Vec::from(stateright(BY_HAND, move || abd::model(size)));
    engines.extend(quorate(move || abd::world(size)));
    Space {
        name: format!("ABD register, {servers} servers, clients that put {puts:?} times; CPU time"),
        unique: Some(size.states),
        engines,
    }
}

/// One worker and two on a world of the registry.
fn workers(protocol: &str, name: &str, recorded: f64) -> Space {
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
    let baseline = baseline(&[protocol, "--world", name], unique, recorded);
    Space {
        name: format!("{protocol}, {name}; wall-clock time"),
        unique: Some(unique),
        engines: vec![baseline, engine("one worker", 1), engine("two workers", 2)],
    }
}

/// `cargo model check` as people run it, in the development profile. It has more worlds and properties than 56b6ce3 had.
fn whole_check() -> Space {
    let cargo = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO"));
        command.current_dir(quorate_models::ROOT).args(arguments);
        command
    };
    let built = cargo(&["build", "-q", "--bin", "model"]).status();
    assert!(built.is_ok_and(|status| status.success()), "it compiles");
    let ours = Engine {
        name: "quorate",
        run: Box::new(move || check(&mut cargo(&["model", "check"]))),
    };
    Space {
        name: "cargo model check; wall-clock time".to_owned(),
        unique: None,
        engines: vec![baseline(&[], 108_357_642, 270.0), ours],
    }
}

/// The `check` of 56b6ce3 with these arguments, or the states that it found and the seconds that it took.
fn baseline(arguments: &[&str], unique: usize, recorded: f64) -> Engine {
    let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
    let time = Duration::from_secs_f64(recorded);
    match std::env::var_os("BASELINE") {
        Some(program) => Engine {
            name: "56b6ce3",
            run: Box::new(move || check(Command::new(&program).arg("check").args(&arguments))),
        },
        None => Engine {
            name: "56b6ce3, recorded",
            run: Box::new(move || Run { unique, time }),
        },
    }
}

/// Runs the `check` of a `model` program, which fails unless it finds the pinned counts.
fn check(command: &mut Command) -> Run {
    let start = Instant::now();
    let output = (command.args(["--format", "json"]).stderr(Stdio::inherit())).output();
    let time = start.elapsed();
    let output = output.unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(output.status.success(), "{command:?} failed");
    #[derive(serde::Deserialize)]
    struct Report {
        unique: usize,
    }
    let reports: Vec<Report> = serde_json::from_slice(&output.stdout).expect("reports in JSON");
    let unique = reports.iter().map(|report| report.unique).sum();
    Run { unique, time }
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
    let mut runs: Vec<_> = space.engines.iter().map(|_| Vec::new()).collect();
    for _ in 0..repeats {
        for (engine, runs) in space.engines.iter().zip(&mut runs) {
            let run = (engine.run)();
            let expected = space.unique.unwrap_or(run.unique);
            assert_eq!(run.unique, expected, "{}, {}", space.name, engine.name);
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
        let (seconds, rate) = (
            median.as_secs_f64(),
            unique as u128 * 1_000 / median.as_millis(),
        );
        let share = median.div_duration_f64(*baseline.get_or_insert(median));
        let speed = share.recip();
        println!("  {name:22} {unique:>10} {seconds:>9.3} {rate:>10} {share:>6.2} {speed:>6.1}x");
    }
    println!();
}
