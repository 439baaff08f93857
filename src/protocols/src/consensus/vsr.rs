//! # Viewstamped Replication
//!
//! A replicated key-value store that needs no disk for its log. A deployed replica writes the log
//! all the same, so that the data survives a crash of all replicas.
//!
//! The 2f + 1 replicas take turns as the primary, one for each *view*. The primary numbers the
//! requests, and executes each request once f backups have it. If the primary falls silent, the
//! next primary collects f + 1 logs and adopts the most recent one. A replica without a disk
//! loses its state in a crash, and stays silent until f + 1 others have helped it to recover.
//!
//! - **Source.** Liskov and Cowling, *Viewstamped Replication Revisited*, MIT-CSAIL-TR-2012-021.
//!   This module uses that paper's names and section numbers, and corrects two errors in it.
//! - **Guarantees.** However many replicas crash, the store is linearizable, and committed
//!   operations survive into each later view. Client requests return while at most f replicas are
//!   down or recovering.
//! - **Assumes.** The disk keeps what is written to it. Liveness needs a view change to take under
//!   a second. **With [`Storage::Memory`], the store may stop permanently if more than f replicas
//!   have crashed and not yet recovered.**
//! - **Leaves out.** Reconfiguration (§7), the optimizations of §6, and checkpoints (§5.1): the log
//!   only grows, and view change and recovery send it in one message, so all requests are refused
//!   once it fills one. On plain UDP, that is the case after about 1,000 short requests.
//!
//! The book's page `src/book/protocols/vsr.md` has the properties, assumptions and limits, and
//! says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! There are three replicas, so f = 1. n0 is the primary of view 0, and a client requests A. The
//! columns show the logs, in which `A?` is not known to be committed.
//!
//! ```text
//! n0    n1   n2
//! A?    -    A?   n0 gives A op-number 1. Its `Prepare` reaches only n2.
//! A     -    A?   n2 answers `PrepareOk`. n0 executes A, replies to the client, and crashes.
//! down            n1 and n2 time out, and exchange `Suspect` and then `StartViewChange`.
//! down  A?   A?   n1, the primary of view 1, gets the log of n2 in `DoViewChange`, and adopts it.
//! down  A    A?   n1 sends `StartView`. n2 answers `PrepareOk`, and n1 executes A.
//! -     A    A?   n0 restarts with an empty log, and sends `Recovery`.
//! A     A    A?   Both answer, and n1 includes its log. n0 is now a backup in view 1.
//! ```
//!
//! n2 executes A when the next message of n1 tells it the commit-number. A was never on a disk. It
//! survived because f + 1 replicas had it, and any f + 1 logs include one of theirs. That is also
//! why n0 must stay silent while it recovers: its empty log must not count as one of the f + 1.
//!
//! # The parts of the paper
//!
//! The handlers stand in this order in the file.
//!
//! | part | begin with |
//! |---|---|
//! | the client (§4.1) | [`send_request`] |
//! | normal operation (§4.1) | [`on_request`], [`on_prepare`], [`commit_prepared`] |
//! | deciding when to change the view, which is not in the paper: see [`ViewChanges`] | [`suspect`], [`check_quorum`] |
//! | view change (§4.2) | [`start_view_change`], [`on_do_view_change`] |
//! | recovery (§4.3) | [`on_recovery`], [`on_response`] |
//! | state transfer (§5.2) | [`on_get_state`], [`on_new_state`] |
//! | the log on disk (§4.3): see [`Storage`] | [`store`], [`resume`] |
//! | the limit on the log, which is not in the paper: see [`Space`] | [`is_hopeless`] |
//!
//! # Two corrections
//!
//! As published, the protocol loses committed operations in two ways.
//!
//! 1. A replica gives up its view only once f + 1 replicas know of the next view, so that it cannot
//!    recover into the old one (§8.2). But those replicas may in turn crash and forget the new
//!    view, as `vsr/recovery-as-published` shows. Michael, Ports, Sharma and Szekeres, *Recovering
//!    Shared Objects Without Stable Storage*, DISC 2017, found this bug and its remedy, the
//!    [`CrashVector`]. They use crash vectors to build virtual stable storage; here the vector is
//!    added to two of the paper's messages.
//! 2. A replica that learns of a later view truncates its log, and then asks for the rest (§5.2). A
//!    view change in between may mistake the truncated log for the most recent one, as
//!    `vsr/transfer-as-published` shows; see Vanlightly, *VR Revisited*, part 3, 2022. Here a
//!    replica changes neither its log nor its view until the answer has arrived.
#![allow(missing_docs, reason = "the other names are those of the paper")]

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use core::ops::Range;
use core::time::Duration;

use quorate_machine::encoding::encode_unchecked;
use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Codec, Map, NodeId, NodeSet, Seq, state};

use crate::values::kv::{Operation, Reply};
use crate::values::timeouts::spread;

/// The number of the latest known boot of each replica that has restarted.
///
/// A replica's message counts towards a quorum only if no other member of that quorum knows that
/// the sender has restarted since. This ensures that a replica which recovers later hears from at
/// least one replica that remembers what the quorum agreed.
pub type CrashVector = BTreeMap<NodeId, u64>;

