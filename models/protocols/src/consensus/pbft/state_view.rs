//! Draws a node of PBFT: the batch and the phase in each slot of its view, the votes that it has
//! gathered, the certificates that it keeps from earlier views, and the calls that wait at it. A
//! batch has the colour of its digest, and `#1` is a sequence number.

use crate::common::state_view::{list, operation, unless_zero, values, with_facts};
use quorate_checker::state_view::{Drawn, StateView, Tile, nodes};
use quorate_checker::value::fingerprint;
use quorate_checker::variant::Variant;
use quorate_machine::NodeSet;
use quorate_papers_models::state_view::aligned;
use quorate_protocols::consensus::pbft::{
    Batch, Digest, Durable, Keys, Request, Sequence, Signed, Stage, ViewStatus, Volatile, Votes,
};

use super::Replica;

/// A function that gives the text of a request.
type Naming = fn(&Signed<Request>) -> String;

/// The state view of a node, in which a request shows only its operation.
pub(crate) fn draw(node: &Drawn<'_, Variant<Replica>>) -> StateView {
    of_node(node, |request| operation(&request.value.operation))
}

/// The state view of a node in a model about clients. A request shows its signer and its id too, as
/// in `n4c0#1:x=A`.
pub(super) fn draw_with_request_ids(node: &Drawn<'_, Variant<Replica>>) -> StateView {
    of_node(node, |request| {
        let id = request.value.request_id;
        let text = operation(&request.value.operation);
        format!("{}c{}#{}:{text}", request.by, id.client, id.serial)
    })
}

fn of_node(node: &Drawn<'_, Variant<Replica>>, name: Naming) -> StateView {
    let waiting = node
        .volatile
        .into_iter()
        .flat_map(|volatile| volatile.waiting.values());
    let calls = waiting.map(|call| {
        let answered: NodeSet = call
            .answers
            .keys()
            .chain(call.readings.keys())
            .copied()
            .collect();
        let tile = Tile::new(name(&call.request));
        if answered.is_empty() {
            return tile;
        }
        tile.note(format!("answers{}", nodes(answered)))
    });
    let state_view = if node.machine.machine().sizes.replicas.contains(node.id) {
        of_replica(node, name).of_kind("replica")
    } else {
        StateView::default().of_kind("client")
    };
    state_view.row_if_any("calls", calls)
}

fn of_replica(node: &Drawn<'_, Variant<Replica>>, name: Naming) -> StateView {
    let replica = node.machine.machine();
    let durable = node.durable;
    let slots = durable.slots.iter().map(|(sequence, slot)| {
        let phase = match slot.stage {
            Stage::PrePrepared => "pre-prepared",
            Stage::Prepared => "prepared",
            Stage::Committed => "committed",
        };
        let tile = batch(replica, durable, slot.digest, name).note(phase);
        (sequence.0, tile.settled(slot.stage == Stage::Committed))
    });
    let certified = durable
        .certificates
        .values()
        .map(|certificate| certificate.assignment);
    let earlier: Vec<_> = certified
        .filter(|assignment| assignment.view != durable.view)
        .map(|assignment| {
            let tile = batch(replica, durable, assignment.digest, name);
            (
                assignment.sequence.0,
                tile.note(format!("view{}", assignment.view.0)),
            )
        })
        .collect();
    let mut state_view = with_facts(facts(node)).row("slots", aligned(slots, durable.low().0));
    if !earlier.is_empty() {
        state_view = state_view.row("certificates", aligned(earlier, durable.low().0));
    }
    if let Some(memory) = node.volatile {
        state_view = with_votes(state_view, memory);
        let pending = memory
            .pending
            .values()
            .map(|request| Tile::new(name(request)));
        state_view = state_view.row_if_any("pending", pending);
    }
    state_view.row_if_any("values", values(&durable.service.values))
}

fn facts(node: &Drawn<'_, Variant<Replica>>) -> [Option<String>; 7] {
    let durable = node.durable;
    let is_primary = node.machine.machine().sizes.primary(durable.view) == node.id;
    let role = match durable.status {
        ViewStatus::Changing => "changing view",
        ViewStatus::Active if is_primary => "primary",
        ViewStatus::Active => "backup",
    };
    let fetching = node
        .volatile
        .and_then(|volatile| volatile.fetching.as_ref());
    let loans = node
        .volatile
        .map(|volatile| &volatile.loans)
        .filter(|loans| !loans.is_empty());
    let failed_views = node.volatile.map_or(0, |volatile| volatile.failed_views);
    [
        Some(role.to_owned()),
        Some(format!("view {}", durable.view.0)),
        unless_zero("executed", durable.service.executed.0),
        unless_zero("stable checkpoint", durable.low().0),
        unless_zero("failed views", failed_views.into()),
        fetching
            .map(|fetching| format!("fetching state {}", fetching.stable.checkpoint.sequence.0)),
        loans.map(|loans| format!("state to {}", list(loans.keys()))),
    ]
}

/// Adds a row for each kind of vote that the replica is gathering.
fn with_votes(state_view: StateView, memory: &Volatile) -> StateView {
    let tile = |sequence: &Sequence, voters: NodeSet| {
        (!voters.is_empty()).then(|| Tile::new(format!("#{}:{}", sequence.0, nodes(voters))))
    };
    let gathered = |voters: fn(&Votes) -> NodeSet| -> Vec<Tile> {
        let votes = memory.votes.iter();
        let tiles = votes.filter_map(|(sequence, votes)| tile(sequence, voters(votes)));
        tiles.collect()
    };
    let prepares = gathered(|votes| votes.prepares.keys().copied().collect());
    let commits = gathered(|votes| votes.commits);
    let checkpoints = memory
        .checkpoints
        .iter()
        .filter_map(|(sequence, by)| tile(sequence, by.keys().copied().collect()));
    let changes = memory
        .view_changes
        .iter()
        .map(|(by, change)| Tile::new(format!("{by}→view{}", change.value.view.0)));
    state_view
        .row_if_any("prepares", prepares)
        .row_if_any("commits", commits)
        .row_if_any("checkpoints", checkpoints)
        .row_if_any("view-changes", changes)
}

/// The requests that a digest stands for. If the replica lacks them, two hexadecimal digits tell
/// different digests apart.
fn batch(replica: &Replica, durable: &Durable, digest: Digest, name: Naming) -> Tile {
    let text = match durable.batches.get(&digest) {
        _ if digest == replica.keys.digest(&Batch::default()) => "null".to_owned(),
        Some((_, batch)) => list(batch.0.iter().map(name)),
        None => format!("missing:{:02x}", fingerprint(&digest) & 0xff),
    };
    Tile::new(text).colour(digest.0.into_iter().map(u64::from).sum())
}
