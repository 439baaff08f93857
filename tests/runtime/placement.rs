//! The replication factor and the racks of the database.

use std::fs;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_server::served::{BuiltIn, FromSettings as _};
use quorate_server::settings::{Cluster, ConfigurationError, Settings};
use tempfile::TempDir;

use crate::members::{LONG_DEADLINE, Members, ask, eventually, quorate, run};
use crate::operations::{operate, succeeds};

const KEYS: usize = 24;
const TWO_RACKS: &str = "replication_factor = 2\nracks = { east = [0, 1], west = [2, 3] }";

/// Validates the settings of a cluster of four, with these further lines.
fn cluster(protocol: &str, lines: &str) -> Result<Cluster, ConfigurationError> {
    let member = |id| format!("{{ id = {id}, address = '127.0.0.1:700{id}' }}");
    let members = [0, 1, 2, 3].map(member).join(", ");
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("n0.toml");
    let text = format!("cluster = 7\nprotocol = '{protocol}'\nmembers = [{members}]\n{lines}");
    fs::write(&file, text).unwrap();
    Settings::read(&file)?.cluster(&BuiltIn::profiles())
}

/// Prepares a cluster whose settings files have these further lines.
fn prepare(count: usize, lines: &str) -> Members {
    Members::prepare("database", count, LONG_DEADLINE).with_settings(lines)
}

/// Stores [`KEYS`] keys at all their replicas.
fn fill(members: &Members) {
    let mut client = members.connect_patiently(0);
    for key in 0..KEYS {
        let set = format!("SET k{key}@ALL {key}");
        eventually("a write", || ask(&mut client, &set) == "OK");
    }
}

/// The number of keys that these members store together.
fn stored(members: &Members, ids: &[usize]) -> usize {
    let keys = |id: &usize| members.info(*id, "keys").parse::<usize>().unwrap();
    ids.iter().map(keys).sum()
}

#[test]
fn an_invalid_factor_or_rack_is_refused_with_advice() {
    for (lines, expected) in [
        ("replication_factor = 0", "is 0: give a number from 1 to 4"),
        ("replication_factor = 5", "is 5: give a number from 1 to 4"),
        ("replication_factor = 4\nspares = [3]", "from 1 to 3"),
        ("racks = {}", "no rack lists {n0, n1, n2, n3}"),
        ("racks.a = [0, 1, 2]\nspares = [3]", "no rack lists {n3}"),
        ("racks = { a = [0, 1, 2, 3], b = [] }", "`b` is empty"),
        (
            "racks = { a = [0, 1], b = [1, 2, 3] }",
            "n1 is listed twice",
        ),
        ("racks.a = [0, 1, 2, 3, 64]", "`a` lists the id 64"),
    ] {
        let error = cluster("database", lines).unwrap_err().to_string();
        assert!(error.contains(expected), "{lines}: {error}");
    }
    for lines in ["replication_factor = 3", "racks.a = [0, 1, 2, 3]"] {
        let error = cluster("raft", lines).unwrap_err().to_string();
        assert!(error.starts_with("raft has no hash ring"), "{error}");
    }
    let error = cluster("raft", "writes = 'agreed'")
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("raft has only one way"), "{error}");
}

#[test]
fn the_identity_changes_exactly_if_the_placement_or_the_way_to_write_does() {
    let identity = |lines| Rebalance::identity(&cluster("database", lines).unwrap(), NodeId(0));
    let placements = [
        [
            "writes = 'last-write-wins'",
            "replication_factor = 3\nracks.all = [3, 2, 1, 0]",
        ],
        ["replication_factor = 1"; 2],
        ["writes = 'agreed'"; 2],
        ["replication_factor = 4"; 2],
        [
            "racks = { a = [0, 1], b = [2, 3] }",
            "racks = { z = [1, 0], b = [2, 3] }",
        ],
        ["racks = { a = [0, 2], b = [1, 3] }"; 2],
        ["spares = [2, 3]", "spares = [2, 3]\nreplication_factor = 2"],
        ["spares = [2, 3]\nreplication_factor = 1"; 2],
        ["spares = [2, 3]\nracks = { a = [0, 1, 2], b = [3] }"; 2],
    ];
    for one in placements {
        for other in placements {
            let is_same = identity(one[0]) == identity(other[1]);
            assert_eq!(is_same, one == other, "{one:?} and {other:?}");
        }
    }
}

