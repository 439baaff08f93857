//! Grows a set of candidate invariants until the safety properties are inductive in some small
//! *instances*, whose sorts have fixed sizes. The *support* of a candidate is the set of others
//! that keep it true. A candidate is *given* if the author has written it, and *needed* if a given
//! one rests on it. *Samples* are states that count as reachable, and a *cube* is a conjunction of
//! literals.
//!
//! A step that breaks a needed candidate begins in some state. If a short cube tells that state
//! from all samples, its negation is a new candidate. If none does, then no set of short invariants
//! can rule out the state after the step either. So that state becomes a sample, and the candidates
//! that it refutes are dropped.

use std::cell::OnceCell;

use fastrand::Rng;
use quorate_prover::Specification;
use quorate_prover::toolkit::{
    self, Block, Formula, RandomRuns, Refutation, Step, System, TooLarge,
};

use crate::budget::Budget;
use crate::candidates::{CandidateId, Candidates};
use crate::cube::Cube;
use crate::features::{Feature, FeatureId, predicates};
use crate::induction::{Induction, Steps};
use crate::learner::{Diagram, Learner};
use crate::samples::{Layout, Samples};
use crate::stop_reason::Stop;

/// An attempt that has tried this many candidates has most likely gone astray among false ones.
/// Each later attempt may try a quarter of all earlier ones more.
const CANDIDATES_PER_ATTEMPT: usize = 100;
/// The most literals of a candidate that outlasts a restart.
const SIMPLE: usize = 3;

/// The number under which the solver knows a cube that is only tried out.
const ON_TRIAL: CandidateId = CandidateId::MAX;

/// An index into [`Search::instances`].
type InstanceId = usize;
/// An index into [`Search::samples`] and [`Search::runs`].
type SampledId = usize;

/// Sizes of the sorts for which the candidates have to be inductive.
struct Instance {
    induction: Induction,
    sampled: SampledId,
}

pub(crate) struct Search<'a> {
    pub(crate) specification: &'a Specification,
    pub(crate) system: &'a System,
    pub(crate) features: &'a [Feature],
    pub(crate) budget: &'a Budget<'a>,
    pub(crate) candidates: Candidates<'a>,
    rng: Rng,
    /// The samples for each choice of sizes so far, and the runs that make more of them.
    samples: Vec<Samples>,
    runs: Vec<RandomRuns<'a>>,
    instances: Vec<Instance>,
    /// A feature (a formula from which invariants are built) that no new candidate may have, until
    /// the next restart.
    omitted: Option<FeatureId>,
    /// True once no invariant without the features in reserve has ruled out some step that breaks a
    /// given candidate.
    uses_reserve: bool,
    /// The number of candidates at the last restart.
    inherited: usize,
    refutation: OnceCell<Refutation>,
}

impl<'a> Search<'a> {
    pub(crate) fn new(
        specification: &'a Specification,
        system: &'a System,
        features: &'a [Feature],
        budget: &'a Budget<'a>,
        seed: u64,
    ) -> Self {
        Self {
            specification,
            system,
            features,
            budget,
            candidates: Candidates::new(features, system.invariants.len()),
            rng: Rng::with_seed(seed),
            samples: Vec::new(),
            runs: Vec::new(),
            instances: Vec::new(),
            omitted: None,
            uses_reserve: false,
            inherited: system.invariants.len(),
            refutation: OnceCell::new(),
        }
    }

    /// Shows the progress, and fails if the search has to end.
    pub(crate) fn tick(&self) -> Result<(), Stop> {
        if self.budget.is_slow() && !self.refutation().broken.is_empty() {
            return Err(Stop::Refuted(self.refutation().broken.clone()));
        }
        if self.budget.is_spent() {
            return Err(Stop::OutOfWork);
        }
        self.budget.tell(|| self.progress());
        Ok(())
    }

