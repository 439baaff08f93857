//! Back-off: the contract of every machine, and clients in lockstep.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use quorate_machine::{Input, Machine as _, NodeId, Output, State, Step, boot, step};
use quorate_protocols::clients::backoff::{Backoff, Call, Durable, Event, Message, Timer};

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

/// A timer of the node with the index `at`. Timers are ordered by the time at which they fire.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    when: Duration,
    at: usize,
    timer: Timer,
}

/// Nodes in virtual time on a perfect network. `draw` chooses each delay from its range.
struct Simulation<D> {
    states: Vec<State<Backoff>>,
    due: BTreeSet<Due>,
    draw: D,
    /// Requests that overlapped.
    overlapped: u32,
    /// Requests that were alone in their slot.
    alone: u32,
    returned: u32,
}

impl<D: FnMut(&Timer, Range<Duration>) -> Duration> Simulation<D> {
    fn new(nodes: u64, draw: D) -> Self {
        let boot = |me| boot(&node(me), Durable::default()).state;
        Self {
            states: (0..nodes).map(boot).collect(),
            due: BTreeSet::new(),
            draw,
            overlapped: 0,
            alone: 0,
            returned: 0,
        }
    }

    fn handle(&mut self, now: Duration, at: usize, input: Input<Backoff>) {
        let machine = node(u64::try_from(at).expect("few nodes"));
        let Step { state, sealed } = step(&machine, self.states[at].clone(), input);
        self.states[at] = state;
        for output in released(sealed) {
            match output {
                Output::Send { to, message } => {
                    let from = machine.me;
                    let to = usize::try_from(to.0).expect("few nodes");
                    self.handle(now, to, Input::Message { from, message });
                }
                Output::SetTimer(timer) => {
                    self.due.retain(|due| (due.at, due.timer) != (at, timer));
                    let delay = (self.draw)(&timer, machine.delay(&timer));
                    self.due.insert(Due {
                        when: now + delay,
                        at,
                        timer,
                    });
                }
                Output::CancelTimer(timer) => {
                    self.due.retain(|due| (due.at, due.timer) != (at, timer));
                }
                Output::Event(Event::Tried { together: 1, .. }) => self.alone += 1,
                Output::Event(Event::Tried { .. }) => self.overlapped += 1,
                Output::Event(Event::Returned { .. }) => self.returned += 1,
                Output::Event(Event::Waits { .. } | Event::Refused { .. }) => {}
            }
        }
    }

    /// Fires so many timers, or until all clients are served. Returns the time.
    fn run(&mut self, timers: u32) -> Duration {
        let clients = self.states.len() - 1;
        for client in 1..=clients {
            self.handle(Duration::ZERO, client, Input::Call(Call { call_id: 0 }));
        }
        let mut now = Duration::ZERO;
        for _ in 0..timers {
            if usize::try_from(self.returned) == Ok(clients) {
                break;
            }
            let Due { when, at, timer } = self.due.pop_first().expect("a client waits");
            now = when;
            self.handle(now, at, Input::Timer(timer));
        }
        now
    }
}

/// Two clients always wait as long as possible: 20, 40 … 1,280 ms. Their requests overlap in every
/// slot of an hour, and neither is served, without any lost message or crash.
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

#[test]
fn two_clients_in_lockstep_are_never_served() {
    let mut simulation = Simulation::new(3, |timer: &Timer, range: Range<Duration>| match timer {
        Timer::Retry(..) => range.end,
        Timer::Slot | Timer::Lost(_) => range.start,
    });
    let ended = simulation.run(8400);
    assert!(ended > Duration::from_secs(3600), "{ended:?}");
    assert_eq!(simulation.returned, 0);
    assert_eq!(simulation.alone, 0);
    assert!(
        simulation.overlapped >= 5_600,
        "each of 2,800 slots had both"
    );
}

/// With random delays both are served within seconds, whatever the seed.
#[test]
fn two_clients_with_random_delays_are_served() {
    for seed in 0..1_000 {
        let mut random = random(seed);
        let mut simulation = Simulation::new(3, move |_: &Timer, range: Range<Duration>| {
            let width = range.end.saturating_sub(range.start);
            range.start + width.mul_f64(random())
        });
        let ended = simulation.run(8400);
        assert_eq!(simulation.returned, 2, "seed {seed}");
        assert!(ended < Duration::from_secs(10), "seed {seed}: {ended:?}");
    }
}

/// Pseudo-random numbers from 0 to 1 (SplitMix64).
fn random(seed: u64) -> impl FnMut() -> f64 {
    let mut state = seed;
    move || {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        f64::from(u32::try_from(mixed >> 32).expect("32 bits are left")) / 4_294_967_296.0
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
