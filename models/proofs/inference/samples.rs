//! Reachable states of small instances, and the conjunctions that are false in all of them.

use quorate_proofs::logic::{SortId, System};
use quorate_proofs::runs::circuit::{LANES, Lanes};

use crate::features::{Feature, Hazard, Traits};

/// The claim that a feature has some truth for some variables of a [`Cube`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Literal {
    pub(crate) feature: usize,
    pub(crate) truth: bool,
    pub(crate) arguments: Vec<usize>,
}

impl Literal {
    pub(crate) fn traits<'f>(&self, features: &'f [Feature]) -> &'f Traits {
        features[self.feature].traits(self.truth)
    }
}

/// "For some values of the variables, all literals hold". An invariant is the negation of a cube:
/// its true literals are the premises, and its false ones the conclusions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cube {
    /// The sort of each variable.
    pub(crate) sorts: Vec<SortId>,
    pub(crate) literals: Vec<Literal>,
}

/// The truth of each feature for each row of its arguments, in 64 states.
pub(crate) type Block = Vec<Lanes>;

/// Where a block has the truths of each feature, for sorts of some sizes.
pub(crate) struct Layout {
    pub(crate) sizes: Vec<usize>,
    /// For each feature, the place of its first row, and how far each argument moves from there.
    places: Vec<(usize, Vec<usize>)>,
}

impl Layout {
    pub(crate) fn new(system: &System, features: &[Feature], sizes: &[usize]) -> Self {
        let (mut places, mut first) = (Vec::new(), 0);
        for feature in features {
            let (mut strides, mut rows) = (vec![0; feature.parameters.len()], 1);
            for (stride, parameter) in strides.iter_mut().zip(&feature.parameters).rev() {
                *stride = rows;
                rows *= sizes[system.vocabulary.sort_of(*parameter)];
            }
            places.push((first, strides));
            first += rows;
        }
        let sizes = sizes.to_vec();
        Self { sizes, places }
    }

    /// The place of a literal's feature, if the variables have these values.
    pub(crate) fn place(&self, literal: &Literal, values: &[usize]) -> usize {
        let (first, strides) = &self.places[literal.feature];
        let offsets = strides.iter().zip(&literal.arguments);
        offsets.fold(*first, |place, (stride, it)| place + stride * values[*it])
    }

    /// The states of a block in which a literal holds.
    pub(crate) fn holds(&self, block: &[Lanes], literal: &Literal, values: &[usize]) -> Lanes {
        block[self.place(literal, values)] ^ Lanes::from(!literal.truth).wrapping_neg()
    }

    /// The first block, and a lane in it, in which the literals hold for some `values`.
    pub(crate) fn find(
        &self,
        blocks: &[Block],
        sorts: &[SortId],
        literals: &[&Literal],
        values: &mut [usize],
    ) -> Option<(usize, usize)> {
        let (closed, stages) = self.plan(sorts, literals);
        blocks.iter().enumerate().find_map(|(index, block)| {
            let lanes = closed
                .iter()
                .fold(Lanes::MAX, |all, it| all & self.holds(block, it, values));
            Some((index, self.extend(block, &stages, values, lanes)?))
        })
    }

