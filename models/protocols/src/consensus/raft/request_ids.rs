//! Request ids: a second command that reuses the id of another, and commands whose sessions have
//! expired.

use quorate_protocols::consensus::raft::{Event, Message, Raft};

use super::bounds::one_term;
use super::clients::Op::{Increment, Put, Retry, ReuseRequestId};
use super::model::{reduced, serving, with_one_leader};
use super::properties::STORES;
use super::snapshots::{compacted, with_stores};
use crate::common::kv::{ignore_conflict, without_expiry};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

fn one_session(raft: &mut Raft) {
    raft.clients_max = 1;
}

pub(super) fn add(suite: &mut Suite) {
    // Unlike in `bugs.rs`, the reductions remain sound with these bugs.
    let mut table = suite.table(|bounds| reduced(serving(bounds)));
    let expiring = || {
        let cluster = one_term(3).set(compacted).set(one_session);
        cluster.client([Increment]).client([Increment])
    };
    table
        .holds("snapshots-session-expiry", expiring())
        .with(|model| with_one_leader(with_stores(model)))
        .by_subsumption();

    let reusing = one_term(2).client([Increment, ReuseRequestId, Put("A")]);
    table
        .bug(
            "id-conflict-ignored",
            "a second command with the request id of another gets the reply to that",
        )
        .changes("store::reply_if_known")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Event(Event::Replied { reply, .. }) = output {
                    ignore_conflict(reply, &node.state.volatile.store.sessions);
                }
            }
        })
        .breaks(LINEARIZABLE, reusing)
        .long();
    let retrying = one_term(2).set(one_session).client([Increment, Retry]);
    table
        .bug(
            "expired-session-accepted",
            "a forgotten client is taken for a new one",
        )
        .changes("store::reply_if_known")
        .after_step(|node| {
            let sessions = &mut node.state.volatile.store.sessions;
            *sessions = without_expiry(sessions);
        })
        .breaks(LINEARIZABLE, retrying.client([Increment]))
        .long();
    table
        .bug(
            "snapshot-omits-expiry",
            "a snapshot does not say what is forgotten",
        )
        .changes("snapshot::chunk")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Send { message, .. } = output
                    && let Message::InstallSnapshot { chunk, .. } = message
                {
                    chunk.forgotten = 0;
                }
            }
        })
        .breaks(STORES, expiring())
        .with(with_stores)
        .long();
}
