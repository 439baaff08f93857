//! A [`Suite`]: the checks of one protocol.

use std::panic::Location;

use quorate_checker_core::tooling::DynModel;
use quorate_drawing::code::Function;

use crate::Network;
use crate::check::{Check, Expected, SoundnessCheck};

/// The checks of one protocol: the models in which its properties hold, and the seeded bugs that
/// must violate a property.
pub struct Suite {
    /// The name by which commands refer to the protocol.
    pub name: &'static str,
    /// A description in a sentence. May be empty.
    pub summary: &'static str,
    /// The place that declares the suite.
    pub declared_at: &'static Location<'static>,
    /// The file of the protocol's machine: see [`Suite::source`].
    pub source: &'static str,
    /// Further words for the protocol: see [`Suite::keywords`].
    pub keywords: &'static [&'static str],
    /// Models in which every property holds.
    pub models: Vec<Check>,
    /// The checks that expect a violation: seeded bugs, and models in which an assumption of the
    /// protocol is false.
    pub bugs: Vec<Check>,
    /// The checks that the reductions which the models use are sound.
    pub soundness_checks: Vec<SoundnessCheck>,
}

impl Suite {
    /// Creates a suite without checks. Add them by a [table](Suite::table).
    #[track_caller]
    pub fn named(name: &'static str, summary: &'static str) -> Self {
        let declared_at = Location::caller();
        Self {
            name,
            summary,
            declared_at,
            source: declared_at.file(),
            keywords: &[],
            models: Vec::new(),
            bugs: Vec::new(),
            soundness_checks: Vec::new(),
        }
    }

    /// Names the file of the protocol's machine, from the root of the workspace. The functions that
    /// seeded bugs [change](crate::check::Bug::changes) are in that module or below it. Default:
    /// the file that declares the suite.
    #[must_use]
    pub fn source(self, source: &'static str) -> Self {
        Self { source, ..self }
    }

    /// Gives the words by which the gallery's search also finds the protocol: its other names, such
    /// as "2PC", the problem that it solves, and the systems that it follows.
    #[must_use]
    pub fn keywords(self, keywords: &'static [&'static str]) -> Self {
        Self { keywords, ..self }
    }

    /// The correct function that a seeded bug of this suite changes, if the bug names one.
    pub fn function_changed_by(&self, bug: &Check) -> Option<Function> {
        let path = bug.function?;
        Some(match path.strip_prefix("self::") {
            Some(path) => Function::at(self.declared_at.file(), path),
            None => Function::at(self.source, path),
        })
    }

    /// Creates a suite that takes its name from the model `first`. `others` are further models and
    /// seeded bugs. Without any, the suite also takes the summary of `first`.
    #[track_caller]
    pub fn new(first: DynModel, others: impl IntoIterator<Item = Check>) -> Self {
        let name = first.name().to_owned().leak();
        let mut others = others.into_iter().peekable();
        // The summary of a model names its settings, which need not be those of the others.
        let summary = if others.peek().is_none() {
            &*first.summary().to_owned().leak()
        } else {
            ""
        };
        let mut suite = Self::named(name, summary);
        suite.models.push(Check::holds(move || first.clone()));
        suite.extend(others);
        suite
    }

    /// Adds *narrations*, hand-written explanations, to the counterexamples of the seeded bugs
    /// that the suite has so far.
    ///
    /// `narrations` is Markdown. The text before its first section explains how
    /// the protocol prints its values. Each section narrates one seeded bug. A remark quotes the
    /// beginning of its step, and is shown only in a run that has all the quoted steps:
    ///
    /// ```text
    /// ## `vote-forgotten`: A vote that is not durable
    ///
    /// A server that forgets its vote can vote twice in one term.
    ///
    /// Source: Ongaro and Ousterhout, Figure 2
    ///
    /// - Step 4, `n2 restarts`: n2 no longer knows that it has voted for n0.
    /// ```
    #[must_use]
    pub fn narrated(mut self, narrations: &'static str) -> Self {
        for check in self.models.iter_mut().chain(&mut self.bugs) {
            check.narrations = narrations;
        }
        self
    }

    /// Checks that at least one model uses [`Network::Repeating`], the network that a real cluster
    /// has: it loses, repeats and reorders messages. The models of seeded bugs do not count. This
    /// looks at the declarations alone, and searches nothing.
    ///
    /// # Errors
    ///
    /// If the protocol has models, and all of them assume a network with stronger guarantees.
    pub fn require_deployed_network(&self) -> Result<(), KinderNetwork> {
        let mut networks = self
            .models
            .iter()
            .map(|check| check.model().chosen_network());
        match networks.next() {
            Some(checked) if checked.has_queues() && networks.all(Network::has_queues) => {
                Err(KinderNetwork {
                    protocol: self.name,
                    checked,
                })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The name, with the summary if there is one.
    pub(crate) fn title(&self) -> String {
        match self.summary {
            "" => self.name.to_owned(),
            summary => format!("{}: {summary}", self.name),
        }
    }

    /// All checks, models first.
    pub fn checks(&self) -> impl Iterator<Item = &Check> {
        self.models.iter().chain(&self.bugs)
    }

    /// The model or the seeded bug of this name.
    pub fn check(&self, name: &str) -> Option<&Check> {
        self.checks().find(|check| check.name() == name)
    }
}

/// Adds each check to the models or to the seeded bugs, by what it expects.
impl Extend<Check> for Suite {
    fn extend<I: IntoIterator<Item = Check>>(&mut self, checks: I) {
        for check in checks {
            match check.expected {
                Expected::Unpinned | Expected::Holds(_) => self.models.push(check),
                Expected::Violates { .. } => self.bugs.push(check),
            }
        }
    }
}

/// The error of a protocol whose models all assume a more reliable network than the adapter
/// provides. Their verdicts would not apply to a deployed cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{protocol} is checked on {checked}, but the adapter loses, repeats and reorders messages: \
     remove `.network(..)`, or add a model without it, and run `check`"
)]
pub struct KinderNetwork {
    /// The name of the protocol.
    pub protocol: &'static str,
    /// The network of the protocol's first model.
    pub checked: Network,
}
