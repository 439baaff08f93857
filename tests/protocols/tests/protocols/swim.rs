//! SWIM: the contract of every machine, the order of states, round-robin probes, and the bounds of
//! its messages.

mod guarantees;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::contract::{self, Move};
use quorate_machine::{Input, Machine, NodeId, NodeSet, Output, State, Step, boot, step};
use quorate_protocols::membership::swim::{
    Call, Durable, Event, MemberState, MemberStates, Message, RELAYS_MAX, Status, Swim, Timer,
};
use quorate_protocols::values::group::{Group, MEMBERS_MAX};

use crate::harness::{node, pick};

fn machine(me: u64, members: usize) -> Swim {
    Swim {
        me: NodeId(me),
        members: Group::first(members),
        seeds: NodeSet::EMPTY,
        neighbours_max: None,
        helpers: 2,
        relays_max: RELAYS_MAX,
        updates_max: 4,
        update_pings: 3,
        health_max: 2,
        period_ms: 1_000,
        suspicion_periods: 5,
        confirmations_max: 2,
        announce_periods: 10,
    }
}

/// One member, and the outputs of its last step.
struct Member {
    machine: Swim,
    state: State<Swim>,
    outputs: Vec<Output<Swim>>,
}

impl Member {
    fn new(machine: Swim) -> Self {
        let Step { state, sealed } = boot(&machine, Durable::default());
        let outputs = sealed.persist(|_| Ok::<(), ()>(())).expect("a disk");
        Self {
            machine,
            state,
            outputs,
        }
    }

    fn handle(&mut self, input: Input<Swim>) -> &mut Self {
        let Step { state, sealed } = step(&self.machine, self.state.clone(), input);
        self.state = state;
        self.outputs = sealed.persist(|_| Ok::<(), ()>(())).expect("a disk");
        self
    }

    fn fire(&mut self, timer: Timer) -> &mut Self {
        self.handle(Input::Timer(timer))
    }

    fn receive(&mut self, from: u64, message: Message) -> &mut Self {
        let from = NodeId(from);
        self.handle(Input::Message { from, message })
    }

    fn sent(&self) -> Vec<(NodeId, Message)> {
        let sent = self.outputs.iter().filter_map(|output| match output {
            Output::Send { to, message } => Some((*to, message.clone())),
            Output::SetTimer(_) | Output::CancelTimer(_) | Output::Event(_) => None,
        });
        sent.collect()
    }

    fn member_state(&self, node: u64) -> Option<MemberState> {
        self.state.volatile.view.get(&NodeId(node)).copied()
    }
}

fn message_about(node: u64, member_state: MemberState) -> Message {
    let states = [(NodeId(node), member_state)].into_iter().collect();
    Message::Leave { states }
}

/// The answer to a probe of member 0.
fn ack(target: NodeId, number: u64) -> Message {
    Message::Ack {
        target,
        origin: NodeId(0),
        number,
        states: MemberStates::new(),
    }
}

fn probe(peer: u64) -> Timer {
    let peer = NodeId(peer);
    Timer::Probe { peer, health: 0 }
}

fn at(status: Status, incarnation: u64) -> MemberState {
    MemberState::new(status, incarnation)
}

/// §4.2, as in memberlist: a state is overridden by one of a later incarnation, or by a worse one
/// of the same.
#[test]
fn the_greater_of_two_states_wins_in_either_order() {
    let statuses = [Status::Alive, Status::Suspect, Status::Dead, Status::Left];
    let all = (0..3_u64).flat_map(|incarnation| statuses.map(|status| at(status, incarnation)));
    for first in all.clone() {
        for second in all.clone() {
            let mut member = Member::new(machine(0, 2));
            member
                .receive(1, message_about(1, first))
                .receive(1, message_about(1, second));
            assert_eq!(member.member_state(1), Some(first.max(second)));
        }
    }
}

