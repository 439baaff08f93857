//! The properties of the register, and the model that has them.

use quorate_checker::calls::{HistoryOf, OfCalls as _};
use quorate_checker::histories::{Limits, check_function};
use quorate_machine::Quorums;
use quorate_protocols::storage::quorum_register::client::{Request, TooLong};
use quorate_protocols::storage::quorum_register::{
    Call, Event, Goal, Message, Phase, Register, Tag, Version,
};

use super::{refinement, state_view};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, REGULAR, RETURN_ONCE};

pub(super) const ONE_VALUE: Property = Property {
    name: "a tag names one value",
    meaning: "Versions with equal tags have equal values, on every disk and in every message.",
};
pub(super) const PUT_IS_SEEN_EARLY: &str = "a get sees a put that has not returned";
pub(super) const OVERLAP: &str = "operations overlap";

/// A [`Variant`] is a machine that may have a seeded bug. The history variable (`ghost`) records
/// the requests and their replies.
pub(super) type Model = ClusterModel<Variant<Register>, History>;
type History = HistoryOf<Register>;

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &Bounds<Register, Request>) -> Model {
    let majorities = Quorums::majority(bounds.all()).expect("there are nodes");
    let register = |me| Register::new(me, majorities);
    let quorums = bounds.configured(register(NodeId(0))).quorums;
    // Clients call the nodes that are no replicas, if there are any.
    let others = bounds.all().difference(quorums.members());
    let contacts = if others.is_empty() {
        bounds.all()
    } else {
        others
    };
    let is_quorum = |nodes| quorums.can_read(nodes) && quorums.can_write(nodes);
    let spare = (0..quorums.members().len())
        .filter(|up| is_quorum(NodeSet::first(*up)))
        .count();
    bounds
        .model_of_machine(History::default(), register)
        .contacts(contacts)
        .state_view(state_view::draw)
        // Random runs may make these requests in place of the scripts.
        .random_calls(|draw| match (draw.id, draw.rng.one_in(2)) {
            (call_id, true) => Call::Get {
                call_id,
                key: "x".into(),
            },
            (call_id, false) => put_call(call_id, &call_id.to_string()),
        })
        // Each step of each node must be allowed by `quorum-register.spec`.
        .refines(refinement())
        .linearizable(apply)
        // `observed` declares that an invariant reads no node and no message.
        .always(observed(REGULAR), |seen| regular(seen.ghost))
        .always(observed(RETURN_ONCE), |seen| {
            seen.ghost.calls().require_single_answers()
        })
        .always_one_value(
            ONE_VALUE,
            |disk| disk.versions.values().map(tagged).collect(),
            |message| match message {
                Message::Answer { version, .. } | Message::Store { version, .. } => {
                    vec![tagged(version)]
                }
                Message::Query { .. } | Message::Stored { .. } => Vec::new(),
            },
        )
        // Liveness: from every reachable state, a fair run without further faults (the *fair
        // suffix*) reaches a state in which no client waits, with one retry for each client.
        .recovers_with(
            CALLS_RETURN.means(
                "Once faults end, every call returns and a new put succeeds, even with only a \
                 quorum left.",
            ),
            u32::try_from(bounds.scripts.len()).expect("few clients"),
            |state| nobody_waits(state.clients),
            |suffix| {
                suffix
                    .without_history()
                    .despite_if_any(spare, quorums.members())
                    .then_serves(contacts, put_call(99, "new"), |event| {
                        matches!(event, Event::Done { .. })
                    })
            },
        )
        // Some reachable state must satisfy each of these, or the invariants would say little.
        .sometimes(observed(OVERLAP), |seen| {
            let mut finished = seen.ghost.calls().operations();
            finished.retain(|one| one.reply.is_some());
            finished.windows(2).any(|two| !two[0].precedes(&two[1]))
        })
        .sometimes(observed("a get sees a put"), |seen| {
            sees_put(seen.ghost, |_| true)
        })
        .sometimes(observed(PUT_IS_SEEN_EARLY), |seen| {
            sees_put(seen.ghost, |has_returned| !has_returned)
        })
}

