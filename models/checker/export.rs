//! A registry as JSON, from which `quorate-atlas` makes pages.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde::Serialize;

use crate::check::{Check, Depth, Expected, Protocol, Settings};
use crate::counterexample::{Counterexample, Named};
use crate::engine::ignore_progress;
use crate::random_walk::Walked;

/// The JSON Schema of everything that the command line prints as JSON.
pub const SCHEMA: &str = include_str!("schema.json");

#[derive(Serialize)]
pub(crate) struct Listed {
    name: &'static str,
    summary: &'static str,
    worlds: Vec<ListedWorld>,
    mutants: Vec<ListedWorld>,
}

#[derive(Serialize)]
struct ListedWorld {
    name: String,
    summary: String,
    nodes: usize,
    clients: Vec<Vec<String>>,
    crashes: u32,
    cuts: u32,
    byzantine: usize,
    properties: Vec<Named>,
    deep: bool,
    expected: Expected,
}

impl Listed {
    pub(crate) fn new(protocol: &Protocol) -> Self {
        let list = |checks: &[Check]| checks.iter().map(ListedWorld::new).collect();
        Self {
            name: protocol.name,
            summary: protocol.summary,
            worlds: list(&protocol.worlds),
            mutants: list(&protocol.mutants),
        }
    }
}

impl ListedWorld {
    fn new(check: &Check) -> Self {
        let world = check.world();
        let print = |calls: &Vec<_>| calls.iter().map(|call| format!("{call:?}")).collect();
        Self {
            nodes: world.len(),
            clients: world.scripts.iter().map(print).collect(),
            crashes: world.faults.crashes,
            cuts: world.faults.cut_budget,
            byzantine: world.faults.byzantine.len(),
            properties: world.properties().iter().map(Named::new).collect(),
            deep: check.depth == Depth::Deep,
            expected: check.expected,
            name: world.name,
            summary: world.summary,
        }
    }
}

#[derive(Serialize)]
pub(crate) struct WalkReport {
    protocol: &'static str,
    world: String,
    seed: u64,
    walks: usize,
    steps: usize,
    unreached: Vec<&'static str>,
    counterexample: Option<Counterexample>,
}

impl WalkReport {
    pub(crate) fn new(protocol: &'static str, check: &Check, seed: u64, found: &Walked) -> Self {
        let world = check.world();
        let unreached = found.reached.iter().filter(|(_, reached)| !reached);
        Self {
            protocol,
            seed,
            walks: found.walks,
            steps: found.steps,
            unreached: unreached.map(|(property, _)| *property).collect(),
            counterexample: found.violated.as_ref().and_then(|(property, path)| {
                Counterexample::new(protocol, &world, property, path, crate::trace::Source::Walk)
            }),
            world: world.name,
        }
    }
}

/// Writes `schema.json`, `list.json` and each counterexample as `PROTOCOL/WORLD.json` into `out`. A trace that is
/// `kept` as `PROTOCOL/WORLD.txt` is replayed; other mutants, and worlds without pinned counts, are searched.
///
/// # Errors
///
/// If `out` holds anything but an earlier export, a file cannot be written, or a mutant is not caught as expected.
pub fn export(registry: &[Protocol], kept: Option<&Path>, out: &Path) -> Result<(), String> {
    let is_used = fs::read_dir(out.join(".")).is_ok_and(|mut files| files.next().is_some());
    if is_used && !(out.join("list.json").exists() && out.join("schema.json").exists()) {
        let out = out.display();
        return Err(format!(
            "{out} holds other files: name a new or empty folder"
        ));
    }
    let list: Vec<Listed> = registry.iter().map(Listed::new).collect();
    write(&out.join("schema.json"), SCHEMA)?;
    write(&out.join("list.json"), &json(&list))?;
    for protocol in registry {
        for check in protocol.checks() {
            let name = format!("{}/{}", file_name(protocol.name), file_name(&check.name()));
            let text =
                kept.and_then(|kept| fs::read_to_string(kept.join(format!("{name}.txt"))).ok());
            let file = out.join(format!("{name}.json"));
            match find(protocol.name, check, text)? {
                Some(found) => write(&file, &json(&found))?,
                // The bug that an earlier export showed may be fixed by now.
                None => _ = fs::remove_file(file),
            }
        }
    }
    Ok(())
}

fn file_name(name: &str) -> String {
    name.replace(
        |letter: char| !letter.is_alphanumeric() && letter != '_',
        "-",
    )
}

fn find(
    protocol: &str,
    check: &Check,
    kept: Option<String>,
) -> Result<Option<Counterexample>, String> {
    let replayed = match check.expected {
        Expected::Holds { .. } => return Ok(None),
        Expected::Unpinned => None,
        Expected::Violates { property, .. } => {
            kept.and_then(|text| Counterexample::replay(protocol, &check.world(), property, &text))
        }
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
        Some(mismatch) => Err(format!("{protocol}/{}: {mismatch}", report.world)),
        None => Ok(report.counterexample),
    }
}

/// A value as JSON.
pub fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("keys are strings")
}

fn write(file: &Path, text: &str) -> Result<(), String> {
    (file.parent().map_or(Ok(()), fs::create_dir_all))
        .and_then(|()| fs::write(file, text))
        .map_err(|error| format!("cannot write {}: {error}", file.display()))
}

/// Runs `quorate-atlas` by this command.
///
/// # Errors
///
/// If it cannot be started, or fails.
pub fn render(command: &mut Command) -> Result<(), String> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err("the JSON is written, the pages are not".to_owned()),
        Err(error) => Err(format!(
            "cannot run {command:?}: {error}; in a clone of quorate, `cargo install --path models/atlas` installs it"
        )),
    }
}
