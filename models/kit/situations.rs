//! The critical situation of each bug: the moment at which an implementation that has the bug goes
//! wrong.

use crate::history::{Envelope, Event, History, Member, common};
use crate::interface::{Input, Kind, State, Timer};

/// An event, and the history before it.
pub(crate) struct Moment<'a> {
    history: &'a History,
    event: &'a Event,
    /// The history of the event's node.
    member: &'a Member,
    /// The state of the event's node before the event.
    state: &'a State,
}

/// The critical situation of a bug, in words.
pub fn situation(bug: &str) -> Option<&'static str> {
    let found = SITUATIONS.iter().find(|it| it.bugs.contains(&bug));
    found.map(|it| it.description)
}

/// True if the situation with this description arises in the event. `history` does not include the
/// event yet.
pub(crate) fn arises(situation: &str, history: &History, event: &Event) -> bool {
    let member = &history.members[event.id];
    let state = &*event.before;
    let moment = Moment {
        history,
        event,
        member,
        state,
    };
    SITUATIONS
        .iter()
        .any(|it| it.description == situation && (it.arises)(&moment) == Some(true))
}

/// A moment at which a Raft with one of these bugs would act differently from a correct one.
struct Situation {
    bugs: &'static [&'static str],
    description: &'static str,
    /// Returns `Some(true)` at such a moment, and `None` if the event is of another kind.
    arises: fn(&Moment<'_>) -> Option<bool>,
}

