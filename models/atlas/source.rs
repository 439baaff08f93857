//! Excerpts of quorate's sources: documentation, definitions of properties, and the code of seeded
//! bugs.
//!
//! The sources are formatted by rustfmt, so their indentation gives their structure.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::data::{Result, is_in_name};

/// The enums whose variants are seeded bugs, besides all those of a `mutants.rs`.
const ENUMS: [&str; 5] = ["Mutant", "Bug", "Rule", "Early", "Encoding"];

/// The file with the bugs that can be seeded into any machine.
const SHARED_BUGS: &str = "models/protocols/trials.rs";

#[derive(Clone, Default)]
pub(crate) struct Sources(Vec<File>);

#[derive(Clone)]
struct File {
    path: PathBuf,
    lines: Vec<String>,
}

impl Sources {
    pub(crate) fn read(root: &Path) -> Result<Self> {
        let mut files = Vec::new();
        let mut waiting = vec![root.join("models/protocols"), root.join("src/protocols")];
        while let Some(path) = waiting.pop() {
            if path.is_dir() {
                waiting.extend(fs::read_dir(path)?.flatten().map(|entry| entry.path()));
            } else if path.extension().is_some_and(|kind| kind == "rs") {
                let lines = fs::read_to_string(&path)?
                    .lines()
                    .map(str::to_owned)
                    .collect();
                let path = path.strip_prefix(root)?.to_owned();
                files.push(File { path, lines });
            }
        }
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Self(files))
    }

    /// Selects the sources of one protocol: the folder of its model, the file of shared seeded
    /// bugs, and the machine's file, which has the same name as the folder.
    pub(crate) fn of(&self, protocol: &str) -> Self {
        let entry = format!("name: {protocol:?},");
        let registers =
            |file: &&File| file.path.ends_with("mod.rs") && file.find(&entry).next().is_some();
        let Some(folder) = self
            .0
            .iter()
            .find(registers)
            .and_then(|file| file.path.parent())
        else {
            return Self::default();
        };
        let belongs = |path: &Path| {
            path.starts_with(folder)
                || path == Path::new(SHARED_BUGS)
                || path.starts_with("src") && path.file_stem() == folder.file_name()
        };
        Self(
            self.0
                .iter()
                .filter(|file| belongs(&file.path))
                .cloned()
                .collect(),
        )
    }

    /// The machine's module documentation as Markdown, up to its second heading.
    pub(crate) fn documentation(&self) -> Option<String> {
        let file = self
            .0
            .iter()
            .find(|file| file.find("**Guarantees.**").next().is_some())?;
        let lines = file.lines.iter().map_while(|line| line.strip_prefix("//!"));
        let text = lines.collect::<Vec<_>>().join("\n").replace("\n ", "\n");
        text.split("\n#").next().map(str::to_owned)
    }

    /// The definitions of a protocol's properties by name, including the properties of other models
    /// that its model uses.
    pub(crate) fn definitions(&self, protocol: &Self) -> Value {
        let lines = || protocol.0.iter().flat_map(|file| &file.lines);
        let used: Vec<&str> = lines()
            .filter_map(|line| words(line.split_once("crate::")?.1).next())
            .collect();
        let is_used = |file: &&File| {
            used.iter()
                .any(|model| file.path.starts_with(format!("models/protocols/{model}")))
        };
        // A property is defined by a string constant with a doc comment, or by a row of a table in
        // the module documentation.
        let rows = lines().filter_map(|line| {
            line.strip_prefix("//! | ")?
                .strip_suffix(" |")?
                .split_once(" | ")
        });
        let files = self.0.iter().filter(is_used).chain(&protocol.0);
        let constants = files.flat_map(|file| file.find(": &str =").map(move |at| (file, at)));
        let definitions = constants.filter_map(|(file, at)| {
            let name = file.lines[file.statement(at)]
                .iter()
                .find_map(|line| line.split('"').nth(1))?;
            let above = file.lines[..at].iter().rev();
            let mut words: Vec<&str> = above
                .map_while(|line| line.trim().strip_prefix("///"))
                .collect();
            words.reverse();
            Some((name, words.join("\n").trim().to_owned()))
        });
        definitions
            .chain(rows.map(|(name, words)| (name, format!("{words}."))))
            .collect()
    }

    /// The checks of seeded bugs that contain this text.
    fn checks(&self, text: &str) -> impl Iterator<Item = (&File, Range<usize>)> {
        self.0.iter().flat_map(move |file| {
            file.find(text).filter_map(move |at| {
                let mut around = file.outwards(at).map(|at| file.statement(at));
                Some((file, around.find(|lines| is_check(&file.text(lines)))?))
            })
        })
    }

    /// The check that declares a seeded bug, and the functions in which it differs from the correct
    /// machine.
    pub(crate) fn mutant(&self, name: &str) -> Option<Value> {
        // A check without a name of its own is named after its variant.
        let capital = |word: &str| {
            word.split_at_checked(1)
                .map(|(first, rest)| first.to_uppercase() + rest)
        };
        // The bugs of Raft's server have a prefix, by which the kit knows to leave them out.
        let unprefixed = name.strip_prefix("server-").unwrap_or(name);
        let variant: String = unprefixed.split('-').filter_map(capital).collect();
        let is_unnamed = |code: &str| {
            let has_own_name = code.contains(".named(") && !code.contains(".named(&name_of(");
            !has_own_name && words(code).any(|word| word == variant)
        };
        let named = self.checks(&format!("{name:?}")).next();
        let (home, check) = named.or_else(|| {
            self.checks(&variant)
                .find(|(file, lines)| is_unnamed(&file.text(lines)))
        })?;
        let all: Vec<&str> = self.0.iter().flat_map(File::bugs).collect();
        let mut declaration = home.text(&check);
        if !words(&declaration).any(|word| all.contains(&word)) {
            // A variable or a function that the check uses may name the bug.
            let code: String = declaration.split('"').step_by(2).collect();
            let function = home.outwards(check.start).last()?;
            let defined = words(&code).filter_map(|word| {
                let variable = home
                    .find(&format!("let {word} ="))
                    .find(|at| (function..check.start).contains(at));
                variable.or_else(|| home.find(&format!("fn {word}(")).next())
            });
            declaration = defined.map(|at| home.text(&home.statement(at))).collect();
        }
        let own: Vec<&str> = words(&declaration)
            .filter(|word| all.contains(word))
            .collect();
        // Two enums of a protocol may have variants with the same name.
        let is_at_home = home.bugs().any(|bug| own.contains(&bug));
        let files = self.0.iter().filter(|file| {
            file.path.starts_with("models") && (!is_at_home || file.path == home.path)
        });
        let mut changes: Vec<Value> = files.flat_map(|file| file.changes(&own, &all)).collect();
        changes.sort_by_key(|excerpt| excerpt["marked"] == false);
        Some(json!({ "check": home.excerpt(check, &[], &[]), "changes": changes }))
    }
}

