//! Reads the lines of one node in their order, and notes what each claims, together with what the
//! node had received by then. This is the only use of the order of lines.
//!
//! The claims are sorted by term, because threads and asynchronous disks let a node send a message
//! of an old term long after it has entered a new one.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::{NodeId, NodeSet};

use super::leaders::Leaders;
use super::rejections::{self, Confirming};
use super::run::{
    Body, Command, Disk, Event, Mark, Message, Place, Run, Source, Term, Voters, slot,
};
use super::state_machine::StateMachine;
use super::traffic::{Excuse, Traffic};

/// A claim of a voter or a follower. `heard` is the latest term from whose leader the node may have
/// received something, and so have dropped entries.
#[derive(Clone, Copy, Debug)]
pub(super) enum Claim {
    Vote {
        candidate: NodeId,
        heard: Term,
    },
    Acknowledgement {
        index: u64,
        /// The highest index that the leader had sent to it, or that it knew to be committed.
        offered: Mark,
        excuse: Option<Excuse>,
        /// True if the node must keep the entry from now on. False for a leader whose log has a
        /// gap: it may have committed by a result that the log lacks, and not by its own copy.
        is_binding: bool,
    },
    /// A rejection that confirms this index. It binds the node only if the leader has counted it.
    Rejection(u64),
    /// `spoken` is the first line in which the node has relied on being in the claim's term.
    Start {
        disk: Disk,
        heard: Term,
        spoken: Place,
    },
}

/// The votes that a node had received when it first acted as the leader.
#[derive(Clone, Debug)]
pub(super) struct Election {
    pub(super) votes: BTreeMap<NodeId, Place>,
    pub(super) voters: Voters,
    pub(super) excuse: Option<Excuse>,
}

/// The results with which a leader has committed an index, or with which it has not.
#[derive(Clone, Debug)]
pub(super) struct Count {
    pub(super) term: Term,
    pub(super) index: u64,
    pub(super) results: BTreeMap<NodeId, Mark>,
    pub(super) voters: Voters,
}

/// A line that takes an index to be committed.
#[derive(Clone, Debug)]
pub(super) struct Commit {
    pub(super) source: Source,
    pub(super) index: u64,
    /// The highest index that the node had heard or counted to be committed.
    pub(super) known: Mark,
    /// If the node is a leader whose results do not reach the index, those results.
    pub(super) shortfall: Option<Box<Count>>,
    pub(super) excuse: Option<Excuse>,
}

#[derive(Clone, Debug)]
pub(super) struct Apply {
    pub(super) commit: Commit,
    pub(super) command: Command,
    /// The entry that the state machine has applied before.
    pub(super) previous: Mark,
    /// The highest index below this one at which the state machine may stand, given its snapshots
    /// and restarts. `None` if it is already past this one.
    pub(super) resumed: Option<u64>,
    /// The reason why it may stand further on than that.
    pub(super) excuse: Option<Excuse>,
}

#[derive(Debug, Default)]
pub(super) struct TermClaims {
    /// In the order of each node's lines.
    pub(super) of_nodes: Vec<(Source, Claim)>,
    pub(super) election: Option<Election>,
    pub(super) counts: Vec<(Source, Count)>,
    /// The rejections that the leader has needed for those counts, by their senders and indexes.
    pub(super) counted_rejections: BTreeSet<(NodeId, u64)>,
    /// The commit indexes of the term's messages.
    pub(super) commits: Vec<Commit>,
}

#[derive(Debug, Default)]
pub(super) struct Claims {
    pub(super) by_term: BTreeMap<Term, TermClaims>,
    /// In the order of each node's lines.
    pub(super) applies: Vec<Apply>,
}

impl Claims {
    pub(super) fn of(run: &Run, traffic: &Traffic, leaders: &Leaders) -> Self {
        let mut claims = Self::default();
        let confirming = rejections::confirming(run, traffic, leaders);
        for node in run.all() {
            Observer::new(run, traffic, leaders, &confirming, node, &mut claims).read_all();
        }
        claims
    }
}

