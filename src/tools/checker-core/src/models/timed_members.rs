//! The members of a [`TimedCluster`] as the nodes of an ordinary model.
//!
//! A search takes such a cluster as one node, since a tick must reach all members at once. A person
//! wants to see the members, with their links and their messages. So the cluster's model has a
//! second one, in which each member is a node. That model is never searched. A trace takes the
//! steps of the cluster again there, and the playground runs it, with the web page keeping the
//! time.
//!
//! A *playground* is the copy of a model that a person steps through in the browser.

use std::sync::Arc;

use quorate_machine::NodeId;

use crate::models::{ClusterModel, DynModel};
use crate::nodes::clocks::recording::{Happening, recorded};
use crate::nodes::clocks::{SystemModel, TimedCluster};
use crate::nodes::input::NodeInput;
use crate::states::ghost::Ghost;
use crate::states::state::ModelState;

/// # Timed clusters
impl<S: SystemModel, G: Ghost<TimedCluster<S>>> ClusterModel<TimedCluster<S>, G> {
    /// Shows each member of the cluster as a node of its own, in diagrams and in the playground.
    /// The members must be numbered from n0 without gaps. No verdict depends on this call.
    ///
    /// `declare` gets a model of the members' machines with this `ghost`. It may add a
    /// [state view](ClusterModel::state_view), [calls](ClusterModel::random_calls) for the
    /// playground, and safety properties for the playground to show. These properties cannot depend
    /// on time.
    ///
    /// A run in which a member makes a random choice is still drawn with one lane for the whole
    /// cluster, and the playground cannot show it.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # use quorate_checker::clocks::{SystemModel, TimedCluster};
    /// use quorate_checker::ghost::NoGhost;
    ///
    /// # fn example<S: SystemModel>(cluster: TimedCluster<S>)
    /// # -> ClusterModel<TimedCluster<S>, NoGhost> {
    /// ClusterModel::new("timed", vec![cluster], NoGhost).with_members(NoGhost, |members| members)
    /// # }
    /// ```
    #[must_use]
    pub fn with_members<H: Ghost<S::Machine>>(
        self,
        ghost: H,
        declare: impl FnOnce(ClusterModel<S::Machine, H>) -> ClusterModel<S::Machine, H>,
    ) -> Self {
        let members = || self.machines().flat_map(|cluster| &cluster.machines);
        let are_numbered = (0..).zip(members()).all(|(number, (id, _))| id.0 == number);
        if self.len() != 1 || !are_numbered {
            let mistake = "`.with_members(..)` needs one cluster, whose members are numbered from \
                           n0 without gaps";
            return self.with(|model| model.note_mistake(mistake.to_owned()));
        }
        let machines = members().map(|(_, machine)| machine.clone()).collect();
        let mut members = DynModel::from(declare(ClusterModel::new(self.name(), machines, ghost)));
        members.is_timed = true;
        self.with(|model| {
            model.mistakes.append(&mut members.mistakes);
            model.members = Some(Arc::new(members));
        })
    }
}

impl DynModel {
    /// True if the model's only node is a timed cluster that [shows its
    /// members](ClusterModel::with_members).
    pub fn has_members(&self) -> bool {
        self.members.is_some()
    }

    /// True in the model of those members. Its properties assume that each timer fires in its time,
    /// which the caller that chooses the steps must ensure.
    pub fn is_timed(&self) -> bool {
        self.is_timed
    }

    /// The number of nodes that a person sees.
    pub fn shown_len(&self) -> usize {
        self.members.as_deref().unwrap_or(self).len()
    }

    /// The model of the members, under the name of this one.
    pub(crate) fn of_members(&self) -> Option<Self> {
        let mut members = Self::clone(self.members.as_ref()?);
        members.name.clone_from(&self.name);
        members.summary.clone_from(&self.summary);
        members.expects_violation = self.expects_violation;
        members.original = self
            .original
            .as_ref()
            .and_then(|original| original.members.clone());
        Some(members)
    }

    /// All that happens to the members while their cluster handles an input in the state `last`.
    pub fn happenings(&self, last: &ModelState, input: &NodeInput<'_>) -> Vec<Happening> {
        recorded(|| drop(self.recompute(last, NodeId(0), input, &[])))
    }
}
