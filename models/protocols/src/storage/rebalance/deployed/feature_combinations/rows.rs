//! The table of feature combinations, with one row for each model, and the check that it covers
//! every pair of features.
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
use crate::storage::rebalance::deployed::{ABOUT, model};

const fn row(features: &'static [Feature], narrowings: &'static [Narrowing]) -> Row {
    Row {
        features,
        narrowings,
    }
}

/// A part of a row, in which the shortest trace of a seeded bug is found sooner.
pub(in super::super) const fn part(features: &'static [Feature]) -> Row {
    row(features, &[FixedRoles, NoWrite])
}

/// The row in which a faulty increment could bring a deleted value back.
pub(in super::super) const INCREMENT: Row = row(
    &[RequestId, Collection(Earlier), Outsider],
    &[FixedRoles, NoBallots(0)],
);

/// The row in which a faulty read could miss a key that was never deleted.
pub(in super::super) const OTHER_KEY: Row =
    row(&[ReadRepair, Collection(OfAnotherKey)], &[FixedRoles]);

/// The row in which a collection may overtake the commit of a transaction.
pub(in super::super) const LATE_COMMIT: Row = row(
    &[Transaction, Collection(OfAnotherKey)],
    &[FixedRoles, NoBallots(1)],
);

#[rustfmt::skip]
const ROWS: &[(&str, bool, Row)] = &[
    // Plain reads and writes.
    ("plain", LONG, row(&[ReadRepair, Crash], &[])),
    ("repairs", LONG, row(&[ReadRepair, Hint, AntiEntropy, Crash], &[FixedRoles])),
    ("outsider-repairs", LONG, row(&[ReadRepair, Hint, Outsider], &[FixedRoles])),

    // Transactions.
    ("orphan", LONG, row(
        &[Transaction, Outsider, Crash, AntiEntropy],
        &[FixedRoles, Crashing(3), Comparing(2)],
    )),
    ("competition", LONG, row(&[Transaction, RequestId], &[FixedRoles, NoBallots(2)])),
    ("retry-and-repairs", LONG, row(
        &[RequestId, AntiEntropy, Crash],
        &[FixedRoles, NoBallots(2), Comparing(2)],
    )),
    ("shared-retry", LONG, row(&[SharedBallot, RequestId], &[FixedRoles, NoBallots(2)])),
    ("shared-orphan", QUICK, row(
        &[SharedBallot, Transaction, Outsider, AntiEntropy],
        &[FixedRoles, Gathered, NoBallots(2), Comparing(2)],
    )),
    ("shared-crash", LONG, row(
        &[SharedBallot, Transaction, Crash],
        &[FixedRoles, Gathered, NoBallots(2), Crashing(1)],
    )),

    // Collections.
    ("collected-increment", QUICK, INCREMENT),
    ("collected-other-key", QUICK, OTHER_KEY),
    ("late-commit", QUICK, LATE_COMMIT),
    ("collected-delete", LONG, row(&[ReadRepair, Collection(Called)], &[FixedRoles])),
    ("collected-transaction", LONG, row(&[Transaction, Collection(Called)], &[FixedRoles])),
    ("collected-sharing", LONG, row(
        &[SharedBallot, Transaction, Collection(Earlier)],
        &[FixedRoles, Gathered, NoBallots(2)],
    )),
    ("collected-read", QUICK, row(
        &[ReadRepair, Collection(Earlier), Outsider],
        &[FixedRoles, NoWrite],
    )),
    ("collected-repairs", LONG, row(
        &[ReadRepair, Collection(Earlier), Hint, AntiEntropy, Crash],
        &[FixedRoles, NoWrite],
    )),

    // Changes of the ring.
    ("join-write", LONG, row(&[RingChange, ReadRepair], &[FixedRoles, Unswitched])),
    ("join-read", LONG, row(&[RingChange, ReadRepair], &[FixedRoles, NoWrite])),
    ("join-repairs", LONG, row(
        &[RingChange, ReadRepair, Hint, AntiEntropy],
        &[FixedRoles, NoWrite, Unsettled],
    )),
    ("join-crash", LONG, row(
        &[RingChange, ReadRepair, Outsider, Crash],
        &[FixedRoles, NoWrite, Crashing(3)],
    )),
    ("join-transaction", LONG, row(
        &[RingChange, Transaction],
        &[FixedRoles, NoBallots(2), Unsettled],
    )),
    ("join-sharing", LONG, row(
        &[RingChange, SharedBallot, Transaction],
        &[FixedRoles, Gathered, NoBallots(2), Unswitched],
    )),
    ("join-retry", LONG, row(&[RingChange, RequestId], &[FixedRoles, NoBallots(2), Unswitched])),

    // Other replication factors.
    ("four-replicas", LONG, row(&[Factor(4), ReadRepair, Outsider], &[FixedRoles])),
    ("two-replicas-competition", LONG, row(&[Factor(2), Transaction, RequestId], &[FixedRoles])),
    ("two-replicas-sharing", LONG, row(&[Factor(2), SharedBallot, Transaction], &[FixedRoles])),
    ("two-replicas-join", LONG, row(
        &[Factor(2), RingChange, ReadRepair],
        &[FixedRoles, NoWrite],
    )),
    ("two-replicas-repairs", QUICK, row(
        &[Factor(2), ReadRepair, Collection(Earlier), Hint, AntiEntropy, Crash],
        &[NoWrite],
    )),
];

pub(in super::super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about(ABOUT);
    for &(name, is_long, row) in ROWS {
        let nouns: Vec<&str> = row.features.iter().map(|feature| feature.noun()).collect();
        table
            .holds(format!("deployed-{name}").leak(), row.bounds())
            .about(nouns.join(", ").leak())
            .with(move |mut model| {
                if row.is(Unsettled) {
                    model = model.never(kind!(deliver Message::Ready));
                }
                if row.is(Gathered) {
                    model = model.never(kind!(call Call::Database, database::Call::Transact));
                }
                row.complete(model)
            })
            .by_subsumption()
            .long_if(is_long);
    }
    suite.soundness_checks.push(coverage());
}

/// The check that each pair of features shares a row. That row must have three replicas, unless the
/// pair is about the replication factor: with two replicas a quorum includes both, which hides most
/// bugs.
fn coverage() -> SoundnessCheck {
    SoundnessCheck::new("each pair of features shares a deployed model", || {
        let all = row(&Feature::ALL, &[]);
        for pair in all.pairs() {
            let has_both = |(_, _, row): &(&str, bool, Row)| {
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
