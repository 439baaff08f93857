//! Finds the calls that a playground offers. No protocol lists them: they come from its worlds.
//!
//! 1. A world with `World::random_calls` offers what that function draws.
//! 2. Any other world offers its scripted calls, with new ids.
//! 3. If the author of the scripts has chosen those ids, the protocol's other worlds add their
//!    calls. Only a world that makes all the safety promises of this one does so, because a ghost
//!    often understands no other calls than those of its own worlds.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_machine::{CallId, NodeId, NodeSet};

use crate::check::Check;
use crate::world::fields::Field;
use crate::world::new_clients::{Menu, Offer};
use crate::world::property::Kind;
use crate::world::refinement::REFINES;
use crate::world::value::{AnyValue, variant};
use crate::world::{AnyWorld, Dice, Draw};

/// The most calls of new clients in one play. A longer history with many unknown outcomes would
/// take too long to check after each step.
pub(super) const CALLS_MAX: u8 = 50;
/// The most choices that are taken from the scripts, or drawn for each client.
const CHOICES_MAX: usize = 9;
/// The number of draws that are made to find those choices.
const DRAWS: u64 = 48;
/// The number of [shapes](Draw::shape) among which the richest is chosen.
const SHAPES: u64 = 12;

/// Gives the playground of `world` its calls. `others` are the protocol's correct worlds.
pub(crate) fn with_calls(world: AnyWorld, others: &[Check]) -> AnyWorld {
    let source = Source::new(world.clone());
    let menu = if source.drawn(0, 1).is_empty() {
        scripted_menu(source, others)
    } else {
        drawn_menu(source)
    };
    world.offering(Arc::new(move |made| {
        if made < CALLS_MAX {
            menu(made)
        } else {
            Vec::new()
        }
    }))
}

fn drawn_menu(source: Source) -> Menu {
    // The promises may rely on one shape for a whole run.
    let shape = (0..SHAPES).max_by_key(|shape| source.drawn(*shape, 1).len());
    let ids = source.free_ids();
    Arc::new(move |made| source.drawn(shape.unwrap_or(0), ids[usize::from(made)]))
}

fn scripted_menu(source: Source, others: &[Check]) -> Menu {
    let mut models = Vec::new();
    source.add_calls_of(&source, &mut models);
    if !source.world.numbers_calls() {
        for other in others.iter().map(Check::world) {
            if promises(&other).is_superset(&promises(&source.world)) {
                source.add_calls_of(&Source::new(other), &mut models);
            }
        }
    }
    // Each kind of call gets a place, before any kind gets a second one.
    let mut kinds = Vec::new();
    let mut ranked: Vec<(usize, Offer)> = Vec::new();
    for model in models {
        let kind = variant(&model.call);
        ranked.push((kinds.iter().filter(|it| **it == kind).count(), model));
        kinds.push(kind);
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let chosen = ranked.into_iter().take(CHOICES_MAX);
    let mut models: Vec<Offer> = chosen.map(|(_, model)| model).collect();
    models.sort_by(|one, other| one.call.cmp(&other.call));
    let ids = source.free_ids();
    Arc::new(move |made| {
        let renewed = |Offer { call, contacts }: &Offer| {
            let call = source.renewed(call, ids[usize::from(made)], made)?;
            let contacts = *contacts;
            Some(Offer { call, contacts })
        };
        models.iter().filter_map(renewed).collect()
    })
}

/// The names of the safety properties that concern the calls of a world.
fn promises(world: &AnyWorld) -> BTreeSet<&'static str> {
    let all = world.properties().iter().chain(&world.set_aside);
    let safety = all.filter(|it| it.kind == Kind::Always && it.name != REFINES);
    safety.map(|it| it.name).collect()
}

/// A world, with the kind that the picture of each node names, such as "coordinator".
struct Source {
    world: AnyWorld,
    kinds: Vec<String>,
}

impl Source {
    fn new(world: AnyWorld) -> Self {
        let nodes = world.print_nodes(&world.booted()).into_iter();
        let kinds = nodes.map(|node| node.picture.unwrap_or_default().kind().to_owned());
        let kinds = kinds.collect();
        Self { world, kinds }
    }

    /// The nodes of this world that are of a kind which a client of `other` calls. A world often
    /// ties a client to one node only to have fewer states.
    fn contacts(&self, other: &Self, client: usize) -> NodeSet {
        let called = other.world.contacts_of(client);
        let is_called = |kind: &String| {
            let mut nodes = (0..).map(NodeId).zip(&other.kinds);
            nodes.any(|(node, its_kind)| called.contains(node) && its_kind == kind)
        };
        let nodes = (0..).map(NodeId).zip(&self.kinds);
        let nodes = nodes.filter(|(_, kind)| is_called(kind));
        nodes.map(|(node, _)| node).collect()
    }

