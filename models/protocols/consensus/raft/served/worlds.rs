//! The worlds of Raft with the settings of `quorate serve`.
//!
//! Progress is checked by a *recovery*: a fair run without further faults, which the checker starts
//! from every reachable state. In a recovery every timer fires on time, including those that the
//! world holds back. A *cut* is a set of links that are down.

use std::time::Duration;

use quorate_checker::check::Check;
use quorate_checker::ghost::Ghost;
use quorate_checker::prefix::{
    N0, N1, N2, N3, Pattern, PrefixStep, client_calls, crash, deliver, fire, pattern,
};
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::timed::TimedTimer;
use quorate_checker::variant::{Make, Variant};
use quorate_checker::world::{AnyWorld, TransitionKind, World, kind};
use quorate_consensus::raft::MemberChange::{AddLearner, Promote, Remove, Replace};
use quorate_consensus::raft::Timer::{Election, Heartbeat};
use quorate_consensus::raft::server::{Call, Message, Server, Timer};
use quorate_consensus::raft::{
    self, Leadership, MemberChanges, NO_WINDOW, Operation, Reads, Snapshots,
};
use quorate_machine::{Machine, NodeId, NodeSet};

use super::super::TWO_LEADERS;
use super::super::leases::TICK_MS;
use super::super::members::CHANGED;
use super::super::properties::two_leaders;
use super::super::rules::with_duties;
use super::super::snapshots::INSTALLED;
use super::super::transfer::TRANSFERRED;
use super::cuts::{with_dead_node, with_freed_calls, with_lasting_cuts};
use super::impossible::with_impossible_messages;
use super::progress::{with_catching_up, with_prompt_answers, with_quorum_checks};
use super::promotion::with_steady_writes;
use super::properties::{MESSAGES, ONE_ENTRY, TIMERS, has_no_repeated_command, message_fits};
use super::refusals::with_refusals;
use super::slow::{with_growing_timeouts, with_window};
use super::{
    Model, RESTARTED, Scenario, THREE, TimedModel, calls, changes, reading, showing, snapshots,
    transfer,
};

use crate::kv::{CONFLICT, FORGOTTEN, RETRIED};
use crate::raft::script::Op::{Get, Increment, Put, Retry, ReuseRequestId, Since};

// Kinds of steps, for the worlds in which they never change the state. See `World::never`.
const ELECTIONS: TransitionKind = kind!(fire Timer::Raft, raft::Timer::Election);
const HEARTBEATS: TransitionKind = kind!(fire Timer::Raft, raft::Timer::Heartbeat);
const QUORUM_CHECKS: TransitionKind = kind!(fire Timer::Raft, raft::Timer::Quorum);
const RETRIES: TransitionKind = kind!(fire Timer::Resend);
const GIVING_UP: TransitionKind = kind!(fire Timer::GiveUp);
const POLL_TIMEOUTS: TransitionKind = kind!(fire Timer::Poll);
const PRE_VOTES: TransitionKind = kind!(deliver raft::Message::PreVote);
const VOTES: TransitionKind = kind!(deliver raft::Message::Vote);
const VOTE_REQUESTS: TransitionKind = kind!(deliver raft::Message::RequestVote);
const STALE: TransitionKind = kind!(deliver raft::Message::Stale);
const CONFLICTS: TransitionKind = kind!(deliver raft::Message::Conflict);
const CHANGES: TransitionKind = kind!(call raft::Call::Members);
const CRASHES: TransitionKind = TransitionKind::CRASH;

const CORRECT: Make<'static, Server> = &Variant::correct;

/// A time limit that is shorter than the timeout of an election or a transfer, but long enough for
/// a lost call to be forwarded again.
const BEFORE_ANY_TIMEOUT: Duration = Duration::from_millis(149);

const ELECTION_TIMER: Pattern<Timer> = pattern!(Timer::Raft(Election));

// The messages that the steps below tell apart by their place in the log.
const ENTRIES_AFTER_0: Pattern<Message> =
    pattern!(Message::AppendEntries { previous, .. } if previous.index.0 == 0);
const ENTRIES_AFTER_1: Pattern<Message> =
    pattern!(Message::AppendEntries { previous, .. } if previous.index.0 == 1);
const ENTRIES_AFTER_2: Pattern<Message> =
    pattern!(Message::AppendEntries { previous, .. } if previous.index.0 == 2);
const APPENDED_UP_TO_2: Pattern<Message> =
    pattern!(Message::Appended { matching, .. } if matching.0 == 2);
const APPENDED_UP_TO_3: Pattern<Message> =
    pattern!(Message::Appended { matching, .. } if matching.0 == 3);

/// The steps in which node 1 elects node 0, and node 0 commits its no-op.
const FIRST_COMMIT: [PrefixStep<Message, Timer>; 7] = first_commit(ELECTION_TIMER);

