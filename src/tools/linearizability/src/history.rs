//! Operations, and a recorder of them.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::{self, Debug, Display};
use std::hash::{Hash, Hasher};
use std::mem;

use serde::{Deserialize, Serialize};

/// The id of an operation, chosen by the recorder of the history.
///
/// If the history is part of a model checker's state, ids must not depend on the interleaving, or
/// equivalent states would differ. Use the index of the client and of its call, not a counter that
/// all clients share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OperationId(pub u32);

/// Writes A to Z, then A1 to Z1, and so on.
impl Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = char::from(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ"[self.0 as usize % 26]);
        match self.0 / 26 {
            0 => write!(f, "{letter}"),
            round => write!(f, "{letter}{round}"),
        }
    }
}

/// An event of a concurrent history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Event<C, R> {
    /// An operation begins.
    Called(OperationId, C),
    /// An operation returns this reply.
    Returned(OperationId, R),
}

impl<C, R> Event<C, R> {
    /// The operation that begins or ends.
    pub fn id(&self) -> OperationId {
        match self {
            Event::Called(id, _) | Event::Returned(id, _) => *id,
        }
    }

    /// The id of the operation, and whether this event is its return.
    fn key(&self) -> (OperationId, bool) {
        (self.id(), matches!(self, Event::Returned(..)))
    }

    /// True if both events are calls, or both are returns. Swapping two such adjacent events does
    /// not change which operations precede which.
    fn commutes_with(&self, other: &Self) -> bool {
        mem::discriminant(self) == mem::discriminant(other)
    }
}

/// The error for an event that cannot be recorded. The history is left as it was. Under a model
/// checker, this error reveals a node that replies twice or without a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Misuse {
    /// The id is in use.
    CalledTwice(OperationId),
    /// No call has this id.
    NeverCalled(OperationId),
    /// The operation has returned already.
    ReturnedTwice(OperationId),
}

impl Display for Misuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Misuse::CalledTwice(id) => write!(f, "{id} was called twice"),
            Misuse::NeverCalled(id) => write!(f, "{id} returned but was never called"),
            Misuse::ReturnedTwice(id) => write!(f, "{id} returned twice"),
        }
    }
}

impl Error for Misuse {}

/// A concurrent history in canonical form: executions with the same operations, replies and
/// precedence have *equal* histories, so that a checker merges their states.
///
/// Events are kept in order, except that adjacent calls are sorted by id, and so are adjacent
/// returns.
///
/// To see that this form is canonical, call a maximal sequence of adjacent calls, or of adjacent
/// returns, a *run*. Two calls are in the same run exactly if the same operations returned before
/// them, and a later run has more such operations. So precedence alone determines the run of each
/// call. Likewise, the operations called after a return determine the run of that return.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct History<C, R> {
    events: Vec<Event<C, R>>,
    /// The [`Event::key`] of each event, once there are more than [`UNINDEXED`].
    #[serde(skip)]
    index: BTreeSet<(OperationId, bool)>,
}

/// The number of events up to which a history has no index. A model checker clones short histories
/// by the million, and an index would make each clone slower.
const UNINDEXED: usize = 64;

impl<C, R> Default for History<C, R> {
    fn default() -> Self {
        Self {
            events: Vec::new(),
            index: BTreeSet::new(),
        }
    }
}

impl<C: Hash, R: Hash> Hash for History<C, R> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.events.hash(hasher);
    }
}

impl<C, R> History<C, R> {
    /// Records a call.
    ///
    /// # Errors
    ///
    /// [`Misuse::CalledTwice`], and nothing is changed.
    pub fn called(&mut self, id: OperationId, call: C) -> Result<(), Misuse> {
        self.record(Event::Called(id, call))
    }

    /// Records a return.
    ///
    /// # Errors
    ///
    /// [`Misuse::NeverCalled`] or [`Misuse::ReturnedTwice`], and nothing is changed.
    pub fn returned(&mut self, id: OperationId, reply: R) -> Result<(), Misuse> {
        self.record(Event::Returned(id, reply))
    }

    /// Records an event, in time logarithmic in the length of the history, and linear in the number
    /// of concurrent operations.
    ///
    /// # Errors
    ///
    /// See [`Misuse`]. Nothing is changed.
    pub fn record(&mut self, event: Event<C, R>) -> Result<(), Misuse> {
        let (id, is_return) = event.key();
        let has = |key| match self.events.len() {
            ..=UNINDEXED => self.events.iter().any(|earlier| earlier.key() == key),
            _ => self.index.contains(&key),
        };
        match (is_return, has((id, false))) {
            (false, true) => return Err(Misuse::CalledTwice(id)),
            (true, false) => return Err(Misuse::NeverCalled(id)),
            (true, true) if has((id, true)) => return Err(Misuse::ReturnedTwice(id)),
            _ => {}
        }
        let stays = |earlier: &Event<C, R>| !earlier.commutes_with(&event) || earlier.id() < id;
        let place = self.events.iter().rposition(stays).map_or(0, |at| at + 1);
        self.events.insert(place, event);
        if !self.index.is_empty() {
            self.index.insert((id, is_return));
        } else if self.events.len() > UNINDEXED {
            self.index.extend(self.events.iter().map(Event::key));
        }
        Ok(())
    }

