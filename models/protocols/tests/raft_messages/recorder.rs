//! Writes the steps of a model as the logs that `conform raft` reads: one for each node.

use std::collections::VecDeque;

use quorate_checker::action::Action;
use quorate_checker::state::{DynEnvelope, ModelState};
use quorate_checker::tooling::{DynModel, DynNode, Effect};
use quorate_checker::value::DynValue;
use quorate_machine::NodeId;
use serde_json::{Value as Json, json};

/// The most steps that one heartbeat may cause. A seeded bug can make two nodes argue forever.
const STEPS_PER_HEARTBEAT_MAX: usize = 50;

/// Translates the values of one Raft into lines, which still lack `node`, `seq`, `from` and `to`.
pub(crate) trait Mapping {
    /// Returns `None` for a message that the format leaves out.
    fn message(&self, message: &DynValue) -> Option<Json>;

    /// The `Start` line of a node that has just booted.
    fn start(&self, node: &DynNode) -> Json;

    /// The `Voters` line of a running node, if this Raft can change its members.
    fn voters(&self, node: &DynNode) -> Option<Json>;

    /// The `Apply` lines of a step.
    fn applies(&self, before: &DynNode, effect: &Effect) -> Vec<Json>;

    fn is_heartbeat(&self, timer: &DynValue) -> bool;
}

/// The lines of one node, without `seq`.
#[derive(Clone, Default)]
pub(crate) struct NodeLog {
    pub(crate) lines: Vec<Json>,
    /// The latest `Voters` line since the node has started.
    voters: Option<Json>,
}

/// A run of a model, with the logs of its nodes so far.
#[derive(Clone)]
pub(crate) struct Recorder<'a> {
    mapping: &'a dyn Mapping,
    model: &'a DynModel,
    state: ModelState,
    pub(crate) logs: Vec<NodeLog>,
}

impl<'a> Recorder<'a> {
    /// Records the first boots, the model's prefix, and then `path`.
    pub(crate) fn of(mapping: &'a dyn Mapping, model: &'a DynModel, path: &[Action]) -> Self {
        let mut recorder = Self {
            mapping,
            model,
            state: model.unbooted(),
            logs: vec![NodeLog::default(); model.len()],
        };
        for node in (0..model.len() as u64).map(NodeId) {
            recorder.record(&Action::Restart { node, lost: 0 });
        }
        recorder.state = model.booted();
        let (_, prefix) = model.begin();
        for action in prefix.iter().chain(path) {
            recorder.record(action);
            if let Some(next) = model.apply(&recorder.state, action) {
                recorder.state = next;
            }
        }
        recorder
    }

    /// Lets each leader send two heartbeats, and delivers all messages that these cause.
    pub(crate) fn send_heartbeats(&mut self) {
        self.model = self.model.for_fair_suffixes();
        let actions = self.model.actions(&self.state);
        let is_heartbeat = |timer| self.mapping.is_heartbeat(timer);
        let heartbeats: Vec<Action> = actions
            .iter()
            .filter(|action| matches!(action, Action::Fire { timer, .. } if is_heartbeat(timer)))
            .cloned()
            .collect();
        for heartbeat in heartbeats.iter().chain(&heartbeats) {
            let mut waiting = VecDeque::from([heartbeat.clone()]);
            for _ in 0..STEPS_PER_HEARTBEAT_MAX {
                let Some(action) = waiting.pop_front() else {
                    break;
                };
                waiting.extend(self.take_unchecked(&action));
            }
        }
    }

    /// Restarts every node, which makes it tell what is on its disk.
    pub(crate) fn restart_all(&mut self) {
        for node in &mut self.state.nodes {
            if let Some(crashed) = node.crashed() {
                *node = crashed;
            }
        }
        for node in (0..self.model.len() as u64).map(NodeId) {
            self.take_unchecked(&Action::Restart { node, lost: 0 });
        }
    }

    /// Takes a step whatever the model's budget of faults is, and even after a violation. Returns
    /// the deliveries of the messages that the step sends.
    fn take_unchecked(&mut self, action: &Action) -> Vec<Action> {
        self.record(action);
        let Some((node, effect)) = self.model.effect(&self.state, action) else {
            return Vec::new();
        };
        self.state.nodes[slot(node)] = effect.after.clone();
        effect.sent.iter().cloned().map(Action::Deliver).collect()
    }

    /// Writes the lines of a step that is about to happen.
    fn record(&mut self, action: &Action) {
        let Some((node, effect)) = self.model.effect(&self.state, action) else {
            return;
        };
        let mapping = self.mapping;
        let message_line = |envelope: &DynEnvelope| {
            let mut line = mapping.message(&envelope.message)?;
            line["from"] = json!(envelope.from.0);
            line["to"] = json!(envelope.to.0);
            Some(line)
        };
        let log = &mut self.logs[slot(node)];
        let mut lines = Vec::new();
        if let Action::Deliver(received) | Action::Forge(received) = action.plain() {
            lines.extend(message_line(received));
        } else if let Action::Restart { .. } = action.plain() {
            lines.push(mapping.start(&effect.after));
            log.voters = None;
        }
        let voters = mapping.voters(&effect.after);
        if voters != log.voters {
            lines.extend(voters.clone());
            log.voters = voters;
        }
        lines.extend(mapping.applies(&self.state.nodes[slot(node)], &effect));
        lines.extend(effect.sent.iter().filter_map(|sent| message_line(sent)));
        for mut line in lines {
            line["node"] = json!(node.0);
            log.lines.push(line);
        }
    }
}

fn slot(node: NodeId) -> usize {
    usize::try_from(node.0).unwrap()
}
