//! Leads a search from the small instances to a proof that the prover accepts.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use quorate_proofs::{
    Cause, Effort, Failure, Finding, Report, Specification, SpecificationError, Unfinished, Verdict,
};

use crate::induction::CandidateId;
use crate::proof::{self, Draft};
use crate::search::{Search, Stop};
use crate::sizes::{self, Shape, Sizes};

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

/// The time for the prover to sort out the candidates after the search has ended, and again to find
/// a step that is left.
const GRACE: Duration = Duration::from_secs(3);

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

pub(crate) struct Inquiry<'a> {
    specification: &'a Specification,
    effort: Effort,
    search: Search<'a>,
    sizes: Sizes<'a>,
    /// The names of invariants that the prover has accepted, each with the excerpt that it saw.
    accepted: HashSet<(String, String)>,
}

impl<'a> Inquiry<'a> {
    pub(crate) fn new(
        specification: &'a Specification,
        effort: Effort,
        search: Search<'a>,
        sizes: Sizes<'a>,
    ) -> Self {
        // A notice of a slow obligation would point into a proof that its reader does not have.
        let effort = effort.on_slow(|_| {});
        Self {
            specification,
            effort,
            search,
            sizes,
            accepted: HashSet::new(),
        }
    }

    /// Searches, and words the result. `first` is the prover's report on the proof as it is given.
    pub(crate) fn conclude(mut self, first: Report) -> Result<Finding, SpecificationError> {
        let mut outcome = self.begin().and_then(|()| self.complete());
        let (mut best, mut attempts) = (None::<Remains<'a>>, 1);
        loop {
            let stop = match outcome {
                Ok(finding) => return Ok(finding),
                Err(stop) => stop,
            };
            // The prover's runs are the easier to believe, since their clusters are realistic.
            let mut failures = self.search.refutation().to_vec();
            if let (Stop::Refuted(own), []) = (&stop, failures.as_slice()) {
                failures.clone_from(own);
            }
            if !failures.is_empty() {
                return Ok(Report { failures, ..first }.into());
            }
            let remains = self.remains()?;
            let better = best.filter(|it| it.established.len() >= remains.established.len());
            let remains = better.unwrap_or(remains);
            let undecided = match stop {
                Stop::Stuck if attempts < ATTEMPTS => None,
                Stop::Undecided(id) if attempts < ATTEMPTS => id,
                Stop::Stuck
                | Stop::Undecided(_)
                | Stop::Refuted(_)
                | Stop::Lemma
                | Stop::TooLarge
                | Stop::OutOfTime => {
                    return self.give_up(remains, stop.reason(), first);
                }
            };
            (best, attempts) = (Some(remains), attempts + 1);
            outcome = self
                .search
                .restart(undecided)
                .and_then(|()| self.complete());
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
            let effort = self.effort.until(Some(Instant::now() + GRACE));
            finding = self.finding(&established, effort)?;
        }
        let failures = &finding.report.failures;
        // What is established may be enough after all. That verdict must not depend on a deadline.
        if !failures.iter().any(Failure::is_about_induction) {
            return self.finding(&established, self.effort);
        }
        // If the prover finds no step in time, that of the given proof is still one to think about.
        if finding.report.verdict() == Verdict::GaveUp {
            finding.report = first;
        }
        finding.unfinished = Some(Unfinished { reason, guesses });
        Ok(finding)
    }

    /// Gives the search its first instance, and its samples.
    fn begin(&mut self) -> Result<(), Stop> {
        let sizes = &self.sizes;
        if unless_too_large(self.search.add_instance(&sizes.of_shape(sizes::FIRST)))?.is_none() {
            self.search.add_instance(&sizes.of_shape(sizes::TINY))?;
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
            let draft = Draft::new(self.specification, &self.search, &self.search.needed());
            let mut draft = draft.map_err(|_| Stop::Undecided(None))?;
            if self.is_accepted(&draft)? {
                draft.explain(&mut self.search);
                let finding = self
                    .finding(&draft, self.effort)
                    .map_err(|_| Stop::Undecided(None))?;
                let lemmas = self.search.system.actions.iter().flat_map(|it| &it.lemmas);
                let lemmas: Vec<&String> = lemmas.map(|it| &it.formula.name).collect();
                let failures = &finding.report.failures;
                return match failures.iter().find(|it| it.is_about_induction()) {
                    Some(failure) if lemmas.contains(&&failure.formula) => Err(Stop::Lemma),
                    Some(_) => Err(Stop::Undecided(None)),
                    None => Ok(finding),
                };
            }
        }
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
            let hazard = self.search.hazard_in_support(id);
            let work = hazard.map_or(PATIENT, |_| HASTY);
            if let Some(cause) = self.objection(draft, id, Assuming::Everything, work) {
                self.search.tick()?;
                if !self.grow(id, &cause, &[])? {
                    self.search
                        .shun(id, hazard.ok_or(Stop::Undecided(Some(id)))?);
                }
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds the smallest instance in which a candidate fails, among some shapes and the sizes of
    /// the prover's counterexample. Returns false if there is none.
    fn grow(&mut self, id: CandidateId, cause: &Cause, shapes: &[Shape]) -> Result<bool, Stop> {
        let mut suspects: Vec<Vec<usize>> =
            shapes.iter().map(|it| self.sizes.of_shape(*it)).collect();
        if let Cause::Counterexample(step) = cause {
            suspects.push(self.sizes.near(step.sizes.iter().map(|it| it.1)));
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
        let has_uses = system
            .invariants
            .get(id)
            .is_some_and(|it| !it.uses.names.is_empty());
        // An answer is remembered only for `Everything`, and whatever comes to the same.
        let is_remembered = matches!(assuming, Assuming::Everything) || !(has_lemmas || has_uses);
        let question = (draft.name(id).to_owned(), draft.excerpt(id));
        if is_remembered && self.accepted.contains(&question) {
            return None;
        }
        let cause = self.try_invariant(draft, &question.0, &question.1, assuming, work);
        if is_remembered && cause.is_none() {
            self.accepted.insert(question);
        }
        cause
    }

    /// The reason why the prover does not accept an invariant, with some `text` of a draft.
    fn try_invariant(
        &self,
        draft: &Draft<'_>,
        name: &str,
        text: &str,
        assuming: Assuming,
        work: u64,
    ) -> Option<Cause> {
        let specification = self.specification.extended(text);
        let mut system = match specification.read_again() {
            Ok(system) => system,
            // The language refuses a few formulas, such as one that does not show a variable's
            // sort.
            Err(mistake) => return Some(Cause::GaveUp(mistake.message)),
        };
        if matches!(assuming, Assuming::Draft) {
            system.actions.iter_mut().for_each(|it| it.lemmas.clear());
            let given = self.search.system.invariants.iter().enumerate();
            for (_, unproved) in given.filter(|it| !draft.order.contains(&it.0)) {
                for invariant in &mut system.invariants {
                    invariant
                        .uses
                        .names
                        .retain(|it| *it != unproved.formula.name);
                }
            }
        }
        let effort = self
            .effort
            .at_most_hundredths(work)
            .until(self.search.clock.deadline(GRACE));
        Some(specification.try_invariant(&system, name, effort)?.cause)
    }

    /// Sorts the needed candidates into those that the prover accepts, and mere guesses.
    fn remains(&mut self) -> Result<Remains<'a>, SpecificationError> {
        let mut ids = self.search.self_supporting(self.search.needed());
        // The ghosts depend on the set, so what is left of it is worded and tried again.
        let mut established = loop {
            let draft = Draft::new(self.specification, &self.search, &ids)?;
            let text = draft.text(&[]);
            // The last ones are the simplest, and should be accepted before the time is used up.
            let refused = ids.iter().rposition(|id| {
                self.objection(&draft, *id, Assuming::Draft, HASTY)
                    .is_some()
            });
            let is_refused = |ghost: &String| {
                self.try_invariant(&draft, ghost, &text, Assuming::Draft, HASTY)
                    .is_some()
            };
            match refused {
                Some(place) => _ = ids.remove(place),
                None if draft.ghosts.iter().any(is_refused) => ids.clear(),
                None => break draft,
            }
            ids = self.search.self_supporting(ids);
        };
        established.explain(&mut self.search);
        let open = self
            .search
            .needed()
            .into_iter()
            .filter(|it| !ids.contains(it));
        let cubes = open.filter_map(|id| self.search.candidates[id].cube.as_ref());
        let guesses = proof::formulas(self.specification, &self.search, cubes.take(GUESSES_MAX))?;
        Ok(Remains {
            established,
            guesses,
        })
    }

    /// Gives a `using only` to each invariant that is slow without it, and has the prover judge the
    /// proof as a whole.
    fn finding(&self, draft: &Draft<'_>, effort: Effort) -> Result<Finding, SpecificationError> {
        let plain = draft.text(&[]);
        let is_slow = |id: &CandidateId| {
            self.try_invariant(draft, draft.name(*id), &plain, Assuming::Everything, QUICK)
                .is_some()
        };
        let narrowed: Vec<CandidateId> = draft.order.iter().copied().filter(is_slow).collect();
        let addition = draft.text(&narrowed);
        let report = self
            .specification
            .extended(&addition)
            .prove_up_to_failure(effort)?;
        Ok(Finding {
            addition,
            invariants: draft.len(),
            report,
            unfinished: None,
        })
    }
}

fn unless_too_large<T>(result: Result<T, Stop>) -> Result<Option<T>, Stop> {
    match result {
        Err(Stop::TooLarge) => Ok(None),
        result => result.map(Some),
    }
}
