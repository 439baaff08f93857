//! Small specifications that several tests use.

/// Each node votes once, so at most one node is elected.
pub(crate) const ELECTION: &str = include_str!("../specifications/election.spec");

pub(crate) const ELECTION_PROOF: &str = include_str!("../specifications/election.proof");

/// The prover can neither prove nor refute this, because its axiom has only infinite models.
pub(crate) const ENDLESS: &str = include_str!("../specifications/endless.spec");

/// Replaces a part of a text that occurs exactly once.
#[track_caller]
pub(crate) fn edited(text: &str, old: &str, new: &str) -> String {
    assert_eq!(text.matches(old).count(), 1, "{old}");
    text.replace(old, new)
}
