//! The bank's second version, with a new field: each account may make a hundred transfers.

use quorate::prelude::*;

use crate::accounts::{Bank, Command};

state! {
    #[derive(Default)] pub struct LimitedBank { bank: Bank, transfers: Map<u64, u32> }
}

impl From<Bank> for LimitedBank {
    fn from(bank: Bank) -> Self {
        let transfers = Map::new();
        Self { bank, transfers }
    }
}

impl StateMachine for LimitedBank {
    type Command = Command;
    type Reply = Result<u64, String>;
    const VERSION: u32 = 2;
    const PREVIOUS: Option<Previous<Self>> = Some(Previous::of::<Bank>());

    fn apply(&mut self, command: Command) -> Self::Reply {
        if let Command::Transfer { from, .. } = command {
            let count = self.transfers.entry_or_default(from);
            if *count == 100 {
                return Err("too many transfers".into());
            }
            *count += 1;
        }
        self.bank.apply(command)
    }

    fn read(&self, command: &Command) -> Option<Self::Reply> {
        self.bank.read(command)
    }
}
