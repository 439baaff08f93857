//! Models with the deployed settings (those of `quorate serve`, with smaller sizes), for what the
//! [feature combinations](super::feature_combinations) cannot reach: timers that fire at any time,
//! limits in bytes, new members, dead members, and permanent partitions. Most of these models also
//! catch a seeded bug, so they take the machine as an argument.
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from every
//! reachable state, to check liveness.

use std::time::Duration;

use quorate_checker::check::Check;
use quorate_checker::model::TransitionKind;
use quorate_checker::prefix::{N0, N1, N2, N3, crash, deliver, fire, pattern};
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::variant::Make;
use quorate_machine::NodeSet;
use quorate_protocols::consensus::raft::MemberChange::{AddLearner, Promote, Remove, Replace};
use quorate_protocols::consensus::raft::server::{Call, Message, Server};
use quorate_protocols::consensus::raft::{
    Leadership, MemberChange, MemberChanges, Operation, Snapshots,
};

use super::super::fault_effects::removing_a_dead_voter;
use super::super::leases::TICK_MS;
use super::super::script::Op::{Get, Increment, Put, Retry, ReuseRequestId, Since};
use super::super::script::Script;
use super::features::{Feature, triggering};
use super::handover::with_handover;
use super::invalid_messages::with_impossible_messages;
use super::liveness::{with_catching_up, with_prompt_answers, with_staying, with_stepping_down};
use super::partitions::{with_dead_node, with_freed_calls, with_permanent_partitions};
use super::prefixes::{
    ADDITION_OF_N3, ELECTED, ELECTION_TIMER, FIRST_COMMIT, POLL_OF_N1, SECOND_ELECTION,
    two_commands,
};
use super::promotion::with_steady_writes;
use super::properties::{MESSAGES, ONE_ENTRY, has_no_repeated_command, message_fits};
use super::refused_requests::with_refusals;
use super::slow_networks::{with_growing_timeouts, with_window};
use super::transition_kinds::{
    CHANGES, COMMANDS, ELECTIONS, PRE_VOTES, RETRIES, STALE, VOTE_REQUESTS, VOTES,
};
use super::{
    APART, BASE, CORRECT, Model, Setup, calls, changes, reading, snapshots, transfer, without,
};
use crate::common::kv::{CONFLICT, FORGOTTEN, RETRIED};

/// A time limit that is shorter than the timeout of an election or a transfer, but long enough for
/// a lost request to be forwarded again.
const BEFORE_ANY_TIMEOUT: Duration = Duration::from_millis(149);

/// n0 leads the first term, and n1 may depose it.
const TWO_TERMS: Setup = Setup {
    candidates: &[&[0], &[1]],
    ..BASE
};

const PAIR: Setup = Setup {
    members: 2,
    voters_min: 2,
    ..BASE
};

/// One member and a spare, which is a node that may become a member. The log is so short that the
/// spare needs a snapshot to join.
const GROWING: Setup = Setup {
    members: 1,
    spares: 1,
    voters_min: 1,
    snapshots: snapshots(1, 1),
    pending_max: 1,
    ..BASE
};

/// Adds the `sometimes` properties which show that the model triggers these features.
fn showing(model: Model, features: &[Feature]) -> Model {
    let first = model.machines().next().expect("a model has a node");
    let server = first.machine().clone();
    triggering(model, &server, features)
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

/// n2 needs a snapshot, and may crash. Heartbeats come at any time. The second client has the
/// `script`, whose first command is in the scripted prefix.
fn lagging_in(setup: Setup, script: Script, name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        snapshots: snapshots(1, 1),
        repeats: true,
        ..setup
    };
    let model = setup
        .model(name, make)
        .client_at(N0, calls(0, &[Put("A")]))
        .client_at(N0, calls(1, script))
        .crashes(N2, 1)
        .begins_after(
            &format!("{ELECTED} and two puts, which n2 lacks"),
            &[&FIRST_COMMIT[..], &two_commands()].concat(),
        )
        .never(ELECTIONS);
    showing(model, &[Feature::Snapshots, Feature::Crash])
}

pub(super) fn lagging(name: &str, make: Make<'_, Server>) -> Model {
    let model = lagging_in(BASE, &[Put("B"), Increment], name, make).never(RETRIES);
    // The time limit allows three heartbeats: one for the snapshot, one for the entries after it,
    // and one for the commit index.
    with_catching_up(model, Duration::from_millis(100)).describe(
        "as deployed: three members, one term, heartbeats at any time; one needs a snapshot in \
         pieces and may crash, while the others commit",
    )
}

