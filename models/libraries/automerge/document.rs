//! The parts that the glue of all Automerge documents shares.

use automerge::transaction::Transaction;
use automerge::{ActorId, Automerge, AutomergeError};
use quorate_hosting::prelude::*;

/// A fixed name for the author at a node. By default, the library would draw a random one.
pub fn actor(id: NodeId) -> ActorId {
    ActorId::from(&id.0.to_be_bytes()[7..])
}

/// Creates a document with a first change, which is the same at all nodes.
pub fn with<T>(
    id: NodeId,
    first: impl FnOnce(&mut Transaction) -> Result<T, AutomergeError>,
) -> Fallible<(Automerge, T)> {
    let mut document = Automerge::new().with_actor(ActorId::from(b"all"));
    let mut transaction = document.transaction();
    let result = first(&mut transaction)?;
    transaction.commit();
    Ok((document.with_actor(actor(id)), result))
}

/// Runs a transaction. Returns the bytes of its change, or `None` if it has changed nothing.
pub fn commit(
    document: &mut Automerge,
    edit: impl FnOnce(&mut Transaction) -> Result<(), AutomergeError>,
) -> Fallible<Option<Vec<u8>>> {
    let mut transaction = document.transaction();
    edit(&mut transaction)?;
    let (hash, _) = transaction.commit();
    let change = hash.and_then(|_| document.get_last_local_change());
    Ok(change.map(|change| change.raw_bytes().to_vec()))
}

/// Implements the methods of `Replica` that exchange bytes, for a tuple that begins with a
/// document.
macro_rules! forward {
    () => {
        fn apply(&mut self, change: Vec<u8>) -> Fallible {
            let change = automerge::Change::from_bytes(change)?;
            Ok(self.0.apply_changes([change])?)
        }

        fn save(&self) -> Fallible<Vec<u8>> {
            Ok(self.0.save())
        }

        fn merge(&mut self, state: Vec<u8>) -> Fallible {
            self.0.merge(&mut Automerge::load(&state)?)?;
            Ok(())
        }
    };
}
pub(super) use forward;
