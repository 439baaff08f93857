//! The rules for a single [step](crate::trials::steps) of a member.
//!
//! Heartbeats make up for almost any message that a leader fails to send, and followers ignore
//! redundant messages. So no property of states notices a missing or redundant message, although
//! such a mistake may cost most of the throughput.

use std::collections::BTreeSet;

use quorate_checker::ghost::Ghost;
use quorate_checker::variant::Variant;
use quorate_checker::world::World;
use quorate_consensus::raft::{
    Application, Flow, Index, KeyValues, Leader, Leadership, Log, Message, Pace, Position,
    Progress, Raft, Role,
};
use quorate_machine::{Input, Machine, NodeId};

use super::NEW_CLIENT;
use super::properties::HasRaft;
use super::script::Op::{Get, Put};
use crate::trials::steps::{Inputs, Rule, Step, with_rules};

/// Each step sends the messages that are needed, and no others.
///
/// A leader keeps its pipelines full, sends nothing twice, and sends nothing in response to an
/// answer that carries no new information. After a log conflict it backs off as far as the
/// follower's hint allows. It lets reads share heartbeat rounds.
///
/// A follower that reports a conflict gives the best hint about where the logs may match, and keeps
/// snapshot chunks that arrive early.
pub(super) const DUE: &str = "each step sends what is due";

/// Raft itself, or a machine that wraps Raft and uses the same messages.
pub(super) trait Ruled: Machine<Message = Message<<Self as Ruled>::Application>> {
    type Application: Application;
    const RULES: &[Rule<Self>];

    fn settings(&self) -> &Raft<Self::Application>;

    /// The client calls that are given to a copy of the node in each state, to check the rules.
    fn calls() -> Vec<Self::Call>;
}

impl Ruled for Raft {
    type Application = KeyValues;
    const RULES: &[Rule<Self>] = &[Rule {
        name: DUE,
        holds: sends_what_is_due,
    }];

    fn settings(&self) -> &Raft {
        self
    }

    fn calls() -> Vec<Self::Call> {
        super::calls(NEW_CLIENT, &[Put("Z"), Get])
    }
}

/// Adds [`DUE`]. The property reads the messages in flight, so the world must be searched state by
/// state. Subsumption, which skips states that differ only by having fewer messages in flight, must
/// be off.
pub(super) fn with_duties<M: Ruled, G: Ghost<Variant<M>>>(
    world: World<Variant<M>, G>,
) -> World<Variant<M>, G> {
    let inputs = Inputs {
        has_messages: true,
        extra: |_, _| M::calls().into_iter().map(Input::Call).collect(),
        follow_ups: |_| Vec::new(),
    };
    with_rules(world, M::RULES, inputs)
}

/// A step of a node that is the leader both before and after the step.
struct Leading<'a, A: Application> {
    settings: &'a Raft<A>,
    before: &'a Leader<A>,
    after: &'a Leader<A>,
    /// The log after the step, including the entries that are sent but not yet written.
    log: &'a Log<A>,
    /// The input and its sender, if the input is a follower's answer in the current term.
    received: Option<(NodeId, &'a Message<A>)>,
    sent: &'a [(NodeId, Message<A>)],
}