/// §4.3.
#[test]
fn every_member_is_pinged_once_before_any_is_pinged_twice() {
    let mut member = Member::new(machine(0, 5));
    for round in 0..3_u64 {
        let mut pinged = NodeSet::EMPTY;
        for turn in 0..4_u64 {
            // Another order in each round.
            let peer = 1 + (turn * 3 + round) % 4;
            member.fire(probe(peer));
            let [(to, Message::Ping { number, .. })] = &member.sent()[..] else {
                panic!("{:?}", member.sent());
            };
            assert!(
                pinged.insert(*to),
                "{to} was pinged before in round {round}"
            );
            member.receive(to.0, ack(*to, *number));
            assert!(member.state.volatile.probe.is_none());
            // A member that was pinged in this round is not pinged again, even if its timer fires.
            if turn < 3 {
                assert!(member.fire(probe(peer)).sent().is_empty());
            }
        }
    }
}

#[test]
fn two_helpers_are_asked_and_others_for_the_next_probe() {
    let mut member = Member::new(machine(0, 6));
    let mut asked = NodeSet::EMPTY;
    for peer in [5, 4, 3, 2] {
        member.fire(probe(peer));
        member.fire(Timer::Direct { health: 0 });
        let helpers: NodeSet = member.sent().iter().map(|(to, _)| *to).collect();
        assert_eq!(helpers.len(), 2);
        assert!(!helpers.contains(NodeId(peer)));
        asked = asked.union(helpers);
        let number = member.state.volatile.number;
        member.receive(1, ack(NodeId(peer), number));
        assert!(
            member.state.volatile.probe.is_none(),
            "the answer through a helper counts"
        );
    }
    assert!(asked.len() >= 4, "{asked}");
}

#[test]
fn a_request_is_relayed_once_and_so_is_its_answer() {
    let mut member = Member::new(machine(0, 3));
    let origin = NodeId(1);
    let target = NodeId(2);
    let number = 7;
    let states = MemberStates::new();
    let request = Message::PingRequest {
        target,
        number,
        states: states.clone(),
    };
    let ack = Message::Ack {
        target,
        origin,
        number,
        states,
    };
    let receivers = |member: &Member| member.sent().iter().map(|(to, _)| to.0).collect::<Vec<_>>();
    assert_eq!(receivers(member.receive(1, request.clone())), [2]);
    assert_eq!(receivers(member.receive(1, request)), [0_u64; 0]);
    assert_eq!(
        receivers(member.receive(1, ack.clone())),
        [0_u64; 0],
        "it is not from the target"
    );
    assert_eq!(receivers(member.receive(2, ack.clone())), [1]);
    assert_eq!(receivers(member.receive(2, ack)), [0_u64; 0]);
}

#[test]
fn a_helper_remembers_the_requests_of_a_bounded_number_of_members() {
    let mut member = Member::new(machine(0, 200));
    for from in 2..200 {
        let request = Message::PingRequest {
            target: NodeId(1),
            number: 1,
            states: MemberStates::new(),
        };
        assert_eq!(member.receive(from, request).sent().len(), 1);
        assert!(member.state.volatile.relays.len() <= RELAYS_MAX);
    }
}

#[test]
fn a_view_takes_no_id_beyond_the_limit_and_no_news_from_one() {
    let mut member = Member::new(machine(0, 2));
    let before = member.state.clone();
    member.receive(1, message_about(MEMBERS_MAX, at(Status::Alive, 0)));
    for from in [0, MEMBERS_MAX] {
        member.receive(from, message_about(1, at(Status::Dead, 0)));
    }
    assert_eq!(member.state, before);
    member.receive(1, message_about(MEMBERS_MAX - 1, at(Status::Alive, 0)));
    assert!(member.member_state(MEMBERS_MAX - 1).is_some());
}

/// §4.1: the number of updates on a message is bounded, and so is the number of messages with an
/// update.
#[test]
fn an_update_is_sent_on_three_pings_and_no_more() {
    let machine = Swim {
        updates_max: 2,
        ..machine(0, 8)
    };
    let mut member = Member::new(machine);
    for node in 5..8 {
        member.receive(node, message_about(node, at(Status::Left, 0)));
    }
    let mut sent = [0; 8];
    for turn in 0..12_u64 {
        member.fire(probe(1 + turn % 4));
        let [(to, Message::Ping { number, states, .. })] = &member.sent()[..] else {
            panic!("{:?}", member.sent());
        };
        let updates: Vec<NodeId> = states.keys().copied().filter(|node| 5 <= node.0).collect();
        assert!(updates.len() <= 2);
        for node in updates {
            sent[usize::try_from(node.0).expect("few")] += 1;
        }
        member.receive(to.0, ack(*to, *number));
    }
    assert_eq!(sent[5..], [3, 3, 3]);
    assert!(member.state.volatile.updates.is_empty());
}

