//! Merkle trees as values, against the definitions of RFC 9162 in the models.

use std::collections::BTreeSet;

use quorate_machine::{Input, NodeId, NodeSet};
use quorate_models::values::merkle::follower::{self, Follower, Role};
use quorate_models::values::merkle::specification::{self, included_root, list, lists, roots};
use quorate_models::values::merkle::symbolic_hash::{SymbolicHash, Term, joined};
use quorate_protocols::values::merkle::{
    Consistency, Hasher as _, Head, Inclusion, Log, Refusal, Sha256, Sha256Digest,
};

use crate::prelude::*;

// Every small tree.

const LETTERS: [&str; 2] = ["a", "b"];

fn log(entries: &[impl AsRef<[u8]>]) -> Log<Term> {
    let mut log = Log::new();
    for (index, entry) in (0..).zip(entries) {
        assert_eq!(log.append(&SymbolicHash, entry.as_ref()), index);
    }
    log
}

fn head(entries: &[impl AsRef<[u8]>]) -> Head<Term> {
    Head {
        size: entries.len() as u64,
        root: specification::root(&SymbolicHash, entries),
    }
}

/// The roots of all lists of at most four letters: all digests in the proofs of lists of at most
/// seven.
fn subterms() -> Vec<Term> {
    let lists = lists(&LETTERS, 4);
    lists.iter().map(|list| head(list).root).collect()
}

/// All paths of `length` of these digests.
fn paths(digests: &[Term], length: usize) -> impl Iterator<Item = Vec<Term>> {
    let digit = |number: usize, place: usize| {
        let power = digests
            .len()
            .pow(u32::try_from(place).expect("paths are short"));
        digests[number / power % digests.len()].clone()
    };
    let end = digests
        .len()
        .pow(u32::try_from(length).expect("paths are short"));
    (0..end).map(move |number| (0..length).map(|place| digit(number, place)).collect())
}

#[test]
fn lists_of_at_most_seven_entries_have_distinct_roots() {
    let lists = lists(&LETTERS, 7);
    let roots: BTreeSet<Term> = lists.iter().map(|list| head(list).root).collect();
    assert_eq!(roots.len(), lists.len());
    assert_eq!(lists.len(), 254);
    for entries in &lists {
        let entries: Vec<&[u8]> = entries.iter().map(String::as_bytes).collect();
        assert_eq!(list(&head(&entries)), Some(entries));
    }
}

#[test]
fn roots_and_proofs_follow_the_definitions_and_verify() {
    for entries in lists(&LETTERS, 7) {
        let log = log(&entries);
        let size = log.len();
        assert_eq!(size, entries.len() as u64);
        assert_eq!(log.head(&SymbolicHash, size + 1), None);
        assert_eq!(log.inclusion(&SymbolicHash, 0, size + 1), None);
        assert_eq!(log.consistency(&SymbolicHash, 1, size + 1), None);
        let nothing: [&str; 0] = [];
        assert_eq!(log.head(&SymbolicHash, 0), Some(head(&nothing)));
        for newer in 1..=size {
            let had = &entries[..index(newer)];
            let now = head(had);
            assert_eq!(log.head(&SymbolicHash, newer), Some(now.clone()));
            for at in 0..newer {
                let proof = log
                    .inclusion(&SymbolicHash, at, newer)
                    .expect("the entry exists");
                assert_eq!(proof.0, specification::path(&SymbolicHash, index(at), had));
                let entry = had[index(at)].as_bytes();
                assert_eq!(proof.verify(&SymbolicHash, entry, at, &now), Ok(()));
            }
            assert_eq!(log.inclusion(&SymbolicHash, newer, newer), None);
            for older in 1..=newer {
                let proof = log
                    .consistency(&SymbolicHash, older, newer)
                    .expect("the log had that size");
                assert_eq!(
                    proof.0,
                    specification::proof(&SymbolicHash, index(older), had)
                );
                let then = head(&had[..index(older)]);
                assert_eq!(proof.verify(&SymbolicHash, &then, &now), Ok(()));
            }
            assert_eq!(log.consistency(&SymbolicHash, 0, newer), None);
            assert_eq!(log.consistency(&SymbolicHash, newer + 1, newer), None);
        }
    }
}

fn index(size: u64) -> usize {
    usize::try_from(size).expect("the size is small")
}

