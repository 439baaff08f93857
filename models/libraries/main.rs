//! Published crates under quorate's checker: `cargo run -- list`, `check` and `trace`.

mod common;
mod foca;
mod noraft;
mod omnipaxos;
mod raft;
mod raftbare;
#[cfg(test)]
#[path = "../../tests/foreign/libraries.rs"]
mod tests;

use std::process::ExitCode;

use quorate_foreign::checker::check::Suite;

fn registry() -> [Suite; 5] {
    [
        raft::checks(),
        noraft::checks(),
        raftbare::checks(),
        omnipaxos::checks(),
        foca::checks(),
    ]
}

fn main() -> ExitCode {
    quorate_foreign::checker::main(&registry())
}
