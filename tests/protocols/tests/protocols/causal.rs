//! The causal store: single nodes, the resending of updates, and the laws of its values.

use quorate_checker::engine::{Options, ignore_progress, search};
use quorate_checker::tooling::DynModel;
use quorate_machine::{CallId, Input, Machine as _, NodeId, NodeSet, Output, Step, boot, step};
use quorate_models::published::causal_broadcast::{causal_broadcast, repeated_broadcast};
use quorate_protocols::storage::causal::{
    COUNT_MAX, Call, Causal, Durable, Event, KEY_BYTES_MAX, Message, PUSHED_MAX, Refusal, Timer,
    Update, VALUE_BYTES_MAX, Version, WAITING_MAX,
};
use quorate_protocols::values::clock::{Relation, Vector};

use crate::prelude::*;

#[test]
#[ignore = "slow"]
fn causal_broadcast_has_the_published_counts_of_states() {
    let states = |model: &DynModel| {
        let outcome = search(model, Options::default(), &mut ignore_progress);
        assert_eq!(outcome.verdict.to_string(), "PASS");
        outcome.unique
    };
    assert_eq!(states(&causal_broadcast(3, 3)), 5_131);
    assert_eq!(states(&causal_broadcast(4, 3)), 155_505);
    assert_eq!(states(&repeated_broadcast(3, 2)), 4_900);
    assert_eq!(states(&repeated_broadcast(3, 3)), 732_262);
}

fn machine(me: u64) -> Causal {
    Causal {
        held_max: 4,
        ..Causal::new(NodeId(me), NodeSet::first(3))
    }
}

fn vector(counts: impl IntoIterator<Item = (u64, u64)>) -> Vector {
    let counts = counts.into_iter();
    counts.map(|(node, count)| (NodeId(node), count)).collect()
}

fn update(origin: u64, counts: impl IntoIterator<Item = (u64, u64)>, value: &str) -> Update {
    Update {
        key: "x".to_owned(),
        version: Version {
            origin: NodeId(origin),
            stamp: vector(counts),
            value: value.to_owned(),
        },
    }
}

fn put(call_id: CallId, token: Vector, value: &str) -> Input<Causal> {
    let key = "x".to_owned();
    let value = value.to_owned();
    Input::Call(Call::Put {
        call_id,
        token,
        key,
        value,
    })
}

fn get(call_id: CallId, token: Vector) -> Input<Causal> {
    let key = "x".to_owned();
    Input::Call(Call::Get {
        call_id,
        token,
        key,
    })
}

fn from(node: u64, update: Update) -> Input<Causal> {
    let from = NodeId(node);
    let message = Message::Update(update);
    Input::Message { from, message }
}

fn events_of(inputs: impl IntoIterator<Item = Input<Causal>>) -> Vec<Event> {
    events_in(outputs_of(&machine(0), inputs))
}

fn refusals(inputs: impl IntoIterator<Item = Input<Causal>>) -> Vec<Refusal> {
    pick!(events_of(inputs), Event::Refused { refusal, .. } => refusal)
}

#[test]
fn calls_out_of_bounds_are_refused() {
    let sized_put = |key_bytes, value_bytes| Call::Put {
        call_id: 0,
        token: Vector::new(),
        key: "k".repeat(key_bytes),
        value: "v".repeat(value_bytes),
    };
    let sized_get = |key_bytes| Call::Get {
        call_id: 0,
        token: Vector::new(),
        key: "k".repeat(key_bytes),
    };
    for longest in [
        sized_put(KEY_BYTES_MAX, VALUE_BYTES_MAX),
        sized_get(KEY_BYTES_MAX),
    ] {
        assert_eq!(refusals([Input::Call(longest)]), []);
    }
    for too_long in [
        sized_put(KEY_BYTES_MAX + 1, 1),
        sized_put(1, VALUE_BYTES_MAX + 1),
        sized_get(KEY_BYTES_MAX + 1),
    ] {
        assert_eq!(refusals([Input::Call(too_long)]), [Refusal::TooLong]);
    }
    assert_eq!(
        refusals([get(0, vector([(3, 1)]))]),
        [Refusal::UnknownMember]
    );
    assert_eq!(
        refusals([get(0, vector([(64, 1)]))]),
        [Refusal::UnknownMember]
    );
}

