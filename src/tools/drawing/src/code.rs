//! The Rust code behind the steps of a run: the handler of each input, the lines that send its
//! outputs, and the code of a seeded bug beside the correct code.
//!
//! The lines of the outputs are recorded while the step runs. The rest is found by reading the
//! source, and so is a good guess, on which no verdict rests.

mod bugs;
mod handlers;
mod outline;
mod sources;

use std::collections::{BTreeSet, HashMap};

use serde::Serialize;

use crate::counterexample::{Counterexample, Place, Step};
use handlers::Machine;
use outline::Lines;
pub use sources::Sources;
use sources::{Excerpt, Quoted};

/// The code that a page shows for each step of a run. The default has none.
#[derive(Debug, Default, Serialize)]
pub struct Code {
    /// Each piece of code once.
    excerpts: Vec<Excerpt>,
    /// The quotes of each step, by its id.
    #[serde(skip)]
    pub(crate) quotes: HashMap<String, Vec<Quote>>,
}

/// A piece of code that is shown for a step.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Quote {
    role: Role,
    /// An index into [`Code::excerpts`].
    excerpt: usize,
    /// The lines that are highlighted, counted from 0.
    marked: Vec<Lines>,
    /// The line to which the page scrolls.
    focus: usize,
}

/// The reason for which code is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Role {
    Bug,
    /// The declaration of a seeded bug, which is all the code that a wrong setting has.
    Setup,
    Correct,
    /// The function that most likely acts on a wrong setting, or on a disk that has lied.
    Suspect,
    Handler,
    Sender,
}

impl Code {
    /// Finds the code of each step of `run`. `bug` is the place that declares its seeded bug, if it
    /// has one. Files that `sources` cannot read or parse are left out.
    pub fn of(run: &Counterexample, sources: &Sources, bug: Option<&Place>) -> Self {
        let run = run.drawn();
        let places = run.all_steps().flat_map(|step| &step.sources);
        let machine = Machine::around(places, sources);
        let is_marked = |step: &Step| step.correct.is_some();
        let has_marks = run.all_steps().any(is_marked);
        let bug = bug.and_then(|place| bugs::seeded_at(place, sources));
        let no_words = BTreeSet::new();
        let mut code = Self::default();
        // Heartbeats make most steps of a long run alike.
        let mut handlers = HashMap::new();
        for (at, step) in run.all_steps().enumerate() {
            // If no step is marked, the bug's code is shown where the page opens.
            let shows_bug = is_marked(step) || !has_marks && run.opening() == Some(at);
            let mut quoted = Vec::new();
            if let Some(bug) = bug.as_ref().filter(|_| shows_bug) {
                quoted.extend(bug.changes.iter().map(|change| (Role::Bug, change.clone())));
                quoted.push((Role::Setup, bug.check.clone()));
            }
            if is_marked(step) {
                let (words, own) = bug
                    .as_ref()
                    .map_or((&no_words, &[][..]), |bug| (&bug.words, &bug.changes));
                let role = if own.is_empty() {
                    Role::Suspect
                } else {
                    Role::Correct
                };
                quoted.extend(machine.nearest_to(words, step, own).map(|one| (role, one)));
            }
            let input = (step.kind, step.input.as_deref().map(crate::name));
            let own_handlers = handlers
                .entry(input)
                .or_insert_with(|| machine.handlers_of(step));
            let senders = senders(step, sources);
            for handler in &*own_handlers {
                let mut others = senders.iter().chain(quoted.iter().map(|(_, one)| one));
                if others.all(|other| !other.is_of_same_function(handler)) {
                    quoted.push((Role::Handler, handler.clone()));
                }
            }
            quoted.extend(senders.into_iter().map(|sender| (Role::Sender, sender)));
            let quotes = quoted.into_iter().map(|(role, one)| code.quote(role, one));
            let quotes = quotes.collect();
            code.quotes.insert(step.id.clone(), quotes);
        }
        code
    }

    fn quote(&mut self, role: Role, quoted: Quoted) -> Quote {
        let known = self.excerpts.iter().position(|old| *old == quoted.excerpt);
        let excerpt = known.unwrap_or_else(|| {
            self.excerpts.push(quoted.excerpt);
            self.excerpts.len() - 1
        });
        Quote {
            role,
            excerpt,
            marked: quoted.marked,
            focus: quoted.focus,
        }
    }
}

/// The functions that send the outputs of a step, with the statements that do so marked.
fn senders(step: &Step, sources: &Sources) -> Vec<Quoted> {
    let mut senders: Vec<Quoted> = Vec::new();
    for place in &step.sources {
        let file = sources.file(place.file.as_ref());
        let Some(sender) = file.and_then(|file| file.around(place.index())) else {
            continue;
        };
        match senders.iter_mut().find(|old| old.excerpt == sender.excerpt) {
            Some(old) => old.marked.extend(sender.marked),
            None => senders.push(sender),
        }
    }
    senders
}
