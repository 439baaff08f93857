//! Lets the clients of a simulation send some operations as transactions on the keyspace.
//!
//! The server sends most Redis commands in this form. Raft measures, digests and remembers a batch
//! by other code than a plain operation. The reply is translated back, so the oracle of the
//! workload judges both forms alike.

use quorate_simulation::Attempt;
use quorate_values::bytes::Bytes;
use quorate_values::kv::{Operation, Reply};
use quorate_values::transaction::{Action, Batch, Condition, Expiry, Outcome};

use super::SimulatedRaft;

/// The operation of an attempt. For every third client, this is a batch with the same effect, if
/// one step has that effect.
pub(super) fn operation(attempt: &Attempt<'_, SimulatedRaft>) -> Operation {
    let plain = &attempt.operation;
    let Some(action) = action(plain).filter(|_| attempt.client % 3 == 2) else {
        return plain.clone();
    };
    let transaction = [(plain.key().into(), action)].into();
    Operation::Batch(Batch {
        // No key has a deadline, so neither the time nor its trust may matter. Both differ between
        // the attempts at one operation, as they do in the server.
        is_time_trusted: attempt.call_id.is_multiple_of(2),
        ..Batch::new(attempt.now, [transaction].into())
    })
}

fn action(operation: &Operation) -> Option<Action> {
    let set = |value: &String, condition| Action::Set {
        value: value.into(),
        condition,
        expiry: Expiry::Never,
    };
    Some(match operation {
        Operation::Get { .. } => Action::Get,
        Operation::Put { value, .. } => set(value, Condition::Always),
        Operation::Delete { .. } => Action::Delete(Condition::Always),
        Operation::CompareAndSwap { expected, new, .. } => {
            let expected = expected.as_ref().map(Bytes::from);
            set(new, expected.map_or(Condition::Absent, Condition::Equals))
        }
        Operation::Increment { by, .. } => Action::Increment(*by),
        Operation::Exchange { .. } | Operation::Batch(_) => return None,
    })
}

/// The reply that the plain operation would have got. A reply that fits none is left as it is, so
/// that the oracle refuses it.
pub(super) fn reply(reply: Reply) -> Reply {
    let Reply::Batch(verdicts) = &reply else {
        return reply;
    };
    let [Ok(outcomes)] = &verdicts[..] else {
        return reply;
    };
    match &outcomes[..] {
        [Outcome::Nil] => Reply::Value(None),
        [Outcome::Value(value)] => Reply::Value(Some(String::from_utf8_lossy(value).into())),
        [Outcome::Number(sum)] => Reply::Value(Some(sum.to_string())),
        [Outcome::Flag(true)] => Reply::Done,
        [Outcome::Flag(false)] => Reply::Mismatched,
        [Outcome::NotANumber] => Reply::NotANumber,
        _ => reply,
    }
}
