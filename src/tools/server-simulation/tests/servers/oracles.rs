//! Each check of the simulation catches a seeded bug in a small protocol, and passes its twin.

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, NodeId, NodeSet, state};
use quorate_server_simulation::{Simulation, SimulationError, Violation, Workload};
use quorate_udp::Deployment;

use crate::assert_passes;

state! {
    /// A register that n0 keeps. The other nodes forward their calls to n0, once.
    struct Primary { bug: Option<Bug> }

    #[derive(Copy)]
    enum Bug { StaleRead, RefusesAfterWriting, PanicsAfterRestart, SilentAfterRestart, Echoes }

    enum Call { Get, Put(u64) }
    enum Message { Forward(CallId, Call), Reply(CallId, u64) }

    #[derive(Default)]
    struct Disk { boots: u64, value: u64, replies: quorate_machine::Map<CallId, u64> }
}

const PRIMARY: NodeId = NodeId(0);

impl Protocol for Primary {
    type Call = Call;
    type Reply = u64;
    type Message = Message;
    type Timer = ();
    type Durable = Disk;
    type Volatile = ();

    fn on_start(&self, node: &mut Node<Self>) {
        node.durable.boots += 1;
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Call) {
        let has_restarted = node.durable.boots > 1;
        match (self.bug, &call) {
            (Some(Bug::StaleRead), Call::Get) => return node.reply(id, node.durable.value),
            (Some(Bug::RefusesAfterWriting), Call::Put(_)) if id.is_multiple_of(8) => {
                node.refuse(id);
            }
            (Some(Bug::PanicsAfterRestart), _) => assert!(!has_restarted, "a seeded bug"),
            (Some(Bug::SilentAfterRestart), _) if has_restarted => return,
            _ => {}
        }
        node.send(PRIMARY, Message::Forward(id, call));
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Forward(id, call) => {
                if !node.durable.replies.contains_key(&id) {
                    let reply = apply(&mut node.durable.value, &call);
                    node.durable.replies.insert(id, reply);
                }
                let reply = *node.durable.replies.get(&id).unwrap();
                node.send(from, Message::Reply(id, reply));
            }
            Message::Reply(id, value) => {
                node.reply(id, value);
                if self.bug == Some(Bug::Echoes) {
                    node.broadcast(message);
                }
            }
        }
    }
}

fn apply(value: &mut u64, call: &Call) -> u64 {
    if let Call::Put(new) = call {
        *value = *new;
    }
    *value
}

fn simulation(bug: Option<Bug>, clients: usize) -> Simulation {
    let call = |number| {
        if number % 2 == 0 {
            Call::Get
        } else {
            Call::Put(number)
        }
    };
    let workload = Workload::default()
        .clients(clients, NodeSet::first(3), call)
        .linearizable(|_| (), apply);
    Simulation::new(
        Deployment::protocol("primary", &Primary { bug }),
        3,
        workload,
    )
}

#[track_caller]
fn violation(simulation: &Simulation) -> Violation {
    match simulation.run(0..100) {
        Err(SimulationError::Failed { violation, .. }) => violation,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_correct_protocol_passes() {
    assert_passes(&simulation(None, 3), 50);
}

#[test]
fn sending_before_the_flush_is_caught() {
    let found = violation(&simulation(None, 3).sending_before_flush());
    assert!(matches!(found, Violation::LostState { .. }), "{found}");
}

#[test]
fn a_stale_read_is_caught_and_its_seed_repeats_the_whole_history() {
    let simulation = simulation(Some(Bug::StaleRead), 3);
    let error = simulation.run(0..100).unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("not linearizable") && text.contains(": Get -> "),
        "{text}"
    );
    let SimulationError::Failed { seed, history, .. } = error else {
        panic!("{text}");
    };
    let Err(SimulationError::Failed { history: again, .. }) = simulation.run([seed]) else {
        panic!("seed {seed} no longer fails");
    };
    assert_eq!(history.to_string(), again.to_string());
}

#[test]
fn an_effect_of_a_refused_request_is_caught() {
    let found = violation(&simulation(Some(Bug::RefusesAfterWriting), 3));
    assert!(
        matches!(found, Violation::NotLinearizable { .. }),
        "{found}"
    );
}

#[test]
fn a_panic_is_caught() {
    let found = violation(&simulation(Some(Bug::PanicsAfterRestart), 3));
    assert!(matches!(found, Violation::Stopped { .. }), "{found}");
}

#[test]
fn a_cluster_that_never_serves_again_is_caught() {
    let found = violation(&simulation(Some(Bug::SilentAfterRestart), 3));
    assert!(matches!(found, Violation::NoReplies { .. }), "{found}");
}

#[test]
fn messages_that_multiply_end_the_run() {
    let found = violation(&simulation(Some(Bug::Echoes), 1));
    assert!(matches!(found, Violation::Restless(_)), "{found}");
}

#[test]
fn runs_without_replies_are_no_pass() {
    for outcome in [simulation(None, 0).run(0..3), simulation(None, 3).run([])] {
        assert!(matches!(outcome, Err(SimulationError::Uneventful(_))));
    }
}
