//! A machine whose types are erased, so that a program compiles the server once for all machines
//! that clients call in JSON. Only the handlers and the encodings are compiled for each.

use std::any::Any;
use std::cmp::Ordering;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::encoding::{self, Unencodable};
use quorate_machine::protocol::{Answer, Numbered};
use quorate_machine::{CallId, Durable, Input, Machine, NodeId, Outbox, Output, State, Value};
use quorate_protocols::values::bytes::Bytes;
use quorate_runtime::{catch_panic, net};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ParseError;

/// A machine of any type. [`own`](super::own) makes one.
#[derive(Clone, Debug)]
pub struct AnyMachine {
    pub(super) name: &'static str,
    pub(super) handlers: Arc<dyn Handlers>,
}

/// The way in which the values of a machine are encoded.
pub(super) trait Codec: Debug + Send + Sync + 'static {
    fn encode<T: Value>(value: &T) -> Result<Vec<u8>, Unencodable>;
    fn decode<T: Value>(bytes: &[u8]) -> Option<T>;
}

/// The codec of a user's machine, whose types may have any shape.
#[derive(Debug)]
pub(super) struct AnyShape;

impl Codec for AnyShape {
    fn encode<T: Value>(value: &T) -> Result<Vec<u8>, Unencodable> {
        encoding::encode(value)
    }

    fn decode<T: Value>(bytes: &[u8]) -> Option<T> {
        // Decoding changes no state, so a panic in it costs only this value.
        catch_panic(|| encoding::decode(bytes)).ok()?
    }
}

/// The codec of a built-in machine, whose values the checker has found to survive postcard. It
/// writes the same bytes as [`AnyShape`], and spares the compiler a second format for each type.
#[derive(Debug)]
pub(super) struct Plain;

impl Codec for Plain {
    fn encode<T: Value>(value: &T) -> Result<Vec<u8>, Unencodable> {
        Ok(postcard::to_stdvec(value).expect("plain data has an encoding"))
    }

    fn decode<T: Value>(bytes: &[u8]) -> Option<T> {
        net::decode(bytes).ok()
    }
}

/// A machine, with the translation of its calls from JSON and of its answers into JSON.
#[derive(Debug)]
pub(super) struct Translated<M: Machine, C> {
    pub(super) machine: M,
    pub(super) codec: PhantomData<C>,
    pub(super) call: fn(CallId, &str) -> Result<M::Call, ParseError>,
    pub(super) answer: fn(&M::Event) -> String,
}

/// The methods of a [`Translated`] machine, on encoded values.
pub(super) trait Handlers: Debug + Send + Sync {
    fn parse(&self, id: CallId, text: &str) -> Result<Packed, ParseError>;
    fn boot(&self, durable: &mut AnyState, out: &mut Outbox<AnyMachine>) -> Memory;
    /// Returns `None`, and does nothing, if the input cannot be decoded.
    fn handle(
        &self,
        state: &mut State<AnyMachine>,
        input: Input<AnyMachine>,
        out: &mut Outbox<AnyMachine>,
    ) -> Option<()>;
    fn delay(&self, timer: &Packed) -> Option<Range<Duration>>;
    /// Asks [`Machine::still_holds`] if there is an earlier durable state, or [`Machine::holds`].
    fn holds(&self, before: Option<&AnyState>, memory: &AnyState) -> bool;
    fn remedy(&self, memory: &AnyState) -> Option<String>;
}

/// An encoded value. One that this process has made also keeps the original, for logs and metrics.
#[derive(Clone, Serialize, Deserialize)]
pub struct Packed(Bytes, #[serde(skip)] Option<Arc<dyn Debug + Send + Sync>>);

/// An event. If it answers a call, it comes with that call's id, the outcome, and its JSON,
/// unless making that has panicked.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AnyEvent(
    Packed,
    pub(super) Option<(CallId, Answer<()>, Option<String>)>,
);

/// The durable or the whole state of a machine.
#[derive(Clone, Debug)]
pub enum AnyState {
    /// The changes that a journal holds. Only the machine can decode them, when it boots.
    Encoded(Vec<Packed>),
    /// The state of a running machine.
    Typed(Arc<dyn Typed>),
}

/// The machine's whole state, so that its invariant can be checked without a copy, or the reason
/// why the node must stop.
type Memory = Result<AnyState, Fault>;

/// The reason why an [`AnyMachine`] must stop.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Fault {
    /// The journal holds changes of another type.
    Undecodable,
    /// The step has made a message, a timer or a change that cannot be encoded, for this reason.
    Unencodable(String),
}

/// A state of a known type.
pub trait Typed: Any + Debug + Send + Sync {
    /// The encoded changes since an earlier state.
    fn changes_since(&self, older: &AnyState) -> Vec<Packed>;
}

#[derive(Debug)]
struct OnDisk<D, C>(D, PhantomData<C>);

#[derive(Clone, Debug)]
struct InMemory<V>(V);

