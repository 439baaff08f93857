//! The transport: one socket, the addresses of the members, and the choice of how to reach each.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mio::Waker;
use quorate_machine::{NodeId, NodeSet};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::compress;
use super::counters::Counters;
use super::gate::Keys;
use super::keys::{PublicKey, SecretKey};
use super::refusal::Refusal;
use super::roster::Roster;
use super::session::{Class, Item};
use super::sessions::{Arrived, Packets, Sessions};
use super::socket::{Socket, Udp, is_nothing};
use super::wire::{
    self, DATAGRAM_BYTES_MAX, Form, LENGTH_BYTES, PAYLOAD_BYTES_MAX, Unsendable, Wire,
};
use crate::Identity;

/// The size of the largest cluster in which every member keeps a session with every other.
pub const MEMBERS_MAX: u64 = 64;

/// The longest message that shares a plain datagram with others, in bytes.
const COALESCED_BYTES_MAX: usize = 512;

/// The result of [`Transport::receive`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received<T> {
    /// No datagram waits.
    Nothing,
    /// A datagram or a message was dropped, and counted.
    Dropped,
    /// A packet that completes no message: a handshake, an acknowledgement, or a part of a message.
    Part,
    /// A complete message has arrived, and was decoded.
    Message {
        /// The sender: proven if the transport has keys, and otherwise as claimed.
        from: NodeId,
        /// The decoded content, reassembled if it came in several parts.
        message: T,
    },
}

/// Messages to one node that share a plain datagram.
#[derive(Debug, Default)]
struct Coalesced {
    count: u64,
    /// The messages, each preceded by its length in two bytes.
    bytes: Vec<u8>,
}

/// A socket, and the members that it reaches. See [the module](crate::net) for how messages travel.
///
/// Call [`advance`](Self::advance) with the time, then [`receive`](Self::receive) and
/// [`send`](Self::send), then [`flush`](Self::flush). Repeat this no later than at the time that
/// [`wakes_at`](Self::wakes_at) returns.
#[derive(Debug)]
pub struct Transport {
    socket: Box<dyn Socket>,
    me: NodeId,
    wire: Wire,
    sessions: Sessions,
    coalesced: BTreeMap<NodeId, Coalesced>,
    /// The error numbers of the failed sends that were logged.
    send_errors: BTreeSet<Option<i32>>,
    first_drops: Vec<(Refusal, SocketAddr)>,
    /// The counters of what was sent and received.
    pub counters: Counters,
    /// True while the node must not take part: its machine's messages are lost.
    pub is_muted: bool,
    /// True while other members reject the node's journal because it has lost data. Incoming
    /// messages are then dropped, so that they add no commits to that journal.
    pub is_rejected: bool,
}

impl Transport {
    /// Creates a transport without keys for the node that `identity` names. Members are called at
    /// these addresses, and may call from any address.
    ///
    /// # Errors
    ///
    /// If the operating system cannot poll the socket, or gives no random numbers.
    pub fn new(
        socket: UdpSocket,
        identity: &Identity,
        members: BTreeMap<NodeId, SocketAddr>,
    ) -> io::Result<Self> {
        let seed = crate::random()?;
        let socket = Box::new(Udp::new(socket)?);
        Ok(Self::with_socket(socket, identity, members, seed))
    }

    /// Blocks until a datagram arrives or a signal interrupts the wait, but at most for the time
    /// `longest`. Returns at once if datagrams or messages may still be unread.
    ///
    /// # Errors
    ///
    /// If polling fails, or if the socket is not a [`Udp`].
    pub fn wait(&mut self, longest: Duration) -> io::Result<()> {
        let is_idle = self.udp()?.is_drained() && !self.has_messages();
        self.wait_until_woken(if is_idle { longest } else { Duration::ZERO })
    }

    /// Like [`Transport::wait`], but datagrams that have already arrived do not end the wait. This
    /// is for a caller that would not read them.
    ///
    /// # Errors
    ///
    /// The same as for [`Transport::wait`].
    pub(crate) fn wait_until_woken(&mut self, longest: Duration) -> io::Result<()> {
        self.udp()?.wait(longest)
    }

    /// A handle that ends a wait from any thread.
    pub(crate) fn waker(&mut self) -> io::Result<Arc<Waker>> {
        Ok(self.udp()?.waker())
    }

    fn udp(&mut self) -> io::Result<&mut Udp> {
        let socket: &mut dyn Any = &mut *self.socket;
        socket.downcast_mut().ok_or_else(|| {
            let advice = "a transport can wait only for a `Udp`: wait for your own socket yourself";
            io::Error::new(io::ErrorKind::Unsupported, advice)
        })
    }

