//! A node that runs inside your program, on threads of its own.

mod driver;
mod handle;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_machine::protocol::{Member, Protocol};
use quorate_machine::{Durable, Machine, NodeId, NodeSet};

pub use handle::{CallError, Events, EventsError, Handle};

use crate::InvariantBudget;
use crate::any_machine::AnyMachine;
use crate::event_loop::{EventLoop, Io, Stop, catch_panic};
use crate::journal::{Journal, JournalError, Problem, Writer};
use crate::net::{Ed25519, MEMBERS_MAX, PublicKey, Roster, SecretKey, Transport};
use crate::{Identity, random};

/// Whether a node recovers its existing journal or creates a new one.
///
/// A node cannot tell its first start from a start after the loss of its disk, so your program has
/// to say whether a journal is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Continues from the existing journal, and fails if there is none.
    Recover,
    /// Creates the journal of a node that never ran, and fails if there is one.
    Bootstrap,
}

/// The protection of the network between members. All members must choose the same variant.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one for each node")]
pub enum Security {
    /// Members prove their identity to each other, and encrypt their messages.
    Keys {
        /// This node's key.
        secret: SecretKey,
        /// The public keys of all members, including this node.
        public: BTreeMap<NodeId, PublicKey>,
    },
    /// No protection: anyone who can reach the network can act as any member.
    Trusted,
}

/// The settings of a node. [`Options::new`] takes the settings that have no default.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// This node, which is one of `members`.
    pub node: NodeId,
    /// The UDP address at which to call each member. A member may itself call from any address.
    pub members: BTreeMap<NodeId, SocketAddr>,
    /// The directory of this node's journal. It is created if need be.
    pub data: PathBuf,
    /// The protection of the network.
    pub security: Security,
    /// Whether to recover the journal or create it. The default is [`Start::Recover`].
    pub start: Start,
    /// The cluster id. Give each of your clusters a different one, so that a node refuses the
    /// datagrams and journals of another cluster. The default is 0.
    pub cluster: u64,
    /// The address to bind, if it is not this node's address in `members`.
    pub listen: Option<SocketAddr>,
    /// The time after which a call without an answer ends as [`CallError::Unknown`]. The default
    /// is five seconds.
    pub call_timeout: Duration,
}

impl Options {
    /// Returns the default settings for `node`. The members get the ids 0, 1, 2 and so on, in the
    /// order of their addresses in `members`.
    pub fn new(
        node: NodeId,
        members: impl IntoIterator<Item = SocketAddr>,
        data: impl Into<PathBuf>,
        security: Security,
    ) -> Self {
        Self {
            node,
            members: (0..).map(NodeId).zip(members).collect(),
            data: data.into(),
            security,
            start: Start::Recover,
            cluster: 0,
            listen: None,
            call_timeout: Duration::from_secs(5),
        }
    }

    /// Makes this the node's first start: see [`Start::Bootstrap`].
    #[must_use]
    pub fn bootstrap(self) -> Self {
        let start = Start::Bootstrap;
        Self { start, ..self }
    }