/// The steps of `FIRST_COMMIT` for any type of timer, since a world with clocks wraps its timers.
const fn first_commit<T>(election: Pattern<T>) -> [PrefixStep<Message, T>; 7] {
    [
        fire(N0, election),
        deliver(N0, N1, pattern!(Message::RequestPreVote { .. })),
        deliver(N1, N0, pattern!(Message::PreVote { .. })),
        deliver(N0, N1, pattern!(Message::RequestVote { .. })),
        deliver(N1, N0, pattern!(Message::Vote { .. })),
        deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
        deliver(N1, N0, pattern!(Message::Appended { .. })),
    ]
}

/// Steps that follow [`FIRST_COMMIT`]: node 2 elects node 1. Node 0 does not learn of this
/// election.
const SECOND_ELECTION: [PrefixStep<Message, Timer>; 5] = [
    fire(N1, ELECTION_TIMER),
    deliver(N1, N2, pattern!(Message::RequestPreVote { .. })),
    deliver(N2, N1, pattern!(Message::PreVote { .. })),
    deliver(N1, N2, pattern!(Message::RequestVote { .. })),
    deliver(N2, N1, pattern!(Message::Vote { .. })),
];

/// Steps that follow [`FIRST_COMMIT`]: the operator requests a membership change, the leader polls
/// the new voters to see that they are alive, and node 1 answers. That answer is still in flight.
const POLL_OF_N1: [PrefixStep<Message, Timer>; 2] =
    [client_calls(0, N0), deliver(N0, N1, ENTRIES_AFTER_1)];

/// Node 0 leads the only term.
const ONE_LEADER: Scenario = Scenario {
    candidates: &[&[0]],
    ..THREE
};

/// Node 0 leads the first term, and node 1 may depose it.
const TWO_TERMS: Scenario = Scenario {
    candidates: &[&[0], &[1]],
    ..THREE
};

/// Lossy links between node 0 and node 2: only forwarded calls and their answers get through.
const APART: &[(u64, u64)] = &[(0, 2), (2, 0)];

/// One member and a spare. The log is so short that the spare needs a snapshot to join.
const GROWING: Scenario = Scenario {
    members: 1,
    spares: 1,
    voters_min: 1,
    snapshots: snapshots(1, 1),
    pending_max: 1,
    ..ONE_LEADER
};

/// Declares the kinds of steps that never change anything in a world.
fn without<M: Machine, G: Ghost<M>>(kinds: &[TransitionKind], world: World<M, G>) -> World<M, G> {
    kinds.iter().copied().fold(world, World::never)
}

/// The timers that only fire in the recoveries of a [`QUIET`] world.
const QUIET_TIMERS: &[TransitionKind] = &[HEARTBEATS, QUORUM_CHECKS, RETRIES, GIVING_UP];

/// A client puts and reads at any members, while the second leader may depose the first.
fn two_terms(name: &str, scenario: Scenario) -> Model {
    without(QUIET_TIMERS, reading(scenario.world(name, CORRECT)))
        .client(calls(0, &[Put("A"), Get]))
        .sometimes(TWO_LEADERS, two_leaders)
}

/// Node 2 has missed the no-op and two commands, and the leader's log keeps only one of these
/// entries. A third command may follow.
pub(super) fn lagging(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        snapshots: snapshots(1, 1),
        ..ONE_LEADER
    };
    // The time limit allows three heartbeats: one for the snapshot, one for the entries after it,
    // and one for the commit index.
    lagging_in(scenario, name, Duration::from_millis(100), make)
}

/// Like [`lagging`], but with a flow-control window so small that one snapshot chunk fills it. The
/// limit on the number of messages in flight is three, so the window is what holds chunks back.
pub(super) fn lagging_with_window(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        snapshots: snapshots(1, 1),
        messages_max: 3,
        window_bytes_max: 1,
        ..ONE_LEADER
    };
    // Two more heartbeats pass before lost chunks are sent again.
    let world = lagging_in(scenario, name, Duration::from_millis(180), make);
    with_window(world, scenario.window_bytes_max)
}

fn lagging_in(
    scenario: Scenario,
    name: &str,
    catches_up: Duration,
    make: Make<'_, Server>,
) -> Model {
    let commits = [
        client_calls(0, N0),
        deliver(N0, N1, ENTRIES_AFTER_1),
        deliver(N1, N0, APPENDED_UP_TO_2),
        client_calls(1, N0),
        deliver(N0, N1, ENTRIES_AFTER_2),
        deliver(N1, N0, APPENDED_UP_TO_3),
    ];
    let world = scenario
        .world(name, make)
        .client_at(N0, calls(0, &[Put("A")]))
        .client_at(N0, calls(1, &[Put("B"), Increment]))
        .crashes(N2, 1)
        .begins_after("TODO", &[&FIRST_COMMIT[..], &commits].concat());
    let world = with_catching_up(world, catches_up);
    showing(world, &[INSTALLED, RESTARTED])
}

/// The operator's calls that make node 1 a voter, and then the leader.
fn handing_over() -> Vec<Call> {
    let mut calls = changes(&[AddLearner(N1), Promote(N1)]);
    calls.push(transfer(1));
    calls
}

