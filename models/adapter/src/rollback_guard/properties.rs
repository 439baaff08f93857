//! The properties of the guard, and the model that has them.

use quorate_checker::prefix::{N0, N1};
use quorate_checker::prelude::*;
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_papers_models::faults::sometimes_cut_off;

use super::host::Host;
use super::{HostBounds, Model};

pub(crate) const NOT_HEARD: Property = Property {
    name: "a node that has lost a token is not heard",
    meaning: "No message passes from a node to a peer that has stored a token of a write which \
        the node's directory lacks.",
};
pub(crate) const NOT_REFUSED: Property = Property {
    name: "a complete directory is never refused",
    meaning: "A node is stopped only if its directory lacks a write that it has acknowledged.",
};
pub(crate) const SETTLES: Property = Property {
    name: "peers learn what was acknowledged",
    meaning: "Once faults end, a node is refused, or it can talk to each peer, and that peer has \
        the token of the state from which it was last answered.",
};

type Nodes<'a> = [&'a NodeState<Variant<Host>>];
type Running<'a> = (NodeId, &'a State<Variant<Host>>);

pub(crate) fn model(bounds: &HostBounds) -> Model {
    let host = |me| {
        let peers = bounds
            .all()
            .iter()
            .filter(|peer| (*peer == N0) != (me == N0));
        let peers = peers.collect();
        bounds.variant(Host { me, peers })
    };
    bounds
        .model(NoGhost, host, |_, script| script.to_vec())
        .always(of_nodes(NOT_HEARD), is_not_heard)
        .always(of_nodes(NOT_REFUSED), is_not_refused)
        .recovers_with(
            SETTLES,
            Duration::from_secs(5),
            |state| is_settled(&state.running().collect::<Vec<_>>()),
            |suffix| suffix.without_history().without_messages(),
        )
}

fn running<'a>(nodes: &Nodes<'a>) -> impl Iterator<Item = Running<'a>> {
    let nodes = (0..).map(NodeId).zip(nodes);
    nodes.filter_map(|(id, node)| Some((id, node.up()?)))
}

fn is_not_heard(nodes: &Nodes<'_>) -> Result<(), Evidence> {
    for (id, node) in running(nodes) {
        for (peer, theirs) in running(nodes) {
            let token = theirs.durable.live().token_of(id);
            let is_heard = node.volatile.guard.may_send(peer) && theirs.volatile.guard.hears(id);
            require!(
                !is_heard || node.durable.live().has(token),
                "{peer} has stored the token of write {}, which {id} has lost, and hears {id}.",
                token.nonce
            )?;
        }
    }
    Ok(())
}

fn is_not_refused(nodes: &Nodes<'_>) -> Result<(), Evidence> {
    running(nodes).try_for_each(|(id, State { durable, volatile })| {
        let is_complete = durable.acknowledged.is_subset(&durable.live().writes);
        require!(
            volatile.guard.refused_by.is_none() || !is_complete,
            "{id} has stopped, although it has all the writes {:?} that it has acknowledged.",
            durable.acknowledged
        )
    })
}

fn is_settled(nodes: &[Running<'_>]) -> bool {
    let is_refused = |(_, node): &Running<'_>| node.volatile.guard.refused_by.is_some();
    let knows = |(id, node): &Running<'_>, (peer, theirs): &Running<'_>| {
        let token = theirs.durable.live().token_of(*id);
        let answered = node.volatile.answered.get(peer);
        node.volatile.guard.may_send(*peer)
            && answered.is_none_or(|answered| {
                token.writes >= answered.writes && node.durable.live().has(token)
            })
    };
    let [first, others @ ..] = nodes else {
        return false;
    };
    nodes.iter().any(is_refused)
        || others
            .iter()
            .all(|other| knows(first, other) && knows(other, first))
}

/// Requires that n0 runs in such a state at some time.
fn sometimes_at_n0(
    model: Model,
    name: &'static str,
    condition: fn(&State<Variant<Host>>) -> bool,
) -> Model {
    model.sometimes(of_nodes(name), move |nodes| {
        nodes[0].up().is_some_and(condition)
    })
}

pub(crate) fn refusing(model: Model) -> Model {
    sometimes_at_n0(model, "an old copy is refused", |node| {
        node.volatile.guard.refused_by.is_some()
    })
}

/// The old copy has answered n2 before it met n1. So n2 would refuse the latest directory.
pub(crate) fn refusing_both_copies(model: Model) -> Model {
    sometimes_at_n0(model, "each copy lacks what the other has said", |node| {
        node.durable.acknowledged.len() == 2 && node.volatile.guard.refused_by.is_some()
    })
}

pub(crate) fn answering_after_a_crash(model: Model) -> Model {
    sometimes_at_n0(model, "a node answers after a crash", |node| {
        node.volatile.start == 3 && !node.volatile.answered.is_empty()
    })
}

pub(crate) fn answering_a_liar(model: Model) -> Model {
    sometimes_at_n0(model, "the Byzantine peer is answered twice", |node| {
        node.durable.acknowledged.len() == 2
    })
}

pub(crate) fn restoring_while_cut_off(model: Model) -> Model {
    let name = "an old copy runs while it is cut off";
    sometimes_cut_off(model, name, |state, _| {
        let mut disks = state.durable_states();
        disks.any(|(_, disk)| !disk.acknowledged.is_subset(&disk.live().writes))
    })
}

pub(crate) fn restoring_all(model: Model) -> Model {
    model.sometimes(of_nodes("a backup of all nodes is accepted"), |nodes| {
        nodes[0].up().is_some_and(|node| {
            let has_lost = !node
                .durable
                .acknowledged
                .is_subset(&node.durable.live().writes);
            has_lost && node.volatile.guard.may_send(N1)
        })
    })
}

/// A process that is resumed with its memory believes that its links are open, so it is heard until
/// its next greeting. And it cannot know of an offer that it made after the snapshot.
pub(crate) fn noticing_a_resumed_node(model: Model) -> Model {
    model.except(NOT_HEARD)
}
