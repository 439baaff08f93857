//! The test whether any two quorums share a good node agrees with trying all sets of nodes.

use fastrand::Rng;
use quorate_machine::{NodeId, NodeSet};
use quorate_proofs::{Specification, Value};

use crate::literal::Literal;

const NODES: usize = 4;

static MEETING: Specification = Specification::new(
    "meeting",
    "sort node
     quorum one
     quorum other
     immutable relation good(node)
     axiom [meet] any one meets any other in N. good(N)
     safety [nothing] true",
    "",
);

type Thresholds = Vec<(usize, NodeSet)>;

fn sets() -> Vec<NodeSet> {
    let set = |mask: u32| {
        let nodes = NodeSet::first(NODES).iter();
        nodes.filter(|NodeId(id)| mask >> id & 1 == 1).collect()
    };
    (0..1 << NODES).map(set).collect()
}

/// Returns whether the quorums meet: by the test of the axiom, and by brute force.
fn verdicts(one: &Thresholds, other: &Thresholds, good: NodeSet, sets: &[NodeSet]) -> [bool; 2] {
    let mut literal = Literal::default();
    for (name, thresholds) in [("one", one), ("other", other)] {
        let table = [(Vec::new(), thresholds.clone())].into();
        literal.quorums.insert(name.into(), table);
    }
    let rows = good.iter().map(|node| (vec![Value::from(node.0)], 1));
    literal.immutable.insert("good".into(), rows.collect());
    let tested = MEETING.check_axioms(&literal, NodeSet::first(NODES), &[]);

    let reaches = |set: NodeSet, thresholds: &Thresholds| {
        let is_reached = |&(count, of): &(usize, NodeSet)| set.intersection(of).len() >= count;
        thresholds.iter().all(is_reached)
    };
    let avoids = |first: &NodeSet| {
        let rest = NodeSet::first(NODES).difference(first.intersection(good));
        reaches(*first, one) && reaches(rest, other)
    };
    [tested.is_ok(), !sets.iter().any(avoids)]
}

#[test]
fn the_test_is_exact_for_single_thresholds() {
    let sets = sets();
    let thresholds = |of: &NodeSet| {
        (0..=of.len() + 1)
            .map(|it| vec![(it, *of)])
            .collect::<Vec<_>>()
    };
    let quorums: Vec<Thresholds> = sets.iter().flat_map(thresholds).collect();
    for one in &quorums {
        for other in &quorums {
            // All nodes are alike, so only the number of good ones matters.
            for good in (0..=NODES).map(NodeSet::first) {
                let [tested, truth] = verdicts(one, other, good, &sets);
                assert_eq!(tested, truth, "{one:?} and {other:?} in {good}");
            }
        }
    }
}

/// The test compares one threshold of each quorum, so it can miss that joint quorums meet.
#[test]
fn the_test_accepts_joint_quorums_only_if_they_meet() {
    let (sets, mut rng) = (sets(), Rng::with_seed(68));
    let mut accepted = 0;
    for _ in 0..5_000 {
        let [one, other] = [(); 2].map(|()| {
            let thresholds = [(); 2].map(|()| {
                let of = sets[rng.usize(..sets.len())];
                (rng.usize(..=of.len()), of)
            });
            Vec::from(thresholds)
        });
        let good = NodeSet::first(rng.usize(2..=NODES));
        let [tested, truth] = verdicts(&one, &other, good, &sets);
        assert!(truth || !tested, "{one:?} and {other:?} in {good}");
        accepted += usize::from(tested);
    }
    assert!((500..4_500).contains(&accepted), "{accepted}");
}
