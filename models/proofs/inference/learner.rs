//! Finds a shortest cube that is true in one given state, and in no sample.
//!
//! The members of the given state's sorts serve as the variables. So the answer is a subset of the
//! literals that are true there. Each sample in which a subset is true yields a *difference*: the
//! literals that tell the two states apart. The answer must have a literal of each difference,
//! which makes this a hitting set problem whose sets are found as they are needed.

use quorate_proofs::logic::{SortId, System};
use quorate_proofs::runs::instance::rows;

use crate::features::Feature;
use crate::samples::{Block, Cube, Literal, Samples, witness};

/// The most literals of an invariant. One with an "exists" counts twice.
const LENGTH_MAX: usize = 6;
/// Up to this length, an invariant may have a variable that only its conclusions mention. A longer
/// one of that kind is nearly always true only because the sorts are small.
const LOOSE_LENGTH_MAX: usize = 2;
/// The most cubes that are offered to the caller.
const OFFERS_MAX: usize = 3;

// The work is counted in operations on sets of literals.
const WORK_FOR_FIRST: isize = 50_000_000;
const WORK_FOR_FURTHER: isize = 1_000_000;
const WORK_OF_DIFFERENCE: isize = 5_000;
const WORK_OF_OFFER: isize = 50_000;

/// A set of indices into [`Learner::literals`].
#[derive(Clone)]
struct Set(Vec<u64>);

impl Set {
    fn of(members: impl Iterator<Item = bool>) -> Self {
        let mut words = Vec::new();
        for (index, is_member) in members.enumerate() {
            words.resize(index / 64 + 1, 0);
            words[index / 64] |= u64::from(is_member) << (index % 64);
        }
        Self(words)
    }

    fn contains(&self, index: usize) -> bool {
        self.0[index / 64] >> (index % 64) & 1 == 1
    }

    fn remove(&mut self, index: usize) {
        self.0[index / 64] &= !(1 << (index % 64));
    }

    fn first(&self) -> Option<usize> {
        let word = self.0.iter().position(|it| *it != 0)?;
        Some(64 * word + self.0[word].trailing_zeros() as usize)
    }

    fn count_common(&self, other: &Self) -> u32 {
        self.0
            .iter()
            .zip(&other.0)
            .map(|(a, b)| (a & b).count_ones())
            .sum()
    }

    /// Keeps only the members of `other`. Returns true if any are left.
    fn intersect(&mut self, other: &Self) -> bool {
        let mut left = 0;
        for (word, other) in self.0.iter_mut().zip(&other.0) {
            *word &= other;
            left |= *word;
        }
        left != 0
    }
}

/// Says whether a cube is good enough to end the search for a better one.
pub(crate) type Accept<'a> = dyn FnMut(&Cube) -> bool + 'a;

pub(crate) struct Learner<'a> {
    features: &'a [Feature],
    samples: &'a mut [Samples],
    /// The sort of each variable.
    sorts: Vec<SortId>,
    /// All that is true in the given state.
    literals: Vec<Literal>,
    /// For each variable, the literals that mention it.
    mentions: Vec<Vec<usize>>,
    /// For each variable, the literals that may bind it. Then, for each variable, the literals that
    /// mention it. Then the differences.
    demands: Vec<Set>,
    /// The literals of weight 1, and the others.
    light: Set,
    heavy: Set,
    chosen: Vec<usize>,
    is_loose: bool,
    offered: Vec<Cube>,
    work_left: isize,
}

impl<'a> Learner<'a> {
    /// `state` is a block of the instance with this index, and has the given state in every lane.
    /// The answer has a feature only with a truth for which it `is_usable`.
    pub(crate) fn new(
        system: &System,
        features: &'a [Feature],
        is_usable: &dyn Fn(usize, bool) -> bool,
        samples: &'a mut [Samples],
        instance: usize,
        state: &Block,
    ) -> Self {
        let sizes = &samples[instance].layout.sizes;
        let sorts: Vec<SortId> = (0..sizes.len())
            .flat_map(|it| vec![it; sizes[it]])
            .collect();
        let variable = |sort: SortId, member: usize| sizes[..sort].iter().sum::<usize>() + member;
        let (mut literals, mut truths) = (Vec::new(), state.iter().map(|it| *it != 0));
        for (feature, it) in features.iter().enumerate() {
            let columns = it
                .parameters
                .iter()
                .map(|it| system.vocabulary.sort_of(*it));
            let rows = rows(columns.clone().map(|sort| sizes[sort]).collect());
            let is_allowed =
                |(_, truth): &(_, bool)| it.allows(*truth) && is_usable(feature, *truth);
            for (row, truth) in rows.zip(&mut truths).filter(is_allowed) {
                let arguments = columns
                    .clone()
                    .zip(row)
                    .map(|(sort, it)| variable(sort, it));
                literals.push(Literal {
                    feature,
                    truth,
                    arguments: arguments.collect(),
                });
            }
        }
        let (mut mentions, mut demands) = (Vec::new(), Vec::new());
        for variable in 0..sorts.len() {
            let has_it = |literal: &Literal| literal.arguments.contains(&variable);
            mentions.push(
                (0..literals.len())
                    .filter(|it| has_it(&literals[*it]))
                    .collect(),
            );
            demands.push(Set::of(
                literals.iter().map(|it| has_it(it) && binds(features, it)),
            ));
        }
        for variable in 0..sorts.len() {
            demands.push(Set::of(
                literals.iter().map(|it| it.arguments.contains(&variable)),
            ));
        }
        let is_light = || {
            literals
                .iter()
                .map(|it| !it.traits(features).is_existential)
        };
        Self {
            light: Set::of(is_light()),
            heavy: Set::of(is_light().map(|it| !it)),
            features,
            samples,
            sorts,
            literals,
            mentions,
            demands,
            chosen: Vec::new(),
            is_loose: true,
            offered: Vec::new(),
            work_left: WORK_FOR_FIRST,
        }
    }

