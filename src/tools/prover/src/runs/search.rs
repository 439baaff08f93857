//! Searches for runs that reach some goals, in one small *instance* (a specification whose sorts
//! have fixed sizes) after the other. A *written run* is a `run` line of the proof, which names the
//! actions to take.

use std::rc::Rc;

use fastrand::Rng;

use super::axioms::{self, Axioms, Cluster};
use super::circuit::{Bit, LANES, Lanes, each_lane, in_all_lanes, of_lane};
use super::goals::Goal;
use super::instance::{Instance, TooLarge};
use super::simulation::{self, Simulation};
use super::transitions::{Trace, Transitions};
use super::written_runs::{TooHard, Unrolling};
use crate::logic::{NODE, System};

/// The most batches of runs in one instance.
const BATCHES_MAX: usize = 60;
/// The default of [`Search::work_max`]. That takes about half a second.
const WORK_MAX: usize = 150_000_000;
/// Before each batch, so many further choices of quorums and immutable symbols are drawn.
const DRAWS_PER_BATCH: usize = 4;

/// The sizes that are wanted of an instance. The axioms may force others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    pub nodes: usize,
    /// The size of each sort without an order, such as values.
    pub values: usize,
    /// The size of each ordered sort, such as terms.
    pub numbers: usize,
    /// True if each quorum has more than half of the nodes, as far as the axioms allow.
    pub is_realistic: bool,
}

/// An instance with its moves, and with a bit for each goal.
pub(crate) struct Model<'a> {
    pub instance: Instance<'a>,
    pub transitions: Transitions,
    pub goals: Vec<Bit>,
}

/// A run that ends in a goal.
#[derive(Clone)]
struct Found {
    /// An index into [`Search::models`].
    model: usize,
    trace: Trace,
}

impl Found {
    fn new(model: usize, trace: &Trace, steps: usize) -> Self {
        let mut trace = trace.clone();
        trace.moves.truncate(steps);
        Self { model, trace }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To show that a proof is not vacuous. Only the runs of realistic clusters count, which have
    /// faulty nodes and real majorities.
    Evidence,
    /// To break a safety property.
    Refutation,
}

impl Purpose {
    fn cluster(self) -> Cluster {
        match self {
            Self::Evidence => Cluster::Varied,
            Self::Refutation => Cluster::Any,
        }
    }

    /// True if the goal is sought for its own sake. The others only guide the random runs, and the
    /// solver would take long to show that a written run cannot end in them.
    fn includes(self, system: &System, goal: &Goal) -> bool {
        match goal {
            Goal::Action(_) | Goal::Premise(_) => self == Self::Evidence,
            Goal::Broken(index) => self == Self::Refutation && system.invariants[*index].is_safety,
            Goal::InMode(_, goal) => self.includes(system, goal),
            Goal::Guards { .. }
            | Goal::Change { .. }
            | Goal::Alternative(_)
            | Goal::OtherThan(_) => false,
        }
    }
}

/// A limit that has kept a search from looking where it was meant to. A goal that such a search
/// has not reached may be easy to reach.
#[derive(Clone, Copy)]
pub(crate) enum GaveUp {
    /// No cluster was found that satisfies the axioms, so no run was tried.
    NoCluster,
    /// Every instance was too large, so no run was tried.
    AllTooLarge,
    /// Some instance was too large, and a written run may need it.
    SomeTooLarge,
    /// The solver has left a question open about the written run with this index.
    TooHard { run: usize },
}

pub(crate) struct Search<'a> {
    system: &'a System,
    /// The smallest sizes that serve the purpose, if any were found.
    least: Option<Vec<usize>>,
    purpose: Purpose,
    rng: Rng,
    pub goals: Vec<Goal>,
    found: Vec<Option<Found>>,
    /// For each `run` line of the proof, the most of its steps that some instance can take in turn.
    pub possible_steps: Vec<usize>,
    /// The index of the first written run on which the solver has given up.
    hard_run: Option<usize>,
    /// True if some shape was too large to be tried in full.
    has_skipped_a_shape: bool,
    pub models: Vec<Model<'a>>,
    /// The shape of each model.
    shapes: Vec<Shape>,
    /// The most wires that are evaluated in one instance.
    pub work_max: usize,
}

