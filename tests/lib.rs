//! The allocator, the settings and the models that several suites of tests share.

pub mod published;

/// The allocator of `cargo model`. Searches make and drop many small values.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of states in which a test audits the reductions of a world, unless `DEEP` is set.
pub const AUDITED_STATES: usize = 20_000;

/// The value of `SAMPLE_ONE_IN`, or 1. The slow comparisons of the checker with simpler searches
/// then take only one in so many of their random worlds, or of the worlds of the registry.
pub fn sample_one_in() -> u16 {
    let count = std::env::var("SAMPLE_ONE_IN").ok();
    count.and_then(|it| it.parse().ok()).unwrap_or(1).max(1)
}
