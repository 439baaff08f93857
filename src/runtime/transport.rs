//! The transport: one UDP socket, the addresses of the members, and counters.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Identity;
use super::bulk::{self, Bulk};
use super::channel::Channels;
use super::configuration::Cluster;
pub use super::datagram::MEMBERS_MAX;
use super::metrics::{Page, TypeCounts};
use super::parts::{self, Joiner};
use super::random;
use super::roster::{Admission, Roster};
use super::wire::{
    Content, DATAGRAM_BYTES_MAX, FRAME_BYTES, Form, LENGTH_BYTES, Refusal, Unsendable, Wire,
    decode, is_protected, pack,
};
use mio::{Events, Interest, Poll, Token, Waker};
use quorate_machine::{NodeId, NodeSet};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

/// The longest message that shares a datagram with others, in bytes. A longer one fills a datagram well
/// enough alone.
const COALESCED_BYTES_MAX: usize = 512;

const DATAGRAM: Token = Token(usize::MAX - 1);
const WOKEN: Token = Token(usize::MAX - 2);

/// Counters of a node since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Datagrams received, valid or not.
    pub datagrams_in: u64,
    /// Messages passed to the machine.
    pub messages_in: u64,
    /// Messages passed to the kernel.
    pub messages_out: u64,
    /// Messages that the kernel did not take, which are lost.
    pub messages_lost: u64,
    /// Messages to nodes whose address is unknown.
    pub messages_unaddressed: u64,
    /// Messages too long to send even in parts: a bug in the machine.
    pub messages_unsendable: u64,
    /// Datagrams received with a part of a message.
    pub parts_in: u64,
    /// Datagrams sent with a part of a message.
    pub parts_out: u64,
    /// Messages in both directions that an injected partition dropped, and those of an excluded member.
    pub messages_cut: u64,
    /// Messages passed to the machine, by type.
    pub received: TypeCounts,
    /// Messages passed to the kernel, by type.
    pub sent: TypeCounts,
    /// Events of the machine, by type.
    pub events: TypeCounts,
    /// Batches with at least one step.
    pub batches: u64,
    /// Batches that changed durable state.
    pub commits: u64,
    dropped: [u64; Refusal::ALL.len()],
}

impl Counters {
    /// Datagrams dropped for this reason.
    pub fn dropped(&self, refusal: Refusal) -> u64 {
        self.dropped[refusal as usize]
    }

    /// Writes all counters as metrics.
    pub fn metrics(&self, page: &mut Page) {
        page.types("quorate_messages_received_total", &self.received);
        page.types("quorate_messages_sent_total", &self.sent);
        page.types("quorate_events_total", &self.events);
        for (why, count) in [
            ("not taken by the kernel", self.messages_lost),
            ("unknown address", self.messages_unaddressed),
            ("too long", self.messages_unsendable),
            ("cut off on purpose", self.messages_cut),
        ] {
            let labels = [("why", why)];
            page.value("quorate_messages_lost_total", "counter", &labels, count);
        }
        let name = "quorate_datagrams_received_total";
        page.value(name, "counter", &[], self.datagrams_in);
        for refusal in Refusal::ALL {
            let reason = format!("{refusal}");
            let labels = [("reason", reason.as_str())];
            let count = self.dropped(refusal);
            page.value("quorate_datagrams_dropped_total", "counter", &labels, count);
        }
        page.value(
            "quorate_parts_received_total",
            "counter",
            &[],
            self.parts_in,
        );
        page.value("quorate_parts_sent_total", "counter", &[], self.parts_out);
        page.value("quorate_loop_batches_total", "counter", &[], self.batches);
        page.value("quorate_commits_total", "counter", &[], self.commits);
    }
}

