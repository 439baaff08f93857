//! Prefixes: scripted steps that lead to the state in which a search begins. These are for the
//! models with the settings of `quorate serve`.

use quorate_checker::prefix::{
    N0, N1, N2, N3, Pattern, PrefixStep, client_calls, deliver, fire, pattern,
};
use quorate_protocols::consensus::raft;
use quorate_protocols::consensus::raft::server::{Message, Timer};

pub(super) const ELECTION_TIMER: Pattern<Timer> = pattern!(Timer::Raft(raft::Timer::Election));

// The messages that the steps below tell apart by their place in the log.
const ENTRIES_AFTER_0: Pattern<Message> =
    pattern!(Message::AppendEntries { previous, .. } if previous.index.0 == 0);
const ENTRIES_AFTER_1: Pattern<Message> =
    pattern!(Message::AppendEntries { previous, .. } if previous.index.0 == 1);
const SECOND_ENTRY: Pattern<Message> = pattern!(
    Message::AppendEntries { previous, entries, .. } if previous.index.0 == 1 && !entries.is_empty()
);
const ENTRIES_AFTER_2: Pattern<Message> =
    pattern!(Message::AppendEntries { previous, .. } if previous.index.0 == 2);
const APPENDED_UP_TO_2: Pattern<Message> =
    pattern!(Message::Appended { matching, .. } if matching.0 == 2);
const APPENDED_UP_TO_3: Pattern<Message> =
    pattern!(Message::Appended { matching, .. } if matching.0 == 3);

/// The description of [`FIRST_COMMIT`] for the checker's report.
pub(super) const ELECTED: &str = "n1 elects n0, and the two commit its first entry";

pub(super) const FIRST_COMMIT: [PrefixStep<Message, Timer>; 7] = first_commit(ELECTION_TIMER);

/// The steps of `FIRST_COMMIT` for any type of timer, since a model with clocks wraps its timers.
pub(super) const fn first_commit<T>(election: Pattern<T>) -> [PrefixStep<Message, T>; 7] {
    [
        fire(N0, election),
        deliver(N0, N1, pattern!(Message::RequestPreVote { .. })),
        deliver(N1, N0, pattern!(Message::PreVote { .. })),
        deliver(N0, N1, pattern!(Message::RequestVote { .. })),
        deliver(N1, N0, pattern!(Message::Vote { .. })),
        deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
        deliver(N1, N0, pattern!(Message::Appended { .. })),
    ]
}

/// Steps that follow [`FIRST_COMMIT`]: n0 and n1 commit a command of each of the first two clients.
pub(super) const fn two_commands<T>() -> [PrefixStep<Message, T>; 6] {
    [
        client_calls(0, N0),
        deliver(N0, N1, SECOND_ENTRY),
        deliver(N1, N0, APPENDED_UP_TO_2),
        client_calls(1, N0),
        deliver(N0, N1, ENTRIES_AFTER_2),
        deliver(N1, N0, APPENDED_UP_TO_3),
    ]
}

/// Steps that follow [`FIRST_COMMIT`]: n2 elects n1. n0 does not learn of this election.
pub(super) const SECOND_ELECTION: [PrefixStep<Message, Timer>; 5] = [
    fire(N1, ELECTION_TIMER),
    deliver(N1, N2, pattern!(Message::RequestPreVote { .. })),
    deliver(N2, N1, pattern!(Message::PreVote { .. })),
    deliver(N1, N2, pattern!(Message::RequestVote { .. })),
    deliver(N2, N1, pattern!(Message::Vote { .. })),
];

/// Steps that follow [`FIRST_COMMIT`]: the operator requests a membership change, the leader polls
/// the new voters to see that they are alive, and n1 answers. That answer is still in flight.
pub(super) const POLL_OF_N1: [PrefixStep<Message, Timer>; 2] =
    [client_calls(0, N0), deliver(N0, N1, ENTRIES_AFTER_1)];

/// Steps that follow [`FIRST_COMMIT`]: n3 is added as a learner, and gets the whole log.
pub(super) const ADDITION_OF_N3: [PrefixStep<Message, Timer>; 7] = [
    client_calls(0, N0),
    deliver(N0, N1, ENTRIES_AFTER_1),
    deliver(N1, N0, APPENDED_UP_TO_2),
    deliver(N0, N3, ENTRIES_AFTER_1),
    deliver(N3, N0, pattern!(Message::Conflict { .. })),
    deliver(N0, N3, ENTRIES_AFTER_0),
    deliver(N3, N0, pattern!(Message::Appended { .. })),
];
