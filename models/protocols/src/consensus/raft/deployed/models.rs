//! Models with the deployed settings (those of `quorate serve`, with smaller sizes), for what the
//! [feature combinations](super::feature_combinations) cannot reach: timers that fire at any time,
//! limits in bytes, new members, dead members, and permanent partitions.
//!
//! Most of these models also catch a seeded bug of `bugs.rs`. Their rows share a pair of
//! functions: `x` returns the bounds, and `for_x` adds the prefix and the model's own properties.
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from every
//! reachable state, to check liveness.

use quorate_checker::prefix::{N0, N1, N2, N3, crash, deliver, fire, pattern};
use quorate_protocols::consensus::raft::MemberChange::{AddLearner, Promote, Remove, Replace};
use quorate_protocols::consensus::raft::server::Message;
use quorate_protocols::consensus::raft::{Leadership, MemberChange, MemberChanges, Snapshots};

use super::super::bounds::one_spare;
use super::super::clients::Op::{
    Change, Get, Increment, Put, PutBytes, Retry, ReuseRequestId, Since, Transfer,
};
use super::super::fault_effects::removing_a_dead_voter;
use super::super::model::settings;
use super::bounds::{
    ServerBounds, apart, challenged, checks_quorum, gives_up, leases, repeats, servers, snapshots,
    triggers, window,
};
use super::features::Feature;
use super::handover::with_handover;
use super::invalid_messages::with_impossible_messages;
use super::liveness::{with_catching_up, with_prompt_answers, with_staying, with_stepping_down};
use super::partitions::{with_dead_node, with_freed_calls, with_permanent_partitions};
use super::prefixes::{
    ADDITION_OF_N3, ELECTED, ELECTION_TIMER, FIRST_COMMIT, POLL_OF_N1, SECOND_ELECTION,
    two_commands,
};
use super::promotion::with_steady_writes;
use super::properties::{MESSAGES, ONE_ENTRY, has_no_repeated_command, messages_fit};
use super::refused_requests::with_refusals;
use super::slow_networks::{with_growing_timeouts, with_window};
use super::transition_kinds::{
    CHANGES, COMMANDS, ELECTIONS, PRE_VOTES, RETRIES, STALE, VOTE_REQUESTS, VOTES,
};
use super::{DEPLOYED, Model, model, reading, without};
use crate::common::kv::{CONFLICT, FORGOTTEN, RETRIED};
use crate::common::prelude::*;

/// A time limit that is shorter than the timeout of an election or a transfer, but long enough for
/// a lost request to be forwarded again.
const BEFORE_ANY_TIMEOUT: Duration = Duration::from_millis(149);

const PARTITIONED: &str = "any partition begins meanwhile, and lasts";

/// The models whose names lack `deployed-` have a mode that only users of the library can choose.
pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about(DEPLOYED);
    table.holds("deployed-by-size", by_size()).with(for_sizes);
    table.holds("deployed-window", by_window()).with(for_window);
    table
        .holds("deployed-sessions", sessions())
        .with(for_sessions);
    table
        .holds("deployed-concurrent-reads", concurrent_reads())
        .with(for_concurrent_reads);
    table
        .holds("deployed-quorum-checks", quorum_checks())
        .with(for_quorum_checks);
    table
        .holds("deployed-partitions-with-leases", leased_read())
        .about(PARTITIONED)
        .with(for_leased_read);
    table
        .holds("deployed-partitions-five-members", five_members())
        .about(PARTITIONED)
        .with(for_five_members);
    table
        .holds("deployed-dead-voter", dead_voter())
        .about("n2 has just died, and may stay dead")
        .with(for_dead_voter);

    let mut table = suite.table(model);
    table
        .holds("pre-vote-without-check-quorum", deposed_leader())
        .about("a deposed server removes a follower of its successor")
        .with(for_deposed_leader);
    let fixed = lone_member().set(|server| server.raft.changes = MemberChanges::Never);
    table
        .holds("fixed-members", fixed.client_at(N0, [Put("A")]))
        .about("a server must refuse all changes of its members")
        .with(with_refusals);

    let mut table = suite.table(model).about(DEPLOYED);
    table
        .holds("deployed-snapshot", lagging())
        .with(for_lagging)
        .by_subsumption()
        .long();
    table
        .holds("deployed-window-snapshot", lagging_with_window())
        .with(for_lagging_with_window)
        .by_subsumption()
        .long();
    table
        .holds("deployed-growing", growing())
        .with(for_growing)
        .by_subsumption();
    table
        .holds("deployed-promotion", promotion())
        .about(PARTITIONED)
        .with(for_promotion)
        .by_subsumption();
    table
        .holds("deployed-promotion-under-writes", steady_writes())
        .with(for_steady_writes)
        .by_subsumption();
    table
        .holds("deployed-backoff", backoff())
        .with(for_backoff)
        .by_subsumption();
    table
        .holds("deployed-partitions", forwarded_put())
        .about(PARTITIONED)
        .with(for_forwarded_put)
        .by_subsumption();
    table
        .holds("deployed-partitions-leader-removed", leaving_leader())
        .about("any partition that spares the link between the others begins meanwhile, and lasts")
        .with(for_leaving_leader)
        .by_subsumption()
        .long();

    let jointly = growing_by(Replace(NodeSet::first(2)))
        .set(|server| server.raft.changes = MemberChanges::Joint);
    suite
        .table(model)
        .holds("growing-jointly", jointly)
        .with(for_growing)
        .by_subsumption();
}

