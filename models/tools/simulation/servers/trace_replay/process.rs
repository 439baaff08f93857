//! The process of one node, which takes a step only when the controller asks for it.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::io::BufReader;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use quorate_checker::tooling::replay::Outcome;
use quorate_checker::tooling::{Bytes, EncodedMachine, EncodedOutput, LocalInput, Stepped};
use quorate_machine::{Coins, Durable, Machine, NodeId, Outbox, State};
use quorate_runtime::journal::{Journal, Problem};
use quorate_runtime::net::Transport;
use quorate_runtime::{EventLoop, Io};
use quorate_server::member::inline_disk::Inline;
use serde::{Deserialize, Serialize};

use super::{Hello, Request, identity, receive, send};

/// The arguments of a node's process.
#[derive(Clone, Debug)]
pub struct NodeArguments {
    /// The index of the node that this process runs, among the nodes of the trace's world.
    pub node: usize,
    /// The address of the controller.
    pub controller: SocketAddr,
    /// The directory of the node's journal.
    pub data: PathBuf,
}

/// A part of a message that its machine has encoded.
///
/// Each part fits in a plain datagram. The transport would send a longer part in a session, and the
/// handshake of a session cannot complete while only one process runs at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) bytes: Vec<u8>,
    pub(super) is_last: bool,
}

impl Part {
    const BYTES_MAX: usize = 1000;

    /// The parts of a message. An empty message has one part.
    pub(super) fn all_of(message: &[u8]) -> impl Iterator<Item = Self> {
        let last = message.len() / Self::BYTES_MAX;
        (0..=last).map(move |index| {
            let rest = &message[index * Self::BYTES_MAX..];
            Self {
                bytes: rest[..rest.len().min(Self::BYTES_MAX)].to_vec(),
                is_last: index == last,
            }
        })
    }
}

/// The durable state: all changes since the first boot.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Changes(Vec<Bytes>);

impl Durable for Changes {
    type Change = Bytes;

    fn changes_since(&self, older: &Self) -> Vec<Bytes> {
        self.0.iter().skip(older.0.len()).cloned().collect()
    }

    fn apply(&mut self, change: Bytes) {
        self.0.push(change);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Event {
    /// The machine emitted an event.
    Emitted(Bytes),
    /// The machine sent itself a message.
    Own(Bytes),
    /// The step is complete.
    Done,
}

/// Adapts a node's encoded machine to the event loop. It sets no timers, because the controller
/// fires them.
#[derive(Clone)]
struct Replayed {
    node: NodeId,
    machine: Arc<dyn EncodedMachine>,
    /// The parts of the arriving message. They are not part of the state that the trace compares.
    arriving: Arc<Mutex<Vec<u8>>>,
    /// The outcomes that the trace gives to the random choices of the next step.
    choices: Arc<Mutex<Vec<usize>>>,
}

impl fmt::Debug for Replayed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of a trace", self.node)
    }
}

// A trace has one machine for each node, so the node identifies the machine.

impl PartialEq for Replayed {
    fn eq(&self, other: &Self) -> bool {
        self.node == other.node
    }
}

impl Eq for Replayed {}

impl Hash for Replayed {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.node.hash(hasher);
    }
}

impl Replayed {
    fn choices(&self) -> MutexGuard<'_, Vec<usize>> {
        self.choices.lock().expect("only this thread locks it")
    }

    /// The coins of the next step. Those of the event loop would not follow the trace.
    fn coins(&self) -> Coins {
        Coins::given(&self.choices())
    }

    /// Passes the changes and the outputs of a step to the event loop, and returns the new volatile
    /// state.
    fn output(&self, durable: &mut Changes, stepped: Stepped, out: &mut Outbox<Self>) -> Bytes {
        durable.0.extend(stepped.changes);
        for output in stepped.outputs {
            match output {
                EncodedOutput::Send(to, message) if to == self.node => {
                    out.emit(Event::Own(message));
                }
                EncodedOutput::Send(to, message) => {
                    Part::all_of(&message).for_each(|part| out.send(to, part));
                }
                EncodedOutput::Event(event) => out.emit(Event::Emitted(event)),
            }
        }
        out.emit(Event::Done);
        stepped.state
    }
}

impl Machine for Replayed {
    type Call = LocalInput;
    type Message = Part;
    type Timer = ();
    type Event = Event;
    type Durable = Changes;
    type Volatile = Bytes;

