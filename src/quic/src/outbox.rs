//! The messages that wait to be sent to one peer. In a stream, each follows its length in four
//! little-endian bytes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;

pub(crate) const LENGTH_BYTES: usize = 4;
/// Further messages are lost.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// Short messages share a chunk up to this length. A longer message has a chunk of its own.
const SHARED_BYTES_MAX: usize = 4096;

/// A bounded queue of chunks, each of which holds whole messages. It outlives a session.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    chunks: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl Outbox {
    /// Queues a message, if there is room. `under_way` is the chunk that a session is sending.
    pub(crate) fn push(&mut self, message: &[u8], under_way: &[u8]) {
        let bytes = LENGTH_BYTES + message.len();
        if self.bytes + bytes > QUEUED_BYTES_MAX {
            return;
        }
        let length = u32::try_from(message.len()).expect("the transport has checked the length");
        let prefix = length.to_le_bytes();
        // A machine repeats an unanswered message after a fixed time, and would fill a slow link
        // with copies of a long one.
        let is_copy = |chunk: &[u8]| chunk.strip_prefix(&prefix) == Some(message);
        if bytes > SHARED_BYTES_MAX
            && (is_copy(under_way) || self.chunks.iter().any(|(_, chunk)| is_copy(chunk)))
        {
            return;
        }
        self.bytes += bytes;
        match self.chunks.back_mut() {
            Some((_, chunk)) if chunk.len() + bytes <= SHARED_BYTES_MAX => {
                chunk.extend(prefix);
                chunk.extend(message);
            }
            _ => {
                let chunk = [&prefix, message].concat();
                self.chunks.push_back((Instant::now(), chunk));
            }
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        let (_, chunk) = self.chunks.pop_front()?;
        self.bytes -= chunk.len();
        Some(chunk.into())
    }

    /// Drops the chunks that were begun more than `age` ago.
    pub(crate) fn expire(&mut self, age: Duration) {
        while let Some((queued_at, _)) = self.chunks.front()
            && queued_at.elapsed() > age
        {
            self.pop();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_is_dropped_only_while_an_equal_one_is_queued_or_under_way() {
        let mut outbox = Outbox::default();
        outbox.push(&[1; 5000], &[]);
        outbox.push(&[1; 5000], &[]);
        let under_way = outbox.pop().unwrap();
        outbox.push(&[1; 5000], &under_way);
        assert!(outbox.is_empty());
        outbox.push(&[2; 5000], &under_way);
        outbox.push(&[1; 5000], &[]);
        assert_eq!(outbox.chunks.len(), 2);
    }

    #[test]
    fn a_full_outbox_drops_messages_until_there_is_room() {
        let mut outbox = Outbox::default();
        for byte in 0..40 {
            outbox.push(&vec![byte; 1 << 20], &[]);
        }
        assert_eq!(outbox.chunks.len(), 31);
        outbox.pop();
        outbox.push(&vec![40; 1 << 20], &[]);
        assert_eq!(outbox.chunks.len(), 31);
    }
}
