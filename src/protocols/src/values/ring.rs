//! # Consistent hashing
//!
//! A ring assigns keys to nodes. Keys and nodes are hashed to *tokens*, which are points on a
//! circle of 64-bit integers. A key's replicas are the first nodes that a clockwise walk from its
//! token meets; their number is the replication factor (RF). Each node has several tokens, its
//! virtual nodes, so that its share of the keys is close to the mean, and so that its keys spread
//! over the other nodes when it leaves. The walk counts each node only once, and skips a node whose
//! rack already has a replica if that is necessary to use as many racks as possible.
//!
//! The replicas of a key are a pure function of the key and the ring, so no directory is needed.
//! Each ring has an epoch, so that two nodes with different rings can tell which ring is older.
//! `storage::rebalance` moves data from one ring to the next.
//!
//! - **Source.** Karger et al., *Consistent Hashing and Random Trees*, STOC 1997; DeCandia et al.,
//!   *Dynamo: Amazon's Highly Available Key-value Store*, SOSP 2007, §4.2 and §4.3; Lakshman and
//!   Malik, *Cassandra: A Decentralized Structured Storage System*, 2010, §5.1 and §5.2. Tokens are
//!   those of Cassandra's `Murmur3Partitioner`, and the walk is that of its
//!   `NetworkTopologyStrategy` in one data centre.
//! - **Guarantees.** *replicas are RF distinct nodes*, for every key. *as many racks as there can
//!   be*: the replicas of a key are on min(RF, number of racks) racks. *the order of joining does
//!   not matter*. *only the joiner's keys move*: when a node joins, no other node gains a key, and
//!   keys that the joiner does not gain stay where they are; when a node leaves, no other node
//!   loses a key. *moves are the difference*: [`moves`] covers exactly the keys whose replicas
//!   change, with their old and new replicas. *ranges are the replicas*: the [ranges](Ring::ranges)
//!   of a node contain exactly the keys that it replicates.
//! - **Assumes.** No two nodes share a token, which [`Ring::new`] checks.
//! - **Leaves out.** Several data centres. Weights of nodes, except by their number of tokens.
//! - **Limits of the check.** No world states these guarantees. `cargo test-long ring` checks them
//!   on every small ring, and `cargo test --test protocols ring` some of them on random larger
//!   rings.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use quorate_machine::{Map, NodeId, NodeSet};

mod moves;
mod murmur;

pub use moves::{Move, moves};
pub use murmur::murmur3;

/// Position on the ring.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub i64);

impl Token {
    /// Returns the token of a key, which is identical to the token that Cassandra's
    /// `Murmur3Partitioner` computes. Only the empty key has the smallest token.
    ///
    /// ```
    /// use quorate::protocols::values::ring::Token;
    ///
    /// assert_eq!(Token::of(b"test"), Token(-6_017_608_668_500_074_083));
    /// ```
    pub fn of(key: &[u8]) -> Self {
        if key.is_empty() {
            return Self(i64::MIN);
        }
        match murmur3(key).0.cast_signed() {
            i64::MIN => Self(i64::MAX),
            hash => Self(hash),
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

/// Version of a ring. Each change increases it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(pub u64);

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

/// Failure domain: nodes of one rack share a switch or a power supply.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rack(pub u64);

impl fmt::Debug for Rack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}", self.0)
    }
}

/// The placement of one member of a ring: its rack and its tokens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The member's failure domain. The replicas of a key are spread over as many racks as
    /// possible.
    pub rack: Rack,
    /// The member's positions on the ring, one for each virtual node.
    pub tokens: Vec<Token>,
}

impl Member {
    /// Creates a member with `virtual_nodes` tokens that are derived from its id. Each token is the
    /// hash of the id (8 bytes) followed by the token's index (4 bytes), both big-endian.
    pub fn new(node: NodeId, rack: Rack, virtual_nodes: u32) -> Self {
        let token = |place: u32| {
            let mut name = [0; 12];
            name[..8].copy_from_slice(&node.0.to_be_bytes());
            name[8..].copy_from_slice(&place.to_be_bytes());
            Token::of(&name)
        };
        Self {
            rack,
            tokens: (0..virtual_nodes).map(token).collect(),
        }
    }
}