/// A world with every feature except leases. A spare joins a cluster of one by a snapshot, and
/// becomes the leader.
fn growing(name: &str, scenario: Scenario, operator: Vec<Call>, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        checks_quorum: true,
        ..scenario
    };
    let world = reading(scenario.world(name, make))
        .client_at(N0, [calls(0, &[Put("A")]), operator].concat())
        .client(calls(1, &[Get]))
        .crashes(0..2, 1);
    let world = with_prompt_answers(with_impossible_messages(with_refusals(world)));
    let world = with_catching_up(world, BEFORE_ANY_TIMEOUT);
    showing(world, &[INSTALLED, CHANGED, TRANSFERRED, RESTARTED])
}

pub(super) fn growing_one_by_one(name: &str, make: Make<'_, Server>) -> Model {
    growing(name, GROWING, handing_over(), make)
}

/// Three members shrink to one, which the operator then tries to remove, too.
pub(super) fn shrinking(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        voters_min: 1,
        checks_quorum: true,
        snapshots: snapshots(1, 2),
        ..ONE_LEADER
    };
    let world = scenario
        .world(name, make)
        .client_at(N0, changes(&[Remove(N2), Remove(N1), Remove(N0)]))
        .begins_after("TODO", &FIRST_COMMIT);
    showing(with_refusals(world), &[CHANGED])
}

/// Node 0 leads two members, takes a command, and hands over to node 1.
fn transferring(name: &str) -> Model {
    let scenario = Scenario {
        members: 2,
        voters_min: 2,
        ..ONE_LEADER
    };
    let world = with_duties(scenario.world(name, CORRECT))
        .client_at(N0, calls(0, &[Put("A")]))
        .client_at(N0, [transfer(1)])
        .begins_after("TODO", &FIRST_COMMIT);
    showing(with_catching_up(world, BEFORE_ANY_TIMEOUT), &[TRANSFERRED])
}

/// Node 1 forwards a command, and may become the leader while the command is in its log.
pub(super) fn inheriting(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        members: 2,
        voters_min: 2,
        checks_quorum: true,
        ..QUIET
    };
    scenario
        .world(name, make)
        .client_at(N1, calls(0, &[Put("A")]))
        .always(of_nodes(ONE_ENTRY), has_no_repeated_command)
        .begins_after("TODO", &FIRST_COMMIT)
}

/// Steps that follow [`FIRST_COMMIT`]: node 3 is added as a learner, and gets the whole log.
const ADDITION_OF_N3: [PrefixStep<Message, Timer>; 7] = [
    client_calls(0, N0),
    deliver(N0, N1, ENTRIES_AFTER_1),
    deliver(N1, N0, APPENDED_UP_TO_2),
    deliver(N0, N3, ENTRIES_AFTER_1),
    deliver(N3, N0, pattern!(Message::Conflict { .. })),
    deliver(N0, N3, ENTRIES_AFTER_0),
    deliver(N3, N0, pattern!(Message::Appended { .. })),
];

/// Three members have added node 3 as a learner. Node 0, or node 1 if it deposes node 0, may
/// promote the learner.
pub(super) fn promoting(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        spares: 1,
        repeats: false,
        lossy_links: APART,
        ..TWO_TERMS
    };
    let learner = NodeId(3);
    let world = scenario
        .world(name, make)
        .client_at(0..2, changes(&[AddLearner(learner), Promote(learner)]))
        .begins_after("TODO", &[&FIRST_COMMIT[..], &ADDITION_OF_N3].concat());
    showing(world, &[CHANGED])
}

/// A lone member adds a learner and promotes it, while a client writes.
pub(super) fn promoting_under_writes(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        snapshots: snapshots(100, 200),
        checks_quorum: true,
        repeats: false,
        ..GROWING
    };
    let world = scenario
        .world(name, make)
        .client_at(N0, changes(&[AddLearner(N1), Promote(N1)]))
        .client_at(N0, calls(0, &[Put("A"), Put("B")]))
        .begins_after("TODO", &[fire(N0, ELECTION_TIMER)]);
    showing(with_steady_writes(with_refusals(world)), &[CHANGED])
}

/// A lone member takes commands of several sizes, and then a spare catches up. Sizes in bytes
/// decide when a snapshot is taken, and how many entries or snapshot pieces a message has.
pub(super) fn by_size(name: &str, make: Make<'_, Server>) -> Model {
    showing(sized(name, 120, NO_WINDOW, make), &[INSTALLED])
}

/// Like [`by_size`], but the spare catches up from the log. The longer messages fill the
/// flow-control window, and the shorter ones do not.
pub(super) fn by_window(name: &str, make: Make<'_, Server>) -> Model {
    with_window(sized(name, 10_000, 100, make), 100)
}

/// Two members, whose elections may fail in two terms. The election timeout doubles at most once.
pub(super) fn backing_off(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        members: 2,
        voters_min: 2,
        candidates: &[&[0], &[0, 1], &[0, 1]],
        checks_quorum: true,
        repeats: false,
        election_doublings_max: 1,
        ..THREE
    };
    with_growing_timeouts(scenario.world(name, make), scenario.election_doublings_max)
}

