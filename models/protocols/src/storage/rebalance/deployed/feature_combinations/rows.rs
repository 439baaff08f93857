//! The table of feature combinations, with one row for each model, the check that it covers every
//! pair of features, and the seeded bugs that it catches.
//!
//! A row has as few restrictions as the running time of `cargo test -- --ignored` allows. No row
//! combines tombstone collection with a join, because a ring that can change collects nothing. No
//! row mixes plain writes with Paxos transactions.

use quorate_protocols::storage::database;
use quorate_protocols::storage::rebalance::{Call, Message};

use super::Feature::{
    self, AntiEntropy, Collection, Crash, Factor, Hint, Outsider, ReadRepair, RequestId,
    RingChange, SharedBallot, Transaction,
};
use super::Narrowing::{
    self, Comparing, Crashing, FixedRoles, Gathered, NoBallots, NoWrite, Unsettled, Unswitched,
};
use super::Row;
use super::Tombstone::{Called, Earlier, OfAnotherKey};
use crate::common::prelude::*;
use crate::storage::rebalance::VISIBLE;
use crate::storage::rebalance::deployed::bugs::Bug;
use crate::storage::rebalance::deployed::properties::{AS_ONE_MAP, FINISHED, KEPT, RESTS};
use crate::storage::rebalance::deployed::regressions::{Described, Regression};

const fn row(features: &'static [Feature], narrowings: &'static [Narrowing]) -> Row {
    Row {
        features,
        narrowings,
    }
}

/// The row of the first [`Regression`], in which an increment brought a deleted value back.
const INCREMENT: Row = row(
    &[RequestId, Collection(Earlier), Outsider],
    &[FixedRoles, NoBallots(0)],
);

/// The row of the third [`Regression`], in which a read missed a key that was never deleted.
const OTHER_KEY: Row = row(&[ReadRepair, Collection(OfAnotherKey)], &[FixedRoles]);

/// The row in which a collection may overtake the commit of a transaction.
const LATE_COMMIT: Row = row(
    &[Transaction, Collection(OfAnotherKey)],
    &[FixedRoles, NoBallots(1)],
);

#[rustfmt::skip]
const ROWS: &[(&str, Row)] = &[
    // Plain reads and writes.
    ("plain", row(&[ReadRepair, Crash], &[])),
    ("repairs", row(&[ReadRepair, Hint, AntiEntropy, Crash], &[FixedRoles])),
    ("outsider-repairs", row(&[ReadRepair, Hint, Outsider], &[FixedRoles])),

    // Transactions.
    ("orphan", row(
        &[Transaction, Outsider, Crash, AntiEntropy],
        &[FixedRoles, Crashing(3), Comparing(2)],
    )),
    ("competition", row(&[Transaction, RequestId], &[FixedRoles, NoBallots(2)])),
    ("retry-and-repairs", row(
        &[RequestId, AntiEntropy, Crash],
        &[FixedRoles, NoBallots(2), Comparing(2)],
    )),
    ("shared-retry", row(&[SharedBallot, RequestId], &[FixedRoles, NoBallots(2)])),
    ("shared-orphan", row(
        &[SharedBallot, Transaction, Outsider, AntiEntropy],
        &[FixedRoles, Gathered, NoBallots(2), Comparing(2)],
    )),
    ("shared-crash", row(
        &[SharedBallot, Transaction, Crash],
        &[FixedRoles, Gathered, NoBallots(2), Crashing(1)],
    )),

    // Collections.
    ("collected-increment", INCREMENT),
    ("collected-other-key", OTHER_KEY),
    ("late-commit", LATE_COMMIT),
    ("collected-delete", row(&[ReadRepair, Collection(Called)], &[FixedRoles])),
    ("collected-transaction", row(&[Transaction, Collection(Called)], &[FixedRoles])),
    ("collected-sharing", row(
        &[SharedBallot, Transaction, Collection(Earlier)],
        &[FixedRoles, Gathered, NoBallots(2)],
    )),
    ("collected-read", row(
        &[ReadRepair, Collection(Earlier), Outsider],
        &[FixedRoles, NoWrite],
    )),
    ("collected-repairs", row(
        &[ReadRepair, Collection(Earlier), Hint, AntiEntropy, Crash],
        &[FixedRoles, NoWrite],
    )),

    // Changes of the ring.
    ("join-write", row(&[RingChange, ReadRepair], &[FixedRoles, Unswitched])),
    ("join-read", row(&[RingChange, ReadRepair], &[FixedRoles, NoWrite])),
    ("join-repairs", row(
        &[RingChange, ReadRepair, Hint, AntiEntropy],
        &[FixedRoles, NoWrite, Unsettled],
    )),
    ("join-crash", row(
        &[RingChange, ReadRepair, Outsider, Crash],
        &[FixedRoles, NoWrite, Crashing(3)],
    )),
    ("join-transaction", row(&[RingChange, Transaction], &[FixedRoles, NoBallots(2), Unsettled])),
    ("join-sharing", row(
        &[RingChange, SharedBallot, Transaction],
        &[FixedRoles, Gathered, NoBallots(2), Unswitched],
    )),
    ("join-retry", row(&[RingChange, RequestId], &[FixedRoles, NoBallots(2), Unswitched])),

    // Other replication factors.
    ("four-replicas", row(&[Factor(4), ReadRepair, Outsider], &[FixedRoles])),
    ("two-replicas-competition", row(&[Factor(2), Transaction, RequestId], &[FixedRoles])),
    ("two-replicas-sharing", row(&[Factor(2), SharedBallot, Transaction], &[FixedRoles])),
    ("two-replicas-join", row(&[Factor(2), RingChange, ReadRepair], &[FixedRoles, NoWrite])),
    ("two-replicas-repairs", row(
        &[Factor(2), ReadRepair, Collection(Earlier), Hint, AntiEntropy, Crash],
        &[NoWrite],
    )),
];

