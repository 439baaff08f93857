//! The strong store as `quorate serve` runs it: [`Server::new`], with all properties.
//!
//! The reductions of the search (symmetry, dropping obsolete messages) do not apply to a
//! [`Server`]. To stay small, most of these worlds begin after the election of n0, and each client
//! calls only one member. Heartbeats and retries by timers are left out of the search. They happen
//! only in the fault-free runs that check progress.

use quorate_checker::prefix::{N0, N1, N2, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_storage::store::server::Server;
use quorate_storage::store::{Call, Event, Message, Role, Store, Timer};

use super::bounds::{NO_GROWTH, Timers, with_instant_pre_votes};
use super::history::History;
use super::properties::{
    DECIDED, FENCED_CALLED, FINISHED, MISMATCHED, SEEN, SERVES, finishes, has_leader, invariants,
};
use super::request_ids::STAYS_NEW;
use super::script;
use super::script::Op::{Get, Increment, Put, Retry, Swap};
use crate::kv::RETRIED;
use crate::prelude::*;
use crate::probes::{self, PROMPT};

/// A member keeps a call until it has answered it, and no longer. So no call is answered twice.
const OPEN_CALLS: &str = "a member holds exactly its unanswered calls";

type Model = World<Variant<Server>, History>;
type Seen<'a> = Snapshot<'a, Variant<Server>, History>;

/// A cluster and its bounds.
#[derive(Clone, Copy, Debug)]
struct Cluster {
    members: usize,
    timers: Timers,
    /// Overrides the number of clients whose last command is remembered for each key, to recognize
    /// retries.
    clients_max: Option<u32>,
}

const TWO: Cluster = Cluster {
    members: 2,
    timers: Timers::ONE_TERM,
    clients_max: None,
};
const THREE: Cluster = Cluster {
    members: 3,
    timers: Timers::TWO_TERMS,
    ..TWO
};

/// A world without clients, and with all properties.
fn world(cluster: Cluster, make: Make<'_, Server>) -> Model {
    let all = NodeSet::first(cluster.members);
    let server = |me| {
        let Server(served) = Server::new(me, all);
        make(Server(Store {
            clients_max: cluster.clients_max.unwrap_or(served.clients_max),
            election_doublings_max: 0,
            ..served
        }))
    };
    let bounded = |me| cluster.timers.restrict(with_instant_pre_votes(server(me)));
    let machines = all.iter().map(bounded);
    let world = World::new("", machines.collect(), History::new(all.len()))
        .picture(super::picture::of_server)
        .refines(super::refinement::<Server>())
        .quiet_suffix_machines(all.iter().map(server).collect());
    let call_id = u64::MAX;
    let put = Call::Put {
        call_id,
        key: "x".into(),
        value: "new".into(),
    };
    let is_done = move |event: &Event| *event == Event::Done { call_id };
    let last = NodeId(all.len() as u64 - 1);
    invariants(world, all)
        .bounded_by(NO_GROWTH)
        .always(OPEN_CALLS, holds_open_calls)
        // The time limit is too short for a call to return by being given up.
        .recovers_with(SERVES, Duration::from_secs(2), has_leader, |suffix| {
            suffix
                .without_history()
                .despite_if_any(all.len() - all.majority(), all)
                .then_serves(all, put.clone(), is_done)
        })
        .recovers_with(PROMPT, 0, has_leader, |suffix| {
            suffix
                .when(is_at_rest)
                .without_history()
                .without_messages()
                .then_serves(last.into(), put, is_done)
        })
        .sometimes(observed(DECIDED), |seen| !seen.ghost.decided.is_empty())
        .never(kind!(fire Timer::Heartbeat))
        .never(kind!(fire Timer::QuorumCheck))
}

/// The steps by which n1 elects n0, if pre-votes are granted at once.
pub(super) const ELECTION: [PrefixStep<Message, Timer>; 3] = [
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
];

/// Steps that follow `ELECTION`: n0 prepares one put with n1 and a second put with n2. Then n1,
/// which has missed the second put, campaigns.
const N1_MISSES_A_PUT: [PrefixStep<Message, Timer>; 9] = [
    client_calls(0, N0),
    deliver(N0, N1, pattern!(Message::Inquire { .. })),
    deliver(N1, N0, pattern!(Message::Report { .. })),
    deliver(N0, N1, pattern!(Message::Prepare { .. })),
    deliver(N1, N0, pattern!(Message::Prepared { .. })),
    client_calls(0, N0),
    deliver(N0, N2, pattern!(Message::Prepare { number: 2, .. })),
    deliver(N2, N0, pattern!(Message::Prepared { .. })),
    fire(N1, pattern!(Timer::Election)),
];

/// A world of correct members that begins after the election of n0, and gives up no call.
fn led(cluster: Cluster) -> Model {
    let world = world(cluster, &Variant::correct)
        .begins_after("n0 is elected", &ELECTION)
        .never(kind!(fire Timer::Resend))
        .never(kind!(fire Timer::GiveUp));
    if cluster.timers.terms > 1 {
        return world;
    }
    let elections = [
        kind!(fire Timer::Election),
        kind!(deliver Message::RequestVote),
        kind!(deliver Message::Vote),
    ];
    elections.into_iter().fold(world, World::never)
}

/// True if all members run and follow one leader, and no call is in progress.
fn is_at_rest(state: &Seen<'_>) -> bool {
    let idle_leader = state.running().find(
        |(_, node)| matches!(&node.volatile.role, Role::Leader(leader) if leader.work.is_empty()),
    );
    let Some((id, leader)) = idle_leader else {
        return false;
    };
    let followers = state.running().filter(|(_, node)| {
        node.durable.term == leader.durable.term
            && node.volatile.role == Role::Follower { leader: Some(id) }
    });
    nobody_waits(state.clients) && followers.count() + 1 == state.nodes().len()
}

fn holds_open_calls(state: &Seen<'_>) -> bool {
    state.running().all(|(id, node)| {
        let volatile = &node.volatile;
        let mut held = volatile.pending.len();
        if let Role::Leader(leader) = &volatile.role {
            let is_forwarded =
                |call_id| volatile.slots.values().any(|slot| slot.call_id == call_id);
            let requests = leader.work.values().flat_map(|work| work.requests.iter());
            held += requests.filter(|it| !is_forwarded(it.call_id)).count();
        }
        let clients = state.clients.iter();
        held == clients.filter(|client| client.waiting == Some(id)).count()
    })
}

/// Commands of every kind and with every outcome, followed by a retry of the last command.
fn every_command() -> Vec<Call> {
    probes::every_command(|call_id, request_id, operation| Call::Command {
        call_id,
        request_id,
        operation,
    })
}

pub(super) fn worlds() -> Vec<Check> {
    [worlds_of_three(), small_worlds()]
        .into_iter()
        .flatten()
        .collect()
}

fn worlds_of_three() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            led(THREE)
                .client_at(NodeId(0), script(0, &[Put("A")], &mut (0..)))
                .client_at(NodeId(2), script(1, &[Get], &mut (10..)))
                .sometimes(FINISHED, finishes)
                .sometimes(observed(SEEN), |seen| seen.ghost.has_read_a_value)
                .sometimes(observed(FENCED_CALLED), |seen| {
                    seen.ghost.has_called_a_fenced_leader()
                })
                .named("served-failover")
                .describe(
                    "as served: three members, after the election of n0, which n1 may depose; a \
                     put at n0 and a get at n2",
                )
        }),
        Check::holds_by_subsumption(|| {
            led(THREE)
                .client_at(NodeId(2), script(0, &[Put("A")], &mut (0..)))
                .crashes(0..3, 1)
                .named("served-crash")
                .describe(
                    "as served: three members, after the election of n0, which n1 may depose; one \
                     crash; a put at n2",
                )
        }),
        Check::holds_by_subsumption(|| {
            led(THREE)
                .client_at(NodeId(0), script(0, &[Put("A"), Put("B")], &mut (0..)))
                .client_at(NodeId(1), script(1, &[Put("C")], &mut (10..)))
                .begins_after(
                    "n0 is elected and completes two puts, and n1 misses the second and campaigns",
                    &[&ELECTION[..], &N1_MISSES_A_PUT].concat(),
                )
                .never(kind!(fire Timer::Election))
                .named("served-stale-leader")
                .describe(
                    "as served: three members, after two puts; n1 has missed the second, \
                     campaigns, and gets a third",
                )
        }),
    ]
}

