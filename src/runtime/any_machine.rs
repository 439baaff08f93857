//! The one way to run a user's machine: [`start`](crate::start) and the server both wrap it in an
//! [`AnyMachine`].
//!
//! The transport and the journal use postcard, and trust it. That is right for quorate's own types,
//! but a user's types may have any shape, and change from one release to the next. So the wrapper
//! [encodes](quorate_machine::encoding) each message and each change by name, and reads it back.
//! The transport and the journal carry only those bytes.
//!
//! | what happens | what follows |
//! |---|---|
//! | a message or a change cannot be encoded | The node stops, and nothing of the step is stored or sent. Dropping a message would be safe, but each repetition would be dropped too. |
//! | a received message does not fit its type | It is dropped. The first one from each member is logged, with the part that does not fit. |
//! | the journal does not fit the durable state's type | The node does not start, names the part, and leaves the journal as it is. |
//!
//! The wrapper also erases the machine's types. So a program compiles the event loop once for all
//! of its machines, and only the handlers and the encodings for each.

use std::any::Any;
use std::cmp::Ordering;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicU64};
use std::time::Duration;

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Input, Machine, NodeId, Outbox, Output, State, handle};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Implements the comparisons of a type by its `Ord`.
macro_rules! compared_by_ord {
    ($name:ident) => {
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
    };
}

mod durable;
mod value;

pub use durable::{AnyDurable, Entry};
pub use value::AnyValue;

/// A machine of any type.
#[derive(Clone, Debug)]
pub struct AnyMachine<F = ()> {
    handlers: Arc<dyn Handlers>,
    /// Whatever the program knows about the machine's types, such as how to parse a call.
    pub front: F,
}

/// A call of an [`AnyMachine`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AnyCall {
    /// The id under which a client waits for an answer. If the machine has no
    /// [id](Machine::call_id) for this call, an event without a value says that it was handled.
    pub id: Option<CallId>,
    /// The machine's own call.
    pub value: AnyValue,
}

/// A message of an [`AnyMachine`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AnyMessage {
    value: AnyValue,
    is_heartbeat: bool,
}

/// An event of an [`AnyMachine`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AnyEvent {
    /// The machine's own event, or `None` if this only says that a call was handled.
    pub value: Option<AnyValue>,
    answered: Option<(CallId, Answer<()>)>,
}

/// The volatile state of an [`AnyMachine`].
#[derive(Clone, Debug)]
pub enum AnyVolatile {
    /// The machine's whole state, so that its invariant can be checked without a copy.
    Running(Arc<dyn AnyState>),
    /// The node must stop, for this reason.
    Failed(String),
}

/// The [`State`] of some machine.
pub trait AnyState: Any + Debug + Send + Sync {}

impl<M: Machine> AnyState for State<M> {}

/// The types of an [`AnyMachine`] do not depend on its front, so the handlers can use these.
type Plain = AnyMachine<()>;

/// The methods of a machine, on erased values.
trait Handlers: Debug + Send + Sync {
    fn boot(&self, durable: &mut AnyDurable, out: &mut Outbox<Plain>) -> AnyVolatile;
    fn handle(
        &self,
        durable: &mut AnyDurable,
        volatile: &mut AnyVolatile,
        input: Input<Plain>,
        out: &mut Outbox<Plain>,
    );
    fn delay(&self, timer: &AnyValue) -> Range<Duration>;
    /// Asks [`Machine::still_holds`] if there is an earlier durable state, or [`Machine::holds`].
    fn holds(&self, before: Option<&AnyDurable>, volatile: &AnyVolatile) -> bool;
    fn remedy(&self, volatile: &AnyVolatile) -> Option<String>;
    fn byzantine_max(&self) -> usize;
}

struct Typed<M> {
    machine: M,
    node: NodeId,
    /// A bit for each sender, by its id modulo 64, of which a dropped message was logged.
    logged_senders: AtomicU64,
}

impl<F> AnyMachine<F> {
    /// Wraps the machine of `node`.
    pub fn new(machine: impl Machine, node: NodeId, front: F) -> Self {
        let handlers = Arc::new(Typed {
            machine,
            node,
            logged_senders: AtomicU64::new(0),
        });
        Self { handlers, front }
    }
}

