//! Three nodes of Raft on the thin adapter: `cargo run --example raft`.
//!
//! Each node has a UDP socket and a journal of its own. They share one process here only so that
//! one program can stop and restart them. On three machines, each would call `start_node` once.
//!
//! To copy this into a project that depends on the crate `quorate`, change the imports to
//! `quorate::protocols::consensus`, `quorate::machine` and `quorate::runtime`.

use std::error::Error;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use quorate_consensus::raft::server::{Event, Request, Server};
use quorate_consensus::raft::{Reply, RequestId};
use quorate_machine::{NodeId, NodeSet};
use quorate_runtime::{CallError, Events, Handle, Options, Security, Start, StartError, start};

type Node = Handle<Server>;

/// The id of this client. With a serial number, it identifies each of the client's writes.
const CLIENT: u64 = 1;
/// A call is given up after so many attempts, each of which may take a few seconds.
const ATTEMPTS_MAX: usize = 20;

fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let addresses = free_addresses(3)?;
    let mut nodes = Vec::new();
    for id in NodeSet::first(3) {
        nodes.push(start_node(id, &addresses, data.path(), Start::Bootstrap)?);
    }
    println!("n0, n1 and n2 listen on the UDP addresses {addresses:?}.");

    // Any node takes a call, and forwards it to the leader.
    let mut events = nodes
        .iter()
        .map(Node::events)
        .collect::<Result<Vec<_>, _>>()?;
    write(&nodes[0], 1, "colour", "blue")?;

    let leader = nodes.remove(committer(&mut events));
    let leader_id = leader.id();
    leader.shutdown()?;
    println!("The leader {leader_id} has stopped. The other two elect a new one.");
    assert_eq!(read(&nodes[0], "colour")?.as_deref(), Some("blue"));
    write(&nodes[1], 2, "colour", "green")?;

    let restarted = start_node(leader_id, &addresses, data.path(), Start::Recover)?;
    println!("{leader_id} has restarted from its journal.");
    // Without this node, the next read needs the restarted one for its majority.
    let other = nodes.remove(0);
    println!("{} stops now, so {leader_id} must take part.", other.id());
    other.shutdown()?;
    assert_eq!(read(&restarted, "colour")?.as_deref(), Some("green"));
    Ok(())
}

/// Starts the node `me`. Its first start creates a journal, and each later start recovers it.
fn start_node(
    me: NodeId,
    addresses: &[SocketAddr],
    data: &Path,
    how: Start,
) -> Result<Node, StartError> {
    let members = NodeSet::first(addresses.len());
    let folder = data.join(me.to_string());
    // On a network that others can reach, use `Security::Keys`.
    let mut options = Options::new(me, addresses.to_vec(), folder, Security::Trusted);
    options.start = how;
    start("raft", &members, Server::new(me, members), options)
}

fn write(node: &Node, serial: u64, key: &str, value: &str) -> Result<(), CallError> {
    let request_id = RequestId::new(CLIENT, serial);
    let reply = call(node, &Request::put(request_id, key, value))?;
    println!("  at {}: put {key} = {value} -> {reply:?}", node.id());
    Ok(())
}

fn read(node: &Node, key: &str) -> Result<Option<String>, Box<dyn Error>> {
    let reply = call(node, &Request::get(key))?;
    println!("  at {}: get {key} -> {reply:?}", node.id());
    let Reply::Value(value) = reply else {
        return Err(format!("a get was answered with {reply:?}").into());
    };
    Ok(value)
}

/// Repeats a call while there is no leader. That is safe even after an unknown outcome, because
/// Raft executes the write with one request id only once.
fn call(node: &Node, request: &Request) -> Result<Reply, CallError> {
    for _ in 1..ATTEMPTS_MAX {
        match node.call(request.clone()) {
            Err(CallError::Refused | CallError::Unknown) => {}
            result => return result,
        }
    }
    node.call(request.clone())
}

/// The index of the node that has committed an entry, which only a leader does.
fn committer(events: &mut [Events<Server>]) -> usize {
    loop {
        for (index, of_node) in events.iter_mut().enumerate() {
            if let Ok(Event::Decided { .. }) = of_node.recv_timeout(Duration::from_millis(10)) {
                return index;
            }
        }
    }
}

/// Lets the operating system choose some free UDP ports on this machine.
fn free_addresses(count: usize) -> std::io::Result<Vec<SocketAddr>> {
    let sockets = (0..count)
        .map(|_| UdpSocket::bind("127.0.0.1:0"))
        .collect::<Result<Vec<_>, _>>()?;
    sockets.iter().map(UdpSocket::local_addr).collect()
}

#[test]
fn raft_survives_the_loss_and_the_restart_of_its_leader() {
    main().unwrap();
}
