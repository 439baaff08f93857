//! Variants of a machine: with a seeded bug, which some property must catch, or with bounds.
//!
//! A [`Mutation`] changes what goes into the correct machine, or what comes out of it. The
//! variant has the same types of calls, messages, timers, events and states as the correct machine,
//! so that the same models, ghosts and properties apply. Bounds use the same mechanism: they are
//! mutations that ignore a timer which would take the node out of a model's bounds.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Input, Machine, NodeId, Outbox, Output, State, handle};

use crate::nodes::bound_reports::announce;
#[cfg(doc)]
use crate::nodes::variant_switches::as_correct;
use crate::nodes::variant_switches::{CORRECT, HAS_SKIPPED_BUG, LIFTED};

/// A mutation of a machine, given as hooks around its handlers. By default, each hook changes
/// nothing.
pub trait Mutation<M: Machine>: fmt::Debug + Send + Sync + 'static {
    /// Boots the node. `correct` does what the correct machine does.
    fn boot(
        &self,
        correct: &dyn Fn(&mut M::Durable, &mut Outbox<M>) -> M::Volatile,
        durable: &mut M::Durable,
        out: &mut Outbox<M>,
    ) -> M::Volatile {
        correct(durable, out)
    }

    /// Changes an input before the correct machine gets it. Returns `None` if the mutation has
    /// handled the input itself, or ignores it.
    fn modify_input(
        &self,
        correct: &M,
        state: &mut State<M>,
        input: Input<M>,
        out: &mut Outbox<M>,
    ) -> Option<Input<M>> {
        let _ = (correct, state, out);
        Some(input)
    }

    /// Changes the state and the outputs after the correct machine has handled an input. `before`
    /// is the state in which the correct machine received the input.
    fn modify_output(
        &self,
        correct: &M,
        before: &State<M>,
        state: &mut State<M>,
        outputs: Vec<Output<M>>,
    ) -> Vec<Output<M>> {
        let _ = (correct, before, state);
        outputs
    }

    /// Whether [`Mutation::modify_output`] may change anything. Returning false skips that
    /// hook, and saves a copy of the state in every step.
    fn modifies_outputs(&self) -> bool {
        true
    }

    /// Whether the bug acts on messages that the correct machine ignores. A model with such a bug
    /// does not drop messages as obsolete.
    fn reads_obsolete_messages(&self) -> bool {
        false
    }

    /// The delay of a timer: see [`Machine::delay`]. If a machine has several mutations, the
    /// outermost one that changes the delay decides.
    fn delay(&self, correct: &M, timer: &M::Timer) -> Range<Duration> {
        correct.delay(timer)
    }

    /// Overrides the local invariant, `Machine::holds`. The default is `None`, whose meaning
    /// depends on the kind of mutation. For a bound, the invariant of the correct machine
    /// applies. For a bug, the invariant is switched off, so that the model's own properties must
    /// catch the bug.
    fn holds(&self, correct: &M, state: &State<M>) -> Option<bool> {
        let _ = (correct, state);
        None
    }
}

/// A correct machine or one with a seeded bug, with or without bounds. All of these have one type,
/// so that the same code can build their models.
#[derive(Clone)]
pub struct Variant<M: Machine> {
    correct: M,
    layers: Vec<Layer<M>>,
}

/// One mutation of a machine. In a list of layers, the last one is the outermost.
#[derive(Clone)]
enum Layer<M: Machine> {
    Bug(Arc<dyn Mutation<M>>),
    /// A bound, with its description.
    Bound(Arc<dyn Mutation<M>>, Arc<str>),
    /// A bound that does nothing while bounds are lifted, with its description.
    Liftable(Arc<dyn Mutation<M>>, Arc<str>),
}

impl<M: Machine> Variant<M> {
    /// Wraps the correct machine, without a bug and without bounds.
    pub fn correct(machine: M) -> Self {
        Self {
            correct: machine,
            layers: Vec::new(),
        }
    }

    /// Wraps the correct machine, and seeds `bug` into it.
    pub fn buggy(machine: M, bug: impl Mutation<M>) -> Self {
        Self::correct(machine).with_bug(bug)
    }

    /// Wraps the correct machine, and seeds `bug` into it if there is one.
    pub fn with(machine: M, bug: Option<Arc<dyn Mutation<M>>>) -> Self {
        Self {
            correct: machine,
            layers: bug.map(Layer::Bug).into_iter().collect(),
        }
    }