    /// Like [`Transport::new`], but for any socket.
    ///
    /// Given the same `seed`, inputs and times, two transports send datagrams of the same lengths
    /// at the same times. Their encrypted contents differ. Each start of a node needs a new seed.
    pub fn with_socket(
        socket: Box<dyn Socket>,
        identity: &Identity,
        members: BTreeMap<NodeId, SocketAddr>,
        seed: u64,
    ) -> Self {
        let mut long_seed = [0; 32];
        long_seed[..8].copy_from_slice(&seed.to_le_bytes());
        long_seed[8..16].copy_from_slice(&identity.node.0.to_le_bytes());
        let mut transport = Self {
            socket,
            me: identity.node,
            wire: Wire::new(identity),
            sessions: Sessions::new(identity, long_seed),
            coalesced: BTreeMap::new(),
            send_errors: BTreeSet::new(),
            first_drops: Vec::new(),
            counters: Counters::default(),
            is_muted: false,
            is_rejected: false,
        };
        transport.set_members(&members, &BTreeMap::new());
        transport
    }

    /// Encrypts and authenticates all messages, and drops plain datagrams. Members without a key in
    /// `public` are not reachable. Call this before the transport is used.
    #[must_use]
    pub fn with_keys(mut self, secret: SecretKey, public: BTreeMap<NodeId, PublicKey>) -> Self {
        self.sessions.gate.keys = Some(Keys { secret, public });
        self
    }

    /// Accepts messages only from members that `roster` admits: those whose journals have not lost
    /// data. Call this before the transport is used.
    #[must_use]
    pub fn with_roster(mut self, roster: Roster) -> Self {
        self.sessions.roster = Some(roster);
        self.sessions.is_eager = !self.is_on_demand();
        self
    }

    /// Changes the addresses of the members and, if this transport has keys, their public keys. The
    /// sessions with a member end if it is left out or its key changes, but not if it has moved.
    pub fn set_members(
        &mut self,
        addresses: &BTreeMap<NodeId, SocketAddr>,
        public_keys: &BTreeMap<NodeId, PublicKey>,
    ) {
        let sessions = &mut self.sessions;
        let is_revoked = |node: &NodeId| {
            let old_keys = sessions.gate.keys.as_ref().map(|keys| &keys.public);
            !addresses.contains_key(node)
                || old_keys.is_some_and(|old| old.get(node) != public_keys.get(node))
        };
        for node in sessions.others().filter(is_revoked).collect::<Vec<_>>() {
            sessions.end(node);
            sessions.gate.forget(node);
            sessions.found_at.remove(&node);
        }
        sessions.gate.addresses.clone_from(addresses);
        if let Some(keys) = &mut sessions.gate.keys {
            keys.public.clone_from(public_keys);
        }
        self.sessions.is_eager = self.roster().is_some() && !self.is_on_demand();
    }

    /// True if members prove their identity by keys.
    pub fn has_keys(&self) -> bool {
        self.sessions.gate.keys.is_some()
    }

    /// True if the cluster has more than [`MEMBERS_MAX`] members. Sessions are then opened only
    /// when there is a message to send, so the roster does not know which members are reachable.
    pub fn is_on_demand(&self) -> bool {
        MEMBERS_MAX < self.sessions.gate.addresses.len() as u64
    }

    /// The other members.
    pub fn others(&self) -> impl Iterator<Item = NodeId> {
        self.sessions.others()
    }

    /// The number of members with which there is a session that works.
    pub fn connected(&self) -> usize {
        self.sessions.live()
    }

    /// True if this node has a session with every other member, and the roster has admitted or
    /// rejected each of them. Always true if sessions are opened only on demand.
    pub fn all_connected(&self) -> bool {
        !self.sessions.is_eager
            || self
                .sessions
                .others()
                .all(|it| self.sessions.has_verdict(it))
    }

    /// The roster, if there is one.
    pub fn roster(&self) -> Option<&Roster> {
        self.sessions.roster.as_ref()
    }

    /// The roster, mutably.
    pub fn roster_mut(&mut self) -> Option<&mut Roster> {
        self.sessions.roster.as_mut()
    }

    /// Forgets a member's journal, and ends the sessions with that member, because they were
    /// admitted or rejected on the basis of the old journal. The roster then admits the journal
    /// with the number `next`. If `next` is `None`, it admits the next journal that the member
    /// reports.
    ///
    /// # Errors
    ///
    /// If the roster cannot be written.
    pub fn forget(&mut self, node: NodeId, next: Option<u64>) -> io::Result<()> {
        self.sessions.end(node);
        self.roster_mut().map_or(Ok(()), |it| it.forget(node, next))
    }