impl fmt::Display for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} messages in, {} out, {} batches, {} commits, {} datagrams dropped",
            self.messages_in,
            self.messages_out,
            self.batches,
            self.commits,
            self.dropped.iter().sum::<u64>(),
        )?;
        let dropped = Refusal::ALL.map(|refusal| (self.dropped(refusal), refusal));
        for (number, (count, refusal)) in dropped.iter().filter(|(n, _)| *n > 0).enumerate() {
            let separator = if number == 0 { ": " } else { ", " };
            write!(f, "{separator}{count} {refusal}")?;
        }
        for (count, what) in [
            (self.messages_lost, "not taken by the kernel"),
            (self.messages_unaddressed, "for unknown addresses"),
            (self.messages_unsendable, "too long to send"),
            (self.messages_cut, "cut off on purpose"),
        ] {
            if count > 0 {
                write!(f, ", {count} messages {what}")?;
            }
        }
        Ok(())
    }
}

/// The result of reading the socket once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received<T> {
    /// No datagram waits.
    Nothing,
    /// A datagram was dropped, and counted.
    Dropped,
    /// A datagram without a message of its own: a part of an incomplete message, or a handshake.
    Part,
    /// A message.
    Message {
        /// The sender: proven if channels protect the messages, else as claimed.
        from: NodeId,
        /// The message.
        message: T,
    },
}

/// A non-blocking, unreliable datagram socket.
pub trait Socket {
    /// Reads the next datagram into `buffer`, and returns its length and its sender. A datagram longer than
    /// `buffer` is truncated.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WouldBlock`] and the like if none waits; any other kind if the socket fails.
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    /// Sends a datagram.
    ///
    /// # Errors
    ///
    /// If it was not taken. It is then lost.
    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()>;
}

/// A UDP socket of the operating system, with a way to wait for it.
#[derive(Debug)]
pub struct Udp {
    socket: mio::net::UdpSocket,
    poll: Poll,
    events: Events,
    waker: Arc<Waker>,
    /// The last read found no datagram. Polling is edge-triggered, so only then does it report the next one.
    drained: bool,
}

impl Udp {
    /// Registers the socket for polling.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn new(socket: UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        // The system grants what it allows. Less only loses more datagrams in bursts.
        let _ = socket2::SockRef::from(&socket).set_recv_buffer_size(1 << 20);
        let mut socket = mio::net::UdpSocket::from_std(socket);
        let poll = Poll::new()?;
        poll.registry()
            .register(&mut socket, DATAGRAM, Interest::READABLE)?;
        let waker = Arc::new(Waker::new(poll.registry(), WOKEN)?);
        Ok(Self {
            socket,
            poll,
            events: Events::with_capacity(1024),
            waker,
            drained: false,
        })
    }
}

impl Socket for Udp {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let received = self.socket.recv_from(buffer);
        self.drained = matches!(&received, Err(error) if error.kind() == ErrorKind::WouldBlock);
        received
    }

    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        self.socket.send_to(datagram, to).map(|_| ())
    }
}

/// Faults to inject into a node's datagrams, for demonstrations and tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chaos {
    /// Drops everything between the node and these.
    Cut(NodeSet),
    /// Drops what the node receives from these, and nothing that it sends.
    Deaf(NodeSet),
    /// Drops this percentage of what the node sends.
    Lose(u8),
    /// Delays each datagram that the node sends by up to this many milliseconds.
    Delay(u16),
    /// Ends all injected faults.
    Heal,
}

impl fmt::Display for Chaos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cut(others) => write!(f, "cut {others}"),
            Self::Deaf(others) => write!(f, "drop what arrives from {others}"),
            Self::Lose(percent) => write!(f, "lose {percent} % of what is sent"),
            Self::Delay(ms) => write!(f, "hold back what is sent for up to {ms} ms"),
            Self::Heal => f.write_str("heal what was broken"),
        }
    }
}

/// The faults that are injected now.
#[derive(Debug, Default)]
struct InjectedFaults {
    cut: NodeSet,
    unheard: NodeSet,
    lost_percent: u8,
    delay_ms: u16,
    /// Delayed datagrams, by the time when they leave and the order in which they were sent.
    held: BTreeMap<(Duration, u64), (Vec<u8>, SocketAddr)>,
    count: u64,
}

impl InjectedFaults {
    fn drops_from(&self, from: NodeId) -> bool {
        self.cut.contains(from) || self.unheard.contains(from)
    }

