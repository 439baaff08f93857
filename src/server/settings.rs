//! The configuration of a cluster and of one member, from a TOML file. Flags can override some
//! of the settings.
//!
//! ```toml
//! cluster = 20260101         # a number unique among your clusters
//! protocol = "register"
//! id = 0                     # this node, one of the members
//! data = "/var/lib/quorate"  # this node's journal, a directory of its own
//! listen = "0.0.0.0:7000"    # if not the address in `members`
//! listen_clients = "0.0.0.0:6379"  # if not `clients` in `members`
//! admin = "127.0.0.1:9100"   # metrics and health over HTTP (optional)
//! key = "/etc/quorate/n0"    # this node's secret key, made by `quorate keygen`
//! # The public keys, as `quorate keygen` printed them, of all members:
//! public_keys = [
//!     { id = 0, key = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a" },
//!     { id = 1, key = "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c" },
//!     { id = 2, key = "fc51cd8e6218a1a38da47ed00230f0580816ed13ba3303ac5deb911548908025" },
//! ]
//! # password = "clients"     # a file with the password for clients (AUTH), or with two
//! operator_password = "operators"  # the same for operators, who alone may change the members
//! # insecure = true          # no keys: anyone who can reach the network can act as any member
//! # connections_max = 10000  # see [`Settings::connections_max`]
//! # buffer_bytes = 1073741824  # see [`Settings::buffer_bytes`]
//! snapshot_entries = 10000   # raft: log entries between snapshots
//! # quota_bytes = 2147483648 # raft, pbft: see [`Settings::quota_bytes`]
//! # lease_drift_ms = 30      # raft: lease reads, see [`Settings::lease_drift_ms`]
//! # clock_tolerance_ms = 500 # raft, pbft: see [`Settings::clock_tolerance_ms`]
//! # writes = "agreed"        # database: see [`Settings::writes`]
//! # replication_factor = 3   # database: the number of replicas of each key
//! # racks = { east = [0, 1], west = [2] }  # database: see [`Settings::racks`]
//! spares = []                # raft, database: nodes that can become members later
//! added = []                 # raft: members that were not listed at the first start
//! members = [
//!     { id = 0, address = "10.0.0.1:7000", clients = "10.0.0.1:6379" },
//!     { id = 1, address = "10.0.0.2:7000", clients = "10.0.0.2:6379" },
//!     { id = 2, address = "10.0.0.3:7000", clients = "10.0.0.3:6379" },
//! ]
//!
//! [timeouts]                 # optional; `quorate timeouts` lists the protocol's names
//! retry_ms = 100
//! ```
//!
//! A member with a `clients` address serves Redis clients there: see "Redis commands" in quorate's
//! book. Relative paths are relative to the file's directory. `quorate init` writes such files and
//! the keys. A table [`[tls]`](tls) turns on TLS for the clients.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ParseError;
use connections::ConnectionLimits;
use keys::{KeyError, Password, PublicKey, SecretKey};
use placement::{Placement, PlacementError};
use profile::{MemberChanges, Profile, Writes};
use quorate_machine::{NodeId, NodeSet, QuorumError, Quorums};
use quorate_protocols::values::group::{self, Group};
use quorate_protocols::values::keyspace::{Limits, QUOTA_BYTES_DEFAULT};
use quorate_runtime::net::MEMBERS_MAX;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use timeouts::TimeoutError;
use tls::{Tls, TlsError, TlsFiles};

pub(crate) mod advice;
pub mod connections;
pub mod credentials;
pub mod keys;
pub mod placement;
#[cfg(unix)]
pub mod privacy;
pub mod profile;
pub mod timeouts;
pub mod tls;

/// The security of the network between members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Network {
    /// Untrusted: members authenticate each other by keys, and encrypt their messages.
    #[default]
    Hostile,
    /// Trusted: anyone who can reach the network can act as any member.
    Trusted,
}

/// The placeholder address of a host name that does not resolve at the moment. Nothing can be sent
/// there, so the member with that name counts as down.
pub(crate) const UNRESOLVED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The default of [`Settings::snapshot_entries`].
const SNAPSHOT_ENTRIES: u32 = 10_000;
/// The default of [`Settings::clock_tolerance_ms`].
const CLOCK_TOLERANCE_MS: u32 = 1_000;
/// The least [`Settings::clock_tolerance_ms`]. Clocks are compared in whole milliseconds, which is
/// too coarse for a smaller tolerance.
const CLOCK_TOLERANCE_MS_MIN: u32 = 10;

/// The least [`Settings::quota_bytes`]. A smaller number is most likely meant in another unit.
const QUOTA_BYTES_MIN: u64 = 1 << 20;
/// The greatest [`Settings::quota_bytes`]. The keyspace would refuse more data anyway.
const QUOTA_BYTES_MAX: u64 = Limits::DEPLOYED.ceiling_bytes;