/// A consistent-hashing ring: its members, their tokens, and the replication factor, which is the
/// number of replicas of every key.
///
/// ```
/// use quorate::machine::NodeId;
/// use quorate::protocols::values::ring::{Member, Rack, Ring, Token};
///
/// let member = |node| (NodeId(node), Member::new(NodeId(node), Rack(0), 16));
/// let ring = Ring::new(3, (0..5).map(member))?;
/// let replicas = ring.replicas(Token::of(b"a key"));
/// assert_eq!(replicas.len(), 3);
///
/// let (node, sixth) = member(5);
/// let next = ring.joined(node, &sixth)?;
/// assert!(ring.epoch() < next.epoch());
/// # Ok::<(), quorate::protocols::values::ring::RingError>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "SerializedRing", into = "SerializedRing")]
pub struct Ring {
    epoch: Epoch,
    factor: u32,
    /// Each token with its owner, sorted by token. A ring never changes, so its copies share this.
    owners: Arc<[(Token, NodeId)]>,
    /// Each member with its rack, sorted by member.
    racks: Arc<[(NodeId, Rack)]>,
    rack_count: u32,
}

/// Serialized form of a ring.
#[derive(Serialize, Deserialize)]
struct SerializedRing {
    epoch: Epoch,
    factor: u32,
    members: Map<NodeId, Member>,
}

/// Reason why a ring is invalid. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// The replication factor is 0.
    #[error("0 replicas keep nothing: make it at least 1")]
    NoReplicas,
    /// The ring has fewer members than a key has replicas.
    #[error(
        "{members} members cannot keep {factor} replicas of a key: have at least {factor} members"
    )]
    TooFewMembers {
        /// Number of members.
        members: usize,
        /// Replication factor.
        factor: u32,
    },
    /// The node's id is not in the range 0 to 63.
    #[error("{0} cannot be a member: number them from 0 to 63")]
    IdOutOfRange(NodeId),
    /// The member has no token.
    #[error("{0} has no place on the ring: give it at least one token")]
    NoTokens(NodeId),
    /// The same token is assigned twice, to two nodes or to one.
    #[error(
        "{claimant} cannot have the token {}, which is a place of {owner}: give it another",
        token.0
    )]
    TokenTaken {
        /// The duplicate token.
        token: Token,
        /// The node that already has the token.
        owner: NodeId,
        /// The node whose request for the token was rejected.
        claimant: NodeId,
    },
    /// The node is a member already.
    #[error("{0} is a member already: list and join it once")]
    AlreadyMember(NodeId),
    /// The node is not a member, so it cannot leave.
    #[error("{0} is no member: only members can leave")]
    NotMember(NodeId),
    /// The epoch number would overflow.
    #[error("there is no epoch after this one: begin a new ring")]
    EpochsExhausted,
}

impl Ring {
    /// Creates the ring of epoch 1, in which each key has `factor` replicas.
    ///
    /// # Errors
    ///
    /// Fails if `factor` is 0 or exceeds the number of members, if a token or a node appears twice,
    /// if a member has no tokens, or if an id is above 63.
    pub fn new(
        factor: u32,
        members: impl IntoIterator<Item = (NodeId, Member)>,
    ) -> Result<Self, RingError> {
        let mut owners = BTreeMap::new();
        let mut racks = BTreeMap::new();
        for (node, member) in members {
            if !NodeSet::first(64).contains(node) {
                return Err(RingError::IdOutOfRange(node));
            }
            if member.tokens.is_empty() {
                return Err(RingError::NoTokens(node));
            }
            if racks.insert(node, member.rack).is_some() {
                return Err(RingError::AlreadyMember(node));
            }
            for token in member.tokens {
                if let Some(owner) = owners.insert(token, node) {
                    return Err(RingError::TokenTaken {
                        token,
                        owner,
                        claimant: node,
                    });
                }
            }
        }
        if factor == 0 {
            return Err(RingError::NoReplicas);
        }
        let members = racks.len();
        if members < factor as usize {
            return Err(RingError::TooFewMembers { members, factor });
        }
        let distinct_racks: BTreeSet<Rack> = racks.values().copied().collect();
        Ok(Self {
            epoch: Epoch(1),
            factor,
            owners: owners.into_iter().collect(),
            racks: racks.into_iter().collect(),
            // There are at most 64 members, so the conversion cannot fail.
            rack_count: u32::try_from(distinct_racks.len()).unwrap_or(u32::MAX),
        })
    }

