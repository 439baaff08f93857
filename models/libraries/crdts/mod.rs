//! The worlds (finite models) that check four data types of the crate `crdts`.

mod list;
mod map;
mod register;
mod set;

use quorate_hosting::checker::check::Suite;
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Delivery::{self, AnyOrder, Causal, PerAuthor, StatesOnly};
use quorate_hosting::replicas::{CONVERGENCE, Replicas};

use crate::common::protocol;

/// Implements methods of `Replica` by the crate's traits, for a tuple that begins with the data.
macro_rules! forward {
    (apply) => {
        fn apply(&mut self, operation: Self::Operation) -> Fallible {
            self.0.apply(operation);
            Ok(())
        }
    };
    (apply, merge) => {
        super::forward!(apply);

        fn save(&self) -> Fallible<Self::State> {
            Ok(self.0.clone())
        }

        fn merge(&mut self, state: Self::State) -> Fallible {
            self.0.merge(state);
            Ok(())
        }
    };
}
use forward;

fn registers(count: usize, delivery: Delivery, edits: u8) -> Replicas<register::Register> {
    Replicas::new(count, delivery).edits(edits, [register::Write])
}

fn sets(count: usize, delivery: Delivery, edits: u8) -> Replicas<set::Set> {
    use set::Edit::{Add, Remove};
    Replicas::new(count, delivery).edits(edits, [Add('a'), Add('b'), Remove('a')])
}

fn lists(count: usize, delivery: Delivery, edits: u8) -> Replicas<list::List> {
    use list::Edit::{Delete, Insert};
    Replicas::new(count, delivery).edits(edits, [Insert(0), Insert(1), Delete(0)])
}

fn maps(count: usize, delivery: Delivery, edits: u8) -> Replicas<map::Map> {
    use map::Edit::{Remove, Write};
    Replicas::new(count, delivery).edits(edits, [Write('a'), Write('b'), Remove('a'), Remove('b')])
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            let replicas = registers(2, AnyOrder, 3).repeats(1);
            replicas
                .world("register")
                .describe("`MVReg`: two replicas, and three writes in any order, with repetitions.")
        }),
        Check::holds(|| {
            let world = registers(2, Causal, 3).merges(1).world("register-mixed");
            world.describe("`MVReg`: two replicas, three writes in causal order, and a merge.")
        }),
        Check::holds(|| {
            let world = sets(3, PerAuthor, 3).authors(0..2).world("set");
            world.describe(
                "`Orswot`: three replicas; two of them make three edits, each in its order.",
            )
        }),
        Check::holds(|| {
            let world = sets(2, StatesOnly, 3).merges(2).world("set-merges");
            world.describe("`Orswot`: two replicas, three edits, and two merges. No operations.")
        }),
        Check::holds(|| {
            let world = lists(2, Causal, 4).world("list");
            world.describe("`List`: two replicas, and four edits in causal order.")
        }),
        Check::holds(|| {
            let world = sets(2, Causal, 3).merges(1).world("set-mixed");
            world.describe("`Orswot`: two replicas, three edits in causal order, and a merge.")
        })
        .deep(),
    ];
    let violations = vec![
        Check::violates(CONVERGENCE, || {
            let world = sets(2, AnyOrder, 3).world("set-any-order");
            world.describe("Seeded: `Orswot` gets the operations of one author out of order.")
        }),
        Check::violates(CONVERGENCE, || {
            let world = lists(3, PerAuthor, 3)
                .authors(0..2)
                .world("list-per-author");
            world.describe("Seeded: `List` gets operations out of causal order.")
        }),
        Check::violates(CONVERGENCE, || {
            let world = maps(2, Causal, 4).world("map");
            world.describe("Found: `Map` of `MVReg`: two replicas, and four edits in causal order.")
        }),
    ];
    protocol("crdts", "The crate crdts 7.3.2.", worlds, violations)
}
