//! Three processes of quorate or of etcd, with default settings.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate_server::command::local_cluster::Process;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::client::{Status, Writer};
use crate::names::{Resolvers, host_name};
use crate::namespace::run;
use crate::network::MEMBERS;
use crate::ports::{Hosts, Kind, Ports, admin_address, own_port};
use crate::tls::Tls;

/// A column of the table.
pub(crate) struct System {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) program: String,
}

/// The ways in which the clusters of the rows differ.
#[derive(Clone, Copy)]
pub(crate) struct Setup {
    /// The longest wait for anything.
    pub(crate) limit: Duration,
    /// The time that is added to each flush.
    pub(crate) flush_delay: Duration,
    /// Whether the members know each other by host names, which [`Cluster::resolvers`] resolve.
    pub(crate) has_names: bool,
    /// Whether the clients of quorate use TLS. Those of etcd never do.
    pub(crate) has_tls: bool,
}

impl Setup {
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            flush_delay: Duration::ZERO,
            has_names: false,
            has_tls: false,
        }
    }
}

pub(crate) struct Cluster<'a> {
    system: &'a System,
    setup: Setup,
    pub(crate) ports: Ports<'a>,
    pub(crate) resolvers: Resolvers,
    // Fields are dropped in order, so the processes end before their directory is removed.
    processes: [Option<Process>; MEMBERS],
    directory: TempDir,
}

impl<'a> Cluster<'a> {
    /// Creates a cluster and starts all its members.
    pub(crate) fn start(system: &'a System, hosts: Hosts<'a>, setup: Setup) -> io::Result<Self> {
        let directory = TempDir::with_prefix("quorate-links-")?;
        let mut cluster = Self {
            system,
            setup,
            ports: Ports {
                kind: system.kind,
                hosts,
                numbers: std::array::from_fn(|id| own_port(id, 2379)),
                password: None,
                tls: None,
            },
            resolvers: Resolvers::new(directory.path())?,
            processes: Default::default(),
            directory,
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
        let has_sites = matches!(self.ports.hosts, Hosts::Sites(_));
        if has_sites {
            command.args((0..MEMBERS).map(|id| format!("--host={}", self.host(id))));
        }
        run(&mut command)?;
        // `init` permits the first start only of members on its own machine.
        if has_sites {
            for id in 0..MEMBERS {
                let mut command = Command::new(&self.system.program);
                command.args(["bootstrap", "--config"]);
                command.arg(self.path(&format!("cluster/n{id}.toml")));
                // The command asks the other members, whose addresses exist only at the sites.
                self.ports.hosts.namespace(id).enter(|| run(&mut command))?;
            }
        }
        if self.setup.has_tls {
            self.ports.tls = Some(Tls::set_up(&self.path("cluster"))?);
        }
        let settings = fs::read_to_string(self.path("cluster/n0.toml"))?;
        let port = |line: &str| {
            let address = line.strip_prefix("clients = ")?.trim_matches('"');
            address.rsplit_once(':')?.1.parse().ok()
        };
        let numbers: Vec<u16> = settings.lines().filter_map(port).collect();
        self.ports.numbers = numbers
            .try_into()
            .map_err(|_| io::Error::other("the settings lack the addresses for clients"))?;
        // A cluster on loopback has no password.
        let password = fs::read_to_string(self.path("cluster/clients.password"));
        self.ports.password = password.ok().map(|text| text.trim().to_owned());
        Ok(())
    }

    /// The name or address by which the settings know a member.
    fn host(&self, id: usize) -> String {
        if self.setup.has_names {
            host_name(id)
        } else {
            self.ports.hosts.address(id).to_string()
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a member, for the first time or again. Call this on the main thread: the kernel kills
    /// the member when the calling thread ends, which cleans up even after SIGKILL.
    pub(crate) fn start_member(&mut self, id: usize) -> io::Result<()> {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]);
        if self.setup.has_names {
            self.resolvers.add_wrapper(id, &mut command);
        }
        if !self.setup.flush_delay.is_zero() {
            // Go makes its system calls without libc, so a preloaded library would not slow etcd.
            // With -D the member stays our child, and with --seccomp-bpf only flushes stop it.
            let delay = self.setup.flush_delay.as_micros();
            command.args(["strace", "-D", "-f", "--seccomp-bpf", "-o", "/dev/null"]);
            command.arg("--trace=fsync,fdatasync");
            command.arg(format!("--inject=fsync,fdatasync:delay_exit={delay}"));
        }
        command.arg(&self.system.program);
        if self.system.kind == Kind::Etcd {
            self.add_etcd_arguments(id, &mut command);
        } else {
            command
                .args(["serve", "--config"])
                .arg(self.path(&format!("cluster/n{id}.toml")));
            command.arg(format!("--admin={}", admin_address(id)));
        }
        let log = self.path(&format!("n{id}.log"));
        let log = File::options().create(true).append(true).open(log)?;
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = self.ports.hosts.namespace(id).enter(|| command.spawn())?;
        self.processes[id] = Some(Process(child));
        Ok(())
    }

    fn add_etcd_arguments(&self, id: usize, command: &mut Command) {
        let url = |host: &str, port: u16| format!("http://{host}:{port}");
        let peer_url = |id| url(&self.host(id), own_port(id, 2380));
        let client_port = self.ports.numbers[id];
        // etcd refuses to listen on a name.
        let listen = if self.setup.has_names {
            "0.0.0.0".to_owned()
        } else {
            self.host(id)
        };
        let members: Vec<_> = (0..MEMBERS)
            .map(|id| format!("n{id}={}", peer_url(id)))
            .collect();
        command
            .args(["--name", &format!("n{id}")])
            .arg("--data-dir")
            .arg(self.path(&format!("n{id}")))
            .args(["--listen-client-urls", &url(&listen, client_port)])
            .args(["--advertise-client-urls", &url(&self.host(id), client_port)])
            .args(["--listen-peer-urls", &url(&listen, own_port(id, 2380))])
            .args(["--initial-advertise-peer-urls", &peer_url(id)])
            .args(["--initial-cluster", &members.join(",")]);
    }

    /// Ends a member with SIGKILL.
    pub(crate) fn kill(&mut self, id: usize) {
        self.processes[id] = None;
    }

    /// Sends a member SIGTERM, and waits for the end of its process.
    pub(crate) fn stop(&mut self, id: usize) -> io::Result<()> {
        self.check_processes()?;
        let mut process = self.processes[id].take().expect("the member runs");
        kill_process(Pid::from_child(&process.0), Signal::TERM)?;
        let status = self.wait_for(|| process.0.try_wait().transpose());
        status
            .ok_or_else(|| self.error(&format!("n{id} does not stop on SIGTERM")))?
            .map(drop)
    }

    /// Returns the first member that has ended by itself.
    pub(crate) fn ended_member(&mut self) -> io::Result<Option<(usize, ExitStatus)>> {
        for (id, process) in self.processes.iter_mut().enumerate() {
            if let Some(process) = process
                && let Some(status) = process.0.try_wait()?
            {
                return Ok(Some((id, status)));
            }
        }
        Ok(None)
    }

    /// Fails if a member has ended by itself, with the end of its log. Without this check, a crash
    /// would look like a slow system.
    pub(crate) fn check_processes(&mut self) -> io::Result<()> {
        let Some((id, status)) = self.ended_member()? else {
            return Ok(());
        };
        let log = fs::read_to_string(self.path(&format!("n{id}.log")))?;
        let lines: Vec<&str> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(5)..].join("\n");
        Err(self.error(&format!("n{id} ended with {status}:\n{end}")))
    }

