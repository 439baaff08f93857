//! Coverage counts, by which a random test shows that its runs have reached the faults, messages
//! and events of interest.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

/// The number of times that each kind of fault, message, event and answer has occurred. A kind with
/// the count 0 was [expected](Tally::expect), and has not occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<String, u64>);

impl Tally {
    /// The count of one kind, such as `message InstallSnapshot`.
    pub fn of(&self, kind: &str) -> u64 {
        self.0.get(kind).copied().unwrap_or(0)
    }

    /// Notes that this kind must occur in some run of a search.
    pub fn expect(&mut self, kind: &str) {
        self.count_many(kind, 0);
    }

    /// The kinds that were expected, and have not occurred.
    pub fn missing(&self) -> Vec<&str> {
        let missing = self.0.iter().filter(|(_, count)| **count == 0);
        missing.map(|(kind, _)| kind.as_str()).collect()
    }

    /// Counts one occurrence.
    pub fn count(&mut self, kind: &str) {
        self.count_many(kind, 1);
    }

    /// Counts so many occurrences. With 0, the kind becomes expected.
    pub fn count_many(&mut self, kind: &str, count: u64) {
        match self.0.get_mut(kind) {
            Some(sum) => *sum += count,
            None => drop(self.0.insert(kind.into(), count)),
        }
    }

    /// Adds the counts and the expectations of another tally.
    pub fn add(&mut self, other: &Self) {
        for (kind, count) in &other.0 {
            self.count_many(kind, *count);
        }
    }
}

/// Prints the kinds that have occurred, the rarest first.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts: Vec<_> = self.0.iter().map(|(kind, count)| (*count, kind)).collect();
        counts.retain(|(count, _)| *count > 0);
        counts.sort_unstable();
        let counts = counts
            .iter()
            .map(|(count, kind)| format!("{kind}: {count}"));
        f.write_str(&counts.collect::<Vec<_>>().join(", "))
    }
}

/// The bytes at the start of a value's `Debug` text in which the names of its variants are sought.
const BEGINNING_BYTES: usize = 64;

/// A text that ends the formatting with an error once it is long enough.
struct Beginning(String);

impl fmt::Write for Beginning {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_str(text);
        if self.0.len() < BEGINNING_BYTES {
            Ok(())
        } else {
            Err(fmt::Error)
        }
    }
}

/// The beginning of a value's `Debug` text, which has the same [kind](kind_of) as the value.
fn beginning(value: &dyn fmt::Debug) -> String {
    let mut beginning = Beginning(String::with_capacity(2 * BEGINNING_BYTES));
    // The error only says that the rest was left out.
    let _ = write!(beginning, "{value:?}");
    beginning.0
}

/// A name such as `message Raft Append`: the `noun`, the variant of `value`, and the variants that
/// this wraps, either directly or in a field `message`.
pub fn kind_of(noun: &str, value: &dyn fmt::Debug) -> String {
    let beginning = beginning(value);
    let mut text = beginning.as_str();
    let mut kind = String::with_capacity(BEGINNING_BYTES) + noun;
    while text.starts_with(|letter: char| letter.is_ascii_uppercase()) {
        let end = text.find(|letter: char| !letter.is_ascii_alphanumeric());
        let (name, rest) = text.split_at(end.unwrap_or(text.len()));
        kind.push(' ');
        kind += name;
        let field = || {
            rest.split(',')
                .find_map(|field| field.strip_prefix(" message: "))
        };
        text = rest.strip_prefix('(').or_else(field).unwrap_or_default();
    }
    kind
}
