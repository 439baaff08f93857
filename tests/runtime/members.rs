//! Processes of the `quorate` command: single commands, and the members of a cluster.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_server::command::Registry;
use quorate_server::command::local_cluster::{Launch, LocalCluster, Process};
use quorate_server::command::loopback::free_addresses;
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::{Remote, display};
use quorate_server::served::{BuiltIn, IssuedId};
use quorate_server::settings::profile::{Profile, Writes};
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");
/// The timeout of a reply: longer than members wait for a quorum, so that they answer in any case.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The time by which any awaited condition has to hold, on a busy machine too.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// An option of `quorate serve` for tests that need the outcome of every command. On a busy machine
/// a command can outlast the default of three seconds, and is then answered with `UNKNOWN`.
pub(crate) const LONG_DEADLINE: &str = "--timeout=command_ms=50000";
/// The name by which tests ask for a cluster of `database` whose writes are agreed.
pub(crate) const AGREED: &str = "agreed-database";

/// The profile of a built-in protocol, or of [`AGREED`].
pub(crate) fn profile(protocol: &str) -> Profile {
    if protocol == AGREED {
        return profile("database").with_writes(Writes::Agreed).unwrap();
    }
    Profile::select(&Registry::built_in().profiles(), Some(protocol)).unwrap()
}

/// The `quorate` command with these arguments, separated by spaces.
pub(crate) fn quorate(arguments: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(arguments.split_whitespace());
    command
}

/// The result of a command that has ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Finished {
    pub(crate) status: i32,
    pub(crate) output: String,
    pub(crate) errors: String,
}

/// Runs a command without input. Returns its exit status, output and errors.
pub(crate) fn run(command: &mut Command) -> Finished {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let status = output.status.code().unwrap();
    Finished {
        status,
        output: text(output.stdout),
        errors: text(output.stderr),
    }
}

