//! # PBFT as in the paper
//!
//! Practical Byzantine Fault Tolerance lets 3*f* + 1 replicas execute the same requests in the same
//! order, although *f* of them may lie. The service that they replicate here is a counter.
//!
//! Take four replicas, so that *f* = 1. The primary of view 0 is n0, and it is faulty:
//!
//! ```text
//!               n1         n2         n3
//! pre-prepare   B at 1     A at 1     A at 1     n0 gives sequence number 1 to two requests.
//! prepare       B          A          A          Only A has the prepares of 2f backups.
//! commit                   A          A          n0 sends its own commit to n3 alone,
//! execute                             A          so only n3 has 2f + 1 commits.
//! view-change   nothing    A at 1                n1 and n2 time out. n0 claims to have nothing.
//! new-view      A at 1                           n1 is the primary of view 1, and must repeat A.
//! ```
//!
//! n3 has executed A, so no replica may ever execute B as number 1. The prepares see to that within
//! a view: two requests cannot both have a quorum. The commits see to it across views: they told n3
//! that 2*f* + 1 replicas had prepared A, and any 2*f* + 1 view-change messages include a correct
//! one of those.
//!
//! **Source.** Castro and Liskov, "Practical Byzantine Fault Tolerance", OSDI 1999: the client
//! (§4.1), the normal case (§4.2), view changes (§4.4) and their timers (§4.5.2). The paper omits
//! retransmission and restarts. The rules that this file adds or changes say "Not in the paper".
//!
//! **Guarantees.** *Agreement*: no two correct replicas execute different requests at one sequence
//! number. Client requests are *linearizable*, and each takes effect at most once. The
//! faulty replicas alone cannot depose a correct primary: some correct replica must time out first.
//! Under the assumptions for liveness, *every call returns*.
//!
//! **Assumes.** At most *f* replicas are faulty, and they cannot forge signatures. A replica that
//! restarts with its disk is not faulty. Liveness also needs a view with a correct primary in which
//! messages arrive in time, and none overtakes the new-view message. By default, no timeout grows
//! beyond about a minute.
//!
//! **Leaves out.** Checkpoints (§4.3) and the optimisations (§5). Without checkpoints the log grows
//! forever, the primary searches it, and a view change repeats all of it. So this file suits only
//! short runs: a deployed replica refuses all requests, also reads, before the log is too long for
//! a view change. A faulty member can fill the log with its own requests. It can also fill the
//! window of sequence numbers, and so get a correct primary deposed.
//!
//! # Three layers
//!
//! The specification, `models/specs/pbft.spec`, is proved to keep *Agreement*
//! for any size. The other guarantees are only checked. Both this file and the full protocol,
//! `src/protocols/src/consensus/pbft.rs`, are checked to refine the specification. The full
//! protocol adds checkpoints, state transfer, batches and a key-value store.
//!
//! # The paper's notation
//!
//! | paper | here |
//! |---|---|
//! | ⟨*m*⟩σ*i*, a message signed by *i* | a [`Signed`] whose `by` is *i*, verified before any handler runs |
//! | *v*, *n*, *d* | the `view`, `sequence` and `digest` of an [`Assignment`] |
//! | *o*, *t*, *c*, *r* | `operation`, `timestamp`, `client`, `result` |
//! | *prepared*, *committed-local* | [`Phase::Prepared`], [`Phase::CommittedLocal`] |
//! | 𝒫, 𝒱, 𝒪 | [`ViewChange::prepared`], [`NewView::view_changes`], [`NewView::pre_prepares`] |
//!
//! Each node is a replica, and also plays the paper's client for the requests that are made at it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Map, NodeId, NodeSet, Seq, Signed, state};

/// The number of a view. Views count from 0.
pub type View = u32;
/// A position in the order of execution. Sequence numbers count from 1.
pub type Sequence = u64;
/// The number of a request among those of its client. Timestamps count from 1.
pub type Timestamp = u64;

/// The paper's *T*: the time for which a replica waits before it suspects the primary.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The time after which a request or a view-change message is sent again.
const RETRANSMISSION: Duration = Duration::from_millis(300);
/// About the most signed assignments that a replica gets again in that time, during a view change.
const ASSIGNMENTS_PER_RETRANSMISSION: usize = 128;
/// The most that a message needs for one signed assignment.
const ASSIGNMENT_BYTES: usize = 270;
/// The length of a new-view message up to which replicas verify a view change in a few seconds.
const NEW_VIEW_BYTES: usize = 512 << 10;

