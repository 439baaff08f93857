//! A specification with its protocol's classic mistake is never proved.

use quorate_prover::Verdict;

use crate::suite::{CLASSIC, SHIPPED};
use crate::{NO_HURRY, edited, search, text_of};

/// The name of a specification, a part of its text, and the mistake that takes its place.
type Mistake = (&'static str, &'static str, &'static str);

/// The mistakes that a short run shows.
const SHALLOW: &[Mistake] = &[
    // A participant that has voted yes gives up by itself.
    (
        "two-phase-commit",
        "participant(n) & !in_doubt(n) & !finished(n)",
        "participant(n) & !finished(n)",
    ),
    // A read returns without writing back.
    (
        "quorum-register",
        "require t = 0 | write_quorum M. stored(M, o)",
        "",
    ),
    // A new view may assign any batch, whatever the view changes say.
    ("pbft", "(free(view(n), s) | none_since(n, s, 0))", "true"),
    // A node votes twice.
    ("toy-consensus", "require !voted(n);", ""),
    // A node that has echoed one value echoes another.
    ("bracha", "initial(v) & !has_echoed(n)", "initial(v)"),
    // A repeated grant lets a client in again.
    ("lock-service", "grant(n, k) & used(n) < k", "grant(n, k)"),
    // A repeated hand-over revives a key that has moved on.
    (
        "sharded-kv",
        "hand_over(n, k, v, i) & seen(n, k) < i",
        "hand_over(n, k, v, i)",
    ),
    // Every name is passed on.
    ("ring-election", "token(x, n) & n < x", "token(x, n)"),
    // A node falls back to its own input, although half of the others agree on a value.
    (
        "bosco",
        " & !exists W, H. forall M. in_half(M, H) -> got(n, M, W)",
        "",
    ),
    // A proposer ignores the value that the promises report.
    ("paxos", " & (a = 0 | proposal(a, v))", ""),
    // A leader proposes twice for one slot.
    ("multi-paxos", " & !used(n, b, s)", ""),
    // A locked node prevotes for a new value.
    (
        "tendermint",
        "!prevoted(n) & (locked(n, R, V) -> V = v)",
        "!prevoted(n)",
    ),
    // The recovery of a fast round picks any value that some acceptor has voted for.
    (
        "fast-paxos",
        "require fast(a) -> forall W, F. W = v | exists M. in_fast(M, F) & denies(M, a, W)",
        "",
    ),
    // A node takes the same range again after a crash.
    ("unique-numbers", "asked(n) <= low & majority", "majority"),
];

/// The mistakes that do harm only in long runs, or with more members than random runs have.
const DEEP: &[Mistake] = &[
    // A node votes twice in a round.
    ("hotstuff", "voted(n) < round_of(b) & ", ""),
    // A node votes against its lock.
    ("hotstuff", "lock(n) <= round_of(p) & ", ""),
    // A view change speaks of numbers that a checkpoint has made it forget.
    (
        "pbft",
        "low(n) < s & (prepared(n, s, V) -> V < u)",
        "(prepared(n, s, V) -> V < u)",
    ),
    // A lock is given up for a polka that is older than the lock.
    ("tendermint", " & (locked(n, R, V) -> R <= p | V = v)", ""),
];

fn verdict((name, part, mistake): Mistake, limit: u32) -> Verdict {
    let text = edited(text_of(name), part, mistake);
    search(&text, "", limit).0.report.verdict()
}

#[test]
fn a_shallow_mistake_ends_with_a_run() {
    for mistake in SHALLOW {
        assert_eq!(
            verdict(*mistake, NO_HURRY),
            Verdict::Violation,
            "{mistake:?}"
        );
    }
}

#[test]
fn a_deep_mistake_is_not_proved() {
    for mistake in DEEP {
        assert_ne!(verdict(*mistake, 3), Verdict::Proved, "{mistake:?}");
    }
}

#[test]
fn each_classic_specification_has_a_mistake() {
    let cases = CLASSIC
        .iter()
        .chain(SHIPPED)
        .filter(|case| case.name != "paxos-commit");
    for case in cases {
        assert!(
            SHALLOW
                .iter()
                .chain(DEEP)
                .any(|(name, ..)| *name == case.name),
            "{}",
            case.name
        );
    }
}
