//! The models of Figure 8 of the paper, in which an entry is replaced although a majority holds it.
//!
//! One begins at boot. The others are smaller, since they begin after a *prefix*: scripted steps
//! that lead to the state in which the search begins.

use quorate_checker::prefix::{N0, N1, N2, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::prelude::*;
use quorate_checker::state::ModelState;
use quorate_papers::raft::Command::{self, Get, Set};
use quorate_papers::raft::{Message, Raft, Timer};

use super::properties::{Model, applied, leads, model};
use super::{Limits, leaderless, terms};

/// Parts (a) and (b) of the figure, for which three servers are enough. n0 leads term 1 and n1
/// leads term 2. Each appends an entry at index 1 that no other server receives.
pub const PREFIX: &[PrefixStep<Message, Timer>] = &[
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::RequestVoteResult { .. })),
    client_calls(0, N0),
    fire(N1, pattern!(Timer::Election)),
    deliver(N1, N2, pattern!(Message::RequestVote { .. })),
    deliver(N2, N1, pattern!(Message::RequestVoteResult { .. })),
    deliver(N1, N0, pattern!(Message::RequestVote { .. })),
    client_calls(0, N1),
];

/// Parts (a) to (d): in the last two of four terms, either entry may replace the other.
pub(super) fn two_writes() -> BoundsOf<Raft, Limits> {
    nodes(3).limit(terms(4)).client([Set('x', 1), Set('x', 2)])
}

/// Part (e): a third request lets a later leader commit an old entry beneath a new one.
pub(super) fn two_writes_and_a_read() -> BoundsOf<Raft, Limits> {
    let script = [Set('x', 1), Set('x', 2), Get('x')];
    nodes(3).limit(terms(4)).client(script)
}

/// A model that begins after the [`PREFIX`].
pub(super) fn after_two_leaders(bounds: &BoundsOf<Raft, Limits>) -> Model {
    let words = "n0 and n1 lead terms 1 and 2, and each appends an entry that nobody else has";
    model(bounds)
        .begins_after(words, PREFIX)
        // The prefix has requested both writes, and n0 has abandoned the first.
        .never(kind!(call Command::Set))
        .except("Set('x', 1) [call 1] gets a reply")
}

pub(super) fn models(suite: &mut Suite) {
    let about = "two leaders have left rival entries";
    let mut table = suite.table(after_two_leaders).about(about);
    table
        .holds("figure-8", two_writes())
        .with(electing_without_the_entry)
        .by_subsumption();
    table
        .holds("old-entries", two_writes_and_a_read())
        .with(committing_either_entry)
        .by_subsumption()
        .long();
    suite
        .table(leaderless)
        .holds("figure-8-from-boot", two_writes())
        .with(electing_without_the_entry)
        .by_subsumption()
        .long();
}

/// Requires the dangerous state: a leader has copied its old entry to a majority, and another
/// server has been elected without that entry.
fn electing_without_the_entry(model: Model) -> Model {
    let danger = "a new leader lacks an entry that a majority holds";
    model.sometimes(danger, |state| {
        let servers = state.running().map(|(_, server)| server);
        let (holders, others): (Vec<_>, Vec<_>) =
            servers.partition(|server| server.durable.term_at(1) == Some(1));
        holders.len() == 2
            && matches!(others[..], [new] if leads(new) && new.durable.current_term == 4)
    })
}

/// Requires that either of the two entries at index 1 can be the one that is committed.
fn committing_either_entry(mut model: Model) -> Model {
    for (name, term) in [
        ("a later leader commits the entry of term 1", 1),
        ("a later leader commits the entry of term 2", 2),
    ] {
        model = model.sometimes(name, move |state| {
            let mut logs = state.running().map(|(_, server)| applied(server));
            logs.any(|log| matches!(log[..], [old, new] if old.term == term && new.term > 2))
        });
    }
    model
}

/// The state before each step of the [`PREFIX`], which the tour draws.
pub fn states_of_prefix() -> impl Iterator<Item = ModelState> {
    (0..PREFIX.len()).map(|steps| {
        let shorter = model(&two_writes()).begins_after("a part of the prefix", &PREFIX[..steps]);
        shorter.initial()
    })
}
