//! Leads a search from small *instances* (sorts of fixed sizes) to a proof that the prover accepts
//! for any size. A *candidate* is a conjectured invariant, and its *support* is the set of others
//! that keep it true in every step.
//!
//! The SAT solver knows only small instances, so the search begins and ends with the prover:
//!
//! 1. It names the safety properties and invariants that the author's proof fails to keep. The
//!    others are *settled*: the search assumes them. So if a long proof lacks one line, the search
//!    looks at only a few invariants.
//! 2. The search finds candidates that keep those true. With the author's proof they are the
//!    *draft*, and the prover sees it whenever it has grown and each member has a support.
//! 3. If the prover refuses a draft that is inductive in all instances, the search gets a larger
//!    instance, or has to avoid a kind of formula that is hard to decide.
//! 4. A search that is stuck begins anew. Before it gives up, the prover sees the draft once more,
//!    with all its guesses.

use std::collections::HashSet;

use quorate_prover::{
    Cause, Effort, Failure, Finding, Report, SpecificationError, Unfinished, Verdict, toolkit,
};

use crate::candidates::CandidateId;
use crate::proof::{self, Draft};
use crate::search::Search;
use crate::sizes::{self, Shape, Sizes};
use crate::stop_reason::{Stop, unless_too_large};

/// A search that is stuck begins anew, until it has been stuck this often.
const ATTEMPTS: usize = 8;
/// The most guesses that an unfinished search reports.
const GUESSES_MAX: usize = 5;

// The prover's work for one obligation, in hundredths of a unit. Nearly all that hold take less
// than the first. The second is for a support with a *hazard* (a kind of formula that is hard to
// decide), to which there may be a quick alternative.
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
    /// All needed candidates, whether they are established or not.
    whole: Draft<'a>,
}

/// The question whether the invariant with this name stays true, with some more text in the proof.
#[derive(PartialEq, Eq, Hash)]
struct Question {
    name: String,
    addition: String,
}

impl Question {
    /// The question whether the support of a candidate keeps it true.
    fn with_support(draft: &Draft<'_>, id: CandidateId) -> Self {
        Self {
            name: draft.name(id).to_owned(),
            addition: draft.excerpt(id),
        }
    }
}

/// The first obligation of a whole proof that is false or undecided.
fn objection_in(finding: &Finding) -> Option<&Failure> {
    let mut failures = finding.report.failures.iter();
    failures.find(|failure| failure.is_about_induction())
}

pub(crate) struct Driver<'a> {
    effort: Effort,
    search: Search<'a>,
    sizes: Sizes<'a>,
    accepted: HashSet<Question>,
}

impl<'a> Driver<'a> {
    pub(crate) fn new(effort: Effort, search: Search<'a>, sizes: Sizes<'a>) -> Self {
        Self {
            // A notice of a slow obligation would point into a proof that its reader does not have.
            effort: effort.on_slow(|_| {}),
            search,
            sizes,
            accepted: HashSet::new(),
        }
    }

