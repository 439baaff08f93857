//! The book's tables of claims and of specifications, and the properties on a protocol's page.

use std::fmt::Write as _;
use std::path::PathBuf;

use quorate_checker::check::Suite;
use quorate_models::specifications;
use quorate_prover::Specification;
use quorate_prover::cli::BuiltIn;
use quorate_workspace_tests::registry::default_models;
use quorate_workspace_tests::registry::rows::{ROWS, Row};
use quorate_workspace_tests::repository::root;

/// The specifications that the book shows on the page of another.
const SHARED_PAGES: [(&str, &str); 7] = [
    ("raft-members", "raft.md"),
    ("raft-linearizable", "linearizable.md"),
    ("raft-reads", "raft.md#reads"),
    ("raft-messages", "raft.md#raft-by-its-messages"),
    ("pbft-reads", "pbft.md#reads"),
    ("pbft-linearizable", "linearizable.md"),
    ("ring-change", "database.md#a-change-of-the-ring"),
];

/// The limits of a specification that the names of its properties do not show.
const LIMITS: [(&str, &str); 5] = [
    ("split-brain", "under its timing"),
    ("raft", "with fixed voters"),
    ("raft-reads", "with fixed voters"),
    ("quorums", "with strict quorums and fixed replicas"),
    (
        "database",
        "for a key that only transactions write, with fixed replicas",
    ),
];

/// The protocols of which only a part is checked against a specification.
const PARTS: [(&str, &str); 2] = [
    ("cap_store", "in consistent mode"),
    ("split_brain", "with fixed members"),
];

fn look_up(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table.iter().find(|row| row.0 == name).map(|row| row.1)
}

/// The page of the book's folder `proofs` that shows a specification, if one does. Otherwise the
/// pages of its protocols quote its properties.
fn own_page(name: &str) -> Option<String> {
    let shared = look_up(&SHARED_PAGES, name).map(str::to_owned);
    let page = format!("{name}.md");
    let exists = root().join("src/book/proofs").join(&page).exists();
    shared.or(exists.then_some(page))
}

/// The ways from a document to two folders of the book.
struct Folders {
    proofs: &'static str,
    protocols: &'static str,
}

const FROM_PROTOCOLS: Folders = Folders {
    proofs: "../proofs/",
    protocols: "",
};

const FROM_PROOFS: Folders = Folders {
    proofs: "",
    protocols: "../protocols/",
};

/// The address of a specification's page, or else of its properties on the page of `protocol`.
fn address(specification: &str, protocol: &str, folders: &Folders) -> String {
    match own_page(specification) {
        Some(page) => format!("{}{page}", folders.proofs),
        None => format!("{}{protocol}.md#proved-properties", folders.protocols),
    }
}

/// The specifications that a protocol refines.
fn refined_by(protocol: &str) -> Vec<BuiltIn> {
    let mut refined = specifications();
    refined.retain(|built_in| built_in.protocols.contains(&protocol));
    refined
}

/// True if the protocol's page has the [`quoted_properties`].
pub(super) fn quotes_properties(protocol: &str) -> bool {
    let refined = refined_by(protocol);
    refined
        .iter()
        .any(|built_in| own_page(built_in.specification.name()).is_none())
}

/// The properties of those specifications of a protocol that have no page of their own. Each
/// paragraph with a `safety` line is quoted whole, so that the properties come with their comments.
pub(super) fn quoted_properties(protocol: &str) -> String {
    let mut text = String::new();
    for built_in in refined_by(protocol) {
        let specification = built_in.specification;
        if own_page(specification.name()).is_some() {
            continue;
        }
        let name = format!("{}.spec", specification.name());
        let file = format!("models/specs/{name}");
        let has_property =
            |paragraph: &&str| paragraph.lines().any(|line| line.starts_with("safety "));
        let paragraphs = specification.text().trim_end().split("\n\n");
        let quoted: Vec<&str> = paragraphs.filter(has_property).collect();
        if !text.is_empty() {
            text.push('\n');
        }
        let _ = writeln!(
            text,
            "[{name}](../../../{file})\n\
             is [proved](../proofs/README.md) to keep these properties, for any size:\n\n\
             ```text\n{}\n```",
            quoted.join("\n\n")
        );
    }
    text
}

/// The names of the `safety` lines of a specification, as words. No document can then claim a
/// property that is not proved.
fn properties(specification: &Specification) -> Result<String, String> {
    let names = specification
        .properties()
        .map_err(|error| error.to_string())?;
    let words = names.join(", ").replace('_', " ");
    Ok(match look_up(&LIMITS, specification.name()) {
        Some(limit) => format!("{words} ({limit})"),
        None => words,
    })
}

/// The book's table: for each specification its properties, and the protocols that refine it.
pub(super) fn proved() -> Result<String, String> {
    let mut text = String::from(
        "| specification | proved for any size | the code that is checked against it |\n\
         |---|---|---|\n",
    );
    for built_in in specifications() {
        let protocols = built_in
            .protocols
            .iter()
            .map(|name| match look_up(&PARTS, name) {
                Some(part) => format!("`{name}` {part}"),
                None => format!("`{name}`"),
            });
        let mut code: Vec<String> = protocols.collect();
        if code.is_empty() {
            code.push("any Raft, by `conform`".to_owned());
        }
        let first = built_in.protocols.first().copied().unwrap_or_default();
        let _ = writeln!(
            text,
            "| [`{}`]({}) | {} | {} |",
            built_in.specification.name(),
            address(built_in.specification.name(), first, &FROM_PROOFS),
            properties(built_in.specification)?,
            code.join(", ")
        );
    }
    Ok(text)
}

/// The cell with the theorems of a row, each as a link to its specification.
fn theorems(row: &Row) -> String {
    if row.proved.is_empty() {
        return "(no proof)".to_owned();
    }
    let mut links = Vec::new();
    for theorem in row.proved {
        let address = address(theorem.specification, row.protocol, &FROM_PROTOCOLS);
        links.push(format!("[{}]({address})", theorem.words));
    }
    links.join("; ")
}

/// The file that implements a protocol, relative to the root of the repository.
fn source(protocol: &str) -> Option<PathBuf> {
    let file = match (protocol, protocol.strip_suffix("_paper")) {
        (_, Some(name)) | (name @ ("cap_store" | "strong_store"), None) => {
            return Some(format!("src/papers/src/{name}.rs").into());
        }
        ("membership", None) => return Some("src/protocols/src/membership.rs".into()),
        (name, None) => format!("{name}.rs"),
    };
    let families = root().join("src/protocols/src").read_dir().ok()?.flatten();
    families
        .map(|family| family.file_name())
        .map(|family| PathBuf::from("src/protocols/src").join(family).join(&file))
        .find(|path| root().join(path).exists())
}

/// The table of claims: for each protocol its links, what is proved, what is only checked, and the
/// number of its models.
pub(super) fn claims(registry: &[Suite]) -> Result<String, String> {
    let mut text = String::from(
        "| protocol | proved for any size | only checked | models |\n|---|---|---|--:|\n",
    );
    for row in ROWS {
        let name = row.protocol;
        let protocol = registry
            .iter()
            .find(|suite| suite.name == name)
            .ok_or(format!("{name} is no protocol"))?;
        let source = source(name).ok_or(format!("{name} has no source"))?;
        let _ = writeln!(
            text,
            "| [{}]({name}.md) ([`{name}`](../../../{})) | {} | {} | {} |",
            row.title,
            source.display(),
            theorems(row),
            row.checked.words,
            default_models(protocol).len()
        );
    }
    Ok(text)
}