/// Asks for a request id for a command on `key`, until the member is ready to issue one.
pub(crate) fn request_id(remote: &mut Remote, key: &str) -> String {
    let mut id = String::new();
    eventually("a request id", || {
        id = ask(remote, &format!("REQUESTID {key}"));
        id.parse::<IssuedId>().is_ok()
    });
    id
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

/// A [`LocalCluster`] in a temporary directory, with methods that panic instead of returning
/// errors.
pub(crate) struct Members {
    /// Declared before the directory, so that the members are killed before their files are
    /// removed.
    local: LocalCluster,
    pub(crate) directory: TempDir,
    /// The arguments of `ulimit` for members that start from now on.
    pub(crate) limit: Option<&'static str>,
    /// The words of a command that runs the members that start from now on, such as `env`.
    pub(crate) wrapper: Vec<String>,
    options: String,
}

impl Deref for Members {
    type Target = LocalCluster;

    fn deref(&self) -> &LocalCluster {
        &self.local
    }
}

impl DerefMut for Members {
    fn deref_mut(&mut self) -> &mut LocalCluster {
        &mut self.local
    }
}

impl Members {
    /// Starts the members of a new cluster, each with these options of `quorate serve`.
    pub(crate) fn start(protocol: &str, count: usize, options: &str) -> Self {
        Self::prepare(protocol, count, options).bootstrapped()
    }

    /// Creates the settings and keys of a new cluster, and starts nothing.
    pub(crate) fn prepare(protocol: &str, count: usize, options: &str) -> Self {
        let addresses = free_addresses(count).unwrap();
        let directory = TempDir::new().unwrap();
        let program = Path::new(PROGRAM);
        let protocol = profile(protocol);
        let local = LocalCluster::create(program, directory.path(), 7, protocol, &addresses);
        Self::new(local.unwrap(), directory, options)
    }

    /// The cluster of these settings files.
    pub(crate) fn configured(directory: TempDir, settings: Vec<PathBuf>, options: &str) -> Self {
        let local = LocalCluster::open(
            Path::new(PROGRAM),
            directory.path(),
            settings,
            &BuiltIn::profiles(),
        );
        Self::new(local.unwrap(), directory, options)
    }

    fn new(local: LocalCluster, directory: TempDir, options: &str) -> Self {
        Self {
            local,
            directory,
            limit: None,
            wrapper: Vec::new(),
            options: options.into(),
        }
    }

    /// Adds these lines to the settings file of every member.
    pub(crate) fn with_settings(self, lines: &str) -> Self {
        (0..self.settings.len()).for_each(|id| self.add_settings(id, lines));
        self
    }

    /// Adds these lines to a member's settings file.
    pub(crate) fn add_settings(&self, id: usize, lines: &str) {
        let text = fs::read_to_string(&self.settings[id]).unwrap();
        // At the end of the file, the lines would belong to its last table.
        fs::write(&self.settings[id], format!("{lines}\n{text}")).unwrap();
    }

    /// Replaces a part of a member's settings file.
    pub(crate) fn edit_settings(&self, id: usize, old: &str, new: &str) {
        let text = fs::read_to_string(&self.settings[id]).unwrap();
        assert!(text.contains(old), "{text}");
        fs::write(&self.settings[id], text.replace(old, new)).unwrap();
    }

    /// Records every start from now on.
    pub(crate) fn recorded(mut self) -> Self {
        self.recordings = Some(Vec::new());
        self
    }

    /// Starts all members for the first time.
    pub(crate) fn bootstrapped(mut self) -> Self {
        self.serve_all("");
        self
    }

    pub(crate) fn serve_all(&mut self, options: &str) {
        let ids = 0..self.settings.len();
        let launches: Vec<Launch> = ids.map(|id| self.launch_with(id, options)).collect();
        for ready in self.local.start_all(&launches).unwrap() {
            assert!(ready.contains(" serves "), "{ready}");
        }
    }

    /// Starts a member, and returns the line in which it reports that it is ready.
    pub(crate) fn serve(&mut self, id: usize, options: &str) -> String {
        let launch = self.launch_with(id, options);
        let ready = self.local.start(&launch).unwrap();
        assert!(ready.contains(" serves "), "n{id}: {}", self.log(id));
        ready
    }

    /// Starts a member that has lost its disk, with a new journal.
    pub(crate) fn serve_anew(&mut self, id: usize) {
        self.bootstrap(id).unwrap();
        self.serve(id, "");
    }

    /// The command line of a member, with the cluster's options and limit, and these further
    /// options.
    fn launch_with(&self, id: usize, options: &str) -> Launch {
        let shared = self.options.split_whitespace();
        let mut launch = self
            .local
            .launch(id, shared.chain(options.split_whitespace()));
        launch.wrapper.clone_from(&self.wrapper);
        launch.ulimit = self.limit.map(String::from);
        launch
    }

    /// The process of a member that runs.
    pub(crate) fn process(&mut self, id: usize) -> &mut Process {
        self.local.process(id).unwrap()
    }

    /// Sends a signal by its name, such as `TERM`, to a member that runs.
    pub(crate) fn signal(&mut self, id: usize, name: &str) {
        self.local.signal(id, name).unwrap();
    }

    /// Kills a member that runs (SIGKILL).
    pub(crate) fn kill(&mut self, id: usize) {
        assert!(self.running().contains(&id), "n{id} does not run");
        self.local.kill(id);
    }

    /// Kills all members, and returns their recordings.
    pub(crate) fn stop_recording(&mut self) -> Vec<PathBuf> {
        self.running().into_iter().for_each(|id| self.kill(id));
        self.recordings.take().expect("the members are recorded")
    }

    /// Waits until a member stops by itself with status 0, and returns the last line of its log.
    pub(crate) fn await_stop(&mut self, id: usize) -> String {
        let status = self.local.await_exit(id).unwrap();
        let log = self.log(id);
        assert!(status.success(), "{log}");
        log.lines().last().unwrap().to_owned()
    }

    /// The members' addresses for clients.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.cluster.clients.values().copied().collect()
    }

    /// Connects to a member as an operator.
    pub(crate) fn connect(&self, id: usize) -> Remote {
        Remote::operator(&self.cluster, NodeId(id as u64), TIMEOUT).unwrap()
    }

    /// Connects as an operator to a member that runs with [`LONG_DEADLINE`].
    pub(crate) fn connect_patiently(&self, id: usize) -> Remote {
        Remote::operator(&self.cluster, NodeId(id as u64), WAIT_MAX).unwrap()
    }

    /// Connects to a member without a password.
    pub(crate) fn connect_anonymously(&self, id: usize) -> Remote {
        Remote::connect(self.addresses()[id], TIMEOUT).unwrap()
    }

    /// Sends a command on a new connection. Returns the reply as text.
    pub(crate) fn ask(&self, id: usize, command: &str) -> String {
        ask(&mut self.connect(id), command)
    }

    /// Sends commands, and checks how the replies begin. Each line has the form `n0: GET key ->
    /// value`.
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
    pub(crate) fn client(&self, arguments: &str) -> Finished {
        let mut command = quorate("client --config");
        command.arg(&self.settings[0]);
        run(command.args(arguments.split_whitespace()))
    }

    /// The members that execute commands: the leader, if the protocol has one.
    pub(crate) fn serving(&self) -> Vec<usize> {
        let mut serving = Vec::new();
        eventually("a member that serves", || {
            let running = self.running().into_iter();
            let leads = |id: &usize| {
                self.cluster.protocol.name != "raft" || self.info(*id, "role") == "leader"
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
