//! Searches by real processes that timely dataflow connects.
#![allow(missing_docs, reason = "the names say it; this crate is not published")]

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_distributed-model");

/// A list of hosts on this machine, in the folder in which the processes run.
struct Cluster {
    folder: TempDir,
    addresses: Vec<String>,
}

impl Cluster {
    fn of(count: usize) -> Self {
        let bind = |_| TcpListener::bind("127.0.0.1:0").unwrap();
        let listeners: Vec<_> = (0..count).map(bind).collect();
        let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
        Self {
            folder: tempfile::tempdir().unwrap(),
            addresses: listeners.iter().map(address).collect(),
        }
    }

    fn command(&self, program: &Path, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.folder);
        command.args(["check", "--format", "json"]);
        command.args(arguments.split(' '));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn alone(&self, arguments: &str) -> Output {
        self.command(PROGRAM.as_ref(), arguments).output().unwrap()
    }

    /// Runs each process with a program and arguments of its own.
    fn run_each(&self, processes: &[(&Path, &str)]) -> Vec<Output> {
        fs::write(self.folder.path().join("hosts"), self.addresses.join("\n")).unwrap();
        let start = |(process, (program, arguments)): (usize, &(&Path, &str))| {
            let arguments = format!("{arguments} --hosts hosts --process {process}");
            self.command(program, &arguments).spawn().unwrap()
        };
        let children: Vec<_> = processes.iter().enumerate().map(start).collect();
        let outputs = children
            .into_iter()
            .map(|child| child.wait_with_output().unwrap());
        outputs.collect()
    }

    fn run(&self, arguments: &str) -> Vec<Output> {
        self.run_each(&vec![(PROGRAM.as_ref(), arguments); self.addresses.len()])
    }

    /// The content of all checkpoints.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        let mut paths = vec![self.folder.path().join("kept")];
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(
                    fs::read_dir(path)
                        .unwrap()
                        .map(|entry| entry.unwrap().path()),
                );
            } else if !path.ends_with("lock") {
                files.insert(path.clone(), fs::read(path).unwrap());
            }
        }
        files
    }

    /// A program that differs from the real one in its last byte.
    fn other_build(&self) -> PathBuf {
        // A file that this process had open for writing could be busy in another test's child.
        let mut copy = Command::new("sh");
        copy.args(["-c", "cp \"$0\" other && echo >>other", PROGRAM]);
        assert!(copy.current_dir(&self.folder).status().unwrap().success());
        self.folder.path().join("other")
    }
}

/// The reports, without the choice of the search, the figures that measure work, and the limits of
/// refinement. Those differ, since each process compares only its own steps with each other.
fn facts(output: &Output) -> Vec<Value> {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!errors.contains("panicked"), "{errors}");
    let mut reports: Vec<Value> = serde_json::from_slice(&output.stdout).expect(&errors);
    for report in reports
        .iter_mut()
        .map(|report| report.as_object_mut().unwrap())
    {
        for name in ["engine", "own_search", "seconds", "collision"] {
            report.remove(name);
        }
        for words in report["refines"].as_array_mut().unwrap() {
            *words = words.as_str().unwrap().split(',').next().into();
        }
        if !report["cores"].is_null() {
            report.retain(|name, _| !["generated", "depth", "coverage"].contains(&name.as_str()));
        } else if let Some(coverage) = report["coverage"].as_array_mut() {
            coverage.retain(|count| count["times"] != 0);
        }
    }
    reports
}

#[track_caller]
fn assert_refused(outputs: &[Output], reason: &str) {
    for output in outputs {
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{errors}");
        let unwrapped = errors.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(unwrapped.contains(reason), "{errors}");
        assert!(!errors.contains("panicked"), "{errors}");
    }
}

#[test]
fn verdicts_counts_and_traces_equal_those_of_one_process() {
    let cluster = Cluster::of(3);
    let alone = facts(&cluster.alone("small --workers 1 --engine quorate"));
    assert!(alone.iter().any(|report| !report["cores"].is_null()));
    assert!(alone.iter().any(|report| !report["trace"].is_null()));
    for workers in [1, 2] {
        for output in cluster.run(&format!("small --workers {workers}")) {
            assert_eq!(facts(&output), alone);
            assert!(output.status.success());
            let printed = String::from_utf8_lossy(&output.stdout);
            assert!(printed.contains("only the steps of this process"));
            assert!(printed.contains("\"hosts\"") && !printed.contains("\"stateright\""));
        }
    }
    // stateright expands a part of the level of a violation, which adds to the coverage.
    let by_stateright = facts(&cluster.alone("small --workers 1"));
    let [theirs, own] = [by_stateright, alone].map(|mut reports| {
        for report in &mut reports {
            if !report["trace"].is_null() {
                report["coverage"] = Value::Null;
            }
        }
        reports
    });
    assert_eq!(theirs, own);
}

