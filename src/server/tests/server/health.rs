//! `status`, `/readyz` and the metrics of a node that cannot serve.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::cluster::{Cluster, PATIENCE, eventually, free_address};
use crate::peers::{await_health, copy};
use crate::stops::leader;

fn get(cluster: &Cluster, id: u64, path: &str) -> String {
    let mut stream = TcpStream::connect(cluster.config(id).metrics.unwrap()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

fn with_metrics(count: u64, flags: &str) -> Cluster {
    let cluster = Cluster::init(count, &format!("--protocol {flags}"));
    (0..count).for_each(|id| cluster.edit(id, |config| config.metrics = Some(free_address())));
    cluster
}

fn await_readiness(cluster: &Cluster, id: u64, is_ready: bool) {
    let status = if is_ready { "200" } else { "503" };
    let gauge = format!("\nquorate_ready {}\n", u8::from(is_ready));
    let protocol = cluster.config(id).protocol;
    eventually(&format!("n{id} of {protocol} answers {status}"), || {
        let has_status = get(cluster, id, "/readyz").starts_with(&format!("HTTP/1.1 {status}"));
        (has_status && get(cluster, id, "/metrics").contains(&gauge)).then_some(())
    });
}

#[test]
fn a_node_is_ready_only_while_it_hears_the_nodes_that_it_needs() {
    // The protocol, its nodes, and how many of the last of them make the last one ready.
    let cases = [
        ("raft", 3, 2),
        ("pbft", 4, 3),
        ("quorum_register", 3, 2),
        (
            "quorum_register --set read_quorum=1 --set write_quorum=3",
            3,
            3,
        ),
        ("database", 3, 2),
        ("paxos_paper", 3, 2),
        ("cache", 3, 3),
        ("gossip", 3, 1),
    ];
    for (flags, count, needed) in cases {
        let mut cluster = with_metrics(count, flags);
        let (last, decisive) = (count - 1, count - needed);
        (decisive..count).for_each(|id| cluster.serve(id));
        await_readiness(&cluster, last, true);
        if needed > 1 {
            cluster.kill(decisive);
            await_readiness(&cluster, last, false);
            cluster.serve(decisive);
            await_readiness(&cluster, last, true);
        }
    }
}

#[test]
fn a_full_node_is_not_ready_and_logs_why() {
    let mut cluster = with_metrics(1, "raft");
    cluster.edit(0, |config| config.stored_bytes_max = 1000);
    cluster.serve(0);
    await_readiness(&cluster, 0, true);
    cluster.call(&format!("Put a {}", "v".repeat(1000)), 0, "Done");
    await_readiness(&cluster, 0, false);
    assert!(get(&cluster, 0, "/readyz").contains("`stored_bytes_max`"));
    eventually("the obstacle is logged", || {
        cluster
            .log(0)
            .contains("not ready: n0 stores")
            .then_some(())
    });
}

#[test]
fn silent_connections_keep_neither_a_scraper_nor_status_out() {
    let mut cluster = with_metrics(1, "raft");
    cluster.edit(0, |config| config.connections_max = 4);
    cluster.serve(0);
    let config = cluster.config(0);
    let connect = |address: &String, count| -> Vec<_> {
        let streams = (0..count).map(|_| TcpStream::connect(address).unwrap());
        streams.collect()
    };
    let _scrapers = connect(&config.metrics.unwrap(), 100);
    let _clients = connect(&config.peers[0].clients, 4);
    await_readiness(&cluster, 0, true);
    await_health(&cluster);
    let refusal = cluster.request(0, "GET a").unwrap_err().to_string();
    assert!(refusal.contains("max number of clients"), "{refusal}");
}

/// The guard against rollbacks stops the follower instead, if a peer has stored a later token.
#[test]
fn a_follower_that_has_lost_its_last_entries_fails_status() {
    let mut cluster = Cluster::start(3, "");
    await_health(&cluster);
    let leader = leader(&cluster);
    let id = (leader + 1) % 3;
    let directory = format!("n{id}");
    cluster.signal(id, "STOP");
    copy(&cluster, &directory, "copy");
    cluster.signal(id, "CONT");
    eventually("a write succeeds", || cluster.request(id, "SET a b").ok());
    eventually("it is read", || cluster.request(id, "GET a").ok());
    cluster.kill(id);
    copy(&cluster, "copy", &directory);
    // A node that has stalled holds each read for this long.
    cluster.edit(id, |config| config.call_timeout_ms = 2_000);
    cluster.serve(id);
    let stalled = format!("n{id}: it has applied");
    eventually("the loss is reported, or a new leader repairs it", || {
        let status = cluster
            .command("status --config c/n0.toml")
            .output()
            .unwrap();
        let is_reported = String::from_utf8_lossy(&status.stderr).contains(&stalled)
            || cluster.log(id).contains("is an older copy");
        (is_reported || cluster.request(id, "GET a") == Ok(Some("b".into()))).then_some(())
    });
}
