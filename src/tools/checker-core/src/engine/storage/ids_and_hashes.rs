//! The ids, state vectors and hash functions of the search engine.
//!
//! The engine represents each *part* of a state (a node, a message or the environment) by a number,
//! which `space/interner.rs` assigns.
//!
//! The *environment* is the part of a state outside the nodes and the messages: the clients, the
//! history variables and the fault budget.

use quorate_machine::NodeSet;
use serde::{Deserialize, Serialize};

/// A state: the numbers of the nodes in order, of the environment, and of the messages in any
/// order.
pub(crate) type StateVector = [u32];

/// The three sections of a [`StateVector`].
#[derive(Clone, Copy)]
pub(crate) struct VectorParts<'a> {
    pub(crate) nodes: &'a [u32],
    pub(crate) environment: u32,
    pub(crate) envelopes: &'a [u32],
}

/// The sum of the fingerprints of the parts of a state.
pub(crate) type Fingerprint = u128;

/// The multiplier of the engine's hashes: 2⁶⁴ divided by the golden ratio, which is odd.
pub(crate) const ODD: u64 = 0x9e37_79b9_7f4a_7c15;

#[expect(clippy::cast_possible_truncation, reason = "the lower half")]
pub(crate) fn low(fingerprint: Fingerprint) -> u64 {
    fingerprint as u64
}

/// Adds a word to a hash.
pub(crate) fn mix(hash: u64, word: u64) -> u64 {
    let product = u128::from(hash ^ word ^ 0x243f_6a88_85a3_08d3) * u128::from(ODD);
    low(product) ^ low(product >> 64)
}

/// Widens the content hash of a part to a fingerprint. 64 bits suffice to distinguish the few
/// parts, but the far more numerous states, which are sums of parts, need more.
pub(crate) fn widen(hash: u64) -> Fingerprint {
    u128::from(mix(0, hash)) << 64 | u128::from(hash)
}

/// Returns `fingerprint` if `condition` holds, and otherwise zero. The mask is hidden from the
/// compiler, which would otherwise turn it into a branch.
#[inline]
pub(crate) fn only_if(condition: bool, fingerprint: Fingerprint) -> Fingerprint {
    let mask = std::hint::black_box(u64::from(condition).wrapping_neg());
    u128::from(low(fingerprint >> 64) & mask) << 64 | u128::from(low(fingerprint) & mask)
}

/// Copies into `buffer` the `envelopes` for which `passes` yields true, and returns them. The loop
/// does not branch on `passes`, which would often be mispredicted.
#[inline]
pub(crate) fn select<'b>(
    buffer: &'b mut Vec<u32>,
    envelopes: &[u32],
    passes: impl Iterator<Item = bool>,
) -> &'b [u32] {
    if buffer.len() < envelopes.len() {
        buffer.resize(envelopes.len(), 0);
    }
    let slots = &mut buffer[..];
    let mut count = 0;
    for (envelope, passes) in envelopes.iter().zip(passes) {
        slots[count] = *envelope;
        count += usize::from(passes);
    }
    &slots[..count]
}

/// The indices of the bits that are set.
pub(crate) fn bits(mut set: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let at = set.trailing_zeros() as usize;
        // Clears the lowest set bit, or ends the iteration if no bit is left.
        set &= set.checked_sub(1)?;
        Some(at)
    })
}

/// The indices of `nodes` in a model of `count` nodes.
#[inline]
pub(crate) fn places(nodes: NodeSet, count: usize) -> impl Iterator<Item = usize> {
    let ids = nodes.intersection(NodeSet::first(count)).iter();
    ids.filter_map(|id| usize::try_from(id.0).ok())
}

/// The hash of a list of numbers.
pub(crate) fn hash_all(seed: u64, numbers: &[u32]) -> u64 {
    let (pairs, rest) = numbers.as_chunks();
    let words = pairs
        .iter()
        .map(|[a, b]| u64::from(*b) << 32 | u64::from(*a));
    words
        // Without the complement, `[a]` would hash like `[a, 0]`.
        .chain(rest.iter().map(|last| !u64::from(*last)))
        .fold(mix(0, seed), mix)
}

/// Converts a count or an index to 32 bits. Panics if it does not fit.
pub(crate) fn short(count: usize) -> u32 {
    u32::try_from(count).expect("fewer than 2^32 parts")
}

/// The kinds of parts of a state, as indices into arrays of length `KINDS`.
pub(crate) const NODE: usize = 0;
pub(crate) const ENVELOPE: usize = 1;
pub(crate) const ENVIRONMENT: usize = 2;
pub(crate) const KINDS: usize = 3;

/// Marks an absent number, like `None`, without the space that an `Option` takes.
pub(crate) const NONE: u32 = u32::MAX;

/// Added to the index of a client, to mark a call as the retry of a refused one.
pub(crate) const RETRY: u32 = 1 << 16;

/// An input of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Input {
    /// This message arrives.
    Message(u32),
    /// A client makes this call.
    Call(u32),
    /// A timer fires. The number is its index among the node's pending timers.
    Timer(u32),
    /// The node restarts, and this number of the last writes is lost.
    Boot(u32),
    /// The node crashes.
    Crash,
}

impl Input {
    /// Packs the input into one number for memo tables. The upper two bits tell the kind of input.
    pub(crate) fn key(self) -> u32 {
        match self {
            Self::Message(envelope) => envelope,
            Self::Call(call) => 1 << 30 | call,
            Self::Timer(timer) => 2 << 30 | timer,
            Self::Boot(lost) => 3 << 30 | lost,
            Self::Crash => u32::MAX,
        }
    }
}

/// The identity of an action, by which the liveness check decides whether a run is fair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ActionId {
    /// A message arrives.
    Deliver(u32),
    /// A timer fires: the node, and the number of the timer.
    Fire(u32, u32),
    /// A client makes its next call, to any node.
    Call(u32),
    /// A node restarts, and this number of the last writes is lost.
    Restart(u32, u32),
    /// The partition heals.
    Heal,
    /// A crash, a partition, a connection reset or a forged message.
    Fault,
}

impl ActionId {
    /// True if a weakly fair run must not postpone this action forever while it is enabled.
    pub(crate) fn requires_fairness(&self) -> bool {
        match self {
            Self::Deliver(_)
            | Self::Fire(..)
            | Self::Call(_)
            | Self::Restart(_, 0)
            | Self::Heal => true,
            Self::Restart(..) | Self::Fault => false,
        }
    }
}
