//! Worlds in which the glue answers calls, and clients wait for those answers.
//!
//! The history of calls and its properties are those of the checker's module
//! [`calls`](quorate_checker::calls). This module only converts between them and a library's types.

use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;

use quorate_checker::calls::{CallHistory, RecordsCalls};
use quorate_checker::error::CheckError;
use quorate_checker::ghost::{Ghost, NoGhost};
use quorate_checker::histories::Operation;
use quorate_checker::scope::observed;
use quorate_checker::tooling::{Required, with_work};
use quorate_checker::world::World;
use quorate_machine::protocol::{Answer, Numbered};
use quorate_machine::{CallId, NodeId};

use crate::instances::machine::Event;
use crate::library::Output;
use crate::{Cluster, History, Hosted, Io, Library, Observer, Opaque, Plain};

/// Glue that answers the calls of clients, with [`Io::reply`], [`Io::refuse`] or [`Io::give_up`].
/// Build its worlds with [`Cluster::answering_world`].
///
/// ```
/// use quorate_hosting::prelude::*;
///
/// struct Counter;
///
/// impl Library for Counter {
///     type Instance = u8;
///     type Call = u8;
/// #   type Message = ();
/// #   type Timer = ();
/// #   type Durable = ();
/// #   type View = ();
/// #   fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<u8> {
/// #       Ok(0)
/// #   }
///     // ...
///
///     fn step(&self, sum: &mut u8, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
///         if let Input::Call(amount) = input {
///             *sum += amount;
///             io.reply(io.call_id(), *sum);
///         }
///         Ok(())
///     }
/// }
///
/// impl Answering for Counter {
///     type Reply = u8;
/// }
///
/// let world = |nodes| {
///     let cluster = Cluster::new(nodes, Counter).client([1, 2]);
///     cluster.answering_world("counter").linearizable(|sum: &mut u8, amount| {
///         *sum += amount;
///         *sum
///     })
/// };
/// world(1).assert_holds();
/// // Two nodes do not tell each other their sums.
/// world(2).assert_violates(LINEARIZABLE);
/// ```
pub trait Answering: Library {
    /// The result of a call that has taken effect.
    type Reply: Plain;
}

/// A world whose nodes run the library `L`, and whose clients wait for answers. `H` is a further
/// history variable.
pub type AnsweringWorld<L, H = NoGhost> = World<Hosted<L>, Observer<H, Calls<L>>>;

impl<L: Answering> Io<L> {
    /// The id of the call that is this step's input. To answer in a later step, keep the id in the
    /// instance, and show it in the digest. A call that was refused may come again with the same
    /// id.
    ///
    /// Ends the check with an error if the input is no call, or if no client waits for the answer.
    pub fn call_id(&self) -> CallId {
        self.call.unwrap_or_else(|| {
            CheckError::InvalidWorld(
                "`io.call_id()` has no id to return: use it only in the step of an `Input::Call`, \
                 and build the world with `Cluster::answering_world`"
                    .into(),
            )
            .raise()
        })
    }

    /// Answers the call `id`, which this node received in this step or an earlier one.
    pub fn reply(&mut self, id: CallId, reply: L::Reply) {
        let answer = Answer::Reply(Opaque::new(reply));
        self.outputs.push(Output::Answer(id, answer));
    }

    /// Tells the client that the call `id` has no effect, now or later, and may be retried at any
    /// node. To reject a call permanently, use [`Io::reply`] instead.
    pub fn refuse(&mut self, id: CallId) {
        self.outputs.push(Output::Answer(id, Answer::Refused));
    }

    /// Tells the client that the outcome of the call `id` is unknown: the call may have taken
    /// effect, may take effect later, or may never do so. The call then counts as returned.
    pub fn give_up(&mut self, id: CallId) {
        self.outputs.push(Output::Answer(id, Answer::Unknown));
    }
}

impl<L: Answering> Cluster<L> {
    /// Builds a world in which each client makes its next call only once the previous call has
    /// been answered, or its node has crashed. As after [`World::of`], each call must return at
    /// most once, must return within a minute once faults end, and must get a reply in some run.
    /// In a simulation, each kind of call must get a reply. The kind is the name with which `Debug`
    /// begins, so the property for `Put(1)` is "some Put gets a reply".
    ///
    /// The world has the methods [`World::linearizable`], [`World::returns_within`],
    /// [`World::tolerates`] and [`World::serves_despite`], which take the library's own types.
    pub fn answering_world(self, name: &str) -> AnsweringWorld<L> {
        self.answering_world_with(name, NoGhost)
    }

