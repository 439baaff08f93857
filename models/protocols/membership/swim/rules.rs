//! Properties of the single [steps](crate::trials::steps) of SWIM.
//!
//! Every member eventually detects every failure by its own probes. So views converge even if
//! updates, helpers or confirmations do not work, and properties of states would miss such a
//! mistake. These rules instead compare each step with what the protocol prescribes.

use quorate_membership::swim::{
    Call, Event, MemberState, MemberStates, Message, Relay, Status, Swim, Timer, Volatile,
};
use quorate_values::group::MEMBERS_MAX;

use super::bounds::has_restarted;
use crate::prelude::*;
use crate::trials::steps::{Rule, VariantState};

/// A view changes only as received states, failed probes and expired suspicions require.
pub(super) const EVIDENCE: &str = "views follow the evidence";
/// A member pings each neighbour once a round, and asks as many helpers to ping a silent target as
/// it can.
pub(super) const ROUND_ROBIN: &str = "probes go round";
/// A member answers each ping, request and announcement, and sends no message that its input does
/// not call for.
pub(super) const REPLIES: &str = "each message has its reason";
/// Each change of a view travels on the configured number of pings, the newest changes first.
pub(super) const UPDATES: &str = "updates are passed on";
/// A timer is set exactly while the member waits for something.
pub(super) const TIMERS: &str = "timers match the state";

type Step<'a> = crate::trials::steps::Step<'a, Swim>;

pub(super) const RULES: &[Rule<Swim>] = &[
    Rule {
        name: EVIDENCE,
        holds: |step| follows_the_evidence(step) && counts_suspicions(step) && tracks_health(step),
    },
    Rule {
        name: ROUND_ROBIN,
        holds: |step| probes_properly(step) && keeps_the_round(step),
    },
    Rule {
        name: REPLIES,
        holds: |step| sends_with_reason(step) && bounds_relays(step),
    },
    Rule {
        name: UPDATES,
        holds: passes_updates_on,
    },
    Rule {
        name: TIMERS,
        holds: |step| timers_match(step) && delays_fit(step),
    },
];

/// The incarnation of the fully confirmed suspicion in `extra_inputs`. No other input uses this
/// incarnation, so `follow_ups` recognises the suspicion by it.
const CONFIRMED: u64 = 8;

/// The inputs on which the rules are also checked in each state: both kinds of call, and messages
/// that are rare or that no member sends.
pub(super) fn extra_inputs(swim: &Swim, state: &VariantState<Swim>) -> Vec<Input<Variant<Swim>>> {
    let volatile = &state.volatile;
    let mut others = volatile.view.keys().copied().filter(|it| *it != swim.me);
    let peer = others.next().unwrap_or(NodeId(0));
    let third = others.next().unwrap_or(peer);
    let states = |node, status, incarnation| {
        MemberStates::from([(node, MemberState::new(status, incarnation))])
    };
    let news = |node, status, incarnation| Message::Leave {
        states: states(node, status, incarnation),
    };
    let request = |target, number| Message::PingRequest {
        target,
        number,
        states: states(third, Status::Suspect, 7),
    };
    let answer = |target, origin, number| Message::Ack {
        target,
        origin,
        number,
        states: states(swim.me, Status::Suspect, 7),
    };
    let relayed = volatile.relays.get(&peer).map_or(1, |relay| relay.number);
    let target = volatile.probe.as_ref().map_or(peer, |probe| probe.target);
    let confirmed = MemberState {
        confirmations: swim.confirmations_max,
        ..MemberState::new(Status::Suspect, CONFIRMED)
    };
    let from_peer = [
        Message::Leave {
            states: MemberStates::from([(target, confirmed)]),
        },
        news(third, Status::Dead, 7),
        news(third, Status::Alive, 7),
        news(target, Status::Left, 7),
        news(NodeId(MEMBERS_MAX - 1), Status::Alive, 0),
        news(NodeId(MEMBERS_MAX), Status::Alive, 0),
        news(swim.me, Status::Suspect, 7),
        news(swim.me, Status::Suspect, u64::MAX),
        request(swim.me, 1),
        request(third, relayed - 1),
        request(third, relayed + 1),
        answer(target, swim.me, volatile.number),
        answer(third, peer, relayed),
        Message::Outdated {
            latest: volatile.number,
        },
        Message::Outdated {
            latest: volatile.number + 7,
        },
    ];
    let message = |from, message| Input::Message { from, message };
    let mut inputs = Vec::from(from_peer.map(|it| message(peer, it)));
    inputs.extend([
        message(third, request(peer, 9)),
        message(swim.me, news(peer, Status::Dead, 7)),
        message(NodeId(MEMBERS_MAX), news(peer, Status::Dead, 7)),
        Input::Call(Call::Members { call_id: 0 }),
        Input::Call(Call::Leave { call_id: 0 }),
    ]);
    inputs
}

