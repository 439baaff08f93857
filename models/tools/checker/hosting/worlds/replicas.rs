//! A ready world for a replicated data type, such as a CRDT.
//!
//! Implement [`Replica`] for the data type, and describe the world with [`Replicas`]. The search
//! then makes every sequence of edits from an alphabet, at any replicas, and passes the edits on in
//! every order that the [`Delivery`] allows. It checks [`CONVERGENCE`], which Shapiro and others
//! call strong convergence ("Conflict-free Replicated Data Types", 2011).
//!
//! ```
//! use quorate_hosting::prelude::*;
//! use quorate_hosting::replicas::{Delivery, Replica, Replicas};
//!
//! struct Counter(i32);
//!
//! impl Replica for Counter {
//!     type Edit = i32;
//!     type Operation = i32;
//!     type State = ();
//!     type Content = i32;
//!
//!     fn new(_: NodeId) -> Fallible<Self> {
//!         Ok(Self(0))
//!     }
//!
//!     fn edit(&mut self, amount: &i32, _: u64) -> Fallible<Option<i32>> {
//!         self.0 += amount;
//!         Ok(Some(*amount))
//!     }
//!
//!     fn apply(&mut self, amount: i32) -> Fallible {
//!         self.0 += amount;
//!         Ok(())
//!     }
//!
//!     fn read(&self) -> i32 {
//!         self.0
//!     }
//! }
//!
//! let counters = || Replicas::<Counter>::new(2, Delivery::AnyOrder).edits(3, [1, -1]);
//! counters().world("once").assert_holds();
//! counters().repeats(1).world("twice").assert_violates(replicas::CONVERGENCE);
//! ```

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::property::Promise;
use quorate_checker::tooling::Required::Everywhere;
use quorate_checker::tooling::{reworded_in_simulations, with_work};
use quorate_machine::{NodeId, NodeSet};

use crate::library::mistake;
use crate::{Cluster, Fallible, Input, Io, Library, LibraryWorld, Plain, choose, views};

/// Two replicas that have the same edits read the same content. Replicas are not compared while
/// they have an edit but lack one that its author had.
pub const CONVERGENCE: Promise = Promise {
    name: "the same edits give the same content",
    meaning: "Two replicas that have the same edits read the same content.",
};
/// In some run, two edits are made without knowledge of each other, and every replica gets as many
/// edits as [`Replicas::edits`] allows a search.
pub const ALL_ARRIVE: &str = "concurrent edits reach every replica";
/// In some state two replicas read different content. Otherwise [`Replica::read`] shows nothing.
pub const CONTENT_VARIES: &str = "replicas differ for a while";
/// In some run, an operation arrives before one that its author had. This is required unless the
/// delivery is causal. With [`Delivery::PerAuthor`], it takes three replicas. With
/// [`Delivery::AnyOrder`], both operations must be of one author.
pub const OVERTAKING: &str = "an operation overtakes its cause";
/// In some run, a replica takes an operation or a state again as often as [`Replicas::repeats`]
/// allows. That needs the default network.
pub const REPETITION: &str = "a replica takes every repetition that is allowed";

/// A world of replicas of the data type `R`. Further properties can read each replica's [`View`].
pub type ReplicaWorld<R> = LibraryWorld<Replicas<R>>;

/// One replica of a data type. Every method must be deterministic.
///
/// An error or a panic in any method is a counterexample. A world that needs a method which is not
/// implemented has no verdict.
pub trait Replica: Sized + 'static {
    /// A kind of edit, such as "remove the first element".
    type Edit: Plain;
    /// The record of one edit that other replicas apply, or `()` if the type only merges states.
    type Operation: Plain;
    /// A whole replica as it travels to another, or `()` if the type only has operations.
    type State: Plain;
    /// The value that the application reads.
    type Content: Plain + Default;

    /// Creates the replica of this node. All replicas must begin with the same content.
    ///
    /// # Errors
    ///
    /// If the library refuses its settings.
    fn new(id: NodeId) -> Fallible<Self>;

    /// Makes an edit at this replica, and returns its operation. Returns `None`, and changes
    /// nothing, if the edit is not possible now, such as a removal from an empty list.
    ///
    /// No other edit of the run has the same `number`, so it is a good value to write. The edits of
    /// node 0 have the numbers 1, 2 and so on, and those of node 1 have 101, 102 and so on.
    ///
    /// # Errors
    ///
    /// If the library refuses an edit that is possible.
    fn edit(&mut self, edit: &Self::Edit, number: u64) -> Fallible<Option<Self::Operation>>;

    /// Applies the operation of another replica.
    ///
    /// # Errors
    ///
    /// If the library refuses the operation.
    fn apply(&mut self, _operation: Self::Operation) -> Fallible {
        mistake("the world sends operations: implement `Replica::apply`, or choose `StatesOnly`")
    }

    /// Returns the state that another replica can merge.
    ///
    /// # Errors
    ///
    /// If the library cannot encode its state.
    fn save(&self) -> Fallible<Self::State> {
        mistake("the world sends states: implement `Replica::save`, or remove `merges`")
    }

    /// Merges the state of another replica into this one.
    ///
    /// # Errors
    ///
    /// If the library refuses the state.
    fn merge(&mut self, _state: Self::State) -> Fallible {
        mistake("the world sends states: implement `Replica::merge`, or remove `merges`")
    }

    /// Returns the content. Sort whatever the type returns in no promised order.
    fn read(&self) -> Self::Content;
}

