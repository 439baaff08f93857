//! The commands of a transaction, and their execution on a key's current version.
//!
//! All commands of a transaction are executed in their order, and their effects become one version.
//! A command must take effect at most once, and two things could make it run twice.
//!
//! - **A second ballot.** A coordinator that is preempted after its proposal does not know whether
//!   another one has finished that proposal. The current version's [`Lineage`] (a summary of its
//!   ancestors) tells it: if that names the proposal, the commands have taken effect, with the
//!   replies that the coordinator has kept. If not, they are executed afresh. Only if the key has
//!   been deleted and collected meanwhile does the outcome stay unknown.
//! - **A second request.** A client that got no answer sends its command again, perhaps to another
//!   coordinator. If the command has a request id, it finds its reply among the lineage's
//!   *completion records*, each client's last command and its reply (RIFL: see [`kv::Records`]). A
//!   command whose record may have expired or been collected is refused as forgotten, unless a
//!   replica [still remembers](super::expired_request_ids) the record.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Lineage, Stamp, Transaction, Value, Version};
use crate::storage::expired_records::Expired;
use crate::values::kv::{self, Record, Reply, RequestId, Seen};
use quorate_machine::{CallId, Seq};

/// The command of one client request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Command {
    /// The client request to answer.
    pub call_id: CallId,
    /// The request id, if the client may send the command again.
    pub request_id: Option<RequestId>,
    /// The operation on the transaction's key.
    pub operation: kv::Operation,
}

/// A new version that a transaction has proposed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Proposal {
    /// The stamp of the version, which is the ballot in which it was first proposed.
    pub stamp: Stamp,
    /// The reply to each command, if this version is chosen.
    pub replies: Seq<Reply>,
}

/// The next step of a transaction, given the state of a majority.
pub(super) enum Next {
    /// Propose this version, and give these replies once it is chosen.
    Propose(Version, Seq<Reply>),
    /// Propose the current state as it is, and then give these replies.
    Keep(Seq<Reply>),
    /// One of the transaction's own proposals may have been chosen, deleted and collected.
    Unknown,
}

impl Transaction {
    /// Evaluates the commands against `current`, the newest version in a majority that has no
    /// unfinished proposal. `swept` is the latest stamp up to which any replica of that majority
    /// has collected tombstones.
    pub(super) fn next(
        &self,
        clients_max: u32,
        expired: &Expired,
        current: Option<&Version>,
        swept: Option<Stamp>,
    ) -> Next {
        let lineage = Lineage::after(current, swept);
        // A node runs one transaction of a key at a time. So no later version of this node can have
        // replaced one of these proposals in the lineage.
        let mut proposed = self.proposed.iter();
        match proposed.rfind(|own| lineage.may_include(own.stamp)) {
            Some(own) if lineage.names(own.stamp) => Next::Keep(own.replies.clone()),
            Some(_) => Next::Unknown,
            None => {
                let value = current.and_then(|version| version.value.clone());
                self.execute(clients_max, expired, value, lineage)
            }
        }
    }

    /// Executes the commands on a key with this value and this lineage.
    fn execute(
        &self,
        clients_max: u32,
        expired: &Expired,
        mut value: Value,
        mut lineage: Lineage,
    ) -> Next {
        let moment = self.ballot.moment();
        let mut replies = Seq::new();
        let mut records: Vec<(u64, Record)> = Vec::new();
        let mut has_changed = false;
        // New records join the others only at the end, since they may expire a record that a later
        // command of this transaction looks for. Two attempts of one command can share a ballot, so
        // each command looks among the new records too.
        let mut known = lineage.completions.clone();
        for command in &self.commands {
            let operation = &command.operation;
            let seen = command.request_id.map_or(Seen::Fresh, |request_id| {
                expired.look(&known, request_id, operation, moment)
            });
            replies.push(match seen {
                Seen::Done(reply) => reply.clone(),
                Seen::Conflict => Reply::Conflict,
                Seen::Forgotten => Reply::Forgotten,
                Seen::Fresh => {
                    let (next, reply) = operation.apply(value.as_ref());
                    has_changed |= next != value;
                    value = next;
                    if let Some(RequestId { client, serial, .. }) = command.request_id {
                        let record = Record {
                            serial,
                            digest: operation.digest(),
                            reply: reply.clone(),
                            moment,
                        };
                        known.insert(client, record.clone());
                        records.push((client, record));
                    }
                    reply
                }
            });
        }
        if !has_changed && records.is_empty() {
            return Next::Keep(replies);
        }
        for (client, record) in records {
            let completions = &mut lineage.completions;
            completions.record(client, record, clients_max as usize);
        }
        lineage.made.insert(self.ballot.writer, self.ballot.time);
        let version = Version {
            stamp: self.ballot,
            value,
            lineage: Some(Box::new(lineage)),
        };
        Next::Propose(version, replies)
    }

    /// True if the commands need a later ballot, because the key may have changed at `latest`.
    pub(super) fn is_too_early(&self, latest: Stamp) -> bool {
        // A version must be later than the one from which it is made. Completion records are dated
        // without the writer, so a record would not count as later than a change of the same time.
        let is_too_early = |command: &Command| match command.request_id {
            Some(_) => self.ballot.time <= latest.time,
            None => !command.operation.is_read() && self.ballot < latest,
        };
        self.commands.iter().any(is_too_early)
    }

    /// The request ids of the commands that have one.
    pub fn request_ids(&self) -> impl Iterator<Item = RequestId> {
        self.commands
            .iter()
            .filter_map(|command| command.request_id)
    }
}