impl<'a> Search<'a> {
    pub(crate) fn new(system: &'a System, purpose: Purpose) -> Self {
        Self {
            system,
            least: axioms::least(system, purpose.cluster()),
            purpose,
            rng: Rng::with_seed(0),
            goals: Vec::new(),
            found: Vec::new(),
            possible_steps: vec![0; system.runs.len()],
            hard_run: None,
            has_skipped_a_shape: false,
            models: Vec::new(),
            shapes: Vec::new(),
            work_max: WORK_MAX,
        }
    }

    pub(crate) fn add_goals(&mut self, goals: impl IntoIterator<Item = Goal>) {
        self.goals.extend(goals);
        self.found.resize(self.goals.len(), None);
    }

    pub(crate) fn has_reached(&self, goal: &Goal) -> bool {
        let mut goals = self.goals.iter().zip(&self.found);
        goals.any(|(known, found)| known == goal && found.is_some())
    }

    /// The limit that the search has met, if any. Random runs are only a sample in any case, so
    /// neither their end nor an instance that only they would have used counts as one.
    pub(crate) fn gave_up(&self) -> Option<GaveUp> {
        if self.least.is_none() {
            Some(GaveUp::NoCluster)
        } else if self.models.is_empty() {
            Some(GaveUp::AllTooLarge)
        } else if let Some(run) = self.hard_run {
            Some(GaveUp::TooHard { run })
        } else if self.has_skipped_a_shape && !self.system.runs.is_empty() {
            Some(GaveUp::SomeTooLarge)
        } else {
            None
        }
    }

    /// The shape in which each goal was reached, as far as they were.
    pub(super) fn fruitful_shapes(&self) -> impl Iterator<Item = Shape> {
        self.found
            .iter()
            .flatten()
            .map(|run| self.shapes[run.model])
    }

    /// A run that ends in a goal, and from which no step can be dropped.
    pub(crate) fn run_to(&mut self, goal: &Goal) -> Option<(&mut Model<'a>, Trace)> {
        let index = self.goals.iter().position(|known| known == goal)?;
        let Found { model, trace } = self.found[index].clone()?;
        let model = &mut self.models[model];
        let trace = model.shorten(trace, model.goals[index]);
        Some((model, trace))
    }

    /// Tries instances of these shapes until the search `is_done`. One that is too large is
    /// skipped.
    pub(crate) fn explore(&mut self, shapes: &[Shape], is_done: &dyn Fn(&Self) -> bool) {
        for shape in shapes {
            if is_done(self) {
                return;
            }
            let Some((model, axioms)) = self.prepare(*shape) else {
                continue;
            };
            let goals = model.goals.len();
            let rng = self.rng.fork();
            let mut simulation = Simulation::new(&model.instance, &model.transitions, goals, rng);
            self.models.push(model);
            self.shapes.push(*shape);
            self.follow_found_runs(&mut simulation);
            self.follow_written_runs(&mut simulation);
            self.simulate(*shape, axioms, simulation, is_done);
        }
    }

    /// Returns `None` if the axioms allow no instance, or if this one is too large.
    fn prepare(&mut self, shape: Shape) -> Option<(Model<'a>, Axioms)> {
        let least = self.least.as_ref()?;
        let sorts = self.system.vocabulary.sorts.iter().enumerate();
        let wanted: Vec<usize> = sorts
            .map(|(id, sort)| {
                let size = if sort.is_ordered {
                    shape.numbers
                } else {
                    shape.values
                };
                match id {
                    NODE => shape.nodes,
                    _ if sort.is_enumeration() => sort.values.len(),
                    // If constants take up two members or more, a sort needs room beyond them.
                    _ => size + least[id].saturating_sub(2),
                }
            })
            .collect();
        let fit = axioms::fit(self.system, least, &wanted, self.purpose.cluster());
        let prepared = Model::new(self.system, &fit.sizes, &self.goals).ok();
        self.has_skipped_a_shape |= fit.has_given_up || prepared.is_none();
        prepared
    }

