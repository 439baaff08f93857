//! `cargo model check` compared with the same command at 19c1b0e, the last commit without
//! subsumption.
//!
//! Both programs are built in the development profile, as people run them. Each has one worker, and
//! the two run at the same time, so that a change in the speed of the machine hits both. That needs
//! two idle cores, and GNU `time` for the CPU time and the peak memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Deserialize;

const COMMIT: &str = "19c1b0e";
const REPEATS: usize = 3;

/// The measurements of one process.
struct Run {
    cpu_seconds: f64,
    peak_mebibytes: f64,
    /// The duration of the search of each check, by `protocol/world`.
    seconds: BTreeMap<String, f64>,
}

/// The `model` programs of the earlier commit and of this one.
struct Programs {
    old: PathBuf,
    new: PathBuf,
}

/// Prints each ratio beside its target, which is an upper bound.
pub(crate) fn compare(has_whole_check: bool) {
    let programs = Programs::build();
    println!("Beside {COMMIT}; one worker, medians of {REPEATS}");
    println!(
        "{:58} {:>8} {:>8} {:>6} {:>6}",
        "", COMMIT, "now", "ratio", "aim"
    );
    let cpu = |run: &Run| run.cpu_seconds;

    let world = "raft/pre-vote-three";
    let runs = programs.run(Some(world), Some(world));
    print_row(&format!("{world}, CPU s"), &runs, cpu, 0.05);
    print_row(
        &format!("{world}, MiB"),
        &runs,
        |run| run.peak_mebibytes,
        0.25,
    );

    let world = "register/two-writers-two-readers";
    let runs = programs.run(Some(world), Some(world));
    print_row(&format!("{world}, CPU s"), &runs, cpu, 0.25);

    for world in ["raft/all-options-one-term", "raft/all-options-two-terms"] {
        let runs = programs.run(Some("raft/three-terms"), Some(world));
        print_row(
            &format!("raft/three-terms, and now {world}"),
            &runs,
            cpu,
            1.0,
        );
    }
    if has_whole_check {
        compare_whole_check(&programs);
    }
}

fn compare_whole_check(programs: &Programs) {
    let runs = programs.run(None, None);
    let [old, new] = &runs;
    let is_common = |check: &String| {
        [old, new]
            .iter()
            .all(|it| it[0].seconds.contains_key(check))
    };
    let without_others = |run: &Run| {
        let others = run.seconds.iter().filter(|(check, _)| !is_common(check));
        run.cpu_seconds - others.map(|(_, seconds)| seconds).sum::<f64>()
    };
    print_row(
        "all default checks of both, CPU s",
        &runs,
        without_others,
        0.5,
    );

    let seconds = |runs: &[Run], check: &String| median(runs, |run| run.seconds[check]);
    let ratio = |check| seconds(new, check) / seconds(old, check);
    let common = old[0].seconds.keys().filter(|check| is_common(check));
    let mut long: Vec<&String> = common.filter(|check| seconds(old, check) > 1.0).collect();
    long.sort_by(|one, other| ratio(other).total_cmp(&ratio(one)));
    println!(
        "The worst of the {} checks that took over a second:",
        long.len()
    );
    for check in long.into_iter().take(8) {
        print_row(&format!("{check}, s"), &runs, |run| run.seconds[check], 1.2);
    }
}

fn median(runs: &[Run], figure: impl Fn(&Run) -> f64) -> f64 {
    let mut figures: Vec<f64> = runs.iter().map(figure).collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

fn print_row(name: &str, runs: &[Vec<Run>; 2], figure: impl Fn(&Run) -> f64, aim: f64) {
    let [old, new] = runs.each_ref().map(|runs| median(runs, &figure));
    let ratio = new / old;
    let verdict = if ratio <= aim { "" } else { "  missed" };
    println!("  {name:56} {old:>8.2} {new:>8.2} {ratio:>6.3} {aim:>6.2}{verdict}");
}

impl Programs {
    /// Builds both programs. If `BASELINE` names the earlier program, that one is not built.
    fn build() -> Self {
        let root = Path::new(quorate_models::ROOT);
        let old = std::env::var_os("BASELINE").map_or_else(
            || {
                let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(COMMIT);
                if !folder.exists() {
                    succeed(
                        Command::new("git")
                            .args(["clone", "-q"])
                            .arg(root)
                            .arg(&folder),
                    );
                }
                succeed(
                    Command::new("git")
                        .args(["checkout", "-q", COMMIT])
                        .current_dir(&folder),
                );
                build_model(&folder)
            },
            PathBuf::from,
        );
        let new = build_model(root);
        Self { old, new }
    }

    /// Checks one world, or else the default worlds, with each program. The runs of the old program
    /// come first in the result.
    fn run(&self, old: Option<&str>, new: Option<&str>) -> [Vec<Run>; 2] {
        let mut runs = [Vec::new(), Vec::new()];
        for _ in 0..REPEATS {
            std::thread::scope(|scope| {
                let [old_runs, new_runs] = &mut runs;
                scope.spawn(|| old_runs.push(check(&self.old, old)));
                new_runs.push(check(&self.new, new));
            });
        }
        runs
    }
}

fn succeed(command: &mut Command) {
    let status = command.status();
    assert!(status.is_ok_and(|it| it.success()), "{command:?} failed");
}

fn build_model(root: &Path) -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "-q", "--bin", "model", "--target-dir", "target"]);
    succeed(cargo.current_dir(root));
    root.join("target/debug/model")
}

/// Runs the `check` of a `model` program, which fails unless it finds its pinned counts.
fn check(program: &Path, world: Option<&str>) -> Run {
    #[derive(Deserialize)]
    struct Report {
        protocol: String,
        world: String,
        seconds: f64,
    }
    let usage = tempfile::NamedTempFile::new().expect("a temporary file");
    let mut command = Command::new("time");
    command.args(["-f", "%U %S %M", "-o"]).arg(usage.path());
    command
        .arg(program)
        .args(["check", "--workers", "1", "--format", "json"]);
    if let Some((protocol, world)) = world.and_then(|world| world.split_once('/')) {
        command.args([protocol, "--world", world]);
    }
    let output = command.stderr(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("cannot run GNU time: {error}"));
    assert!(output.status.success(), "{command:?} failed");

    let usage = std::fs::read_to_string(usage).expect("GNU time has written its figures");
    let figures = usage
        .split_whitespace()
        .map(|it| it.parse().expect("a number"));
    let [user, system, kibibytes] = figures.collect::<Vec<f64>>()[..] else {
        panic!("GNU time wrote {usage:?}");
    };
    let reports: Vec<Report> = serde_json::from_slice(&output.stdout).expect("reports in JSON");
    let named = |it: Report| (format!("{}/{}", it.protocol, it.world), it.seconds);
    Run {
        cpu_seconds: user + system,
        peak_mebibytes: kibibytes / 1024.0,
        seconds: reports.into_iter().map(named).collect(),
    }
}
