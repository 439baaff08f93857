//! The record of which logged commands have taken effect, and of their latest replies.
//!
//! The log alone does not tell. It may hold a command twice, if that was retried at a new leader.
//! A batch may be executed only in part, and a command not at all if the state has another version.

use alloc::vec::Vec;

use super::super::{Command, Encoded, Entry, Index, StateMachine};
use super::{Applied, Guard, Packed, UserApplication};
use crate::values::bytes::Bytes;
use quorate_machine::Map;

/// The number of irregular entries that are remembered.
const IRREGULAR_MAX: usize = 65_536;
/// The limit on the memory of the replies that are remembered. The latest entry's always are.
const REPLIES_BYTES_MAX: usize = 16 << 20;
/// The memory that the replies of an entry take besides their bytes.
const ENTRY_BYTES: usize = 128;

/// The effects of the entries that one store has applied in this process, or in its recovery.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The first entry that is covered.
    first: Option<Index>,
    /// By index, a flag for each command of an entry, which is true if the command took effect. The
    /// usual entry has only commands that did, and is left out. An empty list means that none did.
    irregular: Map<u64, Vec<bool>>,
    /// By index, the [packed](Packed) replies.
    replies: Map<u64, Bytes>,
    replies_bytes: usize,
    /// The index of the last entry whose replies were dropped.
    dropped: Index,
}

impl Effects {
    /// Records an entry. Each flag is true if its command took effect. They end with the first
    /// command that was not executed, if there is one.
    pub(super) fn note(&mut self, index: Index, flags: Vec<bool>, replies: Bytes) {
        self.first.get_or_insert(index);
        if flags.is_empty() || flags.contains(&false) {
            self.irregular.set(index.0, flags);
            let oldest = self.irregular.keys().next().copied();
            if let Some(oldest) = oldest.filter(|_| self.irregular.len() > IRREGULAR_MAX) {
                self.irregular.remove(&oldest);
                self.first = Some(Index(oldest).next());
            }
        }
        self.replies_bytes += ENTRY_BYTES + replies.len();
        self.replies.set(index.0, replies);
        while self.replies_bytes > REPLIES_BYTES_MAX
            && self.replies.len() > 1
            && let Some((&oldest, bytes)) = self.replies.first()
        {
            self.replies_bytes -= ENTRY_BYTES + bytes.len();
            self.replies.remove(&oldest);
            self.dropped = Index(oldest);
        }
    }

    /// The first entry whose effects are known, or `None` if the store has applied no entry since
    /// it was read from a snapshot.
    pub fn first(&self) -> Option<Index> {
        self.first
    }

    /// The same, for the replies too.
    pub fn first_with_replies(&self) -> Option<Index> {
        self.first.map(|first| first.max(self.dropped.next()))
    }

    /// The commands that took effect, of an applied entry from [the first](Self::first) on. Each
    /// comes with its offset in the entry.
    pub fn commands<S: StateMachine, G: Guard>(
        &self,
        index: Index,
        entry: &Entry<UserApplication<S, G>>,
    ) -> Vec<(u32, Encoded<S::Command>)> {
        let Command::Apply { operation, .. } = &entry.command else {
            return Vec::new();
        };
        let flags = self.irregular.get(&index.0);
        let took_effect =
            |offset: u32| flags.is_none_or(|flags| flags.get(offset as usize) == Some(&true));
        let commands = (0..).zip(operation.commands());
        commands
            .filter(|(offset, _)| took_effect(*offset))
            .collect()
    }

    /// The replies to [those commands](Self::commands), if [kept](Self::first_with_replies).
    /// One is `None` if it does not survive its encoding, or is of a version that `S` lacks.
    pub fn replies<S: StateMachine>(&self, index: Index) -> Vec<Option<S::Reply>> {
        let kept = self.replies.get(&index.0).cloned().unwrap_or_default();
        let of_effect = |applied: Applied<S>| {
            if let Applied::Reply(reply) = applied {
                return Some(reply.reply::<S>());
            }
            (applied == Applied::ReplyLost).then_some(None)
        };
        Packed::of_bytes(kept)
            .items()
            .filter_map(of_effect)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use super::super::super::{Instruction, RequestId, Store, Term};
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
        let group = |terms: &[usize], term| Instruction::Group {
            commands: terms.iter().map(|term| one(*term)).collect(),
            term,
        };
        let other_version = Encoded::new_in(2, &9).unwrap();
        let log: [(Command<UserApplication<Sum>>, &[usize]); 10] = [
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
            (apply(5, group(&[5000, 40_000, 8], None)), &[5000, 40_000]),
            (apply(6, group(&[9], Some(Term(2)))), &[]),
            (apply(7, group(&[10, 20], Some(Term(1)))), &[10, 20]),
        ];
        let mut store = Store::default();
        for (index, (command, expected)) in (1..).map(Index).zip(log) {
            let entry = Entry {
                term: Term(1),
                command,
            };
            store.apply(index, &entry, 10);
            let effects = store.values.effects();
            let commands = effects.commands(index, &entry).into_iter();
            let terms = commands.filter_map(|(_, command)| command.decoded::<Sum>());
            assert_eq!(terms.collect::<Vec<_>>(), expected, "{index:?}");
            let lengths = effects.replies::<Sum>(index).into_iter().flatten();
            assert!(
                lengths
                    .map(|reply| reply.len())
                    .eq(expected.iter().copied())
            );
        }
        assert_eq!(store.values.get(), Some(&Sum(50_036)));
        assert_eq!(store.values.effects().first(), Some(Index(1)));
    }

    #[test]
    fn the_oldest_replies_make_room_for_new_ones() {
        let mut effects = Effects::default();
        let reply = alloc::vec![0; 1 << 20];
        for index in (1..=20).map(Index) {
            effects.note(index, [true].into(), Bytes::from(&reply));
        }
        assert_eq!(effects.first(), Some(Index(1)));
        assert_eq!(effects.first_with_replies(), Some(Index(6)));
        assert_eq!(effects.replies.len(), 15);
    }
}