/// Orders the requests of one client: the boot count of the client's node, and then the number of
/// requests that the client made earlier in that boot.
pub type RequestNumber = (u64, u64);

state! {
    /// The protocol's settings. Each node is a replica, and also acts as the paper's client on
    /// behalf of the local application.
    #[derive(Default)]
    pub struct Vsr {
        pub view_changes: ViewChanges,
        /// This is not serialized, since replicas need not agree on it: to the others, a restart
        /// from a disk is only a pause.
        #[serde(skip)]
        pub storage: Storage,
        /// The timeouts are not serialized: members must agree on all serialized settings, but
        /// their timeouts may differ.
        #[serde(skip)]
        pub timeouts: Timeouts,
        /// The length of the longest message, if the transport has a limit. It bounds the log, and
        /// must be the same at all replicas.
        #[serde(skip)]
        pub message_bytes_max: Option<usize>,
    }

    /// The place in which a replica keeps its view and its log.
    #[derive(Copy, Default)]
    pub enum Storage {
        /// A crash erases them, and the replica must recover from the others (§4.3).
        Memory,
        /// They are durable before any message that depends on them leaves, as §4.3 allows. A
        /// replica recovers only if its disk has no log yet.
        #[default]
        Disk,
    }

    /// The rule by which a replica begins a view change.
    #[derive(Copy, Default)]
    pub enum ViewChanges {
        /// A backup begins a view change as soon as its own timer fires, and a primary never does
        /// (§4.2). Under this rule, a backup that cannot receive deposes one primary after another,
        /// and a primary that cannot receive is never replaced.
        OnTimeout,
        /// A backup begins a view change when a majority has timed out, and a primary does when no
        /// majority follows it. These rules are Raft's pre-vote and quorum check (Ongaro's thesis,
        /// §9.6 and §6.2).
        #[default]
        ByMajority,
    }

    /// A client's operation, with the client's id and request number, which identify duplicates.
    pub struct Request { pub client: NodeId, pub number: RequestNumber, pub operation: Operation }

    /// The requests in the order in which the primary numbered them. The paper's op-number is the
    /// length of `requests`, and its commit-number is `commit`: the length of the committed prefix.
    #[derive(Default)]
    pub struct Log { pub requests: Seq<Request>, pub commit: usize }

    /// The messages of the paper's §4 and §5.2, and two more for [`ViewChanges::ByMajority`].
    pub enum Message {
        Request(Request),
        Reply { number: RequestNumber, reply: Reply },
        Prepare { view: u64, op: usize, commit: usize, request: Request },
        PrepareOk { view: u64, op: usize },
        Commit { view: u64, commit: usize },
        GetState { view: u64, after: usize },
        NewState { view: u64, after: usize, commit: usize, requests: Seq<Request> },
        StartViewChange { view: u64, crashes: CrashVector },
        DoViewChange { view: u64, last_normal: u64, log: Log },
        StartView { view: u64, log: Log },
        Recovery { nonce: u64 },
        RecoveryResponse { view: u64, nonce: u64, crashes: CrashVector, log: Option<Log> },
        /// The sender has timed out in this view, but has not left it. Not in the paper.
        Suspect { view: u64 },
        /// The sender is a backup in this view, and is receiving its primary's messages. Not in the
        /// paper.
        Following { view: u64 },
    }

    pub enum Timer {
        /// Resends the client's outstanding request, and a recovering replica's `Recovery` or the
        /// primary's last `Prepare` or `Commit`.
        Resend,
        /// Fires when the primary has been silent for too long, or a view change has taken too
        /// long.
        Timeout,
    }

    #[derive(Default)]
    pub struct Durable {
        /// The number of times this node has booted without a log.
        pub boots: u64,
        /// This is `None` while the disk has no log, which is not the same as an empty one.
        #[serde(default)]
        pub promises: Option<Promises>,
        #[serde(default)]
        pub log: Log,
        /// The form in which earlier releases have stored the log at a clean stop.
        #[serde(default)]
        pub saved: Option<Saved>,
    }

    /// All that a replica must remember besides its log.
    pub struct Promises {
        pub view: u64,
        pub last_normal: u64,
        pub crashes: CrashVector,
        /// The first number that this node's client has not used since its last recovery.
        pub next_request: u64,
    }

    /// [`Promises`] and the log in one value, which the next start converts.
    pub struct Saved {
        pub view: u64,
        pub last_normal: u64,
        pub log: Log,
        pub crashes: CrashVector,
        pub next_request: u64,
    }

    /// The room that a log leaves in the one message that must carry it. It only shrinks as the log
    /// grows, and so does the set of requests that it admits.
    #[derive(Copy)]
    pub struct Space {
        /// The limit on the encoded requests of a log, in bytes.
        pub bytes_max: usize,
        pub bytes: usize,
        /// The length of the longest request in the log.
        pub longest: usize,
    }

    #[derive(Default)]
    pub enum Status {
        #[default]
        Normal,
        /// A view change is under way. `started` holds the replicas known to have begun it. At the
        /// new primary, `logs` holds the last normal view and the log from each `DoViewChange`.
        ViewChange { started: NodeSet, logs: BTreeMap<NodeId, (u64, Log)> },
        /// The replica has restarted and is recovering its state. `responses` holds the view of
        /// each replica that has responded, and that replica's log if it is the primary.
        Recovering { responses: BTreeMap<NodeId, (u64, Option<Log>)> },
    }

    /// The state of a replica. [`Storage::Disk`] keeps a copy of its log and of its promises.
    #[derive(Default)]
    pub struct Volatile {
        pub status: Status,
        pub view: u64,
        /// The latest view in which the status was normal.
        pub last_normal: u64,
        pub log: Log,
        /// At the primary: the highest op-number that each backup has acknowledged. Entries that
        /// are no longer above the commit-number are removed.
        pub prepared: BTreeMap<NodeId, usize>,
        /// The number of each client's last executed request, with the reply to that request.
        pub client_table: BTreeMap<NodeId, (RequestNumber, Reply)>,
        pub crashes: CrashVector,
        pub store: Map<String, String>,
        /// The local client requests that wait for a reply. The first is this client's only
        /// outstanding request.
        pub calls: VecDeque<(CallId, Operation)>,
        /// The number of client requests that have left `calls` since this boot, which numbers the
        /// outstanding request.
        pub answered: u64,
        /// The replicas known to have timed out: this one, and those whose `Suspect` has arrived
        /// since its own timeout. The set is empty while this replica receives its primary's
        /// messages.
        pub suspecting: NodeSet,
        /// At the primary: the backups that have sent `Following` since the last successful quorum
        /// check.
        pub following: NodeSet,
        /// At the primary: the number of heartbeats sent since the last successful quorum check.
        pub unanswered_heartbeats: u8,
        /// The room after the executed requests, if messages have a limit.
        pub space: Option<Space>,
        /// True once a later view lacks a request that this replica has on its disk as committed.
        /// The protocol rules that out, so some disk was rolled back. The replica then falls
        /// silent.
        pub is_contradicted: bool,
    }
}

