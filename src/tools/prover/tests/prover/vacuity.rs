//! Mistakes that make an unsafe protocol safe for a trivial reason. Each must be refused as
//! VACUOUS, or be named in the first ten lines of the verdict.

use quorate_prover::{Assumption, Remark, Report, Specification, Verdict};

use crate::{ELECTION, ELECTION_PROOF, edited};

/// A lock that anybody may take, at any time after asking.
const LOCK: &str = "\
sort node
ordered sort ticket
sort place = {outside, waiting, inside}
local function pc(node): place
fact drawn(node, ticket)
safety [mutex] MUTEX
action ask(n: node, t: ticket) { require 0 < t;  pc(n) := waiting;  emit drawn(n, t) }
action enter(n: node, t: ticket) { require drawn(n, t);  pc(n) := inside }
action leave(n: node) { pc(n) := outside }
";

/// One property in many spellings.
const MUTEX: [&str; 7] = [
    "pc(N) = inside & pc(M) = inside -> N = M",
    "!(pc(N) = inside & pc(M) = inside & N != M)",
    "pc(N) != inside | pc(M) != inside | N = M",
    "N != M -> pc(N) < inside | pc(M) < inside",
    "!(exists N, M. N != M & pc(N) = inside & pc(M) = inside)",
    "pc(N) = inside -> (forall M. (pc(M) = inside -> M = N))",
    "pc(N) = inside & pc(M) = inside & N != M -> false",
];

/// A server that forgets its calls, and so runs some of them twice.
const SERVER: &str = "\
sort node
ordered sort call
local function last(node): call
fact sent(call)
ghost relation ran(node, call)
ghost relation twice
safety [once] !twice
action send(n: node, c: call) { require 0 < c;  emit sent(c) }
action execute(n: node, c: call) { require sent(c) & last(n) < c;  last(n) := c }
action restart(n: node) { last(n) := 0 }
before execute { twice := twice | ran(n, c);  ran(n, c) := true }
";

const NEVER_RAN: &str = "invariant [never] !ran(N, C)";

/// A consensus in which a node may vote for several values.
const CONSENSUS: &str = "\
sort node
ordered sort value
quorum majority
axiom [meet] any majority meets any majority
immutable function input(node): value
local relation done(node)
fact offer(value)
fact vote(node, value)
fact picked(node, value)
safety [agreement] picked(N, V) & picked(M, W) -> V = W
action propose(n: node) { emit offer(input(n)) }
action cast(n: node, v: value) { require offer(v);  emit vote(n, v) }
action pick(n: node, v: value) {
    require !done(n) & majority M. vote(M, v)
    done(n) := true;  emit picked(n, v)
}
";

const PICKS_ONCE: &str = "invariant [once] picked(N, V) -> done(N)\n";

#[track_caller]
fn prove(text: &str, proof: &str) -> Report {
    let report = Specification::from_text("small", text, proof).prove();
    report.unwrap_or_else(|error| panic!("{error}"))
}

#[track_caller]
fn assert_refused(text: &str, proof: &str, property: &str) {
    let report = prove(text, proof);
    assert_eq!(report.verdict(), Verdict::Vacuous, "{report}");
    let headline = format!("no run breaks {property}, even without the guards");
    assert_eq!(report.failures[0].headline(), headline, "{report}");
}

/// Asserts the verdict PROVED, with some words in its remarks.
#[track_caller]
fn assert_named(text: &str, proof: &str, words: &str) {
    let report = prove(text, proof);
    assert_eq!(report.verdict(), Verdict::Proved, "{report}");
    let printed = report.to_string();
    assert!(printed.lines().all(|line| line.len() <= 100), "{printed}");
    assert!(printed.contains(words), "{printed}");
}

#[test]
fn without_a_mistake_each_protocol_is_unsafe() {
    let locks = MUTEX.map(|mutex| edited(LOCK, "MUTEX", mutex));
    for text in locks.iter().map(String::as_str).chain([SERVER, CONSENSUS]) {
        assert_eq!(prove(text, "").verdict(), Verdict::Violation, "{text}");
    }
}

