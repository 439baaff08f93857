//! The properties of the epidemic algorithms, and the model that has them.

use quorate_checker::calls::Calls;
use quorate_checker::prelude::*;
use quorate_checker::state::Snapshot;
use quorate_papers::epidemics::{Call, Epidemics, Key, ValueOf};

use super::{abstraction, delete, read, state_view, update};
use crate::faults::sometimes_cut_off;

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

pub(super) type Model = ModelOf<Epidemics>;
type View<'a> = Snapshot<'a, MachineOf<Epidemics>, Calls<Epidemics>>;

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &BoundsOf<Epidemics>) -> Model {
    let sites = bounds.nodes;
    let mut model = bounds
        .model_of(Epidemics)
        .state_view(state_view::draw)
        // Random runs may make these requests in place of the scripts.
        .random_calls(|draw| {
            let keys = &["x", "y", "z"][..=draw.shape.any_index(3)];
            let key = draw.rng.any_of(keys);
            let write = update(key, &draw.id.to_string());
            draw.rng
                .any_of(&[write.clone(), write, delete(key), read(key)])
        })
        .with_ghost(Calls::<Epidemics>::record_nodes)
        .always(STAYS, updates_stay)
        .always(NEVER_RETURNS, no_value_returns);
    let converge: fn(&View<'_>) -> bool = |state| agree(state, |_, _| true);
    for (property, goal) in [(CONVERGE, converge), (DIE_OUT, nobody_is_infective)] {
        model = model.recovers_with(property, PATIENCE, goal, |suffix| {
            // The last of two sites has nobody to agree with, or to tell it that its rumor is old.
            let failures = sites.saturating_sub(2);
            let suffix = suffix.without_calls().without_history();
            suffix.despite_if_any(failures, bounds.all())
        });
    }
    if bounds.requests().count() == 1 {
        let name = "the update reaches every site";
        model = model.sometimes(name, move |state| informed(state) == sites);
    }
    model.refines(abstraction::refinement())
}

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
fn answered<'a>(state: &View<'a>) -> Vec<Answered<'a>> {
    let mut operations = state.ghost.operations();
    operations.sort_by_key(|operation| operation.called_at);
    let answered = operations.into_iter().filter_map(|operation| {
        let (key, value) = match operation.call {
            Call::Update(key, value) => (key, value),
            Call::Read(key) => (key, operation.reply?),
        };
        let site = state.ghost.node_of(operation.id);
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
fn updates_stay(state: &View<'_>) -> Result<(), Evidence> {
    let mut updates = answered(state);
    updates.retain(|call| call.is_update);
    for (site, database) in state.durable_states() {
        for Answered { key, .. } in &updates {
            let of_key = || updates.iter().filter(|update| update.key == *key);
            let Some(last) = of_key().rfind(|update| update.site == site) else {
                continue;
            };
            let held = value_of(database, key);
            let mut others = of_key().filter(|update| update.site != site);
            require!(
                last.value == held || others.any(|other| other.value == held),
                "The client of {site} has set {key:?} to {:?}, but {site} has {held:?}, which no \
                 other client has written.",
                last.value
            )?;
        }
    }
    Ok(())
}

/// Once a site's client has seen a value and then something else, the site never has that value
/// again. No two updates of a model write the same value, but several may delete a key.
fn no_value_returns(state: &View<'_>) -> Result<(), Evidence> {
    let calls = answered(state);
    for (site, database) in state.durable_states() {
        let own = || calls.iter().filter(move |call| call.site == site);
        for Answered { key, value, .. } in own().filter(|call| call.value.is_some()) {
            let of_key = own().filter(|call| call.key == *key);
            let mut seen: Vec<Value<'_>> = of_key.map(|call| call.value).collect();
            seen.push(value_of(database, key));
            seen.dedup();
            require!(
                seen.iter().filter(|other| *other == value).count() == 1,
                "At {site}, {key:?} has gone back to {value:?}: its values were {seen:?}, in this \
                 order."
            )?;
        }
    }
    Ok(())
}

/// The paper's goal, `s.ValueOf = s'.ValueOf`, for the pairs of running sites that `must_agree`.
fn agree(state: &View<'_>, must_agree: impl Fn(NodeId, NodeId) -> bool) -> bool {
    state.running().all(|(one, first)| {
        let mut others = state.running().filter(|(other, _)| must_agree(one, *other));
        others.all(|(_, second)| first.durable == second.durable)
    })
}

fn nobody_is_infective(state: &View<'_>) -> bool {
    state
        .running()
        .all(|(_, site)| site.volatile.hot.is_empty())
}

/// The number of sites that have an entry for some key.
fn informed(state: &View<'_>) -> usize {
    let databases = state.durable_states();
    databases
        .filter(|(_, database)| !database.is_empty())
        .count()
}

/// Requires that two sites agree if the link between them works, whichever partial partition lasts.
pub(super) fn converging_despite_partitions(model: Model) -> Model {
    let partitions = Partition::partial(NodeSet::first(model.len()));
    model.tolerates_partitions(
        CONVERGE_WHILE_PARTITION,
        PATIENCE,
        partitions,
        |state, partition| agree(state, |one, other| partition.connects(one, other)),
        |suffix, _| suffix.without_calls().without_history(),
    )
}

/// Requires the typical effect of spreading by rumors alone.
pub(super) fn leaving_a_residue(model: Model) -> Model {
    model.sometimes("the rumor dies out before one site hears it", |state| {
        informed(state) == 2 && nobody_is_infective(state)
    })
}

/// Requires the typical effect of a crash. Without one, a site loses interest only once another
/// site knows the rumor.
pub(super) fn losing_a_rumor_in_a_crash(model: Model) -> Model {
    let name = "a crash ends a rumor that no other site has heard";
    model.sometimes(name, |state| {
        state.running().count() == 2 && informed(state) == 1 && nobody_is_infective(state)
    })
}

/// Requires the typical effect of a partition.
pub(super) fn missing_a_cut_off_site(model: Model) -> Model {
    let name = "a site is cut off, and the rumor dies out among the others";
    sometimes_cut_off(model, name, |state, cut_off| {
        let mut databases = state.durable_states();
        databases.all(|(site, database)| database.is_empty() == (site == cut_off))
            && nobody_is_infective(state)
    })
}
