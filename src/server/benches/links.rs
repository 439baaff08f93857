//! Three nodes of `raft` beside three of etcd, on loopback and on links like those between sites.
//!
//! ```sh
//! cargo bench -p quorate-server --bench links
//! cargo bench -p quorate-server --bench links -- catch-up quorate
//! cargo bench -p quorate-server --bench links -- compaction --quorate OLD --quorate NEW
//! ```
//!
//! The benchmark needs Linux, root, `ip`, `setpriv`, `strace` and `etcd` (Debian's etcd-server).
//!
//! Clients ask the leader, and speak gRPC with etcd and Redis's protocol with quorate. Both systems
//! have their default settings, so our nodes encrypt their messages and etcd's do not.
//!
//! Nodes, clients and the relay of packets share the processors, so run this on an idle machine.
//! Keep temporary files on a disk: a file system in memory has nothing to flush. No namespace or
//! node outlives the benchmark, even if it is killed; only its temporary directory then remains.

mod common;
mod embedded;
mod links {
    pub(crate) mod client;
    pub(crate) mod cluster;
    pub(crate) mod grpc;
    pub(crate) mod loads;
    pub(crate) mod namespace;
    pub(crate) mod network;
    pub(crate) mod raft_node;
    pub(crate) mod scenarios;
}

use std::process::ExitCode;
use std::time::Duration;
use std::{env, io};

use links::cluster::{Kind, System};
use links::loads::{self, LOADS};
use links::scenarios;

const USAGE: &str = "\
Usage: cargo bench -p quorate-server --bench links -- [SCENARIO...] [SYSTEM...]

Scenarios, all by default:
  writes-1     the CPU time and the rate of writes of 100 bytes, with one client
  writes-64    the same with 64 clients
  writes-8x64  the same with 8 connections, each with 64 writes in flight
  writes-1x64  the same with one such connection
  reads-64     the same for reads, with 64 clients
  reads-1x64   the same with one connection that has 64 reads in flight
  long-writes  the same for writes of 64 kB, with 16 clients
  embedded     the same for calls of a `RaftNode`, with three nodes in this process
  compaction   the longest wait for a write while 100 MB are compacted
  catch-up     the time in which a node that lacks 100 MB catches up
  slow-flush   the time in which a killed leader is replaced, with flushes of 200 ms
  long-trip    the same with round trips of 320 ms
Systems, by default the first two:
  etcd             the one on the PATH
  quorate          the one that cargo has built
  --quorate PATH   another build of quorate; repeat this to measure several";

/// The scenarios besides the loads.
const SCENARIOS: [&str; 5] = [
    "embedded",
    "compaction",
    "catch-up",
    "slow-flush",
    "long-trip",
];

fn measure(name: &str, systems: &[System]) -> io::Result<()> {
    let each = |scenario: &dyn Fn(&System) -> io::Result<()>| systems.iter().try_for_each(scenario);
    let failover = |flush_ms, round_trip_ms| {
        let flush_delay = Duration::from_millis(flush_ms);
        let round_trip = Duration::from_millis(round_trip_ms);
        each(&|system| scenarios::failover(name, system, flush_delay, round_trip))
    };
    match name {
        "embedded" => links::raft_node::measure().map_err(io::Error::other),
        "compaction" => each(&|system| scenarios::compaction(name, system)),
        "catch-up" => each(&|system| scenarios::catch_up(name, system)),
        "slow-flush" => failover(200, 0),
        "long-trip" => failover(0, 320),
        _ => unreachable!("{name} is no scenario"),
    }
}

/// The system with this name. Any name but `etcd` and `quorate` is the path of a `quorate`.
fn system(name: String) -> io::Result<System> {
    let (kind, program) = match name.as_str() {
        "etcd" => (Kind::Etcd, name.clone()),
        "quorate" => (Kind::Quorate, common::program::measured()?),
        _ => (Kind::Quorate, name.clone()),
    };
    Ok(System {
        name,
        kind,
        program,
    })
}

/// Returns true if all scenarios ran to their end.
fn run() -> io::Result<bool> {
    let mut scenarios = Vec::new();
    let mut names = Vec::new();
    let all = || LOADS.iter().map(|(name, _)| *name).chain(SCENARIOS);
    // Cargo adds `--bench`.
    let mut arguments = env::args().skip(1).filter(|word| word != "--bench");
    let usage = || io::Error::other(USAGE);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "etcd" | "quorate" => names.push(argument),
            "--quorate" => names.push(arguments.next().ok_or_else(usage)?),
            name if all().any(|known| known == name) => scenarios.push(argument),
            _ => return Err(usage()),
        }
    }
    if scenarios.is_empty() {
        scenarios = all().map(String::from).collect();
    }
    if names.is_empty() {
        names = vec!["etcd".into(), "quorate".into()];
    }
    if !rustix::process::geteuid().is_root() {
        return Err(io::Error::other("only root can create network namespaces"));
    }
    let systems: Vec<System> = names.into_iter().map(system).collect::<Result<_, _>>()?;
    let mut is_complete = true;
    let mut report = |name: &str, outcome: io::Result<()>| {
        if let Err(error) = outcome {
            eprintln!("{name} failed: {error}");
            is_complete = false;
        }
    };
    let is_chosen = |name: &str| scenarios.iter().any(|chosen| chosen == name);
    let mut loads = LOADS.to_vec();
    loads.retain(|(name, _)| is_chosen(name));
    if !loads.is_empty() {
        report("a load", loads::measure(&loads, &systems));
    }
    for name in SCENARIOS.into_iter().filter(|name| is_chosen(name)) {
        report(name, measure(name, &systems));
    }
    Ok(is_complete)
}

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}