state! {
    /// The protocol, with its limits. *f* follows from the number of members.
    ///
    /// It has no checkpoints, so it suits only about 150 client requests. For more, use
    /// `protocols::consensus::pbft`.
    ///
    /// ```
    /// use quorate::papers::pbft::{Operation, Pbft};
    /// use quorate::simulation::{Answer, NodeId, Simulation};
    ///
    /// // Four replicas keep a counter, and tolerate one faulty replica. n0 is the first primary.
    /// let mut cluster = Simulation::of_protocol(4, Pbft::default());
    /// assert_eq!(cluster.call(NodeId(1), Operation::Add(5)), Answer::Reply(5));
    ///
    /// // The primary falls silent, so the others change the view.
    /// cluster.lose(|from, _to, _message| from == NodeId(0));
    /// assert_eq!(cluster.call(NodeId(2), Operation::Add(2)), Answer::Reply(7));
    /// ```
    #[doc(alias = "PBFTNode")]
    #[derive(Copy)]
    pub struct Pbft {
        /// The paper's *k*, the distance to the high water mark *H*: at least 1, and by default
        /// 200. Not in the paper: it is measured from the last executed request, since there are
        /// no checkpoints. A backup that lags further behind must wait for a view change.
        pub window: Sequence,
        /// The most times that the timeout of a view, one second, is doubled: by default 6. Not in
        /// the paper, which doubles it without limit.
        pub doublings_max: u8,
        /// The transport's limit, which a deployment sets. Without one, the log has no end.
        #[serde(skip)]
        pub message_bytes_max: Option<usize>,
    }

    /// An operation on the counter. Its result is the value of the counter afterwards.
    #[derive(Copy)]
    pub enum Operation {
        /// Leaves the counter as it is.
        Read,
        /// Adds a number, and wraps around on overflow.
        Add(u64),
    }

    /// ⟨REQUEST, *o*, *t*, *c*⟩, where the client *c* is the signer.
    pub struct Request {
        /// The operation to execute.
        pub operation: Operation,
        /// A replica executes a request only if this exceeds the client's earlier timestamps.
        pub timestamp: Timestamp,
    }

    /// ⟨REPLY, *v*, *t*, *c*, *i*, *r*⟩ without *v*, which a client learns from its own replica.
    #[derive(Copy)]
    pub struct Reply {
        /// The timestamp of the request.
        pub timestamp: Timestamp,
        /// The signer of the request.
        pub client: NodeId,
        /// The result of the operation.
        pub result: u64,
    }

    /// The paper's *d* = *D*(*m*). Requests are small here, so each serves as its own digest. No
    /// two digests collide, and a replica never has to fetch the request behind one.
    pub enum Digest {
        /// The null request, which fills a gap in a new view and executes as a no-op.
        Null,
        /// The request of a client.
        Of(Signed<Request>),
    }

    /// The statement of all three phases: in this view, this request has this sequence number.
    #[expect(missing_docs, reason = "the types of the fields explain them")]
    pub struct Assignment {
        pub view: View,
        pub sequence: Sequence,
        pub digest: Digest,
    }

    /// ⟨PRE-PREPARE, *v*, *n*, *d*⟩: the primary proposes an assignment.
    pub struct PrePrepare(pub Assignment);

    /// ⟨PREPARE, *v*, *n*, *d*, *i*⟩: a backup accepts it, and no other for *v* and *n*.
    pub struct Prepare(pub Assignment);

    /// ⟨COMMIT, *v*, *n*, *d*, *i*⟩: a replica has prepared it, and will say so in view changes.
    pub struct Commit(pub Assignment);

    /// The paper's 𝒫*m*: the proof that a request has prepared.
    pub struct Certificate {
        /// The proposal of the primary.
        pub pre_prepare: Signed<PrePrepare>,
        /// The matching prepares of 2*f* different backups.
        pub prepares: BTreeSet<Signed<Prepare>>,
    }

    /// ⟨VIEW-CHANGE, *v* + 1, *n*, 𝒞, 𝒫, *i*⟩ without the checkpoint *n* and its proof 𝒞.
    pub struct ViewChange {
        /// The view to which the sender moves.
        pub view: View,
        /// The latest certificate of each sequence number that has prepared at the sender.
        pub prepared: BTreeSet<Certificate>,
    }

    /// ⟨NEW-VIEW, *v* + 1, 𝒱, 𝒪⟩.
    pub struct NewView {
        /// The view that begins.
        pub view: View,
        /// The view-change messages of 2*f* + 1 replicas for this view.
        pub view_changes: BTreeSet<Signed<ViewChange>>,
        /// The assignments that follow from those messages, in the order of sequence numbers.
        pub pre_prepares: Vec<Signed<PrePrepare>>,
    }

    /// A message between nodes. Its author is the signer, and not the node that passes it on.
    #[expect(missing_docs, reason = "each variant is explained at the type that it holds")]
    pub enum Message {
        Request(Signed<Request>),
        PrePrepare(Signed<PrePrepare>),
        Prepare(Signed<Prepare>),
        Commit(Signed<Commit>),
        Reply(Signed<Reply>),
        ViewChange(Signed<ViewChange>),
        NewView(Signed<NewView>),
    }

    /// The timers of a node.
    #[derive(Copy)]
    pub enum Timer {
        /// The client has not had enough replies (§4.1).
        Retransmit,
        /// The replica gives up on its view (§4.4). The delay doubles with the number of view
        /// changes since the replica last executed a request, which the timer holds (§4.5.2).
        Suspect(u8),
        /// The new view has not begun, so the view-change message may have been lost.
        RepeatViewChange,
    }

    /// The progress of one sequence number in the current view.
    #[derive(Copy, Default)]
    pub enum Phase {
        /// The replica waits for the pre-prepare, or for prepares.
        #[default]
        Preparing,
        /// *prepared*(*m*, *v*, *n*, *i*) is true. The replica waits for commits.
        Prepared,
        /// *committed-local*(*m*, *v*, *n*, *i*) is true.
        CommittedLocal,
    }

    /// The messages in the log for one sequence number of the current view. They may arrive in any
    /// order. Only the first vote of each replica is kept, and only until its phase is over.
    #[derive(Default)]
    #[expect(missing_docs, reason = "the types of the fields explain them")]
    pub struct Entry {
        pub phase: Phase,
        pub pre_prepare: Option<Signed<PrePrepare>>,
        pub prepares: BTreeMap<NodeId, Signed<Prepare>>,
        pub commits: BTreeMap<NodeId, Signed<Commit>>,
    }

    /// The state that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// The view that the replica is in, or is moving to.
        pub view: View,
        /// The message that began this view. `None` in view 0, and during a view change.
        /// It grows with the log, so it is shared, and not copied at each step.
        pub new_view: Option<Arc<Signed<NewView>>>,
        /// The message log of this view.
        pub log: Map<Sequence, Entry>,
        /// The latest certificate of each sequence number, from any view.
        pub prepared: Map<Sequence, Certificate>,
        /// The requests that were executed as number 1, 2 and so on.
        pub executed: Seq<Digest>,
        /// The state of the service.
        pub counter: u64,
        /// The last reply to each client.
        pub last_replies: BTreeMap<NodeId, Reply>,
        /// As a client: the timestamp of this node's latest request.
        pub timestamp: Timestamp,
    }

    /// The state that a crash erases.
    #[derive(Default)]
    pub struct Volatile {
        /// The requests that were received and not executed, oldest first, one for each client.
        pub waiting: Vec<Signed<Request>>,
        /// The latest view-change message of each replica, for views that have not begun here.
        pub view_changes: BTreeMap<NodeId, Signed<ViewChange>>,
        /// The number of view changes since a request was last executed.
        pub failed_views: u8,
        /// The number of times that [`Timer::RepeatViewChange`] has fired since the last message.
        pub repeats_skipped: usize,
        /// The [`Timer::Suspect`] that is running, if one is.
        pub timer: Option<Timer>,
        /// As a client: the request that waits for replies.
        pub call: Option<OpenCall>,
        /// The end of the log, if it has one. This follows from the settings and the members.
        pub capacity: Option<Capacity>,
    }

    /// Not in the paper: the sequence numbers that a view change can carry.
    #[derive(Copy)]
    pub struct Capacity {
        /// A client makes no request once this number has prepared at its replica.
        pub full: Sequence,
        /// No higher number is assigned. Those after `full` are for requests that are under way.
        pub last: Sequence,
    }

    /// A client request that has not returned.
    pub struct OpenCall {
        /// The id under which the client request is answered.
        pub id: CallId,
        /// The REQUEST message that was sent for it.
        pub request: Signed<Request>,
        /// The result that each replica has reported so far.
        pub results: BTreeMap<NodeId, u64>,
    }
}