impl<D: Durable, C: Codec> Typed for OnDisk<D, C> {
    fn changes_since(&self, older: &AnyState) -> Vec<Packed> {
        let changes = match older.get::<Self>() {
            Some(Self(older, _)) => self.0.changes_since(older),
            None => self
                .0
                .changes_since(&older.durable::<D, C>().unwrap_or_default()),
        };
        let packed = changes.into_iter().map(|change| {
            // A step cannot fail here, so it ends as it does after any other panic.
            Packed::new::<C>(change).unwrap_or_else(|error| panic!("{error}"))
        });
        packed.collect()
    }
}

/// The state in memory is never written to a journal, so its text is enough to compare it.
impl<V: Value> Typed for InMemory<V> {
    fn changes_since(&self, _: &AnyState) -> Vec<Packed> {
        vec![Packed(format!("{self:?}").into(), None)]
    }
}

impl Packed {
    fn new<C: Codec>(value: impl Value) -> Result<Self, Unencodable> {
        let bytes = C::encode(&value)?;
        Ok(Self(Bytes::from(&bytes), Some(Arc::new(value))))
    }
}

impl AnyState {
    fn get<T: Typed>(&self) -> Option<&T> {
        match self {
            Self::Encoded(_) => None,
            Self::Typed(state) => (&**state as &dyn Any).downcast_ref(),
        }
    }

    /// A copy of the durable state, or `None` if it is of another type.
    fn durable<D: Durable, C: Codec>(&self) -> Option<D> {
        let Self::Encoded(changes) = self else {
            return self.get().map(|OnDisk::<D, C>(durable, _)| durable.clone());
        };
        let mut durable = D::default();
        for change in changes {
            durable.apply(C::decode(&change.0)?);
        }
        Some(durable)
    }

    fn encoded(&self) -> Vec<Packed> {
        self.changes_since(&Self::default())
    }
}

impl Durable for AnyState {
    type Change = Packed;

    fn changes_since(&self, older: &Self) -> Vec<Packed> {
        match (self, older) {
            (Self::Typed(new), _) => new.changes_since(older),
            (Self::Encoded(new), Self::Encoded(old)) => new[old.len().min(new.len())..].to_vec(),
            (Self::Encoded(new), Self::Typed(_)) => new.clone(),
        }
    }

    fn apply(&mut self, change: Packed) {
        match self {
            Self::Encoded(changes) => changes.push(change),
            Self::Typed(_) => *self = Self::Encoded([self.encoded(), vec![change]].concat()),
        }
    }
}

impl<M: Machine, C: Codec> Translated<M, C> {
    /// Erases the types of a state and of the outputs that have led to it.
    fn erase(
        &self,
        state: State<M>,
        mut inner: Outbox<M>,
        durable: &mut AnyState,
        out: &mut Outbox<AnyMachine>,
    ) -> Memory {
        let unencodable = |error: Unencodable| Fault::Unencodable(error.to_string());
        for output in inner.drain() {
            out.push(self.erase_output(output).map_err(unencodable)?);
        }
        let on_disk = OnDisk::<_, C>(state.durable.clone(), PhantomData);
        *durable = AnyState::Typed(Arc::new(on_disk));
        Ok(AnyState::Typed(Arc::new(InMemory(state))))
    }

    fn erase_output(&self, output: Output<M>) -> Result<Output<AnyMachine>, Unencodable> {
        Ok(match output {
            Output::Send { to, message } => {
                let message = Packed::new::<C>(message)?;
                Output::Send { to, message }
            }
            Output::SetTimer(timer) => Output::SetTimer(Packed::new::<C>(timer)?),
            Output::CancelTimer(timer) => Output::CancelTimer(Packed::new::<C>(timer)?),
            // Nothing decodes an event, so the member need not stop for one.
            Output::Event(event) => {
                let answer = M::answered(&event).map(|(id, outcome)| {
                    let json = catch_panic(|| (self.answer)(&event));
                    (id, outcome, json.ok())
                });
                let bytes = catch_panic(|| C::encode(&event).unwrap_or_default());
                let bytes = Bytes::from(&bytes.unwrap_or_default());
                Output::Event(AnyEvent(Packed(bytes, Some(Arc::new(event))), answer))
            }
        })
    }
}

impl<M: Machine, C: Codec> Handlers for Translated<M, C> {
    fn parse(&self, id: CallId, text: &str) -> Result<Packed, ParseError> {
        let invalid = |reason| ParseError::Call { reason };
        let packed = catch_panic(|| {
            let call = (self.call)(id, text)?;
            Packed::new::<C>(call).map_err(|error| invalid(error.to_string()))
        });
        packed.map_err(|panic| invalid(format!("reading it panicked: {panic}")))?
    }

    fn boot(&self, erased: &mut AnyState, out: &mut Outbox<AnyMachine>) -> Memory {
        let mut durable = erased.durable::<_, C>().ok_or(Fault::Undecodable)?;
        let mut inner = out.nested();
        let volatile = self.machine.boot(&mut durable, &mut inner);
        self.erase(State { durable, volatile }, inner, erased, out)
    }

