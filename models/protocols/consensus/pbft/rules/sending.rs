//! The rules for the messages of a step: each is valid, and none that is due is missing.
//!
//! An *order* is a pre-prepare. A batch, request or page is *long* if it exceeds `short_bytes_max`.
//! Long messages are retransmitted less often, so that they do not flood a slow link.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use quorate_consensus::pbft::{
    Assignment, Checkpoint, Client, Durable, Event, Loan, Message, Request, Sequence, Signed,
    Stage, Timer, View, ViewStatus,
};
use quorate_machine::{Input, NodeId, NodeSet, State};

use super::{Breaches, Duty, Step, client_of, has_batch, has_had_its_turn, is_ahead, is_settled};
use crate::pbft::validity::{is_valid, primary};
use crate::pbft::{PROMPT, REPAIRS, Replica, SENDS_VALID};

/// The number of sequence numbers that one retransmission covers.
const SLOTS_MAX: usize = 8;

/// A message without its signatures and its payload.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Request(Client),
    Read(Client),
    Order(Assignment),
    Prepare(Assignment),
    Commit(Assignment),
    Answer,
    Reading,
    Checkpoint(Checkpoint),
    ViewChange(View),
    NewView(View),
    Status {
        view: View,
        status: ViewStatus,
        executed: Sequence,
        declined: NodeSet,
    },
    State(Checkpoint),
    Fetch {
        checkpoint: Checkpoint,
        index: u64,
    },
    Page {
        checkpoint: Checkpoint,
        index: u64,
    },
}

/// A set of topics, each with its receiver.
type Mail = BTreeSet<(NodeId, Topic)>;

fn topic(message: &Message) -> Topic {
    match *message {
        Message::Request(ref request) => Topic::Request(client_of(request)),
        Message::Read(ref request) => Topic::Read(client_of(request)),
        Message::PrePrepare { ref order, .. } => Topic::Order(order.value.0),
        Message::Prepare(ref vote) => Topic::Prepare(vote.value.0),
        Message::Commit(ref vote) => Topic::Commit(vote.value.0),
        Message::Answer(_) => Topic::Answer,
        Message::Reading(_) => Topic::Reading,
        Message::Checkpoint(ref vote) => Topic::Checkpoint(vote.value),
        Message::ViewChange(ref change) => Topic::ViewChange(change.value.view),
        Message::NewView(ref start) => Topic::NewView(start.value.view),
        Message::Status {
            view,
            status,
            executed,
            declined,
            ..
        } => Topic::Status {
            view,
            status,
            executed,
            declined,
        },
        Message::State { ref stable, .. } => Topic::State(stable.checkpoint),
        Message::Fetch { checkpoint, index } => Topic::Fetch { checkpoint, index },
        Message::Page {
            checkpoint, index, ..
        } => Topic::Page { checkpoint, index },
        Message::Patches {
            ref stable, index, ..
        } => Topic::Page {
            checkpoint: stable.checkpoint,
            index,
        },
    }
}

pub(super) fn check(step: &Step<'_>, found: &mut Breaches) {
    let replica = step.replica;
    let mut messages: Vec<&Message> = step.sent().map(|(_, message)| message).collect();
    // The copies of a broadcast are adjacent, so this verifies each broadcast only once.
    messages.dedup();
    let are_valid = messages.iter().all(|message| is_valid(replica, message));
    found.require(SENDS_VALID, "each message passes verification", are_valid);
    let sent: Mail = step.sent().map(|(to, it)| (to, topic(it))).collect();
    let mut statuses = messages.iter();
    let are_listed = statuses.all(|message| lists_long_batches(step, message));
    found.require(REPAIRS, "a status lists the long batches", are_listed);
    if let Some(mut lacking) = retransmission(step) {
        let mut expected = step.before.clone();
        expected.volatile.held_rounds = hold_back(step, &mut lacking);
        // The effects of these two show in later steps, and in *a state outlasts its transfer*.
        let volatile = &step.after.volatile;
        expected.volatile.loans.clone_from(&volatile.loans);
        expected.volatile.source.clone_from(&volatile.source);
        let is_exact = sent == lacking && expected == *step.after;
        found.require(
            REPAIRS,
            "the receiver gets what it may lack, and no more",
            is_exact,
        );
        return;
    }
    let mut due = announcements(step);
    due.extend(forwarded(step));
    due.extend(next_rounds(step));
    found.require(
        PROMPT,
        "news and requests are sent at once",
        due.is_subset(&sent),
    );
    let durable = &step.after.durable;
    let is_supported = sent.difference(&due).all(|(_, topic)| match topic {
        Topic::Answer => true,
        Topic::Reading => is_settled(durable),
        // One step may cast a vote and discard it with a stable checkpoint.
        Topic::Order(vote) | Topic::Prepare(vote) | Topic::Commit(vote) => {
            vote.sequence <= durable.low()
        }
        Topic::Checkpoint(vote) => vote.sequence < durable.low(),
        // One step may leave a view and start the next.
        Topic::ViewChange(view) => step.before.durable.view < *view && *view == durable.view,
        Topic::Request(_)
        | Topic::Read(_)
        | Topic::NewView(_)
        | Topic::Status { .. }
        | Topic::State(_)
        | Topic::Fetch { .. }
        | Topic::Page { .. } => false,
    });
    found.require(
        SENDS_VALID,
        "each message has a cause in this step",
        is_supported,
    );
    check_orders(step, &messages, found);
    found.require(
        PROMPT,
        "requests and reads are answered at once",
        has_answered(step),
    );
}

