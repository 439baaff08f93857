//! Models for each pair of [features](Feature), with the deployed settings (those of
//! `quorate serve`, with smaller sizes).
//!
//! Seven features have 21 pairs, and seven sets of three features suffice to hold each pair once
//! (they are the lines of the Fano plane). Those sets are the rows of [`pairs`]. In the other rows,
//! members compete for the leadership.
//!
//! In all rows but one, a client writes while the features act. Heartbeats, retries, quorum checks
//! and the timeouts of requests fire only in the fair, fault-free runs that check liveness: with
//! two terms and heartbeats at any time, the search is too large to finish. The
//! [simulation](crate::consensus::raft::SimulatedRaft) has those timers.

use quorate_checker::clocks::TimedTimer;
use quorate_checker::prefix::{N0, N1, N2, PrefixStep, deliver, fire, pattern};
use quorate_checker::tooling::DynModel;
use quorate_protocols::consensus::raft::MemberChange::Remove;
use quorate_protocols::consensus::raft::Timer::{Election, Heartbeat};
use quorate_protocols::consensus::raft::server::{Message, Timer};
use quorate_protocols::consensus::raft::{Command, Index};

use super::super::clients::Op::{self, Change, Client, Get, Put};
use super::super::fault_effects::{replacing_a_crashed_leader, restarting_a_leader};
use super::super::properties::{HasHistory, is_leader, running};
use super::bounds::{
    Limits, ServerBounds, apart, challenged, leases, servers, snapshots, triggers, window,
};
use super::features::Feature::{
    self, Crash, Leases, Membership, Reads, Snapshots, Transfer, Window,
};
use super::prefixes::{ELECTED, FIRST_COMMIT, first_commit, two_commands};
use super::properties::{HasServer, ONE_ENTRY, has_no_repeated_command};
use super::transition_kinds::{COMMANDS, ELECTIONS, HEARTBEATS};
use super::{DEPLOYED, Model, model, reading, timed_model};
use crate::common::prelude::*;

/// The `sometimes` property that a member leads two terms in a row, with a crash in between.
pub const REELECTED: &str = "a crashed leader is elected again";
/// The `sometimes` property that a leader has yet to commit both a command and a change.
pub const DURING_CHANGE: &str = "a command is in flight during a change of the members";

const ANYONE: &[u64] = &[0, 1, 2];

pub(super) fn add(suite: &mut Suite) {
    pairs(suite);
    elections(suite);
}

/// Each pair of features is in exactly one of these rows. Only a transfer begins a second term.
fn pairs(suite: &mut Suite) {
    let mut table = suite.table(after_election).about(DEPLOYED);
    let rows = [
        (
            "deployed-reads-leases-crash",
            LONG,
            combining(&[Reads, Leases, Crash]).client_at(0..2, [Put("A"), Get]),
        ),
        (
            "deployed-reads-snapshots-membership",
            LONG,
            combining(&[Reads, Snapshots, Membership])
                .client_at(N0, [Put("A"), Get])
                // The member that needs the snapshot is then part of every quorum.
                .client_at(N0, [Change(Remove(N1))]),
        ),
        (
            "deployed-reads-transfer-window",
            LONG,
            combining(&[Reads, Transfer, Window])
                .client_at(N0, [Put("A"), Put("B"), Get])
                .client_at(N0, [Op::Transfer(N1)]),
        ),
        (
            "deployed-leases-snapshots-window",
            QUICK,
            combining(&[Leases, Snapshots, Window]).client_at(N0, [Put("A"), Get]),
        ),
        (
            "deployed-leases-membership-transfer",
            LONG,
            combining(&[Leases, Membership, Transfer])
                .limit(apart)
                .client_at(N0, [Put("A"), Get])
                .client_at(N0, [Change(Remove(N2))])
                .client_at(N0, [Op::Transfer(N1)]),
        ),
        (
            "deployed-snapshots-transfer-crash",
            LONG,
            combining(&[Snapshots, Transfer, Crash])
                .client_at(N0, [Put("A")])
                // The transferee needs a snapshot first.
                .client_at(N0, [Op::Transfer(N2)]),
        ),
        (
            "deployed-membership-window-crash",
            LONG,
            combining(&[Membership, Window, Crash])
                .client_at(N0, [Put("A")])
                .client_at(N0, [Change(Remove(N0))]),
        ),
    ];
    for (name, is_long, bounds) in rows {
        table.holds(name, bounds).by_subsumption().long_if(is_long);
    }
}

