//! The history of a run. It holds what is needed to check Raft's properties, and to recognise the
//! critical situation of a bug: the moment at which a buggy implementation would go wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::interface::{ELECTION_TICKS, Entry, Id, Input, Kind, State, Timer};

/// A message that was sent.
pub(crate) struct Envelope {
    pub from: Id,
    pub to: Id,
    pub kind: Kind,
    pub term: u64,
    /// The [span](crate::Message::span) of an append or a snapshot; both are 0 for other messages.
    pub previous: usize,
    pub last: usize,
    /// The step of the script in which the message was sent.
    pub step: usize,
    /// The tick at which the message was sent.
    pub tick: usize,
    /// The sender's state after the input that caused the message.
    pub sender: Rc<State>,
    /// The input that caused the message.
    pub cause: Input<Rc<Envelope>>,
}

/// The history of one node since it last started with an empty disk.
#[derive(Clone, Default)]
pub(crate) struct Member {
    /// The latest state. Its log is whole: compacted entries are filled in.
    pub state: Rc<State>,
    /// For each term, the candidate that the node voted for, which may be the node itself, and the
    /// value of `boots` at that time.
    pub votes: BTreeMap<u64, (Id, usize)>,
    /// The votes that the node has received, each as its term and its voter.
    pub supporters: BTreeSet<(u64, Id)>,
    /// The node's last receipt of a message from a leader. Cleared when its election timer fires.
    pub heard: Option<Heard>,
    pub boots: usize,
    /// All inputs, with their ticks.
    pub inputs: Vec<(usize, Input<Rc<Envelope>>)>,
}

/// The arrival of a leader's message at a node.
#[derive(Clone, Copy)]
pub(crate) struct Heard {
    /// The leader's term.
    term: u64,
    tick: usize,
    /// The value of [`Member::boots`] at that time.
    boots: usize,
}

#[derive(Default)]
pub(crate) struct History {
    pub members: Vec<Member>,
    /// The number of ticks since the run began.
    pub now: usize,
    /// The first node that led each term.
    pub leaders: BTreeMap<u64, Id>,
    /// For each index and term, the first state of any node whose log had such an entry.
    pub origins: BTreeMap<(usize, u64), Rc<State>>,
    pub committed: Vec<Entry>,
    /// The highest index that was committed in each term.
    pub commits: BTreeMap<u64, usize>,
    /// For each read, by id, the number of entries that were committed when it began.
    pub reads: BTreeMap<u64, usize>,
    /// The request id of each write that has one. A write adds a number to a sum, and is identified
    /// here by that number.
    pub requests: BTreeMap<u64, (u64, u64)>,
    /// The messages that were in flight and were lost, when the script's final phase without faults
    /// (`Step::Recover`) began.
    pub lost: Vec<Rc<Envelope>>,
}

/// One input of one node, and its result.
pub(crate) struct Event {
    pub id: Id,
    pub input: Input<Rc<Envelope>>,
    pub before: Rc<State>,
    pub after: Rc<State>,
    pub sent: Vec<Rc<Envelope>>,
    pub answers: Vec<(u64, u64)>,
}

