//! Raft as `quorate serve` runs it, with [`KeyValues`] or with [a state of your
//! own](super::StateMachine). Any member accepts commands and reads, and forwards them to the
//! leader (thesis §6.2).
//!
//! A member keeps each client request until it has the reply, and forwards it to every leader that
//! it learns of, itself included. The request id makes a command take effect once, however many
//! leaders get it. Call ids must differ between members and between boots: otherwise a late answer
//! to an earlier read could be mistaken for the answer to a later one.
//!
//! A leader writes an entry to its disk in parallel with its followers (thesis §10.2.1). The
//! outputs of a step wait until the step's changes are durable, so this takes two steps. The first
//! step sends the entry and keeps it only in memory. The next step that is not a new client request
//! moves the entry into the durable log. So the leader never counts its own copy while a crash
//! could still destroy it.
//!
//! A leader changes the voters only if a majority of the new voters answers its [`Poll`].
//! Before a clean stop, it gives its leadership to another voter: see [`Handover`].

mod handover;
mod poll;
mod read_index;

use alloc::format;
use alloc::string::String;
use core::mem::{replace, take};
use core::ops::Range;
use core::time::Duration;

use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, NodeSet, Outbox, Output, State};
use serde::{Deserialize, Serialize};

use super::{
    Application, BATCH_BYTES_MAX, Command, Entry, Index, KeyValues, Log, Position, Raft, Reads,
    Refusal, Role, Snapshots,
};
use crate::values::timeouts::spread;
pub use handover::Handover;
pub use poll::Poll;

/// A client request of a [`Server`]. Membership changes and transfers are not forwarded.
pub type Call<A = KeyValues> = super::Call<A>;
/// A command or a read for a [`Server`], without a call id.
pub type Request<A = KeyValues> = super::Request<A>;
/// A message of a [`Server`].
pub type Message<A = KeyValues> = super::Message<A>;
/// An event of a [`Server`].
pub type Event<A = KeyValues> = super::Event<A>;

/// One member of a deployed cluster. A follower knows its leader, and so can forward client
/// requests, only if [pre-votes](super::Elections::PreVote) are enabled.
///
/// This sample writes a key, crashes the leader, and reads the key. `cargo run --example raft`
/// does the same over UDP.
///
/// ```
/// use quorate::protocols::consensus::raft::server::{Event, Request, Server};
/// use quorate::protocols::consensus::raft::Reply;
/// use quorate::simulation::{Answer, NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of(3, Server::new);
/// let put = Request::put("x", "blue");
/// assert_eq!(cluster.call(NodeId(0), put), Answer::Reply(Reply::Done));
///
/// let events = cluster.run_for(ms(100));
/// let (leader, _) = events.iter().rfind(|(_, it)| matches!(it, Event::Elected { .. })).unwrap();
/// cluster.crash(*leader);
/// let survivor = cluster.live().iter().next().unwrap();
/// let get = cluster.call(survivor, Request::get("x"));
/// assert_eq!(get, Answer::Reply(Reply::Value(Some("blue".into()))));
/// ```
#[doc(alias("RaftCluster", "RaftNode"))]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Server<A: Application = KeyValues> {
    /// The settings of Raft.
    pub raft: Raft<A>,
    /// The maximum [size](Application::operation_bytes) of a command, in bytes. A longer one is
    /// [refused](Refusal::TooLong). The transport must carry a message of this size and 1,000 bytes
    /// more: an entry that cannot reach the followers keeps all later ones from being committed.
    /// The default fits plain UDP.
    pub command_bytes_max: u32,
    /// A snapshot is taken once the entries applied since the last one reach this size in bytes,
    /// however few entries they are.
    pub snapshot_bytes: usize,
    /// The maximum size, in bytes, of the entries that the log keeps from before its snapshot. For
    /// a follower that is catching up, a leader keeps up to half the size of its store, if that is
    /// more. The entries since the previous snapshot are always kept.
    ///
    /// This should exceed the size of the entries that [`Snapshots::Every`] keeps anyway. Otherwise
    /// a follower may need one snapshot after another for as long as writes go on.
    pub kept_bytes_max: usize,
    /// The number of entries by which the commit index advances before the journal gets it, or 0
    /// for never. The index serves to notice a [contradiction](Volatile::contradiction) after a
    /// restart. It is written together with later entries, and alone only
    /// [once writes pause](Timer::Pause), so that no write waits for a further flush.
    pub commit_interval: u32,
    /// The number of times that the delay before a client request is forwarded again may double.
    /// With 0, an overloaded leader gets each request once for every [`Timeouts::resend_ms`].
    pub resend_doublings_max: u8,
    /// The delays of the timers that a server has besides those of Raft.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of the client requests that a [`Server`] takes.
    pub struct Timeouts {
        /// The time after which a member first forwards an unanswered client request to the leader
        /// again. A value below the time of a commit costs only messages. A command of 32 KiB or
        /// more waits longer, since it takes longer to cross a link.
        resend_ms = 100,
        /// The time after which a member gives up a client request. It should cover an election and
        /// a commit, and be below the node's own timeout for client requests.
        give_up_ms = 1800,
        /// The time within which a majority of the new voters must answer the leader, or a change
        /// of the voters is refused. It must exceed a round trip and two flushes.
        poll_ms = 300,
    }
}

