//! A store together with the runtime's part in a replacement. A crash of n0 destroys its disk.
//!
//! A disk is identified by the number of its *journal* (write-ahead log), and each node *admits*
//! only one journal of n0. The operator's requests go from node to node, in the order in which
//! `quorate replace` contacts the nodes. Each message carries the number of the journal of n0 that
//! its sender admits. This number stands for the transport session in which the message was sent.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use quorate_checker::variant::Variant;
use quorate_machine::{CallId, Machine, NodeId, Outbox, Output, State};
use serde::{Deserialize, Serialize};

use super::stores::{Replica, Reply};

pub(super) const LOST: NodeId = NodeId(0);

/// A seeded bug. The checks in `mod.rs` describe each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Bug {
    NothingCopied,
    OneCopy,
    NoRestart,
    OneRound,
    NeverRepeated,
    LostJournalHeard,
    RefusalIgnored,
    /// See [`Replica::forget`].
    Forgets,
    /// See [`Replica::forget_vote`].
    ForgetsVote,
}

/// A node that runs a store, and takes part in the replacement of the disk of n0.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Host<M: Machine> {
    pub(super) me: NodeId,
    /// The node that the operator asks after this node. After the last node comes n0.
    pub(super) next: NodeId,
    pub(super) store: Variant<M>,
    pub(super) bug: Option<Bug>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Call<T> {
    Put {
        call_id: CallId,
        value: String,
    },
    Get {
        call_id: CallId,
    },
    /// Fires a timer. Until faults end, timers fire only through such calls, so the scripts bound
    /// the terms and ballots that a world reaches.
    Fire(T),
    /// Proposes that n3 joins the ring.
    Join,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) call_id: CallId,
    pub(super) reply: Reply,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Message<T, D> {
    /// A message of the store, with the number of the journal of n0 that the sender admits.
    Session(u32, T),
    /// The first round of a replacement: the receiver admits only this journal of n0 from now on.
    Fence(u32),
    /// The second round: collects a copy of each node's disk, from which n0 rebuilds its own.
    Copy(u32, Vec<(NodeId, D)>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Timer<T> {
    Store(T),
    /// The operator starts the replacement again, with a new journal number.
    Replace,
    /// The operator has waited for a change of the ring to end.
    Settled,
}

#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    quorate_machine::Durable,
)]
pub(super) struct HostDurable<D> {
    /// The number of the journal of n0 that this node admits, or that n0 has. The first is 1.
    pub(super) journal: u32,
    /// The latest journal whose round of copies has reached this node. The node has ended all
    /// transport sessions that carry an earlier journal number.
    pub(super) copied: u32,
    pub(super) store: D,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct HostVolatile<V, T: Ord> {
    /// The store's volatile state, or `None` while the disk is lost.
    pub(super) store: Option<V>,
    timers: BTreeSet<T>,
    calls: BTreeSet<CallId>,
}

impl<M: Replica> Machine for Host<M> {
    type Call = Call<M::Timer>;
    type Message = Message<M::Message, M::Durable>;
    type Timer = Timer<M::Timer>;
    type Event = Answer;
    type Durable = HostDurable<M::Durable>;
    type Volatile = HostVolatile<M::Volatile, M::Timer>;

