//! Leads a search from the small instances to a proof that the prover accepts.

use std::collections::HashSet;

use quorate_proofs::{
    Cause, Effort, Failure, Finding, Report, SpecificationError, Unfinished, Verdict, toolkit,
};

use crate::candidates::CandidateId;
use crate::proof::{self, Draft};
use crate::search::Search;
use crate::sizes::{self, Shape, Sizes};
use crate::stop::{Stop, unless_too_large};

/// A search that is stuck begins anew, until it has been stuck this often.
const ATTEMPTS: usize = 8;
/// The most guesses that an unfinished search reports.
const GUESSES_MAX: usize = 5;

// The prover's work for one obligation, in hundredths of a unit. Nearly all that hold take less
// than the first. The second is for a support with a hazard, to which there may be a quick
// alternative.
const QUICK: u64 = 3;
const HASTY: u64 = 40;
const PATIENT: u64 = 300;

/// The parts of the author's proof that the proof of a candidate may assume.
#[derive(Clone, Copy)]
enum Assuming {
    /// The lemmas, and whatever a `using` names. That is sound once the whole proof is accepted.
    Everything,
    /// Only the invariants of the draft, since the rest may never be proved.
    Draft,
}

/// The result of an attempt that has found no proof.
struct Remains<'a> {
    /// The invariants that hold for any size, whatever becomes of the others.
    established: Draft<'a>,
    guesses: Vec<String>,
}

/// The question whether the invariant with this name stays true, with some more text in the proof.
#[derive(PartialEq, Eq, Hash)]
struct Question {
    name: String,
    addition: String,
}

pub(crate) struct Inquiry<'a> {
    effort: Effort,
    search: Search<'a>,
    sizes: Sizes<'a>,
    accepted: HashSet<Question>,
}

impl<'a> Inquiry<'a> {
    pub(crate) fn new(effort: Effort, search: Search<'a>, sizes: Sizes<'a>) -> Self {
        Self {
            // A notice of a slow obligation would point into a proof that its reader does not have.
            effort: effort.on_slow(|_| {}),
            search,
            sizes,
            accepted: HashSet::new(),
        }
    }

    /// Searches, and words the result. `first` is the prover's report on the proof as it is given.
    pub(crate) fn conclude(mut self, first: Report) -> Result<Finding, SpecificationError> {
        let mut outcome = self.begin().and_then(|()| self.complete());
        let mut best: Option<Remains<'a>> = None;
        let mut attempts = 1;
        loop {
            let stop = match outcome {
                Ok(finding) => return Ok(finding),
                Err(stop) => stop,
            };
            if let Some(failures) = self.runs_that_refute(&stop) {
                return Ok(Report { failures, ..first }.into());
            }
            let latest = self.remains()?;
            let remains = match best {
                Some(best) if best.established.len() >= latest.established.len() => best,
                _ => latest,
            };
            let undecided = match stop {
                Stop::Stuck if attempts < ATTEMPTS => None,
                Stop::Undecided(id) if attempts < ATTEMPTS => id,
                Stop::Stuck
                | Stop::Undecided(_)
                | Stop::Refuted(_)
                | Stop::Lemma
                | Stop::TooLarge
                | Stop::OutOfWork => return self.give_up(remains, stop.reason(), first),
            };
            best = Some(remains);
            attempts += 1;
            let restarted = self.search.restart(undecided);
            outcome = restarted.and_then(|()| self.complete());
        }
    }

    /// The runs that break a given invariant, if any are known.
    fn runs_that_refute(&self, stop: &Stop) -> Option<Vec<Failure>> {
        // The prover's runs are the easier to believe, since their clusters are realistic.
        match (self.search.refutation(), stop) {
            ([], Stop::Refuted(own)) => Some(own.clone()),
            ([], _) => None,
            (failures, _) => Some(failures.to_vec()),
        }
    }

    /// Words what is established, with a step that it does not rule out.
    fn give_up(
        &self,
        remains: Remains<'_>,
        reason: &'static str,
        first: Report,
    ) -> Result<Finding, SpecificationError> {
        let Remains {
            established,
            guesses,
        } = remains;
        let mut finding = Finding::from(first.clone());
        if !established.order.is_empty() {
            let effort = self.effort.at_most_hundredths(PATIENT);
            finding = self.finding(&established, effort)?;
        }
        let failures = &finding.report.failures;
        // What is established may be enough after all. That verdict gets the full effort.
        if !failures.iter().any(Failure::is_about_induction) {
            return self.finding(&established, self.effort);
        }
        // If the prover finds no step that soon, that of the given proof is still one to think about.
        if finding.report.verdict() == Verdict::GaveUp {
            finding.report = first;
        }
        finding.unfinished = Some(Unfinished { reason, guesses });
        Ok(finding)
    }