/// The messages that a node has sent and received in one term.
#[derive(Default)]
struct InTerm {
    /// As a follower.
    offered: Mark,
    acknowledged: u64,
    voted_for: NodeSet,
    /// The highest commit index that it has sent.
    told: u64,
    /// As a candidate and a leader: its configurations, the latest last.
    voters: Vec<Voters>,
    votes: BTreeMap<NodeId, Place>,
    results: BTreeMap<NodeId, Mark>,
    rejections: BTreeMap<NodeId, Mark>,
    sent: u64,
    counted: u64,
    has_led: bool,
}

/// Whether a node may have committed entries as the only voter, which no message shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Solitude {
    Alone,
    /// The node has other voters now, but may not have told yet how far it had committed.
    Joined,
    /// The node has sent them entries beyond its commit index. By the first answer, it has told.
    Announced,
    Over,
}

struct Observer<'a> {
    traffic: &'a Traffic,
    leaders: &'a Leaders,
    confirming: &'a Confirming,
    claims: &'a mut Claims,
    node: NodeId,
    events: &'a [(Place, Event)],
    terms: BTreeMap<Term, InTerm>,
    /// The terms that it has led so far.
    led_terms: BTreeSet<Term>,
    /// The term in which it is a candidate or the leader.
    active: Option<Term>,
    /// The latest term that must be on its disk, and the first line that shows so.
    spoken: Option<(Term, Place)>,
    /// The latest term from whose leader it has received something.
    heard: Term,
    voters: Voters,
    solitude: Solitude,
    known: Mark,
    /// The highest index that it has taken to be committed without evidence, and its excuse.
    presumed: (u64, Excuse),
    /// Each commit index that it receives in the whole run.
    received_commits: BTreeSet<u64>,
    state_machine: StateMachine,
}

impl<'a> Observer<'a> {
    fn new(
        run: &'a Run,
        traffic: &'a Traffic,
        leaders: &'a Leaders,
        confirming: &'a Confirming,
        node: NodeId,
        claims: &'a mut Claims,
    ) -> Self {
        let events = &run.node(node).events;
        let mut received_commits = BTreeSet::new();
        let mut logs_starts = false;
        for (_, event) in events {
            if let Event::Received(message) = event {
                received_commits.insert(message.commit);
            }
            logs_starts |= matches!(event, Event::Start(_));
        }
        let mut observer = Self {
            traffic,
            leaders,
            confirming,
            claims,
            node,
            events,
            terms: BTreeMap::new(),
            led_terms: BTreeSet::new(),
            active: None,
            spoken: None,
            heard: Term::NONE,
            voters: Voters {
                new: run.members,
                old: NodeSet::EMPTY,
            },
            solitude: Solitude::Over,
            known: Mark::default(),
            presumed: (leaders.bootstrap_end, Excuse::Unseen),
            received_commits,
            state_machine: StateMachine {
                reached: leaders.bootstrap_end,
                logs_starts,
                ..StateMachine::default()
            },
        };
        observer.on_voters(observer.voters);
        observer
    }

    fn read_all(mut self) {
        for &(place, event) in self.events {
            match event {
                Event::Sent(message) => self.on_sent(&message, place),
                Event::Received(message) => self.on_received(&message, place),
                Event::Apply { index, command } => self.on_apply(index, command, place),
                Event::Start(disk) => self.on_start(disk, place),
                Event::Voters(voters) => self.on_voters(voters),
            }
        }
        for (message, place) in &self.traffic.unlogged[slot(self.node)] {
            self.on_sent(message, *place);
        }
        for term in self.leaders.by_term.keys() {
            self.lead(*term, self.leaders.unseen(*term));
        }
    }

    fn in_term(&mut self, term: Term) -> &mut InTerm {
        self.terms.entry(term).or_insert_with(|| InTerm {
            voters: vec![self.voters],
            ..InTerm::default()
        })
    }

