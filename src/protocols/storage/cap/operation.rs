//! The two phases of an operation, and the claims of epochs.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::too_long;
use super::{
    Cap, Effect, Epoch, Event, Goal, Level, Message, Operation, Origin, Pending, Phase, Refusal,
    Setting, Tag, Timer, Version, Volatile,
};
use crate::expired::{EXPIRED_MIN, Expired};
use quorate_machine::{CallId, Map, NodeId, NodeSet, Outbox, State};
use quorate_values::kv::{self, Record, Records, Reply, RequestId, Seen};

/// Value and completion records of a key.
type Content = (Option<String>, Records<u64>);

/// Role of a node in the epoch that it has joined.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Role {
    /// The epoch belongs to another node, or this node claimed it before a crash.
    #[default]
    Follower,
    /// This node has claimed the epoch, and no majority has joined it yet.
    Candidate,
    /// This node has claimed the epoch, and a majority has joined it.
    Leader,
}

impl Cap {
    /// Starts an operation, or restarts it in a later epoch.
    pub(super) fn begin(&self, state: &mut State<Self>, pending: Pending, out: &mut Outbox<Self>) {
        let own = state.durable.version(&pending.key);
        let leads = state.volatile.role == Role::Leader;
        if !leads {
            self.claim(state);
        }
        let epoch = state.durable.epoch;
        // A blind put needs no query, because the leader's new tag is later than all earlier ones.
        // With completion records no put is blind, because each put must carry the earlier records
        // along.
        let is_blind = matches!(pending.goal, Goal::Put(_)) && self.clients_max() == 0;
        // A get of a version from the leader's own epoch needs no query either: as long as this
        // node leads, nobody else has overwritten the version, and the store phase confirms that it
        // still leads. A write that is not blind always queries. A leader behind a broken link may
        // not know that it is deposed, and a write can be restarted in a later epoch only as long
        // as it has stored nothing.
        let is_known = pending.goal == Goal::Get && own.tag.epoch == epoch;
        let skips_query = is_blind || is_known;
        let number = state.volatile.next;
        state.volatile.next += 1;
        let pending = Pending { epoch, ..pending };
        state.volatile.pending.insert(number, pending);
        if leads && skips_query {
            self.end_query(state, number, out);
        } else {
            // A member's own copy counts as the first answer, without a message.
            self.on_answer(state, self.me, number, own, out);
            if is_querying(&state.volatile, number) {
                self.send(state, number, out);
            }
        }
        if state.volatile.pending.contains_key(&number) {
            out.set_timer(Timer::Retry(number));
            out.set_timer(Timer::GiveUp(number));
        }
    }

    /// Claims a new epoch, unless this node is already a candidate or the leader.
    fn claim(&self, state: &mut State<Self>) {
        if self.claims_max() == 0 || state.volatile.role != Role::Follower {
            return; // No leaders, or already a candidate or leader.
        }
        let Some(number) = state.durable.epoch.number.checked_add(1) else {
            return; // Only a forged epoch reaches the maximum.
        };
        // Persisted before any message leaves, so that the node never claims an epoch twice.
        state.durable.epoch = Epoch {
            number,
            leader: Some(self.me),
        };
        state.volatile.role = Role::Candidate;
    }

    /// True if `from` may send messages of this epoch.
    fn admits(&self, from: NodeId, epoch: Epoch) -> bool {
        match self.setting {
            Setting::Leader { .. } => epoch.leader == Some(from),
            Setting::Leaderless { .. } => epoch == Epoch::default(),
        }
    }

    /// Joins `epoch`, and so rejects earlier leaders from now on. Returns false if this node has
    /// already joined a later epoch.
    fn join(state: &mut State<Self>, epoch: Epoch) -> bool {
        if state.durable.epoch < epoch {
            state.durable.epoch = epoch;
            state.volatile.role = Role::Follower;
            // The new leader may discard the versions whose records this node has kept.
            state.volatile.expired = Expired::default();
            state.volatile.taken = Map::new();
        }
        state.durable.epoch == epoch
    }

    /// Joins the epoch of the sender and answers with the version of a key.
    pub(super) fn on_query(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: Operation,
        epoch: Epoch,
        key: &str,
        out: &mut Outbox<Self>,
    ) {
        if !self.admits(from, epoch) {
            return; // Invalid: no member sends this.
        }
        let answer = if Self::join(state, epoch) {
            let version = state.durable.version(key);
            Message::Answer { operation, version }
        } else {
            let epoch = state.durable.epoch;
            Message::Behind { operation, epoch }
        };
        out.send(from, answer);
    }