impl Timeouts {
    /// Returns advice on what to change if these timeouts contradict each other, and `None` if they
    /// are consistent.
    pub fn conflict(&self) -> Option<&'static str> {
        (self.give_up_ms <= self.resend_ms)
            .then_some("`give_up_ms` must exceed `resend_ms`, or a lost call is never sent again")
    }
}

/// The timers of a [`Server`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// A timer of Raft.
    Raft(super::Timer),
    /// Forwards this unanswered client request to the leader again.
    Resend(CallId),
    /// Gives up this client request. A command that has been forwarded may still take effect, so it
    /// is reported as abandoned. Any other request is refused.
    GiveUp(CallId),
    /// Makes the leader write the entries that it has already sent. This timer fires at once.
    Write,
    /// The leader refuses the change of the voters for which its [`Poll`] still lacks answers.
    Poll,
    /// Nothing has been committed for half a second, so the journal gets the commit index alone.
    Pause,
    /// Replaces [`Timer::Resend`] once that has fired. The delay is doubled this number of times.
    LongResend(CallId, u8),
    /// The member is [about to stop](Machine::stop_timer), so a leader takes the next step of its
    /// [`Handover`]. The member never sets this timer itself.
    Stop,
}

impl Timer {
    /// The timer that forwards a client request again, after a delay with this many doublings.
    const fn resend(call_id: CallId, doublings: u8) -> Self {
        match doublings {
            0 => Self::Resend(call_id),
            _ => Self::LongResend(call_id, doublings),
        }
    }
}

/// The delay of [`Timer::Pause`], in milliseconds.
const PAUSE_MS: u32 = 500;
/// The size of a command from which the first delay of [`Timer::Resend`] grows in proportion.
const SLOW_COMMAND_BYTES: usize = 32 << 10;
/// The size from which a command is forwarded to each leader only once. Only a reliable transport
/// carries it, and a second copy would delay the first one's commit on a slow link.
const ONCE_COMMAND_BYTES: usize = 512 << 10;