    /// Adds a bug as the innermost layer, so that existing bounds apply to the buggy machine too.
    pub(crate) fn with_bug(mut self, bug: impl Mutation<M>) -> Self {
        self.layers.insert(0, Layer::Bug(Arc::new(bug)));
        self
    }

    /// Adds a bound as the outermost layer. Unlike a bug, a bound stays in force when a trace
    /// compares the buggy machine with the correct machine. `words` says, as a clause for the
    /// verdict, which inputs the bound withholds or what it puts on the disk.
    #[must_use]
    pub fn bounded(mut self, words: &str, bound: impl Mutation<M>) -> Self {
        self.layers
            .push(Layer::Bound(Arc::new(bound), words.into()));
        self
    }

    /// As [`Variant::bounded`], for a bound that a fair suffix or a simulation lifts.
    pub(super) fn liftable(mut self, words: &str, bound: impl Mutation<M>) -> Self {
        self.layers
            .push(Layer::Liftable(Arc::new(bound), words.into()));
        self
    }

    /// Seeds the bugs of this variant into another machine, `correct`. The bounds are not copied.
    #[must_use]
    pub fn seeded_in(&self, correct: M) -> Self {
        let mut layers = self.layers.clone();
        layers.retain(|layer| matches!(layer, Layer::Bug(_)));
        Self { correct, layers }
    }

    /// The underlying correct machine, without bugs and bounds.
    pub fn machine(&self) -> &M {
        &self.correct
    }

    pub(crate) fn machine_mut(&mut self) -> &mut M {
        &mut self.correct
    }

    /// The mutations in force, the outermost last. Within [`as_correct`], bugs are left out.
    fn active(&self) -> Vec<&dyn Mutation<M>> {
        let is_correct = CORRECT.get();
        let layers = self.layers.iter().filter_map(|layer| match layer {
            Layer::Bug(_) if is_correct => {
                HAS_SKIPPED_BUG.set(true);
                None
            }
            Layer::Bug(_) | Layer::Bound(..) | Layer::Liftable(..) => Some(&**layer.change()),
        });
        layers.collect()
    }

    /// The value of the local invariant, if a layer replaces that of the correct machine.
    fn own_invariant(&self, state: &State<M>) -> Option<bool> {
        self.layers.iter().rev().find_map(|layer| match layer {
            Layer::Bug(change) => Some(change.holds(&self.correct, state).unwrap_or(true)),
            Layer::Bound(change, _) | Layer::Liftable(change, _) => {
                change.holds(&self.correct, state)
            }
        })
    }

    fn handle(&self, state: &mut State<Self>, input: Input<M>, out: &mut Outbox<Self>) {
        let mut inner = unwrapped(state);
        let mut outbox = out.nested();
        run(
            &self.correct,
            &self.active(),
            &mut inner,
            input,
            &mut outbox,
        );
        state.durable = inner.durable;
        state.volatile = inner.volatile;
        pass(outbox, out);
    }
}

/// Handles an input as the correct machine would with one mutation. Unlike a [`Variant`], this
/// keeps the machine's own type, which a node of a real cluster needs.
pub fn handle_mutated<M: Machine>(
    correct: &M,
    mutation: &dyn Mutation<M>,
    state: &mut State<M>,
    input: Input<M>,
    out: &mut Outbox<M>,
) {
    run(correct, &[mutation], state, input, out);
}

/// Handles an input by passing it through `layers`, outermost first, to the correct machine.
fn run<M: Machine>(
    correct: &M,
    layers: &[&dyn Mutation<M>],
    state: &mut State<M>,
    input: Input<M>,
    out: &mut Outbox<M>,
) {
    let Some((outermost, rest)) = layers.split_last() else {
        return handle(correct, state, input, out);
    };
    let Some(input) = outermost.modify_input(correct, state, input, out) else {
        return;
    };
    if !outermost.modifies_outputs() {
        return run(correct, rest, state, input, out);
    }
    let before = state.clone();
    let mut inner = out.nested();
    run(correct, rest, state, input, &mut inner);
    let outputs = inner.drain().collect();
    for output in outermost.modify_output(correct, &before, state, outputs) {
        out.push(output);
    }
}

