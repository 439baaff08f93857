//! The rows on loopback: the rate, the latency and the CPU time of small writes.
//!
//! Each cluster first gets [`KEYS`] keys of 16 bytes. Clients at the leader then write values of 16
//! bytes to keys drawn at random from those. A few keys would stay in the processor's caches and
//! make snapshots tiny, which would hide the cost of the store.
//!
//! All clusters run at once, without the relay, and take turns at being written to.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use crate::client::{Pair, put_in_one_transaction};
use crate::cluster::{Cluster, Setup, System};
use crate::grpc::Grpc;
use crate::namespace::Namespace;
use crate::ports::{Hosts, Kind};
use crate::scenarios::{Outcome, Settings, float, in_parallel, median};

const KEYS: u32 = 100_000;
const VALUE_BYTES: usize = 16;

/// The number of turns that each system takes.
const TURNS: usize = 5;
/// The time for which the clients write in one turn.
const TURN: Duration = Duration::from_secs(2);
/// The pause that ends a turn, for work that a member has put off. etcd, for one, commits its
/// database only every 100 ms.
const COOL_DOWN: Duration = Duration::from_millis(200);

/// The clients of a row. Each has one connection.
#[derive(Clone, Copy)]
struct Clients {
    count: usize,
    /// A client sends this many writes together, and awaits all replies before it sends more.
    depth: usize,
}

impl Clients {
    const ONE: Self = Self { count: 1, depth: 1 };
    const MANY: Self = Self {
        count: 64,
        depth: 1,
    };
    const PIPELINED: Self = Self {
        count: 8,
        depth: 64,
    };
}

/// The measurements of one turn of one system.
struct Turn {
    /// The number of acknowledged writes.
    writes: f64,
    /// The time until the last reply, in seconds.
    seconds: f64,
    /// The median time from sending a client's writes to the last of their replies, in seconds.
    latency: f64,
    /// The CPU time of all members together, in seconds.
    cpu_seconds: f64,
}

pub(crate) fn throughput(systems: &[System], settings: &Settings) -> io::Result<Vec<Outcome>> {
    measure(systems, Setup::new(settings.limit), Clients::MANY, rate)
}

pub(crate) fn tls_throughput(systems: &[System], settings: &Settings) -> io::Result<Vec<Outcome>> {
    let setup = Setup {
        has_tls: true,
        ..Setup::new(settings.limit)
    };
    measure(systems, setup, Clients::MANY, rate)
}

pub(crate) fn latency(systems: &[System], settings: &Settings) -> io::Result<Vec<Outcome>> {
    let setup = Setup::new(settings.limit);
    measure(systems, setup, Clients::ONE, median_latency)
}

pub(crate) fn cpu(systems: &[System], settings: &Settings) -> io::Result<Vec<Outcome>> {
    let setup = Setup::new(settings.limit);
    measure(systems, setup, Clients::MANY, cpu_per_write)
}

pub(crate) fn pipelined_cpu(systems: &[System], settings: &Settings) -> io::Result<Vec<Outcome>> {
    let setup = Setup::new(settings.limit);
    measure(systems, setup, Clients::PIPELINED, cpu_per_write)
}

/// The figure is the number of writes a second in the median turn.
fn rate(turns: &[Turn]) -> Outcome {
    let rate = median(turns.iter().map(|it| it.writes / it.seconds).collect());
    Outcome::new(rate, format!("{rate:.0} a second"))
}

/// The figure is the median latency in the median turn, in milliseconds.
fn median_latency(turns: &[Turn]) -> Outcome {
    let milliseconds = 1e3 * median(turns.iter().map(|it| it.latency).collect());
    Outcome::new(milliseconds, format!("{milliseconds:.3} ms"))
}

/// The figure is the CPU time of all members for one acknowledged write, in microseconds.
fn cpu_per_write(turns: &[Turn]) -> Outcome {
    // All turns count. The median turn would leave out costs that arise seldom, such as snapshots.
    let total = |part: fn(&Turn) -> f64| turns.iter().map(part).sum::<f64>();
    let writes = total(|it| it.writes);
    let microseconds = 1e6 * total(|it| it.cpu_seconds) / writes;
    let rate = format!("{:.0} writes a second", writes / total(|it| it.seconds));
    let text = format!("{microseconds:.1} µs; {rate}");
    Outcome {
        remark: Some(rate),
        ..Outcome::new(microseconds, text)
    }
}