#[test]
fn a_lock_that_no_statement_takes_is_refused_in_any_spelling() {
    let text = edited(LOCK, "pc(n) := inside", "pc(n) := waiting");
    for mutex in MUTEX {
        assert_refused(&edited(&text, "MUTEX", mutex), "", "`mutex`");
    }
}

#[test]
fn a_lock_that_only_a_dead_branch_takes_is_refused_in_any_spelling() {
    let branches = "if t = 0 { pc(n) := inside } else { pc(n) := outside }";
    let text = edited(LOCK, "pc(n) := inside", branches);
    let proof = "invariant [late] !drawn(N, 0)  invariant [nobody] pc(N) != inside";
    for mutex in MUTEX {
        let report = prove(&edited(&text, "MUTEX", mutex), proof);
        assert_eq!(report.verdict(), Verdict::Vacuous, "{report}");
        let headline = "no run was found that reaches the premise of `mutex`";
        assert_eq!(report.failures[0].headline(), headline);
    }
    let text = edited(&text, "MUTEX", "pc(N) != inside");
    assert_named(&text, proof, "in the runs: `pc(n) := inside` (line 8)");
}

#[test]
fn an_alarm_that_nothing_can_raise_is_refused() {
    for new in [
        "",
        "ran(n, c) := ran(n, c)",
        "ran(n, c) := false",
        "ran(n, c) := c < c",
        "if ran(n, c) { ran(n, c) := true }",
    ] {
        assert_refused(
            &edited(SERVER, "ran(n, c) := true", new),
            NEVER_RAN,
            "`once`",
        );
    }
    for new in ["", "twice := twice;", "twice := twice & ran(n, c);"] {
        let text = edited(SERVER, "twice := twice | ran(n, c);", new);
        assert_refused(&text, "", "`once`");
    }
}

#[test]
fn a_ghost_that_the_guards_keep_from_changing_is_named() {
    for new in [
        "ran(n, c) := c <= last(n)",
        "if c = 0 { ran(n, c) := true }",
    ] {
        let text = edited(SERVER, "ran(n, c) := true", new);
        assert_named(&text, NEVER_RAN, "never changes in the runs: `ran`\n");
    }
}

/// The limit that the book states: each guard is needed and all happens, but the property is weak.
#[test]
fn only_a_reader_sees_a_ghost_that_forgets_what_the_server_forgets() {
    let text = format!("{SERVER}before restart {{ ran(n, C) := false }}");
    let proof = "invariant [known] ran(N, C) -> C <= last(N)";
    let text = edited(&text, "sent(c) & ", "");
    let text = edited(&text, "require 0 < c;", "");
    assert_eq!(prove(&text, proof).remarks, []);
}

#[test]
fn raft_is_refused_if_its_ghost_copies_itself() {
    let text = include_str!("../../../../../models/specs/raft.spec");
    let proof = include_str!("../../../../../models/specs/raft.proof");
    let text = edited(text, ":= includes(n, i)", ":= repeated(n, i)");
    assert_refused(&text, proof, "`once`");
}

#[test]
fn a_variable_in_the_place_of_another_leaves_the_majority_unneeded() {
    for property in [
        "picked(N, V) & picked(N, W) -> V = W",
        "!(picked(M, V) & picked(M, W) & V != W)",
        "picked(N, V) & picked(M, W) -> V = W | N != M",
    ] {
        let text = edited(CONSENSUS, "picked(N, V) & picked(M, W) -> V = W", property);
        let words = "not needed: quorum `majority`, axiom `meet`\n";
        assert_named(&text, PICKS_ONCE, words);
    }
}

#[test]
fn a_variable_that_makes_a_property_always_true_is_refused() {
    for (old, new) in [
        ("-> V = W", "-> V = V"),
        ("picked(M, W) -> V = W", "V = W -> picked(N, W)"),
    ] {
        assert_refused(&edited(CONSENSUS, old, new), "", "`agreement`");
    }
    let text = edited(ELECTION, "-> N = M", "-> N = M & elected(N)");
    assert_refused(&text, ELECTION_PROOF, "a part of `one_leader`");
}

