//! The facts about a protocol that settings, clients and operators need without running its
//! machine. The glue of each protocol states them.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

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
    /// The suffix of a key that asks for the default consistency level, such as `@QUORUM`, if keys
    /// have such suffixes. quorate's own tools append it, so that the end of a key is not taken for
    /// a level.
    pub default_level: &'static str,
    /// The way in which keys are written, if the setting `writes` can choose it.
    pub writes: Option<Writes>,
    /// True if the protocol obeys the setting `lease_drift_ms`.
    pub has_lease_reads: bool,
    /// True if a member may get a new key.
    pub can_change_keys: bool,
    /// The commands that `init` suggests for a new cluster, in order. They are not used for
    /// [`Data::Calls`].
    pub suggestions: &'static [Suggestion],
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
            default_level: "",
            writes: None,
            has_lease_reads: false,
            can_change_keys: true,
            suggestions: &[
                Suggestion::Redis(0, "set colour green"),
                Suggestion::Program("client get colour"),
            ],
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

    /// The profile of a cluster that writes in this way, or `None` if the protocol has no choice.
    pub fn with_writes(self, writes: Writes) -> Option<Self> {
        self.writes.map(|_| Self {
            writes: Some(writes),
            deduplication: match writes {
                Writes::LastWriteWins => Deduplication::None,
                Writes::Agreed => Deduplication::AtAnyMember,
            },
            ..self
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

/// A command with which to try a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suggestion {
    /// The id of a member, and a Redis command that this member accepts.
    Redis(usize, &'static str),
    /// Arguments of the `quorate` command, without `--config`.
    Program(&'static str),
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
    /// A command with a request id may be repeated at any member.
    AtAnyMember,
    /// Only the member that has issued a request id can execute its command.
    AtIssuer,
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

/// The way in which a cluster of `database` writes its keys. It cannot change after the first
/// start, and the two ways never mix: a write that a clock has stamped could overwrite an agreed
/// one, or vanish under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Writes {
    /// The write with the later timestamp wins, and each command chooses its consistency level
    LastWriteWins,
    /// A majority of a key's replicas agrees on every command, by Paxos
    Agreed,
}