/// The settings as a file or the flags give them, before validation. Every setting is optional
/// here, so that [`Settings::or`] can combine two sources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The cluster id: a number that is unique among your clusters.
    pub cluster: Option<u64>,
    /// The name of the protocol. The default is the first that the program serves.
    pub protocol: Option<String>,
    /// This node's id.
    pub id: Option<u64>,
    /// The address to bind for datagrams, if it is not this node's address in `members`.
    pub listen: Option<String>,
    /// The address to bind for Redis clients, if it is not this node's `clients` in `members`.
    pub listen_clients: Option<String>,
    /// The address for metrics and health over HTTP.
    pub admin: Option<String>,
    /// The directory of the journal.
    pub data: Option<PathBuf>,
    /// All members, including spares.
    pub members: Option<Vec<Member>>,
    /// The ids of members that do not belong to the initial membership and can join it later.
    pub spares: Option<Vec<u64>>,
    /// Raft only: the ids of nodes that were added to `members` after the cluster first started.
    /// Unlike `spares`, this list may change.
    pub added: Option<Vec<u64>>,
    /// The way in which `database` writes: `"last-write-wins"`, which is the default, or
    /// `"agreed"`. It cannot change after the first start.
    pub writes: Option<Writes>,
    /// The number of replicas of each key of `database`, from 1 to the number of members that are
    /// not spares. The default is three, or that number if it is less. The factor cannot change
    /// after the first start.
    pub replication_factor: Option<u32>,
    /// The ids of the members in each rack of `database`, by the rack's name. Each member and each
    /// spare must be in exactly one rack. The replicas of a key are in as many racks as possible.
    /// By default, all members share one rack. Only the names can change after the first start.
    pub racks: Option<BTreeMap<String, Vec<u64>>>,
    /// The file of this node's secret key.
    pub key: Option<PathBuf>,
    /// The public keys of all members.
    pub public_keys: Option<Vec<PublicKeyOf>>,
    /// The file with the password that clients must send first. While the password is changed, a
    /// second line holds the other one: a member accepts both, and a client sends the first.
    /// Without `tls`, the password travels unencrypted.
    pub password: Option<PathBuf>,
    /// The file with the password for operators. Without this setting, all commands of operators
    /// are refused.
    pub operator_password: Option<PathBuf>,
    /// The number of clients that a member serves at once. The default is 10,000, or fewer if
    /// `buffer_bytes` or half of the process's file descriptors do not suffice for that. A member
    /// lowers a number for which it lacks descriptors, with a warning.
    pub connections_max: Option<usize>,
    /// The limit on the requests and replies that a member holds for all its clients together, in
    /// bytes: see [`connections`]. The default is 1 GiB. The minimum is 32 MiB, and 96 KiB for each
    /// of `connections_max`. Memory is taken only when it is needed. With a small limit, long
    /// commands are refused sooner.
    pub buffer_bytes: Option<usize>,
    /// True to run without keys, on a network that only the members can reach.
    pub insecure: Option<bool>,
    /// The number of log entries between Raft's snapshots. The default is 10,000.
    pub snapshot_entries: Option<u32>,
    /// The storage quota of `raft` and `pbft`, in bytes, beyond which they refuse writes with
    /// `OOM`. It counts keys, values, deadlines and remembered replies. The default is 2 GiB, and
    /// the minimum is 1 MiB. The leader puts its own setting into the log, and all members obey the
    /// log. A member needs several times as much memory: see "Capacity" in quorate's book.
    pub quota_bytes: Option<u64>,
    /// Lets Raft's leader answer reads under a lease, without contacting a quorum. This is the
    /// maximum time by which a clock may fall behind during `election_ms`, in milliseconds. If a
    /// clock falls further behind, or a process is paused past its timers, a read may return an
    /// older value. Without this setting, each read contacts a majority and does not depend on
    /// clocks.
    pub lease_drift_ms: Option<u32>,
    /// With `raft` and `pbft`, the largest difference between two members' clocks that counts as
    /// agreement, in milliseconds. A member whose clock differs more refuses the commands that
    /// depend on time. A key can expire early by up to twice this tolerance, because two clocks may
    /// lie on either side of a third. Too small a value makes members refuse needlessly.
    pub clock_tolerance_ms: Option<u32>,
    /// The timeouts that differ from the protocol's defaults, by name, in milliseconds.
    pub timeouts: Option<BTreeMap<String, u32>>,
    /// The files for TLS. If there are any, the clients' ports speak only TLS.
    pub tls: Option<TlsFiles>,
}

/// A member's public key in the settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublicKeyOf {
    /// The member's id.
    pub id: u64,
    /// 64 hexadecimal digits.
    pub key: String,
}

/// A member in the settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The member's id, from 0 to 63. The protocols `gossip` and `membership` allow ids up to 999.
    pub id: u64,
    /// The host name or IP address, and the port, where the member receives datagrams.
    pub address: String,
    /// The host name or IP address, and the port, where the member serves Redis clients, if it
    /// does.
    #[serde(default)]
    pub clients: Option<String>,
}