#[test]
fn a_session_that_has_seen_an_update_lost_by_the_disk_is_refused() {
    assert_eq!(refusals([get(0, vector([(0, 1)]))]), [Refusal::Behind]);
}

#[test]
fn a_node_with_too_many_waiting_calls_refuses_more() {
    let count = WAITING_MAX as u64;
    let machine = machine(0);
    let mut state = boot(&machine, Durable::default()).state;
    let mut call = |call_id| events_in(give(&machine, &mut state, get(call_id, vector([(1, 1)]))));
    assert!((0..count).all(|call_id| call(call_id).is_empty()));
    let refusals = pick!(call(count), Event::Refused { refusal, .. } => refusal);
    assert_eq!(refusals, [Refusal::Busy]);
    assert!(machine.holds(&state));
}

#[test]
fn a_call_waits_for_the_updates_in_its_token() {
    let early = get(7, vector([(1, 1)]));
    assert_eq!(events_of([early.clone()]), []);
    let late = from(1, update(1, [(1, 1)], "A"));
    let events = events_of([early.clone(), late]);
    let call_id = 7;
    let value = Some("A".to_owned());
    let token = vector([(1, 1)]);
    let got = Event::Got {
        call_id,
        value,
        token,
    };
    assert_eq!(events.last(), Some(&got));
    let never = Input::Timer(Timer::GiveUp(7));
    let refusal = Refusal::Behind;
    assert_eq!(
        events_of([early, never]),
        [Event::Refused { call_id, refusal }]
    );
}

#[test]
fn a_put_answers_with_the_token_that_a_get_elsewhere_needs() {
    let events = events_of([
        from(1, update(1, [(1, 1)], "A")),
        put(3, vector([(1, 1)]), "B"),
    ]);
    let call_id = 3;
    let token = vector([(0, 1), (1, 1)]);
    assert_eq!(events.last(), Some(&Event::Done { call_id, token }));
}

#[test]
fn a_node_refuses_puts_when_its_count_is_exhausted() {
    let machine = machine(0);
    let Step { mut state, .. } = boot(&machine, Durable::default());
    let all = vector([(0, COUNT_MAX)]);
    state.durable.clock = all.clone();
    state.durable.stable = all.clone();
    for other in [1, 2] {
        state.durable.known.insert(NodeId(other), all.clone());
    }
    let Step { state, sealed } = step(&machine, state, put(0, Vector::new(), "A"));
    assert_eq!(state.durable.clock, all);
    let call_id = 0;
    let refusal = Refusal::Exhausted;
    let outputs = sealed.persist(|_| Ok::<(), ()>(()));
    let refused = Output::Event(Event::Refused { call_id, refusal });
    assert_eq!(outputs, Ok(vec![refused]));
}

/// Only a disk that lost updates leaves other nodes with more updates of a node than itself.
#[test]
fn an_update_with_a_lost_cause_of_the_own_node_is_not_held_back() {
    let unknown = from(1, update(1, [(0, 1), (1, 1)], "A"));
    let events = events_of([unknown, put(0, Vector::new(), "B")]);
    let is_delivery = |event: &Event| matches!(event, Event::Delivered(_));
    assert!(!events.iter().any(is_delivery));
}

