//! Draws a node of the database: its ring, the versions that it stores, and what it keeps besides
//! them. A version has the colour of its stamp, and `x=∅` is a tombstone.

use std::collections::BTreeSet;

use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_checker::variant::Variant;
use quorate_common_models::picture::{assignment, list, nodes, row_if_any, short};
use quorate_machine::{NodeId, NodeSet};
use quorate_storage::database::{Cell, Database, Durable, Placement, Version};
use quorate_storage::rebalance::{Rebalance, Step, View};

use super::KEY;

pub(super) fn draw(node: &Drawn<'_, Variant<Database>>) -> Picture {
    of_database(node.machine.machine(), node.durable)
}

/// The picture of a node whose ring changes. The node is drawn with the ring that it knows.
pub(crate) fn of_rebalance(node: &Drawn<'_, Variant<Rebalance>>) -> Picture {
    let rebalance = node.machine.machine();
    let database = rebalance.database_for(&rebalance.view(node.durable));
    of_database(&database, &node.durable.database)
}

/// The picture of a node with this configuration and this disk.
pub(super) fn of_database(database: &Database, durable: &Durable) -> Picture {
    let me = database.me;
    let cells = durable.table.cells.iter();
    let stored = cells.flat_map(|(key, cell)| versions(key, cell, ""));
    let stored = stored.map(|tile| tile.settled(true));
    let picture = match &database.placement {
        Placement::Full(replicas) if replicas.contains(me) => {
            Picture::new(format!("one of the replicas {replicas}")).row("stores", stored)
        }
        Placement::Full(_) => row_if_any(Picture::new("coordinator"), "stores", stored),
        Placement::Ring(view, _) => {
            let is_member = [view.old(), view.next()].map(|ring| ring.members().contains(me));
            let role = match is_member {
                [true, true] => "member",
                [false, true] => "joining",
                [true, false] => "leaving",
                [false, false] => "no member",
            };
            Picture::new(format!("{role}, {:?}", view.stage()))
                .row("ring", ring(view, me, durable))
                .row("stores", stored)
        }
    };
    row_if_any(picture, "keeps", kept(durable))
}

/// The ring, unrolled from its lowest token. Ranges with the same replicas share one tile, which
/// names the replicas that answer reads. Its note has the further nodes that get writes during a
/// change, and the keys that lie in it. Only the ranges that `me` replicates are coloured.
fn ring(view: &View, me: NodeId, durable: &Durable) -> Vec<Tile> {
    let tokens = view.old().tokens().chain(view.next().tokens());
    let mut groups: Vec<(NodeSet, NodeSet)> = Vec::new();
    for (token, _) in tokens.collect::<BTreeSet<_>>() {
        let group = (
            view.old().replica_set(token),
            view.next().replica_set(token),
        );
        if !groups.contains(&group) {
            groups.push(group);
        }
    }
    let stored = durable.table.cells.keys().map(String::as_str);
    let keys: BTreeSet<&str> = stored.chain([KEY]).collect();
    let tiles = (0..).zip(groups).map(|(colour, (old, new))| {
        let readers = match view.stage().step {
            Step::Settled | Step::Announced => old,
            Step::Switched => new,
        };
        let further = old.union(new).difference(readers);
        let further = further.iter().map(|node| format!("+{node}"));
        let inside = keys.iter().filter(|key| {
            let writers = view.writers(key);
            (writers.old, writers.new) == (old, new)
        });
        let note = list(further.chain(inside.map(|key| short(key))));
        let tile = Tile::new(nodes(readers)).note(note).settled(old == new);
        if old.union(new).contains(me) {
            tile.colour(colour)
        } else {
            tile
        }
    });
    tiles.collect()
}

/// The hints for other replicas, the Paxos state of each key, and the fences of collections.
fn kept(durable: &Durable) -> Vec<Tile> {
    let mut tiles = Vec::new();
    for hint in durable.hints.values() {
        let remark = format!(", hint for {}", nodes(hint.missing));
        for (key, cell) in &hint.writes {
            tiles.extend(versions(key, cell, &remark));
        }
    }
    for (key, promise) in &durable.promises {
        let promised = Tile::new(format!("promise {}", short(key)));
        tiles.push(promised.note(format!("{:?}", promise.promised)));
        if let Some(accepted) = &promise.accepted
            && let Some(open) = &accepted.version
        {
            tiles.push(version(key, open, "").note(format!("accepted in {:?}", accepted.ballot)));
        }
    }
    let fences = durable.fences.values();
    tiles.extend(fences.map(|fence| Tile::new("fence").note(format!("{:?}", fence.upto))));
    tiles
}

/// A tile for each version in a cell. `remark` follows the stamp or the dot in its note.
fn versions(key: &str, cell: &Cell, remark: &str) -> Vec<Tile> {
    match cell {
        Cell::Empty => Vec::new(),
        Cell::Last(last) => vec![version(key, last, remark)],
        Cell::Siblings(siblings) => {
            let tiles = siblings.versions().iter().map(|sibling| {
                let dot = sibling.dot;
                Tile::new(assignment(key, sibling.value.as_deref()))
                    .note(format!("{dot:?}{remark}"))
                    .colour(dot.counter.wrapping_mul(3).wrapping_add(dot.node.0))
            });
            tiles.collect()
        }
    }
}

fn version(key: &str, version: &Version, remark: &str) -> Tile {
    let stamp = version.stamp;
    let time = stamp.time.physical.wrapping_add(stamp.time.counter.into());
    Tile::new(assignment(key, version.value.as_deref()))
        .note(format!("{stamp:?}{remark}"))
        .colour(time.wrapping_add(stamp.writer.0))
}
