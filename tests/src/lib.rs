//! The code that several of the suites in `tests/tests` share, or that they share with libFuzzer
//! or with `cargo documents`.

pub mod fuzz;
pub mod memory_disk;
#[cfg(feature = "registry")]
pub mod registry;
pub mod repository;
