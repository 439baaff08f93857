//! A run in which nothing goes wrong, for a diagram of how a protocol is meant to work.
//!
//! The shortest run in which all client requests return is seldom that one, since it loses every
//! message that it can do without, and may well end with a timeout. Nor is it a fair suffix (the
//! run that checks liveness), in which all clients call at once, bounds are lifted, and the run
//! ends as soon as some goal is met. A diagram needs one request at a time, and a path that the
//! model itself allows.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_checker_core::tooling::{DynModel, Run};
use quorate_machine::NodeId;

use crate::action::Action;
use crate::state::{DynEnvelope, nobody_waits};
use crate::value::{DynValue, Shared};

/// The most steps of the run, which a protocol whose messages cause each other would never end.
const STEPS_MAX: usize = 300;
/// The number of timers that fire after the last call, so that its effects can spread.
const LAST_TIMERS: usize = 6;

/// A run in which every message arrives at once and in order, one call is made at a time, and a
/// timer fires only when nothing else can happen. It ends at the last change of a node's state,
/// or at a violation of safety, to which a seeded bug may lead even without a fault. Returns
/// the path, and the property that is violated, if one is.
pub(crate) fn run(model: &DynModel) -> (Vec<Action>, Option<&'static str>) {
    let (initial, prefix) = model.begin();
    // The default network keeps the messages that have arrived in the prefix.
    let has_arrived = |sent: &Shared<DynEnvelope>| {
        !model.faults.network.has_queues() && prefix.contains(&Action::Deliver(sent.clone()))
    };
    let sent = initial.network.iter();
    let mut schedule = Schedule {
        in_flight: sent
            .filter(|envelope| !has_arrived(envelope))
            .cloned()
            .collect(),
        due: BTreeMap::new(),
        now: Duration::ZERO,
        steps: 0,
        run: Run::new(model.clone()),
    };
    let mut last_timers = 0;
    let mut length = 0;
    for _ in 0..STEPS_MAX {
        let delivery = schedule.delivery().or_else(|| schedule.awaited());
        let action = delivery.or_else(|| schedule.call()).or_else(|| {
            last_timers += usize::from(schedule.has_made_all_calls());
            schedule.timer().filter(|_| last_timers <= LAST_TIMERS)
        });
        let Some(action) = action else { break };
        let before = schedule.run.state().clone();
        schedule.take(action);
        let after = schedule.run.state();
        if after.nodes != before.nodes || after.environment != before.environment {
            length = schedule.run.path.len();
        }
    }
    let mut run = schedule.run;
    if run.violated.is_none() {
        run.path.truncate(length);
    }
    (run.path, run.violated)
}

struct Schedule {
    run: Run,
    /// The messages that have not arrived, the oldest first.
    in_flight: VecDeque<Shared<DynEnvelope>>,
    /// The time at which each timer fires. One that is missing was set when the run began.
    due: BTreeMap<(NodeId, DynValue), Duration>,
    now: Duration,
    steps: usize,
}

impl Schedule {
    fn take(&mut self, action: Action) {
        let node = action.node();
        // Random choices cycle through their outcomes, so that a node does not always choose the
        // same peer.
        self.steps += 1;
        let outputs = self.run.take(action, &mut |count| self.steps % count);
        self.in_flight.extend(outputs.sent);
        for (node, timer) in node.into_iter().cycle().zip(outputs.timers) {
            let due = self.now + self.run.delay(node, &timer).start;
            self.due.insert((node, timer), due);
        }
    }

    fn delivery(&mut self) -> Option<Action> {
        while let Some(sent) = self.in_flight.pop_front() {
            let is_delivery = |action: &Action| {
                matches!(action, Action::Deliver(envelope)
                    if (envelope.from, envelope.to) == (sent.from, sent.to)
                        && envelope.message == sent.message)
            };
            if let Some(action) = self.run.possible(is_delivery).pop() {
                return Some(action);
            }
        }
        None
    }

    /// The delivery of a skipped message, if it lets the waiting call return.
    ///
    /// [`Self::delivery`] skips a message that cannot arrive when its turn comes, for example
    /// because the model withholds a vote until its receiver waits for one. Without this second
    /// chance, a call that needs such a message would have to wait for a timer.
    fn awaited(&self) -> Option<Action> {
        let state = self.run.state();
        if nobody_waits(&state.environment.clients) {
            return None;
        }
        let deliveries = self
            .run
            .possible(|action| matches!(action, Action::Deliver(_)));
        deliveries.into_iter().find(|delivery| {
            let next = self.run.model().apply(state, delivery);
            !self.run.path.contains(delivery)
                && next.is_some_and(|next| nobody_waits(&next.environment.clients))
        })
    }

    /// The next call, at the first node that takes it up. A node that only refuses a call, because
    /// it does not lead, neither changes nor sends anything. Nor does one that answers a read by
    /// itself, so only the first call waits for the timers that may bring a leader about.
    fn call(&self) -> Option<Action> {
        let model = self.run.model();
        let state = self.run.state();
        if !nobody_waits(&state.environment.clients) {
            return None;
        }
        let mut calls = self
            .run
            .possible(|action| matches!(action, Action::Call { .. }));
        let Action::Call { client, .. } = *calls.first()? else {
            return None;
        };
        calls.retain(|action| matches!(action, Action::Call { client: own, .. } if *own == client));
        // Each client begins at another node.
        let first = client % calls.len();
        calls.rotate_left(first);
        let is_taken_up = |call: &&Action| {
            let next = model.apply(state, call);
            next.is_some_and(|next| next.nodes != state.nodes || next.network != state.network)
        };
        let has_begun = state
            .environment
            .clients
            .iter()
            .any(|client| client.next > 0);
        let is_idle = self
            .run
            .possible(|action| matches!(action, Action::Fire { .. }))
            .is_empty();
        let last_resort = calls.first().filter(|_| has_begun || is_idle);
        calls.iter().find(is_taken_up).or(last_resort).cloned()
    }

    fn has_made_all_calls(&self) -> bool {
        let calls = self
            .run
            .possible(|action| matches!(action, Action::Call { .. }));
        calls.is_empty() && nobody_waits(&self.run.state().environment.clients)
    }

    /// Lets the time pass until the next timer is due.
    fn timer(&mut self) -> Option<Action> {
        let timers = self
            .run
            .possible(|action| matches!(action, Action::Fire { .. }));
        let timed = timers.into_iter().filter_map(|action| {
            let Action::Fire { node, timer } = &action else {
                return None;
            };
            let first = self.run.delay(*node, timer).start;
            let due = self.due.get(&(*node, timer.clone())).copied();
            Some((due.unwrap_or(first), action))
        });
        let (due, action) = timed.min_by_key(|(due, _)| *due)?;
        // Even timers without a delay take turns.
        self.now = self.now.max(due) + Duration::from_nanos(1);
        Some(action)
    }
}
