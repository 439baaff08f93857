//! The checks of Jepsen's workloads that have an invariant of their own, and need no search.

pub mod bank;
pub mod long_fork;
pub mod set_full;
