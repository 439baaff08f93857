//! A [`Counterexample`] as data, as [`text`] for the terminal and for files, as [`html`] for
//! stateright's Explorer and the gallery, and as [`svg`] for the book.
//!
//! The checker describes each step once, and this crate only lays the description out. Each form
//! draws the same sequence [`diagram`]. States and messages arrive as the strings that `Debug`
//! prints, so a protocol has nothing to implement. Each step is then drawn with the fields that it
//! changes, by their paths. A protocol may add a [`StateView`] of a node's state instead.
//!
//! The commands of the checker and of the prover also share their [`terminal`] output, and their
//! [`suggestions`] for a mistyped name.

mod bug_effects;
pub mod code;
mod compact_debug;
mod counterexample;
pub mod diagram;
pub mod html;
mod state_view;
pub mod suggestions;
pub mod svg;
pub mod terminal;
pub mod text;
mod value;

pub use bug_effects::without_the_bug;
pub use compact_debug::{compact, compact_together, name};
pub use counterexample::{
    Answer, AnswerKind, BrokenRule, Counterexample, Envelope, FairSuffix, Fold, Moment, Narration,
    Node, Outcome, Place, Property, PropertyKind, Refusal, Remark, Request, Sent, Status, Step,
    StepKind, Updated, Witness, WitnessKind, WrongReply,
};
pub use state_view::{StateView, Tile};
pub use value::{Change, Edit, Element, Field, are_alike, changes, differing_fields, fields};

/// Escapes text for the content of an element of HTML or SVG.
fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    // XML allows `>` in any other place.
    text.replace("]]>", "]]&gt;")
}

/// Every text that consists of four of these pieces.
#[cfg(test)]
fn texts_of(pieces: &[&str]) -> Vec<String> {
    (0..4).fold(vec![String::new()], |texts, _| {
        let longer = texts
            .iter()
            .flat_map(|text| pieces.iter().map(move |end| text.clone() + end));
        longer.collect()
    })
}
