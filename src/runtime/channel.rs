//! Encrypted and authenticated channels between members.
//!
//! Each pair of members shares session keys, so no member can speak for another. The keys come from a Noise
//! IK handshake ([`PATTERN`]; Perrin, *The Noise Protocol Framework*, §7.5) between the static keys of
//! [`super::keys`]. Those are Ed25519 keys converted to X25519, which is sound (Thormarker, *On using the
//! same key pair for Ed25519 and an X25519 based KEM*, 2021). Machines see the same lossy network as without
//! channels.
//!
//! # Format
//!
//! | handshake, bytes | content |
//! |---|---|
//! | 4 | `qrth` |
//! | 1 | version: 1 |
//! | 1 | 1 from the initiator, 2 from the responder |
//! | 8, 4, 8, 8 | cluster, parameters, sender, receiver, as in [`super::wire`] |
//! | 8 | from the responder, the initiator's number of the session; else zeros |
//! | any | the Noise message, with its sender's number of the session as payload |
//!
//! | message, bytes | content |
//! |---|---|
//! | 4 | `qrts` |
//! | 1 | version: 1 |
//! | 1 | payload: 1 a message, 2 a compressed one, 3 a part, 6 several; 4 a probe, 5 its reply |
//! | 8 | the receiver's number of the session |
//! | 8 | counter of the datagrams sent in the session, which is the nonce |
//! | any | the payload, encrypted |
//! | 16 | authentication tag of the payload and the header |
//!
//! The frame is as long as that of [`super::wire`], so messages may be as long.
//!
//! # Sessions
//!
//! A member opens a session with each other member when it starts, retries until it is answered, and opens a
//! new one every hour. The responder uses a session only after the initiator has, so a replayed handshake
//! leads to nothing. Messages sent before there is a session wait, at most [`WAITING_MAX`] for each member;
//! the oldest is dropped first.
//!
//! Probes and their replies carry the reports of the [`Roster`]. Messages count only in a session that it admits.
//! So members that are `--insecure` have sessions too, under a key that everybody knows.
//!
//! In a [large](Cluster::is_large) cluster sessions are opened *on demand*: for a message, or because a message
//! in an unknown session shows that the other side needs a new one. They end after 30 s without a message. A
//! member has at most [`PEERS_MAX`] peers; of the others it keeps only the address, the key and the roster's mark.
//!
//! # Security
//!
//! An attacker on the network learns the length, time and endpoints of datagrams, and can drop them. Replayed
//! datagrams are detected in a window of [`WINDOW`]; those of other clusters or parameters, or reflected to
//! their sender, are not authentic. Only an authentic handshake gets a response, and none that is longer
//! than its request.
//!
//! A handshake costs the responder about 0.3 ms, so it takes [`ANSWERS_PER_SECOND_MAX`] a second in each
//! member's name, and only from that member's address. An attacker who can send from there can delay new
//! sessions, but not disturb those that exist, except that on demand a quarter of [`PEERS_MAX`] may be displaced.
//!
//! Whoever steals a member's secret key can act as that member, and read what is sent to it in sessions that
//! still last. Earlier sessions stay secret. Clients on TCP are not protected.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use snow::params::NoiseParams;
use snow::{Builder, HandshakeState, StatelessTransportState};
use zeroize::Zeroizing;

use super::configuration::Cluster;
use super::datagram::take;
use super::keys::{PublicKey, SecretKey};
use super::roster::{Admission, Roster, SILENCE_MAX};
use super::wire::{
    self, DATAGRAM_BYTES_MAX, Form, MAGIC_OF_HANDSHAKES, MAGIC_OF_SESSIONS, Refusal,
};
use super::{Identity, random};
use quorate_machine::NodeId;
use quorate_protocols::values::group::MEMBERS_MAX;

/// The handshake, in Noise's notation.
pub const PATTERN: &str = "Noise_IK_25519_ChaChaPoly_BLAKE2s";
/// Messages to one member that wait for a session.
pub const WAITING_MAX: usize = 64;
/// Length of the replay window, in datagrams. Older ones are dropped.
pub const WINDOW: u64 = 2048;
/// Handshakes answered per second in the name of one member.
pub const ANSWERS_PER_SECOND_MAX: u32 = 16;
/// Members with a session or a handshake, in a large cluster. The one that was idle longest makes room.
pub const PEERS_MAX: usize = 128;