fn sized(
    name: &str,
    snapshot_bytes: usize,
    window_bytes_max: u32,
    make: Make<'_, Server>,
) -> Model {
    let scenario = Scenario {
        snapshots: Snapshots::Every {
            entries: 100,
            kept: 200,
            kept_max: 400,
            pieces_max: 2,
        },
        snapshot_bytes,
        batch_bytes_max: 130,
        window_bytes_max,
        clients_max: 2,
        repeats: false,
        ..GROWING
    };
    let put = |(client, length): (u64, usize)| {
        let mut call = calls(client, &[Put("A")]).remove(0);
        if let Call::Command {
            operation,
            request_id,
            ..
        } = &mut call
        {
            request_id.since = client;
            *operation = Operation::Put {
                key: format!("key {client}"),
                value: "v".repeat(length),
            };
        }
        call
    };
    let puts = (0..).zip([1, 1, 1, 120, 120, 120, 70]).map(put);
    let script: Vec<Call> = puts.chain(changes(&[AddLearner(N1)])).collect();
    let server = scenario.server(N0);
    let world = scenario
        .world(name, make)
        .client_at(N0, script)
        .always(MESSAGES, move |state| {
            state.messages().all(|it| message_fits(&server, it.message))
        });
    let world = showing(with_duties(with_prompt_answers(world)), &[CHANGED]);
    without(&[HEARTBEATS, QUORUM_CHECKS, GIVING_UP], world)
}

/// A lone member that keeps the session of only one client. Clients retry, and one uses a request
/// id twice.
fn sessions(name: &str) -> Model {
    let scenario = Scenario {
        spares: 0,
        clients_max: 1,
        pending_max: 2,
        ..GROWING
    };
    let world = with_duties(with_refusals(scenario.world(name, CORRECT)))
        .client(calls(0, &[Increment, Retry, ReuseRequestId, Put("A")]))
        .client(calls(1, &[Since(1), Increment, Retry]))
        .client(calls(2, &[Since(2), Increment, Get]))
        .crashes(N0, 1)
        .sometimes(observed(RETRIED), |seen| {
            seen.ghost.clients.calls.has_retried()
        })
        .sometimes(observed(CONFLICT), |seen| {
            seen.ghost.clients.calls.has_conflict()
        })
        .sometimes(observed(FORGOTTEN), |seen| {
            seen.ghost.clients.calls.forgotten
        });
    without(&[HEARTBEATS, QUORUM_CHECKS, GIVING_UP], reading(world))
}

/// Two members. A client retries an increment at the follower, and another client reads twice at
/// any member. Either member may give up a call at any time.
fn forwarding(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        members: 2,
        voters_min: 2,
        rounds: 2,
        gives_up: true,
        repeats: false,
        ..ONE_LEADER
    };
    let world = reading(scenario.world(name, make))
        .client_at(N1, calls(0, &[Increment, Retry]))
        .client(calls(1, &[Get, Get]))
        .begins_after("TODO", &FIRST_COMMIT);
    with_catching_up(with_prompt_answers(world), BEFORE_ANY_TIMEOUT)
}

/// Three members with leases, for [`with_quorum_checks`]. Only node 0 campaigns, so no other leader
/// can appear during its lease. Its read is therefore correct although this world does not model
/// the clocks.
pub(super) fn quorum_checks(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        rounds: 3,
        checks_quorum: true,
        lease_drift_ms: Some(TICK_MS),
        lossy_links: &[(0, 2), (2, 0), (1, 2), (2, 1)],
        ..ONE_LEADER
    };
    let prefix = [&[fire(N1, ELECTION_TIMER)], &FIRST_COMMIT[..]].concat();
    with_quorum_checks(with_duties(scenario.world(name, make)))
        .client_at(N0, calls(0, &[Get]))
        .begins_after("TODO", &prefix)
}

/// Node 0 is deposed without knowing it, and removes a follower of the new leader.
pub(super) fn without_quorum_checks(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        voters_min: 2,
        repeats: false,
        unserved: |raft| raft.leadership = Leadership::UntilDeposed,
        ..TWO_TERMS
    };
    // Node 1 answers the poll while it still follows node 0.
    scenario
        .world(name, make)
        .client_at(N0, changes(&[Remove(N2)]))
        .begins_after(
            "TODO",
            &[&FIRST_COMMIT[..], &POLL_OF_N1, &SECOND_ELECTION].concat(),
        )
        // `TIMERS` expects a leader to have the timer of the quorum check.
        .except(TIMERS)
}

/// As [`ONE_LEADER`], with heartbeats and retries in recoveries only.
const QUIET_LEADER: Scenario = Scenario {
    repeats: false,
    ..ONE_LEADER
};

/// Three members, of which node 1 forwards a put. A cut may begin at any point.
pub(super) fn cut_while_writing(name: &str, make: Make<'_, Server>) -> Model {
    let world = QUIET_LEADER
        .world(name, make)
        .client_at(N1, calls(0, &[Put("A")]))
        .begins_after("TODO", &FIRST_COMMIT);
    with_freed_calls(with_lasting_cuts(world, NodeSet::first(3)))
}