impl Default for Pbft {
    fn default() -> Self {
        Self {
            window: 200,
            doublings_max: 6,
            message_bytes_max: None,
        }
    }
}

impl Operation {
    /// Executes the operation, and returns its result.
    pub fn execute(self, counter: &mut u64) -> u64 {
        if let Self::Add(number) = self {
            *counter = counter.wrapping_add(number);
        }
        *counter
    }
}

impl Durable {
    /// True if the view has begun, and false during a view change.
    pub fn is_active(&self) -> bool {
        self.view == 0 || self.new_view.is_some()
    }

    /// True if `view` has begun at this replica, or is over.
    pub fn has_begun(&self, view: View) -> bool {
        view < self.view || view == self.view && self.is_active()
    }

    /// The assignment that the replica has accepted for a sequence number in this view.
    pub fn accepted(&self, sequence: Sequence) -> Option<&Assignment> {
        let pre_prepare = self.log.get(&sequence)?.pre_prepare.as_ref()?;
        Some(&pre_prepare.value.0)
    }

    /// The sequence number of the last request that this replica has executed.
    pub fn last_executed(&self) -> Sequence {
        self.executed.len() as Sequence
    }

    /// True if this request, or a later one of its client, has been executed.
    fn has_executed(&self, request: &Signed<Request>) -> bool {
        let last = self.last_replies.get(&request.by);
        last.is_some_and(|reply| reply.timestamp >= request.value.timestamp)
    }

