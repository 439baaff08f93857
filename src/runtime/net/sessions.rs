//! The sessions (QUIC connections) of one member with all others: who opens them, which one is
//! used, and when they end.
//!
//! A member with a [`Roster`] keeps a session with every other member of a small cluster, since it
//! reports to each of them once a second. All other sessions are opened *on demand*, for a message,
//! and end after [`IDLE_MAX`] without one.
//!
//! Either side opens a session if it has none that works, so a pair may have several. Each side
//! reads from all of them, and sends in one. A session may come from any address: see [`Gate`].
//!
//! Only one process of a member is heard at a time, namely the last one that was admitted. It ends
//! the sessions of its predecessor at once, so a member that restarts elsewhere waits for nothing.
//! If the predecessor still runs, it is refused for as long as its successor answers, and the
//! addresses of both are logged.
//!
//! A session carries three kinds of *items*. A *message* is for the peer's machine. A *note* is a
//! short value for the process that hosts that machine. A *report* describes the sender's journal,
//! so that the receiver's roster can tell whether the sender has lost data. The first item of a
//! session is a report. Messages and notes are accepted only if the roster *admits* the sender on
//! the basis of that report.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quinn_proto::{
    Connection, ConnectionEvent, ConnectionHandle, DatagramEvent, EndpointEvent, Event, Incoming,
    StreamEvent, Transmit, VarInt,
};
use quorate_machine::{NodeId, NodeSet};
use ring::digest::{SHA256, digest};

use super::gate::{Gate, Process, Ticket};
use super::quic::{self, IDLE_MAX, Quic};
use super::refusal::Refusal;
use super::roster::Roster;
use super::session::{Item, Session};
use super::wire::{Form, MESSAGE_BYTES_MAX};
use crate::Identity;

/// The maximum number of members with which a node has or wants a session. At this limit, the
/// member that has been idle longest is dropped to make room. The same limit applies separately to
/// all handshakes that other members have begun.
pub const PEERS_MAX: usize = 128;

/// The maximum number of established sessions with one member. The same limit applies separately to
/// the handshakes that this node has begun with it. The [`Gate`] limits the opposite ones.
const SESSIONS_MAX: usize = 4;
/// The time after which a new handshake is begun beside an unfinished one, because QUIC's own
/// retries back off exponentially.
const DIAL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a handshake is given up, and the messages that wait for it are lost.
const HANDSHAKE_MAX: Duration = Duration::from_secs(4);
/// The maximum size of the messages that wait for a session with one member, in bytes.
const WAITING_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;
/// The interval at which `tend` opens missing sessions, and ends old handshakes and idle sessions.
const TEND_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between reports to one peer if sessions are opened on demand, in seconds. Each
/// peer's turn is its id modulo this prime, which spreads the reports over time.
const REPORT_SECONDS: u64 = 29;
/// The interval at which it is logged that two processes of one member run. The one that is refused
/// calls again several times a second.
const DUPLICATE_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of packets in one call to the socket. Linux takes at most 64 KiB in one call.
const PACKETS_PER_CALL_MAX: usize = 32;
/// The first byte of a report. The first byte of a message is its [`Form`].
const REPORT: u8 = 0;
/// The first byte of a note: a short value for the peer's process, not for its machine.
const NOTE: u8 = 0x10;
/// The maximum number of received notes that wait to be taken. Further notes are dropped.
const NOTES_MAX: usize = 256;
/// The maximum length of a note, in bytes. Longer notes are dropped.
const NOTE_BYTES_MAX: usize = 64;
/// The bit in the first byte that marks the packets of a handshake (RFC 9000, §17.2).
const LONG_HEADER: u8 = 0x80;

