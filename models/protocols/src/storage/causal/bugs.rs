//! Seeded bugs of the causal store.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, Map, NodeId, Outbox, Output, State};
use quorate_protocols::storage::causal::{
    Call, Causal, Durable, Event, Message, Timer, Update, Version,
};
use quorate_protocols::values::clock::Stamp;

/// A seeded bug. The checks in `mod.rs`, `deployed.rs` and `simulation.rs` describe each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    MergedFirst,
    ReceiptTicks,
    BatchByOneClock,
    DuplicatesHeld,
    EqualIsConcurrent,
    LaterMembersDropped,
    ArrivalWins,
    SentOnce,
    StampNotSent,
    DeliversPastGaps,
    SelfDelivery,
    TruncatesAtTwoAcks,
    ResendsOnlyOwnUpdates,
    RankByOwnCount,
    WaitForever,
    DirectAcknowledgementsOnly,
    OneBatchPerTick,
}

/// The member whose counts `Bug::LaterMembersDropped` leaves out of stamps, as if it had joined
/// later.
const LATER: NodeId = NodeId(2);

impl Mutation<Causal> for Bug {
    fn modify_input(
        &self,
        correct: &Causal,
        state: &mut State<Causal>,
        input: Input<Causal>,
        out: &mut Outbox<Causal>,
    ) -> Option<Input<Causal>> {
        match (self, input) {
            (Self::SentOnce, Input::Timer(Timer::Push)) => None,
            (_, Input::Call(call)) => {
                let call = self.modify_call(correct, state, call, out)?;
                Some(Input::Call(call))
            }
            (_, Input::Message { from, mut message }) => {
                let is_handled = match &mut message {
                    Message::Update(update) => {
                        self.modify_update(correct, state, from, update, out)
                    }
                    Message::Inquire { .. } => *self == Self::DirectAcknowledgementsOnly,
                    _ => false,
                };
                (!is_handled).then_some(Input::Message { from, message })
            }
            (_, input) => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &Causal,
        before: &State<Causal>,
        state: &mut State<Causal>,
        mut outputs: Vec<Output<Causal>>,
    ) -> Vec<Output<Causal>> {
        let mut sent = Vec::new();
        outputs.retain_mut(|output| {
            match (self, output) {
                (Self::WaitForever, Output::SetTimer(Timer::GiveUp(_))) => return false,
                (Self::ResendsOnlyOwnUpdates, Output::Send { message, .. }) => {
                    let is_own = |update: &Update| update.version.origin == correct.me;
                    return !matches!(message, Message::Update(update) if !is_own(update));
                }
                (Self::SelfDelivery, Output::Event(Event::Sent(update))) => {
                    let to = correct.me;
                    let message = Message::Update(update.clone());
                    sent.push(Output::Send { to, message });
                }
                (Self::ReceiptTicks, Output::Event(Event::Delivered(_))) => {
                    let ticked = state.durable.clock.tick(correct.me);
                    assert!(ticked.is_ok(), "a model is too small to exhaust a clock");
                }
                (Self::ArrivalWins, Output::Event(Event::Delivered(update))) => {
                    let Update { key, version } = update.clone();
                    state.durable.store.insert(key, version);
                }
                _ => {}
            }
            true
        });
        outputs.extend(sent);
        if *self == Self::RankByOwnCount {
            rank_by_own_count(before, state, &outputs);
        }
        if *self == Self::OneBatchPerTick {
            state.volatile.backlogs = Map::new();
        }
        if *self == Self::TruncatesAtTwoAcks {
            let Durable { log, known, .. } = &mut state.durable;
            log.retain(|dot, _| !known.values().any(|clock| clock.covers(*dot)));
        }
        outputs
    }
}

impl Bug {
    /// Changes a client request, or handles it here and returns `None`.
    fn modify_call(
        self,
        correct: &Causal,
        state: &mut State<Causal>,
        call: Call,
        out: &mut Outbox<Causal>,
    ) -> Option<Call> {
        let clock = state.durable.clock.clone();
        match self {
            Self::EqualIsConcurrent if !clock.is_empty() && *call.token() == clock => {
                state.volatile.waiting.push(call);
                return None;
            }
            Self::LaterMembersDropped => {
                let is_known = |node| node != LATER || correct.me == LATER;
                let known = clock.iter().filter(|(node, _)| is_known(*node));
                state.durable.clock = known.collect();
                correct.on_call(state, call, out);
                state.durable.clock.merge(&clock);
                return None;
            }
            _ => {}
        }
        Some(call)
    }