    /// The first cube that is accepted or, if none of a few is, the first of all.
    pub(crate) fn learn(mut self, accept: &mut Accept<'_>) -> Option<Cube> {
        for length in 1..=LENGTH_MAX {
            // An accepted cube may be one literal longer than the shortest.
            let is_last = !self.offered.is_empty();
            self.is_loose = length <= LOOSE_LENGTH_MAX;
            let everything = Set::of(self.literals.iter().map(|_| true));
            let differences = (2 * self.sorts.len()..self.demands.len()).collect();
            if self.extend(length, everything, differences, accept) {
                return self.offered.pop();
            }
            if is_last {
                break;
            }
        }
        self.offered.into_iter().next()
    }

    /// Adds up to `room` of the `allowed` literals to the chosen ones, until a cube is accepted.
    /// `unmet` are the demands of which no literal is chosen.
    fn extend(
        &mut self,
        room: usize,
        mut allowed: Set,
        mut unmet: Vec<usize>,
        accept: &mut Accept<'_>,
    ) -> bool {
        if unmet.is_empty() {
            let Some(difference) = self.difference() else {
                return self.offer(accept);
            };
            unmet.push(self.demands.len());
            self.demands.push(difference);
        }
        let Some(mut choices) = self.choices(room, &allowed, &unmet) else {
            return false;
        };
        while let Some(choice) = choices.first().filter(|_| self.work_left > 0) {
            choices.remove(choice);
            // Every subset with this literal is tried now, so the later choices can do without it.
            allowed.remove(choice);
            self.chosen.push(choice);
            let known = self.demands.len();
            let rest = self.still_unmet(&unmet, choice);
            if self.extend(
                room - 1 - usize::from(self.heavy.contains(choice)),
                allowed.clone(),
                rest,
                accept,
            ) {
                return true;
            }
            self.chosen.pop();
            // The new differences came from supersets of the chosen literals, so they have none.
            unmet.extend(known..self.demands.len());
            for demand in self.demands[known..].iter().filter(|_| room == 1) {
                choices.intersect(demand);
            }
        }
        false
    }

    /// The literals of which one has to be chosen next.
    fn choices(&mut self, room: usize, allowed: &Set, unmet: &[usize]) -> Option<Set> {
        let mut demands = unmet.iter().map(|it| &self.demands[*it]);
        let mut choices = allowed.clone();
        let has_any = match room {
            0 => false,
            // The last literal has to meet all demands.
            1 => {
                choices.intersect(&self.light)
                    && demands.all(|demand| {
                        self.work_left -= 1;
                        choices.intersect(demand)
                    })
            }
            _ => {
                self.work_left -= unmet.len().cast_signed();
                choices.intersect(demands.min_by_key(|it| it.count_common(allowed))?)
            }
        };
        has_any.then_some(choices)
    }

    /// The demands that are unmet once a literal is chosen, with those for its new variables.
    fn still_unmet(&mut self, unmet: &[usize], choice: usize) -> Vec<usize> {
        self.work_left -= unmet.len().cast_signed() / 4;
        let rest = unmet
            .iter()
            .filter(|it| !self.demands[**it].contains(choice));
        let (literal, earlier) = (
            &self.literals[choice],
            &self.chosen[..self.chosen.len() - 1],
        );
        let needs = literal.arguments.iter().filter_map(|variable| {
            Some(match company(self.features, literal, self.is_loose)? {
                Company::Binder => *variable,
                Company::Any => self.sorts.len() + variable,
            })
        });
        let is_met = |demand: &usize| earlier.iter().any(|it| self.demands[*demand].contains(*it));
        rest.copied()
            .chain(needs.filter(|it| !is_met(it)))
            .collect()
    }

