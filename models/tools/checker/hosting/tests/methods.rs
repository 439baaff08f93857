//! Byzantine nodes, messages in flight, and the other methods of a world that the guide lists.

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::action::Action;
use quorate_checker::world::DiskModel;
use quorate_hosting::Opaque;
use quorate_hosting::prelude::*;

const VALIDITY: &str = "only a proposed value is accepted";

/// A node that is called proposes the value to all. A node accepts a value once this many nodes
/// have proposed it. Messages are bytes, which only `describe` makes readable.
struct Witnesses(usize);

#[derive(Debug, Default)]
struct Instance {
    proposers: BTreeMap<u8, NodeSet>,
    accepted: Option<u8>,
}

impl Library for Witnesses {
    type Instance = Instance;
    type Call = u8;
    type Message = Vec<u8>;
    type Timer = ();
    type Durable = Option<u8>;
    type View = Option<u8>;

    fn start(&self, durable: Option<Option<u8>>, _: &mut Io<Self>) -> Fallible<Instance> {
        Ok(Instance {
            accepted: durable.flatten(),
            ..Instance::default()
        })
    }

    fn step(&self, instance: &mut Instance, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        match input {
            Input::Call(value) => io.nodes().iter().for_each(|to| io.send(to, vec![value])),
            Input::Message(from, bytes) if instance.accepted.is_none() => {
                let proposers = instance.proposers.entry(bytes[0]).or_default();
                *proposers = proposers.union(from.into());
                instance.accepted = (proposers.len() >= self.0).then_some(bytes[0]);
            }
            Input::Message(..) | Input::Timer(()) => {}
        }
        Ok(())
    }

    fn on_disconnect(&self, _: &mut Instance, _: NodeId, _: &mut Io<Self>) -> Fallible {
        Ok(())
    }

    fn durable(&self, instance: &Instance) -> Option<Option<u8>> {
        Some(instance.accepted)
    }

    fn view(&self, instance: &Instance) -> Option<u8> {
        instance.accepted
    }

    fn digest(&self, instance: &Instance) -> Option<String> {
        Some(format!("{instance:?}"))
    }

    fn describe(&self, bytes: &Vec<u8>) -> String {
        format!("Propose({})", bytes[0])
    }
}

/// n0 proposes 1.
fn proposal(cluster: Cluster<Witnesses>) -> LibraryWorld<Witnesses> {
    cluster
        .client_at(0..1, [1])
        .world("test")
        .always(VALIDITY, |state| {
            views(state).all(|(_, accepted)| accepted.is_none_or(|value| value == 1))
        })
        .sometimes("all accept", |state| {
            views(state).all(|(_, accepted)| accepted.is_some())
        })
}

#[test]
fn one_byzantine_node_deceives_a_node_that_needs_only_one_witness() {
    let world = |witnesses| {
        let cluster = Cluster::new(3, Witnesses(witnesses));
        proposal(cluster.byzantine_any_of(NodeId(2), [vec![1], vec![2]]))
    };
    world(2).assert_holds();
    world(1).assert_violates(VALIDITY);
    let trace = world(1).report().unwrap().trace.unwrap();
    assert!(trace.contains("Propose(2)"), "{trace}");
}

#[test]
fn a_forger_builds_on_what_it_has_seen() {
    let world = |witnesses| {
        let cluster = Cluster::new(3, Witnesses(witnesses)).byzantine(NodeId(2), |_, seen| {
            let values = seen
                .iter()
                .flat_map(|it| [it.message[0], it.message[0] + 1]);
            let to_both = |value| [0, 1].map(|to| (NodeId(to), vec![value]));
            values.flat_map(to_both).collect()
        });
        proposal(cluster).always("nothing is accepted before the call", |state| {
            state.clients[0].next == 1 || views(state).all(|(_, accepted)| accepted.is_none())
        })
    };
    world(2).assert_holds();
    world(1).assert_violates(VALIDITY);
}

