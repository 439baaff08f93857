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
use crate::served::own::{AnyMachine, machine, protocol};

pub(crate) fn factories() -> [Factory<AnyMachine>; 17] {
    [
        protocol("paxos_paper", 1..=64, Paxos, identity),
        protocol("raft_paper", 1..=64, Raft, identity),
        protocol("vsr", 3..=64, Vsr::default(), identity),
        protocol("pbft_paper", 4..=64, Pbft, identity),
        protocol("cap", 1..=64, Cap::CONSISTENT, identity),
        protocol("cap_available", 1..=64, Cap::AVAILABLE, identity),
        protocol("store", 1..=64, Store, identity),
        protocol("epidemics_paper", 2..=64, Epidemics, identity),
        machine(("commit", 1), 1..=64, two_phase_commit::Commit::new),
        machine(("paxos_commit", 1), 1..=64, |me, members| {
            paxos_commit::PaxosCommit {
                me,
                members,
                acceptors: Quorums::majority(members).expect("a cluster has a member"),
                timeouts: paxos_commit::Timeouts::DEFAULT,
            }
        }),
        machine(("sync", 1), 2..=64, |me, members| {
            Sync::new(me, members, Sha256)
        }),
        machine(("detector", 1), 2..=64, Detector::new),
        machine(("swim", 1), 2..=64, |me, members| {
            Swim::new(me, members.into())
        }),
        machine(("split_brain", 2), 2..=64, SplitBrain::new),
        machine(("lease", 1), 3..=64, Lease::new),
        machine(("service", 1), 2..=64, |me, _| Service::new(me)),
        machine(("backoff", 1), 2..=64, |me, _| Backoff::new(me)),
    ]
}
