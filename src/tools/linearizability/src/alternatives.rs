//! Finds the replies that an operation could have had, in place of one that no order explains.
//!
//! A model may check its history anywhere, with a specification of its own. So a tool does not call
//! this search, but [watches](Watcher) the checks that the model makes.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};

use crate::history::OperationId;
use crate::specification::{OperationOf, Specification};

/// The most partial orders that one search visits.
const ORDERS_MAX: usize = 200_000;

thread_local! {
    static WATCH: RefCell<Option<Watch>> = const { RefCell::new(None) };
}

/// A reply that makes its history wrong. All replies are as `Debug` prints them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrongReply {
    /// The reply that the operation has had.
    pub actual: String,
    /// The replies with which the history would be linearizable.
    pub allowed: BTreeSet<String>,
}

/// Follows a growing history through the calls of [`check`](crate::check) and
/// [`linearizable`](crate::linearizable) on this thread.
#[derive(Debug, Default)]
pub struct Watcher {
    returned: BTreeSet<OperationId>,
}

#[derive(Default)]
struct Watch {
    /// The operations that had returned before this watch, and those seen to have returned in it.
    earlier: BTreeSet<OperationId>,
    returned: BTreeSet<OperationId>,
    wrong: Option<WrongReply>,
}

impl Watcher {
    /// Runs `evaluate`. If that refutes a history in which just one operation has returned since
    /// the last call of this method, returns what that operation could have replied. Returns `None`
    /// too if it has more than 128 operations on one key, or too many orders to try.
    pub fn watch(&mut self, evaluate: impl FnOnce()) -> Option<WrongReply> {
        WATCH.set(Some(Watch {
            earlier: self.returned.clone(),
            ..Watch::default()
        }));
        evaluate();
        let mut watch = WATCH.take()?;
        self.returned.append(&mut watch.returned);
        watch.wrong
    }
}

/// Tells the watcher of this thread, if there is one, the verdict on a history.
pub(crate) fn report<S: Specification>(
    initial: &S,
    operations: &[OperationOf<'_, S>],
    is_refuted: bool,
) {
    // The specification may check a history too, so the watch is not borrowed while it runs.
    let Some(mut watch) = WATCH.take() else {
        return;
    };
    let returned = operations.iter().filter(|one| one.reply.is_some());
    watch.returned.extend(returned.clone().map(|one| one.id));
    let mut new = returned.filter(|one| !watch.earlier.contains(&one.id));
    if let (true, Some(latest), None) = (is_refuted, new.next(), new.next())
        && let Some(reply) = latest.reply
        && let Some(mut allowed) = allowed_replies(initial, operations, latest)
    {
        let wrong = watch.wrong.get_or_insert_with(|| WrongReply {
            actual: format!("{reply:?}"),
            allowed: BTreeSet::new(),
        });
        wrong.allowed.append(&mut allowed);
    }
    WATCH.set(Some(watch));
}

/// Tries every order of the operations on the key of `target`, whose own reply is left open.
fn allowed_replies<S: Specification>(
    initial: &S,
    operations: &[OperationOf<'_, S>],
    target: &OperationOf<'_, S>,
) -> Option<BTreeSet<String>> {
    let key = S::key_of(target.call);
    let of_key = operations.iter().filter(|one| S::key_of(one.call) == key);
    let operations: Vec<_> = of_key.collect();
    if operations.len() > u128::BITS as usize {
        return None;
    }
    let mut allowed = BTreeSet::new();
    let mut seen = HashSet::new();
    // The operations that are in the order so far, the state after them, and the target's reply.
    let mut waiting = vec![(0_u128, initial.part(key), None)];
    while let Some((done, part, given)) = waiting.pop() {
        if !seen.insert((done, part.clone(), given.clone())) {
            continue;
        }
        if seen.len() > ORDERS_MAX {
            return None;
        }
        let open = (0..).zip(&operations).filter(|(at, _)| done >> at & 1 == 0);
        let Some(first_return) = open.clone().filter_map(|(_, one)| one.returned_at).min() else {
            allowed.extend(given);
            continue;
        };
        for (at, next) in open.filter(|(_, one)| one.called_at <= first_return) {
            let done = done | 1 << at;
            if next.id == target.id {
                let (part, reply) = S::apply(&part, next.call);
                waiting.push((done, part, Some(format!("{reply:?}"))));
            } else if let Some(part) = S::allows(&part, next.call, next.reply) {
                waiting.push((done, part, given.clone()));
            }
        }
    }
    Some(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RegisterCall::{Get, Put};
    use crate::RegisterReply::{Done, Value};
    use crate::{History, Register, linearizable};

    #[test]
    fn a_read_may_see_the_last_write_or_one_that_overlaps_it() {
        let [a, b, c, d] = [0, 1, 2, 3].map(OperationId);
        let mut history = History::default();
        for (id, value) in [(a, 1), (b, 2)] {
            history.called(id, Put(value)).unwrap();
            history.returned(id, Done).unwrap();
        }
        history.called(c, Put(3)).unwrap();
        history.called(d, Get).unwrap();
        let mut watcher = Watcher::default();
        let mut watch = |history: &_| watcher.watch(|| _ = linearizable(&Register(0), history));
        assert_eq!(watch(&history), None);

        history.returned(d, Value(1)).unwrap();
        let wrong = watch(&history).unwrap();
        assert_eq!(wrong.actual, "Value(1)");
        assert_eq!(Vec::from_iter(wrong.allowed), ["Value(2)", "Value(3)"]);
    }
}
