#![doc = include_str!("../README.md")]
//! # By value outside, `&mut` inside
//!
//! [`step`] takes a state by value and returns the next state. Handlers instead take `&mut` and may
//! return early. The two forms are equivalent: the `Hash` bound on every state excludes cells and
//! atomics, so a handler can do nothing through its exclusive reference that it could not do with a
//! moved value.
//!
//! # Why a step may be treated as atomic
//!
//! A real crash can happen anywhere: before the disk write, during the write, after the write but
//! before the messages leave, or between two messages. The checker crashes a node only *between*
//! steps. This misses no behaviour, because of the order that [`Sealed`] enforces:
//!
//! 1. Outputs leave in the order of the steps, and only after the changes that they depend on are
//!    durable.
//! 2. So the disk of a crashed node holds a prefix of its steps, and every output that anyone saw
//!    belongs to that prefix.
//! 3. The steps after that prefix left no trace, exactly as if their inputs had been lost.
//! 4. Some outputs of the last steps in the prefix may not have been sent, exactly as if the
//!    network had lost them.
//!
//! The checker's network may lose any message at any time, so each such crash is equivalent to an
//! execution in which the node crashes between two steps. For the same reason, the adapter may
//! group many steps into one flush. The argument assumes a disk that keeps the writes that it has
//! acknowledged. In a model whose disks lose such writes, the checker finds violations of the
//! properties that depend on them.
//!
//! # Time and randomness
//!
//! Time reaches a machine only through *the order in which its timers fire*. A timer is an
//! identifier that is either set or not set; no state holds an instant or a tick. The checker tries
//! every order, while the adapter draws delays from [`Machine::delay`].
//!
//! Randomness reaches a machine only through [`Outbox::choose`]. The checker tries every outcome,
//! while the adapter draws one from its [`Coins`].

// Keeps I/O out of this crate. It still needs a target with `std`, because `im` does.
#![no_std]

extern crate alloc;
#[cfg(test)]
#[macro_use]
extern crate std;

mod coins;
mod collections;
mod data;
#[doc(hidden)]
pub mod derive_support;
pub mod encoding;
mod origins;
pub mod parts;
pub mod protocol;
mod quorum;
pub mod signatures;

use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt::{self, Debug, Display};
use core::hash::Hash;
use core::ops::Range;
use core::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use coins::{Choice, Coins};
pub use collections::{
    Element, Map, MapChange, MapIter, NodeSet, NodeSetIter, Seq, SeqChange, SeqIter,
};
pub use data::Data;
pub use encoding::Codec;
pub use origins::{Origin, Origins};
#[doc(hidden)]
pub use quorate_machine_derive::DataByFields;
pub use quorate_machine_derive::Durable;
pub use quorum::{QuorumError, Quorums};
pub use signatures::{Signature, Signed};

/// Identifies a node.
///
/// A [`NodeSet`] is a 64-bit mask, so protocols that use one give their members the ids 0 to 63.
/// Larger ids are for nodes that are never put into such a set, such as short-lived clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// Prints the same short form as [`Display`], which keeps states and traces readable.
impl Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

/// Identifies a request that the local application makes to its node. The application
/// chooses the id, and the event that answers the request carries the same id.
pub type CallId = u64;

/// Plain data that can be cloned, compared, hashed and serialized. Every part of a state or a
/// message must be a `Value`. The trait is implemented for all types that meet its bounds.
pub trait Value:
    Clone + Debug + Ord + Hash + Serialize + DeserializeOwned + Send + Sync + 'static
{
}

impl<T> Value for T where
    T: Clone + Debug + Ord + Hash + Serialize + DeserializeOwned + Send + Sync + 'static
{
}

