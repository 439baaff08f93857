//! The rules on what a formula may read.
//!
//! The rules for actions make refinement sound. An action reads the local state of its own node
//! alone, and facts only in guards and without a negation. So if an action is possible with what
//! one node knows, then it is possible, with the same effect, in every global state that includes
//! this knowledge. That is why a step of a real node can be checked without the other nodes.

use std::collections::BTreeSet;

use super::syntax_hints::SHARED_STATE;
use crate::logic::{Binder, Formula, Kind, Mention, SymbolId, Term, VariableId, Vocabulary};
use crate::source::{Mistake, Span};

/// The part of a specification in which a formula stands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    /// An axiom, or a statement of `init`.
    Timeless,
    /// A guard of an action of this node.
    Guard(VariableId),
    /// An assignment, an `emit` or an `if` in an action of this node.
    Effect(VariableId),
    /// An invariant, a lemma, or the update of a ghost.
    Observer,
}

/// Checks the symbols that a statement reads. `written` are those that the statements before it
/// have changed.
pub(super) fn check_reads(
    vocabulary: &Vocabulary,
    reader: Reader,
    written: &BTreeSet<SymbolId>,
    span: Span,
    mentions: impl FnOnce(&mut dyn FnMut(Mention<'_>)),
) -> Result<(), Mistake> {
    let mut first = None;
    mentions(&mut |mention| {
        if first.is_none() {
            first = objection(vocabulary, reader, written, &mention);
        }
    });
    first.map_or(Ok(()), |message| Err(span.mistake(message)))
}

fn objection(
    vocabulary: &Vocabulary,
    reader: Reader,
    written: &BTreeSet<SymbolId>,
    mention: &Mention<'_>,
) -> Option<String> {
    let symbol = &vocabulary.symbols[mention.symbol];
    let name = &symbol.name;
    Some(match (reader, symbol.kind) {
        (_, Kind::Immutable) => return None,
        // The prover assumes an axiom in every state without proving that actions keep it. And it
        // takes the right sides of `init` as they are, without a state for them to read.
        (Reader::Timeless, _) => {
            format!("axioms and `init` can read only what is immutable, and `{name}` is not")
        }
        // With this rule, it makes no difference whether statements run in order or all at once.
        _ if written.contains(&mention.symbol) => {
            format!("this reads `{name}` after a statement that changes it: move it up")
        }
        // A proof may add ghosts. If an action could read them, the proof would be about other runs
        // than those of the specification. Refinement also keeps no ghosts.
        (Reader::Guard(_) | Reader::Effect(_), Kind::Ghost) => {
            format!(
                "no node can read the ghost `{name}`: use a local relation or a fact. \
                 {SHARED_STATE}"
            )
        }
        // The argument must be the very parameter, and not merely equal to it: refinement drops
        // this argument, and reads the table of the node that acts.
        (Reader::Guard(actor) | Reader::Effect(actor), Kind::Local)
            if mention.arguments[0] != Term::Variable(actor) =>
        {
            format!(
                "this reads `{name}` of another node than `{}`: let that node emit a fact \
                 instead. {SHARED_STATE}",
                vocabulary.variables[actor].name
            )
        }
        // A node knows only some of the true facts. A guard without negated facts that holds for
        // these also holds for all of them.
        (Reader::Guard(_), Kind::Fact) if !mention.is_positive => format!(
            "no node can know that the fact `{name}` is false, since a message may be on its way: \
             use a local relation. {SHARED_STATE}"
        ),
        // Here not even a fact without a negation is safe: an `if` would take one branch with the
        // facts that the node knows, and the other with all that are true.
        (Reader::Effect(_), Kind::Fact) => format!(
            "an effect cannot depend on the fact `{name}`, which a node may not have learned: \
             `require` it, in an action of its own. To receive a set or a vector, let that action \
             take one row of it"
        ),
        (Reader::Observer | Reader::Guard(_) | Reader::Effect(_), _) => return None,
    })
}

/// Checks that `meets` occurs only where it is assumed: in an axiom, and without a negation.
pub(super) fn check_meets(formula: &Formula, is_axiom: bool, span: Span) -> Result<(), Mistake> {
    // Refinement tests `meets` by a condition that is sufficient but not necessary (see
    // `Quorum::meet`). In this position, an error of that test can only be a false alarm.
    let mut is_misplaced = false;
    formula.visit(true, &mut |part, is_positive| {
        let is_meets = matches!(part, Formula::Quantified(Binder::Shared(_), ..));
        is_misplaced |= is_meets && !(is_axiom && is_positive);
    });
    if is_misplaced {
        return Err(span.mistake("`meets` can only be the conclusion of an `axiom`: move it there"));
    }
    Ok(())
}
