//! The network cuts that a protocol of `quorate serve` must tolerate even if they never heal, and
//! the members that must still answer clients meanwhile. A *cut* is a set of links that are down.
//! The simulated cluster and the fault injection on real processes both use this module.

use quorate_server::served::BuiltIn;
use std::ops::Range;

use quorate_checker::action::Cut;
use quorate_machine::{NodeId, NodeSet};

/// The members of a built-in protocol among which any single one may fail.
///
/// The remaining members are single points of failure: the backing store in `cache`, the member
/// that keeps the log in `log`, and the lease authority and the resource in `membership`.
pub(crate) fn dispensable(protocol: Option<BuiltIn>, members: usize) -> Range<usize> {
    let first = usize::from(matches!(protocol, Some(BuiltIn::Cache | BuiltIn::Log)));
    let last_two = 2 * usize::from(protocol == Some(BuiltIn::Membership));
    first..members.saturating_sub(last_two)
}

/// The fewest members with which a built-in protocol tolerates the loss of one.
pub(crate) fn members_min(protocol: Option<BuiltIn>) -> usize {
    if matches!(protocol, Some(BuiltIn::Pbft | BuiltIn::Membership)) {
        4
    } else {
        3
    }
}

fn id(member: usize) -> NodeId {
    NodeId(member as u64)
}

/// Every partial cut that affects `member`: the member cannot receive, cannot send, or is isolated,
/// or one of its links is down in one or both directions.
pub(crate) fn cuts_of(member: usize, members: usize) -> Vec<Cut> {
    let node = id(member);
    let mut cuts = vec![
        Cut::Deaf(node),
        Cut::Mute(NodeSet::from_iter([node])),
        Cut::Isolate(node),
    ];
    for peer in (0..members).map(id).filter(|peer| *peer != node) {
        cuts.push(Cut::Link(node, peer));
        for (from, to) in [(node, peer), (peer, node)] {
            cuts.push(Cut::OneWay { from, to });
        }
    }
    cuts
}

/// The links that a cut blocks, as sender and receiver.
pub(crate) fn links(cut: &Cut, members: usize) -> Vec<(usize, usize)> {
    let pairs = (0..members).flat_map(|from| (0..members).map(move |to| (from, to)));
    pairs
        .filter(|(from, to)| cut.blocks(id(*from), id(*to)))
        .collect()
}

/// The members at which clients must be served while a cut lasts, or be referred to one that
/// serves them.
pub(crate) fn contacts(protocol: Option<BuiltIn>, members: usize, cut: &Cut) -> Vec<usize> {
    let dispensable = dispensable(protocol, members);
    let well_connected = cut.well_connected(NodeSet::first(members));
    let is_replicated = dispensable.len() == members;
    let can_serve = |member: &usize| {
        if is_replicated {
            return well_connected.contains(id(*member));
        }
        let mut indispensable = (0..members).filter(|other| !dispensable.contains(other));
        indispensable.all(|other| cut.connects(id(*member), id(other)))
    };
    dispensable.clone().filter(can_serve).collect()
}