    /// Searches, and writes up the result. `first` is the prover's report on the proof as it is
    /// given.
    pub(crate) fn conclude(mut self, first: Report) -> Result<Finding, SpecificationError> {
        let mut outcome = self.begin().and_then(|()| self.complete());
        let mut best: Option<Remains<'a>> = None;
        let mut attempts = 1;
        loop {
            let stop = match outcome {
                Ok(finding) => return Ok(finding),
                Err(stop) => stop,
            };
            if let Some(mut failures) = self.runs_that_refute(&stop) {
                if !failures
                    .iter()
                    .any(|failure| matches!(failure.cause, Cause::Violation(_)))
                {
                    failures.extend(self.search.refutation().gave_up.clone());
                }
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
        match (self.search.refutation().broken.as_slice(), stop) {
            ([], Stop::Refuted(own)) => Some(own.clone()),
            ([], _) => None,
            (failures, _) => Some(failures.to_vec()),
        }
    }

    /// Writes up what is established, with a step that it does not rule out.
    fn give_up(
        &mut self,
        remains: Remains<'_>,
        reason: &'static str,
        first: Report,
    ) -> Result<Finding, SpecificationError> {
        let Remains {
            established,
            guesses,
            mut whole,
        } = remains;
        // The guesses may suffice, although the solver has not got round to showing it.
        if !guesses.is_empty() && !self.has_plain_counterexample(&whole) {
            whole.explain(&mut self.search);
            if let Ok(finding) = self.finding(&whole, self.effort)
                && objection_in(&finding).is_none()
            {
                return Ok(finding);
            }
        }
        let mut finding = Finding::from(first.clone());
        if !established.order.is_empty() {
            let effort = self.effort.at_most_hundredths(PATIENT);
            finding = self.finding(&established, effort)?;
        }
        // What is established may be enough after all. That verdict gets the full effort.
        if objection_in(&finding).is_none() {
            return self.finding(&established, self.effort);
        }
        // If the prover finds no step that soon, the one against the given proof is shown.
        if finding.report.verdict() == Verdict::GaveUp {
            finding.report = first;
        }
        let open_search = self.search.refutation().gave_up.clone();
        finding.report.failures.extend(open_search);
        finding.unfinished = Some(Unfinished { reason, guesses });
        Ok(finding)
    }

    /// True if the prover soon finds a step that breaks some member of a draft.
    fn has_plain_counterexample(&self, draft: &Draft<'_>) -> bool {
        let unsettled = self.search.candidates.unsettled(&draft.order);
        // The last ones have had the least attention.
        unsettled.into_iter().rev().any(|id| {
            let cause = self.objection_to_whole(draft, id);
            matches!(cause, Some(Cause::Counterexample(_)))
        })
    }

    /// Settles what the prover accepts, and gives the search its first instance and its samples.
    fn begin(&mut self) -> Result<(), Stop> {
        let effort = self.effort.at_most_hundredths(HASTY);
        let Search {
            specification,
            system,
            budget,
            ..
        } = self.search;
        for (id, given) in system.invariants.iter().enumerate() {
            self.search.tick()?;
            let name = &given.formula.name;
            let failure =
                toolkit::try_invariant(specification, system, name, effort, &budget.meter);
            self.search.candidates[id].is_settled = failure.is_none();
        }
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
            let mut draft = self.next_draft()?;
            draft.explain(&mut self.search);
            let finding = self
                .finding(&draft, self.effort)
                .map_err(|_| Stop::Undecided(None))?;
            let Some(failure) = objection_in(&finding) else {
                return Ok(finding);
            };
            if !self.unsettle(&failure.formula) {
                return Err(if self.is_lemma(&failure.formula) {
                    Stop::Lemma
                } else {
                    Stop::Undecided(None)
                });
            }
        }
    }

    /// Searches until the prover accepts each member of the draft that is not settled.
    fn next_draft(&mut self) -> Result<Draft<'a>, Stop> {
        let mut shown = self.search.candidates.needed();
        loop {
            let Some(open) = self.search.next_open() else {
                self.search.minimise()?;
                let draft = self.draft()?;
                if self.is_accepted(&draft)? {
                    return Ok(draft);
                }
                shown = draft.order;
                continue;
            };
            let needed = self.search.candidates.needed();
            let has_grown = needed.iter().any(|id| !shown.contains(id));
            if has_grown && self.is_worth_showing(open) {
                let draft = self.draft()?;
                let mut unsettled = self.search.candidates.unsettled(&needed).into_iter();
                if unsettled.all(|id| self.quick_objection(&draft, id).is_none()) {
                    return Ok(draft);
                }
                shown = needed;
            }
            self.search.establish(open)?;
        }
    }

    /// True if the prover should see a draft before the solver has tried the candidate `open` in
    /// its next instance. That may take long, although there is nothing left to find.
    fn is_worth_showing(&self, open: CandidateId) -> bool {
        // A candidate without any support is mostly false, which the solver sees sooner.
        let has_supports = self.search.candidates[open].checked > 0;
        // A quick search from nothing had better go on. Only a draft that is inductive in all
        // instances can be minimised, and that often saves a third of its lines.
        has_supports && (self.has_partial_proof() || self.search.budget.is_slow())
    }

