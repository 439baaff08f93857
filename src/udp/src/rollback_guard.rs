//! Keeps out a node whose directory was rolled back, and which has forgotten what it acknowledged.
//!
//! This is a pure state machine, which the event loop runs beside the protocol's. It is public only
//! for its model, `cargo model check rollback_guard`.
//!
//! Each write of the protocol gives the node's state a new [`Token`], in the same commit. A node
//! that sends a message to a peer also offers it that token, at most once a second, and the peer
//! stores it. After a start, two nodes exchange nothing but [`Greeting`]s until each has seen which
//! of its tokens the other has stored. A node that lacks that token stops.
//!
//! A peer learns only the tokens of states from which it was sent a message. So a directory that
//! has all that the node has acknowledged is never refused. With keys, a node signs its tokens, so
//! that a faulty peer cannot make one up.
#![allow(missing_docs, reason = "this is no interface for users")]

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::encoding::{decode, encode_unchecked};
use quorate_machine::signatures::Signer;
use quorate_machine::{Machine, Map, Never, NodeId, Outbox, Signature, State, state};

/// The start of a greeting, and of the bytes that are signed. No encoded message begins like this.
const PREFIX: &[u8] = b"\xff\xffquorate guard\xff\xff";
/// The number of a peer's starts that a node remembers.
const SEEN_STARTS_MAX: usize = 8;

/// The guard of one node, for one start of that node.
#[derive(Clone, Debug)]
pub struct Guard {
    pub me: NodeId,
    /// A random number that no other start of this node has had.
    pub start: u64,
    /// The nodes to greet at once. Others are greeted when there is a message for them.
    pub peers: Vec<NodeId>,
    pub signer: Option<Arc<dyn Signer>>,
}

impl PartialEq for Guard {
    fn eq(&self, other: &Self) -> bool {
        (self.me, self.start, &self.peers) == (other.me, other.start, &other.peers)
    }
}

impl Eq for Guard {}

impl Hash for Guard {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.me, self.start).hash(hasher);
    }
}

state! {
    /// Names the state of a node after some write. The default names the state before any.
    #[derive(Copy, Default)]
    pub struct Token {
        /// The number of the node's writes so far, in all its starts.
        pub writes: u64,
        /// The start that has made the last of those writes.
        pub start: u64,
        /// A random number. A virtual machine that is resumed from a snapshot goes on in the same
        /// start, and repeats the numbers of writes.
        pub nonce: u64,
    }

    #[derive(Default)]
    pub struct SignedToken {
        pub token: Token,
        /// Empty if the node has no keys.
        pub signature: Signature,
    }

    /// A greeting is *fresh* if it echoes the receiver's present challenge, and so is no older.
    #[derive(Copy)]
    pub struct Challenge {
        pub start: u64,
        /// The number of the peer's starts that the challenger has met. So the greetings of one
        /// start stop counting once the next has begun, even if they are still in the network.
        pub round: u64,
    }

    pub struct Greeting {
        pub challenge: Challenge,
        /// A challenge that the sender has got from the receiver.
        pub echo: Option<Challenge>,
        /// The receiver's token, as the sender has stored it.
        pub yours: SignedToken,
        /// The token that the sender believes the receiver to have stored. The sender still has it.
        pub mine: Token,
        /// A later token, to be stored in its place.
        pub offer: Option<SignedToken>,
        pub wants_reply: bool,
    }

    pub enum Call {
        /// The protocol's changes are about to be committed, together with those of this step.
        Write { nonce: u64 },
        /// A message is about to leave for this peer, if [`Volatile::may_send`] allows that.
        Send(NodeId),
        /// The node stops, and so cannot wait with its offers.
        Stop,
    }

    pub enum Timer {
        /// Repeats the greeting of a link that is not open.
        Retry(NodeId),
        /// Ends the pause between two offers, each of which costs the peer a flush.
        Pause(NodeId),
        /// Ends the wait for the peers that have not answered since the start.
        Patience,
    }

    /// One entry of [`Tokens`], as the journal stores it.
    pub enum Entry {
        Latest(Token),
        Earlier { start: u64, writes: u64 },
        Peer(NodeId, SignedToken),
    }

    #[derive(Default)]
    pub struct Volatile {
        pub links: BTreeMap<NodeId, Link>,
        /// True until all peers have answered, or the time for that is up. An old copy that is
        /// started by mistake then most likely stops before it has acknowledged anything, even if
        /// the first peer to answer is one that has been away.
        pub awaits_peers: bool,
        /// The peer that has stored a token which this node has lost. The node must stop.
        pub refused_by: Option<NodeId>,
    }

    #[derive(Default)]
    pub struct Link {
        /// True once each node is known to have the token that the other has stored.
        pub is_open: bool,
        /// The peer's last starts, and the number of all that this node has met.
        pub seen: Vec<u64>,
        pub round: u64,
        pub echo: Option<Challenge>,
        /// This node's token, as the peer's last fresh greeting had it.
        pub stored: Token,
        /// The most writes of any token that the peer has shown.
        pub confirmed: u64,
        /// The last offer. No other is made before the peer has confirmed this one, so this is the
        /// only token beyond `confirmed` that the peer can have from this start.
        pub offered: SignedToken,
        /// The state from which the last message was sent to the peer.
        pub owed: Token,
        /// True if a message was sent since the last pause began.
        pub is_active: bool,
        pub is_pausing: bool,
    }
}

