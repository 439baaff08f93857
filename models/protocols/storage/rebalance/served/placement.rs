//! The guarantees of the ring, checked for each view (current ring, or pair of rings during a
//! change) that a node has.

use quorate_storage::rebalance::{VIRTUAL_NODES, View};
use quorate_values::ring::{Member, Rack, Ring, Token, TokenRange};

use crate::prelude::*;

/// Tokens are computed as in Cassandra. A key's replicas are the first distinct nodes on the ring,
/// starting at the key's token. The token ranges of each node, and the ranges that move in a ring
/// change, are consistent with these replicas. Stored data outlives software versions, so this
/// placement must never change.
pub(super) const PLACED: &str = "keys are placed as specified";

/// Keys with their tokens according to Cassandra's `Murmur3Partitioner`: an empty key, a short key,
/// and a key that fills two of the hash's 16-byte blocks and most of a third.
const TOKENS: [(&str, i64); 3] = [
    ("", i64::MIN),
    ("test", -6_017_608_668_500_074_083),
    (
        "The quick brown fox jumps over the lazy dog",
        0xe34b_bc7b_bc07_1b6c_u64.cast_signed(),
    ),
];

/// The owner of each token of a deployment with these members.
fn owners(members: NodeSet) -> BTreeMap<Token, NodeId> {
    let tokens = |node: NodeId| {
        (0..VIRTUAL_NODES).map(move |index| {
            let name = [&node.0.to_be_bytes()[..], &index.to_be_bytes()].concat();
            (Token::of(&name), node)
        })
    };
    members.iter().flat_map(tokens).collect()
}

/// True if `token` lies in exactly one of the `ranges` when `is_wanted` is true, and in none of
/// them otherwise.
fn is_covered(ranges: &[TokenRange], token: Token, is_wanted: bool) -> bool {
    ranges.iter().filter(|range| range.contains(token)).count() == usize::from(is_wanted)
}

fn is_specified(ring: &Ring, samples: &[Token]) -> bool {
    let owners = owners(ring.members());
    let walk = |token: Token| {
        let mut met = NodeSet::EMPTY;
        let clockwise = owners.range(token..).chain(&owners).map(|(_, node)| *node);
        let distinct = clockwise.filter(|node| met.insert(*node));
        distinct.take(ring.factor()).collect::<Vec<_>>()
    };
    let mut width = 0;
    let has_its_ranges = |node| {
        let ranges = ring.ranges(node);
        width += ranges.iter().map(|range| range.width()).sum::<u128>();
        let touches = |one: &TokenRange| ranges.iter().any(|it| it != one && it.after == one.up_to);
        let mut samples = samples.iter();
        !ranges.iter().any(touches)
            && samples.all(|token| is_covered(&ranges, *token, walk(*token).contains(&node)))
    };
    ring.members().iter().all(has_its_ranges)
        && width == (ring.factor() as u128) << 64
        && ring.quorum() == NodeSet::first(ring.factor()).majority()
        && ring.tokens().eq(owners.clone())
        && samples.iter().all(|it| ring.replicas(*it) == walk(*it))
}

/// True if a node that joined in a second rack would replicate every key.
fn prefers_another_rack(ring: &Ring, samples: &[Token]) -> bool {
    let node = NodeId(63);
    let joined = ring.joined(node, &Member::new(node, Rack(1), 1));
    joined.is_ok_and(|joined| {
        let mut samples = samples.iter();
        ring.factor() == 1 || samples.all(|token| joined.replica_set(*token).contains(node))
    })
}

pub(super) fn is_placed(view: &View) -> bool {
    let old = view.old();
    let new = view.next();
    // The replicas change only where a node's token ends one range and the next value begins
    // another. So sampling these two values for each token covers every range.
    let tokens = old.tokens().chain(new.tokens());
    let samples = tokens.flat_map(|(token, _)| [token, Token(token.0.wrapping_add(1))]);
    let samples: Vec<Token> = samples.collect();
    let moves = view.moves();
    let ranges: Vec<TokenRange> = moves.iter().map(|one| one.range).collect();
    let moves_rightly = |token: &Token| {
        let from = old.replica_set(*token);
        let to = new.replica_set(*token);
        let mut own = moves.iter().filter(|one| one.range.contains(*token));
        is_covered(&ranges, *token, from != to)
            && own
                .all(|one| one.gains() == to.difference(from) && one.loses() == from.difference(to))
    };
    let mut known = TOKENS.iter();
    known.all(|(key, token)| Token::of(key.as_bytes()) == Token(*token))
        && is_specified(old, &samples)
        && (old == new || is_specified(new, &samples))
        && prefers_another_rack(old, &samples)
        && samples.iter().all(moves_rightly)
}