    /// As [`Cluster::answering_world`], with a history variable as in [`Cluster::world_with`].
    pub fn answering_world_with<H: History<L>>(
        self,
        name: &str,
        history: H,
    ) -> AnsweringWorld<L, H> {
        let calls = Calls(CallHistory::default(), PhantomData);
        let kinds: BTreeSet<String> = self.typical_calls().iter().map(kind_of).collect();
        let mut world = self.build(name, history, calls).expects_answers();
        for kind in kinds {
            let name: &str = format!("some {kind} gets a reply").leak();
            world = with_work(world, Required::InSimulations, observed(name), move |it| {
                let operations = it.ghost.operations();
                let mut answered = operations.iter().filter(|one| one.reply.is_some());
                answered.any(|one| kind_of(one.call) == kind)
            });
        }
        world
    }
}

/// The name of a call's variant or type, such as `Put`. Calls without one, such as numbers, are all
/// of the kind `call`.
fn kind_of(call: &impl Debug) -> String {
    let text = format!("{call:?}");
    if text.starts_with(char::is_uppercase) {
        text.chars().take_while(|it| it.is_alphanumeric()).collect()
    } else {
        "call".to_owned()
    }
}

impl<L: Answering, H> Observer<H, Calls<L>> {
    /// The clients' calls that were not refused, with their replies so far. A call whose outcome is
    /// unknown stays without a reply.
    pub fn operations(&self) -> Vec<Operation<'_, L::Call, L::Reply>> {
        let stored = self.calls.0.operations().into_iter();
        stored
            .map(|one| one.with(one.call.get(), one.reply.map(Opaque::get)))
            .collect()
    }
}

impl<L: Answering, H: History<L>> RecordsCalls<Hosted<L>> for Observer<H, Calls<L>> {
    type Call = L::Call;
    type Reply = L::Reply;
    type StoredCall = Opaque;
    type StoredReply = Opaque;

    fn calls(&self) -> &CallHistory<Opaque, Opaque> {
        &self.calls.0
    }

    fn load(call: &Opaque) -> L::Call {
        call.get::<L::Call>().clone()
    }

    fn store(reply: L::Reply) -> Opaque {
        Opaque::new(reply)
    }

    fn input(id: CallId, call: L::Call) -> Opaque {
        Opaque::new(Numbered(id, call))
    }

    fn is_reply(event: &Event) -> bool {
        matches!(event, Event::Answer(Numbered(_, Answer::Reply(_))))
    }
}

/// The calls and answers of an [`AnsweringWorld`]. Properties read them as
/// [`state.ghost.operations()`](Observer::operations).
pub struct Calls<L>(CallHistory<Opaque, Opaque>, PhantomData<fn(L)>);

impl<L: Answering> Ghost<Hosted<L>> for Calls<L> {
    const HAS_REPLY: Option<fn(&Self, CallId) -> bool> = Some(|calls, id| calls.0.has_reply(id));

    fn assign_id(call: &mut Opaque, id: CallId) {
        *call = Opaque::new(Numbered(id, call.as_call::<L::Call>().1.clone()));
    }

    fn call_id(call: &Opaque) -> Option<CallId> {
        call.as_call::<L::Call>().0
    }

    fn finished(event: &Event) -> Option<CallId> {
        match event {
            Event::Answer(Numbered(id, _)) => Some(*id),
            Event::View(_) | Event::Spent(_) => None,
        }
    }

    fn is_refusal(event: &Event) -> bool {
        matches!(event, Event::Answer(Numbered(_, Answer::Refused)))
    }

    fn on_call(&mut self, _: usize, node: NodeId, call: &Opaque) {
        if let (Some(id), call) = call.as_call::<L::Call>() {
            self.0.record_call(node, id, Opaque::new(call.clone()));
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        if let Event::Answer(Numbered(id, answer)) = event {
            self.0.record_answer(node, *id, answer.clone());
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.0.record_crash(node);
    }
}

// Deriving these traits would require them of the glue `L` too.

impl<L> Clone for Calls<L> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<L> Debug for Calls<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<L> PartialEq for Calls<L> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<L> Eq for Calls<L> {}

impl<L> Hash for Calls<L> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
    }
}
