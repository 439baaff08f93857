//! Draws the cluster: the links that are cut, and a row for each node with its status and the nodes
//! that it hears. The nodes are named by letters, as in the steps of a trace.

use quorate_checker::clocks::TimedCluster;
use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_common_models::picture::{BLUE, GREEN, RED, YELLOW, list, with_facts};
use quorate_membership::split_brain::Status;

use super::synchronous::{Synchronous, TimedState, with_letters};
use crate::prelude::*;

pub(super) fn draw(node: &Drawn<'_, TimedCluster<Synchronous>>) -> Picture {
    let Some(cluster) = node.volatile else {
        return Picture::default().of_kind("cluster");
    };
    let model = &node.machine.model;
    let cut = cluster.cut.and_then(|index| usize::try_from(index).ok());
    let mut picture = match cut.and_then(|index| model.cuts.get(index)) {
        Some(cut) => with_facts(cut_links(cut, model.nodes).map(Some)),
        None => Picture::new("all links work"),
    };
    for (id, member) in model.nodes.iter().zip(&cluster.nodes) {
        let heard = member.volatile.reports.keys().copied().chain([id]);
        let mut report = Tile::new(format!("hears{}", letters(heard.collect())));
        if member.volatile.settled.contains(id) {
            report = report.note("settled");
        }
        let mut tiles = vec![status(member.volatile.status), report];
        if !model.changes.is_empty() {
            tiles.extend(roster(member));
        }
        picture = picture.row(&with_letters(id.to_string()), tiles);
    }
    picture.of_kind("cluster")
}

/// The links that a cut blocks, with one fact for all nodes that miss the same senders.
fn cut_links(cut: &Cut, all: NodeSet) -> impl Iterator<Item = String> + use<> {
    let mut receivers: BTreeMap<NodeSet, NodeSet> = BTreeMap::new();
    for to in all {
        let senders: NodeSet = all.iter().filter(|from| cut.blocks(*from, to)).collect();
        if !senders.is_empty() {
            let group = receivers.entry(senders).or_insert(NodeSet::EMPTY);
            *group = group.union(to.into());
        }
    }
    let links = receivers.into_iter();
    links.map(|(from, to)| format!("cut {}→{}", letters(from), letters(to)))
}

fn status(status: Status) -> Tile {
    match status {
        Status::Whole => Tile::new("serves").colour(GREEN),
        Status::Undecided => Tile::new("serves").note("undecided").colour(YELLOW),
        Status::Stays => Tile::new("serves").note("stays").colour(YELLOW),
        Status::TookOver(side) => Tile::new("took-over")
            .note(letters(side))
            .colour(BLUE)
            .settled(true),
        Status::Aside => Tile::new("aside").colour(RED),
    }
}

/// The members that a node knows, by their stage.
fn roster(member: &TimedState) -> impl Iterator<Item = Tile> + use<> {
    let roster = member.durable.roster();
    let stages = [
        ("members", roster.up),
        ("joining", roster.joining),
        ("leaving", roster.leaving),
    ];
    let occupied = stages.into_iter().filter(|(_, nodes)| !nodes.is_empty());
    occupied.map(|(stage, nodes)| Tile::new(format!("{stage}{}", letters(nodes))).settled(true))
}

/// A set of nodes, such as `{A,C}`.
fn letters(nodes: NodeSet) -> String {
    with_letters(format!("{{{}}}", list(nodes.iter())))
}
