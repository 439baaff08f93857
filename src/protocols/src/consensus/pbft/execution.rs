//! The execution of committed batches, and the answers to their clients (§4.2).

use alloc::vec::Vec;

use super::durable::{Durable, Stage};
use super::keys::{Keys, Signed};
use super::service::client;
use super::statements::{Answer, Batch, Message, Request, Sequence};
use super::{Event, Pbft};
use quorate_machine::{Outbox, State};

impl<K: Keys> Pbft<K> {
    /// §4.2: a replica executes a committed batch once it has executed all lower sequence numbers.
    pub(super) fn execute(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let before = state.durable.service.executed;
        while let Some((sequence, batch)) = self.ready(&state.durable) {
            self.execute_batch(state, sequence, batch, out);
            self.take_checkpoint(state, out);
            debug_assert!(
                state.durable.service.executed >= sequence,
                "each round executes a batch, so this loop ends"
            );
        }
        Self::abandon_obsolete_transfer(state);
        self.answer_reads(state, out);
        if state.durable.service.executed > before {
            self.resume_ordering(state, out);
        }
    }

    /// The next batch to execute, if it is committed.
    fn ready(&self, durable: &Durable) -> Option<(Sequence, Batch)> {
        let next = durable.service.executed.next();
        let slot = durable.slots.get(&next)?;
        if slot.stage != Stage::Committed {
            return None;
        }
        Some((next, self.batch(durable, &slot.digest)?.clone()))
    }

    /// §4.2: executes the requests of one batch, and replies to their clients.
    fn execute_batch(
        &self,
        state: &mut State<Self>,
        sequence: Sequence,
        batch: Batch,
        out: &mut Outbox<Self>,
    ) {
        state.durable.service.executed = sequence;
        // The view works, so its timeout returns to the shortest value (§4.5.2).
        state.volatile.failed_views = 0;
        let mut effective = Vec::new();
        for request in &batch.0 {
            if state.durable.service.execute(request, self.clients_max) {
                effective.push((client(request), request.value.request_id.serial));
            }
            self.answer(state, request, out);
        }
        state.volatile.drop_done_requests(&state.durable.service);
        out.emit(Event::Executed {
            sequence,
            batch,
            effective,
        });
    }

    /// §4.1: sends ⟨REPLY, v, t, c, i, r⟩ to the client of an executed request.
    pub(super) fn answer(
        &self,
        state: &mut State<Self>,
        request: &Signed<Request>,
        out: &mut Outbox<Self>,
    ) {
        let Some(reply) = state.durable.service.reply(request) else {
            return; // Callers pass requests that are done.
        };
        let answer = Answer {
            view: state.durable.view,
            client: request.by,
            request_id: request.value.request_id,
            of: request.value.operation.digest(),
            reply,
        };
        let answer = self.keys.signed(self.me, answer);
        if request.by == self.me {
            self.on_answer(state, answer, out);
        } else {
            out.send(request.by, Message::Answer(answer));
        }
    }
}
