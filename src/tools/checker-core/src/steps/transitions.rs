//! The transitions of a model: its initial state, the actions possible in a state, and their
//! effects.
//!
//! The *environment* is the part of a state outside the nodes and the messages: the clients, the
//! ghost (history variable), and the remaining budget of faults. A model's *prefix* is the fixed
//! sequence of actions that leads to its initial state: see `ClusterModel::begins_after`.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. To *offer*
//! an action is to list it as enabled.

use std::sync::Arc;

use quorate_machine::{NodeId, NodeSet};

use crate::error::CheckError;
use crate::models::DynModel;
use crate::models::builder::reductions::IsObsolete;
use crate::models::step_cache::{At, End};
use crate::nodes::input::NodeInput;
use crate::nodes::node::{Detail, Effect, Status};
use crate::nodes::panics::raise;
use crate::states::action::Action;
use crate::states::memory::Memory;
use crate::states::state::{
    Adversary, Attempt, Client, DynEnvelope, DynNode, Environment, Failure, ModelState, NEW_CALL,
};
use crate::steps::choices::each_effect;
use crate::values::value::{DynValue, Shared};

impl DynModel {
    /// The initial state.
    ///
    /// # Panics
    ///
    /// If a step of the model's prefix does not match exactly one possible action, or changes
    /// nothing, or if the model's assumption is false from the start.
    pub fn initial(&self) -> ModelState {
        self.begin().0
    }

    /// The initial state, with the actions of the prefix that led to it.
    pub fn begin(&self) -> (ModelState, Vec<Action>) {
        let mut state = self.booted();
        let mut prefix = Vec::new();
        let refuse = |mistake: String| -> ! {
            raise(CheckError::InvalidModel(format!(
                "in {}, {mistake}",
                self.name
            )))
        };
        if !self.is_assumed(&state.environment.ghost) {
            refuse("the condition of `.assuming(..)` is false from the start: correct it".into());
        }
        for (number, step) in (1..).zip(&self.prefix.steps) {
            // Nothing happens after a failure, so the model begins with it.
            if state.environment.failure.is_some() {
                break;
            }
            let refuse_step = |mistake: &str| -> ! {
                refuse(format!(
                    "step {number} of `.begins_after(..)`, `{step}`, {mistake}"
                ))
            };
            let list = |actions: &[Action]| -> String {
                let sentences = actions
                    .iter()
                    .map(|action| action.sentence(&self.faults.partitions));
                sentences
                    .map(|sentence| format!("\n  - {sentence}"))
                    .collect()
            };
            let mut found = self.actions(&state);
            found.retain(|action| step.selects(action));
            state = match found.as_slice() {
                [] => refuse_step(&format!(
                    "matches no possible action. Choose one of these:{}",
                    list(&self.actions(&state))
                )),
                [action] => self
                    .apply(&state, action)
                    .unwrap_or_else(|| refuse_step("changes nothing: remove it")),
                several => refuse_step(&format!(
                    "matches {} actions. Narrow its pattern to one of them{}:{}",
                    several.len(),
                    if several[0].outcomes().is_empty() {
                        ""
                    } else {
                        ", or add `.choosing(..)`"
                    },
                    list(several)
                )),
            };
            prefix.append(&mut found);
        }
        (state, prefix)
    }

    /// The state in which the nodes have booted, and nothing else has happened. A node whose boot
    /// makes [choices](crate::steps::choices) is still down, because it has several ways to start.
    pub fn booted(&self) -> ModelState {
        let mut state = self.unbooted();
        for id in (0..self.machines.len() as u64).map(NodeId) {
            let boot = NodeInput::Boot { lost: 0 };
            if self.chooses(&state, id, &boot) {
                state.environment.adversary.unstarted += 1;
            } else if let Some(next) = self.happen(&state, id, &boot, &[]) {
                state = next;
            }
            // The boot of the next node would overwrite the failure.
            if state.environment.failure.is_some() {
                break;
            }
        }
        state
    }

