//! Matches each message's lines at its two ends, to find out where the logs may lack lines.
//!
//! Some rules are broken by an absence, as when a leader commits without the results of a majority.
//! A missing line would look the same. So such a rule is applied only if nothing points to one.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use foldhash::HashMap;
use quorate_machine::NodeId;

use super::beginnings;
use super::run::{Body, Event, Gap, Message, Place, Run, Source, Term, slot};

/// The reason why a line that breaks a rule is not refused.
#[derive(Clone, Copy, Debug)]
pub(super) enum Excuse {
    /// No message would show the missing step: that of a sole voter, or one before the first term.
    Unseen,
    /// Lines of this node are missing.
    Gap(NodeId, Gap),
    /// The message that this line sends would explain the step. Either it was lost, or the
    /// receiver's line was.
    Unreceived(Place),
    /// No line shows with which log the leader of this term was elected.
    UnknownLog(Term),
    /// The line is right if this node, which this line names, does not exist.
    Stray(Source),
}

#[derive(Clone, Copy)]
struct Tally {
    sent: u32,
    received: u32,
    /// The first line that sends the message, or else the first that receives it.
    place: Place,
}

pub(super) struct Traffic {
    /// Each distinct message, in the order of terms, with a line that shows it.
    pub(super) messages: Vec<(Message, Source)>,
    /// For each node, the messages that others have received from it and its own log lacks.
    pub(super) unlogged: Vec<Vec<(Message, Place)>>,
    /// For each node, the first sign that its log has a gap.
    pub(super) gaps: Vec<Option<Gap>>,
    /// The messages that were sent more often than received, by their receiver, term, body and
    /// sender. Those to a node that numbers its lines are left out, since they were really lost.
    unreceived: BTreeMap<(NodeId, Term, Body, NodeId), Place>,
    /// The same messages, by their receiver and commit index.
    unreceived_commits: ByIndex,
    /// The snapshots among them, by their receiver and last index.
    unreceived_snapshots: ByIndex,
}

type ByIndex = BTreeMap<(NodeId, u64), Place>;

fn first_within(messages: &ByIndex, to: NodeId, indexes: RangeInclusive<u64>) -> Option<Place> {
    let (key, place) = messages.range((to, *indexes.start())..).next()?;
    (*key <= (to, *indexes.end())).then_some(*place)
}

impl Traffic {
    pub(super) fn of(run: &Run) -> Self {
        let mut traffic = Self {
            messages: Vec::new(),
            unlogged: vec![Vec::new(); run.nodes.len()],
            gaps: run.nodes.iter().map(|node| node.gap).collect(),
            unreceived: BTreeMap::new(),
            unreceived_commits: BTreeMap::new(),
            unreceived_snapshots: BTreeMap::new(),
        };
        for (node, gap) in run.nodes.iter().zip(&mut traffic.gaps) {
            if node.events.is_empty() {
                *gap = Some(Gap::NoLines);
            }
        }
        for (message, tally) in tallies(run) {
            let Message { term, from, to, .. } = message;
            let Tally { place, .. } = tally;
            traffic
                .messages
                .push((message, Source { node: from, place }));
            if tally.sent == 0 {
                traffic.unlogged[slot(from)].push((message, place));
                traffic.gaps[slot(from)].get_or_insert(Gap::Unsent(place));
            } else if tally.sent > tally.received && run.node(to).lacks_seq {
                let key = (to, term, message.body, from);
                traffic.unreceived.insert(key, place);
                let key = (to, message.commit);
                traffic.unreceived_commits.insert(key, place);
                if let Body::Snapshot(index) = message.body {
                    traffic.unreceived_snapshots.insert((to, index), place);
                }
            }
        }
        beginnings::note_late(run, &traffic.messages, &mut traffic.gaps);
        traffic
    }

    /// The excuse of a node whose log has a gap.
    pub(super) fn gap(&self, node: NodeId) -> Option<Excuse> {
        self.gaps[slot(node)].map(|gap| Excuse::Gap(node, gap))
    }

    /// The messages of a term with such `bodies` that `to` may have received without a line, each
    /// as its sender and the sender's line.
    pub(super) fn unreceived(
        &self,
        to: NodeId,
        term: Term,
        bodies: RangeInclusive<Body>,
    ) -> impl Iterator<Item = Source> {
        let first = (to, term, *bodies.start(), NodeId(0));
        let last = (to, term, *bodies.end(), NodeId(u64::MAX));
        let messages = self.unreceived.range(first..);
        messages
            .take_while(move |(key, _)| **key <= last)
            .map(|(&(.., node), &place)| Source { node, place })
    }

    /// A message with one of these commit indexes that `to` may have received without a line.
    pub(super) fn unreceived_commit(
        &self,
        to: NodeId,
        indexes: RangeInclusive<u64>,
    ) -> Option<Place> {
        first_within(&self.unreceived_commits, to, indexes)
    }

    /// A snapshot with one of these last indexes that `to` may have received without a line.
    pub(super) fn unreceived_snapshot(
        &self,
        to: NodeId,
        indexes: RangeInclusive<u64>,
    ) -> Option<Place> {
        first_within(&self.unreceived_snapshots, to, indexes)
    }
}

/// The lines of each distinct message, sorted by the messages.
fn tallies(run: &Run) -> Vec<(Message, Tally)> {
    let mut tallies: HashMap<Message, Tally> = HashMap::default();
    for (Source { place, .. }, event) in run.events() {
        let (Event::Sent(message) | Event::Received(message)) = event else {
            continue;
        };
        let tally = tallies.entry(*message).or_insert(Tally {
            sent: 0,
            received: 0,
            place,
        });
        if matches!(event, Event::Received(_)) {
            tally.received = tally.received.saturating_add(1);
            continue;
        }
        if tally.sent == 0 {
            tally.place = place;
        }
        tally.sent = tally.sent.saturating_add(1);
    }
    let mut sorted: Vec<_> = tallies.into_iter().collect();
    sorted.sort_unstable_by_key(|(message, tally)| (message.term, tally.place));
    sorted
}
