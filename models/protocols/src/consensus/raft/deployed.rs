//! Raft as `quorate serve` runs it: a [`Server`] from [`Server::new`], with smaller sizes. These
//! are the *deployed settings*.
//!
//! Pre-votes, quorum checks, no-ops, pipelining, snapshots, membership changes, forwarding of
//! client requests to the leader, and sending entries before they are on the leader's disk are on
//! in every model here. An exhaustive search of all these features at once is too large, so a
//! [`Setup`] withholds some inputs, and the checker's report names them. `feature_combinations.rs`
//! builds models for every pair of [`Feature`]s, and `models.rs`, `forwarding.rs` and
//! `pipelines.rs` have those for what those models cannot reach.
//!
//! Liveness is checked by a *fair suffix*: one fair run without further faults, which the checker
//! starts from every reachable state. The bounds of a model do not apply in a fair suffix.

mod bugs;
mod feature_combinations;
mod features;
mod forwarding;
mod handover;
mod history;
mod invalid_messages;
mod liveness;
mod models;
mod partitions;
mod pipelines;
mod prefixes;
mod promotion;
mod properties;
mod refused_requests;
mod slow_networks;
mod transition_kinds;

use std::time::Duration;

use quorate_checker::bounds::Bound;
use quorate_checker::check::Check;
use quorate_checker::clocks::{Timed, TimedEvent};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::{ClusterModel, TransitionKind};
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::tooling::DynModel;
use quorate_checker::variant::{Make, Mutation, Variant};
use quorate_machine::{Input, Machine, NodeId, NodeSet, Outbox, State};
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Server, Timer};
use quorate_protocols::consensus::raft::{
    self, Flow, Log, MemberChange, NO_WINDOW, Raft, Reads, Role, Snapshots, Volatile,
};

use super::abstraction::{Voters, reads, refinement};
use super::history::{OPERATOR, call_id};
use super::leases::{self, HasTimers, LeaseHistory, Timeouts};
use super::properties::{
    A_LEADER_COMMITS, HasHistory, HasRaft, LINEARIZABLE, SECOND_MAJORITY, STORES, lacks_quorum,
    no_second_majority, stores, with_safety,
};
use super::script::Op::Put;
use super::state_view::of_server;
use super::{COMMITTED, NEW_CLIENT, calls};
pub use feature_combinations::{DURING_CHANGE, REELECTED};
pub use features::Feature;
use history::ServerHistory;
use properties::HasServer;
pub(super) use properties::message_fits;

const READ: &str = "a read returns";

const CORRECT: Make<'static, Server> = &Variant::correct;

/// The usual time within which a cluster must make progress once faults end. The limit is below the
/// three seconds after which a member abandons a client request, so abandoning does not count as
/// progress. Only a removed member may have to wait that long.
const SOON: Duration = Duration::from_secs(2);

type Member = Variant<Server>;
type Model = ClusterModel<Member, ServerHistory>;
type TimedModel = ClusterModel<Timed<Member, Timeouts>, LeaseHistory>;

pub(super) fn models() -> Vec<Check> {
    let mut all = feature_combinations::models();
    all.extend(models::models());
    all.extend(forwarding::models());
    all.extend(pipelines::models());
    all
}

pub(super) fn bugs() -> Vec<Check> {
    let mut all = bugs::bugs();
    all.extend(forwarding::bugs());
    all.extend(pipelines::bugs());
    all
}

impl HasRaft for Member {
    fn raft(volatile: &Self::Volatile) -> &Volatile {
        &volatile.raft
    }

    fn unwritten(volatile: &Self::Volatile) -> Option<&Log> {
        volatile.unwritten.as_ref()
    }
}

impl HasTimers for Member {
    fn raft_timer(timer: &Timer) -> Option<raft::Timer> {
        match timer {
            Timer::Raft(timer) => Some(*timer),
            Timer::Resend(_)
            | Timer::LongResend(..)
            | Timer::GiveUp(_)
            | Timer::Write
            | Timer::Poll
            | Timer::Pause
            | Timer::Stop => None,
        }
    }
}

