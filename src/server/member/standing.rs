//! The members that can be counted on, from which readiness and `may_stop` follow.
//!
//! A member that answers is of no use to a quorum while it lacks much of the log, or is about to
//! stop. So each member checks its own [`Pace`], and reports the verdict to all others. A
//! follower thus knows as much about the other followers as their leader does.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet, State};
use quorate_runtime::net::Roster;

use super::notes::Report;
use super::pace::{FALLEN_BEHIND, Pace};
use crate::served::{Progress, Served};

/// The time between two checks of a member's pace. Each is reported.
const INTERVAL: Duration = Duration::from_millis(100);
/// The time between two equal reports, if the protocol has no progress to report.
const QUIET_INTERVAL: Duration = Duration::from_millis(400);
/// The age up to which a report tells how far its sender has come.
const RECENT: Duration = Duration::from_millis(500);
/// The time for which a starting member that can serve alone waits to hear of what it has missed.
const LISTENING: Duration = Duration::from_secs(1);

/// The time without progress after which a cluster counts as idle.
const IDLE: Duration = Duration::from_millis(500);

/// The facts that determine a member's standing.
pub(super) struct Facts<'a, M: Served> {
    pub(super) machine: &'a M,
    pub(super) state: &'a State<M>,
    pub(super) roster: &'a Roster,
}

impl<M: Served> Facts<'_, M> {
    /// True if the member would serve a command with the help of `helpers` only.
    pub(super) fn serves_with(&self, helpers: NodeSet) -> bool {
        let reachable = self.roster.reachable().intersection(helpers);
        self.machine.is_ready(self.state, reachable) || {
            let mut others = self.roster.reachable_from_others();
            others.retain(|node, _| helpers.contains(*node));
            self.machine.is_ready_through(self.state, &others)
        }
    }

    fn is_quorum(&self, members: NodeSet) -> bool {
        self.machine.is_quorum(self.state, members)
    }
}

/// A member's own pace, and the latest report of each other member.
#[derive(Debug)]
pub(super) struct Standing {
    me: NodeId,
    /// `None` if the protocol has no progress, so that no member is ever behind.
    pace: Option<Pace>,
    /// Each report with the time of its arrival.
    reports: BTreeMap<NodeId, (Duration, Report)>,
    sent: Option<(Duration, Report)>,
    first_checked: Option<Duration>,
    checked: Option<Duration>,
    is_available: bool,
    /// The position that this member has reached, and the time at which it did.
    position: (u64, Duration),
}

impl Standing {
    pub(super) fn new(me: NodeId, has_progress: bool) -> Self {
        Self {
            me,
            pace: has_progress.then(Pace::default),
            reports: BTreeMap::new(),
            sent: None,
            first_checked: None,
            checked: None,
            is_available: true,
            position: (0, Duration::ZERO),
        }
    }

    pub(super) fn on_report(&mut self, now: Duration, from: NodeId, report: Report) {
        self.reports.insert(from, (now, report));
    }

    /// The time of the next check.
    pub(super) fn due(&self) -> Duration {
        self.checked.map_or(Duration::ZERO, |at| at + INTERVAL)
    }

    /// Checks this member if that is due, and returns the report to send to all others, if any.
    /// `is_available` is false if the member is excluded, or about to stop.
    pub(super) fn advance<M: Served>(
        &mut self,
        now: Duration,
        facts: &Facts<'_, M>,
        is_available: bool,
    ) -> Option<Report> {
        if now < self.due() && is_available == self.is_available {
            return None;
        }
        self.checked = Some(now);
        self.is_available = is_available;
        self.reports
            .retain(|_, (arrived, _)| now <= *arrived + FALLEN_BEHIND);
        let progress = facts.machine.progress(facts.state);
        if let Some(progress) = progress {
            self.check_pace(now, facts, progress);
        }
        let report = Report {
            goal: progress.map_or(0, |it| it.goal),
            counted: self.counted(facts.roster),
        };
        let is_known = |(at, sent)| sent == report && now < at + QUIET_INTERVAL;
        if progress.is_none() && self.sent.is_some_and(is_known) {
            return None;
        }
        self.sent = Some((now, report));
        Some(report)
    }

    fn check_pace<M: Served>(&mut self, now: Duration, facts: &Facts<'_, M>, own: Progress) {
        if self.position.0 != own.reached {
            self.position = (own.reached, now);
        }
        let mut heard = NodeSet::from(self.me);
        let mut goals = Vec::new();
        for (node, (arrived, report)) in &self.reports {
            if now <= *arrived + RECENT {
                heard.insert(*node);
                goals.push(report.goal);
            }
        }
        // The highest goals may be lies, which must not make a correct member seem behind.
        goals.sort_unstable();
        let believed = goals.into_iter().nth_back(facts.machine.byzantine_max());
        let goal = own.goal.max(believed.unwrap_or(0));
        // Those without whom the member could not serve, such as its leader, know the position of
        // the cluster. Any others may be behind themselves.
        let goal = facts.serves_with(heard).then_some(goal);
        let started = *self.first_checked.get_or_insert(now);
        let pace = self.pace.get_or_insert_default();
        if facts.is_quorum(self.me.into()) {
            let has_listened =
                started + LISTENING <= now || facts.roster.known().all(|it| heard.contains(it));
            pace.observe_once(now, own.reached, goal.filter(|_| has_listened));
        } else {
            pace.observe(now, own.reached, goal);
        }
    }

    fn is_current(&self) -> bool {
        self.pace.as_ref().is_none_or(Pace::is_current)
    }

    /// The reachable members, perhaps with this one, that have caught up and are not about to stop.
    pub(super) fn counted(&self, roster: &Roster) -> NodeSet {
        let counts = |node: &NodeId| match self.reports.get(node) {
            _ if *node == self.me => self.is_available && self.is_current(),
            Some((_, report)) => report.counted.contains(*node),
            None => false,
        };
        roster.reachable().iter().filter(counts).collect()
    }

    /// True if another member lags behind this one, although nothing has been written lately.
    pub(super) fn has_idle_laggard(&self, now: Duration) -> bool {
        let (reached, since) = self.position;
        let lags = |(node, (_, report)): (&NodeId, &(Duration, Report))| {
            report.goal < reached && !report.counted.contains(*node)
        };
        since + IDLE <= now && self.reports.iter().any(lags)
    }

    /// The reason why a member that reaches enough others is still not ready, if there is one.
    pub(super) fn lag<M: Served>(&self, facts: &Facts<'_, M>) -> Option<String> {
        if !self.pace.as_ref()?.is_current() {
            return Some(format!("{} has not caught up with the cluster", self.me));
        }
        let counted = self.counted(facts.roster);
        // A member that reaches only its leader relies on the leader's count.
        let reports = self.reports.values();
        let vouching = reports.filter(|(_, report)| facts.is_quorum(report.counted));
        let has_quorum =
            facts.is_quorum(counted) || vouching.count() > facts.machine.byzantine_max();
        (!has_quorum).then(|| format!("too few members answer and have caught up: only {counted}"))
    }

    /// True if the other members that can be counted on are a quorum.
    pub(super) fn may_stop<M: Served>(&self, facts: &Facts<'_, M>) -> bool {
        let others = self.counted(facts.roster).difference(self.me.into());
        // This member may reach the others although they do not reach each other, so their own
        // views are checked too.
        let views = facts.roster.reachable_from_others();
        let stays_active = |(node, view): (&NodeId, &NodeSet)| {
            others.contains(*node) && facts.is_quorum(view.intersection(others))
        };
        views.iter().any(stays_active)
    }
}
