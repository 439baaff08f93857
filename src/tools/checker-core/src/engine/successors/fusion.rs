//! Fused steps: an invisible step is deferred until a visible one depends on it.
//!
//! A step is *invisible* if it sends nothing and emits no event. Such a step changes its node
//! alone, so no other node can tell when it happens. The network forgets nothing, so a message that
//! triggers the step can still be delivered later. The step is therefore fused with the first step
//! of its node that would differ without it. For example, receiving a quorum of votes and
//! announcing the decision become one step, and votes that influence no message and no event are
//! never counted.
//!
//! Invisible steps are *right movers* (Lipton, "Reduction", CACM 18(12), 1975). For quorums the
//! idea is that of Bokor, Kinder, Serafini and Suri ("Efficient model checking of fault-tolerant
//! distributed protocols", DSN 2011), who need a second version of each protocol; here the steps
//! are found automatically.
//!
//! The *reach* of a node is the set of states that it can get to by invisible steps alone.
//!
//! Nothing is deferred while the network may still be partitioned, since a partition could block a
//! deferred message.

use crate::engine::space::interner::{NodeStatus, Steps};
use crate::engine::space::{InvisibleStep, Reach, Space, StepEntry};
use crate::engine::storage::ids_and_hashes::{Input, NONE, StateVector, VectorParts, short};
use crate::engine::storage::memo::WordMap;

