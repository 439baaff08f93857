//! One build that contains every mutation of a sample, each behind a switch.
//!
//! A change of a protocol takes minutes to compile, because the models instantiate its generic
//! code. So the mutants are not compiled one by one. This is the method of *mutant schemata*
//! (Untch, Offutt and Harrold, ISSTA 1993).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::Hasher as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use siphasher::sip::SipHasher;

use crate::checks::Programs;
use crate::source::{Change, Mutation, Source};
use crate::subjects::files_under;

/// By the name of a mutation, the number of its switch.
type Numbers = BTreeMap<String, usize>;

/// By the name of a mutation, the bytes that its switch takes in a rewritten file.
type Places = Vec<(String, Range<usize>)>;

pub struct Switched {
    pub programs: Programs,
    pub numbers: Numbers,
}

/// Builds the programs in `folder`, with a switch for each of these mutations. All must compile.
pub fn build(folder: &Path, wanted: &BTreeSet<&str>) -> Result<Switched> {
    // The switches of the last build stay if they include the wanted ones. So a part of a sample,
    // such as one survivor, needs no build of its own.
    let file = folder.join("switches.txt");
    let last = fs::read_to_string(&file).unwrap_or_default();
    let mut names: BTreeSet<&str> = last.lines().collect();
    if names.is_superset(wanted) {
        // An edit of the protocols may have made one of the other mutations unviable.
        let mut viability = Viability::open(folder)?;
        if names.iter().any(|name| viability.of(name).is_none()) {
            viability.check(names.clone())?;
        }
        names.retain(|name| viability.of(name) == Some(true));
    } else {
        names.clone_from(wanted);
    }
    fs::write(file, names.iter().copied().collect::<Vec<_>>().join("\n"))?;
    let numbers = numbered(&names);
    let workspace = folder.join("workspace");
    write_workspace(&workspace, &numbers)?;

    eprintln!("Building the checks with {} switches.", numbers.len());
    let mut cargo = cargo_in(&workspace, &folder.join("target"));
    // Without `-p`, the dependencies have the features of `cargo test`. The intermediate files go
    // where that command has its own, so they and the checker are compiled only once for both.
    cargo.args(["build", "--bin", "check-world", "--bin", "servers"]);
    cargo.args(["--features", "quorate-models/check-world"]);
    cargo.args(["--test", "protocols"]);
    cargo.env("CARGO_BUILD_BUILD_DIR", crate::root().join("target"));
    // The crates with switches must not replace the real ones there. Cargo names a crate's files by
    // a hash of its settings and its dependencies, so one odd setting at the bottom is enough.
    let odd_setting = "profile.dev.package.quorate-values.codegen-units=255";
    cargo.args(["--config", odd_setting]);
    let (has_compiled, messages) = messages_of(&mut cargo)?;
    let errors = rendered(&messages);
    ensure!(has_compiled, "the checks do not compile:\n{errors}");
    let program = |kind: &str, name: &str| {
        let is_wanted =
            |it: &&Value| it["target"]["name"] == name && it["target"]["kind"][0] == kind;
        let mut artifacts = messages.iter().filter(is_wanted);
        let path = artifacts.find_map(|it| it["executable"].as_str());
        let path = path.with_context(|| format!("cargo has built no {kind} {name}"));
        path.map(PathBuf::from)
    };
    let programs = Programs {
        worlds: program("bin", "check-world")?,
        tests: program("test", "protocols")?,
        simulator: program("bin", "servers")?,
    };
    Ok(Switched { programs, numbers })
}

/// The knowledge of which mutations are *viable*, that is, compile. A file keeps it until the
/// protocols change.
pub struct Viability {
    folder: PathBuf,
    /// A hash of the protocols' files.
    digest: u64,
    known: BTreeMap<String, bool>,
}

