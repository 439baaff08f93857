//! Finds a shortest *cube* (conjunction of literals) that is true in one given state, and in no
//! *sample* (a state that counts as reachable). The cube's negation is a candidate invariant.
//!
//! The members of the given state's sorts serve as the variables. So the answer is a subset of the
//! literals that are true there. Each sample in which a subset is true yields a *difference*: the
//! literals that tell the two states apart. The answer must have a literal of each difference,
//! which makes this a hitting set problem whose sets are found as they are needed.
//!
//! Suppose that `vote(n0, v0)`, `!voted(n0)` and `!decided(v0)` are true in the given state.
//!
//! | chosen | a sample in which they hold | its difference |
//! |---|---|---|
//! | nothing | the initial state | `vote(n0, v0)` |
//! | `vote(n0, v0)` | the state after one vote | `!voted(n0)` |
//! | `vote(n0, v0)`, `!voted(n0)` | none | |
//!
//! So the answer is `vote(N, V) & !voted(N)`. Real differences have many literals, and the search
//! backtracks over them.

mod set;

use quorate_prover::toolkit::{Block, Meter, SortId, System, rows};

use crate::cube::{Cube, Literal, Variable};
use crate::features::{Feature, FeatureId};
use crate::samples::{self, Samples};
use set::Set;

/// The most literals of an invariant. One with an "exists" counts twice.
const LENGTH_MAX: usize = 6;
/// Up to this length, an invariant may have a variable that only its conclusions mention. A longer
/// one of that kind is nearly always true only because the sorts are small.
const LOOSE_LENGTH_MAX: usize = 2;
/// The most cubes that are offered to the caller.
const OFFERS_MAX: usize = 3;

// The work is counted in operations on sets of literals.
const WORK_FOR_FIRST: usize = 50_000_000;
const WORK_FOR_FURTHER: usize = 1_000_000;
const WORK_OF_DIFFERENCE: usize = 5_000;
const WORK_OF_OFFER: usize = 50_000;
/// So many such operations are one step on the meter of the search.
const WORK_PER_STEP: usize = 5;

/// An index into [`Learner::literals`].
type LiteralId = usize;
/// An index into [`Learner::demands`].
type DemandId = usize;

/// A test of a cube. If it passes, no better cube is sought.
pub(crate) type Accept<'a> = dyn FnMut(&Cube) -> bool + 'a;

/// A state, as the literals that are true in it. Each member of each sort is a variable.
pub(crate) struct Diagram {
    /// The sort of each variable.
    sorts: Vec<SortId>,
    literals: Vec<Literal>,
}

impl Diagram {
    /// Describes the state that a block has in every lane. A feature appears only with a truth for
    /// which it `is_usable`.
    pub(crate) fn new(
        system: &System,
        features: &[Feature],
        sizes: &[usize],
        state: &Block,
        is_usable: impl Fn(FeatureId, bool) -> bool,
    ) -> Self {
        let mut sorts = Vec::new();
        let mut first_variable = Vec::new();
        for (sort, &size) in sizes.iter().enumerate() {
            first_variable.push(sorts.len());
            sorts.extend(vec![sort; size]);
        }
        let mut literals = Vec::new();
        let mut truths = state.iter().map(|lanes| *lanes != 0);
        for (id, feature) in features.iter().enumerate() {
            let sort_of = |parameter: &usize| system.vocabulary.sort_of(*parameter);
            let columns: Vec<SortId> = feature.parameters.iter().map(sort_of).collect();
            let rows = rows(columns.iter().map(|sort| sizes[*sort]).collect());
            for (row, truth) in rows.zip(&mut truths) {
                if feature.allows(truth) && is_usable(id, truth) {
                    let members = columns.iter().zip(row);
                    let arguments = members.map(|(sort, member)| first_variable[*sort] + member);
                    literals.push(Literal {
                        feature: id,
                        truth,
                        arguments: arguments.collect(),
                    });
                }
            }
        }
        Self { sorts, literals }
    }
}

pub(crate) struct Learner<'a> {
    features: &'a [Feature],
    samples: &'a mut [Samples],
    /// The sort of each variable.
    sorts: Vec<SortId>,
    /// All that is true in the given state.
    literals: Vec<Literal>,
    /// For each variable, the literals that mention it.
    mentions: Vec<Vec<LiteralId>>,
    /// Sets of literals, of which the answer needs one each. The first ones are the [`Company`] of
    /// each variable, which counts only once a literal asks for it. The differences follow.
    demands: Vec<Set>,
    /// The literals without an "exists".
    light: Set,
    chosen: Vec<LiteralId>,
    /// True while the cubes are no longer than [`LOOSE_LENGTH_MAX`].
    is_loose: bool,
    offered: Vec<Cube>,
    work: usize,
    work_max: usize,
}