#[test]
fn the_book_quotes_the_remarks_on_a_wrong_variable() {
    let text = edited(CONSENSUS, "picked(M, W)", "picked(N, W)");
    let printed = prove(&text, PICKS_ONCE).to_string();
    let page = include_str!("../../../../book/proofs/language.md");
    assert!(page.contains(&printed), "{printed}");
}

/// The mistake must not hide behind invariants that the property does not rest on.
#[test]
fn a_proof_that_could_use_the_majority_does_without_it_if_it_can() {
    let text = edited(CONSENSUS, "picked(M, W)", "picked(N, W)");
    let text = edited(
        &text,
        "require offer(v);",
        "require !voted(n);  voted(n) := true;",
    );
    let text = edited(
        &text,
        "fact offer",
        "local relation voted(node)  fact offer",
    );
    let proof = format!(
        "invariant [remembered] vote(N, V) -> voted(N)
        invariant [one_vote] vote(N, V) & vote(N, W) -> V = W
        invariant [counted] picked(N, V) -> majority M. vote(M, V)
        {PICKS_ONCE}"
    );
    assert_named(
        &text,
        &proof,
        "not needed: quorum `majority`, axiom `meet`\n",
    );
}

#[test]
fn a_mistake_does_not_hide_behind_another_property() {
    let text = edited(CONSENSUS, "picked(M, W)", "picked(N, W)");
    let text = format!("{text}safety [backed] picked(N, V) -> majority M. vote(M, V)");
    let words = "for some properties: quorum `majority` (for agreement)";
    assert_named(&text, PICKS_ONCE, words);
}

#[test]
fn inputs_that_are_all_the_same_are_named() {
    let proof = |input: &str| {
        format!(
            "invariant [offers] offer(V) -> V = {input}
            invariant [votes] vote(N, V) -> V = {input}
            invariant [picks] picked(N, V) -> V = {input}"
        )
    };
    let text = edited(CONSENSUS, "immutable function", "local function");
    let zero = proof("0") + "  invariant [inputs] input(N) = 0";
    assert_named(&text, &zero, "never changes in the runs: `input`, ");
    // A constant is not meant to change, and the proof still needs that a majority has a member.
    // So the verdict hints at this mistake only by naming a guard that is no longer needed.
    let text = edited(CONSENSUS, "function input(node)", "constant input");
    let text = edited(&text, "input(n)", "input");
    assert_named(&text, &proof("input"), "guards not needed: `!done(n)`");
}

#[test]
fn a_property_about_honest_nodes_is_refused_if_none_is_honest() {
    let text = edited(
        CONSENSUS,
        "safety [agreement]",
        "DECLARATION safety [agreement] honest(N) &",
    );
    let declared = |kind| {
        edited(
            &text,
            "DECLARATION",
            &format!("{kind} relation honest(node)"),
        )
    };
    assert_eq!(
        prove(&declared("immutable"), "").verdict(),
        Verdict::Violation
    );
    let nobody = "invariant [nobody] !honest(N)";
    assert_refused(&declared("local"), nobody, "`agreement`");
    assert_refused(&declared("ghost"), nobody, "`agreement`");
}

#[test]
fn an_axiom_that_does_the_work_of_the_protocol_leaves_the_majority_unneeded() {
    let text = edited(
        CONSENSUS,
        "emit picked(n, v)",
        "if wanted(v) { emit picked(n, v) }",
    );
    let declarations = "immutable relation wanted(value)
        axiom [only_one] wanted(V) & wanted(W) -> V = W
        fact offer";
    let text = edited(&text, "fact offer", declarations);
    let proof = "invariant [picks] picked(N, V) -> wanted(V)";
    assert_named(
        &text,
        proof,
        "not needed: quorum `majority`, axiom `meet`\n",
    );
}