    /// Stores a version if it is later, and acknowledges it.
    pub(super) fn on_store(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: Operation,
        key: &str,
        version: &Version,
        out: &mut Outbox<Self>,
    ) {
        if !self.admits(from, version.tag.epoch) {
            return; // Invalid: no member sends this.
        }
        let has_too_many_sessions = (self.clients_max() as usize) < version.sessions.len();
        if has_too_many_sessions || too_long(key, version.value.as_deref().unwrap_or_default()) {
            return; // No correct member sends this, and it would not fit in an answer.
        }
        let answer = if Self::join(state, version.tag.epoch) {
            // Messages may arrive late or twice, so only a later version replaces the present one.
            state.durable.keep(key, version);
            // `Sealed` releases the acknowledgement once the version is on disk.
            Message::Stored { operation }
        } else {
            let epoch = state.durable.epoch;
            Message::Behind { operation, epoch }
        };
        out.send(from, answer);
    }

    /// Counts an answer, and keeps the latest version.
    pub(super) fn on_answer(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        version: Version,
        out: &mut Outbox<Self>,
    ) {
        let State { durable, volatile } = state;
        let Some(pending) = volatile.pending.get_mut(&number) else {
            return; // The operation has ended.
        };
        if pending.epoch != durable.epoch || durable.epoch < version.tag.epoch {
            return; // This node has moved to a later epoch, or the version is invalid.
        }
        let Phase::Query { answered, holders } = &mut pending.phase else {
            return; // The query phase is over.
        };
        if !answered.insert(from) {
            return; // Duplicate.
        }
        durable.observe(version.tag);
        if pending.version.tag < version.tag {
            *holders = NodeSet::EMPTY;
            pending.version = version;
            holders.insert(from);
        } else if pending.version.tag == version.tag {
            holders.insert(from);
        }
        let answered = *answered;
        let level = self.level(&pending.goal);
        if self.suffices(level, answered) {
            if volatile.role == Role::Candidate {
                volatile.role = Role::Leader;
                let epoch = durable.epoch;
                out.emit(Event::Elected { epoch });
            }
            self.end_query(state, number, out);
        }
    }

    /// Starts the store phase.
    fn end_query(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let State { durable, volatile } = state;
        let Some(pending) = volatile.pending.get_mut(&number) else {
            return;
        };
        let mut holders = match pending.phase {
            Phase::Query { holders, .. } => holders,
            Phase::Store { .. } => return,
        };
        // This node may have stored a later version since it sent the query.
        let own = durable.version(&pending.key);
        if pending.version.tag < own.tag {
            pending.version = own;
            holders = NodeSet::from_iter([self.me]);
        }
        let Version {
            tag,
            value,
            sessions,
        } = pending.version.clone();
        let mut stored = match (&pending.goal, self.setting) {
            // Every member has the initial version or a newer one, so nothing needs storing.
            (Goal::Get, _) if tag.stamp.is_none() => self.members,
            // The holders already have the version on disk.
            (Goal::Get, Setting::Leaderless { .. }) => holders,
            // The version was written in this epoch. Store it again, to confirm that this node
            // still leads.
            (Goal::Get, Setting::Leader { .. }) if tag.epoch == durable.epoch => NodeSet::EMPTY,
            // The version was written in an earlier epoch, perhaps not at a majority. Rewrite it in
            // this epoch, so that no pending write of the earlier leader can override it.
            (Goal::Get, Setting::Leader { .. }) => {
                pending.version = durable.mint(self.me, value, sessions);
                NodeSet::EMPTY
            }
            (Goal::Put(value), _) => {
                pending.version = durable.mint(self.me, value.clone(), sessions);
                NodeSet::EMPTY
            }
            (Goal::Apply(operation), _) => {
                let (value, reply) = operation.apply(value.as_ref());
                pending.reply = Some(reply);
                pending.version = durable.mint(self.me, value, sessions);
                NodeSet::EMPTY
            }
            (
                Goal::Once {
                    request_id,
                    operation,
                },
                _,
            ) => {
                let (content, expired) = ((value, sessions), &mut volatile.expired);
                let (reply, done) =
                    self.once(durable.time, content, expired, *request_id, operation);
                pending.reply = Some(reply);
                let known = tag.epoch == durable.epoch && tag.stamp.is_some();
                pending.version = match done {
                    // Nothing was executed, and the version is from this epoch. Storing it again
                    // confirms that this node leads, and completes any unfinished write.
                    Err(_) if known => pending.version.clone(),
                    Ok((value, sessions)) | Err((value, sessions)) => {
                        durable.mint(self.me, value, sessions)
                    }
                };
                NodeSet::EMPTY
            }
        };
        if !self.suffices(self.level(&pending.goal), stored) {
            // The node stores the version before it sends it; this is the first acknowledgement.
            durable.keep(&pending.key, &pending.version);
            stored.insert(self.me);
        }
        pending.phase = Phase::Store { stored };
        if !self.end_store(state, number, out) {
            self.send(state, number, out);
        }
    }