#[test]
fn the_default_settings_make_the_machine_that_is_checked() {
    let served = Rebalance::machine(&cluster("database", "").unwrap(), NodeId(1));
    let checked = Rebalance::new(NodeId(1), NodeSet::first(4), NodeSet::EMPTY);
    assert_eq!(served, checked.unwrap());
}

#[test]
fn init_writes_the_factor_and_the_racks_of_its_flags() {
    let directory = TempDir::new().unwrap();
    let init = "init new --protocol database --members 4 --replication-factor 2";
    let init = |racks| run(quorate(&format!("{init} {racks}")).current_dir(&directory));
    for (racks, expected) in [
        ("--rack east=0,1", "no rack lists {n2, n3}"),
        ("--rack east", "use NAME=IDS"),
    ] {
        let refused = init(racks);
        assert_eq!(refused.status, 2);
        assert!(refused.errors.contains(expected), "{refused:?}");
    }
    assert_eq!(
        init("--rack west=2 --rack east=0,1 --rack west=3").status,
        0
    );
    let settings = Settings::read(&directory.path().join("new/n3.toml")).unwrap();
    assert_eq!(
        settings.cluster(&BuiltIn::profiles()).unwrap().placement,
        cluster("database", TWO_RACKS).unwrap().placement
    );
}

#[test]
fn a_rack_serves_level_one_while_the_other_rack_is_down() {
    let mut members = prepare(4, TWO_RACKS).bootstrapped();
    fill(&members);
    assert_eq!(stored(&members, &[0, 1]), KEYS);
    assert_eq!(stored(&members, &[2, 3]), KEYS);
    members.kill(2);
    members.kill(3);
    for key in 0..KEYS {
        members.check_replies(&format!("n0: SET k{key}@ONE new -> OK"));
    }
    members.check_replies("n0: SET k0@QUORUM newer -> UNKNOWN");
}

#[test]
fn init_and_a_check_of_the_settings_name_each_rack_that_must_not_be_lost() {
    for (placement, vital) in [
        ("", None),
        ("--rack a=0,1 --rack b=2,3 --rack c=4,5", None),
        (
            "--rack a=0,1,2 --rack b=3,4,5",
            Some("{n0, n1, n2} or of {n3, n4, n5}"),
        ),
        // The rack of one member cannot hold two of a key's three replicas.
        (
            "--rack a=0,1,2,3,4 --rack b=5",
            Some("{n0, n1, n2, n3, n4}"),
        ),
        // A quorum of two replicas is both.
        (
            "--rack a=0,1 --rack b=2,3 --rack c=4,5 --replication-factor 2",
            Some("{n0, n1} or of {n2, n3} or of {n4, n5}"),
        ),
    ] {
        let directory = TempDir::new().unwrap();
        let init = format!("init new --protocol database --members 6 {placement}");
        for command in [init.trim(), "serve --check-config --config new/n4.toml"] {
            let finished = run(quorate(command).current_dir(&directory));
            assert_eq!(finished.status, 0, "{finished:?}");
            let warning = finished
                .output
                .split_once("Warning: the loss of the rack of ");
            let named = warning.and_then(|(_, rest)| rest.split(" would stop").next());
            assert_eq!(named, vital, "{command}");
        }
    }
}

#[test]
fn a_removal_warns_once_the_loss_of_a_rack_would_stop_the_service() {
    let lines = "spares = [5]\nracks = { a = [0, 1], b = [2], c = [3, 4, 5] }";
    let members = prepare(6, lines).bootstrapped();
    fill(&members);
    let remove = |id: usize, epoch: u64| {
        let mut reply = String::new();
        eventually("the removal", || {
            reply = members.ask(0, &format!("MEMBERS REMOVE {id}"));
            reply.starts_with("OK")
        });
        let settled = format!("e{epoch} settled");
        eventually("the new ring", || members.info(0, "ring") == settled);
        reply
    };
    assert_eq!(remove(4, 2), "OK");
    let reply = remove(2, 3);
    let warning = "OK, but the loss of the rack of {n0, n1} would stop the service";
    assert!(reply.starts_with(warning), "{reply}");
}

