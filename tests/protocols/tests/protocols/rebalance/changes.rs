//! Changes of the ring in the situations that a seed rarely meets.

use quorate_machine::{NodeId, NodeSet};
use quorate_models::storage::rebalance::SimulatedDatabase;
use quorate_protocols::storage::database::Hints;
use quorate_protocols::storage::rebalance::{Call, Message, Proposal, Rebalance, Step, View};
use quorate_protocols::values::kv::Operation;
use quorate_protocols::values::ring::{Member, Rack, Ring};
use quorate_simulation::ms;

use super::join;

type Cluster = quorate_simulation::Cluster<'static, SimulatedDatabase>;

/// A ring of this many members with two spares, and with the deployed timeouts. Without hints and
/// anti-entropy, only the streams and the handing over of cells move data.
fn start(size: usize, factor: u32, seed: u64) -> Cluster {
    let members = NodeSet::first(size);
    let nodes = NodeSet::first(size + 2);
    let machine = |me| {
        let mut machine = Rebalance::new(me, members, nodes.difference(members))
            .expect("a ring")
            .with_agreement();
        let member = |node| (node, Member::new(node, Rack(0), 4));
        machine.first = Ring::new(factor, members.iter().map(member)).expect("a ring");
        machine.database.hints = Hints::Off;
        machine.database.anti_entropy = None;
        machine.database.limits.chunk_keys_max = 1;
        machine
    };
    Cluster::new(
        &SimulatedDatabase,
        nodes.iter().map(machine).collect(),
        seed,
    )
}

fn view(cluster: &Cluster, node: u64) -> View {
    let member = &cluster.simulation.members[&NodeId(node)];
    member.machine.view(&member.state.durable)
}

/// Proposes a change at a node, and lets a ballot's time pass.
fn propose(cluster: &mut Cluster, node: u64, proposal: Proposal) {
    cluster.send(NodeId(node), None, |call_id| Call::Change {
        call_id,
        proposal,
    });
    cluster.run(ms(50));
}

fn lose(cluster: &mut Cluster, is_lost: fn(&Message) -> bool) {
    cluster
        .simulation
        .lose(move |_, _, message| is_lost(message));
}

/// Ends all faults, and requires that the ring then settles with this member.
#[track_caller]
fn assert_joins(cluster: &mut Cluster, joiner: u64) {
    cluster.simulation.heal();
    cluster.simulation.interceptor = None;
    cluster.within(cluster.guarantees.recovery, |cluster| {
        let view = view(cluster, joiner);
        matches!(view, View::Settled(_)) && view.members().contains(NodeId(joiner))
    });
    cluster.assert_all_answered();
}

/// The first proposer has promises from all members, but its proposal reaches them only after a
/// rival's has been chosen. Nobody hears of that choice, so later ballots must find it.
#[test]
fn a_proposal_that_arrives_late_does_not_replace_the_chosen_change() {
    let mut cluster = start(5, 3, 0);
    cluster.simulation.sent = Some(Vec::new());
    lose(&mut cluster, |message| {
        matches!(message, Message::Accept { .. })
    });
    propose(&mut cluster, 0, join(5));
    let sent = cluster.simulation.sent.take().into_iter().flatten();
    let withheld: Vec<_> = sent
        .filter(|envelope| matches!(envelope.2, Message::Accept { .. }))
        .collect();
    lose(&mut cluster, |message| {
        matches!(message, Message::Learn { .. })
    });
    cluster.simulation.isolate(NodeId(0));
    propose(&mut cluster, 1, join(6));
    for (from, to, message) in withheld {
        cluster.simulation.inject(from, to, message);
    }
    cluster.run(ms(2_000));
    assert_joins(&mut cluster, 6);
}

/// Only the disks of the other members remember the change, and none of them knows that it was
/// chosen.
#[test]
fn a_chosen_change_ends_although_its_proposer_is_lost_and_all_others_restart() {
    let mut cluster = start(4, 3, 0);
    lose(&mut cluster, |message| {
        matches!(message, Message::Learn { .. })
    });
    propose(&mut cluster, 0, join(4));
    assert!(view(&cluster, 0).next().members().contains(NodeId(4)));
    cluster.simulation.members.remove(&NodeId(0));
    (1..6).for_each(|node| cluster.simulation.restart(NodeId(node)));
    assert_joins(&mut cluster, 4);
}

/// The stream lasts for many polls, each of which repeats a request. If every repetition began a
/// stream of its own, the traffic would grow with the square of the data.
#[test]
fn each_replica_streams_a_key_about_once() {
    const KEYS: u64 = 60;
    let mut cluster = start(3, 3, 0);
    for number in 0..KEYS {
        let (key, value) = (number.to_string(), "value".into());
        let put = cluster.ask(NodeId(number % 3), Operation::Put { key, value });
        cluster.await_reply(cluster.guarantees.latency, put);
    }
    cluster.simulation.speed.round_trip = ms(100);
    propose(&mut cluster, 0, join(3));
    assert_joins(&mut cluster, 3);
    let chunks = cluster.tally().of("message Chunk");
    assert!(chunks <= 2 * 3 * KEYS, "{chunks} chunks");
}

/// A spare is no acceptor, so a proposal that reached no member dies with the spare's crash.
#[test]
fn the_ring_can_change_after_a_spare_has_crashed_in_the_middle_of_its_ballot() {
    let mut cluster = start(3, 3, 0);
    lose(&mut cluster, |message| {
        matches!(message, Message::Accept { .. })
    });
    propose(&mut cluster, 3, join(3));
    cluster.simulation.restart(NodeId(3));
    cluster.simulation.interceptor = None;
    cluster.run(ms(2_000));
    propose(&mut cluster, 0, join(4));
    assert_joins(&mut cluster, 4);
}

/// With one replica of each key, a spare with one token takes keys from a single member. The
/// other members crash when only the spare knows of the switch.
#[test]
fn after_the_switch_a_change_needs_only_the_old_replicas_of_the_keys_that_move() {
    let mut cluster = start(3, 1, 0);
    lose(
        &mut cluster,
        |message| matches!(message, Message::Learn { stage, .. } if stage.step == Step::Switched),
    );
    let proposal = Proposal::Join {
        node: NodeId(3),
        rack: Rack(0),
        virtual_nodes: 1,
    };
    propose(&mut cluster, 0, proposal);
    cluster.run(ms(50));
    let switched = view(&cluster, 3);
    assert_eq!(switched.stage().step, Step::Switched);
    let old_replicas: NodeSet = switched.moves().iter().flat_map(|one| one.old).collect();
    assert_eq!(old_replicas.len(), 1);
    for node in NodeSet::first(3).difference(old_replicas) {
        cluster.simulation.members.remove(&node);
    }
    assert_joins(&mut cluster, 3);
}

/// When a member leaves, most others gain keys, and each of them proposes the switch. On links
/// almost as slow as the default timeouts allow, their ballots must not preempt each other forever.
#[test]
fn a_member_can_leave_a_large_ring_over_slow_links() {
    for seed in 0..3 {
        let mut cluster = start(7, 3, seed);
        cluster.simulation.speed.round_trip = ms(250);
        let node = NodeId(1);
        propose(&mut cluster, 0, Proposal::Leave { node });
        cluster.within(ms(15_000), |cluster| {
            !view(cluster, 0).members().contains(node)
        });
    }
}
