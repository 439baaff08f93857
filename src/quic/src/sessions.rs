//! The sessions of one node: who opens them, which one is used, and when they end.
//!
//! A node *dials* a peer if it has a message and no session, or if its session has stalled. That
//! one rule covers restarts, moves and partitions. It does not rely on QUIC's own retransmissions,
//! since their interval doubles for as long as an outage lasts.
//!
//! Both nodes may dial at once, so a pair has up to two established sessions, one dialled by each.
//! A node reads from both, and sends in its *current* one.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quinn_proto::{
    ConnectionHandle, ConnectionIdGenerator, DatagramEvent, Endpoint, EndpointConfig,
    EndpointEvent, Event, FixedLengthConnectionIdParser, HashedConnectionIdGenerator, Incoming,
    ProtectedHeader,
};
use quorate_machine::NodeId;
use quorate_udp::{Names, Options, PublicKey, Received, Route, SecretKey, Socket, Unsendable};

use crate::outbox::Outbox;
use crate::session::Session;
use crate::ticket::{TAG_BYTES, Ticket, Tickets};
use crate::tls::{self, Tls};

/// The time after which another handshake is begun beside the unfinished ones.
const DIAL_INTERVAL: Duration = Duration::from_millis(250);
/// The time after which a handshake is given up, and so are the messages that wait for one. With
/// the intervals between dials and between answers, this bounds the handshakes with a peer.
const HANDSHAKE_MAX: Duration = Duration::from_secs(2);
/// Further packets wait for the next turn, so that a flood cannot starve timers and client
/// requests.
const PACKETS_PER_TURN_MAX: usize = 1024;
/// The bit in the first byte that marks the packets of a handshake (RFC 9000, §17.2).
const LONG_HEADER: u8 = 0x80;

const FOREIGN: &str = "it is damaged, or its sender does not use quorate's QUIC transport";
const WRONG_KEY: &str = "its sender and this node disagree about their keys";

/// Another member.
#[derive(Debug)]
struct Peer {
    key: PublicKey,
    tickets: Tickets,
    /// The address that this node was given, and the one at which the peer last proved its key.
    given_address: Option<SocketAddr>,
    proved_address: Option<SocketAddr>,
    current: Option<ConnectionHandle>,
    outbox: Outbox,
    next_dial: Instant,
    /// The number of dials since a session was last established.
    dials: usize,
}

impl Peer {
    /// The time at which to dial, if nothing else happens before.
    fn dials_at(&self, sessions: &BTreeMap<ConnectionHandle, Session>) -> Option<Instant> {
        match self.current {
            Some(handle) => Some(sessions[&handle].stalls_at()?.max(self.next_dial)),
            None => (!self.outbox.is_empty()).then_some(self.next_dial),
        }
    }
}

