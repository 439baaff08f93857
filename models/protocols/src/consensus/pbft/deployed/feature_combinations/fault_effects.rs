//! The effects that the fault of a row must have on its features.

use quorate_checker::state::Snapshot;
use quorate_checker::variant::Variant;
use quorate_machine::{Map, NodeId, State};
use quorate_papers_models::faults::crashed;
use quorate_protocols::consensus::pbft::{Durable, Reply, Sequence, View, ViewStatus};

use super::Fault::{Byzantine, Crash, Flood, Loss, PermanentPartition};
use super::Feature::{Batches, Checkpoint, Ordering, Reads, Tokens, Transfer, ViewChange};
use super::{Feature, LAST, Model, Row};
use crate::consensus::pbft::Replica;
use crate::consensus::pbft::forgeries::OUTSIDER;
use crate::consensus::pbft::history::History;

type Subject = State<Variant<Replica>>;
type Now<'a> = Snapshot<'a, Variant<Replica>, History>;

impl Row {
    /// Requires that the fault of this row affects the subject.
    pub(super) fn with_effects_of_fault(self, model: Model) -> Model {
        let features = self.features.iter().copied();
        match self.fault {
            Byzantine(faulty) => {
                let lies = features.filter_map(effect_of_lie);
                lies.fold(model, |model, (name, holds)| {
                    self.sometimes_at_subject(model, name, move |subject| holds(subject, faulty))
                })
            }
            Flood => {
                let name = "a Byzantine client takes the subject's room for requests and for reads";
                self.sometimes_at_subject(model, name, |subject| {
                    let rooms = [&subject.volatile.pending, &subject.volatile.reads];
                    rooms
                        .iter()
                        .all(|room| room.keys().any(|(node, _)| *node == OUTSIDER))
                })
            }
            Crash => {
                let effects = features.filter_map(effect_of_crash);
                effects.fold(model, |model, (name, holds)| {
                    model.sometimes(name, move |now| {
                        crashed(now).any(|(_, disk)| holds(self, disk, now))
                    })
                })
            }
            // The effect of a permanent partition is required by the liveness under it.
            Loss | PermanentPartition(_) => model,
        }
    }

    fn sometimes_at_subject(
        self,
        model: Model,
        name: &'static str,
        holds: impl Fn(&Subject) -> bool + Send + Sync + 'static,
    ) -> Model {
        model.sometimes(name, move |now| {
            now.node(self.subject)
                .and_then(|node| node.up())
                .is_some_and(&holds)
        })
    }

    /// The index of the first client that `feature` adds.
    fn first_client_of(self, feature: Feature) -> usize {
        let earlier = self.features.iter().take_while(|other| **other != feature);
        earlier.map(|other| other.clients().len()).sum()
    }
}

/// True if the reply of `faulty` differs from that of another replica.
fn is_contradicted(replies: &Map<NodeId, Reply>, faulty: NodeId) -> bool {
    let lie = replies.get(&faulty);
    lie.is_some_and(|lie| replies.values().any(|reply| reply != lie))
}

/// A condition on the subject, given the Byzantine replica.
type EffectOfLie = fn(&Subject, NodeId) -> bool;

fn effect_of_lie(feature: Feature) -> Option<(&'static str, EffectOfLie)> {
    Some(match feature {
        Ordering => (
            "the subject has a true and a Byzantine answer",
            |subject, faulty| {
                let mut calls = subject.volatile.waiting.values();
                calls.any(|call| is_contradicted(&call.answers, faulty))
            },
        ),
        Reads => (
            "the subject has a true and a Byzantine reading",
            |subject, faulty| {
                let mut calls = subject.volatile.waiting.values();
                calls.any(|call| is_contradicted(&call.readings, faulty))
            },
        ),
        Checkpoint => (
            "the subject has a Byzantine vote against its checkpoint",
            |subject, faulty| {
                subject.volatile.checkpoints.values().any(|votes| {
                    let lie = votes.get(&faulty);
                    lie.is_some_and(|lie| votes.values().any(|vote| vote.value != lie.value))
                })
            },
        ),
        Transfer => (
            "the subject fetches a state from a Byzantine replica",
            |subject, faulty| {
                let source = subject.volatile.source.as_ref();
                subject.volatile.fetching.is_some()
                    && source.is_some_and(|source| source.node == faulty)
            },
        ),
        ViewChange => (
            "the subject stays in view 1 while a Byzantine replica asks for view 2",
            |subject, faulty| {
                let lie = subject.volatile.view_changes.get(&faulty);
                (subject.durable.view, subject.durable.status) == (View(1), ViewStatus::Active)
                    && lie.is_some_and(|lie| lie.value.view == View(2))
            },
        ),
        Batches | Tokens => return None,
    })
}

/// A condition on a row, on the disk of its subject, which is down, and on the whole state.
type EffectOfCrash = fn(Row, &Durable, &Now<'_>) -> bool;

fn effect_of_crash(feature: Feature) -> Option<(&'static str, EffectOfCrash)> {
    Some(match feature {
        Ordering => (
            "the subject crashes between preparing and executing write 5",
            |_, disk, _| {
                disk.certificates.contains_key(&Sequence(LAST))
                    && disk.service.executed < Sequence(LAST)
            },
        ),
        Transfer => (
            "the subject crashes while a state is on its way to it",
            |row, disk, now| {
                let mut others = now.running();
                disk.low() < Sequence(2)
                    && others.any(|(_, other)| other.volatile.loans.contains_key(&row.subject))
            },
        ),
        ViewChange => (
            "the subject crashes during its view change",
            |_, disk, _| disk.status == ViewStatus::Changing,
        ),
        Reads => ("the subject crashes during a read", |row, _, now| {
            // A client gives up its request if the node at which it waits crashes.
            now.clients[row.first_client_of(Reads)].next == 1 && !now.ghost.clients.0.has_read()
        }),
        Batches | Checkpoint | Tokens => return None,
    })
}
