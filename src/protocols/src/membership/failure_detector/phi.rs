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

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Mean 1,000, deviation 100, as published; each within 0.1.
    #[test]
    fn phi_agrees_with_the_published_table() {
        for (silence, expected) in [
            (0, 0),
            (500, 100),
            (1_000, 300),
            (1_200, 1_600),
            (1_400, 4_700),
            (1_600, 10_800),
        ] {
            let found = phi(silence, 1_000, 100);
            assert!(found.abs_diff(expected) <= 100, "{silence}: {found}");
        }
    }

    #[test]
    fn phi_of_regular_heartbeats_rises_fast_and_of_irregular_ones_slowly() {
        let mut regular = Arrivals::guess(1_000);
        let mut irregular = Arrivals::guess(1_000);
        for turn in 0..SAMPLES_MAX {
            regular.record(1_000);
            irregular.record(if turn % 2 == 0 { 600 } else { 1_400 });
        }
        assert_eq!((regular.mean_ms(), regular.deviation_ms()), (1_000, 0));
        assert_eq!(
            (irregular.mean_ms(), irregular.deviation_ms()),
            (1_000, 400)
        );
        assert!(regular.phi(1_500, 50) > 10_000);
        assert!(irregular.phi(1_500, 50) < 1_000);
    }

    /// Before the first heartbeat the guessed interval counts.
    #[test]
    fn the_first_silence_is_compared_with_a_guess() {
        let guess = Arrivals::guess(1_000);
        assert_eq!((guess.mean_ms(), guess.deviation_ms()), (1_000, 250));
        assert!(guess.phi(1_000, 0) < 1_000);
        assert!(guess.phi(5_000, 0) > 8_000);
        assert_eq!(Arrivals::default().phi(0, 0), 300);
    }

    /// Phi by floating-point arithmetic.
    #[expect(clippy::cast_precision_loss, reason = "a few thousand milliseconds")]
    fn phi_by_floats(silence: u64, mean: u64, deviation: u64) -> f64 {
        let y = (silence as f64 - mean as f64) / deviation as f64;
        let x = y * (1.597_6 + 0.070_566 * y * y);
        // log10(1 + e^x), without an infinite e^x.
        (x.max(0.0) + (-x.abs()).exp().ln_1p()) / core::f64::consts::LN_10
    }

    proptest! {
        #[test]
        fn phi_agrees_with_floating_point_arithmetic(
            silence in 0..20_000_u64,
            mean in 1..10_000_u64,
            deviation in 50..2_000_u64,
        ) {
            let expected = phi_by_floats(silence, mean, deviation);
            #[expect(clippy::cast_precision_loss, reason = "it is compared within a hundredth")]
            let found = phi(silence, mean, deviation) as f64 / 1_000.0;
            let allowed = 0.01 + expected * 0.001;
            prop_assert!((found - expected).abs() <= allowed, "{found} for {expected}");
        }

        #[test]
        fn phi_never_falls_as_the_silence_grows(
            silence in any::<u64>(),
            more in any::<u64>(),
            mean in any::<u64>(),
            deviation in any::<u64>(),
        ) {
            let later = silence.saturating_add(more);
            prop_assert!(phi(silence, mean, deviation) <= phi(later, mean, deviation));
        }

        #[test]
        fn arrivals_are_bounded_and_never_panic(
            intervals in vec(any::<u32>(), 0..200),
            guess in any::<u32>(),
        ) {
            let mut arrivals = Arrivals::guess(guess);
            for interval in intervals {
                arrivals.record(interval);
            }
            let _ = arrivals.phi(u64::MAX, 0);
            prop_assert!(u32::try_from(arrivals.deviation_ms()).is_ok());
        }
    }
}
