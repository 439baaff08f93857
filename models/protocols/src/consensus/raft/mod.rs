//! The models of [`quorate_protocols::consensus::raft`].
//!
//! `model.rs` makes a model of the bounds of one row. The rows of the paper's own protocol are
//! below and in `bugs.rs`. Each extension has a file with its models and its seeded bugs, and
//! `deployed.rs` has all extensions at once.
//!
//! The first model begins at boot, with pre-votes and quorum checks, and lets every timer fire.
//!
//! Terms are unbounded, so each model has a last term: an election timer that would begin a later
//! term does not fire. This also bounds the logs, because entries come only from a finite number of
//! client requests and from one no-op per term. The search is exhaustive within that bound.
//!
//! Liveness is checked by a *fair suffix*: one fair run without further faults, which the checker
//! starts from every reachable state. A fair suffix may continue beyond the last term.

use quorate_checker::prefix::{N0, N1, N2};
use quorate_protocols::consensus::raft::{Message, Raft, Timer};

pub mod abstraction;
mod bounds;
mod bugs;
mod byzantine;
mod clients;
pub mod deployed;
mod fault_effects;
mod healthy_leader;
mod history;
mod leases;
mod members;
mod model;
mod pipelining;
mod prefixes;
mod properties;
mod request_ids;
mod simulation;
mod snapshots;
mod stale_acknowledgement;
pub(crate) mod state_view;
mod transfer;
mod write_behind;

pub use simulation::SimulatedRaft;

use crate::common::prelude::*;
use bounds::{
    RaftBounds, in_turn, no_ops, one_term, pre_votes, quorum_checks, read_index, single_entries,
    terms, two_terms,
};
use clients::Op::{Get, Increment, Put, Retry};
use fault_effects::{
    crashing_a_majority, inheriting_a_command, reading_at_a_deposed_leader,
    replacing_a_crashed_leader, replacing_a_cut_off_leader, restarting_a_leader,
};
use history::{ClientHistory, History};
use model::{
    INDIRECTLY, OVERWRITTEN, TWO_LEADERS, drop_obsolete, model, reduced, serving,
    without_old_entries,
};
use prefixes::{DIVERGED, FIGURE_8, FIRST_COMMIT};
use properties::LOGS_CONVERGE;

/// A member, with or without a seeded bug, that stays within the bounds of its model.
type Member = Variant<Raft>;
type Model<G = History> = ClusterModel<Member, G>;

/// Raft, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "Raft: a replicated log, and the key-value store that it makes";
    let mut suite = Suite::named("raft", summary)
        .source("src/protocols/src/consensus/raft.rs")
        .keywords(&[
            "consensus",
            "leader election",
            "state machine replication",
            "SMR",
        ]);
    from_boot(&mut suite);
    core_models(&mut suite);
    option_models(&mut suite);
    deployed::add_models(&mut suite);
    reductions(&mut suite);
    bugs::add(&mut suite);
    byzantine::add(&mut suite);
    stale_acknowledgement::add(&mut suite);
    request_ids::add(&mut suite);
    pipelining::add(&mut suite);
    snapshots::add(&mut suite);
    transfer::add(&mut suite);
    members::add(&mut suite);
    write_behind::add(&mut suite);
    healthy_leader::add(&mut suite);
    leases::add(&mut suite);
    deployed::add_bugs(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// A model in which the timers of elections, heartbeats and quorum checks all fire at any time.
/// With no-ops or a crash as well, its search is too large.
fn from_boot(suite: &mut Suite) {
    let cluster = two_terms(3).set(pre_votes).set(quorum_checks);
    suite
        .table(serving)
        .holds("from-boot", cluster.client([Put("A")]))
        .with(|model| inheriting_a_command(without_old_entries(reduced(model))))
        .by_subsumption()
        .long();
}

/// Models with only elections and replication. Their sizes are those that published models of Raft
/// use, so that results can be compared.
fn core_models(suite: &mut Suite) {
    let mut table = suite.table(model);
    let three_puts = || nodes(3).client([Put("A"), Put("B"), Put("C")]);
    let one_put = |count| two_terms(count).client([Put("A")]);

    table
        .holds(
            "one-by-one",
            three_puts().limit(terms(2)).set(single_entries),
        )
        .with(reduced)
        .long();
    table
        .holds("three-terms", three_puts().limit(terms(3)))
        .with(reduced)
        .by_subsumption()
        .deep();
    table
        .holds(
            "two-crashes",
            two_terms(3).crashes(2).client([Put("A"), Put("B")]),
        )
        .with(|model| crashing_a_majority(reduced(model)))
        .by_subsumption()
        .deep();
    let isolations = [N0, N1, N2].map(Partition::Isolate).into();
    table
        .holds("partition", one_put(3).partitions(isolations, 1))
        .with(|model| without_old_entries(reduced(model)))
        .with(replacing_a_cut_off_leader);
    table
        .holds("crash", one_put(3).crashes(1))
        .with(|model| without_old_entries(reduced(model)))
        .with(|model| replacing_a_crashed_leader(restarting_a_leader(model)));
    table
        .holds("figure-8", three_puts().limit(terms(4)))
        .about("from the beginning of Figure 8")
        .with(|model| drop_obsolete(model).begins_after(DIVERGED, &FIGURE_8))
        .by_subsumption()
        .long();
    table
        .holds("five-members", one_put(5))
        .with(|model| without_old_entries(reduced(model)))
        .by_subsumption()
        .deep();
}

/// Models that each enable one more option.
fn option_models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| reduced(model(bounds)));
    let polling = |count| two_terms(count).set(no_ops).set(pre_votes);
    table
        .holds("no-ops", nodes(3).limit(terms(3)).set(no_ops))
        .by_subsumption()
        .long();
    table
        .holds("pre-vote", polling(2))
        .with(|model| model.except(TWO_LEADERS).except(OVERWRITTEN));
    table
        .holds("pre-vote-three", polling(3))
        .by_subsumption()
        .long();

    let mut table = suite.table(serving);
    table
        .holds("sessions", two_terms(3).client([Increment, Retry]))
        .with(reduced);
    table
        .holds(
            "reads",
            two_terms(3).set(read_index).client([Put("A"), Get]),
        )
        .with(|model| without_old_entries(reduced(model)))
        .for_playground();
    table
        .holds("reads-at-a-deposed-leader", two_reads())
        .about("the reads go to the first leader, and the put to the second")
        .with(after_first_commit)
        .with(reading_at_a_deposed_leader)
        .with(|model| without_old_entries(drop_obsolete(model)))
        .by_subsumption()
        .long();

    suite
        .table(on_fair_runs)
        .holds("fair-runs", followers_crash())
        .about("the logs have diverged, and the last term has its leader")
        .with(|model| {
            model
                .except(TWO_LEADERS)
                .except(INDIRECTLY)
                // `never` exempts a kind of step from the check that each kind changes some state.
                .never(kind!(fire Timer::Election))
                .never(kind!(deliver Message::RequestVote))
                .never(kind!(deliver Message::Vote))
        });
}

