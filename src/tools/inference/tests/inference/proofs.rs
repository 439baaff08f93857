//! The proofs that the search finds are accepted later, and can be read.

use quorate_prover::Verdict;

use crate::{ELECTION, NO_HURRY, search, text_of};

/// Requires a proof that the prover alone accepts, in which each invariant has a reason.
#[track_caller]
fn assert_proved(text: &str) -> String {
    let (finding, extended) = search(text, "", NO_HURRY);
    assert_eq!(
        finding.report.verdict(),
        Verdict::Proved,
        "{}\n{finding}",
        finding.report
    );
    assert_eq!(extended.prove().unwrap().verdict(), Verdict::Proved);

    let lines: Vec<&str> = finding.addition.lines().collect();
    assert!(lines.iter().all(|line| line.len() <= 100), "{finding}");
    let actions = extended.actions().unwrap();
    let properties = extended.properties().unwrap();
    let mut comment = String::new();
    for line in lines {
        let names = |names: &[&str]| {
            names
                .iter()
                .any(|name| comment.contains(&format!("`{name}`")))
        };
        // The invariant of a ghost only says what the ghost means.
        if line.starts_with("invariant") && !line.contains("<->") {
            assert!(names(&actions) && names(&properties), "{line}\n{finding}");
        }
        comment = if line.starts_with('#') {
            comment + line
        } else {
            String::new()
        };
    }
    finding.addition
}

macro_rules! is_proved {
    ($($test:ident)*) => {
        $(#[test]
        fn $test() {
            assert_proved(text_of(&stringify!($test).replace('_', "-")));
        })*
    };
}

is_proved! {
    two_phase_commit quorum_register pbft
    toy_consensus bracha lock_service sharded_kv ring_election bosco paxos multi_paxos tendermint
    fast_paxos unique_numbers
    abd_register chain_replication raft_election sliding_window three_phase_commit
    shards_nothing_lost ring_ids
}

#[test]
fn the_same_seed_finds_the_same_proof() {
    assert_eq!(
        assert_proved(text_of("lock-service")),
        assert_proved(text_of("lock-service"))
    );
}

#[test]
fn no_invariant_of_a_proof_can_be_left_out() {
    for text in [ELECTION, text_of("bracha"), text_of("ring-election")] {
        let proof = assert_proved(text);
        for invariant in proof.split("# `").skip(1) {
            let (_, without) = search(text, &proof.replace(&format!("# `{invariant}"), ""), 0);
            assert!(
                !without
                    .prove()
                    .is_ok_and(|report| report.verdict() == Verdict::Proved),
                "{invariant}"
            );
        }
    }
}

/// The names that the search would like are taken, and the function that needs a ghost has two
/// arguments, an initial value, and an assignment in each branch of an `if`.
#[test]
fn new_ghosts_and_definitions_suit_any_specification() {
    let text = "
        sort node
        sort slot
        ordered sort ballot
        quorum majority
        axiom [one_vote] any majority meets any majority
        immutable constant s: ballot
        immutable relation promised_above(node)
        local function promised(node, slot): ballot
        fact vote(node, slot, ballot)
        fact refusal(node, slot, ballot)
        fact can_decide(slot, ballot)
        fact void(slot, ballot)
        init { promised(N, X) := s }
        safety [never_both] can_decide(S, B) -> !void(S, B)
        local relation cast(node, slot, ballot)
        action join(n: node, i: slot, b, c: ballot) {
            require promised(n, i) < b & b <= c
            if promised_above(n) { promised(n, i) := b } else { promised(n, i) := c }
        }
        action accept(n: node, i: slot) {
            cast(n, i, promised(n, i)) := true;  emit vote(n, i, promised(n, i))
        }
        action refuse(n: node, i: slot, b: ballot) {
            require b < promised(n, i) & !cast(n, i, b)
            emit refusal(n, i, b)
        }
        action decide(n: node, i: slot, b: ballot) {
            require majority M. vote(M, i, b)
            emit can_decide(i, b)
        }
        action give_up(n: node, i: slot, b: ballot) {
            require majority M. refusal(M, i, b)
            emit void(i, b)
        }";
    let hint = "
        hidden invariant [hint] void(S, B) -> !(majority M. vote(M, S, B) | promised(M, S) <= B)";
    assert_proved(text);
    let (finding, _) = search(text, hint, NO_HURRY);
    assert_eq!(
        finding.report.verdict(),
        Verdict::Proved,
        "{}\n{finding}",
        finding.report
    );
}

/// A guard that asks only for a kind of node does not make that node Byzantine.
#[test]
fn what_a_server_says_can_be_a_premise() {
    assert_proved(
        "sort node
        ordered sort time
        immutable relation server(node)
        local function clock(node): time
        fact heartbeat(node, time)
        fact heard(node, time)
        safety [not_early] heard(N, T) -> T <= clock(N)
        action tick(n: node, t: time) { require clock(n) < t;  clock(n) := t }
        action beat(n: node) { require server(n);  emit heartbeat(n, clock(n)) }
        action hear(n, m: node, t: time) { require heartbeat(m, t);  emit heard(m, t) }",
    );
}
