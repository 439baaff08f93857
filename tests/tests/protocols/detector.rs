//! Failure detectors: the contract of every machine, and φ against the published values.

use quorate_machine::{Input, Machine, NodeId, NodeSet, Output, State, boot};
use quorate_protocols::membership::detector::phi::{Arrivals, SAMPLES_MAX, phi};
use quorate_protocols::membership::detector::{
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

/// Mean 1,000, deviation 100, as published; each within 0.1.
#[test]
fn phi_agrees_with_the_published_table() {
    for (silence, expected) in [
        (0, 0),
        (500, 100),
        (1_000, 300),
        (1_200, 1_600),
        (1_400, 4_700),
        (1_600, 10_800),
    ] {
        let found = phi(silence, 1_000, 100);
        assert!(found.abs_diff(expected) <= 100, "{silence}: {found}");
    }
}

#[test]
fn phi_of_regular_heartbeats_rises_fast_and_of_irregular_ones_slowly() {
    let mut regular = Arrivals::guess(1_000);
    let mut irregular = Arrivals::guess(1_000);
    for turn in 0..SAMPLES_MAX {
        regular.record(1_000);
        irregular.record(if turn % 2 == 0 { 600 } else { 1_400 });
    }
    assert_eq!((regular.mean_ms(), regular.deviation_ms()), (1_000, 0));
    assert_eq!(
        (irregular.mean_ms(), irregular.deviation_ms()),
        (1_000, 400)
    );
    assert!(regular.phi(1_500, 50) > 10_000);
    assert!(irregular.phi(1_500, 50) < 1_000);
}

/// Before the first heartbeat the guessed interval counts.
#[test]
fn the_first_silence_is_compared_with_a_guess() {
    let guess = Arrivals::guess(1_000);
    assert_eq!((guess.mean_ms(), guess.deviation_ms()), (1_000, 250));
    assert!(guess.phi(1_000, 0) < 1_000);
    assert!(guess.phi(5_000, 0) > 8_000);
    assert_eq!(Arrivals::default().phi(0, 0), 300);
}

/// Phi by floating-point arithmetic.
#[expect(clippy::cast_precision_loss, reason = "a few thousand milliseconds")]
fn phi_by_floats(silence: u64, mean: u64, deviation: u64) -> f64 {
    let y = (silence as f64 - mean as f64) / deviation as f64;
    let x = y * (1.597_6 + 0.070_566 * y * y);
    // log10(1 + e^x), without an infinite e^x.
    (x.max(0.0) + (-x.abs()).exp().ln_1p()) / core::f64::consts::LN_10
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

    #[test]
    fn phi_agrees_with_floating_point_arithmetic(
        silence in 0..20_000_u64,
        mean in 1..10_000_u64,
        deviation in 50..2_000_u64,
    ) {
        let expected = phi_by_floats(silence, mean, deviation);
        #[expect(clippy::cast_precision_loss, reason = "it is compared within a hundredth")]
        let found = phi(silence, mean, deviation) as f64 / 1_000.0;
        let allowed = 0.01 + expected * 0.001;
        prop_assert!((found - expected).abs() <= allowed, "{found} for {expected}");
    }

    #[test]
    fn phi_never_falls_as_the_silence_grows(
        silence in any::<u64>(),
        more in any::<u64>(),
        mean in any::<u64>(),
        deviation in any::<u64>(),
    ) {
        let later = silence.saturating_add(more);
        prop_assert!(phi(silence, mean, deviation) <= phi(later, mean, deviation));
    }

    #[test]
    fn arrivals_are_bounded_and_never_panic(
        intervals in vec(any::<u32>(), 0..200),
        guess in any::<u32>(),
    ) {
        let mut arrivals = Arrivals::guess(guess);
        for interval in intervals {
            arrivals.record(interval);
        }
        let _ = arrivals.phi(u64::MAX, 0);
        prop_assert!(u32::try_from(arrivals.deviation_ms()).is_ok());
    }
}
