//! Leases and fencing: the contract of every machine, margins, and the replies of one node.

mod guarantees;

use quorate_machine::{Input, Machine, NodeId, NodeSet, Output, boot};
use quorate_protocols::membership::lease::{
    Call, Durable, Epoch, Event, Lease, Message, Outcome, RequestId, Timer, VALUE_BYTES_MAX,
};

use crate::prelude::*;

const AUTHORITY: NodeId = NodeId(2);
const RESOURCE: NodeId = NodeId(3);

/// Two holders, an authority and a resource, with terms of ten seconds.
pub(crate) fn node(me: u64) -> Lease {
    Lease {
        me: NodeId(me),
        authority: AUTHORITY,
        resource: RESOURCE,
        holders: NodeSet::first(2),
        term_ms: 10_000,
        drift_ms: 500,
        attempts: 2,
    }
}

fn outcomes(outputs: &[Output<Lease>]) -> Vec<Outcome> {
    pick!(outputs, Output::Event(Event::Done { outcome, .. }) => *outcome)
}

fn call(call: Call) -> Input<Lease> {
    Input::Call(call)
}

fn message(from: NodeId, message: Message) -> Input<Lease> {
    Input::Message { from, message }
}

fn request(number: u64) -> RequestId {
    RequestId {
        incarnation: 1,
        number,
    }
}

/// The outcomes of the client requests to a node that acquires the lease, and then gets more
/// inputs.
fn outcomes_of_holder(more: impl IntoIterator<Item = Input<Lease>>) -> Vec<Outcome> {
    let granted = Message::Granted {
        request: request(1),
        epoch: Epoch(7),
    };
    let inputs = [
        call(Call::Acquire { call_id: 0 }),
        message(AUTHORITY, granted),
    ];
    outcomes(&outputs_of(&node(0), inputs.into_iter().chain(more)))
}

#[test]
fn a_holder_stops_before_the_authority_expires_by_as_much_as_clocks_may_differ() {
    let stop = node(0).delay(&Timer::Stop(1));
    let expire = node(2).delay(&Timer::Expire);
    assert_eq!(stop.end.as_millis(), 9_500);
    assert_eq!(expire.start.as_millis(), 10_000);
}

#[test]
fn a_node_without_the_lease_neither_writes_nor_renews() {
    let value = String::new();
    let write = call(Call::Write { call_id: 0, value });
    let renew = call(Call::Renew { call_id: 1 });
    let outcomes = outcomes(&outputs_of(&node(0), [write, renew]));
    assert_eq!(outcomes, [Outcome::NotHolding, Outcome::NotHolding]);
}

#[test]
fn a_call_that_cannot_be_served_is_refused_at_once() {
    let acquired = Outcome::Acquired(Epoch(7));
    let acquire = call(Call::Acquire { call_id: 1 });
    assert_eq!(outcomes_of_holder([acquire]), [acquired, Outcome::Busy]);
    let write = |bytes| {
        let value = "v".repeat(bytes);
        call(Call::Write { call_id: 1, value })
    };
    assert_eq!(outcomes_of_holder([write(VALUE_BYTES_MAX)]), [acquired]);
    assert_eq!(
        outcomes_of_holder([write(VALUE_BYTES_MAX + 1)]),
        [acquired, Outcome::TooLong]
    );
    assert_eq!(
        outcomes_of_holder([write(1), write(1)]),
        [acquired, Outcome::Busy]
    );
    let elsewhere = [call(Call::Acquire { call_id: 0 })];
    assert_eq!(
        outcomes(&outputs_of(&node(2), elsewhere.clone())),
        [Outcome::NoHolder]
    );
    assert_eq!(
        outcomes(&outputs_of(&node(9), elsewhere)),
        [Outcome::NoHolder]
    );
}

#[test]
fn a_fenced_holder_holds_no_longer() {
    let value = String::new();
    let given = [
        call(Call::Write { call_id: 1, value }),
        message(RESOURCE, Message::Fenced { epoch: Epoch(7) }),
        call(Call::Renew { call_id: 2 }),
    ];
    assert_eq!(
        outcomes_of_holder(given),
        [
            Outcome::Acquired(Epoch(7)),
            Outcome::Fenced,
            Outcome::NotHolding
        ]
    );
}

