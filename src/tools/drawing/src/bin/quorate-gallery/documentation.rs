//! The documentation of quorate's protocols, from the comments at the top of their modules.

use std::path::Path;

use quorate_drawing::code::Sources;

/// The title and the introduction (the Markdown up to the next heading) of the module which states
/// a protocol's guarantees. That is in the folder of the file that declares its `suite`, or in the
/// file of its `machine`.
pub(crate) fn of(suite: &str, machine: &str, sources: &Sources) -> Option<(String, String)> {
    let mut files = sources.below(Path::new(suite).parent()?);
    files.push(machine.into());
    let mut pages = files
        .iter()
        .filter_map(|file| Some(header(&sources.text(file)?)));
    let page = pages.find(|page| page.contains("**Guarantees.**"))?;
    let (title, text) = page.strip_prefix("# ")?.split_once('\n')?;
    Some((title.to_owned(), text.split("\n#").next()?.to_owned()))
}

fn header(file: &str) -> String {
    let comments = file.lines().map_while(|line| line.strip_prefix("//!"));
    let lines = comments.map(|line| line.strip_prefix(' ').unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}
