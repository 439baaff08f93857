//! The frame of a datagram that is not protected by keys. [`super::channel`] has the protected one.
//!
//! | bytes | content |
//! |---|---|
//! | 4 | `qrtm`, or `qrtp` if the payload is a part of a message |
//! | 2 | version: 1, 2 if the payload is compressed, 3 if it holds several messages |
//! | 8 | cluster |
//! | 4 | digest of the protocol, the members and the quorum sizes |
//! | 8 | sender |
//! | 8 | receiver |
//! | any | payload: a message in postcard, perhaps compressed; or several, each after its length (2 bytes) |
//! | 4 | CRC-32 of all before it |
//!
//! Numbers are little-endian. A frame has at most 1,200 bytes, which every path carries without IP
//! fragmentation (RFC 9000, §14). Longer messages travel in [`super::parts`]. The checksum detects accidents,
//! not attacks.

use std::borrow::Cow;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Identity;
use super::compress;
use super::datagram::{CHECKSUM_BYTES, take};
pub use super::datagram::{DATAGRAM_BYTES_MAX, FRAME_BYTES, Refusal};
use super::parts::{self, cut};
use quorate_machine::NodeId;

const MAGIC: [u8; 4] = *b"qrtm";
const MAGIC_OF_PARTS: [u8; 4] = *b"qrtp";
pub(super) const MAGIC_OF_HANDSHAKES: [u8; 4] = *b"qrth";
pub(super) const MAGIC_OF_SESSIONS: [u8; 4] = *b"qrts";
const VERSION: u16 = 1;
const COMPRESSED: u16 = 2;
const SEVERAL: u16 = 3;

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// A message, already expanded.
    Whole(Cow<'a, [u8]>),
    /// A part of a message.
    Part(&'a [u8]),
    /// Several messages.
    Several(Vec<&'a [u8]>),
}

/// The form of a frame's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Form {
    /// One encoded message.
    Whole,
    /// One message, compressed.
    Compressed,
    /// A part of a message.
    Part,
    /// Several messages, each after its length.
    Several,
}

impl Form {
    /// Reads a payload of this form.
    ///
    /// # Errors
    ///
    /// If it does not have this form.
    pub fn content(self, payload: &[u8]) -> Result<Content<'_>, Refusal> {
        Ok(match self {
            Self::Whole => Content::Whole(Cow::Borrowed(payload)),
            Self::Part => Content::Part(payload),
            Self::Several => Content::Several(split(payload)?),
            Self::Compressed => {
                let mut message = [0; compress::MESSAGE_BYTES_MAX];
                let length = compress::expand(payload, &mut message)?;
                Content::Whole(Cow::Owned(message[..length].to_vec()))
            }
        })
    }
}

/// Bytes of the length before each of several messages.
pub const LENGTH_BYTES: usize = 2;

/// Splits a payload into its messages.
fn split(mut payload: &[u8]) -> Result<Vec<&[u8]>, Refusal> {
    let mut messages = Vec::new();
    while !payload.is_empty() {
        let length = usize::from(u16::from_le_bytes(take::<LENGTH_BYTES>(&mut payload)?));
        let (message, rest) = payload.split_at_checked(length).ok_or(Refusal::TooShort)?;
        messages.push(message);
        payload = rest;
    }
    Ok(messages)
}

/// Encodes a message that fits one frame.
///
/// # Errors
///
/// If it does not fit.
pub fn pack<T: Serialize>(message: &T) -> Result<(Form, Vec<u8>), Unsendable> {
    let mut encoded = [0; compress::MESSAGE_BYTES_MAX];
    let encoded: &[u8] = postcard::to_slice(message, &mut encoded).map_err(unsendable)?;
    let mut room = [0; DATAGRAM_BYTES_MAX - FRAME_BYTES];
    match compress::shrink(encoded, &mut room) {
        Some(length) => Ok((Form::Compressed, room[..length].to_vec())),
        None if encoded.len() <= room.len() => Ok((Form::Whole, encoded.to_vec())),
        None => Err(Unsendable::TooLong),
    }
}

/// Encodes a message in parts, and returns the payload of each. No other message of this node has the same
/// `number`.
///
/// # Errors
///
/// If it is longer than [`parts::MESSAGE_BYTES_MAX`].
pub fn pack_parts<T: Serialize>(number: u64, message: &T) -> Result<Vec<Vec<u8>>, Unsendable> {
    let mut payload = std::vec![0; parts::MESSAGE_BYTES_MAX];
    let payload = postcard::to_slice(message, &mut payload).map_err(unsendable)?;
    Ok(cut(number, payload).collect())
}

/// The reason why a message was not sent. A machine that bounds its messages never causes either.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsendable {
    /// Longer than [`DATAGRAM_BYTES_MAX`], or in parts than [`parts::MESSAGE_BYTES_MAX`].
    TooLong,
    /// Its `Serialize` failed.
    Unencodable,
}

/// The codec of one node.
#[derive(Clone, Debug)]
pub struct Wire {
    cluster: u64,
    parameters_digest: u32,
    me: NodeId,
}

impl Wire {
    /// The codec of the node that `identity` names.
    pub fn new(identity: &Identity) -> Self {
        Self {
            cluster: identity.cluster,
            parameters_digest: identity.wire_digest(),
            me: identity.node,
        }
    }

