//! Messages longer than a datagram, sent in parts.
//!
//! Each part has a datagram of its own, which may be lost, repeated or reordered. A message with a missing
//! part is lost, as any message may be. Nothing is retransmitted here: machines retry what they need.
//! Members send each other messages of more than a few parts in [`super::bulk`].
//!
//! | part, bytes | content |
//! |---|---|
//! | 8 | number of the message, used once by its sender |
//! | 4 | CRC-32 of the whole message |
//! | 2 | index of the part, from 0 |
//! | 2 | count of parts, at least 2 |
//! | any | the part: of full length, but for the last |
//!
//! Memory is bounded: [`MEMBER_MESSAGES_MAX`] incomplete messages of each member,
//! each of at most [`MESSAGE_BYTES_MAX`]. The oldest is evicted first. Only parts
//! that arrived take memory, whatever count they claim.

use std::collections::BTreeMap;

use super::datagram::{DATAGRAM_BYTES_MAX, FRAME_BYTES, Refusal, take};
use quorate_machine::NodeId;

/// The longest message in parts, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Bytes of a part's header.
pub const PART_HEADER_BYTES: usize = 16;
/// The longest part without its header, in bytes.
pub const PART_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - FRAME_BYTES - PART_HEADER_BYTES;
/// Incomplete messages kept of one member.
pub const MEMBER_MESSAGES_MAX: usize = 8;

/// Splits a message into the payloads of its parts.
pub fn cut(number: u64, message: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let checksum = crc32fast::hash(message);
    let parts = message.chunks(PART_BYTES_MAX);
    let count = u16::try_from(parts.len()).unwrap_or(u16::MAX);
    (0..count).zip(parts).map(move |(index, part)| {
        let mut payload = Vec::with_capacity(PART_HEADER_BYTES + part.len());
        payload.extend(number.to_le_bytes());
        payload.extend(checksum.to_le_bytes());
        payload.extend(index.to_le_bytes());
        payload.extend(count.to_le_bytes());
        payload.extend_from_slice(part);
        payload
    })
}

/// A decoded part.
struct Part<'a> {
    number: u64,
    checksum: u32,
    index: u16,
    count: u16,
    bytes: &'a [u8],
}

impl<'a> Part<'a> {
    /// Decodes a payload, and accepts only what [`cut`] makes.
    fn read(payload: &'a [u8]) -> Result<Self, Refusal> {
        let mut bytes = payload;
        let invalid = |_| Refusal::WrongPart;
        let part = Self {
            number: u64::from_le_bytes(take(&mut bytes).map_err(invalid)?),
            checksum: u32::from_le_bytes(take(&mut bytes).map_err(invalid)?),
            index: u16::from_le_bytes(take(&mut bytes).map_err(invalid)?),
            count: u16::from_le_bytes(take(&mut bytes).map_err(invalid)?),
            bytes,
        };
        let is_last = part.index.checked_add(1) == Some(part.count);
        let is_full = bytes.len() == PART_BYTES_MAX;
        let length = usize::from(part.count).saturating_sub(1) * PART_BYTES_MAX;
        let possible = 2 <= part.count
            && part.index < part.count
            && length < MESSAGE_BYTES_MAX
            && !bytes.is_empty()
            && (is_full || is_last)
            && (!is_last || length + bytes.len() <= MESSAGE_BYTES_MAX);
        possible.then_some(part).ok_or(Refusal::WrongPart)
    }
}

/// A message with missing parts.
#[derive(Debug)]
struct Incomplete {
    started: u64,
    checksum: u32,
    count: u16,
    parts: BTreeMap<u16, Vec<u8>>,
}

/// The incomplete messages.
#[derive(Debug, Default)]
pub struct Joiner {
    clock: u64,
    members: BTreeMap<(NodeId, u64), Incomplete>,
}

impl Joiner {
    /// Adds a part. Returns the message if it is complete.
    ///
    /// # Errors
    ///
    /// If the payload is not a part, or conflicts with another part of the message.
    pub fn join(&mut self, from: NodeId, payload: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        let part = Part::read(payload)?;
        let key = (from, part.number);
        self.make_room(key);
        self.clock += 1;
        let started = self.clock;
        let message = self.members.entry(key).or_insert_with(|| Incomplete {
            started,
            checksum: part.checksum,
            count: part.count,
            parts: BTreeMap::new(),
        });
        if (message.checksum, message.count) != (part.checksum, part.count) {
            return Err(Refusal::WrongPart);
        }
        let bytes = part.bytes;
        (message.parts.entry(part.index)).or_insert_with(|| bytes.to_vec());
        if message.parts.len() < usize::from(message.count) {
            return Ok(None);
        }
        let Some(whole) = self.members.remove(&key) else {
            return Ok(None);
        };
        let bytes: Vec<u8> = whole.parts.into_values().flatten().collect();
        if crc32fast::hash(&bytes) != whole.checksum {
            return Err(Refusal::WrongPart);
        }
        Ok(Some(bytes))
    }

    /// Drops the incomplete messages of all members but these.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.members.retain(|(node, _), _| is_kept(*node));
    }

    /// Count of incomplete messages.
    pub fn waiting(&self) -> usize {
        self.members.len()
    }

    /// Evicts the oldest incomplete message if there is no room for a new one.
    fn make_room(&mut self, key: (NodeId, u64)) {
        let incomplete = &mut self.members;
        let (sender, _) = key;
        let range = (sender, 0)..=(sender, u64::MAX);
        if incomplete.contains_key(&key)
            || incomplete.range(range.clone()).count() < MEMBER_MESSAGES_MAX
        {
            return;
        }
        let oldest = incomplete
            .range(range)
            .min_by_key(|(_, message)| message.started);
        if let Some(oldest) = oldest.map(|(key, _)| *key) {
            incomplete.remove(&oldest);
        }
    }
}
