//! Progress of [`Server::new`] while a cut lasts, that is, while some links stay down. Pre-votes
//! and quorum checks are on, as in a deployment.
//!
//! The worlds begin after the election of n0. Heartbeats and retries by timers are left out of the
//! search. They happen only in the fair runs that check progress.

use quorate_checker::prefix::{
    N0, N1, N2, N3, N4, PrefixStep, client_calls, deliver, fire, pattern,
};
use quorate_storage::store::server::Server;
use quorate_storage::store::{Call, Event, Message, Role, Term, Timer};

use super::bounds::{NO_GROWTH, Timers};
use super::history::History;
use super::properties::{DECIDED, SERVES, has_leader, invariants};
use super::script;
use super::script::Op::Put;
use crate::prelude::*;

/// Under every cut of one node or one link, every call returns. The members that are connected to
/// every possible leader follow one leader, keep that leader, and serve a new put.
const UNDER_CUTS: &str = "serves while a cut lasts";
/// Once faults have ended, every member follows the leader. That includes a member that has
/// campaigned for a later term and no longer gets pre-votes.
const ALL_FOLLOW: &str = "every member follows one leader again";

type Model = World<Variant<Server>, History>;
type Seen<'a> = Snapshot<'a, Variant<Server>, History>;

/// A world without clients.
fn world(members: usize, timers: Timers) -> Model {
    let all = NodeSet::first(members);
    let machines = all.iter().map(|me| {
        let mut server = Server::new(me, all);
        server.0.election_doublings_max = 0;
        timers.restrict(Variant::correct(server))
    });
    let world = World::new("", machines.collect(), History::new(members))
        .picture(super::picture::of_server)
        .refines(super::refinement::<Server>());
    let put = Call::Put {
        call_id: CallId::MAX,
        key: "x".into(),
        value: "new".into(),
    };
    invariants(world, all)
        .bounded_by(NO_GROWTH)
        .recovers_with(
            ALL_FOLLOW,
            Duration::from_secs(2),
            move |state| is_led(state, all),
            |suffix| suffix.without_history().without_calls(),
        )
        .recovers_with(SERVES, Duration::from_secs(2), has_leader, |suffix| {
            let suffix = suffix.without_history().without_messages();
            suffix.despite_if_any(members - all.majority(), all)
        })
        .tolerates_cuts(
            UNDER_CUTS,
            Duration::from_secs(5),
            Cut::partial(all),
            move |state, cut| is_led(state, cut.well_connected(all)),
            |suffix, cut| {
                suffix
                    .without_history()
                    // The terms must stay the same for two quorum checks, or four election
                    // timeouts.
                    .then_keeps(Duration::from_millis(1200), terms)
                    .then_serves(cut.well_connected(all), put.clone(), |event| {
                        matches!(
                            event,
                            Event::Done {
                                call_id: CallId::MAX
                            }
                        )
                    })
            },
        )
        .never(kind!(fire Timer::Heartbeat))
}

/// True if no call is waiting, and all of these members follow the same leader or are that leader.
fn is_led(state: &Seen<'_>, members: NodeSet) -> bool {
    let mut leaders = state
        .running()
        .filter(|(_, it)| matches!(it.volatile.role, Role::Leader(_)));
    nobody_waits(state.clients)
        && leaders.any(|(leader, leading)| {
            let follower = Role::Follower {
                leader: Some(leader),
            };
            state.running().all(|(id, node)| {
                let follows =
                    node.durable.term == leading.durable.term && node.volatile.role == follower;
                id == leader || follows || !members.contains(id)
            })
        })
}

fn terms(state: &Seen<'_>) -> Vec<Term> {
    state
        .durable_states()
        .map(|(_, durable)| durable.term)
        .collect()
}

/// The steps with which a world begins: n1 elects n0, and then follows it.
pub(super) const ELECTION: [PrefixStep<Message, Timer>; 7] = [
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestPreVote { .. })),
    deliver(N1, N0, pattern!(Message::PreVote { .. })),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
    deliver(N0, N1, pattern!(Message::Heartbeat { .. })),
    deliver(N1, N0, pattern!(Message::HeartbeatReply { .. })),
];

/// The steps with which the world of five begins. n1 and n2 elect n0, and all members follow it. A
/// client then puts: n1 and n2 answer the leader's inquiry about the key, and n1 prepares the
/// write.
const ELECTION_OF_FIVE: [PrefixStep<Message, Timer>; 24] = [
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestPreVote { .. })),
    deliver(N0, N2, pattern!(Message::RequestPreVote { .. })),
    deliver(N1, N0, pattern!(Message::PreVote { .. })),
    deliver(N2, N0, pattern!(Message::PreVote { .. })),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N0, N2, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
    deliver(N2, N0, pattern!(Message::Vote { .. })),
    deliver(N0, N1, pattern!(Message::Heartbeat { .. })),
    deliver(N0, N2, pattern!(Message::Heartbeat { .. })),
    deliver(N0, N3, pattern!(Message::Heartbeat { .. })),
    deliver(N0, N4, pattern!(Message::Heartbeat { .. })),
    deliver(N1, N0, pattern!(Message::HeartbeatReply { .. })),
    deliver(N2, N0, pattern!(Message::HeartbeatReply { .. })),
    deliver(N3, N0, pattern!(Message::HeartbeatReply { .. })),
    deliver(N4, N0, pattern!(Message::HeartbeatReply { .. })),
    client_calls(0, N0),
    deliver(N0, N1, pattern!(Message::Inquire { .. })),
    deliver(N0, N2, pattern!(Message::Inquire { .. })),
    deliver(N1, N0, pattern!(Message::Report { .. })),
    deliver(N2, N0, pattern!(Message::Report { .. })),
    deliver(N0, N1, pattern!(Message::Prepare { .. })),
    deliver(N1, N0, pattern!(Message::Prepared { .. })),
];

