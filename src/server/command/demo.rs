//! Demonstrations of Raft and of CAP: `quorate demo` starts members on this machine, injects
//! faults, and checks the protocol's guarantees. The members are processes that talk over UDP.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fmt, fs, io, process, thread};

use crate::command::local_cluster::LocalCluster;
use crate::command::loopback::free_addresses;
use crate::command::signals::stop_on_signals;
use crate::member::Value;
use crate::ports::redis::remote::{Remote, display};
use crate::random;
use crate::settings::profile::Profile;
use quorate_machine::{NodeId, NodeSet};

/// Prints a line of the narrative.
macro_rules! say {
    ($($text:tt)+) => { { crate::command::cli::print(&format!($($text)+)); } };
}

/// Prints a result, preceded by the time that it took to get.
macro_rules! report {
    ($started:expr, $($text:tt)+) => {
        say!("  {:>8}  {}", crate::command::demo::time($started.elapsed()), format!($($text)+))
    };
}

mod cap;
mod raft;

/// The number of members of each cluster.
const MEMBERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a cluster may take to settle on a busy machine.
const SETTLING_MAX: Duration = Duration::from_secs(20);

/// The result of one step of a demonstration. An error is a sentence for the user.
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
pub(super) enum Demonstration {
    /// Raft loses no acknowledged write while its leaders are killed and partitioned.
    Raft,
    /// A consistent cluster and an available cluster react differently to the same partition.
    Cap,
}

/// Runs a demonstration, with `executable` as the program of the members.
///
/// # Errors
///
/// At the first result that differs from the expected one. The processes are then stopped and their
/// files removed.
pub(super) fn demo(show: Demonstration, executable: &Path, protocols: &[Profile]) -> Result {
    let stop = Arc::new(AtomicBool::new(false));
    stop_on_signals(&stop).map_err(cannot("handle signals"))?;
    let run = |name, show: fn(&mut DemoCluster) -> Result| {
        let directory = Directory::make().map_err(cannot("create a temporary directory"))?;
        let protocol = Profile::select(protocols, Some(name)).map_err(cannot("serve it"))?;
        let id = random().map_err(cannot("generate a random number"))?;
        let addresses = free_addresses(MEMBERS).map_err(cannot("find free addresses"))?;
        let members = LocalCluster::create(executable, &directory.0, id, protocol, &addresses);
        show(&mut DemoCluster {
            members: members.map_err(cannot("create a cluster"))?,
            directory: directory.0.clone(),
            stop: Arc::clone(&stop),
        })
    };
    let outcome = match show {
        Demonstration::Raft => run("raft", raft::show),
        Demonstration::Cap => run("cap", cap::show_consistent)
            .and_then(|()| run("cap_available", cap::show_available)),
    };
    // An interrupt at the terminal also reaches the members, which then causes other errors.
    if outcome.is_err() && stop.load(Ordering::Relaxed) {
        return Err("the demo was interrupted; its processes and files are removed".into());
    }
    outcome.map_err(|reason| format!("the demo failed: {reason}"))?;
    say!("\nAll guarantees held. See `quorate serve --help` to run your own cluster.");
    Ok(())
}

/// A cluster of processes that narrates what is done to it.
struct DemoCluster {
    members: LocalCluster,
    directory: PathBuf,
    stop: Arc<AtomicBool>,
}

/// The id of a member in a [`LocalCluster`].
fn index(node: NodeId) -> usize {
    usize::try_from(node.0).expect("a demonstration has three members")
}

impl DemoCluster {
    fn nodes(&self) -> Vec<NodeId> {
        self.members.cluster.members.keys().copied().collect()
    }

    /// The members that are not killed.
    fn running(&self) -> Vec<NodeId> {
        let running = self.members.running().into_iter();
        running.map(|id| NodeId(id as u64)).collect()
    }

    fn start_all(&mut self) -> Result {
        let nodes = self.nodes();
        nodes.into_iter().try_for_each(|node| self.start(node))
    }

    fn start(&mut self, node: NodeId) -> Result {
        self.check()?;
        let started = Instant::now();
        let launch = self.members.launch(index(node), ["--chaos"]);
        let ready = self
            .members
            .start(&launch)
            .map_err(|error| error.to_string())?;
        let directory = format!("{}/", self.directory.display());
        report!(started, "{}", ready.replace(&directory, ""));
        Ok(())
    }

    fn kill(&mut self, node: NodeId) -> Result {
        self.check()?;
        let started = Instant::now();
        self.members.kill(index(node));
        report!(started, "{node} is killed");
        Ok(())
    }

    fn terminate_all(&mut self) -> Result {
        say!("\nAll members are asked to stop (SIGTERM).");
        for node in self.running() {
            let started = Instant::now();
            let signalled = self.members.signal(index(node), "TERM");
            let status = signalled.and_then(|()| self.members.await_exit(index(node)));
            let status = status.map_err(|error| error.to_string())?;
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
        Remote::operator(&self.members.cluster, node, TIMEOUT)
            .and_then(|mut remote| remote.ask(&words(command)))
            .map_err(cannot(&format!("ask {node} {command}")))
    }

    /// The reply to a command, as text.
    fn text(&self, node: NodeId, command: &str) -> Result<String> {
        self.ask(node, command).map(|reply| display(&reply))
    }

    /// Repeats a command until it gets the expected reply, and returns that reply.
    fn poll(&self, node: NodeId, command: &str, expected: &str) -> Result<Value> {
        eventually(&format!("{node}: {command}"), expected, || {
            let value = self.ask(node, command)?;
            let verified = verify(node, command, &value, expected);
            Ok(verified.map_err(|_| display(&value)).map(|()| value))
        })
    }

    /// Like [`Self::poll`], but prints the reply.
    fn await_reply(&self, node: NodeId, command: &str, expected: &str) -> Result {
        let started = Instant::now();
        let value = self.poll(node, command, expected)?;
        check_reply(started, node, command, &value, expected)
    }

    /// Partitions a member from the others.
    fn cut(&self, node: NodeId) -> Result {
        let started = Instant::now();
        let one = NodeSet::from(node);
        let other = NodeSet::first(MEMBERS).difference(one);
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

    /// Fails if a signal has asked the demonstration to stop.
    fn check(&self) -> Result {
        if self.stop.load(Ordering::Relaxed) {
            return Err("interrupted".into());
        }
        Ok(())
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

/// Repeats `attempt` until it succeeds or a timeout passes. `attempt` returns `Ok(Ok(_))` on
/// success, `Ok(Err(reply))` to be tried again, and `Err(_)` to give up at once.
fn eventually<T>(
    request: &str,
    expected: &str,
    mut attempt: impl FnMut() -> Result<Result<T, String>>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt()? {
            Ok(given) => return Ok(given),
            Err(reply) if started.elapsed() > SETTLING_MAX => {
                return Err(wrong(request, expected, &reply));
            }
            Err(_) => thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// Fails unless the reply equals `expected`, or is an error that begins with `expected`.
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
