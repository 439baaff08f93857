//! The gate, which lets only members begin a handshake, wherever they are.
//!
//! A handshake takes about 0.3 ms and some memory before TLS has proved anything. If anyone could
//! begin one, any limit on handshakes would let a stranger crowd the members out. So the first
//! packet of a handshake must carry a [`Ticket`] as its token (RFC 9000, §17.2.2), and the ticket's
//! HMAC as its connection id. The key of the HMAC is the X25519 secret of the two members' keys,
//! which nobody else can compute. Unlike QUIC's own address validation, this also stops a stranger
//! with many real addresses, and takes no further round trip. Other packets leave no state. They
//! cost an HMAC or two and get no answer, unless they bear a connection id that this member once
//! issued: those go to QUIC, which may answer with an error or a reset, but begins no handshake.
//!
//! A ticket only earns a handshake, in which the member still has to prove its key. It is not
//! secret and does not cover the TLS hello, so whoever sees it can spend it. But it is worth at
//! most one answer in each life of its receiver, and none once later tickets of its process arrive.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quinn_proto::ConnectionId;
use quorate_machine::NodeId;
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::keys::{PublicKey, SecretKey};
use super::refusal::Refusal;
use crate::Identity;

/// The maximum number of handshakes per second that are answered for one member. The second half is
/// kept for processes that have had no answer in that second, so that the recorded tickets of an
/// earlier process cannot shut out the one that runs.
const ANSWERS_PER_SECOND_MAX: usize = 16;
/// The number of processes of one member that are remembered. Beyond it, an arbitrary one is
/// forgotten, and its tickets can be answered again.
const PROCESSES_MAX: usize = 1024;
const TAG_BYTES: usize = 16;

/// Random bytes that tell one start of a member from all others.
pub(super) type Process = [u8; 8];

/// The facts on which both sides must agree, in postcard. Members read this before they have agreed
/// on a version, so a later version may only append fields.
#[derive(Serialize, Deserialize)]
pub(super) struct Ticket {
    cluster: u64,
    has_keys: bool,
    parameters_digest: u32,
    pub(super) client: NodeId,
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
    /// The times of the answers in the last second, each with the process that it went to.
    answers: Vec<(Duration, Process)>,
    spent: BTreeMap<Process, Spent>,
}

/// The numbers of one process's tickets that get no answer any more.
#[derive(Debug, Default)]
struct Spent {
    below: u64,
    answered: Vec<u64>,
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
            let pair = Pair {
                key: self.secret().shared_with(&key),
                answers: Vec::new(),
                spent: BTreeMap::new(),
            };
            self.pairs.insert(other, pair);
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

    /// Returns the ticket in `token`, if a member has made it for this node.
    pub(super) fn check(&mut self, id: ConnectionId, token: &[u8]) -> Result<Ticket, Refusal> {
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
        is_authentic.then_some(ticket).ok_or(Refusal::WrongKey)
    }

    /// Refuses a checked ticket that is spent, or that follows too many others.
    pub(super) fn limit(&mut self, ticket: &Ticket, now: Duration) -> Result<(), Refusal> {
        let (process, number) = ticket.nonce;
        let pair = self.pairs.get_mut(&ticket.client);
        let Pair { answers, spent, .. } = pair.ok_or(Refusal::UnknownSender)?;
        if spent.len() >= PROCESSES_MAX && !spent.contains_key(&process) {
            spent.pop_first();
        }
        // Even a ticket that must wait spends the older ones, which may be what it waits for. Only
        // the one just before it stays valid, because a member calls two addresses at once.
        let spent = spent.entry(process).or_default();
        spent.below = spent.below.max(number.saturating_sub(1));
        spent.answered.retain(|it| *it >= spent.below);
        if number < spent.below || spent.answered.contains(&number) {
            return Err(Refusal::NoSession);
        }
        answers.retain(|(at, _)| now < *at + Duration::from_secs(1));
        let has_had_answer = answers.iter().any(|(_, to)| *to == process);
        let limit = ANSWERS_PER_SECOND_MAX / if has_had_answer { 2 } else { 1 };
        let has_room = answers.len() < limit;
        has_room.then_some(()).ok_or(Refusal::TooMany)
    }

    /// Notes that a ticket was answered, after [`Gate::limit`] has allowed it.
    pub(super) fn note_answer(&mut self, ticket: &Ticket, now: Duration) {
        let (process, number) = ticket.nonce;
        if let Some(pair) = self.pairs.get_mut(&ticket.client) {
            pair.answers.push((now, process));
            pair.spent.entry(process).or_default().answered.push(number);
        }
    }
}
