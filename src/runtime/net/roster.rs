//! The roster, with which a member detects that another member has come back with a lost or
//! outdated journal.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_machine::{Mark, NodeId, NodeSet};
use serde::{Deserialize, Serialize};

use crate::journal::{Journal, JournalError, Problem};
use crate::{files, random};

const FILE: &str = "roster";
const MAGIC: &[u8] = b"qrtros\0\x02";
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// The time without a report after which a member counts as unreachable.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The members of a cluster, as of some index of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The index of the log entry that set this membership.
    pub index: u64,
    /// The members, with or without a vote.
    pub nodes: NodeSet,
    /// True if the log entry that set this membership is committed.
    pub is_committed: bool,
}

/// The periodic report that one member sends to another. A later version may append fields.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Report {
    mark: Mark,
    /// Whether the sender admits (does not reject) the receiver's journal, or `None` if it has not
    /// decided yet. The sender reports an admission only after it has saved the journal numbers
    /// that it has learned.
    admits: Option<bool>,
    /// The latest committed membership that the sender has used.
    membership: Option<Membership>,
    links: Links,
}

/// The sender's view of the network.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Links {
    /// The time since the sender last got a report from the receiver, or `None` if it got none
    /// recently.
    silence: Option<Duration>,
    reachable: NodeSet,
    rejected: NodeSet,
}

/// The facts from the latest report of an admitted member.
#[derive(Clone, Copy, Debug)]
struct Contact {
    received: Duration,
    /// The time until which the other member is assumed to hear this one. The longer the `silence`
    /// that it reported, the sooner this time comes.
    heard_until: Duration,
    links: Links,
}

/// The roster's state in one session.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Admission {
    /// The member at the other end of the session.
    peer: Option<NodeId>,
    /// The highest commit count that the peer reported before this session began. The peer must not
    /// report fewer. Counts within the session are not compared with each other, because reports
    /// may be reordered.
    commits_min: u64,
    /// The mark in the peer's first report.
    mark: Option<Mark>,
    /// Whether the peer is admitted, so that its messages are accepted. This is `None` until its
    /// first report arrives.
    pub(crate) verdict: Option<bool>,
}

/// A member's record of the other members' journals, with which it detects a member that has lost
/// data.
///
/// Every protocol assumes that a disk keeps what it acknowledged. A member with a new or an
/// outdated journal breaks that assumption. It cannot detect this itself, but the other members
/// can. Each journal has a random number, drawn when the journal is bootstrapped or restored. This
/// number and the count of durable commits form the journal's *mark*. Members report their marks at
/// the start of each session, and then once a second. A member is *rejected*, and from then on
/// exchanges only reports, in two cases:
///
/// - Its journal number differs from the one that it reported before. A number is saved as soon as
///   it is first reported.
/// - It has fewer commits than it reported before the session began, as happens when its files are
///   replaced by an old copy. Counts are saved every five seconds, so a copy that lacks only the
///   last few seconds may go undetected.
///
/// A member stays rejected until the others [forget](crate::net::Transport::forget) its journal.
/// The rejected member also saves who rejects it, so that it still knows after a restart. Reports
/// also tell a removed member of its removal.
///
/// Each report says when its sender last heard from the receiver. A peer is *reachable* if its
/// reports arrive and say that it hears this member. So a link that works in only one direction
/// does not count.
///
/// In a large cluster, a member knows only the journals of the members that it has had a session
/// with, and it reports to each of its current peers only twice a minute.
///
/// The roster is saved in the file `roster` beside the journal. The file holds `qrtros`, the
/// format's version in two bytes, the content in postcard, and the CRC-32 of all preceding bytes.
/// The content is this journal's number, the marks of the others, and the members that reject this
/// one.
#[derive(Debug)]
pub struct Roster {
    me: NodeId,
    path: PathBuf,
    own: Mark,
    marks: BTreeMap<NodeId, Mark>,
    membership: Option<Membership>,
    reported_membership: Option<Membership>,
    /// For each admitted member, the time of its last verdict on this member, and whether that
    /// verdict was an admission.
    heard: BTreeMap<NodeId, (Duration, bool)>,
    contacts: BTreeMap<NodeId, Contact>,
    rejected: BTreeSet<NodeId>,
    now: Duration,
    report_due: Duration,
    /// The count of other members' journal numbers that were learned since the start. `saved`
    /// counts how many of them are on disk.
    learned: u64,
    saved: u64,
    /// The time of the next save, if anything has changed.
    save_due: Option<Duration>,
    /// The thread of the save in progress, and the value of `learned` when that save began. Saves
    /// run on their own thread, so that the event loop does not wait for the disk.
    saving: Option<(JoinHandle<io::Result<()>>, u64)>,
}

