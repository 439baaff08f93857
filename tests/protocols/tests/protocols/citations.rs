//! The documents and comments against the registry: what they cite exists, and they name each
//! property.

use std::fs;

use quorate_checker::check::{Check, Depth, Expected, Suite};
use quorate_workspace_tests::repository::{all_sources, files, root, sources};

/// A protocol's page in the book, which must name the command that prints the bounds. If the page
/// leaves its properties to that command too, the names of those that models check are appended.
fn guarantees_in_book(protocol: &Suite) -> String {
    let path = format!("src/book/protocols/{}.md", protocol.name);
    let mut page = fs::read_to_string(root().join(&path)).expect(&path);
    let command = format!(" list {} --details`", protocol.name);
    assert!(page.contains(&command), "{path} does not name `list`");
    if page.contains("[The properties](") {
        let checks = protocol.models.iter();
        for check in checks.filter(|check| check.depth == Depth::Default) {
            for property in check.model().properties() {
                page.extend(["*", property.name, "*\n"]);
            }
        }
    }
    page
}

#[test]
fn every_protocol_page_says_what_it_guarantees() {
    let headings = [
        "**Source.**",
        "**Guarantees.**",
        "**Assumes.**",
        "**Leaves out.**",
    ];
    let sources = [sources("src/protocols/src"), sources("src/papers")].concat();
    for protocol in quorate_models::registry() {
        let file = match protocol.name {
            name if name.ends_with("_paper") => {
                format!("papers/src/{}.rs", name.replace("_paper", ""))
            }
            name @ ("cap_store" | "strong_store") => format!("papers/src/{name}.rs"),
            "two_phase_commit" => "two_phase_commit.rs".to_owned(),
            name => format!("{name}.rs"),
        };
        let found = sources.iter().find(|(path, _)| path.ends_with(&file));
        let (_, page) = found.expect("each protocol has its page");
        let lines = page
            .lines()
            .map(|line| line.trim_start_matches("//!").trim());
        let page = lines.collect::<Vec<_>>().join(" ");
        // The gallery takes the protocol's title from this first heading.
        assert!(page.starts_with("# "), "{} has no title", protocol.name);
        for heading in headings {
            assert!(page.contains(heading), "{} has no {heading}", protocol.name);
        }
        // Each property that a seeded bug violates is guaranteed here, or in the book.
        let page = page + &guarantees_in_book(&protocol);
        for bug in &protocol.bugs {
            if let Expected::Violates { property, .. } = bug.expected {
                let words = format!("*{property}*");
                assert!(
                    page.contains(&words),
                    "{}'s page lacks {words}",
                    protocol.name
                );
            }
        }
    }
}

#[test]
fn the_readme_links_to_every_protocol() {
    let readme = fs::read_to_string(root().join("README.md")).expect("the README can be read");
    for protocol in quorate_models::registry() {
        let link = format!("(src/book/protocols/{}.md)", protocol.name);
        assert!(readme.contains(&link), "README.md lacks {link}");
    }
}

#[test]
fn cited_models_and_bugs_exist() {
    let mut texts = all_sources();
    texts.extend(files("src/book", "md"));
    let readme = root().join("README.md");
    let text = fs::read_to_string(&readme).expect("the README can be read");
    texts.push((readme, text));
    for protocol in quorate_models::registry() {
        let names: Vec<String> = protocol.checks().map(Check::name).collect();
        for (path, text) in &texts {
            for rest in text.split(&format!("`{}/", protocol.name)).skip(1) {
                let name = rest.split('`').next().unwrap_or_default();
                // Paths, patterns, and versions of formats such as `register/1`, are no citations.
                let is_other =
                    !name.starts_with(char::is_alphabetic) || name.contains(['.', '/', '*']);
                let exists = is_other || names.iter().any(|known| known == name);
                assert!(exists, "{} cites {}/{name}", path.display(), protocol.name);
            }
        }
    }
}

#[test]
fn every_counter_names_tests_that_exist() {
    let list = fs::read_to_string(root().join("src/book/internals/counters.md")).expect("the list");
    let code: String = [sources("tests"), sources("src")]
        .concat()
        .iter()
        .map(|(_, text)| text.to_lowercase())
        .collect();
    let registry = quorate_models::registry();
    for last_column in list.lines().filter_map(|line| line.rsplit('|').nth(1)) {
        for name in last_column.split('`').skip(1).step_by(2) {
            let exists = match name.split_once("::") {
                Some((protocol, model)) => registry.iter().any(|entry| {
                    entry.name == protocol && entry.checks().any(|check| check.name() == model)
                }),
                None => code.contains(name),
            };
            assert!(exists, "counters.md names {name}");
        }
    }
}
