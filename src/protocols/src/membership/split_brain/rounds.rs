//! Numbered heartbeats, by which a node bounds the age of each report on its own clock.
//!
//! The heartbeats that a node sends at one time are a *round*. Each heartbeat *echoes* the latest
//! round that its sender has heard from its receiver, and so is younger than that round. The
//! receiver has set the round's timers before the round left, and never restarts them. So neither
//! a delay in the network nor a pause of the receiver makes a report count for longer.

use serde::{Deserialize, Serialize};

use super::{SplitBrain, Status, Timer, set_status};
use quorate_machine::{Map, NodeId, NodeSet, Outbox, State};

/// Identifies a round among all those of its node. A later round is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Round {
    /// The node's [incarnation](super::Durable::incarnation).
    pub incarnation: u64,
    /// The number of the round since the node booted.
    pub number: u64,
}

/// A node's own rounds, and those that it has heard.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rounds {
    /// The number of this node's latest round.
    pub latest: u64,
    /// The number of its oldest round that is not stale.
    pub oldest: u64,
    /// The number of the oldest round that the reports of its last decision have echoed.
    pub basis: u64,
    /// The latest round of each other reachable node.
    pub heard: Map<NodeId, Round>,
    /// The number of the round that each report has echoed. A node that does not hear this one
    /// echoes none.
    pub echoed: Map<NodeId, u64>,
}

impl SplitBrain {
    /// Begins a round, and starts its timers.
    pub(super) fn begin_round(&self, state: &mut State<Self>, out: &mut Outbox<Self>) -> Round {
        let number = self.next(state.volatile.rounds.latest);
        state.volatile.rounds.latest = number;
        out.set_timer(Timer::Stale(number));
        out.set_timer(Timer::Overdue(number));
        Round {
            incarnation: state.durable.incarnation,
            number,
        }
    }

    /// The number of a round or of an incarnation that follows this one.
    pub(super) fn next(&self, number: u64) -> u64 {
        number.saturating_add(1).min(self.rounds_max)
    }

    /// True if a heartbeat has been overtaken by a later one, or echoes a stale round.
    pub(super) fn is_stale(
        state: &State<Self>,
        from: NodeId,
        round: Round,
        echo: Option<Round>,
    ) -> bool {
        let rounds = &state.volatile.rounds;
        let is_recent = |echo: Round| {
            echo.incarnation == state.durable.incarnation
                && (rounds.oldest..=rounds.latest).contains(&echo.number)
        };
        rounds.heard.get(&from) > Some(&round) || !echo.is_none_or(is_recent)
    }

    /// Drops the reports that may be as old as the round with this number.
    pub(super) fn on_stale(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let rounds = &mut state.volatile.rounds;
        rounds.oldest = rounds.oldest.max(number.saturating_add(1));
        let stale = rounds.echoed.iter().filter(|(_, echo)| **echo <= number);
        for node in stale.map(|(node, _)| *node).collect::<NodeSet>() {
            self.forget(state, node, out);
        }
    }

    /// Steps aside if the last decision has been out of date for the whole limit. [`Timer::Limit`]
    /// comes first, unless the node was paused: that timer starts only when the node notices.
    pub(super) fn on_overdue(state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        if state.volatile.status == Status::Undecided && state.volatile.rounds.basis <= number {
            set_status(state, Status::Aside, out);
        }
    }

    /// Records the oldest round on which the decision rests, while the node serves by one.
    pub(super) fn record_basis(state: &mut State<Self>) {
        if !matches!(state.volatile.status, Status::Undecided | Status::Aside) {
            let rounds = &mut state.volatile.rounds;
            let oldest = rounds.echoed.values().copied().min();
            rounds.basis = oldest.unwrap_or(rounds.latest);
        }
    }
}

impl Rounds {
    /// Records the rounds in a heartbeat that is not stale.
    pub(super) fn hear(&mut self, from: NodeId, round: Round, echo: Option<Round>) {
        self.heard.insert(from, round);
        match echo {
            Some(echo) => self.echoed.insert(from, echo.number),
            None => self.echoed.remove(&from),
        };
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.heard.remove(&node);
        self.echoed.remove(&node);
    }
}