pub(super) fn sends_what_is_due<M: Ruled>(step: &Step<'_, M>) -> bool
where
    Variant<M>: HasRaft<Application = M::Application>,
{
    let before = <Variant<M>>::raft(&step.before.volatile);
    let after = <Variant<M>>::raft(&step.after.volatile);
    let durable = &step.after.durable;
    let (Role::Leader(old), Role::Leader(new)) = (&before.role, &after.role) else {
        let mut hints = step.sent.iter().map(|(_, message)| message);
        let is_kept = |(_, message): (NodeId, &Message<_>)| {
            let (Message::InstallSnapshot { term, chunk }, Some(receiving)) =
                (message, &after.receiving)
            else {
                return true;
            };
            let is_early = *term == durable.term
                && chunk.position == receiving.snapshot.position
                && receiving.offset < chunk.offset;
            !is_early
                || messages_max(step.machine.settings()) <= receiving.early.len() + 1
                || receiving.early.iter().any(|it| it.offset == chunk.offset)
        };
        return hints.all(|message| is_best_hint(&durable.log, message))
            && step.message().is_none_or(is_kept);
    };
    let is_of_term = |(_, message): &(NodeId, &Message<_>)| {
        matches!(message, Message::Appended { term, .. } | Message::Conflict { term, .. }
            | Message::Received { term, .. } if *term == durable.term)
    };
    let leading = Leading {
        settings: step.machine.settings(),
        before: old,
        after: new,
        log: <Variant<M>>::unwritten(&step.after.volatile).unwrap_or(&durable.log),
        received: step.message().filter(is_of_term),
        sent: &step.sent,
    };
    let is_read = matches!(step.input, Input::Call(_)) && old.reads.len() < new.reads.len();
    let has_lease = old.lease.held.is_some();
    let is_waiting = old.reads.iter().any(|read| !read.confirmed);
    let mut distinct = BTreeSet::new();
    step.sent.iter().all(|sent| distinct.insert(sent))
        && leading.has_full_pipelines()
        && leading.reacts_to_answer()
        && leading.serves_reads()
        // A new read must not begin a round while the leader has a lease or an earlier read waits.
        // Frequent reads would otherwise restart the round forever.
        && !(is_read && (has_lease || is_waiting) && old.round != new.round)
}

fn messages_max<A: Application>(settings: &Raft<A>) -> usize {
    match settings.flow {
        Flow::StopAndWait => 1,
        Flow::Pipelined { messages_max } => messages_max as usize,
    }
}

/// Checks the hint of a conflict message. The best hint is the end of the log if the log is too
/// short, and otherwise the last entry before the conflicting term. Other messages always pass.
fn is_best_hint<A: Application>(log: &Log<A>, message: &Message<A>) -> bool {
    let Message::Conflict { at, hint, .. } = message else {
        return true;
    };
    let Some(conflicting) = log.position(*at) else {
        return *hint == log.last();
    };
    let mut earlier = (0..at.0)
        .rev()
        .filter_map(|index| log.position(Index(index)));
    *hint
        == earlier
            .find(|it| it.term < conflicting.term)
            .unwrap_or(log.base())
}

impl<A: Application> Leading<'_, A> {
    fn sent_to(&self, follower: NodeId) -> impl Iterator<Item = &Message<A>> {
        let sent = self.sent.iter().filter(move |(to, _)| *to == follower);
        sent.map(|(_, message)| message)
    }

    /// True if flow control allows no further message with entries to any follower.
    fn has_full_pipelines(&self) -> bool {
        let is_full = |progress: &Progress<A>| {
            let allowed = match progress.pace {
                Pace::Probing => 1,
                Pace::Streaming => messages_max(self.settings),
            };
            let needs_snapshot =
                progress.sending.is_some() || progress.next <= self.log.base().index;
            let bytes = progress.in_flight.iter().map(|message| message.bytes);
            needs_snapshot
                || self.settings.window_bytes_max as usize <= bytes.sum()
                || self.log.last().index < progress.next
                || allowed <= progress.in_flight.len()
        };
        self.settings.flow == Flow::StopAndWait || self.after.progress.values().all(is_full)
    }

    /// True if all reads are confirmed, or some unconfirmed read waits for a round that has already
    /// begun.
    fn serves_reads(&self) -> bool {
        let waiting = || self.after.reads.iter().filter(|read| !read.confirmed);
        waiting().next().is_none() || waiting().any(|read| read.round <= self.after.round)
    }

    fn reacts_to_answer(&self) -> bool {
        let Some((from, message)) = self.received else {
            return true;
        };
        let (Some(before), Some(after)) = (
            self.before.progress.get(&from),
            self.after.progress.get(&from),
        ) else {
            return true;
        };
        let is_heard =
            self.settings.leadership == Leadership::UntilDeposed || self.after.heard.contains(from);
        if let Message::Appended {
            matching, round, ..
        } = message
            && before.first_round <= *round
        {
            is_heard && self.reacts_to_match(from, before.matching < *matching, after)
        } else if let Message::Conflict {
            at, hint, round, ..
        } = message
            && before.first_round <= *round
        {
            is_heard && self.backs_off(from, *at, *hint, *round, before)
        } else if let Message::Received { offset, .. } = message {
            self.streams(*offset, before, after)
        } else {
            true
        }
    }

    /// Checks the reaction to an acknowledgement, which `is_new` if it raises the follower's match
    /// index. An old acknowledgement triggers no entries. A new one ends probing, and triggers
    /// `TimeoutNow` if the follower is the target of a leadership transfer and now has the whole
    /// log.
    fn reacts_to_match(&self, follower: NodeId, is_new: bool, after: &Progress<A>) -> bool {
        let has_entries = |message: &Message<A>| {
            matches!(
                message,
                Message::AppendEntries { entries, .. } if !entries.is_empty()
            )
        };
        let is_transferee = self.after.transfer.is_some_and(|it| it.to == follower);
        let is_due = is_new && is_transferee && after.matching == self.log.last().index;
        let is_asked = self
            .sent_to(follower)
            .any(|it| matches!(it, Message::TimeoutNow { .. }));
        let is_pipelined = self.settings.flow != Flow::StopAndWait;
        is_asked == is_due
            && !(is_new && is_pipelined && after.pace == Pace::Probing)
            && (is_new || !self.sent_to(follower).any(has_entries))
    }

    /// Checks the reaction to a conflict. The leader must resume sending right after the last entry
    /// that, given the `hint`, can match the follower's log. An outdated conflict triggers no
    /// entries.
    fn backs_off(
        &self,
        follower: NodeId,
        at: Index,
        hint: Position,
        round: u64,
        before: &Progress<A>,
    ) -> bool {
        let is_current = before.matching < at
            && match self.settings.flow {
                Flow::StopAndWait => before.next == at.next(),
                Flow::Pipelined { .. } => {
                    at < before.next && !before.is_conflict_outdated(at, round)
                }
            };
        let previous = self.sent_to(follower).find_map(|message| {
            let Message::AppendEntries {
                previous, entries, ..
            } = message
            else {
                return None;
            };
            (!entries.is_empty()).then_some(previous.index)
        });
        if !is_current || before.sending.is_some() {
            return previous.is_none();
        }
        let can_match = |index: &Index| {
            let own = self.log.position(*index);
            *index <= before.matching
                || *index <= hint.index && own.is_none_or(|it| it.term <= hint.term)
        };
        // If that entry is compacted, a snapshot is sent instead.
        let best = (0..at.0).rev().map(Index).find(can_match);
        previous == best.filter(|best| self.log.base().index <= *best)
    }

    /// Checks the reaction to the acknowledgement of a snapshot chunk. If it advances the transfer,
    /// only later chunks are then in flight, and as many of them as flow control allows. Otherwise
    /// the leader sends nothing.
    fn streams(&self, offset: u64, before: &Progress<A>, after: &Progress<A>) -> bool {
        let (Some(old), Some(new)) = (&before.sending, &after.sending) else {
            return true;
        };
        if new.offset == old.offset {
            return self.sent.is_empty();
        }
        let store = &new.snapshot.store;
        let pieces = (store.values.len() + store.sessions.len()) as u64;
        let last_start = new.ahead.last().map_or(offset, |chunk| chunk.offset);
        // No world has chunks of more than two pieces. A piece is one value or one session.
        let may_have_ended = pieces <= last_start + 2;
        new.ahead.iter().all(|chunk| offset < chunk.offset)
            && (may_have_ended || new.ahead.len() + 1 == messages_max(self.settings))
    }
}