/// On demand: the time without a message after which sessions end.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// On demand: the seconds between reports to one peer. A prime, so that the peers of a view take turns.
const REPORT_SECONDS: u64 = 29;
/// Usable sessions with one member: one opened by each side, and their predecessors.
const SESSIONS_MAX: usize = 4;
/// Sessions with one member that it opened and has not used yet.
const UNUSED_MAX: usize = 4;
/// Time to wait for a response: at first, and at most after doubling.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_millis(3200);
/// Age at which a session is replaced.
const AGE_MAX: Duration = Duration::from_secs(3600);

const VERSION: u8 = 1;
const INITIATOR: u8 = 1;
const RESPONDER: u8 = 2;
const HEADER_BYTES: usize = 22;
const TAG_BYTES: usize = 16;
const CONTEXT: &[u8; 16] = b"quorate/noise/1\n";

// Protected and unprotected frames have the same overhead.
const _: () = assert!(HEADER_BYTES + TAG_BYTES == wire::FRAME_BYTES);

/// The payload of a datagram in a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PayloadKind {
    Message(Form),
    /// Asks the other side to confirm the session.
    Probe,
    /// Confirms the session.
    ProbeReply,
}

impl PayloadKind {
    fn byte(self) -> u8 {
        match self {
            Self::Message(Form::Whole) => 1,
            Self::Message(Form::Compressed) => 2,
            Self::Message(Form::Part) => 3,
            Self::Message(Form::Several) => 6,
            Self::Probe => 4,
            Self::ProbeReply => 5,
        }
    }

    fn of(byte: u8) -> Result<Self, Refusal> {
        Ok(match byte {
            1 => Self::Message(Form::Whole),
            2 => Self::Message(Form::Compressed),
            3 => Self::Message(Form::Part),
            6 => Self::Message(Form::Several),
            4 => Self::Probe,
            5 => Self::ProbeReply,
            _ => return Err(Refusal::WrongVersion),
        })
    }
}

/// An anti-replay window: the datagrams of a session that were received. Those before the window count as
/// received.
#[derive(Clone, Debug)]
pub struct ReplayWindow {
    /// The highest counter received, plus one.
    end: u64,
    received: [u64; (WINDOW / 64) as usize],
}

impl Default for ReplayWindow {
    fn default() -> Self {
        Self {
            end: 0,
            received: [0; (WINDOW / 64) as usize],
        }
    }
}

impl ReplayWindow {
    /// True if the datagram with this counter was not received yet.
    pub fn is_new(&self, number: u64) -> bool {
        let (word, bit) = Self::place(number);
        number >= self.end || (self.end - number <= WINDOW && self.received[word] & bit == 0)
    }

    /// Marks this counter as received.
    pub fn note(&mut self, number: u64) {
        // Clears the counters between, whose bits are those of counters that left the window.
        let first = self.end.max(number.saturating_sub(WINDOW - 1));
        for between in first..=number {
            let (word, bit) = Self::place(between);
            self.received[word] &= !bit;
        }
        self.end = self.end.max(number.saturating_add(1));
        let (word, bit) = Self::place(number);
        self.received[word] |= bit;
    }

    fn place(number: u64) -> (usize, u64) {
        let place = number % WINDOW;
        ((place / 64) as usize, 1 << (place % 64))
    }
}

/// One side of a session.
struct Session {
    /// This node's number of the session, and the other side's.
    ours: u64,
    theirs: u64,
    keys: StatelessTransportState,
    /// Count of datagrams sent in it: the next nonce.
    sent: u64,
    window: ReplayWindow,
    since: Duration,
    /// True once a datagram of the other side arrived in it.
    is_confirmed: bool,
    /// The time of the last one.
    heard: Duration,
    admission: Admission,
}

impl Session {
    /// A probe or its reply.
    fn report(&mut self, kind: PayloadKind, roster: Option<&Roster>) -> Vec<u8> {
        let report = roster.map(|roster| roster.report(self.admission));
        self.seal(kind, &report.unwrap_or_default())
    }