    /// True if the datagram is dropped or delayed.
    fn apply(&mut self, now: Duration, datagram: &[u8], to: SocketAddr) -> bool {
        if self.lost_percent == 0 && self.delay_ms == 0 {
            return false;
        }
        self.count += 1;
        // Without random numbers nothing is dropped.
        let drawn = random().unwrap_or(u64::MAX);
        if drawn % 100 < u64::from(self.lost_percent) {
            return true;
        }
        let delay = Duration::from_millis((drawn >> 32) % (u64::from(self.delay_ms) + 1));
        let held = (datagram.to_vec(), to);
        self.held.insert((now + delay, self.count), held);
        true
    }
}

/// Messages to one node that share a datagram.
#[derive(Debug, Default)]
struct Coalesced {
    count: u64,
    /// Each message after its length.
    bytes: Vec<u8>,
}

/// A socket, and the nodes that it reaches.
#[derive(Debug)]
pub struct Transport<S = Udp> {
    socket: S,
    faults: InjectedFaults,
    now: Duration,
    coalesced: BTreeMap<NodeId, Coalesced>,
    /// Messages that shared a datagram with an earlier one, not yet received.
    ready: VecDeque<(NodeId, Vec<u8>)>,
    wire: Wire,
    /// None if messages are not protected.
    channels: Option<Channels>,
    joiner: Joiner,
    bulk: BTreeMap<NodeId, Bulk>,
    /// Number of the next message sent in parts.
    next_number: u64,
    me: NodeId,
    members: BTreeMap<NodeId, SocketAddr>,
    /// Counters of what was sent and received.
    pub counters: Counters,
    first_drops: Vec<(Refusal, SocketAddr)>,
    /// True while the node must not take part: its machine's messages are lost.
    pub(crate) is_muted: bool,
    /// True while others reject the node: messages to it are lost, so that they add no commits to its journal.
    pub(crate) is_rejected: bool,
}

impl Transport {
    /// A transport for the node that `identity` names. Members are reachable at these addresses alone.
    /// Datagrams of all other senders are dropped.
    ///
    /// # Errors
    ///
    /// If the operating system cannot poll the socket.
    pub fn new(
        socket: UdpSocket,
        identity: &Identity,
        members: BTreeMap<NodeId, SocketAddr>,
    ) -> io::Result<Self> {
        Ok(Self {
            // A random start, so that no part is joined with those of an earlier process.
            next_number: random()?,
            ..Self::with_socket(Udp::new(socket)?, identity, members)
        })
    }

    /// Waits for a datagram, the waker, a signal or the time `longest`.
    ///
    /// # Errors
    ///
    /// If polling fails.
    pub fn wait(&mut self, longest: Duration) -> io::Result<()> {
        let is_idle = self.socket.drained && self.ready.is_empty();
        self.wait_until_woken(if is_idle { longest } else { Duration::ZERO })
    }

    /// As [`Transport::wait`], but not ended by datagrams that wait already, for callers that would not read
    /// them.
    ///
    /// # Errors
    ///
    /// If polling fails.
    pub fn wait_until_woken(&mut self, longest: Duration) -> io::Result<()> {
        let Udp { poll, events, .. } = &mut self.socket;
        match poll.poll(events, Some(longest)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// The registry for further sockets that end a wait, and the events of the last wait.
    pub(crate) fn polled(&self) -> (&mio::Registry, &Events) {
        (self.socket.poll.registry(), &self.socket.events)
    }

    /// A handle that ends a wait from any thread.
    pub fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.socket.waker)
    }
}

impl<S: Socket> Transport<S> {
    /// As [`Transport::new`], on any socket.
    pub fn with_socket(
        socket: S,
        identity: &Identity,
        members: BTreeMap<NodeId, SocketAddr>,
    ) -> Self {
        Self {
            socket,
            faults: InjectedFaults::default(),
            now: Duration::ZERO,
            coalesced: BTreeMap::new(),
            ready: VecDeque::new(),
            wire: Wire::new(identity),
            channels: None,
            joiner: Joiner::default(),
            bulk: BTreeMap::new(),
            next_number: 0,
            me: identity.node,
            members,
            counters: Counters::default(),
            first_drops: Vec::new(),
            is_muted: false,
            is_rejected: false,
        }
    }

