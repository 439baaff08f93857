//! A specification may include others, from files or embedded in a program.

use std::fs;
use std::path::Path;

use quorate_prover::{Included, Specification, Verdict};

const VOTES: &str = "\
sort node
sort value
quorum majority
axiom [meet] any majority meets any majority
local relation voted(node)
fact vote(node, value)
fact chosen(value)
safety [agreement] chosen(V) & chosen(W) -> V = W
action vote(n: node, v: value) { require !voted(n);  voted(n) := true;  emit vote(n, v) }
action choose(n: node, v: value) { require majority M. vote(M, v);  emit chosen(v) }";
const VOTES_PROOF: &str = "\
invariant [once] vote(N, V) -> voted(N) & (vote(N, W) -> V = W)
invariant [chosen] chosen(V) -> majority M. vote(M, V)";

/// This needs the sort `value` and the definition `is_decided` from whatever includes it.
const REPLIES: &str = "\
fact replied(value)
safety [one_reply] replied(V) & replied(W) -> V = W
action reply(n: node, v: value) { require is_decided(v);  emit replied(v) }";
const REPLIES_PROOF: &str = "invariant [replied] replied(V) -> is_decided(V)";

const BOTH: &str = "\
include \"votes\"
definition is_decided(v: value) = chosen(v)
include \"replies\"";

static EMBEDDED: Specification = Specification::including(
    "both",
    BOTH,
    "",
    const {
        &[
            Included::new("replies", REPLIES, REPLIES_PROOF),
            Included::new("votes", VOTES, VOTES_PROOF),
        ]
    },
);

/// Reads the first of these files, from a folder that also has the two parts.
fn read(files: &[(&str, &str)]) -> Specification {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("includes-{}", files[0].0));
    fs::create_dir_all(&folder).unwrap();
    let parts = [
        ("votes.spec", VOTES),
        ("votes.proof", VOTES_PROOF),
        ("replies.spec", REPLIES),
        ("replies.proof", REPLIES_PROOF),
    ];
    for (name, text) in parts.iter().chain(files) {
        fs::write(folder.join(name), text).unwrap();
    }
    Specification::read(&folder.join(files[0].0)).unwrap()
}

#[test]
fn the_properties_and_proofs_of_all_parts_count() {
    let nested = read(&[("outer.spec", "include \"both\""), ("both.spec", BOTH)]);
    for whole in [&EMBEDDED, &nested] {
        assert_eq!(whole.properties().unwrap(), ["agreement", "one_reply"]);
        assert_eq!(whole.prove().unwrap().verdict(), Verdict::Proved);
    }
}

#[test]
fn a_part_is_proved_anew_with_the_definitions_that_it_is_given() {
    let hasty = BOTH.replace("chosen(v)", "exists M. vote(M, v)");
    let report = EMBEDDED.with_texts(&hasty, "").prove().unwrap();
    assert_eq!(report.verdict(), Verdict::Violation);
}

#[test]
fn a_mistake_names_its_own_file_and_line() {
    let cheat = format!("{BOTH}\naction cheat(n: node) {{ voted(n) := false }}");
    for (files, place, words) in [
        (
            &[("bare.spec", "include \"votes\"\ninclude \"replies\"")][..],
            "replies.spec:3",
            "is_decided",
        ),
        (
            &[("lost.spec", "\ninclude \"vote\"")],
            "lost.spec:2",
            "there is no vote.spec",
        ),
        (
            &[("far.spec", "include \"./votes\"")],
            "far.spec:1",
            "without a folder",
        ),
        (
            &[("twice.spec", "include \"votes\"\ninclude \"votes\"")],
            "twice.spec:2",
            "already",
        ),
        (
            &[
                ("egg.spec", "include \"hen\""),
                ("hen.spec", "include \"egg\""),
            ],
            "hen.spec:1",
            "already",
        ),
        (
            &[
                ("broken.spec", "include \"typo\""),
                ("typo.spec", "sort node\nsrot x"),
            ],
            "typo.spec:2",
            "srot",
        ),
        (
            &[("cheat.spec", &cheat)],
            "cheat.spec:4",
            "belongs to another specification",
        ),
        (
            &[("late.spec", VOTES), ("late.proof", "include \"replies\"")],
            "late.proof:1",
            "move this to the specification",
        ),
    ] {
        let error = read(files).properties().map(|_| ()).unwrap_err();
        assert_eq!(error.place, place, "{error}");
        assert!(error.message.contains(words), "{error}");
    }
}
