//! # Batching
//!
//! A message, a round trip and a disk flush cost about as much for one item as for a hundred. So a
//! *batcher* collects its application's items and sends them to a *server* in batches. It sends a
//! full batch at once, and a partial batch after a short wait (the *linger* time). While one batch
//! is in flight, new items collect for the next.
//!
//! A batch is not a transaction. The server appends its items in order, and may have no capacity
//! for the last ones. It then answers for the first ones only, and the batcher sends the rest
//! again. A permanent refusal of an item is a result like any other, and does not stop the batch.
//!
//! The log is read at the server, in pages.
//!
//! - **Source.** The idempotent producer of Apache Kafka (KIP-98, *Exactly Once Delivery and
//!   Transactional Messaging*): its producer, epoch and sequence number are called node,
//!   incarnation and serial here. See also its settings `linger.ms`, `batch.size` and
//!   `max.in.flight.requests.per.connection=1`. Nagle, *Congestion Control in IP/TCP
//!   Internetworks*, RFC 896, 1984: data that arrives while a packet is in flight is sent together.
//! - **Guarantees.** No item is appended twice, whatever is sent again and whichever node crashes.
//!   The items of one batcher are appended in the order of its client requests, and each request
//!   gets the outcome of its own item. Once faults end, every request at a live batcher returns.
//! - **Assumes.** The server's disk keeps what it acknowledged, and a batcher's disk its
//!   incarnation. A batcher that crashes forgets its requests, whose outcome is then unknown. An
//!   application that repeats such a request needs request ids
//!   ([`crate::clients::retries::Sessions`]).
//! - **Leaves out.** Several batches in flight, for which the server has to refuse those out of
//!   order; giving up, after which a batcher needs a new incarnation; forgetting batchers that are
//!   gone. Compression is a matter of the transport.
//!
//! The book's page `src/book/protocols/batch.md` has the properties and the limits of the check,
//! and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! A batch holds three items ([`Batch::items_max`]), and the server has room for two at a time
//! ([`Batch::room`]). A batcher numbers its items from 1, and these sequence numbers (*serials*)
//! reveal duplicates.
//!
//! ```text
//! queue    log
//! A        -        The first item sets the timer `Linger`.
//! A B C    -        The batch is full before it fires. The batcher sends `Items` from serial 1.
//! A B C    A B      The server has room for two, and records their outcomes. Its `Taken` is lost.
//! A B C D  A B      D waits, because a batch is in flight. `Drain` gives the server room again.
//! A B C D  A B C    `Retry` sends the same batch again. The server finds the outcomes of serials
//!                   1 and 2, appends only C, and answers with all three outcomes.
//! D        A B C    Three calls return, with the indexes 0, 1 and 2. D is sent at once.
//! D        A B C D  This batch begins at serial 4, so the server drops the earlier outcomes.
//! ```
//!
//! Had the first answer arrived, the requests to append A and B would have returned, and C would
//! have begun the next batch. A batcher that restarts numbers its items from 1 again, in a higher
//! *incarnation*.
//!
//! # The code
//!
//! | step | function | state |
//! |---|---|---|
//! | a batcher queues an item | `on_call` | [`Volatile::queue`] |
//! | it sends a batch, or sends it again | [`Batch::send`] | [`Volatile::in_flight`] |
//! | the server appends the new items | [`Batch::on_items`] | [`Durable::log`], and a [`Batcher`] for each sender |
//! | the batcher answers the client requests | [`Batch::on_taken`] | [`Volatile::first`] |

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::timeouts::{Timeout, spread};
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, NodeSet, Outbox, Seq, State};

pub mod client;

/// The default maximum number of items in a batch.
pub const ITEMS_MAX: u32 = 64;
/// The default maximum total size of a batch's items, in bytes. The items and their length prefixes
/// then fit in one datagram.
pub const BYTES_MAX: u32 = 960;
/// The default maximum size of one item, in bytes.
pub const ITEM_BYTES_MAX: u32 = 768;

