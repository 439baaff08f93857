//! One build that contains every mutation, each behind a switch.
//!
//! A change of a protocol takes minutes to compile, because the models instantiate its generic
//! code. So the mutants are not compiled one by one. This is the method of *mutant schemata*
//! (Untch, Offutt and Harrold, ISSTA 1993).

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, bail};
use serde_json::Value;

use crate::source::{Mutation, Source};
use crate::subjects::files_under;
use crate::worlds::{self, Program};

/// A program with switches.
pub struct Switched {
    pub program: Program,
    /// The names of the mutations that do not compile, and so have no switch.
    pub unviable: BTreeSet<String>,
}

/// A source file with switches.
struct Rewritten {
    text: String,
    /// The name of each mutation, and the bytes of the text that its switch takes.
    switches: Vec<(String, Range<usize>)>,
}

/// Builds a copy of the protocols in `folder`. The mutations of `sources` are numbered from 0, in
/// their order.
pub fn build(folder: &Path, sources: &[&Source]) -> Result<Switched> {
    let workspace = folder.join("workspace");
    link_all_but(crate::root(), &workspace, &["src", "target"])?;
    link_all_but(
        &crate::root().join("src"),
        &workspace.join("src"),
        &["protocols"],
    )?;
    // Remembered between runs, which saves the builds that fail.
    let unviable_file = folder.join("unviable.txt");
    let known = fs::read_to_string(&unviable_file).unwrap_or_default();
    let mut unviable: BTreeSet<String> = known.lines().map(str::to_owned).collect();
    let target = folder.join("target");
    loop {
        let rewritten = write_protocols(&workspace.join("src/protocols"), sources, &unviable)?;
        let mut cargo = worlds::build(&workspace, &target);
        cargo.arg("--message-format=json").stderr(Stdio::inherit());
        let output = cargo.output()?;
        if output.status.success() {
            let program = Program::in_target(&target);
            return Ok(Switched { program, unviable });
        }
        let mut errors = String::new();
        let before = unviable.len();
        for line in String::from_utf8(output.stdout)?.lines() {
            let error = &serde_json::from_str::<Value>(line)?["message"];
            if error["level"] == "error" {
                errors += error["rendered"].as_str().unwrap_or_default();
                unviable.extend(blame(error, sources, &rewritten));
            }
        }
        if unviable.len() == before {
            bail!("the protocols or their models do not compile:\n{errors}");
        }
        eprintln!("Building again without the mutations that do not compile.");
        let lines = unviable.iter().map(String::as_str);
        fs::write(&unviable_file, lines.collect::<Vec<_>>().join("\n"))?;
    }
}