impl<F: Clone + Debug + Send + Sync + 'static> AnyMachine<F> {
    fn step(&self, state: &mut State<Self>, input: Input<Plain>, out: &mut Outbox<Self>) {
        let mut inner = out.nested();
        self.handlers
            .handle(&mut state.durable, &mut state.volatile, input, &mut inner);
        Self::pass_on(inner, out);
    }

    fn pass_on(mut inner: Outbox<Plain>, out: &mut Outbox<Self>) {
        for output in inner.drain() {
            match output {
                Output::Send { to, message } => out.send(to, message),
                Output::SetTimer(timer) => out.set_timer(timer),
                Output::CancelTimer(timer) => out.cancel_timer(timer),
                Output::Event(event) => out.emit(event),
            }
        }
    }
}

impl<M: Machine> Typed<M> {
    /// Erases the types of a step's outputs, and of the state after it.
    fn finish(
        state: State<M>,
        mut inner: Outbox<M>,
        durable: &mut AnyDurable,
        out: &mut Outbox<Plain>,
    ) -> AnyVolatile {
        let mut latest_message: Option<AnyValue> = None;
        for output in inner.drain() {
            match output {
                Output::Send { to, message } => {
                    let is_heartbeat = M::is_heartbeat(&message);
                    // A broadcast is encoded only once.
                    let same = latest_message.filter(|latest| latest.get() == Some(&message));
                    let value = match same.map_or_else(|| AnyValue::encoded(message), Ok) {
                        Ok(value) => value,
                        Err(error) => return AnyVolatile::after_unencodable(&error),
                    };
                    latest_message = Some(value.clone());
                    out.send(
                        to,
                        AnyMessage {
                            value,
                            is_heartbeat,
                        },
                    );
                }
                Output::SetTimer(timer) => out.set_timer(AnyValue::new(timer)),
                Output::CancelTimer(timer) => out.cancel_timer(AnyValue::new(timer)),
                Output::Event(event) => out.emit(AnyEvent {
                    answered: M::answered(&event),
                    value: Some(AnyValue::new(event)),
                }),
            }
        }
        match durable.advance_to(&state.durable) {
            Ok(()) => AnyVolatile::Running(Arc::new(state)),
            Err(error) => AnyVolatile::after_unencodable(&error),
        }
    }
}

/// Logs a dropped message, unless one from the same sender was logged before.
fn log_dropped(logged_senders: &AtomicU64, node: NodeId, from: NodeId, why: &str) {
    let bit = 1 << (from.0 % 64);
    if logged_senders.fetch_or(bit, atomic::Ordering::Relaxed) & bit == 0 {
        tracing::warn!(
            %node, event = "message_misfit", peer = %from,
            "{node} dropped a message from {from}, which may run another release: {why}. Further \
             ones are not logged"
        );
    }
}

impl<M: Machine> Handlers for Typed<M> {
    fn boot(&self, erased: &mut AnyDurable, out: &mut Outbox<Plain>) -> AnyVolatile {
        let mut durable = match erased.recover::<M::Durable>() {
            Ok(durable) => durable,
            Err(why) => {
                return AnyVolatile::Failed(format!(
                    "the journal does not fit this program's durable state, and was not changed: \
                     {why}. Run a program whose types fit: see \"Editing your types\" in quorate's \
                     book"
                ));
            }
        };
        let mut inner = out.nested();
        let volatile = self.machine.boot(&mut durable, &mut inner);
        Self::finish(State { durable, volatile }, inner, erased, out)
    }

    fn handle(
        &self,
        durable: &mut AnyDurable,
        volatile: &mut AnyVolatile,
        input: Input<Plain>,
        out: &mut Outbox<Plain>,
    ) {
        let mut unanswered = None;
        // A call or a timer that does not fit can only come from another program's recording.
        let input = match input {
            Input::Call(AnyCall { id, value }) => value.into_typed().ok().map(|call| {
                unanswered = id.filter(|_| M::call_id(&call).is_none());
                Input::Call(call)
            }),
            Input::Timer(timer) => timer.into_typed().ok().map(Input::Timer),
            Input::Message { from, message } => match message.value.into_typed() {
                Ok(message) => Some(Input::Message { from, message }),
                Err(why) => return log_dropped(&self.logged_senders, self.node, from, &why),
            },
        };
        let Some(input) = input else { return };
        let Some(mut state) = volatile.take::<M>() else {
            return;
        };
        let mut inner = out.nested();
        handle(&self.machine, &mut state, input, &mut inner);
        *volatile = Self::finish(state, inner, durable, out);
        if let Some(id) = unanswered {
            out.emit(AnyEvent {
                value: None,
                answered: Some((id, Answer::Reply(()))),
            });
        }
    }

    fn delay(&self, timer: &AnyValue) -> Range<Duration> {
        let timer = timer.clone().into_typed();
        timer.map(|it| self.machine.delay(&it)).unwrap_or_default()
    }

