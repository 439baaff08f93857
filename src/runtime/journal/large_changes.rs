//! Notices a machine that keeps what grows in a type which the journal must write whole.

use serde::Serialize;

use super::format::measure;

/// The size from which one change counts as large, in bytes.
const LARGE_BYTES: usize = 16 << 10;
/// Commits are counted in windows of this length.
const WINDOW: u32 = 256;
/// The count of commits with a large change, within one window, that causes the warning. A single
/// large change, such as a snapshot from another node, is no mistake.
const LARGE_MAX: u32 = 32;

/// The commits of the present window.
#[derive(Debug, Default)]
pub(super) struct LargeChanges {
    commits: u32,
    large: u32,
}

impl LargeChanges {
    /// Counts a commit whose `changes` have `length` bytes together. Returns true if it has warned.
    pub(super) fn count(&mut self, changes: &[impl Serialize], length: usize) -> bool {
        if self.commits == WINDOW {
            *self = Self::default();
        }
        self.commits += 1;
        if length < LARGE_BYTES {
            return false;
        }
        // Under load, a commit is long because it has many small changes. That is no mistake.
        let mut lengths = changes.chunks(1).flat_map(measure);
        let Some(bytes) = lengths.find(|bytes| *bytes >= LARGE_BYTES) else {
            return false;
        };
        self.large += 1;
        if self.large < LARGE_MAX {
            return false;
        }
        tracing::warn!(
            event = "large_changes",
            bytes,
            "steps keep writing large values to the journal, the latest of {bytes} bytes. If the \
             durable state has a `Vec`, a `BTreeMap` or a `BTreeSet` that grows, each change \
             writes all of it: use a `Seq` or a `Map`, as a field of a struct. The journal stays \
             readable. Each value of a `Map` is written whole, so it should not grow"
        );
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// True if any of 1,000 commits causes a warning. `lengths` gives those of a commit's changes.
    fn warns(lengths: fn(usize) -> Vec<usize>) -> bool {
        let mut counts = LargeChanges::default();
        (0..1_000).any(|commit| {
            let changes: Vec<_> = lengths(commit).iter().map(|it| "v".repeat(*it)).collect();
            counts.count(&changes, measure(&changes).unwrap())
        })
    }

    #[test]
    fn a_value_that_grows_causes_a_warning_even_among_small_commits() {
        assert!(warns(|commit| vec![8, 100 * commit]));
        assert!(warns(|commit| vec![if commit % 4 == 0 {
            100 * commit
        } else {
            8
        }]));
    }

    #[test]
    fn neither_a_busy_node_nor_a_rare_large_value_causes_one() {
        assert!(!warns(|_| vec![100; 500]));
        assert!(!warns(|commit| vec![if commit % 20 == 0 {
            100_000
        } else {
            8
        }]));
    }
}