/// State that survives a crash. The [`Default`] value stands for the empty disk of a first boot.
///
/// A journal stores only what each step has changed. [`state!`] and `#[derive(Durable)]` find the
/// changes of a struct field by field:
///
/// | type of a field | what is written when it changes |
/// |---|---|
/// | [`Map`] | each entry that was added, changed or removed |
/// | [`Seq`] | the new elements, and how many were removed at either end; but see [`Seq::retain`] |
/// | a struct with a default, or another `Durable` type | its own changes |
/// | anything else, such as a number, an enum, an `Option`, a `Vec` or a `BTreeMap` | its whole value |
///
/// ```
/// use quorate_machine::{Durable, Map, state};
///
/// state! { #[derive(Default)] struct Disk { term: u64, values: Map<u32, char> } }
///
/// let old = Disk { term: 1, values: (0..10_000).map(|key| (key, 'a')).collect() };
/// let mut new = old.clone();
/// new.values.insert(7, 'b');
/// assert_eq!(format!("{:?}", new.changes_since(&old)), "[values(Insert(7, 'b'))]");
/// ```
///
/// So keep what grows in a `Map` or a `Seq`. Every step copies the durable state, which costs
/// nothing for these two. The value of an entry is written whole, so prefer `Map<(K, u64), V>` to
/// `Map<K, Seq<V>>`.
///
/// A value has changed if `==` or [its encoding](encoding::is_identical) says so. So an update is
/// stored even if the value's `PartialEq` compares only an id.
///
/// A field with `#[serde(with = ..)]` is also written whole, and so is a struct that serde converts
/// to another type, of which it skips a field, or that has a `#[repr]`. A field whose type has a
/// generic parameter is written whole unless that type is spelled `Map` or `Seq`, or the
/// field is marked `#[durable(nested)]`.
///
/// A deployed node stores the changes [by name](encoding), after the default from which they began.
/// So the next release may reorder the fields, change their defaults, add one with
/// `#[serde(default)]`, or turn a `Vec` into a `Seq`. If an edit would lose data, the node names
/// the field and does not start.
///
/// # Implementing it by hand
///
/// This pays only if recovery can compute one part of the state from another, as Raft computes a
/// snapshot from its log.
///
/// An implementation must obey two rules, which the checker tests at every step that it explores:
///
/// 1. If a node's durable state is `old` and later `new`, then applying the changes of
///    `new.changes_since(&old)` to `old`, in order, gives `new`.
/// 2. Applying the changes of `new.changes_since(&Self::default())` to the default value also gives
///    `new`. The adapter relies on this rule to compact its journal (write-ahead log).
#[diagnostic::on_unimplemented(message = "declare `{Self}` inside `state! {{ .. }}` with \
    `#[derive(Default)]`, or derive `Durable` for it")]
pub trait Durable: Value + Default {
    /// One change of the state, in the form in which it is written to the journal.
    type Change: Value;

    /// Returns the changes that turn `older`, an earlier state of the same node, into `self`. The
    /// result is empty if nothing changed.
    fn changes_since(&self, older: &Self) -> Vec<Self::Change>;

    /// Passes the changes since the default value to `visit`, as a journal does to write a
    /// snapshot. By default all of them are in memory at once, with a copy of every value.
    fn into_changes(self, visit: &mut dyn FnMut(Self::Change)) {
        let changes = self.changes_since(&Self::default());
        // The node goes on changing its own state, which shares memory with this one. A value that
        // it replaces is freed only once nothing here refers to it.
        drop(self);
        changes.into_iter().for_each(visit);
    }

    /// True for a change that replaces so much that a journal had better write the whole state
    /// anew, which it does [piece by piece](Durable::into_changes).
    fn is_bulky(change: &Self::Change) -> bool {
        let _ = change;
        false
    }

    /// True while later changes may rely on earlier ones whose content this value no longer has,
    /// such as the first pieces of an incoming snapshot. A journal is not compacted meanwhile.
    fn needs_journal(&self) -> bool {
        false
    }

    /// Applies one change. This must not panic on any change, since a damaged disk may supply it.
    fn apply(&mut self, change: Self::Change);
}

/// A type without values, for a machine that has no timers or no durable changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Never {}