/// Checks the new orders among the messages of a step.
fn check_orders(step: &Step<'_>, messages: &[&Message], found: &mut Breaches) {
    let replica = step.replica;
    let durable = &step.after.durable;
    for message in messages {
        if let Message::PrePrepare { order, batch } = message
            && !is_carried(durable, order.value.0)
        {
            let limit = durable.service.executed.0 + replica.orders_max;
            let is_near = order.value.0.sequence.0 <= limit;
            found.require(SENDS_VALID, "a primary orders only so far ahead", is_near);
            let is_light = has_room(replica, durable, order.value.0.sequence, batch.bytes());
            found.require(SENDS_VALID, "only so many bytes are in flight", is_light);
            let is_full = batch.0 == next_batch(replica, step.after, order.value.0);
            found.require(
                PROMPT,
                "a batch takes the oldest requests that fit",
                is_full,
            );
        }
    }
}

/// The size of the batch at a sequence number, or 0 if the replica has none there.
fn bytes_at(durable: &Durable, sequence: Sequence) -> usize {
    let slot = durable.slots.get(&sequence);
    let batch = slot.and_then(|slot| durable.batches.get(&slot.digest));
    batch.map_or(0, |(_, batch)| batch.bytes())
}

/// True if a batch of `bytes` bytes may be ordered at `sequence`, given the unexecuted batches
/// before it.
pub(super) fn has_room(
    replica: &Replica,
    durable: &Durable,
    sequence: Sequence,
    bytes: usize,
) -> bool {
    let earlier = durable.slots.keys().filter(|it| **it < sequence);
    let open = earlier.filter(|it| durable.service.executed < **it);
    let in_flight: usize = open.map(|it| bytes_at(durable, *it)).sum();
    in_flight == 0 || in_flight + bytes <= replica.flight_bytes_max
}

/// The sequence numbers after `executed` at which the replica has a long batch.
fn long_batches_after(step: &Step<'_>, executed: Sequence) -> Vec<Sequence> {
    let durable = &step.before.durable;
    let later = durable.slots.keys().copied().filter(|it| executed < *it);
    later
        .filter(|it| step.replica.short_bytes_max < bytes_at(durable, *it))
        .collect()
}

/// False if the message is a status with a wrong list of long batches.
fn lists_long_batches(step: &Step<'_>, message: &Message) -> bool {
    !matches!(message, Message::Status { executed, long_batches, .. }
        if *long_batches != long_batches_after(step, *executed))
}

/// Given the `sizes` of some long messages, returns how many of them, starting with the first, may
/// be sent together. One message is always allowed.
fn count_within_limit(replica: &Replica, sizes: &[usize]) -> usize {
    let fits = |count: &usize| sizes[..*count].iter().sum::<usize>() <= replica.flight_bytes_max;
    let count = (1..=sizes.len()).take_while(fits).count();
    count.max(1).min(sizes.len())
}

