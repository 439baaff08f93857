//! `eventually`: the engine's search for fair runs that miss a goal, against another algorithm on
//! random models.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;
use quorate_checker::action::{Action, Partition};
use quorate_checker::engine::{Options, Outcome, Verdict, example, ignore_progress, search};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::ClusterModel;
use quorate_checker::property::Kind;
use quorate_checker::saved_trace::{self, Ending};
use quorate_checker::scope::of_clients;
use quorate_checker::state::{ModelState, nobody_waits};
use quorate_checker::trace::{self, Source, replay};
use quorate_checker::value::fingerprint;
use quorate_machine::{CallId, Machine, NodeId, NodeSet, Outbox, State};
use serde::{Deserialize, Serialize};

use crate::random_models::comparing;

/// One of two nodes whose behaviour is a hash of its seed, its state and its input.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RandomMachine {
    seed: u64,
    me: u64,
}

impl RandomMachine {
    fn react(&self, memory: &mut u64, input: u64, out: &mut Outbox<Self>) {
        let before = *memory;
        // The label is part of the hash: another label is another model for every seed.
        let draw = |label: &str, below: u64| {
            fingerprint(&(self.seed, self.me, label, before, input)) % below
        };
        *memory = draw("mood", 4);
        if draw("talks", 3) == 0 {
            out.send(NodeId(1 - self.me), draw("says", 2));
        }
        match draw("alarm", 3) {
            0 => out.set_timer(draw("which", 2)),
            1 => out.cancel_timer(draw("which", 2)),
            _ => {}
        }
        if draw("answers", 4) == 0 {
            out.emit(1);
        }
    }
}

impl Machine for RandomMachine {
    type Call = CallId;
    type Message = u64;
    type Timer = u64;
    type Event = CallId;
    type Durable = ();
    type Volatile = u64;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> u64 {
        let mut memory = 0;
        out.set_timer(0);
        self.react(&mut memory, 0, out);
        memory
    }

    fn on_call(&self, state: &mut State<Self>, call: CallId, out: &mut Outbox<Self>) {
        self.react(&mut state.volatile, call, out);
    }

    fn on_message(&self, state: &mut State<Self>, _: NodeId, message: u64, out: &mut Outbox<Self>) {
        self.react(&mut state.volatile, 100 + message, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: u64, out: &mut Outbox<Self>) {
        self.react(&mut state.volatile, 200 + timer, out);
    }

    fn delay(&self, _: &u64) -> Range<Duration> {
        Duration::from_millis(5)..Duration::from_millis(30)
    }
}

/// No history: it only matches events with client requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Calls;

impl Ghost<RandomMachine> for Calls {
    fn call_id(call: &CallId) -> Option<CallId> {
        Some(*call)
    }

