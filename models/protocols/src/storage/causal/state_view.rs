//! Draws a node of the causal store: its vector clock, its values with their stamps, the updates
//! that it holds back or keeps for others, and the client requests that wait for updates.

use crate::common::state_view::list;
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_protocols::storage::causal::{Call, Causal, Durable, Version, Volatile};
use quorate_protocols::values::clock::Vector;

use super::member::Member;
use crate::storage::state_view::{captioned, reading, written};

pub(super) fn draw(node: &Drawn<'_, Member>) -> StateView {
    let volatile = node.volatile.map(|volatile| &volatile.store);
    of_node(node.machine.store.machine(), node.durable, volatile)
}

/// The state view of a node. `volatile` is `None` while the node is down.
pub(crate) fn of_node(
    causal: &Causal,
    durable: &Durable,
    volatile: Option<&Volatile>,
) -> StateView {
    let counts = |vector: &Vector| {
        let counts = causal.members.iter().map(|member| vector.get(member));
        format!("⟨{}⟩", list(counts))
    };
    let fact = |word: &str, vector: &Vector| {
        (!vector.is_empty()).then(|| format!("{word} {}", counts(vector)))
    };
    let stamped = |key: &str, version: &Version| {
        written(key, Some(&version.value)).note(counts(&version.stamp))
    };
    let stored = durable
        .store
        .iter()
        .map(|(key, version)| stamped(key, version).settled(true));
    let log = durable
        .log
        .values()
        .map(|update| written(&update.key, Some(&update.version.value)));
    let known = durable
        .known
        .iter()
        .filter(|(_, clock)| !clock.is_empty())
        .map(|(member, vector)| Tile::new(format!("{member}:{}", counts(vector))));
    let held = volatile
        .into_iter()
        .flat_map(|volatile| volatile.held.values())
        .map(|update| stamped(&update.key, &update.version));
    let waiting = volatile
        .into_iter()
        .flat_map(|volatile| volatile.waiting.iter())
        .map(|call| {
            let tile = match call {
                Call::Put { key, value, .. } => written(key, Some(value)),
                Call::Get { key, .. } => reading(key, None),
            };
            tile.note(format!("needs{}", counts(call.token())))
        });
    let state_view = captioned([
        fact("clock", &durable.clock),
        fact("stable", &durable.stable),
    ]);
    state_view
        .row_if_any("stores", stored)
        .row_if_any("log", log)
        .row_if_any("acked", known)
        .row_if_any("held", held)
        .row_if_any("waiting", waiting)
}
