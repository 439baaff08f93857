//! The CPU time of a Raft write on the adapter alone, without the server and without QUIC.
//!
//! ```sh
//! cargo bench -p quorate-udp --bench writes                # 64 clients, and then one
//! cargo bench -p quorate-udp --bench writes -- 8 20000     # CLIENTS WRITES
//! ```
//!
//! Three nodes run in this process, each with a socket and a journal. Clients at the leader write
//! values of 16 bytes to up to 100,000 keys, and each has one write in flight. The CPU time is that
//! of the whole process, so one thread plays all clients. The benchmark needs Linux.

use std::collections::VecDeque;
use std::error::Error;
use std::net::UdpSocket;
use std::time::Instant;
use std::{env, fs};

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::consensus::raft::{Reply, Role};
use quorate_udp::{Deployment, Handle, Options, Udp};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> Outcome {
    let numbers: Result<Vec<u32>, _> = env::args()
        .skip(1)
        .filter(|word| word != "--bench") // Cargo adds this.
        .map(|word| word.parse())
        .collect();
    match numbers.as_deref() {
        Ok([]) => measure(64, 100_000).and_then(|()| measure(1, 5000)),
        Ok(&[clients @ 1..=4096, writes @ 1..=u32::MAX]) => measure(clients, writes),
        _ => Err("expected no arguments, or: CLIENTS WRITES".into()),
    }
}

fn measure(clients: u32, writes: u32) -> Outcome {
    let data = tempfile::tempdir()?;
    let sockets = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0"));
    let mut addresses = Vec::new();
    for socket in sockets {
        addresses.push(socket?.local_addr()?);
    }
    let raft = Deployment::machine("raft", Server::new);
    let mut nodes = Vec::new();
    for id in (0..3).map(NodeId) {
        let options = Options::new(id, addresses.clone(), data.path().join(id.to_string()));
        raft.bootstrap(&options)?;
        nodes.push(raft.start(&options, Udp::bind)?);
    }
    let leader = leader(&nodes)?;

    let cpu_before = cpu_seconds()?;
    let started = Instant::now();
    let mut calls = (0..u64::from(writes)).map(|serial| {
        let key = format!("key:{:012}", serial * 7919 % 100_000);
        leader.call(Request::put(key, format!("{serial:016}")))
    });
    let mut in_flight: VecDeque<_> = calls.by_ref().take(clients as usize).collect();
    // Raft replies in the order of its log, so no reply waits behind the oldest request.
    while let Some(oldest) = in_flight.pop_front() {
        assert_eq!(oldest.wait()?, Reply::Done);
        in_flight.extend(calls.next());
    }
    let rate = f64::from(writes) / started.elapsed().as_secs_f64();
    let microseconds = 1e6 * (cpu_seconds()? - cpu_before) / f64::from(writes);
    println!("writes-{clients}, CPU time: {microseconds:.1} µs a write");
    println!("writes-{clients}, rate: {rate:.0} writes a second");
    Ok(())
}

fn leader(nodes: &[Handle<Server>]) -> Outcome<&Handle<Server>> {
    // This request is retried until there is a leader.
    nodes[0].call(Request::put("first", "write")).wait()?;
    for node in nodes {
        let is_leader =
            node.inspect(|state, _| matches!(state.volatile.raft.role, Role::Leader(_)));
        if is_leader.wait()? {
            return Ok(node);
        }
    }
    Err("the leader has stepped down".into())
}

/// The CPU time of this process so far. Its resolution is 10 ms.
fn cpu_seconds() -> Outcome<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    // `utime` and `stime` follow the program's name, which may hold spaces.
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let ticks = after_name.split_whitespace().skip(11).take(2);
    Ok(ticks.map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}