#[test]
fn a_dead_side_is_named_wherever_it_stands() {
    let text = edited(
        ELECTION,
        "fact elected",
        "fact handed_to(node)  fact elected",
    );
    let proof = format!("{ELECTION_PROOF}invariant [never] !handed_to(N)");
    let side = |line| format!("alternatives not needed in the runs: `handed_to(n)` (line {line})");
    for guard in [
        "handed_to(n) | majority M. vote(M, n)",
        "(majority M. vote(M, n)) | handed_to(n)",
        "!(!handed_to(n) & !(majority M. vote(M, n)))",
    ] {
        let text = edited(&text, "majority M. vote(M, n)", guard);
        assert_named(&text, &proof, &side(17));
    }
    for (statement, side) in [
        (
            "if voted(n) | n = c { voted(n) := true } else { voted(n) := true }",
            "voted(n)",
        ),
        ("voted(n) := !voted(n) | n = c", "n = c"),
    ] {
        let text = edited(ELECTION, "voted(n) := true", statement);
        let words = format!("alternatives not needed in the runs: `{side}` (line 13)");
        assert_named(&text, ELECTION_PROOF, &words);
    }
    let text = edited(ELECTION, "-> N = M", "-> N = M | !voted(N)");
    let words = "never true in the runs: `elected(N) & elected(M) & N != M` (in one_leader)";
    assert_named(&text, ELECTION_PROOF, words);
}

#[test]
fn a_spare_guard_is_named_unless_the_proof_gives_a_reason() {
    let text = edited(ELECTION, "require majority", "require voted(n) & majority");
    let expected = "PROVED for any size: one_leader\n  guards not needed: `voted(n)` (line 17)";
    assert_eq!(prove(&text, ELECTION_PROOF).to_string(), expected);
    let excuse = r#"before win { unneeded "voted(n)" because "it is polite" }"#;
    assert_eq!(
        prove(&text, &format!("{ELECTION_PROOF}{excuse}")).remarks,
        []
    );
}

#[test]
fn a_spare_axiom_is_named() {
    let text = format!("{ELECTION}axiom [one_may_fail] majority M. M != N");
    let axiom = Assumption::Axiom("one_may_fail".into());
    assert_eq!(
        prove(&text, ELECTION_PROOF).remarks,
        [Remark::Unneeded(axiom)]
    );
}

#[test]
fn a_property_that_needs_no_guard_must_say_so() {
    let text = format!("{ELECTION}safety [recorded] vote(N, C) -> voted(N)");
    let expected = "\
VACUOUS
  - no run breaks `recorded`, even without the guards

`recorded` (small.spec:20) forbids this:
    vote(N, C) & !voted(N)
No run was found that gets there, even with every `require` and `if` of the actions gone.
So the property says nothing about them. Look for a variable in the place of another, or
for a value, a fact or a ghost that is never set.
If it is meant, write `by construction` after the property.
If the run is only too deep, name its steps in the proof: `run [NAME] ACTION, ACTION, ..`.";
    assert_eq!(prove(&text, ELECTION_PROOF).to_string(), expected);
    let marked = format!("{text} by construction using only remembered");
    assert_named(
        &marked,
        ELECTION_PROOF,
        "marked `by construction`: recorded",
    );
}

/// The mark is a statement about a property, and only the specification is trusted.
#[test]
fn a_proof_cannot_mark_a_property() {
    for proof in [
        "safety [one_leader] by construction",
        "invariant [a] vote(N, C) -> voted(N) by construction",
    ] {
        assert!(
            Specification::from_text("small", ELECTION, proof)
                .prove()
                .is_err()
        );
    }
}

#[test]
fn a_mark_does_not_excuse_a_false_property() {
    let text = edited(SERVER, "!twice", "!twice by construction");
    assert_eq!(prove(&text, "").verdict(), Verdict::Violation);
}

#[test]
fn an_if_is_a_guard() {
    let branch = "if !voted(n) { voted(n) := true;  emit vote(n, c) }";
    let text = edited(
        ELECTION,
        "require !voted(n)\n    voted(n) := true\n    emit vote(n, c)",
        branch,
    );
    let text = format!("{text}safety [single] vote(N, C) & vote(N, D) -> C = D");
    assert_eq!(prove(&text, ELECTION_PROOF).verdict(), Verdict::Proved);
}