/// One chunk of a snapshot fills the flow-control window. The limit on the number of messages in
/// flight is three, so the window is what holds chunks back.
pub(super) fn lagging_with_window(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        messages_max: 3,
        window_bytes_max: 1,
        ..BASE
    };
    let model = without(
        &[COMMANDS, PRE_VOTES, STALE, VOTES],
        lagging_in(setup, &[Put("B")], name, make),
    );
    // Two more heartbeats pass before lost chunks are sent again.
    with_catching_up(with_window(model), Duration::from_millis(180))
        .describe("as deployed-snapshot, with a window, and without a further command")
}

/// A spare joins a cluster of one by a snapshot, becomes a voter by `promotion`, and takes over.
fn growing_by(promotion: MemberChange, setup: Setup, name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        checks_quorum: true,
        repeats: true,
        commit_interval: 1,
        ..setup
    };
    let operator = changes(&[AddLearner(N1), promotion]);
    let script = [calls(0, &[Put("A")]), operator, vec![transfer(1)]];
    let model = reading(setup.model(name, make))
        .client_at(N0, script.concat())
        .client(calls(1, &[Get]))
        .crashes(0..2, 1);
    let probed = with_impossible_messages(with_refusals(model));
    let model = with_catching_up(with_prompt_answers(probed), BEFORE_ANY_TIMEOUT);
    showing(model, &[Feature::Snapshots, Feature::Transfer])
}

pub(super) fn growing(name: &str, make: Make<'_, Server>) -> Model {
    growing_by(Promote(N1), GROWING, name, make).describe(
        "as deployed: a spare joins one member by a snapshot, is promoted and takes over; a put, a \
         read at either, and one crash; heartbeats and quorum checks at any time",
    )
}

fn growing_jointly(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        customize: |raft| raft.changes = MemberChanges::Joint,
        ..GROWING
    };
    growing_by(Replace(NodeSet::first(2)), setup, name, make)
        .describe("as deployed-growing, but the spare becomes a voter by joint consensus")
}

fn fixed_members(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        customize: |raft| raft.changes = MemberChanges::Never,
        ..GROWING
    };
    with_refusals(setup.model(name, make))
        .client_at(N0, calls(0, &[Put("A")]))
        .describe("one server that must refuse all changes of its members")
}

pub(super) fn promoting(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        spares: 1,
        lossy_links: APART,
        ..TWO_TERMS
    };
    let model = setup
        .model(name, make)
        .client_at(N0, changes(&[AddLearner(N3), Promote(N3)]))
        .begins_after(
            &format!("{ELECTED}, and n3 becomes a learner with the whole log"),
            &[&FIRST_COMMIT[..], &ADDITION_OF_N3].concat(),
        )
        .describe(
            "as deployed: three members promote a learner, while one follower may depose the \
             leader; any partition begins meanwhile, and lasts",
        );
    with_permanent_partitions(model, NodeSet::first(4))
}

pub(super) fn promoting_under_writes(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        snapshots: snapshots(100, 200),
        checks_quorum: true,
        ..GROWING
    };
    let model = setup
        .model(name, make)
        .client_at(N0, changes(&[AddLearner(N1), Promote(N1)]))
        .client_at(N0, calls(0, &[Put("A"), Put("B")]))
        .begins_after("n0 elects itself", &[fire(N0, ELECTION_TIMER)])
        .never(ELECTIONS)
        .describe("as deployed: one member promotes a learner, while writes commit without it");
    showing(with_steady_writes(model), &[Feature::Membership])
}

/// A lone member takes seven puts of several sizes from as many clients, and then a spare joins.
fn sized(setup: Setup, name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        snapshots: Snapshots::Every {
            entries: 100,
            kept: 200,
            kept_max: 400,
            pieces_max: 2,
        },
        batch_bytes_max: 1_300,
        clients_max: 2,
        ..setup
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
    let puts = (0..).zip([1, 1, 1, 1_300, 1_300, 1_300, 800]).map(put);
    let script: Vec<Call> = puts.chain(changes(&[AddLearner(N1)])).collect();
    let server = setup.server(N0);
    let model = setup
        .model(name, make)
        .client_at(N0, script)
        .always(MESSAGES, move |state| {
            state
                .messages()
                .all(|sent| message_fits(&server, sent.message))
        });
    showing(with_prompt_answers(model), &[Feature::Membership])
}