/// The length of an inclusion proof by the definition.
fn inclusion_length(at: usize, size: usize) -> usize {
    specification::path(&SymbolicHash, at, &vec!["a"; size]).len()
}

/// The length of a consistency proof by the definition.
fn consistency_length(older: usize, newer: usize) -> usize {
    specification::proof(&SymbolicHash, older, &vec!["a"; newer]).len()
}

/// An entry that would be an inner node if those were hashed like entries.
fn crafted() -> String {
    joined(&SymbolicHash.leaf(b"a"), &SymbolicHash.leaf(b"b"))
}

#[test]
#[ignore = "slow"]
fn the_only_inclusion_proofs_accepted_are_those_of_the_log() {
    let digests = subterms();
    let crafted = crafted();
    let entries = ["a", "b", crafted.as_str()];
    for size in 1..=7 {
        let mut accepted = 0;
        for (at, entry) in (0..size).flat_map(|at| entries.map(|entry| (at, entry))) {
            for path in paths(&digests, inclusion_length(at, size)) {
                let at = at as u64;
                let bytes = entry.as_bytes();
                let root = included_root(&SymbolicHash, bytes, at, size as u64, &path);
                let head = Head {
                    size: size as u64,
                    root: root.expect("the path has the right length"),
                };
                let proof = Inclusion(path.clone());
                // The head to which it leads may have no list.
                assert_eq!(proof.verify(&SymbolicHash, bytes, at, &head), Ok(()));
                if let Some(list) = list(&head) {
                    assert_eq!(list[index(at)], bytes);
                    assert_eq!(path, specification::path(&SymbolicHash, index(at), &list));
                    accepted += 1;
                }
            }
        }
        // One of three entries at the index, and one of two letters at every other.
        assert_eq!(accepted, (3 * size) << (size - 1));
    }
}

#[test]
#[ignore = "slow"]
fn the_only_consistency_proofs_accepted_are_those_of_the_log() {
    let digests = subterms();
    let newest: usize = 5 + usize::from(std::env::var_os("DEEP").is_some());
    let sizes = (1..=newest).flat_map(|newer| (1..newer).map(move |older| (older, newer)));
    for (older, newer) in sizes {
        let mut accepted = 0;
        // If the older size is a power of two, the proof leaves out the older root.
        let whole: Vec<Term> = if older.is_power_of_two() {
            digests.clone()
        } else {
            vec![Term::Empty]
        };
        for path in paths(&digests, consistency_length(older, newer)) {
            for root in &whole {
                let size = older as u64;
                let before = Head {
                    size,
                    root: root.clone(),
                };
                let (old, new) = roots(&SymbolicHash, &before, newer as u64, &path)
                    .expect("the length is right");
                let before = Head { size, root: old };
                let after = Head {
                    size: newer as u64,
                    root: new,
                };
                let proof = Consistency(path.clone());
                assert_eq!(proof.verify(&SymbolicHash, &before, &after), Ok(()));
                if let (Some(was), Some(is)) = (list(&before), list(&after)) {
                    assert!(is.starts_with(&was));
                    assert_eq!(path, specification::proof(&SymbolicHash, older, &is));
                    accepted += 1;
                } else {
                    assert!(list(&after).is_none());
                }
            }
        }
        assert_eq!(accepted, 1 << newer);
    }
}

#[test]
fn a_proof_is_refused_under_every_other_head() {
    let lists = lists(&LETTERS, 5);
    for entries in &lists {
        let now = head(entries);
        let log = log(entries);
        for at in 0..now.size {
            let proof = log
                .inclusion(&SymbolicHash, at, now.size)
                .expect("the entry exists");
            let entry = entries[index(at)].as_bytes();
            for other in &lists {
                let under = head(other);
                let verdict = proof.verify(&SymbolicHash, entry, at, &under);
                let is_its_own = other.get(index(at)) == entries.get(index(at))
                    && specification::path(&SymbolicHash, index(at).min(other.len() - 1), other)
                        == proof.0;
                assert_eq!(verdict.is_ok(), is_its_own, "{proof:?} under {under:?}");
            }
        }
        for older in 1..now.size {
            let proof = log
                .consistency(&SymbolicHash, older, now.size)
                .expect("the log had that size");
            let then = head(&entries[..index(older)]);
            for other in lists.iter().map(|other| head(other)) {
                let verdict = proof.verify(&SymbolicHash, &other, &now);
                assert_eq!(verdict.is_ok(), other == then, "{other:?} before {now:?}");
                let verdict = proof.verify(&SymbolicHash, &then, &other);
                let same = other == now || (other == then && proof.0.is_empty());
                assert_eq!(verdict.is_ok(), same, "{then:?} before {other:?}");
            }
            assert!(proof.verify(&SymbolicHash, &now, &then).is_err());
        }
    }
}

