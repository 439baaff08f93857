//! The limits on the clients of one member: their number, and the memory of their buffers.
//!
//! `buffer_bytes` is divided into three parts. Half of it is set aside for the connections' own
//! buffers, so that short commands are served whatever other connections hold. That half bounds
//! the number of connections. All connections share a quarter for long requests, and a quarter for
//! unread replies.

use super::ConfigurationError;

/// The size of the requests that a connection may always hold, and also of its unread replies and
/// of one read from its socket, in bytes.
pub(crate) const OWN_BYTES: usize = 16 << 10;
/// The part of `buffer_bytes` that is set aside for each connection.
const CONNECTION_BYTES: usize = 3 * OWN_BYTES;
/// The default of `connections_max`, which is also that of Redis.
const CONNECTIONS_DEFAULT: usize = 10_000;
/// The default of `buffer_bytes`.
const BUFFER_BYTES_DEFAULT: usize = 1 << 30;
/// The least `buffer_bytes`. A quarter of it holds the longest transaction and one more command.
const BUFFER_BYTES_MIN: usize = 32 << 20;

/// The validated settings `connections_max` and `buffer_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The number of clients, if the process has enough file descriptors.
    pub(crate) connections_max: usize,
    /// True if the settings give that number, and false if it is a default.
    pub(crate) is_chosen: bool,
    /// The size of each of the two shared parts, in bytes.
    pub(crate) shared_bytes: usize,
}

impl ConnectionLimits {
    pub(super) fn new(
        connections_max: Option<usize>,
        buffer_bytes: Option<usize>,
    ) -> Result<Self, ConfigurationError> {
        let buffer_bytes = buffer_bytes.unwrap_or(BUFFER_BYTES_DEFAULT);
        let needed = connections_max
            .unwrap_or(0)
            .saturating_mul(2 * CONNECTION_BYTES)
            .max(BUFFER_BYTES_MIN);
        if connections_max == Some(0) {
            return Err(ConfigurationError::NoConnections);
        } else if buffer_bytes < needed {
            return Err(ConfigurationError::BuffersTooSmall {
                buffer_bytes,
                needed,
            });
        }
        let fitting = buffer_bytes / 2 / CONNECTION_BYTES;
        Ok(Self {
            connections_max: connections_max.unwrap_or(CONNECTIONS_DEFAULT.min(fitting)),
            is_chosen: connections_max.is_some(),
            shared_bytes: buffer_bytes / 4,
        })
    }
}