/// One member and a spare, which is a node that may become a member. The log is so short that the
/// spare needs a snapshot to join.
fn lone_member() -> ServerBounds {
    servers(2).set(snapshots(1, 1)).set(|server| {
        one_spare(&mut server.raft);
        server.raft.pending_max = 1;
    })
}

/// Makes a model with leases begin after the first commit. A member that has just booted votes for
/// nobody until its election timer has fired.
///
/// Such a model needs no model of clock drift if only n0 campaigns during the search. Other nodes
/// campaign only in a fair suffix, and there all clocks are exact.
fn elected_with_leases(model: Model) -> Model {
    let steps = [&[fire(N1, ELECTION_TIMER)], &FIRST_COMMIT[..]].concat();
    model.begins_after(ELECTED, &steps)
}

/// n2 needs a snapshot, and may crash. A second client is to follow, whose first command is in the
/// prefix too.
fn behind() -> ServerBounds {
    servers(3)
        .crashes_of(N2, 1)
        .limit(repeats)
        .limit(triggers(&[Feature::Snapshots, Feature::Crash]))
        .set(snapshots(1, 1))
        .client_at(N0, [Put("A")])
}

fn for_behind(model: Model) -> Model {
    model.never(ELECTIONS).begins_after(
        &format!("{ELECTED} and two puts, which n2 lacks"),
        &[&FIRST_COMMIT[..], &two_commands()].concat(),
    )
}

pub(super) fn lagging() -> ServerBounds {
    behind().client_at(N0, [Put("B"), Increment])
}

pub(super) fn for_lagging(model: Model) -> Model {
    // The time limit allows three heartbeats: one for the snapshot, one for the entries after it,
    // and one for the commit index.
    with_catching_up(for_behind(model).never(RETRIES), Duration::from_millis(100))
}

/// One chunk of a snapshot fills the flow-control window. The limit on the number of messages in
/// flight is three, so the window is what holds chunks back.
pub(super) fn lagging_with_window() -> ServerBounds {
    behind().set(window(3, 1)).client_at(N0, [Put("B")])
}

pub(super) fn for_lagging_with_window(model: Model) -> Model {
    let model = without(&[COMMANDS, PRE_VOTES, STALE, VOTES], for_behind(model));
    // Two more heartbeats pass before lost chunks are sent again.
    with_catching_up(with_window(model), Duration::from_millis(180))
}

/// A spare joins a cluster of one by a snapshot, becomes a voter by `promotion`, and takes over.
fn growing_by(promotion: MemberChange) -> ServerBounds {
    lone_member()
        .crashes(1)
        .limit(checks_quorum)
        .limit(repeats)
        .limit(triggers(&[Feature::Snapshots, Feature::Transfer]))
        .set(|server| server.commit_interval = 1)
        .client_at(
            N0,
            [
                Put("A"),
                Change(AddLearner(N1)),
                Change(promotion),
                Transfer(N1),
            ],
        )
        .client([Get])
}

pub(super) fn growing() -> ServerBounds {
    growing_by(Promote(N1))
}

pub(super) fn for_growing(model: Model) -> Model {
    let probed = with_impossible_messages(with_refusals(reading(model)));
    with_catching_up(with_prompt_answers(probed), BEFORE_ANY_TIMEOUT)
}

/// Three members promote a learner, while one follower may depose the leader.
pub(super) fn promotion() -> ServerBounds {
    servers(4)
        .limit(challenged)
        .limit(apart)
        .set(|server| one_spare(&mut server.raft))
        .client_at(N0, [AddLearner(N3), Promote(N3)].map(Change))
}