    fn progress(&self) -> String {
        let given = self.candidates.given().len();
        let tried = self.candidates.ids().len() - given;
        let needed = self.candidates.needed().len() - given;
        if needed > 0 && self.next_open().is_none() {
            format!("{tried} invariants tried, and the prover checks {needed} of them")
        } else {
            format!("{tried} invariants tried, of which {needed} are needed so far")
        }
    }

    /// The prover's own runs that break a given invariant. They have more nodes than the samples,
    /// and follow the `run` lines of a proof. They take seconds, so a quick search goes without
    /// them.
    pub(crate) fn refutation(&self) -> &Refutation {
        let refute = || toolkit::refute(self.specification, self.system);
        self.refutation.get_or_init(refute)
    }

    /// Makes random runs with these sizes, unless that was done.
    pub(crate) fn sample(&mut self, sizes: &[usize]) -> Result<SampledId, Stop> {
        if let Some(known) = self
            .samples
            .iter()
            .position(|samples| samples.layout.sizes == sizes)
        {
            return Ok(known);
        }
        self.tick()?;
        let predicates = predicates(self.features);
        let seed = self.rng.u64(..);
        let meter = &self.budget.meter;
        let system = self.system;
        let mut runs =
            RandomRuns::new(self.specification, system, &predicates, sizes, seed, meter)?;
        let blocks = runs.sample()?;
        let sampled = self.samples.len();
        let layout = Layout::new(system, self.features, sizes, meter);
        self.samples.push(Samples::new(layout));
        self.runs.push(runs);
        self.add_samples(sampled, blocks);
        Ok(sampled)
    }

    fn add_samples(&mut self, sampled: SampledId, blocks: Vec<Block>) {
        self.drop_refuted(sampled, &blocks);
        self.samples[sampled].blocks.extend(blocks);
    }

    /// Drops the candidates that some states refute, and keeps one such state for each.
    fn drop_refuted(&mut self, sampled: SampledId, blocks: &[Block]) {
        let samples = &mut self.samples[sampled];
        let mut refuted = Vec::new();
        for (id, cube) in self.candidates.found() {
            if let Some(position) = samples.layout.find_cube(blocks, cube) {
                samples.keep(&blocks[position.block], position.lane);
                refuted.push(id);
            }
        }
        for id in refuted {
            self.drop_candidate(id);
        }
    }

    fn drop_candidate(&mut self, id: CandidateId) {
        self.candidates.discard(id);
        for instance in &mut self.instances {
            instance.induction.remove(id);
        }
    }

    /// Demands that the candidates be inductive for these sizes too.
    pub(crate) fn add_instance(&mut self, sizes: &[usize]) -> Result<(), Stop> {
        let sampled = self.sample(sizes)?;
        if !self.has_instance(sizes) {
            let induction = self.new_induction(sizes)?;
            self.instances.push(Instance { induction, sampled });
        }
        Ok(())
    }

    fn has_instance(&self, sizes: &[usize]) -> bool {
        let has_sizes = |instance: &Instance| self.samples[instance.sampled].layout.sizes == sizes;
        self.instances.iter().any(has_sizes)
    }

    /// True if these sizes are new, and have a step that breaks a candidate despite its support.
    pub(crate) fn fails_in(&self, sizes: &[usize], id: CandidateId) -> Result<bool, Stop> {
        self.tick()?;
        if self.has_instance(sizes) {
            return Ok(false);
        }
        let mut induction = self.new_induction(sizes)?;
        let support = &self.candidates[id].support;
        let mut fails_by = |steps| induction.counterexample(id, steps, support).is_some();
        Ok(fails_by(Steps::Init) || fails_by(Steps::AnyAction))
    }

    /// A solver that knows all candidates.
    fn new_induction(&self, sizes: &[usize]) -> Result<Induction, TooLarge> {
        let meter = &self.budget.meter;
        let mut induction = Induction::new(self.system, self.features, sizes, meter)?;
        for (id, cube) in self.candidates.found() {
            induction.add(id, cube);
        }
        Ok(induction)
    }

