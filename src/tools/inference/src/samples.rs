//! *Samples*: states of small instances that no invariant may rule out. This file searches them for
//! a *cube*, the conjunction of literals that a candidate invariant forbids.
//!
//! A sample is known only by the truth values of the *features*, the formulas from which invariants
//! are built. 64 samples form a block, with one machine word for each feature and each row of
//! arguments. So one `&` tests a literal in all 64. The bit of one sample is its *lane*.

use quorate_prover::toolkit::{Block, LANES, Lanes, Meter, SortId, System};

use crate::cube::{Cube, Literal, Variable};
use crate::features::Feature;

/// So many values of a variable are tried in one step of work.
const TESTS_PER_STEP: u64 = 10;

/// The position of one sample in a list of blocks.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    pub(crate) block: usize,
    pub(crate) lane: usize,
}

/// The places of one feature in a block.
struct Places {
    /// The place at which all arguments are 0.
    first: usize,
    /// For each argument, how far the place moves if that argument grows by 1.
    strides: Vec<usize>,
}

/// Where a block has the truths of each feature, for sorts of some sizes.
pub(crate) struct Layout {
    pub(crate) sizes: Vec<usize>,
    features: Vec<Places>,
    meter: Meter,
}

/// An order in which to try values for the variables of some literals.
struct Plan<'l> {
    without_variables: Vec<&'l Literal>,
    stages: Vec<Stage<'l>>,
}

/// One variable, and the literals that can be tested once it has a value.
struct Stage<'l> {
    variable: Variable,
    size: usize,
    literals: Vec<&'l Literal>,
}

impl Layout {
    pub(crate) fn new(
        system: &System,
        features: &[Feature],
        sizes: &[usize],
        meter: &Meter,
    ) -> Self {
        let mut places = Vec::new();
        let mut first = 0;
        for feature in features {
            let mut strides = vec![0; feature.parameters.len()];
            let mut rows = 1;
            for (stride, parameter) in strides.iter_mut().zip(&feature.parameters).rev() {
                *stride = rows;
                rows *= sizes[system.vocabulary.sort_of(*parameter)];
            }
            places.push(Places { first, strides });
            first += rows;
        }
        Self {
            sizes: sizes.to_vec(),
            features: places,
            meter: meter.clone(),
        }
    }

    /// The place of a literal's feature, if the variables have these values.
    pub(crate) fn place(&self, literal: &Literal, values: &[usize]) -> usize {
        let Places { first, strides } = &self.features[literal.feature];
        let mut place = *first;
        for (stride, variable) in strides.iter().zip(&literal.arguments) {
            place += stride * values[*variable];
        }
        place
    }

    /// Those of some lanes of a block in which all literals hold.
    fn holding(
        &self,
        block: &[Lanes],
        mut lanes: Lanes,
        literals: &[&Literal],
        values: &[usize],
    ) -> Lanes {
        for literal in literals {
            let is_true = block[self.place(literal, values)];
            lanes &= if literal.truth { is_true } else { !is_true };
        }
        lanes
    }

    /// The first sample in which a cube is true.
    pub(crate) fn find_cube(&self, blocks: &[Block], cube: &Cube) -> Option<Position> {
        let literals: Vec<&Literal> = cube.literals.iter().collect();
        let mut values = vec![0; cube.sorts.len()];
        self.find(blocks, &cube.sorts, &literals, &mut values)
    }

    /// The first sample in which the literals hold for some values, which it leaves in `values`.
    fn find(
        &self,
        blocks: &[Block],
        sorts: &[SortId],
        literals: &[&Literal],
        values: &mut [usize],
    ) -> Option<Position> {
        let plan = self.plan(sorts, literals);
        let mut tests = 0;
        let found = blocks.iter().enumerate().find_map(|(index, block)| {
            let lanes = self.holding(block, Lanes::MAX, &plan.without_variables, values);
            let lane = self.find_lane(block, lanes, &plan.stages, values, &mut tests)?;
            Some(Position { block: index, lane })
        });
        self.meter.add(tests / TESTS_PER_STEP);
        found
    }

