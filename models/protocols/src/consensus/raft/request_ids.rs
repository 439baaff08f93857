//! Request ids: a second command that reuses the id of another, and commands whose sessions have
//! expired.

use quorate_checker::check::Check;
use quorate_checker::variant::{Make, Mutation};
use quorate_machine::{Output, State};
use quorate_protocols::consensus::raft::{Event, Message, Raft};

use super::history::ClientHistory;
use super::properties::{LINEARIZABLE, STORES};
use super::script::Op::{Increment, Put, Retry, ReuseRequestId};
use super::script::Script;
use super::snapshots::{self, COMPACTED};
use super::{
    Cluster, INDIRECTLY, Model, OVERWRITTEN, PAIR, TWO_LEADERS, correct_serving, reduced, serving,
};
use crate::common::kv::{ignore_conflict, without_expiry};
use crate::common::prelude::with;

/// A cluster whose stores keep the session of only one client, and take snapshots.
const EXPIRING_SNAPSHOTS: Cluster = Cluster {
    clients_max: 1,
    terms: 1,
    ..COMPACTED
};

pub(super) fn models() -> Vec<Check> {
    vec![Check::holds_by_subsumption(|| {
        let clients: &[Script] = &[&[Increment], &[Increment]];
        let model = correct_serving("snapshots-session-expiry", EXPIRING_SNAPSHOTS, clients);
        snapshots::with_stores(model, 1)
            .describe(
                "three members, one term; the store remembers one client of two, and takes a \
                 snapshot after each entry",
            )
            .except(TWO_LEADERS)
            .except(OVERWRITTEN)
            .except(INDIRECTLY)
    })]
}

pub(super) fn bugs() -> Vec<Check> {
    let expiring = Cluster {
        clients_max: 1,
        ..PAIR
    };
    vec![
        Check::violates(LINEARIZABLE, || {
            buggy(
                "id-conflict-ignored",
                PAIR,
                &[&[Increment, ReuseRequestId, Put("A")]],
                &with(Bug::IdConflictIgnored),
            )
            .describe("a second command with the request id of another gets the reply to that")
        }),
        Check::violates(LINEARIZABLE, move || {
            buggy(
                "expired-session-accepted",
                expiring,
                &[&[Increment, Retry], &[Increment]],
                &with(Bug::ExpiredSessionAccepted),
            )
            .describe("a forgotten client is taken for a new one")
        }),
        Check::violates(STORES, || {
            let bug = Bug::SnapshotOmitsExpiry;
            let name = "snapshot-omits-expiry";
            let model = buggy(
                name,
                EXPIRING_SNAPSHOTS,
                &[&[Increment], &[Increment]],
                &with(bug),
            );
            snapshots::with_stores(model, 1).describe("a snapshot does not say what is forgotten")
        }),
    ]
}

/// A model with a seeded bug. Unlike in `bugs.rs`, the reductions (symmetry, dropping obsolete
/// messages) are on, because they remain sound with these bugs.
fn buggy(
    name: &str,
    cluster: Cluster,
    clients: &[Script],
    make: Make<'_, Raft>,
) -> Model<ClientHistory> {
    reduced(serving(name, cluster, clients, make), cluster)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    IdConflictIgnored,
    ExpiredSessionAccepted,
    SnapshotOmitsExpiry,
}

impl Mutation<Raft> for Bug {
    fn modify_output(
        &self,
        _: &Raft,
        _: &State<Raft>,
        state: &mut State<Raft>,
        mut outputs: Vec<Output<Raft>>,
    ) -> Vec<Output<Raft>> {
        let sessions = &mut state.volatile.store.sessions;
        if *self == Self::ExpiredSessionAccepted {
            *sessions = without_expiry(sessions);
        }
        for output in &mut outputs {
            match (self, output) {
                (Self::IdConflictIgnored, Output::Event(Event::Replied { reply, .. })) => {
                    ignore_conflict(reply, sessions);
                }
                (Self::SnapshotOmitsExpiry, Output::Send { message, .. }) => {
                    if let Message::InstallSnapshot { chunk, .. } = message {
                        chunk.forgotten = 0;
                    }
                }
                _ => {}
            }
        }
        outputs
    }
}
