//! The clients of a key-value store in a [simulation](quorate_simulation).

use quorate_checker::histories::{self, Limits, Report};
use quorate_machine::protocol::Answer;
use quorate_simulation::{Attempt, Dice, Workload};
use quorate_values::kv::{Operation, Presence, Reply, RequestId};

use crate::kv::OneStore;

/// The number of keys.
const KEYS: usize = 6;
/// The number of operations after which clients move on by one key. They use two keys at a time, so
/// they compete, and yet no key has so many unknown outcomes that its history is hard to decide.
const OPERATIONS_PER_KEY: usize = 14;
/// The memory after which the search for a linearization of one history is given up.
const MEMORY_BYTES_MAX: usize = 16 << 20;

/// The operations of a key-value store. Its replies are judged by [`OneStore`].
#[derive(Clone, Debug)]
pub struct KeyValues {
    /// The kinds of operations. A kind occurs as often as it is listed.
    mix: Vec<Kind>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Get,
    Put,
    Delete,
    CompareAndSwap,
    Exchange,
    Increment,
}

impl KeyValues {
    /// A random mix of gets and puts, in which gets are rare, common, or almost all.
    pub fn gets_and_puts(dice: &mut Dice) -> Self {
        let mut mix = vec![Kind::Get; dice.any_of(&[1, 4, 16])];
        mix.push(Kind::Put);
        Self { mix }
    }

    /// The same, with some of the other operations on single keys.
    pub fn any_mix(dice: &mut Dice) -> Self {
        let Self { mut mix } = Self::gets_and_puts(dice);
        for kind in [
            Kind::Delete,
            Kind::CompareAndSwap,
            Kind::Exchange,
            Kind::Increment,
        ] {
            mix.extend(vec![kind; dice.any_of(&[0, 1, 2])]);
        }
        Self { mix }
    }
}

fn key(number: usize) -> String {
    format!("k{}", number % KEYS)
}

impl Workload for KeyValues {
    type Operation = Operation;
    type Reply = Reply;

    fn any(&self, dice: &mut Dice, earlier: &[Operation]) -> Operation {
        let key = key(earlier.len() / OPERATIONS_PER_KEY + dice.any_of(&[0, 1, 1]));
        // No two operations write the same value. Some values are long, to reach limits on bytes.
        let number = 1_000 * (earlier.len() + 1);
        let value = match dice.any_of(&[0, 0, 0, 0, 60, 250]) {
            0 => number.to_string(),
            width => format!("{number:.<width$}"),
        };
        match dice.any_of(&self.mix) {
            Kind::Get => Operation::Get { key },
            Kind::Put => Operation::Put { key, value },
            Kind::Delete => Operation::Delete { key },
            Kind::CompareAndSwap => {
                // The value that was sent last is the most likely one to match.
                let mut on_key = earlier.iter().rev().filter(|it| *it.key() == key);
                let written = on_key.find(|it| !it.is_read());
                let expected = written.and_then(|it| it.values().last()).cloned();
                Operation::CompareAndSwap {
                    key,
                    expected,
                    new: value,
                }
            }
            Kind::Exchange => Operation::Exchange {
                key,
                new: value,
                presence: dice.any_of(&[Presence::Any, Presence::Absent, Presence::Present]),
            },
            Kind::Increment => Operation::Increment { key, by: 1 },
        }
    }

    fn write(&self, number: usize) -> Operation {
        let key = format!("probe{}", number % KEYS);
        let value = number.to_string();
        Operation::Put { key, value }
    }

    fn reads(&self) -> Vec<Operation> {
        let keys = (0..KEYS).map(key).chain(["probe0".into()]);
        keys.map(|key| Operation::Get { key }).collect()
    }

    fn only_reads(&self, operation: &Operation) -> bool {
        operation.is_read()
    }

    fn check(&self, history: &[histories::Operation<'_, Operation, Reply>]) -> Report {
        let limits = Limits {
            memory_bytes: MEMORY_BYTES_MAX,
            ..Limits::default()
        };
        histories::check(&OneStore, history, limits)
    }
}

/// The request id of an attempt. Each operation is a client of its own, as in the server.
pub fn request_id(attempt: &Attempt<Operation>) -> RequestId {
    RequestId {
        client: attempt.client,
        serial: 1,
        since: attempt.since,
    }
}

/// The answer that a store's reply amounts to.
///
/// # Panics
///
/// If the store takes a request id for that of another command, since no client reuses one.
pub fn answer(reply: Reply) -> Answer<Reply> {
    assert_ne!(reply, Reply::Conflict, "a request id names one command");
    if reply == Reply::Forgotten {
        Answer::Unknown
    } else {
        Answer::Reply(reply)
    }
}
