//! Symmetry: both searches against brute force, and the soundness check, on random models.

use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;
use quorate_checker::action::Partition;
use quorate_checker::brute_force::{Counts, count};
use quorate_checker::engine::{Choice, Options, example, ignore_progress, search};
use quorate_checker::ghost::{Ghost, NoGhost};
use quorate_checker::model::ClusterModel;
use quorate_checker::property::Kind;
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::NodeState;
use quorate_checker::symmetry::{Permutation, check_soundness};
use quorate_checker::tooling::DynModel;
use quorate_checker::trace::replay;
use quorate_checker::value::fingerprint;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};
use quorate_models::published::two_phase;
use serde::{Deserialize, Serialize};

use crate::engine::assert_equals_brute_force;
use crate::random_models::{as_brute_force, comparing, each_search, is_within};

/// A machine whose behaviour is a hash of its seed, its input and the numbers of nodes that it
/// knows, never of their ids: unless it is biased, nodes are symmetric.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Unbiased {
    seed: u64,
    nodes: usize,
    /// Prefers the lowest id, which breaks the symmetry.
    is_biased: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Volatile {
    senders: NodeSet,
    values: Map<NodeId, u64>,
    favourite: Option<NodeId>,
    pending: Vec<CallId>,
}

impl Unbiased {
    fn react(
        &self,
        state: &mut State<Self>,
        from: Option<NodeId>,
        input: u64,
        out: &mut Outbox<Self>,
    ) {
        let memory = &mut state.volatile;
        let is_known = from.map(|from| memory.senders.contains(from));
        let is_favourite = from.map(|from| memory.favourite == Some(from));
        let mut values: Vec<u64> = memory.values.values().copied().collect();
        values.sort_unstable();
        let digest = (memory.senders.len(), values, is_known, is_favourite, input);
        // The label is part of the hash: another label is another model for every seed.
        let draw = |label: &str, below: u64| fingerprint(&(self.seed, label, &digest)) % below;
        if let Some(from) = from {
            if draw("hears", 2) == 0 {
                memory.senders.insert(from);
            }
            if draw("notes", 3) == 0 {
                memory.values.insert(from, input);
            }
            if draw("befriends", 3) == 0 {
                memory.favourite = Some(from);
            }
            if self.is_biased {
                memory.favourite = memory.senders.iter().next();
            }
            if draw("answers", 3) == 0 {
                out.send(from, draw("answer", 2));
            }
        }
        match draw("talks", 4) {
            0 => out.broadcast(NodeSet::first(self.nodes).iter(), &draw("word", 2)),
            1 => out.broadcast(memory.senders.iter(), &draw("word", 2)),
            2 => out.broadcast(memory.favourite, &draw("word", 2)),
            _ => {}
        }
        match draw("alarm", 4) {
            0 => out.set_timer(memory.favourite),
            1 => out.cancel_timer(memory.favourite),
            _ => {}
        }
        if draw("finishes", 2) == 0
            && let Some(call_id) = memory.pending.pop()
        {
            out.emit((call_id, memory.favourite));
        }
    }
}

impl Machine for Unbiased {
    type Call = CallId;
    type Message = u64;
    type Timer = Option<NodeId>;
    type Event = (CallId, Option<NodeId>);
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Volatile {
        out.set_timer(None);
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call_id: CallId, out: &mut Outbox<Self>) {
        state.volatile.pending.push(call_id);
        self.react(state, None, 10 + call_id, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: u64,
        out: &mut Outbox<Self>,
    ) {
        self.react(state, Some(from), message, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Option<NodeId>, out: &mut Outbox<Self>) {
        self.react(state, timer, 20, out);
    }

    fn delay(&self, _: &Option<NodeId>) -> Range<Duration> {
        Duration::from_millis(5)..Duration::from_millis(30)
    }
}

/// The last event: the node that emitted it, and its favourite.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Last {
    node: Option<NodeId>,
    favourite: Option<NodeId>,
}

impl Ghost<Unbiased> for Last {
    fn call_id(call: &CallId) -> Option<CallId> {
        Some(*call)
    }

    fn finished((call_id, _): &(CallId, Option<NodeId>)) -> Option<CallId> {
        Some(*call_id)
    }

