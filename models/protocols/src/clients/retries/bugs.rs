//! The seeded bugs of the service and its callers.

use quorate_protocols::clients::retries::{
    Budget, Event, Message, Outcome, Pending, Permit, Refusal, Service, Sessions, Stage, Tenant,
    Timer,
};

use super::history::{
    CLOSED_BY, DECLINED, FEW_PROBES, NOBODY_SHED, ONE_REQUEST, ONE_RESULT, OPEN, PAID, SHARES,
};
use super::properties::{FILLS, NOTHING_LEFT, SERVER, declines, fills, model, under_partitions};
use super::{
    all_limits, called_again, collected, earned_retries, one_each, one_id, one_retry, opens_after,
    tenants, too_much,
};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, EXECUTED_ONCE, SERVES_WHILE_PARTITION};

pub(super) fn add(suite: &mut Suite) {
    of_sessions(suite);
    of_recorded_results(suite);
    of_the_breaker(suite);
    of_the_bulkhead(suite);
    of_retries_and_assumptions(suite);
}

fn of_sessions(suite: &mut Suite) {
    let mut table = suite.table(model);
    let two = || one_each(3, 2).set(one_retry);
    table
        .bug(
            "no-deduplication",
            "the server executes every copy of a request",
        )
        .changes("on_try")
        .on_message(|node, _, message| {
            if let Message::Try { .. } = message {
                node.state.durable.sessions = Sessions::default();
            }
        })
        .breaks(EXECUTED_ONCE, two());
    table
        .bug(
            "id-conflict-ignored",
            "the server does not compare the operations of requests with one id",
        )
        .changes("session::Sessions::look")
        .on_message(|node, _, message| {
            let sessions = &node.state.durable.sessions;
            if let Message::Try { request, .. } = message
                && let Some((operation, _)) = sessions.recorded(request.request_id)
            {
                request.operation = *operation;
            }
        })
        .breaks(ONE_REQUEST, one_id(3))
        .long();
    table
        .bug(
            "declined-is-fresh",
            "the server keeps no record of a declined request, and executes a late copy of it",
        )
        .changes("on_try")
        .on_message(|node, _, message| {
            let sessions = &mut node.state.durable.sessions;
            if let Message::Try { request, .. } = message
                && let Some((_, None)) = sessions.recorded(request.request_id)
            {
                *sessions = Sessions::default();
            }
        })
        .breaks(DECLINED, too_much())
        .with(declines)
        .long();
}

fn of_recorded_results(suite: &mut Suite) {
    let mut table = suite.table(model);
    let two = || one_each(3, 2).set(one_retry);
    table
        .bug(
            "collects-one-too-many",
            "the server also discards the first result that is not acknowledged",
        )
        .changes("session::Sessions::collect")
        .on_message(|node, _, message| {
            let sessions = &mut node.state.durable.sessions;
            if let Message::Try { request, .. } = message
                && sessions.recorded(request.request_id).is_some()
                && request.acknowledged == request.request_id.serial
            {
                *sessions = Sessions::default();
                sessions.collect(request.request_id.client, request.acknowledged);
            }
        })
        .breaks(EXECUTED_ONCE, collected(3))
        .long();
    table
        .bug(
            "latest-result",
            "the server answers a repeated request with the present sum",
        )
        .changes("on_try")
        .after_step(|node| {
            for output in &mut *node.outputs {
                if let Output::Send { message, .. } = output
                    && let Message::Tried { result, .. } = message
                    && let Outcome::Done(sum) = result
                {
                    *sum = node.state.durable.state;
                }
            }
        })
        .breaks(ONE_RESULT, two())
        .long();
    table
        .bug(
            "new-id-per-attempt",
            "each attempt has a request id of its own",
        )
        .changes("attempt")
        .after_step(|node| {
            for output in &mut *node.outputs {
                if let Output::Send { message, .. } = output
                    && let Message::Try {
                        attempt, request, ..
                    } = message
                {
                    request.request_id.serial += 10 * u64::from(*attempt - 1);
                }
            }
        })
        .breaks(EXECUTED_ONCE, two())
        .long();
}

fn of_the_breaker(suite: &mut Suite) {
    let mut table = suite.table(model);
    let fragile = |clients| one_each(2, clients).set(opens_after(1));
    table
        .bug("unlimited-probes", "a half-open breaker admits every call")
        .changes("breaker::Breaker::admit")
        .on_call(|node, _| {
            if let Stage::HalfOpen { probes } = &mut node.state.volatile.breaker.stage {
                *probes = 0;
            }
        })
        .breaks(FEW_PROBES, fragile(3));
    table
        .bug("lost-probe", "a lost probe counts as in progress forever")
        .changes("breaker::Breaker::failed")
        .after_step(|node| {
            let breaker = node.before.volatile.breaker;
            if let Some((_, pending)) = given_up(node)
                && let Stage::HalfOpen { .. } = breaker.stage
                && pending.permit.generation == breaker.generation
            {
                node.state.volatile.breaker = breaker;
                node.outputs.retain(is_unknown);
            }
        })
        .breaks(NOTHING_LEFT, fragile(2));
    table
        .bug(
            "stale-reply-closes",
            "the answer to an attempt from before the breaker opened closes it",
        )
        .changes("breaker::Breaker::succeeded")
        .on_message(|node, _, message| {
            let breaker = &mut node.state.volatile.breaker;
            if let Message::Tried { call_id, .. } = message
                && let Some(pending) = node.state.volatile.pending.get(call_id)
                && pending.permit.generation != breaker.generation
                && !matches!(breaker.stage, Stage::Closed { .. })
            {
                breaker.stage = Stage::Closed { failures: 0 };
                breaker.generation += 1;
                let (by, generation) = (pending.permit.generation, breaker.generation);
                node.out.emit(Event::Closed { by, generation });
            }
        })
        .breaks(CLOSED_BY, fragile(2));
    table
        .bug(
            "retries-bypass-breaker",
            "a retry does not need the breaker's permit",
        )
        .changes("on_attempt_over")
        .after_step(|node| {
            if let Some((call_id, pending)) = given_up(node)
                && pending.attempt < node.machine.retry.attempts_max
            {
                node.outputs.retain(|output| !is_unknown(output));
                retry(node, call_id, pending);
            }
        })
        .breaks(OPEN, fragile(2).set(one_retry))
        .long();
}