/// One node: the server, or a batcher.
///
/// ```
/// use quorate::protocols::clients::batch::{Batch, Call, Event};
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// // n0 keeps a log. n1 collects the items of its callers, and sends them together.
/// let mut cluster = Simulation::of(2, Batch::new);
/// for value in ["a", "b", "c"] {
///     cluster.submit(NodeId(1), |call_id| Call::Append { call_id, value: value.into() });
/// }
/// let events = cluster.run_for(ms(1_000));
/// assert!(events.iter().any(|(_, it)| matches!(it, Event::Sent { items: 3, .. })));
/// assert_eq!(events.iter().filter(|(_, it)| matches!(it, Event::Returned { .. })).count(), 3);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Batch {
    /// This node.
    pub me: NodeId,
    /// The server, which keeps the log and appends items to it.
    pub server: NodeId,
    /// The nodes from which the server accepts batches.
    pub batchers: NodeSet,
    /// The maximum number of items in a batch. It must not be 0.
    pub items_max: u32,
    /// The maximum total size of the items in a batch, in bytes.
    pub bytes_max: u32,
    /// The longest item that the server appends, in bytes.
    pub item_bytes_max: u32,
    /// The server's capacity: the maximum number of items that it appends before its drain timer
    /// fires. It must not be 0. Further items are left for the batchers to send again
    /// (backpressure).
    pub room: u32,
    /// The time that a batch waits for more items, in milliseconds.
    pub linger_ms: u32,
    /// The maximum number of unanswered items at a batcher. Further items are refused and not
    /// appended.
    pub queue_max: usize,
    /// The maximum number of items that one read returns.
    pub page_items_max: usize,
    /// The maximum size of the items that one read returns, in bytes. The first item is returned
    /// even if it is larger.
    pub page_bytes_max: usize,
    /// Delays of the timers, except for the wait for more items.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of a node. Safety depends on none of them.
    pub struct Timeouts {
        /// The time that a batcher waits before it resends an unanswered batch. Each wait is drawn
        /// at random between this value and twice this value. A value below one round trip plus one
        /// disk flush causes needless retransmissions. With a larger value, each lost message
        /// stalls the batcher for longer.
        retry_ms = 100,
        /// The time after an append at which the server regains its full capacity. Each wait is
        /// drawn at random between this value and twice this value. A smaller value weakens the
        /// backpressure on batchers. A larger value lowers the rate at which items are appended.
        drain_ms = 5,
    }
}

/// Requests from the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// At a batcher: appends an item.
    Append {
        call_id: CallId,
        /// The item to append.
        value: String,
    },
    /// At the server: reads a page of the log.
    Read {
        call_id: CallId,
        /// The index of the first item.
        first: u64,
        /// The maximum number of items to read. It is capped at [`Batch::page_items_max`].
        count: u32,
    },
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// From a batcher: a batch.
    Items {
        /// The batcher's incarnation.
        incarnation: u64,
        /// The serial (sequence number) of the first item; the others are numbered consecutively.
        /// This also acknowledges the outcomes of all earlier items.
        first: u64,
        /// The items, in order.
        values: Vec<String>,
    },
    /// From the server: the outcomes of the items that it handled.
    Taken {
        /// The batcher's incarnation.
        incarnation: u64,
        /// The serial of the first item.
        first: u64,
        /// The outcomes, in order. Items beyond them were not appended.
        outcomes: Vec<Outcome>,
    },
}

/// The outcome of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// Appended, at this index.
    Appended(u64),
    /// Too long, and never appended.
    TooLong,
}

/// Timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// At a batcher: sends a batch that is not full.
    Linger,
    /// At a batcher: sends the unanswered batch again.
    Retry,
    /// At the server: restores the capacity.
    Drain,
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// A batcher queued an item, behind all earlier ones.
    Queued { call_id: CallId },
    /// A batcher sent a batch.
    Sent {
        /// The serial of the first item.
        first: u64,
        /// The number of items.
        items: u32,
        /// The number of bytes.
        bytes: u32,
    },
    /// The server appended an item.
    Appended {
        /// The batcher that sent the item.
        from: NodeId,
        /// The item that was appended.
        value: String,
        /// The item's index in the log.
        place: u64,
    },
    /// The reply to [`Call::Read`].
    Read {
        call_id: CallId,
        /// The index of the first item.
        first: u64,
        /// The items, in order.
        values: Vec<String>,
    },
    /// The reply to [`Call::Append`].
    Returned {
        call_id: CallId,
        /// The item's index in the log, or the reason why the item was not appended.
        outcome: Outcome,
    },
    /// The reply to a client request that was not executed.
    Refused { call_id: CallId, refusal: Refusal },
}

