//! Long messages between members, with flow control and retransmission.
//!
//! A message of a thousand [parts](super::parts) would overflow its receiver's socket, and hardly ever arrive
//! whole. So the sender sends a window of parts, and with the last asks which are missing. A message may still
//! be lost or repeated. Later messages wait behind it for a moment, because a heartbeat that overtakes an entry
//! makes Raft send that entry again.
//!
//! The header has the layout of a part's: the message's number (8 bytes), a round that the answer repeats, or 0
//! if none is wanted (2), the count of parts (2), the index (2), and 0 for a part or 1 for an answer (2). An answer
//! lists missing indices (2 each).
//!
//! The window is fixed, and there is no congestion control: on a slow link that it shares, this
//! traffic crowds out TCP connections.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::datagram::{Refusal, take};
use super::parts::{PART_BYTES_MAX, PART_HEADER_BYTES};
use super::wire::Form;

/// The length from which a message is sent this way, in bytes.
pub const BYTES_MIN: usize = 8 << 10;
/// The longest message, in bytes.
pub const BYTES_MAX: usize = 5 << 20;
/// The parts of one round. They fit the largest receive buffer that Linux grants by default.
const WINDOW: usize = 128;
/// The bytes that may wait for one member. Further messages are lost.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// The time after which an unanswered part is sent again.
const RESEND: Duration = Duration::from_millis(15);
/// The duration of a transfer from which short messages overtake it: a third of an election timeout.
const OVERTAKE: Duration = Duration::from_millis(50);
/// The silence after which all waiting messages are dropped.
const GIVE_UP: Duration = Duration::from_secs(1);
/// The time for which repetitions of a delivered message are dropped: a multiple of what it took, and at most.
/// Machines repeat after a fixed time, and would otherwise fill a slow link with copies.
const QUIET: (u32, Duration) = (8, Duration::from_secs(4));
/// The bytes at the end of a message in which its repetition may differ: Raft's commit index and round.
const TAIL_BYTES: usize = 20;

/// True if the payload of a part belongs to this module.
pub fn is_bulk(payload: &[u8]) -> bool {
    matches!(payload.get(14..PART_HEADER_BYTES), Some([0 | 1, 0]))
}

fn payload(number: u64, fields: [u16; 4], content: &[u8]) -> (Form, Vec<u8>) {
    let fields = fields.map(u16::to_le_bytes);
    (
        Form::Part,
        [&number.to_le_bytes(), fields.as_flattened(), content].concat(),
    )
}

/// A long message, and the datagrams that wait behind it.
#[derive(Debug)]
struct Outgoing {
    number: u64,
    bytes: Vec<u8>,
    behind: Vec<(Form, Vec<u8>)>,
}

/// The transfers to and from one member, one at a time in each direction.
#[derive(Debug, Default)]
pub struct Bulk {
    queue: VecDeque<Outgoing>,
    /// The last delivered messages, each with the end of its [`QUIET`] time.
    delivered: VecDeque<(Vec<u8>, Duration)>,
    round: u16,
    last_index: u16,
    started: Duration,
    answered: Duration,
    sent: Duration,
    /// The number and the count of parts of the incoming message.
    incoming: (u64, u16),
    parts: BTreeMap<u16, Vec<u8>>,
    received: Option<u64>,
    /// The payloads to send now.
    pub ready: Vec<(Form, Vec<u8>)>,
}

impl Bulk {
    /// Queues a long message under a new number. False if it is dropped, as a repetition or for lack of room.
    pub fn send(&mut self, now: Duration, number: u64, bytes: Vec<u8>) -> bool {
        let head = &bytes[..bytes.len().saturating_sub(TAIL_BYTES)];
        let mut queued = self.queue.iter().map(|it| &it.bytes);
        if QUEUED_BYTES_MAX < queued.clone().map(Vec::len).sum()
            || queued.any(|it| it.starts_with(head))
            || self.delivered.iter().any(|(it, _)| it.starts_with(head))
        {
            return false;
        }
        let behind = Vec::new();
        self.queue.push_back(Outgoing {
            number,
            bytes,
            behind,
        });
        if self.queue.len() == 1 {
            self.begin(now);
        }
        true
    }