/// Three members, of which node 1 deposes node 0. A cut may begin at any point of the election.
fn cut_while_electing(name: &str) -> Model {
    let scenario = Scenario {
        lossy_links: APART,
        ..QUIET
    };
    let world = scenario
        .world(name, CORRECT)
        .begins_after("TODO", &FIRST_COMMIT);
    with_lasting_cuts(world, NodeSet::first(3))
}

/// Three members with leases, of which node 1 forwards a read. A cut may begin at any point.
///
/// The world needs no model of clock drift. As in [`quorum_checks`], only node 0 campaigns during
/// the search. Other nodes campaign only in a recovery, and there all clocks are exact.
fn cut_with_leases(name: &str) -> Model {
    let scenario = Scenario {
        lease_drift_ms: Some(TICK_MS),
        lossy_links: APART,
        ..QUIET_LEADER
    };
    let prefix = [&[fire(N1, ELECTION_TIMER)], &FIRST_COMMIT[..]].concat();
    let world = reading(scenario.world(name, CORRECT))
        .client_at(N1, calls(0, &[Get]))
        .begins_after("TODO", &prefix);
    with_freed_calls(with_lasting_cuts(world, NodeSet::first(3)))
}

/// Five members, three of which have elected node 0 and replicate a put. The other two have heard
/// nothing from the leader.
fn cut_among_five(name: &str) -> Model {
    let scenario = Scenario {
        members: 5,
        voters_min: 5,
        lossy_links: &[(0, 3), (0, 4)],
        ..QUIET_LEADER
    };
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
    let world = scenario
        .world(name, CORRECT)
        .client_at(N0, calls(0, &[Put("A")]))
        .begins_after("TODO", &election);
    with_lasting_cuts(world, NodeSet::first(5))
}

/// The leader of three removes a member, while node 1 may depose it. A cut may begin at any point.
fn cut_while_removing(name: &str, removed: NodeId) -> Model {
    let scenario = Scenario {
        voters_min: 2,
        ..QUIET
    };
    let world = scenario
        .world(name, CORRECT)
        .client_at(N0, changes(&[Remove(removed)]))
        .begins_after("TODO", &[&FIRST_COMMIT[..], &POLL_OF_N1].concat());
    let last_voters = NodeSet::first(3).difference(removed.into());
    showing(with_lasting_cuts(world, last_voters), &[CHANGED])
}

/// Node 0 promotes a learner, while node 1 may depose it. A cut may begin at any point.
fn cut_while_promoting(name: &str) -> Model {
    let scenario = Scenario {
        spares: 1,
        lossy_links: APART,
        ..QUIET
    };
    let learner = NodeId(3);
    let world = scenario
        .world(name, CORRECT)
        .client_at(N0, changes(&[AddLearner(learner), Promote(learner)]))
        .begins_after("TODO", &[&FIRST_COMMIT[..], &ADDITION_OF_N3].concat());
    with_lasting_cuts(world, NodeSet::first(4))
}

/// Node 2 has died just after answering its leader. The operator tries to remove node 1, then tries
/// to transfer the leadership to node 2, and finally removes node 2.
pub(super) fn dead_voter(name: &str, make: Make<'_, Server>) -> Model {
    let scenario = Scenario {
        voters_min: 2,
        gives_up: true,
        ..QUIET_LEADER
    };
    let mut operator = changes(&[Remove(N1), Remove(N2)]);
    operator.insert(1, transfer(2));
    let last_answer = [
        deliver(N0, N2, pattern!(Message::AppendEntries { .. })),
        deliver(N2, N0, pattern!(Message::Appended { .. })),
        crash(N2),
    ];
    let world = scenario
        .world(name, make)
        .client_at(N0, operator)
        .begins_after("TODO", &[&FIRST_COMMIT[..], &last_answer].concat());
    showing(with_dead_node(world, N2), &[CHANGED])
}

/// A lone member has brought a learner up to date. The learner is dead when the operator tries to
/// promote it.
fn dead_learner(name: &str) -> Model {
    let scenario = Scenario {
        members: 1,
        spares: 1,
        voters_min: 1,
        gives_up: true,
        ..QUIET_LEADER
    };
    let addition = [
        fire(N0, ELECTION_TIMER),
        client_calls(0, N0),
        deliver(N0, N1, ENTRIES_AFTER_1),
        deliver(N1, N0, pattern!(Message::Conflict { .. })),
        deliver(N0, N1, ENTRIES_AFTER_0),
        deliver(N1, N0, pattern!(Message::Appended { .. })),
        crash(N1),
    ];
    let world = scenario
        .world(name, CORRECT)
        .client_at(N0, changes(&[AddLearner(N1), Promote(N1)]))
        .begins_after("TODO", &addition);
    with_dead_node(world, N1)
}

const CLOCKED_ELECTION_TIMER: Pattern<TimedTimer<Timer>> =
    pattern!(TimedTimer::Timer(Timer::Raft(Election)));
