//! The protocols that a process can serve: the built-in ones, and those that its program registers.

use std::any::Any;
use std::ops::RangeInclusive;
use std::sync::Mutex;

use crate::locked;

use crate::ParseError;

struct Registration {
    name: &'static str,
    members: RangeInclusive<usize>,
    attachments: Vec<&'static (dyn Any + Sync)>,
}

static REGISTERED: Mutex<Vec<Registration>> = Mutex::new(Vec::new());

/// The available protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServedProtocol {
    /// The quorum register (ABD).
    Register,
    /// A key-value store that is replicated through a Raft log.
    Raft,
    /// Practical Byzantine fault tolerance.
    Pbft,
    /// The strongly consistent key-value store.
    Store,
    /// The CAP store, configured for consistency.
    CapCp,
    /// The CAP store, configured for availability.
    CapAp,
    /// The gossip store.
    Gossip,
    /// The causal store.
    Causal,
    /// Membership, and a singleton service on one of the members.
    Membership,
    /// The replicated database, on a ring that can change.
    Database,
    /// One store, and caches in front of it.
    Cache,
    /// An append-only log, and members that send it batches.
    Log,
    /// A protocol of the program: see [`crate::serve::register`].
    Registered(Key),
}

/// The position of a protocol in the list of those that the program has registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(usize);

/// The default is the first protocol that was registered, or the quorum register if none was.
impl Default for ServedProtocol {
    fn default() -> Self {
        Self::registered().next().unwrap_or(Self::Register)
    }
}

impl ServedProtocol {
    /// The built-in protocols. Serving them needs the feature `built-in`.
    pub const ALL: [Self; 12] = [
        Self::Register,
        Self::Raft,
        Self::Pbft,
        Self::Store,
        Self::CapCp,
        Self::CapAp,
        Self::Gossip,
        Self::Causal,
        Self::Membership,
        Self::Database,
        Self::Cache,
        Self::Log,
    ];

    pub(crate) fn register(name: &str, members: RangeInclusive<usize>) -> Self {
        let mut all = locked(&REGISTERED);
        all.push(Registration {
            name: name.to_owned().leak(),
            members,
            attachments: Vec::new(),
        });
        Self::Registered(Key(all.len() - 1))
    }

    /// The protocols that the program has registered.
    pub fn registered() -> impl Iterator<Item = Self> + Clone {
        (0..locked(&REGISTERED).len())
            .map(Key)
            .map(Self::Registered)
    }

    /// Attaches a value to a registered protocol, such as its settings or code for its machine.
    /// Values are looked up by type, so attach at most one of each type. Does nothing for a
    /// built-in protocol.
    pub fn attach(self, value: impl Any + Sync) {
        if let Self::Registered(Key(at)) = self {
            locked(&REGISTERED)[at]
                .attachments
                .push(Box::leak(Box::new(value)));
        }
    }

    /// The value of this type that was [attached](Self::attach).
    pub fn attachment<T: Any>(self) -> Option<&'static T> {
        let Self::Registered(Key(at)) = self else {
            return None;
        };
        let all = &locked(&REGISTERED)[at].attachments;
        all.iter()
            .find_map(|value| (*value as &dyn Any).downcast_ref())
    }

    /// Returns the protocol with this name. A registered protocol takes precedence over a built-in
    /// one of the same name.
    ///
    /// # Errors
    ///
    /// If no protocol has this name. The message lists the valid names.
    pub fn from_name(name: &str) -> Result<Self, ParseError> {
        let built_in = Self::ALL.into_iter().filter(|_| cfg!(feature = "built-in"));
        let all = Self::registered().chain(built_in);
        (all.clone().find(|protocol| protocol.name() == name)).ok_or_else(|| ParseError::Protocol {
            name: name.to_owned(),
            known: all.map(Self::name).collect(),
        })
    }

    /// The protocol's name in settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Raft => "raft",
            Self::Pbft => "pbft",
            Self::Store => "store",
            Self::CapCp => "cap-cp",
            Self::CapAp => "cap-ap",
            Self::Gossip => "gossip",
            Self::Causal => "causal",
            Self::Membership => "membership",
            Self::Database => "database",
            Self::Cache => "cache",
            Self::Log => "log",
            Self::Registered(Key(at)) => locked(&REGISTERED)[at].name,
        }
    }

    /// True if the protocol replicates a full keyspace, with binary keys and values, transactions
    /// and expiring keys.
    pub fn has_keyspace(self) -> bool {
        matches!(self, Self::Raft | Self::Pbft)
    }

    /// The default number of members. For a registered protocol this is its minimum, and for a
    /// built-in one it is three or its minimum, whichever is larger.
    pub fn usual_size(self) -> usize {
        let least = *self.members().start();
        if let Self::Registered(_) = self {
            least
        } else {
            least.max(3)
        }
    }

    /// The numbers of members that the protocol supports.
    pub fn members(self) -> RangeInclusive<usize> {
        match self {
            Self::Register
            | Self::Raft
            | Self::Store
            | Self::CapCp
            | Self::CapAp
            | Self::Causal
            | Self::Database => 1..=64,
            Self::Gossip => 1..=1_000,
            // Four members tolerate one Byzantine member. With more than 25, a new-view message
            // would exceed its size limit.
            Self::Pbft => 4..=25,
            // Each needs two roles: a store and a cache, or a log and a member that sends it
            // batches.
            Self::Cache | Self::Log => 2..=64,
            // The protocol needs at least a worker, the lease authority, and the resource that the
            // lease protects.
            Self::Membership => 3..=1_000,
            Self::Registered(Key(at)) => locked(&REGISTERED)[at].members.clone(),
        }
    }
}

/// True if each member of this protocol reads and writes its own copy of the data, without waiting
/// for other members.
pub fn answers_alone(protocol: ServedProtocol) -> bool {
    matches!(
        protocol,
        ServedProtocol::CapAp | ServedProtocol::Gossip | ServedProtocol::Causal
    )
}
