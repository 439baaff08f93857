//! The sizes of a server in the models with the deployed settings, and the inputs that those models
//! withhold.

use quorate_checker::bounds::Bound;
use quorate_protocols::consensus::raft::server::{Call, Message, Server, Timer};
use quorate_protocols::consensus::raft::{self, Flow, NO_WINDOW, Raft, Reads, Role, Snapshots};

use super::super::clients::Op;
use super::super::leases::TICK_MS;
use super::features::Feature;
use super::properties::HasServer;
use crate::common::prelude::*;

pub(super) type ServerBounds = Bounds<Server, Op, Limits>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The features that some run must trigger, each alone and with each other one.
    pub(super) features: &'static [Feature],
    /// For each term, starting with the first, the nodes whose election timer may begin that term.
    pub(super) candidates: &'static [&'static [u64]],
    /// The number of heartbeat rounds that a leader may begin for leases and for forwarded reads. A
    /// forwarded read begins another round each time that it arrives, so the rounds need a bound.
    pub(super) rounds: u64,
    /// Whether a quorum check may come at any time. Otherwise it comes only in fair suffixes.
    pub(super) checks_quorum: bool,
    /// Whether a client request or a poll may time out at any time. Otherwise they time out only in
    /// fair suffixes. In a poll, the leader checks that a majority of the new voters answer before
    /// it changes the members.
    pub(super) gives_up: bool,
    /// Whether heartbeats and retries may come at any time. Otherwise they come only in fair
    /// suffixes.
    pub(super) repeats: bool,
    /// The links that lose all messages except forwarded requests and their answers, until a fair
    /// suffix begins. Each link is given as its sender and its receiver.
    pub(super) lossy_links: &'static [(u64, u64)],
}

/// n0 leads the only term. All timers that can be held back fire only in fair suffixes.
impl Default for Limits {
    fn default() -> Self {
        Self {
            features: &[],
            candidates: &[&[0]],
            rounds: 1,
            checks_quorum: false,
            gives_up: false,
            repeats: false,
            lossy_links: &[],
        }
    }
}

/// As [`nodes`], with the types that a closure in a row needs.
pub(super) fn servers(count: usize) -> ServerBounds {
    nodes(count)
}

pub(super) fn triggers(features: &'static [Feature]) -> impl FnOnce(&mut Limits) {
    move |limits| limits.features = features
}

/// n0 leads the first term, and n1 may depose it.
pub(super) fn challenged(limits: &mut Limits) {
    limits.candidates = &[&[0], &[1]];
}

pub(super) fn checks_quorum(limits: &mut Limits) {
    limits.checks_quorum = true;
}

pub(super) fn gives_up(limits: &mut Limits) {
    limits.gives_up = true;
}

pub(super) fn repeats(limits: &mut Limits) {
    limits.repeats = true;
}

/// Only forwarded requests and their answers get through between n0 and n2.
pub(super) fn apart(limits: &mut Limits) {
    limits.lossy_links = &[(0, 2), (2, 0)];
}

/// Leaders serve reads under a lease.
pub(super) fn leases(server: &mut Server) {
    server.raft.reads = Reads::Lease { drift_ms: TICK_MS };
}

/// A leader has at most this many messages, and about this many bytes, in flight to a follower.
pub(super) fn window(messages_max: u32, bytes_max: u32) -> impl Fn(&mut Server) {
    move |server| {
        server.raft.flow = Flow::Pipelined { messages_max };
        server.raft.window_bytes_max = bytes_max;
    }
}

/// A member takes a snapshot every `entries` entries, sends it one piece (a value or a session) at
/// a time, and keeps the last `kept` entries that it covers in the log.
pub(super) fn snapshots(entries: u32, kept: u32) -> impl Fn(&mut Server) {
    move |server| {
        server.raft.snapshots = Snapshots::Every {
            entries,
            kept,
            kept_max: kept + 3,
            pieces_max: 1,
        };
    }
}

/// The server `me` before the settings of its row: as deployed, with smaller sizes.
pub(super) fn small_server(bounds: &ServerBounds, me: NodeId) -> Server {
    let deployed = Server::new(me, bounds.all());
    let mut server = Server {
        raft: Raft {
            spares: NodeSet::EMPTY,
            batch_entries_max: 2,
            batch_bytes_max: 10_000,
            election_doublings_max: 0,
            clients_max: 4,
            pending_max: 4,
            ..deployed.raft
        },
        snapshot_bytes: 10_000,
        kept_bytes_max: 100_000,
        commit_interval: 0,
        ..deployed
    };
    window(2, NO_WINDOW)(&mut server);
    snapshots(2, 4)(&mut server);
    // A leader with a flow-control window counts the heartbeats until it resends a snapshot. Each
    // value of the count is another state, so the interval is kept short.
    server.raft.timeouts.snapshot_resend_ms = 2 * server.raft.timeouts.heartbeat_ms;
    // A request that is given up counts as answered, so that must come after the models' deadlines.
    server.timeouts.give_up_ms = 2700;
    // These models time how soon replication comes to rest. A request that has backed off would
    // hide that behind its own delay.
    if bounds.limits.repeats {
        server.resend_doublings_max = 0;
    }
    server
}

impl Limits {
    /// True if the node's election timer may begin a term after the first.
    pub(super) fn campaigns_again(&self, node: NodeId) -> bool {
        let mut later = self.candidates.iter().skip(1);
        later.any(|candidates| candidates.contains(&node.0))
    }

    /// Limits the elections and the rounds of one of so many `nodes`, and loses messages to it.
    pub(super) fn applied_to(self, member: Variant<Server>, nodes: usize) -> Variant<Server> {
        let raft = &member.machine().raft;
        let bounds = NodeBounds {
            me: raft.me,
            nodes,
            has_leases: matches!(raft.reads, Reads::Lease { .. }),
            limits: self,
        };
        member
            .within(bounds)
            .bounded(&bounds.describe_rounds(), bounds)
    }

