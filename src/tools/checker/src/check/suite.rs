//! A [`Suite`]: the checks of one protocol.

use quorate_checker_core::tooling::DynModel;

use crate::Network;
use crate::check::{Check, Expected, SoundnessCheck};

/// The checks of one protocol: the models in which its properties hold, and the seeded bugs that
/// must violate a property.
pub struct Suite {
    /// The name by which commands refer to the protocol.
    pub name: &'static str,
    /// A description in a sentence. May be empty.
    pub summary: &'static str,
    /// Models in which every property holds.
    pub models: Vec<Check>,
    /// The checks that expect a violation: seeded bugs, and models in which an assumption of the
    /// protocol is false.
    pub bugs: Vec<Check>,
    /// The checks that the reductions which the models use are sound.
    pub soundness_checks: Vec<SoundnessCheck>,
}

impl Suite {
    /// Creates a suite that takes its name from the model `first`. `others` are further models and
    /// seeded bugs. Without any, the suite also takes the summary of `first`.
    pub fn new(first: DynModel, others: impl IntoIterator<Item = Check>) -> Self {
        let name = first.name().to_owned().leak();
        let mut others = others.into_iter().peekable();
        // The summary of a model names its settings, which need not be those of the others.
        let summary = if others.peek().is_none() {
            &*first.summary().to_owned().leak()
        } else {
            ""
        };
        let all = [Check::holds(move || first.clone())]
            .into_iter()
            .chain(others);
        let (bugs, models) =
            all.partition(|check| matches!(check.expected, Expected::Violates { .. }));
        Self {
            name,
            summary,
            models,
            bugs,
            soundness_checks: Vec::new(),
        }
    }

    /// Adds *narrations*, hand-written explanations, to the counterexamples of the seeded bugs.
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