    /// True if the assignment is of this view, and between the water marks. The high water mark
    /// keeps a faulty primary from exhausting the sequence numbers. A new view may have put higher
    /// numbers into the log of a replica that lags behind.
    fn admits(&self, assignment: &Assignment, window: Sequence) -> bool {
        let water_marks = 1..=self.last_executed().saturating_add(window);
        let sequence = &assignment.sequence;
        assignment.view == self.view
            && (water_marks.contains(sequence) || self.log.contains_key(sequence))
    }
}

/// The paper's *f*: the number of faulty replicas that the members tolerate.
pub fn faults(members: NodeSet) -> usize {
    members.len().saturating_sub(1) / 3
}

/// The paper's 2*f* + 1, in a form that is also safe with more than 3*f* + 1 members.
pub fn quorum(members: NodeSet) -> usize {
    members.len() - faults(members)
}

/// The primary of a view: *p* = *v* mod |ℛ|.
pub fn primary(members: NodeSet, view: View) -> NodeId {
    NodeId(u64::from(view) % members.len().max(1) as u64)
}

impl Protocol for Pbft {
    type Call = Operation;
    type Reply = u64;
    type Message = Message;
    type Timer = Timer;
    type Durable = Durable;
    type Volatile = Volatile;

    const SIGNS: bool = true;

    /// Not in the paper: a replica that restarts during a view change takes it up again.
    fn on_start(&self, node: &mut Node<Self>) {
        node.volatile.capacity = self
            .message_bytes_max
            .map(|max| capacity(node.members, max));
        if !node.durable.is_active() {
            self.send_view_change(node);
        }
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, operation: Operation) {
        self.invoke(node, id, operation);
        update_timer(node);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        self.receive(node, from, message);
        update_timer(node);
    }

    fn on_timer(&self, node: &mut Node<Self>, timer: Timer) {
        match timer {
            Timer::Retransmit => self.retransmit(node),
            Timer::Suspect(_) => self.start_view_change(node, node.durable.view.saturating_add(1)),
            Timer::RepeatViewChange => self.repeat_view_change(node),
        }
        update_timer(node);
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let delay = match timer {
            Timer::Retransmit | Timer::RepeatViewChange => RETRANSMISSION,
            // The first view change gets the time T, the second 2T, and so on.
            Timer::Suspect(failed_views) => {
                let doublings = failed_views.saturating_sub(1).min(self.doublings_max);
                TIMEOUT * 2_u32.saturating_pow(doublings.into())
            }
        };
        delay..delay + delay / 10
    }

    fn with_message_limit(mut self, bytes_max: usize) -> Self {
        self.message_bytes_max = Some(bytes_max);
        self
    }

    fn obstacle(&self, durable: &Durable, volatile: &Volatile) -> Option<String> {
        is_full(durable, volatile).then(|| {
            format!(
                "the log is full, since a view change must repeat all of it, so every request is \
                 refused. This replica has executed {} of them, and its counter is {}. Create a \
                 new cluster, or use the protocol `pbft`, which has checkpoints",
                durable.last_executed(),
                durable.counter
            )
        })
    }
}

impl Pbft {
    fn receive(self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Request(request) => self.on_request(node, from, request),
            Message::PrePrepare(pre_prepare) => self.on_pre_prepare(node, pre_prepare),
            Message::Prepare(prepare) => self.on_prepare(node, prepare),
            Message::Commit(commit) => self.on_commit(node, commit),
            Message::Reply(reply) => on_reply(node, &reply),
            Message::ViewChange(view_change) => self.on_view_change(node, view_change),
            Message::NewView(new_view) => self.on_new_view(node, new_view),
        }
    }

    /// Sends a message to one node. A message to the node itself is handled at once.
    #[track_caller]
    fn send(self, node: &mut Node<Self>, to: NodeId, message: Message) {
        if to == node.id {
            self.receive(node, to, message);
        } else {
            node.send(to, message);
        }
    }

    /// Sends a message to all replicas, including this one.
    #[track_caller]
    fn multicast(self, node: &mut Node<Self>, message: Message) {
        node.broadcast(message.clone());
        self.receive(node, node.id, message);
    }
}

// §4.1 The client

impl Pbft {
    /// Sends a request to the primary. A client has one request at a time, so it refuses other
    /// requests.
    fn invoke(self, node: &mut Node<Self>, id: CallId, operation: Operation) {
        if node.volatile.call.is_some() || is_full(&node.durable, &node.volatile) {
            return node.refuse(id);
        }
        node.durable.timestamp += 1;
        let request = node.sign(Request {
            operation,
            timestamp: node.durable.timestamp,
        });
        node.volatile.call = Some(OpenCall {
            id,
            request: request.clone(),
            results: BTreeMap::new(),
        });
        node.set_timer(Timer::Retransmit);
        let primary = primary(node.members, node.durable.view);
        self.send(node, primary, Message::Request(request));
    }

