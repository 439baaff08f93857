//! Replays a counterexample of the model checker with real processes.
//!
//! Each node is a process with a socket and a journal, which runs the [deployed event
//! loop](quorate_runtime) on the machine that the checker refuted. A *controller* in this process
//! stands in for their network, clients and clocks. It follows a *script*, which has the steps of
//! the trace and their expected results. It holds back every datagram until the trace delivers it,
//! fires timers, and kills and restarts processes. After each step it compares the messages, events
//! and state of the process with those of the trace, byte by byte.
//!
//! Machines appear here only in encoded form, as the
//! [`EncodedMachine`](quorate_checker::tooling::EncodedMachine) of a node.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_checker::tooling::replay::{Instruction, Line, Outcome, Script};
use quorate_checker::tooling::{Bytes, LocalInput};
use quorate_checker::world::DiskModel;
use quorate_machine::NodeId;
use quorate_runtime::Identity;
use quorate_runtime::net::{Received, Transport};
use quorate_server::command::local_cluster::Process;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

mod process;

pub use process::NodeArguments;
use process::Part;
pub(crate) use process::run_node;

/// The time that a process has for one step. A step normally takes a few milliseconds.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// A function that builds the command line of a node's process, which is the subcommand `run-node`
/// of a simulator.
pub type NodeCommand<'a> = dyn Fn(&NodeArguments) -> Command + 'a;

/// The reason why processes did not replay a script.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The folder for the journals cannot be created.
    #[error("no temporary folder: {0}")]
    Folder(io::Error),
    /// The controller cannot bind its sockets.
    #[error("the controller cannot listen: {0}")]
    Listen(io::Error),
    /// A process did not take a step of the trace.
    #[error("{sentence}: {problem}")]
    Step {
        /// The step, in the words of the trace.
        sentence: String,
        /// The way in which the process failed or differed.
        problem: String,
    },
}

/// Replays the script with one process for each node that is not Byzantine, and returns the number
/// of processes. Reports each step once it is done.
///
/// # Errors
///
/// If a process does not do what the script says, or cannot be started.
pub fn replay(
    script: &Script,
    command: &NodeCommand<'_>,
    report: &mut dyn FnMut(&str),
) -> Result<usize, ReplayError> {
    let folder = tempfile::tempdir().map_err(ReplayError::Folder)?;
    let mut controller =
        Controller::new(script, folder.path(), command).map_err(ReplayError::Listen)?;
    for line in &script.lines {
        controller.run(line).map_err(|problem| ReplayError::Step {
            sentence: line.sentence.clone(),
            problem,
        })?;
        let step = line.step.map(|step| format!("{step}."));
        report(&format!(
            "{:>4} {}",
            step.unwrap_or_default(),
            line.sentence
        ));
    }
    let byzantine = script.byzantine.iter().filter(|byzantine| **byzantine);
    Ok(script.byzantine.len() - byzantine.count())
}

struct NodeProcess {
    _child: Process,
    stream: BufReader<TcpStream>,
}

fn send(stream: &mut TcpStream, value: &impl Serialize) -> Result<(), String> {
    // COBS encoding has no zero byte but the last, which is how `receive` finds the end.
    let bytes = postcard::to_stdvec_cobs(value).map_err(|error| error.to_string())?;
    stream
        .write_all(&bytes)
        .map_err(|error| format!("the connection is closed: {error}"))
}

/// Receives a value. Returns `None` if the connection is closed.
fn receive<T: DeserializeOwned>(stream: &mut BufReader<TcpStream>) -> Result<Option<T>, String> {
    let mut bytes = Vec::new();
    match stream.read_until(0, &mut bytes) {
        Ok(0) => Ok(None),
        Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(None),
        Ok(_) => postcard::from_bytes_cobs(&mut bytes)
            .map(Some)
            .map_err(|error| format!("the message cannot be decoded: {error}")),
        Err(error) => Err(format!("no answer: {error}")),
    }
}

/// The first message of a process: the address of its socket.
#[derive(Serialize, Deserialize)]
struct Hello {
    address: SocketAddr,
}

