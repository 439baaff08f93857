//! The allocator and the settings that several suites of tests share.

/// The allocator of `cargo model`. Searches make and drop many small values.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of states in which a test audits the reductions of a world, unless `DEEP` is set.
pub const AUDITED_STATES: usize = 20_000;