impl<'a> Learner<'a> {
    pub(crate) fn new(features: &'a [Feature], samples: &'a mut [Samples], state: Diagram) -> Self {
        let Diagram { sorts, literals } = state;
        let mut mentions = vec![Vec::new(); sorts.len()];
        for (variable, mentions) in mentions.iter_mut().enumerate() {
            mentions.extend((0..literals.len()).filter(|id| literals[*id].mentions(variable)));
        }
        let mut demands = Vec::new();
        for company in Company::ALL {
            for variable in 0..sorts.len() {
                demands.push(Set::of(&literals, |literal| {
                    company.is_kept_by(features, literal, variable)
                }));
            }
        }
        Self {
            light: Set::of(&literals, |literal| {
                !literal.traits(features).is_existential
            }),
            features,
            samples,
            sorts,
            literals,
            mentions,
            demands,
            chosen: Vec::new(),
            is_loose: true,
            offered: Vec::new(),
            work: 0,
            work_max: WORK_FOR_FIRST,
        }
    }

    fn demand_for(&self, company: Company, variable: Variable) -> DemandId {
        company as usize * self.sorts.len() + variable
    }

    /// The first cube that is accepted or, if none of a few is, the first of all.
    pub(crate) fn learn(&mut self, meter: &Meter, accept: &mut Accept<'_>) -> Option<Cube> {
        let cube = self.shortest(accept);
        meter.add((self.work / WORK_PER_STEP) as u64);
        cube
    }

    fn shortest(&mut self, accept: &mut Accept<'_>) -> Option<Cube> {
        let first_difference = Company::ALL.len() * self.sorts.len();
        for length in 1..=LENGTH_MAX {
            // An accepted cube may be one literal longer than the shortest.
            let is_last_length = !self.offered.is_empty();
            self.is_loose = length <= LOOSE_LENGTH_MAX;
            let everything = Set::of(&self.literals, |_| true);
            let differences = (first_difference..self.demands.len()).collect();
            if self.extend(length, everything, differences, accept) {
                return self.offered.pop();
            }
            if is_last_length {
                break;
            }
        }
        self.offered.first().cloned()
    }

    /// Adds up to `room` of the `allowed` literals to the chosen ones. Returns true as soon as a
    /// cube is accepted. `unmet` are the demands of which no literal is chosen.
    fn extend(
        &mut self,
        room: usize,
        mut allowed: Set,
        mut unmet: Vec<DemandId>,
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
        while self.work < self.work_max
            && let Some(choice) = choices.first()
        {
            choices.remove(choice);
            // Every subset with this literal is tried now, so the later choices can do without it.
            allowed.remove(choice);
            let known = self.demands.len();
            let still_unmet = self.unmet_after(choice, &unmet);
            let weight = if self.light.contains(choice) { 1 } else { 2 };
            self.chosen.push(choice);
            if self.extend(room - weight, allowed.clone(), still_unmet, accept) {
                return true;
            }
            self.chosen.pop();
            // The new differences came from supersets of the chosen literals, so they have none.
            unmet.extend(known..self.demands.len());
            if room == 1 {
                for difference in &self.demands[known..] {
                    choices.intersect(difference);
                }
            }
        }
        false
    }

    /// The literals of which one has to be chosen next, or `None` if no choice can succeed.
    fn choices(&mut self, room: usize, allowed: &Set, unmet: &[DemandId]) -> Option<Set> {
        let mut demands = unmet.iter().map(|id| &self.demands[*id]);
        let mut choices = allowed.clone();
        let has_any = match room {
            0 => false,
            // The last literal has to meet all demands.
            1 => {
                choices.intersect(&self.light)
                    && demands.all(|demand| {
                        self.work += 1;
                        choices.intersect(demand)
                    })
            }
            // Any demand would do, and the smallest has the fewest branches.
            _ => {
                self.work += unmet.len();
                let smallest = demands.min_by_key(|demand| demand.count_common(allowed))?;
                choices.intersect(smallest)
            }
        };
        has_any.then_some(choices)
    }

    /// The demands that are unmet once one more literal is chosen, with those for its variables.
    fn unmet_after(&mut self, choice: LiteralId, unmet: &[DemandId]) -> Vec<DemandId> {
        self.work += unmet.len() / 4;
        let is_unmet = |id: &DemandId| !self.demands[*id].contains(choice);
        let mut still_unmet: Vec<DemandId> = unmet.iter().copied().filter(is_unmet).collect();
        let literal = &self.literals[choice];
        if let Some(company) = Company::needed_by(self.features, literal, self.is_loose) {
            for &variable in &literal.arguments {
                let id = self.demand_for(company, variable);
                if !self
                    .chosen
                    .iter()
                    .any(|literal| self.demands[id].contains(*literal))
                {
                    still_unmet.push(id);
                }
            }
        }
        still_unmet
    }