    /// The needed candidates in words.
    fn draft(&self) -> Result<Draft<'a>, Stop> {
        // A mistake in the text that the search has written is no mistake of the author.
        let draft = Draft::new(&self.search, &self.search.candidates.needed());
        draft.map_err(|_| Stop::Undecided(None))
    }

    /// Has the search find a support for the given invariant with this name, whose proof the new
    /// invariants have slowed down. For a lemma it does so for all, since what they need without
    /// the lemma is often what the lemma lacks. Returns false if none of these was settled.
    fn unsettle(&mut self, name: &str) -> bool {
        let is_lemma = self.is_lemma(name);
        let mut was_settled = false;
        for (id, given) in self.search.system.invariants.iter().enumerate() {
            if is_lemma || given.formula.name == name {
                was_settled |= std::mem::take(&mut self.search.candidates[id].is_settled);
            }
        }
        was_settled
    }

    /// True if the author has written some invariants.
    fn has_partial_proof(&self) -> bool {
        self.search
            .system
            .invariants
            .iter()
            .any(|invariant| !invariant.is_safety)
    }

    fn is_lemma(&self, name: &str) -> bool {
        let mut lemmas = self
            .search
            .system
            .actions
            .iter()
            .flat_map(|action| &action.lemmas);
        lemmas.any(|lemma| lemma.formula.name == name)
    }

    /// Shows the candidates to the prover. At the first that it does not accept, gives the search a
    /// larger instance or a hazard to avoid, and returns false.
    fn is_accepted(&mut self, draft: &Draft<'_>) -> Result<bool, Stop> {
        for id in self.search.candidates.unsettled(&draft.order) {
            self.search.tick()?;
            let Some(cause) = self.quick_objection(draft, id) else {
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
        let mut suspects: Vec<_> = shapes
            .iter()
            .map(|shape| self.sizes.of_shape(*shape))
            .collect();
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

    /// The reason why the prover does not soon accept a candidate, given its support or else the
    /// whole draft.
    fn quick_objection(&mut self, draft: &Draft<'_>, id: CandidateId) -> Option<Cause> {
        let cause = self.objection(draft, id, Assuming::Everything, QUICK)?;
        // A support that suffices in the instances may lack a member that the draft already has.
        self.objection_to_whole(draft, id)?;
        Some(cause)
    }

    /// The reason why the prover does not accept a candidate soon, given the whole draft.
    fn objection_to_whole(&self, draft: &Draft<'_>, id: CandidateId) -> Option<Cause> {
        // An author's proof was written to be checked as a whole, so that may well take longer.
        let is_authors = self.has_partial_proof() && self.search.candidates.is_given(id);
        let work = if is_authors { HASTY } else { QUICK };
        let question = Question {
            name: draft.name(id).to_owned(),
            addition: draft.text(&[]),
        };
        self.ask(draft, &question, Assuming::Everything, work)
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
        let has_lemmas = system
            .actions
            .iter()
            .any(|action| !action.lemmas.is_empty());
        let given = system.invariants.get(id);
        let has_uses = given.is_some_and(|given| !given.uses.names.is_empty());
        // What is accepted for `Draft` is accepted for `Everything` too, but not the reverse.
        let may_recall = matches!(assuming, Assuming::Everything) || !(has_lemmas || has_uses);
        let question = Question::with_support(draft, id);
        if may_recall && self.accepted.contains(&question) {
            return None;
        }
        if self.search.budget.is_grace_spent() {
            return Some(Cause::GaveUp(Stop::OutOfWork.reason().into()));
        }
        let cause = self.ask(draft, &question, assuming, work);
        if cause.is_none() {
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
        self.search.support_settled();
        let mut ids = self.search.candidates.needed();
        // The ghosts depend on the set, so what is left of it is worded and tried again.
        let mut established = loop {
            ids = self.search.candidates.self_supporting(ids);
            let draft = Draft::new(&self.search, &ids)?;
            // The last ones are the simplest, and should be accepted before the extra work that is
            // allowed after the limit is spent.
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
            whole: Draft::new(&self.search, &self.search.candidates.needed())?,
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
        let mut narrowed = self.search.candidates.unsettled(&draft.order);
        narrowed.retain(|id| {
            self.accepted.contains(&Question::with_support(draft, *id))
                && self.objection_to_whole(draft, *id).is_some()
        });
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
