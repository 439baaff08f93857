//! Copies of terms and formulas in which some terms are replaced.

use super::{Binder, Formula, Quorum, Term};

impl Formula {
    /// Replaces each term for which `change` has a replacement. Terms within such a term are not
    /// asked. The quantifiers keep their variables.
    #[must_use]
    pub fn map_terms(&self, change: &mut dyn FnMut(&Term) -> Option<Term>) -> Self {
        let mut each = |parts: &[Self]| parts.iter().map(|part| part.map_terms(change)).collect();
        match self {
            Self::And(parts) => Self::And(each(parts)),
            Self::Or(parts) => Self::Or(each(parts)),
            Self::Not(body) => body.map_terms(change).negated(),
            Self::Atom(symbol, terms) => Self::Atom(*symbol, map_each(terms, change)),
            Self::Compare(by, left, right) => {
                Self::Compare(*by, left.map_terms(change), right.map_terms(change))
            }
            Self::Quantified(binder, variables, body) => {
                let binder = binder.map_terms(change);
                body.map_terms(change).quantified(binder, variables.clone())
            }
        }
    }

    /// The formula for the case that one of its parts has this `truth`, simplified.
    pub(crate) fn assuming(&self, part: &Self, truth: bool) -> Self {
        let constant = |truth| if truth { Self::TRUE } else { Self::FALSE };
        // One side with the value `decisive` decides the whole, and the other value is needless.
        let join = |sides: &[Self], decisive: bool, connect: fn(Vec<Self>) -> Self| {
            let mut sides: Vec<Self> = sides
                .iter()
                .map(|side| side.assuming(part, truth))
                .collect();
            sides.retain(|side| *side != constant(!decisive));
            if sides.contains(&constant(decisive)) {
                constant(decisive)
            } else if sides.len() == 1 {
                sides.remove(0)
            } else {
                connect(sides)
            }
        };
        match self {
            _ if self == part => constant(truth),
            Self::And(sides) => join(sides, false, Self::And),
            Self::Or(sides) => join(sides, true, Self::Or),
            Self::Not(body) => match body.assuming(part, truth) {
                body if body == Self::TRUE => Self::FALSE,
                body if body == Self::FALSE => Self::TRUE,
                body => body.negated(),
            },
            Self::Atom(..) | Self::Compare(..) | Self::Quantified(..) => self.clone(),
        }
    }
}

impl Term {
    /// Replaces this term or some within it, as [`Formula::map_terms`] does.
    #[must_use]
    pub fn map_terms(&self, change: &mut dyn FnMut(&Self) -> Option<Self>) -> Self {
        change(self).unwrap_or_else(|| match self {
            Self::Apply(symbol, terms) => Self::Apply(*symbol, map_each(terms, change)),
            Self::Variable(_) | Self::Zero | Self::Value(..) => self.clone(),
        })
    }
}

impl Binder {
    /// Replaces terms in the arguments of the quorums, as [`Formula::map_terms`] does.
    pub(crate) fn map_terms(&self, change: &mut dyn FnMut(&Term) -> Option<Term>) -> Self {
        let mut copy = |quorum: &Quorum| Quorum {
            kind: quorum.kind,
            arguments: map_each(&quorum.arguments, change),
        };
        match self {
            Self::Forall | Self::Exists => self.clone(),
            Self::Members(quorum) => Self::Members(copy(quorum)),
            Self::Shared(quorums) => Self::Shared(quorums.iter().map(copy).collect()),
        }
    }
}

fn map_each(terms: &[Term], change: &mut dyn FnMut(&Term) -> Option<Term>) -> Vec<Term> {
    terms.iter().map(|term| term.map_terms(change)).collect()
}