    /// Checks the members and their keys, and returns the address to bind.
    fn validate(&self) -> Result<SocketAddr, StartError> {
        let own = self
            .members
            .get(&self.node)
            .ok_or(StartError::NotAMember(self.node))?;
        let mut seen = BTreeMap::new();
        for (&node, &address) in &self.members {
            let is_unusable = address.port() == 0 || address.ip().is_unspecified();
            if is_unusable || seen.insert(address, node).is_some() {
                return Err(StartError::Address { node, address });
            }
        }
        if let Security::Keys { secret, public } = &self.security {
            if let Some(node) = self.members.keys().find(|it| !public.contains_key(it)) {
                return Err(StartError::MissingKey(*node));
            }
            if public.get(&self.node) != Some(&secret.public()) {
                return Err(StartError::WrongKey(self.node));
            }
        }
        Ok(self.listen.unwrap_or(*own))
    }
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The node is not among the members.
    #[error("{0} is not among the members: list its address")]
    NotAMember(NodeId),
    /// The machine was made for another node than [`Options::node`].
    #[error("the machine was made for {machine}, but the options are for {node}: use one id")]
    WrongMachine {
        /// The node of the options.
        node: NodeId,
        /// The node that the machine names as its own.
        machine: NodeId,
    },
    /// The members of a [`Protocol`] are not numbered from 0 without a gap, or one is above 63.
    #[error("{0} has too large an id: number a protocol's members from 0, to at most 63")]
    IdTooLarge(NodeId),
    /// A member's address has port 0 or an unspecified IP address, or is also another member's.
    #[error("{node} cannot have the address {address}: give each member its own host and port")]
    Address {
        /// The member whose address must be changed.
        node: NodeId,
        /// The unusable address, as the options give it.
        address: SocketAddr,
    },
    /// A member has no public key.
    #[error("{0} has no public key: give the public keys of all members")]
    MissingKey(NodeId),
    /// The secret key does not belong to this node's public key.
    #[error("the secret key does not match the public key of {0}")]
    WrongKey(NodeId),
    /// The protocol [signs](Protocol::SIGNS), and the options have no keys.
    #[error("this protocol signs its messages: give `Security::Keys`, not `Security::Trusted`")]
    NeedsKeys,
    /// The address cannot be bound.
    #[error("cannot listen on {address} ({error}): give a free address of this machine")]
    Listen {
        /// The local address at which this node was to receive datagrams.
        address: SocketAddr,
        /// The error of the operating system.
        error: io::Error,
    },
    /// There is no journal to recover.
    #[error(
        "there is no journal in {path}: if this node never ran, start it once with \
         `Options::bootstrap`; if it did, its disk is lost and it must not take part again",
        path = .0.display()
    )]
    NoJournal(PathBuf),
    /// The node was to create a journal, but one exists already. That journal was not changed.
    #[error(
        "there is a journal in {path}: only the first start of a node is `Options::bootstrap`",
        path = .0.display()
    )]
    JournalExists(PathBuf),
    /// The journal cannot be used for another reason. It was not changed.
    #[error(transparent)]
    Journal(JournalError),
    /// The operating system could not provide a resource, such as a thread, an I/O poller or random
    /// numbers.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// The machine had to stop while it booted.
    #[error(transparent)]
    Stopped(#[from] Stop),
}

impl From<JournalError> for StartError {
    /// Gives a missing or unexpected journal its own variant, because the advice in a
    /// `JournalError` is meant for users of the command line.
    fn from(error: JournalError) -> Self {
        if matches!(error.problem, Problem::Missing) {
            Self::NoJournal(error.path)
        } else if matches!(error.problem, Problem::Exists) {
            Self::JournalExists(error.path)
        } else {
            Self::Journal(error)
        }
    }
}

/// Starts a node of a [`Protocol`]. Call it with [`Handle::call`].
///
/// `name` labels the datagrams and the journal, together with the protocol's settings and the
/// members' ids. A node refuses datagrams and journals that have another label, and the datagrams
/// of another [`Protocol::VERSION`]. A server of the same protocol has the same labels, so it can
/// take over the node's journal, or be another member of its cluster.
///
/// A protocol that [signs](Protocol::SIGNS) does so with the keys of [`Security::Keys`]. Its
/// signatures are valid only under the same label and [`Options::cluster`]. The keys must never
/// change, since journals hold what was signed with them.
///
/// # Changing a setting
///
/// The label covers every setting in `protocol`, including its timeouts. Only the protocol's author
/// knows which settings may differ between members, and a protocol with leases is unsafe if its
/// timeouts differ. So after any change of a setting, a node refuses its own journal, and ignores
/// the members that still have the old settings. An author exempts a setting from the label with
/// `#[serde(skip)]`, as Viewstamped Replication does with its timeouts.
///
/// To change a setting on which the members need not agree, keep the label of the node's first
/// start. Call [`start_as`] with the [`Identity::of_protocol`] of the original settings, and with a
/// [`Member`] that has the changed ones. If the protocol signs, give that member
/// [`Ed25519::for_protocol`] with the same identity.
///
/// # Errors
///
/// If the options are invalid, the address cannot be bound, or the journal cannot be used.
pub fn start_protocol<P: Protocol>(
    name: &str,
    protocol: P,
    options: Options,
) -> Result<Handle<Member<P>>, StartError> {
    let count = MEMBERS_MAX.min(options.members.len() as u64);
    if let Some(node) = options.members.keys().find(|it| count <= it.0) {
        return Err(StartError::IdTooLarge(*node));
    }
    let Options { cluster, node, .. } = options;
    let members: NodeSet = options.members.keys().copied().collect();
    let (secret, mut public) = match options.security.clone() {
        Security::Keys { secret, public } => (Some(secret), public),
        Security::Trusted => (None, BTreeMap::new()),
    };
    let identity = Identity::of_protocol(cluster, name, &protocol, members, &public, node);
    let mut member = Member::new(protocol, node, members);
    if P::SIGNS {
        let secret = secret.ok_or(StartError::NeedsKeys)?;
        public.retain(|id, _| members.contains(*id));
        member = member.with_signer(Ed25519::for_protocol(&identity, secret, public));
    }
    start_as(&identity, member, options)
}

