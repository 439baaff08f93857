//! Reasons to trust the prover.
//!
//! - `agreement.rs` compares the prover and its runs with brute force, on random specifications.
//! - `language.rs` proves and refutes small texts with enumerations and with three quorums.
//! - `mistakes.rs` shows that a wrong text is refused, with its line and a remedy.
//! - `reports.rs` and `command.rs` pin what a user reads.
//! - `runs.rs` shows that a vacuous proof is refused, and that a failure says which kind it is.
//! - `work.rs` bounds the work for natural texts, and tests the limit.
//! - `mutants.sh` seeds bugs in the prover, and requires these tests to find each. It compiles the
//!   prover again, so `cargo test` only checks that its list is current.

mod agreement;
mod brute_force;
mod command;
mod generator;
mod language;
mod mistakes;
mod mutants;
mod reports;
mod runs;
mod tree;
mod work;

/// Each node votes once, so at most one node is elected.
const ELECTION: &str = "\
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

const ELECTION_PROOF: &str = "\
invariant [remembered] vote(N, C) -> voted(N)
invariant [one_vote] vote(N, C) & vote(N, D) -> C = D
invariant [counted] elected(N) -> majority M. vote(M, N)
";

/// The prover can neither prove nor refute this, because its axiom has only infinite models.
const ENDLESS: &str = "\
sort node
ordered sort term
axiom [endless] exists U: term. T < U
local relation done(node)
safety [never_done] !done(N)
action finish(n: node) { done(n) := true }
";

/// Replaces a part of a text that occurs exactly once.
#[track_caller]
fn edited(text: &str, old: &str, new: &str) -> String {
    assert_eq!(text.matches(old).count(), 1, "{old}");
    text.replace(old, new)
}