#[test]
fn a_proof_of_another_length_is_refused_for_its_length() {
    let digest = SymbolicHash.leaf(b"a");
    for size in 1..=9_usize {
        let now = head(&vec!["a"; size]);
        for (at, found) in (0..size).flat_map(|at| (0..8).map(move |found| (at, found))) {
            let expected = inclusion_length(at, size) as u64;
            let path = vec![digest.clone(); index(found)];
            let refusal = match found.cmp(&expected) {
                std::cmp::Ordering::Less => Refusal::TooShort { expected, found },
                std::cmp::Ordering::Greater => Refusal::TooLong { expected, found },
                std::cmp::Ordering::Equal => continue,
            };
            let verdict = Inclusion(path).verify(&SymbolicHash, b"a", at as u64, &now);
            assert_eq!(verdict, Err(refusal));
        }
        for (older, found) in (1..=size).flat_map(|older| (0..8).map(move |found| (older, found))) {
            let expected = consistency_length(older, size) as u64;
            let path = vec![digest.clone(); index(found)];
            let refusal = match found.cmp(&expected) {
                std::cmp::Ordering::Less => Refusal::TooShort { expected, found },
                std::cmp::Ordering::Greater => Refusal::TooLong { expected, found },
                std::cmp::Ordering::Equal => continue,
            };
            let then = head(&vec!["a"; older]);
            assert_eq!(
                Consistency(path).verify(&SymbolicHash, &then, &now),
                Err(refusal)
            );
        }
    }
}

#[test]
fn each_refusal_gives_the_reason() {
    let entries = ["a", "b", "c", "d", "e"];
    let log = log(&entries);
    let heads: Vec<Head<Term>> = (0..=5).map(|size| head(&entries[..size])).collect();
    let there = log
        .inclusion(&SymbolicHash, 2, 5)
        .expect("the entry exists");
    let verify = |at, entry: &[u8], head| there.verify(&SymbolicHash, entry, at, head);
    assert_eq!(verify(2, b"c", &heads[5]), Ok(()));
    assert_eq!(verify(2, b"d", &heads[5]), Err(Refusal::WrongRoot));
    assert_eq!(verify(3, b"c", &heads[5]), Err(Refusal::WrongRoot));
    let none = |index, size| Err(Refusal::NoSuchEntry { index, size });
    assert_eq!(verify(5, b"c", &heads[5]), none(5, 5));
    assert_eq!(verify(0, b"c", &heads[0]), none(0, 0));

    let prefix = log
        .consistency(&SymbolicHash, 3, 5)
        .expect("the log had that size");
    let verify = |older, newer| prefix.verify(&SymbolicHash, older, newer);
    assert_eq!(verify(&heads[3], &heads[5]), Ok(()));
    assert_eq!(verify(&heads[0], &heads[5]), Err(Refusal::NothingOlder));
    let older = 5;
    let newer = 3;
    let shrunk = Err(Refusal::Shrunk { older, newer });
    assert_eq!(verify(&heads[5], &heads[3]), shrunk);
    let forged = |size, entries: &[&str]| Head {
        size,
        ..head(entries)
    };
    let other = forged(3, &["a", "b", "x"]);
    assert_eq!(verify(&other, &heads[5]), Err(Refusal::WrongOlderRoot));
    assert_eq!(verify(&other, &heads[3]), Err(Refusal::Forked));
    let other = forged(5, &["a", "b", "c", "d", "x"]);
    assert_eq!(verify(&heads[3], &other), Err(Refusal::WrongNewerRoot));
    // Roots swapped.
    let then = forged(3, &entries);
    let now = forged(5, &entries[..3]);
    assert_eq!(verify(&then, &now), Err(Refusal::WrongOlderRoot));
}

// SHA-256.