    fn boot(&self, durable: &mut Self::Durable, out: &mut Outbox<Self>) -> Self::Volatile {
        let volatile = HostVolatile {
            store: None,
            timers: BTreeSet::new(),
            calls: BTreeSet::new(),
        };
        let mut state = State::<Self> {
            durable: std::mem::take(durable),
            volatile,
        };
        if state.durable.journal == 0 {
            state.durable.journal = 1;
            self.restart(&mut state, out);
        } else {
            state.durable.store = M::Durable::default();
            self.on_timer(&mut state, Timer::Replace, out);
        }
        *durable = state.durable;
        state.volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Self::Call, out: &mut Outbox<Self>) {
        let (call_id, value) = match call {
            Call::Put { call_id, value } => (call_id, Some(value)),
            Call::Get { call_id } => (call_id, None),
            Call::Fire(timer) => return self.on_timer(state, Timer::Store(timer), out),
            Call::Join => {
                return Self::run(state, out, |state, out| {
                    self.store.on_call(state, self.store.machine().join(), out);
                });
            }
        };
        if state.volatile.store.is_none() {
            return out.emit(Answer {
                call_id,
                reply: Reply::Unknown,
            });
        }
        state.volatile.calls.insert(call_id);
        let call = self.store.machine().call(call_id, value);
        Self::run(state, out, |state, out| {
            self.store.on_call(state, call, out);
        });
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Self::Message,
        out: &mut Outbox<Self>,
    ) {
        if Self::ignores(self.bug, &state.durable, (from, self.me), &message) {
            return;
        }
        match message {
            Message::Session(_, message) => {
                Self::run(state, out, |state, out| {
                    self.store.on_message(state, from, message, out);
                });
            }
            Message::Fence(journal) => {
                self.fence(state, journal, out);
                match self.next {
                    LOST => out.send(NodeId(1), Message::Copy(journal, Vec::new())),
                    next => out.send(next, Message::Fence(journal)),
                }
            }
            Message::Copy(journal, copies) if self.me == LOST => {
                state.durable.copied = journal;
                out.cancel_timer(Timer::Replace);
                let Some(durable) = self.rebuild(copies) else {
                    return out.set_timer(Timer::Settled);
                };
                state.durable.store = durable;
                self.restart(state, out);
            }
            Message::Copy(journal, mut copies) => {
                if self.bug == Some(Bug::OneRound) {
                    self.fence(state, journal, out);
                }
                state.durable.copied = journal;
                copies.push((self.me, state.durable.store.clone()));
                out.send(self.next, Message::Copy(journal, copies));
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Self::Timer, out: &mut Outbox<Self>) {
        let Timer::Store(timer) = timer else {
            state.durable.journal += 1;
            if self.bug != Some(Bug::NeverRepeated) {
                out.set_timer(Timer::Replace);
            }
            return match (self.bug, state.durable.journal) {
                (Some(Bug::OneRound), journal) => {
                    out.send(self.next, Message::Copy(journal, Vec::new()));
                }
                (_, journal) => out.send(self.next, Message::Fence(journal)),
            };
        };
        if state.volatile.timers.remove(&timer) {
            out.cancel_timer(Timer::Store(timer.clone()));
            Self::run(state, out, |state, out| {
                self.store.on_timer(state, timer, out);
            });
        }
    }

    fn delay(&self, timer: &Self::Timer) -> Range<Duration> {
        match timer {
            Timer::Store(timer) => self.store.delay(timer),
            Timer::Replace => Duration::from_millis(1)..Duration::from_millis(2),
            Timer::Settled => Duration::from_secs(3)..Duration::from_secs(4),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let durable = state.durable.store.clone();
        state
            .volatile
            .store
            .clone()
            .is_none_or(|volatile| self.store.holds(&State { durable, volatile }))
    }
}

impl<M: Replica> Host<M> {
    /// True if a receiver with this disk drops the message, and always will.
    pub(super) fn ignores(
        bug: Option<Bug>,
        durable: &HostDurable<M::Durable>,
        (from, to): (NodeId, NodeId),
        message: &<Self as Machine>::Message,
    ) -> bool {
        match *message {
            Message::Session(..) if from == LOST && bug == Some(Bug::LostJournalHeard) => false,
            Message::Session(journal, _) if from == LOST || to == LOST => journal < durable.journal,
            // With `Bug::OneRound` there is no second round, so the sessions between the other
            // nodes never end.
            Message::Session(journal, _) => journal < durable.copied && bug != Some(Bug::OneRound),
            Message::Fence(journal) => journal <= durable.journal,
            Message::Copy(journal, _) => journal <= durable.copied || journal < durable.journal,
        }
    }

    fn fence(&self, state: &mut State<Self>, journal: u32, out: &mut Outbox<Self>) {
        state.durable.journal = journal;
        if self.bug != Some(Bug::NoRestart) {
            self.restart(state, out);
        }
    }

    fn rebuild(&self, mut copies: Vec<(NodeId, M::Durable)>) -> Option<M::Durable> {
        let used = match self.bug {
            Some(Bug::NothingCopied) => 0,
            Some(Bug::OneCopy) => 1,
            _ => copies.len(),
        };
        copies[used..]
            .iter_mut()
            .for_each(|(_, durable)| *durable = M::Durable::default());
        let mut durable = self
            .store
            .machine()
            .rebuild(&copies)
            .ok()
            .or_else(|| (self.bug == Some(Bug::RefusalIgnored)).then(|| copies[0].1.clone()))?;
        if self.bug == Some(Bug::Forgets) {
            M::forget(&mut durable);
        } else if self.bug == Some(Bug::ForgetsVote) {
            M::forget_vote(&mut durable);
        }
        Some(durable)
    }

    fn restart(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        while let Some(timer) = state.volatile.timers.pop_first() {
            out.cancel_timer(Timer::Store(timer));
        }
        while let Some(call_id) = state.volatile.calls.pop_first() {
            out.emit(Answer {
                call_id,
                reply: Reply::Unknown,
            });
        }
        let mut outputs = Outbox::default();
        state.volatile.store = Some(self.store.boot(&mut state.durable.store, &mut outputs));
        Self::run(state, out, |_, out| *out = outputs);
    }

    /// Runs a handler of the store, if it has a disk, and forwards its outputs.
    fn run(
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        handler: impl FnOnce(&mut State<Variant<M>>, &mut Outbox<Variant<M>>),
    ) {
        let State {
            durable,
            volatile: memory,
        } = state;
        let Some(volatile) = memory.store.take() else {
            return;
        };
        let mut inner = State {
            durable: std::mem::take(&mut durable.store),
            volatile,
        };
        let mut outputs = Outbox::default();
        handler(&mut inner, &mut outputs);
        durable.store = inner.durable;
        memory.store = Some(inner.volatile);
        for output in outputs.drain() {
            match output {
                Output::Send { to, message } => {
                    out.send(to, Message::Session(durable.journal, message));
                }
                Output::SetTimer(timer) => {
                    memory.timers.insert(timer.clone());
                    out.set_timer(Timer::Store(timer));
                }
                Output::CancelTimer(timer) => {
                    memory.timers.remove(&timer);
                    out.cancel_timer(Timer::Store(timer));
                }
                Output::Event(event) => {
                    if let Some((call_id, reply)) = M::reply(event) {
                        memory.calls.remove(&call_id);
                        out.emit(Answer { call_id, reply });
                    }
                }
            }
        }
    }
}
