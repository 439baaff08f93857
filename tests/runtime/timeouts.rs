//! Timeouts as settings: in the file, in flags, and in `quorate timeouts`.

use std::collections::BTreeSet;
use std::fs;

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::server::Server;
use quorate_server::served::{BuiltIn, FromSettings as _, Served as _};
use quorate_server::settings::ConfigurationError;
use quorate_server::settings::timeouts::TimeoutError;

use crate::members::{Finished, Members, eventually, quorate, run};

/// A machine of Raft with these settings.
fn raft(timeouts: &[(&str, u32)], lease_drift_ms: Option<u32>) -> Result<Server, TimeoutError> {
    let mut cluster = Members::prepare("raft", 3, "").cluster.clone();
    cluster.lease_drift_ms = lease_drift_ms;
    for (name, ms) in timeouts {
        cluster.timeouts.insert((*name).into(), *ms);
    }
    let machine = Server::machine(&cluster, NodeId(0)).with_timeouts(&cluster);
    machine.map_err(|error| match error {
        ConfigurationError::Timeout(error) => error,
        other => panic!("{other}"),
    })
}

#[test]
fn configured_timeouts_reach_the_machine_and_the_others_keep_their_defaults() {
    let timeouts = [
        ("election_ms", 900),
        ("give_up_ms", 7_999),
        ("command_ms", 8_000),
    ];
    let server = raft(&timeouts, None).unwrap();
    assert_eq!(server.raft.timeouts.election_ms, 900);
    assert_eq!(server.timeouts.give_up_ms, 7_999);
    assert_eq!(server.raft.timeouts.heartbeat_ms, 30);
}

#[test]
fn unknown_zero_conflicting_and_overlong_timeouts_are_refused() {
    let refusal = |name, ms| raft(&[(name, ms)], None).err().unwrap();
    let unknown = refusal("elections_ms", 900);
    assert!(matches!(unknown, TimeoutError::Unknown { .. }));
    assert!(unknown.to_string().contains("heartbeat_ms"), "{unknown}");
    assert_eq!(refusal("poll_ms", 0), TimeoutError::Zero("poll_ms".into()));
    let zero = TimeoutError::Zero("command_ms".into());
    assert_eq!(refusal("command_ms", 0), zero);
    let conflict = refusal("heartbeat_ms", 100);
    assert!(matches!(conflict, TimeoutError::Conflict(_)));
    let overlong = refusal("give_up_ms", 3_000);
    assert!(matches!(overlong, TimeoutError::OutlastsCalls { .. }));
}

#[test]
fn the_drift_of_leases_is_compared_with_the_configured_election_timeout() {
    let is_conflict = |result| matches!(result, Err(TimeoutError::Conflict(_)));
    assert!(is_conflict(raft(&[], Some(150))));
    assert!(raft(&[("election_ms", 900)], Some(200)).is_ok());
    assert!(is_conflict(raft(&[("election_ms", 100)], Some(120))));
}

#[test]
fn every_protocol_lists_valid_defaults_under_distinct_names() {
    for protocol in BuiltIn::ALL.map(BuiltIn::name) {
        let Finished {
            status,
            output: list,
            errors,
        } = run(&mut quorate(&format!("timeouts --protocol {protocol}")));
        assert_eq!(status, 0, "{protocol}: {errors}");
        let settings = list.lines().filter(|line| !line.starts_with('#'));
        let names: Vec<_> = settings.filter_map(|it| it.split_once(" = ")).collect();
        let distinct: BTreeSet<_> = names.iter().map(|(name, _)| name).collect();
        assert!(1 < names.len(), "{protocol}: {list}");
        assert_eq!(names[0], ("command_ms", "3000"));
        assert_eq!(names.len(), distinct.len(), "{protocol}: {list}");
    }
}

#[test]
fn a_flag_overrides_one_timeout_of_the_file() {
    let members = Members::prepare("raft", 1, "");
    let file = &members.settings[0];
    let text = fs::read_to_string(file).unwrap();
    let table = "[timeouts]\nelection_ms = 250\nheartbeat_ms = 100";
    fs::write(file, format!("{text}\n{table}\n")).unwrap();
    let with_file = |command: &str| run(quorate(command).arg("--config").arg(file));
    assert!(
        with_file("timeouts")
            .output
            .contains("\nelection_ms = 250\n")
    );
    assert_eq!(with_file("serve --check-config").status, 0);
    // This value conflicts only with the file's `heartbeat_ms`.
    for command in ["serve --check-config", "serve"] {
        let Finished {
            status,
            errors: why,
            ..
        } = with_file(&format!("{command} --timeout election_ms=150"));
        assert!(status == 2 && why.contains("twice `heartbeat_ms`"), "{why}");
    }
}

#[test]
fn a_cluster_serves_with_other_timeouts() {
    let members = Members::start("raft", 3, "--timeout=election_ms=400");
    eventually("a write", || members.client("put colour green").status == 0);
}