/// Two reads at a leader, which may be deposed between them while acknowledgements for the first
/// read are still in flight.
fn two_reads() -> RaftBounds {
    let reading = two_terms(3).limit(in_turn).set(no_ops).set(read_index);
    reading.client_at(N0, [Get, Get]).client_at(N1, [Put("A")])
}

fn after_first_commit(model: Model<ClientHistory>) -> Model<ClientHistory> {
    let words = "n1 elects n0, and the two commit its first entry";
    model.begins_after(words, &FIRST_COMMIT)
}

/// The bounds for [`on_fair_runs`], in which n1 is the last leader.
fn followers_crash() -> RaftBounds {
    two_terms(3)
        .set(single_entries)
        .crashes_of(NodeSet::from_iter([N0, N2]), 1)
        .client([Put("A"), Put("B"), Put("C")])
}

/// A model with [`LOGS_CONVERGE`]. No protocol can guarantee that elections end on every fair run
/// (Fischer, Lynch and Paterson, 1985), so the model begins with the leader of the last term, which
/// does not crash.
fn on_fair_runs(bounds: &RaftBounds) -> Model {
    model(bounds)
        .begins_after(DIVERGED, &FIGURE_8)
        .eventually(LOGS_CONVERGE, properties::a_leader_committed)
}

/// Checks that the reductions (dropping obsolete messages, and symmetry) are sound. There is one
/// small model for each option that the reductions depend on.
fn reductions(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let put = |bounds: RaftBounds| bounds.client([Put("A")]);

    let mut table = suite.table(|bounds| reduced(model(bounds)));
    table.sound(obsolete, "obsolete", put(two_terms(2)));
    table.sound(obsolete, "obsolete with three members", one_term(3));
    table.sound(obsolete, "obsolete with a crash", two_terms(2).crashes(1));
    let polling = put(one_term(2)).set(pre_votes);
    table.sound(obsolete, "obsolete with pre-votes", polling);
    let checking = put(one_term(2)).set(quorum_checks);
    table.sound(obsolete, "obsolete with quorum checks", checking);
    // A follower that has moved to a later term answers even an entry that it already has.
    let later = two_terms(2).set(quorum_checks);
    table.sound(obsolete, "obsolete with quorum checks and two terms", later);
    table.sound(symmetry, "symmetric", put(one_term(3)));
    table.sound(symmetry, "symmetric with two terms", two_terms(3));
    let crashing = put(two_terms(2)).crashes(1);
    table.sound(symmetry, "symmetric with a crash", crashing);
    let both = put(two_terms(2)).set(pre_votes).set(quorum_checks);
    table.sound(symmetry, "symmetric with pre-votes and quorum checks", both);

    let mut table = suite.table(|bounds| reduced(serving(bounds)));
    let reading = |last| nodes(2).limit(terms(last)).set(no_ops).set(read_index);
    table.sound(obsolete, "obsolete with reads", reading(1).client([Get]));
    let writing = reading(2).client([Put("A"), Get]);
    table.sound(symmetry, "symmetric with reads", writing);

    // A crash loses the commit index, so messages that advance the commit index are not obsolete.
    // This model drops them anyway, since it gets its crash after its rules.
    suite
        .table(|bounds| drop_obsolete(model(bounds)).crashes(0..2, 1))
        .sound(obsolete, "obsolete despite a crash", put(one_term(2)))
        .refuted();
}
