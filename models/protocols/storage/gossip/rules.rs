//! Properties of the single [steps](crate::trials::steps) of gossip with siblings.
//!
//! Anti-entropy makes up for most mistakes of the other mechanisms, so properties of states would
//! miss those mistakes. These rules instead compare each step with what the protocol prescribes.
//!
//! Each write has a logical *time*, and its node is its *origin*. For each origin, a node's vector
//! `seen` holds the time up to which the node has all writes of that origin. A *stray* is a stored
//! write that is later than that time. A *repair* fetches the missing writes of one origin from a
//! peer, in batches. *Sweeps* find the *stable* time, up to which all members have seen all writes,
//! so that older tombstones can be removed.

use quorate_storage::gossip::{
    BATCH_BYTES_MAX, Batch, Call, Cell, Cursor, Digest, Durable, Event, Exchange, Gossip,
    KEY_BYTES_MAX, Key, Message, Overwrites, Refusal, Repair, SIBLINGS_MAX, Side, Timer, Update,
    VALUE_BYTES_MAX,
};
use quorate_values::clock::{Dot, Vector, Version};
use quorate_values::group::Group;

use super::KEY;
use crate::prelude::*;
use crate::trials::steps::{Rule, VariantState};

/// A call is refused exactly for the documented reasons, and otherwise answered truthfully.
pub(super) const TRUTHFUL: &str = "answers are truthful";
/// A message that no member can have sent changes nothing.
pub(super) const IGNORED: &str = "invalid messages are ignored";
/// A timer is set exactly while the node waits for something.
pub(super) const TIMERS: &str = "timers match the state";
/// A node pushes each new update once to its children, and to the children of bypassed children.
pub(super) const PUSHES: &str = "pushes follow the tree";
/// A node fetches only what it lacks, in bounded batches, from one peer at a time.
pub(super) const FETCHES: &str = "repairs fetch what is missing";
/// In a sweep, a node asks a neighbour for a report only while it needs one, and reports only what
/// the neighbour does not know yet.
pub(super) const SWEEPS: &str = "sweeps carry only news";

type Step<'a> = crate::trials::steps::Step<'a, Gossip>;
type GossipInput = Input<Variant<Gossip>>;

pub(super) const RULES: &[Rule<Gossip>] = &[
    Rule {
        name: TRUTHFUL,
        holds: answers_truthfully,
    },
    Rule {
        name: IGNORED,
        holds: |step| !is_invalid(step) || step.has_no_effect(),
    },
    Rule {
        name: TIMERS,
        holds: |step| timers_match(step) && exchanges_take_turns(step),
    },
    Rule {
        name: PUSHES,
        holds: |step| is_invalid(step) || pushes_follow_the_tree(step),
    },
    Rule {
        name: FETCHES,
        holds: |step| is_invalid(step) || fetches_what_is_missing(step),
    },
    Rule {
        name: SWEEPS,
        holds: sweeps_carry_only_news,
    },
];

/// A node that is a member of no world.
const OUTSIDER: NodeId = NodeId(99);
/// The key that marks an update among the [extra inputs](extra_inputs) as invalid.
const INVALID: &str = "invalid";

/// The key of an extra put whose context names a write of another key. In the answer to a fetch,
/// both keys then sort at the same time. This tests that a batch does not end between two such
/// keys.
const TIED: &str = "tied";