#[test]
fn a_forged_message_that_equals_an_honest_one_is_the_same_message() {
    let cluster = Cluster::new(3, Witnesses(2)).byzantine_any_of(NodeId(2), [vec![1]]);
    let world = proposal(cluster);
    let start = world.initial();
    let (mut honest, mut forged) = (BTreeSet::new(), BTreeSet::new());
    for action in world.actions(&start) {
        if let Action::Forge(sent) = &action {
            forged.insert(sent.message.clone());
        } else if let Some(next) = world.apply(&start, &action) {
            honest.extend(next.network.iter().map(|sent| sent.message.clone()));
        }
    }
    assert_eq!(forged.len(), 1);
    assert_eq!(forged, honest);
}

#[test]
fn a_second_set_of_byzantine_nodes_is_refused() {
    let cluster = Cluster::new(3, Witnesses(2))
        .byzantine_any_of(NodeId(1), [vec![1]])
        .byzantine_any_of(NodeId(2), [vec![1]]);
    let error = proposal(cluster).report().unwrap_err().to_string();
    assert!(error.contains("give all in one call"), "{error}");
}

/// Makes a node propose a value that it was not given.
fn miscounts(_: &mut Instance, input: &mut Input<Witnesses>) {
    if let Input::Call(value) = input {
        *value += 1;
    }
}

#[test]
fn properties_read_messages_in_the_type_of_the_library() {
    const HONEST: &str = "only the given value is proposed";
    let world = |cluster: Cluster<Witnesses>| {
        cluster
            .client_at(0..1, [1])
            .notices_broken_connections()
            .world("test")
            .network(Network::Ordered { resets: 1 })
            .always(HONEST, |state| {
                messages(state).all(|it| it.message.is_none_or(|value| *value == [1]))
            })
            .sometimes("a proposal is on its way to n1", |state| {
                messages(state)
                    .any(|it| (it.from, it.to) == (NodeId(0), NodeId(1)) && it.message.is_some())
            })
            .sometimes("a notice is pending", |state| {
                messages(state).any(|it| it.message.is_none())
            })
    };
    let cluster = || Cluster::new(2, Witnesses(1));
    world(cluster()).assert_holds();
    world(cluster().bug_before_step(miscounts)).assert_violates(HONEST);
}

fn accepted(durable: Option<&Opaque>) -> Option<u8> {
    *durable?.get::<Option<u8>>()
}

#[test]
fn methods_without_a_typed_counterpart_get_opaque_values() {
    const ONE_VALUE: &str = "there is one value";
    let world = |values: [u8; 2]| {
        let cluster = Cluster::new(2, Witnesses(1)).client(values);
        cluster.world("test").always_one_value(
            ONE_VALUE,
            |disk| accepted(disk.as_ref()).iter().map(|it| ((), *it)).collect(),
            |message| vec![((), message.get::<Vec<u8>>()[0])],
        )
    };
    world([1, 1]).assert_holds();
    world([1, 2]).assert_violates(ONE_VALUE);
    let reduced = world([1, 1]).drop_obsolete(
        |_, _| true,
        |_, receiver| accepted(receiver.durable().and_then(Option::as_ref)).is_some(),
    );
    reduced.assert_holds();
    assert!(reduced.report().unwrap().unique < world([1, 1]).report().unwrap().unique);
}

#[test]
fn faults_and_bounds_apply_as_in_any_world() {
    let world = || proposal(Cluster::new(2, Witnesses(1)));
    let states = |world: LibraryWorld<Witnesses>| {
        world.assert_holds();
        world.report().unwrap().unique
    };
    let crashing = || world().crashes(0..2, 1);
    assert!(states(crashing().disk(DiskModel::Lying)) > states(crashing()));
    assert!(states(world().cuts(Cut::all(2), 1)) > states(world()));
    let bounded = world().within("nobody has decided", |state| {
        views(state).all(|(_, it)| it.is_none())
    });
    assert!(bounded.report().unwrap().cut_off > 0);
    let two_proposers = || {
        let cluster = Cluster::new(2, Witnesses(2)).client([1, 1]);
        cluster.world("test").only_observed()
    };
    assert!(states(two_proposers().fuse_invisible_steps()) < states(two_proposers()));
}

#[test]
fn symmetry_is_refused() {
    let world = proposal(Cluster::new(3, Witnesses(1))).symmetric(NodeSet::from(1..3));
    let error = world.report().unwrap_err().to_string();
    assert!(error.contains("remove `.symmetric(..)`"), "{error}");
}
