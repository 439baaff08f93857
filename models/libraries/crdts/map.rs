//! The glue for a `Map` whose values are registers of the type `MVReg`.

use std::collections::{BTreeMap, BTreeSet};

use crdts::{CmRDT, CvRDT, MVReg, map};
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Replica;

#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    Write(char),
    Remove(char),
}

pub struct Map(crdts::Map<char, MVReg<u64, u64>, u64>, NodeId);

impl Replica for Map {
    type Edit = Edit;
    type Operation = map::Op<char, MVReg<u64, u64>, u64>;
    type State = crdts::Map<char, MVReg<u64, u64>, u64>;
    type Content = BTreeMap<char, BTreeSet<u64>>;

    fn new(id: NodeId) -> Fallible<Self> {
        Ok(Self(crdts::Map::new(), id))
    }

    fn edit(&mut self, edit: &Edit, number: u64) -> Fallible<Option<Self::Operation>> {
        let Self(map, id) = self;
        let context = map.read_ctx().derive_add_ctx(id.0);
        let operation = match *edit {
            Edit::Write(key) => map.update(key, context, |it, context| it.write(number, context)),
            Edit::Remove(key) if map.get(&key).val.is_none() => return Ok(None),
            Edit::Remove(key) => map.rm(key, map.get(&key).derive_rm_ctx()),
        };
        map.apply(operation.clone());
        Ok(Some(operation))
    }

    fn read(&self) -> Self::Content {
        let values = |register: &MVReg<u64, u64>| register.read().val.into_iter().collect();
        let entries = self.0.iter().map(|entry| entry.val);
        entries.map(|(key, it)| (*key, values(it))).collect()
    }

    super::forward!(apply, merge);
}