/// Lets the systems take their turns, and returns what `sum_up` makes of each system's turns.
fn measure(
    systems: &[System],
    setup: Setup,
    clients: Clients,
    sum_up: fn(&[Turn]) -> Outcome,
) -> io::Result<Vec<Outcome>> {
    let namespaces: io::Result<Vec<_>> = systems.iter().map(|_| Namespace::new()).collect();
    let namespaces = namespaces?;
    let mut clusters = Vec::new();
    for (system, namespace) in systems.iter().zip(&namespaces) {
        let mut cluster = Cluster::start(system, Hosts::Loopback(namespace), setup)?;
        preload(&mut cluster, setup.limit)?;
        clusters.push(cluster);
    }
    let mut turns: Vec<Vec<Turn>> = systems.iter().map(|_| Vec::new()).collect();
    for _ in 0..TURNS {
        for (cluster, turns) in clusters.iter_mut().zip(&mut turns) {
            turns.push(take_turn(cluster, clients)?);
        }
    }
    Ok(turns.iter().map(|turns| sum_up(turns)).collect())
}

/// Returns the key with this number, and a random value for it.
fn pair(number: u32) -> Pair {
    let mut value = vec![0; VALUE_BYTES];
    fastrand::fill(&mut value);
    Pair {
        key: format!("key:{number:012}"),
        value,
    }
}

/// Writes each key once.
fn preload(cluster: &mut Cluster<'_>, limit: Duration) -> io::Result<()> {
    let Clients { count, depth } = Clients::PIPELINED;
    let leader = cluster.settled_leader()?;
    let mut pairs: Vec<Pair> = (0..KEYS).map(pair).collect();
    // In ascending order the keys would fill the nodes of a tree as no application does.
    fastrand::shuffle(&mut pairs);
    let results = in_parallel(count, |client| {
        let mut batches = pairs.chunks(depth).skip(client).step_by(count);
        match cluster.ports.kind {
            // With a call for each key, etcd would need as long for this as for all its turns.
            Kind::Etcd => {
                let mut grpc = Grpc::new(cluster.ports.connect(leader, limit)?, "KV/Txn");
                batches.try_for_each(|batch| put_in_one_transaction(&mut grpc, batch))
            }
            Kind::Quorate => {
                let mut writer = cluster.writer(leader)?;
                batches.try_for_each(|batch| writer.set_all(batch))
            }
        }
    });
    cluster.check_processes()?;
    let result: io::Result<()> = results.into_iter().collect();
    result.map_err(|error| cluster.error(&format!("the preload failed: {error}")))?;
    cool_down(cluster)
}

fn take_turn(cluster: &mut Cluster<'_>, clients: Clients) -> io::Result<Turn> {
    let leader = cluster.settled_leader()?;
    let cpu_before = cluster.cpu_seconds()?;
    let started = Instant::now();
    let results = in_parallel(clients.count, |_| {
        let mut writer = cluster.writer(leader)?;
        let mut latencies = Vec::new();
        while started.elapsed() < TURN {
            let draw = |_| pair(fastrand::u32(..KEYS));
            let batch: Vec<Pair> = (0..clients.depth).map(draw).collect();
            let sent = Instant::now();
            writer.set_all(&batch)?;
            latencies.push(sent.elapsed().as_secs_f64());
        }
        Ok(latencies)
    });
    let seconds = started.elapsed().as_secs_f64();
    cluster.check_processes()?;
    // A follower forwards writes, which is slower.
    if !cluster.status(leader)?.is_leader {
        return Err(cluster.error("the leader changed during a turn"));
    }
    let latencies: io::Result<Vec<_>> = results.into_iter().collect();
    let latencies = latencies.map_err(|error| cluster.error(&error.to_string()))?;
    let latencies = latencies.concat();
    if latencies.is_empty() {
        return Err(cluster.error("no client connected within a turn"));
    }
    cool_down(cluster)?;
    Ok(Turn {
        writes: float((latencies.len() * clients.depth) as u64),
        seconds,
        latency: median(latencies),
        cpu_seconds: cluster.cpu_seconds()? - cpu_before,
    })
}

/// Waits for the work that acknowledged writes have left behind: a write needs only two members, so
/// the third may lag. That work is part of their cost, and must not slow the next system's turn.
fn cool_down(cluster: &mut Cluster<'_>) -> io::Result<()> {
    cluster.settled_leader()?;
    thread::sleep(COOL_DOWN);
    Ok(())
}
