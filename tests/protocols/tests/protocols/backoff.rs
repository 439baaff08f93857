//! Back-off: the contract of every machine, and clients in lockstep.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_checker::variant::Mutation;
use quorate_machine::{Machine as _, NodeId};
use quorate_protocols::clients::backoff::{Backoff, Call, Event, Message, Timer};
use quorate_simulation::{FAST, Simulation};

use crate::prelude::*;

/// The server is node 0. A slot is 10 ms.
fn node(me: u64) -> Backoff {
    Backoff {
        me: NodeId(me),
        server: NodeId(0),
        slot_ms: 10,
        doublings_max: 6,
    }
}

#[test]
fn a_wait_doubles_32_times_and_never_overflows() {
    let bound = |slot_ms, doublings| {
        Backoff { slot_ms, ..node(1) }
            .delay(&Timer::Retry(0, doublings))
            .end
    };
    (0..32).for_each(|doublings| assert_eq!(bound(10, doublings + 1), bound(10, doublings) * 2));
    assert_eq!(bound(10, u32::MAX), bound(10, 32));
    assert_eq!(bound(u64::MAX, 32), Duration::from_millis(u64::MAX));
}

/// Makes each retry wait as long as it may, and each other timer as briefly.
#[derive(Debug)]
struct Lockstep;

impl Mutation<Backoff> for Lockstep {
    fn delay(&self, correct: &Backoff, timer: &Timer) -> Range<Duration> {
        let Range { start, end } = correct.delay(timer);
        match timer {
            Timer::Retry(..) => end..end,
            Timer::Slot | Timer::Lost(_) => start..start,
        }
    }
}

/// Lets two clients call at the same moment. Returns the number of client requests that return in
/// this time.
fn served_within(time: Duration, seed: u64, bug: Option<Arc<dyn Mutation<Backoff>>>) -> usize {
    let mut simulation = Simulation::new((0..3).map(node), FAST, seed);
    simulation.bug = bug;
    for client in [1, 2] {
        simulation.submit(NodeId(client), |call_id| Call { call_id });
    }
    pick!(simulation.run_for(time), (_, Event::Returned { .. }) => ()).len()
}

/// Two clients always wait as long as possible: 20, 40 … 1,280 ms. Their requests overlap in every
/// slot of an hour, and neither is served, without any lost message or crash.
#[test]
fn two_clients_in_lockstep_are_never_served() {
    let hour = Duration::from_secs(3_600);
    assert_eq!(served_within(hour, 0, Some(Arc::new(Lockstep))), 0);
}

#[test]
fn two_clients_with_random_delays_are_served() {
    for seed in 0..1_000 {
        assert_eq!(
            served_within(Duration::from_secs(10), seed, None),
            2,
            "seed {seed}"
        );
    }
}

fn message() -> impl Strategy<Value = Message> {
    any_of! {
        Message::Try { call_id: 0_u64..3 },
        Message::Done { call_id: 0_u64..3 },
        Message::Overlapped { call_id: 0_u64..3 },
    }
}

fn one_move() -> impl Strategy<Value = Move<Backoff>> {
    let timer = any_of! { Timer::Slot, Timer::Retry(0_u64..3, 0_u32..7), Timer::Lost(0_u64..3) };
    let call = any_of! { Call { call_id: 0_u64..3 } };
    any_move([3, 4, 4], call, node_below(3), message(), timer)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(me in 0_u64..2, moves in vec(one_move(), 0..80)) {
        contract::check(&node(me), moves);
    }
}
