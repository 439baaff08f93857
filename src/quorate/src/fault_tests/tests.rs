use quorate_server_simulation::{SimulationError, Violation};
use quorate_udp::Deployment;

use super::{Simulation, workload};
use crate::prelude::*;

state! {
    /// n0 issues ids. It may count them only in memory.
    struct Ids { is_forgetful: bool }
}

impl Protocol for Ids {
    type Call = ();
    type Reply = u64;
    type Message = ();
    type Timer = ();
    type Durable = u64;
    type Volatile = u64;

    fn on_start(&self, node: &mut Node<Self>) {
        node.volatile = node.durable;
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.volatile += 1;
        node.durable += u64::from(!self.is_forgetful);
        node.reply(id, node.volatile);
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

fn ids(is_forgetful: bool) -> ModelOf<Ids> {
    ClusterModel::of("ids", 2, Ids { is_forgetful }).client_at(NodeId(0), [()])
}

/// The name of the violated property, or those of the checked and of the unchecked ones.
fn simulate(model: &ModelOf<Ids>) -> Result<[Vec<&'static str>; 2], &'static str> {
    let protocol = &model.machines().next().unwrap().machine().protocol;
    let workload = workload(model, std::convert::identity);
    let deployment = Deployment::protocol("ids", protocol);
    match Simulation::new(deployment, 2, workload.clone()).run(0..8) {
        Ok(_) => Ok([workload.coverage().checked, workload.coverage().unchecked]),
        Err(SimulationError::Failed {
            violation: Violation::Property { name, .. },
            ..
        }) => Err(name),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn a_property_of_the_history_is_checked() {
    let unique = |is_forgetful| {
        ids(is_forgetful).always(observed("unique"), |state| {
            let mut issued = BTreeSet::new();
            let operations = state.ghost.operations();
            operations
                .iter()
                .filter_map(|one| one.reply)
                .all(|id| issued.insert(id))
        })
    };
    assert_eq!(simulate(&unique(false)), Ok([vec!["unique"], vec![]]));
    assert_eq!(simulate(&unique(true)), Err("unique"));
}

#[test]
fn a_property_of_the_nodes_is_checked() {
    let stored = |is_forgetful| {
        ids(is_forgetful).always(of_nodes("stored"), |nodes| {
            nodes
                .running()
                .all(|(_, state)| state.volatile == state.durable)
        })
    };
    assert_eq!(simulate(&stored(false)), Ok([vec!["stored"], vec![]]));
    assert_eq!(simulate(&stored(true)), Err("stored"));
}

#[test]
fn what_a_run_does_not_show_counts_as_unchecked() {
    let model = ids(false)
        .always("a message is sent", |state| {
            state.messages().next().is_some()
        })
        .always("bounded", |state| state.ghost.operations().len() <= 1)
        .only_within_bounds("bounded")
        .each_step("steps", |_, _| false);
    let unchecked = vec!["a message is sent", "bounded", "steps"];
    assert_eq!(simulate(&model), Ok([vec![], unchecked]));
}

#[test]
fn a_property_of_steps_sees_a_restart() {
    let never_falls = |is_forgetful| {
        ids(is_forgetful)
            .crashes(0..2, 1)
            .each_step("counted", |before, after| {
                let is_restart = before.volatile.is_none();
                is_restart
                    || after.durable - before.durable
                        == after.volatile.unwrap() - before.volatile.unwrap()
            })
    };
    never_falls(false).assert_holds();
    never_falls(true).assert_violates("counted");
    let restarts = ids(false).crashes(0..2, 1);
    let is_up = restarts.each_step("no restart", |before, _| {
        before.volatile.is_some() || *before.durable == 0
    });
    is_up.clone().assert_violates("no restart");
    is_up.except("no restart").assert_holds();
}