/// One node of a protocol, as a deterministic state machine. `self` is the node's fixed
/// configuration, which is not part of its [`State`].
///
/// Every input is legal. A handler must never panic, whatever it receives and whoever sent it; it
/// should ignore inputs that it cannot use. The checker reports a panic as a counterexample.
pub trait Machine: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// A request that the local application makes to this node, such as a read or a write.
    type Call: Value;
    /// A message between nodes.
    type Message: Value;
    /// Identifies a timer. Each timer is either set or not set; setting a timer that is already set
    /// only restarts its delay.
    type Timer: Value;
    /// An event that the node reports to the application or to observers, such as the reply to a
    /// client request, a decision or an election.
    type Event: Value;
    /// The state that survives a crash. Handlers simply modify it: a step's changes are written to
    /// disk before that step's messages and events are released, so there is no `save` to call.
    type Durable: Durable;
    /// The state that is kept only in memory, and is lost in a crash.
    type Volatile: Value;

    /// The checks with which a deployed node encodes its messages and durable changes.
    const CODEC: Codec = Codec::Checked;

    /// Starts the node from its durable state, and returns its initial volatile state.
    ///
    /// The first boot is treated as recovery from an empty disk, so there is only one way to start.
    /// As in every step, changes to the durable state (such as a new incarnation number) are
    /// persisted before any message leaves. No timer is set when this method is called.
    fn boot(&self, durable: &mut Self::Durable, out: &mut Outbox<Self>) -> Self::Volatile;

    /// Handles a request from the local application.
    fn on_call(&self, state: &mut State<Self>, call: Self::Call, out: &mut Outbox<Self>);

    /// Handles a message from the node `from`. The message may be arbitrarily old, or a duplicate.
    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Self::Message,
        out: &mut Outbox<Self>,
    );

    /// Handles a timer that has fired. The timer is no longer set, so a periodic timer must be set
    /// again here.
    fn on_timer(&self, state: &mut State<Self>, timer: Self::Timer, out: &mut Outbox<Self>);

    /// Returns the range of delays between setting `timer` and its firing: at least `start` and
    /// less than `end`.
    ///
    /// The adapter draws each delay from this range. The checker uses the range to schedule timers
    /// when it checks liveness after faults have ended. When it checks safety, it ignores the range
    /// and lets a timer fire at any time.
    fn delay(&self, timer: &Self::Timer) -> Range<Duration>;

    /// Returns true if `state` satisfies the node's local invariant, as every reachable state must.
    /// The default accepts every state. Models and simulations check the invariant after every
    /// step.
    ///
    /// A deployed node checks it when it boots, and before it persists a batch of steps. It spends
    /// about 20 µs for each batch on that at most, plus 1% of its time. So an invariant may walk
    /// the whole state, but a busy node with a large state then checks only some of its batches.
    fn holds(&self, state: &State<Self>) -> bool {
        let _ = state;
        true
    }

    /// Returns true if the invariant holds in `after`, assuming that it held in an earlier state of
    /// the same node, whose durable part was `before`. The adapter calls this method in place of
    /// [`Machine::holds`] after a batch, within the same budget. It keeps no earlier volatile
    /// state, so that handlers change that part in place.
    ///
    /// The default calls `holds`. Override it to compare the two states, or to look only at what
    /// has changed (see [`Map::changed_since`](crate::Map::changed_since)), so that the check stays
    /// cheap enough for every batch.
    fn still_holds(&self, before: &Self::Durable, after: &State<Self>) -> bool {
        let _ = before;
        self.holds(after)
    }

    /// If the node cannot go on from `state` for a known reason, such as a command that this
    /// release cannot read, tells an operator what to do. The default is `None`.
    ///
    /// A deployed node asks this before it persists each batch, and stops if there is advice. So
    /// this must be cheap, and must return `None` for a healthy state.
    fn remedy(&self, state: &State<Self>) -> Option<String> {
        let _ = state;
        None
    }

    /// If the node runs but cannot serve its clients from `state`, says why, and what an operator
    /// can do. The command `status` then fails with this text. The default is `None`.
    fn obstacle(&self, state: &State<Self>) -> Option<String> {
        let _ = state;
        None
    }

    /// The timer whose handler prepares a clean stop, or `None`, the default, if the node is ready
    /// to stop in `state`. The handler might save what is only in memory, or hand over a role.
    ///
    /// A deployed node that is told to stop takes no new client requests, and fires this timer
    /// after each batch of steps. It stops as soon as there is none, or after a second. To check a
    /// clean stop, let a model set the timer: the stop is then a crash that follows its handler.
    fn stop_timer(&self, state: &State<Self>) -> Option<Self::Timer> {
        let _ = state;
        None
    }

    /// The id by which an event will answer `call`. By default no event does, so nobody waits.
    fn call_id(call: &Self::Call) -> Option<CallId> {
        let _ = call;
        None
    }

    /// The client request that `event` answers, if it answers one, and whether that request has
    /// taken effect. The reply itself stays in the event.
    ///
    /// The clients of models, of simulations and of a deployed node all learn the outcome of a
    /// request from this method. The reply, or the reason for a refusal, is for each of them to
    /// translate.
    fn answered(event: &Self::Event) -> Option<(CallId, protocol::Answer<()>)> {
        let _ = event;
        None
    }
}

/// The whole state of one node, apart from its timers, which the adapter or the checker tracks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct State<M: Machine> {
    /// The part that survives a crash.
    pub durable: M::Durable,
    /// The part that is lost in a crash.
    pub volatile: M::Volatile,
}

// A derived order would require one of the machine too.
impl<M: Machine> Ord for State<M> {
    fn cmp(&self, other: &Self) -> Ordering {
        (&self.durable, &self.volatile).cmp(&(&other.durable, &other.volatile))
    }
}

