//! The handling of responses by candidates and leaders.

use std::collections::BTreeSet;

use crate::{Bug, MemberState, Settings};
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{Flow, Index, Message, Position, Term};

use super::{
    Case, Cases, ENTRIES, Outcome, Pair, Role, SENDER, TERMS, THREE, adopted, end, followers, logs,
    position, same, tally,
};

fn elected(settings: Settings, seen: &MemberState, bug: Option<Bug>) -> Pair {
    let mut pair = Pair::at(settings, seen, bug);
    pair.campaign();
    let term = Term(seen.term.0 + 1);
    for from in (1..settings.members as u64).map(NodeId) {
        pair.receive(from, &Message::Vote { term });
    }
    pair
}

/// Compares the commit index after every combination of acknowledgements.
pub(crate) fn acknowledgements(bug: Option<Bug>) -> Result<Cases, String> {
    let mut cases = Cases::new();
    let five = Settings {
        members: 5,
        ..THREE
    };
    for seen in followers(&[None]).iter().filter(|seen| seen.commit == 0) {
        let term = Term(seen.term.0 + 1);
        let last = seen.log.len() as u64 + 2;
        let all = last + 1;
        for number in 0..all * all * all {
            let mut pair = elected(five, seen, bug);
            pair.propose(1000);
            let followers = [1, 2, 3].map(NodeId);
            let matching = [number % all, number / all % all, number / all / all];
            for (from, matching) in followers.into_iter().zip(matching.map(Index)) {
                let round = 0;
                pair.receive(
                    from,
                    &Message::Appended {
                        term,
                        matching,
                        round,
                    },
                );
                let mismatch = |mismatch| format!("{seen:?}, {from} has {matching:?}: {mismatch}");
                let leader = pair.seen().map_err(mismatch)?;
                let commits = seen.commit < leader.commit;
                tally(&mut cases, if commits { Case::Commits } else { Case::Same });
            }
        }
    }
    Ok(cases)
}

/// Compares the index to which a leader goes back after a conflict.
pub(crate) fn conflicts(bug: Option<Bug>) -> Result<Cases, String> {
    let mut cases = Cases::new();
    let hints: BTreeSet<Position> = logs(TERMS).iter().map(|log| end(log)).collect();
    for seen in followers(&[None]).iter().filter(|seen| seen.commit == 0) {
        let term = Term(seen.term.0 + 1);
        let round = 0;
        // Index 0 never conflicts.
        for at in (1..=seen.log.len() as u64).map(Index) {
            for hint in hints.iter().copied() {
                let mut pair = elected(THREE, seen, bug);
                let message = Message::Conflict {
                    term,
                    at,
                    hint,
                    round,
                };
                let outcomes = pair.receive(SENDER, &message);
                let mismatch = |mismatch| format!("{seen:?}, {message:?}: {mismatch}");
                same(&outcomes[0].seen, &outcomes[1].seen).map_err(mismatch)?;
                let [ours, theirs] = outcomes.map(|outcome| previous(&outcome.answers));
                same(&ours, &theirs).map_err(mismatch)?;
                let again = ours.is_empty();
                tally(&mut cases, if again { Case::Same } else { Case::GoesBack });
            }
        }
    }
    Ok(cases)
}