    /// A needed candidate that lacks a support in some instance. The first instances are the
    /// smallest, so all that can be learned in them is learned there.
    pub(crate) fn next_open(&self) -> Option<CandidateId> {
        let checked = |id: &CandidateId| self.candidates[*id].checked;
        let unsettled = self.candidates.unsettled(&self.candidates.needed());
        let open = unsettled
            .into_iter()
            .filter(|id| checked(id) < self.instances.len());
        open.min_by_key(checked)
    }

    /// Finds a support for a candidate that serves in one more instance, or drops the candidate.
    pub(crate) fn establish(&mut self, id: CandidateId) -> Result<(), Stop> {
        self.tick()?;
        let instance = self.candidates[id].checked;
        let induction = &mut self.instances[instance].induction;
        if let Some(step) = induction.counterexample(id, Steps::Init, &[]) {
            return self.give_in(instance, id, &step);
        }
        // The old support may serve here too. Else one among the needed candidates is best, since
        // it asks for no further work.
        if induction.keeps(id, Steps::AnyAction, &self.candidates[id].support)
            || self.choose_support(id, self.candidates.needed(), instance)?
        {
            self.candidates[id].checked = instance + 1;
            return Ok(());
        }
        loop {
            let all = self.candidates.usable_by(id, self.candidates.ids());
            let induction = &mut self.instances[instance].induction;
            let Some(step) = induction.counterexample(id, Steps::AnyAction, &all) else {
                break;
            };
            self.exclude(instance, id, &step)?;
            // New samples may have refuted the candidate, or its support in an earlier instance.
            if self.candidates[id].is_dropped || self.candidates[id].checked < instance {
                return Ok(());
            }
        }
        if !self.choose_support(id, self.candidates.ids(), instance)? {
            // There is no step and yet no support only if the solver has left a question open.
            return Err(Stop::TooLarge);
        }
        self.candidates[id].checked = instance + 1;
        Ok(())
    }

    /// Finds a support in the first instance for each settled candidate (a given one that the
    /// prover accepts as it is) on which a found one rests. That tells which found ones are true
    /// even if the proof as a whole fails.
    pub(crate) fn support_settled(&mut self) {
        let needed = self.candidates.needed();
        let mut found = needed.clone();
        found.retain(|id| !self.candidates.is_given(*id));
        let mut tried = Vec::new();
        while !self.budget.is_grace_spent() {
            let lacks_support = |id: &CandidateId| {
                let candidate = &self.candidates[*id];
                candidate.is_settled && candidate.checked == 0 && !tried.contains(id)
            };
            let relied_on = self.candidates.with_supports(found.clone());
            let Some(id) = relied_on.into_iter().find(lacks_support) else {
                return;
            };
            tried.push(id);
            let among = self.candidates.usable_by(id, needed.iter().copied());
            let induction = &mut self.instances[0].induction;
            if let Some(support) = least_addition(induction, id, &[], &among, self.budget) {
                self.candidates[id].support = support;
                self.candidates[id].checked = 1;
            }
        }
    }

    /// Gives a candidate a small support `among` some others, for the instances up to `last`.
    /// Returns false, and leaves the old support, if all of them together do not suffice.
    fn choose_support(
        &mut self,
        id: CandidateId,
        among: impl IntoIterator<Item = CandidateId>,
        last: InstanceId,
    ) -> Result<bool, Stop> {
        let among = self.candidates.usable_by(id, among);
        let mut support: Vec<CandidateId> = Vec::new();
        // The largest instance needs the most, and mostly leaves nothing to add for the others.
        for instance in (0..=last).rev() {
            self.tick()?;
            let induction = &mut self.instances[instance].induction;
            let Some(further) = least_addition(induction, id, &support, &among, self.budget) else {
                return Ok(false);
            };
            support.extend(further);
        }
        self.candidates[id].support = support;
        Ok(true)
    }