fn is_check(code: &str) -> bool {
    let is_listed = code.trim_start().starts_with("seeded(") && code.ends_with("),");
    is_listed || code.contains("::violates(") || code.contains(" .violates(")
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter| !is_in_name(letter))
        .filter(|word| !word.is_empty())
}

impl File {
    fn find(&self, text: &str) -> impl Iterator<Item = usize> {
        (0..self.lines.len()).filter(move |at| self.lines[*at].contains(text))
    }

    fn text(&self, lines: &Range<usize>) -> String {
        self.lines[lines.clone()].join("\n")
    }

    fn indent(&self, at: usize) -> usize {
        self.lines[at]
            .find(|letter| letter != ' ')
            .unwrap_or(usize::MAX)
    }

    /// A line, and the lines that open the blocks around it.
    fn outwards(&self, at: usize) -> impl Iterator<Item = usize> {
        let is_formatted = |at: &usize| self.indent(*at).is_multiple_of(4);
        std::iter::successors(Some(at), move |at| {
            (0..*at)
                .rev()
                .filter(is_formatted)
                .find(|above| self.indent(*above) < self.indent(*at))
        })
    }

    /// The lines of the item, statement or match arm that begins or continues at the indentation of
    /// this line.
    fn statement(&self, at: usize) -> Range<usize> {
        let goes_on = |other: &usize| match self.indent(*other) {
            indent if indent == self.indent(at) => self.lines[*other]
                .trim_start()
                .starts_with([')', ']', '}', '{', '|', '.']),
            indent => self.indent(at) < indent || !indent.is_multiple_of(4),
        };
        let start = (0..=at).rev().find(|above| !goes_on(above)).unwrap_or(0);
        let rest = (at + 1..self.lines.len()).take_while(goes_on);
        start
            ..rest
                .filter(|at| !self.lines[*at].is_empty())
                .last()
                .unwrap_or(at)
                + 1
    }

