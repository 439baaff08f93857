//! A Byzantine replica of PBFT: a thread with the socket and the secret key of one member.
//! No setting of `quorate serve` creates one.
//!
//! It can sign only with its own key. As primary it equivocates: at first so that two replicas
//! agree and make progress while the third is misled, then so that no quorum agrees, until it is
//! replaced. As backup it votes for the primary's orders and for others, answers clients falsely,
//! vouches for states that do not exist, sends view changes and new views without valid
//! certificates, forges signatures, and replays old messages.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_machine::{Map, NodeId};
use quorate_protocols::consensus::pbft::{
    Answer, Assignment, Batch, Certificate, Checkpoint, Commit, Digest, Entry, Keys as _, Message,
    NewView, Node, Pbft, PrePrepare, Prepare, Proof, Reading, Reply, Request, RequestId, Root,
    Sequence, Signature, Signed, Sizes, Stable, View, ViewChange,
};
use quorate_runtime::net::{Received, Transport};
use quorate_server::served::FromSettings as _;
use quorate_server::served::pbft::KeyRing;
use quorate_server::settings::keys::SecretKey;
use quorate_server::settings::{Cluster, Network};

/// The number of sequence numbers at which two other replicas can still make progress.
const MISLEADING_MAX: u64 = 10;
/// The number of sequence numbers that it orders at all: fewer than the window between the
/// watermarks.
const ORDERS_MAX: u64 = 20;
/// The number of received messages that it keeps before it replays them.
const REPLAYED_MAX: usize = 64;
const WAIT_MAX: Duration = Duration::from_millis(20);

/// The number of faults of each kind.
#[derive(Debug, Default)]
pub(super) struct FaultCounters {
    /// Sequence numbers with different batches for different members.
    pub(super) orders: AtomicU64,
    /// Votes for batches that no primary ordered.
    pub(super) votes: AtomicU64,
    /// False replies to clients.
    pub(super) answers: AtomicU64,
    /// Fabricated states, views and certificates.
    pub(super) fabrications: AtomicU64,
    /// Statements signed in the name of another member.
    pub(super) forgeries: AtomicU64,
    /// Replayed messages of other members.
    pub(super) replays: AtomicU64,
}

impl FaultCounters {
    /// The counters as text.
    pub(super) fn summary(&self) -> String {
        let counted = [
            (&self.orders, "sequence numbers with different batches"),
            (&self.votes, "votes for batches without an order"),
            (&self.answers, "false replies"),
            (&self.fabrications, "fabricated states and views"),
            (&self.forgeries, "forged signatures"),
            (&self.replays, "replayed messages"),
        ];
        let counted = counted.map(|(count, what)| format!("{} {what}", read(count)));
        counted.join(", ")
    }
}

fn read(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

/// A running Byzantine replica. It stops when this value is dropped.
#[derive(Debug)]
pub(super) struct ByzantineReplica {
    stop: Arc<AtomicBool>,
    counters: Arc<FaultCounters>,
    thread: Option<JoinHandle<()>>,
}

impl ByzantineReplica {
    /// Starts a Byzantine replica as member `node`, whose secret key this is.
    ///
    /// # Errors
    ///
    /// If the operating system provides no socket at the member's address, or no thread.
    pub(super) fn start(cluster: &Cluster, node: NodeId, secret: SecretKey) -> io::Result<Self> {
        let nowhere = || io::Error::other(format!("{node} is no member"));
        let address = *cluster.members.get(&node).ok_or_else(nowhere)?;
        let socket = UdpSocket::bind(address)?;
        let identity = <Pbft<KeyRing>>::identity(cluster, node);
        let mut transport = Transport::new(socket, &identity, cluster.members.clone())?;
        if cluster.network == Network::Hostile {
            transport = transport.with_keys(secret.clone(), cluster.public_keys.clone());
        }
        let keys = KeyRing::new(cluster.id, node, secret, cluster.public_keys.clone());
        let counters = Arc::new(FaultCounters::default());
        let stop = Arc::new(AtomicBool::new(false));
        let mut replica = Replica {
            transport,
            started: Instant::now(),
            keys,
            me: node,
            sizes: Sizes::of(cluster.members.len()),
            view: View::default(),
            place: 0,
            known: BTreeSet::new(),
            last: None,
            replayed: VecDeque::new(),
            counters: Arc::clone(&counters),
        };
        let stopped = Arc::clone(&stop);
        let run = move || {
            // A socket error stops the replica.
            while !stopped.load(Ordering::Relaxed) && replica.step().is_ok() {}
        };
        let thread = thread::Builder::new().name(node.to_string()).spawn(run)?;
        Ok(Self {
            stop,
            counters,
            thread: Some(thread),
        })
    }

    /// The counters so far.
    pub(super) fn counters(&self) -> &FaultCounters {
        &self.counters
    }
}

impl Drop for ByzantineReplica {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic of a Byzantine replica is harmless.
            let _ = thread.join();
        }
    }
}