/// The inputs on which the rules are also checked in each state: calls at the limits, rare
/// messages, and messages that no member sends.
pub(super) fn extra_inputs(gossip: &Gossip, state: &VariantState<Gossip>) -> Vec<GossipInput> {
    let put = |key: &str, value_bytes: usize, overwrites| Call::Put {
        call_id: 0,
        key: key.to_owned(),
        value: "v".repeat(value_bytes),
        overwrites,
    };
    let read = |counts: &[(NodeId, u64)]| Overwrites::Read(counts.iter().copied().collect());
    let peer = peer_of(gossip);
    let calls = [
        put(TIED, 1, read(&[(peer, state.durable.seen.get(peer))])),
        put(&"k".repeat(KEY_BYTES_MAX), VALUE_BYTES_MAX, read(&[])),
        put(&"k".repeat(KEY_BYTES_MAX + 1), 1, Overwrites::Local),
        put(KEY, VALUE_BYTES_MAX + 1, Overwrites::Local),
        put(KEY, 1, Overwrites::Local),
        put(KEY, 1, read(&[])),
        put(KEY, 1, read(&[(gossip.me, 1), (OUTSIDER, 1)])),
        put(KEY, 1, read(&[(gossip.me, u64::MAX)])),
        Call::Get {
            call_id: 0,
            key: KEY.to_owned(),
        },
    ];
    let mut inputs: Vec<GossipInput> = calls.into_iter().map(Input::Call).collect();
    inputs.extend(rare_messages(gossip, state));
    inputs.extend(invalid_messages(gossip, state));
    inputs
}

/// The first of the other members.
fn peer_of(gossip: &Gossip) -> NodeId {
    NodeId(u64::from(gossip.me.0 == 0))
}

/// An update that carries no data, as if all its keys had since been deleted and their tombstones
/// removed.
fn without_cells(origin: NodeId, after: u64, upto: u64) -> Update {
    Update {
        origin,
        after,
        upto,
        cells: Vec::new(),
    }
}

/// Valid messages that would need more writes, nodes or restarts than a small world has.
fn rare_messages(gossip: &Gossip, state: &VariantState<Gossip>) -> Vec<GossipInput> {
    let peer = peer_of(gossip);
    let seen = state.durable.seen.get(peer);
    let own = state.durable.seen.get(gossip.me);
    let update = |after, upto| without_cells(peer, after, upto);
    let fetch = |upto, until| Message::Fetch {
        after: Dot {
            node: gossip.me,
            counter: 0,
        },
        cursor: Some(Cursor { upto, until }),
        is_bulk: false,
    };
    let side = |closed, acknowledged| Side {
        closed,
        acknowledged,
    };
    let mut messages = vec![
        Message::Push(update(0, seen)),
        Message::Push(update(seen, seen + 1)),
        Message::Push(update(seen + 1, seen + 2)),
        Message::Delta(update(seen, seen + 1), Batch::Only),
        Message::Delta(update(seen, seen), Batch::Last),
        Message::Fetch {
            after: Dot {
                node: gossip.me,
                counter: own,
            },
            cursor: None,
            is_bulk: false,
        },
        fetch(1, 1),
        fetch(1, 2),
        fetch(own + 1, 1),
        Message::Report {
            known: side(9, 9),
            side: side(10, 9),
            seen: Vector::new(),
        },
    ];
    messages.extend([side(9, 0), side(9, 9)].map(|known| Message::Sweep { wanted: 9, known }));
    if gossip.batch_max == 1 && state.volatile.repairs.is_empty() {
        // The first batch of an answer that has only strays, and the first batch of an ordinary
        // answer.
        let first = |upto| Message::Delta(update(seen, upto), Batch::Until(seen + 1));
        messages.extend([first(seen), first(seen + 5)]);
    }
    let from_peer = |message| Input::Message {
        from: peer,
        message,
    };
    let mut inputs: Vec<GossipInput> = messages.into_iter().map(from_peer).collect();
    let waiting = state.volatile.unacknowledged.keys().map(|(child, _)| child);
    for &from in waiting.chain(&state.volatile.bypassed) {
        let message = Message::Ack(gossip.me);
        inputs.push(Input::Message { from, message });
    }
    inputs
}