/// Removes from `mail` the long messages that a retransmission holds back for the sake of slow
/// links. Returns the value that `held_rounds` must have after this step: the number of consecutive
/// firings of the resend timer that have held messages back.
fn hold_back(step: &Step<'_>, mail: &mut Mail) -> u32 {
    let State { durable, volatile } = step.before;
    let Input::Message { message, .. } = step.input else {
        return hold_back_unasked(step, mail);
    };
    if let Message::Status {
        view,
        executed,
        long_batches: theirs,
        ..
    } = message
    {
        let long = long_batches_after(step, *executed);
        let mut wanted = long.clone();
        wanted.retain(|it| {
            *view == durable.view && durable.low() <= *executed && !theirs.contains(it)
        });
        let sizes: Vec<usize> = wanted.iter().map(|it| bytes_at(durable, *it)).collect();
        wanted.truncate(count_within_limit(step.replica, &sizes));
        mail.retain(|(_, topic)| {
            !matches!(topic, Topic::Order(it)
                if long.contains(&it.sequence) && !wanted.contains(&it.sequence))
        });
    }
    volatile.held_rounds
}

/// The part of [`hold_back`] for a retransmission that the timer triggers.
fn hold_back_unasked(step: &Step<'_>, mail: &mut Mail) -> u32 {
    let replica = step.replica;
    let State { durable, volatile } = step.before;
    let timeouts = replica.timeouts;
    let awaits_page =
        volatile.fetching.is_some() && replica.short_bytes_max < replica.page_bytes_max;
    let pause_ms = if awaits_page {
        timeouts.fetch_ms
    } else {
        timeouts.resend_long_ms
    };
    let is_due = pause_ms.div_ceil(timeouts.resend_ms) <= volatile.held_rounds + 1;
    let is_primary = primary(replica, durable.view) == replica.me;
    let batches = long_batches_after(step, finished(durable));
    let bytes_of = |client: &Client| {
        let request = volatile.pending.get(client);
        request.map_or(0, |it| it.value.operation.bytes())
    };
    let mut requests = volatile.arrivals.clone();
    requests.retain(|client| replica.short_bytes_max < bytes_of(client));
    let sizes: Vec<usize> = requests.iter().map(bytes_of).collect();
    let forwarded = match volatile.held_rounds {
        0 => &requests[..count_within_limit(replica, &sizes)],
        _ => &[],
    };
    let mut has_long = awaits_page;
    mail.retain(|(_, topic)| {
        if let Topic::Order(order) = topic
            && batches.contains(&order.sequence)
        {
            has_long = true;
            is_due && is_primary
        } else if let Topic::Request(client) = topic
            && requests.contains(client)
        {
            has_long = true;
            forwarded.contains(client)
        } else {
            is_due || !awaits_page || !matches!(topic, Topic::Status { .. } | Topic::Fetch { .. })
        }
    });
    if has_long && !is_due {
        volatile.held_rounds + 1
    } else {
        0
    }
}

/// True if the new-view message of the current view contains this order.
fn is_carried(durable: &Durable, order: Assignment) -> bool {
    let starts = durable.new_view.iter();
    let mut carried = starts.flat_map(|start| &start.value.pre_prepares);
    carried.any(|(other, _)| *other == order)
}

/// The requests that a primary must put into the batch of this order.
pub(super) fn next_batch(
    replica: &Replica,
    state: &State<Replica>,
    order: Assignment,
) -> Vec<Signed<Request>> {
    let State { durable, volatile } = state;
    let is_ordered = |request: &Signed<Request>| {
        let earlier = durable.slots.range(..order.sequence);
        let others = earlier.filter(|(sequence, slot)| {
            durable.service.executed < **sequence && slot.digest != order.digest
        });
        let mut batches = others.filter_map(|(_, slot)| durable.batches.get(&slot.digest));
        batches.any(|(_, batch)| batch.0.contains(request))
    };
    let queue = volatile
        .arrivals
        .iter()
        .filter_map(|it| volatile.pending.get(it));
    let mut batch: Vec<_> = queue.filter(|it| !is_ordered(it)).cloned().collect();
    batch.truncate(replica.batch_requests_max as usize);
    let bytes = |batch: &[Signed<Request>]| -> usize {
        batch.iter().map(|it| it.value.operation.bytes()).sum()
    };
    while 1 < batch.len() && replica.batch_bytes_max < bytes(&batch) {
        batch.pop();
    }
    batch
}

fn to_others(replica: &Replica, topics: impl IntoIterator<Item = Topic>) -> Mail {
    let others = replica.sizes.replicas.difference(replica.me.into());
    let to_each = |topic| others.iter().map(move |to| (to, topic));
    topics.into_iter().flat_map(to_each).collect()
}

