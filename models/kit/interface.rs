//! The interface between the kit and an implementation of Raft. A program that runs as a
//! [`Process`](crate::Process) reads and writes these types as JSON.

use std::error::Error;

use serde::{Deserialize, Serialize};

/// The id of a node. Ids count from 0.
pub type Id = usize;

/// The number of [`Input::Tick`]s in the shortest election timeout.
pub const ELECTION_TICKS: usize = 10;

/// The adapter for an implementation of Raft. The kit plays the roles of the network, the clock and
/// the clients.
pub trait Driver {
    /// One instance of the implementation: a node together with its disk.
    type Instance;
    /// A message in the implementation's own format. The kit only carries it.
    type Body: Clone;
    /// The error of [`Driver::step`]. Any error type fits, and so does a boxed one. A driver that
    /// cannot fail uses [`Infallible`](std::convert::Infallible).
    type Error: Into<Box<dyn Error + Send + Sync>>;

    /// The optional parts of Raft that the implementation has.
    fn features(&self) -> Vec<Feature>;

    /// Creates a node with an empty disk. Its first input is [`Input::Boot`].
    fn create(&self, id: Id, config: &Config) -> Self::Instance;

    /// Handles one input deterministically and completely: before this method returns, the node has
    /// written its disk and applied all committed entries.
    ///
    /// # Errors
    ///
    /// If the driver cannot continue. A refused call or an ignored message is not an error.
    fn step(
        &self,
        instance: &mut Self::Instance,
        input: Input<Self::Body>,
    ) -> Result<Output<Self::Body>, Self::Error>;
}

/// An optional part of Raft. Section numbers refer to Ongaro's thesis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Feature {
    /// Pre-votes (§9.6). After a message from a leader, a node refuses pre-votes until its own
    /// election timeout has passed.
    PreVote,
    /// A leader that no majority answers steps down at [`Timer::Quorum`] (§6.2).
    CheckQuorum,
    /// Linearizable [`Input::Read`] without clocks (§6.4).
    Reads,
    /// [`Input::Read`] by a lease, measured in [`Input::Tick`]s (§6.4.1).
    Leases,
    /// A node compacts its log up to the commit index in every step (§5).
    Snapshots,
    /// Each snapshot is sent in at least two messages.
    SnapshotChunks,
    /// [`Input::Remove`], by either method of §4.
    Membership,
    /// [`Input::AddLearner`] (§4.2.1).
    Learners,
    /// [`Input::Replace`] (§4.3).
    JointConsensus,
    /// [`Input::Transfer`] and [`Timer::Transfer`] (§3.10).
    Transfer,
    /// Among writes with the same request id, only the first takes effect (§6.3).
    Sessions,
    /// The implementation keeps only the session of the latest client, so retries of other clients
    /// have no effect.
    SessionExpiry,
}

/// The settings of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    /// The number of nodes, including those that may join later.
    pub nodes: usize,
    /// The initial voters.
    pub voters: Vec<Id>,
    /// The features to switch on. All other features should be switched off.
    pub features: Vec<Feature>,
}

impl Config {
    /// True if the feature is to be switched on.
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}

/// A timer. The kit fires `Election` at nodes that do not lead, and the others at leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Timer {
    /// The election timeout is over.
    Election,
    /// Heartbeats and retransmissions are due.
    Heartbeat,
    /// The leader must check whether a majority has answered it.
    Quorum,
    /// The time for a transfer of the leadership is over, if one is under way.
    Transfer,
}

/// An input of a node. Calls other than reads go to leaders only. Any call may be refused, by doing
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "input", rename_all = "snake_case")]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum Input<B> {
    /// Forget everything that is not on the disk, and restart from the disk.
    Boot,
    /// Receive a message, which may be late or a duplicate.
    Message { from: Id, body: B },
    /// Act as if this timer had expired.
    Timeout { timer: Timer },
    /// Advance the clock by one tick. The kit sends this input only with [`Feature::Leases`]. All
    /// clocks tick together. A tick starts no election.
    Tick,
    /// Propose a write that adds the number `add` to the state machine, which is a sum. With
    /// [`Feature::Sessions`], `request` is the id of a client and the serial number of its request.
    Write {
        add: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        request: Option<(u64, u64)>,
    },
    /// Read the sum, and give it in [`Output::answers`] under this `id`, in this step or a later
    /// one.
    Read { id: u64 },
    /// Propose to add a member without a vote.
    AddLearner { member: Id },
    /// Propose to remove a voter.
    Remove { member: Id },
    /// Propose these voters by joint consensus, and leave the joint configuration when it is
    /// committed.
    Replace { voters: Vec<Id> },
    /// Transfer the leadership.
    Transfer { to: Id },
}

