//! The cost of a write through the adapter's handle, for the protocols that store much data.
//!
//! ```sh
//! cargo bench -p quorate-server --bench handles
//! cargo bench -p quorate-server --bench handles -- raft gossip
//! ```
//!
//! The nodes run in this process, over QUIC. One thread keeps 64 writes in flight at the first
//! node that takes them, with short and with long values, at 1,000 keys and at as many of 100,000
//! as it can write in ten seconds. The CPU time is that of the whole process. The benchmark needs
//! Linux.

mod embedded;

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};
use std::{env, thread};

use embedded::Outcome;
use quorate_machine::protocol::Calls;
use quorate_machine::{NodeSet, Quorums};
use quorate_papers::{cap_store, strong_store};
use quorate_protocols::clients::{batch::Batch, cache};
use quorate_protocols::commit::two_phase_commit::Commit;
use quorate_protocols::consensus::pbft::Pbft;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::storage::rebalance::{Rebalance, client::Timed};
use quorate_protocols::storage::{causal::Causal, gossip::Gossip};
use quorate_protocols::storage::{merkle_sync::Sync, quorum_register::Register};
use quorate_protocols::values::{kv, merkle::Sha256};
use quorate_quic::Quic;
use quorate_server::Words;
use quorate_udp::{Deployment, Handle};
use rustix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;

const IN_FLIGHT: usize = 64;
/// The long values fit the limits of all stores.
const VALUE_BYTES: [usize; 2] = [16, 380];
const SIZES: [u32; 2] = [1000, 100_000];
const FILLING_MAX: Duration = Duration::from_secs(10);
const WRITING: Duration = Duration::from_secs(1);
/// The time in which the nodes finish the work that follows a reply.
const SETTLING: Duration = Duration::from_millis(500);

/// The reply to a write.
trait Written: Send {
    fn is_done(&self) -> bool {
        true
    }
}

impl<T: Send, E: Send> Written for Result<T, E> {
    fn is_done(&self) -> bool {
        self.is_ok()
    }
}

impl Written for kv::Reply {}
impl Written for cache::client::Reply {}
impl Written for cap_store::Record {}
impl Written for Option<String> {}