/// The length of the common prefix of two logs.
pub(crate) fn common(one: &[Entry], other: &[Entry]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

impl State {
    /// The term and the index of the last entry. Of two logs, the one with the greater pair is more
    /// up to date (§5.4.1 of the paper).
    pub(crate) fn end(&self) -> (u64, usize) {
        (self.term_at(self.log.len()), self.log.len())
    }

    /// The term of the entry at an index, or 0 if the log has no such entry.
    pub(crate) fn term_at(&self, index: usize) -> u64 {
        self.log.get(index.wrapping_sub(1)).map_or(0, |it| it.term)
    }

    /// True if the log has an uncommitted change of the membership.
    pub(crate) fn is_changing(&self) -> bool {
        self.log.iter().skip(self.commit).any(|entry| entry.change)
    }
}

impl Input<Rc<Envelope>> {
    /// The message that this input delivers, if it is of one of these kinds.
    pub(crate) fn message(&self, kinds: &[Kind]) -> Option<&Envelope> {
        let Self::Message { body, .. } = self else {
            return None;
        };
        kinds.contains(&body.kind).then_some(body)
    }

    pub(crate) fn fires(&self, which: Timer) -> bool {
        matches!(self, Self::Timeout { timer } if *timer == which)
    }
}

impl Event {
    /// The received append or snapshot, unless its term is earlier than the receiver's.
    pub(crate) fn of_leader(&self) -> Option<&Envelope> {
        let message = self.input.message(&[Kind::Append, Kind::Snapshot]);
        message.filter(|it| self.before.term <= it.term)
    }

    pub(crate) fn sends(&self, kind: Kind) -> bool {
        self.sent.iter().any(|it| it.kind == kind)
    }

    /// The votes that the node casts in this event, as term and candidate. A request for votes
    /// counts as a vote for its sender.
    pub(crate) fn votes(&self) -> impl Iterator<Item = (u64, Id)> {
        self.sent.iter().filter_map(|it| {
            let own = (it.kind == Kind::VoteRequest).then_some((it.term, it.from));
            own.or((it.kind == Kind::Vote).then_some((it.term, it.to)))
        })
    }
}

impl History {
    pub(crate) fn states(&self) -> impl Iterator<Item = (Id, &State)> {
        self.members.iter().map(|it| &*it.state).enumerate()
    }

    /// True if the log of node `id` equals the log of the state `of` up to `index`.
    pub(crate) fn holds(&self, id: Id, of: &State, index: usize) -> bool {
        index <= common(&self.members[id].state.log, &of.log)
    }

    /// The number of restarts since a node last heard from the leader of its term. `None` if the
    /// node has not heard from that leader within an election timeout.
    pub(crate) fn restarts_since_leader(&self, id: Id) -> Option<usize> {
        let member = &self.members[id];
        let Heard { term, tick, boots } = member.heard?;
        (term == member.state.term && self.now < tick + ELECTION_TICKS)
            .then_some(member.boots - boots)
    }

    /// The numbers that the committed writes up to `index` add to the state machine's sum. A write
    /// whose request id an earlier write had is a retry, and is left out.
    pub(crate) fn writes(&self, index: usize) -> impl Iterator<Item = u64> {
        let mut seen = BTreeSet::new();
        let writes = self.committed.iter().take(index).map(|entry| entry.add);
        writes.filter(move |add| self.requests.get(add).is_none_or(|id| seen.insert(id)))
    }

    pub(crate) fn sum(&self, index: usize) -> u64 {
        self.writes(index).fold(0, u64::wrapping_add)
    }

    /// Adds an event. Where the event contradicts the history, the earlier fact is kept, so that
    /// the properties can detect the contradiction.
    pub(crate) fn record(&mut self, event: &Event) {
        let member = &mut self.members[event.id];
        let after = &event.after;
        member.state = after.clone();
        member.inputs.push((self.now, event.input.clone()));
        member.boots += usize::from(matches!(event.input, Input::Boot));
        for (term, candidate) in event.votes() {
            member
                .votes
                .entry(term)
                .or_insert((candidate, member.boots));
        }
        if let Some(vote) = event.input.message(&[Kind::Vote]) {
            member.supporters.insert((vote.term, vote.from));
        } else if let Some(message) = event.of_leader() {
            member.heard = Some(Heard {
                term: message.term,
                tick: self.now,
                boots: member.boots,
            });
        } else if event.input.fires(Timer::Election) {
            member.heard = None;
        } else if let Input::Read { id } = event.input {
            self.reads.insert(id, self.committed.len());
        } else if let Input::Write { add, request } = event.input {
            self.requests.extend(request.map(|id| (add, id)));
        }
        if after.leads {
            self.leaders.entry(after.term).or_insert(event.id);
        }
        for (index, entry) in (1..).zip(&after.log) {
            self.origins
                .entry((index, entry.term))
                .or_insert_with(|| after.clone());
        }
        if let Some(new @ [_, ..]) = after.log.get(self.committed.len()..after.commit) {
            self.committed.extend(new);
            self.commits.insert(after.term, after.commit);
        }
    }
}
