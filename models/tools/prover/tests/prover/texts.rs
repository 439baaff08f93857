//! Small specifications that several tests use.

/// Each node votes once, so at most one node is elected.
pub(crate) const ELECTION: &str = "\
sort node
quorum majority
axiom [majorities_meet] any majority meets any majority

local relation voted(node)
fact vote(node, node)
fact elected(node)

safety [one_leader] elected(N) & elected(M) -> N = M

action grant(n, c: node) {
    require !voted(n)
    voted(n) := true
    emit vote(n, c)
}
action win(n: node) {
    require majority M. vote(M, n)
    emit elected(n)
}
";

pub(crate) const ELECTION_PROOF: &str = "\
invariant [remembered] vote(N, C) -> voted(N)
invariant [one_vote] vote(N, C) & vote(N, D) -> C = D
invariant [counted] elected(N) -> majority M. vote(M, N)
";

/// The prover can neither prove nor refute this, because its axiom has only infinite models.
pub(crate) const ENDLESS: &str = "\
sort node
ordered sort term
axiom [endless] exists U: term. T < U
local relation done(node)
safety [never_done] !done(N)
action finish(n: node) { done(n) := true }
";

/// Replaces a part of a text that occurs exactly once.
#[track_caller]
pub(crate) fn edited(text: &str, old: &str, new: &str) -> String {
    assert_eq!(text.matches(old).count(), 1, "{old}");
    text.replace(old, new)
}
