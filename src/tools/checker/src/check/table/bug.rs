//! A seeded bug: a deliberate mistake, written as closures around the correct handlers.

use std::fmt;
use std::ops::Range;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::{Input, Machine, NodeId, Outbox, Output, State, handle};

use crate::variant::Mutation;

/// A deliberate mistake in a machine. A [table](crate::check::Table::bug) declares one, together
/// with the property that it breaks. `T` is that table, or `()` for a bug on its own.
///
/// A bug changes what goes into the correct machine (`on_call`, `on_message`, `on_timer`), what
/// comes out of it (`after_step`), how it boots, or its settings (`set`). Closures of one kind run
/// in the order in which they are given. A trace marks each step in which the bug acts.
#[must_use = "a bug is checked only once `.breaks(..)` names its property"]
pub struct Bug<M: Machine, T = ()> {
    pub(super) parts: Box<Parts<M>>,
    pub(super) table: T,
}

/// All of a [`Bug`] but its table.
#[derive(Clone)]
pub(super) struct Parts<M: Machine> {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) declared_at: &'static Location<'static>,
    /// The argument of [`Bug::changes`].
    pub(super) function: Option<&'static str>,
    pub(super) settings: Vec<Setting<M>>,
    pub(super) reads_obsolete_messages: bool,
    before_boot: Vec<Arc<dyn Fn(&mut M::Durable) + Send + Sync>>,
    after_boot: Vec<Arc<dyn Fn(&mut Booted<'_, M>) + Send + Sync>>,
    before: Vec<Arc<dyn Fn(&mut Before<'_, M>, &mut Input<M>) -> Handling + Send + Sync>>,
    after: Vec<Arc<dyn Fn(&mut After<'_, M>) + Send + Sync>>,
    delay: Option<Arc<dyn Fn(&M, &M::Timer) -> Range<Duration> + Send + Sync>>,
    invariant: Option<Arc<dyn Fn(&M, &State<M>) -> bool + Send + Sync>>,
}

impl<M: Machine> Parts<M> {
    /// This is compiled once for each machine, and not for each of its bugs.
    #[inline(never)]
    fn add_before(
        &mut self,
        change: Box<dyn Fn(&mut Before<'_, M>, &mut Input<M>) -> Handling + Send + Sync>,
    ) {
        self.before.push(change.into());
    }
}

/// A change of a machine's settings.
pub(super) type Setting<M> = Arc<dyn Fn(&mut M) + Send + Sync>;

/// Whether the correct machine gets an input. A closure that returns `()` passes every input on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    /// The correct machine handles the input, with any changes that the bug has made to it.
    Pass,
    /// The bug has dropped the input, or has handled it itself.
    Ignore,
}

impl Handling {
    /// [`Handling::Ignore`] if `condition` is true, and otherwise [`Handling::Pass`].
    pub fn ignore_if(condition: bool) -> Self {
        if condition { Self::Ignore } else { Self::Pass }
    }
}

impl From<()> for Handling {
    fn from((): ()) -> Self {
        Self::Pass
    }
}

/// A node that is about to handle an input.
pub struct Before<'a, M: Machine> {
    /// The correct machine.
    pub machine: &'a M,
    /// The node's state.
    pub state: &'a mut State<M>,
    /// The outputs of the step so far.
    pub out: &'a mut Outbox<M>,
}

impl<M: Machine> Before<'_, M> {
    /// Lets the correct machine handle `input` now, and holds its outputs back. This is for a bug
    /// that needs both the input and the result. It then [outputs](Self::output) what it likes, and
    /// returns [`Handling::Ignore`].
    #[must_use = "pass the outputs to `output`, or they are lost"]
    pub fn run(&mut self, input: Input<M>) -> Vec<Output<M>> {
        let mut inner = self.out.nested();
        handle(self.machine, self.state, input, &mut inner);
        inner.drain().collect()
    }

    /// Adds to the outputs of the step.
    pub fn output(&mut self, outputs: Vec<Output<M>>) {
        outputs.into_iter().for_each(|one| self.out.push(one));
    }
}

/// A node whose correct machine has just handled an input.
pub struct After<'a, M: Machine> {
    /// The correct machine.
    pub machine: &'a M,
    /// The state in which the correct machine got the input.
    pub before: &'a State<M>,
    /// The state that it has left.
    pub state: &'a mut State<M>,
    /// Its outputs.
    pub outputs: &'a mut Vec<Output<M>>,
}

