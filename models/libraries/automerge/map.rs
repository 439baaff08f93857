//! The glue for one key of an Automerge map, which holds numbers and counters.

use automerge::transaction::Transactable;
use automerge::{Automerge, ROOT, ReadDoc, ScalarValue};
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Replica;

use super::document::{self, commit};

#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    Put,
    Increment,
    Delete,
}

pub struct Map(Automerge);

impl Replica for Map {
    type Edit = Edit;
    type Operation = Vec<u8>;
    type State = Vec<u8>;
    /// The conflicting values of the key, of which the last wins.
    type Content = Vec<String>;

    fn new(id: NodeId) -> Fallible<Self> {
        let (document, ()) = document::with(id, |it| it.put(ROOT, "key", ScalarValue::counter(0)))?;
        Ok(Self(document))
    }

    fn edit(&mut self, edit: &Edit, number: u64) -> Fallible<Option<Vec<u8>>> {
        let value = self.0.get(ROOT, "key")?;
        let is_counter = value.is_some_and(|(value, _)| value.is_counter());
        commit(&mut self.0, |it| match edit {
            Edit::Put => it.put(ROOT, "key", number),
            Edit::Increment if is_counter => it.increment(ROOT, "key", 1),
            Edit::Increment => Ok(()),
            Edit::Delete => it.delete(ROOT, "key"),
        })
    }

    fn read(&self) -> Vec<String> {
        let values = self.0.get_all(ROOT, "key").expect("the root exists");
        values.iter().map(|(value, _)| value.to_string()).collect()
    }

    document::forward!();
}