#[test]
fn invalid_messages_are_ignored() {
    let machine = machine(0);
    let state = boot(&machine, Durable::default()).state;
    let ignores = |from, message| is_ignored(&machine, &state, NodeId(from), message);
    let sized = |key_bytes, value_bytes| {
        Message::Update(Update {
            key: "k".repeat(key_bytes),
            ..update(1, [(1, 1)], &"v".repeat(value_bytes))
        })
    };
    let stamped = |counts: &[(u64, u64)]| Message::Update(update(1, counts.iter().copied(), "A"));
    let relay = |member, counts: &[(u64, u64)]| Message::Relay {
        member: NodeId(member),
        delivered: vector(counts.iter().copied()),
    };
    assert!(!ignores(1, sized(KEY_BYTES_MAX, VALUE_BYTES_MAX)));
    assert!(!ignores(1, stamped(&[(1, COUNT_MAX)])));
    assert!(ignores(0, sized(1, 1)), "the sender is the node itself");
    assert!(ignores(9, sized(1, 1)), "the sender is no member");
    for invalid in [
        sized(KEY_BYTES_MAX + 1, 1),
        sized(1, VALUE_BYTES_MAX + 1),
        stamped(&[]),
        stamped(&[(1, 1), (9, 1)]),
        stamped(&[(1, COUNT_MAX + 1)]),
        stamped(&[(0, 1), (1, 1)]),
        Message::Acknowledge(vector([(1, 1), (9, 1)])),
        Message::Acknowledge(vector([(1, COUNT_MAX + 1)])),
        relay(0, &[(1, 1)]),
        relay(9, &[(1, 1)]),
        relay(1, &[(1, 1), (9, 1)]),
    ] {
        assert!(ignores(1, invalid.clone()), "{invalid:?}");
    }
}

/// No check can tell these updates from valid ones. Two of them have the same dot, and the one with
/// the latest dot has a lower rank than both.
#[test]
fn forged_stamps_deliver_each_dot_once() {
    let own = (0..3).map(|call_id| put(call_id, Vector::new(), "A"));
    let forged = [
        update(1, [(1, 3)], "B"),
        update(1, [(0, 2), (1, 2)], "B"),
        update(1, [(0, 3), (1, 2)], "B"),
        update(1, [(1, 1)], "B"),
    ];
    let events = events_of(own.chain(forged.map(|update| from(1, update))));
    let delivered = pick!(events, Event::Delivered(update) => update.version.dot().counter);
    assert_eq!(delivered, [1, 2, 3]);
}

#[test]
fn a_timeout_refuses_only_its_own_call() {
    let events = events_of([
        get(7, vector([(1, 1)])),
        get(8, vector([(1, 1)])),
        Input::Timer(Timer::GiveUp(7)),
        Input::Timer(Timer::GiveUp(7)),
        from(1, update(1, [(1, 1)], "A")),
    ]);
    assert_eq!(
        pick!(&events, Event::Refused { call_id, .. } => *call_id),
        [7]
    );
    assert_eq!(pick!(&events, Event::Got { call_id, .. } => *call_id), [8]);
}

/// A datagram has 1,200 bytes, of which the frame takes less than a tenth.
#[test]
fn the_longest_messages_fit_a_datagram() {
    let members = NodeSet::first(64);
    let longest: Vector = members.iter().map(|node| (node, COUNT_MAX)).collect();
    let update = Update {
        key: "k".repeat(KEY_BYTES_MAX),
        version: Version {
            origin: NodeId(63),
            stamp: longest.clone(),
            value: "v".repeat(VALUE_BYTES_MAX),
        },
    };
    assert!(update.is_sound(members));
    for message in [Message::Update(update), Message::Acknowledge(longest)] {
        assert_fits(&message);
    }
}

