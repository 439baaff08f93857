//! The encoding of messages, and the frame of a plain datagram.

use std::ops::RangeInclusive;

use bytes::Bytes;
use postcard::ser_flavors::Size;
use quorate_machine::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::compress;
use super::refusal::Refusal;
use crate::Identity;

/// The maximum length of an encoded message, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 5 << 20;
/// The maximum length of a datagram, in bytes. Every path that QUIC can use carries datagrams of
/// this length (RFC 9000, §14).
pub const DATAGRAM_BYTES_MAX: usize = 1200;
/// The overhead of a plain datagram, in bytes: its header and its checksum.
pub const FRAME_BYTES: usize = 34 + CHECKSUM_BYTES;
/// The longest payload of a plain datagram, in bytes. A message with a longer one is *long*.
pub(super) const PAYLOAD_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - FRAME_BYTES;
/// The size of the length prefix of each message in a payload with [several](Form::Several)
/// messages, in bytes.
pub(super) const LENGTH_BYTES: usize = 2;

const CHECKSUM_BYTES: usize = 4;
/// The bytes with which the datagrams of every version of quorate begin, except QUIC packets.
pub(super) const PREFIX: [u8; 3] = *b"qrt";
const MAGIC: [u8; 4] = *b"qrtm";
const VERSION: u8 = 4;

/// The encoding of a datagram's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Form {
    /// One message, in postcard.
    Whole = 1,
    /// One message, encoded with postcard and then compressed with LZ4.
    Compressed = 2,
    /// Several uncompressed messages, each preceded by its length in two bytes.
    Several = 3,
}

impl Form {
    pub(super) fn from_byte(byte: u8) -> Result<Self, Refusal> {
        let forms = [Self::Whole, Self::Compressed, Self::Several];
        let form = forms.into_iter().find(|form| *form as u8 == byte);
        form.ok_or(Refusal::WrongVersion)
    }

    /// Splits a payload of this form into the encodings of its messages.
    pub(super) fn unpack(self, payload: Bytes) -> Result<Vec<Bytes>, Refusal> {
        match self {
            Self::Whole => Ok(vec![payload]),
            Self::Compressed => Ok(vec![compress::expand(&payload)?.into()]),
            Self::Several if payload.is_empty() => Err(Refusal::Undecodable),
            Self::Several => {
                let mut messages = Vec::new();
                let mut rest = &payload[..];
                while !rest.is_empty() {
                    let length = usize::from(u16::from_le_bytes(take(&mut rest)?));
                    let message = rest.split_off(..length).ok_or(Refusal::TooShort)?;
                    messages.push(payload.slice_ref(message));
                }
                Ok(messages)
            }
        }
    }
}

/// The reason why a message could not be sent. Neither error occurs if a machine keeps its messages
/// serializable and bounded in size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsendable {
    /// The encoding is longer than [`MESSAGE_BYTES_MAX`].
    #[error("the message is too long")]
    TooLong,
    /// The message's implementation of `Serialize` failed.
    #[error("the message has no encoding")]
    Unencodable,
}

/// Encodes a message as a payload, which is compressed if that makes it shorter.
///
/// # Errors
///
/// If the encoding fails, or is longer than [`MESSAGE_BYTES_MAX`].
pub fn pack<T: Serialize>(message: &T) -> Result<(Form, Vec<u8>), Unsendable> {
    let length = postcard::serialize_with_flavor(message, Size::default());
    let length = length.map_err(|_| Unsendable::Unencodable)?;
    if MESSAGE_BYTES_MAX < length {
        return Err(Unsendable::TooLong);
    }
    let mut encoded = vec![0; length];
    postcard::to_slice(message, &mut encoded).map_err(|_| Unsendable::Unencodable)?;
    match compress::shrink(&encoded) {
        Some(block) => Ok((Form::Compressed, block)),
        None => Ok((Form::Whole, encoded)),
    }
}

/// Decodes a message, and accepts only its canonical encoding, so that nodes that agree on a
/// message agree on its bytes. postcard itself ignores trailing bytes, and accepts padded numbers.
///
/// # Errors
///
/// If the bytes are not the canonical encoding of a message.
pub fn decode<T: Serialize + DeserializeOwned>(payload: &[u8]) -> Result<T, Refusal> {
    let (message, remainder) =
        postcard::take_from_bytes::<T>(payload).map_err(|_| Refusal::Undecodable)?;
    if !remainder.is_empty() {
        return Err(Refusal::Trailing);
    }
    let mut again = vec![0; payload.len()];
    match postcard::to_slice(&message, &mut again) {
        Ok(encoded) if *encoded == *payload => Ok(message),
        Ok(_) | Err(_) => Err(Refusal::NotCanonical),
    }
}

