//! The in-memory storage of `omnipaxos`, behind a shared pointer so that the checker can copy its
//! content while a node owns it.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::storage::{Entry, Snapshot, StopSign, Storage, StorageOp, StorageResult};
use omnipaxos_storage::memory_storage::MemoryStorage;

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Value(pub u8);

impl Entry for Value {
    type Snapshot = Values;
}

/// A snapshot that keeps every value, so that the properties can still compare whole logs.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Values(pub Vec<Value>);

impl Snapshot<Value> for Values {
    fn create(entries: &[Value]) -> Self {
        Self(entries.to_vec())
    }

    fn merge(&mut self, delta: Self) {
        self.0.extend(delta.0);
    }

    fn use_snapshots() -> bool {
        true
    }
}

#[derive(Clone, Default)]
pub struct Durable(pub MemoryStorage<Value>);

impl fmt::Debug for Durable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let store = &self.0;
        let compacted = store.get_compacted_idx().map_err(|_| fmt::Error)?;
        f.debug_struct("Durable")
            .field("promise", &store.get_promise())
            .field("accepted", &store.get_accepted_round())
            .field("decided", &store.get_decided_idx())
            .field("compacted", &compacted)
            .field("snapshot", &store.get_snapshot())
            .field("log", &store.get_suffix(compacted))
            .field("stop_sign", &store.get_stopsign())
            .finish()
    }
}

#[derive(Clone)]
pub struct Shared(pub Rc<RefCell<Durable>>);

/// Implements methods of `Storage` with this type of receiver by calling the shared disk.
macro_rules! forward {
    ($receiver:ty; $($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(self: $receiver, $($argument: $type),*) -> StorageResult<$result> {
            self.0.borrow_mut().0.$name($($argument),*)
        }
    )*};
}

impl Storage<Value> for Shared {
    forward! { &mut Self;
        write_atomically(operations: Vec<StorageOp<Value>>) -> ();
        append_entry(entry: Value) -> ();
        append_entries(entries: Vec<Value>) -> ();
        append_on_prefix(from: usize, entries: Vec<Value>) -> ();
        set_promise(ballot: Ballot) -> ();
        set_decided_idx(index: usize) -> ();
        set_accepted_round(ballot: Ballot) -> ();
        set_stopsign(sign: Option<StopSign>) -> ();
        trim(index: usize) -> ();
        set_compacted_idx(index: usize) -> ();
        set_snapshot(snapshot: Option<Values>) -> ();
    }
    forward! { &Self;
        get_decided_idx() -> usize;
        get_accepted_round() -> Option<Ballot>;
        get_entries(from: usize, to: usize) -> Vec<Value>;
        get_log_len() -> usize;
        get_suffix(from: usize) -> Vec<Value>;
        get_promise() -> Option<Ballot>;
        get_stopsign() -> Option<StopSign>;
        get_compacted_idx() -> usize;
        get_snapshot() -> Option<Values>;
    }
}
