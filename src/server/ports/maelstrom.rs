//! Runs one node of a cluster under Jepsen's Maelstrom, which simulates its network:
//! `quorate maelstrom`.
//!
//! - **Source.** Maelstrom, <https://github.com/jepsen-io/maelstrom>: `doc/protocol.md` for
//!   messages and errors, `doc/workloads.md` for the requests of clients.
//!
//! Messages are lines of JSON on standard input and output; the log goes to standard error. The
//! machines, the event loop and the request table ([`crate::member`]) are those of
//! `quorate serve`; only the socket differs. A datagram is a message with the body
//! `{"type": "quorate", "datagram": "..."}`, which holds the frame of [`quorate_runtime::net`] in
//! hexadecimal. Node ids are the positions of the sorted node names.
//!
//! | workload | machine | |
//! |---|---|---|
//! | `lin-kv` | raft, pbft, database | keys and values are stored as JSON; database answers 22 to a `cas` of an absent key |
//! | `txn-list-append`, `txn-rw-register` | raft, pbft | a transaction is one entry of the log: strictly serializable |
//! | `broadcast`, `g-set` | gossip | each element is a key; a read returns all keys at the node |
//! | `pn-counter`, `g-counter` | gossip | each node writes a [`PnCounter`] under its own id; a read joins all of them |
//! | `unique-ids` | none | a time of a [`Hybrid`] clock, and the node |
//! | `echo` | none | |
//!
//! | error | definite | when |
//! |---|---|---|
//! | 0 timeout | no | no answer within [`CALL_TIMEOUT`] |
//! | 10 not-supported | yes | the workload has no such request, or the machine refuses it |
//! | 11 temporarily-unavailable | yes | before `init`; no leader for seconds; overload |
//! | 12 malformed-request | yes | a field is missing or not valid |
//! | 13 crash | no | the machine does not know the outcome |
//! | 20 key-does-not-exist | yes | a key that is read or compared has no value |
//! | 22 precondition-failed | yes | a key has another value; or a second `init` |
//!
//! Lines that are not valid messages, or that cannot be answered, are dropped and logged.
//!
//! With a data directory, a node keeps a [`Journal`] in a subdirectory named by its id, and may be
//! killed and restarted (Maelstrom 0.2 does not do that). Use a new directory for each test,
//! because no message distinguishes a restart from a new test. Without a directory, the node uses
//! [`NoDisk`] and loses its state in a restart. That is correct only if all faults are network
//! faults.
//!
//! # Limits
//!
//! - Keys and values are limited to the machine's maximum lengths, and the elements of a set to 64
//!   bytes of JSON. A cluster has at most 64 nodes, or 1,000 with gossip. Integers have 64 bits;
//!   larger ones become floating-point numbers.
//! - `topology` is acknowledged and ignored: gossip chooses its own partners.
//! - The machines' timeouts suit networks with a latency of a few milliseconds: a vote takes a
//!   round trip, and election timeouts begin at 150 ms. For slower networks, set `--timer-factor`
//!   to 1 for each 40 ms of `--latency`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use self::machine_node::{MachineNode, MachineWorkload};
use self::message::{Code, Failure, Message, Reply, Requester, error_line, line, reply_line};
use self::socket::NodeNames;
use self::stores::Stored;
use self::workloads::{Counter, Echo, Elements, Ids};
use crate::member::{Hosted, Member};
use crate::served::maelstrom::Convergent;
use crate::served::{BuiltIn, Factory, FromSettings, Visitor, maelstrom};
use crate::settings::profile::Profile;
use quorate_machine::NodeId;
use quorate_runtime::Stop;
use std::io::{self, BufWriter, Read, Write};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;

use crate::ParseError;
#[cfg(doc)]
use crate::member::inline_disk::NoDisk;
#[cfg(doc)]
use crate::member::requests::CALL_TIMEOUT;
#[cfg(doc)]
use quorate_protocols::values::clock::Hybrid;
#[cfg(doc)]
use quorate_protocols::values::crdt::PnCounter;
#[cfg(doc)]
use quorate_runtime::journal::Journal;

mod input;
mod machine_node;
mod message;
mod socket;
mod stores;
mod workloads;

pub use input::LINE_BYTES_MAX;

/// The maximum number of lines per batch, so that timers are not delayed.
const LINES_PER_BATCH_MAX: usize = 64;
/// The maximum number of lines that wait for the event loop. Beyond it, input is not read.
const LINES_MAX: usize = 256;
/// The maximum wait of a node without timers.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The `type` of the Maelstrom messages that carry quorate's datagrams.
const DATAGRAM: &str = "quorate";