/// The inputs to try directly after `step`. If a [rare message](rare_messages) has just begun a
/// repair, these are the messages and the timer that could interfere with the repair. After the put
/// of [`TIED`], the input is a fetch whose answer has both tied keys.
pub(super) fn follow_ups(step: &Step<'_>) -> Vec<GossipInput> {
    if matches!(&step.input, Input::Call(Call::Put { key, .. }) if key == TIED) {
        let from = peer_of(step.machine);
        let message = Message::Fetch {
            after: Dot {
                node: from,
                counter: step.after.durable.seen.get(from).saturating_sub(1),
            },
            cursor: None,
            is_bulk: false,
        };
        return vec![Input::Message { from, message }];
    }
    let Some((peer, Message::Delta(first, Batch::Until(until)))) = step.message() else {
        return Vec::new();
    };
    if !first.cells.is_empty() {
        return Vec::new();
    }
    let update = |after, upto| without_cells(first.origin, after, upto);
    let seen = first.after;
    let upto = first.upto;
    let offer = |time, strays: &[u64]| {
        Message::Digest(Digest {
            exchange: Exchange::Push,
            block: 0,
            seen: Vector::from_iter([(first.origin, time)]),
            strays: strays.iter().map(|hash| (first.origin, *hash)).collect(),
        })
    };
    let messages = [
        Message::Delta(update(seen, upto), Batch::Until(*until)),
        Message::Delta(update(seen, upto), Batch::Until(until + 1)),
        Message::Delta(update(seen, seen + 3), Batch::Until(until + 1)),
        Message::Delta(update(seen, upto + 1), Batch::Until(*until)),
        Message::Delta(update(seen, seen), Batch::Last),
        Message::Push(update(seen + 1, seen + 2)),
        offer(seen + 1, &[]),
        offer(seen, &[7]),
    ];
    let last = step.machine.members.ids().last().copied();
    let other = last.filter(|it| *it != step.machine.me && *it != peer);
    let mut inputs = vec![Input::Timer(Timer::Repair(first.origin))];
    for from in other.into_iter().chain([peer]) {
        inputs.extend(
            messages
                .clone()
                .map(|message| Input::Message { from, message }),
        );
    }
    inputs
}

/// Messages with one defect each. Without the defect, each would change the node.
fn invalid_messages(gossip: &Gossip, state: &VariantState<Gossip>) -> Vec<GossipInput> {
    let peer = peer_of(gossip);
    let seen = state.durable.seen.get(peer);
    let time = seen + 100;
    let version = |node, counter, past: &[(NodeId, u64)]| Version {
        dot: Dot { node, counter },
        past: past.iter().copied().collect(),
        value: Some("v".to_owned()),
    };
    let cell = |versions: Vec<_>| Cell::try_from(versions).expect("concurrent versions");
    let sound = version(peer, time, &[]);
    let update = |key: &str, versions| Update {
        origin: peer,
        after: seen,
        upto: time,
        cells: vec![
            (INVALID.to_owned(), cell(vec![sound.clone()])),
            (key.to_owned(), cell(versions)),
        ],
    };
    let valid = update(KEY, vec![sound.clone()]);
    let defective = [
        update(KEY, vec![sound.clone(), version(OUTSIDER, 1, &[])]),
        update(KEY, vec![version(peer, time, &[(OUTSIDER, 1)])]),
        update(KEY, vec![version(peer, time, &[(gossip.me, time + 1)])]),
        update(&"k".repeat(KEY_BYTES_MAX + 1), vec![sound.clone()]),
        Update {
            origin: OUTSIDER,
            ..valid.clone()
        },
        Update {
            after: time + 1,
            ..valid.clone()
        },
    ];
    let message = |from, message| Input::Message { from, message };
    let mut inputs = vec![
        message(gossip.me, Message::Push(valid.clone())),
        message(OUTSIDER, Message::Push(valid)),
    ];
    inputs.extend(defective.map(|update| message(peer, Message::Push(update))));
    // The node has seen all writes up to the stable time. So a message with an unseen write of the
    // peer at that time must be invalid.
    let stable = state.volatile.sweep.stable;
    if seen < stable && state.volatile.repairs.is_empty() {
        let unseen = Update {
            origin: peer,
            after: seen,
            upto: seen,
            cells: vec![(
                INVALID.to_owned(),
                cell(vec![version(peer, stable, &[]), sound]),
            )],
        };
        inputs.push(message(peer, Message::Delta(unseen, Batch::Last)));
    }
    inputs
}

fn is_invalid(step: &Step<'_>) -> bool {
    let Some((_, Message::Push(update) | Message::Delta(update, _))) = step.message() else {
        return false;
    };
    update.cells.iter().any(|(key, _)| key == INVALID)
}