    fn of_term(&mut self, term: Term) -> &mut TermClaims {
        self.claims.by_term.entry(term).or_default()
    }

    fn source(&self, place: Place) -> Source {
        let node = self.node;
        Source { node, place }
    }

    fn claim(&mut self, term: Term, place: Place, claim: Claim) {
        let source = self.source(place);
        self.of_term(term).of_nodes.push((source, claim));
    }

    fn gap(&self) -> Option<Excuse> {
        self.traffic.gap(self.node)
    }

    fn on_voters(&mut self, voters: Voters) {
        self.voters = voters;
        if voters.has_majority(self.node.into()) {
            self.solitude = Solitude::Alone;
        } else if self.solitude == Solitude::Alone {
            self.solitude = Solitude::Joined;
        }
        if let Some(term) = self.active {
            self.activate(term);
        }
    }

    /// Notes that the node is a candidate or the leader in `term`, with its present voters.
    fn activate(&mut self, term: Term) {
        if self.spoken.is_some_and(|(spoken, _)| term < spoken) {
            return;
        }
        self.active = Some(term);
        let voters = self.voters;
        let known = &mut self.in_term(term).voters;
        known.extend((known.last() != Some(&voters)).then_some(voters));
    }

    fn speak(&mut self, term: Term, place: Place) {
        if self.spoken.is_none_or(|(spoken, _)| spoken < term) {
            self.spoken = Some((term, place));
        }
    }

    fn on_start(&mut self, disk: Disk, place: Place) {
        self.active = None;
        self.state_machine.has_restarted = true;
        if let Some((term, spoken)) = self.spoken {
            let heard = self.gap().map_or(self.heard, |_| Term::MAX);
            self.claim(
                term,
                place,
                Claim::Start {
                    disk,
                    heard,
                    spoken,
                },
            );
        }
    }

    fn on_received(&mut self, message: &Message, place: Place) {
        let Message { term, from, .. } = *message;
        self.known.raise(message.commit, place);
        self.active = self.active.filter(|active| term <= *active);
        if let Some(index) = message.leader_index() {
            self.heard = self.heard.max(term);
            self.in_term(term).offered.raise(index, place);
            // A later leader's own entries follow all that this node may have committed alone.
            let is_latest = self.terms.keys().next_back() == Some(&term);
            let is_beyond = self.leaders.by_term[&term].base.index < message.commit;
            if self.solitude != Solitude::Alone && is_latest && is_beyond {
                self.solitude = Solitude::Over;
            }
        }
        match message.body {
            Body::Vote => _ = self.in_term(term).votes.entry(from).or_insert(place),
            Body::Acknowledgement(index) => {
                let results = &mut self.in_term(term).results;
                results.entry(from).or_default().raise(index, place);
                if self.solitude == Solitude::Announced && index > 0 {
                    self.solitude = Solitude::Over;
                }
            }
            Body::Snapshot(index) => self.state_machine.receive_snapshot(index),
            Body::Rejection(index) if self.confirming.contains_key(message) => {
                let rejections = &mut self.in_term(term).rejections;
                rejections.entry(from).or_default().raise(index, place);
            }
            Body::Request(_) | Body::Entries { .. } | Body::Rejection(_) | Body::Other => {}
        }
    }

