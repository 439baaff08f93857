//! The properties, checked after every input: the guarantees in Figure 3 of the Raft paper, and the
//! rules in its Figure 2 from which they follow. A broken rule is detected at once, whereas the
//! resulting loss of data would take further steps to appear.

use crate::history::{Event, History, common};
use crate::interface::{Config, Feature, Id, Input, Kind, State, Timer};

macro_rules! ensure {
    ($holds:expr, $($violation:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err(format!($($violation)+));
        }
    };
}

/// Records an event, and describes the first property that it violates.
pub(crate) fn check(history: &mut History, event: &Event, config: &Config) -> Result<(), String> {
    let committed = history.committed.len();
    history.record(event);
    elections(history, event)?;
    if config.has(Feature::PreVote) {
        pre_votes(history, event)?;
    }
    logs(history, event)?;
    commits(history, event, committed)?;
    majorities(history)?;
    clients(history, event)
}

fn elections(history: &History, event: &Event) -> Result<(), String> {
    let id = event.id;
    let term = event.after.term;
    let member = &history.members[id];
    for (term, candidate) in event.votes() {
        let (first, _) = member.votes[&term];
        // A second vote is harmless if it goes to the node that has already won the term.
        ensure!(
            first == candidate || history.leaders.get(&term) == Some(&candidate),
            "Election Safety: n{id} votes for n{first} and n{candidate} in term {term}"
        );
    }
    let voted = member.votes.keys().last().unwrap_or(&0);
    ensure!(
        *voted <= term,
        "Election Safety: n{id} voted in term {voted}, and is in term {term}"
    );
    if event.after.leads && !(event.before.leads && event.before.term == term) {
        let first = history.leaders[&term];
        ensure!(
            first == id,
            "Election Safety: n{first} and n{id} lead term {term}"
        );
        let has_voted = |voter| voter == id || member.supporters.contains(&(term, voter));
        ensure!(
            event.before.is_quorum(has_voted),
            "Election Safety: n{id} leads term {term} without the votes of a majority"
        );
    }
    if let Some(request) = event.input.message(&[Kind::VoteRequest]) {
        // A candidate that has already won is exempt: a duplicate of its request may arrive after
        // the entries that it has replicated since, and then only seems to be behind.
        let is_behind = request.sender.end() < event.before.end()
            && history.leaders.get(&request.term) != Some(&request.from);
        ensure!(
            !(is_behind && event.sends(Kind::Vote)),
            "Leader Completeness: n{id} votes for a log that is behind its own"
        );
    }
    Ok(())
}

fn pre_votes(history: &History, event: &Event) -> Result<(), String> {
    let id = event.id;
    let is_direct = event.input.fires(Timer::Election) && event.sends(Kind::VoteRequest);
    ensure!(
        !is_direct,
        "a healthy leader is not deposed: n{id} starts a term without pre-votes"
    );
    let follows = history.restarts_since_leader(id) == Some(0);
    ensure!(
        !(follows && event.sends(Kind::PreVote)),
        "a healthy leader is not deposed: n{id} has one, and grants a pre-vote"
    );
    Ok(())
}

