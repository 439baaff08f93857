//! The interface between the search and a third-party library.
//!
//! The user connects the two by implementing `Library`; that implementation is the *glue*. An
//! *instance* is one node of the library.

use std::any::TypeId;
use std::fmt::{self, Debug};
use std::ops::Range;
use std::panic::resume_unwind;
use std::time::Duration;

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, NodeId, NodeSet};

use crate::Opaque;

/// The result of a method of the glue. An error ends the run and is reported with a trace, as a
/// panic is. So return an error only for what should never happen; a refused call should return
/// `Ok`.
pub type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// The payload with which a step unwinds when the world asks for something that its glue lacks.
pub(crate) struct Mistake(pub(crate) &'static str);

/// Ends the check without a verdict, and with this advice. An error or a panic would instead be a
/// counterexample, and so blame the library for a mistake in the world.
///
/// This is for what shows only in a step, such as a method that the glue lacks. A wrong setting is
/// known earlier, and goes to `World::mistaken`. Both end as `CheckError::InvalidWorld`.
pub(crate) fn mistake(advice: &'static str) -> ! {
    resume_unwind(Box::new(Mistake(advice)))
}

fn is_unit<T: 'static>() -> bool {
    TypeId::of::<T>() == TypeId::of::<()>()
}

/// Data that the search keeps: calls, messages, timers, disks and views.
///
/// Few libraries implement `Hash` and `Ord`, so such a value is identified by its `Debug` output,
/// in which the order of a set's or a map's elements does not count if `==` ignores it. If two
/// values print alike but are not equal, the check ends with an error. A clone must not share
/// mutable state with the original.
pub trait Plain: Clone + Debug + PartialEq + Send + Sync + 'static {}

impl<T: Clone + Debug + PartialEq + Send + Sync + 'static> Plain for T {}

/// A wrapper that implements [`Plain`] for a type without `PartialEq`, by comparing `Debug` output.
/// Nothing can then test that the output shows every field, so use this only where `Debug` is
/// derived, in all nested types too. Values that print alike count as one, which hides states.
#[derive(Clone)]
pub struct ByDebug<T>(pub T);

impl<T: Debug> Debug for ByDebug<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Debug> PartialEq for ByDebug<T> {
    fn eq(&self, other: &Self) -> bool {
        format!("{self:?}") == format!("{other:?}")
    }
}

/// The glue of a library. `self` holds the settings that all nodes share.
///
/// Every method must be deterministic: it may read no clock, and may draw random numbers only from
/// [`choose`](crate::choose). Many instances are alive at once, so they may share no mutable state.
/// The [crate's documentation](crate) has an example.
pub trait Library: Sized + Send + Sync + 'static {
    /// One node of the library, with whatever an application keeps beside it.
    type Instance;
    /// A request of the local application.
    type Call: Plain;
    /// A message between nodes: the library's own type, or bytes.
    type Message: Plain;
    /// Identifies a timer.
    type Timer: Plain;
    /// The data that survives a crash.
    type Durable: Plain;
    /// The part of an instance that properties read and traces show.
    type View: Plain + Default;

    /// Set this to `true`, instead of implementing [`Library::digest`], for a ready-made digest:
    /// the list of the instance's inputs, without those for which the glue has called
    /// [`Io::ignore_input`]. This digest needs no access to the instance's state. It allows a
    /// network that repeats messages if the glue ignores each repetition. The search audits it like
    /// any digest, and the report lists it among the verdict's assumptions.
    const DIGESTS_INPUTS: bool = false;

    /// Set this to `false` if an instance takes megabytes. Each thread of the search keeps up to
    /// 1,024 instances alive between their steps. It then keeps none, and replays the inputs for
    /// every step. A simulation always keeps one instance for each node.
    const KEEPS_INSTANCES_ALIVE: bool = true;

    /// Builds an instance. `durable` is `None` at the first start; after a crash it is the last
    /// result of [`Library::durable`].
    ///
    /// # Errors
    ///
    /// If the library refuses its settings or its disk.
    fn start(&self, durable: Option<Self::Durable>, io: &mut Io<Self>) -> Fallible<Self::Instance>;

    /// Gives one input to the instance, and carries out everything that the instance asks for in
    /// return.
    ///
    /// # Errors
    ///
    /// If the library reports a failure that no valid input should cause.
    fn step(
        &self,
        instance: &mut Self::Instance,
        input: Input<Self>,
        io: &mut Io<Self>,
    ) -> Fallible;

    /// Tells the instance that its connection to `peer` has broken, in a cluster that
    /// [notices that](crate::Cluster::notices_broken_connections). The node's next message to that
    /// peer opens a new connection. Without this method, such a world has no verdict.
    ///
    /// # Errors
    ///
    /// As [`Library::step`].
    fn on_disconnect(
        &self,
        _instance: &mut Self::Instance,
        _peer: NodeId,
        _io: &mut Io<Self>,
    ) -> Fallible {
        mistake(
            "the world tells nodes of broken connections: implement `Library::on_disconnect`, or \
             remove `notices_broken_connections`",
        )
    }

    /// Returns what the instance has persisted. Nodes crash only between steps, so a step's writes
    /// count as atomic, and as durable before its messages leave. Only glue whose `Durable` is `()`
    /// may leave this method out, and then nothing survives.
    fn durable(&self, _instance: &Self::Instance) -> Option<Self::Durable> {
        if !is_unit::<Self::Durable>() {
            mistake(
                "the glue has a type for its disk, but stores nothing: implement \
                 `Library::durable`, or write `type Durable = ();`",
            );
        }
        None
    }

    /// Returns what properties may know about the instance. Only glue whose `View` is `()` may
    /// leave this method out.
    fn view(&self, _instance: &Self::Instance) -> Self::View {
        if !is_unit::<Self::View>() {
            mistake(
                "the glue has a type for its view, but shows nothing: implement `Library::view`, \
                 or write `type View = ();`",
            );
        }
        Self::View::default()
    }

    /// Prints everything that decides the instance's future behaviour, apart from its disk and
    /// view. Two instances of one node are one state if their digests, disks and views are equal.
    /// Only a search asks for this: a simulation compares no states.
    ///
    /// With `None`, the default, an instance's state is identified by the list of all inputs that
    /// it has received. That is always sound, but the number of states is then finite only on a
    /// network that does not repeat messages.
    ///
    /// A digest that omits something hides states. To detect that, the search repeats each step on
    /// a second instance that reached the same digest by different inputs, and ends with an error
    /// if the results differ. This is a test, not a proof, so the report lists the digest among the
    /// verdict's assumptions. Return `Some` either for every instance, including a newly started
    /// one, or for none.
    fn digest(&self, _instance: &Self::Instance) -> Option<String> {
        None
    }

    /// Describes a message in traces, for example by decoding bytes. Details may be left out. Begin
    /// with the kind of the message, capitalised, since the checker uses that word to count how
    /// often each kind of message is delivered. An empty text, which is the default, stands for the
    /// message's `Debug` output.
    fn describe(&self, _message: &Self::Message) -> String {
        String::new()
    }
}

