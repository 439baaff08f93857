//! The command `list`: the protocols, or the properties, models and seeded bugs of one. It reads
//! their declarations, and searches nothing.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::check::{Check, Depth, Expected, Suite};
use crate::cli::arguments::Format;
use crate::cli::printing::{print_wrapped, size_in_words};
use crate::cli::program;
use crate::cli::selection::chosen;
use crate::presentation::export::{Listed, file_name, json};
use crate::property::Kind;
use crate::traces::origin::quoted;

/// The indentation of the lines below a name.
const DETAIL: &str = "      ";

/// `traces` is the folder of the [stored counterexamples](super::Extras::traces).
pub(super) fn list(
    registry: &[Suite],
    protocol: Option<&str>,
    format: Format,
    traces: Option<&Path>,
) -> Result<ExitCode, String> {
    let protocols = chosen(registry, protocol)?;
    if format == Format::Json {
        let listed: Vec<Listed> = protocols.into_iter().map(Listed::new).collect();
        println!("{}", json(&listed));
    } else if let [protocol] = protocols[..] {
        print_wrapped("", &protocol.title());
        print_properties(protocol);
        print_models(protocol);
        print_bugs(protocol, traces);
    } else {
        for protocol in protocols {
            print_wrapped(&format!("{:15} ", protocol.name), protocol.summary);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a name, and below it each paragraph that is not empty.
fn print_entry(name: &str, paragraphs: &[&str]) {
    print_wrapped("  ", name);
    for paragraph in paragraphs.iter().filter(|text| !text.is_empty()) {
        print_wrapped(DETAIL, paragraph);
    }
}

/// A property, with the checks of one protocol that have it.
#[derive(Default)]
struct ListedProperty {
    meaning: &'static str,
    /// The number of models that check the property, without the deep ones.
    models: usize,
    /// The names of the seeded bugs that violate the property.
    bugs: Vec<String>,
}

impl ListedProperty {
    fn evidence(&self) -> String {
        let checked = match self.models {
            0 => "No model checks it by default.".to_owned(),
            1 => "Checked in 1 model.".to_owned(),
            count => format!("Checked in {count} models."),
        };
        if self.bugs.is_empty() {
            format!("{checked} It has no seeded bug.")
        } else {
            format!("{checked} Violated by {}.", self.bugs.join(", "))
        }
    }
}

fn print_properties(protocol: &Suite) {
    let mut safety: BTreeMap<&str, ListedProperty> = BTreeMap::new();
    let mut progress = BTreeMap::new();
    for check in protocol.checks() {
        let model = check.model();
        for property in model.properties() {
            let of_kind = match property.kind {
                Kind::Always => &mut safety,
                Kind::Recovers { .. } | Kind::Eventually => &mut progress,
                // Such a property tests the model, and promises nothing of the protocol.
                Kind::Sometimes => continue,
            };
            let listed = of_kind.entry(property.name).or_default();
            if listed.meaning.is_empty() {
                listed.meaning = property.meaning;
            }
            match (check.expected, check.depth) {
                // The model of a seeded bug has only the property that the bug violates.
                (Expected::Violates { .. }, _) => listed.bugs.push(model.name().to_owned()),
                (Expected::Unpinned | Expected::Holds(_), Depth::Default) => listed.models += 1,
                (Expected::Unpinned | Expected::Holds(_), Depth::Deep) => {}
            }
        }
    }
    for (kind, properties) in [("Safety", safety), ("Progress", progress)] {
        if !properties.is_empty() {
            println!("\n{kind} properties");
        }
        for (name, listed) in properties {
            print_entry(name, &[listed.meaning, &listed.evidence()]);
        }
    }
}

fn print_models(protocol: &Suite) {
    let mut models: Vec<&Check> = Vec::new();
    let mut scenarios = Vec::new();
    let mut deep = Vec::new();
    for check in &protocol.models {
        match check.depth {
            Depth::Default if check.is_scenario() => scenarios.push(check),
            Depth::Default => models.push(check),
            Depth::Deep => deep.push(check),
        }
    }
    for (title, checks) in [
        ("Models", models),
        ("Scenarios: scripts with a little branching", scenarios),
        ("Deep models: checked only by name, or with --deep", deep),
    ] {
        if !checks.is_empty() {
            println!("\n{title}");
        }
        for check in checks {
            let model = check.model();
            let name = match (check.expected, check.depth) {
                (Expected::Holds(size), Depth::Default) => {
                    format!("{} ({})", model.name(), size_in_words(size))
                }
                // Ordinary test runs do not confirm the size of a deep model.
                _ => model.name().to_owned(),
            };
            let bounds = format!("Bounds: {}.", model.bounds().join("; "));
            print_entry(&name, &[model.summary(), &bounds]);
        }
    }
}

fn print_bugs(protocol: &Suite, traces: Option<&Path>) {
    let Some(first) = protocol.bugs.first() else {
        return;
    };
    println!("\nSeeded bugs");
    for bug in &protocol.bugs {
        let Expected::Violates { property, steps } = bug.expected else {
            continue;
        };
        let length = match steps {
            None => String::new(),
            Some(0) => " from the initial state".to_owned(),
            Some(1) => " in 1 step".to_owned(),
            Some(count) => format!(" in {count} steps"),
        };
        let model = bug.model();
        let name = match bug.depth {
            Depth::Default => model.name().to_owned(),
            Depth::Deep => format!("{} (deep)", model.name()),
        };
        let violation = format!("Violates \"{property}\"{length}.");
        print_entry(&name, &[model.summary(), &violation]);
    }

    let example = first.name();
    let stored = traces.and_then(|folder| stored_trace(folder, protocol.name, &example));
    let target = if let Some(file) = stored {
        println!("\nTo print the stored counterexample of a seeded bug, or to step through it:");
        quoted(&file.to_string_lossy())
    } else {
        println!("\nTo find the counterexample of a seeded bug, and print it or step through it:");
        format!("{} {}", quoted(protocol.name), quoted(&example))
    };
    for command in ["trace", "explore"] {
        println!("  {} {command} {target}", program());
    }
}

/// The file of a seeded bug's counterexample, if it exists. The path is relative if the file is
/// below the current folder.
fn stored_trace(folder: &Path, protocol: &str, bug: &str) -> Option<PathBuf> {
    let file = folder
        .join(file_name(protocol))
        .join(file_name(bug) + ".txt")
        .canonicalize()
        .ok()?;
    let current = env::current_dir().unwrap_or_default();
    Some(file.strip_prefix(current).unwrap_or(&file).to_owned())
}
