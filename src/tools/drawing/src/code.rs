//! The Rust code behind the steps of a run: the handler of each input, the lines that send its
//! outputs, and the code of a seeded bug beside the correct code.
//!
//! The lines of the outputs are recorded while the step runs, and a bug declares its own line and
//! the function that it changes. A handler is found by the arms of the `match` for its input.

mod bugs;
mod handlers;
mod outline;
mod sources;

use std::collections::HashMap;

use serde::Serialize;

use crate::counterexample::{Counterexample, Place, Step};
pub use bugs::Function;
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
    Correct,
    Handler,
    Sender,
}

impl Code {
    /// Finds the code of each step of `run`. `bug` is the place that declares its seeded bug, if it
    /// has one, and `changed` the function that the bug changes. Files that `sources` cannot read
    /// or parse are left out.
    pub fn of(
        run: &Counterexample,
        sources: &Sources,
        bug: Option<&Place>,
        changed: Option<&Function>,
    ) -> Self {
        let run = run.drawn();
        let places = run.all_steps().flat_map(|step| &step.sources);
        let machine = Machine::around(places, sources);
        let is_marked = |step: &Step| step.correct.is_some();
        let has_marks = run.all_steps().any(is_marked);
        let bug = bug.and_then(|place| bugs::declared_at(place, sources));
        let changed = changed.and_then(|function| function.quote(sources));
        let mut code = Self::default();
        // Heartbeats make most steps of a long run alike.
        let mut handlers = HashMap::new();
        for (at, step) in run.all_steps().enumerate() {
            // If no step is marked, the bug's code is shown where the page opens.
            let shows_bug = is_marked(step) || !has_marks && run.opening() == Some(at);
            let mut quoted = Vec::new();
            if let Some(bug) = bug.as_ref().filter(|_| shows_bug) {
                quoted.extend(bug.iter().map(|part| (Role::Bug, part.clone())));
                quoted.extend(changed.clone().map(|function| (Role::Correct, function)));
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