/// The inputs to try directly after `step`, for two situations that small worlds do not reach.
///
/// If local health has changed during a probe, a helper rejects the probe's number as outdated. If
/// a fully confirmed suspicion has arrived, which would need a large group, each timer fires.
pub(super) fn follow_ups(step: &Step<'_>) -> Vec<Input<Variant<Swim>>> {
    let after = &step.after.volatile;
    let helper = after.probe.as_ref().and_then(|probe| probe.asked.first());
    if let Some(&from) = helper.filter(|_| after.health != step.before.volatile.health) {
        let latest = after.number + 7;
        let message = Message::Outdated { latest };
        return vec![Input::Message { from, message }];
    }
    if !changed(step).any(|(_, state)| state.incarnation == CONFIRMED) {
        return Vec::new();
    }
    step.timers.iter().cloned().map(Input::Timer).collect()
}

// Helper functions for the rules.

/// The message of the step, if another member sent it.
fn received<'a>(step: &'a Step<'_>) -> Option<(NodeId, &'a Message)> {
    let message = step.message();
    message.filter(|(from, _)| *from != step.machine.me && from.0 < MEMBERS_MAX)
}

fn has_left(swim: &Swim, volatile: &Volatile) -> bool {
    volatile.view[&swim.me].status == Status::Left
}

/// The other live members, in the cyclic order of ids that begins after this member.
fn live(swim: &Swim, volatile: &Volatile) -> Vec<NodeId> {
    let is_live = |state: &MemberState| state.status <= Status::Suspect;
    let view = volatile.view.iter();
    let others = view.filter(|(node, state)| **node != swim.me && is_live(state));
    let mut live: Vec<NodeId> = others.map(|(node, _)| *node).collect();
    live.sort_by_key(|node| (*node < swim.me, *node));
    live
}

/// The member's neighbours, grouped into lines (members at equal distances on the circle of ids) as
/// [`Swim::neighbours`] describes. With a full view, all other live members form one line.
fn lines(swim: &Swim, volatile: &Volatile) -> Vec<Vec<NodeId>> {
    let live = live(swim, volatile);
    let Some(neighbours_max) = swim.neighbours_max else {
        return vec![live];
    };
    let radix = swim.helpers as usize + 2;
    let line = |stride: usize| -> Vec<NodeId> {
        let members = (1..radix).filter_map(|count| live.get(count * stride - 1));
        members.copied().collect()
    };
    let mut lines = vec![line(1)];
    let mut stride = (live.len() + 1) / radix;
    while 1 < stride && lines.len() * (radix - 1) < neighbours_max {
        lines.push(line(stride));
        stride /= radix;
    }
    lines
}

fn neighbours(swim: &Swim, volatile: &Volatile) -> Vec<NodeId> {
    let all = lines(swim, volatile).into_iter().flatten();
    all.take(swim.neighbours_max.unwrap_or(usize::MAX))
        .collect()
}

/// True if the step brings the answer to the probe in progress.
fn is_answered(step: &Step<'_>) -> bool {
    let Some((
        _,
        Message::Ack {
            target,
            origin,
            number,
            ..
        },
    )) = received(step)
    else {
        return false;
    };
    let probe = step.before.volatile.probe.as_ref();
    *origin == step.machine.me
        && probe.is_some_and(|it| it.target == *target && it.number == *number)
}

