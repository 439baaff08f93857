//! Three processes of quorate or of etcd, with default settings.

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::client::{Access, Client, Status};
use super::grpc::Grpc;
use super::network::{NODES, Network};
use crate::common::process::{Process, run};
use crate::common::redis::Redis;

/// The longest wait for a leader, a write, or a node that catches up.
const LIMIT: Duration = Duration::from_secs(60);
/// The longest wait for a node's answer about its own state.
const INQUIRY: Duration = Duration::from_secs(2);
/// The ports that `quorate init` chooses. Each is on the loopback of its node's namespace.
const CLIENT_PORTS: [u16; NODES] = [6379, 6380, 6381];

/// A program to measure.
pub(crate) struct System {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) program: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Etcd,
    Quorate,
}

pub(crate) struct Cluster<'a> {
    pub(crate) system: &'a System,
    /// The time that is added to each flush.
    flush_delay: Duration,
    // Fields are dropped in order, so the processes end before their directory is removed.
    processes: [Option<Process>; NODES],
    network: Network,
    directory: TempDir,
}

impl<'a> Cluster<'a> {
    /// Creates a cluster, and starts all its nodes.
    pub(crate) fn start(
        system: &'a System,
        network: Network,
        flush_delay: Duration,
    ) -> io::Result<Self> {
        let directory = TempDir::with_prefix("quorate-links-")?;
        if system.kind == Kind::Quorate {
            let mut init = Command::new(&system.program);
            init.args(["init", "--protocol", "raft"]);
            if matches!(network, Network::Sites(_)) {
                init.args((0..NODES).map(|id| format!("--host={}", network.address(id))));
            }
            run(init.arg(directory.path().join("cluster")))?;
        }
        let mut cluster = Self {
            system,
            flush_delay,
            processes: Default::default(),
            network,
            directory,
        };
        (0..NODES).try_for_each(|id| cluster.start_node(id))?;
        Ok(cluster)
    }

    /// The directory of a node's journal.
    pub(crate) fn data(&self, id: usize) -> PathBuf {
        self.directory.path().join(format!("cluster/n{id}"))
    }

    /// Starts a node, for the first time or again.
    pub(crate) fn start_node(&mut self, id: usize) -> io::Result<()> {
        let mut words = Vec::new();
        if !self.flush_delay.is_zero() {
            // Go makes its system calls without libc, so a preloaded library would not slow etcd.
            // With -D the node stays our child, and with --seccomp-bpf only flushes stop it.
            let strace = "strace -D -f --seccomp-bpf -o /dev/null --trace=fsync,fdatasync";
            words.extend(strace.split(' ').map(String::from));
            let delay = self.flush_delay.as_micros();
            words.push(format!("--inject=fsync,fdatasync:delay_exit={delay}"));
        }
        words.push(self.system.program.clone());
        words.extend(match self.system.kind {
            Kind::Etcd => self.etcd_arguments(id),
            Kind::Quorate => {
                let config = format!("--config={}.toml", self.data(id).display());
                vec!["serve".into(), config]
            }
        });
        let log = self.directory.path().join(format!("n{id}.log"));
        let namespace = self.network.namespace(id);
        self.processes[id] = Some(namespace.enter(|| Process::start(&words, log))?);
        Ok(())
    }

    fn etcd_arguments(&self, id: usize) -> Vec<String> {
        let peer_url = |id| format!("http://{}:{}", self.network.address(id), 2380 + id);
        let client_url = format!("http://127.0.0.1:{}", CLIENT_PORTS[id]);
        let members: Vec<_> = (0..NODES)
            .map(|id| format!("n{id}={}", peer_url(id)))
            .collect();
        vec![
            format!("--name=n{id}"),
            format!("--data-dir={}", self.data(id).display()),
            format!("--listen-client-urls={client_url}"),
            format!("--advertise-client-urls={client_url}"),
            format!("--listen-peer-urls={}", peer_url(id)),
            format!("--initial-advertise-peer-urls={}", peer_url(id)),
            format!("--initial-cluster={}", members.join(",")),
        ]
    }

    /// Ends a node with SIGKILL.
    pub(crate) fn kill(&mut self, id: usize) {
        self.processes[id] = None;
    }

    /// Reads a figure of each running node.
    pub(crate) fn each(&self, figure: fn(&Process) -> io::Result<f64>) -> io::Result<Vec<f64>> {
        self.processes.iter().flatten().map(figure).collect()
    }

    fn connect(&self, id: usize, timeout: Duration) -> io::Result<TcpStream> {
        let connect = || TcpStream::connect((Ipv4Addr::LOCALHOST, CLIENT_PORTS[id]));
        let socket = self.network.namespace(id).enter(connect)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        Ok(socket)
    }

    pub(crate) fn client(&self, id: usize, access: Access) -> io::Result<Client> {
        let socket = self.connect(id, LIMIT)?;
        Ok(match (self.system.kind, access) {
            (Kind::Etcd, Access::Read) => Client::Etcd(Grpc::new(socket, "KV/Range")),
            (Kind::Etcd, Access::Write) => Client::Etcd(Grpc::new(socket, "KV/Put")),
            (Kind::Quorate, _) => Client::Quorate(Redis::new(socket)),
        })
    }

    pub(crate) fn status(&self, id: usize) -> io::Result<Status> {
        let socket = self.connect(id, INQUIRY)?;
        match self.system.kind {
            Kind::Etcd => Status::of_etcd(socket),
            Kind::Quorate => Status::of_quorate(socket),
        }
    }

    /// Repeats an attempt until it returns something. Fails if a node ends, or the limit passes.
    fn wait_for<T>(&mut self, what: &str, attempt: impl Fn(&Self) -> Option<T>) -> io::Result<T> {
        let started = Instant::now();
        while started.elapsed() < LIMIT {
            if let Some(result) = attempt(self) {
                return Ok(result);
            }
            for process in self.processes.iter_mut().flatten() {
                process.check()?;
            }
            thread::sleep(Duration::from_millis(20));
        }
        let name = &self.system.name;
        let failure = format!("{name}: waited {LIMIT:?} in vain for {what}");
        Err(io::Error::other(failure))
    }

    /// Waits for a node that calls itself the leader and then acknowledges a write.
    pub(crate) fn wait_for_leader(&mut self) -> io::Result<usize> {
        self.wait_for("a leader", |cluster| {
            (0..NODES).find(|&id| {
                let write = |mut client: Client| {
                    client.begin("probe", Some("1"))?;
                    client.finish()
                };
                cluster.status(id).is_ok_and(|status| status.is_leader)
                    && cluster.client(id, Access::Write).and_then(write).is_ok()
            })
        })
    }

    /// Waits until a node has applied the entry with this index.
    pub(crate) fn wait_for_entry(&mut self, id: usize, index: u64) -> io::Result<()> {
        self.wait_for("a node to catch up", |cluster| {
            (cluster.status(id).ok()?.applied >= index).then_some(())
        })
    }

    /// Waits for a leader whose log all nodes have applied, and returns its id.
    pub(crate) fn settle(&mut self) -> io::Result<usize> {
        let leader = self.wait_for_leader()?;
        let index = self.status(leader)?.applied;
        (0..NODES).try_for_each(|id| self.wait_for_entry(id, index))?;
        Ok(leader)
    }

    pub(crate) fn print(&self, figure: &str, value: f64, unit: &str) {
        println!("{figure}, {}: {value:.2} {unit}", self.system.name);
    }
}
