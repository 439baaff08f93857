//! Processes of the `quorate` command, for tests and benchmarks: single commands, and the members of a
//! cluster.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_runtime::configuration::{Cluster, Member, Settings};
use quorate_runtime::init;
use quorate_runtime::loopback::free_addresses;
use quorate_runtime::remote::{Remote, display};
use quorate_runtime::resp::Value;
use tempfile::TempDir;

/// The timeout of a reply: longer than members wait for a quorum, so that they answer in any case.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The time by which any awaited condition has to hold, on a busy machine too.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The `quorate` command with these arguments, separated by spaces.
pub(crate) fn quorate(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(arguments.split_whitespace());
    command
}

/// Runs a command without input. Returns its exit status, output and errors.
pub(crate) fn run(command: &mut Command) -> (i32, String, String) {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let status = output.status.code().unwrap();
    (status, text(output.stdout), text(output.stderr))
}

/// Sends a command, its words separated by spaces. Returns the reply as text.
pub(crate) fn ask(remote: &mut Remote, command: &str) -> String {
    let words: Vec<&str> = command.split(' ').collect();
    display(&remote.ask(&words).unwrap())
}

/// Sends an HTTP request, such as `GET /metrics`, and returns the response.
pub(crate) fn http(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "{request} HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Waits until a condition holds.
pub(crate) fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < WAIT_MAX, "{what} did not happen");
        thread::sleep(Duration::from_millis(2));
    }
}

