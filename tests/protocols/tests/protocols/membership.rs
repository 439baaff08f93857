//! Membership: the contract of every machine, and the views that the service gets from SWIM.

mod guarantees;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::contract::{self, Move};
use quorate_machine::{Input, Machine, NodeId, NodeSet, Output, State, Step, boot, step};
use quorate_protocols::membership::lease::{self, Epoch, Lease, Outcome, RequestId};
use quorate_protocols::membership::singleton::{self, Role, Singleton};
use quorate_protocols::membership::split_brain::Strategy as Rules;
use quorate_protocols::membership::swim::{
    self, MemberState, MemberStates, RELAYS_MAX, Status, Swim,
};
use quorate_protocols::membership::{Call, Durable, Event, Membership, Message, Timer};

const AUTHORITY: NodeId = NodeId(3);
const RESOURCE: NodeId = NodeId(4);

fn machine(me: u64) -> Membership {
    let me = NodeId(me);
    let workers = NodeSet::first(3);
    Membership {
        swim: Swim {
            me,
            members: workers.into(),
            seeds: NodeSet::EMPTY,
            neighbours_max: None,
            helpers: 1,
            relays_max: RELAYS_MAX,
            updates_max: 4,
            update_pings: 2,
            health_max: 1,
            period_ms: 100,
            suspicion_periods: 4,
            confirmations_max: 0,
            announce_periods: 4,
        },
        singleton: Singleton {
            lease: Lease {
                me,
                authority: AUTHORITY,
                resource: RESOURCE,
                holders: workers,
                term_ms: 1_000,
                drift_ms: 100,
                attempts: 1,
            },
            strategy: Rules::KeepMajority,
            settle_ms: 200,
            turn_ms: 500,
            requests_max: singleton::REQUESTS_UNBOUNDED,
            ping_ms: Some(200),
        },
    }
}

/// One node, and the outputs of its last step.
struct Simulated {
    machine: Membership,
    state: State<Membership>,
    outputs: Vec<Output<Membership>>,
}

#[expect(
    clippy::unnecessary_wraps,
    reason = "a disk may fail; this one does not"
)]
fn disk<T>(_: &[T]) -> Result<(), ()> {
    Ok(())
}

impl Simulated {
    fn new(me: u64) -> Self {
        let machine = machine(me);
        let Step { state, sealed } = boot(&machine, Durable::default());
        let outputs = sealed.persist(disk).expect("a disk");
        Self {
            machine,
            state,
            outputs,
        }
    }

    fn handle(&mut self, input: Input<Membership>) -> &mut Self {
        let Step { state, sealed } = step(&self.machine, self.state.clone(), input);
        self.state = state;
        self.outputs = sealed.persist(disk).expect("a disk");
        self
    }

    fn fire(&mut self, timer: singleton::Timer) -> &mut Self {
        self.handle(Input::Timer(Timer::Singleton(timer)))
    }

    fn learn(&mut self, member: u64, status: Status, incarnation: u64) -> &mut Self {
        let member_state = MemberState::new(status, incarnation);
        let states: MemberStates = [(NodeId(member), member_state)].into_iter().collect();
        let message = Message::Swim(swim::Message::Leave { states });
        let from = NodeId((self.machine.swim.me.0 + 1) % 3);
        self.handle(Input::Message { from, message })
    }

    fn seen(&self) -> NodeSet {
        let view = self.state.volatile.singleton.view.as_ref();
        view.map_or(NodeSet::EMPTY, |(_, reports)| {
            reports.keys().copied().collect()
        })
    }

    fn role(&self) -> Role {
        self.state.volatile.singleton.role
    }
}

#[test]
fn the_service_sees_the_members_that_swim_believes_alive() {
    let mut node = Simulated::new(1);
    assert_eq!(node.seen(), NodeSet::first(3), "at boot");
    node.learn(0, Status::Suspect, 0);
    assert_eq!(node.seen(), NodeSet::first(3), "a suspect still counts");
    node.learn(0, Status::Dead, 0);
    assert_eq!(node.seen(), [NodeId(1), NodeId(2)].into_iter().collect());
    node.learn(0, Status::Alive, 1);
    assert_eq!(node.seen(), NodeSet::first(3));
    node.learn(2, Status::Left, 0);
    assert_eq!(node.seen(), NodeSet::first(2));
}

