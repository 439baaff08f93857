//! Three processes of quorate or of etcd, with default settings.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate_server::command::local_cluster::Process;
use tempfile::TempDir;

use crate::client::{Redis, Status, Writer};
use crate::grpc::Grpc;
use crate::namespace::{Namespace, run};
use crate::network::{ADDRESSES, MEMBERS, Network};

/// A column of the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Etcd,
    Quorate,
}

impl Kind {
    pub(crate) const ALL: [Self; 2] = [Self::Etcd, Self::Quorate];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Quorate => "quorate",
        }
    }
}

pub(crate) struct System {
    pub(crate) kind: Kind,
    pub(crate) program: String,
}

/// The place where the members run.
#[derive(Clone, Copy)]
pub(crate) enum Hosts<'a> {
    /// Each member runs in a network namespace of its own.
    Sites(&'a Network),
    Loopback(&'a Namespace),
}

impl<'a> Hosts<'a> {
    fn namespace(self, id: usize) -> &'a Namespace {
        match self {
            Self::Sites(network) => &network.namespaces[id],
            Self::Loopback(namespace) => namespace,
        }
    }

    /// An address of a member of etcd. Its port differs from those of the other members.
    fn etcd_address(self, id: usize, first_port: u16) -> SocketAddr {
        let host = match self {
            Self::Sites(_) => ADDRESSES[id],
            Self::Loopback(_) => Ipv4Addr::LOCALHOST,
        };
        (
            host,
            first_port + u16::try_from(10 * id).expect("three members"),
        )
            .into()
    }
}

pub(crate) struct Cluster<'a> {
    system: &'a System,
    hosts: Hosts<'a>,
    /// The time that is added to each flush.
    flush_delay: Duration,
    /// The longest wait for anything.
    limit: Duration,
    client_addresses: Vec<SocketAddr>,
    password: Option<String>,
    // Fields are dropped in order, so the processes end before their directory is removed.
    processes: [Option<Process>; MEMBERS],
    directory: TempDir,
}

impl<'a> Cluster<'a> {
    /// Creates a cluster and starts all its members.
    pub(crate) fn start(
        system: &'a System,
        hosts: Hosts<'a>,
        flush_delay: Duration,
        limit: Duration,
    ) -> io::Result<Self> {
        let mut cluster = Self {
            system,
            hosts,
            flush_delay,
            limit,
            client_addresses: (0..MEMBERS)
                .map(|id| hosts.etcd_address(id, 2379))
                .collect(),
            password: None,
            processes: Default::default(),
            directory: TempDir::with_prefix("quorate-links-")?,
        };
        if system.kind == Kind::Quorate {
            cluster.init()?;
        }
        for id in 0..MEMBERS {
            cluster.start_member(id)?;
        }
        Ok(cluster)
    }