/// The order at a sequence number and this replica's votes for it, if the replica has the batch.
fn log_at(replica: &Replica, durable: &Durable, sequence: Sequence) -> Vec<Topic> {
    let slot = durable.slots.get(&sequence);
    let Some(slot) = slot.filter(|slot| has_batch(durable, slot.digest)) else {
        return Vec::new();
    };
    let order = Assignment {
        view: durable.view,
        sequence,
        digest: slot.digest,
    };
    let mut topics = vec![Topic::Order(order)];
    if primary(replica, durable.view) != replica.me {
        topics.push(Topic::Prepare(order));
    }
    if slot.stage != Stage::PrePrepared {
        topics.push(Topic::Commit(order));
    }
    topics
}

/// The messages that tell the other replicas how this step has changed the disk.
fn announcements(step: &Step<'_>) -> Mail {
    let replica = step.replica;
    let old = &step.before.durable;
    let new = &step.after.durable;
    let is_primary = primary(replica, new.view) == replica.me;
    let is_same_view = old.view == new.view && old.status == new.status;
    let mut topics = Vec::new();
    for sequence in new.slots.keys() {
        let known = log_at(replica, old, *sequence);
        let mut news = log_at(replica, new, *sequence);
        news.retain(|topic| !known.contains(topic));
        news.retain(|topic| {
            let Topic::Order(order) = topic else {
                return true;
            };
            // A primary sends its own orders, and the batches that it has when it starts a view.
            let is_own = if is_same_view {
                !old.slots.contains_key(sequence)
            } else {
                old.batches.contains_key(&order.digest) || !is_carried(new, *order)
            };
            is_primary && is_own
        });
        topics.extend(news);
    }
    for event in step.events() {
        if let Event::Executed { sequence, .. } = event {
            let snapshot = new.snapshots.get(sequence);
            topics.extend(snapshot.map(|snapshot| Topic::Checkpoint(snapshot.checkpoint())));
        }
    }
    match new.status {
        _ if is_same_view => {}
        ViewStatus::Changing => topics.push(Topic::ViewChange(new.view)),
        ViewStatus::Active => topics.extend(is_primary.then_some(Topic::NewView(new.view))),
    }
    to_others(replica, topics)
}

/// The client requests that the step must send or forward, and the node's own request for the next
/// page of a state transfer.
fn forwarded(step: &Step<'_>) -> Mail {
    let replica = step.replica;
    let State { durable, volatile } = step.before;
    let mut mail = Mail::new();
    match step.input {
        Input::Call(_) if step.events().any(|it| matches!(it, Event::Refused { .. })) => {}
        Input::Call(call) => {
            let client = (replica.me, call.request_id.client);
            if call.operation.is_read() {
                return to_others(replica, [Topic::Read(client)]);
            }
            mail.insert((
                primary(replica, volatile.client_view),
                Topic::Request(client),
            ));
        }
        Input::Timer(Timer::Retry) => {
            let calls = volatile.waiting.values();
            return to_others(
                replica,
                calls.map(|it| Topic::Request(client_of(&it.request))),
            );
        }
        Input::Timer(_) => {}
        Input::Message { from, message } => {
            if let Message::Request(request) = message
                && !replica.sizes.replicas.contains(*from)
                && !has_had_its_turn(&durable.service, request)
            {
                mail.insert((primary(replica, durable.view), topic(message)));
            }
            if matches!(topic(message), Topic::State(_) | Topic::Page { .. }) {
                let fetch = next_fetch(step.after).or_else(|| next_round(step.after));
                mail.extend(fetch.map(|fetch| (*from, fetch)));
            }
        }
    }
    mail.retain(|(to, _)| *to != replica.me);
    mail
}

/// True if the step has answered each request and read that this replica can answer now.
fn has_answered(step: &Step<'_>) -> bool {
    let durable = &step.before.durable;
    let is_replica = step.replica.sizes.replicas.contains(step.replica.me);
    let is_taken = |request: &Signed<Request>| {
        step.duty_to_request(request) == Duty::Ignore
            || step
                .after
                .volatile
                .pending
                .contains_key(&client_of(request))
            || step.has_answered(request)
    };
    let is_input_answered = match step.input {
        Input::Message {
            message: Message::Request(request),
            ..
        } => is_taken(request),
        Input::Message {
            message: Message::Read(request),
            ..
        } => !is_settled(durable) || step.has_read(request),
        Input::Call(call) if is_replica && call.operation.is_read() && is_settled(durable) => {
            let mut calls = step.after.volatile.waiting.values();
            calls.all(|it| it.call_id != call.call_id || step.has_read(&it.request))
        }
        Input::Call(_) | Input::Message { .. } | Input::Timer(_) => true,
    };
    is_input_answered
        && step.events().all(|event| {
            let Event::Executed {
                batch, effective, ..
            } = event
            else {
                return true;
            };
            batch.0.iter().all(|request| {
                let id = (client_of(request), request.value.request_id.serial);
                !effective.contains(&id) || step.has_answered(request)
            })
        })
}