    /// The state before any node has booted.
    pub fn unbooted(&self) -> ModelState {
        let nodes = (0..).map(NodeId).zip(&self.machines).map(|(id, machine)| {
            if self.faults.byzantine.contains(id) {
                machine.byzantine()
            } else {
                machine.unbooted()
            }
        });
        ModelState {
            nodes: nodes.collect(),
            network: Shared::new(Vec::new()),
            environment: Environment {
                clients: self.scripts.iter().map(|_| Client::IDLE).collect(),
                ghost: self.ghost.clone(),
                adversary: Adversary {
                    crashes: self.faults.crashes,
                    partitions: self.faults.partition_budget,
                    partition: None,
                    resets: self.faults.network.resets(),
                    unstarted: 0,
                    new_calls: 0,
                    has_lifted_bounds: false,
                },
                failure: None,
            },
            memory: Memory::default(),
        }
    }

    /// The state after `action`. Returns `None` if the action changes nothing, cannot happen, or
    /// would violate the model's assumption.
    pub fn apply(&self, last: &ModelState, action: &Action) -> Option<ModelState> {
        self.follow(last, action)
            .filter(|next| self.is_assumed(&next.environment.ghost))
    }

    /// As [`DynModel::apply`], but ignores the model's assumption.
    pub fn follow(&self, last: &ModelState, action: &Action) -> Option<ModelState> {
        if last.environment.failure.is_some() || self.waits_for_room(last, action) {
            return None;
        }
        self.take(last, action, &[])
    }

    /// The state after an action whose handler's choices have these `outcomes`.
    fn take(&self, last: &ModelState, action: &Action, outcomes: &[usize]) -> Option<ModelState> {
        let happen = |node, input| self.happen(last, node, &input, outcomes);
        match action {
            Action::Choosing { action, outcomes } => self.take(last, action, outcomes),
            Action::Call { client, node } => self.make_call(last, *client, *node, outcomes),
            Action::Retry { client, node } => {
                let mut last = last.clone();
                let at = last.environment.clients.get_mut(*client)?;
                *at = at.retrying()?;
                self.make_call(&last, *client, *node, outcomes)
            }
            Action::NewCall { node, call } => self.make_new_call(last, *node, call, outcomes),
            Action::Deliver(first) if self.faults.network.has_queues() => {
                self.dequeue(last, first, outcomes)
            }
            Action::Deliver(envelope) | Action::Forge(envelope) => {
                happen(envelope.to, NodeInput::Message(envelope))
            }
            Action::Fire { node, timer } => happen(*node, NodeInput::Timer(timer)),
            Action::Crash(node) => self.crash(last, *node),
            // A first boot is a `Restart` too.
            Action::Restart { .. }
                if !self.allows_restarts() && last.environment.adversary.unstarted == 0 =>
            {
                None
            }
            Action::Restart { node, lost } => {
                let mut next = happen(*node, NodeInput::Boot { lost: *lost })?;
                let unstarted = &mut next.environment.adversary.unstarted;
                *unstarted = unstarted.saturating_sub(1);
                Some(next)
            }
            Action::Disconnect(one, other) => self.disconnect(last, *one, *other),
            Action::Partition(partition) => {
                let mut next = last.clone();
                let adversary = &mut next.environment.adversary;
                adversary.partitions = adversary.partitions.checked_sub(1)?;
                adversary.partition = Some(*partition);
                Some(next)
            }
            Action::Reset { from, to, kept } => self.reset(last, *from, *to, *kept),
            Action::LiftBounds => {
                let mut next = last.clone();
                next.environment.adversary.has_lifted_bounds = true;
                Some(next)
            }
            Action::Heal => {
                let mut next = last.clone();
                next.environment.adversary.partition = None;
                Some(next)
            }
        }
    }

