//! The order within a turn (one iteration of the event loop), the timers, and the messages.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_machine::NodeId;

use crate::harness::{EFFECTS, Effect, FLUSH, Harness, INBOX};
use crate::ms;
use crate::scripted_machine::{Action, Event, Message, encoded, send};

fn hello() -> Message {
    Message::Text("hello".into())
}

#[test]
fn a_turn_flushes_once_and_then_sends() {
    let mut harness = Harness::new();
    harness.tell([send(1, "a"), Action::Store(1)]);
    harness.tell([Action::Store(2), send(1, "b")]);
    harness.turn();
    let sent = || Effect::Send(NodeId(1));
    assert_eq!(EFFECTS.take(), [Effect::Flush, sent(), sent()]);

    harness.tell([send(1, "c")]);
    harness.turn();
    assert_eq!(EFFECTS.take(), [sent()], "nothing has changed");
    assert_eq!(harness.restart().node.state().durable, 2);
}

#[test]
fn a_timer_fires_once_within_its_range() {
    let mut deadlines = BTreeSet::new();
    let mut harness = Harness::new();
    for round in 0..20 {
        harness.tell([Action::SetTimer(100)]);
        harness.turn();
        deadlines.insert(
            harness
                .node
                .next_turn()
                .unwrap()
                .saturating_sub(ms(200 * round)),
        );
        assert_eq!(harness.turn_after(ms(99)), []);
        assert_eq!(harness.turn_after(ms(101)), [Event::Fired(100)]);
        assert_eq!(harness.node.next_turn(), None);
    }
    assert_eq!(deadlines.len(), 20, "the delays are random");
}

#[test]
fn setting_a_timer_again_restarts_it_and_cancelling_ends_it() {
    let mut harness = Harness::new();
    for _ in 0..5 {
        harness.tell([Action::SetTimer(100)]);
        assert_eq!(harness.turn_after(ms(99)), []);
    }
    harness.tell([
        Action::SetTimer(7),
        Action::CancelTimer(7),
        Action::CancelTimer(100),
    ]);
    harness.turn();
    assert_eq!(harness.node.next_turn(), None);
}

#[test]
fn a_timer_that_another_cancels_does_not_fire_even_if_it_was_due() {
    let mut harness = Harness::new();
    harness.tell([1, 10, 30].map(Action::SetTimer));
    harness.turn();
    assert_eq!(harness.turn_after(ms(100)), [1, 30].map(Event::Fired));
}

/// A lease depends on this order.
#[test]
fn after_a_pause_all_due_timers_fire_before_any_other_input() {
    let mut harness = Harness::new();
    let timers: Vec<_> = (1000..1300).map(Action::SetTimer).collect();
    harness.tell(timers);
    harness.turn();
    INBOX.set(vec![encoded(&hello())]);
    let events = harness.turn_after(ms(10_000));
    assert_eq!(events.len(), 301);
    assert_eq!(events[300], Event::Received(NodeId(1), hello()));
}

#[test]
fn a_timer_starts_after_the_flush() {
    let mut harness = Harness::new();
    FLUSH.set(Some(ms(500)));
    harness.tell([Action::Store(1), Action::SetTimer(100)]);
    harness.turn();
    assert_eq!(harness.turn_after(ms(99)), []);
}

#[test]
fn messages_to_the_node_itself_arrive_in_the_next_turn_up_to_a_limit() {
    let mut harness = Harness::new();
    harness.tell(vec![send(0, "hello"); 5000]);
    assert_eq!(harness.turn(), []);
    assert_eq!(harness.node.next_turn(), Some(Duration::ZERO));
    assert_eq!(
        harness.turn(),
        vec![Event::Received(NodeId(0), hello()); 4096]
    );
    assert_eq!(EFFECTS.take(), []);
}

#[test]
fn random_choices_depend_on_the_seed_and_vary_between_turns() {
    let choices = |seed| {
        let mut harness = Harness::seeded(seed);
        [(); 2].map(|()| {
            harness.tell([Action::Choose]);
            harness.turn()
        })
    };
    assert_eq!(choices(1), choices(1));
    assert_ne!(choices(1), choices(2));
    assert_ne!(choices(1)[0], choices(1)[1]);
}

#[test]
fn a_message_that_does_not_fit_its_type_is_counted_and_dropped() {
    let mut harness = Harness::new();
    INBOX.set(vec![encoded(&17_u64), Vec::new(), encoded(&hello())]);
    assert_eq!(harness.turn(), [Event::Received(NodeId(1), hello())]);
    let statistics = harness.statistics();
    assert_eq!(statistics.messages_undecodable, 2);
    assert_eq!(statistics.messages_received, 1);
}

#[test]
fn a_peer_is_silent_only_if_it_ignores_many_messages_for_long() {
    let mut harness = Harness::new();
    for _ in 0..3 {
        harness.tell([send(1, "rare")]);
        harness.turn_after(ms(60_000));
    }
    assert!(harness.statistics().silent_peers.is_empty());

    harness.tell(vec![send(1, "often"); 10]);
    harness.turn();
    assert_eq!(harness.statistics().silent_peers, [NodeId(1)].into());

    INBOX.set(vec![encoded(&hello())]);
    harness.tell(vec![send(1, "a burst"); 1000]);
    harness.turn();
    assert!(harness.statistics().silent_peers.is_empty());
}
