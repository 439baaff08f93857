//! The seeded bugs of Viewstamped Replication, including the mistakes in the paper as it was
//! published. Each is a mistake, and the property that it must break.

use quorate_checker::calls::{RETURNS, RETURNS_ONCE};
use quorate_checker::prefix::N2;
use quorate_machine::handle;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_protocols::consensus::vsr::{Message, Status, Timer, Vsr};

use super::limits::views;
use super::prefixes::{after_forgotten_proposal, after_stale_vote};
use super::properties::{
    FITS, LIVENESS, PATIENCE, REFUSALS, SURVIVE, has_majority, model, with_lasting_partitions,
};
use super::{
    Model, VsrBounds, all_crashing, at_primary, by_majority, on_disk, one_change, quiet_views,
    small_log, two_clients,
};
use crate::common::prelude::*;
use crate::common::properties::{LINEARIZABLE, SERVES_WHILE_PARTITION};

pub(super) fn add(suite: &mut Suite) {
    of_recovery(suite);
    of_view_changes(suite);
    of_requests(suite);
    of_liveness(suite);
    of_the_disk(suite);
    of_limits(suite);
}

/// The paper assumes at most f simultaneous failures, so a counterexample must not rely on more.
fn with_majority(bounds: &VsrBounds) -> Model {
    let words = "a majority of the replicas is up and has recovered";
    model(bounds).within(words, has_majority)
}

fn of_recovery(suite: &mut Suite) {
    let mut table = suite.table(with_majority);
    table
        .bug(
            "recovery-as-published",
            "the paper's recovery: a replica returns to the view that it gave up (Michael et al., \
             2017)",
        )
        .changes("merge_crashes")
        .after_boot(|node| node.volatile.crashes.clear())
        .after_step(|node| {
            node.state.volatile.crashes.clear();
            for output in node.outputs.iter_mut() {
                if let Output::Send { message, .. } = output
                    && let Message::RecoveryResponse { crashes, .. } = message
                {
                    crashes.clear();
                }
            }
        })
        .breaks(SURVIVE, one_change(3).crashes(2));
    table
        .again("recovery-as-published")
        .named(
            "recovery-as-published-two-calls",
            "the paper's recovery as clients see it: two increments both return 1",
        )
        .breaks(
            LINEARIZABLE,
            quiet_views(two_clients(), 1).crashes_of(1..3, 2),
        )
        .with(after_forgotten_proposal)
        .long();
    table
        .bug(
            "transfer-as-published",
            "the paper's state transfer: a replica truncates its log before it has the new one",
        )
        .changes("follow")
        .on_message(|node, from, message| {
            let volatile = &mut node.state.volatile;
            // In the paper, `GetState` carries the sender's view and is answered only in that view.
            // So the sender must have entered the new view already.
            if let Message::Prepare { view, .. } | Message::Commit { view, .. } = *message
                && view > volatile.view
                && volatile.status == Status::Normal
            {
                let after = volatile.log.commit;
                volatile.log.requests.truncate(after);
                (volatile.view, volatile.last_normal) = (view, view);
                node.out.send(from, Message::GetState { view, after });
                node.out.set_timer(Timer::Timeout);
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(SURVIVE, at_primary(3, 1).limit(views(2)));
    table
        .bug(
            "keeps-stale-votes",
            "a replica keeps counting the StartViewChange of one that has restarted since",
        )
        .changes("merge_crashes")
        .on_message(|node, _, message| {
            if let Message::StartViewChange { crashes, .. } = &*message {
                for (replica, boot) in crashes {
                    let known = node.state.volatile.crashes.entry(*replica).or_default();
                    *known = *boot.max(known);
                }
            }
        })
        .breaks(SURVIVE, one_change(5).crashes_of(2..4, 2))
        .with(after_stale_vote)
        .long();
    table
        .bug("disk-lost", "a replica takes a restart for its first boot")
        .changes("on_start")
        .before_boot(|disk| disk.boots = 0)
        .breaks(SURVIVE, at_primary(3, 1).crashes(1));
    table
        .bug("nonce-reused", "all recoveries have the same nonce")
        .changes("on_start")
        .before_boot(|disk| disk.boots = disk.boots.min(1))
        .reads_obsolete_messages()
        .breaks(SURVIVE, one_change(3).crashes_of(N2, 2));
}

fn of_view_changes(suite: &mut Suite) {
    let mut table = suite.table(with_majority);
    table
        .bug(
            "keeps-own-log",
            "a new primary ignores the logs of the other replicas",
        )
        .changes("on_do_view_change")
        .on_message(|node, from, message| {
            if let Message::DoViewChange { log, .. } = message
                && from != node.machine.id
            {
                *log = node.state.volatile.log.clone();
            }
        })
        .breaks(SURVIVE, at_primary(3, 1).limit(views(1)));
    table
        .bug(
            "longest-log-wins",
            "a new primary ranks logs by their length alone",
        )
        .changes("on_do_view_change")
        .on_message(|node, _, message| {
            if let Message::StartViewChange { .. } = message {
                node.state.volatile.last_normal = 0;
            }
        })
        .breaks(LINEARIZABLE, quiet_views(two_clients(), 2))
        .long();
    table
        .bug(
            "starts-view-again",
            "a repeated StartView replaces the log again",
        )
        .changes("receive")
        .on_message(|node, _, message| {
            if let Message::StartView { view, log } = message
                && node.state.volatile.is_normal_in(*view)
            {
                node.state.volatile.log.requests = log.requests.clone();
            }
        })
        .reads_obsolete_messages()
        .breaks(SURVIVE, at_primary(3, 1).limit(views(2)))
        .long();
    table
        .bug(
            "prepares-in-view-change",
            "a replica obeys the old primary during a view change",
        )
        .changes("on_prepare")
        .on_message(|node, from, message| {
            let volatile = &mut node.state.volatile;
            if let Message::Prepare {
                view,
                op,
                ref request,
                ..
            } = *message
                && view == volatile.last_normal
                && view < volatile.view
                && op == volatile.log.requests.len() + 1
            {
                volatile.log.requests.push(request.clone());
                node.out.send(from, Message::PrepareOk { view, op });
            }
        })
        .reads_obsolete_messages()
        .breaks(LINEARIZABLE, quiet_views(two_clients(), 1))
        .long();
}

fn of_requests(suite: &mut Suite) {
    let mut table = suite.table(with_majority);
    table
        .bug("no-client-table", "a repeated request is executed again")
        .changes("on_request")
        .on_message(|node, _, message| {
            if let Message::Request(_) = message {
                node.state.volatile.client_table.clear();
            }
        })
        .breaks(LINEARIZABLE, two_clients())
        .long();
    table
        .bug(
            "answers-twice",
            "a request stays outstanding after its reply",
        )
        .changes("on_reply")
        .after_step(|node| {
            let (old, new) = (&node.before.volatile, &mut node.state.volatile);
            if new.answered > old.answered {
                new.calls.clone_from(&old.calls);
                new.answered = old.answered;
            }
        })
        .breaks(RETURNS_ONCE, two_clients())
        .long();
}

fn of_liveness(suite: &mut Suite) {
    let mut table = suite.table(with_majority);
    table
        .bug("no-view-change", "backups wait for their primary forever")
        .changes("on_timer")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::Timeout))
        .breaks(LIVENESS, two_clients())
        .long();
    table
        .bug("no-state-transfer", "nobody answers GetState")
        .changes("on_get_state")
        .on_message(|_, _, message| {
            Handling::ignore_if(matches!(message, Message::GetState { .. }))
        })
        .breaks(LIVENESS, two_clients())
        .long();

    let mut table = suite.table(|bounds| with_lasting_partitions(model(bounds)));
    table
        .bug(
            "deaf-primary-stays",
            "as in the paper, a deaf primary keeps its backups from timing out",
        )
        .changes("check_quorum")
        .on_timer(as_in_the_paper(Timer::Resend))
        .breaks(SERVES_WHILE_PARTITION, one_change(3).set(by_majority));
    table
        .bug(
            "lone-backup-changes-view",
            "as in the paper, one timeout begins a view change, so a deaf backup deposes every \
             primary",
        )
        .changes("suspect")
        .on_timer(as_in_the_paper(Timer::Timeout))
        .breaks(SERVES_WHILE_PARTITION, one_change(3).set(by_majority));
}

fn of_the_disk(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "acknowledges-before-writing",
            "a replica writes a request to its disk only once it is committed",
        )
        .changes("store")
        .before_boot(|disk| disk.log.requests.truncate(disk.log.commit))
        .reads_obsolete_messages()
        .breaks(SURVIVE, one_change(3).crashes(1).set(on_disk));
    table
        .bug(
            "view-not-written",
            "a replica that restarts during a view change returns to the view that it gave up",
        )
        .changes("store")
        .before_boot(|disk| {
            if let Some(promises) = &mut disk.promises {
                promises.view = promises.last_normal;
            }
        })
        .reads_obsolete_messages()
        .breaks(SURVIVE, one_change(3).crashes(1).set(on_disk));
    table
        .bug(
            "request-number-reused",
            "after a restart, a client gives a new request the number of an earlier one",
        )
        .changes("store")
        .after_boot(|node| node.volatile.answered = 0)
        .reads_obsolete_messages()
        .breaks(LINEARIZABLE, all_crashing().crashes(1));
}