    /// Lets the random runs go on from those that an earlier instance of the same sizes has found.
    fn follow_found_runs(&mut self, simulation: &mut Simulation) {
        let latest = self.models.len() - 1;
        let sizes = |model: usize| &self.models[model].instance.sizes;
        let found = self.found.iter().flatten();
        let fitting = found.filter(|run| sizes(run.model) == sizes(latest));
        let traces: Vec<Trace> = fitting.map(|run| run.trace.clone()).collect();
        for trace in traces {
            let state = replay(&self.models[latest], latest, &trace, &mut self.found);
            simulation.add_origin(trace, state);
        }
    }

    fn follow_written_runs(&mut self, simulation: &mut Simulation) {
        for run in 0..self.system.runs.len() {
            if let Err(TooHard) = self.follow_written_run(run, simulation) {
                self.hard_run.get_or_insert(run);
            }
        }
    }

    /// Looks for the written run with this index in the latest instance, and for the goals that it
    /// can end in.
    fn follow_written_run(
        &mut self,
        run: usize,
        simulation: &mut Simulation,
    ) -> Result<(), TooHard> {
        let latest = self.models.len() - 1;
        let model = &mut self.models[latest];
        let Ok(mut axioms) = Axioms::new(&mut model.instance) else {
            self.has_skipped_a_shape = true;
            return Ok(());
        };
        if self.purpose == Purpose::Evidence {
            let realistic = axioms.realistic(&mut model.instance, &mut self.rng);
            for literal in realistic.ok_or(TooHard)? {
                axioms.sat.add_clause([literal]);
            }
        }
        let mut runs = Unrolling::new(axioms.sat, &model.instance.circuit, &model.transitions);
        let mut next = None;
        for (step, (action, _)) in self.system.runs[run].steps.iter().enumerate() {
            next = runs.extend(*action)?;
            if next.is_none() {
                break;
            }
            self.possible_steps[run] = self.possible_steps[run].max(step + 1);
        }
        // Each run after the first reaches a further goal.
        for _ in 0..=self.goals.len() {
            let Some(trace) = next else {
                break;
            };
            // The solver is not believed. Only what the run does when it is replayed counts.
            let state = replay(model, latest, &trace, &mut self.found);
            simulation.add_origin(trace, state);
            let goals = self.goals.iter().zip(&self.found).zip(&model.goals);
            let open = goals.filter(|((goal, found), _)| {
                found.is_none() && self.purpose.includes(self.system, goal)
            });
            next = runs.ending_in_any(open.map(|(_, is_reached)| *is_reached))?;
        }
        Ok(())
    }

    fn simulate(
        &mut self,
        shape: Shape,
        mut axioms: Axioms,
        mut simulation: Simulation,
        is_done: &dyn Fn(&Self) -> bool,
    ) {
        let latest = self.models.len() - 1;
        let work = self.models[latest].instance.circuit.wires() * simulation::STEPS;
        for _ in 0..(self.work_max / work).clamp(1, BATCHES_MAX) {
            if is_done(self) {
                return;
            }
            let model = &mut self.models[latest];
            for _ in 0..DRAWS_PER_BATCH {
                let instance = &mut model.instance;
                if let Some(drawn) = axioms.draw(instance, shape.is_realistic, &mut self.rng) {
                    let trace = model.begin(&drawn);
                    let state = trace.start.to_vec();
                    simulation.add_origin(trace, state);
                }
            }
            let mut reached = |goal: usize, trace: &Trace| {
                self.found[goal]
                    .get_or_insert_with(|| Found::new(latest, trace, trace.moves.len()));
            };
            simulation.run_batch(
                (&model.instance, &model.transitions, &model.goals),
                None,
                &mut reached,
                &mut |_, _| {},
            );
        }
    }
}

/// Notes the goals that a run of the model with this index passes, and returns its last state.
fn replay(
    model: &Model<'_>,
    index: usize,
    trace: &Trace,
    found: &mut [Option<Found>],
) -> Vec<bool> {
    model.replay(trace, &mut |steps, wires| {
        for (goal, found) in model.goals.iter().zip(&mut *found) {
            if goal.read(wires) != 0 {
                found.get_or_insert_with(|| Found::new(index, trace, steps));
            }
        }
    })
}

