//! The network between members: messages over one UDP socket.
//!
//! A [`Transport`] sends and receives the messages of a machine, which may be lost, repeated or
//! reordered, as the checker assumes. It has two ways to carry them.
//!
//! - A **session** is a QUIC connection (RFC 9000) between two members. It encrypts, and it
//!   controls congestion (Cubic, RFC 9438). Short messages travel as unreliable datagrams
//!   (RFC 9221), and each long one on a stream of its own.
//! - A **plain datagram** consists of a header, short messages and a checksum: see [`Wire`].
//!
//! A transport [with keys](Transport::with_keys) uses sessions only, and members authenticate each
//! other in the handshake (TLS 1.3 with raw public keys, RFC 7250). A transport without keys is for
//! trusted networks. It sends plain datagrams, unless a message is too long for one datagram or the
//! transport has a [`Roster`], which checks the other members' journals. In those cases it opens a
//! session with a publicly known key, which gives no security.
//!
//! # Addresses
//!
//! Whoever proves a member's key is that member, from any address and port. An address only says
//! where to call, so two members stay connected as long as either knows where the other is. Only a
//! member can begin a handshake: a stranger's packet costs little, and leaves no state.
//!
//! # Versions
//!
//! A handshake picks the latest of the [`WIRE_VERSIONS`] and of the protocol's
//! [revisions](crate::Identity::revisions) that both sides speak. If there is none, both count
//! [`Refusal::WrongVersion`]. A message of a later revision is withheld: see [`Class::revision`].
//! A plain datagram names its sender's oldest revision. A receiver that does not speak that one
//! counts [`Refusal::WrongParameters`], and hears the sender only once they have a session.
//!
//! # Order
//!
//! Machines tolerate any order of messages, but reordering makes them slower: a heartbeat that
//! overtakes an entry makes Raft send that entry again. So long messages are delivered in the order
//! in which they were sent, and short messages queue behind a long one that is in flight. To keep a
//! slow link from looking like a dead leader, a session repeats the last delivered heartbeat,
//! bypassing that queue. The order holds only within a session, so messages may overtake each other
//! while a session is opened or replaced.
//!
//! # Limits
//!
//! - A message has at most [`MESSAGE_BYTES_MAX`] bytes. One session queues at most 32 MiB, and
//!   drops further messages.
//! - At most 1 MiB of short messages wait for congestion control. Beyond that, the oldest are
//!   dropped, and no counter records the loss.
//! - Datagrams have at most [`DATAGRAM_BYTES_MAX`] bytes and are never fragmented, so each path
//!   needs an MTU of 1,228 bytes (with IPv6, 1,248). The transport makes no use of a larger MTU.
//! - A session needs packets in both directions, so a link that works one way carries nothing.
//! - The key exchange is X25519, which a quantum computer would break.
//! - Plain datagrams are not subject to congestion control.
//! - Of two processes with one key, each member hears only one at a time. Different members may
//!   hear different ones, so two copies of one journal must never run together.

mod compress;
mod counters;
mod gate;
mod keys;
mod quic;
mod refusal;
mod roster;
mod session;
mod sessions;
mod signer;
mod socket;
mod transport;
mod wire;

pub use counters::Counters;
pub use keys::{NotPublic, PublicKey, SecretKey};
pub use quic::WIRE_VERSIONS;
pub use refusal::Refusal;
pub use roster::{Membership, Roster};
pub use session::Class;
pub use sessions::PEERS_MAX;
pub use signer::Ed25519;
pub use socket::{Socket, SystemSocket, Udp};
pub use transport::{MEMBERS_MAX, Received, Transport};
pub use wire::{DATAGRAM_BYTES_MAX, Form, MESSAGE_BYTES_MAX, Unsendable, Wire};

// Public only for `quorate-server` and for the tests of this repository.
#[doc(hidden)]
pub use {
    roster::Report,
    wire::{FRAME_BYTES, decode, is_plain, pack},
};
