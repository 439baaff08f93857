//! The scenarios with a snapshot or a fault, each of which prints its figures.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use super::client::Access;
use super::cluster::{Cluster, Kind, System};
use super::loads::{Data, Load, print_waits};
use super::network::{NODES, Network};
use crate::common::process::Process;

const HUNDRED_MEGABYTES: Data = Data {
    keys: 10_000,
    value_bytes: 10_000,
};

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
        let load = Load::new(Access::Write, 4, 1, HUNDRED_MEGABYTES);
        let load = scope.spawn(move || load.run(cluster, leader, is_running));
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
