//! Checks concurrent histories: the calls of clients, their replies, and the order of both.
//!
//! - [`check`] and [`linearizable`]: every operation takes effect at one instant between its call
//!   and its return. Herlihy & Wing, *Linearizability: a correctness condition for concurrent
//!   objects*, TOPLAS 12(3), 1990.
//! - [`regular`]: each read, taken alone with all writes, is linearizable. Shao, Welch, Pierce &
//!   Lee, *Multiwriter consistency conditions for shared memory registers*, SIAM J. Comput. 40(1),
//!   2011.
//!
//! An operation of unknown outcome never returns. It may have taken effect at any time since its
//! call, or not at all. The object under test is described by a [`Specification`], or by one
//! sequential function:
//!
//! ```
//! use quorate_linearizability::{History, Limits, OperationId, Verdict, check_function};
//!
//! // A register that keeps, and returns, the largest number that it was given.
//! let maximum = |largest: &mut u32, number: &u32| {
//!     *largest = *number.max(largest);
//!     *largest
//! };
//! let [a, b] = [0, 1].map(OperationId);
//! let mut history = History::default();
//! history.called(a, 7)?;
//! history.returned(a, 7)?;
//! history.called(b, 3)?;
//! history.returned(b, 3)?;
//! let report = check_function(0, maximum, |_| (), &history.operations(), Limits::default());
//! assert_eq!(report.verdict(), Verdict::Invalid);
//! assert_eq!(report.violations[0].conflict, [a, b]);
//! # Ok::<(), quorate_linearizability::Misuse>(())
//! ```
//!
//! Deciding linearizability is NP-complete (Gibbons & Korach, *Testing shared memories*, SIAM J.
//! Comput. 26(4), 1997), so a check has [`Limits`], and its verdict may be unknown. Independent
//! parts of an object, such as the keys of a store, are searched separately (Horn & Kroening,
//! *Faster linearizability checking via P-compositionality*, FORTE 2015) and in turns, so that a
//! part that is hard to decide does not hide a violation in another part.

mod alternatives;
mod explanation;
mod function;
mod history;
mod limits;
mod linearizability;
mod object;
mod portfolio;
mod problem;
mod register;
mod search;
mod specification;

pub use alternatives::{Watcher, WrongReply};
pub use explanation::{Refutation, Violation};
pub use function::check_function;
pub use history::{Event, History, Misuse, Operation, OperationId};
pub use limits::{Limit, Limits, Verdict};
pub use linearizability::{Report, check, linearizable, regular};
pub use register::{
    CasCall, CasRegister, CasReply, KeyValue, KeyValueCall, Register, RegisterCall, RegisterReply,
};
pub use specification::{Effect, OperationOf, Specification};