fn of_the_bulkhead(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "permit-leaks",
            "a call without an answer stays in the bulkhead",
        )
        .changes("on_attempt_over")
        .after_step(|node| {
            if let Some((_, pending)) = given_up(node) {
                node.state.volatile.bulkhead.admit(pending.tenant, u32::MAX);
            }
        })
        .breaks(
            NOTHING_LEFT,
            one_each(2, 2).set(|service| service.share = 1),
        )
        .long();
    table
        .again("permit-leaks")
        .named(
            "permit-leaks-under-a-partition",
            "the calls of a caller that is cut off stay in its bulkhead",
        )
        .breaks(SERVES_WHILE_PARTITION, one_each(3, 2).set(all_limits))
        .with(|model| under_partitions(model.except(NOTHING_LEFT)))
        .long();
    table
        .bug(
            "permit-released-twice",
            "a late answer frees a place in the bulkhead a second time",
        )
        .changes("on_tried")
        .on_message(|node, _, message| {
            if let Message::Tried { call_id, .. } = message
                && !node.state.volatile.pending.contains_key(call_id)
            {
                node.state.volatile.bulkhead.release(Tenant(0));
            }
        })
        .breaks(SHARES, tenants())
        .long();
    table
        .bug("one-pool", "all tenants have one share in common")
        .changes("bulkhead::Bulkhead::admit")
        .on_call(|node, call| {
            let is_full = node.state.volatile.bulkhead.total() >= node.machine.share;
            if is_full {
                let (call_id, refusal) = (call.call_id, Refusal::Shed);
                node.out.emit(Event::Refused { call_id, refusal });
            }
            Handling::ignore_if(is_full)
        })
        .breaks(NOBODY_SHED, tenants())
        .long();
}

fn of_retries_and_assumptions(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "no-budget",
            "every call is tried three times, however many fail",
        )
        .changes("on_attempt_over")
        .on_timer(|node, timer| {
            if let Timer::Attempt(..) = timer {
                node.state.volatile.budget = Budget::new(node.machine.retry);
            }
        })
        .breaks(PAID, one_each(2, 2).set(earned_retries))
        .long();
    table
        .bug("no-timeout", "an attempt has no time-out")
        .changes("attempt")
        .after_step(|node| {
            node.outputs
                .retain(|output| !matches!(output, Output::SetTimer(Timer::Attempt(..))));
        })
        .breaks(CALLS_RETURN, one_each(2, 2))
        .long();
    let crashing = one_each(3, 2).set(one_retry).crashes_of(SERVER, 1);
    table
        .bug(
            "lying-disk",
            "the server's disk loses an acknowledged write",
        )
        .breaks(EXECUTED_ONCE, crashing)
        .with(|model| {
            let model = model.disk(DiskModel::Lying);
            model.outside_specification("a disk loses writes that it acknowledged")
        })
        .long();
    table
        .bug(
            "no-minimum-budget",
            "only calls pay for retries: a caller with few calls has none",
        )
        .changes("retry::Budget::grant")
        .set(|service| service.retry.granted_percent = 0)
        .breaks(FILLS, called_again())
        .with(fills)
        .long();
}

fn is_unknown(output: &Output<Service>) -> bool {
    matches!(output, Output::Event(Event::Unknown { .. }))
}

/// The call that the step has ended without an answer, if there is one.
fn given_up(node: &After<'_, Service>) -> Option<(CallId, Pending)> {
    node.outputs.iter().find_map(|output| {
        let Output::Event(Event::Unknown { call_id }) = *output else {
            return None;
        };
        Some((call_id, *node.before.volatile.pending.get(&call_id)?))
    })
}

/// Sends another attempt of a call, whatever the breaker's state is.
fn retry(node: &mut After<'_, Service>, call_id: CallId, mut pending: Pending) {
    let volatile = &mut node.state.volatile;
    let generation = volatile.breaker.generation;
    pending.attempt += 1;
    pending.permit = Permit { generation };
    volatile.pending.insert(call_id, pending);
    volatile.bulkhead.admit(pending.tenant, u32::MAX);
    let (to, attempt, request) = (node.machine.server, pending.attempt, pending.request);
    let message = Message::Try {
        call_id,
        attempt,
        request,
    };
    node.outputs.extend([
        Output::Event(Event::Attempted {
            call_id,
            attempt,
            generation,
            again: true,
        }),
        Output::Send { to, message },
        Output::SetTimer(Timer::Attempt(call_id, attempt)),
    ]);
}