const TICKS_OF_N0: [PrefixStep<Message, TimedTimer<Timer>>; 3] =
    [fire(N0, pattern!(TimedTimer::Tick)); 3];

/// Node 0 holds a lease, which relies on node 1's promise not to support an election for a while.
/// Node 2 may later elect node 1.
fn leases(name: &str) -> TimedModel {
    let scenario = Scenario {
        repeats: false,
        lossy_links: APART,
        ..TWO_TERMS
    };
    let prefix = [
        &TICKS_OF_N0[..],
        &[fire(N1, pattern!(TimedTimer::Tick)); 3],
        &[
            fire(N1, CLOCKED_ELECTION_TIMER),
            fire(N2, CLOCKED_ELECTION_TIMER),
        ],
        &first_commit(CLOCKED_ELECTION_TIMER),
        &[
            fire(N0, pattern!(TimedTimer::Timer(Timer::Raft(Heartbeat)))),
            deliver(N0, N1, ENTRIES_AFTER_1),
            deliver(N1, N0, pattern!(Message::Appended { round: 1, .. })),
        ],
    ];
    scenario
        .timed_world(name, CORRECT)
        .client_at(N2, calls(0, &[Put("A")]))
        .client_at(N0, calls(1, &[Get]))
        .begins_after("TODO", &prefix.concat())
}

/// A world with every feature: like [`growing`], but with leases and clocks.
fn growing_with_leases(name: &str) -> TimedModel {
    let script = [calls(0, &[Put("A")]), handing_over(), calls(1, &[Get])];
    let prefix = [
        &TICKS_OF_N0[..],
        &[
            fire(N0, CLOCKED_ELECTION_TIMER),
            client_calls(0, N0),
            client_calls(0, N0),
        ],
    ];
    let scenario = Scenario {
        rounds: 2,
        ..GROWING
    };
    let world = scenario
        .timed_world(name, CORRECT)
        .client_at(N0, script.concat())
        .crashes(N1, 1)
        .begins_after("TODO", &prefix.concat());
    showing(world, &[INSTALLED, CHANGED, TRANSFERRED, RESTARTED])
}

pub(in crate::raft) fn worlds() -> Vec<Check> {
    let deep = deep_worlds().into_iter().map(Check::deep);
    let worlds = three_members().into_iter().chain(fewer_members());
    let worlds = worlds.chain(slow_networks()).chain(lasting_faults());
    worlds.chain(deep).collect()
}

