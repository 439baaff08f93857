//! The earlier states of the nodes in one run, for the properties of
//! [`ClusterModel::always_between`](crate::model::ClusterModel::always_between).
//!
//! A search merges the runs that reach the same state, so it keeps no memory. A replay, a random
//! run and the playground each follow one run, and do.

use std::any::Any;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate_machine::{NodeId, Seq};

use crate::nodes::node::DynNode;
use crate::nodes::watchdog::{Code, Running};

/// A node, and what one property reads of its state at some moment.
pub(crate) type Moment = (NodeId, Arc<dyn Any + Send + Sync>);

/// A property of two moments of a run, with its types erased.
pub(crate) trait Between: Send + Sync {
    /// The part of a node's state that the property reads, if the node has one.
    fn view(&self, node: &DynNode) -> Option<Arc<dyn Any + Send + Sync>>;
    fn is_same_view(&self, one: &dyn Any, other: &dyn Any) -> bool;
    fn holds(&self, earlier: &Moment, later: &Moment) -> bool;
}

/// The memory of one property.
#[derive(Clone, Default)]
struct Remembered {
    /// The views that the nodes have had, and have no longer.
    past: Seq<Moment>,
    /// The first two moments that have violated the property.
    conflict: Option<[Moment; 2]>,
}

/// The memory of each property of two moments. It does not tell states apart: all are equal.
#[derive(Clone, Default)]
pub(crate) struct Memory(Option<Arc<Vec<Remembered>>>);

impl Memory {
    /// The two moments that have violated the property with this index, if some have.
    pub(crate) fn conflict(&self, property: usize) -> Option<&[Moment; 2]> {
        self.0.as_ref()?.get(property)?.conflict.as_ref()
    }

    /// Records that the node at `place` has left the state `before`. `nodes` are the states after
    /// that.
    pub(crate) fn record(
        &mut self,
        properties: &[Arc<dyn Between>],
        nodes: &[DynNode],
        place: usize,
        before: &DynNode,
    ) {
        let id = NodeId(place as u64);
        for (index, property) in properties.iter().enumerate() {
            let _running = Running::new(Code::Property);
            let (old, new) = (property.view(before), property.view(&nodes[place]));
            let is_same = match (&old, &new) {
                (Some(old), Some(new)) => property.is_same_view(&**old, &**new),
                (old, new) => old.is_none() && new.is_none(),
            };
            if is_same || self.conflict(index).is_some() {
                continue;
            }
            let all = Arc::make_mut(self.0.get_or_insert_default());
            all.resize_with(properties.len(), Remembered::default);
            let remembered = &mut all[index];
            if let Some(old) = old {
                remembered.past.push((id, old));
            }
            if let Some(new) = new {
                remembered.conflict = remembered.conflict_with(&**property, nodes, &(id, new));
            }
        }
    }
}

impl Remembered {
    fn conflict_with(
        &self,
        property: &dyn Between,
        nodes: &[DynNode],
        new: &Moment,
    ) -> Option<[Moment; 2]> {
        let others = (0..).map(NodeId).zip(nodes).filter(|(id, _)| *id != new.0);
        let present: Vec<Moment> = others
            .filter_map(|(id, node)| Some((id, property.view(node)?)))
            .collect();
        let at_once = present
            .iter()
            .flat_map(|other| [[other, new], [new, other]]);
        let mut pairs = at_once.chain(self.past.iter().map(|earlier| [earlier, new]));
        let conflict = pairs.find(|[earlier, later]| !property.holds(earlier, later))?;
        Some(conflict.map(Moment::clone))
    }
}

impl PartialEq for Memory {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Memory {}

impl Hash for Memory {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
