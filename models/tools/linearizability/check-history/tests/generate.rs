//! Random histories that are linearizable by construction.

use std::collections::BTreeMap;

use fastrand::Rng;
use quorate_check_history::specifications::{StoreCall, StoreReply};
use quorate_linearizability::{CasCall, Operation, OperationId, Specification};

/// An operation that owns its call and its reply.
#[derive(Clone, Debug)]
pub(crate) struct Owned<C, R> {
    pub(crate) client: usize,
    pub(crate) call: (usize, C),
    pub(crate) reply: Option<(usize, R)>,
}

pub(crate) fn borrowed<C, R>(history: &[Owned<C, R>]) -> Vec<Operation<'_, C, R>> {
    let numbered = history.iter().zip((0..).map(OperationId));
    numbered
        .map(|(one, id)| {
            Operation::new(
                id,
                (one.call.0, &one.call.1),
                one.reply.as_ref().map(|reply| (reply.0, &reply.1)),
            )
        })
        .collect()
}

/// The size of a random history.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) operations: usize,
    pub(crate) clients: usize,
    /// The share of the operations whose outcome is unknown.
    pub(crate) unknown_percent: usize,
}

/// Simulates clients that are nearly always busy. `call` makes the call of the operation with a
/// given number, and `apply` executes a call. Of the calls of unknown outcome, a third take effect
/// while their client waits, a third after it has given up, and a third never.
pub(crate) fn generate<C, R>(
    rng: &mut Rng,
    Size {
        operations,
        clients,
        unknown_percent,
    }: Size,
    mut call: impl FnMut(&mut Rng, usize) -> C,
    mut apply: impl FnMut(&C) -> R,
) -> Vec<Owned<C, R>> {
    let mut free_at = vec![0; clients];
    let mut effects = Vec::new();
    let mut history = Vec::new();
    for number in 0..operations {
        let client = (0..clients).min_by_key(|&client| free_at[client]).unwrap();
        let called = free_at[client];
        let slowness = if rng.usize(..20) == 0 { 4000 } else { 1000 };
        let effect = called + rng.usize(1..slowness);
        let returned = effect + rng.usize(1..slowness);
        free_at[client] = returned + rng.usize(1..500);
        match (rng.usize(..100) < unknown_percent).then(|| rng.usize(..3)) {
            None => effects.push((effect, number, Some(returned))),
            Some(0) => effects.push((effect, number, None)),
            Some(1) => effects.push((returned + rng.usize(..5000), number, None)),
            Some(_) => {}
        }
        history.push(Owned {
            client,
            call: (called, call(rng, number)),
            reply: None,
        });
    }
    effects.sort_unstable();
    for (_, number, returned) in effects {
        history[number].reply = returned.zip(Some(apply(&history[number].call.1)));
    }
    history
}

/// Replaces the reply of one operation in the second half of the history by a different reply that
/// an equal call got earlier. Usually this makes a stale read.
pub(crate) fn make_stale<C: Eq, R: Clone + Eq>(rng: &mut Rng, history: &mut [Owned<C, R>]) {
    for _ in 0..1000 {
        let at = rng.usize(history.len() / 2..history.len());
        let other = &history[at.saturating_sub(rng.usize(1..100))];
        if other.call.1 == history[at].call.1
            && let Some((_, old)) = other.reply.clone()
            && let Some((_, own)) = &mut history[at].reply
            && *own != old
        {
            *own = old;
            return;
        }
    }
}

/// Reads, and writes of unique values.
pub(crate) fn register_call(rng: &mut Rng, number: usize) -> CasCall<usize> {
    if rng.bool() {
        CasCall::Get
    } else {
        CasCall::Put(number + 1)
    }
}

/// The mix of Jepsen's tests: reads, writes and compare-and-swaps of five values.
pub(crate) fn cas_call(rng: &mut Rng, _: usize) -> CasCall<usize> {
    let expected = rng.usize(..5);
    let new = rng.usize(..5);
    [
        CasCall::Get,
        CasCall::Put(new),
        CasCall::CompareAndSwap { expected, new },
    ][rng.usize(..3)]
}

/// The mix of Porcupine's tests: gets, appends, and some puts.
pub(crate) fn store_call(rng: &mut Rng, number: usize) -> StoreCall {
    match rng.usize(..10) {
        0 => StoreCall::Put(Some(format!("p{number},").into())),
        1..5 => StoreCall::Append(format!("a{number},").into()),
        _ => StoreCall::Get,
    }
}

/// Runs [`generate`] with a specification as the object.
pub(crate) fn run<S: Specification<Key: Clone>>(
    initial: &S,
    rng: &mut Rng,
    size: Size,
    call: impl FnMut(&mut Rng, usize) -> S::Call,
) -> Vec<Owned<S::Call, S::Reply>> {
    let mut parts = BTreeMap::new();
    generate(rng, size, call, |call| {
        let part = parts
            .entry(S::key_of(call).clone())
            .or_insert_with_key(|key| initial.part(key));
        let (next, reply) = S::apply(part, call);
        *part = next;
        reply
    })
}

/// A history of a store, as Jepsen writes it.
pub(crate) fn edn(history: &[Owned<(usize, StoreCall), StoreReply>]) -> String {
    let mut events = Vec::new();
    for Owned {
        client,
        call: (called, (key, call)),
        reply,
    } in history
    {
        let (function, argument) = match call {
            StoreCall::Put(value) => ("put", value.as_ref()),
            StoreCall::Append(value) => ("append", Some(value)),
            StoreCall::Get => ("get", None),
            StoreCall::Increment(_) | StoreCall::CompareAndSwap(..) => {
                unreachable!("see store_call")
            }
        };
        let end = match reply {
            Some((time, StoreReply::Value(value))) => (*time, "ok", value.as_ref()),
            Some((time, _)) => (*time, "ok", argument),
            None => (called + 1, "info", argument),
        };
        for (time, kind, value) in [(*called, "invoke", argument), end] {
            let value = value.map_or("nil".into(), |value| format!("{value:?}"));
            events.push((
                time,
                format!(
                    "{{:type :{kind}, :f :{function}, :key {key}, :value {value}, :process \
                     {client}, :time {time}}}\n"
                ),
            ));
        }
    }
    events.sort_by_key(|event| event.0);
    events.into_iter().map(|event| event.1).collect()
}
