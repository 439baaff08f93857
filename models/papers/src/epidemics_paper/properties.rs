//! The properties of the epidemic algorithms.

use std::time::Duration;

use quorate_checker::action::Partition;
use quorate_checker::calls::{Calls, MachineOf, ModelOf};
use quorate_checker::property::Property;
use quorate_checker::state::Snapshot;
use quorate_machine::{NodeId, NodeSet};
use quorate_papers::epidemics::{Call, Epidemics, Key, ValueOf};

pub(super) const STAYS: Property = Property {
    name: "an update stays until another replaces it",
    meaning: "A site keeps its client's last update of a key, unless another site's update \
        replaces it.",
};
pub(super) const NEVER_RETURNS: Property = Property {
    name: "a replaced value never returns",
    meaning: "Once a client has seen a value replaced or deleted, its site never has that value \
        again.",
};
pub(super) const CONVERGE: Property = Property {
    name: "all sites converge",
    meaning: "Once updates and faults end, all running sites have the same database.",
};
pub(super) const CONVERGE_WHILE_PARTITION: Property = Property {
    name: "connected sites converge while a partition lasts",
    meaning: "While a partition lasts, any two sites whose link works come to have the same \
              database.",
};
pub(super) const DIE_OUT: Property = Property {
    name: "rumors die out",
    meaning: "Once updates and faults end, every site stops spreading rumors.",
};

/// The time limit of the liveness properties: about twenty cycles of anti-entropy. With random
/// partners no time is certain to suffice, so this is a bound for the one sequence of random
/// choices that the liveness check uses.
const PATIENCE: Duration = Duration::from_secs(20);

pub(super) type View<'a> = Snapshot<'a, MachineOf<Epidemics>, Calls<Epidemics>>;

/// The value of a key as a client sees it. `None` stands for a key that is absent or deleted.
type Value<'a> = Option<&'a str>;

/// A client request that has returned, with the site that answered it.
struct Answered<'a> {
    site: NodeId,
    key: &'a Key,
    value: Value<'a>,
    is_update: bool,
}

/// The client requests so far, in order.
fn answered<'a>(model: &View<'a>) -> Vec<Answered<'a>> {
    let mut operations = model.ghost.operations();
    operations.sort_by_key(|operation| operation.called_at);
    let answered = operations.into_iter().filter_map(|operation| {
        let (key, value) = match operation.call {
            Call::Update(key, value) => (key, value),
            Call::Read(key) => (key, operation.reply?),
        };
        let site = model.ghost.node_of(operation.id);
        Some(Answered {
            site: site.expect("the model records the site of each call"),
            key,
            value: value.as_deref(),
            is_update: matches!(operation.call, Call::Update(..)),
        })
    });
    answered.collect()
}

fn value_of<'a>(database: &'a ValueOf, key: &Key) -> Value<'a> {
    database.get(key)?.v.as_deref()
}

/// A site has the value of its client's last update of a key, or one that another site's client has
/// written to that key.
fn updates_stay(model: &View<'_>) -> bool {
    let mut updates = answered(model);
    updates.retain(|call| call.is_update);
    model.durable_states().all(|(site, database)| {
        updates.iter().all(|update| {
            let held = value_of(database, update.key);
            let of_key = updates.iter().filter(|other| other.key == update.key);
            let (own, others): (Vec<_>, Vec<_>) = of_key.partition(|other| other.site == site);
            own.last().is_none_or(|last| {
                last.value == held || others.iter().any(|other| other.value == held)
            })
        })
    })
}

/// Once a site's client has seen a value and then something else, the site never has that value
/// again. No two updates of a model write the same value, but several may delete a key.
fn no_value_returns(model: &View<'_>) -> bool {
    let calls = answered(model);
    model.durable_states().all(|(site, database)| {
        let own = || calls.iter().filter(move |call| call.site == site);
        own().all(|call| {
            let of_key = own().filter(|update| update.key == call.key);
            let mut seen: Vec<Value<'_>> = of_key.map(|update| update.value).collect();
            seen.push(value_of(database, call.key));
            seen.dedup();
            let periods = seen.iter().filter(|value| **value == call.value);
            call.value.is_none() || periods.count() == 1
        })
    })
}

/// The paper's goal, `s.ValueOf = s'.ValueOf`, for the pairs of running sites that `must_agree`.
fn agree(model: &View<'_>, must_agree: impl Fn(NodeId, NodeId) -> bool) -> bool {
    model.running().all(|(one, first)| {
        let mut others = model.running().filter(|(other, _)| must_agree(one, *other));
        others.all(|(_, second)| first.durable == second.durable)
    })
}

pub(super) fn nobody_is_infective(model: &View<'_>) -> bool {
    model
        .running()
        .all(|(_, site)| site.volatile.hot.is_empty())
}

/// The number of sites that have an entry for some key.
pub(super) fn informed(model: &View<'_>) -> usize {
    let databases = model.durable_states();
    databases
        .filter(|(_, database)| !database.is_empty())
        .count()
}

/// Adds the properties to a model.
pub(super) fn with_properties(model: ModelOf<Epidemics>) -> ModelOf<Epidemics> {
    let all = NodeSet::first(model.len());
    // The last of two sites has nobody to agree with, or to tell it that its rumor is old.
    let failures = all.len().saturating_sub(2);
    let model = model
        .with_ghost(Calls::<Epidemics>::record_nodes)
        .always(STAYS, updates_stay)
        .always(NEVER_RETURNS, no_value_returns);
    let converge: fn(&View<'_>) -> bool = |model| agree(model, |_, _| true);
    let goals = [(CONVERGE, converge), (DIE_OUT, nobody_is_infective)];
    goals.into_iter().fold(model, |model, (name, goal)| {
        model.recovers_with(name, PATIENCE, goal, |suffix| {
            suffix
                .without_calls()
                .without_history()
                .despite_if_any(failures, all)
        })
    })
}

/// Requires that two sites agree if the link between them works, whichever partial partition lasts.
pub(super) fn under_partitions(model: ModelOf<Epidemics>) -> ModelOf<Epidemics> {
    let partitions = Partition::partial(NodeSet::first(model.len()));
    model.tolerates_partitions(
        CONVERGE_WHILE_PARTITION,
        PATIENCE,
        partitions,
        |model, partition| agree(model, |one, other| partition.connects(one, other)),
        |suffix, _| suffix.without_calls().without_history(),
    )
}
