//! Protocols between clients and servers: retries, batches, caches, backoff.
#![no_std]

extern crate alloc;

pub mod backoff;
pub mod batch;
pub mod cache;
pub mod service;
