//! Random runs of an instance (a specification whose sorts have fixed sizes), 64 at a time: each in
//! one bit, or *lane*, of a machine word.
//!
//! *Moves* (actions with their arguments) that are drawn with equal chances would mostly raise
//! terms and start elections, and never commit anything. So each run has its own weights for the
//! actions, which change from time to time, as in Groce et al., "Swarm Testing", ISSTA 2012. And
//! most runs go on from a state in which an earlier run saw something rare, as in Ecoffet et al.,
//! "First return, then explore", Nature 2021.

use std::rc::Rc;

use fastrand::Rng;

use super::circuit::{Bit, LANES, Lanes, each_lane, in_all_lanes, of_lane};
use super::instance::Instance;
use super::transitions::{Move, Trace, Transitions};
use crate::logic::{Kind, NODE};

/// The steps of a batch of runs.
pub(crate) const STEPS: usize = 48;
/// A run draws new weights after this many steps.
const STEPS_PER_TASTE: usize = 16;

/// A run, with its last state.
struct Checkpoint {
    trace: Trace,
    state: Vec<bool>,
}

/// An atom or a goal, and one of the runs in which it has become true.
#[derive(Clone, Default)]
struct Landmark {
    visits: u32,
    checkpoint: Option<Rc<Checkpoint>>,
}

pub(crate) struct Simulation {
    rng: Rng,
    /// The runs with which a batch can begin, whatever has been seen so far.
    origins: Vec<Rc<Checkpoint>>,
    /// One for each atom, and then one for each goal.
    landmarks: Vec<Landmark>,
    /// For each move, its chance among the useful moves of its action.
    shares: Vec<u32>,
    /// For each action, whether its guards ask for a fact.
    is_reaction: Vec<bool>,
    wires: Vec<Lanes>,
}

/// A direction for the runs of a batch.
pub(crate) struct Heading {
    /// The run without a step, with which all of them begin.
    pub start: Trace,
    /// For each atom, whether to make it true would lead away.
    pub is_astray: Vec<bool>,
}

/// The 64 runs of a batch.
struct Batch {
    traces: Vec<Trace>,
    states: Vec<Lanes>,
    /// For each action and each lane, the chance that the action is chosen if it is useful.
    weights: Vec<[u32; LANES]>,
    /// For each node, the lanes in which it may act. The others make it lag behind.
    awake: Vec<Lanes>,
}

impl Simulation {
    pub(crate) fn new(
        instance: &Instance<'_>,
        transitions: &Transitions,
        goals: usize,
        rng: Rng,
    ) -> Self {
        let vocabulary = &instance.system.vocabulary;
        let is_reaction = instance.system.actions.iter().map(|action| {
            let mut reads_fact = false;
            for guard in &action.guards {
                let is_fact = |symbol: usize| vocabulary.symbols[symbol].kind == Kind::Fact;
                guard
                    .formula
                    .mentions(&mut |mention| reads_fact |= is_fact(mention.symbol));
            }
            reads_fact
        });
        let shares = transitions
            .moves
            .iter()
            .map(|transition| share(instance, transition));
        Self {
            rng,
            origins: Vec::new(),
            landmarks: vec![Landmark::default(); instance.atoms + goals],
            shares: shares.collect(),
            is_reaction: is_reaction.collect(),
            wires: Vec::new(),
        }
    }

    /// Adds a run, which ends in `state`, to those from which others go on.
    pub(crate) fn add_origin(&mut self, trace: Trace, state: Vec<bool>) {
        self.origins.push(Rc::new(Checkpoint { trace, state }));
    }

