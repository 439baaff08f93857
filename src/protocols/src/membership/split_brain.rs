//! # Split-brain prevention
//!
//! A partition makes each side believe that the other is dead. If both sides stay active, there are
//! two copies of a service that must be unique. Here every node decides locally whether its side
//! stays active, from the heartbeats that it receives and from the reachability that they report.
//! The rule for that decision is the *resolver*, a pure function of one node's view: [`resolve`]. A
//! node that stops serving is said to *step aside* (in Akka, it downs itself). A node that stays
//! *takes over* from the unreachable nodes, but only after a takeover delay, the *margin*, which is
//! long enough for all of them to have stepped aside.
//!
//! - **Source.** Akka's and Pekko's split brain resolver (*Split Brain Resolver*, Pekko
//!   documentation, and `DowningStrategy.scala`): strategies, stability window,
//!   down-all-when-unstable, removal margin; Davčev and Burkhard, *Consistency and Recovery Control
//!   for Replicated Files*, SOSP 1985, for a majority with a tie-break; Akka's membership
//!   lifecycle, in which each step waits until every member has seen the previous step; corosync's
//!   `votequorum(5)` for comparable rules in practice.
//! - **Guarantees.** Once a node has taken over, no node outside its side serves. If a partition
//!   lasts, the side that the [`Strategy`] selects takes over. Once all nodes reach each other,
//!   every member serves again.
//! - **Assumes.** Clocks run at the same rate, and a node handles the timers that are due before it
//!   answers. Heartbeats may be arbitrarily old, and a node may be paused for any time.
//!   [`Timing::is_sound`] tests whether the settling time and the margin are long enough. Where
//!   time cannot be trusted, a takeover needs a [lease](crate::membership::lease) with a fencing
//!   token. Nodes crash and restart, and are not Byzantine. Each node's disk keeps the list of
//!   members and a count of its boots. All nodes have the same strategy, timing and initial
//!   members.
//! - **Leaves out.** Removing members that are gone permanently: a member can leave only while it
//!   is running. Contending for a lease: under [`Strategy::LeaseMajority`] this machine steps
//!   aside, and [`singleton`](crate::membership::singleton) contends. Choosing between nodes that
//!   reach each other only indirectly: as in Akka, both ends of a broken link step aside, so one
//!   broken link leaves no majority of three nodes until it heals. [`membership`](super) has no
//!   such limit, because SWIM probes around the link and a lease excludes a second side.
//!
//! The book's page `src/book/protocols/split_brain.md` has the properties and the limits of the
//! check, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! Three nodes use [`Strategy::KeepMajority`]. Each heartbeat has a *report*, its sender's view of
//! reachability: the nodes that it receives heartbeats from. The sender marks its report as
//! *settled* (stable) once it has not changed for the *settling time*, Akka's stability window, and
//! a node decides only if all reports in its view are settled. The columns show each node's
//! [`Status`]. A node serves in every status but `Aside`.
//!
//! ```text
//! n0, n1     n2
//! Whole      Whole      Every heartbeat lists n0, n1 and n2. Then n2 is cut off.
//! Undecided  Undecided  The timers `Missing` fire. Each node sets `Settle` and `Limit`.
//! Undecided  Aside      `Settle` fires. n2 has no report to wait for, and is one of three.
//! Stays      Aside      n0 and n1 get each other's settled reports. They are two of three.
//! TookOver   Aside      `TakeOver` fires at n0 and n1, one margin later.
//! Undecided  Aside      The partition heals, and heartbeats change every view.
//! Whole      Whole      All reports have settled again, and list all three.
//! ```
//!
//! n0 and n1 cannot see that n2 has stepped aside. They rely on time, in two ways:
//!
//! 1. n2 cannot decide to stay while their decision stands. Its side would need n0 or n1, whose
//!    report would have to change and become settled again. That takes so long that every copy of
//!    the old report has timed out, and with it every decision that rested on it.
//! 2. n2 cannot serve for long without a decision. Even if its view never settles,
//!    [`Timer::Limit`] makes it step aside before their margin is over.
//!
//! Only the sender can tell that a report has settled. A receiver may get the same report again and
//! again, and miss the heartbeats in between, which tell another side something else.
//!
//! A report times out on its receiver's clock, counted from before it was sent. For that, a node
//! numbers its heartbeats in *rounds*, and each heartbeat *echoes* the latest round that its sender
//! has heard from the receiver. A report counts only until [`Timer::Stale`] of that round fires,
//! however late or often it arrives. One limit later, [`Timer::Overdue`] ends any service that
//! still rests on it. So a node that wakes from a long pause steps aside before it answers.
//!
//! # The files
//!
//! | file | subject |
//! |---|---|
//! | this file | the heartbeats and timers, which build a [`View`] and time the decisions |
//! | `view.rs` | the resolver: a node's side ([`View::side`]), and each [`Strategy`] |
//! | `rounds.rs` | the age of reports, despite old heartbeats and pauses |
//! | `roster.rs` | joining and leaving, which you can skip on a first reading |
//!
//! Members join and leave one [`Stage`] at a time, and only while all known members reach each
//! other. Two nodes may differ by one stage in whether a member counts, so a side stays active only
//! if it would do so in both cases.

