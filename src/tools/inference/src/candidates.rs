//! The formulas that the search takes for invariants, and which of them rests on which.
//!
//! The *support* of a candidate is a set of others that keep it true in every step. A candidate is
//! *needed* if a safety property rests on it, through supports. Only those have to be inductive, so
//! a candidate that is true but useless costs little.

use std::ops::{Index, IndexMut, Range};

use crate::cube::Cube;
use crate::features::{Feature, Hazard};

/// The number of a candidate. The first ones are the safety properties and the invariants of the
/// author, in the order of the text. They are *given*, and the others are *found*.
pub(crate) type CandidateId = usize;

#[derive(Default)]
pub(crate) struct Candidate {
    /// The cube (conjunction of literals) that a found candidate forbids, and `None` for a given
    /// one.
    pub(crate) cube: Option<Cube>,
    pub(crate) is_dropped: bool,
    /// True for a given candidate that the prover accepts as the author has written it. The search
    /// may assume it, and need not find a support for it.
    pub(crate) is_settled: bool,
    pub(crate) support: Vec<CandidateId>,
    /// The number of instances, from the first on, in which the support is known to suffice.
    pub(crate) checked: usize,
    /// The hazards (kinds of formula that are hard to decide) that its support must not have, since
    /// the prover has given up on one that did.
    pub(crate) shunned: Vec<Hazard>,
    /// The hazards without which no support was found.
    pub(crate) tolerated: Vec<Hazard>,
}

/// The drawbacks of a found candidate in a support, the gravest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Complexity {
    has_cycle: bool,
    is_existential: bool,
    needs_function: bool,
    length: usize,
    /// The earlier features are the more general ones.
    sum_of_features: usize,
}

pub(crate) struct Candidates<'a> {
    features: &'a [Feature],
    all: Vec<Candidate>,
    given: usize,
}

impl Index<CandidateId> for Candidates<'_> {
    type Output = Candidate;

    fn index(&self, id: CandidateId) -> &Candidate {
        &self.all[id]
    }
}

impl IndexMut<CandidateId> for Candidates<'_> {
    fn index_mut(&mut self, id: CandidateId) -> &mut Candidate {
        &mut self.all[id]
    }
}

impl<'a> Candidates<'a> {
    pub(crate) fn new(features: &'a [Feature], given: usize) -> Self {
        Self {
            features,
            all: (0..given).map(|_| Candidate::default()).collect(),
            given,
        }
    }

    /// All candidates so far, even the dropped ones.
    pub(crate) fn ids(&self) -> Range<CandidateId> {
        0..self.all.len()
    }

    pub(crate) fn given(&self) -> Range<CandidateId> {
        0..self.given
    }

    pub(crate) fn is_given(&self, id: CandidateId) -> bool {
        id < self.given
    }

    /// The candidates that were found, and are not dropped.
    pub(crate) fn found(&self) -> impl Iterator<Item = (CandidateId, &Cube)> {
        let live = self.ids().filter(|id| !self[*id].is_dropped);
        live.filter_map(|id| Some((id, self[id].cube.as_ref()?)))
    }

    /// The cubes of those among some candidates that were found.
    pub(crate) fn cubes(&self, ids: &[CandidateId]) -> impl Iterator<Item = &Cube> {
        ids.iter().filter_map(|id| self[*id].cube.as_ref())
    }

    pub(crate) fn add(&mut self, cube: Cube) {
        self.all.push(Candidate {
            cube: Some(cube),
            ..Candidate::default()
        });
    }

    /// Gives up a candidate. Those that rested on it need a new support.
    pub(crate) fn discard(&mut self, id: CandidateId) {
        self[id].is_dropped = true;
        for user in &mut self.all {
            if user.support.contains(&id) {
                user.support.retain(|other| *other != id);
                user.checked = 0;
            }
        }
    }

    /// The given candidates and all that they rest on, the nearest first.
    pub(crate) fn needed(&self) -> Vec<CandidateId> {
        self.with_supports(self.given().collect())
    }

