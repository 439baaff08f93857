//! Checks liveness properties by running a *fair suffix*: one fair schedule, without further
//! faults, from a given state.
//!
//! A `recovers` property asks of *every* reachable state: if nothing more goes wrong, is the goal
//! reached, and how soon? The schedule is this one:
//!
//! 1. The partition heals, and every node that is down restarts from its disk. Byzantine nodes fall
//!    silent. [Bounds](crate::bounds) are lifted (switched off), so that a bound such as a highest
//!    term cannot prevent progress. In a [crash-stop](crate::model::ClusterModel::crash_stop)
//!    model, no node restarts.
//! 2. The messages in flight are either all lost or all delivered once more. Both cases are tried,
//!    and both must reach the goal. From then on every message arrives once, in the order of
//!    sending, before any timer fires.
//! 3. Timers fire in the order in which they are due, by
//!    [`Machine::delay`](quorate_machine::Machine::delay). Node *i* of *n* takes the delay that
//!    lies *(i + 1) / (n + 1)* of the way through the range, which breaks ties as random delays
//!    would.
//! 4. Clients continue their scripts, and take turns among their *contacts*, the nodes that they
//!    may call. A call that is [refused](crate::ghost::Ghost::is_refusal) is retried at the
//!    next contact. Once all contacts have refused, the client waits until a timer fires.
//!
//! [Ordered links](crate::Network::Ordered) lose nothing without a fault, and the search itself
//! tries every fault. So on such links the messages in flight always arrive, except those of a node
//! that the fair suffix crashes and those that a permanent partition blocks. Links have no capacity
//! in a fair suffix. Where nodes notice broken connections, such a crash or partition gives them
//! one disconnect notification.
//!
//! If a step makes [random choices](quorate_machine::Outbox::choose), their outcomes are
//! pseudo-random, and the same in every run of the checker.
//!
//! [`FairSuffix`](crate::property::FairSuffix) can require more: that the goal is reached
//! while some nodes are permanently down, that the goal stays true, and that a new call is served
//! afterwards.
//! [`ClusterModel::tolerates_partitions`](crate::model::ClusterModel::tolerates_partitions) runs
//! the same schedule while a partition lasts: the messages that the partition blocks are lost.
//!
//! A fair suffix takes steps that the search may withhold, such as those of a timer that is held
//! back. So every safety property is checked after each step of a fair suffix, too, and the
//! verdict names the one that is violated. There are four limits. A property that reads the
//! messages in flight is skipped. Only properties of the nodes alone are checked during a new call
//! of `then_serves` or `then_reaches`, which the ghost (history variable) does not see.
//! [`ClusterModel::only_within_bounds`](crate::model::ClusterModel::only_within_bounds) exempts a
//! property. And in a model with an [assumption](crate::model::ClusterModel::assuming), only
//! refinement is checked from the first step that breaks the assumption, or from the first call
//! that the ghost does not see.
//!
//! This is one fair schedule, not all of them. If it succeeds from every state, the goal is always
//! reachable. If it fails, the cluster misses its goal although no fault remains. stateright's
//! `eventually` would quantify over all schedules, but it misses cycles, and paths that join a
//! state which it has already visited.
//!
//! This module defines the schedule, and logs it for traces. The search runs a faster, equivalent
//! implementation, `engine/properties/fair_suffix.rs`.

pub(crate) mod log;

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};

use crate::models::DynModel;
use crate::nodes::input::NodeInput;
use crate::nodes::node::Status;
use crate::properties::property::{
    Condition, DynProperty, Kind, NewCall, Plan, Steadiness, Within,
};
use crate::states::action::Action;
use crate::states::state::{Client, DynEnvelope, ModelState, Notice};
use crate::steps::fair_suffix::log::{Cause, Taken};
use crate::steps::narration::failure;
use crate::steps::rerun::Rerun;
use crate::values::value::{DynValue, Shared, fingerprint};

/// After this many deliveries and calls without a timer in between, the exchange of messages is
/// considered endless, and the fair suffix fails.
pub(crate) const DELIVERIES_MAX: u32 = 10_000;

