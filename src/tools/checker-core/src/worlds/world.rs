//! Worlds: nodes of any machine, scripted clients, an adversary with a stated budget of faults, and
//! properties.
//!
//! | fault | the adversary may |
//! |---|---|
//! | interleaving | delay messages; fire any timer at any time; choose the node of every call |
//! | network | lose, repeat and reorder messages, unless the world has a kinder [`Network`](crate::Network) |
//! | crash | stop nodes and restart them from their disks; a budget over all nodes and time |
//! | amnesia | lose any number of the last acknowledged writes at a restart |
//! | partition | cut links and heal them: [`Cut`](crate::action::Cut) |
//! | Byzantine | control some nodes, which send whatever their [`Byzantine`] can forge, to whomever |
//!
//! Two terms recur below. A *ghost* is a history variable: a record of past calls and events that
//! properties can read, and nodes cannot. A *quiet suffix* is the run by which a progress property
//! is checked: from a reachable state, faults end, and the nodes run under one fair schedule until
//! they reach the property's goal.
//!
//! Protocol authors write a [`World`], which has the types of their machine. [`AnyWorld`] is the
//! same world with the types erased. The code that searches, simulates, draws or replays takes an
//! `AnyWorld`, and so is compiled once for all protocols.
//!
//! Worlds are not built on stateright's `ActorModel`. That model has no partitions, no disks and no
//! Byzantine actors, lets properties see the memory of a crashed actor, and hashes its timers in a
//! way that makes distinct states collide. Instead, `quorate_checker::reference` wraps an
//! [`AnyWorld`] as a `stateright::Model`, for stateright's checkers and its Explorer.

use std::marker::PhantomData;
use std::ops::Deref;

use quorate_machine::Machine;

#[doc(inline)]
pub use crate::__kind as kind;
pub use crate::faults::budget::FaultBudget;
pub use crate::faults::byzantine::Byzantine;
pub use crate::faults::domains::Domains;
pub use crate::nodes::node::DiskModel;
use crate::nodes::node::{downcast_machines, erase_machines};
use crate::states::ghost::{AnyGhost, Ghost};
use crate::states::state::{Snapshot, WorldState};
pub use crate::states::transition_kind::TransitionKind;
pub use crate::values::rng::Rng;
use crate::worlds::AnyWorld;
pub use crate::worlds::any_world::{INVARIANTS, NO_PANIC};
pub use crate::worlds::random_calls::Draw;

/// A finite model: nodes, scripted clients, a budget of faults, a ghost (history variable), and the
/// properties to check.
///
/// The methods that build a world are grouped by subject: [clients](#clients), [faults](#faults),
/// [safety](#safety), [refinement](#refinement), [progress](#progress), [bounds](#bounds),
/// [calls and answers](#calls-and-answers), [linearizability](#linearizability), [random
/// calls](#random-calls), [reductions](#reductions), [timed clusters](#timed-clusters) and [seeded
/// bugs](#seeded-bugs).
///
/// No method of the builder panics. A mistake, such as two properties with one name, is reported
/// when the world is checked: see [`AnyWorld::validate`].
///
/// A world dereferences and converts to an [`AnyWorld`], which is the form that tools take.
pub struct World<M: Machine, G: Ghost<M>> {
    /// Boxed, because every builder method moves the world, and the models have thousands of such
    /// calls.
    pub(crate) any: Box<AnyWorld>,
    types: PhantomData<fn(M, G)>,
}

// rustdoc would otherwise list the tools' methods on the page of `World`.
#[doc(hidden)]
impl<M: Machine, G: Ghost<M>> Deref for World<M, G> {
    type Target = AnyWorld;

    fn deref(&self) -> &AnyWorld {
        &self.any
    }
}

impl<M: Machine, G: Ghost<M>> From<World<M, G>> for AnyWorld {
    fn from(world: World<M, G>) -> Self {
        *world.any
    }
}

impl<M: Machine, G: Ghost<M>> World<M, G> {
    /// Creates a world without clients, whose only faults are lost, repeated and reordered
    /// messages. `machines[i]` runs as `NodeId(i)`.
    pub fn new(name: &str, machines: Vec<M>, ghost: G) -> Self {
        Self {
            any: Box::new(AnyWorld::new(
                name,
                erase_machines(machines),
                AnyGhost::new::<M, G>(ghost),
            )),
            types: PhantomData,
        }
    }

    pub(crate) fn with(mut self, change: impl FnOnce(&mut AnyWorld)) -> Self {
        change(self.any.changing());
        self
    }

    /// Describes the world in a sentence.
    #[must_use]
    pub fn describe(self, summary: &str) -> Self {
        self.with(|world| world.summary = summary.into())
    }

    /// Renames the world.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        self.with(|world| world.name = name.into())
    }

    /// Declares a premise of the verdict that the checker cannot see, such as an abstraction inside
    /// the machine. The report lists the premise beside the world's reductions and assumptions.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.rests_on("signatures cannot be forged")
    /// # }
    /// ```
    #[must_use]
    pub fn rests_on(self, premise: &str) -> Self {
        self.with(|world| world.premises.push(premise.into()))
    }

    /// Changes the initial [`Ghost`], for example to configure a world that a shared function
    /// built.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// struct History {
    ///     allows_stale_reads: bool,
    /// }
    ///
    /// # fn example<M: Machine>(world: World<M, History>) -> World<M, History>
    /// # where History: Ghost<M> {
    /// world.with_ghost(|history| history.allows_stale_reads = true)
    /// # }
    /// ```
    #[must_use]
    pub fn with_ghost(self, change: impl FnOnce(&mut G)) -> Self {
        self.with(|world| {
            let mut ghost: G = world.ghost.typed::<M, G>().clone();
            change(&mut ghost);
            world.ghost = AnyGhost::new::<M, G>(ghost);
        })
    }

    /// The machine of each node.
    pub fn machines(&self) -> impl Iterator<Item = &M> {
        downcast_machines(&self.machines)
    }

    /// Calls `view` with a typed view of `state`, which must be a state of this world.
    pub fn view<T>(&self, state: &WorldState, view: impl FnOnce(&Snapshot<'_, M, G>) -> T) -> T {
        view(&Snapshot::new(&state.parts()))
    }
}
