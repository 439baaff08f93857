//! The histograms that a node collects, for the application to export as metrics.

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
