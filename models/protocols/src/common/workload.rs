//! The clients of a [simulation](quorate_simulation), and the oracles for their replies.
//!
//! | object | workload | property |
//! |---|---|---|
//! | a strong store | [`KeyValues`] | [linearizable](linearizable::check) |
//! | a weak store | [`WeakStore`] | [a read returns nothing older than it must know](ordered) |
//! | a log | [`Log`] | [each item is there once](log::check) |

use quorate_machine::CallId;
use quorate_protocols::values::kv::{FromOperation, Operation, Presence, Reply, RequestId};
use quorate_simulation::{Attempt, Rng, SystemUnderTest};

pub mod linearizable;
pub mod log;
pub mod ordered;

pub use linearizable::KeyValues;
pub use log::Log;
pub use ordered::WeakStore;

/// The number of keys.
const KEYS: usize = 6;
/// The number of operations after which clients move on by one key. They use one or two keys at a
/// time, so they compete, and yet no key has so many unknown outcomes that its history is hard to
/// decide.
const OPERATIONS_PER_KEY: usize = 14;
/// The factor between the number of a client request and the value that it writes. Increments fit
/// between two such values.
const VALUE_STEP: i64 = 1_000_000;

/// A kind of command.
///
/// Every value is a number that only one request writes, and every [`Verb::Add`] adds a number of
/// its own. So a reply shows which requests took effect, and a wrong one is unlikely to look right
/// by chance. Only increments and deletes are the same in every request, as the commands of real
/// clients often are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Get,
    Set,
    Delete,
    /// A compare-and-set that expects the value that is most likely there.
    Swap,
    /// A write of a key that has no value.
    Create,
    /// A write of a key that has a value.
    Replace,
    /// A write that returns the previous value.
    Exchange,
    Add,
    /// An addition of one.
    Increment,
}

impl Verb {
    /// The operation of the client request with this number. The value is padded with dots to
    /// `width` bytes. Only a swap uses `expected`.
    fn operation(
        self,
        key: String,
        number: u32,
        width: usize,
        expected: Option<String>,
    ) -> Operation {
        let new = format!("{:.<width$}", i64::from(number) * VALUE_STEP);
        let exchange = |key, new, presence| Operation::Exchange { key, new, presence };
        match self {
            Self::Get => Operation::Get { key },
            Self::Set => Operation::Put { key, value: new },
            Self::Delete => Operation::Delete { key },
            Self::Swap => Operation::CompareAndSwap { key, expected, new },
            Self::Create => exchange(key, new, Presence::Absent),
            Self::Replace => exchange(key, new, Presence::Present),
            Self::Exchange => exchange(key, new, Presence::Any),
            Self::Add => Operation::Increment {
                key,
                by: number.into(),
            },
            Self::Increment => Operation::Increment { key, by: 1 },
        }
    }
}

/// The operations of a run.
#[derive(Clone, Debug)]
struct Mix {
    /// A verb occurs as often as it is listed.
    verbs: Vec<Verb>,
    keys_at_a_time: usize,
}

impl Mix {
    /// A random mix of gets, puts and some of the `others`. Gets are rare, common, or almost all.
    fn any(rng: &mut Rng, others: &[Verb]) -> Self {
        let mut verbs = vec![Verb::Get; rng.any_of(&[1, 4, 16])];
        verbs.push(Verb::Set);
        for verb in others {
            verbs.extend(vec![*verb; rng.any_of(&[0, 0, 1, 2])]);
        }
        Self {
            verbs,
            keys_at_a_time: rng.any_of(&[1, 1, 2]),
        }
    }

    /// A random operation, to be issued after the `earlier` ones.
    fn draw<'a>(
        &self,
        rng: &mut Rng,
        earlier: impl ExactSizeIterator<Item = &'a Operation> + DoubleEndedIterator,
    ) -> Operation {
        let key = key(earlier.len() / OPERATIONS_PER_KEY + rng.any_index(self.keys_at_a_time));
        let number = u32::try_from(earlier.len() + 1).unwrap_or(u32::MAX);
        // Some values are long, to reach limits on bytes.
        let width = rng.any_of(&[0, 0, 0, 0, 60, 250]);
        // The value that was sent last is the most likely one to match.
        let written = earlier
            .rev()
            .find(|operation| *operation.key() == key && !operation.is_read());
        let expected = written.and_then(|write| write.values().last()).cloned();
        rng.any_of(&self.verbs)
            .operation(key, number, width, expected)
    }
}

fn key(number: usize) -> String {
    format!("k{}", number % KEYS)
}

/// The keys that random operations use.
pub fn keys() -> Vec<String> {
    (0..KEYS).map(key).collect()
}

/// A write of one of two keys that random operations never use.
fn probe(number: usize) -> Operation {
    let key = format!("probe{}", number % 2);
    let value = number.to_string();
    Operation::Put { key, value }
}

fn delete_of_new_key(number: usize) -> Operation {
    let key = format!("gone{number}");
    Operation::Delete { key }
}

/// A get of each key that random operations use.
fn gets() -> impl Iterator<Item = Operation> {
    keys().into_iter().map(|key| Operation::Get { key })
}

/// The request id of an attempt. Each operation is a client of its own, as in the server.
pub fn request_id<S: SystemUnderTest>(attempt: &Attempt<'_, S>) -> RequestId {
    RequestId {
        client: attempt.client,
        serial: 1,
        since: attempt.since,
    }
}

/// The operation of an attempt. Every third client sends it in a batch, as a pipeline does.
pub fn sometimes_batched(client: u64, operation: Operation) -> Operation {
    if client.is_multiple_of(3) {
        Operation::Batch([operation].into())
    } else {
        operation
    }
}

/// Converts an operation into the `Call` of a store, as the server does.
///
/// # Panics
///
/// If the store cannot execute the operation, since then the workload does not suit it.
pub fn call<C: FromOperation>(call_id: CallId, operation: Operation, context: C::Context) -> C {
    C::from_operation(call_id, operation, context).expect("the store has this operation")
}

/// The reply of a store to one operation, unless it leaves the outcome unknown.
///
/// # Panics
///
/// If the store reports that another command has the same request id. No client here reuses an id.
pub fn reply(reply: Reply) -> Option<Reply> {
    assert_ne!(reply, Reply::Conflict, "a request id names one command");
    if let Reply::Batch(replies) = &reply {
        return replies.first().cloned();
    }
    (reply != Reply::Forgotten).then_some(reply)
}
