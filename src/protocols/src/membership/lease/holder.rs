//! The holder of a lease. It measures each *term* (the duration of a lease) from before it sent the
//! request, and stops relying on the lease before the granting node, the *authority*, ends the
//! term.

use alloc::vec::Vec;

use super::{
    Deserialize, Epoch, Event, Lease, Message, Outbox, Outcome, RequestId, Serialize, State,
    String, Timer, VALUE_BYTES_MAX, done,
};
use quorate_machine::CallId;

/// A holder's state. A crash loses this state, and so the node no longer holds the lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Holder {
    /// The number of requests since boot.
    pub requests: u64,
    /// The [`Acquire`](super::Call::Acquire) call in progress, if any.
    pub acquiring: Option<Acquiring>,
    /// The lease that the node holds.
    pub holding: Option<Holding>,
}

/// A client request that is waiting to acquire the lease.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Acquiring {
    pub call_id: CallId,
    /// The number of further requests that may be sent to the authority for this `Call`.
    pub attempts: u32,
    /// The number of the outstanding request, whose term is being timed. `None` while the client
    /// request waits before it asks again.
    pub number: Option<u64>,
}

/// A lease, while the node holds it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Holding {
    /// The fencing token of the lease.
    pub epoch: Epoch,
    /// The number of the request that began the current term.
    pub number: u64,
    /// The [`Renew`](super::Call::Renew) call in progress, if any.
    pub renewing: Option<Renewing>,
    /// The number of writes begun under this lease, which is also the number of the latest write.
    pub writes: u64,
    /// The latest write, until the resource answers it.
    pub writing: Option<Writing>,
}

/// A client request that is waiting for a renewal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Renewing {
    pub call_id: CallId,
    /// The number of the request that asks for the renewal.
    pub number: u64,
}

/// A client request that is waiting for the resource to answer a write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Writing {
    pub call_id: CallId,
    pub value: String,
}

impl Holder {
    /// True if this part of the state satisfies its invariant.
    pub(super) fn holds(&self) -> bool {
        let is_made = |number: u64| (1..=self.requests).contains(&number);
        let acquiring = self.acquiring.as_ref();
        let holding = self.holding.as_ref();
        !(acquiring.is_some() && holding.is_some())
            && acquiring.is_none_or(|acquiring| acquiring.number.is_none_or(is_made))
            && holding.is_none_or(|holding| {
                let renewing = holding.renewing.as_ref();
                is_made(holding.number)
                    && renewing.is_none_or(|renewing| {
                        is_made(renewing.number) && renewing.number > holding.number
                    })
                    && (holding.writing.is_none() || holding.writes > 0)
            })
    }
}

impl Lease {
    /// Starts acquiring the lease, or returns the reason to refuse the client request.
    pub(super) fn acquire(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        out: &mut Outbox<Self>,
    ) -> Result<(), Outcome> {
        if state.volatile.acquiring.is_some() || state.volatile.holding.is_some() {
            return Err(Outcome::Busy);
        }
        state.volatile.acquiring = Some(Acquiring {
            call_id,
            attempts: self.attempts.saturating_sub(1),
            number: None,
        });
        self.request_lease(state, out);
        Ok(())
    }

    /// Asks for the lease with a new request id. A grant of an earlier request must not be taken
    /// for a grant of this one, because its term began earlier.
    fn request_lease(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let request = Self::begin_term(state, out);
        let Some(acquiring) = &mut state.volatile.acquiring else {
            return;
        };
        acquiring.number = Some(request.number);
        let renews = None;
        out.set_timer(Timer::Retry);
        out.send(self.authority, Message::Request { request, renews });
    }

    /// Creates a request id and starts the timer for its term. The timer starts before the request
    /// is sent, so the holder's term cannot begin later than the authority's.
    fn begin_term(state: &mut State<Self>, out: &mut Outbox<Self>) -> RequestId {
        state.volatile.requests = state.volatile.requests.saturating_add(1);
        let request = request_id(state, state.volatile.requests);
        out.set_timer(Timer::Stop(request.number));
        out.emit(Event::Requested { request });
        request
    }

    /// Starts renewing the lease, or returns the reason to refuse the client request.
    pub(super) fn renew(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        out: &mut Outbox<Self>,
    ) -> Result<(), Outcome> {
        match &state.volatile.holding {
            None => return Err(Outcome::NotHolding),
            Some(holding) if holding.renewing.is_some() => return Err(Outcome::Busy),
            Some(_) => {}
        }
        let request = Self::begin_term(state, out);
        if let Some(holding) = &mut state.volatile.holding {
            let number = request.number;
            holding.renewing = Some(Renewing { call_id, number });
            let renews = Some(holding.epoch);
            out.set_timer(Timer::Retry);
            out.send(self.authority, Message::Request { request, renews });
        }
        Ok(())
    }

