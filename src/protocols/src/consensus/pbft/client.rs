//! The client (§4.1). Every node is the client for the requests of its own application. It signs
//! each request, and believes a result only if f + 1 replicas report it.

use super::batching::is_too_large;
use super::keys::{Keys, Signed};
use super::statements::{Answer, Message, Request};
use super::{Call, Event, Pbft, Refusal, Timer, Waiting};
use quorate_machine::{CallId, Map, NodeId, Outbox, State};

impl<K: Keys> Pbft<K> {
    /// §4.1: a client signs its request, and sends it to the replica that it believes to be the
    /// primary.
    pub(super) fn submit(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        if let Some(refusal) = self.refusal(state, &call) {
            let call_id = call.call_id;
            return out.emit(Event::Refused { call_id, refusal });
        }
        let request = Request {
            request_id: call.request_id,
            operation: call.operation,
        };
        let request = self.keys.signed(self.me, request);
        Self::await_answers(state, call.call_id, request.clone(), out);
        if self.is_optimistic(&request) {
            return self.submit_read(state, request, out);
        }
        let primary = self.sizes.primary(state.volatile.client_view);
        self.forward(state, primary, request, out);
    }

    /// §4.1: a client waits for f + 1 equal replies with valid signatures from different replicas,
    /// because at least one of them comes from a correct replica.
    pub(super) fn on_answer(
        &self,
        state: &mut State<Self>,
        answer: Signed<Answer>,
        out: &mut Outbox<Self>,
    ) {
        let Some(call) = self.answered_call(state, answer.by, &answer.value) else {
            return;
        };
        if !self.keys.is_genuine(&answer) {
            return;
        }
        let reply = &answer.value.reply;
        call.answers.insert(answer.by, reply.clone());
        let equal = call.answers.values().filter(|other| *other == reply);
        if equal.count() >= self.sizes.honest {
            let call_id = call.call_id;
            Self::return_to_caller(state, call_id, answer.value, out);
        }
    }

    /// §4.1: a client that gets no replies in time sends its request to all replicas. They then
    /// start a view change if the primary does not get the request executed.
    pub(super) fn on_retry_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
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

    /// The reason to refuse a client request, if there is one.
    fn refusal(&self, state: &State<Self>, call: &Call) -> Option<Refusal> {
        let waiting = &state.volatile.waiting;
        // Each client has at most one request in progress, because a later request would supersede
        // the earlier one.
        let is_in_progress = waiting.contains_key(&call.request_id.client);
        if is_too_large(&call.operation) {
            Some(Refusal::TooLarge)
        } else if waiting.len() >= self.waiting_max || is_in_progress {
            Some(Refusal::Busy)
        } else {
            None
        }
    }

    /// Records a client request in progress. All such requests share one timer.
    fn await_answers(
        state: &mut State<Self>,
        call_id: CallId,
        request: Signed<Request>,
        out: &mut Outbox<Self>,
    ) {
        if state.volatile.waiting.is_empty() {
            out.set_timer(Timer::Retry);
        }
        let client = request.value.request_id.client;
        let call = Waiting {
            call_id,
            request,
            answers: Map::default(),
            readings: Map::default(),
        };
        state.volatile.waiting.insert(client, call);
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

    /// Returns the client request in progress that `answer` is for, provided that `by` is a
    /// replica.
    pub(super) fn answered_call<'a>(
        &self,
        state: &'a mut State<Self>,
        by: NodeId,
        answer: &Answer,
    ) -> Option<&'a mut Waiting> {
        let call = state.volatile.waiting.get_mut(&answer.request_id.client)?;
        let request = &call.request.value;
        let is_ours = answer.client == self.me
            && answer.request_id == request.request_id
            && answer.of == request.operation.digest();
        (is_ours && self.is_replica(by)).then_some(call)
    }

    /// Ends a client request with the answer that enough replicas have given. §4.1: the view in
    /// that answer tells the client the current primary.
    #[track_caller]
    pub(super) fn return_to_caller(
        state: &mut State<Self>,
        call_id: CallId,
        answer: Answer,
        out: &mut Outbox<Self>,
    ) {
        state.volatile.waiting.remove(&answer.request_id.client);
        state.volatile.client_view = answer.view;
        if state.volatile.waiting.is_empty() {
            out.cancel_timer(Timer::Retry);
        }
        let reply = answer.reply;
        out.emit(Event::Replied { call_id, reply });
    }
}
