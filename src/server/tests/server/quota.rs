//! The limit on stored data.

use std::fs;

use quorate::server::Failure;

use crate::cluster::{Cluster, eventually, free_address};
use crate::members::add;

const LIMIT: u64 = 20_000;

/// The flags of `init`, the number of nodes, the node that takes the requests, and the commands
/// that write, read and delete.
type Case = (&'static str, u64, u64, [&'static str; 3]);

const KEYS: [&str; 3] = ["SET KEY VALUE", "GET KEY", "DEL KEY"];
const CALLS: [&str; 3] = ["CALL Put KEY VALUE", "CALL Get KEY", "CALL Delete KEY"];
const NO_DELETE: [&str; 3] = ["CALL Put KEY VALUE", "CALL Get KEY", ""];
const BEGIN: [&str; 3] = [r#"CALL Begin {"0":{"KEY":"VALUE"}}"#, "CALL Get KEY", ""];
const BATCHES: [&str; 3] = [
    r#"CALL Write [["KEY","VALUE"],["other",null]] One"#,
    "CALL Read KEY One",
    r#"CALL Write [["KEY",null],["other",null]] One"#,
];

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("raft", 3, 1, KEYS),
    ("raft --set snapshot_entries=10", 1, 0, CALLS),
    ("pbft", 4, 1, KEYS),
    ("quorum_register", 1, 0, KEYS),
    ("database", 1, 0, CALLS),
    ("database --set writes=last-write-wins", 1, 0, BATCHES),
    ("gossip", 1, 0, CALLS),
    ("causal", 1, 0, NO_DELETE),
    ("merkle_sync", 2, 0, CALLS),
    ("two_phase_commit", 1, 0, BEGIN),
    ("paxos_commit", 1, 0, BEGIN),
    ("cap_store", 1, 0, CALLS),
    ("strong_store", 1, 0, CALLS),
    ("epidemics_paper", 2, 0, ["CALL Update KEY VALUE", "CALL Read KEY", "CALL Update KEY null"]),
    // In these two, the node that takes the requests stores nothing.
    ("database --set spares=1", 2, 1, KEYS),
    ("cache", 2, 1, NO_DELETE),
];

fn start(flags: &str, count: u64) -> Cluster {
    let mut cluster = Cluster::init(count, &format!("--protocol {flags}"));
    for id in 0..count {
        cluster.edit(id, |config| config.stored_bytes_max = LIMIT);
        cluster.serve(id);
    }
    cluster
}

/// Sends a command about a key until the node no longer asks for another try.
fn send(cluster: &Cluster, id: u64, command: &str, key: u64) -> Result<String, String> {
    let line = command.replace("KEY", &format!("k{key}"));
    let line = line.replace("VALUE", &"v".repeat(300));
    eventually(&format!("{line:.30} has an outcome"), || {
        match cluster.request(id, &line) {
            Ok(reply) => Some(Ok(reply.unwrap_or_default())),
            Err(Failure::Refused(_) | Failure::Unknown(_)) => None,
            Err(failure) => Some(Err(failure.to_string())),
        }
    })
}

/// Writes new keys until one is refused, and returns its number.
fn fill(cluster: &Cluster, id: u64, write: &str) -> u64 {
    let refused = (0..1000).find_map(|key| {
        // The size is measured in the background. Far beyond the limit, the tombstones of these
        // keys would fill the store by themselves.
        std::thread::sleep(std::time::Duration::from_millis(2 * key));
        Some((key, send(cluster, id, write, key).err()?))
    });
    let (key, error) = refused.expect("no write is refused");
    assert!(error.contains("`stored_bytes_max`"), "{error}");
    assert!(key > LIMIT / 300 / 4, "only {key} writes fit: {error}");
    key
}

#[test]
fn a_full_store_refuses_writes_until_deletes_make_room() {
    for &(flags, count, id, [write, read, delete]) in CASES {
        let cluster = start(flags, count);
        let refused = fill(&cluster, id, write);
        let has = |key| send(&cluster, id, read, key).unwrap().contains("vvv");
        assert!(has(0) && !has(refused), "{flags}");
        if delete.is_empty() {
            continue;
        }
        for key in 0..refused {
            send(&cluster, id, delete, key).unwrap();
        }
        eventually(&format!("{flags} has room"), || {
            send(&cluster, id, write, refused).ok()
        });
        assert!(!has(0) && has(refused), "{flags}");
    }
}

