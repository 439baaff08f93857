//! The test whether any two quorums share a good node agrees with trying all sets of nodes.

use fastrand::Rng;
use quorate_machine::{NodeId, NodeSet};
use quorate_prover::{Specification, Value};

use super::literal_machine::Literal;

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
            .map(|count| vec![(count, *of)])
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
    let sets = sets();
    let mut rng = Rng::with_seed(68);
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

/// Fast Paxos needs a common node in any slow quorum and any two fast ones.
#[test]
fn the_test_is_exact_for_three_quorums() {
    static THREE: Specification = Specification::new(
        "three",
        "sort node
         quorum q0  quorum q1  quorum q2
         axiom [meet] any q0 meets any q1 meets any q2
         safety [nothing] true",
        "",
    );
    let sets = sets();
    let mut rng = Rng::with_seed(84);
    let mut outcomes = [0, 0];
    for _ in 0..3_000 {
        let mut literal = Literal::default();
        let mut shared = vec![NodeSet::first(NODES)];
        for name in ["q0", "q1", "q2"] {
            let of = sets[rng.usize(..sets.len())].union(sets[rng.usize(..sets.len())]);
            let count = rng.usize(of.len() / 2..=of.len());
            let table = [(Vec::new(), vec![(count, of)])].into();
            literal.quorums.insert(name.into(), table);
            let quorums = sets
                .iter()
                .filter(|set| set.intersection(of).len() >= count);
            let narrowed =
                quorums.flat_map(|set| shared.iter().map(|common| common.intersection(*set)));
            shared = narrowed.collect();
        }
        let truth = !shared.contains(&NodeSet::EMPTY);
        let tested = THREE.check_axioms(&literal, NodeSet::first(NODES), &[]);
        assert_eq!(tested.is_ok(), truth, "{:?}", literal.quorums);
        outcomes[usize::from(truth)] += 1;
    }
    assert!(!outcomes.contains(&0), "{outcomes:?}");
}