    fn handle(
        &self,
        erased: &mut State<AnyMachine>,
        input: Input<AnyMachine>,
        out: &mut Outbox<AnyMachine>,
    ) -> Option<()> {
        let mut unanswered = None;
        let input = match input {
            Input::Call(Numbered(id, packed)) => {
                let call = C::decode(&packed.0)?;
                unanswered = M::call_id(&call).is_none().then_some((id, packed));
                Input::Call(call)
            }
            Input::Message { from, message } => {
                let message = C::decode(&message.0)?;
                Input::Message { from, message }
            }
            Input::Timer(timer) => Input::Timer(C::decode(&timer.0)?),
        };
        // The state is moved, and not copied.
        let AnyState::Typed(memory) = std::mem::take(erased.volatile.as_mut().ok()?) else {
            return None;
        };
        let memory = (memory as Arc<dyn Any + Send + Sync>).downcast().ok()?;
        let InMemory(mut state) = Arc::unwrap_or_clone(memory);
        let mut inner = out.nested();
        quorate_machine::handle(&self.machine, &mut state, input, &mut inner);
        erased.volatile = self.erase(state, inner, &mut erased.durable, out);
        // The client of a call that no event answers learns that the call was handled.
        if let Some((id, call)) = unanswered {
            out.emit(AnyEvent(
                call,
                Some((id, Answer::Reply(()), Some("null".into()))),
            ));
        }
        Some(())
    }

    fn delay(&self, timer: &Packed) -> Option<Range<Duration>> {
        Some(self.machine.delay(&C::decode(&timer.0)?))
    }

    fn holds(&self, before: Option<&AnyState>, memory: &AnyState) -> bool {
        let Some(InMemory(state)) = memory.get::<InMemory<State<M>>>() else {
            return false;
        };
        match before.and_then(AnyState::get::<OnDisk<M::Durable, C>>) {
            Some(OnDisk(before, _)) => self.machine.still_holds(before, state),
            None => self.machine.holds(state),
        }
    }

    fn remedy(&self, memory: &AnyState) -> Option<String> {
        let InMemory(state) = memory.get::<InMemory<State<M>>>()?;
        self.machine.remedy(state)
    }
}

impl Machine for AnyMachine {
    type Call = Numbered<Packed>;
    type Message = Packed;
    type Timer = Packed;
    type Event = AnyEvent;
    type Durable = AnyState;
    type Volatile = Memory;

    fn boot(&self, durable: &mut AnyState, out: &mut Outbox<Self>) -> Memory {
        self.handlers.boot(durable, out)
    }

    fn on_call(&self, state: &mut State<Self>, call: Self::Call, out: &mut Outbox<Self>) {
        self.handlers.handle(state, Input::Call(call), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Packed,
        out: &mut Outbox<Self>,
    ) {
        self.handlers
            .handle(state, Input::Message { from, message }, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Packed, out: &mut Outbox<Self>) {
        self.handlers.handle(state, Input::Timer(timer), out);
    }

    fn delay(&self, timer: &Packed) -> Range<Duration> {
        self.handlers.delay(timer).unwrap_or_default()
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let memory = state.volatile.as_ref();
        memory.is_ok_and(|it| self.handlers.holds(None, it))
    }

    fn still_holds(&self, before: &AnyState, after: &State<Self>) -> bool {
        let memory = after.volatile.as_ref();
        memory.is_ok_and(|it| self.handlers.holds(Some(before), it))
    }

    fn remedy(&self, state: &State<Self>) -> Option<String> {
        match &state.volatile {
            Ok(memory) => self.handlers.remedy(memory),
            Err(Fault::Undecodable) => Some(
                "this program cannot decode its journal, which was not changed: put back the type \
                 of the durable state, or raise the version and begin a new cluster"
                    .into(),
            ),
            Err(Fault::Unencodable(why)) => Some(format!(
                "{why}, and nothing of that step was stored or sent"
            )),
        }
    }

    fn call_id(call: &Self::Call) -> Option<CallId> {
        Some(call.0)
    }

    fn answered(event: &AnyEvent) -> Option<(CallId, Answer<()>)> {
        event
            .1
            .as_ref()
            .map(|(id, answer, _)| (*id, answer.clone()))
    }
}

/// Compares and hashes the values of a type by a key.
macro_rules! ordered_by {
    ($name:ident, $key:expr) => {
        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                $key(self).cmp(&$key(other))
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.cmp(other) == Ordering::Equal
            }
        }

        impl Eq for $name {}

        impl Hash for $name {
            fn hash<H: Hasher>(&self, hasher: &mut H) {
                $key(self).hash(hasher);
            }
        }
    };
}

ordered_by!(AnyMachine, |it: &Self| format!("{it:?}"));
ordered_by!(AnyState, Self::encoded);
ordered_by!(Packed, |it: &Self| it.0.clone());

impl Default for AnyState {
    fn default() -> Self {
        Self::Encoded(Vec::new())
    }
}

impl Serialize for AnyState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.encoded().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AnyState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::Encoded)
    }
}

impl Debug for Packed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.1 {
            Some(value) => value.fmt(f),
            None => write!(f, "Encoded({})", hex::encode(&self.0)),
        }
    }
}

impl Debug for AnyEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