impl Viability {
    pub fn open(folder: &Path) -> Result<Self> {
        let mut hasher = SipHasher::new();
        for file in files_under(&crate::protocols(), ".rs")? {
            hasher.write(&fs::read(crate::protocols().join(file))?);
        }
        let digest = hasher.finish();
        let kept = fs::read(folder.join("viable.json")).unwrap_or_default();
        let kept = serde_json::from_slice::<(u64, BTreeMap<String, bool>)>(&kept).ok();
        let kept = kept.filter(|(of, _)| *of == digest);
        Ok(Self {
            folder: folder.to_owned(),
            digest,
            known: kept.map(|(_, known)| known).unwrap_or_default(),
        })
    }

    /// True if the mutation compiles, or nothing if it has not been checked.
    pub fn of(&self, name: &str) -> Option<bool> {
        self.known.get(name).copied()
    }

    /// Finds out which of these mutations compile. Only the protocols are checked, and no code is
    /// generated, so a round takes seconds. The compiler may need several to report all errors.
    pub fn check(&mut self, mut names: BTreeSet<&str>) -> Result<()> {
        let workspace = self.folder.join("check/workspace");
        loop {
            names.retain(|name| self.of(name) != Some(false));
            eprintln!("Checking that {} mutations compile.", names.len());
            let places = write_workspace(&workspace, &numbered(&names))?;
            let mut cargo = cargo_in(&workspace, &self.folder.join("check/target"));
            cargo.args(["check", "--keep-going", "-p", "quorate-protocols"]);
            let (has_compiled, messages) = messages_of(cargo.args(["--all-features", "-q"]))?;
            if has_compiled {
                break;
            }
            let blamed = errors(&messages).filter_map(|error| blame(error, &places));
            let blamed: Vec<String> = blamed.collect();
            let errors = rendered(&messages);
            ensure!(
                !blamed.is_empty(),
                "the protocols do not compile:\n{errors}"
            );
            self.known.extend(blamed.into_iter().map(|it| (it, false)));
        }
        let viable = names.into_iter().map(|name| (name.to_owned(), true));
        self.known.extend(viable);
        let json = serde_json::to_vec(&(self.digest, &self.known))?;
        Ok(fs::write(self.folder.join("viable.json"), json)?)
    }
}

fn numbered(names: &BTreeSet<&str>) -> Numbers {
    names.iter().map(|it| (*it).to_owned()).zip(0..).collect()
}

fn cargo_in(workspace: &Path, target: &Path) -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(workspace).env("CARGO_TARGET_DIR", target);
    // `cargo run` describes this package to its program. The build script of `ring` watches those
    // variables, so with them it would be compiled again, and so would all that depends on it.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo.stderr(Stdio::inherit());
    cargo
}

/// Runs cargo. Returns true if it succeeds, and its messages.
fn messages_of(cargo: &mut Command) -> Result<(bool, Vec<Value>)> {
    let output = cargo.arg("--message-format=json").output()?;
    let text = String::from_utf8(output.stdout)?;
    let messages = text.lines().map(serde_json::from_str);
    Ok((output.status.success(), messages.collect::<Result<_, _>>()?))
}

/// The errors of the compiler among the messages of cargo.
fn errors(messages: &[Value]) -> impl Iterator<Item = &Value> {
    let of_compiler = messages.iter().map(|it| &it["message"]);
    of_compiler.filter(|it| it["level"] == "error")
}

fn rendered(messages: &[Value]) -> String {
    let texts = errors(messages).filter_map(|error| error["rendered"].as_str());
    texts.collect()
}

/// The name of the innermost mutation at a place that an error of the compiler points to.
fn blame(error: &Value, places: &BTreeMap<String, Places>) -> Option<String> {
    let mut spans: Vec<&Value> = error["spans"].as_array()?.iter().collect();
    spans.sort_by_key(|span| span["is_primary"] != true);
    spans.into_iter().find_map(|span| {
        let file = span["file_name"].as_str()?.strip_prefix("src/protocols/")?;
        let offset = usize::try_from(span["byte_start"].as_u64()?).ok()?;
        let switches = places.get(file)?.iter();
        let around = switches.filter(|(_, range)| range.contains(&offset));
        let (name, _) = around.min_by_key(|(_, range)| range.len())?;
        Some(name.clone())
    })
}