    fn seal(&mut self, kind: PayloadKind, payload: &[u8]) -> Vec<u8> {
        let mut datagram = std::vec![0; HEADER_BYTES + payload.len() + TAG_BYTES];
        let (header, rest) = datagram.split_at_mut(HEADER_BYTES);
        header[..4].copy_from_slice(&MAGIC_OF_SESSIONS);
        header[4..6].copy_from_slice(&[VERSION, kind.byte()]);
        header[6..14].copy_from_slice(&self.theirs.to_le_bytes());
        header[14..].copy_from_slice(&self.sent.to_le_bytes());
        let sealed =
            (self.keys).write_message_with_additional_data(self.sent, header, payload, rest);
        self.sent += 1;
        debug_assert!(sealed.is_ok(), "it has the room that it takes");
        datagram
    }

    fn open(&mut self, datagram: &[u8], number: u64) -> Result<Vec<u8>, Refusal> {
        if !self.window.is_new(number) {
            return Err(Refusal::Repeated);
        }
        let (header, sealed) = datagram.split_at(HEADER_BYTES);
        let mut payload = std::vec![0; sealed.len()];
        let opened = (self.keys)
            .read_message_with_additional_data(number, header, sealed, &mut payload)
            .map_err(|_| Refusal::Forged)?;
        payload.truncate(opened);
        self.window.note(number);
        Ok(payload)
    }
}

/// The state about another member.
struct Peer {
    public: [u8; 32],
    /// The handshake that this node began last and that has no response yet, with its number.
    opened: Option<(u64, HandshakeState)>,
    /// Usable sessions, newest first.
    sessions: VecDeque<Session>,
    /// Sessions opened by the other side and not used by it yet, newest first.
    unused: VecDeque<Session>,
    waiting: VecDeque<(Form, Vec<u8>)>,
    /// The time of the next handshake or probe, and the pause after it.
    due: Duration,
    pause: Duration,
    /// The second of the last handshake answered, and the count in that second.
    answered: (u64, u32),
    /// The time of the last message in either direction.
    used: Duration,
    /// On demand: the time before which [`Channels::reopen`] does nothing.
    reopens: Duration,
}

/// The channels of one member to all others.
pub struct Channels {
    identity: Identity,
    secret: Zeroizing<[u8; 32]>,
    pattern: NoiseParams,
    peers: BTreeMap<NodeId, Peer>,
    /// The keys of the other members if sessions are opened on demand; else empty, and all are peers.
    on_demand: BTreeMap<NodeId, [u8; 32]>,
    now: Duration,
    outgoing: Vec<(NodeId, Vec<u8>)>,
    /// The public key of all members, if they have none of their own.
    common_key: Option<[u8; 32]>,
    /// Without one, every session is admitted.
    pub(crate) roster: Option<Roster>,
}

impl fmt::Debug for Channels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self
            .peers
            .values()
            .filter(|peer| peer.is_connected())
            .count();
        write!(f, "channels to {count} of {} members", self.peers.len())
    }
}

impl Peer {
    fn new(public: [u8; 32]) -> Self {
        Self {
            public,
            opened: None,
            sessions: VecDeque::new(),
            unused: VecDeque::new(),
            waiting: VecDeque::new(),
            due: Duration::ZERO,
            pause: PAUSE_MIN,
            answered: (0, 0),
            used: Duration::ZERO,
            reopens: Duration::ZERO,
        }
    }

    /// True if there is a usable session.
    fn is_connected(&self) -> bool {
        !self.sessions.is_empty()
    }

    fn activate(&mut self, session: Session, now: Duration) -> Vec<Vec<u8>> {
        self.sessions.push_front(session);
        self.sessions.truncate(SESSIONS_MAX);
        (self.due, self.pause) = (now + PAUSE_MIN, PAUSE_MIN);
        let waiting = std::mem::take(&mut self.waiting);
        let Some(session) = self.sessions.front_mut() else {
            return Vec::new();
        };
        (waiting.iter())
            .map(|(form, payload)| session.seal(PayloadKind::Message(*form), payload))
            .collect()
    }
}