/// The reason why a client request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The item has more bytes than a batch may have.
    TooLong,
    /// The batcher's queue already holds [`Batch::queue_max`] items.
    Full,
    /// An append was called at the server, which accepts items only from batchers.
    NoBatcher,
    /// A read was called at a batcher, which has no log.
    NotHere,
}

quorate_machine::state! {
    /// State that survives a crash: the server's log and records, and a batcher's incarnation.
    #[derive(Default)]
    pub struct Durable {
        /// A batcher's number of boots.
        pub incarnation: u64,
        /// The appended items.
        pub log: Seq<String>,
        /// The server's record of each batcher. A record changes in the same step as the log, so a
        /// crash keeps both changes or neither.
        pub batchers: Map<NodeId, Batcher>,
    }
}

/// The server's record of a batcher.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Batcher {
    /// The latest incarnation.
    pub incarnation: u64,
    /// The batcher has the outcomes of all items before this serial.
    pub first: u64,
    /// The serial of the next item to handle.
    pub next: u64,
    /// The outcomes of the items from `first` on, by serial.
    pub outcomes: Map<u64, Outcome>,
}

/// State lost in a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// At a batcher: the serial of the first item in the queue.
    pub first: u64,
    /// At a batcher: the unanswered items, each with the id of its client request.
    pub queue: Seq<(u64, String)>,
    /// At a batcher: the number of items in flight, from the front of the queue.
    pub in_flight: u32,
    /// At the server: the number of items appended since it last drained.
    pub taken: u32,
}

