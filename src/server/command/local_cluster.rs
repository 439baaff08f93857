//! Clusters whose members are child processes of this process.
//!
//! The nemesis, and most other tests and benchmarks, start their members with this module.
//!
//! No member outlives its parent. Dropping a [`LocalCluster`] kills the members, and if the parent
//! is killed, each member stops because its standard input ends.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::operations::bootstrap;
use crate::operations::init::{self, InitError};
use crate::settings::profile::Profile;
use crate::settings::{Cluster, ConfigurationError, Member, Settings};

/// The longest wait for a member to become ready or to stop. It is generous, because a busy machine
/// may start a hundred members at once.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The reason why a cluster could not be created, or a member could not be started or stopped.
#[derive(Debug, thiserror::Error)]
pub enum LocalClusterError {
    /// The settings and keys could not be written.
    #[error(transparent)]
    Init(#[from] InitError),
    /// The settings are invalid.
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
    /// The member's process or its log file could not be created.
    #[error("cannot start {}: {error}", program.display())]
    Spawn {
        /// The member's program.
        program: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The member ended before it was ready, or was not ready in time.
    #[error("n{id} did not start: {last_line}")]
    NotReady {
        /// The member's id.
        id: usize,
        /// The last line of the member's log, which usually gives the reason.
        last_line: String,
    },
    /// The member has no process: it was never started, or was killed or stopped.
    #[error("n{0} does not run")]
    NotRunning(usize),
    /// The member was expected to stop, and still ran at the end of the wait.
    #[error("n{0} did not stop in time")]
    NotStopped(usize),
    /// The operating system could not signal the member's process, or wait for it.
    #[error("cannot control the process of n{id}: {error}")]
    Control {
        /// The member's id.
        id: usize,
        /// The error of the operating system.
        error: io::Error,
    },
}

/// A child process that is killed (SIGKILL) when this value is dropped.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Starts a command with piped standard input and output.
    ///
    /// # Errors
    ///
    /// If the operating system cannot start the command.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.spawn().map(Self)
    }

    /// Sends a signal by its name, such as `TERM`.
    ///
    /// # Errors
    ///
    /// If there is no shell, no such signal, or no such process any more.
    pub fn signal(&self, name: &str) -> io::Result<()> {
        // The standard library cannot send signals, but every shell can.
        let mut shell = Command::new("sh");
        shell.args(["-c", "kill -$0 $1", name, &self.0.id().to_string()]);
        if shell.status()?.success() {
            Ok(())
        } else {
            Err(io::Error::other(format!("cannot send SIG{name}")))
        }
    }

