//! Runs the commands of the tutorial from its pages, and compares the output that they quote.
//!
//! A command without a quoted output must succeed.

#[path = "tutorial/quoted.rs"]
mod quoted;

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;

use quoted::{Quoted, commands_of, is_excerpt};

/// The pages whose commands are those of the examples. The others are about `cargo model`.
const PAGES: [&str; 5] = ["own-protocol", "smaller", "coins", "byzantine", "proof"];

/// Runs a command in `folder`. Describes the failure, if it does not do what its page says.
/// `has_deploy` is true if the page has turned on the feature `deploy` before this command.
fn failure(quoted: &Quoted<'_>, has_deploy: bool, folder: &Path) -> Option<String> {
    let programs = Path::new(env!("CARGO_BIN_EXE_chain")).parent().unwrap();
    let mut path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
    if !has_deploy {
        // This folder has `chain` and `lock` as a plain `cargo build` makes them.
        path = format!("{}:{path}", env::var("WITHOUT_DEPLOY").unwrap());
    }
    let shortened = quoted.command.replace("--minutes 1 ", "--minutes 0.1 ");
    let mut shell = Command::new("sh");
    shell.args(["-c", &shortened]);
    shell.current_dir(folder).env("PATH", path);
    let output = shell.output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    let is_right = if quoted.output.trim().is_empty() {
        output.status.success()
    } else {
        is_excerpt(&quoted.output, &printed)
    };
    let errors = String::from_utf8(output.stderr).unwrap();
    (!is_right).then(|| format!("$ {}\n{printed}{errors}", quoted.command))
}

/// A copy of this package has no book beside it, so no relative path leads to the pages.
#[test]
#[ignore = "needs the book's folder `tutorial` in TUTORIAL, and WITHOUT_DEPLOY"]
fn the_commands_of_the_tutorial_print_what_its_pages_quote() {
    let tutorial = env::var("TUTORIAL").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let specification = include_str!("../election.spec");
    fs::write(folder.path().join("election.spec"), specification).unwrap();
    let mut failures = Vec::new();
    for name in PAGES {
        let page = fs::read_to_string(format!("{tutorial}/{name}.md")).unwrap();
        assert!(!commands_of(&page).is_empty(), "{name}.md has no commands");
        let (before, after) = page.split_once("\n## Deploy it\n").unwrap_or((&page, ""));
        for (part, has_deploy) in [(before, false), (after, true)] {
            let commands = commands_of(part).into_iter();
            failures.extend(commands.filter_map(|it| failure(&it, has_deploy, folder.path())));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
