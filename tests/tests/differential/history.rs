//! The properties of a cluster, checked over its whole history.

use std::collections::BTreeMap;
use std::fmt;

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{Entry, Term};

/// The properties of Figure 3 of the paper, and three more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Property {
    /// Each term has at most one leader.
    ElectionSafety,
    /// Two entries with the same index and term are equal, and so are all entries before them, in
    /// any logs at any time.
    LogMatching,
    /// A committed entry is in the log of each leader of a later term.
    LeaderCompleteness,
    /// All members commit the same entry at an index.
    StateMachineSafety,
    /// A committed entry stays in the logs of a majority.
    CommittedEntriesSurvive,
    /// Once faults end, a leader is elected, and a new entry is committed everywhere.
    ALeaderCommits,
    NoPanic,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    pub property: Property,
    pub details: String,
}

impl Violation {
    pub(crate) fn new(property: Property, details: String) -> Self {
        Self { property, details }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.property, self.details)
    }
}

#[derive(Clone, Debug)]
struct Committed {
    entry: Entry,
    /// The term of the leader that committed it.
    by: Term,
}

#[derive(Clone, Debug)]
struct Election {
    leader: NodeId,
    /// The log at the time of the election.
    log: Vec<Entry>,
}

#[derive(Clone, Debug)]
pub(crate) struct History {
    /// The current log of each member.
    logs: Vec<Vec<Entry>>,
    /// Each entry that any log ever had, by its index and term, and the term of the one before it.
    entries: BTreeMap<(u64, Term), (Entry, Term)>,
    /// The committed entries, from index 1 on.
    committed: Vec<Committed>,
    elections: BTreeMap<Term, Election>,
}

impl History {
    pub(crate) fn new(members: usize) -> Self {
        Self {
            logs: vec![Vec::new(); members],
            entries: BTreeMap::new(),
            committed: Vec::new(),
            elections: BTreeMap::new(),
        }
    }

    pub(crate) fn log(&self, member: usize) -> &[Entry] {
        &self.logs[member]
    }

    /// The committed entries, from index 1 on.
    pub(crate) fn committed(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.committed.iter().map(|committed| &committed.entry)
    }

    /// Records the current log of a member.
    ///
    /// # Errors
    ///
    /// The first violated property.
    pub(crate) fn has_log(&mut self, member: usize, log: Vec<Entry>) -> Result<(), Violation> {
        let before = std::mem::replace(&mut self.logs[member], log);
        let log = &self.logs[member];
        // The common prefix was checked earlier.
        let same = before
            .iter()
            .zip(log)
            .take_while(|(one, other)| one == other);
        let kept = same.count();
        for (at, entry) in log.iter().enumerate().skip(kept) {
            let after = at.checked_sub(1).map_or(Term(0), |at| log[at].term);
            let index = at as u64 + 1;
            let known = self.entries.entry((index, entry.term));
            let (known, known_after) = known.or_insert_with(|| (entry.clone(), after));
            if (&*known, *known_after) != (entry, after) {
                let details = format!(
                    "n{member} has {entry:?} at {index} after one of {after:?}, which was \
                     {known:?} after one of {known_after:?}"
                );
                return Err(Violation::new(Property::LogMatching, details));
            }
        }
        let lost = kept..before.len().min(self.committed.len());
        lost.map(|at| at as u64 + 1)
            .try_for_each(|index| self.survives(index))
    }

    fn survives(&self, index: u64) -> Result<(), Violation> {
        let at = offset(index);
        let entry = &self.committed[at].entry;
        let logs = self.logs.iter();
        let have = logs.filter(|log| log.get(at) == Some(entry)).count();
        if self.logs.len() / 2 < have {
            return Ok(());
        }
        let details = format!("{have} have {entry:?}, which is committed at {index}");
        Err(Violation::new(Property::CommittedEntriesSurvive, details))
    }

    /// Records that a member in term `by` has committed an entry. Returns true if it is the first
    /// member to commit the entry.
    ///
    /// # Errors
    ///
    /// The first violated property.
    pub(crate) fn commits(
        &mut self,
        me: NodeId,
        by: Term,
        index: u64,
        entry: &Entry,
    ) -> Result<bool, Violation> {
        let details = match self.committed.get(offset(index)) {
            Some(known) if known.entry == *entry => return Ok(false),
            Some(known) => format!("where {:?} is committed", known.entry),
            None if offset(index) == self.committed.len() => {
                let entry = entry.clone();
                self.committed.push(Committed { entry, by });
                self.survives(index)?;
                let later = self.elections.range(by..).filter(|(term, _)| by < **term);
                for (term, _) in later {
                    self.is_complete(*term)?;
                }
                return Ok(true);
            }
            None => "where nothing is committed before it".to_string(),
        };
        let details = format!("{me} commits {entry:?} at {index}, {details}");
        Err(Violation::new(Property::StateMachineSafety, details))
    }

    /// Records an election.
    ///
    /// # Errors
    ///
    /// The first violated property.
    pub(crate) fn leads(
        &mut self,
        leader: NodeId,
        term: Term,
        log: Vec<Entry>,
    ) -> Result<(), Violation> {
        if let Some(other) = self.elections.insert(term, Election { leader, log }) {
            let details = format!("{leader} and {} led {term:?}", other.leader);
            return Err(Violation::new(Property::ElectionSafety, details));
        }
        self.is_complete(term)
    }

    /// Checks Leader Completeness. Only commits of earlier terms count: a leader of a later term
    /// may commit even before this one is elected.
    fn is_complete(&self, term: Term) -> Result<(), Violation> {
        let election = &self.elections[&term];
        for (at, Committed { entry, by }) in self.committed.iter().enumerate() {
            if *by < term && election.log.get(at) != Some(entry) {
                let index = at + 1;
                let details = format!(
                    "{} leads {term:?} without {entry:?}, committed at {index} in {by:?}",
                    election.leader
                );
                return Err(Violation::new(Property::LeaderCompleteness, details));
            }
        }
        Ok(())
    }
}

/// The offset of a log index; the first index is 1.
fn offset(index: u64) -> usize {
    usize::try_from(index - 1).expect("a short log")
}