const SITUATIONS: &[Situation] = &[
    Situation {
        bugs: &["half-elects"],
        description: "a candidate has one vote of two",
        arises: |m| Some(m.state.voters.len() == 2 && m.event.sends(Kind::VoteRequest)),
    },
    Situation {
        bugs: &["votes-twice", "votes-without-the-term"],
        description: "a second candidate of a term asks a node that has voted",
        arises: |m| Some(m.second_request()?.0 != m.event.id && m.member.heard.is_none()),
    },
    Situation {
        bugs: &["vote-forgotten", "vote-before-flush"],
        description: "a second candidate of a term asks a node that has voted and restarted",
        arises: |m| Some(m.second_request()?.1 < m.member.boots && m.member.heard.is_none()),
    },
    Situation {
        bugs: &["step-down-clears-vote"],
        description: "a candidate asks the leader of the same term, which has stepped down",
        arises: |m| {
            m.second_request().map(|_| {
                !m.state.leads && m.history.leaders.get(&m.state.term) == Some(&m.event.id)
            })
        },
    },
    Situation {
        bugs: &["following-clears-vote"],
        description: "a second candidate of a term asks a node that has voted, and follows the \
            winner",
        arises: |m| {
            m.second_request()
                .and(m.history.restarts_since_leader(m.event.id))
                .map(|_| true)
        },
    },
    Situation {
        bugs: &["term-forgotten"],
        description: "a node restarts after it has voted",
        arises: |m| Some(m.boots() && !m.member.votes.is_empty()),
    },
    Situation {
        bugs: &["vote-counted-twice"],
        description: "a candidate that lacks one vote receives another a second time",
        arises: |m| {
            m.vote().map(|it| {
                it.term == m.state.term && m.member.supporters.contains(&(it.term, it.from))
            })
        },
    },
    Situation {
        bugs: &["late-vote"],
        description: "a candidate receives a vote of an earlier term",
        arises: |m| Some(m.vote()?.term < m.state.term),
    },
    Situation {
        bugs: &["no-up-to-date-check"],
        description: "a candidate of a new term asks a node whose log is ahead",
        arises: |m| Some(m.new_request()?.sender.end() < m.state.end()),
    },
    Situation {
        bugs: &["last-term-alone"],
        description: "a candidate of a new term asks a node with a longer log of the same last \
            term",
        arises: |m| {
            m.new_request()
                .map(|it| it.sender.end() < m.state.end() && it.sender.end().0 == m.state.end().0)
        },
    },
    Situation {
        bugs: &["vote-outlives-its-term"],
        description: "a candidate needs a node that voted for another in an earlier term",
        arises: |m| Some(m.new_request()?.from != m.member.votes.values().last()?.0),
    },
    Situation {
        bugs: &["never-steps-down"],
        description: "a leader receives a request of a later term",
        arises: |m| m.new_request().map(|_| m.state.leads),
    },
    Situation {
        bugs: &["half-commits"],
        description: "a leader has one copy of two",
        arises: |m| Some(m.writes() && m.state.voters.len() == 2),
    },
    Situation {
        bugs: &["log-forgotten"],
        description: "a follower restarts with a write in its log",
        arises: |m| Some(m.boots() && m.state.log.iter().any(|it| 0 < it.add)),
    },
    Situation {
        bugs: &["counts-older-terms"],
        description: "a leader learns that a majority has an uncommitted entry of an earlier term",
        arises: |m| m.older_entry().map(|_| true),
    },
    Situation {
        bugs: &["figure-8-counted"],
        description: "a leader learns that a majority has an older entry, which a rival could \
            still overwrite",
        arises: |m| {
            m.older_entry().map(|index| {
                m.history
                    .states()
                    .any(|(id, it)| !m.holds(id, index) && m.state.term_at(index) < it.end().0)
            })
        },
    },
    Situation {
        bugs: &["leader-overwrites-entries"],
        description: "a leader takes a write while nobody else has the one before",
        arises: |m| {
            Some(m.writes() && 0 < m.state.log.last()?.add && m.copies(m.state.log.len()) == 1)
        },
    },
    Situation {
        bugs: &[
            "conflict-acknowledges",
            "never-backs-off",
            "next-index-past-the-end",
        ],
        description: "a leader learns that a follower lacks the previous entry",
        arises: |m| {
            m.reply().map(|(reply, append)| {
                !m.holds(reply.from, append.previous)
                    && m.state.term_at(append.previous) < m.state.term
            })
        },
    },
    Situation {
        bugs: &["no-consistency-check"],
        description: "a follower receives entries, and its previous entry is of another term",
        arises: |m| {
            m.append().map(|(it, same)| {
                same < it.previous && it.previous <= m.state.log.len() && it.previous < it.last
            })
        },
    },
    Situation {
        bugs: &["truncates-always"],
        description: "a follower receives uncommitted entries again, after later ones",
        arises: |m| {
            m.append().map(|(it, _)| {
                (m.state.commit..it.last).contains(&it.previous)
                    && it.last < m.state.log.len()
                    && m.state.end().0 == it.term
            })
        },
    },
    Situation {
        bugs: &["truncates-never", "conflict-never-repaired"],
        description: "a follower receives an entry that conflicts with its own",
        arises: |m| {
            m.diverges()
                .map(|(it, same)| (it.previous..it.last).contains(&same))
        },
    },
    Situation {
        bugs: &["commits-its-own-tail"],
        description: "an append ends before a follower's stale entry, at an index that the leader \
            has committed",
        arises: |m| {
            m.diverges()
                .map(|(it, same)| it.last <= same && same < it.sender.commit)
        },
    },
    Situation {
        bugs: &["commits-on-conflict"],
        description: "an append does not fit a follower with a stale entry at an index that the \
            leader has committed",
        arises: |m| {
            m.diverges()
                .map(|(it, same)| same < it.previous && same < it.sender.commit)
        },
    },
    Situation {
        bugs: &["acknowledges-its-own-tail"],
        description: "a leader receives the answer to an append that ended before a follower's \
            stale entry",
        arises: |m| {
            m.reply().map(|(it, append)| {
                m.holds(it.from, append.last)
                    && !m.holds(it.from, it.sender.log.len())
                    && it.sender.log.len() <= m.state.log.len()
            })
        },
    },
    Situation {
        bugs: &["accepts-stale-leader"],
        description: "a deposed leader's entry would fit, and overwrite a later one",
        arises: |m| {
            m.message(Kind::Append).map(|it| {
                it.term < m.state.term_at(it.previous + 1)
                    && it.previous < it.last
                    && it.previous == common(&it.sender.log, &m.state.log)
                    && m.state.commit <= it.previous
            })
        },
    },
    Situation {
        bugs: &["ack-before-flush"],
        description: "a leader receives the acknowledgement of a write",
        arises: |m| {
            m.reply().map(|(it, append)| {
                m.holds(it.from, append.previous)
                    && m.state
                        .log
                        .iter()
                        .take(append.last)
                        .skip(append.previous)
                        .any(|it| 0 < it.add)
            })
        },
    },
    Situation {
        bugs: &["in-flight-counts-as-acked"],
        description: "a leader sends a new write",
        arises: |m| Some(m.writes() && m.event.sent.iter().any(|it| m.state.log.len() < it.last)),
    },
    Situation {
        bugs: &["in-flight-never-reset"],
        description: "a leader continues after the entries in flight were lost",
        arises: |m| {
            Some(
                m.state.leads
                    && m.history
                        .lost
                        .iter()
                        .any(|it| it.term == m.state.term && !m.holds(it.to, it.last)),
            )
        },
    },
    Situation {
        bugs: &["reads-anywhere"],
        description: "a read reaches a follower that has not applied a committed write",
        arises: |m| Some(m.reads_behind() && !m.state.leads),
    },
    Situation {
        bugs: &["reads-unconfirmed"],
        description: "a read reaches an established leader whose successor has committed a write",
        arises: |m| Some(m.reads_behind() && m.state.leads && m.is_established()),
    },
    Situation {
        bugs: &["reads-too-early"],
        description: "a read reaches a new leader that does not know a write to be committed",
        arises: |m| {
            Some(
                m.reads_behind()
                    && m.state.leads
                    && *m.history.leaders.keys().last()? == m.state.term,
            )
        },
    },
    Situation {
        bugs: &["read-reuses-round"],
        description: "a deposed leader with a new read receives the confirmation of an earlier one",
        arises: |m| {
            m.reply().map(|(_, append)| {
                matches!(append.cause, Input::Read { .. })
                    && m.history
                        .reads
                        .values()
                        .any(|least| m.state.sum < m.history.sum(*least))
            })
        },
    },
    Situation {
        bugs: &[
            "forgets-sessions",
            "id-conflict-ignored",
            "expired-session-accepted",
            "retry-marked-fresh",
        ],
        description: "a node applies a request id a second time",
        arises: |m| Some(m.repeats()),
    },
    Situation {
        bugs: &["snapshot-forgets-sessions"],
        description: "a node that restarted from a snapshot applies a request id a second time",
        arises: |m| Some(m.repeats() && 1 < m.member.boots && 0 < m.state.compacted.0),
    },
    Situation {
        bugs: &["snapshot-omits-expiry"],
        description: "a node that installed a snapshot applies the retry of a forgotten client",
        arises: |m| {
            Some(m.repeats() && m.append().is_some() && m.received(Kind::Snapshot).next().is_some())
        },
    },
    Situation {
        bugs: &["mixes-snapshots"],
        description: "a transfer continues after the leader has taken a newer snapshot",
        arises: |m| {
            m.message(Kind::Snapshot).map(|new| {
                m.received(Kind::Snapshot)
                    .any(|(_, old)| m.state.commit < old.last && old.sender.sum < new.sender.sum)
            })
        },
    },
    Situation {
        bugs: &["installs-older"],
        description: "a follower receives a snapshot that ends before its commit index",
        arises: |m| {
            m.message(Kind::Snapshot)
                .map(|it| it.term == m.state.term && it.last < m.state.commit)
        },
    },
    Situation {
        bugs: &["keeps-the-log"],
        description: "a follower receives a snapshot that conflicts with its log",
        arises: |m| {
            m.message(Kind::Snapshot).map(|it| {
                m.state.term <= it.term
                    && common(&it.sender.log, &m.state.log) < it.last.min(m.state.log.len())
            })
        },
    },
    Situation {
        bugs: &["compacted-is-a-conflict"],
        description: "a follower with uncommitted entries has compacted the previous entry of an \
            append",
        arises: |m| {
            m.append().map(|(it, same)| {
                0 < it.last
                    && it.previous < m.state.compacted.0
                    && m.state.commit.max(it.last) < same
            })
        },
    },
    Situation {
        bugs: &["restarts-empty"],
        description: "a node restarts with a write in its snapshot",
        arises: |m| Some(m.boots() && 0 < m.history.sum(m.state.compacted.0)),
    },
    Situation {
        bugs: &["transfer-skips-election"],
        description: "a transferee is asked to campaign",
        arises: |m| Some(m.state.term <= m.message(Kind::TimeoutNow)?.term),
    },
    Situation {
        bugs: &["transfer-never-times-out"],
        description: "the time for a transfer ends while the transferee is down",
        arises: |m| {
            Some(
                m.event.input.fires(Timer::Transfer)
                    && m.member
                        .inputs
                        .iter()
                        .any(|(_, it)| matches!(it, Input::Transfer { .. })),
            )
        },
    },
    Situation {
        bugs: &["changes-too-early"],
        description: "a second leader is asked for a change before either has committed in its \
            term",
        arises: |m| {
            Some(
                m.removes()
                    && !m.is_established()
                    && m.history.members.iter().any(|it| {
                        it.state.term_at(it.state.commit) < it.state.term
                            && it
                                .inputs
                                .iter()
                                .any(|(_, it)| matches!(it, Input::Remove { .. }))
                    }),
            )
        },
    },
    Situation {
        bugs: &["overlapping-changes"],
        description: "a leader is asked for a change while another is uncommitted",
        arises: |m| Some(m.removes() && m.is_established() && m.state.is_changing()),
    },
    Situation {
        bugs: &["removed-never-campaigns", "removed-of-four-never-campaigns"],
        description: "a former leader times out, and nobody else has the entry that completes its \
            removal",
        arises: |m| {
            Some(
                m.event.input.fires(Timer::Election)
                    && m.state.is_changing()
                    && m.state.outgoing.is_empty()
                    && m.copies(m.state.log.len()) == 1,
            )
        },
    },
    Situation {
        bugs: &["learner-hides-its-term"],
        description: "a learner has a later term than its leader",
        arises: |m| {
            m.message(Kind::Append).map(|it| {
                it.sender.learners.contains(&it.to)
                    && it.term < m.state.term
                    && m.history.leaders.keys().last() == Some(&it.term)
            })
        },
    },
    Situation {
        bugs: &["answer-from-before-removal"],
        description: "a leader receives an acknowledgement from before a member was removed, \
            emptied and added again",
        arises: |m| {
            m.reply().map(|(it, append)| {
                m.state.has_member(it.from)
                    && append.last <= common(&it.sender.log, &m.state.log)
                    && !m.holds(it.from, append.last)
            })
        },
    },
    Situation {
        bugs: &["counts-from-commit"],
        description: "a node restarts with a change in its log, after two voters of three were \
            removed",
        arises: |m| {
            Some(
                m.boots()
                    && m.state.log.iter().any(|it| it.change)
                    && m.history
                        .states()
                        .any(|(id, it)| it.is_quorum(|voter| voter == id)),
            )
        },
    },
    Situation {
        bugs: &["removed-leader-counts"],
        description: "a leader that is no voter has the only copy of an entry",
        arises: |m| Some(m.has_only_copy() && !m.event.after.has_voter(m.event.id)),
    },
    Situation {
        bugs: &["new-majority-alone"],
        description: "during joint consensus, only the new voters have an entry",
        arises: |m| {
            Some(
                m.has_only_copy()
                    && m.event.after.voters == [m.event.id]
                    && !m.event.after.outgoing.is_empty(),
            )
        },
    },
    Situation {
        bugs: &["learner-counts"],
        description: "a learner acknowledges an entry that lacks one copy for a majority",
        arises: |m| {
            m.reply().map(|(it, append)| {
                m.state.learners.contains(&it.from)
                    && m.holds(it.from, append.last)
                    && append.last <= it.sender.log.len()
                    && m.state.term_at(append.last) == it.term
                    && m.copies(append.last) == 2
            })
        },
    },
    Situation {
        bugs: &["no-pre-vote"],
        description: "a follower times out while its leader leads",
        arises: |m| {
            Some(m.event.input.fires(Timer::Election) && m.history.states().any(|(_, it)| it.leads))
        },
    },
    Situation {
        bugs: &["pre-votes-for-anyone", "lease-without-promises"],
        description: "an eligible candidate asks a follower that has just heard its leader",
        arises: |m| Some(m.challenged()? == 0),
    },
    Situation {
        bugs: &["promise-forgotten"],
        description: "an eligible candidate asks a follower that has just heard its leader, and \
            restarted",
        arises: |m| Some(0 < m.challenged()?),
    },
    Situation {
        bugs: &["lease-from-answer", "lease-from-stale-reply"],
        description: "a read reaches a deposed leader that received an answer late",
        arises: |m| {
            Some(m.reads_behind() && m.received(Kind::Reply).any(|(tick, it)| it.tick < tick))
        },
    },
    Situation {
        bugs: &["lease-kept-during-transfer", "lease-after-transfer"],
        description: "a read reaches a leader whose transferee has committed a write",
        arises: |m| Some(m.reads_behind()),
    },
];

