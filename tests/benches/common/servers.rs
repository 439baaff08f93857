//! Processes of `quorate` and of `redis-server`, and their use of resources as Linux reports it.

use std::error::Error;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use quorate_server::command::local_cluster::Process;
use quorate_server::command::loopback::free_addresses;
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::{Remote, display};
use tempfile::TempDir;

pub(crate) type Outcome<T> = Result<T, Box<dyn Error>>;

/// The longest wait for anything. Memory does not depend on speed, so a busy machine may be slow.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Repeats an attempt until it succeeds. Returns its last error after [`WAIT_MAX`].
pub(crate) fn retry<T>(mut attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
    let started = Instant::now();
    loop {
        let outcome = attempt();
        if outcome.is_ok() || WAIT_MAX < started.elapsed() {
            return outcome;
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// A server that runs, and is killed when this value is dropped.
pub(crate) struct Server {
    process: Process,
    address: SocketAddr,
    password: Option<String>,
    connection: Option<Remote>,
}

impl Server {
    /// Starts a `redis-server` that stores nothing on disk.
    pub(crate) fn redis() -> Outcome<Self> {
        let (_, address) = free_addresses(1)?[0];
        let mut command = Command::new("redis-server");
        command.args(["--bind", &address.ip().to_string()]);
        command.args(["--port", &address.port().to_string()]);
        command.args(["--save", "", "--logfile", "/dev/null"]);
        // Protected mode accepts only 127.0.0.1 as a loopback address.
        command.args(["--protected-mode", "no"]);
        Ok(Self {
            process: Process::spawn(&mut command)?,
            address,
            password: None,
            connection: None,
        })
    }

    /// Sends commands in one pipeline, and retries until none fails. The commands must be
    /// idempotent.
    pub(crate) fn ask_all(&mut self, commands: &[&[&[u8]]]) -> Outcome<Vec<Value>> {
        retry(|| {
            let mut remote = match self.connection.take() {
                Some(remote) => remote,
                None => self.connect()?,
            };
            let replies = remote.ask_all(commands)?;
            self.connection = Some(remote);
            match replies.iter().find(|it| matches!(it, Value::Error(_))) {
                Some(error) => Err(display(error).into()),
                None => Ok(replies),
            }
        })
    }

    pub(crate) fn connect(&self) -> Outcome<Remote> {
        let mut remote = Remote::connect(self.address, Duration::from_secs(30))?;
        if let Some(password) = &self.password {
            remote.ask(&["AUTH", password])?;
        }
        Ok(remote)
    }

    /// Sends one command, and retries until it succeeds.
    pub(crate) fn ask(&mut self, words: &[&[u8]]) -> Outcome<Value> {
        Ok(self.ask_all(&[words])?.remove(0))
    }

    /// The index of the last entry that a member of `raft` has applied.
    pub(crate) fn commit(&mut self) -> Outcome<u64> {
        let info = display(&self.ask(&[b"INFO"])?);
        let commit = info.lines().find_map(|line| line.strip_prefix("commit:"));
        Ok(commit.ok_or("INFO has no `commit`")?.trim().parse()?)
    }

    /// The resident memory, in bytes.
    pub(crate) fn resident(&self) -> Outcome<f64> {
        self.status("VmRSS:")
    }

    /// The largest resident memory since the start or [`Server::reset_peak`], in bytes.
    pub(crate) fn peak(&self) -> Outcome<f64> {
        self.status("VmHWM:")
    }

    pub(crate) fn reset_peak(&self) -> Outcome<()> {
        let path = format!("/proc/{}/clear_refs", self.process.0.id());
        Ok(fs::write(path, "5")?)
    }

    /// The CPU time of all threads so far, in seconds.
    pub(crate) fn processor_seconds(&self) -> Outcome<f64> {
        let folder = format!("/proc/{}", self.process.0.id());
        let mut nanoseconds = 0.0;
        for task in fs::read_dir(format!("{folder}/task"))? {
            // A thread may end at any time.
            if let Ok(times) = fs::read_to_string(task?.path().join("schedstat")) {
                nanoseconds += number_at(&times, 0)?;
            }
        }
        // That sum lacks the threads that have ended. The user and system time of the process
        // include them, but are rounded down to hundredths of a second.
        let stat = fs::read_to_string(format!("{folder}/stat"))?;
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        let hundredths = number_at(after_name, 11)? + number_at(after_name, 12)?;
        Ok(f64::max(nanoseconds / 1e9, hundredths / 100.0))
    }

    /// The bytes that the process has passed to `write` so far: Linux's `wchar`.
    pub(crate) fn written_bytes(&self) -> Outcome<f64> {
        let counters = fs::read_to_string(format!("/proc/{}/io", self.process.0.id()))?;
        number_at(&counters, 3)
    }

    fn status(&self, label: &str) -> Outcome<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.0.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix(label));
        let line = line.ok_or("a server has ended")?;
        Ok(line.trim_end_matches("kB").trim().parse::<f64>()? * 1024.0)
    }
}

/// The number that is the word with this index in a file of `/proc`.
fn number_at(text: &str, index: usize) -> Outcome<f64> {
    let word = text.split_whitespace().nth(index);
    Ok(word.ok_or("a server has ended")?.parse()?)
}

/// The settings and journals of a cluster. The measured program writes its own settings, because
/// those of another commit may differ.
pub(crate) struct Cluster<'a> {
    program: &'a str,
    directory: TempDir,
}