crate::timeouts! {
    /// The timeouts of a replica. Safety depends on none of them.
    pub struct Timeouts {
        /// The interval at which a primary sends heartbeats, and at which any node resends an
        /// unanswered message, plus up to 25% at random. A primary steps down after five heartbeats
        /// without answers from a majority, so with a value below a fifth of a round trip no
        /// primary lasts. A larger value makes each lost message cause a longer delay.
        resend_ms = 200,
        /// The time without a message from the primary after which a backup suspects it, plus up to
        /// 50% at random. With a value below a few heartbeat intervals, or below the duration of a
        /// view change, healthy primaries are deposed. A larger value lengthens the outage after a
        /// crash.
        view_change_ms = 1_000,
    }
}

/// The number of heartbeats without answers from a majority after which a primary steps down. With
/// the default timeouts, this takes about as long as a backup's timeout.
const UNANSWERED_HEARTBEATS_MAX: u8 = 5;

/// The bytes that a message needs besides the requests of its log. Most are for the crash vector of
/// 64 replicas.
pub const ENVELOPE_BYTES: usize = 1_000;

impl Vsr {
    /// The settings of the paper, meant for the checker: no disk, and a rule for view changes that
    /// needs fewer states and lets a backup begin one at any time. Deployed replicas use the
    /// default rule and the disk even with these settings.
    pub const ON_TIMEOUT: Self = Self {
        view_changes: ViewChanges::OnTimeout,
        storage: Storage::Memory,
        timeouts: Timeouts::DEFAULT,
        message_bytes_max: None,
    };
}

type Replica = Node<Vsr>;

impl Protocol for Vsr {
    type Call = Operation;
    type Reply = Reply;
    type Message = Message;
    type Timer = Timer;
    type Durable = Durable;
    type Volatile = Volatile;

    const CODEC: Codec = Codec::Vouched;

    const VERSION: u32 = 2;

    fn on_start(&self, node: &mut Replica) {
        node.volatile.space = self.message_bytes_max.map(Space::new);
        node.set_timer(Timer::Resend);
        convert_saved(&mut node.durable);
        if !resume(node) {
            boot_without_log(node);
        }
        store(node, self.storage);
    }

    fn on_call(&self, node: &mut Replica, id: CallId, operation: Operation) {
        if !has_room(&node.volatile, &own_request(node, &operation), []) {
            return node.refuse(id);
        }
        node.volatile.calls.push_back((id, operation));
        if node.volatile.calls.len() == 1 {
            send_request(node);
        }
        store(node, self.storage);
    }

    fn on_message(&self, node: &mut Replica, from: NodeId, message: Message) {
        receive(node, from, message);
        store(node, self.storage);
    }

