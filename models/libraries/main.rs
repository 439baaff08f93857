//! Published crates under quorate's checker: `cargo run -- list`, `check` and `trace`.

#[cfg(test)]
#[path = "../tools/checker/hosting/tests/asynchronous.rs"]
mod asynchronous;
mod automerge;
mod common;
mod crdts;
mod foca;
mod laminar;
mod noraft;
mod omnipaxos;
mod openraft;
mod raft;
mod raft_io;
mod renet;
mod sctp_proto;
#[cfg(test)]
mod tests;
mod y_octo;

use std::process::ExitCode;

use quorate_hosting::checker::check::Suite;

fn registry() -> [Suite; 12] {
    [
        raft::checks(),
        noraft::checks(),
        raft_io::checks(),
        openraft::checks(),
        omnipaxos::checks(),
        foca::checks(),
        crdts::checks(),
        automerge::checks(),
        y_octo::checks(),
        renet::checks(),
        laminar::checks(),
        sctp_proto::checks(),
    ]
}

fn main() -> ExitCode {
    quorate_hosting::checker::main(&registry())
}