    fn holds(&self, before: Option<&AnyDurable>, volatile: &AnyVolatile) -> bool {
        volatile
            .get()
            .is_some_and(|state| match before.and_then(AnyDurable::get) {
                Some(before) => self.machine.still_holds(before, state),
                None => self.machine.holds(state),
            })
    }

    fn remedy(&self, volatile: &AnyVolatile) -> Option<String> {
        match volatile {
            AnyVolatile::Running(_) => self.machine.remedy(volatile.get()?),
            AnyVolatile::Failed(why) => Some(why.clone()),
        }
    }

    fn byzantine_max(&self) -> usize {
        self.machine.byzantine_max()
    }
}

impl AnyVolatile {
    fn after_unencodable(error: &dyn fmt::Display) -> Self {
        Self::Failed(format!(
            "{error}, and nothing of that step was stored or sent"
        ))
    }

    fn get<M: Machine>(&self) -> Option<&State<M>> {
        match self {
            Self::Running(state) => (&**state as &dyn Any).downcast_ref(),
            Self::Failed(_) => None,
        }
    }

    /// Moves the state out, so that a step changes it without a copy.
    fn take<M: Machine>(&mut self) -> Option<State<M>> {
        self.get::<M>()?;
        let Self::Running(state) = std::mem::replace(self, Self::Failed(String::new())) else {
            return None;
        };
        let state = (state as Arc<dyn Any + Send + Sync>).downcast().ok()?;
        Some(Arc::unwrap_or_clone(state))
    }
}

impl<F: Clone + Debug + Send + Sync + 'static> Machine for AnyMachine<F> {
    type Call = AnyCall;
    type Message = AnyMessage;
    type Timer = AnyValue;
    type Event = AnyEvent;
    type Durable = AnyDurable;
    type Volatile = AnyVolatile;

    fn boot(&self, durable: &mut AnyDurable, out: &mut Outbox<Self>) -> AnyVolatile {
        let mut inner = out.nested();
        let volatile = self.handlers.boot(durable, &mut inner);
        Self::pass_on(inner, out);
        volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: AnyCall, out: &mut Outbox<Self>) {
        self.step(state, Input::Call(call), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: AnyMessage,
        out: &mut Outbox<Self>,
    ) {
        self.step(state, Input::Message { from, message }, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: AnyValue, out: &mut Outbox<Self>) {
        self.step(state, Input::Timer(timer), out);
    }

    fn delay(&self, timer: &AnyValue) -> Range<Duration> {
        self.handlers.delay(timer)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.handlers.holds(None, &state.volatile)
    }

    fn still_holds(&self, before: &AnyDurable, after: &State<Self>) -> bool {
        self.handlers.holds(Some(before), &after.volatile)
    }

    fn remedy(&self, state: &State<Self>) -> Option<String> {
        self.handlers.remedy(&state.volatile)
    }

    fn is_heartbeat(message: &AnyMessage) -> bool {
        message.is_heartbeat
    }

    fn byzantine_max(&self) -> usize {
        self.handlers.byzantine_max()
    }

    fn call_id(call: &AnyCall) -> Option<CallId> {
        call.id
    }

    fn answered(event: &AnyEvent) -> Option<(CallId, Answer<()>)> {
        event.answered.clone()
    }
}

// The trait `Machine` asks for comparisons and encodings of a machine and of its volatile state.
// No node uses those, so the printed form is enough for them.

impl<F> PartialEq for AnyMachine<F> {
    fn eq(&self, other: &Self) -> bool {
        format!("{:?}", self.handlers) == format!("{:?}", other.handlers)
    }
}

impl<F> Eq for AnyMachine<F> {}

impl<F> Hash for AnyMachine<F> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        format!("{:?}", self.handlers).hash(hasher);
    }
}

impl Ord for AnyVolatile {
    fn cmp(&self, other: &Self) -> Ordering {
        format!("{self:?}").cmp(&format!("{other:?}"))
    }
}

compared_by_ord!(AnyVolatile);

impl Hash for AnyVolatile {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        format!("{self:?}").hash(hasher);
    }
}

impl Serialize for AnyVolatile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{self:?}"))
    }
}

impl<'de> Deserialize<'de> for AnyVolatile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::Failed)
    }
}

// Logs and metrics show the machine's own values.

impl<M: Debug> Debug for Typed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.machine.fmt(f)
    }
}

impl Debug for AnyCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

impl Debug for AnyMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

impl Debug for AnyEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => value.fmt(f),
            None => f.write_str("Handled"),
        }
    }
}
