//! The glue for `List`, a sequence that has operations but cannot merge states.

use crdts::{CmRDT, list};
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Replica;

/// An edit at an index.
#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    Insert(usize),
    Delete(usize),
}

pub struct List(crdts::List<u64, u64>, NodeId);

impl Replica for List {
    type Edit = Edit;
    type Operation = list::Op<u64, u64>;
    type State = ();
    type Content = Vec<u64>;

    fn new(id: NodeId) -> Fallible<Self> {
        Ok(Self(crdts::List::new(), id))
    }

    fn edit(&mut self, edit: &Edit, number: u64) -> Fallible<Option<Self::Operation>> {
        let Self(list, id) = self;
        let operation = match *edit {
            Edit::Insert(index) if index > list.len() => None,
            Edit::Insert(index) => Some(list.insert_index(index, number, id.0)),
            Edit::Delete(index) => list.delete_index(index, id.0),
        };
        Ok(operation.inspect(|operation| list.apply(operation.clone())))
    }

    fn read(&self) -> Vec<u64> {
        self.0.iter().copied().collect()
    }

    super::forward!(apply);
}