/// Lifeguard §III.A: a member that may be slow itself waits longer.
#[test]
fn local_health_stretches_the_timers_and_recovers() {
    let machine = machine(0, 2);
    let of = |health| machine.delay(&Timer::Direct { health }).start;
    assert_eq!(of(2), of(0) * 3);
    let mut member = Member::new(machine.clone());
    for health in [1, 2, 2] {
        let before = member.state.volatile.health;
        let peer = NodeId(1);
        member.fire(Timer::Probe {
            peer,
            health: before,
        });
        member.fire(Timer::Direct { health: before });
        assert_eq!(member.state.volatile.health, health);
    }
    member.fire(Timer::Probe {
        peer: NodeId(1),
        health: 2,
    });
    let number = member.state.volatile.number;
    let ack = ack(NodeId(1), number);
    assert_eq!(member.receive(1, ack).state.volatile.health, 1);
    let Range { start, .. } = machine.delay(&Timer::Suspicion { peer: NodeId(1) });
    assert_eq!(start, Duration::from_secs(5));
}

#[test]
fn a_probe_is_renumbered_beyond_what_a_helper_knows() {
    // Of the same incarnation, where the count carries into the next, and of a later one.
    for latest in [500, (1 << 32) - 1, 7 << 32] {
        let mut member = Member::new(machine(0, 3));
        member.fire(probe(1)).fire(Timer::Direct { health: 0 });
        let sent = member.receive(2, Message::Outdated { latest }).sent();
        assert!(matches!(
            sent[..],
            [(NodeId(2), Message::PingRequest { number, .. })] if number == latest + 1
        ));
        assert_eq!(member.receive(2, Message::Outdated { latest }).sent(), []);
    }
}

#[test]
fn an_accusation_in_the_last_incarnation_cannot_be_refuted() {
    let mut member = Member::new(machine(0, 2));
    member.receive(1, message_about(0, at(Status::Dead, u64::MAX)));
    assert_eq!(member.member_state(0), Some(MemberState::alive(0)));
    member.receive(1, message_about(0, at(Status::Dead, u64::MAX - 1)));
    assert_eq!(member.member_state(0), Some(MemberState::alive(u64::MAX)));
}

/// A datagram has 1,200 bytes, less than a tenth of them for the frame.
#[test]
fn a_ping_among_1000_members_fits_a_datagram_and_needs_three_timers() {
    let mut member = Member::new(Swim::new(NodeId(0), Group::first(1_000)));
    assert_eq!(
        member
            .outputs
            .iter()
            .filter(|output| matches!(output, Output::SetTimer(_)))
            .count(),
        3
    );
    for node in 800..1_000 {
        member.receive(node, message_about(node, at(Status::Suspect, u64::MAX)));
    }
    let bytes = postcard::to_vec(&member.fire(probe(900)).sent()).expect("plain data");
    assert!(
        (800..=1_100).contains(&bytes.len()),
        "{} bytes",
        bytes.len()
    );
}

/// A refutation that needs many hops arrives after a healthy member has been declared dead.
#[test]
fn with_partial_views_every_member_is_at_most_four_pings_away() {
    for count in [65, 100, 500, 1_000] {
        let member = Member::new(Swim::new(NodeId(0), Group::first(count)));
        // The neighbours of every member lie at the same distances on the circle.
        let distances = member.machine.neighbours(&member.state.volatile);
        let mut reached = BTreeSet::from([0]);
        for _ in 0..4 {
            for from in reached.clone() {
                reached.extend(
                    distances
                        .iter()
                        .map(|distance| (from + distance.0) % count as u64),
                );
            }
        }
        assert_eq!(reached.len(), count);
    }
}