/// The tokens on a node's disk.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct Tokens {
    pub latest: Token,
    /// For each earlier start that has written, the number of writes at its end.
    pub earlier: Map<u64, u64>,
    pub peers: Map<NodeId, SignedToken>,
}

impl quorate_machine::Durable for Tokens {
    type Change = Entry;

    fn changes_since(&self, older: &Self) -> Vec<Entry> {
        let latest = (self.latest != older.latest).then_some(Entry::Latest(self.latest));
        let earlier = self.earlier.changed_since(&older.earlier);
        let earlier = earlier.map(|(&start, &writes)| Entry::Earlier { start, writes });
        let peers = self.peers.changed_since(&older.peers);
        let peers = peers.map(|(peer, token)| Entry::Peer(*peer, token.clone()));
        latest.into_iter().chain(earlier).chain(peers).collect()
    }

    fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Latest(token) => self.latest = token,
            Entry::Earlier { start, writes } => self.earlier.set(start, writes),
            Entry::Peer(peer, token) => self.peers.set(peer, token),
        }
    }
}

impl Greeting {
    pub fn to_bytes(&self) -> Vec<u8> {
        [PREFIX, &encode_unchecked(self)].concat()
    }

    /// Returns `None` for a message of the protocol.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode(bytes.strip_prefix(PREFIX)?).ok()
    }
}

impl Volatile {
    /// True if the protocol may take the messages of this peer.
    pub fn hears(&self, peer: NodeId) -> bool {
        self.refused_by.is_none() && self.links.get(&peer).is_some_and(|link| link.is_open)
    }

    /// True if the protocol's messages may leave for this peer.
    pub fn may_send(&self, peer: NodeId) -> bool {
        self.hears(peer) && !self.awaits_peers
    }
}

impl Link {
    fn has_open_offer(&self) -> bool {
        self.offered.token.writes > self.stored.writes
    }

    fn can_offer(&self) -> bool {
        let offered = self.offered.token.writes;
        offered <= self.confirmed && self.owed.writes > offered.max(self.stored.writes)
    }

    /// True if the peer has yet to be offered any token of this start. That does not wait for the
    /// end of a pause, so that even a brief start is noticed.
    fn owes_first_offer(&self, start: u64) -> bool {
        self.can_offer() && self.owed.start == start && self.offered.token.start != start
    }
}

impl Machine for Guard {
    type Call = Call;
    type Message = Greeting;
    type Timer = Timer;
    type Event = Never;
    type Durable = Tokens;
    type Volatile = Volatile;

