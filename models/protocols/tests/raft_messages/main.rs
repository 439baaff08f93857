//! `cargo test -p quorate-protocols-models --test raft_messages`: the converter of
//! `conform raft`, which is trusted, against the messages of our own two Rafts.
//!
//! [`recorder`] writes a run of a model as one log for each node. The correct code must pass, and
//! the [`seeded_bugs`] that show in messages must be refused. No [`damage`] to the logs may turn
//! either verdict into the other.

mod damage;
mod full;
mod paper;
mod recorder;
mod seeded_bugs;

use std::sync::LazyLock;

use quorate_checker::check::Suite;
use quorate_checker::tooling::Scaling;
use quorate_conform::messages::{self, Summary};
use quorate_conform::{Log, Verdict};
use quorate_simulation::SimulationModel;

use full::Full;
use paper::Paper;
use recorder::{Mapping, NodeLog, Recorder};

/// A node of this model comes back with an empty disk under its old name. Its log cannot tell that
/// from a disk that has lost acknowledged entries.
const EXCLUDED_MODEL: &str = "replaced-disk";

/// A random run of the correct code.
struct CorrectRun {
    /// The model and the seed.
    name: String,
    logs: Vec<NodeLog>,
}

static PAPER_RUNS: LazyLock<Vec<CorrectRun>> =
    LazyLock::new(|| random_runs(&quorate_papers_models::raft_paper::protocol(), &Paper, 3));

static FULL_RUNS: LazyLock<Vec<CorrectRun>> =
    LazyLock::new(|| random_runs(&quorate_models::consensus::raft::protocol(), &Full, 2));

/// So many runs of each model at its own size, and again with five nodes if it can grow.
fn random_runs(protocol: &Suite, mapping: &dyn Mapping, runs_per_model: usize) -> Vec<CorrectRun> {
    let mut runs = Vec::new();
    for check in &protocol.models {
        // A liveness check takes long, and has no influence on the run.
        let model = check.model().without_liveness();
        if model.name() == EXCLUDED_MODEL {
            continue;
        }
        let five_nodes = Scaling {
            nodes: Some(5),
            ..Scaling::default()
        };
        let can_grow = model.len() < 5 && model.simulation_model(five_nodes).is_ok();
        for size in [Some(Scaling::default()), can_grow.then_some(five_nodes)] {
            let Some(size) = size else { continue };
            let simulation = SimulationModel::new(&model, size).unwrap();
            for _ in 0..runs_per_model {
                // No two runs take the same seed, since many models are alike without their bounds.
                let seed = runs.len() as u64;
                runs.push(simulation.with_run(seed, |run| CorrectRun {
                    name: format!("{} {}, seed {seed}", protocol.name, run.model().name()),
                    logs: Recorder::of(mapping, run.model(), &run.path).logs,
                }));
            }
        }
    }
    runs
}

/// Judges the files of the nodes.
fn judge(files: &[String]) -> Summary {
    let logs = files
        .iter()
        .enumerate()
        .map(|(node, text)| Log::new(format!("n{node}.log"), text.as_bytes()))
        .collect();
    messages::judge(logs).unwrap()
}

/// Judges whole logs, with `seq` in every line. Then no lost message can excuse a node.
fn judge_numbered(logs: &[NodeLog]) -> Summary {
    judge(&damage::texts(&damage::numbered(logs)))
}

fn assert_allowed(runs: &[CorrectRun]) {
    let mut passes = 0;
    let mut false_alarms = Vec::new();
    for run in runs {
        let summary = judge_numbered(&run.logs);
        if summary.verdict() == Verdict::Violation || summary.doubtful_lines() > 0 {
            false_alarms.push(format!("{}:\n{summary}", run.name));
        }
        passes += usize::from(summary.verdict() == Verdict::Pass);
    }
    println!("{passes} of {} runs pass", runs.len());
    assert!(false_alarms.is_empty(), "{}", false_alarms.join("\n"));
    // The other runs apply no command.
    assert!(3 * passes >= runs.len(), "too few runs test anything");
}

#[test]
fn the_papers_raft_breaks_no_rule() {
    assert_allowed(&PAPER_RUNS);
}

#[test]
fn the_full_raft_breaks_no_rule() {
    assert_allowed(&FULL_RUNS);
}

#[test]
fn the_runs_have_five_nodes_restarts_snapshots_and_joint_voters() {
    for runs in [&*PAPER_RUNS, &*FULL_RUNS] {
        assert!(runs.iter().any(|run| run.logs.len() == 5));
    }
    let lines = || {
        FULL_RUNS
            .iter()
            .flat_map(|run| &run.logs)
            .flat_map(|log| &log.lines)
    };
    assert!(lines().any(|line| line["type"] == "Start" && line["lastLogIndex"] != 0));
    assert!(lines().any(|line| line["type"] == "InstallSnapshot"));
    assert!(lines().any(|line| line["oldVoters"].is_array()));
}
