//! The refinement mapping: the meaning of the replicas' entries, messages and events in the terms
//! of `epidemics.spec`.
//!
//! The trees only decide which entries are sent, so the specification knows nothing of them.

use quorate_checker::refinement::{StateRef, Step};
use quorate_protocols::storage::merkle_sync::{Call, Entry, Event, Message};
use quorate_protocols::values::clock::Stamp;
use quorate_prover::{Abstraction, Refinement, Trusted, Value, View, encoded, hashed, pair};
use quorate_specs::EPIDEMICS as SPECIFICATION;

use super::Replica;
use crate::common::prelude::*;

/// The check that each step of a replica refines the specification.
pub(super) fn refinement() -> Refinement<Entries> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Replica>| {
        let write = match step.call {
            Some(Call::Put { key, value, .. }) => Some([hashed(key), hashed(value)]),
            Some(Call::Get { .. }) | None => None,
        };
        [Entries { write }]
    })
    .allow_untaken_actions()
}

/// The abstraction of one replica.
#[derive(Hash)]
pub(super) struct Entries {
    /// The key and the value that the step's client request writes. The specification is told of no
    /// other request, so an old value cannot pass for an update by getting a new timestamp.
    write: Option<[Value; 2]>,
}

impl Abstraction for Entries {
    type Machine = Replica;

    /// A step knows only its own client request.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("client_writes")];

    fn state(&self, state: &StateRef<'_, Replica>, view: &mut View<'_>) {
        for (key, entry) in &state.durable.entries {
            view.local("latest", (hashed(key), rank(entry.version)));
            view.local("stores", (hashed(key), hashed(&entry.value)));
            add_entry(key, entry, view);
        }
    }

    fn message(&self, _: NodeId, _: NodeId, message: &Message<String>, view: &mut View<'_>) {
        if let Message::Push { key, entry } = message {
            add_entry(key, entry, view);
        }
    }

    /// A replica replies in the step of the client request.
    fn event(&self, event: &Event, step: &Step<'_, Replica>, view: &mut View<'_>) {
        match (event, step.call) {
            (Event::Stored { key, entry }, _) => add_entry(key, entry, view),
            (Event::Done { version, .. }, Some(Call::Put { key, value, .. })) => {
                let row = (step.node, hashed(key), rank(*version), hashed(value));
                view.fact("replied", row);
            }
            (Event::Got { value, .. }, Some(Call::Get { key, .. })) => {
                let entry = step.after.durable.entries.get(key);
                let latest = entry.map_or(0, |entry| rank(entry.version));
                view.fact("replied", (step.node, hashed(key), latest, hashed(value)));
            }
            (Event::Done { .. } | Event::Got { .. } | Event::Refused { .. }, _) => {}
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        (name == "client_writes").then(|| self.write.is_some_and(|write| write == arguments))
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("nil", []) => Some(hashed(&None::<String>)),
            ("site", [timestamp]) => Some(timestamp & Value::from(u64::MAX)),
            _ => None,
        }
    }
}

fn rank(version: Stamp) -> Value {
    encoded("timestamp", pair(version.time, version.node.0), &version)
}

fn add_entry(key: &str, entry: &Entry, view: &mut View<'_>) {
    let value = hashed(&entry.value);
    view.fact("entry", (hashed(key), rank(entry.version), value));
}
