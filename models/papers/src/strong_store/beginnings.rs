//! The states in which a search may begin. All but the first follow a *prefix* of scripted steps
//! among three nodes.

use quorate_checker::prefix::{N0, N1, N2, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::prelude::*;
use quorate_papers::strong_store::{Call, Message, Timer};

use super::properties::Model;

type Steps = &'static [PrefixStep<Message, Timer>];

const ELECTION_OF_N0: Steps = &[
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N0, N2, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
];

const ELECTION_OF_N1: Steps = &[
    fire(N1, pattern!(Timer::Election)),
    deliver(N1, N0, pattern!(Message::RequestVote { .. })),
    deliver(N1, N2, pattern!(Message::RequestVote { .. })),
    deliver(N2, N1, pattern!(Message::Vote { .. })),
];

/// The leader n0 gets the request of client 0, and makes a record that no other node has yet.
const FIRST_RECORD: Steps = &[
    client_calls(0, N0),
    deliver(N0, N1, pattern!(Message::Query { .. })),
    deliver(N1, N0, pattern!(Message::Answer { .. })),
];

/// No node leads yet, so all are interchangeable.
pub(super) fn leaderless(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    model.symmetric(all)
}

/// n0 leads term 1.
pub(super) fn led_by_n0(model: Model) -> Model {
    model.begins_after("n0 is elected", ELECTION_OF_N0)
}

/// The request of the first client has reached the leader n0.
pub(super) fn during_a_call(model: Model) -> Model {
    let steps = [ELECTION_OF_N0, &[client_calls(0, N0)]].concat();
    model.begins_after("n0 is elected, and gets the first call", &steps)
}

/// A deposed leader holds a higher version than the one that its successor commits.
pub(super) fn after_lost_versions(model: Model) -> Model {
    const SECOND_RECORD: Steps = &[
        client_calls(1, N0),
        deliver(N0, N1, pattern!(Message::Query { round: 2, .. })),
        deliver(N1, N0, pattern!(Message::Answer { round: 2, .. })),
    ];
    let words = "n0 is elected, prepares two swaps that reach nobody, and is replaced by n1";
    let steps = [ELECTION_OF_N0, FIRST_RECORD, SECOND_RECORD, ELECTION_OF_N1];
    abandoning_swaps(model)
        .begins_after(words, &steps.concat())
        .never(kind!(fire Timer::Election))
        // Every node already follows the last term.
        .never(kind!(deliver Message::Heartbeat))
}

/// Two deposed leaders hold conflicting records, and a query of the third leader may find either.
pub(super) fn after_rival_records(model: Model) -> Model {
    const RIVAL_AND_THIRD_TERM: Steps = &[
        client_calls(1, N1),
        deliver(N1, N2, pattern!(Message::Query { .. })),
        deliver(N2, N1, pattern!(Message::Answer { .. })),
        fire(N2, pattern!(Timer::Election)),
        deliver(N2, N1, pattern!(Message::RequestVote { .. })),
    ];
    let words = "n0 and n1 lead in turn, each prepares a swap on its own disk, and n2 campaigns";
    let steps = [
        ELECTION_OF_N0,
        FIRST_RECORD,
        ELECTION_OF_N1,
        RIVAL_AND_THIRD_TERM,
    ];
    abandoning_swaps(model).begins_after(words, &steps.concat())
}

/// The first request of each client is a swap, which the prefix makes and a leader gives up. So the
/// search makes no swap, and these get no reply.
fn abandoning_swaps(model: Model) -> Model {
    let reply = |(_, script): (_, Vec<_>)| format!("{:?} gets a reply", script[0]);
    let replies: Vec<String> = model.clients().map(reply).collect();
    let model = model.never(kind!(call Call::CompareAndSwap));
    replies.iter().fold(model, Model::except)
}