    fn finished(event: &CallId) -> Option<CallId> {
        Some(*event)
    }
}

type RandomModel = ClusterModel<RandomMachine, Calls>;

fn random_model(seed: u64, crashes: u32, partitions: u32) -> RandomModel {
    let machines = (0..2).map(|me| RandomMachine { seed, me });
    ClusterModel::new("random", machines.collect(), Calls)
        .client([1_u64])
        .crashes(NodeSet::first(2), crashes)
        .partitions(vec![Partition::Isolate(NodeId(0))], partitions)
        .only(&[])
        .eventually("some value is 3", |state| {
            let mut running = state.running();
            running.any(|(_, state)| state.volatile == 3)
        })
        .eventually(of_clients("nobody waits"), nobody_waits)
        .eventually("nothing", |_| false)
}

/// The weak fairness constraint that an action satisfies. Returns `None` if the adversary need
/// never take it.
fn constraint(action: &Action) -> Option<String> {
    match action {
        Action::Call { client, .. } => Some(format!("call of {client}")),
        Action::Deliver(_)
        | Action::Fire { .. }
        | Action::Restart { lost: 0, .. }
        | Action::Heal => Some(format!("{action:?}")),
        Action::Retry { .. }
        | Action::NewCall { .. }
        | Action::LiftBounds
        | Action::Restart { .. }
        | Action::Crash(_)
        | Action::Partition(_)
        | Action::Forge(_)
        | Action::Reset { .. }
        | Action::Disconnect(..) => None,
        Action::Choosing { action, .. } => constraint(action),
    }
}

/// The transitions from a state: the constraint that each satisfies, and the number of the next
/// state.
type Edges = Vec<(Option<String>, usize)>;

/// All states of a model, compared by full equality, and the transitions from each. Returns `None`
/// if there are more than 3,000.
fn graph(model: &RandomModel) -> Option<(Vec<ModelState>, Vec<Edges>)> {
    let mut states = vec![model.initial()];
    let mut numbers = HashMap::from([(states[0].clone(), 0)]);
    let mut edges = Vec::new();
    while let Some(state) = states.get(edges.len()).cloned() {
        let mut out = Vec::new();
        model.each_action(&state, |action| {
            let Some(next) = model.apply(&state, &action) else {
                return;
            };
            let number = *numbers.entry(next.clone()).or_insert_with(|| {
                states.push(next);
                states.len() - 1
            });
            out.push((constraint(&action), number));
        });
        edges.push(out);
        if 3_000 < states.len() {
            return None;
        }
    }
    Some((states, edges))
}

/// The states of `left` from which a fair run stays in `left` forever: Emerson and Lei's greatest
/// fixed point. A run may end in a state if no constraint is enabled there.
fn fair_states(edges: &[Edges], mut left: BTreeSet<usize>) -> BTreeSet<usize> {
    let all = edges.iter().flatten();
    let constraints: BTreeSet<&String> = all.filter_map(|(own, _)| own.as_ref()).collect();
    loop {
        let before = left.len();
        for constraint in &constraints {
            let is = |other: &Option<String>| other.as_ref() == Some(*constraint);
            // The constraint is disabled here, or can be satisfied without leaving.
            let is_satisfied = |state: &usize| {
                let is_enabled = edges[*state].iter().any(|(other, _)| is(other));
                let mut taken = edges[*state].iter().filter(|(other, _)| is(other));
                !is_enabled || taken.any(|(_, to)| left.contains(to))
            };
            let mut reach: BTreeSet<usize> = left.iter().copied().filter(is_satisfied).collect();
            loop {
                let leads = |state: &usize| edges[*state].iter().any(|(_, to)| reach.contains(to));
                let more: Vec<usize> = left
                    .iter()
                    .copied()
                    .filter(|state| !reach.contains(state))
                    .filter(leads)
                    .collect();
                if more.is_empty() {
                    break;
                }
                reach.extend(more);
            }
            left = reach;
        }
        if left.len() == before {
            return left;
        }
    }
}

fn is_violated(outcome: &Outcome, name: &str) -> bool {
    let mut findings = outcome.findings.iter();
    let finding = findings.find(|finding| finding.property == name);
    finding.expect("a property of the model").steps.is_some()
}

/// The part of a path that repeats forever: a cycle, or its last state.
fn repeated(steps: &[(ModelState, Option<Action>)]) -> &[(ModelState, Option<Action>)] {
    let ((end, _), before) = steps.split_last().expect("a path has a first state");
    let start = before.iter().position(|(state, _)| state == end);
    &steps[start.unwrap_or(steps.len() - 1)..]
}

/// The constraints that are enabled all the way, and never satisfied: none if the run is weakly
/// fair.
fn neglected(model: &RandomModel, repeated: &[(ModelState, Option<Action>)]) -> BTreeSet<String> {
    let enabled = repeated.iter().map(|(state, _)| {
        let mut enabled = BTreeSet::new();
        model.each_action(state, |action| {
            if model.apply(state, &action).is_some() {
                enabled.extend(constraint(&action));
            }
        });
        enabled
    });
    let always = enabled.reduce(|all, here| all.intersection(&here).cloned().collect());
    let mut neglected = always.expect("at least one state repeats");
    for (_, action) in repeated {
        if let Some(satisfied) = action.as_ref().and_then(constraint) {
            neglected.remove(&satisfied);
        }
    }
    neglected
}

proptest! {
    #![proptest_config(comparing(200))]

    /// Both algorithms agree, and each counterexample is a fair run that misses the goal.
    #[test]
    fn a_goal_is_violated_if_and_only_if_a_fair_run_misses_it(
        seed: u64,
        crashes in 0..2_u32,
        partitions in 0..2_u32,
    ) {
        let model = random_model(seed, crashes, partitions);
        let Some((states, edges)) = graph(&model) else {
            return Err(TestCaseError::reject("the model is too large"));
        };
        let outcome = search(&model, Options::default(), &mut ignore_progress);
        prop_assert_eq!(outcome.unique, states.len());
        for property in model.properties() {
            let missing = (0..states.len()).filter(|at| !model.satisfies(property, &states[*at]));
            let is_missed = !fair_states(&edges, missing.collect()).is_empty();
            prop_assert_eq!(is_violated(&outcome, property.name), is_missed, "{}", property.name);
            let Some(path) = example(&model, property.name) else {
                continue;
            };
            let steps = replay(&model, &path);
            let repeated = repeated(&steps);
            for (state, _) in repeated {
                prop_assert!(!model.satisfies(property, state), "the cycle misses the goal");
            }
            prop_assert_eq!(neglected(&model, repeated), BTreeSet::new(), "the cycle is fair");
        }
    }
}

/// The random models of the test above are no special case: goals hold, or a cycle or a final state
/// misses them.
#[test]
fn random_models_satisfy_goals_and_violate_them_by_cycles_and_by_final_states() {
    let mut satisfied = 0;
    let mut cycles = 0;
    let mut ends = 0;
    for seed in 0..60 {
        let model = random_model(seed, 0, 0);
        if graph(&model).is_none() {
            continue;
        }
        let goals = model
            .properties()
            .iter()
            .filter(|property| property.kind == Kind::Eventually);
        for property in goals.take(2) {
            let Some(path) = example(&model, property.name) else {
                satisfied += 1;
                continue;
            };
            if repeated(&replay(&model, &path)).len() > 1 {
                cycles += 1;
            } else {
                ends += 1;
            }
        }
    }
    assert!(
        10 < satisfied && 10 < cycles && 10 < ends,
        "{satisfied}, {cycles}, {ends}"
    );
}

/// One of two people who meet in a corridor and step aside for each other: the usual example of a
/// livelock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Walker {
    me: u64,
    /// Steps to the right only, which prevents the livelock.
    keeps_right: bool,
}

