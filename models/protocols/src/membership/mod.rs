//! The models, properties and seeded bugs of failure detection, leases and split-brain prevention.

pub mod failure_detector;
pub mod lease;
#[expect(
    clippy::module_inception,
    reason = "this protocol combines the others of its family"
)]
pub mod membership;
pub mod singleton;
pub mod split_brain;
pub mod swim;
