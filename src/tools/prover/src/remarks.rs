//! Remarks on what a proof did not need, and on what never happened in its runs.
//!
//! A mistake in a safety property or in a declaration can leave a specification that is safe, but
//! for a trivial reason. No tool can know that, since a correct text may have a spare guard too.
//! But its author can, if the verdict says that agreement holds without any majority.

use std::fmt;

use quorate_drawing::terminal::{WIDTH_MAX, fit_to};
use quorate_drawing::text::lines_of;

use crate::source::{Source, Span};

/// Something that a reader of a proof should know. It does not change the verdict. The kinds are
/// sorted by how likely they are to show a mistake.
///
/// What a proof does not need, it does not need at any size. But the remarks about runs speak of
/// random runs in small clusters, which can miss what is rare or deep.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Remark {
    /// No run changes this symbol of the specification, although no safety property forbids that.
    Unchanged(String),
    /// In every run, a relation or a fact holds only with one value for one of its arguments.
    FixedArgument {
        /// The name of the relation or the fact.
        relation: String,
        /// The position of the argument, from 1.
        position: usize,
        /// The value: 0, or a member of an enumeration.
        value: String,
    },
    /// No action, safety property or axiom reads this immutable symbol.
    Unread(String),
    /// All safety properties hold without an axiom, or without the guards that wait for a quorum.
    Unneeded(Assumption),
    /// All safety properties hold without this guard, and the proof does not list it as `unneeded`.
    UnneededGuard(Quote),
    /// A part of a safety property says something only where this formula holds, and it holds in no
    /// run.
    UnmetPremise {
        /// The name of the safety property.
        property: String,
        /// The formula, for some values of its variables.
        formula: String,
    },
    /// This assignment or `emit` changes nothing in any run.
    IdleStatement(Quote),
    /// No step of any run depends on this side of an `|` or an `->` in an action.
    IdleSide(Quote),
    /// Some safety properties hold without an axiom or a quorum that others need.
    UnneededFor {
        /// The names of those safety properties.
        properties: Vec<String>,
        /// The axiom or the quorum.
        assumption: Assumption,
    },
    /// This safety property is marked `by construction`, so it may hold even without the guards.
    ByConstruction(String),
}

/// The name of an axiom or of a kind of quorum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assumption {
    /// A `quorum`.
    Quorum(String),
    /// An `axiom`.
    Axiom(String),
}

impl fmt::Display for Assumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quorum(name) => write!(f, "quorum `{name}`"),
            Self::Axiom(name) => write!(f, "axiom `{name}`"),
        }
    }
}

/// A part of a specification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quote {
    /// The name of its file, if that is an included one.
    pub included: Option<String>,
    /// The line of the `.spec` file in which its guard or its statement begins.
    pub line: usize,
    /// Its text, on one line.
    pub text: String,
}

impl Quote {
    pub(crate) fn new(source: &Source, span: Span) -> Self {
        Self {
            text: source.quote(span),
            included: source.included_file(span),
            line: source.line(span),
        }
    }
}

impl fmt::Display for Quote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.included {
            Some(file) => write!(f, "`{}` ({file}:{})", self.text, self.line),
            None => write!(f, "`{}` (line {})", self.text, self.line),
        }
    }
}

impl Remark {
    /// The words that the remark shares with the others of its kind.
    fn heading(&self) -> &'static str {
        match self {
            Self::Unchanged(_) | Self::FixedArgument { .. } => "never changes in the runs",
            Self::Unread(_) => "never read",
            Self::Unneeded(_) => "not needed",
            Self::UnneededGuard(_) => "guards not needed",
            Self::UnmetPremise { .. } => "never true in the runs",
            Self::IdleStatement(_) => "without effect in the runs",
            Self::IdleSide(_) => "alternatives not needed in the runs",
            Self::UnneededFor { .. } => "not needed for some properties",
            Self::ByConstruction(_) => "marked `by construction`",
        }
    }

    /// The remark's own words, as an item of a list.
    fn item(&self) -> String {
        match self {
            Self::Unchanged(name) | Self::Unread(name) => format!("`{name}`"),
            Self::FixedArgument {
                relation,
                position,
                value,
            } => format!("argument {position} of `{relation}` (always {value})"),
            Self::Unneeded(assumption) => assumption.to_string(),
            Self::UnneededGuard(quote) | Self::IdleStatement(quote) | Self::IdleSide(quote) => {
                quote.to_string()
            }
            Self::UnmetPremise { property, formula } => format!("`{formula}` (in {property})"),
            Self::UnneededFor {
                properties,
                assumption,
            } => format!("{assumption} (for {})", properties.join(", ")),
            Self::ByConstruction(name) => name.clone(),
        }
    }
}

/// A list for each kind of remark. A line ends between two items, unless one item alone is too
/// long.
pub(crate) fn lines(remarks: &[Remark]) -> Vec<String> {
    let mut lines = Vec::new();
    for list in remarks.chunk_by(|one, next| one.heading() == next.heading()) {
        let mut items: Vec<String> = list.iter().map(|remark| remark.item() + ",").collect();
        items.insert(0, format!("  {}:", list[0].heading()));
        lines.extend(lines_of(items, "      ", WIDTH_MAX));
        // No comma follows the last item.
        if let Some(last) = lines.last_mut() {
            last.pop();
        }
    }
    lines.iter().map(|line| fit_to(line, WIDTH_MAX)).collect()
}
