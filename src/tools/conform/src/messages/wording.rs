//! Says what a line has done wrong, in the terms of the Raft paper.

use quorate_machine::{NodeId, NodeSet};

use super::breach::{Breach, Kept};
use super::claims::{Commit, Count, Election};
use super::run::{Command, Gap, Mark, Place, Position, Run, Term, Voters};
use super::traffic::Excuse;
use crate::formatting::enumeration;

const VOTERS_ADVICE: &str = "If those are not the node's voters, it must log a `Voters` line.";

/// A breach in words.
#[derive(Default)]
pub(super) struct Account {
    /// Completes a sentence that begins with the node.
    pub(super) clause: String,
    /// The lines that the refused one contradicts, or that bear on it, each with a clause.
    pub(super) evidence: Vec<(Place, String)>,
    /// A mistake in the logging that would have the same effect.
    pub(super) advice: Option<&'static str>,
}

impl Account {
    fn of(clause: String) -> Self {
        Self {
            clause,
            ..Self::default()
        }
    }

    fn citing(mut self, place: impl Into<Option<Place>>, clause: String) -> Self {
        self.evidence.extend(place.into().zip(Some(clause)));
        self
    }

    fn unless(self, advice: &'static str) -> Self {
        let advice = Some(advice);
        Self { advice, ..self }
    }

    fn inheriting(self, (base, place): (Position, Place)) -> Self {
        self.citing(
            place,
            format!("it was elected with a log that ends at {base}"),
        )
    }

    fn after(self, Mark { index, place }: Mark) -> Self {
        self.citing(place, format!("it has last applied index {index}"))
    }

    fn despite(self, Kept { entry, place }: Kept) -> Self {
        let clause = format!(
            "it has acknowledged a log with {entry}, and no leader since then has replaced that \
             entry"
        );
        self.citing(place, clause)
    }
}

/// The names of the files and of the nodes.
#[derive(Clone, Copy)]
pub(super) struct Wording<'a> {
    pub(super) run: &'a Run,
    pub(super) files: &'a [String],
}

