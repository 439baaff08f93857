//! The loads that clients put on a cluster, and their measurement on loopback.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{io, thread};

use super::client::Access::{self, Read, Write};
use super::cluster::{Cluster, System};
use super::network::Network;
use crate::common::process::Process;
use crate::common::{in_parallel, key, value};

/// The content of a store.
#[derive(Clone, Copy)]
pub(crate) struct Data {
    pub(crate) keys: u32,
    pub(crate) value_bytes: usize,
}

/// A few keys would stay in the processor's caches and make snapshots tiny.
const SHORT_VALUES: Data = Data {
    keys: 100_000,
    value_bytes: 100,
};
const LONG_VALUES: Data = Data {
    keys: 1000,
    value_bytes: 64_000,
};

#[derive(Clone, Copy)]
pub(crate) struct Load {
    access: Access,
    connections: usize,
    /// The requests that each connection has in flight.
    depth: usize,
    data: Data,
}

/// The long values come last, since they replace short ones.
pub(crate) const LOADS: [(&str, Load); 7] = [
    ("writes-1", Load::new(Write, 1, 1, SHORT_VALUES)),
    ("writes-64", Load::new(Write, 64, 1, SHORT_VALUES)),
    ("writes-8x64", Load::new(Write, 8, 64, SHORT_VALUES)),
    ("writes-1x64", Load::new(Write, 1, 64, SHORT_VALUES)),
    ("reads-64", Load::new(Read, 64, 1, SHORT_VALUES)),
    ("reads-1x64", Load::new(Read, 1, 64, SHORT_VALUES)),
    ("long-writes", Load::new(Write, 16, 1, LONG_VALUES)),
];

impl Data {
    /// Writes each key once.
    pub(crate) fn fill(self, cluster: &Cluster<'_>, leader: usize) -> io::Result<()> {
        let mut numbers: Vec<u32> = (0..self.keys).collect();
        // In ascending order the keys would fill the nodes of a tree as no application does.
        fastrand::shuffle(&mut numbers);
        let numbers = Mutex::new(numbers);
        let next = || numbers.lock().expect("no client panics").pop();
        let load = Load::new(Write, 64, 1, self);
        load.run_on(cluster, leader, next).map(drop)
    }
}

impl Load {
    pub(crate) const fn new(access: Access, connections: usize, depth: usize, data: Data) -> Self {
        Self {
            access,
            connections,
            depth,
            data,
        }
    }

    /// Asks for random keys for as long as `goes_on` is true.
    pub(crate) fn run(
        self,
        cluster: &Cluster<'_>,
        leader: usize,
        goes_on: impl Fn() -> bool + Sync,
    ) -> io::Result<Vec<Duration>> {
        let next = || goes_on().then(|| fastrand::u32(..self.data.keys));
        self.run_on(cluster, leader, next)
    }

    /// Asks for the keys that `next` names. Returns the time that each request took, and fails if
    /// any request fails.
    fn run_on(
        self,
        cluster: &Cluster<'_>,
        leader: usize,
        next: impl Fn() -> Option<u32> + Sync,
    ) -> io::Result<Vec<Duration>> {
        let waits = in_parallel(self.connections, || {
            let mut client = cluster.client(leader, self.access)?;
            // Each value is another part of these letters, which costs the client no time.
            let letters = value(self.data.value_bytes + 4096);
            let mut waits = Vec::new();
            let mut in_flight = VecDeque::new();
            loop {
                while in_flight.len() < self.depth
                    && let Some(number) = next()
                {
                    let value = &letters[fastrand::usize(..4096)..][..self.data.value_bytes];
                    in_flight.push_back(Instant::now());
                    client.begin(&key(number), (self.access == Write).then_some(value))?;
                }
                let Some(sent) = in_flight.pop_front() else {
                    return Ok(waits);
                };
                client.finish()?;
                waits.push(sent.elapsed());
            }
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

/// Measures these loads, one after the other, on one cluster of each system.
pub(crate) fn measure(loads: &[(&str, Load)], systems: &[System]) -> io::Result<()> {
    let mut clusters = Vec::new();
    for system in systems {
        let mut cluster = Cluster::start(system, Network::loopback()?, Duration::ZERO)?;
        let leader = cluster.settle()?;
        SHORT_VALUES.fill(&cluster, leader)?;
        cool_down(&mut cluster)?;
        clusters.push(cluster);
    }
    let mut loads = loads.iter();
    loads.try_for_each(|(name, load)| compare(name, *load, &mut clusters))
}

/// The systems take turns, so that other work on the machine affects all alike. The CPU time is
/// that of all three nodes.
fn compare(name: &str, load: Load, clusters: &mut [Cluster<'_>]) -> io::Result<()> {
    const TURNS: usize = 3;
    const TURN: Duration = Duration::from_secs(2);
    let mut totals: Vec<_> = clusters.iter().map(|_| Totals::default()).collect();
    for _ in 0..TURNS {
        for (cluster, totals) in clusters.iter_mut().zip(&mut totals) {
            let leader = cluster.settle()?;
            let cpu_before = cpu_seconds(cluster)?;
            let started = Instant::now();
            let goes_on = || started.elapsed() < TURN;
            totals.waits.extend(load.run(cluster, leader, goes_on)?);
            totals.seconds += started.elapsed().as_secs_f64();
            // A follower forwards requests, which is slower.
            if cool_down(cluster)? != leader {
                return Err(io::Error::other("the leader changed during a turn"));
            }
            totals.cpu_seconds += cpu_seconds(cluster)? - cpu_before;
        }
    }
    for (cluster, totals) in clusters.iter().zip(totals) {
        let count = f64::from(u32::try_from(totals.waits.len()).map_err(io::Error::other)?);
        let microseconds = 1e6 * totals.cpu_seconds / count;
        let rate = count / totals.seconds;
        cluster.print(&format!("{name}, CPU time"), microseconds, "µs a request");
        cluster.print(&format!("{name}, rate"), rate, "requests a second");
        print_waits(name, cluster, totals.waits);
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

pub(crate) fn print_waits(name: &str, cluster: &Cluster<'_>, mut waits: Vec<Duration>) {
    waits.sort();
    for (which, wait) in [
        ("median", waits.get(waits.len() / 2)),
        ("longest", waits.last()),
    ] {
        let milliseconds = wait.map_or(f64::INFINITY, |wait| 1e3 * wait.as_secs_f64());
        cluster.print(&format!("{name}, {which} wait"), milliseconds, "ms");
    }
}
