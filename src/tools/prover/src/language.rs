//! From the text of a specification to its [meaning](crate::logic).
//!
//! `syntax.rs` has the grammar. `declarations.rs`, `statements.rs` and `formulas.rs` resolve names
//! and infer sorts in `context.rs`. `read_rules.rs` says what each kind of formula may read.
//! `quantifier_scope.rs` demands brackets. `syntax_hints.rs` names the features that the language
//! lacks.

mod context;
mod declarations;
mod formulas;
mod quantifier_scope;
mod read_rules;
mod statements;
mod syntax;
mod syntax_hints;

use crate::logic::System;
use crate::source::{File, Mistake, Source};
use context::Context;

/// Reads a specification and its proof. Stops at the first mistake.
pub(crate) fn read(source: &Source) -> Result<System, Mistake> {
    let mut context = Context::new(source);
    for file in [File::Specification, File::Proof] {
        for declaration in syntax::parse(source, file)? {
            for formula in declaration.value.formulas() {
                quantifier_scope::check(source, formula)?;
            }
            context.declare(&declaration)?;
        }
    }
    context.finish()
}
