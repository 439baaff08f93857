//! Grows a set of invariants until the promises are inductive in some small instances.
//!
//! A step that breaks a needed invariant begins in some state. If a short cube tells that state
//! from all samples, its negation is a new candidate. If none does, then no set of short invariants
//! can rule out the state after the step either. So that state becomes a sample, and the candidates
//! that it refutes are dropped.
//!
//! The *support* of a candidate is a set of others that keep it true in every step. A candidate is
//! *needed* if a promise rests on it, through supports. Only those have to be inductive, so a
//! candidate that is true but useless costs little.

use std::cell::OnceCell;
use std::time::Duration;

use fastrand::Rng;
use quorate_proofs::Failure;
use quorate_proofs::logic::{Formula, System};
use quorate_proofs::runs::instance::TooLarge;
use quorate_proofs::runs::refute;
use quorate_proofs::source::Source;

use crate::clock::Clock;
use crate::features::{Feature, Hazard};
use crate::induction::{CandidateId, Induction, Step, Steps};
use crate::learner::Learner;
use crate::sampler::Sampler;
use crate::samples::{Block, Cube, Layout, Literal, Samples};

/// An attempt that has tried this many candidates has most likely gone astray among false ones.
/// Each later attempt may try a quarter of all earlier ones more.
const CANDIDATES_PER_ATTEMPT: usize = 100;
/// The most literals of a candidate that outlasts a restart.
const SIMPLE: usize = 3;

/// The number under which the solver knows a cube that is only tried out.
const ON_TRIAL: CandidateId = CandidateId::MAX;

/// A formula that is taken for an invariant. The first ones are the promises and the invariants of
/// the author, which are *given*.
pub(crate) struct Candidate {
    /// The conjunction that the invariant forbids, or `None` if the invariant is given.
    pub(crate) cube: Option<Cube>,
    is_dropped: bool,
    /// The other candidates that keep this one true, in the first `checked` instances.
    pub(crate) support: Vec<CandidateId>,
    checked: usize,
    /// The hazards that its support must not have, since the prover has given up on one that did.
    shunned: Vec<Hazard>,
    /// The hazards without which no support was found.
    tolerated: Vec<Hazard>,
}

impl Candidate {
    fn new(cube: Option<Cube>) -> Self {
        Self {
            cube,
            is_dropped: false,
            support: Vec::new(),
            checked: 0,
            shunned: Vec::new(),
            tolerated: Vec::new(),
        }
    }
}

/// The reason why a search ends without a proof.
pub(crate) enum Stop {
    /// Runs break a promise, or an invariant of the author.
    Refuted(Vec<Failure>),
    /// No short invariant rules out some step that breaks a given one, or only ever more false
    /// ones.
    Stuck,
    /// The prover cannot decide whether this candidate stays true, or else the proof as a whole.
    Undecided(Option<CandidateId>),
    /// All invariants are accepted, but a lemma of the author is not.
    Lemma,
    /// An instance is too large to build, or a question about it is too hard for the solver.
    TooLarge,
    OutOfTime,
}

impl Stop {
    /// The reason in words, as a clause.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Refuted(_) => "a run breaks what was to be proved",
            Self::Stuck => "it found no short invariants that rule out all bad steps",
            Self::Undecided(_) => "the prover could not decide what holds in small clusters",
            Self::Lemma => "a lemma fails, and the search seeks no invariants for lemmas",
            Self::TooLarge => "even small clusters are too much for the SAT solver",
            Self::OutOfTime => "it ran out of time (see `--seconds`)",
        }
    }
}

impl From<TooLarge> for Stop {
    fn from(_: TooLarge) -> Self {
        Self::TooLarge
    }
}

impl From<Box<Failure>> for Stop {
    fn from(failure: Box<Failure>) -> Self {
        Self::Refuted(vec![*failure])
    }
}

/// Sizes of the sorts for which the invariants have to be inductive.
struct Instance {
    induction: Induction,
    /// An index into [`Search::samples`].
    sampled: usize,
}