    /// An order in which to bind the variables, such that the rarest literals are tested first.
    /// Those without variables are returned apart.
    fn plan<'l>(
        &self,
        sorts: &[SortId],
        literals: &[&'l Literal],
    ) -> (Vec<&'l Literal>, Vec<Stage<'l>>) {
        let (mut closed, mut stages) = (Vec::new(), Vec::<Stage<'l>>::new());
        let mut rest = literals.to_vec();
        while !rest.is_empty() {
            let is_bound = |variable: &usize| stages.iter().any(|it| it.variable == *variable);
            // Most atoms are false, and the atoms are the first features.
            rest.sort_by_key(|it| (!it.arguments.iter().all(is_bound), !it.truth, it.feature));
            let literal = rest.remove(0);
            for &variable in &literal.arguments {
                if stages.iter().all(|it| it.variable != variable) {
                    let (size, literals) = (self.sizes[sorts[variable]], Vec::new());
                    stages.push(Stage {
                        variable,
                        size,
                        literals,
                    });
                }
            }
            stages
                .last_mut()
                .map_or(&mut closed, |it| &mut it.literals)
                .push(literal);
        }
        (closed, stages)
    }

    fn extend(
        &self,
        block: &[Lanes],
        stages: &[Stage<'_>],
        values: &mut [usize],
        lanes: Lanes,
    ) -> Option<usize> {
        let Some((stage, rest)) = stages.split_first() else {
            return (lanes != 0).then(|| lanes.trailing_zeros() as usize);
        };
        (0..stage.size).find_map(|value| {
            values[stage.variable] = value;
            let literals = stage.literals.iter();
            match literals.fold(lanes, |all, it| all & self.holds(block, it, values)) {
                0 => None,
                lanes => self.extend(block, rest, values, lanes),
            }
        })
    }
}

/// One variable, and the literals that can be tested once it is bound.
struct Stage<'l> {
    variable: usize,
    size: usize,
    literals: Vec<&'l Literal>,
}

/// States of one instance that no invariant may rule out.
pub(crate) struct Samples {
    pub(crate) layout: Layout,
    pub(crate) blocks: Vec<Block>,
    /// The states that have refuted some cube. They are likely to refute others, and are tried
    /// first.
    pub(crate) useful: Vec<Block>,
    useful_count: usize,
}

/// One of the useful samples.
#[derive(Clone, Copy)]
pub(crate) struct Witness {
    pub(crate) instance: usize,
    pub(crate) block: usize,
    pub(crate) lane: usize,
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

    /// Adds a state to the useful ones, and returns its block and its lane there.
    pub(crate) fn keep(&mut self, block: &[Lanes], lane: usize) -> (usize, usize) {
        let (index, own_lane) = (self.useful_count / LANES, self.useful_count % LANES);
        self.useful_count += 1;
        let spread = block.iter().map(|it| (it >> lane & 1).wrapping_neg());
        match self.useful.get_mut(index) {
            // The lanes that are not yet used hold copies of the block's first state.
            None => self.useful.push(spread.collect()),
            Some(old) => {
                for (old, new) in old.iter_mut().zip(spread) {
                    *old ^= (*old ^ new) & 1 << own_lane;
                }
            }
        }
        (index, own_lane)
    }
}

/// A sample in which the literals hold, for the `values` that it leaves.
pub(crate) fn witness(
    all: &mut [Samples],
    sorts: &[SortId],
    literals: &[&Literal],
    values: &mut [usize],
) -> Option<Witness> {
    for (instance, samples) in all.iter().enumerate() {
        if let Some((block, lane)) = samples
            .layout
            .find(&samples.useful, sorts, literals, values)
        {
            return Some(Witness {
                instance,
                block,
                lane,
            });
        }
    }
    for (instance, samples) in all.iter_mut().enumerate() {
        if let Some((block, lane)) = samples
            .layout
            .find(&samples.blocks, sorts, literals, values)
        {
            let (block, lane) = samples.keep(&samples.blocks[block].clone(), lane);
            return Some(Witness {
                instance,
                block,
                lane,
            });
        }
    }
    None
}

impl Cube {
    /// True if the cube's negation has one of these hazards.
    pub(crate) fn has_any(&self, features: &[Feature], hazards: &[Hazard]) -> bool {
        self.literals
            .iter()
            .any(|it| it.traits(features).has_any(hazards))
    }

    /// True if the cube holds in some sample, so that its negation is no invariant.
    pub(crate) fn is_refuted(&self, samples: &mut [Samples]) -> bool {
        let literals: Vec<&Literal> = self.literals.iter().collect();
        witness(
            samples,
            &self.sorts,
            &literals,
            &mut vec![0; self.sorts.len()],
        )
        .is_some()
    }
}