// Calls.

fn answers_truthfully(step: &Step<'_>) -> bool {
    let Input::Call(call) = &step.input else {
        return step.events.is_empty();
    };
    match call.clone() {
        Call::Get { call_id, key } => {
            let cell = step.before.durable.cell(&key);
            let answer = Event::Got {
                call_id,
                values: cell.values().flatten().cloned().collect(),
                context: cell.context(),
            };
            step.events == [answer] && step.has_no_effect()
        }
        Call::Put {
            call_id,
            key,
            value,
            overwrites,
        } => writes_truthfully(step, call_id, &key, Some(value), overwrites),
        Call::Delete {
            call_id,
            key,
            overwrites,
        } => writes_truthfully(step, call_id, &key, None, overwrites),
    }
}

/// True if the step refuses the write for the right reason, or else stores and acknowledges it. A
/// `value` of `None` is a deletion.
fn writes_truthfully(
    step: &Step<'_>,
    call_id: CallId,
    key: &Key,
    value: Option<String>,
    overwrites: Overwrites,
) -> bool {
    let old = step.before.durable.cell(key);
    let past = match overwrites {
        Overwrites::Local => old.context(),
        Overwrites::Read(context) => context,
    };
    let mut versions = old.versions().to_vec();
    versions.retain(|version| !past.covers(version.dot));
    let known = [&step.before.durable.seen, &old.context(), &past].map(latest);
    let clock = known.into_iter().max().unwrap_or(0);
    let is_member = |(node, _)| step.machine.members.ids().contains(&node);
    let value_bytes = value.as_ref().map_or(0, String::len);
    let refusal = if KEY_BYTES_MAX < key.len() || VALUE_BYTES_MAX < value_bytes {
        Some(Refusal::TooLong)
    } else if !past.iter().all(is_member) {
        Some(Refusal::UnknownMember)
    } else if SIBLINGS_MAX <= versions.len() {
        Some(Refusal::TooManySiblings)
    } else {
        (clock == u64::MAX).then_some(Refusal::Exhausted)
    };
    if let Some(refusal) = refusal {
        return step.events == [Event::Refused { call_id, refusal }] && step.has_no_effect();
    }
    let dot = Dot {
        node: step.machine.me,
        counter: clock + 1,
    };
    let answer = Event::Done {
        call_id,
        dot,
        past: past.clone(),
    };
    versions.push(Version { dot, past, value });
    versions.sort_by_key(|version| version.dot);
    step.events == [answer]
        && step.after.durable.cell(key).versions() == versions
        && step.after.durable.seen.get(dot.node) == dot.counter
}

/// The latest time in a vector.
pub(super) fn latest(vector: &Vector) -> u64 {
    vector.iter().map(|(_, time)| time).max().unwrap_or(0)
}

// Timers.

fn timers_match(step: &Step<'_>) -> bool {
    let volatile = &step.after.volatile;
    let links = volatile.unacknowledged.keys();
    let mut expected: BTreeSet<Timer> = links
        .map(|(child, origin)| Timer::Bypass(*child, *origin))
        .collect();
    expected.extend(volatile.repairs.keys().copied().map(Timer::Repair));
    expected.extend((volatile.sweep.stable < volatile.sweep.wanted).then_some(Timer::Sweep));
    let sweep = &volatile.sweep;
    let is_patient = step.machine.has_polls && sweep.stable < sweep.wanted && !sweep.is_overdue;
    expected.extend(is_patient.then_some(Timer::Overdue));
    let others: Vec<&Timer> = step.timers.difference(&expected).collect();
    let has_exchanges = match others[..] {
        [Timer::Gossip(_)] => !step.machine.is_partial,
        [Timer::Gossip(_), Timer::Visit(_)] => step.machine.is_partial,
        _ => false,
    };
    // Steady writes or sweeps must not postpone a timer forever.
    let is_postponed = |timer: &Timer| match timer {
        _ if step.fires(timer) => false,
        Timer::Bypass(child, origin) => {
            let unacknowledged = &step.before.volatile.unacknowledged;
            unacknowledged.contains_key(&(*child, *origin))
        }
        Timer::Sweep => step.before.volatile.sweep.stable < step.before.volatile.sweep.wanted,
        Timer::Overdue => {
            let before = &step.before.volatile.sweep;
            before.stable < before.wanted && before.stable == sweep.stable
        }
        Timer::Gossip(_) | Timer::Visit(_) => true,
        Timer::Repair(_) => false,
    };
    let is_exchange = matches!(step.input, Input::Timer(Timer::Gossip(_) | Timer::Visit(_)));
    expected.is_subset(&step.timers)
        && has_exchanges
        && (is_exchange || !step.started.iter().any(is_postponed))
}