    fn boot(&self, durable: &mut Changes, out: &mut Outbox<Self>) -> Bytes {
        let booted = self.machine.boot(&durable.0, &self.coins());
        self.output(durable, booted, out)
    }

    fn on_call(&self, state: &mut State<Self>, input: LocalInput, out: &mut Outbox<Self>) {
        let stepped = self
            .machine
            .step(&state.volatile, self.node, &input, &self.coins());
        state.volatile = self.output(&mut state.durable, stepped, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        part: Part,
        out: &mut Outbox<Self>,
    ) {
        let mut arriving = self.arriving.lock().expect("only this thread locks it");
        arriving.extend(part.bytes);
        if !part.is_last {
            return;
        }
        let message = LocalInput::Own(std::mem::take(&mut *arriving));
        let stepped = self
            .machine
            .step(&state.volatile, from, &message, &self.coins());
        state.volatile = self.output(&mut state.durable, stepped, out);
    }

    fn on_timer(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn delay(&self, (): &()) -> Range<Duration> {
        Duration::ZERO..Duration::ZERO
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.machine.holds(&state.volatile)
    }
}

/// Runs a node until its controller closes the connection.
///
/// # Errors
///
/// If the controller, the socket or the journal fails, or the machine violates its own invariant.
pub(crate) fn run_node(
    machine: Arc<dyn EncodedMachine>,
    arguments: &NodeArguments,
) -> Result<(), String> {
    let message = |error: std::io::Error| error.to_string();
    let controller = arguments.controller;
    let stream = TcpStream::connect(controller)
        .map_err(|error| format!("no controller at {controller}: {error}"))?;
    stream.set_nodelay(true).map_err(message)?;
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).map_err(message)?;
    let address = socket.local_addr().map_err(message)?;
    let mut stream = BufReader::new(stream);
    send(stream.get_mut(), &Hello { address })?;
    let Some((Request::Boot { members }, choices)) = receive(&mut stream)? else {
        return Err("the controller did not ask the node to boot".into());
    };
    let identity = identity(arguments.node);
    let (journal, durable) = match Journal::open::<Changes>(&arguments.data, &identity) {
        Ok(recovered) => (recovered.journal, recovered.durable),
        Err(error) if matches!(error.problem, Problem::Missing) => {
            let journal = Journal::create(&arguments.data, &identity);
            let journal = journal.map_err(|error| error.to_string())?;
            (journal, Changes::default())
        }
        Err(error) => return Err(error.to_string()),
    };
    let members: BTreeMap<NodeId, SocketAddr> = (0..).map(NodeId).zip(members).collect();
    let io = Io {
        transport: Transport::new(socket, &identity, members).map_err(message)?,
        flush: Box::new(Inline::new(journal)),
        recorder: (),
    };
    let node = identity.node;
    let replayed = Replayed {
        node,
        machine,
        arriving: Arc::default(),
        choices: Arc::new(Mutex::new(choices)),
    };
    let event_loop = EventLoop::boot(replayed, node, durable, io, 0);
    serve(event_loop.map_err(|stop| stop.to_string())?, &mut stream)
}

/// Takes the steps that the controller asks for, and reports the outcome of each.
fn serve(
    mut event_loop: EventLoop<Replayed>,
    stream: &mut BufReader<TcpStream>,
) -> Result<(), String> {
    let booted_at = Instant::now();
    let mut input = None;
    loop {
        let mut outcome = Outcome::default();
        let mut is_done = false;
        while !is_done {
            let events = event_loop.run_batch(booted_at.elapsed(), input.take());
            for event in events.map_err(|stop| stop.to_string())? {
                match event {
                    Event::Emitted(event) => outcome.emitted.push(event),
                    Event::Own(message) => outcome.own.push(message),
                    Event::Done => is_done = true,
                }
            }
            if !is_done {
                let transport = &mut event_loop.io_mut().transport;
                transport
                    .wait(Duration::from_millis(100))
                    .map_err(|error| error.to_string())?;
            }
        }
        outcome.state.clone_from(&event_loop.state().volatile);
        send(stream.get_mut(), &outcome)?;
        let Some((request, choices)) = receive(stream)? else {
            return Ok(());
        };
        *event_loop.machine().choices() = choices;
        match request {
            Request::Input(next) => input = Some(next),
            Request::Receive => {}
            Request::Boot { .. } => return Ok(()),
        }
    }
}