/// The orders in which operations arrive. Choose the weakest that the data type promises to bear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Operations arrive in any order.
    AnyOrder,
    /// The operations of one author arrive in the order in which they were made.
    PerAuthor,
    /// An operation arrives after all that its author had when it made the edit.
    Causal,
    /// Operations are not sent. Edits travel only by [`Replicas::merges`].
    StatesOnly,
}

/// The settings of a world of replicas. [The module](self) has an example.
#[must_use]
pub struct Replicas<R: Replica> {
    count: usize,
    delivery: Delivery,
    authors: NodeSet,
    alphabet: Vec<R::Edit>,
    edits: u8,
    merges: u8,
    repeats: u8,
}

impl<R: Replica> Replicas<R> {
    /// Creates `count` replicas, all of which may edit. Call [`Replicas::edits`] next.
    pub fn new(count: usize, delivery: Delivery) -> Self {
        Self {
            count,
            delivery,
            authors: NodeSet::first(count),
            alphabet: Vec::new(),
            edits: 0,
            merges: 0,
            repeats: 0,
        }
    }

    /// Allows `count` edits in a run, over all replicas together. Each is any one of the
    /// `alphabet`. Concurrency needs at least two edits, and more than five are rarely affordable.
    /// A simulation makes many more.
    pub fn edits(mut self, count: u8, alphabet: impl IntoIterator<Item = R::Edit>) -> Self {
        self.edits = count;
        self.alphabet = alphabet.into_iter().collect();
        self
    }

    /// Lets only these replicas edit, such as `0..2`. The others still receive and pass on states.
    ///
    /// A single author makes no concurrent edits, so [`ALL_ARRIVE`] refutes such a world as too
    /// weak. If you mean it, add `.except(ALL_ARRIVE)` to the world.
    pub fn authors(mut self, authors: impl Into<NodeSet>) -> Self {
        self.authors = authors.into();
        self
    }

    /// Lets replicas send their whole state `count` times in a run, over all replicas together. Any
    /// of the others may merge that state at any later time. A replica sends no state while it
    /// lacks the cause of one of its edits. If `count` is not 0, a simulation sends many more.
    pub fn merges(mut self, count: u8) -> Self {
        self.merges = count;
        self
    }

    /// Lets each replica, up to `count` times, apply an operation whose edit it already has, or
    /// merge a state again. That includes its own operations, which a relay may echo. By default
    /// none of this happens.
    pub fn repeats(mut self, count: u8) -> Self {
        self.repeats = count;
        self
    }

