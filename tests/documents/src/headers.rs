//! Copies parts of the `//!` headers of source files into the book, so that a page can be read
//! without mdBook and still cannot disagree with the code's own documentation.
//!
//! A page in `src/book/protocols` asks for a copy with two lines, which enclose a *region*.
//! `cargo documents` writes the text between them:
//!
//! ```text
//! <!-- the header of src/papers/src/raft.rs (Opening, Source): cargo documents -->
//! <!-- end -->
//! ```
//!
//! The path starts at the root of the repository. A part is one of these:
//!
//! - A section, such as `# An example`.
//! - A paragraph or list item before the first section that has a label, such as `**Assumes.**`.
//! - `Opening`, which is the text between the title and the first label or section.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::END;

/// The start of the first line of a region.
const BEGIN: &str = "<!-- the header of ";
const BEGIN_SUFFIX: &str = "): cargo documents -->";
const OPENING: &str = "Opening";

/// Returns `text` with each of its regions written anew. `page` is its file's path from `root`.
pub(super) fn regenerate(root: &Path, page: &str, text: &str) -> Result<String, String> {
    let mut written = String::new();
    let mut lines = text.split_inclusive('\n');
    while let Some(line) = lines.next() {
        written.push_str(line);
        if !line.starts_with(BEGIN) {
            continue;
        }
        let begin = line.trim_end();
        let (source, names) = begin[BEGIN.len()..]
            .strip_suffix(BEGIN_SUFFIX)
            .and_then(|request| request.split_once(" ("))
            .ok_or_else(|| {
                format!("{page}: expected `{BEGIN}FILE (PART, PART{BEGIN_SUFFIX}`, found `{begin}`")
            })?;
        // Stop at any comment. Otherwise a region without an end would swallow the next region.
        let end = lines
            .find(|line| line.starts_with("<!--"))
            .filter(|line| line.trim_end() == END)
            .ok_or_else(|| format!("{page}: the next comment after `{begin}` must be `{END}`"))?;
        written.push_str(&region(root, page, source, names)?);
        written.push_str(end);
    }
    Ok(written)
}

/// The text of one region: the parts that `names` lists, and a link to the file `source`.
fn region(root: &Path, page: &str, source: &str, names: &str) -> Result<String, String> {
    let code = fs::read_to_string(root.join(source))
        .map_err(|error| format!("{page}: cannot read {source}: {error}"))?;
    let parts = parts_of_header(&code);
    let mut chosen = Vec::new();
    for name in names.split(", ") {
        let part = parts.get(name).ok_or_else(|| {
            let known = parts.keys();
            format!("{page}: the header of {source} has no part {name:?}, only {known:?}")
        })?;
        chosen.push(part.as_str());
    }
    let text = without_doc_links(&chosen.join("\n\n"));
    let to_root = "../".repeat(page.matches('/').count());
    Ok(format!(
        "\n{text}\n\n<small>From the header of [{source}]({to_root}{source}).</small>\n\n"
    ))
}

/// The parts of a file's header that have any text, by their names.
fn parts_of_header(code: &str) -> BTreeMap<String, String> {
    let mut parts = sections(code);
    let introduction = parts.remove(OPENING).unwrap_or_default();
    // The part that the line belongs to. Unlabelled text after the first label belongs to none.
    let mut current = Some(OPENING);
    for line in introduction.lines() {
        let item = line.strip_prefix("- ");
        let mut text = line;
        if let Some(name) = label(item.unwrap_or(line)) {
            current = Some(name);
            text = item.unwrap_or(line);
        } else if current != Some(OPENING) && (line.is_empty() || item.is_some()) {
            current = None;
        }
        if let Some(name) = current {
            push_line(&mut parts, name, text);
        }
    }
    parts
        .into_iter()
        .map(|(name, text)| (name, text.trim().to_owned()))
        .filter(|(_, text)| !text.is_empty())
        .collect()
}