fn small_worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let timers = Timers {
                gives_up: true,
                ..Timers::TWO_TERMS
            };
            world(Cluster { timers, ..TWO }, &Variant::correct)
                .client_at(NodeId(1), script(0, &[Increment, Retry], &mut (0..)))
                .sometimes(observed(RETRIED), |seen| seen.ghost.clients.has_retried())
                .never(kind!(fire Timer::Resend))
                .named("served-retry")
                .describe(
                    "as served: two members, which lead in turn; the second may give up an \
                     increment and its retry",
                )
        }),
        Check::holds(|| {
            led(TWO)
                .client_at(NodeId(0), script(0, &[Swap(None, "A")], &mut (0..)))
                .client_at(NodeId(1), script(1, &[Swap(None, "A")], &mut (10..)))
                .client_at(NodeId(1), script(2, &[Get], &mut (20..)))
                .sometimes(observed(MISMATCHED), |seen| seen.ghost.has_mismatch)
                .named("served-queue")
                .describe(
                    "as served: two members, after the election of n0; two swaps and a get of one \
                     key at once, two of them forwarded",
                )
        }),
        Check::holds(|| {
            let mut call_ids = 0..;
            let increments = (0..3).flat_map(|client| script(client, &[Increment], &mut call_ids));
            let cluster = Cluster {
                clients_max: Some(1),
                ..TWO
            };
            led(cluster)
                .client_at(
                    NodeId(1),
                    increments.chain(script(0, &[Put("A")], &mut (10..))),
                )
                .always(observed(STAYS_NEW), |seen| !seen.ghost.clients.forgotten)
                .named("served-expiry")
                .describe(
                    "as served, with the record of one client: two members, after the election of \
                     n0; n1 forwards the increments of three clients, and a put",
                )
        }),
        Check::holds(|| {
            let alone = Cluster {
                members: 1,
                ..THREE
            };
            world(alone, &Variant::correct)
                .client(every_command())
                .crashes(0..1, 1)
                .sometimes(observed(RETRIED), |seen| seen.ghost.clients.has_retried())
                .never(kind!(fire Timer::GiveUp))
                .named("served-alone")
                .describe("as served: one member, one crash; a client sends every kind of command")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    let with_a_put = |make: Make<'_, Server>| {
        world(TWO, make).client_at(NodeId(1), script(0, &[Put("A")], &mut (0..)))
    };
    vec![
        Check::violates(PROMPT, move || {
            let bug = probes::Bug::SentOnlyByTimers;
            bug.label(with_a_put(&with(bug)))
        }),
        Check::violates(OPEN_CALLS, move || {
            with_a_put(&with(AnsweredCallKept))
                .named(&name_of(AnsweredCallKept))
                .describe("a member keeps a forwarded call in its slot after the answer")
        }),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AnsweredCallKept;

impl Modification<Server> for AnsweredCallKept {
    fn modify_output(
        &self,
        _: &Server,
        before: &State<Server>,
        state: &mut State<Server>,
        outputs: Vec<Output<Server>>,
    ) -> Vec<Output<Server>> {
        let is_done = |output: &Output<Server>| matches!(output, Output::Event(Event::Done { .. }));
        if outputs.iter().any(is_done) {
            state.volatile.pending = before.volatile.pending.clone();
        }
        outputs
    }
}
