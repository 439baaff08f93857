//! Works out who has led each term, and with which log.
//!
//! A leader's log is that of an earlier leader up to some entry, its *base*, and then has only
//! entries of its own term. So the bases describe all logs. A `RequestVote` usually names one.
//! But a sole voter sends none, the logs may begin after the election, and some libraries name only
//! what they have flushed. So the base is the last older entry that any message shows.
//!
//! Nothing is judged here. A message that fits no such logs is left out, and refused by the replay.

use std::collections::BTreeMap;

use quorate_machine::NodeId;

use super::run::{Body, Place, Position, Run, Source, Term};
use super::traffic::{Excuse, Traffic};

/// A candidate's request for votes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) source: Source,
    pub(super) last: Position,
}

/// The leader of a term, and its log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leader {
    /// The first line that shows the node as the leader.
    pub(super) source: Source,
    /// False if it has sent nothing in its term, and only its entries show that it has led.
    pub(super) has_sent: bool,
    /// True if some line shows its request for votes.
    pub(super) has_asked: bool,
    /// Another node that has acted as the leader of the term.
    pub(super) rival: Option<Source>,
    pub(super) base: Position,
    /// The line that shows the base.
    pub(super) base_place: Place,
    /// The lowest index that a message shows with an entry of the leader's own term.
    pub(super) first_own: u64,
    /// The highest index that its log is known to have reached.
    pub(super) end: u64,
}

impl Leader {
    fn new(source: Source, has_sent: bool) -> Self {
        Self {
            source,
            has_sent,
            has_asked: false,
            rival: None,
            base: Position::default(),
            base_place: source.place,
            first_own: u64::MAX,
            end: 0,
        }
    }

    /// Makes `older` the base, if it lies between the present base and the leader's own entries.
    pub(super) fn extend_base(&mut self, older: Position, place: Place) {
        let base = self.base;
        if base.term <= older.term && base.index < older.index && older.index < self.first_own {
            self.base = older;
            self.base_place = place;
            self.end = self.end.max(older.index);
        }
    }

    /// True if the entry at `index` is known to be of the leader's own term.
    pub(super) fn is_own(&self, index: u64) -> bool {
        self.base.index < index && index <= self.end && !self.is_guessed(index)
    }

    /// True if the entry at `index` is taken for one of the leader's own only for lack of evidence.
    pub(super) fn is_guessed(&self, index: u64) -> bool {
        !self.has_asked && self.base.index < index && index < self.first_own && index <= self.end
    }
}

/// The entries of one term that some log has: the lowest index, and the highest with its line.
#[derive(Clone, Copy)]
struct Span {
    first: u64,
    last: u64,
    place: Place,
}

/// The spans of a log, by their terms.
type Spans = BTreeMap<Term, Span>;

fn widen(spans: &mut Spans, term: Term, more: Span) {
    let span = spans.entry(term).or_insert(more);
    span.first = span.first.min(more.first);
    if span.last < more.last {
        span.last = more.last;
        span.place = more.place;
    }
}

fn single(index: u64, place: Place) -> Span {
    Span {
        first: index,
        last: index,
        place,
    }
}

pub(super) struct Leaders {
    pub(super) by_term: BTreeMap<Term, Leader>,
    /// The distinct requests for votes of each term.
    pub(super) requests: BTreeMap<Term, Vec<Request>>,
    /// The last index that was written before the first election, as by a bootstrap.
    pub(super) bootstrap_end: u64,
    /// True if some node has been the only voter.
    has_sole_voter: bool,
}

impl Leaders {
    pub(super) fn of(run: &Run, traffic: &Traffic, beginning: Place) -> Self {
        let mut leaders = Self {
            by_term: BTreeMap::new(),
            requests: BTreeMap::new(),
            bootstrap_end: 0,
            has_sole_voter: run.has_sole_voter(),
        };
        leaders.find_senders(traffic);
        leaders.find_creators(run, traffic);
        // What a lone node applies belongs to some log, even if no message shows any.
        let source = Source {
            node: NodeId(0),
            place: beginning,
        };
        let first = leaders.by_term.entry(Term::new(0));
        first.or_insert(Leader::new(source, false));
        leaders.find_bases(run, traffic);
        let early = leaders.by_term.range(..leaders.first_election());
        let silent = early.filter(|(_, leader)| !leader.has_sent);
        leaders.bootstrap_end = silent.map(|(_, leader)| leader.end).max().unwrap_or(0);
        leaders
    }

    fn first_election(&self) -> Term {
        self.requests.keys().next().copied().unwrap_or(Term::MAX)
    }

    pub(super) fn is_led_by(&self, term: Term, node: NodeId) -> bool {
        let leader = self.by_term.get(&term);
        leader.is_some_and(|leader| leader.source.node == node)
    }

    /// The excuse of a term whose entries appear, although no message of its leader does.
    pub(super) fn unseen(&self, term: Term) -> Option<Excuse> {
        let is_silent = self.by_term.get(&term).is_none_or(|found| !found.has_sent);
        let is_early = term < self.first_election() || term == Term::new(0);
        (is_silent && (is_early || self.has_sole_voter)).then_some(Excuse::Unseen)
    }