use alloc::string::String;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::protocol;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};

pub mod client;
mod roster;
mod rounds;
mod view;

pub use roster::{Durable, MEMBERS_MAX, Stage, Stages};
pub use rounds::{Round, Rounds};
pub use view::{Alone, CHANGES_MAX, Roster, Strategy, Turn, Verdict, View, resolve};

/// One node of a cluster that resolves partitions.
///
/// ```
/// use quorate::protocols::membership::split_brain::{Answer, Call, Event, SplitBrain};
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of(3, SplitBrain::new);
/// cluster.run_for(ms(10_000));
/// cluster.isolate(NodeId(2));
/// cluster.run_for(ms(10_000));
///
/// let may_serve = |call_id| Call::MayServe { call_id };
/// let majority = cluster.call_with(NodeId(0), may_serve);
/// assert!(matches!(majority, Some(Event::Answered { answer: Answer::Serve, .. })));
/// let minority = cluster.call_with(NodeId(2), may_serve);
/// assert!(matches!(minority, Some(Event::Answered { answer: Answer::Refuse, .. })));
/// ```
#[doc(alias = "SplitBrainPrevention")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SplitBrain {
    /// This node.
    pub me: NodeId,
    /// The initial members. A node that joins later is not among them.
    pub members: NodeSet,
    /// The nodes that may be admitted. A join cannot be withdrawn, and a member that never answers
    /// counts as a failed one for good. So list only the nodes that the deployment can run.
    pub admissible: NodeSet,
    /// The rule that decides which side of a partition stays active.
    pub strategy: Strategy,
    /// The heartbeat interval and the timeouts, on which safety depends.
    pub timing: Timing,
    /// The greatest number of a [`Round`], and of an incarnation. A bound keeps models finite. Once
    /// it is reached, old heartbeats and pauses go unnoticed, so a deployment needs `u64::MAX`.
    pub rounds_max: u64,
}

/// The durations of the protocol, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timing {
    /// The interval between two heartbeats. A longer interval needs a longer settling time and
    /// margin.
    pub heartbeat_ms: u64,
    /// The time without a heartbeat after which a node counts as unreachable. Too short a time
    /// mistakes a lost heartbeat for a partition. A longer time needs a longer settling time.
    pub missing_ms: u64,
    /// The settling time: a node's report is settled once it has not changed for this long. If the
    /// time is shorter than [`Timing::is_sound`] requires, two sides may count the same node. A
    /// longer time delays each decision.
    pub settle_ms: u64,
    /// The longest time for which a node with an incomplete view serves without a decision. Too
    /// short a limit stops all nodes while the network flaps. A longer limit needs a longer margin.
    pub limit_ms: u64,
    /// The takeover delay, or *margin*: the time from the decision to stay active until the
    /// takeover. If the margin is shorter than [`Timing::is_sound`] requires, two sides may serve
    /// at once. A longer margin delays each takeover.
    pub margin_ms: u64,
}

