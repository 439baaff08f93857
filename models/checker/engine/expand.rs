//! The successors of a state.

use std::ops::Range;

use quorate_machine::{NodeId, NodeSet};
use smallvec::SmallVec;

use super::interner::{NodeStatus, Steps};
use super::numbers::{ActionId, Fingerprint, Input, NONE, StateVector, bits, short};
use super::space::{EnvelopeEntry, STUTTERS, Space, Stepped};
use super::successors::{Successor, Successors};
use crate::state::Adversary;

/// The state that is being expanded.
#[derive(Clone, Copy)]
pub(super) struct Source<'r> {
    pub(super) vector: &'r StateVector,
    fingerprint: Fingerprint,
    /// The cut in force: its index in the world's list.
    pub(super) cut: Option<usize>,
}

impl Space<'_> {
    /// Passes every successor of a state to `sink`, and returns their number.
    pub(super) fn expand(&mut self, vector: &StateVector, sink: &mut Successors) -> usize {
        let (nodes, environment, envelopes) = self.parts(vector);
        if self.has_failed(environment) {
            return 0;
        }
        let Adversary { cuts, cut, .. } = self.environments.get(environment).adversary;
        let source = Source {
            vector,
            fingerprint: self.prepare(vector),
            cut,
        };
        if self.rules.in_persistent_sets {
            for place in self.isolated(vector) {
                let count = self.expand_isolated(source, place, sink);
                if count > 0 {
                    return count;
                }
            }
        }
        match self.rules.steps {
            Steps::Single => {}
            Steps::Fused if cuts > 0 => {}
            Steps::Fused | Steps::FusedDespiteCuts => {
                return self.expand_fused(source, sink);
            }
        }
        let mut count = 0;
        for envelopes in envelopes.chunks(16) {
            // All steps are looked up first, so that cache misses overlap.
            let (mut steps, mut effective) = ([NONE; 16], 0);
            for (at, envelope) in envelopes.iter().enumerate() {
                steps[at] =
                    self.marked_step(nodes[self.receiver(*envelope)], Input::Message(*envelope));
                effective |= u64::from(steps[at] & STUTTERS == 0) << at;
            }
            for at in bits(effective) {
                let EnvelopeEntry { from, to, .. } = *self.envelopes.get(envelopes[at]);
                if !self.blocks(cut, from, to) {
                    sink.action(ActionId::Deliver(envelopes[at]));
                    count += self.apply(source, to, steps[at], environment, sink);
                }
            }
        }
        for (place, node) in nodes.iter().enumerate() {
            for at in self.own_steps(*node) {
                let step = self.lists[at];
                if sink.actions.is_some() {
                    sink.action(self.own_action(*node, place, step));
                }
                count += self.apply(source, place, step, environment, sink);
            }
        }
        count + self.expand_environment(source, sink)
    }

    /// Notes what all successors of a state need to know of its messages, and returns its fingerprint.
    fn prepare(&mut self, vector: &StateVector) -> Fingerprint {
        let (nodes, _, envelopes) = self.parts(vector);
        self.scratch.expansions += 1;
        for envelope in envelopes {
            self.envelopes.get_mut(*envelope).seen = self.scratch.expansions;
        }
        if self.rules.drops_obsolete {
            self.scratch.kept.clear();
            for envelopes in envelopes.chunks(64) {
                let (mut at_sender, mut at_receiver) = (0, 0);
                for (at, envelope) in envelopes.iter().enumerate() {
                    let EnvelopeEntry { from, to, .. } = *self.envelopes.get(*envelope);
                    at_sender |=
                        u64::from(from == to || self.is_obsolete_for(nodes[from], *envelope)) << at;
                }
                // No message of a state is obsolete at both ends.
                for at in bits(!at_sender & u64::MAX >> (64 - envelopes.len())) {
                    at_receiver |= u64::from(
                        self.is_obsolete_for(nodes[self.receiver(envelopes[at])], envelopes[at]),
                    ) << at;
                }
                let start = self.scratch.kept.len();
                self.scratch.kept.resize(start + nodes.len(), 0);
                let kept = &mut self.scratch.kept[start..];
                bits(at_sender)
                    .for_each(|at| kept[self.envelopes.get(envelopes[at]).to] |= 1 << at);
                bits(at_receiver)
                    .for_each(|at| kept[self.envelopes.get(envelopes[at]).from] |= 1 << at);
            }
        }
        self.fingerprint(vector)
    }

    /// Expands the steps of an isolated node alone.
    fn expand_isolated(
        &mut self,
        source: Source<'_>,
        place: usize,
        sink: &mut Successors,
    ) -> usize {
        let (nodes, environment, envelopes) = self.parts(source.vector);
        let inbox = self.inbox(envelopes, place);
        if self.rules.steps != Steps::Single {
            return self.expand_fused_at(source, place, inbox, sink);
        }
        let mut count = 0;
        for envelope in inbox {
            if let Some(step) = self.effective_delivery(nodes[place], *envelope) {
                count += self.apply(source, place, step, environment, sink);
            }
        }
        for at in self.own_steps(nodes[place]) {
            let step = self.lists[at];
            count += self.apply(source, place, step, environment, sink);
        }
        count
    }

    /// The isolated nodes: those to which nothing new can come (see [`crate::persistent_sets`]).
    fn isolated(&mut self, vector: &StateVector) -> SmallVec<[usize; 8]> {
        let (nodes, environment, _) = self.parts(vector);
        let Adversary { crashes, cuts, cut } = self.environments.get(environment).adversary;
        let may_crash = crashes > 0 && !self.rules.can_crash.is_empty();
        if may_crash || cuts > 0 || cut.is_some() || !self.rules.byzantine.is_empty() {
            return SmallVec::new();
        }
        let mut reachable = NodeSet::EMPTY;
        for (place, node) in nodes.iter().enumerate() {
            let mut reached = self.may_send(*node);
            reached.remove(NodeId(place as u64));
            reachable = reachable.union(reached);
        }
        for (client, at) in self
            .clients(self.clients_of(environment))
            .iter()
            .enumerate()
        {
            let made = at.next + u32::from(at.waiting.is_some());
            if made < self.rules.scripts[client] {
                reachable = reachable.union(self.rules.contacts[client]);
            }
        }
        let places = 0..self.node_count;
        places
            .filter(|place| !reachable.contains(NodeId(*place as u64)))
            .collect()
    }

    /// The indices in `lists` of the steps that need no message and no call: timers that fire, and restarts.
    #[inline]
    pub(super) fn own_steps(&mut self, node: u32) -> Range<usize> {
        if self.nodes.get(node).own_steps == NONE {
            self.find_own_steps(node);
        }
        self.lists.indices(self.nodes.get(node).own_steps)
    }

    /// The list of the steps on these inputs that change something.
    fn list_steps(&mut self, node: u32, inputs: Vec<Input>) -> u32 {
        let steps = inputs
            .into_iter()
            .filter_map(|input| self.effective_step(node, input));
        let steps: Vec<u32> = steps.collect();
        self.lists.put(&steps)
    }

    #[cold]
    fn find_own_steps(&mut self, node: u32) {
        let inputs: Vec<Input> = match &self.nodes.get(node).status {
            NodeStatus::Up(timers) => {
                let firing = (0..).zip(timers).filter(|(_, timer)| timer.may_fire);
                firing.map(|(at, _)| Input::Timer(at)).collect()
            }
            NodeStatus::Down(unflushed) => (0..=*unflushed).map(Input::Boot).collect(),
            NodeStatus::Byzantine => Vec::new(),
        };
        self.nodes.get_mut(node).own_steps = self.list_steps(node, inputs);
    }

    /// The action of such a step.
    fn own_action(&self, node: u32, place: usize, step: u32) -> ActionId {
        let place = u32::try_from(place).expect("a world has at most 64 nodes");
        match (self.cause(step).1, &self.nodes.get(node).status) {
            (Input::Timer(at), NodeStatus::Up(timers)) => {
                ActionId::Fire(place, timers[at as usize].number)
            }
            (Input::Boot(lost), NodeStatus::Down(_)) => ActionId::Restart(place, lost),
            (Input::Timer(_) | Input::Boot(_) | Input::Message(_) | Input::Call(_), _) => {
                unreachable!("only set timers fire, and only nodes that are down restart")
            }
        }
    }

    /// Applies a step of the node at `place`. `environment` may already differ from that of the source.
    /// Returns the number of successors: none if nothing changed.
    #[inline]
    pub(super) fn apply(
        &mut self,
        source: Source<'_>,
        place: usize,
        step: u32,
        environment: u32,
        sink: &mut Successors,
    ) -> usize {
        let stepped = self.stepped(step);
        let environment = self.after_observation(environment, stepped.observation);
        let count = usize::from(self.change(source, place, stepped, environment, sink));
        self.stepped[step as usize].fired += count as u64;
        count
    }

    /// Passes on the state with a new node at `place`, its messages and a new environment. False if it is no successor.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the innermost loop")]
    fn change(
        &mut self,
        source: Source<'_>,
        place: usize,
        stepped: Stepped,
        environment: u32,
        sink: &mut Successors,
    ) -> bool {
        let (
            Stepped {
                after,
                sends,
                observation,
            },
            vector,
        ) = (stepped, source.vector);
        let (before, old) = (vector[place], vector[self.node_count]);
        let mut fingerprint = source
            .fingerprint
            .wrapping_sub(self.nodes.fingerprint(before))
            .wrapping_add(self.nodes.fingerprint(after));
        if environment != old {
            if self.is_excluded(environment) {
                return false;
            }
            fingerprint = fingerprint
                .wrapping_sub(self.environments.fingerprint(old))
                .wrapping_add(self.environments.fingerprint(environment));
        }
        let first = sink.envelopes.len();
        if self.rules.drops_obsolete && after != before {
            for (word, envelopes) in vector[self.node_count + 1..].chunks(64).enumerate() {
                let mut obsolete = 0;
                for at in bits(self.scratch.kept[word * self.node_count + place]) {
                    obsolete |= u64::from(self.is_obsolete_for(after, envelopes[at])) << at;
                }
                for at in bits(obsolete) {
                    sink.envelopes.push(envelopes[at]);
                    fingerprint =
                        fingerprint.wrapping_sub(self.envelopes.fingerprint(envelopes[at]));
                }
            }
        }
        let dropped = sink.envelopes.len();
        if sends != NONE {
            for at in self.lists.indices(sends) {
                let envelope = self.lists[at];
                let EnvelopeEntry { to, seen, .. } = *self.envelopes.get(envelope);
                if seen == self.scratch.expansions
                    || self.rules.drops_obsolete
                        && self.is_obsolete_for(after, envelope)
                        && (to == place || self.is_obsolete_for(vector[to], envelope))
                {
                    continue;
                }
                sink.envelopes.push(envelope);
                fingerprint = fingerprint.wrapping_add(self.envelopes.fingerprint(envelope));
            }
            if after == before
                && sink.envelopes.len() == first
                && observation == NONE
                && environment == old
            {
                return false; // All of its messages were sent before or are obsolete.
            }
        }
        sink.fingerprints.push(fingerprint);
        sink.list.push(Successor {
            source: sink.source,
            place: short(place),
            node: after,
            environment,
            bounds: [short(first), short(dropped), short(sink.envelopes.len())],
        });
        true
    }

    /// Expands calls, crashes, cuts and forged messages.
    fn expand_environment(&mut self, source: Source<'_>, sink: &mut Successors) -> usize {
        let environment = source.vector[self.node_count];
        let mut count = 0;
        for at in 0..self.environments.get(environment).calls.len() {
            let (client, call) = self.environments.get(environment).calls[at];
            sink.action(ActionId::Call(client));
            for place in 0..self.node_count {
                count += self.expand_call(source, client, call, place, sink);
            }
        }
        let adversary = self.environments.get(environment).adversary;
        sink.action(ActionId::Fault);
        if adversary.crashes > 0 {
            for node in self.rules.can_crash {
                count += self.expand_crash(source, node, sink);
            }
        }
        count += self.expand_cuts(source, sink);
        sink.action(ActionId::Fault);
        for byzantine in self.rules.byzantine {
            count += self.expand_forgeries(source, byzantine, sink);
        }
        count
    }

    /// Expands cuts of the network, or their healing.
    pub(super) fn expand_cuts(&mut self, source: Source<'_>, sink: &mut Successors) -> usize {
        let environment = source.vector[self.node_count];
        let Adversary { cuts, cut, .. } = self.environments.get(environment).adversary;
        if cuts == 0 && cut.is_none() {
            return 0;
        }
        if cut.is_some() {
            sink.action(ActionId::Heal);
        }
        let next = self.cuts(environment);
        for next in &next {
            self.faults[1 + usize::from(cut.is_some())] += 1;
            let same = Stepped {
                after: source.vector[0],
                sends: NONE,
                observation: NONE,
            };
            self.change(source, 0, same, *next, sink);
        }
        next.len()
    }

    fn expand_call(
        &mut self,
        source: Source<'_>,
        client: u32,
        call: u32,
        place: usize,
        sink: &mut Successors,
    ) -> usize {
        let (nodes, environment, _) = self.parts(source.vector);
        let is_contact = self.rules.contacts[client as usize].contains(NodeId(place as u64));
        if !is_contact || !self.is_up(nodes[place]) {
            return 0;
        }
        let called = self.after_call(environment, client, place);
        match self.step(nodes[place], Input::Call(call)) {
            Some(step) => self.apply(source, place, step, called, sink),
            None => 0,
        }
    }

    fn expand_crash(&mut self, source: Source<'_>, node: NodeId, sink: &mut Successors) -> usize {
        let place = usize::try_from(node.0).unwrap_or(usize::MAX);
        let (nodes, ..) = self.parts(source.vector);
        let crashed = nodes.get(place).and_then(|node| self.crashed(*node));
        crashed.map_or(0, |crashed| self.crash(source, place, crashed, sink))
    }

    /// Applies the crash of the node at `place`, which becomes `crashed`.
    pub(super) fn crash(
        &mut self,
        source: Source<'_>,
        place: usize,
        crashed: u32,
        sink: &mut Successors,
    ) -> usize {
        let stepped = Stepped {
            after: crashed,
            sends: NONE,
            observation: NONE,
        };
        let environment = self.after_crash(source.vector[self.node_count], place);
        let happens = environment
            .is_some_and(|environment| self.change(source, place, stepped, environment, sink));
        self.faults[0] += u64::from(happens);
        happens.into()
    }

    fn expand_forgeries(
        &mut self,
        source: Source<'_>,
        byzantine: NodeId,
        sink: &mut Successors,
    ) -> usize {
        let (nodes, environment, envelopes) = self.parts(source.vector);
        let me = usize::try_from(byzantine.0).unwrap_or(usize::MAX);
        let forgeries = self.forgeries(me, self.inbox(envelopes, me));
        let mut count = 0;
        for (place, node) in nodes.iter().enumerate() {
            if self.blocks(source.cut, me, place) || place == me {
                continue;
            }
            let steps = self.deceptions.get(*node, forgeries).unwrap_or_else(|| {
                let forged = self.forgeries.get(forgeries).forged.iter();
                let inputs = forged
                    .filter(|(to, _)| *to == place)
                    .map(|(_, it)| Input::Message(*it));
                let steps = self.list_steps(*node, inputs.collect());
                self.deceptions.insert(*node, forgeries, steps)
            });
            for at in self.lists.indices(steps) {
                count += self.apply(source, place, self.lists[at], environment, sink);
            }
        }
        self.faults[3] += count as u64;
        count
    }

    /// True if the cut blocks messages from `from` to `to`.
    #[inline]
    pub(super) fn blocks(&self, cut: Option<usize>, from: usize, to: usize) -> bool {
        cut.is_some_and(|cut| self.rules.cuts[cut].blocks(from, to))
    }
}