impl Channels {
    /// The channels of the member that `identity` names and whose secret key this is. Members without a
    /// public key are not reachable.
    pub fn new(identity: &Identity, cluster: &Cluster, secret: &SecretKey) -> Self {
        let mut channels = Self {
            identity: identity.clone(),
            secret: secret.agreement(),
            pattern: PATTERN.parse().expect("the pattern is one of Noise's"),
            peers: BTreeMap::new(),
            on_demand: BTreeMap::new(),
            now: Duration::ZERO,
            outgoing: Vec::new(),
            common_key: None,
            roster: None,
        };
        channels.set_keys(cluster);
        channels
    }

    /// Channels that protect nothing, for a member without a key.
    pub fn insecure(identity: &Identity, cluster: &Cluster) -> Self {
        let key = SecretKey::well_known();
        let mut channels = Self::new(identity, cluster, &key);
        channels.common_key = Some(key.public().agreement());
        channels.set_keys(cluster);
        channels
    }

    pub(crate) fn is_insecure(&self) -> bool {
        self.common_key.is_some()
    }

    /// True if messages from and to `node` need no session: without keys, those of members that
    /// never reported a journal, which may run a version without sessions.
    pub(crate) fn is_plain(&self, node: NodeId) -> bool {
        self.is_insecure()
            && !self.on_demand.contains_key(&node)
            && !self.peers.get(&node).is_some_and(Peer::is_connected)
            && !self.roster.as_ref().is_some_and(|it| it.knows(node))
    }

    /// Admits members by this roster.
    #[must_use]
    pub fn with_roster(mut self, roster: Roster) -> Self {
        self.roster = Some(roster);
        self
    }

    /// Takes the members' public keys. Sessions under other keys end.
    pub(crate) fn set_keys(&mut self, cluster: &Cluster) {
        let mut before = std::mem::take(&mut self.peers);
        self.on_demand.clear();
        for node in cluster
            .members
            .keys()
            .filter(|it| **it != self.identity.node)
        {
            let own = cluster.public_keys.get(node).map(PublicKey::agreement);
            let Some(public) = self.common_key.or(own) else {
                continue;
            };
            let kept = before.remove(node).filter(|peer| peer.public == public);
            if cluster.is_large() {
                self.on_demand.insert(*node, public);
                self.peers.extend(kept.map(|peer| (*node, peer)));
            } else {
                self.peers
                    .insert(*node, kept.unwrap_or_else(|| Peer::new(public)));
            }
        }
    }

    pub(crate) fn is_on_demand(&self) -> bool {
        !self.on_demand.is_empty()
    }