    /// Gives the search its first instance, and its samples.
    fn begin(&mut self) -> Result<(), Stop> {
        let sizes = &self.sizes;
        match self.search.add_instance(&sizes.of_shape(sizes::FIRST)) {
            Err(Stop::TooLarge) => self.search.add_instance(&sizes.of_shape(sizes::TINY))?,
            result => result?,
        }
        for shape in sizes::SAMPLED {
            unless_too_large(self.search.sample(&sizes.of_shape(shape)))?;
        }
        Ok(())
    }

    /// Searches until the prover accepts each needed candidate, and then the proof as a whole.
    fn complete(&mut self) -> Result<Finding, Stop> {
        loop {
            self.search.run()?;
            self.search.minimise()?;
            // A mistake in the text that the search has written is no mistake of the author.
            let draft = Draft::new(&self.search, &self.search.candidates.needed());
            let mut draft = draft.map_err(|_| Stop::Undecided(None))?;
            if !self.is_accepted(&draft)? {
                continue;
            }
            draft.explain(&mut self.search);
            let finding = self.finding(&draft, self.effort);
            let finding = finding.map_err(|_| Stop::Undecided(None))?;
            let mut failures = finding.report.failures.iter();
            return match failures.find(|failure| failure.is_about_induction()) {
                Some(failure) if self.is_lemma(&failure.formula) => Err(Stop::Lemma),
                Some(_) => Err(Stop::Undecided(None)),
                None => Ok(finding),
            };
        }
    }

    fn is_lemma(&self, name: &str) -> bool {
        let mut lemmas = self.search.system.actions.iter().flat_map(|it| &it.lemmas);
        lemmas.any(|lemma| lemma.formula.name == name)
    }

    /// Shows the candidates to the prover. At the first that it does not accept, gives the search a
    /// larger instance or a hazard to shun, and returns false.
    fn is_accepted(&mut self, draft: &Draft<'_>) -> Result<bool, Stop> {
        for &id in &draft.order {
            self.search.tick()?;
            let Some(cause) = self.objection(draft, id, Assuming::Everything, QUICK) else {
                continue;
            };
            if self.grow(id, &cause, &sizes::SUSPECTED)? {
                return Ok(false);
            }
            self.search.tick()?;
            let hazard = self.search.candidates.hazard_in_support(id);
            let work = if hazard.is_some() { HASTY } else { PATIENT };
            let Some(cause) = self.objection(draft, id, Assuming::Everything, work) else {
                continue;
            };
            self.search.tick()?;
            if !self.grow(id, &cause, &[])? {
                let hazard = hazard.ok_or(Stop::Undecided(Some(id)))?;
                self.search.candidates.shun(id, hazard);
            }
            return Ok(false);
        }
        Ok(true)
    }