    /// The requests of one candidate in a term. They differ only if its log has changed meanwhile.
    pub(super) fn requests_of(&self, term: Term, node: NodeId) -> impl Iterator<Item = Request> {
        let requests = self.requests.get(&term).into_iter().flatten().copied();
        requests.filter(move |request| request.source.node == node)
    }

    /// Finds the candidates, and the leaders that have sent something.
    fn find_senders(&mut self, traffic: &Traffic) {
        for &(message, source) in &traffic.messages {
            if let Body::Request(last) = message.body {
                let is_same = |known: Request| known.last == last;
                if !self.requests_of(message.term, source.node).any(is_same) {
                    let requests = self.requests.entry(message.term).or_default();
                    requests.push(Request { source, last });
                }
            } else if let Some(index) = message.leader_index() {
                let leader = self.by_term.entry(message.term);
                let leader = leader.or_insert(Leader::new(source, true));
                leader.end = leader.end.max(index);
                if leader.source.node != source.node {
                    leader.rival.get_or_insert(source);
                }
            }
        }
    }

    /// Finds the leaders that have appended entries and sent none, and the end of each log. Such
    /// entries spread only if their creator leads again, so it is the first node to name them.
    fn find_creators(&mut self, run: &Run, traffic: &Traffic) {
        let mut named: Vec<(Term, Position, Source)> = Vec::new();
        for (&term, requests) in &self.requests {
            let requests = requests.iter();
            named.extend(requests.map(|request| (term, request.last, request.source)));
        }
        for (&later, entries) in &run.entries {
            let entries = entries.iter();
            named
                .extend(entries.map(|(&(index, term), &by)| (later, Position { term, index }, by)));
        }
        named.retain(|(later, entry, _)| entry.index > 0 && entry.term < *later);
        named.sort_by_key(|(later, ..)| *later);
        for (_, entry, source) in named {
            let is_unseen = self.unseen(entry.term).is_some() || self.has_sole_voter;
            let leader = self.by_term.entry(entry.term);
            let leader = leader.or_insert(Leader::new(source, false));
            let creator = leader.source.node;
            // Any other node can have the entry only from a message, which a line would show.
            let may_be_unlogged = traffic.gap(creator).or(traffic.gap(source.node)).is_some();
            if creator == source.node || is_unseen || may_be_unlogged {
                leader.end = leader.end.max(entry.index);
            }
        }
    }

    /// Finds the bases from the last term to the first. What a log shows of older terms is also
    /// evidence about the log from which it has inherited them.
    fn find_bases(&mut self, run: &Run, traffic: &Traffic) {
        let mut inherited: BTreeMap<Term, Spans> = BTreeMap::new();
        for Request { source, last } in self.requests.values().flatten() {
            let spans = inherited.entry(last.term).or_default();
            widen(spans, last.term, single(last.index, source.place));
        }
        let terms: Vec<Term> = self.by_term.keys().rev().copied().collect();
        for term in terms {
            let mut leader = self.by_term[&term];
            let requests = self.requests_of(term, leader.source.node);
            // A node with a gap may have lost that election, and got its entries from the winner.
            let is_certain = leader.has_sent || traffic.gap(leader.source.node).is_none();
            if let Some(request) = requests.filter(|_| is_certain).min_by_key(|one| one.last) {
                leader.has_asked = true;
                leader.base = request.last;
                leader.base_place = request.source.place;
                leader.end = leader.end.max(request.last.index);
            }
            let mut spans = inherited.remove(&term).unwrap_or_default();
            let shown = run.entries.get(&term).into_iter().flatten();
            let mut own = shown.clone().filter(|((_, of), _)| *of == term);
            leader.first_own = own.next().map_or(u64::MAX, |((index, _), _)| *index);
            let mut older = Spans::new();
            for (&(index, of), source) in shown.filter(|((_, of), _)| *of < term) {
                leader.extend_base(Position { term: of, index }, source.place);
                widen(&mut older, of, single(index, source.place));
            }
            // The leader's own messages come first, so that a later one is refused if they differ.
            if let Some(own) = spans.split_off(&term).get(&term)
                && leader.base.index < own.first
            {
                leader.first_own = leader.first_own.min(own.first);
            }
            if let Some((&of, span)) = spans.last_key_value() {
                let index = span.last;
                leader.extend_base(Position { term: of, index }, span.place);
            }
            let base = single(leader.base.index, leader.base_place);
            widen(&mut older, leader.base.term, base);
            self.by_term.insert(term, leader);
            let target = inherited.entry(leader.base.term).or_default();
            for mut more in [spans, older] {
                // To move the smaller map keeps a long chain of terms from taking quadratic time.
                if target.len() < more.len() {
                    std::mem::swap(target, &mut more);
                }
                for (of, span) in more {
                    widen(target, of, span);
                }
            }
        }
    }
}