    fn make_call(
        &self,
        last: &ModelState,
        client: usize,
        node: NodeId,
        outcomes: &[usize],
    ) -> Option<ModelState> {
        let call = self.call(client, *last.environment.clients.get(client)?)?;
        let mut next = last.clone();
        self.on_call(&mut next.environment, client, node);
        Some(
            match self.happen(&next, node, &NodeInput::Call(call), outcomes) {
                Some(after) => after,
                None => next,
            },
        )
    }

    /// Updates the environment when a client calls. Nodes and messages are not looked at.
    pub(crate) fn on_call(&self, next: &mut Environment, client: usize, node: NodeId) {
        if let Some(call) = self.call(client, next.clients[client]) {
            self.wait(&mut next.clients, client, node);
            next.ghost = self.caches.memo.on_call(&next.ghost, client, node, call);
        }
    }

    /// Updates the ghost when the new client of a fair suffix calls. That client has the index
    /// after those of the scripted ones.
    pub(crate) fn on_new_call(&self, next: &mut Environment, node: NodeId, call: &DynValue) {
        next.ghost = self
            .caches
            .memo
            .on_call(&next.ghost, self.scripts.len(), node, call);
    }

    /// True if an event answers a call of that new client, even by a refusal.
    pub(crate) fn answers_new_call(&self, event: &DynValue) -> bool {
        self.ghost.finished(event) >= Some(NEW_CALL)
    }

    /// Updates a client that makes a call. The client waits for an answer only if the call has an
    /// id.
    pub(crate) fn wait(&self, clients: &mut [Client], client: usize, node: NodeId) {
        let call = self.call(client, clients[client]);
        if clients[client].attempt == Attempt::Refused {
            clients[client].attempt = Attempt::First;
        }
        if call.is_some_and(|call| self.ghost.call_id(call).is_some()) {
            clients[client].waiting = Some(node);
        } else {
            // No event will answer this call, so the client moves on to its next call at once.
            clients[client].next += 1;
        }
    }

    fn crash(&self, last: &ModelState, node: NodeId) -> Option<ModelState> {
        let crashed = last.node(node)?.crashed()?;
        let mut next = last.clone();
        self.replace_node(&mut next, usize::try_from(node.0).ok()?, crashed);
        self.on_crash(&mut next.environment, node)?;
        if self.has_notices() {
            for peer in self.correct_nodes() {
                self.break_connection(&mut next, node, peer);
            }
        }
        if self.faults.network.is_ordered() {
            // What the node has sent may still arrive, or be lost in a reset while it is down.
            next.lose_messages(|sent| sent.to == node);
        }
        self.drop_obsolete(&mut next, node);
        Some(next)
    }

    /// Gives the node at `place` its next state, and remembers the one that it leaves.
    pub(crate) fn replace_node(&self, state: &mut ModelState, place: usize, next: DynNode) {
        let before = std::mem::replace(&mut state.nodes[place], next);
        let (memory, nodes) = (&mut state.memory, &state.nodes);
        memory.record(&self.between, nodes, place, &before);
    }

    /// Updates the environment when a node crashes. Returns `None` if the budget of crashes is used
    /// up.
    pub(crate) fn on_crash(&self, next: &mut Environment, node: NodeId) -> Option<()> {
        next.adversary.crashes = next.adversary.crashes.checked_sub(1)?;
        self.observe_crash(next, node);
        Some(())
    }

    /// Tells the clients and the ghost of a crash, without charging the budget of crashes.
    pub(crate) fn observe_crash(&self, next: &mut Environment, node: NodeId) {
        next.clients
            .iter_mut()
            .for_each(|client| client.on_crash(node));
        next.ghost = self.caches.memo.on_crash(&next.ghost, node);
    }