/// A world in which n1 forwards a put to n0, and n0 may step down at any moment.
fn with_a_put() -> Model {
    let timers = Timers {
        checks_quorum: true,
        ..Timers::ONE_TERM
    };
    world(3, timers)
        .client_at(NodeId(1), script(0, &[Put("A")], &mut (0..)))
        .begins_after(
            "n0 is elected, and both others answer its first heartbeat",
            &[&ELECTION[..], &N2_FOLLOWS].concat(),
        )
}

const N2_FOLLOWS: [PrefixStep<Message, Timer>; 3] = [
    deliver(N0, N2, pattern!(Message::RequestVote { .. })),
    deliver(N0, N2, pattern!(Message::Heartbeat { .. })),
    deliver(N2, N0, pattern!(Message::HeartbeatReply { .. })),
];

/// A world in which n1 may time out and campaign for the second term.
fn with_a_campaign() -> Model {
    world(3, Timers::TWO_TERMS)
        .begins_after(
            "n0 is elected, and n1 answers its first heartbeat",
            &ELECTION,
        )
        .never(kind!(fire Timer::QuorumCheck))
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            with_a_put()
                .sometimes(observed(DECIDED), |seen| !seen.ghost.decided.is_empty())
                .sometimes("a leader steps down in its own term", |state| {
                    let mut roles = state.running().map(|(_, node)| &node.volatile.role);
                    !roles.any(|role| matches!(role, Role::Leader(_)))
                })
                .never(kind!(fire Timer::Election))
                .never(kind!(fire Timer::Resend))
                .never(kind!(fire Timer::GiveUp))
                .never(kind!(deliver Message::Heartbeat))
                .never(kind!(deliver Message::PreVote))
                .never(kind!(deliver Message::RequestPreVote))
                .never(kind!(deliver Message::RequestVote))
                .never(kind!(deliver Message::Vote))
                .named("served-lasting-cuts")
                .describe(
                    "as served: three members; n1 forwards a put to n0, which may fail a quorum \
                     check; then any cut lasts",
                )
        }),
        Check::holds(|| {
            with_a_campaign()
                .sometimes("a second term begins", |state| {
                    terms(state).contains(&Term(2))
                })
                .named("served-lasting-cuts-in-elections")
                .describe(
                    "as served: three members; n1 may lose its leader n0 and campaign; then any \
                     cut lasts",
                )
        }),
        Check::holds(|| {
            world(5, Timers::ONE_TERM)
                .client_at(NodeId(0), script(0, &[Put("A")], &mut (0..)))
                .begins_after(
                    "n0 is elected, all follow it, and n1 prepares its put",
                    &ELECTION_OF_FIVE,
                )
                .sometimes(observed(DECIDED), |seen| !seen.ghost.decided.is_empty())
                .never(kind!(fire Timer::Election))
                .never(kind!(fire Timer::QuorumCheck))
                .never(kind!(call Call::Put))
                .never(kind!(deliver Message::Heartbeat))
                .never(kind!(deliver Message::HeartbeatReply))
                .never(kind!(deliver Message::PreVote))
                .never(kind!(deliver Message::Report))
                .never(kind!(deliver Message::RequestPreVote))
                .never(kind!(deliver Message::Vote))
                .named("served-lasting-cuts-of-five")
                .describe("as served: five members; n0 has a put under way; then any cut lasts")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    let seeded = |world: Model, bug| world.with_bug(bug).only(&[UNDER_CUTS]).named(&name_of(bug));
    vec![
        Check::violates(UNDER_CUTS, move || {
            seeded(with_a_put(), Bug::NoQuorumCheck)
                .describe("a leader that no member answers keeps sending heartbeats")
        }),
        Check::violates(UNDER_CUTS, move || {
            seeded(with_a_put(), Bug::NoPreVotes)
                .describe("a member that has lost its leader campaigns without pre-votes")
        }),
        Check::violates(UNDER_CUTS, move || {
            seeded(with_a_put(), Bug::PreVotesDespiteLeader)
                .describe("a member grants pre-votes although it has a leader")
        }),
        Check::violates(ALL_FOLLOW, || {
            let bug = Bug::LaterTermUnreported;
            with_a_campaign()
                .with_bug(bug)
                .named(&name_of(bug))
                .describe("a member does not answer a leader of an earlier term")
        }),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    NoQuorumCheck,
    NoPreVotes,
    PreVotesDespiteLeader,
    LaterTermUnreported,
}

impl Modification<Server> for Bug {
    fn modify_input(
        &self,
        correct: &Server,
        state: &mut State<Server>,
        input: Input<Server>,
        out: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        let own = state.durable.term;
        match (self, &input) {
            (Self::NoQuorumCheck, Input::Timer(Timer::QuorumCheck)) => return None,
            (
                Self::LaterTermUnreported,
                Input::Message {
                    message: Message::Heartbeat { term },
                    ..
                },
            ) if *term < own => {}
            (Self::NoPreVotes, Input::Timer(Timer::Election)) if own > Term(0) => {
                correct.on_timer(state, Timer::Election, out);
                for voter in correct.0.members {
                    correct.on_message(state, voter, Message::PreVote { term: own }, out);
                }
            }
            (
                Self::PreVotesDespiteLeader,
                Input::Message {
                    from,
                    message: Message::RequestPreVote { term },
                },
            ) => out.send(
                *from,
                Message::PreVote {
                    term: own.max(*term),
                },
            ),
            _ => return Some(input),
        }
        None
    }
}
