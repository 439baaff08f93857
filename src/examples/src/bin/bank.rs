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
    let money = || {
        let transfer = |from, to, sum| Command::Transfer { from, to, sum };
        let deposits = [Command::Deposit(1, 5), Command::Deposit(2, 2)];
        let transfers = [transfer(1, 2, 3), transfer(2, 1, 4), transfer(1, 1, 1)];
        let holds = |bank: &Bank| [0, 2, 5, 7].contains(&bank.accounts.values().sum());
        orders(
            deposits.into_iter().chain(transfers),
            "no transfer makes money",
            holds,
        )
    };
    model("bank", 1).client([Command::Balance(1)]).main_with([
        Check::holds(move || model("failover", 2)),
        Check::holds(money),
    ])
}