    /// If the client does not receive replies soon enough, it sends the request to all replicas.
    fn retransmit(self, node: &mut Node<Self>) {
        if let Some(call) = &node.volatile.call {
            let request = call.request.clone();
            node.set_timer(Timer::Retransmit);
            self.multicast(node, Message::Request(request));
        }
    }

    /// A replica sends its reply again if it has executed the request. Otherwise it waits for the
    /// request, which starts its timer, and sees to it that the primary has the request.
    fn on_request(self, node: &mut Node<Self>, from: NodeId, request: Signed<Request>) {
        let client = request.by;
        if node.durable.has_executed(&request) {
            return self.send_last_reply(node, client);
        }
        // A backup ignores a relayed request. If it relayed the request again, replicas in
        // different views could do so forever. If it only waited, it would suspect a primary that
        // was never told.
        if from != client && node.id != primary(node.members, node.durable.view) {
            return;
        }
        if node.volatile.waiting.iter().all(|other| other.by != client) {
            node.volatile.waiting.push(request.clone());
        }
        self.assign_or_relay(node, request);
    }

    fn assign_or_relay(self, node: &mut Node<Self>, request: Signed<Request>) {
        let primary = primary(node.members, node.durable.view);
        if node.id == primary {
            self.assign(node, request);
        } else {
            node.send(primary, Message::Request(request));
        }
    }

    fn send_last_reply(self, node: &mut Node<Self>, client: NodeId) {
        if let Some(reply) = node.durable.last_replies.get(&client) {
            let reply = node.sign(*reply);
            self.send(node, client, Message::Reply(reply));
        }
    }
}

/// The client waits for *f* + 1 replies with the same result, since one of those is correct.
fn on_reply(node: &mut Node<Pbft>, reply: &Signed<Reply>) {
    let Some(call) = &mut node.volatile.call else {
        return;
    };
    if reply.value.client != node.id || reply.value.timestamp != call.request.value.timestamp {
        return;
    }
    let result = reply.value.result;
    call.results.insert(reply.by, result);
    let matching = call.results.values().filter(|other| **other == result);
    if matching.count() > faults(node.members) {
        let id = call.id;
        node.volatile.call = None;
        node.cancel_timer(Timer::Retransmit);
        node.reply(id, result);
    }
}

// §4.2 Normal-case operation

impl Pbft {
    /// The primary assigns the next sequence number to a request, unless the request has one.
    fn assign(self, node: &mut Node<Self>, request: Signed<Request>) {
        let digest = Digest::Of(request);
        let mut sequence = 1;
        while let Some(earlier) = node.durable.accepted(sequence) {
            if earlier.digest == digest {
                return;
            }
            sequence += 1;
        }
        let assignment = Assignment {
            view: node.durable.view,
            sequence,
            digest,
        };
        // Not in the paper: a request beyond the high water mark needs its client to send it again.
        if node.durable.is_active()
            && node.durable.admits(&assignment, self.window)
            && has_room(node, sequence)
        {
            let pre_prepare = node.sign(PrePrepare(assignment));
            self.multicast(node, Message::PrePrepare(pre_prepare));
        }
    }

    /// A replica accepts a pre-prepare of the primary if it is in that view, the sequence number is
    /// between the water marks, and it has accepted no other for that view and number. Only a
    /// new-view message may propose the null request.
    ///
    /// Not in the paper: nobody repeats a pre-prepare that is dropped because it has overtaken its
    /// new-view message. The same holds for a vote in a view to which the replica has not yet
    /// moved. The replica then executes nothing further until the next view change.
    fn on_pre_prepare(self, node: &mut Node<Self>, pre_prepare: Signed<PrePrepare>) {
        let PrePrepare(assignment) = &pre_prepare.value;
        if pre_prepare.by == primary(node.members, assignment.view)
            && assignment.digest != Digest::Null
            && node.durable.is_active()
            && node.durable.admits(assignment, self.window)
            && has_room(node, assignment.sequence)
            && node.durable.accepted(assignment.sequence).is_none()
        {
            self.accept(node, pre_prepare);
        }
    }

    /// Adds a pre-prepare to the log. A backup enters the prepare phase by multicasting a prepare.
    fn accept(self, node: &mut Node<Self>, pre_prepare: Signed<PrePrepare>) {
        let assignment = pre_prepare.value.0.clone();
        let sequence = assignment.sequence;
        let is_backup = node.id != pre_prepare.by;
        node.durable.log.entry_or_default(sequence).pre_prepare = Some(pre_prepare);
        if is_backup {
            let prepare = node.sign(Prepare(assignment));
            self.multicast(node, Message::Prepare(prepare));
        } else {
            self.check_prepared(node, sequence);
        }
    }

