//! Draws a member: its verdict on each peer, and the timeout after which it suspects that peer.

use crate::common::state_view::{GREEN, RED};
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_protocols::membership::failure_detector::{Detector, Peer, Timer, Verdict};

use crate::common::prelude::*;

pub(super) fn draw(node: &Drawn<'_, Variant<Detector>>) -> StateView {
    let Some(volatile) = node.volatile else {
        return StateView::default();
    };
    let tile = |id: NodeId, peer: &Peer| {
        let timer = Timer::Silence {
            peer: id,
            mistakes: peer.mistakes,
        };
        let timeout = node.machine.delay(&timer).start.as_millis();
        Tile::new(id).note(format!("timeout {timeout}"))
    };
    let with = |verdict| {
        let peers = volatile.peers.iter();
        peers
            .filter(move |(_, peer)| peer.verdict == verdict)
            .map(|(id, peer)| tile(*id, peer))
    };
    StateView::default()
        .row_if_any(
            "trusts",
            with(Verdict::Trusted).map(|tile| tile.colour(GREEN)),
        )
        .row_if_any(
            "suspects",
            with(Verdict::Suspected).map(|tile| tile.colour(RED)),
        )
}