/// The socket of a node, and its sessions with all peers.
#[derive(Debug)]
pub(crate) struct Sessions {
    node: NodeId,
    fingerprint: u32,
    secret: SecretKey,
    tls: Tls,
    socket: Socket,
    is_ipv6: bool,
    pub(crate) names: Names,
    buffer: Vec<u8>,
    endpoint: Endpoint,
    peers: BTreeMap<NodeId, Peer>,
    /// The peer of each session is in `peers`.
    all: BTreeMap<ConnectionHandle, Session>,
    /// True if packets have arrived since the last delivery.
    has_news: bool,
    dropped: Vec<(SocketAddr, &'static str)>,
}

/// Makes the connection ids of a node, and recognises them even after a restart. They are no
/// secret: they only tell the late packets of ended sessions from those that are worth a warning.
fn connection_ids(fingerprint: u32) -> HashedConnectionIdGenerator {
    HashedConnectionIdGenerator::from_key(fingerprint.into())
}

impl Sessions {
    pub(crate) fn bind(options: &Options, fingerprint: u32) -> io::Result<Self> {
        let keys = options.keys.as_ref().ok_or_else(|| {
            let advice = "QUIC needs keys: set `Options::keys`, or use plain UDP";
            io::Error::new(io::ErrorKind::InvalidInput, advice)
        })?;
        let address = options.listen_address()?;
        let mut config = EndpointConfig::default();
        config
            .cid_generator(move || Box::new(connection_ids(fingerprint)))
            .grease_quic_bit(false);
        let socket = Socket::bind(address)?;
        let mut sessions = Self {
            node: options.node,
            fingerprint,
            secret: keys.secret.clone(),
            tls: Tls::new(&keys.secret, fingerprint)?,
            names: Names::new(socket.waker()),
            socket,
            is_ipv6: address.is_ipv6(),
            // The socket lets IP fragment, so QUIC must not probe for larger packets than 1,200.
            endpoint: Endpoint::new(Arc::new(config), None, false, None),
            buffer: vec![0; 1 << 16],
            peers: BTreeMap::new(),
            all: BTreeMap::new(),
            has_news: false,
            dropped: Vec::new(),
        };
        for (node, key) in &keys.public {
            sessions.insert_peer(*node, options.peers.get(node).copied(), *key);
        }
        for (node, name) in &options.names {
            sessions.names.insert(*node, name);
        }
        Ok(sessions)
    }

    pub(crate) fn insert_peer(
        &mut self,
        node: NodeId,
        address: Option<SocketAddr>,
        key: PublicKey,
    ) {
        if node == self.node {
            return;
        }
        if self.peers.get(&node).is_some_and(|peer| peer.key != key) {
            self.remove_peer(node);
        }
        self.peers.entry(node).or_insert_with(|| Peer {
            key,
            tickets: Tickets::new(&self.secret, &key),
            given_address: None,
            proved_address: None,
            current: None,
            outbox: Outbox::default(),
            next_dial: Instant::now(),
            dials: 0,
        });
        self.names.remove(node);
        self.set_address(node, address);
    }

    fn set_address(&mut self, node: NodeId, address: Option<SocketAddr>) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        // A socket for IPv6 reports IPv4 sources as mapped addresses, and QUIC compares addresses.
        peer.given_address = address.map(|address| match address {
            SocketAddr::V4(v4) if self.is_ipv6 => (v4.ip().to_ipv6_mapped(), v4.port()).into(),
            SocketAddr::V4(_) | SocketAddr::V6(_) => address,
        });
        peer.next_dial = Instant::now();
    }

    pub(crate) fn remove_peer(&mut self, node: NodeId) {
        self.close_where(|session| session.peer == node);
        self.peers.remove(&node);
        self.names.remove(node);
    }

    /// Queues a message until the next [`Sessions::transmit`].
    pub(crate) fn send(&mut self, to: NodeId, message: &[u8]) -> Result<(), Unsendable> {
        // Until its name resolves, a peer is like one that is down.
        let has_name = self.names.contains(to);
        let peer = self
            .peers
            .get_mut(&to)
            .filter(|peer| has_name || peer.given_address.or(peer.proved_address).is_some())
            .ok_or(Unsendable::UnknownPeer)?;
        let under_way = peer.current.map(|handle| &*self.all[&handle].under_way);
        peer.outbox.push(message, under_way.unwrap_or_default());
        Ok(())
    }