/// Maelstrom's workloads, which define the requests of its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Workload {
    /// A linearizable key-value store.
    LinKv,
    /// Transactions that read and append to lists.
    TxnListAppend,
    /// Transactions that read and write registers.
    TxnRwRegister,
    /// A set of messages that reaches all nodes.
    Broadcast,
    /// A grow-only set.
    GSet,
    /// A counter with increments and decrements.
    PnCounter,
    /// A counter with increments only.
    GCounter,
    UniqueIds,
    /// Echoed requests.
    Echo,
}

impl Workload {
    const ALL: [Self; 9] = [
        Self::LinKv,
        Self::TxnListAppend,
        Self::TxnRwRegister,
        Self::Broadcast,
        Self::GSet,
        Self::PnCounter,
        Self::GCounter,
        Self::UniqueIds,
        Self::Echo,
    ];

    /// The workload with this name.
    ///
    /// # Errors
    ///
    /// If no workload has this name. The message lists the valid names.
    fn from_name(name: &str) -> Result<Self, ParseError> {
        let found = Self::ALL
            .into_iter()
            .find(|workload| workload.name() == name);
        found.ok_or_else(|| ParseError::Workload {
            name: name.to_owned(),
            known: Self::ALL.map(Self::name).into(),
        })
    }

    /// Maelstrom's name of the workload.
    fn name(self) -> &'static str {
        match self {
            Self::LinKv => "lin-kv",
            Self::TxnListAppend => "txn-list-append",
            Self::TxnRwRegister => "txn-rw-register",
            Self::Broadcast => "broadcast",
            Self::GSet => "g-set",
            Self::PnCounter => "pn-counter",
            Self::GCounter => "g-counter",
            Self::UniqueIds => "unique-ids",
            Self::Echo => "echo",
        }
    }
}

/// The options of a node.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Workload: lin-kv, txn-list-append, txn-rw-register, broadcast, g-set, pn-counter, g-counter,
    /// unique-ids or echo
    #[arg(long, value_name = "NAME", value_parser = Workload::from_name)]
    workload: Workload,
    /// Protocol of lin-kv (raft, pbft or database) and of transactions (raft or pbft)
    #[arg(
        long,
        value_name = "NAME",
        value_parser = built_in,
        default_value = maelstrom::LINEARIZABLE
    )]
    protocol: Profile,
    /// Multiply all timeouts by this: 1 for each 40 ms of Maelstrom's --latency
    #[arg(long, value_name = "NUMBER", default_value = "1")]
    timer_factor: std::num::NonZeroU32,
    /// Directory for journals, needed if nodes are killed; use a new one for each test
    #[arg(long, value_name = "DIRECTORY")]
    data: Option<PathBuf>,
}

impl Options {
    /// Starts a node of a workload that runs on the convergent store.
    fn convergent<W: MachineWorkload<Member = Member<Convergent>> + 'static>(
        &self,
        workload: W,
        names: &NodeNames,
    ) -> Result<Box<dyn InitializedNode>, Failure> {
        let member = machine_node::boot(&maelstrom::convergent(), names, self.data.as_deref())?;
        Ok(Box::new(MachineNode::new(workload, member)))
    }

    /// Starts the node that `names` describes, at time zero.
    fn node(&self, names: &NodeNames) -> Result<Box<dyn InitializedNode>, Failure> {
        Ok(match self.workload {
            Workload::LinKv | Workload::TxnListAppend | Workload::TxnRwRegister => {
                let unsupported = || {
                    let why = "that --protocol cannot serve this workload: see --help";
                    Failure::new(Code::NotSupported, why)
                };
                if self.workload != Workload::LinKv && !self.protocol.has_keyspace() {
                    return Err(unsupported());
                }
                let boot = BootStore {
                    options: self,
                    names,
                };
                maelstrom::visit_linearizable(self.protocol, boot).ok_or_else(unsupported)??
            }
            Workload::Broadcast => self.convergent(Elements::BROADCAST, names)?,
            Workload::GSet => self.convergent(Elements::G_SET, names)?,
            Workload::PnCounter | Workload::GCounter => {
                self.convergent(Counter::of(names.me()), names)?
            }
            Workload::UniqueIds => Box::new(Ids::of(names.me())),
            Workload::Echo => Box::new(Echo::default()),
        })
    }
}