/// A member with which this node has or wants a session.
#[derive(Debug, Default)]
struct Peer {
    /// The session in which this node sends.
    current: Option<ConnectionHandle>,
    /// The messages that wait for a session, each with the time at which it was sent.
    waiting: VecDeque<(Duration, Item)>,
    waiting_bytes: usize,
    /// The time before which no further handshake begins.
    next_dial: Duration,
    /// The time of the last message in either direction.
    used_at: Duration,
    /// The member's last processes that a later one has replaced, the latest first.
    replaced: Vec<Process>,
    /// The time before which two processes of the member are not logged again.
    next_duplicate_log: Duration,
}

/// The results of the sessions, which the transport takes.
#[derive(Debug, Default)]
pub(super) struct Outputs {
    pub(super) packets: Vec<Packets>,
    pub(super) messages: VecDeque<Arrived>,
    pub(super) notes: Vec<(NodeId, Vec<u8>)>,
}

impl Outputs {
    fn push(&mut self, sent: &Transmit, bytes: Vec<u8>) {
        self.packets.push(Packets {
            to: sent.destination,
            bytes,
            length: sent.segment_size.unwrap_or(sent.size),
        });
    }
}

/// Packets for one address, back to back. All but the last have `length` bytes.
#[derive(Debug)]
pub(super) struct Packets {
    pub(super) to: SocketAddr,
    pub(super) bytes: Vec<u8>,
    pub(super) length: usize,
}

/// A received message. It is decompressed only when the transport takes it: one packet can complete
/// a whole receive window of compressed messages, which would take a gigabyte if all were
/// decompressed at once.
#[derive(Debug)]
pub(super) struct Arrived {
    pub(super) from: NodeId,
    pub(super) is_compressed: bool,
    pub(super) payload: Bytes,
}

/// The sessions of one member. This type does no I/O, and is told the time.
#[derive(Debug)]
pub(super) struct Sessions {
    pub(super) gate: Gate,
    /// The address at which each member last proved its key. It is called there too.
    pub(super) found_at: BTreeMap<NodeId, SocketAddr>,
    /// The members to which no packet is sent, and those whose packets are dropped.
    pub(super) cut_to: NodeSet,
    pub(super) cut_from: NodeSet,
    /// Without a roster, every session is admitted.
    pub(super) roster: Option<Roster>,
    /// True if sessions are kept open with all members.
    pub(super) is_eager: bool,
    seed: [u8; 32],
    process: Process,
    pub(super) outputs: Outputs,
    /// Created for the first session, since a node without keys may never need one.
    quic: Option<Quic>,
    peers: BTreeMap<NodeId, Peer>,
    all: BTreeMap<ConnectionHandle, Session>,
    /// The sessions that may have something to send.
    touched: BTreeSet<ConnectionHandle>,
    /// The `Instant` that stands for the time zero, because QUIC takes its times as instants.
    epoch: Instant,
    pub(super) now: Duration,
    next_tending: Duration,
}

impl Sessions {
    pub(super) fn new(identity: &Identity, seed: [u8; 32]) -> Self {
        let hash = digest(&SHA256, &seed);
        Self {
            gate: Gate::new(identity),
            found_at: BTreeMap::new(),
            cut_to: NodeSet::EMPTY,
            cut_from: NodeSet::EMPTY,
            roster: None,
            is_eager: false,
            seed,
            process: std::array::from_fn(|index| hash.as_ref()[index]),
            outputs: Outputs::default(),
            quic: None,
            peers: BTreeMap::new(),
            all: BTreeMap::new(),
            touched: BTreeSet::new(),
            epoch: Instant::now(),
            now: Duration::ZERO,
            next_tending: Duration::ZERO,
        }
    }

