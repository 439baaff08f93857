//! Keeps out a node whose directory was rolled back, and which has forgotten what it acknowledged.
//!
//! Each start has a random *token*. A node stores all its own tokens, and the latest of each peer.
//! It sends a peer nothing but [`Greeting`]s until that peer has stored its present token. The peer
//! does so only if the node still has the token which the peer stored before. If the node has lost
//! that one, it stops.
//!
//! A node with keys signs its tokens, so that no faulty peer can make one up to stop it.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_journal::{Directory, Identity, Journal, JournalError, Problem, Start};
use quorate_machine::encoding::{decode, encode_unchecked};
use quorate_machine::signatures::Signer as _;
use quorate_machine::{Durable as _, Map, NodeId, Seq, Signature};

use super::{Transport, Unsendable};
use crate::keys::Ed25519;

/// The subdirectory of the node's data that has the journal of the tokens.
const DIRECTORY: &str = "starts";
/// The start of a greeting, and of a signed token. No encoded message begins like this.
const PREFIX: &[u8] = b"\xff\xffquorate start\xff\xff";
/// The time after which an unanswered greeting is repeated.
const GREETING_INTERVAL: Duration = Duration::from_millis(250);
/// Messages wait for a peer's greeting for this time, and up to this many bytes. Others are lost.
const HOLD_MAX: Duration = Duration::from_secs(2);
const HELD_BYTES_MAX: usize = 8 << 20;

quorate_machine::state! {
    #[derive(Default)]
    struct Stored {
        own: Seq<u64>,
        peers: Map<NodeId, Token>,
        /// False in a directory that a release without tokens has created. Its peers may still run
        /// that release, so the node waits only for those that have ever greeted it.
        awaits_all_peers: bool,
    }

    struct Token {
        number: u64,
        /// Empty if the node has no keys.
        signature: Signature,
    }

    struct Greeting {
        token: Token,
        /// An earlier token that the sender still has, and believes that the receiver has stored.
        replaces: Option<u64>,
        /// The receiver's token, as the sender has stored it.
        yours: Option<Token>,
        wants_reply: bool,
    }
}

/// The reason why a node cannot go on after a greeting.
pub(crate) enum Refusal {
    Disk(Arc<JournalError>),
    /// This peer has a token that the node has lost.
    RolledBack(NodeId),
}

pub(crate) struct Starts {
    node: NodeId,
    journal: Journal<Stored>,
    stored: Stored,
    signer: Option<Ed25519>,
    token: Token,
    links: BTreeMap<NodeId, Link>,
}

struct Link {
    replaces: Option<u64>,
    /// True once the peer has stored this start's token.
    is_accepted: bool,
    /// True if the peer's last greeting did not follow from the token that is stored for it, so its
    /// directory may be an older copy. Its messages are dropped meanwhile.
    is_doubted: bool,
    /// True if the transport has taken the last greeting.
    has_address: bool,
    next_greeting: Option<Instant>,
    held: Vec<(Instant, Vec<u8>)>,
    held_bytes: usize,
}

impl Link {
    fn is_settled(&self) -> bool {
        self.is_accepted && !self.is_doubted
    }
}

/// Opens the journal of the tokens, beside the node's own, which has this identity.
fn open(
    data: &Path,
    identity: &Identity,
    start: Start,
) -> Result<(Journal<Stored>, Stored), JournalError> {
    let directory = Directory::lock(&data.join(DIRECTORY), start)?;
    Journal::open(Box::new(directory), identity, start)
}

/// Creates the empty list of tokens. A copy of the new directory then has it too, and replaces a
/// later one if it is copied over that.
pub(crate) fn bootstrap(data: &Path, identity: &Identity) -> Result<(), JournalError> {
    let path = data.join(DIRECTORY);
    // Tokens that have outlived their node's journal must not vouch for an empty one.
    if let Err(error) = fs::remove_dir_all(&path)
        && error.kind() != ErrorKind::NotFound
    {
        let problem = Problem::Unusable(error);
        return Err(JournalError { path, problem });
    }
    let (mut journal, empty) = open(data, identity, Start::Bootstrap)?;
    let mut stored = empty.clone();
    stored.awaits_all_peers = true;
    journal.commit(&stored.changes_since(&empty), &stored)
}

impl Starts {
    /// Stores the token of a new start, which has the random `number`.
    pub(crate) fn begin(
        data: &Path,
        identity: &Identity,
        signer: Option<Ed25519>,
        number: u64,
    ) -> Result<Self, JournalError> {
        let (journal, stored) = match open(data, identity, Start::Recover) {
            Err(JournalError {
                problem: Problem::Missing,
                ..
            }) => open(data, identity, Start::Bootstrap)?,
            opened => opened?,
        };
        let sign = |signer: &Ed25519| signer.sign(&statement(number));
        let signature = signer.as_ref().map_or_default(sign);
        let mut starts = Self {
            node: identity.node,
            journal,
            stored,
            signer,
            token: Token { number, signature },
            links: BTreeMap::new(),
        };
        starts.store(|stored| stored.own.push(number))?;
        Ok(starts)
    }

