//! The models, properties and seeded bugs of logical clocks and Merkle trees.

pub mod clock;
pub mod merkle;
