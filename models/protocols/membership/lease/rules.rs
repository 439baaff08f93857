//! Properties of the single [steps](crate::trials::steps) of leases, and the untimed world that
//! checks them.
//!
//! The other properties see only the events that nodes emit. These rules check that the events,
//! outcomes, messages and timers match what a node really does.
//!
//! Here, a *holder* is any node that may ask for the lease, whether or not it has the lease. A
//! *term* is the time for which a lease is granted.

use quorate_membership::Membership;
use quorate_membership::lease::{
    Call, Epoch, Event, Grant, Holder, Lease, Message, Outcome, RequestId, Resource, Timer,
    VALUE_BYTES_MAX,
};
use quorate_values::group::Group;

use super::bugs::Bug;
use super::history::History;
use super::script::Op::{Acquire, Renew, Write};
use super::{
    AUTHORITY, CALLS_RETURN, DRIFT, HOLDERS, LARGER, PASSES_ON, RESOURCE, ROUNDS, SUCCESSOR, script,
};
use crate::prelude::*;
use crate::trials::steps::{Inputs, Rule, VariantState, with_rules};

/// Each call is answered once, with the outcome that the documentation gives for its situation.
const TRUTHFUL: &str = "outcomes are truthful";
/// A holder sends each request at once, and again until it is answered.
const REPEATED: &str = "requests are repeated until answered";
/// The authority and the resource answer each message of a holder as specified, and ignore the
/// messages of other nodes.
const SPECIFIED: &str = "grants and writes follow the specification";
/// A timer is set exactly while the node waits for something.
const TIMERS: &str = "timers match the state";

type Step<'a> = crate::trials::steps::Step<'a, Lease>;
type Model = World<Variant<Lease>, History>;

const RULES: &[Rule<Lease>] = &[
    Rule {
        name: TRUTHFUL,
        holds: |step| !is_holder(step) || answers_truthfully(step) && reports_terms(step),
    },
    Rule {
        name: REPEATED,
        holds: |step| !is_holder(step) || repeats_requests(step),
    },
    Rule {
        name: SPECIFIED,
        holds: |step| is_holder(step) || serves_as_specified(step),
    },
    Rule {
        name: TIMERS,
        holds: |step| timers_match(step) && delays_fit(step),
    },
];

/// A node with no part in the protocol.
const OUTSIDER: NodeId = NodeId(4);

/// The inputs on which the rules are also checked in each state: every kind of call, and every kind
/// of message, current or stale, from the right node or from an outsider.
fn extra_inputs(_: &Lease, state: &VariantState<Lease>) -> Vec<Input<Variant<Lease>>> {
    let call_id = SUCCESSOR;
    let value = |bytes| "v".repeat(bytes);
    let write = |bytes| Call::Write {
        call_id,
        value: value(bytes),
    };
    let calls = [
        Call::Acquire { call_id },
        Call::Renew { call_id },
        write(VALUE_BYTES_MAX),
        write(VALUE_BYTES_MAX + 1),
    ];
    let mut inputs = Vec::from(calls.map(Input::Call));
    let mut add = |sender, message: Message| {
        for from in [sender, OUTSIDER] {
            let message = message.clone();
            inputs.push(Input::Message { from, message });
        }
    };
    let holder = NodeId(0);
    let number = state.volatile.requests.max(1);
    // Try two incarnations and two tokens, so that at least one of each is not the current one.
    for count in [1, 2] {
        let epoch = Epoch(count);
        let request = RequestId {
            incarnation: count,
            number,
        };
        for renews in [None, Some(Epoch(1))] {
            add(holder, Message::Request { request, renews });
        }
        for epoch in [Epoch(1), Epoch(2)] {
            add(AUTHORITY, Message::Granted { request, epoch });
        }
        add(AUTHORITY, Message::Denied { request });
        add(RESOURCE, Message::Fenced { epoch });
        for (number, bytes) in [(1, VALUE_BYTES_MAX), (2, VALUE_BYTES_MAX + 1)] {
            let value = value(bytes);
            add(
                holder,
                Message::Write {
                    epoch,
                    number,
                    value,
                },
            );
            add(RESOURCE, Message::Written { epoch, number });
        }
    }
    inputs
}

