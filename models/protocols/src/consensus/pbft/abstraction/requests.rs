//! The meaning of the service, requests, answers and replies in the terms of
//! `pbft-linearizable.spec`. Everything else means what it means for `pbft.spec`.
//!
//! An *answer* is one replica's response to an ordered request, and a *reply* is the result that
//! the client accepts. A request with a genuine signature says that its client has called it.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::NodeId;
use quorate_protocols::consensus::pbft::{
    self, Answer, Batch, Event, Keys, Message, Pbft, Reads, Sequence, Service, Signed,
};
use quorate_protocols::values::kv::{Digest, RequestId};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Suggestions, Trusted, Value, View, hashed, pair,
};
use quorate_specs::PBFT_LINEARIZABLE;

use super::PbftAbstraction;
use crate::consensus::sequential::{
    Call, Replica, Request, Rules, Session, Trail, result_of, trusting_a_trail,
};

/// The bits of an index that count the requests of a batch. The others count the batches before it.
const PLACE_BITS: u32 = 20;
/// The no-op after the requests of a batch.
const END_OF_BATCH: Value = 0;
/// Stands for each command of a batch that the step does not execute.
const UNKNOWN: Value = 1;

/// Returns the check that each step of a replica or a client refines `pbft-linearizable.spec`. The
/// node's keys are trusted to tell which signatures are genuine.
pub fn refinement<K: Keys>() -> Refinement<RequestsAbstraction<K>> {
    Refinement::new(&PBFT_LINEARIZABLE, |step: &Step<'_, Pbft<K>>| {
        [RequestsAbstraction::new(step)]
    })
    .allow_untaken_actions()
}

/// The abstraction of one step of one node.
#[derive(Debug, Hash)]
pub struct RequestsAbstraction<K> {
    log: PbftAbstraction<K>,
    trail: Trail,
    /// The commands that the step applies, each after the digest of its batch and its index.
    commands: Vec<[Value; 3]>,
    /// The state that a transfer brings.
    transferred: Option<Value>,
    /// The results that the step gives between a transfer and the first state that it keeps.
    unchecked: Vec<(Value, Value)>,
}

fn request(by: NodeId, id: RequestId, digest: Digest) -> Request {
    let command = hashed(&(by, id, digest));
    Request::new(command, pair(by.0, id.client), id, digest.0)
}

fn asked_by(signed: &Signed<pbft::Request>) -> Request {
    let asked = &signed.value;
    request(signed.by, asked.request_id, asked.operation.digest())
}

fn answered_by(answer: &Answer) -> Request {
    request(answer.client, answer.request_id, answer.of)
}

/// The index of the no-op that ends the batch with this sequence number.
fn end_of(sequence: Sequence) -> u64 {
    sequence.0 << PLACE_BITS
}

fn replica(service: &Service) -> Replica {
    let records = service.sessions.range(..);
    Replica {
        index: end_of(service.executed),
        values: service.values.clone(),
        sessions: records
            .map(|((node, client), record)| Session::new(pair(node.0, *client), record))
            .collect(),
        forgotten: service.sessions.forgotten(),
    }
}

/// The requests for which the node, as a client, collects answers in the step.
fn own_requests<K: Keys>(step: &Step<'_, Pbft<K>>) -> impl Iterator<Item = (u64, bool, Request)> {
    let waiting = step.before.volatile.into_iter();
    let waiting = waiting.flat_map(|volatile| volatile.waiting.values());
    let waiting = waiting.map(|call| {
        let is_read = call.request.value.operation.is_read();
        (call.call_id, is_read, asked_by(&call.request))
    });
    let called = step.call.map(|call| {
        let asked = request(step.node, call.request_id, call.operation.digest());
        (call.call_id, call.operation.is_read(), asked)
    });
    waiting.chain(called)
}

