//! The [trials](crate::trials) of a node in CP or in AP. Each gives inputs to a copy of the node,
//! in every reachable state, and checks how the copy reacts.

use quorate_storage::cap::{
    Call, Cap, Effect, Epoch, Event, KEY_BYTES_MAX, Message, Operation, PENDING_MAX, Pending,
    Phase, Refusal, SPREAD_BYTES_MAX, Setting, Tag, Timer, VALUE_BYTES_MAX, Version,
};
use quorate_values::clock::Stamp;
use quorate_values::kv::RequestId;

use crate::prelude::*;
use crate::trials::{CALL_ID, Entry, OUTSIDER, Trial, sessions_of};

fn is_ap(node: &Trial<Cap>) -> bool {
    node.machine().setting == Setting::AP
}

fn peers(node: &Trial<Cap>) -> NodeSet {
    let cap = node.machine();
    cap.members.difference(cap.me.into())
}

/// A get of a key that no script writes.
fn get(call_id: CallId) -> Call {
    Call::Get {
        call_id,
        key: "new".into(),
    }
}

fn refused(call_id: CallId, refusal: Refusal) -> Event {
    Event::Refused {
        call_id,
        refusal,
        effect: Effect::None,
    }
}

/// An epoch that `leader` leads, and that is later than the epoch of `node`.
fn later_epoch(node: &Trial<Cap>, leader: NodeId) -> Epoch {
    Epoch {
        number: node.state.durable.epoch.number + 1,
        leader: Some(leader),
    }
}

/// A version in `epoch` that is later than any that the clients of a world write in that epoch.
fn latest(epoch: Epoch, value: String) -> Version {
    let stamp = Some(Stamp {
        time: 100,
        node: NodeId(0),
    });
    Version {
        tag: Tag { epoch, stamp },
        value: Some(value),
        ..Version::default()
    }
}

pub(super) fn refuses_exactly(node: &Trial<Cap>) -> bool {
    let call_id = CALL_ID;
    let judges =
        |is_too_long, call| node.refuses_iff(is_too_long, call, refused(call_id, Refusal::TooLong));
    let judges_command = |is_too_long, operation| {
        let command = Call::Command {
            call_id,
            request_id: RequestId::new(CALL_ID, 1),
            operation,
        };
        if is_ap(node) {
            node.refuses(command, refused(call_id, Refusal::CommandsUnsupported))
        } else {
            judges(is_too_long, command)
        }
    };
    let entries = Entry::around(KEY_BYTES_MAX, VALUE_BYTES_MAX);
    let checks_lengths = entries.iter().all(|entry| {
        let key = || entry.key.clone();
        let put = Call::Put {
            call_id,
            key: key(),
            value: entry.value.clone(),
        };
        let get = Call::Get {
            call_id,
            key: key(),
        };
        let mut of_key = entry.writes_of_key().into_iter();
        let mut of_value = entry.writes_of_value().into_iter();
        judges(entry.is_too_long, put)
            && judges(entry.is_key_too_long, get)
            && of_key.all(|write| judges_command(entry.is_key_too_long, write))
            && of_value.all(|write| judges_command(entry.is_too_long, write))
    });
    checks_lengths && is_deposed_after_its_claims(node)
}

/// True if the node refuses a call as `Deposed` after it has claimed `claims_max` epochs, and a
/// rival has reported a later epoch each time.
fn is_deposed_after_its_claims(node: &Trial<Cap>) -> bool {
    let Setting::Leader { claims_max, .. } = node.machine().setting else {
        return true;
    };
    let Some(rival) = peers(node).iter().next() else {
        return true;
    };
    let mut node = node.clone();
    let mut reaction = node.call(get(CALL_ID));
    for _ in 0..claims_max {
        let Some((_, Message::Query { operation, .. })) = reaction.sent.first() else {
            return false;
        };
        let behind = Message::Behind {
            operation: *operation,
            epoch: later_epoch(&node, rival),
        };
        reaction = node.receive(rival, behind);
    }
    reaction.events == [refused(CALL_ID, Refusal::Deposed)]
}

