//! A protocol's own view of a node's state, for the Explorer, the gallery and the end of a trace.

use std::sync::Arc;

pub use quorate_drawing::{StateView, Tile};
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::models::{ClusterModel, DynModel};
use crate::nodes::node::{DynMachine, DynNode, NodeState};
use crate::nodes::panics::quietly;
use crate::states::ghost::Ghost;
use crate::states::state::ModelState;

/// The node that is to be drawn.
pub struct Drawn<'a, M: Machine> {
    /// The node's id.
    pub id: NodeId,
    /// The node's machine, which holds its configuration.
    pub machine: &'a M,
    /// The state on disk.
    pub durable: &'a M::Durable,
    /// The state in memory, or `None` if the node is down.
    pub volatile: Option<&'a M::Volatile>,
}

/// A set of nodes by their numbers, such as `{0,2}`, which is short enough for a tile.
pub fn nodes(set: NodeSet) -> String {
    let numbers: Vec<String> = set.iter().map(|node| node.0.to_string()).collect();
    format!("{{{}}}", numbers.join(","))
}

/// The function of [`ClusterModel::state_view`] with its types erased.
pub(super) type Draw =
    Arc<dyn Fn(NodeId, &dyn DynMachine, &DynNode) -> Option<StateView> + Send + Sync>;

/// # State views
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Gives each node a state view, which diagrams show instead of its fields. No search calls
    /// `draw`. A Byzantine node shows only the kind that its state view has with an empty disk.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P>(model: ModelOf<P>) -> ModelOf<P>
    /// # where P: Protocol<Durable = Vec<(u64, char)>, Volatile = usize> {
    /// // The disk has a log of terms and commands, and the memory the number of committed entries.
    /// model.state_view(|node| {
    ///     let committed = node.volatile.copied().unwrap_or(0);
    ///     let entries = node.durable.iter().enumerate().map(|(at, (term, command))| {
    ///         Tile::new(command).note(term).colour(*term).settled(at < committed)
    ///     });
    ///     StateView::new(format!("{committed} committed")).row("log", entries)
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn state_view(
        self,
        draw: impl Fn(&Drawn<'_, M>) -> StateView + Send + Sync + 'static,
    ) -> Self {
        let erased = move |id, machine: &dyn DynMachine, node: &DynNode| {
            let node: &NodeState<M> = node.typed();
            Some(draw(&Drawn {
                id,
                machine: machine.as_any().downcast_ref()?,
                durable: node.durable()?,
                volatile: node.up().map(|state| &state.volatile),
            }))
        };
        self.with(|model| model.draw = Some(Arc::new(erased)))
    }
}

impl DynModel {
    /// The state of a node as a trace shows it.
    pub fn print_node(&self, id: NodeId, node: &DynNode) -> quorate_drawing::Node {
        let mut printed = node.print();
        if let Some((draw, machine)) = self.draw.as_ref().zip(self.machine(id)) {
            // A Byzantine node has no state, but it matters whether it is a client or a replica.
            let only_kind = || {
                let blank = draw(id, machine, &machine.unbooted())?;
                Some(StateView::default().of_kind(blank.kind()))
            };
            // A counterexample must not be lost to a mistake in its state view.
            printed.state_view = quietly(&mut || draw(id, machine, node).or_else(only_kind))
                .unwrap_or_else(|panic| {
                    Some(StateView::new(format!("the state view panics: {panic}")))
                });
        }
        printed
    }

    /// Prints every node of `state`, as [`DynModel::print_node`] does.
    pub fn print_nodes(&self, state: &ModelState) -> Vec<quorate_drawing::Node> {
        let nodes = (0..).map(NodeId).zip(&state.nodes);
        nodes.map(|(id, node)| self.print_node(id, node)).collect()
    }
}