    fn on_timer(&self, node: &mut Replica, timer: Timer) {
        match (timer, self.view_changes) {
            (Timer::Resend, ViewChanges::OnTimeout) => resend(node),
            (Timer::Resend, ViewChanges::ByMajority) => {
                check_quorum(node);
                refuse_waiting_calls(node);
                resend(node);
            }
            (Timer::Timeout, ViewChanges::OnTimeout) => {
                start_view_change(node, node.volatile.view.saturating_add(1));
            }
            (Timer::Timeout, ViewChanges::ByMajority) => suspect(node),
        }
        store(node, self.storage);
    }

    fn deployed(&self) -> Self {
        Self {
            view_changes: ViewChanges::default(),
            storage: Storage::default(),
            ..*self
        }
    }

    fn with_message_limit(self, bytes_max: usize) -> Self {
        Self {
            message_bytes_max: Some(bytes_max),
            ..self
        }
    }

    fn obstacle(&self, _: &Durable, volatile: &Volatile) -> Option<String> {
        let view = volatile.view;
        Some(match (&volatile.status, volatile.space) {
            _ if volatile.is_contradicted => "it has committed requests that a later view lacks, \
                so some replica has run from an older copy of its directory. Keep this directory, \
                which may have their only copy, and see \"Rollbacks\" in the manual"
                .into(),
            (Status::Recovering { responses }, _) => format!(
                "it lost its log when it last ended, and is recovering. That needs the answers of \
                 a majority of all replicas, the primary included, and it has {}. Start those that \
                 are down. If most replicas have lost their logs, the data is gone: create a new \
                 cluster",
                responses.len()
            ),
            (_, Some(space)) if space.is_full() => format!(
                "the log is full, so all requests are refused, reads too. It has {} bytes, must \
                 fit a message of {}, and is never compacted. For more, use a cluster of `raft`",
                space.bytes,
                space.bytes_max + ENVELOPE_BYTES
            ),
            (Status::ViewChange { .. }, _) => format!(
                "the view change to view {view} is not complete. If that lasts, see that a \
                 majority of the replicas runs, has recovered, and can reach each other"
            ),
            (Status::Normal, _) if !volatile.suspecting.is_empty() => format!(
                "the primary of view {view} is silent, and no majority has begun a view change. If \
                 that lasts, see that a majority of the replicas runs and has recovered"
            ),
            (Status::Normal, _) => return None,
        })
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            Timer::Resend => spread(self.timeouts.resend_ms, 25),
            Timer::Timeout => spread(self.timeouts.view_change_ms, 50),
        }
    }
}

impl Volatile {
    pub fn is_recovering(&self) -> bool {
        matches!(self.status, Status::Recovering { .. })
    }

    pub fn is_normal_in(&self, view: u64) -> bool {
        self.view == view && self.status == Status::Normal
    }

    /// True if this replica has neither entered `view` nor gone past it.
    pub fn is_before(&self, view: u64) -> bool {
        self.view <= view && !self.is_normal_in(view)
    }

    /// Executes the next request, if the log has it and it is within the commit-number `commit`.
    /// Returns its client, and the reply for that client.
    fn execute_next(&mut self, commit: usize) -> Option<(NodeId, Message)> {
        let log = &mut self.log;
        let request = log
            .requests
            .get(log.commit)
            .filter(|_| log.commit < commit)?;
        let Request { client, number, .. } = *request;
        let reply = request.operation.execute(&mut self.store);
        log.commit += 1;
        self.space = self.space.map(|space| space.after(request));
        self.client_table.insert(client, (number, reply.clone()));
        Some((client, Message::Reply { number, reply }))
    }

    /// True if the uncommitted part of the log has `request`, or a later one of its client.
    fn has_uncommitted(&self, request: &Request) -> bool {
        let mut uncommitted = self.log.requests.suffix(self.log.commit);
        uncommitted.any(|other| other.client == request.client && other.number >= request.number)
    }
}

fn receive(node: &mut Replica, from: NodeId, message: Message) {
    match message {
        _ if node.volatile.is_contradicted => {}
        Message::Reply { number, reply } => on_reply(node, number, reply),
        Message::RecoveryResponse {
            view,
            nonce,
            crashes,
            log,
        } => on_response(node, from, view, nonce, crashes, log),
        // §4.3: a recovering replica has forgotten what it promised, so it must not take part.
        _ if node.volatile.is_recovering() => {}
        Message::Request(request) => on_request(node, request),
        Message::Prepare {
            view,
            op,
            commit,
            request,
        } => on_prepare(node, view, op, commit, request),
        Message::PrepareOk { view, op } => on_prepare_ok(node, from, view, op),
        Message::Commit { view, commit } => follow(node, view, commit, commit),
        Message::GetState { view, after } => on_get_state(node, from, view, after),
        Message::NewState {
            view,
            after,
            commit,
            requests,
        } => on_new_state(node, view, after, commit, requests),
        Message::StartViewChange { view, crashes } => {
            on_start_view_change(node, from, view, crashes);
        }
        Message::DoViewChange {
            view,
            last_normal,
            log,
        } => on_do_view_change(node, from, view, last_normal, log),
        Message::StartView { view, log } if node.volatile.is_before(view) => {
            enter_view(node, view, log);
        }
        Message::StartView { .. } => {}
        Message::Recovery { nonce } => on_recovery(node, from, nonce),
        Message::Suspect { view } => on_suspect(node, from, view),
        Message::Following { view } => on_following(node, from, view),
    }
}

