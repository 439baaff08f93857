//! The glob patterns of `SCAN` and `KEYS`.

use super::Limits;
use crate::transaction::Abort;

/// Adds `work` to the cost of a batch. Fails once the current transaction is certain to have
/// exceeded its own limit.
pub(super) fn spend(work: usize, cost: &mut usize, limits: &Limits) -> Result<(), Abort> {
    *cost += work;
    // A transaction begins only while the cost is below `batch_cost_max`. So above this sum, the
    // transaction alone has cost more than `transaction_cost_max`.
    if *cost > limits.transaction_cost_max + limits.batch_cost_max {
        return Err(Abort::TooLarge);
    }
    Ok(())
}

/// Matches `key` against a glob pattern with `*`, `?`, `[^a-z]` and `\`. On a mismatch, the search
/// backtracks only to the latest `*`, so it never takes exponential time.
pub(super) fn is_match(
    mut pattern: &[u8],
    mut key: &[u8],
    cost: &mut usize,
    limits: &Limits,
) -> Result<bool, Abort> {
    let mut star = None;
    loop {
        let is_class = pattern.starts_with(b"[");
        spend(
            1 + if is_class { pattern.len() / 4 } else { 0 },
            cost,
            limits,
        )?;
        if pattern == b"*" {
            return Ok(true);
        } else if let [b'*', rest @ ..] = pattern {
            pattern = rest;
            star = Some((rest, key));
        } else if key.is_empty() {
            return Ok(pattern.is_empty());
        } else if let Some(rest) = after_byte(pattern, key[0]) {
            pattern = rest;
            key = &key[1..];
        } else if let Some((rest, [_, later @ ..])) = star {
            pattern = rest;
            key = later;
            star = Some((rest, later));
        } else {
            return Ok(false);
        }
    }
}

/// Returns the rest of the pattern if its first element matches `byte`, and otherwise `None`.
fn after_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_negated, mut class) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => return Some(rest),
        [b'[', b'^', rest @ ..] => (true, rest),
        [b'[', rest @ ..] => (false, rest),
        [b'\\', one, rest @ ..] | [one, rest @ ..] => return (*one == byte).then_some(rest),
    };
    let mut is_in = false;
    loop {
        let (from, to, rest) = match class {
            [b']', rest @ ..] | rest @ [] => return (is_in != is_negated).then_some(rest),
            [from, b'-', to, rest @ ..] if *from != b'\\' => (from.min(to), from.max(to), rest),
            [b'\\', one, rest @ ..] | [one, rest @ ..] => (one, one, rest),
        };
        is_in |= (from..=to).contains(&&byte);
        class = rest;
    }
}
