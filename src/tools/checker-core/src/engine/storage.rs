//! The engine's containers. None of them knows what a model is.
//!
//! Begin with [`ids_and_hashes`], which defines state vectors and fingerprints.
//!
//! - [`interning`] gives each distinct value a small number, and [`memo`] remembers results that
//!   are keyed by such numbers.
//! - [`table`] is the set of visited states.
//! - [`level`] packs the states that wait to be expanded, and spills them to disk.
//! - [`state_vectors`] keeps whole states, for the searches that cannot rely on fingerprints.

pub(super) mod ids_and_hashes;
pub(super) mod interning;
pub(super) mod level;
pub(super) mod memo;
pub(super) mod state_vectors;
pub(super) mod table;