#[test]
fn both_kinds_of_search_resume_with_any_number_of_workers() {
    for model in ["clients-apart", "four-servers"] {
        let cluster = Cluster::of(2);
        let alone = facts(&cluster.alone(&format!("small {model}")));
        let check = format!("small {model} --checkpoint kept");
        let unique = |options: &str| {
            let report = facts(&cluster.run(&format!("{check} {options}"))[0]).remove(0);
            assert_eq!(report["verdict"], "INCONCLUSIVE");
            report["unique"].as_u64().unwrap()
        };
        let first = unique("--workers 2 --states 300");
        assert!(unique("--workers 1 --states 1500") > first);
        assert!(
            unique("--workers 1 --states 1") > first,
            "it does not start again"
        );
        for options in ["--workers 3", "--workers 1 --states 1"] {
            for output in cluster.run(&format!("{check} {options}")) {
                assert_eq!(facts(&output), alone);
            }
        }
    }
}

const KEPT: &str = "small clients-apart --workers 1 --checkpoint kept";

#[test]
fn a_process_that_was_killed_before_its_commit_resumes_with_the_others() {
    let cluster = Cluster::of(2);
    cluster.run(&format!("{KEPT} --states 3000"));
    let part = cluster
        .folder
        .path()
        .join("kept/small.clients-apart/process-1");
    let older = fs::read(part.join("manifest")).unwrap();
    cluster.run(&format!("{KEPT} --states 15000"));
    assert_ne!(fs::read(part.join("manifest")).unwrap(), older);
    fs::rename(part.join("manifest"), part.join("manifest.new")).unwrap();
    fs::write(part.join("manifest"), older).unwrap();
    for output in cluster.run(KEPT) {
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn a_damaged_or_foreign_checkpoint_is_refused_and_not_changed() {
    let mut cluster = Cluster::of(2);
    cluster.run(&format!("{KEPT} --states 3000"));
    let sound = cluster.files();
    for kind in ["manifest", ".keys", ".states"] {
        let is_wanted = |(path, bytes): &(&PathBuf, &Vec<u8>)| {
            let path = path.to_string_lossy();
            path.contains("process-1") && path.ends_with(kind) && !bytes.is_empty()
        };
        let (path, bytes) = sound.iter().find(is_wanted).unwrap();
        fs::write(path, &bytes[..bytes.len() - 1]).unwrap();
        let damaged = cluster.files();
        assert_refused(&cluster.run(KEPT), "process-1: a checksum is wrong");
        assert_eq!(cluster.files(), damaged);
        fs::remove_file(path).unwrap();
        assert_refused(&cluster.run(KEPT), "cannot resume from");
        fs::write(path, bytes).unwrap();
    }
    let other = cluster.other_build();
    let outputs = cluster.run_each(&[(&other, KEPT), (&other, KEPT)]);
    assert_refused(&outputs, "another model or another build");
    assert_refused(&[cluster.alone(KEPT)], "another list of hosts");
    cluster.addresses.reverse();
    assert_refused(&cluster.run(KEPT), "another list of hosts");
    cluster.addresses.reverse();
    assert_eq!(cluster.files(), sound);
    assert!(
        cluster
            .run(KEPT)
            .iter()
            .all(|output| output.status.success())
    );
}

/// A process with the keys of another would skip states, and could call a wrong model correct.
#[test]
fn the_part_of_another_process_is_refused() {
    let cluster = Cluster::of(2);
    cluster.run(&format!("{KEPT} --states 3000"));
    let kept = cluster.folder.path().join("kept/small.clients-apart");
    for (from, to) in [
        ("process-0", "aside"),
        ("process-1", "process-0"),
        ("aside", "process-1"),
    ] {
        fs::rename(kept.join(from), kept.join(to)).unwrap();
    }
    let swapped = cluster.files();
    assert_refused(&cluster.run(KEPT), "it holds the part of process");
    assert_eq!(cluster.files(), swapped);
}

#[test]
fn processes_that_disagree_say_on_what() {
    let cluster = Cluster::of(2);
    let program = Path::new(PROGRAM);
    let other = cluster.other_build();
    let usual = "small clients-apart --workers 1";
    let differences = [
        ((&*other, usual), "build"),
        ((program, "small no-retries --workers 1"), "model"),
        (
            (program, "small clients-apart --workers 2"),
            "number of workers",
        ),
        ((program, KEPT), "set of options"),
    ];
    for (second, what) in differences {
        let outputs = cluster.run_each(&[(program, usual), second]);
        assert_refused(&outputs, &format!("has another {what} than"));
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs unshare, ip and GNU time"]
fn ten_million_states_survive_a_kill_and_a_partition_in_two_thirds_of_the_memory() {
    survive("medium", 66);
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs unshare, ip and GNU time, and takes four minutes"]
fn sixty_two_million_states_survive_a_kill_and_a_partition_in_half_of_the_memory() {
    survive("large", 50);
}

/// Runs `survive.sh`. Each process may use `percent` of the memory that one process alone needs.
#[cfg(target_os = "linux")]
fn survive(suite: &str, percent: u8) {
    let mut script = Command::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/distributed_search/survive.sh"
    ));
    script.env("MEMORY_PERCENT", percent.to_string());
    script.args([PROGRAM, "check", suite, "--memory", "8"]);
    let output = script.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&printed)
    );
}
