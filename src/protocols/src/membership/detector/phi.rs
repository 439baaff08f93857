//! The φ accrual failure detector, in integer arithmetic.
//!
//! Assume that the intervals between heartbeats are normally distributed, and let P be the
//! probability that an interval is longer than the current silence. Then *phi* is −log10(P). A
//! suspicion raised at phi 1 is wrong one time in ten, and at phi 2 one time in a hundred. The
//! application chooses a threshold according to what a mistake costs it.
//!
//! The tail of the normal distribution is approximated by *1 / (1 + e^x)*, with *x = y (1.5976 +
//! 0.070566 y²)* and *y* the silence in standard deviations above the mean. So phi is *log10(1 +
//! e^x)*, whose non-linear part comes from a table.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// The maximum number of intervals that [`Arrivals`] keeps.
pub const SAMPLES_MAX: usize = 64;

/// The last intervals between the heartbeats of one node, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Arrivals {
    intervals_ms: Vec<u32>,
}

impl Arrivals {
    /// Starts with two assumed intervals, so that phi is defined before any heartbeat has arrived.
    /// Their mean is `guess_ms`, and their standard deviation is a quarter of `guess_ms`.
    pub fn guess(guess_ms: u32) -> Self {
        let quarter = guess_ms / 4;
        let intervals_ms = [guess_ms - quarter, guess_ms.saturating_add(quarter)];
        Self {
            intervals_ms: intervals_ms.into(),
        }
    }

    /// Records the interval between the last two heartbeats. The oldest interval is dropped once
    /// there are [`SAMPLES_MAX`].
    pub fn record(&mut self, interval_ms: u32) {
        if self.intervals_ms.len() >= SAMPLES_MAX {
            self.intervals_ms.remove(0);
        }
        self.intervals_ms.push(interval_ms);
    }

    /// The mean interval, in milliseconds; 0 if there is none.
    pub fn mean_ms(&self) -> u64 {
        let sum: u64 = self.intervals_ms.iter().map(|ms| u64::from(*ms)).sum();
        let count = self.intervals_ms.len() as u64;
        sum.checked_div(count).unwrap_or(0)
    }

    /// The standard deviation of the intervals, in milliseconds, rounded down.
    pub fn deviation_ms(&self) -> u64 {
        let mean = self.mean_ms();
        let squares = self.intervals_ms.iter().map(|ms| {
            let distance = u128::from(u64::from(*ms).abs_diff(mean));
            distance * distance
        });
        let count = self.intervals_ms.len() as u128;
        let variance = squares.sum::<u128>().checked_div(count).unwrap_or(0);
        u64::try_from(variance.isqrt()).unwrap_or(u64::MAX)
    }

    /// Returns phi, in thousandths, after `silence_ms` milliseconds without a heartbeat.
    /// `deviation_ms_min` is a lower bound on the standard deviation; without it, a very regular
    /// node would be suspected as soon as it was slightly late.
    pub fn phi(&self, silence_ms: u64, deviation_ms_min: u64) -> u64 {
        let deviation = self.deviation_ms().max(deviation_ms_min);
        phi(silence_ms, self.mean_ms(), deviation)
    }
}

/// Returns phi, in thousandths, after `silence_ms` milliseconds without a heartbeat, if intervals
/// have the given mean and standard deviation. The result never decreases as the silence grows. A
/// deviation of 0 is treated as 1.
pub fn phi(silence_ms: u64, mean_ms: u64, deviation_ms: u64) -> u64 {
    // The bound on `y`, in thousandths of a standard deviation. Beyond a thousand standard
    // deviations, the exact value of phi no longer matters.
    const Y_MAX: i128 = 1_000_000;
    let late = i128::from(silence_ms) - i128::from(mean_ms);
    let y = (late * 1_000 / i128::from(deviation_ms.max(1))).clamp(-Y_MAX, Y_MAX);
    let x = y * (1_597_600 + 70_566 * y * y / 1_000_000) / 1_000_000;
    // ln(1 + e^x) = max(x, 0) + ln(1 + e^-|x|), and the second term comes from the table.
    let rest = i128::from(softened(u64::try_from(x.abs()).unwrap_or(u64::MAX)));
    let natural = x.max(0) + rest;
    // Divide by ln(10) to get a decimal logarithm.
    u64::try_from(natural * 1_000_000 / 2_302_585).unwrap_or(u64::MAX)
}

/// The distance in *x* between two entries of [`SOFTENED`], in thousandths.
const STEP: u64 = 250;

/// *ln(1 + e^-x)*, in thousandths, for *x* from 0 in steps of a quarter.
const SOFTENED: [u32; 34] = [
    693, 576, 474, 387, 313, 252, 201, 160, 127, 100, 79, 62, 49, 38, 30, 23, 18, 14, 11, 9, 7, 5,
    4, 3, 2, 2, 2, 1, 1, 1, 1, 0, 0, 0,
];

/// *ln(1 + e^-x)*, interpolated linearly. The argument and the result are in thousandths.
fn softened(x: u64) -> u64 {
    let place = usize::try_from(x / STEP).unwrap_or(usize::MAX);
    let entry = |place: usize| SOFTENED.get(place).copied().map_or(0, u64::from);
    let this = entry(place);
    let next = entry(place.saturating_add(1));
    this - (this - next) * (x % STEP) / STEP
}
