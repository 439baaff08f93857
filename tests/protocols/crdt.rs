//! Convergent values: the laws of their joins, and all short runs of two replicas against an
//! oracle. Seeded bugs violate each.

use std::collections::BTreeSet;
use std::fmt::Debug;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_machine::NodeId;
use quorate_protocols::values::crdt::{GCounter, Join, LwwRegister, MvRegister, OrSet, PnCounter};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The kind of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// Increments, adds the element, or writes.
    Up,
    /// Decrements, or removes the element.
    Down,
}

#[derive(Clone, Debug)]
struct Update {
    node: u64,
    kind: Kind,
    /// The updates that its replica had seen.
    past: BTreeSet<usize>,
}

/// A step of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Move {
    Update(u64, Kind),
    /// The first replica merges the state of the second.
    Merge(u64, u64),
}

/// A type, and an oracle for its value.
trait Type: Clone + Debug + Default + PartialEq {
    const KINDS: &'static [Kind];
    /// No two updates have one `id`.
    fn update(&mut self, node: NodeId, kind: Kind, id: usize);
    fn merge(&mut self, other: &Self);
    fn value_of(&self) -> Vec<i128>;
    /// The value at a replica that has seen the updates in `known`.
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128>;
}

fn count(all: &[Update], known: &BTreeSet<usize>, kind: Kind) -> i128 {
    known.iter().filter(|id| all[**id].kind == kind).count() as i128
}

impl Type for GCounter {
    const KINDS: &'static [Kind] = &[Kind::Up];
    fn update(&mut self, node: NodeId, _: Kind, _: usize) {
        self.add(node).expect("a small count");
    }
    fn merge(&mut self, other: &Self) {
        self.join(other);
    }
    fn value_of(&self) -> Vec<i128> {
        vec![i128::try_from(self.value()).expect("a small count")]
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        vec![count(all, known, Kind::Up)]
    }
}

impl Type for PnCounter {
    const KINDS: &'static [Kind] = &[Kind::Up, Kind::Down];
    fn update(&mut self, node: NodeId, kind: Kind, _: usize) {
        let counter = match kind {
            Kind::Up => &mut self.added,
            Kind::Down => &mut self.taken,
        };
        counter.add(node).expect("a small count");
    }
    fn merge(&mut self, other: &Self) {
        self.join(other);
    }
    fn value_of(&self) -> Vec<i128> {
        vec![self.value()]
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        vec![count(all, known, Kind::Up) - count(all, known, Kind::Down)]
    }
}

/// The element is present if the replica knows an add that no known remove had seen.
fn is_member(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
    let removed = |add: &usize| {
        let mut removes = known.iter().filter(|id| all[**id].kind == Kind::Down);
        removes.any(|id| all[*id].past.contains(add))
    };
    let mut adds = known.iter().filter(|id| all[**id].kind == Kind::Up);
    if adds.any(|add| !removed(add)) {
        vec![7]
    } else {
        vec![]
    }
}

impl Type for OrSet<i128> {
    const KINDS: &'static [Kind] = &[Kind::Up, Kind::Down];
    fn update(&mut self, node: NodeId, kind: Kind, _: usize) {
        match kind {
            Kind::Up => self.add(node, 7).expect("few adds"),
            Kind::Down => self.remove(&7),
        }
    }
    fn merge(&mut self, other: &Self) {
        self.join(other);
    }
    fn value_of(&self) -> Vec<i128> {
        self.iter().copied().collect()
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        is_member(all, known)
    }
}

/// The Lamport time of a write.
fn time(all: &[Update], id: usize) -> u64 {
    1 + all[id]
        .past
        .iter()
        .map(|past| time(all, *past))
        .max()
        .unwrap_or(0)
}

fn last_write(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
    let last = known
        .iter()
        .max_by_key(|id| (time(all, **id), all[**id].node));
    last.map(|id| *id as i128).into_iter().collect()
}

impl Type for LwwRegister<i128> {
    const KINDS: &'static [Kind] = &[Kind::Up];
    fn update(&mut self, node: NodeId, _: Kind, id: usize) {
        self.write(node, id as i128).expect("a small time");
    }
    fn merge(&mut self, other: &Self) {
        self.join(other);
    }
    fn value_of(&self) -> Vec<i128> {
        self.value().copied().into_iter().collect()
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        last_write(all, known)
    }
}