/// Delays are capped at thirty days, so that their sums do not overflow.
const DELAY_MAX: Duration = Duration::from_hours(720);

/// The conditions under which one fair suffix starts.
#[derive(Clone, Copy)]
pub(crate) struct Start<'a> {
    /// The property with the goal and the options of this fair suffix: one of the
    /// [fair suffixes](DynProperty::fair_suffixes) of a property.
    pub(crate) case: &'a DynProperty,
    /// True if the messages in flight are delivered, false if they are lost.
    pub(crate) delivers: bool,
    /// The nodes that the fair suffix takes down permanently.
    pub(crate) failed: NodeSet,
}

/// The outcome of the period during which a goal must stay true.
pub(crate) enum Watched {
    /// The goal held throughout, and the value that `FairSuffix::then_keeps` watches did not
    /// change.
    Steady,
    /// The goal became false or the watched value changed. The timers that fired until then count
    /// as `cost` against the fair suffix's bound. Any period that begins before the change would
    /// also contain the change, so the fair suffix continues from here.
    Changed { cost: u64 },
    /// A machine failed, or messages caused each other without end.
    Failed,
}

/// The first fair suffix from `state` that does not reach the goal within `limit`.
pub(crate) fn failing<'a>(
    model: &DynModel,
    state: &ModelState,
    limit: Within,
    property: &'a DynProperty,
) -> Option<Start<'a>> {
    let mut starts = starts(model, state, property);
    starts.find(|start| !Schedule::new(model, state, *start, None).recovers(limit))
}

/// True if some fair suffix from `state` has anything to do: its goal is false at its start, or it
/// requires more than the goal.
pub(crate) fn asks_for_something(
    model: &DynModel,
    state: &ModelState,
    property: &DynProperty,
) -> bool {
    starts(model, state, property).any(|start| {
        start.case.plan.goes_beyond_goal() || !Schedule::new(model, state, start, None).is_at_goal()
    })
}

/// The starts of all fair suffixes of a property from `state`.
fn starts<'a>(
    model: &DynModel,
    state: &ModelState,
    property: &'a DynProperty,
) -> impl Iterator<Item = Start<'a>> {
    let is_reliable = model.faults.network.is_ordered();
    let stopped = model.stopped(state);
    let is_asked = |case: &&DynProperty| {
        let when = case.plan.when.as_ref();
        when.is_none_or(|when| when.holds(&state.parts()))
    };
    let cases = property.fair_suffixes().iter().filter(is_asked);
    cases.flat_map(move |case| {
        let start = move |delivers, failed| Start {
            case,
            delivers,
            failed,
        };
        let arriving = (case.plan.delivers && !is_reliable).then(|| start(true, NodeSet::EMPTY));
        // The nodes that have stopped count among the failures that the protocol tolerates.
        let failures = case.plan.failures.iter();
        let failures = failures.filter(move |failed| stopped.is_subset(**failed));
        [start(is_reliable, NodeSet::EMPTY)]
            .into_iter()
            .chain(arriving)
            .chain(failures.map(move |failed| start(is_reliable, *failed)))
    })
}

/// True if the message `sent`, which is in flight on an ordered link, is lost when a fair suffix
/// begins. That is so if the plan's partition blocks it, if all nodes restart, or if its sender or
/// receiver has `failed`.
fn breaks_link(plan: &Plan, failed: NodeSet, sent: &DynEnvelope) -> bool {
    let is_partitioned = plan
        .partition
        .as_ref()
        .is_some_and(|partition| partition.blocks(sent.from, sent.to));
    is_partitioned || plan.restarts || failed.contains(sent.from) || failed.contains(sent.to)
}