    pub(crate) fn is_peer(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    /// The state about a member. On demand it is created, with no handshake due.
    fn peer(&mut self, node: NodeId) -> Option<&mut Peer> {
        if let Some(public) = self.on_demand.get(&node).filter(|_| !self.is_peer(node)) {
            if PEERS_MAX <= self.peers.len() {
                // Handshakes prove nothing yet, and may be for the dead: beyond their share they displace each other.
                let is_crowded = self.connected() <= PEERS_MAX * 3 / 4;
                let peers = self
                    .peers
                    .iter()
                    .filter(|(_, it)| it.is_connected() != is_crowded);
                let idlest = *peers.min_by_key(|(_, it)| it.used)?.0;
                self.peers.remove(&idlest);
            }
            let (due, used) = (Duration::MAX, self.now);
            self.peers.insert(
                node,
                Peer {
                    due,
                    used,
                    ..Peer::new(*public)
                },
            );
        }
        self.peers.get_mut(&node)
    }

    /// Notes a use of a member, and begins a handshake if none has begun yet.
    fn demand(&mut self, node: NodeId) -> Option<&mut Peer> {
        let now = self.now;
        let peer = self.peer(node)?;
        peer.used = now;
        if peer.due == Duration::MAX {
            self.open_or_probe(node);
        }
        self.peers.get_mut(&node)
    }

    /// On demand: begins a handshake although there may be a session, at most once a second.
    fn reopen(&mut self, node: NodeId) {
        let now = self.now;
        if self.is_on_demand()
            && let Some(peer) = self.peer(node).filter(|peer| peer.reopens <= now)
        {
            peer.reopens = now + Duration::from_secs(1);
            self.begin_handshake(node);
        }
    }

    /// Ends the sessions with a member, and begins a new one, at once or on demand.
    pub(crate) fn reconnect(&mut self, node: NodeId) {
        if self.is_on_demand() {
            self.peers.remove(&node);
        } else if let Some(peer) = self.peers.get_mut(&node) {
            *peer = Peer::new(peer.public);
        }
    }

    /// Count of members with a usable session.
    pub fn connected(&self) -> usize {
        self.peers
            .values()
            .filter(|peer| peer.is_connected())
            .count()
    }

    /// True if there is a usable session with every member, and the roster has a verdict on it.
    pub fn all_connected(&self) -> bool {
        let is_judged =
            |session: &Session| self.roster.is_none() || session.admission.verdict.is_some();
        self.peers
            .values()
            .all(|peer| peer.sessions.front().is_some_and(is_judged))
    }

    /// Advances the time, and begins the handshakes and probes that are due. They are then in
    /// [`Channels::outgoing`].
    pub fn advance(&mut self, now: Duration) {
        self.now = now;
        let reports = self
            .roster
            .as_mut()
            .is_some_and(|roster| roster.advance(now));
        if self.is_on_demand() {
            let idle_max = |peer: &Peer| {
                if peer.is_connected() {
                    IDLE_MAX
                } else {
                    SILENCE_MAX
                }
            };
            self.peers
                .retain(|_, peer| now < peer.used + idle_max(peer));
            if reports {
                self.report_on_demand();
            }
        } else if reports {
            for (node, peer) in &mut self.peers {
                if let Some(session) = peer.sessions.front_mut() {
                    let probe = session.report(PayloadKind::Probe, self.roster.as_ref());
                    self.outgoing.push((*node, probe));
                    // A late datagram may have made a session the newest that the other side has ended.
                    if session.is_confirmed && session.heard + SILENCE_MAX < now {
                        (session.is_confirmed, peer.due, peer.pause) = (false, now, PAUSE_MAX);
                    }
                }
            }
        }
        let due = |peer: &Peer| peer.due <= now;
        let due: Vec<NodeId> = (self.peers.iter())
            .filter(|(_, peer)| due(peer))
            .map(|(node, _)| *node)
            .collect();
        for node in due {
            self.open_or_probe(node);
        }
    }

    /// Reports to the peers whose turn it is, and asks some that reject this member for a new verdict.
    fn report_on_demand(&mut self) {
        let rejecting = self.roster.iter().flat_map(Roster::rejecting);
        for node in rejecting.take(8).collect::<Vec<_>>() {
            self.reopen(node);
        }
        for (node, peer) in &mut self.peers {
            let has_turn = (node.0 + self.now.as_secs()).is_multiple_of(REPORT_SECONDS);
            if let Some(session) = peer.sessions.front_mut().filter(|_| has_turn) {
                let probe = session.report(PayloadKind::Probe, self.roster.as_ref());
                self.outgoing.push((*node, probe));
            }
        }
    }

    /// Takes the datagrams to send to members.
    pub fn outgoing(&mut self) -> Vec<(NodeId, Vec<u8>)> {
        std::mem::take(&mut self.outgoing)
    }

    /// Encrypts a payload for `to`. None if it has to wait for a session, or if `to` has no public key.
    pub fn seal(&mut self, to: NodeId, form: Form, payload: &[u8]) -> Option<Vec<u8>> {
        let peer = self.demand(to)?;
        if let Some(session) = peer.sessions.front_mut() {
            return Some(session.seal(PayloadKind::Message(form), payload));
        }
        peer.waiting.push_back((form, payload.to_vec()));
        if peer.waiting.len() > WAITING_MAX {
            peer.waiting.pop_front();
        }
        None
    }

    /// The claimed sender of a datagram: a cheap check before [`Channels::open`], which proves it.
    ///
    /// # Errors
    ///
    /// The first reason to drop the datagram, as in [`wire::Wire::open`].
    pub fn sender(&self, datagram: &[u8]) -> Result<NodeId, Refusal> {
        if datagram.len() > DATAGRAM_BYTES_MAX {
            return Err(Refusal::TooLong);
        }
        if wire::is_plain(datagram) {
            return Err(Refusal::Unprotected);
        }
        let mut rest = datagram;
        let magic: [u8; 4] = take(&mut rest)?;
        if magic != MAGIC_OF_SESSIONS && magic != MAGIC_OF_HANDSHAKES {
            return Err(Refusal::WrongMagic);
        }
        let [version, _] = take(&mut rest)?;
        if version != VERSION {
            return Err(Refusal::WrongVersion);
        }
        if magic == MAGIC_OF_SESSIONS {
            return Ok(peer_of(u64::from_le_bytes(take(&mut rest)?)));
        }
        if u64::from_le_bytes(take(&mut rest)?) != self.identity.cluster {
            return Err(Refusal::WrongCluster);
        }
        if u32::from_le_bytes(take(&mut rest)?) != self.identity.wire_digest() {
            return Err(Refusal::WrongParameters);
        }
        let sender = NodeId(u64::from_le_bytes(take(&mut rest)?));
        if u64::from_le_bytes(take(&mut rest)?) != self.identity.node.0 {
            return Err(Refusal::NotForUs);
        }
        Ok(sender)
    }

    /// Decrypts a datagram of `from`, the sender that [`Channels::sender`] returned. Returns its payload, if
    /// any. Responses are then in [`Channels::outgoing`].
    ///
    /// # Errors
    ///
    /// The first reason to drop the datagram.
    pub fn open(
        &mut self,
        from: NodeId,
        datagram: &[u8],
    ) -> Result<Option<(Form, Vec<u8>)>, Refusal> {
        let opened = self.open_known(from, datagram);
        match (&opened, self.peers.get_mut(&from)) {
            (Ok(Some(_)), Some(peer)) => peer.used = self.now,
            // Not for a report: the two sides would keep each other's idle sessions open in turn.
            (Err(Refusal::NoSession), _)
                if datagram.starts_with(&MAGIC_OF_SESSIONS)
                    && matches!(PayloadKind::of(datagram[5]), Ok(PayloadKind::Message(_))) =>
            {
                self.reopen(from);
            }
            _ => {}
        }
        opened
    }

    fn open_known(
        &mut self,
        from: NodeId,
        datagram: &[u8],
    ) -> Result<Option<(Form, Vec<u8>)>, Refusal> {
        self.peer(from);
        let peer = self.peers.get_mut(&from).ok_or(Refusal::UnknownSender)?;
        let mut rest = datagram;
        let magic: [u8; 4] = take(&mut rest)?;
        let [_, kind] = take(&mut rest)?;
        if magic == MAGIC_OF_HANDSHAKES {
            // Checked by [`Channels::sender`], and authenticated by the handshake's prologue.
            let _: [u8; 28] = take(&mut rest)?;
            let number = u64::from_le_bytes(take(&mut rest)?);
            return match kind {
                INITIATOR => self.respond(from, rest),
                RESPONDER => self.complete(from, number, rest),
                _ => Err(Refusal::WrongVersion),
            }
            .map(|()| None);
        }
        let payload_kind = PayloadKind::of(kind)?;
        let ours = u64::from_le_bytes(take(&mut rest)?);
        let number = u64::from_le_bytes(take(&mut rest)?);
        if rest.len() < TAG_BYTES {
            return Err(Refusal::TooShort);
        }
        let is_this = |session: &Session| session.ours == ours;
        let payload = if let Some(place) = peer.unused.iter().position(is_this) {
            // A datagram that is not authentic changes nothing.
            let payload = peer.unused[place].open(datagram, number)?;
            if let Some(session) = peer.unused.remove(place) {
                let sealed = peer.activate(session, self.now);
                (self.outgoing).extend(sealed.into_iter().map(|datagram| (from, datagram)));
            }
            payload
        } else {
            let session = peer.sessions.iter_mut().find(|session| is_this(session));
            session.ok_or(Refusal::NoSession)?.open(datagram, number)?
        };
        let session = peer.sessions.iter_mut().find(|session| is_this(session));
        let session = session.ok_or(Refusal::NoSession)?;
        (session.is_confirmed, session.heard) = (true, self.now);
        let is_unjudged = self.roster.is_some() && session.admission.verdict.is_none();
        if let PayloadKind::Message(form) = payload_kind {
            if is_unjudged {
                // The sender's report was lost or overtaken. This message is lost with it.
                let probe = session.report(PayloadKind::Probe, self.roster.as_ref());
                self.outgoing.insert(0, (from, probe));
                return Ok(None);
            }
            return match session.admission.verdict {
                Some(false) => Err(Refusal::NotAdmitted),
                Some(true) | None => Ok(Some((form, payload))),
            };
        }
        if let Some(roster) = &mut self.roster {
            roster.on_report(from, &payload, &mut session.admission);
        }
        if payload_kind == PayloadKind::Probe || is_unjudged && session.admission.verdict.is_some()
        {
            // Before the messages that waited for the session, which count only after a report.
            let reply = session.report(PayloadKind::ProbeReply, self.roster.as_ref());
            self.outgoing.insert(0, (from, reply));
        }
        Ok(None)
    }

    fn admission(&self, node: NodeId) -> Admission {
        let admission = self.roster.as_ref().map(|roster| roster.admission(node));
        admission.unwrap_or_default()
    }

    /// The handshake's prologue: both sides must have the same, or the handshake fails.
    fn prologue(&self, initiator: NodeId, responder: NodeId) -> Vec<u8> {
        let mut prologue = CONTEXT.to_vec();
        prologue.extend(self.identity.cluster.to_le_bytes());
        prologue.extend(self.identity.wire_digest().to_le_bytes());
        prologue.extend(initiator.0.to_le_bytes());
        prologue.extend(responder.0.to_le_bytes());
        prologue
    }

    fn handshake(&self, to: NodeId, kind: u8, number: u64, message: &[u8]) -> Vec<u8> {
        let mut datagram = MAGIC_OF_HANDSHAKES.to_vec();
        datagram.extend([VERSION, kind]);
        datagram.extend(self.identity.cluster.to_le_bytes());
        datagram.extend(self.identity.wire_digest().to_le_bytes());
        datagram.extend(self.identity.node.0.to_le_bytes());
        datagram.extend(to.0.to_le_bytes());
        datagram.extend(number.to_le_bytes());
        datagram.extend_from_slice(message);
        datagram
    }

    /// Begins a handshake, or probes a session that is not confirmed.
    fn open_or_probe(&mut self, node: NodeId) {
        let now = self.now;
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let gave_up = peer.pause >= PAUSE_MAX;
        if let Some(session) = peer.sessions.front_mut() {
            let expires = session.since + AGE_MAX;
            if session.is_confirmed && now < expires {
                (peer.due, peer.pause) = (expires, PAUSE_MIN);
                return;
            }
            if !session.is_confirmed && !gave_up {
                let probe = session.report(PayloadKind::Probe, self.roster.as_ref());
                self.outgoing.push((node, probe));
                peer.due = now + peer.pause;
                peer.pause = (peer.pause * 2).min(PAUSE_MAX);
                return;
            }
        }
        self.begin_handshake(node);
    }

    fn begin_handshake(&mut self, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        peer.due = self.now + peer.pause;
        peer.pause = (peer.pause * 2).min(PAUSE_MAX);
        let public = peer.public;
        // Without random numbers the handshake is retried later.
        let Some((number, handshake, message)) = self.initiate(node, &public) else {
            return;
        };
        let datagram = self.handshake(node, INITIATOR, 0, &message);
        self.outgoing.push((node, datagram));
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.opened = Some((number, handshake));
        }
    }