// The rules of a holder.

fn is_holder(step: &Step<'_>) -> bool {
    step.machine.holders.contains(step.machine.me)
}

fn request_id(step: &Step<'_>, number: u64) -> RequestId {
    RequestId {
        incarnation: step.before.durable.incarnation,
        number,
    }
}

/// The reason for which a holder must refuse a call, or `None` if it must accept the call.
fn refusal(holder: &Holder, call: &Call) -> Option<Outcome> {
    let is_busy = match (call, &holder.holding) {
        (Call::Write { value, .. }, _) if VALUE_BYTES_MAX < value.len() => {
            return Some(Outcome::TooLong);
        }
        (Call::Renew { .. } | Call::Write { .. }, None) => return Some(Outcome::NotHolding),
        (Call::Acquire { .. }, holding) => holding.is_some() || holder.acquiring.is_some(),
        (Call::Renew { .. }, Some(holding)) => holding.renewing.is_some(),
        (Call::Write { .. }, Some(holding)) => holding.writing.is_some(),
    };
    is_busy.then_some(Outcome::Busy)
}

fn call_id(call: &Call) -> CallId {
    let (Call::Acquire { call_id } | Call::Renew { call_id } | Call::Write { call_id, .. }) = call;
    *call_id
}

/// The calls in progress.
fn pending(holder: &Holder) -> Vec<CallId> {
    let mut calls = Vec::from_iter(holder.acquiring.as_ref().map(|it| it.call_id));
    if let Some(holding) = &holder.holding {
        calls.extend(holding.renewing.as_ref().map(|it| it.call_id));
        calls.extend(holding.writing.as_ref().map(|it| it.call_id));
    }
    calls
}

/// The token, if the step delivers the authority's grant of the request with this number.
fn granted(step: &Step<'_>, number: u64) -> Option<Epoch> {
    let (AUTHORITY, Message::Granted { request, epoch }) = step.message()? else {
        return None;
    };
    (*request == request_id(step, number)).then_some(*epoch)
}

/// True if the request with this number is denied in the step, or runs out of time.
fn fails(step: &Step<'_>, number: u64) -> bool {
    let request = request_id(step, number);
    step.message() == Some((AUTHORITY, &Message::Denied { request }))
        || step.fires(&Timer::Stop(number))
}

/// Returns the calls that must end in this step, each with its outcome, and the token that the node
/// must hold afterwards.
fn outcomes(step: &Step<'_>) -> (Vec<(CallId, Outcome)>, Option<Epoch>) {
    let holder = &step.before.volatile;
    let mut ended = Vec::new();
    if let Input::Call(call) = &step.input {
        ended.extend(refusal(holder, call).map(|outcome| (call_id(call), outcome)));
    }
    if let Some(acquiring) = &holder.acquiring
        && let Some(number) = acquiring.number
    {
        if let Some(epoch) = granted(step, number) {
            return (
                vec![(acquiring.call_id, Outcome::Acquired(epoch))],
                Some(epoch),
            );
        }
        if fails(step, number) && acquiring.attempts == 0 {
            ended.push((acquiring.call_id, Outcome::GaveUp));
        }
    }
    let Some(holding) = &holder.holding else {
        return (ended, None);
    };
    let epoch = holding.epoch;
    let number = holding.writes;
    let is_fenced = step.message() == Some((RESOURCE, &Message::Fenced { epoch }));
    let is_over = matches!(step.input, Input::Timer(Timer::Stop(_)));
    if let Some(renewing) = &holding.renewing {
        if granted(step, renewing.number) == Some(epoch) {
            ended.push((renewing.call_id, Outcome::Renewed));
        } else if fails(step, renewing.number) || is_fenced || is_over {
            ended.push((renewing.call_id, Outcome::GaveUp));
        }
    }
    if let Some(writing) = &holding.writing {
        if step.message() == Some((RESOURCE, &Message::Written { epoch, number })) {
            ended.push((writing.call_id, Outcome::Written));
        } else if is_fenced {
            ended.push((writing.call_id, Outcome::Fenced));
        } else if is_over {
            ended.push((writing.call_id, Outcome::Unknown));
        }
    }
    (ended, (!is_fenced && !is_over).then_some(epoch))
}

