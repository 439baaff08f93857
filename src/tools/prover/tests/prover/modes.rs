//! Mistakes that stop one mode of a specification or make one premise unreachable, while each
//! action still happens in some run. Each has a correct twin.

use quorate_prover::{Failure, Specification, Verdict};

use crate::edited;

/// A node votes once. The fast mode has a shortcut, of which only the first action names the mode.
const VOTING: &str = "\
sort node
sort path = {usual, short}
SETTING
local relation voted(node)
local function path(node): path
fact vote(node, node)
fact hint(path)
fact seen(node, node)
safety [one_vote] seen(N, C) & seen(N, D) -> C = D
action cast(n, c: node) { require !voted(n);  voted(n) := true;  emit vote(n, c) }
action count(n, m, c: node) { require vote(m, c);  emit seen(m, c) }
action announce(n: node) { if FAST { emit hint(short) } else { emit hint(usual) } }
action turn(n: node) { require hint(short);  path(n) := short }
action hurry(n, m, c: node) { require path(n) = short & vote(m, c);  emit seen(m, c) }
";

const VOTING_PROOF: &str = "
    invariant [seen] seen(N, C) -> vote(N, C)
    invariant [once] vote(N, C) & vote(N, D) -> C = D & voted(N)";

/// The declaration of a setting, the formula of the fast mode, and that of another mode.
const SETTINGS: [(&str, &str, &str); 2] = [
    ("immutable relation fast", "fast", "!fast"),
    (
        "sort speed = {slow, quick}  immutable constant speed: speed",
        "speed = quick",
        "speed = slow",
    ),
];

/// The headlines of the failures, which must make the verdict VACUOUS if there are any.
#[track_caller]
fn failures(text: &str, proof: &str) -> Vec<String> {
    let specification = Specification::from_text("small", text, proof);
    let report = specification.prove_once().unwrap();
    let is_inductive = matches!(report.verdict(), Verdict::Proved | Verdict::Vacuous);
    assert!(is_inductive, "{report}");
    report.failures.iter().map(Failure::headline).collect()
}

/// The failures of [`VOTING`] after an edit, with each of the [`SETTINGS`].
#[track_caller]
fn assert_failures(old: &str, new: &str, expected: &[&str]) {
    for (setting, fast, slow) in SETTINGS {
        let fill = |text: &str| {
            text.replace("SETTING", setting)
                .replace("FAST", fast)
                .replace("SLOW", slow)
        };
        let expected: Vec<String> = expected
            .iter()
            .map(|end| fill(&format!("no run was found that {end}")))
            .collect();
        let text = fill(&edited(VOTING, old, new));
        assert_eq!(failures(&text, VOTING_PROOF), expected, "{text}");
    }
}

#[test]
fn an_action_may_be_reserved_for_one_mode() {
    assert_failures("require vote(m, c)", "require SLOW & vote(m, c)", &[]);
    assert_failures("require hint(short)", "require FAST", &[]);
}

#[test]
fn an_action_must_happen_in_each_of_its_modes() {
    let guard = |rest| format!("require vote(m, c) & (FAST -> {rest})");
    let missing = "takes `count` in the mode `FAST`";
    assert_failures(
        "require vote(m, c)",
        &guard("!voted(n) & m = n"),
        &[missing],
    );
    assert_failures("require vote(m, c)", &guard("!voted(n) & m != n"), &[]);
}

#[test]
fn zero_names_a_mode_as_the_first_member_of_its_enumeration_does() {
    let text = edited(VOTING, "SETTING", SETTINGS[1].0).replace("FAST", "speed != 0");
    assert_eq!(failures(&text, VOTING_PROOF), [""; 0]);
    let guard = "require vote(m, c) & (speed != 0 -> !voted(n) & m = n)";
    let text = edited(&text, "require vote(m, c)", guard);
    let headline = "no run was found that takes `count` in the mode `speed = quick`";
    assert_eq!(failures(&text, VOTING_PROOF), [headline]);
}

#[test]
fn some_premise_must_occur_in_each_mode_unless_all_name_another() {
    let (old, new) = ("require vote(m, c)", "require FAST & vote(m, c)");
    assert_failures(old, new, &["reaches any premise in the mode `SLOW`"]);
    let text = edited(&edited(VOTING, old, new), "[one_vote]", "[one_vote] FAST &");
    let text = text
        .replace("SETTING", SETTINGS[0].0)
        .replace("FAST", "fast");
    assert_eq!(failures(&text, VOTING_PROOF), [""; 0]);
}

#[test]
fn a_premise_may_occur_in_one_mode_only() {
    let property = "safety [hinted] path(N) = short -> hint(short)\naction cast";
    assert_failures("action cast", property, &[]);
    let property = edited(property, "path(N)", "SLOW & path(N)");
    let missing = "reaches the premise of `hinted`";
    assert_failures("action cast", &property, &[missing]);
}

#[test]
fn the_axioms_may_tie_one_setting_to_another() {
    let settings = "immutable relation fast  immutable relation careful
        axiom [not_both] careful -> !fast";
    let text = edited(VOTING, "SETTING", settings).replace("FAST", "fast");
    let text = edited(
        &text,
        "require !voted(n)",
        "require !voted(n) & (careful -> n != c)",
    );
    assert_eq!(failures(&text, VOTING_PROOF), [""; 0]);
}

/// The text and the proof of a specification that quorate ships.
macro_rules! shipped {
    ($name:literal) => {
        (
            include_str!(concat!("../../../../../models/specs/", $name, ".spec")),
            include_str!(concat!("../../../../../models/specs/", $name, ".proof")),
        )
    };
}

#[test]
fn gossip_is_refused_if_nobody_can_write_when_the_last_writer_wins() {
    let (text, proof) = shipped!("gossip");
    let failures = failures(&edited(text, "origin(w) <= O", "origin(w) < O"), proof);
    for end in [
        "takes `write` in the mode `last_writer_wins`",
        "reaches the premise of `one_version`",
        "reaches the premise of `same_writes_same_value`",
    ] {
        let headline = format!("no run was found that {end}");
        assert!(failures.contains(&headline), "{failures:?}");
    }
}

#[test]
fn swim_is_refused_if_nobody_believes_that_a_member_has_left() {
    let (text, proof) = shipped!("swim");
    let guard = "require rumour(m, i, s)";
    let with = |limit| edited(text, guard, &format!("{guard} & {limit}"));
    let headline = "no run was found that reaches the premise of `left_is_true`";
    assert_eq!(failures(&with("s < left"), proof), [headline]);
    assert_eq!(failures(&with("s <= left"), proof), [""; 0]);
}

#[test]
fn two_phase_commit_is_refused_if_nobody_commits_in_one_mode() {
    let (text, proof) = shipped!("two-phase-commit");
    let text = edited(text, "sort node", "sort node  immutable relation strict");
    let guard = "require in_doubt(n) & outcome_commit";
    let with = |test| edited(&text, guard, &format!("{guard} & (strict -> {test})"));
    let headline = "no run was found that takes `commit` in the mode `strict`";
    assert_eq!(failures(&with("finished(n)"), proof), [headline]);
    assert_eq!(failures(&with("!finished(n)"), proof), [""; 0]);
}
