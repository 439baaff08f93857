//! Runs any of quorate's machines inside your program, with a journal (a write-ahead log with
//! snapshots) on disk and one UDP socket. A *machine* is one node of a protocol, written as a state
//! machine without I/O. It is the same code that the model checker checks. This adapter around it
//! is tested, not model-checked: `cargo test --test adapter`.
//!
//! For a complete program, in which three nodes replicate a counter with Raft, read
//! `examples/embedded.rs` and run `cargo run --example embedded`. For a server
//! with Redis's protocol, settings and metrics, see the crate `quorate-server`.
//!
//! The crates are not published yet, so depend on them by path, in a copy of this repository. They
//! need Rust 1.90, and a C compiler for `ring`. The samples below also use `tempfile` and
//! `pollster`.
//!
//! ```toml
//! [dependencies]
//! quorate-machine = { path = "../quorate/src/machine" }
//! quorate-protocols = { path = "../quorate/src/protocols" }
//! quorate-runtime = { path = "../quorate/src/runtime" }
//! serde = "1" # for the macro `state!`
//! ```
//!
//! # Start a node and call it
//!
//! [`start_protocol`] starts a node on threads of its own, and returns its [`Handle`]. Here the
//! protocol is Raft with a state machine of your own, in a cluster of one.
//!
//! ```rust
//! use std::time::{Duration, Instant};
//! use std::{net::SocketAddr, thread};
//!
//! use quorate_protocols::consensus::raft::{Message, Replicated, StateMachine};
//! use quorate_runtime::{CallError, NodeId, Options, Security, start_protocol};
//!
//! quorate_machine::state! { #[derive(Default)] struct Counter(u64); }
//!
//! impl StateMachine for Counter {
//!     type Command = u64;
//!     type Reply = u64;
//!
//!     fn apply(&mut self, amount: u64) -> u64 {
//!         self.0 = self.0.saturating_add(amount);
//!         self.0
//!     }
//! }
//!
//! # let directory = tempfile::tempdir()?;
//! # let data = directory.path();
//! let members: [SocketAddr; 1] = ["127.0.0.1:7111".parse()?];
//! let options = Options::new(NodeId(0), members, data, Security::Trusted);
//! let counter = Replicated::<Counter>::for_slow_links();
//! let node = start_protocol("counter", counter, options.bootstrap())?;
//! let node = node.with_heartbeats(Message::is_heartbeat);
//! let deadline = Instant::now() + Duration::from_secs(30);
//! let total = loop {
//!     match node.call(5) {
//!         Err(CallError::Refused) if Instant::now() < deadline => {
//!             thread::sleep(Duration::from_millis(20));
//!         }
//!         reply => break reply?,
//!     }
//! };
//! assert_eq!(total, 5);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! - **Only Raft's leader takes calls.** Other nodes answer [`CallError::Refused`], and so does
//!   every node until a leader is elected. Calls are not forwarded, and a refusal does not name the
//!   leader: try again, or try another node. Even the leader refuses a command of more than 32 KiB,
//!   so bound the retries.
//! - **After [`CallError::Unknown`] the call may have taken effect**, or may do so later. Repeat it
//!   only if executing it twice does no harm. After any other error, the call has no effect.
//! - **[`Options::bootstrap`] is for the first start only.** Do not fall back to it when the
//!   journal is missing: a node that has lost its disk has forgotten its promises.
//! - **[`Security::Trusted`] protects nothing.** On any network that others can reach, give each
//!   node a [`SecretKey`](net::SecretKey) and the public keys of all nodes in [`Security::Keys`].
//!
//! [`start`] runs any [`Machine`](quorate_machine::Machine) that is not a
//! [`Protocol`](quorate_machine::protocol::Protocol). Drive such a machine with [`Handle::submit`]
//! and [`Handle::events`], or implement [`Calls`].
//!
//! # Async calls
//!
//! [`Handle::call_async`] and [`Events::recv_async`] work on any executor. Starting and stopping a
//! node block, since they wait for the disk. From here on, the protocol is `Tally`, which adds the
//! number in each call to a durable total, and replies with the new total.
//!
//! ```rust
//! # use quorate_machine::{CallId, protocol::{Node, Protocol}};
//! # use quorate_runtime::{NodeId, Options, Security, start_protocol};
//! # quorate_machine::state! { struct Tally; }
//! # impl Protocol for Tally {
//! #     type Call = u64; type Reply = u64; type Durable = u64;
//! #     type Message = (); type Timer = (); type Volatile = ();
//! #     fn on_call(&self, node: &mut Node<Self>, id: CallId, amount: u64) {
//! #         node.durable += amount;
//! #         node.reply(id, node.durable);
//! #     }
//! #     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
//! # }
//! # let members = ["127.0.0.1:7112".parse()?];
//! # let data = tempfile::tempdir()?;
//! # let options = Options::new(NodeId(0), members, data.path(), Security::Trusted);
//! let node = start_protocol("tally", Tally, options.bootstrap())?;
//! let sum = pollster::block_on(async {
//!     node.call_async(2).await?;
//!     node.call_async(3).await
//! })?;
//! assert_eq!(sum, 5);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Events
//!
//! A subscriber gets each event of the machine once the state that the event depends on is durable.
//! The events of a `Protocol` are the answers to the calls at this node. The node never waits for a
//! subscriber: a slow subscriber is told, with the next event that it gets, how many it
//! [missed](EventsError::Missed).
//!
//! ```rust
//! use quorate_machine::protocol::{Answer, Numbered};
//!
//! # use quorate_machine::{CallId, protocol::{Node, Protocol}};
//! # use quorate_runtime::{NodeId, Options, Security, start_protocol};
//! # quorate_machine::state! { struct Tally; }
//! # impl Protocol for Tally {
//! #     type Call = u64; type Reply = u64; type Durable = u64;
//! #     type Message = (); type Timer = (); type Volatile = ();
//! #     fn on_call(&self, node: &mut Node<Self>, id: CallId, amount: u64) {
//! #         node.durable += amount;
//! #         node.reply(id, node.durable);
//! #     }
//! #     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
//! # }
//! # let members = ["127.0.0.1:7113".parse()?];
//! # let data = tempfile::tempdir()?;
//! # let options = Options::new(NodeId(0), members, data.path(), Security::Trusted);
//! let node = start_protocol("tally", Tally, options.bootstrap())?;
//! let mut events = node.events()?;
//! let call_id = 1;
//! node.submit(Numbered(call_id, 5))?;
//! let event = events.recv_timeout(std::time::Duration::from_secs(5))?;
//! assert_eq!(event, Numbered(call_id, Answer::Reply(5)));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Logs and timeouts
//!
//! A node logs through [`tracing`], so it is silent until your program installs a subscriber. The
//! level `debug` may show states, which contain your data; the less verbose levels do not.
//!
//! Each protocol defines its own timeouts: see `Protocol::delay`. [`start_protocol`] labels the
//! journal with all of the protocol's encoded settings, and refuses a journal with another label.
//! The documentation of [`start_protocol`] says how to change a setting later. Raft's timeouts are
//! not part of that label: set them with `Replicated::with_timeouts`, at any start.
//!
//! A node that waits for its disk sends nothing new, so the other nodes may mistake it for dead. To
//! prevent that, tell it with [`Handle::with_heartbeats`] which messages to repeat while it waits;
//! by default it repeats none.
//!
//! `Replicated::for_slow_links` configures Raft as `quorate serve` does: it limits the bytes in
//! flight, and lets election timeouts grow after failed elections. `Replicated::default` suits
//! nodes at one site: it sends short batches of entries, and its timeouts do not grow.
//!
//! # Shutdown and restart
//!
//! [`Handle::shutdown`] finishes the writes that have begun, and frees the port and the journal. If
//! the node had stopped by itself, `shutdown` returns the reason. Dropping the handle also stops
//! the node, but reports no reason.
//!
//! ```rust
//! # use quorate_machine::{CallId, protocol::{Node, Protocol}};
//! # use quorate_runtime::{NodeId, Options, Security, start_protocol};
//! # quorate_machine::state! { struct Tally; }
//! # impl Protocol for Tally {
//! #     type Call = u64; type Reply = u64; type Durable = u64;
//! #     type Message = (); type Timer = (); type Volatile = ();
//! #     fn on_call(&self, node: &mut Node<Self>, id: CallId, amount: u64) {
//! #         node.durable += amount;
//! #         node.reply(id, node.durable);
//! #     }
//! #     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
//! # }
//! # let members = ["127.0.0.1:7114".parse()?];
//! # let data = tempfile::tempdir()?;
//! # let options = Options::new(NodeId(0), members, data.path(), Security::Trusted);
//! let node = start_protocol("tally", Tally, options.clone().bootstrap())?;
//! assert_eq!(node.call(2)?, 2);
//! node.shutdown()?;
//!
//! let node = start_protocol("tally", Tally, options)?;
//! assert_eq!(node.call(3)?, 5);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Guarantees
//!
//! - **The disk is written before a message leaves.** [`EventLoop::run_batch`] steps the machine,
//!   which yields a [`Sealed`](quorate_machine::Sealed) batch. The batch releases its outputs only
//!   after its changes are persisted, so no other order compiles.
//! - **A lost journal is not a new node.** A node refuses to start if its journal is missing, is
//!   damaged, or belongs to another node or cluster. Other members reject a node that returns with
//!   a different journal; [`Roster`](net::Roster) lists the cases that they miss.
//! - **A failed write stops the node.** The content of the disk is unknown until it is read again.
//! - **With keys, only messages from members are accepted.** Forged, changed and replayed packets
//!   are dropped. The lengths and times of packets are not hidden.
//! - **Any datagram is safe to receive.** Invalid ones are dropped and counted by
//!   [reason](net::Refusal). This is tested by mutation and fuzzing, not proved.
//! - **Messages may be lost, repeated or reordered**, as the model checker assumes. See [`net`] for
//!   what the transport does beyond that, and for its limits.
//! - **Queues are bounded**: datagrams in a batch, batches that wait for the disk, messages that
//!   wait for a member, calls and events. The machine's state is not bounded, and all of it is in
//!   memory.
//! - **An unknown outcome is reported as unknown**, never as a failure.

mod embedded;
mod event_loop;
mod identity;
pub mod journal;
pub mod net;
mod runner;
mod statistics;

// Public only so that `quorate-server` can write its files with the same permissions.
#[doc(hidden)]
pub mod files;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use embedded::{
    CallError, Calls, Events, EventsError, Handle, OpenedJournal, Options, Security, Start,
    StartError, open_journal, start, start_protocol,
};
pub use event_loop::{EventLoop, Io, Observed, Observer, Stop};
pub use identity::Identity;
pub use quorate_machine::NodeId;
pub use runner::{Effect, Interceptor, InvariantViolation, Runner};
pub use statistics::Histogram;

// Public only for the tests of this repository.
#[doc(hidden)]
pub use runner::SELF_MESSAGES_MAX;

/// A random number from the operating system.
fn random() -> std::io::Result<u64> {
    getrandom::u64().map_err(|error| std::io::Error::other(format!("no random numbers: {error}")))
}

/// Locks a mutex even if a thread panicked while it held the lock. Use this only for data that a
/// panic cannot leave inconsistent.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