impl Moment<'_> {
    fn message(&self, kind: Kind) -> Option<&Envelope> {
        self.event.input.message(&[kind])
    }

    /// The messages of a kind that the node received earlier, with the ticks of their arrival.
    fn received(&self, kind: Kind) -> impl Iterator<Item = (usize, &Envelope)> {
        let inputs = self.member.inputs.iter();
        inputs.filter_map(move |(tick, it)| Some((*tick, it.message(&[kind])?)))
    }

    fn boots(&self) -> bool {
        matches!(self.event.input, Input::Boot)
    }

    /// True if the node accepts a write into its log.
    fn writes(&self) -> bool {
        matches!(self.event.input, Input::Write { .. }) && self.state.log != self.event.after.log
    }

    fn removes(&self) -> bool {
        matches!(self.event.input, Input::Remove { .. })
    }

    /// True if a read reaches a node that has not applied every committed write.
    fn reads_behind(&self) -> bool {
        matches!(self.event.input, Input::Read { .. })
            && self.state.sum < self.history.sum(usize::MAX)
    }

    /// True if the node has committed an entry of its current term.
    fn is_established(&self) -> bool {
        self.state.term_at(self.state.commit) == self.state.term
    }

    /// True if node `id` has this node's log up to `index`.
    fn holds(&self, id: usize, index: usize) -> bool {
        self.history.holds(id, self.state, index)
    }

    /// The number of nodes, including this one, that have this node's log up to `index`.
    fn copies(&self, index: usize) -> usize {
        self.history
            .states()
            .filter(|(id, _)| self.holds(*id, index))
            .count()
    }

    /// True if, after the event, this node has the only copy of its last entry, and either leads or
    /// has committed that entry.
    fn has_only_copy(&self) -> bool {
        let after = &self.event.after;
        let mut others = self.history.states().filter(|(id, _)| *id != self.event.id);
        let decides = after.leads || after.commit == after.log.len();
        decides && others.all(|(id, _)| !self.history.holds(id, after, after.log.len()))
    }

    /// The received vote, if the node is a candidate in a term that nobody has won yet.
    fn vote(&self) -> Option<&Envelope> {
        let (candidate, _) = self.member.votes.get(&self.state.term)?;
        let is_open = !self.history.leaders.contains_key(&self.state.term);
        self.message(Kind::Vote)
            .filter(|_| *candidate == self.event.id && is_open)
    }

    /// The received request for a vote, if its term is later than the node's.
    fn new_request(&self) -> Option<&Envelope> {
        self.message(Kind::VoteRequest)
            .filter(|it| self.state.term < it.term)
    }

    /// The node's earlier vote in the term of the received request, if that vote is the only reason
    /// to refuse the request. The vote is given as in [`Member::votes`]: the candidate, and the
    /// node's number of boots when it voted.
    fn second_request(&self) -> Option<(usize, usize)> {
        let request = self.message(Kind::VoteRequest)?;
        let vote = *self.member.votes.get(&request.term)?;
        let is_eligible =
            self.state.term <= request.term && self.state.end() <= request.sender.end();
        let has_won = self.history.leaders.get(&request.term) == Some(&request.from);
        (is_eligible && !has_won && vote.0 != request.from).then_some(vote)
    }

    /// Applies if the node receives a request for a vote or a pre-vote, and its only reason to
    /// refuse is that it has recently heard from a leader. Returns the number of the node's
    /// restarts since then.
    fn challenged(&self) -> Option<usize> {
        let request = self.message(Kind::PreVoteRequest).or(self.new_request())?;
        let is_eligible =
            self.state.term <= request.sender.term && self.state.end() <= request.sender.end();
        self.history
            .restarts_since_leader(self.event.id)
            .filter(|_| is_eligible)
    }

    /// The received append, unless its term is earlier than the node's. Also returns the length of
    /// the common prefix of the sender's log and the node's log.
    fn append(&self) -> Option<(&Envelope, usize)> {
        let append = self.message(Kind::Append).and(self.event.of_leader())?;
        Some((append, common(&append.sender.log, &self.state.log)))
    }

    /// The result of [`Self::append`], if the node has a stale entry after the shared entries.
    fn diverges(&self) -> Option<(&Envelope, usize)> {
        self.append()
            .filter(|(it, same)| *same < self.state.log.len() && self.state.end().0 < it.term)
    }

    /// The received reply and the append that it answers, if the node leads and both messages are
    /// of its current term.
    fn reply(&self) -> Option<(&Envelope, &Envelope)> {
        let reply = self.message(Kind::Reply)?;
        let append = reply.cause.message(&[Kind::Append])?;
        (self.state.leads && [reply.term, append.term] == [self.state.term; 2])
            .then_some((reply, append))
    }

    /// If the received reply shows that two nodes of three have an uncommitted entry of an earlier
    /// term, returns the index of that entry.
    fn older_entry(&self) -> Option<usize> {
        let index = *self.event.after.matched.get(self.reply()?.0.from)?;
        let is_older = self.state.term_at(index) < self.state.term;
        (is_older && self.history.committed.len() < index && self.copies(index) == 2)
            .then_some(index)
    }

    /// True if the node applies an entry whose request id an earlier entry has.
    fn repeats(&self) -> bool {
        let after = &self.event.after;
        let applied = after.log.iter().take(after.commit);
        let ids: Vec<_> = applied
            .map(|it| self.history.requests.get(&it.add))
            .collect();
        (self.state.commit..ids.len()).any(|at| ids[at].is_some() && ids[..at].contains(&ids[at]))
    }
}
