//! A world of replicas tells the orders of delivery apart, and notices when it tests nothing.

use std::collections::BTreeSet;

use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Delivery::{self, AnyOrder, Causal, PerAuthor, StatesOnly};
use quorate_hosting::replicas::{
    ALL_ARRIVE, CONTENT_VARIES, CONVERGENCE, OVERTAKING, REPETITION, Replica, ReplicaWorld,
    Replicas,
};

#[derive(Clone, Debug, PartialEq)]
enum Edit {
    Add,
    /// Removes the lowest element that this replica has added.
    RemoveOwn,
    /// Removes the lowest element.
    RemoveAny,
    Nothing,
}

use Edit::{Add, Nothing, RemoveAny, RemoveOwn};

/// A set of unique numbers. Without tombstones it forgets what it has removed, so a removal must
/// follow its addition, and neither a repeated addition nor a merge is safe.
#[derive(Clone, Debug, PartialEq)]
struct Set<const TOMBSTONES: bool> {
    id: NodeId,
    added: BTreeSet<u64>,
    removed: BTreeSet<u64>,
}

impl<const TOMBSTONES: bool> Replica for Set<TOMBSTONES> {
    type Edit = Edit;
    /// An element, and whether it is added.
    type Operation = (u64, bool);
    type State = Self;
    type Content = Vec<u64>;

    fn new(id: NodeId) -> Fallible<Self> {
        Ok(Self {
            id,
            added: BTreeSet::new(),
            removed: BTreeSet::new(),
        })
    }

    fn edit(&mut self, edit: &Edit, number: u64) -> Fallible<Option<(u64, bool)>> {
        let mut removals = self.read().into_iter().map(|element| (element, false));
        let operation = match edit {
            Add => Some((number, true)),
            RemoveOwn => removals.find(|(element, _)| element / 100 == self.id.0),
            RemoveAny => removals.next(),
            Nothing => Some((0, false)),
        };
        operation.map(|it| self.apply(it).map(|()| it)).transpose()
    }

    fn apply(&mut self, (element, is_added): (u64, bool)) -> Fallible {
        if is_added {
            self.added.insert(element);
        } else if TOMBSTONES {
            self.removed.insert(element);
        } else {
            self.added.remove(&element);
        }
        Ok(())
    }

    fn save(&self) -> Fallible<Self> {
        Ok(self.clone())
    }

    fn merge(&mut self, other: Self) -> Fallible {
        self.added.extend(other.added);
        self.removed.extend(other.removed);
        Ok(())
    }

    fn read(&self) -> Vec<u64> {
        self.added.difference(&self.removed).copied().collect()
    }
}

fn forgetful(count: usize, delivery: Delivery, removal: Edit) -> Replicas<Set<false>> {
    let replicas = Replicas::new(count, delivery).authors(0..2);
    replicas.edits(3, [Add, removal])
}

fn careful(delivery: Delivery) -> Replicas<Set<true>> {
    Replicas::new(2, delivery).edits(3, [Add, RemoveAny])
}

fn unreached<R: Replica>(world: ReplicaWorld<R>) -> Vec<&'static str> {
    world.report().unwrap().unreached
}

#[test]
fn a_set_with_tombstones_bears_everything() {
    careful(AnyOrder).repeats(1).world("any").assert_holds();
    careful(AnyOrder).merges(1).world("mixed").assert_holds();
    careful(StatesOnly).merges(2).world("states").assert_holds();
}

#[test]
fn only_any_order_reorders_the_operations_of_one_author() {
    let world = |delivery| forgetful(3, delivery, RemoveOwn).world("own");
    world(PerAuthor).assert_holds();
    world(AnyOrder).assert_violates(CONVERGENCE);
}

#[test]
fn only_causal_order_keeps_a_removal_behind_the_addition_of_another_author() {
    let world = |delivery| forgetful(3, delivery, RemoveAny).world("any");
    world(Causal).assert_holds();
    world(PerAuthor).assert_violates(CONVERGENCE);
}

#[test]
fn a_repeated_addition_undoes_a_removal() {
    let world = forgetful(2, Causal, RemoveAny).repeats(1).world("repeats");
    world.assert_violates(CONVERGENCE);
}