    fn initiate(&self, to: NodeId, public: &[u8; 32]) -> Option<(u64, HandshakeState, Vec<u8>)> {
        let prologue = self.prologue(self.identity.node, to);
        let builder = self.builder(&prologue).ok()?;
        let mut handshake = builder
            .remote_public_key(public)
            .and_then(Builder::build_initiator)
            .ok()?;
        let number = fresh(to)?;
        let mut message = std::vec![0; DATAGRAM_BYTES_MAX];
        let length = handshake
            .write_message(&number.to_le_bytes(), &mut message)
            .ok()?;
        message.truncate(length);
        Some((number, handshake, message))
    }

    fn builder<'a>(&'a self, prologue: &'a [u8]) -> Result<Builder<'a>, snow::Error> {
        Builder::new(self.pattern.clone())
            .local_private_key(self.secret.as_slice())?
            .prologue(prologue)
    }

    /// Responds to a handshake that `from` claims to begin.
    fn respond(&mut self, from: NodeId, message: &[u8]) -> Result<(), Refusal> {
        let second = self.now.as_secs();
        let peer = self.peers.get_mut(&from).ok_or(Refusal::UnknownSender)?;
        if peer.answered.0 != second {
            peer.answered = (second, 0);
        }
        if peer.answered.1 >= ANSWERS_PER_SECOND_MAX {
            return Err(Refusal::TooMany);
        }
        peer.answered.1 += 1;
        let public = peer.public;
        let forged = |_| Refusal::Forged;
        let prologue = self.prologue(from, self.identity.node);
        let builder = self.builder(&prologue).map_err(forged)?;
        let mut handshake = builder.build_responder().map_err(forged)?;
        let theirs = read(&mut handshake, message)?;
        if handshake.get_remote_static() != Some(public.as_slice()) {
            return Err(Refusal::Forged); // A member, and not this one.
        }
        let Some(ours) = fresh(from) else {
            return Ok(()); // As if it were lost.
        };
        let mut answer = std::vec![0; DATAGRAM_BYTES_MAX];
        let length = handshake
            .write_message(&ours.to_le_bytes(), &mut answer)
            .map_err(forged)?;
        let session = session(ours, theirs, handshake, self.now, self.admission(from))?;
        let datagram = self.handshake(from, RESPONDER, theirs, &answer[..length]);
        self.outgoing.push((from, datagram));
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.unused.push_front(session);
            peer.unused.truncate(UNUSED_MAX);
        }
        Ok(())
    }

    /// Completes a handshake that this node began.
    fn complete(&mut self, from: NodeId, number: u64, message: &[u8]) -> Result<(), Refusal> {
        let (now, admission) = (self.now, self.admission(from));
        let peer = self.peers.get_mut(&from).ok_or(Refusal::UnknownSender)?;
        let opened = peer.opened.take_if(|(opened, _)| *opened == number);
        let (ours, mut handshake) = opened.ok_or(Refusal::NoSession)?;
        let theirs = match read(&mut handshake, message) {
            Ok(theirs) => theirs,
            Err(refusal) => {
                // A failed read leaves the handshake unchanged, so the authentic response can still complete
                // it.
                peer.opened = Some((ours, handshake));
                return Err(refusal);
            }
        };
        let mut session = session(ours, theirs, handshake, now, admission)?;
        // The responder uses the session only after it received something in it.
        let probe = session.report(PayloadKind::Probe, self.roster.as_ref());
        let sealed = peer.activate(session, now);
        let sealed = std::iter::once(probe).chain(sealed);
        (self.outgoing).extend(sealed.map(|datagram| (from, datagram)));
        Ok(())
    }
}

