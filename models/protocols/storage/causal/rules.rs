//! The [trials](crate::trials) of a node. Each gives inputs to a copy of the node, in every
//! reachable state, and checks how the copy reacts.

use quorate_storage::causal::{
    COUNT_MAX, Call, Causal, Event, KEY_BYTES_MAX, Message, Refusal, Timer, Update,
    VALUE_BYTES_MAX, Version, WAITING_MAX,
};
use quorate_values::clock::Vector;

use crate::prelude::*;
use crate::trials::{CALL_ID, Entry, OUTSIDER, Trial};

fn others(node: &Trial<Causal>) -> NodeSet {
    let causal = node.machine();
    causal.members.difference(causal.me.into())
}

/// The vector clock that covers `count` updates of one node.
fn counting(node: NodeId, count: u64) -> Vector {
    [(node, count)].into_iter().collect()
}

/// The vector clock that covers `by` more updates of `origin` than the node has delivered.
fn ahead(node: &Trial<Causal>, origin: NodeId, by: u64) -> Vector {
    counting(origin, node.state.durable.clock.get(origin) + by)
}

fn merged(mut one: Vector, other: &Vector) -> Vector {
    one.merge(other);
    one
}

fn get(call_id: CallId, token: Vector, key: &str) -> Call {
    Call::Get {
        call_id,
        token,
        key: key.into(),
    }
}

fn put(key: &str, value: &str) -> Call {
    Call::Put {
        call_id: CALL_ID,
        token: Vector::new(),
        key: key.into(),
        value: value.into(),
    }
}

fn refused(call_id: CallId, refusal: Refusal) -> Event {
    Event::Refused { call_id, refusal }
}

fn update(origin: NodeId, stamp: Vector, key: &str, value: &str) -> Message {
    let version = Version {
        origin,
        stamp,
        value: value.into(),
    };
    let key = key.into();
    Message::Update(Update { key, version })
}

pub(super) fn refuses_exactly(node: &Trial<Causal>) -> bool {
    let me = node.machine().me;
    let judges = |is_due, call, refusal| node.refuses_iff(is_due, call, refused(CALL_ID, refusal));
    let entries = Entry::around(KEY_BYTES_MAX, VALUE_BYTES_MAX);
    let checks_lengths = entries.iter().all(|entry| {
        let get = get(CALL_ID, Vector::new(), &entry.key);
        let put = put(&entry.key, &entry.value);
        judges(entry.is_key_too_long, get, Refusal::TooLong)
            && judges(entry.is_too_long, put, Refusal::TooLong)
    });
    let with_token = |token| get(CALL_ID, token, "x");
    let seen = || node.state.durable.clock.clone();
    let foreign = merged(seen(), &counting(OUTSIDER, 1));
    checks_lengths
        && judges(true, with_token(foreign), Refusal::UnknownMember)
        && judges(false, with_token(seen()), Refusal::UnknownMember)
        && judges(true, with_token(ahead(node, me, 1)), Refusal::Behind)
        && judges(false, with_token(seen()), Refusal::Behind)
        && is_exhausted_after_its_last_count(node)
        && gives_up_one_call(node)
}

fn is_exhausted_after_its_last_count(node: &Trial<Causal>) -> bool {
    let mut node = node.clone();
    let almost_all = counting(node.machine().me, COUNT_MAX - 1);
    node.state.durable.clock.merge(&almost_all);
    let last = node.call(put("x", "last"));
    matches!(last.events.last(), Some(Event::Done { .. }))
        && node.refuses(put("x", "more"), refused(CALL_ID, Refusal::Exhausted))
}

/// True if, of two waiting calls, only the one that times out is refused, and only once. The other
/// call must be answered when the update that it waits for arrives.
fn gives_up_one_call(node: &Trial<Causal>) -> bool {
    let Some(peer) = others(node).iter().next() else {
        return true;
    };
    let mut one_waits = node.clone();
    one_waits.call(get(CALL_ID + 1, ahead(node, peer, 1), "x"));
    let mut after = one_waits.clone();
    after.call(get(CALL_ID, ahead(node, peer, 1), "x"));
    let awaited = update(peer, ahead(node, peer, 1), "new", "A");
    let is_answer = |it: &Event| matches!(it, Event::Got { call_id, .. } if *call_id > CALL_ID);
    after.fire(Timer::GiveUp(CALL_ID)).events == [refused(CALL_ID, Refusal::Behind)]
        && after.state == one_waits.state
        && after.ignores_timer(Timer::GiveUp(CALL_ID))
        && after.receive(peer, awaited).events.iter().any(is_answer)
}