/// The messages that arrive on ordered links when a fair suffix begins, in order. `in_flight` are
/// the sorted messages of the state, and `running` are its running nodes.
pub(crate) fn arriving_in_order<'a>(
    model: &DynModel,
    plan: &Plan,
    failed: NodeSet,
    running: NodeSet,
    in_flight: impl Iterator<Item = &'a Shared<DynEnvelope>>,
) -> Vec<Shared<DynEnvelope>> {
    let survivors = if plan.restarts {
        NodeSet::EMPTY
    } else {
        running.difference(failed)
    };
    let arrives = |sent: &&Shared<DynEnvelope>| {
        !breaks_link(plan, failed, sent) || sent.notice.is_some() && survivors.contains(sent.to)
    };
    let mut arriving: Vec<_> = in_flight.filter(arrives).cloned().collect();
    if model.has_notices() {
        for to in survivors {
            let is_partitioned = |from| {
                plan.partition
                    .as_ref()
                    .is_some_and(|partition| !partition.connects(from, to))
            };
            let lost = running
                .iter()
                .filter(|from| failed.contains(*from) || is_partitioned(*from));
            arriving.extend(lost.filter_map(|from| model.notice(from, to, Notice::Queued)));
        }
    }
    arriving
}

/// The `recovers` property, with its bound, whose failing fair suffix follows `state` in a
/// counterexample to `property`. That is `property` itself if it is a `recovers` property. A safety
/// property has one only if it is true in `state`, and a fair suffix from there violates it.
pub(crate) fn ending<'a>(
    model: &'a DynModel,
    state: &ModelState,
    property: &'a DynProperty,
) -> Option<(Within, &'a DynProperty)> {
    let with_bound = |property: &'a DynProperty| match property.kind {
        Kind::Recovers { within } => Some((within, property)),
        Kind::Always | Kind::Sometimes | Kind::Eventually => None,
    };
    if property.kind != Kind::Always || !model.satisfies(property, state) {
        return with_bound(property);
    }
    let all = model.properties.iter().chain(model.spare_fair_suffixes());
    all.filter_map(with_bound)
        .find(|(_, liveness)| model.violated_by(liveness, state) == Some(property.name))
}

fn violation(property: &str) -> String {
    format!("{property:?} is violated")
}

/// The time after which a timer fires in a fair suffix.
pub(crate) fn delay(model: &DynModel, id: NodeId, timer: &DynValue) -> Duration {
    let declared = model
        .machine(id)
        .map_or(Duration::ZERO..Duration::ZERO, |machine| {
            machine.delay(timer)
        });
    let range = declared.start.min(DELAY_MAX)..declared.end.min(DELAY_MAX);
    let width = range.end.saturating_sub(range.start);
    let nodes = u32::try_from(model.len()).unwrap_or(u32::MAX);
    let place = u32::try_from(id.0).unwrap_or(u32::MAX).saturating_add(1);
    range.start + width * place / nodes.saturating_add(1)
}

/// One attempt of a client to have a call served.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Attempt {
    /// The index of the client.
    pub(crate) client: usize,
    /// The index of the call in the client's script.
    pub(crate) call: u32,
    /// The node that was called.
    pub(crate) node: NodeId,
}

/// The calls attempted during a fair suffix.
#[derive(Default)]
pub(crate) struct Attempts(smallvec::SmallVec<Attempt, 8>);

impl Attempts {
    /// Chooses a contact at which the client has not yet attempted its next call, and records the
    /// attempt. Returns `None` if the client has tried all `contacts`.
    pub(crate) fn choose(
        &mut self,
        client: usize,
        at: Client,
        contacts: NodeSet,
    ) -> Option<NodeId> {
        let attempt = |node| Attempt {
            client,
            call: at.next,
            node,
        };
        let fresh = || {
            contacts
                .iter()
                .filter(|node| !self.0.contains(&attempt(*node)))
        };
        // The offset spreads clients and successive calls over the contacts. `checked_rem` fails if
        // no contact is left.
        let node = fresh().nth((client + at.next as usize).checked_rem(fresh().count())?)?;
        self.0.push(attempt(node));
        Some(node)
    }

    /// The refused attempts at each client's current call.
    pub(crate) fn refused(&self, clients: &[Client]) -> Vec<Attempt> {
        let is_refused = |Attempt { client, call, node }: &Attempt| {
            clients
                .get(*client)
                .is_some_and(|at| at.next == *call && at.waiting != Some(*node))
        };
        self.0.iter().copied().filter(is_refused).collect()
    }