/// The sizes and the bounds of a model.
#[derive(Clone, Copy, Debug)]
struct Setup {
    members: usize,
    spares: usize,
    /// The smallest number of voters that the membership changes can lead to.
    voters_min: usize,
    /// For each term, starting with the first, the nodes whose election timer may begin that term.
    candidates: &'static [&'static [u64]],
    /// The number of heartbeat rounds that a leader may begin for leases and for forwarded reads. A
    /// forwarded read begins another round each time that it arrives, so the rounds need a bound.
    rounds: u64,
    /// Whether a quorum check may come at any time. Otherwise it comes only in fair suffixes.
    checks_quorum: bool,
    /// Whether a client request or a poll may time out at any time. Otherwise they time out only in
    /// fair suffixes. In a poll, the leader checks that a majority of the new voters answer before
    /// it changes the members.
    gives_up: bool,
    /// Whether heartbeats and retries may come at any time. Otherwise they come only in fair
    /// suffixes.
    repeats: bool,
    /// The links that lose all messages except forwarded requests and their answers, until a fair
    /// suffix begins. Each link is given as its sender and its receiver.
    lossy_links: &'static [(u64, u64)],
    snapshots: Snapshots,
    snapshot_bytes: usize,
    kept_bytes_max: usize,
    commit_interval: u32,
    batch_bytes_max: u32,
    messages_max: u32,
    window_bytes_max: u32,
    election_doublings_max: u8,
    pending_max: usize,
    clients_max: u32,
    lease_drift_ms: Option<u32>,
    /// Changes a setting, in the few models that check modes which only users of the library can
    /// choose. The names of those models do not begin with `deployed-`.
    customize: fn(&mut Raft),
}

/// The base setup: three members, of which n0 leads the only term. All timers that a setup can hold
/// back fire only in fair suffixes.
const BASE: Setup = Setup {
    members: 3,
    spares: 0,
    voters_min: 3,
    candidates: &[&[0]],
    rounds: 1,
    checks_quorum: false,
    gives_up: false,
    repeats: false,
    lossy_links: &[],
    snapshots: snapshots(2, 4),
    snapshot_bytes: 10_000,
    kept_bytes_max: 100_000,
    commit_interval: 0,
    batch_bytes_max: 10_000,
    messages_max: 2,
    window_bytes_max: NO_WINDOW,
    election_doublings_max: 0,
    pending_max: 4,
    clients_max: 4,
    lease_drift_ms: None,
    customize: |_| {},
};

/// Lossy links between n0 and n2: only forwarded requests and their answers get through.
const APART: &[(u64, u64)] = &[(0, 2), (2, 0)];

/// Settings that take a snapshot every `entries` entries, send the snapshot one piece (a value or a
/// session) at a time, and keep the last `kept` entries that it covers in the log.
const fn snapshots(entries: u32, kept: u32) -> Snapshots {
    Snapshots::Every {
        entries,
        kept,
        kept_max: kept + 3,
        pieces_max: 1,
    }
}

impl Setup {
    fn nodes(self) -> NodeSet {
        NodeSet::first(self.members + self.spares)
    }

    fn server(self, me: NodeId) -> Server {
        let members = NodeSet::first(self.members);
        let Server {
            raft: mut deployed,
            command_bytes_max,
            resend_doublings_max,
            timeouts,
            ..
        } = <Server>::deployed(me, members, 1, self.lease_drift_ms);
        // A leader with a flow-control window counts the heartbeats until it resends a snapshot.
        // Each value of the count is another state, so the interval is kept short.
        deployed.timeouts.snapshot_resend_ms = 2 * deployed.timeouts.heartbeat_ms;
        (self.customize)(&mut deployed);
        let flow = match deployed.flow {
            Flow::Pipelined { .. } => Flow::Pipelined {
                messages_max: self.messages_max,
            },
            Flow::StopAndWait => deployed.flow,
        };
        Server {
            raft: Raft {
                spares: self.nodes().difference(members),
                batch_entries_max: 2,
                batch_bytes_max: self.batch_bytes_max,
                flow,
                window_bytes_max: self.window_bytes_max,
                election_doublings_max: self.election_doublings_max,
                snapshots: self.snapshots,
                clients_max: self.clients_max,
                pending_max: self.pending_max,
                ..deployed
            },
            command_bytes_max,
            snapshot_bytes: self.snapshot_bytes,
            kept_bytes_max: self.kept_bytes_max,
            commit_interval: self.commit_interval,
            // These models time how soon replication comes to rest. A request that has backed off
            // would hide that behind its own delay.
            resend_doublings_max: if self.repeats {
                0
            } else {
                resend_doublings_max
            },
            timeouts,
        }
    }

    /// The members without bounds, as they run in fair suffixes.
    fn unbounded(self, make: Make<'_, Server>) -> Vec<Member> {
        self.nodes()
            .iter()
            .map(|me| make(self.server(me)))
            .collect()
    }

    fn bounded(self, make: Make<'_, Server>) -> Vec<Member> {
        let member = |me| {
            let bounds = Bounds { me, setup: self };
            let member = make(self.server(me)).within(bounds);
            member.bounded(&self.describe_rounds(), bounds)
        };
        self.nodes().iter().map(member).collect()
    }

    /// True if the node's election timer may begin a term after the first.
    fn campaigns_again(self, node: NodeId) -> bool {
        self.candidates
            .iter()
            .skip(1)
            .any(|candidates| candidates.contains(&node.0))
    }