/// True if a node with `WAITING_MAX` waiting calls refuses the next call as busy. Filling a node
/// takes a thousand steps, so only nodes that have done nothing yet are tested.
pub(super) fn is_busy_when_full(node: &Trial<Causal>) -> bool {
    let State { durable, volatile } = &node.state;
    let is_fresh =
        durable.clock.is_empty() && volatile.waiting.is_empty() && volatile.held.is_empty();
    !is_fresh
        || others(node).iter().all(|peer| {
            let waits = |call_id| get(call_id, counting(peer, 1), "x");
            let busy = |call_id| refused(call_id, Refusal::Busy);
            node.is_full_after(WAITING_MAX, waits, busy)
        })
}

pub(super) fn ignores_invalid_messages(node: &Trial<Causal>) -> bool {
    let Some(peer) = others(node).iter().next() else {
        return true;
    };
    let me = node.machine().me;
    let next = || ahead(node, peer, 1);
    let entries = Entry::around(KEY_BYTES_MAX, VALUE_BYTES_MAX);
    let checks_lengths = entries.iter().all(|entry| {
        node.ignores(peer, update(peer, next(), &entry.key, &entry.value)) == entry.is_too_long
    });
    let stamped = |stamp| update(peer, stamp, "x", "new");
    let with_outsider = || merged(next(), &counting(OUTSIDER, 1));
    let relay = |member, delivered| Message::Relay { member, delivered };
    let invalid = [
        stamped(Vector::new()),
        stamped(with_outsider()),
        stamped(counting(peer, COUNT_MAX + 1)),
        stamped(merged(next(), &ahead(node, me, 1))),
        Message::Acknowledge(with_outsider()),
        relay(me, next()),
        relay(OUTSIDER, next()),
        relay(peer, with_outsider()),
        Message::Acknowledge(counting(peer, COUNT_MAX + 1)),
    ];
    checks_lengths
        && invalid.into_iter().all(|it| node.ignores(peer, it))
        && !node.ignores(peer, stamped(counting(peer, COUNT_MAX)))
        && node.ignores(OUTSIDER, stamped(next()))
        && node.ignores(me, stamped(next()))
        && survives_forged_stamps(node, peer)
}

/// True if the node copes with forged updates that no check can tell from valid ones. Two of them
/// have the same dot (origin and counter), and one with a later dot has a lower rank (its place in
/// the total order of updates) than both. The node must deliver one update for each dot, and hold
/// none of them back.
fn survives_forged_stamps(node: &Trial<Causal>, peer: NodeId) -> bool {
    if !node.state.volatile.held.is_empty() || !node.state.volatile.waiting.is_empty() {
        return true;
    }
    let me = node.machine().me;
    let mut after = node.clone();
    // The node's own updates are causes that raise the rank of a stamp.
    for value in ["A", "B", "C"] {
        after.call(put("new", value));
    }
    let stamps = [
        ahead(node, peer, 3),
        merged(ahead(node, peer, 2), &counting(me, 2)),
        merged(ahead(node, peer, 2), &counting(me, 3)),
        ahead(node, peer, 1),
    ];
    let mut delivered = 0;
    for stamp in stamps {
        let reaction = after.receive(peer, update(peer, stamp, "new", "D"));
        delivered += reaction.events.len();
    }
    delivered == 3 && after.state.volatile.held.is_empty() && after.is_sound()
}

pub(super) fn has_its_timers(node: &Trial<Causal>) -> bool {
    let State { durable, volatile } = &node.state;
    let of_calls = volatile
        .waiting
        .iter()
        .map(|call| Timer::GiveUp(call.call_id()));
    let of_log = [Timer::Push, Timer::Inquire].into_iter();
    let of_log = of_log.filter(|_| !durable.log.is_empty());
    let pushed = node.clone().fire(Timer::Push).sent;
    node.timers == of_calls.chain(of_log).collect()
        && others(node).iter().all(|member| {
            let known = durable.known.get(&member).cloned().unwrap_or_default();
            let lacking = durable.log.iter().filter(|(dot, _)| !known.covers(**dot));
            let lacking: Vec<_> = lacking
                .map(|(_, update)| (member, Message::Update(update.clone())))
                .collect();
            pushed.iter().filter(|(to, _)| *to == member).count() == lacking.len()
                && lacking.iter().all(|message| pushed.contains(message))
        })
}