    fn on_prepare(self, node: &mut Node<Self>, prepare: Signed<Prepare>) {
        let Prepare(assignment) = &prepare.value;
        // The pre-prepare is the vote of the primary, which must not count twice.
        if prepare.by == primary(node.members, assignment.view)
            || !node.durable.admits(assignment, self.window)
        {
            return;
        }
        let sequence = assignment.sequence;
        let entry = node.durable.log.entry_or_default(sequence);
        if entry.phase == Phase::Preparing {
            entry.prepares.entry(prepare.by).or_insert(prepare);
            self.check_prepared(node, sequence);
        }
    }

    /// *prepared* becomes true when the log has a pre-prepare and 2*f* prepares from different
    /// backups that match it. The replica then multicasts a commit.
    fn check_prepared(self, node: &mut Node<Self>, sequence: Sequence) {
        let entry = node.durable.log.entry_or_default(sequence);
        let Some(pre_prepare) = entry.pre_prepare.clone() else {
            return;
        };
        let assignment = pre_prepare.value.0.clone();
        let matching = entry
            .prepares
            .values()
            .filter(|prepare| prepare.value.0 == assignment);
        let prepares: BTreeSet<_> = matching.cloned().collect();
        if prepares.len() + 1 < quorum(node.members) {
            return;
        }
        entry.phase = Phase::Prepared;
        entry.prepares.clear();
        let certificate = Certificate {
            pre_prepare,
            prepares,
        };
        node.durable.prepared.insert(sequence, certificate);
        let commit = node.sign(Commit(assignment));
        self.multicast(node, Message::Commit(commit));
    }

    /// *committed-local* becomes true when *prepared* is true, and the log has 2*f* + 1 commits
    /// from different replicas that match the pre-prepare. The replica's own commit is one of them.
    fn on_commit(self, node: &mut Node<Self>, commit: Signed<Commit>) {
        let Commit(assignment) = &commit.value;
        if !node.durable.admits(assignment, self.window) {
            return;
        }
        let entry = node.durable.log.entry_or_default(assignment.sequence);
        if entry.phase != Phase::CommittedLocal {
            entry.commits.entry(commit.by).or_insert(commit);
        }
        if entry.phase == Phase::Prepared
            && let Some(pre_prepare) = &entry.pre_prepare
        {
            let matches = |commit: &&Signed<Commit>| commit.value.0 == pre_prepare.value.0;
            if entry.commits.values().filter(matches).count() >= quorum(node.members) {
                entry.phase = Phase::CommittedLocal;
                entry.commits.clear();
                self.execute_committed(node);
            }
        }
    }

    /// A replica executes a request once it is committed locally, and all lower numbers are
    /// executed.
    fn execute_committed(self, node: &mut Node<Self>) {
        while let Some(entry) = node.durable.log.get(&(node.durable.last_executed() + 1))
            && entry.phase == Phase::CommittedLocal
            && let Some(pre_prepare) = &entry.pre_prepare
        {
            let digest = pre_prepare.value.0.digest.clone();
            node.durable.executed.push(digest.clone());
            // A faulty primary may give one request two sequence numbers. The second is a no-op.
            if let Digest::Of(request) = digest
                && !node.durable.has_executed(&request)
            {
                self.execute(node, &request);
            }
        }
    }

    fn execute(self, node: &mut Node<Self>, request: &Signed<Request>) {
        let client = request.by;
        let reply = Reply {
            timestamp: request.value.timestamp,
            client,
            result: request.value.operation.execute(&mut node.durable.counter),
        };
        node.durable.last_replies.insert(client, reply);
        self.send_last_reply(node, client);
        stop_waiting(node);
    }
}

// §4.4 View changes

impl Pbft {
    /// The replica stops accepting the messages of its view, and asks all replicas to move to
    /// `view`.
    fn start_view_change(self, node: &mut Node<Self>, view: View) {
        stop_timer(node);
        node.volatile.failed_views = node.volatile.failed_views.saturating_add(1);
        move_to(node, view);
        self.send_view_change(node);
    }

    fn send_view_change(self, node: &mut Node<Self>) {
        let view_change = node.sign(ViewChange {
            view: node.durable.view,
            prepared: node.durable.prepared.values().cloned().collect(),
        });
        // Not in the paper: the message is repeated until the view begins.
        node.set_timer(Timer::RepeatViewChange);
        node.volatile.repeats_skipped = 0;
        self.multicast(node, Message::ViewChange(view_change));
    }

    /// Not in the paper: a long message is repeated less often, or the replicas would do nothing
    /// but verify its copies.
    fn repeat_view_change(self, node: &mut Node<Self>) {
        let assignments = node.durable.prepared.len() * node.members.len().pow(2);
        if node.volatile.repeats_skipped < assignments / ASSIGNMENTS_PER_RETRANSMISSION {
            node.volatile.repeats_skipped += 1;
            node.set_timer(Timer::RepeatViewChange);
        } else {
            self.send_view_change(node);
        }
    }

