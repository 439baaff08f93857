//! Finds the code of a seeded bug.
//!
//! A *seeded bug* is a deliberate mistake in a protocol. Its *check* is the expression, such as
//! `Check::violates(..)`, that declares which property the bug must violate.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::outline::{Definition, Lines, Name, Outline, Qualifier};
use super::sources::{File, Quoted, Sources};
use crate::counterexample::Place;

/// The code of a seeded bug.
pub(super) struct Bug {
    pub(super) check: Quoted,
    /// The functions in which the buggy machine differs from the correct one.
    pub(super) changes: Vec<Quoted>,
    /// The names in the lines of those functions that are the bug's own, or else in the check.
    pub(super) words: BTreeSet<String>,
}

/// The seeded bug whose check is at this place.
pub(super) fn seeded_at(place: &Place, sources: &Sources) -> Option<Bug> {
    let home = sources.file(place.file.as_ref())?;
    let check = home.check_around(place.index())?;
    let files = files_with_bugs(&home.path, sources);
    let all: Vec<&str> = files.iter().flat_map(|file| file.bugs()).collect();
    let bugs_in = |lines: &Lines| {
        let names = home.outline.names_in(lines).iter();
        names
            .map(|name| name.text.as_str())
            .filter(|name| all.contains(name))
    };
    let mut own: Vec<&str> = bugs_in(&check).collect();
    if own.is_empty() {
        // A variable or a function that the check uses may name the bug.
        let used = home.outline.names_in(&check).iter();
        let definitions = used.filter_map(|name| home.definition(&name.text, check.start));
        own.extend(definitions.flat_map(|definition| bugs_in(&definition.lines)));
    }
    // Two enums of a protocol may have variants with the same name. So if the file of the check
    // defines the bug, only that file is searched.
    let is_at_home = home.bugs().any(|bug| own.contains(&bug));
    let mut words = BTreeSet::new();
    let mut changes: Vec<Quoted> = files
        .iter()
        .filter(|file| !is_at_home || file.path == home.path)
        .flat_map(|file| file.changes(&own, &all, &mut words))
        .collect();
    changes.sort_by_key(|change| change.marked.is_empty());
    if changes.is_empty() {
        words.extend(home.words_in(&check));
    }
    Some(Bug {
        check: home.quote(&check, &[], &[]),
        changes,
        words,
    })
}

/// The files that may have the code of the bugs which are declared in the file `home`: those of its
/// protocol's folder, and those of its package that have a bug for any machine.
fn files_with_bugs(home: &Path, sources: &Sources) -> Vec<Arc<File>> {
    let has = |path: &Path, marks: &[&str]| {
        let text = sources.text(path).unwrap_or_default();
        marks.iter().any(|mark| text.contains(mark))
    };
    let mut folders = home.ancestors().skip(1);
    let is_of_suite = |folder: &&Path| has(&folder.join("mod.rs"), &["Suite {"]);
    let own = folders.clone().find(is_of_suite).or(home.parent());
    let package = folders.find(|folder| folder.ends_with("src")).or(own);
    let mut paths = package.map_or_else(Vec::new, |folder| sources.below(folder));
    paths.retain(|path| {
        if own.is_some_and(|folder| path.starts_with(folder)) {
            path.ends_with("bugs.rs") || has(path, &["Bug", "Mutation", "Correct"])
        } else {
            has(path, &["Mutation<M> for"])
        }
    });
    paths.iter().filter_map(|path| sources.file(path)).collect()
}

/// True if `name` is called in a way that may refer to a function of the same file.
fn is_local_call(name: &Name) -> bool {
    name.is_called
        && match &name.qualifier {
            Qualifier::None => true,
            Qualifier::Path(parent) => parent == "Self",
            Qualifier::Receiver(receiver) => receiver == "self",
        }
}

impl File {
    fn words_in(&self, lines: &Lines) -> impl Iterator<Item = String> {
        let names = self.outline.names_in(lines).iter();
        names.map(|name| name.text.clone())
    }

    /// The element of a list that has this line, or else the statement that has it.
    fn check_around(&self, line: usize) -> Option<Lines> {
        Outline::innermost(&self.outline.elements, line)
            .or_else(|| Outline::innermost(&self.outline.statements, line))
    }

