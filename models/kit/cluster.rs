//! The nodes of one run, and the network between them. Every input passes through this module,
//! which checks the properties afterwards.
//!
//! A run plays the *script* of one known Raft bug. The bug's *critical situation* is the moment at
//! which an implementation that has the bug would go wrong.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use crate::error::{DriverFault, INDEX_MAX};
use crate::history::{Envelope, Event, History, Member};
use crate::interface::{Config, Driver, Entry, Id, Input, Kind, Output, State, Timer};
use crate::{properties, situations};

/// The reason why a run ends early.
pub(crate) enum Stop {
    Violation(String),
    Driver(DriverFault),
}

pub(crate) type Played<T = ()> = Result<T, Stop>;

/// A message in the network. A packet stays in the network after its delivery, so that it can be
/// delivered again.
pub(crate) struct Packet<B> {
    pub envelope: Rc<Envelope>,
    /// False once the message has been delivered or lost.
    pub in_flight: bool,
    body: B,
}

pub(crate) struct Cluster<'a, D: Driver> {
    driver: &'a D,
    situation: &'a str,
    instances: Vec<D::Instance>,
    pub config: &'a Config,
    pub is_up: Vec<bool>,
    pub network: Vec<Packet<D::Body>>,
    pub history: History,
    pub events: Vec<Event>,
    /// The step of the script that is being played; 0 between steps.
    pub step: usize,
    /// The number of the first event in which the critical situation arose, counted from 1.
    pub critical: Option<usize>,
}

impl<'a, D: Driver> Cluster<'a, D> {
    pub(crate) fn new(driver: &'a D, config: &'a Config, situation: &'a str) -> Self {
        let members = vec![Member::default(); config.nodes];
        Self {
            driver,
            situation,
            config,
            instances: (0..config.nodes)
                .map(|id| driver.create(id, config))
                .collect(),
            is_up: vec![false; config.nodes],
            network: Vec::new(),
            history: History {
                members,
                ..History::default()
            },
            events: Vec::new(),
            step: 0,
            critical: None,
        }
    }

    pub(crate) fn state(&self, id: Id) -> &Rc<State> {
        &self.history.members[id].state
    }

    /// Replaces a node by one with an empty disk, and boots the new node.
    pub(crate) fn empty_disk(&mut self, id: Id) -> Played {
        self.instances[id] = self.driver.create(id, self.config);
        self.history.members[id] = Member::default();
        self.give(id, &Input::Boot)
    }

    pub(crate) fn fire(&mut self, id: Id, timer: Timer) -> Played {
        self.give(id, &Input::Timeout { timer })
    }

    /// Gives a node an input other than a message, if the input suits the node's role. Any node
    /// gets boots, ticks and reads. The election timer fires only at a node that does not lead, and
    /// all other inputs go only to a leader.
    pub(crate) fn give(&mut self, id: Id, input: &Input<()>) -> Played {
        self.is_up[id] |= *input == Input::Boot;
        let is_for_all = matches!(input, Input::Boot | Input::Tick | Input::Read { .. });
        if let Some((own, seen)) = local(input).zip(local::<Rc<Envelope>>(input))
            && (is_for_all || self.state(id).leads != seen.fires(Timer::Election))
        {
            self.handle(id, own, seen)?;
        }
        Ok(())
    }

    pub(crate) fn deliver(&mut self, position: usize) -> Played {
        let packet = &mut self.network[position];
        packet.in_flight = false;
        let envelope = packet.envelope.clone();
        let Envelope { from, to, .. } = *envelope;
        let body = packet.body.clone();
        let own = Input::Message { from, body };
        let seen = Input::Message {
            from,
            body: envelope,
        };
        self.handle(to, own, seen)
    }