/// Only five different values break this property, and random runs have at most four.
#[test]
fn a_written_run_can_show_that_a_property_needs_the_guards() {
    let text = "
        sort node
        ordered sort level
        immutable constant limit: level
        fact raised(node, level)
        safety [bounded] raised(N, L) & 0 < A & A < B & B < C & C < L -> L <= limit
        action raise(n: node, l: level) { require l <= limit;  emit raised(n, l) }";
    assert_refused(text, "", "`bounded`");
    assert_eq!(prove(text, "run [high] raise").verdict(), Verdict::Proved);
}

#[test]
fn the_proof_before_a_check_has_the_same_verdict_and_no_remarks() {
    let spare = edited(ELECTION, "require majority", "require voted(n) & majority");
    let vacuous = edited(ELECTION, "-> N = M", "-> N = N");
    for (text, verdict) in [(spare, Verdict::Proved), (vacuous, Verdict::Vacuous)] {
        let specification = Specification::from_text("small", &text, ELECTION_PROOF);
        let report = specification.prove_once().unwrap();
        assert_eq!(report.verdict(), verdict);
        assert_eq!(report.remarks, []);
    }
}

#[test]
fn a_long_list_of_remarks_is_wrapped_and_hides_no_other_kind() {
    let unused = (0..80).map(|index| format!("fact never_emitted_{index}\n"));
    let text = edited(ELECTION, "require majority", "require voted(n) & majority");
    let text = text + &unused.collect::<String>();
    assert_named(&text, ELECTION_PROOF, "guards not needed: `voted(n)`");
}

#[test]
fn one_live_condition_of_an_alarm_does_not_excuse_a_dead_one() {
    let property = "ghost relation seen(value)\nghost relation twice\nsafety [agreement] !twice";
    let text = CONSENSUS.replace(
        "safety [agreement] picked(N, V) & picked(M, W) -> V = W",
        property,
    );
    let proof = "invariant [offered] vote(N, V) -> offer(V)";
    for raising in [
        "twice := twice | !offer(v) | (exists W. seen(W) & W != W)",
        "if !offer(v) { twice := true } else if (exists W. seen(W) & W != W) { twice := true }",
    ] {
        let text = format!("{text}before pick {{ {raising}\n seen(v) := true }}");
        assert_refused(&text, proof, "a part of `agreement`");
    }
}

#[test]
fn an_input_that_nobody_reads_is_named() {
    let text = CONSENSUS.replace("offer(input(n))", "offer(0)");
    let proof = "invariant [zero] offer(V) | vote(N, V) | picked(N, V) -> V = 0";
    assert_named(&text, proof, "never read: `input`");
}

#[test]
fn two_variables_of_one_name_are_told_apart() {
    let chose = "definition chose(n: node) = exists C. vote(n, C)";
    for (property, forbidden) in [
        (
            "chose(N) & chose(M) -> voted(N)",
            "vote(N, C) & vote(M, C2) & !voted(N)",
        ),
        (
            "voted(C) -> chose(C)",
            "voted(C) & !(exists C2. vote(C, C2))",
        ),
    ] {
        let text = format!("{ELECTION}{chose}  safety [recorded] {property}");
        let printed = prove(&text, ELECTION_PROOF).to_string();
        assert!(printed.contains(forbidden), "{printed}");
    }
}

#[test]
fn an_argument_that_is_always_the_same_is_named() {
    for (sort, value) in [
        ("ordered sort value", "0"),
        ("sort value = {no, yes}", "yes"),
    ] {
        let text = edited(CONSENSUS, "ordered sort value", sort);
        for mistake in [
            format!("emit vote(n, {value})"),
            format!("emit vote(n, v) where v = {value}"),
            format!("require v = {value};  emit vote(n, v)"),
        ] {
            let proof = format!("invariant [same] vote(N, V) | picked(N, V) -> V = {value}");
            let words = format!("argument 2 of `vote` (always {value})");
            assert_named(&edited(&text, "emit vote(n, v)", &mistake), &proof, &words);
        }
    }
}