    /// Drops the messages that have become obsolete because the state of the node `changed` has
    /// changed. An obsolete message can never have an effect again.
    fn drop_obsolete(&self, next: &mut ModelState, changed: NodeId) {
        if self.reductions.obsolete.is_none() {
            return;
        }
        let is_obsolete = |envelope: &&Shared<DynEnvelope>| {
            (envelope.from == changed || envelope.to == changed) && self.is_obsolete(next, envelope)
        };
        if next.network.iter().any(|envelope| is_obsolete(&envelope)) {
            let kept = next.network.iter().filter(|sent| !is_obsolete(sent));
            next.network = Shared::new(kept.cloned().collect());
        }
    }

    /// True if the model drops this message in this state.
    pub(crate) fn is_obsolete(&self, state: &ModelState, envelope: &Shared<DynEnvelope>) -> bool {
        let (Some(obsolete), Some(from), Some(to)) = (
            &self.reductions.obsolete,
            state.node(envelope.from),
            state.node(envelope.to),
        ) else {
            return false;
        };
        let is_obsolete = |end, node, obsolete: &IsObsolete| {
            self.caches
                .memo
                .is_obsolete(end, envelope, node, &**obsolete)
        };
        is_obsolete(End::Receiver, to, &obsolete.receiver)
            && is_obsolete(End::Sender, from, &obsolete.sender)
    }

    /// Gives an input to one node, and applies the effect to the network and the environment.
    /// Returns `None` if nothing changes.
    pub(crate) fn happen(
        &self,
        last: &ModelState,
        node: NodeId,
        input: &NodeInput<'_>,
        outcomes: &[usize],
    ) -> Option<ModelState> {
        let at = self.at(last, node, outcomes)?;
        let effect = at.model.caches.memo.busy_effect(at, input)?;
        let before = last.node(node)?;
        let Effect {
            after,
            sent,
            events,
            failure,
            ..
        } = &*effect;
        let has_queues = self.faults.network.has_queues();
        let is_new = |envelope: &&Shared<DynEnvelope>| {
            envelope.to.0 < self.machines.len() as u64
                && (has_queues || last.network.binary_search(envelope).is_err())
        };
        let new: Vec<_> = sent.iter().filter(is_new).cloned().collect();
        let is_idle = events.is_empty() && failure.is_none() && after == before;
        if new.is_empty() && is_idle {
            return None;
        }
        let mut next = last.clone();
        self.replace_node(&mut next, usize::try_from(node.0).ok()?, after.clone());
        if !new.is_empty() {
            next.network = if has_queues {
                self.enqueue(&last.network, &new)
            } else {
                Shared::new(merge(&last.network, new))
            };
        }
        self.drop_obsolete(&mut next, node);
        if is_idle && next.network == last.network {
            // Every message of the step was obsolete at once, or found its queue full.
            return None;
        }
        self.observe(&mut next.environment, node, events, failure.as_ref());
        Some(next)
    }

