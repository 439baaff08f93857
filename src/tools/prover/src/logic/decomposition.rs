//! Takes formulas apart by what their connectives mean, and not by how they are spelt.
//!
//! Under a negation, `&` and `|` change places. So `A & B -> C`, `!A | !B | C` and `!(A & B & !C)`
//! are all one *choice*, with the three sides `!A`, `!B` and `C`.

use super::{Binder, Comparison, Formula, Kind, System};

/// One side of a choice within a formula.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Side {
    /// The condition that this side offers.
    pub formula: Formula,
    /// The whole formula without that side. It demands more, so it is false in more states.
    pub rest: Formula,
    /// The number of the sides that stand within this one. [`Formula::sides`] lists them next.
    pub inner: usize,
}

impl Formula {
    /// Formulas that together say the same as this one. `A | B -> C` consists of `A -> C` and
    /// `B -> C`. One conjunction is split at a time, so that their number cannot explode.
    pub fn demands(&self) -> Vec<Self> {
        self.demands_to_be(true)
    }

    /// The sides of all choices in this formula, from left to right.
    pub fn sides(&self) -> Vec<Side> {
        self.sides_to_be(true)
    }

    /// The claims that all hold, for some values of their free variables, where this one is false.
    #[must_use]
    pub fn violation(&self) -> Self {
        let mut claims = Vec::new();
        self.add_claims(false, &mut claims);
        Self::And(claims)
    }

    /// The claims that all hold, for some values of their free variables, where the premises of
    /// this implication do. `A -> (B -> C)` has the premises `A` and `B`, and `A -> false` has
    /// none, since it only says `!A`.
    fn premises(&self) -> Vec<Self> {
        if let Self::Quantified(Binder::Forall, _, body) = self {
            return body.premises();
        }
        let Self::Or(parts) = self else {
            return Vec::new();
        };
        let [Self::Not(premise), conclusion] = parts.as_slice() else {
            return Vec::new();
        };
        // `a < b | F` is stored as `b <= a -> F`, but nobody means it so.
        let is_order = matches!(**premise, Self::Compare(Comparison::AtMost, ..));
        let mut claims = Vec::new();
        if !is_order && *conclusion != Self::FALSE {
            premise.add_claims(true, &mut claims);
            claims.extend(conclusion.premises());
        }
        claims
    }

    /// True if there are several ways for this formula to have some truth.
    fn is_choice(&self, truth: bool) -> bool {
        match self {
            Self::Not(body) => body.is_choice(!truth),
            Self::And(parts) => !truth && parts.len() > 1,
            Self::Or(parts) => truth && parts.len() > 1,
            Self::Atom(..) | Self::Compare(..) | Self::Quantified(..) => false,
        }
    }

    /// The formulas that stand directly in this one, each with the truth that it needs.
    fn operands(&self, truth: bool) -> Vec<(&Self, bool)> {
        match self {
            Self::Atom(..) | Self::Compare(..) => Vec::new(),
            Self::Not(body) => vec![(body, !truth)],
            Self::And(parts) | Self::Or(parts) => parts.iter().map(|part| (part, truth)).collect(),
            Self::Quantified(_, _, body) => vec![(body, truth)],
        }
    }

    /// A copy in which one of the [`Formula::operands`] is replaced.
    fn with_operand(&self, place: usize, operand: Self) -> Self {
        let mut copy = self.clone();
        match &mut copy {
            Self::Atom(..) | Self::Compare(..) => {}
            Self::Not(body) | Self::Quantified(_, _, body) => **body = operand,
            Self::And(parts) | Self::Or(parts) => parts[place] = operand,
        }
        copy
    }

    fn demands_to_be(&self, truth: bool) -> Vec<Self> {
        match (self, truth) {
            (Self::And(parts), true) | (Self::Or(parts), false) if !parts.is_empty() => {
                let demands = parts.iter().flat_map(|part| part.demands_to_be(truth));
                return demands.collect();
            }
            (Self::Quantified(Binder::Forall, ..), true)
            | (Self::Quantified(Binder::Exists, ..), false) => {}
            // The parts of `exists T. A & B` would no longer speak of the same `T`.
            (Self::Quantified(..), _) => return vec![self.clone()],
            _ => {}
        }
        let mut demands = Vec::new();
        for (place, (operand, truth)) in self.operands(truth).into_iter().enumerate() {
            let inner = operand.demands_to_be(truth);
            if inner.len() > 1 {
                demands.extend(
                    inner
                        .into_iter()
                        .map(|operand| self.with_operand(place, operand)),
                );
            }
        }
        if demands.is_empty() {
            demands.push(self.clone());
        }
        demands
    }

    fn sides_to_be(&self, truth: bool) -> Vec<Side> {
        let mut sides = Vec::new();
        for (place, (operand, operand_truth)) in self.operands(truth).into_iter().enumerate() {
            let mut within = operand.sides_to_be(operand_truth);
            for side in &mut within {
                side.rest = self.with_operand(place, side.rest.clone());
            }
            let mut rest = self.clone();
            if let Self::And(parts) | Self::Or(parts) = &mut rest
                && self.is_choice(truth)
                && !operand.is_choice(truth)
            {
                let part = parts.remove(place);
                sides.push(Side {
                    formula: if truth { part } else { part.opposite() },
                    rest,
                    inner: within.len(),
                });
            }
            sides.extend(within);
        }
        sides
    }

    /// Splits the claim that this formula has some truth into claims that all have to hold.
    fn add_claims(&self, truth: bool, claims: &mut Vec<Self>) {
        let is_joint = match self {
            Self::Not(_) => true,
            Self::And(parts) => truth || parts.len() == 1,
            Self::Or(parts) => !truth || parts.len() == 1,
            Self::Quantified(Binder::Exists, ..) => truth,
            Self::Quantified(Binder::Forall, ..) => !truth,
            Self::Atom(..) | Self::Compare(..) | Self::Quantified(..) => false,
        };
        if is_joint {
            for (operand, truth) in self.operands(truth) {
                operand.add_claims(truth, claims);
            }
        } else if truth {
            claims.push(self.clone());
        } else {
            claims.push(self.clone().negated());
        }
    }
}

impl System {
    /// The premise of one of the [`Formula::demands`] of a property, in each of its readings. The
    /// demand is vacuous if none of them ever holds.
    ///
    /// An implication has one reading. `!(A & B)` can be read as `A -> !B` or as `B -> !A`. And
    /// `honest(N) -> !bad(N)` has none: its only claim about the state is the one that it forbids.
    pub(crate) fn readings_of_premise(&self, demand: &Formula) -> Vec<Formula> {
        let written = Formula::And(demand.premises());
        if self.reads_state(&written) {
            return vec![written];
        }
        let mut claims = Vec::new();
        demand.add_claims(false, &mut claims);
        (0..claims.len())
            .rev()
            .filter(|place| self.reads_state(&claims[*place]))
            .map(|place| Formula::And([&claims[..place], &claims[place + 1..]].concat()))
            .filter(|premise| self.reads_state(premise))
            .collect()
    }

    /// True if a formula reads something that can change.
    pub fn reads_state(&self, formula: &Formula) -> bool {
        let mut reads = false;
        formula.mentions(&mut |mention| {
            reads |= self.vocabulary.symbols[mention.symbol].kind != Kind::Immutable;
        });
        reads
    }
}
