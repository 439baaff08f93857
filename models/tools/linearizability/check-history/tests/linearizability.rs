//! Compares the specifications, search strategies and explanations with a brute-force oracle, on
//! 118,000 small histories. The oracle has its own implementation of each sequential object.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;

use fastrand::Rng;
use quorate_check_history::specifications::*;
use quorate_linearizability::*;

use crate::generate::{Owned, Size, borrowed, generate};

/// A brute-force checker for a sequential object. The function applies a call to the object's
/// state, and returns false if the call cannot give the recorded reply.
struct Oracle<'a, P, C, R>(&'a dyn Fn(&mut P, &C, Option<&R>) -> bool);

impl<P: Clone + Default, C, R> Oracle<'_, P, C, R> {
    /// True if some subset of `left` that includes its required operations has a valid order,
    /// starting from `state`. Tries every order of every such subset.
    fn has_order(&self, state: &P, left: &[Operation<'_, C, R>], required: &[OperationId]) -> bool {
        let waiting = || left.iter().filter(|one| required.contains(&one.id));
        waiting().next().is_none()
            || left
                .iter()
                .filter(|next| !waiting().any(|one| one.precedes(next)))
                .any(|next| {
                    let mut state = state.clone();
                    let mut rest = left.to_vec();
                    rest.retain(|one| one.id != next.id && !one.precedes(next));
                    self.0(&mut state, next.call, next.reply)
                        && self.has_order(&state, &rest, required)
                })
    }

    fn accepts(
        &self,
        all: &[Operation<'_, C, R>],
        order: &[OperationId],
        required: &[OperationId],
    ) -> bool {
        let mut state = P::default();
        let of = |id: &OperationId| all[id.0 as usize];
        required.iter().all(|id| order.contains(id))
            && order.iter().enumerate().all(|(at, id)| {
                let is_in_time = order[at + 1..]
                    .iter()
                    .all(|later| later != id && !of(later).precedes(&of(id)));
                is_in_time && self.0(&mut state, of(id).call, of(id).reply)
            })
    }

    /// True if the reported violation is right: its conflict has no valid order, is minimal, and
    /// ends with the unexplained operation; and `explained` is a valid order that contains every
    /// operation which returned before the unexplained one.
    fn confirms(
        &self,
        all: &[Operation<'_, C, R>],
        Violation {
            refutation,
            conflict,
            is_minimal,
        }: &Violation,
    ) -> bool {
        let has_order = |required: &[OperationId]| self.has_order(&P::default(), all, required);
        let end = all[refutation.unexplained.0 as usize].returned_at;
        let earlier: Vec<_> = all
            .iter()
            .filter(|one| one.reply.is_some() && one.returned_at < end)
            .map(|one| one.id)
            .collect();
        *is_minimal
            && !has_order(conflict)
            && conflict.last() == Some(&refutation.unexplained)
            && (0..conflict.len())
                .all(|at| has_order(&[&conflict[..at], &conflict[at + 1..]].concat()))
            && self.accepts(all, &refutation.explained, &earlier)
    }
}

/// Copies replies between operations, moves operations in time, and sometimes rounds the times so
/// that many are equal.
fn disturb<C, R: Clone>(rng: &mut Rng, history: &mut [Owned<C, R>]) {
    for _ in 0..rng.usize(..4) {
        let one = rng.usize(..history.len());
        let other = rng.usize(..history.len());
        let called = history[other].call.0;
        let reply = history[other].reply.clone();
        let is_alike = std::mem::discriminant(&history[one].call.1)
            == std::mem::discriminant(&history[other].call.1);
        if (is_alike || rng.usize(..20) == 0)
            && rng.bool()
            && let Some((own, reply)) = history[one].reply.as_mut().zip(reply)
        {
            own.1 = reply.1;
        } else {
            history[one].call.0 = called;
            history[one]
                .reply
                .iter_mut()
                .for_each(|reply| reply.0 = called + rng.usize(..1500));
        }
    }
    let tick = [1, 1, 500][rng.usize(..3)];
    for one in history {
        one.call.0 /= tick;
        one.reply.iter_mut().for_each(|reply| reply.0 /= tick);
    }
}

/// The size of a history. The oracle can decide only the small ones.
fn random_size(rng: &mut Rng, is_small: bool) -> Size {
    if is_small {
        Size {
            operations: rng.usize(2..10),
            clients: rng.usize(1..5),
            unknown_percent: rng.usize(..50),
        }
    } else {
        Size {
            operations: rng.usize(10..22),
            clients: rng.usize(2..4),
            unknown_percent: rng.usize(..12),
        }
    }
}

/// Compares the checks of `specification` with the oracle on random histories.
///
/// `call` makes a random call from a value, which is unique in half of the histories. `apply`
/// executes a call on the oracle's state, and returns the most informative reply. `vague` turns
/// that reply into a less informative one that is also allowed, such as a plain acknowledgement.
fn compare<S: Specification<Call: Debug, Reply: Clone + Debug>, P: Clone + Default>(
    specification: &S,
    call: impl Fn(&mut Rng, u8) -> S::Call,
    apply: impl Fn(&mut P, &S::Call, Option<&S::Reply>) -> S::Reply,
    vague: impl Fn(&S::Call, &S::Reply) -> Option<S::Reply>,
) {
    let oracle = Oracle(&|state, call, reply| {
        let given = apply(state, call, reply);
        reply.is_none_or(|reply| *reply == given || vague(call, &given).as_ref() == Some(reply))
    });
    let mut verdicts = BTreeMap::new();
    // Every sixteenth history is too long for brute force. For those histories, the strategy that
    // deduces nothing serves as the reference.
    for seed in crate::seeds(14_000) {
        let rng = &mut Rng::with_seed(seed);
        let mut state = P::default();
        let is_small = seed % 16 != 0;
        let size = random_size(rng, is_small);
        let is_unique = rng.bool();
        let mut coin = rng.fork();
        let vagueness = rng.usize(..3);
        let call = |rng: &mut Rng, number| {
            let unique = u8::try_from(number).unwrap();
            let value = if is_unique { unique } else { rng.u8(..3) };
            call(rng, value)
        };
        let mut history = generate(rng, size, call, |call| {
            let reply = apply(&mut state, call, None);
            vague(call, &reply)
                .filter(|_| coin.usize(..2) < vagueness)
                .unwrap_or(reply)
        });
        disturb(rng, &mut history);
        let all = borrowed(&history);
        let returned: Vec<_> = all
            .iter()
            .filter(|one| one.reply.is_some())
            .map(|one| one.id)
            .collect();
        let report = check(specification, &all, Limits::default());
        *verdicts
            .entry(report.verdict() == Verdict::Valid)
            .or_insert(0) += 1;
        let is_right = match report.violations.first() {
            None => oracle.accepts(&all, &report.order, &returned),
            Some(violation) => !is_small || oracle.confirms(&all, violation),
        };
        assert!(is_right, "seed {seed}: {report:?} of {history:?}");
        for share in [0, 1] {
            let (optional, required): (Vec<_>, Vec<_>) =
                returned.iter().partition(|_| rng.usize(..3) < share);
            let answers = verdicts_by_strategy(specification, &all, &optional).concat();
            let is_valid = if is_small {
                oracle.has_order(&P::default(), &all, &required)
            } else {
                answers[0].is_some()
            };
            let is_right = |answer: &Option<Vec<_>>| {
                answer.as_ref().map_or(!is_valid, |order| {
                    is_valid && oracle.accepts(&all, order, &required)
                })
            };
            assert!(
                answers.len() > 1 && answers.iter().all(is_right),
                "seed {seed}: {answers:?} without {optional:?} of {history:?}"
            );
        }
    }
    assert!(verdicts[&true].min(verdicts[&false]) > 1000, "{verdicts:?}");
}

#[test]
fn registers_agree_with_brute_force() {
    let call = |rng: &mut Rng, value| [RegisterCall::Get, RegisterCall::Put(value)][rng.usize(..2)];
    compare(
        &Register(0),
        call,
        |value: &mut u8, call, _| match *call {
            RegisterCall::Get => RegisterReply::Value(*value),
            RegisterCall::Put(new) => {
                *value = new;
                RegisterReply::Done
            }
        },
        |_, _| None,
    );
}

#[test]
fn compare_and_swap_agrees_with_brute_force() {
    let call = |rng: &mut Rng, new: u8| {
        let swap = CasCall::CompareAndSwap {
            expected: (new + 1).saturating_sub(rng.u8(..4)),
            new,
        };
        [CasCall::Get, CasCall::Put(new), swap, swap][rng.usize(..4)]
    };
    compare(
        &CasRegister(0),
        call,
        |value: &mut u8, call, _| {
            let reply;
            (*value, reply) = match *call {
                CasCall::Get => (*value, CasReply::Value(*value)),
                CasCall::Put(new) => (new, CasReply::Done),
                CasCall::CompareAndSwap { expected, new } if expected == *value => {
                    (new, CasReply::Swapped)
                }
                CasCall::CompareAndSwap { .. } => (*value, CasReply::Mismatched),
            };
            reply
        },
        |_, _| None,
    );
}

#[test]
fn stores_agree_with_brute_force() {
    let text = |value: u8| {
        ["1", "", "a", "-", "2", "b", "ab", "0", "c", "d", "e", "f"][usize::from(value % 12)].into()
    };
    let call = |rng: &mut Rng, value| {
        let call = match rng.usize(..12) {
            0 | 1 => StoreCall::Put(Some(text(value)).filter(|_| rng.u8(..4) > 0)),
            2..6 => StoreCall::Append(text(value)),
            6 => StoreCall::Increment(rng.i64(-1..3)),
            7 => {
                StoreCall::CompareAndSwap(rng.bool().then(|| text(rng.u8(..3))), Some(text(value)))
            }
            _ => StoreCall::Get,
        };
        ((), call)
    };
    let count = |rng: &mut Rng, value: u8| match rng.usize(..12) {
        0 => ((), StoreCall::Put(Some(text(value)))),
        1..7 => ((), StoreCall::Increment(i64::from(value) - 1)),
        _ => ((), StoreCall::Get),
    };
    compare_stores(&call);
    compare_stores(&count);
}

fn compare_stores(call: &dyn Fn(&mut Rng, u8) -> ((), StoreCall)) {
    compare(
        &Store::default(),
        call,
        |value: &mut Option<String>, ((), call), _| {
            match call {
                StoreCall::Get => return StoreReply::Value(value.as_deref().map(Into::into)),
                StoreCall::CompareAndSwap(old, _) if old.as_deref() != value.as_deref() => {
                    return StoreReply::Refused;
                }
                StoreCall::Put(new) | StoreCall::CompareAndSwap(_, new) => {
                    *value = new.as_deref().map(Into::into);
                }
                StoreCall::Append(more) => value.get_or_insert_default().push_str(more),
                StoreCall::Increment(amount) => {
                    let Ok(number) = value.as_deref().unwrap_or("0").parse::<i64>() else {
                        return StoreReply::Refused;
                    };
                    return StoreReply::Value(Some(
                        value.insert((number + amount).to_string()).as_str().into(),
                    ));
                }
            }
            StoreReply::Done
        },
        |call, reply| {
            matches!(
                (&call.1, reply),
                (StoreCall::Increment(_), StoreReply::Value(_))
            )
            .then_some(StoreReply::Done)
        },
    );
}

#[test]
fn sets_agree_with_brute_force() {
    let call = |rng: &mut Rng, value| {
        [
            SetCall::Read,
            SetCall::Add(value),
            SetCall::Remove(rng.u8(..=value)),
        ][rng.usize(..5) / 2]
    };
    compare(
        &Set::default(),
        call,
        |set: &mut BTreeSet<u8>, call, _| {
            match call {
                SetCall::Add(element) => set.insert(*element),
                SetCall::Remove(element) => set.remove(element),
                SetCall::Read => return set.clone(),
            };
            BTreeSet::new()
        },
        |_, _| None,
    );
}

#[test]
fn counters_agree_with_brute_force() {
    let call = |rng: &mut Rng, value: u8| {
        [
            CounterCall::Read,
            CounterCall::Add(value.into()),
            CounterCall::Add(-i64::from(value)),
        ][rng.usize(..7) / 3]
    };
    compare(
        &Counter(3),
        call,
        |sum: &mut i64, call, _| {
            *sum += if let CounterCall::Add(amount) = call {
                *amount
            } else {
                0
            };
            Some(3 + *sum)
        },
        |call, _| (*call != CounterCall::Read).then_some(None),
    );
}

#[test]
fn queues_agree_with_brute_force() {
    let call =
        |rng: &mut Rng, value| [QueueCall::Dequeue, QueueCall::Enqueue(value)][rng.usize(..2)];
    compare(
        &Queue::default(),
        call,
        |queue: &mut VecDeque<u8>, call, _| {
            let QueueCall::Enqueue(element) = call else {
                return queue.pop_front();
            };
            queue.push_back(*element);
            None
        },
        |_, _| None,
    );
}

#[test]
fn locks_agree_with_brute_force() {
    let call = |rng: &mut Rng, _| {
        [LockCall::Acquire, LockCall::Release][rng.usize(..2)](rng.usize(..4) / 3)
    };
    compare(
        &Lock,
        call,
        |(holder, shown, issued): &mut (Option<usize>, u64, u64), call, reply| match *call {
            LockCall::Acquire(caller) if holder.is_none() => {
                *holder = Some(caller);
                *issued += 2;
                let Some(&LockReply::Token(token)) = reply else {
                    return LockReply::Token(*issued);
                };
                *shown = token.max(*shown + 1);
                LockReply::Token(*shown)
            }
            LockCall::Release(caller) if holder.take_if(|holder| *holder == caller).is_some() => {
                LockReply::Done
            }
            LockCall::Acquire(_) | LockCall::Release(_) => LockReply::Refused,
        },
        |_, reply| matches!(reply, LockReply::Token(_)).then_some(LockReply::Done),
    );
}

#[test]
fn logs_agree_with_brute_force() {
    let call = |rng: &mut Rng, value| {
        [
            LogCall::Append(value),
            LogCall::ReadFrom(rng.usize(..6).saturating_sub(2)),
        ][rng.usize(..2)]
    };
    compare(
        &Log::default(),
        call,
        |log: &mut Vec<u8>, call, _| match *call {
            LogCall::ReadFrom(first) => {
                LogReply::Entries(log.get(first..).unwrap_or_default().to_vec())
            }
            LogCall::Append(entry) => {
                log.push(entry);
                LogReply::Appended(Some(log.len() - 1))
            }
        },
        |call, _| matches!(call, LogCall::Append(_)).then_some(LogReply::Appended(None)),
    );
}