#[test]
fn the_lowest_member_runs_once_the_view_is_stable() {
    let mut node = Simulated::new(1);
    node.fire(singleton::Timer::Settle);
    assert_eq!(node.role(), Role::Aside);
    node.learn(0, Status::Dead, 0);
    assert_eq!(node.role(), Role::Aside, "the view is not stable yet");
    node.fire(singleton::Timer::Settle);
    assert_eq!(node.role(), Role::Runs);
    node.learn(0, Status::Alive, 1)
        .fire(singleton::Timer::Settle);
    assert_eq!(node.role(), Role::Aside);
    // One of three is no majority.
    node.learn(0, Status::Dead, 1).learn(2, Status::Dead, 0);
    node.fire(singleton::Timer::Settle);
    assert_eq!(node.role(), Role::Aside);
}

/// A view that has not changed does not have to settle again.
#[test]
fn an_unchanged_view_is_not_reported_again() {
    let mut node = Simulated::new(1);
    let settle = Output::SetTimer(Timer::Singleton(singleton::Timer::Settle));
    assert!(node.outputs.contains(&settle));
    node.learn(0, Status::Suspect, 0);
    assert!(!node.outputs.contains(&settle));
    node.learn(0, Status::Dead, 0);
    assert!(node.outputs.contains(&settle));
    node.learn(0, Status::Dead, 0);
    assert!(!node.outputs.contains(&settle));
}

#[test]
fn the_authority_and_the_resource_take_no_part_in_swim() {
    for me in [AUTHORITY, RESOURCE] {
        let mut node = Simulated::new(me.0);
        let is_set = |output: &Output<_>| matches!(output, Output::SetTimer(Timer::Swim(_)));
        assert!(!node.outputs.iter().any(is_set));
        let before = node.state.clone();
        node.learn(0, Status::Dead, 0);
        assert_eq!(node.state, before);
        assert!(node.outputs.is_empty());
    }
}

#[test]
fn a_worker_takes_no_news_of_swim_from_the_authority() {
    let mut node = Simulated::new(1);
    let states = [(NodeId(0), MemberState::new(Status::Dead, 0))].into();
    let message = Message::Swim(swim::Message::Leave { states });
    let from = AUTHORITY;
    node.handle(Input::Message { from, message });
    assert_eq!(node.seen(), NodeSet::first(3));
}

#[test]
fn a_write_is_refused_at_a_node_that_does_not_run() {
    let mut node = Simulated::new(1);
    let call_id = 7;
    let value = "x".to_owned();
    node.handle(Input::Call(Call::Write { call_id, value }));
    let outcome = Outcome::NotHolding;
    let done = singleton::Event::Lease(lease::Event::Done { call_id, outcome });
    assert_eq!(node.outputs, [Output::Event(Event::Singleton(done))]);
}

#[test]
fn a_restart_begins_a_new_incarnation_and_a_new_run_of_the_lease() {
    let node = Simulated::new(0);
    let Durable { swim, lease } = node.state.durable;
    assert_eq!((swim.next, lease.incarnation), (1, 1));
    let again = boot(&machine(0), Durable { swim, lease }).state.durable;
    assert_eq!((again.swim.next, again.lease.incarnation), (2, 2));
}

#[test]
fn a_crash_is_detected_within_the_documented_time() {
    let machine = machine(0);
    // A probe begins within 1.2 periods, waits 0.4 for the answer and 0.6 for one through others.
    // At the worst local health, 1, the first number of each sum is doubled. Two others take three
    // probes; a suspicion takes four to five periods.
    let turn = 2 * 120 + (2 * 20 + 20) + (2 * 40 + 20);
    assert_eq!(machine.swim.detection_ms_max(2), 3 * turn + 5 * 100);
    for timer in [
        swim::Timer::Probe {
            peer: NodeId(1),
            health: 1,
        },
        swim::Timer::Direct { health: 1 },
        swim::Timer::Indirect { health: 1 },
    ] {
        let end = machine.swim.delay(&timer).end;
        assert!(end.as_millis() <= turn.into());
    }
}

