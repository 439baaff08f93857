//! Adapts Raft with your own [`StateMachine`] to the [`Protocol`] trait. Calls are the commands of
//! the state machine, and neither its author nor its clients have to handle request ids.
//!
//! A `Protocol` must answer each call with a reply or a refusal, even if the leader is deposed
//! during the call and receives the rest of the log as a snapshot. The node uses Raft's client
//! sessions to find out whether the command took effect. Each node owns [`PENDING_MAX`] sessions,
//! which never expire. A command takes a free session, and uses its log index as the serial number.
//! Once an entry of a later term is applied, the outcome is final: the command took effect if its
//! session has that serial number, and otherwise it never will.

use alloc::collections::BTreeMap;
use core::fmt;
use core::marker::PhantomData;
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    Application, Applied, Call, Durable, Elections, Event, Flow, Leadership, Message, PENDING_MAX,
    Position, Raft, RequestId, Snapshots, StateMachine, Term, Timeouts, Timer, Volatile, Whole,
};
use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Data, Machine, NodeId, NodeSet, Outbox, Output, State};

/// The maximum size of an encoded command, in bytes. Larger commands are refused, because an entry
/// that does not fit into a message would block the log.
pub const COMMAND_BYTES_MAX: usize = 32 << 10;

/// A state machine that a fixed set of members replicates with Raft. The leader answers calls, and
/// the other members refuse them. The default value has the settings of [`Raft::new`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Replicated<S> {
    tuning: Tuning,
    /// The encoding of this struct labels the journal, so the timeouts are not serialized.
    /// `Replicated` uses no leases, so members may have different timeouts, and may change them at
    /// a restart.
    #[serde(skip)]
    timeouts: Timeouts,
    state_machine: PhantomData<S>,
}

/// The error for timeouts that are zero, or under which no leader could stay in office. The error's
/// message says what to change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidTimeouts(&'static str);

impl fmt::Display for InvalidTimeouts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl core::error::Error for InvalidTimeouts {}

/// The preset of Raft settings that a [`Replicated`] uses.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
enum Tuning {
    #[default]
    Local,
    Small,
    SlowLinks,
}

/// The state of a [`Replicated`] node that a crash destroys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct ReplicatedVolatile<S: StateMachine> {
    /// The state of Raft, once the node has started.
    pub raft: Option<Volatile<Whole<S>>>,
    /// The unanswered commands, by the id of their session. Each has its call and the position of
    /// its log entry.
    pub pending: BTreeMap<u64, (CallId, Position)>,
}

impl<S: StateMachine> Data for Replicated<S> {}
impl<S: StateMachine> Data for ReplicatedVolatile<S> {}
impl<A: Application> Data for Message<A> {}
impl Data for Timer {}

impl<S: StateMachine> Protocol for Replicated<S> {
    type Call = S::Command;
    type Reply = S::Reply;
    type Message = Message<Whole<S>>;
    type Timer = Timer;
    type Durable = Durable<Whole<S>>;
    type Volatile = ReplicatedVolatile<S>;

    const VERSION: u32 = S::VERSION;

    fn on_start(&self, node: &mut Node<Self>) {
        self.run(node, |_, _, _| {});
    }

    fn on_call(&self, node: &mut Node<Self>, call_id: CallId, command: S::Command) {
        let call = if S::is_read(&command) {
            Call::Read {
                call_id,
                key: command,
            }
        } else if Whole::<S>::operation_bytes(&command) <= COMMAND_BYTES_MAX
            && let Some(request_id) = Self::take_session(node, call_id)
        {
            Call::Command {
                call_id,
                request_id,
                operation: command,
            }
        } else {
            return node.refuse(call_id);
        };
        self.run(node, |raft, state, out| raft.on_call(state, call, out));
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Self::Message) {
        self.run(node, |raft, state, out| {
            raft.on_message(state, from, message, out);
        });
    }

    fn on_timer(&self, node: &mut Node<Self>, timer: Timer) {
        self.run(node, |raft, state, out| raft.on_timer(state, timer, out));
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        self.raft(NodeId(0), NodeSet::EMPTY).delay(timer)
    }

    fn deployed(&self) -> Self {
        match self.tuning {
            Tuning::Small => Self {
                timeouts: self.timeouts,
                ..Self::default()
            },
            Tuning::Local | Tuning::SlowLinks => self.clone(),
        }
    }
}

/// The Raft machine that replicates the state machine `S`.
type RaftOf<S> = Raft<Whole<S>>;

impl<S: StateMachine> Replicated<S> {
    /// Returns settings for the model checker. A snapshot replaces the log every two entries.
    /// Pre-votes, quorum checks and pipelining are off, because they multiply the number of states.
    /// When this value is deployed, the members use the default settings instead.
    pub fn small() -> Self {
        Self {
            tuning: Tuning::Small,
            ..Self::default()
        }
    }

    /// Returns the settings of [`Raft::for_slow_links`], which `quorate serve` uses too. All
    /// members must use these settings, from their first start on.
    pub fn for_slow_links() -> Self {
        Self {
            tuning: Tuning::SlowLinks,
            ..Self::default()
        }
    }

