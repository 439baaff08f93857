//! The refinement mapping: the meaning of a synchronous cluster in the terms of `split-brain.spec`.
//!
//! The checker sees the whole cluster as one node, and so does the specification. No heartbeat is
//! in flight between two steps: a tick sends and delivers them all.
//!
//! The state has the ticks that are left of each timer. A wait that is too short can be explained
//! by further ticks, but only while those leave the other timers as they are. So the refinement
//! violation may be reported after the start of the wait, but no later than the step that violates
//! the property.
//!
//! A node on the losing side of a partition *steps aside* (stops serving). The winning side takes
//! over after a delay, the *margin*. Each heartbeat carries a *report*: the nodes that its sender
//! hears. A report is *settled* once it has been stable for a set time.

use std::sync::Arc;

use quorate_checker::clocks::TimedCluster;
use quorate_checker::error::CheckError;
use quorate_checker::refinement::{Conclusion, Oracle, Refusal, StateRef, Step};
use quorate_protocols::membership::split_brain::{
    self, Roster, SplitBrain, Status, Timer, Verdict, resolve,
};
use quorate_prover::{Abstraction, Quorum, Refinement, Suggestions, Value, View, encoded};
pub use quorate_specs::SPLIT_BRAIN as SPECIFICATION;

use super::synchronous::{Cluster, NodeEvent, Synchronous, TimedState, replay_tick};
use crate::common::prelude::*;

type WholeCluster = TimedCluster<Synchronous>;

/// Checks that a cluster refines [`SPECIFICATION`].
pub(super) fn refinement() -> impl Oracle<WholeCluster> {
    let refinement = Refinement::new(&SPECIFICATION, |step: &Step<'_, WholeCluster>| {
        let before = step.before.volatile.map(|cluster| &cluster.nodes);
        let after = step.after.volatile.map(|cluster| &cluster.nodes);
        // Most steps only cut a link or answer a client request.
        (before != after).then(|| Settings(step.machine.machines[&NodeId(0)].machine().clone()))
    });
    OfMembers(Arc::new(refinement.allow_untaken_actions()))
}

/// A refinement check in which the sort `node` has the members of the cluster, and not only the one
/// node that the checker sees.
struct OfMembers(Arc<dyn Oracle<WholeCluster>>);

fn among_members<'a>(step: &Step<'a, WholeCluster>) -> Step<'a, WholeCluster> {
    let copy = |&StateRef { durable, volatile }: &StateRef<'a, WholeCluster>| StateRef {
        durable,
        volatile,
    };
    Step {
        nodes: step.machine.model.nodes,
        // The crash of a member is a step of the cluster, which itself never crashes.
        may_crash: false,
        before: copy(&step.before),
        after: copy(&step.after),
        sent: step.sent.clone(),
        events: step.events.clone(),
        ..*step
    }
}

impl Oracle<WholeCluster> for OfMembers {
    fn specification(&self) -> &str {
        self.0.specification()
    }

    fn check(&self, step: &Step<'_, WholeCluster>) -> Result<(), String> {
        self.0.check(&among_members(step))
    }

    fn explain(&self, step: &Step<'_, WholeCluster>) -> Result<Vec<String>, Refusal> {
        self.0.explain(&among_members(step))
    }

    fn for_check(&self) -> Result<Option<Arc<dyn Oracle<WholeCluster>>>, CheckError> {
        let wrap = |oracle| -> Arc<dyn Oracle<WholeCluster>> { Arc::new(Self(oracle)) };
        Ok(self.0.for_check()?.map(wrap))
    }

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        self.0.conclude()
    }
}

/// The machine of any member. All have the same members, strategy and timing.
#[derive(Hash)]
struct Settings(SplitBrain);