    /// Forgets the refusals of idle clients when a timer fires, so that those clients try all their
    /// contacts again.
    pub(crate) fn on_timer(&mut self, clients: &[Client]) {
        let refused = self.refused(clients).into_iter();
        let waiting = (0..).zip(clients).filter_map(|(client, at)| {
            Some(Attempt {
                client,
                call: at.next,
                node: at.waiting?,
            })
        });
        self.0 = refused
            .filter(|attempt| clients[attempt.client].waiting.is_some())
            .chain(waiting)
            .collect();
    }
}

/// A timer that is set during a fair suffix. Timers fire in the order of this type.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DueTimer {
    /// The time since the start of the fair suffix at which the timer fires.
    when: Duration,
    node: NodeId,
    timer: DynValue,
}

/// A fair suffix in progress. The network of `state` is empty: the messages are queued in
/// `in_flight` instead, in the order of sending.
struct Schedule<'a> {
    model: &'a DynModel,
    goal: &'a Condition,
    plan: &'a Plan,
    state: ModelState,
    now: Duration,
    due: Vec<DueTimer>,
    in_flight: VecDeque<Shared<DynEnvelope>>,
    /// The number of messages at the front of `in_flight` that are older than the fair suffix. No
    /// connection breaks later, so only these can be notices.
    inherited: usize,
    /// The new call that must be served after the goal is reached. `None` until that phase begins.
    new_call: Option<&'a NewCall>,
    is_served: bool,
    /// The number of contacts that have received the new call, and have not answered it.
    unanswered: usize,
    /// The client that makes the scripted calls again. `None` until that phase begins.
    rerun: Option<Rerun>,
    has_history: bool,
    /// The safety property that a step has violated.
    violated: Option<&'static str>,
    /// True once the model's assumption has been broken, even if it holds again by now.
    is_beyond_assumption: bool,
    attempts: Attempts,
    /// For each client, the place in its script before which it stops. In a simulation model that
    /// is the end of its present round (one repetition of the script), since the limits of a fair
    /// suffix were chosen for one round.
    script_ends: Vec<usize>,
    /// The steps so far, if they are wanted for a trace.
    log: Option<Vec<Taken>>,
    /// The reason why the fair suffix was given up. Written only if there is a `log`.
    end: String,
    /// The refused attempts when the goal was last tested. Written only if there is a `log`.
    refusals: Vec<Attempt>,
}

impl<'a> Schedule<'a> {
    fn new(
        model: &'a DynModel,
        state: &ModelState,
        start: Start<'a>,
        log: Option<Vec<Taken>>,
    ) -> Self {
        let plan = &start.case.plan;
        let in_flight = if model.faults.network.is_ordered() {
            let running = state.running().collect();
            arriving_in_order(model, plan, start.failed, running, state.network.iter())
        } else if start.delivers {
            state.network.to_vec()
        } else {
            Vec::new()
        };
        let mut schedule = Self {
            model: model.for_fair_suffixes(),
            goal: &start.case.condition,
            plan,
            state: state.clone().without_messages(),
            now: Duration::ZERO,
            due: Vec::new(),
            inherited: in_flight.len(),
            in_flight: in_flight.into(),
            new_call: None,
            is_served: false,
            unanswered: 0,
            rerun: None,
            has_history: model.for_fair_suffixes().tracks_history(plan),
            violated: None,
            is_beyond_assumption: false,
            attempts: Attempts::default(),
            script_ends: model.ends_of_rounds(&state.environment.clients),
            log,
            end: String::new(),
            refusals: Vec::new(),
        };
        schedule.state.environment.adversary.retire();
        for (place, id) in (0..model.len()).zip((0..).map(NodeId)) {
            if (plan.restarts || start.failed.contains(id))
                && let Some(crashed) = state.nodes[place].crashed()
            {
                schedule.record(|| Cause::Action(Action::Crash(id)));
                model.replace_node(&mut schedule.state, place, crashed);
                model.observe_crash(&mut schedule.state.environment, id);
            }
        }
        schedule.test_assumption();
        let stay_down = start.failed.union(model.stopped(state));
        for (id, node) in (0..).map(NodeId).zip(schedule.state.nodes.clone()) {
            match node.status() {
                Status::Up => schedule.set(id, &node.timers()),
                Status::Down { .. } if !stay_down.contains(id) => {
                    schedule.act(&Action::Restart { node: id, lost: 0 });
                }
                Status::Down { .. } | Status::Byzantine => {}
            }
        }
        schedule
    }

