//! Demonstrations of Raft and of CAP: `quorate demo` starts members as processes on this machine, kills,
//! partitions and restarts them, and checks the protocol's guarantees.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use super::configuration::{Cluster, Member, Protocol, Settings};
use super::keys::{Password, SecretKey};
use super::loopback::free_addresses;
use super::random;
use super::remote::{Remote, display};
use super::resp::Value;
use super::serve::stop_on_signals;
use quorate_machine::{NodeId, NodeSet};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::{env, fs, process, thread};

/// Prints a line of the narrative.
macro_rules! say {
    ($($text:tt)+) => { crate::serve::print_line(&format!($($text)+)) };
}

/// Prints a result after the time that it took.
macro_rules! report {
    ($started:expr, $($text:tt)+) => {
        say!("  {:>8}  {}", crate::demo::time($started.elapsed()), format!($($text)+))
    };
}

mod cap;
mod raft;

/// The number of members of each cluster.
const MEMBERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a member may take to start, or a cluster to settle, on a busy machine.
const READY_MAX: Duration = Duration::from_secs(20);

/// A failure is a sentence for the user.
type Result<T = (), E = String> = std::result::Result<T, E>;

fn cannot<E: fmt::Display>(what: &str) -> impl Fn(E) -> String {
    move |error| format!("cannot {what}: {error}")
}

fn wrong(request: &str, expected: &str, reply: &str) -> String {
    format!("{request} returned {reply} instead of {expected}")
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// The available demonstrations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Demonstration {
    /// Raft loses no acknowledged write while its leaders are killed and partitioned.
    Raft,
    /// A consistent cluster and an available cluster react differently to the same partition.
    Cap,
}

/// Runs a demonstration, with `executable` as the members' program.
///
/// # Errors
///
/// At the first result that differs from the expected one. The processes are stopped and their files removed.
pub fn demo(show: Demonstration, executable: &Path) -> Result {
    let stop = Arc::new(AtomicBool::new(false));
    stop_on_signals(&stop).map_err(cannot("handle signals"))?;
    let directory = Directory::make().map_err(cannot("create a temporary directory"))?;
    let cluster = |protocol: Protocol, place: PathBuf| {
        fs::create_dir_all(&place).map_err(cannot("create a directory"))?;
        Result::<_>::Ok(DemoCluster {
            executable: executable.into(),
            configuration: configuration(protocol, MEMBERS, &place)?,
            directory: place,
            members: BTreeMap::new(),
            stop: Arc::clone(&stop),
        })
    };
    let root = directory.0.clone();
    let outcome = match show {
        Demonstration::Raft => raft::show(&mut cluster(Protocol::Raft, root)?),
        Demonstration::Cap => cap::show(
            &mut cluster(Protocol::CapCp, root.join("cp"))?,
            &mut cluster(Protocol::CapAp, root.join("ap"))?,
        ),
    };
    // An interrupt at the terminal also reaches the members, which then causes other errors.
    if outcome.is_err() && stop.load(Ordering::Relaxed) {
        return Err("the demo was interrupted; its processes and files are removed".into());
    }
    outcome.map_err(|why| format!("the demo failed: {why}"))?;
    say!("\nAll guarantees held. See `quorate serve --help` to run your own cluster.");
    Ok(())
}

struct DemoCluster {
    executable: PathBuf,
    configuration: Cluster,
    directory: PathBuf,
    members: BTreeMap<NodeId, Process>,
    stop: Arc<AtomicBool>,
}

impl DemoCluster {
    /// The file of a member's secret key.
    fn key(&self, node: NodeId) -> PathBuf {
        self.directory.join(format!("{node}.key"))
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.configuration.members.keys().copied().collect()
    }

    fn start_all(&mut self) -> Result {
        let nodes = self.nodes();
        nodes
            .into_iter()
            .try_for_each(|node| self.start(node, Some("--bootstrap")))
    }

