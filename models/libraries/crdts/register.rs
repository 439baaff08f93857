//! The glue for `MVReg`, a register that keeps all values that were written concurrently.

use std::collections::BTreeSet;

use crdts::{CmRDT, CvRDT, MVReg, mvreg};
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Replica;

#[derive(Clone, Debug, PartialEq)]
pub struct Write;

pub struct Register(MVReg<u64, u64>, NodeId);

impl Replica for Register {
    type Edit = Write;
    type Operation = mvreg::Op<u64, u64>;
    type State = MVReg<u64, u64>;
    type Content = BTreeSet<u64>;

    fn new(id: NodeId) -> Fallible<Self> {
        Ok(Self(MVReg::new(), id))
    }

    fn edit(&mut self, _: &Write, number: u64) -> Fallible<Option<Self::Operation>> {
        let Self(register, id) = self;
        let operation = register.write(number, register.read_ctx().derive_add_ctx(id.0));
        register.apply(operation.clone());
        Ok(Some(operation))
    }

    fn read(&self) -> BTreeSet<u64> {
        self.0.read().val.into_iter().collect()
    }

    super::forward!(apply, merge);
}
