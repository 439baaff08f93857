//! The worlds, properties and seeded bugs of retries, batching, caching and back-off.

pub mod backoff;
pub mod batch;
pub mod cache;
pub mod service;
