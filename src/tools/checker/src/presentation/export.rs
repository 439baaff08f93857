//! Exports a list of protocols, with their models and counterexamples, as JSON, from which
//! `quorate-gallery` generates its pages.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use quorate_drawing::Place;
use quorate_drawing::code::Function;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::Serialize;

use crate::Network;
use crate::check::{Check, Depth, Expected, Report, Settings, Suite};
use crate::engine::ignore_progress;
use crate::error::CheckError;
use crate::traces::counterexample::{Counterexample, describe, named};
use crate::traces::saved_trace;
use crate::traces::trace::Source;

/// The output of quorate's checker with `--format json`.
///
/// Calls, messages, timers, events and states are strings, as Rust's `Debug` prints them. Later
/// versions may add fields.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum Output {
    /// The output of `list`.
    List(Vec<Listed>),
    /// The output of `check`.
    Check(Vec<Report>),
    /// The output of `trace`.
    Trace(Box<Counterexample>),
}

/// The JSON Schema of everything that the command line prints as JSON. The descriptions are the doc
/// comments of the types.
pub fn schema() -> String {
    let generator = SchemaSettings::draft2020_12()
        .for_serialize()
        .into_generator();
    format!(
        "{:#}\n",
        generator.into_root_schema_for::<Output>().as_value()
    )
}

/// A protocol, with its models and its seeded bugs.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Listed {
    /// The name that commands take.
    name: &'static str,
    /// A description in one sentence.
    summary: &'static str,
    /// Further words by which people know the protocol, such as its abbreviation.
    keywords: Vec<&'static str>,
    /// The place in the source that declares the checks.
    declared_at: Place,
    /// The source file of the protocol's machine.
    source: &'static str,
    /// The models in which every property is expected to hold.
    models: Vec<ListedModel>,
    /// The seeded bugs.
    bugs: Vec<ListedModel>,
}

/// A finite model and its expected result. Nothing is searched to list it.
#[derive(Serialize, JsonSchema)]
struct ListedModel {
    /// The name, which is unique within the protocol.
    name: String,
    /// A description in one sentence, or empty.
    summary: String,
    /// The number of nodes. They are printed as n0, n1 and so on.
    nodes: usize,
    /// The calls of each client, in order.
    clients: Vec<Vec<String>>,
    /// The network, which decides what may happen to messages.
    network: Network,
    /// The capacity of a link, if the model declares one. On ordered links it counts messages. On a
    /// network that delivers at most once, it counts the copies of each distinct message.
    link_capacity: Option<u32>,
    /// The most crashes in a run.
    crashes: u32,
    /// The most partitions in a run. Messages can suffer the faults of `network` even without a
    /// partition.
    partitions: u32,
    /// The number of Byzantine nodes.
    byzantine: usize,
    /// Every bound of the model, each as a clause. Empty for a seeded bug, since a counterexample
    /// is a real run whatever the bounds.
    bounds: Vec<String>,
    /// True if a fixed beginning or withheld inputs leave fewer than 1,000 states: a script with a
    /// little branching.
    scenario: bool,
    /// The properties; for a seeded bug, only the one that it violates.
    properties: Vec<quorate_drawing::Property>,
    /// True if `check` skips the model unless it is named or `--deep` is given.
    deep: bool,
    /// The result that `check` expects.
    expected: Expected,
    /// For a seeded bug, the place in the source that declares it.
    declared_at: Option<Place>,
    /// For a seeded bug, the correct function that it changes, if it names one.
    changes: Option<Function>,
}

impl Listed {
    pub(crate) fn new(protocol: &Suite) -> Self {
        let listed = |check| ListedModel::new(protocol, check);
        Self {
            name: protocol.name,
            summary: protocol.summary,
            keywords: protocol.keywords.to_vec(),
            declared_at: protocol.declared_at.into(),
            source: protocol.source,
            models: protocol.models.iter().map(listed).collect(),
            bugs: protocol.bugs.iter().map(listed).collect(),
        }
    }
}

impl ListedModel {
    fn new(protocol: &Suite, check: &Check) -> Self {
        let model = check.model();
        let print = |calls: &Vec<_>| calls.iter().map(|call| format!("{call:?}")).collect();
        let properties = model.properties().iter();
        Self {
            nodes: model.len(),
            clients: model.scripts.iter().map(print).collect(),
            network: model.faults.network,
            link_capacity: model.faults.link_capacity,
            crashes: model.faults.crashes,
            partitions: model.faults.partition_budget,
            byzantine: model.faults.byzantine.len(),
            properties: properties.map(named).collect(),
            bounds: match check.expected {
                Expected::Unpinned | Expected::Holds(_) => model.bounds(),
                Expected::Violates { .. } => Vec::new(),
            },
            scenario: check.is_scenario(),
            deep: check.depth == Depth::Deep,
            expected: check.expected,
            declared_at: check.declared_at.map(Place::from),
            changes: protocol.function_changed_by(check),
            name: model.name().to_owned(),
            summary: model.summary().to_owned(),
        }
    }
}

