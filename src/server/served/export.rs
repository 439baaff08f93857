//! Access to all the data of a store: page by page, or as a whole keyspace.

use std::ops::Bound;

use quorate_machine::{Element, Machine, Map, State};
use quorate_protocols::consensus::raft::EncodingError;
use quorate_protocols::values::keyspace::Keyspace;
use quorate_protocols::values::wall_clock::{Proposal, Witnesses};

use super::request_ids::RememberedRequest;

/// The maximum number of keys in one page of an export.
const PAGE_KEYS: usize = 48;

/// The capability of a replicated key-value store to list its keys, so that `quorate export` can
/// read each as a client would. A protocol with [`FullCopy`] does not need it.
pub trait Export<M: Machine> {
    /// Returns one page of the stored keys from `start` on, in sorted order. It may include deleted
    /// keys.
    fn keys(&self, state: &State<M>, start: Bound<String>) -> Vec<String>;
}

/// The capability of a protocol in which each member has all data.
pub trait FullCopy<M: Machine> {
    /// The data that this member has, as the keys of an export.
    ///
    /// # Errors
    ///
    /// If no cluster could import it.
    fn export(&self, state: &State<M>) -> Result<Keyspace, EncodingError>;

    /// Recovers the data on one disk, for a cluster that has lost its quorum permanently.
    ///
    /// # Errors
    ///
    /// If this program cannot read the data, or no cluster could import it.
    fn salvage(&self, durable: M::Durable) -> Result<Salvaged, SalvageError>;
}

/// The reason why the data on a disk cannot be exported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SalvageError {
    /// This program cannot decode or execute what the disk holds.
    #[error("{advice}")]
    Unreadable {
        /// The application's explanation, which says what to do.
        advice: String,
    },
    /// The state was recovered, but no cluster could import it.
    #[error(transparent)]
    Unencodable(#[from] EncodingError),
}

/// The capability of a protocol that executes transactions on a replicated [`Keyspace`].
///
/// The server measures the keyspace itself. Keys expire by the timestamps of the
/// transactions, so the members of such a protocol also compare their clocks.
pub trait Transactions<M: Machine> {
    /// The keyspace, with the transactions that this member has executed.
    fn keyspace<'a>(&self, state: &'a State<M>) -> &'a Keyspace;

    /// The members with which this one compares its clock.
    fn clock_witnesses(&self, state: &State<M>) -> Witnesses;

    /// The latest timestamp among the requests that the machine has accepted but not executed yet.
    /// If the clocks are set back to well before it, the server restarts the machine, which would
    /// otherwise keep waiting for that request.
    fn latest_awaited_time(&self, _: &State<M>) -> Option<u64> {
        None
    }

    /// The timestamp that a message would put into the log, for protocols in which the sender may
    /// be Byzantine. The server drops the message if the timestamp is too far in the future.
    fn proposal(&self, _: &State<M>, _: &M::Message) -> Option<Proposal> {
        None
    }
}

/// The content of one disk.
#[derive(Debug)]
pub struct Salvaged {
    /// The keys, with their values and deadlines.
    pub keyspace: Keyspace,
    /// The request ids that the member remembers.
    pub requests: Vec<RememberedRequest>,
    /// A description of how far the disk's log goes, by which the operator chooses among several
    /// disks.
    pub position: String,
}

/// One page of the keys of `map`, for [`Export::keys`].
pub(super) fn page_of_keys<V: Element>(map: &Map<String, V>, start: Bound<String>) -> Vec<String> {
    let page = map.range((start, Bound::Unbounded)).take(PAGE_KEYS);
    page.map(|(key, _)| key.clone()).collect()
}