/// Makes a workspace that links to the repository, but has its own copy of the protocols, with
/// these switches. Returns their places by file.
fn write_workspace(workspace: &Path, numbers: &Numbers) -> Result<BTreeMap<String, Places>> {
    let root = crate::root();
    link_all_but(root, workspace, &["src", "target", ".cargo", ".git"])?;
    link_all_but(&root.join("src"), &workspace.join("src"), &["protocols"])?;
    let folder = workspace.join("src/protocols");
    let mut places = BTreeMap::new();
    for file in files_under(&crate::protocols(), "")? {
        let mut text = fs::read_to_string(crate::protocols().join(&file))?;
        let prefix = format!("{file} ");
        if numbers.keys().any(|name| name.starts_with(&prefix)) {
            let (rewritten, of_file) = rewrite(&Source::parse(&file, text)?, numbers);
            text = rewritten;
            places.insert(file.clone(), of_file);
        }
        // Text is only appended, so that the places of the switches stay right. All families depend
        // on the crate of the values, which therefore holds the switches.
        if file == "values/lib.rs" {
            text += "pub mod switch;\n";
        } else if file.ends_with("/lib.rs") {
            text += "use quorate_values::switch;\n";
        } else if file.ends_with("Cargo.toml") {
            text = text.replace(
                "[lints]\nworkspace = true",
                "[lints.rust]\nwarnings = 'allow'",
            );
        }
        write_if_changed(&folder.join(file), &text)?;
    }
    let switch = include_str!("switch.rs");
    let switch = format!("{switch}\nconst COUNT: usize = {};\n", numbers.len());
    write_if_changed(&folder.join("values/switch.rs"), &switch)?;
    Ok(places)
}

/// Fills the folder `to` with links to the entries of `from`.
fn link_all_but(from: &Path, to: &Path, exceptions: &[&str]) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let link = to.join(&name);
        if !exceptions.iter().any(|it| name == *it) {
            // The repository may have moved since the link was made.
            if link.is_symlink() {
                fs::remove_file(&link)?;
            }
            std::os::unix::fs::symlink(from.join(&name), link)?;
        }
    }
    Ok(())
}

/// Leaves an equal file alone, so that cargo does not compile it again.
fn write_if_changed(path: &Path, text: &str) -> Result<()> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    Ok(fs::write(path, text)?)
}

/// The code that a switch puts before and after the original code of its mutation.
fn wrapping(source: &Source, mutation: &Mutation, number: usize) -> (String, String) {
    let is_on = format!("crate::switch::is_on({number})");
    let choose = format!("crate::switch::choose({number}");
    match &mutation.change {
        Change::Delete => (format!("if !{is_on} {{ "), " }".to_owned()),
        Change::Replace(new) => (
            format!("(if {is_on} {{ {new} }} else {{ "),
            " })".to_owned(),
        ),
        Change::Force(value) => (format!("{choose}, "), format!(", {value})")),
        // Each operand is evaluated once, as in `assert_eq!`. `rewrite` replaces the operator.
        Change::Compare { operator, new, .. } => {
            let old = &source.text[operator.clone()];
            let both = format!("{choose}, *left {old} *right, *left {new} *right)");
            let after = format!(")) {{ (left, right) => {both} }})");
            ("(match (&(".to_owned(), after)
        }
    }
}