/// The state of one member, in the words of the specification.
#[derive(Default)]
struct Member {
    hears: NodeSet,
    to_settle: u64,
    holds: BTreeMap<NodeId, Held>,
    stays: bool,
    /// `None` unless the member waits for the margin, or has done so.
    to_wait: Option<u64>,
    took_over: NodeSet,
    serves: bool,
    serves_for: u64,
}

/// A settled report of another member.
#[derive(PartialEq)]
struct Held {
    copy: NodeSet,
    ticks_left: u64,
}

impl Settings {
    fn member(&self, me: NodeId, node: &TimedState) -> Member {
        let left = |timer| {
            let mut timers = node.timers.running();
            timers.find_map(|(running, left)| (*running == timer).then_some(left))
        };
        let least = |timer| left(timer).map(|left| left.least);
        // Without its timer, a report or a service would never end.
        let most = |timer| left(timer).and_then(|left| left.most).unwrap_or(u64::MAX);

        let volatile = &node.volatile;
        let mut member = Member {
            hears: me.into(),
            to_settle: least(Timer::Settle).unwrap_or(0),
            to_wait: least(Timer::TakeOver),
            serves: volatile.status != Status::Aside,
            ..Member::default()
        };
        for (&other, &copy) in &volatile.reports {
            member.hears.insert(other);
            if volatile.settled.contains(other) {
                let ticks_left = most(Timer::Missing(other));
                member.holds.insert(other, Held { copy, ticks_left });
            }
        }
        match volatile.status {
            Status::Whole | Status::Stays => member.stays = true,
            Status::Undecided => member.serves_for = most(Timer::Limit),
            Status::TookOver(side) => {
                member.stays = true;
                member.to_wait = Some(0);
                member.took_over = self.0.members.difference(side);
            }
            // A node that has stepped aside keeps that status during the margin.
            Status::Aside => member.stays = member.to_wait.is_some(),
        }
        member
    }

    fn members(&self, cluster: &Cluster) -> Vec<Member> {
        let nodes = self.0.members.iter().zip(&cluster.nodes);
        nodes.map(|(me, node)| self.member(me, node)).collect()
    }

    /// True if the real resolver keeps these nodes active when they reach only each other.
    fn wins(&self, side: NodeSet) -> bool {
        side.iter().next().is_some_and(|me| {
            let view = self.view(me, side.iter().map(|node| (node, side)));
            resolve(&self.0.strategy, &view) == Verdict::Stay
        })
    }

    fn view(
        &self,
        me: NodeId,
        reports: impl Iterator<Item = (NodeId, NodeSet)>,
    ) -> split_brain::View {
        split_brain::View {
            me,
            roster: Roster {
                up: self.0.members,
                ..Roster::default()
            },
            reports: reports.collect(),
        }
    }

    /// The side that a member finds in its view, with one bit for each node.
    fn side(&self, me: NodeId, member: &Member) -> Value {
        let reports = member.holds.iter().map(|(other, held)| (*other, held.copy));
        let view = self.view(me, reports.chain([(me, member.hears)]));
        let side = view.side().unwrap_or(NodeSet::EMPTY);
        let bits = side.iter().fold(0, |bits, node| bits | 1 << node.0);
        encoded("side", bits, &side)
    }