/// A request of the controller to a process. Each is sent together with the outcomes of the random
/// choices in the step that it asks for.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Boot. `members` has the addresses at which the controller stands in for the nodes.
    Boot { members: Vec<SocketAddr> },
    /// Handle this input.
    Input(LocalInput),
    /// Handle the next datagram.
    Receive,
}

struct Controller<'a> {
    script: &'a Script,
    folder: &'a Path,
    command: &'a NodeCommand<'a>,
    listener: TcpListener,
    processes: BTreeMap<usize, NodeProcess>,
    /// One socket that stands in for each node. The other processes exchange datagrams with this
    /// socket instead of the node.
    sockets: Vec<UdpSocket>,
    /// The addresses of the processes.
    addresses: Vec<SocketAddr>,
    transports: Vec<Transport>,
    /// For disks that lose acknowledged writes: the content of each journal before each of its last
    /// writes.
    journals: Vec<Vec<Option<Bytes>>>,
}

fn identity(node: usize) -> Identity {
    Identity::new(0, "trace", &(), NodeId(node as u64))
}

impl<'a> Controller<'a> {
    fn new(script: &'a Script, folder: &'a Path, command: &'a NodeCommand<'a>) -> io::Result<Self> {
        let count = script.byzantine.len();
        let sockets = (0..count).map(|_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)));
        let sockets = sockets.collect::<io::Result<Vec<_>>>()?;
        // Placeholders until the processes report their own addresses.
        let addresses = sockets.iter().map(UdpSocket::local_addr);
        let mut controller = Self {
            script,
            folder,
            command,
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?,
            processes: BTreeMap::new(),
            addresses: addresses.collect::<io::Result<_>>()?,
            sockets,
            transports: Vec::new(),
            journals: vec![Vec::new(); count],
        };
        controller.update_transports()?;
        Ok(controller)
    }

    /// Rebuilds the transports for the current addresses. Datagrams that wait at a socket stay
    /// there.
    fn update_transports(&mut self) -> io::Result<()> {
        let members: BTreeMap<NodeId, SocketAddr> =
            (0..).map(NodeId).zip(self.addresses.clone()).collect();
        let transports = self.sockets.iter().enumerate().map(|(node, socket)| {
            Transport::new(socket.try_clone()?, &identity(node), members.clone())
        });
        self.transports = transports.collect::<io::Result<_>>()?;
        Ok(())
    }

    fn run(&mut self, line: &Line) -> Result<(), String> {
        let node = match &line.instruction {
            Instruction::Nothing => return Ok(()),
            Instruction::Kill(node) => {
                let killed = self.processes.remove(node);
                return killed.map(drop).ok_or("the process is not running".into());
            }
            Instruction::Boot { node, lost } => {
                self.start(*node, *lost, line)?;
                *node
            }
            Instruction::Input { node, input } => {
                self.save_journal(*node, line)?;
                self.request(*node, &Request::Input(input.clone()), line)?;
                *node
            }
            Instruction::Deliver { from, to, message } => {
                self.save_journal(*to, line)?;
                self.request(*to, &Request::Receive, line)?;
                let transport = &mut self.transports[*from];
                for part in Part::all_of(message) {
                    transport.send(NodeId(*to as u64), &part);
                }
                transport.flush();
                *to
            }
        };
        let outcome: Option<Outcome> = receive(&mut self.process(node)?.stream)?;
        match (&line.expected, outcome) {
            (None, None) => Ok(()),
            (None, Some(_)) => Err("the process continues where it should stop".into()),
            (Some(_), None) => Err("the process stopped".into()),
            (Some((expected, sent)), Some(outcome)) => {
                for (what, is_same) in [
                    ("events", outcome.emitted == expected.emitted),
                    ("messages to itself", outcome.own == expected.own),
                    ("state", outcome.state == expected.state),
                ] {
                    if !is_same {
                        return Err(format!("the {what} of the process differ from the trace"));
                    }
                }
                self.expect_sent(node, sent)
            }
        }
    }

    fn process(&mut self, node: usize) -> Result<&mut NodeProcess, String> {
        let process = self.processes.get_mut(&node);
        process.ok_or("the process is not running".into())
    }

    fn request(&mut self, node: usize, request: &Request, line: &Line) -> Result<(), String> {
        send(
            self.process(node)?.stream.get_mut(),
            &(request, &line.choices),
        )
    }

    fn journal(&self, node: usize) -> PathBuf {
        self.data(node).join("journal.1")
    }

    fn data(&self, node: usize) -> PathBuf {
        self.folder.join(format!("n{node}"))
    }

    /// Saves the journal before a step that writes, if the disk may lose that write.
    fn save_journal(&mut self, node: usize, line: &Line) -> Result<(), String> {
        if self.script.disk == DiskModel::Lying && line.writes {
            let journal = match std::fs::read(self.journal(node)) {
                Ok(journal) => Some(journal),
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                Err(error) => return Err(format!("the journal cannot be read: {error}")),
            };
            self.journals[node].push(journal);
        }
        Ok(())
    }

    /// Starts the process of a node, whose disk has lost its last `lost` writes.
    fn start(&mut self, node: usize, lost: usize, line: &Line) -> Result<(), String> {
        let saved = core::mem::take(&mut self.journals[node]);
        if let Some(left) = saved.len().checked_sub(lost).filter(|_| lost > 0) {
            let path = self.journal(node);
            let restored = match &saved[left] {
                Some(journal) => std::fs::write(path, journal),
                None => std::fs::remove_file(path),
            };
            restored.map_err(|error| format!("the journal cannot be restored: {error}"))?;
        }
        self.save_journal(node, line)?;
        let (stream, process) = self
            .spawn(node)
            .map_err(|error| format!("the process cannot be started: {error}"))?;
        let mut process = NodeProcess {
            _child: process,
            stream: BufReader::new(stream),
        };
        let hello = receive(&mut process.stream)?;
        let Hello { address } = hello.ok_or("the process exited before it sent its address")?;
        self.processes.insert(node, process);
        self.addresses[node] = address;
        let members = self
            .update_transports()
            .and_then(|()| self.sockets.iter().map(UdpSocket::local_addr).collect())
            .map_err(|error| error.to_string())?;
        self.request(node, &Request::Boot { members }, line)
    }

    fn spawn(&self, node: usize) -> io::Result<(TcpStream, Process)> {
        let arguments = NodeArguments {
            node,
            controller: self.listener.local_addr()?,
            data: self.data(node),
        };
        let mut process = Process((self.command)(&arguments).spawn()?);
        let stream = accept(&self.listener, &mut process)?;
        stream.set_read_timeout(Some(STEP_TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok((stream, process))
    }

    /// Receives the messages that a node sent, and compares them with the expected ones. Only
    /// messages to the same receiver are ordered.
    fn expect_sent(&mut self, from: usize, sent: &[(usize, Bytes)]) -> Result<(), String> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        let parts = sent
            .iter()
            .flat_map(|(to, message)| Part::all_of(message).map(move |it| (to, it)));
        for (to, expected) in parts {
            let transport = &mut self.transports[*to];
            loop {
                let received = transport.receive::<Part>();
                match received.map_err(|error| format!("the socket of n{to} fails: {error}"))? {
                    Received::Message {
                        from: sender,
                        message,
                    } if sender == NodeId(from as u64) && message == expected => {
                        break;
                    }
                    Received::Message { .. } | Received::Dropped => {
                        return Err(format!("the message to n{to} differs from the trace"));
                    }
                    Received::Part => {}
                    Received::Nothing if deadline < Instant::now() => {
                        return Err(format!("the message to n{to} does not arrive"));
                    }
                    Received::Nothing => transport
                        .wait(Duration::from_millis(10))
                        .map_err(|error| error.to_string())?,
                }
            }
        }
        Ok(())
    }
}

/// Waits for the process to connect.
fn accept(listener: &TcpListener, process: &mut Process) -> io::Result<TcpStream> {
    listener.set_nonblocking(true)?;
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                stream.set_nonblocking(false)?;
                return Ok(stream);
            }
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            Err(_) => {}
        }
        if let Some(status) = process.0.try_wait()? {
            return Err(io::Error::other(format!(
                "it exited before connecting, {status}"
            )));
        }
        if deadline < Instant::now() {
            return Err(io::Error::new(ErrorKind::TimedOut, "it does not connect"));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}
