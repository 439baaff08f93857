//! A model of the three networks that shares no code with the checker: each link is a plain list.

use std::collections::HashSet;

use quorate_checker::prelude::*;

use crate::random_models::{Case, Stimulus};

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Cluster {
    disks: BTreeMap<NodeId, u8>,
    down: BTreeSet<NodeId>,
    timers: BTreeSet<NodeId>,
    /// The messages by sender and receiver.
    links: BTreeMap<(NodeId, NodeId), Vec<u8>>,
    crashes: u32,
    partitions: u32,
    resets: u8,
    muted: Option<NodeId>,
}

impl Cluster {
    fn link(&mut self, from: NodeId, to: NodeId) -> &mut Vec<u8> {
        self.links.entry((from, to)).or_default()
    }

    fn step(mut self, case: &Case, node: NodeId, stimulus: Stimulus) -> Option<Self> {
        let reaction = case
            .dice
            .react(node, case.nodes, self.disks[&node], stimulus);
        self.disks.insert(node, reaction.disk);
        self.timers.extend(reaction.sets_timer.then_some(node));
        let capacity = case.capacity.map_or(usize::MAX, usize::from);
        let mut before = self.clone();
        for (to, message) in reaction.sent {
            let link = self.link(node, to);
            let copies = link
                .iter()
                .copied()
                .filter(|queued| *queued == message)
                .count();
            match case.network {
                Network::Ordered { .. } if capacity <= before.link(node, to).len() => return None,
                Network::Ordered { .. } => link.push(message),
                Network::Repeating if copies == 1 => {}
                Network::AtMostOnce if copies == capacity => {}
                Network::Repeating | Network::AtMostOnce => {
                    link.push(message);
                    link.sort_unstable();
                }
            }
        }
        Some(self)
    }

    fn changed(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        next
    }

    fn successors(&self, case: &Case) -> Vec<Self> {
        let is_ordered = matches!(case.network, Network::Ordered { .. });
        let mut all = vec![self.changed(|next| next.muted = None)];
        for node in case.nodes {
            if self.timers.contains(&node) {
                let next = self.changed(|next| _ = next.timers.remove(&node));
                all.extend(next.step(case, node, Stimulus::Timer));
            }
            if self.down.contains(&node) {
                let next = self.changed(|next| _ = next.down.remove(&node));
                all.extend(next.step(case, node, Stimulus::Start));
            } else if self.crashes > 0 {
                all.push(self.changed(|next| {
                    next.crashes -= 1;
                    next.down.insert(node);
                    next.timers.remove(&node);
                    next.links.retain(|(_, to), _| !is_ordered || *to != node);
                }));
            }
            if self.partitions > 0 && self.muted.is_none() {
                all.push(self.changed(|next| {
                    next.partitions -= 1;
                    next.muted = Some(node);
                }));
            }
        }
        for (&(from, to), link) in &self.links {
            let is_partitioned = self.muted == Some(from) && from != to;
            let is_deaf = self.down.contains(&to);
            let cost = u8::from(!is_partitioned && !is_deaf && !self.down.contains(&from));
            for (at, &message) in link.iter().enumerate() {
                if !is_partitioned && !is_deaf && (at == 0 || !is_ordered) {
                    let mut next = self.clone();
                    if case.network != Network::Repeating {
                        next.link(from, to).remove(at);
                    }
                    all.extend(next.step(case, to, Stimulus::Message { from, message }));
                }
                if is_ordered && from != to && cost <= self.resets && (at == 0 || !is_deaf) {
                    all.push(self.changed(|next| {
                        next.resets -= cost;
                        next.link(from, to).truncate(at);
                    }));
                }
            }
        }
        all
    }

    fn overflows(&self, case: &Case) -> bool {
        let is_long = |link: &Vec<u8>| match case.network {
            Network::Repeating => false,
            Network::AtMostOnce => link.windows(3).any(|three| three[0] == three[2]),
            Network::Ordered { .. } => link.len() > 4,
        };
        case.capacity.is_none() && self.links.values().any(is_long)
    }
}

/// The number of states of [`Case::model`].
pub(crate) fn count(case: &Case) -> usize {
    let mut first = Cluster {
        crashes: case.crashes,
        partitions: case.partitions,
        ..Cluster::default()
    };
    if let Network::Ordered { resets } = case.network {
        first.resets = resets;
    }
    for node in case.nodes {
        first.disks.insert(node, 0);
        first = first.step(case, node, Stimulus::Start).unwrap();
    }
    let mut seen = HashSet::new();
    let mut waiting = vec![first];
    while let Some(mut state) = waiting.pop() {
        state.links.retain(|_, link| !link.is_empty());
        if !state.overflows(case) && seen.insert(state.clone()) {
            waiting.extend(state.successors(case));
        }
    }
    seen.len()
}
