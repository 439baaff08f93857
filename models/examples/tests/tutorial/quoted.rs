//! The commands that a page of the book quotes, with their output.
//!
//! A command is an indented line that begins with `$ `. The indented lines after it are an excerpt
//! of its output, in which `...` stands for any text.

/// A command of a page.
pub(super) struct Quoted<'a> {
    pub(super) command: &'a str,
    pub(super) output: String,
}

pub(super) fn commands_of(page: &str) -> Vec<Quoted<'_>> {
    let mut commands: Vec<Quoted<'_>> = Vec::new();
    let mut is_in_output = false;
    for line in page.lines() {
        is_in_output &= line.is_empty() || line.starts_with("    ");
        if let Some(command) = line.strip_prefix("    $ ") {
            is_in_output = true;
            commands.push(Quoted {
                command,
                output: String::new(),
            });
        } else if is_in_output && let Some(last) = commands.last_mut() {
            last.output += line;
            last.output.push('\n');
        }
    }
    commands
}

/// True if `printed` has the parts of `quoted` in their order. Spaces and line breaks may differ.
pub(super) fn is_excerpt(quoted: &str, printed: &str) -> bool {
    let plain = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let printed = plain(printed);
    let mut parts = quoted.split("...").map(plain);
    let rest = parts.try_fold(printed.as_str(), |rest, part| {
        rest.split_once(&part).map(|(_, after)| after)
    });
    rest.is_some()
}

#[test]
fn an_excerpt_keeps_the_words_and_their_order() {
    let printed = "one two\n  three\nfour";
    assert!(is_excerpt("two three", printed));
    assert!(is_excerpt("one\n...\nfour", printed));
    assert!(!is_excerpt("one three", printed));
    assert!(!is_excerpt("four ... one", printed));
}
