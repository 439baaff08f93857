//! Repeats a check with stateright's own search, and compares the result with that of quorate's own
//! search, which is called *the engine* here.

use quorate_checker_core::tooling::{DynModel, guarded};

use crate::action::Action;
use crate::check::{Check, Compared, Engine, Expected, Report, Settings};
use crate::engine::{Subsumption, Verdict, Watch, ignore_progress};
use crate::error::CheckError;
use crate::property::Kind;
use crate::reference::{self, Found};

/// The way in which stateright confirmed a seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// stateright's own search found a violation.
    Searched,
    /// stateright replayed the engine's trace, and found the property violated at the end.
    Replayed,
}

/// The same model without the reductions that only the engine has. Obsolete messages are still
/// dropped: the dropping is part of the model's transitions, so stateright gets that reduction too.
fn unreduced(model: DynModel) -> DynModel {
    model.without_symmetry().without_fusion()
}

impl Check {
    /// Runs the check with stateright's breadth-first search, on the threads of `settings`.
    ///
    /// The engine searches the same model first, without symmetry, fusion and subsumption. The
    /// extra search adds about a tenth to the time, and provides what stateright lacks: the tests
    /// of the [rules](crate::error::Rule), `eventually` properties, and a shortest trace. The
    /// report has a mismatch unless both searches agree on the verdict and, for a model that holds,
    /// on the counts.
    ///
    /// # Errors
    ///
    /// As [`Check::run`].
    pub fn run_by_stateright(
        &self,
        protocol: &str,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Report, CheckError> {
        let model = self.model();
        model.validate()?;
        // Without these reductions, the model has more states than are pinned.
        let compared = if model.is_symmetric() || model.is_fused() {
            Compared::Steps
        } else {
            Compared::All
        };
        let model = unreduced(model).for_check()?;
        let mut settings = settings.clone();
        settings.options.subsumption = Subsumption::Never;
        let (mut report, ours) = self.search(protocol, &model, compared, &settings, watch)?;
        let is_eventually = |name| kind_of(&model, name) == Some(Kind::Eventually);
        let was_interrupted = matches!(ours, Verdict::Inconclusive { waiting: 1.., .. });
        if was_interrupted || report.refuted.is_some_and(is_eventually) {
            return Ok(report);
        }
        let threads = settings.workers.threads;
        let theirs = guarded(|| reference::search(model.clone(), threads, None, watch))?;
        report.engine = Engine::Stateright;
        report.seconds = theirs.seconds;
        let disagreement = disagreement(&ours, &report, &theirs);
        if disagreement.is_some() {
            report.verdict = theirs.verdict;
            report.unique = theirs.unique;
            report.generated = theirs.generated;
            report.mismatch = disagreement;
        }
        Ok(report)
    }

    /// Confirms with stateright that a seeded bug violates an `always` property. stateright first
    /// searches about `transitions_max` transitions; if that does not find the violation, it
    /// replays `trace`. Returns `None` if neither shows the violation, or if this check does not
    /// expect one.
    pub fn confirm_by_stateright(
        &self,
        transitions_max: usize,
        trace: &[Action],
    ) -> Option<Confirmation> {
        let Expected::Violates { property, .. } = self.expected else {
            return None;
        };
        let model = unreduced(self.model());
        let budget = Some(transitions_max);
        let found = reference::search(model.clone(), 1, budget, &mut ignore_progress);
        if found.verdict == (Verdict::Violation { property }) {
            return Some(Confirmation::Searched);
        }
        reference::is_counterexample(model, property, trace).then_some(Confirmation::Replayed)
    }
}

fn kind_of(model: &DynModel, property: &str) -> Option<Kind> {
    let mut properties = model.properties().iter();
    properties
        .find(|declared| declared.name == property)
        .map(|declared| declared.kind)
}

/// Describes how stateright's result differs from the engine's. Returns `None` if they agree.
fn disagreement(ours: &Verdict, report: &Report, theirs: &Found) -> Option<String> {
    if let Verdict::Inconclusive { waiting: 1.., .. } = theirs.verdict {
        return Some("stateright's search was interrupted".to_owned());
    }
    let agrees = if report.trace.is_some() {
        // Both searches stop at their first violation, which need not be the same one.
        theirs.has_violation
    } else {
        *ours == theirs.verdict
            && (report.unique, report.generated) == (theirs.unique, theirs.generated)
    };
    (!agrees).then(|| {
        format!(
            "stateright finds {:?} in {} states and {} transitions, the engine {ours:?} in {} and \
             {}",
            theirs.verdict, theirs.unique, theirs.generated, report.unique, report.generated
        )
    })
}