#[test]
fn a_spare_joins_in_its_own_rack() {
    let lines = "spares = [3]\nreplication_factor = 2\nracks = { a = [0, 1, 2], b = [3] }";
    let members = prepare(4, lines).bootstrapped();
    fill(&members);
    eventually("the join", || {
        members.ask(0, "MEMBERS ADD 3");
        members.ask(3, "INFO").contains("ring:e2 settled")
    });
    // Every key has a replica in each rack, and n3 is alone in its rack.
    assert_eq!(stored(&members, &[3]), KEYS);
    eventually("the hand-over", || stored(&members, &[0, 1, 2]) == KEYS);
    members.check_replies("n3: GET k0 -> 0");
}

#[test]
fn a_reload_or_a_restart_with_another_placement_is_refused_and_loses_nothing() {
    let mut members = prepare(4, TWO_RACKS).bootstrapped();
    fill(&members);
    let before = stored(&members, &[0]);
    let changes = [
        ("factor = 2", "factor = 3"),
        ("[0, 1], west = [2, 3]", "[0, 2], west = [1, 3]"),
    ];
    for (earlier, (old, new)) in changes.into_iter().enumerate() {
        members.edit_settings(0, old, new);
        members.signal(0, "HUP");
        eventually("a refused reload", || {
            let log = members.log(0);
            log.matches("its replication factor or its racks differ")
                .count()
                > earlier
        });
        members.kill(0);
        let refused = run(quorate("serve --config").arg(&members.settings[0]));
        assert_eq!(refused.status, 2);
        let advice = "`replication_factor` and `racks`";
        assert!(refused.errors.contains(advice), "{refused:?}");
        members.edit_settings(0, new, old);
        members.serve(0, "");
        assert_eq!(stored(&members, &[0]), before);
    }
}

#[test]
fn members_that_disagree_on_the_placement_do_not_cooperate_and_say_why() {
    for flags in ["--replication-factor=1", "--rack=a=0 --rack=b=1"] {
        let mut members = prepare(2, "");
        members.serve(0, "");
        members.serve(1, flags);
        eventually("a complaint", || {
            (members.log(0) + &members.log(1)).contains("replication factor or racks")
        });
        let reply = ask(&mut members.connect_patiently(0), "SET colour green");
        assert!(reply.contains("n0 has never reached {n1}"), "{reply}");
        assert_eq!(stored(&members, &[1]), 0);
    }
}

#[test]
fn a_member_is_ready_while_every_key_has_a_quorum() {
    let lines = "racks = { a = [0], b = [1], c = [2, 3, 4] }";
    let mut members = prepare(5, lines).bootstrapped();
    fill(&members);
    // A whole rack is down, and with it a majority of the members.
    (2..5).for_each(|id| members.kill(id));
    eventually("readiness without the rack", || {
        members.info(0, "reachable") == "{n0, n1}" && members.info(0, "ready") == "yes"
    });
    members.check_replies("n0: GET k7 -> 7\nn0: SET k7 8 -> OK");
    members.kill(1);
    members.serve(2, "");
    eventually("unreadiness, since n3 and n4 have keys too", || {
        members.info(0, "reachable") == "{n0, n2}" && members.info(0, "ready") != "yes"
    });
}

#[test]
fn an_export_needs_one_of_the_replicas_of_every_write() {
    let mut members = prepare(3, "replication_factor = 1").bootstrapped();
    fill(&members);
    assert_eq!(stored(&members, &[0, 1, 2]), KEYS);
    let summary = succeeds(&members, "export all");
    assert!(summary.starts_with(&format!("{KEYS} keys")), "{summary}");
    members.kill(2);
    let (status, why) = operate(&members, "export some --timeout=1");
    assert!(status == 3 && why.contains("too few members"), "{why}");
}
