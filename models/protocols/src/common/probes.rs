//! Probes: properties that give an input to a copy of a node, and check the reaction.
//!
//! Correct members never send an invalid message, and no model is large enough for a
//! thousand pending requests. So the search alone would never run the code that refuses such
//! inputs. A probe runs that code in every state that a node reaches in a model. The copy is then
//! discarded, so a probe adds no states to the search.
//!
//! The trace of a violation ends in the state in which the probe fails, and then shows the last
//! steps of that probe.
//!
//! A probe states a guarantee, such as that some request is refused. It never reimplements the
//! handler in order to compare results.

use std::cell::RefCell;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::RwLock;

use quorate_checker::explanation::{self, changed_fields, explain};
use quorate_machine::handle;

use crate::common::prelude::*;

pub const PROMPT: Property = Property {
    name: "a healthy cluster needs no timer",
    meaning: "In an idle cluster that loses no messages, calls are answered before any timer \
        fires.",
};

/// A node that is not a member in any model.
pub const OUTSIDER: NodeId = NodeId(9);
/// The id of a request in a probe. The scripted requests of clients all have smaller ids.
pub const CALL_ID: CallId = 1000;

/// The number of a probe's last steps that a trace shows.
const SHOWN_STEPS: usize = 3;

thread_local! {
    /// The steps of the present probe on this thread, as sentences, if a trace is being printed.
    static STEPS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// A copy of a running node, to which a property can give inputs. The bounds that keep the model
/// finite do not apply to the copy.
#[derive(Clone)]
pub struct Probe<M: Machine> {
    machine: Variant<M>,
    pub state: State<Variant<M>>,
    /// The timers that are set.
    pub timers: BTreeSet<M::Timer>,
}

/// The outputs of one step.
pub struct Reaction<M: Machine> {
    pub sent: Vec<(NodeId, M::Message)>,
    pub events: Vec<M::Event>,
    /// The timers that the step started or restarted.
    pub started: Vec<M::Timer>,
}

impl<M: Machine> Probe<M> {
    pub fn new(machine: &Variant<M>, state: State<Variant<M>>, timers: &[M::Timer]) -> Self {
        Self {
            machine: machine.seeded_in(machine.machine().clone()),
            state,
            timers: timers.iter().cloned().collect(),
        }
    }

    /// The settings of the node.
    pub fn machine(&self) -> &M {
        self.machine.machine()
    }

    pub fn call(&mut self, call: M::Call) -> Reaction<M> {
        self.give(Input::Call(call))
    }

    pub fn receive(&mut self, from: NodeId, message: M::Message) -> Reaction<M> {
        self.give(Input::Message { from, message })
    }

    pub fn fire(&mut self, timer: M::Timer) -> Reaction<M> {
        self.give(Input::Timer(timer))
    }

    fn give(&mut self, input: Input<Variant<M>>) -> Reaction<M> {
        let cause = explanation::is_wanted().then(|| (self.state.clone(), input.clone()));
        if let Input::Timer(timer) = &input {
            self.timers.remove(timer);
        }
        let mut out = Outbox::default();
        handle(&self.machine, &mut self.state, input, &mut out);
        let reaction = self.react(out);
        if let Some((before, input)) = cause {
            let input = match input {
                Input::Call(call) => format!("gets the call {call:?}"),
                Input::Message { from, message } => format!("receives from {from}: {message:?}"),
                Input::Timer(timer) => format!("has its timer fire: {timer:?}"),
            };
            let changes = changed_fields(&before, &self.state);
            let step = step_in_words(&input, &reaction.sent, &reaction.events, &changes);
            STEPS.with_borrow_mut(|steps| steps.push(step));
        }
        reaction
    }

    fn react(&mut self, mut out: Outbox<Variant<M>>) -> Reaction<M> {
        let mut reaction = Reaction {
            sent: Vec::new(),
            events: Vec::new(),
            started: Vec::new(),
        };
        for output in out.drain() {
            match output {
                Output::Send { to, message } => reaction.sent.push((to, message)),
                Output::Event(event) => reaction.events.push(event),
                Output::SetTimer(timer) => {
                    self.timers.insert(timer.clone());
                    reaction.started.push(timer);
                }
                Output::CancelTimer(timer) => {
                    self.timers.remove(&timer);
                }
            }
        }
        reaction
    }

    /// True if the message changes nothing and has no outputs.
    pub fn ignores(&self, from: NodeId, message: M::Message) -> bool {
        let mut after = self.clone();
        let reaction = after.receive(from, message);
        after.state == self.state
            && after.timers == self.timers
            && reaction.sent.is_empty()
            && reaction.started.is_empty()
            && reaction.events.is_empty()
    }
}

/// One step of a probe, in two sentences. The largest number, with which a probe stands for any
/// that is large enough, is given by its name.
fn step_in_words(
    input: &str,
    sent: &[(NodeId, impl fmt::Debug)],
    events: &[impl fmt::Debug],
    changes: &[String],
) -> String {
    let mut effects = Vec::new();
    for (to, message) in sent {
        effects.push(format!("sends {to} {message:?}"));
    }
    effects.extend(events.iter().map(|event| format!("emits {event:?}")));
    if !changes.is_empty() {
        effects.push(format!("changes its state: {}", changes.join("; ")));
    }
    let effects = if effects.is_empty() {
        "sends nothing, and keeps its state".to_owned()
    } else {
        effects.join(", and ")
    };
    format!("The copy {input}. It {effects}.").replace(&u64::MAX.to_string(), "u64::MAX")
}

/// Turns `rule`, a test of one node, into a condition that every running node passes it. `rule`
/// gets the node's index, state and timers. `nodes` is the number of nodes in the model.
fn of_each_node<M: Machine>(
    nodes: usize,
    rule: impl Fn(usize, &State<M>, &[M::Timer]) -> bool + Send + Sync + 'static,
) -> impl Fn(&[&NodeState<M>]) -> bool + Send + Sync + 'static {
    // One state of a node is part of many states of the model, so its verdict is cached.
    let verdicts: Vec<RwLock<HashMap<NodeState<M>, bool>>> =
        (0..nodes).map(|_| RwLock::default()).collect();
    move |nodes| {
        nodes.iter().enumerate().all(|(index, node)| {
            let Some(state) = node.up() else {
                return true;
            };
            let verdicts = &verdicts[index];
            let known = verdicts.read().expect("no panic").get(*node).copied();
            known
                .filter(|_| !explanation::is_wanted())
                .unwrap_or_else(|| {
                    // A machine that panics fails its probe.
                    let probe = AssertUnwindSafe(|| rule(index, state, node.timers()));
                    let holds = catch_unwind(probe).unwrap_or(false);
                    let steps = STEPS.take();
                    if !holds {
                        explain_failure(index, &steps);
                    }
                    let mut verdicts = verdicts.write().expect("no panic");
                    verdicts.insert((*node).clone(), holds);
                    holds
                })
        })
    }
}

