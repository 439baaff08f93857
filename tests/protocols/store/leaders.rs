//! The store finds a leader in the situations that its growing timeouts make hard.

use quorate_machine::{NodeId, NodeSet};
use quorate_models::store::SimulatedStore;
use quorate_protocols::storage::store::{Durable, Role, Term};
use quorate_simulation::{Cluster, Dice, Subject as _};

type Stores = Cluster<'static, SimulatedStore>;

fn start(size: usize, seed: u64) -> Stores {
    let machines = SimulatedStore.machines(&mut Dice::new(seed), Some(size));
    Cluster::new(&SimulatedStore, machines, seed)
}

/// Waits until one of these members leads, and returns it.
fn await_leader(cluster: &mut Stores, nodes: NodeSet) -> NodeId {
    let leader = |cluster: &Stores| {
        let role = |node| &cluster.simulation.members[&node].state.volatile.role;
        nodes
            .iter()
            .find(|node| matches!(role(*node), Role::Leader(_)))
    };
    cluster.reaches(cluster.promises.recovery, |it| leader(it).is_some());
    leader(cluster).expect("a leader")
}

/// Each leader is deposed by a failed quorum check, and hears of no later election. In the end only
/// former leaders are left, and their timeouts have grown.
#[test]
fn former_leaders_elect_one_of_themselves() {
    for seed in 0..8 {
        let mut cluster = start(3, seed);
        let mut never_led = NodeSet::first(3);
        for _ in 0..2 {
            let leader = await_leader(&mut cluster, never_led);
            cluster.assert_serves(never_led, 1);
            cluster.simulation.isolate(leader);
            never_led.remove(leader);
        }
        never_led
            .iter()
            .for_each(|node| drop(cluster.simulation.members.remove(&node)));
        cluster.run(cluster.promises.recovery);
        cluster.simulation.heal();
        cluster.assert_serves(cluster.simulation.live(), 1);
    }
}

/// The member n0 has been down for a thousand terms, and now only it reaches a majority.
#[test]
fn a_member_that_is_far_behind_is_elected_at_once() {
    let mut cluster = start(4, 0);
    let others = NodeSet::first(4).difference(NodeId(0).into());
    for node in others {
        let machine = cluster.simulation.members[&node].machine.clone();
        let disk = Durable {
            term: Term(1_000),
            ..Durable::default()
        };
        cluster.simulation.start(node, machine, disk);
        let links = others.iter().map(|other| (node, other));
        cluster.simulation.faults.cuts.extend(links);
    }
    cluster.assert_serves(NodeSet::first(4), 1);
}
