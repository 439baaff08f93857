//! Isolation levels of transactions on lists and registers.
//!
//! Adya, *Weak consistency*, MIT, 1999, defines each level by cycles that the dependencies between
//! transactions must not have. Kingsbury & Alvaro, *Elle*, VLDB 14(3), 2020, infer the dependencies
//! from what clients saw: a unique value identifies its writer, and a list shows the order of all
//! its writers.
//!
//! Reads leave the order of some writes open: blind writes of registers, and appends that nobody
//! read. From snapshot isolation up, the check then searches for an order without a cycle (the
//! polygraph of Papadimitriou, JACM 26(4), 1979). If a value was written twice, it also searches
//! for the writer of each read. So *valid* means that an execution was found which explains the
//! history, and not merely that no anomaly was found. These problems are NP-complete, so a search
//! may reach the [`Limits`] without a verdict.
//!
//! The levels are checked from weak to strong, and a read that is to blame at one level is left out
//! at the stronger ones. So each anomaly is reported at the weakest level that it violates, and one
//! kind of anomaly does not hide the others.
//!
//! ```
//! use quorate_check_history::isolation::{Access, Isolation, Outcome, Transaction, check};
//! use quorate_histories::{Limits, Verdict};
//!
//! // Two clients find key 7 without a value, and both write it.
//! let update = |client| Transaction {
//!     accesses: vec![Access::Read(7, vec![]), Access::Write(7, client)],
//!     client: Some(client),
//!     called_at: 0,
//!     outcome: Outcome::Committed(1),
//! };
//! let report = check(&[update(1), update(2)], Isolation::Snapshot, Limits::default())?;
//! assert_eq!(report.verdict, Verdict::Invalid);
//! assert_eq!(report.anomalies[0].name(), "lost-update");
//! assert_eq!(report.strongest_levels(), [Isolation::Causal]);
//! # Ok::<(), quorate_check_history::isolation::Malformed>(())
//! ```

mod anomaly;
mod decision;
mod dependencies;
mod effort;
mod graph;
mod history;
mod level;
mod observations;
mod resolution;
mod survey;
mod version_order;
mod visibility;
mod writers;

use quorate_histories::Limits;

pub use anomaly::{Anomaly, AnomalyKind, CycleClass, Dependency, DependencyKind, Evidence, Shape};
pub use history::{Access, History, Malformed, Outcome, Transaction};
pub use level::{ClientOrder, Isolation};
pub use survey::{Report, check_history};

/// Checks transactions against an isolation level. For a long history, build a [`History`] one
/// transaction at a time and call [`check_history`], which takes far less memory.
///
/// # Errors
///
/// A transaction is malformed: see [`History::push`].
pub fn check(
    transactions: &[Transaction],
    isolation: Isolation,
    limits: Limits,
) -> Result<Report, Malformed> {
    let mut history = History::default();
    for transaction in transactions {
        history.push(transaction)?;
    }
    Ok(check_history(&history, isolation, limits))
}
