//! Exchange of states between workers, each of which runs its own instance of the search engine.
//!
//! Each engine numbers nodes, messages and environments on its own. A state is sent as a vector of
//! the sender's numbers. Before the first use of a number, the sender defines it by saying how that
//! *part* of a state was computed, for example by the step of a certain node on a certain input.
//! The receiver repeats the computation. Steps are pure functions, so both get the same content,
//! and neither the states of machines nor history variables have to be serialized. The content hash
//! of each part is sent along once and must agree, which detects a step that is not deterministic.

use serde::{Deserialize, Serialize};

use crate::engine::space::{Origin, Space, each_part};
use crate::engine::storage::ids_and_hashes::{
    ENVELOPE, ENVIRONMENT, Input, KINDS, NODE, NONE, StateVector, short,
};
use crate::engine::storage::level::{Chunk, Level};
use crate::error::SearchError;
use crate::states::state::Notice;

/// States, with the definitions and the hashes of the parts that are new to the receiver.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Parcel {
    definitions: Vec<Definition>,
    hashes: Vec<PartHash>,
    pub(crate) states: Chunk,
}

/// The content hash of a part, by the sender's number.
#[derive(Clone, Serialize, Deserialize)]
struct PartHash {
    kind: usize,
    part: u32,
    hash: u64,
}

/// A computation that the receiver repeats to obtain new parts. All numbers are the sender's.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Definition {
    /// The initial state: nodes, environment, messages in the order of their content.
    Initial(Vec<u32>),
    /// A step of a node.
    Step {
        before: u32,
        input: Input,
        /// The index of the step among those that differ only in the outcomes of their choices.
        alternative: u32,
        after: u32,
        sent: Vec<u32>,
        observation: u32,
    },
    /// The notice of a broken connection.
    Notice {
        link: (usize, usize),
        kind: Notice,
        after: u32,
    },
    /// Messages that a Byzantine node forges after it received others.
    Forged {
        byzantine: u32,
        received: Vec<u32>,
        forged: Vec<u32>,
    },
    /// A message at another position in its queue.
    Moved {
        envelope: u32,
        position: u32,
        after: u32,
    },
    /// The environment after the events of a step.
    AfterObservation {
        environment: u32,
        observation: u32,
        after: u32,
    },
    /// The environment after a call, a crash or a reset.
    AfterAction {
        environment: u32,
        action: u32,
        after: u32,
    },
    /// The environments after each possible partition, or after the partition heals.
    AfterPartition { environment: u32, after: Vec<u32> },
}

/// The numbers that one other engine knows, and the definitions to send to it.
#[derive(Default)]
pub(crate) struct Encoder {
    parts: [NumberSet; KINDS],
    observations: NumberSet,
    /// The parts whose hashes have been sent: a subset of `parts`.
    hashed: [NumberSet; KINDS],
    /// Definitions that were not sent yet.
    definitions: Vec<Definition>,
}

#[derive(Default)]
struct NumberSet(Vec<bool>);

impl NumberSet {
    fn contains(&self, number: u32) -> bool {
        self.0.get(number as usize).copied().unwrap_or(false)
    }

    fn insert(&mut self, number: u32) {
        let place = number as usize;
        if self.0.len() <= place {
            self.0.resize((place + 1).next_power_of_two(), false);
        }
        self.0[place] = true;
    }
}

impl Encoder {
    /// An encoder that begins with the definition of the initial state.
    pub(crate) fn new(space: &mut Space<'_>) -> Self {
        let (initial, _) = space.initial();
        let mut encoder = Self::default();
        for (kind, part) in each_part(space.node_count, &initial) {
            encoder.parts[kind].insert(part);
        }
        encoder.definitions.push(Definition::Initial(initial));
        encoder
    }

    /// Packs states for the other engine, which must unpack all parcels in order.
    pub(crate) fn pack(&mut self, space: &Space<'_>, chunk: Chunk) -> Parcel {
        let mut hashes = Vec::new();
        for vector in chunk.vectors() {
            for (kind, part) in each_part(space.node_count, vector) {
                if !self.hashed[kind].contains(part) {
                    self.hashed[kind].insert(part);
                    self.part(space, kind, part);
                    let hash = space.interner.fingerprint(kind, part);
                    hashes.push(PartHash { kind, part, hash });
                }
            }
        }
        Parcel {
            definitions: std::mem::take(&mut self.definitions),
            hashes,
            states: chunk,
        }
    }