#[test]
fn a_holder_holds_no_longer_once_its_term_is_over() {
    let value = String::new();
    let given = [
        call(Call::Write { call_id: 1, value }),
        Input::Timer(Timer::Stop(1)),
        call(Call::Renew { call_id: 2 }),
    ];
    assert_eq!(
        outcomes_of_holder(given)[1..],
        [Outcome::Unknown, Outcome::NotHolding]
    );
}

#[test]
fn a_call_to_acquire_gives_up_after_its_last_attempt() {
    let denied = |number| {
        let request = request(number);
        message(AUTHORITY, Message::Denied { request })
    };
    let given = [
        call(Call::Acquire { call_id: 0 }),
        denied(1),
        Input::Timer(Timer::Reacquire),
        denied(2),
    ];
    assert_eq!(outcomes(&outputs_of(&node(0), given[..3].to_vec())), []);
    assert_eq!(outcomes(&outputs_of(&node(0), given)), [Outcome::GaveUp]);
}

/// A request that was refused may be granted when it is sent again, and the answers may swap.
#[test]
fn a_late_refusal_does_not_keep_a_lease_from_ending() {
    let machine = node(0);
    let mut state = boot(&machine, Durable::default()).state;
    let request = request(1);
    let epoch = Epoch(7);
    give(&machine, &mut state, call(Call::Acquire { call_id: 0 }));
    give(
        &machine,
        &mut state,
        message(AUTHORITY, Message::Granted { request, epoch }),
    );
    assert!(is_ignored(
        &machine,
        &state,
        AUTHORITY,
        Message::Denied { request }
    ));
}

/// The term of that grant began before the new request, and its token has been used.
#[test]
fn a_grant_from_before_a_restart_is_ignored() {
    let machine = node(0);
    let first_run = boot(&machine, Durable::default()).state;
    let mut state = boot(&machine, first_run.durable).state;
    give(&machine, &mut state, call(Call::Acquire { call_id: 0 }));
    let request = request(1);
    let epoch = Epoch(7);
    assert!(is_ignored(
        &machine,
        &state,
        AUTHORITY,
        Message::Granted { request, epoch }
    ));
}

/// A lost message costs a short wait, and not the lease.
#[test]
fn an_unanswered_message_is_sent_again_and_again() {
    let granted = Message::Granted {
        request: request(1),
        epoch: Epoch(7),
    };
    let acquire = call(Call::Acquire { call_id: 0 });
    let holding = [acquire.clone(), message(AUTHORITY, granted)];
    let value = String::new();
    for (before, input) in [
        (&[][..], acquire),
        (&holding[..], call(Call::Renew { call_id: 1 })),
        (&holding[..], call(Call::Write { call_id: 1, value })),
    ] {
        let machine = node(0);
        let mut state = boot(&machine, Durable::default()).state;
        for input in before {
            give(&machine, &mut state, input.clone());
        }
        let sent_for = |input| {
            let outputs = give(&machine, &mut state, input);
            assert!(outputs.contains(&Output::SetTimer(Timer::Retry)));
            pick!(outputs, Output::Send { to, message } => (to, message))
        };
        let [first, again] = [input, Input::Timer(Timer::Retry)].map(sent_for);
        assert_eq!(first, again);
    }
}

#[test]
fn messages_of_a_node_without_a_role_are_ignored() {
    let outsider = NodeId(9);
    let request = request(1);
    let epoch = Epoch(7);
    let renews = None;
    let ask = message(outsider, Message::Request { request, renews });
    assert_eq!(outputs_of(&node(2), [ask]), []);
    let write = Message::Write {
        epoch,
        number: 1,
        value: String::new(),
    };
    assert_eq!(outputs_of(&node(3), [message(outsider, write)]), []);
    let acquiring = [
        call(Call::Acquire { call_id: 0 }),
        message(outsider, Message::Granted { request, epoch }),
    ];
    assert_eq!(outcomes(&outputs_of(&node(0), acquiring)), []);
    let value = String::new();
    let writing = [
        call(Call::Write { call_id: 1, value }),
        message(outsider, Message::Written { epoch, number: 1 }),
        message(outsider, Message::Fenced { epoch }),
    ];
    assert_eq!(outcomes_of_holder(writing), [Outcome::Acquired(epoch)]);
}