fn next_fetch(state: &State<Replica>) -> Option<Topic> {
    let fetching = state.volatile.fetching.as_ref()?;
    Some(Topic::Fetch {
        checkpoint: fetching.stable.checkpoint,
        index: fetching.pages,
    })
}

/// The request for the state after the one that the source has sent last.
fn next_round(state: &State<Replica>) -> Option<Topic> {
    let base = state.volatile.source.as_ref()?.base.as_ref()?;
    Some(Topic::Fetch {
        checkpoint: base.checkpoint(),
        index: base.pages.len() as u64,
    })
}

/// The first patches of a new stable state, for each replica that waits for one.
fn next_rounds(step: &Step<'_>) -> Mail {
    let loans = step.before.volatile.loans.iter();
    let waiting =
        loans.filter(|(to, loan)| loan.is_delivered && step.after.volatile.loans.contains_key(to));
    let first = |(to, loan): (&NodeId, &Loan)| {
        let checkpoint = stable_after(&step.after.durable, loan.stable.checkpoint.sequence)?;
        Some((*to, first_page(checkpoint)))
    };
    waiting.filter_map(first).collect()
}

fn first_page(checkpoint: Checkpoint) -> Topic {
    Topic::Page {
        checkpoint,
        index: 0,
    }
}

/// The number of timeouts that the source has let pass without a page.
fn timeouts_of_source(replica: &Replica, state: &State<Replica>) -> u32 {
    let timeouts = replica.timeouts;
    state.volatile.source.as_ref().map_or(0, |source| {
        let is_one_page = source.base.iter().any(|base| base.pages.len() == 1);
        let wait_ms = if is_one_page && state.volatile.fetching.is_none() {
            timeouts.resend_long_ms
        } else {
            timeouts.fetch_ms
        };
        source.silence / wait_ms.div_ceil(timeouts.resend_ms)
    })
}

/// The replicas that may not take over as the source. From the second timeout on, each timeout
/// admits the next replica after the source.
pub(super) fn declined(replica: &Replica, state: &State<Replica>) -> NodeSet {
    let Some(source) = &state.volatile.source else {
        return NodeSet::EMPTY;
    };
    let count = replica.sizes.replicas.len() as u64;
    let ring = (1..=count).map(|distance| NodeId((source.node.0 + distance) % count));
    let admitted = timeouts_of_source(replica, state).saturating_sub(1);
    let others = ring.filter(|node| *node != replica.me);
    others.skip(admitted as usize).collect()
}

/// The requests for pages that a firing of the resend timer repeats.
fn repeated_fetches(step: &Step<'_>) -> Mail {
    let Step { replica, after, .. } = *step;
    let Some(source) = &after.volatile.source else {
        return Mail::new();
    };
    let is_timeout = timeouts_of_source(replica, step.before) < timeouts_of_source(replica, after);
    let declined = declined(replica, after);
    let mut mail = to_others(replica, next_fetch(after));
    mail.retain(|(to, _)| *to == source.node || !declined.contains(*to));
    if is_timeout && after.volatile.fetching.is_none() {
        mail.extend(next_round(after).map(|fetch| (source.node, fetch)));
    }
    mail
}

/// The sequence number up to which the replica has executed all batches and needs no more votes of
/// this view.
fn finished(durable: &Durable) -> Sequence {
    let slots = durable.slots.iter();
    let open = slots.filter(|(_, slot)| slot.stage != Stage::Committed);
    let before_open = open.map(|(sequence, _)| Sequence(sequence.0 - 1));
    before_open.fold(durable.service.executed, Sequence::min)
}

fn status(replica: &Replica, state: &State<Replica>) -> Topic {
    let fetching = state.volatile.fetching.as_ref();
    let below_low = Sequence(state.durable.low().0.saturating_sub(1));
    let executed = finished(&state.durable).max(below_low);
    Topic::Status {
        view: state.durable.view,
        status: state.durable.status,
        executed: fetching.map_or(executed, |it| it.stable.checkpoint.sequence),
        declined: declined(replica, state),
    }
}

