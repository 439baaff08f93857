//! Tests of the adapter, `src/runtime`: `cargo test --test adapter`.
//!
//! Most of them run on the simulated sockets, clock and links of [`network`].

mod delivery;
mod edits;
mod embedded;
mod moving;
mod network;
mod pbft_paper;
mod plain;
mod recovery;
mod security;
mod signatures;
mod versions;
mod wire;