    /// Some candidates and all that they rest on, the nearest first.
    pub(crate) fn with_supports(&self, mut needed: Vec<CandidateId>) -> Vec<CandidateId> {
        let mut next = 0;
        while let Some(&id) = needed.get(next) {
            for other in &self[id].support {
                if !needed.contains(other) {
                    needed.push(*other);
                }
            }
            next += 1;
        }
        needed
    }

    /// Those among some candidates that are not settled.
    pub(crate) fn unsettled(&self, among: &[CandidateId]) -> Vec<CandidateId> {
        let ids = among.iter().copied();
        ids.filter(|id| !self[*id].is_settled).collect()
    }

    /// Those among some candidates whose support has the candidate `id`.
    pub(crate) fn users(&self, id: CandidateId, among: &[CandidateId]) -> Vec<CandidateId> {
        let is_user = |other: &CandidateId| self[*other].support.contains(&id);
        among.iter().copied().filter(is_user).collect()
    }

    /// The largest subset of some candidates in which each member has a support, and all of it.
    pub(crate) fn self_supporting(&self, mut ids: Vec<CandidateId>) -> Vec<CandidateId> {
        ids.retain(|id| self[*id].checked > 0);
        loop {
            let lacks_support =
                |id: &CandidateId| self[*id].support.iter().any(|other| !ids.contains(other));
            match ids.iter().position(lacks_support) {
                Some(place) => ids.remove(place),
                None => return ids,
            };
        }
    }

    /// Those among some candidates that are not dropped. The given ones come first.
    pub(crate) fn simplest_first(
        &self,
        among: impl IntoIterator<Item = CandidateId>,
    ) -> Vec<CandidateId> {
        let mut live: Vec<CandidateId> = among.into_iter().collect();
        live.retain(|id| !self[*id].is_dropped);
        live.sort_by_key(|id| self[*id].cube.as_ref().map(|cube| self.complexity(cube)));
        live
    }

    fn complexity(&self, cube: &Cube) -> Complexity {
        Complexity {
            has_cycle: cube.has_any(self.features, &[Hazard::Cycle]),
            is_existential: cube.is_existential(self.features),
            needs_function: cube.has_any(self.features, &[Hazard::Function]),
            length: cube.literals.len(),
            sum_of_features: cube.features().sum(),
        }
    }

    /// Those among some candidates that the support of `user` may have, the simplest first.
    pub(crate) fn usable_by(
        &self,
        user: CandidateId,
        among: impl IntoIterator<Item = CandidateId>,
    ) -> Vec<CandidateId> {
        let is_usable = |id: &CandidateId| *id != user && !self.has_any(*id, &self[user].shunned);
        self.simplest_first(among.into_iter().filter(is_usable))
    }

    fn has_any(&self, id: CandidateId, hazards: &[Hazard]) -> bool {
        let cube = self[id].cube.as_ref();
        cube.is_some_and(|cube| cube.has_any(self.features, hazards))
    }

    /// The worst hazard in the support of a candidate that it may be able to do without.
    pub(crate) fn hazard_in_support(&self, id: CandidateId) -> Option<Hazard> {
        let candidate = &self[id];
        Hazard::WORST_FIRST.into_iter().find(|hazard| {
            let has_it = |other: &CandidateId| self.has_any(*other, &[*hazard]);
            !candidate.tolerated.contains(hazard) && candidate.support.iter().any(has_it)
        })
    }

    /// Makes the search find another support for a candidate, without a hazard.
    pub(crate) fn shun(&mut self, id: CandidateId, hazard: Hazard) {
        let candidate = &mut self[id];
        candidate.shunned.push(hazard);
        candidate.support.clear();
        candidate.checked = 0;
    }

    pub(crate) fn forget_hazards(&mut self) {
        for candidate in &mut self.all {
            candidate.shunned.clear();
            candidate.tolerated.clear();
        }
    }
}
