//! Lists and paragraphs.

use quorate_drawing::terminal::WIDTH_MAX;
pub(crate) use quorate_drawing::text::enumeration;
use quorate_drawing::text::wrap;

/// The first of some items, and the number of the others.
pub(crate) fn at_most(count: usize, items: &[String]) -> Vec<String> {
    if items.len() <= count + 1 {
        return items.to_vec();
    }
    let rest = format!("{} more", items.len() - count);
    items[..count].iter().cloned().chain([rest]).collect()
}

/// As in `1 run` or `2 runs`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub(crate) fn paragraph(text: &str) -> String {
    wrap("", "", text, WIDTH_MAX)
}
