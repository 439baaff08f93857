//! Subjects: the parts of `src/protocols`, each with the worlds and the simulations that execute
//! it. They are listed in `subjects.toml`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

/// The name of the subject that has the files that no other subject names.
const OTHER: &str = "other";

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subject {
    #[serde(skip)]
    pub name: String,
    /// Modules of `src/protocols`, such as `consensus/raft`, each with its submodules.
    modules: Vec<String>,
    /// The protocols of `cargo model list` whose worlds execute this code.
    models: Vec<String>,
    /// The protocols of `quorate serve` whose simulated members execute this code.
    #[serde(default)]
    simulated: Vec<String>,
    /// The files that belong to this subject, relative to `src/protocols`.
    #[serde(skip)]
    pub files: Vec<String>,
}

/// Reads the subjects with these names, or all of them if there is no name.
pub fn select(names: &[String]) -> Result<Vec<Subject>> {
    let files = files_under(&crate::protocols(), ".rs")?;
    let mut subjects = parse(include_str!("subjects.toml"), files)?;
    let known: Vec<&String> = subjects.iter().map(|subject| &subject.name).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(name)) {
        bail!("no subject is called {unknown:?}: choose from {known:?}");
    }
    subjects.retain(|subject| names.is_empty() || names.contains(&subject.name));
    Ok(subjects)
}

/// Reads a table of subjects, and gives each file to one of them.
fn parse(table: &str, mut files: Vec<String>) -> Result<Vec<Subject>> {
    let table: BTreeMap<String, Subject> = toml::from_str(table).context("in subjects.toml")?;
    let mut subjects = Vec::new();
    for (name, subject) in table {
        let own = files.extract_if(.., |file| subject.contains(file));
        subjects.push(Subject {
            name,
            files: own.collect(),
            ..subject
        });
    }
    subjects.push(Subject {
        name: OTHER.to_owned(),
        files,
        ..Subject::default()
    });
    Ok(subjects)
}

impl Subject {
    /// True if the worlds of this model may execute the subject's code.
    pub fn is_in_worlds_of(&self, model: &str) -> bool {
        self.name == OTHER || self.models.iter().any(|it| it == model)
    }

    /// True if the simulations of this served protocol may execute the subject's code.
    pub fn is_in_simulations_of(&self, protocol: &str) -> bool {
        self.name == OTHER || self.simulated.iter().any(|it| it == protocol)
    }

    fn contains(&self, file: &str) -> bool {
        self.modules.iter().any(|module| {
            let rest = file.strip_prefix(module.as_str());
            rest.is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
        })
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

    #[test]
    fn a_file_that_no_subject_names_meets_every_world_and_simulation() {
        let files = [
            "consensus/raft.rs",
            "consensus/raft/log.rs",
            "consensus/rafting.rs",
        ];
        let subjects = parse(
            include_str!("subjects.toml"),
            files.map(String::from).into(),
        );
        let mut subjects = subjects.unwrap();
        subjects.retain(|subject| !subject.files.is_empty());
        let [raft, other] = &subjects[..] else {
            panic!("the files belong to two subjects");
        };
        assert_eq!(raft.files, files[..2]);
        assert!(raft.is_in_worlds_of("raft") && !raft.is_in_worlds_of("pbft"));
        assert!(other.is_in_worlds_of("pbft") && other.is_in_simulations_of("pbft"));
    }
}
