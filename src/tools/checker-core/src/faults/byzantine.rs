//! Byzantine nodes: the interface through which a model lists the messages that they can forge.

use std::sync::Arc;

use quorate_machine::{Machine, NodeId, NodeSet};

#[cfg(doc)]
use crate::models::ClusterModel;
use crate::states::state::{DynEnvelope, Envelope};
use crate::values::value::DynValue;

/// The messages that a Byzantine node can forge, given the protocol's message types and signatures.
///
/// A Byzantine node sends only in its own name, as in any authenticated network. It may repeat and
/// recombine what others have signed, but must not alter it. A `Protocol` that signs drops the
/// messages that break this rule. For another machine, the implementation of this trait has to
/// respect the rule; the checker does not enforce it.
pub trait Byzantine<M: Machine>: Send + Sync {
    /// Lists every message that `me` could send next, with its receiver, after receiving `seen`.
    /// The list must depend on nothing else. Messages that change nothing may be left out.
    ///
    /// Fused steps and the audit of dropped messages assume that a node which has received more
    /// messages can still cause every effect that it could cause before.
    fn forge(
        &self,
        me: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, M::Message>>,
    ) -> Vec<(NodeId, M::Message)>;
}

/// The adversary of [`ClusterModel::byzantine_any_of`].
pub(crate) struct AnyOf<T> {
    pub(crate) receivers: NodeSet,
    pub(crate) messages: Vec<T>,
}

impl<M: Machine> Byzantine<M> for AnyOf<M::Message> {
    fn forge(
        &self,
        _: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, M::Message>>,
    ) -> Vec<(NodeId, M::Message)> {
        let to_one = |to| {
            self.messages
                .iter()
                .map(move |message| (to, message.clone()))
        };
        self.receivers.iter().flat_map(to_one).collect()
    }
}

/// A [`Byzantine`] with its types erased.
pub(crate) type Forge =
    Arc<dyn Fn(NodeId, &[&DynEnvelope]) -> Vec<(NodeId, DynValue)> + Send + Sync>;

pub(crate) fn erase_adversary<M: Machine>(adversary: impl Byzantine<M> + 'static) -> Forge {
    Arc::new(move |me, seen| {
        adversary
            .forge(me, &mut seen.iter().map(|envelope| envelope.typed()))
            .into_iter()
            .map(|(to, message)| (to, DynValue::new(message)))
            .collect()
    })
}

/// The way in which [`ClusterModel::byzantine_from`] has made a model's adversary.
#[derive(Clone)]
pub(crate) struct Derivation {
    /// The adversary's entry among the assumptions that the verdict lists.
    pub(crate) premise: String,
    /// Builds the adversary and its premise for another cluster, given its Byzantine nodes and all
    /// its nodes.
    pub(crate) again:
        Arc<dyn Fn(NodeSet, NodeSet) -> Result<(Forge, String), String> + Send + Sync>,
}
