//! The seeded bugs that correct clients notice: by a wrong reply, or by none.

use std::mem;

use quorate_checker::tooling::DynModel;
use quorate_protocols::consensus::pbft::{Message, Reply, Timer, ViewStatus};

use super::{handle_as, ignore_timer};
use crate::common::kv::without_expiry;
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;
use crate::consensus::pbft::Replica;
use crate::consensus::pbft::clients::{model, on_fair_runs, outvoting};
use crate::consensus::pbft::limits::{
    Behaviour, PbftBounds, expiring_session, first_primary, get, increment, isolated, one_id,
    optimistic_reads, put, quorums, replicas, replying, retries, sending, sum,
};
use crate::consensus::pbft::properties::{EXECUTED, EXECUTED_ON_FAIR_RUNS, OUTVOTED, SERVES};

pub(super) fn add(suite: &mut Suite) {
    of_request_ids(suite);
    of_replies(suite);
    of_primaries(suite);
    of_missing_messages(suite);
}

fn of_request_ids(suite: &mut Suite) {
    let mut table = suite.table(model);
    let silent = || replicas(4, &[3], 1).limit(sending(Behaviour::Silent));
    let shared = || silent().limit(one_id).client([increment(), put("A")]);
    table
        .bug(
            "id-conflict-ignored",
            "a second request with the same id gets the reply to the first",
        )
        .changes("service::reply")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Send { message, .. } = output
                    && let Message::Answer(answer) = message
                    && answer.value.reply == Reply::Conflict
                    && let Some((_, last)) = node.before.durable.service.sessions.range(..).next()
                {
                    answer.value.reply = last.reply.clone();
                }
            }
        })
        .breaks(LINEARIZABLE, shared())
        .long();
    table
        .bug(
            "answers-without-digest",
            "a client accepts an answer to another request with the same id",
        )
        .changes("client::answered_call")
        .on_message(|node, _, message| {
            if let Message::Answer(answer) = message
                && let id = answer.value.request_id
                && let Some(waiting) = node.state.volatile.waiting.get(&id.client)
                && waiting.request.value.request_id == id
            {
                answer.value.of = waiting.request.value.operation.digest();
            }
        })
        .breaks(LINEARIZABLE, shared())
        .long();
    // The client without requests adds the other node.
    let retrying = silent().limit(retries).client([increment(), increment()]);
    table
        .bug(
            "retry-signed-by-another",
            "a client retries at another node, which signs the request as its own",
        )
        .breaks(LINEARIZABLE, retrying.client([]));
    table
        .bug(
            "expired-session-accepted",
            "a request of a forgotten session is executed again",
        )
        .changes("service::look")
        .after_step(|node| {
            let sessions = &mut node.state.durable.service.sessions;
            *sessions = without_expiry(sessions);
        })
        .breaks(LINEARIZABLE, expiring_session())
        .long();
}