    /// Version of this ring.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Replication factor (RF).
    pub fn factor(&self) -> usize {
        self.factor as usize
    }

    /// The number of replicas that form a majority of a key's replicas.
    pub fn quorum(&self) -> usize {
        self.factor() / 2 + 1
    }

    /// The ids of all nodes that are on the ring, in any rack.
    pub fn members(&self) -> NodeSet {
        self.racks.iter().map(|(node, _)| *node).collect()
    }

    /// The rack of `node`, or `None` if the node is not a member.
    pub fn rack(&self, node: NodeId) -> Option<Rack> {
        let place = self
            .racks
            .binary_search_by_key(&node, |(member, _)| *member);
        place.ok().map(|place| self.racks[place].1)
    }

    /// Tokens in increasing order, with their owners.
    pub fn tokens(&self) -> impl DoubleEndedIterator<Item = (Token, NodeId)> {
        self.owners.iter().copied()
    }

    /// Returns the replicas of `token`: [`factor`](Self::factor) distinct nodes, in the order of
    /// the clockwise walk. The first replica is the owner of the first ring token at or after
    /// `token`.
    pub fn replicas(&self, token: Token) -> Vec<NodeId> {
        let walk = self.walk(token).into_iter();
        walk.map(|(node, _)| node).collect()
    }

    /// Replicas of a token, as a set.
    pub fn replica_set(&self, token: Token) -> NodeSet {
        let walk = self.walk(token).into_iter();
        walk.map(|(node, _)| node).collect()
    }

    /// Replicas of a token, with their racks.
    fn walk(&self, token: Token) -> Vec<(NodeId, Option<Rack>)> {
        let mut taken: Vec<(NodeId, Option<Rack>)> = Vec::with_capacity(self.factor());
        // With fewer racks than replicas, this many replicas must share a rack with an earlier one.
        // The first such nodes that the walk meets are taken.
        let mut repeats = self.factor.saturating_sub(self.rack_count);
        let start = self.owners.partition_point(|(other, _)| *other < token);
        let (behind, ahead) = self.owners.split_at(start);
        for (_, node) in ahead.iter().chain(behind) {
            if taken.len() == self.factor() {
                break;
            }
            if taken.iter().any(|(other, _)| other == node) {
                continue; // Another token of the same node.
            }
            let rack = self.rack(*node);
            if taken.iter().any(|(_, other)| *other == rack) {
                if repeats == 0 {
                    continue; // The remaining replicas are needed for racks that have none yet.
                }
                repeats -= 1;
            }
            taken.push((*node, rack));
        }
        taken
    }

    /// Returns the token ranges that `node` replicates, in ring order. Adjacent ranges are merged.
    /// A range that wraps around past the largest token comes first.
    pub fn ranges(&self, node: NodeId) -> Vec<TokenRange> {
        let tokens: Vec<Token> = self.tokens().map(|(token, _)| token).collect();
        let kept =
            ranges_between(&tokens).filter(|range| self.replica_set(range.up_to).contains(node));
        let kept = moves::merged(kept.map(|range| (range, ())));
        kept.into_iter().map(|(range, ())| range).collect()
    }

    /// Returns the ring of the next epoch, in which `node` has joined.
    ///
    /// # Errors
    ///
    /// Fails if the node is already a member, or if its id or its tokens are invalid.
    pub fn joined(&self, node: NodeId, member: &Member) -> Result<Self, RingError> {
        self.next_with(
            self.placements()
                .into_iter()
                .chain([(node, member.clone())]),
        )
    }

