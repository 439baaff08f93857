//! A bank that Raft replicates: the state machine of `accounts.rs`, checked and deployed.

mod accounts;

use accounts::{Bank, Command};
use quorate::prelude::*;

fn main() -> ExitCode {
    let model = |name, terms| {
        let transfer = Command::Transfer {
            from: 1,
            to: 2,
            sum: 3,
        };
        replicated::<Bank>(name, terms)
            .client([Command::Deposit(1, 5), transfer])
            .crashes(0..3, 1)
    };
    model("bank", 1)
        .client([Command::Balance(1)])
        .main_with([Check::holds(move || model("failover", 2))])
}