fn answers_truthfully(step: &Step<'_>) -> bool {
    let before = &step.before.volatile;
    let after = &step.after.volatile;
    let (ended, epoch) = outcomes(step);
    let mut calls = pending(before);
    if let Input::Call(call) = &step.input {
        calls.push(call_id(call));
    }
    calls.retain(|call| ended.iter().all(|(other, _)| other != call));
    let done = |(call_id, outcome)| Event::Done { call_id, outcome };
    let mut answers = step.events.clone();
    answers.retain(|event| matches!(event, Event::Done { .. }));
    // Each failed request uses up one attempt.
    let attempts = before
        .acquiring
        .as_ref()
        .map_or(step.machine.attempts - 1, |old| {
            let has_failed = old.number.is_some_and(|number| fails(step, number));
            old.attempts.saturating_sub(has_failed.into())
        });
    answers == ended.into_iter().map(done).collect::<Vec<_>>()
        && BTreeSet::from_iter(pending(after)) == BTreeSet::from_iter(calls)
        && after.holding.as_ref().map(|holding| holding.epoch) == epoch
        && after
            .acquiring
            .as_ref()
            .is_none_or(|it| it.attempts == attempts)
}

/// The numbers of the requests whose terms a holder is timing.
fn counted(holder: &Holder) -> BTreeSet<u64> {
    let mut numbers = BTreeSet::from_iter(holder.acquiring.as_ref().and_then(|it| it.number));
    if let Some(holding) = &holder.holding {
        numbers.insert(holding.number);
        numbers.extend(holding.renewing.as_ref().map(|it| it.number));
    }
    numbers
}

/// True if the events report exactly which terms begin, are held and end. The properties of the
/// other worlds rely on these events.
fn reports_terms(step: &Step<'_>) -> bool {
    let before = &step.before.volatile;
    let after = &step.after.volatile;
    let old = counted(before);
    let new = counted(after);
    let id = |number: &u64| request_id(step, *number);
    let mut expected = Vec::new();
    expected.extend(
        new.difference(&old)
            .map(|it| Event::Requested { request: id(it) }),
    );
    expected.extend(
        old.difference(&new)
            .map(|it| Event::Stopped { request: id(it) }),
    );
    if let Some(holding) = &after.holding
        && before.holding.as_ref().map(|it| it.number) != Some(holding.number)
    {
        let request = id(&holding.number);
        let epoch = holding.epoch;
        expected.push(Event::Held { request, epoch });
    }
    let mut events = step.events.clone();
    events.retain(|event| !matches!(event, Event::Done { .. }));
    events.sort();
    expected.sort();
    events == expected && new.difference(&old).all(|number| before.requests < *number)
}

/// The messages to which a holder awaits an answer, with their receivers.
fn unanswered(step: &Step<'_>, holder: &Holder) -> Vec<(NodeId, Message)> {
    let ask = |number, renews| {
        let request = request_id(step, number);
        (AUTHORITY, Message::Request { request, renews })
    };
    let asked = holder.acquiring.as_ref().and_then(|it| it.number);
    let mut messages = Vec::from_iter(asked.map(|number| ask(number, None)));
    if let Some(holding) = &holder.holding {
        let epoch = holding.epoch;
        let number = holding.writes;
        messages.extend(
            holding
                .renewing
                .as_ref()
                .map(|it| ask(it.number, Some(epoch))),
        );
        let value = holding.writing.as_ref().map(|it| it.value.clone());
        messages.extend(value.map(|value| {
            (
                RESOURCE,
                Message::Write {
                    epoch,
                    number,
                    value,
                },
            )
        }));
    }
    messages
}