fn main() {
    let put = |key: &str, value: &str| Request::put(key, value);
    measure(&Deployment::machine("raft", Server::new), 3, put);
    measure(&Deployment::signing("pbft", Pbft::deployed), 4, parse_put);
    let register = |me, all| Register::new(me, Quorums::majority(all).expect("there are nodes"));
    measure(
        &Deployment::machine("quorum_register", register),
        3,
        parse_put,
    );
    let database = |me, all| Rebalance::new(me, all, NodeSet::EMPTY).expect("there are nodes");
    measure(&Deployment::machine("database", database), 3, timed_put);
    let agreed = move |me, all| database(me, all).with_agreement();
    measure(&Deployment::machine("agreed", agreed), 3, timed_put);
    let gossip = |me, all: NodeSet| Gossip::new(me, all.into());
    measure(&Deployment::machine("gossip", gossip), 3, parse_put);
    measure(&Deployment::machine("causal", Causal::new), 3, parse_put);
    let merkle_sync = |me, all| Sync::new(me, all, Sha256);
    measure(
        &Deployment::machine("merkle_sync", merkle_sync),
        3,
        parse_put,
    );
    measure(
        &Deployment::machine("cache", cache::Cache::new),
        3,
        parse_put,
    );
    let append = |_: &str, value: &str| parse(&["Append", value]);
    measure(&Deployment::machine("batch", Batch::new), 3, append);
    let begin = |key: &str, value: &str| {
        let branch = serde_json::json!({ key: value });
        parse(&["Begin", &format!(r#"{{"1":{branch},"2":{branch}}}"#)])
    };
    measure(
        &Deployment::machine("two_phase_commit", Commit::new),
        3,
        begin,
    );
    measure(
        &Deployment::protocol("strong_store", &strong_store::Store),
        3,
        parse_put,
    );
    measure(
        &Deployment::protocol("cap_store", &cap_store::Cap::CONSISTENT),
        3,
        parse_put,
    );
}

fn parse<R: DeserializeOwned>(words: &[&str]) -> R {
    Words::new(words)
        .parse()
        .expect("the protocol has this request")
}

fn parse_put<R: DeserializeOwned>(key: &str, value: &str) -> R {
    parse(&["Put", key, value])
}

fn timed_put(key: &str, value: &str) -> Timed {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Timed {
        now: now.as_millis().try_into().unwrap_or(u64::MAX),
        request: parse_put(key, value),
    }
}

/// Prints the figures of a protocol, unless the command line names only others.
fn measure<M: Calls<Request: Send, Reply: Written>>(
    deployment: &Deployment<M>,
    node_count: usize,
    put: fn(&str, &str) -> M::Request,
) {
    let name = deployment.name();
    let named: Vec<_> = env::args()
        .skip(1)
        .filter(|word| word != "--bench")
        .collect();
    if !named.is_empty() && !named.iter().any(|word| word == name) {
        return;
    }
    for value_bytes in VALUE_BYTES {
        if let Err(error) = measure_values(deployment, node_count, put, value_bytes) {
            eprintln!("{name}, {value_bytes} bytes, failed: {error}");
        }
    }
}

fn measure_values<M: Calls<Request: Send, Reply: Written>>(
    deployment: &Deployment<M>,
    node_count: usize,
    put: fn(&str, &str) -> M::Request,
    value_bytes: usize,
) -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    for options in embedded::options(node_count, folder.path())? {
        deployment.bootstrap(&options)?;
        nodes.push(deployment.start(&options, Quic::bind)?);
    }
    // The nodes must meet first, because some protocols never resend a message.
    thread::sleep(Duration::from_secs(2));
    let request = |key: u32| {
        let value = format!("{:v>value_bytes$}", fastrand::u32(..));
        put(&format!("key:{key:012}"), &value)
    };
    let takes_writes = |node: &&Handle<M>| node.call(request(0)).wait().is_ok();
    let node = nodes
        .iter()
        .find(takes_writes)
        .ok_or("no node takes a write")?;
    let mut reached = 0;
    for size in SIZES {
        reached += write(node, (reached..size).map(request), FILLING_MAX)?;
        thread::sleep(SETTLING);
        let (cpu_before, started) = (cpu_time(), Instant::now());
        // A key recurs only after all others, so that concurrent transactions do not conflict.
        let keys = (0..reached).cycle().step_by(7919);
        let done = f64::from(write(node, keys.map(request), WRITING)?);
        let rate = done / started.elapsed().as_secs_f64();
        thread::sleep(SETTLING);
        let microseconds = 1e6 * cpu_time().saturating_sub(cpu_before).as_secs_f64() / done;
        println!(
            "{}, {value_bytes} bytes, {reached} keys: {rate:.0} writes a second, {microseconds:.0} \
             µs a write",
            deployment.name()
        );
    }
    Ok(())
}

/// Makes as many of the requests as `time_max` allows, and returns their number.
fn write<M: Calls<Request: Send, Reply: Written>>(
    node: &Handle<M>,
    requests: impl Iterator<Item = M::Request>,
    time_max: Duration,
) -> Outcome<u32> {
    let end = Instant::now() + time_max;
    let mut calls = requests
        .take_while(|_| Instant::now() < end)
        .map(|request| node.call(request));
    let mut in_flight: VecDeque<_> = calls.by_ref().take(IN_FLIGHT).collect();
    let mut done = 0;
    while let Some(oldest) = in_flight.pop_front() {
        if !oldest.wait()?.is_done() {
            return Err("a write was rejected".into());
        }
        done += 1;
        in_flight.extend(calls.next());
    }
    Ok(done)
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}
