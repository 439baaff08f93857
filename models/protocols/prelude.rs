//! The names that most models need.

pub(crate) use std::collections::{BTreeMap, BTreeSet};
pub(crate) use std::fmt;
pub(crate) use std::ops::Range;
pub(crate) use std::time::Duration;

pub(crate) use quorate_checker::action::Cut;
pub(crate) use quorate_checker::check::{Check, Obligation, Suite};
pub(crate) use quorate_checker::ghost::{Ghost, Violations};
pub(crate) use quorate_checker::state::{Envelope, NodeState, Snapshot, nobody_waits};
pub(crate) use quorate_checker::variant::{Make, Mutation, Variant};
pub(crate) use quorate_checker::world::{Disk, World};
pub(crate) use quorate_machine::{
    CallId, Input, Machine, Map, NodeId, NodeSet, Outbox, Output, State,
};
pub(crate) use serde::{Deserialize, Serialize};

/// Returns a [`Make`] that seeds the bug into every node.
pub(crate) fn with<M: Machine>(bug: impl Mutation<M> + Copy) -> impl Fn(M) -> Variant<M> + Sync {
    move |correct| Variant::buggy(correct, bug)
}

/// The nodes other than `server` that reach it in both directions while a cut lasts.
pub(crate) fn connected_to(server: NodeId, nodes: NodeSet, cut: &Cut) -> NodeSet {
    let others = nodes.difference(server.into()).iter();
    others.filter(|node| cut.connects(*node, server)).collect()
}

/// The name of a seeded bug's world, unless it is [named](World::named) otherwise: `no-retry` for
/// `NoRetry`.
pub(crate) fn name_of(bug: impl fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{bug:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}