/// A side of the corridor as walker 0 sees it, or past the other walker.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
enum Side {
    #[default]
    Left,
    Right,
    Past,
}

impl Machine for Walker {
    type Call = u64;
    type Message = Side;
    type Timer = ();
    type Event = u64;
    type Durable = ();
    /// This walker's side, and the last known side of the other walker.
    type Volatile = (Side, Side);

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> (Side, Side) {
        out.set_timer(());
        (Side::Left, Side::Left)
    }

    fn on_call(&self, _: &mut State<Self>, _: u64, _: &mut Outbox<Self>) {}

    fn on_message(&self, state: &mut State<Self>, _: NodeId, other: Side, _: &mut Outbox<Self>) {
        state.volatile.1 = other;
    }

    /// Steps aside if the other is on the same side, else walks past.
    fn on_timer(&self, state: &mut State<Self>, (): (), out: &mut Outbox<Self>) {
        let (mine, theirs) = &mut state.volatile;
        let aside = match (self.keeps_right, self.me, *mine) {
            (true, 0, _) | (false, _, Side::Left | Side::Past) => Side::Right,
            (true, ..) | (false, _, Side::Right) => Side::Left,
        };
        *mine = if *mine == *theirs { aside } else { Side::Past };
        if *mine == Side::Past {
            out.emit(self.me);
        } else {
            out.set_timer(());
        }
        out.send(NodeId(1 - self.me), *mine);
    }

    fn delay(&self, (): &()) -> Range<Duration> {
        Duration::from_millis(5)..Duration::from_millis(30)
    }
}

/// The walkers that are past the other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Passed(BTreeSet<u64>);

impl Ghost<Walker> for Passed {
    fn call_id(_: &u64) -> Option<CallId> {
        None
    }

    fn finished(_: &u64) -> Option<CallId> {
        None
    }

    fn on_event(&mut self, _: NodeId, walker: &u64) {
        self.0.insert(*walker);
    }
}

const PASSES: &str = "somebody gets past";

fn corridor(keeps_right: bool) -> ClusterModel<Walker, Passed> {
    let walkers = (0..2).map(|me| Walker { me, keeps_right });
    ClusterModel::new("corridor", walkers.collect(), Passed::default())
        .describe("two meet in a corridor, and step aside for each other")
        .eventually(PASSES, |state| !state.ghost.0.is_empty())
}

#[test]
fn without_the_livelock_every_fair_run_reaches_the_goal() {
    let outcome = search(&corridor(true), Options::default(), &mut ignore_progress);
    assert_eq!(outcome.verdict, Verdict::Pass, "{:?}", outcome.trace);
}

/// From every state somebody may get past, so no property of single states finds this livelock.
#[test]
fn a_livelock_violates_the_goal() {
    let model = corridor(false);
    let outcome = search(&model, Options::default(), &mut ignore_progress);
    assert_eq!(outcome.verdict, Verdict::Violation { property: PASSES });
    let path = outcome.trace.expect("a violation has a trace");
    let page = trace::page("corridor", &model, PASSES, &path, Source::Search);
    assert!(page.contains("repeat forever.\n\n 7  "), "{page}");
    assert!(page.contains("the state before step 7 again"), "{page}");
    let replayed = saved_trace::replay("corridor", &model, &page).unwrap();
    assert_eq!(replayed.ending, Ending::Fails);
    assert_eq!(replayed.run.cycle, Some(7));
    let other_effects = page.replace("'s state: ", "'s state: counter: 0 -> 0; ");
    let replayed = saved_trace::replay("corridor", &model, &other_effects).unwrap();
    assert_eq!(
        (replayed.ending, replayed.first_change),
        (Ending::Fails, Some(1))
    );
    let changed = page.replacen(" 1  n0", " 1  n7", 1);
    let replayed = saved_trace::replay("corridor", &model, &changed).unwrap();
    assert!(matches!(replayed.ending, Ending::Differs { step: 1, .. }));
}
