//! Chooses the steps of a failing fair suffix that are worth reading.
//!
//! Such a run has up to thousands of steps, most of them heartbeats and resends. Their periods
//! differ, so the run as a whole may never repeat. Each step is therefore compared on its own: it
//! is folded away if an earlier step had the same input and outputs, or if two earlier steps
//! differed from it only in numbers, as the elections of a livelock do.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. A *fold* is
//! the summary that replaces consecutive hidden steps.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use quorate_checker_core::tooling::{DynModel, Effect, Log, NodeInput, Taken};
use quorate_drawing::{Fold, Step, Updated};
use quorate_machine::NodeId;

use crate::state::ModelState;
use crate::traces::counterexample::step::Describer;
use crate::value::{DynValue, variant};

/// The number of steps at the end that are always shown.
const LAST: usize = 2;
/// The number of kinds of steps that a fold names.
const KINDS_MAX: usize = 4;

/// Describes the steps of `log` that are shown. Each holds the steps that are folded before it.
pub(super) fn steps(describer: &mut Describer<'_>, log: &Log) -> Vec<Step> {
    let model = describer.model.for_fair_suffixes();
    let is_new = new_steps(model, &log.steps);
    let count = log.steps.len();
    let mut shown: Vec<usize> = (0..count).filter(|at| is_new[*at]).collect();
    shown.extend(log.steps.iter().position(|taken| is_mistake(model, taken)));
    shown.extend(count.saturating_sub(LAST)..count);
    shown.sort_unstable();
    shown.dedup();

    let mut steps = Vec::new();
    let mut next = 0;
    let mut add = |at: usize, fold| {
        let id = format!("r{}", at + 1);
        let step = describer.fair_suffix_step(&log.steps[at]);
        steps.push(Step { id, fold, ..step });
    };
    for at in shown {
        // A fold of one step would be no shorter than the step.
        if at == next + 1 {
            add(next, None);
            next = at;
        }
        let after = &log.steps[at].before;
        add(at, fold(model, &log.steps[next..at], after));
        next = at + 1;
    }
    steps
}

/// For each step, whether it differs enough from those before it.
fn new_steps(model: &DynModel, steps: &[Taken]) -> Vec<bool> {
    let mut seen = HashSet::new();
    let mut alike = HashMap::new();
    let is_new = steps.iter().map(|taken| {
        let Some((node, input)) = taken.input(model) else {
            return true;
        };
        let effect = model.effect_of(&taken.before, node, &input, &[]);
        let values = values_of(&input, effect.as_deref());
        let shapes = values.iter().map(|(role, value)| (*role, value.shape()));
        let shapes: Vec<_> = shapes.collect();
        if !seen.insert((node, values)) {
            return false;
        }
        let times: &mut usize = alike.entry((node, shapes)).or_default();
        *times += 1;
        *times <= 2
    });
    is_new.collect()
}

/// The part that a value plays in a step.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Role {
    Call,
    Timer,
    From(NodeId),
    To(NodeId),
    Event,
}

/// The input of a step, the messages that it sends, and its events.
fn values_of(input: &NodeInput<'_>, effect: Option<&Effect>) -> Vec<(Role, DynValue)> {
    let mut values = Vec::from_iter(match *input {
        NodeInput::Boot { .. } => None,
        NodeInput::Call(call) => Some((Role::Call, call)),
        NodeInput::Message(sent) => Some((Role::From(sent.from), &sent.message)),
        NodeInput::Timer(timer) => Some((Role::Timer, timer)),
    });
    if let Some(effect) = effect {
        values.extend(
            effect
                .sent
                .iter()
                .map(|sent| (Role::To(sent.to), &sent.message)),
        );
        values.extend(effect.events.iter().map(|event| (Role::Event, event)));
    }
    let owned = values
        .into_iter()
        .map(|(role, value)| (role, value.clone()));
    owned.collect()
}

/// True if the seeded bug makes a difference in this step.
fn is_mistake(model: &DynModel, taken: &Taken) -> bool {
    let input = taken.input(model);
    input.is_some_and(|(node, input)| model.deviation(&taken.before, node, &input, &[]).is_some())
}

/// Sums up `steps`, which lead to the state `after`. Returns `None` if there are no steps.
fn fold(model: &DynModel, steps: &[Taken], after: &ModelState) -> Option<Fold> {
    let before = &steps.first()?.before;
    let mut kinds = BTreeMap::new();
    for (_, input) in steps.iter().filter_map(|taken| taken.input(model)) {
        let kind = match input {
            NodeInput::Boot { .. } => "restart".to_owned(),
            NodeInput::Call(_) => "call".to_owned(),
            NodeInput::Message(sent) => format!("message {}", variant(&sent.message)),
            NodeInput::Timer(timer) => format!("timer {}", variant(timer)),
        };
        *kinds.entry(kind).or_insert(0_usize) += 1;
    }
    let mut kinds: Vec<_> = kinds.into_iter().collect();
    kinds.sort_by_key(|(_, times)| Reverse(*times));
    let mut named: Vec<String> = kinds
        .iter()
        .take(KINDS_MAX)
        .map(|(kind, times)| format!("{times} x {}", kind.trim_end()))
        .collect();
    if kinds.len() > KINDS_MAX {
        named.push("and others".to_owned());
    }
    Some(Fold {
        steps: steps.len(),
        text: format!(
            "{} steps like earlier ones: {}",
            steps.len(),
            named.join(", ")
        ),
        updated: updated(model, before, after),
    })
}

/// The nodes that have another state in `after` than in `before`.
pub(super) fn updated(model: &DynModel, before: &ModelState, after: &ModelState) -> Vec<Updated> {
    (0..)
        .map(NodeId)
        .zip(&after.nodes)
        .filter(|(id, node)| before.node(*id) != Some(node))
        .map(|(id, node)| Updated {
            node: id.0,
            state: model.print_node(id, node),
        })
        .collect()
}
