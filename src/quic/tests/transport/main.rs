//! Tests of the QUIC transport through its public interface, on loopback.

mod delivery;
mod network;
mod raft;
mod reconnection;
mod security;
