//! Read-only requests (§5.1), which this code calls *optimistic reads*: see [`Reads`].
//!
//! The client asks all replicas, and needs a quorum of equal answers. A replica answers once it has
//! executed everything that it has prepared. This wait takes the place of the paper's tentative
//! execution, and works because every answered write was prepared by a quorum. Without the wait, a
//! read could be older than a write that f + 1 replicas had answered (see the model
//! `pbft/reads-at-once`).
//!
//! If no quorum agrees, the client's retry has the read ordered, so a read is as live as a write.
//! Berger, Reiser and Bessani describe what fails otherwise, in *Making Reads in BFT State Machine
//! Replication Fast, Linearizable, and Live*, SRDS 2021.

use super::batching::is_too_large;
use super::durable::Durable;
use super::keys::{Keys, Signed};
use super::service::client;
use super::statements::{Answer, Message, Reading, Request};
use super::{Pbft, Reads};
use quorate_machine::{Outbox, State};

/// The client's side.
impl<K: Keys> Pbft<K> {
    /// True if this node first tries the request as a read that is not ordered.
    pub(super) fn is_optimistic(&self, request: &Signed<Request>) -> bool {
        self.reads == Reads::Optimistic && is_read(request)
    }

    /// §5.1: a client multicasts a read-only request to all replicas.
    pub(super) fn submit_read(
        &self,
        state: &mut State<Self>,
        request: Signed<Request>,
        out: &mut Outbox<Self>,
    ) {
        out.broadcast(self.others(), &Message::Read(request.clone()));
        if self.is_replica(self.me) {
            self.on_read(state, request, out);
        }
    }

    /// §5.1: a client waits for 2f + 1 equal replies. That quorum contains a correct replica that
    /// has executed every request that was answered before the read.
    pub(super) fn on_reading(
        &self,
        state: &mut State<Self>,
        reading: Signed<Reading>,
        out: &mut Outbox<Self>,
    ) {
        let Some(call) = self.answered_call(state, reading.by, &reading.value.0) else {
            return;
        };
        if !self.keys.is_genuine(&reading) {
            return;
        }
        if !is_read(&call.request) {
            return; // Only reads may be answered without an order.
        }
        let Reading(answer) = reading.value;
        call.readings.insert(reading.by, answer.reply.clone());
        let replies = call.readings.values();
        let equal = replies.filter(|other| **other == answer.reply);
        if equal.count() >= self.sizes.readings {
            let call_id = call.call_id;
            Self::return_to_caller(state, call_id, answer, out);
        }
    }
}

/// The replica's side.
impl<K: Keys> Pbft<K> {
    /// §5.1: a replica answers a read-only request from its state, without ordering it.
    pub(super) fn on_read(
        &self,
        state: &mut State<Self>,
        request: Signed<Request>,
        out: &mut Outbox<Self>,
    ) {
        if !is_read(&request) || is_too_large(&request.value.operation) {
            return;
        }
        if !self.keys.is_genuine(&request) {
            return;
        }
        if Self::is_settled(&state.durable) {
            return self.read(state, request, out);
        }
        // The read has to wait. A replica replies only "after all requests reflected in its
        // tentative state have committed" (§5.1).
        let reads = &mut state.volatile.reads;
        if reads.len() < self.pending_max || reads.contains_key(&client(&request)) {
            reads.insert(client(&request), request);
        }
    }

    /// True if this replica has executed everything that it has prepared, and has reached the
    /// stable checkpoint.
    fn is_settled(durable: &Durable) -> bool {
        let prepared = durable.certificates.last().map(|(sequence, _)| *sequence);
        durable.service.executed >= prepared.unwrap_or_default().max(durable.low())
    }

    /// Answers the reads that waited for execution.
    pub(super) fn answer_reads(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if state.volatile.reads.is_empty() || !Self::is_settled(&state.durable) {
            return;
        }
        let reads = core::mem::take(&mut state.volatile.reads);
        for request in reads.values() {
            self.read(state, request.clone(), out);
        }
    }

    /// Answers a read from the current state.
    fn read(&self, state: &mut State<Self>, request: Signed<Request>, out: &mut Outbox<Self>) {
        let operation = &request.value.operation;
        let (_, reply) = operation.apply(state.durable.service.values.get(operation.key()));
        let reading = Reading(Answer {
            view: state.durable.view,
            client: request.by,
            request_id: request.value.request_id,
            of: operation.digest(),
            reply,
        });
        let reading = self.keys.signed(self.me, reading);
        if request.by == self.me {
            self.on_reading(state, reading, out);
        } else {
            out.send(request.by, Message::Reading(reading));
        }
    }
}

/// True if the request cannot change any state.
fn is_read(request: &Signed<Request>) -> bool {
    request.value.operation.is_read()
}
