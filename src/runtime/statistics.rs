//! The histograms and counters that a node collects, for the application to export as metrics.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Write as _};
use std::time::Duration;

/// The inclusive upper bounds of a histogram's buckets. One more bucket holds all larger values.
const BUCKETS: [u64; 12] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 1_000_000,
];

/// A histogram of numbers, or of times in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    counts: [u64; BUCKETS.len() + 1],
    sum: u64,
}

impl Histogram {
    /// Records a duration, in microseconds.
    pub fn time(&mut self, time: Duration) {
        self.count(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// Records a number.
    pub fn count(&mut self, value: u64) {
        let bucket = BUCKETS.partition_point(|bound| *bound < value);
        self.counts[bucket] += 1;
        self.sum = self.sum.saturating_add(value);
    }

    /// The number of recorded values.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all values.
    pub fn sum(&self) -> u64 {
        self.sum
    }

    /// The upper bound of each bucket but the last, with the count of values up to that bound.
    pub fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        let buckets = BUCKETS.into_iter().zip(self.counts);
        buckets.scan(0, |below, (bound, count)| {
            *below += count;
            Some((bound, *below))
        })
    }
}

/// Counts of messages or events by type. The type of a value is the name of its enum variant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TypeCounts(BTreeMap<String, u64>);

impl TypeCounts {
    /// Counts a message or an event.
    pub fn count(&mut self, message: &impl Debug) {
        let name = VariantName::of(message);
        let name = name.text();
        match self.0.get_mut(name) {
            Some(count) => *count += 1,
            None => drop(self.0.insert(name.into(), 1)),
        }
    }

    /// Returns the count for the type called `name`, or 0 if none was counted.
    pub fn of(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Each type that was counted, with its count.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, count)| (name.as_str(), *count))
    }
}

/// A writer that keeps the first word, which in `Debug` output is the variant's name.
#[derive(Default)]
struct VariantName {
    bytes: [u8; 32],
    length: usize,
}

/// The type of a message or an event: the name of its variant.
pub(crate) fn type_of(what: &impl Debug) -> String {
    VariantName::of(what).text().into()
}

impl VariantName {
    fn of(what: &impl Debug) -> Self {
        let mut name = Self::default();
        // The writer returns an error on purpose, to stop the formatting after the name.
        let _ = write!(name, "{what:?}");
        name
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.length]).unwrap_or("")
    }
}

impl fmt::Write for VariantName {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            if !byte.is_ascii_alphanumeric() || self.length == self.bytes.len() {
                return Err(fmt::Error);
            }
            self.bytes[self.length] = byte;
            self.length += 1;
        }
        Ok(())
    }
}
