//! The first model: a node joins two, and may crash meanwhile. The members replicate the log, hints
//! and anti-entropy are on, and polls happen at any time.

use quorate_protocols::storage::database::{self, Database, Tombstones};
use quorate_protocols::storage::rebalance::Timer;

use super::cluster::{RingBounds, ballots, factor, get, put};
use super::log::{logged, replicated};
use super::models::{self, crashing_in_a_join};
use super::obsolete::{Droppable, with_idle_deliveries};
use super::{Model, in_database, join};
use crate::common::prelude::*;
use crate::storage::database::History;
use crate::storage::database::reads_and_writes::FINDS_EARLY;

pub(super) fn add(suite: &mut Suite) {
    let cluster = replicated(3)
        .limit(factor(2))
        .limit(ballots(2))
        .set(in_database(defaults))
        .crashes_of(2..3, 1);
    suite
        .table(model)
        .holds("from-boot", cluster.client([join(2), put(), get()]))
        .about("with polls, hints and anti-entropy")
        .with(crashing_in_a_join(2))
        .by_subsumption()
        .long();
}

/// The default settings of a database whose ring may change, except that a client request is
/// retried without limit.
fn defaults(database: &mut Database) {
    *database = Database {
        tombstones: Tombstones::Kept,
        retries_max: None,
        ..Database::new(database.me, database.placement.clone())
    };
}

fn model(bounds: &RingBounds) -> Model<History> {
    let model = logged(models::model(bounds)).fires_all_timers();
    with_idle_deliveries(Droppable::Steps.drop_from(model, true))
        // A retry only repeats messages that are in the network.
        .never(kind!(fire Timer::Database, database::Timer::Retry))
        // This timer fires, but finds no proposal of a transaction.
        .never(kind!(fire Timer::Database, database::Timer::Finish))
        // The write has returned before the read begins.
        .except(FINDS_EARLY)
        .sometimes("a node that has lost the key hands it over", |state| {
            let disks = state.durable_states();
            let mut hints = disks.flat_map(|(_, durable)| durable.database.hints.values());
            hints.any(|hint| hint.lasts)
        })
}