/// A process with piped input and output. It is killed when this value is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(command.spawn().unwrap())
    }

    /// Sends a signal by name, such as `TERM`.
    pub(crate) fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.0.id());
        let status = Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(status.success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The members of a cluster on this machine, each with keys, a journal and an address for clients.
pub(crate) struct Members {
    pub(crate) cluster: Cluster,
    pub(crate) directory: TempDir,
    /// The members' settings files.
    pub(crate) settings: Vec<PathBuf>,
    /// The recordings of all starts so far, if starts are recorded.
    pub(crate) recordings: Option<Vec<PathBuf>>,
    /// The arguments of `ulimit` for members that start from now on.
    pub(crate) limit: Option<&'static str>,
    options: String,
    processes: Vec<Option<Process>>,
}

impl Members {
    /// Starts the members of a new cluster, each with these options of `quorate serve`.
    pub(crate) fn start(protocol: &str, count: usize, options: &str) -> Self {
        Self::prepare(protocol, count, options).bootstrapped()
    }

    /// Creates the settings and keys of a new cluster, and starts nothing.
    pub(crate) fn prepare(protocol: &str, count: usize, options: &str) -> Self {
        let addresses = free_addresses(count).unwrap().into_iter();
        let members = (0..).zip(addresses).map(|(id, (address, clients))| Member {
            id,
            address: address.to_string(),
            clients: Some(clients.to_string()),
        });
        let settings = Settings {
            cluster: Some(7),
            protocol: Some(protocol.into()),
            members: Some(members.collect()),
            ..Settings::default()
        };
        let directory = TempDir::new().unwrap();
        let settings = init::write(&directory.path().join("cluster"), settings).unwrap();
        Self::configured(directory, settings, options)
    }

    /// The cluster of these settings files.
    pub(crate) fn configured(directory: TempDir, settings: Vec<PathBuf>, options: &str) -> Self {
        Self {
            cluster: Settings::read(&settings[0]).unwrap().cluster().unwrap(),
            directory,
            recordings: None,
            limit: None,
            options: options.into(),
            processes: settings.iter().map(|_| None).collect(),
            settings,
        }
    }

    /// Records every start from now on.
    pub(crate) fn recorded(mut self) -> Self {
        self.recordings = Some(Vec::new());
        self
    }

    /// Starts all members for the first time.
    pub(crate) fn bootstrapped(mut self) -> Self {
        self.serve_all("--bootstrap");
        self
    }

    pub(crate) fn serve_all(&mut self, options: &str) {
        (0..self.settings.len()).for_each(|id| self.spawn(id, options));
        (0..self.settings.len()).for_each(|id| drop(self.await_ready(id)));
    }

    /// Starts a member, and returns the line in which it reports that it is ready.
    pub(crate) fn serve(&mut self, id: usize, options: &str) -> String {
        self.spawn(id, options);
        self.await_ready(id)
    }

    fn spawn(&mut self, id: usize, options: &str) {
        let mut command = quorate("serve --until-input-ends --config");
        if let Some(limit) = self.limit {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("ulimit {limit}; exec \"$0\" \"$@\"")]);
            shell.arg(command.get_program()).args(command.get_args());
            command = shell;
        }
        command.arg(&self.settings[id]);
        command.args(self.options.split_whitespace());
        command.args(options.split_whitespace());
        if let Some(recordings) = &mut self.recordings {
            let name = format!("{}.recording", recordings.len());
            recordings.push(self.directory.path().join(name));
            command.arg("--record").args(recordings.last());
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_file(id));
        command.stderr(log.unwrap());
        self.processes[id] = Some(Process::spawn(&mut command));
    }

    fn await_ready(&mut self, id: usize) -> String {
        let output = self.process(id).0.stdout.take().unwrap();
        let mut ready = String::new();
        BufReader::new(output).read_line(&mut ready).unwrap();
        assert!(ready.contains(" serves "), "n{id}: {}", self.log(id));
        ready
    }

    /// The process of a member that runs.
    pub(crate) fn process(&mut self, id: usize) -> &mut Process {
        self.processes[id].as_mut().expect("the member runs")
    }

    /// Kills a member (SIGKILL).
    pub(crate) fn kill(&mut self, id: usize) {
        drop(self.processes[id].take().expect("the member runs"));
    }

    /// Kills all members, and returns their recordings.
    pub(crate) fn stop_recording(&mut self) -> Vec<PathBuf> {
        self.processes.fill_with(|| None);
        self.recordings.take().expect("the members are recorded")
    }

    /// Waits until a member stops by itself with status 0, and returns the last line of its log.
    pub(crate) fn await_stop(&mut self, id: usize) -> String {
        let mut process = self.processes[id].take().expect("the member runs");
        let mut status = None;
        eventually("a clean stop", || {
            status = process.0.try_wait().unwrap();
            status.is_some()
        });
        let log = self.log(id);
        assert!(status.unwrap().success(), "{log}");
        log.lines().last().unwrap().to_owned()
    }

    fn log_file(&self, id: usize) -> PathBuf {
        self.directory.path().join(format!("n{id}.log"))
    }

    /// Everything that a member logged.
    pub(crate) fn log(&self, id: usize) -> String {
        fs::read_to_string(self.log_file(id)).unwrap()
    }

    /// The members' addresses for clients.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.cluster.clients.values().copied().collect()
    }

    /// Connects to a member as an operator.
    pub(crate) fn connect(&self, id: usize) -> Remote {
        Remote::operator(&self.cluster, NodeId(id as u64), TIMEOUT).unwrap()
    }

    /// Connects to a member without a password.
    pub(crate) fn connect_anonymously(&self, id: usize) -> Remote {
        Remote::connect(self.addresses()[id], TIMEOUT).unwrap()
    }

    /// Sends a command on a new connection. Returns the reply as text.
    pub(crate) fn ask(&self, id: usize, command: &str) -> String {
        ask(&mut self.connect(id), command)
    }

    /// Sends commands, and checks how the replies begin. Each line is as `n0: GET key -> value`.
    pub(crate) fn check_replies(&self, transcript: &str) {
        for line in transcript.trim().lines() {
            let (id, rest) = line.trim().split_once(": ").unwrap();
            let (command, expected) = rest.split_once(" -> ").unwrap();
            let reply = self.ask(id[1..].parse().unwrap(), command);
            let reply = reply.replace('\n', " ");
            assert!(reply.starts_with(expected), "{line}: {reply}");
        }
    }

    /// The value of a line of a member's `INFO`.
    pub(crate) fn info(&self, id: usize, name: &str) -> String {
        let info = self.ask(id, "INFO");
        let mut lines = info.lines();
        let line = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let line = line.unwrap_or_else(|| panic!("no {name} in {info}"));
        line.trim_end().into()
    }

    /// Runs `quorate client` with the cluster's settings and these arguments.
    pub(crate) fn client(&self, arguments: &str) -> (i32, String, String) {
        let mut command = quorate("client --config");
        command.arg(&self.settings[0]);
        run(command.args(arguments.split_whitespace()))
    }

    /// The members that execute commands: the leader, if the protocol has one.
    pub(crate) fn serving(&self) -> Vec<usize> {
        let mut serving = Vec::new();
        eventually("a member that serves", || {
            let running = (0..self.processes.len()).filter(|id| self.processes[*id].is_some());
            let leads = |id: &usize| {
                !matches!(self.cluster.protocol.name(), "raft" | "store")
                    || self.info(*id, "role") == "leader"
            };
            let serves = |id: &usize| {
                let reply = self.connect(*id).ask(&["GET", "nothing"]);
                !matches!(reply, Ok(Value::Error(_)) | Err(_)) && leads(id)
            };
            serving = running.filter(leads).filter(serves).collect();
            !serving.is_empty()
        });
        serving
    }

    pub(crate) fn leader(&self) -> usize {
        self.serving()[0]
    }
}