fn of_replies(suite: &mut Suite) {
    let mut table = suite.table(model);
    let lying = replicas(4, &[3], 1).limit(|limits| limits.false_reply = Some(sum(5)));
    let reading = |bounds: PbftBounds| bounds.set(optimistic_reads).client([increment(), get()]);
    table
        .bug("one-answer", "a client accepts the first answer")
        .changes("client::on_answer")
        .set(|replica| replica.sizes.honest = 1)
        .breaks(LINEARIZABLE, lying.client([increment()]))
        .long();
    table
        .bug(
            "small-read-quorum",
            "a client accepts f + 1 equal answers to an optimistic read",
        )
        .changes("reading::on_reading")
        .set(|replica| replica.sizes.readings = 2)
        .breaks(LINEARIZABLE, reading(replicas(4, &[3], 1)))
        .long();
    table
        .bug(
            "reads-at-once",
            "an optimistic read does not wait for prepared batches",
        )
        .changes("reading::on_read")
        .on_message(|node, from, message| {
            if !matches!(message, Message::Read(_)) {
                return Handling::Pass;
            }
            let certificates = mem::take(&mut node.state.durable.certificates);
            node.machine
                .on_message(node.state, from, message.clone(), node.out);
            node.state.durable.certificates = certificates;
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, reading(replying(sum(1))))
        .long();
}

fn of_primaries(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "receiver-is-primary",
            "a replica accepts pre-prepares only if it is the primary itself",
        )
        .changes("ordering::on_pre_prepare")
        .on_message(|node, _, message| {
            let is_backup = node.machine.sizes.primary(node.state.durable.view) != node.machine.me;
            Handling::ignore_if(is_backup && matches!(message, Message::PrePrepare { .. }))
        })
        .breaks(EXECUTED, replicas(4, &[], 2).client([increment()]));
    table
        .bug("no-view-change", "nobody suspects the primary")
        .changes("view_change::on_suspect_timeout")
        .on_timer(|node, timer| ignore_timer(node, *timer, matches!(timer, Timer::Suspect { .. })))
        .breaks(EXECUTED, first_primary(Behaviour::Silent));
    table
        .bug(
            "joins-too-few",
            "a replica joins a view change that only f others ask for",
        )
        .changes("view_change::on_view_change")
        .on_input(|node, input| {
            // A client counts its answers by the same setting.
            if !node.machine.sizes.replicas.contains(node.machine.me) {
                return Handling::Pass;
            }
            handle_as(node, input.clone(), |replica| replica.sizes.honest -= 1)
        })
        .breaks(OUTVOTED, isolated())
        .with(outvoting)
        .long();
    table
        .bug(
            "times-out-alone",
            "a replica that is cut off runs on through the views alone, and is missing when \
             another fails",
        )
        .changes("timers::waits_for_primary")
        .after_step(|node| {
            let timer = |state: &State<Replica>| Timer::Suspect {
                failed_views: state.volatile.failed_views,
            };
            if node.before.durable.view < node.state.durable.view
                && node.state.durable.status == ViewStatus::Changing
            {
                node.outputs.push(Output::CancelTimer(timer(node.before)));
                node.outputs.push(Output::SetTimer(timer(node.state)));
            }
        })
        .breaks(SERVES, isolated());
    table
        .again("no-view-change")
        .named(
            "silent-primary-stays",
            "a silent primary is never replaced, though every message arrives",
        )
        .breaks(EXECUTED_ON_FAIR_RUNS, first_primary(Behaviour::Silent))
        .with(on_fair_runs);
}

fn of_missing_messages(suite: &mut Suite) {
    suite
        .table(|bounds| DynModel::from(model(bounds)).without_symmetry())
        .bug(
            "late-batch-unnoticed",
            "a new primary that lacks a carried batch orders it again, and leaves the first \
             order open",
        )
        .changes("ordering::accept")
        // The primary does not count the votes that have been waiting for the batch.
        .on_message(|node, from, message| {
            if !matches!(message, Message::Request(_)) {
                return Handling::Pass;
            }
            let votes = mem::take(&mut node.state.volatile.votes);
            node.machine
                .on_message(node.state, from, message.clone(), node.out);
            node.state.volatile.votes = votes;
            Handling::Ignore
        })
        .breaks(EXECUTED, first_primary(Behaviour::Votes))
        .long();
    let mut table = suite.table(model);
    table
        .bug(
            "no-retransmission",
            "replicas do not request retransmission",
        )
        .changes("repair::on_resend_timeout")
        .on_timer(|node, timer| ignore_timer(node, *timer, *timer == Timer::Resend))
        .breaks(EXECUTED, replicas(4, &[], 2).client([increment()]));
    table
        .bug(
            "ignores-later-views",
            "a replica that waits for nothing ignores replicas in later views",
        )
        .changes("repair::repair_view")
        .on_message(|node, _, message| {
            Handling::ignore_if(
                matches!(message, Message::Status { view, .. } if node.state.durable.view < *view),
            )
        })
        .breaks(EXECUTED, first_primary(Behaviour::All))
        .long();
    let three = replicas(3, &[0], 2).set(quorums(1, 3));
    let silent = three.limit(sending(Behaviour::Silent));
    table
        .bug(
            "three-need-three",
            "three replicas have quorums of three, and one is silent",
        )
        .breaks(EXECUTED, silent.client([increment()]))
        .long();
}