fn primary(node: &Replica, view: u64) -> NodeId {
    NodeId(view % node.members.len() as u64)
}

/// True if this replica is the primary of its view, and its status is normal.
fn leads(node: &Replica) -> bool {
    node.volatile.status == Status::Normal && primary(node, node.volatile.view) == node.id
}

/// Sends a message, or handles it at once if it is for this node.
#[track_caller]
fn deliver(node: &mut Replica, to: NodeId, message: Message) {
    if to == node.id {
        receive(node, to, message);
    } else {
        node.send(to, message);
    }
}

fn resend(node: &mut Replica) {
    node.set_timer(Timer::Resend);
    if node.volatile.is_recovering() {
        let nonce = node.durable.boots;
        node.broadcast(Message::Recovery { nonce });
    } else if leads(node) {
        send_prepare_or_commit(node);
    }
    send_request(node);
}

// The client (§4.1).

fn own_request(node: &Replica, operation: &Operation) -> Request {
    Request {
        client: node.id,
        number: (node.durable.boots, node.volatile.answered),
        operation: operation.clone(),
    }
}

/// Sends the outstanding request to all replicas, since any may be the primary by now.
fn send_request(node: &mut Replica) {
    while let Some(&(id, ref operation)) = node.volatile.calls.front() {
        let request = own_request(node, operation);
        if !is_hopeless(&node.volatile, &request) {
            node.broadcast(Message::Request(request.clone()));
            return deliver(node, node.id, Message::Request(request));
        }
        node.volatile.calls.pop_front();
        node.volatile.answered += 1;
        node.refuse(id);
    }
}

/// Without a primary, the requests behind the outstanding one would pile up, and fill the log long
/// after their callers have gone. No replica has seen them, so they can be refused.
fn refuse_waiting_calls(node: &mut Replica) {
    let volatile = &mut node.volatile;
    let is_alone = !volatile.suspecting.is_empty() || volatile.is_contradicted;
    if (is_alone || volatile.is_recovering()) && volatile.calls.len() > 1 {
        for (id, _) in volatile.calls.split_off(1) {
            node.refuse(id);
        }
    }
}

fn on_reply(node: &mut Replica, number: RequestNumber, reply: Reply) {
    if number == (node.durable.boots, node.volatile.answered)
        && let Some((id, _)) = node.volatile.calls.pop_front()
    {
        node.reply(id, reply);
        node.volatile.answered += 1;
        send_request(node);
    }
}

// Normal operation (§4.1).

fn on_request(node: &mut Replica, request: Request) {
    // Unlike the paper's client table, this one holds only executed requests, which no view change
    // can undo. Duplicates of uncommitted requests are found in the log instead.
    if !leads(node) || node.volatile.has_uncommitted(&request) {
        return;
    }
    let log = &node.volatile.log;
    match node.volatile.client_table.get(&request.client).cloned() {
        Some((number, _)) if number > request.number => {}
        Some((number, reply)) if number == request.number => {
            deliver(node, request.client, Message::Reply { number, reply });
        }
        // The client refuses this request itself, once it has executed the log.
        _ if !has_room(&node.volatile, &request, log.requests.suffix(log.commit)) => {}
        _ => {
            node.volatile.log.requests.push(request);
            send_prepare_or_commit(node);
            commit_prepared(node); // With a single replica, there is no backup to wait for.
        }
    }
}

fn send_prepare_or_commit(node: &mut Replica) {
    let Volatile { view, ref log, .. } = node.volatile;
    let op = log.requests.len();
    let commit = log.commit;
    node.broadcast(match log.requests.last().cloned() {
        Some(request) if commit < op => Message::Prepare {
            view,
            op,
            commit,
            request,
        },
        _ => Message::Commit { view, commit },
    });
}

fn on_prepare(node: &mut Replica, view: u64, op: usize, commit: usize, request: Request) {
    if node.volatile.is_normal_in(view) && op == node.volatile.log.requests.len() + 1 {
        node.volatile.log.requests.push(request);
    }
    follow(node, view, op, commit);
}

/// Handles a message from the primary of `view`, whose op-number is `op` and whose commit-number is
/// `commit`. Executes and acknowledges operations, or asks for those that are missing.
fn follow(node: &mut Replica, view: u64, op: usize, commit: usize) {
    if view < node.volatile.view {
        return;
    }
    node.set_timer(Timer::Timeout);
    node.volatile.suspecting = NodeSet::EMPTY;
    if node.volatile.is_before(view) || node.volatile.log.requests.len() < op {
        // The paper truncates the log here, which can lose committed operations.
        let after = node.volatile.log.commit;
        return node.send(primary(node, view), Message::GetState { view, after });
    }
    execute(node, commit);
    if commit < op {
        node.send(primary(node, view), Message::PrepareOk { view, op });
    }
}

