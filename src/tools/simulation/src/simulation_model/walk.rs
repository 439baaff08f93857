//! A random run without time: each step is drawn from those that the model permits.
//!
//! In a timed run a fault lasts, so the messages of one moment tend to share their fate, and a
//! timeout is rare while a leader is heard. That reaches deep into a protocol's normal work. A
//! *walk*, as this file makes it, is the opposite: every message is lost or overtaken by itself,
//! and any timer may fire. It soon meets a bug that needs several half-finished elections in a row.

use std::collections::BTreeMap;

use quorate_checker_core::action::Action;
use quorate_checker_core::state::DynEnvelope;
use quorate_checker_core::tooling::{Outputs, Run};
use quorate_checker_core::value::{Shared, variant};
use quorate_machine::{NodeId, NodeSet};

use super::{any_forgery, is_ordered};
use crate::Rng;

/// The number of turns of a walk, for each node.
const TURNS_PER_NODE: usize = 100;

/// The outward form of a step. Steps of one shape mostly take one branch of a handler.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    /// The variant of the message or the timer.
    input: String,
    messages: usize,
    timers: usize,
}

/// The chances that a seed draws for its walk, in percent.
struct Chances {
    /// The chance that a message is lost.
    loss: u64,
    /// The chance that a message which arrives is any of those that were ever sent, even a lost
    /// one.
    straggler: u64,
    /// The chance that a turn splits the nodes anew into two sides, which do not hear each other.
    split: u64,
    /// The chance that a turn goes to a client.
    call: u64,
    /// The chance that a turn goes to a timer, although messages are under way.
    timer: u64,
    /// The chance that a turn goes to a Byzantine node, or breaks a link.
    attack: u64,
}

struct Walk {
    run: Run,
    seed: u64,
    rng: Rng,
    chances: Chances,
    /// The messages that are yet to arrive, unless links are ordered.
    under_way: Vec<Shared<DynEnvelope>>,
    /// One side of the present split, which is empty if there is none.
    side: NodeSet,
    /// The number of the next call that the seed draws, if the model has random calls.
    next_call: u32,
    /// The number of steps of each shape so far.
    shapes: BTreeMap<Shape, u64>,
}

/// Takes the walk of a seed from the first state of a run. Liveness is not checked: after so many
/// early timeouts, one that doubles may have grown beyond any guaranteed time.
pub(super) fn walk(run: Run, seed: u64) -> Run {
    let mut rng = Rng::of_run(seed);
    let mut walk = Walk {
        chances: Chances {
            loss: rng.any_of(&[0, 20, 40, 50]),
            straggler: rng.any_of(&[0, 5, 30]),
            split: rng.any_of(&[0, 0, 3]),
            call: rng.any_of(&[10, 30]),
            timer: rng.any_of(&[3, 10, 25]),
            attack: rng.any_of(&[3, 15]),
        },
        under_way: run.first_messages(),
        run,
        seed,
        rng,
        side: NodeSet::EMPTY,
        next_call: 0,
        shapes: BTreeMap::new(),
    };
    for _ in 0..TURNS_PER_NODE * walk.run.model().len() {
        if walk.run.violated.is_none() {
            walk.take_turn();
        }
    }
    walk.run
}

impl Walk {
    fn happens(&mut self, percent: u64) -> bool {
        self.rng.below(100) < percent
    }

    fn any(&mut self, is_wanted: impl Fn(&Action) -> bool) -> Option<Action> {
        self.rng.pick(&self.run.possible(is_wanted))
    }

    fn take_turn(&mut self) {
        let nodes = NodeSet::first(self.run.model().len());
        if self.happens(self.chances.split) {
            self.side = nodes.iter().filter(|_| self.rng.one_in(2)).collect();
        }
        let correct = nodes.len() - self.run.model().fault_budget().byzantine;
        let is_any_down = self.run.state().running().count() < correct;
        let is_starting = self.run.state().environment.adversary.unstarted > 0;
        let action = if is_starting || is_any_down && self.run.model().allows_restarts() {
            self.any(|action| matches!(action, Action::Restart { .. }))
        } else if self.happens(self.chances.call) && self.call() {
            return;
        } else {
            self.attack().or_else(|| self.timer_or_message())
        };
        if let Some(action) = action {
            self.take(action);
        }
    }

