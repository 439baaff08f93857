//! Logical clocks as values, against plain models of them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::NodeId;
use quorate_protocols::values::clock::{
    Dot, Exhausted, Hybrid, HybridTime, Lamport, Refusal, Relation, Siblings, Stamp, Vector,
    Version,
};

use crate::prelude::*;

#[test]
fn an_exhausted_clock_refuses_and_does_not_change() {
    let me = NodeId(0);
    let end = Stamp {
        time: u64::MAX,
        node: NodeId(1),
    };
    let mut lamport = Lamport::default();
    assert_eq!(lamport.receive(me, end), Err(Exhausted));
    assert_eq!(lamport, Lamport::default());

    let full = Vector::from_iter([(me, u64::MAX)]);
    let mut vector = full.clone();
    let sent = Vector::from_iter([(NodeId(1), 1)]);
    assert_eq!(vector.tick(me), Err(Exhausted));
    assert_eq!(vector.receive(me, &sent), Err(Exhausted));
    assert_eq!(vector, full);

    let mut siblings = Siblings::default();
    assert_eq!(siblings.write(me, &full, 'A'), Err(Exhausted));
    assert_eq!(siblings, Siblings::default());
}

#[test]
fn an_exhausted_hybrid_counter_waits_for_physical_time() {
    let end = HybridTime {
        physical: 5,
        counter: u32::MAX,
    };
    let mut own = Hybrid::from(end);
    assert_eq!(own.tick(5), Err(Exhausted));
    assert_eq!(own.latest(), end);
    let mut other = Hybrid::default();
    assert_eq!(other.receive(5, end, 0), Err(Refusal::Exhausted));
    assert_eq!(other, Hybrid::default());
    let next = HybridTime {
        physical: 6,
        counter: 0,
    };
    assert_eq!(own.tick(6), Ok(next));
    assert_eq!(other.receive(6, end, 0), Ok(next));
}

#[test]
fn a_message_is_refused_if_its_sender_is_too_far_ahead() {
    let sent = HybridTime {
        physical: 10,
        counter: 0,
    };
    let mut clock = Hybrid::default();
    let refusal = Refusal::Drift { ahead: 4 };
    assert_eq!(clock.receive(6, sent, 3), Err(refusal));
    assert_eq!(clock, Hybrid::default());
    let received = HybridTime { counter: 1, ..sent };
    assert_eq!(clock.receive(7, sent, 3), Ok(received));
}

fn version(node: u64, counter: u64, past: &[(u64, u64)]) -> Version<u8> {
    let node = NodeId(node);
    Version {
        dot: Dot { node, counter },
        past: past
            .iter()
            .map(|(node, count)| (NodeId(*node), *count))
            .collect(),
        value: 7,
    }
}

fn decodes(versions: &[Version<u8>]) -> bool {
    let bytes = postcard::to_stdvec(versions).expect("versions can be written");
    postcard::from_bytes::<Siblings<u8>>(&bytes).is_ok_and(|it| it.versions() == versions)
}

#[test]
fn invalid_siblings_are_not_decoded() {
    assert!(decodes(&[]));
    assert!(decodes(&[version(0, 1, &[]), version(1, 1, &[])]));
    assert!(decodes(&[version(0, 2, &[(0, 1)]), version(0, 3, &[])]));
    // Out of order, repeated, and numbered 0.
    assert!(!decodes(&[version(1, 1, &[]), version(0, 1, &[])]));
    assert!(!decodes(&[version(0, 1, &[]), version(0, 1, &[])]));
    assert!(!decodes(&[version(0, 0, &[])]));
    // One overwrites the other, or itself.
    assert!(!decodes(&[version(0, 1, &[]), version(1, 1, &[(0, 1)])]));
    assert!(!decodes(&[version(0, 1, &[(0, 1)])]));
}

#[test]
fn a_vector_that_lists_a_zero_is_not_decoded() {
    let decode = |counts: &[(u64, u64)]| {
        let counts: BTreeMap<u64, u64> = counts.iter().copied().collect();
        let bytes = postcard::to_stdvec(&counts).expect("counts can be written");
        postcard::from_bytes::<Vector>(&bytes).ok()
    };
    let expected = Vector::from_iter([(NodeId(0), 1), (NodeId(3), 2)]);
    assert_eq!(decode(&[(0, 1), (3, 2)]), Some(expected));
    assert_eq!(decode(&[]), Some(Vector::new()));
    assert_eq!(decode(&[(0, 1), (3, 0)]), None);
}

