//! Fused steps: an invisible step is deferred until a visible one depends on it.
//!
//! A step that sends nothing and emits no event changes its node alone, so no other node can tell when it
//! happens. The network forgets nothing, so the message is still there later. Such a step is fused with the
//! first step of its node that would differ without it: the votes of a quorum and the decision are one step,
//! and votes that influence no message and no event are never counted.
//!
//! Invisible steps are *right movers* (Lipton, "Reduction", CACM 18(12), 1975). For quorums the idea is that
//! of Bokor, Kinder, Serafini and Suri ("Efficient model checking of fault-tolerant distributed protocols",
//! DSN 2011), who need a second version of each protocol; here the steps are found automatically.
//!
//! Nothing is deferred while the network may still be cut, since a cut could come in between.

use std::ops::Range;

use quorate_machine::NodeId;

use super::expand::Source;
use super::interner::NodeStatus;
use super::memo::WordMap;
use super::numbers::{Input, NONE, short};
use super::space::{Reach, Space, Stepped};
use super::successors::Successors;

/// The cause of a visible change of a node.
#[derive(Clone, Copy)]
enum Cause {
    /// A message, a timer or a restart.
    Own,
    Crash,
    Call(u32),
}

impl Cause {
    fn key(self) -> u32 {
        match self {
            Self::Own => u32::MAX,
            Self::Crash => u32::MAX - 1,
            Self::Call(call) => call,
        }
    }
}