    /// Runs the fair suffix. Returns true if the goal is reached within `limit`, and the plan's
    /// new call, if it has one, is then served.
    fn recovers(&mut self, limit: Within) -> bool {
        if !self.run(limit, self.plan.steadiness.as_ref(), Self::is_at_goal) {
            return false;
        }
        if self.plan.rerun.is_some() {
            self.rerun = Some(Rerun::default());
            self.restart_timers();
            return self.run(limit, None, |at| {
                at.rerun
                    .is_some_and(|rerun| rerun.is_done(at.model, at.state.running().collect()))
            });
        }
        let Some(new_call) = &self.plan.new_call else {
            return true;
        };
        self.new_call = Some(new_call);
        self.restart_timers();
        let calls = &self.model.liveness.new_calls;
        for node in new_call
            .contacts
            .intersection(self.state.running().collect())
        {
            if !self.is_served || new_call.is_recorded() {
                self.unanswered += 1;
                self.new_call(node, &calls[new_call.at(node)]);
                if !self.settle() {
                    return false;
                }
            }
        }
        let is_served = self.run(limit, None, |at| {
            let until = new_call.until.as_ref();
            at.is_served || until.is_some_and(|until| until.holds(&at.state.parts()))
        });
        is_served && (!new_call.is_recorded() || self.awaits_late_replies(limit))
    }

    /// Runs on after the first reply, until all calls are answered or `limit` has passed. A node
    /// that is cut off often answers only at a timeout, and wrongly. False if safety is violated.
    fn awaits_late_replies(&mut self, limit: Within) -> bool {
        let mut spent = 0;
        while spent < limit.budget() && self.unanswered > 0 {
            let before = self.now;
            if !self.fire() {
                break;
            }
            spent += limit.cost(self.now.saturating_sub(before));
            if !self.settle() {
                return false;
            }
        }
        true
    }

    fn restart_timers(&mut self) {
        self.due.clear();
        for (id, node) in (0..).map(NodeId).zip(self.state.nodes.clone()) {
            self.set(id, &node.timers());
        }
    }

    /// Makes a call that belongs to no script.
    fn new_call(&mut self, node: NodeId, call: &DynValue) {
        self.record(|| Cause::NewCall(node, call.clone()));
        if self.has_history && self.sees_ghost() {
            self.model
                .on_new_call(&mut self.state.environment, node, call);
        }
        self.step(node, &NodeInput::Call(call));
        self.test_assumption();
    }

    fn has_failed(&self) -> bool {
        self.state.environment.failure.is_some() || self.violated.is_some()
    }

    /// False during a new call that the ghost does not see.
    fn sees_ghost(&self) -> bool {
        self.new_call.is_none_or(NewCall::is_recorded)
    }

    /// Notes whether the present state breaks the model's assumption. A call that the ghost does
    /// not see counts as breaking it, since the ghost cannot tell.
    fn test_assumption(&mut self) {
        if let Some(assumption) = &self.model.liveness.assumption {
            self.is_beyond_assumption |=
                !self.sees_ghost() || !(assumption.holds)(&self.state.environment.ghost);
        }
    }

    /// Evaluates the safety properties in the present state.
    fn check_safety(&mut self) {
        let sees_ghost = self.sees_ghost();
        let parts = self.state.parts();
        let mut kept = self.model.liveness.kept_properties.iter();
        let violated = kept.find(|DynProperty { condition, .. }| {
            (sees_ghost || condition.is_of_nodes()) && !condition.holds_in_fair_suffix(&parts)
        });
        self.violated = violated.map(|property| property.name);
    }

