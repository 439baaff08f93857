//! Turns the claims of a run into actions of `raft-messages.spec`, term by term.
//!
//! The specification decides: a line is refused only if a guard is false. This module keeps a copy
//! of some of its state, to choose the actions, and to cite the lines behind a false guard.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use foldhash::HashMap;
use quorate_machine::NodeId;
use quorate_prover::conformance::FalseGuard;

use super::breach::{Breach, Kept, Rule};
use super::claims::{Apply, Claim, Claims, Commit, Count, Election, TermClaims};
use super::leaders::{Leaders, Request};
use super::logs::Logs;
use super::run::{Command, Disk, Mark, Place, Position, Run, Source, Term, slot};
use super::steps::{REFEREE, Steps, step};
use super::traffic::{Excuse, Traffic};

/// A line that the specification does not allow.
#[derive(Debug)]
pub(super) struct Objection {
    pub(super) source: Source,
    pub(super) breach: Breach,
    pub(super) guard: FalseGuard,
}

/// A line that could not be judged by a rule.
#[derive(Clone, Copy, Debug)]
pub(super) struct Doubt {
    pub(super) source: Source,
    pub(super) rule: Rule,
    pub(super) excuse: Excuse,
}

/// The reason why a run is not replayed to its end.
#[derive(Debug)]
enum Stop {
    Refused(Box<Objection>),
    /// The last doubt leaves no state to go on from.
    Lost,
}

type Outcome<T = ()> = Result<T, Stop>;

fn refuse(source: Source, breach: Breach, guard: FalseGuard) -> Stop {
    Stop::Refused(Box::new(Objection {
        source,
        breach,
        guard,
    }))
}

/// Ends a step whose guards this module has seen to.
#[track_caller]
fn certain(result: Result<(), FalseGuard>) {
    result.expect("the replay has established the guard");
}

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) objection: Option<Box<Objection>>,
    pub(super) doubts: Vec<Doubt>,
    /// The applied commands that were compared with a message, or with another node's.
    pub(super) compared: u64,
}

#[derive(Clone, Copy, Default)]
struct Voter {
    term: Term,
    vote: Option<(NodeId, Place)>,
    kept: Option<Kept>,
}

struct Replay<'a> {
    run: &'a Run,
    traffic: &'a Traffic,
    leaders: &'a Leaders,
    steps: Steps,
    logs: Logs,
    voters: Vec<Voter>,
    /// The term that is being replayed, and the latest one that has a leader.
    term: Term,
    led_term: Term,
    /// A later leader, whom the referee meets only once it commits something. The highest committed
    /// entry is far back in its log.
    uncrowned: Option<(Term, Source)>,
    /// The rejections of this term that bind their senders.
    counted_rejections: BTreeSet<(NodeId, u64)>,
    /// The highest committed entry, and the line that has committed it.
    top: Option<(Position, Source)>,
    /// The first command of each entry, and the line that names it.
    commands: HashMap<Position, (Command, Source)>,
    findings: Findings,
}

pub(super) fn replay(run: &Run, traffic: &Traffic, leaders: &Leaders, claims: Claims) -> Findings {
    let mut replay = Replay {
        run,
        traffic,
        leaders,
        steps: Steps::new(run.nodes.len()),
        logs: Logs::default(),
        voters: vec![Voter::default(); run.nodes.len()],
        term: Term::NONE,
        led_term: Term::NONE,
        uncrowned: None,
        counted_rejections: BTreeSet::new(),
        top: None,
        commands: HashMap::default(),
        findings: Findings::default(),
    };
    if let Err(Stop::Refused(objection)) = replay.all(claims) {
        replay.findings.objection = Some(objection);
    }
    replay.findings
}

