//! Three members of `raft` beside three of etcd, on links like those between real sites.
//!
//! ```sh
//! cargo bench --bench links                          # all rows; about twelve minutes
//! cargo bench --bench links -- deploying             # restarts, host names and TLS
//! cargo bench --bench links -- writes                # the CPU time of a write
//! cargo bench --bench links -- writes --quorate OLD --quorate NEW
//! cargo bench --bench links -- catch-up quorate      # one row of one system
//! cargo bench --bench links -- --help
//! ```
//!
//! The benchmark needs Linux, root, `ip`, `setpriv`, `unshare`, `mount`, `strace`, `openssl` and
//! `etcd` (Debian's etcd-server). It prints a Markdown table and then the figures that have a
//! target, and fails if quorate misses a wanted value or a run breaks.
//!
//! Each member has a network namespace, and a relay in this process carries the packets between
//! the namespaces. "20 ms away" means a round trip of 20 ms. Each client runs in the namespace of
//! the member that it asks, and speaks gRPC with etcd and the Redis protocol with quorate. Both
//! systems have their default settings, so our members encrypt their messages and etcd's do not.
//! Values are random bytes, which no compression shortens.
//!
//! Members, clients and the relay share the processors, so run this on an idle machine. Keep
//! temporary files on a disk: a file system in memory has nothing to flush. No namespace or member
//! outlives the benchmark, even if it is killed; only its temporary directory then remains.

mod client;
mod cluster;
mod grpc;
mod loopback;
mod names;
#[path = "../common/namespace.rs"]
mod namespace;
mod network;
mod options;
mod ports;
#[path = "../common/program.rs"]
mod program;
mod restarts;
mod scenarios;
mod steady;
mod table;
mod tls;

use std::io;
use std::process::{Command, ExitCode, Stdio};

use cluster::System;
use options::Options;
use ports::Kind;

fn main() -> ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(mistake) => {
            eprintln!("{mistake}");
            return ExitCode::from(2);
        }
    };
    let missing = missing(&options);
    if !missing.is_empty() {
        eprintln!("This benchmark needs {}.", missing.join(", and "));
        return ExitCode::from(2);
    }
    let systems = match systems(&options) {
        Ok(systems) => systems,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    if table::print(&options.rows, &systems, &options.settings) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Returns the columns of the table. Several programs of quorate are named by their paths.
fn systems(options: &Options) -> io::Result<Vec<System>> {
    let mut systems = Vec::new();
    for &kind in &options.kinds {
        let programs = match kind {
            Kind::Etcd => vec![options.etcd.clone()],
            Kind::Quorate if options.quorate.is_empty() => {
                vec![program::measured(env!("CARGO_BIN_EXE_quorate"))?]
            }
            Kind::Quorate => options.quorate.clone(),
        };
        let is_alone = programs.len() == 1;
        for program in programs {
            let name = if is_alone { kind.name() } else { &program };
            systems.push(System {
                name: name.to_owned(),
                kind,
                program,
            });
        }
    }
    Ok(systems)
}

/// Lists what the chosen rows and systems need and this machine lacks.
fn missing(options: &Options) -> Vec<String> {
    let mut missing = Vec::new();
    if !rustix::process::geteuid().is_root() {
        missing.push("root, to create network namespaces".to_owned());
    }
    let mut need = |program: &str, source: &str| {
        let mut command = Command::new(program);
        command
            .arg("--version")
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        if command.status().is_err() {
            missing.push(format!("the program `{program}` ({source})"));
        }
    };
    need("ip", "Debian's iproute2");
    need("setpriv", "Debian's util-linux");
    need("unshare", "Debian's util-linux");
    need("mount", "Debian's mount");
    for path in &options.quorate {
        need(path, "named by --quorate");
    }
    if options.rows.iter().any(|row| row.name == table::SLOW_FLUSH) {
        need("strace", "Debian's strace");
    }
    if options.rows.iter().any(|row| row.name == table::TLS) {
        need("openssl", "version 3 or later");
    }
    if options.kinds.contains(&Kind::Etcd) {
        need(&options.etcd, "Debian's etcd-server");
    }
    missing
}