    /// Encrypts and authenticates all messages from now on, and drops all others. Only
    /// [insecure](Channels::insecure) channels also accept plain messages, from members of older versions.
    #[must_use]
    pub fn protected(mut self, channels: Channels) -> Self {
        self.channels = Some(channels);
        self
    }

    /// The channels that protect the messages, if any.
    pub fn channels(&self) -> Option<&Channels> {
        self.channels.as_ref()
    }

    pub(crate) fn is_on_demand(&self) -> bool {
        self.channels().is_some_and(Channels::is_on_demand)
    }

    pub(crate) fn roster(&self) -> Option<&Roster> {
        self.channels.as_ref()?.roster.as_ref()
    }

    pub(crate) fn roster_mut(&mut self) -> Option<&mut Roster> {
        self.channels.as_mut()?.roster.as_mut()
    }

    /// Forgets a member's journal, and ends the sessions that were judged by it.
    pub(crate) fn forget(&mut self, node: NodeId, next: Option<u64>) -> io::Result<()> {
        self.end_sessions(|other| other == node);
        self.roster_mut()
            .map_or(Ok(()), |roster| roster.forget(node, next))
    }

    /// Ends the sessions with some members: nothing that was sent in them arrives any more.
    pub(crate) fn end_sessions(&mut self, with: impl Fn(NodeId) -> bool) {
        self.ready.retain(|(from, _)| !with(*from));
        self.bulk.retain(|node, _| !with(*node));
        if let Some(channels) = &mut self.channels {
            let nodes = self.members.keys().filter(|node| with(**node));
            nodes.for_each(|node| channels.reconnect(*node));
        }
    }

    /// Takes the members' addresses and keys from new settings.
    pub(crate) fn set_members(&mut self, cluster: &Cluster) {
        let before = std::mem::replace(&mut self.members, cluster.members.clone());
        if let Some(channels) = &mut self.channels {
            channels.set_keys(cluster);
            let moved = cluster
                .members
                .iter()
                .filter(|(node, at)| before.get(node) != Some(at));
            moved.for_each(|(node, _)| channels.reconnect(*node));
        }
    }

    /// Advances the time: retries handshakes that are due, and sends datagrams whose delay is over.
    pub fn advance(&mut self, now: Duration) {
        self.now = now;
        for to in self.bulk.keys().copied().collect::<Vec<_>>() {
            self.with_bulk(to, |bulk| bulk.advance(now));
        }
        while let Some(entry) = self.faults.held.first_entry()
            && entry.key().0 <= now
        {
            let (datagram, to) = entry.remove();
            // A datagram that is not taken is lost.
            let _ = self.socket.send(&datagram, to);
        }
        if let Some(channels) = &mut self.channels {
            channels.advance(now);
            if channels.is_on_demand() {
                self.bulk.retain(|node, _| channels.is_peer(*node));
                self.joiner.retain(|node| channels.is_peer(node));
            }
            self.send_from_channels();
        }
    }

    /// Changes the transfers with a member, and sends what they have ready.
    fn with_bulk<T>(&mut self, to: NodeId, change: impl FnOnce(&mut Bulk) -> T) -> T {
        let bulk = self.bulk.entry(to).or_default();
        let (result, ready) = (change(bulk), std::mem::take(&mut bulk.ready));
        if !ready.is_empty() && !self.is_cut(to) {
            self.counters.parts_out += ready.iter().filter(|it| it.0 == Form::Part).count() as u64;
            self.transmit(to, 0, &ready);
        }
        result
    }

    fn is_cut(&self, to: NodeId) -> bool {
        let rejects = self.roster().is_some_and(|it| it.rejects(to));
        rejects || self.is_muted || self.faults.cut.contains(to)
    }

    /// Sends handshakes, and messages that waited for one.
    fn send_from_channels(&mut self) {
        let outgoing = self.channels.as_mut().map(Channels::outgoing);
        for (to, datagram) in outgoing.unwrap_or_default() {
            if let Some(address) = self.members.get(&to)
                && !self.faults.cut.contains(to)
                && !self.faults.apply(self.now, &datagram, *address)
            {
                // A datagram that is not taken is lost.
                let _ = self.socket.send(&datagram, *address);
            }
        }
    }

