//! Seeded bugs of gossip. The checks in `mod.rs` describe them.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State};
use quorate_protocols::storage::gossip::{
    Batch, Cell, Durable, Event, Gossip, Index, Message, Timer, Value, Volatile,
};
use quorate_protocols::values::clock::{Dot, Vector, Version};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    NoTieBreak,
    LastArrivalWins,
    CountsOwnWrites,
    NoTombstones,
    TakesLateCopies,
    ForgetsEverything,
    TakesBatchForAll,
    AnswersWithMajority,
    SkipsGaps,
    NoLazyRepair,
    NoBypass,
    ForwardsLastBatch,
    ForgetsLosers,
    NeverGivesUp,
    TrustsReports,
    SweepsOwnOnly,
    HidesStrays,
    NoVisits,
    BypassesAll,
    SweepsByTreeAlone,
    ServesOwnWritesOnly,
    TrustsTallies,
}

impl Mutation<Gossip> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Gossip>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Gossip>,
    ) -> Volatile {
        if *self == Self::ForgetsEverything {
            *durable = Durable::default();
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Gossip,
        state: &mut State<Gossip>,
        input: Input<Gossip>,
        out: &mut Outbox<Gossip>,
    ) -> Option<Input<Gossip>> {
        match input {
            Input::Message { from, message } => {
                self.modify_message(correct, state, from, message, out)
            }
            Input::Timer(Timer::Repair(_)) if *self == Self::NoLazyRepair => None,
            Input::Timer(Timer::Bypass(..)) if *self == Self::NoBypass => None,
            Input::Timer(Timer::Overdue) if *self == Self::SweepsByTreeAlone => None,
            Input::Timer(Timer::Visit(_)) if *self == Self::NoVisits => None,
            Input::Timer(timer @ Timer::Bypass(child, _)) if *self == Self::BypassesAll => {
                state.volatile.bypassed.insert(child);
                Some(Input::Timer(timer))
            }
            Input::Timer(Timer::Repair(origin)) if *self == Self::NeverGivesUp => {
                let repairs = state.volatile.repairs.clone();
                correct.on_timer(state, Timer::Repair(origin), out);
                state.volatile.repairs = repairs;
                out.set_timer(Timer::Repair(origin));
                None
            }
            input => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &Gossip,
        before: &State<Gossip>,
        state: &mut State<Gossip>,
        mut outputs: Vec<Output<Gossip>>,
    ) -> Vec<Output<Gossip>> {
        match self {
            Self::NoTombstones => remove_tombstones(&mut state.durable),
            Self::AnswersWithMajority => {
                let known = state.volatile.sweep.sides.len() + 1;
                let answers = correct.members.ids().len() < 2 * known;
                outputs.retain(|output| answers || !matches!(output, Output::Event(_)));
            }
            Self::ForgetsLosers => edit(&mut state.durable, |version| version.past = Vector::new()),
            Self::CountsOwnWrites => {
                let mut own = before.durable.seen.get(correct.me);
                for output in &mut outputs {
                    if let Output::Event(Event::Done { dot, .. }) = output {
                        own += 1;
                        let node = correct.me;
                        let new = Dot { node, counter: own };
                        edit(&mut state.durable, |version| {
                            if version.dot == *dot {
                                version.dot = new;
                            }
                        });
                        *dot = new;
                    }
                }
                let seen = state.durable.seen.iter();
                let others = seen.filter(|(node, _)| *node != correct.me);
                state.durable.seen = others.chain([(correct.me, own)]).collect();
            }
            _ => {}
        }
        state.volatile.index = Index::of(correct, &state.durable);
        outputs
    }
}

impl Bug {
    fn modify_message(
        self,
        correct: &Gossip,
        state: &mut State<Gossip>,
        from: NodeId,
        mut message: Message,
        out: &mut Outbox<Gossip>,
    ) -> Option<Input<Gossip>> {
        let time = |cell: &Cell| cell.versions().first().map(|version| version.dot.counter);
        match (self, &mut message) {
            (Self::NoTieBreak, Message::Delta(update, _)) => update
                .cells
                .retain(|(key, new)| time(new) != time(&state.durable.cell(key))),
            (Self::TakesBatchForAll, Message::Delta(_, batch))
            | (Self::ForwardsLastBatch, Message::Delta(_, batch @ Batch::Last)) => {
                *batch = Batch::Only;
            }
            (Self::SkipsGaps, Message::Push(update)) => update.after = 0,
            (Self::HidesStrays, Message::Digest(digest)) => digest.strays.retain(|_, _| false),
            (Self::TrustsReports, Message::Report { seen, .. }) => *seen = Vector::new(),
            (Self::TrustsTallies, Message::Tally { written, .. }) => *written = Vector::new(),
            (Self::ServesOwnWritesOnly, Message::Fetch { after, .. })
                if after.node != correct.me =>
            {
                return None;
            }
            (Self::SweepsOwnOnly, Message::Sweep { wanted, .. }) => *wanted = 0,
            (Self::TakesLateCopies, Message::Delta(update, _)) => state
                .durable
                .cells
                .merge_left(&update.cells.iter().cloned().collect()),
            (Self::LastArrivalWins, Message::Delta(update, _)) => {
                let cells = update.cells.clone();
                correct.on_message(state, from, message, out);
                state.durable.cells.extend(cells);
                state.volatile.index = Index::of(correct, &state.durable);
                return None;
            }
            _ => {}
        }
        Some(Input::Message { from, message })
    }
}

/// Removes each key whose versions are all tombstones.
fn remove_tombstones(durable: &mut Durable) {
    let has_value = |cell: &Cell| {
        cell.versions()
            .iter()
            .any(|version| version.value.is_some())
    };
    durable.cells.retain(|_, cell| has_value(cell));
}

/// Applies `change` to every version on the disk.
pub(super) fn edit(durable: &mut Durable, change: impl Fn(&mut Version<Value>)) {
    let edited = |cell: &Cell| {
        let mut versions = cell.versions().to_vec();
        versions.iter_mut().for_each(&change);
        Cell::try_from(versions).unwrap_or_default()
    };
    let cells = durable.cells.iter();
    durable.cells = cells
        .map(|(key, cell)| (key.clone(), edited(cell)))
        .collect();
}