struct Replica {
    transport: Transport,
    started: Instant,
    keys: KeyRing,
    me: NodeId,
    sizes: Sizes,
    view: View,
    place: u64,
    known: BTreeSet<(NodeId, RequestId)>,
    last: Option<Signed<Request>>,
    replayed: VecDeque<Message>,
    counters: Arc<FaultCounters>,
}

impl Replica {
    fn step(&mut self) -> io::Result<()> {
        self.transport.advance(self.started.elapsed());
        match self.transport.receive()? {
            Received::Nothing => self.transport.wait(WAIT_MAX)?,
            Received::Dropped | Received::Part => {}
            Received::Message { from, message } => self.on_message(from, message),
        }
        self.transport.flush();
        Ok(())
    }

    fn others(&self) -> Vec<NodeId> {
        let replicas = self.sizes.replicas.iter();
        replicas.filter(|node| *node != self.me).collect()
    }

    fn broadcast(&mut self, message: &Message) {
        for to in self.others() {
            self.transport.send(to, message);
        }
    }

    fn count(count: &AtomicU64) {
        count.fetch_add(1, Ordering::Relaxed);
    }

    fn on_message(&mut self, from: NodeId, message: Message) {
        match &message {
            Message::Request(request) => self.on_request(request.clone()),
            Message::Read(request) => self.on_read(request),
            Message::PrePrepare { order, .. } => self.on_order(order.value.0),
            Message::Prepare(prepare) => {
                let forged = self.forged(prepare.by, Prepare(prepare.value.0));
                self.broadcast(&Message::Prepare(forged));
            }
            Message::Commit(commit) => {
                let forged = self.forged(commit.by, Commit(commit.value.0));
                self.broadcast(&Message::Commit(forged));
            }
            Message::Checkpoint(checkpoint) => self.on_checkpoint(checkpoint.value),
            Message::ViewChange(change) => self.on_view_change(change.value.view),
            Message::NewView(new_view) => {
                self.view = self.view.max(new_view.value.view);
            }
            Message::Status { executed, .. } => self.on_status(from, *executed),
            Message::Answer(_)
            | Message::Reading(_)
            | Message::State { .. }
            | Message::Fetch { .. }
            | Message::Parts { .. } => {}
        }
        self.replay(message);
    }

    /// Replays an old message to all members.
    fn replay(&mut self, message: Message) {
        self.replayed.push_back(message);
        if REPLAYED_MAX < self.replayed.len()
            && let Some(old) = self.replayed.pop_front()
        {
            Self::count(&self.counters.replays);
            self.broadcast(&old);
        }
    }

    /// A statement in the name of another member, signed with the replica's own key, the only one
    /// it has.
    fn forged<T: quorate_protocols::consensus::pbft::Statement>(
        &self,
        alleged: NodeId,
        value: T,
    ) -> Signed<T> {
        Self::count(&self.counters.forgeries);
        let others = self.others();
        let other = others.iter().find(|node| **node != alleged);
        Signed {
            by: other.copied().unwrap_or(alleged),
            signature: self.keys.sign(&value),
            value,
        }
    }

    fn on_request(&mut self, request: Signed<Request>) {
        if !self.known.insert((request.by, request.value.request_id)) {
            return;
        }
        let answer = self.wrong_answer(&request);
        let to = request.by;
        let mine = self.keys.signed(self.me, answer.clone());
        self.transport.send(to, &Message::Answer(mine));
        let forged = self.forged(self.me, answer);
        self.transport.send(to, &Message::Answer(forged));
        if self.sizes.primary(self.view) == self.me && self.place < ORDERS_MAX {
            self.equivocate(&request);
        }
        self.last = Some(request);
    }

    fn on_read(&mut self, request: &Signed<Request>) {
        let reading = Reading(self.wrong_answer(request));
        let to = request.by;
        let mine = self.keys.signed(self.me, reading.clone());
        self.transport.send(to, &Message::Reading(mine));
        let forged = self.forged(self.me, reading);
        self.transport.send(to, &Message::Reading(forged));
    }