/// If the step begins an anti-entropy exchange, checks that the following exchanges go to each peer
/// exactly once before they repeat any. With a partial view, the peers are the members of the view,
/// except for the visits that go to all members.
fn exchanges_take_turns(step: &Step<'_>) -> bool {
    let gossip = step.machine;
    let group = match step.input {
        Input::Timer(Timer::Gossip(_)) if gossip.is_partial => {
            // The children of this node in all trees.
            let roots = gossip.members.ids().iter();
            let children = |root: &NodeId| gossip.members.children(gossip.radix, *root, gossip.me);
            roots.flat_map(children).collect()
        }
        Input::Timer(Timer::Gossip(_) | Timer::Visit(_)) => gossip.members.clone(),
        Input::Timer(_) | Input::Call(_) | Input::Message { .. } => return true,
    };
    let peers = group.without(&Group::from_iter([gossip.me]));
    let next = |last: &Step<'_>| Some(Input::Timer(last.started.first()?.clone()));
    let first = next(step).map(|timer| step.then(timer));
    let tour = std::iter::successors(first, |last| Some(last.then(next(last)?)));
    let sent = tour.take(peers.ids().len()).flat_map(|turn| turn.sent);
    let sent = sent.filter(|(_, message)| !matches!(message, Message::Poll { .. }));
    let mut receivers: Vec<NodeId> = sent.map(|(to, _)| to).collect();
    receivers.sort_unstable();
    receivers == peers.ids()
}

// The tree.

/// The update that the step must push down its tree.
fn update_to_push(step: &Step<'_>) -> Option<Update> {
    let before = &step.before;
    let after = &step.after;
    match (&step.input, &step.events[..]) {
        (
            Input::Call(Call::Put { key, .. } | Call::Delete { key, .. }),
            [Event::Done { dot, .. }],
        ) => Some(Update {
            origin: dot.node,
            after: before.durable.seen.get(dot.node),
            upto: dot.counter,
            cells: vec![(key.clone(), after.durable.cell(key))],
        }),
        (Input::Message { message, .. }, _) => match message {
            Message::Push(update) => (before.durable != after.durable).then(|| update.clone()),
            Message::Delta(update, Batch::Only) => {
                (update.after == before.durable.seen.get(update.origin)).then(|| update.clone())
            }
            Message::Delta(..)
            | Message::Ack(_)
            | Message::Summary(_)
            | Message::Digest(_)
            | Message::Fetch { .. }
            | Message::Sweep { .. }
            | Message::Report { .. }
            | Message::Poll { .. }
            | Message::Tally { .. } => None,
        },
        (Input::Call(_) | Input::Timer(_), _) => None,
    }
}