/// True if a node with `PENDING_MAX` pending operations refuses the next call as busy. Filling a
/// node takes a thousand steps, so only nodes that have done nothing yet are tested.
pub(super) fn is_busy_when_full(node: &Trial<Cap>) -> bool {
    node.state.durable.epoch != Epoch::default()
        || node.is_full_after(PENDING_MAX, get, |call_id| refused(call_id, Refusal::Busy))
}

pub(super) fn ignores_invalid_messages(node: &Trial<Cap>) -> bool {
    let Some(peer) = peers(node).iter().next() else {
        return true;
    };
    let mut pending = node.state.volatile.pending.iter();
    let of_no_operation = Message::Behind {
        operation: Operation {
            incarnation: node.state.durable.incarnation,
            number: node.state.volatile.next,
        },
        epoch: later_epoch(node, peer),
    };
    checks_requests(node, peer)
        && node.ignores(peer, of_no_operation)
        && (is_ap(node) || has_new_ids_after_a_restart(node))
        && pending.all(|(number, pending)| counts_only_awaited(node, *number, pending))
}

/// True if the first operations of two boots have different ids, so that no reply fits both.
fn has_new_ids_after_a_restart(node: &Trial<Cap>) -> bool {
    let first_operation = |node: &Trial<Cap>| {
        let reaction = node.clone().call(get(CALL_ID));
        let Some((_, Message::Query { operation, .. })) = reaction.sent.first() else {
            return None;
        };
        Some(*operation)
    };
    let restarted = node.restarted();
    first_operation(&restarted) != first_operation(&restarted.restarted())
}

fn checks_requests(node: &Trial<Cap>, peer: NodeId) -> bool {
    let operation = Operation::default();
    let (epoch, clients_max) = match node.machine().setting {
        Setting::Leader { clients_max, .. } => (later_epoch(node, peer), clients_max),
        Setting::Leaderless { .. } => (Epoch::default(), 0),
    };
    let query = |epoch| Message::Query {
        operation,
        epoch,
        key: "new".into(),
    };
    let store = |key: &str, version| Message::Store {
        operation,
        key: key.into(),
        version,
    };
    let spread = |key: &str, version| Message::Spread {
        versions: vec![(key.into(), version)],
    };
    let with_sessions = |clients| Version {
        sessions: sessions_of(clients),
        ..latest(epoch, String::new())
    };
    let entries = Entry::around(KEY_BYTES_MAX, VALUE_BYTES_MAX);
    let checks_lengths = entries.into_iter().all(|entry| {
        let stored = store(&entry.key, latest(epoch, entry.value.clone()));
        let batch = spread(&entry.key, latest(Epoch::default(), entry.value));
        node.ignores(peer, stored) == entry.is_too_long
            && node.ignores(peer, batch) == (entry.is_too_long || !is_ap(node))
    });
    let me = node.machine().me;
    let foreign = later_epoch(node, OUTSIDER);
    checks_lengths
        && !node.ignores(peer, query(epoch))
        && node.ignores(OUTSIDER, query(epoch))
        && node.ignores(me, query(later_epoch(node, me)))
        && node.ignores(OUTSIDER, query(foreign))
        && node.ignores(peer, query(foreign))
        && node.ignores(peer, store("new", latest(foreign, String::new())))
        && node.ignores(peer, spread("new", latest(foreign, String::new())))
        && !node.ignores(peer, store("new", with_sessions(clients_max)))
        && node.ignores(peer, store("new", with_sessions(clients_max + 1)))
}

/// The members that have not replied in the present phase.
fn awaited(node: &Trial<Cap>, pending: &Pending) -> NodeSet {
    let (Phase::Query { answered, .. } | Phase::Store { stored: answered }) = pending.phase;
    peers(node).difference(answered)
}