/// True if the step brings the first answer to a ping on behalf of another member.
fn is_relayed(step: &Step<'_>) -> bool {
    let Some((
        from,
        Message::Ack {
            target,
            origin,
            number,
            ..
        },
    )) = received(step)
    else {
        return false;
    };
    let open = Relay {
        number: *number,
        target: Some(from),
    };
    from == *target && step.before.volatile.relays.get(origin) == Some(&open)
}

/// True if the member must ask helpers to ping its target: either the direct answer is late, or a
/// helper has rejected the probe's number as outdated.
fn needs_helpers(step: &Step<'_>) -> bool {
    let before = &step.before.volatile;
    let has_asked = before.probe.as_ref().is_some_and(|it| !it.asked.is_empty());
    matches!(step.input, Input::Timer(Timer::Direct { .. }))
        || matches!(received(step), Some((_, Message::Outdated { latest }))
            if has_asked && before.number < *latest)
}

/// The target of the probe that fails in this step.
fn failed_probe(step: &Step<'_>) -> Option<NodeId> {
    let is_alone = || live(step.machine, &step.before.volatile).len() == 1;
    let fails = matches!(step.input, Input::Timer(Timer::Indirect { .. }))
        || needs_helpers(step) && is_alone();
    Some(
        step.before
            .volatile
            .probe
            .as_ref()
            .filter(|_| fails)?
            .target,
    )
}

/// The other members whose states the step changes.
fn changed<'a>(step: &'a Step<'_>) -> impl Iterator<Item = (NodeId, MemberState)> + 'a {
    let view = step.after.volatile.view.iter();
    view.filter(|(node, state)| {
        **node != step.machine.me && step.before.volatile.view.get(node) != Some(state)
    })
    .map(|(node, state)| (*node, *state))
}

// Views.

/// The received member states that the step must merge into the view. The states in a late answer
/// are ignored.
fn evidence<'a>(step: &'a Step<'_>) -> Option<&'a MemberStates> {
    let (from, message) = received(step)?;
    match message {
        Message::Ping { states, .. }
        | Message::PingRequest { states, .. }
        | Message::Announce { states, .. }
        | Message::Leave { states } => Some(states),
        Message::Ack { states, .. } => (is_answered(step) || is_relayed(step)).then_some(states),
        Message::View { held, states } => {
            (step.before.volatile.view.get(&from) == held.as_ref()).then_some(states)
        }
        Message::Outdated { .. } => None,
    }
    .filter(|_| !has_left(step.machine, &step.before.volatile))
}

fn follows_the_evidence(step: &Step<'_>) -> bool {
    let swim = step.machine;
    let before = &step.before.volatile;
    let mut view = before.view.clone();
    let mut events = Vec::new();
    for (node, state) in evidence(step).into_iter().flatten() {
        if view.get(node) >= Some(state) || MEMBERS_MAX <= node.0 {
            continue;
        }
        if *node != swim.me {
            view.insert(*node, *state);
        } else if let Some(incarnation) = state.incarnation.checked_add(1) {
            view.insert(*node, MemberState::alive(incarnation));
            events.push(Event::Refuted {
                accusation: *state,
                incarnation,
            });
        }
    }
    if let Some((node, probe)) = failed_probe(step).zip(before.probe.as_ref()) {
        let mut state = view[&node];
        let is_counted = before.suspicions.get(&node).is_some_and(|it| it.is_counted);
        if state.status == Status::Alive {
            state.status = Status::Suspect;
        } else if !is_counted {
            state.confirmations = (state.confirmations + 1).min(swim.confirmations_max);
        }
        if view.insert(node, state) != Some(state) {
            let asked = probe.asked.clone();
            events.push(Event::Suspected { node, asked });
        }
    }
    match step.input {
        Input::Timer(Timer::Suspicion { peer }) => {
            let state = view[&peer];
            let timeouts = before.suspicions.get(&peer).map_or(0, |it| it.timeouts) + 1;
            // Each missing confirmation doubles the time.
            if 1 << (swim.confirmations_max - state.confirmations) <= timeouts {
                view.insert(peer, MemberState::new(Status::Dead, state.incarnation));
            }
        }
        Input::Call(Call::Members { call_id }) => {
            let states = view.clone();
            events.push(Event::Members { call_id, states });
        }
        Input::Call(Call::Leave { call_id }) => {
            let incarnation = view[&swim.me].incarnation;
            view.insert(swim.me, MemberState::new(Status::Left, incarnation));
            events.push(Event::Left { call_id });
        }
        Input::Timer(_) | Input::Message { .. } => {}
    }
    events.extend(changed(step).map(|(node, member_state)| Event::Changed { node, member_state }));
    events.sort();
    let mut emitted = step.events.clone();
    emitted.sort();
    step.after.volatile.view == view && emitted == events
}