    /// Orders the variables such that the rarest literals are tested first.
    fn plan<'l>(&self, sorts: &[SortId], literals: &[&'l Literal]) -> Plan<'l> {
        let mut without_variables = Vec::new();
        let mut stages: Vec<Stage<'l>> = Vec::new();
        let mut rest = literals.to_vec();
        while !rest.is_empty() {
            let has_value =
                |variable: &Variable| stages.iter().any(|stage| stage.variable == *variable);
            rest.sort_by_key(|literal| {
                let needs_value = !literal.arguments.iter().all(has_value);
                // Most atoms are false, and the atoms precede the quantified features.
                (needs_value, !literal.truth, literal.feature)
            });
            let literal = rest.remove(0);
            for &variable in &literal.arguments {
                if stages.iter().all(|stage| stage.variable != variable) {
                    stages.push(Stage {
                        variable,
                        size: self.sizes[sorts[variable]],
                        literals: Vec::new(),
                    });
                }
            }
            match stages.last_mut() {
                Some(stage) => stage.literals.push(literal),
                None => without_variables.push(literal),
            }
        }
        Plan {
            without_variables,
            stages,
        }
    }

    /// One of some lanes in which the literals of the stages hold, by backtracking over `values`.
    /// Adds the number of values that it has tried to `tests`.
    fn find_lane(
        &self,
        block: &[Lanes],
        lanes: Lanes,
        stages: &[Stage<'_>],
        values: &mut [usize],
        tests: &mut u64,
    ) -> Option<usize> {
        let Some((stage, later)) = stages.split_first() else {
            return (lanes != 0).then(|| lanes.trailing_zeros() as usize);
        };
        (0..stage.size).find_map(|value| {
            values[stage.variable] = value;
            *tests += 1;
            match self.holding(block, lanes, &stage.literals, values) {
                0 => None,
                lanes => self.find_lane(block, lanes, later, values, tests),
            }
        })
    }
}

/// The samples of one instance.
pub(crate) struct Samples {
    pub(crate) layout: Layout,
    pub(crate) blocks: Vec<Block>,
    /// The states that have refuted some cube. They are likely to refute others, and are tried
    /// first.
    useful: Vec<Block>,
    useful_count: usize,
}

impl Samples {
    pub(crate) fn new(layout: Layout) -> Self {
        Self {
            layout,
            blocks: Vec::new(),
            useful: Vec::new(),
            useful_count: 0,
        }
    }

    /// Forgets the useful states, among which are those that were only taken to be reachable.
    pub(crate) fn forget_useful(&mut self) {
        self.useful.clear();
        self.useful_count = 0;
    }

    /// Adds the state in one lane of a block to the useful ones, and returns its position there.
    pub(crate) fn keep(&mut self, block: &[Lanes], lane: usize) -> Position {
        let position = Position {
            block: self.useful_count / LANES,
            lane: self.useful_count % LANES,
        };
        self.useful_count += 1;
        let in_all_lanes = block.iter().map(|word| (word >> lane & 1).wrapping_neg());
        match self.useful.get_mut(position.block) {
            // The lanes that are not yet used hold copies of the block's first state.
            None => self.useful.push(in_all_lanes.collect()),
            Some(words) => {
                let own_lane: Lanes = 1 << position.lane;
                for (word, truth) in words.iter_mut().zip(in_all_lanes) {
                    *word = *word & !own_lane | truth & own_lane;
                }
            }
        }
        position
    }
}

/// One of the useful samples.
pub(crate) struct Witness<'s> {
    samples: &'s Samples,
    position: Position,
}

impl Witness<'_> {
    pub(crate) fn size_of(&self, sort: SortId) -> usize {
        self.samples.layout.sizes[sort]
    }

    pub(crate) fn satisfies(&self, literal: &Literal, values: &[usize]) -> bool {
        let block = &self.samples.useful[self.position.block];
        let word = block[self.samples.layout.place(literal, values)];
        (word >> self.position.lane & 1 == 1) == literal.truth
    }
}

/// A sample of any instance in which the literals hold, for the `values` that it leaves.
pub(crate) fn witness<'s>(
    instances: &'s mut [Samples],
    sorts: &[SortId],
    literals: &[&Literal],
    values: &mut [usize],
) -> Option<Witness<'s>> {
    let among_useful = instances.iter().enumerate().find_map(|(index, samples)| {
        let position = samples
            .layout
            .find(&samples.useful, sorts, literals, values)?;
        Some((index, position))
    });
    if let Some((index, position)) = among_useful {
        let samples = &instances[index];
        return Some(Witness { samples, position });
    }
    for samples in instances {
        if let Some(found) = samples
            .layout
            .find(&samples.blocks, sorts, literals, values)
        {
            let block = samples.blocks[found.block].clone();
            let position = samples.keep(&block, found.lane);
            return Some(Witness { samples, position });
        }
    }
    None
}

/// True if a cube holds in some sample, so that its negation is no invariant.
pub(crate) fn refute(instances: &mut [Samples], cube: &Cube) -> bool {
    let literals: Vec<&Literal> = cube.literals.iter().collect();
    let mut values = vec![0; cube.sorts.len()];
    witness(instances, &cube.sorts, &literals, &mut values).is_some()
}