    /// Returns the ring of the next epoch, in which `node` has left.
    ///
    /// # Errors
    ///
    /// Fails if the node is not a member, or if fewer members than the replication factor would
    /// remain.
    pub fn left(&self, node: NodeId) -> Result<Self, RingError> {
        let mut staying = self.placements();
        staying.remove(&node).ok_or(RingError::NotMember(node))?;
        self.next_with(staying)
    }

    /// The same ring in the next epoch.
    ///
    /// # Errors
    ///
    /// If the epoch would overflow.
    pub fn renewed(&self) -> Result<Self, RingError> {
        Ok(Self {
            epoch: self.next_epoch()?,
            ..self.clone()
        })
    }

    fn next_epoch(&self) -> Result<Epoch, RingError> {
        let next = self.epoch.0.checked_add(1);
        next.map(Epoch).ok_or(RingError::EpochsExhausted)
    }

    /// Returns the ring of the next epoch, with these members.
    fn next_with(
        &self,
        members: impl IntoIterator<Item = (NodeId, Member)>,
    ) -> Result<Self, RingError> {
        let ring = Self::new(self.factor, members)?;
        Ok(Self {
            epoch: self.next_epoch()?,
            ..ring
        })
    }

    /// Each member with its rack and its tokens, which are in increasing order.
    fn placements(&self) -> BTreeMap<NodeId, Member> {
        let mut members = BTreeMap::new();
        for &(node, rack) in self.racks.iter() {
            let tokens = Vec::new();
            members.insert(node, Member { rack, tokens });
        }
        for (token, owner) in self.tokens() {
            if let Some(member) = members.get_mut(&owner) {
                member.tokens.push(token);
            }
        }
        members
    }
}

/// Prints the tokens with their owners.
impl fmt::Debug for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} rf{} ", self.epoch, self.factor)?;
        f.debug_list().entries(self.tokens()).finish()
    }
}

impl TryFrom<SerializedRing> for Ring {
    type Error = RingError;

    fn try_from(serialized: SerializedRing) -> Result<Self, RingError> {
        let members = serialized.members.iter();
        let members = members.map(|(node, member)| (*node, member.clone()));
        let ring = Self::new(serialized.factor, members)?;
        Ok(Self {
            epoch: serialized.epoch,
            ..ring
        })
    }
}

impl From<Ring> for SerializedRing {
    fn from(ring: Ring) -> Self {
        Self {
            epoch: ring.epoch,
            factor: ring.factor,
            members: ring.placements().into_iter().collect(),
        }
    }
}

/// The tokens in the interval (`after`, `up_to`], which may wrap around past the largest token. If
/// both ends are equal, the range is the whole ring.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenRange {
    /// Exclusive start.
    pub after: Token,
    /// Inclusive end.
    pub up_to: Token,
}

impl TokenRange {
    /// True if the range contains the token.
    pub fn contains(self, token: Token) -> bool {
        if self.after < self.up_to {
            self.after < token && token <= self.up_to
        } else {
            self.after < token || token <= self.up_to
        }
    }

    /// Number of tokens, from 1 to 2^64.
    pub fn width(self) -> u128 {
        let width = self.up_to.0.wrapping_sub(self.after.0).cast_unsigned();
        match width {
            0 => 1 << 64,
            width => u128::from(width),
        }
    }
}

impl fmt::Debug for TokenRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({:?}, {:?}]", self.after, self.up_to)
    }
}

/// Returns the ranges between consecutive `tokens`, which must be sorted. The first range wraps
/// around past the largest token.
fn ranges_between(tokens: &[Token]) -> impl Iterator<Item = TokenRange> {
    let before = tokens.last().into_iter().chain(tokens);
    let pairs = before.zip(tokens);
    pairs.map(|(after, up_to)| TokenRange {
        after: *after,
        up_to: *up_to,
    })
}
