//! The members of a [`TimedCluster`] as the nodes of an ordinary world.
//!
//! A search takes such a cluster as one node, since a tick must reach all members at once. A person
//! wants to see the members, with their links and their messages. So the cluster's world has a
//! second one, in which each member is a node. That world is never searched. A trace takes the
//! steps of the cluster again there, and the playground plays there, with the page as the clock.

use std::sync::Arc;

use quorate_machine::NodeId;

use crate::nodes::clocks::recording::{Happening, recorded};
use crate::nodes::clocks::{SystemModel, TimedCluster};
use crate::nodes::input::NodeInput;
use crate::states::ghost::Ghost;
use crate::states::state::WorldState;
use crate::worlds::{AnyWorld, World};

/// # Timed clusters
impl<S: SystemModel, G: Ghost<TimedCluster<S>>> World<TimedCluster<S>, G> {
    /// Shows each member of the cluster as a node of its own, in diagrams and in the playground.
    /// The members must be numbered from n0 without gaps. No verdict depends on this call.
    ///
    /// `declare` gets a world of the members' machines with this `ghost`. It may add a
    /// [picture](World::picture), [calls](World::random_calls) for the playground, and safety
    /// properties for the playground to show. These properties cannot depend on time.
    ///
    /// A run in which a member tosses a coin is still drawn with one lane for the whole cluster,
    /// and the playground cannot show it.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # use quorate_checker::clocks::{SystemModel, TimedCluster};
    /// use quorate_checker::ghost::NoGhost;
    ///
    /// # fn example<S: SystemModel>(cluster: TimedCluster<S>) -> World<TimedCluster<S>, NoGhost> {
    /// World::new("timed", vec![cluster], NoGhost).with_members(NoGhost, |members| members)
    /// # }
    /// ```
    #[must_use]
    pub fn with_members<H: Ghost<S::Machine>>(
        self,
        ghost: H,
        declare: impl FnOnce(World<S::Machine, H>) -> World<S::Machine, H>,
    ) -> Self {
        let members = || self.machines().flat_map(|cluster| &cluster.machines);
        let are_numbered = (0..).zip(members()).all(|(number, (id, _))| id.0 == number);
        if self.len() != 1 || !are_numbered {
            let mistake = "`.with_members(..)` needs one cluster, whose members are numbered from \
                           n0 without gaps";
            return self.with(|world| world.note_mistake(mistake.to_owned()));
        }
        let machines = members().map(|(_, machine)| machine.clone()).collect();
        let mut members = AnyWorld::from(declare(World::new(self.name(), machines, ghost)));
        members.is_timed = true;
        self.with(|world| {
            world.mistakes.append(&mut members.mistakes);
            world.members = Some(Arc::new(members));
        })
    }
}

impl AnyWorld {
    /// True if the world's only node is a timed cluster that [shows its
    /// members](World::with_members).
    pub fn has_members(&self) -> bool {
        self.members.is_some()
    }

    /// True in the world of those members. Its promises assume that each timer fires in its time,
    /// which whoever chooses the steps must see to.
    pub fn is_timed(&self) -> bool {
        self.is_timed
    }

    /// The number of nodes that a person sees.
    pub fn shown_len(&self) -> usize {
        self.members.as_deref().unwrap_or(self).len()
    }

    /// The world of the members, under the name of this one.
    pub(crate) fn of_members(&self) -> Option<Self> {
        let mut members = Self::clone(self.members.as_ref()?);
        members.name.clone_from(&self.name);
        members.summary.clone_from(&self.summary);
        members.expects_violation = self.expects_violation;
        members.original = self.original.as_ref().and_then(|it| it.members.clone());
        Some(members)
    }

    /// All that happens to the members while their cluster handles an input in the state `last`.
    pub fn happenings(&self, last: &WorldState, input: &NodeInput<'_>) -> Vec<Happening> {
        recorded(|| drop(self.recompute(last, NodeId(0), input, &[])))
    }
}