fn pushes_follow_the_tree(step: &Step<'_>) -> bool {
    let gossip = step.machine;
    let children = |origin, node| gossip.members.children(gossip.radix, origin, node);
    let mut bypassed = step.before.volatile.bypassed.clone();
    let mut unacknowledged = step.before.volatile.unacknowledged.clone();
    let mut expected = Vec::new();
    let mut update = update_to_push(step);
    let mut receivers = update
        .as_ref()
        .map_or(Vec::new(), |it| children(it.origin, gossip.me));
    if let Some((from, Message::Push(pushed))) = step.message() {
        if !children(pushed.origin, gossip.me).is_empty() {
            expected.push((from, Message::Ack(pushed.origin)));
        }
        if !takes_push(step, from, pushed) {
            return false;
        }
    } else if let Some((from, Message::Ack(origin))) = step.message() {
        bypassed.remove(&from);
        unacknowledged.remove(&(from, *origin));
    } else if let Input::Timer(Timer::Bypass(child, origin)) = step.input {
        update = unacknowledged.remove(&(child, origin));
        if bypassed.contains(&child) || bypassed.len() < gossip.bypassed_max {
            bypassed.insert(child);
            receivers.push(child);
        }
    }
    while let Some((update, receiver)) = update.as_ref().zip(receivers.pop()) {
        expected.push((receiver, Message::Push(update.clone())));
        let below = children(update.origin, receiver);
        let link = (receiver, update.origin);
        let is_latest = unacknowledged
            .get(&link)
            .is_none_or(|it| it.upto < update.upto);
        if bypassed.contains(&receiver) {
            receivers.extend(below);
        } else if is_latest && !below.is_empty() {
            unacknowledged.insert(link, update.clone());
        }
    }
    let mut sent = step.sent.clone();
    sent.retain(|(_, message)| matches!(message, Message::Push(_) | Message::Ack(_)));
    sent.sort();
    expected.sort();
    sent == expected
        && step.after.volatile.bypassed == bypassed
        && step.after.volatile.unacknowledged == unacknowledged
}

/// True if the node handles a pushed update correctly. An update that it has seen changes nothing.
/// Any other update is stored, and is either counted as seen or, if earlier writes are missing,
/// leads to a repair.
fn takes_push(step: &Step<'_>, from: NodeId, update: &Update) -> bool {
    let seen = step.before.durable.seen.get(update.origin);
    let seen_after = step.after.durable.seen.get(update.origin);
    let repair = step.before.volatile.repairs.get(&update.origin);
    let repair_after = step.after.volatile.repairs.get(&update.origin);
    if update.upto <= seen {
        return step.before == step.after;
    }
    if update.after <= seen {
        return is_stored(step, update) && seen_after == update.upto && repair_after.is_none();
    }
    let new = Repair {
        peer: from,
        cursor: None,
        retries: 0,
    };
    let begun = repair.filter(|repair| repair.cursor.is_some());
    is_stored(step, update) && seen_after == seen && repair_after == begun.or(Some(&new))
}

/// True if each version of the update is stored or superseded after the step, or had been seen
/// before the step.
fn is_stored(step: &Step<'_>, update: &Update) -> bool {
    update.cells.iter().all(|(key, cell)| {
        let stored = step.after.durable.cell(key).context();
        let mut dots = cell.versions().iter().map(|version| version.dot);
        dots.all(|dot| stored.covers(dot) || step.before.durable.seen.covers(dot))
    })
}

// Repairs.

pub(super) fn fetches_what_is_missing(step: &Step<'_>) -> bool {
    if let Input::Timer(Timer::Repair(origin)) = step.input {
        return retries(step, origin);
    }
    match step.message() {
        Some((_, Message::Digest(digest))) => asks_only_for_news(step, digest),
        Some((_, Message::Delta(update, _)))
            if update.after != step.before.durable.seen.get(update.origin) =>
        {
            step.has_no_effect()
        }
        Some((from, Message::Delta(update, batch))) => {
            is_stored(step, update) && follows_one_answer(step, from, update, *batch)
        }
        Some((
            _,
            Message::Fetch {
                after,
                cursor,
                is_bulk,
            },
        )) => sends_one_batch(step, *after, *cursor, *is_bulk),
        Some(_) | None => true,
    }
}

/// The fetch that continues a repair, with its receiver. It asks for a large batch only if the
/// answer has begun to arrive and the repair is not being retried.
fn fetch_of(durable: &Durable, origin: NodeId, repair: Repair) -> (NodeId, Message) {
    let after = Dot {
        node: origin,
        counter: durable.seen.get(origin),
    };
    let has_begun = repair.cursor.is_some_and(|it| after.counter < it.until);
    let fetch = Message::Fetch {
        after,
        cursor: repair.cursor,
        is_bulk: has_begun && repair.retries == 0,
    };
    (repair.peer, fetch)
}

