//! Steps that call `choose`, with counts and traces that were derived by hand.

use quorate_checker::model::NO_PANIC;
use quorate_checker::prefix::{N0, N1, fire, pattern, restart};
use quorate_checker::prelude::*;

use crate::{RELIABLE, exhaust};

state! {
    /// Each node keeps one number. The variant says when it chooses that number.
    enum Dice {
        /// When its timer fires, a node throws `a` below 3, then `b` below `a + 1`, and keeps
        /// `10 * (a + 1) + b`.
        Dependent,
        /// At its first start, a node chooses 1 or 2.
        AtStart,
        /// Whenever its timer fires, n0 marks a random node.
        Gossip,
        /// One outcome of the timer's choice panics.
        Fragile,
        Wide,
        Endless,
    }
}

impl Protocol for Dice {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = ();
    type Durable = usize;
    /// True once the node has received a message.
    type Volatile = bool;

    fn on_start(&self, node: &mut Node<Self>) {
        if *self == Self::AtStart && node.durable == 0 {
            node.durable = 1 + node.choose(2);
            node.send(node.id, ());
        } else if *self != Self::AtStart && node.id == N0 {
            node.set_timer(());
        }
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, (): ()) {
        node.durable = node.durable.max(1);
        node.volatile = true;
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        match self {
            Self::Dependent => {
                let first = 1 + node.choose(3);
                node.durable = 10 * first + node.choose(first);
            }
            Self::Gossip => {
                let peer = node.choose(node.members.len());
                node.send(NodeId(peer as u64), ());
                node.set_timer(());
            }
            Self::Fragile => assert_ne!(node.choose(5), 3, "unlucky"),
            Self::Wide => node.durable = node.choose(40) + node.choose(40),
            Self::Endless => while node.choose(2) == 0 {},
            Self::AtStart => {}
        }
    }
}

#[test]
fn a_step_is_one_transition_for_each_outcome() {
    let outcome = exhaust(&ClusterModel::of("dice", 1, Dice::Dependent));
    assert_eq!((outcome.unique, outcome.generated), (1 + 6, 1 + 6));
}

#[test]
fn a_trace_gives_the_outcomes() {
    let model = ClusterModel::of("dice", 1, Dice::Dependent).always("not 32", |state| {
        state.durable_states().all(|(_, number)| *number != 32)
    });
    let trace = model.report().unwrap().trace.unwrap();
    assert!(trace.contains("and `choose` returns 2, then 2"), "{trace}");
}

#[test]
fn a_panic_after_one_outcome_is_found() {
    ClusterModel::of("dice", 1, Dice::Fragile).assert_violates(NO_PANIC);
}

#[test]
fn no_property_sees_a_node_that_has_yet_to_choose_how_it_starts() {
    let model = || ClusterModel::of("dice", 2, Dice::AtStart).network(RELIABLE);
    model()
        .always("both run", |state| state.running().count() == 2)
        .sometimes("they differ", |state| {
            state
                .durable_states()
                .map(|(_, number)| number)
                .sum::<usize>()
                == 3
        })
        .assert_holds();
    let vacuous = model().sometimes("all have 3", |state| {
        state.running().all(|(_, node)| node.durable == 3)
    });
    assert_eq!(vacuous.report().unwrap().unreached, ["all have 3"]);
    let equal = model().always("not both 2", |state| {
        state.durable_states().any(|(_, number)| *number == 1)
    });
    let trace = equal.report().unwrap().trace.unwrap();
    assert!(
        trace.contains("n1 starts, and `choose` returns 1"),
        "{trace}"
    );
}

