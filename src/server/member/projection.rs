//! Projects a batch of transactions onto commands on single keys. Recordings need this form,
//! because `check-history` checks each key separately. An exchange is recorded like the
//! transaction that does the same: as a read and a write.
//!
//! Keys and values are escaped to ASCII. A key's expiry is recorded as a deletion that is never
//! answered, and so may take effect at any later time. Steps that concern lengths, expiry times,
//! watches or lists of keys are left out. A replay does not use the projection: the recording also
//! has the batch itself, as an input of the machine.

use quorate_machine::CallId;
use quorate_protocols::values::transaction::{Action, Batch, Condition, Expiry, Outcome, Step};

use crate::served::{Answer, Command};

fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// A step of a batch, with its position in the batch.
struct NumberedStep<'a> {
    /// The call id under which the step is recorded.
    id: CallId,
    /// The index of the step's transaction in the batch.
    transaction: usize,
    /// The index of the step in its transaction.
    index: usize,
    step: &'a Step,
}

/// The steps of the batch with this `call_id`, each with a call id of its own.
fn steps(call_id: CallId, batch: &Batch) -> impl Iterator<Item = NumberedStep<'_>> {
    let transactions = batch.transactions.iter().enumerate();
    let steps =
        transactions.flat_map(|(at, steps)| std::iter::repeat(at).zip(steps.iter().enumerate()));
    // Batches have consecutive call ids, so the number of a step goes into the high bits.
    let ids = (1_u64..).map(move |number| call_id.wrapping_add(number << 42));
    ids.zip(steps)
        .map(|(id, (transaction, (index, step)))| NumberedStep {
            id,
            transaction,
            index,
            step,
        })
}

fn command((key, action): &Step) -> Option<Command> {
    let key = text(key);
    Some(match action {
        Action::Get => Command::Get { key },
        Action::Set {
            value: new,
            condition: Condition::Absent,
            ..
        } => Command::CompareAndSwap {
            key,
            expected: None,
            new: text(new),
        },
        Action::Set {
            value: new,
            condition: Condition::Equals(old),
            ..
        } => Command::CompareAndSwap {
            key,
            expected: Some(text(old)),
            new: text(new),
        },
        Action::Set { value, .. } => Command::Set {
            key,
            value: text(value),
        },
        Action::Append(value) => Command::Append {
            key,
            value: text(value),
        },
        Action::Delete(_) => Command::Delete { key },
        Action::Increment(by) => Command::Add { key, by: *by },
        Action::Flush => Command::Call(crate::member::recording::FLUSH.into()),
        Action::Length
        | Action::Expire(..)
        | Action::TimeToLive
        | Action::Deadline
        | Action::Watch
        | Action::Unchanged(_)
        | Action::Scan(..)
        | Action::Count
        | Action::Sweep
        | Action::SetQuota(_) => return None,
    })
}

/// The requests to record for a command.
pub(crate) fn requests(call_id: CallId, asked: &Command) -> Vec<(CallId, Command)> {
    if let Command::Exchange { key, new, .. } = asked {
        let read = Command::Get { key: key.clone() };
        let write = Command::Set {
            key: key.clone(),
            value: new.clone(),
        };
        return vec![(call_id, read), (write_of_exchange(call_id), write)];
    }
    let Command::Batch(batch) = asked else {
        return vec![(call_id, asked.clone())];
    };
    let mut requests = Vec::new();
    for NumberedStep { id, step, .. } in steps(call_id, batch) {
        requests.extend(command(step).map(|command| (id, command)));
        if let (key, Action::Set { expiry, .. } | Action::Expire(_, expiry)) = step
            && !matches!(expiry, Expiry::Never | Expiry::Keep)
        {
            requests.push((id.wrapping_add(1 << 41), Command::Delete { key: text(key) }));
        }
    }
    requests
}

/// The call id under which the write of an exchange is recorded.
fn write_of_exchange(call_id: CallId) -> CallId {
    call_id.wrapping_add(1 << 42)
}

/// The replies to record for the answer to a command.
pub(crate) fn replies(call_id: CallId, asked: &Command, answer: &Answer) -> Vec<(CallId, Answer)> {
    if let Command::Exchange { presence, .. } = asked {
        let Answer::Value(old) = answer else {
            let ids = [call_id, write_of_exchange(call_id)];
            return ids.map(|id| (id, answer.clone())).into();
        };
        let written = if presence.allows(old.as_ref()) {
            Answer::Done
        } else {
            Answer::Refused("no effect".into())
        };
        let write = (write_of_exchange(call_id), written);
        return vec![(call_id, answer.clone()), write];
    }
    let Command::Batch(batch) = asked else {
        return vec![(call_id, answer.clone())];
    };
    let replies = steps(call_id, batch).filter_map(|numbered| {
        let NumberedStep {
            id,
            transaction,
            index,
            step,
        } = numbered;
        let command = command(step)?;
        let Answer::Batch(verdicts) = answer else {
            return Some((id, answer.clone()));
        };
        let answer = match (
            command,
            verdicts
                .get(transaction)
                .and_then(|it| it.as_ref().ok()?.get(index)),
        ) {
            (Command::Call(_), Some(_)) => Answer::Done,
            (_, Some(Outcome::Nil)) => Answer::Value(None),
            (_, Some(Outcome::Value(value))) => Answer::Value(Some(text(value))),
            (Command::CompareAndSwap { .. }, Some(Outcome::Flag(flag))) => Answer::Swapped(*flag),
            (Command::Add { .. }, Some(Outcome::Number(sum))) => Answer::Number(*sum),
            (_, Some(Outcome::Flag(true) | Outcome::Number(_))) => Answer::Done,
            (_, Some(_)) if step.1 == Action::Delete(Condition::Always) => Answer::Done,
            _ => Answer::Refused("no effect".into()),
        };
        Some((id, answer))
    });
    replies.collect()
}
