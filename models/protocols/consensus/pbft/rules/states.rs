//! The rules for the state between two steps: the state holds nothing obsolete, and nothing that
//! the replica should already have acted on.

use std::collections::BTreeSet;

use quorate_consensus::pbft::{
    Assignment, Batch, Durable, Reply, Request, Signed, Stage, ViewStatus,
};
use quorate_machine::{Map, NodeId, State};

use super::sending::{has_room, next_batch};
use super::{Breaches, has_batch, has_had_its_turn, is_ahead, is_settled};
use crate::pbft::validity::{digest, is_in_window, primary};
use crate::pbft::{PROMPT, Replica, TIDY};

pub(super) fn check(replica: &Replica, state: &State<Replica>, found: &mut Breaches) {
    check_disk(&state.durable, found);
    check_memory(replica, state, found);
    check_ordering(replica, state, found);
    check_quorums(replica, state, found);
}

fn check_disk(durable: &Durable, found: &mut Breaches) {
    let low = durable.low();
    let mut batches = durable.batches.values();
    let is_discarded = durable.snapshots.keys().all(|sequence| low <= *sequence)
        && batches.all(|(last, batch)| low < *last && !batch.0.is_empty());
    found.require(
        TIDY,
        "a stable checkpoint discards what led to it",
        is_discarded,
    );
    let is_protected = durable.slots.iter().all(|(sequence, slot)| {
        let batch = durable.batches.get(&slot.digest);
        batch.is_none_or(|(last, _)| sequence <= last)
    });
    found.require(TIDY, "a batch is kept up to its last order", is_protected);
    let has_started = durable.status == ViewStatus::Active && 0 < durable.view.0;
    let started = durable.new_view.as_ref().map(|start| start.value.view);
    let is_current = started == has_started.then_some(durable.view);
    found.require(TIDY, "the stored new view is the current one", is_current);
}

fn check_memory(replica: &Replica, state: &State<Replica>, found: &mut Breaches) {
    let State { durable, volatile } = state;
    let low = durable.low();
    let mut arrivals = volatile.arrivals.clone();
    arrivals.sort_unstable();
    let mut requests = volatile.pending.values();
    let is_queue = arrivals.iter().eq(volatile.pending.keys())
        && requests.all(|it| !has_had_its_turn(&durable.service, it));
    found.require(
        TIDY,
        "each pending request is new, and queued once",
        is_queue,
    );
    let is_limited = volatile.pending.len().max(volatile.reads.len()) <= replica.pending_max;
    found.require(
        TIDY,
        "requests and reads stay within their limit",
        is_limited,
    );
    let is_open = volatile.votes.iter().all(|(sequence, votes)| {
        durable
            .slots
            .get(sequence)
            .is_some_and(|slot| match slot.stage {
                Stage::PrePrepared => true,
                Stage::Prepared => votes.prepares.is_empty(),
                Stage::Committed => false,
            })
    });
    found.require(TIDY, "votes are kept only while they are needed", is_open);
    let mut far_ahead = BTreeSet::new();
    let is_bounded = volatile.checkpoints.iter().all(|(sequence, votes)| {
        let is_near = is_in_window(replica, low, *sequence);
        low < *sequence
            && !votes.is_empty()
            && (is_near || votes.keys().all(|by| far_ahead.insert(*by)))
    });
    let rule = "outside the window, one later checkpoint of each replica is kept";
    found.require(TIDY, rule, is_bounded);
    let is_awaited = volatile
        .view_changes
        .values()
        .all(|it| is_ahead(durable, it.value.view));
    found.require(
        TIDY,
        "view changes are kept until their view starts",
        is_awaited,
    );
    let is_useful = volatile.fetching.iter().all(|fetching| {
        let sequence = fetching.stable.checkpoint.sequence;
        durable.service.executed < sequence && low <= sequence
    });
    found.require(TIDY, "a transfer ends when it is overtaken", is_useful);
}