    /// The events, in canonical order.
    pub fn events(&self) -> &[Event<C, R>] {
        &self.events
    }

    /// The operations, in the order of their calls.
    pub fn operations(&self) -> Vec<Operation<'_, C, R>> {
        let mut operations: Vec<Operation<'_, C, R>> = Vec::with_capacity(self.events.len());
        let mut pending = BTreeMap::new();
        for (at, event) in self.events.iter().enumerate() {
            match event {
                Event::Called(id, call) => {
                    pending.insert(*id, operations.len());
                    operations.push(Operation::new(*id, (at, call), None));
                }
                Event::Returned(id, reply) => {
                    let index = pending.remove(id).expect("only the called return");
                    operations[index].reply = Some(reply);
                    operations[index].returned_at = Some(at);
                }
            }
        }
        operations
    }

    /// The number of operations.
    pub fn len(&self) -> usize {
        let is_call = |event: &&Event<C, R>| matches!(event, Event::Called(..));
        self.events.iter().filter(is_call).count()
    }

    /// True if there are no events.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Writes one line: `A: put 1 ..; B: get -> 0; .. A -> done`. Two dots mark an operation that
    /// overlaps others, after its call and before its return.
    fn write(
        &self,
        f: &mut fmt::Formatter<'_>,
        write_call: impl Fn(&C, &mut fmt::Formatter<'_>) -> fmt::Result,
        write_reply: impl Fn(&R, &mut fmt::Formatter<'_>) -> fmt::Result,
    ) -> fmt::Result {
        for (at, event) in self.events.iter().enumerate() {
            let previous = at.checked_sub(1).map(|previous| &self.events[previous]);
            match event {
                Event::Called(id, call) => {
                    write!(f, "{}{id}: ", if at == 0 { "" } else { "; " })?;
                    write_call(call, f)?;
                    let next = self.events.get(at + 1);
                    if next.is_none_or(|next| next.id() != *id) {
                        f.write_str(" ..")?;
                    }
                }
                Event::Returned(id, reply) => {
                    if previous.is_none_or(|previous| previous.id() != *id) {
                        write!(f, "; .. {id}")?;
                    }
                    f.write_str(" -> ")?;
                    write_reply(reply, f)?;
                }
            }
        }
        Ok(())
    }
}

impl<C: Debug, R: Debug> Debug for History<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, C::fmt, R::fmt)
    }
}

impl<C: Display, R: Display> Display for History<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, C::fmt, R::fmt)
    }
}

/// Passes each decoded event through [`History::record`], because the input may be an impossible
/// sequence of events, or may not be in canonical order.
impl<'de, C: Deserialize<'de>, R: Deserialize<'de>> Deserialize<'de> for History<C, R> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut history = Self::default();
        for event in Vec::deserialize(deserializer)? {
            history.record(event).map_err(serde::de::Error::custom)?;
        }
        Ok(history)
    }
}

/// An operation of a history.
#[derive(Debug, PartialEq, Eq)]
pub struct Operation<'a, C, R> {
    /// The id by which reports name the operation.
    pub id: OperationId,
    /// The operation that the client called, in the terms of the specification.
    pub call: &'a C,
    /// The reply, if it returned.
    pub reply: Option<&'a R>,
    /// The time of the call, in any unit. In a [`History`], its index among the events.
    pub called_at: usize,
    /// The time of the return, if it returned. A call at the same time is concurrent.
    pub returned_at: Option<usize>,
    /// A number that is shared by the operations which a client sent without waiting for replies.
    /// Those with the same key take effect in the order of their calls. One of unknown outcome may
    /// still have no effect, but has none after a later one.
    pub pipeline: Option<usize>,
}

// Deriving `Copy` and `Clone` would require them of `C` and `R`, which are only borrowed.
impl<C, R> Copy for Operation<'_, C, R> {}
impl<C, R> Clone for Operation<'_, C, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<'a, C, R> Operation<'a, C, R> {
    /// Creates an operation. `call` and `reply` each pair a time with a value, and `reply` is none
    /// if the outcome is unknown.
    pub fn new(id: OperationId, call: (usize, &'a C), reply: Option<(usize, &'a R)>) -> Self {
        let (called_at, call) = call;
        let (returned_at, reply) = reply.unzip();
        Self {
            id,
            call,
            reply,
            called_at,
            returned_at,
            pipeline: None,
        }
    }

    /// An operation with the same id, times and pipeline, but with another call and reply.
    pub fn with<'b, D, S>(&self, call: &'b D, reply: Option<&'b S>) -> Operation<'b, D, S> {
        Operation {
            pipeline: self.pipeline,
            ..Operation::new(self.id, (self.called_at, call), self.returned_at.zip(reply))
        }
    }

    /// True if this operation returned before the other was called. Neither precedes the other if
    /// they overlap.
    pub fn precedes(&self, other: &Self) -> bool {
        self.returned_at.is_some_and(|at| at < other.called_at)
    }
}