    /// The literals that are false in some sample in which the chosen ones hold, if there is one.
    fn difference(&mut self) -> Option<Set> {
        self.work_left -= WORK_OF_DIFFERENCE;
        let chosen: Vec<&Literal> = self.chosen.iter().map(|it| &self.literals[*it]).collect();
        let mut values = vec![0; self.sorts.len()];
        let found = witness(self.samples, &self.sorts, &chosen, &mut values)?;
        let samples = &self.samples[found.instance];
        let is_false = |literal: &Literal, values: &[usize]| {
            samples
                .layout
                .holds(&samples.useful[found.block], literal, values)
                >> found.lane
                & 1
                == 0
        };
        // The other variables may have any values. A small difference rules out more, so each gets
        // the value for which the sample is most like the given state.
        let is_used = |variable| chosen.iter().any(|it| it.arguments.contains(&variable));
        let mut has_value: Vec<bool> = (0..self.sorts.len()).map(is_used).collect();
        for variable in (0..self.sorts.len()).filter(|it| !is_used(*it)) {
            has_value[variable] = true;
            let mentions = self.mentions[variable].iter().map(|it| &self.literals[*it]);
            let decided = mentions.filter(|it| it.arguments.iter().all(|it| has_value[*it]));
            let decided: Vec<&Literal> = decided.collect();
            let best = (0..samples.layout.sizes[self.sorts[variable]]).min_by_key(|value| {
                values[variable] = *value;
                decided.iter().filter(|it| is_false(it, &values)).count()
            });
            values[variable] = best?;
        }
        Some(Set::of(
            self.literals.iter().map(|it| is_false(it, &values)),
        ))
    }

    /// Offers the chosen literals to the caller, who may accept them.
    fn offer(&mut self, accept: &mut Accept<'_>) -> bool {
        let cube = self.generalised();
        if self.offered.is_empty() {
            let spent = WORK_FOR_FIRST - self.work_left;
            self.work_left = self.work_left.min(spent + WORK_FOR_FURTHER);
        }
        self.work_left -= WORK_OF_OFFER;
        if self.offered.contains(&cube) {
            return false;
        }
        let is_accepted = accept(&cube);
        self.offered.push(cube);
        if self.offered.len() == OFFERS_MAX {
            self.work_left = 0;
        }
        is_accepted
    }

    /// The chosen literals, with as many distinct variables as the samples allow. Two uses of one
    /// member may be the same only by accident, since the given state is small.
    fn generalised(&mut self) -> Cube {
        let mut chosen = self.chosen.clone();
        chosen.sort_unstable();
        let literals = chosen.iter().map(|it| self.literals[*it].clone()).collect();
        let mut cube = Cube {
            sorts: self.sorts.clone(),
            literals,
        };
        let (features, is_loose) = (self.features, self.is_loose);
        let mut is_valid =
            |it: &Cube| is_connected(features, it, is_loose) && !it.is_refuted(self.samples);
        while let Some(wider) = splits(&cube).into_iter().find(&mut is_valid) {
            cube = wider;
        }
        // Equal cubes become identical if the variables are numbered in the order of their use.
        let mut used = Vec::new();
        for variable in cube.literals.iter_mut().flat_map(|it| &mut it.arguments) {
            if !used.contains(variable) {
                used.push(*variable);
            }
            *variable = used.iter().take_while(|it| *it != variable).count();
        }
        cube.sorts = used.iter().map(|it| cube.sorts[*it]).collect();
        cube
    }
}

/// The kind of literal that must mention a variable too.
enum Company {
    /// A premise or a comparison.
    Binder,
    Any,
}

/// The company that the variables of a literal need. A variable that stands alone in a comparison
/// is mostly a roundabout way to say 0, as `N` is in `V <= view(N)`.
fn company(features: &[Feature], literal: &Literal, is_loose: bool) -> Option<Company> {
    let feature = &features[literal.feature];
    if feature.is_comparison() && feature.parameters.len() > 1 {
        return Some(Company::Any);
    }
    (!binds(features, literal) && !is_loose).then_some(Company::Binder)
}

fn binds(features: &[Feature], literal: &Literal) -> bool {
    literal.truth || features[literal.feature].is_comparison()
}

/// True if each variable of each literal has the company that it needs.
fn is_connected(features: &[Feature], cube: &Cube, is_loose: bool) -> bool {
    cube.literals.iter().all(|literal| {
        literal.arguments.iter().all(|variable| {
            let others = cube.literals.iter().filter(|it| *it != literal);
            let mut others = others.filter(|it| it.arguments.contains(variable));
            match company(features, literal, is_loose) {
                Some(Company::Binder) => others.any(|it| binds(features, it)),
                Some(Company::Any) => others.next().is_some(),
                None => true,
            }
        })
    })
}

/// The cubes in which some of the uses of one variable are a new variable.
fn splits(cube: &Cube) -> Vec<Cube> {
    let mut splits = Vec::new();
    for (variable, sort) in cube.sorts.iter().enumerate() {
        let uses = cube.literals.iter().flat_map(|it| &it.arguments);
        let count = uses.filter(|it| **it == variable).count();
        // The last use keeps the old variable, so that no split is made twice.
        for subset in 1..1_usize << count.saturating_sub(1) {
            let mut wider = cube.clone();
            let uses = wider.literals.iter_mut().flat_map(|it| &mut it.arguments);
            for (place, used) in uses.filter(|it| **it == variable).enumerate() {
                if subset >> place & 1 == 1 {
                    *used = cube.sorts.len();
                }
            }
            wider.sorts.push(*sort);
            splits.push(wider);
        }
    }
    splits
}
