//! The glue for `Orswot`, a set in which an addition wins against a concurrent removal.

use std::collections::BTreeSet;

use crdts::{CmRDT, CvRDT, Orswot, orswot};
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Replica;

#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    Add(char),
    Remove(char),
}

pub struct Set(Orswot<char, u64>, NodeId);

impl Replica for Set {
    type Edit = Edit;
    type Operation = orswot::Op<char, u64>;
    type State = Orswot<char, u64>;
    type Content = BTreeSet<char>;

    fn new(id: NodeId) -> Fallible<Self> {
        Ok(Self(Orswot::new(), id))
    }

    fn edit(&mut self, edit: &Edit, _: u64) -> Fallible<Option<Self::Operation>> {
        let Self(set, id) = self;
        let operation = match *edit {
            Edit::Add(member) => set.add(member, set.read_ctx().derive_add_ctx(id.0)),
            Edit::Remove(member) if !set.contains(&member).val => return Ok(None),
            Edit::Remove(member) => set.rm(member, set.contains(&member).derive_rm_ctx()),
        };
        set.apply(operation.clone());
        Ok(Some(operation))
    }

    fn read(&self) -> BTreeSet<char> {
        self.0.read().val.into_iter().collect()
    }

    super::forward!(apply, merge);
}