#[test]
fn each_confirmation_halves_a_suspicion_and_restarts_no_timer() {
    let timer = Timer::Suspicion { peer: NodeId(1) };
    for (confirmations, timeouts) in [(0, 4), (1, 2), (2, 1)] {
        let mut member = Member::new(machine(0, 5));
        let mut suspect = at(Status::Suspect, 0);
        member.receive(2, message_about(1, suspect));
        suspect.confirmations = confirmations;
        member.receive(2, message_about(1, suspect));
        assert!(!member.outputs.contains(&Output::SetTimer(timer.clone())));
        let is_dead =
            |_: &u8| member.fire(timer.clone()).member_state(1) == Some(at(Status::Dead, 0));
        assert_eq!((1..9).find(is_dead), Some(timeouts));
    }
}

#[test]
fn a_restarted_member_of_a_large_group_asks_for_views() {
    let sealed = boot(&machine(0, 100), Durable { next: 1 }).sealed;
    let asked = sealed
        .timers()
        .filter(|output| matches!(output, Output::SetTimer(Timer::Announce { .. })));
    assert_eq!(asked.count(), 2);
}

/// After a pause of the process, every timer that is set may fire before the probe is answered.
#[test]
fn probing_goes_on_after_a_member_has_joined_during_a_slow_probe() {
    let probe_timers = |member: &Member| -> Vec<Timer> {
        pick!(&member.outputs, Output::SetTimer(timer @ Timer::Probe { .. }) => timer.clone())
    };
    let mut member = Member::new(machine(0, 2));
    member.fire(probe(1));
    member.receive(1, message_about(2, MemberState::alive(0)));
    for timer in probe_timers(&member) {
        member.fire(timer);
    }
    member.receive(1, ack(NodeId(1), 1));
    assert_ne!(probe_timers(&member), []);
}

/// A member that is cut off fails all its probes, and must not hasten a death by them.
#[test]
fn a_member_does_not_confirm_its_own_suspicion() {
    let mut member = Member::new(machine(0, 2));
    for _ in 0..3 {
        member.fire(probe(1)).fire(Timer::Direct { health: 0 });
        assert_eq!(member.member_state(1), Some(at(Status::Suspect, 0)));
    }
}

#[test]
fn a_failed_probe_confirms_the_suspicion_of_another_member() {
    let mut member = Member::new(machine(0, 2));
    member.receive(2, message_about(1, at(Status::Suspect, 0)));
    member.fire(probe(1)).fire(Timer::Direct { health: 0 });
    assert_eq!(member.member_state(1).unwrap().confirmations, 1);
}

/// Otherwise requests and rejections could cause each other for as long as the target is down.
#[test]
fn the_rejection_of_an_earlier_request_does_not_restart_a_probe() {
    let mut member = Member::new(machine(0, 3));
    member.fire(probe(1)).fire(Timer::Direct { health: 0 });
    for latest in [0, 1] {
        assert_eq!(member.receive(2, Message::Outdated { latest }).sent(), []);
    }
}

/// Otherwise the round after a healed partition would be as long as the other side is large.
#[test]
fn with_a_partial_view_a_new_member_is_not_pinged_unless_it_is_a_neighbour() {
    let mut member = Member::new(Swim {
        neighbours_max: Some(1),
        ..machine(0, 2)
    });
    member.receive(1, message_about(5, MemberState::alive(0)));
    assert_eq!(member.fire(probe(5)).sent(), []);
}

/// §4.1. Otherwise steady news of some members could keep that of others from spreading.
#[test]
fn a_fresh_update_goes_before_those_that_have_been_sent() {
    let mut member = Member::new(machine(0, 2));
    for (number, node) in (1..).zip([2, 3, 4, 5, 6, 7]) {
        for news in [node, node + 10] {
            member.receive(1, message_about(news, at(Status::Left, 0)));
        }
        let [(_, Message::Ping { states, .. })] = &member.fire(probe(1)).sent()[..] else {
            panic!("{:?}", member.sent());
        };
        assert!(states.contains_key(&NodeId(node + 10)));
        member.receive(1, ack(NodeId(1), number));
    }
}

