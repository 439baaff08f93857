//! The reasons why a check can end without a verdict.

use thiserror::Error;

/// The reason why a check has no verdict. Each message says what to change.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CheckError {
    /// The world contradicts itself, for example by naming a node that it does not have.
    #[error("{0}")]
    InvalidWorld(String),
    /// The protocol, or a declaration of its world, breaks a rule that every verdict rests on.
    #[error("{}\n{}", .evidence, .rule.advice())]
    Broken {
        /// The rule that is broken.
        rule: Rule,
        /// The node, the input and the values that show the mistake.
        evidence: String,
    },
    /// Code other than a handler panicked. (A panic of a handler is a counterexample instead.)
    #[error(
        "a panic at {location}: {message}\n\
         Properties, ghosts, forgers, encodings and `delay` must not panic in any reachable \
         state. If that place is in quorate itself, please report it."
    )]
    Panicked {
        /// The file, line and column of the panic.
        location: String,
        /// The message of the panic.
        message: String,
    },
    /// The search could not use its disk, its checkpoint or the other processes.
    #[error("{0}")]
    Search(String),
}

/// For programs whose errors are only ever printed.
impl From<CheckError> for String {
    fn from(error: CheckError) -> Self {
        error.to_string()
    }
}

/// The reason why a proof obligation of a reduction was not discharged.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ObligationError {
    /// The reduction is unsound in this world. The text has the state or the counts that show it.
    #[error("{0}")]
    Refuted(String),
    /// The reduction never applied, or two ways to prove the obligation disagree.
    #[error("{0}")]
    Vacuous(String),
}

/// For obligations that a protocol composes from those of the checker.
impl From<ObligationError> for String {
    fn from(error: ObligationError) -> Self {
        error.to_string()
    }
}

/// A rule that a verdict rests on, and that the checker tests while it searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// A step depends only on the state of its node and on its input.
    Deterministic,
    /// Every value comes back unchanged from the encoding of datagrams and journals.
    Encodable,
    /// Applying the changes of a step to the old disk gives the new disk.
    Journaled,
    /// `Eq`, `Ord` and `Hash` tell apart any two values that differ.
    Distinguishable,
    /// `Machine::still_holds` is true after every step that keeps `Machine::holds` true.
    IncrementalInvariant,
    /// Nodes that the world declares symmetric behave alike.
    Symmetric,
    /// Messages that the world drops as obsolete never have an effect again.
    Obsolete,
    /// Two states of a foreign library that have the same digest behave alike.
    CompleteDigest,
}

impl Rule {
    /// The change that mends a protocol or a world which breaks this rule.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Deterministic => {
                "A result may depend only on the state and the input. Replace `HashMap` and \
                 `HashSet` by `BTreeMap` and `BTreeSet`, clocks and random numbers by timers, \
                 and move global variables into the state."
            }
            Self::Encodable => {
                "Datagrams, journals and the checker's own comparisons use postcard, which writes \
                 every field by its position. Remove serde attributes such as `skip`, \
                 `skip_serializing_if`, `flatten`, `tag` and `untagged` from this type."
            }
            Self::Journaled => {
                "A deployed node restarts from its journal. Correct `Durable::changes_since` or \
                 `Durable::apply`, so that the changes, applied to the old disk, give the new disk."
            }
            Self::Distinguishable => {
                "The search would take two different states for one. Derive `PartialEq`, `Eq`, \
                 `PartialOrd`, `Ord` and `Hash` for this type, or make them read every field."
            }
            Self::IncrementalInvariant => {
                "A deployed node would stop here. Make `Machine::still_holds` agree with \
                 `Machine::holds`."
            }
            Self::Symmetric => {
                "Remove the nodes that differ from `.symmetric(..)`, or treat them alike: compare \
                 node ids only for equality, and keep them as `NodeId` or `NodeSet`."
            }
            Self::Obsolete => {
                "Narrow the conditions of `.drop_obsolete(..)`, so that this message is kept."
            }
            Self::CompleteDigest => {
                "The search would take two different states for one. Find what the two lists of \
                 inputs leave different in the core, and add it to `Library::digest`."
            }
        }
    }

    /// The error of breaking this rule.
    pub(crate) fn broken(self, evidence: String) -> CheckError {
        CheckError::Broken {
            rule: self,
            evidence,
        }
    }
}
