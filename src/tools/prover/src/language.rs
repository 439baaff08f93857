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
use syntax::{Declaration, Name};

/// Reads a specification and its proof. Stops at the first mistake.
///
/// An included specification is read at its `include`. All proofs come after all specifications,
/// and a proof comes after those of the specifications that its own includes.
pub(crate) fn read(source: &Source) -> Result<System, Mistake> {
    let mut reader = Reader {
        source,
        context: Context::new(source),
        begun: vec![0],
        ended: Vec::new(),
    };
    reader.read(File::Specification(0))?;
    for number in std::mem::take(&mut reader.ended) {
        reader.read(File::Proof(number))?;
    }
    reader.context.finish()
}

/// The names after `include` in a specification. There are none if its text has a mistake.
pub(crate) fn included_by(source: &Source, number: usize) -> Vec<String> {
    let declarations = syntax::parse(source, File::Specification(number)).unwrap_or_default();
    let mut names = Vec::new();
    for declaration in declarations {
        if let Declaration::Include(name) = declaration.value {
            names.push(name.value.to_owned());
        }
    }
    names
}

struct Reader<'a> {
    source: &'a Source,
    context: Context<'a>,
    /// The numbers of the specifications whose reading has begun, and has ended.
    begun: Vec<usize>,
    ended: Vec<usize>,
}

impl Reader<'_> {
    fn read(&mut self, file: File) -> Result<(), Mistake> {
        for declaration in syntax::parse(self.source, file)? {
            if let (Declaration::Include(name), false) = (&declaration.value, file.is_proof()) {
                self.include(name)?;
            }
            for formula in declaration.value.formulas() {
                quantifier_scope::check(self.source, formula)?;
            }
            self.context.declare(&declaration)?;
        }
        if let File::Specification(number) = file {
            self.ended.push(number);
        }
        Ok(())
    }

    fn include(&mut self, Name { span, value: name }: &Name<'_>) -> Result<(), Mistake> {
        let Some(number) = self.source.number_of(name) else {
            return Err(span.mistake(format!(
                "there is no {name}.spec: put it beside this file, and write its name without a \
                 folder or an extension. A program also lists it in `specification!`"
            )));
        };
        if self.begun.contains(&number) {
            let message = format!("{name}.spec is a part of this specification already");
            return Err(span.mistake(message + ": remove this line"));
        }
        self.begun.push(number);
        self.read(File::Specification(number))
    }
}
