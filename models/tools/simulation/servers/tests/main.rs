//! The deployed runtime under faults: simulated clusters, and traces that real processes replay.

mod cluster;
mod live;
mod recordings;
mod served;

/// The allocator of `cargo servers`. A simulation spends an eighth of its time in the system's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