fn on_prepare_ok(node: &mut Replica, from: NodeId, view: u64, op: usize) {
    if node.volatile.is_normal_in(view) {
        // A backup prepares operations in order, so a late acknowledgement of a lower op-number
        // adds nothing.
        let known = node.volatile.prepared.entry(from).or_default();
        *known = op.max(*known);
        commit_prepared(node);
    }
}

/// Commits the operations that f backups have prepared.
fn commit_prepared(node: &mut Replica) {
    let Volatile { log, prepared, .. } = &mut node.volatile;
    let copies = |op: &usize| 1 + prepared.values().filter(|other| *other >= op).count();
    let commit = (log.commit..=log.requests.len())
        .rfind(|op| copies(op) >= node.members.majority())
        .unwrap_or(log.commit);
    prepared.retain(|_, op| *op > commit);
    execute(node, commit);
}

/// Executes the requests up to the commit-number `commit`, as far as the log has them. The primary
/// also replies to their clients.
fn execute(node: &mut Replica, commit: usize) {
    while let Some((client, reply)) = node.volatile.execute_next(commit) {
        if leads(node) {
            deliver(node, client, reply);
        }
    }
}

// Failure detection for `ViewChanges::ByMajority`, which decides when a view change begins.

/// Tells the other replicas that this one has timed out. The replica stays in its view, since the
/// fault may be its own.
fn suspect(node: &mut Replica) {
    let view = node.volatile.view;
    node.set_timer(Timer::Timeout);
    if let Status::ViewChange { .. } = node.volatile.status {
        // This replica cannot return to the earlier view, so the others must learn of this one.
        let crashes = node.volatile.crashes.clone();
        node.broadcast(Message::StartViewChange { view, crashes });
    }
    node.volatile.suspecting.insert(node.id);
    node.broadcast(Message::Suspect { view });
}

fn on_suspect(node: &mut Replica, from: NodeId, view: u64) {
    // A replica that still hears from its primary does not help to depose that primary.
    if node.volatile.suspecting.is_empty() {
        return;
    }
    node.volatile.suspecting.insert(from);
    if node.volatile.suspecting.len() >= node.members.majority() {
        start_view_change(node, view.max(node.volatile.view).saturating_add(1));
    }
}

fn on_following(node: &mut Replica, from: NodeId, view: u64) {
    if leads(node) && view == node.volatile.view {
        node.volatile.following.insert(from);
    }
}

/// Runs the periodic quorum check. A backup reports to its primary, and a primary that has no
/// reports from a majority gives up its view. Otherwise, the heartbeats of a primary that can send
/// but not receive would keep the backups from ever timing out.
fn check_quorum(node: &mut Replica) {
    let view = node.volatile.view;
    if !leads(node) {
        if node.volatile.is_normal_in(view) && node.volatile.suspecting.is_empty() {
            node.send(primary(node, view), Message::Following { view });
        }
    } else if node.volatile.following.len() + 1 >= node.members.majority() {
        node.volatile.following = NodeSet::EMPTY;
        node.volatile.unanswered_heartbeats = 0;
    } else if node.volatile.unanswered_heartbeats < UNANSWERED_HEARTBEATS_MAX {
        node.volatile.unanswered_heartbeats += 1;
    } else {
        start_view_change(node, view.saturating_add(1));
    }
}

// View change (§4.2).

fn start_view_change(node: &mut Replica, view: u64) {
    if view > node.volatile.view {
        let started = node.id.into();
        let logs = BTreeMap::new();
        node.volatile.status = Status::ViewChange { started, logs };
        node.volatile.view = view;
        node.volatile.suspecting = NodeSet::EMPTY;
        let crashes = node.volatile.crashes.clone();
        node.broadcast(Message::StartViewChange { view, crashes });
        node.set_timer(Timer::Timeout);
    }
}

fn on_start_view_change(node: &mut Replica, from: NodeId, view: u64, crashes: CrashVector) {
    if !node.volatile.is_before(view) || !merge_crashes(&mut node.volatile, from, crashes) {
        return;
    }
    start_view_change(node, view);
    // Send `DoViewChange` only with the message that completes the majority, not with each later
    // one.
    if let Status::ViewChange { started, .. } = &mut node.volatile.status
        && started.len() < node.members.majority()
        && started.insert(from)
        && started.len() == node.members.majority()
    {
        let last_normal = node.volatile.last_normal;
        let log = node.volatile.log.clone();
        let message = Message::DoViewChange {
            view,
            last_normal,
            log,
        };
        deliver(node, primary(node, view), message);
    }
}

fn on_do_view_change(node: &mut Replica, from: NodeId, view: u64, last_normal: u64, log: Log) {
    start_view_change(node, view);
    if view == node.volatile.view
        && let Status::ViewChange { logs, .. } = &mut node.volatile.status
    {
        logs.insert(from, (last_normal, log));
        // §4.2: adopt the log with the latest normal view, and among those the longest.
        let rank = |(last_normal, log): &&(u64, Log)| (*last_normal, log.requests.len());
        if logs.len() >= node.members.majority()
            && logs.contains_key(&node.id)
            && let Some((_, mut log)) = logs.values().max_by_key(rank).cloned()
        {
            log.commit = logs.values().fold(0, |max, (_, log)| log.commit.max(max));
            node.broadcast(Message::StartView {
                view,
                log: log.clone(),
            });
            enter_view(node, view, log);
        }
    }
}