    fn on_view_change(self, node: &mut Node<Self>, view_change: Signed<ViewChange>) {
        let sender = view_change.by;
        let view = view_change.value.view;
        if node.durable.has_begun(view) {
            // Not in the paper: the sender has missed the new-view message, and gets a copy.
            if let Some(new_view) = node.durable.new_view.as_deref().cloned() {
                node.send(sender, Message::NewView(new_view));
            }
            return;
        }
        let known = node.volatile.view_changes.get(&sender);
        let is_news = known.is_none_or(|known| known.value.view < view);
        if is_news && is_valid_view_change(node.members, &view_change.value) {
            node.volatile.view_changes.insert(sender, view_change);
            self.join_view_change(node);
            self.send_new_view(node);
        }
    }

    /// The new primary multicasts a new-view message once it has its own view-change message, and
    /// those of 2*f* other replicas.
    fn send_new_view(self, node: &mut Node<Self>) {
        let view = node.durable.view;
        let known = node.volatile.view_changes.values();
        let view_changes: BTreeSet<_> = known
            .filter(|change| change.value.view == view)
            .cloned()
            .collect();
        if node.id != primary(node.members, view) || view_changes.len() < quorum(node.members) {
            return;
        }
        let assignments = carried_over(view, &view_changes).into_iter();
        let new_view = node.sign(NewView {
            view,
            view_changes,
            pre_prepares: assignments
                .map(|assignment| node.sign(PrePrepare(assignment)))
                .collect(),
        });
        self.multicast(node, Message::NewView(new_view));
    }

    /// A replica that accepts a new-view message enters the view, and runs the three phases again
    /// for each pre-prepare in 𝒪. A request that it has executed before is not executed again.
    fn on_new_view(self, node: &mut Node<Self>, new_view: Signed<NewView>) {
        let view = new_view.value.view;
        if node.durable.has_begun(view) || !is_valid_new_view(node.members, &new_view) {
            return;
        }
        if view > node.durable.view {
            stop_timer(node);
            move_to(node, view);
        }
        let pre_prepares = new_view.value.pre_prepares.clone();
        node.durable.new_view = Some(Arc::new(new_view));
        node.cancel_timer(Timer::RepeatViewChange);
        let view_changes = &mut node.volatile.view_changes;
        view_changes.retain(|_, view_change| view_change.value.view > view);
        for pre_prepare in pre_prepares {
            self.accept(node, pre_prepare);
        }
        // Not in the paper: a client that has crashed does not send its request to the new primary.
        for request in node.volatile.waiting.clone() {
            self.assign_or_relay(node, request);
        }
    }
}

fn move_to(node: &mut Node<Pbft>, view: View) {
    node.durable.view = view;
    node.durable.new_view = None;
    node.durable.log.clear();
    let view_changes = &mut node.volatile.view_changes;
    view_changes.retain(|_, view_change| view_change.value.view >= view);
}

/// True if the message has only valid certificates of earlier views, and at most one for each
/// sequence number. A new-view message copies it whole, so any padding could make that too large.
fn is_valid_view_change(members: NodeSet, view_change: &ViewChange) -> bool {
    let mut sequences = BTreeSet::new();
    view_change.prepared.iter().all(|certificate| {
        let PrePrepare(assignment) = &certificate.pre_prepare.value;
        assignment.view < view_change.view
            && sequences.insert(assignment.sequence)
            && is_valid_certificate(members, certificate)
    })
}

/// True if the certificate has the pre-prepare of the primary, one matching prepare from each of at
/// least 2*f* backups, and nothing else.
fn is_valid_certificate(members: NodeSet, certificate: &Certificate) -> bool {
    let PrePrepare(assignment) = &certificate.pre_prepare.value;
    let primary = primary(members, assignment.view);
    let prepares = &certificate.prepares;
    let backups: NodeSet = prepares.iter().map(|prepare| prepare.by).collect();
    let matches =
        |prepare: &Signed<Prepare>| prepare.by != primary && prepare.value.0 == *assignment;
    certificate.pre_prepare.by == primary
        && prepares.iter().all(matches)
        && backups.len() == prepares.len()
        && backups.len() + 1 >= quorum(members)
}

/// Computes the assignments of 𝒪 from 𝒱. Each sequence number up to the highest prepared one,
/// *max-s*, gets the request that prepared in the highest view, or else the null request.
fn carried_over(view: View, view_changes: &BTreeSet<Signed<ViewChange>>) -> Vec<Assignment> {
    let certificates = view_changes
        .iter()
        .flat_map(|change| &change.value.prepared);
    let prepared: Vec<&Assignment> = certificates
        .map(|certificate| &certificate.pre_prepare.value.0)
        .collect();
    let max_s = prepared
        .iter()
        .map(|assignment| assignment.sequence)
        .max()
        .unwrap_or(0);
    let assignments = (1..=max_s).map(|sequence| {
        let candidates = prepared
            .iter()
            .filter(|assignment| assignment.sequence == sequence);
        let latest = candidates.max_by_key(|assignment| assignment.view);
        Assignment {
            view,
            sequence,
            digest: latest.map_or(Digest::Null, |assignment| assignment.digest.clone()),
        }
    });
    assignments.collect()
}