/// Starts a node of any [`Machine`], and returns once its journal is open and its socket bound.
///
/// `options` must have an address for each node that the machine talks to.
///
/// `parameters` are the settings on which all members must agree, such as `&(members, factor)` for
/// a database. Any value will do, as long as all members give the same. A node refuses journals and
/// drops datagrams that differ in those, or in `name`. Calls then time out, and only the node's log
/// says why. The machine has version 1: for another, call [`start_as`] with
/// [`Identity::of_machine`].
///
/// # Errors
///
/// If the options are invalid, the address cannot be bound, or the journal cannot be used.
pub fn start<M: Machine>(
    name: &str,
    parameters: &impl serde::Serialize,
    machine: M,
    options: Options,
) -> Result<Handle<M>, StartError> {
    let identity = Identity::of_machine(options.cluster, name, 1, parameters, options.node);
    start_as(&identity, machine, options)
}

/// Like [`start`], with labels of your choice. The cluster and the node are those of `options`.
///
/// # Errors
///
/// The same as for [`start`].
pub fn start_as<M: Machine>(
    identity: &Identity,
    machine: M,
    options: Options,
) -> Result<Handle<M>, StartError> {
    let Options {
        node, call_timeout, ..
    } = options;
    if let Some(machine) = machine.node_id().filter(|id| *id != node) {
        return Err(StartError::WrongMachine { node, machine });
    }
    let machine = AnyMachine::new(machine, node, ());
    Ok(Handle::spawn(
        boot(identity, machine, options)?,
        call_timeout,
    )?)
}

/// The part of [`start_as`] that is the same for all machines.
fn boot(
    identity: &Identity,
    machine: AnyMachine,
    options: Options,
) -> Result<EventLoop<AnyMachine>, StartError> {
    let identity = Identity {
        cluster: options.cluster,
        node: options.node,
        ..identity.clone()
    };
    let address = options.validate()?;
    // The address is bound first, so that a node that is started twice by mistake creates no
    // journal.
    let socket = UdpSocket::bind(address).map_err(|error| StartError::Listen { address, error })?;
    let OpenedJournal {
        mut journal,
        durable,
        roster,
    } = open_journal(&options.data, &identity, options.start)?;
    journal.warn_of_large_changes();
    let mut transport = Transport::new(socket, &identity, options.members)?.with_roster(roster);
    if let Security::Keys { secret, public } = options.security {
        transport = transport.with_keys(secret, public);
    }
    let waker = transport.waker()?;
    let io = Io {
        transport,
        flush: Box::new(Writer::start(journal, move || drop(waker.wake()))?),
        recorder: (),
    };
    let seed = random()?;
    let booted = catch_panic(|| EventLoop::boot(machine, options.node, durable, io, seed));
    let mut event_loop = booted.map_err(Stop::Panic)??;
    event_loop.set_invariant_budget(InvariantBudget::default());
    Ok(event_loop)
}

/// The result of [`open_journal`].
#[derive(Debug)]
pub struct OpenedJournal<D> {
    /// The journal, ready for further commits.
    pub journal: Journal,
    /// The durable state that the journal contains.
    pub durable: D,
    /// The node's record of what it knows of its peers' journals.
    pub roster: Roster,
}

/// Opens or creates the journal in the directory `data`, together with its roster: the node's
/// record of its peers' journals.
///
/// # Errors
///
/// If the journal is missing with `Start::Recover`, exists with `Start::Bootstrap`, is damaged, or
/// belongs to another node.
pub fn open_journal<D: Durable>(
    data: &Path,
    identity: &Identity,
    start: Start,
) -> Result<OpenedJournal<D>, JournalError> {
    let (journal, durable) = match start {
        Start::Bootstrap => {
            let journal = Journal::create(data, identity)?;
            Roster::discard(data)?;
            (journal, D::default())
        }
        Start::Recover => {
            let recovered = Journal::open::<D>(data, identity)?;
            if recovered.torn_bytes > 0 {
                tracing::warn!(
                    node = %identity.node,
                    event = "torn",
                    "{} removed {} bytes of an unfinished write from its journal; none of it was \
                     acknowledged",
                    identity.node,
                    recovered.torn_bytes
                );
            }
            (recovered.journal, recovered.durable)
        }
    };
    let roster = Roster::open(&journal)?;
    Ok(OpenedJournal {
        journal,
        durable,
        roster,
    })
}