    /// The time when the next delayed datagram leaves, if any.
    pub fn wakes_at(&self) -> Option<Duration> {
        let first = self.faults.held.first_key_value();
        let resends = self.bulk.values().filter_map(Bulk::wakes_at);
        resends.chain(first.map(|((due, _), _)| *due)).min()
    }

    /// The socket.
    pub fn socket_mut(&mut self) -> &mut S {
        &mut self.socket
    }

    /// Drops from now on all messages between this node and `others`, and no others.
    pub fn cut(&mut self, others: NodeSet) {
        self.inject(Chaos::Cut(others));
    }

    /// Injects these faults from now on, beside those of other kinds.
    pub fn inject(&mut self, chaos: Chaos) {
        let faults = &mut self.faults;
        match chaos {
            Chaos::Cut(others) => faults.cut = others,
            Chaos::Deaf(others) => faults.unheard = others,
            Chaos::Lose(percent) => faults.lost_percent = percent,
            Chaos::Delay(ms) => faults.delay_ms = ms,
            Chaos::Heal => {
                faults.cut = NodeSet::default();
                faults.unheard = NodeSet::default();
                (faults.lost_percent, faults.delay_ms) = (0, 0);
            }
        }
    }

    /// Receives the next message, if any.
    ///
    /// # Errors
    ///
    /// If the socket fails.
    pub fn receive<T: Debug + Serialize + DeserializeOwned>(&mut self) -> io::Result<Received<T>> {
        if let Some((from, payload)) = self.ready.pop_front() {
            let message = decode(&payload).map(|message| Some((from, message)));
            return Ok(self.received(message, None));
        }
        // One byte more than the longest datagram, to detect longer ones.
        let mut buffer = [0; DATAGRAM_BYTES_MAX + 1];
        let (length, address) = match self.socket.receive(&mut buffer) {
            Ok(received) => received,
            Err(error) if is_nothing(&error) => return Ok(Received::Nothing),
            Err(error) => return Err(error),
        };
        self.counters.datagrams_in += 1;
        let opened = self.open(&buffer[..length], address);
        Ok(self.received(opened, Some(address)))
    }

    /// Counts the message, or the reason to drop it.
    fn received<T: Debug>(
        &mut self,
        opened: Result<Option<(NodeId, T)>, Refusal>,
        address: Option<SocketAddr>,
    ) -> Received<T> {
        match opened {
            Ok(Some((from, _))) if self.is_rejected || self.faults.drops_from(from) => {
                self.counters.messages_cut += 1;
                Received::Dropped
            }
            Ok(Some((from, message))) => {
                self.counters.messages_in += 1;
                self.counters.received.count(&message);
                Received::Message { from, message }
            }
            Ok(None) => Received::Part,
            Err(refusal) => {
                if self.counters.dropped(refusal) == 0 {
                    self.first_drops
                        .extend(address.map(|address| (refusal, address)));
                }
                self.counters.dropped[refusal as usize] += 1;
                Received::Dropped
            }
        }
    }

    /// Opens a datagram: the message that it carries or completes, if any.
    fn open<T: Serialize + DeserializeOwned>(
        &mut self,
        datagram: &[u8],
        address: SocketAddr,
    ) -> Result<Option<(NodeId, T)>, Refusal> {
        if let Some(channels) = &self.channels
            && (!channels.is_insecure() || is_protected(datagram))
        {
            // The cheap checks come first, before any cryptography.
            let from = channels.sender(datagram)?;
            self.admit(from, address)?;
            if self.faults.drops_from(from) {
                self.counters.messages_cut += 1;
                return Ok(None);
            }
            let channels = self.channels.as_mut();
            let opened = channels.map_or(Ok(None), |channels| channels.open(from, datagram));
            self.send_from_channels();
            let Some((form, payload)) = opened? else {
                return Ok(None);
            };
            return self.unpack(from, form.content(&payload)?);
        }
        let (from, content) = self.wire.unframe(datagram)?;
        // Decoded before the sender is admitted, so that an invalid message leaves the roster unchanged.
        if let Content::Whole(payload) = &content {
            let message = decode(payload)?;
            self.admit_plain(from, address)?;
            return Ok(Some((from, message)));
        }
        self.admit_plain(from, address)?;
        self.unpack(from, content)
    }