    /// Ends the sessions with some members: nothing that was sent in them arrives any more.
    pub fn end_sessions(&mut self, with: impl Fn(NodeId) -> bool) {
        let nodes: Vec<NodeId> = self.sessions.others().filter(|it| with(*it)).collect();
        nodes.into_iter().for_each(|node| self.sessions.end(node));
    }

    /// Sets the time since the node started.
    pub fn advance(&mut self, now: Duration) {
        self.sessions.now = self.sessions.now.max(now);
    }

    /// The time at which [`Transport::flush`] has something to do, if any.
    pub fn wakes_at(&self) -> Option<Duration> {
        self.sessions.wakes_at()
    }

    /// True if messages have been read from the socket that [`Transport::receive`] has yet to
    /// return. A driver must not wait for the socket then.
    pub fn has_messages(&self) -> bool {
        !self.sessions.outputs.messages.is_empty()
    }

    /// The underlying socket, for a caller that waits on it or, in a simulation, moves its
    /// datagrams.
    ///
    /// # Panics
    ///
    /// If `S` is not the type of the socket with which the transport was made.
    pub fn socket_mut<S: Socket>(&mut self) -> &mut S {
        let socket: &mut dyn Any = &mut *self.socket;
        socket.downcast_mut().expect("the socket is of this type")
    }

    /// Drops all traffic `to` some members and `from` some, in place of any earlier cut. This
    /// imitates a partition, which a socket cannot do because it does not know who is where.
    pub fn cut(&mut self, to: NodeSet, from: NodeSet) {
        self.sessions.cut_to = to;
        self.sessions.cut_from = from;
    }

    /// Returns the reasons for dropping a datagram that have occurred for the first time since the
    /// last call, each with the source of that datagram. Logging only these reveals wrong settings,
    /// and a flood of datagrams cannot fill the log.
    pub fn first_drops(&mut self) -> Vec<(Refusal, SocketAddr)> {
        std::mem::take(&mut self.first_drops)
    }

    /// Receives the next message, reading at most one datagram.
    ///
    /// # Errors
    ///
    /// If the socket fails.
    pub fn receive<T: Serialize + DeserializeOwned>(&mut self) -> io::Result<Received<T>> {
        let (from, encoded) = match self.receive_encoded()? {
            Received::Nothing => return Ok(Received::Nothing),
            Received::Dropped => return Ok(Received::Dropped),
            Received::Part => return Ok(Received::Part),
            Received::Message { from, message } => (from, message),
        };
        Ok(match wire::decode(&encoded) {
            Ok(message) => {
                self.counters.messages_in += 1;
                Received::Message { from, message }
            }
            Err(refusal) => {
                self.count_drop_from(refusal, from);
                Received::Dropped
            }
        })
    }

    /// The part of [`Transport::receive`] that is the same for all types of messages.
    fn receive_encoded(&mut self) -> io::Result<Received<Bytes>> {
        if self.sessions.outputs.messages.is_empty() {
            // One byte more than the longest datagram, to detect longer ones.
            let mut buffer = [0; DATAGRAM_BYTES_MAX + 1];
            let (length, mut address) = match self.socket.receive(&mut buffer) {
                Ok(received) => received,
                Err(error) if is_nothing(&error) => return Ok(Received::Nothing),
                Err(error) => return Err(error),
            };
            // A socket for both IPv6 and IPv4 reports the sender 10.0.0.1 as ::ffff:10.0.0.1.
            address.set_ip(address.ip().to_canonical());
            self.counters.datagrams_in += 1;
            if let Err(refusal) = self.open(&buffer[..length], address) {
                self.count_drop(refusal, Some(address));
                return Ok(Received::Dropped);
            }
        }
        let Some(arrived) = self.sessions.outputs.messages.pop_front() else {
            return Ok(Received::Part);
        };
        if self.is_rejected {
            self.counters.messages_cut += 1;
            return Ok(Received::Dropped);
        }
        let from = arrived.from;
        let encoded = if arrived.is_compressed {
            compress::expand(&arrived.payload).map(Bytes::from)
        } else {
            Ok(arrived.payload)
        };
        Ok(match encoded {
            Ok(message) => Received::Message { from, message },
            Err(refusal) => {
                self.count_drop_from(refusal, from);
                Received::Dropped
            }
        })
    }

