//! A specification made of one sequential function.

use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;

use crate::history::Operation;
use crate::limits::Limits;
use crate::linearizability::{Report, check};
use crate::specification::Specification;

/// Checks that operations are linearizable for an object that starts as `initial` and executes
/// calls with `apply`. Calls for which `key` returns different values go to independent objects.
/// Pass `|_| ()` if there is only one object.
pub fn check_function<K: Ord, P: Clone + Eq + Hash, C: Eq + Hash, R: Debug + Eq>(
    initial: P,
    apply: impl Fn(&mut P, &C) -> R,
    key: impl Fn(&C) -> K,
    operations: &[Operation<'_, C, R>],
    limits: Limits,
) -> Report {
    let calls: Vec<_> = operations
        .iter()
        .map(|one| Bound {
            key: key(one.call),
            call: one.call,
            apply: &apply,
        })
        .collect();
    let bound = operations
        .iter()
        .zip(&calls)
        .map(|(one, call)| one.with(call, one.reply));
    check(
        &Function(initial, PhantomData),
        &bound.collect::<Vec<_>>(),
        limits,
    )
}

/// A call, with the function that executes it.
struct Bound<'a, K, P, C, R> {
    key: K,
    call: &'a C,
    apply: &'a dyn Fn(&mut P, &C) -> R,
}

impl<K, P, C: Eq, R> Eq for Bound<'_, K, P, C, R> {}
impl<K, P, C: Eq, R> PartialEq for Bound<'_, K, P, C, R> {
    fn eq(&self, other: &Self) -> bool {
        self.call == other.call
    }
}

impl<K, P, C: Hash, R> Hash for Bound<'_, K, P, C, R> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.call.hash(hasher);
    }
}

struct Function<'a, K, P, C, R>(P, PhantomData<Bound<'a, K, P, C, R>>);

impl<'a, K: Ord, P: Clone + Eq + Hash, C: Eq + Hash, R: Debug + Eq> Specification
    for Function<'a, K, P, C, R>
{
    type Call = Bound<'a, K, P, C, R>;
    type Reply = R;
    type Key = K;
    type Part = P;

    fn key_of(bound: &Self::Call) -> &K {
        &bound.key
    }

    fn part(&self, _: &K) -> P {
        self.0.clone()
    }

    fn apply(part: &P, bound: &Self::Call) -> (P, R) {
        let mut next = part.clone();
        let reply = (bound.apply)(&mut next, bound.call);
        (next, reply)
    }

    fn only_reads(_: &Self::Call) -> bool {
        false
    }
}
