//! The client side of PBFT. An ordered request needs f + 1 matching replies (§4.1), and an
//! optimistic read needs a quorum of matching replies (§5.1).

use super::durable::{Durable, client};
use super::keys::{Keys, Signed};
use super::statements::{Answer, Message, Reading, Request};
use super::{Call, Event, Pbft, Reads, Refusal, Timer, Waiting, is_too_large};

use quorate_machine::{Map, NodeId, Outbox, State};

impl<K: Keys> Pbft<K> {
    /// Starts a call, unless it has to be refused. An ordered request goes to the primary (§4.1),
    /// and an optimistic read goes to all replicas (§5.1).
    pub(super) fn submit(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let Call {
            call_id,
            request_id,
            operation,
        } = call;
        let waiting = &state.volatile.waiting;
        let refusal = if is_too_large(&operation) {
            Some(Refusal::TooLarge)
        } else if self.waiting_max <= waiting.len() || waiting.contains_key(&request_id.client) {
            // Each client has at most one request in progress, because a later request would
            // supersede the earlier one.
            Some(Refusal::Busy)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            return out.emit(Event::Refused { call_id, refusal });
        }
        let request = Request {
            request_id,
            operation,
        };
        let request = self.keys.signed(self.me, request);
        if waiting.is_empty() {
            out.set_timer(Timer::Retry);
        }
        let call = Waiting {
            call_id,
            request: request.clone(),
            answers: Map::default(),
            readings: Map::default(),
        };
        state.volatile.waiting.insert(request_id.client, call);
        if self.reads == Reads::Optimistic && is_read(&request) {
            out.broadcast(self.others(), &Message::Read(request.clone()));
            if self.is_replica(self.me) {
                self.on_read(state, request, out);
            }
            return;
        }
        let primary = self.sizes.primary(state.volatile.client_view);
        self.forward(state, primary, request, out);
    }

    /// Sends a request to a replica, which may be this node.
    fn forward(
        &self,
        state: &mut State<Self>,
        to: NodeId,
        request: Signed<Request>,
        out: &mut Outbox<Self>,
    ) {
        if to == self.me {
            self.on_request(state, self.me, request, out);
        } else {
            out.send(to, Message::Request(request));
        }
    }

    /// Sends each unanswered request to all replicas (§4.1). They then start a view change if the
    /// primary does not get the request executed in time.
    pub(super) fn retry(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let before = self.progress(state);
        let waiting = state.volatile.waiting.clone();
        for call in waiting.values() {
            for replica in self.sizes.replicas {
                self.forward(state, replica, call.request.clone(), out);
            }
        }
        self.update_timers(&before, state, out);
        if !state.volatile.waiting.is_empty() {
            out.set_timer(Timer::Retry);
        }
    }

    /// Counts a replica's answer. The call returns once f + 1 answers match, because at least one
    /// of them comes from a correct replica (§4.1).
    pub(super) fn on_answer(
        &self,
        state: &mut State<Self>,
        answer: Signed<Answer>,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_expected(state, answer.by, &answer.value) || !self.keys.is_genuine(&answer) {
            return;
        }
        let Signed { by, value, .. } = answer;
        if let Some(call) = state.volatile.waiting.get_mut(&value.request_id.client) {
            call.answers.insert(by, value.reply.clone());
            let equal = call.answers.values().filter(|other| **other == value.reply);
            if self.sizes.honest <= equal.count() {
                Self::return_to_caller(state, value, out);
            }
        }
    }

    /// Counts a replica's answer to an optimistic read. The call returns once a quorum of answers
    /// match, because that quorum contains a correct replica that has executed every request that
    /// was answered before the read (§5.1).
    pub(super) fn on_reading(
        &self,
        state: &mut State<Self>,
        reading: Signed<Reading>,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_expected(state, reading.by, &reading.value.0) || !self.keys.is_genuine(&reading)
        {
            return;
        }
        let by = reading.by;
        let value = reading.value.0;
        if let Some(call) = state.volatile.waiting.get_mut(&value.request_id.client) {
            if !is_read(&call.request) {
                return; // Only reads may be answered without an order.
            }
            call.readings.insert(by, value.reply.clone());
            let equal = call
                .readings
                .values()
                .filter(|other| **other == value.reply);
            if self.sizes.readings <= equal.count() {
                Self::return_to_caller(state, value, out);
            }
        }
    }

    /// True if `by` is a replica, and `answer` is for a request that this node still waits for.
    fn is_expected(&self, state: &State<Self>, by: NodeId, answer: &Answer) -> bool {
        let call = state.volatile.waiting.get(&answer.request_id.client);
        let is_ours = call.is_some_and(|call| {
            let Request {
                request_id,
                operation,
            } = &call.request.value;
            answer.client == self.me
                && answer.request_id == *request_id
                && answer.of == operation.digest()
        });
        is_ours && self.is_replica(by)
    }

    /// Answers the caller.
    fn return_to_caller(state: &mut State<Self>, answer: Answer, out: &mut Outbox<Self>) {
        let Some(call) = state.volatile.waiting.remove(&answer.request_id.client) else {
            return;
        };
        state.volatile.client_view = answer.view;
        if state.volatile.waiting.is_empty() {
            out.cancel_timer(Timer::Retry);
        }
        let call_id = call.call_id;
        let reply = answer.reply;
        out.emit(Event::Replied { call_id, reply });
    }

    /// Handles an optimistic read, which a replica answers without ordering it (§5.1).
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
        prepared.unwrap_or_default().max(durable.low()) <= durable.service.executed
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
        let reply = state.durable.service.values.read(operation);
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