/// The result of an input.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Output<B> {
    /// The node's state after the input.
    pub state: State,
    /// The messages to other nodes.
    pub sent: Vec<Message<B>>,
    /// The calls that succeeded in this step, each as a pair of a number that identifies the call,
    /// and the sum. For a read, that number is its `id`. For a write that has a `request`, it is
    /// the write's `add`.
    #[serde(default)]
    pub answers: Vec<(u64, u64)>,
}

/// The state of a node. Log indices count from 1.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// The current term.
    pub term: u64,
    /// True if the node is a leader.
    pub leads: bool,
    /// The index and the term of the entry before `log`; zeros if nothing is compacted.
    #[serde(default)]
    pub compacted: (usize, u64),
    /// The entries **on the disk**.
    pub log: Vec<Entry>,
    /// The commit index.
    pub commit: usize,
    /// The state machine: the sum of the applied writes.
    pub sum: u64,
    /// A leader's match index for each of the [`Config::nodes`]; 0 where it has none. The kit
    /// ignores this field if the node does not lead.
    #[serde(default)]
    pub matched: Vec<usize>,
    /// The voters of the configuration in use; the new ones during joint consensus.
    pub voters: Vec<Id>,
    /// The old voters during joint consensus.
    #[serde(default)]
    pub outgoing: Vec<Id>,
    /// The members without a vote.
    #[serde(default)]
    pub learners: Vec<Id>,
}

impl State {
    /// True if a majority of the voters agrees. During joint consensus, a majority of the old
    /// voters must agree as well.
    pub(crate) fn is_quorum(&self, agrees: impl Fn(Id) -> bool) -> bool {
        let is_majority = |of: &[Id]| of.len() < 2 * of.iter().filter(|id| agrees(**id)).count();
        is_majority(&self.voters) && (self.outgoing.is_empty() || is_majority(&self.outgoing))
    }

    pub(crate) fn has_voter(&self, id: Id) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    pub(crate) fn has_member(&self, id: Id) -> bool {
        self.has_voter(id) || self.learners.contains(&id)
    }
}

/// An entry of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The term in which the entry was created.
    pub term: u64,
    /// The number that a write adds; 0 for any other entry.
    #[serde(default)]
    pub add: u64,
    /// True if the entry changes the membership.
    #[serde(default)]
    pub change: bool,
}

/// A message that a node sends, with the facts that the kit needs to know about it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Message<B> {
    /// The receiver.
    pub to: Id,
    /// The purpose of the message, by which scripts choose what to deliver.
    pub kind: Kind,
    /// The term that the message carries.
    pub term: u64,
    /// For an append: the index before its entries, and the index of its last entry. The two are
    /// equal if the append has no entries. For a snapshot: 0, and the last index that the snapshot
    /// includes. Other messages need no span.
    pub span: Option<(usize, usize)>,
    /// The message itself.
    pub body: B,
}

/// The purpose of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Asks whether the receiver would vote for the sender, before the sender raises its term.
    PreVoteRequest,
    /// A pre-vote that is granted.
    PreVote,
    /// `RequestVote`.
    VoteRequest,
    /// A vote that is granted.
    Vote,
    /// `AppendEntries`, or a heartbeat. A heartbeat without a previous index has the span (0, 0).
    Append,
    /// `InstallSnapshot`, or a chunk of it.
    Snapshot,
    /// Any answer to an append or a snapshot, also a rejection.
    Reply,
    /// A leader's request that the target of a leadership transfer start an election.
    TimeoutNow,
    /// Anything else, such as a refused vote.
    Other,
}