fn id() -> impl Strategy<Value = NodeId> {
    prop_oneof![8 => 0..5_u64, 1 => Just(64_u64), 1 => any::<u64>()].prop_map(NodeId)
}

fn swim_message() -> impl Strategy<Value = swim::Message> {
    let status = prop_oneof![
        Just(Status::Alive),
        Just(Status::Suspect),
        Just(Status::Dead),
        Just(Status::Left),
    ];
    let member_state =
        (status, 0..4_u64).prop_map(|(status, incarnation)| MemberState::new(status, incarnation));
    let states = vec((id(), member_state), 0..4).prop_map(MemberStates::from_iter);
    (states, 0..4_u64, id(), id(), 0..4_u8).prop_map(|(states, number, target, origin, kind)| {
        match kind {
            0 => swim::Message::Ping {
                origin,
                number,
                states,
            },
            1 => swim::Message::Ack {
                target,
                origin,
                number,
                states,
            },
            2 => swim::Message::Announce { held: None, states },
            _ => swim::Message::Leave { states },
        }
    })
}

fn lease_message() -> impl Strategy<Value = lease::Message> {
    (0..3_u64, 0..4_u64, 0..4_u64, 0..5_u8).prop_map(|(incarnation, number, token, kind)| {
        let request = RequestId {
            incarnation,
            number,
        };
        let epoch = Epoch(token);
        match kind {
            0 => lease::Message::Request {
                request,
                renews: None,
            },
            1 => lease::Message::Granted { request, epoch },
            2 => lease::Message::Denied { request },
            3 => lease::Message::Write {
                epoch,
                number,
                value: "x".to_owned(),
            },
            _ => lease::Message::Fenced { epoch },
        }
    })
}

fn message() -> impl Strategy<Value = Message> {
    let of_lease = |message| Message::Singleton(singleton::Message::Lease(message));
    prop_oneof![
        swim_message().prop_map(Message::Swim),
        lease_message().prop_map(of_lease),
    ]
}

fn timer() -> impl Strategy<Value = Timer> {
    let of_lease = |timer| Timer::Singleton(singleton::Timer::Lease(timer));
    let of_swim = (0..3_u64, 0..2_u8, 0..5_u8).prop_map(|(peer, health, kind)| {
        let peer = NodeId(peer);
        Timer::Swim(match kind {
            0 => swim::Timer::Probe { peer, health },
            1 => swim::Timer::Direct { health },
            2 => swim::Timer::Indirect { health },
            3 => swim::Timer::Suspicion { peer },
            _ => swim::Timer::Announce { peer },
        })
    });
    prop_oneof![
        4 => of_swim,
        2 => Just(Timer::Singleton(singleton::Timer::Settle)),
        1 => Just(Timer::Singleton(singleton::Timer::KeepLease)),
        1 => (0..4_u64).prop_map(move |number| of_lease(lease::Timer::Stop(number))),
        1 => Just(of_lease(lease::Timer::Expire)),
        1 => Just(of_lease(lease::Timer::Retry)),
    ]
}

fn one_move() -> impl Strategy<Value = Move<Membership>> {
    let call = (any::<u64>(), any::<bool>()).prop_map(|(call_id, writes)| {
        let value = "x".to_owned();
        Move::Input(Input::Call(if writes {
            Call::Write { call_id, value }
        } else {
            Call::Members { call_id }
        }))
    });
    prop_oneof![
        1 => call,
        12 => (id(), message())
            .prop_map(|(from, message)| Move::Input(Input::Message { from, message })),
        12 => timer().prop_map(|timer| Move::Input(Input::Timer(timer))),
        1 => Just(Move::Restart),
    ]
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(me in 0..5_u64, moves in vec(one_move(), 0..80)) {
        contract::check(&machine(me), moves);
    }
}