    /// Makes a datagram with a message for `to`.
    ///
    /// # Errors
    ///
    /// If the message does not fit.
    pub fn seal<T: Serialize>(&self, to: NodeId, message: &T) -> Result<Vec<u8>, Unsendable> {
        let (form, payload) = pack(message)?;
        Ok(self.frame(form, to, &payload))
    }

    /// Makes a datagram with a payload for `to`.
    pub fn frame(&self, form: Form, to: NodeId, payload: &[u8]) -> Vec<u8> {
        let (magic, version) = match form {
            Form::Whole => (MAGIC, VERSION),
            Form::Compressed => (MAGIC, COMPRESSED),
            Form::Part => (MAGIC_OF_PARTS, VERSION),
            Form::Several => (MAGIC, SEVERAL),
        };
        let mut datagram = Vec::with_capacity(FRAME_BYTES + payload.len());
        datagram.extend(magic);
        datagram.extend(version.to_le_bytes());
        datagram.extend(self.cluster.to_le_bytes());
        datagram.extend(self.parameters_digest.to_le_bytes());
        datagram.extend(self.me.0.to_le_bytes());
        datagram.extend(to.0.to_le_bytes());
        datagram.extend_from_slice(payload);
        datagram.extend(crc32fast::hash(&datagram).to_le_bytes());
        datagram
    }

    /// Decodes any datagram into its claimed sender and its message. It never panics, and allocates in
    /// proportion to the datagram, as no message is recursive or has elements without bytes.
    ///
    /// # Errors
    ///
    /// The first reason to drop it, in the order of the frame's fields.
    pub fn open<T: Serialize + DeserializeOwned>(
        &self,
        datagram: &[u8],
    ) -> Result<(NodeId, T), Refusal> {
        match self.unframe(datagram)? {
            (from, Content::Whole(payload)) => Ok((from, decode(&payload)?)),
            (_, Content::Part(_) | Content::Several(_)) => Err(Refusal::WrongPart),
        }
    }

    /// Checks the frame of a datagram, and returns its claimed sender and its content.
    ///
    /// # Errors
    ///
    /// As [`Wire::open`].
    pub fn unframe<'a>(&self, datagram: &'a [u8]) -> Result<(NodeId, Content<'a>), Refusal> {
        if datagram.len() < FRAME_BYTES {
            return Err(Refusal::TooShort);
        }
        if datagram.len() > DATAGRAM_BYTES_MAX {
            return Err(Refusal::TooLong);
        }
        let (framed, checksum) = datagram
            .split_last_chunk::<CHECKSUM_BYTES>()
            .ok_or(Refusal::TooShort)?;
        let mut rest = framed;
        let magic = take(&mut rest)?;
        if is_protected(&magic) {
            return Err(Refusal::Protected);
        }
        if magic != MAGIC && magic != MAGIC_OF_PARTS {
            return Err(Refusal::WrongMagic);
        }
        // The version comes before the checksum, which another version may have elsewhere.
        let version = u16::from_le_bytes(take(&mut rest)?);
        let form = match (magic == MAGIC, version) {
            (true, VERSION) => Form::Whole,
            (true, COMPRESSED) => Form::Compressed,
            (true, SEVERAL) => Form::Several,
            (false, VERSION) => Form::Part,
            (true | false, _) => return Err(Refusal::WrongVersion),
        };
        if u32::from_le_bytes(*checksum) != crc32fast::hash(framed) {
            return Err(Refusal::Damaged);
        }
        if u64::from_le_bytes(take(&mut rest)?) != self.cluster {
            return Err(Refusal::WrongCluster);
        }
        if u32::from_le_bytes(take(&mut rest)?) != self.parameters_digest {
            return Err(Refusal::WrongParameters);
        }
        let sender = NodeId(u64::from_le_bytes(take(&mut rest)?));
        if u64::from_le_bytes(take(&mut rest)?) != self.me.0 {
            return Err(Refusal::NotForUs);
        }
        Ok((sender, form.content(rest)?))
    }
}

/// True if the datagram begins like a frame of this module.
pub(super) fn is_plain(datagram: &[u8]) -> bool {
    datagram.starts_with(&MAGIC) || datagram.starts_with(&MAGIC_OF_PARTS)
}

/// Decodes a message, and accepts its canonical encoding alone: nodes that agree on a message agree on its
/// bytes. postcard itself ignores trailing bytes and accepts numbers that are longer than needed.
pub(super) fn decode<T: Serialize + DeserializeOwned>(payload: &[u8]) -> Result<T, Refusal> {
    let (message, remainder) =
        postcard::take_from_bytes::<T>(payload).map_err(|_| Refusal::Undecodable)?;
    if !remainder.is_empty() {
        return Err(Refusal::Trailing);
    }
    let mut again = std::vec![0; payload.len()];
    match postcard::to_slice(&message, &mut again) {
        Ok(encoded) if *encoded == *payload => Ok(message),
        Ok(_) | Err(_) => Err(Refusal::NotCanonical),
    }
}

fn unsendable(error: postcard::Error) -> Unsendable {
    if error == postcard::Error::SerializeBufferFull {
        Unsendable::TooLong
    } else {
        Unsendable::Unencodable
    }
}

/// True if the datagram begins like one of a session or its handshake.
pub(super) fn is_protected(datagram: &[u8]) -> bool {
    datagram.starts_with(&MAGIC_OF_SESSIONS) || datagram.starts_with(&MAGIC_OF_HANDSHAKES)
}
