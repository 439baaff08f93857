//! Strays: writes that a node stores although its digest does not cover them.
//!
//! A digest says up to which time a node has seen all writes of each *origin* (the node that made
//! them). A write is a stray if it arrived after a gap, or among the versions of a key that were
//! sent for another write. If its origin dies, the gap may never close. Two nodes can then have
//! equal digests and different values, so a [`Digest`] also carries a hash of each origin's strays.

use super::repair::{cursor_of, fetch};
use super::{Cursor, Digest, Gossip};
use quorate_machine::{NodeId, Outbox, State};

/// True if this node has strays of `origin` that the sender of `digest` may lack.
pub(super) fn peer_may_lack(state: &State<Gossip>, digest: &Digest, origin: NodeId) -> bool {
    only_strays_differ(state, digest, origin) && state.volatile.index.strays.contains_key(&origin)
}

/// Asks `peer` for its strays of `origin`, if its digest shows that this node may lack some.
pub(super) fn fetch_missing(
    state: &State<Gossip>,
    peer: NodeId,
    digest: &Digest,
    origin: NodeId,
    out: &mut Outbox<Gossip>,
) {
    if only_strays_differ(state, digest, origin)
        && digest.strays.contains_key(&origin)
        && cursor_of(state, origin).is_none()
    {
        // Ask for an empty interval, and everything beyond it.
        let seen = state.durable.seen.get(origin);
        let cursor = Cursor {
            upto: seen,
            until: seen,
        };
        out.send(peer, fetch(state, origin, Some(cursor)));
    }
}

/// True if both nodes have seen the writes of `origin` equally far, and have different strays.
fn only_strays_differ(state: &State<Gossip>, digest: &Digest, origin: NodeId) -> bool {
    state.durable.seen.get(origin) == digest.seen.get(origin)
        && state.volatile.index.strays.get(&origin) != digest.strays.get(&origin)
}
