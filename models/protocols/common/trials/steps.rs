//! Properties of single steps: what a node must do if it gets an input in a reachable state.
//!
//! In a protocol with redundancy, a property of states can miss a mistake. For example, if gossip
//! forgets to push a write, anti-entropy still delivers the write, only later. A [`Rule`] relates
//! the state before a step, the input, and the result, so it catches the mistake where it is made.
//!
//! A rule is also checked for [extra inputs](Inputs::extra) that no correct node of the world
//! sends, such as malformed messages. The search does not continue after these inputs, so they add
//! no states.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

use quorate_checker::bounded::Bound;
use quorate_checker::value::fingerprint;

use super::{Trial, show_last_step};
use crate::prelude::*;

/// The state of a node, whether its machine is correct or has a seeded bug.
pub type VariantState<M> = State<Variant<M>>;

/// One input of one node, and its result.
pub struct Step<'a, M: Machine> {
    /// The machine that takes the step, with its seeded bug if it has one.
    variant: &'a Variant<M>,
    /// The settings of the node.
    pub machine: &'a M,
    pub before: VariantState<M>,
    pub input: Input<Variant<M>>,
    pub after: VariantState<M>,
    /// The messages that the step sends, each with its receiver.
    pub sent: Vec<(NodeId, M::Message)>,
    pub events: Vec<M::Event>,
    /// The timers that the step sets, for the first time or again.
    pub started: Vec<M::Timer>,
    /// All timers that are set after the step.
    pub timers: BTreeSet<M::Timer>,
}

impl<'a, M: Machine> Step<'a, M> {
    /// Gives an input to a node in which `timers` are set.
    pub fn take(
        variant: &'a Variant<M>,
        before: &VariantState<M>,
        timers: &[M::Timer],
        input: Input<Variant<M>>,
    ) -> Self {
        let mut trial = Trial::new(variant, before.clone(), timers);
        let reaction = trial.give(input.clone());
        Self {
            variant,
            machine: variant.machine(),
            before: before.clone(),
            input,
            after: trial.state,
            sent: reaction.sent,
            events: reaction.events,
            started: reaction.started,
            timers: trial.timers,
        }
    }

    /// The step that the same node takes next, if it gets this input.
    #[must_use]
    pub fn then(&self, input: Input<Variant<M>>) -> Self {
        let timers: Vec<M::Timer> = self.timers.iter().cloned().collect();
        Self::take(self.variant, &self.after, &timers, input)
    }

    /// The sender and the message, if the input is a message.
    pub fn message(&self) -> Option<(NodeId, &M::Message)> {
        match &self.input {
            Input::Message { from, message } => Some((*from, message)),
            Input::Call(_) | Input::Timer(_) => None,
        }
    }

    /// True if the input is this timer.
    pub fn fires(&self, timer: &M::Timer) -> bool {
        matches!(&self.input, Input::Timer(fired) if fired == timer)
    }

    /// True if the step changes no state, sends no message and sets no timer. It may emit events.
    pub fn has_no_effect(&self) -> bool {
        self.before == self.after && self.sent.is_empty() && self.started.is_empty()
    }
}

/// A property that every step must have.
pub struct Rule<M: Machine> {
    pub name: &'static str,
    pub holds: fn(&Step<'_, M>) -> bool,
}

/// The inputs for which the rules are checked, in addition to the timers that are set.
pub struct Inputs<M: Machine> {
    /// Whether the messages in the network are tried as well. The rules then depend on the network,
    /// so the world cannot be searched with the subsumption reduction.
    pub has_messages: bool,
    /// Further inputs to try in a state.
    pub extra: fn(&M, &VariantState<M>) -> Vec<Input<Variant<M>>>,
    /// Inputs to try as a second step, directly after the given one. They test the states that only
    /// an extra input leads to, which the search does not visit.
    pub follow_ups: fn(&Step<'_, M>) -> Vec<Input<Variant<M>>>,
}

/// A bound under which the search loses every message to a node. Messages arrive only in the
/// fault-free runs that check progress. A world of such nodes has few states however many nodes it
/// has, and the rules are still checked for the lost messages.
#[derive(Debug)]
pub struct CutOff;

impl<M: Machine> Bound<M> for CutOff {
    fn describe(&self) -> String {
        "TODO".to_owned()
    }

    fn is_beyond(&self, _: &State<M>, _: &M::Timer) -> bool {
        false
    }