impl<M: Machine> PartialOrd for State<M> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// An input that makes a node take a step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Input<M: Machine> {
    /// The local application makes a request.
    Call(M::Call),
    /// A message arrives.
    Message {
        /// The node that sent the message.
        from: NodeId,
        /// The message that arrived.
        message: M::Message,
    },
    /// A timer fires, and is no longer set.
    Timer(M::Timer),
}

/// An effect of a step outside the node's state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Output<M: Machine> {
    /// Sends a message to a node. The network may lose, delay, reorder or duplicate the message.
    Send {
        /// The node to which the message is addressed.
        to: NodeId,
        /// The message to send.
        message: M::Message,
    },
    /// Sets the timer to fire once. If the timer is already set, its delay restarts.
    SetTimer(M::Timer),
    /// Cancels the timer, if it is set.
    CancelTimer(M::Timer),
    /// Reports an event to the application or to observers.
    Event(M::Event),
}

/// Collects the outputs of a handler, in order, and answers its random choices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outbox<M: Machine> {
    outputs: Vec<Output<M>>,
    coins: Option<Coins>,
    origins: Option<Origins>,
}

/// An empty outbox for a machine that never calls [`Outbox::choose`].
impl<M: Machine> Default for Outbox<M> {
    fn default() -> Self {
        Self {
            outputs: Vec::new(),
            coins: None,
            origins: None,
        }
    }
}

impl<M: Machine> Outbox<M> {
    /// Sends `message` to one node.
    #[track_caller]
    pub fn send(&mut self, to: NodeId, message: M::Message) {
        if let Some(origins) = &self.origins {
            origins.record(Some(to), &message);
        }
        self.outputs.push(Output::Send { to, message });
    }

    /// Sends `message` to each of `nodes`.
    #[track_caller]
    pub fn broadcast(&mut self, nodes: impl IntoIterator<Item = NodeId>, message: &M::Message) {
        for to in nodes {
            self.send(to, message.clone());
        }
    }

    /// Sets a timer to fire once. If the timer is already set, its delay restarts.
    pub fn set_timer(&mut self, timer: M::Timer) {
        self.outputs.push(Output::SetTimer(timer));
    }

    /// Cancels a timer. Does nothing if the timer is not set.
    pub fn cancel_timer(&mut self, timer: M::Timer) {
        self.outputs.push(Output::CancelTimer(timer));
    }

    /// Reports an event, such as the reply to a client request, to the application or to observers.
    #[track_caller]
    pub fn emit(&mut self, event: M::Event) {
        if let Some(origins) = &self.origins {
            origins.record(None, &event);
        }
        self.outputs.push(Output::Event(event));
    }

    /// Returns a random number below `outcomes`, or 0 if `outcomes` is 0. The checker makes one
    /// transition for each outcome.
    ///
    /// # Panics
    ///
    /// If the outbox has no [`Coins`]. The checker and the adapter always supply them, but a
    /// machine that wraps this one must pass them on with [`Outbox::nested`]. A fixed outcome
    /// instead of the panic would let the checker miss all the others.
    pub fn choose(&mut self, outcomes: usize) -> usize {
        let coins = self.coins.as_ref().expect(
            "`choose` needs coins: take the step with `Coins::step`, and make the outbox of a \
             wrapped machine with `Outbox::nested`",
        );
        coins.choose(outcomes)
    }

    /// Makes the outbox record where its messages and events come from, or with `None` stop that.
    #[must_use]
    pub fn with_origins(self, origins: Option<Origins>) -> Self {
        Self { origins, ..self }
    }

    /// Creates an empty outbox with the same coins and the same record of [`Origins`], for a
    /// machine that this one wraps.
    pub fn nested<N: Machine>(&self) -> Outbox<N> {
        Outbox {
            outputs: Vec::new(),
            coins: self.coins.clone(),
            origins: self.origins.clone(),
        }
    }

    /// Appends a ready-made output. A machine that wraps others uses this to pass their outputs on.
    pub fn push(&mut self, output: Output<M>) {
        self.outputs.push(output);
    }

    /// Removes and returns all outputs, in order. A machine that wraps others uses this to
    /// translate their outputs into its own.
    pub fn drain(&mut self) -> impl Iterator<Item = Output<M>> + use<M> {
        core::mem::take(&mut self.outputs).into_iter()
    }
}

/// The result of one input: the next state, and the outputs, which are withheld until the step's
/// changes are durable.
#[must_use = "a step that is dropped never happened"]
#[derive(Debug, PartialEq, Eq)]
pub struct Step<M: Machine> {
    /// The next state. The node may continue from it at once, in memory.
    pub state: State<M>,
    /// The changes to persist, and the outputs that wait for them.
    pub sealed: Sealed<M>,
}