    /// The literals that are false in some sample in which the chosen ones hold, if there is one.
    fn difference(&mut self) -> Option<Set> {
        self.work += WORK_OF_DIFFERENCE;
        let chosen: Vec<&Literal> = self.chosen.iter().map(|id| &self.literals[*id]).collect();
        let mut values = vec![0; self.sorts.len()];
        let sample = samples::witness(self.samples, &self.sorts, &chosen, &mut values)?;
        // The other variables may have any values. A small difference rules out more, so each gets
        // the value for which the sample is most like the given state.
        let is_used = |variable| chosen.iter().any(|literal| literal.mentions(variable));
        let mut has_value: Vec<bool> = (0..self.sorts.len()).map(is_used).collect();
        for variable in (0..self.sorts.len()).filter(|variable| !is_used(*variable)) {
            has_value[variable] = true;
            let decided: Vec<&Literal> = self.mentions[variable]
                .iter()
                .map(|id| &self.literals[*id])
                .filter(|literal| literal.arguments.iter().all(|other| has_value[*other]))
                .collect();
            let best = (0..sample.size_of(self.sorts[variable])).min_by_key(|value| {
                values[variable] = *value;
                let is_false = |literal: &&&Literal| !sample.satisfies(literal, &values);
                decided.iter().filter(is_false).count()
            });
            values[variable] = best?;
        }
        Some(Set::of(&self.literals, |literal| {
            !sample.satisfies(literal, &values)
        }))
    }

    /// Offers the chosen literals to the caller. Returns true if it accepts them.
    fn offer(&mut self, accept: &mut Accept<'_>) -> bool {
        let cube = self.generalised();
        if self.offered.is_empty() {
            // A better cube is worth about as much work again as the first one took.
            self.work_max = self.work_max.min(2 * self.work + WORK_FOR_FURTHER);
        }
        self.work += WORK_OF_OFFER;
        if self.offered.contains(&cube) {
            return false;
        }
        let is_accepted = accept(&cube);
        self.offered.push(cube);
        if self.offered.len() == OFFERS_MAX {
            self.work_max = 0;
        }
        is_accepted
    }

    /// The chosen literals, with as many distinct variables as the samples allow. Two uses of one
    /// member may be the same only by accident, since the given state is small.
    fn generalised(&mut self) -> Cube {
        let mut chosen = self.chosen.clone();
        chosen.sort_unstable();
        let mut cube = Cube {
            sorts: self.sorts.clone(),
            literals: chosen.iter().map(|id| self.literals[*id].clone()).collect(),
        };
        let mut is_valid = |split: &Cube| {
            has_company(self.features, split, self.is_loose)
                && !samples::refute(self.samples, split)
        };
        while let Some(split) = cube.splits().into_iter().find(&mut is_valid) {
            cube = split;
        }
        cube.renumber();
        cube
    }
}

/// The kind of literal that must mention the variables of another literal too. This rules out cubes
/// that are short but nearly always false.
#[derive(Clone, Copy)]
enum Company {
    /// A premise or a comparison.
    Binder,
    Any,
}

impl Company {
    const ALL: [Self; 2] = [Self::Binder, Self::Any];

    fn needed_by(features: &[Feature], literal: &Literal, is_loose: bool) -> Option<Self> {
        let feature = &features[literal.feature];
        if feature.is_comparison() && feature.parameters.len() > 1 {
            // A variable that stands alone in a comparison is mostly a roundabout way to say 0, as
            // `N` is in `V <= view(N)`.
            Some(Self::Any)
        } else if is_loose || is_binder(features, literal) {
            None
        } else {
            Some(Self::Binder)
        }
    }

    /// True if a literal is such company for a variable.
    fn is_kept_by(self, features: &[Feature], literal: &Literal, variable: Variable) -> bool {
        literal.mentions(variable)
            && match self {
                Self::Binder => is_binder(features, literal),
                Self::Any => true,
            }
    }
}

fn is_binder(features: &[Feature], literal: &Literal) -> bool {
    literal.truth || features[literal.feature].is_comparison()
}

/// True if each variable of each literal has the company that it needs.
fn has_company(features: &[Feature], cube: &Cube, is_loose: bool) -> bool {
    cube.literals.iter().all(|literal| {
        let Some(company) = Company::needed_by(features, literal, is_loose) else {
            return true;
        };
        literal.arguments.iter().all(|&variable| {
            let mut others = cube.literals.iter().filter(|other| *other != literal);
            others.any(|other| company.is_kept_by(features, other, variable))
        })
    })
}
