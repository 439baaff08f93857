//! Merkle trees as values, against the definitions of RFC 9162, the tests of Certificate
//! Transparency and `ct_merkle`.

use std::collections::BTreeSet;

use quorate_machine::{Input, NodeId, NodeSet, Seq};
use quorate_models::values::merkle::follower::{self, Follower, FollowerRules, Role};
use quorate_models::values::merkle::specification::{self, included_root, list, lists, roots};
use quorate_models::values::merkle::symbolic_hash::{SymbolicHash, Term, joined};
use quorate_protocols::values::merkle::{
    Consistency, Hasher as _, Head, Inclusion, Log, Refusal, Sha256, Sha256Digest,
};

use crate::prelude::*;

mod keyed;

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
#[ignore = "long: `cargo test-long` runs it"]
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
#[ignore = "long: `cargo test-long` runs it"]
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

#[test]
fn invalid_logs_are_not_decoded() {
    let decode = |levels: &[&[u8]]| {
        let levels: Vec<Seq<u8>> = levels
            .iter()
            .map(|it| it.iter().copied().collect())
            .collect();
        let bytes = postcard::to_stdvec(&levels).expect("levels can be written");
        postcard::from_bytes::<Log<u8>>(&bytes).ok()
    };
    assert_eq!(decode(&[]), Some(Log::new()));
    assert!(decode(&[&[1]]).is_some());
    assert!(decode(&[&[1, 2, 3], &[4]]).is_some());
    assert_eq!(decode(&[&[]]), None);
    assert_eq!(decode(&[&[1, 2]]), None);
    assert_eq!(decode(&[&[1, 2, 3], &[4, 5]]), None);
    assert_eq!(decode(&[&[1, 2, 3], &[4], &[]]), None);
}

// SHA-256.

fn hex(text: &str) -> Vec<u8> {
    let digits = text.as_bytes().chunks(2);
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).expect("it is ASCII"), 16);
    digits
        .map(|pair| byte(pair).expect("it is hexadecimal"))
        .collect()
}

fn digest(text: &str) -> Sha256Digest {
    Sha256Digest(hex(text).try_into().expect("a digest has 32 bytes"))
}

/// The log in the tests of Certificate Transparency.
fn reference_log() -> (Vec<Vec<u8>>, Log<Sha256Digest>) {
    let entries = [
        "",
        "00",
        "10",
        "2021",
        "3031",
        "40414243",
        "5051525354555657",
        "606162636465666768696a6b6c6d6e6f",
    ];
    let entries: Vec<Vec<u8>> = entries.into_iter().map(hex).collect();
    let mut log = Log::new();
    for entry in &entries {
        log.append(&Sha256, entry);
    }
    (entries, log)
}

#[test]
fn the_roots_are_those_of_certificate_transparency() {
    let (_, log) = reference_log();
    let roots = [
        "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
        "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
        "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
        "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
        "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
        "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
        "76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
        "ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
        "5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
    ];
    for (size, root) in (0..).zip(roots) {
        let root = digest(root);
        assert_eq!(log.head(&Sha256, size), Some(Head { size, root }));
    }
}

#[test]
fn the_proofs_are_those_of_certificate_transparency() {
    let (entries, log) = reference_log();
    let second = "96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7";
    let fifth = "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b";
    let first_two = "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125";
    let second_two = "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e";
    let third_two = "0ebc5d3437fbe2db158b9f126a1d118e308181031d0a949f8dededebc558ef6a";
    let last_two = "ca854ea128ed050b41b35ffc1b87b8eb2bde461e9e3b5596ece6b9d5975a0ae0";
    let first_four = "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7";
    let last_four = "6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4";
    let first = "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d";
    let of = |path: &[&str]| -> Vec<Sha256Digest> { path.iter().map(|it| digest(it)).collect() };
    let head = |size| log.head(&Sha256, size).expect("the log has eight");

    let paths: [(u64, u64, &[&str]); 5] = [
        (0, 1, &[]),
        (0, 8, &[second, second_two, last_four]),
        (5, 8, &[fifth, last_two, first_four]),
        (2, 3, &[first_two]),
        (1, 5, &[first, second_two, fifth]),
    ];
    for (at, size, path) in paths {
        let proof = Inclusion(of(path));
        assert_eq!(log.inclusion(&Sha256, at, size), Some(proof.clone()));
        let verdict = proof.verify(&Sha256, &entries[index(at)], at, &head(size));
        assert_eq!(verdict, Ok(()));
    }
    let proofs: [(u64, u64, &[&str]); 4] = [
        (1, 1, &[]),
        (1, 8, &[second, second_two, last_four]),
        (6, 8, &[third_two, last_two, first_four]),
        (2, 5, &[second_two, fifth]),
    ];
    for (older, newer, proof) in proofs {
        let proof = Consistency(of(proof));
        assert_eq!(log.consistency(&Sha256, older, newer), Some(proof.clone()));
        let verdict = proof.verify(&Sha256, &head(older), &head(newer));
        assert_eq!(verdict, Ok(()));
    }
}