pub(crate) struct Search<'a> {
    source: &'a Source,
    pub(crate) system: &'a System,
    pub(crate) features: &'a [Feature],
    pub(crate) clock: &'a Clock<'a>,
    rng: Rng,
    /// The samples for each choice of sizes so far, and what makes more of them.
    samples: Vec<Samples>,
    samplers: Vec<Sampler<'a>>,
    instances: Vec<Instance>,
    /// A feature that no new candidate may have, until the next restart.
    omitted: Option<usize>,
    /// The number of candidates at the last restart.
    inherited: usize,
    refutation: OnceCell<Vec<Failure>>,
    pub(crate) candidates: Vec<Candidate>,
}

impl<'a> Search<'a> {
    pub(crate) fn new(
        source: &'a Source,
        system: &'a System,
        features: &'a [Feature],
        clock: &'a Clock<'a>,
        seed: u64,
    ) -> Self {
        Self {
            source,
            system,
            features,
            clock,
            rng: Rng::with_seed(seed),
            samples: Vec::new(),
            samplers: Vec::new(),
            instances: Vec::new(),
            omitted: None,
            inherited: system.invariants.len(),
            refutation: OnceCell::new(),
            candidates: system
                .invariants
                .iter()
                .map(|_| Candidate::new(None))
                .collect(),
        }
    }

    /// Shows the progress, and fails if the search has to end.
    pub(crate) fn tick(&self) -> Result<(), Stop> {
        if self.clock.is_slow() && !self.refutation().is_empty() {
            return Err(Stop::Refuted(self.refutation().to_vec()));
        }
        if self.clock.is_up() {
            return Err(Stop::OutOfTime);
        }
        self.clock.tell(|| {
            let (needed, given) = (self.needed(), self.system.invariants.len());
            let (tried, found) = (self.candidates.len() - given, needed.len() - given);
            if found > 0 && needed.iter().all(|it| self.is_checked(*it)) {
                format!("{tried} invariants tried, and the prover checks {found} of them")
            } else {
                format!("{tried} invariants tried, of which {found} are needed so far")
            }
        });
        Ok(())
    }

    /// The prover's own runs that break a given invariant. They have more nodes than the samples,
    /// and follow the `run` lines of a proof. They take seconds, so a quick search goes without
    /// them.
    pub(crate) fn refutation(&self) -> &[Failure] {
        self.refutation
            .get_or_init(|| refute(self.source, self.system))
    }

    /// Makes random runs with these sizes, unless that was done. Returns the index of their
    /// samples.
    pub(crate) fn sample(&mut self, sizes: &[usize]) -> Result<usize, Stop> {
        if let Some(index) = self.samples.iter().position(|it| it.layout.sizes == sizes) {
            return Ok(index);
        }
        self.tick()?;
        let rng = self.rng.fork();
        let mut sampler = Sampler::new(self.source, self.system, self.features, sizes, rng)?;
        let (blocks, index) = (sampler.sample()?, self.samples.len());
        let layout = Layout::new(self.system, self.features, sizes);
        self.samples.push(Samples::new(layout));
        self.samplers.push(sampler);
        self.add_samples(index, blocks);
        Ok(index)
    }

    fn add_samples(&mut self, sampled: usize, blocks: Vec<Block>) {
        self.drop_refuted(sampled, &blocks);
        self.samples[sampled].blocks.extend(blocks);
    }

    /// Demands that the invariants be inductive for these sizes too.
    pub(crate) fn add_instance(&mut self, sizes: &[usize]) -> Result<(), Stop> {
        let sampled = self.sample(sizes)?;
        if let Some(induction) = self.new_induction(sizes)? {
            self.instances.push(Instance { induction, sampled });
        }
        Ok(())
    }