fn slow_networks() -> Vec<Check> {
    vec![
        Check::holds(|| {
            by_window("served-window", CORRECT).describe(
                "as served: one member takes seven puts of several sizes, and a spare joins by \
                 the log; a window limits the bytes in flight",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = lagging_with_window("served-window-snapshot", CORRECT);
            without(&[ELECTIONS, QUORUM_CHECKS, RETRIES, GIVING_UP], world).describe(
                "as served-snapshot, with a window: heartbeats repeat no pieces, and lost chunks \
                 are sent again after two heartbeats",
            )
        }),
        Check::holds_by_subsumption(|| {
            without(&[HEARTBEATS], backing_off("served-backoff", CORRECT)).describe(
                "as served: two members, three terms; the election timeout doubles after a failed \
                 election",
            )
        }),
    ]
}

/// As [`TWO_TERMS`], with heartbeats and retries in recoveries only.
const QUIET: Scenario = Scenario {
    repeats: false,
    ..TWO_TERMS
};

fn three_members() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let world = reading(THREE.world("served-one-term", CORRECT));
            without(&[QUORUM_CHECKS, RETRIES, GIVING_UP], world)
                .client(calls(0, &[Put("A"), Get]))
                .symmetric(NodeSet::first(3))
                .describe("as served: three members, one term; a put and a read at any members")
        }),
        Check::holds_by_subsumption(|| {
            two_terms("served-two-terms", QUIET).describe(
                "as served: three members, two terms with one candidate each; a put and a read at \
                 any members; no heartbeats",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = without(QUIET_TIMERS, QUIET.world("served-crash", CORRECT))
                .client(calls(0, &[Put("A")]))
                .crashes(0..3, 1)
                .begins_after("TODO", &FIRST_COMMIT);
            showing(world, &[RESTARTED]).describe(
                "the same from the first commit, without the read; any member crashes once",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = lagging("served-snapshot", CORRECT);
            without(&[ELECTIONS, QUORUM_CHECKS, RETRIES, GIVING_UP], world).describe(
                "as served: three members, one term; one needs a snapshot of three pieces and may \
                 crash, while the others commit",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = promoting("served-promotion", CORRECT);
            without(&[HEARTBEATS, QUORUM_CHECKS, POLL_TIMEOUTS], world).describe(
                "as served: three members and a learner, which is promoted while one follower may \
                 depose the leader; no heartbeats",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = shrinking("served-shrinking", CORRECT);
            without(&[ELECTIONS, PRE_VOTES, VOTES, STALE, POLL_TIMEOUTS], world).describe(
                "as served: three members, one term; two are removed, and the last one cannot be",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = leases("served-leases");
            without(QUIET_TIMERS, world).describe(
                "as served with leases: three members with clocks; a leader with a lease reads a \
                 key that is put through its successor",
            )
        }),
        Check::holds(|| {
            let world = quorum_checks("served-quorum-checks", CORRECT);
            without(&[PRE_VOTES, VOTE_REQUESTS, VOTES, STALE, GIVING_UP], world).describe(
                "as served with leases: a leader of three reads, and checks its quorum at any time",
            )
        }),
        Check::holds(|| {
            let world = without_quorum_checks("pre-vote-without-check-quorum", CORRECT);
            let world = without(&[ELECTIONS, PRE_VOTES, VOTES], world);
            without(&[HEARTBEATS, POLL_TIMEOUTS, CHANGES], world).describe(
                "three servers with pre-votes and no quorum checks; a deposed leader removes a \
                 follower of its successor",
            )
        }),
    ]
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn fewer_members() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let world = growing_one_by_one("served-growing", CORRECT);
            without(&[GIVING_UP, POLL_TIMEOUTS], world).describe(
                "as served: a spare joins one member by a snapshot, is promoted and takes over; a \
                 put, a read at either, and one crash",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = promoting_under_writes("served-promotion-under-writes", CORRECT);
            without(
                &[ELECTIONS, HEARTBEATS, RETRIES, GIVING_UP, POLL_TIMEOUTS],
                world,
            )
            .describe("as served: one member promotes a learner, while writes commit without it")
        }),
        Check::holds_by_subsumption(|| {
            let world = growing_with_leases("served-growing-with-leases");
            without(
                &[
                    QUORUM_CHECKS,
                    GIVING_UP,
                    POLL_TIMEOUTS,
                    kind!(call raft::Call::Command),
                ],
                world,
            )
            .describe("the same with leases and clocks; the read is last, and the spare crashes")
        }),
        Check::holds_by_subsumption(|| {
            let scenario = Scenario {
                unserved: |raft| raft.changes = MemberChanges::Joint,
                ..GROWING
            };
            let mut operator = changes(&[AddLearner(N1), Replace(NodeSet::first(2))]);
            operator.push(transfer(1));
            let world = growing("growing-jointly", scenario, operator, CORRECT);
            without(&[GIVING_UP, POLL_TIMEOUTS], world)
                .describe("as served-growing, but the spare becomes a voter by joint consensus")
        }),
        Check::holds(|| {
            sized("served-by-size-from-the-log", 10_000, NO_WINDOW, CORRECT).describe(
                "as served: one member takes seven puts of several sizes, and a spare joins by \
                 the log; bytes limit the messages",
            )
        }),
        Check::holds(|| {
            sessions("served-sessions").describe(
                "as served: one member with one crash remembers one of three clients, which \
                 retry, and use a request id twice",
            )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                unserved: |raft| {
                    raft.reads = Reads::Log;
                    raft.changes = MemberChanges::Never;
                },
                ..GROWING
            };
            let world = with_refusals(scenario.world("fixed-members", CORRECT));
            without(&[HEARTBEATS, QUORUM_CHECKS, GIVING_UP], world)
                .client_at(N0, calls(0, &[Put("A")]))
                .describe("one server that must refuse all reads and all changes of its members")
        }),
        Check::holds(|| {
            let scenario = Scenario {
                members: 2,
                voters_min: 2,
                rounds: 3,
                repeats: false,
                pending_max: 2,
                ..ONE_LEADER
            };
            let world = reading(with_duties(
                scenario.world("served-concurrent-reads", CORRECT),
            ))
            .client_at(N0, calls(0, &[Put("A"), Get]))
            .client_at(N0, calls(1, &[Get]))
            .client_at(N0, calls(2, &[Get]))
            .begins_after("TODO", &FIRST_COMMIT);
            let world = with_catching_up(
                with_refusals(with_prompt_answers(world)),
                BEFORE_ANY_TIMEOUT,
            );
            without(QUIET_TIMERS, without(&[ELECTIONS, VOTE_REQUESTS], world)).describe(
                "as served: two members; a put and three reads at the leader, which share rounds, \
                 and of which it takes two at a time",
            )
        }),
        Check::holds(|| {
            let world = transferring("served-transfer");
            without(&[ELECTIONS, QUORUM_CHECKS, GIVING_UP], world)
                .describe("as served: a leader of two takes a put, and hands over at any time")
        }),
        Check::holds(|| {
            let world = inheriting("served-inherited-command", CORRECT);
            without(&[HEARTBEATS, RETRIES, GIVING_UP], world).describe(
                "as served: two members; the follower forwards a put, and may become the leader",
            )
        }),
        Check::holds(|| {
            by_size("served-by-size", CORRECT).describe(
                "as served: one member takes seven puts of several sizes from as many clients, \
                 and a spare joins; bytes limit the log and the messages",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = forwarding("served-forwarding", CORRECT);
            without(
                &[ELECTIONS, VOTE_REQUESTS, HEARTBEATS, QUORUM_CHECKS, RETRIES],
                world,
            )
            .describe(
                "as served: two members; an increment is retried at the follower, two reads are \
                 made at either, and any call may be given up",
            )
        }),
    ]
}

fn lasting_faults() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let world = cut_while_writing("served-cuts", CORRECT);
            without(QUIET_TIMERS, world.never(ELECTIONS)).describe(
                "as served: three members; any cut begins while a put is forwarded, and lasts",
            )
        }),
        Check::holds(|| {
            let world = cut_while_electing("served-cuts-election");
            without(&[HEARTBEATS, QUORUM_CHECKS], world).describe(
                "as served: three members; any cut begins while the leader is deposed, and lasts",
            )
        }),
        Check::holds(|| {
            let world = cut_with_leases("served-cuts-with-leases");
            let world = without(&[PRE_VOTES, VOTE_REQUESTS, VOTES], world);
            without(&[QUORUM_CHECKS, RETRIES, GIVING_UP], world).describe(
                "as served with leases: three members; any cut begins while a read is forwarded, \
                 and lasts",
            )
        }),
        Check::holds(|| {
            let world = cut_among_five("served-cuts-five-members");
            without(QUIET_TIMERS, without(&[ELECTIONS, VOTE_REQUESTS], world)).describe(
                "as served: five members; any cut begins while a put is replicated, and lasts",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = cut_while_removing("served-cuts-follower-removed", N2);
            without(&[HEARTBEATS, QUORUM_CHECKS, POLL_TIMEOUTS, CHANGES], world).describe(
                "as served: the leader of three removes a follower; any cut that spares the link \
                 between the others begins meanwhile, and lasts",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = cut_while_removing("served-cuts-leader-removed", N0);
            without(&[HEARTBEATS, QUORUM_CHECKS, POLL_TIMEOUTS, CHANGES], world).describe(
                "as served: the leader of three removes itself; any cut that spares the link \
                 between the others begins meanwhile, and lasts",
            )
        }),
        Check::holds_by_subsumption(|| {
            let world = cut_while_promoting("served-cuts-promotion");
            without(&[HEARTBEATS, QUORUM_CHECKS, POLL_TIMEOUTS], world).describe(
                "as served: three members promote a learner; any cut begins meanwhile, and lasts",
            )
        }),
        Check::holds(|| {
            let world = dead_voter("served-dead-voter", CORRECT);
            let world = without(&[CRASHES, ELECTIONS, PRE_VOTES], world);
            without(&[HEARTBEATS, QUORUM_CHECKS], world).describe(
                "as served: one of three members has just died; the operator tries to remove \
                 another and to hand over to the dead one, and then removes the dead one",
            )
        }),
        Check::holds(|| {
            let world = dead_learner("served-dead-learner");
            let world = without(&[CRASHES, ELECTIONS, CONFLICTS], world);
            without(&[HEARTBEATS, QUORUM_CHECKS], world).describe(
                "as served: the operator tries to promote the learner of a lone member, which has \
                 the whole log and has just died",
            )
        }),
    ]
}