/// The state that a crash destroys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Volatile<A: Application = KeyValues> {
    /// The state of Raft.
    pub raft: super::Volatile<A>,
    /// The unanswered client requests that this member accepted. The flag is true once the request
    /// has been forwarded to a leader.
    pub pending: Map<CallId, (Call<A>, bool)>,
    /// The client requests that this member executes as the leader, each with the member that
    /// accepted it from the client.
    pub origins: Map<CallId, NodeId>,
    /// The size of the entries that were applied since the last snapshot, in bytes.
    pub applied_bytes: usize,
    /// The leader's log, while it has entries that are sent and not yet durable.
    pub unwritten: Option<Log<A>>,
    /// The change of the voters that this member, as the leader, has accepted but not yet appended.
    pub poll: Option<Poll>,
    /// A leader that has sent another entry for an index that this member knows as committed, with
    /// that index. Raft rules this out, so some disk has lost what it had acknowledged. A deployed
    /// member then [stops](Machine::remedy).
    pub contradiction: Option<(NodeId, Index)>,
    /// The pending client requests that have a read index which this member has yet to apply.
    pub read_indices: Map<CallId, Index>,
    /// The search for a successor, at a leader that is about to stop.
    pub handover: Option<Handover>,
    /// The most bytes of a snapshot that a follower was seen to have, while the log was kept for it
    /// beyond [`Server::kept_bytes_max`].
    pub transferred_bytes: usize,
}

impl<A: Application> Machine for Server<A> {
    type Call = Call<A>;
    type Message = Message<A>;
    type Timer = Timer;
    type Event = Event<A>;
    type Durable = super::Durable<A>;
    type Volatile = Volatile<A>;

    const CODEC: Codec = A::CODEC;