    /// Lets a client call. Returns false if none does.
    fn call(&mut self) -> bool {
        let draws_calls = self.run.model().draws_calls();
        let mut calls = if draws_calls {
            self.run.drawn_calls(self.next_call)
        } else {
            let is_call =
                |action: &Action| matches!(action, Action::Call { .. } | Action::Retry { .. });
            self.run.possible(is_call)
        };
        // A script is short, so few of its calls should be spent on nodes that only refuse them.
        if !draws_calls && !self.rng.one_in(16) {
            calls.retain(|call| !self.run.is_refused(call));
        }
        let number = self.next_call;
        self.next_call += 1;
        let Some(call) = self.rng.pick(&calls) else {
            return false;
        };
        if draws_calls {
            let outputs = self.run.take_drawn(call, self.seed, number, &mut self.rng);
            self.send(outputs);
        } else {
            self.take(call);
        }
        true
    }

    /// Perhaps a forged message, or the reset of an ordered link.
    fn attack(&mut self) -> Option<Action> {
        if !self.happens(self.chances.attack) {
            return None;
        }
        let forgery = any_forgery(&self.run, &mut self.rng);
        let may_break = is_ordered(&self.run) && self.rng.one_in(4);
        let is_break =
            |action: &Action| matches!(action, Action::Reset { .. } | Action::Disconnect(..));
        forgery.or_else(|| may_break.then(|| self.any(is_break))?)
    }

    fn timer_or_message(&mut self) -> Option<Action> {
        let timer = |walk: &mut Self| walk.any(|action| matches!(action, Action::Fire { .. }));
        if self.happens(self.chances.timer) {
            timer(self).or_else(|| self.message())
        } else {
            self.message().or_else(|| timer(self))
        }
    }

    /// The arrival of any message that is under way.
    fn message(&mut self) -> Option<Action> {
        let side = self.side;
        let is_heard = |sent: &DynEnvelope| side.contains(sent.from) == side.contains(sent.to);
        if is_ordered(&self.run) || self.happens(self.chances.straggler) {
            return self.any(|action| matches!(action, Action::Deliver(sent) if is_heard(sent)));
        }
        while !self.under_way.is_empty() {
            let place = self.rng.any_index(self.under_way.len());
            let sent = self.under_way.swap_remove(place);
            let delivery = is_heard(&sent).then_some(Action::Deliver(sent));
            if let Some(delivery) = delivery.filter(|delivery| self.run.is_possible(delivery)) {
                return Some(delivery);
            }
        }
        None
    }

    fn take(&mut self, action: Action) {
        let steps = self.run.path.len();
        let outputs = self.run.take_at_random(action.clone(), &mut self.rng);
        let has_changed = self.run.path.len() > steps;
        let victim = has_changed.then(|| self.victim(&action, &outputs));
        self.send(outputs);
        if let Some(crash) = victim.flatten().map(Action::Crash)
            && self.run.is_possible(&crash)
        {
            self.run.take_at_random(crash, &mut self.rng);
        }
    }

    fn send(&mut self, outputs: Outputs) {
        for sent in outputs.sent {
            if !self.happens(self.chances.loss) {
                self.under_way.push(sent);
            }
        }
    }

    /// The node that has just taken this action, if it is to crash now.
    ///
    /// A crash does harm mostly in some short phase, such as between two writes to the disk. One at
    /// a random turn rarely hits that phase, since most steps are heartbeats and their like. So the
    /// n-th step of each shape is followed by a crash with a chance of one in 3n.
    fn victim(&mut self, action: &Action, outputs: &Outputs) -> Option<NodeId> {
        let input = if self.run.state().environment.adversary.crashes == 0 {
            return None;
        } else if let Action::Deliver(sent) = action {
            variant(&sent.message)
        } else if let Action::Fire { timer, .. } = action {
            variant(timer)
        } else {
            String::new()
        };
        let shape = Shape {
            input,
            messages: outputs.sent.len(),
            timers: outputs.timers.len(),
        };
        let times = self.shapes.entry(shape).or_default();
        *times += 1;
        action.node().filter(|_| self.rng.one_in(3 * *times))
    }
}