/// True if the step keeps the right record of each suspicion. In particular, the time of a
/// suspicion counts from its start, and a later confirmation does not restart it.
fn counts_suspicions(step: &Step<'_>) -> bool {
    let before = &step.before.volatile;
    let after = &step.after.volatile;
    after.view.iter().all(|(&peer, state)| {
        let Some(old) = before.view.get(&peer) else {
            return true;
        };
        let is_same = old.incarnation == state.incarnation && old.status == state.status;
        let earlier = before.suspicions.get(&peer).filter(|_| is_same);
        let mut expected = earlier.cloned().unwrap_or_default();
        let timer = Timer::Suspicion { peer };
        expected.timeouts += u8::from(is_same && step.fires(&timer));
        // Once all confirmations are in, it no longer matters who gave them.
        expected.is_counted |= failed_probe(step) == Some(peer)
            && state.confirmations < step.machine.confirmations_max;
        let is_postponed = is_same && !step.fires(&timer) && step.started.contains(&timer);
        after.suspicions.get(&peer).cloned().unwrap_or_default() == expected && !is_postponed
    })
}

/// True if refutations and failed probes worsen local health, and answers improve it.
fn tracks_health(step: &Step<'_>) -> bool {
    let refutes = step
        .events
        .iter()
        .any(|event| matches!(event, Event::Refuted { .. }));
    let worse = step.before.volatile.health + u8::from(refutes || failed_probe(step).is_some());
    let health = worse.min(step.machine.health_max);
    step.after.volatile.health == health.saturating_sub(is_answered(step).into())
}

// Probes.

fn probes_properly(step: &Step<'_>) -> bool {
    let swim = step.machine;
    let before = &step.before.volatile;
    let after = &step.after.volatile;
    let number = match (&step.input, received(step)) {
        (Input::Timer(Timer::Probe { .. }), _) => before.number + 1,
        (_, Some((_, Message::Outdated { latest }))) if before.number < *latest => latest + 1,
        _ => before.number,
    };
    if after.number != number {
        return false;
    }
    if let Input::Timer(Timer::Probe { peer, .. }) = step.input {
        let probe = after.probe.as_ref();
        return probe.is_some_and(|it| it.target == peer && it.number == number);
    }
    let live = live(swim, after);
    let is_over = is_answered(step) || failed_probe(step).is_some() || has_left(swim, after);
    let continued = before
        .probe
        .as_ref()
        .filter(|it| !is_over && live.contains(&it.target));
    let Some((old, new)) = continued.zip(after.probe.as_ref()) else {
        return continued == after.probe.as_ref();
    };
    if !needs_helpers(step) {
        return old == new;
    }
    let lines = lines(swim, after);
    let line = lines.iter().find(|line| line.contains(&old.target));
    let line = line.unwrap_or(&lines[0]);
    new.target == old.target
        && new.number
            == if number == before.number {
                old.number
            } else {
                number
            }
        && new.asked.len() == (live.len() - 1).min(swim.helpers as usize)
        && new
            .asked
            .iter()
            .all(|helper| *helper != old.target && line.contains(helper))
}

/// True if the step keeps the right set of members that remain to be pinged in this round. A member
/// leaves the set only when it is pinged or is no longer live, and a new round starts with all
/// neighbours.
fn keeps_the_round(step: &Step<'_>) -> bool {
    let swim = step.machine;
    let before = &step.before.volatile;
    let after = &step.after.volatile;
    if has_left(swim, after) {
        return after.round.is_empty();
    }
    let was_live = live(swim, before);
    let is_live = live(swim, after);
    let mut round = before.round.clone();
    round.retain(|peer| is_live.contains(peer));
    if let Input::Timer(Timer::Probe { peer, .. }) = step.input {
        round.remove(&peer);
    }
    let joined = is_live.iter().filter(|peer| !was_live.contains(peer));
    if round.is_empty() && after.probe.is_none() {
        // With several changes in one message, the round may begin between any two of them.
        return changed(step).count() > 1
            || after.round == neighbours(swim, after).into_iter().collect()
            || swim.neighbours_max.is_none() && after.round == joined.copied().collect();
    }
    round.extend(joined.filter(|_| swim.neighbours_max.is_none()));
    after.round == round
}