    /// Starts a write, or returns the reason to refuse the client request.
    pub(super) fn write(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        value: String,
        out: &mut Outbox<Self>,
    ) -> Result<(), Outcome> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(Outcome::TooLong);
        }
        let Some(holding) = &mut state.volatile.holding else {
            return Err(Outcome::NotHolding);
        };
        if holding.writing.is_some() {
            return Err(Outcome::Busy);
        }
        holding.writes = holding.writes.saturating_add(1);
        let write = Message::Write {
            epoch: holding.epoch,
            number: holding.writes,
            value: value.clone(),
        };
        holding.writing = Some(Writing { call_id, value });
        out.set_timer(Timer::Retry);
        out.send(self.resource, write);
        Ok(())
    }
}

impl Lease {
    /// Takes up a granted lease or renewal, unless the holder has stopped waiting for that request.
    pub(super) fn on_granted(
        state: &mut State<Self>,
        request: RequestId,
        epoch: Epoch,
        out: &mut Outbox<Self>,
    ) {
        if request.incarnation != state.durable.incarnation {
            return; // Addressed to an earlier incarnation.
        }
        let number = Some(request.number);
        let acquiring = state.volatile.acquiring.as_ref();
        if let Some(acquiring) = acquiring.filter(|acquiring| acquiring.number == number) {
            out.emit(Event::Held { request, epoch });
            out.emit(done(acquiring.call_id, Outcome::Acquired(epoch)));
            state.volatile.acquiring = None;
            state.volatile.holding = Some(Holding {
                epoch,
                number: request.number,
                renewing: None,
                writes: 0,
                writing: None,
            });
            cancel_idle_retry(state, out);
            return;
        }
        let Some(holding) = &mut state.volatile.holding else {
            return; // The request was abandoned, and its term may be over.
        };
        if epoch != holding.epoch {
            return; // A correct authority never changes the token in a renewal.
        }
        let renewing = holding.renewing.take_if(|one| Some(one.number) == number);
        if let Some(Renewing { call_id, number }) = renewing {
            let before = core::mem::replace(&mut holding.number, number);
            out.emit(Event::Held { request, epoch });
            out.cancel_timer(Timer::Stop(before));
            let request = request_id(state, before);
            out.emit(Event::Stopped { request });
            out.emit(done(call_id, Outcome::Renewed));
            cancel_idle_retry(state, out);
        }
    }

    /// Handles a refusal: another node holds the lease, or the lease to renew is over.
    pub(super) fn on_denied(state: &mut State<Self>, request: RequestId, out: &mut Outbox<Self>) {
        if request.incarnation != state.durable.incarnation {
            return; // Addressed to an earlier incarnation.
        }
        let acquiring = state.volatile.acquiring.as_ref();
        let is_awaited =
            acquiring.is_some_and(|acquiring| acquiring.number == Some(request.number));
        if is_awaited {
            out.cancel_timer(Timer::Stop(request.number));
            out.emit(Event::Stopped { request });
            Self::end_attempt(state, out);
        } else {
            give_up_renewing(state, request.number, out);
        }
    }

    /// Ends the term of a request, slightly earlier than the authority does.
    pub(super) fn on_stop(state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let acquiring = state.volatile.acquiring.as_ref();
        let is_awaited = acquiring.is_some_and(|acquiring| acquiring.number == Some(number));
        if is_awaited {
            let request = request_id(state, number);
            out.emit(Event::Stopped { request });
            Self::end_attempt(state, out);
            return;
        }
        // A renewal's timer also ends the lease, since the preceding term ended even earlier.
        let is_counted = |holding: &Holding| {
            let renewing = holding.renewing.as_ref();
            holding.number == number || renewing.is_some_and(|one| one.number == number)
        };
        if state.volatile.holding.as_ref().is_some_and(is_counted) {
            stop_holding(state, Outcome::Unknown, out);
        }
    }

    /// Ends an unsuccessful attempt to acquire the lease. Schedules another attempt, or gives up if
    /// none is left.
    fn end_attempt(state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(acquiring) = &mut state.volatile.acquiring else {
            return;
        };
        out.cancel_timer(Timer::Retry);
        acquiring.number = None;
        if let Some(left) = acquiring.attempts.checked_sub(1) {
            acquiring.attempts = left;
            out.set_timer(Timer::Reacquire);
        } else {
            out.emit(done(acquiring.call_id, Outcome::GaveUp));
            state.volatile.acquiring = None;
        }
    }