/// True if the node, when its repair timer fires, fetches again, and gives up on the peer after the
/// last retry.
fn retries(step: &Step<'_>, origin: NodeId) -> bool {
    let Some(mut repair) = step.before.volatile.repairs.get(&origin).copied() else {
        return false;
    };
    repair.retries += 1;
    let repair_after = step.after.volatile.repairs.get(&origin);
    if step.machine.retries_max < repair.retries {
        let is_last_fetch = matches!(step.sent[..], [(to, Message::Fetch { cursor, .. })]
            if to == repair.peer && cursor == repair.cursor);
        return repair_after.is_none() && is_last_fetch;
    }
    repair_after == Some(&repair) && step.sent == [fetch_of(&step.before.durable, origin, repair)]
}

/// True if the node answers a digest only where the two nodes may differ.
fn asks_only_for_news(step: &Step<'_>, digest: &Digest) -> bool {
    let durable = &step.before.durable;
    let is_receiving = |origin| {
        let repair = step.before.volatile.repairs.get(&origin);
        let cursor = repair.and_then(|repair| repair.cursor);
        cursor.is_some_and(|cursor| durable.seen.get(origin) < cursor.upto)
    };
    let is_needed = |message: &Message| {
        if let Message::Fetch { after, is_bulk, .. } = message {
            let theirs = digest.seen.get(after.node);
            let has_strays = after.counter == theirs && digest.strays.contains_key(&after.node);
            return (after.counter < theirs || has_strays) && !is_bulk && !is_receiving(after.node);
        }
        let Message::Digest(ours) = message else {
            return false;
        };
        let has_other_strays = ours.strays.iter().any(|(origin, hash)| {
            ours.seen.get(*origin) == digest.seen.get(*origin)
                && digest.strays.get(origin) != Some(hash)
        });
        digest.exchange != Exchange::Push
            && (!digest.seen.dominates(&ours.seen) || has_other_strays)
    };
    step.sent.iter().all(|(_, message)| is_needed(message))
}

/// True if the node handles a batch of an answer correctly. Its `seen` vector advances only with
/// the last batch. For an earlier batch, it asks for the next batch once, and ignores batches that
/// compete with the answer that it is following.
fn follows_one_answer(step: &Step<'_>, from: NodeId, update: &Update, batch: Batch) -> bool {
    let Update { origin, upto, .. } = *update;
    let seen_after = step.after.durable.seen.get(origin);
    let repair = step.before.volatile.repairs.get(&origin);
    let repair_after = step.after.volatile.repairs.get(&origin);
    let begun = repair.and_then(|repair| Some((repair.peer, repair.cursor?)));
    let Batch::Until(until) = batch else {
        let is_over = update.after < upto || begun.is_some_and(|(_, at)| at.upto == upto);
        return seen_after == upto && repair_after == repair.filter(|_| !is_over);
    };
    let is_followed = begun.is_none_or(|(peer, at)| {
        let continues = peer == from && at.upto <= upto && at.until < until;
        let replaces_strays = at.upto == update.after && update.after < upto;
        continues || replaces_strays
    });
    if !is_followed {
        return seen_after == update.after && repair_after == repair && step.sent.is_empty();
    }
    let next = Repair {
        peer: from,
        cursor: Some(Cursor { upto, until }),
        retries: 0,
    };
    seen_after == update.after
        && repair_after == Some(&next)
        && step.sent == [fetch_of(&step.after.durable, origin, next)]
}