pub(super) fn for_promotion(model: Model) -> Model {
    with_permanent_partitions(model, NodeSet::first(4)).begins_after(
        &format!("{ELECTED}, and n3 becomes a learner with the whole log"),
        &[&FIRST_COMMIT[..], &ADDITION_OF_N3].concat(),
    )
}

/// One member promotes a learner, while writes commit without it.
pub(super) fn steady_writes() -> ServerBounds {
    lone_member()
        .limit(checks_quorum)
        .limit(triggers(&[Feature::Membership]))
        .set(snapshots(100, 200))
        .client_at(N0, [AddLearner(N1), Promote(N1)].map(Change))
        .client_at(N0, [Put("A"), Put("B")])
}

pub(super) fn for_steady_writes(model: Model) -> Model {
    with_steady_writes(model)
        .begins_after("n0 elects itself", &[fire(N0, ELECTION_TIMER)])
        .never(ELECTIONS)
}

/// A lone member takes seven puts of several sizes from as many clients, and then a spare joins.
fn sizes() -> ServerBounds {
    let puts = [1, 1, 1, 1_300, 1_300, 1_300, 800].map(PutBytes);
    lone_member()
        .set(|server| {
            server.raft.snapshots = Snapshots::Every {
                entries: 100,
                kept: 200,
                kept_max: 400,
                pieces_max: 2,
            };
            server.raft.batch_bytes_max = 1_300;
            server.raft.clients_max = 2;
        })
        .client_at(N0, puts.into_iter().chain([Change(AddLearner(N1))]))
}

pub(super) fn for_sizes(model: Model) -> Model {
    let server = settings(&model);
    with_prompt_answers(model).always(MESSAGES, move |state| {
        messages_fit(&server, state.messages())
    })
}

/// The log has room for one long entry from before its snapshot, but not for two.
pub(super) fn by_size() -> ServerBounds {
    sizes()
        .limit(triggers(&[Feature::Snapshots, Feature::Membership]))
        .set(|server| (server.snapshot_bytes, server.kept_bytes_max) = (1_200, 2_500))
}

/// The spare joins by the log. One put fits the window, and two of the shortest fill it.
pub(super) fn by_window() -> ServerBounds {
    sizes()
        .limit(triggers(&[Feature::Membership]))
        .set(window(4, 150))
        .set(|server| server.snapshot_bytes = 100_000)
}

pub(super) fn for_window(model: Model) -> Model {
    with_window(for_sizes(model))
}

/// The election timeout doubles after a failed election.
pub(super) fn backoff() -> ServerBounds {
    servers(2)
        .limit(|limits| limits.candidates = &[&[0], &[0, 1], &[0, 1]])
        .limit(checks_quorum)
        .set(|server| server.raft.election_doublings_max = 1)
}

pub(super) fn for_backoff(model: Model) -> Model {
    // A leader that was elected with the doubled timeout may fail one more quorum check.
    with_stepping_down(with_growing_timeouts(model), 3)
}

fn sessions() -> ServerBounds {
    servers(1)
        .crashes(1)
        .set(snapshots(1, 1))
        .set(|server| (server.raft.clients_max, server.raft.pending_max) = (1, 2))
        .client([Increment, Retry, ReuseRequestId, Put("A")])
        .client([Since(1), Increment, Retry])
        .client([Since(2), Increment, Get])
}

fn for_sessions(model: Model) -> Model {
    reading(model)
        .sometimes(observed(RETRIED), |seen| {
            seen.ghost.clients.calls.has_retried()
        })
        .sometimes(observed(CONFLICT), |seen| {
            seen.ghost.clients.calls.has_conflict()
        })
        .sometimes(observed(FORGOTTEN), |seen| {
            seen.ghost.clients.calls.forgotten
        })
}

/// The reads share rounds, and the leader takes two of them at a time.
fn concurrent_reads() -> ServerBounds {
    servers(2)
        .limit(|limits| limits.rounds = 3)
        .set(|server| server.raft.pending_max = 2)
        .client_at(N0, [Put("A"), Get])
        .client_at(N0, [Get])
        .client_at(N0, [Get])
}

fn for_concurrent_reads(model: Model) -> Model {
    let model = reading(model).begins_after(ELECTED, &FIRST_COMMIT);
    let model = without(&[ELECTIONS, VOTE_REQUESTS], model);
    with_catching_up(with_prompt_answers(model), BEFORE_ANY_TIMEOUT)
}

