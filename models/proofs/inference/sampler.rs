//! Runs one small instance, and notes the truth of each feature in the states that it reaches.

use fastrand::Rng;
use quorate_proofs::Failure;
use quorate_proofs::logic::{Kind, System};
use quorate_proofs::runs::axioms::Axioms;
use quorate_proofs::runs::circuit::{Bit, Lanes, in_all_lanes};
use quorate_proofs::runs::goals::Goal;
use quorate_proofs::runs::instance::{Instance, TooLarge};
use quorate_proofs::runs::search::Model;
use quorate_proofs::runs::simulation::{Heading, Simulation};
use quorate_proofs::runs::transitions::Trace;
use quorate_proofs::runs::wording;
use quorate_proofs::source::Source;

use crate::features::Feature;
use crate::samples::Block;

/// The batches of 64 runs that are made in each instance.
const BATCHES: usize = 12;
/// Before each batch, so many further choices of quorums and immutable symbols are drawn.
const DRAWS_PER_BATCH: usize = 16;

/// The bit of each feature for each row of its arguments, in the order of a block.
pub(crate) fn feature_bits(
    instance: &mut Instance<'_>,
    features: &[Feature],
) -> Result<Vec<Bit>, TooLarge> {
    let mut bits = Vec::new();
    for feature in features {
        bits.extend(instance.truths(&feature.parameters, &feature.body)?);
    }
    Ok(bits)
}

/// The features of an instance, in a circuit of their own. So a run pays only for the states that
/// become samples.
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

pub(crate) struct Sampler<'a> {
    source: &'a Source,
    model: Model<'a>,
    axioms: Axioms,
    simulation: Simulation,
    observer: Observer<'a>,
    /// For each given invariant, the goal that it is false.
    goals: Vec<Goal>,
    rng: Rng,
}

impl<'a> Sampler<'a> {
    pub(crate) fn new(
        source: &'a Source,
        system: &'a System,
        features: &[Feature],
        sizes: &[usize],
        mut rng: Rng,
    ) -> Result<Self, TooLarge> {
        let mut observed = Instance::new(system, sizes)?;
        let bits = feature_bits(&mut observed, features)?;
        let goals: Vec<Goal> = (0..system.invariants.len()).map(Goal::Broken).collect();
        let (model, axioms) = Model::new(system, sizes, &goals)?;
        Ok(Self {
            source,
            simulation: Simulation::new(
                &model.instance,
                &model.transitions,
                goals.len(),
                rng.fork(),
            ),
            model,
            axioms,
            observer: Observer {
                instance: observed,
                bits,
                wires: Vec::new(),
            },
            goals,
            rng,
        })
    }

    /// The features of one state, in every lane.
    pub(crate) fn block(&mut self, state: &[bool]) -> Block {
        self.observer.block(&in_all_lanes(state))
    }

    /// States of random runs, the earliest first. Those have few facts, so they differ little from
    /// a small counterexample.
    pub(crate) fn sample(&mut self) -> Result<Vec<Block>, Box<Failure>> {
        let mut blocks = Vec::new();
        for batch in 0..BATCHES {
            for draw in 0..DRAWS_PER_BATCH {
                let is_realistic = draw % 4 == 0;
                let drawn = self
                    .axioms
                    .draw(&mut self.model.instance, is_realistic, &mut self.rng);
                if let Some(trace) = drawn.map(|it| self.model.begin(&it)) {
                    let state = trace.start.to_vec();
                    self.simulation.add_origin(trace, state);
                }
            }
            let found = self.run(None, |step| step % 2 == batch % 2)?;
            blocks.extend(found);
        }
        blocks.sort_by_key(|(step, _)| *step);
        Ok(blocks.into_iter().map(|(_, block)| block).collect())
    }

    /// States of runs that head for a given state. Facts never become false, so such a run has to
    /// emit only the facts of that state.
    pub(crate) fn sample_near(&mut self, state: &[bool]) -> Result<Vec<Block>, Box<Failure>> {
        let instance = &self.model.instance;
        let mut is_astray = vec![false; instance.atoms];
        for (symbol, table) in instance
            .system
            .vocabulary
            .symbols
            .iter()
            .zip(&instance.symbols)
        {
            for atom in table.atoms().filter(|_| symbol.kind == Kind::Fact) {
                is_astray[atom] = !state[atom];
            }
        }
        let heading = Heading {
            start: self.model.begin(state),
            is_astray,
        };
        let blocks = self.run(Some(&heading), |_| true)?;
        Ok(blocks.into_iter().map(|(_, block)| block).collect())
    }

    /// Makes one batch of runs, and returns the blocks of the wanted steps. Fails if a run breaks a
    /// promise or an invariant of the author.
    fn run(
        &mut self,
        heading: Option<&Heading>,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Result<Vec<(usize, Block)>, Box<Failure>> {
        let (mut blocks, mut broken) = (Vec::new(), None::<(usize, Trace)>);
        let Model {
            instance,
            transitions,
            goals,
        } = &self.model;
        self.simulation.run_batch(
            (instance, transitions, goals),
            heading,
            &mut |goal, trace| _ = broken.get_or_insert_with(|| (goal, trace.clone())),
            &mut |step, states| {
                blocks.extend(is_wanted(step).then(|| (step, self.observer.block(states))));
            },
        );
        let Some((index, trace)) = broken else {
            return Ok(blocks);
        };
        let trace = self.model.shorten(trace, self.model.goals[index]);
        let run = wording::tell(self.source, &mut self.model, trace, &self.goals[index]);
        let is_promise = self.model.instance.system.invariants[index].is_safety;
        Err(Failure::of_run(run, is_promise).into())
    }
}