fn of_limits(suite: &mut Suite) {
    let mut table = suite.table(model);
    let full_log = || quiet_views(two_clients(), 1).set(small_log);
    table
        .bug(
            "overfills-log",
            "a primary leaves the limit on the log to the other replicas",
        )
        .changes("on_request")
        .on_message(|node, _, message| {
            if let Message::Request(_) = message {
                node.state.volatile.space = None;
            }
        })
        .breaks(FITS, full_log())
        .long();
    table
        .bug(
            "refuses-too-early",
            "a replica refuses a call because an uncommitted one fills its log",
        )
        .changes("is_hopeless")
        .on_timer(|node, timer| {
            let volatile = &mut node.state.volatile;
            if *timer == Timer::Timeout
                && !volatile.log.requests.is_empty()
                && let Some((id, _)) = volatile.calls.pop_front()
            {
                volatile.answered += 1;
                node.out.emit(Numbered(id, Answer::Refused));
            }
        })
        .breaks(REFUSALS, full_log())
        .long();
    table
        .bug(
            "majority-forgets",
            "no bug: two of three replicas crash at once, and neither can recover",
        )
        .breaks(RETURNS, one_change(3).crashes(2))
        .with(|model| model.returns_within(PATIENCE));
}

/// Handles one timer as the paper does, whatever the settings.
fn as_in_the_paper(which: Timer) -> impl Fn(&mut Before<'_, Member<Vsr>>, &mut Timer) -> Handling {
    move |node, timer| {
        if *timer == which {
            let paper = Member::new(Vsr::ON_TIMEOUT, node.machine.id, node.machine.members);
            handle(&paper, node.state, Input::Timer(timer.clone()), node.out);
        }
        Handling::ignore_if(*timer == which)
    }
}
