//! The sequential specifications of the command's models, apart from the registers, which
//! `quorate_linearizability` has.

mod collections;
mod counter;
mod drained;
mod lock;
mod store;
mod treap;

pub use collections::{Log, LogCall, LogReply, Queue, QueueCall, Set, SetCall};
pub use counter::{Counter, CounterCall};
pub use drained::{DrainStep, DrainedCall, DrainedQueue};
pub use lock::{Lock, LockCall, LockReply};
pub use store::{Store, StoreCall, StoreReply};
