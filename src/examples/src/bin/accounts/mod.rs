//! The state machine of a bank. `bank.rs` checks it, and `teller.rs` embeds it.

use quorate::prelude::*;

state! {
    #[derive(Default)] pub struct Bank { pub accounts: Map<u64, u64> }
    pub enum Command { Deposit(u64, u64), Transfer { from: u64, to: u64, sum: u64 }, Balance(u64) }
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

    fn read(&self, command: &Command) -> Option<Self::Reply> {
        let Command::Balance(account) = command else {
            return None;
        };
        Some(Ok(self.accounts.get(account).copied().unwrap_or(0)))
    }
}