/// True if an operation takes the replies of members that it waits for, and no others.
fn counts_only_awaited(node: &Trial<Cap>, number: u64, pending: &Pending) -> bool {
    let incarnation = node.state.durable.incarnation;
    let operation = Operation {
        incarnation,
        number,
    };
    let of_earlier_boot = Operation {
        incarnation: incarnation.wrapping_sub(1),
        number,
    };
    let answer = |operation, epoch| Message::Answer {
        operation,
        version: latest(epoch, String::new()),
    };
    let is_querying = matches!(pending.phase, Phase::Query { .. });
    let is_deposed = pending.epoch != node.state.durable.epoch;
    peers(node).iter().chain([OUTSIDER]).all(|from| {
        let later = later_epoch(node, from);
        let never_valid = [
            answer(operation, later),
            answer(of_earlier_boot, pending.epoch),
            Message::Stored {
                operation: of_earlier_boot,
            },
            Message::Behind {
                operation: of_earlier_boot,
                epoch: later,
            },
        ];
        let is_awaited = awaited(node, pending).contains(from);
        let takes_answer = !node.ignores(from, answer(operation, pending.epoch));
        let takes_stored = !node.ignores(from, Message::Stored { operation });
        never_valid.into_iter().all(|it| node.ignores(from, it))
            && takes_answer == (is_awaited && is_querying && !is_deposed)
            && takes_stored == (is_awaited && !is_querying)
    })
}

pub(super) fn has_its_timers(node: &Trial<Cap>) -> bool {
    let volatile = &node.state.volatile;
    let numbers = volatile
        .pending
        .keys()
        .chain(volatile.passed.keys())
        .copied();
    let of_operations = numbers.flat_map(|number| [Timer::Retry(number), Timer::GiveUp(number)]);
    let of_peers = peers(node).iter().filter(|_| is_ap(node));
    node.timers == of_operations.chain(of_peers.map(Timer::Spread)).collect()
        && node.ignores_timer(Timer::Retry(volatile.next))
        && node.ignores_timer(Timer::GiveUp(volatile.next))
        && volatile.pending.iter().all(|(number, pending)| {
            // The operation of a deposed leader may begin again, instead of resending to the
            // members that it waits for.
            pending.epoch != node.state.durable.epoch
                || node.clone().fire(Timer::Retry(*number)).receivers() == awaited(node, pending)
        })
}

/// True if anti-entropy sends every version, in messages that fit a datagram. The trial adds short
/// and long values to the node's store, and fires the timer twice for each key. Every version must
/// be sent at least twice, whichever key anti-entropy starts at.
pub(super) fn spreads_in_batches(node: &Trial<Cap>) -> bool {
    let Some(peer) = peers(node).iter().next() else {
        return true;
    };
    let mut node = node.clone();
    for (call_id, bytes) in (CALL_ID..).zip([440, 440, 1, VALUE_BYTES_MAX]) {
        node.call(Call::Put {
            call_id,
            key: call_id.to_string(),
            value: "v".repeat(bytes),
        });
    }
    let versions = node.state.durable.versions.clone();
    let mut sent: Vec<(String, Version)> = Vec::new();
    // Each batch has at least one version.
    for _ in 0..2 * versions.len() {
        let reaction = node.fire(Timer::Spread(peer));
        let [(_, message @ Message::Spread { versions: batch })] = &reaction.sent[..] else {
            return false;
        };
        let encoded = postcard::to_allocvec(message).expect("a message has an encoding");
        if batch.len() > 1 && encoded.len() > SPREAD_BYTES_MAX {
            return false;
        }
        sent.extend(batch.iter().cloned());
    }
    versions.iter().all(|(key, version)| {
        let copies = sent.iter().filter(|it| (&it.0, &it.1) == (key, version));
        copies.count() >= 2
    })
}
