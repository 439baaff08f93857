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

use std::fmt::Debug;

use quorate_checker::prefix::N2;
use quorate_checker::refinement::{Contains, StateRef};
use quorate_machine::protocol::Answer;
use quorate_papers_models::raft_paper::properties::ELECTION_SAFETY;
use quorate_protocols::consensus::raft::{Call, Durable, Event, Message, Raft, Timer, Volatile};

use super::Member;
use super::abstraction::{Voters, refinement};
use super::bounds::{RaftBounds, in_turn, member, no_ops, one_term, two_terms};
use super::clients::Op::Put;
use super::clients::{each_script, is_new_reply};
use super::history::History;
use super::model::{COMMITTED, recovering};
use super::properties::{Running, SURVIVES, has_converged, survives, with_safety_of_events};
use super::state_view::of_member_with_disk;
use crate::common::prelude::*;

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

impl WriteBehindVolatile {
    /// The member as it sees itself.
    fn of(&self, id: NodeId) -> Running<'_> {
        let Self { volatile, durable } = self;
        Running {
            id,
            durable,
            volatile,
        }
    }
}

/// A model in which the last member writes behind. Only that member needs to crash, since a lagging
/// disk matters only in a crash.
fn model(early: Early, bounds: &RaftBounds) -> ClusterModel<WriteBehind, History> {
    let all = bounds.all();
    let machine = |me| WriteBehind {
        member: member(bounds, me),
        early: if all.iter().last() == Some(me) {
            early
        } else {
            Early::Nothing
        },
    };
    let model = bounds
        .model(History::default(), machine, each_script())
        .state_view(|node| {
            let memory = node.volatile.map_or(node.durable, |memory| &memory.durable);
            of_member_with_disk(
                memory,
                node.durable,
                node.volatile.map(|memory| &memory.volatile),
            )
        })
        .refines(refinement::<Raft>(Voters::Fixed));
    let model = recovering(
        model,
        false,
        |state| has_converged(state.running().map(|(id, node)| node.volatile.of(id))),
        is_new_reply,
    );
    with_safety_of_events(model)
        // Copies that are only in memory do not count.
        .always(SURVIVES, move |state| {
            let running = state.running().map(|(id, node)| node.volatile.of(id));
            survives(state, running, all)
        })
        .sometimes(observed(COMMITTED), |seen| !seen.ghost.committed.is_empty())
        .sometimes(LAGS, |snapshot| {
            let mut running = snapshot.running();
            let lags = running.any(|(_, state)| state.durable != state.volatile.durable);
            lags && !snapshot.ghost.committed.is_empty()
        })
}

pub(super) fn add(suite: &mut Suite) {
    let two_leaders = two_terms(3).limit(in_turn).set(no_ops);
    suite
        .table(|bounds| model(Early::Refusals, bounds))
        .holds("refusal-before-flush", two_leaders.crashes_of(N2, 1))
        .about("n2 refuses before it writes")
        .by_subsumption()
        .long();

    // Raft assumes that these messages wait for the disk.
    suite
        .table(|bounds| model(Early::Votes, bounds))
        .bug("vote-before-flush", "a vote is sent before the disk has it")
        .breaks(ELECTION_SAFETY, one_term(3).crashes_of(N2, 1))
        .long();
    suite
        .table(|bounds| model(Early::Acknowledgements, bounds))
        .bug(
            "ack-before-flush",
            "entries are acknowledged before the disk has them",
        )
        .breaks(SURVIVES, one_term(2).client([Put("A")]));
}
