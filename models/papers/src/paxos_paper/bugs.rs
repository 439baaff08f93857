//! The classic mistakes in Paxos, each with the property that it must break.
//!
//! `paxos.rs` has no switch for any. A bug changes a message, or the state that receives it, so
//! that the correct code errs.

use quorate_checker::prelude::*;
use quorate_papers::paxos::{Message, Phase};

use super::properties::{ONE_VALUE, model};
use super::{proposing, rounds};

pub(super) fn add(suite: &mut Suite) {
    of_proposers(suite);
    of_acceptors(suite);
    of_liveness(suite);
}

fn of_proposers(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "own-value",
            "a proposer proposes its own value, whatever the promises report",
        )
        .changes("on_promise")
        .on_message(|proposer, _, message| {
            if let Message::Promise(_, accepted) = message
                && let Phase::Preparing { highest, .. } = &mut proposer.state.volatile.phase
            {
                (*accepted, *highest) = (None, None);
            }
        })
        .breaks(ONE_VALUE, proposing(3, &['A', 'B']));
    table
        .bug(
            "last-report-wins",
            "a proposer takes the value of the last report, and not of the highest",
        )
        .changes("on_promise")
        .on_message(|proposer, _, message| {
            let phase = &mut proposer.state.volatile.phase;
            if let Message::Promise(promised, Some(_)) = message
                && let Phase::Preparing {
                    number, highest, ..
                } = phase
                && promised == number
            {
                *highest = None;
            }
        })
        .breaks(ONE_VALUE, proposing(3, &['A', 'B', 'C']))
        .long();
    table
        .bug(
            "counts-old-promises",
            "a proposer counts a promise that it got for an earlier number",
        )
        .changes("on_promise")
        .on_message(|proposer, _, message| {
            if let Message::Promise(promised, _) = message
                && let Phase::Preparing { number, .. } = proposer.state.volatile.phase
            {
                *promised = number;
            }
        })
        .reads_obsolete_messages()
        .breaks(ONE_VALUE, proposing(3, &['A', 'B']).limit(rounds(2)))
        .long();
    table
        .bug(
            "counts-old-votes",
            "a learner counts an acceptor that accepted an earlier proposal",
        )
        .changes("on_accepted")
        .on_message(|learner, _, message| {
            if let Message::Accepted(number) = message
                && let Phase::Proposing { proposal, .. } = learner.state.volatile.phase
            {
                *number = proposal.number;
            }
        })
        .reads_obsolete_messages()
        .breaks(ONE_VALUE, proposing(3, &['A', 'B']).limit(rounds(2)))
        .long();
}

fn of_acceptors(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "breaks-promise",
            "an acceptor accepts a proposal below the number that it has promised",
        )
        .changes("on_accept")
        .on_message(|acceptor, _, message| {
            if let Message::Accept(proposal) = message {
                let disk = &mut acceptor.state.durable;
                disk.promised = disk.promised.min(proposal.number);
            }
        })
        .reads_obsolete_messages()
        .breaks(ONE_VALUE, proposing(3, &['A', 'B']));
    table
        .bug(
            "accepts-without-promising",
            "an acceptor does not raise its promise when it accepts",
        )
        .changes("on_accept")
        .after_step(|acceptor| {
            let (old, new) = (&acceptor.before.durable, &mut acceptor.state.durable);
            if new.accepted != old.accepted {
                new.promised = old.promised;
            }
        })
        .reads_obsolete_messages()
        .breaks(ONE_VALUE, proposing(3, &['A', 'B', 'C']));
    table
        .bug("promise-forgotten", "the promise is not on disk")
        .changes("on_prepare")
        .before_boot(|disk| disk.promised = disk.accepted.map_or_default(|last| last.number))
        .reads_obsolete_messages()
        .breaks(ONE_VALUE, proposing(3, &['A', 'B']).crashes(1))
        .long();
    table
        .bug("accepted-forgotten", "the accepted proposal is not on disk")
        .changes("on_accept")
        .before_boot(|disk| disk.accepted = None)
        .breaks(ONE_VALUE, proposing(3, &['A', 'B']).crashes(1))
        .long();
}

fn of_liveness(suite: &mut Suite) {
    suite
        .table(model)
        .bug(
            "never-retries",
            "a proposer does not try again after a timeout",
        )
        .changes("on_timer")
        .on_timer(|_, _| Handling::Ignore)
        .breaks(RETURNS, proposing(3, &['A']).limit(rounds(2)).crashes(1))
        .long();
}