    /// The names of seeded bugs: variants of [`ENUMS`], and unit structs that implement `Mutation`.
    fn bugs(&self) -> impl Iterator<Item = &str> {
        let is_of_bugs = |at: &usize| {
            self.path.ends_with("mutants.rs")
                || words(&self.lines[*at]).any(|word| ENUMS.contains(&word))
        };
        let variants = self
            .find("enum ")
            .filter(is_of_bugs)
            .flat_map(|at| self.statement(at));
        let variants =
            variants.filter(|at| self.indent(*at) == 4 && !self.lines[*at].contains("//"));
        let types = self
            .find("impl Mutation<")
            .filter_map(|at| words(&self.lines[at]).last());
        (variants.filter_map(|at| words(&self.lines[at]).next()))
            .chain(types.filter(|name| self.find(&format!("struct {name};")).next().is_some()))
            .filter(|name| *name != "Correct")
    }

    /// Excerpts of the functions that mention one of the `own` bugs, with the branches of other
    /// bugs hidden. The helper functions that the bug's branches call are included.
    fn changes(&self, own: &[&str], all: &[&str]) -> Vec<Value> {
        let cases = |lines: &Range<usize>, bugs: &[&str]| -> Vec<Range<usize>> {
            let names = |at: &usize| {
                self.lines[*at]
                    .split("::")
                    .skip(1)
                    .any(|rest| words(rest).next().is_some_and(|word| bugs.contains(&word)))
            };
            let is_in_block = |at: &usize| {
                self.outwards(*at)
                    .nth(1)
                    .is_none_or(|above| self.lines[above].ends_with('{'))
            };
            let starts = lines
                .clone()
                .filter(names)
                .filter_map(|at| self.outwards(at).find(is_in_block));
            starts.map(|at| self.statement(at)).collect()
        };
        let functions: Vec<Range<usize>> = self.find("fn ").map(|at| self.statement(at)).collect();
        let functions = functions.iter().filter(|lines| {
            !["violates(", "Obligation::", "-> Vec<Check>"]
                .iter()
                .any(|list| self.text(lines).contains(list))
        });
        let functions: Vec<_> = functions.map(|lines| (lines, cases(lines, own))).collect();
        let marked: String = functions
            .iter()
            .flat_map(|(_, marked)| marked)
            .map(|lines| self.text(lines))
            .collect();
        let excerpts = functions.iter().filter_map(|(lines, own_cases)| {
            let name = words(&self.lines[lines.start])
                .skip_while(|word| *word != "fn")
                .nth(1)?;
            let block = &self.lines[self.outwards(lines.start).last()?];
            let is_called = !block.contains(" for ")
                && [" ", "(", "!", "self.", "Self::"]
                    .iter()
                    .any(|before| marked.contains(&format!("{before}{name}(")));
            let mut others = cases(lines, all);
            others.retain(|other| {
                !own_cases.is_empty()
                    && !self.lines[other.start].trim().starts_with("let ")
                    && !self.text(other).contains("} else")
                    && !own_cases.iter().any(|case| other.contains(&case.start))
            });
            (is_called || !own_cases.is_empty() || words(block).any(|word| own.contains(&word)))
                .then(|| self.excerpt((*lines).clone(), own_cases, &others))
        });
        excerpts.collect()
    }

    /// An excerpt as JSON: the lines with their numbers, and a null for each run of hidden lines.
    fn excerpt(
        &self,
        lines: Range<usize>,
        marked: &[Range<usize>],
        hidden: &[Range<usize>],
    ) -> Value {
        let indent = self.indent(lines.start);
        let is_in = |ranges: &[Range<usize>], at| ranges.iter().any(|range| range.contains(&at));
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