/// Rows in which members compete for the leadership.
fn elections(suite: &mut Suite) {
    let terms = |candidates| move |limits: &mut Limits| limits.candidates = candidates;
    let one_term = combining(&[Reads]).limit(terms(&[ANYONE]));
    suite
        .table(from_boot)
        .about(DEPLOYED)
        .holds(
            "deployed-one-term",
            one_term.client_at(0..3, [Put("A"), Get]),
        )
        .about("any member may lead the only term")
        .with(|model| reading(model).symmetric(NodeSet::first(3)))
        .by_subsumption()
        .long();

    let mut table = suite.table(after_election).about(DEPLOYED);
    let reader = |features| {
        combining(features)
            .limit(challenged)
            .client_at(0..2, [Put("A"), Get])
    };
    table
        .holds("deployed-reads", reader(&[Reads]))
        .by_subsumption()
        .long();
    table
        .holds("deployed-leases", reader(&[Leases]).limit(apart))
        .by_subsumption()
        .long();
    let again = combining(&[Crash]).limit(terms(&[&[0], &[0, 1]]));
    table
        .holds("deployed-crash", again.client_at(N0, [Put("A")]))
        .by_subsumption()
        .long();

    let anyone = combining(&[Crash]).limit(terms(&[ANYONE, ANYONE]));
    suite
        .table(from_boot)
        .about(DEPLOYED)
        .holds(
            "deployed-any-candidates-crash",
            anyone.client_at(0..3, [Put("A")]),
        )
        .with(|model| model.symmetric(NodeSet::first(3)))
        .by_subsumption()
        .deep();
    let operated = combining(&[Snapshots, Membership, Transfer, Crash])
        .limit(challenged)
        .client_at(N0, [Change(Remove(N2))])
        .client_at(N0, [Op::Transfer(N1)]);
    suite
        .table(after_election)
        .about(DEPLOYED)
        .holds("deployed-snapshots-membership-transfer-crash", operated)
        .by_subsumption()
        .deep();
    let two_terms = combining(&[Crash]).limit(challenged);
    suite
        .table(from_boot)
        .about(DEPLOYED)
        .holds(
            "deployed-two-commands-crash",
            two_terms.client_at(0..3, [Put("A"), Put("B")]),
        )
        .by_subsumption()
        .deep();
}

/// Three members with the settings and the faults that these features need. A row adds requests.
fn combining(features: &'static [Feature]) -> ServerBounds {
    // Any one message fills the small window, and nothing fills the large one.
    let bytes = if features.contains(&Window) {
        1
    } else {
        100_000
    };
    let mut bounds = servers(3).limit(triggers(features)).set(window(3, bytes));
    for feature in features {
        bounds = match feature {
            Leases => bounds.set(leases),
            // The prefix commits these two commands.
            Snapshots => bounds
                .set(snapshots(1, 1))
                .client_at(N0, [Client(3), Put("X")])
                .client_at(N0, [Client(4), Put("Y")]),
            Crash => bounds.crashes(1),
            Reads | Membership | Transfer | Window => bounds,
        };
    }
    bounds
}

fn from_boot(bounds: &ServerBounds) -> Model {
    with_effects(bounds, model(bounds))
}