type Theirs = ct_merkle::mem_backed_tree::MemoryBackedTree<sha2::Sha256, Vec<u8>>;
type TheirRoot = ct_merkle::RootHash<sha2::Sha256>;
type TheirPath = ct_merkle::InclusionProof<sha2::Sha256>;
type TheirProof = ct_merkle::ConsistencyProof<sha2::Sha256>;

/// A proof in the encoding of `ct_merkle`.
fn bytes(digests: &[Sha256Digest]) -> Vec<u8> {
    digests.iter().flat_map(|digest| digest.0).collect()
}

fn their_root(head: &Head<Sha256Digest>) -> TheirRoot {
    TheirRoot::new(head.root.0.into(), head.size)
}

/// One change of a proof.
#[derive(Clone, Debug)]
enum Damage {
    None,
    Dropped(usize),
    Doubled(usize),
    Swapped(usize),
    Changed(usize),
}

fn damage() -> impl Strategy<Value = Damage> {
    any_of! {
        Damage::None,
        Damage::Dropped(0..20_usize),
        Damage::Doubled(0..20_usize),
        Damage::Swapped(0..20_usize),
        Damage::Changed(0..20_usize),
    }
}

fn damaged(mut path: Vec<Sha256Digest>, damage: &Damage) -> Vec<Sha256Digest> {
    let len = path.len();
    if len == 0 {
        if let Damage::Doubled(_) = damage {
            path.push(Sha256Digest([0; 32]));
        }
        return path;
    }
    match damage {
        Damage::None => {}
        Damage::Dropped(at) => {
            path.remove(at % len);
        }
        Damage::Doubled(at) => path.insert(at % len, path[at % len]),
        Damage::Swapped(at) => path.swap(at % len, (at + 1) % len),
        Damage::Changed(at) => path[at % len].0[31] ^= 1,
    }
    path
}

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
    fn roots_and_proofs_are_those_of_ct_merkle(
        entries in vec(vec(any::<u8>(), 0..4), 1..70),
        at in any::<prop::sample::Index>(),
        older in any::<prop::sample::Index>(),
        damage in damage(),
    ) {
        let mut ours = Log::new();
        let mut theirs = Theirs::new();
        for entry in &entries {
            ours.append(&Sha256, entry);
            theirs.push(entry.clone());
        }
        let size = ours.len();
        let head = ours.head(&Sha256, size).expect("the log has that size");
        let root = theirs.root();
        prop_assert_eq!(&root.as_bytes()[..], &head.root.0[..]);

        let at = at.index(entries.len());
        let path = ours.inclusion(&Sha256, at as u64, size).expect("the entry exists");
        let given = theirs.prove_inclusion(at);
        prop_assert_eq!(given.as_bytes(), &bytes(&path.0)[..]);
        prop_assert_eq!(path.verify(&Sha256, &entries[at], at as u64, &head), Ok(()));

        let older = older.index(entries.len()) + 1;
        let proof = ours.consistency(&Sha256, older as u64, size).expect("the log had that size");
        let then = ours.head(&Sha256, older as u64).expect("the log had that size");
        let added = entries.len() - older;
        let given = theirs.prove_consistency(added);
        prop_assert_eq!(given.as_bytes(), &bytes(&proof.0)[..]);
        prop_assert_eq!(proof.verify(&Sha256, &then, &head), Ok(()));

        // Both refuse the same damaged proofs.
        let path = damaged(path.0, &damage);
        let theirs = TheirPath::from_bytes(bytes(&path));
        let verdict = their_root(&head).verify_inclusion(&entries[at], at as u64, &theirs);
        let ours = Inclusion(path).verify(&Sha256, &entries[at], at as u64, &head);
        prop_assert_eq!(ours.is_ok(), verdict.is_ok());
        let proof = damaged(proof.0, &damage);
        let theirs = TheirProof::try_from_bytes(bytes(&proof)).expect("whole digests");
        let verdict = their_root(&head).verify_consistency(&their_root(&then), &theirs);
        let ours = Consistency(proof).verify(&Sha256, &then, &head);
        prop_assert_eq!(ours.is_ok(), verdict.is_ok(), "{:?}", ours);
    }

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
    fn a_log_survives_encoding_and_does_not_change_its_clones(
        entries in vec(any::<u8>(), 0..40),
    ) {
        let mut log = Log::new();
        for entry in &entries {
            let before = log.clone();
            log.append(&Sha256, &[*entry]);
            prop_assert_eq!(before.len() + 1, log.len());
            prop_assert_eq!(before.head(&Sha256, before.len()), log.head(&Sha256, before.len()));
        }
        prop_assert_eq!(log.is_empty(), entries.is_empty());
        let bytes = postcard::to_stdvec(&log).expect("a log can be written");
        prop_assert_eq!(postcard::from_bytes::<Log<Sha256Digest>>(&bytes), Ok(log));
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
        let rules = FollowerRules::Correct;
        contract::check(&Follower { role, rules }, moves);
    }
}
