//! Ranges that move between two rings.

use super::{
    BTreeSet, Deserialize, NodeSet, Ring, Serialize, Token, TokenRange, Vec, ranges_between,
};

/// Range of tokens whose replicas change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Move {
    /// The tokens whose replicas change.
    pub range: TokenRange,
    /// Replicas in the old ring.
    pub old: NodeSet,
    /// Replicas in the new ring.
    pub new: NodeSet,
}

impl Move {
    /// The nodes that gain the range. While the range moves, they are its pending replicas.
    pub fn gains(self) -> NodeSet {
        self.new.difference(self.old)
    }

    /// Replicas that lose the range.
    pub fn loses(self) -> NodeSet {
        self.old.difference(self.new)
    }
}

/// Returns exactly the token ranges whose replicas differ between two rings. Adjacent ranges with
/// the same old and new replicas are merged.
pub fn moves(old: &Ring, new: &Ring) -> Vec<Move> {
    let tokens: BTreeSet<Token> = old
        .tokens()
        .chain(new.tokens())
        .map(|(token, _)| token)
        .collect();
    let tokens: Vec<Token> = tokens.into_iter().collect();
    // Between two adjacent tokens of either ring, all tokens have the same replicas.
    let kept = ranges_between(&tokens).map(|range| {
        let token = range.up_to;
        (range, (old.replica_set(token), new.replica_set(token)))
    });
    let moved = kept.filter(|(_, (old, new))| old != new);
    merged(moved)
        .into_iter()
        .map(|(range, (old, new))| Move { range, old, new })
        .collect()
}

/// Merges adjacent ranges that have equal labels `K`. The ranges must be in ring order; the last
/// one may be merged into the first.
pub(super) fn merged<K: PartialEq>(
    pieces: impl Iterator<Item = (TokenRange, K)>,
) -> Vec<(TokenRange, K)> {
    let mut merged: Vec<(TokenRange, K)> = Vec::new();
    for (range, kind) in pieces {
        match merged.last_mut() {
            Some((last, last_kind)) if last.up_to == range.after && *last_kind == kind => {
                last.up_to = range.up_to;
            }
            Some(_) | None => merged.push((range, kind)),
        }
    }
    if let [(first, kind), .., (last, last_kind)] = merged.as_mut_slice()
        && last.up_to == first.after
        && kind == last_kind
    {
        first.after = last.after;
        merged.pop();
    }
    merged
}