    /// Builds a world with the properties of [this module](self). So that they cannot hold
    /// vacuously, each edit of the alphabet must also be made in some run, of a search and of
    /// a simulation. The verdict names the delivery, the merges and the repetitions.
    ///
    /// Keep the world's network, and add no crashes: a replica has no disk.
    pub fn world(self, name: &str) -> ReplicaWorld<R> {
        let (count, delivery, authors) = (self.count, self.delivery, self.authors);
        let (edits, merges) = (usize::from(self.edits), usize::from(self.merges));
        let (alphabet, repeats) = (self.alphabet.clone(), self.repeats);
        let (searched, simulated) = (self.bounds_of_search(), self.bounds_of_simulation());
        let mistake = self.mistake();
        let mut cluster = Cluster::new(count, self).client_at(authors, vec![Call::Edit; edits]);
        // The words of the bounds name the number of replicas.
        cluster.can_grow = false;
        if merges > 0 {
            cluster = cluster.client(vec![Call::SendState; merges]);
        }
        let mut world = cluster
            // A simulation makes many more edits and merges, and has the same two clients.
            .random_calls(|draw| [Call::Edit, Call::SendState][draw.client])
            .world(name)
            .describe(&format!("{count} replicas, and edits from {alphabet:?}"))
            // The checker's network may do anything, but `receive` passes only a part of that on.
            // So the verdict must not describe that network.
            .simulates(&searched)
            .always(CONVERGENCE, |state| {
                views(state).all(|(_, one)| views(state).all(|(_, other)| one.agrees_with(other)))
            });
        world = reworded_in_simulations(world, searched, simulated);
        world = with_work(world, Everywhere, ALL_ARRIVE, move |state| {
            views(state).all(|(_, view)| view.edits.len() >= edits && view.has_concurrent())
        });
        world = with_work(world, Everywhere, CONTENT_VARIES, |state| {
            let differs =
                |content: &R::Content| views(state).any(|(_, view)| view.content != *content);
            views(state).any(|(_, view)| differs(&view.content))
        });
        if let Some(advice) = mistake {
            world = world.mistaken(advice);
        }
        // Each fault that the verdict names must occur, also if the network has been replaced.
        world = match delivery {
            Delivery::AnyOrder => world.sometimes(OVERTAKING, |state| {
                views(state).any(|(_, view)| has_gap_of_one_author(&view.edits))
            }),
            Delivery::PerAuthor => world.sometimes(OVERTAKING, |state| {
                views(state).any(|(_, view)| !has_all_causes(&view.edits))
            }),
            Delivery::Causal | Delivery::StatesOnly => world,
        };
        if repeats > 0 {
            world = world.sometimes(REPETITION, move |state| {
                views(state).any(|(_, view)| view.repeats == repeats)
            });
        }
        for edit in alphabet {
            let name: &str = format!("the edit {edit:?} is made").leak();
            world = with_work(world, Everywhere, name, move |state| {
                views(state).any(|(_, view)| view.edits.values().any(|made| made.edit == edit))
            });
        }
        world
    }