fn repeats_requests(step: &Step<'_>) -> bool {
    let old = unanswered(step, &step.before.volatile);
    let mut due = unanswered(step, &step.after.volatile);
    due.retain(|message| step.fires(&Timer::Retry) || !old.contains(message));
    // The resource would mistake a write with the number of the last one for a duplicate.
    let writes = step.before.volatile.holding.as_ref().map(|it| it.writes);
    let is_new = |(_, message): &(NodeId, Message)| {
        let Message::Write { number, .. } = message else {
            return true;
        };
        writes < Some(*number)
    };
    step.sent == due && (step.fires(&Timer::Retry) || due.iter().all(is_new))
}

// The rules of the authority and of the resource.

fn serves_as_specified(step: &Step<'_>) -> bool {
    let mut durable = step.before.durable.clone();
    let mut events = Vec::new();
    let mut answer = None;
    let holders = &step.machine.holders;
    let message = step.message().filter(|(from, _)| holders.contains(*from));
    match (step.machine.me, message) {
        (AUTHORITY, Some((to, &Message::Request { request, renews }))) => {
            let authority = &mut durable.authority;
            let grant = Some(Grant { to, request });
            let owner = authority.grant.as_ref().map(|grant| grant.to);
            let may = renews.map_or(owner.is_none() || owner == Some(to), |epoch| {
                owner == Some(to) && epoch == authority.epoch
            });
            let is_new = authority.latest.get(&to) < Some(&request);
            if is_new && may {
                authority.epoch.0 += u64::from(renews.is_none());
                authority.grant.clone_from(&grant);
                authority.latest.insert(to, request);
                let epoch = authority.epoch;
                events.push(match renews {
                    None => Event::Leased { to, request, epoch },
                    Some(_) => Event::Extended { to, request },
                });
            }
            let epoch = authority.epoch;
            if authority.grant == grant {
                answer = Some((to, Message::Granted { request, epoch }));
            } else if is_new {
                answer = Some((to, Message::Denied { request }));
            }
        }
        (
            RESOURCE,
            Some((
                from,
                &Message::Write {
                    epoch,
                    number,
                    ref value,
                },
            )),
        ) if value.len() <= VALUE_BYTES_MAX => {
            let value = value.clone();
            answer = Some((from, Message::Written { epoch, number }));
            if epoch < durable.resource.epoch {
                events.push(Event::Refused { epoch });
                answer = Some((from, Message::Fenced { epoch }));
            } else if durable.resource.epoch < epoch || durable.resource.number < number {
                events.push(Event::Accepted { from, epoch });
                durable.resource = Resource {
                    epoch,
                    number,
                    value,
                };
            }
        }
        _ => {}
    }
    if step.fires(&Timer::Expire) {
        durable.authority.grant = None;
        let epoch = durable.authority.epoch;
        events.push(Event::Expired { epoch });
    }
    if let Input::Call(call) = &step.input {
        let call_id = call_id(call);
        let outcome = Outcome::NoHolder;
        events.push(Event::Done { call_id, outcome });
    }
    step.after.durable == durable && step.events == events && step.sent == Vec::from_iter(answer)
}

// Timers.

/// The timers that a holder in this state must have set.
pub(crate) fn timers_of(holder: &Holder) -> BTreeSet<Timer> {
    let mut timers: BTreeSet<Timer> = counted(holder).into_iter().map(Timer::Stop).collect();
    if holder
        .acquiring
        .as_ref()
        .is_some_and(|it| it.number.is_none())
    {
        timers.insert(Timer::Reacquire);
    } else if !pending(holder).is_empty() {
        timers.insert(Timer::Retry);
    }
    timers
}

fn timers_match(step: &Step<'_>) -> bool {
    let grant = &step.after.durable.authority.grant;
    let mut expected = timers_of(&step.after.volatile);
    expected.extend(grant.as_ref().map(|_| Timer::Expire));
    // The authority counts each term from its grant, and from no later message.
    let begins_term = grant.is_some() && *grant != step.before.durable.authority.grant;
    step.timers == expected && step.started.contains(&Timer::Expire) == begins_term
}