/// Boots the correct machine through `layers`, outermost first.
fn start<M: Machine>(
    correct: &M,
    layers: &[&dyn Mutation<M>],
    durable: &mut M::Durable,
    out: &mut Outbox<M>,
) -> M::Volatile {
    match layers.split_last() {
        Some((outermost, rest)) => {
            let inner =
                |durable: &mut M::Durable, out: &mut Outbox<M>| start(correct, rest, durable, out);
            outermost.boot(&inner, durable, out)
        }
        None => correct.boot(durable, out),
    }
}

fn pass<M: Machine>(mut from: Outbox<M>, to: &mut Outbox<Variant<M>>) {
    for output in from.drain() {
        to.push(match output {
            Output::Send { to, message } => Output::Send { to, message },
            Output::SetTimer(timer) => Output::SetTimer(timer),
            Output::CancelTimer(timer) => Output::CancelTimer(timer),
            Output::Event(event) => Output::Event(event),
        });
    }
}

impl<M: Machine> Machine for Variant<M> {
    type Call = M::Call;
    type Message = M::Message;
    type Timer = M::Timer;
    type Event = M::Event;
    type Durable = M::Durable;
    type Volatile = M::Volatile;

    fn boot(&self, durable: &mut M::Durable, out: &mut Outbox<Self>) -> M::Volatile {
        for layer in &self.layers {
            match layer {
                Layer::Bug(_) => {}
                Layer::Liftable(..) if LIFTED.get() => {}
                Layer::Bound(_, words) | Layer::Liftable(_, words) => announce(words),
            }
        }
        let mut outbox = out.nested();
        let volatile = start(&self.correct, &self.active(), durable, &mut outbox);
        pass(outbox, out);
        volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: M::Call, out: &mut Outbox<Self>) {
        self.handle(state, Input::Call(call), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: M::Message,
        out: &mut Outbox<Self>,
    ) {
        self.handle(state, Input::Message { from, message }, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: M::Timer, out: &mut Outbox<Self>) {
        self.handle(state, Input::Timer(timer), out);
    }

    fn delay(&self, timer: &M::Timer) -> Range<Duration> {
        let unchanged = self.correct.delay(timer);
        // Every layer is asked, because a bound that leaves delays alone must not hide the delay of
        // a seeded bug beneath it.
        let layers = self.active().into_iter().rev();
        let mut delays = layers.map(|layer| layer.delay(&self.correct, timer));
        let changed = delays.find(|delay| *delay != unchanged);
        changed.unwrap_or(unchanged)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let state = unwrapped(state);
        self.own_invariant(&state)
            .unwrap_or_else(|| self.correct.holds(&state))
    }

    fn still_holds(&self, before: &Self::Durable, after: &State<Self>) -> bool {
        let after = unwrapped(after);
        self.own_invariant(&after)
            .unwrap_or_else(|| self.correct.still_holds(before, &after))
    }

    fn call_id(call: &M::Call) -> Option<CallId> {
        M::call_id(call)
    }

    fn answered(event: &M::Event) -> Option<(CallId, Answer<()>)> {
        M::answered(event)
    }
}

/// Copies a variant's state into the state type of the correct machine.
fn unwrapped<M: Machine>(state: &State<Variant<M>>) -> State<M> {
    State {
        durable: state.durable.clone(),
        volatile: state.volatile.clone(),
    }
}

impl<M: Machine> Layer<M> {
    fn change(&self) -> &Arc<dyn Mutation<M>> {
        let (Self::Bug(change) | Self::Bound(change, _) | Self::Liftable(change, _)) = self;
        change
    }
}

impl<M: Machine> fmt::Debug for Variant<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut tuple = f.debug_tuple("Variant");
        tuple.field(&self.correct);
        for layer in &self.layers {
            tuple.field(layer.change());
        }
        tuple.finish()
    }
}

/// Two variants are equal if their machines are equal and they share the same layers, by pointer.
impl<M: Machine> PartialEq for Variant<M> {
    fn eq(&self, other: &Self) -> bool {
        let same = |(one, other): (&Layer<M>, &Layer<M>)| Arc::ptr_eq(one.change(), other.change());
        self.correct == other.correct
            && self.layers.len() == other.layers.len()
            && self.layers.iter().zip(&other.layers).all(same)
    }
}

impl<M: Machine> Eq for Variant<M> {}

impl<M: Machine> Hash for Variant<M> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.correct.hash(state);
    }
}

/// A function that wraps a correct machine for a model: either [`Variant::correct`], or a function
/// that seeds a bug.
pub type Make<'a, M> = &'a (dyn Fn(M) -> Variant<M> + Sync);