    fn count_drop_from(&mut self, refusal: Refusal, from: NodeId) {
        let known = self.sessions.found_at.get(&from);
        let address = known.or(self.sessions.gate.addresses.get(&from));
        self.count_drop(refusal, address.copied());
    }

    fn count_drop(&mut self, refusal: Refusal, address: Option<SocketAddr>) {
        // Packets of ended sessions arrive after every restart, and reveal no mistake.
        if self.counters.dropped(refusal) == 0 && refusal != Refusal::NoSession {
            self.first_drops.extend(address.map(|it| (refusal, it)));
        }
        self.counters.count_drop(refusal);
    }

    /// Queues the messages that a datagram carries or completes.
    fn open(&mut self, datagram: &[u8], address: SocketAddr) -> Result<(), Refusal> {
        if DATAGRAM_BYTES_MAX < datagram.len() {
            return Err(Refusal::TooLong);
        }
        if !wire::is_plain(datagram) {
            return self.sessions.receive(address, datagram);
        }
        wire::check_version(datagram)?;
        if self.has_keys() {
            return Err(Refusal::Unprotected);
        }
        let (from, messages) = self.wire.unframe(datagram)?;
        if !self.sessions.gate.is_other(from) {
            return Err(Refusal::UnknownSender);
        }
        if self.sessions.cut_from.contains(from) {
            return Ok(());
        }
        if !self.allows_plain(from) {
            // The sender may not know that it needs a session, and would then never open one.
            self.sessions.dial(from);
            return Err(Refusal::NoSession);
        }
        let messages = messages.into_iter().map(|payload| Arrived {
            from,
            is_compressed: false,
            payload,
        });
        self.sessions.outputs.messages.extend(messages);
        Ok(())
    }

    /// True if messages from and to `node` need no session. Once the roster knows a member's
    /// journal, only a session can show that the member still has that journal.
    fn allows_plain(&self, node: NodeId) -> bool {
        // In a large cluster only a message opens a session, so without one the roster would never
        // learn of the member's journal.
        let needs_session = |roster: &Roster| self.is_on_demand() || roster.knows(node);
        !self.has_keys() && !self.roster().is_some_and(needs_session)
    }

    /// Queues or sends a message. Call [`Transport::flush`] afterwards. The message may be lost.
    pub fn send<T: Serialize>(&mut self, to: NodeId, message: &T) {
        self.send_as(to, message, Class::default());
    }

    /// Sends a *note*: a value of at most 64 bytes for the process that hosts the other node, not
    /// for its machine. A note overtakes queued messages, and is lost if there is no session with
    /// the node.
    pub fn send_note<T: Serialize>(&mut self, to: NodeId, note: &T) {
        if let Ok(bytes) = postcard::to_stdvec(note) {
            self.sessions.send_note(to, &bytes);
        }
    }

    /// The latest [revision](crate::Identity::revisions) that this node shares with `node`, or
    /// `None` if the two are not connected.
    pub fn revision_with(&self, node: NodeId) -> Option<u32> {
        if node == self.me {
            return Some(*self.sessions.gate.identity.revisions.end());
        }
        let session = self.sessions.current(node)?;
        self.sessions.is_live(node).then_some(session.revision)
    }

    /// True if [`Transport::take_notes`] has something to return.
    pub fn has_notes(&self) -> bool {
        !self.sessions.outputs.notes.is_empty()
    }

    /// Takes the [notes](Self::send_note) that have arrived, with their senders. Notes that do not
    /// decode as `T` are dropped.
    pub fn take_notes<T: Serialize + DeserializeOwned>(&mut self) -> Vec<(NodeId, T)> {
        let notes = self.sessions.outputs.notes.drain(..);
        notes
            .filter_map(|(from, bytes)| Some((from, wire::decode(&bytes).ok()?)))
            .collect()
    }

    /// Like [`Transport::send`], but for a message that is a heartbeat, or is new in some revision.
    pub fn send_as<T: Serialize>(&mut self, to: NodeId, message: &T, class: Class) {
        self.send_packed(to, class, &|| wire::pack(message));
    }

