//! Lists the symbols that a log can use, each as JSON with the comment of its declaration.

use quorate_drawing::terminal::WIDTH_MAX;
use quorate_drawing::text::wrap;
use quorate_prover::Specification;
use quorate_prover::conformance::comments;
use quorate_prover::toolkit::{Kind, NODE, SortId, Symbol, System};

use super::reader::sorts_of;
use crate::formatting::{enumeration, paragraph};

/// The column at which the comments begin.
const COMMENT_COLUMN: usize = 42;

pub(super) fn list(specification: &Specification, system: &System) -> Result<String, String> {
    let comments = comments(specification).map_err(|error| error.to_string())?;
    let symbols = |kind: Kind| {
        let all = system.vocabulary.symbols.iter().zip(&comments.symbols);
        let of_kind = all.filter(move |(symbol, _)| symbol.kind == kind);
        of_kind.map(|(symbol, comment)| entry(&shape(system, symbol), comment))
    };
    let quorums = system
        .quorums
        .iter()
        .zip(&comments.quorums)
        .map(|(quorum, comment)| {
            let cells = [
                placeholders(system, &quorum.parameters),
                vec!["COUNT".to_owned()],
            ]
            .concat();
            let has_default = quorum.name == "majority" && quorum.parameters.is_empty();
            let default = "more than half of the nodes, unless it is given";
            entry(
                &row(&quorum.name, &cells),
                if has_default { default } else { comment },
            )
        });
    let sorts = (0..)
        .zip(&comments.sorts)
        .map(|(id, comment)| sort_entry(system, id, comment));
    let sections = [
        (
            "The state of a node, for `state`",
            symbols(Kind::Local).collect::<String>(),
        ),
        (
            "The facts, for `hears` and `says`",
            symbols(Kind::Fact).collect(),
        ),
        (
            "Constants and quorums, for `given`",
            symbols(Kind::Immutable).chain(quorums).collect(),
        ),
        ("The values", sorts.collect()),
    ];
    let mut text = paragraph(&format!(
        "A log for {}.spec begins each run with a line such as \
         {{\"nodes\": [\"a\", \"b\", \"c\"]}}. Each step is a line with `node`, and with any of \
         the fields below.",
        specification.name()
    ));
    for (title, entries) in sections.iter().filter(|(_, entries)| !entries.is_empty()) {
        text += &format!("\n{title}:\n{entries}");
    }
    text += "\nEach relation begins as false and each function as 0";
    Ok(match comments.init.as_slice() {
        [] => text + ".\n",
        init => format!("{text}, except for:\n  {}\n", init.join("\n  ")),
    })
}

fn sort_entry(system: &System, id: SortId, comment: &str) -> String {
    let sort = &system.vocabulary.sorts[id];
    let values = match id {
        NODE => "one of the run's `nodes`".to_owned(),
        _ if sort.is_enumeration() => format!("one of the strings {}", enumeration(&sort.values)),
        _ if sort.is_ordered => "a whole number from 0 on, or a pair [round, node]".to_owned(),
        _ => "any JSON value".to_owned(),
    };
    let joint = if comment.is_empty() { "" } else { "; " };
    entry(
        &sort.name.to_uppercase(),
        &format!("{values}{joint}{comment}"),
    )
}

fn entry(shape: &str, comment: &str) -> String {
    if comment.is_empty() {
        return format!("  {shape}\n");
    }
    let first = format!("{:COMMENT_COLUMN$}", format!("  {shape}  "));
    wrap(&first, &" ".repeat(COMMENT_COLUMN), comment, WIDTH_MAX)
}

fn placeholders(system: &System, sorts: &[SortId]) -> Vec<String> {
    let names = sorts
        .iter()
        .map(|sort| &system.vocabulary.sorts[*sort].name);
    names.map(|name| name.to_uppercase()).collect()
}

fn row(name: &str, cells: &[String]) -> String {
    let cells: String = cells.iter().map(|cell| format!(", {cell}")).collect();
    format!("[\"{name}\"{cells}]")
}

/// The JSON for a symbol, with the names of sorts in place of values.
fn shape(system: &System, symbol: &Symbol) -> String {
    let cells = placeholders(system, &sorts_of(symbol));
    let value = match cells.as_slice() {
        _ if symbol.kind != Kind::Local => return row(&symbol.name, &cells),
        [] => "true or false".to_owned(),
        [result] if symbol.is_function => result.clone(),
        [value] => format!("[{value}, ...]"),
        _ => format!("[[{}], ...]", cells.join(", ")),
    };
    format!("\"{}\": {value}", symbol.name)
}