#[test]
fn an_earlier_fence_does_not_end_a_later_lease() {
    let old = message(RESOURCE, Message::Fenced { epoch: Epoch(6) });
    let renew = call(Call::Renew { call_id: 1 });
    let acquired = Outcome::Acquired(Epoch(7));
    assert_eq!(
        outcomes_of_holder([old, renew]),
        [acquired],
        "it still holds, and renews"
    );
}

/// A crashed node does not wait for the end of its earlier lease: its new request ends it.
#[test]
fn a_new_request_of_the_holder_ends_its_lease() {
    let ask = |incarnation, number| {
        let request = RequestId {
            incarnation,
            number,
        };
        let renews = None;
        message(NodeId(0), Message::Request { request, renews })
    };
    let granted = |inputs: Vec<Input<Lease>>| {
        let outputs = outputs_of(&node(2), inputs);
        pick!(outputs, Output::Send { message: Message::Granted { epoch, .. }, .. } => epoch.0)
    };
    assert_eq!(granted(vec![ask(1, 1), ask(2, 1)]), [1, 2]);
    assert_eq!(granted(vec![ask(1, 1), ask(1, 1)]), [1, 1], "asked again");
    assert_eq!(granted(vec![ask(2, 1), ask(1, 9)]), [1], "an old message");
}

/// Each write of a holder takes effect once, and in order.
#[test]
fn a_repeated_write_has_no_effect() {
    let write = |epoch, number| {
        let value = String::new();
        let epoch = Epoch(epoch);
        message(
            NodeId(0),
            Message::Write {
                epoch,
                number,
                value,
            },
        )
    };
    let writes = [
        write(1, 1),
        write(1, 2),
        write(1, 1),
        write(2, 1),
        write(1, 3),
    ];
    let events = events_in(outputs_of(&node(3), writes));
    let accepted = |epoch| Event::Accepted {
        from: NodeId(0),
        epoch: Epoch(epoch),
    };
    let refused = Event::Refused { epoch: Epoch(1) };
    assert_eq!(events, [accepted(1), accepted(1), accepted(2), refused]);
}

fn some_request() -> impl Strategy<Value = RequestId> {
    any_of! { RequestId { incarnation: 0..3_u64, number: 0..4_u64 } }
}

pub(crate) fn some_message() -> impl Strategy<Value = Message> {
    let epoch = || prop_oneof![8 => 0..4_u64, 1 => any::<u64>()].prop_map(Epoch);
    let value = prop_oneof![8 => "[ab]", 1 => "v{769}"];
    any_of! {
        Message::Request { request: some_request(), renews: option::of(epoch()) },
        Message::Granted { request: some_request(), epoch },
        Message::Denied { request: some_request() },
        Message::Write { epoch, number: any::<u64>(), value: value },
        Message::Written { epoch, number: 0..3_u64 },
        Message::Fenced { epoch },
    }
}

fn one_move() -> impl Strategy<Value = Move<Lease>> {
    let value = prop_oneof![8 => "[ab]", 1 => "v{769}"];
    let calls = any_of! {
        2 => Call::Acquire { call_id },
        1 => Call::Renew { call_id },
        1 => Call::Write { call_id, value: value },
    };
    let timers = any_of! { Timer::Expire, Timer::Stop(0..4_u64), Timer::Retry, Timer::Reacquire };
    any_move([3, 9, 3], calls, node_below(5), some_message(), timers)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(me in 0..5_u64, moves in vec(one_move(), 0..80)) {
        contract::check(&node(me), moves);
    }
}
