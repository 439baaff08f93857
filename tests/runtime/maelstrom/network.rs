//! A small Maelstrom: starts the nodes, carries or loses their messages, and runs clients.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use quorate_server::command::local_cluster::Process;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::members::quorate;

const CLIENT_TIMEOUT: Duration = Duration::from_millis(700);
/// The timeout of a reply on a network without faults.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// The time by which a test has to reach its goal, on a busy machine too.
const DURATION_MAX: Duration = Duration::from_secs(60);

/// The process of a node, which prints one message per line.
pub(super) struct NodeProcess(Process);

impl NodeProcess {
    /// Starts node `index`. Its lines go to `output`.
    pub(super) fn start(
        workload: &str,
        data: Option<&TempDir>,
        index: usize,
        output: Sender<(usize, String)>,
    ) -> Self {
        let mut command = quorate("maelstrom --workload");
        command.args(workload.split(' '));
        if let Some(data) = data {
            command.arg("--data").arg(data.path());
        }
        let mut process = Process::spawn(command.stderr(Stdio::null())).unwrap();
        let lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if output.send((index, line)).is_err() {
                    return;
                }
            }
        });
        Self(process)
    }

    pub(super) fn send(&mut self, line: &[u8]) {
        let input = self.0.0.stdin.as_mut().unwrap();
        input.write_all(&[line, b"\n"].concat()).unwrap();
    }

    /// Ends the node's input, at which it stops.
    pub(super) fn end(&mut self) {
        self.0.0.stdin = None;
        assert!(self.0.0.wait().unwrap().success());
    }
}

/// The faults of the network.
#[derive(Clone, Copy)]
pub(super) struct Faults {
    /// The percentage of lost messages between nodes.
    pub(super) loss: u32,
    /// The number of messages in a thousand that are lost between clients and nodes.
    pub(super) client_loss: u32,
    /// The longest delay of a message, in milliseconds.
    pub(super) delay_ms: u64,
}

/// Nodes, and the messages between them and their clients.
pub(super) struct Network {
    workload: &'static str,
    /// The directory of the journals, if nodes have them.
    data: Option<TempDir>,
    pub(super) nodes: Vec<NodeProcess>,
    output: (Sender<(usize, String)>, Receiver<(usize, String)>),
    rng: Rng,
    faults: Faults,
    /// Messages by their time of arrival and a unique number.
    in_flight: BTreeMap<(Instant, u64), Value>,
    last_id: u64,
    /// The nodes of one side of a partition.
    pub(super) partition: BTreeSet<String>,
    /// A node that receives nothing from the others, while they receive from it.
    pub(super) deaf: Option<String>,
    /// The last node that sent datagrams to two others in a row, as a leader does.
    pub(super) leader: Option<String>,
    last_receivers: BTreeMap<usize, Value>,
    /// The delay of every message, besides that of the faults.
    pub(super) latency_ms: u64,
    pub(super) lost: usize,
    /// The number of messages between nodes.
    sent: u32,
    pub(super) killed: usize,
}

pub(super) fn name(index: usize) -> String {
    format!("n{}", index + 1)
}

pub(super) fn text<'a>(message: &'a Value, field: &str) -> &'a str {
    message[field].as_str().unwrap()
}

impl Network {
    /// Starts nodes without journals.
    pub(super) fn start(workload: &'static str, count: usize, faults: Faults) -> Self {
        Self::with_data(workload, count, faults, None)
    }

    /// Starts nodes with journals, which can be killed.
    pub(super) fn durable(workload: &'static str, count: usize, faults: Faults) -> Self {
        Self::with_data(workload, count, faults, Some(TempDir::new().unwrap()))
    }

    fn with_data(
        workload: &'static str,
        count: usize,
        faults: Faults,
        data: Option<TempDir>,
    ) -> Self {
        let mut network = Self {
            workload,
            data,
            nodes: Vec::new(),
            output: channel(),
            rng: Rng::with_seed(1),
            faults,
            in_flight: BTreeMap::new(),
            last_id: 0,
            partition: BTreeSet::new(),
            deaf: None,
            leader: None,
            last_receivers: BTreeMap::new(),
            latency_ms: 0,
            lost: 0,

            sent: 0,
            killed: 0,
        };
        network.nodes = (0..count).map(|index| network.start_node(index)).collect();
        for index in 0..count {
            let init = network.init(index);
            assert_eq!(network.ask(index, init)["type"], "init_ok");
        }
        network
    }

    fn start_node(&self, index: usize) -> NodeProcess {
        let output = self.output.0.clone();
        NodeProcess::start(self.workload, self.data.as_ref(), index, output)
    }