impl Type for MvRegister<i128> {
    const KINDS: &'static [Kind] = &[Kind::Up];
    fn update(&mut self, node: NodeId, _: Kind, id: usize) {
        self.write(node, id as i128).expect("a small count");
    }
    fn merge(&mut self, other: &Self) {
        self.join(other);
    }
    fn value_of(&self) -> Vec<i128> {
        let mut values: Vec<i128> = self.values().copied().collect();
        values.sort_unstable();
        values
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        let is_last = |id: &&usize| !known.iter().any(|other| all[*other].past.contains(*id));
        known.iter().filter(is_last).map(|id| *id as i128).collect()
    }
}

/// A seeded bug: a counter whose merge is a sum.
#[derive(Clone, Debug, Default, PartialEq)]
struct Summed(i128);

impl Type for Summed {
    const KINDS: &'static [Kind] = &[Kind::Up];
    fn update(&mut self, _: NodeId, _: Kind, _: usize) {
        self.0 += 1;
    }
    fn merge(&mut self, other: &Self) {
        self.0 += other.0;
    }
    fn value_of(&self) -> Vec<i128> {
        vec![self.0]
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        vec![count(all, known, Kind::Up)]
    }
}

/// A seeded bug: a counter that is one number, whose merge is the maximum.
#[derive(Clone, Debug, Default, PartialEq)]
struct LargerSum(i128);

impl Type for LargerSum {
    const KINDS: &'static [Kind] = &[Kind::Up];
    fn update(&mut self, _: NodeId, _: Kind, _: usize) {
        self.0 += 1;
    }
    fn merge(&mut self, other: &Self) {
        self.0 = self.0.max(other.0);
    }
    fn value_of(&self) -> Vec<i128> {
        vec![self.0]
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        vec![count(all, known, Kind::Up)]
    }
}

/// A seeded bug: a set whose removes cover all adds, and not only those that they had seen.
#[derive(Clone, Debug, Default, PartialEq)]
struct NoDots {
    added: bool,
    removed: bool,
}

impl Type for NoDots {
    const KINDS: &'static [Kind] = &[Kind::Up, Kind::Down];
    fn update(&mut self, _: NodeId, kind: Kind, _: usize) {
        match kind {
            Kind::Up => self.added = true,
            Kind::Down => self.removed |= self.added,
        }
    }
    fn merge(&mut self, other: &Self) {
        self.added |= other.added;
        self.removed |= other.removed;
    }
    fn value_of(&self) -> Vec<i128> {
        if self.added && !self.removed {
            vec![7]
        } else {
            vec![]
        }
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        is_member(all, known)
    }
}

/// A seeded bug: a register in which the last value to arrive wins.
#[derive(Clone, Debug, Default, PartialEq)]
struct ReceiveTime(Option<i128>);

impl Type for ReceiveTime {
    const KINDS: &'static [Kind] = &[Kind::Up];
    fn update(&mut self, _: NodeId, _: Kind, id: usize) {
        self.0 = Some(id as i128);
    }
    fn merge(&mut self, other: &Self) {
        if other.0.is_some() {
            self.0 = other.0;
        }
    }
    fn value_of(&self) -> Vec<i128> {
        self.0.into_iter().collect()
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        last_write(all, known)
    }
}

/// A seeded bug: a register whose merge keeps the values of both replicas.
#[derive(Clone, Debug, Default, PartialEq)]
struct NothingOverwritten(BTreeSet<i128>);

impl Type for NothingOverwritten {
    const KINDS: &'static [Kind] = &[Kind::Up];
    fn update(&mut self, _: NodeId, _: Kind, id: usize) {
        self.0 = [id as i128].into();
    }
    fn merge(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }
    fn value_of(&self) -> Vec<i128> {
        self.0.iter().copied().collect()
    }
    fn expected(all: &[Update], known: &BTreeSet<usize>) -> Vec<i128> {
        <MvRegister<i128> as Type>::expected(all, known)
    }
}

/// A run of some replicas, each with the updates that it has seen.
#[derive(Clone)]
struct Run<T> {
    replicas: Vec<(T, BTreeSet<usize>)>,
    all: Vec<Update>,
}

