//! A Raft cluster on the adapter and QUIC.

use quorate_protocols::consensus::raft::Reply;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_quic::Quic;
use quorate_udp::Deployment;

use crate::network::{DEADLINE, cluster};

#[test]
fn raft_replicates_a_megabyte_value_to_a_node_that_was_down() {
    let data = tempfile::tempdir().unwrap();
    let raft = Deployment::machine("raft", |id, members| Server {
        command_bytes_max: 4 << 20,
        ..Server::new(id, members)
    });
    let mut options = cluster::<3>();
    for options in &mut options {
        options.data = data.path().join(options.node.to_string());
        options.call_timeout = DEADLINE;
        raft.bootstrap(options).unwrap();
    }
    let start = |index: usize| raft.start(&options[index], Quic::bind).unwrap();
    let [first, _second] = [0, 1].map(start);
    let value: String = (0..1_000_000).map(|_| fastrand::alphanumeric()).collect();
    first.call(Request::put("key", &value)).wait().unwrap();

    // Without the first node, a write needs the third, which must have the value before.
    first.shutdown().unwrap();
    let third = start(2);
    third.call(Request::put("other", "short")).wait().unwrap();
    let reply = third.call(Request::get("key")).wait().unwrap();
    assert!(reply == Reply::Value(Some(value)));
}
