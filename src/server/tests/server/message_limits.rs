//! The protocols of the papers, with as much data as a message between nodes holds.

use quorate::server::Failure;

use crate::cluster::{Cluster, eventually};

#[test]
fn a_node_catches_up_with_more_data_than_a_message_holds() {
    let value = "v".repeat(100_000);
    for (protocol, write, read) in [
        ("epidemics_paper", "Update", "Read"),
        ("cap_available", "Put", "Get"),
    ] {
        let mut cluster = Cluster::init(2, &format!("--protocol {protocol}"));
        cluster.serve(0);
        for key in 0..60 {
            let line = format!("CALL {write} {key} {value}");
            cluster.request(0, &line).unwrap();
        }
        // The restart ends the rumors, and empties the queue for n1.
        cluster.kill(0);
        (0..2).for_each(|id| cluster.serve(id));
        for key in 0..60 {
            eventually(&format!("n1 of {protocol} has the key {key}"), || {
                let reply = cluster.request(1, &format!("CALL {read} {key}"));
                reply.ok()??.contains(&value).then_some(())
            });
        }
    }
}

#[test]
fn pbft_paper_replaces_its_primary_for_its_last_request_and_then_says_that_it_is_full() {
    let mut cluster = Cluster::start(4, "--protocol pbft_paper");
    for sum in 1..149 {
        assert_eq!(cluster.request(1, "CALL Add 1"), Ok(Some(sum.to_string())));
    }
    cluster.expect("status --config c/n1.toml", 0, "");
    cluster.kill(0);
    // On a slow machine the view change outlasts the request's timeout, so the counter tells. Two
    // replicas make a result. The third may have timed out again, and then waits for a later view.
    let last = cluster.request(1, "CALL Add 1");
    assert!(matches!(last, Ok(_) | Err(Failure::Unknown(_))), "{last:?}");
    eventually("the last request is executed", || {
        let status = cluster.command("status --config c/n1.toml").output();
        let errors = String::from_utf8(status.unwrap().stderr).unwrap();
        (errors.matches("its counter is 149").count() >= 2).then_some(())
    });
    cluster.serve(0);
    cluster.expect("status --config c/n1.toml", 1, "n1: the log is full");
    for line in ["CALL Add 1", "CALL Read"] {
        assert!(matches!(cluster.request(1, line), Err(Failure::Failed(_))));
    }
}