// Messages.

/// The states that a message about `subject` carries: those of the sender and of `subject`.
fn about(step: &Step<'_>, subject: NodeId) -> MemberStates {
    let mut states = step.after.volatile.view.clone();
    states.retain(|node, _| *node == step.machine.me || *node == subject);
    states
}

/// The members whose updates are piggybacked on a message to `to`. The updates that must still
/// travel on the most pings are chosen first.
fn carried(step: &Step<'_>, to: NodeId) -> Vec<NodeId> {
    // An answer also carries the updates that arrived with the ping that it answers.
    let state = if step.message().is_some() {
        &step.after
    } else {
        &step.before
    };
    let updates = &state.volatile.updates;
    let mut nodes: Vec<NodeId> = updates.keys().copied().filter(|it| *it != to).collect();
    nodes.sort_by_key(|node| std::cmp::Reverse(updates[node]));
    nodes.truncate(step.machine.updates_max as usize);
    nodes
}

fn with_updates(step: &Step<'_>, to: NodeId) -> MemberStates {
    let view = &step.after.volatile.view;
    let mut states = about(step, to);
    states.extend(carried(step, to).iter().map(|node| (*node, view[node])));
    states
}

fn passes_updates_on(step: &Step<'_>) -> bool {
    let mut updates = step.before.volatile.updates.clone();
    updates.extend(changed(step).map(|(node, _)| (node, step.machine.update_pings)));
    if let Input::Timer(Timer::Probe { peer, .. }) = step.input {
        for node in carried(step, peer) {
            updates.entry(node).and_modify(|left| *left -= 1);
        }
    }
    updates.retain(|_, left| 0 < *left && !has_left(step.machine, &step.after.volatile));
    step.after.volatile.updates == updates
}

/// The answer that the message of the step calls for, with its receiver.
fn reply(step: &Step<'_>) -> Option<(NodeId, Message)> {
    let (from, message) = received(step)?;
    let answer = |origin, number| Message::Ack {
        target: step.machine.me,
        origin,
        number,
        states: with_updates(step, from),
    };
    match *message {
        Message::Ping { origin, number, .. } => Some((from, answer(origin, number))),
        Message::PingRequest { target, number, .. } if target == step.machine.me => {
            Some((from, answer(from, number)))
        }
        Message::PingRequest { target, number, .. } => {
            let latest = step.before.volatile.relays.get(&from).map(|it| it.number);
            if let Some(latest) = latest.filter(|latest| number <= *latest) {
                return (number < latest).then_some((from, Message::Outdated { latest }));
            }
            let origin = from;
            let states = about(step, target);
            Some((
                target,
                Message::Ping {
                    origin,
                    number,
                    states,
                },
            ))
        }
        Message::Ack {
            target,
            origin,
            number,
            ..
        } if is_relayed(step) => {
            let states = about(step, target);
            Some((
                origin,
                Message::Ack {
                    target,
                    origin,
                    number,
                    states,
                },
            ))
        }
        Message::Announce { held, .. } => {
            let states = step.after.volatile.view.clone();
            Some((from, Message::View { held, states }))
        }
        Message::Ack { .. }
        | Message::View { .. }
        | Message::Leave { .. }
        | Message::Outdated { .. } => None,
    }
}

/// The members to which the step must announce this member.
fn announced_to(step: &Step<'_>) -> Vec<NodeId> {
    let swim = step.machine;
    let volatile = &step.after.volatile;
    match step.input {
        Input::Timer(Timer::Announce { peer }) if awaits_contact(swim, volatile, peer) => {
            vec![peer]
        }
        Input::Timer(Timer::Exchange { after }) if !has_left(swim, volatile) => {
            let successor = live(swim, volatile).into_iter().take(1);
            successor.chain(next_dead(volatile, after)).collect()
        }
        Input::Timer(_) | Input::Call(_) | Input::Message { .. } => Vec::new(),
    }
}

