//! Runs the commands of the tutorial from its pages, and compares the output that they quote.
//!
//! A command is an indented line that begins with `$ `. The indented lines after it are an excerpt
//! of its output, in which `...` stands for any text. A command without such lines must succeed.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The pages whose commands are those of the examples. The others are about `cargo model`.
const PAGES: [&str; 5] = ["own-protocol", "smaller", "coins", "byzantine", "proof"];

/// A command of a page.
struct Quoted<'a> {
    command: &'a str,
    output: String,
    /// True if the page has turned on the feature `deploy` before this command.
    has_deploy: bool,
}

fn commands_of(page: &str) -> Vec<Quoted<'_>> {
    let mut commands: Vec<Quoted<'_>> = Vec::new();
    let mut has_deploy = false;
    let mut is_in_output = false;
    for line in page.lines() {
        has_deploy |= line == "## Deploy it";
        is_in_output &= line.is_empty() || line.starts_with("    ");
        if let Some(command) = line.strip_prefix("    $ ") {
            is_in_output = true;
            commands.push(Quoted {
                command,
                output: String::new(),
                has_deploy,
            });
        } else if is_in_output && let Some(last) = commands.last_mut() {
            last.output += line;
            last.output.push('\n');
        }
    }
    commands
}

/// True if `printed` has the parts of `quoted` in their order. Spaces and line breaks may differ.
fn is_excerpt(quoted: &str, printed: &str) -> bool {
    let plain = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let printed = plain(printed);
    let mut parts = quoted.split("...").map(plain);
    let rest = parts.try_fold(printed.as_str(), |rest, part| {
        rest.split_once(&part).map(|(_, after)| after)
    });
    rest.is_some()
}

/// Runs a command in `folder`. Describes the failure, if it does not do what its page says.
fn failure(quoted: &Quoted<'_>, folder: &Path) -> Option<String> {
    let programs = Path::new(env!("CARGO_BIN_EXE_chain")).parent().unwrap();
    let mut path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
    if !quoted.has_deploy {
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
        let commands = commands_of(&page);
        assert!(!commands.is_empty(), "{name}.md has no commands");
        failures.extend(commands.iter().filter_map(|it| failure(it, folder.path())));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn an_excerpt_keeps_the_words_and_their_order() {
    let printed = "one two\n  three\nfour";
    assert!(is_excerpt("two three", printed));
    assert!(is_excerpt("one\n...\nfour", printed));
    assert!(!is_excerpt("one three", printed));
    assert!(!is_excerpt("four ... one", printed));
}
