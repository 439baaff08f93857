//! The command `list`: the protocols, or the properties, models and seeded bugs of one. It reads
//! their declarations, and searches nothing.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_drawing::terminal::{Column, Table, fit, labelled, width};
use quorate_drawing::text::wrap;
use quorate_text::outln;
use quorate_text::output::print;

use crate::check::{Check, Depth, Expected, Size, Suite};
use crate::cli::arguments::Format;
use crate::cli::printing::{
    SUBSUMPTION_NOTE, name_column, print_wrapped, size_in_words, states_cell, states_column,
};
use crate::cli::program;
use crate::cli::results::bound_columns::{BoundColumns, bounds_of};
use crate::cli::selection::{chosen, find, find_check};
use crate::presentation::export::{Listed, file_name, json};
use crate::property::Kind;
use crate::traces::origin::quoted;

/// The indentation of the lines below a name.
const DETAIL: &str = "      ";
/// The width at which the name of a property is wrapped in its column.
const PROPERTY_WIDTH: usize = 45;
/// A protocol whose tables would have more lines gets only lists of names.
const TABLE_LINES_MAX: usize = 90;

/// `traces` is the folder of the [stored counterexamples](super::Extras::traces).
pub(super) fn list(
    registry: &[Suite],
    protocol: Option<&str>,
    format: Format,
    has_details: bool,
    traces: Option<&Path>,
) -> Result<ExitCode, String> {
    let (protocols, check) = match protocol.and_then(|name| name.split_once('/')) {
        Some((protocol, check)) => {
            let protocol = find(registry, protocol)?;
            (vec![protocol], Some(find_check(protocol, check)?))
        }
        None => (chosen(registry, protocol)?, None),
    };
    if format == Format::Json {
        let listed: Vec<Listed> = protocols.into_iter().map(Listed::new).collect();
        outln!("{}", json(&listed));
    } else if let Some(check) = check {
        describe(check);
    } else if let [protocol] = protocols[..] {
        print_wrapped("", &protocol.title());
        if has_details {
            describe_properties(protocol);
            describe_checks(protocol);
        } else {
            let tables = [
                property_table(protocol),
                model_table(protocol, Depth::Default),
                model_table(protocol, Depth::Deep),
                bug_table(protocol),
            ]
            .concat();
            if tables.lines().count() <= TABLE_LINES_MAX {
                print(tables);
            } else {
                print_names(protocol);
            }
            let advice = format!(
                "`list {}/NAME` describes one model or seeded bug, and --details describes all.",
                protocol.name
            );
            outln!("\n{}", fit(&advice));
        }
        print_next_commands(protocol, traces);
    } else {
        let names = protocols.iter().map(|protocol| protocol.name);
        let table = Table::new([
            Column::left("protocol").fitting(names),
            Column::left("description"),
        ]);
        print(table.header());
        for protocol in protocols {
            print(table.row(&[protocol.name, protocol.summary]));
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

/// The safety properties and the liveness properties of a protocol, by their names.
fn properties(protocol: &Suite) -> [(&'static str, BTreeMap<&'static str, ListedProperty>); 2] {
    let mut safety: BTreeMap<&str, ListedProperty> = BTreeMap::new();
    let mut liveness = BTreeMap::new();
    for check in protocol.checks() {
        let model = check.model();
        for property in model.properties() {
            let of_kind = match property.kind {
                Kind::Always => &mut safety,
                Kind::Recovers { .. } | Kind::Eventually => &mut liveness,
                // Such a property tests the model, and guarantees nothing about the protocol.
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
    [("Safety", safety), ("Liveness", liveness)]
}

/// Prints the names of a protocol's properties, and of its smaller models and seeded bugs.
fn print_names(protocol: &Suite) {
    outln!();
    let print_list = |title: &str, names: Vec<String>| {
        if !names.is_empty() {
            print(wrap(title, "  ", &names.join(", "), width()));
        }
    };
    for (kind, properties) in properties(protocol) {
        let names = properties.keys().map(|name| format!("{name:?}"));
        print_list(&format!("{kind}: "), names.collect());
    }
    let is_large = |check: &&Check| check.is_long || check.depth == Depth::Deep;
    for (title, checks) in [
        ("Models: ", &protocol.models),
        ("Seeded bugs: ", &protocol.bugs),
    ] {
        let (large, small): (Vec<&Check>, _) = checks.iter().partition(is_large);
        let mut names: Vec<String> = small.into_iter().map(Check::name).collect();
        names.extend((!large.is_empty()).then(|| format!("and {} larger ones", large.len())));
        print_list(title, names);
    }
}

fn property_table(protocol: &Suite) -> String {
    let mut rows = Vec::new();
    for (kind, properties) in properties(protocol) {
        for (name, listed) in properties {
            rows.push([
                wrap("", "  ", name, PROPERTY_WIDTH),
                kind.to_lowercase(),
                listed.models.to_string(),
                listed.bugs.join(", "),
            ]);
        }
    }
    let table = Table::new([
        Column::left("property").fitting(rows.iter().map(|[name, ..]| name)),
        Column::left("kind").fitting(["liveness"]),
        Column::right("models"),
        Column::left("seeded bugs that violate it"),
    ]);
    let rows: String = rows.iter().map(|row| table.row(row)).collect();
    format!("\n{}{rows}", table.header())
}

fn model_table(protocol: &Suite, depth: Depth) -> String {
    let all = protocol.models.iter();
    let checks: Vec<&Check> = all.filter(|check| check.depth == depth).collect();
    if checks.is_empty() {
        return String::new();
    }
    let rows = checks.iter().map(|check| bounds_of(&check.model()));
    let bounds = BoundColumns::new(rows.collect());
    let names = checks.iter().map(|check| check.name());
    let first_columns = match depth {
        Depth::Default => [name_column("model", names), states_column(&checks)],
        Depth::Deep => [name_column("deep model", names), Column::right("")],
    };
    let table = Table::new(first_columns.into_iter().chain(bounds.columns()));
    let mut text = format!("\n{}", table.header());
    let mut has_subsumed = false;
    for (index, check) in checks.iter().enumerate() {
        let states = match (check.expected, depth) {
            (Expected::Holds(size), Depth::Default) => {
                let is_subsumed = matches!(size, Size::Subsumed(_));
                has_subsumed |= is_subsumed;
                states_cell(size.states(), is_subsumed)
            }
            // Ordinary test runs do not confirm the size of a deep model.
            _ => String::new(),
        };
        let mut cells = vec![check.name(), states];
        cells.extend(bounds.cells(index));
        text += &table.row(&cells);
    }
    text += &format!("\n{}", bounds.legend());
    if has_subsumed {
        text += &labelled("", SUBSUMPTION_NOTE);
    }
    let scenarios = checks.iter().filter(|check| check.is_scenario());
    let scenarios: Vec<String> = scenarios.map(|check| check.name()).collect();
    if depth == Depth::Deep {
        text += &labelled("", "A deep model is checked only by name, or with --deep.");
    } else if !scenarios.is_empty() {
        text += &labelled(
            "scenarios (scripts with few choices): ",
            &scenarios.join(", "),
        );
    }
    text
}

/// The name of a seeded bug, with a remark if it is checked only on request.
fn bug_name(bug: &Check) -> String {
    match bug.depth {
        Depth::Default => bug.name(),
        Depth::Deep => format!("{} (deep)", bug.name()),
    }
}

fn bug_table(protocol: &Suite) -> String {
    if protocol.bugs.is_empty() {
        return String::new();
    }
    let table = Table::new([
        name_column("seeded bug", protocol.bugs.iter().map(bug_name)),
        Column::right("steps"),
        Column::left("description"),
    ]);
    let mut text = format!("\n{}", table.header());
    for bug in &protocol.bugs {
        let steps = match bug.expected {
            Expected::Violates { steps, .. } => steps.map(|steps| steps.to_string()),
            Expected::Unpinned | Expected::Holds(_) => None,
        };
        let cells = [bug_name(bug), steps.unwrap_or_default(), bug.summary()];
        text += &table.row(&cells);
    }
    text
}

fn describe_properties(protocol: &Suite) {
    for (kind, properties) in properties(protocol) {
        if !properties.is_empty() {
            outln!("\n{kind} properties");
        }
        for (name, listed) in properties {
            print_entry(name, &[listed.meaning, &listed.evidence()]);
        }
    }
}

fn describe_checks(protocol: &Suite) {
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
        ("Scenarios: scripts with few choices", scenarios),
        ("Deep models: checked only by name, or with --deep", deep),
        ("Seeded bugs", protocol.bugs.iter().collect()),
    ] {
        if !checks.is_empty() {
            outln!("\n{title}");
        }
        checks.into_iter().for_each(describe);
    }
}

/// Describes a model with its bounds, or a seeded bug with the property that it violates.
fn describe(check: &Check) {
    let model = check.model();
    let name = match (check.expected, check.depth) {
        (Expected::Violates { property, steps }, _) => {
            let length = match steps {
                None => String::new(),
                Some(0) => " from the initial state".to_owned(),
                Some(1) => " in 1 step".to_owned(),
                Some(count) => format!(" in {count} steps"),
            };
            let violation = format!("Violates \"{property}\"{length}.");
            return print_entry(&bug_name(check), &[model.summary(), &violation]);
        }
        (Expected::Holds(size), Depth::Default) => {
            format!("{} ({})", model.name(), size_in_words(size))
        }
        // Ordinary test runs do not confirm the size of a deep model.
        _ => model.name().to_owned(),
    };
    print_entry(&name, &[model.summary()]);
    for bound in model.bounds() {
        print_wrapped(&format!("{DETAIL}- "), &bound);
    }
}

/// Says how to see the counterexample of the first seeded bug.
fn print_next_commands(protocol: &Suite, traces: Option<&Path>) {
    let Some(first) = protocol.bugs.first() else {
        return;
    };
    let example = first.name();
    let stored = traces.and_then(|folder| stored_trace(folder, protocol.name, &example));
    let target = if let Some(file) = stored {
        outln!("\nTo print the stored counterexample of a seeded bug, or to step through it:");
        quoted(&file.to_string_lossy())
    } else {
        outln!("\nTo find the counterexample of a seeded bug, and print it or step through it:");
        format!("{} {}", quoted(protocol.name), quoted(&example))
    };
    for command in ["trace", "explore"] {
        outln!("  {} {command} {target}", program());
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
