//! The models of [`quorate_papers::pbft`].
//!
//! Every model has four replicas, unless a simulation adds some, and each step of a correct one
//! must refine `pbft.spec`, the specification of the full PBFT. `limits.rs` limits views, sequence
//! numbers and schedules.
//!
//! A function in `scenarios.rs` makes a model of the bounds of one row. It says which replica is
//! Byzantine, and the checker derives that replica's messages from their type (`byzantine.rs`). The
//! rows are below, and in `bugs.rs`. In the first, the protocol's own timers change the view.

use std::convert::identity;

use quorate_checker::prefix::{N0, N1, N2, N3};
use quorate_checker::prelude::*;
use quorate_papers::pbft::Operation::{Add, Read};
use quorate_papers::pbft::{Pbft, Sequence, View};

mod abstraction;
mod bugs;
mod byzantine;
mod fault_effects;
mod limits;
mod properties;
mod scenarios;
mod state_view;

pub use abstraction::SPECIFICATION;
use byzantine::without_added_replicas;
use fault_effects::{
    crashing_before_execution, following_a_byzantine_primary, lying_to_the_client,
    using_a_byzantine_certificate,
};
use limits::{Limits, Timeouts, Votes};
use properties::{equivocating, serving};

/// PBFT as in the paper, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "PBFT as in the paper of 1999: the normal case and the view change, in one file";
    let mut suite = Suite::named("pbft_paper", summary)
        .source("src/papers/src/pbft.rs")
        .keywords(&[
            "BFT",
            "Byzantine fault tolerance",
            "Byzantine generals",
            "consensus",
        ]);
    from_boot(&mut suite);
    normal_case(&mut suite);
    view_changes(&mut suite);
    liveness(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn last_view(view: View) -> impl FnOnce(&mut Limits) {
    move |limits| limits.last_view = view
}

fn last_sequence(sequence: Sequence) -> impl FnOnce(&mut Limits) {
    move |limits| limits.last_sequence = sequence
}

fn early_votes(limits: &mut Limits) {
    limits.votes = Votes::AnyTime;
}

fn own_timeouts(limits: &mut Limits) {
    limits.timeouts = Timeouts::OfProtocol;
}

/// The replica `client` makes one request.
fn request_of(client: NodeId) -> BoundsOf<Pbft, Limits> {
    nodes(4).client_at(client, [Add(1)])
}

/// The primaries of the first two views each make one request.
fn two_requests() -> BoundsOf<Pbft, Limits> {
    request_of(N0).client_at(N1, [Add(2)])
}

/// The third request reads the counter, and so shows whether a replay has had an effect.
fn two_writes_and_a_read() -> BoundsOf<Pbft, Limits> {
    let client = nodes(4).client_at(N1, [Add(1), Add(2), Read]);
    client.limit(last_sequence(4))
}

/// The replica `client` makes one request, and the protocol's own timeouts may end the first view.
fn timed(client: NodeId) -> BoundsOf<Pbft, Limits> {
    request_of(client).limit(last_view(1)).limit(own_timeouts)
}

fn from_boot(suite: &mut Suite) {
    suite
        .table(scenarios::silent_backup)
        .holds("from-boot", timed(N2))
        .about("a backup is silent, and the others may change the view at any stage")
        // A reduction for large models: skip a state if another one can do all that it can.
        .by_subsumption()
        .long();
}

fn normal_case(suite: &mut Suite) {
    let about = "the primary proposes two rival requests";
    let mut table = suite.table(scenarios::rival_requests).about(about);
    table
        .holds("early-votes", nodes(4).limit(early_votes))
        .with(equivocating)
        .long();
    table
        .holds("crash", nodes(4).crashes_of(1..4, 1))
        .with(equivocating)
        .with(serving)
        .with(crashing_before_execution);
    suite
        .table(scenarios::byzantine_backup)
        .holds("byzantine-backup", request_of(N1))
        .about("a backup sends any votes, and a false reply")
        .with(lying_to_the_client)
        .for_playground();
    suite
        .table(scenarios::ordered_twice)
        .holds("ordered-twice", request_of(N1).limit(last_sequence(2)))
        .about("the primary may give the request both sequence numbers");
    suite
        .table(scenarios::ordered_again)
        .holds("ordered-again", two_writes_and_a_read())
        .about("the primary orders an old request again after a newer one");
}

fn view_changes(suite: &mut Suite) {
    let executed = || request_of(N0).limit(last_view(1));
    suite
        .table(scenarios::example)
        .holds("example", nodes(4).limit(last_view(1)))
        .about("the first primary equivocates as in the documentation")
        .long();
    suite
        .table(scenarios::fused_rival_requests)
        .holds("fused-two-views", nodes(4).limit(last_view(1)))
        .about("the first primary proposes two rival requests; fused steps")
        .deep();
    suite
        .table(scenarios::forged_new_view)
        .holds("forged-new-view", executed())
        .about("the request was executed, and the next primary forges its new view")
        .with(following_a_byzantine_primary);
    suite
        .table(|bounds| scenarios::second_primary(bounds, without_added_replicas))
        .holds("byzantine-second-primary", executed().crashes_of(2..4, 1))
        .about("the request was executed, and the next primary is Byzantine")
        .with(following_a_byzantine_primary)
        .long();
    suite
        .table(|bounds| scenarios::forged_certificates(bounds, identity))
        .holds("forged-certificates", executed().crashes_of(N1, 1))
        .about("the request was executed, and a backup forges certificates")
        .with(using_a_byzantine_certificate);
    let two_numbers = two_requests().limit(last_sequence(2));
    suite
        .table(scenarios::gap)
        .holds("gap", two_numbers.limit(last_view(1)))
        .about("the second request has prepared, and the first has not");
    let three_views = || two_requests().limit(last_view(2));
    suite
        .table(|bounds| scenarios::two_certificates(bounds, N0, N3))
        .holds("fused-older-certificate-first", three_views())
        .about("the third primary gets the older of two certificates from n0");
    suite
        .table(|bounds| scenarios::two_certificates(bounds, N3, N0))
        .holds("fused-older-certificate-last", three_views())
        .about("the third primary gets the older of two certificates from n3");
}

fn liveness(suite: &mut Suite) {
    suite
        .table(scenarios::silent_primary)
        .holds("silent-primary", timed(N2))
        .about("the first primary is silent");
    suite
        .table(scenarios::usurper)
        .holds("byzantine-usurper", timed(N0))
        .about("nobody times out, but a backup demands and announces the next view");
    suite
        .table(scenarios::lasting_faults)
        .holds("lasting-faults", request_of(N0))
        .about("then a replica stays down, or a partition lasts");
}
