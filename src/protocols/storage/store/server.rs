//! The strong store as it is deployed: a follower forwards calls to its leader, and passes on the
//! answers.
//!
//! The network may duplicate messages, and a put has no request id. So forwarding uses the sessions
//! of NFS 4.1 (RFC 8881, §2.10.6.1). A forwarded call occupies one of its member's *slots*, and
//! gets the serial number after that of the slot's previous call. The leader executes a call only
//! if it has the slot's next number, and keeps the last answer for each slot. A member that has
//! restarted, or has given up on a call, learns the current number from that answer.
//!
//! Slots last for one term, since no member leads a term twice. When the term ends, a forwarded get
//! is forwarded again. The outcome of a forwarded write is then unknown, just as it is for a write
//! at a deposed leader.
//!
//! A server also asks for pre-votes before it campaigns, and as a leader it steps down if no
//! majority answers it. So a member with broken links neither blocks the others nor deposes their
//! leader. Its election timeout grows after failed elections, so that slow links and disks do not
//! make every election fail.
//!
//! Call ids must differ between members and between boots.

use core::mem::{replace, take};
use core::ops::Range;
use core::time::Duration;

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, Output, State};
use serde::{Deserialize, Serialize};

use super::record::is_forged;
use super::{
    CLIENTS_MAX, Call, Durable, ELECTION_DOUBLINGS_MAX, Event, Message, Operation, Record, Refusal,
    Role, Status, Store, Timeouts, Timer,
};
use crate::expired::Expired;

mod growth;
mod leadership;

pub use growth::Growth;

/// The number of slots of a member, and so the maximum number of calls that it forwards at once.
/// Further calls are refused with [`Refusal::Busy`].
pub const SLOTS: u16 = 1024;

/// One member of a deployed store: a [`Store`] with call forwarding, pre-votes and quorum checks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Server(pub Store);

/// The state that a crash destroys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The role in the store.
    pub role: Role,
    /// The store's expired completion records.
    pub expired: Expired,
    /// The unanswered calls by slot, each with a flag that is true if the call has been sent to a
    /// leader.
    pub pending: Map<u16, (Call, bool)>,
    /// For each slot, the last serial number that the leader of this term has answered.
    pub serials: Map<u16, u64>,
    /// At a leader, the last call that it accepted in each slot of each member.
    pub slots: Map<(NodeId, u16), SlotCall>,
    /// The members that have granted a pre-vote, this one included. The set is empty unless this
    /// member is asking for pre-votes.
    pub pre_votes: NodeSet,
    /// At a leader, the members that have answered a heartbeat since the last quorum check.
    pub heard: NodeSet,
    /// The growth of the election timeout.
    pub growth: Growth,
}

/// A leader's record of the last call that a member forwarded in one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotCall {
    /// The serial number of the call within its slot, from 1.
    pub serial: u64,
    /// The id by which the store's answer is matched to this slot.
    pub call_id: CallId,
    /// The answer, kept for retransmission, or `None` while the call is in progress.
    pub answer: Option<Event>,
}