impl<T: Type> Run<T> {
    fn new(replicas: usize) -> Self {
        Self {
            replicas: vec![(T::default(), BTreeSet::new()); replicas],
            all: Vec::new(),
        }
    }

    /// Takes a step. True if the replica then has the expected value.
    fn step(&mut self, step: Move) -> bool {
        let place = |node: u64| usize::try_from(node).expect("a few replicas");
        let changed = match step {
            Move::Update(node, kind) => {
                let id = self.all.len();
                let (state, known) = &mut self.replicas[place(node)];
                self.all.push(Update {
                    node,
                    kind,
                    past: known.clone(),
                });
                known.insert(id);
                state.update(NodeId(node), kind, id);
                node
            }
            Move::Merge(to, from) => {
                let (theirs, seen) = self.replicas[place(from)].clone();
                let (state, known) = &mut self.replicas[place(to)];
                state.merge(&theirs);
                known.extend(seen);
                to
            }
        };
        let (state, known) = &self.replicas[place(changed)];
        state.value_of() == T::expected(&self.all, known)
    }
}

/// All moves of two replicas.
fn moves<T: Type>() -> Vec<Move> {
    let updates = |node| T::KINDS.iter().map(move |kind| Move::Update(node, *kind));
    let mut moves: Vec<Move> = updates(0).chain(updates(1)).collect();
    moves.extend([Move::Merge(0, 1), Move::Merge(1, 0)]);
    moves
}

/// The shortest run of two replicas that leads to a wrong value, of at most `steps` moves; and the
/// number of runs tried.
fn shortest<T: Type>(steps: usize) -> (Option<Vec<Move>>, usize) {
    let mut runs = vec![(Run::<T>::new(2), Vec::new())];
    let mut tried = 0;
    for _ in 0..steps {
        let mut longer = Vec::new();
        for (run, path) in &runs {
            for what in moves::<T>() {
                let mut next = run.clone();
                let mut path = path.clone();
                path.push(what);
                tried += 1;
                if !next.step(what) {
                    return (Some(path), tried);
                }
                longer.push((next, path));
            }
        }
        runs = longer;
    }
    (None, tried)
}

#[test]
fn all_runs_of_seven_moves_with_one_kind_of_update_have_the_expected_values() {
    let four = (1..=7).map(|steps| 4_usize.pow(steps)).sum();
    assert_eq!(shortest::<GCounter>(7), (None, four));
    assert_eq!(shortest::<LwwRegister<i128>>(7), (None, four));
    assert_eq!(shortest::<MvRegister<i128>>(7), (None, four));
}

#[test]
fn all_runs_of_six_moves_with_two_kinds_of_updates_have_the_expected_values() {
    let six = (1..=6).map(|steps| 6_usize.pow(steps)).sum();
    assert_eq!(shortest::<PnCounter>(6), (None, six));
    assert_eq!(shortest::<OrSet<i128>>(6), (None, six));
}

const UP: fn(u64) -> Move = |node| Move::Update(node, Kind::Up);

fn counterexample<T: Type>() -> Vec<Move> {
    shortest::<T>(5).0.expect("five moves violate it")
}

#[test]
fn a_counter_is_wrong_if_its_merge_is_a_sum() {
    assert_eq!(
        counterexample::<Summed>(),
        [UP(0), Move::Merge(1, 0), Move::Merge(0, 1)]
    );
}

#[test]
fn a_counter_is_wrong_if_it_is_one_number() {
    assert_eq!(
        counterexample::<LargerSum>(),
        [UP(0), UP(1), Move::Merge(0, 1)]
    );
}

#[test]
fn a_set_is_wrong_if_removes_cover_unseen_adds() {
    let path = [UP(0), Move::Update(0, Kind::Down), UP(0)];
    assert_eq!(counterexample::<NoDots>(), path);
}

#[test]
fn a_register_is_wrong_if_the_last_arrival_wins() {
    assert_eq!(
        counterexample::<ReceiveTime>(),
        [UP(0), UP(1), Move::Merge(1, 0)]
    );
}

