//! Anti-entropy (Demers et al., §1.3): two nodes compare digests, and each
//! [fetches](super::repair) the writes that it lacks, origin by origin. The *origin* of a write is
//! the node that made it.
//!
//! The paper's sites compare whole databases, or first their checksums. Here a digest says which
//! writes a node has (van Renesse et al., LADIS 2008), as one time for each origin. A large digest
//! is split into *blocks*, which are first compared by their hashes.

use serde::{Deserialize, Serialize};

use super::repair::{cursor_of, fetch};
use super::{Gossip, Message, Timer, stray_writes};
use crate::values::clock::Vector;
use crate::values::group::Group;
use quorate_machine::{Map, NodeId, Outbox, State};

/// Direction of an exchange (Demers et al., §1.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Exchange {
    /// The receiver of the digest gets what it lacks.
    Push,
    /// The sender of the digest gets what it lacks. The receiver answers with its own digest.
    Pull,
    /// Both get what they lack.
    PushPull,
}

/// One block of a node's digest: the writes that the node has from the origins in that block.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest {
    /// Direction of the exchange.
    pub exchange: Exchange,
    /// The index of the block, from 0.
    pub block: usize,
    /// For each origin, the time up to which the node has seen all its writes.
    pub seen: Vector,
    /// For each origin that has any, a hash of the *strays*: writes that the node stores although
    /// they are later than `seen`. The model `gossip/strays-hidden` shows why they must be
    /// compared.
    pub strays: Map<NodeId, u64>,
}

impl Gossip {
    /// Begins an exchange. Sends the digest itself if it has only one block, and otherwise the hash
    /// of each block.
    pub(super) fn begin_exchange(&self, state: &State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        match (self.exchange, &state.volatile.index.summary(self)[..]) {
            (None, _) => {}
            (Some(exchange), [_]) => out.send(peer, self.digest(state, exchange, 0)),
            (Some(_), hashes) => out.send(peer, Message::Summary(hashes.to_vec())),
        }
    }

    /// Answers a summary with the blocks that differ.
    pub(super) fn on_summary(
        &self,
        state: &State<Self>,
        from: NodeId,
        hashes: &[u64],
        out: &mut Outbox<Self>,
    ) {
        let reversed = match self.exchange {
            Some(Exchange::Push) => Exchange::Pull,
            Some(Exchange::Pull) => Exchange::Push,
            Some(Exchange::PushPull) | None => Exchange::PushPull,
        };
        for (block, ours) in state.volatile.index.summary(self).iter().enumerate() {
            if hashes.get(block) != Some(ours) {
                out.send(from, self.digest(state, reversed, block));
            }
        }
    }

    /// Compares a block of the peer's digest with this node's. Fetches the writes that this node
    /// lacks, and answers with its own digest if the peer lacks some.
    ///
    /// Answering with a digest instead of the writes costs one more round trip. During that time,
    /// most writes that were merely in flight arrive, and need not be sent again.
    pub(super) fn on_digest(
        &self,
        state: &State<Self>,
        from: NodeId,
        digest: &Digest,
        out: &mut Outbox<Self>,
    ) {
        let mut is_ahead = false;
        for &origin in self.block(digest.block) {
            let ours = state.durable.seen.get(origin);
            let theirs = digest.seen.get(origin);
            is_ahead |= ours > theirs || stray_writes::peer_may_lack(state, digest, origin);
            if digest.exchange == Exchange::Pull {
                continue; // Only the peer is to get anything.
            }
            // An answer that is under way is not asked for again, unless it has only strays.
            if theirs > ours && cursor_of(state, origin).is_none_or(|cursor| cursor.upto == ours) {
                out.send(from, fetch(state, origin, None));
            } else {
                stray_writes::fetch_missing(state, from, digest, origin, out);
            }
        }
        if is_ahead && digest.exchange != Exchange::Push {
            out.send(from, self.digest(state, Exchange::Push, digest.block));
        }
    }

    /// Sets the timer for the next exchange, with the peer that follows `last` in
    /// [`Group::next_peer`]'s order of `peers`.
    pub(super) fn schedule_exchange(
        &self,
        timer: fn(NodeId) -> Timer,
        peers: &Group,
        last: Option<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        if let Some(peer) = self.exchange.and(peers.next_peer(self.me, last)) {
            out.set_timer(timer(peer));
        }
    }

    /// The message that carries one block of this node's digest.
    fn digest(&self, state: &State<Self>, exchange: Exchange, block: usize) -> Message {
        let origins = self.block(block).iter();
        let seen = origins
            .map(|origin| (*origin, state.durable.seen.get(*origin)))
            .collect();
        let mut strays = state.volatile.index.strays.clone();
        strays.retain(|origin, _| self.block(block).contains(origin));
        Message::Digest(Digest {
            exchange,
            block,
            seen,
            strays,
        })
    }

    /// The members whose entries form this block of the digest.
    fn block(&self, block: usize) -> &[NodeId] {
        let mut blocks = self.members.ids().chunks(self.block_size.max(1));
        blocks.nth(block).unwrap_or_default()
    }
}