/// The log has room for one long entry from before its snapshot, but not for two.
pub(super) fn by_size(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        snapshot_bytes: 1_200,
        kept_bytes_max: 2_500,
        ..GROWING
    };
    showing(sized(setup, name, make), &[Feature::Snapshots]).describe(
        "as deployed: one member takes seven puts of several sizes, and a spare joins by a \
         snapshot; bytes limit the log and the messages",
    )
}

/// One put fits the window, and two of the shortest fill it.
pub(super) fn by_window(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        snapshot_bytes: 100_000,
        messages_max: 4,
        window_bytes_max: 150,
        ..GROWING
    };
    with_window(sized(setup, name, make)).describe(
        "as deployed: one member takes seven puts of several sizes, and a spare joins by the log; \
         a window limits the bytes in flight",
    )
}

pub(super) fn backing_off(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        candidates: &[&[0], &[0, 1], &[0, 1]],
        checks_quorum: true,
        election_doublings_max: 1,
        ..PAIR
    };
    // A leader that was elected with the doubled timeout may fail one more quorum check.
    with_stepping_down(with_growing_timeouts(setup.model(name, make)), 3).describe(
        "as deployed: two members, three terms; the election timeout doubles after a failed \
         election",
    )
}

fn sessions(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        spares: 0,
        clients_max: 1,
        pending_max: 2,
        ..GROWING
    };
    reading(setup.model(name, make))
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
        })
        .describe(
            "as deployed: one member with one crash remembers one of three clients, which retry, \
             and use a request id twice",
        )
}

fn concurrent_reads(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        rounds: 3,
        pending_max: 2,
        ..PAIR
    };
    let model = reading(setup.model(name, make))
        .client_at(N0, calls(0, &[Put("A"), Get]))
        .client_at(N0, calls(1, &[Get]))
        .client_at(N0, calls(2, &[Get]))
        .begins_after(ELECTED, &FIRST_COMMIT)
        .describe(
            "as deployed: two members; a put and three reads at the leader, which share rounds, \
             and of which it takes two at a time",
        );
    let model = without(&[ELECTIONS, VOTE_REQUESTS], model);
    with_catching_up(with_prompt_answers(model), BEFORE_ANY_TIMEOUT)
}

pub(super) fn quorum_checks(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        rounds: 3,
        checks_quorum: true,
        lease_drift_ms: Some(TICK_MS),
        lossy_links: &[(0, 2), (2, 0), (1, 2), (2, 1)],
        repeats: true,
        ..BASE
    };
    let model = elected_with_leases(setup.model(name, make))
        .client_at(N0, calls(0, &[Get]))
        .describe(
            "as deployed with leases: a leader of three reads, and checks its quorum at any time",
        );
    let without_elections = without(&[PRE_VOTES, VOTE_REQUESTS, VOTES, STALE], model);
    with_staying(with_stepping_down(without_elections, 2))
}

pub(super) fn without_quorum_checks(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        voters_min: 2,
        customize: |raft| raft.leadership = Leadership::UntilDeposed,
        ..TWO_TERMS
    };
    let model = setup
        .model(name, make)
        .client_at(N0, changes(&[Remove(N2)]))
        .begins_after(
            &format!("{ELECTED}, n1 answers the poll for a change, and then n2 elects n1"),
            &[&FIRST_COMMIT[..], &POLL_OF_N1, &SECOND_ELECTION].concat(),
        )
        .describe(
            "three servers with pre-votes and no quorum checks; a deposed leader removes a \
             follower of its successor",
        );
    without(&[ELECTIONS, PRE_VOTES, VOTES, CHANGES], model)
}

pub(super) fn partition_while_writing(name: &str, make: Make<'_, Server>) -> Model {
    let model = TWO_TERMS
        .model(name, make)
        .client_at(N1, calls(0, &[Put("A")]))
        .always(of_nodes(ONE_ENTRY), has_no_repeated_command)
        .begins_after(ELECTED, &FIRST_COMMIT)
        .describe(
            "as deployed: three members; one forwards a put and may depose the leader; any \
             partition begins meanwhile, and lasts",
        );
    with_freed_calls(with_permanent_partitions(model, NodeSet::first(3)))
}