    fn store(&mut self, change: impl FnOnce(&mut Stored)) -> Result<(), JournalError> {
        let before = self.stored.clone();
        change(&mut self.stored);
        let changes = self.stored.changes_since(&before);
        self.journal.commit(&changes, &self.stored)
    }

    /// Begins to greet a peer, unless that has begun.
    pub(crate) fn add_peer(&mut self, peer: NodeId) {
        self.link(peer);
    }

    fn link(&mut self, peer: NodeId) -> &mut Link {
        self.links.entry(peer).or_insert_with(|| Link {
            // The guess of the previous token saves a round trip.
            replaces: self.stored.own.suffix(0).rev().nth(1).copied(),
            is_accepted: false,
            is_doubted: false,
            has_address: false,
            next_greeting: Some(Instant::now()),
            held: Vec::new(),
            held_bytes: 0,
        })
    }

    /// Sends a message, or keeps it until the peer has stored this start's token.
    pub(super) fn send(
        &mut self,
        transport: &mut dyn Transport,
        peer: NodeId,
        message: &[u8],
    ) -> Result<(), Unsendable> {
        if self.link(peer).is_accepted
            || !(self.stored.awaits_all_peers || self.stored.peers.contains_key(&peer))
            || message.len() > transport.message_bytes_max()
        {
            return transport.send(peer, message);
        }
        if !self.link(peer).has_address {
            self.greet(transport, peer)?;
        }
        let link = self.link(peer);
        if link.held_bytes + message.len() <= HELD_BYTES_MAX {
            link.held_bytes += message.len();
            link.held.push((Instant::now(), message.into()));
        }
        Ok(())
    }

    /// True if the peer's messages may come from a process that has lost a token.
    pub(super) fn doubts(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.is_doubted)
    }

    /// Handles `message` if it is a greeting, and returns true if so.
    pub(super) fn receive(&mut self, peer: NodeId, message: &[u8]) -> Result<bool, Refusal> {
        let Some(Ok(greeting)) = message.strip_prefix(PREFIX).map(decode::<Greeting>) else {
            return Ok(false);
        };
        if let Some(token) = &greeting.yours
            && self.has_lost(token)
        {
            return Err(Refusal::RolledBack(peer));
        }
        let known = self.stored.peers.get(&peer).map(|token| token.number);
        let is_known = known == Some(greeting.token.number);
        let follows = known.is_none() || known == greeting.replaces;
        if follows && !is_known {
            self.store(|stored| drop(stored.peers.insert(peer, greeting.token)))
                .map_err(|error| Refusal::Disk(Arc::new(error)))?;
        }
        let present = self.token.number;
        let link = self.link(peer);
        link.replaces = greeting.yours.map(|token| token.number);
        link.is_accepted |= link.replaces == Some(present);
        link.is_doubted = !(is_known || follows);
        if greeting.wants_reply || !link.is_settled() {
            link.next_greeting = Some(Instant::now());
        }
        Ok(true)
    }

    fn has_lost(&self, token: &Token) -> bool {
        let is_authentic =
            |signer: &Ed25519| signer.verify(self.node, &statement(token.number), &token.signature);
        !self.stored.own.iter().any(|own| *own == token.number)
            && self.signer.as_ref().is_none_or(is_authentic)
    }

    fn greet(&mut self, transport: &mut dyn Transport, peer: NodeId) -> Result<(), Unsendable> {
        let token = self.token.clone();
        let yours = self.stored.peers.get(&peer).cloned();
        let link = self.link(peer);
        let wants_reply = !link.is_settled();
        let now = Instant::now();
        link.next_greeting = wants_reply.then(|| now + GREETING_INTERVAL);
        link.held.retain(|(since, _)| now < *since + HOLD_MAX);
        link.held_bytes = link.held.iter().map(|(_, message)| message.len()).sum();
        let greeting = Greeting {
            token,
            replaces: link.replaces,
            yours,
            wants_reply,
        };
        let sent = transport.send(peer, &[PREFIX, &encode_unchecked(&greeting)].concat());
        link.has_address = sent.is_ok();
        sent
    }

    pub(super) fn time_to_next_greeting(&self) -> Option<Duration> {
        let next = self
            .links
            .values()
            .filter_map(|link| link.next_greeting)
            .min()?;
        Some(next.saturating_duration_since(Instant::now()))
    }

    /// Sends the greetings that are due, and the messages that need wait no longer.
    pub(super) fn send_due(&mut self, transport: &mut dyn Transport) {
        let is_due = |link: &Link| link.next_greeting.is_some_and(|at| at <= Instant::now());
        let due = self.links.iter().filter(|(_, link)| is_due(link));
        for peer in due.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            // A peer without an address may get one later.
            let _ = self.greet(transport, peer);
        }
        for (&peer, link) in self.links.iter_mut().filter(|(_, link)| link.is_accepted) {
            link.held_bytes = 0;
            for (_, message) in link.held.drain(..) {
                // This fails only if the peer was revoked meanwhile.
                let _ = transport.send(peer, &message);
            }
        }
    }
}

fn statement(number: u64) -> Vec<u8> {
    [PREFIX, &number.to_le_bytes()].concat()
}
