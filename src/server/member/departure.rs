//! The steps of a member that was asked to stop.
//!
//! 1. A leader *hands over*, if its protocol can. It still takes commands, which its successor
//!    executes, and it stays until it knows that successor, whose election may need its vote.
//! 2. The member *drains*: it closes its port, and closes each connection once it has answered the
//!    commands that it has read there. So no command is refused, and clients reconnect elsewhere.
//!
//! Each step has a limit, so that a member without a quorum stops too.

use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};

use super::requests::Reply;

/// The longest time for which a leader tries to hand over.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// The longest time for which a member drains, however long its commands may take.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// The shortest time between two attempts to hand over. The protocol may refuse one at once, as
/// Raft does during a change of the members.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);

/// The state of a member that is stopping.
#[derive(Debug)]
pub(super) struct Departure {
    me: NodeId,
    since: Duration,
    attempt: Option<Attempt>,
    draining_since: Option<Duration>,
}

/// The latest attempt to hand over.
#[derive(Debug)]
struct Attempt {
    at: Duration,
    to: NodeId,
    outcome: Receiver<Reply>,
}

impl Departure {
    pub(super) fn new(me: NodeId, now: Duration) -> Self {
        Self {
            me,
            since: now,
            attempt: None,
            draining_since: None,
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining_since.is_some()
    }

    /// True once the member may stop. `is_idle` says that no command waits for its answer, and
    /// `command_timeout` is the longest time for which one does.
    pub(super) fn is_over(&self, now: Duration, is_idle: bool, command_timeout: Duration) -> bool {
        // A member whose disk hangs takes no steps, and so never begins to drain.
        let began = self.draining_since.unwrap_or(self.since + HAND_OVER_MAX);
        self.is_draining() && is_idle || began + command_timeout.min(DRAIN_MAX) <= now
    }

    /// Takes the next step. Returns the member to which the leadership is to be transferred now, if
    /// any, and the destination of the outcome. `successor` chooses among some of `candidates`.
    pub(super) fn advance(
        &mut self,
        now: Duration,
        leader: Option<NodeId>,
        candidates: NodeSet,
        successor: impl Fn(NodeSet) -> Option<NodeId>,
    ) -> Option<(NodeId, SyncSender<Reply>)> {
        if self.is_draining() {
            return None;
        }
        if now < self.since + HAND_OVER_MAX && leader.is_none_or(|it| it == self.me) {
            let mut untried = candidates;
            if let Some(attempt) = &self.attempt {
                let is_electing = leader.is_none();
                if is_electing
                    || now < attempt.at + ATTEMPT_INTERVAL
                    || attempt.outcome.try_recv() == Err(TryRecvError::Empty)
                {
                    return None;
                }
                untried.remove(attempt.to);
            }
            if let Some(to) = successor(untried).or_else(|| successor(candidates)) {
                let (reply_to, outcome) = sync_channel(1);
                let at = now;
                self.attempt = Some(Attempt { at, to, outcome });
                return Some((to, reply_to));
            }
        }
        self.log_outcome(leader);
        self.draining_since = Some(now);
        None
    }

    fn log_outcome(&self, leader: Option<NodeId>) {
        let node = self.me;
        match leader.filter(|it| *it != node) {
            _ if self.attempt.is_none() => {}
            Some(leader) => {
                tracing::info!(%node, event = "handed_over", %leader, "{leader} has taken over");
            }
            None => tracing::warn!(
                %node, event = "hand_over_failed",
                "no member took over in time, so the others must elect a leader without {node}"
            ),
        }
    }
}
