//! The rules for one step of a node: which messages it must ignore, and what it must do otherwise.
//!
//! PBFT tolerates faults, so it also hides mistakes. A replica that counts a forged vote is rarely
//! the one that breaks agreement, and a vote that is never sent is made up for by retransmission or
//! a view change. These rules state the duties of a single node, and fail at the step that neglects
//! a duty. The rules call none of the protocol's handlers or predicates, so that a mistake there
//! cannot hide itself.
//!
//! An *order* is a pre-prepare: the primary's assignment of a batch to a sequence number.

mod sending;
mod states;
mod timers;

use quorate_consensus::pbft::{
    Answer, Assignment, Batch, Call, Checkpoint, Client, Digest, Durable, Event, Message, Refusal,
    Reply, Request, Sequence, Service, Signed, Slot, Stable, Stage, View, ViewStatus, Waiting,
};
use quorate_machine::{Input, Map, NodeId, Output, State};

use super::validity::{
    digest, is_in_window, is_proven_stable, is_too_large, is_valid, latest_stable,
};
use super::{PROMPT, REASONS, REFUSES, Replica, SENDS_VALID, TIDY};

/// A rule that was broken, and the property to which it belongs.
pub(super) struct Breach {
    pub(super) property: &'static str,
    pub(super) rule: &'static str,
}

#[derive(Default)]
struct Breaches(Vec<Breach>);

impl Breaches {
    fn require(&mut self, property: &'static str, rule: &'static str, is_kept: bool) {
        if !is_kept {
            self.0.push(Breach { property, rule });
        }
    }
}

/// One step of a node.
pub(super) struct Step<'a> {
    pub(super) replica: &'a Replica,
    pub(super) before: &'a State<Replica>,
    pub(super) input: &'a Input<Replica>,
    pub(super) after: &'a State<Replica>,
    pub(super) outputs: &'a [Output<Replica>],
}

/// The rules that a node has broken when it has booted into this state.
pub(super) fn breaches_at_boot(
    replica: &Replica,
    state: &State<Replica>,
    outputs: &[Output<Replica>],
) -> Vec<Breach> {
    let mut found = Breaches::default();
    states::check(replica, state, &mut found);
    timers::check_boot(replica, state, outputs, &mut found);
    found.0
}

/// The duty of a node towards a valid message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// Change nothing, and output nothing.
    Ignore,
    /// Change the state.
    Record,
    /// Do what the other rules demand, which may be nothing.
    Respond,
}