    /// Runs until the goal is reached. False if that takes more than `limit`.
    fn run(
        &mut self,
        limit: Within,
        steadiness: Option<&Steadiness>,
        goal: impl Fn(&Self) -> bool,
    ) -> bool {
        let mut seen = HashMap::new();
        let mut spent = 0;
        let mut changes = 0;
        while spent <= limit.budget() {
            if !self.settle() {
                return false;
            }
            if self.log.is_some() {
                self.refusals = self.refused();
            }
            if goal(self) {
                match steadiness.map_or(Watched::Steady, |steadiness| self.watch(limit, steadiness))
                {
                    Watched::Steady => return true,
                    Watched::Failed => return false,
                    Watched::Changed { cost } => {
                        if let Some(last) = self.log.as_mut().and_then(|log| log.last_mut()) {
                            last.remark = Some("The goal was reached, but does not last.".into());
                        }
                        spent = spent.saturating_add(cost);
                        changes += 1;
                        continue;
                    }
                }
            }
            if let Some(log) = &self.log
                && let Some(before) = seen.insert(self.fingerprint(), log.len())
            {
                self.give_up(|| format!("The steps from r{} on repeat forever.", before + 1));
                return false;
            }
            let before = self.now;
            if !self.fire() {
                self.give_up(|| "No timer is set: nothing more happens.".to_owned());
                return false;
            }
            spent += limit.cost(self.now.saturating_sub(before));
        }
        let now = self.now;
        let advice = if self.model.expects_violation {
            ""
        } else if self.model.is_simulation() {
            " If it only takes longer, raise the bound. If it must hold only within the model's \
             bounds, which this run may exceed, say so by `.only_within_bounds(..)`."
        } else {
            " If it only takes longer, raise the bound."
        };
        self.give_up(|| {
            let unsteady = match changes {
                0 => String::new(),
                1 => " The goal was reached once, but did not last.".to_owned(),
                _ => format!(" The goal was reached {changes} times, but never lasted."),
            };
            format!("Not {limit}: given up at {now:.1?}.{unsteady}{advice}")
        });
        false
    }

    fn is_at_goal(&self) -> bool {
        self.refused().is_empty() && self.goal.holds(&self.state.parts())
    }

    /// Continues from the goal for the period of `steadiness`, and checks that the goal stays true
    /// and the value stays the same.
    fn watch(&mut self, limit: Within, steadiness: &Steadiness) -> Watched {
        let first = steadiness.value(&self.state.parts());
        let mut kept = 0;
        let mut cost = 0;
        while kept < steadiness.period.budget() {
            let before = self.now;
            if !self.fire() {
                break;
            }
            let waited = self.now.saturating_sub(before);
            kept += steadiness.period.cost(waited);
            cost += limit.cost(waited);
            if !self.settle() {
                return Watched::Failed;
            }
            if !self.is_at_goal() || steadiness.value(&self.state.parts()) != first {
                return Watched::Changed { cost };
            }
        }
        Watched::Steady
    }

    fn refused(&self) -> Vec<Attempt> {
        let clients = &self.state.environment.clients;
        self.attempts
            .refused(if self.plan.has_calls { clients } else { &[] })
    }

    /// Adds the step that is about to be taken to the log.
    fn record(&mut self, cause: impl FnOnce() -> Cause) {
        if let Some(log) = &mut self.log {
            log.push(Taken {
                before: self.state.clone(),
                cause: cause(),
                remark: None,
            });
        }
    }

    fn give_up(&mut self, reason: impl FnOnce() -> String) {
        if self.log.is_some() {
            self.end = reason();
        }
    }

    fn set(&mut self, id: NodeId, timers: &[DynValue]) {
        for timer in timers {
            self.due.retain(|due| due.node != id || due.timer != *timer);
            let delay = delay(self.model, id, timer);
            self.due.push(DueTimer {
                when: self.now + delay,
                node: id,
                timer: timer.clone(),
            });
        }
    }

