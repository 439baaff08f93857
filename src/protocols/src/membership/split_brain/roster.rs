//! The list of members (the *roster*), and how they join and leave.
//!
//! A member's stages have one order: joining, up, leaving, removed. A node advances a member only
//! if all known members reach each other and have reported exactly the stages that this node knows.
//! So no member advances twice before all nodes know of the first step: the rosters of two nodes
//! that have not been removed differ by at most one stage for each member, whatever the partition.
//! [`resolve`](super::resolve) relies on this.

use serde::{Deserialize, Serialize};

use super::{Answer, Roster, SplitBrain, Status, Strategy, Verdict, resolve, set_status};
use quorate_machine::{Map, NodeId, NodeSet, Outbox, State};

/// The number of possible member ids. Every member's id must be below it.
pub const MEMBERS_MAX: u64 = 64;

/// A member's stage in its life cycle. A member moves through the stages only in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// The member is joining, and does not count towards the size of a side yet.
    Joining,
    /// The member is a full member, and counts towards the size of a side.
    Up,
    /// The member is leaving, and still counts towards the size of a side.
    Leaving,
    /// The member has been removed. Its id is never used again.
    Removed,
}

/// Stages, by member.
pub type Stages = Map<NodeId, Stage>;

quorate_machine::state! {
    /// State that survives a crash. A node that forgot its members would fall back on its initial
    /// configuration, and could miscount a majority.
    #[derive(Default)]
    pub struct Durable {
        /// The stages that this node knows. Empty if the node was never a member and is to join.
        pub stages: Stages,
        /// The number of times that the node has booted. It keeps rounds unique across restarts.
        #[serde(default)]
        pub incarnation: u64,
    }
}

impl Durable {
    /// The members that this node knows.
    pub fn roster(&self) -> Roster {
        let at = |stage: Stage| {
            let stages = self.stages.iter().filter(|(_, at)| **at == stage);
            stages.map(|(node, _)| *node).collect::<NodeSet>()
        };
        Roster {
            up: at(Stage::Up),
            joining: at(Stage::Joining),
            leaving: at(Stage::Leaving),
        }
    }

    /// True if `node` counts towards the size of a side, as far as this node knows.
    pub(super) fn counts(&self, node: NodeId) -> bool {
        match self.stages.get(&node) {
            Some(Stage::Up | Stage::Leaving) => true,
            Some(Stage::Joining | Stage::Removed) | None => false,
        }
    }
}

impl SplitBrain {
    /// Begins to add or remove a member, if all members reach each other and agree on every stage.
    pub(super) fn change_members(
        &self,
        state: &mut State<Self>,
        node: NodeId,
        stage: Stage,
        out: &mut Outbox<Self>,
    ) -> Answer {
        if stage == Stage::Joining && !self.admissible.contains(node) {
            return Answer::NotAdmissible;
        }
        let before = state.durable.stages.get(&node).copied();
        let is_next = match stage {
            Stage::Joining => before.is_none(),
            Stage::Leaving => before == Some(Stage::Up),
            Stage::Up | Stage::Removed => false,
        };
        if !is_next || !self.all_agree(state) {
            return Answer::NotNow;
        }
        if stage == Stage::Leaving && state.durable.roster().up == NodeSet::from(node) {
            return Answer::IsLastMember;
        }
        if stage == Stage::Joining && !self.stays_active_without(state, node) {
            return Answer::WouldStopService;
        }
        self.set_stage(state, node, stage, out);
        Answer::Begun
    }

    /// True if the current members would stay active even if the joining node never answered. A
    /// join cannot be withdrawn, so a mistyped id would otherwise stop the cluster permanently.
    fn stays_active_without(&self, state: &State<Self>, joining: NodeId) -> bool {
        let mut view = self.view(state);
        view.roster.joining.insert(joining);
        // These strategies stop whenever a member is missing, so the test would reject every join.
        matches!(self.strategy, Strategy::DownAll | Strategy::LeaseMajority)
            || resolve(&self.strategy, &view) == Verdict::Stay
    }

    /// Merges the stages of a heartbeat.
    pub(super) fn merge_stages(
        &self,
        state: &mut State<Self>,
        stages: &Stages,
        out: &mut Outbox<Self>,
    ) {
        for (node, stage) in stages {
            let known = state.durable.stages.get(node).copied();
            if known < Some(*stage) && node.0 < MEMBERS_MAX {
                self.set_stage(state, *node, *stage, out);
            }
        }
    }

    /// Advances every joining or leaving member to its next stage, once all nodes know its current
    /// stage.
    pub(super) fn advance(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Roster {
            joining, leaving, ..
        } = state.durable.roster();
        if joining.union(leaving).is_empty() || !self.all_agree(state) {
            return;
        }
        for node in joining {
            self.set_stage(state, node, Stage::Up, out);
        }
        for node in leaving {
            self.set_stage(state, node, Stage::Removed, out);
        }
    }

    /// True if all known members reach each other and have reported exactly the stages that this
    /// node knows.
    fn all_agree(&self, state: &State<Self>) -> bool {
        let mut agreeing = state.volatile.agreeing;
        agreeing.insert(self.me);
        let known = state.durable.roster().known();
        known.contains(self.me) && known.is_subset(agreeing) && self.view(state).is_whole()
    }

    fn set_stage(
        &self,
        state: &mut State<Self>,
        node: NodeId,
        stage: Stage,
        out: &mut Outbox<Self>,
    ) {
        state.durable.stages.insert(node, stage);
        // The reports of the other nodes refer to the old stages.
        state.volatile.agreeing = NodeSet::EMPTY;
        state.volatile.settled = NodeSet::EMPTY;
        if stage == Stage::Removed {
            self.forget(state, node, out);
        }
        self.unsettle(state, out);
        if node == self.me && stage == Stage::Removed {
            set_status(state, Status::Aside, out);
        }
    }
}
