//! Draws a replica: its status, the quorum that it is gathering, and its log. A request has one
//! colour everywhere, and under it stand its client, that client's boot number and the request's
//! number.

use crate::common::state_view::{colour_of, operation, unless_empty, values, with_facts};
use quorate_checker::calls::MachineOf;
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_machine::NodeId;
use quorate_protocols::consensus::vsr::{Request, Status, Volatile, Vsr};

pub(super) fn draw(node: &Drawn<'_, MachineOf<Vsr>>) -> StateView {
    let Some(memory) = node.volatile else {
        let requests = node.durable.log.requests.iter();
        return StateView::default().row("log", requests.map(request));
    };
    let members = node.machine.machine().members;
    let is_primary = NodeId(memory.view % members.len() as u64) == node.id;
    let log = memory
        .log
        .requests
        .iter()
        .enumerate()
        .map(|(place, entry)| {
            let tile = request(entry).at(place as u64 + 1);
            tile.settled(place < memory.log.commit)
        });
    let acknowledged = memory
        .prepared
        .iter()
        .map(|(backup, op)| Tile::new(format!("{backup}:op{op}")));
    let state_view = with_facts(facts(memory, is_primary)).row("log", log);
    state_view
        .row_if_any("acknowledged", acknowledged)
        .row_if_any("values", values(&memory.store))
}

fn facts(memory: &Volatile, is_primary: bool) -> Vec<Option<String>> {
    let view = Some(format!("view {}", memory.view));
    let mut facts = match &memory.status {
        Status::Normal if is_primary => vec![Some("primary".to_owned()), view],
        Status::Normal => vec![Some("backup".to_owned()), view],
        Status::ViewChange { started, logs } => vec![
            Some("changing view".to_owned()),
            view,
            Some(format!("last normal {}", memory.last_normal)),
            unless_empty("votes", *started).filter(|_| started.len() > 1),
            unless_empty("logs from", logs.keys().copied().collect()),
        ],
        Status::Recovering { responses } => vec![
            Some("recovering".to_owned()),
            unless_empty("answers from", responses.keys().copied().collect()),
        ],
    };
    facts.extend([
        (memory.log.commit > 0).then(|| format!("commit {}", memory.log.commit)),
        unless_empty("timed out", memory.suspecting),
        (!memory.calls.is_empty()).then(|| "call waits".to_owned()),
    ]);
    facts
}

fn request(request: &Request) -> Tile {
    let (boot, number) = request.number;
    Tile::new(operation(&request.operation))
        .note(format!("{}:{boot}#{number}", request.client))
        .colour(colour_of(request))
}
