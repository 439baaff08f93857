//! The journal, through its public interface.

mod crashes;
mod damage;
mod directory;
mod disk;
#[cfg(target_os = "linux")]
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod durability;
mod edits;
mod failures;
mod formats;
mod keys;
mod overlays;
mod snapshots;
mod updates;

use quorate_journal::{Identity, Journal, JournalError};
use quorate_machine::{Durable, NodeId, Seq, state};

fn identity() -> Identity {
    Identity {
        cluster: 7,
        protocol: "notes".into(),
        parameters_digest: 3,
        node: NodeId(1),
    }
}

state! {
    /// Each commit has two changes, so that half a commit would show.
    #[derive(Default)]
    struct Notes { count: u64, texts: Seq<String> }
}

impl Notes {
    fn add(&mut self, length: usize) {
        self.count += 1;
        self.texts.push("v".repeat(length));
    }

    /// The state after a commit for each of these lengths.
    fn of(lengths: impl IntoIterator<Item = usize>) -> Self {
        let mut notes = Self::default();
        lengths.into_iter().for_each(|length| notes.add(length));
        notes
    }
}

/// An open journal with its state.
struct Node {
    journal: Journal<Notes>,
    notes: Notes,
}

impl Node {
    fn new(opened: Result<(Journal<Notes>, Notes), JournalError>) -> Self {
        let (journal, notes) = opened.unwrap();
        Self { journal, notes }
    }

    /// Commits a text of this length.
    fn try_add(&mut self, length: usize) -> Result<(), JournalError> {
        let old = self.notes.clone();
        self.notes.add(length);
        self.journal
            .commit(&self.notes.changes_since(&old), &self.notes)
    }

    fn add(&mut self, length: usize) {
        self.try_add(length).unwrap();
    }

    fn bytes(&self) -> usize {
        self.journal.statistics().bytes.try_into().unwrap()
    }
}