impl<'a> Model<'a> {
    pub(crate) fn new(
        system: &'a System,
        sizes: &[usize],
        goals: &[Goal],
    ) -> Result<(Self, Axioms), TooLarge> {
        let mut instance = Instance::new(system, sizes)?;
        let axioms = Axioms::new(&mut instance)?;
        let transitions = Transitions::new(&mut instance)?;
        let goals = goals
            .iter()
            .map(|goal| goal.bit(&mut instance, &transitions))
            .collect::<Result<_, _>>()?;
        let model = Model {
            instance,
            transitions,
            goals,
        };
        Ok((model, axioms))
    }

    /// The truth of every wire of the circuit in one state, the same in all 64 lanes (bits of a
    /// word).
    pub(super) fn wires(&self, state: &[bool]) -> Vec<Lanes> {
        let circuit = &self.instance.circuit;
        let mut wires = Vec::new();
        circuit.evaluate(&in_all_lanes(state), &mut wires);
        wires
    }

    /// The run without a step, for some truths of the immutable atoms.
    pub(crate) fn begin(&self, immutable: &[bool]) -> Trace {
        let wires = self.wires(immutable);
        let initial = self.transitions.initial.iter();
        Trace {
            start: initial.map(|bit| bit.read(&wires) != 0).collect(),
            moves: Vec::new(),
        }
    }

    /// Shows `visit` each state of a run: the number of steps so far, and the wires, which are the
    /// same in all lanes. Returns the last state.
    pub(crate) fn replay(
        &self,
        trace: &Trace,
        visit: &mut dyn FnMut(usize, &[Lanes]),
    ) -> Vec<bool> {
        let mut states = in_all_lanes(&trace.start);
        let mut wires = Vec::new();
        for steps in 0..=trace.moves.len() {
            self.instance.circuit.evaluate(&states, &mut wires);
            visit(steps, &wires);
            if let Some(next) = trace.moves.get(steps) {
                let next = &self.transitions.moves[*next];
                next.apply(next.is_enabled.read(&wires), &wires, &mut states);
            }
        }
        of_lane(&states, 0)
    }

    /// Drops ever smaller parts of a run, as long as the rest still reaches the goal.
    pub(crate) fn shorten(&self, mut trace: Trace, goal: Bit) -> Trace {
        let mut width = trace.moves.len().div_ceil(2);
        while width > 0 {
            let mut offsets = (0..trace.moves.len()).step_by(width * LANES);
            match offsets.find_map(|offset| self.without_a_part(&trace, goal, offset, width)) {
                Some(shorter) => trace = shorter,
                None => width /= 2,
            }
        }
        trace
    }

    /// Lets each lane skip another part of `width` moves, from `offset` on, and also the moves that
    /// this makes impossible. Returns the shortest such run that reaches the goal in fewer steps.
    fn without_a_part(&self, of: &Trace, goal: Bit, offset: usize, width: usize) -> Option<Trace> {
        let mut states = in_all_lanes(&of.start);
        let mut wires = Vec::new();
        let mut taken = vec![Vec::new(); LANES];
        let mut has_arrived = 0;
        for place in 0..=of.moves.len() {
            self.instance.circuit.evaluate(&states, &mut wires);
            has_arrived |= goal.read(&wires);
            let Some(index) = of.moves.get(place) else {
                break;
            };
            let skipping = place
                .checked_sub(offset)
                .map(|distance| distance / width)
                .filter(|lane| *lane < LANES)
                .map_or(0, |lane| 1 << lane);
            let next = &self.transitions.moves[*index];
            let lanes = next.is_useful.read(&wires) & !skipping & !has_arrived;
            next.apply(lanes, &wires, &mut states);
            each_lane(lanes).for_each(|lane| taken[lane].push(*index));
        }
        let runs = each_lane(has_arrived).map(|lane| &taken[lane]);
        let moves = runs.min_by_key(|run| run.len())?.clone();
        let start = Rc::clone(&of.start);
        (moves.len() < of.moves.len()).then_some(Trace { start, moves })
    }
}