    /// The part of [`Transport::send_as`] that is the same for all types of messages. `pack` is
    /// called only if the message may leave.
    fn send_packed(
        &mut self,
        to: NodeId,
        class: Class,
        pack: &dyn Fn() -> Result<(Form, Vec<u8>), Unsendable>,
    ) {
        let is_rejected = self.roster().is_some_and(|roster| roster.rejects(to));
        if is_rejected || self.is_muted || self.sessions.cut_to.contains(to) {
            self.counters.messages_cut += 1;
            return;
        }
        if !self.sessions.gate.addresses.contains_key(&to) {
            self.counters.messages_unaddressed += 1;
            return;
        }
        let session = self.sessions.current(to);
        if session.is_some_and(|it| it.revision < class.revision) {
            self.counters.messages_withheld += 1;
            return;
        }
        match pack() {
            Ok((form, payload)) => self.send_payload(to, form, &payload, class),
            Err(why) => {
                if self.counters.messages_unsendable == 0 {
                    tracing::error!(
                        node = %self.me,
                        event = "unsendable",
                        "{why}, so it is lost: the protocol has to split it"
                    );
                }
                self.counters.messages_unsendable += 1;
            }
        }
    }

    fn send_payload(&mut self, to: NodeId, form: Form, payload: &[u8], class: Class) {
        let is_plain = payload.len() <= PAYLOAD_BYTES_MAX
            && class.revision <= *self.sessions.gate.identity.revisions.start()
            && self.allows_plain(to)
            && !self.sessions.is_live(to);
        if is_plain && form == Form::Whole && payload.len() <= COALESCED_BYTES_MAX {
            return self.coalesce(to, payload);
        }
        // Keeps the order of the messages to one node.
        self.send_coalesced(to);
        let is_taken = if is_plain {
            self.transmit(to, &self.wire.frame(form, to, payload))
        } else {
            let bytes = [&[form as u8], payload].concat().into();
            self.sessions.send(to, Item { bytes, class })
        };
        self.count_sent(1, is_taken);
    }

    /// Sends everything that may leave now: messages, acknowledgements, retransmissions, handshakes
    /// and reports.
    pub fn flush(&mut self) {
        while let Some(&to) = self.coalesced.keys().next() {
            self.send_coalesced(to);
        }
        self.sessions.poll();
        for Packets { to, bytes, length } in std::mem::take(&mut self.sessions.outputs.packets) {
            self.transmit_all(to, &bytes, length);
        }
    }

    /// Adds a short message to the plain datagram for its receiver.
    fn coalesce(&mut self, to: NodeId, payload: &[u8]) {
        let before = self.coalesced.get(&to).map_or(0, |it| it.bytes.len());
        if PAYLOAD_BYTES_MAX < before + LENGTH_BYTES + payload.len() {
            self.send_coalesced(to);
        }
        let coalesced = self.coalesced.entry(to).or_default();
        coalesced.count += 1;
        let length = u16::try_from(payload.len()).unwrap_or(u16::MAX);
        coalesced.bytes.extend(length.to_le_bytes());
        coalesced.bytes.extend_from_slice(payload);
    }

    fn send_coalesced(&mut self, to: NodeId) {
        let Some(Coalesced { count, bytes }) = self.coalesced.remove(&to) else {
            return;
        };
        // A single message needs no length.
        let datagram = if count == 1 {
            self.wire.frame(Form::Whole, to, &bytes[LENGTH_BYTES..])
        } else {
            self.wire.frame(Form::Several, to, &bytes)
        };
        let is_taken = self.transmit(to, &datagram);
        self.count_sent(count, is_taken);
    }

    fn count_sent(&mut self, messages: u64, are_taken: bool) {
        if are_taken {
            self.counters.messages_out += messages;
        } else {
            self.counters.messages_lost += messages;
        }
    }

    /// Passes a datagram to the kernel. Returns false if there is no route or no buffer for it.
    fn transmit(&mut self, to: NodeId, datagram: &[u8]) -> bool {
        let address = self.sessions.gate.addresses.get(&to).copied();
        address.is_some_and(|it| self.transmit_all(it, datagram, datagram.len()))
    }

    /// Like [`Transport::transmit`], but for datagrams of `length` bytes that lie back to back.
    fn transmit_all(&mut self, address: SocketAddr, datagrams: &[u8], length: usize) -> bool {
        self.counters.datagrams_out += datagrams.chunks(length).len() as u64;
        self.counters.bytes_out += datagrams.len() as u64;
        let sent = if datagrams.len() <= length {
            self.socket.send(datagrams, address)
        } else {
            self.socket.send_all(datagrams, length, address)
        };
        // A full buffer is ordinary congestion. Other errors reveal a missing route, a firewall or
        // too small an MTU.
        if let Err(error) = &sent
            && error.kind() != io::ErrorKind::WouldBlock
            && self.send_errors.insert(error.raw_os_error())
        {
            tracing::warn!(
                node = %self.me,
                event = "send_failed",
                "a datagram of {length} bytes could not be sent to {address} ({error}): check the \
                 route, the firewall and the MTU; this error is logged only once"
            );
        }
        sent.is_ok()
    }
}
