//! Plain datagrams with one message each, for tests that play a member without a transport.

use quorate_machine::NodeId;
use quorate_runtime::net::{self, DATAGRAM_BYTES_MAX, Refusal, Unsendable, Wire};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) trait Plain {
    /// Makes a datagram with a message for `to`, if the message fits in one.
    fn seal<T: Serialize>(&self, to: NodeId, message: &T) -> Result<Vec<u8>, Unsendable>;

    /// Decodes a datagram into its claimed sender and its first message.
    fn open<T: Serialize + DeserializeOwned>(&self, bytes: &[u8]) -> Result<(NodeId, T), Refusal>;
}

impl Plain for Wire {
    fn seal<T: Serialize>(&self, to: NodeId, message: &T) -> Result<Vec<u8>, Unsendable> {
        let (form, payload) = net::pack(message)?;
        let datagram = self.frame(form, to, &payload);
        let fits = datagram.len() <= DATAGRAM_BYTES_MAX;
        fits.then_some(datagram).ok_or(Unsendable::TooLong)
    }

    fn open<T: Serialize + DeserializeOwned>(&self, bytes: &[u8]) -> Result<(NodeId, T), Refusal> {
        let (from, messages) = self.unframe(bytes)?;
        Ok((from, net::decode(&messages[0])?))
    }
}