/// The validated configuration that all members and clients of a cluster share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster id: a number that is unique among your clusters.
    pub id: u64,
    /// The protocol that every member runs.
    pub protocol: Profile,
    /// The members' addresses for datagrams, including spares.
    pub members: BTreeMap<NodeId, SocketAddr>,
    /// The members' addresses for Redis clients.
    pub clients: BTreeMap<NodeId, SocketAddr>,
    /// The majorities of the initial members. In a [large](Self::is_large) cluster, they cover only
    /// the first 64 members.
    pub quorums: Quorums,
    /// The nodes that can become members later.
    pub spares: NodeSet,
    /// The replication factor and the racks, which only a protocol with a hash ring obeys.
    pub placement: Placement,
    /// The members' public keys, as far as they are configured.
    pub public_keys: BTreeMap<NodeId, PublicKey>,
    /// The file of the clients' password, if they need one.
    pub password: Option<PathBuf>,
    /// The file of the operators' password, if there is one.
    pub operator_password: Option<PathBuf>,
    /// The settings of TLS, if the clients' ports use it.
    pub tls: Option<Tls>,
    /// The limits on the clients of a member.
    pub connection_limits: ConnectionLimits,
    /// The security of the network between members.
    pub network: Network,
    /// The number of log entries between Raft's snapshots; not 0.
    pub snapshot_entries: u32,
    /// The quota that this member puts into the log while it leads, in bytes.
    pub quota_bytes: u64,
    /// The clock drift that Raft's leases tolerate, if it uses them.
    pub lease_drift_ms: Option<u32>,
    /// The largest difference between two clocks that agree, in milliseconds.
    pub clock_tolerance_ms: u32,
    /// The configured timeouts in milliseconds. Their names are checked when a machine is made.
    pub timeouts: BTreeMap<String, u32>,
}

/// The validated configuration of this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalMember {
    /// The id under which the cluster lists this member.
    pub node: NodeId,
    /// The address to receive datagrams on.
    pub listen: SocketAddr,
    /// The address to accept Redis clients on, if there is one.
    pub clients: Option<SocketAddr>,
    /// The address for metrics and health, if there is one.
    pub admin: Option<SocketAddr>,
    /// The directory of the journal.
    pub data: PathBuf,
    /// The file of the secret key, if there is one.
    pub key: Option<PathBuf>,
}

impl Cluster {
    /// The number that tells this cluster's request ids and session tokens from those of others.
    pub(crate) fn checksum(&self) -> u32 {
        crc32fast::hash(format!("{} {}", self.protocol.name, self.id).as_bytes())
    }

    /// The ids of all members, including spares.
    pub fn group(&self) -> Group {
        self.members.keys().copied().collect()
    }

    /// True if the cluster has more than 64 members. Their ids are then consecutive, and the
    /// connections between them are opened on demand.
    pub fn is_large(&self) -> bool {
        self.members.len() as u64 > MEMBERS_MAX
    }

    /// Returns a copy whose `password` is the operators' password, for connecting as an operator.
    #[must_use]
    pub fn for_operators(&self) -> Self {
        Self {
            password: self.operator_password.clone(),
            ..self.clone()
        }
    }

    /// The address at which a client should call `node`. With TLS, this keeps the host name of the
    /// settings, which the member's certificate names.
    pub(crate) fn address_for_clients(&self, node: NodeId) -> Option<String> {
        match &self.tls {
            Some(tls) => tls.address(node).map(String::from),
            None => self.clients.get(&node).map(ToString::to_string),
        }
    }

    /// Reads the password that clients send, if they need one.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub fn password(&self) -> Result<Option<Password>, ConfigurationError> {
        let read = self.password.as_deref().map(Password::read);
        read.transpose().map_err(ConfigurationError::Key)
    }
}

impl LocalMember {
    /// Reads this member's secret key, and checks it against the configured public key.
    ///
    /// # Errors
    ///
    /// If the secret key is missing or does not match, or a member has no public key.
    pub fn secret(&self, cluster: &Cluster) -> Result<SecretKey, ConfigurationError> {
        if self.key.is_none() && cluster.public_keys.is_empty() {
            return Err(ConfigurationError::NoKeys);
        }
        let lacks = |node: &&NodeId| !cluster.public_keys.contains_key(*node);
        if let Some(node) = cluster.members.keys().find(lacks) {
            return Err(ConfigurationError::MissingPublicKey(*node));
        }
        let path = self.key.as_ref().ok_or(ConfigurationError::Missing {
            setting: "key",
            give: "the file of this node's secret key, made by `quorate keygen`",
        })?;
        let secret = keys::read_key(path).map_err(ConfigurationError::Key)?;
        let public = secret.public();
        if cluster.public_keys.get(&self.node) != Some(&public) {
            return Err(ConfigurationError::WrongKey {
                node: self.node,
                path: path.clone(),
                public: Box::new(public),
            });
        }
        Ok(secret)
    }
}