fn deep_worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let scenario = Scenario {
                candidates: &[&[0, 1, 2], &[0, 1, 2]],
                ..QUIET
            };
            two_terms("served-any-candidates", scenario)
                .symmetric(NodeSet::first(3))
                .describe("as served-two-terms, and any member may campaign for either term")
        }),
        Check::holds_by_subsumption(|| {
            let world = two_terms("served-crash-and-read", QUIET).crashes(0..3, 1);
            showing(world.begins_after("TODO", &FIRST_COMMIT), &[RESTARTED]).describe(
                "as served-two-terms, from the first commit, with one crash of any member",
            )
        }),
    ]
}

/// A world for random walks, which no search can exhaust: five members and a spare, with every
/// feature and any schedule.
///
/// Leases are left out, because their history measures the clock of the first leader only.
pub fn large() -> AnyWorld {
    const ANYONE: &[u64] = &[0, 1, 2, 3, 4, 5];
    let served = Scenario {
        members: 5,
        spares: 1,
        voters_min: 3,
        candidates: &[ANYONE; 8],
        rounds: u64::MAX,
        checks_quorum: true,
        gives_up: true,
        snapshots: snapshots(1, 1),
        ..THREE
    };
    let spare = NodeId(5);
    // Only the leader accepts these calls, and the walk picks a random node for each, so each call
    // is made three times.
    let steps = [AddLearner(spare), Promote(spare), Remove(N0), Remove(N1)];
    let mut operator = changes(steps.map(|change| [change; 3]).as_flattened());
    operator.splice(6..6, [2, 3, 4].map(transfer));
    let world = reading(served.world("served-five-members", CORRECT))
        .client(calls(0, &[Put("A"), Increment, Retry, Get, Increment]))
        .client(calls(1, &[Increment, Get, Increment, Retry, Get]))
        .client(operator)
        .crashes(served.nodes(), 3);
    showing(world, &[INSTALLED, CHANGED, TRANSFERRED, RESTARTED]).into()
}