fn tagged(version: &Version) -> (Tag, Option<String>) {
    (version.tag, version.value.clone())
}

pub(super) fn put_call(call_id: CallId, value: &str) -> Call {
    let (key, value) = ("x".into(), value.into());
    Call::Put {
        call_id,
        key,
        value,
    }
}

/// The sequential specification: one register, which is empty at first.
#[expect(clippy::unnecessary_wraps, reason = "the type of a reply")]
fn apply(register: &mut Option<String>, call: Call) -> Result<Option<String>, TooLong> {
    match call {
        Call::Put { value, .. } => *register = Some(value),
        Call::Get { .. } => return Ok(register.clone()),
    }
    Ok(None)
}

/// Each get, together with all puts and no other get, is linearizable (MWR-Weak of Shao et al.).
fn regular(history: &History) -> Result<(), Evidence> {
    let mut puts = history.calls().operations();
    let gets: Vec<_> = puts
        .extract_if(.., |one| matches!(one.call, Call::Get { .. }))
        .collect();
    gets.iter().try_for_each(|get| {
        let calls = [&puts[..], &[*get]].concat();
        let apply = |register: &mut _, call: &Call| apply(register, call.clone());
        let report = check_function(None, apply, |_| (), &calls, Limits::default());
        require!(
            report.violations.is_empty() && report.undecided.is_none(),
            "No order of the puts explains the reply to {:?}.",
            get.call
        )
    })
}

/// True if a get has returned the value of a put that `is_wanted`, given whether it has returned.
fn sees_put(history: &History, is_wanted: fn(bool) -> bool) -> bool {
    let all = history.calls().operations();
    all.iter().any(|put| {
        matches!(put.call, Call::Put { value, .. } if is_wanted(put.reply.is_some())
            && all.iter().any(|get| get.reply == Some(&Ok(Some(value.clone())))))
    })
}

/// The replicas that have each version on their disks.
fn holders(state: &Snapshot<'_, Variant<Register>, History>) -> Vec<NodeSet> {
    let mut holders: BTreeMap<&Version, NodeSet> = BTreeMap::new();
    for (id, durable) in state.durable_states() {
        for version in durable.versions.values() {
            holders.entry(version).or_default().insert(id);
        }
    }
    holders.into_values().collect()
}

/// Requires the typical effect of a crash.
pub(super) fn crashing_in_a_put(model: Model) -> Model {
    let name = "a coordinator crashes before its put has reached another replica";
    model.sometimes(name, |state| {
        crashed(state).any(|(id, _)| holders(state).contains(&id.into()))
    })
}

/// Requires the repair for which a get has its second phase.
pub(super) fn finishing_a_put(model: Model) -> Model {
    let name = "a get writes back the unfinished put of a crashed coordinator";
    model.sometimes(name, |state| {
        let mut pending = state
            .running()
            .flat_map(|(_, node)| node.volatile.pending.values());
        let writes_back = pending.any(|one| {
            matches!((&one.goal, one.phase), (Goal::Get, Phase::Store { .. }))
                && one
                    .version
                    .tag
                    .writer
                    .is_some_and(|writer| is_down(state, writer))
        });
        writes_back
            && state
                .ghost
                .calls()
                .operations()
                .iter()
                .all(|one| one.reply.is_none())
    })
}

/// Requires the typical effect of a partition.
pub(super) fn waiting_in_a_minority(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    let name = "a call waits at a stale node that is cut off from the majority";
    sometimes_partitioned(model, name, move |state, partition| {
        let majority = partition.with_majority(all);
        let mut others = state.running().filter(|(id, _)| !majority.contains(*id));
        others.any(|(_, node)| !node.volatile.pending.is_empty())
            && holders(state).contains(&majority)
    })
}