/// An error in the settings. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {1}", path = .0.display())]
    Unreadable(PathBuf, io::Error),
    /// The file is not valid.
    #[error("{}, line {line}: {why}", path.display())]
    Malformed {
        /// The settings file that could not be parsed.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
        /// The message of the TOML parser, on one line.
        why: String,
    },
    /// A required setting is missing.
    #[error("`{setting}` is not set: give {give}, in the configuration file that --config names")]
    Missing {
        /// The setting's name in the file.
        setting: &'static str,
        /// A description of the value that the setting needs.
        give: &'static str,
    },
    /// The protocol with this name has only one way to write.
    #[error("{0} has only one way to write: leave out `writes`, which only database supports")]
    NoChoiceOfWrites(&'static str),
    /// The protocol does not exist; the text names those that do.
    #[error("{0}")]
    UnknownProtocol(ParseError),
    /// An address is not valid, or cannot receive datagrams.
    #[error(
        "the address of {whose} is `{address}`: give a host and a port, such as \
         10.0.0.1:7000"
    )]
    BadAddress {
        /// The setting or member.
        whose: String,
        /// The rejected text, as the settings give it.
        address: String,
    },
    /// A member's id is too large.
    #[error("a member has the id {0}: number the members from 0 to {1}")]
    IdTooLarge(u64, u64),
    /// Two members have the same id.
    #[error("two members have the id {0}: give each its own")]
    DuplicateId(u64),
    /// Two members have the same address.
    #[error("{first} and {second} both have the address {address}: give each its own")]
    DuplicateAddress {
        /// The member that was already known to have the address.
        first: NodeId,
        /// The member whose address was being checked.
        second: NodeId,
        /// The shared address, after any host name has been resolved.
        address: SocketAddr,
    },
    /// The id is not among the members.
    #[error("the id {0} is not among the members: list it, or set `id` to one of them")]
    NotAMember(u64),
    /// Too few members are left without the spares.
    #[error(
        "only {count} members are not spares, and {protocol} needs at least {least}: remove some \
         from `spares`"
    )]
    TooManySpares {
        /// The name of the configured protocol.
        protocol: &'static str,
        /// The fewest members that the protocol supports.
        least: usize,
        /// The number of members that are not spares.
        count: usize,
    },
    /// A spare is not among the members.
    #[error("the spare {0} is not among the members: list it there, with its address")]
    UnknownSpare(u64),
    /// The protocol has no spares: its members never change.
    #[error(
        "the members of {0} never change: leave out `spares`, which only raft and database \
         support"
    )]
    NoSpares(&'static str),
    /// The protocol (first field) cannot change this part of its settings (second field).
    #[error(
        "{0} cannot change its {1}: move to a new cluster with `quorate export` and `import`, or \
         by your own calls if the protocol has no export"
    )]
    Unchangeable(&'static str, &'static str),
    /// A host name that this node is to listen on does not resolve.
    #[error("a host name of {0} has no address: correct it, or the name service")]
    Unresolved(NodeId),
    /// This member would listen on a loopback address, though others are on other hosts.
    #[error(
        "`{setting}` is the loopback address {address}, which other hosts such as that of {remote} \
         cannot reach: set `{setting}` to an address that they reach, or to all addresses. If a \
         host name leads there, you can instead correct its line in /etc/hosts"
    )]
    Loopback {
        /// The setting that chooses the address to listen on.
        setting: &'static str,
        /// The address, after any host name has been resolved.
        address: SocketAddr,
        /// A member on another host.
        remote: NodeId,
    },
    /// The addresses that the name service gives now do not fit together. It may be out of date.
    #[error("with the addresses that the host names have now, {0}")]
    AsResolved(Box<Self>),
    /// The replication factor or the racks are not valid.
    #[error(transparent)]
    Placement(#[from] PlacementError),
    /// A timeout is not valid.
    #[error(transparent)]
    Timeout(#[from] TimeoutError),
    /// The protocol has no lease reads.
    #[error("{0} has no lease reads: leave out `lease_drift_ms`, which only raft supports")]
    NoLease(&'static str),
    /// The tolerance for clocks is too small, or the protocol compares no clocks.
    #[error(
        "`clock_tolerance_ms` is only for raft and pbft, and at least {CLOCK_TOLERANCE_MS_MIN}: \
         raise it, or leave it out"
    )]
    ClockTolerance,
    /// The protocol has no quota.
    #[error("{0} has no quota: leave out `quota_bytes`, which only raft and pbft support")]
    NoQuota(&'static str),
    /// The quota is too small or too large.
    #[error(
        "`quota_bytes` is {0}: give a number of bytes, at least {QUOTA_BYTES_MIN} and at most \
         {QUOTA_BYTES_MAX}"
    )]
    QuotaOutOfRange(u64),
    /// IPv4 and IPv6 addresses are mixed, which one socket cannot serve.
    #[error("some addresses are IPv4 and some IPv6: use one kind for all")]
    MixedFamilies,
    /// The protocol does not support this number of members.
    #[error(
        "there are {count} members, and {protocol} supports {} to {}: change `members`",
        supported.start(),
        supported.end()
    )]
    MemberCount {
        /// The name of the configured protocol.
        protocol: &'static str,
        /// The numbers of members that the protocol supports.
        supported: RangeInclusive<usize>,
        /// The number of members.
        count: usize,
    },
    /// The members have no quorum.
    #[error("{0}: correct `members`")]
    Quorum(QuorumError),
    /// A key is missing or not valid.
    #[error("{0}")]
    Key(KeyError),
    /// A file of passwords has more than two.
    #[error(
        "{path} has more than two lines: keep the password, and at most one other to change to",
        path = .0.display()
    )]
    TooManyPasswords(PathBuf),
    /// A setting or a file for TLS is not valid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// `connections_max` is 0.
    #[error("`connections_max` is 0: raise it, or leave out the member's address for clients")]
    NoConnections,
    /// `buffer_bytes` is below its minimum, or too small for `connections_max`.
    #[error(
        "`buffer_bytes` is {buffer_bytes}: give at least {needed}, which is 32 MiB, or 96 KiB for \
         each of `connections_max`"
    )]
    BuffersTooSmall {
        /// The setting, or its default.
        buffer_bytes: usize,
        /// The least valid setting.
        needed: usize,
    },
    /// There are no keys, and `insecure` is not set.
    #[error(
        "members need keys, and none are configured: create a cluster with `quorate init`, or set \
         `key` and `public_keys` to keys made by `quorate keygen`; use --insecure only on a \
         network where anyone who can reach it may act as any member"
    )]
    NoKeys,
    /// A member has no public key.
    #[error(
        "{0} has no public key: give the one that `quorate keygen` printed for it, in \
         `public_keys`"
    )]
    MissingPublicKey(NodeId),
    /// Two members have the same public key.
    #[error("{0} and {1} have the same public key: give each its own")]
    DuplicatePublicKey(NodeId, NodeId),
    /// This node's secret key does not match its configured public key.
    #[error(
        "the secret key in {} is not that of {node}: its public key is {public}; correct `key` \
         or `public_keys`",
        path.display()
    )]
    WrongKey {
        /// The member for which `public_keys` lists another key, or none.
        node: NodeId,
        /// The file from which the secret key was read.
        path: PathBuf,
        /// The public key of the secret in the file.
        public: Box<PublicKey>,
    },
    /// The protocol needs consecutive ids from 0, and this one is missing.
    #[error("no member has the id {id}: number the members from 0 without a gap", id = .0.0)]
    NotConsecutive(NodeId),
}