#[test]
fn larger_data_opens_and_status_says_why_it_takes_no_writes() {
    let [write, read, _] = KEYS;
    let mut cluster = start("raft", 1);
    let refused = fill(&cluster, 0, write);
    cluster.kill(0);
    cluster.edit(0, |config| config.stored_bytes_max = LIMIT / 10);
    cluster.serve(0);
    assert!(send(&cluster, 0, write, refused).is_err());
    assert_eq!(send(&cluster, 0, read, refused - 1).unwrap().len(), 300);
    let status = "status --config c/n0.toml";
    cluster.expect(status, 1, "more than its `stored_bytes_max` of 2000");
    let bytes = cluster.status()[0]["stored_bytes"].as_u64().unwrap();
    assert!((refused * 460..refused * 480).contains(&bytes), "{bytes}");

    cluster.kill(0);
    let path = cluster.path("n0.toml");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(path, text.replace("stored_bytes_max = 2000\n", "")).unwrap();
    assert!(cluster.config(0).stored_bytes_max > 1 << 30);
    cluster.serve(0);
    send(&cluster, 0, write, refused).unwrap();
    cluster.expect(status, 0, "STORED_BYTES");
}

#[test]
fn overwrites_never_fill_a_store() {
    let cluster = start("raft", 1);
    for _ in 0..10 * LIMIT / 300 {
        send(&cluster, 0, KEYS[0], 0).unwrap();
    }
    eventually("the one value is measured", || {
        let bytes = cluster.status()[0]["stored_bytes"].as_u64()?;
        (460..520).contains(&bytes).then_some(())
    });
    send(&cluster, 0, KEYS[0], 1).unwrap();
}

#[test]
fn reads_that_fill_a_log_are_refused() {
    let mut cluster = Cluster::init(1, "--protocol raft_paper");
    cluster.edit(0, |config| config.stored_bytes_max = 600);
    cluster.serve(0);
    fill(&cluster, 0, "CALL Get x");
}

#[test]
fn a_later_member_refuses_writes_while_a_founder_is_full() {
    let mut cluster = start("raft", 1);
    add(&mut cluster, 1, &free_address());
    cluster.kill(1);
    cluster.edit(1, |config| config.stored_bytes_max = 1 << 30);
    cluster.serve(1);
    let refused = fill(&cluster, 1, KEYS[0]);
    let error = send(&cluster, 1, KEYS[0], refused).unwrap_err();
    assert!(error.contains("n0 stores more"), "{error}");
}

#[test]
fn a_store_that_is_full_of_tombstones_says_what_they_wait_for() {
    for (flags, count, words) in [
        ("quorum_register", 1, "for ever"),
        ("gossip", 2, "replicas are up"),
    ] {
        let mut cluster = start(flags, count);
        (1..count).for_each(|id| cluster.kill(id));
        let error = (0..100_000).find_map(|key| {
            let written = send(&cluster, 0, KEYS[0], key);
            send(&cluster, 0, KEYS[2], key).unwrap();
            written.err()
        });
        let error = error.expect("no write is refused");
        assert!(
            error.contains("tombstones") && error.contains(words),
            "{error}"
        );
    }
}

#[test]
fn reads_of_absent_keys_do_not_fill_a_database_with_a_node_down() {
    let mut cluster = start("database", 3);
    cluster.kill(2);
    send(&cluster, 0, KEYS[0], 0).unwrap();
    let is_refused = |key: &u64| {
        let reply = cluster.request(0, &format!("GET absent{key}"));
        matches!(reply, Err(Failure::Refused(text)) if text.contains("promises"))
    };
    (0..100_000).find(is_refused).expect("no read is refused");
    send(&cluster, 0, KEYS[0], 1).unwrap();
    assert_eq!(send(&cluster, 0, KEYS[1], 0).unwrap().len(), 300);
    cluster.serve(2);
    eventually("the promises are collected", || {
        (cluster.request(0, "GET other") == Ok(None)).then_some(())
    });
}

/// A replica that claims to be full may be Byzantine.
#[test]
fn one_full_replica_does_not_stop_pbft() {
    let mut cluster = Cluster::init(4, "--protocol pbft");
    cluster.edit(3, |config| config.stored_bytes_max = 100);
    (0..4).for_each(|id| cluster.serve(id));
    eventually("n3 is full", || send(&cluster, 3, KEYS[0], 0).err());
    for key in 0..20 {
        send(&cluster, 0, KEYS[0], key).unwrap();
    }
}