/// Ends a trace with the last `steps` of the probe that a node has failed.
fn explain_failure(node: usize, steps: &[String]) {
    let skipped = steps.len().saturating_sub(SHOWN_STEPS);
    explain(|| {
        let failure =
            format!("The property gives inputs to a copy of n{node}, which fails that probe.");
        match skipped {
            0 => failure,
            _ => format!("{failure} These are the last of its {} steps.", steps.len()),
        }
    });
    steps[skipped..]
        .iter()
        .for_each(|step| explain(|| step.clone()));
}

/// Adds the safety property `name`: `passes` is true for a copy of every running node. The model's
/// machines are copied now, so any bug must be seeded before this call.
pub fn always<M: Machine, G: Ghost<Variant<M>>>(
    model: ClusterModel<Variant<M>, G>,
    name: Property,
    passes: fn(&Probe<M>) -> bool,
) -> ClusterModel<Variant<M>, G> {
    let machines: Vec<Variant<M>> = model.machines().cloned().collect();
    let condition = of_each_node(model.len(), move |index, state, timers| {
        passes(&Probe::new(&machines[index], state.clone(), timers))
    });
    model.always(of_nodes(name), condition)
}

#[cfg(test)]
mod tests {
    use super::{NodeId, step_in_words};

    #[test]
    fn a_step_is_told_without_tuples_and_without_the_largest_number() {
        let sent = [(NodeId(1), Some(u64::MAX))];
        assert_eq!(
            step_in_words("gets a call", &sent, &['A'], &[]),
            "The copy gets a call. It sends n1 Some(u64::MAX), and emits 'A'."
        );
    }
}