    /// True if these sizes are new, and have a step that breaks a candidate despite its support.
    pub(crate) fn fails_in(&self, sizes: &[usize], id: CandidateId) -> Result<bool, Stop> {
        self.tick()?;
        Ok(self.new_induction(sizes)?.is_some_and(|mut induction| {
            let support = &self.candidates[id].support;
            let mut steps = [Steps::Init, Steps::AnyAction].into_iter();
            steps.any(|steps| induction.counterexample(id, steps, support).is_some())
        }))
    }

    /// A solver that knows all candidates, or `None` if an instance has these sizes already.
    fn new_induction(&self, sizes: &[usize]) -> Result<Option<Induction>, TooLarge> {
        if self
            .instances
            .iter()
            .any(|it| self.samples[it.sampled].layout.sizes == sizes)
        {
            return Ok(None);
        }
        let mut induction = Induction::new(self.system, self.features, sizes)?;
        induction.set_deadline(self.clock.deadline(Duration::ZERO));
        for (id, cube) in self.cubes() {
            induction.add(id, cube);
        }
        Ok(Some(induction))
    }

    /// The candidates that were found, and are not dropped.
    fn cubes(&self) -> impl Iterator<Item = (CandidateId, &Cube)> {
        let live = self
            .candidates
            .iter()
            .enumerate()
            .filter(|it| !it.1.is_dropped);
        live.filter_map(|(id, it)| Some((id, it.cube.as_ref()?)))
    }

    /// The given invariants and all that they rest on, the nearest first.
    pub(crate) fn needed(&self) -> Vec<CandidateId> {
        let mut needed: Vec<CandidateId> = (0..self.system.invariants.len()).collect();
        let mut next = 0;
        while let Some(&id) = needed.get(next) {
            for other in &self.candidates[id].support {
                if !needed.contains(other) {
                    needed.push(*other);
                }
            }
            next += 1;
        }
        needed
    }

    fn is_checked(&self, id: CandidateId) -> bool {
        self.candidates[id].checked == self.instances.len()
    }

    /// The largest set among some candidates in which each member has a support, and all of it.
    pub(crate) fn self_supporting(&self, mut ids: Vec<CandidateId>) -> Vec<CandidateId> {
        ids.retain(|id| self.candidates[*id].checked > 0);
        loop {
            let is_supported = |id: &CandidateId| {
                self.candidates[*id]
                    .support
                    .iter()
                    .all(|it| ids.contains(it))
            };
            let Some(place) = ids.iter().position(|id| !is_supported(id)) else {
                return ids;
            };
            ids.remove(place);
        }
    }

    /// Makes the given invariants inductive in all instances. The first instances are the smallest,
    /// so all that can be learned in them is learned there.
    pub(crate) fn run(&mut self) -> Result<(), Stop> {
        loop {
            let open = self.needed().into_iter().filter(|it| !self.is_checked(*it));
            match open.min_by_key(|it| self.candidates[*it].checked) {
                Some(id) => self.establish(id)?,
                None => return Ok(()),
            }
        }
    }

    /// Finds a support for a candidate that serves in one more instance, or drops the candidate.
    fn establish(&mut self, id: CandidateId) -> Result<(), Stop> {
        self.tick()?;
        let Candidate {
            support, checked, ..
        } = &self.candidates[id];
        let (instance, induction) = (*checked, &mut self.instances[*checked].induction);
        if let Some(step) = induction.counterexample(id, Steps::Init, &[]) {
            return self.give_in(instance, id, &step);
        }
        let mut support = induction
            .support(id, Steps::AnyAction, support)
            .map(|_| support.clone());
        let largest_first = (0..=instance).rev();
        if support.is_none() {
            // A support among the candidates that are needed anyway asks for no further work.
            support = self.least_support(id, &self.needed(), largest_first.clone())?;
        }
        while support.is_none() {
            let all = self.usable(id, 0..self.candidates.len());
            let induction = &mut self.instances[instance].induction;
            let Some(step) = induction.counterexample(id, Steps::AnyAction, &all) else {
                support = self.least_support(id, &all, largest_first)?;
                break;
            };
            self.exclude(instance, id, &step)?;
            let candidate = &self.candidates[id];
            if candidate.is_dropped || candidate.checked < instance {
                return Ok(());
            }
        }
        // There is no step and yet no support only if the solver has left a question open.
        self.candidates[id].support = support.ok_or(if self.clock.is_up() {
            Stop::OutOfTime
        } else {
            Stop::TooLarge
        })?;
        self.candidates[id].checked = instance + 1;
        Ok(())
    }

