//! The gate, which lets only members begin a handshake, wherever they are.
//!
//! A handshake takes about 0.3 ms and some memory before TLS has proved anything. If anyone could
//! begin one, any limit on handshakes would let a stranger crowd the members out. So the first
//! packet of a handshake must carry a [`Ticket`] as its token (RFC 9000, §17.2.2), and the ticket's
//! HMAC as its connection id. The key of the HMAC is the X25519 secret of the two members' keys,
//! which nobody else can compute. Any other packet costs one HMAC, leaves no state, and gets no
//! answer. Unlike QUIC's own address validation, this also stops a stranger with many real
//! addresses, and takes no further round trip.
//!
//! A ticket only earns a handshake, in which the member still has to prove its key. Tickets are
//! not secret, so each is answered only once.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use quinn_proto::ConnectionId;
use quorate_machine::NodeId;
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::keys::{PublicKey, SecretKey};
use super::refusal::Refusal;
use crate::Identity;

/// The maximum number of handshakes per second that are answered for one member.
const ANSWERS_PER_SECOND_MAX: usize = 16;
/// The number of answered tickets that are remembered for each member.
const ANSWERED_MAX: usize = 64;
const TAG_BYTES: usize = 16;

/// Random bytes that tell one start of a member from all others.
pub(super) type Process = [u8; 8];

/// The facts on which both sides must agree, in postcard. Members read this before they have agreed
/// on a version, so a later version may only append fields.
#[derive(Serialize, Deserialize)]
struct Ticket {
    cluster: u64,
    has_keys: bool,
    parameters_digest: u32,
    client: NodeId,
    server: NodeId,
    /// The client's process, and the number of tickets that it has made before this one.
    nonce: (Process, u64),
}

/// The keys by which members know each other.
#[derive(Debug)]
pub(super) struct Keys {
    pub(super) secret: SecretKey,
    pub(super) public: BTreeMap<NodeId, PublicKey>,
}

/// The state for the tickets between this node and one other member.
#[derive(Debug)]
struct Pair {
    key: hmac::Key,
    /// The times and the connection ids of the answered tickets, the latest first.
    answered: VecDeque<(Duration, ConnectionId)>,
}

/// The members of the cluster, and the tickets that this node makes and answers.
#[derive(Debug)]
pub(super) struct Gate {
    pub(super) identity: Identity,
    /// All members, each with the address at which the settings say to call it.
    pub(super) addresses: BTreeMap<NodeId, SocketAddr>,
    /// The members' keys. If this is `None`, all members use [`SecretKey::well_known`].
    pub(super) keys: Option<Keys>,
    tickets_made: u64,
    pairs: BTreeMap<NodeId, Pair>,
}

impl Gate {
    pub(super) fn new(identity: &Identity) -> Self {
        Self {
            identity: identity.clone(),
            addresses: BTreeMap::new(),
            keys: None,
            tickets_made: 0,
            pairs: BTreeMap::new(),
        }
    }

    pub(super) fn secret(&self) -> SecretKey {
        let own = self.keys.as_ref().map(|keys| keys.secret.clone());
        own.unwrap_or_else(SecretKey::well_known)
    }

    /// True if `node` is a member, and is not this node.
    pub(super) fn is_other(&self, node: NodeId) -> bool {
        node != self.identity.node && self.addresses.contains_key(&node)
    }

    /// The key that another member has to prove.
    pub(super) fn key_of(&self, node: NodeId) -> Option<PublicKey> {
        match &self.keys {
            _ if !self.is_other(node) => None,
            Some(keys) => keys.public.get(&node).copied(),
            None => Some(SecretKey::well_known().public()),
        }
    }

    /// Forgets what was derived from a member's key.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.pairs.remove(&node);
    }

    /// The connection id that authenticates a ticket between this node and `other`.
    fn tag(&mut self, other: NodeId, ticket: &[u8]) -> Option<ConnectionId> {
        if !self.pairs.contains_key(&other) {
            let key = self.key_of(other)?;
            let key = self.secret().shared_with(&key);
            let answered = VecDeque::new();
            self.pairs.insert(other, Pair { key, answered });
        }
        let tag = hmac::sign(&self.pairs[&other].key, ticket);
        Some(ConnectionId::new(&tag.as_ref()[..TAG_BYTES]))
    }

    /// Makes the connection id and the token for one handshake, unless the member has no key.
    pub(super) fn ticket(
        &mut self,
        to: NodeId,
        process: Process,
    ) -> Option<(ConnectionId, Vec<u8>)> {
        let ticket = Ticket {
            cluster: self.identity.cluster,
            has_keys: self.keys.is_some(),
            parameters_digest: self.identity.parameters_digest,
            client: self.identity.node,
            server: to,
            nonce: (process, self.tickets_made),
        };
        self.tickets_made += 1;
        let token = postcard::to_stdvec(&ticket).expect("plain data always has an encoding");
        Some((self.tag(to, &token)?, token))
    }

    /// Returns the member that made the ticket in `token`.
    pub(super) fn check(&mut self, id: ConnectionId, token: &[u8]) -> Result<NodeId, Refusal> {
        let ticket: Ticket = postcard::from_bytes(token).map_err(|_| Refusal::WrongMagic)?;
        let own = &self.identity;
        if ticket.cluster != own.cluster {
            return Err(Refusal::WrongCluster);
        }
        match (ticket.has_keys, self.keys.is_some()) {
            (true, false) => return Err(Refusal::Protected),
            (false, true) => return Err(Refusal::Unprotected),
            (true, true) | (false, false) => {}
        }
        if ticket.parameters_digest != own.parameters_digest {
            return Err(Refusal::WrongParameters);
        }
        if ticket.server != own.node {
            return Err(Refusal::NotForUs);
        }
        let tag = self.tag(ticket.client, token);
        let tag = tag.ok_or(Refusal::UnknownSender)?;
        // All bytes are compared, so that the time does not tell how many of them are right.
        let differences = tag.iter().zip(id.iter()).fold(0, |all, (a, b)| all | a ^ b);
        let is_authentic = differences == 0 && id.len() == TAG_BYTES;
        is_authentic
            .then_some(ticket.client)
            .ok_or(Refusal::WrongKey)
    }

    /// Refuses a checked ticket that was answered before, or that follows too many others.
    pub(super) fn limit(
        &self,
        from: NodeId,
        id: ConnectionId,
        now: Duration,
    ) -> Result<(), Refusal> {
        let answered = &self.pairs[&from].answered;
        if answered.iter().any(|(_, other)| *other == id) {
            return Err(Refusal::NoSession);
        }
        match answered.get(ANSWERS_PER_SECOND_MAX - 1) {
            Some((at, _)) if now < *at + Duration::from_secs(1) => Err(Refusal::TooMany),
            Some(_) | None => Ok(()),
        }
    }

    /// Notes that a checked ticket was answered.
    pub(super) fn note_answer(&mut self, from: NodeId, id: ConnectionId, now: Duration) {
        if let Some(Pair { answered, .. }) = self.pairs.get_mut(&from) {
            answered.truncate(ANSWERED_MAX - 1);
            answered.push_front((now, id));
        }
    }
}