    /// Decodes the message, or the first of several. The others are received next.
    fn unpack<T: Serialize + DeserializeOwned>(
        &mut self,
        from: NodeId,
        content: Content<'_>,
    ) -> Result<Option<(NodeId, T)>, Refusal> {
        match content {
            Content::Whole(payload) => Ok(Some((from, decode(&payload)?))),
            Content::Part(part) => self.join(from, part),
            Content::Several(messages) => {
                let Some((first, others)) = messages.split_first() else {
                    return Err(Refusal::Undecodable); // Nobody sends none.
                };
                let others = others.iter().map(|other| (from, other.to_vec()));
                self.ready.extend(others);
                Ok(Some((from, decode(first)?)))
            }
        }
    }

    /// Adds a part. Returns the message once all its parts are there.
    fn join<T: Serialize + DeserializeOwned>(
        &mut self,
        from: NodeId,
        part: &[u8],
    ) -> Result<Option<(NodeId, T)>, Refusal> {
        self.counters.parts_in += 1;
        let now = self.now;
        let joined = if bulk::is_bulk(part) {
            self.with_bulk(from, |bulk| bulk.receive(now, part))
        } else {
            self.joiner.join(from, part)
        };
        match joined? {
            Some(payload) => Ok(Some((from, decode(&payload)?))),
            None => Ok(None),
        }
    }

    /// The first datagram dropped for each reason since the last call. Logged, it reveals a wrong
    /// configuration, while a flood does not fill the log.
    pub fn first_drops(&mut self) -> Vec<(Refusal, SocketAddr)> {
        std::mem::take(&mut self.first_drops)
    }

    /// Sends a message, or loses it. Short messages to one node share a datagram, which leaves with
    /// [`Transport::flush`].
    pub fn send<T: Debug + Serialize>(&mut self, to: NodeId, message: &T) {
        if self.is_cut(to) {
            self.counters.messages_cut += 1;
            return;
        }
        if !self.members.contains_key(&to) {
            self.counters.messages_unaddressed += 1;
            return;
        }
        let packed = match pack(message) {
            Err(Unsendable::TooLong) => {
                self.next_number = self.next_number.wrapping_add(1);
                match postcard::to_stdvec(message) {
                    Ok(bytes) if (bulk::BYTES_MIN..=bulk::BYTES_MAX).contains(&bytes.len()) => {
                        self.counters.sent.count(message);
                        return self.send_long(to, bytes);
                    }
                    Ok(bytes) if bytes.len() <= parts::MESSAGE_BYTES_MAX => {
                        Ok(parts::cut(self.next_number, &bytes)
                            .map(|part| (Form::Part, part))
                            .collect())
                    }
                    Ok(_) | Err(_) => Err(Unsendable::TooLong),
                }
            }
            packed => packed.map(|packed| std::vec![packed]),
        };
        let Ok(packed) = packed else {
            self.counters.messages_unsendable += 1;
            return;
        };
        self.counters.sent.count(message);
        if let [(Form::Whole, payload)] = packed.as_slice()
            && payload.len() <= COALESCED_BYTES_MAX
        {
            return self.coalesce(to, payload);
        }
        // Keeps the order of messages to one node.
        self.send_coalesced(to);
        if 1 < packed.len() {
            self.counters.parts_out += packed.len() as u64;
        }
        self.send_datagrams(to, 1, &packed);
    }

    fn send_long(&mut self, to: NodeId, bytes: Vec<u8>) {
        self.send_coalesced(to);
        let (now, number) = (self.now, self.next_number);
        if self.with_bulk(to, |bulk| bulk.send(now, number, bytes)) {
            self.counters.messages_out += 1;
        } else {
            self.counters.messages_lost += 1;
        }
    }

    /// Sends the datagrams that short messages share.
    pub fn flush(&mut self) {
        let coalesced: Vec<NodeId> = self.coalesced.keys().copied().collect();
        for to in coalesced {
            self.send_coalesced(to);
        }
        self.send_from_channels();
    }

