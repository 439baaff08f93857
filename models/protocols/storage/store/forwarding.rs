//! Worlds and seeded bugs of the deployed member, which forwards calls to its leader.
//!
//! The worlds begin after the election of n0, and a client calls the last member. Heartbeats and
//! retries by timers are left out of the search. They happen only in the fault-free runs that check
//! progress.

use quorate_checker::calls::RETURNS;
use quorate_checker::prefix::{N0, N1, deliver, fire, pattern};
use quorate_storage::store::server::Server;
use quorate_storage::store::{Event, Message, Refusal, Store, Timeouts, Timer};

use super::bounds::InstantPreVotes;
use super::history::History;
use super::properties::{LINEARIZABLE, SEEN};
use super::script;
use super::script::Op::{Get, Put};
use super::script::Script;
use crate::prelude::*;
use quorate_checker::bounded::Bound;

type Model = World<Variant<Server>, History>;

/// The bounds of a member. In a cluster of three, n2 only forwards, and n1 may begin a second term.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    me: u64,
    members: u64,
    gives_up: bool,
}

impl Bound<Server> for Bounds {
    fn describe(&self) -> String {
        "TODO".to_owned()
    }

    fn is_beyond(&self, state: &State<Server>, timer: &Timer) -> bool {
        match timer {
            Timer::Election => state.durable.term.0 != self.me || self.members <= self.me + 1,
            Timer::GiveUp(_) => !self.gives_up,
            Timer::Heartbeat
            | Timer::Resend(_)
            | Timer::QuorumCheck
            | Timer::Extension { .. }
            | Timer::Shrink => true,
        }
    }

    fn is_lost(&self, _: NodeId, message: &Message) -> bool {
        self.me == 2 && !matches!(message, Message::Heartbeat { .. } | Message::Answer { .. })
    }
}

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
    let bounded = all.iter().map(|node| {
        server(node)
            .bounded("TODO", InstantPreVotes)
            .within(Bounds {
                me: node.0,
                members,
                gives_up,
            })
    });
    let world = World::new("", bounded.collect(), History::new(all.len()))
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
                it.despite(all.len() - all.majority(), all)
                    .without_history()
            },
        )
        .recovery_machines(all.iter().map(server).collect())
        .never(kind!(fire Timer::QuorumCheck))
        .begins_after(
            "TODO",
            &[
                fire(N0, pattern!(Timer::Election)),
                deliver(N0, N1, pattern!(Message::RequestVote { .. })),
                deliver(N1, N0, pattern!(Message::Vote { .. })),
            ],
        );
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
                "two members; the follower forwards two puts and a get, may give up each, and may \
                 crash",
            )
        }),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    SlotsForgotten,
    ForwardedToNextLeader,
    GivenUpReportedAsRefused,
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

    fn modify_output(
        &self,
        _: &Server,
        _: &State<Server>,
        _: &mut State<Server>,
        mut outputs: Vec<Output<Server>>,
    ) -> Vec<Output<Server>> {
        for output in &mut outputs {
            if *self == Self::GivenUpReportedAsRefused
                && let Output::Event(Event::Unknown { call_id }) = *output
            {
                let refusal = Refusal::NotLeader { leader: None };
                *output = Output::Event(Event::Refused { call_id, refusal });
            }
        }
        outputs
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
        Check::violates(LINEARIZABLE, move || {
            seeded(
                world(2, &[Put("A"), Get], true),
                Bug::GivenUpReportedAsRefused,
            )
            .describe("a forwarded put without an answer is said to have had no effect")
        }),
        Check::violates(RETURNS, move || {
            let world = world(2, &[Put("A"), Get], false);
            let buggy =
                |it: &Variant<Server>| Variant::buggy(it.machine().clone(), Bug::ForwardedOnce);
            let machines = world.machines().map(buggy).collect();
            world
                .recovery_machines(machines)
                .named("forwarded-once")
                .describe("a call is forwarded to each leader only once")
        }),
    ]
}
