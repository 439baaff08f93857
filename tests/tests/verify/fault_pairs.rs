//! The plain and the compiled definition of a step agree under each pair of kinds of fault.
//!
//! The built-in models that have two kinds are too large for a plain `cargo test` to compare them,
//! and some pairs are in no model. So a tiny protocol runs under every pair.

use libtest_mimic::{Failed, Trial};
use quorate_checker::brute_force;
use quorate_checker::prelude::*;
use quorate_checker::tooling::{DynModel, guarded};

use super::PLAIN;
use super::progress::trial;

const STATES_MAX: usize = 150_000;
const SENDER: NodeId = NodeId(0);
const RECEIVER: NodeId = NodeId(1);
const LIAR: NodeId = NodeId(2);

state! {
    /// A node sends two numbers whenever it starts. Another logs the first two that arrive, so each
    /// loss, repetition, restart and forgery leads to a state of its own.
    struct Logger;
}

impl Protocol for Logger {
    type Call = ();
    type Reply = ();
    type Message = u8;
    type Timer = ();
    type Durable = Vec<u8>;
    /// The last number that has arrived.
    type Volatile = u8;

    fn on_start(&self, node: &mut Node<Self>) {
        if node.id == SENDER {
            node.send(RECEIVER, 1);
            node.send(RECEIVER, 2);
        }
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, number: u8) {
        node.volatile = number;
        if node.id == RECEIVER && node.durable.len() < 2 {
            node.durable.push(number);
        }
    }
}

type Model = ModelOf<Logger>;

/// A kind of fault. A model can have only one kind of each `group`.
struct Fault {
    name: &'static str,
    group: &'static str,
    add: fn(Model) -> Model,
}

static FAULTS: [Fault; 7] = [
    Fault {
        name: "crash",
        group: "crashes",
        add: |model| model.crashes(0..2, 1),
    },
    Fault {
        name: "permanent crash",
        group: "crashes",
        add: |model| model.crashes(0..2, 1).crash_stop(),
    },
    Fault {
        name: "lost writes",
        group: "crashes",
        add: |model| model.crashes(0..2, 1).disk(DiskModel::Lying),
    },
    Fault {
        name: "partition",
        group: "partitions",
        add: |model| model.partitions(vec![Partition::Isolate(RECEIVER)], 1),
    },
    Fault {
        name: "Byzantine node",
        group: "liars",
        add: |model| model.byzantine_any_of(LIAR, [3]),
    },
    Fault {
        name: "loss without repetition",
        group: "networks",
        add: |model| model.network(Network::AtMostOnce).link_capacity(2),
    },
    Fault {
        name: "broken connection",
        group: "networks",
        add: |model| {
            let ordered = model.network(Network::Ordered { resets: 1 });
            ordered.link_capacity(2).notices_broken_connections(4)
        },
    },
];

pub(super) fn tests() -> Vec<Trial> {
    let mut tests = Vec::new();
    for (at, one) in FAULTS.iter().enumerate() {
        for other in FAULTS[at..].iter().filter(|other| other.group != one.group) {
            let name = format!("faults::{} with {}{PLAIN}", one.name, other.name);
            tests.push(trial(name, move || compare(one, other)));
        }
    }
    tests
}

fn model(faults: &[&Fault]) -> DynModel {
    let faultless = ClusterModel::of("logger", 3, Logger);
    let faulty = faults
        .iter()
        .fold(faultless, |model, fault| (fault.add)(model));
    DynModel::from(faulty).without_liveness()
}

fn compare(one: &Fault, other: &Fault) -> Result<(), Failed> {
    let states = |faults: &[&Fault]| brute_force::states_up_to(&model(faults), STATES_MAX);
    if [states(&[one]), states(&[other])].contains(&states(&[one, other])) {
        return Err("one of the two faults has no effect".into());
    }
    if !guarded(|| brute_force::compare(model(&[one, other]), STATES_MAX))?? {
        return Err("the model is too large to be compared whole".into());
    }
    Ok(())
}
