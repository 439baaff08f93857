//! The demonstrations of `quorate demo`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use quorate_server::command::local_cluster::Process;
use tempfile::TempDir;

use crate::members::{Finished, eventually, quorate, run};

fn demo(arguments: &str, directory: &Path) -> Command {
    let mut command = quorate("demo");
    command.args(arguments.split_whitespace());
    command.env("TMPDIR", directory);
    command
}

fn file_count(directory: &Path) -> usize {
    fs::read_dir(directory).unwrap().count()
}

/// Runs a demonstration, which has to succeed and to remove its files. Returns its output.
fn output_of(arguments: &str) -> String {
    let directory = TempDir::new().unwrap();
    let Finished {
        status,
        output,
        errors,
    } = run(&mut demo(arguments, directory.path()));
    assert_eq!(status, 0, "{output}{errors}");
    assert_eq!(file_count(directory.path()), 0);
    output
}

/// Runs both demonstrations at once, because they mostly wait.
#[test]
fn each_demonstration_succeeds() {
    let results = [
        ("raft", "INCR n, 100 times -> 400"),
        ("cap", "n2: Get colour -> blue"),
    ];
    thread::scope(|scope| {
        for (protocol, result) in results {
            scope.spawn(move || {
                let output = output_of(protocol);
                assert!(output.contains(result), "no {result} in\n{output}");
            });
        }
    });
}

#[test]
fn an_interrupted_or_killed_demonstration_leaves_no_process_behind() {
    for signal in ["INT", "TERM", "KILL"] {
        let directory = TempDir::new().unwrap();
        let mut command = demo("raft", directory.path());
        let mut process = Process::spawn(command.stderr(Stdio::null())).unwrap();
        let mut lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
        let mut addresses = Vec::new();
        for line in lines.by_ref().map(Result::unwrap) {
            if let Some((_, rest)) = line.split_once(" serves raft at ") {
                let address = rest.split_once(',').unwrap().0;
                addresses.push(address.parse::<SocketAddr>().unwrap());
            }
            if line.contains("SET colour green") {
                break;
            }
        }
        process.signal(signal).unwrap();
        let rest: Vec<_> = lines.collect();
        let status = process.0.wait().unwrap();
        assert!(!status.success(), "{signal}: {status}, {rest:?}");
        assert_eq!(addresses.len(), 3);
        let is_free = |address: &SocketAddr| UdpSocket::bind(address).is_ok();
        eventually("the members' end", || addresses.iter().all(is_free));
        let is_killed = signal == "KILL";
        assert_eq!(file_count(directory.path()), usize::from(is_killed));
    }
}