/// The inquiry about a dead member that the step must send. Any live member may be the receiver.
fn inquiry(step: &Step<'_>) -> Option<(NodeId, Message)> {
    let Input::Timer(Timer::Inquire { peer }) = step.input else {
        return None;
    };
    let volatile = &step.after.volatile;
    let helpers = live(step.machine, volatile);
    let mut receivers = step.sent.iter().map(|(to, _)| to);
    let receiver = receivers.find(|to| helpers.contains(to));
    let helper = *receiver.or(helpers.first())?;
    let mut states = about(step, helper);
    let incarnation = volatile.view[&peer].incarnation;
    states.insert(peer, MemberState::new(Status::Suspect, incarnation));
    let held = volatile.view.get(&helper).copied();
    Some((helper, Message::Announce { held, states }))
}

fn next_dead(volatile: &Volatile, after: NodeId) -> Option<NodeId> {
    let known = volatile.view.iter();
    let dead = known.filter(|(_, state)| state.status == Status::Dead);
    dead.map(|(node, _)| *node)
        .min_by_key(|node| (*node <= after, *node))
}

/// True if the member must keep announcing itself to `peer`: either `peer` is a seed that has not
/// answered, or it is believed dead and the member has a full (not partial) view.
fn awaits_contact(swim: &Swim, volatile: &Volatile, peer: NodeId) -> bool {
    let state = volatile.view.get(&peer);
    state.map_or(swim.seeds.contains(peer), |state| {
        state.status == Status::Dead && swim.neighbours_max.is_none()
    })
}

fn sends_with_reason(step: &Step<'_>) -> bool {
    let swim = step.machine;
    let after = &step.after.volatile;
    let mut expected = Vec::from_iter(reply(step));
    // A helper remembers the last request of each member, and whether it is answered.
    let mut relays = step.before.volatile.relays.clone();
    match expected[..] {
        [(to, Message::Ping { origin, number, .. })] => {
            let target = Some(to);
            relays.insert(origin, Relay { number, target });
        }
        [(origin, Message::Ack { number, .. })] if is_relayed(step) => {
            let target = None;
            relays.insert(origin, Relay { number, target });
        }
        _ => {}
    }
    for peer in announced_to(step) {
        let held = after.view.get(&peer).copied();
        let states = about(step, peer);
        expected.push((peer, Message::Announce { held, states }));
    }
    expected.extend(inquiry(step));
    if let Input::Call(Call::Leave { .. }) = step.input {
        let states = about(step, swim.me);
        let leave = |peer| {
            (
                peer,
                Message::Leave {
                    states: states.clone(),
                },
            )
        };
        expected.extend(neighbours(swim, after).into_iter().map(leave));
    }
    if let Some(probe) = &after.probe {
        let target = probe.target;
        let number = probe.number;
        if let Input::Timer(Timer::Probe { .. }) = step.input {
            let origin = swim.me;
            let states = with_updates(step, target);
            expected.push((
                target,
                Message::Ping {
                    origin,
                    number,
                    states,
                },
            ));
        } else if needs_helpers(step) {
            let states = about(step, target);
            let request = Message::PingRequest {
                target,
                number,
                states,
            };
            expected.extend(probe.asked.iter().map(|helper| (*helper, request.clone())));
        }
    }
    let mut sent = step.sent.clone();
    sent.sort();
    expected.sort();
    sent == expected && after.relays == relays
}

/// True if a helper remembers the ping requests of 64 members, and of no more. Testing this takes
/// many steps, so it is done only if `step` is a call to read the view in a large group.
fn bounds_relays(step: &Step<'_>) -> bool {
    const RELAYS_MAX: u64 = 64;
    let is_tried = matches!(step.input, Input::Call(Call::Members { .. }))
        && 10 <= step.machine.members.ids().len()
        && step.after.volatile.relays.is_empty();
    if !is_tried {
        return true;
    }
    let request = |sender: u64, number| Input::Message {
        from: NodeId(100 + sender),
        message: Message::PingRequest {
            target: NodeId(99),
            number,
            states: MemberStates::new(),
        },
    };
    let first = step.then(request(0, 1));
    let full = (1..RELAYS_MAX).fold(first, |last, sender| last.then(request(sender, 1)));
    let relays_after = |input| full.then(input).after.volatile.relays.len() as u64;
    relays_after(request(0, 2)) == RELAYS_MAX && relays_after(request(RELAYS_MAX, 1)) <= RELAYS_MAX
}