/// Compares the reactions to a pipelined message that overtook another: the follower's log ends at
/// the hint.
pub(crate) fn gaps(bug: Option<Bug>) -> Result<Cases, String> {
    let mut cases = Cases::new();
    let messages_max = 3;
    let round = 0;
    let settings = Settings {
        flow: Flow::Pipelined { messages_max },
        batch: 1,
        ..THREE
    };
    let whole = |seen: &MemberState| seen.commit == 0 && seen.log.len() as u64 == ENTRIES;
    for seen in followers(&[None]).into_iter().filter(whole) {
        let term = Term(seen.term.0 + 1);
        let there = |index| position(&seen.log, index).expect("the log is whole");
        let conflict = |at: u64, hint: u64| Message::Conflict {
            term,
            at: Index(at),
            hint: there(hint),
            round,
        };
        for (at, hint) in [(2, 1), (3, 1), (3, 2)] {
            let mut pair = elected(settings, &seen, bug);
            pair.receive(SENDER, &conflict(ENTRIES, 0));
            let matching = Index(1);
            pair.receive(
                SENDER,
                &Message::Appended {
                    term,
                    matching,
                    round,
                },
            );
            let outcomes = pair.receive(SENDER, &conflict(at, hint));
            let mismatch = |mismatch| format!("{seen:?}, {at} {hint}: {mismatch}");
            same(&outcomes[0].seen, &outcomes[1].seen).map_err(mismatch)?;
            let [ours, theirs] = outcomes.map(|outcome| previous(&outcome.answers));
            same(&ours, &vec![(SENDER, there(hint))]).map_err(mismatch)?;
            same(&theirs, &vec![(SENDER, there(1))]).map_err(mismatch)?;
            let further = 1 < hint;
            tally(&mut cases, if further { Case::Gap } else { Case::GoesBack });
        }
    }
    Ok(cases)
}

/// The previous position of each `AppendEntries`. The number of entries is up to each
/// implementation.
fn previous(sent: &[(NodeId, Message)]) -> Vec<(NodeId, Position)> {
    let appends = sent.iter().filter_map(|(to, message)| {
        if let Message::AppendEntries { previous, .. } = message {
            Some((*to, *previous))
        } else {
            None
        }
    });
    appends.collect()
}

/// Compares elections in clusters of each size, with duplicated and stale votes.
pub(crate) fn votes(bug: Option<Bug>) -> Result<Cases, String> {
    let mut cases = Cases::new();
    let seen = &followers(&[None])[1];
    for members in 1..=5 {
        let others = members as u64 - 1;
        for number in 0..(2 * others).pow(3) {
            let mut pair = Pair::at(Settings { members, ..THREE }, seen, bug);
            pair.campaign();
            let mut rest = number;
            for _ in 0..3 {
                let from = NodeId(1 + rest / 2 % others);
                let term = Term(seen.term.0 + rest % 2);
                rest /= 2 * others;
                pair.receive(from, &Message::Vote { term });
                let mismatch = |mismatch| format!("{members} members, {number}: {mismatch}");
                let leads = pair.seen().map_err(mismatch)?.leads;
                tally(&mut cases, if leads { Case::Elected } else { Case::Same });
            }
        }
    }
    Ok(cases)
}

/// Compares the handling of responses of the previous, the current and the next term, in each role.
pub(crate) fn answers(bug: Option<Bug>) -> Result<Cases, String> {
    let mut cases = Cases::new();
    for seen in followers(&[None]) {
        for role in [Role::Follower, Role::Candidate, Role::Leader] {
            let own = Pair::with_role(role, &seen, bug).seen()?.term.0;
            for term in (own.saturating_sub(1).max(1)..=own + 1).map(Term) {
                for message in answers_of(term) {
                    let pair = Pair::with_role(role, &seen, bug);
                    let mismatch = |mismatch| format!("{role:?} {seen:?}, {message:?}: {mismatch}");
                    tally(&mut cases, answer(pair, term, &message).map_err(mismatch)?);
                }
            }
        }
    }
    Ok(cases)
}

fn answers_of(term: Term) -> [Message; 4] {
    let at = Index(1);
    let hint = Position::default();
    let round = 0;
    let matching = Index(0);
    [
        Message::Vote { term },
        Message::Stale { term },
        Message::Appended {
            term,
            matching,
            round,
        },
        Message::Conflict {
            term,
            at,
            hint,
            round,
        },
    ]
}

fn answer(mut pair: Pair, term: Term, message: &Message) -> Result<Case, String> {
    let before = pair.seen()?;
    let [ours, theirs] = pair.receive(SENDER, message);
    if before.term < term && !matches!(message, Message::Stale { .. }) {
        same(&ours, &Outcome::of(&before, None))?;
        same(&theirs, &Outcome::of(&adopted(before, term), None))?;
        return Ok(Case::FromTheFuture);
    }
    same(&ours.seen, &theirs.seen)?;
    Ok(Case::Same)
}