    /// Dials where that is due, and sends all packets that may be sent now.
    pub(crate) fn transmit(&mut self) {
        let now = Instant::now();
        let due: Vec<NodeId> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.dials_at(&self.all).is_some_and(|at| at <= now))
            .map(|(node, _)| *node)
            .collect();
        for node in due {
            self.dial(node, now);
        }
        for (handle, session) in &mut self.all {
            let outbox = self
                .peers
                .get_mut(&session.peer)
                .filter(|peer| peer.current == Some(*handle) && !peer.outbox.is_empty())
                .map(|peer| &mut peer.outbox);
            if session.is_touched || outbox.is_some() {
                session.transmit(outbox, &mut self.socket, now);
            }
        }
    }

    fn dial(&mut self, to: NodeId, now: Instant) {
        let peer = self.peers.get_mut(&to).expect("only peers are dialled");
        peer.next_dial = now + DIAL_INTERVAL;
        peer.outbox.expire(HANDSHAKE_MAX);
        let mut addresses = [peer.proved_address, peer.given_address];
        addresses.rotate_left(peer.dials % 2);
        peer.dials += 1;
        let ticket = Ticket {
            fingerprint: self.fingerprint,
            from: self.node,
            to,
            timestamp: peer.tickets.next_timestamp(),
        };
        let config = self.tls.client(peer.tickets.tag(&ticket), ticket.encode());
        // An unusable address, such as one with port 0, is like a peer that does not answer.
        if let Some(address) = addresses.into_iter().flatten().next()
            && let Ok((handle, connection)) = self.endpoint.connect(now, config, address, "quorate")
        {
            self.all.insert(handle, Session::new(to, connection, now));
        }
    }

    /// Handles the packets that have arrived and the timers that are due, and returns the number of
    /// packets. Messages stay in their streams, under flow control, until [`Sessions::deliver`].
    pub(crate) fn receive(&mut self) -> io::Result<usize> {
        for (node, address) in self.names.changes().collect::<Vec<_>>() {
            self.set_address(node, Some(address));
        }
        let mut packets = 0;
        while packets < PACKETS_PER_TURN_MAX
            && let Some((length, route)) = self.socket.receive(&mut self.buffer)?
        {
            packets += 1;
            self.has_news = true;
            if let Err(reason) = self.handle_packet(length, route) {
                self.note_dropped(route.remote, reason);
            }
        }
        self.advance(Instant::now());
        Ok(packets)
    }

    fn note_dropped(&mut self, source: SocketAddr, reason: &'static str) {
        if self.dropped.len() < PACKETS_PER_TURN_MAX {
            self.dropped.push((source, reason));
        }
    }

    /// Handles the packet in `buffer`, which may come from anyone.
    fn handle_packet(&mut self, length: usize, route: Route) -> Result<(), &'static str> {
        let now = Instant::now();
        let mut admitted = None;
        if length > 0 && self.buffer[0] & LONG_HEADER != 0 {
            admitted = self.admit(length, now)?;
        }
        // Without a ticket, the endpoint is no server, and spends nothing on a new handshake.
        let server = admitted.map(|_| Arc::clone(&self.tls.server));
        self.endpoint.set_server_config(server);
        let packet = BytesMut::from(&self.buffer[..length]);
        let unsent = &mut Vec::new();
        match self
            .endpoint
            .handle(now, route.remote, route.local, None, packet, unsent)
        {
            Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                let session = self.all.get_mut(&handle).ok_or(FOREIGN)?;
                session.connection.handle_event(event);
                session.is_touched = true;
                Ok(())
            }
            Some(DatagramEvent::NewConnection(incoming)) => {
                let ticket = admitted.expect("the endpoint was a server only with a ticket");
                self.accept(&ticket, incoming, now)
            }
            // No stateless reset or other response is sent. A member finds that it has stalled.
            Some(DatagramEvent::Response(_)) | None => self.check_header(length).map(drop),
        }
    }

    /// Checks the header in `buffer`, without decrypting anything. Returns its authentic ticket, or
    /// `None` if it bears a connection id of this node.
    fn check_header(&self, length: usize) -> Result<Option<Ticket>, &'static str> {
        let packet = &self.buffer[..length];
        let ids = connection_ids(self.fingerprint);
        let parser = FixedLengthConnectionIdParser::new(ids.cid_len());
        let mut cursor = io::Cursor::new(packet.into());
        let header = ProtectedHeader::decode(&mut cursor, &parser, &[1], false).or(Err(FOREIGN))?;
        let id = *header.dst_cid();
        if id.len() == ids.cid_len() && ids.validate(&id).is_ok() {
            return Ok(None);
        }
        let ProtectedHeader::Initial(initial) = header else {
            return Err(FOREIGN);
        };
        let ticket = packet
            .get(initial.token_pos)
            .and_then(Ticket::decode)
            .filter(|_| id.len() == TAG_BYTES)
            .ok_or(FOREIGN)?;
        if ticket.fingerprint != self.fingerprint {
            return Err("it is of another cluster, protocol or version, or has other settings");
        }
        if ticket.to != self.node {
            return Err("it is meant for another node, so its sender has a wrong address");
        }
        let peer = self
            .peers
            .get(&ticket.from)
            .ok_or("its sender is not among the peers")?;
        let is_authentic = peer.tickets.is_authentic(&ticket, id);
        is_authentic.then_some(Some(ticket)).ok_or(WRONG_KEY)
    }

    /// Returns the ticket of the packet in `buffer`, if that packet may begin a handshake. A void
    /// ticket is no error, because QUIC retransmits the first packet of every dial.
    fn admit(&mut self, length: usize, now: Instant) -> Result<Option<Ticket>, &'static str> {
        Ok(self.check_header(length)?.filter(|ticket| {
            let peer = self.peers.get_mut(&ticket.from);
            peer.is_some_and(|peer| peer.tickets.admit(ticket.timestamp, now))
        }))
    }

    fn accept(
        &mut self,
        ticket: &Ticket,
        incoming: Incoming,
        now: Instant,
    ) -> Result<(), &'static str> {
        let accepted = self.endpoint.accept(incoming, now, &mut Vec::new(), None);
        // A damaged packet has not reached TLS, so its ticket stays valid for the next copy.
        let is_damaged = matches!(&accepted, Err(error) if error.response.is_none());
        if !is_damaged && let Some(peer) = self.peers.get_mut(&ticket.from) {
            peer.tickets.spend(ticket.timestamp, now);
        }
        let (handle, connection) = accepted.or(Err(FOREIGN))?;
        let session = Session::new(ticket.from, connection, now);
        self.all.insert(handle, session);
        Ok(())
    }

    /// Handles the timers and events of all connections, and ends the handshakes that are over.
    fn advance(&mut self, now: Instant) {
        let mut handshakes = Vec::new();
        for (&handle, session) in &mut self.all {
            if !session.is_established {
                handshakes.push(handle);
            }
            let connection = &mut session.connection;
            if connection.poll_timeout().is_some_and(|at| at <= now) {
                connection.handle_timeout(now);
                session.is_touched = true;
            }
            while let Some(event) = connection.poll_endpoint_events() {
                // `close` frees the handle, and the endpoint must not reuse it before.
                if !event.is_drained()
                    && let Some(answer) = self.endpoint.handle_event(handle, event)
                {
                    connection.handle_event(answer);
                }
            }
            while let Some(event) = connection.poll() {
                if let Event::ConnectionLost { reason } = event {
                    let peer = session.peer;
                    tracing::debug!(node = %self.node, %peer, %reason, "a session has ended");
                }
            }
            if session.is_touched {
                session.note_acknowledgements();
            }
        }
        for handle in handshakes {
            self.advance_handshake(handle, now);
        }
    }

    fn advance_handshake(&mut self, handle: ConnectionHandle, now: Instant) {
        let session = &self.all[&handle];
        let node = session.peer;
        let peer = &self.peers[&node];
        let side = session.connection.side();
        let address = session.connection.remote_address();
        // A needless dial ends before the peer can complete it, which would replace a session.
        let is_working = |current| !self.all[&current].is_stalled(now);
        let is_needless = side.is_client() && peer.current.is_some_and(is_working);
        let is_late = now >= session.started_at + HANDSHAKE_MAX;
        if is_needless || is_late || session.connection.is_closed() {
            return self.close(handle);
        }
        if session.connection.is_handshaking() {
            return;
        }
        if !tls::has_proved(&session.connection, &peer.key) {
            self.note_dropped(address, WRONG_KEY);
            return self.close(handle);
        }
        self.close_where(|older| {
            let is_obsolete = older.connection.side() == side || older.is_stalled(now);
            older.peer == node && older.is_established && is_obsolete
        });
        if let (Some(session), Some(peer)) = (self.all.get_mut(&handle), self.peers.get_mut(&node))
        {
            session.establish(now);
            // If the peer has restarted, only the newest session works.
            peer.current = Some(handle);
            peer.proved_address = Some(address);
            peer.dials = 0;
        }
    }

    /// Delivers the messages that have arrived, and the reasons for dropped and unsent packets.
    pub(crate) fn deliver(&mut self, deliver: &mut dyn FnMut(Received<'_>)) {
        self.has_news = false;
        self.socket.report(deliver);
        for (source, reason) in self.dropped.drain(..) {
            deliver(Received::Dropped(source, reason));
        }
        let now = Instant::now();
        let mut ended = Vec::new();
        let established = self
            .all
            .iter_mut()
            .filter(|(_, session)| session.is_established);
        for (&handle, session) in established {
            let from = session.peer;
            let mut is_used = false;
            let outcome = session.deliver(now, &mut |message| {
                is_used = true;
                deliver(Received::Message(from, message));
            });
            if let Err(reason) = outcome {
                let source = session.connection.remote_address();
                deliver(Received::Dropped(source, reason));
            }
            if outcome.is_err() || session.connection.is_closed() {
                ended.push(handle);
            } else if is_used
                && from < self.node
                && let Some(peer) = self.peers.get_mut(&from)
            {
                // The node with the higher id follows the other's choice, so that both use one
                // session, and acknowledgements can travel with messages.
                peer.current = Some(handle);
            }
        }
        for handle in ended {
            self.close(handle);
        }
    }

    /// The time until QUIC retransmits, paces or acknowledges, a handshake ends, or a dial is due.
    pub(crate) fn time_to_next_timer(&mut self) -> Option<Duration> {
        let dial = self
            .peers
            .values()
            .filter_map(|peer| peer.dials_at(&self.all))
            .min();
        let timers = self.all.values_mut().flat_map(|session| {
            let given_up = (!session.is_established).then(|| session.started_at + HANDSHAKE_MAX);
            [session.connection.poll_timeout(), given_up]
        });
        let next = timers.flatten().chain(dial).min()?;
        Some(next.saturating_duration_since(Instant::now()))
    }

    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        if self.has_news {
            return Ok(());
        }
        let timeout = timeout.into_iter().chain(self.time_to_next_timer()).min();
        self.socket.wait(timeout)
    }

    pub(crate) fn waker(&self) -> Waker {
        self.socket.waker()
    }

    pub(crate) fn close_where(&mut self, is_closed: impl Fn(&Session) -> bool) {
        let selected = self.all.iter().filter(|(_, session)| is_closed(session));
        for handle in selected.map(|(handle, _)| *handle).collect::<Vec<_>>() {
            self.close(handle);
        }
    }

    /// Forgets a session. If it was established, the peer is told in a single packet.
    fn close(&mut self, handle: ConnectionHandle) {
        let Some(mut session) = self.all.remove(&handle) else {
            return;
        };
        if session.is_established {
            let now = Instant::now();
            session.connection.close(now, 0_u32.into(), Bytes::new());
            session.transmit(None, &mut self.socket, now);
        }
        self.endpoint.handle_event(handle, EndpointEvent::drained());
        if let Some(peer) = self.peers.get_mut(&session.peer) {
            peer.current.take_if(|current| *current == handle);
        }
    }
}
