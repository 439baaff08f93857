//! Lists what a pass does not cover, because the logs leave it out.

use super::run::{Disk, Event};
use super::wording::Wording;

#[derive(Debug, Default)]
pub(super) struct Omissions {
    pub(super) names_voters: bool,
    /// The first line with an entry that lacks its term, and the first that lacks a command.
    without_term: Option<String>,
    without_command: Option<String>,
    /// True if some node that applies commands logs no start.
    lacks_starts: bool,
    /// The first node that has lines, but no `Apply`.
    never_applies: Option<String>,
    /// For each of [`DISK_PARTS`], whether some `Start` tells it, and whether a restart does not.
    told: [bool; 3],
    untold: [bool; 3],
}

const DISK_PARTS: [&str; 3] = ["term", "vote", "log"];

fn parts(disk: Disk) -> [bool; 3] {
    [
        disk.term.is_some(),
        disk.vote.is_some(),
        disk.last.is_some(),
    ]
}

impl Omissions {
    pub(super) fn add(&mut self, wording: Wording<'_>) {
        let run = wording.run;
        for (first, place) in [
            (&mut self.without_term, run.without_term),
            (&mut self.without_command, run.without_command),
        ] {
            *first = first.take().or(place.map(|place| wording.place(place)));
        }
        for (id, node) in run.all().iter().zip(&run.nodes) {
            let events = || node.events.iter().map(|(_, event)| event);
            self.names_voters |= events().any(|event| matches!(event, Event::Voters(_)));
            if events().any(|event| matches!(event, Event::Apply { .. })) {
                self.lacks_starts |= events().all(|event| event.disk().is_none());
            } else if !node.events.is_empty() {
                self.never_applies.get_or_insert_with(|| wording.node(id));
            }
            for (earlier, disk) in events().filter_map(Event::disk).enumerate() {
                for (part, is_told) in parts(disk).into_iter().enumerate() {
                    self.told[part] |= is_told;
                    self.untold[part] |= !is_told && earlier > 0;
                }
            }
        }
    }

    /// Each item completes the words "Not judged:".
    pub(super) fn unjudged(&self) -> Vec<String> {
        let mut items = vec!["reads".to_owned(), "the contents of snapshots".to_owned()];
        items.extend(self.names_voters.then(|| "the choice of voters".to_owned()));
        if let Some(place) = &self.without_command {
            items.push(format!(
                "the commands of entries without `command` (first at {place})"
            ));
        }
        if let Some(place) = &self.without_term {
            items.push(format!(
                "the terms and commands of entries without a term (first at {place})"
            ));
        }
        if let Some(node) = &self.never_applies {
            items.push(format!(
                "what a node without `Apply` lines applies (such as {node})"
            ));
        }
        if self.told == [false; 3] {
            items.push("what a restart finds on disk".to_owned());
        } else {
            let lacking = (0..DISK_PARTS.len()).filter(|at| self.untold[*at] || !self.told[*at]);
            items.extend(
                lacking.map(|at| format!("the {} on disk where `Start` has none", DISK_PARTS[at])),
            );
        }
        if self.lacks_starts {
            items.push("whether a node without `Start` lines applies a command twice".to_owned());
        }
        items
    }
}