    fn boot(&self, tokens: &mut Tokens, out: &mut Outbox<Self>) -> Volatile {
        let mut state = State {
            durable: tokens.clone(),
            volatile: Volatile::default(),
        };
        for peer in &self.peers {
            self.greet(&mut state, *peer, out);
        }
        if self.peers.len() > 1 {
            state.volatile.awaits_peers = true;
            out.set_timer(Timer::Patience);
        }
        state.volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Write { nonce } => {
                let Tokens {
                    latest, earlier, ..
                } = &mut state.durable;
                if latest.start != self.start && latest.writes > 0 {
                    earlier.set(latest.start, latest.writes);
                }
                *latest = Token {
                    writes: latest.writes.saturating_add(1),
                    start: self.start,
                    nonce,
                };
            }
            Call::Send(peer) => self.on_send(state, peer, out),
            Call::Stop => {
                let links = state.volatile.links.iter();
                let owed = links.filter(|(_, link)| link.can_offer() || link.has_open_offer());
                for peer in owed.map(|(peer, _)| *peer).collect::<Vec<_>>() {
                    self.offer(state, peer, out);
                }
            }
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        peer: NodeId,
        greeting: Greeting,
        out: &mut Outbox<Self>,
    ) {
        if state.volatile.refused_by.is_some() {
            return;
        }
        let link = state.volatile.links.entry(peer).or_default();
        let yours = &greeting.yours;
        if !self.has(&state.durable, link, yours.token) {
            if self.is_genuine(peer, yours) {
                state.volatile.refused_by = Some(peer);
            }
            return;
        }
        if !link.seen.contains(&greeting.challenge.start) {
            link.round = link.round.wrapping_add(1);
            link.seen.insert(0, greeting.challenge.start);
            link.seen.truncate(SEEN_STARTS_MAX);
        }
        let is_fresh = greeting.echo == Some(self.challenge(link));
        if !is_fresh {
            // It may be of an earlier start of either node, so it gets only the means to try again.
            let reply = Greeting {
                echo: Some(greeting.challenge),
                mine: yours.token,
                offer: None,
                wants_reply: true,
                ..self.greeting(state, peer)
            };
            if !state.volatile.hears(peer) {
                out.set_timer(Timer::Retry(peer));
            }
            return out.send(peer, reply);
        }
        link.stored = yours.token;
        link.confirmed = link.confirmed.max(yours.token.writes);
        link.echo = Some(greeting.challenge);

        let known = state.durable.peers.get(&peer).cloned().unwrap_or_default();
        let offer = greeting.offer;
        let is_behind = greeting.mine != known.token;
        let wants_reply = greeting.wants_reply || is_behind || offer.is_some();
        link.is_open = !is_behind || offer.as_ref() == Some(&known);
        if link.is_open {
            out.cancel_timer(Timer::Retry(peer));
        }
        let is_later = |offer: &SignedToken| offer.token.writes > known.token.writes;
        if let Some(offer) = offer.filter(|offer| !is_behind && is_later(offer)) {
            state.durable.peers.set(peer, offer);
        }
        let is_due = link.can_offer() || link.has_open_offer();
        if link.owes_first_offer(self.start) || is_due && !link.is_pausing {
            self.offer(state, peer, out);
        } else if wants_reply {
            self.greet(state, peer, out);
        }
        let volatile = &mut state.volatile;
        if volatile.awaits_peers && self.peers.iter().all(|peer| volatile.hears(*peer)) {
            volatile.awaits_peers = false;
            out.cancel_timer(Timer::Patience);
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Retry(peer) => self.greet(state, peer, out),
            Timer::Pause(peer) => {
                let link = state.volatile.links.entry(peer).or_default();
                link.is_pausing = false;
                // Without an offer, the greeting still shows if this process has gone back in time.
                if link.is_active || link.can_offer() || link.has_open_offer() {
                    self.offer(state, peer, out);
                }
            }
            Timer::Patience => state.volatile.awaits_peers = false,
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let delay = Duration::from_millis(match timer {
            Timer::Retry(_) => 250,
            Timer::Patience => 500,
            Timer::Pause(_) => 1000,
        });
        delay..delay + Duration::from_millis(1)
    }
}

impl Guard {
    fn on_send(&self, state: &mut State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        let may_send = state.volatile.may_send(peer);
        let Some(link) = state.volatile.links.get_mut(&peer) else {
            return self.greet(state, peer, out);
        };
        if may_send {
            link.owed = state.durable.latest;
            link.is_active = true;
            if !link.is_pausing || link.owes_first_offer(self.start) {
                self.offer(state, peer, out);
            }
        }
    }

    /// True if the node's state is the one that `token` names, or has followed from it.
    fn has(&self, tokens: &Tokens, link: &Link, token: Token) -> bool {
        if token.start == self.start {
            return token.writes <= link.confirmed
                || token == link.offered.token
                || token == tokens.latest;
        }
        let end = if token.start == tokens.latest.start {
            tokens.latest.writes
        } else {
            tokens.earlier.get(&token.start).copied().unwrap_or(0)
        };
        token.writes <= end
    }

    fn is_genuine(&self, peer: NodeId, signed: &SignedToken) -> bool {
        let statement = statement(peer, signed.token);
        let signer = self.signer.as_ref();
        signer.is_none_or(|signer| signer.verify(self.me, &statement, &signed.signature))
    }

    fn challenge(&self, link: &Link) -> Challenge {
        Challenge {
            start: self.start,
            round: link.round,
        }
    }

    /// Greets a peer with the token that it is owed, and begins a pause.
    fn offer(&self, state: &mut State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        let link = state.volatile.links.entry(peer).or_default();
        if link.can_offer() {
            let token = link.owed;
            let signer = self.signer.as_ref();
            let signature = signer.map_or_default(|signer| signer.sign(&statement(peer, token)));
            link.offered = SignedToken { token, signature };
        }
        link.is_active = false;
        link.is_pausing = true;
        out.set_timer(Timer::Pause(peer));
        self.greet(state, peer, out);
    }

    fn greet(&self, state: &mut State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        let greeting = self.greeting(state, peer);
        if greeting.wants_reply {
            out.set_timer(Timer::Retry(peer));
        }
        out.send(peer, greeting);
    }

    fn greeting(&self, state: &mut State<Self>, peer: NodeId) -> Greeting {
        let link = state.volatile.links.entry(peer).or_default();
        Greeting {
            challenge: self.challenge(link),
            echo: link.echo,
            yours: state.durable.peers.get(&peer).cloned().unwrap_or_default(),
            mine: link.stored,
            offer: link.has_open_offer().then(|| link.offered.clone()),
            wants_reply: !link.is_open,
        }
    }
}

/// The bytes that are signed. They name the peer, since a node remembers only what it has offered
/// to that one.
fn statement(peer: NodeId, token: Token) -> Vec<u8> {
    [PREFIX, &encode_unchecked(&(peer, token))].concat()
}