impl Timing {
    /// True if these durations ensure that every unreachable node has stepped aside before another
    /// node takes over from it.
    ///
    /// - The settling time outlasts every copy of the sender's previous report. A receiver keeps a
    ///   report for at most `missing_ms` and two intervals, from the round that the report echoes.
    /// - The margin outlasts the limit, whose timer may also fire one interval late.
    ///
    /// The other two conditions are for availability: a heartbeat is due before it is missed,
    /// and a report can settle within the limit. They are not enough if message delays vary, since
    /// two heartbeats can then arrive two intervals apart. So let `missing_ms` be several
    /// intervals.
    pub fn is_sound(&self) -> bool {
        self.stale_ms() < self.settle_ms
            && self.limit_ms.saturating_add(self.heartbeat_ms) < self.margin_ms
            && self.heartbeat_ms < self.missing_ms
            && self.settle_ms < self.limit_ms
    }

    /// The age at which a round is stale. The two intervals are those by which a round waits for
    /// its echo, and by which [`Timer::Missing`] may be late.
    fn stale_ms(&self) -> u64 {
        let two_intervals = self.heartbeat_ms.saturating_mul(2);
        self.missing_ms.saturating_add(two_intervals)
    }
}

/// Requests from the local application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Asks whether this node may serve now.
    MayServe { call_id: CallId },
    /// Adds a member.
    Admit {
        call_id: CallId,
        /// The new member. It must be [admissible](SplitBrain::admissible), and its id must never
        /// have been used by a member.
        node: NodeId,
    },
    /// Removes a member.
    Retire {
        call_id: CallId,
        /// The member to remove.
        node: NodeId,
    },
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// A periodic sign of life, which carries the sender's view.
    Heartbeat {
        /// The nodes that the sender receives heartbeats from, itself included.
        reachable: NodeSet,
        /// Each member's stage, as far as the sender knows.
        stages: Stages,
        /// True if the sender has run for the settling time without a change of those fields.
        is_settled: bool,
        /// The sender's round.
        round: Round,
        /// The receiver's latest round that the sender has heard, if the receiver is reachable.
        echo: Option<Round>,
    },
}

/// Timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Sends the next heartbeats.
    Heartbeat,
    /// Marks a node unreachable, because its heartbeats are missing.
    Missing(NodeId),
    /// Marks this node's report as settled, because it has not changed for the settling time.
    Settle,
    /// Stops serving, because the view has not become stable within `limit_ms`.
    Limit,
    /// Takes over, because the takeover delay (`margin_ms`) is over.
    TakeOver,
    /// Drops the reports that echo the round with this number, or an earlier one.
    Stale(u64),
    /// Stops serving without a decision, if the last one rested on such a report.
    Overdue(u64),
}

/// Events for observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// The node's status changed.
    StatusChanged(Status),
    /// The reply to a client request.
    Answered { call_id: CallId, answer: Answer },
}

/// The answer to a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Answer {
    /// The node may serve.
    Serve,
    /// The node may not serve.
    Refuse,
    /// The member has begun to join or to leave.
    Begun,
    /// Nothing was done. Either the members do not all reach each other and agree on every stage,
    /// or the node is not at the stage from which it could join or leave.
    NotNow,
    /// Nothing was done, because no member would be left to serve. Admit another member first.
    IsLastMember,
    /// Nothing was done, because every member would step aside until the new member answers. With a
    /// [static quorum](Strategy::StaticQuorum), raise the quorum first. If the cluster has a single
    /// member, give the new one a greater id, so that the existing member wins a tie.
    WouldStopService,
    /// Nothing was done, because the node is not [admissible](SplitBrain::admissible).
    NotAdmissible,
}

/// The status of a node. The node serves in every status except [`Status::Aside`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Status {
    /// All members reach each other, and this node is one of them.
    Whole,
    /// The view is incomplete, and the node has not decided yet.
    Undecided,
    /// The node has decided that its side stays active, and waits for the margin to pass.
    Stays,
    /// The node has taken over from all nodes outside this set.
    TookOver(NodeSet),
    /// The node has stepped aside, and does not serve. Every node boots in this status.
    Aside,
}

