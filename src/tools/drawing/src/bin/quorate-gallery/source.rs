//! Excerpts of quorate's sources: documentation, definitions of properties, and the code of seeded
//! bugs.
//!
//! A *seeded bug* is a deliberate mistake in a protocol. Its *check* is the expression, such as
//! `Check::violates(..)`, that declares which property the bug must violate.

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use serde_json::{Value, json};

use crate::error::{RenderError, Result};
use crate::outline::{Definition, Lines, Name, Outline, Qualifier};

/// The file with the bugs that can be seeded into any machine.
const SHARED_BUGS: &str = "models/protocols/src/common/probes.rs";

#[derive(Default)]
pub(crate) struct Sources(Vec<Rc<File>>);

struct File {
    path: PathBuf,
    lines: Vec<String>,
    outline: Outline,
}

impl Sources {
    pub(crate) fn read(root: &Path) -> Result<Self> {
        let mut files = Vec::new();
        let mut waiting = [
            "models/papers/src",
            "models/protocols/src",
            "src/papers/src",
            "src/protocols/src",
        ]
        .map(|directory| root.join(directory))
        .to_vec();
        while let Some(path) = waiting.pop() {
            if path.is_dir() {
                let entries =
                    fs::read_dir(&path).map_err(|error| RenderError::read(&path, error))?;
                waiting.extend(entries.flatten().map(|entry| entry.path()));
            } else if path.extension().is_some_and(|kind| kind == "rs") {
                let text =
                    fs::read_to_string(&path).map_err(|error| RenderError::read(&path, error))?;
                let outline =
                    Outline::parse(&text).map_err(|error| RenderError::parse(&path, error))?;
                files.push(Rc::new(File {
                    path: path.strip_prefix(root).unwrap_or(&path).to_owned(),
                    lines: text.lines().map(str::to_owned).collect(),
                    outline,
                }));
            }
        }
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Self(files))
    }

    /// Selects the sources of one protocol: the folder of its model, the file of shared seeded
    /// bugs, and the machine's file, which has the same name as the folder.
    pub(crate) fn of(&self, protocol: &str) -> Self {
        let registers = |file: &&Rc<File>| {
            file.path.ends_with("mod.rs")
                && file
                    .outline
                    .protocols
                    .iter()
                    .any(|declared| declared == protocol)
        };
        let Some(folder) = self
            .0
            .iter()
            .find(registers)
            .and_then(|file| file.path.parent())
        else {
            return Self::default();
        };
        // The models in `models/X` are those of the machines in `src/X`. The folder of a paper that
        // has a full version too, such as `raft_paper`, has a suffix that its file lacks.
        let machines = Path::new("src").join(folder.iter().nth(1).unwrap_or_default());
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let file_name = format!("{}.rs", name.trim_end_matches("_paper"));
        let belongs = |path: &Path| {
            path.starts_with(folder)
                || path == Path::new(SHARED_BUGS)
                || path.starts_with(&machines) && path.ends_with(&file_name)
        };
        Self(
            self.0
                .iter()
                .filter(|file| belongs(&file.path))
                .cloned()
                .collect(),
        )
    }

    /// Returns the title and the introduction (the Markdown up to the next heading) of the
    /// protocol's documentation. That is the module documentation which states the protocol's
    /// guarantees.
    pub(crate) fn documentation(&self) -> Option<(&str, &str)> {
        let mut pages = self.0.iter().map(|file| &file.outline.documentation);
        let page = pages.find(|page| page.contains("**Guarantees.**"))?;
        let (title, text) = page.strip_prefix("# ")?.split_once('\n')?;
        Some((title, text.split("\n#").next()?))
    }

    /// The check at the place that the checker has exported for a seeded bug, and its file.
    fn check(&self, place: &Value) -> Option<(&File, Lines)> {
        let path = Path::new(place["file"].as_str()?);
        let file = self.0.iter().find(|file| path.ends_with(&file.path))?;
        let line = usize::try_from(place["line"].as_u64()?)
            .ok()?
            .checked_sub(1)?;
        Some((file, file.check_around(line)?))
    }

    /// Returns the source of a seeded bug as JSON: the check that declares the bug, and the
    /// functions in which the buggy machine differs from the correct one.
    pub(crate) fn seeded_bug(&self, place: &Value) -> Option<Value> {
        let (home, check) = self.check(place)?;
        let all: Vec<&str> = self.0.iter().flat_map(|file| file.bugs()).collect();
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
        let files = self.0.iter().filter(|file| {
            file.path.starts_with("models") && (!is_at_home || file.path == home.path)
        });
        let mut changes: Vec<Value> = files.flat_map(|file| file.changes(&own, &all)).collect();
        changes.sort_by_key(|excerpt| excerpt["marked"] == false);
        Some(json!({ "check": home.excerpt(check, &[], &[]), "changes": changes }))
    }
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
    fn indent(&self, at: usize) -> usize {
        self.lines[at]
            .find(|letter| letter != ' ')
            .unwrap_or(usize::MAX)
    }

    /// The element of a list that has this line, or else the statement that has it.
    fn check_around(&self, line: usize) -> Option<Lines> {
        // The piece that begins last is the innermost. If several begin on that line, take the
        // longest, because an excerpt consists of whole lines.
        let innermost = |pieces: &[Lines]| {
            let around = pieces.iter().filter(|lines| lines.contains(&line));
            around.max_by_key(|lines| (lines.start, lines.end)).cloned()
        };
        innermost(&self.outline.elements).or_else(|| innermost(&self.outline.statements))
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
        let cases = mentions.filter_map(|name| {
            let statements = self.outline.statements.iter();
            statements
                .filter(|lines| lines.contains(&name.line))
                .max_by_key(|lines| (lines.start, lines.end))
        });
        cases.cloned().collect()
    }

    /// Excerpts of the functions that mention one of the `own` bugs, with the branches of other
    /// bugs hidden. The helper functions that the bug's branches call are included.
    fn changes(&self, own: &[&str], all: &[&str]) -> Vec<Value> {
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
                return (is_called || is_method_of_bug)
                    .then(|| self.excerpt(lines.clone(), &[], &[]));
            }
            let mut others = self.cases(lines, all);
            // Do not hide a `let` or a statement with an `else` branch: that code also runs when
            // the other bug is absent.
            others.retain(|other| {
                !outline.begins_with(other, "let")
                    && !outline.mentions(other, "else")
                    && !own_cases.iter().any(|case| other.contains(&case.start))
            });
            Some(self.excerpt(lines.clone(), own_cases, &others))
        });
        excerpts.collect()
    }

    /// An excerpt as JSON: the lines with their numbers, and a null for each run of hidden lines.
    fn excerpt(&self, lines: Lines, marked: &[Lines], hidden: &[Lines]) -> Value {
        let indent = self.indent(lines.start);
        let is_in = |ranges: &[Lines], at| ranges.iter().any(|range| range.contains(&at));
        let line = |at: usize| {
            json!([
                at + 1,
                self.lines[at][indent.min(self.indent(at)).min(self.lines[at].len())..],
                is_in(marked, at)
            ])
        };
        let mut lines: Vec<_> = lines
            .map(|at| (!is_in(hidden, at)).then(|| line(at)))
            .collect();
        lines.dedup();
        json!({ "path": self.path, "lines": lines, "marked": !marked.is_empty() })
    }
}