    fn part(&mut self, space: &Space<'_>, kind: usize, part: u32) {
        if self.parts[kind].contains(part) {
            return;
        }
        let after = part;
        // An origin refers only to parts that were found earlier, so the recursion ends. Their
        // definitions are pushed first, which is the order that the receiver needs.
        let definition = match space.origin(kind, part) {
            Origin::Initial => unreachable!("the initial state is defined first"),
            Origin::Step(step) => return self.step(space, step),
            Origin::Forged(forgeries) => {
                let forgeries = space.forgeries.get(forgeries);
                for envelope in &forgeries.received {
                    self.part(space, ENVELOPE, *envelope);
                }
                let forged = forgeries.forged.to_vec();
                for envelope in &forged {
                    self.parts[ENVELOPE].insert(*envelope);
                }
                Definition::Forged {
                    byzantine: short(forgeries.byzantine),
                    received: forgeries.received.to_vec(),
                    forged,
                }
            }
            Origin::Notice => {
                let link = space.ends(part);
                let kind = space.envelopes.get(part).notice.expect("a notice");
                Definition::Notice { link, kind, after }
            }
            Origin::Moved(envelope) => {
                self.part(space, ENVELOPE, envelope);
                Definition::Moved {
                    envelope,
                    position: space.envelopes.get(part).position,
                    after,
                }
            }
            Origin::AfterObservation(environment, step) => {
                self.part(space, ENVIRONMENT, environment);
                let observation = space.stepped(step).observation;
                if !self.observations.contains(observation) {
                    self.step(space, step);
                }
                Definition::AfterObservation {
                    environment,
                    observation,
                    after,
                }
            }
            Origin::AfterAction(environment, action) => {
                self.part(space, ENVIRONMENT, environment);
                Definition::AfterAction {
                    environment,
                    action,
                    after,
                }
            }
            Origin::AfterPartition(environment) => {
                self.part(space, ENVIRONMENT, environment);
                let after = space
                    .environments
                    .get(environment)
                    .partitions
                    .clone()
                    .unwrap_or_default()
                    .into_vec();
                for next in &after {
                    self.parts[ENVIRONMENT].insert(*next);
                }
                Definition::AfterPartition { environment, after }
            }
        };
        self.parts[kind].insert(part);
        self.definitions.push(definition);
    }

    fn step(&mut self, space: &Space<'_>, step: u32) {
        let (before, input) = space.cause(step);
        self.part(space, NODE, before);
        if let Input::Message(envelope) = input {
            self.part(space, ENVELOPE, envelope);
        }
        let stepped = *space.stepped(step);
        let sent: Vec<u32> = space.sent(step).to_vec();
        self.parts[NODE].insert(stepped.after);
        for envelope in &sent {
            self.parts[ENVELOPE].insert(*envelope);
        }
        if stepped.observation != NONE {
            self.observations.insert(stepped.observation);
        }
        // The alternatives of a step have consecutive numbers.
        let earlier = (0..step)
            .rev()
            .take_while(|earlier| space.cause(*earlier) == (before, input));
        self.definitions.push(Definition::Step {
            before,
            input,
            alternative: short(earlier.count()),
            after: stepped.after,
            sent,
            observation: stepped.observation,
        });
    }
}

/// A map from the numbers of one other engine to our own.
#[derive(Default)]
pub(crate) struct Decoder {
    parts: [Vec<u32>; KINDS],
    observations: Vec<u32>,
}

/// Two engines disagree on the behaviour of the model.
#[derive(Debug)]
pub(crate) struct Mismatch;

impl From<Mismatch> for SearchError {
    fn from(Mismatch: Mismatch) -> Self {
        Self::WorkersDisagree
    }
}

impl Decoder {
    /// Computes the parts of a definition and maps their numbers.
    fn define(&mut self, space: &mut Space<'_>, definition: &Definition) -> Result<(), Mismatch> {
        match definition {
            Definition::Initial(theirs) => self.define_initial(space, theirs)?,
            Definition::Step {
                before,
                input,
                alternative,
                after,
                sent,
                observation,
            } => {
                let input = match input {
                    Input::Message(envelope) => Input::Message(self.ours(ENVELOPE, *envelope)?),
                    Input::Call(_) | Input::Timer(_) | Input::Boot(_) | Input::Crash => *input,
                };
                let before = self.ours(NODE, *before)?;
                let mut steps = space.steps(before, input);
                let step = steps.nth(*alternative as usize).ok_or(Mismatch)?;
                put(&mut self.parts[NODE], *after, space.stepped(step).after);
                self.put_outputs(space, step, sent, *observation)?;
            }
            Definition::Forged {
                byzantine,
                received,
                forged,
            } => {
                let received: Vec<u32> = received
                    .iter()
                    .map(|envelope| self.ours(ENVELOPE, *envelope))
                    .collect::<Result<_, _>>()?;

                let forgeries = space.forgeries(*byzantine as usize, &received);
                self.put_all(ENVELOPE, forged, &space.forgeries.get(forgeries).forged)?;
            }
            Definition::AfterObservation {
                environment,
                observation,
                after,
            } => {
                let observation = self.observations.get(*observation as usize).copied();
                let environment = self.ours(ENVIRONMENT, *environment)?;
                let ours = space.after_observation(environment, observation.ok_or(Mismatch)?);
                put(&mut self.parts[ENVIRONMENT], *after, ours);
            }
            Definition::AfterAction {
                environment,
                action,
                after,
            } => {
                let ours = space.after_action(self.ours(ENVIRONMENT, *environment)?, *action);
                put(&mut self.parts[ENVIRONMENT], *after, ours);
            }
            Definition::Notice { link, kind, after } => {
                let ours = space.notice(link.0, link.1, *kind);
                put(&mut self.parts[ENVELOPE], *after, ours);
            }
            Definition::Moved {
                envelope,
                position,
                after,
            } => {
                let ours = space.at_position(self.ours(ENVELOPE, *envelope)?, *position);
                put(&mut self.parts[ENVELOPE], *after, ours);
            }
            Definition::AfterPartition { environment, after } => {
                let ours = space.partitions(self.ours(ENVIRONMENT, *environment)?);
                self.put_all(ENVIRONMENT, after, &ours)?;
            }
        }
        Ok(())
    }