/// A node whose correct machine has just booted.
pub struct Booted<'a, M: Machine> {
    /// The disk from which it has booted.
    pub before: &'a M::Durable,
    /// The disk.
    pub durable: &'a mut M::Durable,
    /// The memory.
    pub volatile: &'a mut M::Volatile,
    /// The outputs of the boot.
    pub outputs: &'a mut Vec<Output<M>>,
}

impl<M: Machine> Bug<M> {
    /// A bug that changes nothing yet. `name` is for the command line, and `about` describes the
    /// mistake in a clause. A counterexample shows the statement that has this call.
    #[track_caller]
    pub fn new(name: &'static str, about: &'static str) -> Self {
        let parts = Box::new(Parts {
            name,
            about,
            declared_at: Location::caller(),
            function: None,
            settings: Vec::new(),
            reads_obsolete_messages: false,
            before_boot: Vec::new(),
            after_boot: Vec::new(),
            before: Vec::new(),
            after: Vec::new(),
            delay: None,
            invariant: None,
        });
        Self { parts, table: () }
    }

    /// The name on the command line.
    pub fn name(&self) -> &'static str {
        self.parts.name
    }

    /// The mistake, as a clause.
    pub fn about(&self) -> &'static str {
        self.parts.about
    }

    /// True unless the bug is only a wrong setting, or a fault that the model adds.
    pub(super) fn has_code(&self) -> bool {
        let parts = &self.parts;
        !(parts.before_boot.is_empty()
            && parts.after_boot.is_empty()
            && parts.before.is_empty()
            && parts.after.is_empty()
            && parts.delay.is_none()
            && parts.invariant.is_none())
    }
}

impl<M: Machine, T> Bug<M, T> {
    /// Gives the bug another name and description, to check it in a further model.
    pub fn named(mut self, name: &'static str, about: &'static str) -> Self {
        self.parts.name = name;
        self.parts.about = about;
        self
    }

    /// Names the correct function in which a programmer would make this mistake. A counterexample
    /// shows it beside the bug. The path begins at the [source](crate::check::Suite::source) of the
    /// suite, as in `on_store`, `Log::append`, `election::on_vote` or `super::lease::on_grant`.
    /// After `self::`, it begins at the module that declares the suite. To mark the lines that name
    /// a variable, end the path with it, as in `on_vote#is_newer`.
    pub fn changes(mut self, function: &'static str) -> Self {
        self.parts.function = Some(function);
        self
    }

    /// Gives every machine a wrong setting, such as a small quorum. Traces mark each step in which
    /// a node with the right setting would act otherwise.
    pub fn set(mut self, change: impl Fn(&mut M) + Send + Sync + 'static) -> Self {
        self.parts.settings.push(Arc::new(change));
        self
    }

    /// Changes the disk before each boot, for example to lose a field.
    pub fn before_boot(mut self, change: impl Fn(&mut M::Durable) + Send + Sync + 'static) -> Self {
        self.parts.before_boot.push(Arc::new(change));
        self
    }