fn partition_with_leases(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        lease_drift_ms: Some(TICK_MS),
        lossy_links: APART,
        ..BASE
    };
    let model = elected_with_leases(setup.model(name, make))
        .client_at(N1, calls(0, &[Get]))
        .describe(
            "as deployed with leases: three members; any partition begins while a read is \
             forwarded, and lasts",
        );
    let model = without(&[PRE_VOTES, VOTE_REQUESTS, VOTES], reading(model));
    with_freed_calls(with_permanent_partitions(model, NodeSet::first(3)))
}

fn partition_among_five(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        members: 5,
        voters_min: 5,
        lossy_links: &[(0, 3), (0, 4)],
        ..BASE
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
    let model = setup
        .model(name, make)
        .client_at(N0, calls(0, &[Put("A")]))
        .begins_after("n1 and n2 elect n0", &election)
        .describe(
            "as deployed: five members; any partition begins while a put is replicated, and lasts",
        );
    let model = without(&[ELECTIONS, VOTE_REQUESTS], model);
    with_permanent_partitions(model, NodeSet::first(5))
}

fn partition_while_leaving(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        voters_min: 2,
        ..TWO_TERMS
    };
    let model = setup
        .model(name, make)
        .client_at(N0, changes(&[Remove(N0)]))
        .begins_after(
            &format!("{ELECTED}, and n1 answers the poll for the change"),
            &[&FIRST_COMMIT[..], &POLL_OF_N1].concat(),
        )
        .never(CHANGES)
        .describe(
            "as deployed: n0 leads three members and removes n0; any partition that spares the \
             link between the others begins meanwhile, and lasts",
        );
    let last_voters = NodeSet::first(3).difference(N0.into());
    showing(
        with_permanent_partitions(model, last_voters),
        &[Feature::Membership],
    )
}

pub(super) fn dead_voter(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        voters_min: 2,
        gives_up: true,
        ..BASE
    };
    let mut operator = changes(&[Remove(N1), Remove(N2)]);
    operator.insert(1, transfer(2));
    let last_answer = [
        deliver(N0, N2, pattern!(Message::AppendEntries { .. })),
        deliver(N2, N0, pattern!(Message::Appended { .. })),
        crash(N2),
    ];
    let model = setup
        .model(name, make)
        .client_at(N0, operator)
        .begins_after(
            &format!("{ELECTED}, and n2 acknowledges that entry and crashes"),
            &[&FIRST_COMMIT[..], &last_answer].concat(),
        )
        .describe(
            "as deployed: one of three members has just died; the operator tries to remove another \
             and to hand over to the dead one, and then removes the dead one",
        );
    let model = without(&[TransitionKind::CRASH, ELECTIONS, PRE_VOTES], model);
    let model = removing_a_dead_voter(with_dead_node(model, N2));
    showing(with_handover(model), &[Feature::Membership])
}

/// A function that builds a model of the given name from the given machine.
pub(super) type Builder = fn(&str, Make<'_, Server>) -> Model;

pub(super) fn models() -> Vec<Check> {
    let by_state: [(&str, Builder); 10] = [
        ("deployed-by-size", by_size),
        ("deployed-window", by_window),
        ("deployed-sessions", sessions),
        ("deployed-concurrent-reads", concurrent_reads),
        ("deployed-quorum-checks", quorum_checks),
        ("deployed-partitions-with-leases", partition_with_leases),
        ("deployed-partitions-five-members", partition_among_five),
        ("deployed-dead-voter", dead_voter),
        ("pre-vote-without-check-quorum", without_quorum_checks),
        ("fixed-members", fixed_members),
    ];
    let by_subsumption: [(&str, Builder); 9] = [
        ("deployed-snapshot", lagging),
        ("deployed-window-snapshot", lagging_with_window),
        ("deployed-growing", growing),
        ("deployed-promotion", promoting),
        ("deployed-promotion-under-writes", promoting_under_writes),
        ("deployed-backoff", backing_off),
        ("deployed-partitions", partition_while_writing),
        (
            "deployed-partitions-leader-removed",
            partition_while_leaving,
        ),
        ("growing-jointly", growing_jointly),
    ];
    let by_state = by_state.map(|(name, build)| Check::holds(move || build(name, CORRECT)));
    let by_subsumption = by_subsumption
        .map(|(name, build)| Check::holds_by_subsumption(move || build(name, CORRECT)));
    by_state.into_iter().chain(by_subsumption).collect()
}
