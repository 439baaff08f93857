//! The facts about a protocol that settings, clients and operators need without running its
//! machine. The glue of each protocol states them.

use std::ops::RangeInclusive;

use crate::ParseError;

/// The name of a protocol, and the facts about it that need no machine.
///
/// Begin with [`Profile::new`], and override what differs:
///
/// ```
/// use quorate_server::settings::profile::{Profile, Replication};
///
/// let profile = Profile {
///     replication: Replication::Local,
///     ..Profile::new("rumours", 2..=9)
/// };
/// assert!(profile.answers_alone());
/// assert_eq!(profile.usual_size, 3);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The protocol's name in settings, and after `--protocol`.
    pub name: &'static str,
    /// The fewest members that the protocol supports, not counting spares.
    pub members_min: usize,
    /// The most members that the protocol supports. If this is more than 64, ids may be too.
    pub members_max: usize,
    /// The number of members that `init` creates unless it is told another.
    pub usual_size: usize,
    /// The kind of data that clients work on.
    pub data: Data,
    /// The members at which an acknowledged write is stored.
    pub replication: Replication,
    /// The retries that a cluster recognises.
    pub deduplication: Deduplication,
    /// The changes of the members that a running cluster supports.
    pub member_changes: MemberChanges,
    /// The suffixes that quorate's own tools append to a key, to ask for a consistency level.
    pub suffixes: KeySuffixes,
    /// True if the protocol obeys the setting `lease_drift_ms`.
    pub has_lease_reads: bool,
    /// True if a member may get a new key.
    pub can_change_keys: bool,
}

impl Profile {
    /// The profile of a plain key-value store with fixed members, of which a majority stores each
    /// write. Its usual size is three, as far as `members` allows.
    pub const fn new(name: &'static str, members: RangeInclusive<usize>) -> Self {
        let members_min = *members.start();
        let members_max = *members.end();
        let is_three_allowed = members_min <= 3 && members_max >= 3;
        Self {
            name,
            members_min,
            members_max,
            usual_size: if is_three_allowed { 3 } else { members_min },
            data: Data::Text,
            replication: Replication::Majority,
            deduplication: Deduplication::None,
            member_changes: MemberChanges::Never,
            suffixes: KeySuffixes::NONE,
            has_lease_reads: false,
            can_change_keys: true,
        }
    }

    /// Returns the protocol with this name among `protocols`. Without a name, returns the first.
    ///
    /// # Errors
    ///
    /// If there is no such protocol. The message lists the valid names.
    pub fn select(protocols: &[Self], name: Option<&str>) -> Result<Self, ParseError> {
        let is_meant = |protocol: &&Self| name.is_none_or(|name| name == protocol.name);
        let found = protocols.iter().find(is_meant);
        found.copied().ok_or_else(|| ParseError::Protocol {
            name: name.unwrap_or_default().to_owned(),
            known: protocols.iter().map(|protocol| protocol.name).collect(),
        })
    }

    /// The numbers of members that the protocol supports.
    pub fn members(&self) -> RangeInclusive<usize> {
        self.members_min..=self.members_max
    }

    /// True if the protocol replicates a [full keyspace](Data::Keyspace).
    pub fn has_keyspace(&self) -> bool {
        self.data == Data::Keyspace
    }

    /// True if each member reads and writes [its own copy](Replication::Local) of the data.
    pub fn answers_alone(&self) -> bool {
        self.replication == Replication::Local
    }
}

/// The kind of data that the clients of a protocol work on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// The protocol has calls of its own, which clients send with `CALL`.
    Calls,
    /// Keys and values are text, and each command concerns one key.
    Text,
    /// Keys and values are binary, keys can expire, and there are transactions and a quota. The
    /// machine must have the capability `Transactions`.
    Keyspace,
}

/// The members at which an acknowledged write is stored. It decides whom an export has to hear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// A majority of the members stores the write.
    Majority,
    /// The leader has every acknowledged write, so its state alone is a full copy.
    LeaderLog,
    /// Of 3f + 1 replicas, at least f + 1 have executed the write, and up to f may be faulty.
    Byzantine,
    /// A majority of the key's replicas on a hash ring stores the write. The protocol obeys the
    /// settings `replication_factor` and `racks`.
    Ring,
    /// The member that took the write stores it, and answers without waiting for others.
    Local,
}

/// The retries that a cluster recognises, so that a command sent twice takes effect once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deduplication {
    /// The cluster recognises the retry of any command that carries a client's request id.
    PerClient,
    /// The cluster recognises a retry by its request id, but only if the retry goes through the
    /// same member as the first attempt.
    PerMember,
    /// The cluster recognises a retry if its request id was issued for the command's key.
    PerKey,
    /// Like `PerKey`, but only for commands that depend on the previous value, such as increments
    /// and compare-and-swap. Plain writes take effect each time they are sent.
    PerAgreedKey,
    /// The cluster recognises no retries, so only reads are retried.
    None,
}

/// The changes of the members that a running cluster supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChanges {
    /// The members never change.
    Never,
    /// Members can leave, and the `spares` of the first settings can join.
    Spares,
    /// The leader adds any node as a learner and then promotes it to a voter. That includes nodes
    /// which were `added` to the settings later.
    Voters,
}

/// The suffixes by which a command's key asks for a consistency level, as in `colour@QUORUM`. A
/// suffix is empty if the protocol needs none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySuffixes {
    /// The suffix for the default level. It keeps the end of a key from being taken for a level.
    pub quorum: &'static str,
    /// The suffix that makes a read or a write linearizable.
    pub linearizable: &'static str,
}

impl KeySuffixes {
    /// The suffixes of a protocol whose keys the tools leave as they are.
    pub const NONE: Self = Self {
        quorum: "",
        linearizable: "",
    };
}