impl Machine for Batch {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, _: &mut Outbox<Self>) -> Volatile {
        if self.me != self.server {
            durable.incarnation = durable.incarnation.saturating_add(1);
        }
        Volatile {
            first: 1,
            ..Volatile::default()
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let (call_id, value) = match call {
            Call::Append { call_id, value } => (call_id, value),
            Call::Read {
                call_id,
                first,
                count,
            } => return self.read(state, call_id, first, count, out),
        };
        let queue = &mut state.volatile.queue;
        let refusal = if self.me == self.server {
            Some(Refusal::NoBatcher)
        } else if bytes(&value) > u64::from(self.bytes_max) {
            Some(Refusal::TooLong)
        } else if queue.len() >= self.queue_max {
            Some(Refusal::Full)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            return out.emit(Event::Refused { call_id, refusal });
        }
        queue.push((call_id, value));
        out.emit(Event::Queued { call_id });
        if state.volatile.in_flight > 0 {
            return;
        }
        if self.is_full(&state.volatile) {
            self.send(state, out);
        } else if state.volatile.queue.len() == 1 {
            // Set the timer only for the first item. If each item restarted it, a batch could
            // linger forever.
            out.set_timer(Timer::Linger);
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Items {
                incarnation,
                first,
                values,
            } => {
                if self.me == self.server && self.batchers.contains(from) {
                    self.on_items(state, from, (incarnation, first), values, out);
                }
            }
            Message::Taken {
                incarnation,
                first,
                outcomes,
            } => {
                if from == self.server && self.me != self.server {
                    self.on_taken(state, (incarnation, first), &outcomes, out);
                }
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Linger | Timer::Retry => self.send(state, out),
            Timer::Drain => state.volatile.taken = 0,
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let linger = Duration::from_millis(self.linger_ms.into());
        match timer {
            Timer::Linger => linger..linger + Duration::from_millis(1),
            Timer::Retry => spread(self.timeouts.retry_ms, 100),
            Timer::Drain => spread(self.timeouts.drain_ms, 100),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Volatile {
            queue, in_flight, ..
        } = &state.volatile;
        let batch = queue.iter().take(count(*in_flight));
        let batch_bytes: u64 = batch.map(|(_, value)| bytes(value)).sum();
        count(*in_flight) <= queue.len()
            && queue.len() <= self.queue_max
            && *in_flight <= self.items_max
            && batch_bytes <= u64::from(self.bytes_max)
            && state.volatile.taken <= self.room
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Append { call_id, .. } | Call::Read { call_id, .. }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Returned { call_id, .. } | Event::Read { call_id, .. } => {
                Some((*call_id, Answer::Reply(())))
            }
            Event::Refused { call_id, .. } => Some((*call_id, Answer::Refused)),
            Event::Queued { .. } | Event::Sent { .. } | Event::Appended { .. } => None,
        }
    }
}

fn bytes(value: &str) -> u64 {
    u64::try_from(value.len()).unwrap_or(u64::MAX)
}

fn count(number: u32) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

impl Batch {
    /// A node with the default settings: the first member is the server, and the others
    /// batch.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        let server = members.iter().next().unwrap_or(me);
        let mut batchers = members;
        batchers.remove(server);
        Self {
            me,
            server,
            batchers,
            items_max: ITEMS_MAX,
            bytes_max: BYTES_MAX,
            item_bytes_max: ITEM_BYTES_MAX,
            room: 4096,
            linger_ms: 1,
            queue_max: 4096,
            page_items_max: 1000,
            page_bytes_max: 32 << 10,
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// All timeouts by name, to list or to change them.
    pub fn timeouts_by_name(&mut self) -> Vec<Timeout<'_>> {
        let mut all = self.timeouts.by_name();
        all.push(Timeout {
            name: "linger_ms",
            about: "The time for which a batch that is not full waits for more items. Less \
                    sends smaller batches, each of which costs a flush. More adds to the \
                    latency of appends.",
            ms: &mut self.linger_ms,
        });
        all
    }

    /// Replies with a page of the log. The reply leaves only once its items are durable.
    fn read(
        &self,
        state: &State<Self>,
        call_id: CallId,
        first: u64,
        wanted: u32,
        out: &mut Outbox<Self>,
    ) {
        if self.me != self.server {
            let refusal = Refusal::NotHere;
            return out.emit(Event::Refused { call_id, refusal });
        }
        let log = &state.durable.log;
        let from = usize::try_from(first).unwrap_or(usize::MAX).min(log.len());
        let mut total = 0;
        let values = log
            .suffix(from)
            .take(count(wanted).min(self.page_items_max))
            .enumerate()
            .take_while(|(place, value)| {
                total += value.len();
                // The first item is returned whatever its size, or no reader would ever get past
                // it.
                *place == 0 || total <= self.page_bytes_max
            })
            .map(|(_, value)| value.clone())
            .collect();
        out.emit(Event::Read {
            call_id,
            first,
            values,
        });
    }

    /// Returns how many items at the front of the queue fit in the next batch, and their size in
    /// bytes.
    fn measure(&self, volatile: &Volatile) -> (u32, u64) {
        let mut items = 0;
        let mut total = 0;
        for (_, value) in volatile.queue.iter().take(count(self.items_max)) {
            let with = total + bytes(value);
            if with > u64::from(self.bytes_max) {
                break;
            }
            items += 1;
            total = with;
        }
        (items, total)
    }

    /// True if no further item fits the next batch.
    fn is_full(&self, volatile: &Volatile) -> bool {
        let (items, total) = self.measure(volatile);
        items >= self.items_max
            || total >= u64::from(self.bytes_max)
            || count(items) < volatile.queue.len()
    }

    /// Resends the batch in flight if there is one, and otherwise sends the next batch.
    fn send(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let volatile = &mut state.volatile;
        if volatile.queue.is_empty() {
            return;
        }
        // A batch in flight keeps its items, because the server knows them by their serials.
        if volatile.in_flight == 0 {
            volatile.in_flight = self.measure(volatile).0;
        }
        let batch = volatile.queue.iter().take(count(volatile.in_flight));
        let values: Vec<String> = batch.map(|(_, value)| value.clone()).collect();
        let total = values.iter().map(|value| bytes(value)).sum::<u64>();
        let first = volatile.first;
        out.emit(Event::Sent {
            first,
            items: volatile.in_flight,
            bytes: u32::try_from(total).unwrap_or(u32::MAX),
        });
        let incarnation = state.durable.incarnation;
        let items = Message::Items {
            incarnation,
            first,
            values,
        };
        out.send(self.server, items);
        out.cancel_timer(Timer::Linger);
        out.set_timer(Timer::Retry);
    }

    /// Handles a batch at the server, as in KIP-98: appends new items in order, and answers a
    /// repeated item with its recorded outcome.
    fn on_items(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (incarnation, first): (u64, u64),
        values: Vec<String>,
        out: &mut Outbox<Self>,
    ) {
        let State { durable, volatile } = state;
        if values.is_empty() || values.len() > count(self.items_max) {
            return; // No correct batcher sends this.
        }
        let known = durable.batchers.get(&from).cloned();
        let mut batcher = known.unwrap_or_default();
        // A restarted batcher numbers its items from 1 again, so its old record is dropped.
        if incarnation > batcher.incarnation {
            batcher = Batcher {
                incarnation,
                ..Batcher::default()
            };
        }
        let is_old = incarnation < batcher.incarnation || first < batcher.first;
        if is_old || first > batcher.next {
            return; // The batch is outdated, or would leave a gap in the batcher's items.
        }
        batcher.first = first;
        batcher.outcomes.retain(|serial, _| *serial >= first);
        let mut outcomes = Vec::new();
        for (serial, value) in (first..).zip(values) {
            let outcome = match batcher.outcomes.get(&serial) {
                Some(outcome) => *outcome,
                None if bytes(&value) > u64::from(self.item_bytes_max) => Outcome::TooLong,
                // The server is at capacity. Later items must wait too, to keep the order.
                None if volatile.taken >= self.room => break,
                None => {
                    let place = u64::try_from(durable.log.len()).unwrap_or(u64::MAX);
                    durable.log.push(value.clone());
                    volatile.taken += 1;
                    out.emit(Event::Appended { from, value, place });
                    out.set_timer(Timer::Drain);
                    Outcome::Appended(place)
                }
            };
            batcher.outcomes.insert(serial, outcome);
            batcher.next = batcher.next.max(serial.saturating_add(1));
            outcomes.push(outcome);
        }
        durable.batchers.insert(from, batcher);
        let taken = Message::Taken {
            incarnation,
            first,
            outcomes,
        };
        out.send(from, taken);
    }

    /// Handles the server's answer at a batcher: answers the client requests of the items that have
    /// an outcome.
    fn on_taken(
        &self,
        state: &mut State<Self>,
        (incarnation, first): (u64, u64),
        outcomes: &[Outcome],
        out: &mut Outbox<Self>,
    ) {
        let volatile = &mut state.volatile;
        let is_present = (incarnation, first) == (state.durable.incarnation, volatile.first);
        if !is_present || volatile.in_flight == 0 || outcomes.is_empty() {
            return; // The answer is stale or empty. The retry timer resends any current batch.
        }
        let sent = count(volatile.in_flight);
        for outcome in outcomes.iter().take(sent) {
            if let Some((call_id, _)) = volatile.queue.pop_front() {
                volatile.first += 1;
                let outcome = *outcome;
                out.emit(Event::Returned { call_id, outcome });
            }
        }
        volatile.in_flight = 0;
        out.cancel_timer(Timer::Retry);
        // If the server took the whole batch, send the next at once. Otherwise the server is at
        // capacity, so wait before sending the rest.
        if outcomes.len() >= sent {
            self.send(state, out);
        } else {
            out.set_timer(Timer::Linger);
        }
    }
}

impl Default for Batcher {
    fn default() -> Self {
        Self {
            incarnation: 0,
            first: 1,
            next: 1,
            outcomes: Map::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_linger_time_can_be_set_by_name() {
        let mut machine = Batch::new(NodeId(0), NodeSet::first(2));
        let timeouts = machine.timeouts_by_name();
        assert!(timeouts.iter().any(|timeout| timeout.name == "linger_ms"));
    }
}