    /// Suggests the actions between two states, where each member has handled at most one input.
    fn suggest_between(&self, old: &[Member], new: &[Member], out: &mut Suggestions<'_>) {
        let mut senders = NodeSet::EMPTY;
        for (me, (old, new)) in self.0.members.iter().zip(old.iter().zip(new)) {
            if old.stays && !new.stays {
                out.action("withdraw", (me, new.serves_for));
            }
            for other in self.0.members {
                if old.hears.contains(other) != new.hears.contains(other) {
                    out.action("notice", (me, other, new.to_settle));
                }
                match (old.holds.get(&other), new.holds.get(&other)) {
                    (Some(_), None) => out.action("forget", (me, other)),
                    (before, Some(held)) if before != Some(held) => {
                        if senders.insert(other) {
                            out.action("send", other);
                        }
                        out.action("receive", (me, other, held.ticks_left));
                    }
                    _ => {}
                }
            }
            if old.hears == new.hears && old.to_settle < new.to_settle {
                // In a restart, a node ceases to hear itself, and begins again.
                out.action("notice", (me, me, new.to_settle));
                out.action("notice", (me, me, new.to_settle));
            }
            if !old.stays && new.stays {
                out.action("stay", (me, self.side(me, new)));
            }
            if let (None, Some(margin)) = (old.to_wait, new.to_wait) {
                out.action("wait", (me, margin));
            }
            if old.took_over.is_empty() && !new.took_over.is_empty() {
                out.action("take_over", me);
            }
            if old.serves != new.serves {
                out.action(if new.serves { "serve" } else { "step_aside" }, me);
            }
        }
        for sender in senders {
            out.action("lose", sender);
        }
    }
}

impl Abstraction for Settings {
    type Machine = WholeCluster;

    fn state(&self, state: &StateRef<'_, WholeCluster>, view: &mut View<'_>) {
        let Some(cluster) = state.volatile else {
            return;
        };
        for (me, member) in self.0.members.iter().zip(self.members(cluster)) {
            for other in member.hears {
                view.local("hears", (me, other));
            }
            view.local("to_settle", (me, member.to_settle));
            for (other, held) in member.holds {
                view.local("holds", (me, other));
                view.local("held_for", (me, other, held.ticks_left));
                for listed in held.copy {
                    view.local("copy", (me, other, listed));
                }
            }
            if member.stays {
                view.local("stays", me);
            }
            if let Some(ticks) = member.to_wait {
                view.local("waits", me);
                view.local("to_wait", (me, ticks));
            }
            for other in member.took_over {
                view.local("took_over", (me, other));
            }
            if member.serves {
                view.local("serves", me);
                view.local("serves_for", (me, member.serves_for));
            }
        }
    }

    /// No message leaves the cluster.
    fn message(&self, _: NodeId, _: NodeId, (): &(), _: &mut View<'_>) {}

    /// The specification's property is about the status in a node's state. The model's properties
    /// judge the events.
    fn event(&self, _: &NodeEvent, _: &Step<'_, WholeCluster>, _: &mut View<'_>) {}

    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        let ("winning", [bits]) = (name, arguments) else {
            return None;
        };
        let members = self.0.members.iter();
        let side: NodeSet = members.filter(|node| bits >> node.0 & 1 == 1).collect();
        Some(if self.wins(side) {
            Quorum::at_least(side.len(), side)
        } else {
            // No set of nodes reaches this threshold.
            Quorum::at_least(1, NodeSet::EMPTY)
        })
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        let timing = self.0.timing;
        match (name, arguments) {
            // These are the bounds of a real cluster, in which a report lasts until the round that
            // it echoes is stale, and the limit's timer may be one interval late.
            ("max_age", []) => Some((timing.missing_ms + 2 * timing.heartbeat_ms).into()),
            ("limit", []) => Some((timing.limit_ms + timing.heartbeat_ms).into()),
            ("less", [ticks]) => Some(ticks.saturating_sub(1)),
            _ => None,
        }
    }

    /// Within one tick, a node can decide and withdraw again. So a tick is split into smaller
    /// steps.
    fn suggest(&self, step: &Step<'_, WholeCluster>, suggestions: &mut Suggestions<'_>) {
        let (Some(before), Some(after)) = (step.before.volatile, step.after.volatile) else {
            return;
        };
        let (mut moments, end) = replay_tick(step.machine, before, |state| self.members(state));
        if end == *after {
            suggestions.action("tick", ());
        } else {
            moments = vec![self.members(before), self.members(after)];
        }
        for (old, new) in moments.iter().zip(&moments[1..]) {
            self.suggest_between(old, new, suggestions);
        }
    }
}
