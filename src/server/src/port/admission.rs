//! Admission control, which bounds the work that all connections give the node.
//!
//! A protocol that is given more than it can do has long queues. Its timers then take a slow answer
//! for a lost one, and the retries add to the load. So the excess waits here, where it costs
//! nothing, and is refused if it has waited too long.
//!
//! Each *request*, that is, each command or batch in flight, takes a part of a budget of bytes: its
//! own size, or that of recent replies, or one part of the *window*, whichever is most. As in TCP
//! Vegas, the window grows until the latency shows a queue, or the protocol refuses a request.

use std::cell::RefCell;
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::sleep_until;

/// The limit on the bytes in flight.
const BYTES_MAX: usize = 8 << 20;
/// The bounds of the window, in requests.
const WINDOW_MIN: usize = 32;
const WINDOW_MAX: usize = 1024;
/// The latency that queues may add, besides doubling that of an idle cluster. It is short,
/// because some protocols take longer for each request the more they have in flight.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(8);
/// The least time for which a request that the protocol refuses keeps its ticket. Clients that try
/// again at once would otherwise take the processors from the requests that it has accepted.
const REFUSAL_TIME: Duration = Duration::from_millis(10);

pub(super) struct Admission {
    bytes: Semaphore,
    /// Requests pass this in their order, so that each is sized by what is known when its turn
    /// comes.
    turn: Mutex<()>,
    window: RefCell<Window>,
}

/// The right to have one request in flight.
pub(super) struct Ticket<'a> {
    admission: &'a Admission,
    began: Instant,
    _bytes: SemaphorePermit<'a>,
}

impl Admission {
    pub(super) fn new() -> Self {
        Self {
            bytes: Semaphore::new(BYTES_MAX),
            turn: Mutex::new(()),
            window: RefCell::new(Window::new()),
        }
    }

    /// Waits until there is room for a request of this size.
    pub(super) async fn admit(&self, bytes: usize) -> Ticket<'_> {
        let _turn = self.turn.lock().await;
        let cost = self.window.borrow().cost(bytes);
        if self.bytes.available_permits() < cost {
            self.window.borrow_mut().round.was_full = true;
        }
        let cost = u32::try_from(cost).expect("no cost exceeds the budget");
        let permit = self.bytes.acquire_many(cost).await;
        Ticket {
            admission: self,
            began: Instant::now(),
            _bytes: permit.expect("the semaphore is never closed"),
        }
    }
}

impl Ticket<'_> {
    /// Ends the request, whose replies take this much memory.
    pub(super) fn finish(self, reply_bytes: usize) {
        let mut window = self.admission.window.borrow_mut();
        window.record(self.began..Instant::now(), reply_bytes);
    }

    /// Ends a request that the protocol has refused.
    pub(super) async fn refuse(self) {
        sleep_until((self.began + REFUSAL_TIME).into()).await;
        self.admission.window.borrow_mut().round.has_refusal = true;
        self.finish(0);
    }
}

struct Window {
    requests: usize,
    /// The mean latency without a queue.
    base_latency: Duration,
    /// The size of the longest reply, which fades with each later one.
    reply_bytes: usize,
    changed_at: Instant,
    round: Round,
}

/// The requests that have begun and ended since the window last changed.
#[derive(Default)]
struct Round {
    requests: u32,
    latencies: Duration,
    /// True if a request had to wait for room.
    was_full: bool,
    has_refusal: bool,
}

impl Window {
    fn new() -> Self {
        Self {
            requests: WINDOW_MIN,
            base_latency: Duration::ZERO,
            reply_bytes: 0,
            changed_at: Instant::now(),
            round: Round::default(),
        }
    }

    fn cost(&self, bytes: usize) -> usize {
        let least = (BYTES_MAX / self.requests).max(self.reply_bytes);
        bytes.max(least).min(BYTES_MAX)
    }

    fn record(&mut self, time: Range<Instant>, reply_bytes: usize) {
        self.reply_bytes = reply_bytes.max(self.reply_bytes - self.reply_bytes / 16);
        // The latency of an earlier request is that of another window.
        if time.start < self.changed_at {
            return;
        }
        self.round.requests += 1;
        self.round.latencies += time.end - time.start;
        if (self.round.requests as usize) < self.requests {
            return;
        }
        let round = std::mem::take(&mut self.round);
        let mean = round.latencies / round.requests;
        // The smallest window has no queue by definition, so a slower disk or link is learned
        // there.
        if self.requests == WINDOW_MIN || mean < self.base_latency {
            self.base_latency = mean;
        }
        let requests = if round.has_refusal || mean > 2 * self.base_latency + QUEUE_DELAY_MAX {
            self.requests / 2
        } else if round.was_full {
            self.requests * 2
        } else {
            self.requests - self.requests / 16
        };
        self.requests = requests.clamp(WINDOW_MIN, WINDOW_MAX);
        self.changed_at = time.end;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The window after each of 50,000 requests, of which more always wait. The cluster has this
    /// latency when idle, and takes `each` more for every request in flight.
    fn windows(window: &mut Window, idle_ms: u64, each: Duration) -> Vec<usize> {
        let mut now = window.changed_at;
        let mut in_flight = BTreeSet::new();
        let finish_one = |number| {
            while in_flight.len() < window.requests {
                let count = u32::try_from(in_flight.len()).unwrap();
                let latency = Duration::from_millis(idle_ms) + each * count;
                in_flight.insert((now + latency, now, number, count));
            }
            window.round.was_full = true;
            let (end, start, ..) = in_flight.pop_first().unwrap();
            now = end;
            window.record(start..end, 0);
            window.requests
        };
        (0..50_000).map(finish_one).collect()
    }

    #[test]
    fn the_window_stays_small_where_requests_queue() {
        let windows = windows(&mut Window::new(), 1, Duration::from_millis(1));
        assert!(windows.into_iter().max() <= Some(4 * WINDOW_MIN));
    }

    #[test]
    fn the_window_opens_on_a_slow_link_also_after_a_fast_one() {
        let mut window = Window::new();
        for idle_ms in [300, 1, 300] {
            let windows = windows(&mut window, idle_ms, Duration::from_micros(5));
            let least = windows[20_000..].iter().min();
            assert_eq!(least, Some(&WINDOW_MAX), "{idle_ms} ms");
        }
    }

    #[test]
    fn a_long_reply_raises_the_cost_of_the_next_requests_only() {
        let mut window = Window::new();
        let now = Instant::now();
        window.record(now..now, 2 << 20);
        assert_eq!(window.cost(10), 2 << 20);
        (0..100).for_each(|_| window.record(now..now, 10));
        assert_eq!(window.cost(10), BYTES_MAX / WINDOW_MIN);
        assert_eq!(window.cost(usize::MAX), BYTES_MAX);
    }
}