    /// Changes the result of each boot.
    pub fn after_boot(
        mut self,
        change: impl Fn(&mut Booted<'_, M>) + Send + Sync + 'static,
    ) -> Self {
        self.parts.after_boot.push(Arc::new(change));
        self
    }

    /// Sees each input before the correct machine does, and may change it or the state.
    pub fn on_input<H: Into<Handling>>(
        mut self,
        change: impl Fn(&mut Before<'_, M>, &mut Input<M>) -> H + Send + Sync + 'static,
    ) -> Self {
        let change = move |node: &mut Before<'_, M>, input: &mut _| change(node, input).into();
        self.parts.add_before(Box::new(change));
        self
    }

    /// As [`Bug::on_input`], for client requests.
    pub fn on_call<H: Into<Handling>>(
        self,
        change: impl Fn(&mut Before<'_, M>, &mut M::Call) -> H + Send + Sync + 'static,
    ) -> Self {
        self.on_input(move |node, input| match input {
            Input::Call(call) => change(node, call).into(),
            Input::Message { .. } | Input::Timer(_) => Handling::Pass,
        })
    }

    /// As [`Bug::on_input`], for messages. The closure gets the sender too.
    pub fn on_message<H: Into<Handling>>(
        self,
        change: impl Fn(&mut Before<'_, M>, NodeId, &mut M::Message) -> H + Send + Sync + 'static,
    ) -> Self {
        self.on_input(move |node, input| match input {
            Input::Message { from, message } => change(node, *from, message).into(),
            Input::Call(_) | Input::Timer(_) => Handling::Pass,
        })
    }

    /// As [`Bug::on_input`], for timers.
    pub fn on_timer<H: Into<Handling>>(
        self,
        change: impl Fn(&mut Before<'_, M>, &mut M::Timer) -> H + Send + Sync + 'static,
    ) -> Self {
        self.on_input(move |node, input| match input {
            Input::Timer(timer) => change(node, timer).into(),
            Input::Call(_) | Input::Message { .. } => Handling::Pass,
        })
    }

    /// Changes the state and the outputs after each input that the bug has passed on.
    pub fn after_step(
        mut self,
        change: impl Fn(&mut After<'_, M>) + Send + Sync + 'static,
    ) -> Self {
        self.parts.after.push(Arc::new(change));
        self
    }

    /// Replaces [`Machine::delay`]. The closure gets the correct machine.
    pub fn delays(
        mut self,
        delay: impl Fn(&M, &M::Timer) -> Range<Duration> + Send + Sync + 'static,
    ) -> Self {
        self.parts.delay = Some(Arc::new(delay));
        self
    }

    /// Gives the buggy machine a local invariant, such as [`Machine::holds`]. By default it has
    /// none, so that the properties of the model must catch the bug.
    pub fn with_invariant(
        mut self,
        holds: impl Fn(&M, &State<M>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.parts.invariant = Some(Arc::new(holds));
        self
    }

    /// Says that the bug acts on messages which the correct machine ignores. Its model then drops
    /// no message as [obsolete](crate::model::ClusterModel::drop_obsolete).
    pub fn reads_obsolete_messages(mut self) -> Self {
        self.parts.reads_obsolete_messages = true;
        self
    }

    /// Moves the bug to another table.
    pub(super) fn of_table<U>(self, table: U) -> (Bug<M, U>, T) {
        let parts = self.parts;
        (Bug { parts, table }, self.table)
    }
}

impl<M: Machine> Clone for Bug<M> {
    fn clone(&self) -> Self {
        let parts = self.parts.clone();
        Self { parts, table: () }
    }
}

impl<M: Machine, T> fmt::Debug for Bug<M, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.parts.name)
    }
}

/// The closures of the bug. Its settings are not part of this, since they change the machine.
impl<M: Machine> Mutation<M> for Bug<M> {
    fn boot(
        &self,
        correct: &dyn Fn(&mut M::Durable, &mut Outbox<M>) -> M::Volatile,
        durable: &mut M::Durable,
        out: &mut Outbox<M>,
    ) -> M::Volatile {
        for change in &self.parts.before_boot {
            change(durable);
        }
        let before = durable.clone();
        let mut inner = out.nested();
        let mut volatile = correct(durable, &mut inner);
        let mut outputs = inner.drain().collect();
        for change in &self.parts.after_boot {
            change(&mut Booted {
                before: &before,
                durable,
                volatile: &mut volatile,
                outputs: &mut outputs,
            });
        }
        outputs.into_iter().for_each(|output| out.push(output));
        volatile
    }

    fn modify_input(
        &self,
        machine: &M,
        state: &mut State<M>,
        mut input: Input<M>,
        out: &mut Outbox<M>,
    ) -> Option<Input<M>> {
        let mut node = Before {
            machine,
            state,
            out,
        };
        let mut changes = self.parts.before.iter();
        let is_passed = changes.all(|change| change(&mut node, &mut input) == Handling::Pass);
        is_passed.then_some(input)
    }

    fn modify_output(
        &self,
        machine: &M,
        before: &State<M>,
        state: &mut State<M>,
        mut outputs: Vec<Output<M>>,
    ) -> Vec<Output<M>> {
        for change in &self.parts.after {
            change(&mut After {
                machine,
                before,
                state,
                outputs: &mut outputs,
            });
        }
        outputs
    }

    fn modifies_outputs(&self) -> bool {
        !self.parts.after.is_empty()
    }

    fn reads_obsolete_messages(&self) -> bool {
        self.parts.reads_obsolete_messages
    }

    fn delay(&self, machine: &M, timer: &M::Timer) -> Range<Duration> {
        match &self.parts.delay {
            Some(delay) => delay(machine, timer),
            None => machine.delay(timer),
        }
    }

    fn holds(&self, machine: &M, state: &State<M>) -> Option<bool> {
        let invariant = self.parts.invariant.as_ref();
        invariant.map(|holds| holds(machine, state))
    }
}
