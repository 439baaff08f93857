//! Seeded bugs of data synchronization.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_protocols::storage::merkle_sync::{Durable, Event, Message, Sync, Volatile};
use quorate_protocols::values::merkle::keyed::Place;

use super::symbolic_hash::SymbolicHash;
use crate::common::prelude::*;

type Replica = Sync<SymbolicHash>;

/// A seeded bug. The checks in `mod.rs` describe each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    SkipOtherShapes,
    NoTieBreak,
    ArrivalWins,
    NoTombstones,
    ClockNotPersisted,
    PushesOwnEntriesOnly,
}

impl Mutation<Replica> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile<String>,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile<String> {
        if *self == Self::ClockNotPersisted {
            durable.time = 0;
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        _: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        match input {
            Input::Message { from, message } => {
                let message = self.modify_message(correct, state, (from, message))?;
                Some(Input::Message { from, message })
            }
            input => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &Replica,
        _: &State<Replica>,
        state: &mut State<Replica>,
        outputs: Vec<Output<Replica>>,
    ) -> Vec<Output<Replica>> {
        // These two events, and nothing else, are the outputs of a client's write at this replica.
        if let [
            Output::Event(Event::Stored { key, entry }),
            Output::Event(Event::Done { .. }),
        ] = outputs.as_slice()
            && *self == Self::NoTombstones
            && entry.value.is_none()
        {
            state.durable.entries.remove(key);
            let tree = &mut state.volatile.tree;
            tree.remove(&correct.hasher, correct.shape, key);
        }
        outputs
    }
}

impl Bug {
    fn modify_message(
        self,
        correct: &Replica,
        state: &mut State<Replica>,
        (from, message): (NodeId, Message<String>),
    ) -> Option<Message<String>> {
        let branches = |place: &Place| state.volatile.tree.branches(correct.shape, *place);
        match (self, &message) {
            (Self::SkipOtherShapes, Message::Offer { place, .. }) if branches(place) => None,
            (Self::SkipOtherShapes, Message::Children { place, .. }) if !branches(place) => None,
            (Self::PushesOwnEntriesOnly, Message::Push { entry, .. }) => {
                (entry.version.node == from).then_some(message)
            }
            (Self::NoTieBreak, Message::Push { key, entry }) => {
                let known = state.durable.entries.get(key);
                let is_newer = known.is_none_or(|known| known.version.time < entry.version.time);
                is_newer.then_some(message)
            }
            (Self::ArrivalWins, Message::Push { key, .. }) => {
                state.durable.entries.remove(key);
                Some(message)
            }
            _ => Some(message),
        }
    }
}