    /// True if these short payloads now wait behind a long message.
    pub fn holds_back(&mut self, now: Duration, payloads: &[(Form, Vec<u8>)]) -> bool {
        let last = self
            .queue
            .back_mut()
            .filter(|last| now < self.started + OVERTAKE && last.behind.len() < WINDOW);
        last.map(|last| last.behind.extend_from_slice(payloads))
            .is_some()
    }

    /// The time at which [`Bulk::advance`] has something to do.
    pub fn wakes_at(&self) -> Option<Duration> {
        self.queue.front().map(|_| self.sent + RESEND)
    }

    /// Repeats, overtakes or gives up a transfer, if it is time.
    pub fn advance(&mut self, now: Duration) {
        self.delivered.retain(|(_, until)| now < *until);
        if self.started + OVERTAKE <= now {
            self.queue
                .iter_mut()
                .for_each(|it| self.ready.append(&mut it.behind));
        }
        if self.answered + GIVE_UP <= now {
            self.queue.clear();
        } else if self.sent + RESEND <= now {
            self.send_parts(now, [self.last_index].into_iter());
        }
    }

    fn begin(&mut self, now: Duration) {
        (self.started, self.answered, self.round) = (now, now, 1);
        self.send_parts(now, 0..u16::MAX);
    }

    fn send_parts(&mut self, now: Duration, indices: impl Iterator<Item = u16>) {
        let Some(Outgoing { number, bytes, .. }) = self.queue.front() else {
            return;
        };
        let chunks = || bytes.chunks(PART_BYTES_MAX);
        let count = u16::try_from(chunks().len()).unwrap_or(u16::MAX);
        let mut parts = indices
            .take(WINDOW)
            .filter_map(|index| Some((index, chunks().nth(index.into())?)))
            .peekable();
        while let Some((index, part)) = parts.next() {
            let round = parts.peek().map_or(self.round, |_| 0);
            self.ready
                .push(payload(*number, [round, count, index, 0], part));
            (self.last_index, self.sent) = (index, now);
        }
    }

    /// Takes a part or an answer. Returns the message that it completes.
    ///
    /// # Errors
    ///
    /// If no sender makes such a payload.
    pub fn receive(&mut self, now: Duration, mut bytes: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        let number = u64::from_le_bytes(take(&mut bytes)?);
        let mut field = || take(&mut bytes).map(u16::from_le_bytes);
        let (round, count, index, is_answer) = (field()?, field()?, field()?, field()? == 1);
        if is_answer {
            if round == self.round && self.queue.front().is_some_and(|it| it.number == number) {
                self.on_answer(now, bytes.as_chunks().0);
            }
            return Ok(None);
        }
        if count <= index || BYTES_MAX.div_ceil(PART_BYTES_MAX) < count.into() {
            return Err(Refusal::WrongPart);
        }
        let mut message = None;
        if self.received != Some(number) {
            if std::mem::replace(&mut self.incoming, (number, count)) != (number, count) {
                self.parts.clear();
            }
            self.parts.insert(index, bytes.into());
            if self.parts.len() == usize::from(count) {
                self.received = Some(number);
                let parts: Vec<_> = std::mem::take(&mut self.parts).into_values().collect();
                message = Some(parts.concat());
            }
        }
        if round != 0 {
            let missing = (0..count)
                .filter(|it| self.received != Some(number) && !self.parts.contains_key(it));
            let missing: Vec<u8> = missing.take(WINDOW).flat_map(u16::to_le_bytes).collect();
            self.ready.push(payload(number, [round, 0, 0, 1], &missing));
        }
        Ok(message)
    }

    fn on_answer(&mut self, now: Duration, missing: &[[u8; 2]]) {
        if missing.is_empty()
            && let Some(done) = self.queue.pop_front()
        {
            self.ready.extend(done.behind);
            let quiet = (now.saturating_sub(self.started) * QUIET.0).min(QUIET.1);
            self.delivered.push_front((done.bytes, now + quiet));
            self.delivered.truncate(8);
            return self.begin(now);
        }
        (self.answered, self.round) = (now, self.round.wrapping_add(1).max(1));
        self.send_parts(now, missing.iter().copied().map(u16::from_le_bytes));
    }
}
