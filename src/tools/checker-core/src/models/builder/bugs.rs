//! Seeds a bug into the machines of a model.

use std::any::TypeId;
use std::sync::Arc;

use quorate_machine::Machine;

use crate::models::{ClusterModel, DynModel};
use crate::nodes::node::{downcast_machines, erase_machines};
use crate::nodes::variant::{Mutation, Variant};
use crate::nodes::variant_switches::{HAS_SKIPPED_BUG, as_correct};
use crate::states::ghost::Ghost;

/// # Seeded bugs
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Declares that this model is `original` with a misconfiguration, such as
    /// a small quorum or a flag that switches a bug on. Traces then mark each step in which a node
    /// of `original` would act otherwise. If there is none, they name the settings that differ.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(with_quorum: fn(usize) -> ModelOf<P>) -> ModelOf<P> {
    /// with_quorum(1).compared_with(with_quorum(2))
    /// # }
    /// ```
    #[must_use]
    pub fn compared_with(self, original: Self) -> Self {
        self.with(|model| {
            if model.len() != original.len() {
                let mistake = "`compared_with` needs a model with the same number of nodes";
                model.mistakes.push(mistake.to_owned());
            }
            model.compare_with(&Arc::new(original.into()));
        })
    }
}

impl<M: Machine, G: Ghost<Variant<M>>> ClusterModel<Variant<M>, G> {
    /// Seeds a bug into every node. Traces mark each step at which a node deviates from the
    /// correct machine.
    ///
    /// [`ClusterModel::drop_obsolete`] hides a bug that reacts to obsolete messages, unless the bug
    /// says that it [reads them](Mutation::reads_obsolete_messages).
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// use quorate_checker::variant::Mutation;
    /// use quorate_machine::Output;
    /// # state! {
    /// #     struct Counter;
    /// #     struct Increment;
    /// # }
    /// # impl Protocol for Counter {
    /// #     type Call = Increment;
    /// #     type Reply = u8;
    /// #     type Message = ();
    /// #     type Timer = ();
    /// #     type Durable = ();
    /// #     type Volatile = u8;
    /// #     fn on_call(&self, node: &mut Node<Self>, id: CallId, _: Increment) {
    /// #         node.volatile += 1;
    /// #         node.reply(id, node.volatile);
    /// #     }
    /// #     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
    /// # }
    /// # let counter = || {
    /// #     ClusterModel::of("counter", 1, Counter)
    /// #         .client([Increment, Increment])
    /// #         .linearizable(|count: &mut u8, _| {
    /// #             *count += 1;
    /// #             *count
    /// #         })
    /// # };
    ///
    /// #[derive(Clone, Debug)]
    /// struct ForgetsUpdates;
    ///
    /// impl<M: Machine> Mutation<M> for ForgetsUpdates {
    ///     fn modify_output(
    ///         &self,
    ///         _correct: &M,
    ///         before: &State<M>,
    ///         state: &mut State<M>,
    ///         outputs: Vec<Output<M>>,
    ///     ) -> Vec<Output<M>> {
    ///         state.volatile = before.volatile.clone();
    ///         outputs
    ///     }
    /// }
    ///
    /// // A client increments a counter twice. With the bug, both calls return 1.
    /// counter().assert_holds();
    /// counter().with_bug(ForgetsUpdates).assert_violates(LINEARIZABLE);
    /// ```
    #[must_use]
    pub fn with_bug(self, bug: impl Mutation<M> + Clone) -> Self {
        let seed = |machine: Variant<M>| machine.with_bug(bug.clone());
        // Fair suffixes that ran the correct code would hide a bug that only prevents progress.
        let mutated = self.liveness.machines.as_deref().map(|machines| {
            erase_machines(downcast_machines(machines).cloned().map(seed).collect())
        });
        self.vary(seed).with(|model| {
            model.liveness.machines = mutated;
            if bug.reads_obsolete_messages() {
                model.reductions.obsolete = None;
            }
        })
    }

    pub(super) fn vary(self, change: impl Fn(Variant<M>) -> Variant<M>) -> Self {
        let machines = erase_machines(self.machines().cloned().map(change).collect());
        self.with(|model| model.machines = machines)
    }
}

impl DynModel {
    /// Says that this model is `original` with a mistake in the settings of its machines. Traces
    /// then mark the steps in which the two differ. Does nothing unless both have the same types of
    /// nodes, or if the model has an original already.
    pub fn compare_with(&mut self, original: &Arc<Self>) {
        if self.original.is_none() && self.has_nodes_like(original) {
            self.original = Some(Arc::clone(original));
        }
    }

    /// True if both models have as many nodes, whose machines are of the same types.
    pub fn has_nodes_like(&self, other: &Self) -> bool {
        let types = |model: &Self| -> Vec<TypeId> {
            let machines = model.machines.iter();
            machines.map(|machine| machine.as_any().type_id()).collect()
        };
        types(self) == types(other)
    }

    /// True if the nodes have a seeded [`Mutation`], which [`as_correct`] switches off.
    pub fn has_seeded_code(&self) -> bool {
        HAS_SKIPPED_BUG.set(false);
        // A copy has its own memo table, which the boots of correct machines may fill.
        as_correct(|| self.clone().booted());
        HAS_SKIPPED_BUG.get()
    }
}
