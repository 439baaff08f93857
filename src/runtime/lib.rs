//! Runs any of quorate's machines inside your program, with a journal (a write-ahead log with
//! snapshots) on disk and one UDP socket. A *machine* is one node of a protocol, written as a state
//! machine without I/O. It is the same code that the model checker checks. This adapter around it
//! is tested, not model-checked: `cargo test --test adapter`.
//!
//! To replicate a state machine of your own with Raft, use the crate `quorate-server` instead,
//! which is the feature `server` of `quorate`. It adds settings, metrics, request ids and changes
//! of the members.
//!
//! The crates are not published yet, so depend on them by path, in a copy of this repository. They
//! need Rust 1.90, and a C compiler for `ring`. The samples below also use `tempfile` and
//! `pollster`. If you depend on the crate `quorate` instead, change the samples' imports to
//! `quorate::machine`, `quorate::protocols::membership` and `quorate::runtime`.
//!
//! ```toml
//! [dependencies]
//! quorate-machine = { path = "../quorate/src/machine" }
//! quorate-membership = { path = "../quorate/src/protocols/membership" } # for the second sample
//! quorate-runtime = { path = "../quorate/src/runtime" }
//! serde = "1" # for the macro `state!`
//! ```
//!
//! # Start a node and call it
//!
//! [`start_protocol`] starts a node on threads of its own, and returns its [`Handle`]. Here the
//! protocol adds the number in each call to a durable total, in a cluster of one.
//!
//! ```rust
//! use quorate_machine::{CallId, protocol::{Node, Protocol}};
//! use quorate_runtime::{NodeId, Options, Security, start_protocol};
//!
//! quorate_machine::state! { struct Tally; }
//!
//! impl Protocol for Tally {
//!     type Call = u64;
//!     type Reply = u64;
//!     type Durable = u64;
//!     type Volatile = ();
//!     type Message = ();
//!     type Timer = ();
//!
//!     fn on_call(&self, node: &mut Node<Self>, id: CallId, amount: u64) {
//!         node.durable = node.durable.saturating_add(amount);
//!         node.reply(id, node.durable);
//!     }
//!
//!     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
//! }
//!
//! let data = tempfile::tempdir()?;
//! let members = ["127.0.0.1:7111".parse()?];
//! let options = Options::new(NodeId(0), members, data.path(), Security::Trusted);
//! let node = start_protocol("tally", Tally, options.clone().bootstrap())?;
//! assert_eq!(node.call(2)?, 2);
//! node.shutdown()?;
//!
//! // A restart finds the total in the journal. Async calls work on any executor.
//! let node = start_protocol("tally", Tally, options)?;
//! assert_eq!(pollster::block_on(node.call_async(3))?, 5);
//!
//! // A subscriber gets each event of the machine. Those of a protocol are its answers.
//! let mut events = node.events()?;
//! node.call(4)?;
//! let event = events.recv_timeout(std::time::Duration::from_secs(5))?;
//! assert_eq!(event.1, quorate_machine::protocol::Answer::Reply(9));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! - **After [`CallError::Refused`], try again, or try another node.** A protocol with a leader may
//!   refuse calls everywhere else. Some refusals are permanent, so bound the retries.
//! - **After [`CallError::Unknown`] the call may have taken effect**, or may do so later. Repeat it
//!   only if executing it twice does no harm. After any other error, the call has no effect.
//! - **[`Options::bootstrap`] is for the first start only.** Do not fall back to it when the
//!   journal is missing: a node that has lost its disk has forgotten its promises.
//! - **[`Security::Trusted`] protects nothing.** On any network that others can reach, give each
//!   node a [`SecretKey`](net::SecretKey) and the public keys of all nodes in [`Security::Keys`].
//!
//! # Start one of the library's machines
//!
//! [`start`] runs any [`Machine`](quorate_machine::Machine) that is not a
//! [`Protocol`](quorate_machine::protocol::Protocol). [`Handle::call_with`] makes its calls, and
//! Raft also takes [`Handle::call`]. Here two failure detectors run, and then one stops.
//!
//! ```rust
//! use quorate_machine::NodeSet;
//! use quorate_membership::detector::{Call, Detector, Event};
//! use quorate_runtime::{NodeId, Options, Security, start};
//!
//! let data = tempfile::tempdir()?;
//! let addresses = ["127.0.0.1:7112".parse()?, "127.0.0.1:7113".parse()?];
//! let members = NodeSet::first(2);
//! let first_start = |me: NodeId| {
//!     let folder = data.path().join(me.to_string());
//!     let options = Options::new(me, addresses, folder, Security::Trusted);
//!     start("detector", &members, Detector::new(me, members), options.bootstrap())
//! };
//! let (n0, n1) = (first_start(NodeId(0))?, first_start(NodeId(1))?);
//!
//! n1.shutdown()?;
//! loop {
//!     let answer = n0.call_with(|call_id| Call::Suspects { call_id })?;
//!     if matches!(answer, Event::Suspects { suspects, .. } if suspects.contains(NodeId(1))) {
//!         break;
//!     }
//!     std::thread::sleep(std::time::Duration::from_millis(100));
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! `cargo run --example raft` runs three nodes of Raft in this way. It stops their leader, and
//! restarts it from its journal. Its source is `src/runtime/examples/raft.rs`.
//!
//! # Starting and stopping
//!
//! Starting and stopping a node block, since they wait for the disk. [`Handle::shutdown`] finishes
//! the writes that have begun, frees the port and the journal, and returns the reason if the node
//! had stopped by itself, as it does when a handler panics. [`Handle::stopped`] waits for that.
//! Dropping the handle also stops the node, but reports no reason.
//!
//! An event is published once the state that it depends on is durable. The node never waits for a
//! subscriber: a slow one is told how many events it [missed](EventsError::Missed).
//!
//! # Logs and timeouts
//!
//! A node logs through [`tracing`], so it is silent until your program installs a subscriber. The
//! level `debug` may show states, which contain your data. The less verbose levels quote only a
//! value that does not fit its type. A node logs each member that stops answering.
//!
//! Each protocol defines its own timeouts: see `Protocol::delay`. [`start_protocol`] labels the
//! journal with all of the protocol's encoded settings, and refuses a journal with another label.
//! The documentation of [`start_protocol`] says how to change a setting later.
//!
//! A node that waits for its disk sends nothing new, so the other nodes may mistake it for dead. To
//! prevent that, say with `Protocol::is_heartbeat` which messages it may repeat while it waits.
//!
//! # Guarantees
//!
//! - **The disk is written before a message leaves.** [`EventLoop::run_batch`] steps the machine,
//!   which yields a [`Sealed`](quorate_machine::Sealed) batch. The batch releases its outputs only
//!   after its changes are persisted, so no other order compiles.
//! - **A lost journal is not a new node.** A node refuses to start if its journal is missing, is
//!   damaged, or belongs to another node or cluster. Other members reject a node that returns with
//!   a different journal; [`Roster`](net::Roster) lists the cases that they miss.
//! - **Nothing is written that cannot be read.** Messages and durable states may use any of serde's
//!   attributes, and each is [read back](quorate_machine::encoding) first. If that fails, the node
//!   stops, and nothing of that step is stored or sent. The log names the type.
//! - **Stored values keep their meaning**, because they are stored by name. After an edit of its
//!   types, a node either reads its journal correctly, or names what does not fit and does not
//!   start. The page "Editing your types" of quorate's book has the edits, and the exceptions.
//! - **A step costs what it changes**, if the durable state keeps what grows in a `Map` or a `Seq`:
//!   see [`Durable`](trait@quorate_machine::Durable). An invariant that walks a large state is
//!   [only sampled](InvariantBudget).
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

pub mod any_machine;
mod embedded;
mod event_loop;
mod identity;
mod invariant_budget;
pub mod journal;
pub mod net;
mod peer_log;
mod runner;
mod statistics;

// Public only so that `quorate-server` can write its files with the same permissions.
#[doc(hidden)]
pub mod files;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use embedded::{
    CallError, Events, EventsError, Handle, OpenedJournal, Options, Security, Start, StartError,
    open_journal, start, start_as, start_protocol,
};
pub use event_loop::{EventLoop, Io, Observed, Observer, Panic, Stop, catch_panic};
pub use identity::Identity;
pub use invariant_budget::InvariantBudget;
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
