//! Worlds and seeded bugs of the deployed member, which forwards calls to its leader.
//!
//! The worlds begin after the election of n0, and a client calls the last member. Heartbeats and
//! retries by timers are left out of the search. They happen only in the fault-free runs that check
//! progress.

use quorate_checker::bounded::Bound;
use quorate_checker::calls::RETURNS;
use quorate_checker::prefix::N2;
use quorate_storage::store::server::Server;
use quorate_storage::store::{Message, Store, Timeouts, Timer};

use super::bounds::{NO_GROWTH, Timers, with_instant_pre_votes};
use super::history::History;
use super::properties::{LINEARIZABLE, SEEN};
use super::script;
use super::script::Op::{Get, Put};
use super::script::Script;
use super::served::ELECTION;
use crate::prelude::*;

type Model = World<Variant<Server>, History>;

/// The bound of a member that neither votes nor stores.
#[derive(Clone, Copy, Debug)]
struct OnlyForwards;

impl Bound<Server> for OnlyForwards {
    fn describe(&self) -> String {
        "only heartbeats and the answers to forwarded calls arrive".to_owned()
    }

    fn is_beyond(&self, _: &State<Server>, _: &Timer) -> bool {
        false
    }

    fn is_lost(&self, _: NodeId, message: &Message) -> bool {
        !matches!(message, Message::Heartbeat { .. } | Message::Answer { .. })
    }
}

/// A world of two members and one term, or of three members and two terms, where n2 only forwards.
fn world(members: u64, ops: Script, gives_up: bool) -> Model {
    let all: NodeSet = (0..members).map(NodeId).collect();
    let server = |me| {
        Variant::correct(Server(Store {
            me,
            members: all,
            clients_max: u32::MAX,
            timeouts: Timeouts::DEFAULT,
            election_doublings_max: 0,
        }))
    };
    let timers = Timers {
        terms: members - 1,
        gives_up,
        checks_quorum: false,
    };
    let bounded = all.iter().map(|node| {
        let server = timers.restrict(with_instant_pre_votes(server(node)));
        if node == N2 {
            server.within(OnlyForwards)
        } else {
            server
        }
    });
    let world = World::new("", bounded.collect(), History::new(all.len()))
        .picture(super::picture::of_server)
        .refines(super::refinement::<Server>())
        .client_at(NodeId(members - 1), script(0, ops, &mut (0..)))
        .always(observed(LINEARIZABLE), |seen| seen.ghost.is_linearizable())
        .sometimes(observed(SEEN), |seen| seen.ghost.has_read_a_value)
        // The time limit is too short for a call to return by being given up.
        .recovers_with(
            RETURNS,
            Duration::from_secs(2),
            |it| nobody_waits(it.clients),
            |it| {
                it.despite_if_any(all.len() - all.majority(), all)
                    .without_history()
            },
        )
        .quiet_suffix_machines(all.iter().map(server).collect())
        .never(kind!(fire Timer::QuorumCheck))
        .bounded_by(NO_GROWTH)
        .begins_after("n0 is elected", &ELECTION);
    let idle = [
        kind!(fire Timer::Heartbeat),
        kind!(fire Timer::Resend),
        kind!(fire Timer::GiveUp),
    ]
    .into_iter();
    let elections = [
        kind!(fire Timer::Election),
        kind!(deliver Message::RequestVote),
        kind!(deliver Message::Vote),
    ]
    .into_iter();
    idle.take(3 - usize::from(gives_up))
        .chain(elections.filter(|_| members == 2))
        .fold(world, World::never)
}

/// A world in which n2 forwards a put, while a client at n1, the next leader, gets, puts and gets.
fn failover() -> Model {
    world(3, &[Put("A")], false).client_at(NodeId(1), script(1, &[Get, Put("B"), Get], &mut (10..)))
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            failover().named("forwarding").describe(
                "three members, two terms; the third only forwards a put, and the second gets, \
                 puts and gets",
            )
        }),
        Check::holds(|| {
            world(3, &[Get, Put("A"), Get], false)
                .crashes(0..1, 1)
                .named("forwarded-gets")
                .describe(
                    "the same members; the third forwards a get, a put and a get, and the first \
                     may crash",
                )
        }),
        Check::holds(|| {
            world(2, &[Put("A"), Put("B"), Get], true)
                .crashes(1..2, 1)
                .named("forwarder-restarts")
                .describe(
                    "two members; the follower forwards two puts and a get, may give up each, and \
                     may crash",
                )
        }),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    SlotsForgotten,
    ForwardedToNextLeader,
    ForwardedOnce,
}

impl Modification<Server> for Bug {
    fn modify_input(
        &self,
        _: &Server,
        state: &mut State<Server>,
        input: Input<Server>,
        _: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        let volatile = &mut state.volatile;
        match (self, &input) {
            (Self::ForwardedOnce, Input::Timer(Timer::Resend(_))) => return None,
            (
                Self::ForwardedToNextLeader,
                Input::Message {
                    message: Message::Heartbeat { term },
                    ..
                },
            ) if state.durable.term < *term => {
                if let Some((_, is_sent)) = volatile.pending.get_mut(&0) {
                    *is_sent = false;
                }
            }
            (
                Self::SlotsForgotten,
                Input::Message {
                    from,
                    message: Message::Forward { slot, serial, .. },
                },
            ) => {
                if let Some(last) = volatile.slots.get_mut(&(*from, *slot))
                    && last.answer.is_some()
                {
                    last.serial = serial - 1;
                }
            }
            _ => {}
        }
        Some(input)
    }
}

pub(super) fn bugs() -> Vec<Check> {
    let seeded = |world: Model, bug| world.with_bug(bug).named(&name_of(bug));
    vec![
        Check::violates(LINEARIZABLE, move || {
            seeded(
                world(2, &[Put("A"), Put("B"), Get], false),
                Bug::SlotsForgotten,
            )
            .describe("the leader executes a forwarded put as often as it arrives")
        }),
        Check::violates(LINEARIZABLE, move || {
            seeded(failover(), Bug::ForwardedToNextLeader)
                .describe("a put without an answer is forwarded to the next leader, too")
        }),
        Check::violates(RETURNS, move || {
            let world = world(2, &[Put("A"), Get], false);
            let buggy =
                |it: &Variant<Server>| Variant::buggy(it.machine().clone(), Bug::ForwardedOnce);
            let machines = world.machines().map(buggy).collect();
            world
                .quiet_suffix_machines(machines)
                .named("forwarded-once")
                .describe("a call is forwarded to each leader only once")
        }),
    ]
}
