//! Mistakes in PBFT, each with the property that it must break. The protocol has no switch for any.
//! A bug changes the state or the input of every correct replica, just before or after its handler.

use quorate_checker::check::After;
use quorate_checker::prefix::{N0, N1, N3};
use quorate_checker::prelude::*;
use quorate_machine::protocol::Member;
use quorate_machine::{Output, Signature};
use quorate_papers::pbft::{
    Assignment, Commit, Digest, Durable, Message, NewView, Pbft, PrePrepare, Prepare, Sequence,
    Timer, primary,
};

use super::byzantine::claiming_nothing;
use super::properties::{AGREEMENT, NOT_DEPOSED, serving};
use super::{
    early_votes, last_sequence, last_view, own_timeouts, request_of, scenarios, two_requests,
    two_writes_and_a_read,
};

/// The voters whose votes are made up, to lower a threshold. They are not members.
const PHANTOMS: [NodeId; 2] = [NodeId(8), NodeId(9)];

pub(super) fn add(suite: &mut Suite) {
    of_the_normal_case(suite);
    of_view_changes(suite);
    of_replies(suite);
    of_joining(suite);
    of_certificates(suite);
}

fn of_the_normal_case(suite: &mut Suite) {
    let mut table = suite.table(scenarios::two_backups);
    table
        .bug(
            "votes-without-digest",
            "A prepare or a commit counts whatever its digest is",
        )
        .changes("check_prepared")
        .on_message(|replica, _, message| {
            let disk = &mut replica.state.durable;
            if let Message::Prepare(vote) = message
                && let Some(accepted) = accepted_instead(disk, &vote.value.0)
            {
                log_prepare(disk, vote.by, &accepted);
            } else if let Message::Commit(vote) = message
                && let Some(accepted) = accepted_instead(disk, &vote.value.0)
            {
                log_commit(disk, vote.by, &accepted);
            }
        })
        .breaks(AGREEMENT, nodes(4).limit(early_votes))
        .long();
    table
        .bug(
            "second-pre-prepare",
            "A backup accepts a second pre-prepare for one view and sequence number",
        )
        .changes("on_pre_prepare")
        .on_message(|replica, _, message| {
            if let Message::PrePrepare(second) = message
                && accepted_instead(&replica.state.durable, &second.value.0).is_some()
            {
                replica.state.durable.log.remove(&second.value.0.sequence);
            }
        })
        .breaks(AGREEMENT, nodes(4))
        .long();
    table
        .bug("small-quorum", "2f replicas are a quorum")
        .changes("quorum")
        .on_message(|replica, _, message| {
            let disk = &mut replica.state.durable;
            if let Message::PrePrepare(first) = message
                && let PrePrepare(assignment) = &first.value
                && assignment.view == disk.view
                && disk.accepted(assignment.sequence).is_none()
            {
                log_prepare(disk, PHANTOMS[0], assignment);
                log_commit(disk, PHANTOMS[0], assignment);
            }
        })
        .breaks(AGREEMENT, nodes(4))
        .long();
    suite
        .table(scenarios::rival_requests)
        .bug("log-forgotten", "A replica forgets its log in a crash")
        .changes("accept")
        .before_boot(|disk| disk.log.clear())
        .breaks(AGREEMENT, nodes(4).crashes_of(1..4, 1))
        .with(serving)
        .long();
}

fn of_view_changes(suite: &mut Suite) {
    suite
        .table(scenarios::example)
        .bug(
            "no-commit-phase",
            "A replica executes a request as soon as it has prepared",
        )
        .changes("check_prepared")
        .on_message(|replica, _, message| {
            if let Message::Prepare(vote) = message {
                for phantom in PHANTOMS {
                    log_commit(&mut replica.state.durable, phantom, &vote.value.0);
                }
            }
        })
        .breaks(AGREEMENT, nodes(4).limit(last_view(1)));
    suite
        .table(|bounds| scenarios::forged_certificates(bounds, claiming_nothing))
        .bug(
            "new-view-ignores-prepared",
            "A new view begins with an empty log, whatever has prepared before",
        )
        .changes("on_new_view")
        .after_step(|replica| {
            let disk = &mut replica.state.durable;
            if disk.is_active() && !replica.before.durable.has_begun(disk.view) {
                disk.log.clear();
                replica.outputs.retain(|output| !is_prepare(output));
            }
        })
        .breaks(AGREEMENT, request_of(N0).limit(last_view(1)))
        .long();
    suite
        .table(|bounds| scenarios::second_primary(bounds, claiming_nothing))
        .bug(
            "new-view-unchecked",
            "A backup trusts a new primary that says that nothing has prepared",
        )
        .changes("is_valid_new_view")
        .on_message(|replica, _, message| {
            let disk = &mut replica.state.durable;
            if let Message::NewView(new_view) = message
                && new_view.by == primary(replica.machine.members, new_view.value.view)
                && new_view.value.view == disk.view
                && new_view.value.view_changes.len() == 3
                && new_view.value.pre_prepares.is_empty()
            {
                disk.new_view.get_or_insert_with(|| new_view.clone().into());
                replica.out.cancel_timer(Timer::RepeatViewChange);
            }
        })
        .breaks(AGREEMENT, request_of(N0).limit(last_view(1)));
}