    /// Holds back the timers that fire only in fair suffixes, and describes the lossy links.
    pub(super) fn withholding<M: HasServer, G: Ghost<M>>(
        self,
        server: &Server,
        mut model: ClusterModel<M, G>,
    ) -> ClusterModel<M, G> {
        let has_leases = matches!(server.raft.reads, Reads::Lease { .. });
        let pauses = server.commit_interval != 0;
        let holds_back = move |timer| match timer {
            // With leases, `NodeBounds` limits the heartbeats.
            Timer::Raft(raft::Timer::Heartbeat) => !self.repeats && !has_leases,
            Timer::Resend(_) | Timer::LongResend(..) => !self.repeats,
            Timer::Raft(raft::Timer::Quorum) => !self.checks_quorum,
            Timer::GiveUp(_) | Timer::Poll => !self.gives_up,
            Timer::Pause => pauses,
            Timer::Raft(_) | Timer::Write | Timer::Stop => false,
        };
        let timers = [
            (Timer::Raft(raft::Timer::Heartbeat), "heartbeats"),
            (Timer::Resend(0), "retries of calls"),
            (Timer::Raft(raft::Timer::Quorum), "quorum checks"),
            (Timer::Poll, "timeouts of calls and polls"),
            (Timer::Pause, "writes of the commit index alone"),
        ];
        let held: Vec<&str> = timers
            .into_iter()
            .filter(|(timer, _)| holds_back(*timer))
            .map(|(_, words)| words)
            .collect();
        if !held.is_empty() {
            model = model.fires_only_in_fair_suffix(&held.join(", "), move |timer| {
                M::server_timer(timer).is_some_and(holds_back)
            });
        }
        if self.lossy_links.is_empty() {
            return model;
        }
        let link = |(from, to): &(u64, u64)| format!("from n{from} to n{to}");
        let links = self
            .lossy_links
            .iter()
            .map(link)
            .collect::<Vec<_>>()
            .join(" or ");
        model.bounded_by(&format!(
            "only forwarded calls and their answers get {links}"
        ))
    }
}

#[derive(Clone, Copy, Debug)]
struct NodeBounds {
    me: NodeId,
    nodes: usize,
    has_leases: bool,
    limits: Limits,
}

impl NodeBounds {
    fn describe_rounds(&self) -> String {
        let limit = format!(
            "from round {} of its heartbeats on, a leader",
            self.limits.rounds
        );
        if self.has_leases {
            format!(
                "{limit} drops forwarded reads while it has no lease, and its heartbeat timer \
                 stands still, as it does in every term after the first"
            )
        } else {
            format!("{limit} drops forwarded reads")
        }
    }

    fn has_used_its_rounds(&self, state: &State<Server>) -> bool {
        let role = &state.volatile.raft.role;
        matches!(role, Role::Leader(leader) if self.limits.rounds <= leader.round)
    }
}

impl Bound<Server> for NodeBounds {
    fn describe(&self) -> String {
        let candidates = self.limits.candidates;
        let clause = |(term, nodes): (u64, &&[u64])| {
            let nodes: NodeSet = nodes.iter().copied().map(NodeId).collect();
            format!("term {term} only at {nodes}")
        };
        if candidates.iter().all(|nodes| nodes.len() == self.nodes) {
            return format!("no election timer begins a term after {}", candidates.len());
        }
        let clauses: Vec<String> = (1..).zip(candidates).map(clause).collect();
        format!(
            "an election timer begins {}, and no later term",
            clauses.join(", ")
        )
    }

    fn is_beyond(&self, state: &State<Server>, timer: &Timer) -> bool {
        match timer {
            Timer::Raft(raft::Timer::Election | raft::Timer::LongElection(_)) => {
                let term = usize::try_from(state.durable.term.0).unwrap_or(usize::MAX);
                let next = self.limits.candidates.get(term);
                // The election timer also ends a follower's promise not to vote, on which leases
                // rely. Ending that promise does not begin a term.
                let only_ends_promise = state.volatile.raft.promised && term == 0;
                !only_ends_promise && next.is_none_or(|nodes| !nodes.contains(&self.me.0))
            }
            // With leases, each heartbeat begins a round.
            Timer::Raft(raft::Timer::Heartbeat) if self.has_leases => {
                1 < state.durable.term.0 || self.has_used_its_rounds(state)
            }
            Timer::Raft(_)
            | Timer::Resend(_)
            | Timer::LongResend(..)
            | Timer::GiveUp(_)
            | Timer::Poll
            | Timer::Pause
            | Timer::Stop
            | Timer::Write => false,
        }
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        self.limits.lossy_links.contains(&(from.0, self.me.0))
            && !matches!(
                message,
                Message::Forward(_) | Message::Answer(..) | Message::ReadIndex(..)
            )
    }
}

/// Drops the forwarded reads that would exceed the bound on rounds. [`Bound::is_lost`] cannot do
/// this, because it does not see the state.
impl Mutation<Server> for NodeBounds {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn modify_input(
        &self,
        _: &Server,
        state: &mut State<Server>,
        input: Input<Server>,
        _: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        let Input::Message {
            message: Message::Forward(Call::Read { .. } | Call::ReadIndex { .. }),
            ..
        } = input
        else {
            return Some(input);
        };
        let role = &state.volatile.raft.role;
        let needs_no_round = matches!(role, Role::Leader(leader) if leader.lease.held.is_some());
        (needs_no_round || !self.has_used_its_rounds(state)).then_some(input)
    }
}
