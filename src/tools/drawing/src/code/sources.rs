//! Finds and parses source files, and cuts excerpts out of them.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{env, fs};

use serde::Serialize;

use super::outline::{Lines, Outline};

/// The most lines of a function that are shown before and after a line that sends.
const CONTEXT_MAX: usize = 25;

/// The source files of a program. Each is read once and parsed once, when that is first needed.
#[derive(Debug)]
pub struct Sources {
    /// The folders to which the compiler's paths may be relative.
    roots: Vec<PathBuf>,
    texts: Mutex<HashMap<PathBuf, Option<Arc<str>>>>,
    parsed: Mutex<HashMap<PathBuf, Option<Arc<File>>>>,
}

#[derive(Debug)]
pub(super) struct File {
    /// The path as the compiler was given it.
    pub(super) path: PathBuf,
    lines: Vec<String>,
    pub(super) outline: Outline,
}

/// Some lines of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Excerpt {
    path: String,
    /// Runs of consecutive lines, each with the index of its first line. Code between two runs is
    /// left out.
    runs: Vec<(usize, String)>,
}

/// An excerpt, with the lines that matter.
#[derive(Clone, Debug)]
pub(super) struct Quoted {
    pub(super) excerpt: Excerpt,
    /// The function or the expression from which the excerpt is cut.
    whole: Lines,
    pub(super) marked: Vec<Lines>,
    pub(super) focus: usize,
}

impl Quoted {
    pub(super) fn is_of_same_function(&self, other: &Self) -> bool {
        self.excerpt.path == other.excerpt.path && self.whole == other.whole
    }
}

impl Sources {
    /// Looks for files in the workspace of the running program: above the folder of its package,
    /// above the current folder, and above the program itself.
    pub fn nearby() -> Self {
        let package = env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
        let starts = [package, env::current_dir().ok(), env::current_exe().ok()];
        let roots = starts.iter().flatten().flat_map(|start| start.ancestors());
        Self::within(roots.map(Path::to_owned))
    }

    /// Looks for files in each of these folders.
    pub fn within(roots: impl IntoIterator<Item = PathBuf>) -> Self {
        Self {
            roots: roots.into_iter().collect(),
            texts: Mutex::default(),
            parsed: Mutex::default(),
        }
    }

    fn locate(&self, path: &Path) -> Option<PathBuf> {
        let mut candidates = self.roots.iter().map(|root| root.join(path));
        candidates.find(|candidate| candidate.exists())
    }

    /// The content of a file, if it can be read.
    pub fn text(&self, path: &Path) -> Option<Arc<str>> {
        let read = || Some(quorate_text::read(self.locate(path)?).ok()?.into());
        let mut texts = self.texts.lock().unwrap_or_else(PoisonError::into_inner);
        texts.entry(path.to_owned()).or_insert_with(read).clone()
    }

    pub(super) fn file(&self, path: &Path) -> Option<Arc<File>> {
        let parse = || {
            let text = self.text(path)?;
            Some(Arc::new(File {
                path: path.to_owned(),
                lines: text.lines().map(str::to_owned).collect(),
                outline: Outline::parse(&text).ok()?,
            }))
        };
        let mut parsed = self.parsed.lock().unwrap_or_else(PoisonError::into_inner);
        parsed.entry(path.to_owned()).or_insert_with(parse).clone()
    }

    /// The Rust files in a folder and below it, sorted.
    pub fn below(&self, folder: &Path) -> Vec<PathBuf> {
        let entries = self.locate(folder).and_then(|path| fs::read_dir(path).ok());
        let mut found = Vec::new();
        for entry in entries.into_iter().flatten().flatten() {
            let path = folder.join(entry.file_name());
            if path.extension().is_some_and(|kind| kind == "rs") {
                found.push(path);
            } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) && !path.ends_with("target")
            {
                found.extend(self.below(&path));
            }
        }
        found.sort();
        found
    }
}

impl File {
    /// The function that has this line, with the line's statement marked.
    pub(super) fn around(&self, line: usize) -> Option<Quoted> {
        let function = &self.outline.function_around(line)?.lines;
        let statement = Outline::innermost(&self.outline.statements, line)?;
        let mut hidden = vec![
            function.start + 1..statement.start.saturating_sub(CONTEXT_MAX),
            statement.end + CONTEXT_MAX..function.end - 1,
        ];
        hidden.retain(|lines| lines.len() > CONTEXT_MAX);
        Some(self.quote(function, &[statement], &hidden))
    }

    /// These `lines` with the doc comment above them, and without the `hidden` ones.
    pub(super) fn quote(&self, lines: &Lines, marked: &[Lines], hidden: &[Lines]) -> Quoted {
        let indent = |line: &str| line.len() - line.trim_start_matches(' ').len();
        let margin = indent(&self.lines[lines.start]);
        let above = self.lines[..lines.start].iter().rev();
        let comment = above.take_while(|line| line.trim_start().starts_with("///"));
        let shown: Vec<usize> = (lines.start - comment.count()..lines.end)
            .filter(|at| hidden.iter().all(|range| !range.contains(at)))
            .collect();
        let runs = shown.chunk_by(|one, next| one + 1 == *next).map(|run| {
            let texts = run.iter().map(|at| {
                let line = &self.lines[*at];
                &line[margin.min(indent(line))..]
            });
            (run[0], texts.collect::<Vec<_>>().join("\n"))
        });
        Quoted {
            excerpt: Excerpt {
                path: self.path.to_string_lossy().into_owned(),
                runs: runs.collect(),
            },
            whole: lines.clone(),
            marked: marked.to_vec(),
            focus: marked.first().unwrap_or(lines).start,
        }
    }
}