    fn is_lost(&self, _: NodeId, _: &M::Message) -> bool {
        true
    }
}

/// The machines of a world with their seeded bugs, and without their bounds.
pub fn unbounded<M: Machine, G: Ghost<Variant<M>>>(
    world: &World<Variant<M>, G>,
) -> Vec<Variant<M>> {
    let without_bounds = |variant: &Variant<M>| variant.seeded_in(variant.machine().clone());
    world.machines().map(without_bounds).collect()
}

/// Adds each rule as a safety property: the rule must hold for every step from every reachable
/// state.
pub fn with_rules<M: Machine, G: Ghost<Variant<M>>>(
    mut world: World<Variant<M>, G>,
    rules: &'static [Rule<M>],
    inputs: Inputs<M>,
) -> World<Variant<M>, G> {
    let judge = Arc::new(Judge {
        machines: unbounded(&world),
        rules,
        inputs,
        verdicts: Mutex::default(),
    });
    for (index, rule) in rules.iter().enumerate() {
        let judge = Arc::clone(&judge);
        let is_kept = move |broken: RuleSet| broken & (1 << index) == 0;
        world = if judge.inputs.has_messages {
            world.always(rule.name, move |state| is_kept(judge.broken_in(state)))
        } else {
            world.always(of_nodes(rule.name), move |nodes| {
                is_kept(judge.broken_by(nodes))
            })
        };
    }
    world
}

/// A set of rules, with one bit for each.
type RuleSet = u32;

/// The key under which a verdict is cached: one state of one node, and the inputs that are tried in
/// that state.
#[derive(PartialEq, Eq, Hash)]
struct Case {
    /// The index of the node.
    index: usize,
    /// The fingerprint of the node's state.
    node: u64,
    /// The fingerprint of a message. `None` stands for all timers and extra inputs together.
    message: Option<u64>,
}

/// Evaluates the rules of a world. The same step occurs in many states of the world, so the verdict
/// for each distinct step is cached.
struct Judge<M: Machine> {
    machines: Vec<Variant<M>>,
    rules: &'static [Rule<M>],
    inputs: Inputs<M>,
    verdicts: Mutex<HashMap<Case, RuleSet>>,
}

impl<M: Machine> Judge<M> {
    /// The rules that a timer or an extra input breaks at some node.
    fn broken_by(&self, nodes: &[&NodeState<Variant<M>>]) -> RuleSet {
        let mut broken = 0;
        for (index, node) in nodes.iter().enumerate() {
            let case = Case {
                index,
                node: fingerprint(node),
                message: None,
            };
            broken |= self.verdict(case, node, None);
        }
        broken
    }

    /// The rules that a timer, an extra input or a message of the state breaks at some node.
    fn broken_in<G: Ghost<Variant<M>>>(&self, snapshot: &Snapshot<'_, Variant<M>, G>) -> RuleSet {
        // The untyped state already holds the fingerprints of its nodes and messages.
        let state = snapshot.to_state();
        let mut broken = 0;
        for ((index, id), node) in (0..).map(NodeId).enumerate().zip(snapshot.nodes()) {
            let case = |message| Case {
                index,
                node: state.nodes[index].fingerprint(),
                message,
            };
            broken |= self.verdict(case(None), node, None);
            for (sent, untyped) in snapshot.messages().zip(state.network.iter()) {
                if sent.to == id {
                    broken |= self.verdict(case(Some(untyped.fingerprint())), node, Some(&sent));
                }
            }
        }
        broken
    }

    fn verdict(
        &self,
        case: Case,
        node: &NodeState<Variant<M>>,
        sent: Option<&Envelope<'_, M::Message>>,
    ) -> RuleSet {
        let Some(state) = node.up() else {
            return 0;
        };
        let verdicts = || self.verdicts.lock().expect("no holder of the lock panics");
        if let Some(broken) = verdicts().get(&case) {
            return *broken;
        }
        let variant = &self.machines[case.index];
        let inputs = if let Some(sent) = sent {
            vec![Input::Message {
                from: sent.from,
                message: sent.message.clone(),
            }]
        } else {
            let mut inputs = (self.inputs.extra)(variant.machine(), state);
            inputs.extend(node.timers().iter().cloned().map(Input::Timer));
            inputs
        };
        let mut broken = 0;
        for input in inputs {
            let judge = || {
                let step = Step::take(variant, state, node.timers(), input);
                let follow_ups = (self.inputs.follow_ups)(&step).into_iter();
                follow_ups.fold(self.broken_at(&step), |broken, next| {
                    broken | self.broken_at(&step.then(next))
                })
            };
            // A step that panics breaks every rule.
            broken |= catch_unwind(AssertUnwindSafe(judge)).unwrap_or(RuleSet::MAX);
        }
        verdicts().insert(case, broken);
        broken
    }

    fn broken_at(&self, step: &Step<'_, M>) -> RuleSet {
        let mut broken = 0;
        for (index, rule) in self.rules.iter().enumerate() {
            if !(rule.holds)(step) {
                broken |= 1 << index;
                show_last_step(&format!("{:?} is violated at this step", rule.name));
            }
        }
        broken
    }
}