/// True if the primary of the view has signed the message, 𝒱 is valid for the view, and 𝒪 is
/// correct. A backup verifies 𝒪 by the computation that the primary used to create it.
fn is_valid_new_view(members: NodeSet, new_view: &Signed<NewView>) -> bool {
    let NewView {
        view,
        view_changes,
        pre_prepares,
    } = &new_view.value;
    let primary = primary(members, *view);
    let senders: NodeSet = view_changes.iter().map(|change| change.by).collect();
    let is_valid =
        |change: &ViewChange| change.view == *view && is_valid_view_change(members, change);
    let assignments = pre_prepares.iter().map(|pre_prepare| &pre_prepare.value.0);
    new_view.by == primary
        && senders.len() >= quorum(members)
        && view_changes.iter().all(|change| is_valid(&change.value))
        && pre_prepares
            .iter()
            .all(|pre_prepare| pre_prepare.by == primary)
        && assignments.eq(&carried_over(*view, view_changes))
}

// §4.5.2 Liveness

impl Pbft {
    /// If *f* + 1 replicas ask for later views, one of them is correct. The replica then joins the
    /// smallest of those views, even if its own timer has not expired.
    fn join_view_change(self, node: &mut Node<Self>) {
        let views = node
            .volatile
            .view_changes
            .values()
            .map(|change| change.value.view);
        let later: Vec<View> = views.filter(|view| *view > node.durable.view).collect();
        if later.len() > faults(node.members)
            && let Some(smallest) = later.into_iter().min()
        {
            self.start_view_change(node, smallest);
        }
    }
}

/// Starts or stops the timer that ends the view. In a view that has begun, the timer runs while the
/// replica waits for a request. During a view change, it starts only once 2*f* + 1 replicas have
/// asked for this view, so that no replica runs ahead alone.
///
/// Not in the paper: a replica that asks for a later view counts among the 2*f* + 1. It no longer
/// repeats its message for this view, so the others might otherwise never start their timers.
///
/// Not in the paper: the primary runs the timer too. Nobody repeats a lost prepare or commit, so
/// the primary may be one of the *f* + 1 replicas that need a view change to catch up.
fn update_timer(node: &mut Node<Pbft>) {
    let is_needed = if node.durable.is_active() {
        // At the end of the log, no other primary could serve the request either.
        !node.volatile.waiting.is_empty() && has_room(node, node.durable.last_executed() + 1)
    } else {
        node.volatile.view_changes.len() >= quorum(node.members)
    };
    if !is_needed {
        stop_timer(node);
    } else if node.volatile.timer.is_none() {
        let timer = Timer::Suspect(node.volatile.failed_views);
        node.volatile.timer = Some(timer);
        node.set_timer(timer);
    }
}

/// Forgets the requests that have been executed. The timer belongs to the oldest request, so a
/// primary cannot keep its view by serving only other clients.
fn stop_waiting(node: &mut Node<Pbft>) {
    node.volatile.failed_views = 0;
    let mut waiting = take(&mut node.volatile.waiting);
    let is_executed = |request: &Signed<Request>| node.durable.has_executed(request);
    let is_oldest_executed = waiting.first().is_some_and(is_executed);
    waiting.retain(|request| !is_executed(request));
    node.volatile.waiting = waiting;
    if is_oldest_executed {
        stop_timer(node);
    }
}

fn stop_timer(node: &mut Node<Pbft>) {
    if let Some(timer) = node.volatile.timer.take() {
        node.cancel_timer(timer);
    }
}

// Not in the paper: the end of the log

/// For each sequence number, a new-view message has a pre-prepare, and the certificates of a
/// quorum. A certificate has at most one assignment from each member.
fn capacity(members: NodeSet, message_bytes_max: usize) -> Capacity {
    let bytes = (1 + quorum(members) * members.len()) * ASSIGNMENT_BYTES;
    let last = (NEW_VIEW_BYTES / bytes + members.len()).min(message_bytes_max / bytes);
    Capacity {
        // Each client has at most one request under way.
        full: (last - members.len().min(last / 2)) as Sequence,
        last: last as Sequence,
    }
}

fn is_full(durable: &Durable, volatile: &Volatile) -> bool {
    let prepared = durable.prepared.last().map_or(0, |(sequence, _)| *sequence);
    volatile
        .capacity
        .is_some_and(|capacity| prepared >= capacity.full)
}

fn has_room(node: &Node<Pbft>, sequence: Sequence) -> bool {
    node.volatile
        .capacity
        .is_none_or(|capacity| sequence <= capacity.last)
}