impl Machine for Server {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let mut inner = Outbox::default();
        let super::Volatile { role, expired } = self.0.boot(durable, &mut inner);
        let mut volatile = Volatile {
            role,
            expired,
            pending: Map::new(),
            serials: Map::new(),
            slots: Map::new(),
            pre_votes: NodeSet::EMPTY,
            heard: NodeSet::EMPTY,
            growth: Growth::default(),
        };
        pass_on(&mut volatile, durable.term, inner, out);
        volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        if let Role::Leader(_) = state.volatile.role {
            return self.run(state, out, |state, out| self.0.on_call(state, call, out));
        }
        let pending = &mut state.volatile.pending;
        let Some(slot) = (0..SLOTS).find(|slot| !pending.contains_key(slot)) else {
            let call_id = call.id();
            let refusal = Refusal::Busy;
            return out.emit(Event::Refused { call_id, refusal });
        };
        pending.insert(slot, (call, false));
        out.set_timer(Timer::GiveUp(slot));
        self.forward(state, slot, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        if !self.0.others().contains(from) || !self.0.members.contains(self.0.me) {
            return; // Not a member.
        }
        let is_valid = |term, slot| term == state.durable.term && slot < SLOTS;
        match message {
            Message::Forward {
                term,
                slot,
                serial,
                call,
            } => {
                if is_valid(term, slot) {
                    self.execute(state, (from, slot), serial, call, out);
                }
            }
            Message::Answer {
                term,
                slot,
                serial,
                event,
            } => {
                if is_valid(term, slot) && state.volatile.serials.get(&slot) < Some(&serial) {
                    self.on_answer(state, slot, serial, event, out);
                }
            }
            Message::Commit { term, key, write }
                if term < state.durable.term && self.leader(state) == Some(from) =>
            {
                // The leader has sent an old decision: see `catch_up`. The store would reject its
                // term, but a decision remains valid in later terms.
                let record = Record::prepared(term, write).committed();
                if !is_forged(&key, &record, self.0.clients_max) {
                    state.durable.keep(key, record);
                }
            }
            Message::RequestPreVote { term } => self.on_request_pre_vote(state, from, term, out),
            Message::PreVote { term } => self.on_pre_vote(state, from, term, out),
            Message::Heartbeat { term } => self.on_heartbeat(state, from, term, out),
            Message::HeartbeatReply { term } => self.on_heartbeat_reply(state, from, term, out),
            Message::RequestVote { .. }
            | Message::Vote { .. }
            | Message::Inquire { .. }
            | Message::Report { .. }
            | Message::Prepare { .. }
            | Message::Prepared { .. }
            | Message::Commit { .. } => self.run(state, out, |state, out| {
                self.0.on_message(state, from, message, out);
            }),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Election => self.on_election_timeout(state, out),
            Timer::Heartbeat => {
                self.run(state, out, |state, out| self.0.on_timer(state, timer, out));
            }
            Timer::QuorumCheck => self.on_quorum_check(state, out),
            Timer::Extension { .. } => self.on_extension(state, out),
            Timer::Shrink => {
                let has_leader = self.leader(state).is_some();
                state.volatile.growth.shrink(has_leader, out);
            }
            Timer::Resend(slot) => self.forward(state, slot, out),
            Timer::GiveUp(slot) => give_up(&mut state.volatile, slot, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        self.0.delay(timer)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.0.holds(&inner(state))
    }

    fn still_holds(&self, before: &Self::Durable, after: &State<Self>) -> bool {
        self.0.still_holds(before, &inner(after))
    }

    fn call_id(call: &Call) -> Option<CallId> {
        Store::call_id(call)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        Store::answered(event)
    }
}

impl Server {
    /// A member with the settings of a deployment.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        Self(Store {
            me,
            members,
            clients_max: CLIENTS_MAX,
            timeouts: Timeouts::DEFAULT,
            election_doublings_max: ELECTION_DOUBLINGS_MAX,
        })
    }

    fn leader(&self, state: &State<Self>) -> Option<NodeId> {
        match state.volatile.role {
            Role::Leader(_) => Some(self.0.me),
            Role::Follower { leader } => leader,
            Role::Candidate { .. } => None,
        }
    }

    /// Hands a pending call to the leader, if one is known.
    fn forward(&self, state: &mut State<Self>, slot: u16, out: &mut Outbox<Self>) {
        let leader = self.leader(state);
        if leader == Some(self.0.me) {
            if let Some((call, _)) = release(&mut state.volatile, slot, out) {
                self.on_call(state, call, out);
            }
        } else if let Some(leader) = leader
            && let Some((call, is_sent)) = state.volatile.pending.get_mut(&slot)
        {
            *is_sent = true;
            let last = state.volatile.serials.get(&slot).unwrap_or(&0);
            let term = state.durable.term;
            let serial = last.saturating_add(1);
            let forward = Message::Forward {
                term,
                slot,
                serial,
                call: call.clone(),
            };
            out.send(leader, forward);
            out.set_timer(Timer::Resend(slot));
        }
    }

    /// At the leader, executes a forwarded call if it has its slot's next serial number. Otherwise
    /// resends the slot's last answer, if there is one.
    fn execute(
        &self,
        state: &mut State<Self>,
        (from, slot): (NodeId, u16),
        serial: u64,
        call: Call,
        out: &mut Outbox<Self>,
    ) {
        let SlotCall {
            serial: last,
            answer,
            ..
        } = state
            .volatile
            .slots
            .get(&(from, slot))
            .cloned()
            .unwrap_or_default();
        if last.checked_add(1) == Some(serial) && self.leader(state) == Some(self.0.me) {
            catch_up(&state.durable, from, &call, out);
            let taken = SlotCall {
                serial,
                call_id: call.id(),
                answer: None,
            };
            state.volatile.slots.insert((from, slot), taken);
            self.on_call(state, call, out);
        } else if let Some(event) = answer {
            let answer = Message::Answer {
                term: state.durable.term,
                slot,
                serial: last,
                event,
            };
            out.send(from, answer);
        }
    }

    /// Handles the leader's answer for a slot. If the answer belongs to a different call, then the
    /// pending call was not executed under that serial number and never will be, so it is forwarded
    /// again with the next number.
    fn on_answer(
        &self,
        state: &mut State<Self>,
        slot: u16,
        serial: u64,
        event: Event,
        out: &mut Outbox<Self>,
    ) {
        state.volatile.serials.insert(slot, serial);
        match state.volatile.pending.get(&slot) {
            Some((call, _)) if event.call_id() == Some(call.id()) => {
                release(&mut state.volatile, slot, out);
                out.emit(event);
            }
            Some(_) | None => self.forward(state, slot, out),
        }
    }

    /// Runs a handler of the store, and forwards the pending calls if that brings a new leader.
    fn run(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        handler: impl FnOnce(&mut State<Store>, &mut Outbox<Store>),
    ) {
        let term = state.durable.term;
        let leader = self.leader(state);
        let role = replace(&mut state.volatile.role, Role::Follower { leader: None });
        let durable = take(&mut state.durable);
        let expired = take(&mut state.volatile.expired);
        let volatile = super::Volatile { role, expired };
        let mut store = State { durable, volatile };
        let mut inner = Outbox::default();
        handler(&mut store, &mut inner);
        state.durable = store.durable;
        state.volatile.role = store.volatile.role;
        state.volatile.expired = store.volatile.expired;
        pass_on(&mut state.volatile, term, inner, out);
        if term != state.durable.term {
            state.volatile.serials = Map::new();
            state.volatile.slots = Map::new();
            for (slot, (call, is_sent)) in &state.volatile.pending.clone() {
                if *is_sent && !matches!(call, Call::Get { .. }) {
                    give_up(&mut state.volatile, *slot, out);
                }
            }
        }
        if (term, leader) != (state.durable.term, self.leader(state)) {
            self.on_leader_change(state, leader, out);
            for slot in state.volatile.pending.clone().keys() {
                self.forward(state, *slot, out);
            }
        }
    }
}