fn log_after(replica: &Replica, durable: &Durable, executed: Sequence) -> Vec<Topic> {
    let later = durable.slots.keys().filter(|it| executed < **it);
    let topics = later
        .take(SLOTS_MAX)
        .flat_map(|it| log_at(replica, durable, *it));
    topics.collect()
}

/// The stable checkpoint, if the replica has its state and it is later than `sequence`.
fn stable_after(durable: &Durable, sequence: Sequence) -> Option<Checkpoint> {
    let snapshot = durable.snapshots.get(&durable.low())?;
    (sequence < durable.low()).then(|| snapshot.checkpoint())
}

/// The first page of a state that is later than `sequence`: of the state that is lent to `to`, or
/// else of the stable one.
fn offer(state: &State<Replica>, to: NodeId, sequence: Sequence) -> Option<Topic> {
    let lent = state.volatile.loans.get(&to).map(|it| it.stable.checkpoint);
    let lent = lent.filter(|lent| sequence < lent.sequence);
    lent.or_else(|| stable_after(&state.durable, sequence))
        .map(Topic::State)
}

/// The reply to a request for a page, or for the state after the last page.
fn reply_to_fetch(
    state: &State<Replica>,
    from: NodeId,
    (checkpoint, index): (Checkpoint, u64),
) -> Option<Topic> {
    let durable = &state.durable;
    let loan = state.volatile.loans.get(&from);
    if let Some(loan) = loan.filter(|it| checkpoint.sequence < it.stable.checkpoint.sequence) {
        let base = loan.base.as_ref()?;
        let is_repeated = base.checkpoint() == checkpoint && base.pages.len() as u64 == index;
        return is_repeated.then(|| first_page(loan.stable.checkpoint));
    }
    let lent = loan.map(|loan| &loan.snapshot);
    let mut kept = lent
        .into_iter()
        .chain(durable.snapshots.get(&durable.low()));
    let Some(snapshot) = kept.find(|it| it.checkpoint() == checkpoint) else {
        return offer(state, from, checkpoint.sequence);
    };
    match index.cmp(&(snapshot.pages.len() as u64)) {
        Ordering::Less => Some(Topic::Page { checkpoint, index }),
        Ordering::Equal => stable_after(durable, checkpoint.sequence).map(first_page),
        Ordering::Greater => None,
    }
}

/// The messages that the step must send, if it is a pure retransmission (thesis §5.2).
fn retransmission(step: &Step<'_>) -> Option<Mail> {
    let replica = step.replica;
    let state = step.before;
    let durable = &state.durable;
    let is_changing = durable.status == ViewStatus::Changing;
    let mut topics = Vec::new();
    let (from, message) = match step.input {
        Input::Message { from, message } => (*from, topic(message)),
        Input::Timer(Timer::Resend) => {
            topics.push(status(replica, step.after));
            topics.extend(is_changing.then_some(Topic::ViewChange(durable.view)));
            topics.extend(log_after(replica, durable, finished(durable)));
            let mut mail = to_others(replica, topics);
            mail.extend(repeated_fetches(step));
            let primary = primary(replica, durable.view);
            if !is_changing && primary != replica.me {
                let pending = state.volatile.pending.keys();
                mail.extend(pending.map(|client| (primary, Topic::Request(*client))));
            }
            return Some(mail);
        }
        Input::Call(_) | Input::Timer(_) => return None,
    };
    if let Topic::Status {
        view,
        status: theirs,
        executed,
        declined,
    } = message
    {
        let is_outside =
            view < durable.view || view == durable.view && theirs == ViewStatus::Changing;
        if is_changing {
            topics.extend((view <= durable.view).then_some(Topic::ViewChange(durable.view)));
        } else if is_ahead(durable, view) {
            topics.push(status(replica, state));
        } else if is_outside && durable.new_view.is_some() {
            topics.push(Topic::NewView(durable.view));
        }
        topics.extend(offer(state, from, executed).filter(|_| !declined.contains(replica.me)));
        let snapshots = durable.snapshots.values();
        topics.extend(snapshots.map(|snapshot| Topic::Checkpoint(snapshot.checkpoint())));
        topics.extend(log_after(replica, durable, executed));
    } else if let Topic::Fetch { checkpoint, index } = message {
        topics.extend(reply_to_fetch(state, from, (checkpoint, index)));
    } else {
        return None;
    }
    Some(topics.into_iter().map(|topic| (from, topic)).collect())
}