impl Space<'_> {
    /// True if invisible steps are deferred in this state.
    #[inline]
    pub(crate) fn is_fused(&self, vector: &StateVector) -> bool {
        let partitions = self
            .environments
            .get(vector[self.node_count])
            .adversary
            .partitions;
        matches!(
            (self.rules.steps, partitions),
            (Steps::Fused, 0) | (Steps::FusedDespitePartitions, _)
        )
    }

    /// Finds the reach of the node at `place`. Returns its index in `fusion.reaches`, and the list
    /// of the node's fused steps on messages, timers and restarts. `outcomes` handles calls and
    /// crashes.
    pub(crate) fn reach(
        &mut self,
        vector: &StateVector,
        place: usize,
        forgeries: &[u32],
    ) -> (u32, u32) {
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = self.parts(vector);
        let partition = self.environments.get(environment).adversary.partition;
        let mut inbox = envelopes.to_vec();
        for forgeries in forgeries {
            inbox.extend(&self.forgeries.get(*forgeries).forged);
        }
        inbox.retain(|envelope| {
            let (from, to) = self.ends(*envelope);
            to == place && !self.blocks(partition, from, to)
        });
        // The messages of a state are in any order. Sorting gives equal inboxes one cache key.
        self.interner.sort(&mut inbox);
        inbox.dedup();
        let node = nodes[place];
        let list = self.lists.put(&inbox);
        let reach = self.fusion.known.get(node, list).unwrap_or_else(|| {
            let reach = self.find_reach(node, &inbox);
            self.fusion.known.insert(node, list, reach)
        });
        (reach, self.fusion.reaches[reach as usize].steps)
    }

    fn find_reach(&mut self, node: u32, inbox: &[u32]) -> u32 {
        let mut nodes = vec![node];
        let mut distances = vec![0];
        let mut places: WordMap<u32> = WordMap::default();
        places.insert(u64::from(node), 0);
        let mut edges = Vec::new();
        let mut steps = Vec::new();
        let mut at = 0;
        while at < nodes.len() {
            let before = nodes[at];
            let mut possible: Vec<u32> = inbox
                .iter()
                .flat_map(|envelope| self.effective_steps(before, Input::Message(*envelope)))
                .collect();
            let own = self.own_steps(before);
            possible.extend(self.lists.get(own));
            for step in possible {
                if self.is_visible(step) {
                    steps.push((short(at), step));
                    continue;
                }
                let StepEntry { after, input, .. } = *self.stepped(step);
                self.fired[input as usize] += 1;
                let to = *places.entry(u64::from(after)).or_insert_with(|| {
                    nodes.push(after);
                    distances.push(distances[at] + 1);
                    short(nodes.len() - 1)
                });
                // `could_follow` discards a step in favour of one from the source of an edge. Edges
                // must therefore lead away from the first node: on a cycle, steps could be
                // discarded in favour of each other until none is left.
                if distances[at] < distances[to as usize] {
                    edges.push(InvisibleStep { to, step });
                }
            }
            at += 1;
        }
        // `could_follow` finds the edges into a state by binary search.
        edges.sort_by_key(|edge| edge.to);
        let reach = short(self.fusion.reaches.len());
        self.fusion.reaches.push(Reach {
            nodes: nodes.into(),
            steps: NONE,
            edges: edges.into(),
        });
        let steps = self.needed_steps(reach, &steps);
        self.fusion.reaches[reach as usize].steps = self.lists.put(&steps);
        reach
    }

    fn is_visible(&self, step: u32) -> bool {
        !self.sent(step).is_empty() || self.stepped(step).observation != NONE
    }

    /// True if two steps send the same messages and emit the same events.
    fn look_alike(&self, one: u32, other: u32) -> bool {
        let covers = |one, other| {
            let mut sent = self.sent(other).iter();
            sent.all(|envelope| self.sent(one).contains(envelope))
        };
        self.stepped(one).observation == self.stepped(other).observation
            && covers(one, other)
            && covers(other, one)
    }

    /// The list of the fused steps that the states of `reach` take on `input`, which is a call or a
    /// crash.
    pub(crate) fn outcomes(&mut self, reach: u32, input: Input) -> u32 {
        let known = self.fusion.outcomes.get(reach, input.key());
        known.unwrap_or_else(|| {
            let nodes = self.fusion.reaches[reach as usize].nodes.clone();
            let steps: Vec<(u32, u32)> = (0..)
                .zip(nodes)
                .flat_map(|(at, node)| self.steps(node, input).map(move |step| (at, step)))
                .collect();
            let needed = self.needed_steps(reach, &steps);
            let list = self.lists.put(&needed);
            self.fusion.outcomes.insert(reach, input.key(), list)
        })
    }

    /// Returns those `steps` that need the invisible steps leading up to them. Each entry of
    /// `steps` is the index of a state in `reach`, and a step from that state. Of several steps
    /// with the same effect, only the first is kept.
    fn needed_steps(&mut self, reach: u32, steps: &[(u32, u32)]) -> Vec<u32> {
        let mut kept: Vec<u32> = Vec::new();
        for (at, step) in steps {
            let is_known = kept.iter().any(|other| {
                self.stepped(*other).after == self.stepped(*step).after
                    && self.look_alike(*other, *step)
            });
            if !is_known && !self.could_follow(reach, *at, *step) {
                kept.push(*step);
            }
        }
        kept
    }

    /// True if the last invisible step before `step` could equally be taken after `step`. In that
    /// case `step` is redundant, because the search finds an equivalent step that comes before the
    /// invisible one. `at` is the index in `reach` of the state from which `step` is taken.
    fn could_follow(&mut self, reach: u32, at: u32, step: u32) -> bool {
        let after = self.stepped(step).after;
        let (node, input) = self.cause(step);
        let edges = &self.fusion.reaches[reach as usize].edges;
        let last: Vec<u32> = edges[edges.partition_point(|edge| edge.to < at)..]
            .iter()
            .take_while(|edge| edge.to == at)
            .map(|edge| edge.step)
            .collect();
        last.into_iter().any(|last| {
            let (before, last_input) = self.cause(last);
            let Some(earlier) = self.step_like(node, input, before) else {
                return false;
            };
            if !self.look_alike(earlier, step) {
                return false;
            }
            let earlier = *self.stepped(earlier);
            // The invisible step makes no difference to the result, so it need not be taken at all.
            if earlier.after == after {
                return true;
            }
            let Some(late) = self.step_like(before, last_input, earlier.after) else {
                return false;
            };
            self.stepped(late).after == after && !self.is_visible(late)
        })
    }

    /// The step that the node state `other` takes on `input`, if it can take one. `input` is given
    /// relative to the node state `node`: a timer input is an index into the timers of `node`, and
    /// is mapped to the index of the same timer in `other`.
    fn step_like(&mut self, node: u32, input: Input, other: u32) -> Option<u32> {
        let statuses = (&self.nodes.get(node).status, &self.nodes.get(other).status);
        let input = match (input, statuses) {
            (Input::Message(_) | Input::Call(_), _) => input,
            (Input::Timer(at), (NodeStatus::Up(timers), NodeStatus::Up(others))) => {
                let timer = timers[at as usize].number;
                let at = others.iter().position(|other| other.number == timer)?;
                Input::Timer(short(at))
            }
            (Input::Boot(lost), (_, NodeStatus::Down(most))) if lost <= *most => input,
            (Input::Timer(_) | Input::Boot(_) | Input::Crash, _) => return None,
        };
        self.step(other, input)
    }
}