    /// The different calls with this id that the world's `random_calls` draws, if it has any.
    fn drawn(&self, shape: u64, id: CallId) -> Vec<Offer> {
        let mut offers = Vec::new();
        let clients = self.world.scripts.len().max(1);
        for client in 0..clients {
            let contacts = self.contacts(self, client);
            let mut calls = BTreeSet::new();
            for seed in 0..DRAWS {
                let mut draw = Draw {
                    dice: Dice::of_run(seed),
                    shape: Dice::of_run(!shape),
                    id,
                    client,
                    nodes: NodeSet::first(self.world.len()),
                };
                if calls.len() < CHOICES_MAX {
                    calls.extend(self.world.random_call(&mut draw));
                }
            }
            for call in calls {
                add(&mut offers, Offer { call, contacts });
            }
        }
        offers
    }

    /// Adds the scripted calls of `other`, except those that differ from a known one only in the
    /// parts that are [renewed](Self::renewed).
    fn add_calls_of(&self, other: &Self, offers: &mut Vec<Offer>) {
        // In another world, a node of the same kind may play another part.
        let own = (0..self.world.scripts.len().max(1)).map(|client| self.contacts(self, client));
        let callable = own.fold(NodeSet::EMPTY, NodeSet::union);
        for (client, script) in other.world.scripts.iter().enumerate() {
            let contacts = self.contacts(other, client).intersection(callable);
            for call in script.iter().filter(|_| !contacts.is_empty()) {
                if let Some(call) = self.renewed(call, 0, 0) {
                    add(offers, Offer { call, contacts });
                }
            }
        }
    }

    /// A new call like `model`, as the call of a new client after `made` others. Returns `None` if
    /// this world cannot make such a call.
    fn renewed(&self, model: &AnyValue, id: CallId, made: u8) -> Option<AnyValue> {
        let world = &self.world;
        if world.numbers_calls() {
            return Some(world.call_with_id(model, id));
        }
        let number = u64::from(made) + 1;
        // The worlds of one protocol may have different types of calls.
        world.edited_call(model, &|_, _| {})?;
        let old_id = world.id_of_call(model);
        let call = world.edited_call(model, &|path, field| match (path, field) {
            ([.., "call_id"], Field::Number(call_id)) => *call_id = id,
            // The fields of a variant such as `Put(CallId, String)` have no names.
            ([_], Field::Number(call_id)) if old_id == Some(*call_id) => *call_id = id,
            // With the old request id, the call would be a retry.
            (_, Field::Number(part)) if path.contains(&"request_id") => match path.last() {
                Some(&"client") => *part = 100 + number,
                Some(&"serial") => *part = 1,
                Some(_) | None => *part = 0,
            },
            // Time goes on, beyond that of any scripted call.
            ([.., "now"], Field::Number(now)) => *now = 100 + 10 * number,
            // A reader can then tell which write a value comes from, and so can a ghost.
            ([.., "value"] | [.., "value" | "writes", "Some"] | ["Put"], Field::Text(value)) => {
                // If the value is named after its call, the ghost may rely on that.
                let stem = old_id.and_then(|old| value.strip_suffix(&old.to_string()));
                *value = stem.map_or(format!("v{number}"), |stem| format!("{stem}{id}"));
            }
            (_, Field::Number(_) | Field::Text(_)) => {}
        })?;
        // The id may be in some other field.
        let is_new = world.id_of_call(&call).is_none_or(|it| it == id);
        is_new.then_some(call)
    }

    /// An id for each call of a new client.
    fn free_ids(&self) -> Vec<CallId> {
        let world = &self.world;
        let scripted = world.scripts.iter().flatten();
        let used: Vec<CallId> = scripted.filter_map(|it| world.id_of_call(it)).collect();
        let count = usize::from(CALLS_MAX);
        if world.numbers_calls() || !self.drawn(0, 1).is_empty() {
            // As in a simulation, the ids follow the number of scripted calls.
            let ids = world.scripts.iter().flatten().count() as CallId + 1..;
            return ids.filter(|id| !used.contains(id)).take(count).collect();
        }
        // Handwritten ids have a structure. Some ghosts take two calls for attempts at the same
        // operation if their ids are equal modulo 64, and others if they are in one group of eight.
        let mut ids: Vec<CallId> = (2_000..).step_by(9).take(64).collect();
        ids.sort_by_key(|id| used.iter().any(|it| it % 64 == id % 64));
        ids.truncate(count);
        ids
    }
}

fn add(offers: &mut Vec<Offer>, new: Offer) {
    match offers.iter_mut().find(|it| it.call == new.call) {
        Some(known) => known.contacts = known.contacts.union(new.contacts),
        None => offers.push(new),
    }
}
