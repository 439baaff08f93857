//! The reductions that a model declares: obsolete messages, fused steps and symmetric nodes.
//!
//! A *reduction* shrinks the search without changing its verdict. A *soundness check* tests that
//! claim in a small model.

use std::sync::Arc;

use quorate_machine::{Machine, NodeSet};

use crate::models::{ClusterModel, DynModel};
use crate::nodes::node::{DynNode, NodeState};
use crate::properties::property::DynProperty;
use crate::states::ghost::Ghost;
use crate::states::state::{DynEnvelope, Envelope};
use crate::states::symmetry_signature::{Permute, Typed};

/// # Reductions
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Drops obsolete messages from the network. A message is obsolete if delivering it changes
    /// nothing, now or in any later state, except that it may send other obsolete messages.
    ///
    /// A message is dropped when both functions return true. `sender` gets the message and the
    /// state of the node that sent it. `receiver` gets the message and the state of the node to
    /// which it is addressed.
    ///
    /// This reduction is sound only if the two conditions are right. The command `audit` checks
    /// them in this model. For a small model, [`crate::obsolete_messages::check_soundness`] checks
    /// them in every state of the model without the reduction. Properties and boundaries see only
    /// the messages that are kept.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Message = u64, Durable = u64>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // A node stores its term, which only rises, and ignores messages with an older term.
    /// model.drop_obsolete(
    ///     |_, _sender| true,
    ///     |sent, receiver| receiver.durable().is_some_and(|term| sent.message < term),
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn drop_obsolete(
        self,
        sender: impl Fn(&Envelope<'_, M::Message>, &NodeState<M>) -> bool + Send + Sync + 'static,
        receiver: impl Fn(&Envelope<'_, M::Message>, &NodeState<M>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with(|model| {
            model.reductions.obsolete = Some(Obsolete {
                sender: Arc::new(move |sent, node| sender(&sent.typed(), node.typed())),
                receiver: Arc::new(move |sent, node| receiver(&sent.typed(), node.typed())),
            });
        })
    }

    /// Reduces the number of states by merging *invisible* steps, which send and emit nothing, into
    /// the visible step that they lead to. For example, receiving the votes of a quorum becomes one
    /// step.
    ///
    /// The same messages and events occur as without fusion, but intermediate states of nodes are
    /// skipped. A model with a liveness property, or with a property that reads the nodes, is
    /// therefore refused: see [`ClusterModel::only_observed`].
    ///
    /// This reduction assumes that the network and the Byzantine nodes forget nothing;
    /// [`crate::fusion::check_soundness`] checks it. The Explorer ignores the reduction, and traces
    /// show every step.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// // `only_observed` keeps linearizability, and removes "every call returns", which is a
    /// // liveness property. Check liveness in a smaller model without fusion.
    /// model.only_observed().fuse_invisible_steps()
    /// # }
    /// ```
    #[must_use]
    pub fn fuse_invisible_steps(self) -> Self {
        self.with(|model| model.reductions.steps = Steps::Fused)
    }

    /// Keeps only the `always` and `sometimes` properties that read neither nodes nor messages,
    /// such as the [`observed`](crate::scope::observed) ones. A model with fused steps may have no
    /// other properties.
    #[must_use]
    pub fn only_observed(self) -> Self {
        self.with(|model| model.properties.retain(DynProperty::is_of_environment))
    }

    /// Declares `nodes` interchangeable. Among states that differ only by a renaming of these
    /// nodes, the engine then visits one. Call this once for each set of interchangeable nodes.
    ///
    /// [`crate::symmetry::check_soundness`] checks that this reduction is sound, in every state of
    /// the unreduced model. The Explorer ignores the reduction.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// // n0 coordinates, and the other two nodes have the same role.
    /// model.symmetric(NodeSet::from(1..3))
    /// # }
    /// ```
    #[must_use]
    pub fn symmetric(self, nodes: NodeSet) -> Self {
        self.with(|model| model.declare_symmetric(nodes, Arc::new(Typed::<M>::default())))
    }
}

/// A function that tells whether a message is obsolete, given the state of its sender or its
/// receiver.
pub(crate) type IsObsolete = Arc<dyn Fn(&DynEnvelope, &DynNode) -> bool + Send + Sync>;

/// The two conditions that together make a message obsolete: see [`ClusterModel::drop_obsolete`].
#[derive(Clone)]
pub(crate) struct Obsolete {
    pub(crate) sender: IsObsolete,
    pub(crate) receiver: IsObsolete,
}

/// The size of one transition of the search. A step is *invisible* if it sends and emits nothing:
/// see [`ClusterModel::fuse_invisible_steps`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Steps {
    /// One input of one node.
    Single,
    /// One input of one node, with the invisible steps that led to it.
    Fused,
    /// As `Fused`, but also while the network may still be partitioned, where fusion is unsound.
    FusedDespitePartitions,
}

impl DynModel {
    fn declare_symmetric(&mut self, nodes: NodeSet, permute: Arc<dyn Permute>) {
        self.reductions.symmetric.push(nodes);
        self.reductions.permute = Some(permute);
    }

    /// Switches off the fusion of invisible steps.
    #[must_use]
    pub fn without_fusion(mut self) -> Self {
        self.reductions.steps = Steps::Single;
        self
    }

    /// Switches off the symmetry reduction.
    #[must_use]
    pub fn without_symmetry(mut self) -> Self {
        self.reductions.symmetric.clear();
        self
    }

    /// Switches off the dropping of obsolete messages.
    #[must_use]
    pub fn with_obsolete(mut self) -> Self {
        self.reductions.obsolete = None;
        self
    }

    /// Switches on the [fusion of invisible steps](ClusterModel::fuse_invisible_steps), and keeps
    /// [only the properties](ClusterModel::only_observed) that allow fusion.
    #[must_use]
    pub fn fused(mut self) -> Self {
        self.reductions.steps = Steps::Fused;
        self.properties.retain(DynProperty::is_of_environment);
        self
    }

    /// Fuses invisible steps even while the network may still be partitioned. This is unsound: a
    /// deferred message may be blocked by a partition, although it could have arrived earlier. The
    /// method exists so that a test can show that the soundness check detects this.
    #[must_use]
    pub fn fused_despite_partitions(mut self) -> Self {
        self.changing().reductions.steps = Steps::FusedDespitePartitions;
        self
    }

    /// True if invisible steps are fused.
    pub fn is_fused(&self) -> bool {
        self.reductions.steps != Steps::Single
    }

    /// True if some nodes are declared symmetric.
    pub fn is_symmetric(&self) -> bool {
        !self.reductions.symmetric.is_empty()
    }

    /// The number of permutations of the symmetric nodes; one if there are none.
    pub fn permutations(&self) -> usize {
        let factors = self
            .reductions
            .symmetric
            .iter()
            .flat_map(|kind| 1..=kind.len());
        factors.fold(1, usize::saturating_mul)
    }

    /// True if obsolete messages are dropped.
    pub fn drops_obsolete(&self) -> bool {
        self.reductions.obsolete.is_some()
    }
}