    /// The CPU time that the running members have used, with all their threads, in user and in
    /// system mode. The unit is seconds.
    pub(crate) fn cpu_seconds(&self) -> io::Result<f64> {
        // This is `USER_HZ`, which does not depend on the kernel's own rate of ticks.
        const TICKS_PER_SECOND: f64 = 100.0;
        let mut ticks = 0.0;
        // `setpriv` executes the member in its own process, so the child's id is the member's.
        for process in self.processes.iter().flatten() {
            let stat = fs::read_to_string(format!("/proc/{}/stat", process.0.id()))?;
            // The program's name stands in parentheses, and may hold spaces. `utime` and `stime`
            // are the twelfth and thirteenth fields after it.
            let after_name = stat.rsplit(')').next().unwrap_or_default();
            for field in after_name.split_whitespace().skip(11).take(2) {
                ticks += field.parse::<f64>().map_err(io::Error::other)?;
            }
        }
        Ok(ticks / TICKS_PER_SECOND)
    }

    /// Makes an error that names the system.
    pub(crate) fn error(&self, text: &str) -> io::Error {
        io::Error::other(format!("{}: {text}", self.system.name))
    }

    pub(crate) fn writer(&self, id: usize) -> io::Result<Writer> {
        let socket = self.ports.connect(id, self.setup.limit)?;
        self.ports.writer_on(socket)
    }

    pub(crate) fn status(&self, id: usize) -> io::Result<Status> {
        self.ports.status(id)
    }

    /// Repeats an attempt until it returns something, or the limit has passed.
    pub(crate) fn wait_for<T>(&self, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
        let started = Instant::now();
        while started.elapsed() < self.setup.limit {
            if let Some(result) = attempt() {
                return Some(result);
            }
            thread::sleep(Duration::from_millis(20));
        }
        None
    }

    /// Waits until a condition holds. Fails with the text `failure` if the limit passes first.
    pub(crate) fn require(
        &mut self,
        failure: &str,
        condition: impl Fn(&Ports<'_>) -> bool,
    ) -> io::Result<()> {
        let held = self.wait_for(|| condition(&self.ports).then_some(()));
        self.check_processes()?;
        held.ok_or_else(|| self.error(failure))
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

    /// Like [`Self::settle`], for the rows in which a cluster without a leader is a broken run.
    pub(crate) fn settled_leader(&mut self) -> io::Result<usize> {
        self.settle()?.ok_or_else(|| self.error("no leader"))
    }
}

pub(crate) struct Leader {
    pub(crate) id: usize,
    /// The time at which the member reported its role, before the write that confirmed it.
    pub(crate) seen: Instant,
}