    /// Steps a node, unless it is down. `own` is the input as the driver takes it, and `input` is
    /// the same input as the history records it.
    fn handle(&mut self, id: Id, own: Input<D::Body>, input: Input<Rc<Envelope>>) -> Played {
        if !self.is_up[id] {
            return Ok(());
        }
        let output = catch_unwind(AssertUnwindSafe(|| {
            self.driver.step(&mut self.instances[id], own)
        }));
        let Ok(output) = output else {
            let before = self.state(id).clone();
            let after = self.state(id).clone();
            self.judge(Event {
                id,
                input,
                before,
                after,
                sent: Vec::new(),
                answers: Vec::new(),
            })?;
            return Err(Stop::Violation(format!("no panic: n{id} panics")));
        };
        let output = output
            .map_err(|error| DriverFault::Failed(error.into()))
            .and_then(|output| validated(output, self.config.nodes))
            .map_err(Stop::Driver)?;
        let before = self.state(id).clone();
        let after = self.uncompacted(id, output.state)?;
        let mut sent = Vec::new();
        for message in output.sent {
            let has_span = matches!(message.kind, Kind::Append | Kind::Snapshot);
            let (previous, last) = message.span.filter(|_| has_span).unwrap_or_default();
            let envelope = Rc::new(Envelope {
                from: id,
                to: message.to,
                kind: message.kind,
                term: message.term,
                previous,
                last,
                step: self.step,
                tick: self.history.now,
                sender: after.clone(),
                cause: input.clone(),
            });
            sent.push(envelope.clone());
            self.network.push(Packet {
                envelope,
                in_flight: true,
                body: message.body,
            });
        }
        self.judge(Event {
            id,
            input,
            before,
            after,
            sent,
            answers: output.answers,
        })
    }

    /// Records whether the critical situation arises in this event, and checks the properties.
    fn judge(&mut self, event: Event) -> Played {
        // Situations read the history before the event, and `properties::check` then adds the
        // event.
        if self.critical.is_none() && situations::arises(self.situation, &self.history, &event) {
            self.critical = Some(self.events.len() + 1);
        }
        let checked = properties::check(&mut self.history, &event, self.config);
        self.events.push(event);
        checked.map_err(Stop::Violation)
    }

    /// Fills in the compacted entries, so that properties can compare whole logs. They are copied
    /// from the first log that contained the last compacted entry.
    fn uncompacted(&self, id: Id, mut state: State) -> Played<Rc<State>> {
        let (index, term) = state.compacted;
        let prefix = match self.history.origins.get(&state.compacted) {
            Some(origin) => origin.log[..index].to_vec(),
            // Nothing is compacted, or this is the run's first event: some implementations begin
            // with a snapshot, whose entries no log ever had. Placeholders stand in for those
            // entries.
            None if index == 0 || self.events.is_empty() => vec![
                Entry {
                    term,
                    ..Entry::default()
                };
                index
            ],
            None => {
                return Err(Stop::Violation(format!(
                    "Log Matching: n{id} next has a snapshot up to {index} of term {term}, which \
                     no log had"
                )));
            }
        };
        state.log.splice(..0, prefix);
        Ok(Rc::new(state))
    }
}

/// Converts an input to another type of message body. Returns `None` if the input is a message.
fn local<B>(input: &Input<()>) -> Option<Input<B>> {
    Some(match input.clone() {
        Input::Message { .. } => return None,
        Input::Boot => Input::Boot,
        Input::Tick => Input::Tick,
        Input::Timeout { timer } => Input::Timeout { timer },
        Input::Write { add, request } => Input::Write { add, request },
        Input::Read { id } => Input::Read { id },
        Input::AddLearner { member } => Input::AddLearner { member },
        Input::Remove { member } => Input::Remove { member },
        Input::Replace { voters } => Input::Replace { voters },
        Input::Transfer { to } => Input::Transfer { to },
    })
}

/// Rejects an output that the properties could not evaluate, such as one with an unknown node.
fn validated<B>(output: Output<B>, nodes: usize) -> Result<Output<B>, DriverFault> {
    let Output { state, sent, .. } = &output;
    let members = [&state.voters, &state.outgoing, &state.learners]
        .into_iter()
        .flatten();
    if let Some(id) = members
        .chain(sent.iter().map(|it| &it.to))
        .find(|id| nodes <= **id)
    {
        return Err(DriverFault::UnknownNode { id: *id, nodes });
    }
    if state.leads && state.matched.len() != nodes {
        return Err(DriverFault::MatchIndices { nodes });
    }
    if INDEX_MAX < state.compacted.0 {
        let index = state.compacted.0;
        return Err(DriverFault::CompactedIndex { index });
    }
    let mut spans = sent
        .iter()
        .filter(|it| matches!(it.kind, Kind::Append | Kind::Snapshot));
    if spans.any(|it| {
        it.span
            .is_none_or(|(previous, last)| last < previous || INDEX_MAX < last)
    }) {
        return Err(DriverFault::Span);
    }
    Ok(output)
}