    /// The other members.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> {
        let members = self.gate.addresses.keys().copied();
        members.filter(|node| *node != self.gate.identity.node)
    }

    /// The session in which this node sends to a member.
    pub(super) fn current(&self, node: NodeId) -> Option<&Session> {
        self.all.get(&self.peers.get(&node)?.current?)
    }

    /// True if there is a session with the member that works.
    pub(super) fn is_live(&self, node: NodeId) -> bool {
        self.current(node).is_some_and(|it| it.is_live(self.now))
    }

    /// True if there is a session with the member, and the roster has admitted or rejected it.
    pub(super) fn has_verdict(&self, node: NodeId) -> bool {
        self.current(node)
            .is_some_and(|it| it.admission.verdict.is_some())
    }

    /// The number of members with a session that works.
    pub(super) fn live(&self) -> usize {
        self.peers.keys().filter(|it| self.is_live(**it)).count()
    }

    /// The time at which [`Sessions::poll`] has something to do.
    pub(super) fn wakes_at(&self) -> Option<Duration> {
        let is_busy = self.is_eager || !self.peers.is_empty() || !self.all.is_empty();
        let tending = is_busy.then_some(self.next_tending);
        let timers = self.all.values().filter_map(|session| session.wakes_at);
        timers.chain(tending).min()
    }

    /// Sends a message, now or once there is a session. Returns false if the message is dropped.
    pub(super) fn send(&mut self, to: NodeId, item: Item) -> bool {
        let now = self.now;
        let peer = self.peer(to);
        peer.used_at = now;
        if let Some(handle) = peer.current {
            self.touched.insert(handle);
            return self
                .all
                .get_mut(&handle)
                .is_some_and(|session| session.send(now, item));
        }
        let has_room = peer.waiting_bytes + item.bytes.len() <= WAITING_BYTES_MAX;
        if has_room {
            peer.waiting_bytes += item.bytes.len();
            peer.waiting.push_back((now, item));
        }
        self.dial(to);
        has_room
    }

    /// Sends a note if there is a session with the member. The note goes straight into a QUIC
    /// datagram, so it overtakes queued messages.
    pub(super) fn send_note(&mut self, to: NodeId, note: &[u8]) {
        if let Some(handle) = self.peers.get(&to).and_then(|peer| peer.current)
            && let Some(session) = self.all.get_mut(&handle)
        {
            session.send_datagram(self.now, [&[NOTE], note].concat().into());
            self.touched.insert(handle);
        }
    }

    /// Takes a packet, which may come from anyone.
    pub(super) fn receive(&mut self, address: SocketAddr, packet: &[u8]) -> Result<(), Refusal> {
        let is_handshake = packet.first().is_some_and(|first| first & LONG_HEADER != 0);
        let mut ticket = None;
        if is_handshake && let Some((id, token)) = self.quic().opening(packet) {
            let checked = self.gate.check(id, token)?;
            if self.cut_from.contains(checked.client) {
                return Ok(());
            }
            ticket = Some(checked);
        }
        let instant = self.epoch + self.now;
        let mut response = Vec::new();
        let packet = BytesMut::from(packet);
        let endpoint = &mut self.quic().endpoint;
        match endpoint.handle(instant, address, None, None, packet, &mut response) {
            Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                match self.deliver(handle, event) {
                    // The last packets of every handshake arrive after their keys were discarded.
                    Err(Refusal::Forged) if is_handshake => Ok(()),
                    outcome => outcome,
                }
            }
            Some(DatagramEvent::NewConnection(incoming)) => self.accept(ticket, incoming),
            Some(DatagramEvent::Response(sent)) => {
                self.outputs.push(&sent, response);
                Err(Refusal::NoSession)
            }
            None => Err(Refusal::NoSession),
        }
    }

    /// Handles the timers that are due, and collects the packets to send.
    pub(super) fn poll(&mut self) {
        let now = self.now;
        if self
            .roster
            .as_mut()
            .is_some_and(|roster| roster.advance(now))
        {
            self.report();
        }
        if self.next_tending <= now {
            self.next_tending = now + TEND_INTERVAL;
            self.tend();
        }
        for (handle, session) in &mut self.all {
            if session.wakes_at.is_some_and(|due| due <= now) {
                session.connection.handle_timeout(self.epoch + now);
                self.touched.insert(*handle);
            }
        }
        while let Some(handle) = self.touched.pop_first() {
            self.transmit(handle);
            if self
                .all
                .get(&handle)
                .is_some_and(|session| session.connection.is_closed())
            {
                self.close(handle);
            }
        }
    }

    /// Ends the sessions with a member: nothing that was sent in them arrives any more.
    pub(super) fn end(&mut self, node: NodeId) {
        for handle in self.select(|session| session.peer == node) {
            self.close(handle);
        }
        self.peers.remove(&node);
        self.outputs.messages.retain(|it| it.from != node);
        self.next_tending = self.now;
    }

    fn quic(&mut self) -> &mut Quic {
        let create = || Quic::new(&self.gate.identity, &self.gate.secret(), self.seed);
        self.quic.get_or_insert_with(create)
    }

    /// The sessions for which `is_wanted` is true, oldest first.
    fn select(&self, is_wanted: impl Fn(&Session) -> bool) -> Vec<ConnectionHandle> {
        let mut wanted: Vec<_> = self.all.iter().filter(|(_, it)| is_wanted(it)).collect();
        wanted.sort_by_key(|(_, session)| session.started_at);
        wanted.into_iter().map(|(handle, _)| *handle).collect()
    }

    /// Returns the state of a peer, and creates it if need be. This may evict the idlest peer.
    fn peer(&mut self, node: NodeId) -> &mut Peer {
        if PEERS_MAX <= self.peers.len() && !self.peers.contains_key(&node) {
            // A member with only a handshake has proved nothing yet, and may be dead. Once such
            // members fill a quarter of the slots, they displace each other instead of members with
            // established sessions.
            let established = self.peers.values().filter(|it| it.current.is_some());
            let spares_sessions = established.count() <= PEERS_MAX * 3 / 4;
            let peers = self.peers.iter();
            let candidates = peers.filter(|(_, it)| it.current.is_some() != spares_sessions);
            if let Some((&idlest, _)) = candidates.min_by_key(|(_, it)| it.used_at) {
                self.end(idlest);
            }
        }
        self.peers.entry(node).or_insert_with(|| Peer {
            used_at: self.now,
            ..Peer::default()
        })
    }

    /// Begins a handshake with a member, unless one has begun lately.
    pub(super) fn dial(&mut self, to: NodeId) {
        let now = self.now;
        let peer = self.peer(to);
        if now < peer.next_dial {
            return;
        }
        peer.next_dial = now + DIAL_INTERVAL;
        let hints = [self.gate.addresses.get(&to), self.found_at.get(&to)];
        let hints: BTreeSet<SocketAddr> = hints.into_iter().flatten().copied().collect();
        let instant = self.epoch + now;
        for address in hints {
            let Some(ticket) = self.gate.ticket(to, self.process) else {
                return;
            };
            let quic = self.quic();
            let config = quic.client(ticket);
            let begun = quic.endpoint.connect(instant, config, address, "quorate");
            // An error means that the address is unusable, as that of a name that does not resolve.
            if let Ok((handle, connection)) = begun {
                self.make_room(SESSIONS_MAX, |it| it.peer == to && it.is_dial());
                self.add(to, handle, connection);
            }
        }
    }

    /// Answers a handshake, given its checked ticket.
    fn accept(&mut self, ticket: Option<Ticket>, incoming: Incoming) -> Result<(), Refusal> {
        let now = self.now;
        // A late packet of a handshake that has ended looks like a new one without a ticket.
        let ticket = ticket.ok_or(Refusal::NoSession);
        let allowed = ticket.and_then(|it| self.gate.limit(&it, now).and(Ok(it)));
        let instant = self.epoch + now;
        let endpoint = &mut self.quic().endpoint;
        let Ok(ticket) = allowed else {
            endpoint.ignore(incoming);
            return allowed.map(drop);
        };
        let mut response = Vec::new();
        match endpoint.accept(incoming, instant, &mut response, None) {
            Ok((handle, connection)) => {
                self.gate.note_answer(&ticket, now);
                self.make_room(PEERS_MAX, |it| {
                    !it.is_established && it.connection.side().is_server()
                });
                self.add(ticket.client, handle, connection);
                self.process(handle)
            }
            Err(error) => {
                // A damaged packet gets no answer, and its ticket stays valid for the next copy.
                let sent = error.response.ok_or(Refusal::NoSession)?;
                self.gate.note_answer(&ticket, now);
                self.outputs.push(&sent, response);
                Err(quic::refusal(&error.cause).unwrap_or(Refusal::NoSession))
            }
        }
    }

    fn add(&mut self, peer: NodeId, handle: ConnectionHandle, connection: Connection) {
        let admission = self.roster.as_ref().map(|roster| roster.admission(peer));
        let session = Session::new(peer, connection, admission.unwrap_or_default(), self.now);
        self.all.insert(handle, session);
        self.touched.insert(handle);
    }

    /// Closes the oldest of the sessions for which `is_counted` is true, until one more can be
    /// added without exceeding `limit`.
    fn make_room(&mut self, limit: usize, is_counted: impl Fn(&Session) -> bool) {
        let counted = self.select(is_counted);
        for handle in counted.into_iter().rev().skip(limit - 1) {
            self.close(handle);
        }
    }

    /// Gives a packet to its session.
    fn deliver(
        &mut self,
        handle: ConnectionHandle,
        packet: ConnectionEvent,
    ) -> Result<(), Refusal> {
        let session = self.all.get_mut(&handle).ok_or(Refusal::NoSession)?;
        if self.cut_from.contains(session.peer) {
            return Ok(());
        }
        let before = session.connection.stats().frame_rx;
        session.connection.handle_event(packet);
        let after = session.connection.stats().frame_rx;
        // QUIC drops invalid packets silently. The only sign is that its count of received frames
        // stays the same.
        let is_ignored = session.is_established && quic::frames(&before) == quic::frames(&after);
        self.touched.insert(handle);
        let processed = self.process(handle);
        if before.acks < after.acks
            && let Some(session) = self.all.get_mut(&handle)
        {
            session.on_answer(self.now);
        }
        let is_open = self
            .all
            .get(&handle)
            .is_some_and(|it| !it.connection.is_closed());
        if is_ignored && is_open {
            return Err(Refusal::Forged);
        }
        processed
    }

    /// Handles the events of a session, and reads the items that have arrived.
    fn process(&mut self, handle: ConnectionHandle) -> Result<(), Refusal> {
        if let Err(refusal) = self.handle_events(handle) {
            self.close(handle);
            return Err(refusal);
        }
        let mut outcome = Ok(());
        while let Some(session) = self.all.get_mut(&handle).filter(|it| it.is_established) {
            match session.receive() {
                Ok(Some(item)) => outcome = outcome.and(self.on_item(handle, item)),
                Ok(None) => break,
                Err(refusal) => {
                    self.close(handle);
                    return Err(refusal);
                }
            }
        }
        outcome
    }

    fn handle_events(&mut self, handle: ConnectionHandle) -> Result<(), Refusal> {
        while let Some(session) = self.all.get_mut(&handle)
            && let Some(event) = session.connection.poll()
        {
            let peer = session.peer;
            match event {
                Event::Connected => {
                    let key = self.gate.key_of(peer).ok_or(Refusal::UnknownSender)?;
                    if !quic::has_proved(&session.connection, &key) {
                        return Err(Refusal::WrongKey);
                    }
                    let revision = quic::agreed_revision(&session.connection);
                    session.revision = revision.ok_or(Refusal::WrongVersion)?;
                    self.establish(peer, handle);
                }
                Event::Stream(StreamEvent::Finished { id } | StreamEvent::Stopped { id, .. }) => {
                    session.on_acknowledged(self.now, id);
                }
                Event::ConnectionLost { reason } => {
                    let node = self.gate.identity.node;
                    tracing::debug!(%node, %peer, %reason, "a session ended");
                    quic::refusal(&reason).map_or(Ok(()), Err)?;
                }
                // These events need no handling: sessions are read after each packet, and written
                // before each transmission.
                Event::HandshakeDataReady
                | Event::Stream(_)
                | Event::DatagramReceived
                | Event::DatagramsUnblocked => {}
            }
        }
        Ok(())
    }

    /// Begins to send in a session whose other side has proved its key.
    fn establish(&mut self, node: NodeId, handle: ConnectionHandle) {
        let now = self.now;
        for stalled in self.select(|it| it.peer == node && it.is_established && !it.is_live(now)) {
            self.close(stalled);
        }
        // This node's other handshakes with the member are abandoned, because a second session
        // would only make a transfer begin its slow start again.
        for dial in self.select(|it| it.peer == node && it.is_dial()) {
            if dial != handle {
                self.close(dial);
            }
        }
        self.make_room(SESSIONS_MAX, |it| it.peer == node && it.is_established);
        self.peer(node);
        let address = self.all[&handle].connection.remote_address();
        let is_contested = self
            .current(node)
            .is_some_and(|it| it.holds_against(address, now));
        let (Some(session), Some(peer)) = (self.all.get_mut(&handle), self.peers.get_mut(&node))
        else {
            return;
        };
        session.is_established = true;
        // Packets of a handshake are mostly lost because the member was down, not because of
        // congestion. Such a loss would end slow start at a window of a few packets, from which
        // Cubic takes many seconds to grow. So congestion control is reset.
        if session.connection.stats().path.congestion_events > 0 {
            session.connection.path_changed(self.epoch + now);
        }
        session.send_first(now, report(self.process, self.roster.as_ref(), session));
        for (_, item) in peer.waiting.drain(..) {
            session.send(now, item);
        }
        peer.waiting_bytes = 0;
        // Otherwise the first report decides, which says whether this is another process.
        if !is_contested {
            peer.current = Some(handle);
        }
        // If this session ends, the next one is opened at once.
        peer.next_dial = peer.next_dial.min(now + TEND_INTERVAL);
    }

    fn on_item(&mut self, handle: ConnectionHandle, mut item: Bytes) -> Result<(), Refusal> {
        let kind = *item.first().ok_or(Refusal::TooShort)?;
        let payload = item.split_off(1);
        if kind == REPORT {
            self.on_report(handle, &payload)?;
        }
        let session = self.all.get(&handle).ok_or(Refusal::NoSession)?;
        let from = session.peer;
        let peer = self.peers.get_mut(&from).ok_or(Refusal::NoSession)?;
        let is_admitted = session.admission.verdict == Some(true);
        // The member with the higher id follows the other's choice, so that both use one session
        // and acknowledgements can travel with messages.
        if is_admitted && from < self.gate.identity.node || peer.current.is_none() {
            peer.current = Some(handle);
        }
        if kind == REPORT {
            return Ok(());
        }
        if kind == NOTE {
            let notes = &mut self.outputs.notes;
            if is_admitted && notes.len() < NOTES_MAX && payload.len() <= NOTE_BYTES_MAX {
                notes.push((from, payload.to_vec()));
            }
            return Ok(());
        }
        if !is_admitted {
            return Err(Refusal::NotAdmitted);
        }
        peer.used_at = self.now;
        let is_compressed = match Form::from_byte(kind)? {
            Form::Whole => false,
            Form::Compressed => true,
            // QUIC itself puts several items in one packet.
            Form::Several => return Err(Refusal::Undecodable),
        };
        self.outputs.messages.push_back(Arrived {
            from,
            is_compressed,
            payload,
        });
        Ok(())
    }

    /// Lets the roster check a report, and decides which process of its sender is heard.
    fn on_report(&mut self, handle: ConnectionHandle, payload: &[u8]) -> Result<(), Refusal> {
        let (&process, payload) = payload.split_first_chunk().ok_or(Refusal::TooShort)?;
        let from = self.all[&handle].peer;
        let address = self.all[&handle].connection.remote_address();
        let rivals =
            self.select(|it| it.peer == from && it.process.is_some_and(|it| it != process));
        let holds = |rival: &ConnectionHandle| self.all[rival].holds_against(address, self.now);
        let holder = rivals.iter().copied().find(holds);
        if let Some(holder) = holder
            && self.peer(from).replaced.contains(&process)
        {
            self.log_duplicate(holder, address);
            // If the holder has stopped meanwhile, the missing acknowledgement will show it.
            self.send_report(holder);
            self.close(handle);
            return Err(Refusal::Duplicate);
        }
        let session = self.all.get_mut(&handle).ok_or(Refusal::NoSession)?;
        let is_first = session.process.replace(process).is_none();
        match &mut self.roster {
            Some(roster) => {
                roster.on_report(from, payload, &mut session.admission, holder.is_some());
            }
            None => session.admission.verdict = Some(true),
        }
        let is_heard = holder.is_none() || session.admission.verdict == Some(true);
        if is_first && self.roster.is_some() {
            self.send_report(handle);
        }
        if !is_heard {
            return Ok(());
        }
        let is_new = self.found_at.insert(from, address) != Some(address);
        if is_first && is_new || !rivals.is_empty() {
            self.peer(from).current = Some(handle);
        }
        for rival in rivals {
            let process = self.all[&rival].process.unwrap_or_default();
            let replaced = &mut self.peer(from).replaced;
            replaced.retain(|it| *it != process);
            replaced.insert(0, process);
            replaced.truncate(SESSIONS_MAX);
            self.close(rival);
        }
        Ok(())
    }

    /// Logs that a process which was replaced has called again from `refused`, so that it has run
    /// beside the process of the session `holder`.
    ///
    /// The replacement itself is not logged, because it looks the same when a member has stopped
    /// and started elsewhere. A member whose address a NAT changes remains one process.
    fn log_duplicate(&mut self, holder: ConnectionHandle, refused: SocketAddr) {
        let now = self.now;
        let peer = self.all[&holder].peer;
        let heard = self.all[&holder].connection.remote_address();
        let next_log = &mut self.peer(peer).next_duplicate_log;
        if now < *next_log {
            return;
        }
        *next_log = now + DUPLICATE_LOG_INTERVAL;
        tracing::warn!(
            node = %self.gate.identity.node, event = "duplicate_member", %peer, %heard, %refused,
            "two processes run as {peer}: the one at {heard} is heard, and the one at {refused} is \
             refused; stop the one that is a copy"
        );
    }

    fn send_report(&mut self, handle: ConnectionHandle) {
        if let Some(session) = self.all.get_mut(&handle) {
            let report = report(self.process, self.roster.as_ref(), session);
            session.send_datagram(self.now, report);
            self.touched.insert(handle);
        }
    }

    /// Sends the roster's report to the peers whose turn it is.
    fn report(&mut self) {
        if !self.is_eager {
            // A rejection is lifted only by a verdict in a new session, so sessions are opened with
            // the members that reject this one.
            let rejecting = self.roster.iter().flat_map(Roster::rejecting);
            for node in rejecting.take(8).collect::<Vec<_>>() {
                self.dial(node);
            }
        }
        let turn = self.now.as_secs() % REPORT_SECONDS;
        let peers = self.peers.iter();
        let due = peers.filter(|(node, _)| self.is_eager || node.0 % REPORT_SECONDS == turn);
        for handle in due.filter_map(|(_, it)| it.current).collect::<Vec<_>>() {
            self.send_report(handle);
        }
    }

    /// Gives up old handshakes and idle peers, and opens the sessions that are missing.
    fn tend(&mut self) {
        let now = self.now;
        for handle in self.select(|it| !it.is_established && it.started_at + HANDSHAKE_MAX <= now) {
            self.close(handle);
        }
        self.all
            .values_mut()
            .for_each(|it| it.forget_delivered(now));
        let mut wanted = Vec::new();
        let mut idle = Vec::new();
        for (node, peer) in &mut self.peers {
            while let Some((sent_at, item)) = peer.waiting.front()
                && *sent_at + HANDSHAKE_MAX <= now
            {
                peer.waiting_bytes -= item.bytes.len();
                peer.waiting.pop_front();
            }
            let unused = now.saturating_sub(peer.used_at);
            if unused < DIAL_INTERVAL || !peer.waiting.is_empty() {
                wanted.push(*node);
            } else if IDLE_MAX <= unused || peer.current.is_none() && HANDSHAKE_MAX <= unused {
                idle.push(*node);
            }
        }
        if self.is_eager {
            wanted = self.others().collect();
            idle.clear();
        }
        for node in idle {
            self.end(node);
        }
        for node in wanted {
            if !self.is_live(node) && (self.is_eager || self.needs_session(node)) {
                self.dial(node);
            }
        }
    }

    /// True if messages for the member wait for a session, or are stuck in one.
    fn needs_session(&self, node: NodeId) -> bool {
        self.peers
            .get(&node)
            .is_some_and(|it| it.current.is_some() || !it.waiting.is_empty())
    }

    /// Collects the packets that a session may send now.
    fn transmit(&mut self, handle: ConnectionHandle) {
        let (Some(session), Some(quic)) = (self.all.get_mut(&handle), &mut self.quic) else {
            return;
        };
        while let Some(event) = session.connection.poll_endpoint_events() {
            // `close` tells the endpoint that the connection is drained, and the endpoint must not
            // be told twice.
            if !event.is_drained()
                && let Some(answer) = quic.endpoint.handle_event(handle, event)
            {
                session.connection.handle_event(answer);
            }
        }
        session.write();
        let instant = self.epoch + self.now;
        let mut bytes = Vec::new();
        let connection = &mut session.connection;
        while let Some(sent) = connection.poll_transmit(instant, PACKETS_PER_CALL_MAX, &mut bytes) {
            let bytes = std::mem::take(&mut bytes);
            if !self.cut_to.contains(session.peer) {
                self.outputs.push(&sent, bytes);
            }
        }
        let timeout = session.connection.poll_timeout();
        session.wakes_at = timeout.map(|at| at.saturating_duration_since(self.epoch));
    }

    /// Closes a session and forgets it. The other side is told in a single packet. If that packet
    /// is lost, the other side finds out from the stateless reset that answers its next packet.
    fn close(&mut self, handle: ConnectionHandle) {
        let Some(session) = self.all.get_mut(&handle) else {
            return;
        };
        let node = session.peer;
        let instant = self.epoch + self.now;
        session
            .connection
            .close(instant, VarInt::from_u32(0), Bytes::new());
        self.transmit(handle);
        self.all.remove(&handle);
        let endpoint = &mut self.quic().endpoint;
        endpoint.handle_event(handle, EndpointEvent::drained());
        let now = self.now;
        let successor = self.select(|it| it.peer == node && it.is_live(now)).pop();
        if let Some(peer) = self.peers.get_mut(&node)
            && peer.current == Some(handle)
        {
            peer.current = successor;
        }
    }
}

/// The item with this node's process and its report, which is empty without a roster.
fn report(process: Process, roster: Option<&Roster>, session: &Session) -> Bytes {
    let report = roster.map(|roster| roster.report(session.admission));
    [
        &[REPORT],
        &process[..],
        report.unwrap_or_default().as_slice(),
    ]
    .concat()
    .into()
}