/// True if the node answers a fetch with one batch, which has the next keys that the origin wrote,
/// and as many of them as fit.
fn sends_one_batch(step: &Step<'_>, after: Dot, cursor: Option<Cursor>, is_bulk: bool) -> bool {
    /// An upper bound on the bytes that the encoding adds to the key and the values of a cell in
    /// these worlds.
    const OVERHEAD_BYTES: usize = 64;
    let durable = &step.before.durable;
    let seen = durable.seen.get(after.node);
    if !cursor.map_or(after.counter < seen, |cursor| cursor.upto <= seen) {
        return step.has_no_effect();
    }
    let [(_, Message::Delta(update, batch))] = &step.sent[..] else {
        return false;
    };
    let start = cursor.map_or(after.counter, |cursor| cursor.until);
    let time = |(_, cell): &(Key, Cell)| cell.context().get(after.node);
    let cells = durable.cells.iter();
    let mut due: Vec<(Key, Cell)> = cells.map(|(key, it)| (key.clone(), it.clone())).collect();
    due.retain(|entry| start < time(entry));
    due.sort_by_key(time);
    let bytes = |cells: &[(Key, Cell)], overhead: usize| -> usize {
        let values = |cell: &Cell| -> usize {
            let lengths = cell.values().map(|it| it.as_ref().map_or(0, String::len));
            lengths.map(|length| length + overhead).sum()
        };
        cells.iter().map(|(key, it)| key.len() + values(it)).sum()
    };
    let count = update.cells.len();
    let bytes_max = BATCH_BYTES_MAX * if is_bulk { 16 } else { 1 };
    let fits = count <= step.machine.batch_max && bytes(&update.cells, 0) <= bytes_max;
    let is_placed = match (batch, due.get(..=count)) {
        (Batch::Until(until), Some(one_more)) => {
            let is_full =
                step.machine.batch_max <= count || bytes_max < bytes(one_more, OVERHEAD_BYTES);
            is_full
                && update.cells.last().map(time) == Some(*until)
                && *until < time(&one_more[count])
        }
        (Batch::Only, None) => cursor.is_none(),
        (Batch::Last, None) => cursor.is_some(),
        (Batch::Until(_), None) | (Batch::Only | Batch::Last, Some(_)) => false,
    };
    // If the cursor is beyond the end of its answer, it has skipped writes that this node has seen
    // only since. The answer must then keep its old end.
    let passed = cursor.filter(|cursor| cursor.upto < cursor.until);
    due.starts_with(&update.cells)
        && (fits || count == 1 || time(&due[count - 2]) == time(&due[count - 1]))
        && is_placed
        && update.upto == passed.map_or(seen, |cursor| cursor.upto)
}

// Sweeps.

fn sweeps_carry_only_news(step: &Step<'_>) -> bool {
    let sweep = &step.after.volatile.sweep;
    let is_news = |(to, message): &(NodeId, Message)| {
        if let Message::Sweep { wanted, known } = message {
            return known.acknowledged < *wanted && !sweep.pending.contains_key(to);
        }
        if let Message::Poll { wanted, hash } = message {
            let is_own = *wanted == sweep.wanted && *hash == sweep.tally.hash_at(sweep.stable);
            return sweep.is_overdue && is_own;
        }
        let Message::Report { known, side, seen } = message else {
            return true;
        };
        // A report carries the vector of seen writes only if its `closed` time is later than the
        // one that the receiver knows.
        let expected = (known.closed < side.closed).then(|| step.after.durable.seen.clone());
        side != known
            && known.closed <= side.closed
            && known.acknowledged <= side.acknowledged
            && *seen == expected.unwrap_or_default()
    };
    let is_received = match step.message() {
        Some((_, Message::Sweep { wanted, .. })) => *wanted <= sweep.wanted,
        Some((_, Message::Poll { wanted, hash })) => {
            let differs = *hash != sweep.tally.hash_at(sweep.stable);
            *wanted <= sweep.wanted && step.sent.len() == usize::from(differs)
        }
        Some((from, Message::Report { known, side, seen })) => {
            let before = &step.before.volatile.sweep;
            if *known != before.side(from) || before.pending.contains_key(&from) {
                step.has_no_effect()
            } else if step.before.durable.seen.dominates(seen) {
                sweep.side(from) == *side && !sweep.pending.contains_key(&from)
            } else {
                sweep.side(from) == *known && sweep.pending.contains_key(&from)
            }
        }
        Some(_) | None => true,
    };
    is_received && step.sent.iter().all(is_news)
}