impl Wording<'_> {
    pub(super) fn place(self, Place { file, line }: Place) -> String {
        format!("{}:{line}", self.files[file])
    }

    pub(super) fn node(self, node: NodeId) -> String {
        format!("node {}", self.run.node(node).name)
    }

    fn command(self, command: Command) -> String {
        self.run.texts[&command].clone()
    }

    fn voters(self, Voters { new, old }: Voters) -> String {
        let list = |half: NodeSet| {
            let names: Vec<&str> = half.iter().map(|id| &*self.run.node(id).name).collect();
            format!("a majority of {}", enumeration(&names))
        };
        if old.is_empty() {
            list(new)
        } else {
            format!("{}, and {}", list(new), list(old))
        }
    }

    pub(super) fn gap(self, node: NodeId, gap: Gap) -> String {
        let node = self.node(node);
        match gap {
            Gap::NoLines => format!("no file has a line of {node}"),
            Gap::LateBeginning(place) => {
                format!(
                    "{node} may have been running before its first line, {}",
                    self.place(place)
                )
            }
            Gap::Damaged(place) => {
                format!(
                    "{} is damaged, and may be a line of {node}",
                    self.place(place)
                )
            }
            Gap::Skipped(place) => format!("the `seq` of {node} jumps at {}", self.place(place)),
            Gap::Unsent(place) => format!(
                "{} receives a message that {node} has not logged with these fields",
                self.place(place)
            ),
        }
    }

    /// Completes the sentence "The line is not judged, because".
    pub(super) fn excuse(self, excuse: Excuse) -> String {
        match excuse {
            Excuse::Unseen => "no message would show its reason".to_owned(),
            Excuse::Gap(node, gap) => self.gap(node, gap),
            Excuse::Unreceived(place) => format!(
                "it would be right if its node had received the message of {}. With `seq` in each \
                 line, a lost message can be told from a lost line",
                self.place(place)
            ),
            Excuse::Stray(name) => format!(
                "it is right unless {} is a voter, which {} names, and which has no lines. Correct \
                 that name, or log `Voters` lines",
                self.node(name.node),
                self.place(name.place)
            ),
            Excuse::UnknownLog(term) => format!(
                "no line shows with which log the leader of term {term} was elected. The rest of \
                 the run is not judged either"
            ),
        }
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each breach")]
    pub(super) fn breach(self, breach: &Breach) -> Account {
        match *breach {
            Breach::SecondLeader { term, first } => {
                Account::of(format!("acts as the leader of term {term}"))
                    .citing(first.place, format!("so does {}", self.node(first.node)))
            }
            Breach::TooFewVotes { term, ref election } => self.too_few_votes(term, election),
            Breach::SecondVote {
                term,
                candidate,
                first: (first, place),
            } => Account::of(format!("votes for {} in term {term}", self.node(candidate)))
                .citing(
                    place,
                    format!("it has voted for {} in that term", self.node(first)),
                )
                .unless("Pre-votes and their results must be left out of the log."),
            Breach::UnaskedVote { term, candidate } => Account::of(format!(
                "votes for {} in term {term}, which has sent no RequestVote in that term",
                self.node(candidate)
            )),
            Breach::VoteForOlderLog {
                term,
                request,
                last,
                kept,
            } => {
                let candidate = self.node(request.node);
                Account::of(format!(
                    "votes in term {term} for {candidate}, whose log is older"
                ))
                .citing(
                    request.place,
                    format!("the log of {candidate} ends at {last}"),
                )
                .despite(kept)
            }
            Breach::RequestWithOlderLog { term, last, kept } => Account::of(format!(
                "asks for votes in term {term} with a log that ends at {last}"
            ))
            .despite(kept),
            Breach::StartWithOlderLog { last, kept } => {
                Account::of(format!("starts with a log that ends at {last}"))
                    .despite(kept)
                    .unless("If a snapshot is newer than the log, give the snapshot's last entry.")
            }
            Breach::StartWithOlderTerm {
                found,
                spoken: (term, place),
            } => Account::of(format!("starts in term {found}"))
                .citing(place, format!("it has been in term {term}")),
            Breach::StartWithoutVote {
                term,
                vote: (candidate, place),
            } => Account::of(format!("starts in term {term} without its vote")).citing(
                place,
                format!("it has voted for {} in that term", self.node(candidate)),
            ),
            Breach::UnknownEntry { term, entry } if term < entry.term => Account::of(format!(
                "names {entry} in a message of the earlier term {term}"
            )),
            Breach::UnknownEntry { term, entry } => Account::of(format!(
                "names {entry} in a message of term {term}, but no earlier leader has sent or \
                 can have had such an entry"
            )),
            Breach::OtherEntry {
                term,
                entry,
                actual,
                base,
                shown,
            } => {
                let index = entry.index;
                Account::of(format!(
                    "names {entry} as the leader of term {term}, but its log has term {actual} \
                     there"
                ))
                .inheriting(base)
                .citing(
                    shown.map(|shown| shown.place),
                    format!("that log has term {actual} at index {index}"),
                )
            }
            Breach::SecondCommand {
                entry,
                command,
                first: (first, by),
            } => Account::of(format!("sends {} at {entry}", self.command(command)))
                .citing(by.place, format!("that entry has {}", self.command(first))),
            Breach::UnsentAcknowledgement {
                term,
                index,
                offered,
            } => Account::of(format!(
                "acknowledges index {index} in term {term}, but the leader has not sent it that \
                 index"
            ))
            .citing(
                offered.place,
                format!("the highest so far is {}", offered.index),
            )
            .unless("`matchIndex` must be what the request has covered, not the end of the log."),
            Breach::Uncommitted { term, ref commit } => self.uncommitted(term, commit),
            Breach::CommittedLater {
                term,
                ref commit,
                committed,
            } => Account::of(format!(
                "calls index {} committed in a message of term {term}, but the leaders up to that \
                 term have committed only index {committed}. The receiver may have another entry \
                 there",
                commit.index
            ))
            .citing(
                commit.known.place,
                "it has that commit index from a later term".to_owned(),
            ),
            Breach::IncompleteLeader {
                term,
                base,
                committed: (entry, by),
            } => Account::of(format!("leads term {term} without {entry}"))
                .citing(
                    by.place,
                    format!("{} has committed that entry", self.node(by.node)),
                )
                .inheriting(base),
            Breach::OtherCommand {
                index,
                command,
                first: (first, by),
            } => Account::of(format!(
                "applies {} at index {index}",
                self.command(command)
            ))
            .citing(
                by.place,
                format!("the committed command is {}", self.command(first)),
            )
            .unless("A command must be written alike in `entries` and in `Apply`."),
            Breach::SkippedCommand {
                index,
                previous,
                skipped: (skipped, by),
            } => Account::of(format!(
                "applies index {index}, and has skipped index {skipped}"
            ))
            .after(previous)
            .citing(by.place, format!("index {skipped} has a command"))
            .unless(
                "An entry that the state machine never sees must have the command null, and a \
                     snapshot from another node needs an `InstallSnapshot` line.",
            ),
            Breach::RepeatedApply { index, previous } => {
                Account::of(format!("applies index {index} again, or too late"))
                    .after(previous)
                    .unless("Each restart needs a `Start` line, if any has one.")
            }
        }
    }

    fn too_few_votes(self, term: Term, election: &Election) -> Account {
        let mut account = Account::of(format!(
            "acts as the leader of term {term}, but has not received the votes of {}",
            self.voters(election.voters)
        ));
        for (voter, place) in &election.votes {
            account = account.citing(*place, format!("it has the vote of {}", self.node(*voter)));
        }
        account.unless(VOTERS_ADVICE)
    }

    fn uncommitted(self, term: Option<Term>, commit: &Commit) -> Account {
        let Commit { index, known, .. } = *commit;
        let act = match term {
            Some(term) => format!("calls index {index} committed in a message of term {term}"),
            None => format!("applies index {index}"),
        };
        let Some(count) = &commit.shortfall else {
            return Account::of(format!("{act}, but no message has told it of that commit"))
                .citing(
                    known.place,
                    format!("it knows only of index {}", known.index),
                )
                .unless("If other messages carry a commit index, log that as `commitIndex`.");
        };
        let Count { term, voters, .. } = **count;
        let wanted = if count.index == index {
            "that index".to_owned()
        } else {
            format!("index {}, the first of its own term", count.index)
        };
        let mut account = Account::of(format!(
            "{act}, but as the leader of term {term} it lacks results from {} for {wanted}",
            self.voters(voters)
        ));
        for (follower, Mark { index, place }) in &count.results {
            let clause = format!("{} has acknowledged index {index}", self.node(*follower));
            account = account.citing(*place, clause);
        }
        account.unless(VOTERS_ADVICE)
    }
}