    /// Applies the bug to an incoming update, which it may alter. Returns true if the update was
    /// fully handled here, and false if the correct machine should handle it.
    fn modify_update(
        self,
        correct: &Causal,
        state: &mut State<Causal>,
        from: NodeId,
        update: &mut Update,
        out: &mut Outbox<Causal>,
    ) -> bool {
        let Version { origin, stamp, .. } = update.version.clone();
        let dot = update.version.dot();
        let rank = update.version.rank();
        let clock = state.durable.clock.clone();
        let is_new = !clock.covers(dot);
        let is_next = update.version.is_next(&clock);
        let held = &mut state.volatile.held;
        match self {
            Self::MergedFirst if is_new => {
                state.durable.clock.merge(&stamp);
                held.insert(rank, update.clone());
            }
            Self::BatchByOneClock if is_new && !is_next => {
                // The hold-back queue is keyed by rank. To hold a duplicate too, give it the rank
                // of a node that does not exist.
                let copy = Stamp {
                    node: NodeId(rank.node.0 + 64),
                    ..rank
                };
                let place = if held.contains_key(&rank) { copy } else { rank };
                held.insert(place, update.clone());
            }
            Self::BatchByOneClock if is_new => {
                deliver(correct, state, update, out);
                deliver_batch(correct, state, out);
            }
            Self::DuplicatesHeld if !is_new => {
                held.insert(rank, update.clone());
            }
            Self::StampNotSent => {
                update.version.stamp = [(origin, dot.counter)].into_iter().collect();
                return false;
            }
            Self::DeliversPastGaps if is_new => deliver(correct, state, update, out),
            Self::SelfDelivery if from == correct.me => {
                out.emit(Event::Delivered(update.clone()));
            }
            _ => return false,
        }
        true
    }
}

/// Delivers an update, whatever causes are missing.
fn deliver(correct: &Causal, state: &mut State<Causal>, update: &Update, out: &mut Outbox<Causal>) {
    let Update { key, version } = update.clone();
    let dot = version.dot();
    let rank = version.rank();
    out.emit(Event::Delivered(update.clone()));
    out.set_timer(Timer::Push);
    let Durable {
        clock, log, store, ..
    } = &mut state.durable;
    clock.merge(&[(dot.node, dot.counter)].into_iter().collect());
    if store.get(&key).is_none_or(|old| old.rank() < rank) {
        store.insert(key, version);
    }
    log.insert(dot, update.clone());
    let others = correct.members.iter().filter(|node| *node != correct.me);
    out.broadcast(others, &Message::Acknowledge(clock.clone()));
}

/// Delivers all held updates that the current clock allows, without checking the clock again
/// between them.
fn deliver_batch(correct: &Causal, state: &mut State<Causal>, out: &mut Outbox<Causal>) {
    let clock = state.durable.clock.clone();
    let held = &mut state.volatile.held;
    let batch: Vec<Update> = held
        .values()
        .filter(|held| held.version.is_next(&clock))
        .cloned()
        .collect();
    held.retain(|_, held| !held.version.is_next(&clock));
    for update in batch {
        deliver(correct, state, &update, out);
    }
}

/// Resolves two versions of a key by comparing only the counter of each version's origin.
fn rank_by_own_count(
    before: &State<Causal>,
    state: &mut State<Causal>,
    outputs: &[Output<Causal>],
) {
    let rank = |version: &Version| (version.dot().counter, version.origin);
    let mut store = before.durable.store.clone();
    for output in outputs {
        if let Output::Event(Event::Sent(update) | Event::Delivered(update)) = output {
            let Update { key, version } = update.clone();
            if store.get(&key).is_none_or(|old| rank(old) < rank(&version)) {
                store.insert(key, version);
            }
        }
    }
    state.durable.store = store;
}
