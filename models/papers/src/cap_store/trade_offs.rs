//! The rows in which the correct code violates a property: one that its mode does not guarantee,
//! or any, if a disk lies.

use quorate_checker::prefix::N0;
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;
use quorate_papers::cap_store::Cap;

use super::availability::all_answer;
use super::properties::{
    LOCALLY, MONOTONIC_READS, Model, ONE_VALUE, READ_YOUR_WRITES, available, consistent,
    linearizability, linearizable, local, model, of_sessions, without_timeouts,
};
use super::{Limits, get, put, put_and_get};
use crate::faults::of_each;

/// The consistent mode does not guarantee this.
const AVAILABLE: Property = Property {
    name: "available",
    meaning: "Every live node answers, though a partition lasts.",
};
/// No mode guarantees this.
const BOTH: Property = Property {
    name: "linearizable and available",
    meaning: "The replies are linearizable, and every live node answers though a partition lasts.",
};

pub(super) fn add(suite: &mut Suite) {
    of_the_theorem(suite);
    of_latency(suite);
    of_lying_disks(suite);
}

/// A model in which all client requests are made while one node is isolated.
fn during_a_partition(mode: Cap, bounds: &BoundsOf<Cap, Limits>) -> Model {
    without_timeouts(model(mode, bounds))
        .partitions(of_each(bounds.nodes, Partition::Isolate), 1)
        .within("a node is isolated, or no client has called yet", |state| {
            state.adversary.partition.is_some() || state.ghost.operations().is_empty()
        })
}

fn answering(model: Model) -> Model {
    let same = DynModel::clone(&model);
    model.always(AVAILABLE, move |state| all_answer(&same, state))
}

fn answering_linearizably(model: Model) -> Model {
    let same = DynModel::clone(&model);
    model.always(BOTH, move |state| {
        linearizability(state.ghost)?;
        all_answer(&same, state)
    })
}

/// During a partition, each mode gives up one guarantee.
fn of_the_theorem(suite: &mut Suite) {
    let mut table = suite.table(|bounds| during_a_partition(Cap::CONSISTENT, bounds));
    table
        .bug(
            "cp-in-a-minority",
            "consistent: an isolated node cannot serve",
        )
        .breaks(AVAILABLE, nodes(3).client([put("A")]))
        .with(answering);
    table
        .bug(
            "cp-is-not-both",
            "the consistent mode is linearizable during a partition, and not available",
        )
        .breaks(BOTH, put_and_get())
        .with(answering_linearizably)
        .long();

    suite
        .table(|bounds| during_a_partition(Cap::AVAILABLE, bounds))
        .bug(
            "ap-is-not-both",
            "the available mode is available during a partition, and not linearizable",
        )
        .breaks(BOTH, put_and_get())
        .with(answering_linearizably)
        .long();
}

/// Even without a partition, a node either waits for others or may be behind them.
fn of_latency(suite: &mut Suite) {
    suite
        .table(consistent)
        .bug(
            "put-needs-a-majority",
            "consistent: even without faults, a put waits for other nodes",
        )
        .breaks(LOCALLY, nodes(3).client([put("A")]))
        .with(local)
        .long();

    // Unlike those of `available`, these clients move from node to node.
    let mut table = suite.table(|bounds| model(Cap::AVAILABLE, bounds));
    let writer = || nodes(2).client([put("A")]);
    table
        .bug(
            "ap-is-not-linearizable",
            "available: a put has returned, and another node does not have it yet",
        )
        .breaks(LINEARIZABLE, writer().client([get()]))
        .with(linearizable);
    table
        .bug(
            "ap-moving-writer",
            "available: a client writes at one node and reads at another",
        )
        .breaks(READ_YOUR_WRITES, nodes(2).client([put("A"), get()]))
        .with(of_sessions);
    table
        .bug(
            "ap-moving-reader",
            "available: a client reads at one node, and an older record at another",
        )
        .breaks(MONOTONIC_READS, writer().client([get(), get()]))
        .with(of_sessions);
}

fn of_lying_disks(suite: &mut Suite) {
    let lying = |model: Model| model.disk(DiskModel::Lying);
    suite
        .table(consistent)
        .bug("lying-disk", "consistent: a disk loses acknowledged writes")
        .reads_obsolete_messages()
        .breaks(LINEARIZABLE, nodes(3).client([put("A"), get()]).crashes(1))
        .with(lying)
        .with(|model| model.outside_specification("a disk loses acknowledged writes"))
        .long();
    let two_puts = nodes(2).client_at(N0, [put("A"), put("B")]);
    suite
        .table(available)
        .bug(
            "lying-disk-in-ap",
            "available: a disk loses a write, so that its version is used twice",
        )
        .reads_obsolete_messages()
        .breaks(ONE_VALUE, two_puts.crashes(1))
        .with(lying)
        .long();
}
