//! Jepsen's long-fork test. Each key is written once, and reads look at several keys. In a *long
//! fork* one read sees the write of `x` but not that of `y`, and another read sees the write of
//! `y` but not that of `x`. Parallel snapshot isolation allows this, and snapshot isolation does
//! not (Sovran et al., *Transactional storage for geo-replicated systems*, SOSP 2011, §3).
//!
//! Reads of the same keys form a *group*. Jepsen's groups are disjoint, and the check then takes
//! `n log n` time. If a read shares `k` of its keys with other groups, it adds about `k²` steps.

use std::collections::BTreeMap;

/// A read-only transaction: for each key that it read, true if it saw the write of that key.
pub type Read = BTreeMap<usize, bool>;

/// One of the two reads of a long fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The index of the read.
    pub read: usize,
    /// The key whose write this read saw, and the other read missed.
    pub key: usize,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Long forks, each on a different pair of keys. Empty only if the history has none.
    pub forks: Vec<[Branch; 2]>,
    /// True if two reads have two keys in common. Otherwise no result could have shown a fork.
    pub is_conclusive: bool,
}

/// Finds long forks among the reads that completed.
pub fn check(reads: &[Read]) -> Report {
    let mut groups: BTreeMap<Vec<usize>, Vec<usize>> = BTreeMap::new();
    for (index, read) in reads.iter().enumerate() {
        let keys = read.keys().copied().collect();
        groups.entry(keys).or_default().push(index);
    }
    let mut group_counts = BTreeMap::new();
    for key in groups.keys().flatten() {
        *group_counts.entry(*key).or_insert(0_usize) += 1;
    }
    let mut report = Report::default();
    // For each pair of keys that groups share: a read that saw the first and missed the second.
    let mut witnesses = BTreeMap::new();
    let mut first_groups = BTreeMap::new();
    for (group, (keys, members)) in groups.iter_mut().enumerate() {
        report.is_conclusive |= keys.len() > 1 && members.len() > 1;
        // A group has no fork exactly if the sets of writes that its reads saw are totally ordered
        // by inclusion. After sorting the sets by size, it is enough to compare neighbours.
        members.sort_by_cached_key(|&read| reads[read].values().filter(|saw| **saw).count());
        members.dedup_by_key(|read| &reads[*read]);
        let neighbours = members.windows(2);
        report
            .forks
            .extend(neighbours.filter_map(|pair| fork(reads, pair[0], pair[1])));

        let mut shared = keys.clone();
        shared.retain(|key| group_counts[key] > 1);
        for (at, &first) in shared.iter().enumerate() {
            for &second in &shared[..at] {
                report.is_conclusive = report.is_conclusive
                    || *first_groups.entry([first, second]).or_insert(group) != group;
            }
        }
        for &read in members.iter() {
            let (seen, missed): (Vec<usize>, Vec<usize>) =
                shared.iter().partition(|key| reads[read][key]);
            for &seen in &seen {
                for &missed in &missed {
                    witnesses.entry([seen, missed]).or_insert(read);
                }
            }
        }
    }
    for (&[key, missed], &read) in &witnesses {
        if let Some(&other) = witnesses.get(&[missed, key]) {
            let other = Branch {
                read: other,
                key: missed,
            };
            report.forks.push([Branch { read, key }, other]);
        }
    }
    for fork in &mut report.forks {
        fork.sort_by_key(|branch| branch.read);
    }
    let keys = |[a, b]: &[Branch; 2]| [a.key.min(b.key), a.key.max(b.key)];
    report.forks.sort_by_key(keys);
    report.forks.dedup_by_key(|fork| keys(fork));
    report.forks.sort_by_key(|[_, later]| later.read);
    report
}

/// The fork of two reads of one group, if each saw a write that the other missed.
fn fork(reads: &[Read], first: usize, second: usize) -> Option<[Branch; 2]> {
    let branch = |read: usize, other: usize| {
        let mut pairs = reads[read].iter().zip(reads[other].values());
        let ((&key, _), _) = pairs.find(|((_, saw), other_saw)| **saw && !**other_saw)?;
        Some(Branch { read, key })
    };
    Some([branch(first, second)?, branch(second, first)?])
}
