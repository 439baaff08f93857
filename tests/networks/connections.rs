//! Notices of broken connections, with a protocol that relies on them.

use quorate_checker::prefix::{N0, N1};
use quorate_checker::prelude::*;

use crate::{RELIABLE, RESETTING, exhaust};

state! {
    /// n0 streams the numbers 1 to 3 to n1, one for each call, and starts again from 1 on each new
    /// connection. n1 counts along, and so relies on a connection that has no gaps.
    struct Stream { sender_listens: bool, receiver_listens: bool }

    enum Message { Number(u8), Broken }

    #[derive(Default)]
    struct Count { on_connection: u8, has_gap: bool }
}

impl Protocol for Stream {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    /// The highest number that the node has sent or received.
    type Durable = u8;
    type Volatile = Count;

    fn on_start(&self, node: &mut Node<Self>) {
        if node.id == N0 {
            (1..=node.durable).for_each(|number| node.send(N1, Message::Number(number)));
        }
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.durable += 1;
        node.send(N1, Message::Number(node.durable));
        node.reply(id, ());
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, message: Message) {
        match message {
            Message::Number(number) => {
                node.volatile.on_connection += 1;
                node.volatile.has_gap |= number != node.volatile.on_connection;
                node.durable = node.durable.max(number);
            }
            Message::Broken if node.id == N0 && self.sender_listens => self.on_start(node),
            Message::Broken if self.receiver_listens => node.volatile.on_connection = 0,
            Message::Broken => {}
        }
    }
}

const NO_GAP: &str = "a connection has no gaps";
const COMPLETE: &str = "the receiver has all numbers";

fn world(sender_listens: bool, receiver_listens: bool) -> WorldOf<Stream> {
    World::of(
        "stream",
        2,
        Stream {
            sender_listens,
            receiver_listens,
        },
    )
    .network(RESETTING)
    .notices_broken_connections(Message::Broken)
    .link_capacity(2)
    .client_at(0..1, [(), ()])
    .always(NO_GAP, |it| {
        it.running().all(|(_, it)| !it.volatile.has_gap)
    })
    .recovers(COMPLETE, 1, |it| {
        let numbers: BTreeSet<u8> = it.durable_states().map(|(_, it)| *it).collect();
        numbers.len() == 1
    })
}

#[test]
fn a_protocol_that_listens_survives_resets_crashes_and_cuts() {
    world(true, true).assert_holds();
    world(true, true)
        .network(RELIABLE)
        .crashes(0..2, 2)
        .assert_holds();
    world(true, true)
        .cuts(Cut::all(2), 1)
        .crashes(0..2, 1)
        .assert_holds();
}

#[test]
fn both_ends_need_their_notice() {
    world(true, false).assert_violates(NO_GAP);
    world(false, true).assert_violates(COMPLETE);
    world(false, true)
        .network(RELIABLE)
        .crashes(1..2, 1)
        .assert_violates(COMPLETE);
}

#[test]
fn the_states_of_an_idle_connection_are_those_counted_by_hand() {
    let protocol = Stream {
        sender_listens: true,
        receiver_listens: true,
    };
    let idle = World::of("idle", 2, protocol).network(RESETTING);
    // Before the break; and after it, each of the two notices is pending or not.
    assert_eq!(
        exhaust(&idle.notices_broken_connections(Message::Broken)).unique,
        1 + 4
    );
}

#[test]
fn a_trace_shows_the_break_and_what_it_loses() {
    let loses = world(false, true).only(&[NO_GAP]).report().unwrap();
    let trace = loses.trace.unwrap();
    assert!(
        trace.contains("the connection between n0 and n1 breaks"),
        "{trace}"
    );
}

#[test]
fn notices_need_ordered_links() {
    let error = world(true, true)
        .network(Network::AtMostOnce)
        .validate()
        .unwrap_err();
    assert!(error.to_string().contains("only ordered links"), "{error}");
}
