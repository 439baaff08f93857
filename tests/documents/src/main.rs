//! `cargo documents`: writes the parts of the documents that repeat the source.
//!
//! Those are the tables of the models, the properties that a protocol's page quotes, and the copies
//! of [`headers`]. Each part stands between a comment that names this command and the next [`END`].
//! The command only prints facts. The suite `verify` of `cargo test` judges them.

mod headers;
mod overview;
mod refinement;
mod tables;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::process::ExitCode;

use clap::Parser;
use quorate_checker::check::Suite;
use quorate_checker::tooling::record;
use quorate_papers_models::counts::Table;
use quorate_workspace_tests::registry::{DEEP_RUNS, suites};
use quorate_workspace_tests::repository::root;
use similar::TextDiff;

const BEGIN_TABLE: &str = "<!-- the registry: cargo documents -->\n";
const BEGIN_PROPERTIES: &str = "<!-- the properties: cargo documents -->\n";
const END: &str = "<!-- end -->";

const PROTOCOLS_FOLDER: &str = "src/book/protocols";

/// Writes the tables and the copied headers of the documents.
#[derive(Parser)]
#[command(name = "cargo documents", bin_name = "cargo documents")]
struct Arguments {
    /// Writes nothing. Prints the differences, and exits with 1 if there are any.
    #[arg(long)]
    check: bool,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    // Without the counts, the registry would only warn, and the tables would be wrong.
    Table::read()?;
    let mut is_stale = false;
    for (page, text) in pages(&suites())? {
        let kept = read(&page)?;
        if kept == text {
            continue;
        }
        if arguments.check {
            print!("{}", difference(&page, &kept, &text));
            is_stale = true;
        } else {
            fs::write(root().join(&page), text).map_err(|error| format!("{page}: {error}"))?;
            println!("wrote {page}");
        }
    }
    if is_stale {
        return Err("the pages above are out of date: `cargo documents` writes them".into());
    }
    Ok(())
}

/// The text that each page with a generated part should have, by the page's path from the root.
fn pages(registry: &[Suite]) -> Result<BTreeMap<String, String>, Box<dyn Error>> {
    let mut pages = BTreeMap::new();
    for file in fs::read_dir(root().join(PROTOCOLS_FOLDER))? {
        let file = file?;
        if file.path().extension().is_some_and(|kind| kind == "md") {
            let page = format!("{PROTOCOLS_FOLDER}/{}", file.file_name().to_string_lossy());
            let text = headers::regenerate(&root(), &page, &read(&page)?)?;
            pages.insert(page, text);
        }
    }
    for protocol in registry {
        if overview::quotes_properties(protocol.name) {
            let page = format!("{PROTOCOLS_FOLDER}/{}.md", protocol.name);
            let properties = overview::quoted_properties(protocol.name);
            fill(&mut pages, &page, BEGIN_PROPERTIES, &properties)?;
        }
    }
    let runs =
        record::read(&root().join(DEEP_RUNS)).map_err(|error| format!("{DEEP_RUNS}: {error}"))?;
    for (page, table) in [
        (
            "src/book/concepts/deployed-settings.md",
            tables::raft_features(),
        ),
        (
            "src/book/concepts/partitions.md",
            tables::partitions(registry),
        ),
        (
            "src/book/proofs/seeded-bugs.md",
            refinement::tables(registry)?,
        ),
        ("src/book/proofs/specifications.md", overview::proved()?),
        ("src/book/protocols/claims.md", overview::claims(registry)?),
        ("src/book/protocols/textbook-chapter.md", tables::chapter()),
        ("src/book/protocols/counts.md", tables::summary(registry)),
        ("tests/deep/README.md", tables::deep(registry, &runs)),
    ] {
        fill(&mut pages, page, BEGIN_TABLE, &table)?;
    }
    Ok(pages)
}

/// Puts `part` between the line `begin` of a page and the next [`END`]. The page is read unless it
/// is already among `pages`.
fn fill(
    pages: &mut BTreeMap<String, String>,
    page: &str,
    begin: &str,
    part: &str,
) -> Result<(), String> {
    let text = pages.remove(page).map_or_else(|| read(page), Ok)?;
    let missing = || format!("{page} needs these two lines:\n{begin}{END}");
    let (before, rest) = text.split_once(begin).ok_or_else(missing)?;
    let (_, after) = rest.split_once(END).ok_or_else(missing)?;
    pages.insert(
        page.to_owned(),
        format!("{before}{begin}{part}{END}{after}"),
    );
    Ok(())
}

fn read(page: &str) -> Result<String, String> {
    fs::read_to_string(root().join(page)).map_err(|error| format!("{page}: {error}"))
}

fn difference(page: &str, kept: &str, generated: &str) -> String {
    let lines = TextDiff::from_lines(kept, generated);
    lines
        .unified_diff()
        .context_radius(1)
        .header(page, "generated")
        .to_string()
}