impl<'a> Cluster<'a> {
    /// Writes the settings. Further flags of `quorate init` may follow the name in `protocol`.
    pub(crate) fn create(program: &'a str, protocol: &str, members: usize) -> Outcome<Self> {
        let directory = TempDir::with_prefix("quorate-bench-")?;
        let cluster = Self { program, directory };
        let mut init = Command::new(program);
        init.args(["init", "--protocol"]).args(protocol.split(' '));
        init.arg(cluster.path("cluster"));
        for _ in 0..members {
            // Each member gets a random loopback address, on which the default ports are free.
            let (address, _) = free_addresses(1)?[0];
            init.arg(format!("--host={}", address.ip()));
        }
        let output = init.output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        Ok(cluster)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a member, and waits until it has read its journal.
    pub(crate) fn start(&self, id: usize) -> Outcome<Server> {
        let settings = self.path(&format!("cluster/n{id}.toml"));
        let log = self.path(&format!("n{id}.log"));
        let mut command = Command::new(self.program);
        command.args(["serve", "--until-input-ends", "--config"]);
        command.arg(&settings);
        let mut process = Process::spawn(command.stderr(File::create(&log)?))?;
        let output = process.0.stdout.as_mut().ok_or("the output is piped")?;
        if BufReader::new(output).lines().next().is_none() {
            return Err(fs::read_to_string(log)?.into());
        }
        let settings = fs::read_to_string(settings)?;
        let lines = settings.lines();
        let mut addresses = lines.filter_map(|line| line.strip_prefix("clients = "));
        let address = addresses.nth(id).ok_or("no address for clients")?;
        let password = fs::read_to_string(self.path("cluster/clients.password"));
        Ok(Server {
            process,
            address: address.trim_matches('"').parse()?,
            password: password.ok().map(|text| text.trim().to_owned()),
            connection: None,
        })
    }

    /// The length of a member's files whose names begin with `prefix`, in bytes.
    pub(crate) fn disk_bytes(&self, id: usize, prefix: &str) -> Outcome<f64> {
        let mut kibibytes = 0;
        for entry in fs::read_dir(self.path(&format!("cluster/n{id}")))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(prefix) {
                // The member may have removed the file meanwhile.
                kibibytes += entry.metadata().map_or(0, |it| it.len().div_ceil(1024));
            }
        }
        Ok(f64::from(u32::try_from(kibibytes)?) * 1024.0)
    }

    /// Waits until a member writes no snapshot.
    pub(crate) fn await_snapshot(&self, id: usize) -> Outcome<()> {
        // Gives a snapshot that is due the time to begin.
        thread::sleep(Duration::from_secs(1));
        let unfinished = self.path(&format!("cluster/n{id}/snapshot.new"));
        retry(|| {
            let is_finished = !unfinished.exists();
            Ok(is_finished.then_some(()).ok_or("a snapshot does not end")?)
        })
    }
}
