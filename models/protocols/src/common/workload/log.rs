//! The clients of an append-only log.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_simulation::{Anomaly, Record, Rng, Workload};
use serde::{Deserialize, Serialize};

/// An operation on a log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Operation {
    /// Appends an item that no other operation has.
    Append(String),
    /// Reads up to `count` items, from the position `first` on.
    Page { first: u64, count: u32 },
}

/// The reply to an operation on a log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// The item is at this position, counted from 0.
    Appended(u64),
    /// The item will never be in the log.
    Rejected,
    /// The items of a page.
    Items(Vec<String>),
}

/// The operations of a log, whose items have four to eight bytes.
#[derive(Clone, Copy, Debug)]
pub struct Log;

impl Workload for Log {
    type Operation = Operation;
    type Reply = Reply;

    fn any(&self, rng: &mut Rng, earlier: &[Operation]) -> Operation {
        if rng.one_in(8) {
            let first = rng.any_index(earlier.len()) as u64;
            let count = rng.any_of(&[1, 3, u32::MAX]);
            return Operation::Page { first, count };
        }
        let width = rng.any_of(&[4, 5, 6, 7, 8]);
        Operation::Append(format!("{:0width$}", earlier.len()))
    }

    fn write(&self, number: usize) -> Operation {
        Operation::Append(format!("p{number}"))
    }

    /// A page may have as little as one item.
    fn reads(&self, earlier: &[Operation]) -> Vec<Operation> {
        let page = |first| Operation::Page { first, count: 2 };
        (0..=earlier.len() as u64).map(page).collect()
    }

    fn only_reads(&self, operation: &Operation) -> bool {
        matches!(operation, Operation::Page { .. })
    }

    fn check(&self, history: &[Record<Operation, Reply>], _: Duration) -> Result<bool, Anomaly> {
        check(history).map(|()| true)
    }
}

/// Checks that each acknowledged item is in the log once, at the position in its reply, each item
/// of unknown outcome at most once, and no other item at all. The final reads must cover the log.
///
/// # Errors
///
/// The client requests that contradict this.
pub fn check(history: &[Record<Operation, Reply>]) -> Result<(), Anomaly> {
    let anomaly = |property, evidence| Err(Anomaly { property, evidence });
    let mut appends = BTreeMap::new();
    // The item at each position, and the first request that has shown it there.
    let mut log: BTreeMap<u64, (&String, usize)> = BTreeMap::new();
    let mut read_finally = BTreeMap::new();
    for (call, record) in history.iter().enumerate() {
        let reply = record.reply.as_ref().map(|(_, reply)| reply);
        let shown: Vec<(u64, &String)> = match (&record.operation, reply) {
            (Operation::Page { first, .. }, Some(Reply::Items(items))) => {
                (*first..).zip(items).collect()
            }
            (Operation::Append(item), Some(Reply::Appended(at))) => vec![(*at, item)],
            (Operation::Append(_) | Operation::Page { .. }, _) => Vec::new(),
        };
        if let Operation::Append(item) = &record.operation
            && reply != Some(&Reply::Rejected)
        {
            *appends.entry(item).or_insert(0) += 1;
        }
        for (position, item) in shown {
            let (known, first_call) = *log.entry(position).or_insert((item, call));
            if known != item {
                return anomaly("a position has one item", vec![first_call, call]);
            }
            if record.is_final {
                read_finally.insert(position, call);
            }
        }
    }
    let first_final = history.iter().position(|record| record.is_final);
    for (position, (item, call)) in &log {
        let Some(left) = appends.get_mut(item).filter(|left| **left > 0) else {
            let same = log.values().filter(|(other, _)| other == item);
            let evidence = same.map(|(_, call)| *call).collect();
            return anomaly("an item is in the log once for each append", evidence);
        };
        *left -= 1;
        if let Some(read) = first_final
            && history[*call].has_ended_before(history[read].called)
            && !read_finally.contains_key(position)
        {
            return anomaly("an acknowledged item stays", vec![*call, read]);
        }
    }
    Ok(())
}
