//! Refusals (negative responses to requests) that are sent before the state that they depend on is
//! durable.
//!
//! Normally a node sends a message only once the state that the message depends on is durable.
//! Votes and acknowledgements require this. For refusals, implementations differ: etcd delays them
//! too, and a comment there says that it is not known whether the delay is necessary. To find out,
//! one node in this model writes to its disk in the background ("writes behind"). Its disk may lag
//! behind its memory until it sends a message that must wait for the disk, and a crash loses the
//! unwritten changes.
//!
//! The answer is that a follower's refusal of an `AppendEntries` need not wait. If the log in
//! memory lacks the previous entry, so does the log on disk. The term that came with the refused
//! message binds the node to nothing until it votes or acknowledges entries in that term, and those
//! messages wait for the disk. Refusals of votes are not sent at all.

use std::fmt::{self, Debug};
use std::ops::Range;
use std::time::Duration;

use quorate_checker::check::Check;
use quorate_checker::model::ClusterModel;
use quorate_checker::refinement::{Contains, StateRef};
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, NodeId, NodeSet, Outbox, Output, State};
use quorate_protocols::consensus::raft::{Call, Durable, Event, Message, Raft, Timer, Volatile};
use serde::{Deserialize, Serialize};

use super::abstraction::{Voters, refinement};
use super::history::History;
use super::properties::{
    ELECTION_SAFETY, OWN_TERM, Running, STATE_MACHINE_SAFETY, SURVIVES, has_converged,
    is_on_quorum, is_unviolated,
};
use super::script::Op::Put;
use super::script::Script;
use super::state_view::of_member_with_disk;
use super::{
    COMMITTED, Candidates, Cluster, Member, NO_OPS, ONE_TERM, PAIR, calls, is_new_reply, recovering,
};

const LAGS: &str = "a disk lags behind, and an entry is committed";

/// The messages that do not wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Early {
    Nothing,
    /// [`Message::Conflict`] and [`Message::Stale`].
    Refusals,
    /// Refusals and votes.
    Votes,
    /// Refusals and acknowledgements of entries.
    Acknowledgements,
}

impl Early {
    fn waits(self, message: &Message) -> bool {
        match message {
            Message::Conflict { .. } | Message::Stale { .. } => self == Self::Nothing,
            Message::Vote { .. } => self != Self::Votes,
            Message::Appended { .. } => self != Self::Acknowledgements,
            Message::RequestPreVote { .. }
            | Message::PreVote { .. }
            | Message::RequestVote { .. }
            | Message::AppendEntries { .. }
            | Message::InstallSnapshot { .. }
            | Message::Received { .. }
            | Message::RequestVoteAsTransferee { .. }
            | Message::Forward(_)
            | Message::Answer(..)
            | Message::ReadIndex(..)
            | Message::TimeoutNow { .. } => true,
        }
    }
}

/// A member whose disk may lag behind its memory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct WriteBehind {
    member: Member,
    early: Early,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum MemberTimer {
    /// The disk catches up with the memory.
    Flush,
    Member(Timer),
}

/// Prints a Raft timer without the wrapper, so that traces read as in the other models.
impl Debug for MemberTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flush => write!(f, "Flush"),
            Self::Member(timer) => timer.fmt(f),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct WriteBehindVolatile {
    volatile: Volatile,
    /// The state that the member believes to be on disk.
    durable: Durable,
}

impl WriteBehind {
    fn handle(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        handle: impl FnOnce(&Member, &mut State<Member>, &mut Outbox<Member>),
    ) {
        let WriteBehindVolatile { volatile, durable } = state.volatile.clone();
        let mut inner = State { durable, volatile };
        let mut outbox = out.nested();
        handle(&self.member, &mut inner, &mut outbox);
        let waits = self.pass(&mut outbox, out);
        let State { durable, volatile } = inner;
        // With `Early::Nothing` the disk never lags, so such a node adds no states to the model.
        if waits || self.early == Early::Nothing {
            state.durable = durable.clone();
        }
        if state.durable == durable {
            out.cancel_timer(MemberTimer::Flush);
        } else {
            out.set_timer(MemberTimer::Flush);
        }
        state.volatile = WriteBehindVolatile { volatile, durable };
    }

    /// Forwards the member's outputs. Returns true if any of them must wait for the disk.
    fn pass(&self, from: &mut Outbox<Member>, to: &mut Outbox<Self>) -> bool {
        let mut waits = false;
        for output in from.drain() {
            to.push(match output {
                Output::Send { to, message } => {
                    waits |= self.early.waits(&message);
                    Output::Send { to, message }
                }
                Output::Event(event) => {
                    waits = true;
                    Output::Event(event)
                }
                Output::SetTimer(timer) => Output::SetTimer(MemberTimer::Member(timer)),
                Output::CancelTimer(timer) => Output::CancelTimer(MemberTimer::Member(timer)),
            });
        }
        waits
    }
}

impl Machine for WriteBehind {
    type Call = Call;
    type Message = Message;
    type Timer = MemberTimer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = WriteBehindVolatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> WriteBehindVolatile {
        let mut outbox = out.nested();
        let volatile = self.member.boot(durable, &mut outbox);
        self.pass(&mut outbox, out);
        let durable = durable.clone();
        WriteBehindVolatile { volatile, durable }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        self.handle(state, out, |member, state, out| {
            member.on_call(state, call, out);
        });
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        self.handle(state, out, |member, state, out| {
            member.on_message(state, from, message, out);
        });
    }

