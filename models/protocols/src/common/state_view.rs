//! The parts that the state views of several protocols share. A state view is narrow, so texts are
//! short.

use std::fmt::Display;
use std::hash::Hash;

use quorate_checker::state_view::{StateView, Tile, nodes};
use quorate_checker::value::fingerprint;
use quorate_machine::{Element, NodeSet};
use quorate_protocols::values::kv::{Operation, Records};

/// The number of characters beyond which [`short`] abbreviates a text.
const CHARACTERS_MAX: usize = 12;

/// The colour of something undecided or doubtful.
pub const YELLOW: u64 = 1;
/// The colour of something healthy or committed.
pub const GREEN: u64 = 2;
/// The colour of a status that is neither good nor bad.
pub const BLUE: u64 = 3;
/// The colour of something dead, refused or aborted.
pub const RED: u64 = 7;

/// A colour that is the same for equal values. Different values may share one.
pub fn colour_of(value: &(impl Hash + ?Sized)) -> u64 {
    fingerprint(value)
}

/// Creates a state view whose caption lists the facts that are not `None`.
pub fn with_facts(facts: impl IntoIterator<Item = Option<String>>) -> StateView {
    let facts: Vec<String> = facts.into_iter().flatten().collect();
    StateView::new(facts.join(", "))
}

/// A fact such as `commit 2`, or `None` if the number is 0.
pub fn unless_zero(name: &str, number: u64) -> Option<String> {
    (number > 0).then(|| format!("{name} {number}"))
}

/// A fact such as `votes {0,2}`, or `None` if the set is empty.
pub fn unless_empty(name: &str, set: NodeSet) -> Option<String> {
    (!set.is_empty()).then(|| format!("{name} {}", nodes(set)))
}

/// A tile for each client's last request, and one for the log position up to which sessions may
/// have expired.
pub fn sessions<R: Element + Ord>(records: &Records<u64, R>) -> Vec<Tile> {
    let kept = records
        .range(..)
        .map(|(client, record)| format!("c{client}#{}", record.serial));
    let expired = (records.forgotten() > 0).then(|| format!("expired≤{}", records.forgotten()));
    let texts = kept.chain(expired);
    texts.map(|text| Tile::new(text).settled(true)).collect()
}

/// Abbreviates a long text to its beginning and a hash, so that long texts with the same beginning
/// still look different.
pub fn short(text: &str) -> String {
    if text.chars().count() <= CHARACTERS_MAX {
        return text.to_owned();
    }
    let beginning: String = text.chars().take(CHARACTERS_MAX - 5).collect();
    format!("{beginning}…{:04x}", fingerprint(&text) & 0xffff)
}

/// Joins the texts of `items` with commas.
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(",")
}

/// A key with its value, such as `x=A`. A missing value is `∅`, and a space is `_`.
pub fn assignment(key: &str, value: Option<&str>) -> String {
    short(&format!("{key}={}", value.unwrap_or("∅")).replace(' ', "_"))
}

/// An operation in a few characters: `x?` reads, `x=A` writes, `x=∅` deletes, `x=A→B` compares and
/// swaps, and `x+1` increments.
pub fn operation(operation: &Operation) -> String {
    let text = match operation {
        Operation::Get { key } => format!("{key}?"),
        Operation::Put { key, value }
        | Operation::Exchange {
            key, new: value, ..
        } => assignment(key, Some(value)),
        Operation::Delete { key } => assignment(key, None),
        Operation::CompareAndSwap { key, expected, new } => {
            format!("{}→{new}", assignment(key, expected.as_deref()))
        }
        Operation::Increment { key, by } => format!("{key}{by:+}"),
        Operation::Batch(operations) | Operation::Group(operations) => operations
            .iter()
            .map(self::operation)
            .collect::<Vec<_>>()
            .join(","),
    };
    short(&text)
}

/// A tile with a solid border, which marks final content, for each key and its value.
pub fn values<K: AsRef<[u8]>>(entries: impl IntoIterator<Item = (K, K)>) -> Vec<Tile> {
    let text = |bytes: K| bytes.as_ref().escape_ascii().to_string();
    let tile = |(key, value)| Tile::new(assignment(&text(key), Some(&text(value)))).settled(true);
    entries.into_iter().map(tile).collect()
}
