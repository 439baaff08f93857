//! Draws the server with the requests of the current time slot and the executed ones, each in the
//! colour of its client, and a client with the stage of its request.

use crate::common::state_view::{unless_zero, with_facts};
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_protocols::clients::backoff::{Backoff, Stage};

use crate::common::prelude::*;

pub(super) fn draw(node: &Drawn<'_, Variant<Backoff>>) -> StateView {
    if node.id == node.machine.machine().server {
        let request = |(client, _): &(NodeId, u64)| Tile::new(client).colour(client.0);
        let slot = node
            .volatile
            .into_iter()
            .flat_map(|volatile| &volatile.slot);
        let state_view = StateView::default().of_kind("server");
        let executed = node
            .durable
            .done
            .keys()
            .map(|request_id| request(request_id).settled(true));
        return state_view
            .row("slot", slot.map(request))
            .row_if_any("executed", executed);
    }
    let (stage, doublings) = match node.volatile.and_then(|volatile| volatile.call.as_ref()) {
        Some((_, Stage::Tries(doublings))) => ("request sent", *doublings),
        Some((_, Stage::Waits(doublings))) => ("backs off", *doublings),
        None => ("no call", 0),
    };
    let doublings = unless_zero("doublings", doublings.into());
    with_facts([Some(stage.to_owned()), doublings]).of_kind("client")
}
