//! A cluster of processes in a temporary directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate::server::Failure;
use quorate::server::client::Client;
use quorate::server::config::Config;
use serde_json::Value;
use tempfile::TempDir;

/// The deadline of anything that should happen.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
pub(crate) const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// A process that is killed when it is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The files are in the subdirectory `c`.
pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<u64, Process>,
    directory: TempDir,
}

/// Returns an address whose port is free. On Linux it also has a host of its own, so that no other
/// test takes the port while its node is down.
pub(crate) fn free_address() -> String {
    let own = Ipv4Addr::new(
        127,
        fastrand::u8(1..),
        fastrand::u8(..),
        fastrand::u8(1..255),
    );
    let listener = TcpListener::bind((own, 0)).or_else(|_| TcpListener::bind("127.0.0.1:0"));
    listener.unwrap().local_addr().unwrap().to_string()
}

#[track_caller]
pub(crate) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

impl Cluster {
    pub(crate) fn empty() -> Self {
        Self {
            nodes: BTreeMap::new(),
            directory: TempDir::new().unwrap(),
        }
    }

    pub(crate) fn init(count: u64, flags: &str) -> Self {
        let cluster = Self::empty();
        let addresses = (0..count).map(|_| format!(" --host {0} --clients {0}", free_address()));
        let line = format!("init c {flags} {}", addresses.collect::<String>());
        cluster.expect(&line, 0, "serve --config c/n0.toml");
        // A slow machine must not turn a reply into an unknown outcome.
        for id in 0..count {
            cluster.edit(id, |config| config.call_timeout_ms = 60_000);
        }
        cluster
    }

    pub(crate) fn start(count: u64, flags: &str) -> Self {
        let mut cluster = Self::init(count, flags);
        (0..count).for_each(|id| cluster.serve(id));
        cluster
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("c").join(name)
    }

    pub(crate) fn config(&self, id: u64) -> Config {
        Config::read(&self.path(&format!("n{id}.toml"))).unwrap()
    }

    pub(crate) fn edit(&self, id: u64, edit: impl FnOnce(&mut Config)) {
        let mut config = self.config(id);
        edit(&mut config);
        config.write(&self.path(&format!("n{id}.toml"))).unwrap();
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(QUORATE);
        command
            .current_dir(&self.directory)
            .args(line.split_whitespace());
        command
    }

    /// Runs a command, checks its exit status, and looks for `words` in all its output.
    #[track_caller]
    pub(crate) fn expect(&self, line: &str, status: i32, words: &str) {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(status) && text.contains(words),
            "{line}: {}\n{text}",
            output.status
        );
    }

    #[track_caller]
    pub(crate) fn call(&self, words: &str, status: i32, reply: &str) {
        let line = format!("call {words} --timeout 100 --config c/n0.toml");
        self.expect(&line, status, reply);
    }

    pub(crate) fn serve(&mut self, id: u64) {
        self.spawn(id, self.command(&format!("serve --config c/n{id}.toml")));
    }

    /// Starts a node, and waits until it listens.
    pub(crate) fn spawn(&mut self, id: u64, mut command: Command) {
        let log = File::create(self.path(&format!("n{id}.log"))).unwrap();
        let mut process = Process(command.stdout(Stdio::piped()).stderr(log).spawn().unwrap());
        let mut line = String::new();
        let mut output = BufReader::new(process.0.stdout.as_mut().unwrap());
        output.read_line(&mut line).unwrap();
        assert!(line.contains("serves clients"), "{}", self.log(id));
        self.nodes.insert(id, process);
    }

    pub(crate) fn log(&self, id: u64) -> String {
        fs::read_to_string(self.path(&format!("n{id}.log"))).unwrap()
    }

    pub(crate) fn kill(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap();
    }

    pub(crate) fn signal(&self, id: u64, signal: &str) {
        let line = format!("kill -{signal} {}", self.nodes[&id].0.id());
        assert!(
            Command::new("sh")
                .args(["-c", &line])
                .status()
                .unwrap()
                .success()
        );
    }

    /// Sends one command to a node's client port, on a new connection.
    pub(crate) fn request(&self, id: u64, line: &str) -> Result<Option<String>, Failure> {
        let config = self.config(id);
        let words: Vec<_> = line.split(' ').collect();
        Client::connect(&config, config.peer(id).unwrap(), PATIENCE)?.request(&words, PATIENCE)
    }

    /// The rows of `status --json`.
    pub(crate) fn status(&self) -> Vec<Value> {
        let output = self.command("status --json --config c/n0.toml").output();
        serde_json::from_slice(&output.unwrap().stdout).unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in self.nodes.keys().filter(|_| std::thread::panicking()) {
            eprintln!("the log of n{id}:\n{}", self.log(*id));
        }
    }
}
