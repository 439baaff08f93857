//! The cache: the contract of every machine, and the values that it answers from memory.

mod slow;

use quorate_machine::{CallId, Input, NodeId, NodeSet, Output};
use quorate_protocols::clients::cache::{
    Age, Cache, Call, Event, Fallback, Message, Need, Reach, RequestId, Timer, Version,
};

use crate::prelude::*;

/// The store is node 0.
fn node(me: u64) -> Cache {
    Cache {
        lifetime_ticks: 1,
        kept_ticks: 3,
        tick_ms: 100,
        ..Cache::new(NodeId(me), NodeSet::first(3))
    }
}

/// The outputs of a cache for these inputs, one after the other.
fn run(inputs: impl IntoIterator<Item = Input<Cache>>) -> Vec<Output<Cache>> {
    outputs_of(&node(1), inputs)
}

fn get(call_id: CallId, need: Need, fallback: Fallback) -> Input<Cache> {
    Input::Call(Call::Get {
        call_id,
        key: "k".into(),
        need,
        fallback,
    })
}

fn fetched(number: u64, version: u64) -> Input<Cache> {
    Input::Message {
        from: NodeId(0),
        message: Message::Fetched {
            request: request(number),
            key: "k".into(),
            version: Version(version),
            value: Some("green".into()),
        },
    }
}

fn request(number: u64) -> RequestId {
    RequestId {
        incarnation: 1,
        number,
    }
}

fn ages(outputs: &[Output<Cache>]) -> Vec<Age> {
    let age = |output: &Output<Cache>| match output {
        Output::Event(Event::Got { age, .. }) => Some(*age),
        Output::Event(_) | Output::Send { .. } | Output::SetTimer(_) | Output::CancelTimer(_) => {
            None
        }
    };
    outputs.iter().filter_map(age).collect()
}

fn fetches(outputs: &[Output<Cache>]) -> usize {
    let is_fetch = |output: &&Output<Cache>| {
        matches!(
            output,
            Output::Send {
                message: Message::Fetch { .. },
                ..
            }
        )
    };
    outputs.iter().filter(is_fetch).count()
}

const TICK: Input<Cache> = Input::Timer(Timer::Tick);

#[test]
fn gets_of_one_key_share_a_fetch() {
    let cached = |call_id| get(call_id, Need::Cached, Fallback::Never);
    let outputs = run([cached(0), cached(1), cached(2), fetched(1, 1), cached(3)]);
    assert_eq!(fetches(&outputs), 1);
    let joined = Age::Ticks(0);
    assert_eq!(ages(&outputs), [Age::Current, joined, joined, joined]);
}

#[test]
fn a_value_is_returned_for_its_lifetime_and_then_fetched_again() {
    let cached = |call_id| get(call_id, Need::Cached, Fallback::Never);
    let inputs = [cached(0), fetched(1, 1), TICK, cached(1), TICK, cached(2)];
    let outputs = run(inputs);
    assert_eq!(ages(&outputs), [Age::Current, Age::Ticks(1)]);
    assert_eq!(fetches(&outputs), 2);
}

#[test]
fn a_get_falls_back_only_as_far_as_its_caller_allows() {
    let old = |fallback| {
        let outputs = run([
            get(0, Need::Cached, Fallback::Never),
            fetched(1, 1),
            TICK,
            TICK,
            get(1, Need::Current, fallback),
            Input::Timer(Timer::Timeout(1)),
        ]);
        ages(&outputs).last().copied()
    };
    assert_eq!(old(Fallback::Never), Some(Age::Current), "the first alone");
    assert_eq!(old(Fallback::Within(1)), Some(Age::Current), "it is older");
    assert_eq!(old(Fallback::Within(2)), Some(Age::Ticks(2)));
}

#[test]
fn a_value_that_is_too_old_for_every_fallback_is_dropped() {
    let ticks = (0..4).map(|_| TICK);
    let before = [get(0, Need::Cached, Fallback::Never), fetched(1, 1)];
    let after = [
        get(1, Need::Current, Fallback::Within(u32::MAX)),
        Input::Timer(Timer::Timeout(1)),
    ];
    let outputs = run(before.into_iter().chain(ticks).chain(after));
    assert_eq!(
        outputs.last(),
        Some(&Output::Event(Event::Unanswered { call_id: 1 }))
    );
}

#[test]
fn a_call_at_the_store_or_with_the_id_of_one_in_progress_is_refused() {
    let call = || get(7, Need::Cached, Fallback::Never);
    let refused = [Event::Refused { call_id: 7 }];
    assert_eq!(events_in(outputs_of(&node(0), [call()])), refused);
    assert_eq!(events_in(run([call(), call()])), refused);
}

fn some_key() -> impl Strategy<Value = String> {
    "[kl]"
}

fn some_request() -> impl Strategy<Value = RequestId> {
    any_of! { RequestId { incarnation: 0..3_u64, number: 0..5_u64 } }
}

fn message() -> impl Strategy<Value = Message> {
    let version = || prop_oneof![8 => 0..4_u64, 1 => any::<u64>()].prop_map(Version);
    let reach = any_of! { Reach::Everywhere, Reach::Store };
    any_of! {
        Message::Fetch { request: some_request(), key: some_key() },
        Message::Fetched {
            request: some_request(),
            key: some_key(),
            version,
            value: option::of("[ab]"),
        },
        Message::Write { request: some_request(), key: some_key(), value: "[ab]" },
        Message::Written { request: some_request(), reach: reach },
        Message::Invalidate { key: some_key(), version },
        Message::Invalidated { key: some_key(), version },
    }
}

fn one_move() -> impl Strategy<Value = Move<Cache>> {
    let need = any_of! { Need::Current, Need::Cached };
    let fallback = any_of! { Fallback::Never, Fallback::Within(0_u32..5) };
    let calls = any_of! {
        Call::Get { call_id: 0_u64..5, key: some_key(), need: need, fallback: fallback },
        Call::Put { call_id: 0_u64..5, key: some_key(), value: "[ab]" },
    };
    let timer = any_of! {
        Timer::Tick,
        Timer::Timeout(0_u64..5),
        Timer::Settle(some_key(), (0_u64..4).prop_map(Version)),
    };
    any_move([4, 6, 4], calls, node_below(3), message(), timer)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(me in 0_u64..4, moves in vec(one_move(), 0..80)) {
        contract::check(&node(me), moves);
    }
}