    fn start(&mut self, node: NodeId, bootstrap: Option<&str>) -> Result {
        self.check()?;
        let started = Instant::now();
        let mut command = Command::new(&self.executable);
        command.args(["serve", "--until-input-ends", "--chaos"]);
        command.args(["--protocol", self.configuration.protocol.name()]);
        command.args(["--cluster", &self.configuration.id.to_string()]);
        command.args(["--id", &node.0.to_string()]);
        command
            .arg("--data")
            .arg(self.directory.join(node.to_string()));
        for (id, address) in &self.configuration.members {
            let clients = self.configuration.clients.get(id);
            let clients = clients.map_or_else(String::new, |clients| format!(",{clients}"));
            command.args(["--member", &format!("{}={address}{clients}", id.0)]);
        }
        for (id, key) in &self.configuration.public_keys {
            command.args(["--public-key", &format!("{}={key}", id.0)]);
        }
        command.arg("--key").arg(self.key(node));
        command
            .arg("--operator-password")
            .args(&self.configuration.operator_password);
        command.args(bootstrap);
        let log = self.directory.join(format!("{node}.log"));
        let (process, ready) = Process::spawn(node, &mut command, &log)?;
        self.members.insert(node, process);
        let directory = format!("{}/", self.directory.display());
        report!(started, "{}", ready.replace(&directory, ""));
        Ok(())
    }

    fn kill(&mut self, node: NodeId) -> Result {
        self.check()?;
        let started = Instant::now();
        // Dropping the process kills it.
        self.members.remove(&node);
        report!(started, "{node} is killed");
        Ok(())
    }

    fn terminate_all(&mut self) -> Result {
        say!("\nAll members are asked to stop (SIGTERM).");
        for (node, process) in std::mem::take(&mut self.members) {
            let started = Instant::now();
            let status = process.terminate(TIMEOUT)?;
            if !status.success() {
                return Err(format!("{node} stopped with {status}"));
            }
            report!(started, "{node} stopped, with {status}");
        }
        Ok(())
    }

    /// Sends a command to a member, on a new connection.
    fn ask(&self, node: NodeId, command: &str) -> Result<Value> {
        self.check()?;
        Remote::operator(&self.configuration, node, TIMEOUT)
            .and_then(|mut remote| remote.ask(&words(command)))
            .map_err(cannot(&format!("ask {node} {command}")))
    }

    /// Sends a command, prints the reply, and expects `expected`: all of a value, or the beginning of an
    /// error.
    fn expect(&self, node: NodeId, command: &str, expected: &str) -> Result {
        let started = Instant::now();
        let value = self.ask(node, command)?;
        check_reply(started, node, command, &value, expected)
    }

    /// The reply to a command, as text.
    fn text(&self, node: NodeId, command: &str) -> Result<String> {
        self.ask(node, command).map(|reply| display(&reply))
    }

    /// Repeats a command until it has the expected reply, and returns that.
    fn poll(&self, node: NodeId, command: &str, expected: &str) -> Result<Value> {
        eventually(&format!("{node}: {command}"), expected, || {
            let value = self.ask(node, command)?;
            let verified = verify(node, command, &value, expected);
            Ok(verified.map_err(|_| display(&value)).map(|()| value))
        })
    }

    /// As [`Self::poll`], and prints the reply.
    fn await_reply(&self, node: NodeId, command: &str, expected: &str) -> Result {
        let started = Instant::now();
        let value = self.poll(node, command, expected)?;
        check_reply(started, node, command, &value, expected)
    }

    /// Partitions a member from the others.
    fn cut(&self, node: NodeId) -> Result {
        self.cut_between(
            node.into(),
            self.nodes()
                .into_iter()
                .filter(|other| *other != node)
                .collect(),
        )
    }

    /// Cuts the links between two sets of nodes, and no others.
    fn cut_between(&self, one: NodeSet, other: NodeSet) -> Result {
        let started = Instant::now();
        for (side, far) in [(one, other), (other, one)] {
            let far: String = far.iter().map(|node| format!(" {}", node.0)).collect();
            for node in side {
                self.ask(node, &format!("CHAOS CUT{far}"))?;
            }
        }
        report!(started, "the links between {one} and {other} are cut");
        Ok(())
    }

    /// Restores all links.
    fn heal(&self) -> Result {
        let started = Instant::now();
        for node in self.nodes() {
            self.ask(node, "CHAOS HEAL")?;
        }
        report!(started, "all links are restored");
        Ok(())
    }

    fn check(&self) -> Result {
        if self.stop.load(Ordering::Relaxed) {
            return Err("interrupted".into());
        }
        Ok(())
    }
}

/// A member's process. It is killed when this value is dropped, and stops by itself if the demonstration is
/// killed, because its standard input ends.
struct Process {
    node: NodeId,
    child: Child,
}