    fn init(&self, index: usize) -> Value {
        let names: Vec<String> = (0..self.nodes.len()).map(name).collect();
        json!({ "type": "init", "node_id": name(index), "node_ids": names })
    }

    /// Kills and restarts a node.
    pub(super) fn kill(&mut self, index: usize) {
        self.nodes[index] = self.start_node(index);
        self.killed += 1;
        let mut body = self.init(index);
        body["msg_id"] = 0.into();
        let message = json!({ "src": "c0", "dest": name(index), "body": body });
        self.nodes[index].send(message.to_string().as_bytes());
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Sends a request without loss or delay, and waits for the reply.
    pub(super) fn ask(&mut self, index: usize, mut body: Value) -> Value {
        let id = self.next_id();
        body["msg_id"] = id.into();
        let message = json!({ "src": "c0", "dest": name(index), "body": body });
        self.in_flight.insert((Instant::now(), id), message);
        let started = Instant::now();
        loop {
            assert!(started.elapsed() < TIMEOUT, "no reply to {body}");
            for message in self.step() {
                if message["dest"] == "c0" && message["body"]["in_reply_to"] == id {
                    return message["body"].clone();
                }
            }
        }
    }

    /// Puts a message in flight, or loses it.
    fn post(&mut self, message: Value) {
        let src = text(&message, "src");
        let dest = text(&message, "dest");
        let is_internal = src.starts_with('n') && dest.starts_with('n');
        self.sent += u32::from(is_internal);
        let is_lost = if is_internal {
            self.partition.contains(src) != self.partition.contains(dest)
                || self.deaf.as_deref() == Some(dest)
                || self.rng.u32(..100) < self.faults.loss
        } else {
            src != "c0" && dest != "c0" && self.rng.u32(..1000) < self.faults.client_loss
        };
        if is_lost {
            self.lost += 1;
            return;
        }
        let latency_ms = if src == "c0" || dest == "c0" {
            0
        } else {
            self.latency_ms
        };
        let delay = latency_ms * 1000 + self.rng.u64(..=self.faults.delay_ms * 1000);
        let arrival = Instant::now() + Duration::from_micros(delay);
        let id = self.next_id();
        self.in_flight.insert((arrival, id), message);
    }

    /// Delivers the messages that are due, collects new ones, and returns those for clients.
    fn step(&mut self) -> Vec<Value> {
        let mut replies = Vec::new();
        while let Some(first) = self.in_flight.first_entry() {
            if Instant::now() < first.key().0 {
                break;
            }
            let message = first.remove();
            match text(&message, "dest").strip_prefix('n') {
                None => replies.push(message),
                Some(number) => {
                    let number: usize = number.parse().unwrap();
                    self.nodes[number - 1].send(message.to_string().as_bytes());
                }
            }
        }
        let mut wait = Duration::from_micros(500);
        while let Ok((index, line)) = self.output.1.recv_timeout(wait) {
            let Ok(message) = serde_json::from_str::<Value>(&line) else {
                // A killed node can leave half a line.
                assert!(self.killed > 0, "{line}");
                continue;
            };
            assert_eq!(text(&message, "src"), name(index), "{line}");
            if message["body"]["type"] == "quorate"
                && self
                    .last_receivers
                    .insert(index, message["dest"].clone())
                    .is_some_and(|last| last != message["dest"])
            {
                self.leader = Some(name(index));
            }
            self.post(message);
            wait = Duration::ZERO;
        }
        replies
    }

    /// Broadcasts and reads in turn at random nodes, for five seconds, with 100 ms between nodes.
    /// Returns the messages between nodes, and for each element the time until the last read that
    /// lacked it.
    pub(super) fn broadcast(&mut self, per_second: u32) -> (u32, Vec<Duration>) {
        self.latency_ms = 100;
        self.sent = 0;
        let started = Instant::now();
        let mut written = Vec::new();
        let mut stale = Vec::new();
        for operation in 0..5 * per_second {
            while started.elapsed() < Duration::from_secs(operation.into()) / per_second {
                self.step();
            }
            let node = self.rng.usize(..self.nodes.len());
            let now = Instant::now();
            if operation % 2 == 0 {
                self.ask(
                    node,
                    json!({ "type": "broadcast", "message": written.len() }),
                );
                written.push(now);
                stale.push(Duration::ZERO);
            } else {
                let read = self.ask(node, json!({ "type": "read" }));
                let read: BTreeSet<usize> =
                    serde_json::from_value(read["messages"].clone()).unwrap();
                for element in (0..written.len()).filter(|it| !read.contains(it)) {
                    stale[element] = now - written[element];
                }
            }
        }
        (self.sent, stale)
    }

    /// Ends all nodes, which have to exit with status 0.
    pub(super) fn end(mut self) {
        self.nodes.iter_mut().for_each(NodeProcess::end);
    }
}

/// The outcome of an operation.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Done(Value),
    /// The operation had no effect, and failed with this error code.
    Failed(i64),
    Unknown,
}

