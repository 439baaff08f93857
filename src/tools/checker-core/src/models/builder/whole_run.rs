//! The properties that compare nodes at different moments of a run.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;

use quorate_machine::{Machine, NodeId};

use crate::models::ClusterModel;
use crate::nodes::node::{DynNode, NodeState};
use crate::properties::explanation::Holds;
use crate::properties::property::{Condition, Kind, Property, Scope};
use crate::states::ghost::Ghost;
use crate::states::memory::{Between, Moment};
use crate::states::state::Parts;

/// # Safety of a whole run
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Adds a safety property that compares nodes, such as "no two nodes ever decide differently".
    /// Unlike with [`ClusterModel::always`], a node cannot hide a violation by crashing or
    /// forgetting before the other one acts.
    ///
    /// `view` takes what the property reads from a node, if there is anything. `condition` must be
    /// true of any two views, of which the first is not later than the second. So two nodes in one
    /// state are compared in both orders, and a node is compared with its own past. Keep the view
    /// small, since a run remembers it whenever it changes.
    ///
    /// A replay, a random run and the playground compare all moments of their run. A search
    /// compares only the nodes of each state, so the property adds no states. It tries the run
    /// without the crash too, but misses a violation that needs a node to have forgotten. For that,
    /// emit an event and keep it in the [ghost](crate::ghost), or use
    /// [`ClusterModel::each_step`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Volatile = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // The volatile state is the decision.
    /// model.always_between(
    ///     "agreement",
    ///     |node| node.up()?.volatile,
    ///     |(a, one), (b, other)| require!(one == other, "{a} decides {one}, and {b} {other}."),
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn always_between<V: PartialEq + Send + Sync + 'static, H: Holds + 'static>(
        self,
        property: impl Into<Property>,
        view: impl Fn(&NodeState<M>) -> Option<V> + Send + Sync + 'static,
        condition: impl Fn((NodeId, &V), (NodeId, &V)) -> H + Send + Sync + 'static,
    ) -> Self {
        let typed = Arc::new(Typed {
            view,
            condition,
            types: PhantomData::<fn(M) -> (V, H)>,
        });
        self.with(|model| {
            let index = model.between.len();
            model.between.push(typed.clone());
            let holds = move |parts: &Parts<'_>| {
                let conflict = parts.memory.and_then(|memory| memory.conflict(index));
                typed.holds_now(parts.nodes())
                    && conflict.is_none_or(|[earlier, later]| typed.holds(earlier, later))
            };
            let condition = Condition::Of(Scope::Nodes, Arc::new(holds));
            model.add_property(property, Kind::Always, condition);
        })
    }
}

struct Typed<M, V, H, F, C> {
    view: F,
    condition: C,
    types: PhantomData<fn(M) -> (V, H)>,
}

impl<M, V, H, F, C> Typed<M, V, H, F, C>
where
    M: Machine,
    H: Holds,
    F: Fn(&NodeState<M>) -> Option<V>,
    C: Fn((NodeId, &V), (NodeId, &V)) -> H,
{
    fn holds_now(&self, nodes: &[&DynNode]) -> bool {
        let nodes = (0..).map(NodeId).zip(nodes);
        let views: Vec<(NodeId, V)> = nodes
            .filter_map(|(id, node)| Some((id, (self.view)(node.typed())?)))
            .collect();
        views.iter().all(|(a, one)| {
            let mut others = views.iter().filter(|(b, _)| a != b);
            others.all(|(b, other)| (self.condition)((*a, one), (*b, other)).holds())
        })
    }
}

impl<M, V, H, F, C> Between for Typed<M, V, H, F, C>
where
    M: Machine,
    V: PartialEq + Send + Sync + 'static,
    H: Holds,
    F: Fn(&NodeState<M>) -> Option<V> + Send + Sync,
    C: Fn((NodeId, &V), (NodeId, &V)) -> H + Send + Sync,
{
    fn view(&self, node: &DynNode) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::new((self.view)(node.typed())?))
    }

    fn is_same_view(&self, one: &dyn Any, other: &dyn Any) -> bool {
        one.downcast_ref::<V>() == other.downcast_ref()
    }

    fn holds(&self, earlier: &Moment, later: &Moment) -> bool {
        let [earlier, later] = [earlier, later].map(|(node, view)| {
            let view = view.downcast_ref();
            (*node, view.expect("a property remembers its own views"))
        });
        (self.condition)(earlier, later).holds()
    }
}