/// A random session number, from which [`peer_of`] recovers the member.
fn fresh(with: NodeId) -> Option<u64> {
    Some(random().ok()? / 2 / MEMBERS_MAX * MEMBERS_MAX + with.0 % MEMBERS_MAX)
}

/// The member whose session has this number.
fn peer_of(number: u64) -> NodeId {
    NodeId(number % MEMBERS_MAX)
}

/// Reads a handshake message, and returns its sender's number of the session.
fn read(handshake: &mut HandshakeState, message: &[u8]) -> Result<u64, Refusal> {
    let mut payload = [0; DATAGRAM_BYTES_MAX];
    let length = (handshake.read_message(message, &mut payload)).map_err(|_| Refusal::Forged)?;
    let number = payload[..length].try_into().map_err(|_| Refusal::Forged)?;
    Ok(u64::from_le_bytes(number))
}

fn session(
    ours: u64,
    theirs: u64,
    handshake: HandshakeState,
    since: Duration,
    admission: Admission,
) -> Result<Session, Refusal> {
    let keys = handshake.into_stateless_transport_mode();
    Ok(Session {
        ours,
        theirs,
        keys: keys.map_err(|_| Refusal::Forged)?,
        sent: 0,
        window: ReplayWindow::default(),
        since,
        is_confirmed: false,
        heard: since,
        admission,
    })
}
