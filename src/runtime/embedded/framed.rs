//! Lets an embedded machine have messages and a durable state of any shape.
//!
//! The transport and the journal use postcard, and trust it. That is right for quorate's own types,
//! but a user's may be written in a way that nobody can read. So each message and each change is
//! first [encoded](quorate_machine::encoding) and read back, and they carry only its bytes. If
//! that fails, the node stops, and nothing of the step is stored or sent. A served member does the
//! same. Dropping a message would be safe, but each repetition of it would be dropped too.

use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_machine::encoding::{Unencodable, decode, encode};
use quorate_machine::{Durable, Input, Machine, NodeId, Outbox, Output, State, Value, handle};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use crate::locked;

/// The application's test for heartbeats, which it may set while the node runs.
pub(super) type HeartbeatTest<M> = Arc<Mutex<fn(&<M as Machine>::Message) -> bool>>;

/// The machine `M`, with each of its messages and changes in a [`Frame`].
#[derive(Clone, Debug)]
pub(super) struct Framed<M: Machine> {
    pub(super) machine: M,
    pub(super) is_heartbeat: HeartbeatTest<M>,
}

/// A value that is written as a string of bytes. It has no encoding unless those give it back.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Frame<T> {
    value: T,
    /// The encoding, if the step has made it already. It does so for a message. A change is left to
    /// the journal's thread, so that a large one does not delay the node.
    bytes: Option<Vec<u8>>,
}

/// A message of a [`Framed`] machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "T: Value")]
pub(super) struct Message<T> {
    content: Frame<T>,
    #[serde(skip)]
    pub(super) is_heartbeat: bool,
}

/// The durable state of a [`Framed`] machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Disk<D>(D);

impl<M: Machine> Framed<M> {
    fn step(&self, framed: &mut State<Self>, input: Input<M>, out: &mut Outbox<Self>) {
        let Ok(state) = &mut framed.volatile else {
            return;
        };
        let mut inner = out.nested();
        handle(&self.machine, state, input, &mut inner);
        framed.durable.0.clone_from(&state.durable);
        if let Err(error) = self.pass_on(inner, out) {
            framed.volatile = Err(error.to_string());
        }
    }

    fn pass_on(&self, mut inner: Outbox<M>, out: &mut Outbox<Self>) -> Result<(), Unencodable> {
        let is_heartbeat = *locked(&self.is_heartbeat);
        for output in inner.drain() {
            match output {
                Output::Send { to, message } => {
                    let message = Message {
                        is_heartbeat: is_heartbeat(&message),
                        content: Frame::encoded(message)?,
                    };
                    out.send(to, message);
                }
                Output::SetTimer(timer) => out.set_timer(timer),
                Output::CancelTimer(timer) => out.cancel_timer(timer),
                Output::Event(event) => out.emit(event),
            }
        }
        Ok(())
    }
}

impl<M: Machine> Machine for Framed<M> {
    type Call = M::Call;
    type Message = Message<M::Message>;
    type Timer = M::Timer;
    type Event = M::Event;
    type Durable = Disk<M::Durable>;
    /// The whole state of `M`, so that its invariant can be checked without a copy. After a message
    /// that cannot be encoded, this is the reason instead.
    type Volatile = Result<State<M>, String>;

    fn boot(&self, disk: &mut Self::Durable, out: &mut Outbox<Self>) -> Self::Volatile {
        let mut inner = out.nested();
        let volatile = self.machine.boot(&mut disk.0, &mut inner);
        self.pass_on(inner, out)
            .map_err(|error| error.to_string())?;
        let durable = disk.0.clone();
        Ok(State { durable, volatile })
    }

    fn on_call(&self, state: &mut State<Self>, call: M::Call, out: &mut Outbox<Self>) {
        self.step(state, Input::Call(call), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Self::Message,
        out: &mut Outbox<Self>,
    ) {
        let message = message.content.value;
        self.step(state, Input::Message { from, message }, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: M::Timer, out: &mut Outbox<Self>) {
        self.step(state, Input::Timer(timer), out);
    }

    fn delay(&self, timer: &M::Timer) -> Range<Duration> {
        self.machine.delay(timer)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let inner = state.volatile.as_ref();
        inner.is_ok_and(|it| self.machine.holds(it))
    }

    fn still_holds(&self, before: &Self::Durable, after: &State<Self>) -> bool {
        let inner = after.volatile.as_ref();
        inner.is_ok_and(|it| self.machine.still_holds(&before.0, it))
    }

    fn remedy(&self, state: &State<Self>) -> Option<String> {
        match &state.volatile {
            Ok(inner) => self.machine.remedy(inner),
            Err(why) => Some(format!(
                "{why}, and nothing of that step was stored or sent"
            )),
        }
    }
}

impl<D: Durable> Durable for Disk<D> {
    type Change = Frame<D::Change>;

    fn changes_since(&self, older: &Self) -> Vec<Self::Change> {
        let changes = self.0.changes_since(&older.0);
        changes.into_iter().map(Frame::new).collect()
    }

    fn apply(&mut self, change: Self::Change) {
        self.0.apply(change.value);
    }
}

impl<T: Value> Frame<T> {
    fn new(value: T) -> Self {
        Self { value, bytes: None }
    }

    fn encoded(value: T) -> Result<Self, Unencodable> {
        let bytes = Some(encode(&value)?);
        Ok(Self { value, bytes })
    }
}

impl<T: Value> Serialize for Frame<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some(bytes) = &self.bytes {
            return serializer.serialize_bytes(bytes);
        }
        let bytes = encode(&self.value).map_err(|error| {
            // postcard's errors cannot carry the reason.
            tracing::error!(event = "unencodable", "{error}");
            ser::Error::custom(error)
        })?;
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de, T: Value> Deserialize<'de> for Frame<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = decode(&Vec::deserialize(deserializer)?);
        let wrong = || de::Error::custom("a value of another type");
        value.map(Self::new).ok_or_else(wrong)
    }
}

impl<M: Machine> PartialEq for Framed<M> {
    fn eq(&self, other: &Self) -> bool {
        self.machine == other.machine
    }
}

impl<M: Machine> Eq for Framed<M> {}

impl<M: Machine> Hash for Framed<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.machine.hash(hasher);
    }
}