    fn on_sent(&mut self, message: &Message, place: Place) {
        let Message { term, to, .. } = *message;
        match message.body {
            Body::Request(_) => {
                self.speak(term, place);
                self.activate(term);
            }
            Body::Vote => {
                self.speak(term, place);
                if self.in_term(term).voted_for.insert(to) {
                    self.vote(term, to, place);
                }
            }
            Body::Entries { last: index, .. } | Body::Snapshot(index) => {
                self.activate(term);
                let was_alone = self.solitude != Solitude::Over;
                self.lead(term, was_alone.then_some(Excuse::Unseen));
                let in_term = self.in_term(term);
                in_term.sent = in_term.sent.max(index);
                // A heartbeat or a snapshot may name less than is committed.
                if self.solitude == Solitude::Joined && message.commit < index {
                    self.solitude = Solitude::Announced;
                }
            }
            Body::Acknowledgement(index) if self.in_term(term).acknowledged < index => {
                self.speak(term, place);
                if !self.answers_earlier_term(message, index) {
                    self.acknowledge(term, index, place);
                }
            }
            Body::Rejection(index) if self.confirming.get(message) == Some(&place) => {
                self.claim(term, place, Claim::Rejection(index));
            }
            Body::Acknowledgement(_) | Body::Rejection(_) | Body::Other => {}
        }
        if self.in_term(term).told < message.commit {
            self.in_term(term).told = message.commit;
            let commit = self.commit(message.commit, Some(term), place);
            self.of_term(term).commits.push(commit);
        }
    }

    fn vote(&mut self, term: Term, candidate: NodeId, place: Place) {
        let has_gap = self.gap().is_some();
        let heard = self.heard.max(if has_gap { term } else { Term::NONE });
        let voter = self.source(place);
        let leader = self.leaders.by_term.get(&term);
        // The lines of a node with a gap do not show when it has voted. A correct node has done so
        // before it took an entry of that term, since no candidate's log is as new as that entry.
        let takes_entry = |(source, claim): &(Source, Claim)| match claim {
            Claim::Acknowledgement { index, .. } if has_gap && source.node == voter.node => {
                leader.is_some_and(|leader| leader.is_own(*index))
            }
            Claim::Acknowledgement { .. }
            | Claim::Rejection(_)
            | Claim::Vote { .. }
            | Claim::Start { .. } => false,
        };
        let claims = &mut self.of_term(term).of_nodes;
        let at = claims.iter().position(takes_entry).unwrap_or(claims.len());
        claims.insert(at, (voter, Claim::Vote { candidate, heard }));
    }

    /// True for a success that has waited for the disk while its node has entered a later term. It
    /// confirms what the receiver has sent in an earlier one, which nobody can count in this one.
    fn answers_earlier_term(&self, &Message { term, to, .. }: &Message, index: u64) -> bool {
        let offered = self.terms.get(&self.heard).map(|earlier| earlier.offered);
        self.heard < term
            && self.leaders.is_led_by(self.heard, to)
            && offered.is_some_and(|offered| index <= offered.index)
            && (!self.leaders.is_led_by(term, to)
                || index <= self.leaders.by_term[&term].base.index)
    }

    fn acknowledge(&mut self, term: Term, index: u64, place: Place) {
        self.in_term(term).acknowledged = index;
        // Some libraries answer a request that lags with their commit index.
        let offered = self.in_term(term).offered;
        let offered = std::cmp::max_by_key(self.known, offered, |mark| mark.index);
        let excuse = (offered.index < index).then(|| {
            let unreceived = |body: fn(u64) -> Body| {
                let bodies = body(index)..=body(u64::MAX);
                self.traffic.unreceived(self.node, term, bodies).next()
            };
            let request = unreceived(|last| Body::Entries { last, previous: 0 })
                .or(unreceived(Body::Snapshot));
            let commit = self.traffic.unreceived_commit(self.node, index..=index);
            let lost = request.map(|request| request.place).or(commit);
            let presumed = self.presumption(index);
            presumed.or(self.gap()).or(lost.map(Excuse::Unreceived))
        });
        let claim = Claim::Acknowledgement {
            index,
            offered,
            excuse: excuse.flatten(),
            is_binding: true,
        };
        self.claim(term, place, claim);
    }