/// The command and the result of a reply to a client. The reply to a read that may have been served
/// optimistically is left to `pbft-reads.spec`.
fn returned<K: Keys>(event: &Event, step: &Step<'_, Pbft<K>>) -> Option<(Value, Value)> {
    let Event::Replied { call_id, reply } = event else {
        return None;
    };
    let (_, is_read, request) = own_requests(step).find(|(id, ..)| id == call_id)?;
    let may_be_optimistic = is_read && step.machine.reads == Reads::Optimistic;
    let is_ordered = !may_be_optimistic || matches!(step.received, Some((_, Message::Answer(_))));
    Some((request.command, result_of(reply).filter(|_| is_ordered)?))
}

impl<K: Keys> RequestsAbstraction<K> {
    fn new(step: &Step<'_, Pbft<K>>) -> Self {
        let mut this = Self {
            log: PbftAbstraction::new(step, step.machine.keys.clone()),
            trail: Trail::default(),
            commands: Vec::new(),
            transferred: None,
            unchecked: Vec::new(),
        };
        let service = &step.before.durable.service;
        let mut executed = service.executed;
        this.trail.start_at(replica(service));
        for event in &step.events {
            if let Event::Transferred { checkpoint } = event {
                executed = this.transfer(step, checkpoint.sequence);
            } else if let Event::Executed {
                sequence, batch, ..
            } = event
                && executed < *sequence
            {
                this.execute(*sequence, batch, step.machine.clients_max);
            }
        }
        for (_, _, request) in own_requests(step) {
            this.trail.know(request);
        }
        for answer in this.sent_answers(step) {
            this.trail.know(answered_by(answer));
        }
        let called = step.call.and_then(|_| own_requests(step).last());
        this.trail.called = called.map(|(_, _, request)| request.command);
        this
    }

    /// The answers to correct clients. A Byzantine client may use one request id for two commands.
    fn sent_answers<'a>(&self, step: &Step<'a, Pbft<K>>) -> Vec<&'a Answer> {
        let answers = step.sent.iter().filter_map(|&(_, message)| {
            let Message::Answer(signed) = message else {
                return None;
            };
            Some(&signed.value)
        });
        let is_correct = |answer: &&Answer| !self.log.byzantine.contains(answer.client);
        answers.filter(is_correct).collect()
    }

    /// Goes on from the state of a transfer, and returns its sequence number. If the step executes
    /// up to a later stable checkpoint, that state is gone, and the later one takes its place.
    fn transfer(&mut self, step: &Step<'_, Pbft<K>>, sequence: Sequence) -> Sequence {
        let durable = step.after.durable;
        let snapshot = durable.snapshots.range(sequence..).next();
        let service = snapshot.map_or(&durable.service, |(_, snapshot)| &snapshot.service);
        let replica = replica(service);
        self.transferred = Some(replica.value());
        self.trail.start_at(replica);
        if sequence < service.executed {
            let answers = self.sent_answers(step).into_iter();
            let sent = answers.map(|answer| (answered_by(answer), &answer.reply));
            let waiting = step.after.volatile.into_iter();
            let own = waiting
                .flat_map(|volatile| volatile.waiting.values())
                .filter_map(|call| Some((asked_by(&call.request), call.answers.get(&step.node)?)));
            let results = sent
                .chain(own)
                .filter_map(|(request, reply)| Some((request.command, result_of(reply)?)));
            let replies = step.events.iter().filter_map(|event| returned(event, step));
            self.unchecked = results.chain(replies).collect();
        }
        service.executed
    }

    fn execute(&mut self, sequence: Sequence, batch: &Batch, sessions_max: u32) {
        let digest = hashed(&self.log.keys.digest(batch));
        let rules = Rules {
            sessions_max,
            records_early_ids: true,
        };
        let mut index = end_of(Sequence(sequence.0 - 1)) + 1;
        for signed in &batch.0 {
            let call = Call {
                request: asked_by(signed),
                operation: &signed.value.operation,
                moment: sequence.0,
            };
            self.commands
                .push([digest, index.into(), call.request.command]);
            self.trail.apply(index, &call, rules);
            if self.log.byzantine.contains(signed.by) {
                self.trail.keep_no_result(call.request.command);
            }
            index += 1;
        }
        self.commands.push([digest, index.into(), END_OF_BATCH]);
        self.trail.skip(end_of(sequence), END_OF_BATCH);
    }

    fn add_requests<'a>(
        &self,
        requests: impl IntoIterator<Item = &'a Signed<pbft::Request>>,
        view: &mut View<'_>,
    ) {
        for signed in requests {
            if self.log.keys.is_genuine(signed) {
                view.fact("invoked", asked_by(signed).command);
            }
        }
    }
}