/// Changes of the durable state, and the outputs that depend on them. The outputs are released only
/// by [`Sealed::persist`], so that no node announces what a crash could undo.
///
/// `Sealed` is deliberately not `Clone`, since a copy would let a caller take the outputs without
/// persisting the changes.
#[must_use = "outputs leave by `persist` alone; dropping them loses messages, which is safe, and \
    replies"]
#[derive(Debug, PartialEq, Eq)]
pub struct Sealed<M: Machine> {
    changes: Vec<<M::Durable as Durable>::Change>,
    outputs: Vec<Output<M>>,
}

impl<M: Machine> Sealed<M> {
    /// True if there is nothing to persist.
    pub fn is_clean(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the outputs that concern timers, [`Output::SetTimer`] and [`Output::CancelTimer`],
    /// in order.
    ///
    /// These outputs may take effect before the changes are durable, because no other node can see
    /// a timer and a crash clears all timers. If such a timer fires before the write completes, the
    /// outputs of the resulting step still wait for the changes of this step.
    pub fn timers(&self) -> impl Iterator<Item = &Output<M>> {
        self.outputs.iter().filter(|output| match output {
            Output::SetTimer(_) | Output::CancelTimer(_) => true,
            Output::Send { .. } | Output::Event(_) => false,
        })
    }

    /// Appends the changes and outputs of a *later* step of the same node, so that one write
    /// persists both steps (group commit).
    pub fn join(&mut self, later: Self) {
        self.changes.extend(later.changes);
        self.outputs.extend(later.outputs);
    }

    /// Passes the changes to `write`, in order, and returns the outputs if `write` succeeds.
    ///
    /// The changes must be durable when `write` returns. If there are no changes, `write` is not
    /// called. A node's `Sealed` values must be persisted in the order of their steps.
    ///
    /// # Errors
    ///
    /// Returns the error of `write`. The outputs are then lost and the content of the disk is
    /// unknown, so the node must stop and boot from its disk. The node must not continue from the
    /// state in memory.
    pub fn persist<E>(
        self,
        write: impl FnOnce(&[<M::Durable as Durable>::Change]) -> Result<(), E>,
    ) -> Result<Vec<Output<M>>, E> {
        if !self.changes.is_empty() {
            write(&self.changes)?;
        }
        Ok(self.outputs)
    }
}

/// Starts a node from its durable state. Pass the [`Default`] value if the disk is empty. For a
/// machine that makes random choices, use [`Coins::boot`].
pub fn boot<M: Machine>(machine: &M, durable: M::Durable) -> Step<M> {
    boot_into(Outbox::default(), machine, durable)
}

fn boot_into<M: Machine>(mut out: Outbox<M>, machine: &M, durable: M::Durable) -> Step<M> {
    let mut booted = durable.clone();
    let volatile = machine.boot(&mut booted, &mut out);
    let changes = booted.changes_since(&durable);
    let state = State {
        durable: booted,
        volatile,
    };
    let sealed = seal(changes, out);
    Step { state, sealed }
}

/// Handles one input: `(state, input) -> (state, outputs)`. Equal arguments give equal results, in
/// the checker, in the simulator and on a cluster. For a machine that makes random choices, use
/// [`Coins::step`].
pub fn step<M: Machine>(machine: &M, mut state: State<M>, input: Input<M>) -> Step<M> {
    let sealed = step_into(Outbox::default(), &mut state, |state, out| {
        handle(machine, state, input, out);
    });
    Step { state, sealed }
}

fn step_into<M: Machine>(
    mut out: Outbox<M>,
    state: &mut State<M>,
    handler: impl FnOnce(&mut State<M>, &mut Outbox<M>),
) -> Sealed<M> {
    // Handlers change the durable state in place. Comparing it with this copy afterwards yields the
    // changes to persist, so no handler can forget to record one.
    let before = state.durable.clone();
    handler(state, &mut out);
    seal(state.durable.changes_since(&before), out)
}

/// Passes an input to its handler. This is for machines that wrap another one, and for the checker.
/// A deployed node calls [`step`], which withholds the outputs until the changes are durable.
pub fn handle<M: Machine>(machine: &M, state: &mut State<M>, input: Input<M>, out: &mut Outbox<M>) {
    match input {
        Input::Call(call) => machine.on_call(state, call, out),
        Input::Message { from, message } => machine.on_message(state, from, message, out),
        Input::Timer(timer) => machine.on_timer(state, timer, out),
    }
}

fn seal<M: Machine>(changes: Vec<<M::Durable as Durable>::Change>, out: Outbox<M>) -> Sealed<M> {
    let outputs = out.outputs;
    Sealed { changes, outputs }
}
