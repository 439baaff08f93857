//! Snapshots (§7): the store equals the result of the committed entries, whether they were applied
//! one by one or installed as a snapshot.

use quorate_checker::prefix::{N0, N1, N2, client_calls, deliver, pattern};
use quorate_protocols::consensus::raft::{Message, Raft, Role, Snapshots};
use quorate_protocols::values::kv::Records;

use super::bounds::{RaftBounds, one_term, pipelined, two_terms};
use super::clients::Op::{Increment, Put, Retry};
use super::history::History;
use super::model::{drop_obsolete, model, reduced, serving, settings, with_one_leader};
use super::prefixes::FIGURE_8;
use super::properties::{self, HasHistory, STORES, SURVIVES};
use super::{Member, Model};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

const OUTLASTS: Property = Property {
    name: "the log outlasts a snapshot transfer",
    meaning: "A leader keeps the entries that follow a snapshot while it sends that snapshot.",
};
const INSTALLED: &str = "a snapshot is installed";

/// A member takes a snapshot after each entry, and sends it one piece (a value or a session) at a
/// time.
pub(super) fn compacted(raft: &mut Raft) {
    keeping(0)(raft);
}

/// As [`compacted`], but a leader keeps up to `kept_max` entries for a follower that catches up.
fn keeping(kept_max: u32) -> impl Fn(&mut Raft) {
    move |raft| {
        raft.snapshots = Snapshots::Every {
            entries: 1,
            kept: 0,
            kept_max,
            pieces_max: 1,
        };
    }
}

/// Adds [`STORES`] and [`INSTALLED`].
pub(super) fn with_stores<G: HasHistory<Member>>(model: Model<G>) -> Model<G> {
    let clients_max = settings(&model).clients_max;
    model
        .always(STORES, move |state| properties::stores(state, clients_max))
        .sometimes(observed(INSTALLED), |seen| {
            seen.ghost.as_ref().has_installed
        })
}

/// Node 2 needs a snapshot, which is sent in three pipelined pieces. Meanwhile the other nodes
/// commit one more command.
fn under_load(bounds: &RaftBounds) -> Model {
    let commits = [
        client_calls(0, N0),
        deliver(
            N0,
            N1,
            pattern!(Message::AppendEntries { entries, .. } if !entries.is_empty()),
        ),
        deliver(N1, N0, pattern!(Message::Appended { .. })),
        client_calls(1, N0),
        deliver(
            N0,
            N1,
            pattern!(Message::AppendEntries { previous, .. } if previous.index.0 == 1),
        ),
        deliver(
            N1,
            N0,
            pattern!(Message::Appended { matching, .. } if matching.0 == 2),
        ),
    ];
    with_stores(drop_obsolete(model(bounds)))
        .contacts(N0.into())
        .begins_after(
            "n1 elects n0, and the two commit two puts, which n2 lacks",
            &[&FIGURE_8[..3], &commits].concat(),
        )
        .always(OUTLASTS, outlasts)
        .sometimes("the log waits for a follower", |snapshot| {
            snapshot
                .durable_states()
                .any(|(_, durable)| durable.log.base() < durable.snapshot.position)
        })
        .sometimes("a chunk arrives early", |snapshot| {
            let mut receiving = snapshot
                .running()
                .flat_map(|(_, state)| &state.volatile.receiving);
            receiving.any(|receiving| !receiving.early.is_empty())
        })
}

fn outlasts(state: &Snapshot<'_, Member, History>) -> Result<(), Evidence> {
    for (id, node) in state.running() {
        let Role::Leader(leader) = &node.volatile.role else {
            continue;
        };
        let log = &node.durable.log;
        for (follower, progress) in &leader.progress {
            if let Some(sending) = &progress.sending {
                let position = sending.snapshot.position;
                require!(
                    log.contains(position),
                    "{id} sends {follower} the snapshot up to {position:?}, but has compacted its \
                     log up to {:?}.",
                    log.base()
                )?;
            }
        }
    }
    Ok(())
}

pub(super) fn add(suite: &mut Suite) {
    let two_puts = |bounds: RaftBounds| bounds.set(compacted).client([Put("A"), Put("B")]);
    let one_put = |count| one_term(count).set(compacted).client([Put("A")]);
    let lagging = || {
        let cluster = one_term(3).set(pipelined).set(keeping(8)).crashes_of(N2, 1);
        cluster.client([Put("A")]).client([Put("B"), Put("C")])
    };

    let mut table = suite.table(|bounds| reduced(model(bounds)));
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    table
        .holds("snapshots", two_puts(two_terms(3)))
        .with(with_stores)
        .long();
    table.sound(obsolete, "obsolete with snapshots", one_put(3));
    let crashing = one_put(2).crashes(1);
    table.sound(obsolete, "obsolete with snapshots and a crash", crashing);
    table.sound(symmetry, "symmetric with snapshots", one_put(3));
    suite
        .table(under_load)
        .holds("snapshot-under-load", lagging())
        .about("n2 receives a snapshot while the others commit")
        .with(|model| with_one_leader(model).never(kind!(deliver Message::Vote)));

    let retrying = two_terms(2).set(compacted).client([Increment, Retry]);
    suite
        .table(serving)
        .bug(
            "snapshot-forgets-sessions",
            "a snapshot has the values and not the sessions",
        )
        .changes("snapshot::compact")
        .after_step(|node| node.state.durable.snapshot.store.sessions = Records::default())
        .breaks(LINEARIZABLE, retrying.crashes(1))
        .long();
    suite
        .table(under_load)
        .bug(
            "compacts-during-transfer",
            "a leader compacts the entries after a snapshot that it is sending, so that another \
             must follow",
        )
        .changes("snapshot::compact")
        .set(keeping(0))
        .breaks(OUTLASTS, lagging());
    let mut table = suite.table(model);
    table
        .bug(
            "keeps-the-log",
            "a follower that installs a snapshot keeps its log, whatever is in it",
        )
        .changes("snapshot::install")
        .after_step(|node| {
            let (log, base) = (&node.before.durable.log, node.state.durable.log.base());
            if log.base() < base && !log.contains(base) {
                node.state.durable.log = log.clone();
            }
        })
        .breaks(SURVIVES, two_puts(two_terms(3)))
        .with(drop_obsolete);
    table
        .bug(
            "compacted-is-a-conflict",
            "a follower that has compacted the previous entry deletes its log",
        )
        .changes("snapshot::skip_compacted")
        .on_message(|node, _, message| {
            let log = &mut node.state.durable.log;
            if let Message::AppendEntries { previous, .. } = message
                && previous.index < log.base().index
            {
                log.truncate(previous.index);
            }
        })
        .breaks(SURVIVES, two_puts(one_term(3)));
}