/// The name of the innermost mutation at a place that an error of the compiler points to.
fn blame(error: &Value, sources: &[&Source], rewritten: &[Rewritten]) -> Option<String> {
    let mut spans: Vec<&Value> = error["spans"].as_array()?.iter().collect();
    spans.sort_by_key(|span| span["is_primary"] != true);
    spans.into_iter().find_map(|span| {
        let file = span["file_name"].as_str()?.strip_prefix("src/protocols/")?;
        let offset = usize::try_from(span["byte_start"].as_u64()?).ok()?;
        let place = sources.iter().position(|source| source.file == file)?;
        let switches = rewritten[place].switches.iter();
        let around = switches.filter(|(_, range)| range.contains(&offset));
        let (name, _) = around.min_by_key(|(_, range)| range.len())?;
        Some(name.clone())
    })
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

/// Copies the protocols to `folder`, with switches in the files of `sources`.
fn write_protocols(
    folder: &Path,
    sources: &[&Source],
    unviable: &BTreeSet<String>,
) -> Result<Vec<Rewritten>> {
    let mut rewritten = Vec::new();
    let mut count = 0;
    for source in sources {
        rewritten.push(rewrite(source, count, unviable));
        count += source.mutations.len();
    }
    for file in files_under(&crate::protocols(), "")? {
        let mut text = match sources.iter().position(|source| source.file == file) {
            Some(place) => rewritten[place].text.clone(),
            None => fs::read_to_string(crate::protocols().join(&file))?,
        };
        // Text is only appended, so that the offsets of the switches stay right. All families
        // depend on the crate of the values, which therefore holds the switches.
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
    let switch = format!("{switch}\nconst COUNT: usize = {count};\n");
    write_if_changed(&folder.join("values/switch.rs"), &switch)?;
    Ok(rewritten)
}

/// Leaves an equal file alone, so that cargo does not compile it again.
fn write_if_changed(path: &Path, text: &str) -> Result<()> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    Ok(fs::write(path, text)?)
}

/// Wraps each mutation of a file in its switch. The switches are numbered from `first`.
fn rewrite(source: &Source, first: usize, unviable: &BTreeSet<String>) -> Rewritten {
    let numbered = (first..).zip(&source.mutations);
    let mut waiting: Vec<(usize, &Mutation)> = numbered
        .filter(|(_, mutation)| !unviable.contains(&mutation.name))
        .collect();
    // A stable sort, so that the outer of two mutations that start at one byte stays first.
    waiting.sort_by_key(|(_, mutation)| mutation.range.start);
    let mut waiting = waiting.into_iter().peekable();
    let mut text = String::new();
    let mut switches = Vec::new();
    // The mutations around the current byte, each with the offset at which its switch began.
    let mut open: Vec<(&Mutation, usize)> = Vec::new();
    for (offset, letter) in source.text.char_indices() {
        while let Some((mutation, start)) = open.pop_if(|(it, _)| it.range.end == offset) {
            let is_expression = mutation.replacement.is_some();
            text += if is_expression { " })" } else { " }" };
            switches.push((mutation.name.clone(), start..text.len()));
        }
        while let Some((number, mutation)) = waiting.next_if(|(_, it)| it.range.start == offset) {
            open.push((mutation, text.len()));
            let is_on = format!("crate::switch::is_on({number})");
            text += &match &mutation.replacement {
                Some(new) => format!("(if {is_on} {{ {new} }} else {{ "),
                None => format!("if !{is_on} {{ "),
            };
        }
        text.push(letter);
    }
    Rewritten { text, switches }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Each switch changes one token and no other, and with all off the program is the original.
    #[test]
    fn each_switch_makes_its_mutant() {
        let text = "fn f(a: u8) -> u8 { let mut b = 0; if a < 2 && a != 0 { b = a + 1; } b }\n";
        let source = Source::parse("f.rs", text.to_owned()).unwrap();
        let program = format!(
            "{}\nmod switch {{ {}\nconst COUNT: usize = 6; }}
            fn main() {{ println!(\"{{:?}}\", [f(0), f(1), f(2)]); }}",
            rewrite(&source, 0, &BTreeSet::new()).text,
            include_str!("switch.rs"),
        );
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("f.rs"), program).unwrap();
        let mut rustc = Command::new("rustc");
        rustc.current_dir(&folder).args(["--edition=2024", "f.rs"]);
        assert!(rustc.output().unwrap().status.success());
        for (mutant, expected) in [
            ("none", "[0, 2, 0]"),
            ("0", "[1, 0, 3]"), // Negated.
            ("1", "[1, 2, 3]"), // ||
            ("2", "[0, 2, 3]"), // <=
            ("3", "[1, 0, 0]"), // ==
            ("4", "[0, 0, 0]"), // Deleted.
            ("5", "[0, 0, 0]"), // -
        ] {
            let mut program = Command::new(folder.path().join("f"));
            let output = program.env("MUTANT", mutant).output().unwrap().stdout;
            let output = String::from_utf8(output).unwrap();
            assert_eq!(output.lines().last(), Some(expected), "{mutant}");
        }
    }
}
