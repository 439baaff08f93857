//! The tests of the protocols: random runs, directed runs, and single steps.
#![allow(missing_docs, reason = "the names say it; this crate is not published")]

mod atomic_commit;
mod backoff;
mod batch;
mod cache;
mod cap_store;
mod catching_up;
mod causal;
mod citations;
mod counters;
mod database;
mod datagrams;
mod deployed_settings;
mod failure_detector;
mod gossip;
mod harness;
mod inputs;
mod kv;
mod large_groups;
mod lease;
mod matrix;
mod membership;
mod merkle;
mod merkle_sync;
mod message_limits;
mod paxos_commit;
mod paxos_paper;
mod pbft;
mod pbft_paper;
mod quorum_register;
mod raft;
mod raft_paper;
mod rebalance;
mod request_ids;
mod retries;
mod second_failure;
mod simulated;
mod simulated_models;
mod simulation_calls;
mod singleton;
mod split_brain;
mod strong_store;
mod swim;
mod transaction_commit;
mod two_phase_commit;
mod vsr;

/// The names that most tests need.
mod prelude {
    pub(crate) use proptest::{collection::vec, option, prelude::*};
    pub(crate) use quorate_checker::contract::{self, Move};

    pub(crate) use crate::harness::*;
}
