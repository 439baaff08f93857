//! Steps that skip the rules of Paxos Commit. **Each of them voids its guarantees.**
//!
//! They exist so that a model can seed a bug, such as a leader that skips phase 1. A program that
//! runs the protocol never calls them.

use quorate_machine::NodeId;

use super::{Leading, Values};

/// Begins phase 2 with any proposal, whatever the acceptors have promised.
pub fn begin_phase_2(leading: &mut Leading, values: Values) {
    leading.phase_2(values);
}

/// Records that an acceptor has accepted `values`, although it has not said so.
pub fn record_acceptance(leading: &mut Leading, acceptor: NodeId, values: Values) {
    leading.accepted(acceptor, values);
}
