//! Models: nodes of any machine, scripted clients, an adversary with a stated budget of faults, and
//! properties.
//!
//! | fault | the adversary may |
//! |---|---|
//! | interleaving | delay messages; fire any timer at any time; choose the node of every call |
//! | network | lose, repeat and reorder messages, unless the model has a more reliable [`Network`](crate::Network) |
//! | crash | stop nodes, for good or until they restart from their disks; one budget for all |
//! | amnesia | lose any number of the last acknowledged writes at a restart |
//! | partition | cut links and heal them: [`Partition`](crate::action::Partition) |
//! | Byzantine | control some nodes, which send whatever their [`Byzantine`] can forge, to whomever |
//!
//! Two terms recur below. A *ghost* is a history variable: a record of past calls and events that
//! properties can read, and nodes cannot. A *fair suffix* is the run by which a liveness property
//! is checked: from a reachable state, faults end, and the nodes run under one fair schedule until
//! they reach the property's goal.
//!
//! Protocol authors write a [`ClusterModel`], which has the types of their machine. [`DynModel`] is
//! the same model with the types erased. The code that searches, simulates, draws or replays takes
//! a `DynModel`, and so is compiled once for all protocols.
//!
//! Models are not built on stateright's `ActorModel`. That model has no partitions, no disks and no
//! Byzantine actors, lets properties see the memory of a crashed actor, and hashes its timers in a
//! way that makes distinct states collide. Instead, the [engine](crate::engine) gives stateright
//! the compiled form of a [`DynModel`] to search, and [`plain_model`](crate::plain_model) wraps one
//! for stateright's Explorer.

use std::marker::PhantomData;
use std::ops::Deref;

use quorate_machine::Machine;

#[doc(inline)]
pub use crate::__kind as kind;
pub use crate::faults::budget::FaultBudget;
pub use crate::faults::byzantine::Byzantine;
pub use crate::faults::domains::Domains;
use crate::models::DynModel;
pub use crate::models::dyn_model::{INVARIANTS, NO_PANIC};
pub use crate::models::random_calls::Draw;
pub use crate::nodes::node::DiskModel;
use crate::nodes::node::{downcast_machines, erase_machines};
use crate::states::ghost::{DynGhost, Ghost};
use crate::states::state::{ModelState, Snapshot};
pub use crate::states::transition_kind::TransitionKind;
pub use crate::values::rng::Rng;

/// A finite model: nodes, scripted clients, a budget of faults, a ghost (history variable), and the
/// properties to check.
///
/// The methods that build a model are grouped by subject: [clients](#clients), [faults](#faults),
/// [safety](#safety), [refinement](#refinement), [liveness](#liveness), [bounds](#bounds),
/// [calls and answers](#calls-and-answers), [linearizability](#linearizability), [random
/// calls](#random-calls), [reductions](#reductions), [timed clusters](#timed-clusters) and [seeded
/// bugs](#seeded-bugs).
///
/// No method of the builder panics. A mistake, such as two properties with one name, is reported
/// when the model is checked: see [`DynModel::validate`].
///
/// A model dereferences and converts to a [`DynModel`], which is the form that tools take.
pub struct ClusterModel<M: Machine, G: Ghost<M>> {
    /// Boxed, because every builder method moves the model, and the models have thousands of such
    /// calls.
    pub(crate) any: Box<DynModel>,
    types: PhantomData<fn(M, G)>,
}

// rustdoc would otherwise list the tools' methods on the page of `ClusterModel`.
#[doc(hidden)]
impl<M: Machine, G: Ghost<M>> Deref for ClusterModel<M, G> {
    type Target = DynModel;

    fn deref(&self) -> &DynModel {
        &self.any
    }
}

impl<M: Machine, G: Ghost<M>> From<ClusterModel<M, G>> for DynModel {
    fn from(model: ClusterModel<M, G>) -> Self {
        *model.any
    }
}

impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Creates a model without clients, whose only faults are lost, repeated and reordered
    /// messages. `machines[i]` runs as `NodeId(i)`.
    pub fn new(name: &str, machines: Vec<M>, ghost: G) -> Self {
        Self {
            any: Box::new(DynModel::new(
                name,
                erase_machines(machines),
                DynGhost::new::<M, G>(ghost),
            )),
            types: PhantomData,
        }
    }

    pub(crate) fn with(mut self, change: impl FnOnce(&mut DynModel)) -> Self {
        change(self.any.changing());
        self
    }

    /// Describes the model in a sentence.
    #[must_use]
    pub fn describe(self, summary: &str) -> Self {
        self.with(|model| model.summary = summary.into())
    }

    /// Renames the model.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        self.with(|model| model.name = name.into())
    }

    /// Declares an assumption of the verdict that the checker cannot see, such as an abstraction
    /// inside the machine. The report lists it beside the model's reductions and assumptions.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.rests_on("signatures cannot be forged")
    /// # }
    /// ```
    #[must_use]
    pub fn rests_on(self, premise: &str) -> Self {
        self.with(|model| model.premises.push(premise.into()))
    }

    /// Changes the initial [`Ghost`], for example to configure a model that a shared function
    /// built.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// struct History {
    ///     allows_stale_reads: bool,
    /// }
    ///
    /// # fn example<M: Machine>(model: ClusterModel<M, History>) -> ClusterModel<M, History>
    /// # where History: Ghost<M> {
    /// model.with_ghost(|history| history.allows_stale_reads = true)
    /// # }
    /// ```
    #[must_use]
    pub fn with_ghost(self, change: impl FnOnce(&mut G)) -> Self {
        self.with(|model| {
            let mut ghost: G = model.ghost.typed::<M, G>().clone();
            change(&mut ghost);
            model.ghost = DynGhost::new::<M, G>(ghost);
        })
    }

    /// The machine of each node.
    pub fn machines(&self) -> impl Iterator<Item = &M> {
        downcast_machines(&self.machines)
    }

    /// Calls `view` with a typed view of `state`, which must be a state of this model.
    pub fn view<T>(&self, state: &ModelState, view: impl FnOnce(&Snapshot<'_, M, G>) -> T) -> T {
        view(&Snapshot::new(&state.parts()))
    }
}
