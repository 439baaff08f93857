//! The seeded bugs that need the features or the fault of a row.

use quorate_checker::refinement::REFINES;
use quorate_protocols::consensus::pbft::{Message, Stage, TimeoutReset, Timer, ViewStatus, client};

use super::Fault::{Byzantine, Flood, Loss, PermanentPartition};
use super::Feature::{Batches, Checkpoint, Ordering, Tokens, Transfer, ViewChange};
use super::{model, row};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;
use crate::consensus::pbft::Symbolic;
use crate::consensus::pbft::bugs::{each_change, handle_as};
use crate::consensus::pbft::deployed::partitions::TIMEOUTS_SHRINK;
use crate::consensus::pbft::deployed::properties::{MEMORY, OUTLASTS, SPARES_LINKS};
use crate::consensus::pbft::deployed::{N0, N1, N2};
use crate::consensus::pbft::properties::EXECUTED;

pub(super) fn add(suite: &mut Suite) {
    of_requests(suite);
    of_timeouts(suite);
    of_long_messages(suite);
}

fn of_requests(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "orders-left-out",
            "a backup accepts a new view that leaves out the prepared requests",
        )
        .changes("view_change::is_obliged")
        .on_input(|node, input| {
            if let Input::Message { message, .. } = input
                && let Message::NewView(new_view) = message
                && new_view.value.pre_prepares.is_empty()
            {
                each_change(&mut new_view.value, |change| change.prepared.clear());
                return handle_as(node, input.clone(), |replica| {
                    replica.keys = Symbolic::Ignored;
                });
            }
            Handling::Pass
        })
        .breaks(REFINES, row(N2, &[ViewChange], Byzantine(N1)).bounds());
    table
        .bug(
            "requests-unlimited",
            "a replica stores the requests of any number of clients",
        )
        .changes("volatile::enqueue")
        .on_input(|node, input| {
            handle_as(node, input.clone(), |replica| {
                replica.pending_max = usize::MAX;
            })
        })
        .breaks(MEMORY, row(N2, &[Ordering], Flood).bounds())
        .long();
    table
        .bug(
            "old-serial-unanswered",
            "a request that a later one of its client has overtaken gets no answer",
        )
        .changes("service::reply")
        .on_message(|node, _, message| {
            let Message::Request(request) = message else {
                return Handling::Pass;
            };
            let last = node.state.durable.service.sessions.get(&client(request));
            let serial = request.value.request_id.serial;
            Handling::ignore_if(last.is_some_and(|last| serial < last.serial))
        })
        .breaks(EXECUTED, row(N2, &[Tokens], Loss).bounds())
        .long();
}

fn of_timeouts(suite: &mut Suite) {
    let mut table = suite.table(model);
    let partitioned = |subject, features| row(subject, features, PermanentPartition(4)).bounds();
    table
        .bug(
            "talking-primary-trusted",
            "any message of the primary gives it more time, so a deaf one stays",
        )
        .changes("timers::update_timers")
        .on_message(|node, from, _| {
            let State { durable, volatile } = &*node.state;
            let mut slots = durable.slots.values();
            if from == node.machine.sizes.primary(durable.view)
                && durable.status == ViewStatus::Active
                && (!volatile.pending.is_empty()
                    || slots.any(|slot| slot.stage != Stage::Committed))
            {
                let failed_views = volatile.failed_views;
                node.out.set_timer(Timer::Suspect { failed_views });
            }
        })
        .breaks(SERVES_WHILE_PARTITION, partitioned(N0, &[Ordering]))
        .long();
    table
        .bug(
            "idle-timeout-stays",
            "only an execution shrinks the timeout, so an idle cluster keeps it",
        )
        .changes("timers::shorten_timeout_if_idle")
        .set(|replica| replica.timeout_reset = TimeoutReset::AfterExecution)
        .breaks(TIMEOUTS_SHRINK, partitioned(N1, &[ViewChange]))
        .long();
}

fn of_long_messages(suite: &mut Suite) {
    let mut table = suite.table(model);
    let busy_primary = row(N0, &[Ordering, Batches], Loss);
    table
        .bug(
            "flight-unlimited",
            "a primary orders batches whatever the size of those in flight",
        )
        .changes("batching::next_batch")
        .on_input(|node, input| {
            handle_as(node, input.clone(), |replica| {
                replica.flight_bytes_max = usize::MAX;
            })
        })
        .breaks(SPARES_LINKS, busy_primary.bounds())
        .long();
    table
        .bug(
            "long-messages-repeated",
            "a replica repeats long batches in each round of its timer",
        )
        .changes("repair::repeat_unsettled")
        .on_input(|node, input| {
            handle_as(node, input.clone(), |replica| {
                replica.short_bytes_max = usize::MAX;
            })
        })
        .breaks(SPARES_LINKS, busy_primary.bounds())
        .long();
    table
        .bug(
            "transfer-restarts",
            "a replica drops the state that it is sending at its next stable checkpoint",
        )
        .changes("checkpoints::adopt_checkpoint")
        .after_step(|node| {
            if node.before.durable.low() < node.state.durable.low() {
                node.state.volatile.loans = Map::default();
            }
        })
        .breaks(OUTLASTS, row(N2, &[Checkpoint, Transfer], Loss).bounds())
        .long();
}
