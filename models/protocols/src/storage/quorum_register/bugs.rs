//! The seeded bugs of the register. Each is a mistake, and the property that it must break.

use quorate_protocols::storage::quorum_register::{
    Event, Goal, Message, Operation, Phase, Register, Tag, Timer, Version,
};

use super::properties::{ONE_VALUE, model};
use super::{get, obsolete, on_fair_runs, put, quorums, without_write_back};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, FAIR_RUNS, LINEARIZABLE, REGULAR, RETURN_ONCE};

pub(super) fn add(suite: &mut Suite) {
    of_safety(suite);
    of_liveness(suite);
    of_assumptions(suite);
}

fn of_safety(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "unconditional-store",
            "a replica stores the version that arrives last, whatever its tag",
        )
        .changes("on_store")
        .on_message(|node, _, message| {
            if let Message::Store { key, version, .. } = message {
                node.state
                    .durable
                    .versions
                    .insert(key.clone(), version.clone());
            }
        })
        .breaks(LINEARIZABLE, nodes(3).client([put("A"), put("B"), get()]))
        .with(obsolete::dropped_except_stores);
    table
        .bug("no-query-phase", "a put chooses its tag without a query")
        .changes("on_call")
        .on_call(|node, call| {
            let number = node.state.volatile.next;
            let mut outputs = node.run(Input::Call(call.clone()));
            if node
                .state
                .volatile
                .pending
                .get(&number)
                .is_some_and(|new| new.goal != Goal::Get)
            {
                outputs.retain(|output| matches!(output, Output::SetTimer(_)));
                outputs.extend(assume_agreement(node, number));
            }
            node.output(outputs);
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, nodes(3).client([put("A"), put("B"), get()]))
        .with(obsolete::dropped);
    table
        .bug(
            "coordinator-skips-store",
            "a coordinator does not store the version that it writes",
        )
        .changes("end_query")
        .after_step(|node| {
            for (number, old) in &node.before.volatile.pending {
                if let Phase::Query { .. } = old.phase
                    && old.goal != Goal::Get
                    && let Some(new) = node.state.volatile.pending.get_mut(number)
                    && let Phase::Store { stored } = &mut new.phase
                {
                    stored.remove(node.machine.me);
                    node.state.durable = node.before.durable.clone();
                }
            }
        })
        .breaks(ONE_VALUE, nodes(3).client([put("A")]).client([put("B")]))
        .with(obsolete::dropped)
        .long();
    table
        .bug(
            "answered-twice",
            "a call is answered again by every late reply",
        )
        .changes("on_answer")
        .on_message(|node, _, message| {
            if let Message::Answer { version, .. } = message
                && node.state.volatile.pending.is_empty()
            {
                let value = version.value.clone();
                node.out.emit(Event::Got { call_id: 0, value });
            }
        })
        .breaks(RETURN_ONCE, nodes(2).client([get()]))
        .long();
    let restarting = nodes(3).crashes(1).client([put("A"), get()]);
    table
        .bug(
            "incarnation-forgotten",
            "operation ids repeat after a restart",
        )
        .changes("boot")
        .after_boot(|node| node.durable.incarnation = 1)
        .breaks(LINEARIZABLE, restarting.client([get()]))
        .long();
    table
        .bug(
            "majority-of-the-reachable",
            "a majority of the replicas that answer in time is enough",
        )
        .changes("on_timer")
        .on_timer(|node, Timer::Retry(number)| {
            let outputs = assume_agreement(node, *number);
            node.output(outputs);
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, nodes(3).client([put("A"), get()]));
}

fn of_liveness(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "ignores-empty-replies",
            "an answer without a value does not count",
        )
        .changes("on_answer")
        .on_message(|_, _, message| {
            Handling::ignore_if(
                matches!(message, Message::Answer { version, .. } if version.value.is_none()),
            )
        })
        // The coordinator's own answer is no message.
        .after_step(|node| {
            if let Some(new) = node
                .state
                .volatile
                .pending
                .get_mut(&node.before.volatile.next)
                && let Phase::Query { answered, .. } = &mut new.phase
                && new.version.tag == Tag::default()
            {
                answered.remove(node.machine.me);
            }
        })
        .breaks(CALLS_RETURN, nodes(3).client([get()]));
    table
        .again("ignores-empty-replies")
        .named(
            "get-of-no-value-starves",
            "a get of a key without a value waits forever, though every message arrives",
        )
        .breaks(FAIR_RUNS, nodes(3).client([get()]))
        .with(on_fair_runs);
    table
        .bug("no-retries", "lost messages are not sent again")
        .changes("on_timer")
        .on_timer(|_, _| Handling::Ignore)
        .breaks(CALLS_RETURN, nodes(3).client([put("A")]))
        .long();
}

/// The correct code fails too, if a setting is wrong or an assumption is false.
fn of_assumptions(suite: &mut Suite) {
    let mut table = suite.table(model);
    let writer = || nodes(3).client([put("A")]);
    table
        .bug(
            "no-write-back",
            "gets do not write back the value that they return",
        )
        .changes("end_query")
        .set(without_write_back)
        .breaks(LINEARIZABLE, writer().client([get(), get()]))
        .with(obsolete::dropped);
    table
        .bug(
            "disjoint-quorums",
            "quorums need not intersect: R = 1, W = 2, N = 3",
        )
        .changes("on_answer")
        .set(quorums(1, 2))
        .breaks(REGULAR, nodes(3).client([put("A"), get()]));
    let lost = "a disk loses writes that it acknowledged";
    table
        .bug("lying-disk", lost)
        .breaks(LINEARIZABLE, writer().client([get()]).crashes(1))
        .with(|model| model.disk(DiskModel::Lying).outside_specification(lost))
        .long();
}

/// Ends the current phase of an operation, as if the members had answered.
fn assume_agreement(node: &mut Before<'_, Register>, number: u64) -> Vec<Output<Register>> {
    let incarnation = node.state.durable.incarnation;
    let operation = Operation {
        incarnation,
        number,
    };
    let agreement = |state: &State<Register>| {
        let version = Version::default();
        Some(match state.volatile.pending.get(&number)?.phase {
            Phase::Query { .. } => Message::Answer { operation, version },
            Phase::Store { .. } => Message::Stored { operation },
        })
    };
    let first = agreement(node.state);
    let mut outputs = Vec::new();
    for from in node.machine.quorums.members() {
        if let Some(message) = agreement(node.state).filter(|now| Some(now) == first.as_ref()) {
            outputs.extend(node.run(Input::Message { from, message }));
        }
    }
    outputs
}