/// Resumes normal operation in `view` with the given log. This ends a view change, a state transfer
/// or a recovery.
fn enter_view(node: &mut Replica, view: u64, log: Log) {
    let own = &node.volatile.log;
    let [committed, theirs] = [own, &log].map(|log| log.requests.iter().take(own.commit));
    if node.durable.promises.is_some() && !committed.eq(theirs) {
        node.volatile.is_contradicted = true;
        return;
    }
    let volatile = &mut node.volatile;
    volatile.status = Status::Normal;
    volatile.view = view;
    volatile.last_normal = view;
    volatile.log.requests = log.requests;
    volatile.prepared.clear();
    volatile.suspecting = NodeSet::EMPTY;
    volatile.following = NodeSet::EMPTY;
    volatile.unanswered_heartbeats = 0;
    if leads(node) {
        node.cancel_timer(Timer::Timeout);
        execute(node, log.commit);
        send_request(node);
    } else {
        follow(node, view, node.volatile.log.requests.len(), log.commit);
    }
}

// Recovery (§4.3).

fn boot_without_log(node: &mut Replica) {
    node.durable.boots = node.durable.boots.saturating_add(1);
    // At the first boot there is nothing to recover, so start in view 0 with an empty log.
    if node.durable.boots == 1 {
        return enter_view(node, 0, Log::default());
    }
    let responses = BTreeMap::new();
    node.volatile.status = Status::Recovering { responses };
    node.volatile.crashes.insert(node.id, node.durable.boots);
    resend(node);
}

fn on_recovery(node: &mut Replica, from: NodeId, nonce: u64) {
    if node.volatile.status == Status::Normal
        && merge_crashes(&mut node.volatile, from, [(from, nonce)].into())
    {
        let response = Message::RecoveryResponse {
            view: node.volatile.view,
            nonce,
            crashes: node.volatile.crashes.clone(),
            log: leads(node).then(|| node.volatile.log.clone()),
        };
        node.send(from, response);
    }
}

fn on_response(
    node: &mut Replica,
    from: NodeId,
    view: u64,
    nonce: u64,
    crashes: CrashVector,
    log: Option<Log>,
) {
    if node.volatile.is_recovering()
        && nonce == node.durable.boots
        && merge_crashes(&mut node.volatile, from, crashes)
        && let Status::Recovering { responses } = &mut node.volatile.status
    {
        let known = responses.entry(from).or_default();
        *known = (view, log).max(known.clone());
        // Responses are ordered by view, and then by whether they have a log. So the greatest one
        // is from the primary of the latest view, if that primary has responded.
        if responses.len() >= node.members.majority()
            && let Some((view, Some(log))) = responses.values().max().cloned()
        {
            enter_view(node, view, log);
        }
    }
}

/// Merges the sender's crash vector, and discards the responses and `StartViewChange` messages of
/// replicas that have since restarted. Returns false if `from` itself has restarted since it sent
/// `crashes`. This function is not in the paper.
fn merge_crashes(volatile: &mut Volatile, from: NodeId, crashes: CrashVector) -> bool {
    if crashes.get(&from) < volatile.crashes.get(&from) {
        return false;
    }
    for (replica, boot) in crashes {
        if volatile.crashes.get(&replica) < Some(&boot) {
            volatile.crashes.insert(replica, boot);
            match &mut volatile.status {
                Status::Normal => {}
                Status::ViewChange { started, .. } => _ = started.remove(replica),
                Status::Recovering { responses } => _ = responses.remove(&replica),
            }
        }
    }
    true
}

// State transfer (§5.2).

fn on_get_state(node: &mut Replica, from: NodeId, view: u64, after: usize) {
    if node.volatile.is_normal_in(view) {
        let log = &node.volatile.log;
        let commit = log.commit;
        // The whole log shows the other replica that it is contradicted.
        let after = if after > log.requests.len() { 0 } else { after };
        let requests = log.requests.suffix(after).cloned().collect();
        node.send(
            from,
            Message::NewState {
                view,
                after,
                commit,
                requests,
            },
        );
    }
}

fn on_new_state(node: &mut Replica, view: u64, after: usize, commit: usize, rest: Seq<Request>) {
    let volatile = &node.volatile;
    let mut requests = volatile.log.requests.clone();
    requests.truncate(after);
    requests.extend(rest.iter().cloned());
    let is_longer = volatile.view == view && requests.len() > volatile.log.requests.len();
    // Only the committed prefix of this replica's log is known to match the sender's log.
    if after <= volatile.log.commit && (volatile.is_before(view) || is_longer) {
        enter_view(node, view, Log { requests, commit });
    }
}

// The log on disk (§4.3).

