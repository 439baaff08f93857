//! A second state machine on a node's thread and links, such as the server's list of members.

use std::time::Duration;

use quorate_machine::{Machine, NodeId, State};

/// The start of a companion's message. No encoded message of a protocol begins like this.
pub(crate) const PREFIX: &[u8] = b"\xff\xffquorate companion\xff\xff";

/// See [`Handle::accompany`](crate::Handle::accompany).
pub(crate) type Companion<M> = Box<dyn FnMut(Turn<'_, M>) -> Result<Duration, String> + Send>;

/// The end of a turn of the event loop, as a [companion](crate::Handle::accompany) sees it.
pub struct Turn<'a, M: Machine> {
    /// The time of the node's clock.
    pub now: Duration,
    /// The state of the node's machine. Its durable part is on the disk.
    pub state: &'a State<M>,
    /// The machine's events in this turn.
    pub events: &'a [M::Event],
    /// The messages from the companions of other nodes. None is from a node that was rolled back.
    pub received: Vec<(NodeId, Vec<u8>)>,
    /// Sends a message to the companion of another node. It may be lost.
    pub send: &'a mut dyn FnMut(NodeId, &[u8]),
    /// Gives the machine a `Call` in the next turn.
    pub call: &'a mut dyn FnMut(M::Call),
}