    /// Executes a command on a key's value and records its reply. Returns the reply, and
    /// either `Ok` with the new content, or `Err` with the unchanged content if the command was
    /// executed before or must not be executed.
    fn once(
        &self,
        time: u64,
        (value, before): Content,
        expired: &mut Expired,
        request_id: RequestId,
        operation: &kv::Operation,
    ) -> (Reply, Result<Content, Content>) {
        let moment = time.saturating_add(1);
        let settled = match expired.look(&before, request_id, operation, moment) {
            Seen::Done(reply) => Some(reply.clone()),
            Seen::Conflict => Some(Reply::Conflict),
            Seen::Forgotten => Some(Reply::Forgotten),
            Seen::Fresh => None,
        };
        if let Some(reply) = settled {
            return (reply, Err((value, before)));
        }
        let (value, reply) = operation.apply(value.as_ref());
        let last = Record {
            serial: request_id.serial,
            digest: operation.digest(),
            reply: reply.clone(),
            moment,
        };
        let mut sessions = before.clone();
        sessions.record(request_id.client, last, self.clients_max() as usize);
        // Every later version of the key in this epoch builds on this one.
        expired.note(operation.key(), &before, &sessions, EXPIRED_MIN);
        (reply, Ok((value, sessions)))
    }

    /// Counts the acknowledgement of a member.
    pub(super) fn on_stored(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        out: &mut Outbox<Self>,
    ) {
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return; // The operation has ended.
        };
        let Phase::Store { stored } = &mut pending.phase else {
            return; // The operation has not sent a store request yet.
        };
        // The acknowledgement counts even if another node leads by now, because this member had not
        // joined the later epoch when it stored the version.
        stored.insert(from);
        self.end_store(state, number, out);
    }

    /// Completes the operation and answers its call if enough members have stored the version.
    /// Returns true if the operation completed.
    fn end_store(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) -> bool {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return false;
        };
        let Phase::Store { stored } = pending.phase else {
            return false;
        };
        if !self.suffices(self.level(&pending.goal), stored) {
            return false;
        }
        let tag = pending.version.tag;
        let value = || Reply::Value(pending.version.value.clone());
        let reply = pending.reply.clone().unwrap_or_else(value);
        if let Origin::Follower { node, operation } = pending.origin {
            Self::end_taken(state, (node, operation), tag, reply, out);
        } else {
            out.emit(pending.answer(tag, reply));
        }
        Self::end(state, number, out);
        true
    }

    /// Joins the later epoch that a member has reported, and retries the operation.
    pub(super) fn on_behind(
        &self,
        state: &mut State<Self>,
        number: u64,
        epoch: Epoch,
        out: &mut Outbox<Self>,
    ) {
        if state.volatile.passed.contains_key(&number) {
            Self::join(state, epoch);
            self.take_back(state, number, out);
        } else if let Some(has_stored) =
            state.volatile.pending.get(&number).map(Pending::has_stored)
            && self.claims_max() > 0
        {
            Self::join(state, epoch);
            // The other members get until the next retry to acknowledge a write.
            if !has_stored {
                self.retry(state, number, out);
            }
        }
    }

    /// Restarts or refuses an operation whose epoch has been superseded, unless the operation has
    /// already sent a write that it cannot repeat. Returns true if the operation is still
    /// pending unchanged.
    pub(super) fn retry(
        &self,
        state: &mut State<Self>,
        number: u64,
        out: &mut Outbox<Self>,
    ) -> bool {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return false;
        };
        let must_wait = pending.has_stored() && !pending.is_repeatable();
        if must_wait || pending.epoch == state.durable.epoch {
            // A version that was sent may still be stored and then overwritten. Sending it again
            // under a later tag could make it take effect twice, unless it has a request id.
            return true;
        }
        let pending = pending.clone();
        Self::end(state, number, out);
        if let Origin::Follower { node, operation } = pending.origin {
            let epoch = state.durable.epoch;
            out.send(node, Message::Behind { operation, epoch });
            return false;
        }
        let effect = pending.effect();
        match pending.claims_left.checked_sub(1) {
            None => {
                let call_id = pending.call_id;
                let refusal = Refusal::Deposed;
                out.emit(Event::Refused {
                    call_id,
                    refusal,
                    effect,
                });
            }
            // The restart gets a new operation id, so that answers to the earlier requests do not
            // count.
            Some(claims_left) => {
                let Pending {
                    call_id, key, goal, ..
                } = pending;
                let mut again = Pending::new(call_id, key, goal, claims_left);
                if effect == Effect::Unknown {
                    again.origin = Origin::Repetition;
                }
                self.pass_or_begin(state, again, out);
            }
        }
        false
    }

    /// Refuses an operation that has not reached enough members in time.
    pub(super) fn give_up(state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return;
        };
        // A follower has a timer of its own for the command that it has passed.
        if !matches!(pending.origin, Origin::Follower { .. }) {
            out.emit(Event::Refused {
                call_id: pending.call_id,
                refusal: Refusal::Unavailable,
                effect: pending.effect(),
            });
        }
        Self::end(state, number, out);
    }

    fn end(state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        state.volatile.pending.remove(&number);
        Self::cancel_timers(number, out);
    }

    pub(super) fn cancel_timers(number: u64, out: &mut Outbox<Self>) {
        out.cancel_timer(Timer::Retry(number));
        out.cancel_timer(Timer::GiveUp(number));
    }

    /// Sends the request of the current phase to all members that have not answered it.
    pub(super) fn send(&self, state: &State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return;
        };
        let operation = Operation {
            incarnation: state.durable.incarnation,
            number,
        };
        let key = pending.key.clone();
        let (done, request) = match pending.phase {
            Phase::Query { answered, .. } => {
                let epoch = pending.epoch;
                (
                    answered,
                    Message::Query {
                        operation,
                        epoch,
                        key,
                    },
                )
            }
            Phase::Store { stored } => {
                let version = pending.version.clone();
                (
                    stored,
                    Message::Store {
                        operation,
                        key,
                        version,
                    },
                )
            }
        };
        out.broadcast(self.peers().difference(done), &request);
    }

    /// Number of nodes that must answer each phase.
    fn level(&self, goal: &Goal) -> Level {
        match (self.setting, goal) {
            (Setting::Leader { .. }, _) => Level::Quorum,
            (Setting::Leaderless { reads, .. }, Goal::Get) => reads,
            (
                Setting::Leaderless { writes, .. },
                Goal::Put(_) | Goal::Once { .. } | Goal::Apply(_),
            ) => writes,
        }
    }

    /// True if `nodes` satisfy `level`. A majority is counted against all members, not only the
    /// reachable ones.
    pub(crate) fn suffices(&self, level: Level, nodes: NodeSet) -> bool {
        match level {
            Level::Local => nodes.contains(self.me),
            Level::Quorum => self.members.majority() <= nodes.intersection(self.members).len(),
            Level::All => self.members.is_subset(nodes),
        }
    }

    /// Checks the invariant of a pending operation.
    pub(super) fn pending_holds(&self, pending: &Pending, epoch: Epoch) -> bool {
        let level = self.level(&pending.goal);
        pending.epoch <= epoch
            // A phase ends as soon as enough members have answered.
            && match pending.phase {
                Phase::Query { answered, holders } => {
                    holders.is_subset(answered) && !self.suffices(level, answered)
                }
                Phase::Store { stored } => !self.suffices(level, stored),
            }
    }
}

