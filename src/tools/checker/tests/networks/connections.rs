//! Notices of broken connections, with a protocol that relies on them.

use quorate_checker::prefix::{N0, N1};
use quorate_checker::prelude::*;

use crate::{RELIABLE, RESETTING, exhaust};

state! {
    /// n0 streams the numbers 1 to 3 to n1, one for each call, and starts again from 1 on each new
    /// connection. n1 counts along, and so relies on a connection that has no gaps.
    struct Stream { sender_listens: bool, receiver: Receiver }

    /// The event at which n1 starts to count anew.
    #[derive(Copy)]
    enum Receiver { Never, AtNotice, AtNumberOne }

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
                if number == 1 && self.receiver == Receiver::AtNumberOne {
                    node.volatile.on_connection = 0;
                }
                node.volatile.on_connection += 1;
                node.volatile.has_gap |= number != node.volatile.on_connection;
                node.durable = node.durable.max(number);
            }
            Message::Broken if node.id == N0 && self.sender_listens => self.on_start(node),
            Message::Broken if self.receiver == Receiver::AtNotice => {
                node.volatile.on_connection = 0;
            }
            Message::Broken => {}
        }
    }
}

const NO_GAP: &str = "a connection has no gaps";
const COMPLETE: &str = "the receiver has all numbers";

fn model(sender_listens: bool, receiver: Receiver) -> ModelOf<Stream> {
    ClusterModel::of(
        "stream",
        2,
        Stream {
            sender_listens,
            receiver,
        },
    )
    .network(RESETTING)
    .notices_broken_connections(Message::Broken)
    .link_capacity(2)
    .client_at(0..1, [(), ()])
    .always(NO_GAP, |state| {
        state.running().all(|(_, node)| !node.volatile.has_gap)
    })
    .recovers(COMPLETE, 1, |state| {
        let numbers: BTreeSet<u8> = state
            .durable_states()
            .map(|(_, highest)| *highest)
            .collect();
        numbers.len() == 1
    })
}

#[test]
fn a_protocol_that_listens_survives_resets_crashes_and_partitions() {
    model(true, Receiver::AtNumberOne).assert_holds();
    model(true, Receiver::AtNumberOne)
        .network(RELIABLE)
        .crashes(0..2, 2)
        .assert_holds();
    model(true, Receiver::AtNumberOne)
        .partitions(Partition::all(2), 1)
        .crashes(0..2, 1)
        .assert_holds();
}

#[test]
fn both_ends_must_allow_for_a_new_connection() {
    model(true, Receiver::Never).assert_violates(NO_GAP);
    model(false, Receiver::AtNumberOne).assert_violates(COMPLETE);
    model(false, Receiver::AtNumberOne)
        .network(RELIABLE)
        .crashes(1..2, 1)
        .assert_violates(COMPLETE);
}

#[test]
fn a_notice_may_come_after_the_messages_of_the_next_connection() {
    let model = || model(true, Receiver::AtNotice).only(&[NO_GAP]);
    let trace = model().report().unwrap().trace.unwrap();
    for words in [
        "a notice about n0 is pending at n1",
        "n0 notices that its connection to n1 has broken",
        "n1 receives from n0, ahead of 1 notice: Number(1)",
    ] {
        assert!(trace.contains(words), "{trace}");
    }
    model()
        .sometimes("the notice is pending after the whole stream", |state| {
            let has_all = state.durable_states().all(|(_, highest)| *highest == 2);
            let is_new = state.running().any(|(_, node)| node.volatile.has_gap);
            let mut pending = state.messages();
            has_all && is_new && pending.any(|sent| *sent.message == Message::Broken)
        })
        .except(NO_GAP)
        .assert_holds();
}

state! {
    /// At its start and at a notice, n0 sends these messages to n1, which answers each number
    /// with itself. Both keep the last number that they have received.
    struct Echo(Vec<Message>);
}

impl Protocol for Echo {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = u8;
    type Volatile = ();

    fn on_start(&self, node: &mut Node<Self>) {
        if node.id == N0 {
            self.0
                .iter()
                .for_each(|message| node.send(N1, message.clone()));
        }
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Number(number) => {
                node.durable = number;
                if node.id == N1 {
                    node.send(from, message);
                }
            }
            Message::Broken => self.on_start(node),
        }
    }
}

fn echo(messages: &[Message], network: Network) -> ModelOf<Echo> {
    ClusterModel::of("echo", 2, Echo(messages.to_vec()))
        .network(network)
        .notices_broken_connections(Message::Broken)
        .eventually("n0 has its answer", |state| {
            state.durable_states().all(|(_, last)| *last == 1)
        })
}

#[test]
fn a_node_answers_on_the_new_connection_before_it_has_its_notice() {
    echo(&[Message::Number(1)], RESETTING).assert_holds();
}

#[test]
fn a_verdict_notes_that_no_connection_ever_breaks() {
    for (network, is_noted) in [(RELIABLE, true), (RESETTING, false)] {
        let report = echo(&[Message::Number(1)], network).report().unwrap();
        let mut notes = report.notes();
        assert_eq!(notes.any(|note| note.contains("no connection")), is_noted);
    }
}

#[test]
fn a_node_that_sends_the_message_of_the_notice_breaks_nothing() {
    echo(&[Message::Number(1), Message::Broken], RELIABLE).assert_holds();
}

#[test]
fn the_states_of_an_idle_connection_are_those_counted_by_hand() {
    let protocol = Stream {
        sender_listens: true,
        receiver: Receiver::AtNumberOne,
    };
    let idle = ClusterModel::of("idle", 2, protocol).network(RESETTING);
    // Before the break; and after it, each of the two notices is pending or not.
    assert_eq!(
        exhaust(&idle.notices_broken_connections(Message::Broken)).unique,
        1 + 4
    );
}

#[test]
fn a_trace_shows_the_break_and_what_it_loses() {
    let loses = model(false, Receiver::AtNotice)
        .only(&[NO_GAP])
        .report()
        .unwrap();
    let trace = loses.trace.unwrap();
    assert!(
        trace.contains("the connection between n0 and n1 breaks"),
        "{trace}"
    );
}

#[test]
fn notices_need_ordered_links() {
    let error = model(true, Receiver::AtNumberOne)
        .network(Network::AtMostOnce)
        .validate()
        .unwrap_err();
    assert!(error.to_string().contains("only ordered links"), "{error}");
}
