//! A running cluster, its clients, and the cost of their writes.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{io, thread};

use tempfile::TempDir;

use super::stores::Store;
use crate::common::in_parallel;
use crate::common::process::{Process, run};
use crate::common::redis::Redis;

/// The port that `quorate init` gives the first node. Each further node has the next one.
const FIRST_CLIENT_PORT: u16 = 6379;
/// The time in which the nodes finish the work that follows a reply, such as a round of
/// `merkle_sync`.
const SETTLING: Duration = Duration::from_millis(500);
/// The longest wait for a reply, or for a node that takes writes.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The outcome of a series of writes, and its cost at all nodes together.
#[derive(Default)]
pub(crate) struct Cost {
    pub(crate) done: u32,
    /// The number of attempts that failed, and were repeated.
    pub(crate) failed: u32,
    pub(crate) last_error: String,
    pub(crate) cpu_seconds: f64,
    pub(crate) written_bytes: f64,
}

pub(crate) struct Cluster {
    store: Store,
    host: Ipv4Addr,
    // Fields are dropped in order, so the processes end before their directory is removed.
    nodes: Vec<Process>,
    _directory: TempDir,
}

impl Cluster {
    pub(crate) fn start(program: &str, store: Store) -> io::Result<Self> {
        let directory = TempDir::with_prefix("quorate-growth-")?;
        let files = directory.path().join("cluster");
        // On a random address of loopback, the default ports are free.
        let [second, third, fourth] = [(); 3].map(|()| fastrand::u8(1..255));
        let host = Ipv4Addr::new(127, second, third, fourth);
        let mut init = Command::new(program);
        init.args(["init", "--protocol"])
            .args(store.protocol.split(' '));
        for _ in 0..store.node_count {
            init.args([format!("--host={host}"), format!("--clients={host}")]);
        }
        run(init.arg(&files))?;
        let mut nodes = Vec::new();
        for id in 0..store.node_count {
            let config = format!("--config={}/n{id}.toml", files.display());
            let log = directory.path().join(format!("n{id}.log"));
            nodes.push(Process::start(
                &[program.into(), "serve".into(), config],
                log,
            )?);
        }
        // The nodes must meet first, because some protocols never resend a message.
        thread::sleep(Duration::from_secs(2));
        Ok(Self {
            store,
            host,
            nodes,
            _directory: directory,
        })
    }

    /// Writes these keys, or as many as `time_max` allows. Each client has one write in flight.
    pub(crate) fn write(
        &mut self,
        clients: usize,
        keys: impl Iterator<Item = u32> + Send,
        time_max: Duration,
    ) -> io::Result<Cost> {
        let id = self.find_writable_node()?;
        let cpu_before = self.sum(Process::cpu_seconds)?;
        let bytes_before = self.sum(written_bytes)?;
        let keys = Mutex::new(keys);
        let next = || keys.lock().expect("no client panics").next();
        let cost = Mutex::new(Cost::default());
        let end = Instant::now() + time_max;
        in_parallel(clients.min(self.store.clients_max), || {
            let mut redis = self.connect(id)?;
            let mut unwritten = None;
            while Instant::now() < end
                && let Some(key) = unwritten.take().or_else(next)
            {
                let outcome = self.store.write(&mut redis, key);
                let mut cost = cost.lock().expect("no client panics");
                if let Err(error) = outcome {
                    cost.failed += 1;
                    cost.last_error = error.to_string();
                    drop(cost);
                    thread::sleep(Duration::from_millis(10));
                    // A late reply could still arrive on the old connection.
                    redis = self.connect(id)?;
                    unwritten = Some(key);
                } else {
                    cost.done += 1;
                }
            }
            Ok(())
        })?;
        thread::sleep(SETTLING);
        self.nodes.iter_mut().try_for_each(Process::check)?;
        Ok(Cost {
            cpu_seconds: self.sum(Process::cpu_seconds)? - cpu_before,
            written_bytes: self.sum(written_bytes)? - bytes_before,
            ..cost.into_inner().expect("no client panics")
        })
    }

    /// The largest resident memory that any node has had, in bytes.
    pub(crate) fn peak_bytes(&self) -> io::Result<f64> {
        self.nodes
            .iter()
            .try_fold(0.0, |largest, node| Ok(node.peak_bytes()?.max(largest)))
    }

    fn sum(&self, figure: fn(&Process) -> io::Result<f64>) -> io::Result<f64> {
        self.nodes.iter().map(figure).sum()
    }

    pub(crate) fn connect(&self, id: u16) -> io::Result<Redis> {
        let socket = TcpStream::connect((self.host, FIRST_CLIENT_PORT + id))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(WAIT_MAX))?;
        Ok(Redis::new(socket))
    }

    /// Finds a node that takes writes. A follower does not count, since forwarding costs time, and
    /// would do so in only some runs.
    pub(crate) fn find_writable_node(&mut self) -> io::Result<u16> {
        let started = Instant::now();
        let mut refusal = String::new();
        while started.elapsed() < WAIT_MAX {
            self.nodes.iter_mut().try_for_each(Process::check)?;
            for id in 0..self.store.node_count {
                let status = self.connect(id).and_then(|mut redis| {
                    self.store.write(&mut redis, 0)?;
                    redis.ask(&["STATUS"])
                });
                match status {
                    Ok(status) if status.contains("\"follower\"") => {}
                    Ok(_) => return Ok(id),
                    Err(error) => refusal = error.to_string(),
                }
            }
            thread::sleep(Duration::from_millis(100));
        }
        let failure = format!("no node takes a write: {refusal}");
        Err(io::Error::other(failure))
    }
}

/// The bytes that a node has passed to `write`. Sockets are written by other calls.
fn written_bytes(node: &Process) -> io::Result<f64> {
    node.number("io", "wchar:", 0)
}
