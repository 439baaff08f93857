//! The models that one Explorer serves: that of the run which it was asked for, and the other
//! models and seeded bugs of its protocol. Each has a folder in the address, named after it.

use std::path::Path;
use std::sync::OnceLock;

use quorate_drawing::code::Sources;
use serde_json::{Value, json};

use crate::check::{Check, Expected, Suite};
use crate::engine::ignore_progress;
use crate::error::CheckError;
use crate::presentation::explorer::page::Page;
use crate::presentation::explorer::session::Session;
use crate::presentation::export::file_name;
use crate::traces::saved_trace;

/// The pages of an Explorer.
pub(crate) struct Catalogue<'a> {
    first: Page<'a>,
    protocol: Option<&'a Suite>,
    /// The folder of stored counterexamples, if the program has one.
    traces: Option<&'a Path>,
    /// To name a check builds its model, which the first page need not wait for.
    entries: OnceLock<Vec<Entry<'a>>>,
    pub(super) sources: Sources,
}

struct Entry<'a> {
    check: &'a Check,
    name: String,
    summary: String,
    folder: String,
    page: OnceLock<Result<Page<'a>, CheckError>>,
}

/// The name of a model, as far as an address can have it without escapes.
fn folder(name: &str) -> String {
    let folder = file_name(name).replace(|letter: char| !letter.is_ascii(), "-");
    if folder.is_empty() {
        "-".into()
    } else {
        folder
    }
}

impl<'a> Catalogue<'a> {
    /// A catalogue of one run, which belongs to no registered check.
    pub(crate) fn of_run(session: Session) -> Self {
        Self::opening_with(Page::new(session, None))
    }

    /// The catalogue of a protocol, which opens with a session of `check`.
    pub(crate) fn of_protocol(
        session: Session,
        protocol: &'a Suite,
        check: &'a Check,
        traces: Option<&'a Path>,
    ) -> Self {
        Self {
            protocol: Some(protocol),
            traces,
            ..Self::opening_with(Page::new(session, Some((protocol, check))))
        }
    }

    fn opening_with(first: Page<'a>) -> Self {
        Self {
            first,
            protocol: None,
            traces: None,
            entries: OnceLock::new(),
            sources: Sources::nearby(),
        }
    }

    /// The name and the description of the first model.
    pub(crate) fn title(&self) -> String {
        self.first.session.title()
    }

    /// The address of the first run, without the host.
    pub(crate) fn address(&self) -> String {
        let link = &self.first.session.own.link;
        format!("/{}/#/steps/{link}", self.first_folder())
    }

    fn first_folder(&self) -> String {
        folder(self.first.session.model().name())
    }

    fn entries(&self) -> &[Entry<'a>] {
        self.entries.get_or_init(|| {
            let mut entries: Vec<Entry<'a>> = Vec::new();
            for check in self.protocol.iter().flat_map(|protocol| protocol.checks()) {
                let model = check.model();
                let mut folder = folder(model.name());
                // Two names may differ only in letters that a folder lacks.
                while entries.iter().any(|entry| entry.folder == folder) {
                    folder.push('-');
                }
                entries.push(Entry {
                    check,
                    name: model.name().to_owned(),
                    summary: model.summary().to_owned(),
                    folder,
                    page: OnceLock::new(),
                });
            }
            entries
        })
    }

    /// The page in a folder, if there is one. That of a seeded bug may first need a search.
    pub(super) fn page(&self, folder: &str) -> Option<Result<&Page<'a>, &CheckError>> {
        if folder == self.first_folder() {
            return Some(Ok(&self.first));
        }
        let protocol = self.protocol?;
        let Entry { check, page, .. } = self.entries().iter().find(|one| one.folder == folder)?;
        let open = || {
            Ok(Page::new(
                self.open(protocol, check)?,
                Some((protocol, check)),
            ))
        };
        Some(page.get_or_init(open).as_ref())
    }

    /// The counterexample of a seeded bug is searched, unless a stored one still fits.
    fn open(&self, protocol: &Suite, check: &Check) -> Result<Session, CheckError> {
        let name = protocol.name;
        let Expected::Violates { property, .. } = check.expected else {
            return Session::of_check(name, check, None);
        };
        let model = check.model();
        let stored = self.traces.and_then(|traces| {
            let file = file_name(model.name()) + ".txt";
            let text = quorate_text::read(traces.join(file_name(name)).join(file)).ok()?;
            saved_trace::follow(&model, property, &text)
                .or_else(|| saved_trace::parse(name, &model, property, &text))
        });
        match stored {
            Some(path) => Ok(Session::new(name, model, &path, Some(property))),
            None => Session::of_check(name, check, check.violation(name, &mut ignore_progress)?),
        }
    }

    /// The models and the seeded bugs, for the page's menu.
    pub(super) fn list(&self) -> Value {
        let entries = self.entries().iter().map(|entry| {
            json!({
                "folder": entry.folder,
                "name": entry.name,
                "summary": entry.summary,
                "is_bug": matches!(entry.check.expected, Expected::Violates { .. }),
            })
        });
        entries.collect()
    }
}
