//! Random choices.

use std::hash::Hash;
use std::time::Duration;

use fastrand::Rng;
use quorate_checker::value::fingerprint;

/// A generator for the choices about one `subject`, such as one datagram.
///
/// A run has no shared generator. With one, the deletion of a step would change every later choice,
/// and a failing schedule could not be shrunk.
pub(super) fn about(seed: u64, subject: impl Hash) -> Rng {
    Rng::with_seed(fingerprint(&(seed, subject)))
}

/// One of these values, of which there must be at least one.
pub(super) fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

/// One of these numbers of milliseconds.
pub(super) fn pick_ms(rng: &mut Rng, values: &[u64]) -> Duration {
    Duration::from_millis(pick(rng, values))
}

/// A random subset of these values, which is empty only if they are.
pub(super) fn subset<T: Copy>(rng: &mut Rng, values: &[T]) -> Vec<T> {
    loop {
        let chosen: Vec<T> = values.iter().copied().filter(|_| rng.bool()).collect();
        if !chosen.is_empty() || values.is_empty() {
            return chosen;
        }
    }
}

/// Returns true once in `times` calls.
pub(super) fn one_in(rng: &mut Rng, times: u32) -> bool {
    rng.u32(..times) == 0
}

/// A duration between a microsecond and `max`.
pub(super) fn up_to(rng: &mut Rng, max: Duration) -> Duration {
    let max = u64::try_from(max.as_micros()).unwrap_or(u64::MAX);
    Duration::from_micros(rng.u64(1..=max.max(1)))
}

/// A duration up to `usual`, or once in `rarity` calls up to `factor` times as much.
pub(super) fn with_tail(rng: &mut Rng, usual: Duration, rarity: u32, factor: u32) -> Duration {
    let factor = if one_in(rng, rarity) { factor } else { 1 };
    up_to(rng, usual * factor)
}

/// A number between `min` and `max`, with each order of magnitude about equally likely. `min` must
/// not be 0.
pub(super) fn any_magnitude(rng: &mut Rng, min: u64, max: u64) -> u64 {
    let max = max.max(min);
    let from = min << rng.u32(..=(max / min).ilog2());
    rng.u64(from..=max.min(2 * from))
}
