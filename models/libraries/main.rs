//! Published crates under quorate's checker: `cargo run -- list`, `check` and `trace`.

#[cfg(test)]
#[path = "../../tests/foreign/asynchronous.rs"]
mod asynchronous;
mod automerge;
mod common;
mod crdts;
mod foca;
mod noraft;
mod omnipaxos;
mod openraft;
mod raft;
mod renet;
#[cfg(test)]
#[path = "../../tests/foreign/libraries.rs"]
mod tests;

use std::process::ExitCode;

use quorate_foreign::checker::check::Suite;

fn registry() -> [Suite; 8] {
    [
        raft::checks(),
        noraft::checks(),
        openraft::checks(),
        omnipaxos::checks(),
        foca::checks(),
        crdts::checks(),
        automerge::checks(),
        renet::checks(),
    ]
}

fn main() -> ExitCode {
    quorate_foreign::checker::main(&registry())
}
