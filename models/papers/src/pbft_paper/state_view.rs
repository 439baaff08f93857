//! Draws a replica: the request and the phase at each sequence number of its view, the certificates
//! that it keeps from earlier views, and the requests that it has executed. As a client, it has the
//! results that replicas have reported.

use quorate_checker::calls::MachineOf;
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_papers::pbft::{Digest, Operation, Pbft, Phase, primary};

use crate::state_view::{aligned, colour};

pub(super) fn draw(replica: &Drawn<'_, MachineOf<Pbft>>) -> StateView {
    let durable = replica.durable;
    let role = if !durable.is_active() {
        "changing view"
    } else if primary(replica.machine.machine().members, durable.view) == replica.id {
        "primary"
    } else {
        "backup"
    };
    let mut caption = format!("{role}, view {}", durable.view);
    if durable.counter != 0 {
        caption += &format!(", counter {}", durable.counter);
    }
    let log = durable.log.iter().filter_map(|(sequence, entry)| {
        let phase = match entry.phase {
            Phase::Preparing => "pre-prepared",
            Phase::Prepared => "prepared",
            Phase::CommittedLocal => "committed",
        };
        let is_committed = entry.phase == Phase::CommittedLocal;
        let tile = request(&durable.accepted(*sequence)?.digest);
        Some((*sequence, tile.note(phase).settled(is_committed)))
    });
    let certified = durable
        .prepared
        .values()
        .map(|certificate| &certificate.pre_prepare.value.0);
    let earlier = certified
        .filter(|assignment| assignment.view != durable.view)
        .map(|assignment| {
            let tile = request(&assignment.digest).note(format!("view{}", assignment.view));
            (assignment.sequence, tile)
        });
    let executed = durable
        .executed
        .iter()
        .map(|digest| request(digest).settled(true));
    let memory = replica.volatile;
    let view_changes = memory
        .into_iter()
        .flat_map(|volatile| &volatile.view_changes)
        .filter(|(sender, _)| **sender != replica.id)
        .map(|(sender, signed)| Tile::new(format!("{sender}:view{}", signed.value.view)));
    let results = memory
        .and_then(|volatile| volatile.call.as_ref())
        .into_iter()
        .flat_map(|call| &call.results)
        .map(|(sender, result)| Tile::new(format!("{sender}:{result}")).colour(*result));
    let state_view = StateView::new(caption).row("log", aligned(log, 0));
    state_view
        .row_if_any("prepared", aligned(earlier, 0))
        .row_if_any("executed", executed)
        .row_if_any("view-changes", view_changes)
        .row_if_any("replies", results)
}

/// A request with its client and its timestamp, such as `n0#1:+1`, in a colour of its own.
fn request(digest: &Digest) -> Tile {
    let Digest::Of(request) = digest else {
        return Tile::new("null");
    };
    let operation = match request.value.operation {
        Operation::Read => "read".to_owned(),
        Operation::Add(number) => format!("+{number}"),
    };
    let text = format!("{}#{}:{operation}", request.by, request.value.timestamp);
    Tile::new(&text).colour(colour(&text))
}
