//! The documentation of quorate's protocols, from the comments at the top of their modules.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_drawing::code::Sources;

const FOLDERS: [&str; 4] = [
    "models/papers/src",
    "models/protocols/src",
    "src/papers/src",
    "src/protocols/src",
];

/// The Rust files of the protocols and of their models, sorted by their paths in the repository.
#[derive(Default)]
pub(crate) struct Documentation(Vec<(PathBuf, Arc<str>)>);

impl Documentation {
    pub(crate) fn read(repository: &Sources) -> Self {
        let paths = FOLDERS
            .iter()
            .flat_map(|folder| repository.below(folder.as_ref()));
        let files = paths.filter_map(|path| repository.text(&path).map(|text| (path, text)));
        Self(files.collect())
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
