//! Requests that a follower forwards to the leader, while the leader changes or crashes, or while
//! the follower times out.
//!
//! Each client increments a key, so a command that takes effect twice shows in a reply.

use std::mem::replace;

use quorate_checker::calls::RETURNS;
use quorate_checker::prefix::{N0, N1, N2};
use quorate_protocols::consensus::raft::server::{Event, Message, Server, Timer};
use quorate_protocols::consensus::raft::{self, Refusal, Role, Term};
use quorate_protocols::values::kv::Records;

use super::super::clients::Op::{Get, Increment};
use super::super::properties::last_commit_survives;
use super::bounds::{ServerBounds, challenged, checks_quorum, gives_up, servers};
use super::history::ServerHistory;
use super::prefixes::{ELECTED, FIRST_COMMIT};
use super::transition_kinds::{ELECTIONS, VOTE_REQUESTS};
use super::{DEPLOYED, Member, Model, SOON, model, reading, without};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

const DURABLE: Property = Property {
    name: "committed entries are durable",
    meaning: "A committed entry is on the disks of a majority.",
    // This holds although a leader sends each entry before it writes it.
};

const SECOND_LEADER: &str = "a forwarded call reaches the second leader";
const LOST: &str = "a follower has an entry that its leader lost in a crash";

type Seen<'a> = Snapshot<'a, Member, ServerHistory>;

/// A model that begins after the first commit. Once faults end, each request must return before it
/// would time out at its member.
pub(super) fn elected(bounds: &ServerBounds) -> Model {
    let all = bounds.all();
    model(bounds)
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

/// A majority of disks has the entry at the commit index of each running member, and the last one
/// that was ever committed.
fn is_durable(state: &Seen<'_>, all: NodeSet) -> Result<(), Evidence> {
    state.running().try_for_each(|(id, node)| {
        let commit = node.volatile.raft.commit;
        let log = &node.durable.log;
        let Some(position) = log.position(commit) else {
            return Err(format!(
                "{id} has committed index {commit:?}, but its own disk has {log:?}."
            )
            .into());
        };
        let copies = state
            .durable_states()
            .filter(|(_, disk)| disk.log.contains(position));
        let holders: NodeSet = copies.map(|(holder, _)| holder).collect();
        require!(
            all.majority() <= holders.len(),
            "{id} has committed the entry {position:?}, but only the disks of {holders} have it."
        )
    })?;
    last_commit_survives(state, all)
}

/// n0 leads three members, and may step down. n1 may then be elected by n0, because n2 only listens
/// and forwards.
fn changing_leader() -> ServerBounds {
    servers(3)
        .limit(challenged)
        .limit(checks_quorum)
        .limit(|limits| limits.lossy_links = &[(2, 0), (2, 1)])
}

fn for_changing_leader(model: Model) -> Model {
    model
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

fn for_failover(model: Model) -> Model {
    for_changing_leader(model)
        .sometimes(SECOND_LEADER, |state| {
            state
                .running()
                .any(|(id, node)| id == N1 && !node.volatile.origins.is_empty())
        })
        .never(kind!(deliver raft::Message::Conflict))
}

/// The leader may crash between sending an entry and writing it.
fn leader_crash() -> ServerBounds {
    changing_leader()
        .crashes_of(N0, 1)
        .client_at(N1, [Increment, Get])
}

fn for_leader_crash(model: Model) -> Model {
    reading(for_changing_leader(model)).sometimes(LOST, |state| {
        let last: Vec<_> = state
            .durable_states()
            .map(|(_, disk)| disk.log.last())
            .collect();
        let has_leader = state
            .running()
            .any(|(_, node)| matches!(node.volatile.raft.role, Role::Leader(_)));
        last[0] < last[1] && last[0].term == last[1].term && !has_leader
    })
}

/// The follower gives up a request at any time.
fn giving_up() -> ServerBounds {
    servers(2)
        .limit(gives_up)
        .crashes_of(N1, 1)
        .client_at(N1, [Increment, Get])
}

fn for_giving_up(model: Model) -> Model {
    without(&[ELECTIONS, VOTE_REQUESTS], reading(model))
}

pub(super) fn add_models(suite: &mut Suite) {
    let mut table = suite.table(elected).about(DEPLOYED);
    table
        .holds(
            "deployed-forwarding",
            changing_leader().client_at(N2, [Increment]),
        )
        .about("n2 forwards while the leader changes")
        .with(for_failover);
    table
        .holds("deployed-leader-crash", leader_crash())
        .about("n1 forwards, and the leader may crash before it writes an entry that it has sent")
        .with(for_leader_crash)
        .by_subsumption()
        .long();
    table
        .holds("deployed-giving-up", giving_up())
        .about("the follower forwards")
        .with(for_giving_up);
}

pub(super) fn add_bugs(suite: &mut Suite) {
    let mut table = suite.table(elected);
    table
        .bug(
            "server-applied-twice",
            "a forwarded command is executed as often as it arrives",
        )
        .changes("store::apply_once")
        .on_input(|node, _| node.state.volatile.raft.store.sessions = Records::default())
        .breaks(LINEARIZABLE, giving_up())
        .with(for_giving_up)
        .long();
    table
        .bug(
            "server-unknown-reported-as-refused",
            "a forwarded command without an answer is said to have had no effect",
        )
        .changes("server::on_timer")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Event(Event::Abandoned { call_id }) = *output {
                    let refusal = Refusal::NotLeader;
                    *output = Output::Event(Event::Refused { call_id, refusal });
                }
            }
        })
        .breaks(LINEARIZABLE, giving_up())
        .with(for_giving_up)
        .long();
    table
        .bug(
            "server-never-resent",
            "a call is forwarded to each leader only once",
        )
        .changes("server::forward")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Resend(_))))
        .breaks(RETURNS, giving_up())
        .with(for_giving_up)
        .long();
    table
        .bug(
            "server-counts-unwritten-entry",
            "a leader commits an entry by a follower's copy and its own, which is not on its disk \
             yet",
        )
        .changes("server::run")
        .after_step(|node| {
            let (before, state) = (node.before, &mut *node.state);
            if before.volatile.raft.commit < state.volatile.raft.commit
                && before.volatile.unwritten.is_some()
            {
                let log = replace(&mut state.durable.log, before.durable.log.clone());
                state.volatile.unwritten = Some(log);
            }
        })
        .breaks(DURABLE, leader_crash())
        .with(for_leader_crash)
        .long();
}
