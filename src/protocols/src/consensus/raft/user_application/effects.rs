//! The record of which logged commands have taken effect.
//!
//! The log alone does not tell. It may hold a command twice, if that was retried at a new leader.
//! A batch may be executed only in part, and a command not at all if the state has another version.

use alloc::vec::Vec;

use super::super::{Command, Encoded, Entry, Index, StateMachine};
use super::{Applied, Guard, Instruction, UserApplication};
use quorate_machine::Map;

/// The number of irregular entries that are remembered.
const IRREGULAR_MAX: usize = 65_536;

/// The effects of the entries that one store has applied in this process, or in its recovery.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The first entry that is covered.
    first: Option<Index>,
    /// By index, a flag for each command of an entry, which is true if the command took effect. The
    /// usual entry has one command that did, and is left out. An empty list means that none did.
    irregular: Map<u64, Vec<bool>>,
}

impl Effects {
    pub(super) fn note<S: StateMachine>(&mut self, index: Index, reply: Option<&Applied<S>>) {
        self.first.get_or_insert(index);
        let took_effect =
            |reply: &Applied<S>| matches!(reply, Applied::Reply(_) | Applied::ReplyLost);
        let flags = match reply {
            Some(reply) if took_effect(reply) => return,
            Some(Applied::Batch(replies)) => replies.iter().map(took_effect).collect(),
            Some(_) | None => Vec::new(),
        };
        self.irregular.set(index.0, flags);
        let oldest = self.irregular.keys().next().copied();
        if let Some(oldest) = oldest.filter(|_| self.irregular.len() > IRREGULAR_MAX) {
            self.irregular.remove(&oldest);
            self.first = Some(Index(oldest).next());
        }
    }

    /// The first entry whose effects are known, or `None` if the store has applied no entry since
    /// it was read from a snapshot.
    pub fn first(&self) -> Option<Index> {
        self.first
    }

    /// The commands that took effect, of an applied entry from [the first](Self::first) on.
    pub fn commands<'a, S: StateMachine, G: Guard>(
        &self,
        index: Index,
        entry: &'a Entry<UserApplication<S, G>>,
    ) -> Vec<&'a Encoded<S::Command>> {
        let commands = match &entry.command {
            Command::Apply { operation, .. } => match operation {
                Instruction::Command(command) => core::slice::from_ref(command),
                Instruction::Batch(commands) => commands,
                Instruction::Upgrade(_) => &[],
            },
            Command::NoOp | Command::Members(_) => &[],
        };
        let flags = self
            .irregular
            .get(&index.0)
            .map_or(&[true][..], Vec::as_slice);
        let flagged = commands.iter().zip(flags);
        flagged
            .filter_map(|(command, took_effect)| took_effect.then_some(command))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use super::super::super::{RequestId, Store, Term};
    use super::*;

    quorate_machine::state! { #[derive(Default)] struct Sum(usize); }

    impl StateMachine for Sum {
        type Command = usize;
        /// A text whose length is the command.
        type Reply = String;

        fn apply(&mut self, term: usize) -> String {
            self.0 += term;
            "x".repeat(term)
        }
    }

    #[test]
    fn the_commands_that_took_effect_add_up_to_the_state() {
        let one = |term| Encoded::command::<Sum>(&term).unwrap();
        let apply = |serial, operation| Command::Apply {
            request_id: RequestId::new(1, serial),
            operation,
        };
        let other_version = Encoded::new_in(2, &9).unwrap();
        let log: [(Command<UserApplication<Sum>>, &[usize]); 7] = [
            (Command::NoOp, &[]),
            (apply(1, Instruction::Command(one(1))), &[1]),
            (apply(1, Instruction::Command(one(1))), &[]),
            (apply(2, Instruction::Command(other_version.clone())), &[]),
            (
                apply(
                    3,
                    Instruction::Batch([one(2), other_version, one(3)].into()),
                ),
                &[2, 3],
            ),
            (
                apply(4, Instruction::Batch([one(5000), one(4)].into())),
                &[5000],
            ),
            (apply(2, Instruction::Command(one(7))), &[]),
        ];
        let mut store = Store::default();
        for (index, (command, expected)) in (1..).map(Index).zip(log) {
            store.apply(index, &command, 10);
            let entry = Entry {
                term: Term(1),
                command,
            };
            let commands = store.values.effects().commands(index, &entry).into_iter();
            let terms: Vec<_> = commands.filter_map(Encoded::decoded::<Sum>).collect();
            assert_eq!(terms, expected, "{index:?}");
        }
        assert_eq!(store.values.get(), Some(&Sum(5006)));
        assert_eq!(store.values.effects().first(), Some(Index(1)));
    }
}
