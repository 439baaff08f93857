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
//! - **Limits of the check.** No model states these guarantees. The tests at the foot of this file
//!   check them on every small ring (`cargo test values::ring -- --ignored`), and some of them on
//!   random larger rings (`cargo test values::ring`).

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
        moves::merged(kept.map(|range| (range, ())))
            .into_iter()
            .map(|(range, ())| range)
            .collect()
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
        let members = serialized
            .members
            .iter()
            .map(|(node, member)| (*node, member.clone()));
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

/// Placement on the ring, against a specification that is written in another way: in every small
/// ring, and in random large ones. Each property is violated by a seeded bug of the specification,
/// and the smallest counterexample is pinned.
#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString};
    use alloc::{format, vec};
    use std::sync::LazyLock;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Eight tokens, with both ends of the real token space. Only the order of tokens matters, so
    /// these make every ring of at most eight tokens.
    const SPACE: [i64; 8] = [i64::MIN, i64::MIN + 1, -2, -1, 0, 1, i64::MAX - 1, i64::MAX];

    /// The description of a ring, with its members in the order in which they join.
    #[derive(Clone, Debug, PartialEq)]
    struct Layout {
        factor: u32,
        members: Vec<(NodeId, Member)>,
    }

    impl Layout {
        fn ring(&self) -> Ring {
            Ring::new(self.factor, self.members.clone()).expect("a ring")
        }

        fn without(&self, node: NodeId) -> Self {
            let mut less = self.clone();
            less.members.retain(|(member, _)| *member != node);
            less
        }

        fn reversed(&self) -> Self {
            let mut reversed = self.clone();
            reversed.members.reverse();
            reversed
        }

        fn racks(&self) -> BTreeSet<Rack> {
            self.members.iter().map(|(_, member)| member.rack).collect()
        }

        fn rack(&self, node: NodeId) -> Rack {
            let mut members = self.members.iter();
            let member = members.find(|(member, _)| *member == node);
            member.expect("a member").1.rack
        }

        fn text(&self) -> String {
            let members: Vec<String> = self
                .members
                .iter()
                .map(|(node, member)| {
                    let tokens: Vec<String> =
                        member.tokens.iter().map(|token| name(token.0)).collect();
                    let rack = member.rack.0;
                    let tokens = tokens.join(" and ");
                    format!("{node} of rack {rack} at {tokens}")
                })
                .collect();
            format!("RF {}; {}", self.factor, members.join(", "))
        }
    }

    /// The name of a token: its place in the space.
    fn name(token: i64) -> String {
        let place = SPACE.iter().position(|other| *other == token);
        place.map_or(token.to_string(), |place| format!("t{place}"))
    }

    /// A seeded bug of the placement.
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Bug {
        /// The walk ends at the largest token.
        NoWrap,
        /// Virtual nodes are counted instead of nodes.
        NotDeduplicated,
        /// The first replica is the hash modulo the number of nodes.
        HashModN,
        /// Of two nodes with one token, the later one gets it.
        Overwritten,
        /// Of two nodes with one token, the later one takes the next free token.
        Probed,
        /// All nodes are replicas.
        Everybody,
        /// The walk ignores racks.
        RacksIgnored,
        /// The walk never takes a second node of a rack.
        RacksInsistedOn,
        /// A key whose token is that of a node belongs to the next node.
        StrictlyAfter,
    }

    /// The specification, or a seeded bug of it: the replicas of the keys with these tokens.
    fn specified(layout: &Layout, bug: Option<Bug>, tokens: &[i64]) -> Vec<Vec<NodeId>> {
        let owners = owners(layout, bug);
        let racks = layout.racks().len();
        let replicas = |token: &i64| match bug {
            Some(Bug::HashModN) => {
                let hash = SPACE.iter().position(|other| other == token);
                let nodes = layout.members.iter().map(|(node, _)| *node);
                let walk = nodes.cycle().skip(hash.expect("a token of the space"));
                walk.take(layout.members.len().min(layout.factor as usize))
                    .collect()
            }
            _ => choose(layout, bug, racks, walk(&owners, bug, *token)),
        };
        tokens.iter().map(replicas).collect()
    }

    /// The owner of each token.
    fn owners(layout: &Layout, bug: Option<Bug>) -> BTreeMap<i64, NodeId> {
        let mut owners: BTreeMap<i64, NodeId> = BTreeMap::new();
        for (node, member) in &layout.members {
            for Token(wanted) in &member.tokens {
                let owned = match bug {
                    Some(Bug::Probed) => {
                        let mut places = SPACE.iter().cycle().skip_while(|place| *place < wanted);
                        places.find(|place| !owners.contains_key(place))
                    }
                    _ => None,
                };
                owners.insert(*owned.unwrap_or(wanted), *node);
            }
        }
        owners
    }

    /// The owners of all tokens, once around the ring from this one.
    fn walk(owners: &BTreeMap<i64, NodeId>, bug: Option<Bug>, token: i64) -> Vec<NodeId> {
        let (before, after): (Vec<_>, Vec<_>) = owners.iter().partition(|(owned, _)| match bug {
            Some(Bug::StrictlyAfter) => **owned <= token,
            _ => **owned < token,
        });
        let before = before.iter().filter(|_| bug != Some(Bug::NoWrap));
        after.iter().chain(before).map(|(_, node)| **node).collect()
    }

    /// The replicas of a walk: the first node of each rack, and as many others as are needed, in
    /// the order of the walk.
    fn choose(
        layout: &Layout,
        bug: Option<Bug>,
        racks: usize,
        mut walk: Vec<NodeId>,
    ) -> Vec<NodeId> {
        let factor = layout.factor as usize;
        let mut nodes: Vec<NodeId> = Vec::new();
        for node in &walk {
            if !nodes.contains(node) {
                nodes.push(*node);
            }
        }
        match bug {
            Some(Bug::NotDeduplicated) => {
                walk.truncate(factor);
                return walk;
            }
            Some(Bug::Everybody) => return nodes,
            Some(Bug::RacksIgnored) => {
                nodes.truncate(factor);
                return nodes;
            }
            _ => {}
        }
        let mut others = match bug {
            Some(Bug::RacksInsistedOn) => 0,
            _ => factor.saturating_sub(racks),
        };
        let mut replicas = Vec::new();
        let mut seen = Vec::new();
        for node in nodes {
            let rack = layout.rack(node);
            let is_first = !seen.contains(&rack);
            seen.push(rack);
            if replicas.len() < factor && (is_first || others > 0) {
                others -= usize::from(!is_first);
                replicas.push(node);
            }
        }
        replicas
    }

    /// A placement: the replicas of each token of the space.
    type Placement = dyn Fn(&Layout) -> Vec<Vec<NodeId>>;

    /// The placement of the ring itself.
    fn correct(layout: &Layout) -> Vec<Vec<NodeId>> {
        let ring = layout.ring();
        let tokens = SPACE.iter();
        tokens.map(|token| ring.replicas(Token(*token))).collect()
    }

    fn set(nodes: &[NodeId]) -> NodeSet {
        nodes.iter().copied().collect()
    }

    /// A property of a placement in one ring. The error is the violation.
    type Property = fn(&Placement, &Layout) -> Result<(), String>;

    fn replicas_are_rf_distinct_nodes(
        placement: &Placement,
        layout: &Layout,
    ) -> Result<(), String> {
        for (token, nodes) in SPACE.iter().zip(placement(layout)) {
            let factor = layout.factor as usize;
            if nodes.len() != factor || set(&nodes).len() != factor {
                let token = name(*token);
                return Err(format!("the key {token} has the replicas {nodes:?}"));
            }
        }
        Ok(())
    }

    fn replicas_are_of_many_racks(placement: &Placement, layout: &Layout) -> Result<(), String> {
        for (token, nodes) in SPACE.iter().zip(placement(layout)) {
            let racks: BTreeSet<Rack> = nodes.iter().map(|node| layout.rack(*node)).collect();
            if racks.len() != layout.racks().len().min(layout.factor as usize) {
                let token = name(*token);
                let all = layout.racks().len();
                return Err(format!(
                    "the key {token} has its replicas on one rack of {all}, {nodes:?}"
                ));
            }
        }
        Ok(())
    }

    fn the_order_of_joining_does_not_matter(
        placement: &Placement,
        layout: &Layout,
    ) -> Result<(), String> {
        let one = placement(layout);
        let other = placement(&layout.reversed());
        for (token, (one, other)) in SPACE.iter().zip(one.iter().zip(&other)) {
            if one != other {
                let token = name(*token);
                return Err(format!(
                    "the key {token} is on {one:?}; had they joined in the other order, on \
                     {other:?}"
                ));
            }
        }
        Ok(())
    }

    /// Compares each ring with the same without one member, which has joined or left.
    fn only_the_joiners_keys_move(placement: &Placement, layout: &Layout) -> Result<(), String> {
        let with = placement(layout);
        for (joiner, _) in &layout.members {
            let less = layout.without(*joiner);
            if less.members.len() < layout.factor as usize {
                continue;
            }
            for (token, (new, old)) in SPACE.iter().zip(with.iter().zip(placement(&less))) {
                let new = set(new);
                let old = set(&old);
                let gains = new.difference(old);
                if new != old && !gains.iter().eq([*joiner]) {
                    let token = name(*token);
                    return Err(format!(
                        "when {joiner} joins, the key {token} moves from {old} to {new}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Compares the placement with the ranges of the correct ring.
    fn ranges_are_the_replicas(placement: &Placement, layout: &Layout) -> Result<(), String> {
        let ring = layout.ring();
        let members = ring.members().iter();
        let kept: Vec<(NodeId, Vec<TokenRange>)> =
            members.map(|node| (node, ring.ranges(node))).collect();
        for (token, nodes) in SPACE.iter().zip(placement(layout)) {
            for (node, ranges) in &kept {
                let containing = ranges.iter().filter(|range| range.contains(Token(*token)));
                if containing.count() != usize::from(nodes.contains(node)) {
                    let kept = ranges.iter().map(|range| {
                        let TokenRange { after, up_to } = range;
                        format!("after {} and up to {}", name(after.0), name(up_to.0))
                    });
                    let token = name(*token);
                    let kept = kept.collect::<Vec<_>>().join(", or ");
                    return Err(format!(
                        "the key {token} is on {nodes:?}; {node} keeps what is {kept}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// All partitions of `count` elements into at most `blocks_max` blocks, as the block of each
    /// element.
    fn partitions(count: usize, blocks_max: usize) -> Vec<Vec<usize>> {
        let mut found = vec![Vec::new()];
        for _ in 0..count {
            let longer = found.iter().flat_map(|blocks: &Vec<usize>| {
                let next = blocks.iter().max().map_or(0, |last| last + 1);
                (0..=next.min(blocks_max - 1)).map(|block| [blocks.as_slice(), &[block]].concat())
            });
            found = longer.collect();
        }
        found
    }

    /// Every ring of at most four nodes on the space, small ones first, up to permutations of nodes
    /// and racks.
    static SMALL: LazyLock<Vec<Layout>> = LazyLock::new(|| {
        let mut layouts = Vec::new();
        for taken in 0..256_u32 {
            let places = (0..8).filter(|place| taken & (1 << place) != 0);
            let tokens: Vec<Token> = places.map(|place| Token(SPACE[place])).collect();
            for owners in partitions(tokens.len(), 4) {
                let Some(last) = owners.iter().max() else {
                    continue;
                };
                let count = last + 1;
                for racks in partitions(count, count) {
                    let member = |node: usize| {
                        let owned = tokens
                            .iter()
                            .zip(&owners)
                            .filter(|(_, owner)| **owner == node);
                        let member = Member {
                            rack: Rack(racks[node] as u64),
                            tokens: owned.map(|(token, _)| *token).collect(),
                        };
                        (NodeId(node as u64), member)
                    };
                    let members: Vec<_> = (0..count).map(member).collect();
                    let factors = 1..=u32::try_from(count).expect("a few");
                    layouts.extend(factors.map(|factor| Layout {
                        factor,
                        members: members.clone(),
                    }));
                }
            }
        }
        layouts.sort_by_key(|layout| {
            let tokens = layout.members.iter().map(|(_, member)| member.tokens.len());
            (layout.members.len(), tokens.sum::<usize>(), layout.factor)
        });
        assert_eq!(layouts.len(), 545_965);
        layouts
    });

    /// Every ring of two nodes with one token each, which may be the same.
    static CLASHING: LazyLock<Vec<Layout>> = LazyLock::new(|| {
        let member = |node, token| {
            let rack = Rack(node);
            let tokens = vec![Token(token)];
            (NodeId(node), Member { rack, tokens })
        };
        let pairs = SPACE
            .iter()
            .flat_map(|one| SPACE.iter().map(move |other| (*one, *other)));
        let layouts = pairs.flat_map(|(one, other)| {
            (1..=2).map(move |factor| Layout {
                factor,
                members: vec![member(0, one), member(1, other)],
            })
        });
        layouts.collect()
    });

    /// One test covers all properties, because a ring is slow to build. Each layout's ring is built
    /// here, and a property builds only the other rings that it compares with that one.
    #[test]
    #[ignore = "slow"]
    fn every_small_ring_places_as_specified_and_has_the_properties() {
        let properties: [Property; 5] = [
            replicas_are_rf_distinct_nodes,
            replicas_are_of_many_racks,
            the_order_of_joining_does_not_matter,
            only_the_joiners_keys_move,
            ranges_are_the_replicas,
        ];
        for layout in &*SMALL {
            let replicas = correct(layout);
            assert_eq!(
                replicas,
                specified(layout, None, &SPACE),
                "{}",
                layout.text()
            );
            let placement = move |other: &Layout| {
                if core::ptr::eq(other, layout) {
                    replicas.clone()
                } else {
                    correct(other)
                }
            };
            for property in properties {
                if let Err(violation) = property(&placement, layout) {
                    panic!("{}: {violation}", layout.text());
                }
            }
        }
    }

    /// Asserts the smallest ring in which the seeded bug violates the property.
    fn is_violated(property: Property, bug: Bug, layouts: &[Layout], expected: &str) {
        let placement = move |layout: &Layout| specified(layout, Some(bug), &SPACE);
        let violation = layouts.iter().find_map(|layout| {
            let violation = property(&placement, layout).err()?;
            Some(format!("{}: {violation}", layout.text()))
        });
        assert_eq!(violation.as_deref(), Some(expected), "{bug:?}");
    }

    #[test]
    fn every_bug_violates_a_property() {
        let cases: [(Property, Bug, &str); 7] = [
            (
                replicas_are_rf_distinct_nodes,
                Bug::NoWrap,
                "RF 1; n0 of rack 0 at t0: the key t1 has the replicas []",
            ),
            (
                replicas_are_rf_distinct_nodes,
                Bug::NotDeduplicated,
                "RF 2; n0 of rack 0 at t0 and t1, n1 of rack 0 at t2: the key t0 has the replicas \
                 [n0, n0]",
            ),
            (
                replicas_are_rf_distinct_nodes,
                Bug::Everybody,
                "RF 1; n0 of rack 0 at t0, n1 of rack 0 at t1: the key t0 has the replicas [n0, \
                 n1]",
            ),
            (
                replicas_are_rf_distinct_nodes,
                Bug::RacksInsistedOn,
                "RF 2; n0 of rack 0 at t0, n1 of rack 0 at t1: the key t0 has the replicas [n0]",
            ),
            (
                only_the_joiners_keys_move,
                Bug::HashModN,
                "RF 1; n0 of rack 0 at t0, n1 of rack 0 at t1, n2 of rack 0 at t2: when n0 joins, \
                 the key t1 moves from {n2} to {n1}",
            ),
            (
                replicas_are_of_many_racks,
                Bug::RacksIgnored,
                "RF 2; n0 of rack 0 at t0, n1 of rack 0 at t1, n2 of rack 1 at t2: the key t0 has \
                 its replicas on one rack of 2, [n0, n1]",
            ),
            (
                ranges_are_the_replicas,
                Bug::StrictlyAfter,
                "RF 1; n0 of rack 0 at t0, n1 of rack 0 at t1: the key t0 is on [n1]; n0 keeps \
                 what is after t1 and up to t0",
            ),
        ];
        for (property, bug, expected) in cases {
            is_violated(property, bug, &SMALL, expected);
        }
    }

    #[test]
    fn every_bug_of_a_clash_violates_a_property() {
        is_violated(
            replicas_are_rf_distinct_nodes,
            Bug::Overwritten,
            &CLASHING,
            "RF 2; n0 of rack 0 at t0, n1 of rack 1 at t0: the key t0 has the replicas [n1]",
        );
        is_violated(
            the_order_of_joining_does_not_matter,
            Bug::Overwritten,
            &CLASHING,
            "RF 1; n0 of rack 0 at t0, n1 of rack 1 at t0: the key t0 is on [n1]; had they joined \
             in the other order, on [n0]",
        );
        is_violated(
            the_order_of_joining_does_not_matter,
            Bug::Probed,
            &CLASHING,
            "RF 1; n0 of rack 0 at t0, n1 of rack 1 at t0: the key t0 is on [n0]; had they joined \
             in the other order, on [n1]",
        );
    }

    /// Asserts that the moves are the difference of two rings, and that adjacent moves differ.
    fn moves_are_the_difference(old: &Ring, new: &Ring, tokens: &[i64]) {
        let moved = moves(old, new);
        for token in tokens.iter().copied().map(Token) {
            let before = old.replica_set(token);
            let after = new.replica_set(token);
            let found = moved.iter().filter(|one| one.range.contains(token));
            match found.collect::<Vec<&Move>>().as_slice() {
                [] => assert_eq!(before, after, "{token:?} of {old:?} to {new:?}"),
                [one] => {
                    assert_eq!((one.old, one.new), (before, after), "{token:?}");
                    assert_ne!(before, after);
                    assert_eq!(one.gains().len(), one.loses().len(), "RF stays");
                }
                found @ [..] => panic!("{token:?} is in two moves: {found:?}"),
            }
        }
        for one in &moved {
            let mut others = moved.iter();
            let next = others.find(|next| next.range.after == one.range.up_to);
            let is_same = next.is_some_and(|next| (next.old, next.new) == (one.old, one.new));
            assert!(moved.len() == 1 || !is_same);
        }
    }

    #[test]
    #[ignore = "slow"]
    fn moves_are_the_difference_in_every_small_ring() {
        for layout in &*SMALL {
            let ring = layout.ring();
            for (node, member) in &layout.members {
                let Ok(less) = ring.left(*node) else {
                    assert_eq!(layout.members.len(), layout.factor as usize);
                    continue;
                };
                moves_are_the_difference(&less, &ring, &SPACE);
                assert_eq!(less.epoch(), Epoch(2));
                let again = less.joined(*node, member).expect("a former member");
                assert_eq!(again.epoch(), Epoch(3));
                assert!(again.tokens().eq(ring.tokens()));
                assert!(moves(&ring, &again).is_empty());
            }
        }
    }

    #[test]
    fn a_token_of_two_nodes_is_an_error() {
        for layout in &*CLASHING {
            let [(_, one), (_, other)] = layout.members.as_slice() else {
                panic!("two nodes")
            };
            let clash = RingError::TokenTaken {
                token: one.tokens[0],
                owner: NodeId(0),
                claimant: NodeId(1),
            };
            let ring = Ring::new(layout.factor, layout.members.clone());
            assert_eq!(ring.err(), (one.tokens == other.tokens).then_some(clash));
        }
    }

    fn member(node: u64, virtual_nodes: u32) -> (NodeId, Member) {
        let node = NodeId(node);
        (node, Member::new(node, Rack(0), virtual_nodes))
    }

    #[test]
    fn an_invalid_ring_is_an_error_that_says_what_to_do() {
        let [one, two] = [member(0, 4), member(1, 4)];
        let few = |factor, members| RingError::TooFewMembers { members, factor };
        let cases = [
            (
                0,
                vec![one.clone()],
                RingError::NoReplicas,
                "make it at least 1",
            ),
            (
                3,
                vec![one.clone(), two.clone()],
                few(3, 2),
                "have at least 3 members",
            ),
            (
                1,
                vec![member(64, 1)],
                RingError::IdOutOfRange(NodeId(64)),
                "from 0 to 63",
            ),
            (
                1,
                vec![member(0, 0)],
                RingError::NoTokens(NodeId(0)),
                "at least one token",
            ),
            (
                1,
                vec![one.clone(), one.clone()],
                RingError::AlreadyMember(NodeId(0)),
                "once",
            ),
        ];
        for (factor, members, expected, advice) in cases {
            let error = Ring::new(factor, members).expect_err("no ring");
            assert_eq!(error, expected);
            assert!(error.to_string().contains(advice), "{error}");
        }
        let ring = Ring::new(2, [one.clone(), two]).expect("a ring");
        let joined = ring.joined(one.0, &one.1);
        assert_eq!(joined.err(), Some(RingError::AlreadyMember(NodeId(0))));
        let left = |node| ring.left(NodeId(node)).err();
        assert_eq!(left(5), Some(RingError::NotMember(NodeId(5))));
        assert_eq!(left(1), Some(few(2, 1)));
    }

    /// An export reads this many replicas of each key, and must not miss a write at QUORUM.
    #[test]
    fn a_quorum_is_the_fewest_replicas_of_which_any_two_sets_intersect() {
        for (factor, quorum) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)] {
            let ring = Ring::new(factor, (0..5).map(|node| member(node, 1))).expect("a ring");
            assert_eq!(ring.quorum(), quorum);
        }
    }

    #[test]
    fn a_range_excludes_its_first_token_and_includes_its_last() {
        let range = |after, up_to| TokenRange {
            after: Token(after),
            up_to: Token(up_to),
        };
        assert_eq!(range(3, 5).width(), 2);
        assert!(!range(3, 5).contains(Token(3)) && range(3, 5).contains(Token(5)));
        let wraps = range(i64::MAX - 1, i64::MIN + 1);
        assert_eq!(wraps.width(), 3);
        assert!(wraps.contains(Token(i64::MAX)) && wraps.contains(Token(i64::MIN)));
        assert!(!wraps.contains(Token(0)) && !wraps.contains(Token(i64::MAX - 1)));
        assert_eq!(range(7, 7).width(), 1 << 64, "the whole ring");
        assert!(range(7, 7).contains(Token(7)) && range(7, 7).contains(Token(8)));
    }

    /// The largest share of ten nodes, in percent of the mean.
    fn largest_share(factor: u32, virtual_nodes: u32) -> u128 {
        let members = (0..10).map(|node| member(node, virtual_nodes));
        let ring = Ring::new(factor, members).expect("a ring");
        let shares: Vec<u128> = ring
            .members()
            .iter()
            .map(|node| {
                let ranges = ring.ranges(node).into_iter();
                ranges.map(TokenRange::width).sum::<u128>()
            })
            .collect();
        let all = u128::from(factor) << 64;
        assert_eq!(
            shares.iter().sum::<u128>(),
            all,
            "RF replicas of each token"
        );
        shares.iter().max().expect("ten nodes") * 10 * 100 / all
    }

    #[test]
    fn shares_are_close_to_the_mean_with_many_virtual_nodes() {
        let shares =
            |factor| [1, 16, 256].map(|virtual_nodes| largest_share(factor, virtual_nodes));
        assert_eq!([shares(1), shares(3)], [[262, 132, 110], [180, 123, 108]]);
    }

    #[test]
    fn a_ring_is_encoded_as_its_members_and_an_invalid_one_is_not_decoded() {
        let read =
            |text: &str| serde_json::from_str::<Ring>(text).map_err(|error| error.to_string());
        let text = concat!(
            r#"{"epoch":7,"factor":1,"#,
            r#""members":{"0":{"rack":0,"tokens":[5]},"1":{"rack":2,"tokens":[-1,9]}}}"#
        );
        let ring = read(text).expect("a ring");
        assert_eq!(ring.epoch(), Epoch(7));
        assert_eq!(ring.rack(NodeId(1)), Some(Rack(2)));
        assert_eq!(serde_json::to_string(&ring).expect("JSON"), text);
        let clash = text.replace("[-1,9]", "[5]");
        let error = read(&clash).expect_err("two nodes at 5");
        assert!(error.contains("give it another"), "{error}");
        let few = text.replace(r#""factor":1"#, r#""factor":3"#);
        assert!(read(&few).is_err());
    }

    prop_compose! {
        /// Nodes with hashed tokens, in random racks.
        fn layout()(
            nodes in proptest::collection::btree_map(0..64_u64, (0..4_u64, 1..20_u32), 1..9),
            factor in 1..5_u32,
        ) -> Layout {
            let factor = factor.min(u32::try_from(nodes.len()).expect("a few"));
            let members = nodes.into_iter().map(|(node, (rack, virtual_nodes))| {
                (NodeId(node), Member::new(NodeId(node), Rack(rack), virtual_nodes))
            });
            Layout { factor, members: members.collect() }
        }
    }

    proptest! {
        #[test]
        fn every_ring_places_as_specified(layout in layout(), tokens in vec(any::<i64>(), 1..20)) {
            let ring = layout.ring();
            prop_assert_eq!(&ring, &layout.reversed().ring());
            for (token, expected) in tokens.iter().zip(specified(&layout, None, &tokens)) {
                prop_assert_eq!(ring.replicas(Token(*token)), expected);
                prop_assert_eq!(ring.replica_set(Token(*token)).len(), ring.factor());
            }
        }

        #[test]
        fn only_the_joiners_keys_move_in_any_ring(
            layout in layout(),
            keys in vec(any::<[u8; 8]>(), 1..40),
        ) {
            let keys: Vec<i64> = keys.iter().map(|key| Token::of(key).0).collect();
            let ring = layout.ring();
            for (joiner, member) in &layout.members {
                let Ok(less) = ring.left(*joiner) else {
                    continue;
                };
                let again = less.joined(*joiner, member).expect("a former member");
                prop_assert!(again.tokens().eq(ring.tokens()));
                moves_are_the_difference(&less, &ring, &keys);
                for one in moves(&less, &ring) {
                    prop_assert!(one.gains().iter().eq([*joiner]), "{one:?}");
                }
                for one in moves(&ring, &less) {
                    prop_assert!(one.loses().iter().eq([*joiner]), "{one:?}");
                }
            }
        }

        #[test]
        fn a_ring_survives_its_encoding(layout in layout()) {
            let ring = layout.ring();
            let bytes = postcard::to_vec(&ring).expect("bytes");
            prop_assert_eq!(postcard::from_bytes::<Ring>(&bytes).expect("a ring"), ring);
        }
    }
}