    /// Performs an action that gives an input to a node, and logs it. Does nothing if the node
    /// cannot take the input.
    fn act(&mut self, action: &Action) {
        let model = self.model;
        let Some((id, input)) = model.input(&self.state, action) else {
            return;
        };
        if self.log.is_some()
            && !self.has_failed()
            && model.effect_of(&self.state, id, &input, &[]).is_some()
        {
            self.record(|| Cause::Action(action.clone()));
        }
        if let Action::Call { client, node } = action {
            let environment = &mut self.state.environment;
            if self.has_history {
                model.on_call(environment, *client, *node);
            } else {
                model.wait(&mut environment.clients, *client, *node);
            }
        }
        self.step(id, &input);
        // A call changes the ghost even if the node does nothing.
        self.test_assumption();
    }

    /// Gives an input to a node. Each message that the node sends is queued, even if an equal one
    /// was sent before.
    fn step(&mut self, id: NodeId, input: &NodeInput<'_>) {
        let effect = self.model.effect_of(&self.state, id, input, &[]);
        let Some(effect) = effect.filter(|_| !self.has_failed()) else {
            return;
        };
        for event in &effect.events {
            if let Some((rerun, answers)) = self.rerun.as_mut().zip(self.plan.rerun.as_ref())
                && let Some(is_reply) = answers(event)
            {
                rerun.on_answer(is_reply);
            }
            self.is_served |= self
                .new_call
                .is_some_and(|new_call| (new_call.serves)(event));
            let answers = usize::from(self.model.answers_new_call(event));
            self.unanswered = self.unanswered.saturating_sub(answers);
            let is_recorded = self.has_history && self.sees_ghost();
            let environment = &mut self.state.environment;
            if is_recorded {
                self.model
                    .observe(environment, id, std::slice::from_ref(event), None);
            } else if self.new_call.is_none() && self.rerun.is_none() {
                self.model.finish(&mut environment.clients, id, event);
            }
        }
        self.state.environment.failure.clone_from(&effect.failure);
        let node = &mut self.state.nodes[usize::try_from(id.0).expect("a node of this model")];
        let changes = *node != effect.after || !effect.events.is_empty();
        node.clone_from(&effect.after);
        self.test_assumption();
        if changes && !self.has_failed() && !self.is_beyond_assumption {
            self.check_safety();
        }
        let partition = self.plan.partition.as_ref();
        let passes = |to| !partition.is_some_and(|partition| partition.blocks(id, to));
        for sent in effect.sent.iter().filter(|envelope| passes(envelope.to)) {
            if !self
                .model
                .is_unaware(self.in_flight.range(..self.inherited), sent)
            {
                self.in_flight.push_back(sent.clone());
            }
        }
        self.set(id, &effect.timers);
    }

    /// The hash of everything that decides what happens next, provided that no message is in
    /// flight. If a hash repeats, the fair suffix is in an endless cycle.
    fn fingerprint(&self) -> u64 {
        let due = self
            .due
            .iter()
            .map(|due| (due.when.saturating_sub(self.now), due.node, &due.timer));
        // Each attempt that is given up lengthens the history, but that does not help the client.
        let environment = self.rerun.is_none().then_some(&self.state.environment);
        fingerprint(&(
            &self.state.nodes,
            environment,
            due.collect::<Vec<_>>(),
            self.refused(),
            self.rerun,
        ))
    }

    /// Delivers messages and lets clients call until nothing is left to do. Returns false if that
    /// does not end, or if a node fails.
    fn settle(&mut self) -> bool {
        // A long run of a simulation model may have left many messages, each of which may cause one
        // for every node. The models that are searched must have the limit that the engine has.
        let backlog = if self.model.is_simulation() {
            self.in_flight.len() * self.model.len()
        } else {
            0
        };
        for _ in 0..DELIVERIES_MAX as usize + backlog {
            if self.has_failed() {
                break;
            }
            let delivery = self.in_flight.pop_front().map(Action::Deliver);
            self.inherited = self.inherited.saturating_sub(1);
            if let Some(action) = delivery.or_else(|| self.next_call()) {
                self.act(&action);
            } else if self.call_again().is_none() {
                return true;
            }
        }
        let failed = self
            .state
            .environment
            .failure
            .as_deref()
            .map(failure)
            .or(self.violated.map(violation));
        self.give_up(|| match failed {
            Some(failed) => format!("The run ends, because {failed}."),
            None => "Messages cause each other without end.".to_owned(),
        });
        false
    }