    /// The advice for settings under which nothing could be learned of the library.
    fn mistake(&self) -> Option<&'static str> {
        if self.alphabet.is_empty() || self.edits == 0 {
            Some("no edit can be made: give `Replicas::edits` a count and an alphabet")
        } else if self.delivery == Delivery::StatesOnly && self.merges == 0 {
            Some("with `Delivery::StatesOnly`, nothing is sent unless you add `.merges(2)`")
        } else if self.delivery == Delivery::PerAuthor && self.count < 3 {
            Some("between two replicas `Delivery::PerAuthor` is causal: add a third replica")
        } else {
            None
        }
    }

    /// The bounds of a search, whose scripts limit the edits and the states that are sent.
    fn bounds_of_search(&self) -> String {
        let edits = format!("at most {}", counted(self.edits, "edit"));
        let states = format!("at most {}", counted(self.merges, "state"));
        self.bounds(&edits, &states)
    }

    /// The bounds of a simulation. The checker adds how many calls a seed draws.
    fn bounds_of_simulation(&self) -> String {
        let edits = format!("at most {} edits by each", NUMBERS_PER_AUTHOR - 1);
        self.bounds(&edits, "states")
    }

    /// The size and the faults of the world, for its verdict, given the words for its `edits` and
    /// for the `states` that are sent. Loss is not among the faults: an operation that never
    /// arrives leaves the replicas with different edits, and those are not compared.
    fn bounds(&self, edits: &str, states: &str) -> String {
        let replicas = counted(self.count, "replica");
        let operations = match self.delivery {
            Delivery::AnyOrder => "operations may be late, and arrive in any order",
            Delivery::PerAuthor => {
                "operations may be late and overtake their causes, but those of one author arrive \
                 in order"
            }
            Delivery::Causal => "operations may be late, but arrive in causal order",
            Delivery::StatesOnly => "no operation is sent",
        };
        let states = match self.merges {
            0 => "no state is sent".to_owned(),
            _ => format!("{states} may be sent, and merged at any later time"),
        };
        let repeats = match self.repeats {
            0 => "no message arrives twice".to_owned(),
            count => format!(
                "messages may be repeated, at most {} at each replica",
                counted(count, "time")
            ),
        };
        format!(
            "{replicas} and {edits}; no crash; {operations}; {states}; {repeats}; replicas are \
             compared when they have the same edits and all their causes"
        )
    }

    /// True if the delivery lets a replica with these edits receive the edit with this number.
    fn is_due(&self, known: &Edits<R::Edit>, number: u64, made: &Made<R::Edit>) -> bool {
        let mut missing = made.after.iter().filter(|it| !known.contains_key(it));
        match self.delivery {
            Delivery::AnyOrder => true,
            Delivery::PerAuthor => missing.all(|cause| author(*cause) != author(number)),
            Delivery::Causal | Delivery::StatesOnly => missing.next().is_none(),
        }
    }

    fn make_edit(&self, instance: &mut Instance<R>, io: &mut Io<Self>) -> Fallible {
        let edit = self.alphabet[choose(self.alphabet.len())].clone();
        let causes = instance.edits.values().flat_map(|made| &made.after);
        let after: BTreeSet<u64> = instance.edits.keys().chain(causes).copied().collect();
        let own = after.iter().filter(|number| author(**number) == io.id());
        let number = own.max().unwrap_or(&(io.id().0 * NUMBERS_PER_AUTHOR)) + 1;
        if author(number) != io.id() {
            io.ignore_input();
            return Ok(());
        }
        let Some(operation) = instance.replica.edit(&edit, number)? else {
            io.ignore_input();
            return Ok(());
        };
        let made = Made { edit, after };
        instance.edits.insert(number, made.clone());
        if self.delivery != Delivery::StatesOnly {
            let message = Message::Operation(number, made, operation);
            broadcast(&message, io);
            if self.repeats > 0 {
                instance.applied.push(number);
                io.send(io.id(), message);
            }
        }
        Ok(())
    }

    /// The network may deliver a message at any time and any number of times. So a replica can
    /// ignore one that is early or repeated, and need not keep it for later.
    fn receive(
        &self,
        instance: &mut Instance<R>,
        message: MessageOf<R>,
        io: &mut Io<Self>,
    ) -> Fallible {
        let (is_early, is_repeated) = match &message {
            Message::Operation(number, made, _) => (
                !self.is_due(&instance.edits, *number, made),
                instance.applied.contains(number),
            ),
            Message::State(..) => (false, instance.merged.contains(&message)),
        };
        if is_early || (is_repeated && instance.repeats + instance.echoes == self.repeats) {
            io.ignore_input();
            return Ok(());
        }
        if matches!(&message, Message::Operation(number, ..) if author(*number) == io.id()) {
            instance.echoes += 1;
        } else {
            instance.repeats += u8::from(is_repeated);
        }
        match message.clone() {
            Message::Operation(number, made, operation) => {
                instance.edits.insert(number, made);
                instance.applied.push(number);
                instance.replica.apply(operation)
            }
            Message::State(edits, state) => {
                instance.edits.extend(edits);
                instance.merged.push(message);
                instance.replica.merge(state)
            }
        }
    }
}

