//! Ablation: checks ring changes with each subset of their rules left out.

use quorate_checker::action::Action;
use quorate_checker::engine::{Options, Stop, Verdict, ignore_progress, search};
use quorate_protocols::storage::database::{Message, Task};
use quorate_protocols::storage::rebalance::Rebalance;

use super::bugs::{
    admit, answer_of_pending, assume, drop_repairs_of_pending, end_of_stream, report_of_switch,
};
use super::cluster::{self, get, put};
use super::obsolete::dropped_unfenced;
use super::{Model, join, models};
use crate::common::prelude::*;
use crate::common::properties::REGULAR;
use crate::storage::database::History;
use crate::storage::database::properties::MONOTONIC;

/// A rule of ring changes that can be left out by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// A replica ignores writes of an earlier stage.
    FencedWrites,
    /// A replica ignores reads of an earlier stage.
    FencedReads,
    /// A write needs acknowledgements from the new replicas, too.
    CountedPending,
    /// A pending replica streams its keys from a quorum.
    StreamedFromQuorum,
    /// A read repairs the new replicas, too.
    RepairedPending,
    /// The old ring is given up only once a quorum of its replicas knows that reads have switched.
    Barrier,
}

impl Rule {
    pub const ALL: [Self; 6] = [
        Self::FencedWrites,
        Self::FencedReads,
        Self::CountedPending,
        Self::StreamedFromQuorum,
        Self::RepairedPending,
        Self::Barrier,
    ];
}

/// A set of rules that are left out, with one bit for each rule.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Ablation(u8);

impl Ablation {
    /// Leaves out every rule.
    pub const EVERYTHING: Self = Self((1 << Rule::ALL.len()) - 1);

    /// Leaves out one rule.
    pub fn of(rule: Rule) -> Self {
        Self(1 << rule as u8)
    }

    /// True if the rule is left out.
    pub fn contains(self, rule: Rule) -> bool {
        self.0 & Self::of(rule).0 != 0
    }
}

impl fmt::Debug for Ablation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = Rule::ALL.into_iter();
        let missing = all.filter(|rule| self.contains(*rule));
        f.debug_set().entries(missing).finish()
    }
}

/// The effect of an ablation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The rules that were left out.
    pub without: Ablation,
    /// The violated property and the length of the trace, or `None` if both *regular* and *reads do
    /// not go back* hold in every state.
    pub violated: Option<(&'static str, usize)>,
    /// The number of states visited.
    pub states: usize,
}

/// The effects of all ablations, beginning with the one that leaves out nothing. In each model a
/// node joins `factor` members, while a client writes once and reads twice, calling either of two
/// nodes.
///
/// A trace that violates a property usually still does so when more rules are left out. So the
/// traces of smaller ablations are replayed first, and the states are searched only if none of
/// these traces violates a property.
pub fn effects(factor: u32) -> impl Iterator<Item = Effect> {
    let mut traces: Vec<(u8, Vec<Action>)> = Vec::new();
    (0..=Ablation::EVERYTHING.0).map(move |number| {
        let without = Ablation(number);
        let model = model(factor, without);
        let smaller = traces.iter().filter(|(less, _)| less & number == *less);
        let replayed = smaller.filter_map(|(_, trace)| Some((replay(&model, trace)?, trace.len())));
        if let Some((violated, states)) = replayed.min() {
            return Effect {
                without,
                violated: Some(violated),
                states,
            };
        }
        let (effect, trace) = search_all(&model, without);
        traces.extend(trace.map(|trace| (number, trace)));
        effect
    })
}

/// The effect of one ablation.
pub fn effect(factor: u32, without: Ablation) -> Effect {
    search_all(&model(factor, without), without).0
}

fn model(factor: u32, without: Ablation) -> Model<History> {
    let bounds = nodes(factor as usize + 2)
        .limit(cluster::factor(factor))
        .client([join(factor.into()), put(), get(), get()])
        .with_bug(bug(without));
    let model = dropped_unfenced(models::model(&bounds), &bounds);
    model
        .named("ablation")
        .only(&[REGULAR.name, MONOTONIC.name])
}

/// The seeded bugs that each leave out one of these rules, all at once.
fn bug(without: Ablation) -> Bug<Rebalance> {
    let lacks = move |rule| without.contains(rule);
    let is_admitted = move |late: &Message| {
        (matches!(late, Message::Write { .. }) && lacks(Rule::FencedWrites))
            || (matches!(late, Message::Read { .. }) && lacks(Rule::FencedReads))
    };
    let is_hasty = move |task: &Task| match task {
        Task::Write(_) => lacks(Rule::CountedPending),
        Task::Repair(_) => lacks(Rule::RepairedPending),
        Task::Read(_) | Task::Transact(_) => false,
    };
    Bug::new("ablation", "some rules of a change are left out")
        .on_message(move |node, from, message| admit(node, from, message, is_admitted))
        .after_step(move |node| {
            if lacks(Rule::RepairedPending) {
                drop_repairs_of_pending(node);
            }
            assume(node, |node| {
                report_of_switch(node)
                    .filter(|_| lacks(Rule::Barrier))
                    .or_else(|| end_of_stream(node, 1).filter(|_| lacks(Rule::StreamedFromQuorum)))
                    .or_else(|| answer_of_pending(node, is_hasty))
            });
        })
}

/// Replays a trace. Returns the first property that it violates, and the number of steps until
/// then.
fn replay(model: &Model<History>, trace: &[Action]) -> Option<(&'static str, usize)> {
    let mut state = model.initial();
    for (steps, action) in (1..).zip(trace) {
        state = model.apply(&state, action)?;
        let mut properties = model.properties().iter();
        if let Some(violated) = properties.find(|property| !model.satisfies(property, &state)) {
            return Some((violated.name, steps));
        }
    }
    None
}

fn search_all(model: &Model<History>, without: Ablation) -> (Effect, Option<Vec<Action>>) {
    let options = Options {
        stop: Stop::AtViolation,
        ..Options::default()
    };
    let found = search(model, options, &mut ignore_progress);
    let violated = match found.verdict {
        Verdict::Violation { property } => {
            Some((property, found.trace.as_ref().map_or(0, Vec::len)))
        }
        Verdict::Pass => None,
        Verdict::Inconclusive { .. } | Verdict::PassRandomRuns { .. } => {
            panic!("the search is not bounded")
        }
    };
    let effect = Effect {
        without,
        violated,
        states: found.unique,
    };
    (effect, found.trace)
}
