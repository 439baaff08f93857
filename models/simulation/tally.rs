//! The counts of what has happened, by which a search shows that it was not empty.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

/// The number of times that each kind of fault, message, event and answer has occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<String, u64>);

impl Tally {
    /// The count of one kind, such as `message InstallSnapshot`.
    pub fn of(&self, kind: &str) -> u64 {
        self.0.get(kind).copied().unwrap_or(0)
    }

    pub(crate) fn count(&mut self, kind: &str) {
        match self.0.get_mut(kind) {
            Some(count) => *count += 1,
            None => drop(self.0.insert(kind.into(), 1)),
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (kind, count) in &other.0 {
            *self.0.entry(kind.clone()).or_default() += count;
        }
    }

    /// The kinds that have occurred, and whose names begin with `prefix`.
    pub(crate) fn kinds<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a String> {
        self.0.keys().filter(move |kind| kind.starts_with(prefix))
    }
}

/// Prints the rarest kinds first.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts: Vec<_> = self.0.iter().map(|(kind, count)| (count, kind)).collect();
        counts.sort_unstable();
        let counts = counts.iter().map(|(count, kind)| format!("{count} {kind}"));
        f.write_str(&counts.collect::<Vec<_>>().join(", "))
    }
}

/// The beginning of a text. It ends the formatting with an error once it is long enough.
struct Beginning(String);

impl fmt::Write for Beginning {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_str(text);
        if self.0.len() < 64 {
            Ok(())
        } else {
            Err(fmt::Error)
        }
    }
}

/// The `noun`, followed by the name of the value's variant. If that variant only wraps another
/// value, in a tuple or in a field `message`, the name of the inner variant follows.
pub(crate) fn kind_of(noun: &str, value: &dyn fmt::Debug) -> String {
    fn name(text: &str) -> (&str, &str) {
        let is_name = text.starts_with(char::is_uppercase);
        let end = text.find(|it: char| !it.is_alphanumeric() || !is_name);
        text.split_at(end.unwrap_or(text.len()))
    }
    let mut beginning = Beginning(String::new());
    // The error only says that the rest was left out.
    let _ = write!(beginning, "{value:?}");
    let (outer, rest) = name(&beginning.0);
    let wrapped = rest.strip_prefix('(');
    let wrapped = wrapped.or_else(|| Some(rest.split_once(" message: ")?.1));
    match wrapped.map(name) {
        Some((inner, _)) if !inner.is_empty() => format!("{noun} {outer} {inner}"),
        Some(_) | None => format!("{noun} {outer}"),
    }
}