/// A joining member knows one seed, and learns the other members from it.
#[test]
fn a_joining_member_contacts_its_seed_until_it_answers() {
    let machine = Swim {
        seeds: NodeSet::first(1),
        ..machine(2, 0)
    };
    let mut member = Member::new(machine);
    let [(NodeId(0), Message::Announce { held: None, .. })] = &member.sent()[..] else {
        panic!("{:?}", member.sent());
    };
    member.fire(Timer::Announce { peer: NodeId(0) });
    assert_eq!(member.sent().len(), 1, "again, because it may be lost");
    let states: MemberStates = [(0, 3), (1, 4)]
        .map(|(node, incarnation)| (NodeId(node), MemberState::alive(incarnation)))
        .into_iter()
        .collect();
    let held = None;
    member.receive(0, Message::View { held, states });
    assert_eq!(member.member_state(1), Some(MemberState::alive(4)));
    member.fire(Timer::Announce { peer: NodeId(0) });
    assert!(member.sent().is_empty(), "it has answered");
}

#[test]
fn a_member_that_left_answers_pings_and_sends_none() {
    let mut member = Member::new(machine(0, 3));
    member.handle(Input::Call(Call::Leave { call_id: 5 }));
    let left = Output::Event(Event::Left { call_id: 5 });
    assert!(member.outputs.contains(&left));
    assert_eq!(member.sent().len(), 2, "one to each other member");
    for peer in [1, 2] {
        assert!(member.outputs.contains(&Output::CancelTimer(probe(peer))));
    }
    member.receive(1, message_about(0, at(Status::Dead, 9)));
    assert_eq!(member.member_state(0), Some(at(Status::Left, 0)));
    let origin = NodeId(1);
    let number = 1;
    let states = MemberStates::new();
    let ping = Message::Ping {
        origin,
        number,
        states,
    };
    assert!(matches!(
        member.receive(1, ping).sent()[..],
        [(NodeId(1), Message::Ack { .. })]
    ));
}

fn member_state() -> impl Strategy<Value = MemberState> {
    let status = prop_oneof![
        Just(Status::Alive),
        Just(Status::Suspect),
        Just(Status::Dead),
        Just(Status::Left),
    ];
    let incarnation = prop_oneof![8 => 0..4_u64, 1 => Just(u64::MAX), 1 => any::<u64>()];
    (status, incarnation, 0..4_u8).prop_map(|(status, incarnation, confirmations)| MemberState {
        incarnation,
        status,
        confirmations,
    })
}

fn message() -> impl Strategy<Value = Message> {
    let states = vec((node(), member_state()), 0..5).prop_map(MemberStates::from_iter);
    let number = prop_oneof![4 => 0..4_u64, 1 => any::<u64>()];
    let held = proptest::option::of(member_state());
    (states, number, held, node(), node(), 0..7_u8).prop_map(
        |(states, number, held, target, origin, kind)| match kind {
            0 => Message::Ping {
                origin,
                number,
                states,
            },
            1 => Message::PingRequest {
                target,
                number,
                states,
            },
            2 => Message::Ack {
                target,
                origin,
                number,
                states,
            },
            3 => Message::Announce { held, states },
            4 => Message::View { held, states },
            5 => Message::Outdated { latest: number },
            _ => Message::Leave { states },
        },
    )
}

fn timer() -> impl Strategy<Value = Timer> {
    (node(), 0..3_u8, 0..7_u8).prop_map(|(peer, health, kind)| match kind {
        0 => Timer::Probe { peer, health },
        1 => Timer::Direct { health },
        2 => Timer::Indirect { health },
        3 => Timer::Suspicion { peer },
        4 => Timer::Exchange { after: peer },
        5 => Timer::Inquire { peer },
        _ => Timer::Announce { peer },
    })
}

fn one_move() -> impl Strategy<Value = Move<Swim>> {
    prop_oneof![
        1 => any::<u64>().prop_map(|call_id| Move::Input(Input::Call(Call::Members { call_id }))),
        1 => any::<u64>().prop_map(|call_id| Move::Input(Input::Call(Call::Leave { call_id }))),
        24 => (node(), message())
            .prop_map(|(from, message)| Move::Input(Input::Message { from, message })),
        16 => timer().prop_map(|timer| Move::Input(Input::Timer(timer))),
        1 => Just(Move::Restart),
    ]
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        members in 0..4_usize,
        seeds in 0..3_usize,
        neighbours_max in proptest::option::of(0..3_usize),
        moves in vec(one_move(), 0..80),
    ) {
        let machine = Swim { seeds: NodeSet::first(seeds), neighbours_max, ..machine(me, members) };
        contract::check(&machine, moves);
    }
}
