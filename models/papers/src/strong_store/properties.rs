//! The properties of the strong store, and the model that has them.

use quorate_checker::calls::Calls;
use quorate_checker::prelude::*;
use quorate_checker::state::{NodeState, Snapshot};
use quorate_machine::Map;
use quorate_papers::strong_store::{Call, Key, Message, Record, Role, Store, Term, Timer, Value};

use super::{KEY, Limits, abstraction, execute, get, obsolete, state_view};
use crate::faults::of_each;

pub(super) const ONE_LEADER: Property = Property {
    name: "one leader per term",
    meaning: "No two nodes ever lead the same term.",
};
pub(super) const SURVIVES: Property = Property {
    name: "committed writes survive",
    meaning: "Each committed record, or a newer one, is on the disks of a majority.",
};
pub(super) const ONE_VALUE: Property = Property {
    name: "one value per version",
    meaning: "All records of a key that were ever stored with the same term and version have the \
        same value.",
};

pub(super) type Model = ModelOf<Store>;
pub(super) type View<'a> = Snapshot<'a, MachineOf<Store>, Calls<Store>>;
type Replica = NodeState<MachineOf<Store>>;
type Records = Map<Key, Record>;

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &BoundsOf<Store, Limits>) -> Model {
    let mut model = limited(bounds.model_of(Store), bounds.limits)
        .state_view(state_view::draw)
        // A reduction: a message is obsolete once its delivery can no longer have any effect.
        .drop_obsolete(obsolete::for_sender, obsolete::for_receiver)
        // Random runs may make these requests in place of the scripts.
        .random_calls(|draw| {
            let keys = &[KEY, "y", "z"][..=draw.shape.any_index(3)];
            let key = String::from(draw.rng.any_of(keys));
            let new = draw.id.to_string();
            // A swap can succeed only if it expects no value, or that of a recent request.
            let recent = draw.id.saturating_sub(1 + draw.rng.below(3));
            let expected = draw.rng.any_of(&[None, Some(recent)]);
            match draw.rng.below(7) {
                0 => Call::Delete(key),
                1 | 2 => Call::Get(key),
                3 | 4 => Call::Put(key, new),
                _ => Call::CompareAndSwap {
                    key,
                    expected: expected.map(|id| id.to_string()),
                    new,
                },
            }
        })
        .linearizable(|values: &mut BTreeMap<Key, Value>, call: Call| {
            execute(values.entry(call.key().clone()).or_default(), &call)
        })
        .always_between(ONE_LEADER, term_led, |(a, term), (b, other)| {
            require!(
                a == b || term != other,
                "{a} and {b} both lead term {term}."
            )
        })
        .always(SURVIVES, commits_are_on_a_majority)
        .always_between(ONE_VALUE, stored, one_value)
        .refines(abstraction::refinement());
    if bounds.nodes == 2 {
        // The only follower has voted for the leader, so a heartbeat tells it nothing.
        model = model.never(kind!(deliver Message::Heartbeat));
    }
    match bounds.nodes - bounds.all().majority() {
        0 => model,
        minority => model.tolerates(bounds.all(), minority),
    }
}

/// Keeps the search within the limits.
fn limited(mut model: Model, Limits { terms, timeouts }: Limits) -> Model {
    let mut words = format!("terms end at {terms}");
    if !timeouts {
        words += "; no call times out";
        model = model.never(kind!(fire Timer::GiveUp));
    }
    model
        .timers_fire_if(&words, move |state, timer| match timer {
            Timer::Election => state.durable.term < terms,
            Timer::Heartbeat => true,
            Timer::GiveUp(_) => timeouts,
        })
        // This timer fires, but changes no state: it only repeats messages, as the network does.
        .never(kind!(fire Timer::Heartbeat))
}

/// Allows less time than the timeout of a client request, so a lost message must not cost a reply.
pub(super) fn returning_before_a_timeout(model: Model) -> Model {
    model.returns_within(Duration::from_millis(900))
}

/// Requires a new client request to be served while any one node stays in such a partition.
pub(super) fn serving_despite(model: Model, shape: fn(NodeId) -> Partition) -> Model {
    let partitions = of_each(model.len(), shape);
    let to_elect = Duration::from_secs(2);
    model.serves_despite(partitions, to_elect, get())
}

/// Each node that believes that it leads, with its term.
pub(super) fn leaders(state: &View<'_>) -> impl Iterator<Item = (NodeId, Term)> {
    state
        .running()
        .filter(|(_, node)| matches!(node.volatile.role, Role::Leader { .. }))
        .map(|(id, node)| (id, node.durable.term))
}

/// The records on all disks, each with its node and its key.
pub(super) fn records<'a>(state: &View<'a>) -> impl Iterator<Item = (NodeId, &'a Key, &'a Record)> {
    let disks = state.durable_states();
    disks.flat_map(|(id, disk)| {
        disk.records
            .iter()
            .map(move |(key, record)| (id, key, record))
    })
}

fn term_led(node: &Replica) -> Option<Term> {
    let State { durable, volatile } = node.up()?;
    matches!(volatile.role, Role::Leader { .. }).then_some(durable.term)
}

fn commits_are_on_a_majority(state: &View<'_>) -> Result<(), Evidence> {
    let mut committed = records(state).filter(|(_, _, record)| record.is_committed);
    committed.try_for_each(|(id, key, record)| {
        let disks = state.durable_states();
        let holders = disks.filter(|(_, disk)| record.stamp() <= disk.record(key).stamp());
        let holders: NodeSet = holders.map(|(holder, _)| holder).collect();
        require!(
            2 * holders.len() > state.nodes().len(),
            "{id} has {record:?} for {key:?}, but the nodes with this or a newer record on disk \
             are only {holders}."
        )
    })
}

fn stored(node: &Replica) -> Option<Records> {
    let records = &node.durable()?.records;
    (!records.is_empty()).then(|| records.clone())
}

fn one_value(
    (a, ours): (NodeId, &Records),
    (b, theirs): (NodeId, &Records),
) -> Result<(), Evidence> {
    for (key, our) in ours {
        if let Some(their) = theirs.get(key) {
            require!(
                our.stamp() != their.stamp() || our.value == their.value,
                "Version {} of {key:?} in term {} is {:?} at {a}, but {:?} at {b}.",
                our.version,
                our.term,
                our.value,
                their.value
            )?;
        }
    }
    Ok(())
}