impl Process {
    /// Starts a member, and waits for the line that reports that it is ready. Its log goes to a file.
    fn spawn(node: NodeId, command: &mut Command, log: &Path) -> Result<(Self, String)> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let child = fs::File::create(log).and_then(|log| command.stderr(log).spawn());
        let child = child.map_err(cannot(&format!("start {node}")))?;
        let mut process = Self { node, child };
        let output = process.child.stdout.take();
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            let mut line = String::new();
            let read = output.map(|output| BufReader::new(output).read_line(&mut line));
            // An error means that the receiver timed out.
            let _ = sender.send(matches!(read, Some(Ok(1..))).then_some(line));
        });
        if let Ok(Some(line)) = receiver.recv_timeout(READY_MAX) {
            return Ok((process, line.trim_end().into()));
        }
        let log = fs::read_to_string(log).unwrap_or_default();
        let why = log.lines().next_back().unwrap_or("it logged nothing");
        Err(format!("{node} did not become ready: {why}"))
    }

    fn signal(&self, name: &str) -> Result {
        // The standard library cannot send signals, but every shell can.
        let mut shell = Command::new("sh");
        shell.args(["-c", "kill -$0 $1", name, &self.child.id().to_string()]);
        let sent = shell.status();
        sent.map_err(cannot(&format!("send SIG{name}")))?;
        Ok(())
    }

    /// Asks the process to stop, and waits until it does.
    fn terminate(mut self, timeout: Duration) -> Result<ExitStatus> {
        let failed = &cannot("wait for a process");
        self.signal("TERM")?;
        let started = Instant::now();
        while started.elapsed() < timeout {
            if let Some(status) = self.child.try_wait().map_err(failed)? {
                return Ok(status);
            }
            thread::sleep(Duration::from_millis(2));
        }
        Err(format!("{} did not stop in time after SIGTERM", self.node))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A new temporary directory, removed when this value is dropped.
struct Directory(PathBuf);

impl Directory {
    fn make() -> io::Result<Self> {
        let name = format!("quorate-demo-{}-{:x}", process::id(), random()?);
        let path = env::temp_dir().join(name);
        // Not `create_dir_all`, which accepts an existing directory.
        fs::create_dir(&path)?;
        Ok(Self(path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn settings(protocol: Protocol, count: usize) -> Result<Settings> {
    let cluster = random().map_err(cannot("generate a random number"))?;
    let addresses = free_addresses(count).map_err(cannot("find free addresses of this machine"))?;
    let members = (0..).zip(addresses).map(|(id, (address, clients))| Member {
        id,
        address: address.to_string(),
        clients: Some(clients.to_string()),
    });
    Ok(Settings {
        cluster: Some(cluster),
        protocol: Some(protocol.name().into()),
        members: Some(members.collect()),
        ..Settings::default()
    })
}

/// The configuration of `count` members, whose secret keys are created in `directory`.
fn configuration(protocol: Protocol, count: usize, directory: &Path) -> Result<Cluster> {
    let settings = settings(protocol, count)?;
    let mut cluster = settings.cluster().map_err(cannot("configure"))?;
    let failed = &cannot("create keys");
    for node in cluster.members.keys() {
        let secret = SecretKey::create(&directory.join(format!("{node}.key"))).map_err(failed)?;
        cluster.public_keys.insert(*node, secret.public());
    }
    let password = directory.join("operators.password");
    Password::create(cluster.operator_password.insert(password)).map_err(failed)?;
    Ok(cluster)
}

/// Repeats an attempt until it succeeds or a timeout passes. An attempt returns its result, or the reply that
/// it got instead.
fn eventually<T>(
    request: &str,
    expected: &str,
    mut attempt: impl FnMut() -> Result<Result<T, String>>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt()? {
            Ok(given) => return Ok(given),
            Err(reply) if started.elapsed() > READY_MAX => {
                return Err(wrong(request, expected, &reply));
            }
            Err(_) => thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// Compares a reply with the expected one: see [`DemoCluster::expect`].
fn verify(node: NodeId, command: &str, value: &Value, expected: &str) -> Result {
    let reply = display(value);
    if reply == expected || matches!(value, Value::Error(_)) && reply.starts_with(expected) {
        return Ok(());
    }
    Err(wrong(&format!("{node}: {command}"), expected, &reply))
}

/// Prints the reply to a command, if it is the expected one.
fn check_reply(started: Instant, node: NodeId, command: &str, value: &Value, due: &str) -> Result {
    verify(node, command, value, due)?;
    report!(started, "{node}: {command} -> {}", display(value));
    Ok(())
}

fn time(duration: Duration) -> String {
    let micros = duration.as_micros();
    if micros < 1000 {
        format!("{micros} µs")
    } else {
        format!("{}.{} ms", micros / 1000, micros % 1000 / 100)
    }
}