#[test]
fn a_register_is_wrong_if_its_merge_overwrites_nothing() {
    let path = [UP(0), Move::Merge(1, 0), UP(0), Move::Merge(0, 1)];
    assert_eq!(counterexample::<NothingOverwritten>(), path);
}

fn joined<T: Type>(one: &T, other: &T) -> T {
    let mut joined = one.clone();
    joined.merge(other);
    joined
}

/// The law of join-semilattices that the states of a run violate.
fn violated<T: Type>(moves: &[Move]) -> Option<&'static str> {
    let mut run = Run::<T>::new(3);
    let mut states = vec![T::default()];
    for what in moves {
        let before = run.replicas.clone();
        run.step(*what);
        for ((old, _), (new, _)) in before.iter().zip(&run.replicas) {
            if joined(old, new) != *new {
                return Some("inflation");
            }
        }
        states.extend(run.replicas.iter().map(|(state, _)| state.clone()));
        states.dedup();
    }
    for a in &states {
        if joined(a, a) != *a {
            return Some("idempotence");
        }
        for b in &states {
            if joined(a, b) != joined(b, a) {
                return Some("commutativity");
            }
            for c in states.iter().step_by(3) {
                if joined(&joined(a, b), c) != joined(a, &joined(b, c)) {
                    return Some("associativity");
                }
            }
        }
    }
    None
}

fn encoded<T: Serialize + DeserializeOwned + PartialEq + Debug + Type>(moves: &[Move]) {
    let mut run = Run::<T>::new(3);
    for what in moves {
        assert!(run.step(*what), "a replica has a wrong value");
    }
    for (state, _) in &run.replicas {
        let bytes = postcard::to_stdvec(state).expect("plain data can be encoded");
        assert_eq!(postcard::from_bytes::<T>(&bytes).as_ref(), Ok(state));
    }
}

fn some_moves(kinds: &'static [Kind]) -> impl Strategy<Value = Vec<Move>> {
    let kind = proptest::sample::select(kinds);
    let one = prop_oneof![
        (0..3_u64, kind).prop_map(|(node, kind)| Move::Update(node, kind)),
        (0..3_u64, 1..3_u64).prop_map(|(to, by)| Move::Merge(to, (to + by) % 3)),
    ];
    vec(one, 0..10)
}

proptest! {
    #[test]
    fn joins_obey_the_laws_of_semilattices_and_values_survive_encoding(
        moves in some_moves(&[Kind::Up]),
        both in some_moves(&[Kind::Up, Kind::Down]),
    ) {
        prop_assert_eq!(violated::<GCounter>(&moves), None);
        prop_assert_eq!(violated::<LwwRegister<i128>>(&moves), None);
        prop_assert_eq!(violated::<MvRegister<i128>>(&moves), None);
        prop_assert_eq!(violated::<PnCounter>(&both), None);
        prop_assert_eq!(violated::<OrSet<i128>>(&both), None);
        encoded::<GCounter>(&moves);
        encoded::<LwwRegister<i128>>(&moves);
        encoded::<MvRegister<i128>>(&moves);
        encoded::<PnCounter>(&both);
        encoded::<OrSet<i128>>(&both);
    }
}

#[test]
fn add_many_is_repeated_add_or_refused_as_a_whole() {
    let me = NodeId(1);
    let mut many = GCounter::default();
    let mut one_by_one = GCounter::default();
    for times in [0, 3, 1] {
        many.add_many(me, times).expect("a small count");
        for _ in 0..times {
            one_by_one.add(me).expect("a small count");
        }
        assert_eq!(many, one_by_one);
    }
    let before = many.clone();
    assert!(many.add_many(me, u64::MAX - 3).is_err());
    assert_eq!(many, before);
    many.add_many(me, u64::MAX - 4).expect("the largest count");
    assert!(many.add(me).is_err());
}

#[test]
fn bugs_violate_the_laws_of_semilattices() {
    let concurrent = [UP(0), UP(1)];
    assert_eq!(violated::<Summed>(&concurrent), Some("inflation"));
    assert_eq!(violated::<ReceiveTime>(&concurrent), Some("commutativity"));
    let overwritten = [UP(0), UP(0)];
    assert_eq!(
        violated::<NothingOverwritten>(&overwritten),
        Some("inflation")
    );
}
