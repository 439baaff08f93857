//! A log that keeps the sequencer's [few assumptions](quorate_sequencer), and nothing more.

use std::collections::BTreeMap;

use quorate_checker::prelude::*;
use quorate_sequencer::Ticket;

state! {
    /// One sending of a command. A command that is sent again has the same `number`.
    #[derive(Copy)]
    pub(crate) struct Command {
        pub(crate) client: u8,
        /// The number of pipelines that the client had sent before, repeated ones included.
        pub(crate) sending: u8,
        /// Its place in the client's script.
        pub(crate) number: u8,
    }

    #[derive(Default)]
    pub(crate) struct Log {
        /// The writes that have taken effect.
        pub(crate) applied: Vec<Command>,
        /// The number of those that the node's own store has. It lags as far as it may.
        pub(crate) local: usize,
        /// The requests that may still take effect, even if their outcome has been reported.
        pub(crate) open: BTreeMap<Ticket, Vec<Command>>,
        /// The requests whose outcome has yet to be reported. For one that has taken effect, there
        /// is the number of its executed commands, or the read index.
        pub(crate) awaited: BTreeMap<Ticket, Option<usize>>,
    }
}

impl Log {
    pub(super) fn send(&mut self, ticket: Ticket, commands: Vec<Command>) {
        self.open.insert(ticket, commands);
        self.awaited.insert(ticket, None);
    }

    /// Executes at most `count` first commands of a request, or confirms a read index.
    pub(super) fn execute(&mut self, ticket: Ticket, count: usize) {
        let mut commands = self.open.remove(&ticket).unwrap_or_default();
        commands.truncate(count);
        let result = match ticket {
            Ticket::ReadIndex => self.applied.len(),
            Ticket::Write { session, serial } => {
                self.open.retain(|other, _| {
                    !matches!(*other, Ticket::Write { session: same, serial: older }
                        if same == session && older < serial)
                });
                commands.len()
            }
        };
        self.applied.append(&mut commands);
        if let Some(awaited) = self.awaited.get_mut(&ticket) {
            *awaited = Some(result);
        }
    }
}
