//! Prefixes: scripted steps that lead to the state in which a search begins.

use quorate_checker::prefix::{N0, N1, N2, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_protocols::consensus::raft::{Message, Timer};

/// The description of [`FIGURE_8`] for the checker's report.
pub(super) const DIVERGED: &str =
    "n0 and n1 lead the terms 1 and 2, and each appends an entry that nobody else has";

/// The first half of Figure 8 of the paper, with three members. Node 0 leads, and appends an entry
/// that no other node has. Node 1 leads the next term, and appends a different entry. Then node 0
/// learns of the later term.
pub(super) const FIGURE_8: [PrefixStep<Message, Timer>; 9] = [
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
    client_calls(0, N0),
    fire(N1, pattern!(Timer::Election)),
    deliver(N1, N2, pattern!(Message::RequestVote { .. })),
    deliver(N2, N1, pattern!(Message::Vote { .. })),
    client_calls(0, N1),
    deliver(N1, N0, pattern!(Message::RequestVote { .. })),
];

/// The steps in which node 1 elects node 0, and node 0 commits its no-op.
pub(super) const FIRST_COMMIT: [PrefixStep<Message, Timer>; 5] = [
    FIGURE_8[0],
    FIGURE_8[1],
    FIGURE_8[2],
    deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
    deliver(N1, N0, pattern!(Message::Appended { .. })),
];
