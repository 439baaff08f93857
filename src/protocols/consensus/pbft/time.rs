//! Requests that carry the time of a clock, so that keys can expire.
//!
//! A client's node writes its time into a request, and all replicas execute the request with that
//! time. A Byzantine node could write any time. The machine reads no clock, so it cannot check a
//! time itself. The functions here tell its host which times to compare with its clock.

use super::keys::{Keys, Signed};
use super::statements::{Message, Request};
use super::{Pbft, Volatile};
use quorate_machine::State;
use quorate_values::kv::Operation;
use quorate_values::wall_clock::{Proposal, Witnesses};

impl<K: Keys> Pbft<K> {
    /// The replicas with which this one [compares its clock](quorate_values::wall_clock).
    pub fn clock_witnesses(&self) -> Witnesses {
        Witnesses {
            others: self.sizes.replicas.difference(self.me.into()),
            needed: self.sizes.honest - 1,
        }
    }

    /// The time that a message would put into the log, if any. The machine reads no clock, so its
    /// host has to drop the messages that [are not admitted].
    ///
    /// Only `PrePrepare` and `Request` carry requests to the log. A new view names batches by
    /// their digests, and only those that correct replicas have accepted before.
    ///
    /// [are not admitted]: quorate_values::wall_clock::Comparison::admits
    pub fn proposal(&self, state: &State<Self>, message: &Message) -> Option<Proposal> {
        if let Message::PrePrepare { batch, .. } = message {
            return batch
                .0
                .iter()
                .filter_map(time_of)
                .max()
                .map(Proposal::Ordered);
        }
        let Message::Request(request) = message else {
            return None;
        };
        if self.is_primary(&state.durable) {
            time_of(request).map(Proposal::ToPrimary)
        } else {
            time_of(request).map(Proposal::ToBackup)
        }
    }
}

impl Volatile {
    /// The latest time in the requests that this node waits for, as a replica or as a client.
    ///
    /// After the clocks are set back, the replicas may no longer admit that time. The host must
    /// then restart the machine, which would otherwise depose each primary in turn.
    pub fn latest_awaited_time(&self) -> Option<u64> {
        let own = self.waiting.values().map(|call| &call.request);
        self.pending.values().chain(own).filter_map(time_of).max()
    }
}

/// The time that a request would put into the log, if any.
fn time_of(request: &Signed<Request>) -> Option<u64> {
    let Operation::Batch(batch) = &request.value.operation else {
        return None;
    };
    batch.trusted_time()
}
