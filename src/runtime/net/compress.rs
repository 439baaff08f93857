//! LZ4 compression of medium-sized messages, so that more of them fit in one datagram.
//!
//! LZ4 data can expand by a factor of up to 255, so one datagram could become 300 kB. Decompression
//! therefore stops at [`MESSAGE_BYTES_MAX`].

use lz4_flex::block::{self, DecompressError};

use super::refusal::Refusal;

/// The longest message that is compressed, in bytes before compression.
const MESSAGE_BYTES_MAX: usize = 4096;
/// The length up to which a message is never compressed, in bytes.
const PLAIN_BYTES_MAX: usize = 256;

/// Compresses a message. Returns `None` if the message is too short or too long, or does not
/// shrink.
pub(super) fn shrink(message: &[u8]) -> Option<Vec<u8>> {
    if message.len() <= PLAIN_BYTES_MAX || MESSAGE_BYTES_MAX < message.len() {
        return None;
    }
    let mut block = [0; block::get_maximum_output_size(MESSAGE_BYTES_MAX)];
    let length = block::compress_into(message, &mut block).ok()?;
    (length < message.len()).then(|| block[..length].to_vec())
}

/// Decompresses a block. Refuses a block that is invalid, or whose message is too short or too long
/// for [`shrink`] to have compressed it.
pub(super) fn expand(block: &[u8]) -> Result<Vec<u8>, Refusal> {
    let mut message = [0; MESSAGE_BYTES_MAX];
    match block::decompress_into(block, &mut message) {
        Ok(length) if length <= PLAIN_BYTES_MAX => Err(Refusal::NotCanonical),
        Ok(length) => Ok(message[..length].to_vec()),
        Err(DecompressError::OutputTooSmall { .. }) => Err(Refusal::TooLong),
        Err(_) => Err(Refusal::Undecodable),
    }
}