/// The name in the label with which a line starts: `Assumes` for `**Assumes.** Nodes crash`.
fn label(line: &str) -> Option<&str> {
    let (name, _) = line.strip_prefix("**")?.split_once(".**")?;
    (!name.contains('*')).then_some(name)
}

/// The sections of a file's header, as Markdown for the book. All that precedes the first section,
/// except for the title, is returned as [`OPENING`].
fn sections(code: &str) -> BTreeMap<String, String> {
    let mut lines = code
        .lines()
        .filter_map(|line| line.strip_prefix("//!"))
        .map(|line| line.strip_prefix(' ').unwrap_or(line))
        .peekable();
    lines.next_if(|title| title.starts_with("# "));
    let mut sections = BTreeMap::new();
    let mut name = OPENING;
    // The language of the code block that the line is in.
    let mut block = None;
    for line in lines {
        if let Some(attributes) = line.strip_prefix("```") {
            block = block.is_none().then(|| language(attributes));
            let fence = format!("```{}", block.unwrap_or_default());
            push_line(&mut sections, name, &fence);
        } else if block.is_some() {
            let is_hidden = line.trim_start() == "#" || line.trim_start().starts_with("# ");
            if block != Some("rust") || !is_hidden {
                push_line(&mut sections, name, line);
            }
        } else if let Some(heading) = line.strip_prefix("# ") {
            name = heading;
        } else if line.starts_with('#') && line.trim_start_matches('#').starts_with(' ') {
            // Demote the subheading, because the part already stands in a section of the page.
            push_line(&mut sections, name, &format!("#{line}"));
        } else {
            push_line(&mut sections, name, line);
        }
    }
    sections
}

fn push_line(parts: &mut BTreeMap<String, String>, name: &str, line: &str) {
    let part = parts.entry(name.to_owned()).or_default();
    part.push_str(line);
    part.push('\n');
}

/// The language of a code block. To rustdoc, a block is Rust unless it names another language.
fn language(attributes: &str) -> &str {
    let is_rust = attributes.split(',').all(|attribute| {
        matches!(
            attribute,
            "" | "rust" | "no_run" | "ignore" | "should_panic" | "compile_fail"
        )
    });
    if is_rust { "rust" } else { attributes }
}

/// Replaces each link that only rustdoc can resolve by its text. Links to the web stay.
fn without_doc_links(text: &str) -> String {
    let mut plain = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(['`', '[']) {
        plain.push_str(&rest[..start]);
        rest = &rest[start..];
        if let Some((link_text, after)) = doc_link(rest) {
            plain.push_str(link_text);
            rest = after;
        } else {
            // Brackets in code are not links, so code is copied whole.
            let (kept, after) = rest.split_at(code_length(rest).unwrap_or(1));
            plain.push_str(kept);
            rest = after;
        }
    }
    plain.push_str(rest);
    plain
}

/// If `text` starts with a link of rustdoc, returns the link's text and what follows the link.
fn doc_link(text: &str) -> Option<(&str, &str)> {
    let (link_text, after) = text.strip_prefix('[')?.split_once(']')?;
    let is_on_web = after.starts_with("(http:") || after.starts_with("(https:");
    if link_text.is_empty() || link_text.contains('[') || is_on_web {
        return None;
    }
    let after_target = after
        .strip_prefix('(')
        .and_then(|rest| rest.split_once(')'))
        .filter(|(target, _)| !target.contains(char::is_whitespace))
        .map_or(after, |(_, rest)| rest);
    Some((link_text, after_target))
}

/// The length in bytes of the code span or block with which `text` starts, with its backticks.
fn code_length(text: &str) -> Option<usize> {
    let tick_count = text.find(|character| character != '`')?;
    if tick_count == 0 {
        return None;
    }
    let (ticks, rest) = text.split_at(tick_count);
    Some(rest.find(ticks)? + 2 * tick_count)
}
