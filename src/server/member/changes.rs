//! Logs the changes at a member that matter to operators: changes of its leader, of its readiness
//! and of the membership. Machines do not log, so this module compares each state with the one that
//! was logged last.

use std::time::Duration;

use quorate_machine::NodeId;

use super::status::Readiness;
use crate::served::Leadership;

/// The interval at which the readiness and the membership are sampled. They are too expensive to
/// compute after every batch.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which a change of readiness must last to be logged. An ordinary election is
/// shorter.
const STEADY_MIN: Duration = Duration::from_secs(1);
/// The time after a member's start during which it may wait for the other members without logging a
/// warning.
const START_GRACE: Duration = Duration::from_secs(10);

/// The last logged state of a member.
#[derive(Debug)]
pub(crate) struct ChangeLog {
    node: NodeId,
    leadership: Option<Leadership>,
    members: Option<String>,
    has_snapshot_fault: bool,
    /// `None` until the member is first ready, or has been logged as not ready.
    readiness: Option<Readiness>,
    /// The time since which all samples have differed from `readiness`.
    differs_since: Option<Duration>,
    next_sample: Duration,
}

impl ChangeLog {
    /// Creates the log. `members` is the membership that the node found on its disk, which is not
    /// logged as a change.
    pub(crate) fn new(node: NodeId, members: Option<String>) -> Self {
        Self {
            node,
            leadership: None,
            members,
            has_snapshot_fault: false,
            readiness: None,
            differs_since: None,
            next_sample: Duration::ZERO,
        }
    }

    /// Logs a new leader or term, or the loss of the leader.
    pub(crate) fn note_leadership(&mut self, new: Leadership) {
        let old = self.leadership.replace(new);
        if old == Some(new) {
            return;
        }
        let node = self.node;
        let Leadership {
            role,
            leader,
            term,
            term_name,
        } = new;
        if let Some(leader) = leader {
            tracing::info!(
                %node, event = "leader_elected", %leader, term, role,
                "{leader} leads in {term_name} {term}"
            );
        } else if let Some(old) = old
            && let Some(previous) = old.leader
        {
            tracing::warn!(
                %node, event = "leader_lost", %previous, role,
                "{node} knows no leader: {previous} led in {term_name} {}", old.term
            );
        } else {
            // Without a quorum, elections fail one after the other for as long as the outage lasts.
            tracing::debug!(%node, event = "election", term, role, "{node} still knows no leader");
        }
    }

    /// True if it is time to note the members and the readiness.
    pub(crate) fn is_sample_due(&self, now: Duration) -> bool {
        self.next_sample <= now
    }

    /// Logs a change of the members.
    pub(crate) fn note_members(&mut self, members: Option<String>) {
        if let Some(text) = members.as_ref().filter(|_| members != self.members) {
            tracing::info!(node = %self.node, event = "members_changed", "the members now: {text}");
        }
        self.members = members;
    }

    /// Logs that the node has ceased to take snapshots.
    pub(crate) fn note_snapshot_fault(&mut self, fault: Option<String>) {
        if let Some(why) = fault.as_ref().filter(|_| !self.has_snapshot_fault) {
            let node = self.node;
            tracing::error!(
                %node, event = "snapshot_refused",
                "{node} takes no snapshots, and its log grows: {why}"
            );
        }
        self.has_snapshot_fault = fault.is_some();
    }

    /// Logs a change of readiness once it has lasted, and schedules the next sample.
    pub(crate) fn note_readiness(&mut self, now: Duration, readiness: Readiness) {
        self.next_sample = now + SAMPLE_INTERVAL;
        if self.readiness.is_none() {
            if matches!(readiness, Readiness::Ready | Readiness::Unknown) {
                self.readiness = Some(readiness.clone());
            } else if now < START_GRACE {
                return;
            }
        }
        if self.readiness.as_ref() == Some(&readiness) {
            self.differs_since = None;
            return;
        }
        if now < *self.differs_since.get_or_insert(now) + STEADY_MIN {
            return;
        }
        let node = self.node;
        match &readiness {
            Readiness::Ready => tracing::info!(%node, event = "ready", "{node} is ready"),
            Readiness::Unknown => {
                tracing::info!(%node, event = "ready", "{node} is no longer known to be unready");
            }
            Readiness::NoQuorum { reachable, .. } => tracing::warn!(
                %node, event = "quorum_lost",
                "{node} is not ready: it reaches only {reachable}, which is no quorum"
            ),
            Readiness::NotReady { reason } => {
                tracing::warn!(%node, event = "not_ready", "{node} is not ready: {reason}");
            }
        }
        self.readiness = Some(readiness);
        self.differs_since = None;
    }
}
