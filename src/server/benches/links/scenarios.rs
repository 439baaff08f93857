//! The scenarios, each of which prints its figures.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use super::cluster::{Cluster, Kind, System};
use super::network::{NODES, Network};
use crate::common::process::Process;
use crate::common::{in_parallel, key, value};

/// The content of a store.
#[derive(Clone, Copy)]
struct Data {
    keys: u32,
    value_bytes: usize,
}

/// A few keys would stay in the processor's caches and make snapshots tiny.
const SMALL_VALUES: Data = Data {
    keys: 100_000,
    value_bytes: 16,
};
const HUNDRED_MEGABYTES: Data = Data {
    keys: 10_000,
    value_bytes: 10_000,
};

impl Data {
    /// Writes each key once.
    fn fill(self, cluster: &Cluster<'_>, leader: usize) -> io::Result<()> {
        let mut numbers: Vec<u32> = (0..self.keys).collect();
        // In ascending order the keys would fill the nodes of a tree as no application does.
        fastrand::shuffle(&mut numbers);
        let numbers = Mutex::new(numbers);
        let next = || numbers.lock().expect("no client panics").pop();
        self.write(cluster, leader, 64, next).map(drop)
    }

    /// Overwrites random keys for as long as `goes_on` is true.
    fn overwrite(
        self,
        cluster: &Cluster<'_>,
        leader: usize,
        clients: usize,
        goes_on: impl Fn() -> bool + Sync,
    ) -> io::Result<Vec<Duration>> {
        let next = || goes_on().then(|| fastrand::u32(..self.keys));
        self.write(cluster, leader, clients, next)
    }

    /// Writes the keys that `next` names. Each client has one write in flight. Returns the time
    /// that each write took, and fails if any write fails.
    fn write(
        self,
        cluster: &Cluster<'_>,
        leader: usize,
        clients: usize,
        next: impl Fn() -> Option<u32> + Sync,
    ) -> io::Result<Vec<Duration>> {
        let waits = in_parallel(clients, || {
            let mut writer = cluster.writer(leader)?;
            let mut waits = Vec::new();
            while let Some(number) = next() {
                let value = value(self.value_bytes);
                let sent = Instant::now();
                writer.set(&key(number), &value)?;
                waits.push(sent.elapsed());
            }
            Ok(waits)
        })?;
        Ok(waits.concat())
    }
}

/// The sums over the turns of one system.
#[derive(Default)]
struct Totals {
    waits: Vec<Duration>,
    seconds: f64,
    cpu_seconds: f64,
}

/// Measures small writes on loopback. The systems take turns, so that other work on the machine
/// affects all alike. The CPU time is that of all three nodes.
pub(crate) fn writes(name: &str, systems: &[System], clients: usize) -> io::Result<()> {
    const TURNS: usize = 5;
    const TURN: Duration = Duration::from_secs(2);
    let mut runs = Vec::new();
    for system in systems {
        let mut cluster = Cluster::start(system, Network::loopback()?, Duration::ZERO)?;
        let leader = cluster.settle()?;
        SMALL_VALUES.fill(&cluster, leader)?;
        cool_down(&mut cluster)?;
        runs.push((cluster, Totals::default()));
    }
    for _ in 0..TURNS {
        for (cluster, totals) in &mut runs {
            let leader = cluster.settle()?;
            let cpu_before = cpu_seconds(cluster)?;
            let started = Instant::now();
            let goes_on = || started.elapsed() < TURN;
            totals
                .waits
                .extend(SMALL_VALUES.overwrite(cluster, leader, clients, goes_on)?);
            totals.seconds += started.elapsed().as_secs_f64();
            // A follower forwards writes, which is slower.
            if cool_down(cluster)? != leader {
                return Err(io::Error::other("the leader changed during a turn"));
            }
            totals.cpu_seconds += cpu_seconds(cluster)? - cpu_before;
        }
    }
    for (cluster, totals) in runs {
        let count = f64::from(u32::try_from(totals.waits.len()).map_err(io::Error::other)?);
        let microseconds = 1e6 * totals.cpu_seconds / count;
        let rate = count / totals.seconds;
        cluster.print(&format!("{name}, CPU time"), microseconds, "µs a write");
        cluster.print(&format!("{name}, rate"), rate, "writes a second");
        print_waits(name, &cluster, totals.waits);
    }
    Ok(())
}

fn cpu_seconds(cluster: &Cluster<'_>) -> io::Result<f64> {
    Ok(cluster.each(Process::cpu_seconds)?.iter().sum())
}

/// Waits for the work that acknowledged writes have left behind, which is part of their cost: the
/// third node may lag, and etcd commits its database only every 100 ms. Returns the leader.
fn cool_down(cluster: &mut Cluster<'_>) -> io::Result<usize> {
    let leader = cluster.settle()?;
    thread::sleep(Duration::from_millis(200));
    Ok(leader)
}