impl<K: Keys> Abstraction for RequestsAbstraction<K> {
    type Machine = Pbft<K>;

    const LIES: &'static [&'static str] = &["lie", "mislead"];

    /// Also taken on trust: a step knows only the batches that it executes, and a transferred state
    /// is that of a correct replica. The property *one state* checks the latter.
    const TRUSTED: &'static [Trusted] =
        trusting_a_trail![Trusted::Name("command_at"), Trusted::States];

    fn state(&self, state: &StateRef<'_, Pbft<K>>, view: &mut View<'_>) {
        self.log.state(state, view);
        replica(&state.durable.service).add_as_own(view);
        if let Some(transferred) = self.transferred {
            view.fact("image", transferred);
        }
        for result in &self.unchecked {
            view.fact("told", *result);
        }
        for (_, batch) in state.durable.batches.values() {
            self.add_requests(&batch.0, view);
        }
        let Some(volatile) = state.volatile else {
            return;
        };
        self.add_requests(volatile.pending.values(), view);
        for call in volatile.waiting.values() {
            let command = asked_by(&call.request).command;
            view.fact("invoked", command);
            for (by, reply) in &call.answers {
                if let Some(result) = result_of(reply) {
                    view.fact("answer", (*by, command, result));
                }
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        self.log.message(from, to, message, view);
        let is_sent = from == self.log.me && to != self.log.me;
        if let Message::Request(signed) = message {
            self.add_requests([signed], view);
        } else if let Message::PrePrepare { batch, .. } = message {
            self.add_requests(&batch.0, view);
        } else if let Message::Answer(signed) = message
            && !self.log.byzantine.contains(signed.value.client)
            && let Some(result) = result_of(&signed.value.reply)
            && (is_sent || self.log.keys.is_genuine(signed))
        {
            let command = answered_by(&signed.value).command;
            view.fact("answer", (signed.by, command, result));
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, Pbft<K>>, view: &mut View<'_>) {
        self.log.event(event, step, view);
        if let Event::Executed { sequence, .. } = event {
            let before = Sequence(sequence.0.saturating_sub(1));
            self.trail
                .add_images(end_of(before) + 1..=end_of(*sequence), view);
        } else if let Some(result) = returned(event, step) {
            view.fact("returned", result);
        }
    }

    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        let sizes = self.log.sizes;
        if name == "answers" {
            return Some(Quorum::at_least(sizes.honest, sizes.replicas));
        }
        self.log.quorum(name, arguments)
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let of_log = || self.log.relation(name, arguments);
        self.trail.relation(name, arguments).or_else(of_log)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("sequence_at", &[index]) => Some((index.saturating_sub(1) >> PLACE_BITS) + 1),
            ("command_at", &[digest, index]) => {
                let mut commands = self.commands.iter();
                let row = commands.find(|row| row[..2] == [digest, index]);
                Some(row.map_or(UNKNOWN, |row| row[2]))
            }
            _ => self.trail.function(name, arguments),
        }
    }

    fn suggest(&self, step: &Step<'_, Pbft<K>>, suggestions: &mut Suggestions<'_>) {
        self.log.suggest(step, suggestions);
    }
}
