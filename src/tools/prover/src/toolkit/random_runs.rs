//! Runs one instance (a specification whose sorts have fixed sizes) at random, and records the
//! truth values of some predicates in the states it reaches. 64 runs are made at once, each in one
//! bit, or *lane*, of a machine word.

use fastrand::Rng;

use super::{Meter, Predicate, STEPS_PER_WIRE, State, bits};
use crate::logic::{Kind, System};
use crate::report::Failure;
use crate::runs::axioms::Axioms;
use crate::runs::circuit::{Bit, Lanes, in_all_lanes};
use crate::runs::goals::Goal;
use crate::runs::instance::{Instance, TooLarge};
use crate::runs::run_text;
use crate::runs::search::Model;
use crate::runs::simulation::{Heading, STEPS, Simulation};
use crate::runs::transitions::Trace;
use crate::source::Source;
use crate::specification::Specification;

/// The batches of 64 runs that [`RandomRuns::sample`] makes.
const BATCHES: usize = 12;
/// Before each batch, so many further choices of quorums and immutable symbols are drawn.
const DRAWS_PER_BATCH: usize = 16;

// Rough costs of a batch: so many wires or moves of one state are a step of work.
const WIRES_PER_STEP: usize = 40;
const MOVES_PER_STEP: usize = 5;

/// For each [place](Predicate), its truth in 64 states.
pub type Block = Vec<Lanes>;

/// The predicates, in a circuit of their own. So a run pays only for the states that are observed.
struct Observer<'a> {
    instance: Instance<'a>,
    bits: Vec<Bit>,
    wires: Vec<Lanes>,
}

impl Observer<'_> {
    fn block(&mut self, states: &[Lanes]) -> Block {
        self.instance.circuit.evaluate(states, &mut self.wires);
        self.bits.iter().map(|bit| bit.read(&self.wires)).collect()
    }
}

/// The states of a batch of runs after some steps.
struct Observation {
    steps: usize,
    block: Block,
}

/// A run that breaks a safety property or an invariant.
struct Violation {
    /// An index into [`System::invariants`].
    invariant: usize,
    trace: Trace,
}

/// A source of reachable states of one instance.
pub struct RandomRuns<'a> {
    source: &'a Source,
    model: Model<'a>,
    axioms: Axioms,
    simulation: Simulation,
    observer: Observer<'a>,
    rng: Rng,
    meter: Meter,
}

impl<'a> RandomRuns<'a> {
    /// Prepares the runs of a `system` that was [read](super::read) from the specification. Their
    /// work counts on the `meter`.
    ///
    /// # Errors
    ///
    /// If the instance with these sizes is too large.
    pub fn new(
        specification: &'a Specification,
        system: &'a System,
        predicates: &[Predicate<'_>],
        sizes: &[usize],
        seed: u64,
        meter: &Meter,
    ) -> Result<Self, TooLarge> {
        let mut observed = Instance::new(system, sizes)?;
        let observer = Observer {
            bits: bits(&mut observed, predicates)?,
            instance: observed,
            wires: Vec::new(),
        };
        let goals: Vec<Goal> = (0..system.invariants.len()).map(Goal::Broken).collect();
        let (model, mut axioms) = Model::new(system, sizes, &goals)?;
        axioms.sat.meter = meter.clone();
        let wires = model.instance.circuit.wires() + observer.instance.circuit.wires();
        meter.add(wires as u64 * STEPS_PER_WIRE);
        let mut rng = Rng::with_seed(seed);
        let simulation =
            Simulation::new(&model.instance, &model.transitions, goals.len(), rng.fork());
        Ok(Self {
            source: &specification.source,
            model,
            axioms,
            simulation,
            observer,
            rng,
            meter: meter.clone(),
        })
    }

    /// The truths of the predicates in one state, the same in every lane.
    pub fn observe(&mut self, state: &State) -> Block {
        self.observer.block(&in_all_lanes(&state.atoms))
    }

    /// The states of some hundred further runs, the earliest first. Those have few facts, so they
    /// differ little from a small counterexample.
    ///
    /// # Errors
    ///
    /// If a run breaks a safety property or an invariant.
    pub fn sample(&mut self) -> Result<Vec<Block>, Box<Failure>> {
        let mut observations = Vec::new();
        for batch in 0..BATCHES {
            for draw in 0..DRAWS_PER_BATCH {
                self.draw_initial_state(draw % 4 == 0);
            }
            // Consecutive states differ little, so every other one is enough.
            observations.extend(self.run(None, |steps| steps % 2 == batch % 2)?);
        }
        observations.sort_by_key(|observation| observation.steps);
        Ok(observations
            .into_iter()
            .map(|observation| observation.block)
            .collect())
    }

    fn draw_initial_state(&mut self, is_realistic: bool) {
        let instance = &mut self.model.instance;
        if let Some(immutable) = self.axioms.draw(instance, is_realistic, &mut self.rng) {
            let trace = self.model.begin(&immutable);
            let state = trace.start.to_vec();
            self.simulation.add_origin(trace, state);
        }
    }

    /// The states of runs that head for a given state. Facts never become false, so such a run has
    /// to emit only the facts of that state.
    ///
    /// # Errors
    ///
    /// If a run breaks a safety property or an invariant.
    pub fn sample_near(&mut self, state: &State) -> Result<Vec<Block>, Box<Failure>> {
        let instance = &self.model.instance;
        let mut is_astray = vec![false; instance.atoms];
        for (symbol, table) in instance.tables() {
            if symbol.kind == Kind::Fact {
                for atom in table.atoms() {
                    is_astray[atom] = !state.atoms[atom];
                }
            }
        }
        let heading = Heading {
            start: self.model.begin(&state.atoms),
            is_astray,
        };
        let observations = self.run(Some(&heading), |_| true)?;
        Ok(observations
            .into_iter()
            .map(|observation| observation.block)
            .collect())
    }

    /// Makes one batch of runs, and observes them after the wanted numbers of steps.
    fn run(
        &mut self,
        heading: Option<&Heading>,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Result<Vec<Observation>, Box<Failure>> {
        let mut observations = Vec::new();
        let mut violation = None;
        let model = &self.model;
        self.simulation.run_batch(
            (&model.instance, &model.transitions, &model.goals),
            heading,
            &mut |invariant, trace| {
                if violation.is_none() {
                    let trace = trace.clone();
                    violation = Some(Violation { invariant, trace });
                }
            },
            &mut |steps, states| {
                if is_wanted(steps) {
                    let block = self.observer.block(states);
                    observations.push(Observation { steps, block });
                }
            },
        );
        let wires = STEPS * model.instance.circuit.wires()
            + observations.len() * self.observer.instance.circuit.wires();
        let moves = STEPS * model.transitions.moves.len();
        self.meter.add((wires / WIRES_PER_STEP) as u64);
        self.meter.add((moves / MOVES_PER_STEP) as u64);
        match violation {
            Some(violation) => Err(self.failure(violation).into()),
            None => Ok(observations),
        }
    }

    fn failure(&mut self, Violation { invariant, trace }: Violation) -> Failure {
        let trace = self.model.shorten(trace, self.model.goals[invariant]);
        let goal = Goal::Broken(invariant);
        let run = run_text::tell(self.source, &mut self.model, trace, &goal);
        let is_property = self.model.instance.system.invariants[invariant].is_safety;
        Failure::of_run(run, is_property)
    }
}
