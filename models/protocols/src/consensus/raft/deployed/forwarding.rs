//! Requests that a follower forwards to the leader, while the leader changes or crashes, or while
//! the follower times out.
//!
//! Each client increments a key, so a command that takes effect twice shows in a reply.

use std::mem::replace;

use quorate_checker::calls::RETURNS;
use quorate_checker::check::Check;
use quorate_checker::model::kind;
use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::property::Property;
use quorate_checker::state::{Snapshot, nobody_waits};
use quorate_checker::variant::{Make, Mutation};
use quorate_machine::{Input, NodeSet, Outbox, Output, State};
use quorate_protocols::consensus::raft::server::{Event, Message, Server, Timer};
use quorate_protocols::consensus::raft::{self, Refusal, Role, Term};
use quorate_protocols::values::kv::Records;

use super::super::properties::LINEARIZABLE;
use super::super::script::Op::{Get, Increment};
use super::history::ServerHistory;
use super::models::Builder;
use super::prefixes::{ELECTED, FIRST_COMMIT};
use super::transition_kinds::{ELECTIONS, VOTE_REQUESTS};
use super::{BASE, CORRECT, Member, Model, SOON, Setup, calls, reading, without};
use crate::common::prelude::{name_of, with};

const DURABLE: Property = Property {
    name: "committed entries are durable",
    meaning: "A committed entry is on the disks of a majority.",
    // This holds although a leader sends each entry before it writes it.
};

const SECOND_LEADER: &str = "a forwarded call reaches the second leader";
const LOST: &str = "a follower has an entry that its leader lost in a crash";

type Seen<'a> = Snapshot<'a, Member, ServerHistory>;

/// A model without clients that begins after the first commit. Once faults end, each request must
/// return before it would time out at its member.
pub(super) fn elected(setup: Setup, name: &str, make: Make<'_, Server>) -> Model {
    let all = setup.nodes();
    setup
        .model(name, make)
        .always(DURABLE, move |state| is_durable(state, all))
        .recovers_with(
            RETURNS,
            SOON,
            |state| nobody_waits(state.clients),
            |suffix| {
                suffix
                    .despite_if_any(all.len() - all.majority(), all)
                    .without_history()
                    .without_messages()
            },
        )
        .begins_after(ELECTED, &FIRST_COMMIT)
}

/// True if the entry at the commit index of each running member is on the disks of a majority.
fn is_durable(state: &Seen<'_>, all: NodeSet) -> bool {
    state.running().all(|(_, node)| {
        let committed = node.durable.log.position(node.volatile.raft.commit);
        let copies = state
            .durable_states()
            .filter(|(_, disk)| committed.is_some_and(|position| disk.log.contains(position)));
        all.majority() <= copies.count()
    })
}

/// n0 leads three members, and may step down. n1 may then be elected by n0, because n2 only listens
/// and forwards.
fn changing_leader(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        candidates: &[&[0], &[1]],
        checks_quorum: true,
        lossy_links: &[(2, 0), (2, 1)],
        ..BASE
    };
    elected(setup, name, make)
        .timers_fire_if("only n0 checks its quorum", |state, timer| {
            *timer != Timer::Raft(raft::Timer::Quorum) || state.durable.term == Term(1)
        })
        .restricted_by("n2 gets no request for a vote", NoRequestsForVotes)
}

/// Drops the requests for votes that reach n2. Its answers would be lost anyway.
#[derive(Clone, Copy, Debug)]
struct NoRequestsForVotes;

impl Mutation<Server> for NoRequestsForVotes {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn modify_input(
        &self,
        server: &Server,
        _: &mut State<Server>,
        input: Input<Server>,
        _: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        let is_request = matches!(
            input,
            Input::Message {
                message: Message::RequestPreVote { .. } | Message::RequestVote { .. },
                ..
            }
        );
        (!is_request || server.raft.me != N2).then_some(input)
    }
}

