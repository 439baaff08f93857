//! The file `deployment.json`, which says in words what a journal was written with.
//!
//! The journal itself has only a checksum of the parameters. That decides whether it opens. This
//! file explains a refusal, and may be missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

const FILE: &str = "deployment.json";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Description {
    /// The name of the machine's type, without the paths of modules.
    pub(crate) machine: String,
    founders: usize,
    parameters: Value,
}

impl Description {
    pub(crate) fn new<M>(founders: usize, parameters: Value) -> Self {
        let names = std::any::type_name::<M>().split_inclusive(['<', '>', ',', ' ', '(']);
        Self {
            machine: names.filter_map(|path| path.rsplit("::").next()).collect(),
            founders,
            parameters,
        }
    }

    pub(crate) fn load(data: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(data.join(FILE)).ok()?).ok()
    }

    /// Describes a journal that has just been opened. The node can run without the file.
    pub(crate) fn store(&self, data: &Path) {
        if Self::load(data).as_ref() == Some(self) {
            return;
        }
        let path = data.join(FILE);
        let text = serde_json::to_string_pretty(self).expect("JSON can be written as JSON");
        if let Err(error) = fs::write(&path, text + "\n") {
            tracing::warn!("cannot write {}: {error}", path.display());
        }
    }

    /// Says how these parameters differ from those of the journal in `data`, and what to do.
    pub(crate) fn differences(&self, data: &Path) -> String {
        let mut found = Vec::new();
        if let Some(stored) = Self::load(data) {
            let founders = [stored.founders, self.founders].map(Value::from);
            compare(
                "founders",
                Some(&founders[0]),
                Some(&founders[1]),
                &mut found,
            );
            compare(
                "",
                Some(&stored.parameters),
                Some(&self.parameters),
                &mut found,
            );
        }
        if found.is_empty() {
            let Self {
                founders,
                parameters,
                ..
            } = self;
            return format!(
                "it is opened with {founders} founders and the parameters {parameters}. Set them \
                 and the founders' keys back. If a field is new, mark it `#[serde(skip)]`"
            );
        }
        found.join("; ")
    }
}

fn compare(path: &str, was: Option<&Value>, is: Option<&Value>, found: &mut Vec<String>) {
    match (was, is) {
        _ if was == is => {}
        (Some(Value::Object(was)), Some(Value::Object(is))) => {
            for key in was.keys().chain(is.keys()).collect::<BTreeSet<_>>() {
                let path = format!("{path}.{key}");
                compare(
                    path.trim_start_matches('.'),
                    was.get(key),
                    is.get(key),
                    found,
                );
            }
        }
        (Some(was), Some(is)) => {
            let name = if path.is_empty() {
                "the parameter".into()
            } else {
                format!("`{path}`")
            };
            found.push(format!(
                "{name} was {was} and is {is}, so set it back in the config file or the program"
            ));
        }
        (None, Some(is)) => found.push(format!(
            "`{path}` did not exist and is {is}, so remove it, or mark it `#[serde(skip)]` if the \
             nodes need not agree on it"
        )),
        (Some(was), None) => found.push(format!("`{path}` was {was} and is gone, so put it back")),
        (None, None) => {}
    }
}