    fn at<'a>(
        &'a self,
        state: &'a ModelState,
        id: NodeId,
        outcomes: &'a [usize],
    ) -> Option<At<'a>> {
        Some(At {
            model: self.with_machines_of(state),
            id,
            node: state.node(id)?,
            outcomes,
        })
    }

    /// True if the node makes a random choice when it takes the input.
    fn chooses(&self, state: &ModelState, node: NodeId, input: &NodeInput<'_>) -> bool {
        let at = self.at(state, node, &[]);
        at.is_some_and(|at| at.model.caches.memo.chooses(at, input))
    }

    /// Updates the environment when a node emits events.
    pub(crate) fn observe(
        &self,
        next: &mut Environment,
        node: NodeId,
        events: &[DynValue],
        failure: Option<&Shared<Failure>>,
    ) {
        next.failure = failure.cloned();
        for event in events {
            next.ghost = self.caches.memo.on_event(&next.ghost, node, event);
            self.finish(&mut next.clients, node, event);
        }
    }

    /// Updates the client whose call this event answers.
    pub(crate) fn finish(&self, clients: &mut [Client], node: NodeId, event: &DynValue) {
        let Some(call_id) = self.ghost.finished(event) else {
            return;
        };
        for (index, client) in clients.iter_mut().enumerate() {
            let call = self.scripts[index].get(client.next as usize);
            let is_this_call = call.and_then(|call| self.ghost.call_id(call)) == Some(call_id);
            if client.waiting == Some(node) && is_this_call {
                client.waiting = None;
                let is_refused = self.ghost.is_refusal(event);
                // In a fair suffix, a refused call is always retried, so the client stays at that
                // call.
                client.next += u32::from(!(self.liveness.is_fair_suffix && is_refused));
                let may_retry = is_refused
                    && !self.liveness.is_fair_suffix
                    && (client.attempt == Attempt::First || self.is_playground());
                client.attempt = if may_retry {
                    Attempt::Refused
                } else {
                    Attempt::First
                };
            }
        }
    }

    /// The events that nodes emit when `action` happens in `last`.
    pub fn events(&self, last: &ModelState, action: &Action) -> Vec<(NodeId, DynValue)> {
        let effect = self.effect(last, action);
        let events = effect.map(|(node, effect)| {
            let events = effect.events.iter().cloned();
            events.map(|event| (node, event)).collect()
        });
        events.unwrap_or_default()
    }

    /// The node at which `action` happens in `last`, and the effect there. Returns `None` if the
    /// action runs no handler.
    pub fn effect(&self, last: &ModelState, action: &Action) -> Option<(NodeId, Arc<Effect>)> {
        let (node, input) = self.input(last, action)?;
        Some((node, self.effect_of(last, node, &input, action.outcomes())?))
    }

    /// The effect of an input on a node, if it can happen there.
    pub fn effect_of(
        &self,
        last: &ModelState,
        node: NodeId,
        input: &NodeInput<'_>,
        outcomes: &[usize],
    ) -> Option<Arc<Effect>> {
        let at = self.at(last, node, outcomes)?;
        at.model.caches.memo.effect(at, input)
    }

    /// The input that an action gives to a node, if it gives one.
    pub fn input<'a>(
        &'a self,
        last: &ModelState,
        action: &'a Action,
    ) -> Option<(NodeId, NodeInput<'a>)> {
        Some(match action {
            Action::Call { client, node } => {
                let call = self.call(*client, *last.environment.clients.get(*client)?)?;
                (*node, NodeInput::Call(call))
            }
            Action::Retry { client, node } => {
                let at = last.environment.clients.get(*client)?.retrying()?;
                (*node, NodeInput::Call(self.call(*client, at)?))
            }
            Action::NewCall { node, call } => (*node, NodeInput::Call(call)),
            Action::Deliver(envelope) | Action::Forge(envelope) => {
                (envelope.to, NodeInput::Message(envelope))
            }
            Action::Fire { node, timer } => (*node, NodeInput::Timer(timer)),
            Action::Restart { node, lost } => (*node, NodeInput::Boot { lost: *lost }),
            Action::Choosing { action, .. } => return self.input(last, action),
            Action::Crash(_)
            | Action::Partition(_)
            | Action::Heal
            | Action::LiftBounds
            | Action::Reset { .. }
            | Action::Disconnect(..) => return None,
        })
    }

    /// The effect of an input on a node, computed without the memo table.
    pub fn recompute(
        &self,
        last: &ModelState,
        node: NodeId,
        input: &NodeInput<'_>,
        outcomes: &[usize],
    ) -> Option<Effect> {
        self.with_machines_of(last)
            .step(node, last.node(node)?, input, outcomes, Detail::Quick)
    }

    /// Calls `visit` with every action that is possible in `last`, in a fixed order. Some actions
    /// may change nothing, in which case [`DynModel::apply`] returns `None`.
    pub fn each_action(&self, last: &ModelState, mut visit: impl FnMut(Action)) {
        let mut branch = |action| self.branch(last, action, &mut visit);
        self.offer(last, &mut branch);
        self.offer_forgeries(last, &mut branch);
        self.offer_breaks(last, &mut branch);
    }

    /// True if the action is among [`DynModel::actions`]. No other action's handler is run.
    pub fn is_possible(&self, last: &ModelState, action: &Action) -> bool {
        let plain = action.plain();
        self.is_offered(last, plain) && self.branches(last, plain.clone()).contains(action)
    }

    /// True if an action, which has no outcomes of choices, is possible with some outcomes.
    pub(crate) fn is_offered(&self, last: &ModelState, action: &Action) -> bool {
        let mut is_offered = false;
        let mut compare = |other| is_offered |= other == *action;
        if let Action::Forge(forged) = action {
            if self.can_forge(last, forged) {
                return true;
            }
            self.offer_forgeries(last, &mut compare);
        } else if let Action::Deliver(sent) = action {
            // A long run has many messages in flight, so they are not all offered.
            return last.environment.is_running()
                && last.network.binary_search(sent).is_ok()
                && self.can_arrive(last, sent);
        } else if let Action::Fire { node, timer } = action {
            let is_set = last
                .node(*node)
                .is_some_and(|node_state| node_state.timers().contains(timer));
            return last.environment.is_running() && is_set && self.may_fire(timer);
        } else {
            self.offer(last, &mut compare);
            self.offer_breaks(last, &mut compare);
        }
        is_offered
    }

    /// Calls `visit` with the action, or, if its handler makes choices, once for each list of their
    /// outcomes.
    fn branch(&self, last: &ModelState, action: Action, visit: &mut dyn FnMut(Action)) {
        let input = self.input(last, &action);
        let Some((node, input)) = input.filter(|(node, input)| self.chooses(last, *node, input))
        else {
            return visit(action);
        };
        let step = |outcomes: &[usize]| self.effect_of(last, node, &input, outcomes);
        for effect in each_effect(node, &input, step) {
            visit(Action::Choosing {
                action: Box::new(action.clone()),
                outcomes: effect.outcomes(),
            });
        }
    }

    /// The action itself or, if its handler makes choices, one for each list of their outcomes.
    pub fn branches(&self, last: &ModelState, action: Action) -> Vec<Action> {
        let mut actions = Vec::new();
        self.branch(last, action, &mut |action| actions.push(action));
        actions
    }

    /// Every possible action, in a fixed order.
    pub fn actions(&self, last: &ModelState) -> Vec<Action> {
        let mut actions = Vec::new();
        self.each_action(last, |action| actions.push(action));
        actions
    }

    /// Offers the possible actions, except forgeries and breaks of links.
    pub(crate) fn offer(&self, last: &ModelState, visit: &mut dyn FnMut(Action)) {
        let environment = &last.environment;
        if environment.failure.is_some() {
            return;
        }
        let running: NodeSet = last.running().collect();
        if environment.adversary.unstarted > 0 {
            let unstarted = self.correct_nodes().difference(running).iter();
            return unstarted.for_each(|node| visit(Action::Restart { node, lost: 0 }));
        }
        for (client, at) in environment.clients.iter().enumerate() {
            let contacts = self.contacts_of(client).intersection(running);
            if at.waiting.is_none() && self.call(client, *at).is_some() {
                contacts
                    .iter()
                    .for_each(|node| visit(Action::Call { client, node }));
            }
            if at.retrying().is_some() {
                contacts
                    .iter()
                    .for_each(|node| visit(Action::Retry { client, node }));
            }
        }
        if self.is_playground() {
            self.offer_new_calls(last, visit);
            if self.mode.unbounded().is_some() && !environment.adversary.has_lifted_bounds {
                visit(Action::LiftBounds);
            }
        }
        for envelope in last.network.iter() {
            if self.can_arrive(last, envelope) {
                visit(Action::Deliver(envelope.clone()));
            }
        }
        for (node, content) in (0..).map(NodeId).zip(&last.nodes) {
            let timers = content.timers().into_iter();
            for timer in timers.filter(|timer| self.may_fire(timer)) {
                visit(Action::Fire { node, timer });
            }
        }
        self.offer_faults(last, visit);
    }

    /// True if a message that is in flight can arrive now.
    fn can_arrive(&self, last: &ModelState, envelope: &DynEnvelope) -> bool {
        // A notice comes from the receiver's own end of the connection, so no partition blocks it.
        (!self.is_cut_off(last, envelope) || envelope.notice.is_some())
            && Self::is_next(last, envelope)
            && last.node(envelope.to).is_some_and(DynNode::is_up)
    }

    /// True if a partition is in force that blocks the message.
    pub(crate) fn is_cut_off(&self, last: &ModelState, envelope: &DynEnvelope) -> bool {
        let partition = last.environment.adversary.partition;
        partition
            .and_then(|partition| self.faults.partitions.get(partition))
            .is_some_and(|partition| partition.blocks(envelope.from, envelope.to))
    }

    /// Offers the resets and the broken connections of ordered links.
    pub(crate) fn offer_breaks(&self, last: &ModelState, visit: &mut dyn FnMut(Action)) {
        if !last.environment.is_running() {
            return;
        }
        if self.has_notices() {
            self.offer_disconnections(last, visit);
        } else if self.faults.network.is_ordered() {
            self.offer_resets(last, visit);
        }
    }

    /// False if no action restarts a node that has crashed.
    pub fn allows_restarts(&self) -> bool {
        !self.faults.is_crash_stop || self.is_playground()
    }

    /// The nodes that have crashed permanently. A fair suffix does not restart them.
    pub(crate) fn stopped(&self, state: &ModelState) -> NodeSet {
        if self.faults.is_crash_stop {
            self.correct_nodes().difference(state.running().collect())
        } else {
            NodeSet::EMPTY
        }
    }

    fn offer_faults(&self, last: &ModelState, visit: &mut dyn FnMut(Action)) {
        let adversary = last.environment.adversary;
        for (node, content) in (0..).map(NodeId).zip(&last.nodes) {
            match content.status() {
                Status::Up => {
                    if adversary.crashes > 0 && self.faults.can_crash.contains(node) {
                        visit(Action::Crash(node));
                    }
                }
                Status::Down { unflushed } if self.allows_restarts() => {
                    for lost in 0..=unflushed {
                        visit(Action::Restart { node, lost });
                    }
                }
                Status::Down { .. } | Status::Byzantine => {}
            }
        }
        match adversary.partition {
            Some(_) => visit(Action::Heal),
            None if adversary.partitions > 0 => {
                (0..self.faults.partitions.len())
                    .for_each(|partition| visit(Action::Partition(partition)));
            }
            None => {}
        }
    }

    pub(crate) fn offer_forgeries(&self, last: &ModelState, visit: &mut dyn FnMut(Action)) {
        if !last.environment.is_running() {
            return;
        }
        for from in self.faults.byzantine {
            let envelopes = last.network.iter().map(|envelope| &**envelope);
            let seen: Vec<_> = envelopes.filter(|envelope| envelope.to == from).collect();
            for envelope in self.forge(from, &seen) {
                if !self.is_cut_off(last, &envelope) {
                    visit(Action::Forge(envelope));
                }
            }
        }
        self.listed_forgeries(last).into_iter().for_each(visit);
    }
}

/// Merges `new`, which may be unsorted and contain duplicates, into the sorted `old`.
fn merge<T: Ord + Clone>(old: &[T], mut new: Vec<T>) -> Vec<T> {
    new.sort_unstable();
    new.dedup();
    let mut merged = Vec::with_capacity(old.len() + new.len());
    let mut rest = old;
    for item in new {
        let place = rest.partition_point(|other| *other < item);
        merged.extend_from_slice(&rest[..place]);
        merged.push(item);
        rest = &rest[place..];
    }
    merged.extend_from_slice(rest);
    merged
}