#[test]
fn a_merge_undoes_a_removal() {
    for (delivery, merges) in [(Causal, 1), (StatesOnly, 2)] {
        let replicas = forgetful(2, delivery, RemoveAny).merges(merges);
        replicas.world("merges").assert_violates(CONVERGENCE);
    }
}

#[test]
fn a_world_that_tests_too_little_fails_the_check() {
    let one_author = careful(Causal).authors(0..1);
    assert_eq!(unreached(one_author.world("one")), [ALL_ARRIVE]);
    for (replicas, remedy) in [
        (careful(Causal).edits(0, [Add]), "`Replicas::edits`"),
        (careful(StatesOnly), "`.merges(2)`"),
        (careful(PerAuthor), "add a third replica"),
    ] {
        let advice = replicas.world("wrong").report().unwrap_err().to_string();
        assert!(advice.contains(remedy), "{advice}");
    }
    let empty = careful(Causal).edits(2, [Nothing, RemoveAny]);
    assert_eq!(
        unreached(empty.world("empty")),
        [CONTENT_VARIES, "the edit RemoveAny is made"]
    );
}

#[test]
fn a_network_without_the_faults_that_the_verdict_names_fails_the_check() {
    let repeats = careful(Causal).repeats(1).world("repeats");
    assert_eq!(
        unreached(repeats.network(Network::AtMostOnce)),
        [REPETITION]
    );
    // Among three replicas, an operation can still overtake that of another author.
    let three = Replicas::<Set<true>>::new(3, AnyOrder).edits(2, [Add]);
    let ordered = three.world("any").network(Network::Ordered { resets: 0 });
    assert_eq!(unreached(ordered), [OVERTAKING]);
}

#[test]
fn a_simulation_makes_more_edits_than_a_search() {
    let report = crate::simulate(&careful(Causal).world("careful"), 0..1);
    assert!(crate::calls(&report) > 3);
}

/// A counter that notices a repetition by a list of the operations that have arrived. It forgets
/// to put its own operations on that list.
#[derive(Default)]
struct Counter {
    sum: u64,
    arrived: BTreeSet<u64>,
}

impl Replica for Counter {
    type Edit = ();
    type Operation = u64;
    type State = ();
    type Content = u64;

    fn new(_: NodeId) -> Fallible<Self> {
        Ok(Self::default())
    }

    fn edit(&mut self, (): &(), number: u64) -> Fallible<Option<u64>> {
        self.sum += 1;
        Ok(Some(number))
    }

    fn apply(&mut self, number: u64) -> Fallible {
        self.sum += u64::from(self.arrived.insert(number));
        Ok(())
    }

    fn read(&self) -> u64 {
        self.sum
    }
}

#[test]
fn a_relay_may_echo_the_operation_of_a_replica() {
    let counters = || Replicas::<Counter>::new(2, Causal).edits(2, [()]);
    counters().world("once").assert_holds();
    let echoed = counters().repeats(1).world("echoed");
    echoed.assert_violates(CONVERGENCE);
}

#[test]
fn a_simulation_fails_if_an_edit_is_never_possible_or_never_shows() {
    let world = |alphabet: &[Edit]| careful(Causal).edits(2, alphabet.to_vec()).world("edits");
    crate::assert_never_succeeds(&world(&[RemoveAny]), ALL_ARRIVE);
    crate::assert_never_succeeds(&world(&[Nothing]), CONTENT_VARIES);
    let no_removal = world(&[Nothing, RemoveAny]).except(CONTENT_VARIES);
    crate::assert_never_succeeds(&no_removal, "the edit RemoveAny is made");
    crate::assert_all_work_succeeds(&world(&[Add, RemoveAny]));
}

#[test]
fn only_the_verdict_of_a_search_names_the_limits_of_the_scripts() {
    let world = careful(Causal).merges(1).world("careful");
    let searched = world.bounds().join("; ");
    let simulated = crate::simulate(&world, 0..1).bounds.join("; ");
    for limit in ["at most 3 edits", "at most 1 state"] {
        assert!(searched.contains(limit), "{searched}");
        assert!(!simulated.contains(limit), "{simulated}");
    }
    assert!(simulated.contains("states may be sent"), "{simulated}");
}