/// Starts a node of a linearizable store.
struct BootStore<'a> {
    options: &'a Options,
    names: &'a NodeNames,
}

impl Visitor for BootStore<'_> {
    type Output = Result<Box<dyn InitializedNode>, Failure>;

    fn visit<M: FromSettings>(self, factory: Factory<M>) -> Self::Output {
        let workload = Stored {
            workload: self.options.workload,
            protocol: factory.profile(),
        };
        let member: Box<dyn Hosted> =
            machine_node::boot(&factory, self.names, self.options.data.as_deref())?;
        Ok(Box::new(MachineNode::new(workload, member)))
    }
}

fn built_in(name: &str) -> Result<Profile, ParseError> {
    Profile::select(&BuiltIn::profiles(), Some(name))
}

/// The reason why a node stopped before its input ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MaelstromError {
    /// The operating system refused a resource. Nothing was started.
    #[error("cannot start: {0}")]
    System(io::Error),
    /// Standard output failed.
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
    /// The node had to stop. Its earlier messages remain valid.
    #[error("the node stopped: {0}")]
    Stopped(#[from] Stop),
}

/// A node that has received its `init` message. The times that are passed to its methods never
/// decrease.
trait InitializedNode {
    /// Receives a datagram from another node.
    fn receive(&mut self, from: NodeId, datagram: Vec<u8>);
    /// Handles a client's request. The next [`Self::take_output`] returns any immediate answer.
    fn handle_request(
        &mut self,
        now: Duration,
        requester: Requester,
        request: Message,
    ) -> Result<(), Stop>;
    /// Handles received datagrams and due timers.
    fn run_batch(&mut self, now: Duration) -> Result<(), Stop>;
    /// The time of the next timer, if there is one.
    fn wakes_at(&self) -> Option<Duration>;
    /// The output since the last call.
    fn take_output(&mut self) -> Vec<Output>;
}

/// Output of a node.
#[derive(Debug)]
enum Output {
    /// A datagram to another node.
    Datagram(NodeId, Vec<u8>),
    /// An answer to a client.
    Reply(Requester, Result<Reply, Failure>),
    /// A log line.
    Log(String),
}

/// Runs a node until its input ends.
///
/// # Errors
///
/// If the node cannot start, or has to stop by itself.
pub(crate) fn run(
    options: Options,
    input: impl Read + Send + 'static,
    output: impl Write,
) -> Result<(), MaelstromError> {
    let (sender, lines) = sync_channel(LINES_MAX);
    thread::Builder::new()
        .name("input".into())
        .spawn(move || input::read(input, &sender))
        .map_err(MaelstromError::System)?;
    let mut process = Process {
        options,
        started: Instant::now(),
        initialized: None,
        output: BufWriter::new(output),
    };
    while process.run_batch(&lines)? {}
    Ok(())
}

/// A node, before or after `init`, and its output, which is flushed after each batch.
struct Process<W> {
    options: Options,
    started: Instant,
    initialized: Option<(NodeNames, Box<dyn InitializedNode>)>,
    output: W,
}