// Timers.

fn timers_match(step: &Step<'_>) -> bool {
    let swim = step.machine;
    let volatile = &step.after.volatile;
    let is_exchange = |timer: &Timer| matches!(timer, Timer::Exchange { .. });
    if has_left(swim, volatile) {
        return step.timers.iter().all(is_exchange)
            && step.started.is_empty()
            && volatile.race.is_empty();
    }
    let mut expected = Vec::new();
    for peer in volatile.view.keys().copied().chain(swim.seeds) {
        let status = volatile.view.get(&peer).map(|state| state.status);
        expected.extend((status == Some(Status::Suspect)).then_some(Timer::Suspicion { peer }));
        expected.extend(awaits_contact(swim, volatile, peer).then_some(Timer::Announce { peer }));
        let inquires = status == Some(Status::Dead) && swim.neighbours_max.is_none();
        expected.extend(inquires.then_some(Timer::Inquire { peer }));
    }
    let health = 0;
    match &volatile.probe {
        Some(probe) if probe.asked.is_empty() => expected.push(Timer::Direct { health }),
        Some(_) => expected.push(Timer::Indirect { health }),
        None => expected.extend(
            volatile
                .race
                .iter()
                .map(|&peer| Timer::Probe { peer, health }),
        ),
    }
    if let Input::Timer(Timer::Exchange { after }) = step.input {
        let after = next_dead(volatile, after).unwrap_or(after);
        expected.push(Timer::Exchange { after });
    } else if swim.neighbours_max.is_some() {
        let exchange = step.timers.iter().find(|timer| is_exchange(timer));
        expected.push(
            exchange
                .cloned()
                .unwrap_or(Timer::Exchange { after: swim.me }),
        );
    }
    // A restarted member of a large group has asked some live members for their views.
    let asks_for_views = has_restarted(volatile) && 10 <= swim.members.ids().len();
    // A timer carries the local health from when it was set, so that field is not compared.
    let comparable = |timer: &Timer| match *timer {
        Timer::Probe { peer, .. } => Some(Timer::Probe { peer, health }),
        Timer::Direct { .. } => Some(Timer::Direct { health }),
        Timer::Indirect { .. } => Some(Timer::Indirect { health }),
        Timer::Announce { peer }
            if asks_for_views && volatile.view.get(&peer) == Some(&MemberState::alive(0)) =>
        {
            None
        }
        Timer::Announce { .. }
        | Timer::Suspicion { .. }
        | Timer::Exchange { .. }
        | Timer::Inquire { .. } => Some(timer.clone()),
    };
    let mut timers: Vec<Timer> = step.timers.iter().filter_map(comparable).collect();
    timers.sort();
    expected.sort();
    expected.dedup();
    let racing = if volatile.probe.is_some() {
        0
    } else {
        volatile.round.len().min(2)
    };
    timers == expected && volatile.race.len() == racing
}

/// True if the timers that the step sets wait as long as the settings say.
fn delays_fit(step: &Step<'_>) -> bool {
    let swim = step.machine;
    let period = Duration::from_millis(swim.period_ms.into());
    step.started.iter().all(|timer| {
        let stretched = |health: u8| period * (u32::from(health) + 1);
        let least = match *timer {
            Timer::Probe { health, .. } => stretched(health),
            Timer::Direct { health } => stretched(health) / 5,
            // An indirect answer takes two round trips.
            Timer::Indirect { health } => stretched(health) * 2 / 5,
            Timer::Suspicion { .. } => period * swim.suspicion_periods,
            Timer::Announce { .. } | Timer::Exchange { .. } | Timer::Inquire { .. } => {
                period * swim.announce_periods
            }
        };
        let delay = swim.delay(timer);
        delay.start == least && !delay.is_empty()
    })
}
