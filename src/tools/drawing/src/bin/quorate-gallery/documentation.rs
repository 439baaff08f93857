//! The documentation of quorate's protocols, from the comments at the top of their modules.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{RenderError, Result};

const FOLDERS: [&str; 4] = [
    "models/papers/src",
    "models/protocols/src",
    "src/papers/src",
    "src/protocols/src",
];

/// The Rust files of the protocols and of their models, sorted by their paths in the repository.
#[derive(Default)]
pub(crate) struct Documentation(Vec<(PathBuf, String)>);

impl Documentation {
    pub(crate) fn read(root: &Path) -> Result<Self> {
        let mut files = Vec::new();
        let mut waiting = FOLDERS.map(|folder| root.join(folder)).to_vec();
        while let Some(path) = waiting.pop() {
            let unreadable = |error| RenderError::read(&path, error);
            if path.is_dir() {
                let entries = fs::read_dir(&path).map_err(unreadable)?;
                waiting.extend(entries.flatten().map(|entry| entry.path()));
            } else if path.extension().is_some_and(|kind| kind == "rs") {
                let text = fs::read_to_string(&path).map_err(unreadable)?;
                files.push((path.strip_prefix(root).unwrap_or(&path).to_owned(), text));
            }
        }
        files.sort();
        Ok(Self(files))
    }

    /// The title and the introduction (the Markdown up to the next heading) of the module which
    /// states a protocol's guarantees. That is in the folder of its models, or in the file of its
    /// machine, which has the same name as the folder.
    pub(crate) fn of(&self, protocol: &str) -> Option<(String, String)> {
        let name = format!("name: {protocol:?},");
        let (declaration, _) = self.0.iter().find(|(path, text)| {
            let mut suites = text.split("Suite {").skip(1);
            path.ends_with("mod.rs") && suites.any(|rest| rest.trim_start().starts_with(&name))
        })?;
        let folder = declaration.parent()?;
        // The models in `models/X` are those of the machines in `src/X`. The folder of a paper that
        // has a full version too, such as `raft_paper`, has a suffix that its file lacks.
        let machines = Path::new("src").join(folder.iter().nth(1)?);
        let name = folder.file_name()?.to_string_lossy();
        let file_name = format!("{}.rs", name.trim_end_matches("_paper"));
        let own = self.0.iter().filter(|(path, _)| {
            path.starts_with(folder) || path.starts_with(&machines) && path.ends_with(&file_name)
        });
        let mut pages = own.map(|(_, text)| header(text));
        let page = pages.find(|page| page.contains("**Guarantees.**"))?;
        let (title, text) = page.strip_prefix("# ")?.split_once('\n')?;
        Some((title.to_owned(), text.split("\n#").next()?.to_owned()))
    }
}

fn header(file: &str) -> String {
    let comments = file.lines().map_while(|line| line.strip_prefix("//!"));
    let lines = comments.map(|line| line.strip_prefix(' ').unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}