impl Roster {
    /// Reads the roster of a journal, or creates it if there is none.
    ///
    /// # Errors
    ///
    /// If the roster's file is damaged, or cannot be read or written.
    pub fn open(journal: &Journal) -> Result<Self, JournalError> {
        let path = journal.place().join(FILE);
        let fails = |problem| JournalError {
            path: path.clone(),
            problem,
        };
        let Content {
            number,
            marks,
            rejecting,
        } = match fs::read(&path) {
            Ok(bytes) => decode(&bytes).ok_or(Problem::Damaged {
                offset: 0,
                how: "its checksum or its version is wrong",
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => random()
                .map(|number| Content {
                    number,
                    marks: BTreeMap::new(),
                    rejecting: Vec::new(),
                })
                .map_err(Problem::Unusable),
            Err(error) => Err(Problem::Unusable(error)),
        }
        .map_err(fails)?;
        let mut roster = Self {
            me: journal.node(),
            path: path.clone(),
            own: Mark {
                journal: number,
                commits: journal.commits(),
            },
            marks,
            membership: None,
            reported_membership: None,
            heard: rejecting
                .into_iter()
                .map(|node| (node, (Duration::ZERO, false)))
                .collect(),
            contacts: BTreeMap::new(),
            rejected: BTreeSet::new(),
            now: Duration::ZERO,
            report_due: REPORT_INTERVAL,
            learned: 0,
            saved: 0,
            save_due: None,
            saving: None,
        };
        if !path.exists() {
            roster
                .save()
                .map_err(|error| fails(Problem::Unwritable(error)))?;
        }
        Ok(roster)
    }

    /// Writes the roster of a rebuilt journal. `number` is that journal's number, and `marks` are
    /// the known marks of the other members' journals.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn create(
        directory: &Path,
        number: u64,
        marks: Vec<(NodeId, Mark)>,
    ) -> Result<(), JournalError> {
        let path = directory.join(FILE);
        let content = Content {
            number,
            marks: marks.into_iter().collect(),
            rejecting: Vec::new(),
        };
        let written = write(&path, &content);
        written.map_err(|error| JournalError {
            path,
            problem: Problem::Unwritable(error),
        })
    }

    /// Returns this member's own mark, but only if its roster records the journal number `journal`
    /// for `node`. The mark thus confirms that this member rejects every other journal of `node`.
    pub fn mark_if_fenced(&self, node: NodeId, journal: u64) -> Option<Mark> {
        (self.marks.get(&node)?.journal == journal).then_some(self.own)
    }

    /// Removes the roster that an earlier journal left in the directory of a new one.
    ///
    /// # Errors
    ///
    /// If the file cannot be removed.
    pub fn discard(directory: &Path) -> Result<(), JournalError> {
        let path = directory.join(FILE);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let problem = Problem::Unwritable(error);
                Err(JournalError { path, problem })
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Sets the count of this member's durable commits.
    pub(crate) fn set_commits(&mut self, commits: u64) {
        self.own.commits = commits;
    }

    /// Sets the membership that this member uses. A new one is reported as soon as it is committed.
    pub fn set_membership(&mut self, membership: Membership) {
        if membership.is_committed && self.membership.replace(membership) != Some(membership) {
            self.report_due = self.now;
        }
    }

    /// The latest committed membership that another member reported.
    pub fn reported_membership(&self) -> Option<Membership> {
        self.reported_membership
    }

    /// The members that have recently reported that they admit this member.
    fn admitting(&self) -> impl Iterator<Item = NodeId> {
        let heard = self.heard.iter();
        let recent = heard.filter(|(_, (at, admits))| *admits && self.now < *at + SILENCE_MAX);
        recent.map(|(node, _)| *node)
    }

    /// Returns the reachable members: this member, and those with which it has recently exchanged
    /// reports in both directions, without a rejection by either side.
    pub fn reachable(&self) -> NodeSet {
        let hears_me = |node: &NodeId| {
            let contact = self.contacts.get(node);
            contact.is_some_and(|it| self.now < it.heard_until)
        };
        self.admitting().filter(hears_me).chain([self.me]).collect()
    }

    /// Returns each other reachable member, with the members that it last reported as reachable.
    pub fn reachable_from_others(&self) -> BTreeMap<NodeId, NodeSet> {
        let view = |node| Some((node, self.contacts.get(&node)?.links.reachable));
        self.reachable().iter().filter_map(view).collect()
    }

    /// Returns the members that `node` rejects, according to its latest report.
    pub fn rejected_by(&self, node: NodeId) -> NodeSet {
        let links = self.contacts.get(&node).map(|it| it.links);
        links.map_or(NodeSet::EMPTY, |it| it.rejected)
    }

    /// The members that have ever reported a journal to this member.
    pub fn known(&self) -> impl Iterator<Item = NodeId> {
        self.marks.keys().copied()
    }

    /// True if a journal of `node` was ever reported.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.marks.contains_key(&node)
    }

    /// The members that reject this one.
    pub fn rejecting(&self) -> impl Iterator<Item = NodeId> {
        let rejecting = self.heard.iter().filter(|(_, (_, admits))| !admits);
        rejecting.map(|(node, _)| *node)
    }

    /// The members that this one rejects.
    pub fn rejected(&self) -> impl Iterator<Item = NodeId> {
        self.rejected.iter().copied()
    }

    /// True if this member rejects the journal that `node` has now.
    pub fn rejects(&self, node: NodeId) -> bool {
        self.rejected.contains(&node)
    }

    /// Advances the time, and saves the roster in the background if that is due. Returns true if a
    /// report should be sent to the other members now.
    pub(crate) fn advance(&mut self, now: Duration) -> bool {
        self.now = now;
        if let Err(error) = self.save_in_background() {
            self.save_due = Some(now + SAVE_INTERVAL);
            tracing::error!(
                node = %self.me,
                event = "roster_failed",
                "cannot write {} ({error}): a lost disk of another member may go unnoticed",
                self.path.display()
            );
        }
        let is_due = self.report_due <= now;
        if is_due {
            self.report_due = now + REPORT_INTERVAL;
            self.heard
                .retain(|_, (at, admits)| !*admits || now < *at + SILENCE_MAX);
            self.contacts
                .retain(|_, contact| now < contact.received + SILENCE_MAX);
        }
        is_due
    }

    /// Returns the initial admission state for a new session with `node`.
    pub(crate) fn admission(&self, node: NodeId) -> Admission {
        Admission {
            peer: Some(node),
            commits_min: self.marks.get(&node).map_or(0, |mark| mark.commits),
            ..Admission::default()
        }
    }

    /// Encodes this member's report for the session whose state is `admission`.
    pub(crate) fn report(&self, admission: Admission) -> Vec<u8> {
        let contact = admission.peer.and_then(|peer| self.contacts.get(&peer));
        let links = Links {
            silence: contact.map(|it| self.now.saturating_sub(it.received)),
            reachable: self.reachable(),
            rejected: self.rejected.iter().copied().collect(),
        };
        let is_saved = self.saved == self.learned;
        let report = Report {
            mark: self.own,
            admits: admission.verdict.filter(|admits| !admits || is_saved),
            membership: self.membership,
            links,
        };
        postcard::to_stdvec(&report).expect("plain data in memory always has an encoding")
    }

    /// Handles a report from `from`. The first report in a session decides whether the sender is
    /// admitted for that session. `has_rival` is true while another process of that member is
    /// admitted and answers.
    pub(crate) fn on_report(
        &mut self,
        from: NodeId,
        payload: &[u8],
        admission: &mut Admission,
        has_rival: bool,
    ) {
        if payload.is_empty() {
            // An empty report means that the peer keeps no roster. Such a peer is admitted unless
            // it is known to have had a journal.
            admission.verdict = Some(!self.knows(from));
        }
        let Ok(report) = postcard::from_bytes::<Report>(payload) else {
            return;
        };
        let mark = *admission.mark.get_or_insert(report.mark);
        if admission
            .verdict
            .is_none_or(|admits| !admits && !self.rejects(from))
        {
            // A second process with a wrong journal is turned away. But the member is rejected only
            // once the first process, which has lost nothing, no longer answers.
            let known = self.marks.get(&from).copied().filter(|_| has_rival);
            let is_wrong =
                known.is_some_and(|mut it| it.check(mark, admission.commits_min).is_err());
            admission.verdict = Some(!is_wrong && self.admits(from, mark, admission.commits_min));
        }
        if admission.verdict != Some(true) {
            return;
        }
        self.note_contact(from, report.links);
        if let Some(mark) = self.marks.get_mut(&from)
            && mark.commits < report.mark.commits
        {
            mark.commits = report.mark.commits;
            self.save_due.get_or_insert(self.now + SAVE_INTERVAL);
        }
        if let Some(admits) = report.admits
            && self
                .heard
                .insert(from, (self.now, admits))
                .is_none_or(|it| it.1)
                != admits
        {
            self.save_due = Some(self.now);
        }
        let memberships = self
            .reported_membership
            .into_iter()
            .chain(report.membership);
        self.reported_membership = memberships.max_by_key(|membership| membership.index);
    }

    fn note_contact(&mut self, from: NodeId, links: Links) {
        let silence = links.silence.unwrap_or(SILENCE_MAX);
        let contact = Contact {
            received: self.now,
            heard_until: self.now + SILENCE_MAX.saturating_sub(silence),
            links,
        };
        self.contacts.insert(from, contact);
    }

    fn admits(&mut self, node: NodeId, mark: Mark, commits_min: u64) -> bool {
        let known = self.marks.entry(node).or_insert_with(|| {
            self.learned += 1;
            self.save_due = Some(self.now);
            mark
        });
        let Err(how) = known.check(mark, commits_min) else {
            self.rejected.remove(&node);
            return true;
        };
        self.save_due = Some(self.now);
        self.heard.remove(&node);
        if self.rejected.insert(node) {
            tracing::error!(
                node = %self.me,
                event = "member_rejected",
                peer = %node,
                "{node} came back with {how}, and does not count until it is replaced"
            );
        }
        false
    }

    /// Forgets the journal of `node`, and saves the roster. From now on, the journal with the
    /// number `next` is admitted. If `next` is `None`, the next journal that `node` reports is
    /// admitted.
    pub(crate) fn forget(&mut self, node: NodeId, next: Option<u64>) -> io::Result<()> {
        self.marks.remove(&node);
        if let Some(journal) = next {
            let mark = Mark {
                journal,
                commits: 0,
            };
            self.marks.insert(node, mark);
        }
        self.heard.remove(&node);
        self.contacts.remove(&node);
        self.rejected.remove(&node);
        self.save()
    }

    fn save(&mut self) -> io::Result<()> {
        // This write supersedes the background save, whose result therefore does not matter.
        let _ = self.saving.take().map(|(thread, _)| thread.join());
        self.writer()()?;
        self.saved = self.learned;
        Ok(())
    }

    fn save_in_background(&mut self) -> io::Result<()> {
        if let Some((thread, learned)) = self.saving.take_if(|(thread, _)| thread.is_finished()) {
            thread.join().expect("writing a file does not panic")?;
            if std::mem::replace(&mut self.saved, learned) < learned {
                self.report_due = self.now;
            }
        }
        if self.saving.is_none() && self.save_due.take_if(|due| *due <= self.now).is_some() {
            self.saving = Some((thread::Builder::new().spawn(self.writer())?, self.learned));
        }
        Ok(())
    }

    /// Returns a closure that writes a copy of the current roster to its file.
    fn writer(&self) -> impl FnOnce() -> io::Result<()> + use<> {
        let content = Content {
            number: self.own.journal,
            marks: self.marks.clone(),
            rejecting: self.rejecting().collect(),
        };
        let path = self.path.clone();
        move || write(&path, &content)
    }
}

impl Drop for Roster {
    fn drop(&mut self) {
        // If this save fails, the file is only out of date, which cannot make this member reject
        // another one wrongly.
        if self.save_due.is_some() || self.saving.is_some() {
            let _ = self.save();
        }
    }
}

/// The content of the roster's file. The order of the fields is part of the file's format.
#[derive(Serialize, Deserialize)]
struct Content {
    /// The number of this member's journal.
    number: u64,
    /// The marks of the other members' journals.
    marks: BTreeMap<NodeId, Mark>,
    /// The members that reject this one.
    rejecting: Vec<NodeId>,
}

fn write(path: &Path, content: &Content) -> io::Result<()> {
    let bytes = postcard::to_extend(content, MAGIC.to_vec());
    let mut bytes = bytes.expect("plain data in memory always has an encoding");
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    files::write_atomically(path, &path.with_extension("new"), |file| {
        file.write_all(&bytes)
    })
}

fn decode(bytes: &[u8]) -> Option<Content> {
    let (content, checksum) = bytes.split_last_chunk()?;
    let content = (crc32fast::hash(content).to_le_bytes() == *checksum).then_some(content)?;
    postcard::from_bytes(content.strip_prefix(MAGIC)?).ok()
}