    /// The candidates among these that are not dropped, in the order in which they are preferred.
    fn simplest_first(&self, ids: impl IntoIterator<Item = CandidateId>) -> Vec<CandidateId> {
        let live = ids
            .into_iter()
            .filter(|it| !self.candidates[*it].is_dropped);
        let mut live: Vec<CandidateId> = live.collect();
        live.sort_by_key(|id| {
            let cube = self.candidates[*id].cube.as_ref()?;
            let features: usize = cube.literals.iter().map(|it| it.feature).sum();
            let is_existential = cube
                .literals
                .iter()
                .any(|it| it.traits(self.features).is_existential);
            let has = |hazard| cube.has_any(self.features, &[hazard]);
            Some((
                has(Hazard::Cycle),
                is_existential,
                has(Hazard::Function),
                cube.literals.len(),
                features,
            ))
        });
        live
    }

    /// The candidates among these that the support of `id` may have, the preferred ones first.
    fn usable(
        &self,
        id: CandidateId,
        among: impl IntoIterator<Item = CandidateId>,
    ) -> Vec<CandidateId> {
        let shunned = &self.candidates[id].shunned;
        self.simplest_first(
            among
                .into_iter()
                .filter(|it| *it != id && !self.has_any(*it, shunned)),
        )
    }

    fn has_any(&self, id: CandidateId, hazards: &[Hazard]) -> bool {
        self.candidates[id]
            .cube
            .as_ref()
            .is_some_and(|it| it.has_any(self.features, hazards))
    }

    /// A few of the candidates `among` that keep one true in these instances, or `None` if all of
    /// them together do not. Each instance adds only what those before it have left necessary.
    fn least_support(
        &mut self,
        id: CandidateId,
        among: &[CandidateId],
        instances: impl Iterator<Item = usize>,
    ) -> Result<Option<Vec<CandidateId>>, Stop> {
        let among = self.usable(id, among.iter().copied());
        let mut support: Vec<CandidateId> = Vec::new();
        for instance in instances {
            self.tick()?;
            let induction = &mut self.instances[instance].induction;
            let mut needs_of = |further: &[CandidateId]| {
                let mut used =
                    induction.support(id, Steps::AnyAction, &[&support, further].concat())?;
                used.retain(|it| !support.contains(it));
                Some(used)
            };
            let Some(mut further) = needs_of(&[]).or_else(|| needs_of(&among)) else {
                return Ok(None);
            };
            for other in further.clone().into_iter().rev() {
                if further.contains(&other) {
                    let fewer: Vec<_> = further.iter().copied().filter(|it| *it != other).collect();
                    further = needs_of(&fewer).unwrap_or(further);
                }
            }
            support.extend(further);
        }
        Ok(Some(support))
    }