    /// Adds the smallest instance in which a candidate fails, among some shapes and the sizes of
    /// the prover's counterexample. Returns false if there is none.
    fn grow(&mut self, id: CandidateId, cause: &Cause, shapes: &[Shape]) -> Result<bool, Stop> {
        let mut suspects: Vec<_> = shapes.iter().map(|it| self.sizes.of_shape(*it)).collect();
        if let Cause::Counterexample(step) = cause {
            suspects.push(self.sizes.near(step.sizes.iter().map(|(_, size)| *size)));
        }
        suspects.sort_by_key(|sizes| sizes.iter().sum::<usize>());
        suspects.dedup();
        for sizes in suspects {
            if unless_too_large(self.search.fails_in(&sizes, id))? == Some(true) {
                self.search.add_instance(&sizes)?;
                // Samples of larger sorts refute the candidates that hold only in small ones.
                let beyond = sizes.iter().map(|size| size + usize::from(*size > 2));
                unless_too_large(self.search.sample(&self.sizes.near(beyond)))?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The reason why the prover does not accept a candidate, given its support and some `work`.
    fn objection(
        &mut self,
        draft: &Draft<'_>,
        id: CandidateId,
        assuming: Assuming,
        work: u64,
    ) -> Option<Cause> {
        let system = self.search.system;
        let has_lemmas = system.actions.iter().any(|it| !it.lemmas.is_empty());
        let given = system.invariants.get(id);
        let has_uses = given.is_some_and(|given| !given.uses.names.is_empty());
        // An answer is remembered only for `Everything`, and whatever comes to the same.
        let is_remembered = matches!(assuming, Assuming::Everything) || !(has_lemmas || has_uses);
        let question = Question {
            name: draft.name(id).to_owned(),
            addition: draft.excerpt(id),
        };
        if is_remembered && self.accepted.contains(&question) {
            return None;
        }
        if self.search.budget.is_grace_spent() {
            return Some(Cause::GaveUp(Stop::OutOfWork.reason().into()));
        }
        let cause = self.ask(draft, &question, assuming, work);
        if is_remembered && cause.is_none() {
            self.accepted.insert(question);
        }
        cause
    }

    /// The reason why the prover does not accept an invariant of a draft.
    fn ask(
        &self,
        draft: &Draft<'_>,
        question: &Question,
        assuming: Assuming,
        work: u64,
    ) -> Option<Cause> {
        let specification = self.search.specification.extended(&question.addition);
        let mut system = match toolkit::read(&specification) {
            Ok(system) => system,
            // The language refuses a few formulas, such as one that does not show a variable's
            // sort.
            Err(mistake) => return Some(Cause::GaveUp(mistake.message)),
        };
        if matches!(assuming, Assuming::Draft) {
            for action in &mut system.actions {
                action.lemmas.clear();
            }
            for id in self.search.candidates.given() {
                if !draft.order.contains(&id) {
                    let unproved = &self.search.system.invariants[id].formula.name;
                    for invariant in &mut system.invariants {
                        invariant.uses.names.retain(|name| name != unproved);
                    }
                }
            }
        }
        let effort = self.effort.at_most_hundredths(work);
        let meter = &self.search.budget.meter;
        let name = &question.name;
        let failure = toolkit::try_invariant(&specification, &system, name, effort, meter)?;
        Some(failure.cause)
    }

    /// Sorts the needed candidates into those that the prover accepts, and mere guesses.
    fn remains(&mut self) -> Result<Remains<'a>, SpecificationError> {
        let mut ids = self.search.candidates.needed();
        // The ghosts depend on the set, so what is left of it is worded and tried again.
        let mut established = loop {
            ids = self.search.candidates.self_supporting(ids);
            let draft = Draft::new(&self.search, &ids)?;
            // The last ones are the simplest, and should be accepted before the grace is spent.
            let is_refused = |id: &CandidateId| {
                self.objection(&draft, *id, Assuming::Draft, HASTY)
                    .is_some()
            };
            if let Some(place) = ids.iter().rposition(is_refused) {
                ids.remove(place);
            } else if self.are_ghosts_accepted(&draft) {
                break draft;
            } else {
                ids.clear();
            }
        };
        established.explain(&mut self.search);
        let mut guesses = self.search.candidates.needed();
        guesses.retain(|id| !ids.contains(id) && !self.search.candidates.is_given(*id));
        guesses.truncate(GUESSES_MAX);
        Ok(Remains {
            established,
            guesses: proof::formulas(&self.search, &guesses)?,
        })
    }

    fn are_ghosts_accepted(&self, draft: &Draft<'_>) -> bool {
        draft.ghosts.iter().all(|ghost| {
            let question = Question {
                name: ghost.clone(),
                addition: draft.text(&[]),
            };
            self.ask(draft, &question, Assuming::Draft, HASTY).is_none()
        })
    }

    /// Gives a `using only` to each invariant that is slow without it, and has the prover judge the
    /// proof as a whole.
    fn finding(&self, draft: &Draft<'_>, effort: Effort) -> Result<Finding, SpecificationError> {
        let is_slow = |id: &CandidateId| {
            let question = Question {
                name: draft.name(*id).to_owned(),
                addition: draft.text(&[]),
            };
            self.ask(draft, &question, Assuming::Everything, QUICK)
                .is_some()
        };
        let narrowed: Vec<CandidateId> = draft.order.iter().copied().filter(is_slow).collect();
        let addition = draft.text(&narrowed);
        let extended = self.search.specification.extended(&addition);
        Ok(Finding {
            addition,
            invariants: draft.len(),
            report: toolkit::prove_up_to_failure(&extended, effort, &self.search.budget.meter)?,
            unfinished: None,
        })
    }
}
