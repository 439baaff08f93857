//! Failure detectors: the contract of every machine, and single steps.

use quorate_machine::{Input, Machine, NodeId, NodeSet, Output, State, boot};
use quorate_protocols::membership::failure_detector::{
    Call, Detector, Durable, Event, Message, Timer, Verdict,
};

use crate::prelude::*;

fn node() -> Detector {
    Detector {
        me: NodeId(0),
        members: NodeSet::first(2),
        heartbeat_ms: 100,
        timeout_ms: 300,
        step_ms: 50,
        steps_max: 2,
    }
}

/// Runs one step, and returns its outputs.
fn handle(state: &mut State<Detector>, input: Input<Detector>) -> Vec<Output<Detector>> {
    give(&node(), state, input)
}

fn receive_heartbeat(state: &mut State<Detector>, incarnation: u64) -> Vec<Output<Detector>> {
    let from = NodeId(1);
    let message = Message::Heartbeat { incarnation };
    handle(state, Input::Message { from, message })
}

fn time_out(state: &mut State<Detector>) -> Vec<Output<Detector>> {
    let peer = NodeId(1);
    let mistakes = state
        .volatile
        .peers
        .get(&peer)
        .map_or(0, |peer| peer.mistakes);
    handle(state, Input::Timer(Timer::Silence { peer, mistakes }))
}

fn booted() -> State<Detector> {
    boot(&node(), Durable::default()).state
}

#[test]
fn a_mistake_makes_the_timeout_longer_up_to_a_limit() {
    let mut state = booted();
    let peer = NodeId(1);
    for (mistakes, millis) in [(1, 350), (2, 400), (2, 400)] {
        let suspected = Output::Event(Event::Suspected { peer });
        assert_eq!(time_out(&mut state), [suspected]);
        let outputs = receive_heartbeat(&mut state, 0);
        assert!(outputs.contains(&Output::Event(Event::Trusted { peer })));
        let timer = Timer::Silence { peer, mistakes };
        assert_eq!(node().delay(&timer).start.as_millis(), millis);
        assert!(outputs.contains(&Output::SetTimer(timer)));
    }
}

#[test]
fn a_suspicion_of_a_restarted_node_is_no_mistake() {
    let mut state = booted();
    receive_heartbeat(&mut state, 0);
    time_out(&mut state);
    receive_heartbeat(&mut state, 1);
    let peer = state.volatile.peers.get(&NodeId(1)).expect("it is known");
    assert_eq!((peer.verdict, peer.mistakes), (Verdict::Trusted, 0));
}

#[test]
fn a_heartbeat_of_an_earlier_run_does_not_count() {
    let mut state = booted();
    receive_heartbeat(&mut state, 1);
    time_out(&mut state);
    let to = NodeId(1);
    let message = Message::Outdated(1);
    assert_eq!(
        receive_heartbeat(&mut state, 0),
        [Output::Send { to, message }]
    );
    assert_eq!(state.volatile.suspects(), [NodeId(1)].into_iter().collect());
    let reply = handle(&mut state, Input::Call(Call::Suspects { call_id: 3 }));
    let suspects = [NodeId(1)].into_iter().collect();
    assert_eq!(
        reply,
        [Output::Event(Event::Suspects {
            call_id: 3,
            suspects
        })]
    );
}

#[test]
fn a_node_that_lost_its_disk_continues_above_its_known_incarnation() {
    let mut state = booted();
    for known in [5, 6, 2] {
        let from = NodeId(1);
        let message = Message::Outdated(known);
        handle(&mut state, Input::Message { from, message });
    }
    let to = NodeId(1);
    let message = Message::Heartbeat { incarnation: 6 };
    assert!(
        handle(&mut state, Input::Timer(Timer::Heartbeat)).contains(&Output::Send { to, message })
    );
    assert_eq!(boot(&node(), state.durable).state.volatile.incarnation, 7);
}

fn one_move() -> impl Strategy<Value = Move<Detector>> {
    let call = any_of! { Call::Suspects { call_id } };
    let incarnation = || prop_oneof![8 => 0..3_u64, 1 => any::<u64>()];
    let message = any_of! { Message::Heartbeat { incarnation } };
    let timer = any_of! {
        Timer::Heartbeat,
        Timer::Silence { peer: node_below(4), mistakes: 0..4_u32 },
    };
    any_move([1, 12, 12], call, crate::harness::node(), message, timer)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        members in 0..4_usize,
        moves in vec(one_move(), 0..80),
    ) {
        let machine = Detector { me: NodeId(me), members: NodeSet::first(members), ..node() };
        contract::check(&machine, moves);
    }
}