    fn on_event(&mut self, node: NodeId, (_, favourite): &(CallId, Option<NodeId>)) {
        self.node = Some(node);
        self.favourite = *favourite;
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        Self {
            node: self.node.map(|id| permutation.node(id)),
            favourite: self.favourite.map(|id| permutation.node(id)),
        }
    }
}

/// The parameters of a random model.
#[derive(Clone, Debug)]
struct Plan {
    seed: u64,
    nodes: usize,
    symmetric: Vec<NodeSet>,
    is_biased: bool,
    crashes: u32,
    partitions: u32,
    messages_max: usize,
}

fn plan() -> impl Strategy<Value = Plan> {
    let two = NodeSet::first(2);
    let nodes = prop_oneof![
        Just((3, vec![NodeSet::first(3)])),
        Just((3, vec![two])),
        Just((4, vec![NodeSet::first(4)])),
        Just((4, vec![two, NodeSet::first(4).difference(two)])),
    ];
    (any::<u64>(), nodes, 0..2_u32, 0..2_u32, 2..5_usize).prop_map(
        |(seed, (nodes, symmetric), crashes, partitions, messages_max)| Plan {
            seed,
            nodes,
            symmetric,
            is_biased: false,
            crashes,
            partitions,
            messages_max,
        },
    )
}

impl Plan {
    fn model(&self) -> ClusterModel<Unbiased, Last> {
        let machine = Unbiased {
            seed: self.seed,
            nodes: self.nodes,
            is_biased: self.is_biased,
        };
        let most = self.messages_max;
        let mut model = ClusterModel::new("unbiased", vec![machine; self.nodes], Last::default())
            .client([0_u64, 1])
            .crashes(NodeSet::first(self.nodes), self.crashes)
            .partitions(Partition::all(self.nodes as u64), self.partitions)
            .within("few messages are in flight", move |state| {
                state.messages().count() <= most
            })
            .always(observed("no node emits itself"), |seen| {
                seen.ghost.node.is_none() || seen.ghost.node != seen.ghost.favourite
            })
            .sometimes(observed("a node emits a favourite"), |seen| {
                seen.ghost.favourite.is_some()
            })
            .always(of_nodes("some node has no favourite"), |nodes| {
                let favourites = nodes.iter().filter_map(|node| favourite(node));
                favourites.count() < nodes.len()
            })
            .always("few messages", move |state| state.messages().count() < most);
        for nodes in &self.symmetric {
            model = model.symmetric(*nodes);
        }
        model
    }

    /// The model with every permutation of every state.
    fn whole(&self) -> DynModel {
        DynModel::from(self.model()).without_symmetry()
    }

