//! Batching: the contract of every machine, and when a batch is sent.

use quorate_machine::{CallId, Input, Machine as _, NodeId, NodeSet, Output};
use quorate_protocols::clients::batch::{Batch, Call, Event, Message, Outcome, Refusal, Timer};

use crate::prelude::*;

/// The server is node 0.
fn node(me: u64) -> Batch {
    Batch {
        items_max: 3,
        bytes_max: 10,
        item_bytes_max: 8,
        room: 2,
        linger_ms: 7,
        ..Batch::new(NodeId(me), NodeSet::first(3))
    }
}

/// The outputs of a batcher for these inputs, one after the other.
fn run(inputs: impl IntoIterator<Item = Input<Batch>>) -> Vec<Output<Batch>> {
    outputs_of(&node(1), inputs)
}

fn call(call_id: CallId, value: &str) -> Input<Batch> {
    Input::Call(Call::Append {
        call_id,
        value: value.into(),
    })
}

fn taken(first: u64, count: u64) -> Input<Batch> {
    let outcomes = (0..count).map(Outcome::Appended).collect();
    Input::Message {
        from: NodeId(0),
        message: Message::Taken {
            incarnation: 1,
            first,
            outcomes,
        },
    }
}

/// The serial of the first item and the number of items of each batch.
fn batches(outputs: &[Output<Batch>]) -> Vec<(u64, u32)> {
    pick!(outputs, Output::Event(Event::Sent { first, items, .. }) => (*first, *items))
}

fn lingers(outputs: &[Output<Batch>]) -> usize {
    let is_linger = |output: &&Output<Batch>| matches!(output, Output::SetTimer(Timer::Linger));
    outputs.iter().filter(is_linger).count()
}

#[test]
fn a_batch_is_sent_when_it_has_enough_items() {
    let outputs = run([call(0, "a"), call(1, "b"), call(2, "c")]);
    assert_eq!(batches(&outputs), [(1, 3)]);
}

#[test]
fn a_batch_is_sent_when_it_has_enough_bytes() {
    let outputs = run([call(0, "aaaaa"), call(1, "bbbbb")]);
    assert_eq!(batches(&outputs), [(1, 2)]);
    let outputs = run([call(0, "aaaaaa"), call(1, "bbbbb")]);
    assert_eq!(batches(&outputs), [(1, 1)], "the second does not fit");
}

#[test]
fn a_batch_is_sent_after_a_linger_that_later_items_do_not_prolong() {
    let outputs = run([call(0, "a"), call(1, "b")]);
    assert_eq!((batches(&outputs).len(), lingers(&outputs)), (0, 1));
    assert_eq!(node(1).delay(&Timer::Linger).start.as_millis(), 7);
    let outputs = run([call(0, "a"), call(1, "b"), Input::Timer(Timer::Linger)]);
    assert_eq!(batches(&outputs), [(1, 2)]);
}

#[test]
fn items_that_come_while_a_batch_is_in_flight_are_sent_after_its_answer() {
    let inputs = [
        call(0, "a"),
        Input::Timer(Timer::Linger),
        call(1, "b"),
        call(2, "c"),
        taken(1, 1),
    ];
    assert_eq!(batches(&run(inputs)), [(1, 1), (2, 2)]);
}

#[test]
fn items_that_were_not_appended_are_sent_again_after_a_linger() {
    let inputs = [
        call(0, "a"),
        call(1, "b"),
        call(2, "c"),
        taken(1, 1),
        Input::Timer(Timer::Linger),
    ];
    assert_eq!(batches(&run(inputs)), [(1, 3), (2, 2)]);
}

#[test]
fn an_item_that_fits_no_batch_is_refused() {
    let refused = |all| pick!(events_in(all), Event::Refused { refusal, .. } => refusal);
    assert_eq!(refused(run([call(0, "aaaaaaaaaa")])), []);
    assert_eq!(refused(run([call(0, "aaaaaaaaaaa")])), [Refusal::TooLong]);
}

fn message() -> impl Strategy<Value = Message> {
    let first = prop_oneof![8 => 0_u64..6, 1 => any::<u64>()];
    let outcome = any_of! { Outcome::Appended(0_u64..4), Outcome::TooLong };
    any_of! {
        Message::Items {
            incarnation: 0_u64..3,
            first: first.clone(),
            values: vec("[ab]{0,9}", 0..5),
        },
        Message::Taken { incarnation: 0_u64..3, first: first, outcomes: vec(outcome, 0..5) },
    }
}

fn one_move() -> impl Strategy<Value = Move<Batch>> {
    let call = prop_oneof![
        4 => any_of! { Call::Append { call_id: 0_u64..9, value: "[ab]{0,11}" } },
        1 => (0_u64..9, any::<u64>(), any::<u32>()).prop_map(|(call_id, first, count)| {
            Call::Read { call_id, first: first >> (count % 64), count }
        }),
    ];
    let timer = any_of! { Timer::Linger, Timer::Retry, Timer::Drain };
    any_move([4, 4, 4], call, node_below(3), message(), timer)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(me in 0_u64..2, moves in vec(one_move(), 0..80)) {
        contract::check(&node(me), moves);
    }
}