    /// Runs `quorate init`, and reads what clients need from the files that it writes.
    fn init(&mut self) -> io::Result<()> {
        let mut command = Command::new(&self.system.program);
        command
            .args(["init", "--protocol", "raft"])
            .arg(self.path("cluster"));
        if let Hosts::Sites(_) = self.hosts {
            command.args(ADDRESSES.map(|address| format!("--host={address}")));
        }
        run(&mut command)?;
        let settings = fs::read_to_string(self.path("cluster/n0.toml"))?;
        let addresses = settings
            .lines()
            .filter_map(|line| line.strip_prefix("clients = "));
        let addresses = addresses.filter_map(|quoted| quoted.trim_matches('"').parse().ok());
        self.client_addresses = addresses.collect();
        if self.client_addresses.len() != MEMBERS {
            return Err(io::Error::other(
                "the settings lack the addresses for clients",
            ));
        }
        // A cluster on loopback has no password.
        let password = fs::read_to_string(self.path("cluster/clients.password"));
        self.password = password.ok().map(|text| text.trim().to_owned());
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a member, for the first time or again. Call this on the main thread: the kernel kills
    /// the member when the calling thread ends, which cleans up even after SIGKILL.
    pub(crate) fn start_member(&mut self, id: usize) -> io::Result<()> {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]);
        if !self.flush_delay.is_zero() {
            // Go makes its system calls without libc, so a preloaded library would not slow etcd.
            // With -D the member stays our child, and with --seccomp-bpf only flushes stop it.
            let delay = self.flush_delay.as_micros();
            command.args(["strace", "-D", "-f", "--seccomp-bpf", "-o", "/dev/null"]);
            command.arg("--trace=fsync,fdatasync");
            command.arg(format!("--inject=fsync,fdatasync:delay_exit={delay}"));
        }
        command.arg(&self.system.program);
        let log = self.path(&format!("n{id}.log"));
        if self.system.kind == Kind::Etcd {
            self.add_etcd_arguments(id, &mut command);
        } else {
            command
                .args(["serve", "--config"])
                .arg(self.path(&format!("cluster/n{id}.toml")));
            let is_first_start = !log.exists();
            command.args(is_first_start.then_some("--bootstrap"));
        }
        let log = File::options().create(true).append(true).open(log)?;
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = self.hosts.namespace(id).enter(|| command.spawn())?;
        self.processes[id] = Some(Process(child));
        Ok(())
    }

    fn add_etcd_arguments(&self, id: usize, command: &mut Command) {
        let peer_url = |id| format!("http://{}", self.hosts.etcd_address(id, 2380));
        let client_url = format!("http://{}", self.client_addresses[id]);
        let members: Vec<_> = (0..MEMBERS)
            .map(|id| format!("n{id}={}", peer_url(id)))
            .collect();
        command
            .args(["--name", &format!("n{id}")])
            .arg("--data-dir")
            .arg(self.path(&format!("n{id}")))
            .args(["--listen-client-urls", &client_url])
            .args(["--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url(id)])
            .args(["--initial-advertise-peer-urls", &peer_url(id)])
            .args(["--initial-cluster", &members.join(",")]);
    }

    /// Ends a member with SIGKILL.
    pub(crate) fn kill(&mut self, id: usize) {
        self.processes[id] = None;
    }

    /// Fails if a member has ended by itself, with the end of its log. Without this check, a crash
    /// would look like a slow system.
    pub(crate) fn check_processes(&mut self) -> io::Result<()> {
        for id in 0..MEMBERS {
            let Some(process) = &mut self.processes[id] else {
                continue;
            };
            if let Some(status) = process.0.try_wait()? {
                let log = fs::read_to_string(self.path(&format!("n{id}.log")))?;
                let lines: Vec<&str> = log.lines().collect();
                let end = lines[lines.len().saturating_sub(5)..].join("\n");
                return Err(self.error(&format!("n{id} ended with {status}:\n{end}")));
            }
        }
        Ok(())
    }

    /// Makes an error that names the system.
    pub(crate) fn error(&self, text: &str) -> io::Error {
        io::Error::other(format!("{}: {text}", self.system.kind.name()))
    }

    fn connect(&self, id: usize, timeout: Duration) -> io::Result<TcpStream> {
        let connect = || TcpStream::connect_timeout(&self.client_addresses[id], timeout);
        let socket = self.hosts.namespace(id).enter(connect)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        Ok(socket)
    }

    pub(crate) fn writer(&self, id: usize) -> io::Result<Writer> {
        let socket = self.connect(id, self.limit)?;
        Ok(if self.system.kind == Kind::Etcd {
            Writer::Etcd(Grpc::new(socket, "KV/Put"))
        } else {
            Writer::Quorate(Redis::new(socket, self.password.as_deref())?)
        })
    }

    pub(crate) fn status(&self, id: usize) -> io::Result<Status> {
        let socket = self.connect(id, Duration::from_secs(2))?;
        if self.system.kind == Kind::Etcd {
            Status::of_etcd(socket)
        } else {
            Status::of_quorate(Redis::new(socket, self.password.as_deref())?)
        }
    }

    /// Repeats an attempt until it returns something, or the limit has passed.
    pub(crate) fn wait_for<T>(&self, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
        let started = Instant::now();
        while started.elapsed() < self.limit {
            if let Some(result) = attempt() {
                return Some(result);
            }
            thread::sleep(Duration::from_millis(20));
        }
        None
    }

    /// Waits for a member that calls itself the leader and then acknowledges a write. A leader
    /// that is deposed before it commits anything does not count.
    pub(crate) fn wait_for_leader(&self) -> Option<Leader> {
        let try_member = |id| {
            self.status(id).ok().filter(|status| status.is_leader)?;
            let seen = Instant::now();
            self.writer(id).ok()?.set("probe", b"1").ok()?;
            self.status(id).ok().filter(|status| status.is_leader)?;
            Some(Leader { id, seen })
        };
        self.wait_for(|| (0..MEMBERS).find_map(try_member))
    }

    /// Waits until a member has applied an entry. Returns false if the limit passes first.
    pub(crate) fn wait_for_entry(&self, id: usize, index: u64) -> bool {
        self.wait_for(|| self.status(id).ok().filter(|it| it.applied >= index))
            .is_some()
    }

    /// Waits for a leader whose log all members have applied, and returns its id.
    pub(crate) fn settle(&mut self) -> io::Result<Option<usize>> {
        let leader = self.wait_for_leader().map(|leader| leader.id);
        self.check_processes()?;
        let Some(leader) = leader else {
            return Ok(None);
        };
        let index = self.status(leader)?.applied;
        let is_settled = (0..MEMBERS).all(|id| self.wait_for_entry(id, index));
        self.check_processes()?;
        if !is_settled {
            return Err(self.error("a member of an idle cluster does not catch up"));
        }
        Ok(Some(leader))
    }
}

pub(crate) struct Leader {
    pub(crate) id: usize,
    /// The time at which the member reported its role, before the write that confirmed it.
    pub(crate) seen: Instant,
}
