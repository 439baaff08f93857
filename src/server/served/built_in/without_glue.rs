//! The built-in machines that have no Redis commands, with the settings in which they are deployed.
//! Clients call them in JSON, as they do [any machine](crate::served::own).

use std::convert::identity;

use quorate_machine::Quorums;
use quorate_papers::{
    cap::Cap, epidemics::Epidemics, paxos::Paxos, pbft::Pbft, raft::Raft, store::Store,
};
use quorate_protocols::clients::{backoff::Backoff, service::Service};
use quorate_protocols::commit::{paxos_commit, two_phase_commit};
use quorate_protocols::consensus::vsr::Vsr;
use quorate_protocols::membership::{detector::Detector, lease::Lease};
use quorate_protocols::membership::{split_brain::SplitBrain, swim::Swim};
use quorate_protocols::storage::sync::Sync;
use quorate_protocols::values::merkle::Sha256;

use crate::served::Factory;
use crate::served::any::Plain;
use crate::served::own::{AnyMachine, machine_in, protocol_in};

pub(crate) fn factories() -> [Factory<AnyMachine>; 17] {
    [
        protocol_in(Plain, "paxos_paper", 1..=64, Paxos, identity),
        protocol_in(Plain, "raft_paper", 1..=64, Raft, identity),
        protocol_in(Plain, "vsr", 3..=64, Vsr::default(), identity),
        protocol_in(Plain, "pbft_paper", 4..=64, Pbft, identity),
        protocol_in(Plain, "cap", 1..=64, Cap::CONSISTENT, identity),
        protocol_in(Plain, "cap_available", 1..=64, Cap::AVAILABLE, identity),
        protocol_in(Plain, "store", 1..=64, Store, identity),
        protocol_in(Plain, "epidemics_paper", 2..=64, Epidemics, identity),
        machine_in(Plain, ("commit", 1), 1..=64, |me, members| {
            two_phase_commit::Commit {
                me,
                members,
                timeouts: two_phase_commit::Timeouts::DEFAULT,
            }
        }),
        machine_in(Plain, ("paxos_commit", 1), 1..=64, |me, members| {
            paxos_commit::PaxosCommit {
                me,
                members,
                acceptors: Quorums::majority(members).expect("a cluster has a member"),
                timeouts: paxos_commit::Timeouts::DEFAULT,
            }
        }),
        machine_in(Plain, ("sync", 1), 2..=64, |me, members| {
            Sync::new(me, members, Sha256)
        }),
        machine_in(Plain, ("detector", 1), 2..=64, Detector::new),
        machine_in(Plain, ("swim", 1), 2..=64, |me, members| {
            Swim::new(me, members.into())
        }),
        machine_in(Plain, ("split_brain", 2), 2..=64, SplitBrain::new),
        machine_in(Plain, ("lease", 1), 3..=64, Lease::new),
        machine_in(Plain, ("service", 1), 2..=64, |me, _| Service::new(me)),
        machine_in(Plain, ("backoff", 1), 2..=64, |me, _| Backoff::new(me)),
    ]
}
