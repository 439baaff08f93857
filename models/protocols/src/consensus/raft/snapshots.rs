//! Snapshots (§7): the store equals the result of the committed entries, whether they were applied
//! one by one or installed as a snapshot.

use quorate_checker::check::{Check, SoundnessCheck};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::kind;
use quorate_checker::prefix::{N0, N1, client_calls, deliver, pattern};
use quorate_checker::property::Property;
use quorate_checker::scope::observed;
use quorate_checker::variant::{Mutation, Variant};
use quorate_machine::{Input, NodeId, NodeSet, Outbox, Output, State};
use quorate_protocols::consensus::raft::{Flow, Message, Raft, Role, Snapshots};
use quorate_protocols::values::kv::Records;

use super::bugs::{buggy, buggy_serving};
use super::history::History;
use super::properties::{self, LINEARIZABLE, STORES, SURVIVES};
use super::script::Op::{Increment, Put, Retry};
use super::{
    Cluster, FIGURE_8, INDIRECTLY, Member, Model, OVERWRITTEN, THREE, TWO_LEADERS, correct,
    drop_obsolete, model, obsolete, symmetric,
};

const OUTLASTS: Property = Property {
    name: "the log outlasts a snapshot transfer",
    meaning: "A leader keeps the entries that follow a snapshot while it sends that snapshot.",
};
const INSTALLED: &str = "a snapshot is installed";

/// A cluster that takes a snapshot after each entry, and sends it one piece (a value or a session)
/// at a time.
pub(super) const COMPACTED: Cluster = Cluster {
    snapshots: Snapshots::Every {
        entries: 1,
        kept: 0,
        kept_max: 0,
        pieces_max: 1,
    },
    ..THREE
};

const ONE_TERM: Cluster = Cluster {
    terms: 1,
    ..COMPACTED
};

const TWO_AND_CRASH: Cluster = Cluster {
    members: 2,
    crashes: 1,
    ..COMPACTED
};

/// Adds [`STORES`] and [`INSTALLED`], for stores that remember at least `clients_max` clients.
pub(super) fn with_stores<G: Ghost<Member> + AsRef<History>>(
    model: Model<G>,
    clients_max: u32,
) -> Model<G> {
    model
        .always(STORES, move |snapshot| {
            properties::stores(snapshot, clients_max)
        })
        .sometimes(observed(INSTALLED), |seen| {
            seen.ghost.as_ref().has_installed
        })
}

/// Node 2 needs a snapshot, which is sent in three pipelined pieces, and may crash. Meanwhile the
/// other nodes commit one more command.
fn under_load(name: &str, kept_max: u32) -> Model {
    let cluster = Cluster {
        crashes: 1,
        flow: Flow::Pipelined { messages_max: 2 },
        snapshots: Snapshots::Every {
            entries: 1,
            kept: 0,
            kept_max,
            pieces_max: 1,
        },
        ..ONE_TERM
    };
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
    let model = model(
        name,
        cluster,
        &[&[Put("A")], &[Put("B"), Put("C")]],
        &Variant::correct,
    )
    .contacts(NodeSet::first(1))
    .without_crashes()
    .crashes(NodeSet::from_iter([NodeId(2)]), 1)
    .begins_after(
        "n1 elects n0, and the two commit two puts, which n2 lacks",
        &[&FIGURE_8[..3], &commits].concat(),
    );
    with_stores(drop_obsolete(model, cluster), u32::MAX)
        .always(OUTLASTS, |snapshot| {
            snapshot.running().all(|(_, state)| {
                let Role::Leader(leader) = &state.volatile.role else {
                    return true;
                };
                let mut sent = leader
                    .progress
                    .values()
                    .flat_map(|progress| &progress.sending);
                sent.all(|sending| state.durable.log.contains(sending.snapshot.position))
            })
        })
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

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            with_stores(
                correct("snapshots", COMPACTED, &[&[Put("A"), Put("B")]]),
                u32::MAX,
            )
            .describe(
                "three members, two terms; two commands, a snapshot after each, sent in pieces",
            )
        }),
        Check::holds(|| {
            under_load("snapshot-under-load", 8)
                .except(TWO_LEADERS)
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
                .never(kind!(deliver Message::Vote))
                .describe(
                    "three members; one receives a pipelined snapshot and may crash, while the \
                     others commit",
                )
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(LINEARIZABLE, || {
            let bug = Bug::SnapshotForgetsSessions;
            buggy_serving(
                bug,
                "snapshot-forgets-sessions",
                TWO_AND_CRASH,
                &[&[Increment, Retry]],
            )
            .describe("a snapshot has the values and not the sessions")
        }),
        Check::violates(OUTLASTS, || {
            under_load("compacts-during-transfer", 0)
                .compared_with(under_load("", 8))
                .describe(
                    "a leader compacts the entries after a snapshot that it is sending, so that \
                 another must follow",
                )
        }),
        Check::violates(SURVIVES, || {
            let model = buggy(
                Bug::KeepsTheLog,
                "keeps-the-log",
                COMPACTED,
                &[&[Put("A"), Put("B")]],
            );
            drop_obsolete(model, COMPACTED)
                .describe("a follower that installs a snapshot keeps its log, whatever is in it")
        }),
        Check::violates(SURVIVES, || {
            let bug = Bug::CompactedIsAConflict;
            buggy(
                bug,
                "compacted-is-a-conflict",
                ONE_TERM,
                &[&[Put("A"), Put("B")]],
            )
            .describe("a follower that has compacted the previous entry deletes its log")
        }),
    ]
}

pub(super) fn soundness_checks() -> Vec<SoundnessCheck> {
    let crash = Cluster {
        terms: 1,
        ..TWO_AND_CRASH
    };
    vec![
        obsolete("obsolete with snapshots", ONE_TERM, &[&[Put("A")]]),
        obsolete("obsolete with snapshots and a crash", crash, &[&[Put("A")]]),
        symmetric("symmetric with snapshots", ONE_TERM, &[&[Put("A")]]),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    SnapshotForgetsSessions,
    KeepsTheLog,
    CompactedIsAConflict,
}

impl Mutation<Raft> for Bug {
    fn modify_input(
        &self,
        _: &Raft,
        state: &mut State<Raft>,
        input: Input<Raft>,
        _: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        if let Input::Message { message, .. } = &input
            && let Message::AppendEntries { previous, .. } = message
            && *self == Self::CompactedIsAConflict
            && previous.index < state.durable.log.base().index
        {
            state.durable.log.truncate(previous.index);
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Raft,
        before: &State<Raft>,
        state: &mut State<Raft>,
        outputs: Vec<Output<Raft>>,
    ) -> Vec<Output<Raft>> {
        match self {
            Self::SnapshotForgetsSessions => {
                state.durable.snapshot.store.sessions = Records::default();
            }
            Self::KeepsTheLog => {
                let log = &before.durable.log;
                let base = state.durable.log.base();
                if log.base() < base && !log.contains(base) {
                    state.durable.log = log.clone();
                }
            }
            Self::CompactedIsAConflict => {}
        }
        outputs
    }
}