    /// The local variable or the function to which a name refers at this line.
    fn definition(&self, name: &str, line: usize) -> Option<&Definition> {
        let functions = &self.outline.functions;
        let around = functions
            .iter()
            .find(|function| function.lines.contains(&line))?;
        let earlier = around.lines.start..line;
        let variables = self.outline.variables.iter();
        variables
            .filter(|variable| earlier.contains(&variable.lines.start))
            .chain(functions)
            .find(|definition| definition.name == name)
    }

    /// The names of seeded bugs: the variants of the enums that are called `Bug`, stand in a file
    /// `bugs.rs` or have a variant `Correct`, and all that implements `Mutation`.
    fn bugs(&self) -> impl Iterator<Item = &str> {
        let outline = &self.outline;
        let is_mutation = |name: &String| {
            let mut impls = outline.impls.iter();
            impls.any(|block| {
                block.type_name == *name && block.trait_name.as_deref() == Some("Mutation")
            })
        };
        let enums = outline.enums.iter().filter(move |definition| {
            definition.name == "Bug"
                || self.path.ends_with("bugs.rs")
                || is_mutation(&definition.name)
                || definition.variants.iter().any(|name| name == "Correct")
        });
        let structs = outline
            .unit_structs
            .iter()
            .filter(move |name| is_mutation(name));
        let names = enums
            .flat_map(|definition| &definition.variants)
            .chain(structs);
        names.map(String::as_str).filter(|name| *name != "Correct")
    }

    /// The innermost statements and match arms of a function that mention one of these bugs.
    fn cases(&self, function: &Lines, bugs: &[&str]) -> Vec<Lines> {
        let is_bug = |name: &&Name| {
            matches!(name.qualifier, Qualifier::Path(_)) && bugs.contains(&name.text.as_str())
        };
        let mentions = self.outline.names_in(function).iter().filter(is_bug);
        let statements = &self.outline.statements;
        let cases = mentions.filter_map(|name| Outline::innermost(statements, name.line));
        cases.collect()
    }

    /// Excerpts of the functions that mention one of the `own` bugs, with the branches of other
    /// bugs hidden. The helper functions that the bug's branches call are included. The names in
    /// those branches and helpers are added to `words`.
    fn changes(&self, own: &[&str], all: &[&str], words: &mut BTreeSet<String>) -> Vec<Quoted> {
        let outline = &self.outline;
        let lists_checks = |function: &Definition| {
            let is_in_signature = |name| {
                let first = function.lines.start;
                outline.mentions(&(first..first + 1), name)
            };
            is_in_signature("Check")
                || outline.mentions(&function.lines, "violates")
                || outline.mentions(&function.lines, "SoundnessCheck")
        };
        let functions: Vec<_> = outline
            .functions
            .iter()
            .filter(|function| !lists_checks(function))
            .map(|function| (function, self.cases(&function.lines, own)))
            .collect();
        let called: Vec<&String> = functions
            .iter()
            .flat_map(|(_, own_cases)| own_cases)
            .flat_map(|case| outline.names_in(case))
            .filter(|name| is_local_call(name))
            .map(|name| &name.text)
            .collect();
        let excerpts = functions.iter().filter_map(|(function, own_cases)| {
            let Definition { name, lines } = function;
            let block = outline
                .impls
                .iter()
                .find(|block| block.lines.contains(&lines.start));
            let is_called =
                block.is_none_or(|block| block.trait_name.is_none()) && called.contains(&name);
            let is_method_of_bug =
                block.is_some_and(|block| own.contains(&block.type_name.as_str()));
            if own_cases.is_empty() {
                return (is_called || is_method_of_bug).then(|| {
                    words.extend(self.words_in(lines));
                    self.quote(lines, &[], &[])
                });
            }
            words.extend(own_cases.iter().flat_map(|case| self.words_in(case)));
            let mut others = self.cases(lines, all);
            // Do not hide a `let` or a statement with an `else` branch: that code also runs when
            // the other bug is absent.
            others.retain(|other| {
                !outline.begins_with(other, "let")
                    && !outline.mentions(other, "else")
                    && !own_cases.iter().any(|case| other.contains(&case.start))
            });
            Some(self.quote(lines, own_cases, &others))
        });
        excerpts.collect()
    }
}
