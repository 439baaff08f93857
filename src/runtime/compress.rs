//! LZ4 compression of messages that are long and get shorter by it.
//!
//! The frame says whether its payload is compressed ([`super::wire`]). LZ4 expands by up to 255, so a
//! datagram could become 300 kB: expansion stops at [`MESSAGE_BYTES_MAX`] bytes, the size of its buffer.

use super::datagram::Refusal;

/// The longest message that is compressed, in bytes before compression.
pub const MESSAGE_BYTES_MAX: usize = 4096;
/// The longest message that is always sent uncompressed, in bytes.
pub const PLAIN_BYTES_MAX: usize = 256;

/// Compresses a message into `room`. Returns the compressed length, or none if the message is short, does not
/// shrink, or does not fit.
pub fn shrink(message: &[u8], room: &mut [u8]) -> Option<usize> {
    if message.len() <= PLAIN_BYTES_MAX {
        return None;
    }
    let mut block = [0; lz4_flex::block::get_maximum_output_size(MESSAGE_BYTES_MAX)];
    let length = lz4_flex::block::compress_into(message, &mut block).ok()?;
    if length >= message.len() {
        return None;
    }
    room.get_mut(..length)?.copy_from_slice(&block[..length]);
    Some(length)
}

/// Expands any block, and returns the length of the message.
///
/// # Errors
///
/// [`Refusal::TooLong`] if it exceeds the buffer, [`Refusal::Undecodable`] if it is not an LZ4 block, and
/// [`Refusal::NotCanonical`] if the message is so short that its sender would not have compressed it.
pub fn expand(block: &[u8], message: &mut [u8; MESSAGE_BYTES_MAX]) -> Result<usize, Refusal> {
    match lz4_flex::block::decompress_into(block, message) {
        Ok(length) if length <= PLAIN_BYTES_MAX => Err(Refusal::NotCanonical),
        Ok(length) => Ok(length),
        Err(lz4_flex::block::DecompressError::OutputTooSmall { .. }) => Err(Refusal::TooLong),
        Err(_) => Err(Refusal::Undecodable),
    }
}
