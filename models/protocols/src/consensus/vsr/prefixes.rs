//! Prefixes: scripted steps, after which the search of a model begins.

use quorate_checker::prefix::{
    N0, N1, N2, N3, N4, PrefixStep, client_calls, crash, deliver, fire, pattern, restart,
};
use quorate_protocols::consensus::vsr::{Message, Timer};

use super::Model;
use super::properties::{FAILS_OVER, RECOVERS};

/// The prefix decides the effects of the crashes, so the typical ones are not required.
fn begins_after(model: Model, words: &str, steps: &[PrefixStep<Message, Timer>]) -> Model {
    model
        .except(RECOVERS)
        .except(FAILS_OVER)
        .begins_after(words, steps)
}

/// n1 has forgotten that it has proposed view 1.
pub(super) fn after_forgotten_proposal(model: Model) -> Model {
    let steps = [
        fire(N1, pattern!(Timer::Timeout)),
        crash(N1),
        restart(N1),
        deliver(N1, N0, pattern!(Message::Recovery { .. })),
        deliver(N1, N2, pattern!(Message::Recovery { .. })),
        deliver(N0, N1, pattern!(_)),
        deliver(N2, N1, pattern!(_)),
    ];
    let words = "n1 proposes view 1, crashes, and recovers into view 0";
    begins_after(model, words, &steps)
}

/// n2 counts the `StartViewChange` vote of n3 for view 1, and learns only from n1 that n3 has
/// restarted. Then n2 restarts too, and n2 and n3 help n0 to commit an operation in view 0. Five
/// replicas are needed, because among three the second vote already completes the quorum.
pub(super) fn after_stale_vote(model: Model) -> Model {
    let steps = [
        fire(N3, pattern!(Timer::Timeout)),
        deliver(N3, N2, pattern!(_)),
        crash(N3),
        restart(N3),
        deliver(N3, N0, pattern!(Message::Recovery { .. })),
        deliver(N3, N1, pattern!(Message::Recovery { .. })),
        deliver(N3, N4, pattern!(Message::Recovery { .. })),
        deliver(N0, N3, pattern!(_)),
        deliver(N1, N3, pattern!(_)),
        deliver(N4, N3, pattern!(_)),
        fire(N1, pattern!(Timer::Timeout)),
        deliver(N1, N2, pattern!(_)),
        crash(N2),
        restart(N2),
        deliver(N2, N0, pattern!(Message::Recovery { .. })),
        deliver(N2, N3, pattern!(Message::Recovery { .. })),
        deliver(N2, N4, pattern!(Message::Recovery { .. })),
        deliver(N0, N2, pattern!(_)),
        deliver(N3, N2, pattern!(Message::RecoveryResponse { .. })),
        deliver(N4, N2, pattern!(_)),
        client_calls(0, N0),
        deliver(N0, N2, pattern!(Message::Prepare { .. })),
        deliver(N0, N3, pattern!(Message::Prepare { .. })),
        deliver(N2, N0, pattern!(Message::PrepareOk { .. })),
        deliver(N3, N0, pattern!(Message::PrepareOk { .. })),
    ];
    let words = "n2 counts a vote of n3 for view 1, both restart, and they commit a call in view 0";
    begins_after(model, words, &steps)
}

/// Among five replicas, n0, n3 and n4 commit an operation. n3 restarts, and n0 and n4 respond to
/// it. While those responses are on their way, n4 restarts too, and recovers. So the response of n0
/// still counts for n3, and that of n4 may not.
pub(super) fn after_overlap(model: Model) -> Model {
    let steps = [
        client_calls(0, N0),
        deliver(N0, N3, pattern!(Message::Prepare { .. })),
        deliver(N0, N4, pattern!(Message::Prepare { .. })),
        deliver(N3, N0, pattern!(Message::PrepareOk { .. })),
        deliver(N4, N0, pattern!(Message::PrepareOk { .. })),
        crash(N3),
        restart(N3),
        deliver(N3, N0, pattern!(Message::Recovery { .. })),
        deliver(N3, N4, pattern!(Message::Recovery { .. })),
        crash(N4),
        restart(N4),
        deliver(N4, N0, pattern!(Message::Recovery { .. })),
        deliver(N4, N1, pattern!(Message::Recovery { .. })),
        deliver(N4, N2, pattern!(Message::Recovery { .. })),
        deliver(N0, N4, pattern!(Message::RecoveryResponse { .. })),
        deliver(N1, N4, pattern!(Message::RecoveryResponse { .. })),
        deliver(N2, N4, pattern!(Message::RecoveryResponse { .. })),
    ];
    let words = "n3 and n4 help to commit a call, and n4 restarts and recovers while n3 recovers";
    begins_after(model, words, &steps)
}