    /// Maps the other engine's numbers of the messages and of the observation of our `step`.
    fn put_outputs(
        &mut self,
        space: &Space<'_>,
        step: u32,
        sent: &[u32],
        observation: u32,
    ) -> Result<(), Mismatch> {
        // Both lists are in the order of sending, which does not depend on numbering.
        self.put_all(ENVELOPE, sent, space.sent(step))?;
        let ours = space.stepped(step).observation;
        if (observation == NONE) != (ours == NONE) {
            return Err(Mismatch);
        }
        if observation != NONE {
            put(&mut self.observations, observation, ours);
        }
        Ok(())
    }

    fn define_initial(&mut self, space: &mut Space<'_>, theirs: &[u32]) -> Result<(), Mismatch> {
        let (ours, _) = space.initial();
        if ours.len() != theirs.len() {
            return Err(Mismatch);
        }
        for ((kind, theirs), ours) in each_part(space.node_count, theirs).zip(ours) {
            put(&mut self.parts[kind], theirs, ours);
        }
        Ok(())
    }

    fn put_all(&mut self, kind: usize, theirs: &[u32], ours: &[u32]) -> Result<(), Mismatch> {
        if theirs.len() != ours.len() {
            return Err(Mismatch);
        }
        for (theirs, ours) in theirs.iter().zip(ours) {
            put(&mut self.parts[kind], *theirs, *ours);
        }
        Ok(())
    }

    fn ours(&self, kind: usize, theirs: u32) -> Result<u32, Mismatch> {
        let known = self.parts[kind].get(theirs as usize).copied();
        known.filter(|ours| *ours != NONE).ok_or(Mismatch)
    }

    /// Computes the parts that a parcel defines, so that its states can be translated.
    pub(crate) fn learn(&mut self, space: &mut Space<'_>, parcel: &Parcel) -> Result<(), Mismatch> {
        for definition in &parcel.definitions {
            self.define(space, definition)?;
        }
        for &PartHash { kind, part, hash } in &parcel.hashes {
            if KINDS <= kind || space.interner.fingerprint(kind, self.ours(kind, part)?) != hash {
                return Err(Mismatch);
            }
        }
        Ok(())
    }

    /// Appends a state of the other engine to `ours`, in our numbers.
    pub(crate) fn translate(
        &self,
        node_count: usize,
        theirs: &StateVector,
        ours: &mut Vec<u32>,
    ) -> Result<(), Mismatch> {
        for (kind, part) in each_part(node_count, theirs) {
            ours.push(self.ours(kind, part)?);
        }
        // A valid state has at least its nodes and its environment.
        (node_count < theirs.len()).then_some(()).ok_or(Mismatch)
    }

    /// Appends the states of a parcel to a level, in our numbers.
    pub(crate) fn unpack(
        &mut self,
        space: &mut Space<'_>,
        parcel: &Parcel,
        into: &mut Level,
    ) -> Result<(), SearchError> {
        self.learn(space, parcel)?;
        let mut ours = Vec::new();
        for theirs in parcel.states.vectors() {
            ours.clear();
            self.translate(space.node_count, theirs, &mut ours)?;
            into.push(&ours);
        }
        Ok(())
    }
}

fn put(numbers: &mut Vec<u32>, theirs: u32, ours: u32) {
    let place = theirs as usize;
    if numbers.len() <= place {
        numbers.resize((place + 1).next_power_of_two(), NONE);
    }
    numbers[place] = ours;
}