    /// Adds a candidate that rules out a step which breaks the candidate `id`, or else drops that.
    fn exclude(&mut self, instance: usize, id: CandidateId, step: &Step) -> Result<(), Stop> {
        self.tick()?;
        if self.candidates.len() >= self.inherited * 5 / 4 + CANDIDATES_PER_ATTEMPT {
            return Err(Stop::Stuck);
        }
        let sampled = self.instances[instance].sampled;
        // Reachable states that resemble the step refute most of what is short but false. They are
        // many, so only those that the learner finds useful are kept.
        let lasting = self.samples[sampled].blocks.len();
        let near = self.samplers[sampled].sample_near(&step.after)?;
        self.add_samples(sampled, near);
        let is_dropped = self.candidates[id].is_dropped;
        let learned = (!is_dropped).then(|| self.learn(instance, id, step));
        self.samples[sampled].blocks.truncate(lasting);
        match learned {
            Some(Some(cube)) => {
                for instance in &mut self.instances {
                    instance.induction.add(self.candidates.len(), &cube);
                }
                self.candidates.push(Candidate::new(Some(cube)));
                Ok(())
            }
            Some(None) => {
                let candidate = &mut self.candidates[id];
                // The state may well be unreachable, for a reason that this candidate must not use.
                let Some(hazard) = candidate.shunned.pop() else {
                    return self.give_in(instance, id, step);
                };
                candidate.tolerated.push(hazard);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// A short cube that is true before a step which breaks `id`, and in no sample.
    fn learn(&mut self, instance: usize, id: CandidateId, step: &Step) -> Option<Cube> {
        let all = self.simplest_first(0..self.candidates.len());
        let Instance { induction, sampled } = &mut self.instances[instance];
        let before = self.samplers[*sampled].block(&step.before);
        let (system, features) = (self.system, self.features);
        let shunned = &self.candidates[id].shunned;
        let is_usable = |feature: usize, truth| {
            self.omitted != Some(feature) && !features[feature].traits(truth).has_any(shunned)
        };
        let learner = Learner::new(
            system,
            features,
            &is_usable,
            &mut self.samples,
            *sampled,
            &before,
        );
        // A cube that the others keep false already is the best, since it asks for no further one.
        learner.learn(&mut |cube| {
            induction.add(ON_TRIAL, cube);
            let is_kept = induction
                .support(ON_TRIAL, Steps::AnyAction, &all)
                .is_some();
            induction.remove(ON_TRIAL);
            is_kept
        })
    }

    /// Accepts the state after a step as a sample.
    fn give_in(&mut self, instance: usize, id: CandidateId, step: &Step) -> Result<(), Stop> {
        if self.candidates[id].cube.is_none() {
            return Err(Stop::Stuck);
        }
        let sampled = self.instances[instance].sampled;
        let after = self.samplers[sampled].block(&step.after);
        self.drop_refuted(sampled, &[after]);
        Ok(())
    }

    /// Drops the candidates that some states refute, and keeps one such state for each.
    fn drop_refuted(&mut self, sampled: usize, blocks: &[Block]) {
        let layout = &self.samples[sampled].layout;
        let refuted = self.cubes().filter_map(|(id, cube)| {
            let literals: Vec<&Literal> = cube.literals.iter().collect();
            let values = &mut vec![0; cube.sorts.len()];
            Some((id, layout.find(blocks, &cube.sorts, &literals, values)?))
        });
        for (id, (block, lane)) in refuted.collect::<Vec<_>>() {
            self.samples[sampled].keep(&blocks[block], lane);
            self.drop_candidate(id);
        }
    }

    fn drop_candidate(&mut self, id: CandidateId) {
        self.candidates[id].is_dropped = true;
        for instance in &mut self.instances {
            instance.induction.remove(id);
        }
        for user in self
            .candidates
            .iter_mut()
            .filter(|it| it.support.contains(&id))
        {
            user.support.retain(|it| *it != id);
            user.checked = 0;
        }
    }

    /// The worst hazard in the support of a candidate that it may be able to do without.
    pub(crate) fn hazard_in_support(&self, id: CandidateId) -> Option<Hazard> {
        let Candidate {
            support, tolerated, ..
        } = &self.candidates[id];
        let hazards = [Hazard::Cycle, Hazard::Function, Hazard::Growth].into_iter();
        let mut hazards = hazards.filter(|it| !tolerated.contains(it));
        hazards.find(|hazard| support.iter().any(|it| self.has_any(*it, &[*hazard])))
    }

    /// Makes the search find another support for a candidate, without a hazard.
    pub(crate) fn shun(&mut self, id: CandidateId, hazard: Hazard) {
        let candidate = &mut self.candidates[id];
        candidate.shunned.push(hazard);
        (candidate.support, candidate.checked) = (Vec::new(), 0);
    }

    /// Keeps only the simple candidates that are inductive by themselves, forgets all that was
    /// merely assumed, and makes more runs. A search that has gone astray then takes another way.
    /// If the proof of some candidate was `undecided`, that way lacks one of the proof's quantified
    /// features.
    pub(crate) fn restart(&mut self, undecided: Option<CandidateId>) -> Result<(), Stop> {
        let proof = undecided
            .iter()
            .flat_map(|id| self.candidates[*id].support.iter().chain([id]));
        let literals = proof
            .filter_map(|it| self.candidates[*it].cube.as_ref())
            .flat_map(|it| &it.literals);
        let features = literals.map(|it| it.feature);
        let quantified =
            features.filter(|it| matches!(self.features[*it].body, Formula::Quantified(..)));
        self.omitted = self.rng.choice(quantified.collect::<Vec<_>>());

        let is_plain = |it: &Literal| {
            !it.traits(self.features).is_existential && self.omitted != Some(it.feature)
        };
        let simple = self
            .cubes()
            .filter(|(_, it)| it.literals.len() <= SIMPLE && it.literals.iter().all(is_plain));
        let kept = self.self_supporting(simple.map(|it| it.0).collect());
        let others = self.cubes().map(|it| it.0).filter(|id| !kept.contains(id));
        for id in others.collect::<Vec<_>>() {
            self.drop_candidate(id);
        }
        self.inherited = self.candidates.len();
        for candidate in &mut self.candidates {
            candidate.shunned.clear();
            candidate.tolerated.clear();
        }
        for sampled in 0..self.samples.len() {
            self.tick()?;
            self.samples[sampled].forget_useful();
            let blocks = self.samplers[sampled].sample()?;
            self.add_samples(sampled, blocks);
        }
        Ok(())
    }

    /// Leaves out each candidate that the other needed ones can do without, the most complex first.
    pub(crate) fn minimise(&mut self) -> Result<(), Stop> {
        'candidates: for id in self.simplest_first(self.needed()).into_iter().rev() {
            if self.candidates[id].cube.is_none() {
                break;
            }
            let others: Vec<CandidateId> =
                self.needed().into_iter().filter(|it| *it != id).collect();
            let users = others
                .iter()
                .filter(|it| self.candidates[**it].support.contains(&id));
            let users: Vec<CandidateId> = users.copied().collect();
            // Nearly all are needed, which is quickest to see in the smallest instance.
            for instance in 0..self.instances.len() {
                for user in &users {
                    self.tick()?;
                    let usable = self.usable(*user, others.iter().copied());
                    if self.instances[instance]
                        .induction
                        .support(*user, Steps::AnyAction, &usable)
                        .is_none()
                    {
                        continue 'candidates;
                    }
                }
            }
            for user in users {
                let support = self.least_support(user, &others, (0..self.instances.len()).rev())?;
                let old = &mut self.candidates[user].support;
                *old = support.unwrap_or_else(|| old.clone());
            }
        }
        Ok(())
    }

    /// An action that would break the candidate `user` if its support lacked the candidate `id`.
    pub(crate) fn action_that_needs(
        &mut self,
        user: CandidateId,
        id: CandidateId,
    ) -> Option<usize> {
        let mut others = self.candidates[user].support.clone();
        others.retain(|it| *it != id);
        self.instances
            .iter_mut()
            .find_map(|Instance { induction, .. }| {
                // A question that is left open would blame the wrong action.
                induction.set_deadline(None);
                let mut actions = 0..self.system.actions.len();
                let action = actions.find(|it| {
                    induction
                        .support(user, Steps::Action(*it), &others)
                        .is_none()
                });
                induction.set_deadline(self.clock.deadline(Duration::ZERO));
                action
            })
    }
}