    /// Makes 64 runs. Calls `reached` with the index of a goal and a run that ends in it.
    pub(crate) fn run_batch(
        &mut self,
        (instance, transitions, goals): (&Instance<'_>, &Transitions, &[Bit]),
        heading: Option<&Heading>,
        reached: &mut dyn FnMut(usize, &Trace),
        visit: &mut dyn FnMut(usize, &[Lanes]),
    ) {
        let Some(mut batch) = self.begin(instance, heading) else {
            return;
        };
        let mut held = vec![0; goals.len()];
        for step in 0..STEPS {
            if step % STEPS_PER_TASTE == 0 {
                self.draw_tastes(&mut batch);
            }
            instance.circuit.evaluate(&batch.states, &mut self.wires);
            visit(step, &batch.states);
            for (index, goal) in goals.iter().enumerate() {
                let holds = goal.read(&self.wires);
                for lane in each_lane(holds & !held[index]) {
                    reached(index, &batch.traces[lane]);
                    self.visit(instance.atoms + index, &batch, lane);
                }
                held[index] = holds;
            }
            for (lane, chosen) in self.choose_moves(transitions, &batch, heading) {
                let changes = &transitions.moves[chosen].changes;
                transitions.moves[chosen].apply(1 << lane, &self.wires, &mut batch.states);
                batch.traces[lane].moves.push(chosen);
                for (atom, _) in changes.iter().filter(|_| heading.is_none()) {
                    let is_new = batch.states[*atom] & !Bit::input(*atom).read(&self.wires);
                    if is_new >> lane & 1 == 1 {
                        self.visit(*atom, &batch, lane);
                    }
                }
            }
        }
    }

    fn begin(&mut self, instance: &Instance<'_>, heading: Option<&Heading>) -> Option<Batch> {
        let seen: Vec<&Landmark> = self
            .landmarks
            .iter()
            .filter(|landmark| landmark.checkpoint.is_some())
            .collect();
        let mut batch = Batch {
            traces: Vec::new(),
            states: vec![0; instance.atoms],
            weights: vec![[0; LANES]; self.is_reaction.len()],
            awake: vec![0; instance.sizes[NODE]],
        };
        if let Some(Heading { start, .. }) = heading {
            batch.traces = vec![start.clone(); LANES];
            batch.states = in_all_lanes(&start.start);
            return Some(batch);
        }
        for lane in 0..LANES {
            let draws = if lane < LANES / 3 { 0 } else { 1 + lane % 8 };
            let drawn = (0..draws).filter_map(|_| self.rng.choice(&seen));
            let rarest = drawn.min_by_key(|landmark| landmark.visits);
            let checkpoint = rarest
                .and_then(|landmark| landmark.checkpoint.as_ref())
                .or_else(|| self.rng.choice(&self.origins))?;
            batch.traces.push(checkpoint.trace.clone());
            for (lanes, truth) in batch.states.iter_mut().zip(&checkpoint.state) {
                *lanes |= Lanes::from(*truth) << lane;
            }
        }
        Some(batch)
    }

    fn draw_tastes(&mut self, batch: &mut Batch) {
        for lane in 0..LANES {
            // Most runs would rather answer a message than begin something new.
            let spread = self.rng.u32(3..12);
            let haste = self.rng.u32(..8);
            for (weights, is_reaction) in batch.weights.iter_mut().zip(&self.is_reaction) {
                weights[lane] = 1 << (self.rng.u32(..spread) + haste * u32::from(*is_reaction));
            }
        }
        for lanes in &mut batch.awake {
            *lanes = self.rng.u64(..) | self.rng.u64(..);
        }
    }

    /// Draws a useful move for each lane that has one. First the action is drawn, since otherwise
    /// those with many parameters would crowd out the rest.
    fn choose_moves(
        &mut self,
        transitions: &Transitions,
        batch: &Batch,
        heading: Option<&Heading>,
    ) -> Vec<(usize, usize)> {
        // Some lanes may stray now and then, since the state that they head for may be unreachable.
        let may_stray = self.rng.u64(..) & self.rng.u64(..) & self.rng.u64(..) << 32;
        let useful = |transition: &Move| {
            let lanes =
                transition.is_useful.read(&self.wires) & batch.awake[transition.arguments[0]];
            let Some(heading) = heading.filter(|_| lanes != 0) else {
                return lanes;
            };
            let astray = transition
                .changes
                .iter()
                .filter(|(atom, _)| heading.is_astray[*atom]);
            let strays = astray.fold(0, |all, (atom, truth)| {
                all | truth.read(&self.wires) & !batch.states[*atom]
            });
            lanes & (!strays | may_stray)
        };
        let mut actions = Lottery::new();
        for (action, moves) in transitions.of_action.iter().enumerate() {
            let moves = transitions.moves[moves.clone()].iter();
            for lane in each_lane(moves.fold(0, |lanes, transition| lanes | useful(transition))) {
                actions.enter(lane, action, batch.weights[action][lane], &mut self.rng);
            }
        }
        let mut lanes_of_action = vec![0; transitions.of_action.len()];
        for (lane, action) in actions.winners() {
            lanes_of_action[action] |= 1 << lane;
        }
        let mut moves = Lottery::new();
        for (range, lanes) in transitions.of_action.iter().zip(lanes_of_action) {
            for index in range.clone().take_while(|_| lanes != 0) {
                for lane in each_lane(useful(&transitions.moves[index]) & lanes) {
                    moves.enter(lane, index, self.shares[index], &mut self.rng);
                }
            }
        }
        moves.winners().collect()
    }

    fn visit(&mut self, landmark: usize, batch: &Batch, lane: usize) {
        let landmark = &mut self.landmarks[landmark];
        landmark.visits += 1;
        // To keep every visit would take longer than the runs do. Short runs are preferred, since
        // they have used up fewer of the few terms and indices.
        let trace = &batch.traces[lane];
        let kept = landmark.checkpoint.as_ref();
        let is_shorter = kept.is_none_or(|previous| trace.moves.len() < previous.trace.moves.len());
        if is_shorter || self.rng.u32(..landmark.visits) < 2 {
            let trace = trace.clone();
            let state = of_lane(&batch.states, lane);
            landmark.checkpoint = Some(Rc::new(Checkpoint { trace, state }));
        }
    }
}

/// The chance of a move. Small values of ordered sorts come first, to leave room above them.
fn share(instance: &Instance<'_>, of: &Move) -> u32 {
    let vocabulary = &instance.system.vocabulary;
    let parameters = &instance.system.actions[of.action].parameters;
    let arguments = parameters.iter().zip(&of.arguments);
    let ordered = arguments
        .filter(|&(parameter, _)| vocabulary.sorts[vocabulary.sort_of(*parameter)].is_ordered);
    let height: usize = ordered.map(|(_, value)| value).sum();
    (0..height).fold(1 << 16, |share, _| share * 3 / 5).max(1)
}

/// Draws one entry for each lane, with chances in proportion to their weights, in a single pass.
struct Lottery {
    totals: [u64; LANES],
    leaders: [Option<usize>; LANES],
}

impl Lottery {
    fn new() -> Self {
        Self {
            totals: [0; LANES],
            leaders: [None; LANES],
        }
    }

    fn enter(&mut self, lane: usize, entry: usize, weight: u32, rng: &mut Rng) {
        self.totals[lane] += u64::from(weight);
        if rng.u64(..self.totals[lane]) < u64::from(weight) {
            self.leaders[lane] = Some(entry);
        }
    }

    fn winners(self) -> impl Iterator<Item = (usize, usize)> {
        let lanes = self.leaders.into_iter().enumerate();
        lanes.filter_map(|(lane, entry)| Some((lane, entry?)))
    }
}
