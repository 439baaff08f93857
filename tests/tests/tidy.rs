//! The purity of the protocols, the layers of the crates, and the pages that mirror the source.
//!
//! These tests only read text. The rules that need the registry of models are in
//! `protocols/citations.rs`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_workspace_tests::repository::{all_sources, files, root, sources};

/// The lines that are code, without the unit tests at the foot of the file.
fn code(text: &str) -> impl Iterator<Item = &str> {
    let end = text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len());
    text[..end]
        .lines()
        .map(str::trim_start)
        .filter(|line| !line.starts_with("//"))
}

/// The sources of what is pure.
fn pure() -> Vec<(PathBuf, String)> {
    let mut all = ["src/machine", "src/papers", "src/protocols"]
        .map(sources)
        .concat();
    all.retain(|(path, _)| !is_in_a_suite(path));
    all
}

fn is_in_a_suite(path: &Path) -> bool {
    let within = path.strip_prefix(root()).expect("it was found there");
    within.iter().any(|folder| folder == "tests")
}

/// The sources of the libraries and the programs, without their suites of tests.
fn without_suites() -> Vec<(PathBuf, String)> {
    let mut all = ["src", "models"].map(sources).concat();
    all.retain(|(path, _)| !is_in_a_suite(path));
    all
}

#[test]
fn protocols_name_no_std_no_float_and_no_hash_map() {
    let banned = [
        "std::",
        "f32",
        "f64",
        "HashMap",
        "HashSet",
        "Instant",
        "SystemTime",
    ];
    for (path, text) in pure() {
        // A format must have serde's methods for floats, if only to refuse them.
        let is_for_serde = |line: &&str| {
            ["serialize_f", "visit_f", "i128 f32 f64"]
                .iter()
                .any(|method| line.contains(method))
        };
        for line in code(&text).filter(|line| !is_for_serde(line)) {
            let line = line.replace("no_std", "");
            let named = banned.iter().find(|word| line.contains(**word));
            assert_eq!(named, None, "{}: {line}", path.display());
        }
    }
}

#[test]
fn im_is_imported_by_one_module() {
    for (path, text) in sources("src").into_iter().chain(sources("models")) {
        let names_im = |line: &str| {
            let mut before = line
                .match_indices("im::")
                .map(|(at, _)| line[..at].chars().next_back());
            before.any(|last| !last.is_some_and(char::is_alphanumeric))
        };
        let is_collection = path.to_string_lossy().contains("machine/src/collections");
        let imports = code(&text).any(names_im);
        assert!(is_collection || !imports, "{} imports im", path.display());
    }
}

#[test]
fn no_library_gives_stateright_a_timeout() {
    // stateright calls a search done when its timeout has ended it.
    for (path, text) in without_suites() {
        let has_timeout =
            text.contains("stateright") && code(&text).any(|line| line.contains(".timeout("));
        assert!(!has_timeout, "{} sets a timeout", path.display());
    }
}

/// The items that only a macro's expansion names may be hidden, and begin with two underscores. So
/// may a `Deref`, by which rustdoc would show the methods of a tools' type on a users' page.
#[test]
fn tools_hide_no_public_item() {
    for (path, text) in ["src/tools", "models"].map(sources).concat() {
        let mut lines = code(&text);
        while lines.any(|line| line.contains("doc(hidden)")) {
            let item = lines
                .find(|line| !line.starts_with('#'))
                .unwrap_or_default();
            assert!(
                item.contains(" __") || item.contains(" Deref for "),
                "{}: make `{item}` private, or export it from the crate's module `tooling`",
                path.display()
            );
        }
    }
}

/// The modules that a module names by `crate::` or `super::`, as paths without an extension.
fn imports(module: &Path, text: &str) -> Vec<PathBuf> {
    let is_root = |folder: &&Path| {
        ["lib.rs", "main.rs"]
            .iter()
            .any(|file| folder.join(file).exists())
    };
    let is_module = |path: &&Path| path.is_dir() || path.with_extension("rs").exists();
    let text = code(text).collect::<Vec<_>>().join(" ");
    // Such an import serves only a link in the documentation.
    let paths = text
        .replace("#[cfg(doc)] use crate::", "")
        .replace("super::", "../")
        .replace("::", "/");
    let words = paths.split(|letter: char| !letter.is_alphanumeric() && !"_./".contains(letter));
    let found = words.filter_map(|word| {
        let path = match (word.strip_prefix("crate/"), word.matches("../").count()) {
            (Some(rest), _) => module.ancestors().find(is_root)?.join(rest),
            (None, 0) => return None,
            (None, up) => module.ancestors().nth(up)?.join(word.replace("../", "")),
        };
        path.ancestors().find(is_module).map(Path::to_owned)
    });
    found.collect()
}

/// A module and its own submodules may use each other.
#[test]
fn no_files_import_each_other_in_a_circle() {
    let mut arrows = BTreeSet::new();
    for (path, text) in all_sources() {
        let mut from = path.with_extension("");
        if from.ends_with("mod") {
            from.pop();
        }
        let mut used = imports(&from, &text);
        used.retain(|to| !to.starts_with(&from) && !from.starts_with(to));
        arrows.extend(used.into_iter().map(|to| (from.clone(), to)));
    }
    assert!(arrows.len() > 500, "imports are found");
    let mut before = 0;
    while arrows.len() != before {
        before = arrows.len();
        let (users, used): (BTreeSet<_>, BTreeSet<_>) = arrows.iter().cloned().unzip();
        arrows.retain(|(from, to)| used.contains(from) && users.contains(to));
    }
    assert!(arrows.is_empty(), "move what these share: {arrows:#?}");
}

