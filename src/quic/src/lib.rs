//! A [transport](quorate_udp::Transport) for quorate's adapter that authenticates nodes by their
//! keys, encrypts, and carries long messages. To use it, give the node its keys, and start it with
//! [`Quic::bind`] in place of `Udp::bind`:
//!
//! ```
//! use std::{error::Error, fs, path::Path};
//!
//! use quorate_protocols::consensus::raft::server::{Request, Server};
//! use quorate_protocols::consensus::raft::Reply;
//! use quorate_machine::{NodeId, NodeSet};
//! use quorate_quic::Quic;
//! use quorate_udp::{Deployment, Keys, Options, SecretKey};
//!
//! /// Each host needs its own secret key, and the public keys of all nodes.
//! fn read_keys(folder: &Path, node: NodeId) -> Result<Keys, Box<dyn Error>> {
//!     let read = |name: String| fs::read_to_string(folder.join(name));
//!     let mut keys = Keys {
//!         secret: read(format!("{node}.secret"))?.parse()?,
//!         public: Default::default(),
//!     };
//!     for peer in NodeSet::first(3) {
//!         keys.public.insert(peer, read(format!("{peer}.public"))?.parse()?);
//!     }
//!     Ok(keys)
//! }
//!
//! // Generate the keys once, in a folder that no other user can read.
//! let folder = tempfile::tempdir()?;
//! let folder = folder.path();
//! for node in NodeSet::first(3) {
//!     let secret = SecretKey::generate()?;
//!     fs::write(folder.join(format!("{node}.secret")), secret.to_hex())?;
//!     fs::write(folder.join(format!("{node}.public")), secret.public().to_string())?;
//! }
//!
//! # let sockets = [(); 3].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
//! # let addresses = sockets.map(|socket| socket.local_addr().unwrap());
//! // By default, Raft refuses a command that would not fit a plain datagram.
//! let raft = Deployment::machine("raft", |id, members| Server {
//!     command_bytes_max: 4 << 20,
//!     ..Server::new(id, members)
//! });
//! let mut nodes = Vec::new();
//! for node in NodeSet::first(3) {
//!     let mut options = Options::new(node, addresses, folder.join(node.to_string()));
//!     options.keys = Some(read_keys(folder, node)?);
//! #   options.call_timeout = std::time::Duration::from_secs(120);
//!     raft.bootstrap(&options)?; // Only before the first start.
//!     nodes.push(raft.start(&options, Quic::bind)?);
//! }
//!
//! let long = "x".repeat(200_000);
//! nodes[0].call(Request::put("key", &long)).wait()?;
//! assert_eq!(nodes[1].call(Request::get("key")).wait()?, Reply::Value(Some(long)));
//! # Ok::<(), Box<dyn Error>>(())
//! ```
//!
//! # Guarantees
//!
//! - **Whoever proves a member's key is that member**, from any address, and nobody else is heard.
//!   So two nodes connect if either knows the other's address. Sessions use TLS 1.3 with raw
//!   Ed25519 keys (RFC 7250). [`Peers`] adds and revokes members while the node runs.
//! - **A stranger gets no answer and leaves no state.** Neither a flood of handshakes nor a replay
//!   of recorded ones ends a session. Nodes with another fingerprint are refused, with a reason.
//! - **Within a session, messages arrive in order**, under congestion control.
//! - **A node opens a new session** if its packets go unacknowledged for 250 ms plus four round
//!   trips. It tries four times a second, however long the peer has been down or partitioned.
//! - **A slow disk does not stall the network.** While the event loop is busy, a second thread
//!   acknowledges packets and sends what is queued.
//!
//! # Limits
//!
//! - A message has at most [5 MiB](Quic::MESSAGE_BYTES_MAX).
//! - Messages are lost when a session ends, when they have waited two seconds for one, and when 32
//!   MiB are queued for their receiver. A long message is dropped if an equal one is still queued.
//! - Heartbeats wait behind long messages. So that the sender is not taken for dead meanwhile, the
//!   receiver gets that sender's last short messages again, every 50 ms, while a slow one arrives.
//!   As on any network, a protocol must tolerate such duplicates.
//! - A handshake fails if a round trip takes two seconds, and an attacker who sees its packets can
//!   make it fail. The ids of nodes and the fingerprint are not encrypted, and the key exchange,
//!   X25519, does not resist quantum computers.
//! - A node whose clock was set back while it was down may wait ten seconds for its handshakes to
//!   be answered.

mod outbox;
mod session;
mod sessions;
mod ticket;
mod tls;
mod transport;

pub use transport::{Peers, Quic};