/// The plain model of a vector: a count for each of three nodes.
fn counts() -> impl Strategy<Value = [u64; 3]> {
    [0..4_u64, 0..4_u64, 0..4_u64]
}

fn of(counts: [u64; 3]) -> Vector {
    (0..).map(NodeId).zip(counts).collect()
}

fn largest(one: [u64; 3], other: [u64; 3]) -> [u64; 3] {
    [0, 1, 2].map(|node| one[node].max(other[node]))
}

fn merged(one: &Vector, other: &Vector) -> Vector {
    let mut merged = one.clone();
    merged.merge(other);
    merged
}

/// Fig. 5 of the paper, word for word: the receipt of `sent` after `last`, at physical time `now`.
fn figure_five(last: (u64, u32), now: u64, sent: (u64, u32)) -> (u64, u32) {
    let l = last.0.max(sent.0).max(now);
    let c = if l == last.0 && l == sent.0 {
        last.1.max(sent.1) + 1
    } else if l == last.0 {
        last.1 + 1
    } else if l == sent.0 {
        sent.1 + 1
    } else {
        0
    };
    (l, c)
}

fn hybrid_time((physical, counter): (u64, u32)) -> HybridTime {
    HybridTime { physical, counter }
}

/// A step of three replicas of a key and their clients.
#[derive(Clone, Debug)]
enum Step {
    /// A client reads at a replica.
    Read(usize),
    /// The client of an earlier read, or one that has read nothing, writes at a replica.
    Write(usize, usize),
    /// The first replica merges the versions of the second.
    Merge(usize, usize),
}

fn step() -> impl Strategy<Value = Step> {
    any_of! {
        Step::Read(0..3_usize),
        Step::Write(0..3_usize, 0..8_usize),
        Step::Merge(0..3_usize, 0..3_usize),
    }
}

/// A replica, and the writes that have reached it.
#[derive(Clone, Default)]
struct Known {
    siblings: Siblings<usize>,
    writes: BTreeSet<usize>,
}

impl Known {
    /// The writes that none of the others overwrites. `pasts` has those that each overwrites.
    fn current(&self, pasts: &[BTreeSet<usize>]) -> BTreeSet<usize> {
        let overwritten = |write: &usize| self.writes.iter().any(|by| pasts[*by].contains(write));
        let current = self.writes.iter().filter(|write| !overwritten(write));
        current.copied().collect()
    }
}

/// Runs three replicas, and compares their siblings with the known writes at every step.
fn run(steps: Vec<Step>) -> [Known; 3] {
    let mut replicas = <[Known; 3]>::default();
    let mut pasts: Vec<BTreeSet<usize>> = Vec::new();
    let mut reads = vec![(Vector::new(), BTreeSet::new())];
    for step in steps {
        let at = match step {
            Step::Read(at) => {
                let Known { siblings, writes } = &replicas[at];
                reads.push((siblings.context(), writes.clone()));
                at
            }
            Step::Write(at, read) => {
                let (context, read) = &reads[read % reads.len()];
                let write = pasts.len();
                pasts.push(read.clone());
                let known = &mut replicas[at];
                let me = NodeId(at as u64);
                let dot = known.siblings.write(me, context, write);
                assert_eq!(dot.expect("the count is small").node, me);
                known.writes.extend(read);
                known.writes.insert(write);
                at
            }
            Step::Merge(to, from) => {
                let other = replicas[from].clone();
                replicas[to].siblings.merge(&other.siblings);
                replicas[to].writes.extend(other.writes);
                to
            }
        };
        let known = &replicas[at];
        let kept: BTreeSet<usize> = known.siblings.values().copied().collect();
        assert_eq!(kept.len(), known.siblings.versions().len());
        assert_eq!(kept, known.current(&pasts));
    }
    replicas
}

fn both(one: &Siblings<usize>, other: &Siblings<usize>) -> Siblings<usize> {
    let mut both = one.clone();
    both.merge(other);
    both
}