    fn on_timer(&self, state: &mut State<Self>, timer: MemberTimer, out: &mut Outbox<Self>) {
        match timer {
            MemberTimer::Flush => state.durable = state.volatile.durable.clone(),
            MemberTimer::Member(timer) => self.handle(state, out, |member, state, out| {
                member.on_timer(state, timer, out);
            }),
        }
    }

    fn delay(&self, timer: &MemberTimer) -> Range<Duration> {
        match timer {
            MemberTimer::Flush => Duration::from_millis(1)..Duration::from_millis(2),
            MemberTimer::Member(timer) => self.member.delay(timer),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let WriteBehindVolatile { volatile, durable } = state.volatile.clone();
        self.member.holds(&State { durable, volatile })
    }

    fn call_id(call: &Call) -> Option<CallId> {
        <Raft>::call_id(call)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        <Raft>::answered(event)
    }
}

/// The specification sees the real disk, and not the one that the member believes in.
impl Contains<Raft> for WriteBehind {
    fn machine(&self) -> &Raft {
        Variant::machine(&self.member)
    }

    fn state(StateRef { durable, volatile }: StateRef<'_, Self>) -> StateRef<'_, Raft> {
        let volatile = volatile.map(|memory| &memory.volatile);
        StateRef { durable, volatile }
    }

    fn call(call: &Call) -> Option<&Call> {
        Some(call)
    }

    fn message(message: &Message) -> Option<&Message> {
        Some(message)
    }

    fn event(event: &Event) -> Option<&Event> {
        Some(event)
    }
}

/// True if every entry that a running node knows to be committed is on a majority of disks. Copies
/// that are only in memory do not count.
fn survives(nodes: &[&NodeState<WriteBehind>], first: NodeSet) -> bool {
    let disks: Vec<_> = nodes.iter().map(|node| node.durable()).collect();
    let mut running = nodes.iter().filter_map(|node| node.up());
    running.all(|state| {
        let WriteBehindVolatile { volatile, durable } = &state.volatile;
        is_on_quorum(&disks, first, durable, volatile.commit)
    })
}

/// A model in which the last member writes behind. Only that member may crash, since a lagging disk
/// matters only in a crash.
fn model(
    early: Early,
    name: &str,
    cluster: Cluster,
    clients: &[Script],
) -> ClusterModel<WriteBehind, History> {
    let first = NodeSet::first(cluster.members);
    let last = first.iter().last();
    let machines = first
        .iter()
        .zip(cluster.machines(&Variant::correct))
        .map(|(me, member)| WriteBehind {
            member,
            early: if Some(me) == last {
                early
            } else {
                Early::Nothing
            },
        });
    let model =
        ClusterModel::new(name, machines.collect(), History::default()).state_view(|node| {
            let memory = node.volatile.map_or(node.durable, |memory| &memory.durable);
            of_member_with_disk(
                memory,
                node.durable,
                node.volatile.map(|memory| &memory.volatile),
            )
        });
    let model = recovering(
        model.refines(refinement::<Raft>(Voters::Fixed)),
        false,
        |snapshot| {
            has_converged(snapshot.running().map(|(id, state)| Running {
                id,
                durable: &state.volatile.durable,
                volatile: &state.volatile.volatile,
            }))
        },
        is_new_reply,
    );
    let clients = (0..).zip(clients);
    clients
        .fold(model, |model, (id, script)| model.client(calls(id, script)))
        .crashes(NodeSet::from_iter(last), cluster.crashes)
        .always(observed(ELECTION_SAFETY), is_unviolated(ELECTION_SAFETY))
        .always(
            observed(STATE_MACHINE_SAFETY),
            is_unviolated(STATE_MACHINE_SAFETY),
        )
        .always(observed(OWN_TERM), is_unviolated(OWN_TERM))
        .always(of_nodes(SURVIVES), move |nodes| survives(nodes, first))
        .sometimes(observed(COMMITTED), |seen| !seen.ghost.committed.is_empty())
        .sometimes(LAGS, |snapshot| {
            let mut running = snapshot.running();
            let lags = running.any(|(_, state)| state.durable != state.volatile.durable);
            lags && !snapshot.ghost.committed.is_empty()
        })
}

pub(super) fn models() -> Vec<Check> {
    vec![Check::holds_by_subsumption(|| {
        let cluster = Cluster {
            crashes: 1,
            candidates: Candidates::InTurn,
            ..NO_OPS
        };
        model(Early::Refusals, "refusal-before-flush", cluster, &[]).describe(
            "three members, two terms begun with no-ops; one, which may crash, refuses before it \
             writes",
        )
    })]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(ELECTION_SAFETY, || {
            let cluster = Cluster {
                crashes: 1,
                ..ONE_TERM
            };
            model(Early::Votes, "vote-before-flush", cluster, &[])
                .describe("a vote is sent before the disk has it")
        }),
        Check::violates(SURVIVES, || {
            let early = Early::Acknowledgements;
            model(early, "ack-before-flush", PAIR, &[&[Put("A")]])
                .describe("entries are acknowledged before the disk has them")
        }),
    ]
}
