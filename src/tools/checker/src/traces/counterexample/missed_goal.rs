//! Names the nodes that are concerned when a run misses the goal of a liveness property.
//!
//! A goal is a plain `bool`. So the nodes on which it depends are found by trying it on the last
//! state, with some nodes replaced.

use quorate_checker_core::tooling::{Cause, Condition, DynModel, DynNode, Log, quietly};
use quorate_drawing::compact;
use quorate_drawing::text::enumeration;
use quorate_machine::{NodeId, NodeSet};

use crate::state::ModelState;

/// The most nodes whose states are tried at the others.
const PEERS_MAX: usize = 8;

/// Such as `n0 and n2`.
fn names(nodes: NodeSet) -> String {
    let names: Vec<String> = nodes.iter().map(|node| node.to_string()).collect();
    enumeration(&names)
}

/// A clause for the nodes that stay down in a fair suffix, and one for the Byzantine nodes.
pub(super) fn idle_nodes(model: &DynModel, log: &Log) -> Vec<String> {
    let clause = |(nodes, state): (NodeSet, &str)| {
        let verb = if nodes.len() == 1 { "stays" } else { "stay" };
        (!nodes.is_empty()).then(|| format!("{} {verb} {state}", names(nodes)))
    };
    let kinds = [(log.down, "down"), (model.faults.byzantine, "silent")];
    kinds.into_iter().filter_map(clause).collect()
}

/// A sentence about the nodes that keep the `last` state from the `goal`, or that fail to serve a
/// client in the fair `suffix`. Returns `None` if no nodes stand out.
pub(super) fn obstacle(
    model: &DynModel,
    goal: &Condition,
    last: &ModelState,
    suffix: Option<&Log>,
) -> Option<String> {
    match suffix {
        Some(log) if log.has_new_client => new_calls(log),
        Some(log) if !log.refusing.is_empty() => Some(format!(
            "A client is still not served. Refusals have come from {}.",
            names(log.refusing)
        )),
        Some(log) => decisive_nodes(model, &log.goal, last),
        None => decisive_nodes(model, goal, last),
    }
}

/// A sentence that names all nodes that run in the `last` state.
pub(super) fn running_nodes(last: &ModelState) -> String {
    let running = names(last.running().collect());
    format!("With {running} running, the goal is missed.")
}

fn new_calls(log: &Log) -> Option<String> {
    let mut calls = log.steps.iter().filter_map(|taken| match &taken.cause {
        Cause::NewCall(node, call) => Some((*node, call)),
        Cause::Action(_) => None,
    });
    let contacts = names(calls.clone().map(|(node, _)| node).collect());
    let (_, latest) = calls.next_back()?;
    let request = compact(&format!("{latest:?}"));
    Some(format!("It has called {contacts}, last with {request}."))
}

/// Names a few nodes with which the goal would hold: if they had the state of a peer of their kind,
/// or else if they were down.
fn decisive_nodes(model: &DynModel, goal: &Condition, last: &ModelState) -> Option<String> {
    let holds_with = |nodes: NodeSet, peer: Option<&DynNode>| {
        let mut state = last.clone();
        for (id, node) in (0..).map(NodeId).zip(&mut state.nodes) {
            if nodes.contains(id)
                && let Some(other) = peer.cloned().or_else(|| node.crashed())
            {
                *node = other;
            }
        }
        // No run need reach such a state, so the goal may panic there.
        quietly(&mut || goal.holds_in(&state)).is_ok_and(|holds| holds)
    };
    // The goal may have come too late, or may not last.
    if holds_with(NodeSet::EMPTY, None) {
        return None;
    }
    let running: NodeSet = last.running().collect();
    let kind = |id: NodeId| {
        let view = model.print_node(id, last.node(id)?).state_view;
        Some(view.unwrap_or_default().kind().to_owned())
    };
    let like_peer = |peer: NodeId| {
        let is_alike = |id: &NodeId| *id != peer && kind(*id) == kind(peer);
        let others = running.iter().filter(is_alike).collect();
        let nodes = needed(others, |nodes| holds_with(nodes, last.node(peer)))?;
        Some((nodes, peer))
    };
    let of_peers = running.iter().take(PEERS_MAX).filter_map(like_peer);
    let (nodes, change) = if let Some((nodes, peer)) = of_peers.min_by_key(|(set, _)| set.len()) {
        (nodes, format!("had the state of {peer}"))
    } else {
        let nodes = needed(running, |nodes| holds_with(nodes, None));
        // Almost any goal holds if no node runs.
        let nodes = nodes.filter(|nodes| *nodes != running)?;
        (nodes, "were down".to_owned())
    };
    let names = names(nodes);
    Some(format!(
        "The goal depends on {names}: it would hold if {names} {change}."
    ))
}

/// A subset of the `candidates` that `suffices`: a single one, or else all that cannot be left out.
fn needed(candidates: NodeSet, suffices: impl Fn(NodeSet) -> bool) -> Option<NodeSet> {
    let shrink = |nodes: NodeSet, node: NodeId| {
        let fewer = nodes.difference(NodeSet::from(node));
        if suffices(fewer) { fewer } else { nodes }
    };
    let mut singles = candidates.iter().map(NodeSet::from);
    let single = singles.find(|single| suffices(*single));
    single.or_else(|| suffices(candidates).then(|| candidates.iter().fold(candidates, shrink)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_that_are_needed_are_named() {
        let all = NodeSet::first(4);
        let pair = NodeSet::from(1..3);
        let found = needed(all, |nodes| pair.is_subset(nodes));
        assert_eq!(found.map(names).as_deref(), Some("n1 and n2"));
        let third = NodeSet::from(NodeId(2));
        assert_eq!(needed(all, |nodes| nodes == third), Some(third));
        assert_eq!(needed(all, |_| false), None);
    }
}