    /// Adds a candidate that rules out a step which breaks the candidate `id`, or else drops that.
    fn exclude(&mut self, instance: InstanceId, id: CandidateId, step: &Step) -> Result<(), Stop> {
        self.tick()?;
        if self.candidates.ids().len() >= self.inherited * 5 / 4 + CANDIDATES_PER_ATTEMPT {
            return Err(Stop::Stuck);
        }
        // Reachable states that resemble the step refute most of what is short but false. They are
        // many, so only those that turn out to be useful are kept.
        let sampled = self.instances[instance].sampled;
        let near = self.runs[sampled].sample_near(&step.after)?;
        self.drop_refuted(sampled, &near);
        if self.candidates[id].is_dropped {
            return Ok(());
        }
        let lasting = self.samples[sampled].blocks.len();
        self.samples[sampled].blocks.extend(near);
        let learned = self.learn(instance, id, step);
        self.samples[sampled].blocks.truncate(lasting);

        if let Some(cube) = learned {
            let new_id = self.candidates.ids().end;
            for instance in &mut self.instances {
                instance.induction.add(new_id, &cube);
            }
            self.candidates.add(cube);
        } else if let Some(hazard) = self.candidates[id].shunned.pop() {
            // The state may well be unreachable, for a reason that this candidate was not to use.
            self.candidates[id].tolerated.push(hazard);
        } else {
            self.give_in(instance, id, step)?;
        }
        Ok(())
    }

    /// A short cube that is true before a step which breaks `id`, and in no sample.
    fn learn(&mut self, instance: InstanceId, id: CandidateId, step: &Step) -> Option<Cube> {
        let Instance { induction, sampled } = &mut self.instances[instance];
        let shunned = &self.candidates[id].shunned;
        let is_usable = |id: FeatureId, truth| {
            let feature = &self.features[id];
            self.omitted != Some(id)
                && (self.uses_reserve || !feature.is_reserve)
                && !feature.traits(truth).has_any(shunned)
        };
        let before = self.runs[*sampled].observe(&step.before);
        let sizes = &self.samples[*sampled].layout.sizes;
        let state = Diagram::new(self.system, self.features, sizes, &before, is_usable);
        let all = self.candidates.simplest_first(self.candidates.ids());
        // A cube that the others keep false already is the best, since it asks for no further one.
        let mut learner = Learner::new(self.features, &mut self.samples, state);
        learner.learn(&self.budget.meter, &mut |cube| {
            induction.add(ON_TRIAL, cube);
            let is_kept = induction.keeps(ON_TRIAL, Steps::AnyAction, &all);
            induction.remove(ON_TRIAL);
            is_kept
        })
    }

    /// Takes the state after a step for reachable, which drops the candidate that the step breaks.
    fn give_in(&mut self, instance: InstanceId, id: CandidateId, step: &Step) -> Result<(), Stop> {
        if self.candidates.is_given(id) {
            self.uses_reserve = true;
            return Err(Stop::Stuck);
        }
        let sampled = self.instances[instance].sampled;
        let after = self.runs[sampled].observe(&step.after);
        self.drop_refuted(sampled, &[after]);
        Ok(())
    }

    /// Keeps only the simple candidates that are inductive by themselves, forgets all that was
    /// merely assumed, and makes more runs. A search that has gone astray then takes another way.
    /// If the proof of some candidate was `undecided`, that way lacks one of the proof's quantified
    /// features.
    pub(crate) fn restart(&mut self, undecided: Option<CandidateId>) -> Result<(), Stop> {
        self.omitted = undecided.and_then(|id| self.draw_quantified_feature(id));
        let is_simple = |cube: &Cube| {
            cube.literals.len() <= SIMPLE
                && !cube.is_existential(self.features)
                && cube.features().all(|feature| self.omitted != Some(feature))
        };
        let mut found = Vec::new();
        let mut simple = Vec::new();
        for (id, cube) in self.candidates.found() {
            found.push(id);
            if is_simple(cube) {
                simple.push(id);
            }
        }
        let kept = self.candidates.self_supporting(simple);
        for id in found {
            if !kept.contains(&id) {
                self.drop_candidate(id);
            }
        }
        self.inherited = self.candidates.ids().len();
        self.candidates.forget_hazards();
        for sampled in 0..self.samples.len() {
            self.tick()?;
            self.samples[sampled].forget_useful();
            let blocks = self.runs[sampled].sample()?;
            self.add_samples(sampled, blocks);
        }
        Ok(())
    }