proptest! {
    #[test]
    fn lamports_clock_is_one_more_than_the_larger(
        moves in vec(prop_oneof![Just(None), (0..9_u64).prop_map(Some)], 0..20),
    ) {
        let mut clock = Lamport::default();
        let mut expected = 0;
        for sent in moves {
            expected = 1 + expected.max(sent.unwrap_or(0));
            let stamp = match sent {
                None => clock.tick(NodeId(1)),
                Some(time) => clock.receive(NodeId(1), Stamp { time, node: NodeId(0) }),
            };
            prop_assert_eq!(stamp, Ok(Stamp { time: expected, node: NodeId(1) }));
            prop_assert_eq!(clock.time(), expected);
        }
    }

    #[test]
    fn stamps_are_ordered_by_time_and_then_by_node(
        one in (0..3_u64, 0..3_u64),
        other in (0..3_u64, 0..3_u64),
    ) {
        let stamp = |(time, node)| Stamp { time, node: NodeId(node) };
        prop_assert_eq!(stamp(one).cmp(&stamp(other)), one.cmp(&other));
    }

    #[test]
    fn vectors_sort_with_each_cause_before_its_effects(one in counts(), other in counts()) {
        prop_assert_eq!(of(one).cmp(&of(other)), one.cmp(&other));
        prop_assert!(!of(one).happens_before(&of(other)) || of(one) < of(other));
    }

    #[test]
    fn vectors_are_merged_and_compared_count_by_count(
        one in counts(),
        other in counts(),
        third in counts(),
    ) {
        let a = of(one);
        let b = of(other);
        let c = of(third);
        prop_assert_eq!(merged(&a, &b), of(largest(one, other)));
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&a, &merged(&b, &c)), merged(&merged(&a, &b), &c));
        prop_assert_eq!(merged(&a, &a), a.clone());
        let at_most = |one: [u64; 3], other: [u64; 3]| (0..3).all(|node| one[node] <= other[node]);
        let expected = match (at_most(one, other), at_most(other, one)) {
            (true, true) => Relation::Equal,
            (true, false) => Relation::Before,
            (false, true) => Relation::After,
            (false, false) => Relation::Concurrent,
        };
        prop_assert_eq!(a.compare(&b), expected);
        prop_assert_eq!(a.compare(&b) == Relation::Equal, a == b);
        prop_assert_eq!(a.is_empty(), one == [0; 3]);
        for (node, count) in (0..).map(NodeId).zip(one) {
            prop_assert_eq!(a.get(node), count);
            for counter in 1..9 {
                let dot = Dot { node, counter };
                prop_assert_eq!(a.covers(dot), counter <= count);
            }
        }
    }

    #[test]
    fn a_receipt_is_a_merge_and_one_more(own in counts(), sent in counts(), me in 0..3_usize) {
        let mut vector = of(own);
        let mut expected = largest(own, sent);
        expected[me] += 1;
        prop_assert_eq!(vector.receive(NodeId(me as u64), &of(sent)), Ok(expected[me]));
        prop_assert_eq!(vector.clone(), of(expected));
        expected[me] += 1;
        prop_assert_eq!(vector.tick(NodeId(me as u64)), Ok(expected[me]));
        prop_assert_eq!(vector, of(expected));
    }

    #[test]
    fn a_vector_comes_back_from_its_bytes(own in counts()) {
        let bytes = postcard::to_stdvec(&of(own)).expect("a vector can be written");
        prop_assert_eq!(postcard::from_bytes::<Vector>(&bytes), Ok(of(own)));
    }

    #[test]
    fn hybrid_clocks_follow_figure_five(
        last in (0..4_u64, 0..4_u32),
        now in 0..5_u64,
        sent in (0..6_u64, 0..4_u32),
        drift_max in 0..4_u64,
    ) {
        let start = Hybrid::from(hybrid_time(last));
        let mut clock = start;
        let received = clock.receive(now, hybrid_time(sent), drift_max);
        if now + drift_max < sent.0 {
            let ahead = sent.0 - now;
            prop_assert_eq!(received, Err(Refusal::Drift { ahead }));
            prop_assert_eq!(clock, start);
        } else {
            let expected = hybrid_time(figure_five(last, now, sent));
            prop_assert_eq!(received, Ok(expected));
            prop_assert_eq!(clock.latest(), expected);
            prop_assert!(start.latest() < expected && hybrid_time(sent) < expected);
        }
        // Fig. 5, send or local event.
        let expected = if now <= last.0 { (last.0, last.1 + 1) } else { (now, 0) };
        let mut clock = start;
        prop_assert_eq!(clock.tick(now), Ok(hybrid_time(expected)));
    }

    #[test]
    fn siblings_are_the_writes_that_no_other_overwrites(steps in vec(step(), 0..40)) {
        let [one, other, third] = run(steps).map(|known| known.siblings);
        prop_assert_eq!(both(&one, &other), both(&other, &one));
        prop_assert_eq!(both(&one, &one), one.clone());
        prop_assert_eq!(
            both(&one, &both(&other, &third)),
            both(&both(&one, &other), &third)
        );
        let bytes = postcard::to_stdvec(&one).expect("siblings can be written");
        prop_assert_eq!(postcard::from_bytes(&bytes), Ok(one));
    }
}