/// Wraps each mutation of a file that has a number in its switch.
fn rewrite(source: &Source, numbers: &Numbers) -> (String, Places) {
    let mut waiting: Vec<&Mutation> = source.mutations.iter().collect();
    waiting.retain(|mutation| numbers.contains_key(&mutation.name));
    // Outer mutations come first. A comparison is taken apart, so it must be the innermost of the
    // mutations of one expression.
    let is_comparison = |it: &Mutation| matches!(it.change, Change::Compare { .. });
    waiting.sort_by_key(|it| (it.range.start, Reverse(it.range.end), is_comparison(it)));
    let mut waiting = waiting.into_iter().peekable();
    let mut text = String::new();
    let mut places = Vec::new();
    // The mutations around the current byte, each with the offset at which its switch began, and
    // with the code that ends the switch.
    let mut open: Vec<(&Mutation, usize, String)> = Vec::new();
    for (offset, letter) in source.text.char_indices() {
        while let Some((mutation, start, after)) = open.pop_if(|it| it.0.range.end == offset) {
            text += &after;
            places.push((mutation.name.clone(), start..text.len()));
        }
        while let Some(mutation) = waiting.next_if(|it| it.range.start == offset) {
            let (before, after) = wrapping(source, mutation, numbers[&mutation.name]);
            open.push((mutation, text.len(), after));
            text += &before;
        }
        match open.last().map(|it| &it.0.change) {
            Some(Change::Compare { operator, .. }) if operator.contains(&offset) => {
                if offset == operator.start {
                    text += "), &(";
                }
            }
            _ => text.push(letter),
        }
    }
    (text, places)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compiles a function `f` with all its switches. Returns a function that runs it on 0, 1 and 2
    /// with one switch on, and returns the results and the switches that made a difference.
    fn compile(function: &str) -> impl Fn(&str) -> (String, Vec<usize>) + use<> {
        let source = Source::parse("f.rs", format!("{function}\n")).unwrap();
        let names = source.mutations.iter().map(|it| it.name.clone());
        let numbers: Numbers = names.zip(0..).collect();
        let program = format!(
            "{}\nmod switch {{ {}\nconst COUNT: usize = {}; }}
            fn main() {{ print!(\"{{:?}}\", [f(0), f(1), f(2)]); }}",
            rewrite(&source, &numbers).0,
            include_str!("switch.rs"),
            numbers.len(),
        );
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("f.rs"), program).unwrap();
        let mut rustc = Command::new("rustc");
        rustc.current_dir(&folder).args(["--edition=2024", "f.rs"]);
        crate::process::output(&mut rustc).unwrap();
        move |mutant| {
            let mut program = Command::new(folder.path().join("f"));
            let output = program.env("MUTANT", mutant).output().unwrap();
            let reports = String::from_utf8(output.stderr).unwrap();
            let switches = reports.split_whitespace().flat_map(str::parse).collect();
            (String::from_utf8(output.stdout).unwrap(), switches)
        }
    }

    /// Each switch makes its change and no other, and with all off the program is the original.
    #[test]
    fn each_switch_makes_its_mutant() {
        let run =
            compile("fn f(a: u8) -> u8 { let mut b = 0; if a < 2 && a != 0 { b = a + 1; } b }");
        for (mutant, expected) in [
            ("none", "[0, 2, 0]"),
            ("0", "[1, 0, 3]"), // Negated.
            ("1", "[1, 2, 3]"), // Without the test.
            ("2", "[1, 2, 3]"), // ||
            ("3", "[0, 2, 3]"), // Without the first operand.
            ("4", "[1, 2, 0]"), // Without the second operand.
            ("5", "[0, 2, 3]"), // <=
            ("6", "[1, 0, 0]"), // ==
            ("7", "[0, 0, 0]"), // Deleted.
            ("8", "[0, 0, 0]"), // -
            ("9", "[0, 1, 0]"), // Without the 1.
        ] {
            assert_eq!(run(mutant).0, expected, "{mutant}");
        }
    }

    #[test]
    fn a_switch_that_changes_no_value_is_not_reported() {
        // The mutations are the negation, the forgotten test, and `>=`.
        let switches = |limit: u8| {
            let run = compile(&format!("fn f(a: u8) {{ if a > {limit} {{ return; }} }}"));
            run("none").1
        };
        assert_eq!(switches(3), [0]);
        assert_eq!(switches(2), [0, 2]);
        assert_eq!(switches(1), [0, 2, 1]);
    }
}
