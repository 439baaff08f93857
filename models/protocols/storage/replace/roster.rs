//! The model of the roster, which admits or rejects the journal of a peer. Here n1 checks the
//! journal of n0, which may be swapped for a new journal or for an older copy.
//!
//! A *journal* is a node's write-ahead log, and its *mark* is its number together with its count of
//! commits. In each transport session, n0 reports its mark, and n1 compares that report with the
//! mark that it has on record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate_checker::ghost::Ghost;
use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_checker::property::Promise;
use quorate_checker::scope::observed;
use quorate_checker::world::World;
use quorate_machine::{Machine, Never, NodeId, NodeSet, Outbox, State};
use quorate_storage::replace::Mark;
use serde::{Deserialize, Serialize};

use crate::picture::captioned;

pub(super) const ADMITTED: Promise = Promise {
    name: "an intact journal is admitted",
    meaning: "No report is rejected before a report of a swapped journal has arrived.",
};
pub(super) const REJECTED: Promise = Promise {
    name: "a journal that lost commits is rejected",
    meaning: "Once a report shows another journal number or too few commits, that journal is \
        never admitted.",
};

/// The correct rule of the roster, or a seeded bug in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Roster {
    Correct,
    /// The number of the reported journal is not compared with the known number.
    NumberIgnored,
    /// A report is compared with the latest known count of commits, instead of the count when its
    /// session began.
    LatestCount,
    /// A rejection is not recorded, so a later report of the same journal may be admitted.
    RejectionForgotten,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Call {
    Commit,
    /// Replaces the journal with an empty one that has this number.
    Swap(u64),
    OpenSession(u8),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Message {
    Hello(u8),
    /// The answer to a `Hello`.
    Report {
        session: u8,
        /// The mark of n0's journal when the `Hello` arrived.
        mark: Mark,
        /// True if the journal was swapped. Only the history variable uses this field.
        is_swapped: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Volatile {
    /// At n0, the mark of its journal. At n1, the mark that n1 knows for that journal.
    mark: Mark,
    is_swapped: bool,
    /// For each session without a verdict, the known count of commits when the session began.
    sessions: BTreeMap<u8, u64>,
}

/// A verdict, with the facts that are needed to check it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Verdict {
    admits: bool,
    is_swapped: bool,
    /// True if the report reveals the swap: the journal has another number, or fewer commits than
    /// were known when the session began.
    is_evident: bool,
}

impl Machine for Roster {
    type Call = Call;
    type Message = Message;
    type Timer = Never;
    type Event = Verdict;
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), _: &mut Outbox<Self>) -> Volatile {
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let Volatile {
            mark,
            is_swapped,
            sessions,
        } = &mut state.volatile;
        match call {
            Call::Commit => mark.commits += 1,
            Call::Swap(journal) => {
                mark.journal = journal;
                mark.commits = 0;
                *is_swapped = true;
            }
            Call::OpenSession(session) => {
                sessions.insert(session, mark.commits);
                out.send(NodeId(0), Message::Hello(session));
            }
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let Volatile {
            mark,
            is_swapped,
            sessions,
        } = &mut state.volatile;
        let (session, mut reported, is_swapped) = match message {
            Message::Hello(session) => {
                let report = Message::Report {
                    session,
                    mark: *mark,
                    is_swapped: *is_swapped,
                };
                return out.send(from, report);
            }
            Message::Report {
                session,
                mark,
                is_swapped,
            } => (session, mark, is_swapped),
        };
        let Some(mut commits_min) = sessions.remove(&session) else {
            return;
        };
        let is_evident = reported.journal != 0 || reported.commits < commits_min;
        let mut known = *mark;
        match self {
            Self::NumberIgnored => reported.journal = known.journal,
            Self::LatestCount => commits_min = known.commits,
            Self::Correct | Self::RejectionForgotten => {}
        }
        let admits = known.check(reported, commits_min).is_ok();
        if admits {
            mark.commits = known.commits.max(reported.commits);
        } else if *self != Self::RejectionForgotten {
            *mark = known;
        }
        out.emit(Verdict {
            admits,
            is_swapped,
            is_evident,
        });
    }

    fn on_timer(&self, _: &mut State<Self>, _: Never, _: &mut Outbox<Self>) {}

    fn delay(&self, timer: &Never) -> Range<Duration> {
        match *timer {}
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    is_swapped: bool,
    /// Some report has shown the swap.
    was_evident: bool,
    violated: Option<&'static str>,
}

impl Ghost<Roster> for History {
    fn on_event(&mut self, _: NodeId, verdict: &Verdict) {
        self.is_swapped |= verdict.is_swapped;
        self.was_evident |= verdict.is_evident;
        if verdict.admits && verdict.is_swapped && self.was_evident {
            self.violated = Some(REJECTED.name);
        } else if !verdict.admits && !self.is_swapped {
            self.violated = Some(ADMITTED.name);
        }
    }
}

/// Draws n0 with the mark of its journal, and n1 with the mark that it has on record. The note of a
/// session is the count of commits that was known when the session began.
fn draw(node: &Drawn<'_, Roster>) -> Picture {
    let kind = if node.id == NodeId(0) {
        "peer"
    } else {
        "roster"
    };
    let Some(memory) = node.volatile else {
        return Picture::default().of_kind(kind);
    };
    let commits = match memory.mark.commits {
        u64::MAX => "rejects peer".to_owned(),
        count => format!("commits {count}"),
    };
    let picture = captioned([
        Some(format!("journal {}", memory.mark.journal)),
        Some(commits),
        memory.is_swapped.then(|| "journal swapped".to_owned()),
    ]);
    let sessions = memory.sessions.iter().map(|(session, commits)| {
        Tile::new(format!("#{session}")).note(format!("commits≥{commits}"))
    });
    picture.of_kind(kind).row_if_any("sessions", sessions)
}

/// A world of three sessions. Between two commits, n0 swaps its journal for an empty one with the
/// number `journal`. The original journal has the number 0.
pub(super) fn world(name: &str, roster: Roster, journal: u64) -> World<Roster, History> {
    World::new(name, vec![roster; 2], History::default())
        .compared_with(World::new(
            name,
            vec![Roster::Correct; 2],
            History::default(),
        ))
        .picture(draw)
        .client_at(
            NodeSet::first(1),
            [Call::Commit, Call::Swap(journal), Call::Commit],
        )
        .client_at(
            NodeSet::from_iter([NodeId(1)]),
            (0..3).map(Call::OpenSession),
        )
        .always(observed(ADMITTED), |seen| {
            seen.ghost.violated != Some(ADMITTED.name)
        })
        .always(observed(REJECTED), |seen| {
            seen.ghost.violated != Some(REJECTED.name)
        })
        .sometimes(observed("a swap shows"), |seen| seen.ghost.was_evident)
}
