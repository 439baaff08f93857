//! The code that several of the suites in `tests/tests` share, or that they share with libFuzzer.

pub mod fuzz;
pub mod repository;
