//! Draws a node of the database: its stored versions, its hints (writes kept for replicas that
//! missed them), its Paxos state, and the operations that it coordinates, each with the replicas
//! that have answered.
//!
//! A [`Tile`] is one small labelled box in a row of the drawing. A *cell* is a replica's value or
//! tombstone for one key, and a *stamp* is a timestamp. A *collection* is one round of garbage
//! collection of tombstones. A *fence* is the stamp of the latest collection in which a replica has
//! taken part. The replica rejects earlier ballots and collections.

use crate::common::state_view::{list, operation, short};
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_checker::variant::Variant;
use quorate_protocols::storage::database::{
    Answer, Cell, Database, Durable, Level, Pending, Phase, Stamp, Task, Transaction, Version,
    Volatile,
};

use crate::storage::state_view::{
    captioned, fact_about, in_memory, reading, request_ids, tally, written,
};

pub(super) fn draw(node: &Drawn<'_, Variant<Database>>) -> StateView {
    of_node(node.machine.machine(), node.durable, node.volatile)
}

/// The state view of a node. `volatile` is `None` while the node is down.
pub(crate) fn of_node(
    database: &Database,
    durable: &Durable,
    volatile: Option<&Volatile>,
) -> StateView {
    let is_replica = database.placement.members().contains(database.me);
    let kind = if is_replica { "replica" } else { "coordinator" };
    let state_view = captioned([suspicion(volatile)]).of_kind(kind);
    with_state(state_view, durable, volatile)
}

/// The part of the caption that lists the suspected nodes, if there are any.
pub(crate) fn suspicion(volatile: Option<&Volatile>) -> Option<String> {
    fact_about("suspects", volatile?.suspects)
}

/// Adds the rows of a node's disk and memory.
pub(crate) fn with_state(
    mut state_view: StateView,
    durable: &Durable,
    volatile: Option<&Volatile>,
) -> StateView {
    let cells = durable.table.cells.iter();
    let stored = cells.flat_map(|(key, cell)| versions(key, cell));
    let hints = durable.hints.values().flat_map(|hint| {
        let writes = hint
            .writes
            .iter()
            .flat_map(|(key, cell)| versions(key, cell));
        writes.map(|tile| tile.note(tally("for", hint.missing)))
    });
    let fences = durable.fences.values().map(|fence| {
        // `swept` is set once a collection has removed something at this replica.
        let note = if fence.swept.is_some() { "swept" } else { "" };
        Tile::new(format!("{:?}", fence.upto)).note(note)
    });
    state_view = state_view
        .row_if_any("stores", stored.map(|tile| tile.settled(true)))
        .row_if_any("hints", hints)
        .row_if_any("fence", fences);
    state_view = with_transactions(state_view, durable, volatile);
    let Some(volatile) = volatile else {
        return state_view;
    };
    let collections = volatile.collections.values().flat_map(|collection| {
        let cells = collection.cells.iter();
        let garbage = cells.map(|(key, _)| Tile::new(short(key)));
        garbage.map(|tile| tile.note(tally("awaits", collection.missing)))
    });
    // A ticket is a coordinator's place in the replica's queue for a key, and its bid holds its
    // ballot. The replica delays a ballot until the earlier ones have ended.
    let tickets = volatile.queues.values().flatten();
    let delayed = tickets
        .filter(|ticket| ticket.answer == Answer::Delayed)
        .map(|ticket| Tile::new(format!("{:?}", ticket.bid.ballot)));
    state_view = state_view
        .row_if_any("collecting", collections)
        .row_if_any("delayed", delayed);
    let pending = volatile.pending.values().flat_map(of_operation);
    state_view.row_if_any("pending", pending)
}

