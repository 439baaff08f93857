//! Siblings: concurrent writes of a key are all kept, for a client to reconcile (Dynamo, §4.4).
//!
//! A write overwrites only the versions that its client has read. The coordinator numbers the write
//! among the versions that it stores itself, so it must be a replica of the key.

use alloc::vec::Vec;

use super::{Cell, Database, Key, Refusal, Value, WRITE_BYTES_MAX};
use crate::values::clock::{Siblings, Vector};
use quorate_machine::State;

impl Database {
    /// Adds a write to the siblings of its key at this replica. Returns all the siblings, to be
    /// sent together, because replicas must always exchange the whole set.
    pub(super) fn write_sibling(
        &self,
        state: &State<Self>,
        writes: &[(Key, Value)],
        context: &Vector,
    ) -> Result<Vec<(Key, Cell)>, Refusal> {
        let [(key, value)] = writes else {
            return Err(Refusal::NotHere);
        };
        if !self.is_replica(key) {
            return Err(Refusal::NotHere);
        }
        let mut siblings = match state.durable.table.cell(key) {
            Cell::Siblings(siblings) => siblings,
            Cell::Empty | Cell::Last(_) => Siblings::default(),
        };
        siblings
            .write(self.me, context, value.clone())
            .map_err(|_| Refusal::Exhausted)?;
        let cell = Cell::Siblings(siblings);
        if cell.bytes() > WRITE_BYTES_MAX {
            return Err(Refusal::Busy); // A client has to read the siblings and overwrite them.
        }
        Ok(alloc::vec![(key.clone(), cell)])
    }
}
