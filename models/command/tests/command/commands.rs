//! Commands of `cargo model` that only a process can show: `list`, saved counterexamples, and the
//! record of runs.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use quorate_checker::drawing::text::with_single_spaces;
use quorate_checker::tooling::record;
use quorate_models::ROOT;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::model;

/// The standard output of a command that must have this exit status.
pub(super) fn printed(arguments: &str, status: i32) -> String {
    let output = model(arguments);
    assert_eq!(output.status.code(), Some(status), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The standard error of a command, without the wrapping of its lines.
pub(super) fn errors_of(output: &Output) -> String {
    with_single_spaces(&String::from_utf8_lossy(&output.stderr))
}

#[test]
fn list_has_a_row_for_each_property_model_and_seeded_bug() {
    let listed = printed("list raft_paper", 0);
    for expected in [
        "Election Safety safety 14 vote-forgotten, counts-old-votes",
        "elections 1,451 3 0 1 crash 2 terms",
        "vote-forgotten 8 ",
    ] {
        assert!(
            with_single_spaces(&listed).contains(expected),
            "{expected}\n{listed}"
        );
    }
}

#[test]
fn a_wrong_name_gets_a_suggestion() {
    for (arguments, advice) in [
        ("check paxos", "did you mean paxos_paper or paxos_commit?"),
        ("check commit", "paxos_commit or two_phase_commit?"),
        ("list store", "cap_store or strong_store?"),
        ("check raft_paper figure", "did you mean figure-8"),
        ("prove raft_papr", "did you mean raft_paper"),
        ("prove register", "did you mean quorum_register?"),
        ("simulate last-write-win", "did you mean last-write-wins?"),
        ("simulate last-write-wins/none", "has no seeded bug called"),
        (
            "check no-write-back",
            "as in `quorum_register no-write-back`",
        ),
        ("check raft_papr/elections", "did you mean raft_paper"),
        ("list raft_paper/figure", "did you mean figure-8"),
        ("check zookeeper", "the command `list` prints the names"),
    ] {
        let errors = errors_of(&model(arguments));
        assert!(errors.contains(advice), "{arguments}: {errors}");
    }
}

/// The standard output of a command that must succeed, without the wrapping of its lines.
pub(super) fn words_of(arguments: &str) -> String {
    with_single_spaces(&printed(arguments, 0))
}

#[test]
fn a_model_can_be_named_as_it_is_cited() {
    for (command, expected) in [
        (
            "check cap_store/ap",
            "PASS cap_store/ap: every property holds in 65",
        ),
        ("trace cap_store/ap --fault-free", "cap_store/ap"),
        (
            "simulate cap_store/ap --seeds 1",
            "PASS (random runs) cap_store/ap",
        ),
        ("list cap_store/ap", "ap (65 states)"),
        ("audit cap_store/ap", "no rule is broken; rests on: "),
    ] {
        let words = words_of(command);
        assert!(words.contains(expected), "{command}: {words}");
    }
}

#[test]
fn the_row_of_a_timed_cluster_claims_only_what_is_checked() {
    let listed = words_of("list failure_detector");
    assert!(
        listed.contains("published 5,982 3 - see other bounds 3 members"),
        "{listed}"
    );
    assert!(!listed.contains("any message may be lost"), "{listed}");
}

#[test]
fn a_simulation_says_what_it_has_run() {
    let scaled = words_of("simulate cap_store ap --seeds 1");
    assert!(
        scaled.contains("partitions are simulated as lost messages"),
        "{scaled}"
    );
    let own = words_of("simulate quorum_register --nodes 9 --seeds 1 --details");
    for expected in ["nodes: 9,", "never happened: action ", "steps refined: "] {
        assert!(own.contains(expected), "{expected}\n{own}");
    }
    assert!(words_of("simulate --help").contains("last-write-wins"));
}

#[test]
fn the_table_of_reductions_fits_a_terminal_of_100_columns() {
    let table = printed("reductions cap_store ap", 0);
    assert!(table.contains("no symmetry  keep obsolete"), "{table}");
    assert!(table.lines().all(|line| line.len() <= 100), "{table}");
}

#[test]
fn list_prints_properties_bounds_and_seeded_bugs() {
    let listed = printed("list raft_paper --details", 0);
    let words = listed.split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in [
        "Checked in 14 models. Violated by vote-forgotten, counts-old-votes.",
        "elections (1,451 states) 3 nodes, 1 crash; terms = 2, heartbeats = true - 3 nodes \
         and no client -",
        "so a server votes again after a restart Violates \"Election Safety\" in 8 steps.",
    ] {
        assert!(words.contains(expected), "{expected}\n{listed}");
    }
    let (_, target) = listed.rsplit_once("cargo model explore ").unwrap();
    let stored = "tests/traces/raft_paper/vote-forgotten.txt";
    assert!(target.contains(stored), "{target}");

    let output = model("list raft_papr");
    let errors = errors_of(&output);
    assert!(errors.contains("did you mean raft_paper"), "{errors}");
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn list_of_the_largest_protocol_fits_two_screens_and_details_name_every_seeded_bug() {
    let listed = printed("list raft", 0);
    assert!(listed.lines().count() <= 48, "{listed}");
    let listed = printed("list raft --details", 0);
    let raft = quorate_models::consensus::raft::protocol();
    assert!(raft.bugs.iter().all(|bug| listed.contains(&bug.name())));
    assert!(words_of("list raft/late-vote").contains("Violates"));
}

#[test]
fn list_fits_a_terminal_of_100_columns() {
    for protocol in ["raft", "raft --details", "pbft", "rebalance", "matrix"] {
        // The length of a command depends on the place of the checkout.
        let listed = printed(&format!("list {protocol}"), 0);
        for line in listed.lines().filter(|line| !line.contains("cargo model ")) {
            assert!(line.chars().count() <= 100, "{line}");
        }
    }
}

#[test]
fn a_saved_counterexample_is_printed_and_replayed() {
    let folder = tempfile::tempdir().unwrap();
    let save = folder.path().display();
    printed(
        &format!("check quorum_register no-write-back --save {save}"),
        0,
    );
    let file = format!("{save}/quorum_register/no-write-back.txt");
    let saved = fs::read_to_string(&file).unwrap();
    let steps = |trace: &str| trace.split_once("\n 1  ").unwrap().1.to_owned();
    let again = printed(&format!("trace {file} --format steps"), 0);
    assert_eq!(steps(&again), steps(&saved));
    let counterexample = printed(&format!("trace {file}"), 0);
    assert!(
        counterexample.contains("^ BUG. The specification forbids this step: `finish_get`"),
        "{counterexample}"
    );
    assert!(printed(&format!("replay {file}"), 1).contains("still fails"));

    // The correct register stands for the fixed code. Its reader writes back before it answers.
    // Not every counterexample is possible with it, so the test brings its own.
    let fixed = include_str!("saved/two-gets-at-one-node.txt").replacen(
        "quorum_register/no-write-back",
        "quorum_register/two-gets",
        1,
    );
    fs::write(&file, fixed).unwrap();
    let verdict = printed(&format!("replay {file}"), 0);
    assert!(verdict.contains("passes") && verdict.contains("another effect is step"));
    fs::write(
        &file,
        saved.replace(" receives from n", " receives from n1"),
    )
    .unwrap();
    assert!(printed(&format!("replay {file}"), 3).contains("differs"));
}

#[test]
fn a_file_that_is_no_trace_gets_advice() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file.txt");
    let trace = fs::read_to_string(format!(
        "{ROOT}/tests/traces/quorum_register/no-write-back.txt"
    ))
    .unwrap();
    for (text, advice) in [
        (None, "cannot read"),
        (Some("notes".to_owned()), "no saved counterexample"),
        (
            Some(trace.replacen("no-write-back", "gone", 1)),
            "quorum_register/gone, which",
        ),
        (
            Some(trace.replacen("# \"", "# \"old ", 1)),
            "if it was renamed",
        ),
    ] {
        text.inspect(|text| fs::write(&file, text).unwrap());
        for command in ["replay", "trace", "explore --address 127.0.0.1:0"] {
            let output = model(&format!("{command} {}", file.display()));
            let errors = errors_of(&output);
            assert!(errors.contains(advice), "{command}: {errors}");
            assert_eq!(output.status.code(), Some(2));
        }
    }
}

/// Runs Git in `folder`, without the user's settings, and returns its output.
fn git(folder: &Path, arguments: &str) -> String {
    let mut command = Command::new("git");
    command.current_dir(folder);
    command.env("GIT_CONFIG_GLOBAL", "/dev/null");
    command.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
    let output = command.args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A new Git checkout whose only commit has a source file, and an empty record in a subfolder.
fn checkout() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("main.rs"), "").unwrap();
    fs::create_dir(folder.path().join("deep")).unwrap();
    fs::write(folder.path().join("deep/runs.json"), "[]").unwrap();
    for arguments in ["init", "add .", "commit -m first"] {
        git(folder.path(), arguments);
    }
    folder
}

/// Checks Raft with `--record runs.json`, in the subfolder `deep` of `root`.
fn record_in(root: &Path, arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_model"));
    command.current_dir(root.join("deep"));
    // The temporary folder may itself be in a checkout.
    command.env("GIT_CEILING_DIRECTORIES", root.parent().unwrap());
    command.args(["check", "raft", "--record", "runs.json"]);
    command.args(arguments.split(' ')).output().unwrap()
}

#[test]
fn a_record_needs_a_commit_that_holds_the_code() {
    let folder = checkout();
    let root = folder.path();
    let assert_refused = |reason: &str| {
        let output = record_in(root, "pre-vote");
        let errors = errors_of(&output);
        assert!(errors.contains(reason), "{errors}");
        assert_eq!(output.status.code(), Some(2));
        assert!(output.stdout.is_empty(), "nothing is searched");
        assert_eq!(record::read(&root.join("deep/runs.json")).unwrap(), []);
    };
    fs::write(root.join("main.rs"), "mod new;").unwrap();
    assert_refused("differ from that commit: main.rs. Commit or stash");
    git(root, "add main.rs");
    assert_refused("differ from that commit: main.rs.");
    git(root, "commit -m second");
    fs::write(root.join("new.rs"), "").unwrap();
    assert_refused("differ from that commit: new.rs.");
    fs::remove_dir_all(root.join(".git")).unwrap();
    assert_refused("in no Git checkout");
}

#[test]
fn a_record_keeps_the_last_successful_run_of_each_model() {
    let folder = checkout();
    let file = folder.path().join("deep/runs.json");
    // Neither this file nor the changes to the record count as uncommitted code.
    fs::write(folder.path().join("search.log"), "").unwrap();
    let check = |arguments: &str| record_in(folder.path(), arguments).status.code();
    assert_eq!(check("pre-vote"), Some(0));
    assert_eq!(check("half-elects"), Some(0));
    assert_eq!(check("pre-vote"), Some(0));
    assert_eq!(check("sessions --states 100"), Some(3));
    let runs = record::read(&file).unwrap();
    let names: Vec<&str> = runs.iter().map(|run| run.model.as_str()).collect();
    assert_eq!(names, ["half-elects", "pre-vote"]);
    assert_eq!((runs[1].states, runs[1].transitions), (872, 1_723));
    assert_eq!(runs[1].date.len(), "2026-12-26".len());
    let commit = git(folder.path(), "rev-parse --short HEAD");
    assert_eq!(runs[1].commit, commit.trim());

    fs::write(&file, "notes").unwrap();
    assert_eq!(check("pre-vote"), Some(2));
    assert_eq!(fs::read_to_string(&file).unwrap(), "notes");
}

#[test]
fn stateright_finds_a_bug_and_the_own_search_its_counterexample() {
    let folder = tempfile::tempdir().unwrap();
    let save = folder.path().display();
    let command = format!("check quorum_register no-write-back --save {save}");
    let words = words_of(&command);
    let sentences = "quorate's own search was used to find a shortest counterexample";
    assert!(words.contains("Search stateright"), "{words}");
    assert!(words.contains(sentences), "{words}");
    let json = printed(&format!("{command} --format json"), 0);
    let reports: Value = json.parse().unwrap();
    assert_eq!(reports[0]["engine"], "stateright");
    assert_eq!(reports[0]["own_search"], json!(["counterexample"]));
}

#[test]
fn stateright_is_refused_with_an_option_that_only_the_own_search_has() {
    for (flag, value) in [("--exact", ""), ("--memory", " 8")] {
        let output = model(&format!(
            "check raft pre-vote --engine stateright {flag}{value}"
        ));
        let errors = errors_of(&output);
        let advice = format!("only quorate's own search has {flag}: leave out");
        assert!(errors.contains(&advice), "{errors}");
        assert_eq!(output.status.code(), Some(2));
    }
}

#[test]
fn an_option_that_names_a_model_is_answered_with_the_right_command() {
    for command in [
        "check",
        "trace",
        "explore",
        "audit",
        "simulate",
        "reductions",
    ] {
        for option in ["--model", "--bug"] {
            let output = model(&format!("{command} raft {option} crash"));
            let errors = String::from_utf8(output.stderr).unwrap();
            let advice = format!("    cargo model {command} raft crash\n");
            assert!(errors.ends_with(&advice), "{errors}");
            assert_eq!(output.status.code(), Some(2));
        }
    }
}

/// Members of SWIM report changes in the order of node ids, and are symmetric all the same.
#[test]
fn the_order_of_the_events_of_one_step_breaks_no_symmetry() {
    let output = model("check swim two");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn check_runs_the_smallest_models_first() {
    let json = model("check quorum_register --states 1 --format json").stdout;
    let reports: Vec<Value> = serde_json::from_slice(&json).unwrap();
    let transitions = |report: &Value| report["expected"]["holds"]["generated"].as_u64();
    let sizes: Vec<u64> = reports.iter().filter_map(transitions).collect();
    assert!(sizes.len() > 3 && sizes.is_sorted(), "{sizes:?}");
}

#[test]
fn a_copy_of_a_model_and_too_many_nodes_get_advice() {
    for (arguments, advice) in [
        (
            "trace cap_store cp-in-a-row+5-nodes-8-rounds",
            "the file in which",
        ),
        (
            "check cap_store cp-in-a-row+descending-ids",
            "a copy of the model",
        ),
        ("simulate raft --nodes 64", "1..=63"),
        ("simulate raft --nodes 100", "1..=63"),
        (
            "simulate failure_detector two --nodes 5",
            "has a fixed size",
        ),
    ] {
        let output = model(arguments);
        let errors = errors_of(&output);
        assert!(errors.contains(advice), "{arguments}: {errors}");
        assert_eq!(output.status.code(), Some(2));
    }
}