fn logs(history: &History, event: &Event) -> Result<(), String> {
    let id = event.id;
    let before = &event.before;
    let after = &event.after;
    // The first index at which the log has changed. If the old log had an entry there, the node has
    // dropped that entry.
    let index = common(&before.log, &after.log) + 1;
    if let Some(dropped) = before.log.get(index - 1) {
        ensure!(
            !(before.leads && after.leads),
            "Leader Append-Only: n{id} drops its entry {index}"
        );
        let conflicts = event.of_leader().is_some_and(|it| {
            dropped.term < it.term && common(&before.log, &it.sender.log) < index
        });
        ensure!(
            conflicts,
            "committed entries survive: n{id} drops entry {index}, which no current leader \
             contradicts"
        );
    }
    for (index, entry) in (1..).zip(&after.log) {
        let origin = &history.origins[&(index, entry.term)];
        ensure!(
            history.holds(id, origin, index),
            "Log Matching: n{id} shares entry {index} with a log that differs up to there"
        );

        // If this state is the origin of an entry, no other log has had the entry. A follower
        // cannot have received such an entry from a leader.
        let is_new = std::rc::Rc::ptr_eq(origin, after) && event.of_leader().is_some();
        ensure!(
            !is_new,
            "Log Matching: n{id} stores an entry at index {index}, where no leader has it"
        );
    }
    for (leader, state) in history.states().filter(|(_, it)| it.leads) {
        for ((id, follower), index) in history.states().zip(&state.matched) {
            ensure!(
                state.term < follower.term || history.holds(id, state, *index),
                "match index is sound: n{leader} believes that n{id} has entry {index} on disk"
            );
        }
        for (_, index) in history.commits.range(..state.term) {
            ensure!(
                *index <= common(&state.log, &history.committed),
                "Leader Completeness: n{leader} leads without the committed entry {index}"
            );
        }
    }
    Ok(())
}

/// Checks that the node's commit index is justified. `committed` is the number of entries that were
/// committed before the event.
fn commits(history: &History, event: &Event, committed: usize) -> Result<(), String> {
    let id = event.id;
    let after = &event.after;
    let index = event.after.commit;
    ensure!(
        index <= after.log.len(),
        "committed entries survive: n{id} commits entry {index}, and does not have it"
    );
    ensure!(
        index <= common(&after.log, &history.committed),
        "State Machine Safety: n{id} commits other entries up to {index} than were committed"
    );
    // Some implementations begin with committed entries.
    let is_initial = matches!(history.members[id].inputs[..], [(_, Input::Boot)]);
    if committed < index && !is_initial {
        let holds = |id| history.holds(id, after, index);
        ensure!(
            event.before.is_quorum(holds) || after.is_quorum(holds),
            "committed entries survive: n{id} commits entry {index}, which no majority has on disk"
        );
        // §5.4.2 of the paper lets a leader commit an entry of an earlier term if every node has
        // the entry.
        ensure!(
            after.term_at(index) == after.term || (0..history.members.len()).all(holds),
            "only entries of its own term are counted: n{id} commits the older entry {index}"
        );
    }
    Ok(())
}

/// Checks that no two nodes could be elected by disjoint sets of voters.
fn majorities(history: &History) -> Result<(), String> {
    let could_win = |(id, state): (Id, &State), side: u32| {
        let would_vote =
            |voter: Id| side >> voter & 1 == 1 && history.members[voter].state.end() <= state.end();
        (state.has_voter(id) || state.is_changing()) && state.is_quorum(would_vote)
    };
    // `side` is a set of voters as a bit mask, and `!side` is its complement. The last node is
    // always in the complement, so that each division is tried once.
    for side in 0..1 << (history.members.len() - 1) {
        let winner = |side| history.states().find(|it| could_win(*it, side));
        if let (Some((one, _)), Some((other, _))) = (winner(side), winner(!side)) {
            return Err(format!(
                "no second majority: n{one} and n{other} could be elected by disjoint voters"
            ));
        }
    }
    Ok(())
}

fn clients(history: &History, event: &Event) -> Result<(), String> {
    let id = event.id;
    let sum = event.after.sum;
    let due = history.sum(event.after.commit);
    ensure!(
        sum == due,
        "stores match the log: n{id} has the sum {sum}, and its committed writes make {due}"
    );
    let committed = history.committed.len();
    for (call, sum) in &event.answers {
        if let Some(&least) = history.reads.get(call) {
            let due = history.sum(least);
            ensure!(
                (least..=committed).any(|index| history.sum(index) == *sum),
                "linearizable: n{id} reads {sum}, though the sum was {due} before the read began"
            );
        } else {
            ensure!(
                history.writes(committed).any(|add| add == *call),
                "linearizable: n{id} confirms the write of {call}, which had no effect"
            );
        }
    }
    Ok(())
}