    pub(super) fn on_reacquire(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let acquiring = state.volatile.acquiring.as_ref();
        if acquiring.is_some_and(|acquiring| acquiring.number.is_none()) {
            self.request_lease(state, out);
        }
    }

    /// Resends unanswered messages. A resent request keeps its id, and its term is still timed from
    /// when it was first sent.
    pub(super) fn on_retry(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Holder {
            acquiring, holding, ..
        } = &state.volatile;
        let mut sendings = Vec::new();
        let ask = |number, renews| {
            let request = request_id(state, number);
            (self.authority, Message::Request { request, renews })
        };
        let asked = acquiring.as_ref().and_then(|acquiring| acquiring.number);
        sendings.extend(asked.map(|number| ask(number, None)));
        if let Some(holding) = holding {
            let renewing = holding.renewing.as_ref();
            sendings.extend(renewing.map(|one| ask(one.number, Some(holding.epoch))));
            let writing = holding.writing.as_ref();
            sendings.extend(writing.map(|writing| {
                let write = Message::Write {
                    epoch: holding.epoch,
                    number: holding.writes,
                    value: writing.value.clone(),
                };
                (self.resource, write)
            }));
        }
        if !sendings.is_empty() {
            out.set_timer(Timer::Retry);
        }
        for (to, message) in sendings {
            out.send(to, message);
        }
    }

    /// Completes a write.
    pub(super) fn on_written(
        state: &mut State<Self>,
        epoch: Epoch,
        number: u64,
        out: &mut Outbox<Self>,
    ) {
        let holding = state
            .volatile
            .holding
            .as_mut()
            .filter(|holding| (holding.epoch, holding.writes) == (epoch, number));
        let writing = holding.and_then(|holding| holding.writing.take());
        if let Some(Writing { call_id, .. }) = writing {
            out.emit(done(call_id, Outcome::Written));
            cancel_idle_retry(state, out);
        }
    }

    /// Stops holding the lease, because a later holder has written. This happens only if a clock
    /// has drifted by more than is allowed.
    pub(super) fn on_fenced(state: &mut State<Self>, epoch: Epoch, out: &mut Outbox<Self>) {
        let holding = state.volatile.holding.as_ref();
        if holding.is_some_and(|holding| holding.epoch == epoch) {
            stop_holding(state, Outcome::Fenced, out);
        }
    }
}

/// Stops holding the lease, and answers a write in progress with `outcome`.
fn stop_holding(state: &mut State<Lease>, outcome: Outcome, out: &mut Outbox<Lease>) {
    let holding = state.volatile.holding.as_ref();
    let renewing = holding.and_then(|one| one.renewing.clone());
    if let Some(Renewing { number, .. }) = renewing {
        give_up_renewing(state, number, out);
    }
    let Some(holding) = state.volatile.holding.take() else {
        return;
    };
    out.cancel_timer(Timer::Retry);
    out.cancel_timer(Timer::Stop(holding.number));
    let request = request_id(state, holding.number);
    out.emit(Event::Stopped { request });
    if let Some(Writing { call_id, .. }) = holding.writing {
        out.emit(done(call_id, outcome));
    }
}

/// Ends the renewal with this request number, if it is in progress.
fn give_up_renewing(state: &mut State<Lease>, number: u64, out: &mut Outbox<Lease>) {
    let holding = state.volatile.holding.as_mut();
    let renewing = holding.and_then(|holding| holding.renewing.take_if(|one| one.number == number));
    if let Some(Renewing { call_id, .. }) = renewing {
        out.cancel_timer(Timer::Stop(number));
        let request = request_id(state, number);
        out.emit(Event::Stopped { request });
        out.emit(done(call_id, Outcome::GaveUp));
        cancel_idle_retry(state, out);
    }
}

/// Cancels the retries once nothing is unanswered.
fn cancel_idle_retry(state: &State<Lease>, out: &mut Outbox<Lease>) {
    let holding = state.volatile.holding.as_ref();
    if holding.is_some_and(|holding| holding.renewing.is_none() && holding.writing.is_none()) {
        out.cancel_timer(Timer::Retry);
    }
}

/// The id of a request of this incarnation.
fn request_id(state: &State<Lease>, number: u64) -> RequestId {
    let incarnation = state.durable.incarnation;
    RequestId {
        incarnation,
        number,
    }
}