impl Step<'_> {
    /// The rules that this step breaks.
    pub(super) fn breaches(&self) -> Vec<Breach> {
        let mut found = Breaches::default();
        let has_changed = self.before != self.after;
        if let Input::Message { from, message } = self.input {
            let duty = self.duty(*from, message);
            if duty == Duty::Ignore || !is_valid(self.replica, message) {
                let is_ignored = !has_changed && self.outputs.is_empty();
                found.require(REFUSES, "this message is ignored", is_ignored);
                return found.0;
            }
            let is_used = has_changed || duty == Duty::Respond;
            found.require(PROMPT, "this message is recorded", is_used);
            self.check_effect(message, &mut found);
        }
        if let Input::Call(call) = self.input {
            self.check_call(call, &mut found);
        }
        if has_changed {
            states::check(self.replica, self.after, &mut found);
            self.check_execution(&mut found);
            self.check_view(&mut found);
            self.check_nothing_is_lost(&mut found);
        }
        sending::check(self, &mut found);
        timers::check(self, &mut found);
        found.0
    }

    fn events(&self) -> impl Iterator<Item = &Event> {
        self.outputs.iter().filter_map(|output| match output {
            Output::Event(event) => Some(event),
            Output::Send { .. } | Output::SetTimer(_) | Output::CancelTimer(_) => None,
        })
    }

    fn has_replied(&self) -> bool {
        self.events().any(|it| matches!(it, Event::Replied { .. }))
    }

    /// The duty of the node, provided that the message is valid.
    fn duty(&self, from: NodeId, message: &Message) -> Duty {
        let Replica { me, sizes, .. } = *self.replica;
        let State { durable, volatile } = self.before;
        let is_news = match message {
            Message::Answer(answer) => self
                .call_of(&answer.value)
                .is_some_and(|call| call.answers.get(&answer.by) != Some(&answer.value.reply)),
            Message::Reading(reading) => self.call_of(&reading.value.0).is_some_and(|call| {
                call.request.value.operation.is_read()
                    && call.readings.get(&reading.by) != Some(&reading.value.0.reply)
            }),
            _ if !sizes.replicas.contains(me) => false,
            Message::Request(request) => return self.duty_to_request(request),
            Message::Read(_) if is_settled(durable) => return Duty::Respond,
            Message::Read(request) => match volatile.reads.get(&client_of(request)) {
                Some(known) => known != request,
                None => volatile.reads.len() < self.replica.pending_max,
            },
            Message::Status { .. } | Message::Fetch { .. } => {
                let is_peer = sizes.replicas.contains(from) && from != me;
                return if is_peer { Duty::Respond } else { Duty::Ignore };
            }
            Message::PrePrepare { order, .. } => self.awaits_order(order.value.0),
            Message::Prepare(vote) => {
                let slot = self.slot_of(vote.value.0);
                let votes = volatile.votes.get(&vote.value.0.sequence);
                vote.by != me
                    && slot.is_some_and(|slot| slot.stage == Stage::PrePrepared)
                    && votes.is_none_or(|votes| !votes.prepares.contains_key(&vote.by))
            }
            Message::Commit(vote) => {
                let slot = self.slot_of(vote.value.0);
                let votes = volatile.votes.get(&vote.value.0.sequence);
                vote.by != me
                    && slot.is_some_and(|slot| slot.stage != Stage::Committed)
                    && votes.is_none_or(|votes| !votes.commits.contains(vote.by))
            }
            Message::Checkpoint(vote) if self.ends_loan(vote) => true,
            Message::Checkpoint(vote) => {
                let votes = volatile.checkpoints.get(&vote.value.sequence);
                vote.by != me
                    && durable.low() < vote.value.sequence
                    && votes.is_none_or(|votes| votes.get(&vote.by) != Some(vote))
            }
            Message::ViewChange(change) => {
                let known = volatile.view_changes.get(&change.by);
                change.by != me
                    && is_ahead(durable, change.value.view)
                    && known.is_none_or(|known| known.value.view < change.value.view)
            }
            Message::NewView(start) => start.by != me && is_ahead(durable, start.value.view),
            Message::State { stable, .. } => {
                self.awaits_state(stable.checkpoint.sequence) && self.listens_to(from)
            }
            Message::Patches { stable, index, .. } => self.awaits_patches(from, stable, *index),
            Message::Page {
                checkpoint,
                index,
                page,
            } => volatile.fetching.as_ref().is_some_and(|fetching| {
                fetching.stable.checkpoint == *checkpoint
                    && fetching.pages == *index
                    && fetching.next == digest(page)
                    && self.listens_to(from)
            }),
        };
        if is_news { Duty::Record } else { Duty::Ignore }
    }

    fn duty_to_request(&self, request: &Signed<Request>) -> Duty {
        let service = &self.before.durable.service;
        let pending = &self.before.volatile.pending;
        let serial = request.value.request_id.serial;
        match pending.get(&client_of(request)) {
            _ if has_had_its_turn(service, request) => Duty::Respond,
            Some(known) if serial <= known.value.request_id.serial => Duty::Respond,
            None if self.replica.pending_max <= pending.len() => Duty::Ignore,
            Some(_) | None => Duty::Record,
        }
    }

    /// The call in progress that this answer belongs to, if any.
    fn call_of(&self, answer: &Answer) -> Option<&Waiting> {
        let call = self
            .before
            .volatile
            .waiting
            .get(&answer.request_id.client)?;
        let request = &call.request.value;
        let is_for_it = answer.client == self.replica.me
            && answer.request_id == request.request_id
            && answer.of == request.operation.digest();
        is_for_it.then_some(call)
    }

    /// The slot that holds exactly this order.
    fn slot_of(&self, order: Assignment) -> Option<&Slot> {
        let durable = &self.before.durable;
        let slot = durable.slots.get(&order.sequence)?;
        (order.view == durable.view && order.digest == slot.digest).then_some(slot)
    }

    fn awaits_order(&self, order: Assignment) -> bool {
        let durable = &self.before.durable;
        let slot = durable.slots.get(&order.sequence);
        durable.status == ViewStatus::Active
            && durable.view == order.view
            && is_in_window(self.replica, durable.low(), order.sequence)
            && slot.is_none_or(|it| it.digest == order.digest && !has_batch(durable, it.digest))
    }

    fn awaits_state(&self, sequence: Sequence) -> bool {
        let State { durable, volatile } = self.before;
        let mut fetching = volatile.fetching.iter();
        durable.service.executed < sequence
            && durable.low() <= sequence
            && fetching.all(|fetching| fetching.stable.checkpoint.sequence < sequence)
    }

    /// True if the vote shows that its signer has passed the state that is lent to it.
    fn ends_loan(&self, vote: &Signed<Checkpoint>) -> bool {
        let loan = self.before.volatile.loans.get(&vote.by);
        loan.is_some_and(|loan| loan.stable.checkpoint.sequence < vote.value.sequence)
    }

    /// True if the node takes pages from this replica. No world has enough checkpoints for a source
    /// to use up its rounds.
    fn listens_to(&self, from: NodeId) -> bool {
        let source = self.before.volatile.source.as_ref();
        source.is_some_and(|source| source.node == from)
            || !sending::declined(self.replica, self.before).contains(from)
    }

    /// True if the node needs these patches. In the worlds, only correct replicas send patches.
    fn awaits_patches(&self, from: NodeId, stable: &Stable, index: u64) -> bool {
        let volatile = &self.before.volatile;
        let source = volatile.source.as_ref();
        let is_next = match &volatile.fetching {
            _ if index == 0 => self.awaits_state(stable.checkpoint.sequence),
            Some(it) => it.stable.checkpoint == stable.checkpoint && it.pages == index,
            None => false,
        };
        is_next && source.is_some_and(|source| source.node == from && source.base.is_some())
    }

    /// Checks those effects of a valid message that the rules in `states` do not already cover.
    fn check_effect(&self, message: &Message, found: &mut Breaches) {
        let before = &self.before.volatile;
        let after = &self.after.volatile;
        if let Message::Request(request) = message {
            let is_kept = before.pending == after.pending && before.arrivals == after.arrivals;
            let is_new = self.duty_to_request(request) == Duty::Record;
            found.require(
                REFUSES,
                "the first request with an id stays",
                is_new || is_kept,
            );
        }
        if let Message::Answer(answer) = message {
            let is_noted = !self.has_replied() || after.client_view == answer.value.view;
            found.require(PROMPT, "a client notes the view of its answer", is_noted);
        }
        if let Message::Checkpoint(vote) = message {
            let low = self.after.durable.low();
            let is_near = |sequence| is_in_window(self.replica, low, sequence);
            let is_kept = before
                .checkpoints
                .range(low.next()..)
                .all(|(sequence, votes)| {
                    let is_replaceable = !is_near(*sequence) && !is_near(vote.value.sequence);
                    let kept = after.checkpoints.get(sequence);
                    votes.keys().all(|by| {
                        kept.is_some_and(|kept| kept.contains_key(by))
                            || is_replaceable && *by == vote.by
                    })
                });
            found.require(PROMPT, "votes for checkpoints stay counted", is_kept);
        }
    }

    fn check_call(&self, call: &Call, found: &mut Breaches) {
        let waiting = &self.before.volatile.waiting;
        let is_busy = self.replica.waiting_max <= waiting.len()
            || waiting.contains_key(&call.request_id.client);
        let reason = if is_too_large(&call.operation) {
            Some(Refusal::TooLarge)
        } else {
            is_busy.then_some(Refusal::Busy)
        };
        let call_id = call.call_id;
        let is_kept = if let Some(refusal) = reason {
            self.before == self.after && self.events().eq([&Event::Refused { call_id, refusal }])
        } else {
            let mut calls = self.after.volatile.waiting.values();
            self.has_replied() || calls.any(|call| call.call_id == call_id)
        };
        let rule = "a call is refused exactly if it is too large or the node is busy";
        found.require(REASONS, rule, is_kept);
    }

    fn check_execution(&self, found: &mut Breaches) {
        let old = &self.before.durable.service;
        let new = &self.after.durable.service;
        for event in self.events() {
            // Only the last batch of the step is checked. If a request's id claims a future
            // sequence number, a later batch may expire its session, and the request would no
            // longer look done.
            if let Event::Executed {
                sequence, batch, ..
            } = event
                && *sequence == new.executed
            {
                let are_done = batch.0.iter().all(|it| has_had_its_turn(new, it));
                found.require(TIDY, "an executed request is done", are_done);
            }
            // The sessions against which a batch was executed are known only for the first batch of
            // a step, so only that batch is checked.
            if let Event::Executed {
                sequence,
                batch,
                effective,
            } = event
                && *sequence == old.executed.next()
                && old.sessions.forgotten() == new.sessions.forgotten()
            {
                let fresh = batch.0.iter().filter(|request| {
                    !has_had_its_turn(old, request) && request.value.request_id.since < sequence.0
                });
                let fresh = fresh.map(|it| (client_of(it), it.value.request_id.serial));
                let rule =
                    "a request takes effect exactly if its id is new and not from the future";
                found.require(REASONS, rule, fresh.eq(effective.iter().copied()));
            }
        }
        let after = &self.after.durable;
        let is_announced = self.before.durable.low() == after.low()
            || self
                .events()
                .any(|it| matches!(it, Event::Stabilised { .. }));
        found.require(PROMPT, "a stable checkpoint is reported", is_announced);
        let mut prepared = after
            .certificates
            .changed_since(&self.before.durable.certificates);
        let are_announced = prepared.all(|(_, certificate)| {
            let assignment = certificate.assignment;
            self.events()
                .any(|it| *it == Event::Prepared { assignment })
        });
        found.require(PROMPT, "a prepared batch is reported", are_announced);
        let is_reached = self.before.durable.low() == after.low()
            || after.snapshots.contains_key(&after.low())
            || self.before.durable.new_view != after.new_view;
        let rule = "votes alone do not discard the log of a replica that lags";
        found.require(REFUSES, rule, is_reached);
        let mut stable = after.stable.iter();
        let is_proven = self.before.durable.stable == after.stable
            || stable.all(|stable| is_proven_stable(self.replica, stable));
        let rule = "the proof that a replica will send with its checkpoint is valid";
        found.require(SENDS_VALID, rule, is_proven);
        let is_monotone = old.executed <= new.executed && self.before.durable.low() <= after.low();
        found.require(REFUSES, "no older state replaces a newer one", is_monotone);
        let mut waiting = self.before.volatile.reads.values();
        let is_answered = !is_settled(after) || waiting.all(|read| self.has_read(read));
        found.require(PROMPT, "reads that waited are answered", is_answered);
    }

    /// Checks that the node still has the requests, view changes and state transfer that it had
    /// before the step, unless they have become obsolete.
    fn check_nothing_is_lost(&self, found: &mut Breaches) {
        let before = &self.before.volatile;
        let State { durable, volatile } = self.after;
        let is_exact = before.pending.iter().all(|(client, request)| {
            let is_over = has_had_its_turn(&durable.service, request);
            volatile.pending.contains_key(client) != is_over
        });
        found.require(PROMPT, "a request is pending until its turn", is_exact);
        let are_counted = before.view_changes.iter().all(|(by, change)| {
            volatile.view_changes.contains_key(by) || !is_ahead(durable, change.value.view)
        });
        found.require(PROMPT, "view changes stay counted", are_counted);
        let continues = before.fetching.iter().all(|fetching| {
            let sequence = fetching.stable.checkpoint.sequence;
            let is_overtaken = sequence <= durable.service.executed || sequence < durable.low();
            volatile.fetching.is_some() || is_overtaken
        });
        found.require(
            PROMPT,
            "a transfer continues until it is overtaken",
            continues,
        );
    }

    fn check_view(&self, found: &mut Breaches) {
        let old = &self.before.durable;
        let new = &self.after.durable;
        if let Input::Message {
            message: Message::ViewChange(change),
            ..
        } = self.input
            && old.view < new.view
        {
            let known = self.before.volatile.view_changes.values();
            let others = known.filter(|it| it.by != change.by).chain([change]);
            let ahead = others.filter(|it| new.view <= it.value.view).count();
            let rule = "only f + 1 replicas draw another into a view";
            found.require(REFUSES, rule, self.replica.sizes.honest <= ahead);
        }
        if let Some(start) = &new.new_view
            && old.new_view != new.new_view
        {
            let mut orders = start.value.pre_prepares.iter();
            let is_adopted = latest_stable(&start.value.changes) <= new.low()
                && self
                    .events()
                    .any(|it| *it == Event::Entered { view: new.view })
                && orders.all(|(order, _)| {
                    let slot = new.slots.get(&order.sequence);
                    order.sequence <= new.low() || slot.is_some_and(|it| it.digest == order.digest)
                });
            let rule = "a view starts with its checkpoint and its orders";
            found.require(PROMPT, rule, is_adopted);
            let last = start.value.pre_prepares.last().map(|(it, _)| it.sequence);
            let is_primary = start.by == self.replica.me;
            let is_cleared = self.after.volatile.votes.is_empty()
                && (is_primary || new.slots.keys().all(|it| Some(*it) <= last));
            found.require(TIDY, "no order or vote outlives its view", is_cleared);
        }
    }

    fn sent(&self) -> impl Iterator<Item = (NodeId, &Message)> {
        self.outputs.iter().filter_map(|output| match output {
            Output::Send { to, message } => Some((*to, message)),
            Output::Event(_) | Output::SetTimer(_) | Output::CancelTimer(_) => None,
        })
    }

    /// True if the step has answered this ordered request.
    fn has_answered(&self, request: &Signed<Request>) -> bool {
        let request_id = request.value.request_id;
        self.has_counted_own(request, |call| &call.answers)
            || self.sent().any(|(to, message)| {
                matches!(message, Message::Answer(it) if it.value.request_id == request_id)
                    && to == request.by
            })
    }

    /// True if the step has answered this optimistic read.
    fn has_read(&self, request: &Signed<Request>) -> bool {
        let request_id = request.value.request_id;
        self.has_counted_own(request, |call| &call.readings)
            || self.sent().any(|(to, message)| {
                matches!(message, Message::Reading(it) if it.value.0.request_id == request_id)
                    && to == request.by
            })
    }

    /// True if the request is this node's own, and no longer waits for this node's reply.
    fn has_counted_own(
        &self,
        request: &Signed<Request>,
        replies: fn(&Waiting) -> &Map<NodeId, Reply>,
    ) -> bool {
        let me = self.replica.me;
        let mut calls = self.after.volatile.waiting.values();
        request.by == me
            && calls.all(|call| call.request != *request || replies(call).contains_key(&me))
    }
}

fn client_of(request: &Signed<Request>) -> Client {
    (request.by, request.value.request_id.client)
}

/// True if the request can no longer be executed. That is the case if the request or a later one of
/// its client was executed, or if its session may have expired. It is also the case if the `since`
/// of its id is `u64::MAX`, because a request takes effect only at a sequence number above `since`.
fn has_had_its_turn(service: &Service, request: &Signed<Request>) -> bool {
    let request_id = request.value.request_id;
    let last = service.sessions.get(&client_of(request));
    last.is_some_and(|last| request_id.serial <= last.serial)
        || request_id.since < service.sessions.forgotten()
        || request_id.since == u64::MAX
}

/// True if the view has not started at this replica, and is not over.
fn is_ahead(durable: &Durable, view: View) -> bool {
    durable.view < view || durable.view == view && durable.status == ViewStatus::Changing
}

fn has_batch(durable: &Durable, of: Digest) -> bool {
    durable.batches.contains_key(&of) || of == digest(&Batch::default())
}

/// True if the replica has executed every sequence number that it knows to be prepared or stable.
fn is_settled(durable: &Durable) -> bool {
    let mut known = durable.certificates.keys().copied().chain([durable.low()]);
    known.all(|sequence| sequence <= durable.service.executed)
}