fn of_replies(suite: &mut Suite) {
    suite
        .table(scenarios::ordered_twice)
        .bug(
            "timestamps-ignored",
            "A request with two sequence numbers is executed twice",
        )
        .changes("execute_committed")
        .on_message(|replica, _, message| {
            if let Message::Commit(_) = message {
                replica.state.durable.last_replies.clear();
            }
        })
        .breaks(LINEARIZABLE, request_of(N1).limit(last_sequence(2)))
        .long();
    suite
        .table(scenarios::ordered_again)
        .bug(
            "only-last-request-remembered",
            "Only the last request of a client counts as executed",
        )
        .changes("has_executed")
        .on_message(|replica, _, message| {
            if let Message::Commit(commit) = message {
                forget_later_reply(&mut replica.state.durable, &commit.value.0);
            }
        })
        .breaks(LINEARIZABLE, two_writes_and_a_read())
        .long();
    suite
        .table(scenarios::byzantine_backup)
        .bug("one-reply-suffices", "A client takes the first reply")
        .changes("on_reply")
        .on_message(|client, _, message| {
            if let Message::Reply(reply) = message
                && let Some(call) = &mut client.state.volatile.call
            {
                call.results.insert(PHANTOMS[0], reply.value.result);
            }
        })
        .breaks(LINEARIZABLE, request_of(N1))
        .long();
}

fn of_joining(suite: &mut Suite) {
    suite
        .table(scenarios::byzantine_backup)
        .bug(
            "never-joins",
            "A replica does not join f + 1 others that ask for a later view",
        )
        .changes("join_view_change")
        .on_message(|replica, _, message| {
            Handling::ignore_if(matches!(message, Message::ViewChange(demand)
                if demand.value.view > replica.state.durable.view))
        })
        .breaks(RETURNS, request_of(N1))
        .long();
    let timed = request_of(N0).limit(last_view(1)).limit(own_timeouts);
    suite
        .table(scenarios::usurper)
        .bug(
            "joins-too-few",
            "A replica joins a view change that only f others ask for",
        )
        .changes("join_view_change")
        .on_message(|replica, _, message| {
            if let Message::ViewChange(demand) = message
                && demand.value.view > replica.state.durable.view
            {
                let copy = unsigned(PHANTOMS[0], demand.value.clone());
                replica.state.volatile.view_changes.insert(copy.by, copy);
            }
        })
        .after_step(|replica| _ = replica.state.volatile.view_changes.remove(&PHANTOMS[0]))
        .breaks(NOT_DEPOSED, timed)
        .long();
}

/// Mistakes in the choice between two certificates for one sequence number.
fn of_certificates(suite: &mut Suite) {
    suite
        .table(|bounds| scenarios::two_certificates(bounds, N0, N3))
        .bug(
            "first-certificate-wins",
            "A new primary takes the first certificate, not that of the highest view",
        )
        .changes("carried_over")
        .after_step(|replica| choose_digests(replica, <[_]>::first))
        .breaks(REFINES, two_requests().limit(last_view(2)))
        .long();
    suite
        .table(|bounds| scenarios::two_certificates(bounds, N3, N0))
        .bug(
            "last-certificate-wins",
            "A new primary takes the last certificate, not that of the highest view",
        )
        .changes("carried_over")
        .after_step(|replica| choose_digests(replica, <[_]>::last))
        .breaks(REFINES, two_requests().limit(last_view(2)))
        .long();
}

/// Gives each pre-prepare of a new view the digest that `choose` takes from the certificates for
/// its number. A model cannot sign, so the trace must end with the step that sends the message.
fn choose_digests(replica: &mut After<'_, Member<Pbft>>, choose: fn(&[Digest]) -> Option<&Digest>) {
    for output in replica.outputs.iter_mut() {
        if let Output::Send { message, .. } = output
            && let Message::NewView(new_view) = message
        {
            let NewView {
                view_changes,
                pre_prepares,
                ..
            } = &mut new_view.value;
            for pre_prepare in pre_prepares {
                let PrePrepare(assignment) = &mut pre_prepare.value;
                let candidates: Vec<Digest> = view_changes
                    .iter()
                    .flat_map(|view_change| &view_change.value.prepared)
                    .map(|certificate| &certificate.pre_prepare.value.0)
                    .filter(|prepared| prepared.sequence == assignment.sequence)
                    .map(|prepared| prepared.digest.clone())
                    .collect();
                if let Some(chosen) = choose(&candidates) {
                    assignment.digest = chosen.clone();
                }
            }
        }
    }
}

/// Before a replica executes an old request again, makes it forget the reply to a later one.
fn forget_later_reply(durable: &mut Durable, assignment: &Assignment) {
    let is_next = assignment.sequence == durable.executed.len() as Sequence + 1;
    if let Digest::Of(request) = &assignment.digest
        && is_next
    {
        durable.last_replies.retain(|client, reply| {
            *client != request.by || reply.timestamp <= request.value.timestamp
        });
    }
}

fn is_prepare(output: &Output<Member<Pbft>>) -> bool {
    matches!(output, Output::Send { message, .. } if matches!(message, Message::Prepare(_)))
}

/// The accepted assignment with the view and the sequence number of `other`, if its digest differs.
fn accepted_instead(durable: &Durable, other: &Assignment) -> Option<Assignment> {
    let accepted = durable.accepted(other.sequence)?;
    (accepted.view == other.view && accepted.digest != other.digest).then(|| accepted.clone())
}

/// Puts a prepare that `by` has not signed into the log.
fn log_prepare(durable: &mut Durable, by: NodeId, assignment: &Assignment) {
    let entry = durable.log.entry_or_default(assignment.sequence);
    let prepare = unsigned(by, Prepare(assignment.clone()));
    entry.prepares.insert(by, prepare);
}

/// Puts a commit that `by` has not signed into the log.
fn log_commit(durable: &mut Durable, by: NodeId, assignment: &Assignment) {
    let entry = durable.log.entry_or_default(assignment.sequence);
    let commit = unsigned(by, Commit(assignment.clone()));
    entry.commits.insert(by, commit);
}

fn unsigned<T>(by: NodeId, value: T) -> Signed<T> {
    Signed {
        by,
        value,
        signature: Signature::default(),
    }
}
