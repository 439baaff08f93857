//! Batches, and the limits on the size of requests.
//!
//! The paper orders one request at a time, and only mentions that a busy primary may order several
//! as a group (§4.2). Here the primary has at most [`Pbft::orders_max`] batches in flight. The
//! requests that arrive meanwhile form the next batch, so batches grow with the load, and no
//! request waits for a timer.

use alloc::vec::Vec;

use super::durable::Durable;
use super::keys::{Keys, Signed};
use super::service::client;
use super::statements::{Batch, Request, Sequence};
use super::{OPERATION_BYTES_MAX, Pbft};
use crate::values::kv::Operation;
use quorate_machine::State;

impl<K: Keys> Pbft<K> {
    /// Returns the batch that the primary assigns to `sequence`. Returns `None` if no request waits
    /// to be ordered, or if earlier batches have to be executed first.
    pub(super) fn next_batch(&self, state: &State<Self>, sequence: Sequence) -> Option<Batch> {
        let executed = state.durable.service.executed;
        if sequence.0 > executed.0.saturating_add(self.orders_max) {
            return None; // Pending requests form one batch when earlier ones are executed.
        }
        let in_flight = self.batches_in_flight(&state.durable);
        let batch = self.fill_batch(state, &in_flight);
        if batch.0.is_empty() {
            return None;
        }
        let flight_bytes: usize = in_flight.iter().map(|batch| batch.bytes()).sum();
        if flight_bytes > 0 && flight_bytes + batch.bytes() > self.flight_bytes_max {
            return None; // Votes would queue behind the batches until the backups time out.
        }
        Some(batch)
    }

    /// The batches that are ordered and not yet executed.
    ///
    /// A request in an executed batch can still be pending, if its id named a sequence number that
    /// had not been reached, and its session has expired. Backups then wait for that request to be
    /// ordered again.
    fn batches_in_flight<'a>(&self, durable: &'a Durable) -> Vec<&'a Batch> {
        let slots = durable.slots.range(durable.service.executed.next()..);
        slots
            .filter_map(|(_, slot)| self.batch(durable, &slot.digest))
            .collect()
    }

    /// Takes the oldest pending requests that are not in flight, as many as fit into a batch.
    fn fill_batch(&self, state: &State<Self>, in_flight: &[&Batch]) -> Batch {
        let is_ordered =
            |request: &Signed<Request>| in_flight.iter().any(|batch| batch.0.contains(request));
        let unordered = state
            .volatile
            .queue()
            .filter(|request| !is_ordered(request) && !state.durable.service.is_done(request));
        let mut requests = Vec::new();
        let mut bytes = 0;
        for request in unordered.take(self.batch_requests_max as usize) {
            bytes += request.value.operation.bytes();
            // The first request is always taken, or one above the limit could never be ordered.
            if !requests.is_empty() && bytes > self.batch_bytes_max {
                break;
            }
            requests.push(request.clone());
        }
        Batch(requests)
    }

    /// True if the batch respects the size limits, has at most one request per client, and all
    /// signatures are valid.
    pub(super) fn is_well_formed(&self, batch: &Batch) -> bool {
        let is_alone = matches!(&batch.0[..], [one] if !is_too_large(&one.value.operation));
        if batch.0.len() > self.batch_requests_max as usize
            || !is_alone && batch.bytes() > self.batch_bytes_max
        {
            return false;
        }
        let mut clients: Vec<_> = batch.0.iter().map(client).collect();
        clients.sort_unstable();
        clients.dedup();
        clients.len() == batch.0.len()
            && batch.0.iter().all(|request| self.keys.is_genuine(request))
    }
}

/// True if the operation exceeds the size that replicas accept.
pub(super) fn is_too_large(operation: &Operation) -> bool {
    operation.bytes() > OPERATION_BYTES_MAX
}