/// The position of a file or module among the `layers` of the crate in `folder`. The files that all
/// layers share have none, which orders them before every layer.
fn layer(folder: &str, layers: &[&str], path: &Path) -> Option<usize> {
    let within = path.strip_prefix(root().join(folder)).ok()?;
    let top = Path::new(within.iter().next()?).file_stem()?;
    layers.iter().position(|layer| top == *layer)
}

/// Requires that each file of a crate is in one of its `layers`, and imports from no later one.
/// Returns the number of imports from earlier layers, which shows that imports were found at all.
fn assert_layered(folder: &str, layers: &[&str]) -> usize {
    let mut downward = 0;
    for (path, text) in sources(folder) {
        let own = layer(folder, layers, &path);
        let file = path.display();
        assert!(
            own.is_some() || path.ends_with("src/lib.rs"),
            "move {file} into a layer"
        );
        // `imports` does not look into braces.
        for line in code(&text).filter(|line| line.contains("crate::{")) {
            let hides = layers.iter().any(|layer| line.contains(layer));
            assert!(!hides && line.ends_with(';'), "{file}: split `{line}`");
        }
        for used in imports(&path.with_extension(""), &text) {
            let other = layer(folder, layers, &used);
            assert!(other <= own, "{file} uses {}", used.display());
            downward += usize::from(other < own);
        }
    }
    downward
}

/// The `lib.rs` of each crate declares its modules from the bottom up.
#[test]
fn the_layers_of_the_checker_use_only_those_below() {
    for folder in ["src/tools/checker/src", "src/tools/checker-core/src"] {
        let text = fs::read_to_string(root().join(folder).join("lib.rs")).expect("it is a crate");
        let declared = |line| str::strip_prefix(str::trim_start_matches(line, "pub "), "mod ");
        let layers: Vec<&str> = text
            .lines()
            .filter_map(declared)
            .map(|name| name.trim_end_matches(';'))
            .collect();
        let downward = assert_layered(folder, &layers);
        assert!(downward > 30, "imports are found");
    }
}

#[test]
fn the_first_pages_quote_real_code() {
    let read = |path| fs::read_to_string(root().join(path)).expect("the file can be read");
    let claims = "src/book/protocols/claims.md";
    let specification = "models/specs/raft.spec";
    for (page, fence, source) in [
        (claims, "```rust\n", "src/papers/src/raft.rs"),
        (claims, "```text\n", specification),
        ("src/book/proofs/README.md", "```text\n", specification),
    ] {
        let text = read(page);
        assert!(text.contains(fence), "{page} no longer quotes {source}");
        for rest in text.split(fence).skip(1) {
            let block = rest.split("```").next().unwrap_or_default();
            assert!(read(source).contains(block), "{source} lacks {block}");
        }
    }
}

#[test]
fn each_class_of_the_chapter_is_in_the_table_of_systems_and_is_an_alias() {
    let read = |path| fs::read_to_string(root().join(path)).expect("the file can be read");
    let (chapter, table) = (
        read("src/book/protocols/textbook-chapter.md"),
        read("src/quorate/src/systems.md"),
    );
    let code: String = sources("src").into_iter().map(|(_, text)| text).collect();
    let aliases: String = code
        .lines()
        .filter(|line| line.contains("#[doc(alias"))
        .collect();
    let quoted = chapter.split('`').skip(1).step_by(2);
    for class in quoted.filter(|word| word.starts_with(char::is_uppercase)) {
        assert!(
            table.contains(&format!("`{class}`")),
            "src/quorate/src/systems.md lacks {class}"
        );
        assert!(
            aliases.contains(&format!("{class:?}")),
            "no type has the alias {class}"
        );
    }
}

#[test]
fn the_readme_of_each_top_folder_lists_its_folders_and_tools() {
    for top in ["src", "models", "tests"] {
        let folder = root().join(top);
        let readme = fs::read_to_string(folder.join("README.md")).expect("it has a README");
        let rows = readme.lines().filter_map(|line| line.strip_prefix("| ["));
        let names = rows.filter_map(|row| row.split(']').next());
        let mut listed: BTreeSet<PathBuf> = names.map(|name| folder.join(name)).collect();
        listed.retain(|path| !path.is_file());

        let present: BTreeSet<PathBuf> = [folder.clone(), folder.join("tools")]
            .iter()
            .flat_map(fs::read_dir)
            .flatten()
            .map(|entry| entry.expect("an entry can be read").path())
            .filter(|path| path.is_dir() && !path.ends_with("target"))
            .collect();

        let wrong: Vec<_> = listed.symmetric_difference(&present).collect();
        assert!(
            wrong.is_empty(),
            "add or remove rows of {top}/README.md: {wrong:#?}"
        );
    }
}

/// A target with `test = false` would silently never run its unit tests.
#[test]
fn packages_have_cargos_usual_layout() {
    for (path, text) in ["src", "models", "tests"]
        .map(|top| files(top, "toml"))
        .concat()
    {
        // `cargo fuzz` has conventions of its own.
        if !path.ends_with("Cargo.toml") || path.ends_with("fuzz/Cargo.toml") {
            continue;
        }
        for setting in ["\ntest = false", "autotests", "path = \"lib.rs\""] {
            assert!(!text.contains(setting), "{} has {setting}", path.display());
        }
    }
    // The tests of the layers find a module by its name.
    for (path, text) in all_sources() {
        let is_moved = text.lines().any(|line| line.starts_with("#[path"));
        assert!(!is_moved, "{} has `#[path]`", path.display());
    }
}

#[test]
fn nothing_in_src_depends_on_a_model() {
    for (path, text) in files("src", "toml") {
        assert!(
            !text.contains("-models"),
            "{} names a model",
            path.display()
        );
    }
}