pub(in crate::storage::rebalance::deployed) fn models() -> Vec<Check> {
    let check = |&(name, row): &(&'static str, Row)| {
        Check::holds_by_subsumption(move || {
            let mut model = row.model(&format!("deployed-{name}"), &Variant::correct);
            if row.is(Unsettled) {
                model = model.never(kind!(deliver Message::Ready));
            }
            if row.is(Gathered) {
                model = model.never(kind!(call Call::Database, database::Call::Transact));
            }
            model
        })
    };
    ROWS.iter().map(check).collect()
}

/// The check that each pair of features shares a row. That row must have three replicas, unless the
/// pair is about the replication factor: with two replicas a quorum includes both, which hides most
/// bugs.
pub(in crate::storage::rebalance) fn soundness_check() -> SoundnessCheck {
    SoundnessCheck::new("each pair of features shares a deployed model", || {
        let all = row(&Feature::ALL, &[]);
        for pair in all.pairs() {
            let has_both = |(_, row): &(&str, Row)| {
                let has = |one: &Feature| {
                    row.features
                        .iter()
                        .any(|feature| feature.noun() == one.noun())
                };
                pair.iter().all(has) && (row.factor() == 3 || pair.contains(&Factor(2)))
            };
            let mixes = matches!(pair.map(Feature::conflicts), [Some(a), Some(b)] if a != b);
            let can_meet = !mixes && pair != [Collection(Earlier), RingChange];
            if can_meet && !ROWS.iter().any(has_both) {
                return Err(format!("no row has both of {pair:?}: add one").into());
            }
        }
        Ok(())
    })
}

#[track_caller]
fn seeded(bug: impl Described, property: Property, row: Row) -> Check {
    crate::storage::rebalance::deployed::seeded(bug, property, move |name, make| {
        row.model(name, make)
    })
}

/// Most bugs are seeded into a part of a row, in which their shortest trace is found sooner.
pub(in crate::storage::rebalance::deployed) fn bugs() -> Vec<Check> {
    let part = |features| row(features, &[FixedRoles, NoWrite]);
    let orphan = part(&[Transaction, Outsider]);
    let compared = part(&[Collection(Earlier), AntiEntropy]);
    let hinted = part(&[Factor(2), Collection(Earlier), Hint]);
    let read = part(&[ReadRepair, Collection(Earlier), Outsider]);
    vec![
        seeded(Regression::PromiseAcrossCollection, AS_ONE_MAP, INCREMENT),
        seeded(Regression::AbsentTakenForDeleted, AS_ONE_MAP, OTHER_KEY),
        seeded(Bug::RejectedCommitCounted, VISIBLE, LATE_COMMIT),
        seeded(Bug::DroppedUnfenced, KEPT, hinted),
        seeded(Bug::OldEntriesStored, KEPT, compared),
        seeded(Bug::CollectedInSilence, RESTS, compared),
        seeded(Bug::CollectedValueRead, KEPT, read),
        seeded(Bug::OrphanLeft, FINISHED, orphan),
        seeded(Bug::OnlyOwnOrphans, FINISHED, orphan),
        seeded(
            Bug::TurnNeverEnds,
            RESTS,
            part(&[Transaction, Outsider, Crash]),
        ),
    ]
}