    /// Replaces the default timeouts. Members may have different timeouts, and may change them at a
    /// restart.
    ///
    /// # Errors
    ///
    /// If a timeout is zero, or the timeouts contradict each other.
    pub fn with_timeouts(self, mut timeouts: Timeouts) -> Result<Self, InvalidTimeouts> {
        let has_zero = timeouts.by_name().iter().any(|timeout| *timeout.ms == 0);
        let zero = has_zero.then_some("each timeout must be at least 1 ms");
        match zero.or(timeouts.conflict()) {
            Some(advice) => Err(InvalidTimeouts(advice)),
            None => Ok(Self { timeouts, ..self }),
        }
    }

    /// Returns the Raft settings of the member `me`.
    pub fn raft(&self, me: NodeId, members: NodeSet) -> Raft<Whole<S>> {
        let mut raft = Raft::new(me, members, S::SNAPSHOT_ENTRIES.max(1));
        // Sessions must not expire, because `answer_abandoned` reads outcomes from them. Their
        // number is bounded anyway: each member owns `PENDING_MAX` sessions.
        raft.clients_max = u32::MAX;
        raft.timeouts = self.timeouts;
        if self.tuning == Tuning::SlowLinks {
            return raft.for_slow_links();
        }
        if self.tuning == Tuning::Small {
            raft.elections = Elections::Direct;
            raft.leadership = Leadership::UntilDeposed;
            raft.flow = Flow::StopAndWait;
            raft.snapshots = Snapshots::Every {
                entries: 2,
                kept: 0,
                kept_max: 0,
                pieces_max: 1,
            };
        }
        raft
    }

    /// Runs a Raft handler and passes its outputs on to `node`. Boots Raft first, if it has not
    /// been booted yet.
    fn run(
        &self,
        node: &mut Node<Self>,
        handler: impl FnOnce(&RaftOf<S>, &mut State<RaftOf<S>>, &mut Outbox<RaftOf<S>>),
    ) {
        let raft = self.raft(node.id, node.members);
        let mut durable = take(&mut node.durable);
        let mut out = Outbox::default();
        let volatile = node.volatile.raft.take();
        let volatile = volatile.unwrap_or_else(|| raft.boot(&mut durable, &mut out));
        let mut state = State { durable, volatile };
        handler(&raft, &mut state, &mut out);
        node.durable = state.durable;
        node.volatile.raft = Some(state.volatile);
        for output in out.drain() {
            match output {
                Output::Send { to, message } => node.send(to, message),
                Output::SetTimer(timer) => node.set_timer(timer),
                Output::CancelTimer(timer) => node.cancel_timer(timer),
                Output::Event(event) => Self::on_event(node, event),
            }
        }
        Self::answer_abandoned(node);
    }

    fn on_event(node: &mut Node<Self>, event: Event<Whole<S>>) {
        if let Event::Replied { call_id, reply } = event {
            Self::answer(node, call_id, Some(reply));
        } else if let Event::Refused { call_id, .. } = event {
            Self::answer(node, call_id, None);
        } else if let Event::Abandoned { call_id } = event
            && node.volatile.pending.values().all(|(id, _)| *id != call_id)
        {
            node.refuse(call_id); // A read.
        }
    }

    /// Frees the call's session, if it has one, and answers the call. Anything but a reply of the
    /// state machine becomes a refusal.
    fn answer(node: &mut Node<Self>, call_id: CallId, reply: Option<Applied<S::Reply>>) {
        node.volatile.pending.retain(|_, (id, _)| *id != call_id);
        match reply {
            Some(Applied::Reply(reply)) => node.reply(call_id, reply),
            Some(_) | None => node.refuse(call_id),
        }
    }

    /// Answers the pending commands from terms before that of the last applied entry, because their
    /// outcome is final. The return value has no meaning; it only permits the use of `?`.
    fn answer_abandoned(node: &mut Node<Self>) -> Option<()> {
        let term = Self::applied_term(node)?;
        loop {
            let mut pending = node.volatile.pending.iter();
            let (client, &(call_id, entry)) = pending.find(|(_, (_, entry))| entry.term < term)?;
            let last = node.volatile.raft.as_ref()?.store.sessions.get(client);
            let own = last.filter(|last| last.serial == entry.index.0);
            Self::answer(node, call_id, own.map(|own| own.reply.clone()));
        }
    }

    /// Reserves a session for the next log entry, and returns the request id for its command.
    ///
    /// Returns `None` if all sessions are in use, or if no entry of the current term has been
    /// applied yet. Until then, an entry from before a crash, with the same session and index,
    /// could still be committed.
    fn take_session(node: &mut Node<Self>, call_id: CallId) -> Option<RequestId> {
        let term = Self::applied_term(node).filter(|term| *term == node.durable.term)?;
        let index = node.durable.log.last().index.next();
        let pending = &mut node.volatile.pending;
        let mut sessions = (node.id.0 * PENDING_MAX as u64..).take(PENDING_MAX);
        let client = sessions.find(|client| !pending.contains_key(client))?;
        pending.insert(client, (call_id, Position { term, index }));
        Some(RequestId::new(client, index.0))
    }

    /// Returns the term of the last applied entry, or `None` if Raft has not been booted.
    fn applied_term(node: &Node<Self>) -> Option<Term> {
        let commit = node.volatile.raft.as_ref()?.commit;
        Some(node.durable.log.position(commit)?.term)
    }
}
