//! A [`Counterexample`] as data, as [`text`] for the terminal and for files, and as [`html`] for
//! stateright's Explorer and for the atlas.
//!
//! The checker describes each step once, and this crate only lays the description out. States and
//! messages arrive as the strings that `Debug` prints, so a protocol has nothing to implement. It
//! may add a [`Picture`] of a node's state.

mod counterexample;
mod fields;
pub mod html;
mod picture;
pub mod text;
mod value;

pub use counterexample::{
    Counterexample, Fold, Node, Outcome, Property, PropertyKind, QuietSuffix, Sent, Status, Step,
    StepKind, Updated,
};
pub use picture::{Picture, Tile};
pub use value::{Change, changes};

/// Escapes text for the content of an HTML element.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