#[test]
fn a_prefix_names_its_outcomes() {
    let model = || ClusterModel::of("dice", 1, Dice::Dependent);
    let throws = fire(N0, pattern!(()));
    let error = model()
        .begins_after("the dice are thrown", &[throws])
        .report()
        .unwrap_err();
    assert!(error.to_string().contains("add `.choosing(..)`"), "{error}");
    let thrown = model().begins_after("the dice are thrown", &[throws.choosing(&[1, 0])]);
    let number = thrown.view(&thrown.initial(), |state| {
        state
            .durable_states()
            .map(|(_, number)| *number)
            .sum::<usize>()
    });
    assert_eq!(number, 20);
    let starts = [restart(N0).choosing(&[0]), restart(N1).choosing(&[1])];
    // Each node has received its own message or not.
    assert_eq!(
        exhaust(
            &ClusterModel::of("dice", 2, Dice::AtStart)
                .begins_after("the dice are thrown", &starts)
        )
        .unique,
        2 * 2
    );
}

#[test]
fn a_fair_suffix_varies_its_outcomes_and_the_verdict_says_so() {
    let model = ClusterModel::of("dice", 3, Dice::Gossip).recovers("all are marked", 50, |state| {
        state.durable_states().all(|(_, mark)| *mark == 1)
    });
    let report = model.report().unwrap();
    assert_eq!(report.mismatch, None);
    assert!(
        report
            .premises
            .concat()
            .contains("one pseudo-random sequence of outcomes")
    );
}

#[test]
fn too_many_outcomes_give_no_verdict() {
    for (dice, reason) in [(Dice::Wide, "1024 outcomes"), (Dice::Endless, "16 times")] {
        let error = ClusterModel::of("dice", 1, dice).report().unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
#[should_panic(expected = "n0's timer fires")]
fn a_test_of_a_refuted_model_fails_with_the_trace() {
    ClusterModel::of("dice", 1, Dice::Fragile).assert_holds();
}

#[test]
#[should_panic(expected = "dice: ")]
fn a_test_of_a_bug_that_does_no_harm_fails() {
    ClusterModel::of("dice", 1, Dice::Dependent).assert_violates(NO_PANIC);
}

state! {
    /// A node passes each rumour that is new to it on to one random peer, and also gossips when it
    /// starts.
    struct Rumours { stores_peers: bool }
}

impl Rumours {
    fn peers(node: &Node<Self>) -> Vec<NodeId> {
        node.members
            .iter()
            .filter(|member| *member != node.id)
            .collect()
    }

    fn gossip(&self, node: &mut Node<Self>) {
        let peers = if self.stores_peers {
            node.volatile.clone()
        } else {
            Self::peers(node)
        };
        let peer = peers[node.choose(peers.len())];
        node.send(peer, node.durable);
    }
}

impl Protocol for Rumours {
    type Call = ();
    type Reply = ();
    type Message = bool;
    type Timer = ();
    /// True once the node knows the rumour.
    type Durable = bool;
    type Volatile = Vec<NodeId>;

    fn on_start(&self, node: &mut Node<Self>) {
        if self.stores_peers {
            node.volatile = Self::peers(node);
        }
        self.gossip(node);
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.durable = true;
        self.gossip(node);
        node.reply(id, ());
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, knows: bool) {
        if knows && !node.durable {
            node.durable = true;
            self.gossip(node);
        }
    }
}

fn rumours(stores_peers: bool) -> ModelOf<Rumours> {
    ClusterModel::of("rumours", 3, Rumours { stores_peers }).client([()])
}

#[test]
fn gossip_to_a_random_peer_gets_a_verdict_in_a_symmetric_model() {
    for stores_peers in [false, true] {
        let all = exhaust(&rumours(stores_peers)).unique;
        let model = rumours(stores_peers).symmetric(NodeSet::first(3));
        let report = model.report().unwrap();
        assert_eq!(report.mismatch, None);
        assert_eq!(report.unique == all, stores_peers);
        let is_noted = report.notes().any(|note| note.contains("`NodeSet`"));
        assert_eq!(is_noted, stores_peers);
    }
}

#[test]
fn a_renamed_trace_has_the_outcomes_that_lead_to_its_failing_fair_suffix() {
    let model = rumours(false)
        .network(RELIABLE)
        .symmetric(NodeSet::first(3))
        .recovers("all know", 5, |state| {
            state.durable_states().all(|(_, knows)| *knows)
        });
    let counterexample = model.report().unwrap().counterexample.unwrap();
    assert!(counterexample.fair_suffix.is_some());
}
