//! Models, properties and seeded bugs of [`quorate_protocols::consensus::vsr`].
//!
//! Viewstamped Replication is checked through the same interface that a user's own protocol uses.
//! The first model begins at boot, lets every timer fire, and changes its view as the server does.

use quorate_checker::calls::ModelOf;
use quorate_checker::prefix::{N0, N1, N2};
use quorate_machine::protocol::Member;
use quorate_protocols::consensus::vsr::{
    ENVELOPE_BYTES, Message, Request, Storage, ViewChanges, Vsr,
};
use quorate_protocols::values::kv::Operation;

mod abstraction;
mod bugs;
mod limits;
mod obsolete;
mod prefixes;
mod properties;
mod state_view;

pub use abstraction::SPECIFICATION;

use crate::common::prelude::*;
use limits::{Limits, no_heartbeats, views};
use prefixes::{after_overlap, after_stale_vote};
use properties::{
    LOG_BYTES_MAX, crashing_all, crashing_in_a_view_change, giving_up_a_view, keeping_an_operation,
    model, replying_after_a_restart, with_lasting_partitions,
};

type Model = ModelOf<Vsr>;
type VsrBounds = BoundsOf<Vsr, Limits>;

/// Viewstamped Replication, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "Viewstamped Replication: a replicated log that needs no disk, with two errors \
                   of the paper corrected";
    let mut suite = Suite::named("vsr", summary)
        .source("src/protocols/src/consensus/vsr.rs")
        .keywords(&[
            "VR",
            "consensus",
            "primary-backup",
            "state machine replication",
            "SMR",
        ]);
    models(&mut suite);
    larger_models(&mut suite);
    bugs::add(&mut suite);
    reductions(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// The reply to an increment reveals whether an earlier operation was lost or repeated.
fn increments(count: usize) -> Vec<Operation> {
    let key = "x".into();
    vec![Operation::Increment { key, by: 1 }; count]
}

/// A cluster whose one client makes `calls` requests at n0, the first primary.
fn at_primary(replicas: usize, calls: usize) -> VsrBounds {
    nodes(replicas).client_at(N0, increments(calls))
}

/// Three replicas, with one request at the first primary and one at the next.
fn two_clients() -> VsrBounds {
    at_primary(3, 1).client_at(N1, increments(1))
}

/// Allows view changes up to the view `last`, and no heartbeats.
fn quiet_views(bounds: VsrBounds, last: u64) -> VsrBounds {
    bounds.limit(views(last)).limit(no_heartbeats)
}

/// One request and one view change, without heartbeats.
fn one_change(replicas: usize) -> VsrBounds {
    quiet_views(at_primary(replicas, 1), 1)
}

/// The log is on disk, as in `quorate serve`.
fn on_disk(replica: &mut Member<Vsr>) {
    replica.protocol.storage = Storage::Disk;
}

/// Two requests at a backup, while all three replicas crash.
fn all_crashing() -> VsrBounds {
    let at_backup = nodes(3).client_at(N1, increments(2));
    quiet_views(at_backup, 0).crashes(3).set(on_disk)
}

/// View changes begin as in `quorate serve`.
fn by_majority(replica: &mut Member<Vsr>) {
    replica.protocol.view_changes = ViewChanges::ByMajority;
}

/// The log has room for one request.
fn small_log(replica: &mut Member<Vsr>) {
    replica.protocol.message_bytes_max = Some(ENVELOPE_BYTES + LOG_BYTES_MAX);
}

/// If all clients call the primary and the view never changes, a request that is sent to a backup
/// changes no state.
fn without_forwarding(model: Model) -> Model {
    model.never(kind!(deliver Message::Request, Request))
}

/// Declares the kinds of steps that a model's prefix has used up.
fn after_all_calls_and_crashes(model: Model) -> Model {
    let model = model.never(kind!(call Operation::Increment));
    model
        .never(TransitionKind::CRASH)
        .never(TransitionKind::RESTART)
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    let at_backup = || quiet_views(nodes(3), 0).client_at(N1, increments(2));
    table
        .holds(
            "from-boot",
            at_primary(3, 1).limit(views(1)).set(by_majority),
        )
        .with(|model| giving_up_a_view(keeping_an_operation(model)))
        .by_subsumption()
        .long();
    table.holds("normal", two_clients()).for_playground().long();
    table.holds("view-change", at_primary(3, 1).limit(views(1)));
    table
        .holds("two-view-changes", at_primary(3, 1).limit(views(2)))
        .by_subsumption();
    table
        .holds("restart-and-transfer", at_primary(3, 2).crashes(1))
        .with(without_forwarding)
        .by_subsumption();
    table
        .holds("client-restart", at_backup().crashes(1))
        .about("calls at the backup n1")
        .with(replying_after_a_restart)
        .long();
    table
        .holds(
            "four-replicas",
            at_primary(4, 1).crashes_of(0..3, 1).limit(no_heartbeats),
        )
        .with(without_forwarding);
    table
        .holds("two-crashes", one_change(3).crashes(2))
        .by_subsumption()
        .long();
    table
        .holds("disk-all-crash", all_crashing())
        .with(crashing_all)
        .by_subsumption();
    table
        .holds("disk-view-change", one_change(3).crashes(3).set(on_disk))
        .with(|model| crashing_in_a_view_change(crashing_all(model)))
        .by_subsumption();
    let deployed = one_change(3).crashes(3).set(on_disk).set(by_majority);
    table
        .holds("disk-by-majority", deployed)
        .with(|model| crashing_in_a_view_change(crashing_all(model)))
        .by_subsumption()
        .long();
    table
        .holds("full-log", quiet_views(two_clients(), 1).set(small_log))
        .about("the log has room for one request")
        .by_subsumption();
    let queued = at_backup().client_at(N1, increments(1));
    table
        .holds("queued-calls", queued.crashes_of(N1, 1))
        .about("all calls at the backup n1")
        .with(replying_after_a_restart)
        .by_subsumption();
}

fn larger_models(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .holds(
            "crash-with-heartbeats",
            at_primary(3, 1).crashes(1).limit(views(1)),
        )
        .by_subsumption();
    table
        .holds(
            "primary-crash",
            quiet_views(two_clients(), 1).crashes_of(N0, 1),
        )
        .by_subsumption()
        .long();
    table
        .holds("conflicting-logs", quiet_views(two_clients(), 2))
        .by_subsumption()
        .long();
    table
        .holds("partitions", one_change(3).set(by_majority))
        .about("then any partition lasts")
        .with(with_lasting_partitions)
        .by_subsumption()
        .long();
    let five = || at_primary(5, 1).limit(no_heartbeats);
    table
        .holds("partitions-five-replicas", five().set(by_majority))
        .about("then any partition lasts")
        .with(|model| with_lasting_partitions(without_forwarding(model)));
    table
        .holds(
            "crash-by-majority",
            one_change(3).crashes(1).set(by_majority),
        )
        .by_subsumption()
        .long();
    table
        .holds("overlapping-recoveries", five().crashes_of(3..5, 2))
        .about("begins when one replica has restarted and recovered while another recovers")
        .with(|model| {
            after_all_calls_and_crashes(without_forwarding(after_overlap(model)))
                .never(kind!(deliver Message::PrepareOk))
        });
    table
        .holds("five-replicas", one_change(5).crashes_of(2..4, 2))
        .about("begins when a vote is stale, since its sender has restarted")
        .with(|model| {
            after_all_calls_and_crashes(after_stale_vote(model))
                .never(kind!(deliver Message::Recovery))
                .never(kind!(deliver Message::RecoveryResponse))
                .never(kind!(deliver Message::Request, Request))
                .never(kind!(deliver Message::Reply))
        })
        .deep();
}

/// Checks that dropping obsolete messages is sound.
fn reductions(suite: &mut Suite) {
    let obsolete = SoundnessCheck::obsolete;
    let mut table = suite.table(model);
    table.sound(
        obsolete,
        "obsolete after a crash",
        at_primary(3, 1).crashes(1),
    );
    let at_backup = quiet_views(nodes(3), 1).client_at(N2, increments(1));
    table.sound(obsolete, "obsolete after a view change", at_backup);
}