    /// Takes the standard output and reads its first line. Returns `None` if the output ends
    /// first, or [`WAIT_MAX`] passes.
    fn first_line(&mut self) -> Option<String> {
        let output = self.0.stdout.take()?;
        let (sender, receiver) = mpsc::channel();
        // A read from a pipe has no timeout. The thread ends at the latest when the process does.
        thread::spawn(move || sender.send(BufReader::new(output).lines().next()));
        receiver.recv_timeout(WAIT_MAX).ok()??.ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process has already ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The command line for one start of a member. [`LocalCluster::launch`] returns the default command
/// line, which the caller may change.
#[derive(Clone, Debug)]
pub struct Launch {
    id: usize,
    /// The program, which has a `serve` command like that of `quorate`.
    pub program: PathBuf,
    /// The member's settings file.
    pub settings: PathBuf,
    /// Further options of `serve`, such as `--chaos`.
    pub options: Vec<String>,
    /// The arguments of the shell's `ulimit`, such as `-n 140`, if the member is to have a limit.
    pub ulimit: Option<String>,
    /// The words of a command that runs the program, such as `ip netns exec NAME`. If there are
    /// none, the program runs directly.
    pub wrapper: Vec<String>,
}

impl Launch {
    fn command(&self) -> Command {
        let mut words: Vec<OsString> = self.wrapper.iter().map(OsString::from).collect();
        if let Some(limit) = &self.ulimit {
            // With `exec` the member replaces the shell, so that signals reach the member.
            let script = format!("ulimit {limit}; exec \"$0\" \"$@\"");
            words.extend(["sh", "-c", &script].map(OsString::from));
        }
        words.push(self.program.clone().into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command.args(["serve", "--until-input-ends", "--config"]);
        command.arg(&self.settings).args(&self.options);
        command
    }
}

/// The members of a cluster on this machine, each with keys, a journal and a log file.
///
/// Members are numbered from 0. The methods that take an id panic if no member has that id.
#[derive(Debug)]
pub struct LocalCluster {
    /// The configuration that all members share.
    pub cluster: Cluster,
    /// The members' settings files, by id.
    pub settings: Vec<PathBuf>,
    /// The files in which the members have recorded their inputs and outputs, one for each start of
    /// a member. Members are started with `--record` only while this is `Some`.
    pub recordings: Option<Vec<PathBuf>>,
    program: PathBuf,
    /// The directory of the logs and the recordings.
    directory: PathBuf,
    processes: Vec<Option<Process>>,
}

impl LocalCluster {
    /// Writes the settings and keys of a new cluster into `directory`, and permits the first start
    /// of each member. Starts nothing.
    ///
    /// `addresses` has, for each member, its UDP address and its TCP address for clients, as
    /// [`free_addresses`](crate::command::loopback::free_addresses) returns them.
    ///
    /// # Errors
    ///
    /// If the protocol does not support these members, or the files cannot be written.
    pub fn create(
        program: &Path,
        directory: &Path,
        cluster_id: u64,
        protocol: Profile,
        addresses: &[(SocketAddr, SocketAddr)],
    ) -> Result<Self, LocalClusterError> {
        let members = (0..).zip(addresses).map(|(id, (address, clients))| Member {
            id,
            address: address.to_string(),
            clients: Some(clients.to_string()),
        });
        let settings = Settings {
            cluster: Some(cluster_id),
            protocol: Some(protocol.name.into()),
            members: Some(members.collect()),
            writes: protocol.writes,
            ..Settings::default()
        };
        let settings = init::write(&directory.join("cluster"), settings, &[protocol])?;
        let local = Self::open(program, directory, settings, &[protocol])?;
        (0..addresses.len()).try_for_each(|id| local.bootstrap(id))?;
        Ok(local)
    }

    /// Lets a member without a journal create one at its next start, as `quorate bootstrap` does,
    /// but without any of its checks.
    ///
    /// # Errors
    ///
    /// If the member's settings cannot be read, or its directory cannot be written.
    pub fn bootstrap(&self, id: usize) -> Result<(), LocalClusterError> {
        let (_, data) = Settings::read(&self.settings[id])?.id_and_data(&self.cluster)?;
        bootstrap::permit(&data).map_err(|error| InitError::File(data, error).into())
    }

    /// Opens a cluster from existing settings files, of which there must be at least one. Logs and
    /// recordings go into `directory`.
    ///
    /// # Errors
    ///
    /// If the first settings file is unreadable, or invalid for all of `protocols`.
    pub fn open(
        program: &Path,
        directory: &Path,
        settings: Vec<PathBuf>,
        protocols: &[Profile],
    ) -> Result<Self, LocalClusterError> {
        Ok(Self {
            cluster: Settings::read(&settings[0])?.cluster(protocols)?,
            recordings: None,
            program: program.into(),
            directory: directory.into(),
            processes: settings.iter().map(|_| None).collect(),
            settings,
        })
    }

    /// The command line that runs the cluster's program with a member's own settings and these
    /// options of `serve`.
    pub fn launch<'a>(&self, id: usize, options: impl IntoIterator<Item = &'a str>) -> Launch {
        Launch {
            id,
            program: self.program.clone(),
            settings: self.settings[id].clone(),
            options: options.into_iter().map(String::from).collect(),
            ulimit: None,
            wrapper: Vec::new(),
        }
    }

    /// Starts a member, and returns the line in which the member reports that it is ready.
    ///
    /// # Errors
    ///
    /// If the member cannot be started, or does not become ready.
    pub fn start(&mut self, launch: &Launch) -> Result<String, LocalClusterError> {
        self.spawn(launch)?;
        let ready = self.await_ready(launch.id);
        if ready.is_err()
            && let Some(recording) = self.recordings.as_mut().and_then(Vec::pop)
        {
            // The recording, if the member created it at all, has no boot and cannot be replayed.
            let _ = fs::remove_file(recording);
        }
        ready
    }

    /// Starts several members at the same time, and waits until all are ready.
    ///
    /// # Errors
    ///
    /// If a member cannot be started, or does not become ready.
    pub fn start_all(&mut self, launches: &[Launch]) -> Result<Vec<String>, LocalClusterError> {
        for launch in launches {
            self.spawn(launch)?;
        }
        let launches = launches.iter();
        launches.map(|launch| self.await_ready(launch.id)).collect()
    }

    fn spawn(&mut self, launch: &Launch) -> Result<(), LocalClusterError> {
        let mut command = launch.command();
        let recording = self
            .recordings
            .as_ref()
            .map(|earlier| self.directory.join(format!("{}.recording", earlier.len())));
        if let Some(recording) = &recording {
            command.arg("--record").arg(recording);
        }
        let log = self.log_file(launch.id);
        let log = File::options().create(true).append(true).open(log);
        let process = log.and_then(|log| Process::spawn(command.stderr(log)));
        self.processes[launch.id] = Some(process.map_err(|error| LocalClusterError::Spawn {
            program: launch.program.clone(),
            error,
        })?);
        if let Some(recordings) = &mut self.recordings {
            recordings.extend(recording);
        }
        Ok(())
    }

    fn await_ready(&mut self, id: usize) -> Result<String, LocalClusterError> {
        if let Some(ready) = self.process(id)?.first_line() {
            return Ok(ready);
        }
        self.kill(id);
        let log = self.log(id);
        let last_line = log.lines().next_back().unwrap_or("its log is empty").into();
        Err(LocalClusterError::NotReady { id, last_line })
    }

    /// The process of a member.
    ///
    /// # Errors
    ///
    /// If the member has no process.
    pub fn process(&mut self, id: usize) -> Result<&mut Process, LocalClusterError> {
        let process = self.processes[id].as_mut();
        process.ok_or(LocalClusterError::NotRunning(id))
    }

    /// The members that were started, and have not since been killed or waited for with
    /// `await_exit`.
    pub fn running(&self) -> Vec<usize> {
        let ids = 0..self.processes.len();
        ids.filter(|id| self.processes[*id].is_some()).collect()
    }

    /// A member whose process has ended by itself, with its exit status.
    pub fn ended(&mut self) -> Option<(usize, ExitStatus)> {
        let mut processes = self.processes.iter_mut().enumerate();
        processes.find_map(|(id, process)| Some((id, process.as_mut()?.0.try_wait().ok()??)))
    }

    /// Sends a member the signal called `name`, such as `TERM`.
    ///
    /// # Errors
    ///
    /// If the member has no process, or the signal cannot be sent.
    pub fn signal(&mut self, id: usize, name: &str) -> Result<(), LocalClusterError> {
        let sent = self.process(id)?.signal(name);
        sent.map_err(|error| LocalClusterError::Control { id, error })
    }

    /// Kills a member (SIGKILL), if it runs, and waits until its process is gone.
    pub fn kill(&mut self, id: usize) {
        self.processes[id] = None;
    }

    /// Waits until a member stops by itself, and returns its exit status.
    ///
    /// # Errors
    ///
    /// If the member has no process, or does not stop within a minute.
    pub fn await_exit(&mut self, id: usize) -> Result<ExitStatus, LocalClusterError> {
        let started = Instant::now();
        while started.elapsed() < WAIT_MAX {
            let status = self.process(id)?.0.try_wait();
            if let Some(status) =
                status.map_err(|error| LocalClusterError::Control { id, error })?
            {
                self.processes[id] = None;
                return Ok(status);
            }
            thread::sleep(Duration::from_millis(2));
        }
        Err(LocalClusterError::NotStopped(id))
    }

    /// Everything that a member has logged, in all its starts. Empty if there is no log.
    pub fn log(&self, id: usize) -> String {
        fs::read_to_string(self.log_file(id)).unwrap_or_default()
    }

    fn log_file(&self, id: usize) -> PathBuf {
        self.directory.join(format!("n{id}.log"))
    }
}