fn sized(size: u64) -> Sha256Digest {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&size.to_le_bytes());
    Sha256Digest(bytes)
}

fn one_move() -> impl Strategy<Value = Move<Follower>> {
    let lists = lists(&LETTERS, 3);
    let answers = lists.iter().flat_map(|list| follower::answers(list));
    let answer = prop::sample::select(answers.collect::<Vec<_>>());
    let message =
        (answer, 0..4_u64, any::<bool>()).prop_map(|(answer, size, is_gossip)| match &answer {
            follower::Message::Answer { head, .. } if is_gossip => {
                let root = head.root.clone();
                follower::Message::Gossip(Head { size, root })
            }
            follower::Message::Answer { .. } | follower::Message::Gossip(_) => answer,
        });
    let timer = any_of! {
        follower::Timer::Append,
        follower::Timer::Publish,
        follower::Timer::Gossip,
    };
    prop_oneof![
        8 => (0..4_u64, message).prop_map(|(from, message)| {
            let from = NodeId(from);
            Move::Input(Input::Message { from, message })
        }),
        2 => timer.prop_map(|timer| Move::Input(Input::Timer(timer))),
        1 => Just(Move::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn verification_agrees_with_the_steps_of_the_rfc(
        sizes in (1..40_u64, 0..40_u64),
        path in vec((0..4_u64).prop_map(sized), 0..9),
        at in 0..40_u64,
    ) {
        let (older, more) = sizes;
        let newer = older + more;
        let root = included_root(&Sha256, b"entry", at, newer, &path);
        let head = Head { size: newer, root: root.unwrap_or(sized(9)) };
        let verdict = Inclusion(path.clone()).verify(&Sha256, b"entry", at, &head);
        prop_assert_eq!(verdict.is_ok(), root.is_some(), "{:?}", verdict);

        let then = Head { size: older, root: sized(7) };
        let both = roots(&Sha256, &then, newer, &path);
        let (old, new) = both.unwrap_or((then.root, sized(9)));
        let then = Head { root: old, ..then };
        let now = Head { size: newer, root: new };
        let verdict = Consistency(path.clone()).verify(&Sha256, &then, &now);
        if older < newer {
            prop_assert_eq!(verdict.is_ok(), both.is_some(), "{:?}", verdict);
        } else {
            prop_assert!(verdict.is_err());
        }
    }

    #[test]
    fn verification_never_panics(
        at in any::<u64>(),
        sizes in any::<(u64, u64)>(),
        length in 0..130_usize,
    ) {
        let path = vec![sized(1); length];
        let [older, newer] = [sizes.0, sizes.1].map(|size| Head { size, root: sized(2) });
        for head in [&older, &newer] {
            for at in [at, head.size.wrapping_sub(1), head.size / 2] {
                prop_assert!(Inclusion(path.clone()).verify(&Sha256, b"", at, head).is_err());
            }
        }
        prop_assert!(Consistency(path.clone()).verify(&Sha256, &older, &newer).is_err());
        prop_assert!(Consistency(path).verify(&Sha256, &newer, &older).is_err());
    }

    #[test]
    fn proofs_of_a_log_of_four_billion_entries_fit_a_datagram(
        at in any::<prop::sample::Index>(),
        size in 1..=1_u64 << 32,
    ) {
        let expected = |verdict| match verdict {
            Err(Refusal::TooLong { expected, .. }) => expected,
            other => panic!("{other:?}"),
        };
        let path = vec![sized(1); 40];
        let now = Head { size, root: sized(2) };
        let at = at.index(index(size)) as u64;
        prop_assert!(expected(Inclusion(path.clone()).verify(&Sha256, b"", at, &now)) <= 32);
        let then = Head { size: at, root: sized(3) };
        if at > 0 {
            prop_assert!(expected(Consistency(path).verify(&Sha256, &then, &now)) <= 33);
        }
    }

    #[test]
    fn the_contract_of_every_machine_holds(
        is_log in any::<bool>(),
        moves in vec(one_move(), 0..40),
    ) {
        let role = if is_log {
            let entries = ["a", "b", "c"].map(String::from).to_vec();
            Role::Log { entries, clients: NodeSet::first(2) }
        } else {
            Role::Client { peers: NodeSet::first(4) }
        };
        contract::check(&Follower { role }, moves);
    }
}