impl Pending {
    /// A new operation, without answers.
    pub(super) fn new(call_id: CallId, key: String, goal: Goal, claims_left: u32) -> Self {
        Self {
            call_id,
            origin: Origin::Call,
            key,
            goal,
            claims_left,
            epoch: Epoch::default(),
            phase: Phase::Query {
                answered: NodeSet::EMPTY,
                holders: NodeSet::EMPTY,
            },
            version: Version::default(),
            reply: None,
        }
    }

    /// The event that answers the call with this reply.
    pub(super) fn answer(&self, tag: Tag, reply: Reply) -> Event {
        let call_id = self.call_id;
        match (&self.goal, reply) {
            (Goal::Put(_), _) => Event::Done { call_id, tag },
            (Goal::Get, Reply::Value(value)) => Event::Got {
                call_id,
                tag,
                value,
            },
            // No correct leader gives a get any other reply.
            (Goal::Get | Goal::Once { .. } | Goal::Apply(_), reply) => Event::Replied {
                call_id,
                tag,
                reply,
            },
        }
    }

    /// Returns the effect that the operation may have if it is refused now. A get has none, because
    /// it only stores values that were written before.
    pub fn effect(&self) -> Effect {
        if self.has_stored() || self.origin != Origin::Call {
            Effect::Unknown
        } else {
            Effect::None
        }
    }

    /// True if the operation is a write in its store phase.
    fn has_stored(&self) -> bool {
        self.goal != Goal::Get && matches!(self.phase, Phase::Store { .. })
    }

    /// True if the operation may be attempted again although this attempt may take effect.
    fn is_repeatable(&self) -> bool {
        matches!(self.goal, Goal::Once { .. }) && self.claims_left > 0
    }
}

fn is_querying(volatile: &Volatile, number: u64) -> bool {
    let pending = volatile.pending.get(&number);
    pending.is_some_and(|pending| matches!(pending.phase, Phase::Query { .. }))
}