impl Space<'_> {
    /// Passes every successor of a state to `sink` in fused steps, and returns their number.
    pub(super) fn expand_fused(&mut self, source: Source<'_>, sink: &mut Successors) -> usize {
        let (nodes, environment, _) = self.parts(source.vector);
        let inboxes = self.collect_inboxes(source);
        let mut count = 0;
        for (place, inbox) in inboxes.iter().enumerate() {
            let reach = self.reach(nodes[place], inbox);
            count += self.expand_reach(source, place, reach, sink);
            for at in 0..self.environments.get(environment).calls.len() {
                let (client, call) = self.environments.get(environment).calls[at];
                let contacts = self.rules.contacts[client as usize];
                let steps = self.outcomes(reach, Cause::Call(call));
                if steps.is_empty() || !contacts.contains(NodeId(place as u64)) {
                    continue;
                }
                let called = self.after_call(environment, client, place);
                for at in steps {
                    let step = self.lists[at];
                    count += self.apply(source, place, step, called, sink);
                }
            }
            let can_crash = self.rules.can_crash.contains(NodeId(place as u64));
            if can_crash && self.environments.get(environment).adversary.crashes > 0 {
                for at in self.outcomes(reach, Cause::Crash) {
                    let crashed = self.lists[at];
                    count += self.crash(source, place, crashed, sink);
                }
            }
        }
        self.fusion.scratch = inboxes;
        count + self.expand_cuts(source, sink)
    }

    /// Expands the fused steps of one node, without calls and crashes.
    pub(super) fn expand_fused_at(
        &mut self,
        source: Source<'_>,
        place: usize,
        inbox: &[u32],
        sink: &mut Successors,
    ) -> usize {
        let reach = self.reach(source.vector[place], inbox);
        self.expand_reach(source, place, reach, sink)
    }

    fn expand_reach(
        &mut self,
        source: Source<'_>,
        place: usize,
        reach: u32,
        sink: &mut Successors,
    ) -> usize {
        let (_, environment, _) = self.parts(source.vector);
        let mut count = 0;
        for at in self.outcomes(reach, Cause::Own) {
            let step = self.lists[at];
            count += self.apply(source, place, step, environment, sink);
        }
        count
    }

    /// The messages that each node can receive: those in the network, and those that Byzantine nodes can
    /// forge.
    fn collect_inboxes(&mut self, source: Source<'_>) -> Vec<Vec<u32>> {
        let (_, _, envelopes) = self.parts(source.vector);
        let mut inboxes = std::mem::take(&mut self.fusion.scratch);
        inboxes.resize_with(self.node_count, Vec::new);
        inboxes.iter_mut().for_each(Vec::clear);
        for envelope in envelopes {
            let sent = *self.envelopes.get(*envelope);
            if !self.blocks(source.cut, sent.from, sent.to) {
                inboxes[sent.to].push(*envelope);
            }
        }
        for byzantine in self.rules.byzantine {
            let me = usize::try_from(byzantine.0).unwrap_or(usize::MAX);
            let forgeries = self.forgeries(me, self.inbox(envelopes, me));
            for (to, envelope) in &self.forgeries.get(forgeries).forged {
                if !self.blocks(source.cut, me, *to) {
                    inboxes[*to].push(*envelope);
                }
            }
        }
        if !self.rules.byzantine.is_empty() {
            for inbox in &mut inboxes {
                self.interner().sort(inbox);
                inbox.dedup();
            }
        }
        inboxes
    }

    /// The index of the reach of a node with this inbox.
    fn reach(&mut self, node: u32, inbox: &[u32]) -> u32 {
        let list = self.lists.put(inbox);
        if let Some(known) = self.fusion.known.get(node, list) {
            return known;
        }
        let found = self.find_reach(node, inbox);
        let reach = short(self.fusion.reaches.len());
        self.fusion.reaches.push(found);
        self.fusion.known.insert(node, list, reach)
    }

    fn find_reach(&mut self, node: u32, inbox: &[u32]) -> Reach {
        let (mut nodes, mut distances) = (vec![node], vec![0]);
        let mut places: WordMap<u32> = WordMap::default();
        places.insert(u64::from(node), 0);
        let (mut edges, mut steps) = (Vec::new(), Vec::new());
        let mut at = 0;
        while at < nodes.len() {
            let before = nodes[at];
            let mut possible: Vec<u32> = inbox
                .iter()
                .filter_map(|envelope| self.effective_delivery(before, *envelope))
                .collect();
            possible.extend(self.own_steps(before).map(|at| self.lists[at]));
            for step in possible {
                self.count_forgery(step);
                if self.is_visible(step) {
                    steps.push((short(at), step));
                    continue;
                }
                self.stepped[step as usize].fired += 1;
                let after = self.stepped(step).after;
                let to = *places.entry(u64::from(after)).or_insert_with(|| {
                    nodes.push(after);
                    distances.push(distances[at] + 1);
                    short(nodes.len() - 1)
                });
                if distances[at] < distances[to as usize] {
                    edges.push((short(at), to, step));
                }
            }
            at += 1;
        }
        Reach {
            nodes: nodes.into(),
            edges: edges.into(),
            steps: steps.into(),
        }
    }

    /// Counts a step that accepts a forged message.
    fn count_forgery(&mut self, step: u32) {
        if let (_, Input::Message(envelope)) = self.cause(step) {
            let from = NodeId(self.envelopes.get(envelope).from as u64);
            self.faults[3] += u64::from(self.rules.byzantine.contains(from));
        }
    }

    fn is_visible(&self, step: u32) -> bool {
        let Stepped {
            sends, observation, ..
        } = self.stepped(step);
        sends != NONE || observation != NONE
    }

    /// The indices in `lists` of the distinct outcomes of a reach and a cause: steps, or nodes after a crash.
    fn outcomes(&mut self, reach: u32, cause: Cause) -> Range<usize> {
        if let Some(known) = self.fusion.outcomes.get(reach, cause.key()) {
            return self.lists.indices(known);
        }
        let found = match cause {
            Cause::Own => {
                let steps = self.fusion.reaches[reach as usize].steps.clone();
                self.needed_steps(reach, &steps)
            }
            Cause::Call(call) => {
                let nodes = self.fusion.reaches[reach as usize].nodes.clone();
                let mut steps = Vec::new();
                for (at, node) in (0..).zip(&nodes) {
                    if self.is_up(*node) {
                        let step = self.step(*node, Input::Call(call));
                        steps.extend(step.map(|step| (at, step)));
                    }
                }
                self.needed_steps(reach, &steps)
            }
            Cause::Crash => {
                let nodes = self.fusion.reaches[reach as usize].nodes.clone();
                let mut left: Vec<u32> = nodes.iter().filter_map(|n| self.crashed(*n)).collect();
                left.sort_unstable();
                left.dedup();
                left
            }
        };
        let list = self.lists.put(&found);
        self.fusion.outcomes.insert(reach, cause.key(), list);
        self.lists.indices(list)
    }

    /// Of these steps, keeps those that need every invisible step before them, and one of each effect.
    fn needed_steps(&mut self, reach: u32, steps: &[(u32, u32)]) -> Vec<u32> {
        let mut kept: Vec<u32> = Vec::new();
        for (at, step) in steps {
            let effect = self.stepped(*step);
            let is_known = kept.iter().any(|other| self.stepped(*other) == effect);
            if !is_known && !self.could_follow(reach, *at, *step) {
                kept.push(*step);
            }
        }
        kept
    }

    /// True if the last invisible step before `step` can as well follow it: then the same step is taken
    /// without it.
    fn could_follow(&mut self, reach: u32, at: u32, step: u32) -> bool {
        let Stepped {
            after,
            sends,
            observation,
        } = self.stepped(step);
        let (node, input) = self.cause(step);
        let edges = &self.fusion.reaches[reach as usize].edges;
        let edges = edges.iter().filter(|(_, to, _)| *to == at);
        let last: Vec<u32> = edges.map(|(.., step)| *step).collect();
        last.into_iter().any(|last| {
            let (before, last_input) = self.cause(last);
            let Some(earlier) = self.step_like(node, input, before) else {
                return false;
            };
            let earlier = self.stepped(earlier);
            if (earlier.sends, earlier.observation) != (sends, observation) {
                return false;
            }
            if earlier.after == after {
                return true;
            }
            let Some(late) = self.step_like(before, last_input, earlier.after) else {
                return false;
            };
            self.stepped(late).after == after && !self.is_visible(late)
        })
    }

    /// The step of `other` on the input that `node` takes, if it is possible.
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
            (Input::Timer(_) | Input::Boot(_), _) => return None,
        };
        self.step(other, input)
    }
}
