//! Keeps account of the lines that are no records, and of what they may hide.

use foldhash::HashMap;

use super::format::Content;
use super::run::Place;

/// The lines that were not judged.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// Plain text, such as a program's other output.
    pub(super) text: Vec<Place>,
    /// Fragments that a crash explains. A line is written before its action, so they hide nothing.
    pub(super) torn: Vec<Place>,
    /// Lines that may have said anything, each with the reason why it cannot be read.
    pub(super) unreadable: Vec<(Place, String)>,
    /// A fragment that waits for a `Start` or the end of its file, and whether a record follows it.
    fragment: Option<(Place, bool)>,
    /// The last unreadable line of each file.
    latest: HashMap<usize, Place>,
}

impl Damage {
    pub(super) fn on_unreadable(&mut self, place: Place, reason: String) {
        self.reject_fragment();
        self.latest.insert(place.file, place);
        self.unreadable.push((place, reason));
    }

    pub(super) fn on_fragment(&mut self, place: Place) {
        self.reject_fragment();
        self.fragment = Some((place, false));
    }

    pub(super) fn on_record(&mut self, content: &Content) {
        if matches!(content, Content::Start { .. } | Content::NewRun { .. }) {
            self.accept_fragment();
        } else if let (Content::Voters { .. }, Some((_, is_followed @ false))) =
            (content, &mut self.fragment)
        {
            // A node may name its voters before it says that it starts.
            *is_followed = true;
        } else {
            self.reject_fragment();
        }
    }

    pub(super) fn on_end_of_file(&mut self) {
        if matches!(self.fragment, Some((_, true))) {
            self.reject_fragment();
        }
        self.accept_fragment();
    }

    fn accept_fragment(&mut self) {
        self.torn
            .extend(self.fragment.take().map(|(place, _)| place));
    }

    fn reject_fragment(&mut self) {
        if let Some((place, _)) = self.fragment.take() {
            let reason = "is cut off, and no `Start` follows it";
            self.on_unreadable(place, reason.to_owned());
        }
    }

    /// An unreadable line that may be a node's own, between its line `last` and one in `file`.
    pub(super) fn since(&self, last: Option<Place>, file: usize) -> Option<Place> {
        if self.latest.is_empty() {
            return None;
        }
        let files = [file].into_iter().chain(last.map(|last| last.file));
        let mut latest = files.filter_map(|file| self.latest.get(&file).copied());
        latest.find(|place| last < Some(*place))
    }

    /// A new run has lost nothing yet.
    pub(super) fn on_new_run(&mut self) {
        self.latest.clear();
    }
}