fn print_waits(name: &str, cluster: &Cluster<'_>, mut waits: Vec<Duration>) {
    waits.sort();
    for (which, wait) in [
        ("median", waits.get(waits.len() / 2)),
        ("longest", waits.last()),
    ] {
        let milliseconds = wait.map_or(f64::INFINITY, |wait| 1e3 * wait.as_secs_f64());
        cluster.print(&format!("{name}, {which} wait"), milliseconds, "ms");
    }
}

/// Four clients overwrite a store of 100 MB, until each node has written a snapshot of all of it.
/// etcd is left out, since it never rewrites its data by itself.
pub(crate) fn compaction(name: &str, system: &System) -> io::Result<()> {
    const TIME_MAX: Duration = Duration::from_secs(120);
    if system.kind == Kind::Etcd {
        return Ok(());
    }
    let mut cluster = Cluster::start(system, Network::loopback()?, Duration::ZERO)?;
    let leader = cluster.settle()?;
    HUNDRED_MEGABYTES.fill(&cluster, leader)?;
    // A snapshot that began during the filling must not count.
    thread::sleep(Duration::from_secs(2));
    let leader = cluster.settle()?;
    let snapshot = |id| full_snapshot(&cluster, id);
    let before: Vec<_> = (0..NODES).map(snapshot).collect();
    let are_all_new = || (0..NODES).all(|id| snapshot(id) > before[id]);

    let started = Instant::now();
    let goes_on = AtomicBool::new(true);
    let waits = thread::scope(|scope| {
        let is_running = || goes_on.load(Ordering::Relaxed);
        let cluster = &cluster;
        let load = scope.spawn(move || HUNDRED_MEGABYTES.overwrite(cluster, leader, 4, is_running));
        while !are_all_new() && !load.is_finished() && started.elapsed() < TIME_MAX {
            thread::sleep(Duration::from_millis(100));
        }
        // The removal of the old files is part of a compaction.
        thread::sleep(Duration::from_secs(1));
        goes_on.store(false, Ordering::Relaxed);
        load.join().expect("no client panics")
    })?;
    if !are_all_new() {
        return Err(io::Error::other("a node wrote no snapshot of all the data"));
    }
    print_waits(name, &cluster, waits);
    let peak = cluster
        .each(Process::peak_bytes)?
        .into_iter()
        .fold(0.0, f64::max);
    cluster.print(&format!("{name}, peak memory of a node"), peak / 1e6, "MB");
    Ok(())
}

/// The number of a node's newest complete snapshot that is long enough to hold all values.
fn full_snapshot(cluster: &Cluster<'_>, id: usize) -> Option<u64> {
    let bytes = u64::from(HUNDRED_MEGABYTES.keys) * HUNDRED_MEGABYTES.value_bytes as u64;
    fs::read_dir(cluster.data(id))
        .ok()?
        .flatten()
        .filter(|entry| entry.metadata().is_ok_and(|file| file.len() >= bytes))
        .filter_map(|entry| {
            entry
                .file_name()
                .to_str()?
                .strip_prefix("snapshot.")?
                .parse()
                .ok()
        })
        .max()
}

/// Writes 100 MB while a follower is down, on links with a round trip of 20 ms. Measures the time
/// from the start of that follower's process until it has applied all of the writes.
pub(crate) fn catch_up(name: &str, system: &System) -> io::Result<()> {
    let network = Network::sites(Duration::from_millis(20))?;
    let mut cluster = Cluster::start(system, network, Duration::ZERO)?;
    let leader = cluster.settle()?;
    let follower = (leader + 1) % NODES;
    cluster.kill(follower);
    HUNDRED_MEGABYTES.fill(&cluster, leader)?;
    // Work that the writes left behind, such as a snapshot, is not part of catching up.
    thread::sleep(Duration::from_secs(2));
    let leader = cluster.wait_for_leader()?;
    let index = cluster.status(leader)?.applied;
    let started = Instant::now();
    cluster.start_node(follower)?;
    cluster.wait_for_entry(follower, index)?;
    cluster.print(name, started.elapsed().as_secs_f64(), "s");
    Ok(())
}

/// Kills the leader three times, in a cluster whose disks or links are slow from its first start.
/// Measures the longest time from a kill until a new leader has acknowledged a write.
pub(crate) fn failover(
    name: &str,
    system: &System,
    flush_delay: Duration,
    round_trip: Duration,
) -> io::Result<()> {
    let mut cluster = Cluster::start(system, Network::sites(round_trip)?, flush_delay)?;
    let mut longest = Duration::ZERO;
    for _ in 0..3 {
        let leader = cluster.settle()?;
        let killed = Instant::now();
        cluster.kill(leader);
        cluster.wait_for_leader()?;
        longest = longest.max(killed.elapsed());
        cluster.start_node(leader)?;
    }
    cluster.print(
        &format!("{name}, longest failover"),
        longest.as_secs_f64(),
        "s",
    );
    Ok(())
}
