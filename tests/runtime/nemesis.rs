//! Short rounds of the nemesis, which injects faults into clusters of processes.

use std::path::Path;
use std::time::Duration;

use quorate_checker::action::Cut;
use quorate_machine::NodeId;
use quorate_server::served::BuiltIn;
use quorate_server_simulation::recordings::Protocols;
use quorate_server_simulation::tooling::cluster::Subject;
use quorate_server_simulation::tooling::nemesis::{Plan, cuts, outage, round};

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");
const PLAN: Plan = Plan {
    protocol: Subject::BuiltIn(BuiltIn::Raft),
    members: 5,
    clients: 8,
    pause: Duration::from_millis(2),
    seed: 7,
    fault_phase: Duration::from_secs(4),
    namespaces: false,
};

#[test]
fn a_cluster_keeps_its_guarantees_under_faults_and_recovers() {
    let tally = round(Path::new(PROGRAM), &PLAN, &Protocols::built_in()).unwrap();
    assert!(tally.answered > 100 && tally.faults.len() > 3, "{tally}");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_cluster_in_network_namespaces_keeps_its_guarantees_under_faults() {
    let plan = Plan {
        protocol: BuiltIn::Register.into(),
        namespaces: true,
        ..PLAN
    };
    let tally = round(Path::new(PROGRAM), &plan, &Protocols::built_in()).unwrap();
    assert!(tally.answered > 100, "{tally}");
}

/// Requires that a new cluster serves within five seconds of this cut, in which n0 stands for
/// the leader.
fn serves_despite(protocol: BuiltIn, members: usize, cut: &Cut) {
    let plan = Plan {
        protocol: protocol.into(),
        members,
        ..PLAN
    };
    let index = cuts(&plan).unwrap().iter().position(|it| it == cut);
    outage(Path::new(PROGRAM), &plan, index.unwrap()).unwrap();
}

#[test]
fn raft_serves_while_its_leader_is_deaf() {
    serves_despite(BuiltIn::Raft, 3, &Cut::Deaf(NodeId(0)));
}

#[test]
fn the_service_moves_from_a_worker_that_does_not_reach_the_lease_authority() {
    serves_despite(BuiltIn::Membership, 5, &Cut::Link(NodeId(0), NodeId(3)));
}