impl Settings {
    /// Reads settings from a TOML file.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is not TOML, or has an unknown setting.
    pub fn read(path: &Path) -> Result<Self, ConfigurationError> {
        let settings = Self::read_verbatim(path)?;
        let directory = path.parent().unwrap_or(Path::new(""));
        Ok(Self {
            data: settings.data.map(|data| directory.join(data)),
            key: settings.key.map(|key| directory.join(key)),
            password: settings.password.map(|password| directory.join(password)),
            operator_password: settings.operator_password.map(|file| directory.join(file)),
            tls: settings.tls.map(|files| files.within(directory)),
            ..settings
        })
    }

    /// Like [`Settings::read`], but leaves relative paths as they are in the file.
    pub(crate) fn read_verbatim(path: &Path) -> Result<Self, ConfigurationError> {
        let text = fs::read_to_string(path)
            .map_err(|error| ConfigurationError::Unreadable(path.into(), error))?;
        let read: Result<Self, _> = toml::from_str(&text);
        read.map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            ConfigurationError::Malformed {
                path: path.into(),
                line: 1 + before.unwrap_or_default().matches('\n').count(),
                why: error.message().replace('\n', ", "),
            }
        })
    }

    /// Combines two sources: each setting that is missing here is taken from `others`. Timeouts and
    /// the files for TLS are combined name by name.
    ///
    /// ```
    /// use quorate_server::settings::Settings;
    ///
    /// let flags = Settings { id: Some(1), ..Settings::default() };
    /// let file = Settings { id: Some(0), cluster: Some(7), ..Settings::default() };
    /// let settings = flags.or(file);
    /// assert_eq!(settings.id, Some(1));
    /// assert_eq!(settings.cluster, Some(7));
    /// ```
    #[must_use]
    pub fn or(self, others: Self) -> Self {
        let timeouts = match (self.timeouts, others.timeouts) {
            (Some(own), Some(mut all)) => {
                all.extend(own);
                Some(all)
            }
            (own, others) => own.or(others),
        };
        let tls = match (self.tls, others.tls) {
            (Some(own), Some(others)) => Some(own.or(others)),
            (own, others) => own.or(others),
        };
        Self {
            cluster: self.cluster.or(others.cluster),
            protocol: self.protocol.or(others.protocol),
            id: self.id.or(others.id),
            listen: self.listen.or(others.listen),
            listen_clients: self.listen_clients.or(others.listen_clients),
            admin: self.admin.or(others.admin),
            data: self.data.or(others.data),
            members: self.members.or(others.members),
            spares: self.spares.or(others.spares),
            added: self.added.or(others.added),
            writes: self.writes.or(others.writes),
            replication_factor: self.replication_factor.or(others.replication_factor),
            racks: self.racks.or(others.racks),
            key: self.key.or(others.key),
            public_keys: self.public_keys.or(others.public_keys),
            password: self.password.or(others.password),
            operator_password: self.operator_password.or(others.operator_password),
            connections_max: self.connections_max.or(others.connections_max),
            buffer_bytes: self.buffer_bytes.or(others.buffer_bytes),
            insecure: self.insecure.or(others.insecure),
            snapshot_entries: self.snapshot_entries.or(others.snapshot_entries),
            quota_bytes: self.quota_bytes.or(others.quota_bytes),
            lease_drift_ms: self.lease_drift_ms.or(others.lease_drift_ms),
            clock_tolerance_ms: self.clock_tolerance_ms.or(others.clock_tolerance_ms),
            timeouts,
            tls,
        }
    }

    /// Validates the settings of the cluster, whose protocol must be among `protocols`.
    ///
    /// # Errors
    ///
    /// The first setting that is missing or not valid.
    pub fn cluster(&self, protocols: &[Profile]) -> Result<Cluster, ConfigurationError> {
        let id = self.cluster.ok_or(ConfigurationError::Missing {
            setting: "cluster",
            give: "a number that no other of your clusters has",
        })?;
        let protocol = Profile::select(protocols, self.protocol.as_deref())
            .map_err(ConfigurationError::UnknownProtocol)?;
        let protocol = self
            .writes
            .map_or(Some(protocol), |it| protocol.with_writes(it))
            .ok_or(ConfigurationError::NoChoiceOfWrites(protocol.name))?;
        let members = with_names(|names| self.members(protocol, names))?;
        let count = members.len();
        if !protocol.members().contains(&count) {
            return Err(ConfigurationError::MemberCount {
                protocol: protocol.name,
                supported: protocol.members(),
                count,
            });
        }
        let clients = with_names(|names| self.clients(names))?;
        let spares = self.spares(protocol, &members)?;
        let names: NodeSet = members.keys().copied().collect();
        let names = names.difference(spares.union(self.added(protocol, &members)?));
        if !protocol.members().contains(&names.len()) {
            return Err(ConfigurationError::TooManySpares {
                protocol: protocol.name,
                least: protocol.members_min,
                count: names.len(),
            });
        }
        let quorums = Quorums::majority(names).map_err(ConfigurationError::Quorum)?;
        let public_keys = self.public_keys(&members)?;
        let racks = self.racks.as_ref();
        let placement = Placement::new(protocol, names, spares, self.replication_factor, racks)?;
        Ok(Cluster {
            id,
            protocol,
            members,
            clients,
            quorums,
            spares,
            placement,
            public_keys,
            password: self.password.clone(),
            operator_password: self.operator_password.clone(),
            tls: self.tls()?,
            connection_limits: ConnectionLimits::new(self.connections_max, self.buffer_bytes)?,
            network: match self.insecure {
                Some(true) => Network::Trusted,
                Some(false) | None => Network::Hostile,
            },
            snapshot_entries: self.snapshot_entries.unwrap_or(SNAPSHOT_ENTRIES).max(1),
            quota_bytes: self.quota_bytes(protocol)?,
            lease_drift_ms: self.lease_drift_ms(protocol)?,
            clock_tolerance_ms: self.clock_tolerance_ms(protocol)?,
            timeouts: self.timeouts.clone().unwrap_or_default(),
        })
    }

    fn tls(&self) -> Result<Option<Tls>, TlsError> {
        let members = self.members.as_deref().unwrap_or_default();
        let files = self.tls.as_ref();
        files.map(|files| Tls::new(files, members)).transpose()
    }

    fn clock_tolerance_ms(&self, protocol: Profile) -> Result<u32, ConfigurationError> {
        match self.clock_tolerance_ms {
            None => Ok(CLOCK_TOLERANCE_MS),
            Some(ms) if protocol.has_keyspace() && CLOCK_TOLERANCE_MS_MIN <= ms => Ok(ms),
            Some(_) => Err(ConfigurationError::ClockTolerance),
        }
    }

    fn quota_bytes(&self, protocol: Profile) -> Result<u64, ConfigurationError> {
        match self.quota_bytes {
            None => Ok(QUOTA_BYTES_DEFAULT),
            Some(_) if !protocol.has_keyspace() => Err(ConfigurationError::NoQuota(protocol.name)),
            Some(bytes @ QUOTA_BYTES_MIN..=QUOTA_BYTES_MAX) => Ok(bytes),
            Some(bytes) => Err(ConfigurationError::QuotaOutOfRange(bytes)),
        }
    }

    fn lease_drift_ms(&self, protocol: Profile) -> Result<Option<u32>, ConfigurationError> {
        match self.lease_drift_ms {
            Some(_) if !protocol.has_lease_reads => Err(ConfigurationError::NoLease(protocol.name)),
            drift => Ok(drift),
        }
    }

    fn added(
        &self,
        protocol: Profile,
        members: &BTreeMap<NodeId, SocketAddr>,
    ) -> Result<NodeSet, ConfigurationError> {
        let check = |id: &u64| {
            if protocol.member_changes != MemberChanges::Voters {
                Err(ConfigurationError::Unchangeable(
                    protocol.name,
                    "list of members",
                ))
            } else if members.contains_key(&NodeId(*id)) {
                Ok(NodeId(*id))
            } else {
                Err(ConfigurationError::UnknownSpare(*id))
            }
        };
        self.added.iter().flatten().map(check).collect()
    }

    fn spares(
        &self,
        protocol: Profile,
        members: &BTreeMap<NodeId, SocketAddr>,
    ) -> Result<NodeSet, ConfigurationError> {
        let spares = self.spares.as_deref().unwrap_or_default();
        if let Some(unknown) = spares
            .iter()
            .find(|id| !members.contains_key(&NodeId(**id)))
        {
            return Err(ConfigurationError::UnknownSpare(*unknown));
        }
        if !spares.is_empty() && protocol.member_changes == MemberChanges::Never {
            return Err(ConfigurationError::NoSpares(protocol.name));
        }
        Ok(spares.iter().copied().map(NodeId).collect())
    }

    /// Validates the settings of this node, a member of `cluster`.
    ///
    /// # Errors
    ///
    /// The first setting that is missing or not valid.
    pub fn local_member(&self, cluster: &Cluster) -> Result<LocalMember, ConfigurationError> {
        let node = self.node(cluster)?;
        let own = cluster.members[&node];
        let [listen, clients, admin] = with_names(|names| {
            let given = |whose, text: &Option<String>| {
                let text = text.as_deref();
                text.map(|text| address(whose, text, names)).transpose()
            };
            let listen = given("`listen`", &self.listen)?;
            let is_known = |at: SocketAddr| at != UNRESOLVED;
            // A name counts only once it is resolved, so that its family is blamed on the name.
            let own_counts = names == Names::Resolved || !self.has_name(node);
            let is_mixed = |at: SocketAddr| is_known(at) && at.is_ipv4() != own.is_ipv4();
            if own_counts && is_known(own) && listen.is_some_and(is_mixed) {
                return Err(ConfigurationError::MixedFamilies);
            }
            let clients = given("`listen_clients`", &self.listen_clients)?;
            Ok([listen, clients, given("`admin`", &self.admin)?])
        })?;
        let listen = listen.unwrap_or(own);
        let clients = clients.or(cluster.clients.get(&node).copied());
        let (_, data) = self.id_and_data(cluster)?;
        if [Some(listen), clients, admin].contains(&Some(UNRESOLVED)) {
            return Err(ConfigurationError::Unresolved(node));
        }
        let key = self.key.clone();
        Ok(LocalMember {
            node,
            listen,
            clients,
            admin,
            data,
            key,
        })
    }

    /// Checks that no port of a member is on loopback by mistake, as on a host that resolves its
    /// own name to 127.0.1.1. The ports for clients and metrics may be there on purpose: by
    /// `localhost`, or by an IP address.
    pub(crate) fn check_loopback(
        &self,
        cluster: &Cluster,
        local: &LocalMember,
    ) -> Result<(), ConfigurationError> {
        let is_loopback = |at: &SocketAddr| at.ip().to_canonical().is_loopback();
        let mut remotes = cluster
            .members
            .iter()
            .filter(|(node, at)| **node != local.node && **at != UNRESOLVED && !is_loopback(at));
        let mut members = self.members.iter().flatten();
        let own = members.find(|member| member.id == local.node.0);
        let (Some((&remote, _)), Some(own)) = (remotes.next(), own) else {
            return Ok(());
        };
        let listen = self.listen.as_ref().or(Some(&own.address));
        let clients = self.listen_clients.as_ref().or(own.clients.as_ref());
        for (setting, text, address, may_be_local) in [
            ("listen", listen, Some(local.listen), false),
            ("listen_clients", clients, local.clients, true),
            ("admin", self.admin.as_ref(), local.admin, true),
        ] {
            let Some((text, address)) = text.zip(address.filter(is_loopback)) else {
                continue;
            };
            let error = ConfigurationError::Loopback {
                setting,
                address,
                remote,
            };
            if is_named(text) && !text.to_ascii_lowercase().starts_with("localhost:") {
                return Err(ConfigurationError::AsResolved(Box::new(error)));
            } else if !may_be_local {
                return Err(error);
            }
        }
        Ok(())
    }

    fn node(&self, cluster: &Cluster) -> Result<NodeId, ConfigurationError> {
        let id = self.id.ok_or(ConfigurationError::Missing {
            setting: "id",
            give: "which of the members this node is",
        })?;
        let is_listed = cluster.members.contains_key(&NodeId(id));
        is_listed
            .then_some(NodeId(id))
            .ok_or(ConfigurationError::NotAMember(id))
    }

    /// This node's id and the directory of its journal, which need no name service.
    pub(crate) fn id_and_data(
        &self,
        cluster: &Cluster,
    ) -> Result<(NodeId, PathBuf), ConfigurationError> {
        let node = self.node(cluster)?;
        let data = self.data.clone().ok_or(ConfigurationError::Missing {
            setting: "data",
            give: "a directory for this node's journal",
        })?;
        Ok((node, data))
    }

    /// True if the address of `node` for datagrams is a host name.
    fn has_name(&self, node: NodeId) -> bool {
        let mut members = self.members.iter().flatten();
        members.any(|it| it.id == node.0 && is_named(&it.address))
    }

    fn public_keys(
        &self,
        members: &BTreeMap<NodeId, SocketAddr>,
    ) -> Result<BTreeMap<NodeId, PublicKey>, ConfigurationError> {
        let mut keys: BTreeMap<NodeId, PublicKey> = BTreeMap::new();
        for PublicKeyOf { id, key } in self.public_keys.as_deref().unwrap_or_default() {
            let node = NodeId(*id);
            if !members.contains_key(&node) {
                return Err(ConfigurationError::NotAMember(*id));
            }
            let key = key.parse::<PublicKey>();
            let key = key.map_err(|it| ConfigurationError::Key(KeyError::NotPublic(it.0)))?;
            if let Some((other, _)) = keys.iter().find(|(_, known)| **known == key) {
                return Err(ConfigurationError::DuplicatePublicKey(*other, node));
            }
            if keys.insert(node, key).is_some() {
                return Err(ConfigurationError::DuplicateId(*id));
            }
        }
        Ok(keys)
    }

    /// The members' addresses for clients, once the members themselves are validated.
    fn clients(&self, names: Names) -> Result<BTreeMap<NodeId, SocketAddr>, ConfigurationError> {
        let mut addresses: BTreeMap<NodeId, SocketAddr> = BTreeMap::new();
        for member in self.members.as_deref().unwrap_or_default() {
            let Some(clients) = &member.clients else {
                continue;
            };
            let node = NodeId(member.id);
            let at = address(&std::format!("the clients of {node}"), clients, names)?;
            distinct(&addresses, node, at)?;
            addresses.insert(node, at);
        }
        Ok(addresses)
    }

    fn members(
        &self,
        protocol: Profile,
        names: Names,
    ) -> Result<BTreeMap<NodeId, SocketAddr>, ConfigurationError> {
        let members = self.members.as_deref().unwrap_or_default();
        if members.is_empty() {
            return Err(ConfigurationError::Missing {
                setting: "members",
                give: "each member's id and address",
            });
        }
        let mut addresses: BTreeMap<NodeId, SocketAddr> = BTreeMap::new();
        let may_be_large = protocol.members_max as u64 > MEMBERS_MAX;
        let ids = if may_be_large {
            group::MEMBERS_MAX
        } else {
            MEMBERS_MAX
        };
        for member in members {
            if member.id >= ids {
                return Err(ConfigurationError::IdTooLarge(member.id, ids - 1));
            }
            let node = NodeId(member.id);
            let whose = node.to_string();
            let address = address(&whose, &member.address, names)?;
            if address.ip().is_unspecified() && address != UNRESOLVED {
                return Err(ConfigurationError::BadAddress {
                    whose,
                    address: member.address.clone(),
                });
            }
            distinct(&addresses, node, address)?;
            if addresses.insert(node, address).is_some() {
                return Err(ConfigurationError::DuplicateId(member.id));
            }
        }
        if let Some((last, _)) = addresses.range(NodeId(MEMBERS_MAX)..).next_back()
            && let Some(gap) = (0..last.0)
                .map(NodeId)
                .find(|it| !addresses.contains_key(it))
        {
            return Err(ConfigurationError::NotConsecutive(gap));
        }
        let has_ipv4 = addresses
            .values()
            .any(|at| at.is_ipv4() && *at != UNRESOLVED);
        if has_ipv4 && addresses.values().any(SocketAddr::is_ipv6) {
            return Err(ConfigurationError::MixedFamilies);
        }
        Ok(addresses)
    }
}