/// The number of updates that n0 resends to n1, which acknowledges each of 1,000 updates twice.
/// Before the first acknowledgement arrives, the push timer fires `tick_count` times.
fn resent_after(tick_count: usize) -> usize {
    let puts = (0..1_000).map(|call_id| put(call_id, Vector::new(), "A"));
    let ticks = vec![Input::Timer(Timer::Push); tick_count];
    let acknowledgements = (1..=1_000)
        .flat_map(|count| [count; 2])
        .map(|count| Input::Message {
            from: NodeId(1),
            message: Message::Acknowledge(vector([(0, count)])),
        });
    let outputs = outputs_of(&machine(0), puts.chain(ticks).chain(acknowledgements));
    pick!(outputs, Output::Send { to: NodeId(1), message } => message).len() - 1_000
}

#[test]
fn acknowledgements_resend_nothing_to_a_member_that_keeps_up() {
    assert_eq!(resent_after(1), PUSHED_MAX);
}

#[test]
fn acknowledgements_resend_each_update_once_to_a_member_that_is_behind() {
    // Both ticks send the first batch.
    assert_eq!(resent_after(2), PUSHED_MAX + 1_000);
}

fn node() -> impl Strategy<Value = NodeId> {
    prop_oneof![12 => 0..4_u64, 1 => Just(64_u64), 1 => any::<u64>()].prop_map(NodeId)
}

fn some_vector() -> impl Strategy<Value = Vector> {
    let count = prop_oneof![16 => 1..4_u64, 1 => Just(COUNT_MAX), 1 => Just(u64::MAX)];
    vec((node(), count), 0..4).prop_map(Vector::from_iter)
}

fn some_version() -> impl Strategy<Value = Version> {
    let value = prop_oneof![8 => "[AB]", 1 => "v{513}"];
    any_of! { Version { origin: node(), stamp: some_vector(), value: value } }
}

fn some_update() -> impl Strategy<Value = Update> {
    any_of! { Update { key: "[xy]", version: some_version() } }
}

/// Messages with plausible stamps, and with any.
fn message() -> impl Strategy<Value = Message> {
    let early = (0..4_u64, 1..4_u64, 0..2_u64, "[AB]").prop_map(|(origin, count, cause, value)| {
        let mut counts = vec![(origin, count)];
        if cause > 0 {
            counts.push(((origin + 1) % 3, cause));
        }
        update(origin, counts, &value)
    });
    any_of! {
        8 => Message::Update(early),
        4 => Message::Update(some_update()),
        3 => Message::Acknowledge(some_vector()),
    }
}

fn call() -> impl Strategy<Value = Call> {
    let value = prop_oneof![8 => "[AB]", 1 => "v{513}"];
    any_of! {
        Call::Put { call_id: 0..8_u64, token: some_vector(), key: "[xy]", value: value },
        Call::Get { call_id: 0..8_u64, token: some_vector(), key: "[xy]" },
    }
}

fn one_move() -> impl Strategy<Value = Move<Causal>> {
    let timer = any_of! { Timer::Push, Timer::Inquire, Timer::GiveUp(0..8_u64) };
    any_move([4, 12, 2], call(), node(), message(), timer)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        members in 1..4_usize,
        held_max in 0..4_usize,
        pushed_max in 1..4_usize,
        moves in vec(one_move(), 0..80),
    ) {
        let members = NodeSet::first(members);
        let machine = Causal { held_max, pushed_max, ..Causal::new(NodeId(me), members) };
        contract::check(&machine, moves);
    }

    #[test]
    fn an_update_has_a_higher_rank_than_its_causes(one in some_version(), other in some_version()) {
        let counts: u128 = other.stamp.iter().map(|(_, count)| u128::from(count)).sum();
        prop_assume!(counts < u128::from(u64::MAX));
        if one.stamp.compare(&other.stamp) == Relation::Before {
            prop_assert!(one.rank() < other.rank());
        }
    }

    #[test]
    fn an_update_is_next_only_once(version in some_version(), clock in some_vector()) {
        let mut later = clock.clone();
        later.merge(&version.stamp);
        if version.is_next(&clock) {
            prop_assert!(!version.is_next(&later));
            prop_assert!(!clock.covers(version.dot()) && later.covers(version.dot()));
        }
    }
}
