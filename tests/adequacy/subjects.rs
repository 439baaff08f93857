//! Subjects: the parts into which `src/protocols` is divided for measuring. Each is a file in
//! `subjects/`, which also explains the lines that are not executed and the mutants that survive.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

/// A served protocol, or code that is not served.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subject {
    #[serde(skip)]
    pub name: String,
    /// True of a protocol that `quorate serve` runs, so that it is measured by default.
    pub served: bool,
    /// Modules of `src/protocols`, such as `consensus/raft`, each with its submodules. A file
    /// belongs to the subject that names the longest part of its path.
    modules: Vec<String>,
    /// The protocols of `cargo model list` whose worlds execute this code.
    pub models: Vec<String>,
    /// The protocols of `quorate serve` whose simulated members execute this code.
    #[serde(default)]
    pub simulated: Vec<String>,
    #[serde(default)]
    pub unexecuted: Vec<Unexecuted>,
    #[serde(default)]
    pub survivor: Vec<Survivor>,
    /// The files that belong to this subject, relative to `src/protocols`.
    #[serde(skip)]
    pub files: Vec<String>,
}

/// The reason why no world executes some lines of a function.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unexecuted {
    /// The file and the function, as the report prints them.
    pub function: String,
    /// The number of lines that the reason covers. Any further line needs a new reason.
    pub lines: usize,
    pub reason: String,
}

/// The judgement of one or more mutants that nothing catches.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Survivor {
    /// The mutations, as the report prints them.
    pub mutants: Vec<String>,
    pub kind: Kind,
    pub reason: String,
    /// The words of a second reader, who has read the code and agrees that the mutant is harmless.
    pub confirmation: Option<String>,
}

/// The consequence of a mutant for the users of its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A user would see a wrong answer, lost data, a standstill or unbounded growth.
    Serious,
    /// A user would see none of these. The mutant may even be equivalent to the original.
    Harmless,
}

/// Reads the subjects with these names, or all served ones if there is no name.
pub fn select(names: &[String]) -> Result<Vec<Subject>> {
    let mut subjects = read_all()?;
    let known: Vec<&String> = subjects.iter().map(|subject| &subject.name).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(name)) {
        bail!("no subject is called {unknown:?}: choose from {known:?}");
    }
    subjects.retain(|subject| names.contains(&subject.name) || names.is_empty() && subject.served);
    Ok(subjects)
}

fn read_all() -> Result<Vec<Subject>> {
    let mut subjects = Vec::new();
    let folder = crate::root().join("tests/adequacy/subjects");
    for file in files_under(&folder, ".toml")? {
        let text = fs::read_to_string(folder.join(&file))?;
        let mut subject: Subject = toml::from_str(&text).with_context(|| format!("in {file}"))?;
        file.trim_end_matches(".toml").clone_into(&mut subject.name);
        subjects.push(subject);
    }
    for file in files_under(&crate::protocols(), ".rs")? {
        let owners = subjects
            .iter_mut()
            .filter_map(|subject| Some((subject.matching_length(&file)?, subject)));
        let Some((_, owner)) = owners.max_by_key(|(length, _)| *length) else {
            bail!("{file} belongs to no subject: add it to a file in tests/adequacy/subjects");
        };
        owner.files.push(file);
    }
    Ok(subjects)
}

impl Subject {
    /// The length of the longest of this subject's modules that contains the file.
    fn matching_length(&self, file: &str) -> Option<usize> {
        let contains = |module: &&String| {
            let rest = file.strip_prefix(module.as_str());
            rest.is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
        };
        self.modules.iter().filter(contains).map(String::len).max()
    }
}

/// The files with this ending in a folder and its subfolders: relative paths, sorted.
pub fn files_under(folder: &Path, ending: &str) -> Result<Vec<String>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("in {}", folder.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() {
            let inner = files_under(&entry.path(), ending)?;
            files.extend(inner.iter().map(|file| format!("{name}/{file}")));
        } else if name.ends_with(ending) {
            files.push(name);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::Source;

    /// A reason must not outlive the code that it is about.
    #[test]
    fn every_reason_is_about_code_that_exists() {
        let mut stale = Vec::new();
        for subject in read_all().unwrap() {
            let read = |file: &String| Source::read(file).unwrap();
            let sources: Vec<Source> = subject.files.iter().map(read).collect();
            for Unexecuted { function, .. } in subject.unexecuted {
                let mut functions = sources.iter().flat_map(|source| &source.functions);
                if !functions.any(|it| it.name == function) {
                    stale.push(function);
                }
            }
            for mutant in subject.survivor.into_iter().flat_map(|it| it.mutants) {
                let mut mutations = sources.iter().flat_map(|source| &source.mutations);
                if !mutations.any(|it| it.name == mutant) {
                    stale.push(mutant);
                }
            }
        }
        assert!(stale.is_empty(), "delete or rename: {stale:#?}");
    }
}
