//! Protocols between clients and servers: retries, batches, caches, backoff.

pub mod backoff;
pub mod batch;
pub mod cache;
pub mod retries;