    /// One of the quantified features of a candidate and its support, if they have any.
    fn draw_quantified_feature(&mut self, id: CandidateId) -> Option<FeatureId> {
        let proof = [self.candidates[id].support.as_slice(), &[id]].concat();
        let cubes = self.candidates.cubes(&proof);
        let mut features: Vec<FeatureId> = cubes.flat_map(Cube::features).collect();
        features.retain(|feature| matches!(self.features[*feature].body, Formula::Quantified(..)));
        self.rng.choice(features)
    }

    /// Leaves out each candidate that the other needed ones can do without, the most complex first.
    pub(crate) fn minimise(&mut self) -> Result<(), Stop> {
        let mut found = self.candidates.simplest_first(self.candidates.needed());
        found.retain(|id| !self.candidates.is_given(*id));
        for id in found.into_iter().rev() {
            let mut others = self.candidates.needed();
            others.retain(|other| *other != id);
            let users = self.candidates.users(id, &others);
            if self.are_kept_by(&users, &others)? {
                for user in users {
                    self.choose_support(user, others.clone(), self.instances.len() - 1)?;
                }
            }
        }
        Ok(())
    }

    /// True if each of some candidates has a support `among` others, in all instances.
    fn are_kept_by(&mut self, ids: &[CandidateId], among: &[CandidateId]) -> Result<bool, Stop> {
        // The answer is nearly always no, which is quickest to see in the smallest instance.
        for instance in 0..self.instances.len() {
            for &id in ids {
                self.tick()?;
                let usable = self.candidates.usable_by(id, among.iter().copied());
                let induction = &mut self.instances[instance].induction;
                if !induction.keeps(id, Steps::AnyAction, &usable) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// An action that would break the candidate `user` if its support lacked the candidate `id`.
    pub(crate) fn action_that_needs(
        &mut self,
        user: CandidateId,
        id: CandidateId,
    ) -> Option<usize> {
        let mut others = self.candidates[user].support.clone();
        others.retain(|other| *other != id);
        for Instance { induction, .. } in &mut self.instances {
            let breaks = |action: &usize| !induction.keeps(user, Steps::Action(*action), &others);
            let action = (0..self.system.actions.len()).find(breaks);
            if action.is_some() {
                return action;
            }
        }
        None
    }
}

/// Some candidates from `among` that keep `id` true together with `support`, and of which none can
/// be left out, as far as the budget lasts. Returns `None` if all of them do not suffice.
fn least_addition(
    induction: &mut Induction,
    id: CandidateId,
    support: &[CandidateId],
    among: &[CandidateId],
    budget: &Budget<'_>,
) -> Option<Vec<CandidateId>> {
    // The solver names the assumptions that it has used, which are often far fewer than it had.
    let mut used_of = |addition: &[CandidateId]| {
        let mut used = induction.support(id, &[support, addition].concat())?;
        used.retain(|other| !support.contains(other));
        Some(used)
    };
    let mut addition = used_of(&[]).or_else(|| used_of(among))?;
    for doubtful in addition.clone().into_iter().rev() {
        if addition.contains(&doubtful) && !budget.is_grace_spent() {
            let mut fewer = addition.clone();
            fewer.retain(|other| *other != doubtful);
            addition = used_of(&fewer).unwrap_or(addition);
        }
    }
    Some(addition)
}
