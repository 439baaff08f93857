//! The models, properties and seeded bugs of retries, batching, caching and back-off.

pub mod backoff;
pub mod batch;
pub mod cache;
pub mod retries;