/// State lost in a crash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The node's status.
    pub status: Status,
    /// For each other reachable node, the nodes that it reported as reachable in its last
    /// heartbeat.
    pub reports: Map<NodeId, NodeSet>,
    /// The nodes whose last heartbeat had exactly the stages that this node knows.
    pub agreeing: NodeSet,
    /// The nodes whose reports are settled, among the agreeing nodes and this one.
    pub settled: NodeSet,
    /// The rounds, which bound the ages of the reports.
    pub rounds: Rounds,
}

impl Machine for SplitBrain {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        if durable.stages.is_empty() && self.members.contains(self.me) {
            let members = self.members.iter();
            durable.stages = members.map(|node| (node, Stage::Up)).collect();
        }
        durable.incarnation = self.next(durable.incarnation);
        out.set_timer(Timer::Heartbeat);
        out.set_timer(Timer::Settle);
        Volatile {
            status: Status::Aside,
            reports: Map::new(),
            agreeing: NodeSet::EMPTY,
            // Other nodes may still hold a report from before the crash.
            settled: NodeSet::EMPTY,
            rounds: Rounds::default(),
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let (call_id, answer) = match call {
            Call::MayServe { call_id } => (
                call_id,
                match state.volatile.status {
                    Status::Aside => Answer::Refuse,
                    Status::Whole | Status::Undecided | Status::Stays | Status::TookOver(_) => {
                        Answer::Serve
                    }
                },
            ),
            Call::Admit { call_id, node } => {
                let answer = self.change_members(state, node, Stage::Joining, out);
                (call_id, answer)
            }
            Call::Retire { call_id, node } => {
                let answer = self.change_members(state, node, Stage::Leaving, out);
                (call_id, answer)
            }
        };
        out.emit(Event::Answered { call_id, answer });
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let Message::Heartbeat {
            reachable,
            stages,
            is_settled,
            round,
            echo,
        } = message;
        let is_known = state.durable.roster().known().contains(from);
        // A new node learns that it is joining from the heartbeats of the members.
        let is_invited = state.durable.stages.is_empty() && stages.contains_key(&self.me);
        if from == self.me || from.0 >= MEMBERS_MAX || !(is_known || is_invited) {
            return; // Not a member.
        }
        if Self::is_stale(state, from, round, echo) {
            return;
        }
        self.merge_stages(state, &stages, out);
        if !state.durable.roster().known().contains(from) {
            return; // This heartbeat has shown that its sender was removed.
        }
        out.set_timer(Timer::Missing(from));
        state.volatile.rounds.hear(from, round, echo);
        // A report without an echo has no known age, so it may only make this node step aside.
        let is_usable = echo.is_some() || !reachable.contains(self.me);
        let agrees = stages == state.durable.stages;
        if agrees {
            state.volatile.agreeing.insert(from);
        } else {
            state.volatile.agreeing.remove(from);
        }
        // Two nodes with different members could find different sides in the same reports.
        self.on_report(
            state,
            from,
            reachable,
            is_settled && agrees && is_usable,
            out,
        );
        self.advance(state, out);
        Self::record_basis(state);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Heartbeat => self.send_heartbeats(state, out),
            Timer::Missing(node) => self.forget(state, node, out),
            Timer::Settle => {
                state.volatile.settled.insert(self.me);
                self.decide(state, out);
            }
            Timer::Limit => {
                if state.volatile.status == Status::Undecided {
                    set_status(state, Status::Aside, out);
                }
            }
            Timer::TakeOver => self.on_take_over(state, out),
            Timer::Stale(number) => self.on_stale(state, number, out),
            Timer::Overdue(number) => Self::on_overdue(state, number, out),
        }
        Self::record_basis(state);
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let Timing {
            heartbeat_ms,
            missing_ms,
            settle_ms,
            limit_ms,
            margin_ms,
        } = self.timing;
        let heartbeat_ms = heartbeat_ms.max(1);
        // Every timer except those of a round may fire up to one heartbeat interval late.
        let one_interval_late = heartbeat_ms.saturating_add(1);
        let stale_ms = self.timing.stale_ms();
        let longest_limit_ms = limit_ms.saturating_add(heartbeat_ms);
        let (from, width) = match timer {
            Timer::Heartbeat => (heartbeat_ms, 1),
            Timer::Missing(_) => (missing_ms, one_interval_late),
            Timer::Settle => (settle_ms, one_interval_late),
            Timer::Limit => (limit_ms, one_interval_late),
            Timer::TakeOver => (margin_ms, one_interval_late),
            Timer::Stale(_) => (stale_ms, 1),
            Timer::Overdue(_) => (stale_ms.saturating_add(longest_limit_ms), 1),
        };
        Duration::from_millis(from)..Duration::from_millis(from.saturating_add(width))
    }

    fn obstacle(&self, state: &State<Self>) -> Option<String> {
        let is_aside = state.volatile.status == Status::Aside && state.durable.counts(self.me);
        is_aside.then(|| {
            "it has stepped aside. It serves again some seconds after the members have stopped \
             restarting, and all reach each other"
                .into()
        })
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Volatile {
            status,
            reports,
            agreeing,
            settled,
            rounds,
        } = &state.volatile;
        let known = state.durable.roster().known();
        let is_member = |node: &NodeId| *node != self.me && known.contains(*node);
        reports.keys().all(is_member)
            && rounds.heard.keys().all(|node| reports.contains_key(node))
            && rounds.echoed.keys().all(|node| reports.contains_key(node))
            && agreeing.iter().all(|node| reports.contains_key(&node))
            && settled.is_subset(agreeing.union(self.me.into()))
            && (*status == Status::Aside || state.durable.counts(self.me))
            && match status {
                Status::TookOver(side) => {
                    side.contains(self.me) && side.is_subset(self.reachable(state))
                }
                Status::Whole | Status::Undecided | Status::Stays | Status::Aside => true,
            }
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::MayServe { call_id }
        | Call::Admit { call_id, .. }
        | Call::Retire { call_id, .. }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, protocol::Answer<()>)> {
        match event {
            Event::Answered {
                call_id,
                answer: Answer::NotAdmissible,
            } => Some((*call_id, protocol::Answer::Refused)),
            Event::Answered { call_id, .. } => Some((*call_id, protocol::Answer::Reply(()))),
            Event::StatusChanged(_) => None,
        }
    }
}