/// A model that begins after the first commit of n0.
fn after_election(bounds: &ServerBounds) -> DynModel {
    let has = |feature| bounds.limits.features.contains(&feature);
    if has(Leases) {
        let election = election_with_lease(&bounds.limits);
        // The one heartbeat that the bounds allow is in the prefix.
        let model = timed_model(bounds).never(HEARTBEATS);
        return begun(bounds, with_effects(bounds, model), election).into();
    }
    let model = begun(bounds, from_boot(bounds), FIRST_COMMIT.to_vec());
    if has(Reads) {
        reading(model).into()
    } else {
        model.into()
    }
}

/// Adds the prefix: the `steps` of the election, and then the commands that leave n2 in need of a
/// snapshot.
fn begun<M: Machine<Message = Message>, G: Ghost<M>>(
    bounds: &ServerBounds,
    mut model: ClusterModel<M, G>,
    mut steps: Vec<PrefixStep<Message, M::Timer>>,
) -> ClusterModel<M, G> {
    let has = |feature| bounds.limits.features.contains(&feature);
    let mut words = ELECTED.to_owned();
    if has(Snapshots) {
        steps.extend(two_commands());
        words += " and two puts, which n2 lacks";
    }
    if has(Leases) {
        words += ", and n0 obtains a lease";
    }
    // With leases, a member that restarts before it has heard of term 1 may still use its election
    // timer.
    if bounds.limits.candidates.len() == 1 && !(has(Leases) && has(Crash)) {
        model = model.never(ELECTIONS);
    }
    model.begins_after(&words, &steps)
}

/// Adds [`ONE_ENTRY`], and requires the typical effects of the row's crash and of its change.
fn with_effects<M: HasServer, G: HasHistory<M>>(
    bounds: &ServerBounds,
    mut model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    if !bounds.requests().any(|op| *op == Put("A")) {
        model = model.never(COMMANDS);
    } else if bounds.limits.features.contains(&Membership) {
        model = model.sometimes(DURING_CHANGE, has_command_during_change);
    }
    if bounds.crashes > 0 {
        model = restarting_a_leader(model);
        if bounds.limits.candidates.len() > 1 {
            model = replacing_a_crashed_leader(model);
        }
        if bounds.limits.campaigns_again(N0) {
            // Without quorum checks, only a crash lets a leader campaign for the very next term.
            model = model.sometimes(observed(REELECTED), |seen| {
                matches!(&seen.ghost.as_ref().leaders[..], [first, second]
                    if first.node == second.node && first.term.0 + 1 == second.term.0)
            });
        }
    }
    model.always(ONE_ENTRY, has_no_repeated_command)
}

/// The steps in which n0 is elected, commits its first entry, and obtains a lease from n1.
fn election_with_lease(limits: &Limits) -> Vec<PrefixStep<Message, TimedTimer<Timer>>> {
    let election = pattern!(TimedTimer::Timer(Timer::Raft(Election)));
    let mut steps = Vec::new();
    for node in [N0, N1, N2] {
        if limits.campaigns_again(node) {
            steps.extend([fire(node, pattern!(TimedTimer::Tick)); 3]);
        }
    }
    // A member that has just booted votes for nobody until its election timer has fired.
    steps.extend([fire(N1, election), fire(N2, election)]);
    steps.extend(first_commit(election));
    steps.extend([
        fire(N0, pattern!(TimedTimer::Timer(Timer::Raft(Heartbeat)))),
        deliver(N0, N1, pattern!(Message::AppendEntries { round: 1, .. })),
        deliver(N1, N0, pattern!(Message::Appended { round: 1, .. })),
    ]);
    steps
}

fn has_command_during_change<M: HasServer, G: HasHistory<M>>(state: &Snapshot<'_, M, G>) -> bool {
    running(state).any(|node| {
        let commit = node.volatile.commit;
        let mut uncommitted =
            (commit.0 + 1..).map_while(|index| node.durable.log.get(Index(index)));
        is_leader(node.volatile)
            && node.volatile.members.index > commit
            && uncommitted.any(|entry| matches!(entry.command, Command::Apply { .. }))
    })
}