pub(super) fn quorum_checks() -> ServerBounds {
    servers(3)
        .limit(checks_quorum)
        .limit(repeats)
        .limit(|limits| limits.rounds = 3)
        .limit(|limits| limits.lossy_links = &[(0, 2), (2, 0), (1, 2), (2, 1)])
        .set(leases)
        .client_at(N0, [Get])
}

pub(super) fn for_quorum_checks(model: Model) -> Model {
    let model = without(&[PRE_VOTES, VOTE_REQUESTS, VOTES, STALE], model);
    with_staying(with_stepping_down(elected_with_leases(model), 2))
}

pub(super) fn deposed_leader() -> ServerBounds {
    servers(3)
        .limit(challenged)
        .set(|server| server.raft.leadership = Leadership::UntilDeposed)
        .client_at(N0, [Change(Remove(N2))])
}

pub(super) fn for_deposed_leader(model: Model) -> Model {
    without(&[ELECTIONS, PRE_VOTES, VOTES, CHANGES], model).begins_after(
        &format!("{ELECTED}, n1 answers the poll for a change, and then n2 elects n1"),
        &[&FIRST_COMMIT[..], &POLL_OF_N1, &SECOND_ELECTION].concat(),
    )
}

pub(super) fn forwarded_put() -> ServerBounds {
    servers(3).limit(challenged).client_at(N1, [Put("A")])
}

pub(super) fn for_forwarded_put(model: Model) -> Model {
    with_freed_calls(with_permanent_partitions(model, NodeSet::first(3)))
        .always(ONE_ENTRY, has_no_repeated_command)
        .begins_after(ELECTED, &FIRST_COMMIT)
}

fn leased_read() -> ServerBounds {
    servers(3).limit(apart).set(leases).client_at(N1, [Get])
}

fn for_leased_read(model: Model) -> Model {
    let model = reading(elected_with_leases(model));
    let model = without(&[PRE_VOTES, VOTE_REQUESTS, VOTES], model);
    with_freed_calls(with_permanent_partitions(model, NodeSet::first(3)))
}

fn five_members() -> ServerBounds {
    servers(5)
        .limit(|limits| limits.lossy_links = &[(0, 3), (0, 4)])
        .client_at(N0, [Put("A")])
}

fn for_five_members(model: Model) -> Model {
    let election = [
        fire(N0, ELECTION_TIMER),
        deliver(N0, N1, pattern!(Message::RequestPreVote { .. })),
        deliver(N0, N2, pattern!(Message::RequestPreVote { .. })),
        deliver(N1, N0, pattern!(Message::PreVote { .. })),
        deliver(N2, N0, pattern!(Message::PreVote { .. })),
        deliver(N0, N1, pattern!(Message::RequestVote { .. })),
        deliver(N0, N2, pattern!(Message::RequestVote { .. })),
        deliver(N1, N0, pattern!(Message::Vote { .. })),
        deliver(N2, N0, pattern!(Message::Vote { .. })),
    ];
    let model = model.begins_after("n1 and n2 elect n0", &election);
    let model = without(&[ELECTIONS, VOTE_REQUESTS], model);
    with_permanent_partitions(model, NodeSet::first(5))
}

fn leaving_leader() -> ServerBounds {
    servers(3)
        .limit(challenged)
        .limit(triggers(&[Feature::Membership]))
        .client_at(N0, [Change(Remove(N0))])
}

fn for_leaving_leader(model: Model) -> Model {
    with_permanent_partitions(model, NodeSet::from(1..3))
        .never(CHANGES)
        .begins_after(
            &format!("{ELECTED}, and n1 answers the poll for the change"),
            &[&FIRST_COMMIT[..], &POLL_OF_N1].concat(),
        )
}

/// The operator tries to remove a live member and to hand over to the dead one, and then removes
/// the dead one.
pub(super) fn dead_voter() -> ServerBounds {
    servers(3)
        .crashes_of(N2, 1)
        .limit(gives_up)
        .limit(triggers(&[Feature::Membership]))
        .client_at(N0, [Change(Remove(N1)), Transfer(N2), Change(Remove(N2))])
}

pub(super) fn for_dead_voter(model: Model) -> Model {
    let last_answer = [
        deliver(N0, N2, pattern!(Message::AppendEntries { .. })),
        deliver(N2, N0, pattern!(Message::Appended { .. })),
        crash(N2),
    ];
    let model = without(&[TransitionKind::CRASH, ELECTIONS, PRE_VOTES], model).begins_after(
        &format!("{ELECTED}, and n2 acknowledges that entry and crashes"),
        &[&FIRST_COMMIT[..], &last_answer].concat(),
    );
    with_handover(removing_a_dead_voter(with_dead_node(model, N2)))
}