impl SplitBrain {
    /// A node with the default settings: the side with a majority stays active, and takes
    /// over about six seconds after a partition. Nodes reach each other only while a round trip
    /// takes less than a second. No further node is [admissible](Self::admissible).
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        Self {
            me,
            members,
            admissible: NodeSet::EMPTY,
            strategy: Strategy::KeepMajority,
            timing: Timing {
                heartbeat_ms: 200,
                missing_ms: 1_000,
                settle_ms: 1_500,
                limit_ms: 3_000,
                margin_ms: 3_300,
            },
            rounds_max: u64::MAX,
        }
    }

    /// Sends this node's report to all other members.
    fn send_heartbeats(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        out.set_timer(Timer::Heartbeat);
        let round = self.begin_round(state, out);
        let reachable = self.reachable(state);
        for to in state.durable.roster().known().difference(self.me.into()) {
            let heartbeat = Message::Heartbeat {
                reachable,
                stages: state.durable.stages.clone(),
                is_settled: state.volatile.settled.contains(self.me),
                round,
                echo: state.volatile.rounds.heard.get(&to).copied(),
            };
            out.send(to, heartbeat);
        }
    }

    /// Drops the report of a node, which is then unreachable.
    fn forget(&self, state: &mut State<Self>, node: NodeId, out: &mut Outbox<Self>) {
        if state.volatile.reports.remove(&node).is_some() {
            out.cancel_timer(Timer::Missing(node));
            state.volatile.agreeing.remove(node);
            state.volatile.settled.remove(node);
            state.volatile.rounds.forget(node);
            self.unsettle(state, out);
        }
    }

    /// The nodes that this node receives heartbeats from, itself included.
    fn reachable(&self, state: &State<Self>) -> NodeSet {
        let mut reachable: NodeSet = state.volatile.reports.keys().copied().collect();
        reachable.insert(self.me);
        reachable
    }

    /// Returns this node's view of the cluster, which is the input of [`resolve`].
    pub fn view(&self, state: &State<Self>) -> View {
        let roster = state.durable.roster();
        let known = roster.known();
        let reports = state.volatile.reports.iter();
        // Ignore reported nodes that this node does not know as members.
        let of_members =
            |(node, reachable): (&NodeId, &NodeSet)| (*node, reachable.intersection(known));
        let mut reports: Map<NodeId, NodeSet> = reports.map(of_members).collect();
        reports.insert(self.me, self.reachable(state));
        View {
            me: self.me,
            roster,
            reports,
        }
    }

    /// The view, if all its reports are settled. No decision may rest on any other view.
    fn settled_view(&self, state: &State<Self>) -> Option<View> {
        (state.volatile.settled == self.reachable(state)).then(|| self.view(state))
    }

    /// Stores the report of another node, and decides anew if that changes the view.
    fn on_report(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        reachable: NodeSet,
        is_settled: bool,
        out: &mut Outbox<Self>,
    ) {
        let was_settled = state.volatile.settled.contains(from);
        if is_settled {
            state.volatile.settled.insert(from);
        } else {
            state.volatile.settled.remove(from);
        }
        let previous = state.volatile.reports.insert(from, reachable);
        if previous.is_none() {
            self.unsettle(state, out);
        } else if previous != Some(reachable) || was_settled != is_settled {
            Self::withdraw(state, out);
            self.decide(state, out);
        }
    }

    /// Restarts the settling time, because this node's own report has changed.
    fn unsettle(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        state.volatile.settled.remove(self.me);
        out.set_timer(Timer::Settle);
        Self::withdraw(state, out);
    }

    /// Withdraws a decision, because the view has changed.
    fn withdraw(state: &mut State<Self>, out: &mut Outbox<Self>) {
        out.cancel_timer(Timer::TakeOver);
        match state.volatile.status {
            // The limit keeps running, so that a view that never settles ends with a decision.
            Status::Undecided | Status::Aside => {}
            Status::Whole | Status::Stays | Status::TookOver(_) => {
                out.set_timer(Timer::Limit);
                set_status(state, Status::Undecided, out);
            }
        }
    }

    /// Decides whether this node stays or steps aside, if its view has settled.
    fn decide(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(view) = self.settled_view(state) else {
            return;
        };
        out.cancel_timer(Timer::Limit);
        if !state.durable.counts(self.me) {
            // Not a member yet, or not any more.
            set_status(state, Status::Aside, out);
            return;
        }
        if view.is_whole() {
            set_status(state, Status::Whole, out);
            return;
        }
        match resolve(&self.strategy, &view) {
            Verdict::Stay => {
                out.set_timer(Timer::TakeOver);
                // A node that had stepped aside waits as well, and serves once it takes over.
                if state.volatile.status != Status::Aside {
                    set_status(state, Status::Stays, out);
                }
            }
            Verdict::Leave | Verdict::Contend(_) => set_status(state, Status::Aside, out),
        }
    }

    /// Takes over, if the view still allows it.
    fn on_take_over(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(view) = self.settled_view(state) else {
            return;
        };
        let counts = state.durable.counts(self.me);
        let stays = counts && resolve(&self.strategy, &view) == Verdict::Stay;
        if let Some(side) = view.side().filter(|_| stays && !view.is_whole()) {
            set_status(state, Status::TookOver(side), out);
        }
    }
}

/// Sets the status, and emits it if it is new.
fn set_status(state: &mut State<SplitBrain>, status: Status, out: &mut Outbox<SplitBrain>) {
    if state.volatile.status != status {
        state.volatile.status = status;
        out.emit(Event::StatusChanged(status));
    }
}
