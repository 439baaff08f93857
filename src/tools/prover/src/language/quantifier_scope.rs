//! Demands brackets where a reader could take a quantifier to end earlier than it does.
//!
//! The body of a quantifier reaches as far to the right as it can. But in
//! `majority M. vote(M, V) -> chosen(V)`, the last `M` stands before the arrow, and a reader ends
//! the quantifier there. That is refused if it changes the meaning. It does not in
//! `majority M. vote(M, V) & asked(V)`, which is accepted.
//!
//! `exists T. A -> B` is refused even if `B` uses `T`. Any `T` for which `A` is false makes it
//! true, so it is almost never what its author means.

use super::syntax::{Application, Bound, Connective, Formula, Quantifier};
use crate::source::{Mistake, Source, Span};

/// A connective, from the loosest to the tightest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sign {
    Arrow,
    Or,
    And,
    Not,
}

/// One of the things that a reader meets from left to right, within one pair of brackets.
enum Token<'f> {
    Opening(Opening<'f>),
    Sign(Sign),
    /// An atom, a comparison, a constant, or a formula in brackets.
    Operand(&'f Formula<'f>),
}

/// A quantifier, without its body.
struct Opening<'f> {
    quantifier: &'f Quantifier<'f>,
    variables: &'f [Bound<'f>],
    /// The place of the quantifier with its body.
    whole: Span,
    body: Span,
}

/// A way in which a reader could misunderstand a quantifier.
#[derive(Clone, Copy)]
enum Misreading {
    /// The quantifier seems to end at this offset, after which its variables are not used.
    EndsAt(usize),
    /// The variables of an `exists` are used beyond an arrow, so it cannot end before that.
    PremiseUnderExists,
}

/// Checks the quantifiers of a formula, also those in its brackets.
pub(super) fn check(source: &Source, formula: &Formula<'_>) -> Result<(), Mistake> {
    let tokens = tokens(formula);
    for (place, token) in tokens.iter().enumerate() {
        let before = &tokens[..place];
        let rest = &tokens[place + 1..];
        match token {
            Token::Opening(opening) => {
                if let Some(misreading) = opening.misreading(before, rest) {
                    return Err(opening.mistake(source, misreading));
                }
            }
            Token::Operand(operand) => {
                if let Connective::Bracketed(inner) = &*operand.value {
                    check(source, inner)?;
                }
            }
            Token::Sign(_) => {}
        }
    }
    Ok(())
}

fn tokens<'f>(formula: &'f Formula<'f>) -> Vec<Token<'f>> {
    let joined = |parts: Vec<&'f Formula<'f>>, sign: Sign| {
        let mut all = Vec::new();
        for part in parts {
            all.extend((!all.is_empty()).then_some(Token::Sign(sign)));
            all.extend(tokens(part));
        }
        all
    };
    let prefixed = |first: Token<'f>, body| [first].into_iter().chain(tokens(body)).collect();
    match &*formula.value {
        Connective::Constant(_)
        | Connective::Atom(_)
        | Connective::Compare(..)
        | Connective::Bracketed(_) => vec![Token::Operand(formula)],
        Connective::Not(body) => prefixed(Token::Sign(Sign::Not), body),
        Connective::And(parts) => joined(parts.iter().collect(), Sign::And),
        Connective::Or(parts) => joined(parts.iter().collect(), Sign::Or),
        Connective::Implies(left, right) | Connective::Equivalent(left, right) => {
            joined(vec![left, right], Sign::Arrow)
        }
        // `any a meets any b` has no body in the text, and reaches over nothing.
        Connective::Quantified(_, _, body) if body.span.end < formula.span.end => {
            vec![Token::Operand(formula)]
        }
        Connective::Quantified(quantifier, variables, body) => {
            let opening = Opening {
                quantifier,
                variables,
                whole: formula.span,
                body: body.span,
            };
            prefixed(Token::Opening(opening), body)
        }
    }
}

impl Opening<'_> {
    /// The first way to read another meaning into this quantifier. `before` are the tokens before
    /// it, and `body` those after it.
    fn misreading(&self, before: &[Token<'_>], body: &[Token<'_>]) -> Option<Misreading> {
        let sign_before = before.iter().rev().find_map(|token| match token {
            Token::Sign(sign) => Some(*sign),
            Token::Opening(_) | Token::Operand(_) => None,
        });
        // To end this quantifier also ends those that have begun within it.
        let mut open = vec![self];
        let mut loosest = Sign::Not;
        let mut end = self.body.start;
        for (place, token) in body.iter().enumerate() {
            match token {
                Token::Opening(inner) => open.push(inner),
                Token::Operand(operand) => end = operand.span.end,
                Token::Sign(Sign::Not) => {}
                Token::Sign(sign) => {
                    let mut variables = open.iter().flat_map(|quantifier| quantifier.variables);
                    let rest = &body[place..];
                    let looks_ended = !variables.any(|variable| uses(rest, variable.name.value));
                    // A quantifier may move past an `&` or an `|` whose other side does not use its
                    // variables, if the operands of that connective stay the same.
                    let is_harmless =
                        *sign != Sign::Arrow && *sign <= loosest && sign_before <= Some(*sign);
                    if looks_ended && !is_harmless {
                        return Some(Misreading::EndsAt(end));
                    }
                    if *sign == Sign::Arrow && open.iter().all(|quantifier| quantifier.is_exists())
                    {
                        return Some(Misreading::PremiseUnderExists);
                    }
                    loosest = loosest.min(*sign);
                }
            }
        }
        None
    }

    fn is_exists(&self) -> bool {
        matches!(self.quantifier, Quantifier::Exists | Quantifier::Shared(_))
    }

    fn mistake(&self, source: &Source, misreading: Misreading) -> Mistake {
        let quote = |start, end| {
            source.quote(Span {
                start,
                end,
                ..self.whole
            })
        };
        let head = quote(self.whole.start, self.body.start);
        let bracketed = format!("{head} ({})", source.quote(self.body));
        self.whole.mistake(match misreading {
            Misreading::EndsAt(end) => format!(
                "this quantifier reaches further than it may seem to: write `({}) {}` to end it \
                 early, or `{bracketed}` to mean all of it",
                quote(self.whole.start, end),
                quote(end, self.whole.end),
            ),
            Misreading::PremiseUnderExists => format!(
                "one value for which both sides of the arrow are false makes this true: write `&` \
                 for the arrow if some value satisfies both sides, `forall` if the arrow holds for \
                 every value, or `{bracketed}` if you mean it as it stands"
            ),
        })
    }
}

/// True if a variable of this name occurs in some tokens.
fn uses(all: &[Token<'_>], variable: &str) -> bool {
    let is_in = |term: &Application<'_>| term.uses(variable);
    all.iter().any(|token| match token {
        Token::Sign(_) => false,
        Token::Opening(opening) => opening.quantifier.quorums().iter().any(is_in),
        Token::Operand(operand) => match &*operand.value {
            Connective::Atom(atom) => is_in(atom),
            Connective::Compare(_, left, right) => is_in(left) || is_in(right),
            Connective::Bracketed(inner) => uses(&tokens(inner), variable),
            Connective::Quantified(quantifier, ..) => quantifier.quorums().iter().any(is_in),
            Connective::Constant(_)
            | Connective::Not(_)
            | Connective::And(_)
            | Connective::Or(_)
            | Connective::Implies(..)
            | Connective::Equivalent(..) => false,
        },
    })
}