    /// True if the timer fires only in fair suffixes. With leases, [`Bounds`] limits the
    /// heartbeats.
    fn holds_back(self, timer: Timer) -> bool {
        match timer {
            Timer::Raft(raft::Timer::Heartbeat) => !self.repeats && self.lease_drift_ms.is_none(),
            Timer::Resend(_) | Timer::LongResend(..) => !self.repeats,
            Timer::Raft(raft::Timer::Quorum) => !self.checks_quorum,
            Timer::GiveUp(_) | Timer::Poll => !self.gives_up,
            Timer::Pause => self.commit_interval != 0,
            Timer::Raft(_) | Timer::Write | Timer::Stop => false,
        }
    }

    fn describe_rounds(self) -> String {
        let limit = format!("from round {} of its heartbeats on, a leader", self.rounds);
        match self.lease_drift_ms {
            None => format!("{limit} drops forwarded reads"),
            Some(_) => format!(
                "{limit} drops forwarded reads while it has no lease, and its heartbeat timer \
                 stands still, as it does in every term after the first"
            ),
        }
    }

    /// Holds back the timers that fire only in fair suffixes, and describes the lossy links.
    fn withholding<M: HasServer, G: Ghost<M>>(
        self,
        mut model: ClusterModel<M, G>,
    ) -> ClusterModel<M, G> {
        let timers = [
            (Timer::Raft(raft::Timer::Heartbeat), "heartbeats"),
            (Timer::Resend(0), "retries of calls"),
            (Timer::Raft(raft::Timer::Quorum), "quorum checks"),
            (Timer::Poll, "timeouts of calls and polls"),
            (Timer::Pause, "writes of the commit index alone"),
        ];
        let held: Vec<&str> = timers
            .into_iter()
            .filter(|(timer, _)| self.holds_back(*timer))
            .map(|(_, words)| words)
            .collect();
        if !held.is_empty() {
            model = model.fires_only_in_fair_suffix(&held.join(", "), move |timer| {
                M::server_timer(timer).is_some_and(|timer| self.holds_back(timer))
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

    /// A model with the properties that all models with the deployed settings have, and without
    /// clients.
    fn model(self, name: &str, make: Make<'_, Server>) -> Model {
        let model = ClusterModel::new(name, self.bounded(make), ServerHistory::default())
            .state_view(|node| of_server(node.durable, node.volatile))
            .refines(refinement::<Server>(Voters::Changing))
            .fair_suffix_machines(self.unbounded(make))
            .always(observed(LINEARIZABLE), |seen| {
                seen.ghost.clients.calls.is_linearizable()
            })
            .always(observed(history::ANSWERS), |seen| {
                !seen.ghost.has_wrong_answer
            });
        self.with_properties(model, is_new_reply)
    }

    /// A model without clients whose nodes have the clocks that leases rely on. See [`leases`].
    fn timed_model(self, name: &str) -> TimedModel {
        let setup = Self {
            lease_drift_ms: Some(leases::TICK_MS),
            ..self
        };
        let with_clocks = |members: Vec<Member>| {
            let timed = |machine: Member| {
                let campaigns = self.campaigns_again(machine.machine().raft.me);
                let timing = Timeouts { campaigns };
                Timed { machine, timing }
            };
            members.into_iter().map(timed).collect()
        };
        let history = LeaseHistory::new(leases::DRIFT);
        let model = ClusterModel::new(name, with_clocks(setup.bounded(CORRECT)), history)
            .state_view(|node| of_server(node.durable, node.volatile.map(|timed| &timed.volatile)))
            .refines(refinement::<Server>(Voters::Changing))
            .fair_suffix_machines(with_clocks(setup.unbounded(CORRECT)))
            .always(observed(LINEARIZABLE), |seen| {
                seen.ghost.clients.calls.is_linearizable()
            });
        setup.with_properties(
            leases::with_leases(model),
            |event| matches!(event, TimedEvent::Event(event) if is_new_reply(event)),
        )
    }

    fn with_properties<M, G>(
        self,
        model: ClusterModel<M, G>,
        is_reply: fn(&M::Event) -> bool,
    ) -> ClusterModel<M, G>
    where
        M: HasServer + Machine<Call = Call>,
        G: HasHistory<M>,
    {
        let all = self.nodes();
        let server = self.server(NodeId(0));
        let first = NodeSet::first(self.members);
        with_safety(self.withholding(model), first)
            .always(STORES, move |snapshot| stores(snapshot, self.clients_max))
            .always(of_nodes(SECOND_MAJORITY), no_second_majority)
            .always(properties::SNAPSHOTS, move |snapshot| {
                properties::snapshots_match_the_log(snapshot, first, self.clients_max)
            })
            .always(of_nodes(properties::BOUNDED), move |nodes| {
                let mut running = nodes.iter().filter_map(|node| node.up());
                running.all(|state| properties::is_bounded(&server, state))
            })
            .sometimes(observed(COMMITTED), |seen| {
                !seen.ghost.as_ref().committed.is_empty()
            })
            .recovers_with(
                A_LEADER_COMMITS,
                SOON,
                |snapshot| properties::is_at_rest(snapshot) || lacks_quorum(snapshot),
                |suffix| {
                    let suffix = suffix
                        .without_history()
                        .without_calls()
                        .without_messages()
                        .despite(1, all);
                    // With only two voters, the node that stays down in the fair suffix may leave
                    // no quorum to serve a client request.
                    if self.voters_min >= 3 {
                        suffix.then_serves(all, calls(NEW_CLIENT, &[Put("Z")]).remove(0), is_reply)
                    } else {
                        suffix
                    }
                },
            )
    }
}

/// The first member of a model with clocks. A test compares its settings with those of
/// `quorate serve`.
pub fn timed_server(model: &DynModel) -> Option<&Server> {
    let timed = model.first_machine::<Timed<Member, Timeouts>>()?;
    Some(timed.machine.machine())
}

/// Declares the kinds of steps that never change the state in a model, which exempts them from the
/// coverage check.
fn without<M: Machine, G: Ghost<M>>(
    kinds: &[TransitionKind],
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    kinds.iter().copied().fold(model, ClusterModel::never)
}

/// Adds the `sometimes` property that a read returns, which shows that the model exercises reads.
/// Without leases, the reads must also refine their specification until the voters change.
fn reading(model: Model) -> Model {
    let model = model.sometimes(observed(READ), |seen| seen.ghost.clients.calls.has_read());
    let member = model.first_machine::<Member>();
    if member.is_some_and(|member| member.machine().raft.reads == Reads::ReadIndex) {
        model.refines(refinement::<Server>(Voters::Changing).and(reads::refinement()))
    } else {
        model
    }
}

fn is_new_reply(event: &Event) -> bool {
    matches!(event, Event::Replied { call_id: id, .. } if *id == call_id(NEW_CLIENT, 1, 0))
}

/// The operator's requests for these changes.
fn changes(changes: &[MemberChange]) -> Vec<Call> {
    let call = |(number, change): (u64, &MemberChange)| Call::Members {
        call_id: call_id(OPERATOR, number, 0),
        change: *change,
    };
    (1..).zip(changes).map(call).collect()
}

/// The operator's request to transfer the leadership.
fn transfer(to: u64) -> Call {
    Call::Transfer {
        call_id: call_id(OPERATOR, 0, to),
        to: NodeId(to),
    }
}

/// Applies the bounds of a `Setup` to one node: limits its elections and rounds, and loses
/// messages to it.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    me: NodeId,
    setup: Setup,
}

impl Bounds {
    fn has_used_its_rounds(&self, state: &State<Server>) -> bool {
        let role = &state.volatile.raft.role;
        matches!(role, Role::Leader(leader) if self.setup.rounds <= leader.round)
    }
}

impl Bound<Server> for Bounds {
    fn describe(&self) -> String {
        let candidates = self.setup.candidates;
        let clause = |(term, nodes): (u64, &&[u64])| {
            let nodes: NodeSet = nodes.iter().copied().map(NodeId).collect();
            format!("term {term} only at {nodes}")
        };
        if candidates
            .iter()
            .all(|nodes| nodes.len() == self.setup.nodes().len())
        {
            return format!("no election timer begins a term after {}", candidates.len());
        }
        let clauses: Vec<String> = (1..).zip(candidates).map(clause).collect();
        format!(
            "an election timer begins {}, and no later term",
            clauses.join(", ")
        )
    }

    fn is_beyond(&self, state: &State<Server>, timer: &Timer) -> bool {
        let setup = &self.setup;
        match timer {
            Timer::Raft(raft::Timer::Election | raft::Timer::LongElection(_)) => {
                let term = usize::try_from(state.durable.term.0).unwrap_or(usize::MAX);
                let next = setup.candidates.get(term);
                // The election timer also ends a follower's promise not to vote, on which leases
                // rely. Ending that promise does not begin a term.
                let only_ends_promise = state.volatile.raft.promised && term == 0;
                !only_ends_promise && next.is_none_or(|nodes| !nodes.contains(&self.me.0))
            }
            // With leases, each heartbeat begins a round.
            Timer::Raft(raft::Timer::Heartbeat) if setup.lease_drift_ms.is_some() => {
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
        self.setup.lossy_links.contains(&(from.0, self.me.0))
            && !matches!(
                message,
                Message::Forward(_) | Message::Answer(..) | Message::ReadIndex(..)
            )
    }
}

/// Drops the forwarded reads that would exceed the bound on rounds. [`Bound::is_lost`] cannot do
/// this, because it does not see the state.
impl Mutation<Server> for Bounds {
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