    fn boot(&self, durable: &mut Self::Durable, out: &mut Outbox<Self>) -> Volatile<A> {
        let mut inner = out.nested();
        let mut volatile = Volatile {
            raft: self.raft.boot(durable, &mut inner),
            pending: Map::new(),
            origins: Map::new(),
            applied_bytes: 0,
            unwritten: None,
            poll: None,
            contradiction: None,
            read_indices: Map::new(),
            handover: None,
            transferred_bytes: 0,
        };
        self.pass_on(&mut volatile, inner, out);
        volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Call<A>, out: &mut Outbox<Self>) {
        let call_id = match call {
            Call::Command {
                call_id,
                ref operation,
                ..
            } if self.is_too_long(operation) => {
                let bytes_max = self.command_bytes_max;
                let refusal = Refusal::TooLong { bytes_max };
                return out.emit(Event::Refused { call_id, refusal });
            }
            Call::Command { call_id, .. }
            | Call::Read { call_id, .. }
            | Call::ReadIndex { call_id } => call_id,
            Call::Members { call_id, .. } | Call::Transfer { call_id, .. }
                if state.volatile.poll.is_some() =>
            {
                let refusal = Refusal::ChangeUnderWay;
                return out.emit(Event::Refused { call_id, refusal });
            }
            Call::Members { call_id, change } => {
                return self.on_change(state, call_id, change, out);
            }
            Call::Transfer { .. } => {
                return self.run(state, out, |state, out| self.raft.on_call(state, call, out));
            }
        };
        if state.volatile.pending.len() >= self.raft.pending_max {
            let refusal = Refusal::Busy;
            return out.emit(Event::Refused { call_id, refusal });
        }
        state.volatile.pending.set(call_id, (call, false));
        out.set_timer(Timer::GiveUp(call_id));
        self.forward(state, call_id, 0, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message<A>,
        out: &mut Outbox<Self>,
    ) {
        if !self.raft.members.union(self.raft.spares).contains(from) {
            return;
        }
        if let Some(index) = Self::contradicted(state, &message) {
            state.volatile.contradiction = Some((from, index));
        } else if let Message::Forward(call) = message {
            self.execute(state, from, call, out);
        } else if let Message::Answer(call_id, reply) = message {
            self.answer(&mut state.volatile, self.raft.me, call_id, reply, out);
        } else if let Message::ReadIndex(call_id, index) = message {
            Self::await_index(&mut state.volatile, call_id, index);
            self.answer_read_indices(&mut state.volatile, out);
        } else {
            Self::count_answer(state, from, &message);
            self.run(state, out, |state, out| {
                self.raft.on_message(state, from, message, out);
            });
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Raft(timer) => {
                self.run(state, out, |state, out| {
                    self.raft.on_timer(state, timer, out);
                });
            }
            Timer::Write => self.run(state, out, |_, _| {}),
            Timer::Poll => Self::on_poll_timeout(state, out),
            Timer::Pause => self.record_commit(state),
            Timer::Stop => self.hand_over(state, out),
            Timer::Resend(call_id) => self.forward(state, call_id, 1, out),
            Timer::LongResend(call_id, doublings) => {
                self.forward(state, call_id, doublings.saturating_add(1), out);
            }
            Timer::GiveUp(call_id) => {
                let refusal = Refusal::NotLeader;
                match state.volatile.pending.remove(&call_id) {
                    Some((Call::Command { .. }, true)) => out.emit(Event::Abandoned { call_id }),
                    Some(_) => out.emit(Event::Refused { call_id, refusal }),
                    None => {}
                }
                state.volatile.read_indices.remove(&call_id);
                self.cancel_resend(call_id, 0, out);
            }
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let up_to_a_thirtieth_more = |ms: u32| {
            let shortest = Duration::from_millis(ms.into());
            shortest..shortest + shortest / 30
        };
        match timer {
            Timer::Raft(timer) => self.raft.delay(timer),
            Timer::Write => Duration::ZERO..Duration::from_nanos(1),
            Timer::Poll | Timer::Stop => up_to_a_thirtieth_more(self.timeouts.poll_ms),
            Timer::Pause => up_to_a_thirtieth_more(PAUSE_MS),
            Timer::Resend(_) => spread(self.timeouts.resend_ms, 20),
            Timer::LongResend(_, doublings) => {
                let factor = super::backoff::factor(*doublings);
                spread(self.timeouts.resend_ms.saturating_mul(factor), 20)
            }
            Timer::GiveUp(_) => up_to_a_thirtieth_more(self.timeouts.give_up_ms),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let durable = state.durable.clone();
        let volatile = state.volatile.raft.clone();
        self.raft.holds(&State { durable, volatile })
    }

    fn remedy(&self, state: &State<Self>) -> Option<String> {
        let Some((leader, index)) = state.volatile.contradiction else {
            return state.volatile.raft.store.values.failure();
        };
        Some(format!(
            "{} has committed an entry at index {index:?} that the leader {leader} lacks, so the \
             disk of some member has lost acknowledged writes. Keep this member's journal, which \
             may be their only copy. To go on without them, remove this member from the cluster, \
             and add one with a new id",
            self.raft.me
        ))
    }

    fn obstacle(&self, state: &State<Self>) -> Option<String> {
        if self.leader(state).is_some() {
            return None;
        }
        let membership = state.volatile.raft.members.membership;
        let voters = membership.voters.union(membership.outgoing);
        Some(if membership.everyone().contains(self.raft.me) {
            format!(
                "it knows no leader. If that lasts, see that a majority of the voters {voters} \
                 runs, and that they can reach each other and this node"
            )
        } else {
            "it knows no leader, and is no member: it was removed, or has yet to be added".into()
        })
    }

    /// A member also waits for the answers to the client requests that it has accepted.
    fn stop_timer(&self, state: &State<Self>) -> Option<Timer> {
        let membership = state.volatile.raft.members.membership;
        let has_successor = membership.voters != self.raft.me.into();
        let must_hand_over = self.leader(state) == Some(self.raft.me) && has_successor;
        (must_hand_over || !state.volatile.pending.is_empty()).then_some(Timer::Stop)
    }

    fn call_id(call: &Call<A>) -> Option<CallId> {
        Raft::call_id(call)
    }

    fn answered(event: &Event<A>) -> Option<(CallId, Answer<()>)> {
        Raft::answered(event)
    }
}

impl<A: Application> Calls for Server<A> {
    type Request = Request<A>;
    type Reply = A::Reply;

    fn call(&self, state: &State<Self>, ids: CallIds, request: Request<A>) -> Call<A> {
        request.into_call(ids, state.volatile.raft.commit)
    }

    /// A command that is too long would only be refused again.
    fn is_retryable(&self, call: &Call<A>) -> bool {
        match call {
            Call::Command { operation, .. } => !self.is_too_long(operation),
            Call::Read { .. } | Call::ReadIndex { .. } => true,
            Call::Members { .. } | Call::Transfer { .. } => false,
        }
    }

    fn request_bytes(request: &Request<A>) -> usize {
        match request {
            Request::Command(operation) => A::operation_bytes(operation),
            Request::Read(_) | Request::ReadIndex => 0,
        }
    }

    fn answer(event: Event<A>) -> Answer<A::Reply> {
        Raft::answer(event)
    }
}

impl Server {
    /// Returns a member with a key-value store, which takes a snapshot every 10,000 entries and has
    /// no leases. [`Server::deployed`] has these choices, and takes any application.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        Self::deployed(me, members, 10_000, None)
    }
}

impl<A: Application> Server<A> {
    /// Returns a member as `quorate serve` runs it, which takes a snapshot every `snapshot_entries`
    /// entries. If `lease_drift_ms` is given, leaders serve reads under a [lease](Reads::Lease).
    ///
    /// Any other node with an id below 64 may be added later. Raft relies on the transport to admit
    /// only the nodes that the operator has configured.
    pub fn deployed(
        me: NodeId,
        members: NodeSet,
        snapshot_entries: u32,
        lease_drift_ms: Option<u32>,
    ) -> Self {
        let lease = lease_drift_ms.map(|drift_ms| Reads::Lease { drift_ms });
        Self {
            raft: Raft {
                spares: NodeSet::first(64).difference(members),
                reads: lease.unwrap_or(Reads::ReadIndex),
                ..Raft::new(me, members, snapshot_entries).for_slow_links()
            },
            command_bytes_max: BATCH_BYTES_MAX,
            snapshot_bytes: 16 << 20,
            kept_bytes_max: 64 << 20,
            commit_interval: 1,
            // Up to 800 ms, by default.
            resend_doublings_max: 3,
            timeouts: Timeouts::DEFAULT,
        }
    }

    fn is_too_long(&self, operation: &A::Operation) -> bool {
        A::operation_bytes(operation) > self.command_bytes_max as usize
    }

    fn leader(&self, state: &State<Self>) -> Option<NodeId> {
        state.volatile.raft.role.leader(self.raft.me)
    }

    /// Returns the index of a committed entry for which a current leader's message names another.
    fn contradicted(state: &State<Self>, message: &Message<A>) -> Option<Index> {
        let log = &state.durable.log;
        let commit = state.volatile.raft.commit.max(state.durable.committed);
        // All that is known of a compacted entry is that its term is at most that of the log's
        // base.
        let differs = |theirs: &Position| {
            theirs.index <= commit
                && log
                    .position(theirs.index)
                    .map_or(log.base().term < theirs.term, |own| own != *theirs)
        };
        let (term, first, entries) = if let Message::InstallSnapshot { term, chunk } = message {
            (term, chunk.position, &[][..])
        } else if let Message::AppendEntries {
            term,
            previous,
            entries,
            ..
        } = message
        {
            (term, *previous, &entries[..])
        } else {
            return None;
        };
        // A leader of an earlier term may rightly lack what was committed since. A later one has it
        // all (Leader Completeness, §5.4).
        if *term < state.durable.term {
            return None;
        }
        let mut index = first.index;
        let following = entries.iter().map(|&Entry { term, .. }| {
            index = index.next();
            Position { term, index }
        });
        let mut named = [first].into_iter().chain(following);
        Some(named.find(differs)?.index)
    }

    /// Hands a pending client request to the leader, if one is known. The delay before the next
    /// attempt is doubled this number of times, up to the limit.
    fn forward(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        doublings: u8,
        out: &mut Outbox<Self>,
    ) {
        if let Some(leader) = self.leader(state)
            && let Some((call, is_sent)) = state.volatile.pending.get_mut(&call_id)
        {
            *is_sent = true;
            let bytes = if let Call::Command { operation, .. } = call {
                A::operation_bytes(operation)
            } else {
                0
            };
            if bytes < ONCE_COMMAND_BYTES || leader == self.raft.me {
                let for_size = (bytes / SLOW_COMMAND_BYTES).bit_width();
                let doublings = doublings.max(for_size.try_into().unwrap_or(u8::MAX));
                let doublings = doublings.min(self.resend_doublings_max);
                out.set_timer(Timer::resend(call_id, doublings));
            }
            let call = call.clone();
            if leader == self.raft.me {
                self.execute(state, leader, call, out);
            } else {
                out.send(leader, Message::Forward(call));
            }
        }
    }

    /// Cancels the timer that forwards a client request again, if it has at least `doublings`.
    fn cancel_resend(&self, call_id: CallId, doublings: u8, out: &mut Outbox<Self>) {
        for doublings in doublings..=self.resend_doublings_max {
            out.cancel_timer(Timer::resend(call_id, doublings));
        }
    }

    /// Executes a client request as the leader, on behalf of the member `origin`. A command that is
    /// forwarded again does not get a second log entry.
    fn execute(
        &self,
        state: &mut State<Self>,
        origin: NodeId,
        call: Call<A>,
        out: &mut Outbox<Self>,
    ) {
        let (Call::Command { call_id, .. }
        | Call::Read { call_id, .. }
        | Call::ReadIndex { call_id }) = call
        else {
            return;
        };
        if self.leader(state) != Some(self.raft.me) || state.volatile.origins.contains_key(&call_id)
        {
            return;
        }
        if let Call::Command {
            request_id,
            operation,
            ..
        } = &call
        {
            let store = &state.volatile.raft.store;
            let digest = || A::digest(operation);
            if let Some(reply) = store.reply_if_known(*request_id, operation, digest, u64::MAX) {
                return self.answer(&mut state.volatile, origin, call_id, reply, out);
            }
        }
        state.volatile.origins.insert(call_id, origin);
        // If an earlier leader already appended this command, wait for that entry.
        if let Some(index) = Self::inherited(state, &call)
            && let Role::Leader(leader) = &mut state.volatile.raft.role
            && !leader.waiting.contains_key(&index)
        {
            leader.waiting.insert(index, call_id);
            return;
        }
        if let Call::ReadIndex { .. } = call {
            self.send_commit_index(state, origin, out);
        }
        let written = state.durable.log.clone();
        let committed = state.durable.committed;
        let commit = state.volatile.raft.commit;
        self.run(state, out, |state, out| self.raft.on_call(state, call, out));
        let log = &mut state.durable.log;
        // Move the new entry out of the durable log, so that the messages leave without waiting for
        // the disk. This is not allowed if the commit index moved: a leader that is a majority by
        // itself has already counted its own copy.
        if written.last() != log.last()
            && (written.base(), commit) == (log.base(), state.volatile.raft.commit)
        {
            state.volatile.unwritten = Some(replace(log, written));
            state.durable.committed = committed;
            out.set_timer(Timer::Write);
        }
    }

    /// Returns the index of an uncommitted entry that an earlier leader appended for this client
    /// request.
    fn inherited(state: &State<Self>, call: &Call<A>) -> Option<Index> {
        let Call::Command {
            request_id,
            operation,
            ..
        } = call
        else {
            return None;
        };
        let is_the_command = |entry: &Entry<A>| {
            matches!(&entry.command, Command::Apply { request_id: id, operation: logged }
                if id == request_id && logged == operation)
        };
        let mut index = state.volatile.raft.commit.next();
        let log = &state.durable.log;
        let is_inherited = |entry: &&Entry<A>| entry.term < state.durable.term;
        while !is_the_command(log.get(index).filter(is_inherited)?) {
            index = index.next();
        }
        Some(index)
    }

    fn answer(
        &self,
        volatile: &mut Volatile<A>,
        origin: NodeId,
        call_id: CallId,
        reply: A::Reply,
        out: &mut Outbox<Self>,
    ) {
        if origin == self.raft.me {
            self.finish(volatile, Event::Replied { call_id, reply }, call_id, out);
        } else {
            out.send(origin, Message::Answer(call_id, reply));
        }
    }

    /// Ends a client request with this answer, if it is still pending.
    fn finish(
        &self,
        volatile: &mut Volatile<A>,
        answer: Event<A>,
        call_id: CallId,
        out: &mut Outbox<Self>,
    ) {
        volatile.read_indices.remove(&call_id);
        if volatile.pending.remove(&call_id).is_some() {
            self.cancel_resend(call_id, 0, out);
            out.cancel_timer(Timer::GiveUp(call_id));
            out.emit(answer);
        }
    }

    /// Runs a handler of the inner Raft machine. If the leader changes as a result, all pending
    /// client requests are forwarded to the new leader.
    fn run(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        handler: impl FnOnce(&mut State<Raft<A>>, &mut Outbox<Raft<A>>),
    ) {
        let last_written = state.durable.log.last();
        let commit = state.volatile.raft.commit;
        // Raft counts the leader's whole log as stored, so the log must be written in this step.
        if let Some(log) = state.volatile.unwritten.take() {
            state.durable.log = log;
            out.cancel_timer(Timer::Write);
        }
        let leader = self.leader(state);
        let snapshot = state.durable.snapshot.position;
        let durable = take(&mut state.durable);
        let old = &mut state.volatile.raft;
        let volatile = super::Volatile {
            role: replace(&mut old.role, Role::Follower { leader: None }),
            store: take(&mut old.store),
            receiving: old.receiving.take(),
            ..*old
        };
        let mut raft = State { durable, volatile };
        let mut inner = out.nested();
        handler(&mut raft, &mut inner);
        let is_upgraded = self.pass_on(&mut state.volatile, inner, out);
        if is_upgraded || state.volatile.applied_bytes >= self.snapshot_bytes {
            self.compact(&mut raft);
        }
        if is_upgraded {
            // Without the log, the journal has to store the new snapshot itself, and a member that
            // lags or joins is sent the snapshot. So nobody needs the older version's code again.
            raft.durable.log.compact(raft.durable.snapshot.position);
        }
        state.durable = raft.durable;
        state.volatile.raft = raft.volatile;
        if snapshot != state.durable.snapshot.position {
            self.bound_log(state, snapshot.index);
            state.volatile.applied_bytes = 0;
        }
        if last_written != state.durable.log.last() {
            self.record_commit(state);
        }
        if commit != state.volatile.raft.commit && self.is_commit_due(state) {
            out.set_timer(Timer::Pause);
        }
        self.answer_read_indices(&mut state.volatile, out);
        if leader != self.leader(state) {
            for call_id in state.volatile.pending.clone().keys() {
                self.cancel_resend(*call_id, 1, out);
                self.forward(state, *call_id, 0, out);
            }
        }
        self.settle_poll(state, out);
    }

    /// True if the commit index is so far ahead of what the journal shows that it is to be written.
    pub fn is_commit_due(&self, state: &State<Self>) -> bool {
        let durable = &state.durable;
        let known = durable.committed.max(durable.snapshot.position.index);
        let advance = state.volatile.raft.commit.0.saturating_sub(known.0);
        self.commit_interval != 0 && u64::from(self.commit_interval) <= advance
    }

    fn record_commit(&self, state: &mut State<Self>) {
        if self.is_commit_due(state) {
            state.durable.committed = state.volatile.raft.commit;
        }
    }

    /// Takes a snapshot now. The log is compacted as if the number of entries since the last
    /// snapshot were the configured interval.
    fn compact(&self, state: &mut State<Raft<A>>) {
        let mut raft = self.raft.clone();
        if let Snapshots::Every {
            entries,
            kept,
            kept_max,
            ..
        } = &mut raft.snapshots
        {
            let distance = state.volatile.commit.0 - state.durable.snapshot.position.index.0;
            *entries = distance.max(1).try_into().unwrap_or(u32::MAX);
            *kept = entries.saturating_mul(2);
            *kept_max = entries.saturating_mul(32);
        }
        raft.compact(state);
    }

    /// Compacts the log to [`Server::kept_bytes_max`] after a snapshot, but not past the `previous`
    /// snapshot: the journal would then have to store the whole new one.
    fn bound_log(&self, state: &mut State<Self>, previous: Index) {
        let snapshot = &state.durable.snapshot;
        let log = &mut state.durable.log;
        let mut base = log.base_within(snapshot.position.index, self.kept_bytes_max);
        // If the entries after a follower's snapshot are compacted during the transfer, the
        // follower needs another snapshot. A larger store takes longer to send, so more entries
        // must be kept.
        if base > log.base().index
            && let Role::Leader(leader) = &state.volatile.raft.role
            && leader
                .progress
                .values()
                .any(|follower| follower.is_catching_up)
        {
            let transfers = leader
                .progress
                .values()
                .flat_map(|follower| &follower.sending);
            let bytes = &mut state.volatile.transferred_bytes;
            *bytes = transfers.fold(*bytes, |most, sending| most.max(sending.cursor.bytes));
            base = base.min(log.base_within(snapshot.position.index, *bytes / 2));
        }
        if let Some(base) = log.position(base.min(previous)) {
            log.compact(base);
        }
    }

    /// Translates the outputs of the inner Raft machine. If Raft refuses or abandons a forwarded
    /// client request, the event is dropped: the request stays pending at its origin, which retries
    /// it. Returns true if Raft has applied an [upgrade](Application::is_upgrade).
    fn pass_on(
        &self,
        volatile: &mut Volatile<A>,
        mut inner: Outbox<Raft<A>>,
        out: &mut Outbox<Self>,
    ) -> bool {
        let mut is_upgraded = false;
        for output in inner.drain() {
            match output {
                Output::Send { to, message } => out.send(to, message),
                Output::SetTimer(timer) => out.set_timer(Timer::Raft(timer)),
                Output::CancelTimer(timer) => out.cancel_timer(Timer::Raft(timer)),
                Output::Event(Event::Replied { call_id, reply }) => {
                    match volatile.origins.remove(&call_id) {
                        Some(origin) => self.answer(volatile, origin, call_id, reply, out),
                        None => out.emit(Event::Replied { call_id, reply }),
                    }
                }
                Output::Event(Event::ReadIndex { call_id, index }) => {
                    self.give_read_index(volatile, call_id, index, out);
                }
                Output::Event(Event::Refused { call_id, .. } | Event::Abandoned { call_id })
                    if volatile.origins.remove(&call_id).is_some() => {}
                Output::Event(event) => {
                    if let Event::Committed { entry, .. } = &event {
                        volatile.applied_bytes =
                            volatile.applied_bytes.saturating_add(entry.bytes());
                        is_upgraded |= matches!(&entry.command,
                            Command::Apply { operation, .. } if A::is_upgrade(operation));
                    }
                    out.emit(event);
                }
            }
        }
        is_upgraded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_accepted_up_to_the_bounds_that_the_advice_names() {
        // Each timeout with its lowest valid value, given a heartbeat of 30 ms, a drift of 100 ms
        // or none, and a client request that is forwarded again after 100 ms.
        let bounds = [
            ("election_ms", None, 60),
            ("election_ms", Some(100), 101),
            ("quorum_check_ms", None, 60),
            ("give_up_ms", None, 101),
        ];
        for (name, drift_ms, lowest) in bounds {
            for value in [lowest - 1, lowest] {
                let mut server = <Server>::deployed(NodeId(0), NodeSet::first(3), 1000, drift_ms);
                let mut timeouts = server.raft.timeouts.by_name();
                timeouts.extend(server.timeouts.by_name());
                *timeouts
                    .iter_mut()
                    .find(|timeout| timeout.name == name)
                    .unwrap()
                    .ms = value;
                let advice = server
                    .raft
                    .timeouts_conflict()
                    .or(server.timeouts.conflict());
                assert_eq!(advice.is_none(), value == lowest, "{name} = {value}");
            }
        }
    }
}