impl Replay<'_> {
    fn all(&mut self, mut claims: Claims) -> Outcome {
        let mut commands: BTreeMap<Term, Vec<_>> = BTreeMap::new();
        for (&(index, term, command), &(first_term, source)) in &self.run.commands {
            let named = (source, Position { term, index }, command);
            commands.entry(first_term).or_default().push(named);
        }
        let mut terms: BTreeSet<Term> = claims.by_term.keys().copied().collect();
        terms.extend(self.leaders.requests.keys());
        for term in terms {
            self.term = term;
            let claims = claims.by_term.remove(&term).unwrap_or_default();
            self.one_term(claims, commands.remove(&term).unwrap_or_default())?;
        }
        let applied = first_commands(&claims.applies);
        let mut applies = claims.applies.iter();
        applies.try_for_each(|apply| self.apply(apply, &applied))
    }

    fn one_term(
        &mut self,
        mut claims: TermClaims,
        mut commands: Vec<(Source, Position, Command)>,
    ) -> Outcome {
        self.counted_rejections = claims.counted_rejections;
        for request in self.leaders.requests.get(&self.term).into_iter().flatten() {
            self.campaign(*request)?;
        }
        if let Some(election) = claims.election.take() {
            self.elect(election, &mut claims.of_nodes)?;
            self.leaders_entries()?;
        }
        commands.sort_by_key(|(source, ..)| source.place);
        for (source, entry, command) in commands {
            self.name(source, entry, command, |first| Breach::SecondCommand {
                entry,
                command,
                first,
            })?;
        }
        for (source, claim) in claims.of_nodes {
            self.claim(source, claim)?;
        }
        for (source, count) in &claims.counts {
            self.crown()?;
            self.count(*source, count);
        }
        // The others may only repeat what the leader has told them.
        let is_leader = |node| self.leaders.is_led_by(self.term, node);
        claims
            .commits
            .sort_by_key(|one| !is_leader(one.source.node));
        claims.commits.iter().try_for_each(|one| self.tell(one))
    }

    /// Brings a node into the term that is being replayed.
    fn enter(&mut self, node: NodeId) {
        let voter = &mut self.voters[slot(node)];
        if voter.term < self.term {
            voter.term = self.term;
            voter.vote = None;
            certain(step!(self.steps, node.advance(self.term)));
        }
    }

    /// Accepts an excuse for a line that breaks a rule, or else refuses the line.
    fn excuse(
        &mut self,
        excuse: Option<Excuse>,
        source: Source,
        breach: Breach,
        guard: FalseGuard,
    ) -> Outcome {
        let rule = breach.rule();
        match excuse {
            None => return Err(refuse(source, breach, guard)),
            Some(Excuse::Unseen) => {}
            Some(excuse) => self.findings.doubts.push(Doubt {
                source,
                rule,
                excuse,
            }),
        }
        Ok(())
    }

    /// Refuses a line about the entry at `index`, unless some log is only guessed there.
    fn refuse_entry(
        &mut self,
        index: u64,
        line: Source,
        breach: Breach,
        guard: FalseGuard,
    ) -> Stop {
        let excuse = self.logs.guessed(index).map(Excuse::UnknownLog);
        let refusal = self.excuse(excuse, line, breach, guard).err();
        refusal.unwrap_or(Stop::Lost)
    }

    // ---- Elections ----

    fn campaign(&mut self, Request { source, last }: Request) -> Outcome {
        let node = source.node;
        let term = self.term;
        self.enter(node);
        let kept = self.release(node, last, term.previous())?;
        let shown = self.logs.show(&mut self.steps, last.term, last);
        let asked = shown.and_then(|()| step!(self.steps, node.campaign(last.index, last.term)));
        asked.map_err(|guard| {
            if let Some(kept) = kept {
                let breach = Breach::RequestWithOlderLog { term, last, kept };
                return refuse(source, breach, guard);
            }
            let breach = Breach::UnknownEntry { term, entry: last };
            self.refuse_entry(last.index, source, breach, guard)
        })
    }

    /// Lets a node whose log must not be newer than `last` drop entries, as far as a leader up to
    /// the term `latest` has lacked them. Returns the entry that it must still have, if that is
    /// newer than `last`.
    fn release(&mut self, node: NodeId, last: Position, latest: Term) -> Outcome<Option<Kept>> {
        while let Some(kept) = self.voters[slot(node)]
            .kept
            .filter(|kept| last < kept.entry)
        {
            let later = (Bound::Excluded(kept.entry.term), Bound::Unbounded);
            let leaders = self.leaders.by_term.range(later);
            let mut lacking = None;
            for (&term, _) in leaders.take_while(|(term, _)| **term <= latest) {
                self.open_logs(term)?;
                let base = self.logs.leaders[&term].base;
                if base < kept.entry {
                    lacking = Some((term, base));
                    break;
                }
            }
            let Some((term, base)) = lacking else {
                return Ok(Some(kept));
            };
            let entry = if base.term == kept.entry.term {
                base
            } else {
                self.logs.leaders[&kept.entry.term].base
            };
            certain(step!(
                self.steps,
                node.release(term, base.term, entry.term, base.index, entry.index)
            ));
            self.voters[slot(node)].kept = Some(Kept { entry, ..kept });
        }
        Ok(None)
    }

    fn open_logs(&mut self, latest: Term) -> Outcome {
        let unopened = (Bound::Excluded(self.logs.opened()), Bound::Unbounded);
        let leaders = self.leaders.by_term.range(unopened);
        for (&term, leader) in leaders.take_while(|(term, _)| **term <= latest) {
            let mut leader = *leader;
            // Unless a message shows otherwise, a leader that has not named its log is complete.
            if let Some((top, committer)) = self.top.filter(|_| !leader.has_asked) {
                leader.extend_base(top, committer.place);
            }
            if let Err(guard) = self.logs.open(&mut self.steps, term, leader) {
                let entry = leader.base;
                let source = Source {
                    place: leader.base_place,
                    ..leader.source
                };
                let breach = Breach::UnknownEntry { term, entry };
                return Err(self.refuse_entry(entry.index, source, breach, guard));
            }
        }
        Ok(())
    }

    fn vote(&mut self, source: Source, candidate: NodeId, heard: Term) -> Outcome {
        let node = source.node;
        let term = self.term;
        self.enter(node);
        let requests = self.leaders.requests_of(term, candidate);
        let request = requests.max_by_key(|request| request.last);
        let voter = self.voters[slot(node)];
        let own = voter.kept.map_or_default(|kept| kept.entry);
        let last = request.map_or(own, |request| request.last);
        let kept = self.release(node, last, heard.max(term.previous()))?;
        let grant = |steps: &mut Steps| step!(steps, node.grant(candidate, last.index, last.term));
        if let Err(guard) = grant(&mut self.steps) {
            let other = voter.vote.filter(|(first, _)| *first != candidate);
            let breach = if let Some(first) = other {
                Breach::SecondVote {
                    term,
                    candidate,
                    first,
                }
            } else if let Some((request, kept)) = request.zip(kept) {
                Breach::VoteForOlderLog {
                    term,
                    request: request.source,
                    last,
                    kept,
                }
            } else {
                Breach::UnaskedVote { term, candidate }
            };
            let gap = self.traffic.gap(node).or(self.traffic.gap(candidate));
            let excuse = gap.filter(|_| matches!(breach, Breach::UnaskedVote { .. }));
            self.excuse(excuse, source, breach, guard)?;
            self.enter(candidate);
            certain(step!(
                self.steps,
                candidate.presume_request(last.index, last.term)
            ));
            certain(grant(&mut self.steps));
        }
        let vote = &mut self.voters[slot(node)].vote;
        vote.get_or_insert((candidate, source.place));
        Ok(())
    }

    /// Replays the election of this term's leader. Takes the votes for it out of `claims`.
    fn elect(&mut self, election: Election, claims: &mut Vec<(Source, Claim)>) -> Outcome {
        let term = self.term;
        let leader = self.leaders.by_term[&term];
        let node = leader.source.node;
        self.enter(node);
        for (&voter, &receipt) in &election.votes {
            let is_vote = |(source, claim): &(Source, Claim)| {
                source.node == voter
                    && matches!(claim, Claim::Vote { candidate, .. } if *candidate == node)
            };
            // The voter's earlier lines come first, unless they need the leader.
            let end = claims.iter().position(is_vote).map_or(0, |at| at + 1);
            let earlier = claims.extract_if(..end, |(source, claim)| {
                source.node == voter && matches!(claim, Claim::Vote { .. } | Claim::Start { .. })
            });
            for (source, claim) in earlier.collect::<Vec<_>>() {
                self.claim(source, claim)?;
            }
            let received = step!(self.steps, node.receive_vote(voter));
            received.unwrap_or_else(|_| panic!("the line {receipt:?} claims a vote"));
        }
        if leader.has_asked {
            self.vote(leader.source, node, Term::NONE)?;
            certain(step!(self.steps, node.receive_vote(node)));
        }
        let voters = self.steps.voters(election.voters);
        if let Err(guard) = step!(self.steps, node.win(voters)) {
            let excuse = election.excuse;
            self.excuse(
                excuse,
                leader.source,
                Breach::TooFewVotes { term, election },
                guard,
            )?;
            certain(step!(self.steps, REFEREE.presume_votes(node, term)));
        }
        self.open_logs(term)?;
        self.uncrowned = Some((term, leader.source));
        let is_far = |(top, _)| self.logs.has_far_back(term, top);
        if leader.rival.is_some() || !self.top.is_some_and(is_far) {
            self.crown()?;
        }
        leader.rival.map_or(Ok(()), |rival| {
            certain(step!(self.steps, REFEREE.presume_votes(rival.node, term)));
            let first = leader.source;
            step!(self.steps, REFEREE.crown(rival.node, term))
                .map_err(|guard| refuse(rival, Breach::SecondLeader { term, first }, guard))
        })
    }

    /// Presents the latest leader to the referee, unless that is done.
    fn crown(&mut self) -> Outcome {
        let Some((term, leader)) = self.uncrowned.take() else {
            return Ok(());
        };
        if let Some((top, _)) = self.top {
            // If the log lacks the entry, the referee says so next.
            _ = self.logs.show(&mut self.steps, term, top);
        }
        if let Err(guard) = step!(self.steps, REFEREE.crown(leader.node, term)) {
            let committed = self.top.expect("every log has index 0");
            let log = self.logs.leaders[&term];
            let breach = Breach::IncompleteLeader {
                term,
                base: (log.base, log.base_place),
                committed,
            };
            return Err(self.refuse_entry(committed.0.index, leader, breach, guard));
        }
        self.led_term = term;
        Ok(())
    }

    // ---- Replication ----

    /// Tests the entries that this term's leader has named.
    fn leaders_entries(&mut self) -> Outcome {
        let log = self.term;
        let mut entries: Vec<_> = self.run.entries.get(&log).into_iter().flatten().collect();
        entries.sort_by_key(|(_, source)| source.place);
        for (&(index, term), &source) in entries {
            let entry = Position { term, index };
            if self.logs.has_far_back(log, entry) {
                continue;
            }
            let Err(guard) = self.logs.show(&mut self.steps, log, entry) else {
                continue;
            };
            let actual = self.logs.entry(log, index).term;
            let shown_in = |log| self.run.entries.get(log)?.get(&(index, actual)).copied();
            let leader = self.logs.leaders[&log];
            let breach = if log < term {
                Breach::UnknownEntry { term: log, entry }
            } else {
                Breach::OtherEntry {
                    term: log,
                    entry,
                    actual,
                    base: (leader.base, leader.base_place),
                    shown: [log, actual].iter().find_map(shown_in),
                }
            };
            return Err(self.refuse_entry(index, source, breach, guard));
        }
        Ok(())
    }

    /// Gives an entry a command. `breach` gets the command that the entry has already, if another.
    fn name(
        &mut self,
        source: Source,
        entry: Position,
        command: Command,
        breach: impl FnOnce((Command, Source)) -> Breach,
    ) -> Outcome {
        let first = self.commands.get(&entry).copied();
        if first.is_some_and(|(known, _)| known == command) {
            return Ok(());
        }
        step!(self.steps, REFEREE.name(entry.index, entry.term, command)).map_err(|guard| {
            refuse(
                source,
                breach(first.expect("the entry has a command")),
                guard,
            )
        })?;
        self.commands.insert(entry, (command, source));
        Ok(())
    }

    fn claim(&mut self, source: Source, claim: Claim) -> Outcome {
        self.enter(source.node);
        match claim {
            Claim::Vote { candidate, heard } => self.vote(source, candidate, heard),
            Claim::Acknowledgement {
                index,
                offered,
                excuse,
                is_binding,
            } => {
                self.acknowledge(source, index, offered, excuse)?;
                if is_binding {
                    self.keep(source, index);
                }
                Ok(())
            }
            Claim::Rejection(index) => {
                let place = Some(source.place);
                self.acknowledge(source, index, Mark { index, place }, None)?;
                if self.counted_rejections.contains(&(source.node, index)) {
                    self.keep(source, index);
                }
                Ok(())
            }
            Claim::Start {
                disk,
                heard,
                spoken,
            } => self.start(source, disk, heard, spoken),
        }
    }

    fn acknowledge(
        &mut self,
        source: Source,
        index: u64,
        offered: Mark,
        excuse: Option<Excuse>,
    ) -> Outcome {
        let node = source.node;
        let term = self.term;
        certain(step!(self.steps, node.receive_entries(offered.index)));
        if let Err(guard) = step!(self.steps, node.acknowledge(index)) {
            let breach = Breach::UnsentAcknowledgement {
                term,
                index,
                offered,
            };
            self.excuse(excuse, source, breach, guard)?;
            certain(step!(self.steps, node.receive_entries(index)));
            certain(step!(self.steps, node.acknowledge(index)));
        }
        Ok(())
    }

    /// Binds a node to an entry that it has acknowledged, if that is of the leader's own term.
    fn keep(&mut self, source: Source, index: u64) {
        let node = source.node;
        let term = self.term;
        let entry = Position { term, index };
        let leader = self.logs.leaders.get(&term);
        let is_own = leader.is_some_and(|leader| leader.is_own(index));
        let kept = &mut self.voters[slot(node)].kept;
        if is_own && kept.is_none_or(|kept| kept.entry < entry) {
            let place = source.place;
            *kept = Some(Kept { entry, place });
            certain(self.logs.show(&mut self.steps, term, entry));
            certain(step!(self.steps, node.keep(index)));
        }
    }

    fn start(&mut self, source: Source, disk: Disk, heard: Term, spoken: Place) -> Outcome {
        let node = source.node;
        let term = self.term;
        if let Some(found) = disk.term {
            let spoken = (term, spoken);
            step!(self.steps, node.recover_term(found)).map_err(|guard| {
                refuse(source, Breach::StartWithOlderTerm { found, spoken }, guard)
            })?;
        }
        let recovered = match disk.vote.filter(|_| disk.term == Some(term)) {
            // Some libraries store the leader that they follow in place of their vote.
            Some(Some(candidate)) if !self.leaders.is_led_by(term, candidate) => {
                step!(self.steps, node.recover_vote(candidate))
            }
            Some(None) => step!(self.steps, node.recover_no_vote()),
            Some(Some(_)) | None => Ok(()),
        };
        recovered.map_err(|guard| {
            let vote = self.voters[slot(node)].vote.expect("it has voted");
            refuse(source, Breach::StartWithoutVote { term, vote }, guard)
        })?;
        let Some(last) = disk.last else {
            return Ok(());
        };
        let kept = self.release(node, last, heard.max(term))?;
        step!(self.steps, node.recover_log(last.index, last.term)).map_err(|guard| {
            let kept = kept.expect("it must have a newer entry");
            refuse(source, Breach::StartWithOlderLog { last, kept }, guard)
        })
    }

    // ---- Commitment ----

    fn top_index(&self) -> u64 {
        self.top.map_or(0, |(top, _)| top.index)
    }

    fn count(&mut self, source: Source, count: &Count) {
        let node = source.node;
        for (&follower, result) in &count.results {
            if count.index <= result.index {
                certain(step!(
                    self.steps,
                    node.receive_result(follower, count.index)
                ));
            }
        }
        let voters = self.steps.voters(count.voters);
        let entry = self
            .logs
            .shown_entry(&mut self.steps, self.term, count.index);
        // Only a guessed base can have moved past the index, and only as far as is committed.
        if entry.term == self.term {
            certain(step!(self.steps, node.count(count.index, voters)));
            self.decide(source, count.index);
        }
    }

    /// Commits the latest leader's log up to an index that it has counted.
    fn decide(&mut self, source: Source, index: u64) {
        if self.top_index() < index {
            let entry = self.logs.shown_entry(&mut self.steps, self.led_term, index);
            certain(step!(self.steps, REFEREE.decide(index, entry.term)));
            self.top = Some((entry, source));
        }
    }

    /// Lets a node learn what it knows of a commit, and then take `action`, which needs the commit.
    /// `term` is that of the message which tells of it.
    fn commit(&mut self, commit: &Commit, term: Option<Term>) -> Outcome {
        let Commit { source, index, .. } = *commit;
        let node = source.node;
        self.enter(node);
        let known = commit.known.index.min(index);
        let learned = step!(self.steps, node.learn(self.led_term, known));
        let Err(guard) = learned.and_then(|()| step!(self.steps, node.tell(index))) else {
            return Ok(());
        };
        let breach = match term.filter(|_| known == index) {
            Some(term) => Breach::CommittedLater {
                term,
                commit: commit.clone(),
                committed: self.top_index(),
            },
            None => Breach::Uncommitted {
                term,
                commit: commit.clone(),
            },
        };
        self.excuse(commit.excuse, source, breach, guard)?;
        self.crown()?;
        certain(step!(
            self.steps,
            REFEREE.presume_results(self.led_term, index)
        ));
        self.decide(source, index);
        certain(step!(self.steps, node.learn(self.led_term, index)));
        Ok(())
    }

    fn tell(&mut self, commit: &Commit) -> Outcome {
        self.commit(commit, Some(self.term))
    }

    /// Replays an `Apply` line after the last term. `applied` is from [`first_commands`].
    fn apply(&mut self, apply: &Apply, applied: &BTreeMap<u64, Source>) -> Outcome {
        let Commit { source, index, .. } = apply.commit;
        let Apply {
            command, previous, ..
        } = *apply;
        let node = source.node;
        self.commit(&apply.commit, None)?;
        let entry = self.logs.shown_entry(&mut self.steps, self.led_term, index);
        let first = self.commands.get(&entry);
        let is_compared = first.is_some_and(|(_, by)| by.node != node || self.is_sent(entry));
        self.findings.compared += u64::from(is_compared && command != Command::NULL);
        self.name(source, entry, command, |first| Breach::OtherCommand {
            index,
            command,
            first,
        })?;

        let skipped = apply
            .resumed
            .and_then(|resumed| self.command_between(resumed, index, applied));
        let done = match (apply.resumed, skipped) {
            (None, _) => previous.index,
            (Some(_), Some((skipped, _))) => skipped - 1,
            (Some(_), None) => index - 1,
        };
        certain(step!(self.steps, node.resume(done)));
        let Err(guard) = step!(
            self.steps,
            node.apply(self.led_term, entry.term, index, command)
        ) else {
            return Ok(());
        };
        let breach = match skipped.filter(|_| previous.index < index) {
            Some(skipped) => Breach::SkippedCommand {
                index,
                previous,
                skipped,
            },
            None => Breach::RepeatedApply { index, previous },
        };
        self.excuse(apply.excuse, source, breach, guard)
    }

    /// The commands that messages give to the entries from `first` on, before the index `end`.
    fn sent_commands(&self, first: u64, end: u64) -> impl Iterator<Item = (Position, Source)> {
        let from = self
            .run
            .commands
            .range((first, Term::NONE, Command::NULL)..);
        from.take_while(move |((index, ..), _)| *index < end)
            .filter(|((.., command), _)| *command != Command::NULL)
            .map(|(&(index, term, _), &(_, source))| (Position { term, index }, source))
    }

    fn is_sent(&self, entry: Position) -> bool {
        let mut commands = self.sent_commands(entry.index, entry.index + 1);
        commands.any(|(sent, _)| sent == entry)
    }

    /// The first committed command strictly between two indexes, and a line that shows it.
    fn command_between(
        &self,
        after: u64,
        before: u64,
        applied: &BTreeMap<u64, Source>,
    ) -> Option<(u64, Source)> {
        let applied = applied.range(after + 1..).next();
        let applied = applied.filter(|(index, _)| **index < before);
        let end = applied.map_or(before, |(index, _)| *index + 1);
        let sent = self.sent_commands(after + 1, end);
        let mut committed =
            sent.filter(|(entry, _)| self.logs.entry(self.led_term, entry.index) == *entry);
        let sent = committed.next().map(|(entry, by)| (entry.index, by));
        sent.or(applied.map(|(index, source)| (*index, *source)))
    }
}

/// The first line that applies a command at each index.
fn first_commands(applies: &[Apply]) -> BTreeMap<u64, Source> {
    let mut first = BTreeMap::new();
    for Apply { commit, .. } in applies.iter().filter(|one| one.command != Command::NULL) {
        first.entry(commit.index).or_insert(commit.source);
    }
    first
}