/// Ends each step. A replica that is recovering has nothing to store. One in memory erases what an
/// earlier start with a disk has left, which would soon be untrue.
fn store(node: &mut Replica, storage: Storage) {
    let volatile = &node.volatile;
    if storage == Storage::Memory || volatile.is_recovering() {
        if node.durable.promises.take().is_some() {
            node.durable.log = Log::default();
        }
        return;
    }
    node.durable.log = volatile.log.clone();
    node.durable.promises = Some(Promises {
        view: volatile.view,
        last_normal: volatile.last_normal,
        crashes: volatile.crashes.clone(),
        // An outstanding request may still be executed under its number.
        next_request: volatile.answered + u64::from(!volatile.calls.is_empty()),
    });
}

/// Goes on from the log on the disk. Returns false if there is none.
fn resume(node: &mut Replica) -> bool {
    let Some(volatile) = node.durable.resumed(node.id, node.volatile.space) else {
        return false;
    };
    node.volatile = volatile;
    if !leads(node) {
        node.set_timer(Timer::Timeout);
    }
    true
}

fn convert_saved(durable: &mut Durable) {
    if let Some(saved) = durable.saved.take() {
        durable.log = saved.log;
        durable.promises = Some(Promises {
            view: saved.view,
            last_normal: saved.last_normal,
            crashes: saved.crashes,
            next_request: saved.next_request,
        });
    }
}

impl Durable {
    /// The state in which the replica `me` resumes, if the disk has a log, and an empty log leaves
    /// `space`. It lacks only the messages that the replica had collected, as if the network had
    /// lost them.
    pub fn resumed(&self, me: NodeId, space: Option<Space>) -> Option<Volatile> {
        let promises = self.promises.as_ref()?;
        let mut volatile = Volatile {
            view: promises.view,
            last_normal: promises.last_normal,
            log: Log {
                requests: self.log.requests.clone(),
                commit: 0,
            },
            crashes: promises.crashes.clone(),
            answered: promises.next_request,
            space,
            ..Volatile::default()
        };
        if promises.last_normal < promises.view {
            let (started, logs) = (me.into(), BTreeMap::new());
            volatile.status = Status::ViewChange { started, logs };
        }
        while volatile.execute_next(self.log.commit).is_some() {}
        Some(volatile)
    }
}

// The limit on the log.

/// True if `request` is not in the log, and never will be. Every later log begins with the requests
/// that this replica has executed, so no primary will have more room than these leave. That makes a
/// refusal true even if copies of the request are still on their way.
fn is_hopeless(volatile: &Volatile, request: &Request) -> bool {
    let last = volatile.client_table.get(&request.client);
    !has_room(volatile, request, [])
        && last.is_none_or(|(number, _)| *number < request.number)
        && !volatile.has_uncommitted(request)
}

/// True if `request` may follow the executed requests and those `between`.
fn has_room<'a>(
    volatile: &Volatile,
    request: &Request,
    between: impl IntoIterator<Item = &'a Request>,
) -> bool {
    volatile.space.is_none_or(|executed| {
        let space = between.into_iter().fold(executed, Space::after);
        !space.is_full() && space.after(request).bytes <= space.bytes_max
    })
}

impl Space {
    fn new(message_bytes_max: usize) -> Self {
        Self {
            bytes_max: message_bytes_max.saturating_sub(ENVELOPE_BYTES),
            bytes: 0,
            longest: 0,
        }
    }

    fn after(self, request: &Request) -> Self {
        let length = encode_unchecked(request).len();
        Self {
            bytes: self.bytes.saturating_add(length),
            longest: self.longest.max(length),
            ..self
        }
    }

    /// True if the log takes no request at all. That begins while requests like the earlier ones
    /// still fit, so that their refusal and the replica's [obstacle](Protocol::obstacle) coincide.
    pub fn is_full(self) -> bool {
        let reserve = self.longest.saturating_mul(2).min(self.bytes_max / 4);
        self.bytes > self.bytes_max - reserve
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::encoding::encode;

    use super::*;

    /// A view change sends the whole log in one message. This file's header states this limit.
    #[test]
    fn a_log_of_a_thousand_short_requests_fits_plain_udp() {
        let request = |number| Request {
            client: NodeId(0),
            number: (1, number),
            operation: Operation::Put {
                key: "key".into(),
                value: "value".into(),
            },
        };
        let after = |space: Space, number| space.after(&request(number));
        assert!(!(0..1000).fold(Space::new(65_000), after).is_full());
        assert!((0..1200).fold(Space::new(65_000), after).is_full());
    }

    #[test]
    fn the_longest_envelope_fits_its_reserve() {
        let response = Message::RecoveryResponse {
            view: u64::MAX,
            nonce: u64::MAX,
            crashes: (0..64).map(|id| (NodeId(id), u64::MAX)).collect(),
            log: Some(Log {
                requests: Seq::new(),
                commit: usize::MAX,
            }),
        };
        // The header of a long list has four more bytes.
        assert!(encode(&response).unwrap().len() + 4 <= ENVELOPE_BYTES);
    }
}