/// True if the timers that the step sets end terms in time, and leave time for retries.
fn delays_fit(step: &Step<'_>) -> bool {
    let lease = step.machine;
    let term = Duration::from_millis(lease.term_ms.into());
    let drift = Duration::from_millis(lease.drift_ms.into());
    step.started.iter().all(|timer| {
        let Range { start, end } = lease.delay(timer);
        start < end
            && match timer {
                Timer::Expire | Timer::Reacquire => term <= start,
                Timer::Stop(_) => term / 2 < start && end + drift <= term,
                Timer::Retry => end < term / 2,
            }
    })
}

// The world.

/// A world that checks the rules, with the lease settings of a real deployment. Any timer may fire
/// at any time. Clocks may therefore drift by any amount, and *one holder at a time* is not
/// checked.
fn world(name: &str, make: Make<'_, Lease>) -> Model {
    let holders = NodeSet::first(HOLDERS);
    let node = |me| {
        let deployed = Membership::new(me, &Group::first(HOLDERS + 2));
        make(Lease {
            attempts: if me == NodeId(0) { 1 } else { 2 },
            ..deployed.singleton.lease
        })
    };
    let machines = (0..=OUTSIDER.0).map(NodeId).map(node).collect();
    let inputs = Inputs {
        has_messages: true,
        extra: extra_inputs,
        follow_ups: |_| Vec::new(),
    };
    let is_idle = |state: &Snapshot<'_, Variant<Lease>, History>| {
        state.nodes().all(|node| node.timers().is_empty())
    };
    with_rules(
        World::new(name, machines, History::new(DRIFT, None)),
        RULES,
        inputs,
    )
    .always(observed(LARGER), |seen| !seen.ghost.reused)
    .recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
    .recovers_with(PASSES_ON, ROUNDS, is_idle, |recovery| {
        let recovery = recovery.without_history().without_messages();
        recovery.despite(1, holders).then_serves(
            holders,
            Call::Acquire { call_id: SUCCESSOR },
            |event| matches!(event, Event::Held { .. }),
        )
    })
}

/// A world in which one holder renews its lease while it writes.
fn renewing(name: &str, make: Make<'_, Lease>) -> Model {
    world(name, make)
        .client_at(NodeId(0), script(0, &[Acquire, Renew]))
        .client_at(NodeId(0), script(1, &[Write]))
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            renewing("steps-of-one", &Variant::correct)
                .crashes(NodeId(0), 1)
                .sometimes("a restart begins a new incarnation", |state| {
                    state
                        .durable_states()
                        .any(|(_, durable)| durable.incarnation == 2)
                })
                .never(kind!(fire Timer::Retry))
                .describe(
                    "each step is judged: one node acquires, renews while it writes, and crashes",
                )
        }),
        Check::holds(|| {
            world("steps-of-two", &Variant::correct)
                .client_at(NodeId(0), script(0, &[Acquire]))
                .client_at(NodeId(1), script(1, &[Acquire, Write]))
                .never(kind!(fire Timer::Retry))
                .describe("each step is judged: two nodes acquire; one may ask twice, and writes")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(TRUTHFUL, || {
            renewing("holds-past-its-term", &with(Bug::NeverStops))
                .describe("a holder keeps the lease when its term ends")
        }),
        Check::violates(REPEATED, || {
            renewing("request-sent-once", &with(Bug::NoRetries))
                .describe("an unanswered request is not sent again")
        }),
        Check::violates(SPECIFIED, || {
            renewing("duplicate-fenced", &with(Bug::FenceTooStrict))
                .describe("the resource refuses a repeated write of the present holder")
        }),
        Check::violates(TIMERS, || {
            renewing("grant-without-timer", &with(Bug::NeverExpires))
                .describe("a grant stays without a timer")
        }),
    ]
}
