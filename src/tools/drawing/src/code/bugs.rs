//! Quotes a seeded bug (a deliberate mistake in a protocol), and the function that it changes.

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::outline::Outline;
use super::sources::{Quoted, Sources};
use crate::counterexample::Place;

/// A function in a source file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Function {
    /// The path of the file, as the compiler was given it.
    pub file: String,
    /// The type whose method the function is, if the file has several functions of this name.
    pub owner: Option<String>,
    /// The name of the function.
    pub name: String,
    /// A variable of the function, if the lines that name it are to be marked.
    pub variable: Option<String>,
}

impl Function {
    /// The function with this `path`, such as `log::Log::append`, which begins in the module of the
    /// file `source`. The path may end with `#` and a variable.
    pub fn at(source: &str, path: &str) -> Self {
        let (path, variable) = path
            .split_once('#')
            .map_or((path, None), |(path, variable)| (path, Some(variable)));
        let mut segments: Vec<&str> = path.split("::").collect();
        let name = segments.pop().unwrap_or_default().to_owned();
        let owner = segments.pop_if(|last| last.starts_with(char::is_uppercase));
        let mut file = PathBuf::from(source);
        // The submodules of a crate's root, and those of a `mod.rs`, stand beside it.
        let is_root = ["lib.rs", "main.rs", "mod.rs"].map(|name| file.ends_with(name));
        let folder = file.parent().unwrap_or(&file);
        let is_program = ["bin", "examples", "tests"].map(|name| folder.ends_with(name));
        if (is_root.contains(&true) || is_program.contains(&true)) && !segments.is_empty() {
            file.pop();
        }
        file.set_extension("");
        for module in segments {
            match module {
                "super" => _ = file.pop(),
                module => file.push(module),
            }
        }
        Self {
            file: file.with_extension("rs").to_string_lossy().into_owned(),
            owner: owner.map(str::to_owned),
            name,
            variable: variable.map(str::to_owned),
        }
    }

    /// True if the file has exactly one such function, and that has the variable.
    pub fn exists(&self, sources: &Sources) -> bool {
        self.quote(sources).is_some()
    }

    pub(super) fn quote(&self, sources: &Sources) -> Option<Quoted> {
        let in_folder = Path::new(&self.file).with_extension("").join("mod.rs");
        let file = sources.file(self.file.as_ref());
        let file = file.or_else(|| sources.file(&in_folder))?;
        let mut functions = file.outline.functions.iter().filter(|function| {
            function.name == self.name && (self.owner.is_none() || function.owner == self.owner)
        });
        let only = functions.next().filter(|_| functions.next().is_none())?;
        let names = file.outline.names_in(&only.lines).iter();
        let marked: Vec<_> = names
            .filter(|name| Some(&name.text) == self.variable.as_ref())
            .map(|name| name.line..name.line + 1)
            .collect();
        let is_found = self.variable.is_none() || !marked.is_empty();
        is_found.then(|| file.quote(&only.lines, &marked, &[]))
    }
}

/// The statement, or the element of a list, that declares a bug at `place`. After it come the free
/// functions of the same file that the bug's own code names, before its property and its bounds.
pub(super) fn declared_at(place: &Place, sources: &Sources) -> Option<Vec<Quoted>> {
    let file = sources.file(place.file.as_ref())?;
    let outline = &file.outline;
    let lines = Outline::innermost(&outline.elements, place.index())
        .or_else(|| Outline::innermost(&outline.statements, place.index()))?;
    let names = outline.names_in(&lines);
    let ends = |name: &_| matches!(name, "breaks" | "violates");
    let own = names.split(|name| ends(name.text.as_str())).next()?;
    let helpers = outline.functions.iter().filter(|function| {
        let mut plain = own.iter().filter(|name| !name.is_qualified);
        function.owner.is_none()
            && !function.lines.contains(&lines.start)
            && plain.any(|name| name.text == function.name)
    });
    let all = [&lines].into_iter().chain(helpers.map(|one| &one.lines));
    Some(all.map(|lines| file.quote(lines, &[], &[])).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_begins_at_the_module_of_the_source() {
        for (source, path, file, owner) in [
            ("src/raft.rs", "f", "src/raft.rs", None),
            ("src/raft.rs", "Raft::f", "src/raft.rs", Some("Raft")),
            ("src/raft.rs", "log::Log::f", "src/raft/log.rs", Some("Log")),
            ("src/raft.rs", "super::kv::f", "src/kv.rs", None),
            ("src/main.rs", "f", "src/main.rs", None),
            ("src/main.rs", "lock::f", "src/lock.rs", None),
        ] {
            let expected = Function {
                file: file.to_owned(),
                owner: owner.map(str::to_owned),
                name: "f".to_owned(),
                variable: None,
            };
            assert_eq!(Function::at(source, path), expected);
        }
    }
}