fn inner(state: &State<Server>) -> State<Store> {
    let durable = state.durable.clone();
    let role = state.volatile.role.clone();
    let expired = state.volatile.expired.clone();
    let volatile = super::Volatile { role, expired };
    State { durable, volatile }
}

/// Sends a key's record to a member whose request id is older than the key's completion records. A
/// leader that has not seen those records expire refuses the command. Without the record, a stale
/// member would keep choosing such ids until the key's next write.
fn catch_up(durable: &Durable, to: NodeId, call: &Call, out: &mut Outbox<Server>) {
    let (key, since) = match call {
        Call::Command {
            request_id,
            operation,
            ..
        } => (operation.key(), request_id.since),
        // The member is about to choose an id, and has not said how much it knows.
        Call::Apply {
            operation: Operation::Get { key },
            ..
        } => (key, 0),
        Call::Get { .. } | Call::Put { .. } | Call::CompareAndSwap { .. } | Call::Apply { .. } => {
            return;
        }
    };
    if let Some(record) = durable.records.get(key)
        && record.status == Status::Committed
        && since < record.sessions.forgotten()
    {
        let term = record.term;
        let key = key.clone();
        let write = record.write();
        out.send(to, Message::Commit { term, key, write });
    }
}

/// Frees a slot, and returns its call.
fn release(volatile: &mut Volatile, slot: u16, out: &mut Outbox<Server>) -> Option<(Call, bool)> {
    out.cancel_timer(Timer::Resend(slot));
    out.cancel_timer(Timer::GiveUp(slot));
    volatile.pending.remove(&slot)
}

/// Ends a pending call. A write that has been sent to a leader has an unknown outcome; any other
/// call is refused.
fn give_up(volatile: &mut Volatile, slot: u16, out: &mut Outbox<Server>) {
    if let Some((call, is_sent)) = release(volatile, slot, out) {
        let call_id = call.id();
        let refusal = Refusal::NotLeader { leader: None };
        out.emit(if is_sent && !matches!(call, Call::Get { .. }) {
            Event::Unknown { call_id }
        } else {
            Event::Refused { call_id, refusal }
        });
    }
}

/// Passes on the outputs of the store. An answer to a forwarded call is sent to the member that
/// forwarded it, instead of being emitted here.
fn pass_on(
    volatile: &mut Volatile,
    term: super::Term,
    mut inner: Outbox<Store>,
    out: &mut Outbox<Server>,
) {
    for output in inner.drain() {
        if let Output::SetTimer(Timer::Election) | Output::CancelTimer(Timer::Election) = output {
            // The store restarts or cancels the election timer when it hears from a leader or a
            // candidate, or changes its role. An extension of that timer must end too.
            volatile.growth.end_extension(out);
        }
        match output {
            Output::Send { to, message } => out.send(to, message),
            Output::SetTimer(timer) => out.set_timer(timer),
            Output::CancelTimer(timer) => out.cancel_timer(timer),
            Output::Event(event) => {
                let find = |id| volatile.slots.iter().find(|(_, call)| call.call_id == id);
                let taken = event.call_id().and_then(find);
                let Some((&(to, slot), call)) = taken else {
                    out.emit(event);
                    continue;
                };
                let serial = call.serial;
                let answered = SlotCall {
                    serial,
                    call_id: call.call_id,
                    answer: Some(event.clone()),
                };
                volatile.slots.insert((to, slot), answered);
                let answer = Message::Answer {
                    term,
                    slot,
                    serial,
                    event,
                };
                out.send(to, answer);
            }
        }
    }
}