fn check_ordering(replica: &Replica, state: &State<Replica>, found: &mut Breaches) {
    let State { durable, volatile } = state;
    let executed = durable.service.executed;
    let is_primary = primary(replica, durable.view) == replica.me;
    let is_advanced = durable.slots.iter().all(|(sequence, slot)| {
        let votes = volatile.votes.get(sequence).cloned().unwrap_or_default();
        let prepares = votes.prepares.len() + usize::from(!is_primary);
        match slot.stage {
            Stage::PrePrepared => {
                prepares < replica.sizes.prepares || !has_batch(durable, slot.digest)
            }
            Stage::Prepared => votes.commits.len() + 1 < replica.sizes.commits,
            Stage::Committed => *sequence != executed.next(),
        }
    });
    found.require(
        PROMPT,
        "a batch advances as far as its votes permit",
        is_advanced,
    );
    let last = durable.slots.keys().copied().chain([durable.low()]).max();
    let next = last.unwrap_or_default().next();
    let may_order = is_primary
        && durable.status == ViewStatus::Active
        && is_in_window(replica, durable.low(), next)
        && next.0 <= executed.0 + replica.orders_max;
    let is_ordered = |request: &Signed<Request>| {
        let unexecuted = durable.slots.range(executed.next()..);
        let mut batches = unexecuted.filter_map(|(_, it)| durable.batches.get(&it.digest));
        batches.any(|(_, batch)| batch.0.contains(request))
    };
    let fits = || {
        let order = Assignment {
            view: durable.view,
            sequence: next,
            digest: digest(&Batch::default()),
        };
        let batch = Batch(next_batch(replica, state, order));
        has_room(replica, durable, next, batch.bytes())
    };
    let is_idle = !may_order || volatile.pending.values().all(is_ordered) || !fits();
    found.require(PROMPT, "a primary orders what it may", is_idle);
    let must_wait = volatile.reads.is_empty() || !is_settled(durable);
    found.require(PROMPT, "reads wait only for prepared batches", must_wait);
}

fn check_quorums(replica: &Replica, state: &State<Replica>, found: &mut Breaches) {
    let State { durable, volatile } = state;
    let Replica { me, sizes, .. } = *replica;
    let mut unstable = durable.snapshots.range(durable.low().next()..);
    let lacks_votes = unstable.all(|(sequence, snapshot)| {
        volatile.checkpoints.get(sequence).is_some_and(|votes| {
            let equal = votes
                .values()
                .filter(|it| it.value == snapshot.checkpoint());
            votes.contains_key(&me) && equal.count() < sizes.checkpoints
        })
    });
    let rule = "a replica votes for its checkpoint, and a quorum makes that stable";
    found.require(PROMPT, rule, lacks_votes);
    let views = || volatile.view_changes.values().map(|it| it.value.view);
    let later = views().filter(|view| durable.view < *view).count();
    found.require(
        PROMPT,
        "a replica follows f + 1 others",
        later < sizes.honest,
    );
    if durable.status == ViewStatus::Changing {
        let own = volatile.view_changes.get(&me);
        let left = views().filter(|view| durable.view == *view).count();
        let must_wait = own.is_some_and(|own| own.value.view == durable.view)
            && (primary(replica, durable.view) != me || left < sizes.view_changes);
        let rule = "a replica counts its view change, and a primary starts with a quorum";
        found.require(PROMPT, rule, must_wait);
    }
    let lacks_replies = volatile.waiting.values().all(|call| {
        most_equal(&call.answers) < sizes.honest && most_equal(&call.readings) < sizes.readings
    });
    found.require(PROMPT, "enough equal replies end a call", lacks_replies);
}

/// The size of the largest set of equal replies.
fn most_equal(replies: &Map<NodeId, Reply>) -> usize {
    let count = |reply: &Reply| replies.values().filter(|other| *other == reply).count();
    replies.values().map(count).max().unwrap_or(0)
}
