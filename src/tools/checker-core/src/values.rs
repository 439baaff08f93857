//! Values of types that the checker does not know: how they are held, hashed, encoded and signed,
//! and how the node ids in them are renamed. The random number generator is here too.

pub(crate) mod permutation;
pub(crate) mod rng;
pub(crate) mod round_trip;
pub(crate) mod symbolic_keys;
pub(crate) mod tree;
pub mod value;