/// A number with its noun, as in "1 edit" and "2 edits".
fn counted(count: impl Into<usize>, noun: &str) -> String {
    match count.into() {
        1 => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// No search could finish a world in which one author makes this many edits. In a simulation, an
/// author that has used its numbers up makes no further edit.
const NUMBERS_PER_AUTHOR: u64 = 100;

fn author(number: u64) -> NodeId {
    NodeId(number / NUMBERS_PER_AUTHOR)
}

/// An edit that a replica has made.
#[derive(Clone, Debug, PartialEq)]
pub struct Made<E> {
    /// The member of the alphabet.
    pub edit: E,
    /// The numbers of the edit's *causes*: the edits that its author had, and all their causes.
    pub after: BTreeSet<u64>,
}

/// Edits by their numbers, which [`Replica::edit`] explains.
pub type Edits<E> = BTreeMap<u64, Made<E>>;

fn has_all_causes<E>(edits: &Edits<E>) -> bool {
    let mut causes = edits.values().flat_map(|made| &made.after);
    causes.all(|cause| edits.contains_key(cause))
}

/// True if one of the edits lacks an earlier edit of its own author.
fn has_gap_of_one_author<E>(edits: &Edits<E>) -> bool {
    edits.iter().any(|(number, made)| {
        let mut missing = made.after.iter().filter(|it| !edits.contains_key(it));
        missing.any(|cause| author(*cause) == author(*number))
    })
}

/// The facts that properties can read about a replica.
#[derive(Clone, Debug, PartialEq)]
pub struct View<E, C> {
    /// The result of [`Replica::read`].
    pub content: C,
    /// The edits that the replica has made, applied or merged.
    pub edits: Edits<E>,
    /// The number of times that the replica has taken another's operation or state again.
    pub repeats: u8,
}

impl<E, C: Default> Default for View<E, C> {
    fn default() -> Self {
        Self {
            content: C::default(),
            edits: Edits::new(),
            repeats: 0,
        }
    }
}

impl<E, C: PartialEq> View<E, C> {
    fn agrees_with(&self, other: &Self) -> bool {
        self.content == other.content
            || !self.edits.keys().eq(other.edits.keys())
            || !has_all_causes(&self.edits)
    }

    /// True if two of the edits are concurrent. Otherwise the edits would form a chain, in which
    /// the first has no cause, the second has one, and so on.
    fn has_concurrent(&self) -> bool {
        let lengths: BTreeSet<usize> = self.edits.values().map(|made| made.after.len()).collect();
        !lengths.into_iter().eq(0..self.edits.len())
    }
}

/// A request to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Makes any edit of the alphabet. A trace shows its index as the outcome of a choice.
    Edit,
    /// Sends the replica's state to all others.
    SendState,
}

/// A message between replicas.
#[derive(Clone, Debug, PartialEq)]
pub enum Message<E, O, S> {
    /// One edit, with its number and its operation.
    Operation(u64, Made<E>, O),
    /// The state of a replica, with the edits that it holds.
    State(Edits<E>, S),
}

type MessageOf<R> = Message<<R as Replica>::Edit, <R as Replica>::Operation, <R as Replica>::State>;

/// A replica, with the records that the world keeps about it.
pub struct Instance<R: Replica> {
    replica: R,
    edits: Edits<R::Edit>,
    /// The number of times that the replica has taken a message of another one again.
    repeats: u8,
    /// The number of times that it has taken one of its own operations.
    echoes: u8,
    /// The numbers of the edits whose operations have arrived, or may be echoed. `edits` also has
    /// those of merges.
    applied: Vec<u64>,
    merged: Vec<MessageOf<R>>,
}

fn broadcast<R: Replica>(message: &MessageOf<R>, io: &mut Io<Replicas<R>>) {
    let id = io.id();
    for peer in io.nodes().iter().filter(|peer| *peer != id) {
        io.send(peer, message.clone());
    }
}

impl<R: Replica> Library for Replicas<R> {
    type Instance = Instance<R>;
    type Call = Call;
    type Message = MessageOf<R>;
    type Timer = ();
    type Durable = ();
    type View = View<R::Edit, R::Content>;

    const DIGESTS_INPUTS: bool = true;

    fn start(&self, durable: Option<()>, io: &mut Io<Self>) -> Fallible<Instance<R>> {
        if durable.is_some() {
            mistake("a replica has no disk: remove `crashes` from the world");
        }
        Ok(Instance {
            replica: R::new(io.id())?,
            edits: Edits::new(),
            repeats: 0,
            echoes: 0,
            applied: Vec::new(),
            merged: Vec::new(),
        })
    }

    fn step(&self, instance: &mut Instance<R>, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        match input {
            Input::Call(Call::Edit) => self.make_edit(instance, io),
            Input::Call(Call::SendState) => {
                io.ignore_input();
                // A library need not save the operations that it holds back for a missing cause.
                // A state without edits is sent too, since merging it must change nothing.
                if has_all_causes(&instance.edits) {
                    let state = instance.replica.save()?;
                    broadcast(&Message::State(instance.edits.clone(), state), io);
                }
                Ok(())
            }
            Input::Message(_, message) => self.receive(instance, message, io),
            Input::Timer(()) => Ok(()),
        }
    }

    /// Marks the disk, so that `start` can tell a restart, after which numbers would be used twice.
    fn durable(&self, _: &Instance<R>) -> Option<()> {
        Some(())
    }

    fn view(&self, instance: &Instance<R>) -> Self::View {
        View {
            content: instance.replica.read(),
            edits: instance.edits.clone(),
            repeats: instance.repeats,
        }
    }

    fn describe(&self, message: &Self::Message) -> String {
        match message {
            Message::Operation(number, made, _) => format!("Operation({number}: {:?})", made.edit),
            Message::State(edits, _) => format!("State({:?})", edits.keys()),
        }
    }
}