    /// Notes the election of `term`, if the node is its leader and has not acted as such before.
    /// `unseen` is its excuse if it has asked for no votes.
    fn lead(&mut self, term: Term, unseen: Option<Excuse>) {
        if !self.leaders.is_led_by(term, self.node) || self.in_term(term).has_led {
            return;
        }
        self.in_term(term).has_led = true;
        self.led_terms.insert(term);
        let in_term = &self.terms[&term];
        let mut supporters: NodeSet = in_term.votes.keys().copied().collect();
        supporters.insert(self.node);
        let won_among = |supporters| {
            let mut voters = in_term.voters.iter().copied();
            voters.rfind(|voters| voters.has_majority(supporters))
        };
        let voters = won_among(supporters).or(in_term.voters.last().copied());
        let mut unreceived = self
            .traffic
            .unreceived(self.node, term, Body::Vote..=Body::Vote);
        let lost = unreceived.find(|vote| {
            supporters.insert(vote.node);
            won_among(supporters).is_some()
        });
        let has_asked = self.leaders.by_term[&term].has_asked;
        let excuse = unseen.filter(|_| !has_asked).or(self.gap());
        let election = Election {
            votes: in_term.votes.clone(),
            voters: voters.unwrap_or(self.voters),
            excuse: excuse.or(lost.map(|vote| Excuse::Unreceived(vote.place))),
        };
        self.of_term(term).election = Some(election);
    }

    fn on_apply(&mut self, index: u64, command: Command, place: Place) {
        let previous = self.state_machine.done;
        let resumed = self.state_machine.apply(index, place);
        let skipped = resumed.map(|resumed| resumed + 1..=index - 1);
        let lost = skipped.and_then(|ends| self.traffic.unreceived_snapshot(self.node, ends));
        let apply = Apply {
            commit: self.commit(index, None, place),
            command,
            previous,
            resumed,
            excuse: self.gap().or(lost.map(Excuse::Unreceived)),
        };
        self.claims.applies.push(apply);
    }

    fn presumption(&self, index: u64) -> Option<Excuse> {
        (index <= self.presumed.0).then_some(self.presumed.1)
    }

    /// Finds out how the node knows that `index` is committed. `term` is that of the message which
    /// says so, or `None` if the node applies the entry.
    fn commit(&mut self, index: u64, term: Option<Term>, place: Place) -> Commit {
        // Within its term, only the leader can commit an entry of that term.
        let is_own = term.is_some_and(|term| {
            self.led_terms.contains(&term) && self.leaders.by_term[&term].base.index < index
        });
        let mut shortfall = None;
        let mut excuse = None;
        if self.known.index < index || is_own {
            excuse = self.presumption(index);
            if excuse.is_none() {
                shortfall = self.count(index, term, place).err();
            }
        }
        if let Some(shortfall) = &shortfall {
            let was_alone = self.solitude != Solitude::Over;
            excuse = was_alone.then_some(Excuse::Unseen).or(self.gap());
            excuse = excuse.or_else(|| self.unreceived(index, shortfall.as_deref(), is_own));
            self.presumed = excuse.map_or(self.presumed, |excuse| (index, excuse));
        }
        Commit {
            source: self.source(place),
            index,
            known: self.known,
            shortfall: shortfall.flatten(),
            excuse: excuse.or(self.gap()),
        }
    }

