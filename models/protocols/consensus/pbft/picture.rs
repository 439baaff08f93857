//! Draws a node of PBFT: the batch and the phase in each slot of its view, the certificates that it
//! keeps from earlier views, and the calls that wait at it. A batch has the colour of its digest.

use std::collections::BTreeMap;

use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_checker::variant::Variant;
use quorate_common_models::picture::{keyspace, list, operation, row_if_any};
use quorate_consensus::pbft::{
    Batch, Digest, Durable, Keys, Request, Sequence, Signed, Stage, ViewStatus,
};

use super::Replica;

/// The last sequence number up to which slots line up. A Byzantine primary may use any number.
const ALIGNED_MAX: u64 = 8;

pub(super) fn draw(node: &Drawn<'_, Variant<Replica>>) -> Picture {
    let replica = node.machine.machine();
    let waiting = node.volatile.into_iter().flat_map(|it| it.waiting.values());
    let calls = waiting.map(|call| {
        let answers = call.answers.len() + call.readings.len();
        Tile::new(request(&call.request)).note(format!("answers: {answers}"))
    });
    let picture = if replica.sizes.replicas.contains(node.id) {
        of_replica(replica, node.durable)
    } else {
        Picture::new("client")
    };
    row_if_any(picture, "calls", calls)
}

fn of_replica(replica: &Replica, durable: &Durable) -> Picture {
    let view = durable.view;
    let role = match durable.status {
        ViewStatus::Changing => "changing to",
        ViewStatus::Active if replica.sizes.primary(view) == replica.me => "primary of",
        ViewStatus::Active => "backup in",
    };
    let slots = durable.slots.iter().map(|(sequence, slot)| {
        let phase = match slot.stage {
            Stage::PrePrepared => "pre-prepared",
            Stage::Prepared => "prepared",
            Stage::Committed => "committed",
        };
        let tile = batch(replica, durable, slot.digest).note(phase);
        (*sequence, tile.settled(slot.stage == Stage::Committed))
    });
    let certified = durable.certificates.values().map(|it| it.assignment);
    let earlier = certified.filter(|it| it.view != view).map(|it| {
        let tile = batch(replica, durable, it.digest);
        (it.sequence, tile.note(format!("in {:?}", it.view)))
    });
    let earlier: BTreeMap<Sequence, Tile> = earlier.collect();
    let executed = durable.service.executed.0;
    let mut picture = Picture::new(format!("{role} {view:?}, executed {executed}"))
        .row("slots", aligned(slots.collect(), durable.low()));
    if !earlier.is_empty() {
        picture = picture.row("prepared", aligned(earlier, durable.low()));
    }
    row_if_any(picture, "values", keyspace(&durable.service.values))
}

/// Puts each tile at the position of its sequence number, and fills the gaps. `stable` is the last
/// stable checkpoint. A tile beyond [`ALIGNED_MAX`] follows one that gives its number.
fn aligned(mut tiles: BTreeMap<Sequence, Tile>, stable: Sequence) -> Vec<Tile> {
    let far = tiles.split_off(&Sequence(ALIGNED_MAX + 1));
    let last = tiles.keys().copied().fold(stable, Sequence::max);
    let near = (1..=last.0.min(ALIGNED_MAX)).map(|number| match tiles.remove(&Sequence(number)) {
        Some(tile) => tile,
        None if number <= stable.0 => Tile::new("…").note("checkpoint").settled(true),
        None => Tile::new("–"),
    });
    let numbered = |(sequence, tile)| [Tile::new(format!("{sequence:?}:")), tile];
    near.chain(far.into_iter().flat_map(numbered)).collect()
}

/// The requests that a digest stands for, or the digest itself if the replica lacks them.
fn batch(replica: &Replica, durable: &Durable, digest: Digest) -> Tile {
    let text = match durable.batches.get(&digest) {
        Some((_, batch)) => list(batch.0.iter().map(request)),
        None if digest == replica.keys.digest(&Batch::default()) => "null".to_owned(),
        None => format!("{digest:?}"),
    };
    Tile::new(text).colour(digest.0.into_iter().map(u64::from).sum())
}

/// A request with its signer and its id, such as `x=A n4c0#1`.
fn request(request: &Signed<Request>) -> String {
    let text = operation(&request.value.operation);
    format!("{text} {}{:?}", request.by, request.value.request_id)
}