/// Checks that no other member has the address.
fn distinct(
    addresses: &BTreeMap<NodeId, SocketAddr>,
    node: NodeId,
    address: SocketAddr,
) -> Result<(), ConfigurationError> {
    let mut others = addresses.iter().filter(|(other, _)| **other != node);
    match others.find(|(_, at)| **at == address && address != UNRESOLVED) {
        Some((other, _)) => Err(ConfigurationError::DuplicateAddress {
            first: *other,
            second: node,
            address,
        }),
        None => Ok(()),
    }
}

/// The treatment of host names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    /// Each has the address [`UNRESOLVED`].
    Ignored,
    Resolved,
}

/// Validates addresses twice, to tell a wrong setting from a wrong answer of the name service.
fn with_names<T>(
    validate: impl Fn(Names) -> Result<T, ConfigurationError>,
) -> Result<T, ConfigurationError> {
    validate(Names::Ignored)?;
    validate(Names::Resolved).map_err(|error| ConfigurationError::AsResolved(Box::new(error)))
}

/// True if `address` is a host name with a port.
fn is_named(address: &str) -> bool {
    address.split_once(':').is_some_and(|(host, port)| {
        host.chars()
            .all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
            && host.contains(char::is_alphabetic)
            && port.parse::<std::num::NonZeroU16>().is_ok()
    })
}

/// Parses an address, or resolves a host name. Of several addresses the lowest is chosen, so that
/// all members choose the same one.
fn address(whose: &str, address: &str, names: Names) -> Result<SocketAddr, ConfigurationError> {
    if is_named(address) {
        let found = match names {
            Names::Ignored => None,
            Names::Resolved => address.to_socket_addrs().ok(),
        };
        return Ok(found.and_then(Iterator::min).unwrap_or(UNRESOLVED));
    }
    match address.parse::<SocketAddr>() {
        Ok(parsed) if parsed.port() != 0 => Ok(parsed),
        Ok(_) | Err(_) => Err(ConfigurationError::BadAddress {
            whose: whose.into(),
            address: address.into(),
        }),
    }
}
