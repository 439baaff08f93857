//! The worlds, properties and seeded bugs of Raft as its paper states it. The crate
//! `quorate-models` lists them with all others. They have a crate of their own, so that
//! `cargo tour` compiles no other model.
#![allow(
    missing_docs,
    reason = "published because the registry depends on it; the items of a model are no API"
)]

pub mod raft_paper;