    /// True if the model is small enough to be compared with brute force.
    fn is_small(&self) -> bool {
        is_within(&self.whole(), 1_500)
    }
}

fn favourite(node: &NodeState<Unbiased>) -> Option<NodeId> {
    node.up().and_then(|state| state.volatile.favourite)
}

proptest! {
    #![proptest_config(comparing(220))]

    #[test]
    fn each_search_counts_one_state_of_each_class_of_permutations(plan in plan()) {
        prop_assume!(plan.is_small());
        let expected = count(plan.model());
        let model = plan.model();
        for options in each_search() {
            let outcome = search(&model, options, &mut ignore_progress);
            prop_assert_eq!(&Counts::from(&outcome), &expected, "{:?}", options);
        }
        // Without the reduction there are more states, and the same results for the properties.
        let whole = search(&plan.whole(), as_brute_force(Choice::Automatic), &mut ignore_progress);
        prop_assert!(expected.unique <= whole.unique);
        prop_assert_eq!(&Counts::from(&whole).decided, &expected.decided);
        let checked = check_soundness(|| plan.model());
        prop_assert_eq!(checked.map(|done| done.states), Ok(whole.unique));
    }

    #[test]
    fn a_trace_of_a_symmetric_model_is_a_path_of_the_whole_model(plan in plan()) {
        prop_assume!(plan.is_small());
        let model = plan.model();
        for property in model.properties() {
            let Some(path) = example(&model, property.name) else {
                continue;
            };
            let decides = property.kind == Kind::Sometimes;
            let steps = replay(&model, &path);
            for (at, (state, _)) in steps.iter().enumerate() {
                let is_last = at + 1 == steps.len();
                prop_assert_eq!(model.satisfies(property, state) == decides, is_last);
            }
        }
    }
}

#[test]
fn a_machine_that_prefers_a_node_is_refuted() {
    let biased = |seed| Plan {
        seed,
        nodes: 3,
        symmetric: vec![NodeSet::first(3)],
        is_biased: true,
        crashes: 0,
        partitions: 0,
        messages_max: 4,
    };
    let refusals: Vec<String> = (0..40)
        .filter_map(|seed| check_soundness(|| biased(seed).model()).err())
        .map(String::from)
        .collect();
    assert!(!refusals.is_empty());
    let names_image = |refusal: &String| refusal.contains("image");
    assert!(refusals.iter().all(names_image), "{refusals:?}");
}

#[test]
fn a_ghost_that_does_not_permute_its_nodes_is_refuted() {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    struct Unpermuted(Option<NodeId>);

    impl Ghost<Unbiased> for Unpermuted {
        fn call_id(call: &CallId) -> Option<CallId> {
            Some(*call)
        }

        fn finished((call_id, _): &(CallId, Option<NodeId>)) -> Option<CallId> {
            Some(*call_id)
        }

        fn on_event(&mut self, node: NodeId, _: &(CallId, Option<NodeId>)) {
            self.0 = Some(node);
        }
    }

    let model = |seed| {
        let machine = Unbiased {
            seed,
            nodes: 3,
            is_biased: false,
        };
        ClusterModel::new("unpermuted", vec![machine; 3], Unpermuted::default())
            .client([0_u64])
            .within("few messages are in flight", |state| {
                state.messages().count() <= 2
            })
            .symmetric(NodeSet::first(3))
    };
    // Models with more than two environments, so that some event was emitted.
    let emits = |seed: &u64| {
        let outcome = search(&model(*seed), Options::default(), &mut ignore_progress);
        outcome.sizes.environments > 2
    };
    let checked = (0..20).filter(emits);
    let refusals = checked.filter_map(|seed| check_soundness(|| model(seed)).err());
    assert!(refusals.count() > 0);
}

#[test]
fn two_phase_commit_has_as_many_states_as_classes_of_resource_managers() {
    // 6,656 is also the count with sorted tuples, a canonical form that exists where no node names
    // another.
    for (resources, reduced) in [(3, 80), (5, 314), (12, 6_656)] {
        let model = two_phase(resources).symmetric(NodeSet::first(resources));
        let outcome = search(&model, Options::default(), &mut ignore_progress);
        assert_eq!(outcome.unique, reduced, "{resources} resource managers");
        assert_eq!(outcome.verdict.to_string(), "PASS");
    }
    let checked = check_soundness(|| two_phase(4).symmetric(NodeSet::first(4)))
        .expect("resource managers are symmetric");
    assert_eq!((checked.states, checked.reduced), (1_568, 166));
    let manager = check_soundness(|| two_phase(3).symmetric(NodeSet::first(4)));
    assert!(
        manager.is_err(),
        "the transaction manager differs from them"
    );
}

/// A machine that draws a number, and sends one message to any node without remembering to which.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Forgetful(NodeSet);

impl Machine for Forgetful {
    type Call = ();
    type Message = ();
    type Timer = (u8, NodeId);
    type Event = ();
    type Durable = ();
    type Volatile = Option<u8>;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Option<u8> {
        self.choices().for_each(|timer| out.set_timer(timer));
        None
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(&self, _: &mut State<Self>, _: NodeId, (): (), _: &mut Outbox<Self>) {}

    fn on_timer(
        &self,
        state: &mut State<Self>,
        (number, to): (u8, NodeId),
        out: &mut Outbox<Self>,
    ) {
        self.choices().for_each(|timer| out.cancel_timer(timer));
        state.volatile = Some(number);
        out.send(to, ());
    }

    fn delay(&self, _: &(u8, NodeId)) -> Range<Duration> {
        Duration::from_millis(5)..Duration::from_millis(30)
    }
}

impl Forgetful {
    fn choices(&self) -> impl Iterator<Item = (u8, NodeId)> {
        (0..6).flat_map(|number| self.0.iter().map(move |to| (number, to)))
    }
}

/// Two such states have the same pairs of parts, up to symmetry, and only all parts together tell
/// them apart.
#[test]
fn a_ring_of_messages_differs_from_one_in_the_other_direction() {
    let all = NodeSet::first(3);
    let model = ClusterModel::new("rings", vec![Forgetful(all); 3], NoGhost).symmetric(all);
    assert_equals_brute_force(&model);
}