/// An operation. `called` and `returned` are positions in the order of all calls and returns.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) request: Value,
    pub(super) node: usize,
    pub(super) called: usize,
    pub(super) returned: usize,
    pub(super) outcome: Outcome,
}

/// A request that awaits its reply.
#[derive(Clone, Copy)]
struct Pending {
    id: u64,
    /// The index of the operation in the history.
    operation: usize,
    deadline: Instant,
}

/// A client with one operation at a time, always at the same node, as Maelstrom's clients.
struct Client {
    name: String,
    node: usize,
    pending: Option<Pending>,
}

impl Client {
    /// The outcome of the pending request, if it is decided.
    fn outcome(&self, replies: &[Value]) -> Option<Outcome> {
        let Pending { id, deadline, .. } = self.pending?;
        let is_reply = |message: &&Value| {
            message["dest"] == self.name.as_str() && message["body"]["in_reply_to"] == id
        };
        let Some(reply) = replies.iter().find(is_reply) else {
            return (deadline <= Instant::now()).then_some(Outcome::Unknown);
        };
        let body = &reply["body"];
        Some(match body["code"].as_i64() {
            None => Outcome::Done(body.clone()),
            Some(0 | 13) => Outcome::Unknown,
            Some(code) => Outcome::Failed(code),
        })
    }
}

/// The goal of most tests: many operations succeeded, and the outcome of one is unknown.
pub(super) fn many(operations: &[Operation]) -> Option<String> {
    let is_unknown =
        |it: &Operation| it.returned < usize::MAX && matches!(it.outcome, Outcome::Unknown);
    let done = operations.iter();
    let done = done
        .filter(|it| matches!(it.outcome, Outcome::Done(_)))
        .count();
    let is_reached = 160 < done && operations.iter().any(is_unknown);
    (!is_reached).then(|| format!("{done} operations succeeded, or no outcome is unknown"))
}

/// Runs six clients for a time, and until `missing` returns nothing, while `chaos` injects faults.
pub(super) fn run_clients(
    network: &mut Network,
    time: Duration,
    mut request: impl FnMut(&mut Rng, Duration) -> Value,
    chaos: impl Fn(&mut Network, Duration),
    missing: impl Fn(&[Operation]) -> Option<String>,
) -> Vec<Operation> {
    let started = Instant::now();
    let client = |number| Client {
        name: format!("c{}", number + 1),
        node: number % network.nodes.len(),
        pending: None,
    };
    let mut clients: Vec<Client> = (0..6).map(client).collect();
    let mut names = clients.len();
    let (mut operations, mut moment): (Vec<Operation>, usize) = (Vec::new(), 0);
    let mut is_over = false;
    loop {
        if !is_over && time < started.elapsed() {
            let missing = missing(&operations);
            is_over = missing.is_none();
            assert!(is_over || started.elapsed() < DURATION_MAX, "{missing:?}");
        }
        if is_over && clients.iter().all(|client| client.pending.is_none()) {
            return operations;
        }
        chaos(network, started.elapsed());
        let replies = network.step();
        for client in &mut clients {
            if let Some(Pending { operation, .. }) = client.pending {
                let Some(outcome) = client.outcome(&replies) else {
                    continue;
                };
                moment += 1;
                client.pending = None;
                if let Outcome::Unknown = outcome {
                    // A late reply then has no receiver.
                    names += 1;
                    client.name = format!("c{names}");
                }
                operations[operation].returned = moment;
                operations[operation].outcome = outcome;
            }
            if is_over {
                continue;
            }
            moment += 1;
            let id = network.next_id();
            let mut body = request(&mut network.rng, started.elapsed());
            client.pending = Some(Pending {
                id,
                operation: operations.len(),
                deadline: Instant::now() + CLIENT_TIMEOUT,
            });
            operations.push(Operation {
                request: body.clone(),
                node: client.node,
                called: moment,
                returned: usize::MAX,
                outcome: Outcome::Unknown,
            });
            body["msg_id"] = id.into();
            network.post(json!({ "src": client.name, "dest": name(client.node), "body": body }));
        }
    }
}