/// Adds the state of the acceptor, and all that the newest version of each key remembers: the
/// ancestors that other coordinators have made, and the request ids of commands.
fn with_transactions(
    state_view: StateView,
    durable: &Durable,
    volatile: Option<&Volatile>,
) -> StateView {
    let promises = || durable.promises.iter();
    let promised = promises()
        .map(|(key, promise)| Tile::new(format!("{}:{:?}", short(key), promise.promised)));
    let accepted = promises().filter_map(|(key, promise)| {
        let accepted = promise.accepted.as_ref()?;
        // Once a proposal is stored, the acceptor keeps only its ballot.
        let stored = durable
            .table
            .cells
            .get(key)
            .and_then(Cell::version)
            .filter(|version| version.stamp == accepted.ballot);
        let tile = match accepted.version.as_ref().or(stored) {
            Some(version) => written(key, version.value.as_deref()),
            None => Tile::new(format!("{}:closed", short(key))),
        };
        Some(tile.note(format!("{:?}", accepted.ballot)))
    });
    let is_open = |key: &String| {
        let promise = durable.promises.get(key);
        promise.is_some_and(|promise| promise.open_version().is_some())
    };
    let open = promises().filter_map(|(_, promise)| promise.open_version());
    let cells = durable.table.cells.iter().filter(|(key, _)| !is_open(key));
    let stored = cells.filter_map(|(_, cell)| cell.version());
    let newest: Vec<&Version> = open.chain(stored).collect();
    let ids = newest.iter().filter_map(|version| version.completions());
    let expired = volatile.and_then(|volatile| in_memory(&volatile.expired));
    state_view
        .row_if_any("promised", promised)
        .row_if_any("accepted", accepted)
        .row_if_any(
            "ancestors",
            newest.iter().flat_map(|version| ancestors(version)),
        )
        .row_if_any("ids", ids.flat_map(request_ids).chain(expired))
}

/// A tile for the latest ancestor of `version` that each other coordinator has made. From these, a
/// coordinator learns whether its earlier proposal took effect. They are left out if the version
/// has `completions` (stored replies by request id), which give the same information.
fn ancestors(version: &Version) -> Vec<Tile> {
    let lineage = version
        .lineage
        .iter()
        .filter(|lineage| lineage.completions.is_empty());
    let made = lineage.flat_map(|lineage| lineage.made.iter());
    let stamps = made.map(|(&writer, &time)| Stamp { time, writer });
    let others = stamps.filter(|stamp| stamp.writer != version.stamp.writer);
    others
        .map(|stamp| Tile::new(format!("{stamp:?}")))
        .collect()
}

/// The tiles of an operation. Their note names its level, unless that is QUORUM.
fn of_operation(pending: &Pending) -> Vec<Tile> {
    let found = |key: &str, cell: &Cell| {
        let values = list(cell.values());
        reading(key, Some(if cell.is_tombstone() { "∅" } else { &values }))
    };
    let (tiles, mut note) = match &pending.task {
        Task::Write(write) => {
            let tiles = write
                .writes
                .iter()
                .flat_map(|(key, cell)| versions(key, cell));
            (tiles.collect(), tally("acks", write.stored))
        }
        Task::Read(read) => {
            let tile = found(&read.key, &read.cell);
            (vec![tile], tally("heard", read.answered))
        }
        Task::Repair(repair) => {
            let tile = found(&repair.key, &repair.cell);
            (vec![tile], tally("repaired", repair.holders))
        }
        Task::Transact(transaction) => return vec![of_transaction(transaction)],
    };
    if pending.level != Level::Quorum {
        note += &format!("/{}", pending.level);
    }
    tiles.into_iter().map(|tile| tile.note(&note)).collect()
}

/// A transaction shows its commands until it proposes a version, and then that version.
fn of_transaction(transaction: &Transaction) -> Tile {
    let key = &transaction.key;
    let commands = if transaction.commands.is_empty() {
        Tile::new(format!("finish:{}", short(key)))
    } else {
        Tile::new(list(
            transaction
                .commands
                .iter()
                .map(|command| operation(&command.operation)),
        ))
    };
    let tile = match &transaction.phase {
        Phase::Wait => commands.note("queued"),
        Phase::Prepare { promised, .. } => commands.note(tally("promises", *promised)),
        // The coordinator is asking the replicas for expired records of request ids.
        Phase::Recall { answered, .. } => commands.note(tally("recalled", *answered)),
        Phase::Propose { version, accepted } => {
            let value = version
                .as_ref()
                .and_then(|version| version.value.as_deref());
            written(key, value).note(tally("accepts", *accepted))
        }
        Phase::Commit { version, stored } => {
            let tile = written(key, version.value.as_deref());
            tile.note(tally("commits", *stored)).settled(true)
        }
    };
    if transaction.is_preempted {
        tile.note("preempted")
    } else {
        tile
    }
}

/// A tile for each version in a cell, with its stamp or, for a sibling (a concurrent version), its
/// dot: the node and counter that identify the write.
fn versions(key: &str, cell: &Cell) -> Vec<Tile> {
    match cell {
        Cell::Empty => Vec::new(),
        Cell::Last(last) => {
            vec![written(key, last.value.as_deref()).note(format!("{:?}", last.stamp))]
        }
        Cell::Siblings(siblings) => {
            let siblings = siblings.versions().iter();
            let tiles = siblings.map(|sibling| {
                written(key, sibling.value.as_deref()).note(format!("{:?}", sibling.dot))
            });
            tiles.collect()
        }
    }
}
