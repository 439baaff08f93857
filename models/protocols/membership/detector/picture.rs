//! Draws the cluster: a row for each member, with its verdict on each peer. Under a trusted peer
//! stand the ticks for which it has been silent, and the timeout after which it will be suspected.

use quorate_checker::clocks::{SystemModel, TimedCluster, TimedNodeOf};
use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_common_models::picture::{GREEN, RED};
use quorate_membership::detector::{Detector, Timer, Verdict};

use super::partially_synchronous::PartiallySynchronous;
use crate::prelude::*;

pub(super) fn draw(node: &Drawn<'_, TimedCluster<PartiallySynchronous>>) -> Picture {
    let mut picture = Picture::default().of_kind("cluster");
    let Some(cluster) = node.volatile else {
        return picture;
    };
    for (id, machine) in &node.machine.machines {
        let tiles = match PartiallySynchronous::member(cluster, *id) {
            Some(member) => verdicts(machine, member),
            None => vec![Tile::new("crashed").settled(true)],
        };
        picture = picture.row(&id.to_string(), tiles);
    }
    picture
}

fn verdicts(machine: &Variant<Detector>, member: &TimedNodeOf<Detector>) -> Vec<Tile> {
    let silence = |of: NodeId| {
        let mut timers = member.timers.running();
        let (timer, left) = timers
            .find(|(timer, _)| matches!(timer, Timer::Silence { peer, .. } if *peer == of))?;
        let timeout = machine.delay(timer).start.as_millis();
        let silent = timeout.saturating_sub(left.least.into());
        Some(format!("silent:{silent}/{timeout}"))
    };
    let peers = member.volatile.peers.iter();
    let tiles = peers.map(|(id, peer)| match peer.verdict {
        Verdict::Trusted => Tile::new(format!("trusts:{id}"))
            .note(silence(*id).unwrap_or_default())
            .colour(GREEN),
        Verdict::Suspected => Tile::new(format!("suspects:{id}")).colour(RED),
    });
    tiles.collect()
}
