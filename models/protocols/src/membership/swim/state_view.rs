//! Draws a member of SWIM: its own incarnation, its probe, and its view of the others, each in the
//! colour of its status and with the incarnation under it.

use crate::common::state_view::{BLUE, GREEN, RED, YELLOW, list, with_facts};
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_checker::variant::Variant;
use quorate_machine::NodeId;
use quorate_protocols::membership::swim::{MemberState, Status, Swim, Volatile};

pub(super) fn draw(node: &Drawn<'_, Variant<Swim>>) -> StateView {
    let Some(memory) = node.volatile else {
        return StateView::default();
    };
    let own = memory.view.get(&node.id);
    let probe = memory.probe.as_ref();
    let helpers = probe
        .map(|probe| &probe.asked)
        .filter(|asked| !asked.is_empty());
    let state_view = with_facts([
        own.map(|own| format!("incarnation {}", own.incarnation)),
        own.and_then(|own| (own.status == Status::Left).then(|| "has left".to_owned())),
        probe.map(|probe| format!("probing {}", probe.target)),
        helpers.map(|asked| format!("asked {}", list(asked))),
        (!memory.updates.is_empty()).then(|| format!("spreads {}", list(memory.updates.keys()))),
    ]);
    let relays = memory.relays.iter().filter_map(|(asker, relay)| {
        let target = relay.target?;
        Some(Tile::new(format!("{asker}→{target}")))
    });
    state_view
        .row("view", view(node.id, memory))
        .row_if_any("relays", relays)
}

/// A tile for each other member that `me` knows.
pub(crate) fn view(me: NodeId, memory: &Volatile) -> Vec<Tile> {
    let others = memory.view.iter().filter(|(id, _)| **id != me);
    others.map(|(id, state)| member(*id, *state)).collect()
}

fn member(id: NodeId, state: MemberState) -> Tile {
    let (status, colour) = match state.status {
        Status::Alive => ("alive", GREEN),
        Status::Suspect => ("suspect", YELLOW),
        Status::Dead => ("dead", RED),
        Status::Left => ("left", BLUE),
    };
    let note = match state.confirmations {
        0 => format!("inc{}", state.incarnation),
        count => format!("inc{},confirmed×{count}", state.incarnation),
    };
    let tile = Tile::new(format!("{id}:{status}")).note(note);
    tile.colour(colour)
}
