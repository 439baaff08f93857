//! Request ids, by which a repeated command takes effect once.
//!
//! ```text
//! REQUESTID visits           -> ID      Any ready member issues an id, and keeps nothing.
//! ONCE ID INCR visits        -> 1       The store records the reply under the id.
//! ONCE ID INCR visits        -> 1       On any connection, this finds the record.
//! ```
//!
//! An id names one command and travels with it. The stores keep
//! [completion records](quorate_protocols::values::kv::Records) for *clients* that number their
//! commands, and each id is such a client, with a single command. So two connections can never
//! continue from the same id, and nothing about an id depends on a connection.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::calls::Calls;
use super::commands::{Answer, Command};
use crate::ParseError;
use quorate_machine::{CallId, NodeId, State};
use quorate_protocols::values::kv::{Operation, Record, Records, RequestId};

/// The capability to recognise a repeated command by its request id, so that it takes effect once.
pub trait RequestIds<M: Calls> {
    /// The position that the store has reached as far as this member knows, for a new request id.
    /// It may be a log index or a time.
    fn position(&self, state: &State<M>) -> u64;

    /// True if the member reads the key before it issues an id. A member that has just been cut off
    /// still counts as ready. Its position may be so old that the id is forgotten at once, and in
    /// PBFT no other member would execute the id's command.
    fn reads_first(&self) -> bool {
        true
    }

    /// Translates a command with a request id into a call, as [`Calls::call`] does for any other.
    /// The store must record the reply even if the command only reads.
    ///
    /// # Errors
    ///
    /// The answer, if no call is needed to give it.
    fn call_once(
        &self,
        call_id: CallId,
        id: IssuedId,
        state: &State<M>,
        command: Command,
    ) -> Result<M::Call, Answer>;

    /// Returns the request ids that this member remembers. A command counts as executed if a quorum
    /// of members holds its record.
    fn remembered(&self, state: &State<M>) -> Vec<RememberedRequest>;
}

/// A request id as a member issues it to a client. As text, it is its five fields in hexadecimal,
/// joined by `-`.
///
/// ```
/// use quorate_server::served::IssuedId;
///
/// let id: IssuedId = "9f2c41d07be3a655-2a-1-0-7d1c90e4".parse()?;
/// assert_eq!(id.request_id().since, 42);
/// assert_eq!(id.to_string(), "9f2c41d07be3a655-2a-1-0-7d1c90e4");
/// # Ok::<(), quorate_server::ParseError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IssuedId {
    /// The number under which the store records the reply. It is random, because whoever could
    /// guess it could use it up.
    pub client: u64,
    /// The [position](RequestIds::position) of the store when the id was issued.
    pub since: u64,
    /// The member that issued the id.
    pub issuer: NodeId,
    /// A checksum of the command's key, or 0 if the id is good for any key. A store that keeps its
    /// records with each key could not notice that an id was used for another one.
    pub key: u32,
    /// A checksum of the cluster. No other cluster executes a command with this id.
    pub cluster: u32,
}

impl IssuedId {
    /// A new id with these checksums, which a member has yet to complete.
    pub(crate) fn draft(client: u64, cluster: u32, key: u32) -> Self {
        Self {
            client,
            since: 0,
            issuer: NodeId(0),
            key,
            cluster,
        }
    }

    /// The id as the store knows it.
    pub fn request_id(self) -> RequestId {
        RequestId {
            client: self.client,
            serial: 1,
            since: self.since,
        }
    }
}

impl fmt::Display for IssuedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            client,
            since,
            issuer: NodeId(issuer),
            key,
            cluster,
        } = self;
        write!(f, "{client:x}-{since:x}-{issuer:x}-{key:x}-{cluster:x}")
    }
}

impl FromStr for IssuedId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let parts = text.split('-').map(|it| u64::from_str_radix(it, 16).ok());
        let parts: Option<Vec<u64>> = parts.collect();
        let Some(&[client, since, issuer, key, cluster]) = parts.as_deref() else {
            return Err(ParseError::RequestId);
        };
        Ok(Self {
            client,
            since,
            issuer: NodeId(issuer),
            key: key.try_into().or(Err(ParseError::RequestId))?,
            cluster: cluster.try_into().or(Err(ParseError::RequestId))?,
        })
    }
}

/// The source of request ids for commands that come without one. A member of Raft or PBFT may send
/// such a command several times itself. These ids never leave the cluster, so one client number
/// serves a whole series of commands, and takes only one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serials {
    client: u64,
    last: u64,
}

impl Serials {
    /// A series under a client number that no other has.
    pub(super) fn new(client: u64) -> Self {
        Self { client, last: 0 }
    }

    /// The id of the next command. `since` is the position that the store has reached.
    pub(super) fn next(&mut self, since: u64) -> RequestId {
        self.last += 1;
        RequestId {
            client: self.client,
            serial: self.last,
            since,
        }
    }
}

/// A client's last command, as one member remembers it. `quorate export` receives these values
/// from running members, so the order of the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RememberedRequest {
    /// The client that sent the command, as the command's request id names it.
    pub client: u64,
    /// The record of the command, with its serial number and its reply.
    pub record: Record,
}

/// The request ids in `records`.
pub(super) fn remembered(records: &Records<u64>) -> Vec<RememberedRequest> {
    records
        .range(..)
        .map(|(client, last)| RememberedRequest {
            client: *client,
            record: last.clone(),
        })
        .collect()
}

/// Makes a batch go through the log even if it only reads, so that its reply is recorded.
pub(super) fn logged(mut operation: Operation) -> Operation {
    if let Operation::Batch(batch) = &mut operation {
        batch.is_logged = true;
    }
    operation
}