/// An input of an instance.
pub enum Input<L: Library> {
    /// The local application makes a request.
    Call(L::Call),
    /// A message arrives from this node.
    Message(NodeId, L::Message),
    /// A timer fires, and is no longer set.
    Timer(L::Timer),
}

/// An effect of a step outside its instance.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Output<M, T> {
    Send(NodeId, M),
    SetTimer(T, Range<Duration>),
    CancelTimer(T),
    Answer(CallId, Answer<Opaque>),
}

/// A node's identity, network, timers and clients during one step.
pub struct Io<L: Library> {
    pub(crate) id: NodeId,
    pub(crate) nodes: NodeSet,
    /// The id of the call that is this step's input, if a client waits for its answer.
    pub(crate) call: Option<CallId>,
    pub(crate) outputs: Vec<Output<L::Message, L::Timer>>,
    pub(crate) ignores_input: bool,
}

impl<L: Library> Io<L> {
    pub(crate) fn new(id: NodeId, nodes: NodeSet) -> Self {
        Self {
            id,
            nodes,
            call: None,
            outputs: Vec::new(),
            ignores_input: false,
        }
    }

    /// The outputs of the step, with their messages and timers wrapped by these functions.
    pub(crate) fn erased_outputs(
        self,
        message: impl Fn(L::Message) -> Opaque,
        timer: impl Fn(L::Timer) -> Opaque,
    ) -> Vec<Output<Opaque, Opaque>> {
        let mut outputs = self.outputs;
        // The order of messages to different nodes has no effect, and often follows a hash map.
        // The same goes for answers to different calls. The sort is stable, so each link keeps its
        // order, as do the timers.
        outputs.sort_by_key(|output| match output {
            Output::Send(to, _) => (Some(*to), None),
            Output::Answer(id, _) => (None, Some(*id)),
            Output::SetTimer(..) | Output::CancelTimer(_) => (None, None),
        });
        let erase = |output| match output {
            Output::Send(to, sent) => Output::Send(to, message(sent)),
            Output::Answer(id, answer) => Output::Answer(id, answer),
            Output::SetTimer(set, delay) => Output::SetTimer(timer(set), delay),
            Output::CancelTimer(set) => Output::CancelTimer(timer(set)),
        };
        outputs.into_iter().map(erase).collect()
    }

    /// The id of this node. Ids count from 0.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// All nodes of the world, including this one.
    pub fn nodes(&self) -> NodeSet {
        self.nodes
    }

    /// Sends a message. Panics if the world has no such node, which usually means that the glue
    /// has not converted an id that counts from 1.
    pub fn send(&mut self, to: NodeId, message: L::Message) {
        let nodes = self.nodes;
        assert!(
            nodes.contains(to),
            "a message to {to}, but the nodes are {nodes}"
        );
        self.outputs.push(Output::Send(to, message));
    }

    /// Sets a timer to fire once, replacing an equal timer. When safety is checked, a timer may
    /// fire at any time, and `delay` is ignored. When progress is checked, timers fire in the order
    /// in which they are due.
    pub fn set_timer(&mut self, timer: L::Timer, delay: Duration) {
        self.set_random_timer(timer, delay..delay);
    }

    /// As [`Io::set_timer`], with a delay that is drawn from a range when progress is checked. Use
    /// this for election timeouts: with fixed delays, candidates may defeat each other forever.
    pub fn set_random_timer(&mut self, timer: L::Timer, delays: Range<Duration>) {
        self.outputs.push(Output::SetTimer(timer, delays));
    }

    /// Declares that this step leaves the instance as it was, for example because the message is a
    /// duplicate. The step may still send messages and set timers. The call has no effect during
    /// `start`, or without [`Library::DIGESTS_INPUTS`].
    pub fn ignore_input(&mut self) {
        self.ignores_input = true;
    }

    /// Cancels a timer, if it is set.
    pub fn cancel_timer(&mut self, timer: L::Timer) {
        self.outputs.push(Output::CancelTimer(timer));
    }
}