    fn wrong_answer(&self, request: &Signed<Request>) -> Answer {
        Self::count(&self.counters.answers);
        Answer {
            view: self.view,
            client: request.by,
            request_id: request.value.request_id,
            of: request.value.operation.digest(),
            reply: Reply::Value(Some("forged".into())),
        }
    }

    /// Sends different batches to different members, and votes for all of them.
    fn equivocate(&mut self, request: &Signed<Request>) {
        self.place += 1;
        Self::count(&self.counters.orders);
        let one = Batch(vec![request.clone()]);
        let other = Batch(self.last.iter().cloned().collect());
        let nothing = Batch::default();
        let misleads = self.place <= MISLEADING_MAX;
        for (at, to) in self.others().into_iter().enumerate() {
            let batch = match at {
                0 => &one,
                1 => &other,
                _ if misleads => &one,
                _ => &nothing,
            };
            let assignment = Assignment {
                view: self.view,
                sequence: Sequence(self.place),
                digest: self.keys.digest(batch),
            };
            let order = self.keys.signed(self.me, PrePrepare(assignment));
            let batch = batch.clone();
            self.transport
                .send(to, &Message::PrePrepare { order, batch });
            let commit = self.keys.signed(self.me, Commit(assignment));
            self.broadcast(&Message::Commit(commit));
        }
    }

    /// Votes for the primary's order, so that its votes count, and for a batch that does not exist.
    fn on_order(&mut self, ordered: Assignment) {
        self.view = self.view.max(ordered.view);
        let mut other = ordered;
        other.digest = Digest([0x5a; 32]);
        for assignment in [ordered, other] {
            let prepare = self.keys.signed(self.me, Prepare(assignment));
            self.broadcast(&Message::Prepare(prepare));
            let commit = self.keys.signed(self.me, Commit(assignment));
            self.broadcast(&Message::Commit(commit));
        }
        Self::count(&self.counters.votes);
    }

    fn on_checkpoint(&mut self, checkpoint: Checkpoint) {
        Self::count(&self.counters.fabrications);
        let fabricated = Checkpoint {
            digest: Digest([0x5a; 32]),
            ..checkpoint
        };
        let fabricated = self.keys.signed(self.me, fabricated);
        self.broadcast(&Message::Checkpoint(fabricated));
    }

    /// Joins the view change with an invalid certificate for one member and none for the others,
    /// and begins a later view without view-change messages.
    fn on_view_change(&mut self, view: View) {
        Self::count(&self.counters.fabrications);
        let invented = Certificate {
            assignment: Assignment {
                view: self.view,
                sequence: Sequence(1),
                digest: Digest([0x5a; 32]),
            },
            pre_prepare: Signature::default(),
            prepares: Proof::default(),
        };
        for (prepared, to) in [vec![invented], Vec::new(), Vec::new()]
            .into_iter()
            .zip(self.others())
        {
            let change = ViewChange {
                view,
                stable: None,
                prepared,
            };
            let change = self.keys.signed(self.me, change);
            self.transport.send(to, &Message::ViewChange(change));
        }
        let mut mine = view.next();
        while self.sizes.primary(mine) != self.me {
            mine = mine.next();
        }
        let new_view = NewView {
            view: mine,
            changes: Map::default(),
            pre_prepares: Vec::new(),
        };
        let new_view = self.keys.signed(self.me, new_view);
        self.broadcast(&Message::NewView(new_view));
    }

    /// Offers a fabricated state.
    fn on_status(&mut self, from: NodeId, executed: Sequence) {
        Self::count(&self.counters.fabrications);
        let root = Root {
            executed: Sequence(executed.0.saturating_add(1_000)),
            forgotten: 0,
            node: Node::Page(vec![Entry::Value("colour".into(), "forged".into())]),
        };
        let checkpoint = Checkpoint {
            sequence: root.executed,
            digest: self.keys.digest(&root),
        };
        let signature = self.keys.sign(&checkpoint);
        let signers = self.sizes.replicas.iter().take(self.sizes.checkpoints);
        let proof = Proof(signers.map(|node| (node, signature.clone())).collect());
        let stable = Stable { checkpoint, proof };
        let offer = Message::State {
            stable,
            root,
            base: None,
            parts: Vec::new(),
        };
        self.transport.send(from, &offer);
    }
}