impl<W: Write> Process<W> {
    /// Waits for a line or a timer, and runs one batch. Returns false after the end of the input.
    fn run_batch(&mut self, lines: &Receiver<input::Input>) -> Result<bool, MaelstromError> {
        let now = self.started.elapsed() / self.options.timer_factor.get();
        let due = self
            .initialized
            .as_ref()
            .and_then(|(_, node)| node.wakes_at());
        let wait = due.map_or(WAIT_MAX, |due| due.saturating_sub(now).min(WAIT_MAX));
        let mut ended = false;
        match lines.recv_timeout(wait * self.options.timer_factor.get()) {
            Ok(input) => {
                let more = lines.try_iter().take(LINES_PER_BATCH_MAX - 1);
                for input in std::iter::once(input).chain(more) {
                    self.on_input(input)?;
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => ended = true,
        }
        if let Some((_, node)) = &mut self.initialized {
            node.run_batch(self.started.elapsed() / self.options.timer_factor.get())?;
        }
        self.write_output()?;
        Ok(!ended)
    }

    fn on_input(&mut self, input: input::Input) -> Result<(), MaelstromError> {
        let bytes = match input {
            input::Input::Line(bytes) => bytes,
            input::Input::TooLong => {
                self.log(&format!(
                    "dropped a line of more than {LINE_BYTES_MAX} bytes"
                ));
                return Ok(());
            }
            input::Input::Failed(error) => {
                self.log(&format!(
                    "cannot read standard input, which ends the node: {error}"
                ));
                return Ok(());
            }
        };
        match Message::read(&bytes) {
            Ok(message) => self.receive(message),
            Err(why) => {
                self.log(&format!("dropped an invalid message: {why}"));
                Ok(())
            }
        }
    }

    fn receive(&mut self, message: Message) -> Result<(), MaelstromError> {
        if message.kind() == DATAGRAM {
            self.on_datagram(&message);
            return Ok(());
        }
        let requester = match message.requester() {
            Ok(requester) => requester,
            Err(why) => {
                self.log(&format!("dropped a message from {}: {why}", message.src));
                return Ok(());
            }
        };
        let now = self.started.elapsed() / self.options.timer_factor.get();
        match &mut self.initialized {
            Some((names, _)) if names.name() != message.dest => {
                self.log("dropped a message for another node");
                Ok(())
            }
            Some(_) if message.kind() == "init" => {
                let failure =
                    Failure::new(Code::PreconditionFailed, "this node is already initialized");
                self.answer(&requester, Err(failure))
            }
            Some((_, node)) => Ok(node.handle_request(now, requester, message)?),
            None if message.kind() == "init" => {
                let reply = self.init(&message);
                self.answer(&requester, reply)
            }
            None => {
                let failure = Failure::new(
                    Code::TemporarilyUnavailable,
                    "this node is not initialized yet",
                );
                self.answer(&requester, Err(failure))
            }
        }
    }

    /// Handles `init`: the node gets its name, and starts.
    fn init(&mut self, message: &Message) -> Result<Reply, Failure> {
        let names = NodeNames::read(message)?;
        self.started = Instant::now();
        let node = self.options.node(&names)?;
        self.initialized = Some((names, node));
        Ok(Reply::of("init_ok"))
    }

    /// Handles a datagram from another node. A datagram that arrives before `init` is dropped,
    /// which is safe because any datagram may be lost.
    fn on_datagram(&mut self, message: &Message) {
        let Some((names, node)) = &mut self.initialized else {
            return;
        };
        let Some(from) = names.node(&message.src) else {
            return self.log("dropped a datagram from an unknown node");
        };
        let digits = message.text("datagram").ok();
        match digits.and_then(|digits| hex::decode(digits).ok()) {
            Some(datagram) => node.receive(from, datagram),
            None => self.log(&format!(
                "dropped a datagram from {}: not hexadecimal",
                message.src
            )),
        }
    }

    /// Writes the node's output.
    fn write_output(&mut self) -> Result<(), MaelstromError> {
        let output = self
            .initialized
            .as_mut()
            .map(|(_, node)| node.take_output());
        for output in output.unwrap_or_default() {
            match output {
                Output::Datagram(to, datagram) => {
                    let digits = hex::encode(datagram);
                    self.send(to, &json!({ "type": DATAGRAM, "datagram": digits }))?;
                }
                Output::Reply(requester, reply) => self.answer(&requester, reply)?,
                Output::Log(what) => self.log(&what),
            }
        }
        self.output.flush().map_err(MaelstromError::Output)
    }

    fn send(&mut self, to: NodeId, body: &Value) -> Result<(), MaelstromError> {
        let Some((names, _)) = &self.initialized else {
            return Ok(());
        };
        let Some(dest) = names.name_of(to) else {
            return Ok(());
        };
        let line = line(names.name(), dest, body);
        self.write(&line)
    }

    fn answer(
        &mut self,
        requester: &Requester,
        reply: Result<Reply, Failure>,
    ) -> Result<(), MaelstromError> {
        let me = self
            .initialized
            .as_ref()
            .map_or(requester.node.as_str(), |(names, _)| names.name());
        let line = match reply {
            Ok(reply) => reply_line(me, requester, reply),
            Err(failure) => error_line(me, requester, &failure),
        };
        self.write(&line)
    }

    fn write(&mut self, line: &str) -> Result<(), MaelstromError> {
        writeln!(self.output, "{line}").map_err(MaelstromError::Output)
    }

    /// Logs a problem, with the name that Maelstrom gave to this node.
    fn log(&self, what: &str) {
        let name = self
            .initialized
            .as_ref()
            .map_or("uninitialized node", |(names, _)| names.name());
        tracing::warn!(event = "maelstrom", "{name} {what}");
    }
}
