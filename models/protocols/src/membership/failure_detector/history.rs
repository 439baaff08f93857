//! The history variable of the failure detector's model. It records no calls, but the crashes, the
//! suspicions, and the number of mistakes, that is, suspicions of a live node.

use quorate_checker::clocks::TimedCluster;
use quorate_protocols::membership::failure_detector::{Detector, Event};

use super::partially_synchronous::{ClusterEvent, PartiallySynchronous};
use crate::common::prelude::*;

/// The emitted suspicions, and the crashes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    members: NodeSet,
    /// The number of wrong suspicions after which the timeout exceeds the longest gap between two
    /// heartbeats.
    pub(super) mistakes_max: u32,
    /// The maximum number of ticks from a crash until it is detected: the longest delay of the last
    /// heartbeat, plus the longest timeout.
    detection_ticks: u64,
    /// For each crashed node, the ticks since its crash. The count stops just above the detection
    /// time, which keeps the number of states finite.
    crashed: Map<NodeId, u64>,
    suspects: Map<NodeId, NodeSet>,
    /// For each pair of nodes, the number of times that the first suspected the second while the
    /// second was alive.
    mistakes: Map<(NodeId, NodeId), u32>,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ticks since crashes {:?}", self.crashed)?;
        write!(f, "; suspects {:?}", self.suspects)?;
        let most = self.mistakes_max;
        write!(f, "; mistakes {:?}, at most {most} each", self.mistakes)
    }
}

impl Ghost<TimedCluster<PartiallySynchronous>> for History {
    fn on_event(&mut self, _: NodeId, event: &ClusterEvent) {
        match event {
            ClusterEvent::Ticked => {
                let enough = self.detection_ticks + 1;
                let crashed = self.crashed.iter();
                self.crashed = crashed
                    .map(|(node, ticks)| (*node, enough.min(ticks + 1)))
                    .collect();
            }
            ClusterEvent::Crashed(node) => {
                self.crashed.insert(*node, 0);
                self.suspects.remove(node);
                self.mistakes
                    .retain(|(one, other), _| one != node && other != node);
            }
            ClusterEvent::Event(node, Event::Suspected { peer }) => {
                self.suspects_of(*node).insert(*peer);
                if !self.crashed.contains_key(peer) {
                    let too_many = self.mistakes_max + 1;
                    let mistakes = self.mistakes.entry_or_insert_with((*node, *peer), || 0);
                    *mistakes = too_many.min(*mistakes + 1);
                }
            }
            ClusterEvent::Event(node, Event::Trusted { peer }) => {
                self.suspects_of(*node).remove(*peer);
            }
            ClusterEvent::Event(_, Event::Suspects { .. }) => {}
        }
    }
}

impl History {
    /// The history of detectors with these settings, whose messages take up to `delay_max` ticks.
    pub(super) fn new(detector: &Detector, delay_max: u32) -> Self {
        // The gap is longest if one heartbeat arrives a tick after it was sent, and the next one as
        // late as possible.
        let gap = detector.heartbeat_ms + delay_max - 1;
        let shortfall = (gap + 1).saturating_sub(detector.timeout_ms);
        let longest_timeout = detector.timeout_ms + detector.step_ms * detector.steps_max;
        Self {
            members: detector.members,
            mistakes_max: shortfall.div_ceil(detector.step_ms),
            detection_ticks: (delay_max + longest_timeout).into(),
            crashed: Map::new(),
            suspects: Map::new(),
            mistakes: Map::new(),
        }
    }

    fn suspects_of(&mut self, node: NodeId) -> &mut NodeSet {
        self.suspects.entry_or_insert_with(node, NodeSet::default)
    }

    /// The live nodes, each with the nodes that it suspects.
    fn live(&self) -> impl Iterator<Item = (NodeId, NodeSet)> {
        let members = self.members.iter();
        let live = members.filter(|node| !self.crashed.contains_key(node));
        live.map(|node| (node, self.suspects.get(&node).copied().unwrap_or_default()))
    }

    /// The nodes that crashed more than the detection time ago.
    fn detectable(&self) -> NodeSet {
        let enough = self.detection_ticks;
        let crashed = self.crashed.iter().filter(|(_, ticks)| enough < **ticks);
        crashed.map(|(node, _)| *node).collect()
    }

    pub(super) fn has_detectable(&self) -> bool {
        !self.detectable().is_empty()
    }

    /// Every live node suspects every node that crashed more than the detection time ago.
    pub(super) fn require_complete(&self) -> Result<(), Evidence> {
        let (detectable, ticks) = (self.detectable(), self.detection_ticks);
        for (node, suspects) in self.live() {
            for crashed in detectable {
                require!(
                    suspects.contains(crashed),
                    "{node} does not suspect {crashed}, which crashed more than {ticks} ticks ago."
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn require_bounded(&self) -> Result<(), Evidence> {
        let most = self.mistakes_max;
        self.mistakes.iter().try_for_each(|((node, peer), count)| {
            require!(
                *count <= most,
                "This is mistake number {count} of {node} about {peer}, which is alive. With these \
                 delays, it may make at most {most}."
            )
        })
    }

    /// True if some node has made the maximum number of mistakes.
    pub(super) fn is_at_bound(&self) -> bool {
        let most = self.mistakes_max;
        self.mistakes.values().any(|mistakes| *mistakes == most)
    }

    /// True if no live node suspects another.
    pub(super) fn is_accurate(&self) -> bool {
        let live: NodeSet = self.live().map(|(node, _)| node).collect();
        self.live().all(|(_, suspects)| suspects.is_disjoint(live))
    }
}
