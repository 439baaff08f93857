//! The processes of a cluster, which a program's commands `init` and `serve` create and run.

use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use quorate_machine::NodeId;
use quorate_server::config::Config;
use rustix::process::{Pid, Signal, kill_process};

use super::proxies::Proxies;
use crate::partition::Partition;
use crate::violation::Violation;

/// The nodes and their proxies. Dropping this value kills the nodes, also the paused ones.
pub(super) struct Processes {
    program: PathBuf,
    directory: PathBuf,
    children: Vec<Option<Child>>,
    pub(super) proxies: Proxies,
    /// The config of one node, which lists the client ports of all.
    pub(super) config: Config,
}

impl Processes {
    /// Creates a cluster in `directory`, and starts no node yet.
    pub(super) fn init(
        program: &Path,
        arguments: &[String],
        configure: fn(&mut Config),
        nodes: usize,
        directory: &Path,
    ) -> io::Result<Self> {
        let host = loopback_host();
        let proxies = Proxies::start(host, nodes)?;
        let listeners = (0..nodes).map(|_| TcpListener::bind((host, 0)));
        let mut init = Command::new(program);
        init.arg("init").arg(directory).args(arguments);
        for (node, listener) in listeners
            .collect::<io::Result<Vec<_>>>()?
            .iter()
            .enumerate()
        {
            init.arg(format!("--host={}", proxies.public_address(node)?));
            init.arg(format!("--clients={}", listener.local_addr()?));
        }
        let output = init.output()?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(format!(
                "`init` failed: {}",
                errors.trim()
            )));
        }
        let read = |node| Config::read(&file(directory, node, "toml")).map_err(io::Error::other);
        for node in 0..nodes {
            let mut config = read(node)?;
            config.listen = Some(proxies.private_address(node).to_string());
            configure(&mut config);
            config
                .write(&file(directory, node, "toml"))
                .map_err(io::Error::other)?;
        }
        Ok(Self {
            program: program.into(),
            directory: directory.into(),
            children: (0..nodes).map(|_| None).collect(),
            proxies,
            config: read(0)?,
        })
    }

    /// Ends all faults: resumes the paused nodes, starts the dead ones, and ends the partition.
    pub(super) fn heal(&mut self) -> io::Result<()> {
        self.proxies.set(Partition::default());
        self.proxies.slow_down(None);
        for (node, child) in self.children.iter_mut().enumerate() {
            if let Some(child) = child {
                kill_process(Pid::from_child(child), Signal::CONT)?;
                continue;
            }
            let path = file(&self.directory, node, "log");
            let log = File::options().create(true).append(true).open(path)?;
            let mut serve = Command::new(&self.program);
            serve
                .args(["serve", "--config"])
                .arg(file(&self.directory, node, "toml"));
            serve
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log);
            *child = Some(serve.spawn()?);
        }
        Ok(())
    }

    /// Sends SIGKILL, and returns false if the node was dead already.
    pub(super) fn kill(&mut self, node: usize) -> io::Result<bool> {
        let Some(mut child) = self.children[node].take() else {
            return Ok(false);
        };
        child.kill()?;
        child.wait().map(|_| true)
    }

    /// Sends SIGSTOP, and returns false if the node is dead.
    pub(super) fn pause(&self, node: usize) -> io::Result<bool> {
        let Some(child) = &self.children[node] else {
            return Ok(false);
        };
        kill_process(Pid::from_child(child), Signal::STOP)?;
        Ok(true)
    }

    /// Fails if a process has ended without being killed.
    pub(super) fn check(&mut self) -> Result<(), Violation> {
        for (node, child) in self.children.iter_mut().enumerate() {
            if let Some(Ok(Some(status))) = child.as_mut().map(Child::try_wait) {
                // Its process id may be used again, so it must get no further signal.
                *child = None;
                let log =
                    fs::read_to_string(file(&self.directory, node, "log")).unwrap_or_default();
                let last_line = log.lines().next_back().unwrap_or("nothing");
                return Err(Violation::Stopped {
                    node: NodeId(node as u64),
                    reason: format!("{status}, after it logged {last_line}"),
                });
            }
        }
        Ok(())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for node in 0..self.children.len() {
            let _ = self.kill(node);
        }
    }
}

fn file(directory: &Path, node: usize, extension: &str) -> PathBuf {
    directory.join(format!("n{node}.{extension}"))
}

/// A loopback address of this cluster's own, so that no other test takes the port of a killed node.
/// Only Linux offers more than one.
fn loopback_host() -> IpAddr {
    let [a, b, c] = [(); 3].map(|()| fastrand::u8(1..255));
    let own = Ipv4Addr::new(127, a, b, c);
    TcpListener::bind((own, 0))
        .map_or(Ipv4Addr::LOCALHOST, |_| own)
        .into()
}
