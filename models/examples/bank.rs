//! A bank that Raft replicates: one function, checked and deployed.

use quorate::prelude::*;

state! {
    #[derive(Default)] struct Bank { accounts: Map<u64, u64> }
    enum Command { Deposit(u64, u64), Transfer { from: u64, to: u64, sum: u64 }, Balance(u64) }
}

impl StateMachine for Bank {
    type Command = Command;
    type Reply = Result<u64, String>; // The balance of the first account.

    fn apply(&mut self, command: Command) -> Self::Reply {
        let balance = |account| self.accounts.get(&account).copied().unwrap_or(0);
        let (account, new) = match command {
            Command::Balance(account) => return Ok(balance(account)),
            Command::Deposit(to, sum) => (to, balance(to).checked_add(sum).ok_or("too much")?),
            Command::Transfer { from, to, .. } if from == to => return Err("same account".into()),
            Command::Transfer { from, to, sum } => {
                let rest = balance(from).checked_sub(sum).ok_or("insufficient funds")?;
                self.apply(Command::Deposit(to, sum))?;
                (from, rest)
            }
        };
        self.accounts.insert(account, new);
        Ok(new)
    }

    fn is_read(command: &Command) -> bool {
        matches!(command, Command::Balance(_))
    }
}

fn main() -> ExitCode {
    let world = |name, terms| {
        let transfer = Command::Transfer {
            from: 1,
            to: 2,
            sum: 3,
        };
        replicated::<Bank>(name, terms)
            .client([Command::Deposit(1, 5), transfer])
            .crashes(0..3, 1)
    };
    world("bank", 1)
        .client([Command::Balance(1)])
        .main_with([Check::holds(move || world("failover", 2))])
}