/// The reason why the gallery (the static site of traces), or its JSON, was not written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The folder holds other files than those of an earlier export.
    #[error("{} holds other files: name a new or empty folder", .0.display())]
    FolderInUse(PathBuf),
    /// The folder with the stored traces of quorate's own protocols is missing.
    #[error(
        "the gallery needs quorate's sources and stored traces, but {} does not exist: \
         run `cargo model gallery` in a clone of quorate",
        .0.display()
    )]
    NoCheckout(PathBuf),
    /// A file could not be written.
    #[error("cannot write {}: {error}", file.display())]
    Write {
        /// The file that the export was creating.
        file: PathBuf,
        /// The error of the file system.
        error: io::Error,
    },
    /// The search for a counterexample ended without a verdict.
    #[error(transparent)]
    Check(#[from] CheckError),
    /// A seeded bug was not caught as its check expects.
    #[error("{check}: {mismatch}")]
    Mismatch {
        /// The name of the check, as `PROTOCOL/BUG`.
        check: String,
        /// The difference between the expected result and the actual one.
        mismatch: String,
    },
    /// The program that renders the pages could not be started.
    #[error(
        "cannot run {command}: {error}; in a clone of quorate, \
         `cargo install --path src/tools/drawing --features gallery` installs it"
    )]
    NoRenderer {
        /// The command line.
        command: String,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The program that renders the pages exited with a failure.
    #[error("the JSON is written, the pages are not")]
    RendererFailed,
}

/// Writes `schema.json`, `list.json` and each counterexample as `PROTOCOL/MODEL.json` into the
/// folder `out`. If the folder `kept` has a stored trace `PROTOCOL/MODEL.txt` for a seeded bug,
/// that trace is replayed. Other seeded bugs, and models whose checks record no counts yet, are
/// searched for a counterexample.
///
/// # Errors
///
/// If `out` holds anything but an earlier export, a file cannot be written, or a seeded bug is not
/// caught as expected.
pub fn export(registry: &[Suite], kept: Option<&Path>, out: &Path) -> Result<(), ExportError> {
    let is_used = fs::read_dir(out.join(".")).is_ok_and(|mut files| files.next().is_some());
    if is_used && !(out.join("list.json").exists() && out.join("schema.json").exists()) {
        return Err(ExportError::FolderInUse(out.to_owned()));
    }
    let list: Vec<Listed> = registry.iter().map(Listed::new).collect();
    write(&out.join("schema.json"), &schema())?;
    write(&out.join("list.json"), &json(&list))?;
    for protocol in registry {
        for check in protocol.checks() {
            let name = format!("{}/{}", file_name(protocol.name), file_name(&check.name()));
            let text =
                kept.and_then(|kept| quorate_text::read(kept.join(format!("{name}.txt"))).ok());
            let file = out.join(format!("{name}.json"));
            match find(protocol.name, check, text)? {
                Some(found) => write(&file, &json(&found))?,
                // Remove the counterexample of an earlier export, since that bug may have been
                // fixed.
                None => _ = fs::remove_file(file),
            }
        }
    }
    Ok(())
}

/// Replaces the characters of a name that do not belong into the name of a file.
pub(crate) fn file_name(name: &str) -> String {
    name.replace(
        |letter: char| !letter.is_alphanumeric() && letter != '_',
        "-",
    )
}

fn find(
    protocol: &str,
    check: &Check,
    kept: Option<String>,
) -> Result<Option<Counterexample>, ExportError> {
    let replayed = match check.expected {
        Expected::Holds { .. } => return Ok(None),
        Expected::Unpinned => None,
        Expected::Violates { property, .. } => kept.and_then(|text| {
            let model = check.model();
            let path = saved_trace::parse(protocol, &model, property, &text)?;
            Some(describe(
                protocol,
                &model,
                Some(property),
                &path,
                Source::Search,
            ))
        }),
    };
    if replayed.is_some() {
        return Ok(replayed);
    }
    eprintln!("searching {protocol}/{}: no kept trace fits", check.name());
    let report = check.run(protocol, &Settings::default(), &mut ignore_progress)?;
    match report
        .mismatch
        .filter(|_| check.expected != Expected::Unpinned)
    {
        Some(mismatch) => Err(ExportError::Mismatch {
            check: format!("{protocol}/{}", report.model),
            mismatch,
        }),
        None => Ok(report.counterexample),
    }
}

/// Serializes a value as compact JSON.
pub fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("keys are strings")
}

fn write(file: &Path, text: &str) -> Result<(), ExportError> {
    file.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(file, text))
        .map_err(|error| ExportError::Write {
            file: file.to_owned(),
            error,
        })
}

/// Runs `command`, which starts `quorate-gallery`, and waits for it to finish.
///
/// # Errors
///
/// If the program cannot be started, or exits with a failure.
pub fn render(command: &mut Command) -> Result<(), ExportError> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err(ExportError::RendererFailed),
        Err(error) => Err(ExportError::NoRenderer {
            command: format!("{command:?}"),
            error,
        }),
    }
}