    /// Adds a short message to the datagram for its receiver.
    fn coalesce(&mut self, to: NodeId, payload: &[u8]) {
        let before = self
            .coalesced
            .get(&to)
            .map_or(0, |coalesced| coalesced.bytes.len());
        if before + LENGTH_BYTES + payload.len() > DATAGRAM_BYTES_MAX - FRAME_BYTES {
            self.send_coalesced(to);
        }
        let coalesced = self.coalesced.entry(to).or_default();
        coalesced.count += 1;
        let length = u16::try_from(payload.len()).unwrap_or(u16::MAX);
        coalesced.bytes.extend(length.to_le_bytes());
        coalesced.bytes.extend_from_slice(payload);
    }

    /// Sends the shared datagram for one node.
    fn send_coalesced(&mut self, to: NodeId) {
        if let Some(Coalesced { count, mut bytes }) = self.coalesced.remove(&to) {
            // A single message needs no length.
            let form = if count == 1 {
                bytes.drain(..LENGTH_BYTES);
                Form::Whole
            } else {
                Form::Several
            };
            self.send_datagrams(to, count, &[(form, bytes)]);
        }
    }

    /// Sends `count` messages to a node, as these payloads.
    fn send_datagrams(&mut self, to: NodeId, count: u64, packed: &[(Form, Vec<u8>)]) {
        if self
            .bulk
            .get_mut(&to)
            .is_some_and(|bulk| bulk.holds_back(self.now, packed))
        {
            self.counters.messages_out += count;
        } else {
            self.transmit(to, count, packed);
        }
    }

    fn transmit(&mut self, to: NodeId, count: u64, packed: &[(Form, Vec<u8>)]) {
        let Some(&address) = self.members.get(&to) else {
            self.counters.messages_unaddressed += count;
            return;
        };
        let mut taken = packed.iter().map(|(form, payload)| {
            let datagram = match &mut self.channels {
                Some(channels) if !channels.is_plain(to) => channels.seal(to, *form, payload),
                Some(_) | None => Some(self.wire.frame(*form, to, payload)),
            };
            match datagram {
                Some(datagram) if !self.faults.apply(self.now, &datagram, address) => {
                    self.socket.send(&datagram, address)
                }
                // The message waits for a channel, or an injected fault took it.
                Some(_) | None => Ok(()),
            }
        });
        if taken.all(|taken| taken.is_ok()) {
            self.counters.messages_out += count;
        } else {
            // No route, no buffer, a firewall: all are message loss, which machines tolerate.
            self.counters.messages_lost += count;
        }
    }

    /// Checks that `from` may send from `address` without a session.
    fn admit_plain(&mut self, from: NodeId, address: SocketAddr) -> Result<(), Refusal> {
        self.admit(from, address)?;
        if self.channels().is_some_and(|it| !it.is_plain(from)) {
            return Err(Refusal::NoSession);
        }
        if !self.faults.drops_from(from)
            && let Some(roster) = self.roster_mut()
        {
            roster.on_report(from, &[], &mut Admission::default());
        }
        Ok(())
    }

    /// Checks that `from` may send from `address`.
    fn admit(&self, from: NodeId, address: SocketAddr) -> Result<(), Refusal> {
        match self.members.get(&from) {
            // Messages to itself never reach the network.
            Some(_) if from == self.me => Err(Refusal::WrongAddress),
            Some(member) if (member.ip(), member.port()) != (address.ip(), address.port()) => {
                Err(Refusal::WrongAddress)
            }
            Some(_) => Ok(()),
            None => Err(Refusal::UnknownSender),
        }
    }
}

/// True of errors that mean only that no datagram waits. An ICMP reply to an earlier datagram, such as port
/// unreachable, is one of them: that datagram is lost.
fn is_nothing(error: &io::Error) -> bool {
    let kind = error.kind();
    [
        ErrorKind::WouldBlock,
        ErrorKind::TimedOut,
        ErrorKind::Interrupted,
        ErrorKind::ConnectionRefused,
        ErrorKind::ConnectionReset,
        ErrorKind::HostUnreachable,
        ErrorKind::NetworkUnreachable,
    ]
    .contains(&kind)
}