    /// Makes the next call of the rerun, if one is due.
    fn call_again(&mut self) -> Option<()> {
        let model = self.model;
        let (call, node) = self
            .rerun
            .as_mut()?
            .call(model, self.state.running().collect())?;
        self.new_call(node, &model.liveness.reruns[call]);
        Some(())
    }

    /// The next call of the first idle client that has a running contact.
    fn next_call(&mut self) -> Option<Action> {
        if !self.plan.has_calls || self.new_call.is_some() || self.rerun.is_some() {
            return None;
        }
        let running: NodeSet = self.state.running().collect();
        let clients = self.state.environment.clients.iter().enumerate();
        let mut idle = clients.filter(|(_, at)| at.waiting.is_none());
        idle.find_map(|(client, at)| {
            if at.next as usize >= self.script_ends[client] {
                return None;
            }
            let contacts = self.model.contacts_of(client).intersection(running);
            let node = self.attempts.choose(client, *at, contacts)?;
            Some(Action::Call { client, node })
        })
    }

    /// Fires the timer that is due first. Returns false if no timer is set.
    fn fire(&mut self) -> bool {
        let state = &self.state;
        // Forget the timers that have been cancelled since they were set.
        self.due.retain(|due| {
            let node = state.node(due.node);
            node.is_some_and(|node| node.timers().binary_search(&due.timer).is_ok())
        });
        let first = (0..self.due.len()).min_by(|a, b| self.due[*a].cmp(&self.due[*b]));
        let Some(first) = first else {
            return false;
        };
        let DueTimer { when, node, timer } = self.due.remove(first);
        self.now = when;
        self.attempts.on_timer(&self.state.environment.clients);
        self.rerun.iter_mut().for_each(Rerun::on_timer);
        self.act(&Action::Fire { node, timer });
        true
    }
}

impl DynModel {
    /// Evaluates a property in a state. For `recovers`, returns whether every fair suffix from the
    /// state reaches the goal without violating safety. For `eventually`, returns whether the goal
    /// is true in the state.
    pub fn satisfies(&self, property: &DynProperty, state: &ModelState) -> bool {
        if state.environment.is_starting() {
            return matches!(property.kind, Kind::Always | Kind::Recovers { .. });
        }
        match property.kind {
            Kind::Always | Kind::Sometimes | Kind::Eventually => {
                property.condition.holds(&state.parts())
            }
            Kind::Recovers { within } => failing(self, state, within, property).is_none(),
        }
    }

    /// Evaluates an `always` or `recovers` property in a state, and returns the name of the
    /// property that is violated. If the first failing fair suffix violates safety, or a node
    /// panics in it, that is the name of the safety property.
    pub fn violated_by(&self, property: &DynProperty, state: &ModelState) -> Option<&'static str> {
        let within = match property.kind {
            Kind::Recovers { within } if !state.environment.is_starting() => within,
            Kind::Always | Kind::Sometimes | Kind::Recovers { .. } | Kind::Eventually => {
                return (!self.satisfies(property, state)).then_some(property.name);
            }
        };
        let start = failing(self, state, within, property)?;
        let mut schedule = Schedule::new(self, state, start, None);
        schedule.recovers(within);
        // If a node has failed, one of the properties about failures says how.
        let is_about_failure =
            |property: &&DynProperty| self.property_names.about_failures.contains(&property.name);
        let mut about_failures = self.properties.iter().filter(is_about_failure);
        let failure =
            about_failures.find(|property| !property.condition.holds(&schedule.state.parts()));
        let unsafe_by = schedule.violated.or(failure.map(|property| property.name));
        Some(unsafe_by.unwrap_or(property.name))
    }

    /// True if a path that ends in `state` is a counterexample to an `always` or `recovers`
    /// property. A safety property is refuted by the state itself, or by a fair suffix from it.
    pub fn is_refuted_in(&self, property: &DynProperty, state: &ModelState) -> bool {
        self.violated_by(property, state) == Some(property.name)
            || property.kind == Kind::Always && ending(self, state, property).is_some()
    }
}