fn failover(name: &str, make: Make<'_, Server>) -> Model {
    changing_leader(name, make)
        .client_at(N2, calls(0, &[Increment]))
        .sometimes(SECOND_LEADER, |state| {
            state
                .running()
                .any(|(id, node)| id == N1 && !node.volatile.origins.is_empty())
        })
        .never(kind!(deliver raft::Message::Conflict))
        .describe(
            "as deployed: three members, of which the third only listens; it forwards an increment \
             while the leader changes",
        )
}

fn leader_crash(name: &str, make: Make<'_, Server>) -> Model {
    reading(changing_leader(name, make))
        .client_at(N1, calls(0, &[Increment, Get]))
        .crashes(N0, 1)
        .sometimes(LOST, |state| {
            let last: Vec<_> = state
                .durable_states()
                .map(|(_, disk)| disk.log.last())
                .collect();
            let has_leader = state
                .running()
                .any(|(_, node)| matches!(node.volatile.raft.role, Role::Leader(_)));
            last[0] < last[1] && last[0].term == last[1].term && !has_leader
        })
        .describe(
            "as deployed: three members; the second forwards an increment and a read, and may be \
             elected; the first may crash, also between sending an entry and writing it",
        )
}

fn giving_up(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        members: 2,
        voters_min: 2,
        gives_up: true,
        ..BASE
    };
    let model = reading(elected(setup, name, make))
        .client_at(N1, calls(0, &[Increment, Get]))
        .crashes(N1, 1)
        .describe(
            "as deployed: two members; the follower gives up an increment or a read at any time, \
             and may crash",
        );
    without(&[ELECTIONS, VOTE_REQUESTS], model)
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| failover("deployed-forwarding", CORRECT)),
        Check::holds_by_subsumption(|| leader_crash("deployed-leader-crash", CORRECT)),
        Check::holds(|| giving_up("deployed-giving-up", CORRECT)),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    AppliedTwice,
    UnknownReportedAsRefused,
    NeverResent,
    CountsUnwrittenEntry,
}

/// A check that `bug` violates `property` in `model`.
#[track_caller]
fn seeded(bug: Bug, model: Builder, property: Property, description: &'static str) -> Check {
    Check::violates(property, move || {
        model(&format!("server-{}", name_of(bug)), &with(bug)).describe(description)
    })
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        seeded(
            Bug::AppliedTwice,
            giving_up,
            LINEARIZABLE,
            "a forwarded command is executed as often as it arrives",
        ),
        seeded(
            Bug::UnknownReportedAsRefused,
            giving_up,
            LINEARIZABLE,
            "a forwarded command without an answer is said to have had no effect",
        ),
        seeded(
            Bug::NeverResent,
            giving_up,
            RETURNS,
            "a call is forwarded to each leader only once",
        ),
        seeded(
            Bug::CountsUnwrittenEntry,
            leader_crash,
            DURABLE,
            "a leader commits an entry by a follower's copy and its own, which is not on its disk \
             yet",
        ),
    ]
}

impl Mutation<Server> for Bug {
    fn modify_input(
        &self,
        _: &Server,
        state: &mut State<Server>,
        input: Input<Server>,
        _: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        match (self, &input) {
            (Self::AppliedTwice, _) => state.volatile.raft.store.sessions = Records::default(),
            (Self::NeverResent, Input::Timer(Timer::Resend(_))) => return None,
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Server,
        before: &State<Server>,
        state: &mut State<Server>,
        mut outputs: Vec<Output<Server>>,
    ) -> Vec<Output<Server>> {
        if *self == Self::CountsUnwrittenEntry
            && before.volatile.raft.commit < state.volatile.raft.commit
            && before.volatile.unwritten.is_some()
        {
            let log = replace(&mut state.durable.log, before.durable.log.clone());
            state.volatile.unwritten = Some(log);
        }
        for output in &mut outputs {
            if *self == Self::UnknownReportedAsRefused
                && let Output::Event(Event::Abandoned { call_id }) = *output
            {
                let refusal = Refusal::NotLeader;
                *output = Output::Event(Event::Refused { call_id, refusal });
            }
        }
        outputs
    }
}