    /// Commits `index` by the results of a term up to `latest` that the node has led. Fails with
    /// the results of the last such term, if it has led one.
    fn count(
        &mut self,
        index: u64,
        latest: Option<Term>,
        place: Place,
    ) -> Result<(), Option<Box<Count>>> {
        // A sole voter may lead a later term than any line shows, with other entries.
        if self.solitude == Solitude::Alone {
            return Err(None);
        }
        let mut shortfall = None;
        for &term in self.led_terms.range(..=latest.unwrap_or(Term::MAX)).rev() {
            let in_term = &self.terms[&term];
            // An older entry is committed by committing one of the leader's own (§5.4.2).
            let inherited = self.leaders.by_term[&term].base.index;
            let own = index.max(inherited + 1);
            if own <= in_term.counted {
                return Ok(());
            }
            let reaching = |marks: &BTreeMap<NodeId, Mark>| -> NodeSet {
                let marks = marks.iter().filter(|(_, mark)| own <= mark.index);
                marks.map(|(node, _)| *node).collect()
            };
            let others = reaching(&in_term.results);
            let rejecting = reaching(&in_term.rejections).difference(others);
            let count = |voters| Count {
                term,
                index: own,
                results: in_term.results.clone(),
                voters,
            };
            // The leader counts itself only if it must, since its own write may still be under way.
            // The same goes for rejections, whose indexes may be mere hints.
            let itself = NodeSet::from(self.node);
            for more in [NodeSet::EMPTY, itself, rejecting, rejecting.union(itself)] {
                if let Some(voters) = self.committed_among(in_term, others.union(more)) {
                    let count = count(voters);
                    self.record(count, more, place);
                    return Ok(());
                }
            }
            if shortfall.is_none() && self.heard <= term.max(latest.unwrap_or(Term::NONE)) {
                shortfall = in_term.voters.last().copied().map(count).map(Box::new);
            }
            // Earlier terms had another entry at this index, or none.
            if inherited < index {
                break;
            }
        }
        Err(shortfall)
    }

    /// The configuration of which these nodes are a majority. A line that names new voters may come
    /// between a commit and the message that tells of it, so the configuration before counts too.
    fn committed_among(&self, in_term: &InTerm, holders: NodeSet) -> Option<Voters> {
        let mut recent = in_term.voters.iter().rev().take(2).copied();
        recent.find(|voters| voters.has_majority(holders) && !voters.has_majority(self.node.into()))
    }

    /// `more` has the nodes that the count needs beside those with a successful result.
    fn record(&mut self, mut count: Count, more: NodeSet, place: Place) {
        let Count { term, index, .. } = count;
        self.in_term(term).counted = index;
        self.known.raise(index, place);
        for follower in more.difference(self.node.into()) {
            let mark = self.terms[&term].rejections[&follower];
            count.results.insert(follower, mark);
            // Of a follower with a gap, no line may show which entry its index stands for.
            if self.traffic.gap(follower).is_none() {
                let counted = &mut self.of_term(term).counted_rejections;
                counted.insert((follower, mark.index));
            }
        }
        if more.contains(self.node) {
            let own = Mark {
                index,
                place: Some(place),
            };
            count.results.insert(self.node, own);
            let claim = Claim::Acknowledgement {
                index,
                offered: own,
                excuse: None,
                is_binding: self.gap().is_none(),
            };
            self.claim(term, place, claim);
        }
        let source = self.source(place);
        self.of_term(term).counts.push((source, count));
    }

    /// A message that another node has sent, and that would have let this one commit `index`.
    fn unreceived(&self, index: u64, shortfall: Option<&Count>, is_own: bool) -> Option<Excuse> {
        let result = shortfall.and_then(|count| {
            let in_term = &self.terms[&count.term];
            let results = count.results.iter();
            let results = results.filter(|(_, mark)| count.index <= mark.index);
            let mut holders: NodeSet = results.map(|(node, _)| *node).collect();
            holders.insert(self.node);
            // No follower can have acknowledged more than the leader had sent.
            let bodies = Body::Acknowledgement(count.index)..=Body::Acknowledgement(in_term.sent);
            let mut results = self.traffic.unreceived(self.node, count.term, bodies);
            results.find(|result| {
                holders.insert(result.node);
                self.committed_among(in_term, holders).is_some()
            })
        });
        // A message without a line would have come before the next one that tells of the commit.
        let next = self.received_commits.range(index..).next();
        let indexes = index..=next.copied().unwrap_or(u64::MAX);
        let commit = self.traffic.unreceived_commit(self.node, indexes);
        let place = result.map(|result| result.place);
        place.or(commit.filter(|_| !is_own)).map(Excuse::Unreceived)
    }
}