/// True if the datagram begins like a plain one, and so is not a packet of a session.
pub fn is_plain(datagram: &[u8]) -> bool {
    datagram.starts_with(&PREFIX)
}

/// Encodes and decodes the plain datagrams of one node. A plain datagram is one that is sent
/// outside a QUIC session, without encryption.
///
/// | bytes | content |
/// |---|---|
/// | 4 | `qrtm` |
/// | 1 | the version of the format: 4 |
/// | 1 | the [`Form`] of the payload |
/// | 8 | the cluster |
/// | 4 | the digest of the protocol and its parameters, XOR the sender's oldest revision |
/// | 8 | the sender |
/// | 8 | the receiver |
/// | up to 1,162 | the payload |
/// | 4 | the CRC-32 of all bytes before it |
///
/// Numbers are little-endian. The checksum detects accidents, not attacks.
#[derive(Clone, Debug)]
pub struct Wire {
    cluster: u64,
    parameters_digest: u32,
    revisions: RangeInclusive<u32>,
    me: NodeId,
}

impl Wire {
    /// The codec of the node that `identity` names.
    pub fn new(identity: &Identity) -> Self {
        Self {
            cluster: identity.cluster,
            parameters_digest: identity.parameters_digest,
            revisions: identity.revisions.clone(),
            me: identity.node,
        }
    }

    /// Makes a datagram with a payload for `to`.
    pub fn frame(&self, form: Form, to: NodeId, payload: &[u8]) -> Vec<u8> {
        let mut datagram = Vec::with_capacity(FRAME_BYTES + payload.len());
        datagram.extend(MAGIC);
        datagram.extend([VERSION, form as u8]);
        datagram.extend(self.cluster.to_le_bytes());
        datagram.extend((self.parameters_digest ^ self.revisions.start()).to_le_bytes());
        datagram.extend(self.me.0.to_le_bytes());
        datagram.extend(to.0.to_le_bytes());
        datagram.extend_from_slice(payload);
        datagram.extend(crc32fast::hash(&datagram).to_le_bytes());
        datagram
    }

    /// Checks the frame of a datagram. Returns its claimed sender and the encodings of its
    /// messages. No input makes this panic.
    ///
    /// # Errors
    ///
    /// The first reason to drop the datagram, in the order of the frame's fields.
    pub fn unframe(&self, datagram: &[u8]) -> Result<(NodeId, Vec<Bytes>), Refusal> {
        if datagram.len() < FRAME_BYTES {
            return Err(Refusal::TooShort);
        }
        if datagram.len() > DATAGRAM_BYTES_MAX {
            return Err(Refusal::TooLong);
        }
        let (framed, checksum) = datagram
            .split_last_chunk::<CHECKSUM_BYTES>()
            .ok_or(Refusal::TooShort)?;
        if !is_plain(framed) {
            return Err(Refusal::WrongMagic);
        }
        // The version is checked before the checksum, because another version of the format may put
        // the checksum elsewhere.
        check_version(framed)?;
        let mut rest = framed;
        let [.., form] = take::<6>(&mut rest)?;
        let form = Form::from_byte(form)?;
        if u32::from_le_bytes(*checksum) != crc32fast::hash(framed) {
            return Err(Refusal::Damaged);
        }
        if u64::from_le_bytes(take(&mut rest)?) != self.cluster {
            return Err(Refusal::WrongCluster);
        }
        let revision = u32::from_le_bytes(take(&mut rest)?) ^ self.parameters_digest;
        if !self.revisions.contains(&revision) {
            return Err(Refusal::WrongParameters);
        }
        let sender = NodeId(u64::from_le_bytes(take(&mut rest)?));
        if u64::from_le_bytes(take(&mut rest)?) != self.me.0 {
            return Err(Refusal::NotForUs);
        }
        Ok((sender, form.unpack(Bytes::copy_from_slice(rest))?))
    }
}

/// Refuses a datagram that begins with [`PREFIX`], unless it has this version's format.
pub(super) fn check_version(datagram: &[u8]) -> Result<(), Refusal> {
    let is_current = datagram.starts_with(&MAGIC) && datagram.get(MAGIC.len()) == Some(&VERSION);
    is_current.then_some(()).ok_or(Refusal::WrongVersion)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], Refusal> {
    let (chunk, rest) = bytes.split_first_chunk().ok_or(Refusal::TooShort)?;
    *bytes = rest;
    Ok(*chunk)
}
